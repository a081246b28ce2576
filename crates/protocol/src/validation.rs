//! The checks of a leader before it queues a produced batch, outside any lock. They follow Kafka's rules, and walk the
//! records (in a streaming fashion if they are compressed) without building them.

use std::ops::{ControlFlow, RangeInclusive};

use bytes::Bytes;
use dohle_model::TopicPartition;

use crate::ErrorCode;
use crate::compression::Compression;
use crate::record_batch::{
    BatchError, BatchHeader, DECOMPRESSED_BYTES_MAX, crc_is_right, payload, recompress, walk,
    with_create_time, with_log_append_time,
};
use crate::record_walk::walk_records;
use crate::refusal_cause::RefusalCause;
use crate::transactions::TransactionCheck;

/// The rules of a topic for produced batches.
#[derive(Clone, Debug)]
pub struct ValidationRules {
    /// The partition, for error messages.
    pub topic_partition: TopicPartition,
    /// The maximum size of a batch in bytes, including its header (`max.message.bytes`).
    pub max_message_bytes: usize,
    /// The maximum size in bytes of a record in a compressed batch, without its length field
    /// (`max.decompressed.message.bytes`).
    pub max_decompressed_message_bytes: usize,
    /// The maximum size of a batch in bytes that fits in a segment (`segment.bytes`).
    pub segment_bytes: usize,
    /// Whether the broker assigns the timestamps (`message.timestamp.type=LogAppendTime`).
    pub log_append_time: bool,
    /// How far in the past timestamps may be, in milliseconds (`message.timestamp.before.max.ms`).
    pub timestamp_before_max_ms: i64,
    /// How far in the future timestamps may be, in milliseconds (`message.timestamp.after.max.ms`).
    pub timestamp_after_max_ms: i64,
    /// Whether the topic is compacted, so that records need keys.
    pub compacted: bool,
    /// The codec and level that the topic enforces; `None` to keep the producer's codec.
    pub target_compression: Option<(Compression, Option<i32>)>,
    /// The version of the Produce request.
    pub produce_version: i16,
}

/// A batch that passed validation and may be appended.
#[derive(Clone, Debug)]
pub struct ValidatedBatch {
    /// The header of `bytes`.
    pub header: BatchHeader,
    /// The batch: a slice of the request, unless its codec or timestamps had to be changed.
    pub bytes: Bytes,
    /// The timestamp that the broker assigned to the records, in milliseconds; -1 if they keep the producer's
    /// timestamps.
    pub log_append_time_ms: i64,
    /// The condition for a batch of a transaction, or for a marker.
    pub transaction: TransactionCheck,
}

impl ValidatedBatch {
    /// A batch that this broker has built itself.
    ///
    /// # Errors
    /// If `bytes` do not start with a valid header.
    pub fn own(bytes: Bytes, transaction: TransactionCheck) -> Result<Self, BatchError> {
        let header = BatchHeader::decode(&bytes)?;
        Ok(Self {
            header,
            bytes,
            log_append_time_ms: -1,
            transaction,
        })
    }
}

/// Why a batch was rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValidationError {
    /// The error code for the partition.
    pub code: ErrorCode,
    /// The rule that the batch has broken.
    pub cause: RefusalCause,
    /// A human-readable error message.
    pub message: String,
    /// Whether the response includes the message.
    pub is_in_response: bool,
    /// Whether the batch was rejected as a whole. In that case the response does not include the log start offset.
    pub as_a_whole: bool,
    /// The index within the batch and the reason for each invalid record, if individual records are invalid.
    pub record_errors: Vec<(i32, String)>,
}

impl ValidationError {
    /// The content of the batch is invalid.
    fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        let cause = RefusalCause::Invalid;
        let message = message.into();
        Self {
            code,
            cause,
            message,
            is_in_response: false,
            as_a_whole: false,
            record_errors: Vec::new(),
        }
    }

    fn because(self, cause: RefusalCause) -> Self {
        Self { cause, ..self }
    }

    /// The batch as a whole is malformed, too large, or corrupt.
    fn as_a_whole(code: ErrorCode, message: impl Into<String>) -> Self {
        Self {
            as_a_whole: true,
            ..Self::new(code, message)
        }
    }
}

