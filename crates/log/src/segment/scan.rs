//! Reads the batches of a segment in order, and tells the intact ones from damage.
//!
//! The checksum of a batch covers neither its offset nor its leader epoch, so these are compared with its neighbours'.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use dohle_model::{LeaderEpoch, Offset};
use dohle_protocol::record_batch::{BatchHeader, crc_is_right};
use dohle_seams::DiskFile;

use super::{RELATIVE_MAX, Segment};
use crate::recovery::batch_search::{SMALL_BYTES, find_valid_batch, has_right_crc};
use crate::segment::batch_walk::{BatchWalk, LOOKUP_BYTES, SWEEP_BYTES};
use crate::waiting::Waiting;

/// Bytes without a valid batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CorruptRange {
    pub(crate) bytes: Range<u64>,
    /// The offsets that may have been there.
    pub(crate) offsets: Range<Offset>,
}

/// What the leader epochs of a segment's batches are compared with.
#[derive(Clone, Debug, Default)]
pub(crate) struct ExpectedEpochs {
    /// The leader epochs of the log with their start offsets.
    listed: Vec<(LeaderEpoch, Offset)>,
    /// The epoch of the batch before the segment, if that can be read and agrees with the list.
    before: Option<i32>,
    /// The epoch of the batch after the segment, under the same conditions.
    after: Option<i32>,
}

impl ExpectedEpochs {
    /// The expected epochs for the segment at the position `at` of a log that lists these epochs. Blocks.
    pub(crate) fn around(
        segments: &[Arc<Segment>],
        at: usize,
        listed: Vec<(LeaderEpoch, Offset)>,
    ) -> Self {
        let mut epochs = Self {
            listed,
            before: None,
            after: None,
        };

        let agreed_epoch = |segment: &Segment, offset: Offset| {
            let position = segment.find(offset, Waiting::ForDisk).ok()??.position;
            let mut walk = BatchWalk::new(
                segment.file().ok()?,
                position,
                segment.size_bytes(),
                LOOKUP_BYTES,
            );

            let header = walk.header().ok()??;
            Some(header.partition_leader_epoch)
                .filter(|epoch| Some(*epoch) == epochs.at(header.base_offset))
        };

        let before = segments[..at]
            .last()
            .and_then(|previous| agreed_epoch(previous, previous.next_offset().plus(-1)));
        let after = segments
            .get(at + 1)
            .and_then(|next| agreed_epoch(next, next.base_offset()));
        epochs.before = before;
        epochs.after = after;

        epochs
    }

    /// The number of epochs that have begun at `offset`.
    fn begun_count(&self, offset: i64) -> usize {
        self.listed.partition_point(|(_, start)| start.0 <= offset)
    }

    fn at(&self, offset: i64) -> Option<i32> {
        self.listed[..self.begun_count(offset)]
            .last()
            .map(|(epoch, _)| epoch.0)
    }
}

/// A position in a segment's file.
#[derive(Debug)]
pub(crate) struct SegmentScan {
    file: Arc<dyn DiskFile>,
    walk: BatchWalk,
    size_bytes: u64,
    base_offset: Offset,
    /// The offset after the last intact batch.
    next_offset: Offset,
    /// The offset at which the segment ends, or the largest one if that is not known.
    end_offset: Offset,
    /// The expected epochs. Empty if the leader epochs of the batches are not checked.
    epochs: ExpectedEpochs,
    /// Whether the last intact batch had another epoch than these, which then may be what is damaged.
    doubts_epochs: bool,
    /// The epoch of the last intact batch.
    last_epoch: Option<i32>,
}

impl SegmentScan {
    /// Begins with the batch at the start of `bytes`, in a segment that covers `offsets`.
    pub(crate) fn new(file: Arc<dyn DiskFile>, bytes: Range<u64>, offsets: Range<Offset>) -> Self {
        Self {
            walk: BatchWalk::new(Arc::clone(&file), bytes.start, bytes.end, SWEEP_BYTES),
            file,
            size_bytes: bytes.end,
            base_offset: offsets.start,
            next_offset: offsets.start,
            end_offset: offsets.end,
            epochs: ExpectedEpochs::default(),
            doubts_epochs: false,
            last_epoch: None,
        }
    }

    /// Also compares the leader epochs of the batches with these.
    pub(crate) fn with_epochs(self, epochs: ExpectedEpochs) -> Self {
        let last_epoch = if self.position() == 0 {
            epochs.before
        } else {
            None
        };
        Self {
            epochs,
            last_epoch,
            ..self
        }
    }

    pub(crate) fn position(&self) -> u64 {
        self.walk.position()
    }

    pub(crate) fn next_offset(&self) -> Offset {
        self.next_offset
    }

    pub(crate) fn is_at_end(&self) -> bool {
        self.walk.position() >= self.size_bytes
    }

