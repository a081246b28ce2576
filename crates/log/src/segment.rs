//! A segment: a `.log` file of batches, and its indexes. Batches are only added at the end.
//!
//! Only the owner of the log appends, seals and truncates, while readers look up positions concurrently. `size_bytes`
//! limits the data visible to readers, and is increased last.

mod appended_bytes;
pub(crate) mod batch_walk;
pub(crate) mod index;
mod lookup;
mod newest_time;
pub(crate) mod open_files;
mod recovery;
mod scan;
pub(crate) mod transaction_index;

use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use dohle_model::Offset;
use dohle_protocol::record_batch::BatchHeader;
use dohle_seams::{DiskFile, Fault, OpenMode};
use parking_lot::RwLock;

use self::appended_bytes::AppendedBytes;
use self::newest_time::IndexedTime;
pub(crate) use self::recovery::RecoveryResult;
pub(crate) use self::scan::{CorruptRange, Found, SegmentScan, damage_error, epochs_around};
use crate::durability::DurableBytes;
use crate::folder::{COMPACTED_SUFFIXES, FileRole, Folder};
use crate::segment::index::SegmentIndex;
use crate::segment::transaction_index::{AbortedTransaction, TransactionIndex};
use crate::waiting::Waiting;

/// The number of recent batches whose positions are kept in memory, so that readers at the end do not need a lookup.
const TAIL_BATCHES: usize = 128;
/// Relative offsets and file positions in a segment have 31 bits.
pub(crate) const RELATIVE_MAX: i64 = i32::MAX as i64;
/// From this size on, disk blocks are allocated ahead of the writes. This reduces the cost of writing large batches by
/// a fifth.
const RESERVED_FROM_BYTES: u64 = 8 * 1024 * 1024;
/// A segment must be this many times as large as the space reserved for it: many segments may never be written again.
const RESERVED_SHARE: u64 = 8;
/// The maximum space reserved at a time.
const RESERVED_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// The problem of a segment whose `.txnindex` does not match its checksum.
pub(crate) const DAMAGED_ABORTED: &str = "the index of aborted transactions is damaged";
/// An owner that keeps a segment locked for longer probably waits for the disk.
const LOCK_PATIENCE: Duration = Duration::from_millis(1);

/// The position of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchPosition {
    pub(crate) base_offset: Offset,
    pub(crate) last_offset: Offset,
    pub(crate) position: u64,
    /// The size of the batch. The type is narrow, because each log keeps many positions.
    size_bytes: u32,
    pub(crate) max_timestamp: i64,
    /// Whether the batch has records for applications: it is no marker, and compaction has not emptied it.
    pub(crate) has_data: bool,
}

impl BatchPosition {
    pub(crate) fn new(header: &BatchHeader, position: u64) -> Self {
        Self {
            base_offset: Offset(header.base_offset),
            last_offset: Offset(header.last_offset()),
            position,
            size_bytes: u32::try_from(header.size_bytes()).unwrap_or(u32::MAX),
            max_timestamp: header.max_timestamp,
            has_data: !header.is_control() && header.record_count > 0,
        }
    }

    pub(crate) fn size_bytes(&self) -> usize {
        self.size_bytes as usize
    }
}

/// The `.log` file. It stays open while the segment is appended to, as far as [`crate::OpenFiles`] permits, and
/// otherwise only while it is being read. The number of open files therefore grows neither with the log nor with the
/// number of logs.
#[derive(Debug)]
enum Handle {
    /// The file is open for reading and writing.
    Open(Arc<dyn DiskFile>),
    OnDemand(Option<Weak<dyn DiskFile>>),
}

/// The state that only the log's owner changes. It is also locked while the indexes are written.
#[derive(Debug)]
struct Inner {
    handle: Handle,
    index: SegmentIndex,
    /// The newest batches, without gaps.
    tail: VecDeque<BatchPosition>,
    bytes_since_index_entry: usize,
    /// The largest timestamp, and the last offset of its batch.
    max_timestamp: (i64, Offset),
    /// What the largest timestamp rests on, until the batches have confirmed it.
    unverified_time: Option<IndexedTime>,
    /// Whether the last check could not open the `.log` file.
    was_unopenable: bool,
    /// The largest timestamp of the first batch.
    first_timestamp: Option<i64>,
    /// The index of aborted transactions; `None` if it has to be rebuilt from the batches.
    transactions: Option<TransactionIndex>,
    /// The bytes that a recovery or a check has found corrupt, in ascending order. Lookups pass over them.
    corrupt: Option<Arc<[CorruptRange]>>,
}

