//! All partitions hosted by this broker, kept in step with the cluster metadata.
//!
//! Only the metadata publisher changes the set. All other code reads an immutable map that is replaced as a whole.

pub(crate) mod directory_description;
pub(crate) mod log_reports;
pub(crate) mod maintenance;
pub(crate) mod next_record;
pub(crate) mod out_of_sync;
pub(crate) mod reported_directories;
pub(crate) mod shutdown;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use dohle_config::{ServerConfig, TopicConfig};
use dohle_log::{LogDirectory, LogError, OpenFiles, ProducerBudget};
use dohle_metadata::Image;
use dohle_model::{BrokerEpoch, BrokerId, DirectoryId, TopicId, TopicName, TopicPartition};
use dohle_seams::{Environment, Fault, WallClock};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::clocks::TimestampClock;
use crate::compaction::{CompactionSettings, Compactor};
use crate::directories::UnopenedDirectory;
use crate::directories::hosted_directory::HostedDirectory;
use crate::directory_moves::DirectoryMoves;
use crate::hosting::PendingPartitions;
use crate::hosting::log_opening::found_folders::FoundFolders;
use crate::partition::Partition;
use crate::partition::leading::leader_state::FollowerFetch;
use crate::partition::leading::refused_batches::RefusedBatches;
use crate::partition::shared_state::SharedState;
use crate::peers::Peers;
use crate::replica_manager::maintenance::MaintenanceIntervals;
use crate::replicas::hosted_topics::{HostedTopic, HostedTopics};
use crate::replicas::log_ends::LogEnds;
use crate::replicating::isr_changes::IsrChanges;
use crate::replicating::replica_fetcher::{FetcherSettings, ReplicaFetchers};
use crate::replicating::throttle::{Throttle, ThrottleSide};
use crate::traffic::rate_limit::RateLimit;
use crate::traffic::traffic_history::{ClientTraffic, TrafficHistory};
use crate::traffic::{TopicCount, Traffic, TrafficTotals};

/// Resolves a topic's configuration from its overrides.
pub type ResolveTopicConfig = dyn Fn(&BTreeMap<String, String>) -> TopicConfig + Send + Sync;

/// Whether the log directory configured with this path accepts no new partitions (KIP-1066).
pub type IsCordoned = dyn Fn(&Path) -> bool + Send + Sync;

/// Everything that the replica manager needs from the node.
pub struct ReplicaManagerOptions {
    /// The id of this broker.
    pub node_id: BrokerId,
    /// Clock, disk, randomness and runtimes.
    pub environment: Environment,
    /// The log directories, opened and locked. At least one.
    pub directories: Vec<LogDirectory>,
    /// The log directories that could not be opened. They stay offline.
    pub unopened_directories: Vec<UnopenedDirectory>,
    /// `log.dir.reserve.max.bytes`
    pub reserve_bytes_max: u64,
    /// Resolves a topic's configuration from its overrides and the broker's defaults.
    pub resolve_topic_config: Box<ResolveTopicConfig>,
    /// Whether a log directory accepts no new partitions. Called again for each decision.
    pub is_cordoned: Box<IsCordoned>,
    /// `producer.id.expiration.ms`
    pub producer_id_expiration_ms: i64,
    /// The memory for what all partitions keep about their producers. `None` if it has no limit.
    pub producers_bytes: Option<usize>,
    /// How many logs to open or close concurrently in each directory (`num.recovery.threads.per.data.dir`).
    pub recovery_threads_per_directory: usize,
    /// The epoch of this broker's registration.
    pub broker_epoch: BrokerEpoch,
    /// Connections to other brokers and to the controller.
    pub peers: Arc<dyn Peers>,
    /// The configuration of the replica fetchers.
    pub fetcher: FetcherSettings,
    /// The time over which the rate of throttled replication is an average (`replication.quota.window.*`).
    pub throttle_window: Duration,
    /// How long a follower may lag before it leaves the ISR (`replica.lag.time.max.ms`).
    pub replica_lag_max: Duration,
    /// How logs are compacted.
    pub compaction: CompactionSettings,
    /// How often the maintenance jobs run.
    pub maintenance: MaintenanceIntervals,
}

