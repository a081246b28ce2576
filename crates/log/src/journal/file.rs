//! The two files of a journal, which the generations use in turn.
//!
//! A group only overwrites blocks that the file has already. Its sync then changes no metadata of the file system, and
//! cannot run out of space.

use std::io;
use std::path::Path;
use std::sync::Arc;

use dohle_seams::{Disk, DiskFile, Fault, OpenMode};

use super::format::{
    BLOCK_BYTES, Entry, GROUP_BYTES_MAX, GenerationId, GroupBuilder, GroupHeader, HEADER_BYTES,
};
use crate::flush::lost;

/// Kafka would take a folder for a partition, and ignores files.
const NAMES: [&str; 2] = ["journal.0", "journal.1"];
/// A checkpoint costs a sync for each log, so a file should last for many seconds.
const FILE_BYTES_MAX: u64 = 128 << 20;
/// Each file takes at most this part of a small disk.
const DISK_SHARE: u64 = 100;
/// A file grows by this much when it has to. Larger steps would show in the latency of the group that waits for them.
const GROWTH_BYTES: u64 = 256 << 10;
const BLOCK: u64 = BLOCK_BYTES as u64;

/// The files, open for writing.
#[derive(Debug)]
pub(super) struct JournalFiles {
    files: [GrowingFile; 2],
    salt: u64,
    /// Whether a write has failed. Nobody knows what the files hold then, so they stay as they are.
    has_failed: bool,
}

#[derive(Debug)]
struct GrowingFile {
    file: Arc<dyn DiskFile>,
    size_bytes: u64,
    size_bytes_max: u64,
}

impl JournalFiles {
    /// Opens the files, and creates them if needed. Blocks.
    pub(super) fn open(disk: &dyn Disk, directory: &Path, salt: u64) -> io::Result<Self> {
        let size_bytes_max = match disk.space(directory)?.total_bytes {
            // Some file systems do not know their size.
            0 => FILE_BYTES_MAX,
            total_bytes => FILE_BYTES_MAX.min(total_bytes / DISK_SHARE),
        };

        let open = |name: &str| -> io::Result<GrowingFile> {
            let file = disk.open(&directory.join(name), OpenMode::CreateOrOpen)?;
            Ok(GrowingFile {
                size_bytes: whole_blocks(file.size_bytes()?),
                size_bytes_max: whole_blocks(size_bytes_max),
                file,
            })
        };
        let files = [open(NAMES[0])?, open(NAMES[1])?];
        disk.sync_directory(directory)?;

        Ok(Self {
            files,
            salt,
            has_failed: false,
        })
    }

    /// Writes a group durably at `position` in the file of a generation. Returns the position of the next group, or
    /// `None` if the file has no room. Blocks.
    pub(super) fn append(
        &mut self,
        generation: u64,
        position: u64,
        group: &mut GroupBuilder,
    ) -> io::Result<Option<u64>> {
        let bytes = group.seal(GenerationId {
            number: generation,
            salt: self.salt,
        });
        let end = position + bytes.len().next_multiple_of(BLOCK_BYTES) as u64;

        self.change(generation, |growing| {
            if !growing.grow_to(end)? {
                return Ok(None);
            }

            write_durably(&*growing.file, bytes, position)?;
            Ok(Some(end))
        })
    }

    /// Makes the file of a generation empty, whose groups end at `end`. The bytes behind them are those of earlier
    /// generations, and go, because their records may have been erased since. Blocks.
    pub(super) fn clear(&mut self, generation: u64, end: u64) -> io::Result<()> {
        self.change(generation, |growing| {
            growing.shrink_to(end)?;
            clear(&*growing.file)
        })
    }

    /// Removes all bytes from both files, which must be empty. Blocks.
    pub(super) fn erase(&mut self) -> io::Result<()> {
        (0..2).try_for_each(|generation| self.change(generation, |growing| growing.shrink_to(0)))
    }

    fn change<T>(
        &mut self,
        generation: u64,
        change: impl FnOnce(&mut GrowingFile) -> io::Result<T>,
    ) -> io::Result<T> {
        if self.has_failed {
            return Err(io::Error::other(
                "an earlier write of the journal has failed",
            ));
        }

        let changed = change(&mut self.files[usize::from(generation % 2 == 1)]);
        self.has_failed = changed.is_err();
        changed
    }
}

/// Removes the empty files that an earlier process has left. Blocks.
pub(super) fn remove_files(disk: &dyn Disk, directory: &Path) -> io::Result<()> {
    for name in NAMES {
        let path = directory.join(name);
        if disk.facts(&path)?.is_some() {
            disk.remove_file(&path)?;
        }
    }

    Ok(())
}

