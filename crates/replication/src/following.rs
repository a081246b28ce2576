//! A partition as a follower: the position from which it fetches, and how it applies the leader's responses.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use dohle_log::{FollowError, PartitionLog};
use dohle_model::{BrokerId, LeaderEpoch, Offset};
use dohle_seams::Fault;

use crate::partition::{Partition, Role};
use crate::traffic::TopicCount;

/// The leader that a partition follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowedLeader {
    /// The leader's broker id.
    pub leader: BrokerId,
    /// The epoch in which it leads.
    pub leader_epoch: LeaderEpoch,
}

/// The state of a follower that its fetch requests report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FollowerPosition {
    pub(crate) leader_epoch: LeaderEpoch,
    /// The end of its log, and so the next offset to fetch.
    pub(crate) offset: Offset,
    pub(crate) log_start_offset: Offset,
    /// The epoch of its last record, which lets the leader detect that the two logs have diverged.
    pub(crate) last_fetched_epoch: Option<LeaderEpoch>,
    pub(crate) high_watermark: Offset,
}

/// Why a follower could not apply a response of its leader.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FollowingError {
    /// The partition no longer follows this leader in this epoch. The log is unchanged.
    #[error("the partition no longer follows this leader")]
    Overtaken,
    /// The log could not be changed.
    #[error(transparent)]
    Append(#[from] FollowError),
}

/// The error of a change that may have stopped halfway. The partition must not continue before its log is reopened, even if the
/// disk was only full.
pub(crate) fn halfway(error: io::Error) -> io::Error {
    if Fault::of(&error) == Fault::Shortage { io::Error::new(io::ErrorKind::InvalidData, error) } else { error }
}

/// Ample room for the files of an empty log.
const RESTART_BYTES: u64 = 64 * 1024;

/// The bounds of the leader's log, sent along with the records.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaderBounds {
    pub(crate) high_watermark: Offset,
    pub(crate) log_start_offset: Offset,
}

impl Partition {
    /// The position of this replica, or `None` if it is not a follower.
    pub(crate) fn follower_position(&self) -> Option<FollowerPosition> {
        let Role::Follower(following) = *self.role.read() else { return None };
        Some(FollowerPosition {
            leader_epoch: following.leader_epoch,
            offset: self.reader().log_end_offset(),
            log_start_offset: self.reader().log_start_offset(),
            last_fetched_epoch: self.reader().latest_epoch(),
            high_watermark: self.high_watermark(),
        })
    }

    /// Whether the leader has committed records that this follower lacks, as far as it knows.
    pub(crate) fn lags(&self) -> bool {
        self.lags.load(Ordering::Relaxed)
    }

    /// Runs `act` on the log if this replica still follows in `leader_epoch`.
    fn as_follower<T>(
        &self,
        leader_epoch: LeaderEpoch,
        act: impl FnOnce(&mut PartitionLog) -> Result<T, FollowError>,
    ) -> Result<T, FollowingError> {
        let mut log = self.lock_log();
        // The log's lock keeps this replica from leading or following another leader until `act` has finished.
        if !matches!(&*self.role.read(), Role::Follower(following) if following.leader_epoch == leader_epoch) {
            return Err(FollowingError::Overtaken);
        }
        let result = act(&mut log);
        if let Err(FollowError::Storage(error)) = &result {
            self.fail(error);
        }
        Ok(result?)
    }