/// Why a partition could not be hosted.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A log could not be opened.
    #[error("cannot open the log of {topic_partition}")]
    Log {
        /// The partition.
        topic_partition: TopicPartition,
        /// The cause.
        #[source]
        source: LogError,
    },
    /// The log directory itself could not be read or written.
    #[error("log directory {path}")]
    Directory {
        /// The path of the directory.
        path: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// A log directory holds partitions that the metadata neither places there nor is known to have dropped.
    #[error(
        "{directory} holds partitions that the cluster's metadata does not explain: {partitions}. They are another \
         cluster's, or newer than the metadata. Nothing was changed: put the right metadata back, or move these folders out \
         of the log directory"
    )]
    Unexplained {
        /// The log directory.
        directory: PathBuf,
        /// The partitions, or the first of many.
        partitions: String,
    },
    /// Two log directories hold the same partition.
    #[error(
        "{topic_partition} lies in {} and in {}. Nothing was changed: move the folder that does not hold the partition's \
         records out of its log directory", .directories[0].display(), .directories[1].display()
    )]
    Duplicate {
        /// The partition.
        topic_partition: TopicPartition,
        /// The log directories.
        directories: [PathBuf; 2],
    },
    /// The folder with the partition's name holds the log of another topic that exists.
    #[error(
        "the folder of {topic_partition} in {} holds the log of the topic {owner}, and stays as it is. A disk that \
         ignores case cannot have two topics whose names differ only in case: delete the one that you do not need, and \
         restart the node if this partition stays offline",
        .directory.display()
    )]
    FolderTaken {
        /// The partition.
        topic_partition: TopicPartition,
        /// The log directory.
        directory: PathBuf,
        /// The other topic.
        owner: TopicName,
    },
    /// The folder with the partition's name may still be in use for a deleted topic whose name differs only in case.
    #[error("the folder of {0} is still in use for a deleted topic")]
    FolderInUse(TopicPartition),
    /// The log directory that holds the partition is offline, or all of them are.
    #[error("the log directory of {0} is offline")]
    NoDirectory(TopicPartition),
    /// No log directory that may hold the partition answers at the moment.
    #[error("no log directory answers that may hold {0}")]
    Unanswered(TopicPartition),
}

impl StartError {
    /// Whether a later attempt may succeed: the process or the system ran out of open files or memory, a disk is
    /// slow, or a folder is about to become free.
    pub(crate) fn is_shortage(&self) -> bool {
        match self {
            Self::Log {
                source: LogError::Storage { source, .. },
                ..
            }
            | Self::Directory { source, .. } => Fault::of(source) == Fault::Shortage,
            Self::Unanswered(_) | Self::FolderInUse(_) => true,
            _ => false,
        }
    }
}

/// All partitions hosted by this broker.
pub struct ReplicaManager {
    node_id: BrokerId,
    environment: Arc<Environment>,
    open_files: Arc<OpenFiles>,
    moves: DirectoryMoves,
    unopened_directories: Vec<UnopenedDirectory>,
    failures: watch::Receiver<usize>,
    resolve_topic_config: Box<ResolveTopicConfig>,
    is_cordoned: Box<IsCordoned>,
    producer_id_expiration_ms: AtomicI64,
    producer_budget: Option<Arc<ProducerBudget>>,
    recovery_threads_per_directory: usize,
    hosted: ArcSwap<HostedTopics>,
    hosting: PendingPartitions,
    shared: Arc<SharedState>,
    peers: Arc<dyn Peers>,
    /// Whether the broker's defaults for topics have changed since the last change of the metadata.
    has_other_defaults: AtomicBool,
    /// The fetchers, which are locked so that a partition is never assigned twice at a time.
    fetchers: Mutex<ReplicaFetchers>,
    leader_throttle: Arc<Throttle>,
    follower_throttle: Arc<Throttle>,
    isr_changes: Arc<IsrChanges>,
    traffic: Traffic,
    traffic_history: Mutex<TrafficHistory>,
    log_ends: LogEnds,
    compactor: Compactor,
    replica_lag_max: Duration,
    stall_max: Duration,
    maintenance: Mutex<Option<JoinSet<()>>>,
}

