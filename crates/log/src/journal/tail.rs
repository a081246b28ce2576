//! The records at the end of a log that the journal can make durable, and what it remembers of them afterwards.

use std::io;
use std::sync::{Arc, Weak};

use dohle_model::{LeaderEpoch, Offset, TopicId};
use dohle_seams::{DiskFile, Fault};

use super::format::{Entry, GroupBuilder, Records};
use super::{Journal, LogKey};
use crate::flush::lost;
use crate::log_reader::LogReader;
use crate::partition_log::PartitionLog;
use crate::segment::Segment;

/// Beyond this size, writing records twice costs more than a sync of their segment.
const TAIL_BYTES_MAX: u64 = 64 * 1024;

/// All records of a log that were not durable at one moment. They are in its active segment.
#[derive(Debug)]
pub struct LogTail {
    log: LogKey,
    file: Arc<dyn DiskFile>,
    end: JournaledEnd,
    end_position: u64,
    size_bytes: usize,
    /// How often the log had left the journal by then.
    departures: u32,
}

/// How far the entries of a log reach.
#[derive(Clone, Debug)]
pub(super) struct JournaledEnd {
    reader: Weak<LogReader>,
    segment: Arc<Segment>,
    offset: Offset,
    /// The latest leader epoch, if its file was not synced.
    new_epoch: Option<LeaderEpoch>,
}

impl PartitionLog {
    /// Returns the records that are not durable, if the journal can take the place of a flush. It cannot if they are
    /// many, or if they depend on other files than the active segment. The caller has to flush the log unless the
    /// journal then takes them.
    pub fn journal_tail(&mut self, topic_id: TopicId) -> Option<LogTail> {
        let epochs = self.reader.epochs.read();
        if self.names_changed || !epochs.suits_journal() {
            return None;
        }

        let new_epoch = epochs.latest().filter(|_| !epochs.is_synced());
        drop(epochs);

        let segment = self.active();
        let end_position = segment.size_bytes();
        let size_bytes = end_position.checked_sub(segment.durable_bytes.get()?)?;
        if size_bytes > TAIL_BYTES_MAX {
            return None;
        }

        let tail = LogTail {
            log: (topic_id, self.topic_partition.partition),
            file: segment.appended_file()?,
            end_position,
            size_bytes: usize::try_from(size_bytes).ok()?,
            departures: self.reader.durability.departures(),
            end: JournaledEnd {
                reader: Arc::downgrade(&self.reader),
                segment,
                offset: self.reader.log_end_offset(),
                new_epoch,
            },
        };

        self.has_unflushed_records = false;
        Some(tail)
    }

    /// Syncs what the journal has of this log, voids these entries, and makes it refuse the tails that still wait. This
    /// has to precede each change after which other records, or none, belong at their places. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error. The log must not be changed then.
    pub fn leave_journal(&mut self, journal: &Journal, topic_id: TopicId) -> io::Result<()> {
        self.reader.durability.on_departure();
        journal.forget((topic_id, self.topic_partition.partition))
    }
}

impl LogTail {
    /// The log whose end this is.
    #[must_use]
    pub fn log(&self) -> LogKey {
        self.log
    }

    /// The most bytes of records that the journal has to write for this tail.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    /// Adds the records that are still not durable to a group. Returns false if the log needs a flush instead.
    pub(super) fn add_to(&self, group: &mut GroupBuilder) -> bool {
        let reader = self.end.reader.upgrade();
        let is_current = reader.is_some_and(|it| it.durability.departures() == self.departures);
        let Some(position) = self.end.segment.durable_bytes.get().filter(|_| is_current) else {
            return false;
        };

        let missing_bytes = usize::try_from(self.end_position.saturating_sub(position));
        let size_bytes = missing_bytes.expect("the tail was no larger");
        if size_bytes == 0 {
            return true;
        }

        // The flush finds out what is wrong with the file.
        let batches = self.file.read_region(position, size_bytes).ok();
        let Some(batches) = batches.filter(|read| read.len() == size_bytes) else {
            return false;
        };

        group.add(&Entry::Records(Records {
            log: self.log,
            segment: self.end.segment.base_offset(),
            position,
            batches: &batches,
        }));
        true
    }

    /// Applies that the group with these records is durable.
    pub(super) fn on_journaled(&self) -> JournaledEnd {
        self.end
            .segment
            .durable_bytes
            .on_journaled(self.end_position);
        if let Some(reader) = self.end.reader.upgrade() {
            reader.durability.on_journaled(self.end.offset);
        }

        self.end.clone()
    }
}

impl JournaledEnd {
    /// Syncs the segment and a new leader epoch, unless a flush has done that. Returns false if a file is gone, as
    /// after retention or the deletion of the topic. Blocks.
    pub(super) fn sync(&self) -> io::Result<bool> {
        let reader = self.reader.upgrade();
        let recovery_point = reader.as_ref().map(|it| it.durability.recovery_point());
        if recovery_point >= Some(self.offset) {
            return Ok(true);
        }

        let sync_files = || {
            self.segment.file()?.sync().map_err(lost)?;

            let with_new_epoch = reader.filter(|_| self.new_epoch.is_some());
            let epochs = with_new_epoch.map(|reader| reader.epochs.read().clone());
            epochs.map_or(Ok(()), |epochs| epochs.sync_file())
        };

        match sync_files() {
            Ok(()) => Ok(true),
            Err(error) if Fault::of(&error) == Fault::File => Ok(false),
            Err(error) => Err(error),
        }
    }

    pub(super) fn on_synced(&self) {
        let Some(reader) = self.reader.upgrade() else {
            return;
        };

        reader.durability.on_synced(self.offset);
        if let Some(epoch) = self.new_epoch {
            reader.epochs.write().on_extension_synced(epoch);
        }
    }
}
