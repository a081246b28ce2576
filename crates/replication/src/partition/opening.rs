//! How a log that has just been opened becomes a partition.

use std::sync::Arc;

use dohle_config::TopicConfig;
use dohle_log::PartitionLog;
use dohle_model::{Offset, TopicPartition};

use crate::directories::hosted_directory::HostedDirectory;
use crate::partition::Partition;
use crate::partition::evidence::OpeningMetadata;
use crate::partition::shared_state::SharedState;
use crate::traffic::TopicTraffic;

/// A log that belongs to no partition yet.
pub(crate) struct OpenedLog<'a> {
    pub(crate) topic_partition: TopicPartition,
    pub(crate) config: Arc<TopicConfig>,
    pub(crate) log: PartitionLog,
    /// The high watermark of the checkpoint. It may lie outside the log.
    pub(crate) high_watermark: Offset,
    pub(crate) directory: &'a Arc<HostedDirectory>,
}

impl OpenedLog<'_> {
    /// Gives the log to a new partition, which has no leader yet. Blocks.
    pub(crate) fn host(
        self,
        traffic: Arc<TopicTraffic>,
        shared: &Arc<SharedState>,
        metadata: OpeningMetadata,
    ) -> Arc<Partition> {
        let log = &self.log;
        // A quiet log may not roll for days. Until its segments are synced, nothing would prove their loss.
        let wants_flush = log.has_unsynced_segments() || log.needs_fsync();
        let lacks_flush =
            log.may_need_flushes() && log.reader().durable_end() < log.reader().log_end_offset();

        let partition = Partition::new(self, traffic, Arc::clone(shared));
        partition.evidence.collect(&partition, metadata);

        if lacks_flush {
            // A killed process leaves records in the page cache, which would now count as replicated. A failure has
            // been reported, and has taken the directory offline.
            let _ = partition.flush_log();
        } else if wants_flush {
            partition.flush_in_background();
        }

        partition
    }
}
