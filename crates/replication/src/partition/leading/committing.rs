//! Which records of a partition are committed: the high watermark, and the changes of the ISR on which it depends.
//!
//! **Rule: every replica that is in the ISR, or may be in it without the leader knowing yet, has all records below the
//! high watermark.** Any of them may lead next, and must still have all records that clients have seen. Two locks keep
//! the rule:
//!
//! - A leader computes *and* stores the high watermark while it holds the role for reading. All changes of what counts
//!   hold it for writing: the role itself, the ISR, proposals, the positions of followers. A follower is thus proposed
//!   for the ISR either before a high watermark is computed, which then waits for it, or after it is stored, and then
//!   needs all records below it.
//! - A follower changes the high watermark only under the log's lock. Without that lock, no leadership begins. So
//!   neither the position of a former leader's log nor a late response of one reaches the high watermark of a later
//!   leadership.
//!
//! The end of the log is read under the same locks, because it moves back when a follower truncates its log. A position
//! that a follower has reported counts only in the leader epoch in which it was fetched.

use std::time::Duration;

use dohle_model::{BrokerId, LeaderEpoch, Offset, PartitionEpoch};
use tokio::time::Instant;

use crate::partition::leading::leader_state::{FollowerFetch, IsrProposal};
use crate::partition::offsets::Movement;
use crate::partition::{Partition, PartitionError};

/// How far the records of one leadership have come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Progress {
    /// The leader epoch in which the leadership began.
    pub(crate) leadership: LeaderEpoch,
    /// Everything before this offset is committed.
    pub(crate) high_watermark: Offset,
    /// Everything before this offset is on disk, as far as `flush.messages` and `flush.ms` require it.
    pub(crate) released_end: Offset,
}

impl Partition {
    /// One past the last committed record: consumers read up to here.
    #[must_use]
    pub fn high_watermark(&self) -> Offset {
        self.offsets.high_watermark()
    }

    /// Consumers with `read_committed` read up to here: every transaction before it has ended.
    #[must_use]
    pub fn last_stable_offset(&self) -> Offset {
        // The high watermark is read first: a transaction that it includes is then already known to the log.
        self.reader().last_stable_offset(self.high_watermark())
    }

    /// The high watermark of the leadership that includes `epoch`: records that were appended in it are committed if
    /// they are before this offset.
    ///
    /// # Errors
    /// If that leadership has ended, or for the same reasons as [`Self::check_leadership`].
    pub fn committed_in(&self, epoch: LeaderEpoch) -> Result<Offset, PartitionError> {
        if let Some(leader) = self.role.leader()
            && leader.includes(epoch)
            && self.directory().failure().is_none()
        {
            return Ok(self.high_watermark());
        }

        Err(self
            .check_leadership(Some(epoch))
            .err()
            .unwrap_or(PartitionError::NotLeader))
    }

    /// Advances the high watermark to what the replicas have, and completes the requests that wait for it. Returns
    /// `None` if this broker does not lead.
    pub(crate) fn advance_high_watermark(&self) -> Option<Progress> {
        let leader = self.role.leader()?;
        let released_end = self.flushes.released_end(self.reader().log_end_offset());
        let settled_end = self.settled_end(released_end);
        let replicated_end = leader.high_watermark(settled_end).unwrap_or(Offset(0));
        let committed = self.offsets.commit(replicated_end);
        let progress = Progress {
            leadership: leader.leading_since(),
            high_watermark: self.high_watermark(),
            released_end,
        };
        drop(leader);

        let movement = committed
            .inspect_err(|violation| self.fail_check(violation))
            .ok()?;
        if movement == Movement::Moved {
            self.directory().high_watermark_moved();
            self.appends.complete(&progress);
            self.wake_watchers();
        }

        Some(progress)
    }

    /// Applies a change of the replicas or the ISR within the leader epoch.
    pub fn update_replicas(
        &self,
        partition_epoch: PartitionEpoch,
        replicas: &[BrokerId],
        isr: &[BrokerId],
    ) {
        if let Some(mut leader) = self.role.leader_mut() {
            leader.update_replicas(partition_epoch, replicas, isr);
        }

        self.wake_watchers();
        self.advance_high_watermark();
    }

    /// Records the progress of a follower. Returns the ISR change that this makes possible, to be proposed to the
    /// controller.
    pub fn on_follower_fetch(
        &self,
        fetch: &FollowerFetch,
        lag_max: Duration,
    ) -> Option<IsrProposal> {
        let (was_idle, has_other_start, proposal) = {
            let mut leader = self.role.leader_mut()?;
            let was_idle = leader.idle_in(fetch.follower).is_some();
            let has_other_start = leader.on_follower_fetch(
                fetch,
                self.reader().log_end_offset(),
                Instant::now(),
                lag_max,
            );

            // Under the same lock as the high watermark: see the rule.
            let proposal = leader.propose_expansion(fetch.follower, self.high_watermark());
            (was_idle, has_other_start, proposal)
        };

        self.advance_high_watermark();

        if was_idle {
            // This fetch may be a late one from outside the session, which then has to repeat its position.
            self.mark();
        }

        if has_other_start {
            // DeleteRecords waits for it.
            self.wake_watchers();
        }

        proposal
    }

    /// Returns an ISR without the followers that have lagged for too long, to be proposed to the controller.
    pub(crate) fn propose_shrinking(&self, lag_max: Duration) -> Option<IsrProposal> {
        let mut leader = self.role.leader_mut()?;
        let proposal =
            leader.propose_shrinking(self.reader().log_end_offset(), Instant::now(), lag_max);
        drop(leader);

        self.advance_high_watermark();
        proposal
    }

    /// Returns the proposal that removes the mark of an unclean election, which makes each start wait for the bucket.
    pub(crate) fn propose_recovered(&self) -> Option<IsrProposal> {
        if !self.uses_bucket() {
            return None;
        }

        self.role.leader_mut()?.propose_recovered()
    }

    /// Applies a proposed ISR that the controller has accepted.
    pub(crate) fn on_isr_changed(
        &self,
        leader_epoch: LeaderEpoch,
        partition_epoch: PartitionEpoch,
        isr: &[BrokerId],
    ) {
        if let Some(mut leader) = self.role.leader_mut() {
            leader.on_isr_changed(leader_epoch, partition_epoch, isr);
        }

        self.wake_watchers();
        self.advance_high_watermark();
    }

    /// Discards a proposed ISR that the controller has rejected.
    pub(crate) fn on_isr_refused(&self, proposal: &IsrProposal) {
        if let Some(mut leader) = self.role.leader_mut() {
            leader.on_isr_refused(proposal);
        }

        self.wake_watchers();
        self.advance_high_watermark();
    }

    /// Stops waiting for a broker that is fenced or shutting down.
    pub(crate) fn on_broker_gone(&self, broker: BrokerId) {
        let was_awaited = self
            .role
            .leader_mut()
            .is_some_and(|mut leader| leader.on_broker_gone(broker));
        if was_awaited {
            self.advance_high_watermark();
        }
    }
}
