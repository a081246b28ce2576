//! Ends the share consumers of a tool.

use dohle_client::ShareConsumer;
use futures_util::future::join_all;

use crate::signals::{GRACE, interrupted};
use crate::tool::warn;

/// Sends the last acknowledgements, leaves the group, and warns if any acknowledgement has failed. After a signal, it
/// waits less.
pub(crate) async fn close(
    consumers: impl IntoIterator<Item = ShareConsumer>,
    was_interrupted: bool,
) {
    let patience = if was_interrupted {
        GRACE
    } else {
        ShareConsumer::CLOSE_TIMEOUT
    };

    tokio::select! {
        failed = join_all(consumers.into_iter().map(|consumer| consumer.close(patience))) => {
            let failed: u64 = failed.into_iter().sum();
            if failed > 0 {
                warn(&format!("The acknowledgements of {failed} records were not confirmed, so they may be delivered again"));
            }
        }
        _ = interrupted() => warn("The last acknowledgements were not confirmed, so their records may be delivered again"),
    }
}
