//! The options for opening a log.

use std::path::PathBuf;
use std::sync::Arc;

use dohle_config::TopicConfig;
use dohle_model::{LeaderEpoch, Offset, TopicId, TopicPartition};
use dohle_seams::Disk;

use crate::partition_log::{index_bytes, index_interval_bytes, reserve_bytes};
use crate::producers::budget::ProducerBudget;
use crate::segment::open_files::OpenFiles;

/// The options for opening a log.
#[derive(Clone, Debug)]
pub struct OpenOptions {
    /// The file system.
    pub disk: Arc<dyn Disk>,
    /// The files that the logs of this disk keep open.
    pub open_files: Arc<OpenFiles>,
    /// The partition's folder, `TOPIC-P`.
    pub directory: PathBuf,
    /// The partition, for log messages.
    pub topic_partition: TopicPartition,
    /// The id of the topic, which must match `partition.metadata`. The file is written if it is missing.
    pub topic_id: TopicId,
    /// The topic's configuration.
    pub config: Arc<TopicConfig>,
    /// All records below this offset are durable.
    pub recovery_point: Offset,
    /// The first readable offset according to the checkpoint. It may be above the base of the first segment.
    pub log_start_offset: Offset,
    /// The offset up to which the log was compacted, according to the checkpoint.
    pub cleaned_end: Offset,
    /// Whether the log was closed cleanly. Otherwise all records from the recovery point on are verified.
    pub clean_shutdown: bool,
    /// Whether `segment-checkpoint` describes these files: no other program has changed them since it was written.
    pub has_current_segments: bool,
    /// Whether another replica may have the oldest segments if they are missing here.
    pub has_other_replicas: bool,
    /// The leader epoch of the partition, if it is known. No batch has a later one, unless it is damaged.
    pub leader_epoch: Option<LeaderEpoch>,
    /// How long the state of an idle producer is kept, in milliseconds.
    pub producer_id_expiration_ms: i64,
    /// The memory that the logs of the node share for the state of their producers. `None` if it has no limit.
    pub producer_budget: Option<Arc<ProducerBudget>>,
    /// The wall-clock time in milliseconds.
    pub now_ms: i64,
}

impl OpenOptions {
    pub(crate) fn index_bytes(&self) -> usize {
        index_bytes(&self.config)
    }

    pub(crate) fn index_interval_bytes(&self) -> usize {
        index_interval_bytes(&self.config)
    }

    pub(crate) fn reserve_bytes(&self) -> Option<u64> {
        reserve_bytes(&self.config)
    }
}
