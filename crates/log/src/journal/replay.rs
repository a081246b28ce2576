//! Puts the records of the journal back into their segments after a crash, before any log is opened.
//!
//! A replay creates no segment, and replaces no intact batch by another one. It also lists the leader epochs of these
//! batches. Opening a log then recovers its indexes and producers as after any crash.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dohle_model::{LeaderEpoch, Offset};
use dohle_protocol::record_batch::{BatchHeader, crc_is_right};
use dohle_seams::{Disk, DiskFile, OpenMode};

use super::LogKey;
use super::file::{Place, StoredGeneration};
use super::format::{Entry, Records};
use crate::directory::log_directory::parse_partition;
use crate::directory::partition_metadata;
use crate::error::LogError;
use crate::folder::segment_file;
use crate::gaps::batch_headers;
use crate::leader_epochs::LeaderEpochs;
use crate::segment::batch_walk::{BatchWalk, SWEEP_BYTES};

/// Opening a segment for each entry would take most of the time, and opening all may exceed the limit of the process.
const OPEN_FILES_MAX: usize = 128;

/// Completes and syncs the segments that the journal names, and then empties it. After an error, it stays as it is.
/// Without `is_current`, another program has used the logs since, and the entries are discarded. An operator may have
/// moved folders to the node's `other_directories`. Blocks.
pub(crate) fn replay(
    shared_disk: &Arc<dyn Disk>,
    directory: &Path,
    other_directories: &[PathBuf],
    is_current: bool,
) -> io::Result<()> {
    let disk = &**shared_disk;
    let generations = StoredGeneration::all_in(disk, directory)?;
    if generations.is_empty() {
        return Ok(());
    }

    if is_current {
        let live = LiveEntries::of(&generations)?;
        let folders = live.folders(disk, directory, other_directories)?;
        for (topic_id, partition) in live.logs.iter().filter(|log| !folders.contains_key(log)) {
            tracing::warn!(
                directory = %directory.display(),
                %topic_id,
                %partition,
                "the journal has records of a partition whose folder is gone; after a power cut, that folder lacks them"
            );
        }

        let mut segments = Segments::new(disk, OpenMode::ReadWrite);
        let is_damaged = live.visit(&folders, |path, records| segments.complete(path, records))?;
        segments.sync()?;
        segments.list_epochs(shared_disk)?;
        segments.report(directory, is_damaged);
    } else {
        tracing::warn!(
            directory = %directory.display(),
            "discarding the journal, because another program has used the logs since this one crashed"
        );
    }

    // The oldest first, because the other one may have resets for its entries.
    generations
        .iter()
        .try_for_each(|generation| generation.clear(disk, directory))
}

/// Whether a segment lacks records that the journal has. Changes nothing. Blocks.
pub(crate) fn is_needed(disk: &dyn Disk, directory: &Path) -> io::Result<bool> {
    let generations = StoredGeneration::all_in(disk, directory)?;
    let live = LiveEntries::of(&generations)?;
    let folders = live.folders(disk, directory, &[])?;
    let mut segments = Segments::new(disk, OpenMode::Read);

    let mut is_needed = false;
    live.visit(&folders, |path, records| {
        if let Some(file) = segments.open(&path)? {
            is_needed |= !has_bytes(&*file, records.position, records.batches)?;
        }
        Ok(())
    })?;

    Ok(is_needed)
}

type Folders = BTreeMap<LogKey, PathBuf>;

/// The entries of records that no reset has voided.
struct LiveEntries<'a> {
    generations: &'a [StoredGeneration],
    last_resets: BTreeMap<LogKey, Place>,
    /// The logs that have such entries.
    logs: BTreeSet<LogKey>,
}

impl<'a> LiveEntries<'a> {
    fn of(generations: &'a [StoredGeneration]) -> io::Result<Self> {
        let mut last_resets = BTreeMap::new();
        let mut logs = BTreeSet::new();
        for generation in generations {
            generation.visit(|place, entry| {
                match entry {
                    Entry::Records(records) => drop(logs.insert(records.log)),
                    Entry::Reset { log } => {
                        last_resets.insert(log, place);
                        logs.remove(&log);
                    }
                }
                Ok(())
            })?;
        }

        Ok(Self {
            generations,
            last_resets,
            logs,
        })
    }

