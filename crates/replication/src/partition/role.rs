//! The role of a partition, and its changes.
//!
//! A *leadership* is the time over which this broker leads without interruption, even if the controller raises the
//! leader epoch meanwhile. Each waiting request belongs to one leadership and ends with it: the records that it refers
//! to may be replaced as soon as this broker follows another one. [`Partition::change_role`] is the only place where
//! the role changes. Code above the partition can only read the state of a leader.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::{
    MappedRwLockReadGuard, MappedRwLockWriteGuard, RwLock, RwLockReadGuard, RwLockWriteGuard,
};

use super::locked_log::LockedLog;
use super::{CloseReason, Partition};
use crate::completeness::{Conduct, Situation, conduct};
use crate::partition::following::{FollowedLeader, Follower, FollowerState};
use crate::partition::leading::append_queue::AbortedAppends;
use crate::partition::leading::appending::Appender;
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

impl Election {
    /// Whether the elected replica has to learn from the bucket where the partition ends before it leads.
    fn must_ask_bucket(self, partition: &Partition) -> bool {
        let situation = match self {
            Self::Clean => Situation::Elected,
            Self::Unclean => Situation::ElectedUncleanly,
        };

        partition.uses_bucket() && conduct(partition.completeness(), situation) != Conduct::GoesOn
    }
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

/// The role of one partition behind its lock. A caller that needs the log, too, locks that first.
pub(super) struct RoleLock(RwLock<Role>);

impl RoleLock {
    pub(super) fn idle() -> Self {
        Self(RwLock::new(Role::Idle))
    }

    pub(super) fn read(&self) -> RwLockReadGuard<'_, Role> {
        self.0.read()
    }

    pub(super) fn write(&self) -> RwLockWriteGuard<'_, Role> {
        self.0.write()
    }

    /// The state of the replica if it leads. The role stays locked for reading until the result is dropped.
    pub(super) fn leader(&self) -> Option<MappedRwLockReadGuard<'_, LeaderState>> {
        RwLockReadGuard::try_map(self.read(), Role::leader).ok()
    }

    /// Like [`Self::leader`], with the role locked for writing.
    pub(super) fn leader_mut(&self) -> Option<MappedRwLockWriteGuard<'_, LeaderState>> {
        RwLockWriteGuard::try_map(self.write(), Role::leader_mut).ok()
    }

    /// The state of the replica if it follows. The role stays locked for reading until the result is dropped.
    pub(super) fn follower(&self) -> Option<MappedRwLockReadGuard<'_, FollowerState>> {
        RwLockReadGuard::try_map(self.read(), Role::follower).ok()
    }

    /// Like [`Self::follower`], with the role locked for writing.
    pub(super) fn follower_mut(&self) -> Option<MappedRwLockWriteGuard<'_, FollowerState>> {
        RwLockWriteGuard::try_map(self.write(), Role::follower_mut).ok()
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

    /// The leader that this replica follows, if it does.
    pub(crate) fn followed(&self) -> Option<FollowedLeader> {
        self.role.follower().map(|follower| follower.followed)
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
            let next = if election.must_ask_bucket(self) {
                Role::Restoring(Box::new(state))
            } else {
                let _operation = self.directory().operation();
                log.begin_epoch(&mut state);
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

    /// Whether a bucket may have records of this partition.
    pub(super) fn uses_bucket(&self) -> bool {
        self.config().remote_storage_enable || self.may_have_backup()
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

        let unconfirmed = self.evidence.settle();
        self.lags.store(true, Ordering::Relaxed);
        let dismissed = self.change_role(&mut role, Role::Follower(FollowerState::new(following)));
        drop(role);
        drop(log);

        self.on_role_changed(dismissed);

        // A restart takes a replica out of the ISR. One that is in it nevertheless must keep all its records.
        if let Some(batch) = unconfirmed
            && !following.was_in_sync
        {
            Follower::new(self, following.leader_epoch).give_up_last_batch(batch);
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
            resync.remove_in_background(self);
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
        let appender = Appender::for_others(self);
        let error = appender.why_not_appending();
        dismissed.refuse(&error, |batch| self.note_failure(batch, error.error_code()));
        appender.refuse_arrived(&error);
        self.wake_watchers();
    }
}

impl LockedLog<'_> {
    /// Prepares the log for a leader. Writes to the disk, so the role must not be locked: everything asks for it.
    pub(super) fn begin_epoch(&mut self, state: &mut LeaderState) {
        let partition = self.partition();

        // The other replicas take the last batch as it is.
        partition.evidence.settle();
        self.begin_mirror_epoch(state);

        // A mirror copies the same records again.
        let noted = if state.source == RecordSource::Mirror {
            self.forget_lost_end()
        } else {
            self.reuse_lost_end()
        };
        if let Err(error) = noted {
            partition.directory().fail(&error);
        }

        let end = partition.reader().log_end_offset();
        state.begin_at(end);

        if state.source != RecordSource::Mirror {
            self.assign_leader_epoch(state.leader_epoch(), end);
        }

        partition.reader().confirm();
    }
}
