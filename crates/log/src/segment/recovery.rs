//! Opens the files of a segment: checks them after an unclean shutdown, rebuilds indexes, and cuts off a damaged end.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use dohle_model::Offset;
use dohle_protocol::record_batch::BatchHeader;
use dohle_seams::{DiskFile, OpenMode};

use super::{
    BatchPosition, CorruptRange, IndexedTime, RELATIVE_MAX, Segment, SegmentScan, invalid_batch,
};
use crate::folder::{FileRole, Folder};
use crate::gaps::follows_gap;
use crate::judge::{BatchJudge, Checksum, Successor, Verdict};
use crate::recovery::batch_search::find_valid_batch;
use crate::segment::batch_walk::{BatchWalk, LOOKUP_BYTES, SWEEP_BYTES};
use crate::segment::index::SegmentIndex;
use crate::segment::transaction_index::TransactionIndex;
use crate::set_aside::damaged_tails::{self, DamagedTail};
use crate::verification::indexes::Indexes;
use crate::waiting::Waiting;

/// The distance between the entries of an index that is rebuilt while its segment is in use: Kafka's default.
const REBUILT_INTERVAL_BYTES: usize = 4096;

/// The result of recovering a segment.
#[derive(Debug, Default)]
pub(crate) struct RecoveryResult {
    /// The leader epoch and base offset of each batch whose epoch differs from its predecessor's.
    pub(crate) epochs: Vec<(i32, i64)>,
    /// The number of bytes truncated after the last valid batch.
    pub(crate) cut_bytes: u64,
    /// Whether compaction has removed records from the segment.
    pub(crate) has_gaps: bool,
    /// Where the truncated bytes are, unless they were all zero.
    pub(crate) set_aside: Option<DamagedTail>,
    /// Damaged places that were once durable. The batches after them remain in the log.
    pub(crate) damaged: Vec<CorruptRange>,
}

/// Returns the damaged place at the start of `bytes`, up to the next valid batch. `None` if there is none.
pub(super) fn damage_at(
    file: &Arc<dyn DiskFile>,
    bytes: Range<u64>,
    next_offset: Offset,
    base_offset: Offset,
) -> io::Result<Option<CorruptRange>> {
    let offsets = next_offset..Offset(base_offset.0.saturating_add(RELATIVE_MAX + 1));
    let next = find_valid_batch(file, bytes.start + 1..bytes.end, &offsets)?;
    Ok(next.map(|next| CorruptRange {
        bytes: bytes.start..next.position,
        offsets: next_offset..Offset(next.header.base_offset),
    }))
}

impl Segment {
    /// Opens a sealed segment with trusted files, reading almost nothing. Returns `None` if the files do not match and
    /// the segment must be recovered. `next_base` is the base offset of the next segment, if there is one, and
    /// `has_aborted` says whether there is a `.txnindex` file.
    pub(crate) fn open_sealed(
        folder: &Arc<Folder>,
        base_offset: Offset,
        next_base: Option<Offset>,
        has_aborted: bool,
        now_ms: i64,
    ) -> io::Result<Option<Self>> {
        let size = folder
            .disk
            .facts(&folder.file(base_offset, "log"))?
            .map_or(0, |facts| facts.size_bytes);
        let Some(index) = SegmentIndex::open_sealed(folder, base_offset, size)? else {
            return Ok(None);
        };

        let last_time = index.last_time();
        // A power loss can leave an empty file, or one with zeros. Searches by time would skip the segment.
        if size > 0 && last_time.is_none_or(|(timestamp, _)| timestamp == 0) {
            let file = folder
                .disk
                .open(&folder.file(base_offset, "log"), OpenMode::Read)?;
            let first = BatchWalk::new(file, 0, size, LOOKUP_BYTES).header()?;
            if first.is_none_or(|header| header.max_timestamp > 0) {
                return Ok(None);
            }
        }

        let segment = Self::new(folder, base_offset, index, now_ms);

        if let Some((timestamp, offset)) = last_time {
            segment.inner.write().max_timestamp = (timestamp, base_offset.plus(i64::from(offset)));
        }

        let entry = segment.max_timestamp();
        segment.inner.write().unverified_time = Some(IndexedTime {
            entry,
            size_bytes: size,
        });

        if has_aborted {
            let offsets = base_offset..next_base.unwrap_or(Offset(i64::MAX));
            let opened = TransactionIndex::open(&*folder.disk, &segment.path("txnindex"), offsets)?;
            if opened.is_none() {
                return Ok(None);
            }

            segment.inner.write().transactions = opened;
        }

        segment
            .next_offset
            .store(next_base.unwrap_or(base_offset).0, Ordering::Release);
        segment.publish(size);

        Ok(Some(segment))
    }

