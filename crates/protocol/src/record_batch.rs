//! Record batches (magic 2): a view of the header, and access to the records. `batch_builder` builds batches.
//!
//! A batch passes through the broker as the bytes that the producer sent. The fields that the broker sets (base offset
//! and leader epoch) are not covered by the CRC. They are written as a patched prefix, followed by the unmodified rest.

use std::io::{ErrorKind, Read};
use std::ops::ControlFlow;

use bytes::{Bytes, BytesMut};

use crate::compression::{Compression, decompress, decompressor};
use crate::record_walk::{MalformedRecord, RecordOutline, varint, varlong, walk_records};

pub use crate::batch_builder::{BatchBuilder, recompress};

/// The maximum decompressed size of the records in one batch: four times the maximum size of a request.
pub const DECOMPRESSED_BYTES_MAX: usize = 400 * 1024 * 1024;

pub(crate) const ATTRIBUTE_CODEC: i16 = 0x07;
const ATTRIBUTE_LOG_APPEND_TIME: i16 = 0x08;
pub(crate) const ATTRIBUTE_TRANSACTIONAL: i16 = 0x10;
pub(crate) const ATTRIBUTE_CONTROL: i16 = 0x20;
pub(crate) const ATTRIBUTE_DELETE_HORIZON: i16 = 0x40;
const CRC_POSITION: usize = 17;
const ATTRIBUTES_POSITION: usize = 21;
const MAX_TIMESTAMP_POSITION: usize = 35;

/// Why bytes are not a valid record batch.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// There are fewer bytes than the header takes or the length field declares.
    #[error("the batch is truncated")]
    Short,
    /// The length field is out of bounds.
    #[error("batch length {0} is out of bounds")]
    Length(i32),
    /// The format is not magic 2.
    #[error("magic {0} is not supported")]
    Magic(i8),
    /// The codec does not exist.
    #[error("unknown codec {0}")]
    Codec(i16),
    /// The records are invalid.
    #[error("{0}")]
    Record(String),
    /// The records cannot be decompressed.
    #[error("{0}")]
    Compressed(String),
    /// The rebuilt batch exceeds the given limit.
    #[error("the batch is larger than {0} bytes")]
    TooLarge(usize),
    /// The decompressed records exceed the given limit.
    #[error("the records take more than {0} bytes when decompressed")]
    Expands(usize),
}

/// The header of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchHeader {
    /// The offset of the first record.
    pub base_offset: i64,
    /// The number of bytes after the length field.
    pub batch_length: i32,
    /// The epoch of the leader that appended the batch.
    pub partition_leader_epoch: i32,
    /// The format, always 2.
    pub magic: i8,
    /// The CRC-32C of everything from the attributes to the end of the batch.
    pub crc: u32,
    /// The codec and flags.
    pub attributes: i16,
    /// The offset of the last record relative to the base offset.
    pub last_offset_delta: i32,
    /// The timestamp of the first record in milliseconds, or the delete horizon if that flag is set.
    pub base_timestamp: i64,
    /// The largest timestamp of the records, in milliseconds.
    pub max_timestamp: i64,
    /// The id of the idempotent producer; -1 for none.
    pub producer_id: i64,
    /// The epoch of the producer; -1 for none.
    pub producer_epoch: i16,
    /// The sequence number of the first record; -1 for none.
    pub base_sequence: i32,
    /// The number of records.
    pub record_count: i32,
}

impl BatchHeader {
    /// The size of the header in bytes.
    pub const SIZE_BYTES: usize = 61;
    /// The number of bytes that the length field does not count.
    pub const LENGTH_OVERHEAD_BYTES: usize = 12;
    /// The size of the prefix that the broker patches: base offset, length, and leader epoch.
    pub const PREFIX_BYTES: usize = 16;

