//! Checkpoint files of the hosted partitions, written periodically, when partitions are removed, and at shutdown.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use dohle_seams::OffloadExt;

use crate::directories::hosted_directory::{Checkpoint, CheckpointOffsets, HostedDirectory};
use crate::partition::Partition;
use crate::replica_manager::ReplicaManager;

impl ReplicaManager {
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
            let manager = Arc::clone(self);
            let at = Arc::clone(directory);
            let write = move || manager.write_checkpoint(&at, checkpoint);
            // Already reported: a failure has taken the directory offline.
            let _ = directory.pools().upkeep.run(write).await;
        }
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
        let manager = Arc::clone(self);
        let replace = move || {
            for directory in manager.directories() {
                if directory.failure().is_none()
                    && let Err(error) = directory.log_directory().protect_checkpoints()
                {
                    directory.fail(&error);
                }

                for checkpoint in Checkpoint::ALL {
                    if directory.failure().is_none() && manager.is_stale(directory, checkpoint) {
                        // Already reported: a failure has taken the directory offline.
                        let _ = manager.write_checkpoint(directory, checkpoint);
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
            // A log without an entry starts at its first segment.
            Checkpoint::LogStartOffsets => {
                let start = partition.reader().log_start_offset();
                Some(start).filter(|start| *start != partition.reader().first_base_offset())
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
            self.moves().arriving_in(directory)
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

    pub(crate) fn partitions_in(&self, directory: &Arc<HostedDirectory>) -> Vec<Arc<Partition>> {
        let mut partitions = self.partitions();
        partitions.retain(|partition| Arc::ptr_eq(partition.directory(), directory));
        partitions
    }

    /// Stops serving requests and closes all logs. If all logs of a directory could be closed, the directory is marked
    /// as cleanly shut down, so that the next start can trust them. The marker contains `broker_epoch` (KIP-966).
    /// A directory whose disk stays stalled goes offline, and is left as it is.
    pub async fn shutdown(self: &Arc<Self>, broker_epoch: i64) {
        // No client waits for the disk any more, and giving it up costs a recovery at the next start.
        const STALL_FACTOR: u64 = 2;

        self.stop_maintenance();

        tokio::select! {
            biased;
            () = self.close_directories(broker_epoch) => {}
            () = self.check_for_stalls(STALL_FACTOR) => {}
        }
    }

    async fn close_directories(self: &Arc<Self>, broker_epoch: i64) {
        let stopped = tokio::time::timeout(self.stall_max(), self.moves().stop()).await;
        if stopped.is_err() {
            tracing::warn!(
                "a replica on its way to another log directory waits for a disk; shutting down anyway"
            );
        }

        let closing: Vec<_> = self
            .directories()
            .iter()
            .map(|directory| {
                let manager = Arc::clone(self);
                let directory = Arc::clone(directory);
                async move { manager.close_directory(&directory, broker_epoch).await }
            })
            .collect();
        futures_util::future::join_all(closing).await;
    }

    async fn close_directory(
        self: &Arc<Self>,
        directory: &Arc<HostedDirectory>,
        broker_epoch: i64,
    ) {
        let partitions = self.partitions_in(directory);
        let share = partitions
            .len()
            .div_ceil(self.recovery_threads_per_directory())
            .max(1);
        let jobs: Vec<_> = partitions
            .chunks(share)
            .map(|chunk| {
                let count = chunk.len();
                let chunk = chunk.to_vec();
                let close = move || {
                    chunk
                        .iter()
                        .filter(|partition| close_or_report(partition).is_err())
                        .count()
                };

                async move { self.work_in(directory, close).await.unwrap_or(count) }
            })
            .collect();

        let unclosed: usize = futures_util::future::join_all(jobs).await.into_iter().sum();

        let path = directory.log_directory().path().display().to_string();
        if unclosed > 0 || directory.failure().is_some() {
            tracing::warn!(
                directory = path,
                "log directory was not shut down cleanly; it will be recovered at the next start"
            );
            return;
        }

        let manager = Arc::clone(self);
        let at = Arc::clone(directory);
        let finish = move || {
            let _operation = at.operation();
            for checkpoint in Checkpoint::ALL {
                manager.write_checkpoint(&at, checkpoint)?;
            }
            at.log_directory().mark_clean_shutdown(broker_epoch)
        };

        if let Some(Err(error)) = self.work_in(directory, finish).await {
            tracing::error!(directory = path, %error, "cannot mark a log directory as cleanly shut down");
        }
    }
}

fn close_or_report(partition: &Partition) -> io::Result<()> {
    if partition.directory().failure().is_some() {
        // The directory will not be marked as cleanly shut down anyway.
        return Ok(());
    }

    partition.close_log().inspect_err(|error| {
        tracing::error!(topic_partition = %partition.topic_partition(), %error, "cannot close a log cleanly");
    })
}
