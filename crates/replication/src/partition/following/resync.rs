//! Copies a partition again for a follower that may have missed tombstones or transaction markers, has a damaged
//! compacted log, or lacks the start of its leader's.
//!
//! The follower fetches from the start of the leader's log into a second log, so that the leader sees an ordinary
//! follower that is far behind. The old log stays unchanged until the copy has all committed records, and is what an
//! unclean election finds. It is then set aside, because the gap may also be a loss of the leader.
//!
//! A resync belongs to one leader epoch and is not stored: the old log ends before the gap, and meets it again after a
//! restart. Only a resync that follows the truncation of compacted records, as after an unclean election, is then
//! forgotten.

mod progress;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use dohle_log::{FollowError, PartitionLog, ReplacementFolder, batch_headers};
use dohle_model::Offset;
use parking_lot::Mutex;
use tokio::time::Instant;

pub(crate) use self::progress::{DeleteRetention, FetchRound, GapLease};
use self::progress::{Outcome, ResyncProgress};
use crate::partition::Partition;
use crate::partition::following::{
    Destination, FetchedRecords, Follower, FollowerPosition, FollowingError,
};
use crate::partition::removal::Removal;
use crate::traffic::rate_limit::RateLimit;

/// A copy that has run out of room begins again after this time at the latest, because the leader's log may have
/// shrunk.
const ROOM_WAIT_MAX: Duration = Duration::from_secs(3600);

/// A running resync.
#[derive(Debug)]
pub(crate) struct Resync {
    /// The copy has to reach this offset, even if the leader's high watermark is lower, as it may be after a crash.
    end_min: Offset,
    /// The state of the resync. It is never locked while a disk is used.
    state: Mutex<ResyncState>,
    /// The new copy. It is only used under [`Partition::flushing`], which keeps the partition's folder in its place.
    copy: Mutex<Option<(ReplacementFolder, PartitionLog)>>,
}

#[derive(Debug)]
struct ResyncState {
    progress: ResyncProgress,
    leader_start: Offset,
    /// The free bytes with which the next copy begins, and when the last one ran out of room.
    awaited_room: Option<(u64, Instant)>,
}

impl Resync {
    /// What the follower reports instead of the position of its old log, with this many free bytes on its disk.
    pub(crate) fn position(&self, old: FollowerPosition, usable_bytes: u64) -> FollowerPosition {
        let state = self.state.lock();
        let lacks_room = |(needed, since): (u64, Instant)| {
            usable_bytes < needed && since.elapsed() < ROOM_WAIT_MAX
        };

        FollowerPosition {
            offset: state.progress.fetch_offset(),
            // DeleteRecords waits for all live replicas.
            log_start_offset: old.log_start_offset.max(state.leader_start),
            // A copy from one leader in one epoch cannot diverge.
            last_fetched_epoch: None,
            destination: if state.awaited_room.is_some_and(lacks_room) {
                Destination::NoRoom
            } else {
                Destination::Resync
            },
            ..old
        }
    }

    /// Removes the files of a resync that has been given up.
    pub(in crate::partition) fn remove_in_background(self: Arc<Self>, partition: &Partition) {
        let Some(this) = partition.this.upgrade().filter(|this| !this.is_closed()) else {
            return;
        };

        partition.directory().pools().deletions.spawn(Box::new(move || {
            let _flushing = this.flushing.lock();

            // A later resync uses the same folder, and clears it itself.
            if let Some((folder, _)) = self.copy.lock().take()
                && !this.is_resyncing()
                && !this.is_closed()
                && let Err(error) = folder.remove()
            {
                let topic_partition = this.topic_partition();
                tracing::warn!(%topic_partition, %error, "cannot remove an incomplete copy before the next start");
            }
        }));
    }
}

impl Partition {
    /// Whether this follower is copying the partition again.
    pub(crate) fn is_resyncing(&self) -> bool {
        self.role
            .follower()
            .is_some_and(|follower| follower.resync.is_some())
    }

    /// The limit for copying this replica again, if that is a repair.
    pub(crate) fn resync_limit(&self) -> Option<&RateLimit> {
        let limit = self.shared.repair_limit.get()?;
        self.reader().has_unreadable_records().then_some(&**limit)
    }
}

