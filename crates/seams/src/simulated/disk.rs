//! An in-memory disk that simulates the worst behavior of a real one. A power loss keeps a seeded prefix of the data
//! written since the last sync, with the last write torn, or any of its sectors. Names in a folder that was not synced
//! may revert to the old ones.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::io::{self, IoSlice};
use std::ops::Bound;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use rustix::io::Errno;

use super::SeededRandomness;
use crate::disk::{DirectoryEntry, Disk, DiskFile, DiskLock, DiskSpace, FileFacts, OpenMode};

/// The reported size of a disk without a limit.
const TOTAL_BYTES: u64 = 1 << 40;
/// What a disk writes as a whole or not at all.
const SECTOR_BYTES: usize = 512;

/// An unsynced change to a file.
#[derive(Clone, Debug)]
enum Change {
    Write { position: usize, bytes: Vec<u8> },
    SetSize(usize),
}

impl Change {
    fn apply(&self, content: &mut Content) {
        match self {
            Self::Write { position, bytes } => {
                let end = position + bytes.len();
                if content.blocks.len() < end {
                    content.blocks.resize(end, 0);
                }

                content.blocks[*position..end].copy_from_slice(bytes);
                content.size = content.size.max(end);
            }
            Self::SetSize(size) => {
                content.blocks.truncate(*size);
                content.size = *size;
            }
        }
    }
}

/// The content of a file. A hole after the last written byte uses no space.
#[derive(Clone, Debug, Default)]
struct Content {
    blocks: Vec<u8>,
    size: usize,
}

impl Content {
    fn read(&self, buffer: &mut [u8], at: usize) -> usize {
        let count = buffer.len().min(self.size.saturating_sub(at));
        let written = self.blocks.get(at..).unwrap_or_default();
        let from_blocks = count.min(written.len());
        buffer[..from_blocks].copy_from_slice(&written[..from_blocks]);
        buffer[from_blocks..count].fill(0);
        count
    }
}

#[derive(Debug, Default)]
struct Inode {
    /// The content returned by reads.
    content: Content,
    /// The content that is certain to survive a power loss.
    durable: Content,
    /// The changes since then, in order.
    changes: Vec<Change>,
    /// The end of each writeback, in order.
    writebacks: Vec<u64>,
    /// Whether the file is not in the page cache. Reset by the next read.
    is_cold: bool,
    /// Whether reads fail.
    is_broken: bool,
    /// Whether the file cannot be opened.
    is_forbidden: bool,
}

type SharedInode = Arc<Mutex<Inode>>;

/// Files by their paths. A comparison of [`Path`]s takes much longer than one of their text.
type Files = BTreeMap<OsString, SharedInode>;

/// What the paths of everything in a folder begin with.
fn prefix(folder: &Path) -> OsString {
    let mut prefix = folder.as_os_str().as_bytes().to_vec();
    if prefix.last() != Some(&b'/') {
        prefix.push(b'/');
    }
    OsString::from_vec(prefix)
}

/// The name of an entry of the folder with this prefix. `None` for what is in its subfolders.
fn name_after<'a>(prefix: &OsStr, path: &'a OsStr) -> Option<&'a OsStr> {
    let name = path.as_bytes().strip_prefix(prefix.as_bytes())?;
    (!name.is_empty() && !name.contains(&b'/')).then(|| OsStr::from_bytes(name))
}

/// The files in the folder with this prefix, without those in its subfolders.
fn files_in<'a>(
    files: &'a Files,
    prefix: &'a OsStr,
) -> impl Iterator<Item = (&'a OsString, &'a SharedInode)> {
    files
        .range::<OsStr, _>((Bound::Included(prefix), Bound::Unbounded))
        .take_while(|(path, _)| path.as_bytes().starts_with(prefix.as_bytes()))
        .filter(|(path, _)| name_after(prefix, path).is_some())
}

/// Makes the folder with this prefix contain the same files in `to` as in `from`.
fn copy_names(from: &Files, to: &mut Files, prefix: &OsStr) {
    let gone: Vec<_> = files_in(to, prefix)
        .map(|(path, _)| path)
        .filter(|path| !from.contains_key(*path))
        .cloned()
        .collect();
    for path in &gone {
        to.remove(path);
    }

    to.extend(files_in(from, prefix).map(|(path, inode)| (path.clone(), Arc::clone(inode))));
}

