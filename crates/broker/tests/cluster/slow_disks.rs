//! Disks that take time, and the pools whose threads wait for them.
//!
//! Only blocking work waits for a disk. Other tasks use the page cache, which takes no simulated time. A stalled disk
//! would block them, too. The simulation takes the place of the watchdog and notices that in advance, so a task that
//! still writes fails the test.

use std::cell::Cell;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dohle_seams::simulated::{SeededRandomness, SimulatedDisk};
use dohle_seams::{
    DirectoryEntry, Disk, DiskFile, DiskLock, DiskSpace, FileFacts, Offload, OpenMode, Workers,
};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use crate::blocking::{self, BlockingWork};

/// How often an operation on a stuck disk checks whether the disk works again.
const STUCK_CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// The kernel's error for a disk that does not answer.
const EIO: i32 = 5;
/// The threads of the pool that work uses unless it has one of its own, as in production.
const THREADS: usize = 16;
/// The longest delay before work begins.
const DELAY_MAX_MICROS: u64 = 2000;

/// How long a disk takes, in simulated time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Pace {
    /// For each sync of a file or folder.
    pub(crate) sync: Duration,
    /// For each other operation.
    pub(crate) operation: Duration,
    /// Whether no operation finishes.
    pub(crate) is_stuck: bool,
    /// Whether not even a write into the page cache finishes, as on a frozen file system.
    pub(crate) is_stalled: bool,
}

/// The pace of one disk, which can change at any time.
#[derive(Clone, Debug, Default)]
pub(crate) struct SharedPace {
    pace: Arc<Mutex<Pace>>,
    workers: Arc<Workers>,
}

impl SharedPace {
    pub(crate) fn set(&self, pace: Pace) {
        *self.pace.lock() = pace;
        self.workers.avoid_disks(pace.is_stalled);
    }

    /// The workers of the processes that use this disk.
    pub(crate) fn workers(&self) -> Arc<Workers> {
        Arc::clone(&self.workers)
    }

    fn get(&self) -> Pace {
        *self.pace.lock()
    }

    /// Waits as long as an operation takes. A stuck one fails as soon as anything needs a lock that it holds, because
    /// simulated time could not advance: real systems give up after a while, too.
    fn wait(&self, time: impl Fn(Pace) -> Duration) -> io::Result<()> {
        if !blocking::can_sleep() {
            return Ok(());
        }

        let hangs = || self.get().is_stuck || self.get().is_stalled;
        while hangs() {
            if !blocking::sleep(STUCK_CHECK_INTERVAL) && hangs() {
                return Err(io::Error::from_raw_os_error(EIO));
            }
        }

        let time = time(self.get());
        if !time.is_zero() {
            blocking::sleep(time);
        }

        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        self.wait(|pace| pace.sync)
    }

    fn operate(&self) -> io::Result<()> {
        self.wait(|pace| pace.operation)
    }

    fn open_or_change(&self, path: &Path) -> io::Result<()> {
        let stops_node =
            self.get().is_stalled && !blocking::can_sleep() && !std::thread::panicking();

        // A controller writes its log on the control runtime, and cannot go on without that disk anyway.
        let is_metadata = || {
            path.components()
                .any(|part| part.as_os_str() == "__cluster_metadata-0")
        };
        assert!(
            !stops_node || is_metadata(),
            "a worker waits for a stalled disk, and the whole node with it"
        );

        self.operate()
    }
}

/// A disk as a process sees it.
#[derive(Debug)]
pub(crate) struct PacedDisk {
    pub(crate) disk: Arc<SimulatedDisk>,
    pub(crate) pace: SharedPace,
}

#[derive(Debug)]
struct PacedFile {
    file: Arc<dyn DiskFile>,
    path: PathBuf,
    pace: SharedPace,
}

impl DiskFile for PacedFile {
    fn write_vectored_at(&self, parts: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        self.pace.open_or_change(&self.path)?;
        self.file.write_vectored_at(parts, position)
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.pace.operate()?;
        self.file.read_at(buffer, position)
    }

    fn read_in_memory(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.file.read_in_memory(buffer, position)
    }

    fn sync(&self) -> io::Result<()> {
        self.pace.sync()?;
        self.file.sync()
    }

    fn write_back(&self, positions: Range<u64>) -> io::Result<()> {
        self.pace.operate()?;
        self.file.write_back(positions)
    }

    fn size_bytes(&self) -> io::Result<u64> {
        self.file.size_bytes()
    }

    fn set_size(&self, size_bytes: u64) -> io::Result<()> {
        self.pace.open_or_change(&self.path)?;
        self.file.set_size(size_bytes)
    }

    fn reserve(&self, from: u64, to: u64) -> io::Result<()> {
        self.file.reserve(from, to)
    }

    fn is_in_memory(&self, position: u64, size_bytes: usize) -> bool {
        self.file.is_in_memory(position, size_bytes)
    }

    fn load(&self, position: u64, size_bytes: usize) -> io::Result<()> {
        self.pace.operate()?;
        self.file.load(position, size_bytes)
    }

    fn region_fd(&self) -> Option<BorrowedFd<'_>> {
        None
    }
}