    /// Decodes the header at the start of `bytes`, which may end after it.
    ///
    /// # Errors
    /// [`BatchError::Short`], [`BatchError::Magic`], [`BatchError::Length`].
    pub fn decode(bytes: &[u8]) -> Result<Self, BatchError> {
        // The magic byte has the same position in all formats.
        let magic = *bytes.get(16).ok_or(BatchError::Short)? as i8;
        if magic != 2 {
            return Err(BatchError::Magic(magic));
        }

        let header: &[u8; Self::SIZE_BYTES] = bytes.first_chunk().ok_or(BatchError::Short)?;
        let i16_at = |at: usize| i16::from_be_bytes([header[at], header[at + 1]]);
        let i32_at =
            |at: usize| i32::from_be_bytes(header[at..at + 4].try_into().expect("four bytes"));
        let i64_at =
            |at: usize| i64::from_be_bytes(header[at..at + 8].try_into().expect("eight bytes"));
        let decoded = Self {
            base_offset: i64_at(0),
            batch_length: i32_at(8),
            partition_leader_epoch: i32_at(12),
            magic,
            crc: i32_at(CRC_POSITION).cast_unsigned(),
            attributes: i16_at(ATTRIBUTES_POSITION),
            last_offset_delta: i32_at(23),
            base_timestamp: i64_at(27),
            max_timestamp: i64_at(MAX_TIMESTAMP_POSITION),
            producer_id: i64_at(43),
            producer_epoch: i16_at(51),
            base_sequence: i32_at(53),
            record_count: i32_at(57),
        };

        if usize::try_from(decoded.batch_length)
            .is_ok_and(|length| length + Self::LENGTH_OVERHEAD_BYTES >= Self::SIZE_BYTES)
        {
            Ok(decoded)
        } else {
            Err(BatchError::Length(decoded.batch_length))
        }
    }

    /// Decodes the header of the batch at the start of `bytes`, which may end after it. Returns `None` if they end
    /// within the batch, be it in its header: a read of a log with a limit ends anywhere, and the next one has to start
    /// with this batch.
    ///
    /// # Errors
    /// [`BatchError::Magic`], [`BatchError::Length`].
    pub fn decode_complete(bytes: &[u8]) -> Result<Option<Self>, BatchError> {
        match Self::decode(bytes) {
            Ok(header) => Ok(Some(header).filter(|header| header.size_bytes() <= bytes.len())),
            Err(BatchError::Short) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The size of the whole batch in bytes.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        Self::LENGTH_OVERHEAD_BYTES
            + usize::try_from(self.batch_length).expect("checked when decoded")
    }

    /// The offset of the last record.
    #[must_use]
    pub fn last_offset(&self) -> i64 {
        self.base_offset + i64::from(self.last_offset_delta)
    }

    /// The codec of the records.
    ///
    /// # Errors
    /// [`BatchError::Codec`].
    pub fn compression(&self) -> Result<Compression, BatchError> {
        let code = self.attributes & ATTRIBUTE_CODEC;
        Compression::from_code(code).ok_or(BatchError::Codec(code))
    }

    /// Whether the timestamps come from the broker's clock.
    #[must_use]
    pub fn is_log_append_time(&self) -> bool {
        self.attributes & ATTRIBUTE_LOG_APPEND_TIME != 0
    }

    /// Whether the batch belongs to a transaction.
    #[must_use]
    pub fn is_transactional(&self) -> bool {
        self.attributes & ATTRIBUTE_TRANSACTIONAL != 0
    }

    /// Whether the batch contains a control record.
    #[must_use]
    pub fn is_control(&self) -> bool {
        self.attributes & ATTRIBUTE_CONTROL != 0
    }

    /// The wall-clock time in milliseconds from which on compaction may remove the batch's tombstones. `None` if it has
    /// not been set.
    #[must_use]
    pub fn delete_horizon_ms(&self) -> Option<i64> {
        (self.attributes & ATTRIBUTE_DELETE_HORIZON != 0).then_some(self.base_timestamp)
    }

    /// Whether an idempotent producer sent the batch.
    #[must_use]
    pub fn has_producer_id(&self) -> bool {
        self.producer_id >= 0
    }

    /// The sequence number of the last record. Sequence numbers wrap from 2^31-1 to 0.
    #[must_use]
    pub fn last_sequence(&self) -> i32 {
        if self.base_sequence < 0 {
            return self.base_sequence;
        }

        let sum = i64::from(self.base_sequence) + i64::from(self.last_offset_delta);
        i32::try_from(sum % (1_i64 << 31)).expect("a remainder modulo 2^31 fits")
    }

    fn offset_of(&self, outline: &RecordOutline) -> i64 {
        self.base_offset
            .wrapping_add(i64::from(outline.offset_delta))
    }

    /// The timestamp of a record: its own, or that of the batch if the broker assigned it.
    pub(crate) fn timestamp_of(&self, timestamp_delta: i64) -> i64 {
        if self.is_log_append_time() {
            self.max_timestamp
        } else {
            self.base_timestamp.wrapping_add(timestamp_delta)
        }
    }

    /// The first bytes of the batch, with the fields that the leader sets. The rest of the batch follows unchanged.
    #[must_use]
    pub fn patched_prefix(&self, base_offset: i64, leader_epoch: i32) -> [u8; Self::PREFIX_BYTES] {
        let mut prefix = [0; Self::PREFIX_BYTES];
        prefix[..8].copy_from_slice(&base_offset.to_be_bytes());
        prefix[8..12].copy_from_slice(&self.batch_length.to_be_bytes());
        prefix[12..].copy_from_slice(&leader_epoch.to_be_bytes());
        prefix
    }
}

/// Whether the CRC of a whole batch is correct.
#[must_use]
pub fn crc_is_right(batch: &[u8]) -> bool {
    let Some(stored) = batch.get(CRC_POSITION..ATTRIBUTES_POSITION) else {
        return false;
    };
    crc_of(batch).to_be_bytes() == stored
}

/// Computes the CRC-32C of everything after the CRC field of a whole batch.
fn crc_of(batch: &[u8]) -> u32 {
    crc32c(&batch[ATTRIBUTES_POSITION..])
}

/// Computes the CRC-32C of any bytes.
#[inline]
#[must_use]
pub fn crc32c(bytes: &[u8]) -> u32 {
    // The result always fits in 32 bits.
    crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, bytes) as u32
}

