//! A running replica of the metadata quorum.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::future::Future;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use dohle_config::ServerConfig;
use dohle_controller::ControllerSettings;
use dohle_model::DirectoryId;
use dohle_protocol::records::metadata::UserScramCredentialRecord;
use dohle_seams::{Environment, Offload, OffloadExt, RandomnessExt};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use openraft::{Config, SnapshotPolicy};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use crate::consensus::history_check::HistoryCheck;
use crate::consensus::lost_entries::LostEntries;
use crate::consensus::membership::{Membership, announce_leader, forget_moves};
use crate::consensus::moved_voters::MovedVoters;
use crate::consensus::network::{Peers, ReplicaLink};
use crate::consensus::new_cluster::NewCluster;
use crate::consensus::quorum_state::Metrics;
use crate::consensus::replica::{Endpoints, Member, ReplicaKey, StaticVoters};
use crate::consensus::replica_service::{DurableEnd, ReplicaService};
use crate::consensus::state_machine::StateMachine;
use crate::consensus::timeouts::Timeouts;
use crate::consensus::types::{Raft, SeededRuntime, Types, has_recorded_directories};
use crate::consensus::voter_changes::VoterChanges;
use crate::controller::actor::ControllerActor;
use crate::controller::handle::{ControllerHandle, ControllerLink};
use crate::controller::operation::Operation;
use crate::error::{QuorumError, QuorumFailure, failure};
use crate::following::feed::MetadataFeed;
use crate::following::subscription::{DeltaSubscription, OwnFounding, Publications};
use crate::kraft::adoption::{AdoptedVoter, KafkaWatch, WayBack, voter_key};
use crate::store::folder::{METADATA_FOLDER, STORE_FOLDER, has_metadata_log, last_recovery};
use crate::store::log_store::{LogStore, position};
use crate::store::snapshot_store::SnapshotStore;
use crate::store::synced_end::{Position, SyncedEnd};
use crate::store::{MetadataLogStore, OpenStore};
use crate::store::{snapshot, snapshot_trigger, stalls};

/// Threads for the files of the log and of the vote.
const LOG_THREADS: usize = 4;
/// The pool for the store's reads and writes, which normally hit the page cache and must not wait for a sync.
pub(crate) const STORE_POOL: &str = "quorum-store";
/// The pool in which the active controller of a large cluster decides.
pub(crate) const DECISIONS_POOL: &str = "decisions";
/// Threads for snapshots: one is written while another is received.
const SNAPSHOT_THREADS: usize = 2;
/// How many operations may wait for the controller. Further callers wait until there is room.
const MAILBOX_SIZE: usize = 1024;
/// The queue size for the consensus library, whose default uses megabytes.
const QUEUE_SIZE: u64 = 1024;
/// The number of entries kept before a snapshot, so that a slow replica does not need the whole snapshot.
const ENTRIES_BEFORE_SNAPSHOT: u64 = if cfg!(test) { 20 } else { 10_000 };
/// The lag from which a replica gets a snapshot. It is larger than the number of entries kept, so that a lagging
/// replica receives entries as long as they are available.
const REPLICATION_LAG_MAX: u64 = 2 * ENTRIES_BEFORE_SNAPSHOT;

/// How long a planned stop waits until another replica leads, in addition to the lease, which grows with the distance.
const HANDOVER_MAX: Duration = Duration::from_secs(2);
/// After this time without a leader, a starting replica logs that it waits for others.
const QUIET_START: Duration = Duration::from_secs(2);

/// The options for starting a replica.
pub struct QuorumOptions {
    /// Clock, disk, randomness and runtimes.
    pub environment: Environment,
    /// The node's configuration.
    pub config: Arc<ServerConfig>,
    /// The id of the cluster that the directory was formatted for.
    pub cluster_id: String,
    /// The `directory.id` of the metadata log directory.
    pub directory_id: DirectoryId,
    /// The metadata log directory, formatted and locked.
    pub metadata_directory: PathBuf,
    /// Whether the node has partitions. It knows of a cluster then, even if its metadata is lost.
    pub has_partitions: bool,
    /// Opens the store.
    pub open_store: OpenStore,
    /// The addresses at which other replicas reach this one.
    pub own_endpoints: Endpoints,
    /// The connections to the other replicas.
    pub replicas: Arc<dyn ReplicaLink>,
    /// The way to the active controller while it is on another node.
    pub controllers: Arc<dyn ControllerLink>,
}

/// A running replica. Dropping it stops it immediately, like a crash.
#[derive(Debug)]
pub struct Quorum {
    pub(crate) raft: Raft,
    service: ReplicaService,
    metrics: Metrics,
    controller: ControllerHandle,
    publications: Arc<Publications>,
    store: Arc<dyn MetadataLogStore>,
    synced_end: Arc<SyncedEnd>,
    environment: Environment,
    active_in: watch::Receiver<Option<u64>>,
    failure: watch::Receiver<Option<QuorumFailure>>,
    first_accounts: Vec<UserScramCredentialRecord>,
    /// The time after which a disk that finishes no write or no read counts as failed.
    stall_max: Duration,
    tasks: Tasks,
}