/// One segment of a log.
#[derive(Debug)]
pub(crate) struct Segment {
    folder: Arc<Folder>,
    base_offset: Offset,
    /// The number of bytes visible to readers.
    size_bytes: AtomicU64,
    /// The position up to which disk blocks have been allocated.
    reserved_bytes: AtomicU64,
    /// The offset after the last record. For a sealed segment that has not been read since the start, the base offset
    /// of the next segment.
    next_offset: AtomicI64,
    /// The time of creation or opening. Determines the segment's age if its batches have no timestamps.
    created_ms: i64,
    /// Whether the segment is sealed and fully durable, including the indexes.
    durable: AtomicBool,
    pub(crate) durable_bytes: DurableBytes,
    pub(crate) appended_bytes: Arc<AppendedBytes>,
    /// The [`FileRole`]. Changes only under the lock of `inner`, so that no reader opens a file during a renaming.
    role: AtomicU8,
    inner: RwLock<Inner>,
}

/// The limits at which the log is rolled.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RollLimits {
    pub(crate) segment_bytes: u64,
    /// `segment.ms`, with the jitter already subtracted.
    pub(crate) segment_ms: i64,
    pub(crate) index_bytes: usize,
}

/// The next batch, as input for the roll rules.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NextBatch {
    pub(crate) size_bytes: usize,
    pub(crate) max_timestamp: i64,
    pub(crate) last_offset: Offset,
}

/// The pending batches of a segment, as input for the roll rules.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PendingBatches {
    pub(crate) size_bytes: usize,
    pub(crate) batch_count: usize,
    /// The largest timestamp of the first batch.
    pub(crate) first_timestamp: Option<i64>,
}

pub(crate) fn invalid_batch(
    error: impl Into<Box<dyn std::error::Error + Send + Sync>>,
) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

impl Segment {
    fn new(folder: &Arc<Folder>, base_offset: Offset, index: SegmentIndex, now_ms: i64) -> Self {
        Self {
            folder: Arc::clone(folder),
            base_offset,
            size_bytes: AtomicU64::new(0),
            reserved_bytes: AtomicU64::new(0),
            next_offset: AtomicI64::new(base_offset.0),
            created_ms: now_ms,
            durable: AtomicBool::new(false),
            durable_bytes: DurableBytes::default(),
            appended_bytes: AppendedBytes::none(),
            role: AtomicU8::new(FileRole::Current.code()),
            inner: RwLock::new(Inner {
                handle: Handle::OnDemand(None),
                index,
                tail: VecDeque::new(),
                bytes_since_index_entry: 0,
                max_timestamp: (-1, base_offset),
                unverified_time: None,
                was_unopenable: false,
                first_timestamp: None,
                transactions: Some(TransactionIndex::default()),
                corrupt: None,
            }),
        }
    }

    /// Creates an empty segment.
    pub(crate) fn create(
        folder: &Arc<Folder>,
        base_offset: Offset,
        index_size_bytes: usize,
        reserve_bytes: Option<u64>,
        now_ms: i64,
    ) -> io::Result<Self> {
        let segment = Self::create_as(
            FileRole::Current,
            folder,
            base_offset,
            index_size_bytes,
            now_ms,
        )?;

        if let Some(bytes) = reserve_bytes {
            segment.open_for_writing()?.reserve(0, bytes)?;
        }

        segment
            .reserved_bytes
            .store(reserve_bytes.unwrap_or(0), Ordering::Relaxed);
        Ok(segment)
    }

    /// Creates an empty segment whose files have this role.
    pub(crate) fn create_as(
        role: FileRole,
        folder: &Arc<Folder>,
        base_offset: Offset,
        index_size_bytes: usize,
        now_ms: i64,
    ) -> io::Result<Self> {
        let file = folder.disk.open(
            &folder.file_as(base_offset, "log", role),
            OpenMode::CreateOrOpen,
        )?;
        file.set_size(0)?;

        let index = SegmentIndex::create(folder, base_offset, index_size_bytes, role)?;
        let segment = Self::new(folder, base_offset, index, now_ms);
        segment.role.store(role.code(), Ordering::Release);
        Ok(segment)
    }

