//! Uploads the tails of all quiet partitions that a broker leads, as soon as one of them is due.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use dohle_model::BrokerId;
use dohle_seams::RandomnessExt;
use futures_util::{FutureExt, StreamExt, stream};
use tokio::time::sleep;

use super::{FOLDER, OBJECT_BYTES, Tail};
use crate::error::TieringError;
use crate::manager::RemoteLogManager;
use crate::services::{Services, TieredReplica};
use crate::status::RemoteCount;
use crate::store::Store;
use crate::task::ReplicaTask;

/// The number of partitions that are synced and read at a time.
const READS_MAX: usize = 4;
/// The number of failed attempts in a row that make a finding.
const LASTING_FAILURES: u32 = 2;

/// The key of the folder with a broker's objects.
pub(super) fn folder_of(store: &Store, broker: BrokerId) -> String {
    store.key(&format!("{FOLDER}/{broker}"))
}

/// When an object was written, in milliseconds since 1970. `None` if no broker has named it.
pub(super) fn written_ms(key: &str) -> Option<i64> {
    key.rsplit('/').next()?.split_once('-')?.0.parse().ok()
}

/// Runs until the manager is dropped.
pub(crate) async fn keep_uploading(manager: Weak<RemoteLogManager>, services: Arc<Services>) {
    let Some(age_max) = services.config().copy_max_age else {
        return;
    };

    let mut failures = 0;
    loop {
        sleep(age_max / 8).await;

        let Some(replicas) = manager.upgrade().map(|manager| manager.replicas()) else {
            return;
        };

        let may_write = services.is_checked.load(Ordering::Acquire) && !services.only_reads();
        // The other half of the time is for the next look and for the upload.
        let is_due = may_write
            && replicas
                .iter()
                .any(|replica| replica.has_tail_older_than(age_max / 2));
        let error = if is_due {
            upload_all(&services, replicas).await.err()
        } else {
            None
        };

        failures = if error.is_some() { failures + 1 } else { 0 };
        if failures == LASTING_FAILURES
            && let Some(error) = &error
        {
            tracing::warn!(%error, "cannot upload the newest records of quiet partitions; retrying");
        }

        let is_lasting = failures >= LASTING_FAILURES;
        services.tails.lock().upload_problem = if is_lasting { error } else { None };
    }
}

async fn upload_all(
    services: &Services,
    replicas: Vec<Arc<TieredReplica>>,
) -> Result<(), TieringError> {
    let store = services.store.get().ok_or(TieringError::NotReady)?;
    // During an outage, this spares all partitions their sync.
    store.writable().await?;

    // Encoding an object copies it.
    let object_bytes = OBJECT_BYTES.min(services.upload_memory.size_bytes / 4);
    let _memory = services.upload_memory.take(3 * object_bytes).await;

    let read = |replica: Arc<TieredReplica>| {
        async move {
            let task = ReplicaTask {
                partition: replica.partition.upgrade()?,
                replica,
            };
            let tail = task.read_tail().await?;
            Some((task.replica, tail))
        }
        .boxed()
    };

    let reads: Vec<_> = replicas
        .into_iter()
        .filter(|it| it.progress.lock().may_share)
        .map(read)
        .collect();
    let mut reads = stream::iter(reads).buffer_unordered(READS_MAX);

    let mut gathered = Vec::new();
    let mut size_bytes = 0;
    while let Some(found) = reads.next().await {
        let Some((replica, tail)) = found else {
            continue;
        };

        size_bytes += tail.batches.len();
        gathered.push((replica, tail));

        if size_bytes >= object_bytes {
            upload(services, store, std::mem::take(&mut gathered)).await?;
            size_bytes = 0;
        }
    }

    if gathered.is_empty() {
        Ok(())
    } else {
        upload(services, store, gathered).await
    }
}

async fn upload(
    services: &Services,
    store: &Store,
    gathered: Vec<(Arc<TieredReplica>, Tail)>,
) -> Result<(), TieringError> {
    let (replicas, tails): (Vec<_>, Vec<_>) = gathered.into_iter().unzip();
    let attempt = services.environment.randomness.below(1 << 32);
    let key = format!(
        "{}/{:015}-{attempt:08x}",
        folder_of(store, services.node_id),
        services.timestamp_ms().max(0)
    );

    let object = Tail::encode_all(&tails);
    services.upload_quota.take(object.len()).await;
    store.put(&key, object).await?;

    tracing::debug!(
        key,
        partition_count = tails.len(),
        "uploaded the tails of quiet partitions"
    );
    services.tails.lock().written.insert(key);

    let now_ms = services.uptime_ms();
    for (replica, tail) in replicas.iter().zip(&tails) {
        replica.count(RemoteCount::CopyBytes, tail.batches.len());
        replica.progress.lock().note_tail(tail, now_ms);
    }

    Ok(())
}

impl TieredReplica {
    fn has_tail_older_than(&self, age: Duration) -> bool {
        let Some(partition) = self.partition.upgrade() else {
            return false;
        };

        let committed_end = partition.high_watermark();
        let progress = self.progress.lock();
        progress.may_share
            && progress.pending_age(committed_end, self.services.uptime_ms()) >= Some(age)
    }
}
