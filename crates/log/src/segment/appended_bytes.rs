//! Knows which bytes of a segment are still in memory from their append, and so need no judge.
//!
//! The page cache does not tell these from bytes that came back from the disk. A read that misses the cache also makes
//! the kernel read ahead, by an unknown amount. So one miss ends the trust in all bytes that the segment has by then.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use dohle_seams::DiskFile;

/// Stands for no position.
const NONE: u64 = u64::MAX;
/// From this size on, asking for the pages of a region costs less than zeroing a buffer for it.
const ASKED_FROM_BYTES: usize = 16 * 1024;

/// The bytes at the end of a segment that this process has appended, and has not seen leave the memory.
#[derive(Debug)]
pub(crate) struct AppendedBytes {
    /// The position of the first one.
    start: AtomicU64,
    /// Rises before and after each write, so that it is odd during one.
    write_marks: AtomicU32,
}

impl AppendedBytes {
    pub(crate) fn none() -> Arc<Self> {
        Arc::new(Self {
            start: AtomicU64::new(NONE),
            write_marks: AtomicU32::new(0),
        })
    }

    /// Notes an append at `position`.
    pub(crate) fn add(&self, position: u64) {
        if self.is_empty() {
            self.start.store(position, Ordering::Release);
        }
    }

    /// Trusts no byte until the next append.
    pub(crate) fn forget(&self) {
        self.start.store(NONE, Ordering::Release);
    }

    /// Whether they include the bytes from `position` on. Ask the page cache first, because a miss changes this.
    pub(crate) fn reach_back_to(&self, position: u64) -> bool {
        self.start.load(Ordering::Acquire) <= position
    }

    fn is_empty(&self) -> bool {
        self.start.load(Ordering::Acquire) == NONE
    }

    /// Returns the segment's file in a form that notices the misses of all its readers.
    pub(crate) fn watch(self: &Arc<Self>, file: Arc<dyn DiskFile>) -> Arc<dyn DiskFile> {
        Arc::new(WatchedFile {
            file,
            appended: Arc::clone(self),
        })
    }
}

#[derive(Debug)]
struct WatchedFile {
    file: Arc<dyn DiskFile>,
    appended: Arc<AppendedBytes>,
}

impl WatchedFile {
    /// Notices a miss before the read that is going to fill the cache.
    fn announce_read(&self, position: u64, size_bytes: usize) {
        if !self.appended.is_empty() {
            self.is_in_memory(position, size_bytes);
        }
    }

    /// Asks the page cache, and notices a miss. XFS also refuses to answer during a write, which is none.
    fn ask<T>(&self, question: impl FnOnce() -> T, is_hit: impl FnOnce(&T) -> bool) -> T {
        let marks = || self.appended.write_marks.load(Ordering::Acquire);
        let marks_before = marks();
        let answer = question();

        if !is_hit(&answer) && marks_before.is_multiple_of(2) && marks() == marks_before {
            self.appended.forget();
        }

        answer
    }

    fn write(&self, write: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        self.appended.write_marks.fetch_add(1, Ordering::AcqRel);
        let written = write();
        self.appended.write_marks.fetch_add(1, Ordering::AcqRel);
        written
    }
}

impl DiskFile for WatchedFile {
    fn read_in_memory(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.ask(|| self.file.read_in_memory(buffer, position), Result::is_ok)
    }

    fn is_in_memory(&self, position: u64, size_bytes: usize) -> bool {
        self.ask(|| self.file.is_in_memory(position, size_bytes), |it| *it)
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        if self.appended.is_empty() {
            return self.file.read_at(buffer, position);
        }

        match self.read_in_memory(buffer, position) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                self.file.read_at(buffer, position)
            }
            read => read,
        }
    }

    fn read_region(&self, position: u64, size_bytes: usize) -> io::Result<Vec<u8>> {
        if size_bytes >= ASKED_FROM_BYTES {
            self.announce_read(position, size_bytes);
            return self.file.read_region(position, size_bytes);
        }

        let mut bytes = vec![0; size_bytes];
        let count = self.read_at(&mut bytes, position)?;
        bytes.truncate(count);
        Ok(bytes)
    }

    fn load(&self, position: u64, size_bytes: usize) -> io::Result<()> {
        self.announce_read(position, size_bytes);
        self.file.load(position, size_bytes)
    }

    fn write_vectored_at(&self, parts: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        self.write(|| self.file.write_vectored_at(parts, position))
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync()
    }

    fn write_back(&self, positions: Range<u64>) -> io::Result<()> {
        self.file.write_back(positions)
    }

    fn size_bytes(&self) -> io::Result<u64> {
        self.file.size_bytes()
    }

    fn set_size(&self, size_bytes: u64) -> io::Result<()> {
        self.file.set_size(size_bytes)
    }

    fn reserve(&self, from: u64, to: u64) -> io::Result<()> {
        self.write(|| self.file.reserve(from, to))
    }

    fn region_fd(&self) -> Option<BorrowedFd<'_>> {
        self.file.region_fd()
    }
}
