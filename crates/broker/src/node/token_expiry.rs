//! Has the active controller remove the delegation tokens that have expired.

use std::time::Duration;

use dohle_quorum::ControllerHandle;
use tokio::time::sleep;

/// Runs until it is dropped. `interval_ms` is `delegation.token.expiry.check.interval.ms`.
pub(super) async fn remove_expired_tokens(controller: ControllerHandle, interval_ms: i64) {
    loop {
        sleep(Duration::from_millis(interval_ms.unsigned_abs())).await;

        // One batch may not suffice, and a busy cluster would otherwise gain tokens faster than it removes them.
        while controller.is_active()
            && controller.inspect(|it, _| it.has_expired_tokens()).await == Some(true)
        {
            controller.remove_expired_tokens().await;
        }
    }
}
