//! Reads the batches of a segment in order, and has each one [judged](crate::judge).

use std::io;
use std::ops::Range;
use std::sync::Arc;

use dohle_model::{LeaderEpoch, Offset};
use dohle_protocol::record_batch::BatchHeader;
use dohle_seams::DiskFile;

use super::{RELATIVE_MAX, Segment, invalid_batch};
use crate::judge::{BatchDamage, BatchJudge, Checksum, ExpectedEpochs, Successor, Verdict};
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

/// What a scan finds at its position.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Found {
    End,
    Intact(BatchHeader),
    /// The header is `None` if the bytes are no whole batch.
    Damaged(BatchDamage, Option<BatchHeader>),
}

/// The expected epochs for the segment at the position `at` of a log that lists these epochs. Blocks.
pub(crate) fn epochs_around(
    segments: &[Arc<Segment>],
    at: usize,
    listed: Vec<(LeaderEpoch, Offset)>,
) -> ExpectedEpochs {
    let header_at = |segment: &Segment, offset: Offset| {
        let position = segment.find(offset, Waiting::ForDisk).ok()??.position;
        let file = segment.file().ok()?;
        BatchWalk::new(file, position, segment.size_bytes(), LOOKUP_BYTES)
            .header()
            .ok()?
    };

    let before = segments[..at]
        .last()
        .and_then(|previous| header_at(previous, previous.next_offset().plus(-1)));
    let after = segments
        .get(at + 1)
        .and_then(|next| header_at(next, next.base_offset()));

    ExpectedEpochs::new(listed, before, after)
}

impl Segment {
    /// Begins to read the batches that the segment has now, from the one at `position` on.
    pub(crate) fn scan_from(&self, position: u64) -> io::Result<SegmentScan> {
        Ok(self.scan_of(self.file()?, position))
    }

    /// Like [`Self::scan_from`], with the bytes of `file`.
    pub(crate) fn scan_of(&self, file: Arc<dyn DiskFile>, position: u64) -> SegmentScan {
        // In this order, because the segment may grow: all batches within the size then end before the offset.
        let size_bytes = self.size_bytes();
        let offsets = self.base_offset()..self.next_offset();
        SegmentScan::new(file, position..size_bytes, offsets)
    }

    /// Begins to read a few batches around `offset`, with one that ends before it or with the first one. Blocks.
    pub(crate) fn scan_before(&self, offset: Offset) -> io::Result<SegmentScan> {
        self.scan_of_before(self.file()?, offset)
    }

    /// Like [`Self::scan_before`], with the bytes of `file`.
    pub(crate) fn scan_of_before(
        &self,
        file: Arc<dyn DiskFile>,
        offset: Offset,
    ) -> io::Result<SegmentScan> {
        let mut scan = self.scan_of(file, self.position_before(offset)?);
        scan.walk.read_next(LOOKUP_BYTES);

        // The index has no checksum. And of two batches that overlap, only their predecessor shows which is damaged.
        let is_confirmed = match scan.walk.header()? {
            Some(first) if first.last_offset() < offset.0 => match scan.successor(&first)? {
                Successor::Batch(next) => first.last_offset() < next.base_offset,
                Successor::EndOfSegment | Successor::Unknown => true,
            },
            Some(_) | None => false,
        };
        if !is_confirmed {
            scan.walk.seek(0);
        }

        Ok(scan)
    }

    /// Returns the position at which the whole and intact batches at the start of `bytes` end. A lookup of `offset` has
    /// found the first one, and this fails if that is damaged. Blocks.
    pub(crate) fn judge_range(
        &self,
        file: &Arc<dyn DiskFile>,
        bytes: Range<u64>,
        offset: Offset,
    ) -> io::Result<u64> {
        let mut scan = self.scan_of(Arc::clone(file), bytes.start);
        scan.walk.read_next(LOOKUP_BYTES);
        scan.skip_to(bytes.start, offset);

        // A reader may begin within a batch, so its offset alone confirms none. The predecessor may be large.
        if !scan.fits_between(offset)? {
            scan = self.scan_of_before(Arc::clone(file), offset)?;
            scan.pass_to(bytes.start, offset)?;
        }
        if scan.position() != bytes.start {
            return Err(damage_error(bytes.start, BatchDamage::Header));
        }

        let first = scan.required_batch()?;
        scan.advance(&first.ok_or(io::ErrorKind::UnexpectedEof)?);
        scan.pass_intact_batches(bytes.end)?;
        Ok(scan.position().min(bytes.end))
    }

