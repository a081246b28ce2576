//! Lets requests about the end of a log see the records that were acknowledged before them.
//!
//! In Kafka, a partition without followers has committed a record when it acknowledges it, even with `acks=1`. Programs
//! rely on that when they read up to the end offset. Here the commit follows with the sync.

use std::sync::Arc;
use std::time::Duration;

use dohle_model::Offset;
use dohle_replication::{AwaitedEnd, Partition};
use tokio::time::timeout;

use super::watch::PartitionWatch;

/// After this time, the request goes on with the high watermark as it is, as beside a slow follower.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// The ends of the logs that await nothing but their own disk.
pub(crate) struct SyncingEnds(Vec<(Arc<Partition>, Offset)>);

impl SyncingEnds {
    pub(crate) fn of<'a>(partitions: impl Iterator<Item = &'a Arc<Partition>>) -> Self {
        let syncing = partitions.filter(|partition| partition.awaits_only_its_disk());
        let ends = syncing.map(|it| (Arc::clone(it), it.reader().log_end_offset()));

        Self(ends.collect())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Waits until the high watermarks have reached these ends.
    pub(crate) async fn committed(self) {
        let all_committed = async {
            for (partition, end) in self.0 {
                let watch =
                    PartitionWatch::new(vec![Arc::clone(&partition)], AwaitedEnd::HighWatermark);
                while partition.high_watermark() < end && partition.leader_epoch().is_some() {
                    watch.woken().await;
                }
            }
        };

        let _ = timeout(WAIT_MAX, all_committed).await;
    }
}
