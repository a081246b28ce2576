//! Gives each tiered or compacted replica of a broker its task and its reader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use dohle_bucket::Bucket;
use dohle_config::ServerConfig;
use dohle_metadata::Image;
use dohle_metadata::features::has_bucket_guards;
use dohle_model::{BrokerEpoch, Offset, PartitionIndex, TopicId, TopicName};
use dohle_replication::{Partition, PartitionKey, ReplicaManager};
use dohle_seams::Environment;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use crate::bucket_watch::BucketWatch;
use crate::error::TieringError;
use crate::reader::RemoteReader;
use crate::services::{Duty, Services, TieredReplica, is_or_was_tiered};
use crate::status::{BucketStatus, PartitionStatus, RemoteCount, RemoteCounts};
use crate::store::Store;
use crate::tails::collecting::keep_collecting;
use crate::tails::gathering::keep_gathering;
use crate::tails::uploading::keep_uploading;
use crate::task::{Progress, ReplicaTask, wants_uploads};
use crate::token::{KnownTokens, RenewalFailures, TokenController, keep_renewing};

/// How often downloaded records make room.
const TIDY_INTERVAL: Duration = Duration::from_millis(500);

/// Everything that tiered storage needs from the broker.
pub struct RemoteLogManagerOptions {
    /// The bucket, which has not been checked.
    pub bucket: Arc<dyn Bucket>,
    /// The id of the cluster.
    pub cluster_id: String,
    /// Clock, disk, randomness and runtimes.
    pub environment: Environment,
    /// The settings, including dynamic ones.
    pub effective: Arc<ArcSwap<ServerConfig>>,
    /// The hosted partitions.
    pub replicas: Arc<ReplicaManager>,
    /// The metadata that the broker publishes.
    pub image: Arc<ArcSwap<Image>>,
    /// The epoch of this broker's registration.
    pub broker_epoch: BrokerEpoch,
    /// Stores the tokens of the bucket.
    pub controller: Arc<dyn TokenController>,
}

/// The tiered storage of a broker. Its tasks end when it is dropped.
#[derive(Debug)]
pub struct RemoteLogManager {
    bucket: Arc<dyn Bucket>,
    cluster_id: String,
    services: Arc<Services>,
    tiered: Mutex<BTreeMap<PartitionKey, Arc<TieredReplica>>>,
    /// The result of the last look at the bucket.
    problem: Mutex<Option<TieringError>>,
    /// Whether `problem` is only the usual wait after a start.
    is_waiting: AtomicBool,
    /// Why another broker seems to use another bucket.
    mismatch: Mutex<Option<TieringError>>,
}

impl Drop for RemoteLogManager {
    fn drop(&mut self) {
        self.stop();
    }
}

impl RemoteLogManager {
    /// Starts the tasks. Returns at once, whatever the state of the bucket.
    #[must_use]
    pub fn start(options: RemoteLogManagerOptions) -> Arc<Self> {
        let services = Arc::new(Services::new(&options));
        let watch = BucketWatch::new(Arc::clone(&services), options.broker_epoch);

        let manager = Arc::new(Self {
            bucket: options.bucket,
            cluster_id: options.cluster_id,
            services: Arc::clone(&services),
            tiered: Mutex::default(),
            problem: Mutex::new(Some(TieringError::NotReady)),
            is_waiting: AtomicBool::new(false),
            mismatch: Mutex::new(None),
        });

        let image = options.image.load();
        manager.follow(&image, image.topics().map(|topic| topic.id));

        services.spawn(watch.run(Arc::downgrade(&manager)));
        services.spawn(keep_renewing(Arc::clone(&services)));
        services.spawn(keep_uploading(
            Arc::downgrade(&manager),
            Arc::clone(&services),
        ));
        services.spawn(keep_collecting(
            Arc::downgrade(&manager),
            Arc::clone(&services),
        ));
        services.spawn(keep_gathering(Arc::clone(&services)));
        manager.services.spawn(async move {
            loop {
                sleep(TIDY_INTERVAL).await;
                services.downloads.tidy_chunks();
            }
        });

        manager
    }

    /// Ends all tasks and their transfers.
    pub fn stop(&self) {
        drop(self.services.tasks.lock().take());
    }

