//! The production implementation: the operating system's files, clock and randomness, and a thread pool.
#![expect(
    clippy::disallowed_methods,
    reason = "this module implements the abstractions of the operating system"
)]

mod owners;
mod thread_pool;

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, IoSlice};
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use rustix::buffer::spare_capacity;
use rustix::fs::FlockOperation;

pub use self::owners::inherit_owners;
pub use self::thread_pool::ThreadPool;
use crate::disk::{
    DirectoryEntry, Disk, DiskFile, DiskLock, DiskSpace, FileFacts, OpenMode, PAGE_BYTES,
};
use crate::{Environment, NamingDisk, Randomness, WallClock, os};

impl Environment {
    /// Creates the production environment. `data` runs connections; `control` runs the quorum and lifecycle.
    #[must_use]
    pub fn live(data: tokio::runtime::Handle, control: tokio::runtime::Handle) -> Self {
        Self {
            disk: Arc::new(NamingDisk(Arc::new(LiveDisk))),
            clock: Arc::new(LiveClock),
            randomness: Arc::new(LiveRandomness),
            offload: Arc::new(ThreadPool::new("offload", OFFLOAD_THREADS_MAX)),
            data_runtime: data,
            workers: Arc::default(),
            control_runtime: control,
            build: "",
        }
    }
}

/// The most threads for work that belongs to no other pool. Blocked threads use no CPU.
const OFFLOAD_THREADS_MAX: usize = 16;

/// The operating system's file system.
#[derive(Debug)]
pub struct LiveDisk;

#[derive(Debug)]
struct LiveFile(fs::File);

/// Device and inode of each file that this process has locked.
///
/// Closing any descriptor of a file releases all `fcntl` locks that the process holds on it. A file listed here must
/// therefore not be opened again, not even to check whether it is locked.
static LOCKED_FILES: Mutex<BTreeSet<(u64, u64)>> = Mutex::new(BTreeSet::new());

/// A lock file. Closing it releases its locks.
#[derive(Debug)]
struct LiveLock {
    file: Option<fs::File>,
    id: (u64, u64),
}

impl DiskLock for LiveLock {}

impl Drop for LiveLock {
    fn drop(&mut self) {
        let mut locked = LOCKED_FILES.lock().unwrap_or_else(PoisonError::into_inner);
        self.file.take();
        locked.remove(&self.id);
    }
}

/// Acquires an `fcntl` lock, which is the kind that Java, and therefore Apache Kafka, uses.
fn lock_file(file: &fs::File) -> io::Result<()> {
    match rustix::fs::fcntl_lock(file, FlockOperation::NonBlockingLockExclusive) {
        // POSIX allows either error for a lock held by another process.
        Err(rustix::io::Errno::ACCESS) => Err(io::ErrorKind::WouldBlock.into()),
        other => Ok(other?),
    }
}

impl DiskFile for LiveFile {
    fn write_vectored_at(&self, parts: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        // The kernel accepts at most 1024 parts per call.
        let mut position = position;
        for chunk in parts.chunks(1024) {
            let total: usize = chunk.iter().map(|part| part.len()).sum();
            let mut written = retry(|| rustix::io::pwritev(&self.0, chunk, position))?;

            // After a short write, write the remaining parts one by one.
            if written < total {
                let mut before = 0;
                for part in chunk {
                    let skip = written.saturating_sub(before).min(part.len());
                    if skip < part.len() {
                        self.0
                            .write_all_at(&part[skip..], position + (before + skip) as u64)?;
                        written = before + part.len();
                    }

                    before += part.len();
                }
            }

            position += total as u64;
        }

        Ok(())
    }

