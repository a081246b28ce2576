//! The one judge of stored and fetched batches. Nothing here has an effect.
//!
//! The checksum of a batch covers neither its offset nor its leader epoch, so the judge compares these with the
//! batch's neighbours. Recovery, checks, repairs, compaction, retention, followers, mirrors, uploads, moves and
//! `dohle storage verify` all ask it, so they blame the same batch for the same damage.

mod epochs;
#[cfg(test)]
mod tests;

use std::fmt;
use std::ops::Range;

use dohle_model::Offset;
use dohle_protocol::record_batch::{BatchHeader, crc_is_right};

use self::epochs::EpochJudge;
pub(crate) use self::epochs::ExpectedEpochs;
use crate::segment::RELATIVE_MAX;

/// No batch begins at or above this offset, where adding its number of records could overflow.
const OFFSET_MAX: i64 = i64::MAX - i32::MAX as i64;

/// What the judge says of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The batch continues the one before it.
    Intact,
    /// The batch begins after a gap, as compaction leaves it, and the next batch confirms its offset.
    AfterGap,
    /// The batch begins after a gap, and nothing confirms or refutes its offset. A stored batch then counts as intact,
    /// while a follower or a mirror asks its source again.
    Unconfirmed,
    /// The batch must not be used.
    Damaged(BatchDamage),
}

/// What is wrong with a batch. The [`fmt::Display`] form is a clause for messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchDamage {
    /// No batch can have this header.
    Header,
    /// The CRC does not match the bytes.
    Checksum,
    /// The batch begins before the end of the one before it.
    LoweredOffset,
    /// The batch begins after a gap and overlaps what follows, although it would fit before that.
    RaisedOffset,
    /// The leader epoch of the batch contradicts both the log's list and the batch's neighbours.
    LeaderEpoch,
}

impl fmt::Display for BatchDamage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Header => "no batch found where one is expected",
            Self::Checksum => "the CRC of the batch is wrong",
            Self::LoweredOffset => "the offset of the batch is too low",
            Self::RaisedOffset => "the offset of the batch is too high",
            Self::LeaderEpoch => "the leader epoch of the batch is wrong",
        })
    }
}

/// What is known about the CRC of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Checksum {
    Right,
    Wrong,
    /// The log verifies it later, when it appends the batch.
    Unread,
}

impl Checksum {
    pub(crate) fn of(batch: &[u8]) -> Self {
        if crc_is_right(batch) {
            Self::Right
        } else {
            Self::Wrong
        }
    }
}

/// What follows a batch.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Successor {
    /// Another batch, of which only the header is known.
    Batch(BatchHeader),
    EndOfSegment,
    /// The bytes are not at hand, or are no header.
    Unknown,
}

/// Whether the offsets in a header are possible in any log.
pub(crate) fn has_possible_offsets(header: &BatchHeader) -> bool {
    header.last_offset_delta >= 0 && (0..OFFSET_MAX).contains(&header.base_offset)
}

/// Judges the batches of a segment or a response, one after the other.
#[derive(Debug)]
pub(crate) struct BatchJudge {
    /// The offset after the last batch that was passed.
    expected_offset: Offset,
    /// The offset at which the batches end, or the largest one if that is not known.
    end_offset: Offset,
    /// The first offset that the index of the segment cannot hold, or the largest one.
    index_end: Offset,
    epochs: EpochJudge,
}

impl BatchJudge {
    /// Judges batches that should lie within `offsets`.
    pub(crate) fn new(offsets: Range<Offset>) -> Self {
        Self {
            expected_offset: offsets.start,
            end_offset: offsets.end,
            index_end: Offset(i64::MAX),
            epochs: EpochJudge::default(),
        }
    }

    /// Also requires that the index of a segment with this base offset can reach the batches.
    pub(crate) fn in_segment(self, base_offset: Offset) -> Self {
        let index_end = Offset(base_offset.0.saturating_add(RELATIVE_MAX + 1));
        Self { index_end, ..self }
    }

    /// Also compares the leader epochs of the batches with these.
    pub(crate) fn with_epochs(self, epochs: ExpectedEpochs) -> Self {
        let epochs = EpochJudge::new(epochs);
        Self { epochs, ..self }
    }

    /// The offsets that the next batch may have.
    pub(crate) fn remaining_offsets(&self) -> Range<Offset> {
        self.expected_offset..self.end_offset.min(self.index_end)
    }

    /// Whether the log lists another leader epoch at the offset of a batch.
    pub(crate) fn differs_in_epoch(&self, header: &BatchHeader) -> bool {
        self.epochs.differs(header)
    }

    /// Whether the verdict on a batch depends on its successor. For most batches, the caller need not read that.
    pub(crate) fn needs_successor(&self, header: &BatchHeader) -> bool {
        header.base_offset > self.expected_offset.0 || self.differs_in_epoch(header)
    }

