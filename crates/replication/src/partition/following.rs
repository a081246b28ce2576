//! A partition as a follower: the position from which it fetches, and how it applies the leader's responses.

pub(crate) mod log_changes;
pub(crate) mod resync;

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use dohle_log::{
    FollowError, LogState, PartitionLog, UnconfirmedBatch, batch_headers, has_gap, shows_compaction,
};
use dohle_model::{BrokerId, LeaderEpoch, Offset};
use tokio::time::Instant;

use crate::partition::Partition;
use crate::partition::following::resync::{DeleteRetention, FetchRound, GapLease, Resync};
use crate::partition::locked_log::LockedLog;
use crate::partition::removal::{Removal, RemovalError, retention};
use crate::traffic::TopicCount;

/// The leader that a partition follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowedLeader {
    /// The leader's broker id.
    pub leader: BrokerId,
    /// The epoch in which the leader leads.
    pub leader_epoch: LeaderEpoch,
    /// Whether the leader retains tombstones and markers for followers that are catching up. Apache Kafka and earlier
    /// releases do not.
    pub retains_deletes: bool,
    /// Whether this replica was in the ISR when it began to follow. The leader then has all its committed records.
    pub was_in_sync: bool,
}

/// The state of a follower, for one leader epoch.
#[derive(Debug)]
pub(crate) struct FollowerState {
    pub(crate) followed: FollowedLeader,
    pub(crate) lease: GapLease,
    pub(crate) resync: Option<Arc<Resync>>,
    /// Whether this log is known not to diverge from the leader's before the leader's log start offset.
    is_start_checked: bool,
    /// Whether the next fetch asks for the last batch of this log, to see whether the leader has it.
    compares_last_batch: bool,
    has_warned_of_gap: bool,
}

impl FollowerState {
    pub(crate) fn new(followed: FollowedLeader) -> Self {
        Self {
            followed,
            lease: GapLease::default(),
            resync: None,
            is_start_checked: false,
            compares_last_batch: false,
            has_warned_of_gap: false,
        }
    }

    /// Whether the leader has answered a fetch without naming a divergence.
    pub(crate) fn is_compared_with_leader(&self) -> bool {
        self.is_start_checked
    }
}

/// The state of a follower that its fetch requests report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FollowerPosition {
    pub(crate) leader_epoch: LeaderEpoch,
    /// The end of the follower's log, and so the next offset to fetch.
    pub(crate) offset: Offset,
    pub(crate) log_start_offset: Offset,
    /// The epoch of the follower's last record, which lets the leader detect that the two logs have diverged.
    pub(crate) last_fetched_epoch: Option<LeaderEpoch>,
    pub(crate) high_watermark: Offset,
    pub(crate) destination: Destination,
}

/// Where fetched records go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Destination {
    Log,
    /// Nowhere: they are only compared with the last batch of the log.
    Comparison,
    /// Into a new copy of the log.
    Resync,
    /// That copy waits for disk space. The follower does not fetch, or its leader would retain all tombstones
    /// meanwhile.
    NoRoom,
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
    /// The log is unchanged, and [`Follower::append_or_adopt_start`] has to follow.
    #[error("the leader has deleted the records with which the end of this log could be compared")]
    UncomparableEnd,
    /// The log is unchanged, and [`Follower::append_or_adopt_start`] has to follow.
    #[error("the log of the new leader begins after segments of this one")]
    UnexplainedStart,
    /// The disk cannot hold the old log and its new copy.
    #[error(
        "the compacted partition has to be copied again, which needs at least {needed_bytes} free bytes"
    )]
    NoRoomForResync { needed_bytes: u64 },
}

impl From<io::Error> for FollowingError {
    fn from(error: io::Error) -> Self {
        Self::Append(error.into())
    }
}

impl From<RemovalError> for FollowingError {
    fn from(error: RemovalError) -> Self {
        match error {
            // A partition that has failed a check follows no leader any more.
            RemovalError::Outdated | RemovalError::Forbidden(_) => Self::Overtaken,
            RemovalError::Storage(error) => error.into(),
        }
    }
}