    /// Follows a change of the metadata, after the replica manager has applied it to these topics.
    pub fn follow(&self, image: &Image, topics: impl Iterator<Item = TopicId>) {
        let services = &self.services;
        let config = self.services.config();
        services.upload_quota.0.set(config.copy_bytes_per_second);
        services
            .downloads
            .quota
            .0
            .set(config.fetch_bytes_per_second);

        if services.store.get().is_none()
            && let Some(claim) = image.bucket_claim(&self.cluster_id)
        {
            services.store.get_or_init(|| {
                let controller = Arc::clone(&services.controller);
                let tokens = KnownTokens::new(image.bucket_tokens(), controller);
                Store::of_broker(Arc::clone(&self.bucket), claim, tokens)
            });
        }

        if let Some(tokens) = services.store.get().and_then(|store| store.tokens.as_ref()) {
            tokens.set(image.bucket_tokens());
        }

        self.add_replicas(topics, |partition| {
            is_or_was_tiered(partition) || partition.may_have_backup()
        });
    }

    /// Gives a task to the replicas of all topics that have objects. Nothing else shows that a topic was compacted, and
    /// has left a backup.
    pub(crate) async fn find_former_backups(&self, store: &Store) -> Result<(), TieringError> {
        self.add_replicas(store.stored_topics().await?.into_iter(), |_| true);
        Ok(())
    }

    /// Wakes the tasks of these topics, forgets those of closed replicas, and starts the missing ones.
    fn add_replicas(
        &self,
        topics: impl Iterator<Item = TopicId>,
        needs_task: impl Fn(&Partition) -> bool,
    ) {
        let Some(replicas) = self.services.replicas.upgrade() else {
            return;
        };

        for topic in topics {
            let of_topic = (topic, PartitionIndex(0))..=(topic, PartitionIndex(i32::MAX));
            let mut tiered = self.tiered.lock();
            let mut counts = None;
            let closed = tiered.extract_if(of_topic, |_, replica| {
                replica.changed.notify_one();
                counts.get_or_insert_with(|| Arc::clone(&replica.topic_counts));
                replica
                    .partition
                    .upgrade()
                    .is_none_or(|partition| partition.is_closed())
            });
            closed.for_each(drop);

            let hosted = replicas.topic_by_id(topic);
            for partition in hosted.iter().flat_map(|hosted| hosted.partitions()) {
                if needs_task(partition) {
                    tiered
                        .entry(partition.key())
                        .or_insert_with(|| self.add(partition, counts.get_or_insert_default()));
                }
            }
        }
    }

    fn add(
        &self,
        partition: &Arc<Partition>,
        topic_counts: &Arc<RemoteCounts>,
    ) -> Arc<TieredReplica> {
        let replica = Arc::new(TieredReplica {
            services: Arc::clone(&self.services),
            partition: Arc::downgrade(partition),
            key: partition.key(),
            topic_counts: Arc::clone(topic_counts),
            changed: Notify::new(),
            progress: Mutex::default(),
            download_failure: Mutex::default(),
            has_secrets: AtomicBool::new(false),
        });

        partition
            .reader()
            .set_remote_log(Arc::new(RemoteReader(Arc::clone(&replica))));

        let task = ReplicaTask {
            replica: Arc::clone(&replica),
            partition: Arc::clone(partition),
        };
        self.services.spawn(task.run());

        replica
    }

    /// The cluster's folder, once the bucket has passed its check. `None` if the cluster only reads it.
    #[must_use]
    pub fn writable_store(&self) -> Option<Arc<Store>> {
        let is_writable =
            self.services.is_checked.load(Ordering::Acquire) && !self.services.only_reads();
        if !is_writable {
            return None;
        }

        self.services.store.get().cloned()
    }

    /// The state of the bucket.
    #[must_use]
    pub fn bucket_status(&self) -> BucketStatus {
        // Under the controller of an earlier release, the cluster has no folder yet, and no topic can be tiered.
        let problem = self.services.store.get().and_then(|store| {
            let is_replaced = store.is_taken_over() && !store.claim().is_read_only;
            let problem = self.problem.lock().clone();

            if is_replaced {
                Some(TieringError::TakenOver)
            } else if self.is_waiting.load(Ordering::Relaxed) {
                None
            } else {
                problem
            }
        });

        let image = self.services.image.load();
        let renewal_failures = self.services.renewal_failures.lock();
        let token_problem = renewal_failures.as_ref().and_then(RenewalFailures::lasting);

        let tails = self.services.tails.lock();
        BucketStatus {
            is_unguarded: !has_bucket_guards(&image) && !image.awaits_bucket_guards(),
            token_problem: token_problem.map(TieringError::to_string),
            tail_upload_problem: tails.upload_problem.as_ref().map(TieringError::to_string),
            tail_deletion_problem: tails.deletion_problem.as_ref().map(TieringError::to_string),
            location: self.bucket.to_string(),
            is_read_only: self
                .services
                .store
                .get()
                .is_some_and(|store| store.claim().is_read_only),
            problem: problem.map(|error| error.to_string()),
            mismatch: self.mismatch.lock().as_ref().map(TieringError::to_string),
            cached_bytes: self.services.downloads.chunks.lock().size_bytes(),
        }
    }

