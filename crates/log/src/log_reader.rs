//! The readable side of a log: its bounds, segments and leader epochs. Reads never wait for an append.

mod listing;
mod sending;
mod verifying;

use std::io;
use std::ops::{ControlFlow, Range};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU32, Ordering};
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption, Guard};
use dohle_model::{LeaderEpoch, Offset};
use dohle_protocol::record_batch::{BatchHeader, find_by_timestamp};
use dohle_seams::DiskFile;
use parking_lot::{RwLock, RwLockWriteGuard};

pub use self::listing::{BatchQuery, ListedBatch};
pub(crate) use self::sending::Origin;
use crate::damage::{DamageKind, KnownDamage};
use crate::durability::Durability;
use crate::error::ReadError;
use crate::leader_epochs::LeaderEpochs;
use crate::remote::RemoteState;
use crate::segment::transaction_index::AbortedTransaction;
use crate::segment::{BatchPosition, Segment};
use crate::waiting::Waiting;

/// A range of batches in a file. A limit may truncate the last one.
#[derive(Clone, Debug)]
pub struct LogSlice {
    /// The file. It remains readable if the log changes.
    pub file: Arc<dyn DiskFile>,
    /// The position of the first batch in bytes.
    pub position: u64,
    /// The size in bytes, or 0 if there is nothing to read yet.
    pub size_bytes: usize,
    /// Whether later segments also contain records below the bound. If so, a reader does not need to wait for more
    /// data.
    pub more_follows: bool,
    /// Whether the range is near the end of the log, where data is usually still in memory.
    pub(crate) is_recent: bool,
    /// The offset at which the reader expects the first batch.
    pub(crate) offset: Offset,
    pub(crate) origin: Origin,
}

/// The parameters of [`LogReader::read`].
#[derive(Clone, Copy)]
pub(crate) struct ReadOptions {
    pub(crate) offset: Offset,
    max_bytes: usize,
    pub(crate) upper_bound: Offset,
    at_least_one_batch: bool,
    /// Whether the reader relies on the indexes of aborted transactions.
    skips_aborted: bool,
    pub(crate) waiting: Waiting,
}

impl ReadOptions {
    /// The number of bytes to return from `batch` on, if the readable ones end at the position `limit`.
    pub(crate) fn size_from(self, batch: &BatchPosition, limit: u64) -> usize {
        let available = usize::try_from(limit.saturating_sub(batch.position)).unwrap_or(usize::MAX);

        if batch.size_bytes() <= self.max_bytes {
            available.min(self.max_bytes)
        } else if self.at_least_one_batch {
            batch.size_bytes().min(available)
        } else {
            0
        }
    }

    /// Returns the range in this segment, or `None` if all its batches are before `offset`.
    fn slice_of(self, segment: &Arc<Segment>) -> io::Result<Option<LogSlice>> {
        let Self {
            offset,
            upper_bound,
            waiting,
            ..
        } = self;

        segment.check_unlocked(waiting)?;

        // The order matters: batches appended in between are beyond `size`, and not wrongly below the bound.
        let size = segment.size_bytes();
        let all_below_bound = segment.next_offset() <= upper_bound;
        let Some(batch) = segment.find(offset, waiting)? else {
            return Ok(None);
        };

        let limit = if all_below_bound {
            size
        } else {
            segment
                .find(upper_bound, waiting)?
                .map_or(size, |bound| bound.position.min(size))
        };

        let size_bytes = self.size_from(&batch, limit);
        let more_follows = segment.next_offset() < upper_bound;
        let is_recent = !more_follows && size.saturating_sub(batch.position) <= RECENT_BYTES;

        Ok(Some(LogSlice {
            file: segment.file()?,
            position: batch.position,
            size_bytes,
            more_follows,
            is_recent,
            offset: offset.max(segment.base_offset()),
            origin: Origin::Segment(Arc::clone(segment)),
        }))
    }
}

/// A range, and where it was found.
struct LocatedRange {
    slice: LogSlice,
    segments: Guard<Arc<Vec<Arc<Segment>>>>,
    place: Place,
    /// The requested offset, or the end of an accepted hole that contains it.
    offset: Offset,
}

#[derive(Clone, Copy)]
enum Place {
    /// The position among the segments.
    Segment(usize),
    /// A downloaded chunk. The records of the range are below `end`.
    Remote { end: Offset },
}

