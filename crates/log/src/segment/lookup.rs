//! Finds batches and transactions in a segment.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use dohle_model::Offset;
use dohle_protocol::record_batch::BatchHeader;
use dohle_protocol::transactions::TransactionMarker;

use super::recovery::damage_at;
use super::{BatchPosition, RELATIVE_MAX, Segment, invalid_batch};
use crate::segment::batch_walk::{BatchWalk, LOOKUP_BYTES};
use crate::segment::transaction_index::{AbortedTransaction, TransactionIndex};
use crate::waiting::Waiting;

/// There is usually no batch between two indexed batches this far apart: entries are added every 4 KiB unless a batch
/// is larger.
const LARGE_GAP_BYTES: u32 = 16 * 1024;

/// The index does not match the batches.
struct IndexDamage;

/// Why a scan has failed.
enum ScanError {
    Index,
    Storage(io::Error),
}

impl From<io::Error> for ScanError {
    fn from(error: io::Error) -> Self {
        Self::Storage(error)
    }
}

impl From<ScanError> for io::Error {
    fn from(error: ScanError) -> Self {
        match error {
            ScanError::Index => invalid_batch("an index does not match its segment"),
            ScanError::Storage(error) => error,
        }
    }
}

impl Segment {
    /// Returns the largest timestamp of the first batch, or -1 if there is none.
    pub(crate) fn first_timestamp(&self) -> io::Result<i64> {
        if let Some(timestamp) = self.inner.read().first_timestamp {
            return Ok(timestamp);
        }

        let first = BatchWalk::new(self.file()?, 0, self.size_bytes(), LOOKUP_BYTES).header()?;
        Ok(first.map_or(-1, |header| header.max_timestamp))
    }

    /// Returns the first batch whose last offset is at least `offset`.
    pub(crate) fn find(
        &self,
        offset: Offset,
        waiting: Waiting,
    ) -> io::Result<Option<BatchPosition>> {
        if offset >= self.next_offset() {
            return Ok(None);
        }

        let (before, after, is_intact) = {
            let inner = self.inner.read();
            let first_recent = inner.tail.front();
            if first_recent.is_some_and(|first| first.base_offset <= offset) {
                let at = inner
                    .tail
                    .partition_point(|batch| batch.last_offset < offset);
                return Ok(inner.tail.get(at).copied());
            }

            let relative = offset
                .0
                .saturating_sub(self.base_offset.0)
                .clamp(0, RELATIVE_MAX);
            let (before, after) = inner
                .index
                .positions_around(u32::try_from(relative).expect("31 bits fit"), waiting)?;
            (before, after, inner.corrupt.is_none())
        };

        // Large batches are all indexed, so `offset` is often in the batch of the next index entry. For a reader that
        // continues where it stopped, a single read is enough.
        if let Some(after) = after
            && after.saturating_sub(before) >= LARGE_GAP_BYTES
            && let Some(batch) = self.batch_at(u64::from(after), waiting)?
            && (batch.base_offset..=batch.last_offset).contains(&offset)
        {
            return Ok(Some(batch));
        }

        let mut is_first = true;
        let mut last_passed = None;
        let wanted = |batch: &BatchPosition| {
            if batch.last_offset < offset {
                last_passed = Some(*batch);
            }

            // An entry points to the batch with its offset, unless that has been skipped.
            if std::mem::take(&mut is_first)
                && before > 0
                && is_intact
                && batch.base_offset > offset
            {
                return Err(IndexDamage);
            }

            Ok(batch.last_offset >= offset)
        };

        let mut found = self.scan(u64::from(before), offset, waiting, wanted);
        let is_gap = found
            .as_ref()
            .is_ok_and(|found| found.is_none_or(|batch| batch.base_offset > offset));
        let scan_from = |position| {
            self.scan(position, offset, waiting, |batch| {
                Ok(batch.last_offset >= offset)
            })
        };

        // Whether the batch before a gap has a lowered offset shows only beside its own predecessor.
        if is_gap
            && before > 0
            && let Some(first) = last_passed
            && first.position == u64::from(before)
        {
            found = scan_from(self.indexed_before(first.base_offset, waiting)?);
        }

        match found {
            Err(ScanError::Index) => {
                self.rebuild_index(waiting)?;
                Ok(scan_from(0)?)
            }
            other => Ok(other?),
        }
    }

    /// Returns the position of a batch that ends before `offset`, or 0. Blocks.
    pub(crate) fn position_before(&self, offset: Offset) -> io::Result<u64> {
        self.indexed_before(offset, Waiting::ForDisk)
    }