    /// Makes a sealed segment active again. Reads its indexes, and the batches after their last entries. Returns `None`
    /// if they do not match and the segment must be recovered.
    pub(crate) fn unseal(&self, index_size_bytes: usize) -> io::Result<Option<()>> {
        let file = self.file()?;
        let size = self.size_bytes();

        let mut inner = self.inner.write();
        if inner.index.unseal(index_size_bytes)?.is_none() {
            return Ok(None);
        }

        inner.first_timestamp = BatchWalk::new(Arc::clone(&file), 0, size, LOOKUP_BYTES)
            .header()?
            .map(|header| header.max_timestamp);
        inner.tail.clear();
        inner.bytes_since_index_entry = 0;

        let indexed = inner.index.last_offset();
        let position = indexed.map_or(0, |(_, position)| position.into());
        let mut walk =
            BatchWalk::new(file, position, size, SWEEP_BYTES).skipping(inner.corrupt.clone());
        let mut judge =
            BatchJudge::new(self.base_offset..Offset(i64::MAX)).in_segment(self.base_offset);
        while let Some(header) = walk.header()? {
            // The last batch determines the end of the log. Any damage leads to a recovery, which finds its place.
            let checksum = walk.batch(&header)?.map_or(Checksum::Wrong, Checksum::of);
            if let Verdict::Damaged(_) = judge.judge(&header, checksum, Successor::Unknown) {
                return Ok(None);
            }

            inner.note(BatchPosition::new(&header, walk.position()));
            judge.pass(&header);
            walk.advance(&header);
        }

        if walk.position() < size {
            return Ok(None);
        }

        let corrupt_end = inner
            .corrupt
            .as_deref()
            .and_then(<[_]>::last)
            .map_or(0, |place| place.offsets.end.0);
        let next_offset = judge.remaining_offsets().start.0;
        self.next_offset
            .store(next_offset.max(corrupt_end), Ordering::Release);
        self.durable.store(false, Ordering::Release);

        Ok(Some(()))
    }

    /// Reads and verifies all batches, rebuilds the indexes, and truncates the file after the last valid batch. Below
    /// `trusted_below`, data was once durable: if it is damaged, the disk has failed, and the batches after it are
    /// kept in place. `offsets` ends where the segment is known to end, or else at the largest offset. The segment
    /// remains unsealed.
    pub(crate) fn recover(
        folder: &Arc<Folder>,
        offsets: Range<Offset>,
        trusted_below: Offset,
        index_size_bytes: usize,
        index_interval_bytes: usize,
        now_ms: i64,
    ) -> io::Result<(Self, RecoveryResult)> {
        let base_offset = offsets.start;
        let file = folder
            .disk
            .open(&folder.file(base_offset, "log"), OpenMode::ReadWrite)?;
        let size = file.size_bytes()?;
        let index = SegmentIndex::create(folder, base_offset, index_size_bytes, FileRole::Current)?;
        folder.remove_if_there(&folder.file(base_offset, "txnindex"))?;

        let segment = Self::new(folder, base_offset, index, now_ms);
        let mut recovered = RecoveryResult::default();
        let mut scan = SegmentScan::new(Arc::clone(&file), 0..size, offsets);
        loop {
            let Some(header) = scan.intact_batch()? else {
                if scan.next_offset() >= trusted_below {
                    break;
                }

                let Some(place) = scan.skip_to_next_batch()? else {
                    break;
                };

                recovered.damaged.push(place);
                continue;
            };

            segment.append(
                &[BatchPosition::new(&header, scan.position())],
                index_interval_bytes,
            );
            recovered.has_gaps |= follows_gap(&header, scan.next_offset());

            if header.is_control() && header.has_producer_id() {
                // Which transaction the marker ends depends on the batches before this segment.
                segment.inner.write().transactions = None;
            }

            let epoch = header.partition_leader_epoch;
            let last = recovered.epochs.last();
            if epoch >= 0 && last.is_none_or(|(last, _)| *last != epoch) {
                recovered.epochs.push((epoch, header.base_offset));
            }

            scan.advance(&header);
        }

        let end = scan.position();
        if end < size {
            recovered.cut_bytes = size - end;
            recovered.set_aside =
                damaged_tails::copy_end(folder, &file, end, base_offset, scan.next_offset())?;
            file.set_size(end)?;

            // Otherwise the truncated data might reappear after later writes.
            file.sync()?;
        }

        segment.set_corrupt_ranges(&recovered.damaged);
        segment.inner.write().index.write(true)?;
        segment.publish(end);
        Ok((segment, recovered))
    }