impl std::fmt::Debug for ReplicaManager {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ReplicaManager")
            .field("node_id", &self.node_id)
            .finish_non_exhaustive()
    }
}

impl ReplicaManager {
    /// Opens the logs of all partitions that `image` places on this broker, recovers those that were not closed
    /// cleanly, and takes over leadership where assigned. Partitions in offline directories are skipped.
    /// Folders of partitions that were deleted or moved away are renamed, not deleted.
    ///
    /// # Errors
    /// If a log cannot be opened, or if `image` does not explain a folder. In the latter case nothing has been changed.
    pub async fn start(
        options: ReplicaManagerOptions,
        image: &Arc<Image>,
    ) -> Result<Arc<Self>, StartError> {
        let (failures, failed) = watch::channel(0);
        let environment = Arc::new(options.environment);

        let host = |directory| {
            HostedDirectory::new(
                directory,
                options.reserve_bytes_max,
                failures.clone(),
                &*environment.offload,
            )
        };
        let directories = options.directories.into_iter().map(host).collect();
        let shared = SharedState::new(Arc::clone(&environment), directories);

        let offload = Arc::clone(&environment.offload);
        let peers = options.peers;
        let throttle = |end| Arc::new(Throttle::new(end, options.node_id, options.throttle_window));
        let leader_throttle = throttle(ThrottleSide::Leader);
        let follower_throttle = throttle(ThrottleSide::Follower);

        let manager = Arc::new(Self {
            node_id: options.node_id,
            fetchers: Mutex::new(ReplicaFetchers::new(
                options.node_id,
                options.broker_epoch,
                options.fetcher,
                Arc::clone(&environment),
                Arc::clone(&peers),
                Arc::clone(&follower_throttle),
            )),
            leader_throttle,
            follower_throttle,
            isr_changes: Arc::default(),
            traffic: Traffic::default(),
            traffic_history: Mutex::new(TrafficHistory::new(Instant::now())),
            log_ends: LogEnds::default(),
            compactor: Compactor::new(options.compaction, &*offload),
            replica_lag_max: options.replica_lag_max,
            stall_max: options.maintenance.stall_max,
            open_files: OpenFiles::of(&*environment.disk),
            environment,
            moves: DirectoryMoves::new(
                RateLimit::new(options.throttle_window),
                shared.directories.len(),
                &*offload,
            ),
            unopened_directories: options.unopened_directories,
            failures: failed.clone(),
            resolve_topic_config: options.resolve_topic_config,
            is_cordoned: options.is_cordoned,
            producer_id_expiration_ms: AtomicI64::new(options.producer_id_expiration_ms),
            producer_budget: options.producers_bytes.map(ProducerBudget::new),
            recovery_threads_per_directory: options.recovery_threads_per_directory.max(1),
            hosted: ArcSwap::default(),
            hosting: PendingPartitions::default(),
            shared,
            peers: Arc::clone(&peers),
            has_other_defaults: AtomicBool::new(false),
            maintenance: Mutex::new(None),
        });

        // Nothing on the disks changes before all folders are explained.
        let FoundFolders {
            strays,
            deleted_topics,
            unsigned,
            replaced,
        } = manager.explain_folders(image).await?;

        manager.forget_clean_shutdowns().await?;
        manager.hosting.note_strays(
            strays
                .iter()
                .map(|(_, topic_partition)| topic_partition.clone())
                .collect(),
        );
        manager.rename_strays(strays).await?;

        let interrupted = manager.finish_interrupted_moves(replaced, image).await?;
        manager.host_all(image).await?;
        manager.vouch_for_segments();
        manager.replace_stale_checkpoints().await;

        manager.sign_folders_in_background(&unsigned, image.metadata_offset());
        manager.remove_leftovers_in_background();
        manager.delete_copies_in_background(deleted_topics);
        manager.repeat_moves(interrupted);

        let mut jobs = maintenance::start(&manager, &options.maintenance, failed);
        jobs.spawn_on(
            Arc::clone(&manager.isr_changes).run(peers),
            &manager.environment.control_runtime,
        );
        *manager.maintenance.lock() = Some(jobs);

        Ok(manager)
    }

