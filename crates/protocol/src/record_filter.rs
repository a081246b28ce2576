//! Reads the keys of a batch's records, and removes records from a batch, for log compaction.

use std::borrow::Cow;
use std::ops::Range;

use bytes::{BufMut, Bytes, BytesMut};

use crate::batch_builder::{assemble, put_varlong, varlong_size};
use crate::compression::{Compression, compress, decompress};
use crate::record_batch::{
    ATTRIBUTE_CODEC, ATTRIBUTE_DELETE_HORIZON, BatchError, BatchHeader, DECOMPRESSED_BYTES_MAX,
    payload,
};
use crate::record_walk::{varint, varlong};

/// The properties of a record that decide whether compaction keeps it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyedRecord<'a> {
    /// The offset.
    pub offset: i64,
    /// The key.
    pub key: Option<&'a [u8]>,
    /// Whether the record has a value. A record without one is a tombstone.
    pub has_value: bool,
}

/// The records that remain of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RetainedRecords {
    /// All of them. The batch needs no change.
    All,
    /// Some of them, or all with a new delete horizon: the rebuilt batch.
    Some(Bytes),
    /// None.
    None,
}

/// A whole batch with its records decompressed.
#[derive(Debug)]
pub struct PlainBatch<'a> {
    header: BatchHeader,
    records: Cow<'a, [u8]>,
}

impl<'a> PlainBatch<'a> {
    /// Decompresses a whole batch if necessary.
    ///
    /// # Errors
    /// If the batch is invalid or cannot be decompressed.
    pub fn new(batch: &'a [u8]) -> Result<Self, BatchError> {
        let header = BatchHeader::decode(batch)?;
        let payload = payload(&header, batch)?;
        let records = match header.compression()? {
            Compression::None => payload.into(),
            _ if header.record_count == 0 => Cow::default(),
            codec => decompress(codec, payload, DECOMPRESSED_BYTES_MAX)
                .map_err(|error| BatchError::Compressed(error.to_string()))?
                .into(),
        };

        Ok(Self { header, records })
    }

