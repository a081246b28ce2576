//! What the tiered replicas of a broker share, and what the task and the readers of one replica share.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use dohle_config::{NamePatterns, RemoteLogConfig, ServerConfig, TopicConfig};
use dohle_metadata::Image;
use dohle_metadata::features::has_bucket_guards;
use dohle_model::{BrokerId, TopicName};
use dohle_replication::{Partition, PartitionKey, RateLimit, ReplicaManager};
use dohle_seams::Environment;
use dohle_seams::workers::rescuable;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::download_failure::DownloadFailure;
use crate::downloads::Downloads;
use crate::error::TieringError;
use crate::manager::RemoteLogManagerOptions;
use crate::memory::TransferMemory;
use crate::status::{RemoteCount, RemoteCounts};
use crate::store::{RemotePartition, Store};
use crate::tails::collecting::TailObjects;
use crate::tails::gathering::TailRequests;
use crate::task::Progress;
use crate::token::{RenewalFailures, TokenController};

/// The number of segments that are uploaded at a time, as by Kafka's default. It also limits deletions and listings.
const OPERATIONS_MAX: usize = 10;
/// The memory that changing a manifest of 30,000 segments takes.
const MANIFEST_BYTES: usize = 4 << 20;
/// The default of `remote.log.copy.max.age.ms`.
const USUAL_AGE_MAX: Duration = Duration::from_mins(15);
/// The shortest time between two warnings. An outage fails every partition again and again.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// One of Kafka's quotas for remote storage.
#[derive(Debug)]
pub(crate) struct Quota(pub(crate) RateLimit);

impl Quota {
    /// Waits until more bytes may pass, and counts them.
    pub(crate) async fn take(&self, size_bytes: usize) {
        while let Some(until) = self.0.blocked_until() {
            // An operator may raise the quota meanwhile.
            sleep_until(until.min(Instant::now() + Duration::from_secs(1))).await;
        }
        self.0.record(size_bytes);
    }
}

/// `remote.log.backup.topics`, with the settings from which it was compiled.
#[derive(Debug)]
struct BackupSelection {
    config: Arc<ServerConfig>,
    patterns: Option<NamePatterns>,
}

#[derive(Debug)]
pub(crate) struct Services {
    pub(crate) node_id: BrokerId,
    pub(crate) environment: Environment,
    pub(crate) replicas: Weak<ReplicaManager>,
    pub(crate) effective: Arc<ArcSwap<ServerConfig>>,
    /// The cluster's folder, which is set as soon as the metadata names it.
    pub(crate) store: OnceLock<Arc<Store>>,
    /// Whether the bucket has passed its check once, so that conditional writes can be relied on.
    pub(crate) is_checked: AtomicBool,
    /// Whether this broker has found that its bucket is that of the other brokers.
    pub(crate) is_confirmed: AtomicBool,
    /// Wakes the task that looks at the bucket.
    pub(crate) look_again: Notify,
    pub(crate) controller: Arc<dyn TokenController>,
    /// The metadata that the broker has published last.
    pub(crate) image: Arc<ArcSwap<Image>>,
    pub(crate) renewal_failures: Mutex<Option<RenewalFailures>>,
    pub(crate) downloads: Downloads,
    pub(crate) upload_memory: TransferMemory,
    pub(crate) upload_quota: Quota,
    pub(crate) uploads: Semaphore,
    pub(crate) deletions: Semaphore,
    /// A task holds one of these permits while it has a manifest of its own in memory.
    pub(crate) manifests: Semaphore,
    pub(crate) tails: Mutex<TailObjects>,
    pub(crate) tail_requests: TailRequests,
    selection: Mutex<BackupSelection>,
    pub(crate) totals: RemoteCounts,
    warned: Mutex<Option<Instant>>,
    started: Instant,
    /// The running tasks, or `None` once the broker stops.
    pub(crate) tasks: Mutex<Option<JoinSet<()>>>,
}

