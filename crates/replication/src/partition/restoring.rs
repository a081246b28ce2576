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
    /// The epoch in which this replica leads after [`Restore::finish`], if it waits for that.
    #[must_use]
    pub fn restoring_epoch(&self) -> Option<LeaderEpoch> {
        if let Role::Restoring(state) = &*self.role.read() {
            Some(state.leader_epoch())
        } else {
            None
        }
    }
}

/// The restore of a replica that waits to lead in one epoch. Each step fails once it waits for that no longer.
#[derive(Clone, Copy, Debug)]
pub struct Restore<'a> {
    partition: &'a Partition,
    epoch: LeaderEpoch,
}

impl<'a> Restore<'a> {
    /// The restore that belongs to a [`Partition::restoring_epoch`].
    #[must_use]
    pub fn new(partition: &'a Partition, epoch: LeaderEpoch) -> Self {
        Self { partition, epoch }
    }

    /// Locks the log, which keeps the replica from leading or following, if it still waits to lead in the epoch.
    fn lock_log(&self) -> Result<(LockedLog<'_>, Box<LeaderState>), PartitionError> {
        let log = self.partition.lock_log();
        let state = match &*self.partition.role.read() {
            Role::Restoring(state) if state.leader_epoch() == self.epoch => Some(state.clone()),
            _ => None,
        };
        let state = state.ok_or_else(|| self.partition.why_not_leading())?;

        Ok((log, state))
    }

    fn storage_error(&self, error: &io::Error) -> PartitionError {
        self.partition.fail(error);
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
            RemovalError::Outdated => self.partition.why_not_leading(),
            other => PartitionError::Offline(other.to_string().into()),
        }
    }

    /// Sets the local records aside, and begins the log again. It will abort the transactions that are open in the end,
    /// because the rest of them is lost. Blocks.
    ///
    /// # Errors
    /// If it no longer waits to lead in the epoch, or the disk's error.
    pub fn restart(&self, start: &RestoredStart) -> Result<(), PartitionError> {
        let (mut log, _) = self.lock_log()?;
        let operation = self.partition.directory().operation();
        log.begin_restoring()
            .map_err(|error| self.storage_error(&error))?;
        drop(operation);

        let restarted = match start {
            RestoredStart::AfterRemote(state) => log.continue_after(state),
            RestoredStart::At(start) => log.remove(Removal::BehindBackup { start: *start }),
        };
        restarted.map_err(|error| self.removal_error(error))
    }

    /// Appends committed batches from the bucket. Blocks.
    ///
    /// # Errors
    /// If it no longer waits to lead in the epoch, a batch does not continue the log, or the disk's error.
    pub fn append(&self, batches: &Bytes) -> Result<(), PartitionError> {
        let (mut log, _) = self.lock_log()?;

        let start = self.partition.reader().log_start_offset();
        let operation = self.partition.directory().operation();
        // The epochs of a mirror's batches are those of its source.
        let appended = log.append_as_follower(
            batches,
            LeaderEpoch(i32::MAX),
            self.partition.environment.clock.now_ms(),
        );
        drop(operation);

        log.fit_high_watermark();
        log.follow_high_watermark(self.partition.reader().log_end_offset());
        if log.take_rolled() {
            self.partition.flush_in_background();
        }

        appended.map_err(|error| self.append_error(error))?;

        // The first batch may begin with records that were deleted.
        if self.partition.reader().log_start_offset() < start {
            log.remove(Removal::RemoteRetention { start })
                .map_err(|error| self.removal_error(error))?;
        }

        Ok(())
    }

    /// Begins to lead. Blocks.
    ///
    /// # Errors
    /// If it no longer waits to lead in the epoch, or the disk's error.
    pub fn finish(&self) -> Result<(), PartitionError> {
        if self.partition.completeness() == Completeness::HalfRestored {
            self.abort_transactions()?;
            self.partition
                .flush_log()
                .map_err(|error| PartitionError::Offline(error.to_string().into()))?;
        }

        let (mut log, mut state) = self.lock_log()?;
        let operation = self.partition.directory().operation();
        log.end_restoring()
            .map_err(|error| self.storage_error(&error))?;
        log.begin_epoch(&mut state);
        drop(operation);

        let mut role = self.partition.role.write();
        // The log's lock admits no other role meanwhile, except that of being idle.
        if matches!(*role, Role::Restoring(_)) {
            self.partition.change_role(&mut role, Role::Leader(*state));
        }
        drop(role);
        drop(log);

        self.partition.mark();
        self.partition.advance_high_watermark();

        Ok(())
    }

    fn abort_transactions(&self) -> Result<(), PartitionError> {
        let (mut log, state) = self.lock_log()?;

        // Mirrored transactions end with the markers of the source, or with the reset of the producers.
        if let Some(mirror) = &state.mirror
            && self.partition.reader().latest_epoch() < Some(mirror.base_epoch)
        {
            return Ok(());
        }

        let _operation = self.partition.directory().operation();
        log.abort_transactions(self.epoch, self.partition.environment.clock.now_ms())
            .map_err(|error| self.append_error(error))
    }
}
