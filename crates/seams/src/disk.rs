//! Files and folders.
//!
//! Durability is as defined by POSIX. Written data survives a crash of the process immediately, and a crash of the
//! machine only after [`DiskFile::sync`]. A name survives a crash of the machine only after [`Disk::sync_directory`].

use std::fmt::Debug;
use std::io;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::io::Errno;

use crate::without_path;

/// The unit of reads and writes that bypass the page cache.
pub(crate) const PAGE_BYTES: usize = 4096;

/// How to open a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    /// Opens an existing file for reading.
    Read,
    /// Opens an existing file for reading and writing.
    ReadWrite,
    /// Opens a file for reading and writing, and creates it if it does not exist.
    CreateOrOpen,
    /// Creates a file for reading and writing. It must not exist.
    CreateNew,
}

/// An entry in a folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectoryEntry {
    /// The name within the folder. Names that are not valid UTF-8 are not ours, so listings omit them.
    pub name: String,
    /// Whether the entry is a folder.
    pub is_directory: bool,
}

/// The metadata of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileFacts {
    /// The size of the file in bytes.
    pub size_bytes: u64,
    /// The time of the last modification, in milliseconds since 1970.
    pub modified_ms: i64,
    /// Whether the file is a folder.
    pub is_directory: bool,
}

/// The cause of a disk's error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The disk is full, or the process or the system has run out of open files or memory. The same operation may
    /// succeed later.
    Shortage,
    /// The file is missing, damaged or inaccessible. Others are not affected.
    File,
    /// The disk is failing.
    Disk,
}

impl Fault {
    /// Determines the cause of an error.
    #[must_use]
    pub fn of(error: &io::Error) -> Self {
        let shortages = [Errno::MFILE, Errno::NFILE, Errno::NOMEM].map(Errno::raw_os_error);
        if without_path(error)
            .raw_os_error()
            .is_some_and(|code| shortages.contains(&code))
        {
            return Self::Shortage;
        }

        match error.kind() {
            io::ErrorKind::OutOfMemory
            | io::ErrorKind::StorageFull
            | io::ErrorKind::QuotaExceeded => Self::Shortage,
            io::ErrorKind::NotFound
            | io::ErrorKind::PermissionDenied
            | io::ErrorKind::InvalidData
            | io::ErrorKind::UnexpectedEof
            | io::ErrorKind::Unsupported
            | io::ErrorKind::IsADirectory
            | io::ErrorKind::NotADirectory => Self::File,
            _ => Self::Disk,
        }
    }
}

/// An open file. All methods take `&self` and explicit positions. Callers are responsible for ordering their writes.
pub trait DiskFile: Send + Sync + Debug {
    /// Writes all `parts` in sequence, starting at byte `position`. If this fails, a prefix may have been written.
    ///
    /// # Errors
    /// Returns the disk's error, for example `StorageFull`.
    fn write_vectored_at(&self, parts: &[io::IoSlice<'_>], position: u64) -> io::Result<()>;

    /// Writes `bytes`, and zeros up to the next multiple of 4 KiB, of which `position` must be one, too. This leaves
    /// the page cache as it is if the file system can, and makes nothing durable. Afterwards, no method may read
    /// through this handle.
    ///
    /// # Errors
    /// Returns the disk's error, for example `StorageFull`.
    fn write_blocks(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        let zeros = [0; PAGE_BYTES];
        let padding = &zeros[..bytes.len().next_multiple_of(PAGE_BYTES) - bytes.len()];
        self.write_vectored_at(
            &[io::IoSlice::new(bytes), io::IoSlice::new(padding)],
            position,
        )
    }

    /// Reads `buffer.len()` bytes starting at `position`, or fewer at the end of the file.
    ///
    /// # Errors
    /// Returns the disk's error.
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize>;

    /// Returns `size_bytes` bytes starting at `position`, or fewer at the end of the file.
    ///
    /// # Errors
    /// Returns the disk's error.
    fn read_region(&self, position: u64, size_bytes: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; size_bytes];
        let count = self.read_at(&mut bytes, position)?;
        bytes.truncate(count);
        Ok(bytes)
    }

    /// Like [`Self::read_at`], but only reads from the page cache and never blocks.
    ///
    /// # Errors
    /// Returns [`io::ErrorKind::WouldBlock`] if any of the data would have to be read from the disk, or the disk's
    /// error.
    fn read_in_memory(&self, buffer: &mut [u8], position: u64) -> io::Result<usize>;

    /// Like [`Self::read_at`], but reads from the disk and leaves the page cache as it is, if the file system can.
    /// Afterwards, no other method may read through this handle.
    ///
    /// # Errors
    /// Returns the disk's error.
    fn read_past_cache(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.read_at(buffer, position)
    }

    /// Makes all data written so far, and the file size, durable against a crash of the machine. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error. The state of all unsynced data is then unknown.
    fn sync(&self) -> io::Result<()>;

    /// Writes the unsynced data at these positions to the disk, if the system can, and waits for that. This makes
    /// nothing durable. If a write fails, the next [`Self::sync`] reports that, too.
    ///
    /// # Errors
    /// Returns the disk's error. As after a failed sync, the state of all unsynced data is then unknown.
    fn write_back(&self, _positions: Range<u64>) -> io::Result<()> {
        Ok(())
    }

    /// Returns the size in bytes.
    ///
    /// # Errors
    /// Returns the disk's error.
    fn size_bytes(&self) -> io::Result<u64>;

    /// Truncates the file, or extends it with zeros.
    ///
    /// # Errors
    /// Returns the disk's error.
    fn set_size(&self, size_bytes: u64) -> io::Result<()>;

    /// Allocates disk blocks for the range between two positions without changing the file size. The range may extend
    /// beyond the end of the file; [`Self::set_size`] releases that part. Does nothing if the file system does not
    /// support this.
    ///
    /// # Errors
    /// Returns `StorageFull`, or another error of the disk.
    fn reserve(&self, from: u64, to: u64) -> io::Result<()>;

    /// Whether a region is in the page cache, so that reading or sending it does not wait for the disk. Where the
    /// system cannot count its pages, this is an estimate from a few of them. Cheap, and never blocks.
    fn is_in_memory(&self, position: u64, size_bytes: usize) -> bool;

    /// Loads a region into the page cache, and starts reading ahead beyond it. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error, or `UnexpectedEof` if the file ends before the region does.
    fn load(&self, position: u64, size_bytes: usize) -> io::Result<()>;

    /// Returns the file descriptor from which the kernel can send regions of this file, if there is one.
    fn region_fd(&self) -> Option<BorrowedFd<'_>>;
}

/// The size and free space of a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// The total size in bytes.
    pub total_bytes: u64,
    /// The space available to this process, in bytes. It is lowered if the file system is running out of inodes.
    pub usable_bytes: u64,
}

