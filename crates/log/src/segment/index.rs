//! The offset and time index of a segment, `.index` and `.timeindex` in Kafka's format.
//!
//! The entries of an active segment are kept in memory and written to the files in groups. After a crash, the files are
//! rebuilt from the batches. The entries of a sealed segment are looked up in the files, so that memory does not grow
//! with the log.

use std::io::{self, IoSlice};
use std::path::PathBuf;
use std::sync::Arc;

use dohle_model::Offset;
use dohle_seams::{DiskFile, OpenMode};

use crate::folder::{FileRole, Folder};
use crate::waiting::Waiting;

pub(crate) const OFFSET_ENTRY_BYTES: usize = 8;
pub(crate) const TIME_ENTRY_BYTES: usize = 12;
/// The maximum number of unwritten entries while the segment is active.
const UNWRITTEN_MAX: usize = 64;
/// A binary search in a file reads the final range of this size at once.
const SEARCH_BLOCK_BYTES: usize = 2048;

/// An entry of the offset index: the last offset of a batch relative to the base offset, and the position of that
/// batch.
pub(crate) type OffsetEntry = (u32, u32);
/// An entry of the time index: the largest timestamp so far, and the last offset of its batch relative to the base
/// offset.
pub(crate) type TimeEntry = (i64, u32);

#[derive(Debug)]
enum Entries {
    /// The entries of an active segment, both in ascending order.
    Memory {
        offsets: Vec<OffsetEntry>,
        times: Vec<TimeEntry>,
        written_offsets: usize,
        written_times: usize,
    },
    /// The entries of a sealed segment.
    Files {
        offset_count: usize,
        time_count: usize,
        last_time: Option<TimeEntry>,
    },
}

/// The indexes of a segment.
#[derive(Debug)]
pub(crate) struct SegmentIndex {
    folder: Arc<Folder>,
    base_offset: Offset,
    role: FileRole,
    entries: Entries,
}

impl SegmentIndex {
    /// Creates empty indexes for a new or recovered segment, and discards the content of existing files.
    pub(crate) fn create(
        folder: &Arc<Folder>,
        base_offset: Offset,
        size_bytes: usize,
        role: FileRole,
    ) -> io::Result<Self> {
        let entries = Entries::Memory {
            offsets: Vec::new(),
            times: Vec::new(),
            written_offsets: 0,
            written_times: 0,
        };

        let index = Self {
            folder: Arc::clone(folder),
            base_offset,
            role,
            entries,
        };

        index.set_sizes(0, 0)?;
        index.preallocate(size_bytes)?;
        Ok(index)
    }

    /// Opens the indexes of a sealed segment of `log_size_bytes`. Returns `None` if the files are invalid and must be
    /// rebuilt.
    pub(crate) fn open_sealed(
        folder: &Arc<Folder>,
        base_offset: Offset,
        log_size_bytes: u64,
    ) -> io::Result<Option<Self>> {
        let mut index = Self {
            folder: Arc::clone(folder),
            base_offset,
            role: FileRole::Current,
            entries: Entries::Files {
                offset_count: 0,
                time_count: 0,
                last_time: None,
            },
        };

        let offset_bytes = size_of(folder, &index.offset_path())?;
        let time_bytes = size_of(folder, &index.time_path())?;
        let (Some(offset_bytes), Some(time_bytes)) = (offset_bytes, time_bytes) else {
            return Ok(None);
        };

        if !offset_bytes.is_multiple_of(OFFSET_ENTRY_BYTES)
            || !time_bytes.is_multiple_of(TIME_ENTRY_BYTES)
        {
            return Ok(None);
        }

        let offset_count = offset_bytes / OFFSET_ENTRY_BYTES;
        let time_count = time_bytes / TIME_ENTRY_BYTES;

        if offset_count > 0 {
            let file = index.open(&index.offset_path())?;
            let last = entry_at::<OFFSET_ENTRY_BYTES>(&*file, Waiting::ForDisk, offset_count - 1)?;
            let (offset, position) = offset_entry(&last);
            if offset == 0 || position == 0 || u64::from(position) >= log_size_bytes {
                return Ok(None);
            }
        }

        let mut last_time = None;
        if time_count > 0 {
            let file = index.open(&index.time_path())?;
            let read = |at| entry_at::<TIME_ENTRY_BYTES>(&*file, Waiting::ForDisk, at);
            let first = time_entry(&read(0)?);
            let last = time_entry(&read(time_count - 1)?);
            if time_count > 1 && last <= first {
                return Ok(None);
            }

            last_time = Some(last);
        }

        index.entries = Entries::Files {
            offset_count,
            time_count,
            last_time,
        };

        Ok(Some(index))
    }

