//! Carries out a removal that the rules have permitted.

#![expect(clippy::disallowed_methods, reason = "this is the gate")]

use std::io;

use dohle_log::{
    CompactedSegment, Expiry, LogState, PartitionLog, RemovedFiles, SetAsideCause, SetAsideOutcome,
    SetAsideWriter,
};
use dohle_model::Offset;
use dohle_seams::RandomnessExt;
use parking_lot::MutexGuard;

use super::rules::Disposal;
use super::{Removal, RemovalError, partial_change};
use crate::directories::deleting::delete_files_later;
use crate::partition::Partition;
use crate::partition::removal::retention;

/// Ample room for the files of an empty log.
const RESTART_BYTES: u64 = 64 * 1024;

/// The folder that takes the records of one removal.
struct SetAside<'a> {
    cause: SetAsideCause,
    writer: SetAsideWriter,
    /// The lock that keeps the limits for what is set aside from deleting the folder while it is written.
    _changing: MutexGuard<'a, ()>,
}

/// One removal from the log of a partition, which is locked.
pub(super) struct Remover<'a> {
    partition: &'a Partition,
    now_ms: i64,
    /// The folder for the records, or `None` if the records are deleted.
    set_aside: Option<SetAside<'a>>,
}

impl<'a> Remover<'a> {
    pub(super) fn new(partition: &'a Partition, disposal: Disposal) -> Self {
        let now_ms = partition.environment.clock.now_ms();
        let Disposal::SetAside(cause) = disposal else {
            return Self {
                partition,
                now_ms,
                set_aside: None,
            };
        };

        let directory = partition.directory();
        let changing = directory.set_aside_records().lock();
        let random = partition.environment.randomness.below(u64::MAX);
        let writer = directory.log_directory().set_aside_writer(
            partition.topic_partition(),
            cause,
            now_ms,
            random,
        );

        Self {
            partition,
            now_ms,
            set_aside: Some(SetAside {
                cause,
                writer,
                _changing: changing,
            }),
        }
    }

    /// Returns what was set aside, also by a removal that has failed halfway.
    pub(super) fn finish(self) -> Option<(SetAsideCause, SetAsideOutcome)> {
        let set_aside = self.set_aside?;
        let outcome = set_aside.writer.outcome().clone();
        let records = self.partition.directory().set_aside_records();
        records.add(set_aside.cause, outcome.set_aside_bytes);

        Some((set_aside.cause, outcome))
    }

