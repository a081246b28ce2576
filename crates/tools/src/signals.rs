//! The signals that ask a tool to end.

use std::process::ExitCode;
use std::time::Duration;

use tokio::signal::unix::{SignalKind, signal};

use crate::files;

/// The time that a tool has after a signal for records that are on their way.
pub(crate) const GRACE: Duration = Duration::from_secs(3);

/// Resolves at the next SIGINT, SIGTERM or SIGHUP, with the exit status that a JVM has then.
pub(crate) async fn interrupted() -> ExitCode {
    let received = |kind| async move {
        match signal(kind) {
            Ok(mut signal) => {
                signal.recv().await;
            }
            // The signal ends the process.
            Err(_) => std::future::pending().await,
        }
    };

    tokio::select! {
        () = received(SignalKind::interrupt()) => ExitCode::from(130),
        () = received(SignalKind::terminate()) => ExitCode::from(143),
        () = received(SignalKind::hangup()), if heeds_hangup() => ExitCode::from(129),
    }
}

/// Lets work finish after a signal. `None` if that takes too long, or another signal arrives.
pub(crate) async fn within_grace<T>(work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        done = tokio::time::timeout(GRACE, work) => done.ok(),
        _ = interrupted() => None,
    }
}

/// Whether SIGHUP is known not to be ignored. A handler would undo `nohup`.
fn heeds_hangup() -> bool {
    let status = files::bytes("/proc/self/status").unwrap_or_default();
    let status = String::from_utf8_lossy(&status);
    let ignored = status
        .lines()
        .find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    ignored.is_some_and(|signals| signals & 1 == 0)
}