/// Copies the batch, sets the timestamp of all records to the broker's time (`LogAppendTime`), and updates the CRC.
#[must_use]
pub fn with_log_append_time(batch: &[u8], now_ms: i64) -> Bytes {
    let mut copy = BytesMut::from(batch);
    copy[ATTRIBUTES_POSITION + 1] |= ATTRIBUTE_LOG_APPEND_TIME.to_be_bytes()[1];
    set_max_timestamp(copy, now_ms)
}

/// Copies the batch with the producer's timestamps (`CreateTime`), the largest of which is `max_timestamp`, and updates
/// the CRC.
#[must_use]
pub fn with_create_time(batch: &[u8], max_timestamp: i64) -> Bytes {
    let mut copy = BytesMut::from(batch);
    copy[ATTRIBUTES_POSITION + 1] &= !ATTRIBUTE_LOG_APPEND_TIME.to_be_bytes()[1];
    set_max_timestamp(copy, max_timestamp)
}

fn set_max_timestamp(mut batch: BytesMut, max_timestamp: i64) -> Bytes {
    batch[MAX_TIMESTAMP_POSITION..MAX_TIMESTAMP_POSITION + 8]
        .copy_from_slice(&max_timestamp.to_be_bytes());
    renew_crc(&mut batch);
    batch.freeze()
}

pub(crate) fn renew_crc(batch: &mut [u8]) {
    let crc = crc_of(batch);
    batch[CRC_POSITION..ATTRIBUTES_POSITION].copy_from_slice(&crc.to_be_bytes());
}

/// The records of a whole batch, still compressed.
pub(crate) fn payload<'a>(header: &BatchHeader, batch: &'a [u8]) -> Result<&'a [u8], BatchError> {
    batch
        .get(BatchHeader::SIZE_BYTES..header.size_bytes())
        .ok_or(BatchError::Short)
}