    fn offset_path(&self) -> PathBuf {
        self.folder.file_as(self.base_offset, "index", self.role)
    }

    fn time_path(&self) -> PathBuf {
        self.folder
            .file_as(self.base_offset, "timeindex", self.role)
    }

    /// Records that the folder was renamed.
    pub(crate) fn set_folder(&mut self, folder: &Arc<Folder>) {
        self.folder = Arc::clone(folder);
    }

    /// Records that the files were renamed.
    pub(crate) fn set_role(&mut self, role: FileRole) {
        self.role = role;
    }

    /// The numbers of offset and time entries.
    fn counts(&self) -> (usize, usize) {
        match &self.entries {
            Entries::Memory { offsets, times, .. } => (offsets.len(), times.len()),
            Entries::Files {
                offset_count,
                time_count,
                ..
            } => (*offset_count, *time_count),
        }
    }

    /// Returns the size of the larger index in bytes.
    pub(crate) fn size_bytes(&self) -> usize {
        let (offset_count, time_count) = self.counts();
        (offset_count * OFFSET_ENTRY_BYTES).max(time_count * TIME_ENTRY_BYTES)
    }

    fn open(&self, path: &std::path::Path) -> io::Result<Arc<dyn DiskFile>> {
        self.folder.disk.open(path, OpenMode::CreateOrOpen)
    }

    fn set_sizes(&self, offset_bytes: usize, time_bytes: usize) -> io::Result<()> {
        self.open(&self.offset_path())?
            .set_size(offset_bytes as u64)?;
        self.open(&self.time_path())?.set_size(time_bytes as u64)
    }

    /// Extends the files to their maximum size, as Kafka does for the active segment. The holes use no disk blocks.
    /// Entries that exist are kept, even if the maximum is smaller now.
    fn preallocate(&self, size_bytes: usize) -> io::Result<()> {
        let (offset_count, time_count) = self.counts();
        let round = |entry: usize, count: usize| (size_bytes / entry).max(count) * entry;
        self.set_sizes(
            round(OFFSET_ENTRY_BYTES, offset_count),
            round(TIME_ENTRY_BYTES, time_count),
        )
    }

    /// Prepares the indexes for more entries: reads the existing ones and extends the files. Returns `None` if the
    /// entries are not in order and must be rebuilt.
    pub(crate) fn unseal(&mut self, size_bytes: usize) -> io::Result<Option<()>> {
        if let Entries::Files {
            offset_count,
            time_count,
            ..
        } = self.entries
        {
            let bytes = self
                .open(&self.offset_path())?
                .read_region(0, offset_count * OFFSET_ENTRY_BYTES)?;
            let offsets: Vec<_> = bytes.as_chunks().0.iter().map(offset_entry).collect();

            let bytes = self
                .open(&self.time_path())?
                .read_region(0, time_count * TIME_ENTRY_BYTES)?;
            let times: Vec<_> = bytes.as_chunks().0.iter().map(time_entry).collect();

            let grows = offsets.iter().is_sorted_by(|a, b| a.0 < b.0 && a.1 < b.1)
                && times.iter().is_sorted_by(|a, b| a.0 < b.0 && a.1 <= b.1);
            if !grows || offsets.len() < offset_count || times.len() < time_count {
                return Ok(None);
            }

            self.entries = Entries::Memory {
                written_offsets: offsets.len(),
                written_times: times.len(),
                offsets,
                times,
            };
        }

        self.preallocate(size_bytes)?;
        Ok(Some(()))
    }

    /// Whether one of the indexes has no space for another `more` entries. One time entry is reserved for the one added
    /// when the segment is sealed.
    pub(crate) fn is_full(&self, size_bytes: usize, more: usize) -> bool {
        match &self.entries {
            Entries::Memory { offsets, times, .. } => {
                offsets.len() + more >= size_bytes / OFFSET_ENTRY_BYTES
                    || times.len() + more + 1 >= size_bytes / TIME_ENTRY_BYTES
            }
            Entries::Files { .. } => true,
        }
    }