impl GrowingFile {
    fn shrink_to(&mut self, end: u64) -> io::Result<()> {
        if end < self.size_bytes {
            self.file.set_size(end).map_err(lost)?;
            self.size_bytes = end;
        }

        Ok(())
    }

    /// Returns false if the limit or a full disk keeps the file from reaching `end`.
    fn grow_to(&mut self, end: u64) -> io::Result<bool> {
        if end <= self.size_bytes {
            return Ok(true);
        }
        if end > self.size_bytes_max {
            return Ok(false);
        }

        let size_bytes = end.next_multiple_of(GROWTH_BYTES).min(self.size_bytes_max);
        let zeros =
            vec![0; usize::try_from(size_bytes - self.size_bytes).map_err(io::Error::other)?];

        // The sync of the group covers this write.
        match self.file.write_blocks(&zeros, self.size_bytes) {
            Ok(()) => {
                self.size_bytes = size_bytes;
                Ok(true)
            }
            Err(error) if Fault::of(&error) == Fault::Shortage => {
                self.file.set_size(self.size_bytes).map_err(lost)?;
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }
}

fn whole_blocks(size_bytes: u64) -> u64 {
    size_bytes - size_bytes % BLOCK
}

fn write_durably(file: &dyn DiskFile, bytes: &[u8], position: u64) -> io::Result<()> {
    file.write_blocks(bytes, position)
        .and_then(|()| file.sync())
        .map_err(lost)
}

/// Without its first group, a file has no generation, and none of its other groups counts.
fn clear(file: &dyn DiskFile) -> io::Result<()> {
    write_durably(file, &[0; BLOCK_BYTES], 0)
}

/// A file in which an earlier process has left groups.
#[derive(Debug)]
pub(super) struct StoredGeneration {
    name: &'static str,
    file: Arc<dyn DiskFile>,
    id: GenerationId,
}

/// The place of an entry in the whole journal: its generation, and the position of its group. A reset has a group of
/// its own.
pub(super) type Place = (u64, u64);

impl StoredGeneration {
    /// Returns the generations in a log directory, oldest first. Blocks.
    pub(super) fn all_in(disk: &dyn Disk, directory: &Path) -> io::Result<Vec<Self>> {
        let mut generations = Vec::new();
        for name in NAMES {
            let file = match disk.open(&directory.join(name), OpenMode::Read) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                file => file?,
            };

            if let Some((header, _)) = read_group(&*file, 0, None)? {
                let id = header.generation;
                generations.push(Self { name, file, id });
            }
        }

        generations.sort_by_key(|generation| generation.id.number);
        Ok(generations)
    }

    /// Calls `visit` with all entries in their order. Returns whether a group is damaged that was once complete, as a
    /// later one shows. Any other bad group is the end of the generation. Blocks.
    pub(super) fn visit(
        &self,
        mut visit: impl FnMut(Place, Entry<'_>) -> io::Result<()>,
    ) -> io::Result<bool> {
        let mut is_damaged = false;
        let mut end = 0;
        let mut position = 0;

        while position <= end + GROUP_BYTES_MAX as u64 {
            let Some((header, group)) = read_group(&*self.file, position, Some(self.id))? else {
                position += BLOCK;
                continue;
            };

            for entry in header.entries(&group)? {
                visit((self.id.number, position), entry)?;
            }

            is_damaged |= position > end;
            end = position + group.len().next_multiple_of(BLOCK_BYTES) as u64;
            position = end;
        }

        Ok(is_damaged)
    }

    /// Makes the file empty. Blocks.
    pub(super) fn clear(&self, disk: &dyn Disk, directory: &Path) -> io::Result<()> {
        clear(&*disk.open(&directory.join(self.name), OpenMode::ReadWrite)?)
    }
}

/// Returns the intact group at `position`, if there is one, and if it belongs to the `wanted` generation.
fn read_group(
    file: &dyn DiskFile,
    position: u64,
    wanted: Option<GenerationId>,
) -> io::Result<Option<(GroupHeader, Vec<u8>)>> {
    let header = GroupHeader::decode(&file.read_region(position, HEADER_BYTES)?);
    let Some(header) = header.filter(|header| wanted.is_none_or(|id| id == header.generation))
    else {
        return Ok(None);
    };

    let group = file.read_region(position, header.size_bytes)?;
    Ok(header.matches(&group).then_some((header, group)))
}