    /// Whether a compacted topic has a backup. `None` for all other topics, and for internal ones.
    #[must_use]
    pub fn has_backup(&self, image: &Image, topic: &TopicName) -> Option<bool> {
        self.services.has_backup(image, topic)
    }

    /// Whether `remote.log.backup.topics` matches a topic, at any level of `dohle.version`.
    #[must_use]
    pub fn selects_for_backup(&self, topic: &TopicName) -> bool {
        self.services.selects(topic)
    }

    /// The time by which a topic must have been deleted for its objects to go now, in milliseconds since 1970.
    #[must_use]
    pub fn latest_deletable_ms(&self) -> i64 {
        let now_ms = self
            .services
            .replicas
            .upgrade()
            .and_then(|replicas| replicas.expiry_time_ms());

        match self.services.delete_delay_ms() {
            0 => i64::MAX,
            delay_ms => now_ms.map_or(i64::MIN, |now_ms| now_ms.saturating_sub(delay_ms)),
        }
    }

    /// Returns why the bucket's token keeps this cluster from writing, if it does. Unless `only_validates`, it then
    /// replaces the token, which shuts out the cluster that has written it.
    ///
    /// # Errors
    /// If the bucket or the controller fails, the cluster may only read the bucket, or the claim would hide records of
    /// a partition that this broker leads.
    pub async fn claim_bucket(
        &self,
        only_validates: bool,
    ) -> Result<Option<TieringError>, TieringError> {
        self.services
            .claim_bucket(&self.replicas(), only_validates)
            .await
    }

    pub(crate) fn note_mismatch(&self, mismatch: Option<TieringError>) {
        let before = std::mem::replace(&mut *self.mismatch.lock(), mismatch.clone());
        if before.is_none()
            && let Some(error) = mismatch
        {
            tracing::error!(bucket = %self.bucket, %error, "the brokers do not see the same bucket");
        }
    }

    pub(crate) fn replicas(&self) -> Vec<Arc<TieredReplica>> {
        self.tiered.lock().values().cloned().collect()
    }

    /// All replicas that are or were tiered, or are compacted, with those of a topic together.
    #[must_use]
    pub fn partitions(&self) -> Vec<PartitionStatus> {
        self.replicas()
            .iter()
            .filter_map(|replica| replica.status())
            .collect()
    }

    /// The status of one replica, if it is or was tiered, or is compacted.
    #[must_use]
    pub fn partition(&self, partition: &Partition) -> Option<PartitionStatus> {
        let replica = Arc::clone(self.tiered.lock().get(&partition.key())?);
        replica.status()
    }

    /// The offset after the last uploaded record of a partition that this broker leads. `None` while that is unknown.
    #[must_use]
    pub fn uploaded_end(&self, partition: &Partition) -> Option<Offset> {
        Some(self.partition(partition)?.remote?.offsets.end)
    }

    /// Counts an attempt to give a follower the state before the local records.
    pub fn count_state_for_follower<T, E>(&self, partition: &Partition, result: &Result<T, E>) {
        if let Some(replica) = self.tiered.lock().get(&partition.key()) {
            replica.count_attempt(
                RemoteCount::BuildStateRequests,
                RemoteCount::BuildStateErrors,
                result,
            );
        }
    }

    /// The counts of each hosted topic that is or was tiered or has a backup, and those of the broker since its start.
    #[must_use]
    pub fn counts(&self) -> (BTreeMap<TopicName, Arc<RemoteCounts>>, &RemoteCounts) {
        let of_topic = |it: Arc<TieredReplica>| {
            let partition = it.partition.upgrade()?;
            let uses_bucket = matches!(it.duty(&partition), Duty::Tiering | Duty::Backup);
            uses_bucket.then(|| {
                (
                    partition.topic_partition().topic.clone(),
                    Arc::clone(&it.topic_counts),
                )
            })
        };

        (
            self.replicas().into_iter().filter_map(of_topic).collect(),
            &self.services.totals,
        )
    }