    pub(super) fn apply(
        &mut self,
        log: &mut PartitionLog,
        removal: Removal<'_>,
    ) -> Result<(), RemovalError> {
        let reader = self.partition.reader();

        match removal {
            Removal::Retention => {
                let (end, expiry) = if retention::decides_expiry(self.partition) {
                    (
                        self.partition.high_watermark(),
                        retention::expiry(self.partition),
                    )
                } else {
                    (reader.log_start_offset(), self.expiry_at_leader())
                };

                let removed = log.remove_old_segments(end, expiry, self.now_ms, self.writer())?;
                self.delete_later(removed);
            }
            Removal::Upload { end } => self.delete_later(log.remove_uploaded_segments(end)?),
            Removal::Compaction(compacted) => self.replace_segments(log, compacted)?,
            Removal::DeleteRecords { start }
            | Removal::RemoteRetention { start }
            | Removal::LeaderStart { start }
            | Removal::SourceStart { start } => log.raise_log_start_offset(start)?,
            Removal::RemoteStorageDisabled => {
                log.raise_log_start_offset(reader.first_base_offset())?
            }
            Removal::NewLeaderStart { start } => {
                self.give_up_segments(log, start).map_err(partial_change)?
            }
            Removal::Divergence { end } => {
                // A broker that has just returned may not know yet that its clock is ahead.
                if self.set_aside.is_some()
                    && self.partition.shared.clocks.has_compared()
                    && self.first_offset_to_set_aside(log)? >= reader.log_end_offset()
                {
                    self.set_aside = None;
                }

                self.truncate(log, end)?;

                if end < reader.local_log_start_offset() {
                    // The leader's log ends before the first segment of this one, as after the election of an empty
                    // replica. Continuing at `end` would admit this replica to the ISR without the leader's records.
                    self.restart(log, Offset(0))?;
                    let topic_partition = self.partition.topic_partition();
                    tracing::info!(%topic_partition, %end, "the leader's log ends before this one begins; copying all of it");
                }
            }
            Removal::MirrorTruncation { end } if end < reader.local_log_start_offset() => {
                // The leader's next claim sets the later remote records aside.
                self.truncate(log, reader.local_log_start_offset())?;
                log.restart_among_remote(end, self.now_ms)
                    .map_err(partial_change)?;
                self.partition.flushes.on_truncated(Offset(0));
            }
            Removal::MirrorTruncation { end } => self.truncate(log, end)?,
            Removal::MirrorRestart { start } => {
                self.truncate(log, reader.local_log_start_offset())?;
                self.restart(log, start)?;
            }
            Removal::BehindLeader { start } => {
                self.check_room_for_restart(0)?;
                self.give_up_all_segments(log).map_err(partial_change)?;
                self.restart(log, start)?;
            }
            Removal::BehindSource { start } => {
                self.check_room_for_restart(0)?;
                self.restart(log, start)?;
            }
            Removal::BehindBucket { state } => self.restart_after(log, state)?,
            Removal::BehindBackup { start } => {
                self.check_room_for_restart(0)?;
                log.set_segments_aside(reader.log_start_offset(), self.required_writer()?)
                    .map_err(partial_change)?;
                self.restart(log, start)?;
            }
            Removal::Resync(copy) => self.replace_log(log, *copy)?,
            Removal::Repair(repaired) => {
                let removed = log
                    .replace_damaged(*repaired, self.required_writer()?)
                    .map_err(partial_change)?;
                self.delete_later(removed.ok_or(RemovalError::Outdated)?);
            }
        }

        Ok(())
    }

    /// What the leader may have found expired. It only decides whether a follower's active segment goes too, if all its
    /// records are before the log start offset. After DeleteRecords it stays, as at the leader, because clients may
    /// send that request so often that a new segment each time would be costly.
    fn expiry_at_leader(&self) -> Expiry {
        let Some(own_ms) = self.partition.expiry_time_ms() else {
            return Expiry::BySize;
        };

        let clocks = &self.partition.shared.clocks;
        let now_ms = clocks.latest_expiry_time_ms(own_ms, self.partition.config().retention_ms);
        Expiry::BySizeAndAge { now_ms }
    }

    fn writer(&mut self) -> Option<&mut SetAsideWriter> {
        self.set_aside
            .as_mut()
            .map(|set_aside| &mut set_aside.writer)
    }

    /// The writer of a removal whose records the rules always set aside.
    fn required_writer(&mut self) -> io::Result<&mut SetAsideWriter> {
        self.writer().ok_or_else(|| {
            io::Error::new(
                io::ErrorKind::InvalidData,
                "these records must be set aside",
            )
        })
    }

    fn delete_later(&self, removed: RemovedFiles) {
        let partition = self.partition;
        let delay_ms = partition.config().file_delete_delay_ms;
        delete_files_later(
            &partition.environment,
            partition.directory(),
            removed,
            delay_ms,
        );
    }

    fn replace_segments(
        &self,
        log: &mut PartitionLog,
        compacted: &CompactedSegment,
    ) -> Result<(), RemovalError> {
        let Some(removed) = log.replace_segments(compacted).map_err(partial_change)? else {
            return Err(RemovalError::Outdated);
        };
        self.delete_later(removed);
        Ok(())
    }

    /// The first offset that a follower sets aside of what it gives up. Its own retention would delete the earlier
    /// ones.
    fn first_offset_to_set_aside(&self, log: &PartitionLog) -> io::Result<Offset> {
        if self.partition.may_have_stale_limits() {
            Ok(self.partition.reader().log_start_offset())
        } else {
            log.retained_start(retention::expiry(self.partition))
        }
    }