    /// Adds an offset entry.
    pub(crate) fn add_offset(&mut self, relative_offset: u32, position: u32) {
        if let Entries::Memory { offsets, .. } = &mut self.entries {
            offsets.push((relative_offset, position));
        }
    }

    /// Adds a time entry if its timestamp is larger than the last one.
    pub(crate) fn maybe_add_time(&mut self, timestamp: i64, relative_offset: u32) {
        if let Entries::Memory { times, .. } = &mut self.entries
            && timestamp >= 0
            && times.last().is_none_or(|(last, _)| *last < timestamp)
        {
            times.push((timestamp, relative_offset));
        }
    }

    /// Returns the position of the last indexed batch whose last offset is not above `relative_offset`, or 0 if there
    /// is none; and the position of the first one whose last offset is above it.
    pub(crate) fn positions_around(
        &self,
        relative_offset: u32,
        waiting: Waiting,
    ) -> io::Result<(u32, Option<u32>)> {
        let (before, after) = match &self.entries {
            Entries::Memory { offsets, .. } => {
                let after = offsets.partition_point(|(offset, _)| *offset <= relative_offset);
                (
                    after.checked_sub(1).map(|at| offsets[at]),
                    offsets.get(after).copied(),
                )
            }
            Entries::Files {
                offset_count: 0, ..
            } => (None, None),
            Entries::Files { offset_count, .. } => {
                let file = self.open_existing(&self.offset_path())?;
                let is_before = |(offset, _): &OffsetEntry| *offset <= relative_offset;
                around(&*file, waiting, *offset_count, offset_entry, is_before)?
            }
        };

        Ok((
            before.map_or(0, |(_, position)| position),
            after.map(|(_, position)| position),
        ))
    }

    /// Returns the entry of the first indexed batch at or after `position`, or `None` if there is none.
    pub(crate) fn entry_from(
        &self,
        position: u64,
        waiting: Waiting,
    ) -> io::Result<Option<OffsetEntry>> {
        let is_before = |(_, at): &OffsetEntry| u64::from(*at) < position;
        let after = match &self.entries {
            Entries::Memory { offsets, .. } => {
                offsets.get(offsets.partition_point(is_before)).copied()
            }
            Entries::Files {
                offset_count: 0, ..
            } => None,
            Entries::Files { offset_count, .. } => {
                let file = self.open_existing(&self.offset_path())?;
                around(&*file, waiting, *offset_count, offset_entry, is_before)?.1
            }
        };

        Ok(after.filter(|entry| !is_before(entry)))
    }

    /// Returns the position from which to search for the first batch with a timestamp of at least `timestamp`, and the
    /// entry that this follows from, if there is one.
    pub(crate) fn before_time(&self, timestamp: i64) -> io::Result<(u32, Option<TimeEntry>)> {
        let entry = match &self.entries {
            Entries::Memory { times, .. } => {
                let after = times.partition_point(|(time, _)| *time < timestamp);
                after.checked_sub(1).map(|at| times[at])
            }
            Entries::Files { time_count: 0, .. } => None,
            Entries::Files { time_count, .. } => {
                let file = self.open_existing(&self.time_path())?;
                let is_before = |(time, _): &TimeEntry| *time < timestamp;
                around(&*file, Waiting::ForDisk, *time_count, time_entry, is_before)?.0
            }
        };

        let position = match entry {
            Some((_, offset)) => self.positions_around(offset, Waiting::ForDisk)?.0,
            None => 0,
        };
        Ok((position, entry))
    }

    fn open_existing(&self, path: &std::path::Path) -> io::Result<Arc<dyn DiskFile>> {
        self.folder.disk.open(path, OpenMode::Read)
    }

    /// Returns the last offset entry in memory.
    pub(crate) fn last_offset(&self) -> Option<OffsetEntry> {
        match &self.entries {
            Entries::Memory { offsets, .. } => offsets.last().copied(),
            Entries::Files { .. } => None,
        }
    }

    /// Whether the segment takes no more entries.
    pub(crate) fn is_sealed(&self) -> bool {
        matches!(self.entries, Entries::Files { .. })
    }