    /// The id of this broker.
    #[must_use]
    pub fn node_id(&self) -> BrokerId {
        self.node_id
    }

    pub(crate) fn environment(&self) -> &Arc<Environment> {
        &self.environment
    }

    pub(crate) fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    pub(crate) fn refused_batches(&self) -> &Mutex<RefusedBatches> {
        &self.shared.refused_batches
    }

    pub(crate) fn shared(&self) -> &Arc<SharedState> {
        &self.shared
    }

    pub(crate) fn peers(&self) -> &Arc<dyn Peers> {
        &self.peers
    }

    pub(crate) fn log_ends(&self) -> &LogEnds {
        &self.log_ends
    }

    /// The traffic of this broker: by hosted topic, and the sum over all topics since the start.
    #[must_use]
    pub fn traffic_totals(&self) -> (BTreeMap<TopicName, TrafficTotals>, TrafficTotals) {
        self.traffic.load()
    }

    /// The bytes that leaders and followers have appended since the start, also to internal topics.
    #[must_use]
    pub fn appended_bytes(&self) -> u64 {
        let sum = self.traffic.visit(|_, _, _| ());
        sum.get(TopicCount::BytesIn) + sum.get(TopicCount::ReplicationBytesIn)
    }

    /// Takes a sample for [`Self::traffic_history`] and [`Self::recent_topic_traffic`].
    pub(crate) fn note_traffic(&self) {
        self.traffic_history
            .lock()
            .note(Instant::now(), &self.traffic);
    }

    /// The sums over all topics since the start: now, and about every ten seconds of the last hour. Each comes with its
    /// age, and the newest is the first.
    #[must_use]
    pub fn traffic_history(&self) -> Vec<(Duration, ClientTraffic)> {
        self.traffic_history
            .lock()
            .samples(Instant::now(), &self.traffic)
    }

    /// The time that is covered, 30 to 60 seconds, and the topics that had traffic in it.
    #[must_use]
    pub fn recent_topic_traffic(&self) -> (Duration, Vec<(TopicName, ClientTraffic)>) {
        self.traffic_history
            .lock()
            .of_topics(Instant::now(), &self.traffic)
    }

    /// The files that the logs keep open.
    #[must_use]
    pub fn open_files(&self) -> &Arc<OpenFiles> {
        &self.open_files
    }

    pub(crate) fn producer_id_expiration_ms(&self) -> i64 {
        self.producer_id_expiration_ms.load(Ordering::Relaxed)
    }

    /// The memory for the state of producers. `None` without a limit.
    #[must_use]
    pub fn producer_budget(&self) -> Option<&Arc<ProducerBudget>> {
        self.producer_budget.as_ref()
    }

    pub(crate) fn moves(&self) -> &DirectoryMoves {
        &self.moves
    }

    pub(crate) fn compactor(&self) -> &Compactor {
        &self.compactor
    }

    /// Applies a change of `num.replica.fetchers`.
    pub fn set_fetcher_lanes(&self, lanes_per_leader: usize) {
        self.fetchers.lock().set_lanes(lanes_per_leader);
    }

    /// Applies `follower.fetch.last.tiered.offset.enable`.
    pub fn set_followers_skip_uploaded(&self, config: &ServerConfig) {
        let skips = config.remote_log().follower_fetches_last_tiered_offset;
        self.fetchers
            .lock()
            .skips_uploaded
            .store(skips, Ordering::Relaxed);
    }