    fn give_up_segments(&mut self, log: &mut PartitionLog, start: Offset) -> io::Result<()> {
        let set_aside_from = self.first_offset_to_set_aside(log)?;
        let removed =
            log.raise_start_and_set_aside(start, set_aside_from, self.required_writer()?)?;
        self.delete_later(removed);
        Ok(())
    }

    /// Takes the files of the segments out of the log, which has to be restarted next.
    fn give_up_all_segments(&mut self, log: &mut PartitionLog) -> io::Result<()> {
        let set_aside_from = self.first_offset_to_set_aside(log)?;
        log.set_segments_aside(set_aside_from, self.required_writer()?)
    }

    fn truncate(&mut self, log: &mut PartitionLog, end: Offset) -> io::Result<()> {
        let partition = self.partition;
        if let Some(writer) = self.writer() {
            writer.allow_copy(room_for_copy(partition).map_err(partial_change)?);
        }

        log.truncate_and_set_aside(end, self.writer())
            .map_err(partial_change)?;
        partition
            .flushes
            .on_truncated(partition.reader().log_end_offset());

        Ok(())
    }

    fn restart(&self, log: &mut PartitionLog, start: Offset) -> io::Result<()> {
        log.restart_at(start, self.now_ms).map_err(partial_change)?;
        self.partition.flushes.on_truncated(Offset(0));
        Ok(())
    }

    fn restart_after(&mut self, log: &mut PartitionLog, state: &LogState) -> io::Result<()> {
        self.check_room_for_restart(state.producer_snapshot.len())?;

        let reader = self.partition.reader();
        let set_aside_from = if reader.log_end_offset() > state.offset {
            state.offset
        } else {
            reader.log_start_offset()
        };

        if let Some(writer) = self.writer() {
            log.set_segments_aside(set_aside_from, writer)
                .map_err(partial_change)?;
        }

        log.restart_after(state, self.now_ms)
            .map_err(partial_change)?;
        self.partition.flushes.on_truncated(Offset(0));
        Ok(())
    }

    fn replace_log(&mut self, log: &mut PartitionLog, copy: PartitionLog) -> io::Result<()> {
        let partition = self.partition;
        let now_ms = self.now_ms;
        let log_directory = partition.directory().log_directory();

        let writer = self.required_writer()?;
        let old_folder =
            writer.take_folder(&log_directory.partition_path(partition.topic_partition()))?;
        log.replace_with(copy, &old_folder, partition.topic_id(), now_ms)
            .map_err(partial_change)?;
        log_directory.sync_names().map_err(partial_change)?;
        partition.flushes.on_truncated(Offset(0));

        if let Err(error) = writer.set_taken_folder_aside() {
            let topic_partition = partition.topic_partition();
            let path = old_folder.display();
            tracing::warn!(%topic_partition, %path, %error, "a replaced log may stay until you delete it");
        }

        Ok(())
    }

    /// Checks that the disk has room for an empty log. A restart that runs out of space halfway takes the partition
    /// offline, so it waits for room like an append.
    fn check_room_for_restart(&self, snapshot_bytes: usize) -> io::Result<()> {
        let directory = self.partition.directory();
        let space = self.partition.environment.disk.space(directory.path())?;
        if space.usable_bytes < RESTART_BYTES + snapshot_bytes as u64 {
            return Err(io::ErrorKind::StorageFull.into());
        }

        Ok(())
    }
}

/// The bytes that the copy of a truncated tail may take without keeping producers waiting.
fn room_for_copy(partition: &Partition) -> io::Result<u64> {
    let space = partition
        .directory()
        .read_space(&*partition.environment.disk)?;

    // Some file systems do not know their size.
    if space.total_bytes == 0 {
        return Ok(u64::MAX);
    }

    Ok(space.usable_bytes.saturating_sub(space.resume_bytes()))
}
