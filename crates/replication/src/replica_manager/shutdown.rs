//! Closes all logs, writes the last checkpoints, and marks the log directories as cleanly shut down.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use dohle_seams::Fault;

use crate::directories::hosted_directory::{Checkpoint, HostedDirectory};
use crate::partition::Partition;
use crate::replica_manager::ReplicaManager;

impl ReplicaManager {
    /// Stops serving requests and closes all logs. If all logs of a directory could be closed, the directory is marked
    /// as cleanly shut down, so that the next start can trust them. The marker contains `broker_epoch` (KIP-966).
    /// A directory whose disk stays stalled goes offline, and is left as it is.
    ///
    /// Returns the directories whose disks have failed meanwhile, so that they may lack acknowledged records.
    pub async fn shutdown(self: &Arc<Self>, broker_epoch: i64) -> Vec<PathBuf> {
        // No client waits for the disk any more, and giving it up costs a recovery at the next start.
        const STALL_FACTOR: u64 = 2;

        self.stop_maintenance();

        let directories = self.directories().iter();
        let online: Vec<_> = directories.filter(|it| it.failure().is_none()).collect();

        tokio::select! {
            biased;
            () = self.close_directories(broker_epoch) => {}
            () = self.check_for_stalls(STALL_FACTOR) => {}
        }

        let failed = online.into_iter().filter(|it| it.failure().is_some());
        failed.map(|it| it.path().to_owned()).collect()
    }

    async fn close_directories(self: &Arc<Self>, broker_epoch: i64) {
        let stopped = tokio::time::timeout(self.stall_max(), self.moves.stop()).await;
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
        let partitions = self.replicas.partitions_in(directory);
        let share = partitions
            .len()
            .div_ceil(self.hosting.settings().recovery_threads_per_directory)
            .max(1);
        let jobs: Vec<_> = partitions
            .chunks(share)
            .map(|chunk| {
                let chunk = chunk.to_vec();
                let close = move || {
                    let closed = chunk.iter().map(|partition| close_or_report(partition));
                    closed.filter_map(Result::err).collect::<Vec<_>>()
                };

                directory.run_upkeep(close)
            })
            .collect();

        let results = futures_util::future::join_all(jobs).await;
        let errors: Vec<_> = results.into_iter().flatten().flatten().collect();

        // Only now, so that the other logs have had their chance to reach the disk.
        if let Some(error) = errors.iter().find(|error| Fault::of(error) == Fault::Disk) {
            directory.fail(error);
        }

        let path = directory.log_directory().path().display().to_string();
        if !errors.is_empty() || directory.failure().is_some() {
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
                manager.replicas.write_checkpoint(&at, checkpoint)?;
            }
            at.log_directory().mark_clean_shutdown(broker_epoch)
        };

        if let Some(Err(error)) = directory.run_upkeep(finish).await {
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
