//! Limits how many bytes of snapshots are on their way to brokers.
//!
//! After a power failure, all brokers ask at once, and each response is a copy of all metadata. Together they would
//! exceed the memory for unsent responses, and the listener would close the connections before any broker had its copy.

use std::sync::Arc;
use std::time::Duration;

use dohle_network::ConnectionLimits;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::timeout;

/// The size from which a snapshot counts. Smaller snapshots need no reservation.
pub(crate) const FREE_BYTES: usize = 1024 * 1024;
/// The longest wait for room. A broker that heard nothing for longer would report that no controller is active.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// How long a reservation lasts at most, so that a broker that does not read its response cannot hold up the others.
const RESERVED_MAX: Duration = Duration::from_secs(10);

#[derive(Clone, Debug)]
pub(crate) struct SnapshotBudget {
    free: Arc<Semaphore>,
    size_bytes: usize,
}

/// The room for one snapshot. Dropping it frees the bytes.
pub(crate) type Reservation = oneshot::Sender<()>;

impl SnapshotBudget {
    pub(crate) fn new() -> Self {
        let size_bytes = ConnectionLimits::default().unsent_response_bytes_max;
        Self {
            free: Arc::new(Semaphore::new(size_bytes)),
            size_bytes,
        }
    }

    /// Waits for room, and returns `None` if the broker has to ask again. Two snapshots always fit, and more than
    /// eight never do, because the thread that sends them also sends the heartbeats of the quorum.
    pub(crate) async fn reserve(&self, size_bytes: usize) -> Option<Reservation> {
        let size_bytes =
            u32::try_from(size_bytes.clamp(self.size_bytes / 8, self.size_bytes / 2)).ok()?;
        let permit = timeout(
            WAIT_MAX,
            Arc::clone(&self.free).acquire_many_owned(size_bytes),
        )
        .await
        .ok()?
        .ok()?;

        let (reservation, dropped) = oneshot::channel();
        tokio::spawn(async move {
            let _ = timeout(RESERVED_MAX, dropped).await;
            drop(permit);
        });

        Some(reservation)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use tokio::time::{Instant, sleep};

    use super::*;

    /// The second at which each of the `brokers` gets its turn, if each keeps its reservation for `transfer`.
    async fn turns(brokers: usize, size_bytes: usize, transfer: Duration) -> Vec<u64> {
        let budget = SnapshotBudget::new();
        let began = Instant::now();
        let broker = async |_| {
            let _reservation = loop {
                if let Some(reservation) = budget.reserve(size_bytes).await {
                    break reservation;
                }
            };
            let turn = began.elapsed().as_secs();
            sleep(transfer).await;

            turn
        };

        let mut turns = join_all((0..brokers).map(broker)).await;
        turns.sort_unstable();
        turns
    }

    #[tokio::test(start_paused = true)]
    async fn two_to_eight_snapshots_are_sent_at_a_time() {
        assert_eq!(
            turns(5, 900_000_000, Duration::from_secs(3)).await,
            [0, 0, 3, 3, 6]
        );
        assert_eq!(
            turns(9, 2_000_000, Duration::from_secs(3)).await[7..],
            [0, 3]
        );
    }

    #[tokio::test(start_paused = true)]
    async fn brokers_that_do_not_read_lose_their_reservations() {
        assert_eq!(
            turns(3, 120_000_000, Duration::from_secs(600)).await,
            [0, 0, 10]
        );
    }
}