    /// Judges the next batch. The first rule that applies decides.
    pub(crate) fn judge(
        &self,
        header: &BatchHeader,
        checksum: Checksum,
        successor: Successor,
    ) -> Verdict {
        if !has_possible_offsets(header) {
            return Verdict::Damaged(BatchDamage::Header);
        }
        if checksum == Checksum::Wrong {
            return Verdict::Damaged(BatchDamage::Checksum);
        }
        if header.base_offset < self.expected_offset.0 {
            return Verdict::Damaged(BatchDamage::LoweredOffset);
        }
        if header.last_offset() >= self.index_end.0 {
            return Verdict::Damaged(BatchDamage::RaisedOffset);
        }

        let by_offset = if header.base_offset == self.expected_offset.0 {
            Verdict::Intact
        } else {
            self.judge_gap(header, successor)
        };

        match by_offset {
            Verdict::Damaged(_) => by_offset,
            _ if self.epochs.is_damaged(header, successor) => {
                Verdict::Damaged(BatchDamage::LeaderEpoch)
            }
            _ => by_offset,
        }
    }

    /// Judges the offset of a batch that begins after a gap.
    fn judge_gap(&self, header: &BatchHeader, successor: Successor) -> Verdict {
        let next_offset = match successor {
            Successor::Batch(next) => Some(next.base_offset),
            Successor::EndOfSegment | Successor::Unknown => None,
        };
        let bound = next_offset.map_or(self.end_offset.0, |next| next.min(self.end_offset.0));

        let fits = header.last_offset() < bound;
        let would_fit_without_gap =
            self.expected_offset.0 + i64::from(header.last_offset_delta) < bound;

        match (fits, would_fit_without_gap) {
            (true, _) if next_offset.is_some() => Verdict::AfterGap,
            (true, _) => Verdict::Unconfirmed,
            (false, true) => Verdict::Damaged(BatchDamage::RaisedOffset),
            // No offset of this batch would avoid the overlap, so the fault is the successor's.
            (false, false) => Verdict::Unconfirmed,
        }
    }

    /// Moves past a batch.
    pub(crate) fn pass(&mut self, header: &BatchHeader) {
        let count = i64::from(header.last_offset_delta) + 1;
        self.expected_offset = Offset(header.base_offset.saturating_add(count));
        self.epochs.pass(header);
    }

    /// Moves past damage, after which the batches continue at `offset`.
    pub(crate) fn skip_to(&mut self, offset: Offset) {
        self.expected_offset = offset;
    }
}

/// A whole batch among records that are in memory, with its verdict.
#[derive(Clone, Copy, Debug)]
pub struct JudgedBatch {
    /// The position of the batch in the records, in bytes.
    pub position: usize,
    /// The header of the batch.
    pub header: BatchHeader,
    /// The offset at which the batch would begin without a gap.
    pub expected_offset: Offset,
    /// What the judge says of the batch.
    pub verdict: Verdict,
}

impl JudgedBatch {
    /// The bytes of the records that the batch takes.
    #[must_use]
    pub fn bytes(&self) -> Range<usize> {
        self.position..self.position + self.header.size_bytes()
    }
}

/// Judges the whole batches at the start of `records`, which should lie within `offsets`. Ends at bytes that are no
/// whole batch, and goes on after a damaged batch as if its offset were right.
pub fn judge_batches(records: &[u8], offsets: Range<Offset>) -> impl Iterator<Item = JudgedBatch> {
    judge_all(records, offsets, Checksum::of)
}

/// Like [`judge_batches`] without the checksums, for batches that a log is going to verify when it appends them.
pub fn judge_headers(records: &[u8], offsets: Range<Offset>) -> impl Iterator<Item = JudgedBatch> {
    judge_all(records, offsets, |_| Checksum::Unread)
}

fn judge_all(
    records: &[u8],
    offsets: Range<Offset>,
    checksum_of: impl Fn(&[u8]) -> Checksum,
) -> impl Iterator<Item = JudgedBatch> {
    let mut judge = BatchJudge::new(offsets);
    let mut position = 0;

    std::iter::from_fn(move || {
        let header = BatchHeader::decode_complete(&records[position..]).ok()??;
        let (bytes, rest) = records[position..].split_at(header.size_bytes());

        let successor = if judge.needs_successor(&header) {
            BatchHeader::decode(rest).map_or(Successor::Unknown, Successor::Batch)
        } else {
            Successor::Unknown
        };
        let batch = JudgedBatch {
            position,
            header,
            expected_offset: judge.expected_offset,
            verdict: judge.judge(&header, checksum_of(bytes), successor),
        };

        judge.pass(&header);
        position += bytes.len();
        Some(batch)
    })
}