/// The offset, timestamp and leader epoch of the first record of a batch from `start` and `timestamp` on.
pub(crate) fn record_from_timestamp(
    batch: &[u8],
    start: Offset,
    timestamp: i64,
) -> io::Result<Option<(Offset, i64, LeaderEpoch)>> {
    let invalid = |error| io::Error::new(io::ErrorKind::InvalidData, error);
    let epoch = LeaderEpoch(
        BatchHeader::decode(batch)
            .map_err(invalid)?
            .partition_leader_epoch,
    );
    let found = find_by_timestamp(batch, start.0, timestamp).map_err(invalid)?;
    Ok(found.map(|(offset, timestamp)| (Offset(offset), timestamp, epoch)))
}

/// Returns the aborted transactions with records in `range`, which begins in the first of `segments`.
pub(crate) fn aborted_in(
    segments: &[Arc<Segment>],
    range: &Range<Offset>,
    waiting: Waiting,
) -> io::Result<Vec<AbortedTransaction>> {
    find_aborted(segments, range, waiting).map_err(|(_, error)| error)
}

/// Like [`aborted_in`], and an error names the segment whose index cannot be read.
pub(crate) fn read_aborted(
    segments: &[Arc<Segment>],
    range: &Range<Offset>,
    waiting: Waiting,
) -> Result<Vec<AbortedTransaction>, ReadError> {
    find_aborted(segments, range, waiting).map_err(|(segment, error)| ReadError::of(segment)(error))
}

fn find_aborted<'a>(
    segments: &'a [Arc<Segment>],
    range: &Range<Offset>,
    waiting: Waiting,
) -> Result<Vec<AbortedTransaction>, (&'a Segment, io::Error)> {
    let mut found = Vec::new();
    for segment in segments {
        if segment
            .find_aborted(range, waiting, &mut found)
            .map_err(|error| (&**segment, error))?
        {
            break;
        }
    }

    Ok(found)
}

/// The distance from the end of the log up to which data counts as recent.
const RECENT_BYTES: u64 = 1024 * 1024;

/// How long a reader waits for the renaming of a folder. The target of a move may hang, and a longer wait would count
/// against the reader's own disk.
const RENAMING_PATIENCE: Duration = Duration::from_millis(500);

/// The shared, readable side of a log.
#[derive(Debug)]
pub struct LogReader {
    pub(crate) segments: ArcSwap<Vec<Arc<Segment>>>,
    pub(crate) log_start_offset: AtomicI64,
    pub(crate) log_end_offset: AtomicI64,
    /// The end of the records that were compacted.
    pub(crate) cleaned_end: AtomicI64,
    /// The first offset of the oldest open transaction, or `i64::MAX`.
    pub(crate) first_open_transaction: AtomicI64,
    pub(crate) durability: Durability,
    /// The leader epochs. Never locked while a file is written: data workers read them, and a disk may hang.
    pub(crate) epochs: RwLock<LeaderEpochs>,
    /// The epoch that the file of the epochs had for the last record when the log was opened, before a recovery added
    /// any.
    pub(crate) stored_last_epoch: Option<LeaderEpoch>,
    pub(crate) remote: RemoteState,
    /// The known damage; `None` if there is none, as in nearly all logs.
    pub(crate) damage: ArcSwapOption<KnownDamage>,
    /// See [`Self::damage_changes`].
    pub(crate) damage_changes: AtomicU32,
    /// See [`Self::begin_renaming`].
    pub(crate) renaming: RwLock<()>,
}

impl LogReader {
    pub(crate) fn new(
        segments: Vec<Arc<Segment>>,
        epochs: LeaderEpochs,
        log_start_offset: Offset,
        log_end_offset: Offset,
        cleaned_end: Offset,
    ) -> Self {
        Self {
            segments: ArcSwap::from_pointee(segments),
            log_start_offset: AtomicI64::new(log_start_offset.0),
            log_end_offset: AtomicI64::new(log_end_offset.0),
            cleaned_end: AtomicI64::new(cleaned_end.min(log_end_offset).0),
            first_open_transaction: AtomicI64::new(i64::MAX),
            durability: Durability::default(),
            epochs: RwLock::new(epochs),
            stored_last_epoch: None,
            remote: RemoteState::default(),
            damage: ArcSwapOption::empty(),
            damage_changes: AtomicU32::new(0),
            renaming: RwLock::new(()),
        }
    }

    /// Returns the offset below which all records survive a power failure.
    #[must_use]
    pub fn durable_end(&self) -> Offset {
        self.durability.durable_end()
    }