    /// Returns the offset of the first record, or of the next one if the segment is empty.
    pub(crate) fn base_offset(&self) -> Offset {
        self.base_offset
    }

    /// Returns the offset after the last record.
    pub(crate) fn next_offset(&self) -> Offset {
        Offset(self.next_offset.load(Ordering::Acquire))
    }

    /// Returns the number of bytes visible to readers.
    pub(crate) fn size_bytes(&self) -> u64 {
        self.size_bytes.load(Ordering::Acquire)
    }

    /// Returns the largest timestamp, or -1 if there is none, and the last offset of its batch.
    pub(crate) fn max_timestamp(&self) -> (i64, Offset) {
        self.inner.read().max_timestamp
    }

    /// Returns the largest timestamp, or the file's modification time if there is none.
    pub(crate) fn newest_ms(&self) -> io::Result<i64> {
        match self.max_timestamp() {
            (timestamp, _) if timestamp >= 0 => Ok(timestamp),
            _ => self.modified_ms(),
        }
    }

    /// Returns the time of the last append.
    pub(crate) fn modified_ms(&self) -> io::Result<i64> {
        let facts = self.folder.disk.facts(&self.path("log"))?;
        Ok(facts.ok_or(io::ErrorKind::NotFound)?.modified_ms)
    }

    /// Reads the producer snapshot at the base offset. `NotFound` means that the folder has none.
    pub(crate) fn read_snapshot(&self) -> io::Result<Vec<u8>> {
        let Folder { disk, path, .. } = &*self.folder;
        let read = disk.read_to_end(&self.folder.file(self.base_offset, "snapshot"));
        if read.is_err() && disk.facts(path)?.is_none() {
            Err(invalid_batch("the log has moved"))
        } else {
            read
        }
    }

    /// Whether the segment is sealed and fully durable, including the indexes.
    pub(crate) fn is_durable(&self) -> bool {
        self.durable.load(Ordering::Acquire)
    }

    /// Marks a sealed segment and its indexes as durable.
    pub(crate) fn set_durable(&self) {
        self.durable.store(true, Ordering::Release);
    }

    /// Returns the path of one of the segment's files.
    pub(crate) fn path(&self, suffix: &str) -> PathBuf {
        self.folder.file_as(self.base_offset, suffix, self.role())
    }

    fn role(&self) -> FileRole {
        FileRole::from_code(self.role.load(Ordering::Acquire))
    }

