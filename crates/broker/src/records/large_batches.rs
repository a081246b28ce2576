//! The rules by which batches are validated, and the validation of those that decompress to unusually large sizes: on
//! the pool for blocking work, and only a few at a time.

use std::sync::Arc;

use bytes::Bytes;
use dohle_config::{CompressionType, MemoryBudget, TimestampType, TopicConfig};
use dohle_model::TopicPartition;
use dohle_protocol::compression::Compression;
use dohle_protocol::record_batch::{BatchError, DECOMPRESSED_BYTES_MAX};
use dohle_protocol::validation::{
    ValidatedBatch, ValidationError, ValidationRules, validate_small,
};
use dohle_seams::{Offload, OffloadExt};
use tokio::sync::Semaphore;

use crate::accounting::metering::Meter;

/// Limits the number of these validations that run at a time.
#[derive(Debug)]
pub(crate) struct LargeBatchValidator {
    offload: Arc<dyn Offload>,
    permits: Semaphore,
    cores: u32,
    /// The budget for decompressed records, or `usize::MAX`.
    decompressed_bytes: usize,
}

impl LargeBatchValidator {
    /// Creates a limit of one validation per core, since each may use the memory of a codec's largest window.
    pub(crate) fn new(
        offload: Arc<dyn Offload>,
        cores: usize,
        budget: Option<MemoryBudget>,
    ) -> Self {
        let decompressed_bytes = budget.map_or(usize::MAX, |budget| budget.decompressed_bytes);
        Self {
            offload,
            permits: Semaphore::new(cores),
            cores: u32::try_from(cores).unwrap_or(1),
            decompressed_bytes,
        }
    }

    /// Validates a batch as soon as the limit permits. The work counts as request time. With a budget, batches whose
    /// records exceed it are refused, because compaction would hold them in memory.
    pub(crate) async fn run(
        &self,
        records: Bytes,
        rules: ValidationRules,
        now_ms: i64,
        meter: Meter,
    ) -> Result<ValidatedBatch, ValidationError> {
        let at_once = u32::try_from(self.decompressed_bytes / DECOMPRESSED_BYTES_MAX)
            .unwrap_or(u32::MAX)
            .max(1);
        let _permits = self
            .permits
            .acquire_many(self.cores.div_ceil(at_once))
            .await
            .expect("never closed");

        let limit = self.decompressed_bytes.min(DECOMPRESSED_BYTES_MAX);
        let validate = move || {
            validate_small(&records, &rules, now_ms, limit)
                .unwrap_or_else(|| Err(BatchError::Expands(limit).into()))
        };
        self.offload.run(move || meter.time_work(validate)).await
    }
}

/// Returns the topic's validation rules.
pub(crate) fn validation_rules(
    topic_partition: &TopicPartition,
    config: &TopicConfig,
    produce_version: i16,
) -> ValidationRules {
    let size = |bytes: i32| usize::try_from(bytes).unwrap_or(0);

    let target_compression = match config.compression_type {
        CompressionType::Producer => None,
        CompressionType::Uncompressed => Some((Compression::None, None)),
        CompressionType::Gzip => Some((Compression::Gzip, Some(config.compression_gzip_level))),
        CompressionType::Snappy => Some((Compression::Snappy, None)),
        CompressionType::Lz4 => Some((Compression::Lz4, Some(config.compression_lz4_level))),
        CompressionType::Zstd => Some((Compression::Zstd, Some(config.compression_zstd_level))),
    };

    ValidationRules {
        topic_partition: topic_partition.clone(),
        max_message_bytes: size(config.max_message_bytes),
        max_decompressed_message_bytes: size(config.max_decompressed_message_bytes),
        segment_bytes: size(config.segment_bytes),
        log_append_time: config.message_timestamp_type == TimestampType::LogAppendTime,
        timestamp_before_max_ms: config.message_timestamp_before_max_ms,
        timestamp_after_max_ms: config.message_timestamp_after_max_ms,
        compacted: config.cleanup_policy.compact,
        target_compression,
        produce_version,
    }
}

#[cfg(test)]
mod tests {
    use dohle_model::PartitionIndex;

    use super::*;

    #[test]
    fn validation_rules_match_the_topic_configuration() {
        let config = TopicConfig {
            compression_type: CompressionType::Zstd,
            compression_zstd_level: 7,
            message_timestamp_type: TimestampType::LogAppendTime,
            max_message_bytes: 100,
            ..TopicConfig::default()
        };

        let partition = TopicPartition {
            topic: "t".into(),
            partition: PartitionIndex(0),
        };
        let stamped = validation_rules(&partition, &config, 9);
        assert_eq!(
            stamped.target_compression,
            Some((Compression::Zstd, Some(7)))
        );
        assert_eq!(
            (
                stamped.max_message_bytes,
                stamped.log_append_time,
                stamped.compacted
            ),
            (100, true, false)
        );
        assert_eq!(
            validation_rules(&partition, &TopicConfig::default(), 9).target_compression,
            None
        );
    }
}
