//! The start offset of each leader epoch (KIP-101), stored in `leader-epoch-checkpoint`.
//!
//! The file is replaced without a sync, and synced by the next flush of the log or checkpoint of the journal. After a
//! crash it therefore covers at least the records below the recovery point, unless a power cut has left it empty. The
//! missing epochs are taken from the batches.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dohle_model::{LeaderEpoch, Offset};
use dohle_seams::{Disk, OpenMode};

use crate::checkpoint;
use crate::flush::lost;

/// The epochs of a log, in ascending order of epoch and start offset.
#[derive(Clone, Debug)]
pub(crate) struct LeaderEpochs {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    entries: Vec<(LeaderEpoch, Offset)>,
    state: FileState,
}

/// The state of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FileState {
    /// The file does not contain the current entries.
    Stale,
    /// The file contains the current entries.
    Written,
    /// Like `Written`, and epochs have only been added since the last sync. A replay of the journal can add them again.
    Extended,
    /// The file contains the current entries and is synced.
    Synced,
}

impl LeaderEpochs {
    /// Reads the file. A missing file has no entries.
    ///
    /// # Errors
    /// Returns the disk's error, or `InvalidData` if the file is damaged.
    pub(crate) fn open(disk: Arc<dyn Disk>, directory: &Path) -> io::Result<Self> {
        let mut epochs = Self::empty(disk, directory);
        let consequence = "leader epochs are taken from the batches";
        let lines = checkpoint::read(&*epochs.disk, &epochs.path, consequence)?;

        let mut before = (-1, -1);
        for line in lines {
            let entry = line
                .split_once(' ')
                .and_then(|(epoch, start)| {
                    Some((epoch.parse::<i32>().ok()?, start.parse::<i64>().ok()?))
                })
                .filter(|(epoch, start)| *epoch > before.0 && *start >= before.1.max(0))
                .ok_or_else(|| {
                    checkpoint::malformed(&epochs.path, "epochs and offsets are not ascending")
                })?;

            before = entry;
            epochs.entries.push((LeaderEpoch(entry.0), Offset(entry.1)));
        }

        epochs.state = FileState::Synced;
        Ok(epochs)
    }

    /// Starts without epochs, regardless of the file's content.
    pub(crate) fn empty(disk: Arc<dyn Disk>, directory: &Path) -> Self {
        let path = directory.join("leader-epoch-checkpoint");
        Self {
            disk,
            path,
            entries: Vec::new(),
            state: FileState::Stale,
        }
    }