    /// Returns the first readable offset.
    #[must_use]
    pub fn log_start_offset(&self) -> Offset {
        Offset(self.log_start_offset.load(Ordering::Acquire))
    }

    /// Returns the first offset that can be read from this replica's own segments. It equals the log start offset as
    /// long as no records are stored elsewhere.
    #[must_use]
    pub fn local_log_start_offset(&self) -> Offset {
        self.log_start_offset().max(self.first_base_offset())
    }

    /// Returns the base offset of the first segment. It is below the log start offset if `DeleteRecords` has moved that
    /// into the segment.
    #[must_use]
    pub fn first_base_offset(&self) -> Offset {
        self.segments
            .load()
            .first()
            .map_or_else(|| self.log_start_offset(), |segment| segment.base_offset())
    }

    /// Returns the offset of the next record to be written.
    #[must_use]
    pub fn log_end_offset(&self) -> Offset {
        Offset(self.log_end_offset.load(Ordering::Acquire))
    }

    /// Returns the offset up to which the log was compacted.
    #[must_use]
    pub fn cleaned_end(&self) -> Offset {
        Offset(self.cleaned_end.load(Ordering::Acquire))
    }

    /// Returns the offset up to which consumers with `read_committed` may read, given the end of the committed records:
    /// the start of the oldest open transaction, if that is earlier.
    #[must_use]
    pub fn last_stable_offset(&self, high_watermark: Offset) -> Offset {
        let first_open = Offset(self.first_open_transaction.load(Ordering::Acquire));
        // The first records of the transaction may have been deleted.
        high_watermark.min(first_open.max(self.log_start_offset()))
    }

