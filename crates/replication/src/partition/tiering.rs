//! What tiered storage does to a partition. The crate `tiering` decides when; nothing here reaches the bucket.

use std::io;

use dohle_log::{LogState, PartitionLog, ReadError};
use dohle_metadata::{LeaderRecoveryState, PartitionImage};
use dohle_model::{LeaderEpoch, Offset};

use crate::following::FollowingError;
use crate::leading::leader_state::LeaderState;
use crate::partition::locked_log::LockedLog;
use crate::partition::{Partition, PartitionError, Role};
use crate::removal::{Removal, RemovalError};

impl Partition {
    /// Whether its topic is tiered, and this broker has no bucket. It then neither leads nor follows: it could not
    /// serve the remote records, and its start would make Apache Kafka's replicas delete them.
    #[must_use]
    pub fn lacks_remote_storage(&self) -> bool {
        let config = self.config();
        config.remote_storage_enable && !config.remote_log_storage_system_enable
    }

    /// Whether the topic's settings ask for the deletion of all remote records. Those from before it was tiered do not,
    /// and those of a rebuilt quorum may be outdated.
    #[must_use]
    pub fn gives_up_remote_records(&self) -> bool {
        let config = self.config();
        !config.remote_storage_enable && config.remote_log_delete_on_disable && !self.may_have_stale_limits()
    }

    /// Whether this replica, which `image` makes the leader, may lack records that were committed.
    pub(crate) fn may_be_behind(&self, image: &PartitionImage, rebuilt_epoch: Option<LeaderEpoch>) -> bool {
        let goes_on_leading = self.leader_epoch().is_some_and(|own| image.leader_epoch.0 <= own.0.saturating_add(1));
        // Each crash of a sole replica is followed by an unclean election, but it has synced all that it has uploaded.
        let may_lack_records =
            image.replicas.len() > 1 || self.has_lost_end() || self.reader().latest_epoch() < rebuilt_epoch;
        image.leader_recovery_state == LeaderRecoveryState::Recovering && may_lack_records && !goes_on_leading
    }

    /// Whether it has to learn from the bucket where the partition ends before it leads. Beginning at the end of an
    /// empty or old log would cut off the later remote records.
    pub(crate) fn must_restore(&self, state: &LeaderState) -> bool {
        let may_be_behind = state.may_be_behind || self.reader().is_unconfirmed();
        may_be_behind && self.config().remote_storage_enable && state.leader_epoch().0 > 0
    }

    /// The epoch in which it leads after [`Self::finish_restoring`], if it waits for that.
    #[must_use]
    pub fn restoring_epoch(&self) -> Option<LeaderEpoch> {
        if let Role::Restoring(state) = &*self.role.read() { Some(state.leader_epoch()) } else { None }
    }

    /// Begins to lead after the records in the bucket, if there are any, unless its role has changed. Blocks.
    ///
    /// # Errors
    /// The disk's error.
    pub fn finish_restoring(&self, epoch: LeaderEpoch, remote: Option<&LogState>) -> Result<(), PartitionError> {
        let mut log = self.lock_log();
        let mut state = match &*self.role.read() {
            Role::Restoring(state) if state.leader_epoch() == epoch => state.clone(),
            _ => return Ok(()),
        };
        if let Some(remote) = remote {
            // Mirrored transactions end with the markers of the source, or with the reset of the producers.
            let last_epoch = remote.epochs.iter().rfind(|(_, start)| *start < remote.offset).map(|it| it.0);
            let is_mirrored = state.mirror.as_ref().is_some_and(|mirror| last_epoch < Some(mirror.base_epoch));
            let aborting_in = if is_mirrored { None } else { Some(epoch) };
            match self.continue_after(&mut log, remote, aborting_in) {
                Ok(()) => {}
                Err(RemovalError::Outdated) => return Ok(()),
                Err(error) => return Err(PartitionError::Offline(error.to_string().into())),
            }
        }
        let operation = self.directory().operation();
        self.begin_epoch(&mut log, &mut state);
        drop(operation);
        let mut role = self.role.write();
        // The log's lock admits no other role meanwhile, except that of being idle.
        if matches!(*role, Role::Restoring(_)) {
            self.change_role(&mut role, Role::Leader(*state));
        }
        drop(role);
        drop(log);
        self.mark();
        self.advance_high_watermark();
        Ok(())
    }

    /// Empties the log of a follower, and continues where its leader has local records. Blocks.
    pub(crate) fn follow_after(&self, leader_epoch: LeaderEpoch, state: &LogState) -> Result<(), FollowingError> {
        self.as_follower(leader_epoch, |log| {
            self.cancel_resync(leader_epoch);
            Ok(self.continue_after(log, state, None)?)
        })
    }

    fn continue_after(
        &self,
        log: &mut LockedLog<'_>,
        state: &LogState,
        aborting_in: Option<LeaderEpoch>,
    ) -> Result<(), RemovalError> {
        let before = self.reader().log_end_offset();
        log.remove(Removal::BehindBucket { state, aborting_in })?;
        tracing::info!(
            topic_partition = %self.topic_partition(),
            from = before.0,
            to = state.offset.0,
            "continuing after the records in remote storage"
        );
        Ok(())
    }

    /// See [`PartitionLog::state_before`]. Blocks.
    ///
    /// # Errors
    /// If this broker does not lead in `epoch`, or the disk's error.
    pub fn state_for_follower(&self, epoch: LeaderEpoch, offset: Offset) -> Result<LogState, PartitionError> {
        let log = self.lock_log();
        self.check_leadership(Some(epoch))?;
        let state = log.state_before(offset.min(self.high_watermark()));
        state.map_err(|source| self.read_error(ReadError::Storage { path: self.reader().active_file(), source }))
    }

    /// Changes the log, whatever the role, and handles the disk's error. It must not append or remove. Blocks.
    ///
    /// # Errors
    /// If the partition is closed, or `change` fails.
    pub fn change_log<T>(&self, change: impl FnOnce(&mut PartitionLog) -> io::Result<T>) -> Result<T, PartitionError> {
        let changed = self.with_open_log(|log| {
            let _operation = self.directory().operation();
            let changed = change(log);
            if log.take_rolled() {
                self.flush_in_background();
            }
            changed
        });
        changed.ok_or_else(|| self.why_not_leading())?.map_err(|source| {
            self.fail(&source);
            PartitionError::Offline(source.to_string().into())
        })
    }
}