    fn indexed_before(&self, offset: Offset, waiting: Waiting) -> io::Result<u64> {
        let last = offset
            .0
            .saturating_sub(self.base_offset.0)
            .saturating_sub(1)
            .clamp(0, RELATIVE_MAX);
        let last = u32::try_from(last).expect("31 bits fit");
        let (position, _) = self.inner.read().index.positions_around(last, waiting)?;
        Ok(position.into())
    }

    /// Returns the position at which the first corrupt bytes after `position` begin, or else the largest one.
    pub(crate) fn intact_end(&self, position: u64) -> u64 {
        let inner = self.inner.read();
        let mut starts = inner
            .corrupt
            .as_deref()
            .unwrap_or_default()
            .iter()
            .map(|place| place.bytes.start);

        starts.find(|start| *start >= position).unwrap_or(u64::MAX)
    }

    /// Calls `visit` with the batches from `position` on, until it returns false. Returns false without a call if their
    /// positions are not in memory.
    pub(crate) fn visit_recent_batches(
        &self,
        position: u64,
        visit: impl FnMut(&BatchPosition) -> bool,
    ) -> bool {
        let inner = self.inner.read();
        let Ok(first) = inner
            .tail
            .binary_search_by_key(&position, |batch| batch.position)
        else {
            return false;
        };

        inner.tail.range(first..).all(visit);
        true
    }

    /// Returns the first batch with a timestamp of at least `timestamp` whose last offset is at least `offset`. Blocks.
    pub(crate) fn find_timestamp(
        &self,
        timestamp: i64,
        offset: Offset,
    ) -> io::Result<Option<BatchPosition>> {
        let matches =
            |batch: &BatchPosition| batch.max_timestamp >= timestamp && batch.last_offset >= offset;
        let (start, mut entry) = self.inner.read().index.before_time(timestamp)?;
        let wanted = |batch: &BatchPosition| {
            if let Some((latest, relative)) = entry
                && batch.last_offset >= self.base_offset.plus(i64::from(relative))
            {
                // The entry has the timestamp of its batch.
                if batch.max_timestamp != latest {
                    return Err(IndexDamage);
                }
                entry = None;
            }

            Ok(matches(batch))
        };

        let skip_all = Offset(i64::MAX);
        match self.scan(u64::from(start), skip_all, Waiting::ForDisk, wanted) {
            Err(ScanError::Index) => {
                self.rebuild_index(Waiting::ForDisk)?;
                Ok(self.scan(0, skip_all, Waiting::ForDisk, |batch| Ok(matches(batch)))?)
            }
            other => Ok(other?),
        }
    }

    /// Returns the batch at `position`, or `None` if there is no valid header.
    pub(crate) fn batch_at(
        &self,
        position: u64,
        waiting: Waiting,
    ) -> io::Result<Option<BatchPosition>> {
        let corrupt = self.inner.read().corrupt.clone();
        let walk = BatchWalk::new(self.file()?, position, self.size_bytes(), LOOKUP_BYTES);
        let mut walk = walk.waiting(waiting).skipping(corrupt);
        Ok(walk
            .header()?
            .map(|header| BatchPosition::new(&header, walk.position())))
    }

    /// Returns the first batch from `position` on for which `wanted` is true. `position` comes from the index, or is 0.
    /// Skips damaged batches before `offset`, and fails if one of them may be the batch with that offset.
    fn scan(
        &self,
        position: u64,
        offset: Offset,
        waiting: Waiting,
        mut wanted: impl FnMut(&BatchPosition) -> Result<bool, IndexDamage>,
    ) -> Result<Option<BatchPosition>, ScanError> {
        let end = self.size_bytes();
        let file = self.file()?;
        let corrupt = self.inner.read().corrupt.clone();
        let mut walk = BatchWalk::new(Arc::clone(&file), position, end, LOOKUP_BYTES)
            .waiting(waiting)
            .skipping(corrupt);
        let mut previous = (position, self.base_offset);

        // No checksum covers the offset of a batch. One that has become lower would be mistaken for a gap of
        // compaction.
        let mut next_offset = self.base_offset;
        let mut has_passed_overlap = false;
        let overlap = || invalid_batch("the offsets of two batches overlap").into();
        loop {
            let Some(header) = walk.header()? else {
                if position > 0 && walk.position() == position {
                    return Err(ScanError::Index);
                }

                if walk.position() >= end {
                    return if has_passed_overlap && offset < self.next_offset() {
                        Err(overlap())
                    } else {
                        Ok(None)
                    };
                }

                if waiting == Waiting::Never {
                    return Err(io::Error::from(io::ErrorKind::WouldBlock).into());
                }

                // The damage may be in the length of the batch before.
                match damage_at(&file, previous.0..end, previous.1, self.base_offset)? {
                    Some(place) if place.offsets.end <= offset => walk.seek(place.bytes.end),
                    _ => return Err(invalid_batch("no batch found where one is expected").into()),
                }

                continue;
            };

            let batch = BatchPosition::new(&header, walk.position());
            if wanted(&batch).map_err(|IndexDamage| ScanError::Index)? {
                return if has_passed_overlap && batch.base_offset > offset {
                    Err(overlap())
                } else {
                    Ok(Some(batch))
                };
            }

            has_passed_overlap |= batch.base_offset < next_offset;
            next_offset = batch.last_offset.plus(1);
            previous = (batch.position, batch.base_offset);
            walk.advance(&header);
        }
    }

