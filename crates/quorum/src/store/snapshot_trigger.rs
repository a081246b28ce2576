//! Triggers snapshots after a number of bytes of entries (`metadata.log.max.record.bytes.between.snapshots`), or after
//! a period of time (`metadata.log.max.snapshot.interval.ms`), or because the current one is damaged.

use std::sync::Arc;
use std::time::Duration;

use dohle_config::ServerConfig;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::consensus::types::Raft;
use crate::store::snapshot_store::SnapshotStore;

/// Time for a triggered snapshot to start, which resets the byte counter.
const RETRY: Duration = Duration::from_secs(1);
/// How often the current snapshot is read. A start reads it, too.
const VERIFICATION_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);
/// The time before the next attempt to replace a damaged snapshot. The disk may be full.
const REPAIR_AGAIN: Duration = Duration::from_secs(60);

/// Triggers snapshots until the task is aborted. `bytes` counts the bytes applied since the last snapshot was started.
pub(crate) async fn run(raft: Raft, config: Arc<ServerConfig>, mut bytes: watch::Receiver<u64>) {
    let bytes_max =
        u64::try_from(config.metadata_log_max_record_bytes_between_snapshots).unwrap_or(u64::MAX);

    // 0 means never.
    let interval = u64::try_from(config.metadata_log_max_snapshot_interval_ms)
        .ok()
        .filter(|interval| *interval > 0);
    let far_off = Duration::from_secs(60 * 60 * 24 * 365);
    let interval = interval.map_or(far_off, Duration::from_millis);
    loop {
        // Nothing to do until something has been applied.
        if bytes.wait_for(|bytes| *bytes > 0).await.is_err() {
            return;
        }

        let deadline = Instant::now() + interval;

        // The counter drops to 0 when a snapshot from another replica is installed.
        let reached = bytes.wait_for(|bytes| *bytes == 0 || *bytes >= bytes_max);
        let reached = timeout_at(deadline, reached)
            .await
            .map(|reached| reached.map(|bytes| *bytes));
        match reached {
            Ok(Ok(0)) => continue,
            Ok(Err(_)) => return,
            Ok(Ok(_)) | Err(_) => {}
        }

        if raft.trigger().snapshot().await.is_err() {
            return;
        }

        sleep(RETRY).await;
    }
}

/// Verifies the current snapshot once a day, and triggers a new one whenever it is found damaged, here or elsewhere.
/// Runs until the task is aborted.
pub(crate) async fn repair(raft: Raft, snapshots: SnapshotStore) {
    let mut is_damaged = snapshots.is_damaged();
    loop {
        // Either way, the verification decides what to do.
        let _ = timeout(
            VERIFICATION_INTERVAL,
            is_damaged.wait_for(|is_damaged| *is_damaged),
        )
        .await;

        while !snapshots.verify().await {
            if raft.trigger().snapshot().await.is_err() {
                return;
            }

            let _ = timeout(REPAIR_AGAIN, is_damaged.wait_for(|is_damaged| !is_damaged)).await;
        }
    }
}