    /// Replaces the indexes of a sealed segment, which do not match its batches. Those of the active segment are in
    /// memory.
    pub(crate) fn rebuild_index(&self, waiting: Waiting) -> io::Result<()> {
        if waiting == Waiting::Never {
            return Err(io::ErrorKind::WouldBlock.into());
        }

        if !self.inner.read().index.is_sealed() {
            return Ok(());
        }

        tracing::warn!(path = %self.path("index").display(), "an index does not match its segment; rebuilding it");

        let size_bytes = self.size_bytes();
        let mut offsets = Vec::new();
        let mut times = Vec::new();
        let mut max_timestamp = (-1, 0);
        let mut bytes_since_entry = 0;
        self.for_each_position(|batch| {
            let Some(relative) = self.relative(batch.last_offset) else {
                return;
            };

            if batch.max_timestamp > max_timestamp.0 {
                max_timestamp = (batch.max_timestamp, relative);
            }

            if bytes_since_entry > REBUILT_INTERVAL_BYTES
                && let Ok(position) = u32::try_from(batch.position)
            {
                offsets.push((relative, position));
                if times.last().is_none_or(|(last, _)| *last < max_timestamp.0) {
                    times.push(max_timestamp);
                }
                bytes_since_entry = 0;
            }

            bytes_since_entry += batch.size_bytes();
        })?;

        if max_timestamp.0 >= 0 && times.last().is_none_or(|(last, _)| *last < max_timestamp.0) {
            times.push(max_timestamp);
        }

        let mut inner = self.inner.write();
        if !inner.index.is_sealed() || self.size_bytes() != size_bytes {
            // The log has been truncated meanwhile.
            return Ok(());
        }

        if let Err(error) = inner.index.replace(offsets, times) {
            // The segment can still be read from its start.
            tracing::warn!(path = %self.path("index").display(), %error, "cannot write an index");
        }

        self.durable.store(false, Ordering::Release);
        inner.max_timestamp = (
            max_timestamp.0,
            self.base_offset.plus(i64::from(max_timestamp.1)),
        );
        inner.unverified_time = Some(IndexedTime {
            entry: inner.max_timestamp,
            size_bytes,
        });

        Ok(())
    }

    /// Opens the offset and time index of a sealed segment for a comparison with its batches. `None` for the active
    /// segment, whose indexes are in memory.
    pub(crate) fn open_indexes(&self) -> io::Result<Option<Indexes>> {
        let inner = self.inner.read();
        let open = || {
            Indexes::open(
                &*self.folder.disk,
                &self.path("log"),
                self.base_offset,
                false,
            )
        };

        inner.index.is_sealed().then(open).transpose()
    }

    /// Calls `see` with the position of every batch. Skips damaged ones.
    fn for_each_position(&self, mut see: impl FnMut(BatchPosition)) -> io::Result<()> {
        self.sweep(0..self.size_bytes(), |header, walk| {
            see(BatchPosition::new(header, walk.position()));
            Ok(())
        })
    }

