//! Compares the batches of a partition. Compaction removes records and batches, but keeps the bounds of a batch.

use std::ops::Range;

use dohle_protocol::record_batch::{BatchError, Record, crc_is_right, records};

use super::SIDES;
use crate::fetcher::FetchedBatch;

/// Batches that may stem from the same ones.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Agreement {
    pub(super) equal_bytes: u64,
    pub(super) compacted_batches: u64,
    /// The last offset of the last batch that is not equal.
    pub(super) last_compacted: Option<i64>,
}

/// The first place at which two logs cannot stem from the same one.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Mismatch {
    #[error("Only {side} has the batch at offset {offset}.")]
    Missing { side: &'static str, offset: i64 },
    #[error("The batches at offset {0} differ.")]
    Batch(i64),
    #[error("The records at offset {0} differ.")]
    Record(i64),
    #[error("The batch at offset {offset} of {side} is damaged.")]
    Damaged { side: &'static str, offset: i64 },
}

/// Compares the batches that overlap with `range`. Each side must have brought all of its own.
pub(super) fn compare(
    sides: [&[FetchedBatch]; 2],
    range: &Range<i64>,
    is_compacted: bool,
) -> Result<Agreement, Mismatch> {
    let overlaps = |it: &&FetchedBatch| {
        it.header.last_offset() >= range.start && it.header.base_offset < range.end
    };
    let mut sides = sides.map(|batches| batches.iter().filter(overlaps).peekable());
    let mut agreement = Agreement::default();
    while let Some(last) = sides
        .iter_mut()
        .filter_map(|side| Some(side.peek()?.header.last_offset()))
        .min()
    {
        match sides
            .each_mut()
            .map(|side| side.next_if(|it| it.header.base_offset <= last))
        {
            [Some(original), Some(copy)] if original.bytes == copy.bytes => {
                agreement.equal_bytes += copy.bytes.len() as u64;
                continue;
            }
            [Some(original), Some(copy)] if is_compacted => compare_records(original, copy)?,
            [Some(_), Some(copy)] => return Err(Mismatch::Batch(copy.header.base_offset)),
            // A batch ends before it begins.
            [None, None] => return Err(Mismatch::Batch(last)),
            _ if is_compacted => {}
            [Some(only), None] => {
                return Err(Mismatch::Missing {
                    side: SIDES[0],
                    offset: only.header.base_offset,
                });
            }
            [None, Some(only)] => {
                return Err(Mismatch::Missing {
                    side: SIDES[1],
                    offset: only.header.base_offset,
                });
            }
        }

        agreement.compacted_batches += 1;
        agreement.last_compacted = Some(last);
    }

    Ok(agreement)
}

/// The first offsets for which only the mirror has a placeholder.
pub(super) fn first_skipped([originals, copies]: [&[FetchedBatch]; 2]) -> Option<Range<i64>> {
    let is_own = |copy: &&FetchedBatch| {
        copy.header.is_placeholder() && originals.iter().all(|it| it.bytes != copy.bytes)
    };
    copies
        .iter()
        .find(is_own)
        .map(|it| it.header.base_offset..it.header.last_offset().saturating_add(1))
}

fn compare_records(original: &FetchedBatch, copy: &FetchedBatch) -> Result<(), Mismatch> {
    let identity = |FetchedBatch { header: it, .. }: &FetchedBatch| {
        (
            it.base_offset,
            it.last_offset_delta,
            it.partition_leader_epoch,
            it.producer_id,
            it.is_control(),
        )
    };

    let offset = copy.header.base_offset;

    if identity(original) != identity(copy) {
        return Err(Mismatch::Batch(offset));
    }

    let unpacked = |batch, side| unpack(batch).map_err(|_| Mismatch::Damaged { side, offset });
    let originals = unpacked(original, SIDES[0])?;
    let copies = unpacked(copy, SIDES[1])?;
    let differs = |copy: &&Record| {
        originals
            .binary_search_by_key(&copy.offset, |it| it.offset)
            .is_ok_and(|at| originals[at] != **copy)
    };

    copies
        .iter()
        .find(differs)
        .map_or(Ok(()), |copy| Err(Mismatch::Record(copy.offset)))
}

/// The records of an intact batch.
pub(super) fn unpack(batch: &FetchedBatch) -> Result<Vec<Record>, BatchError> {
    if !crc_is_right(&batch.bytes) {
        return Err(BatchError::Record("the checksum is wrong".to_owned()));
    }

    records(&batch.bytes)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use dohle_protocol::compression::Compression;
    use dohle_protocol::record_batch::{BatchBuilder, BatchHeader};
    use dohle_protocol::transactions::encode_placeholder;

    use super::*;

    fn packed(compression: Compression, offset: i64, values: &str) -> FetchedBatch {
        let mut builder = BatchBuilder::new(compression);
        values
            .bytes()
            .for_each(|value| builder.record(7, Some(b"key"), Some(&[value]), &[]));

        let bytes = Bytes::from([&offset.to_be_bytes(), &builder.build()[8..]].concat());
        FetchedBatch {
            header: BatchHeader::decode(&bytes).unwrap(),
            bytes,
            outcome: None,
        }
    }

    fn batch(offset: i64, values: &str) -> FetchedBatch {
        packed(Compression::None, offset, values)
    }

    #[test]
    fn batch_may_be_missing_only_after_compaction_or_outside_the_range() {
        let log = [batch(0, "ab"), batch(2, "c"), batch(3, "d")];
        let sides = [&log[..], &log[1..2]];
        assert_eq!(
            compare(sides, &(2..3), false).unwrap().equal_bytes,
            log[1].bytes.len() as u64
        );
        assert_eq!(
            compare(sides, &(1..3), false),
            Err(Mismatch::Missing {
                side: "the source",
                offset: 0
            })
        );
        assert_eq!(
            compare([&[], &log], &(3..4), false),
            Err(Mismatch::Missing {
                side: "the mirror",
                offset: 3
            })
        );

        let agreement = compare(sides, &(0..4), true).unwrap();
        assert_eq!(
            (agreement.compacted_batches, agreement.last_compacted),
            (2, Some(3))
        );
    }

    #[test]
    fn placeholder_counts_as_skipped_unless_the_source_has_it() {
        let bytes = encode_placeholder(2, -1);
        let copy = [
            FetchedBatch {
                header: BatchHeader::decode(&bytes).unwrap(),
                bytes,
                outcome: None,
            },
            batch(2, "c"),
        ];

        assert_eq!(
            first_skipped([&[batch(0, "ab"), batch(2, "c")], &copy]),
            Some(0..2)
        );
        assert_eq!(first_skipped([&copy, &copy]), None);
    }

    #[test]
    fn compaction_excuses_other_bytes_but_neither_other_records_nor_other_bounds() {
        let with =
            |copy, is_compacted| compare([&[batch(0, "ab")], &[copy]], &(0..2), is_compacted).err();
        assert_eq!(with(packed(Compression::Gzip, 0, "ab"), true), None);
        assert_eq!(
            with(packed(Compression::Gzip, 0, "ab"), false),
            Some(Mismatch::Batch(0))
        );
        assert_eq!(with(batch(0, "ax"), true), Some(Mismatch::Record(1)));
        assert_eq!(with(batch(1, "b"), true), Some(Mismatch::Batch(1)));
    }
}