impl From<BatchError> for ValidationError {
    fn from(error: BatchError) -> Self {
        let message = error.to_string();

        match error {
            // Formats 0 and 1 exist but are not accepted; other values are corrupt.
            BatchError::Magic(0 | 1) => Self::as_a_whole(ErrorCode::InvalidRecord, message),
            BatchError::Magic(magic) => Self {
                is_in_response: true,
                ..Self::as_a_whole(
                    ErrorCode::CorruptMessage,
                    format!("Invalid magic found in record: {magic}"),
                )
            },
            BatchError::Short | BatchError::Length(_) => {
                Self::as_a_whole(ErrorCode::CorruptMessage, message)
            }
            BatchError::Record(_) => Self::new(ErrorCode::InvalidRecord, message),
            // Kafka does not handle these errors specifically.
            BatchError::Codec(_) | BatchError::Compressed(_) => {
                Self::new(ErrorCode::UnknownServerError, message)
            }
            BatchError::TooLarge(_) | BatchError::Expands(_) => {
                Self::as_a_whole(ErrorCode::MessageTooLarge, message)
                    .because(RefusalCause::Expansion)
            }
        }
    }
}

/// The smallest length field that Kafka accepts for any format.
const RECORD_SIZE_MIN: i32 = 14;
/// The number of bytes that the length field does not count.
const LENGTH_OVERHEAD_BYTES: usize = 12;
/// The number of bytes needed to determine the format.
const UP_TO_MAGIC_BYTES: usize = 17;

/// Checks the length first, as Kafka does: below the minimum, the batch cannot have any format.
fn check_length(records: &[u8]) -> Result<(), ValidationError> {
    let length = records
        .get(8..LENGTH_OVERHEAD_BYTES)
        .and_then(|bytes| bytes.first_chunk());
    match length.map(|bytes| i32::from_be_bytes(*bytes)) {
        Some(length) if length < RECORD_SIZE_MIN => {
            let message = format!(
                "Record size {length} is less than the minimum record overhead ({RECORD_SIZE_MIN})"
            );
            Err(ValidationError {
                is_in_response: true,
                ..ValidationError::as_a_whole(ErrorCode::CorruptMessage, message)
            })
        }
        _ => Ok(()),
    }
}

/// Checks the bytes after the first batch of a partition. As in Kafka, an incomplete second batch is ignored, and a
/// complete one is rejected.
fn check_rest(rest: &[u8]) -> Result<(), ValidationError> {
    let Some((length, _)) = rest
        .get(8..LENGTH_OVERHEAD_BYTES)
        .and_then(|bytes| bytes.split_first_chunk())
    else {
        return Ok(());
    };

    let length = i32::from_be_bytes(*length);
    let damaged = |message: String| {
        Err(ValidationError::as_a_whole(
            ErrorCode::CorruptMessage,
            message,
        ))
    };

    if length < RECORD_SIZE_MIN {
        return damaged(format!("invalid length {length} after the first batch"));
    }

    let Some(magic) = rest
        .get(UP_TO_MAGIC_BYTES - 1)
        .map(|magic| magic.cast_signed())
    else {
        return Ok(());
    };

    if !(0..=2).contains(&magic) {
        return damaged(format!("invalid magic {magic} after the first batch"));
    }

    let is_whole =
        usize::try_from(length).is_ok_and(|length| rest.len() - LENGTH_OVERHEAD_BYTES >= length);
    if is_whole {
        let message = "a Produce request must contain exactly one record batch per partition";
        return Err(ValidationError::as_a_whole(
            ErrorCode::InvalidRecord,
            message,
        ));
    }

    Ok(())
}

/// Checks the records of one partition of a Produce request at time `now_ms`.
///
/// # Errors
/// The first violated rule, with Kafka's error code. Unlike Kafka, [`ErrorCode::MessageTooLarge`] if compressed records
/// take more than [`DECOMPRESSED_BYTES_MAX`].
pub fn validate(
    records: Bytes,
    rules: &ValidationRules,
    now_ms: i64,
) -> Result<ValidatedBatch, ValidationError> {
    check(&records, rules, now_ms, DECOMPRESSED_BYTES_MAX).map_err(|unchecked| match unchecked {
        CheckInterruption::Refused(error) => error,
        CheckInterruption::Expands(limit) => BatchError::Expands(limit).into(),
    })
}

/// Like [`validate`], but only if it takes little time. Returns `None` if compressed records take more than
/// `plain_bytes_max` bytes, so that the caller can validate the batch where it does not delay others.
#[must_use]
pub fn validate_small(
    records: &Bytes,
    rules: &ValidationRules,
    now_ms: i64,
    plain_bytes_max: usize,
) -> Option<Result<ValidatedBatch, ValidationError>> {
    match check(records, rules, now_ms, plain_bytes_max) {
        Ok(batch) => Some(Ok(batch)),
        Err(CheckInterruption::Refused(error)) => Some(Err(error)),
        Err(CheckInterruption::Expands(_)) => None,
    }
}