#[derive(Debug, Default)]
struct State {
    files: Files,
    durable_files: Files,
    directories: BTreeSet<OsString>,
    locks: BTreeSet<PathBuf>,
    /// The number of power losses. Files opened before the last one are no longer usable.
    life: u64,
    capacity_bytes: Option<usize>,
    open_files_max: Option<usize>,
    /// How many more changes succeed.
    changes_left: Option<u64>,
    /// Every open file holds a clone.
    open_files: Arc<()>,
}

impl State {
    /// Counts a change to a file or name, unless the disk has failed.
    fn change(&mut self) -> io::Result<()> {
        match &mut self.changes_left {
            Some(0) => return Err(Errno::IO.into()),
            Some(left) => *left -= 1,
            None => {}
        }

        Ok(())
    }

    /// The number of bytes written to files. Holes at their ends use no space.
    fn used_bytes(&self) -> usize {
        self.files
            .values()
            .map(|inode| inode.lock().content.blocks.len())
            .sum()
    }

    /// The free space in bytes.
    fn room(&self) -> usize {
        self.capacity_bytes.map_or(usize::MAX, |capacity| {
            capacity.saturating_sub(self.used_bytes())
        })
    }
}

/// An in-memory disk driven by a seed.
#[derive(Debug)]
pub struct SimulatedDisk {
    state: Arc<Mutex<State>>,
    randomness: SeededRandomness,
}

impl SimulatedDisk {
    /// Creates an empty disk.
    #[must_use]
    pub fn new(seed: u64) -> Arc<Self> {
        Arc::new(Self {
            state: Arc::default(),
            randomness: SeededRandomness::new(seed),
        })
    }

    /// Simulates a power loss. Unsynced data is lost from a seeded point on, and the write at that point is torn.
    /// Unsynced names may be lost, locks are released, and open files are no longer usable.
    pub fn power_loss(&self) {
        self.lose_power(Self::keep_prefix);
    }

    /// Like [`Self::power_loss`], but each unsynced sector and the size of each file may survive or not, because the
    /// kernel writes them in any order.
    pub fn power_loss_in_any_order(&self) {
        self.lose_power(Self::keep_sectors);
    }

    /// `surviving` returns what is left of a file.
    fn lose_power(&self, surviving: fn(&Self, &Inode) -> Content) {
        let mut state = self.state.lock();
        state.life += 1;
        state.locks.clear();

        let State {
            files,
            durable_files,
            ..
        } = &mut *state;
        let parents: BTreeSet<PathBuf> = files
            .keys()
            .chain(durable_files.keys())
            .filter_map(|path| Path::new(path).parent().map(Path::to_owned))
            .collect();

        for parent in parents {
            if !self.randomness.next().is_multiple_of(2) {
                // The names in the folder revert to the last synced state.
                copy_names(durable_files, files, &prefix(&parent));
            }
        }

        state.durable_files = state.files.clone();

        for inode in state.files.values() {
            let mut inode = inode.lock();
            let content = surviving(self, &inode);

            inode.changes.clear();
            inode.content = content.clone();
            inode.durable = content;
        }
    }

    fn number_below(&self, bound: usize) -> usize {
        usize::try_from(self.randomness.next()).unwrap_or(0) % bound
    }

    fn keep_prefix(&self, inode: &Inode) -> Content {
        let mut content = inode.durable.clone();
        let kept = self.number_below(inode.changes.len() + 1);
        for change in &inode.changes[..kept] {
            change.apply(&mut content);
        }

        if let Some(Change::Write { position, bytes }) = inode.changes.get(kept) {
            let torn = Change::Write {
                position: *position,
                bytes: bytes[..self.number_below(bytes.len() + 1)].to_vec(),
            };
            torn.apply(&mut content);
        }

        content
    }

    fn keep_sectors(&self, inode: &Inode) -> Content {
        let versions = [&inode.durable, &inode.content];
        let size = versions[self.number_below(2)].size;

        let written_bytes = versions[0].blocks.len().max(versions[1].blocks.len());

        let mut blocks = vec![0; size.min(written_bytes)];
        for (index, sector) in blocks.chunks_mut(SECTOR_BYTES).enumerate() {
            versions[self.number_below(2)].read(sector, index * SECTOR_BYTES);
        }

        Content { blocks, size }
    }