    /// Returns the last time entry.
    pub(crate) fn last_time(&self) -> Option<TimeEntry> {
        match &self.entries {
            Entries::Memory { times, .. } => times.last().copied(),
            Entries::Files { last_time, .. } => *last_time,
        }
    }

    /// Removes the entries at or after this offset and position. The segment must be unsealed.
    pub(crate) fn truncate(&mut self, relative_offset: u32, position: u32) {
        if let Entries::Memory {
            offsets,
            times,
            written_offsets,
            written_times,
        } = &mut self.entries
        {
            offsets.retain(|(offset, at)| *offset < relative_offset && *at < position);
            times.retain(|(_, offset)| *offset < relative_offset);
            *written_offsets = 0;
            *written_times = 0;
        }
    }

    fn unwritten_offsets(&self) -> usize {
        match &self.entries {
            Entries::Memory {
                offsets,
                written_offsets,
                ..
            } => offsets.len() - written_offsets,
            Entries::Files { .. } => 0,
        }
    }

    /// Writes the unwritten entries to the files. If `all` is false, does so only if there are enough.
    pub(crate) fn write(&mut self, all: bool) -> io::Result<()> {
        // This runs after each append, so build the paths only if there is something to write.
        if !all && self.unwritten_offsets() < UNWRITTEN_MAX {
            return Ok(());
        }

        let offset_path = self.offset_path();
        let time_path = self.time_path();

        let Entries::Memory {
            offsets,
            times,
            written_offsets,
            written_times,
        } = &mut self.entries
        else {
            return Ok(());
        };

        let disk = &self.folder.disk;
        let mut bytes = Vec::new();
        for (offset, position) in &offsets[*written_offsets..] {
            bytes.extend_from_slice(&offset.to_be_bytes());
            bytes.extend_from_slice(&position.to_be_bytes());
        }

        if !bytes.is_empty() {
            disk.open(&offset_path, OpenMode::CreateOrOpen)?
                .write_vectored_at(
                    &[IoSlice::new(&bytes)],
                    (*written_offsets * OFFSET_ENTRY_BYTES) as u64,
                )?;
            *written_offsets = offsets.len();
        }

        bytes.clear();
        for (timestamp, offset) in &times[*written_times..] {
            bytes.extend_from_slice(&timestamp.to_be_bytes());
            bytes.extend_from_slice(&offset.to_be_bytes());
        }

        if !bytes.is_empty() {
            disk.open(&time_path, OpenMode::CreateOrOpen)?
                .write_vectored_at(
                    &[IoSlice::new(&bytes)],
                    (*written_times * TIME_ENTRY_BYTES) as u64,
                )?;
            *written_times = times.len();
        }

        Ok(())
    }

    /// Replaces all entries of a sealed segment.
    pub(crate) fn replace(
        &mut self,
        offsets: Vec<OffsetEntry>,
        times: Vec<TimeEntry>,
    ) -> io::Result<()> {
        // Their permissions may be what is wrong with the files.
        for path in [self.offset_path(), self.time_path()] {
            if self
                .open(&path)
                .is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
            {
                self.folder.remove_if_there(&path)?;
            }
        }

        let before = std::mem::replace(
            &mut self.entries,
            Entries::Memory {
                offsets,
                times,
                written_offsets: 0,
                written_times: 0,
            },
        );

        let sealed = self.seal();
        if sealed.is_err() {
            self.entries = before;
        }

        sealed
    }

    /// Writes all entries and truncates the files to their final size.
    pub(crate) fn seal(&mut self) -> io::Result<()> {
        self.write(true)?;

        if let Entries::Memory { offsets, times, .. } = &self.entries {
            let offset_count = offsets.len();
            let time_count = times.len();
            self.set_sizes(
                offset_count * OFFSET_ENTRY_BYTES,
                time_count * TIME_ENTRY_BYTES,
            )?;

            self.entries = Entries::Files {
                offset_count,
                time_count,
                last_time: times.last().copied(),
            };
        }

        Ok(())
    }
}

fn size_of(folder: &Folder, path: &std::path::Path) -> io::Result<Option<usize>> {
    let facts = folder.disk.facts(path)?;
    Ok(facts.and_then(|facts| usize::try_from(facts.size_bytes).ok()))
}

