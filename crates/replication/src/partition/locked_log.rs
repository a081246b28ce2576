//! The log of a partition while it is locked, and what happens when the lock is released.

use std::io;
use std::ops::{Deref, DerefMut};

use dohle_log::PartitionLog;
use dohle_model::Offset;
use parking_lot::MutexGuard;

use super::Partition;
use super::offsets::Movement;
use crate::directories::hosted_directory::Checkpoint;
use crate::partition::leading::appending::Appender;

/// The log, locked by a caller other than an appender. Dropping this guard checks the order of the offsets, tells
/// checkpoints and waiting requests what has moved, and writes the batches that appenders have queued meanwhile. The
/// role must not be locked then.
pub(crate) struct LockedLog<'a> {
    partition: &'a Partition,
    log: Option<MutexGuard<'a, PartitionLog>>,
    /// The log start offset when the lock was taken. Whatever moves the start is news for the partition's fetch
    /// sessions.
    log_start_offset: Offset,
    has_moved_high_watermark: bool,
    has_gone_back: bool,
}

impl<'a> LockedLog<'a> {
    pub(super) fn new(partition: &'a Partition, log: MutexGuard<'a, PartitionLog>) -> Self {
        let log_start_offset = partition.reader().log_start_offset();
        Self {
            partition,
            log: Some(log),
            log_start_offset,
            has_moved_high_watermark: false,
            has_gone_back: false,
        }
    }

    /// Lets a test shape or damage a log, as no other code outside this module can.
    #[cfg(test)]
    pub(crate) fn for_test(partition: &'a Partition) -> Self {
        partition.lock_log()
    }

    pub(super) fn partition(&self) -> &'a Partition {
        self.partition
    }

    /// Advances the high watermark of a follower to its leader's, but not beyond the end of this log.
    pub(super) fn follow_high_watermark(&mut self, leaders: Offset) {
        let committed_end = leaders.min(self.partition.reader().log_end_offset());
        match self.partition.offsets.commit(committed_end) {
            Ok(Movement::Moved) => self.has_moved_high_watermark = true,
            Ok(Movement::Unmoved) => {}
            Err(violation) => self.partition.fail_check(&violation),
        }
    }

    /// See [`PartitionLog::leave_journal`]. Blocks.
    pub(super) fn leave_own_journal(&mut self) -> io::Result<()> {
        let partition = self.partition;
        let journal = partition.directory().log_directory().journal();
        self.leave_journal(journal, partition.topic_id())
    }

    /// Notes that offsets may get other records, so that the checkpoints must not vouch for them any more.
    pub(super) fn note_gone_back(&mut self) {
        self.has_gone_back = true;
    }

    /// Moves the high watermark into the bounds of the log, after these have changed.
    pub(crate) fn fit_high_watermark(&mut self) {
        if self.partition.offsets.is_outside_log() {
            // Waits for a leader that is committing by the former bounds.
            let _role = self.partition.role.write();
            self.partition.offsets.fit_to_log();
            self.has_moved_high_watermark = true;
        }
    }
}

impl Deref for LockedLog<'_> {
    type Target = PartitionLog;

    fn deref(&self) -> &PartitionLog {
        self.log.as_ref().expect("held until it is dropped")
    }
}

impl DerefMut for LockedLog<'_> {
    fn deref_mut(&mut self) -> &mut PartitionLog {
        self.log.as_mut().expect("held until it is dropped")
    }
}

impl Drop for LockedLog<'_> {
    fn drop(&mut self) {
        let partition = self.partition;
        // A change that has failed halfway has closed the partition.
        if let Err(violation) = partition.offsets.check()
            && !partition.is_closed()
        {
            partition.fail_check(&violation);
        }

        if partition.reader().log_start_offset() != self.log_start_offset {
            partition.mark();
            partition.directory().log_start_moves().notify_one();
        }

        let lowered = (self.has_gone_back && !partition.is_closed()).then(|| {
            [
                (
                    Checkpoint::LogStartOffsets,
                    partition.reader().log_start_offset(),
                ),
                (Checkpoint::RecoveryPoints, self.recovery_point()),
                (Checkpoint::HighWatermarks, partition.high_watermark()),
                (Checkpoint::CleanedEnds, partition.reader().cleaned_end()),
            ]
        });

        // The periodic writer of the checkpoints locks logs.
        self.log = None;

        for (checkpoint, offset) in lowered.into_iter().flatten() {
            partition
                .directory()
                .lower_checkpoint(checkpoint, partition.topic_partition(), offset);
        }

        if self.has_moved_high_watermark {
            partition.directory().high_watermark_moved();
            // Consumers may read from followers (KIP-392).
            partition.wake_watchers();
        }

        Appender::for_others(partition).drain();
    }
}