    /// Calls `visit` for each record.
    ///
    /// # Errors
    /// If the records are invalid.
    pub fn for_each(&self, mut visit: impl FnMut(KeyedRecord<'_>)) -> Result<(), BatchError> {
        self.walk(|record, _| visit(record.keyed(&self.header)))
    }

    fn walk(&self, mut visit: impl FnMut(&RawRecord<'_>, Range<usize>)) -> Result<(), BatchError> {
        let mut rest = &self.records[..];
        let mut start = 0;
        for _ in 0..self.header.record_count {
            let record = RawRecord::take(&mut rest).ok_or_else(malformed)?;
            let end = self.records.len() - rest.len();
            visit(&record, start..end);
            start = end;
        }

        if rest.is_empty() {
            Ok(())
        } else {
            Err(malformed())
        }
    }

    /// Removes the records for which `keeps` is false. Offsets, timestamps, codec, producer and sequence numbers stay.
    /// A batch that retains a tombstone and has no delete horizon yet gets `delete_horizon_ms`, the wall-clock time
    /// in milliseconds from which on the tombstone may be removed.
    ///
    /// # Errors
    /// If the records are invalid.
    pub fn retain(
        &self,
        delete_horizon_ms: i64,
        keeps: impl FnMut(KeyedRecord<'_>) -> bool,
    ) -> Result<RetainedRecords, BatchError> {
        self.filter(delete_horizon_ms, false, keeps)
    }

    /// Keeps all records, and sets the delete horizon if the batch has none yet.
    ///
    /// # Errors
    /// If the records are invalid.
    pub fn with_delete_horizon(
        &self,
        delete_horizon_ms: i64,
    ) -> Result<RetainedRecords, BatchError> {
        self.filter(delete_horizon_ms, true, |_| true)
    }

    /// With `expires`, the batch gets a delete horizon even without tombstones.
    fn filter(
        &self,
        delete_horizon_ms: i64,
        expires: bool,
        mut keeps: impl FnMut(KeyedRecord<'_>) -> bool,
    ) -> Result<RetainedRecords, BatchError> {
        let mut header = self.header;
        let mut kept: Vec<Range<usize>> = Vec::new();
        let mut count = 0;
        let mut has_tombstone = false;
        let mut max_timestamp = -1;
        self.walk(|record, range| {
            let keyed = record.keyed(&self.header);
            if !keeps(keyed) {
                return;
            }

            count += 1;
            has_tombstone |= !keyed.has_value;
            max_timestamp = max_timestamp.max(self.header.timestamp_of(record.timestamp_delta));

            match kept.last_mut() {
                Some(last) if last.end == range.start => last.end = range.end,
                _ => kept.push(range),
            }
        })?;

        let needs_horizon = (has_tombstone || expires) && header.delete_horizon_ms().is_none();

        if count == 0 {
            return Ok(RetainedRecords::None);
        }
        if count == header.record_count && !needs_horizon {
            return Ok(RetainedRecords::All);
        }

        header.record_count = count;
        header.max_timestamp = max_timestamp;

        let mut plain = BytesMut::with_capacity(kept.iter().map(ExactSizeIterator::len).sum());
        for range in kept {
            let mut rest = &self.records[range];

            if needs_horizon {
                // The horizon replaces the base timestamp, to which the records' timestamps are relative.
                while let Some(record) = RawRecord::take(&mut rest) {
                    let timestamp = self.header.timestamp_of(record.timestamp_delta);
                    record.write(timestamp.wrapping_sub(delete_horizon_ms), &mut plain);
                }
            } else {
                plain.put_slice(rest);
            }
        }

        if needs_horizon {
            header.attributes |= ATTRIBUTE_DELETE_HORIZON;
            header.base_timestamp = delete_horizon_ms;
        }

        let rebuilt = match header.compression()? {
            Compression::None => assemble(&header, &plain),
            codec => {
                let payload = compress(codec, &plain, None)
                    .map_err(|error| BatchError::Compressed(error.to_string()))?;
                assemble(&header, &payload)
            }
        };

        Ok(RetainedRecords::Some(rebuilt))
    }
}

/// Builds a batch without records that keeps the offsets, the producer and the sequence numbers of the given one.
#[must_use]
pub fn without_records(header: &BatchHeader) -> Bytes {
    let attributes = header.attributes & !(ATTRIBUTE_CODEC | ATTRIBUTE_DELETE_HORIZON);
    assemble(
        &BatchHeader {
            attributes,
            base_timestamp: -1,
            record_count: 0,
            ..*header
        },
        &[],
    )
}

fn malformed() -> BatchError {
    BatchError::Record(
        "a record is malformed, or the number of records is not the declared one".to_owned(),
    )
}

struct RawRecord<'a> {
    attributes: u8,
    timestamp_delta: i64,
    offset_delta: i32,
    key: Option<&'a [u8]>,
    has_value: bool,
    /// The bytes from the offset delta on.
    rest: &'a [u8],
}

impl<'a> RawRecord<'a> {
    /// Takes a record from the front of `bytes`. Returns `None` at the end, or if the record is malformed.
    fn take(bytes: &mut &'a [u8]) -> Option<Self> {
        let length = usize::try_from(varint(bytes)?).ok()?;
        let (body, next) = bytes.split_at_checked(length)?;
        *bytes = next;

        let (&attributes, mut body) = body.split_first()?;
        let timestamp_delta = varlong(&mut body)?;
        let rest = body;
        let offset_delta = varint(&mut body)?;
        let key = take_sized(&mut body)?;
        let has_value = take_sized(&mut body)?.is_some();

        Some(Self {
            attributes,
            timestamp_delta,
            offset_delta,
            key,
            has_value,
            rest,
        })
    }

    fn keyed(&self, header: &BatchHeader) -> KeyedRecord<'a> {
        let offset = header
            .base_offset
            .wrapping_add(i64::from(self.offset_delta));
        KeyedRecord {
            offset,
            key: self.key,
            has_value: self.has_value,
        }
    }

    fn write(&self, timestamp_delta: i64, out: &mut BytesMut) {
        let length = 1 + varlong_size(timestamp_delta) + self.rest.len();
        put_varlong(
            out,
            i64::try_from(length).expect("records are smaller than memory"),
        );
        out.put_u8(self.attributes);
        put_varlong(out, timestamp_delta);
        out.put_slice(self.rest);
    }
}

#[expect(
    clippy::option_option,
    reason = "distinguishes malformed, null, and bytes"
)]
fn take_sized<'a>(bytes: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    let Ok(length) = usize::try_from(varint(bytes)?) else {
        return Some(None);
    };
    let (taken, rest) = bytes.split_at_checked(length)?;
    *bytes = rest;
    Some(Some(taken))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record_batch::{BatchBuilder, crc_is_right, records, with_log_append_time};

    fn batch(codec: Compression) -> Bytes {
        let mut builder = BatchBuilder::new(codec).producer(7, 2, 40);
        for n in 0..10_u8 {
            let value = [n; 20];
            let value = (n != 6).then_some(&value[..]);
            builder.record(1000 + i64::from(n), Some(&[n]), value, &[("h", Some(b"x"))]);
        }

        builder.build()
    }

    #[test]
    fn remaining_records_are_unchanged_in_every_codec() {
        for codec in (0..5).map(|code| Compression::from_code(code).unwrap()) {
            for original in [batch(codec), with_log_append_time(&batch(codec), 5000)] {
                let before = records(&original).unwrap();
                let plain = PlainBatch::new(&original).unwrap();
                for keeps in [
                    |offset: i64| offset % 3 == 0,
                    |offset| offset == 6,
                    |_| true,
                    |offset| offset < 4,
                ] {
                    let RetainedRecords::Some(rebuilt) =
                        plain.retain(99_000, |record| keeps(record.offset)).unwrap()
                    else {
                        panic!("the batch is rebuilt")
                    };

                    assert!(crc_is_right(&rebuilt));

                    let expected: Vec<_> = before
                        .iter()
                        .filter(|record| keeps(record.offset))
                        .cloned()
                        .collect();
                    assert_eq!(records(&rebuilt).unwrap(), expected);

                    let old = BatchHeader::decode(&original).unwrap();
                    let new = BatchHeader::decode(&rebuilt).unwrap();
                    assert_eq!(new.delete_horizon_ms(), keeps(6).then_some(99_000));
                    assert_eq!(
                        new.max_timestamp,
                        expected
                            .iter()
                            .map(|record| record.timestamp)
                            .max()
                            .unwrap()
                    );
                    assert_eq!(
                        (new.last_offset(), new.last_sequence()),
                        (old.last_offset(), old.last_sequence())
                    );
                    assert_eq!((new.producer_id, new.compression()), (7, Ok(codec)));

                    let again = PlainBatch::new(&rebuilt)
                        .unwrap()
                        .retain(111_111, |_| true)
                        .unwrap();
                    assert_eq!(
                        again,
                        RetainedRecords::All,
                        "the delete horizon is set once"
                    );
                }
            }
        }
    }

    #[test]
    fn batch_without_changes_is_not_rebuilt() {
        let mut builder = BatchBuilder::new(Compression::Zstd);
        builder.record(1, Some(b"k"), Some(b"v"), &[]);
        let batch = builder.build();
        let plain = PlainBatch::new(&batch).unwrap();
        assert_eq!(plain.retain(5, |_| true), Ok(RetainedRecords::All));
        assert_eq!(plain.retain(5, |_| false), Ok(RetainedRecords::None));
    }

    #[test]
    fn empty_batch_keeps_offsets_and_producer() {
        let original = batch(Compression::Lz4);
        let before = BatchHeader::decode(&original).unwrap();
        let empty = without_records(&before);
        let header = BatchHeader::decode(&empty).unwrap();
        assert!(crc_is_right(&empty));
        assert_eq!(records(&empty).unwrap(), []);
        assert_eq!(
            (header.base_offset, header.last_offset()),
            (before.base_offset, before.last_offset())
        );
        assert_eq!(
            (header.producer_id, header.last_sequence()),
            (7, before.last_sequence())
        );
        assert_eq!(
            PlainBatch::new(&empty).unwrap().retain(5, |_| true),
            Ok(RetainedRecords::None)
        );
    }

    #[test]
    fn malformed_records_are_refused() {
        let mut damaged = batch(Compression::None).to_vec();
        damaged[BatchHeader::SIZE_BYTES] = 0x7f;
        assert!(PlainBatch::new(&damaged).unwrap().for_each(|_| {}).is_err());
        assert!(PlainBatch::new(&damaged[..80]).is_err());
    }
}