pub(crate) fn offset_entry(bytes: &[u8; OFFSET_ENTRY_BYTES]) -> OffsetEntry {
    let [a, b, c, d, e, f, g, h] = *bytes;
    (
        u32::from_be_bytes([a, b, c, d]),
        u32::from_be_bytes([e, f, g, h]),
    )
}

pub(crate) fn time_entry(bytes: &[u8; TIME_ENTRY_BYTES]) -> TimeEntry {
    let (timestamp, offset) = bytes.split_at(8);
    let timestamp = i64::from_be_bytes(timestamp.try_into().expect("eight bytes"));
    (
        timestamp,
        u32::from_be_bytes(offset.try_into().expect("four bytes")),
    )
}

fn entry_at<const N: usize>(
    file: &dyn DiskFile,
    waiting: Waiting,
    at: usize,
) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    if waiting.read_at(file, &mut bytes, (at * N) as u64)? < N {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(bytes)
}

/// Returns the last of `count` entries for which `holds` is true, and the first for which it is false. It must not be
/// true for any entry after one for which it is false.
fn around<const N: usize, E: Copy>(
    file: &dyn DiskFile,
    waiting: Waiting,
    count: usize,
    parse: impl Fn(&[u8; N]) -> E,
    holds: impl Fn(&E) -> bool,
) -> io::Result<(Option<E>, Option<E>)> {
    // `holds` is true for all entries before `low`, and false from `high` on.
    let mut low = 0;
    let mut high = count;
    while (high - low) * N > SEARCH_BLOCK_BYTES {
        let middle = low + (high - low) / 2;
        if holds(&parse(&entry_at(file, waiting, middle)?)) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }

    // The rest is read at once, with one entry on either side of it.
    let first = low.saturating_sub(1);
    let mut bytes = vec![0; (count.min(high + 1) - first) * N];
    let read = waiting.read_at(file, &mut bytes, (first * N) as u64)?;
    bytes.truncate(read);

    let entries: Vec<E> = bytes.as_chunks().0.iter().map(parse).collect();
    let after = entries.partition_point(holds);
    Ok((
        after.checked_sub(1).map(|at| entries[at]),
        entries.get(after).copied(),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use dohle_seams::Disk;
    use dohle_seams::simulated::SimulatedDisk;

    use crate::segment::open_files::OpenFiles;
    use std::path::Path;

    #[test]
    fn lookups_in_memory_and_in_files_return_the_same() {
        let disk = SimulatedDisk::new(1);
        disk.create_directories(Path::new("/p")).unwrap();

        let folder = Arc::new(Folder {
            open_files: OpenFiles::of(&*disk),
            disk,
            path: "/p".into(),
        });
        let mut index =
            SegmentIndex::create(&folder, Offset(100), 1 << 20, FileRole::Current).unwrap();
        for n in 1..3000 {
            index.add_offset(n * 3, n * 10);
            index.maybe_add_time(i64::from(n / 2) * 7, n * 3);
            index.write(false).unwrap();
        }

        let answers = |index: &SegmentIndex| {
            let offsets: Vec<_> = (0..9100)
                .map(|offset| index.positions_around(offset, Waiting::Never).unwrap())
                .collect();
            let times: Vec<u32> = (0..10600)
                .map(|time| index.before_time(time).unwrap().0)
                .collect();
            (offsets, times, index.last_time())
        };

        let before = answers(&index);
        assert_eq!(
            before.0[2..5],
            [(0, Some(10)), (10, Some(20)), (10, Some(20))]
        );
        assert_eq!(before.0[8996..8998], [(29980, Some(29990)), (29990, None)]);

        index.seal().unwrap();
        assert_eq!(answers(&index), before);

        let mut again = SegmentIndex::open_sealed(&folder, Offset(100), 1 << 20)
            .unwrap()
            .unwrap();
        assert_eq!(answers(&again), before);
        assert!(again.unseal(1 << 20).unwrap().is_some());
        assert_eq!(answers(&again), before);

        again.truncate(3000, 5000);
        again.seal().unwrap();
        assert_eq!(
            again.positions_around(u32::MAX, Waiting::ForDisk).unwrap(),
            (4990, None)
        );
        assert!(
            SegmentIndex::open_sealed(&folder, Offset(100), 4990)
                .unwrap()
                .is_none(),
            "the last entry points beyond the log"
        );
    }
}