/// The tasks of a replica, which are aborted when it is dropped.
#[derive(Debug, Default)]
struct Tasks(Vec<JoinHandle<()>>);

impl Tasks {
    /// Waits until all have ended, since they would report the end of the replica as a failure.
    async fn end(mut self) {
        for task in std::mem::take(&mut self.0) {
            task.abort();
            // The result only says that it was aborted.
            drop(task.await);
        }
    }
}

impl Drop for Tasks {
    fn drop(&mut self) {
        for task in &self.0 {
            task.abort();
        }
    }
}

impl Drop for Quorum {
    fn drop(&mut self) {
        // The library's tasks keep each other alive until they are told to shut down.
        let raft = self.raft.clone();
        let tasks = std::mem::take(&mut self.tasks);
        self.publications.end();
        self.environment.control_runtime.spawn(async move {
            tasks.end().await;
            raft.shutdown().await
        });
    }
}

impl Quorum {
    /// Starts the replica on the control runtime. If it is the only voter, this node is the active controller when the
    /// function returns, and everything committed earlier has been applied. Otherwise the other replicas must be able
    /// to reach its [`service`](Self::service) before one of them can lead; see
    /// [`wait_for_leader`](Self::wait_for_leader).
    ///
    /// # Errors
    /// If the replica cannot continue from the data on disk; see [`QuorumError`].
    // An `async fn` is compiled in the crate that awaits it. Boxed, openraft is compiled here, once and with less
    // optimisation.
    #[inline(never)]
    pub fn start(options: QuorumOptions) -> BoxFuture<'static, Result<Self, QuorumError>> {
        Box::pin(Self::start_on_control_runtime(options))
    }

    async fn start_on_control_runtime(options: QuorumOptions) -> Result<Self, QuorumError> {
        let seed = options.environment.randomness.below(u64::MAX);
        let path = options.metadata_directory.clone();

        let runtime = options.environment.control_runtime.clone();
        match runtime
            .spawn(SeededRuntime::scope(seed, start(options)))
            .await
        {
            Ok(started) => started,
            Err(error) => Err(QuorumError::Start {
                path,
                reason: error.to_string(),
            }),
        }
    }

    /// The users with whom this node was formatted. The metadata may have changed or removed them since.
    #[must_use]
    pub fn first_accounts(&self) -> &[UserScramCredentialRecord] {
        &self.first_accounts
    }

    /// The term in which this node is the active controller, as a channel that reports changes. `None` while it is not.
    #[must_use]
    pub fn active_in(&self) -> watch::Receiver<Option<u64>> {
        self.active_in.clone()
    }

    async fn wait_until_active(&self) -> Result<(), QuorumError> {
        let mut active = self.active_in();
        tokio::select! {
            failure = self.failed() => Err(QuorumError::Failed(failure)),
            active = active.wait_for(Option::is_some) => active.map(drop).map_err(|_| QuorumError::Stopped),
        }?;

        // The library publishes its metrics one after the other.
        let mut metrics = self.raft.metrics();
        while !self.metrics.leads() {
            metrics.changed().await.map_err(|_| QuorumError::Stopped)?;
        }

        Ok(())
    }

    /// Waits until there is an active controller, here or on another node.
    ///
    /// # Errors
    /// [`QuorumError::Failed`] if the replica stops meanwhile.
    pub async fn wait_for_leader(&self) -> Result<(), QuorumError> {
        // A controller that is not a member yet waits until it is added, as long as that takes.
        if self.metrics.member_count() == 0 {
            return Ok(());
        }

        let mut metrics = self.raft.metrics();
        let known = async {
            while metrics.borrow_watched().current_leader.is_none() {
                if metrics.changed().await.is_err() {
                    return std::future::pending().await;
                }
            }
        };

        tokio::pin!(known);

        if timeout(QUIET_START, &mut known).await.is_err() {
            let voters: Vec<i32> = self
                .metrics
                .voter_keys()
                .iter()
                .map(|voter| voter.id)
                .collect();

            tracing::info!(
                ?voters,
                "waiting for the other controllers: a majority of the voters must be running"
            );

            tokio::select! {
                () = known => {}
                failure = self.failed() => return Err(QuorumError::Failed(failure)),
            }
        }

        Ok(())
    }

    /// Answers the messages of the other replicas.
    #[must_use]
    pub fn service(&self) -> ReplicaService {
        self.service.clone()
    }

    /// Hands leadership over to another replica, so that a planned stop interrupts nothing. Does nothing if this
    /// replica does not lead, or is the only voter. A voter that can return to Apache Kafka then waits briefly
    /// until its log is committed to the end, and takes no more entries. The other replicas must still be able to
    /// reach it.
    pub async fn hand_over(&self) {
        self.transfer_leadership().await;
        if let Some(way_back) = &self.service.way_back {
            way_back.settle(&self.raft, &self.metrics).await;
        }
    }

    async fn transfer_leadership(&self) {
        let Some(successor) = self.metrics.successor() else {
            return;
        };

        tracing::info!(to = %successor, "handing over the active controller");

        let mut metrics = self.raft.metrics();
        let handed_over = async {
            self.raft.trigger().transfer_leader(successor).await.ok()?;

            while metrics
                .borrow_watched()
                .current_leader
                .is_none_or(|leader| leader == self.service.own_key)
            {
                metrics.changed().await.ok()?;
            }

            Some(())
        };

        if timeout(
            HANDOVER_MAX + self.metrics.timeouts.lease(Instant::now()),
            handed_over,
        )
        .await
        .is_err()
        {
            tracing::warn!("no other controller took over in time");
        }
    }

    /// A handle to the controller.
    #[must_use]
    pub fn controller(&self) -> ControllerHandle {
        self.controller.clone()
    }

    /// Subscribes to all committed changes from now on.
    #[must_use]
    pub fn subscribe(&self) -> DeltaSubscription {
        self.publications.subscribe()
    }

    /// Resolves if the replica has stopped because of an error. The node must then shut down.
    pub fn failed(&self) -> impl Future<Output = QuorumFailure> + Send + use<> {
        failure(self.failure.clone())
    }

    /// Serves the committed metadata to brokers in other processes.
    #[must_use]
    pub fn feed(&self) -> MetadataFeed {
        MetadataFeed::new(
            Arc::clone(&self.publications),
            self.metrics.clone(),
            self.active_in(),
            &self.service.cluster_id,
            &self.service.environment,
            self.raft.clone(),
        )
    }

    /// Shuts down cleanly: stops making decisions, makes all changes durable, ends subscriptions, and closes the store.
    pub async fn shutdown(mut self) {
        if timeout(self.stall_max, self.close()).await.is_err() {
            tracing::warn!("the disk with the metadata does not answer; shutting down anyway");
        }
    }

    async fn close(&mut self) {
        std::mem::take(&mut self.tasks).end().await;

        // If no other voter has taken over, the controller has made decisions until now.
        if let Some(way_back) = &self.service.way_back
            && self.metrics.leads()
        {
            way_back.settle(&self.raft, &self.metrics).await;
        }

        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "the metadata quorum did not shut down cleanly");
        }

        self.publications.end();

        let store = Arc::clone(&self.store);
        self.environment.offload.run(move || store.close()).await;

        if let Err(error) = self.synced_end.store().await {
            tracing::warn!(%error, "cannot save how far the metadata log is durable");
        }
    }
}