    /// Returns the epochs and their start offsets, in ascending order.
    pub(crate) fn entries(&self) -> &[(LeaderEpoch, Offset)] {
        &self.entries
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Writes the epochs to another folder.
    pub(crate) fn copy_to(&self, directory: &Path) -> io::Result<Self> {
        let mut copy = Self::empty(Arc::clone(&self.disk), directory);
        copy.entries.clone_from(&self.entries);
        copy.write()?;
        Ok(copy)
    }

    pub(crate) fn has_same_entries(&self, other: &Self) -> bool {
        self.entries == other.entries
    }

    /// Records that the folder was renamed.
    pub(crate) fn set_folder(&mut self, directory: &Path) {
        self.path = Self::empty(Arc::clone(&self.disk), directory).path;
    }

    /// Removes all epochs.
    pub(crate) fn clear(&mut self) -> io::Result<()> {
        self.entries.clear();
        self.write()
    }

    /// Replaces all epochs. Entries that do not ascend are left out.
    pub(crate) fn replace(
        &mut self,
        entries: impl Iterator<Item = (LeaderEpoch, Offset)>,
    ) -> io::Result<()> {
        self.entries = entries.collect();
        self.entries
            .dedup_by(|next, before| next.0 <= before.0 || next.1 < before.1);
        self.write()
    }

    /// Returns the file if it must be synced before the records it covers count as durable. If an earlier write failed,
    /// the file is written first.
    pub(crate) fn file_to_sync(&mut self) -> io::Result<Option<PathBuf>> {
        if self.state == FileState::Stale {
            self.write()?;
        }

        let unsynced = !self.is_synced();

        // Only flushes call this, one at a time. If a flush fails, the log directory goes offline.
        self.state = FileState::Synced;
        Ok(unsynced.then(|| self.path.clone()))
    }

    /// Whether [`Self::file_to_sync`] returns nothing.
    pub(crate) fn is_synced(&self) -> bool {
        self.state == FileState::Synced
    }

    /// Whether the batches in the journal would restore what a power cut can take from the file.
    pub(crate) fn suits_journal(&self) -> bool {
        matches!(self.state, FileState::Extended | FileState::Synced)
    }

    /// Syncs the file as it is, and its name. Blocks.
    pub(crate) fn sync_file(&self) -> io::Result<()> {
        let file = self.disk.open(&self.path, OpenMode::Read)?;
        file.sync().map_err(lost)?;

        let folder = self.path.parent().expect("the file is in a folder");
        self.disk.sync_directory(folder)
    }

    /// Notes that [`Self::sync_file`] has succeeded after `epoch` was added.
    pub(crate) fn on_extension_synced(&mut self, epoch: LeaderEpoch) {
        if self.state == FileState::Extended && self.latest() == Some(epoch) {
            self.state = FileState::Synced;
        }
    }

    /// Notes that the file returned by [`Self::file_to_sync`] may not have been synced.
    pub(crate) fn on_sync_failed(&mut self) {
        if self.state == FileState::Synced {
            self.state = FileState::Written;
        }
    }

    fn write(&mut self) -> io::Result<()> {
        self.state = FileState::Stale;
        self.replace_file()?;
        self.state = FileState::Written;
        Ok(())
    }

    fn replace_file(&self) -> io::Result<()> {
        let lines: Vec<String> = self
            .entries
            .iter()
            .map(|(epoch, start)| format!("{epoch} {start}"))
            .collect();

        let temporary = self.path.with_extension("tmp");
        let file = self.disk.open(&temporary, OpenMode::CreateOrOpen)?;
        file.set_size(0)?;
        file.write_vectored_at(&[IoSlice::new(&checkpoint::encode(&lines))], 0)?;

        self.disk.rename(&temporary, &self.path)
    }

    pub(crate) fn latest(&self) -> Option<LeaderEpoch> {
        self.entries.last().map(|(epoch, _)| *epoch)
    }

    /// Records that `epoch` starts at `start`, unless it or a later epoch has already started. Existing entries at or
    /// after `start` belong to leaders that wrote nothing, and are removed.
    pub(crate) fn assign(&mut self, epoch: LeaderEpoch, start: Offset) -> io::Result<()> {
        if self.latest().is_some_and(|latest| latest >= epoch) {
            return Ok(());
        }

        let is_extension = self.suits_journal();
        self.entries.retain(|(_, begun)| *begun < start);
        self.entries.push((epoch, start));
        self.write()?;

        if is_extension {
            self.state = FileState::Extended;
        }
        Ok(())
    }

    /// Returns the epoch at `offset`.
    pub(crate) fn at(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.entries
            .iter()
            .rev()
            .find(|(_, start)| *start <= offset)
            .map(|(epoch, _)| *epoch)
    }

    /// Returns the largest epoch that is not above `requested`, and its end offset. `None` if there is none.
    pub(crate) fn end_of(
        &self,
        requested: LeaderEpoch,
        log_end: Offset,
    ) -> Option<(LeaderEpoch, Offset)> {
        if self.latest()? == requested {
            return Some((requested, log_end));
        }

        // If the epoch is above the latest, the caller has newer information than this log.
        let next = self
            .entries
            .iter()
            .position(|(epoch, _)| *epoch > requested)?;
        let (_, end) = self.entries[next];

        // Epochs below the first known epoch end before it starts.
        let epoch = next
            .checked_sub(1)
            .map_or(requested, |before| self.entries[before].0);
        Some((epoch, end))
    }

    /// Removes the epochs that start at or after `end`.
    pub(crate) fn truncate_to(&mut self, end: Offset) -> io::Result<()> {
        let before = self.entries.len();
        self.entries.retain(|(_, start)| *start < end);
        if self.entries.len() == before {
            Ok(())
        } else {
            self.write()
        }
    }

    /// Removes the epochs that end before `start`. The epoch at `start` then starts there.
    pub(crate) fn trim_to(&mut self, start: Offset) -> io::Result<()> {
        let Some(in_force) = self.entries.iter().rposition(|(_, begun)| *begun <= start) else {
            return Ok(());
        };
        if in_force == 0 && self.entries[0].1 == start {
            return Ok(());
        }

        self.entries.drain(..in_force);
        self.entries[0].1 = start;
        self.write()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dohle_seams::simulated::SimulatedDisk;

    fn epochs(entries: &[(i32, i64)]) -> LeaderEpochs {
        let disk = SimulatedDisk::new(1);
        disk.create_directories(Path::new("/p")).unwrap();

        let mut epochs = LeaderEpochs::open(disk, Path::new("/p")).unwrap();
        for (epoch, start) in entries {
            epochs.assign(LeaderEpoch(*epoch), Offset(*start)).unwrap();
        }

        epochs
    }

    #[test]
    fn epoch_ends_where_the_next_one_starts() {
        let epochs = epochs(&[(1, 0), (3, 10), (5, 20)]);
        let end = |epoch| {
            epochs
                .end_of(LeaderEpoch(epoch), Offset(30))
                .map(|(epoch, end)| (epoch.0, end.0))
        };
        assert_eq!(end(5), Some((5, 30)));
        assert_eq!(end(3), Some((3, 20)));
        assert_eq!(end(4), Some((3, 20)));
        assert_eq!(end(0), Some((0, 0)));
        assert_eq!(end(6), None);
    }

    #[test]
    fn epochs_are_stored_and_truncated_with_the_log() {
        let mut first = epochs(&[(1, 0), (3, 10), (5, 20)]);
        first.truncate_to(Offset(15)).unwrap();
        first.trim_to(Offset(4)).unwrap();

        let again = LeaderEpochs::open(Arc::clone(&first.disk), Path::new("/p")).unwrap();
        assert_eq!(
            again.entries,
            [(LeaderEpoch(1), Offset(4)), (LeaderEpoch(3), Offset(10))]
        );
    }
}