    /// The limit for the records that followers fetch from this broker.
    #[must_use]
    pub fn leader_throttle(&self) -> &Arc<Throttle> {
        &self.leader_throttle
    }

    pub(crate) fn follower_throttle(&self) -> &Throttle {
        &self.follower_throttle
    }

    /// Applies `leader.replication.throttled.rate`, `follower.replication.throttled.rate` and
    /// `replica.alter.log.dirs.io.max.bytes.per.second`.
    pub fn set_throttled_rates(&self, config: &ServerConfig) {
        self.leader_throttle
            .set_rate(config.leader_replication_throttled_rate());
        self.follower_throttle
            .set_rate(config.follower_replication_throttled_rate());
        self.moves.limit.set(config.replica_alter_log_dirs_rate());
    }

    /// Applies a new `producer.id.expiration.ms` to all partitions, in the background.
    pub fn set_producer_id_expiration(self: &Arc<Self>, milliseconds: i64) {
        let before = self
            .producer_id_expiration_ms
            .swap(milliseconds, Ordering::Relaxed);
        if before == milliseconds {
            return;
        }

        for directory in self.directories() {
            let manager = Arc::clone(self);
            let at = Arc::clone(directory);
            directory.pools().upkeep.spawn(Box::new(move || {
                for partition in manager.partitions_in(&at) {
                    partition.with_open_log(|log| {
                        log.set_producer_id_expiration(manager.producer_id_expiration_ms())
                    });
                }
            }));
        }
    }

    /// Lets the next change of the metadata update the configuration of all hosted partitions, because the broker's
    /// defaults for topics have changed.
    pub fn topic_defaults_changed(&self) {
        self.has_other_defaults.store(true, Ordering::Release);
    }

    pub(crate) fn take_changed_defaults(&self) -> bool {
        self.has_other_defaults.swap(false, Ordering::AcqRel)
    }

    pub(crate) fn resolve_topic_config(&self, overrides: &BTreeMap<String, String>) -> TopicConfig {
        (self.resolve_topic_config)(overrides)
    }

    pub(crate) fn hosted(&self) -> &ArcSwap<HostedTopics> {
        &self.hosted
    }

    pub(crate) fn hosting(&self) -> &PendingPartitions {
        &self.hosting
    }

    pub(crate) fn fetchers(&self) -> &Mutex<ReplicaFetchers> {
        &self.fetchers
    }

    pub(crate) fn recovery_threads_per_directory(&self) -> usize {
        self.recovery_threads_per_directory
    }

    pub(crate) fn stop_maintenance(&self) {
        self.maintenance.lock().take();
        self.hosting.stop();
        self.fetchers.lock().stop();
    }

    /// See [`MaintenanceIntervals::stall_max`].
    pub(crate) fn stall_max(&self) -> Duration {
        self.stall_max
    }

    /// How long a follower may lag before it leaves the ISR.
    pub(crate) fn replica_lag_max(&self) -> Duration {
        self.replica_lag_max
    }

    /// Records a fetch of a follower, and proposes to add the follower to the ISR once it has caught up.
    pub fn on_follower_fetch(&self, partition: &Arc<Partition>, fetch: &FollowerFetch) {
        if let Some(proposal) = partition.on_follower_fetch(fetch, self.replica_lag_max) {
            self.isr_changes.propose(partition, proposal);
        }
    }

    /// Proposes ISRs without the followers that have lagged for too long, and reports the leaders that have recovered.
    pub(crate) fn shrink_isrs(&self) {
        for partition in self.partitions() {
            if let Some(proposal) = partition.propose_shrinking(self.replica_lag_max) {
                let topic_partition = partition.topic_partition();
                tracing::info!(%topic_partition, isr = ?proposal.isr, "proposing an ISR without lagging followers");
                self.isr_changes.propose(&partition, proposal);
            } else if let Some(proposal) = partition.propose_recovered() {
                self.isr_changes.propose(&partition, proposal);
            }
        }
    }