/// The state found on disk.
struct StoredState {
    store: Arc<dyn MetadataLogStore>,
    log: LogStore,
    /// Where the log ends.
    end: Option<Position>,
    synced_end: Arc<SyncedEnd>,
    lost_entries: Arc<LostEntries>,
    machine: StateMachine,
    new_cluster: NewCluster,
    /// What the voter remembers of Apache Kafka. `None` unless it was one of Kafka's.
    adopted: Option<AdoptedVoter>,
    moved_voters: MovedVoters,
    /// Whether `dohle recover` has kept former metadata here.
    is_recovered: bool,
}

async fn start(options: QuorumOptions) -> Result<Quorum, QuorumError> {
    let startup = Startup::new(&options);
    let Startup {
        environment,
        config,
        folder,
        publications,
        ..
    } = &startup;

    let (unsnapshotted, unsnapshotted_bytes) = watch::channel(0);
    let opened = startup
        .open(
            options.metadata_directory,
            unsnapshotted,
            options.open_store,
        )
        .await?;

    let StoredState {
        store,
        log,
        end,
        synced_end,
        lost_entries,
        machine,
        new_cluster,
        adopted,
        moved_voters,
        is_recovered,
    } = opened;

    let durable_end = DurableEnd {
        log: Arc::clone(&synced_end),
        snapshots: machine.snapshots(),
    };
    let id = config.node_id.0;
    let replica = if adopted.is_some() {
        voter_key(id)
    } else {
        own_key(id, options.directory_id, &new_cluster)
    };

    let way_back = adopted
        .filter(|adopted| !adopted.is_finalized)
        .map(|adopted| Arc::new(WayBack::new(adopted)));
    let progress = log.progress();
    let (reverted, reverted_replicas) = mpsc::channel(1);
    let peers = startup.peers(
        Arc::clone(&options.replicas),
        replica,
        reverted,
        machine.snapshots(),
    );

    let knows_cluster = options.has_partitions || is_recovered;
    let (raft, metrics) = match startup
        .start_raft(peers, log, machine, moved_voters, knows_cluster)
        .await
    {
        Ok(started) => started,
        Err(error) => {
            environment.offload.run(move || store.close()).await;
            return Err(error);
        }
    };

    let changes = startup.voter_changes(&raft, &metrics, replica, options.own_endpoints);
    let (mailbox, operations) = mpsc::channel(MAILBOX_SIZE);
    let link = Arc::clone(&options.controllers);
    link.set_founding(OwnFounding(Arc::clone(publications)));

    let (active_sender, active_in) = watch::channel(None);
    let mut quorum = Quorum {
        raft: raft.clone(),
        service: startup.replica_service(
            changes.clone(),
            durable_end,
            Arc::clone(&lost_entries),
            way_back.clone(),
        ),
        metrics: metrics.clone(),
        controller: ControllerHandle::local(
            mailbox,
            changes.clone(),
            link,
            Arc::clone(publications),
            config,
        ),
        publications: Arc::clone(publications),
        store,
        synced_end,
        environment: environment.clone(),
        active_in,
        failure: startup.failure.subscribe(),
        first_accounts: new_cluster.accounts().to_vec(),
        stall_max: config.stall_timeout(),
        tasks: Tasks::default(),
    };

    disable_elections_if_entries_are_lost(&raft, &lost_entries);

    let is_alone =
        match take_part(&quorum.service, &*options.replicas, new_cluster.founders()).await {
            Ok(is_alone) => is_alone,
            Err(error) => {
                quorum.shutdown().await;
                return Err(error);
            }
        };

    if end.is_none() && metrics.foundings.knows_cluster() && !is_alone {
        tracing::warn!(
            "this controller has no metadata although its cluster exists, so it founds none, and waits for a leader"
        );
    }

    if let Some(way_back) = way_back {
        let watch = startup.kafka_watch(way_back, metrics.clone(), Arc::clone(&options.replicas));
        quorum.tasks.0.push(tokio::spawn(watch.run()));
    }

    let founding = quorum.service().found_quorum(Arc::clone(&options.replicas));

    let actor = startup.controller_actor(
        &quorum,
        options.replicas,
        new_cluster,
        operations,
        active_sender,
    );

    let stalls = stalls::watch(
        progress,
        folder.clone(),
        quorum.stall_max,
        startup.failure.clone(),
    );

    let watched = watch_for_failure(raft.clone(), actor.run(), startup.failure.clone());
    quorum.tasks.0.extend([
        tokio::spawn(stalls),
        tokio::spawn(founding),
        tokio::spawn(forget_moves(
            metrics.clone(),
            environment.clone(),
            folder.clone(),
        )),
        tokio::spawn(SeededRuntime::scope(
            environment.randomness.below(u64::MAX),
            watched,
        )),
        tokio::spawn(snapshot_trigger::run(
            raft.clone(),
            Arc::clone(config),
            unsnapshotted_bytes,
        )),
        tokio::spawn(snapshot_trigger::repair(
            raft.clone(),
            quorum.service.durable_end.snapshots.clone(),
        )),
        tokio::spawn(Arc::clone(&quorum.synced_end).keep()),
        tokio::spawn(announce_leader(
            raft.clone(),
            metrics.clone(),
            Arc::clone(&options.controllers),
        )),
        tokio::spawn(send_again(raft, reverted_replicas)),
    ]);

    if is_alone && let Err(error) = quorum.wait_until_active().await {
        quorum.shutdown().await;
        return Err(error);
    }

    let Startup {
        config, replaced, ..
    } = startup;
    let membership = Membership {
        changes,
        metrics,
        link: options.controllers,
        config,
        replaced,
    };

    quorum.tasks.0.push(tokio::spawn(membership.run()));
    Ok(quorum)
}

