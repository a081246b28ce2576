//! Fills the log of an elected replica from the bucket, before it leads. The crate `tiering` provides the records.

use std::io;

use bytes::Bytes;
use dohle_log::{FollowError, LogState};
use dohle_model::{LeaderEpoch, Offset};

use crate::completeness::Completeness;
use crate::partition::leading::leader_state::LeaderState;
use crate::partition::locked_log::LockedLog;
use crate::partition::removal::{Removal, RemovalError};
use crate::partition::role::Role;
use crate::partition::{Partition, PartitionError};

/// Where the log of an elected replica begins again.
#[derive(Clone, Debug)]
pub enum RestoredStart {
    /// After the remote segments of a tiered topic.
    AfterRemote(LogState),
    /// At the start of a compacted log's backup.
    At(Offset),
}

impl Partition {
    /// The epoch in which this replica leads after [`Self::finish_restoring`], if it waits for that.
    #[must_use]
    pub fn restoring_epoch(&self) -> Option<LeaderEpoch> {
        if let Role::Restoring(state) = &*self.role.read() {
            Some(state.leader_epoch())
        } else {
            None
        }
    }

    /// Locks the log, which keeps the replica from leading or following, if it still waits to lead in `epoch`.
    fn lock_for_restoring(
        &self,
        epoch: LeaderEpoch,
    ) -> Result<(LockedLog<'_>, Box<LeaderState>), PartitionError> {
        let log = self.lock_log();
        let state = match &*self.role.read() {
            Role::Restoring(state) if state.leader_epoch() == epoch => Some(state.clone()),
            _ => None,
        };
        let state = state.ok_or_else(|| self.why_not_leading())?;

        Ok((log, state))
    }

    fn storage_error(&self, error: &io::Error) -> PartitionError {
        self.fail(error);
        PartitionError::Offline(error.to_string().into())
    }

    fn append_error(&self, error: FollowError) -> PartitionError {
        match error {
            FollowError::Storage(error) => self.storage_error(&error),
            other => PartitionError::Offline(other.to_string().into()),
        }
    }

    fn removal_error(&self, error: RemovalError) -> PartitionError {
        match error {
            RemovalError::Outdated => self.why_not_leading(),
            other => PartitionError::Offline(other.to_string().into()),
        }
    }

    /// Sets the local records aside, and begins the log again. It will abort the transactions that are open in the end,
    /// because the rest of them is lost. Blocks.
    ///
    /// # Errors
    /// If it no longer waits to lead in `epoch`, or the disk's error.
    pub fn restart_from_bucket(
        &self,
        epoch: LeaderEpoch,
        start: &RestoredStart,
    ) -> Result<(), PartitionError> {
        let (mut log, _) = self.lock_for_restoring(epoch)?;
        let operation = self.directory().operation();
        log.begin_restoring()
            .map_err(|error| self.storage_error(&error))?;
        drop(operation);

        let restarted = match start {
            RestoredStart::AfterRemote(state) => self.continue_after(&mut log, state),
            RestoredStart::At(start) => log.remove(Removal::BehindBackup { start: *start }),
        };
        restarted.map_err(|error| self.removal_error(error))
    }

    /// Appends committed batches from the bucket. Blocks.
    ///
    /// # Errors
    /// If it no longer waits to lead in `epoch`, a batch does not continue the log, or the disk's error.
    pub fn append_restored(
        &self,
        epoch: LeaderEpoch,
        batches: &Bytes,
    ) -> Result<(), PartitionError> {
        let (mut log, _) = self.lock_for_restoring(epoch)?;

        let start = self.reader().log_start_offset();
        let operation = self.directory().operation();
        // The epochs of a mirror's batches are those of its source.
        let appended = log.append_as_follower(
            batches,
            LeaderEpoch(i32::MAX),
            self.environment.clock.now_ms(),
        );
        drop(operation);

        log.fit_high_watermark();
        log.follow_high_watermark(self.reader().log_end_offset());
        if log.take_rolled() {
            self.flush_in_background();
        }

        appended.map_err(|error| self.append_error(error))?;

        // The first batch may begin with records that were deleted.
        if self.reader().log_start_offset() < start {
            log.remove(Removal::RemoteRetention { start })
                .map_err(|error| self.removal_error(error))?;
        }

        Ok(())
    }

    /// Begins to lead. Blocks.
    ///
    /// # Errors
    /// If it no longer waits to lead in `epoch`, or the disk's error.
    pub fn finish_restoring(&self, epoch: LeaderEpoch) -> Result<(), PartitionError> {
        if self.completeness() == Completeness::HalfRestored {
            self.abort_restored_transactions(epoch)?;
            self.flush_log()
                .map_err(|error| PartitionError::Offline(error.to_string().into()))?;
        }

        let (mut log, mut state) = self.lock_for_restoring(epoch)?;
        let operation = self.directory().operation();
        log.end_restoring()
            .map_err(|error| self.storage_error(&error))?;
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

    fn abort_restored_transactions(&self, epoch: LeaderEpoch) -> Result<(), PartitionError> {
        let (mut log, state) = self.lock_for_restoring(epoch)?;

        // Mirrored transactions end with the markers of the source, or with the reset of the producers.
        if let Some(mirror) = &state.mirror
            && self.reader().latest_epoch() < Some(mirror.base_epoch)
        {
            return Ok(());
        }

        let _operation = self.directory().operation();
        log.abort_transactions(epoch, self.environment.clock.now_ms())
            .map_err(|error| self.append_error(error))
    }
}