    /// Renames the files, the `.log` file first. Readers wait meanwhile, and then find the files under the new names.
    /// Returns the new names.
    pub(crate) fn rename(&self, to: FileRole) -> io::Result<Vec<PathBuf>> {
        let mut inner = self.inner.write();
        let from = self.role();
        let mut renamed = Vec::new();
        for suffix in COMPACTED_SUFFIXES {
            let name = self.folder.file_as(self.base_offset, suffix, to);
            let former = self.folder.file_as(self.base_offset, suffix, from);
            match self.folder.disk.rename(&former, &name) {
                Ok(()) => renamed.push(name),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }

        self.role.store(to.code(), Ordering::Release);
        inner.index.set_role(to);
        Ok(renamed)
    }

    /// Records that the folder was renamed. Not for segments that readers may already use.
    pub(crate) fn set_folder(&mut self, folder: &Arc<Folder>) {
        self.folder = Arc::clone(folder);
        self.inner.get_mut().index.set_folder(folder);
    }

    /// Returns the size of the larger index in bytes.
    pub(crate) fn index_bytes(&self) -> usize {
        self.inner.read().index.size_bytes()
    }

    /// Sets the offset after the last one that the segment covers, which may be above that of its last batch.
    pub(crate) fn set_next_offset(&self, offset: Offset) {
        self.next_offset.fetch_max(offset.0, Ordering::AcqRel);
    }

    /// Opens one of the segment's files.
    pub(crate) fn open_file(&self, suffix: &str) -> io::Result<Arc<dyn DiskFile>> {
        // Opened under the lock, because compaction may rename the file.
        let _inner = self.inner.read();
        self.folder.disk.open(&self.path(suffix), OpenMode::Read)
    }

    /// The `.log` file, if it is open for appends.
    pub(crate) fn appended_file(&self) -> Option<Arc<dyn DiskFile>> {
        match &self.inner.read().handle {
            Handle::Open(file) => Some(Arc::clone(file)),
            Handle::OnDemand(_) => None,
        }
    }

    /// Returns the `.log` file for an append, and keeps it open for the next one.
    pub(crate) fn file_for_appends(self: &Arc<Self>) -> io::Result<Arc<dyn DiskFile>> {
        if let Handle::Open(file) = &self.inner.read().handle {
            return Ok(Arc::clone(file));
        }

        let file = self.open_for_writing()?;
        self.inner.write().handle = Handle::Open(Arc::clone(&file));
        self.folder.open_files.opened(self);
        Ok(file)
    }

    fn open_for_writing(&self) -> io::Result<Arc<dyn DiskFile>> {
        // An empty file that has been removed is no loss.
        let mode = if self.size_bytes() == 0 {
            OpenMode::CreateOrOpen
        } else {
            OpenMode::ReadWrite
        };
        self.open_log(mode)
    }

    fn open_log(&self, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let file = self.folder.disk.open(&self.path("log"), mode)?;
        Ok(self.appended_bytes.watch(file))
    }

    /// Whether the file may be kept open for appends. Never waits: the caller may be working on another disk.
    pub(crate) fn may_be_open(&self) -> bool {
        self.inner
            .try_read()
            .is_none_or(|inner| matches!(inner.handle, Handle::Open(_)))
    }

    /// Gives up the file that is kept open, and returns it. The next append opens it again. Returns `None` if the
    /// segment is in use, because it never waits, like [`Self::may_be_open`].
    pub(crate) fn release_file(&self) -> Option<Arc<dyn DiskFile>> {
        let mut inner = self.inner.try_write()?;
        let Handle::Open(file) = &inner.handle else {
            return None;
        };

        let file = Arc::clone(file);
        inner.handle = Handle::OnDemand(Some(Arc::downgrade(&file)));
        Some(file)
    }

    /// Fails with [`io::ErrorKind::WouldBlock`] if a reader that must not wait for the disk would wait for an owner
    /// that does.
    pub(crate) fn check_unlocked(&self, waiting: Waiting) -> io::Result<()> {
        let is_locked =
            || self.inner.is_locked_exclusive() && self.inner.try_read_for(LOCK_PATIENCE).is_none();
        if waiting == Waiting::Never && is_locked() {
            Err(io::ErrorKind::WouldBlock.into())
        } else {
            Ok(())
        }
    }

    /// Returns the `.log` file for reading.
    pub(crate) fn file(&self) -> io::Result<Arc<dyn DiskFile>> {
        let opened = {
            // Opened under the lock, because compaction may rename the file.
            let inner = self.inner.read();
            match &inner.handle {
                Handle::Open(file) => return Ok(Arc::clone(file)),
                Handle::OnDemand(file) => {
                    if let Some(file) = file.as_ref().and_then(Weak::upgrade) {
                        return Ok(file);
                    }
                }
            }

            self.open_log(OpenMode::Read)?
        };

        let found = opened.size_bytes()?;
        let expected = self.size_bytes();
        if found < expected {
            let message = format!("the file has {found} bytes instead of {expected}");
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, message));
        }

        if let Handle::OnDemand(file) = &mut self.inner.write().handle {
            *file = Some(Arc::downgrade(&opened));
        }