/// What the parts of a starting replica share.
struct Startup {
    /// The environment, whose blocking work runs on the threads for the log and the vote.
    environment: Environment,
    snapshot_work: Arc<dyn Offload>,
    config: Arc<ServerConfig>,
    cluster_id: Arc<str>,
    directory_id: DirectoryId,
    /// The folder of the metadata log.
    folder: PathBuf,
    publications: Arc<Publications>,
    /// The replicas whose node has answered under another key.
    replaced: Arc<Mutex<BTreeSet<ReplicaKey>>>,
    /// Why the replica has stopped.
    failure: watch::Sender<Option<QuorumFailure>>,
}

impl Startup {
    fn new(options: &QuorumOptions) -> Self {
        // Neither the log and the vote nor the snapshots wait for log directories, or for each other.
        let offload = &options.environment.offload;
        Self {
            snapshot_work: offload.pool("snapshots", SNAPSHOT_THREADS),
            environment: Environment {
                offload: offload.pool("quorum", LOG_THREADS),
                ..options.environment.clone()
            },
            config: Arc::clone(&options.config),
            cluster_id: options.cluster_id.as_str().into(),
            directory_id: options.directory_id,
            folder: options.metadata_directory.join(METADATA_FOLDER),
            publications: Arc::default(),
            replaced: Arc::default(),
            failure: watch::Sender::new(None),
        }
    }