/// The number of bytes that producers leave free on a disk of this size: 5 %, and at most `bytes_max`, which is the
/// broker's `log.dir.reserve.max.bytes`.
#[must_use]
pub fn reserve_bytes(total_bytes: u64, bytes_max: u64) -> u64 {
    (total_bytes / 20).min(bytes_max)
}

/// A lock on a file. Released when dropped, or by the kernel when the process ends.
pub trait DiskLock: Send + Sync + Debug {}

/// A file system.
pub trait Disk: Send + Sync + Debug {
    /// Opens a file.
    ///
    /// # Errors
    /// Returns the disk's error, for example `NotFound` or `AlreadyExists`.
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>>;

    /// Creates a folder and its parents. Existing folders are left unchanged.
    ///
    /// # Errors
    /// Returns the disk's error.
    fn create_directories(&self, path: &Path) -> io::Result<()>;

    /// Renames a file or folder, replacing an existing file.
    ///
    /// # Errors
    /// Returns the disk's error.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Removes a file.
    ///
    /// # Errors
    /// Returns the disk's error, or `NotFound` if the file does not exist.
    fn remove_file(&self, path: &Path) -> io::Result<()>;

    /// Removes a folder and its contents.
    ///
    /// # Errors
    /// Returns the disk's error.
    fn remove_directory_all(&self, path: &Path) -> io::Result<()>;

    /// Lists the entries of a folder, sorted by name.
    ///
    /// # Errors
    /// Returns the disk's error.
    fn list(&self, path: &Path) -> io::Result<Vec<DirectoryEntry>>;

    /// Returns the metadata of a file or folder, or `None` if it does not exist.
    ///
    /// # Errors
    /// Returns the disk's error.
    fn facts(&self, path: &Path) -> io::Result<Option<FileFacts>>;

    /// Makes the names in a folder durable against a crash of the machine. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error.
    fn sync_directory(&self, path: &Path) -> io::Result<()>;

    /// Returns the size and free space of the file system that contains a path.
    ///
    /// # Errors
    /// Returns the disk's error.
    fn space(&self, path: &Path) -> io::Result<DiskSpace>;

    /// Returns the absolute form of a path, which does not have to exist.
    ///
    /// # Errors
    /// If the current folder cannot be determined.
    fn absolute(&self, path: &Path) -> io::Result<PathBuf>;

    /// Returns how many files may be open at a time, or `None` if there is no limit.
    fn open_files_max(&self) -> Option<usize>;

    /// Acquires an exclusive lock on a file, and creates the file if needed. Does not wait.
    ///
    /// # Errors
    /// Returns `WouldBlock` if the file is already locked, by this or another process.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>>;

    /// Reads an entire (small) file.
    ///
    /// # Errors
    /// Returns the disk's error.
    fn read_to_end(&self, path: &Path) -> io::Result<Vec<u8>> {
        let file = self.open(path, OpenMode::Read)?;
        let size = usize::try_from(file.size_bytes()?).map_err(io::Error::other)?;
        let mut bytes = vec![0; size];
        let read = file.read_at(&mut bytes, 0)?;
        bytes.truncate(read);

        Ok(bytes)
    }

    /// Replaces a (small) file atomically: after a crash, either the old or the new content is complete. Writes and
    /// syncs `PATH.tmp`, renames it, and syncs the folder. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error. The old file is then unchanged.
    fn replace_file(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let mut name = path.as_os_str().to_owned();
        name.push(".tmp");

        let temporary = Path::new(&name);
        let file = self.open(temporary, OpenMode::CreateOrOpen)?;
        file.set_size(0)?;
        file.write_vectored_at(&[io::IoSlice::new(bytes)], 0)?;
        file.sync()?;
        drop(file);
        self.rename(temporary, path)?;

        match path.parent() {
            Some(parent) => self.sync_directory(parent),
            None => Ok(()),
        }
    }
}