/// The bounds of the leader's log, sent along with the records.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaderBounds {
    pub(crate) high_watermark: Offset,
    pub(crate) log_start_offset: Offset,
}

impl LeaderBounds {
    /// Whether the start removes only committed records. A follower adopts no other.
    pub(crate) fn are_ordered(self) -> bool {
        self.log_start_offset <= self.high_watermark
    }
}

/// The answer of a leader for one partition, without an error.
#[derive(Clone, Debug)]
pub(crate) struct FetchedRecords {
    /// The offset in the request.
    pub(crate) offset: Offset,
    /// When the request was sent.
    pub(crate) sent_at: Instant,
    pub(crate) records: Bytes,
    pub(crate) bounds: LeaderBounds,
}

impl Partition {
    /// The position of this replica, or `None` if it is not a follower.
    pub(crate) fn follower_position(&self) -> Option<FollowerPosition> {
        let (followed, resync, compares_last_batch) = self
            .role
            .follower()
            .map(|it| (it.followed, it.resync.clone(), it.compares_last_batch))?;

        // Once tiering is off, the leader must not send consumers here for what was in the bucket.
        let reader = self.reader();
        let is_off = self.reader().was_tiered() && !self.config().remote_storage_enable;
        // The leader confirms a DeleteRecords by this offset.
        let stored_start = self.offsets.stored_log_start();
        let position = FollowerPosition {
            leader_epoch: followed.leader_epoch,
            offset: self.reader().log_end_offset(),
            log_start_offset: if is_off {
                stored_start.max(reader.first_base_offset())
            } else {
                stored_start
            },
            last_fetched_epoch: self.reader().latest_epoch(),
            high_watermark: self.high_watermark(),
            destination: Destination::Log,
        };

        if compares_last_batch {
            let offset = position.offset.plus(-1);
            return Some(FollowerPosition {
                offset,
                last_fetched_epoch: None,
                destination: Destination::Comparison,
                ..position
            });
        }

        Some(resync.map_or(position, |resync| {
            resync.position(position, self.directory().recent_space().usable_bytes)
        }))
    }

    /// Whether the leader has committed records that this follower lacks, as far as it knows.
    pub(crate) fn lags(&self) -> bool {
        self.lags.load(Ordering::Relaxed)
    }

    /// Whether the topic is compacted, or this log still has records from the time when it was.
    pub(crate) fn is_compacted(&self) -> bool {
        self.config().cleanup_policy.compact
            || self.reader().cleaned_end() > self.reader().local_log_start_offset()
    }
}

/// A replica as the follower of one leader epoch. Each change fails with [`FollowingError::Overtaken`] once that epoch
/// has ended, so no late response reaches the log of a later one.
#[derive(Clone, Copy)]
pub(crate) struct Follower<'a> {
    partition: &'a Partition,
    leader_epoch: LeaderEpoch,
}

impl<'a> Follower<'a> {
    pub(crate) fn new(partition: &'a Partition, leader_epoch: LeaderEpoch) -> Self {
        Self {
            partition,
            leader_epoch,
        }
    }

