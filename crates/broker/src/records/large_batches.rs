//! The rules by which batches are validated, and the validation of those that would hold up a worker: on the pool for
//! blocking work, and only a few at a time.

use std::sync::Arc;

use bytes::Bytes;
use dohle_config::{CompressionType, MemoryBudget, TimestampType, TopicConfig};
use dohle_model::TopicPartition;
use dohle_protocol::compression::Compression;
use dohle_protocol::record_batch::{BatchError, BatchHeader, DECOMPRESSED_BYTES_MAX};
use dohle_protocol::validation::{
    ValidatedBatch, ValidationError, ValidationRules, validate_small,
};
use dohle_seams::{Offload, OffloadExt};
use tokio::sync::Semaphore;

use crate::accounting::metering::Meter;

/// Compressed records up to this size are validated immediately, which takes a few milliseconds.
const VALIDATED_AT_ONCE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Records up to this size are recompressed immediately, which takes a millisecond with gzip.
const RECOMPRESSED_AT_ONCE_BYTES_MAX: usize = 64 * 1024;

/// Validates a batch on the calling worker. Returns `None` if it is one for the [`LargeBatchValidator`].
pub(crate) fn validate_at_once(
    records: &Bytes,
    rules: &ValidationRules,
    now_ms: i64,
) -> Option<Result<ValidatedBatch, ValidationError>> {
    let is_recompressed = rules.target_compression.is_some_and(|(target, _)| {
        let codec = BatchHeader::decode(records).and_then(|header| header.compression());
        codec.is_ok_and(|codec| codec != target)
    });

    let plain_bytes_max = match is_recompressed {
        true if records.len() > RECOMPRESSED_AT_ONCE_BYTES_MAX => return None,
        true => RECOMPRESSED_AT_ONCE_BYTES_MAX,
        false => VALIDATED_AT_ONCE_BYTES_MAX,
    };

    validate_small(records, rules, now_ms, plain_bytes_max)
}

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
    use dohle_protocol::record_batch::BatchBuilder;

    use super::*;

    #[test]
    fn worker_recompresses_only_small_batches() {
        let partition = TopicPartition {
            topic: "t".into(),
            partition: PartitionIndex(0),
        };
        let config = TopicConfig {
            compression_type: CompressionType::Gzip,
            ..TopicConfig::default()
        };
        let rules = validation_rules(&partition, &config, 11);

        for (codec, value_bytes, is_at_once) in [
            (Compression::None, 1000, true),
            (Compression::None, 100_000, false),
            (Compression::Zstd, 1000, true),
            (Compression::Zstd, 100_000, false),
            (Compression::Gzip, 100_000, true),
        ] {
            let mut batch = BatchBuilder::new(codec);
            batch.record(0, None, Some(&vec![7; value_bytes]), &[]);

            let validated = validate_at_once(&batch.build(), &rules, 0).map(Result::unwrap);
            assert_eq!(validated.is_some(), is_at_once, "{codec:?} {value_bytes}");
        }
    }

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
