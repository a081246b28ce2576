//! What mirroring does to a partition that this broker leads. The crate `mirroring` decides when; nothing here reaches
//! the source.

mod epoch_start;

use bytes::Bytes;
use dohle_log::{FollowError, batch_headers};
use dohle_model::{LeaderEpoch, Offset};

use crate::partition::Partition;
use crate::partition::leading::leader_state::LeaderState;
use crate::partition::leading::record_source::RecordSource;
use crate::partition::locked_log::LockedLog;
use crate::partition::removal::{Removal, RemovalError};
use crate::traffic::TopicCount;

/// The state of a mirror's log on which a change is based.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MirrorPosition {
    /// The epoch in which this broker leads.
    pub leader_epoch: LeaderEpoch,
    /// The log end offset.
    pub end: Offset,
}

/// Why the log of a mirror was not changed as requested.
#[derive(Debug, thiserror::Error)]
pub enum MirrorError {
    /// The position is no longer the current one.
    #[error("the partition has changed meanwhile")]
    Outdated,
    /// A batch is damaged, or the disk has failed.
    #[error(transparent)]
    Append(#[from] FollowError),
}

impl From<RemovalError> for MirrorError {
    fn from(error: RemovalError) -> Self {
        match error {
            // A partition that has failed a check no longer leads.
            RemovalError::Outdated | RemovalError::Forbidden(_) => Self::Outdated,
            RemovalError::Storage(error) => Self::Append(error.into()),
        }
    }
}

/// How far a partition that is or was mirrored has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MirrorProgress {
    /// The epoch in which this broker leads.
    pub leader_epoch: LeaderEpoch,
    /// The committed records of the source end here.
    pub mirrored_end: Offset,
    /// The last stable offset, as far as all in-sync replicas have confirmed it in this epoch.
    pub stable_end: Offset,
    /// Whether a transaction has no committed marker yet.
    pub has_open_transaction: bool,
    /// The transactions that this broker has aborted at the stop.
    pub aborted_transactions: u32,
    /// Whether producers can be admitted.
    pub is_reset_committed: bool,
    /// Whether some of the copied records cannot be read.
    pub is_damaged: bool,
}

impl MirrorProgress {
    /// The progress of a partition. `None` unless this broker leads, and the topic is or was mirrored.
    #[must_use]
    pub fn of(partition: &Partition) -> Option<Self> {
        let role = partition.role.read();
        let reader = partition.reader();
        let leader = role.leader()?;
        let mirror = leader.mirror.as_ref()?;

        let committed = partition.high_watermark();
        let is_copying = leader.source == RecordSource::Mirror;

        // A log that restarts at the start of its source takes the high watermark along, ahead of its followers.
        let stable = reader.last_stable_offset(committed);
        let replicated = leader.high_watermark(committed);
        let own_start = if is_copying {
            None
        } else {
            reader.end_offset_for_epoch(LeaderEpoch(mirror.base_epoch.0 - 1))
        };

        Some(Self {
            leader_epoch: leader.leader_epoch(),
            mirrored_end: own_start.map_or(committed, |(_, start)| start),
            stable_end: replicated.map_or(Offset(0), |replicated| replicated.min(stable)),
            has_open_transaction: stable < committed,
            aborted_transactions: u32::try_from(mirror.aborted_transactions).unwrap_or(u32::MAX),
            is_reset_committed: !is_copying
                && !mirror.lacks_reset
                && committed >= leader.epoch_start(),
            is_damaged: reader.has_unreadable_records(),
        })
    }
}

impl Partition {
    /// The epoch in which this broker leads, if the records come from another cluster.
    #[must_use]
    pub fn mirror_epoch(&self) -> Option<LeaderEpoch> {
        self.role
            .read()
            .leader()
            .filter(|leader| leader.source == RecordSource::Mirror)
            .map(LeaderState::leader_epoch)
    }

    /// The lowest offset to which a mirror can be truncated. Earlier records are gone, or have replaced others.
    #[must_use]
    pub fn truncation_limit(&self) -> Offset {
        let reader = self.reader();
        let is_tiered = self.config().remote_storage_enable && reader.was_tiered();
        let start = if is_tiered {
            reader.log_start_offset()
        } else {
            reader.local_log_start_offset()
        };
        start.max(reader.cleaned_end())
    }
}

