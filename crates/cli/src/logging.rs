//! Logs on stderr, as text or as JSON. Log levels can be changed at runtime (KIP-412).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::IsTerminal;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::Context;
use dohle_broker::{LogLevel, Loggers};
use tracing::subscriber::Interest;
use tracing::{Metadata, Subscriber};
use tracing_subscriber::layer::{Layer, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, reload};

use crate::log_levels::LogLevels;
use crate::log_queue;

/// Sets the log levels, in the format of `RUST_LOG`.
const VARIABLE: &str = "DOHLE_LOG";
/// Sets the format: `text` or `json`, with one object per line.
const FORMAT_VARIABLE: &str = "DOHLE_LOG_FORMAT";
/// The logger of the lines for which other programs wait. `DOHLE_LOG` does not hide them.
pub(crate) const AWAITED: &str = "dohle::server::started";

/// The crates that log. They are loggers from the start; their modules become loggers when they first log something.
const CRATES: [&str; 25] = [
    "dohle",
    "dohle_broker",
    "dohle_bucket",
    "dohle_console",
    "dohle_controller",
    "dohle_coordinator_runtime",
    "dohle_group_coordinator",
    "dohle_http",
    "dohle_kerberos",
    "dohle_log",
    "dohle_mirroring",
    "dohle_network",
    "dohle_oauth",
    "dohle_quorum",
    "dohle_quorum_rocksdb",
    "dohle_replication",
    "dohle_schema_registry",
    "dohle_seams",
    "dohle_share_coordinator",
    "dohle_offline_tools",
    "dohle_telemetry",
    "dohle_tiering",
    "dohle_tls",
    "dohle_transaction_coordinator",
    // Logs internal details at `info`.
    "openraft",
];

/// Starts logging with the levels in `DOHLE_LOG`, or at `info` by default. Returns the loggers, whose levels can be
/// changed.
///
/// # Errors
/// If `DOHLE_LOG` or `DOHLE_LOG_FORMAT` is invalid, or the system refuses a thread.
pub(crate) fn start() -> anyhow::Result<Arc<dyn Loggers>> {
    let directives = std::env::var(VARIABLE).unwrap_or_default();
    let directives = if directives.is_empty() {
        "info,openraft=error".to_owned()
    } else {
        directives
    };
    EnvFilter::try_new(&directives).with_context(|| format!("{VARIABLE}={directives}"))?;

    let levels = LogLevels::of_directives(&directives);
    let filter = EnvFilter::try_new(format!("{},{AWAITED}=info", levels.directives()))?;

    let is_json = match std::env::var(FORMAT_VARIABLE)
        .unwrap_or_default()
        .to_ascii_lowercase()
        .as_str()
    {
        "" | "text" => false,
        "json" => true,
        other => anyhow::bail!("{FORMAT_VARIABLE}={other}: the formats are text and json"),
    };

    let queue = log_queue::start().context("cannot start the thread that writes the log")?;
    let subscriber = tracing_subscriber::fmt()
        .with_writer(move || queue)
        .with_ansi(!is_json && std::io::stderr().is_terminal())
        .with_env_filter(filter);
    let seen = KnownLoggers::default();

    // Reloading must be added last: its type contains the types of the others.
    let reload: FilterReloader = if is_json {
        let subscriber = subscriber
            .json()
            .flatten_event(true)
            .with_filter_reloading();
        let handle = subscriber.reload_handle();
        subscriber.finish().with(seen.clone()).init();

        Box::new(move |filter| handle.reload(filter))
    } else {
        let subscriber = subscriber.with_filter_reloading();
        let handle = subscriber.reload_handle();
        subscriber.finish().with(seen.clone()).init();
        Box::new(move |filter| handle.reload(filter))
    };

    Ok(Arc::new(ReloadedLoggers {
        levels: Mutex::new(levels),
        seen,
        reload,
    }))
}

/// Replaces the filter of the running process.
type FilterReloader = Box<dyn Fn(EnvFilter) -> Result<(), reload::Error> + Send + Sync>;

/// Locks a mutex and ignores poisoning: the data is consistent whenever a lock is released, even by a panic.
fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The modules that have logged something so far.
#[derive(Clone, Debug, Default)]
struct KnownLoggers(Arc<Mutex<BTreeSet<&'static str>>>);

impl<S: Subscriber> Layer<S> for KnownLoggers {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        locked(&self.0).insert(metadata.target());
        // The filter decides what is logged.
        Interest::always()
    }
}

/// The loggers of this process.
struct ReloadedLoggers {
    levels: Mutex<LogLevels>,
    seen: KnownLoggers,
    reload: FilterReloader,
}

impl fmt::Debug for ReloadedLoggers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReloadedLoggers")
            .field("levels", &self.levels)
            .finish_non_exhaustive()
    }
}

impl ReloadedLoggers {
    fn change(&self, change: impl FnOnce(&mut LogLevels)) {
        let mut levels = locked(&self.levels);
        change(&mut levels);

        let directives = levels.directives();
        let reloaded = EnvFilter::try_new(&directives).map_err(|error| error.to_string());
        if let Err(error) =
            reloaded.and_then(|filter| (self.reload)(filter).map_err(|error| error.to_string()))
        {
            drop(levels);
            tracing::error!(directives, error, "cannot change the log levels");
        }
    }
}

impl Loggers for ReloadedLoggers {
    fn levels(&self) -> BTreeMap<String, LogLevel> {
        let seen: Vec<&str> = locked(&self.seen.0).iter().copied().collect();
        locked(&self.levels).of_all(CRATES.into_iter().chain(seen))
    }

    fn exists(&self, logger: &str) -> bool {
        self.levels().contains_key(logger)
    }

    fn set(&self, logger: &str, level: LogLevel) {
        if self.exists(logger) {
            self.change(|levels| levels.set(logger, level));
        }
    }

    fn unset(&self, logger: &str) {
        self.change(|levels| levels.unset(logger));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[expect(clippy::disallowed_methods, reason = "the test reads the checkout")]
    fn every_crate_that_logs_is_a_logger() {
        // Read at runtime: the test may have been compiled in another clone.
        let crates = format!("{}/..", std::env::var("CARGO_MANIFEST_DIR").unwrap());
        for entry in std::fs::read_dir(crates).unwrap() {
            let path = entry.unwrap().path();
            let Ok(manifest) = std::fs::read_to_string(path.join("Cargo.toml")) else {
                continue;
            };

            if manifest.lines().any(|line| line.starts_with("tracing.")) {
                // The name of a library follows that of its package.
                let name = manifest
                    .lines()
                    .rev()
                    .find_map(|line| line.strip_prefix("name = "))
                    .unwrap();
                let name = name.trim_matches('"').replace('-', "_");
                assert!(CRATES.contains(&name.as_str()), "{name}");
            }
        }
    }
}