    /// Returns the size of all segments in bytes.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.segments
            .load()
            .iter()
            .map(|segment| segment.size_bytes())
            .sum()
    }

    /// Changes the leader epochs and their file. Readers see the old ones until the disk is done. Only for the owner of
    /// the log: other changes meanwhile would be lost.
    pub(crate) fn change_epochs<T>(
        &self,
        change: impl FnOnce(&mut LeaderEpochs) -> io::Result<T>,
    ) -> io::Result<T> {
        let mut epochs = self.epochs.read().clone();
        let changed = change(&mut epochs);
        *self.epochs.write() = epochs;
        changed
    }

    /// Returns the latest leader epoch in this log.
    #[must_use]
    pub fn latest_epoch(&self) -> Option<LeaderEpoch> {
        self.epochs.read().latest()
    }

    /// Returns the leader epoch at an offset.
    #[must_use]
    pub fn leader_epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.epochs.read().at(offset)
    }

    /// Returns the largest epoch not above `epoch`, and its end offset (exclusive). `None` if there is none (KIP-101).
    #[must_use]
    pub fn end_offset_for_epoch(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        self.epochs.read().end_of(epoch, self.log_end_offset())
    }

    /// Finds up to `max_bytes` of batches below `upper_bound` (exclusive), starting with the batch that contains
    /// `offset`. If `offset` is in a gap left by compaction, the next batch is the first. With `at_least_one_batch`,
    /// the first batch is returned in full regardless of its size. At or above `upper_bound` there is nothing to read
    /// yet.
    ///
    /// This only finds the position of the batches, and `waiting` applies to that lookup. [`Self::judge`] reads them.
    ///
    /// # Errors
    /// Returns [`ReadError::OutOfRange`], [`ReadError::Damaged`], [`ReadError::NotInMemory`],
    /// [`ReadError::Remote`], or the disk's error.
    pub fn read(
        &self,
        offset: Offset,
        max_bytes: usize,
        upper_bound: Offset,
        at_least_one_batch: bool,
        waiting: Waiting,
    ) -> Result<LogSlice, ReadError> {
        let wanted = ReadOptions {
            offset,
            max_bytes,
            upper_bound,
            at_least_one_batch,
            skips_aborted: false,
            waiting,
        };

        self.unless_deleted(waiting, || Ok(self.try_read(wanted)?.slice))
    }

    /// Like [`read`](Self::read), for a consumer with `read_committed`. Also returns the aborted transactions with
    /// records in the range: the consumer skips these records. There may be some that begin after the range.
    ///
    /// # Errors
    /// See [`read`](Self::read).
    pub fn read_committed(
        &self,
        offset: Offset,
        max_bytes: usize,
        last_stable_offset: Offset,
        at_least_one_batch: bool,
        waiting: Waiting,
    ) -> Result<(LogSlice, Vec<AbortedTransaction>), ReadError> {
        let upper_bound = last_stable_offset;
        let wanted = ReadOptions {
            offset,
            max_bytes,
            upper_bound,
            at_least_one_batch,
            skips_aborted: true,
            waiting,
        };

        self.unless_deleted(waiting, || {
            let LocatedRange {
                slice,
                segments,
                place,
                offset,
            } = self.try_read(wanted)?;

            let segments = match place {
                Place::Segment(at) => &segments[at..],
                Place::Remote { end } => {
                    return Ok((
                        slice,
                        self.remote_aborted(&segments, &(offset..end), waiting)?,
                    ));
                }
            };

            if let [_, .., active] = segments {
                active
                    .check_unlocked(waiting)
                    .map_err(ReadError::of(active))?;
            }

            let has_aborted = |segment: &Arc<Segment>| segment.has_aborted_since(offset);
            if slice.size_bytes == 0 || !segments.iter().any(has_aborted) {
                return Ok((slice, Vec::new()));
            }

            let end = slice.position + slice.size_bytes as u64;
            let end = segments[0]
                .offset_after(end, waiting)
                .map_err(ReadError::of(&segments[0]))?;
            let aborted = read_aborted(segments, &(offset..end.min(last_stable_offset)), waiting)?;
            Ok((slice, aborted))
        })
    }

    /// Returns the aborted transactions with records in `range`, which must be before all open ones. Blocks.
    pub(crate) fn aborted_transactions(
        &self,
        range: &Range<Offset>,
    ) -> io::Result<Vec<AbortedTransaction>> {
        let segments = self.segments.load();
        let first = segments
            .partition_point(|segment| segment.base_offset() <= range.start)
            .saturating_sub(1);
        aborted_in(&segments[first..], range, Waiting::ForDisk)
    }

    /// Announces that the folder of the segments is renamed, until the result is dropped. By then, the log has to
    /// [continue in another one](crate::PartitionLog::continue_in), or the folder has to have its name again. Readers
    /// that miss a file meanwhile wait for that or get [`ReadError::Moving`], instead of taking it for damage.
    pub fn begin_renaming(&self) -> RwLockWriteGuard<'_, ()> {
        self.renaming.write()
    }

    /// Waits for the end of a [renaming](Self::begin_renaming), if there is one.
    ///
    /// # Errors
    /// Returns [`ReadError::Moving`] if it takes long, or [`ReadError::NotInMemory`] if the caller must not wait.
    pub fn wait_for_renaming(&self, waiting: Waiting) -> Result<(), ReadError> {
        let renamed = match waiting {
            Waiting::ForDisk => self
                .renaming
                .try_read_for(RENAMING_PATIENCE)
                .ok_or(ReadError::Moving),
            Waiting::Never => self.renaming.try_read().ok_or(ReadError::NotInMemory),
        };

        renamed.map(drop)
    }

    /// Runs `read`, and once more if a file is missing. Retention, compaction or a move to another disk may take a
    /// segment's files away after `read` has chosen it. A second `read` then finds the segment's successor, or returns
    /// the appropriate error.
    fn unless_deleted<T>(
        &self,
        waiting: Waiting,
        read: impl Fn() -> Result<T, ReadError>,
    ) -> Result<T, ReadError> {
        match read() {
            Err(ReadError::Storage { source, .. }) if source.kind() == io::ErrorKind::NotFound => {}
            other => return other,
        }

        self.wait_for_renaming(waiting)?;
        read()
    }

    /// Locates a range, and does so again if the known damage has changed meanwhile. The lookup may then have passed
    /// over corrupt bytes whose hole it did not know, and the reader would skip their records.
    fn try_read(&self, wanted: ReadOptions) -> Result<LocatedRange, ReadError> {
        loop {
            let changes = self.damage_changes();
            let located = self.locate_intact(wanted);

            if self.damage_changes() == changes {
                return located;
            }
        }
    }

    fn locate_intact(&self, wanted: ReadOptions) -> Result<LocatedRange, ReadError> {
        let Some(damage) = &*self.damage.load() else {
            return self.locate(wanted);
        };

        let mut located = self.locate_between_holes(wanted, damage)?;
        if let Place::Segment(at) = located.place {
            let intact_bytes =
                located.segments[at].intact_end(located.slice.position) - located.slice.position;
            located.slice.size_bytes = located
                .slice
                .size_bytes
                .min(usize::try_from(intact_bytes).unwrap_or(usize::MAX));
        }

        Ok(located)
    }

    /// Locates a range in a log with holes. The range ends before the next hole, so that the following read meets it.
    fn locate_between_holes(
        &self,
        mut wanted: ReadOptions,
        damage: &KnownDamage,
    ) -> Result<LocatedRange, ReadError> {
        if wanted.offset < self.log_start_offset() {
            return self.locate(wanted);
        }

        for hole in damage.holes() {
            let is_unreadable = hole.kind == DamageKind::Unreadable;
            let bound = if is_unreadable && wanted.skips_aborted {
                hole.undecided_from
            } else {
                hole.offsets.start
            };

            if hole.offsets.end <= wanted.offset || wanted.upper_bound <= bound.max(wanted.offset) {
                continue;
            }

            if wanted.offset < bound {
                let mut before = self.locate(ReadOptions {
                    upper_bound: bound,
                    ..wanted
                })?;

                // Otherwise, only a gap lies before the hole.
                if before.slice.size_bytes > 0 || !wanted.at_least_one_batch {
                    before.slice.more_follows = true;
                    return Ok(before);
                }
            }

            if is_unreadable {
                return Err(ReadError::Damaged(hole.offsets.clone()));
            }

            wanted.offset = hole.offsets.end.min(self.log_end_offset());
        }

        self.locate(wanted)
    }

    fn locate(&self, mut wanted: ReadOptions) -> Result<LocatedRange, ReadError> {
        let requested = wanted.offset;
        let mut offset = wanted.offset;
        let end = self.log_end_offset();
        let segments = self.segments.load();

        // An offset before these very segments would be mistaken for a gap of compaction, and records would be skipped.
        let start = self.log_start_offset();
        let local_base = segments[0].base_offset();
        let start = if self.was_tiered() {
            start
        } else {
            start.max(local_base)
        };

        if offset < start || offset > end {
            return Err(ReadError::OutOfRange {
                requested: offset,
                log_start_offset: start,
                log_end_offset: end,
            });
        }

        if offset < local_base {
            match self.remote_slice(wanted, local_base)? {
                ControlFlow::Break((slice, end)) => {
                    return Ok(LocatedRange {
                        slice,
                        segments,
                        place: Place::Remote { end },
                        offset: requested,
                    });
                }
                ControlFlow::Continue(later) => {
                    offset = later;
                    wanted.offset = later;
                }
            }
        }

        if offset < wanted.upper_bound {
            let first = segments
                .partition_point(|segment| segment.base_offset() <= offset)
                .saturating_sub(1);
            for at in first..segments.len() {
                let segment = &segments[at];
                if let Some(slice) = wanted.slice_of(segment).map_err(ReadError::of(segment))? {
                    return Ok(LocatedRange {
                        slice,
                        segments,
                        place: Place::Segment(at),
                        offset: requested,
                    });
                }
            }
        }

        // There is nothing to read yet.
        let at = segments.len() - 1;
        let file = segments[at].file().map_err(ReadError::of(&segments[at]))?;
        let slice = LogSlice {
            file,
            position: 0,
            size_bytes: 0,
            more_follows: false,
            is_recent: true,
            offset,
            origin: Origin::Segment(Arc::clone(&segments[at])),
        };

        Ok(LocatedRange {
            slice,
            segments,
            place: Place::Segment(at),
            offset: requested,
        })
    }

    /// Returns the error of reading a [`LogSlice`] that starts at `offset`.
    #[must_use]
    pub fn slice_error(&self, offset: Offset, error: io::Error) -> ReadError {
        if self.is_remote(offset) {
            return ReadError::of_chunk(error);
        }

        let segments = self.segments.load();
        let at = segments
            .partition_point(|segment| segment.base_offset() <= offset)
            .saturating_sub(1);
        ReadError::of(&segments[at])(error)
    }

    /// Returns the path of the file that appends go to.
    #[must_use]
    pub fn active_file(&self) -> PathBuf {
        self.segments
            .load()
            .last()
            .expect("a log has a segment at least")
            .path("log")
    }

    /// Returns the offset, timestamp and leader epoch of the first record below `upper_bound` (exclusive) whose
    /// timestamp is at least `timestamp`.
    ///
    /// # Errors
    /// Returns [`ReadError::Remote`], or the disk's error.
    pub fn offset_for_timestamp(
        &self,
        timestamp: i64,
        upper_bound: Offset,
    ) -> Result<Option<(Offset, i64, LeaderEpoch)>, ReadError> {
        self.unless_deleted(Waiting::ForDisk, || {
            self.try_offset_for_timestamp(timestamp, self.log_start_offset(), upper_bound)
        })
    }

    fn try_offset_for_timestamp(
        &self,
        timestamp: i64,
        start: Offset,
        upper_bound: Offset,
    ) -> Result<Option<(Offset, i64, LeaderEpoch)>, ReadError> {
        let segments = self.segments.load();
        let remote = start.max(self.log_start_offset())..segments[0].base_offset();
        if !remote.is_empty()
            && self
                .remote_timestamp_max(remote.end)
                .is_none_or(|newest| newest >= timestamp.max(0))
            && let Some(found) = self.remote_offset_for_timestamp(timestamp, remote)?
        {
            return Ok(Some(found).filter(|(offset, ..)| *offset < upper_bound));
        }

        for segment in segments.iter() {
            if segment.max_timestamp().0 < timestamp || segment.next_offset() <= start {
                continue;
            }

            let failed = ReadError::of(segment);
            let mut from = start;
            while let Some(batch) = segment.find_timestamp(timestamp, from).map_err(&failed)? {
                if batch.base_offset >= upper_bound {
                    return Ok(None);
                }

                let bytes = segment.read_batch(&batch).map_err(&failed)?;
                if let Some(found) =
                    record_from_timestamp(&bytes, start, timestamp).map_err(&failed)?
                {
                    return Ok(Some(found).filter(|(offset, ..)| *offset < upper_bound));
                }

                // All matching records in this batch are before the start of the log. Continue after it.
                from = batch.last_offset.plus(1);
            }
        }

        Ok(None)
    }

    /// Returns the first record with the largest timestamp, if it is below `upper_bound` (exclusive). As in Kafka, the
    /// record may be before the start of the log if its local segment still exists.
    ///
    /// # Errors
    /// Returns [`ReadError::Remote`], or the disk's error.
    pub fn max_timestamp(
        &self,
        upper_bound: Offset,
    ) -> Result<Option<(Offset, i64, LeaderEpoch)>, ReadError> {
        self.unless_deleted(Waiting::ForDisk, || {
            let segments = self.segments.load();
            let largest = segments
                .iter()
                .map(|segment| segment.max_timestamp().0)
                .max()
                .unwrap_or(-1);

            let start = self.log_start_offset();
            let local_base = segments[0].base_offset();
            if self
                .remote_timestamp_max(local_base)
                .is_none_or(|newest| newest > largest)
            {
                let remote = self.remote_log()?.max_timestamp(start, local_base)?;
                if remote > largest
                    && let Some(found) =
                        self.try_offset_for_timestamp(remote, start, upper_bound)?
                {
                    return Ok(Some(found));
                }
            }

            if largest < 0 {
                return Ok(None);
            }

            self.try_offset_for_timestamp(largest, self.first_base_offset(), upper_bound)
        })
    }
}

