//! The journal of a log directory. It makes the newest records of many logs durable with one write, where each log
//! would need a sync of its own.
//!
//! The records are in their segments already. The journal holds copies until a *checkpoint* has synced these segments,
//! and only the start after a crash reads it. `docs/internals/journal.md` has its rules.

mod file;
mod format;
mod replay;
mod tail;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use dohle_model::{PartitionIndex, TopicId};
use dohle_seams::{Disk, Fault, Randomness, RandomnessExt};
use parking_lot::Mutex;

use self::file::{JournalFiles, remove_files};
pub use self::format::GROUP_RECORD_BYTES_MAX;
use self::format::{Entry, GroupBuilder};
pub(crate) use self::replay::{is_needed, replay};
use self::tail::JournaledEnd;
pub use self::tail::LogTail;

/// What names a log in the journal.
pub type LogKey = (TopicId, PartitionIndex);

/// The use of one of the two files, from its first group to its checkpoint.
#[derive(Debug)]
struct Generation {
    number: u64,
    /// The position of the next group.
    end: u64,
    /// The logs that have entries here, and no later reset.
    logs: BTreeMap<LogKey, JournaledEnd>,
}

/// The files and what they hold. Its lock is held during each write, so that groups are complete in their order.
#[derive(Debug)]
struct Writer {
    files: JournalFiles,
    /// The generation that takes new groups. `None` until it has one.
    current: Option<Generation>,
    /// The generation that awaits its checkpoint.
    previous: Option<Generation>,
    next_number: u64,
}

/// What has become of the tails of one [write](Journal::write).
#[derive(Debug, PartialEq, Eq)]
pub struct JournalWrite {
    /// For each tail, whether its records are durable now. Otherwise, its log needs a flush.
    pub are_durable: Vec<bool>,
    /// Whether a file has become full, so that a checkpoint is due.
    pub needs_checkpoint: bool,
}

/// The logs that have to be synced before a file of the journal can be used again.
#[derive(Debug)]
pub struct JournalCheckpoint {
    generation: u64,
    logs: Vec<(LogKey, JournaledEnd)>,
}

/// A [`JournalCheckpoint`] whose logs are synced.
#[derive(Debug)]
pub struct SyncedCheckpoint(JournalCheckpoint);

/// The journal of one log directory. It has no files until its first write.
#[derive(Debug)]
pub struct Journal {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
    /// Whether the checkpoint of the high watermarks has the entry without which a start ignores the journal.
    is_marked: AtomicBool,
    writer: Mutex<Option<Writer>>,
}

impl Journal {
    /// The files must be empty, as after [`replay()`].
    pub(crate) fn new(disk: Arc<dyn Disk>, directory: &Path, is_marked: bool) -> Self {
        Self {
            disk,
            directory: directory.to_owned(),
            is_marked: AtomicBool::new(is_marked),
            writer: Mutex::default(),
        }
    }

    pub(crate) fn on_marked(&self) {
        self.is_marked.store(true, Ordering::Release);
    }

    /// Whether the journal takes records. It does once the high watermarks have been stored by this release.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.is_marked.load(Ordering::Acquire)
    }

    /// Writes the tails as one group, and advances the durable ends of their logs. Together they must not exceed
    /// [`GROUP_RECORD_BYTES_MAX`]. Blocks, but never waits for the lock of a log.
    ///
    /// # Errors
    /// Returns the disk's error, but no shortage. The log directory must then be taken offline.
    pub fn write(
        &self,
        tails: &[&LogTail],
        randomness: &dyn Randomness,
    ) -> io::Result<JournalWrite> {
        let refused = JournalWrite {
            are_durable: vec![false; tails.len()],
            needs_checkpoint: false,
        };
        if !self.is_ready() {
            return Ok(refused);
        }

        let mut writer = self.writer.lock();
        let writer = match &mut *writer {
            Some(writer) => writer,
            None => match self.open_files(randomness) {
                Ok(opened) => writer.insert(opened),
                Err(error) if Fault::of(&error) == Fault::Disk => return Err(error),
                Err(_) => return Ok(refused),
            },
        };

        writer.write_tails(tails)
    }

    fn open_files(&self, randomness: &dyn Randomness) -> io::Result<Writer> {
        let salt = randomness.below(u64::MAX);

        Ok(Writer {
            files: JournalFiles::open(&*self.disk, &self.directory, salt)?,
            current: None,
            previous: None,
            next_number: 0,
        })
    }

    /// Syncs what the journal has of a log, and makes sure that no start replays it. Blocks.
    pub(crate) fn forget(&self, log: LogKey) -> io::Result<()> {
        let mut writer = self.writer.lock();
        let Some(newest) = writer.as_ref().and_then(|writer| writer.newest_of(log)) else {
            return Ok(());
        };

        // The other logs go on meanwhile.
        parking_lot::MutexGuard::unlocked(&mut writer, || newest.sync())?;

        writer.as_mut().map_or(Ok(()), |writer| writer.reset(log))
    }

    /// Begins the checkpoint of the oldest generation. Returns `None` if the journal is empty. Blocks.
    #[must_use]
    pub fn begin_checkpoint(&self) -> Option<JournalCheckpoint> {
        self.writer.lock().as_mut()?.begin_checkpoint()
    }

    /// Frees the file of a checkpoint, and advances the recovery points of its logs. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error. The log directory must then be taken offline.
    pub fn end_checkpoint(&self, checkpoint: &SyncedCheckpoint) -> io::Result<()> {
        let mut writer = self.writer.lock();
        writer
            .as_mut()
            .map_or(Ok(()), |writer| writer.end_checkpoint(checkpoint))
    }

    /// Makes the checkpoints of all generations, so that programs without a journal find all records. Blocks.
    pub(crate) fn empty(&self) -> io::Result<()> {
        self.writer.lock().as_mut().map_or(Ok(()), Writer::empty)?;
        self.erase_if_empty()
    }

    /// Removes the copies of records from the files, unless a generation is in use. Otherwise, records that a client
    /// has erased would stay there for as long as no group overwrites them. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error. The log directory must then be taken offline.
    pub fn erase_if_empty(&self) -> io::Result<()> {
        match &mut *self.writer.lock() {
            None => remove_files(&*self.disk, &self.directory),
            Some(writer) if writer.current.is_some() || writer.previous.is_some() => Ok(()),
            Some(writer) => writer.files.erase(),
        }
    }
}