/// Walks the records of a whole batch in order, without building them, until `visit` stops the walk.
///
/// # Errors
/// If the records cannot be decompressed or are invalid. [`BatchError::Expands`] if compressed records are valid up to
/// `plain_bytes_max`, but do not end there.
pub(crate) fn walk(
    header: &BatchHeader,
    batch: &[u8],
    plain_bytes_max: usize,
    visit: impl FnMut(RecordOutline) -> ControlFlow<()>,
) -> Result<(), BatchError> {
    let mut payload = payload(header, batch)?;
    let mut is_exhausted = false;
    let walked = match header.compression()? {
        Compression::None => walk_records(&mut payload, header.record_count, visit),
        codec => decompressor(codec, payload).and_then(|reader| {
            // One byte more, so that the end of the stream is checked even if the records take exactly the limit.
            let mut limited = reader.take((plain_bytes_max as u64).saturating_add(1));
            let walked = walk_records(&mut limited, header.record_count, visit);
            is_exhausted = limited.limit() == 0;
            walked
        }),
    };

    if is_exhausted {
        return Err(BatchError::Expands(plain_bytes_max));
    }

    walked.map_err(|error| {
        let is_of_records = error
            .get_ref()
            .is_some_and(|source| source.is::<MalformedRecord>());
        if is_of_records {
            BatchError::Record(error.to_string())
        } else {
            BatchError::Compressed(error.to_string())
        }
    })
}

/// Returns offset and timestamp of the first record in a whole batch with an offset of at least `offset_min` and a
/// timestamp of at least `timestamp_min`. Does not build records.
///
/// # Errors
/// If the batch or its records are invalid.
pub fn find_by_timestamp(
    batch: &[u8],
    offset_min: i64,
    timestamp_min: i64,
) -> Result<Option<(i64, i64)>, BatchError> {
    let header = BatchHeader::decode(batch)?;
    let mut found = None;
    walk(&header, batch, DECOMPRESSED_BYTES_MAX, |outline| {
        let offset = header.offset_of(&outline);
        let timestamp = header.timestamp_of(outline.timestamp_delta);
        if offset >= offset_min && timestamp >= timestamp_min {
            found = Some((offset, timestamp));
            return ControlFlow::Break(());
        }

        ControlFlow::Continue(())
    })?;

    Ok(found)
}

/// One record of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The offset.
    pub offset: i64,
    /// The timestamp in milliseconds.
    pub timestamp: i64,
    /// The key.
    pub key: Option<Bytes>,
    /// The value; `None` for a tombstone.
    pub value: Option<Bytes>,
    /// The headers.
    pub headers: Vec<(String, Option<Bytes>)>,
}

/// Returns the records of a whole batch, decompressing them if necessary. Keys and values are slices of one buffer.
///
/// # Errors
/// If the batch or its records are invalid.
pub fn records(batch: &Bytes) -> Result<Vec<Record>, BatchError> {
    let header = BatchHeader::decode(batch)?;
    let payload = match header.compression()? {
        Compression::None => batch.slice_ref(payload(&header, batch)?),
        codec => decompress(codec, payload(&header, batch)?, DECOMPRESSED_BYTES_MAX)
            .map_err(|error| BatchError::Record(error.to_string()))?
            .into(),
    };

    build_records(&header, &payload, usize::MAX)
}

/// Like [`records`], for callers that must limit their memory. The limit includes the structures of the records and
/// their headers, which can be far larger than their bytes.
///
/// # Errors
/// If the batch or its records are invalid, and [`BatchError::Expands`] if they take more than `size_bytes_max`.
pub fn records_within(batch: &Bytes, size_bytes_max: usize) -> Result<Vec<Record>, BatchError> {
    let header = BatchHeader::decode(batch)?;
    let payload = match header.compression()? {
        Compression::None => batch.slice_ref(payload(&header, batch)?),
        codec => decompress(codec, payload(&header, batch)?, size_bytes_max)
            .map_err(|error| match error.kind() {
                ErrorKind::FileTooLarge => BatchError::Expands(size_bytes_max),
                _ => BatchError::Compressed(error.to_string()),
            })?
            .into(),
    };

    build_records(&header, &payload, size_bytes_max)
}

/// Builds the records in a decompressed `payload`.
fn build_records(
    header: &BatchHeader,
    payload: &Bytes,
    size_bytes_max: usize,
) -> Result<Vec<Record>, BatchError> {
    let mut room_bytes = size_bytes_max.checked_sub(payload.len());
    let mut records = Vec::new();
    let mut rest = &payload[..];
    for _ in 0..header.record_count {
        match (
            record(header, payload, &mut rest, &mut room_bytes),
            room_bytes,
        ) {
            (_, None) => return Err(BatchError::Expands(size_bytes_max)),
            (None, _) => return Err(malformed("a record is malformed")),
            (Some(record), _) => records.push(record),
        }
    }

    if rest.is_empty() {
        Ok(records)
    } else {
        Err(malformed("there are trailing bytes after the records"))
    }
}