    /// Reads the state on disk. After an error, the store is closed.
    async fn open(
        &self,
        metadata_directory: PathBuf,
        unsnapshotted: watch::Sender<u64>,
        open_store: OpenStore,
    ) -> Result<StoredState, QuorumError> {
        let environment = self.environment.clone();
        let snapshot_work = Arc::clone(&self.snapshot_work);
        let folder = self.folder.clone();
        let publications = Arc::clone(&self.publications);
        let config = Arc::clone(&self.config);
        let opening = move || {
            if !has_metadata_log(&*environment.disk, &metadata_directory)? {
                NewCluster::convert_initial_snapshot(
                    &environment.disk,
                    &metadata_directory,
                    &config,
                )
                .map_err(QuorumError::storage(&folder))?;
            }

            open(
                &environment,
                snapshot_work,
                &metadata_directory,
                &folder,
                publications,
                unsnapshotted,
                open_store,
            )
        };

        let opened = self.environment.offload.run(opening).await?;
        if let Err(error) = regain_lost_entries(&opened.log, opened.end, &opened.lost_entries).await
        {
            let store = opened.store;
            self.environment.offload.run(move || store.close()).await;
            return Err(QuorumError::storage(&self.folder)(error));
        }

        Ok(opened)
    }

    fn peers(
        &self,
        link: Arc<dyn ReplicaLink>,
        own_key: ReplicaKey,
        reverted: mpsc::Sender<(ReplicaKey, oneshot::Sender<()>)>,
        snapshots: SnapshotStore,
    ) -> Peers {
        let answer_max_ms =
            u64::try_from(self.config.controller_quorum_request_timeout_ms).unwrap_or(0);
        Peers {
            link,
            members: Arc::default(),
            offload: Arc::clone(&self.snapshot_work),
            snapshots,
            cluster_id: Arc::clone(&self.cluster_id),
            own_key,
            silent: Arc::default(),
            confirmed: Arc::default(),
            replaced: Arc::clone(&self.replaced),
            reverted,
            timeouts: Arc::new(Timeouts::new(&self.config)),
            answer_max: Duration::from_millis(answer_max_ms),
        }
    }

    /// Starts the consensus library, and gives its metrics to `peers`.
    async fn start_raft(
        &self,
        peers: Peers,
        log: LogStore,
        machine: StateMachine,
        moved_voters: MovedVoters,
        knows_cluster: bool,
    ) -> Result<(Raft, Metrics), QuorumError> {
        let failed = |reason: &dyn fmt::Display| QuorumError::Start {
            path: self.folder.clone(),
            reason: reason.to_string(),
        };
        let timeouts = Arc::clone(&peers.timeouts);
        let members = Arc::clone(&peers.members);

        let config = raft_config(&timeouts, &self.cluster_id)
            .validate()
            .map_err(|error| failed(&error))?;
        let own_key = peers.own_key;
        let raft = Raft::new(own_key, Arc::new(config), peers, log, machine).await;
        let raft = raft.map_err(|error| failed(&error))?;
        let static_voters = StaticVoters::new(&self.config);
        let publications = Arc::clone(&self.publications);
        let metrics = Metrics::new(
            raft.metrics(),
            timeouts,
            static_voters,
            moved_voters,
            publications,
            knows_cluster,
        );

        metrics.on_answer(own_key, self.directory_id);

        let _ = members.set(metrics.clone());
        Ok((raft, metrics))
    }

    fn voter_changes(
        &self,
        raft: &Raft,
        metrics: &Metrics,
        own_key: ReplicaKey,
        own_endpoints: Endpoints,
    ) -> VoterChanges {
        VoterChanges {
            raft: raft.clone(),
            metrics: metrics.clone(),
            cluster_id: Arc::clone(&self.cluster_id),
            own_key,
            own_directory: self.directory_id,
            own_endpoints,
            listener: self
                .config
                .controller_listener_names
                .first()
                .cloned()
                .unwrap_or_default(),
            randomness: Arc::clone(&self.environment.randomness),
            one_at_a_time: Arc::default(),
        }
    }

    fn replica_service(
        &self,
        changes: VoterChanges,
        durable_end: DurableEnd,
        lost_entries: Arc<LostEntries>,
        way_back: Option<Arc<WayBack>>,
    ) -> ReplicaService {
        let history = HistoryCheck {
            raft: changes.raft.clone(),
            publications: Arc::clone(&self.publications),
            failure: self.failure.clone(),
        };

        ReplicaService {
            raft: changes.raft.clone(),
            cluster_id: Arc::clone(&self.cluster_id),
            own_key: changes.own_key,
            config: Arc::clone(&self.config),
            started: Instant::now(),
            changes,
            environment: Environment {
                offload: Arc::clone(&self.snapshot_work),
                ..self.environment.clone()
            },
            folder: self.folder.clone(),
            received: Arc::default(),
            durable_end,
            lost_entries,
            history,
            has_named_wrong_directory: Arc::default(),
            way_back,
        }
    }

