//! What tiered storage does to a partition. The crate `tiering` decides when; nothing here reaches the bucket.

use std::io;
use std::sync::atomic::Ordering;

use dohle_log::{LogCut, LogSnapshot, LogState, PartitionLog, ReadError};
use dohle_model::{LeaderEpoch, Offset};

use crate::partition::locked_log::LockedLog;
use crate::partition::removal::{Removal, RemovalError};
use crate::partition::{Partition, PartitionError};

impl Partition {
    /// Whether the topic is tiered, and this broker has no bucket. The replica then neither leads nor follows: it could
    /// not serve the remote records, and its start would make Apache Kafka's replicas delete them.
    #[must_use]
    pub fn lacks_remote_storage(&self) -> bool {
        let config = self.config();
        config.remote_storage_enable && !config.remote_log_storage_system_enable
    }

    pub(crate) fn set_being_added(&self, is_being_added: bool) {
        self.is_being_added.store(is_being_added, Ordering::Relaxed);
    }

    /// Whether a reassignment has to wait before this replica continues after remote records, which it might be unable
    /// to read. A replica that the partition already has catches up while the bucket is down.
    pub(crate) fn awaits_bucket(&self) -> bool {
        self.is_being_added.load(Ordering::Relaxed) && !self.reader().is_bucket_confirmed()
    }

    /// Whether the topic's settings ask for the deletion of all remote records. The settings from before it was tiered
    /// do not, and the settings of a rebuilt quorum may be outdated.
    #[must_use]
    pub fn gives_up_remote_records(&self) -> bool {
        let config = self.config();
        !config.remote_storage_enable
            && config.remote_log_delete_on_disable
            && !self.may_have_stale_limits()
    }

    /// Whether the brokers may keep a backup of the partition in the bucket: its topic is compacted, and so cannot be
    /// tiered.
    #[must_use]
    pub fn may_have_backup(&self) -> bool {
        let config = self.config();
        let is_local = !config.remote_storage_enable && !self.reader().has_remote_records();
        let is_application_state =
            config.cleanup_policy.compact && !self.topic_partition().topic.is_internal();
        config.remote_log_storage_system_enable && is_local && is_application_state
    }

    /// See [`PartitionLog::state_before`]. Blocks.
    ///
    /// # Errors
    /// If this broker does not lead in `epoch` or does not know that state yet, or the disk's error.
    pub fn state_for_follower(
        &self,
        epoch: LeaderEpoch,
        offset: Offset,
    ) -> Result<LogState, PartitionError> {
        let log = self.lock_log();
        self.check_leadership(Some(epoch))?;

        if self.reader().lacks_first_snapshot() {
            // The follower asks again, and would otherwise keep a wrong state for good.
            return Err(PartitionError::NotLeader);
        }

        let state = log.state_before(offset.min(self.high_watermark()));
        state.map_err(|source| {
            self.read_error(ReadError::Storage {
                path: self.reader().active_file(),
                source,
            })
        })
    }

    /// See [`PartitionLog::begin_tiering`]. Blocks.
    ///
    /// # Errors
    /// If the partition is closed, or the disk's error.
    pub fn begin_tiering(&self) -> Result<(), PartitionError> {
        self.change_log(PartitionLog::begin_tiering)
    }

    /// See [`PartitionLog::restore_first_snapshot`]. Blocks.
    ///
    /// # Errors
    /// If the partition is closed, or the disk's error.
    pub fn restore_first_snapshot(&self, state: &LogState) -> Result<(), PartitionError> {
        self.change_log(|log| log.restore_first_snapshot(state))
    }

    /// See [`PartitionLog::note_newest_remote`]. Blocks.
    ///
    /// # Errors
    /// If the partition is closed, or the disk's error.
    pub fn note_newest_remote(&self, end: Offset, timestamp: i64) -> Result<(), PartitionError> {
        self.change_log(|log| log.note_newest_remote(end, timestamp))
    }

    /// See [`PartitionLog::note_synced_segments`]. Blocks.
    ///
    /// # Errors
    /// If the partition is closed.
    pub fn note_synced_segments(&self) -> Result<(), PartitionError> {
        self.change_log(|log| {
            log.note_synced_segments();
            Ok(())
        })
    }

    /// See [`PartitionLog::locally_expired_end`]. Blocks.
    ///
    /// # Errors
    /// If the partition is closed, or the disk's error.
    pub fn locally_expired_end(&self, now_ms: i64) -> Result<Offset, PartitionError> {
        self.change_log(|log| log.locally_expired_end(self.high_watermark(), now_ms))
    }

    /// See [`PartitionLog::cut`]. Blocks.
    ///
    /// # Errors
    /// If the partition is closed.
    pub fn log_cut(&self) -> Result<LogCut, PartitionError> {
        self.change_log(|log| Ok(log.cut()))
    }

    /// See [`PartitionLog::snapshot`]. Blocks.
    ///
    /// # Errors
    /// If the partition is closed.
    pub fn log_snapshot(&self) -> Result<LogSnapshot, PartitionError> {
        self.change_log(|log| Ok(log.snapshot()))
    }

    /// Runs `change` on the log, whatever the role, and handles the disk's error. Blocks.
    fn change_log<T>(
        &self,
        change: impl FnOnce(&mut PartitionLog) -> io::Result<T>,
    ) -> Result<T, PartitionError> {
        let changed = self.with_open_log(|log| {
            let _operation = self.directory().operation();
            let changed = change(log);
            if log.take_rolled() {
                self.flush_in_background();
            }

            changed
        });

        changed
            .ok_or_else(|| self.why_not_leading())?
            .map_err(|source| {
                self.fail(&source);
                PartitionError::Offline(source.to_string().into())
            })
    }
}

impl LockedLog<'_> {
    /// Empties the log, and continues after the records in remote storage. Blocks.
    pub(super) fn continue_after(&mut self, state: &LogState) -> Result<(), RemovalError> {
        let before = self.partition().reader().log_end_offset();
        self.remove(Removal::BehindBucket { state })?;
        tracing::info!(
            topic_partition = %self.partition().topic_partition(),
            from = before.0,
            to = state.offset.0,
            "continuing after the records in remote storage"
        );

        Ok(())
    }
}
