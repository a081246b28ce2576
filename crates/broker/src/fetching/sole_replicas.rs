//! Lets requests about the end of a log see the records that were acknowledged before them.
//!
//! In Kafka, a partition without followers has committed a record when it acknowledges it, even with `acks=1`. Programs
//! rely on that when they read up to the end. Here the commit follows with the sync.

use std::collections::BTreeSet;
use std::sync::Arc;

use dohle_model::{Offset, TopicPartition};
use dohle_protocol::fetch::FetchPartitionHead;
use dohle_replication::{AwaitedEnd, Partition};
use tokio::time::{Instant, timeout_at};

use super::watch::PartitionWatch;

/// Tells a consumer of the records that await nothing but the disk, so that it does not stop before them. It receives
/// them once they are committed.
pub(crate) fn announce_syncing_records(partition: &Partition, head: &mut FetchPartitionHead) {
    if partition.awaits_only_its_disk() {
        let end = partition.reader().log_end_offset();
        head.high_watermark = end.0;
        head.last_stable_offset = partition.reader().last_stable_offset(end).0;
    }
}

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

    /// Waits until the high watermarks have reached these ends. Returns the partitions in which they have not done so
    /// by `deadline`.
    pub(crate) async fn await_commits(self, deadline: Instant) -> BTreeSet<TopicPartition> {
        let mut late = BTreeSet::new();
        for (partition, end) in self.0 {
            if timeout_at(deadline, committed(&partition, end))
                .await
                .is_err()
            {
                late.insert(partition.topic_partition().clone());
            }
        }

        late
    }
}

/// Also returns when this broker no longer leads.
async fn committed(partition: &Arc<Partition>, end: Offset) {
    let watch = PartitionWatch::new(vec![Arc::clone(partition)], AwaitedEnd::HighWatermark);
    while partition.high_watermark() < end && partition.leader_epoch().is_some() {
        watch.woken().await;
    }
}
