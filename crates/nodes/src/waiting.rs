//! Waiting for conditions. Nothing in the suite sleeps for a fixed time.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};

/// Time limit for operations that normally take well under a second. Generous, because the machine may be busy.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// How often to check a condition that cannot notify its waiter.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Calls `condition` until it returns a value. Fails after `limit`; `what` completes the message "waiting for".
pub fn wait_for<T>(
    what: &str,
    limit: Duration,
    mut condition: impl FnMut() -> Option<T>,
) -> Result<T> {
    let end = Instant::now() + limit;
    loop {
        if let Some(value) = condition() {
            return Ok(value);
        }

        if Instant::now() >= end {
            bail!("timed out after {} s, waiting for {what}", limit.as_secs());
        }

        std::thread::sleep(POLL_INTERVAL);
    }
}
