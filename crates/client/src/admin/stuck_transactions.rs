//! Finds transactions whose coordinators cannot finish their commit or abort.
//!
//! Kafka's requests do not report since when a transaction has been ending, so this watches those that are.

use std::time::Duration;

use dohle_seams::Backoff;
use tokio::time::Instant;

use super::{Admin, OpenTransaction};
use crate::errors::ClientError;

/// The states of a transaction whose outcome is decided, and whose markers are not all written.
const ENDING_STATES: [&str; 2] = ["PrepareCommit", "PrepareAbort"];
/// How long a transaction may be ending before it counts as stuck. Its markers normally take milliseconds.
const ENDING_MAX: Duration = Duration::from_secs(5);
/// The time between two requests to a coordinator.
const WATCH_INTERVAL: Duration = Duration::from_millis(100);

impl Admin {
    /// The stuck transactions of a coordinator. Takes five seconds if it has any, and one request if none is ending.
    pub(super) async fn stuck_transactions_of(
        &self,
        broker: i32,
    ) -> Result<Vec<OpenTransaction>, ClientError> {
        let mut ending = self
            .list_and_describe(broker, &ENDING_STATES, |_| true)
            .await?;

        let mut retries =
            Backoff::constant(WATCH_INTERVAL).retry_until(Instant::now() + ENDING_MAX);
        while !ending.is_empty() && retries.wait().await {
            let is_watched = |id: &str| ending.iter().any(|it| it.id == id);
            let mut still = self
                .list_and_describe(broker, &ENDING_STATES, is_watched)
                .await?;

            // A busy producer may be ending its next transaction.
            still.retain(|now| {
                ending
                    .iter()
                    .any(|before| identity(before) == identity(now))
            });
            ending = still;
        }

        Ok(ending)
    }
}

fn identity(
    OpenTransaction {
        id, description, ..
    }: &OpenTransaction,
) -> (&str, i16, Option<i64>) {
    (id, description.producer_epoch, description.start_time_ms)
}
