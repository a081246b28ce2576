//! Deletes the tails whose records are in listed segments or have expired, and notices those that have vanished.
//!
//! Each broker does so for its own objects, and the first one also for those of the brokers that are down or gone.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use dohle_metadata::joining::is_tiered;
use dohle_model::{BrokerId, Offset};
use dohle_replication::PartitionKey;
use tokio::time::sleep;

use super::uploading::{folder_of, written_ms};
use super::{OBJECT_BYTES, tail_lifetime};
use crate::error::TieringError;
use crate::manager::RemoteLogManager;
use crate::removal::BucketRemoval;
use crate::services::{Services, TieredReplica};
use crate::store::Store;

/// The number of failed passes in a row that make a finding.
const LASTING_FAILURES: u32 = 2;

/// What a broker knows about its objects with tails.
#[derive(Debug, Default)]
pub(crate) struct TailObjects {
    /// The keys of the objects that this process has written, and not deleted.
    pub(crate) written: BTreeSet<String>,
    /// Why uploads keep failing.
    pub(crate) upload_problem: Option<TieringError>,
    /// Why deletions keep failing.
    pub(crate) deletion_problem: Option<TieringError>,
}

/// Runs until the manager is dropped.
pub(crate) async fn keep_collecting(manager: Weak<RemoteLogManager>, services: Arc<Services>) {
    // Without a limit, there may still be tails from a time with one.
    let age_max = services.copy_max_age_or_default();
    let lifetime = tail_lifetime(age_max);
    let mut delay = age_max;
    let mut failures = 0;
    loop {
        sleep(delay).await;

        let Some(manager) = manager.upgrade() else {
            return;
        };
        let Some(store) = manager.writable_store() else {
            continue;
        };
        if !services.guards_bucket() {
            continue;
        }

        let found = manager.find_former_backups(&store).await;

        let now_ms = services.environment.clock.now_ms();
        let mut pass = Pass {
            services: &services,
            store,
            replicas: manager
                .replicas()
                .into_iter()
                .map(|replica| (replica.key, replica))
                .collect(),
            latest_deletable_ms: manager.latest_deletable_ms(),
            latest_overdue_ms: now_ms.saturating_sub(
                i64::try_from((lifetime + age_max).as_millis()).unwrap_or(i64::MAX),
            ),
            obsolete_ends: BTreeMap::new(),
        };
        drop(manager);

        let error = pass.run().await.and(found).err();
        failures = if error.is_some() { failures + 1 } else { 0 };

        if failures == LASTING_FAILURES
            && let Some(error) = &error
        {
            tracing::warn!(%error, "cannot delete temporary copies of records from the bucket; retrying");
        }

        delay = if failures == 1 { age_max } else { lifetime / 8 };
        let is_lasting = failures >= LASTING_FAILURES;
        services.tails.lock().deletion_problem = if is_lasting { error } else { None };
    }
}

/// One look at all objects for which a broker is responsible.
struct Pass<'a> {
    services: &'a Services,
    store: Arc<Store>,
    replicas: BTreeMap<PartitionKey, Arc<TieredReplica>>,
    /// Objects that were written after this time are in their grace period. It is in milliseconds since 1970.
    latest_deletable_ms: i64,
    /// All records in objects up to this time should have their segments. It is in milliseconds since 1970.
    latest_overdue_ms: i64,
    /// The offset up to which each partition needs no tails, as far as that has been asked.
    obsolete_ends: BTreeMap<PartitionKey, Result<Offset, TieringError>>,
}