    /// Runs `act` on the log if this replica still follows in the leader epoch.
    fn change_log<T>(
        &self,
        act: impl FnOnce(&mut LockedLog<'_>) -> Result<T, FollowingError>,
    ) -> Result<T, FollowingError> {
        let mut log = self.partition.lock_log();
        // The log's lock keeps this replica from leading or following another leader until `act` has finished.
        let followed_epoch = self.partition.followed().map(|it| it.leader_epoch);
        let result = if followed_epoch == Some(self.leader_epoch) {
            act(&mut log)
        } else {
            Err(FollowingError::Overtaken)
        };

        self.partition.mark();
        if let Err(FollowingError::Append(FollowError::Storage(error))) = &result {
            self.partition.fail(error);
        }

        result
    }

    /// Appends records from the leader. Also adopts the leader's log start offset, and its high watermark up to the end
    /// of this log. If the records have to be on disk, [`Partition::awaits_flush`] holds until they are.
    /// Begins a resync instead if compaction may have made this log miss a tombstone or a marker.
    pub(crate) fn append(&self, fetched: &FetchedRecords) -> Result<(), FollowingError> {
        let FetchedRecords {
            ref records,
            bounds,
            ..
        } = *fetched;

        let now_ms = self.partition.environment.clock.now_ms();
        self.change_log(|log| {
            // A response without records usually writes nothing, and must not be mistaken for progress of the disk.
            let _operation = (!records.is_empty()).then(|| self.partition.directory().operation());

            let start = self.partition.reader().log_end_offset();
            self.check_against_leader_start(log, bounds.log_start_offset)?;

            if self.may_lack_start_of_leader(bounds.log_start_offset) {
                self.partition.lags.store(true, Ordering::Relaxed);
                self.begin_resync(
                    log,
                    bounds.log_start_offset..start,
                    "the leader has records before this empty log",
                );
                return Ok(());
            }

            let has_gap = has_gap(records, start);
            let may_append = self.may_append(fetched, has_gap);
            if has_gap && !self.is_known_as_compacted(records) {
                self.warn_of_unexplained_gap();
            } else if !may_append {
                self.partition.lags.store(true, Ordering::Relaxed);
                let offsets = bounds.log_start_offset..start.plus(1);
                self.begin_resync(
                    log,
                    offsets,
                    "the leader has compacted records that this log lacks",
                );
                return Ok(());
            }

            if bounds.high_watermark > start && self.has_uncommitted_compacted_end() {
                // A leader that has copied a compacted log assumes that an epoch begins at its first remaining batch.
                // So it does not notice a log that has diverged within the gap before that batch.
                let first_epoch = batch_headers(records)
                    .next()
                    .map(|first| LeaderEpoch(first.partition_leader_epoch));
                match first_epoch {
                    None => return Ok(()),
                    epoch if epoch > self.partition.reader().latest_epoch() => {
                        self.set_compares_last_batch(true);
                        return Ok(());
                    }
                    Some(_) => {}
                }
            }

            let appended = self.partition.write_records(log, now_ms, |log| {
                let appended = self.append_fetched(log, fetched, now_ms);
                // The records are confirmed even if some of them were refused.
                self.partition.reader().confirm();
                appended
            });

            if appended.is_err() {
                // An empty log may have moved back to its first batch, which then did not fit on the disk.
                log.fit_high_watermark();
            }
            appended?;

            // Otherwise the next fetch is out of range, and what this log then gives up is set aside.
            if bounds.log_start_offset <= self.partition.reader().log_end_offset() {
                self.follow_start(log, bounds.log_start_offset)?;
            }

            self.follow_high_watermark(log, bounds.high_watermark);
            Ok(())
        })
    }

    /// Adopts the log start offset of the leader, up to the end of this log. The segments before it go without waiting
    /// for the next check of the retention, because the disk may be filling up.
    fn follow_start(&self, log: &mut LockedLog<'_>, start: Offset) -> Result<(), FollowingError> {
        if start <= self.partition.reader().log_start_offset() {
            return Ok(());
        }

        let may_free_segment =
            log.would_lose_segment_at(start) || start >= self.partition.reader().log_end_offset();
        log.remove(Removal::LeaderStart { start })?;

        // A resync sets its old log aside as a whole.
        if may_free_segment && !self.partition.is_resyncing() {
            retention::apply_in_background(self.partition);
        }

        Ok(())
    }

    /// Like [`Self::append`], and gives up what lies before the start of a new leader's log. Blocks.
    pub(crate) fn append_or_adopt_start(
        &self,
        fetched: &FetchedRecords,
    ) -> Result<(), FollowingError> {
        let start = fetched.bounds.log_start_offset;

        let appended = self
            .partition
            .environment
            .workers
            .measure(|| self.append(fetched));
        match appended {
            Err(FollowingError::UncomparableEnd) => self.restart(start),
            Err(FollowingError::UnexplainedStart) => {
                self.change_log(|log| Ok(log.remove(Removal::NewLeaderStart { start })?))?;
                self.append(fetched)
            }
            done => done,
        }
    }

    /// Appends the records to the log of this partition, or to its new copy.
    fn append_fetched(
        &self,
        log: &mut PartitionLog,
        fetched: &FetchedRecords,
        now_ms: i64,
    ) -> Result<(), FollowError> {
        if fetched.records.is_empty() {
            return Ok(());
        }

        let appended = log.append_as_follower(&fetched.records, self.leader_epoch, now_ms);
        log.limit_followed_producers(fetched.offset, fetched.bounds.high_watermark, now_ms);

        appended.inspect(|()| {
            self.partition
                .traffic()
                .add(TopicCount::ReplicationBytesIn, fetched.records.len())
        })
    }

    /// Whether uncommitted records of an earlier leader end here where the log of the present one starts, and it has
    /// not compared them with its own.
    ///
    /// A leader forgets its epochs together with its records, so it names no divergence before its log start offset.
    /// Such records would shape the producer state: a transaction could stay open for good, or a retried batch could
    /// be mistaken for a duplicate.
    fn has_uncomparable_end(&self, follower: &FollowerState, leader_start: Offset) -> bool {
        let reader = self.partition.reader();
        let end = reader.log_end_offset();
        !follower.is_start_checked
            && end <= leader_start
            && self.partition.high_watermark() < end
            && reader.latest_epoch() != Some(follower.followed.leader_epoch)
    }

    /// Whether this log is empty, and begins after the start of its leader's. It has no epoch that would show a
    /// divergence, so the leader may have new records there after an unclean election. As a leader, it would have them
    /// all deleted.
    fn may_lack_start_of_leader(&self, leader_start: Offset) -> bool {
        let reader = self.partition.reader();
        leader_start < reader.log_start_offset()
            && reader.log_start_offset() == reader.log_end_offset()
            // The start of a tiered log follows the bucket.
            && !reader.was_tiered()
            && self.partition.followed().is_some_and(|it| !it.was_in_sync)
    }

    /// Refuses the first response of a leader if this log has an uncomparable end, or segments below the leader's
    /// start. That leader may have lost its first segments. Later, it moves its start only by retention and
    /// DeleteRecords.
    fn check_against_leader_start(
        &self,
        log: &PartitionLog,
        leader_start: Offset,
    ) -> Result<(), FollowingError> {
        let is_checked = self
            .partition
            .role
            .follower()
            .is_none_or(|follower| follower.is_start_checked);
        if is_checked {
            return Ok(());
        }

        if let Some(mut follower) = self.partition.role.follower_mut() {
            if self.has_uncomparable_end(&follower, leader_start) {
                return Err(FollowingError::UncomparableEnd);
            }

            // The start of a tiered log follows the bucket.
            if log.would_lose_segment_at(leader_start) && !self.partition.reader().was_tiered() {
                return Err(FollowingError::UnexplainedStart);
            }

            follower.is_start_checked = true;
        }

        Ok(())
    }

    /// Whether the records have no gap, or one that cannot hide anything that this log needs. Updates the [`GapLease`].
    fn may_append(&self, fetched: &FetchedRecords, has_gap: bool) -> bool {
        let reader = self.partition.reader();
        let end = reader.log_end_offset();
        if !has_gap && fetched.bounds.high_watermark <= end {
            // This is the path of every follower that is in sync.
            return true;
        }

        let has_open_transaction = reader.last_stable_offset(Offset(i64::MAX)) <= end;
        let is_empty = reader.local_log_start_offset() == end
            && (!has_open_transaction || reader.has_remote_records());

        let Some(mut follower) = self.partition.role.follower_mut() else {
            return !has_gap;
        };

        let round = self.round(follower.followed, fetched);
        follower.lease = if is_empty && follower.followed.retains_deletes {
            GapLease::begin(round)
        } else {
            follower.lease.after(round)
        };

        // A leader compacts only committed records. Later ones have gaps if it is a mirror, and has checked them.
        let is_uncommitted = follower.followed.was_in_sync && fetched.bounds.high_watermark <= end;
        !has_gap || is_empty || is_uncommitted || follower.lease.is_valid()
    }

    /// Whether anything shows that the topic is or was compacted. Without that, a gap may be a segment that the leader
    /// has lost, and of which this log has the last copy.
    fn is_known_as_compacted(&self, fetched_records: &[u8]) -> bool {
        self.partition.is_compacted() || shows_compaction(fetched_records)
    }

    /// Warns once in a leader epoch, because a topic that was once compacted may have many gaps.
    fn warn_of_unexplained_gap(&self) {
        let Some(mut follower) = self.partition.role.follower_mut() else {
            return;
        };

        if !std::mem::replace(&mut follower.has_warned_of_gap, true) {
            tracing::warn!(
                topic_partition = %self.partition.topic_partition(),
                leader = %follower.followed.leader,
                log_end_offset = self.partition.reader().log_end_offset().0,
                "the leader's log has a gap, and the topic is not compacted; this replica keeps its records and continues \
                 after the gap. Unless the topic was once compacted, the leader has lost records: run `dohle recover \
                 check`"
            );
        }
    }

    fn round(&self, followed: FollowedLeader, fetched: &FetchedRecords) -> FetchRound {
        let fixed = Duration::from_millis(
            u64::try_from(self.partition.config().delete_retention_ms).unwrap_or(0),
        );
        FetchRound {
            retention: if followed.retains_deletes {
                DeleteRetention::WhileFetching
            } else {
                DeleteRetention::Fixed(fixed)
            },
            sent_at: fetched.sent_at,
            now: Instant::now(),
            is_catching_up: fetched.offset < fetched.bounds.high_watermark
                || has_gap(&fetched.records, fetched.offset),
        }
    }

    /// Whether the topic is compacted, and this replica does not know that its last batch was committed.
    fn has_uncommitted_compacted_end(&self) -> bool {
        let committed_end = self
            .partition
            .high_watermark()
            .max(self.partition.reader().cleaned_end());
        committed_end < self.partition.reader().log_end_offset()
            && self.partition.config().cleanup_policy.compact
    }

    fn set_compares_last_batch(&self, compares: bool) {
        if let Some(mut follower) = self.partition.role.follower_mut() {
            follower.compares_last_batch = compares;
        }
    }

    /// Applies the response to a fetch of this log's last batch. Begins a resync unless the leader has that batch.
    /// Blocks.
    pub(crate) fn compare_last_batch(
        &self,
        fetched: &FetchedRecords,
    ) -> Result<(), FollowingError> {
        // A throttled leader sends no records. The next fetch asks again.
        let Some(leaders) = batch_headers(&fetched.records).next() else {
            return Ok(());
        };

        self.change_log(|log| {
            let end = self.partition.reader().log_end_offset();
            let last_offset = end.plus(-1);
            self.set_compares_last_batch(false);

            // Only one leader writes in an epoch, so an offset and an epoch identify a batch.
            let has_same_offset = Offset(leaders.last_offset()) == last_offset;
            let has_same_epoch = self.partition.reader().leader_epoch_at(last_offset)
                == Some(LeaderEpoch(leaders.partition_leader_epoch));
            if has_same_offset && has_same_epoch {
                self.follow_high_watermark(log, fetched.bounds.high_watermark);
            } else {
                let offsets = fetched.bounds.log_start_offset..end.plus(1);
                self.begin_resync(
                    log,
                    offsets,
                    "the leader has compacted the last batch of this log, or never had it",
                );
            }

            Ok(())
        })
    }

    /// Removes the records that the leader does not have, given that `epoch` ends at `end` in the leader's log. Blocks.
    pub(crate) fn truncate_to_leader(
        &self,
        (epoch, end): (LeaderEpoch, Offset),
        leader_start: Offset,
    ) -> Result<(), FollowingError> {
        let reader = self.partition.reader();
        let before = reader.log_end_offset();

        self.truncate(|| {
            let common_end = match reader.end_offset_for_epoch(epoch) {
                Some((own_epoch, own_end)) if own_epoch == epoch => end.min(own_end),
                // This log has no records of that epoch. Everything after the preceding epoch may differ.
                Some((_, own_end)) => own_end,
                None => end,
            };

            // If nothing remains, the divergence may begin among the records that this log has deleted. Its start and
            // its open transactions would then be those of another history. But only committed records are deleted,
            // and the leader of an in-sync replica has all of them.
            let was_in_sync = self.partition.followed().is_some_and(|it| it.was_in_sync);
            let shares_committed = was_in_sync && common_end >= self.partition.high_watermark();
            let may_diverge_earlier = common_end <= reader.log_start_offset() && !shares_committed;
            if may_diverge_earlier {
                common_end.min(leader_start)
            } else {
                common_end
            }
        })?;

        // The divergence may begin before the leader's start. This cannot wait for the next response, because Apache
        // Kafka leaves an idle partition out of it.
        let after = self.partition.reader().log_end_offset();
        let has_only_deleted_records = Offset(0) < after && after < before && after <= leader_start;
        let is_uncomparable = self
            .partition
            .role
            .follower()
            .is_some_and(|it| self.has_uncomparable_end(&it, leader_start));
        if has_only_deleted_records || is_uncomparable {
            self.restart(leader_start)?;
        }

        Ok(())
    }

    /// Truncates the log to `end` if this replica still follows in the leader epoch. Blocks.
    pub(crate) fn truncate(&self, end: impl FnOnce() -> Offset) -> Result<(), FollowingError> {
        self.change_log(|log| {
            let end = end();
            let was_compacted = end < self.partition.reader().cleaned_end();
            self.set_compares_last_batch(false);
            log.remove(Removal::Divergence { end })?;

            let start = self.partition.reader().log_start_offset();
            if was_compacted && start < self.partition.reader().log_end_offset() {
                self.begin_resync(
                    log,
                    start..start,
                    "truncated records had replaced earlier ones",
                );
            }

            Ok(())
        })
    }

    /// Sets the log aside, and continues with an empty one at `start`, the start of the leader's log, which is at or
    /// beyond the end of this one. Blocks.
    pub(crate) fn restart(&self, start: Offset) -> Result<(), FollowingError> {
        self.change_log(|log| {
            let before = self.partition.reader().log_end_offset();
            log.remove(Removal::BehindLeader { start })?;
            self.cancel_resync();
            self.set_compares_last_batch(false);

            tracing::info!(
                topic_partition = %self.partition.topic_partition(),
                from = before.0,
                to = start.0,
                "the leader has deleted records that this log may lack; restarting at the start of the leader's log"
            );

            Ok(())
        })
    }

    /// Advances the high watermark to the leader's, but not beyond the end of this log. It needs the log's lock: once
    /// this broker leads, the former leader's high watermark says nothing about this log.
    fn follow_high_watermark(&self, log: &mut LockedLog<'_>, leaders: Offset) {
        let lags = leaders > self.partition.reader().log_end_offset();
        if self.partition.lags.swap(lags, Ordering::Relaxed) && !lags {
            self.partition
                .directory()
                .set_aside_records()
                .request_review();
        }
        log.follow_high_watermark(leaders);
    }

    /// Empties the log, and continues where the leader has local records. Blocks.
    pub(crate) fn continue_after(&self, state: &LogState) -> Result<(), FollowingError> {
        self.change_log(|log| {
            self.cancel_resync();
            Ok(log.continue_after(state)?)
        })
    }

    /// Sets an unconfirmed last batch aside. This has to precede the first fetch: a raised offset would make that skip
    /// records, and a raised epoch would hide a divergence. Blocks.
    pub(super) fn give_up_last_batch(&self, batch: UnconfirmedBatch) {
        tracing::info!(
            topic_partition = %self.partition.topic_partition(),
            offset = batch.previous_end.0,
            "nothing confirms the offset or the leader epoch of the last batch; fetching it again"
        );

        // Already reported: a failure has taken the partition or its directory offline.
        let _ = self.truncate(|| batch.previous_end);
    }
}