    /// Appends records from the leader. Also adopts the leader's log start offset, and its high watermark up to the end
    /// of this log. If the topic requires the records to be on disk, [`Self::awaits_flush`] holds until they are.
    pub(crate) fn append_as_follower(
        &self,
        leader_epoch: LeaderEpoch,
        records: &Bytes,
        bounds: LeaderBounds,
    ) -> Result<(), FollowingError> {
        let now_ms = self.environment.clock.now_ms();
        let has_moved = self.as_follower(leader_epoch, |log| {
            // A response without records usually writes nothing, and must not pass for progress of the disk.
            let _operation = (!records.is_empty()).then(|| self.directory().operation());
            let start = self.reader().log_end_offset();
            let appended =
                if records.is_empty() { Ok(()) } else { log.append_as_follower(records, leader_epoch, now_ms) };
            if !records.is_empty() {
                log.limit_followed_producers(start, bounds.high_watermark, now_ms);
            }
            // Also if some of them were refused.
            let needs_flush = log.needs_flush(now_ms);
            if needs_flush {
                self.flushes.end_writing(Some(start..self.reader().log_end_offset()));
            }
            if log.take_rolled() || needs_flush {
                self.flush_in_background();
            }
            if appended.is_err() {
                // An empty log may have moved back to its first batch, which then did not fit on the disk.
                self.high_watermark.fetch_min(self.reader().log_end_offset().0, Ordering::SeqCst);
            }
            appended?;
            self.traffic().add(TopicCount::ReplicationBytesIn, records.len());
            log.raise_log_start_offset(bounds.log_start_offset)?;
            Ok(self.follow_high_watermark(bounds.high_watermark))
        })?;
        if has_moved {
            self.directory().high_watermark_moved();
            // Consumers may read from followers (KIP-392).
            self.wake_watchers();
        }
        Ok(())
    }

    /// Removes the records that the leader does not have, given that `epoch` ends at `end` in the leader's log. Blocks.
    pub(crate) fn truncate_to_leader(
        &self,
        leader_epoch: LeaderEpoch,
        (epoch, end): (LeaderEpoch, Offset),
    ) -> Result<(), FollowingError> {
        let reader = Arc::clone(self.reader());
        self.truncate_as_follower(leader_epoch, move || match reader.end_offset_for_epoch(epoch) {
            Some((own_epoch, own_end)) if own_epoch == epoch => end.min(own_end),
            // This log has no records of that epoch. Everything after the preceding epoch may differ.
            Some((_, own_end)) => own_end,
            None => end,
        })
    }

    /// Truncates the log to `end` if this replica still follows in `leader_epoch`. Blocks.
    pub(crate) fn truncate_as_follower(
        &self,
        leader_epoch: LeaderEpoch,
        end: impl FnOnce() -> Offset,
    ) -> Result<(), FollowingError> {
        self.as_follower(leader_epoch, |log| {
            let (before, end) = (self.reader().log_end_offset(), end());
            if end < before {
                tracing::info!(
                    topic_partition = %self.topic_partition(),
                    %leader_epoch,
                    from = before.0,
                    to = end.0,
                    "truncating records that the leader does not have"
                );
            }
            log.truncate_to(end).map_err(halfway)?;
            // Under the log's lock, so that no other change of the log finds a high watermark beyond its end.
            self.high_watermark.fetch_min(self.reader().log_end_offset().0, Ordering::SeqCst);
            self.flushes.on_truncated(self.reader().log_end_offset());
            Ok(())
        })
    }

    /// Replaces the log with an empty one at `start`, the start of the leader's log, which is beyond the end of this
    /// one. Blocks.
    pub(crate) fn restart_as_follower(&self, leader_epoch: LeaderEpoch, start: Offset) -> Result<(), FollowingError> {
        let now_ms = self.environment.clock.now_ms();
        self.as_follower(leader_epoch, |log| {
            // A restart that runs out of space halfway takes the partition offline, so it waits for room like an append.
            if self.environment.disk.space(self.directory().path())?.usable_bytes < RESTART_BYTES {
                return Err(io::Error::from(io::ErrorKind::StorageFull).into());
            }
            let before = self.reader().log_end_offset();
            tracing::info!(
                topic_partition = %self.topic_partition(),
                from = before.0,
                to = start.0,
                "the leader has deleted records that this log lacks; restarting at the start of the leader's log"
            );
            log.restart_at(start, now_ms).map_err(halfway)?;
            self.high_watermark.store(start.0, Ordering::SeqCst);
            self.flushes.on_truncated(Offset(0));
            Ok(())
        })
    }

    /// Advances the high watermark to the leader's, but not beyond the end of this log. Returns whether it has moved. To be called
    /// under the log's lock: once this broker leads, the former leader's high watermark says nothing about this log.
    fn follow_high_watermark(&self, leaders: Offset) -> bool {
        let end = self.reader().log_end_offset();
        self.lags.store(leaders > end, Ordering::Relaxed);
        let next = leaders.min(end);
        self.high_watermark.fetch_max(next.0, Ordering::SeqCst) < next.0
    }
}