#[cfg(test)]
mod tests {
    use dohle_seams::Disk;
    use dohle_seams::simulated::SimulatedDisk;

    use super::*;
    use crate::folder::Folder;
    use crate::segment::open_files::OpenFiles;

    #[test]
    fn offset_before_the_first_segment_is_no_gap() {
        let disk: Arc<dyn Disk> = SimulatedDisk::new(1);
        let folder = Arc::new(Folder {
            open_files: OpenFiles::of(&*disk),
            disk: Arc::clone(&disk),
            path: "/p".into(),
        });
        disk.create_directories(&folder.path).unwrap();

        let segments = vec![Arc::new(
            Segment::create(&folder, Offset(40), 1024, None, 0).unwrap(),
        )];
        let reader = LogReader::new(
            segments,
            LeaderEpochs::empty(disk, &folder.path),
            Offset(7),
            Offset(40),
            Offset(0),
        );

        assert_eq!(
            (reader.log_start_offset(), reader.local_log_start_offset()),
            (Offset(7), Offset(40))
        );

        let read = |offset| reader.read(Offset(offset), 100, Offset(40), true, Waiting::ForDisk);
        assert!(matches!(read(39), Err(ReadError::OutOfRange { .. })));
        assert_eq!(read(40).unwrap().size_bytes, 0);
    }
}