fn malformed(what: &str) -> BatchError {
    BatchError::Record(what.to_owned())
}

/// Takes one record from the front of `rest`, which is a part of `payload`. Its structures are subtracted from
/// `room_bytes`, which becomes `None` if they do not fit.
fn record(
    header: &BatchHeader,
    payload: &Bytes,
    rest: &mut &[u8],
    room_bytes: &mut Option<usize>,
) -> Option<Record> {
    *room_bytes = (*room_bytes)?.checked_sub(size_of::<Record>());

    let length = usize::try_from(varint(rest)?).ok()?;
    let (body, next) = rest.split_at_checked(length)?;
    *rest = next;

    let mut body = body.get(1..)?;
    let timestamp_delta = varlong(&mut body)?;
    let offset_delta = varint(&mut body)?;
    let key = sized(payload, &mut body)?;
    let value = sized(payload, &mut body)?;

    let mut headers = Vec::new();
    for _ in 0..u32::try_from(varint(&mut body)?).ok()? {
        *room_bytes = (*room_bytes)?.checked_sub(size_of::<(String, Option<Bytes>)>());

        let name = sized(payload, &mut body)??;
        headers.push((
            String::from_utf8_lossy(&name).into_owned(),
            sized(payload, &mut body)?,
        ));
    }

    body.is_empty().then(|| Record {
        offset: header.base_offset.wrapping_add(i64::from(offset_delta)),
        timestamp: header.timestamp_of(timestamp_delta),
        key,
        value,
        headers,
    })
}

#[expect(
    clippy::option_option,
    reason = "distinguishes malformed, null, and bytes"
)]
fn sized(payload: &Bytes, rest: &mut &[u8]) -> Option<Option<Bytes>> {
    let Ok(length) = usize::try_from(varint(rest)?) else {
        return Some(None);
    };
    let (bytes, next) = rest.split_at_checked(length)?;
    *rest = next;
    Some(Some(payload.slice_ref(bytes)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_found_by_timestamp() {
        for codec in [Compression::None, Compression::Snappy] {
            let mut builder = BatchBuilder::new(codec);
            for timestamp in [500, 300, 900, 700] {
                builder.record(timestamp, None, None, &[]);
            }

            let batch = builder.build();
            assert_eq!(find_by_timestamp(&batch, 0, 600).unwrap(), Some((2, 900)));
            assert_eq!(find_by_timestamp(&batch, 0, 100).unwrap(), Some((0, 500)));
            assert_eq!(find_by_timestamp(&batch, 3, 100).unwrap(), Some((3, 700)));
            assert_eq!(find_by_timestamp(&batch, 0, 901).unwrap(), None);
        }
    }

    #[test]
    fn limit_on_records_counts_their_bytes_their_number_and_their_headers() {
        let large = vec![0; 20_000];
        let many = vec![("", None); 500];
        for (count, value, headers) in [
            (1, &large[..], &[][..]),
            (200, &[], &[]),
            (1, &[], &many[..]),
        ] {
            let mut builder = BatchBuilder::new(Compression::Zstd);
            (0..count).for_each(|_| builder.record(0, None, Some(value), headers));

            let batch = builder.build();
            assert_eq!(
                records_within(&batch, 10_000),
                Err(BatchError::Expands(10_000))
            );
            assert_eq!(
                records_within(&batch, 100_000),
                Ok(records(&batch).unwrap())
            );
        }
    }

    #[test]
    fn log_append_time_updates_the_crc() {
        let mut builder = BatchBuilder::default();
        builder.record(1000, None, Some(b"v"), &[]);
        let batch = with_log_append_time(&builder.build(), 5000);
        assert!(crc_is_right(&batch));
        assert_eq!(records(&batch).unwrap()[0].timestamp, 5000);
    }
}
