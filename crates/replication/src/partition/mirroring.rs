//! What mirroring does to a partition that this broker leads. The crate `mirroring` decides when; nothing here reaches
//! the source.

use std::sync::Arc;

use bytes::Bytes;
use dohle_log::{FollowError, PartitionLog, Waiting, batch_headers};
use dohle_model::{LeaderEpoch, Offset};
use dohle_protocol::mirrors::MirrorFailureCause;
use dohle_protocol::record_batch::BatchHeader;
use dohle_seams::OffloadExt;

use crate::directories::SHORTAGE_DELAY;
use crate::partition::leading::leader_state::LeaderState;
use crate::partition::leading::record_source::{MirrorLeadership, RecordSource};
use crate::partition::locked_log::LockedLog;
use crate::partition::removal::{Removal, RemovalError};
use crate::partition::{Partition, PartitionError};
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

    /// The progress of the mirror. `None` unless this broker leads, and the topic is or was mirrored.
    #[must_use]
    pub fn mirror_progress(&self) -> Option<MirrorProgress> {
        let role = self.role.read();
        let reader = self.reader();
        let leader = role.leader()?;
        let mirror = leader.mirror.as_ref()?;

        let committed = self.high_watermark();
        let is_copying = leader.source == RecordSource::Mirror;

        // A log that restarts at the start of its source takes the high watermark along, ahead of its followers.
        let stable = reader.last_stable_offset(committed);
        let replicated = leader.high_watermark(committed);
        let own_start = if is_copying {
            None
        } else {
            reader.end_offset_for_epoch(LeaderEpoch(mirror.base_epoch.0 - 1))
        };

        Some(MirrorProgress {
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

    /// Why a mirror should not fetch now, if it should not.
    #[must_use]
    pub fn mirror_obstacle(&self) -> Option<&'static str> {
        if self.directory().is_almost_full() {
            return Some("The disk of the leader is almost full.");
        }

        let lacks_replicas = self
            .role
            .read()
            .leader()
            .is_some_and(|leader| !leader.has_enough_insync_replicas());
        lacks_replicas.then_some("Too few replicas are in sync.")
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

    /// The end of the log when the [`Self::mirror_epoch`] began.
    #[must_use]
    pub fn mirror_epoch_start(&self) -> Option<Offset> {
        self.role
            .read()
            .leader()
            .filter(|leader| leader.source == RecordSource::Mirror)
            .map(LeaderState::epoch_start)
    }

    /// The header of the local batch that ends at `end`, if there is one. Blocks.
    ///
    /// # Errors
    /// If the log cannot be read.
    pub fn batch_before(&self, end: Offset) -> Result<Option<BatchHeader>, PartitionError> {
        let reader = self.reader();
        let last = end.plus(-1);
        if last < reader.local_log_start_offset() {
            return Ok(None);
        }

        let bytes = reader
            .read(last, 0, end, true, Waiting::ForDisk)
            .and_then(|slice| {
                let bytes = slice.file.read_region(
                    slice.position,
                    slice.size_bytes.min(BatchHeader::SIZE_BYTES),
                );
                bytes.map_err(|error| reader.slice_error(last, error))
            });
        let bytes = bytes.map_err(|error| self.read_error(error))?;

        Ok(BatchHeader::decode(&bytes).ok())
    }

    /// Appends whole batches of the source, whose high watermark is `source_end`. Returns the new end.
    ///
    /// # Errors
    /// See [`MirrorError`].
    pub fn append_mirrored(
        &self,
        at: MirrorPosition,
        batches: &Bytes,
        source_end: Offset,
    ) -> Result<Offset, MirrorError> {
        let Some(first) = batch_headers(batches).next() else {
            return Ok(at.end);
        };

        let reader = self.reader();
        let now_ms = self.environment.clock.now_ms();
        let end = self.as_mirror(at, |log| {
            if Some(LeaderEpoch(first.partition_leader_epoch)) < reader.latest_epoch() {
                // Such an epoch is from before a reversal.
                log.forget_empty_epochs().map_err(FollowError::from)?;
            }

            let start = reader.log_start_offset();
            let appended = self.write_records(log, now_ms, |log| {
                log.append_as_follower(batches, at.leader_epoch, now_ms)
            });

            // Only records that are still behind the source count as those of past producers.
            let past_end = if reader.log_end_offset() < source_end {
                source_end
            } else {
                at.end
            };
            log.limit_followed_producers(at.end, past_end, now_ms);

            // An empty log moves back to its first batch if the source has deleted only a part of that.
            if reader.log_start_offset() < start {
                log.fit_high_watermark();
                log.remove(Removal::SourceStart {
                    start: start.min(self.high_watermark()),
                })?;
            }

            Ok(appended?)
        })?;

        let records =
            batch_headers(batches).map(|header| usize::try_from(header.record_count).unwrap_or(0));
        self.traffic().add(TopicCount::RecordsIn, records.sum());
        self.traffic().add(TopicCount::BytesIn, batches.len());

        Ok(end)
    }

    /// Deletes all records, and continues at `start`, which lies beyond them. Returns the new end. Blocks.
    ///
    /// # Errors
    /// See [`MirrorError`].
    pub fn skip_mirrored(&self, at: MirrorPosition, start: Offset) -> Result<Offset, MirrorError> {
        self.as_mirror(at, |log| Ok(log.remove(Removal::BehindSource { start })?))
    }

    /// Keeps all records, and continues at `end`, which lies beyond them. See [`PartitionLog::placeholders`], which
    /// have `epoch`, or else the epoch of the last record. Returns the new end, or `None` if that is impossible.
    /// Blocks.
    ///
    /// # Errors
    /// See [`MirrorError`].
    pub fn pass_mirrored(
        &self,
        at: MirrorPosition,
        end: Offset,
        epoch: Option<LeaderEpoch>,
        aborts: bool,
    ) -> Result<Option<Offset>, MirrorError> {
        let epoch = epoch
            .max(self.reader().leader_epoch_at(at.end.plus(-1)))
            .unwrap_or(LeaderEpoch(0));
        let batches = self.lock_log().placeholders(end, epoch, aborts);

        batches
            .map(|batches| self.append_mirrored(at, &batches, end))
            .transpose()
    }

    /// Adopts the log start offset of the source as far as records are committed, unless `epoch` has ended. Blocks.
    pub fn raise_mirrored_start(&self, epoch: LeaderEpoch, start: Offset) {
        // An error has taken the partition offline.
        let _ = self.remove_records(|| {
            let is_current = self.mirror_epoch() == Some(epoch);
            is_current.then(|| Removal::SourceStart {
                start: start.min(self.high_watermark()),
            })
        });

        self.wake_watchers();
    }

    /// Changes the log if it is still at this position, and returns its end.
    fn as_mirror(
        &self,
        at: MirrorPosition,
        change: impl FnOnce(&mut LockedLog<'_>) -> Result<(), MirrorError>,
    ) -> Result<Offset, MirrorError> {
        // The lock keeps another epoch from beginning.
        let mut log = self.lock_log();
        if self.mirror_epoch() != Some(at.leader_epoch) || self.reader().log_end_offset() != at.end
        {
            return Err(MirrorError::Outdated);
        }

        let _operation = self.directory().operation();
        let changed = change(&mut log);
        if let Err(MirrorError::Append(FollowError::Storage(error))) = &changed {
            self.fail(error);
        }

        self.reader().confirm();
        self.wake_followers();
        self.advance_high_watermark();
        changed.map(|()| self.reader().log_end_offset())
    }

    fn change_mirror(&self, change: impl FnOnce(&mut MirrorLeadership)) {
        if let Some(leader) = self.role.write().leader_mut()
            && let Some(mirror) = &mut leader.mirror
        {
            change(mirror);
        }
    }

    /// Carries out the recovery or the reset with which the epoch of `state` begins, if any. Blocks.
    pub(crate) fn begin_mirror_epoch(&self, log: &mut LockedLog<'_>, state: &mut LeaderState) {
        let epoch = state.leader_epoch();
        let Some(mirror) = &mut state.mirror else {
            return;
        };

        let is_compacted = self.config().cleanup_policy.compact;
        if let Some((cause, offset)) = mirror.recovery.take()
            && self.restoring_epoch().is_none()
            && !cause.keeps_records(mirror.has_own_retention, is_compacted)
        {
            // The high watermark may go back, which ends all that has relied on it.
            self.resign();
            self.recover_mirror(log, cause, offset);
        }

        mirror.lacks_reset = self.lacks_reset(log, state.source, mirror);
        if mirror.lacks_reset {
            // The followers of the former epoch may be ahead, and must not commit the reset.
            self.change_mirror(|former| former.holds_high_watermark = true);

            if let Some(aborted) = self.reset_producers(log, epoch) {
                mirror.lacks_reset = false;
                mirror.aborted_transactions = aborted;
            }
        }
    }

    /// Whether the log still has producers of the source, although the topic is no longer mirrored. Without any, it
    /// gets no reset, because some applications wait for the record before the end offset.
    fn lacks_reset(
        &self,
        log: &mut PartitionLog,
        source: RecordSource,
        mirror: &MirrorLeadership,
    ) -> bool {
        let reader = self.reader();
        let end = reader.log_end_offset();
        let last_epoch = reader
            .leader_epoch_at(end.plus(-1))
            .or_else(|| reader.leader_epoch_at(end));
        let has_own_records = last_epoch.is_some_and(|epoch| epoch >= mirror.base_epoch);

        match source {
            RecordSource::Mirror => false,
            RecordSource::Reset => log.knows_producers(),
            // An unclean leader may have missed the stop, or have only some of its markers. Any other one may know
            // producers that had expired on the leader of the stop.
            RecordSource::Producers | RecordSource::Markers if has_own_records => {
                self.copied_end(mirror.base_epoch).is_some_and(|end| {
                    log.knows_producer_before(end) && !log.forget_producers_before(end)
                })
            }
            RecordSource::Producers | RecordSource::Markers if last_epoch.is_some() => {
                log.knows_producers()
            }
            // A log without records may know only the times of producers.
            RecordSource::Producers | RecordSource::Markers => {
                let last_write_ms = log
                    .producers()
                    .iter()
                    .map(|producer| producer.last_timestamp)
                    .max();
                last_write_ms.is_some_and(|time_ms| time_ms < mirror.changed_at_ms)
            }
        }
    }

    /// Where the copied records end, if the log still has the last of them.
    fn copied_end(&self, base_epoch: LeaderEpoch) -> Option<Offset> {
        let (_, end) = self
            .reader()
            .end_offset_for_epoch(LeaderEpoch(base_epoch.0 - 1))?;
        let last_epoch = self.reader().leader_epoch_at(end.plus(-1))?;
        (last_epoch < base_epoch).then_some(end)
    }

    fn recover_mirror(&self, log: &mut LockedLog<'_>, cause: MirrorFailureCause, offset: Offset) {
        let shares_records = cause == MirrorFailureCause::Diverged && offset != Offset(0);
        if shares_records && offset < self.truncation_limit() {
            // More would be lost than the failure has reported. The partition fails again, with the present facts.
            return;
        }

        let removal = if shares_records {
            Removal::MirrorTruncation { end: offset }
        } else {
            Removal::MirrorRestart { start: offset }
        };
        let from = self.reader().log_end_offset().0;

        // An error has taken the partition offline.
        if log.remove(removal).is_ok() {
            let topic_partition = self.topic_partition();
            let to = self.reader().log_end_offset().0;
            let cause = cause.name();
            tracing::warn!(%topic_partition, cause, from, to, "a failed mirror continues at another offset");
        }
    }

    /// Resets the producers of the source. Returns the number of aborted transactions. After an error, such as a full
    /// disk, it tries again later.
    fn reset_producers(&self, log: &mut PartitionLog, epoch: LeaderEpoch) -> Option<usize> {
        let now_ms = self.environment.clock.now_ms();
        let reset = self.write_records(log, now_ms, |log| log.reset_producers(epoch, now_ms));
        if let (Err(FollowError::Storage(error)), Some(this)) = (&reset, self.this.upgrade()) {
            self.fail(error);
            self.environment.control_runtime.spawn(async move {
                tokio::time::sleep(SHORTAGE_DELAY).await;
                let pool = Arc::clone(&this.directory().pools().roles);
                pool.run(move || this.with_open_log(|log| this.retry_reset(log, epoch)))
                    .await;
            });
        }

        if let Ok(transactions @ 1..) = reset {
            let topic_partition = self.topic_partition();
            tracing::warn!(%topic_partition, transactions, "aborted the transactions that a stopped mirror has left open");
        }

        reset.ok()
    }

    fn retry_reset(&self, log: &mut PartitionLog, epoch: LeaderEpoch) {
        if self.leader_epoch() == Some(epoch)
            && let Some(aborted) = self.reset_producers(log, epoch)
        {
            if let Some(leader) = self.role.write().leader_mut() {
                leader.begin_at(self.reader().log_end_offset());
            }

            self.change_mirror(|mirror| {
                mirror.lacks_reset = false;
                mirror.aborted_transactions = aborted;
            });
            self.wake_followers();
            self.advance_high_watermark();
        }
    }
}
