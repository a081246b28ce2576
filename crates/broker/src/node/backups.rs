//! Keeps the backups in the bucket current, and removes deleted topics from it. Each group coordinator uploads its
//! offsets, and the active broker with a bucket and the lowest id does the rest.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use dohle_config::ServerConfig;
use dohle_group_coordinator::GroupCoordinator;
use dohle_metadata::Image;
use dohle_metadata::founding::Founding;
use dohle_model::{BrokerId, TopicId};
use dohle_quorum::ControllerHandle;
use dohle_seams::{Backoff, Environment, OffloadExt};
use dohle_tiering::backup::{Backup, BackupWriter, Subject, encode_metadata};
use dohle_tiering::{BucketRemoval, RemoteLogManager, Store, TieringError};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::coordination::lag::LagMonitor;
use crate::coordination::share_groups::encode_backup;
use crate::metadata::internal_topics::CONSUMER_OFFSETS;
use crate::state::{BackupStatus, BrokerState};

/// The longest delay between attempts while backups are not current.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// The longest delay between two checks for late writes to deleted topics. The delay doubles up to this.
const SWEEP_DELAY_MAX: Duration = Duration::from_hours(24);
/// The number of failed attempts in a row that make a finding.
const LASTING_FAILURES: u64 = 2;

/// The task of a broker with a bucket.
pub(super) struct Backups {
    node_id: BrokerId,
    cluster_id: String,
    interval: Duration,
    environment: Environment,
    image: Arc<ArcSwap<Image>>,
    effective: Arc<ArcSwap<ServerConfig>>,
    controller: ControllerHandle,
    groups: GroupCoordinator,
    lag: Arc<LagMonitor>,
    remote_logs: Arc<RemoteLogManager>,
    status: Arc<Mutex<BackupStatus>>,
    /// The topics whose deletion is part of the stored metadata, so that no restore will ask for their records, and
    /// whose grace period has ended.
    deletable: watch::Sender<BTreeSet<TopicId>>,
}

fn rebuilt_at(image: &Image) -> i64 {
    image
        .founding()
        .and_then(Founding::rebuild)
        .map_or(0, |rebuild| rebuild.offset)
}

impl Backups {
    /// Creates the task. Returns `None` on a broker without a bucket.
    pub(super) fn of(state: &BrokerState) -> Option<Self> {
        Some(Self {
            remote_logs: state.remote_logs.clone()?,
            node_id: state.node_id,
            cluster_id: state.cluster_id.clone(),
            interval: state.effective.load().remote_log().backup_interval,
            environment: state.environment.clone(),
            image: Arc::clone(&state.image),
            effective: Arc::clone(&state.effective),
            controller: state.controller.clone(),
            groups: state.coordinators.groups.clone(),
            lag: Arc::clone(&state.lag),
            status: Arc::clone(&state.backups),
            deletable: watch::Sender::default(),
        })
    }

    /// Runs until it is dropped.
    pub(super) async fn run(self) {
        // Deleting a large topic takes long, and must not delay backups.
        tokio::join!(self.keep_current(), self.sweep_deleted_topics());
    }

    async fn keep_current(&self) {
        let mut writers = BTreeMap::new();
        let mut failing_since = None;
        let mut written = BTreeSet::new();
        loop {
            let Some(store) = self.remote_logs.writable_store() else {
                sleep(self.interval.min(RETRY_DELAY)).await;
                continue;
            };

            let began = Instant::now();
            let image = self.image.load_full();
            let duties = self.duties(&image);
            let mut has_failed = false;
            let rebuilt_at = rebuilt_at(&image);

            if !self.is_first(&image) {
                self.deletable
                    .send_if_modified(|known| !std::mem::take(known).is_empty());
            }

            writers.retain(|duty, _| duties.contains(duty));

            // One at a time, which bounds the memory.
            for &duty @ (subject, _) in &duties {
                let writer = writers.entry(duty).or_insert_with(|| {
                    BackupWriter::new(subject, rebuilt_at).after_start(!written.contains(&subject))
                });
                let Err(error) = self.back_up(writer, &store, &image, subject).await else {
                    written.insert(subject);
                    continue;
                };

                has_failed = true;

                // Another broker may have taken the duty over, so a newer backup says nothing about the disks.
                if !self.controller.has_current_metadata() {
                    failing_since = None;
                    continue;
                }

                // Short failures are usual when leaders change.
                let lasts = failing_since.get_or_insert(began).elapsed() >= RETRY_DELAY;
                if lasts
                    && self
                        .status
                        .lock()
                        .problem
                        .replace(error.to_string())
                        .is_none()
                {
                    tracing::warn!(%error, "cannot back up the metadata or committed offsets; retrying");
                }
            }

            if !has_failed {
                failing_since = None;
                let mut status = self.status.lock();
                status.current_at = (!duties.is_empty()).then_some(began);
                status.problem = None;
            }

            drop(image);
            sleep(if has_failed {
                self.interval.min(RETRY_DELAY)
            } else {
                self.interval
            })
            .await;
        }
    }

