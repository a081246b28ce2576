//! The steps of a compaction that need the log. The module `compaction` decides when, and rewrites the segments.

use std::io;

use dohle_log::{CompactedSegment, Compaction, CompactionError, LatestKeys, PartitionLog};
use dohle_model::Offset;
use tokio::time::Instant;

use crate::partition::Partition;
use crate::partition::removal::{Removal, RemovalError};

impl Partition {
    /// The share of new records in the log, if it needs compaction. Rolls a log whose newest records are overdue.
    /// Blocks.
    pub(crate) fn compaction_need(&self) -> Option<f64> {
        let end = self.reader().compactable_end(self.high_watermark());
        let now_ms = self
            .expiry_time_ms()
            .unwrap_or_else(|| self.shared.clocks.timestamp_ms());

        let need = self.with_open_log(|log| {
            log.roll_for_compaction(now_ms)?;
            if log.take_rolled() {
                self.flush_in_background();
            }

            log.compaction_need(end, now_ms)
        })?;

        need.inspect_err(|error| self.fail(error)).ok()?
    }
}

/// One compaction of a partition's log, from the choice of its segments on.
pub(crate) struct RunningCompaction<'a> {
    partition: &'a Partition,
    compaction: Compaction,
}

impl<'a> RunningCompaction<'a> {
    /// Flushes the log, and chooses the segments to compact. Returns `None` if there is nothing to do. Blocks.
    pub(crate) fn begin(partition: &'a Partition) -> io::Result<Option<Self>> {
        let own_ms = partition.environment.clock.now_ms();
        let expiry_time_ms = partition.expiry_time_ms();
        if expiry_time_ms.is_none() && partition.config().min_compaction_lag_ms > 0 {
            return Ok(None);
        }

        let clocks = &partition.shared.clocks;
        let now_ms = expiry_time_ms.unwrap_or_else(|| clocks.corrected(own_ms));
        let stable_end = partition
            .reader()
            .compactable_end(partition.last_stable_offset());
        partition.flush_log()?;

        let choose = |log: &mut PartitionLog| {
            if partition.is_resyncing() {
                Ok(None)
            } else {
                log.compaction(stable_end, now_ms)
            }
        };
        let Some(mut compaction) = partition.with_open_log(choose).transpose()?.flatten() else {
            return Ok(None);
        };

        if let Some(leader) = partition.role.leader()
            && let Some(offset) = leader.deletes_needed_from(Instant::now())
        {
            compaction.retain_deletes_from(offset);
        }

        if expiry_time_ms.is_none() {
            compaction.retain_deletes_from(Offset(0));
        }

        // Tombstones keep the time of their expiry when the clock is corrected.
        compaction.retain_new_deletes_since(clocks.latest_possible(own_ms));
        Ok(Some(Self {
            partition,
            compaction,
        }))
    }

    /// The work, which runs without the log's lock.
    pub(crate) fn work(&self) -> &Compaction {
        &self.compaction
    }

    /// Puts a compacted segment in the place of those from which it was made. Blocks.
    pub(crate) fn replace_segments(
        &self,
        compacted: &CompactedSegment,
    ) -> Result<(), CompactionError> {
        let mut log = self.partition.lock_log();
        match log.remove(Removal::Compaction(compacted)) {
            Ok(()) => Ok(()),
            Err(RemovalError::Storage(error)) => Err(error.into()),
            // The folder may belong to another partition by now. Otherwise, the next start removes the new files.
            Err(_) if self.partition.is_closed() => Err(CompactionError::Stopped),
            Err(RemovalError::Outdated | RemovalError::Forbidden(_)) => {
                log.discard_compacted(compacted);
                Err(CompactionError::Stopped)
            }
        }
    }

    /// Notes that all segments have been replaced. Blocks.
    pub(crate) fn finish(&self, keys: &LatestKeys) {
        self.partition
            .with_open_log(|log| log.on_compacted(&self.compaction, keys));
    }

    /// Whether segments of this compaction have left the log for another reason. Blocks.
    pub(crate) fn has_lost_segments(&self) -> bool {
        let has_lost = self
            .partition
            .with_open_log(|log| log.has_lost_segments_of(&self.compaction));
        has_lost == Some(true)
    }
}
