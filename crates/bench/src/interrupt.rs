//! Ctrl-C handling. A signal handler sets a flag that all loops check, so that brokers are stopped and data is removed
//! on exit.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

static INTERRUPTED: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);

/// Catches all further SIGINT, SIGTERM and SIGHUP signals; `timeout` and terminals send some of them twice. SIGQUIT
/// still terminates the program immediately and leaves its servers running.
///
/// # Errors
/// If a handler cannot be installed.
pub(crate) fn catch() -> Result<()> {
    for signal in [SIGINT, SIGTERM, SIGHUP] {
        signal_hook::flag::register(signal, Arc::clone(&INTERRUPTED))?;
    }

    Ok(())
}

/// Returns an error if a signal has been received.
///
/// # Errors
/// If a signal has been received.
pub(crate) fn check() -> Result<()> {
    if INTERRUPTED.load(Ordering::Relaxed) {
        bail!("interrupted");
    }

    Ok(())
}

/// Sleeps for `length`, or until a signal is received.
///
/// # Errors
/// If a signal has been received.
pub(crate) fn pause(length: Duration) -> Result<()> {
    let end = Instant::now() + length;
    loop {
        check()?;

        let left = end.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Ok(());
        }

        std::thread::sleep(left.min(Duration::from_millis(50)));
    }
}

/// Calls `ask` every `interval` until it returns a value, for at most `limit`.
///
/// # Errors
/// If there is no value in time, `ask` fails, or a signal has been received.
pub(crate) fn wait_for<T>(
    what: &str,
    limit: Duration,
    interval: Duration,
    mut ask: impl FnMut() -> Result<Option<T>>,
) -> Result<T> {
    let end = Instant::now() + limit;
    loop {
        if let Some(answer) = ask()? {
            return Ok(answer);
        }

        if Instant::now() > end {
            bail!("{what}: timed out after {} s", limit.as_secs());
        }

        pause(interval)?;
    }
}