    /// Returns the header of the current batch if that is intact. `None` at the end, and at damage.
    pub(crate) fn intact_batch(&mut self) -> io::Result<Option<BatchHeader>> {
        let Some(header) = self.walk.header()? else {
            return Ok(None);
        };

        let position = self.walk.position();
        let is_in_order = header.base_offset >= self.next_offset.0;
        let fits_index = header.last_offset() - self.base_offset.0 <= RELATIVE_MAX
            && position <= RELATIVE_MAX.unsigned_abs();
        if !is_in_order || !fits_index {
            return Ok(None);
        }

        let has_right_crc = if header.size_bytes() <= SMALL_BYTES {
            self.walk.batch(&header)?.is_some_and(crc_is_right)
        } else {
            // A damaged length must not decide how much memory is taken.
            has_right_crc(&*self.file, position, &header)?
        };

        let is_intact = has_right_crc
            && !self.has_raised_offset(&header)?
            && !self.has_damaged_epoch(&header)?;
        Ok(is_intact.then_some(header))
    }

    /// Returns the bytes of the current batch, which is intact.
    pub(crate) fn bytes(&mut self, header: &BatchHeader) -> io::Result<&[u8]> {
        self.walk
            .batch(header)?
            .ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }

    /// Moves past an intact batch.
    pub(crate) fn advance(&mut self, header: &BatchHeader) {
        self.doubts_epochs = self.differs_in_epoch(header);
        self.last_epoch = Some(header.partition_leader_epoch);
        self.next_offset = Offset(header.last_offset() + 1);
        self.walk.advance(header);
    }

    /// Moves past the damage at the current position, if an intact batch follows it.
    pub(crate) fn skip_to_next_batch(&mut self) -> io::Result<Option<CorruptRange>> {
        let start = self.walk.position();
        let end_offset = self
            .end_offset
            .min(Offset(self.base_offset.0.saturating_add(RELATIVE_MAX + 1)));
        let found = find_valid_batch(
            &self.file,
            start + 1..self.size_bytes,
            &(self.next_offset..end_offset),
        )?;
        Ok(found.map(|found| self.skip_to(found.position, Offset(found.header.base_offset))))
    }

    /// Moves past the damage at the current position, which may reach to the end of the segment.
    pub(crate) fn skip_damage(&mut self) -> io::Result<CorruptRange> {
        Ok(self
            .skip_to_next_batch()?
            .unwrap_or_else(|| self.skip_to(self.size_bytes, self.end_offset)))
    }

    fn skip_to(&mut self, position: u64, offset: Offset) -> CorruptRange {
        let skipped = CorruptRange {
            bytes: self.walk.position()..position,
            offsets: self.next_offset..offset,
        };
        self.walk.seek(position);
        self.next_offset = offset;

        skipped
    }

    /// Whether a batch begins after a gap, and overlaps what follows although it would fit before that.
    fn has_raised_offset(&mut self, header: &BatchHeader) -> io::Result<bool> {
        if header.base_offset == self.next_offset.0 {
            return Ok(false);
        }

        let following = self
            .header_after(header)?
            .map_or(self.end_offset.0, |next| next.base_offset);
        let earliest_last_offset = self.next_offset.0 + i64::from(header.last_offset_delta);
        Ok(earliest_last_offset < following && following <= header.last_offset())
    }

    /// Whether a batch has another epoch than the log says, while its neighbours do not. The list of epochs has no
    /// checksum either, so a batch whose epoch is in order with theirs is intact.
    fn has_damaged_epoch(&mut self, header: &BatchHeader) -> io::Result<bool> {
        if self.doubts_epochs || !self.differs_in_epoch(header) {
            return Ok(false);
        }

        let next = self.header_after(header)?;
        if next.is_some_and(|next| self.differs_in_epoch(&next)) {
            return Ok(false);
        }

        // Entries of the list stand for the neighbours that are unknown.
        let begun = self.epochs.begun_count(header.base_offset);
        let listed = |at: usize| self.epochs.listed[at.min(self.epochs.listed.len() - 1)].0.0;
        let is_last = self.position() + header.size_bytes() as u64 >= self.size_bytes;
        let next_epoch = match next {
            Some(next) => Some(next.partition_leader_epoch),
            None if is_last => self.epochs.after,
            None => None,
        };

        let lowest = self
            .last_epoch
            .unwrap_or_else(|| listed(begun.saturating_sub(2)));
        let highest = next_epoch.unwrap_or_else(|| listed(begun));
        Ok(!(lowest..=highest).contains(&header.partition_leader_epoch))
    }

    /// Whether the log lists another leader epoch at the offset of a batch.
    pub(crate) fn differs_in_epoch(&self, header: &BatchHeader) -> bool {
        const UNKNOWN_EPOCH: i32 = -1;
        let Some(expected) = self.epochs.at(header.base_offset) else {
            return false;
        };
        header.partition_leader_epoch != UNKNOWN_EPOCH && header.partition_leader_epoch != expected
    }

    fn header_after(&mut self, header: &BatchHeader) -> io::Result<Option<BatchHeader>> {
        let position = self.walk.position();
        self.walk.advance(header);
        let next = self.walk.header();
        self.walk.seek(position);
        next
    }
}
