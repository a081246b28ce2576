//! Waits for conditions until Ctrl-C, so that all processes end and all data is deleted on exit.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use tokio::signal::unix::{SignalKind, signal};

use crate::waiting;

static INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// Catches SIGINT and SIGTERM from now on.
///
/// # Errors
/// The signals cannot be caught.
pub fn catch() -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("create the runtime")?;
    let (mut interrupt, mut terminate) = {
        let _inside = runtime.enter();
        (
            signal(SignalKind::interrupt())?,
            signal(SignalKind::terminate())?,
        )
    };

    std::thread::spawn(move || {
        runtime.block_on(async {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
        });

        INTERRUPTED.store(true, Ordering::Relaxed);
    });

    Ok(())
}

/// Whether the program was told to end.
#[must_use]
pub fn is_interrupted() -> bool {
    INTERRUPTED.load(Ordering::Relaxed)
}

/// Calls `condition` until it returns a value.
///
/// # Errors
/// `limit` has passed, the condition fails, or the program was told to end.
pub fn wait_for<T>(
    what: &str,
    limit: Duration,
    mut condition: impl FnMut() -> Result<Option<T>>,
) -> Result<T> {
    waiting::wait_for(what, limit, || match is_interrupted() {
        true => Some(Err(anyhow!("interrupted"))),
        false => condition().transpose(),
    })?
}