    /// What this broker has to back up, each with a number that changes when the duty begins again.
    fn duties(&self, image: &Image) -> BTreeSet<(Subject, i64)> {
        let partitions = image
            .topic(CONSUMER_OFFSETS)
            .into_iter()
            .flat_map(|topic| topic.partitions());
        let led = partitions.filter(|(_, partition)| partition.leader == Some(self.node_id));
        let offsets = led
            .map(|(index, partition)| (Subject::Offsets(index.0), partition.leader_epoch.0.into()));

        offsets
            .chain(
                self.is_first(image)
                    .then(|| (Subject::Metadata, rebuilt_at(image))),
            )
            .collect()
    }

    fn is_first(&self, image: &Image) -> bool {
        image.first_broker_with_bucket() == Some(self.node_id)
    }

    async fn back_up(
        &self,
        writer: &mut BackupWriter,
        store: &Store,
        image: &Arc<Image>,
        subject: Subject,
    ) -> Result<(), TieringError> {
        let position = image.metadata_offset();
        let taken_at_ms = self.environment.clock.now_ms();

        let content = match subject {
            Subject::Metadata => {
                let cluster_id = self.cluster_id.clone();
                let image = Arc::clone(image);
                let config = self.effective.load_full();
                self.environment
                    .offload
                    .run(move || encode_metadata(&cluster_id, &image, &config.topic_defaults))
                    .await
            }
            Subject::Offsets(partition) => self.read_offsets(partition).await?,
        };

        let backup = Backup {
            generation: store.claim().generation,
            position,
            taken_at_ms,
            content,
        };

        writer.write(store, &backup).await?;

        if subject == Subject::Metadata {
            let deleted = BTreeSet::from_iter(
                image.remote_topics_deleted_by(self.remote_logs.latest_deletable_ms()),
            );
            self.deletable
                .send_if_modified(|known| std::mem::replace(known, deleted) != *known);
        }

        Ok(())
    }

    async fn read_offsets(&self, partition: i32) -> Result<Bytes, TieringError> {
        let failed = |error: &dyn Display| {
            TieringError::Local(format!(
                "cannot read the offsets of the groups in {CONSUMER_OFFSETS}-{partition}: {error}"
            ))
        };

        let backup = self.groups.back_up_offsets(partition).await;
        let backup = backup.map_err(|error| failed(&error))?;
        let encoded = encode_backup(&self.lag, backup).await;
        encoded.map_err(|error| failed(&error))
    }

    async fn sweep_deleted_topics(&self) {
        let mut deletable = self.deletable.subscribe();
        let mut backoff = Backoff::new(self.interval, SWEEP_DELAY_MAX);
        let mut failures = 0;
        loop {
            let has_changed = timeout(backoff.next_delay(), deletable.changed())
                .await
                .is_ok();
            let topics = deletable.borrow_and_update().clone();
            let error = self.sweep(&topics).await.err();
            failures = if error.is_some() { failures + 1 } else { 0 };

            if let Some(error) = &error
                && failures == LASTING_FAILURES
            {
                tracing::warn!(%error, "cannot remove a deleted topic from the bucket; retrying");
            }

            if has_changed || error.is_some() {
                backoff.reset();
            }

            self.status.lock().deletion_problem = match error {
                Some(error) if failures >= LASTING_FAILURES => Some(error.to_string()),
                _ => None,
            };
        }
    }

    /// Removes the objects of deleted topics. This costs one listing if nothing is left of them.
    async fn sweep(&self, topics: &BTreeSet<TopicId>) -> Result<(), TieringError> {
        if topics.is_empty() {
            return Ok(());
        }

        let Some(store) = self.remote_logs.writable_store() else {
            return Ok(());
        };

        // An object that the store holds must not keep those of other topics.
        let mut result = Ok(());
        for topic in store.stored_topics().await?.intersection(topics) {
            let removal = BucketRemoval::deleted_topic(*topic, &self.image.load());
            if let Some(removal) = removal {
                result = result.and(store.remove(removal).await);
            }
        }

        result
    }
}