    /// The log directories, including failed ones.
    #[must_use]
    pub fn directories(&self) -> &[Arc<HostedDirectory>] {
        &self.shared.directories
    }

    /// The log directories that could not be opened.
    #[must_use]
    pub fn unopened_directories(&self) -> &[UnopenedDirectory] {
        &self.unopened_directories
    }

    /// A channel that changes when a log directory fails, and when anything else that it reports changes.
    #[must_use]
    pub fn directory_failures(&self) -> watch::Receiver<usize> {
        self.failures.clone()
    }

    /// The log directories that have failed.
    #[must_use]
    pub fn offline_directories(&self) -> Vec<DirectoryId> {
        let failed = self
            .shared
            .directories
            .iter()
            .filter(|directory| directory.failure().is_some());
        failed.map(|directory| directory.id()).collect()
    }

    /// Whether a log directory accepts no new partitions.
    #[must_use]
    pub fn is_cordoned(&self, directory: &HostedDirectory) -> bool {
        (self.is_cordoned)(directory.path())
    }

    /// The log directories that accept no new partitions.
    #[must_use]
    pub fn cordoned_directories(&self) -> Vec<DirectoryId> {
        let cordoned = self
            .shared
            .directories
            .iter()
            .filter(|directory| self.is_cordoned(directory));
        cordoned.map(|directory| directory.id()).collect()
    }

    /// Finds a hosted topic by name.
    #[must_use]
    pub fn topic(&self, name: &str) -> Option<Arc<HostedTopic>> {
        self.hosted.load().by_name(name).cloned()
    }

    /// Finds a hosted topic by id.
    #[must_use]
    pub fn topic_by_id(&self, id: TopicId) -> Option<Arc<HostedTopic>> {
        self.hosted.load().by_id(id).cloned()
    }

    /// All hosted partitions, ordered by topic name and index.
    #[must_use]
    pub fn partitions(&self) -> Vec<Arc<Partition>> {
        let hosted = self.hosted.load();
        let mut topics: Vec<_> = hosted.iter().collect();
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        topics
            .into_iter()
            .flat_map(|topic| topic.partitions().cloned())
            .collect()
    }

    /// Asks other brokers for their time, unless that was done just now. This has to precede each deletion by time.
    pub async fn compare_clocks(&self) {
        let clocks = &self.shared.clocks;
        clocks
            .compare(self.node_id, &*self.peers, || self.newest_image())
            .await;
    }

    /// The time for the timestamps of records, in milliseconds since 1970: the time of this broker's clock, unless that
    /// is far behind most others.
    #[must_use]
    pub fn timestamp_ms(&self) -> i64 {
        self.shared().clocks.timestamp_ms()
    }

    /// A clock that shows [`Self::timestamp_ms`].
    #[must_use]
    pub fn timestamp_clock(&self) -> Arc<dyn WallClock> {
        Arc::new(TimestampClock(Arc::clone(&self.shared().clocks)))
    }

    /// By how much this broker's clock is behind most other brokers', if it uses their time instead.
    #[must_use]
    pub fn clock_lag(&self) -> Option<Duration> {
        self.shared().clocks.lag()
    }

    /// By how much this broker's clock is ahead of most other brokers', if that is so far that it is not trusted.
    #[must_use]
    pub fn clock_lead(&self) -> Option<Duration> {
        self.shared().clocks.lead()
    }

    /// The time by which state may expire, in milliseconds since 1970: the time of this broker's clock, or the
    /// majority's if this clock is far ahead. `None` if it is far ahead, and no majority of the clocks agrees. It
    /// relies on the last [`Self::compare_clocks`].
    #[must_use]
    pub fn expiry_time_ms(&self) -> Option<i64> {
        self.shared().clocks.expiry_time_ms()
    }
}