impl Services {
    pub(crate) fn new(options: &RemoteLogManagerOptions) -> Self {
        let environment = options.environment.clone();
        let config = options.effective.load_full();
        let budget = config.memory_budget();
        let manifests = budget
            .map_or(usize::MAX, |it| it.remote_indexes_bytes / MANIFEST_BYTES)
            .clamp(2, 32);

        Self {
            node_id: options.replicas.node_id(),
            downloads: Downloads::new(&config, &environment, manifests),
            environment,
            replicas: Arc::downgrade(&options.replicas),
            effective: Arc::clone(&options.effective),
            look_again: Notify::new(),
            controller: Arc::clone(&options.controller),
            image: Arc::clone(&options.image),
            renewal_failures: Mutex::new(None),
            store: OnceLock::new(),
            is_checked: AtomicBool::new(false),
            is_confirmed: AtomicBool::new(false),
            upload_memory: TransferMemory::new(budget.map(|it| it.remote_uploads_bytes)),
            upload_quota: Quota(RateLimit::new(config.remote_log().copy_quota_window)),
            uploads: Semaphore::new(OPERATIONS_MAX),
            deletions: Semaphore::new(OPERATIONS_MAX),
            manifests: Semaphore::new(manifests),
            tails: Mutex::default(),
            tail_requests: TailRequests::default(),
            selection: Mutex::new(BackupSelection {
                patterns: config.backup_topics(),
                config: Arc::clone(&config),
            }),
            totals: RemoteCounts::default(),
            warned: Mutex::new(None),
            started: Instant::now(),
            tasks: Mutex::new(Some(JoinSet::new())),
        }
    }

    pub(crate) fn config(&self) -> RemoteLogConfig {
        self.effective.load().remote_log()
    }

    /// `remote.log.copy.max.age.ms`, or its default if there is no limit.
    pub(crate) fn copy_max_age_or_default(&self) -> Duration {
        self.config().copy_max_age.unwrap_or(USUAL_AGE_MAX)
    }

    /// The milliseconds since this broker's start. Records age by this time, so that setting the clock changes nothing.
    pub(crate) fn uptime_ms(&self) -> i64 {
        i64::try_from(self.started.elapsed().as_millis()).unwrap_or(i64::MAX)
    }

    /// Whether all nodes obey the token and the grace period, and know tails and the backups of compacted topics.
    pub(crate) fn guards_bucket(&self) -> bool {
        has_bucket_guards(&self.image.load())
    }

    /// Whether a topic is to have a backup if it is compacted.
    pub(crate) fn backs_up(&self, topic: &TopicName) -> bool {
        self.guards_bucket() && self.selects(topic)
    }

    /// Whether `remote.log.backup.topics` matches a topic.
    pub(crate) fn selects(&self, topic: &TopicName) -> bool {
        self.ask_selection(|patterns| patterns.matches(topic.as_str()))
    }

    /// Whether `remote.log.backup.topics` has the very name of a topic.
    pub(crate) fn names(&self, topic: &TopicName) -> bool {
        self.ask_selection(|patterns| patterns.names(topic.as_str()))
    }

    fn ask_selection(&self, question: impl FnOnce(&NamePatterns) -> bool) -> bool {
        let config = self.effective.load_full();
        let mut selection = self.selection.lock();
        if !Arc::ptr_eq(&selection.config, &config) {
            *selection = BackupSelection {
                patterns: config.backup_topics(),
                config,
            };
        }

        selection.patterns.as_ref().is_some_and(question)
    }

    pub(crate) fn topic_config(&self, image: &Image, topic: &TopicName) -> TopicConfig {
        TopicConfig::resolve(
            &self.effective.load().topic_defaults,
            &image.topic_overrides(topic),
        )
    }

    /// Whether a compacted topic is to have a backup. `None` for all other topics, and for internal ones.
    pub(crate) fn has_backup(&self, image: &Image, topic: &TopicName) -> Option<bool> {
        let config = self.topic_config(image, topic);
        let is_compacted =
            config.cleanup_policy.compact && !config.remote_storage_enable && !topic.is_internal();
        is_compacted.then(|| self.backs_up(topic))
    }

    /// The time for the start of a grace period, which a clock that is behind would shorten.
    pub(crate) fn timestamp_ms(&self) -> i64 {
        self.replicas.upgrade().map_or_else(
            || self.environment.clock.now_ms(),
            |replicas| replicas.timestamp_ms(),
        )
    }

    /// The grace period of objects with records, in milliseconds.
    pub(crate) fn delete_delay_ms(&self) -> i64 {
        if self.guards_bucket() {
            i64::try_from(self.config().delete_delay.as_millis()).unwrap_or(i64::MAX)
        } else {
            0
        }
    }