impl Pass<'_> {
    /// Collects all objects that are due. An object that cannot be deleted holds up no other.
    async fn run(&mut self) -> Result<(), TieringError> {
        let node_id = self.services.node_id;
        let mut keys = self.own_keys().await?;

        let image = self.services.image.load_full();
        if image.first_broker_with_bucket() == Some(node_id) {
            for folder in self.store.tail_folders().await? {
                let writer = folder
                    .rsplit('/')
                    .next()
                    .and_then(|name| name.parse().ok())
                    .map(BrokerId);

                if writer.is_some_and(|writer| !image.is_active(writer)) {
                    keys.extend(self.store.tail_keys_in(&folder).await?);
                }
            }
        }
        drop(image);

        let mut result = Ok(());
        for key in keys {
            if let Some(written_ms) = written_ms(&key).filter(|ms| *ms <= self.latest_deletable_ms)
            {
                result = result.and(self.collect(key, written_ms).await);
            }
        }

        result
    }

    /// Lists the objects of this broker. If one has vanished, all leaders upload their tails again.
    async fn own_keys(&self) -> Result<BTreeSet<String>, TieringError> {
        let written = self.services.tails.lock().written.clone();
        let folder = folder_of(&self.store, self.services.node_id);
        let keys = BTreeSet::from_iter(self.store.tail_keys_in(&folder).await?);

        let vanished: BTreeSet<&String> = written.difference(&keys).collect();
        if let Some(first) = vanished.first() {
            tracing::warn!(
                count = vanished.len(),
                first,
                "objects have vanished from the bucket, so their records are uploaded again; check its lifecycle rules"
            );

            self.services
                .tails
                .lock()
                .written
                .retain(|key| !vanished.contains(key));
            for replica in self.replicas.values() {
                replica.progress.lock().forget_tails();
            }
        }

        Ok(keys)
    }

    async fn collect(&mut self, key: String, written_ms: i64) -> Result<(), TieringError> {
        let services = self.services;
        let _memory = services.upload_memory.take(OBJECT_BYTES).await;

        let is_overdue = written_ms <= self.latest_overdue_ms;
        let tails = match self.store.tails(&key).await {
            Err(error @ TieringError::Damaged(_)) => {
                return self.give_up(key, &error, is_overdue).await;
            }
            tails => tails?,
        };

        let count = tails.len();
        let mut needed = Vec::new();
        let mut result = Ok(());
        let image = services.image.load_full();
        for tail in tails
            .into_iter()
            .filter_map(|tail| tail.without_given_up(&image))
        {
            let obsolete_end = self.obsolete_end(tail.partition).await;
            let is_obsolete = obsolete_end
                .as_ref()
                .is_ok_and(|end| tail.offsets.end <= *end);
            if !is_obsolete {
                result = result.and(obsolete_end.map(drop));
                if !is_overdue {
                    return result;
                }
                needed.push(tail);
            }
        }

        // One partition that stands still must not keep the deleted records of all others.
        if needed.is_empty() || needed.len() < count {
            services.tails.lock().written.remove(&key);
            self.store
                .remove(BucketRemoval::obsolete_tails(key, &needed))
                .await?;
        }

        result
    }

    /// Has the records of a damaged object uploaded again, and deletes it once they have had the time for that.
    async fn give_up(
        &self,
        key: String,
        error: &TieringError,
        is_overdue: bool,
    ) -> Result<(), TieringError> {
        if self.services.tails.lock().written.remove(&key) {
            tracing::warn!(%error, "uploading the newest records of all partitions again");
            for replica in self.replicas.values() {
                replica.progress.lock().forget_tails();
            }
        } else if is_overdue {
            tracing::warn!(%error, "deleting it, because it would only hold up a restore");
            self.store
                .remove(BucketRemoval::obsolete_tails(key, &[]))
                .await?;
        }

        Ok(())
    }

    async fn obsolete_end(&mut self, partition: PartitionKey) -> Result<Offset, TieringError> {
        if let Some(known) = self.obsolete_ends.get(&partition) {
            return known.clone();
        }
        let end = self.find_obsolete_end(partition).await;
        self.obsolete_ends.insert(partition, end.clone());
        end
    }

    async fn find_obsolete_end(
        &self,
        (topic_id, index): PartitionKey,
    ) -> Result<Offset, TieringError> {
        // A leader knows what it has written, and a manifest may be large.
        let known = self
            .replicas
            .get(&(topic_id, index))
            .and_then(|replica| replica.progress.lock().remote.clone());
        let summary = match known {
            Some(summary) => Some(summary),
            None => {
                let _permit = self.services.manifests.acquire().await;
                self.store
                    .partition(topic_id, index)
                    .manifest()
                    .await?
                    .map(|(manifest, _)| manifest.summary())
            }
        };

        let image = self.services.image.load();
        let is_given_up = match image.topic_by_id(topic_id) {
            // The absence of a topic proves nothing, but the manifest of a deleted one goes after its grace period.
            None => summary.is_none(),
            Some(topic) => {
                // Only its leader knows that a partition is left out, but all can see that its backup was removed.
                let config = self.services.topic_config(&image, &topic.name);
                let is_removed = config.remote_log_delete_on_disable
                    && summary.as_ref().is_none_or(|summary| !summary.is_backup);

                let is_selected = self.services.has_backup(&image, &topic.name) == Some(true);
                let is_uploaded = is_tiered(&image, &topic.name) || (is_selected && !is_removed);
                !is_uploaded
                    && summary
                        .as_ref()
                        .is_none_or(|summary| summary.segment_count == 0)
            }
        };

        Ok(if is_given_up {
            Offset(i64::MAX)
        } else {
            summary.map_or(Offset(0), |summary| summary.offsets.end)
        })
    }
}
