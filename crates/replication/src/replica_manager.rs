//! What the broker sees of this crate: it puts hosting, compaction, moves and repairs together, runs their periodic
//! jobs, and reports on all replicas.

pub(crate) mod directory_description;
pub(crate) mod log_reports;
pub(crate) mod maintenance;
pub(crate) mod next_record;
pub(crate) mod out_of_sync;
pub(crate) mod reported_directories;
pub(crate) mod shutdown;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use dohle_config::ServerConfig;
use dohle_log::{LogDirectory, OpenFiles, ProducerBudget, StrayPartition};
use dohle_metadata::founding::Rebuild;
use dohle_metadata::{Delta, Image};
use dohle_model::{
    BrokerEpoch, BrokerId, DirectoryId, Offset, PartitionIndex, TopicId, TopicName, TopicPartition,
};
use dohle_protocol::ErrorCode;
use dohle_protocol::record_batch::BatchHeader;
use dohle_seams::{Environment, WallClock};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::clocks::TimestampClock;
use crate::compaction::{CompactionFigures, CompactionSettings, Compactor};
use crate::directories::UnopenedDirectory;
use crate::directories::hosted_directory::HostedDirectory;
use crate::directory_moves::DirectoryMoves;
use crate::hosting::{Hosting, HostingSettings, IsCordoned, ResolveTopicConfig};
use crate::partition::Partition;
use crate::partition::leading::leader_state::FollowerFetch;
use crate::partition::leading::refused_batches::{BatchSequence, Refusal, RequestedTopic};
use crate::partition::shared_state::SharedState;
use crate::peers::Peers;
use crate::repair::Repairs;
use crate::repair::reporting::{AcceptLossError, DamageReport};
use crate::replica_manager::maintenance::MaintenanceIntervals;
use crate::replicas::HostedReplicas;
use crate::replicas::hosted_topics::HostedTopic;
use crate::replicas::start_error::StartError;
use crate::replicating::isr_changes::IsrChanges;
use crate::replicating::replica_fetcher::{FetcherSettings, ReplicaFetchers};
use crate::replicating::throttle::{Throttle, ThrottleSide};
use crate::traffic::rate_limit::RateLimit;
use crate::traffic::traffic_history::{ClientTraffic, TrafficHistory};
use crate::traffic::{TopicCount, TrafficTotals};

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

/// All partitions hosted by this broker, and the work on them.
pub struct ReplicaManager {
    pub(crate) replicas: Arc<HostedReplicas>,
    hosting: Arc<Hosting>,
    compactor: Arc<Compactor>,
    pub(crate) moves: Arc<DirectoryMoves>,
    repairs: Arc<Repairs>,
    failures: watch::Receiver<usize>,
    leader_throttle: Arc<Throttle>,
    follower_throttle: Arc<Throttle>,
    isr_changes: Arc<IsrChanges>,
    traffic_history: Mutex<TrafficHistory>,
    replica_lag_max: Duration,
    stall_max: Duration,
    maintenance: Mutex<Option<JoinSet<()>>>,
}