    /// Whether the cluster only reads the bucket: it is a rehearsal, or another one has taken over.
    pub(crate) fn only_reads(&self) -> bool {
        self.store
            .get()
            .is_some_and(|store| store.claim().is_read_only || store.is_taken_over())
    }

    /// Starts a task that ends with the broker.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        if let Some(tasks) = &mut *self.tasks.lock() {
            while tasks.try_join_next().is_some() {}
            tasks.spawn_on(rescuable(task), &self.environment.data_runtime);
        }
    }
}

/// What the leader of a partition does with the bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Duty {
    /// The topic is or was tiered.
    Tiering,
    /// The topic is compacted, and has a backup.
    Backup,
    /// The partition is left out of the backups for its secrets. A backup that it has stays as it is.
    KeptBackup,
    /// The topic may have had a backup, which has to go.
    FormerBackup,
    None,
}

/// Whether a partition's topic is tiered, or may have left objects from such a time.
pub(crate) fn is_or_was_tiered(partition: &Partition) -> bool {
    let config = partition.config();
    config.remote_storage_enable
        || config.remote_log_delete_on_disable
        || partition.reader().was_tiered()
}

/// A replica of a topic that is or was tiered, or is compacted.
#[derive(Debug)]
pub(crate) struct TieredReplica {
    pub(crate) services: Arc<Services>,
    /// The partition. The reference is weak, because the partition's log refers to this replica.
    pub(crate) partition: Weak<Partition>,
    pub(crate) key: PartitionKey,
    pub(crate) topic_counts: Arc<RemoteCounts>,
    /// Wakes the task, because the role or the settings may have changed.
    pub(crate) changed: Notify,
    pub(crate) progress: Mutex<Progress>,
    pub(crate) download_failure: Mutex<DownloadFailure>,
    /// Whether this replica has found secrets of Kafka Connect in its log.
    pub(crate) has_secrets: AtomicBool,
}

impl TieredReplica {
    pub(crate) fn remote(&self) -> Result<RemotePartition, TieringError> {
        let store = self.services.store.get().ok_or(TieringError::NotReady)?;
        Ok(store.partition(self.key.0, self.key.1))
    }

    /// Whether the partition would be backed up, if it had no secrets of Kafka Connect.
    pub(crate) fn is_left_out(&self, partition: &Partition) -> bool {
        let topic = &partition.topic_partition().topic;
        self.has_secrets.load(Ordering::Relaxed)
            && partition.may_have_backup()
            && self.services.backs_up(topic)
            && !self.services.names(topic)
    }

    pub(crate) fn duty(&self, partition: &Partition) -> Duty {
        let has_backups = self.services.guards_bucket();
        if self.is_left_out(partition) {
            // Recognising a topic is a guess, so only the operator deletes its backup.
            if partition.gives_up_remote_records() {
                Duty::FormerBackup
            } else {
                Duty::KeptBackup
            }
        } else if has_backups && partition.may_have_backup() {
            let is_selected = self.services.backs_up(&partition.topic_partition().topic);
            if is_selected {
                Duty::Backup
            } else {
                Duty::FormerBackup
            }
        } else if is_or_was_tiered(partition) {
            Duty::Tiering
        } else if has_backups {
            Duty::FormerBackup
        } else {
            Duty::None
        }
    }

    pub(crate) fn count(&self, count: RemoteCount, amount: usize) {
        self.topic_counts.add(count, amount);
        self.services.totals.add(count, amount);
    }

    pub(crate) fn count_attempt<T, E>(
        &self,
        requests: RemoteCount,
        errors: RemoteCount,
        result: &Result<T, E>,
    ) {
        self.count(requests, 1);
        self.count(errors, result.is_err().into());
    }

    /// Logs a failure, unless the broker has just logged one.
    pub(crate) fn warn(&self, error: &TieringError, message: &str) {
        let Some(partition) = self.partition.upgrade() else {
            return;
        };
        let topic_partition = partition.topic_partition();

        let mut warned = self.services.warned.lock();
        if *error == TieringError::NotReady
            || warned.is_some_and(|at| at.elapsed() < WARNING_INTERVAL)
        {
            tracing::debug!(%topic_partition, %error, "{message}");
        } else {
            *warned = Some(Instant::now());
            tracing::warn!(%topic_partition, %error, "{message}");
        }
    }
}