    /// Fails unless the batch that has `offset`, or else the first one after it, is intact and in its place. A lookup
    /// takes the offsets in the headers as they are. Blocks.
    pub(crate) fn verify_batch_at(&self, offset: Offset) -> io::Result<()> {
        // The batch before it confirms its offset.
        let mut scan = self.scan_before(offset)?;
        while let Some(header) = scan.required_batch()?
            && header.last_offset() < offset.0
        {
            scan.advance(&header);
        }

        Ok(())
    }
}

/// A position in a segment's file.
#[derive(Debug)]
pub(crate) struct SegmentScan {
    file: Arc<dyn DiskFile>,
    walk: BatchWalk,
    size_bytes: u64,
    /// The offset at which the segment ends, or the largest one if that is not known.
    end_offset: Offset,
    judge: BatchJudge,
}

impl SegmentScan {
    /// Begins with the batch at the start of `bytes`, in a segment that covers `offsets`.
    pub(crate) fn new(file: Arc<dyn DiskFile>, bytes: Range<u64>, offsets: Range<Offset>) -> Self {
        Self {
            walk: BatchWalk::new(Arc::clone(&file), bytes.start, bytes.end, SWEEP_BYTES),
            file,
            size_bytes: bytes.end,
            end_offset: offsets.end,
            judge: BatchJudge::new(offsets.clone()).in_segment(offsets.start),
        }
    }

    /// Also compares the leader epochs of the batches with these.
    pub(crate) fn with_epochs(self, epochs: ExpectedEpochs) -> Self {
        let epochs = if self.position() == 0 {
            epochs
        } else {
            epochs.without_predecessor()
        };

        Self {
            judge: self.judge.with_epochs(epochs),
            ..self
        }
    }

    pub(crate) fn position(&self) -> u64 {
        self.walk.position()
    }

    /// The offset after the last intact batch.
    pub(crate) fn next_offset(&self) -> Offset {
        self.judge.remaining_offsets().start
    }

    pub(crate) fn is_at_end(&self) -> bool {
        self.walk.position() >= self.size_bytes
    }

    /// Whether the log lists another leader epoch at the offset of a batch.
    pub(crate) fn differs_in_epoch(&self, header: &BatchHeader) -> bool {
        self.judge.differs_in_epoch(header)
    }

    /// Judges the bytes at the current position.
    pub(crate) fn current(&mut self) -> io::Result<Found> {
        if self.is_at_end() {
            return Ok(Found::End);
        }

        let is_beyond_index = self.position() > RELATIVE_MAX.unsigned_abs();
        let header = match self.walk.header()? {
            Some(header) if !is_beyond_index => header,
            _ => return Ok(Found::Damaged(BatchDamage::Header, None)),
        };

        let checksum = self.checksum(&header)?;
        let successor = if self.judge.needs_successor(&header) {
            self.successor(&header)?
        } else {
            Successor::Unknown
        };

        Ok(match self.judge.judge(&header, checksum, successor) {
            Verdict::Intact | Verdict::AfterGap | Verdict::Unconfirmed => Found::Intact(header),
            Verdict::Damaged(damage) => Found::Damaged(damage, Some(header)),
        })
    }

    /// Returns the header of the current batch if that is intact. `None` at the end, and at damage.
    pub(crate) fn intact_batch(&mut self) -> io::Result<Option<BatchHeader>> {
        Ok(match self.current()? {
            Found::Intact(header) => Some(header),
            Found::End | Found::Damaged(..) => None,
        })
    }

    /// Like [`Self::intact_batch`], but damage is an error of the kind [`io::ErrorKind::InvalidData`].
    pub(crate) fn required_batch(&mut self) -> io::Result<Option<BatchHeader>> {
        match self.current()? {
            Found::End => Ok(None),
            Found::Intact(header) => Ok(Some(header)),
            Found::Damaged(damage, _) => Err(damage_error(self.position(), damage)),
        }
    }

    /// Returns the bytes of the current batch, which is intact.
    pub(crate) fn bytes(&mut self, header: &BatchHeader) -> io::Result<&[u8]> {
        self.walk
            .batch(header)?
            .ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }

    /// Moves past an intact batch.
    pub(crate) fn advance(&mut self, header: &BatchHeader) {
        self.judge.pass(header);
        self.walk.advance(header);
    }