    /// Returns a disk with the present content of this one, as a snapshot of a virtual machine has it.
    #[must_use]
    pub fn snapshot(&self) -> Arc<Self> {
        let state = self.state.lock();

        let copy = |inode: &SharedInode| {
            let content = inode.lock().content.clone();
            Arc::new(Mutex::new(Inode {
                durable: content.clone(),
                content,
                ..Inode::default()
            }))
        };

        let files: Files = state
            .files
            .iter()
            .map(|(path, inode)| (path.clone(), copy(inode)))
            .collect();

        let directories = state.directories.clone();
        let state = State {
            durable_files: files.clone(),
            files,
            directories,
            ..State::default()
        };

        Arc::new(Self {
            state: Arc::new(Mutex::new(state)),
            randomness: SeededRandomness::new(self.randomness.next()),
        })
    }

    /// Limits the total size of all files. A full disk has no room for new files and longer
    /// names either. `None` removes the limit.
    pub fn set_capacity_bytes(&self, capacity_bytes: Option<usize>) {
        self.state.lock().capacity_bytes = capacity_bytes;
    }

    /// The number of bytes written to files.
    #[must_use]
    pub fn used_bytes(&self) -> usize {
        self.state.lock().used_bytes()
    }

    /// Makes all writes, syncs and changes of names fail after this many. `None` repairs the disk.
    pub fn fail_after(&self, changes: Option<u64>) {
        self.state.lock().changes_left = changes;
    }

    /// Limits the number of open files. `None` removes the limit.
    pub fn set_open_files_max(&self, open_files_max: Option<usize>) {
        self.state.lock().open_files_max = open_files_max;
    }

    /// Returns the number of open files.
    #[must_use]
    pub fn open_files(&self) -> usize {
        Arc::strong_count(&self.state.lock().open_files) - 1
    }

    /// Returns the end of each writeback of a file, in order.
    ///
    /// # Panics
    /// If the file does not exist.
    #[must_use]
    pub fn writebacks(&self, path: &Path) -> Vec<u64> {
        let state = self.state.lock();
        let inode = state.files.get(path.as_os_str()).expect("the file exists");
        inode.lock().writebacks.clone()
    }

    /// Makes every read of a file fail, as a damaged sector does.
    ///
    /// # Panics
    /// If the file does not exist.
    pub fn break_file(&self, path: &Path) {
        let inode = Arc::clone(
            self.state
                .lock()
                .files
                .get(path.as_os_str())
                .expect("the file exists"),
        );

        inode.lock().is_broken = true;
    }

    /// Takes the permissions of a file away, or gives them back. Those who have opened it can go on.
    ///
    /// # Panics
    /// If the file does not exist.
    pub fn set_forbidden(&self, path: &Path, is_forbidden: bool) {
        let state = self.state.lock();
        let inode = state.files.get(path.as_os_str()).expect("the file exists");
        inode.lock().is_forbidden = is_forbidden;
    }

    /// Drops the page cache: the next read of each file has to wait.
    pub fn drop_memory(&self) {
        self.state
            .lock()
            .files
            .values()
            .for_each(|inode| inode.lock().is_cold = true);
    }

    /// Flips one bit in a file, as a failing disk may do.
    ///
    /// # Panics
    /// If the file or the byte does not exist.
    pub fn flip_bit(&self, path: &Path, position: usize) {
        let inode = Arc::clone(
            self.state
                .lock()
                .files
                .get(path.as_os_str())
                .expect("the file exists"),
        );

        let mut inode = inode.lock();
        inode.content.blocks[position] ^= 1;
        inode.durable = inode.content.clone();
        inode.changes.clear();
    }
}

#[derive(Debug)]
struct SimulatedFile {
    inode: SharedInode,
    state: Arc<Mutex<State>>,
    life: u64,
    is_writable: bool,
    _open: Arc<()>,
}

impl SimulatedFile {
    fn writable(&self) -> io::Result<()> {
        self.alive()?;
        if self.is_writable {
            self.state.lock().change()
        } else {
            Err(Errno::BADF.into())
        }
    }