impl std::fmt::Debug for ReplicaManager {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ReplicaManager")
            .field("node_id", &self.node_id())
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
                &environment,
            )
        };
        let directories = options.directories.into_iter().map(host).collect();
        let shared = SharedState::new(Arc::clone(&environment), directories);

        let replicas = HostedReplicas::new(options.node_id, shared, options.peers);

        let throttle = |end| Arc::new(Throttle::new(end, options.node_id, options.throttle_window));
        let leader_throttle = throttle(ThrottleSide::Leader);
        let follower_throttle = throttle(ThrottleSide::Follower);
        let fetchers = ReplicaFetchers::new(
            options.node_id,
            options.broker_epoch,
            options.fetcher,
            Arc::clone(&environment),
            Arc::clone(replicas.peers()),
            Arc::clone(&follower_throttle),
        );

        let compactor = Compactor::new(&replicas, options.compaction);
        let moves = DirectoryMoves::new(&replicas, RateLimit::new(options.throttle_window));
        let repairs = Repairs::new(&replicas, &compactor);
        let settings = HostingSettings {
            resolve_topic_config: options.resolve_topic_config,
            is_cordoned: options.is_cordoned,
            unopened_directories: options.unopened_directories,
            producer_id_expiration_ms: AtomicI64::new(options.producer_id_expiration_ms),
            producer_budget: options.producers_bytes.map(ProducerBudget::new),
            recovery_threads_per_directory: options.recovery_threads_per_directory.max(1),
        };
        let hosting = Hosting::new(&replicas, &moves, &repairs, fetchers, settings);

        let manager = Arc::new(Self {
            replicas,
            hosting,
            compactor,
            moves,
            repairs,
            failures: failed.clone(),
            leader_throttle,
            follower_throttle,
            isr_changes: Arc::default(),
            traffic_history: Mutex::new(TrafficHistory::new(Instant::now())),
            replica_lag_max: options.replica_lag_max,
            stall_max: options.maintenance.stall_max,
            maintenance: Mutex::new(None),
        });

        manager.hosting.start(image).await?;

        let mut jobs = maintenance::start(&manager, &options.maintenance, failed);
        let peers = Arc::clone(manager.replicas.peers());
        jobs.spawn_on(
            Arc::clone(&manager.isr_changes).run(peers),
            &environment.control_runtime,
        );
        *manager.maintenance.lock() = Some(jobs);

        Ok(manager)
    }

    /// The id of this broker.
    #[must_use]
    pub fn node_id(&self) -> BrokerId {
        self.replicas.node_id()
    }

    /// The traffic of this broker: by hosted topic, and the sum over all topics since the start.
    #[must_use]
    pub fn traffic_totals(&self) -> (BTreeMap<TopicName, TrafficTotals>, TrafficTotals) {
        self.replicas.traffic().load()
    }

    /// The bytes that leaders and followers have appended since the start, also to internal topics.
    #[must_use]
    pub fn appended_bytes(&self) -> u64 {
        let sum = self.replicas.traffic().visit(|_, _, _| ());
        sum.get(TopicCount::BytesIn) + sum.get(TopicCount::ReplicationBytesIn)
    }

    /// Takes a sample for [`Self::traffic_history`] and [`Self::recent_topic_traffic`].
    pub(crate) fn note_traffic(&self) {
        self.traffic_history
            .lock()
            .note(Instant::now(), self.replicas.traffic());
    }

    /// The sums over all topics since the start: now, and about every ten seconds of the last hour. Each comes with its
    /// age, and the newest is the first.
    #[must_use]
    pub fn traffic_history(&self) -> Vec<(Duration, ClientTraffic)> {
        self.traffic_history
            .lock()
            .samples(Instant::now(), self.replicas.traffic())
    }

    /// The time that is covered, 30 to 60 seconds, and the topics that had traffic in it.
    #[must_use]
    pub fn recent_topic_traffic(&self) -> (Duration, Vec<(TopicName, ClientTraffic)>) {
        self.traffic_history
            .lock()
            .of_topics(Instant::now(), self.replicas.traffic())
    }

    /// The files that the logs keep open.
    #[must_use]
    pub fn open_files(&self) -> &Arc<OpenFiles> {
        self.hosting.open_files()
    }

    /// The memory for the state of producers. `None` without a limit.
    #[must_use]
    pub fn producer_budget(&self) -> Option<&Arc<ProducerBudget>> {
        self.hosting.settings().producer_budget.as_ref()
    }

    /// Applies a change of `num.replica.fetchers`.
    pub fn set_fetcher_lanes(&self, lanes_per_leader: usize) {
        self.hosting.fetchers().lock().set_lanes(lanes_per_leader);
    }

    /// Applies `follower.fetch.last.tiered.offset.enable`.
    pub fn set_followers_skip_uploaded(&self, config: &ServerConfig) {
        let skips = config.remote_log().follower_fetches_last_tiered_offset;
        self.hosting
            .fetchers()
            .lock()
            .skips_uploaded
            .store(skips, Ordering::Relaxed);
    }

    /// The limit for the records that followers fetch from this broker.
    #[must_use]
    pub fn leader_throttle(&self) -> &Arc<Throttle> {
        &self.leader_throttle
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

    /// Lets the next change of the metadata update the configuration of all hosted partitions, because the broker's
    /// defaults for topics have changed.
    pub fn topic_defaults_changed(&self) {
        self.hosting.topic_defaults_changed();
    }

    pub(crate) fn stop_maintenance(&self) {
        self.maintenance.lock().take();
        self.hosting.stop();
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
        self.replicas.directories()
    }

    /// The log directories that could not be opened.
    #[must_use]
    pub fn unopened_directories(&self) -> &[UnopenedDirectory] {
        &self.hosting.settings().unopened_directories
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
            .directories()
            .iter()
            .filter(|directory| directory.failure().is_some());
        failed.map(|directory| directory.id()).collect()
    }

    /// Whether a log directory accepts no new partitions.
    #[must_use]
    pub fn is_cordoned(&self, directory: &HostedDirectory) -> bool {
        self.hosting.is_cordoned(directory)
    }

    /// The log directories that accept no new partitions.
    #[must_use]
    pub fn cordoned_directories(&self) -> Vec<DirectoryId> {
        let cordoned = self
            .directories()
            .iter()
            .filter(|directory| self.is_cordoned(directory));
        cordoned.map(|directory| directory.id()).collect()
    }

    /// Finds a hosted topic by name.
    #[must_use]
    pub fn topic(&self, name: &str) -> Option<Arc<HostedTopic>> {
        self.replicas.topic(name)
    }

    /// Finds a hosted topic by id.
    #[must_use]
    pub fn topic_by_id(&self, id: TopicId) -> Option<Arc<HostedTopic>> {
        self.replicas.topic_by_id(id)
    }

    /// The time for the timestamps of records, in milliseconds since 1970: the time of this broker's clock, unless that
    /// is far behind most others.
    #[must_use]
    pub fn timestamp_ms(&self) -> i64 {
        self.replicas.shared().clocks.timestamp_ms()
    }

    /// A clock that shows [`Self::timestamp_ms`].
    #[must_use]
    pub fn timestamp_clock(&self) -> Arc<dyn WallClock> {
        Arc::new(TimestampClock(Arc::clone(&self.replicas.shared().clocks)))
    }

    /// By how much this broker's clock is behind most other brokers', if it uses their time instead.
    #[must_use]
    pub fn clock_lag(&self) -> Option<Duration> {
        self.replicas.shared().clocks.lag()
    }

    /// By how much this broker's clock is ahead of most other brokers', if that is so far that it is not trusted.
    #[must_use]
    pub fn clock_lead(&self) -> Option<Duration> {
        self.replicas.shared().clocks.lead()
    }

    /// The time by which state may expire, in milliseconds since 1970: the time of this broker's clock, or the
    /// majority's if this clock is far ahead. `None` if it is far ahead, and no majority of the clocks agrees. It
    /// relies on the last [`Self::compare_clocks`].
    #[must_use]
    pub fn expiry_time_ms(&self) -> Option<i64> {
        self.replicas.shared().clocks.expiry_time_ms()
    }

    /// All hosted partitions, ordered by topic name and index.
    #[must_use]
    pub fn partitions(&self) -> Vec<Arc<Partition>> {
        self.replicas.partitions()
    }

    /// Asks other brokers for their time, unless that was done just now. This has to precede each deletion by time.
    pub async fn compare_clocks(&self) {
        self.replicas.compare_clocks().await;
    }

    /// Returns the figures of the last compaction and the last check.
    #[must_use]
    pub fn compaction_figures(&self) -> CompactionFigures {
        self.compactor.compaction_figures()
    }

    /// Applies a change of `log.cleaner.*`.
    pub fn set_compaction(&self, settings: CompactionSettings) {
        self.compactor.set(settings);
    }

    /// Creates the replica in `directory` when it is placed on this broker.
    pub fn prefer_directory(&self, topic_partition: TopicPartition, directory: &HostedDirectory) {
        self.moves.prefer_directory(topic_partition, directory);
    }

    /// Moves replicas to other log directories, in the background. A replica that is on its way to a third directory
    /// changes its target, and one that is in the right directory already stays there.
    pub async fn move_replicas(&self, moves: Vec<(Arc<Partition>, Arc<HostedDirectory>)>) {
        self.moves.move_replicas(moves).await;
    }

    /// The largest number of records that a replica on its way to another log directory still has to copy.
    #[must_use]
    pub fn directory_moves_lag(&self) -> i64 {
        self.moves.directory_moves_lag()
    }

    /// Returns the topics of replicas that are in other directories than before. Waits until there are any.
    pub async fn moved_topics(&self) -> BTreeSet<TopicId> {
        self.moves.moved_topics().await
    }

    /// The replicas that are not served because they had just moved to a directory that is offline now, with its id.
    /// The controller may not know yet.
    #[must_use]
    pub fn moved_offline(&self) -> Vec<(TopicId, PartitionIndex, DirectoryId)> {
        self.moves.moved_offline()
    }

    /// All records that the replicas of this broker are known to lack, except those that were given up.
    #[must_use]
    pub fn damage(&self) -> Vec<DamageReport> {
        self.repairs.damage()
    }

    /// The partitions with a requested check that has not ended.
    #[must_use]
    pub fn partitions_being_checked(&self) -> Vec<Arc<Partition>> {
        self.repairs.partitions_being_checked()
    }

    /// The time since the background check has last completed a pass over a log directory. `None` if it never has.
    #[must_use]
    pub fn last_check_age(&self, directory: &HostedDirectory) -> Option<Duration> {
        self.repairs.last_check_age(directory)
    }

    /// Like [`Self::last_check_age`], but during the first pass the time since that began, because it may never end.
    #[must_use]
    pub fn unchecked_time(&self, directory: &HostedDirectory) -> Option<Duration> {
        self.repairs.unchecked_time(directory)
    }

    /// The number of segments that were repaired since the start, or whose derived files were.
    #[must_use]
    pub fn repaired_segments(&self) -> u64 {
        self.repairs.repaired_segments()
    }

    /// Gives up records of `partition` that no replica can provide. With `ignores_absent`, replicas that do not answer
    /// do not count. Blocks.
    ///
    /// # Errors
    /// See [`AcceptLossError`].
    pub fn accept_loss(
        &self,
        partition: &Arc<Partition>,
        offsets: &Range<Offset>,
        ignores_absent: bool,
    ) -> Result<(), AcceptLossError> {
        self.repairs.accept_loss(partition, offsets, ignores_absent)
    }

    /// Applies a committed change of the metadata: opens new partitions, takes over or gives up leadership, updates
    /// configurations, and stops serving removed partitions. Their files are deleted after `file.delete.delay.ms`.
    ///
    /// `publish` shows the new metadata to clients. It usually runs when this broker serves the partitions that it
    /// leads from now on, and before it gives up others, so that a client that is refused learns the new leader. A
    /// partition that takes longer is completed in the background, see [`Self::late_topics`]. Problems are logged.
    pub async fn apply(&self, delta: &Delta, publish: impl FnOnce()) {
        self.hosting.apply(delta, publish).await;
    }

    /// Whether the log of a partition that belongs on this broker is still being opened.
    #[must_use]
    pub fn is_opening(&self, topic: &str, index: PartitionIndex) -> bool {
        self.hosting.is_opening(topic, index)
    }

    /// Returns the topics of partitions that have followed the metadata only after it was published. Waits until there
    /// are any.
    pub async fn late_topics(&self) -> BTreeSet<TopicId> {
        self.hosting.late_topics().await
    }

    /// The stray logs from before a rebuild, in the log directories that are online.
    pub async fn stray_partitions(&self, rebuild: Rebuild) -> Vec<StrayPartition> {
        self.hosting.stray_partitions(rebuild).await
    }

    /// Applies a new `producer.id.expiration.ms` to all partitions, in the background.
    pub fn set_producer_id_expiration(&self, milliseconds: i64) {
        self.hosting.set_producer_id_expiration(milliseconds);
    }

    /// Remembers that a batch has got `error` because this broker does not host its partition, so that later batches
    /// of its producer wait for it. Does nothing unless the error is transient and the producer idempotent.
    pub fn note_refusal(
        &self,
        topic: RequestedTopic,
        index: PartitionIndex,
        header: &BatchHeader,
        error: ErrorCode,
    ) {
        // An invalid name may be very long, and never gets a partition.
        if matches!(&topic, RequestedTopic::Name(name) if name.validate().is_err()) {
            return;
        }
        let Some(refusal) = Refusal::of(BatchSequence::of(header), error) else {
            return;
        };

        let shared = self.replicas.shared();
        shared
            .refused_batches
            .lock()
            .note(topic.clone(), index, refusal);

        // A partition looks for refusals at its first append, which may have happened just now.
        let hosted = match topic {
            RequestedTopic::Id(id) => self.topic_by_id(id),
            RequestedTopic::Name(name) => self.topic(&name),
        };
        if let Some(partition) = hosted.as_ref().and_then(|topic| topic.partition(index)) {
            partition.expect_refusals();
        }
    }
}
