//! The role of a partition, and its changes.
//!
//! A *leadership* is the time over which this broker leads without interruption, even if the controller raises the
//! leader epoch meanwhile. Each waiting request belongs to one leadership and ends with it: the records that it refers
//! to may be replaced as soon as this broker follows another one. [`Partition::change_role`] is the only place where
//! the role changes. Other modules can lock the state of a leader or a follower, but cannot replace it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::{
    MappedRwLockReadGuard, MappedRwLockWriteGuard, RwLockReadGuard, RwLockWriteGuard,
};

use super::locked_log::LockedLog;
use super::{CloseReason, Partition};
use crate::completeness::{Conduct, Situation, conduct};
use crate::partition::following::{FollowedLeader, FollowerState};
use crate::partition::leading::append_queue::AbortedAppends;
use crate::partition::leading::leader_state::LeaderState;
use crate::partition::leading::record_source::RecordSource;

/// How a leader was chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Election {
    /// The controller counts on the replica having all committed records, or it leads already.
    Clean,
    /// The replica may lack committed records.
    Unclean,
}

/// The role of a replica, without its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    Idle,
    Restoring,
    Leader,
    MirrorLeader,
    Follower,
}

/// The role of this broker for a partition that it hosts.
#[derive(Debug)]
pub(super) enum Role {
    /// Neither leader nor follower: the partition has no leader or is closed, or its metadata has not been applied yet.
    Idle,
    /// Accepts appends, and determines which records are committed.
    Leader(LeaderState),
    /// Replicates the log of another broker.
    Follower(FollowerState),
    /// Is elected with a log that may be behind, and leads once the bucket has shown where the partition ends.
    Restoring(Box<LeaderState>),
}

impl Role {
    pub(super) fn leader(&self) -> Option<&LeaderState> {
        match self {
            Self::Leader(state) => Some(state),
            Self::Idle | Self::Restoring(_) | Self::Follower(_) => None,
        }
    }

    pub(super) fn follower(&self) -> Option<&FollowerState> {
        match self {
            Self::Follower(state) => Some(state),
            Self::Idle | Self::Restoring(_) | Self::Leader(_) => None,
        }
    }

    pub(super) fn leader_mut(&mut self) -> Option<&mut LeaderState> {
        match self {
            Self::Leader(state) => Some(state),
            Self::Idle | Self::Restoring(_) | Self::Follower(_) => None,
        }
    }

    fn follower_mut(&mut self) -> Option<&mut FollowerState> {
        match self {
            Self::Follower(state) => Some(state),
            Self::Idle | Self::Restoring(_) | Self::Leader(_) => None,
        }
    }
}

impl Partition {
    pub(crate) fn standing(&self) -> Standing {
        match &*self.role.read() {
            Role::Idle => Standing::Idle,
            Role::Restoring(_) => Standing::Restoring,
            Role::Leader(leader) if leader.source == RecordSource::Mirror => Standing::MirrorLeader,
            Role::Leader(_) => Standing::Leader,
            Role::Follower(_) => Standing::Follower,
        }
    }