    fn alive(&self) -> io::Result<()> {
        if self.state.lock().life == self.life {
            Ok(())
        } else {
            Err(io::Error::other("the power was lost"))
        }
    }
}

fn position(position: u64) -> usize {
    usize::try_from(position).expect("simulated files fit in memory")
}

impl DiskFile for SimulatedFile {
    fn write_vectored_at(&self, parts: &[IoSlice<'_>], at: u64) -> io::Result<()> {
        self.writable()?;

        let mut bytes: Vec<u8> = parts.iter().flat_map(|part| part.iter().copied()).collect();
        let room = self.state.lock().room();
        let mut inode = self.inode.lock();
        let growth = (position(at) + bytes.len()).saturating_sub(inode.content.blocks.len());
        let missing = growth.saturating_sub(room);

        // A disk that fills up still writes the part that fits.
        bytes.truncate(bytes.len().saturating_sub(missing));

        let change = Change::Write {
            position: position(at),
            bytes,
        };
        change.apply(&mut inode.content);
        inode.changes.push(change);

        if missing > 0 {
            Err(io::ErrorKind::StorageFull.into())
        } else {
            Ok(())
        }
    }

    fn read_at(&self, buffer: &mut [u8], at: u64) -> io::Result<usize> {
        self.alive()?;

        let mut inode = self.inode.lock();
        if inode.is_broken {
            return Err(Errno::IO.into());
        }

        inode.is_cold = false;
        Ok(inode.content.read(buffer, position(at)))
    }

    fn read_in_memory(&self, buffer: &mut [u8], at: u64) -> io::Result<usize> {
        if self.inode.lock().is_cold {
            Err(io::ErrorKind::WouldBlock.into())
        } else {
            self.read_at(buffer, at)
        }
    }

    fn sync(&self) -> io::Result<()> {
        self.alive()?;
        self.state.lock().change()?;

        let Inode {
            durable, changes, ..
        } = &mut *self.inode.lock();
        changes.drain(..).for_each(|change| change.apply(durable));

        Ok(())
    }

    fn write_back(&self, positions: Range<u64>) -> io::Result<()> {
        self.alive()?;
        self.state.lock().change()?;
        self.inode.lock().writebacks.push(positions.end);
        Ok(())
    }

    fn size_bytes(&self) -> io::Result<u64> {
        self.alive()?;
        Ok(self.inode.lock().content.size as u64)
    }

    fn set_size(&self, size_bytes: u64) -> io::Result<()> {
        self.writable()?;
        let mut inode = self.inode.lock();
        let change = Change::SetSize(position(size_bytes));
        change.apply(&mut inode.content);
        inode.changes.push(change);
        Ok(())
    }

    fn reserve(&self, _from: u64, _to: u64) -> io::Result<()> {
        self.alive()
    }

    fn is_in_memory(&self, _: u64, _: usize) -> bool {
        !self.inode.lock().is_cold
    }

    fn load(&self, at: u64, size_bytes: usize) -> io::Result<()> {
        let read = self.read_at(&mut vec![0; size_bytes], at)?;
        if read < size_bytes {
            Err(io::ErrorKind::UnexpectedEof.into())
        } else {
            Ok(())
        }
    }

    fn region_fd(&self) -> Option<BorrowedFd<'_>> {
        None
    }
}

#[derive(Debug)]
struct SimulatedLock {
    state: Arc<Mutex<State>>,
    path: PathBuf,
    life: u64,
}

impl DiskLock for SimulatedLock {}

impl Drop for SimulatedLock {
    fn drop(&mut self) {
        let mut state = self.state.lock();
        if state.life == self.life {
            state.locks.remove(&self.path);
        }
    }
}