/// Why a check stopped early.
enum CheckInterruption {
    /// The batch violates a rule.
    Refused(ValidationError),
    /// The records take more bytes than this limit, and are valid up to there.
    Expands(usize),
}

impl From<ValidationError> for CheckInterruption {
    fn from(error: ValidationError) -> Self {
        Self::Refused(error)
    }
}

impl From<BatchError> for CheckInterruption {
    fn from(error: BatchError) -> Self {
        match error {
            BatchError::Expands(limit) => Self::Expands(limit),
            error => Self::Refused(error.into()),
        }
    }
}

fn check(
    records: &Bytes,
    rules: &ValidationRules,
    now_ms: i64,
    plain_bytes_max: usize,
) -> Result<ValidatedBatch, CheckInterruption> {
    check_length(records)?;

    let header = match BatchHeader::decode(records) {
        Ok(header) if records.len() >= header.size_bytes() => header,
        Ok(_) | Err(BatchError::Short) => {
            // Kafka finds no batch at all in these bytes.
            let message = "a Produce request must contain one complete record batch per partition";
            return Err(ValidationError::as_a_whole(ErrorCode::InvalidRecord, message).into());
        }
        Err(error) => return Err(error.into()),
    };

    let size = header.size_bytes();
    check_rest(&records[size..])?;

    let records = records.slice(..size);

    if size > rules.max_message_bytes {
        return Err(too_large(size, rules.max_message_bytes).into());
    }

    if !crc_is_right(&records) {
        return Err(ValidationError::as_a_whole(
            ErrorCode::CorruptMessage,
            "the CRC of the batch is wrong",
        )
        .into());
    }

    check_header(&header, rules)?;

    let codec = header.compression()?;
    let max_timestamp = check_records(&header, &records, rules, now_ms, plain_bytes_max)?;

    let mut bytes = records;

    if let Some((target, level)) = rules.target_compression
        && target != codec
    {
        bytes = recompress(&bytes, target, level, rules.max_message_bytes)?;
    }

    let mut log_append_time_ms = -1;

    if rules.log_append_time {
        bytes = with_log_append_time(&bytes, now_ms);
        log_append_time_ms = now_ms;
    } else if header.is_log_append_time() || header.max_timestamp != max_timestamp {
        // Retention and lookups by time rely on the header, which must therefore describe the producer's timestamps.
        bytes = with_create_time(&bytes, max_timestamp);
    }

    if bytes.len() > rules.segment_bytes {
        return Err(ValidationError::as_a_whole(
            ErrorCode::RecordListTooLarge,
            format!(
                "the batch of {} bytes exceeds the segment size of {} bytes",
                bytes.len(),
                rules.segment_bytes
            ),
        )
        .because(RefusalCause::SegmentSize)
        .into());
    }

    let header = BatchHeader::decode(&bytes)?;
    let transaction = TransactionCheck::default();
    Ok(ValidatedBatch {
        header,
        bytes,
        log_append_time_ms,
        transaction,
    })
}

fn too_large(size: usize, limit: usize) -> ValidationError {
    ValidationError::as_a_whole(
        ErrorCode::MessageTooLarge,
        format!("the batch of {size} bytes exceeds the maximum configured size of {limit} bytes"),
    )
    .because(RefusalCause::Size)
}

/// The first version of Produce in which batches may use zstd (KIP-110).
const ZSTD_FROM_PRODUCE_VERSION: i16 = 7;

fn check_header(header: &BatchHeader, rules: &ValidationRules) -> Result<(), ValidationError> {
    let invalid = |message: &str| Err(ValidationError::new(ErrorCode::InvalidRecord, message));

    if header.base_offset != 0 {
        return invalid("the base offset of a produced batch must be 0");
    }
    if header.is_control() {
        return invalid("clients may not write control batches");
    }

    if header.is_transactional() && !header.has_producer_id() {
        return invalid("a batch of a transaction must have a producer id");
    }
    if header.record_count <= 0 || header.last_offset_delta != header.record_count - 1 {
        return invalid("the number of records does not match the range of offsets");
    }
    if header.has_producer_id() && header.base_sequence < 0 {
        return invalid("the batch has a producer id but no sequence number");
    }

    // For these versions, Kafka checks the codec as soon as it receives the request.
    let compression = header.compression().map_err(|error| ValidationError {
        as_a_whole: rules.produce_version < ZSTD_FROM_PRODUCE_VERSION,
        ..error.into()
    })?;
    if rules.produce_version < ZSTD_FROM_PRODUCE_VERSION && compression == Compression::Zstd {
        return Err(ValidationError::as_a_whole(
            ErrorCode::UnsupportedCompressionType,
            "Produce requests below version 7 must not use zstd",
        ));
    }

    Ok(())
}

