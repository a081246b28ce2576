//! Closes all logs, writes the last checkpoints, and marks the log directories as cleanly shut down.

use std::io;
use std::sync::Arc;

use crate::directories::hosted_directory::{Checkpoint, HostedDirectory};
use crate::partition::Partition;
use crate::replica_manager::ReplicaManager;

impl ReplicaManager {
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
                let count = chunk.len();
                let chunk = chunk.to_vec();
                let close = move || {
                    chunk
                        .iter()
                        .filter(|partition| close_or_report(partition).is_err())
                        .count()
                };

                async move { directory.run_upkeep(close).await.unwrap_or(count) }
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
