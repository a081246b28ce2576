//! Checkpoint files of the hosted partitions, written periodically, when partitions are removed, and at shutdown.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use dohle_model::Offset;
use dohle_seams::OffloadExt;

use crate::directories::hosted_directory::{Checkpoint, CheckpointOffsets, HostedDirectory};
use crate::partition::Partition;
use crate::replicas::HostedReplicas;

impl HostedReplicas {
    /// Writes a checkpoint file of a directory that is online, if its offsets may have changed.
    pub(crate) async fn write_checkpoint_if_due(
        self: &Arc<Self>,
        directory: &Arc<HostedDirectory>,
        checkpoint: Checkpoint,
    ) {
        let due = match checkpoint {
            Checkpoint::HighWatermarks => directory.take_high_watermarks_moved(),
            Checkpoint::RecoveryPoints | Checkpoint::LogStartOffsets | Checkpoint::CleanedEnds => {
                true
            }
        };

        if due && directory.failure().is_none() {
            let replicas = Arc::clone(self);
            let at = Arc::clone(directory);
            let write = move || {
                if checkpoint == Checkpoint::RecoveryPoints {
                    // This advances them, and limits what a start has to replay.
                    at.checkpoint_journal();
                }

                replicas.write_checkpoint(&at, checkpoint)
            };

            // Already reported: a failure has taken the directory offline.
            let _ = directory.pools().upkeep.run(write).await;
        }
    }

    /// Writes the log start offsets of a directory that is online, and tells the partitions. Returns `false` if that
    /// has to be repeated, as on a full disk.
    pub(crate) async fn store_log_starts(
        self: &Arc<Self>,
        directory: &Arc<HostedDirectory>,
    ) -> bool {
        if directory.failure().is_some() {
            return true;
        }

        let replicas = Arc::clone(self);
        let at = Arc::clone(directory);
        let store = move || {
            // The checkpoint gets these offsets, or later ones.
            let partitions = replicas.partitions_in(&at);
            let starts = Vec::from_iter(partitions.iter().map(|it| it.reader().log_start_offset()));
            let written = replicas.write_checkpoint(&at, Checkpoint::LogStartOffsets);

            // A full disk holds up no deletion, because that is its remedy.
            if at.failure().is_none() {
                for (partition, start) in partitions.iter().zip(starts) {
                    partition.on_log_start_stored(start);
                }
            }

            written
        };

        directory.pools().upkeep.run(store).await.is_ok()
    }

    /// Writes all checkpoint files of a directory, unless it has failed. Blocks.
    pub(crate) fn write_all_checkpoints(&self, directory: &Arc<HostedDirectory>) {
        for checkpoint in Checkpoint::ALL {
            if directory.failure().is_none() {
                // Already reported: a failure has taken the directory offline.
                let _ = self.write_checkpoint(directory, checkpoint);
            }
        }
    }

    /// Writes one checkpoint file of one directory. Blocks.
    pub(crate) fn write_checkpoint(
        &self,
        directory: &Arc<HostedDirectory>,
        checkpoint: Checkpoint,
    ) -> io::Result<()> {
        directory.write_checkpoint(checkpoint, || self.offsets_in(directory, checkpoint))
    }

    /// Lets the next start rely on the lists of synced segments, which all logs have brought up to date when they were
    /// opened.
    pub(crate) fn vouch_for_segments(&self) {
        for directory in self
            .directories()
            .iter()
            .filter(|it| !it.log_directory().has_current_segments())
        {
            directory.log_directory().vouch_for_segments();
            directory.high_watermark_moved();
        }
    }

    /// Rewrites checkpoints with offsets beyond the current logs. Such entries belong to logs that were set aside, and
    /// must not apply to later partitions with the same names. Checkpoints that an Apache Kafka has emptied are
    /// restored first.
    pub(crate) async fn replace_stale_checkpoints(self: &Arc<Self>) {
        let replicas = Arc::clone(self);
        let replace = move || {
            for directory in replicas.directories() {
                if directory.failure().is_none()
                    && let Err(error) = directory.log_directory().protect_checkpoints()
                {
                    directory.fail(&error);
                }

                for checkpoint in Checkpoint::ALL {
                    if directory.failure().is_none() && replicas.is_stale(directory, checkpoint) {
                        // Already reported: a failure has taken the directory offline.
                        let _ = replicas.write_checkpoint(directory, checkpoint);
                    }
                }
            }
        };

        self.environment().offload.run(replace).await;
    }

    fn is_stale(&self, directory: &Arc<HostedDirectory>, checkpoint: Checkpoint) -> bool {
        let found = directory.found(checkpoint);
        if found.is_empty() {
            return false;
        }

        let now: BTreeMap<_, _> = self.offsets_in(directory, checkpoint).into_iter().collect();
        found
            .iter()
            .any(|(partition, offset)| now.get(partition).is_none_or(|now| now < offset))
    }

    fn offsets_in(
        &self,
        directory: &Arc<HostedDirectory>,
        checkpoint: Checkpoint,
    ) -> CheckpointOffsets {
        let offset = |partition: &Partition| match checkpoint {
            Checkpoint::RecoveryPoints => Some(partition.recovery_point()),
            // A log without an entry starts at its first segment, or with its remote records.
            Checkpoint::LogStartOffsets => {
                let reader = partition.reader();
                let implied = if reader.was_tiered() {
                    Offset(0)
                } else {
                    reader.first_base_offset()
                };
                Some(reader.log_start_offset()).filter(|start| *start != implied)
            }
            Checkpoint::HighWatermarks => Some(partition.high_watermark()),
            Checkpoint::CleanedEnds => {
                Some(partition.reader().cleaned_end()).filter(|end| end.0 > 0)
            }
        };

        // A replica that is about to arrive is listed before it counts: a crash may follow. Determined first, so that a
        // replica that arrives meanwhile is not missed.
        // Kafka's cleaner stops at a partition that two directories list, and a missing entry only repeats a
        // compaction.
        let arriving = if checkpoint == Checkpoint::CleanedEnds {
            Vec::new()
        } else {
            self.moving.arriving_in(directory)
        };

        let hosted = self.partitions_in(directory);
        let entry = |partition: &Arc<Partition>| {
            Some((partition.topic_partition().clone(), offset(partition)?))
        };

        if arriving.is_empty() {
            return hosted.iter().filter_map(entry).collect();
        }

        let offsets: BTreeMap<_, _> = arriving.iter().chain(&hosted).filter_map(entry).collect();
        offsets.into_iter().collect()
    }
}