/// The maximum number of records in an error: a batch may decompress to millions of invalid records.
const RECORD_ERRORS_MAX: usize = 10_000;

/// Collects the errors of individual records. Like Kafka, a response lists them all and the whole batch fails.
#[derive(Default)]
struct RecordErrors {
    timestamps: bool,
    count: usize,
    named: Vec<(i32, String)>,
}

impl RecordErrors {
    fn add(&mut self, index: i32, message: impl FnOnce() -> String) {
        self.count += 1;
        if self.named.len() < RECORD_ERRORS_MAX {
            self.named.push((index, message()));
        }
    }

    fn into_result(self) -> Result<(), ValidationError> {
        if self.count == 0 {
            return Ok(());
        }

        let (code, cause, message) = if self.timestamps {
            let message = "One or more records have been rejected due to invalid timestamp";
            (
                ErrorCode::InvalidTimestamp,
                RefusalCause::Timestamp,
                message.to_owned(),
            )
        } else {
            let shown: Vec<String> = self
                .named
                .iter()
                .take(3)
                .map(|(index, message)| {
                    format!("RecordError(batchIndex={index}, message='{message}')")
                })
                .collect();

            let message = format!(
                "One or more records have been rejected due to {} record errors in total, and only showing the first three errors at most: [{}]",
                self.count,
                shown.join(", ")
            );
            (ErrorCode::InvalidRecord, RefusalCause::MissingKey, message)
        };

        Err(ValidationError {
            code,
            cause,
            message,
            is_in_response: true,
            as_a_whole: false,
            record_errors: self.named,
        })
    }
}

/// Timestamps that [`refused_time`] always accepts, so that most records take only two comparisons.
fn accepted_times(
    header: &BatchHeader,
    rules: &ValidationRules,
    now_ms: i64,
) -> RangeInclusive<i64> {
    if rules.log_append_time {
        let none = RangeInclusive::new(0, -1);
        return if header.is_log_append_time() {
            none
        } else {
            i64::MIN..=i64::MAX
        };
    }

    now_ms.saturating_sub(rules.timestamp_before_max_ms).max(0)
        ..=now_ms.saturating_add(rules.timestamp_after_max_ms)
}

/// Returns the error message for the timestamp of a record, if it is invalid.
#[cold]
fn refused_time(
    header: &BatchHeader,
    timestamp: i64,
    index: i32,
    rules: &ValidationRules,
    now_ms: i64,
) -> Option<String> {
    if rules.log_append_time || timestamp == -1 {
        return header.is_log_append_time().then(|| {
            format!("Invalid timestamp type in message with offset {index}. Producer should not set timestamp type to LogAppendTime.")
        });
    }

    let too_old = now_ms.saturating_sub(timestamp) > rules.timestamp_before_max_ms;
    let too_new = timestamp.saturating_sub(now_ms) > rules.timestamp_after_max_ms;
    (too_old || too_new).then(|| {
        format!(
            "Timestamp {timestamp} of message with offset {index} is out of range. The timestamp should be within [{}, {}]",
            now_ms.wrapping_sub(rules.timestamp_before_max_ms),
            now_ms.wrapping_add(rules.timestamp_after_max_ms)
        )
    })
}

/// Validates the records and returns the largest of the producer's timestamps.
fn check_records(
    header: &BatchHeader,
    batch: &[u8],
    rules: &ValidationRules,
    now_ms: i64,
    plain_bytes_max: usize,
) -> Result<i64, CheckInterruption> {
    if let Some(max_timestamp) = check_together(header, batch, rules, now_ms) {
        return Ok(max_timestamp);
    }

    check_each(header, batch, rules, now_ms, plain_bytes_max)
}

/// Validates uncompressed records with a few aggregates over all of them, which takes a third less time per record.
/// Returns `None` if the records must be checked individually.
fn check_together(
    header: &BatchHeader,
    batch: &[u8],
    rules: &ValidationRules,
    now_ms: i64,
) -> Option<i64> {
    if header.compression().ok()? != Compression::None || header.is_log_append_time() {
        return None;
    }

    let mut expected = 0;
    let mut in_order = true;
    let mut have_keys = true;
    let mut earliest = i64::MAX;
    let mut latest = i64::MIN;
    let mut records = payload(header, batch).ok()?;
    let walked = walk_records(&mut records, header.record_count, |outline| {
        in_order &= outline.offset_delta == expected;
        expected += 1;
        have_keys &= outline.has_key;
        earliest = earliest.min(outline.timestamp_delta);
        latest = latest.max(outline.timestamp_delta);

        ControlFlow::Continue(())
    });

    let accepted = accepted_times(header, rules, now_ms);
    let earliest = header.base_timestamp.checked_add(earliest)?;
    let latest = header.base_timestamp.checked_add(latest)?;
    let are_good = walked.is_ok()
        && in_order
        && (have_keys || !rules.compacted)
        && accepted.contains(&earliest)
        && accepted.contains(&latest);
    are_good.then_some(latest.max(-1))
}