    /// Finds the folders of the logs. It looks into `others` only for those that `directory` lacks.
    fn folders(
        &self,
        disk: &dyn Disk,
        directory: &Path,
        others: &[PathBuf],
    ) -> io::Result<Folders> {
        let others = others
            .iter()
            .map(PathBuf::as_path)
            .filter(|other| *other != directory);

        let mut folders = Folders::new();
        for directory in std::iter::once(directory).chain(others) {
            if folders.len() == self.logs.len() {
                break;
            }

            self.add_folders(disk, directory, &mut folders)?;
        }

        Ok(folders)
    }

    fn add_folders(
        &self,
        disk: &dyn Disk,
        directory: &Path,
        folders: &mut Folders,
    ) -> io::Result<()> {
        let entries = disk.list(directory)?;
        for entry in entries.iter().filter(|entry| entry.is_directory) {
            let Some(partition) = parse_partition(&entry.name) else {
                continue;
            };

            let folder = directory.join(&entry.name);
            let log = match partition_metadata::read(disk, &folder) {
                Ok(Some(metadata)) => (metadata.topic_id, partition.partition),
                Err(LogError::Storage { source, .. }) => return Err(source),
                // Opening the log reports what is wrong with the file.
                Ok(None) | Err(_) => continue,
            };

            if self.logs.contains(&log) {
                folders.entry(log).or_insert(folder);
            }
        }

        Ok(())
    }

    /// Calls `visit` with the records in their order, and the path of their segment. Returns whether the journal is
    /// damaged.
    fn visit(
        &self,
        folders: &Folders,
        mut visit: impl FnMut(PathBuf, Records<'_>) -> io::Result<()>,
    ) -> io::Result<bool> {
        let mut is_damaged = false;
        for generation in self.generations {
            is_damaged |= generation.visit(|place, entry| {
                if let Entry::Records(records) = entry
                    && self
                        .last_resets
                        .get(&records.log)
                        .is_none_or(|reset| *reset < place)
                    && let Some(folder) = folders.get(&records.log)
                {
                    visit(segment_file(folder, records.segment, "log"), records)?;
                }
                Ok(())
            })?;
        }

        Ok(is_damaged)
    }
}

/// What a replay knows about one segment.
#[derive(Debug, Default)]
struct Progress {
    /// A position at which a batch is known to begin, or the intact batches to end.
    boundary: u64,
    restored_bytes: usize,
    /// Whether the segment has other batches than the journal, or lacks those before them.
    has_diverged: bool,
    /// The leader epochs of the journal's batches, each with the offset of its first one.
    epochs: Vec<(LeaderEpoch, Offset)>,
}

/// The segments that the journal names.
struct Segments<'a> {
    disk: &'a dyn Disk,
    mode: OpenMode,
    /// `None` for a file that does not exist.
    files: BTreeMap<PathBuf, Option<Arc<dyn DiskFile>>>,
    progress: BTreeMap<PathBuf, Progress>,
}

impl<'a> Segments<'a> {
    fn new(disk: &'a dyn Disk, mode: OpenMode) -> Self {
        Self {
            disk,
            mode,
            files: BTreeMap::new(),
            progress: BTreeMap::new(),
        }
    }

    /// Returns `None` if retention has deleted the segment.
    fn open(&mut self, path: &Path) -> io::Result<Option<Arc<dyn DiskFile>>> {
        if let Some(file) = self.files.get(path) {
            return Ok(file.clone());
        }

        if self.files.len() == OPEN_FILES_MAX {
            self.files.clear();
        }

        let file = match self.disk.open(path, self.mode) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            file => Some(file?),
        };

