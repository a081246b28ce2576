//! Gives each tiered replica of a broker its task and its reader, and watches the bucket.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use dohle_bucket::Bucket;
use dohle_config::ServerConfig;
use dohle_metadata::Image;
use dohle_model::{BrokerId, Offset, PartitionIndex, TopicId, TopicName};
use dohle_replication::{Partition, PartitionKey, ReplicaManager};
use dohle_seams::{Backoff, Environment, RandomnessExt};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::error::TieringError;
use crate::reader::RemoteReader;
use crate::removal::BucketRemoval;
use crate::services::{Services, TieredReplica};
use crate::status::{BucketStatus, PartitionStatus, RemoteCount, RemoteCounts};
use crate::store::Store;
use crate::task::{ReplicaTask, wants_uploads};

/// How often downloaded records make room.
const TIDY_INTERVAL: Duration = Duration::from_millis(500);
/// How often the bucket is looked at, at least and at most.
const LOOK_INTERVAL_MAX: Duration = Duration::from_secs(30);
const LOOK_INTERVAL_MIN: Duration = Duration::from_secs(1);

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
}

impl Drop for RemoteLogManager {
    fn drop(&mut self) {
        self.stop();
    }
}

impl RemoteLogManager {
    /// Returns at once, whatever the state of the bucket.
    #[must_use]
    pub fn start(options: RemoteLogManagerOptions, image: &Image) -> Arc<Self> {
        let RemoteLogManagerOptions { bucket, cluster_id, environment, effective, replicas } = options;
        let services = Arc::new(Services::new(environment, effective, &replicas));
        let problem = Mutex::new(Some(TieringError::NotReady));
        let manager = Arc::new(Self { bucket, cluster_id, services, tiered: Mutex::default(), problem });
        manager.follow(image, image.topics().map(|topic| topic.id));
        let services = Arc::clone(&manager.services);
        manager.services.spawn(watch_bucket(Arc::downgrade(&manager), Arc::clone(&services), replicas.node_id()));
        manager.services.spawn(async move {
            loop {
                sleep(TIDY_INTERVAL).await;
                services.downloads.tidy_chunks();
            }
        });
        manager
    }

    /// Ends all transfers.
    pub fn stop(&self) {
        drop(self.services.tasks.lock().take());
    }

    /// Follows a change of the metadata, after the replica manager has applied it to these topics.
    pub fn follow(&self, image: &Image, topics: impl Iterator<Item = TopicId>) {
        let (services, config) = (&self.services, self.services.config());
        services.upload_quota.0.set(config.copy_bytes_per_second);
        services.downloads.quota.0.set(config.fetch_bytes_per_second);
        if services.store.get().is_none()
            && let Some(claim) = image.bucket_claim(&self.cluster_id)
        {
            services.store.get_or_init(|| Store::new(Arc::clone(&self.bucket), claim));
        }
        let Some(replicas) = services.replicas.upgrade() else { return };
        for topic in topics {
            let of_topic = (topic, PartitionIndex(0))..=(topic, PartitionIndex(i32::MAX));
            let (mut tiered, mut counts) = (self.tiered.lock(), None);
            let closed = tiered.extract_if(of_topic, |_, replica| {
                replica.changed.notify_one();
                counts.get_or_insert_with(|| Arc::clone(&replica.topic_counts));
                replica.partition.upgrade().is_none_or(|partition| partition.is_closed())
            });
            closed.for_each(drop);
            for partition in replicas.topic_by_id(topic).iter().flat_map(|hosted| hosted.partitions()) {
                let config = partition.config();
                if config.remote_storage_enable
                    || config.remote_log_delete_on_disable
                    || partition.reader().was_tiered()
                {
                    tiered
                        .entry(partition.key())
                        .or_insert_with(|| self.add(partition, counts.get_or_insert_default()));
                }
            }
        }
    }

    fn add(&self, partition: &Arc<Partition>, topic_counts: &Arc<RemoteCounts>) -> Arc<TieredReplica> {
        let replica = Arc::new(TieredReplica {
            services: Arc::clone(&self.services),
            partition: Arc::downgrade(partition),
            key: partition.key(),
            topic_counts: Arc::clone(topic_counts),
            changed: Notify::new(),
            progress: Mutex::default(),
            damage: Mutex::default(),
        });
        partition.reader().set_remote_log(Arc::new(RemoteReader(Arc::clone(&replica))));
        self.services.spawn(ReplicaTask { replica: Arc::clone(&replica), partition: Arc::clone(partition) }.run());
        replica
    }

    /// The cluster's folder, once the bucket has passed its check. `None` if the cluster only reads it.
    #[must_use]
    pub fn writable_store(&self) -> Option<Arc<Store>> {
        let is_writable = self.services.is_checked.load(Ordering::Acquire) && !self.services.only_reads();
        self.services.store.get().filter(|_| is_writable).cloned()
    }

    /// The state of the bucket.
    #[must_use]
    pub fn bucket_status(&self) -> BucketStatus {
        // Under the controller of an earlier release, the cluster has no folder yet, and no topic can be tiered.
        let problem = self.services.store.get().and_then(|store| {
            let is_replaced = store.is_taken_over() && !store.claim().is_read_only;
            if is_replaced { Some(TieringError::TakenOver) } else { self.problem.lock().clone() }
        });
        BucketStatus {
            location: self.bucket.to_string(),
            is_read_only: self.services.store.get().is_some_and(|store| store.claim().is_read_only),
            problem: problem.map(|error| error.to_string()),
            cached_bytes: self.services.downloads.chunks.lock().size_bytes(),
        }
    }