    fn kafka_watch(
        &self,
        way_back: Arc<WayBack>,
        metrics: Metrics,
        link: Arc<dyn ReplicaLink>,
    ) -> KafkaWatch {
        KafkaWatch {
            way_back,
            metrics,
            link,
            environment: self.environment.clone(),
            cluster_id: Arc::clone(&self.cluster_id),
            own_id: self.config.node_id.0,
            folder: self.folder.clone(),
        }
    }

    fn controller_actor(
        &self,
        quorum: &Quorum,
        replicas: Arc<dyn ReplicaLink>,
        new_cluster: NewCluster,
        mailbox: mpsc::Receiver<Operation>,
        active_in: watch::Sender<Option<u64>>,
    ) -> ControllerActor {
        ControllerActor {
            raft: quorum.raft.clone(),
            server_metrics: quorum.raft.server_metrics(),
            metrics: quorum.metrics.clone(),
            changes: quorum.service.changes.clone(),
            publications: Arc::clone(&self.publications),
            replicas,
            mailbox,
            decisions: self.environment.offload.pool(DECISIONS_POOL, 1),
            settings: ControllerSettings {
                config: Arc::clone(&self.config),
                cluster_id: self.cluster_id.to_string(),
                new_cluster_accounts: new_cluster.accounts().to_vec(),
                new_cluster_features: new_cluster.into_levels(),
                randomness: Arc::clone(&self.environment.randomness),
                clock: Arc::clone(&self.environment.clock),
            },
            active_in,
            has_way_back: quorum.service.way_back.is_some(),
            epoch: Instant::now(),
        }
    }
}

fn disable_elections_if_entries_are_lost(raft: &Raft, lost_entries: &LostEntries) {
    let Some(end) = lost_entries.end() else {
        return;
    };

    raft.runtime_config().elect(false);
    tracing::warn!(
        missing_up_to = end.index,
        file = %lost_entries.path().display(),
        "this controller lacks entries of the metadata log that it had confirmed. It copies them from the others, and does \
         not lead until then. Delete the file only if the controllers with these entries are lost for good"
    );
}

/// Opens everything on disk, and checks that nothing is missing. Blocks.
fn open(
    environment: &Environment,
    snapshot_work: Arc<dyn Offload>,
    metadata_directory: &Path,
    folder: &Path,
    publications: Arc<Publications>,
    unsnapshotted: watch::Sender<u64>,
    open_store: OpenStore,
) -> Result<StoredState, QuorumError> {
    let disk = &environment.disk;
    let store_folder = folder.join(STORE_FOLDER);
    let storage = || QuorumError::opening(folder);
    if disk.facts(&store_folder).map_err(storage())?.is_none() {
        disk.create_directories(&store_folder).map_err(storage())?;
        for created in [Some(folder), folder.parent()].into_iter().flatten() {
            disk.sync_directory(created).map_err(storage())?;
        }
    }

    // Before the store is opened, which may need the room.
    snapshot::delete_unfinished(&**disk, folder).map_err(storage())?;

    let store = open_store(&store_folder).map_err(QuorumError::opening(&store_folder))?;
    let offload = &environment.offload;
    let opened = (|| {
        let synced_end = Arc::new(
            SyncedEnd::open(Arc::clone(disk), Arc::clone(offload), folder).map_err(storage())?,
        );
        let log = LogStore::new(
            Arc::clone(&store),
            Arc::clone(&synced_end),
            offload.pool(STORE_POOL, 1),
        );
        let mut end = log.end().map_err(storage())?.as_ref().map(position);
        if end < synced_end.get() {
            let show = |position: Option<(u64, u64)>| {
                position.map_or("nothing".to_owned(), |(term, index)| {
                    format!("entry {index} of term {term}")
                })
            };
            let found = show(end);
            let expected = show(synced_end.get());
            return Err(QuorumError::LogLost {
                path: store_folder.clone(),
                found,
                expected,
            });
        }

        let disk = Arc::clone(disk);
        let offload = Arc::clone(offload);
        let mut lost_entries =
            LostEntries::open(Arc::clone(&disk), offload, folder).map_err(storage())?;
        let purged = log.purged().map_err(storage())?;
        let machine = StateMachine::open(
            disk,
            snapshot_work,
            folder.to_owned(),
            purged.is_some(),
            publications,
            unsnapshotted,
        )
        .map_err(storage())?;

        let snapshot = machine.snapshots().current().map(|(meta, _)| meta);
        let snapshot_end = snapshot.as_ref().and_then(|meta| meta.last_log_id);
        if snapshot_end.map(|end| end.index) < purged.map(|purged| purged.index) {
            let members = log
                .last_membership()
                .map_err(storage())?
                .or(snapshot.map(|meta| meta.last_membership));
            let has_other_voters = members.is_some_and(|it| it.voter_ids().count() > 1);
            let snapshot_end = if has_other_voters { snapshot_end } else { None };
            let Some(snapshot_end) = snapshot_end else {
                let reason = "the snapshot with the beginning of the metadata log is missing";
                return Err(QuorumError::Damaged {
                    path: folder.to_owned(),
                    reason: reason.to_owned(),
                });
            };

            tracing::warn!(
                snapshot_end = snapshot_end.index + 1,
                "the snapshot with the beginning of the metadata log is missing: this controller continues from an older one, and \
                 copies the rest from the others"
            );

            lost_entries.lose_at_start(end).map_err(storage())?;
            synced_end
                .reset_at_start(position(&snapshot_end))
                .map_err(storage())?;
            log.restart_after(snapshot_end).map_err(storage())?;
            end = Some(position(&snapshot_end));
        }

        let new_cluster = match NewCluster::read(&environment.disk, metadata_directory) {
            // An existing cluster does not need it.
            Err(error) if end.is_some() => {
                tracing::warn!(%error, "cannot read the initial feature levels of the cluster");
                NewCluster::default()
            }
            other => other.map_err(QuorumError::storage(metadata_directory))?,
        };

        let adopted = AdoptedVoter::read(&*environment.disk, folder).map_err(storage())?;
        let lost_entries = Arc::new(lost_entries);
        let moved_voters = MovedVoters::read(&*environment.disk, folder).map_err(storage())?;
        let is_recovered = last_recovery(&*environment.disk, folder).map_err(storage())? > 0;

        Ok(StoredState {
            store: Arc::clone(&store),
            log,
            end,
            synced_end,
            lost_entries,
            machine,
            new_cluster,
            adopted,
            moved_voters,
            is_recovered,
        })
    })();

    if opened.is_err() {
        store.close();
    }

    opened
}