    fn write_blocks(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        let mut memory = Vec::new();
        let pages = aligned_pages(&mut memory, bytes.len());
        pages[..bytes.len()].copy_from_slice(bytes);

        match os::bypass_cache(&self.0, true).and_then(|()| self.0.write_all_at(pages, position)) {
            // The file system does not support this, or has larger blocks.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                os::bypass_cache(&self.0, false)?;
                self.0.write_all_at(pages, position)
            }
            written => written,
        }
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        read_fully(buffer, position, |rest, at| self.0.read_at(rest, at))
    }

    /// Reads into memory that is not zeroed first.
    fn read_region(&self, position: u64, size_bytes: usize) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(size_bytes);
        while bytes.len() < size_bytes {
            let at = position + bytes.len() as u64;
            match rustix::io::pread(&self.0, spare_capacity(&mut bytes), at) {
                Ok(0) => break,
                Ok(_) | Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }

        // The allocation may be larger than requested.
        bytes.truncate(size_bytes);
        Ok(bytes)
    }

    fn read_in_memory(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        read_fully(buffer, position, |rest, at| {
            let count = os::read_cached(&self.0, rest, at)?;
            confirm_end(count, || Ok(at >= self.size_bytes()?))
        })
    }

    fn read_past_cache(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        match os::bypass_cache(&self.0, true).and_then(|()| read_aligned(&self.0, buffer, position))
        {
            // The file system does not support this, or has larger blocks.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                os::bypass_cache(&self.0, false)?;
                self.read_at(buffer, position)
            }
            read => read,
        }
    }

    fn sync(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn write_back(&self, positions: Range<u64>) -> io::Result<()> {
        os::write_back(&self.0, positions)
    }

    fn size_bytes(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn set_size(&self, size_bytes: u64) -> io::Result<()> {
        // ext4 treats a truncation to zero, even of an empty file, as the start of a rewrite. When the file is then
        // closed, it flushes everything written since, even if the file was removed.
        let facts = self.0.metadata()?;
        let has_spare_blocks = facts.blocks() * BLOCK_BYTES > facts.len() + SPARE_BYTES_MAX;
        if facts.len() == size_bytes && !has_spare_blocks {
            return Ok(());
        }

        self.0.set_len(size_bytes)
    }

    fn reserve(&self, from: u64, to: u64) -> io::Result<()> {
        os::reserve(&self.0, from, to.saturating_sub(from))
    }

    fn is_in_memory(&self, position: u64, size_bytes: usize) -> bool {
        let counted = NonZeroU64::new(size_bytes as u64)
            .and_then(|size_bytes| os::is_all_cached(&self.0, position, size_bytes));

        counted.unwrap_or_else(|| {
            probes(position, size_bytes).all(|at| os::may_be_cached(&self.0, at))
        })
    }

    fn load(&self, position: u64, size_bytes: usize) -> io::Result<()> {
        // Request a few pieces ahead of the one being read, so that the disk is never idle. Requesting the whole region
        // at once would keep a CPU in the kernel for milliseconds.
        let ask = |at: u64| os::read_ahead(&self.0, at, PROBE_BYTES as u64);
        let ahead = LOADED_AHEAD * PROBE_BYTES as u64;
        (0..LOADED_AHEAD).for_each(|piece| ask(position + piece * PROBE_BYTES as u64));

        for at in probes(position, size_bytes) {
            ask(at + ahead);
            self.0.read_exact_at(&mut [0], at)?;
        }

        Ok(())
    }

    fn region_fd(&self) -> Option<BorrowedFd<'_>> {
        (!os::is_portable()).then(|| self.0.as_fd())
    }
}

/// Returns zeroed whole pages for `size_bytes` within `memory`, aligned as `O_DIRECT` demands.
fn aligned_pages(memory: &mut Vec<u8>, size_bytes: usize) -> &mut [u8] {
    let size_bytes = size_bytes.next_multiple_of(PAGE_BYTES);
    *memory = vec![0; size_bytes + PAGE_BYTES];

    let start = memory.as_ptr().align_offset(PAGE_BYTES);
    &mut memory[start..start + size_bytes]
}