    /// Reads the bytes of a batch.
    pub(crate) fn read_batch(&self, batch: &BatchPosition) -> io::Result<Bytes> {
        self.file()?
            .read_region(batch.position, batch.size_bytes())
            .map(Bytes::from)
    }

    /// Calls `see` with the header of every batch and its transaction marker, if it has one, starting with the batch
    /// that contains `offset`.
    pub(crate) fn for_each_batch(
        &self,
        offset: Offset,
        mut see: impl FnMut(&BatchHeader, Option<TransactionMarker>),
    ) -> io::Result<()> {
        let position = match self.find(offset, Waiting::ForDisk) {
            Ok(Some(first)) => first.position,
            Ok(None) => return Ok(()),
            // The batch at the offset is damaged.
            Err(error) if error.kind() == io::ErrorKind::InvalidData => 0,
            Err(error) => return Err(error),
        };

        self.sweep(position..self.size_bytes(), |header, walk| {
            if header.last_offset() < offset.0 {
                return Ok(());
            }

            let marker = if header.is_control() {
                walk.batch(header)?.and_then(TransactionMarker::decode)
            } else {
                None
            };
            see(header, marker);

            Ok(())
        })
    }

    /// Calls `see` with the header of every batch that ends within `offsets`, and returns the size of these batches in
    /// bytes. It finds none if the batch at either bound is damaged.
    pub(crate) fn for_each_header(
        &self,
        offsets: Range<Offset>,
        mut see: impl FnMut(&BatchHeader),
    ) -> io::Result<u64> {
        let position = |offset| -> io::Result<u64> {
            Ok(self
                .find(offset, Waiting::ForDisk)?
                .map_or(self.size_bytes(), |batch| batch.position))
        };

        let bytes =
            position(offsets.start).and_then(|start| Ok(start..position(offsets.end)?.max(start)));
        let bytes = match bytes {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => return Ok(0),
            bytes => bytes?,
        };

        self.sweep(bytes.clone(), |header, _| {
            see(header);
            Ok(())
        })?;

        Ok(bytes.end - bytes.start)
    }

    /// Whether an aborted transaction ends in this segment, at or after `offset`.
    pub(crate) fn has_aborted_since(&self, offset: Offset) -> bool {
        self.inner
            .read()
            .transactions
            .as_ref()
            .is_some_and(|transactions| transactions.reaches(offset))
    }

    /// Returns the offset of the last marker in the index of aborted transactions.
    pub(crate) fn last_aborted(&self) -> Option<Offset> {
        self.inner
            .read()
            .transactions
            .as_ref()
            .and_then(TransactionIndex::last_offset)
    }

    /// Adds the aborted transactions with records in `range` whose markers are in this segment to `found`. Returns true
    /// if no later segment has any.
    pub(crate) fn find_aborted(
        &self,
        range: &Range<Offset>,
        waiting: Waiting,
        found: &mut Vec<AbortedTransaction>,
    ) -> io::Result<bool> {
        // Read under the lock, because compaction may rename the file.
        let inner = self.inner.read();
        let Some(transactions) = &inner.transactions else {
            return Ok(false);
        };

        transactions.find(
            &*self.folder.disk,
            &self.path("txnindex"),
            range,
            waiting,
            found,
        )
    }

    /// Returns an offset that is above those of all records before `position` in the file. It may be slightly too high.
    pub(crate) fn offset_after(&self, position: u64, waiting: Waiting) -> io::Result<Offset> {
        let entry = self.inner.read().index.entry_from(position, waiting)?;
        let Some((relative, after)) = entry else {
            return Ok(self.next_offset());
        };

        // The index has no checksum, and an offset that is too low would reveal aborted records.
        let offset = self.base_offset.plus(i64::from(relative));
        let is_confirmed = self
            .batch_at(after.into(), waiting)?
            .is_some_and(|batch| batch.last_offset <= offset);

        Ok(if is_confirmed {
            offset
        } else {
            self.next_offset()
        })
    }
}