/// Changes the log of a mirror at one position. That fails with [`MirrorError::Outdated`] once the log has left it.
#[derive(Clone, Copy, Debug)]
pub struct MirrorWriter<'a> {
    partition: &'a Partition,
    at: MirrorPosition,
}

impl<'a> MirrorWriter<'a> {
    /// A writer for the log of `partition`, as its caller has last seen it.
    #[must_use]
    pub fn new(partition: &'a Partition, at: MirrorPosition) -> Self {
        Self { partition, at }
    }

    /// Appends whole batches of the source, whose high watermark is `source_end`. Returns the new end.
    ///
    /// # Errors
    /// See [`MirrorError`].
    pub fn append(&self, batches: &Bytes, source_end: Offset) -> Result<Offset, MirrorError> {
        let Some(first) = batch_headers(batches).next() else {
            return Ok(self.at.end);
        };

        let reader = self.partition.reader();
        let now_ms = self.partition.environment.clock.now_ms();
        let end = self.change(|log| {
            if Some(LeaderEpoch(first.partition_leader_epoch)) < reader.latest_epoch() {
                // Such an epoch is from before a reversal.
                log.forget_empty_epochs().map_err(FollowError::from)?;
            }

            let start = reader.log_start_offset();
            let appended = self.partition.write_records(log, now_ms, |log| {
                log.append_as_follower(batches, self.at.leader_epoch, now_ms)
            });

            // Only records that are still behind the source count as those of past producers.
            let past_end = if reader.log_end_offset() < source_end {
                source_end
            } else {
                self.at.end
            };
            log.limit_followed_producers(self.at.end, past_end, now_ms);

            // An empty log moves back to its first batch if the source has deleted only a part of that.
            if reader.log_start_offset() < start {
                log.fit_high_watermark();
                log.remove(Removal::SourceStart {
                    start: start.min(self.partition.high_watermark()),
                })?;
            }

            Ok(appended?)
        })?;

        let records =
            batch_headers(batches).map(|header| usize::try_from(header.record_count).unwrap_or(0));
        self.partition
            .traffic()
            .add(TopicCount::RecordsIn, records.sum());
        self.partition
            .traffic()
            .add(TopicCount::BytesIn, batches.len());

        Ok(end)
    }

    /// Deletes all records, and continues at `start`, which lies beyond them. Returns the new end. Blocks.
    ///
    /// # Errors
    /// See [`MirrorError`].
    pub fn skip(&self, start: Offset) -> Result<Offset, MirrorError> {
        self.change(|log| Ok(log.remove(Removal::BehindSource { start })?))
    }

    /// Keeps all records, and continues at `end`, which lies beyond them. See [`PartitionLog::placeholders`], which
    /// have `epoch`, or else the epoch of the last record. Returns the new end, or `None` if that is impossible.
    /// Blocks.
    ///
    /// # Errors
    /// See [`MirrorError`].
    ///
    /// [`PartitionLog::placeholders`]: dohle_log::PartitionLog::placeholders
    pub fn pass(
        &self,
        end: Offset,
        epoch: Option<LeaderEpoch>,
        aborts: bool,
    ) -> Result<Option<Offset>, MirrorError> {
        let epoch = epoch
            .max(
                self.partition
                    .reader()
                    .leader_epoch_at(self.at.end.plus(-1)),
            )
            .unwrap_or(LeaderEpoch(0));
        let batches = self.partition.lock_log().placeholders(end, epoch, aborts);

        batches
            .map(|batches| self.append(&batches, end))
            .transpose()
    }

    /// Changes the log if it is still at the position, and returns its end.
    fn change(
        &self,
        change: impl FnOnce(&mut LockedLog<'_>) -> Result<(), MirrorError>,
    ) -> Result<Offset, MirrorError> {
        // The lock keeps another epoch from beginning.
        let mut log = self.partition.lock_log();
        if self.partition.mirror_epoch() != Some(self.at.leader_epoch)
            || self.partition.reader().log_end_offset() != self.at.end
        {
            return Err(MirrorError::Outdated);
        }

        let _operation = self.partition.directory().operation();
        let changed = change(&mut log);
        if let Err(MirrorError::Append(FollowError::Storage(error))) = &changed {
            self.partition.fail(error);
        }

        self.partition.reader().confirm();
        self.partition.wake_followers();
        self.partition.advance_high_watermark();
        changed.map(|()| self.partition.reader().log_end_offset())
    }
}