/// Takes note if the last run received lost entries again, but could not record it any more.
async fn regain_lost_entries(
    log: &LogStore,
    end: Option<Position>,
    lost_entries: &LostEntries,
) -> io::Result<()> {
    if lost_entries.end().is_some() {
        log.sync().await?;
        lost_entries.regain(end).await?;
    }

    Ok(())
}

fn raft_config(timeouts: &Timeouts, cluster_id: &str) -> Config {
    let milliseconds = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let (election_min, election_max) = timeouts.election_range();
    Config {
        cluster_name: cluster_id.to_owned(),
        heartbeat_interval: milliseconds(timeouts.heartbeat_interval),
        election_timeout_min: milliseconds(election_min),
        election_timeout_max: milliseconds(election_max),
        enable_pre_vote: Some(true),
        // A leader that restarts within its term may have lost entries that it had sent but not synced. It could then
        // assign their positions to other entries, and acknowledged entries would be lost.
        enable_leader_restore: Some(false),
        // The probe would stop the heartbeats as soon as confirmations are late. `Timeouts` does so once they have
        // ceased.
        quorum_loss_probe_interval: None,
        // The library's policy counts entries; `snapshot_trigger` counts bytes and time.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: ENTRIES_BEFORE_SNAPSHOT,
        replication_lag_threshold: REPLICATION_LAG_MAX,
        api_channel_size: Some(QUEUE_SIZE),
        notification_channel_size: Some(QUEUE_SIZE),
        state_machine_channel_size: Some(QUEUE_SIZE),
        backoff: "10ms 20ms 40ms ...200ms".to_owned(),
        // Enabled when there are other voters. A quorum of one neither sends heartbeats nor waits for them.
        enable_tick: false,
        ..Config::default()
    }
}

/// The identity of this replica. The voters that `controller.quorum.voters` lists have no directory ids.
fn own_key(id: i32, directory: DirectoryId, new_cluster: &NewCluster) -> ReplicaKey {
    let without_directory = ReplicaKey {
        id,
        directory: DirectoryId::UNASSIGNED,
    };
    let is_listed = new_cluster
        .founders()
        .is_some_and(|founders| founders.iter().any(|(key, _)| *key == without_directory));
    if is_listed {
        without_directory
    } else {
        ReplicaKey { id, directory }
    }
}