impl Follower<'_> {
    /// Makes this follower copy its leader's log again, at least the given `offsets`.
    pub(super) fn begin_resync(
        &self,
        log: &mut PartitionLog,
        offsets: Range<Offset>,
        reason: &str,
    ) {
        let topic_partition = self.partition.topic_partition();
        let log_end_offset = self.partition.reader().log_end_offset().0;
        tracing::info!(%topic_partition, log_end_offset, reason, "copying a partition again from its leader");
        log.forget_compaction();

        if let Some(mut follower) = self.partition.role.follower_mut() {
            let progress = ResyncProgress::new(offsets.start);
            let state = Mutex::new(ResyncState {
                progress,
                leader_start: offsets.start,
                awaited_room: None,
            });
            follower.resync = Some(Arc::new(Resync {
                end_min: offsets.end,
                state,
                copy: Mutex::default(),
            }));
        }
    }

    /// Gives up the resync of this leader epoch, if there is one. The follower goes on from the end of its old log.
    pub(crate) fn cancel_resync(&self) {
        let cancelled = match self.partition.role.follower_mut() {
            Some(mut follower) if follower.followed.leader_epoch == self.leader_epoch => {
                follower.resync.take()
            }
            _ => None,
        };

        if let Some(cancelled) = cancelled {
            cancelled.remove_in_background(self.partition);
        }
    }

    /// Applies a response to a fetch of the resync. Blocks.
    pub(crate) fn continue_resync(&self, fetched: &FetchedRecords) -> Result<(), FollowingError> {
        let _flushing = self.partition.flushing.lock();
        let now_ms = self.partition.environment.clock.now_ms();
        let folder = self.change_log(|log| {
            self.follow_start(log, fetched.bounds.log_start_offset)?;
            Ok(log.replacement_folder(self.partition.topic_id(), now_ms))
        })?;

        let current = self
            .partition
            .role
            .follower()
            .and_then(|it| Some((it.followed, it.resync.clone()?)));
        let (followed, resync) = current.ok_or(FollowingError::Overtaken)?;

        let mut progress = resync.state.lock().progress;
        let has_later_epoch = followed.leader_epoch > self.leader_epoch
            || batch_headers(&fetched.records)
                .any(|header| header.partition_leader_epoch > self.leader_epoch.0);
        if has_later_epoch || progress.fetch_offset() != fetched.offset {
            return Err(FollowingError::Overtaken);
        }

        if let Some(limit) = self.partition.resync_limit() {
            limit.record(fetched.records.len());
        }

        let mut copy = resync.copy.lock();
        let leader_start = fetched.bounds.log_start_offset;
        let stored = self.store_in_copy(&mut copy, &folder, fetched, progress.is_copying());

        let required_end = fetched
            .bounds
            .high_watermark
            .max(self.partition.reader().log_end_offset())
            .max(resync.end_min);
        let outcome = stored.map(|()| {
            progress.advance(
                &fetched.records,
                self.round(followed, fetched),
                required_end,
            )
        });

        let result = match outcome {
            Ok(Outcome::Incomplete) => {
                *resync.state.lock() = ResyncState {
                    progress,
                    leader_start,
                    awaited_room: None,
                };
                return Ok(());
            }
            Ok(Outcome::Complete) => {
                let (_, copy) = copy.take().expect("the records were stored");
                self.complete_resync(copy, fetched, progress.lease())
            }
            Ok(Outcome::Outdated) => {
                tracing::warn!(
                    topic_partition = %self.partition.topic_partition(),
                    "the leader has compacted the partition while it was copied; beginning again. If this repeats, raise \
                     delete.retention.ms or the replication throttle"
                );

                Ok(())
            }
            Err(error) => Err(error),
        };

        // Unless the copy has replaced the log, the next fetch begins another one.
        let awaited_room = match result {
            Err(FollowingError::NoRoomForResync { needed_bytes }) => {
                Some((needed_bytes, Instant::now()))
            }
            _ => None,
        };

        *resync.state.lock() = ResyncState {
            progress: progress.restart_at(leader_start),
            leader_start,
            awaited_room,
        };
        *copy = None;

        let result = result.and(folder.remove().map_err(FollowingError::from));
        if let Err(FollowingError::Append(FollowError::Storage(error))) = &result {
            self.partition.fail(error);
        }

        result
    }

    /// Creates the copy if necessary, and appends the records to it if they are new.
    fn store_in_copy(
        &self,
        copy: &mut Option<(ReplacementFolder, PartitionLog)>,
        folder: &ReplacementFolder,
        fetched: &FetchedRecords,
        are_new: bool,
    ) -> Result<(), FollowingError> {
        let copied_bytes = copy
            .as_ref()
            .map_or(0, |(_, copy)| copy.reader().size_bytes());
        self.check_room_for_copy(copied_bytes, fetched.records.len() as u64)?;

        let (known, copy) = match copy {
            Some(copy) => copy,
            none => {
                self.partition
                    .directory()
                    .forget_cleaned_end(self.partition.topic_partition())?;
                none.insert((folder.clone(), folder.create(fetched.offset)?))
            }
        };

        if !known.is_same(folder) {
            return Err(FollowingError::Overtaken);
        }

        let operation = self.partition.directory().operation();

        if are_new {
            self.append_fetched(copy, fetched, self.partition.environment.clock.now_ms())?;
        }

        if copy.take_rolled() {
            let flushed = copy.flush_work().run_reporting(|| operation.advance())?;
            copy.on_flushed(flushed);
        }

        Ok(())
    }

    /// Checks that the copy leaves room for producers. Its final size is unknown, so it gives way only when it gets
    /// there.
    fn check_room_for_copy(&self, copied_bytes: u64, new_bytes: u64) -> Result<(), FollowingError> {
        let mut space = self
            .partition
            .directory()
            .read_space(&*self.partition.environment.disk)?;
        let required_bytes = space.resume_bytes() + new_bytes;
        let missing_bytes = required_bytes.saturating_sub(space.usable_bytes);
        if missing_bytes > 0 && self.partition.directory().set_aside_bytes() > 0 {
            // Otherwise the log that the last resync has set aside could keep this replica out of sync for days.
            self.partition
                .directory()
                .delete_replaced(&self.partition.environment, missing_bytes);
            space = self
                .partition
                .directory()
                .read_space(&*self.partition.environment.disk)?;
        }

        if space.usable_bytes >= required_bytes {
            return Ok(());
        }

        // The next attempt must get clearly further.
        let error = FollowingError::NoRoomForResync {
            needed_bytes: required_bytes + copied_bytes + copied_bytes / 4,
        };
        let topic_partition = self.partition.topic_partition();
        let directory = self.partition.directory().path().display();
        tracing::warn!(%topic_partition, %directory, %error, "a replica stays out of sync until its disk has room");

        Err(error)
    }

    /// Replaces the log with its complete copy.
    fn complete_resync(
        &self,
        mut copy: PartitionLog,
        fetched: &FetchedRecords,
        lease: GapLease,
    ) -> Result<(), FollowingError> {
        let operation = self.partition.directory().operation();
        copy.close_reporting(|| operation.advance())?;

        self.change_log(|log| {
            log.remove(Removal::Resync(Box::new(copy)))?;

            if let Some(mut follower) = self.partition.role.follower_mut() {
                follower.resync = None;
                follower.lease = lease;
            }

            self.follow_start(log, fetched.bounds.log_start_offset)?;
            log.follow_high_watermark(fetched.bounds.high_watermark);
            Ok(())
        })?;

        tracing::info!(
            topic_partition = %self.partition.topic_partition(),
            size_bytes = self.partition.reader().size_bytes(),
            log_end_offset = self.partition.reader().log_end_offset().0,
            "replaced a log with its new copy"
        );

        Ok(())
    }

    /// Copies a damaged log again from `start` on, unless the leader epoch has ended. Blocks.
    pub(crate) fn begin_resync_for_repair(&self, start: Offset) {
        // If the leader has changed, the next round of repairs begins again.
        let _ = self.change_log(|log| {
            self.begin_resync(log, start..start, "this log has damaged records");
            Ok(())
        });
        self.partition.directory().notify();
    }

    /// Cancels a running resync. A copy from a damaged leader would never end, and keep this replica from following
    /// meanwhile.
    pub(crate) fn end_resync_for_repair(&self) {
        if self.partition.is_resyncing() {
            self.cancel_resync();
            self.partition.mark();
            self.partition.directory().notify();
        }
    }
}