    fn replicas(&self) -> Vec<Arc<TieredReplica>> {
        self.tiered.lock().values().cloned().collect()
    }

    /// All replicas that are or were tiered, with those of a topic together.
    #[must_use]
    pub fn partitions(&self) -> Vec<PartitionStatus> {
        self.replicas().iter().filter_map(|replica| replica.status()).collect()
    }

    /// One such replica.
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
            replica.count_attempt(RemoteCount::BuildStateRequests, RemoteCount::BuildStateErrors, result);
        }
    }

    /// The counts of each hosted topic that is or was tiered, and those of the broker since its start.
    #[must_use]
    pub fn counts(&self) -> (BTreeMap<TopicName, Arc<RemoteCounts>>, &RemoteCounts) {
        let of_topic = |it: Arc<TieredReplica>| {
            Some((it.partition.upgrade()?.topic_partition().topic.clone(), Arc::clone(&it.topic_counts)))
        };
        (self.replicas().into_iter().filter_map(of_topic).collect(), &self.services.totals)
    }

    fn note_look(&self, result: Result<(), TieringError>) {
        let (bucket, before) = (&self.bucket, std::mem::replace(&mut *self.problem.lock(), result.clone().err()));
        let is_news =
            |error| matches!(before, None | Some(TieringError::NotReady)) || error == &TieringError::TakenOver;
        match &result {
            Ok(()) if before.is_some() => {
                let claim = self.services.store.get().map(|store| store.claim());
                let (folder, only_reads) = (claim.map(|it| &it.folder), self.services.only_reads());
                tracing::info!(%bucket, folder, only_reads, "the bucket works");
                self.replicas().iter().for_each(|replica| replica.changed.notify_one());
            }
            Err(error) if is_news(error) && before.as_ref() != Some(error) => {
                tracing::error!(%bucket, %error, "cannot use the bucket; tiered topics keep their new records on the disks");
            }
            _ => {}
        }
    }
}

impl TieredReplica {
    fn status(&self) -> Option<PartitionStatus> {
        let partition = self.partition.upgrade().filter(|partition| !partition.is_closed())?;
        let (reader, epoch, progress) = (partition.reader(), partition.leader_epoch(), self.progress.lock());
        let progress = Some(&*progress).filter(|progress| progress.epoch == epoch);
        let remote = progress.and_then(|progress| progress.remote.clone());
        let is_readable = |end: Offset| reader.has_remote_records() && end > reader.log_start_offset();
        let damage = self.damage.lock().clone().filter(|(end, _)| is_readable(*end)).map(|(_, error)| error);
        let gap = remote.as_ref().and_then(|remote| remote.gap.clone()).filter(|gap| is_readable(gap.end));
        let problem = gap.map(|gap| TieringError::Gap(gap.start, gap.end.plus(-1))).or(damage);
        let config = partition.config();
        let is_forgotten =
            !config.remote_storage_enable && !config.remote_log_delete_on_disable && reader.has_remote_records();
        let problem = problem.or((is_forgotten && epoch.is_some()).then_some(TieringError::NotTiered));
        let (delete_lag_segments, delete_lag_bytes) = progress.map_or((0, 0), |progress| progress.delete_lag);
        let now_ms = self.services.environment.clock.now_ms();
        Some(PartitionStatus {
            is_leader: epoch.or_else(|| partition.restoring_epoch()).is_some(),
            wants_uploads: wants_uploads(&config) && !self.services.only_reads(),
            pending: remote.as_ref().map(|remote| reader.local_tail(remote.offsets.end)),
            pending_age: progress.and_then(|progress| progress.pending_age(reader.log_end_offset(), now_ms)),
            problem: problem.or_else(|| progress?.problem.clone()).map(|error| error.to_string()),
            remote,
            delete_lag_segments,
            delete_lag_bytes,
            partition,
        })
    }
}

async fn watch_bucket(manager: Weak<RemoteLogManager>, services: Arc<Services>, node_id: BrokerId) {
    let mut backoff = Backoff::new(LOOK_INTERVAL_MIN, LOOK_INTERVAL_MAX);
    let mut has_probed = false;
    loop {
        let result = look_at_bucket(&services, node_id, &mut has_probed).await;
        let interval = services.config().task_interval.clamp(LOOK_INTERVAL_MIN, LOOK_INTERVAL_MAX);
        let pause = if result.is_ok() { interval } else { backoff.next_pause().min(interval) };
        if result.is_ok() || services.store.get().is_none() {
            backoff.reset();
        }
        manager.upgrade().inspect(|manager| manager.note_look(result));
        services.downloads.tidy_indexes();
        sleep(pause).await;
    }
}

/// Checks the bucket until it has passed once, and afterwards only that it answers and who owns it.
async fn look_at_bucket(services: &Services, node_id: BrokerId, has_probed: &mut bool) -> Result<(), TieringError> {
    let store = services.store.get().ok_or(TieringError::NotReady)?;
    store.owner().await?;
    if store.claim().is_read_only {
        return Ok(());
    }
    let (bucket, probes) = (store.writable().await?, store.key(&format!("probes/{node_id}")));
    if !services.is_checked.load(Ordering::Acquire) {
        // A new name each time, because the writes of a failed check may still arrive.
        *has_probed = true;
        dohle_bucket::check(bucket, &format!("{probes}/{:x}", services.environment.randomness.below(u64::MAX))).await?;
        services.is_checked.store(true, Ordering::Release);
    } else if *has_probed {
        store.remove(BucketRemoval::probes(probes)).await?;
        *has_probed = false;
    }
    Ok(())
}