    /// Calls `see` with the header of every batch in a range of bytes, and the walk that is at this batch. Skips
    /// damaged ones.
    pub(super) fn sweep(
        &self,
        Range { start, end }: Range<u64>,
        mut see: impl FnMut(&BatchHeader, &mut BatchWalk) -> io::Result<()>,
    ) -> io::Result<()> {
        let file = self.file()?;
        let corrupt = self.inner.read().corrupt.clone();
        let mut walk = BatchWalk::new(Arc::clone(&file), start, end, SWEEP_BYTES).skipping(corrupt);
        let mut next_offset = self.base_offset;
        loop {
            if let Some(header) = walk.header()? {
                see(&header, &mut walk)?;
                next_offset = Offset(header.last_offset() + 1);
                walk.advance(&header);
                continue;
            }

            if walk.position() >= end {
                return Ok(());
            }

            let place = damage_at(&file, walk.position()..end, next_offset, self.base_offset)?;
            tracing::warn!(
                path = %self.path("log").display(),
                position = walk.position(),
                next_offset = next_offset.0,
                "skipped damaged batches"
            );

            let Some(place) = place else { return Ok(()) };
            walk.seek(place.bytes.end);
        }
    }

    /// Returns the end of the last batch that lies wholly before `offset`, or the base offset if there is none. Blocks.
    pub(crate) fn end_before(&self, offset: Offset) -> io::Result<Offset> {
        // The indexed batch may be corrupt.
        let from = if self.corrupt_ranges().is_empty() {
            self.position_before(offset)?
        } else {
            0
        };

        let to = self
            .find(offset, Waiting::ForDisk)?
            .map_or(self.size_bytes(), |batch| batch.position);
        let mut end = self.base_offset;
        self.sweep(from..to, |header, _| {
            end = Offset(header.last_offset() + 1);
            Ok(())
        })?;

        Ok(end)
    }

    /// Removes everything from `offset` on, which is a result of [`Self::end_before`]. The segment must be unsealed.
    pub(crate) fn truncate_to(&self, offset: Offset) -> io::Result<()> {
        self.durable_bytes.require_flush();

        let first_batch = self
            .find(offset, Waiting::ForDisk)?
            .map(|batch| (batch.position, batch.base_offset));

        let (kept, removed): (Vec<_>, Vec<_>) = self
            .corrupt_ranges()
            .into_iter()
            .partition(|place| place.offsets.start < offset);

        let first_corrupt = removed
            .first()
            .map(|place| (place.bytes.start, place.offsets.start));
        let Some((end, first_offset)) = first_batch.into_iter().chain(first_corrupt).min() else {
            return Ok(());
        };

        let (Some(relative), Ok(position)) = (self.relative(first_offset), u32::try_from(end))
        else {
            return Err(invalid_batch(
                "an offset or position exceeds the limits of the segment",
            ));
        };

        let file = self.open_for_writing()?;

        // First hide the data from readers.
        self.publish(end);
        self.next_offset.store(offset.0, Ordering::Release);
        self.set_corrupt_ranges(&kept);

        let mut inner = self.inner.write();
        file.set_size(end)?;
        inner.tail.retain(|kept| kept.position < end);
        inner.index.truncate(relative, position);
        inner.index.write(true)?;
        inner.bytes_since_index_entry = 0;

        inner.max_timestamp = inner
            .index
            .last_time()
            .map_or((-1, self.base_offset), |(timestamp, offset)| {
                (timestamp, self.base_offset.plus(i64::from(offset)))
            });

        // The remaining entries have not been verified either. An earlier claim vouches for fewer batches.
        let entry = match inner.unverified_time {
            Some(claim) if claim.entry.1 < inner.max_timestamp.1 => claim.entry,
            _ => inner.max_timestamp,
        };
        inner.unverified_time = Some(IndexedTime {
            entry,
            size_bytes: end,
        });

        // The batches after the last index entry may have a larger timestamp than the index knows.
        let from = inner
            .index
            .last_offset()
            .map_or(0, |(_, position)| u64::from(position));
        let mut walk = BatchWalk::new(file, from, end, SWEEP_BYTES).skipping(inner.corrupt.clone());
        while let Some(header) = walk.header()? {
            let kept = BatchPosition::new(&header, walk.position());
            inner.note_timestamp(&kept);
            inner.bytes_since_index_entry += kept.size_bytes();
            walk.advance(&header);
        }

        if end == 0 {
            inner.first_timestamp = None;
        }

        if let Some(transactions) = &mut inner.transactions {
            transactions.truncate(&*self.folder.disk, &self.path("txnindex"), first_offset)?;
        }

        Ok(())
    }
}