/// Validates the records individually and reports the error of each.
fn check_each(
    header: &BatchHeader,
    batch: &[u8],
    rules: &ValidationRules,
    now_ms: i64,
    plain_bytes_max: usize,
) -> Result<i64, CheckInterruption> {
    let mut errors = RecordErrors::default();
    let mut max_timestamp = -1;
    let mut expected = 0;
    let mut in_order = true;
    let mut oversized = None;
    let is_compressed = header.compression()? != Compression::None;
    let body_bytes_max = if is_compressed {
        rules.max_decompressed_message_bytes
    } else {
        usize::MAX
    };

    let accepted_times = accepted_times(header, rules, now_ms);
    walk(header, batch, plain_bytes_max, |outline| {
        let index = expected;

        if outline.body_bytes > body_bytes_max {
            oversized = Some(outline.body_bytes);
            return ControlFlow::Break(());
        }
        if outline.offset_delta != index {
            in_order = false;
            return ControlFlow::Break(());
        }

        expected += 1;
        let timestamp = header.timestamp_of(outline.timestamp_delta);
        max_timestamp = max_timestamp.max(timestamp);

        if rules.compacted && !outline.has_key {
            errors.add(index, || {
                let topic_partition = &rules.topic_partition;
                format!("Compacted topic cannot accept message without key in topic partition {topic_partition}")
            });
        } else if !accepted_times.contains(&timestamp)
            && let Some(message) = refused_time(header, timestamp, index, rules, now_ms)
        {
            errors.timestamps = true;
            errors.add(index, || message);
        }

        ControlFlow::Continue(())
    })?;

    if let Some(size) = oversized {
        let message = format!(
            "record {expected} takes {size} bytes, and max.decompressed.message.bytes is {body_bytes_max}"
        );

        // Kafka sends no message, but nothing else tells the producer which limit it has met.
        let error = ValidationError {
            is_in_response: true,
            ..ValidationError::new(ErrorCode::InvalidRecord, message)
        };
        return Err(error.because(RefusalCause::RecordSize).into());
    }

    if !in_order {
        let message = format!("the offset of record {expected} in the batch is not consecutive");
        return Err(ValidationError::new(ErrorCode::InvalidRecord, message).into());
    }

    errors.into_result()?;
    Ok(max_timestamp)
}

#[cfg(test)]
mod tests {
    use dohle_model::PartitionIndex;
    use proptest::prelude::*;

    use super::*;
    use crate::record_batch::BatchBuilder;

    const NOW: i64 = 1_000_000_000;

    fn rules() -> ValidationRules {
        ValidationRules {
            topic_partition: TopicPartition {
                topic: "orders".into(),
                partition: PartitionIndex(3),
            },
            max_message_bytes: 1_048_588,
            max_decompressed_message_bytes: usize::MAX,
            segment_bytes: 1 << 30,
            log_append_time: false,
            timestamp_before_max_ms: i64::MAX,
            timestamp_after_max_ms: 3_600_000,
            compacted: false,
            target_compression: None,
            produce_version: 13,
        }
    }

    #[test]
    fn size_of_a_record_is_limited_only_in_compressed_batches() {
        // The larger record spans several buffers of the decompressor.
        for (value_bytes, body_bytes) in [(50, 56), (500_000, 500_008)] {
            let refusal = |codec, max_decompressed_message_bytes| {
                let mut builder = BatchBuilder::new(codec);
                builder.record(NOW, None, Some(b"small"), &[]);
                builder.record(NOW, None, Some(&vec![0; value_bytes]), &[]);

                let rules = ValidationRules {
                    max_decompressed_message_bytes,
                    ..rules()
                };

                validate(builder.build(), &rules, NOW)
                    .err()
                    .map(|error| (error.code, error.is_in_response))
            };

            for codec in [
                Compression::Gzip,
                Compression::Snappy,
                Compression::Lz4,
                Compression::Zstd,
            ] {
                assert_eq!(refusal(codec, body_bytes), None, "{codec:?}");
                assert_eq!(
                    refusal(codec, body_bytes - 1),
                    Some((ErrorCode::InvalidRecord, true)),
                    "{codec:?}"
                );
            }

            assert_eq!(refusal(Compression::None, 1), None);
        }
    }

