//! The steps of a move to another log directory that need the log. The module `directory_moves` decides when, copies
//! the files, and renames the folders.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use dohle_log::{CopyError, CopySource, LogCopy};
use parking_lot::MutexGuard;

use crate::directories::hosted_directory::HostedDirectory;
use crate::partition::Partition;
use crate::partition::locked_log::LockedLog;

/// What a partition's log had at one moment, for one step of its copy.
pub(crate) struct MoveSource<'a> {
    partition: &'a Partition,
    files: CopySource,
}

impl<'a> MoveSource<'a> {
    /// Returns `None` if the partition is closed. Blocks.
    pub(crate) fn of(partition: &'a Partition, now_ms: i64) -> Option<Self> {
        let files = partition.with_open_log(|log| log.copy_source(now_ms))?;
        Some(Self { partition, files })
    }

    pub(crate) fn files(&self) -> &CopySource {
        &self.files
    }

    /// Whether the partition is still open, and no segment has been replaced or truncated since. Blocks.
    pub(crate) fn is_current(&self) -> bool {
        let has_changed = self
            .partition
            .with_open_log(|log| log.has_changed_since(&self.files));
        has_changed == Some(false)
    }
}

/// Keeps all flushes of a partition waiting while the names of its folders are not durable.
pub(crate) struct PausedFlushes<'a> {
    partition: &'a Partition,
    _flushing: MutexGuard<'a, ()>,
}

impl<'a> PausedFlushes<'a> {
    /// Waits for the flush that is running. Blocks.
    pub(crate) fn begin(partition: &'a Partition) -> Self {
        Self {
            partition,
            _flushing: partition.flushing.lock(),
        }
    }

    /// Keeps all changes of the log waiting, too. Returns `None` if the partition is closed. Blocks.
    pub(crate) fn pause_log(&self) -> Option<PausedLog<'_>> {
        let log = self.partition.lock_log();
        (!self.partition.is_closed()).then_some(PausedLog(log))
    }
}

/// A log that stands still for the end of its move. It can only be copied, and continued in the copy.
pub(crate) struct PausedLog<'a>(LockedLog<'a>);

impl PausedLog<'_> {
    /// See [`PartitionLog::copy_source`](dohle_log::PartitionLog::copy_source).
    pub(crate) fn copy_source(&self, now_ms: i64) -> CopySource {
        self.0.copy_source(now_ms)
    }

    /// Makes sure that the journal of the present log directory neither has nor gets records of the log. Blocks.
    pub(crate) fn leave_journal(&mut self) -> io::Result<()> {
        self.0.leave_own_journal()
    }

    /// See [`PartitionLog::complete_copy`](dohle_log::PartitionLog::complete_copy).
    pub(crate) fn complete_copy(
        &self,
        copy: &mut LogCopy,
        bytes_max: u64,
        now_ms: i64,
    ) -> Result<bool, CopyError> {
        self.0.complete_copy(copy, bytes_max, now_ms)
    }

    /// Lets the partition continue in its complete copy, which has been renamed to `folder` in `directory`.
    pub(crate) fn continue_in(
        &mut self,
        copy: &mut LogCopy,
        folder: PathBuf,
        directory: &Arc<HostedDirectory>,
    ) {
        self.0.continue_in(copy, folder);

        let partition = self.0.partition();
        let position = partition.shared.position_of(directory);
        partition.directory_at.store(position, Ordering::Release);
        directory.high_watermark_moved();
    }
}