    /// The state of this replica if it leads. The role stays locked for reading until the result is dropped.
    pub(crate) fn leader_state(&self) -> Option<MappedRwLockReadGuard<'_, LeaderState>> {
        RwLockReadGuard::try_map(self.role.read(), Role::leader).ok()
    }

    /// Like [`Self::leader_state`], with the role locked for writing.
    pub(crate) fn leader_state_mut(&self) -> Option<MappedRwLockWriteGuard<'_, LeaderState>> {
        RwLockWriteGuard::try_map(self.role.write(), Role::leader_mut).ok()
    }

    /// The state of this replica if it follows. The role stays locked for reading until the result is dropped.
    pub(crate) fn follower_state(&self) -> Option<MappedRwLockReadGuard<'_, FollowerState>> {
        RwLockReadGuard::try_map(self.role.read(), Role::follower).ok()
    }

    /// Like [`Self::follower_state`], with the role locked for writing.
    pub(crate) fn follower_state_mut(&self) -> Option<MappedRwLockWriteGuard<'_, FollowerState>> {
        RwLockWriteGuard::try_map(self.role.write(), Role::follower_mut).ok()
    }

    /// The leader that this replica follows, if it does.
    pub(crate) fn followed(&self) -> Option<FollowedLeader> {
        self.follower_state().map(|follower| follower.followed)
    }

    /// Starts leading in the epoch of `state`. Except in a mirror, the epoch is recorded in the epoch file even before
    /// any data is appended. A closed partition stays closed.
    pub(crate) fn become_leader(&self, mut state: LeaderState, election: Election) {
        if self.is_closed() {
            // A disk that hangs may keep the log locked for ever.
            return;
        }

        let dismissed = {
            let mut log = self.lock_log();
            let next = if self.must_ask_bucket(election) {
                Role::Restoring(Box::new(state))
            } else {
                let _operation = self.directory().operation();
                self.begin_epoch(&mut log, &mut state);
                Role::Leader(state)
            };

            let mut role = self.role.write();
            if self.is_closed() {
                return;
            }

            self.change_role(&mut role, next)
        };

        self.on_role_changed(dismissed);
        self.advance_high_watermark();
    }

    /// Whether this replica has to learn from the bucket where the partition ends before it leads.
    fn must_ask_bucket(&self, election: Election) -> bool {
        let situation = match election {
            Election::Clean => Situation::Elected,
            Election::Unclean => Situation::ElectedUncleanly,
        };

        self.uses_bucket() && conduct(self.completeness(), situation) != Conduct::GoesOn
    }

    /// Whether a bucket may have records of this partition.
    pub(crate) fn uses_bucket(&self) -> bool {
        self.config().remote_storage_enable || self.may_have_backup()
    }

    /// Prepares the log for a leader. Writes to the disk, so the role must not be locked: everything asks for it.
    pub(super) fn begin_epoch(&self, log: &mut LockedLog<'_>, state: &mut LeaderState) {
        // The other replicas take the last batch as it is.
        self.settle_evidence();
        self.begin_mirror_epoch(log, state);

        // A mirror copies the same records again.
        let noted = if state.source == RecordSource::Mirror {
            log.forget_lost_end()
        } else {
            log.reuse_lost_end()
        };
        if let Err(error) = noted {
            self.directory().fail(&error);
        }

        let end = self.reader().log_end_offset();
        state.begin_at(end);

        if state.source != RecordSource::Mirror {
            log.assign_leader_epoch(state.leader_epoch(), end);
        }

        self.reader().confirm();
    }

    /// Starts following another broker. If this broker was the leader, notifies everything that waits on the partition.
    pub(crate) fn follow(&self, following: FollowedLeader) {
        if self.is_closed() {
            // A disk that hangs may keep the log locked for ever.
            return;
        }

        // Under the log's lock, so that no append as leader is still running when the role changes.
        let mut log = self.lock_log();

        // The leader has what is missing.
        if let Err(error) = log.end_restoring() {
            self.fail(&error);
        }

        let mut role = self.role.write();
        if self.is_closed() {
            return;
        }

        let unconfirmed = self.settle_evidence();
        self.lags.store(true, Ordering::Relaxed);
        let dismissed = self.change_role(&mut role, Role::Follower(FollowerState::new(following)));
        drop(role);
        drop(log);

        self.on_role_changed(dismissed);

        if let Some(batch) = unconfirmed {
            self.give_up_last_batch(batch, following);
        }
    }

    /// Stops leading or following. If this broker was the leader, notifies everything that waits on the partition.
    pub(crate) fn resign(&self) {
        let dismissed = self.change_role(&mut self.role.write(), Role::Idle);
        self.on_role_changed(dismissed);
    }

    /// Stops serving requests, and notifies everything that waits on the partition. Only the first reason is kept.
    pub(crate) fn close(&self, reason: CloseReason) {
        let dismissed = {
            // Under the lock, so that a closed partition can never become leader.
            let mut role = self.role.write();
            if self.closed.load().is_none() {
                self.closed.store(Some(Arc::new(reason)));
            }

            self.change_role(&mut role, Role::Idle)
        };

        // This is also needed if it did not lead: consumers may wait for a follower.
        self.dismiss(dismissed.unwrap_or_default());
    }

    /// Changes the role. If this ends a leadership, returns the appends that wait for it. They have to be passed to
    /// [`Self::on_role_changed`] once the lock is released.
    pub(super) fn change_role(&self, role: &mut Role, mut next: Role) -> Option<AbortedAppends> {
        let before = role.leader();
        if let (Some(before), Some(next)) = (before, next.leader_mut()) {
            next.continue_after(before);
        }

        let before = before.map(LeaderState::leading_since);
        let after = next.leader().map(LeaderState::leading_since);

        if let Role::Follower(former) = std::mem::replace(role, next)
            && let Some(resync) = former.resync
        {
            self.remove_copy_in_background(resync);
        }

        if before == after {
            return None;
        }

        // The queue learns of it under the same lock, so that nothing can be added to a leadership that has ended.
        let dismissed = self.appends.change_leadership(after);
        before.map(|_| dismissed)
    }

    fn on_role_changed(&self, dismissed: Option<AbortedAppends>) {
        match dismissed {
            Some(dismissed) => self.dismiss(dismissed),
            None => self.mark(),
        }
    }

    /// Refuses what has waited for a leadership, and wakes the fetches, which then notice its end.
    fn dismiss(&self, dismissed: AbortedAppends) {
        let error = self.why_not_appending();
        dismissed.refuse(&error, |batch| self.note_failure(batch, error.error_code()));
        self.refuse_arrived(&error);
        self.wake_watchers();
    }
}