    /// Moves past the batches that end before `offset`, and reads only their headers. Stops at one that borders on a
    /// gap with that offset, or whose successor does not confirm its place.
    pub(crate) fn pass_batches_before(&mut self, offset: Offset) -> io::Result<()> {
        while let Some(header) = self.walk.header()?
            && header.last_offset() < offset.0
            && let Successor::Batch(next) = self.successor(&header)?
            && (header.last_offset() + 1..=offset.0).contains(&next.base_offset)
        {
            self.advance(&header);
        }

        Ok(())
    }

    /// Moves to `position`, where the batch for `offset` should be, or past the damage that includes it.
    fn pass_to(&mut self, position: u64, offset: Offset) -> io::Result<()> {
        self.pass_batches_before(offset)?;

        while self.position() < position && !self.is_at_end() {
            match self.intact_batch()? {
                Some(header) => self.advance(&header),
                None => _ = self.skip_damage()?,
            }
        }

        Ok(())
    }

    /// Whether the current batch begins at `offset`, and ends where the next batch or the segment's end expects it.
    fn fits_between(&mut self, offset: Offset) -> io::Result<bool> {
        let position = self.position();
        let Some(header) = self.walk.header()?.filter(|it| it.base_offset == offset.0) else {
            return Ok(false);
        };

        self.walk.seek(position + header.size_bytes() as u64);
        let next = self.walk.header()?;
        self.walk.seek(position);

        let next_offset = next.map_or(self.end_offset.0, |next| next.base_offset);
        Ok(header.last_offset() + 1 == next_offset)
    }

    /// Moves past the batches that end before the position `end`, and stops at damage.
    fn pass_intact_batches(&mut self, end: u64) -> io::Result<()> {
        while self.position() < end
            && let Some(header) = self.walk.header()?
            && self.position() + header.size_bytes() as u64 <= end
        {
            // Whole batches of this size fill the buffer, so that few bytes are read twice.
            let count = (SWEEP_BYTES - LOOKUP_BYTES) / header.size_bytes();
            self.walk
                .read_next(count * header.size_bytes() + LOOKUP_BYTES);

            match self.intact_batch()? {
                Some(header) => self.advance(&header),
                None => break,
            }
        }

        Ok(())
    }

    /// Moves past the damage at the current position, if an intact batch follows it.
    pub(crate) fn skip_to_next_batch(&mut self) -> io::Result<Option<CorruptRange>> {
        let bytes = self.position() + 1..self.size_bytes;
        let found = find_valid_batch(&self.file, bytes, &self.judge.remaining_offsets())?;
        Ok(found.map(|found| self.skip_to(found.position, Offset(found.header.base_offset))))
    }

    /// Moves past the damage at the current position, which may reach to the end of the segment.
    pub(crate) fn skip_damage(&mut self) -> io::Result<CorruptRange> {
        Ok(self
            .skip_to_next_batch()?
            .unwrap_or_else(|| self.skip_to(self.size_bytes, self.end_offset)))
    }

    /// Continues with the batch at `position`, which should have `offset`. Returns what lies before it.
    pub(crate) fn skip_to(&mut self, position: u64, offset: Offset) -> CorruptRange {
        let skipped = CorruptRange {
            bytes: self.position()..position,
            offsets: self.next_offset()..offset,
        };

        self.walk.seek(position);
        self.judge.skip_to(offset);
        skipped
    }

    fn checksum(&mut self, header: &BatchHeader) -> io::Result<Checksum> {
        if header.size_bytes() <= SMALL_BYTES {
            return Ok(self
                .walk
                .batch(header)?
                .map_or(Checksum::Wrong, Checksum::of));
        }

        // A damaged length must not decide how much memory is taken.
        if has_right_crc(&*self.file, self.position(), header)? {
            Ok(Checksum::Right)
        } else {
            Ok(Checksum::Wrong)
        }
    }

    fn successor(&mut self, header: &BatchHeader) -> io::Result<Successor> {
        let position = self.position();
        self.walk.advance(header);
        let is_last = self.is_at_end();
        let next = self.walk.header();
        self.walk.seek(position);

        match next {
            Ok(Some(next)) => Ok(Successor::Batch(next)),
            Ok(None) if is_last => Ok(Successor::EndOfSegment),
            // A message of an old format is reported when the scan gets there.
            Err(error) if error.kind() != io::ErrorKind::Unsupported => Err(error),
            Ok(None) | Err(_) => Ok(Successor::Unknown),
        }
    }
}

/// The error for damage at the byte `position` of a segment.
pub(crate) fn damage_error(position: u64, damage: BatchDamage) -> io::Error {
    invalid_batch(format!("the batch at byte {position} is damaged: {damage}"))
}