impl Disk for SimulatedDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let mut state = self.state.lock();
        if state
            .open_files_max
            .is_some_and(|max| Arc::strong_count(&state.open_files) > max)
        {
            return Err(Errno::MFILE.into());
        }

        let existing = state.files.get(path.as_os_str()).cloned();
        let inode = match (existing, mode) {
            (Some(_), OpenMode::CreateNew) => return Err(io::ErrorKind::AlreadyExists.into()),
            (Some(inode), _) if inode.lock().is_forbidden => {
                return Err(io::ErrorKind::PermissionDenied.into());
            }
            (Some(inode), _) => inode,
            (None, OpenMode::Read | OpenMode::ReadWrite) => {
                return Err(io::ErrorKind::NotFound.into());
            }
            (None, OpenMode::CreateOrOpen | OpenMode::CreateNew) => {
                if path
                    .parent()
                    .is_some_and(|parent| !state.directories.contains(parent.as_os_str()))
                {
                    return Err(io::ErrorKind::NotFound.into());
                }

                state.change()?;

                if state.room() == 0 {
                    return Err(io::ErrorKind::StorageFull.into());
                }

                let inode = SharedInode::default();
                state.files.insert(path.into(), Arc::clone(&inode));
                inode
            }
        };

        let _open = Arc::clone(&state.open_files);
        let is_writable = mode != OpenMode::Read;
        Ok(Arc::new(SimulatedFile {
            inode,
            state: Arc::clone(&self.state),
            life: state.life,
            is_writable,
            _open,
        }))
    }

    fn create_directories(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        for ancestor in path.ancestors() {
            state.directories.insert(ancestor.into());
        }

        Ok(())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        let from = from.as_os_str();
        let to = to.as_os_str();

        if state.files.contains_key(from) {
            state.change()?;
        }

        if to.len() > from.len() && state.room() == 0 {
            return Err(io::ErrorKind::StorageFull.into());
        }
        if let Some(inode) = state.files.remove(from) {
            state.files.insert(to.to_owned(), inode);
            return Ok(());
        }

        if !state.directories.contains(from) {
            return Err(io::ErrorKind::NotFound.into());
        }

        // Renaming a folder moves everything in it, durable or not, because only the folder's own name changes.
        let moved = |path: &OsString| match path.as_bytes().strip_prefix(from.as_bytes()) {
            Some(rest) if rest.first().is_none_or(|next| *next == b'/') => {
                OsString::from_vec([to.as_bytes(), rest].concat())
            }
            _ => path.clone(),
        };

        state.directories = state.directories.iter().map(moved).collect();

        let remap = |files: &Files| {
            files
                .iter()
                .map(|(path, inode)| (moved(path), Arc::clone(inode)))
                .collect()
        };

        state.files = remap(&state.files);
        state.durable_files = remap(&state.durable_files);
        Ok(())
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        state.change()?;
        state
            .files
            .remove(path.as_os_str())
            .map(drop)
            .ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn remove_directory_all(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        let prefix = prefix(path);
        let is_outside = |entry: &OsString| {
            entry != path.as_os_str() && !entry.as_bytes().starts_with(prefix.as_bytes())
        };
        state.files.retain(|file, _| is_outside(file));
        state.durable_files.retain(|file, _| is_outside(file));
        state.directories.retain(is_outside);

        Ok(())
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirectoryEntry>> {
        let state = self.state.lock();
        let without_slash = path.components().as_path();
        if !state.directories.contains(without_slash.as_os_str()) {
            return Err(io::ErrorKind::NotFound.into());
        }

        let prefix = prefix(path);
        let entry = |(path, is_directory): (&OsString, bool)| {
            let name = name_after(&prefix, path)?.to_str()?.to_owned();
            Some(DirectoryEntry { name, is_directory })
        };

        let files = files_in(&state.files, &prefix).map(|(path, _)| (path, false));
        let directories = state.directories.iter().map(|path| (path, true));
        let mut entries: Vec<_> = files.chain(directories).filter_map(entry).collect();
        entries.sort_by(|a, b| a.name.cmp(&b.name));

        Ok(entries)
    }

    fn facts(&self, path: &Path) -> io::Result<Option<FileFacts>> {
        let state = self.state.lock();
        if let Some(inode) = state.files.get(path.as_os_str()) {
            let size_bytes = inode.lock().content.size as u64;
            return Ok(Some(FileFacts {
                size_bytes,
                modified_ms: 0,
                is_directory: false,
            }));
        }

        Ok(state
            .directories
            .contains(path.as_os_str())
            .then_some(FileFacts {
                size_bytes: 0,
                modified_ms: 0,
                is_directory: true,
            }))
    }

    fn space(&self, _path: &Path) -> io::Result<DiskSpace> {
        let state = self.state.lock();
        let total_bytes = state
            .capacity_bytes
            .map_or(TOTAL_BYTES, |capacity| capacity as u64);

        Ok(DiskSpace {
            total_bytes,
            usable_bytes: total_bytes.saturating_sub(state.used_bytes() as u64),
        })
    }

    fn absolute(&self, path: &Path) -> io::Result<PathBuf> {
        Ok(Path::new("/").join(path))
    }

    fn open_files_max(&self) -> Option<usize> {
        self.state.lock().open_files_max
    }

    fn sync_directory(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        state.change()?;

        let State {
            files,
            durable_files,
            ..
        } = &mut *state;
        copy_names(files, durable_files, &prefix(path));

        Ok(())
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        let mut state = self.state.lock();
        if !state.locks.insert(path.to_owned()) {
            return Err(io::ErrorKind::WouldBlock.into());
        }

        Ok(Box::new(SimulatedLock {
            state: Arc::clone(&self.state),
            path: path.to_owned(),
            life: state.life,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn power_loss_keeps_synced_bytes_and_a_torn_prefix_of_unsynced_ones() {
        for seed in 0..200 {
            let disk = SimulatedDisk::new(seed);
            disk.create_directories(Path::new("/d")).unwrap();

            let file = disk.open(Path::new("/d/f"), OpenMode::CreateNew).unwrap();
            file.write_vectored_at(&[IoSlice::new(b"durable")], 0)
                .unwrap();
            file.sync().unwrap();
            disk.sync_directory(Path::new("/d")).unwrap();

            file.write_vectored_at(&[IoSlice::new(b"lost?")], 7)
                .unwrap();
            disk.power_loss();
            assert!(
                file.sync().is_err(),
                "files opened before the power loss are unusable"
            );

            let bytes = disk.read_to_end(Path::new("/d/f")).unwrap();
            assert!(
                b"durablelost?".starts_with(&bytes[..]) && bytes.len() >= 7,
                "seed {seed}: {bytes:?}"
            );
        }
    }

    #[test]
    fn power_loss_in_any_order_can_keep_a_later_sector_without_an_earlier_one() {
        let mut outcomes = BTreeSet::new();
        for seed in 0..100 {
            let disk = SimulatedDisk::new(seed);
            disk.create_directories(Path::new("/d")).unwrap();
            disk.replace_file(Path::new("/d/f"), &[1; 2 * SECTOR_BYTES])
                .unwrap();

            let file = disk.open(Path::new("/d/f"), OpenMode::ReadWrite).unwrap();
            file.write_vectored_at(&[IoSlice::new(&[2; 2 * SECTOR_BYTES])], 0)
                .unwrap();
            disk.power_loss_in_any_order();

            let bytes = disk.read_to_end(Path::new("/d/f")).unwrap();
            outcomes.insert([bytes[0], bytes[SECTOR_BYTES]]);
        }

        assert_eq!(outcomes, [[1, 1], [1, 2], [2, 1], [2, 2]].into());
    }

    #[test]
    fn names_may_be_lost_until_the_folder_is_synced() {
        let lost = (0..100)
            .filter(|seed| {
                let disk = SimulatedDisk::new(*seed);
                disk.create_directories(Path::new("/d")).unwrap();
                disk.open(Path::new("/d/f"), OpenMode::CreateNew)
                    .unwrap()
                    .sync()
                    .unwrap();
                disk.power_loss();

                disk.facts(Path::new("/d/f")).unwrap().is_none()
            })
            .count();

        assert!((1..100).contains(&lost));
    }

    #[test]
    fn writes_beyond_the_capacity_fail() {
        let disk = SimulatedDisk::new(1);
        disk.create_directories(Path::new("/")).unwrap();
        disk.set_capacity_bytes(Some(4));

        let file = disk.open(Path::new("/f"), OpenMode::CreateNew).unwrap();
        file.write_vectored_at(&[IoSlice::new(b"1234")], 0).unwrap();

        let error = file
            .write_vectored_at(&[IoSlice::new(b"5")], 4)
            .unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
        assert_eq!(
            disk.open(Path::new("/g"), OpenMode::CreateNew)
                .unwrap_err()
                .kind(),
            io::ErrorKind::StorageFull
        );
        assert_eq!(
            disk.space(Path::new("/")).unwrap(),
            DiskSpace {
                total_bytes: 4,
                usable_bytes: 0
            }
        );
    }
}