    proptest! {
        #[test]
        fn accepted_times_are_never_refused(
            timestamp in prop_oneof![-2_i64..3, NOW - 3..NOW + 3, Just(i64::MIN), Just(i64::MAX), any::<i64>()],
            timestamp_before_max_ms in prop_oneof![0_i64..3, NOW - 2..NOW + 3, Just(i64::MAX)],
            timestamp_after_max_ms in prop_oneof![0_i64..3, Just(i64::MAX)],
            (stamps, stamped) in any::<(bool, bool)>(),
        ) {
            let rules =
                ValidationRules { log_append_time: stamps, timestamp_before_max_ms, timestamp_after_max_ms, ..rules() };
            let mut header = BatchHeader::decode(&batch(Compression::None)).unwrap();
            if stamped {
                header = BatchHeader::decode(&with_log_append_time(&batch(Compression::None), NOW)).unwrap();
            }

            let refused = refused_time(&header, timestamp, 0, &rules, NOW).is_some();
            let is_accepted = accepted_times(&header, &rules, NOW).contains(&timestamp);
            prop_assert!(!(is_accepted && refused));
            // Ordinary timestamps are recognized without the slow check.
            prop_assert!(is_accepted || refused || timestamp < 0);
        }
    }

    proptest! {
        #[test]
        fn joint_check_agrees_with_individual_checks(
            records in prop::collection::vec((prop_oneof![NOW - 3..NOW + 3, Just(-1), any::<i64>()], any::<bool>()), 1..5),
            (log_append_time, compacted) in any::<(bool, bool)>(),
            changed in prop::option::of((BatchHeader::SIZE_BYTES..200, any::<u8>())),
        ) {
            let mut builder = BatchBuilder::default();
            for (timestamp, has_key) in &records {
                builder.record(*timestamp, has_key.then_some(b"k"), Some(b"value"), &[]);
            }

            let mut batch = builder.build().to_vec();
            if let Some((position, value)) = changed && position < batch.len() {
                batch[position] = value;
            }

            let rules = ValidationRules { log_append_time, compacted, timestamp_after_max_ms: 1, ..rules() };
            let header = BatchHeader::decode(&batch).unwrap();
            let each = check_each(&header, &batch, &rules, NOW, usize::MAX).ok();
            match check_together(&header, &batch, &rules, NOW) {
                Some(max_timestamp) => prop_assert_eq!(each, Some(max_timestamp)),
                // Only unusual records need the individual checks.
                None => {
                    let is_rare = records.iter().any(|(timestamp, _)| !(0..=NOW + 1).contains(timestamp));
                    prop_assert!(each.is_none() || is_rare || changed.is_some());
                }
            }
        }
    }

    fn batch(codec: Compression) -> Bytes {
        let mut builder = BatchBuilder::new(codec);
        builder.record(NOW, Some(b"k"), Some(&[7; 300]), &[("h", None)]);
        builder.record(NOW + 1, None, None, &[]);
        builder.build()
    }

    /// Changes one byte of the batch and updates the CRC, so that only the change itself can be detected.
    fn damaged(batch: &Bytes, position: usize, value: u8) -> Bytes {
        let mut bytes = batch.to_vec();
        bytes[position] = value;
        let crc = crc32c::crc32c(&bytes[21..]);
        bytes[17..21].copy_from_slice(&crc.to_be_bytes());
        bytes.into()
    }

    fn code(records: Bytes, rules: &ValidationRules) -> ErrorCode {
        validate(records, rules, NOW).unwrap_err().code
    }

    #[test]
    fn valid_batches_are_not_copied_in_any_codec() {
        for codec in 0..5 {
            let batch = batch(Compression::from_code(codec).unwrap());
            let validated = validate(batch.clone(), &rules(), NOW).unwrap();
            assert_eq!(
                validated.bytes.as_ptr(),
                batch.as_ptr(),
                "the batch was copied"
            );
        }
    }

    #[test]
    fn validate_small_leaves_large_batches_to_the_caller() {
        let batch_of = |codec| {
            let mut builder = BatchBuilder::new(codec);
            builder.record(NOW, None, Some(&[7; 100_000]), &[]);
            builder.build()
        };
        let plain_bytes = batch_of(Compression::None).len() - BatchHeader::SIZE_BYTES;
        let batch = batch_of(Compression::Gzip);
        let small = |plain_bytes_max| validate_small(&batch, &rules(), NOW, plain_bytes_max);
        assert!(small(plain_bytes).unwrap().is_ok());
        assert!(small(plain_bytes - 1).is_none());

        // Errors before the limit are reported immediately.
        let broken = damaged(&batch, 60, 3);
        assert!(
            validate_small(&broken, &rules(), NOW, 50_000)
                .unwrap()
                .is_err()
        );
    }