    /// Notes that the bucket answers, and that this broker waits for a renewal of the token.
    pub(crate) fn note_wait(&self, problem: Option<TieringError>) {
        self.is_waiting.store(problem.is_none(), Ordering::Relaxed);
        *self.problem.lock() = problem.or(Some(TieringError::NotReady));
    }

    pub(crate) fn note_look(&self, result: Result<(), TieringError>) {
        self.is_waiting.store(false, Ordering::Relaxed);

        let bucket = &self.bucket;
        let before = std::mem::replace(&mut *self.problem.lock(), result.clone().err());
        let is_news = |error: &TieringError| {
            let is_first = matches!(
                before,
                None | Some(TieringError::NotReady | TieringError::StaleMetadata)
            );
            is_first || error.needs_operator()
        };

        match &result {
            Ok(()) if before.is_some() => {
                let claim = self.services.store.get().map(|store| store.claim());
                let folder = claim.map(|it| &it.folder);
                let only_reads = self.services.only_reads();
                tracing::info!(%bucket, folder, only_reads, "the bucket works");
                for replica in &self.replicas() {
                    replica.changed.notify_one();
                }
            }
            // The broker reports the loss of the controller by itself, and the bucket is not at fault.
            Err(TieringError::StaleMetadata) => {}
            Err(error) if is_news(error) && before.as_ref() != Some(error) => {
                tracing::error!(%bucket, %error, "cannot use the bucket; tiered topics keep their new records on the disks");
            }
            _ => {}
        }
    }
}

impl TieredReplica {
    fn status(&self) -> Option<PartitionStatus> {
        let partition = self
            .partition
            .upgrade()
            .filter(|partition| !partition.is_closed())?;
        let is_backed_up = self.duty(&partition) == Duty::Backup;
        let is_left_out = self.is_left_out(&partition);
        let reader = partition.reader();
        let epoch = partition.leader_epoch();

        let progress = self.progress.lock();
        let progress = Some(&*progress).filter(|progress| progress.epoch == epoch);
        let remote = progress.and_then(|progress| progress.remote.clone());

        let is_readable =
            |end: Offset| reader.has_remote_records() && end > reader.log_start_offset();
        let failed_download = self
            .download_failure
            .lock()
            .in_epoch(epoch)
            .lasting(Instant::now())
            .filter(|(end, _)| is_readable(*end))
            .map(|(_, error)| error);
        let gap = remote
            .as_ref()
            .and_then(|remote| remote.gap.clone())
            .filter(|gap| is_readable(gap.end));
        let mut problem = gap
            .map(|gap| TieringError::Gap(gap.start, gap.end.plus(-1)))
            .or(failed_download);

        let config = partition.config();
        let is_forgotten = !config.remote_storage_enable
            && !config.remote_log_delete_on_disable
            && reader.has_remote_records();
        if problem.is_none() && is_forgotten && epoch.is_some() {
            problem = Some(TieringError::NotTiered);
        }

        // The records of a partition that is left out wait for nothing.
        let uploads = progress.filter(|_| !is_left_out);
        let (delete_lag_segments, delete_lag_bytes) =
            progress.map_or((0, 0), |progress| progress.delete_lag);

        let now_ms = self.services.uptime_ms();
        let is_waiting = partition.restoring_epoch().is_some();
        Some(PartitionStatus {
            is_leader: epoch.is_some() || is_waiting,
            is_waiting,
            wants_uploads: (wants_uploads(&config) || is_backed_up) && !self.services.only_reads(),
            is_backed_up,
            is_left_out,
            has_age_limit: is_backed_up || !config.delays_remote_copy(),
            pending: uploads
                .and_then(Progress::uploaded_end)
                .map(|end| reader.local_tail(end)),
            pending_age: uploads
                .and_then(|progress| progress.pending_age(reader.log_end_offset(), now_ms)),
            problem: problem
                .or_else(|| progress?.first_problem())
                .map(|error| error.to_string()),
            remote,
            delete_lag_segments,
            delete_lag_bytes,
            partition,
        })
    }
}