/// Founds the quorum, or rejoins the one recorded in the log. Every founding voter does the former, with the same
/// voters. Without `founders`, this replica founds a quorum of its own. Returns whether it is the only voter.
async fn take_part(
    service: &ReplicaService,
    link: &dyn ReplicaLink,
    founders: Option<&[(ReplicaKey, Endpoints)]>,
) -> Result<bool, QuorumError> {
    let ReplicaService {
        raft,
        config,
        folder,
        ..
    } = service;

    let replica = service.own_key;
    let failed = |reason: &dyn fmt::Display| QuorumError::Start {
        path: folder.to_owned(),
        reason: reason.to_string(),
    };
    if !raft
        .is_initialized()
        .await
        .map_err(|error| failed(&error))?
    {
        let voters = match founders {
            // The others may belong to a running quorum already, and this one would be a second.
            None if config.controller_addresses.len() > 1 => {
                return Err(QuorumError::NoFounders {
                    path: folder.to_owned(),
                });
            }
            None => BTreeMap::from([(replica, Member::default())]),
            Some(founders) => founders
                .iter()
                .map(|(key, endpoints)| (*key, endpoints.clone().into()))
                .collect(),
        };

        if !voters.contains_key(&replica) {
            tracing::info!(%replica, "this controller is not a voter, and waits until it is added to a quorum");
            return Ok(false);
        }

        let is_alone = voters.len() == 1;
        if service.finds_cluster(link, &voters).await && is_alone {
            tracing::warn!(%replica, "this controller was formatted to found a cluster, but that exists: it waits until it is added");
            return Ok(false);
        }

        if !is_alone {
            raft.runtime_config().tick(true);
        }

        return match raft.initialize(voters).await {
            // Another founder has been faster.
            Err(_)
                if raft
                    .is_initialized()
                    .await
                    .map_err(|error| failed(&error))? =>
            {
                Ok(is_alone)
            }
            founded => founded.map(|()| is_alone).map_err(|error| failed(&error)),
        };
    }

    let membership = raft.with_raft_state(|state| Arc::clone(state.membership_state.effective()));
    let membership = membership.await.map_err(|error| failed(&error))?;
    let voters: Vec<ReplicaKey> = membership.voter_ids().collect();

    // Observers are members, too.
    if membership.get_node(&replica).is_none() {
        // The only voter was this node with another directory, so that nothing could ever add this replica.
        if let [voter] = voters[..]
            && voter.id == replica.id
        {
            return Err(QuorumError::ForeignLog {
                path: folder.to_owned(),
                voter,
                replica,
            });
        }

        if founders.is_none()
            && voters.contains(&ReplicaKey {
                id: replica.id,
                directory: DirectoryId::UNASSIGNED,
            })
        {
            tracing::error!(
                "this controller has no vote, because its bootstrap.checkpoint is missing or empty: stop it, and \
                 restore the file, or run `dohle recover join` while the other controllers have a majority"
            );
            return Ok(false);
        }

        // An observer may have stopped before it had received the entry that names it.
        tracing::info!(%replica, "the metadata log does not name this controller yet, which waits for the rest of the log");
        return Ok(false);
    }

    if has_recorded_directories(membership.membership()) && !config.static_voters.is_empty() {
        tracing::warn!(
            "the metadata quorum has become dynamic, so controller.quorum.voters only serves to find it: replace it by \
             controller.quorum.bootstrap.servers"
        );
    } else if voters.len() < config.static_voters.len() {
        let is_rebuilt = service.changes.metrics.is_rebuilt();
        tracing::warn!(
            voters = voters.len(),
            configured = config.static_voters.len(),
            "the metadata quorum has fewer voters than controller.quorum.voters lists: the others have no vote{}",
            if is_rebuilt {
                " until they have copied its log"
            } else {
                ""
            }
        );
    }

    if voters != [replica] {
        raft.runtime_config().tick(true);
        Ok(false)
    } else {
        // No other replica could win the election, so there is no need to wait.
        raft.trigger()
            .elect(false)
            .await
            .map(|()| true)
            .map_err(|error| failed(&error))
    }
}

/// Lets the leader send entries again to replicas that have lost them.
async fn send_again(raft: Raft, mut reverted: mpsc::Receiver<(ReplicaKey, oneshot::Sender<()>)>) {
    while let Some((replica, noted)) = reverted.recv().await {
        // The call fails if this replica does not lead, and then there is nothing to correct.
        if raft
            .trigger()
            .allow_next_revert(&replica, true)
            .await
            .is_ok()
        {
            let _ = noted.send(());
        }
    }
}

/// Runs the actor, and reports when it or the consensus library has terminated on its own.
async fn watch_for_failure(
    raft: Raft,
    actor: impl Future<Output = ()> + Send + 'static,
    failure: watch::Sender<Option<QuorumFailure>>,
) {
    let mut metrics = raft.metrics();
    let raft_ended = async {
        loop {
            if let Err(fatal) = metrics.borrow_watched().running_state.clone() {
                return fatal.to_string();
            }
            if metrics.changed().await.is_err() {
                return Fatal::<Types>::Panicked.to_string();
            }
        }
    };

    let actor_ended = std::panic::AssertUnwindSafe(actor).catch_unwind();
    let reason = tokio::select! {
        reason = raft_ended => reason,
        ended = actor_ended => match ended {
            // The replica is gone, so there is no one to notify.
            Ok(()) => return,
            Err(_) => "the controller panicked".to_owned(),
        },
    };

    tracing::error!(reason, "the metadata quorum has stopped");
    failure.send_replace(Some(QuorumFailure(reason)));
}