        Ok(opened)
    }

    fn relative(&self, offset: Offset) -> Option<u32> {
        let relative = offset.0.checked_sub(self.base_offset.0)?;
        (0..=RELATIVE_MAX)
            .contains(&relative)
            .then(|| u32::try_from(relative).expect("31 bits fit"))
    }

    /// Returns the reason why `next` must go into a new segment, or `None` if it may follow the pending batches.
    pub(crate) fn must_roll_before(
        &self,
        gathered: PendingBatches,
        next: NextBatch,
        limits: &RollLimits,
        now_ms: i64,
    ) -> Option<RollReason> {
        let size = self.size_bytes() + gathered.size_bytes as u64;
        let inner = self.inner.read();
        let age = match inner.first_timestamp.or(gathered.first_timestamp) {
            Some(first) if first >= 0 && next.max_timestamp >= 0 => {
                next.max_timestamp.saturating_sub(first)
            }
            _ => now_ms.saturating_sub(self.created_ms),
        };

        if size > 0 && size + next.size_bytes as u64 > limits.segment_bytes {
            Some(RollReason::Size)
        } else if size > 0 && age > limits.segment_ms {
            Some(RollReason::Age)
        } else if self.relative(next.last_offset).is_none() {
            Some(RollReason::Offsets)
        } else if inner.index.is_full(limits.index_bytes, 0) {
            Some(RollReason::IndexFull)
        } else if inner
            .index
            .is_full(limits.index_bytes, gathered.batch_count)
        {
            Some(RollReason::IndexMayBeFull)
        } else {
            None
        }
    }

    /// Registers batches that are in the file, with their final offsets, and adds index entries where needed. As in
    /// Kafka, a batch gets an entry if more than `index.interval.bytes` have been written since the last one. The
    /// batches become visible to readers with [`Self::publish`].
    pub(crate) fn append(&self, batches: &[BatchPosition], index_interval_bytes: usize) {
        let mut inner = self.inner.write();
        for batch in batches {
            // The time entry includes the batch that the offset entry points to.
            inner.note_timestamp(batch);

            if inner.bytes_since_index_entry > index_interval_bytes
                && let Some(last) = self.relative(batch.last_offset)
            {
                let position =
                    u32::try_from(batch.position).expect("a segment is smaller than 2 GiB");
                inner.index.add_offset(last, position);

                let (timestamp, offset) = inner.max_timestamp;
                if let Some(relative) = self.relative(offset) {
                    inner.index.maybe_add_time(timestamp, relative);
                }

                inner.bytes_since_index_entry = 0;
            }

            inner.note(*batch);
        }

        if let Some(last) = batches.last() {
            self.next_offset
                .store(last.last_offset.0 + 1, Ordering::Release);
        }
    }

    /// Allocates disk blocks ahead of a write that ends at `end`, if the segment is large enough.
    pub(crate) fn reserve_ahead(&self, file: &dyn DiskFile, end: u64, segment_bytes: u64) {
        let reserved = self.reserved_bytes.load(Ordering::Relaxed);
        if end <= reserved || end < RESERVED_FROM_BYTES {
            return;
        }

        let target = (end + (end / RESERVED_SHARE).min(RESERVED_BYTES_MAX))
            .min(segment_bytes)
            .max(end);

        // A disk without enough space for this may still have enough for the write.
        let _ = file.reserve(self.size_bytes(), target);
        self.reserved_bytes.store(target, Ordering::Relaxed);
    }

    /// Makes the first `size_bytes` of the file visible to readers.
    pub(crate) fn publish(&self, size_bytes: u64) {
        self.size_bytes.store(size_bytes, Ordering::Release);
    }

    /// Notices if the last page has left the memory. An append would load it, and no reader would miss it.
    pub(crate) fn probe_last_page(self: &Arc<Self>) {
        if let Some(last) = self.size_bytes().checked_sub(1)
            && self.appended_bytes.reach_back_to(last)
            && let Ok(file) = self.file_for_appends()
        {
            file.is_in_memory(last, 1);
        }
    }

    /// Like [`Self::publish`], for batches that were verified in memory and have just been written.
    pub(crate) fn publish_appended(&self, size_bytes: u64) {
        self.appended_bytes.add(self.size_bytes());
        self.publish(size_bytes);
    }

    /// Writes the unwritten index entries to their files if there are enough.
    pub(crate) fn write_index(&self) -> io::Result<()> {
        self.inner.write().index.write(false)
    }

    /// Seals the segment against further appends: completes the indexes, releases reserved space, and closes the files.
    pub(crate) fn seal(&self) -> io::Result<()> {
        let mut inner = self.inner.write();
        if !inner.index.is_sealed() {
            let file = match &inner.handle {
                Handle::Open(file) => Arc::clone(file),
                Handle::OnDemand(_) => self.open_for_writing()?,
            };
            file.set_size(self.size_bytes())?;
            inner.handle = Handle::OnDemand(Some(Arc::downgrade(&file)));
        }

        if let Some(transactions) = &mut inner.transactions {
            transactions.write(&*self.folder.disk, &self.path("txnindex"))?;
        }

        let (timestamp, offset) = inner.max_timestamp;
        if let Some(relative) = self.relative(offset) {
            inner.index.maybe_add_time(timestamp, relative);
        }

        inner.index.seal()?;
        inner.tail = VecDeque::new();
        Ok(())
    }

    /// Whether the index of aborted transactions has to be rebuilt with [`Self::add_aborted`].
    pub(crate) fn lacks_transactions(&self) -> bool {
        self.inner.read().transactions.is_none()
    }

    /// Returns the checksum of the index of aborted transactions.
    pub(crate) fn aborted_checksum(&self) -> u32 {
        self.inner
            .read()
            .transactions
            .as_ref()
            .map_or(0, TransactionIndex::checksum)
    }

    /// Whether the file of the aborted transactions has what was written to it. Blocks.
    pub(crate) fn has_intact_aborted(&self) -> io::Result<bool> {
        let inner = self.inner.read();
        inner.transactions.as_ref().map_or(Ok(true), |it| {
            it.is_intact(&*self.folder.disk, &self.path("txnindex"))
        })
    }

    /// Fails unless [`Self::has_intact_aborted`], for those who delete or copy by that index. Blocks.
    pub(crate) fn verify_aborted(&self) -> io::Result<()> {
        if self.has_intact_aborted()? {
            Ok(())
        } else {
            Err(invalid_batch(DAMAGED_ABORTED))
        }
    }

    /// Replaces the index of aborted transactions durably. Blocks.
    pub(crate) fn replace_aborted(&self, aborted: &[AbortedTransaction]) -> io::Result<()> {
        let mut inner = self.inner.write();
        inner.transactions = Some(TransactionIndex::replace(
            &self.folder,
            &self.path("txnindex"),
            aborted,
        )?);

        Ok(())
    }

    /// Returns the bytes that are known to be corrupt, in ascending order.
    pub(crate) fn corrupt_ranges(&self) -> Vec<CorruptRange> {
        self.inner
            .read()
            .corrupt
            .as_deref()
            .unwrap_or_default()
            .to_vec()
    }

    pub(crate) fn set_corrupt_ranges(&self, corrupt: &[CorruptRange]) {
        self.set_corrupt_ranges_and(corrupt, || ());
    }

    /// Also runs `meanwhile`, before any lookup can see the new ranges. It must not use this segment.
    pub(crate) fn set_corrupt_ranges_and(
        &self,
        corrupt: &[CorruptRange],
        meanwhile: impl FnOnce(),
    ) {
        let mut inner = self.inner.write();
        inner.corrupt = (!corrupt.is_empty()).then(|| corrupt.into());
        meanwhile();
    }

    /// Whether the last check could not open the `.log` file, so that all its bytes count as corrupt.
    pub(crate) fn was_unopenable(&self) -> bool {
        self.inner.read().was_unopenable
    }

    pub(crate) fn set_unopenable(&self, was_unopenable: bool) {
        self.inner.write().was_unopenable = was_unopenable;
    }

    /// Adds aborted transactions whose markers are in this segment, in the order of these markers.
    pub(crate) fn add_aborted(&self, aborted: &[AbortedTransaction]) {
        let mut inner = self.inner.write();
        let transactions = inner.transactions.get_or_insert_default();
        for transaction in aborted {
            transactions.add(*transaction);
        }

        if let Err(error) = transactions.write(&*self.folder.disk, &self.path("txnindex"))
            && Fault::of(&error) != Fault::Shortage
        {
            tracing::warn!(path = %self.path("txnindex").display(), %error, "cannot write the aborted transactions yet");
        }
    }
}

/// The reason why a batch must go into a new segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RollReason {
    /// `segment.bytes`
    Size,
    /// `segment.ms`
    Age,
    /// `segment.index.bytes`
    IndexFull,
    /// Whether the index is full is only known after the pending batches have been written.
    IndexMayBeFull,
    /// Relative offsets would exceed 31 bits.
    Offsets,
}

impl Inner {
    fn note_timestamp(&mut self, batch: &BatchPosition) {
        if batch.max_timestamp > self.max_timestamp.0 {
            self.max_timestamp = (batch.max_timestamp, batch.last_offset);
        }
    }

    fn note(&mut self, batch: BatchPosition) {
        self.note_timestamp(&batch);
        self.first_timestamp.get_or_insert(batch.max_timestamp);
        self.bytes_since_index_entry += batch.size_bytes();

        if self.tail.len() == TAIL_BATCHES {
            self.tail.pop_front();
        }

        self.tail.push_back(batch);
    }
}