/// Reads whole pages, and copies the requested part.
fn read_aligned(file: &fs::File, buffer: &mut [u8], position: u64) -> io::Result<usize> {
    let skipped = (position % PAGE_BYTES as u64) as usize;
    let mut memory = Vec::new();
    let pages = aligned_pages(&mut memory, skipped + buffer.len());

    // Only the end of the file interrupts a read within a page.
    let read_pages = |rest: &mut [u8], at: u64| {
        if at.is_multiple_of(PAGE_BYTES as u64) {
            file.read_at(rest, at)
        } else {
            Ok(0)
        }
    };

    let read = read_fully(pages, position - skipped as u64, read_pages)?;
    let count = read.saturating_sub(skipped).min(buffer.len());
    buffer[..count].copy_from_slice(&pages[skipped..skipped + count]);
    Ok(count)
}

/// Checks the result of a read that must not wait. Linux 5.9 and 5.10 can answer with no bytes in the middle of a file,
/// which would make a healthy file look truncated.
fn confirm_end(count: usize, is_at_end: impl FnOnce() -> io::Result<bool>) -> io::Result<usize> {
    if count == 0 && !is_at_end()? {
        return Err(io::ErrorKind::WouldBlock.into());
    }

    Ok(count)
}

/// Reads until the buffer is full or the end of the file is reached.
fn read_fully(
    buffer: &mut [u8],
    position: u64,
    read_some: impl Fn(&mut [u8], u64) -> io::Result<usize>,
) -> io::Result<usize> {
    let mut read = 0;
    while read < buffer.len() {
        match read_some(&mut buffer[read..], position + read as u64) {
            Ok(0) => break,
            Ok(count) => read += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }

    Ok(read)
}

/// The unit in which the system counts a file's blocks.
const BLOCK_BYTES: u64 = 512;
/// Up to this much allocated space beyond the file size is rounding or file system metadata. More means that blocks
/// were reserved.
const SPARE_BYTES_MAX: u64 = 64 * 1024;
/// The most space that counts as usable for each free inode, so that the reserve of a disk keeps inodes, too.
const BYTES_PER_INODE: u64 = 16 * 1024 * 1024;
/// The distance between the probed pages of a region. The kernel reads ahead in pieces of about this size.
const PROBE_BYTES: usize = 128 * 1024;
/// The number of pieces requested ahead of the one being read.
const LOADED_AHEAD: u64 = 4;

/// Returns the positions to probe in a region: one every `PROBE_BYTES`, and the last byte.
fn probes(position: u64, size_bytes: usize) -> impl Iterator<Item = u64> {
    let last = size_bytes.checked_sub(1);
    (0..last.unwrap_or(0))
        .step_by(PROBE_BYTES)
        .chain(last)
        .map(move |offset| position + offset as u64)
}

fn retry<T>(mut call: impl FnMut() -> rustix::io::Result<T>) -> io::Result<T> {
    loop {
        match call() {
            Err(rustix::io::Errno::INTR) => {}
            other => return other.map_err(io::Error::from),
        }
    }
}

impl Disk for LiveDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let mut options = fs::OpenOptions::new();
        options.read(true);

        match mode {
            OpenMode::Read => {}
            OpenMode::ReadWrite => {
                options.write(true);
            }
            OpenMode::CreateOrOpen => {
                options.write(true).create(true).truncate(false);
            }
            OpenMode::CreateNew => {
                options.write(true).create_new(true);
            }
        }

        let file = match mode {
            OpenMode::Read | OpenMode::ReadWrite => options.open(path),
            OpenMode::CreateOrOpen | OpenMode::CreateNew => owners::create_file(&options, path),
        };
        Ok(Arc::new(LiveFile(file?)))
    }

    fn create_directories(&self, path: &Path) -> io::Result<()> {
        owners::create_directories(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        owners::rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn remove_directory_all(&self, path: &Path) -> io::Result<()> {
        fs::remove_dir_all(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirectoryEntry>> {
        let mut entries = Vec::new();
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            if let Ok(name) = entry.file_name().into_string() {
                entries.push(DirectoryEntry {
                    name,
                    is_directory: entry.file_type()?.is_dir(),
                });
            }
        }

        entries.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(entries)
    }

    fn facts(&self, path: &Path) -> io::Result<Option<FileFacts>> {
        match fs::metadata(path) {
            Ok(metadata) => Ok(Some(FileFacts {
                size_bytes: metadata.len(),
                modified_ms: metadata.modified().map(milliseconds)?,
                is_directory: metadata.is_dir(),
            })),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn sync_directory(&self, path: &Path) -> io::Result<()> {
        fs::File::open(path)?.sync_all()
    }

    fn space(&self, path: &Path) -> io::Result<DiskSpace> {
        let space = rustix::fs::statvfs(path)?;
        let mut usable_bytes = space.f_bavail.saturating_mul(space.f_frsize);

        if space.f_favail < usable_bytes / BYTES_PER_INODE && os::limits_inodes(path) {
            usable_bytes = space.f_favail * BYTES_PER_INODE;
        }

        Ok(DiskSpace {
            total_bytes: space.f_blocks.saturating_mul(space.f_frsize),
            usable_bytes,
        })
    }

    fn absolute(&self, path: &Path) -> io::Result<PathBuf> {
        std::path::absolute(path)
    }

    fn open_files_max(&self) -> Option<usize> {
        let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile);
        limit
            .current
            .map(|max| usize::try_from(max).unwrap_or(usize::MAX))
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        let id = |facts: fs::Metadata| (facts.dev(), facts.ino());
        let mut locked = LOCKED_FILES.lock().unwrap_or_else(PoisonError::into_inner);
        if fs::metadata(path).is_ok_and(|facts| locked.contains(&id(facts))) {
            return Err(io::ErrorKind::WouldBlock.into());
        }

        let mut options = fs::OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false);
        let file = owners::create_file(&options, path)?;

        lock_file(&file)?;
        let id = id(file.metadata()?);
        locked.insert(id);
        Ok(Box::new(LiveLock {
            file: Some(file),
            id,
        }))
    }
}

fn milliseconds(time: SystemTime) -> i64 {
    time.duration_since(UNIX_EPOCH).map_or(0, |since| {
        i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
    })
}

/// The system's wall clock.
#[derive(Debug)]
pub struct LiveClock;

impl WallClock for LiveClock {
    fn now_ms(&self) -> i64 {
        milliseconds(SystemTime::now())
    }
}

/// The system's randomness.
#[derive(Debug)]
pub struct LiveRandomness;

impl Randomness for LiveRandomness {
    fn fill(&self, bytes: &mut [u8]) {
        let mut filled = 0;
        while filled < bytes.len() {
            filled +=
                os::read_random(&mut bytes[filled..]).expect("the kernel provides random bytes");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cached_read_without_bytes_before_the_end_has_to_wait_for_the_disk() {
        let confirmed =
            |count, is_at_end| confirm_end(count, || Ok(is_at_end)).map_err(|error| error.kind());

        assert_eq!(confirmed(0, false), Err(io::ErrorKind::WouldBlock));
        assert_eq!(confirmed(0, true), Ok(0));
        assert_eq!(confirmed(5, false), Ok(5));
    }

    #[test]
    fn loaded_region_is_in_memory() {
        let directory =
            std::env::temp_dir().join(format!("dohle-seams-load-{}", std::process::id()));
        LiveDisk.create_directories(&directory).unwrap();

        let file = LiveDisk
            .open(&directory.join("file"), OpenMode::CreateOrOpen)
            .unwrap();
        file.write_vectored_at(&[IoSlice::new(&vec![7; 3 * PROBE_BYTES])], 0)
            .unwrap();
        file.sync().unwrap();

        rustix::fs::fadvise(
            file.region_fd().unwrap(),
            0,
            None,
            rustix::fs::Advice::DontNeed,
        )
        .unwrap();

        file.load(100, 3 * PROBE_BYTES - 100).unwrap();
        assert!(file.is_in_memory(100, 3 * PROBE_BYTES - 100));

        let beyond = file.load(3 * PROBE_BYTES as u64 - 1, 1000).unwrap_err();
        assert_eq!(beyond.kind(), io::ErrorKind::UnexpectedEof);
        assert!(os::is_portable() || !file.is_in_memory(3 * PROBE_BYTES as u64 - 1, 1000));
        assert!(file.is_in_memory(0, 0));

        let mut bytes = [0; 1000];
        assert_eq!(
            file.read_in_memory(&mut bytes, 3 * PROBE_BYTES as u64 - 10)
                .unwrap(),
            10
        );

        // A read that must not wait still starts loading, and a virtual disk may deliver a few pages before the read
        // gives up.
        let mut large = vec![7; 32 << 20];
        file.write_vectored_at(&[IoSlice::new(&large)], 0).unwrap();
        file.sync().unwrap();

        let refusal = (0..10).find_map(|_| {
            rustix::fs::fadvise(
                file.region_fd().unwrap(),
                0,
                None,
                rustix::fs::Advice::DontNeed,
            )
            .unwrap();

            file.read_in_memory(&mut large, 0).err()
        });

        assert_eq!(
            refusal.map(|error| error.kind()),
            Some(io::ErrorKind::WouldBlock)
        );

        LiveDisk.remove_directory_all(&directory).unwrap();
    }

    #[test]
    fn set_size_releases_reserved_space() {
        let path = std::env::temp_dir().join(format!("dohle-seams-reserve-{}", std::process::id()));
        let file = LiveDisk.open(&path, OpenMode::CreateOrOpen).unwrap();
        file.write_vectored_at(&[IoSlice::new(&[7; 5000])], 0)
            .unwrap();

        let room = || fs::metadata(&path).unwrap().blocks() * BLOCK_BYTES;
        file.reserve(5000, 1 << 20).unwrap();
        assert_eq!(file.size_bytes().unwrap(), 5000);
        assert!(room() >= 1 << 20, "{}", room());

        file.set_size(5000).unwrap();
        assert!(room() < SPARE_BYTES_MAX, "{}", room());

        LiveDisk.remove_file(&path).unwrap();
    }

    /// Returns the kinds of lock that the kernel lists for a file. `POSIX` is the `fcntl` kind.
    fn kinds_of_lock(path: &Path) -> Vec<String> {
        let inode = format!(":{}", fs::metadata(path).unwrap().ino());
        let locks = fs::read_to_string("/proc/locks").unwrap();
        let fields = locks
            .lines()
            .map(|line| line.split_whitespace().collect::<Vec<_>>());
        let mut kinds: Vec<_> = fields
            .filter(|fields| fields[5].ends_with(&inode))
            .map(|fields| fields[1].to_owned())
            .collect();
        kinds.sort();

        kinds
    }

    #[test]
    fn lock_is_of_the_kind_of_java_and_survives_a_second_attempt() {
        let path = std::env::temp_dir().join(format!("dohle-seams-lock-{}", std::process::id()));
        let lock = LiveDisk.lock(&path).unwrap();
        assert_eq!(kinds_of_lock(&path), ["POSIX"]);
        assert_eq!(
            LiveDisk.lock(&path).unwrap_err().kind(),
            io::ErrorKind::WouldBlock
        );
        assert_eq!(
            kinds_of_lock(&path),
            ["POSIX"],
            "the refused attempt releases nothing"
        );
        drop(lock);
        assert!(kinds_of_lock(&path).is_empty());
        drop(LiveDisk.lock(&path).unwrap());
        LiveDisk.remove_file(&path).unwrap();
    }

    #[test]
    fn vectored_write_keeps_order() {
        let directory = std::env::temp_dir().join(format!("dohle-seams-{}", std::process::id()));
        LiveDisk.create_directories(&directory).unwrap();

        let path = directory.join("file");
        let file = LiveDisk.open(&path, OpenMode::CreateOrOpen).unwrap();
        file.write_vectored_at(
            &[IoSlice::new(b"ab"), IoSlice::new(b""), IoSlice::new(b"cd")],
            1,
        )
        .unwrap();
        assert_eq!(LiveDisk.read_to_end(&path).unwrap(), b"\0abcd");

        LiveDisk.remove_directory_all(&directory).unwrap();
        assert_eq!(LiveDisk.facts(&path).unwrap(), None);
    }
}