impl Disk for PacedDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        self.pace.open_or_change(path)?;
        Ok(Arc::new(PacedFile {
            file: self.disk.open(path, mode)?,
            path: path.to_owned(),
            pace: self.pace.clone(),
        }))
    }

    fn create_directories(&self, path: &Path) -> io::Result<()> {
        self.pace.open_or_change(path)?;
        self.disk.create_directories(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.pace.open_or_change(from)?;
        self.disk.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.pace.open_or_change(path)?;
        self.disk.remove_file(path)
    }

    fn remove_directory_all(&self, path: &Path) -> io::Result<()> {
        self.pace.open_or_change(path)?;
        #[expect(clippy::disallowed_methods, reason = "it passes the call on")]
        self.disk.remove_directory_all(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirectoryEntry>> {
        self.disk.list(path)
    }

    fn facts(&self, path: &Path) -> io::Result<Option<FileFacts>> {
        self.disk.facts(path)
    }

    fn sync_directory(&self, path: &Path) -> io::Result<()> {
        self.pace.sync()?;
        self.disk.sync_directory(path)
    }

    fn space(&self, path: &Path) -> io::Result<DiskSpace> {
        self.disk.space(path)
    }

    fn absolute(&self, path: &Path) -> io::Result<PathBuf> {
        self.disk.absolute(path)
    }

    fn open_files_max(&self) -> Option<usize> {
        self.disk.open_files_max()
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        self.disk.lock(path)
    }
}

/// A pool of threads for blocking work, which begins after a seeded delay. Work on a slow disk, and work that pauses,
/// occupies its thread for simulated time.
#[derive(Clone, Debug)]
pub(crate) struct PacedOffload {
    randomness: Arc<SeededRandomness>,
    pace: SharedPace,
    runtime: Handle,
    threads: Arc<Semaphore>,
    /// Whether work of this pool has paused before. Only work on a thread of its own can do so.
    pauses: Arc<AtomicBool>,
    is_killed: Arc<AtomicBool>,
}

thread_local! {
    /// Whether the current work has tried to pause. It does so through any pool, not through its own.
    static HAS_PAUSED: Cell<bool> = const { Cell::new(false) };
}

impl PacedOffload {
    /// To be called in the runtime of the process.
    pub(crate) fn new(seed: u64, pace: SharedPace) -> Self {
        Self {
            randomness: Arc::new(SeededRandomness::new(seed)),
            pace,
            runtime: Handle::current(),
            threads: Arc::new(Semaphore::new(THREADS)),
            pauses: Arc::default(),
            is_killed: Arc::default(),
        }
    }
}

impl Offload for PacedOffload {
    fn spawn(&self, work: Box<dyn FnOnce() + Send>) {
        let delay = Duration::from_micros(self.randomness.next() % DELAY_MAX_MICROS);
        let pool = self.clone();
        self.runtime.spawn(async move {
            tokio::time::sleep(delay).await;

            let _thread = pool.threads.acquire().await;

            if pool.pace.get() == Pace::default() && !pool.pauses.load(Ordering::Relaxed) {
                HAS_PAUSED.set(false);
                work();
                return pool.pauses.store(HAS_PAUSED.get(), Ordering::Relaxed);
            }

            let mut work =
                BlockingWork::start(Handle::current(), Arc::clone(&pool.is_killed), work);
            while let Some(time) = work.proceed() {
                tokio::time::sleep(time).await;
            }
        });
    }

    fn pool(&self, _name: &'static str, threads_max: usize) -> Arc<dyn Offload> {
        let threads = Arc::new(Semaphore::new(threads_max.max(1)));
        Arc::new(Self {
            threads,
            pauses: Arc::default(),
            ..self.clone()
        })
    }

    fn pause(&self, time: Duration) {
        HAS_PAUSED.set(true);
        blocking::sleep(time);
    }
}

/// The files of a folder and its subfolders at some time.
#[derive(Clone, Debug)]
pub(crate) struct FolderCopy {
    folder: PathBuf,
    files: Vec<(PathBuf, Vec<u8>)>,
    subfolders: Vec<FolderCopy>,
}

impl FolderCopy {
    pub(crate) fn new(disk: &SimulatedDisk, folder: &Path) -> Self {
        let mut copy = Self {
            folder: folder.to_owned(),
            files: Vec::new(),
            subfolders: Vec::new(),
        };

        for entry in disk.list(folder).unwrap() {
            let path = folder.join(entry.name);

            if entry.is_directory {
                copy.subfolders.push(Self::new(disk, &path));
            } else {
                let content = disk.read_to_end(&path).unwrap();
                copy.files.push((path, content));
            }
        }

        copy
    }

    /// Replaces the folder by the copy. No process may use it.
    pub(crate) fn restore(&self, disk: &SimulatedDisk) {
        #[expect(clippy::disallowed_methods, reason = "the folder is lost")]
        disk.remove_directory_all(&self.folder).unwrap();
        self.write(disk);
        disk.sync_directory(self.folder.parent().unwrap()).unwrap();
    }

    fn write(&self, disk: &SimulatedDisk) {
        disk.create_directories(&self.folder).unwrap();

        for (path, content) in &self.files {
            let file = disk.open(path, OpenMode::CreateNew).unwrap();
            file.write_vectored_at(&[IoSlice::new(content)], 0).unwrap();
            file.sync().unwrap();
        }

        self.subfolders
            .iter()
            .for_each(|subfolder| subfolder.write(disk));
        disk.sync_directory(&self.folder).unwrap();
    }
}