        self.files.insert(path.to_owned(), file.clone());
        Ok(file)
    }

    fn complete(&mut self, path: PathBuf, records: Records<'_>) -> io::Result<()> {
        let Some(file) = self.open(&path)? else {
            return Ok(());
        };
        let progress = self.progress.entry(path).or_default();

        let mut position = records.position;
        let mut rest = records.batches;
        let stored = file.read_region(position, rest.len())?;
        for header in batch_headers(records.batches) {
            let (batch, later) = rest.split_at(header.size_bytes());
            let at = records.batches.len() - rest.len();
            let is_there = stored.get(at..at + batch.len()) == Some(batch);

            if !is_there {
                progress.has_diverged = progress.has_diverged
                    || !may_restore(&file, progress.boundary, position, &header)?;
                if progress.has_diverged {
                    break;
                }
                progress.restored_bytes += batch.len();
            }

            let epoch = LeaderEpoch(header.partition_leader_epoch);
            if progress.epochs.last().is_none_or(|(last, _)| *last < epoch) {
                progress.epochs.push((epoch, Offset(header.base_offset)));
            }

            position += batch.len() as u64;
            progress.boundary = position;
            rest = later;
        }

        // Batches that seem to be there are written, too. After a failed sync, only the page cache may have them.
        let accepted = &records.batches[..records.batches.len() - rest.len()];
        if accepted.is_empty() {
            return Ok(());
        }

        file.write_vectored_at(&[IoSlice::new(accepted)], records.position)
    }

    fn sync(&mut self) -> io::Result<()> {
        self.files.clear();

        for path in self.progress.keys() {
            self.disk.open(path, self.mode)?.sync()?;
        }

        Ok(())
    }

    /// Stores the epochs that begin within the journal. A start would doubt a last batch whose epoch is not listed, and
    /// its replica could then lose an election to one that lacks this batch.
    fn list_epochs(&self, disk: &Arc<dyn Disk>) -> io::Result<()> {
        for (path, progress) in &self.progress {
            let folder = path.parent().expect("a segment is in a folder");
            let mut epochs = match LeaderEpochs::open(Arc::clone(disk), folder) {
                Ok(epochs) if !epochs.is_empty() => epochs,
                Err(error) if error.kind() != io::ErrorKind::InvalidData => return Err(error),
                // Opening the log takes all epochs from the batches.
                _ => continue,
            };

            for (epoch, start) in &progress.epochs {
                epochs.assign(*epoch, *start)?;
            }

            // After a kill, the file may have such an epoch only in the page cache.
            let is_listed = |entry| epochs.entries().contains(entry);
            if progress.epochs.iter().any(is_listed) {
                epochs.sync_file()?;
            }
        }

        Ok(())
    }

    fn report(&self, directory: &Path, is_damaged: bool) {
        let directory = directory.display();
        if is_damaged {
            tracing::error!(%directory, "the journal is damaged; after a power cut, logs may lack acknowledged records");
        }

        for (path, _) in self.progress.iter().filter(|(_, it)| it.has_diverged) {
            tracing::warn!(path = %path.display(), "records of the journal do not fit their segment, and are left out");
        }

        let restored_bytes: usize = self.progress.values().map(|it| it.restored_bytes).sum();
        tracing::info!(%directory, segments = self.progress.len(), restored_bytes, "replayed the journal");
    }
}

fn has_bytes(file: &dyn DiskFile, position: u64, bytes: &[u8]) -> io::Result<bool> {
    Ok(file.read_region(position, bytes.len())? == bytes)
}

/// Whether the batch with `header` belongs at `position`, where the file has something else. It does if the batches
/// from `boundary` on lead there, and no intact one follows. Apache Kafka may have rewritten the segment since the
/// crash.
fn may_restore(
    file: &Arc<dyn DiskFile>,
    boundary: u64,
    position: u64,
    header: &BatchHeader,
) -> io::Result<bool> {
    // Entries overlap if a flush has come between them.
    let start = if boundary <= position { boundary } else { 0 };
    let mut walk = BatchWalk::new(Arc::clone(file), start, file.size_bytes()?, SWEEP_BYTES);

    while walk.position() < position {
        match walk.header()? {
            Some(earlier) if earlier.last_offset() < header.base_offset => walk.advance(&earlier),
            _ => return Ok(false),
        }
    }
    if walk.position() > position {
        return Ok(false);
    }

    // No checksum covers the offset, so a batch that has lost only its first bytes has a lower one.
    let stored = walk
        .header()?
        .filter(|stored| stored.base_offset >= header.base_offset);
    let Some(stored) = stored else {
        return Ok(true);
    };

    Ok(!walk.batch(&stored)?.is_some_and(crc_is_right))
}