    #[test]
    fn every_rule_has_its_error_code() {
        let good = batch(Compression::None);
        let mut broken = good.to_vec();
        *broken.last_mut().unwrap() ^= 1;
        assert_eq!(code(broken.into(), &rules()), ErrorCode::CorruptMessage);
        assert_eq!(
            code(good.slice(..good.len() - 1), &rules()),
            ErrorCode::InvalidRecord
        );
        assert_eq!(code(good.slice(..10), &rules()), ErrorCode::InvalidRecord);
        assert_eq!(
            code(damaged(&good, 16, 3), &rules()),
            ErrorCode::CorruptMessage
        );

        let two: Bytes = [&good[..], &good[..]].concat().into();
        assert_eq!(code(two, &rules()), ErrorCode::InvalidRecord);
        assert_eq!(
            code(damaged(&good, 16, 1), &rules()),
            ErrorCode::InvalidRecord
        );
        assert_eq!(
            code(damaged(&good, 22, 0x20), &rules()),
            ErrorCode::InvalidRecord
        );
        assert_eq!(
            code(damaged(&good, 22, 0x10), &rules()),
            ErrorCode::InvalidRecord
        );
        assert_eq!(
            code(damaged(&good, 22, 0x05), &rules()),
            ErrorCode::UnknownServerError
        );
        assert_eq!(
            code(damaged(&good, 22, 0x01), &rules()),
            ErrorCode::UnknownServerError,
            "not a gzip stream"
        );
        assert_eq!(
            code(damaged(&good, 60, 3), &rules()),
            ErrorCode::InvalidRecord
        );
        assert_eq!(
            code(damaged(&good, 7, 3), &rules()),
            ErrorCode::InvalidRecord
        );

        let small = ValidationRules {
            max_message_bytes: 100,
            ..rules()
        };
        assert_eq!(code(good.clone(), &small), ErrorCode::MessageTooLarge);

        let old = ValidationRules {
            produce_version: 6,
            ..rules()
        };
        assert_eq!(
            code(batch(Compression::Zstd), &old),
            ErrorCode::UnsupportedCompressionType
        );

        let compacted = ValidationRules {
            compacted: true,
            ..rules()
        };
        let error = validate(good, &compacted, NOW).unwrap_err();
        assert_eq!(
            (error.code, error.record_errors[0].0),
            (ErrorCode::InvalidRecord, 1)
        );

        let record =
            "Compacted topic cannot accept message without key in topic partition orders-3";
        assert_eq!(error.record_errors[0].1, record);

        let message = format!(
            "One or more records have been rejected due to 1 record errors in total, and only showing the first three errors at most: [RecordError(batchIndex=1, message='{record}')]"
        );
        assert_eq!(error.message, message);
    }

    #[test]
    fn batches_rejected_as_a_whole_get_kafkas_messages() {
        let good = batch(Compression::None);

        let refusal = |records: Bytes| {
            let error = validate(records, &rules(), NOW).unwrap_err();
            (
                error.code,
                error.as_a_whole,
                error.is_in_response.then_some(error.message),
            )
        };

        let told = |message: &str| Some(message.to_owned());
        let magic = told("Invalid magic found in record: 3");
        assert_eq!(
            refusal(damaged(&good, 16, 3)),
            (ErrorCode::CorruptMessage, true, magic)
        );

        let mut short = good.to_vec();
        short[8..12].copy_from_slice(&5_i32.to_be_bytes());

        let length = told("Record size 5 is less than the minimum record overhead (14)");
        assert_eq!(
            refusal(short.into()),
            (ErrorCode::CorruptMessage, true, length)
        );

        let length = told("Record size -1 is less than the minimum record overhead (14)");
        assert_eq!(
            refusal(Bytes::from_static(&[0xff; 100])),
            (ErrorCode::CorruptMessage, true, length)
        );
        assert_eq!(
            refusal(Bytes::new()),
            (ErrorCode::InvalidRecord, true, None)
        );
        assert_eq!(
            refusal(damaged(&good, 22, 0x20)),
            (ErrorCode::InvalidRecord, false, None)
        );
        assert_eq!(
            refusal(damaged(&good, 60, 3)),
            (ErrorCode::InvalidRecord, false, None)
        );
    }