impl JournalCheckpoint {
    /// Syncs the segments, and calls `on_synced` after each. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error. After a shortage, another checkpoint can be begun.
    pub fn sync(mut self, on_synced: impl Fn()) -> io::Result<SyncedCheckpoint> {
        let mut synced = Vec::with_capacity(self.logs.len());
        for (log, end) in self.logs {
            if end.sync()? {
                synced.push((log, end));
            }
            on_synced();
        }

        self.logs = synced;
        Ok(SyncedCheckpoint(self))
    }
}

impl Writer {
    fn write_tails(&mut self, tails: &[&LogTail]) -> io::Result<JournalWrite> {
        let mut group = GroupBuilder::default();
        let mut are_durable = Vec::with_capacity(tails.len());
        for tail in tails {
            are_durable.push(tail.add_to(&mut group));
        }

        let mut needs_checkpoint = false;
        let mut is_written = group.is_empty() || self.append(&mut group)?;
        if !is_written && self.previous.is_none() && self.current.is_some() {
            self.previous = self.current.take();
            needs_checkpoint = true;
            is_written = self.append(&mut group)?;
        }

        for (tail, is_durable) in tails.iter().zip(&mut are_durable) {
            *is_durable &= is_written;

            if *is_durable && let Some(current) = &mut self.current {
                current.logs.insert(tail.log(), tail.on_journaled());
            }
        }

        Ok(JournalWrite {
            are_durable,
            needs_checkpoint,
        })
    }

    /// Writes a group durably. Returns false if the file of the current generation has no room for it.
    fn append(&mut self, group: &mut GroupBuilder) -> io::Result<bool> {
        let place = self.current.as_ref().map(|it| (it.number, it.end));
        let (number, position) = place.unwrap_or((self.next_number, 0));
        let Some(end) = self.files.append(number, position, group)? else {
            return Ok(false);
        };

        let begun = || Generation {
            number,
            end,
            logs: BTreeMap::new(),
        };
        self.current.get_or_insert_with(begun).end = end;
        self.next_number = number + 1;

        Ok(true)
    }

    /// The end of a log's last entry. Its earlier segments were synced before this one got an entry.
    fn newest_of(&self, log: LogKey) -> Option<JournaledEnd> {
        let mut newest_first = self.current.iter().chain(&self.previous);
        newest_first.find_map(|generation| generation.logs.get(&log).cloned())
    }

    /// Voids the entries of a log, which is synced.
    fn reset(&mut self, log: LogKey) -> io::Result<()> {
        let mut group = GroupBuilder::default();
        group.add(&Entry::Reset { log });

        if !self.append(&mut group)? {
            return self.empty();
        }

        for generation in self.current.iter_mut().chain(&mut self.previous) {
            generation.logs.remove(&log);
        }

        Ok(())
    }

    fn begin_checkpoint(&mut self) -> Option<JournalCheckpoint> {
        if self.previous.is_none() {
            self.previous = self.current.take();
        }

        let previous = self.previous.as_ref()?;
        Some(JournalCheckpoint {
            generation: previous.number,
            logs: previous.logs.clone().into_iter().collect(),
        })
    }

    fn end_checkpoint(&mut self, checkpoint: &SyncedCheckpoint) -> io::Result<()> {
        let JournalCheckpoint { generation, logs } = &checkpoint.0;
        let Some(previous) = self.previous.as_ref().filter(|it| it.number == *generation) else {
            return Ok(());
        };

        // The logs stay listed until this has succeeded, because a start would replay their entries.
        self.files.clear(*generation, previous.end)?;

        // The offsets of a log that has been reset meanwhile may belong to other records.
        for (_, end) in logs
            .iter()
            .filter(|(log, _)| previous.logs.contains_key(log))
        {
            end.on_synced();
        }

        self.previous = None;
        Ok(())
    }

    fn empty(&mut self) -> io::Result<()> {
        while let Some(checkpoint) = self.begin_checkpoint() {
            let synced = checkpoint.sync(|| ())?;
            self.end_checkpoint(&synced)?;
        }

        Ok(())
    }
}