    #[test]
    fn incomplete_second_batch_is_ignored_and_complete_one_is_rejected() {
        let good = batch(Compression::None);
        let followed_by = |rest: &[u8]| validate([&good[..], rest].concat().into(), &rules(), NOW);
        for length in [0, 5, 11, 12, 16, 17, good.len() - 1] {
            assert_eq!(
                followed_by(&good[..length]).unwrap().bytes,
                good,
                "{length} bytes"
            );
        }

        assert_eq!(
            followed_by(&good).unwrap_err().code,
            ErrorCode::InvalidRecord
        );
        assert_eq!(
            followed_by(&[0; 12]).unwrap_err().code,
            ErrorCode::CorruptMessage,
            "invalid length"
        );
        assert_eq!(followed_by(&[0; 11]).unwrap().bytes, good);
        assert_eq!(
            followed_by(&damaged(&good, 16, 3)).unwrap_err().code,
            ErrorCode::CorruptMessage
        );
    }

    #[test]
    fn header_is_corrected_to_match_the_timestamps() {
        let good = batch(Compression::None);
        let stamped = damaged(&good, 22, 0x08);
        assert_eq!(
            validate(stamped.clone(), &rules(), NOW).unwrap().bytes,
            good
        );

        let mut wrong = good.to_vec();
        wrong[35..43].copy_from_slice(&5_i64.to_be_bytes());

        let wrong = damaged(&wrong.into(), 22, 0);
        assert_eq!(validate(wrong, &rules(), NOW).unwrap().bytes, good);

        let brokers = ValidationRules {
            log_append_time: true,
            ..rules()
        };
        let error = validate(stamped, &brokers, NOW).unwrap_err();
        assert_eq!(
            (error.code, error.record_errors.len()),
            (ErrorCode::InvalidTimestamp, 2)
        );

        let validated = validate(good, &brokers, NOW + 7).unwrap();
        assert!(validated.header.is_log_append_time());
        assert_eq!(
            (validated.header.max_timestamp, validated.log_append_time_ms),
            (NOW + 7, NOW + 7)
        );
    }

    #[test]
    fn oddities_that_kafka_accepts_are_accepted() {
        let good = batch(Compression::None);
        // A delete horizon, an undefined flag, and a producer id without an epoch.
        for (position, value) in [(22, 0x40), (21, 0x01)] {
            let odd = damaged(&good, position, value);
            assert_eq!(validate(odd.clone(), &rules(), NOW).unwrap().bytes, odd);
        }

        let mut builder = BatchBuilder::default().producer(7, -1, 0);
        builder.record(NOW, None, None, &[]);
        assert!(validate(builder.build(), &rules(), NOW).is_ok());

        let mut builder = BatchBuilder::default().producer(7, 0, -1);
        builder.record(NOW, None, None, &[]);
        assert_eq!(code(builder.build(), &rules()), ErrorCode::InvalidRecord);
    }

    #[test]
    fn number_of_records_in_an_error_is_limited() {
        let mut builder = BatchBuilder::new(Compression::Zstd);
        for _ in 0..100_000 {
            builder.record(NOW, None, None, &[]);
        }

        let compacted = ValidationRules {
            compacted: true,
            ..rules()
        };
        let error = validate(builder.build(), &compacted, NOW).unwrap_err();
        assert_eq!(error.record_errors.len(), RECORD_ERRORS_MAX);
        assert!(error.message.contains("due to 100000 record errors"));
    }

    #[test]
    fn records_with_timestamps_in_the_future_are_listed() {
        let error = validate(batch(Compression::Lz4), &rules(), NOW - 3_600_001).unwrap_err();
        assert_eq!(error.code, ErrorCode::InvalidTimestamp);
        assert_eq!(
            error
                .record_errors
                .iter()
                .map(|(index, _)| *index)
                .collect::<Vec<_>>(),
            [0, 1]
        );
    }

    #[test]
    fn malformed_records_in_a_compressed_batch_are_detected() {
        let good = batch(Compression::None);
        let mut plain = good[61..].to_vec();
        plain[5] = 0x7f;

        let mut bytes = good[..61].to_vec();
        bytes.extend_from_slice(
            &crate::compression::compress(Compression::Zstd, &plain, None).unwrap(),
        );

        let length = i32::try_from(bytes.len() - 12).unwrap();
        bytes[8..12].copy_from_slice(&length.to_be_bytes());
        assert_eq!(
            code(damaged(&bytes.into(), 22, 4), &rules()),
            ErrorCode::InvalidRecord
        );
    }

    #[test]
    fn batch_is_rebuilt_with_the_codec_of_the_topic() {
        let rules = ValidationRules {
            target_compression: Some((Compression::Gzip, None)),
            ..rules()
        };
        let validated = validate(batch(Compression::None), &rules, NOW).unwrap();
        assert_eq!(validated.header.compression(), Ok(Compression::Gzip));
        assert_eq!(
            crate::record_batch::records(&validated.bytes)
                .unwrap()
                .len(),
            2
        );
    }
}
