//! The broker role of a node: registration, logs, coordinators, and the listeners for clients and other brokers.
//!
//! The startup order ensures that clients never see incomplete state. The metadata is read after the registration is
//! committed, so it contains all partitions placed here before. Then the logs are opened, and the broker requests to be
//! unfenced. It serves clients as soon as requests see it unfenced.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use dohle_config::{ServerConfig, TopicConfig};
use dohle_controller::partition_budget_feature;
use dohle_log::LogDirectory;
use dohle_metadata::{FeatureRange, Image, features};
use dohle_mirroring::{MirrorManager, MirrorManagerOptions};
use dohle_model::{BrokerEpoch, BrokerId, DirectoryId};
use dohle_network::{Server, ServerMonitor};
use dohle_protocol::messages::BrokerRegistrationRequest;
use dohle_protocol::messages::broker_registration_request::Feature;
use dohle_quorum::{ControllerHandle, ControllerKind, DeltaSubscription};
use dohle_quotas::QuotaWindow;
use dohle_replication::{
    CompactionSettings, FetcherSettings, MaintenanceIntervals, Peers, ReplicaManager,
    ReplicaManagerOptions, StartError, UnopenedDirectory,
};
use dohle_seams::workers::rescuable;
use dohle_seams::{Environment, OffloadExt, RandomnessExt};
use dohle_tiering::{RemoteLogManager, RemoteLogManagerOptions};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use crate::accounting::admission::ElementBudget;
use crate::accounting::telemetry::Telemetry;
use crate::authentication::{Authenticators, ScramUsers};
use crate::coordination::coordinators::Coordinators;
use crate::coordination::lag::{self, LagMonitor};
use crate::coordination::mirror_destination::MirrorDestination;
use crate::coordination::producer_ids::ProducerIds;
use crate::coordination::share_groups::ShareGroupStates;
use crate::coordination::share_state::ShareStatePersister;
use crate::coordination::transaction_markers::{self, MarkerWriter, Outbox};
use crate::coordination::transaction_verification::TransactionVerifier;
use crate::dispatch::broker_apis::BrokerApis;
use crate::dispatch::dispatcher::Dispatcher;
use crate::fetching::sessions::FetchSessions;
use crate::metadata::controller_change::Forwarder;
use crate::metadata::newest::NewestMetadata;
use crate::metadata::outage::OutageWatch;
use crate::metadata::published::PublishedMetadata;
use crate::metadata::topic_creation::TopicCreation;
use crate::node::address_quotas;
use crate::node::backups::Backups;
use crate::node::bucket_tokens::BucketTokens;
use crate::node::connection_settings::FollowedLimits;
use crate::node::context::NodeContext;
use crate::node::dynamic_settings::DynamicSettings;
use crate::node::failure::{Failures, NodeFailure, with_panics};
use crate::node::joining::{self, JoinRefused};
use crate::node::lifecycle::{Lifecycle, RegistrationError, register, watch_directories};
use crate::node::listeners::{ListenError, Listeners};
use crate::node::load_reports::report_load;
use crate::node::old_nodes::{self, OldNodes};
use crate::node::publisher::MetadataPublisher;
use crate::node::removed_directories::{self, RemovedDirectory};
use crate::node::replica_directories::report_shortened;
use crate::outbound::peers::{BrokerConnections, Routes};
use crate::records::large_batches::LargeBatchValidator;
use crate::records::refusals::Refusals;
use crate::settings::sasl::SaslConfigError;
use crate::settings::static_config::StaticConfig;
use crate::sharing::dead_letters::{DeadLetterQueue, DeadLetterQueueOptions};
use crate::sharing::{SharePartitionManager, SharePartitionManagerOptions};
use crate::state::BrokerState;

/// What a broker needs beside the [`NodeContext`].
pub(crate) struct BrokerOptions {
    pub(crate) controller: ControllerHandle,
    /// The host at which other nodes reach this one, where `advertised.listeners` names none. Empty for a broker
    /// alone: [`joining::own_host`] decides then.
    pub(crate) own_host: String,
    /// The committed metadata, starting at any offset.
    pub(crate) metadata: DeltaSubscription,
    pub(crate) logs: Vec<LogDirectory>,
    pub(crate) unopened: Vec<UnopenedDirectory>,
    /// The log directory with the metadata, without which the node cannot continue. `None` if it has none.
    pub(crate) metadata_directory: Option<DirectoryId>,
    pub(crate) listeners: Listeners,
    pub(crate) failures: Failures,
}

/// The reason why a broker did not start.
#[derive(Debug, thiserror::Error)]
pub enum BrokerError {
    /// The broker could not register with the controller.
    #[error(transparent)]
    Registration(#[from] RegistrationError),
    /// The cluster of Apache Kafka has something that this broker cannot serve.
    #[error(transparent)]
    Join(#[from] JoinRefused),
    /// Other brokers under Apache Kafka's controllers run a release that is too old.
    #[error(transparent)]
    OldNodes(#[from] OldNodes),
    /// A log directory with partitions is no longer configured.
    #[error(transparent)]
    RemovedDirectory(#[from] RemovedDirectory),
    /// The logs cannot be opened.
    #[error(transparent)]
    Logs(#[from] StartError),
    /// No client could log in on a listener.
    #[error(transparent)]
    Login(#[from] SaslConfigError),
    /// The settings of the collector for client telemetry cannot be used.
    #[error(transparent)]
    Telemetry(#[from] dohle_telemetry::SettingsError),
    /// A listener cannot be opened to connections.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// The node failed during startup.
    #[error(transparent)]
    Failed(#[from] NodeFailure),
}

/// A running broker.
#[derive(Debug)]
pub(crate) struct BrokerRole {
    config: Arc<ServerConfig>,
    replicas: Arc<ReplicaManager>,
    remote_logs: Option<Arc<RemoteLogManager>>,
    mirrors: Arc<MirrorManager>,
    share_partitions: SharePartitionManager,
    coordinators: Coordinators,
    telemetry: Telemetry,
    broker_epoch: BrokerEpoch,
    lifecycle: Arc<Lifecycle>,
    server: Server,
    pub(crate) addresses: Vec<(String, SocketAddr)>,
    /// The state, for the metrics. The requests keep the state alive.
    pub(crate) state: Weak<BrokerState>,
    failures: Failures,
    /// The background tasks, which are aborted when the broker is dropped.
    tasks: JoinSet<()>,
}

impl BrokerRole {
    /// Starts the broker. It serves clients when this function returns.
    pub(crate) async fn start(
        context: &NodeContext,
        mut options: BrokerOptions,
    ) -> Result<Self, BrokerError> {
        let NodeContext {
            environment,
            config,
            network,
            ..
        } = context;

        let telemetry = Telemetry::start(config, &context.cluster_id, context.dialer.oauth())?;
        let (broker_epoch, image) = enter_cluster(context, &mut options).await?;

        let BrokerOptions {
            controller,
            metadata,
            logs,
            unopened,
            listeners,
            failures,
            ..
        } = options;

        telemetry.load_subscriptions(&image);

        let settings =
            DynamicSettings::start(Arc::clone(config), &image, Arc::clone(network)).await;
        let effective = Arc::clone(settings.effective());
        let followed_limits = Arc::new(FollowedLimits::new(
            Arc::clone(network),
            Arc::clone(&effective),
        ));

        let runtime = &environment.control_runtime;
        let interval = milliseconds(config.broker_heartbeat_interval_ms);
        let offset = image.metadata_offset();
        let lifecycle = Arc::new(Lifecycle::start(
            controller.clone(),
            config.node_id,
            broker_epoch,
            interval,
            offset,
            runtime,
        ));

        let peers = Arc::new(broker_connections(
            context,
            controller,
            broker_epoch,
            Arc::clone(&image),
        ));

        let manager_options =
            replica_manager_options(environment, &effective, logs, unopened, &peers);
        let replicas = ReplicaManager::start(manager_options, &image).await?;
        replicas.set_throttled_rates(&effective.load());
        replicas.set_followers_skip_uploaded(&effective.load());
        lifecycle.directories_cordoned(replicas.cordoned_directories());
        report_shortened(&peers.controller, broker_epoch, &replicas, &image).await;

        let (outbox, outgoing_markers) = Outbox::new();
        let (published_sender, published) = watch::channel(offset);
        let state = Arc::new(broker_state(
            context,
            effective,
            peers,
            Arc::clone(&replicas),
            outbox,
            published,
            telemetry,
        ));

        let publisher = MetadataPublisher {
            node_id: config.node_id,
            subscription: metadata,
            settings,
            limits: Arc::clone(&followed_limits),
            replicas: Arc::clone(&replicas),
            image: Arc::clone(&state.image),
            remote_logs: state.remote_logs.clone(),
            share_partitions: state.share_partitions.clone(),
            coordinators: state.coordinators.clone(),
            telemetry: state.telemetry.clone(),
            mirrors: Arc::clone(&state.mirrors),
            published: published_sender,
            lifecycle: Arc::clone(&lifecycle),
            replica_directories: Arc::default(),
            log_reports: Arc::default(),
            runtime: runtime.clone(),
        };

        let mut tasks =
            spawn_metadata_tasks(&state, publisher, options.metadata_directory, &failures);
        let users = ScramUsers::new(
            &NewestMetadata::of(state.controller.clone()),
            &context.cluster_id,
            &[],
        );
        let authenticators =
            Authenticators::new(&config.listeners, config, &users, context.dialer.oauth())?;

        tasks.spawn_on(
            transaction_markers::run(Arc::downgrade(&state.markers), outgoing_markers),
            runtime,
        );
        lifecycle.want_unfenced();

        unfenced(
            config.node_id,
            broker_epoch,
            &state.image,
            state.published.offset.clone(),
        )
        .await;

        let addresses = listeners.addresses();
        let data_runtime = &environment.data_runtime;
        let service = Arc::new(Dispatcher {
            apis: BrokerApis(Arc::clone(&state)),
            authenticators,
        });
        let server = Server::start(
            listeners.listen(data_runtime)?,
            service,
            context.limits.clone(),
            data_runtime,
        );

        state.server.get_or_init(|| server.monitor());
        followed_limits.begin(server.live_limits()).await;

        let window = QuotaWindow::new(config.quota_window_num, config.quota_window_size_seconds);
        let image = Arc::clone(&state.image);
        let published = state.published.offset.clone();
        let quotas = address_quotas::follow(
            image,
            published,
            Arc::clone(network),
            server.live_limits(),
            window,
        );

        tasks.spawn_on(quotas, runtime);
        tasks.spawn_on(lag::sampling::run(Arc::downgrade(&state.lag)), runtime);
        tasks.spawn_on(report_load(Arc::downgrade(&state)), runtime);

        if let Some(backups) = Backups::of(&state) {
            tasks.spawn_on(rescuable(backups.run()), data_runtime);
        }

        Ok(Self {
            config: Arc::clone(config),
            replicas,
            remote_logs: state.remote_logs.clone(),
            mirrors: Arc::clone(&state.mirrors),
            share_partitions: state.share_partitions.clone(),
            coordinators: state.coordinators.clone(),
            telemetry: state.telemetry.clone(),
            broker_epoch,
            lifecycle,
            server,
            addresses,
            state: Arc::downgrade(&state),
            failures,
            tasks,
        })
    }

    /// An observer of the listeners.
    pub(crate) fn server_monitor(&self) -> ServerMonitor {
        self.server.monitor()
    }

    /// Shuts down cleanly: other brokers, if any, take over, requests are completed, and the logs are closed.
    /// Returns the log directories that have failed at that.
    pub(crate) async fn shutdown(self, grace: Duration) -> Vec<PathBuf> {
        let Self {
            config,
            replicas,
            remote_logs,
            mirrors,
            share_partitions,
            coordinators,
            telemetry,
            broker_epoch,
            lifecycle,
            server,
            failures,
            tasks,
            ..
        } = self;

        if config.controlled_shutdown_enable {
            tokio::select! {
                () = lifecycle.controlled_shutdown() => {}
                failed = failures.next() => tracing::error!(%failed, "the node failed during shutdown"),
            }
        }

        mirrors.stop();
        server.shutdown(grace).await;
        telemetry.flush().await;

        // Their last writes may need the share coordinator of this broker.
        share_partitions.shutdown().await;
        coordinators.shutdown().await;
        drop(lifecycle);
        drop(tasks);

        if let Some(remote_logs) = remote_logs {
            remote_logs.stop();
        }

        replicas.shutdown(broker_epoch.0).await
    }
}

/// Sets up the connections to other brokers. `image` is the first one that requests see.
fn broker_connections(
    context: &NodeContext,
    controller: ControllerHandle,
    broker_epoch: BrokerEpoch,
    image: Arc<Image>,
) -> BrokerConnections {
    let NodeContext {
        environment,
        config,
        dialer,
        ..
    } = context;

    BrokerConnections {
        node_id: config.node_id,
        broker_epoch,
        controller,
        routes: Routes {
            dialer: dialer.clone(),
            image: Arc::new(ArcSwap::new(image)),
            listener_name: config.inter_broker_listener_name.clone(),
        },
        client_id: format!("broker-{}-fetcher", config.node_id),
        runtime: environment.data_runtime.clone(),
        open: Arc::default(),
        suspected: Arc::default(),
    }
}

/// Starts the coordinators and the share partitions, and gathers all that requests need.
fn broker_state(
    context: &NodeContext,
    effective: Arc<ArcSwap<ServerConfig>>,
    peers: Arc<BrokerConnections>,
    replicas: Arc<ReplicaManager>,
    outbox: Outbox,
    published: watch::Receiver<i64>,
    telemetry: Telemetry,
) -> BrokerState {
    let NodeContext {
        environment,
        config,
        authorizer,
        ..
    } = context;

    let controller = peers.controller.clone();
    let image = Arc::clone(&peers.routes.image);
    let producer_ids = Arc::new(ProducerIds::new(controller.clone(), config.node_id));
    let stamping = Environment {
        clock: replicas.timestamp_clock(),
        ..environment.clone()
    };
    let coordinators = Coordinators::start(
        &effective,
        &stamping,
        &replicas,
        &image,
        Arc::clone(&producer_ids),
        Arc::new(outbox),
    );

    let runtime = environment.control_runtime.clone();
    let topic_creation = Arc::new(TopicCreation::new(
        Arc::clone(config),
        controller.clone(),
        authorizer.clone(),
        runtime,
    ));

    let shares = coordinators.shares.clone();
    let share_state = ShareStatePersister::new(
        config,
        shares,
        &peers,
        Arc::clone(&topic_creation),
        published.clone(),
    );

    let dead_letters = DeadLetterQueue::new(DeadLetterQueueOptions {
        effective: Arc::clone(&effective),
        replicas: Arc::clone(&replicas),
        peers: Arc::clone(&peers),
        clock: Arc::clone(&environment.clock),
        offload: Arc::clone(&environment.offload),
    });

    let share_partitions = SharePartitionManager::new(SharePartitionManagerOptions {
        effective: Arc::clone(&effective),
        image: Arc::clone(&image),
        environment: environment.clone(),
        persister: share_state.clone(),
        dead_letters: dead_letters.clone(),
    });

    let published = PublishedMetadata {
        image: Arc::clone(&image),
        offset: published,
    };
    let transactions = coordinators.transactions.clone();
    let verifications = TransactionVerifier::new(
        Arc::clone(&effective),
        published.clone(),
        transactions,
        Arc::clone(&peers),
    );

    let markers = Arc::new(MarkerWriter {
        environment: environment.clone(),
        metadata: published.clone(),
        peers: Arc::clone(&peers),
        replicas: Arc::clone(&replicas),
        coordinators: coordinators.clone(),
    });

    let groups = coordinators.groups.clone();
    let lag = Arc::new(LagMonitor::new(
        Arc::clone(&replicas),
        Arc::clone(&peers),
        groups,
        share_state.clone(),
    ));

    let share_group_states = ShareGroupStates {
        monitor: Arc::clone(&lag),
        image: Arc::clone(&image),
        effective: Arc::clone(&effective),
    };
    let forwarder = Forwarder {
        controller: controller.clone(),
        authorizer: authorizer.clone(),
        published: published.clone(),
    };

    let remote_logs = context.bucket.clone().map(|bucket| {
        let options = RemoteLogManagerOptions {
            bucket,
            cluster_id: context.cluster_id.clone(),
            environment: environment.clone(),
            effective: Arc::clone(&effective),
            replicas: Arc::clone(&replicas),
            image: Arc::clone(&image),
            broker_epoch: peers.broker_epoch,
            controller: Arc::new(BucketTokens(controller.clone())),
        };

        RemoteLogManager::start(options)
    });

    let destination = MirrorDestination {
        peers: Arc::clone(&peers),
        published: published.clone(),
        replicas: Arc::clone(&replicas),
        groups: coordinators.groups.clone(),
        share_state: share_state.clone(),
        share_group_states: share_group_states.clone(),
        topic_creation: Arc::clone(&topic_creation),
    };

    let mirrors = start_mirrors(context, &effective, &replicas, destination);
    BrokerState {
        node_id: config.node_id,
        security: context.security.clone(),
        outages: OutageWatch::new(&context.dialer, environment, config, controller.clone()),
        cluster_id: context.cluster_id.clone(),
        static_config: StaticConfig::new(Arc::clone(config)),
        request_elements: config
            .memory_budget()
            .map(|budget| ElementBudget::new(budget.request_elements)),
        effective,
        authorizer: authorizer.clone(),
        loggers: Arc::clone(&context.loggers),
        network: Arc::clone(&context.network),
        environment: environment.clone(),
        image,
        replicas,
        remote_logs,
        backups: Arc::default(),
        mirrors,
        coordinators,
        producer_ids,
        verifications,
        markers,
        share_state,
        share_group_states,
        share_partitions,
        dead_letters,
        topic_creation,
        fetch_sessions: FetchSessions::new(
            usize::try_from(config.max_incremental_fetch_session_cache_slots).unwrap_or(0),
        )
        .within(config.memory_budget()),
        large_batches: LargeBatchValidator::new(
            Arc::clone(&environment.offload),
            config.cores(),
            config.memory_budget(),
        ),
        refusals: Refusals::default(),
        telemetry,
        lag,
        quota_manager: Arc::clone(&context.quota_manager),
        server: OnceLock::new(),
        request_errors: Arc::clone(&context.errors),
        suspected: Arc::clone(&peers.suspected),
        controller,
        forwarder,
        peers,
        published,
    }
}

fn start_mirrors(
    context: &NodeContext,
    effective: &Arc<ArcSwap<ServerConfig>>,
    replicas: &Arc<ReplicaManager>,
    destination: MirrorDestination,
) -> Arc<MirrorManager> {
    let PublishedMetadata {
        image,
        offset: published,
    } = destination.published.clone();

    MirrorManager::start(MirrorManagerOptions {
        cluster_id: context.cluster_id.clone(),
        environment: context.environment.clone(),
        effective: Arc::clone(effective),
        image,
        published,
        replicas: Arc::clone(replicas),
        destination: Arc::new(destination),
        network: Arc::clone(&context.network) as _,
        security: context.network.source_security(),
    })
}

/// Starts the tasks that apply the metadata, and that tell the controller about log directories and logs.
fn spawn_metadata_tasks(
    state: &BrokerState,
    publisher: MetadataPublisher,
    metadata_directory: Option<DirectoryId>,
    failures: &Failures,
) -> JoinSet<()> {
    let BrokerState {
        environment,
        effective,
        controller,
        replicas,
        image,
        peers,
        ..
    } = state;

    let report_timeout =
        Duration::from_millis(effective.load().log_dir_failure_timeout_ms.unsigned_abs());
    let directories_failed = watch_directories(
        Arc::clone(replicas),
        Arc::clone(&publisher.lifecycle),
        metadata_directory,
        report_timeout,
    );

    let replica_directories = Arc::clone(&publisher.replica_directories);
    replica_directories.check(image.load().topics().map(|topic| topic.id));

    let reporting = replica_directories.run(
        controller.clone(),
        peers.broker_epoch,
        Arc::clone(replicas),
        Arc::clone(image),
    );

    let log_reports = Arc::clone(&publisher.log_reports);
    log_reports.check(image.load().topics().map(|topic| topic.id));

    let reporting_logs = log_reports.run(
        controller.clone(),
        peers.broker_epoch,
        Arc::clone(replicas),
        Arc::clone(image),
    );

    let (publishing, publisher_panicked) = with_panics(publisher.run());
    let publisher_failed = async move {
        publisher_panicked.await;
        // Without it, later metadata changes would never reach this broker.
        "the broker no longer follows the metadata: its publisher panicked".to_owned()
    };

    let mut tasks = JoinSet::new();
    let runtime = &environment.control_runtime;
    tasks.spawn_on(publishing, runtime);
    tasks.spawn_on(reporting, runtime);
    tasks.spawn_on(reporting_logs, runtime);
    tasks.spawn_on(failures.clone().watch(publisher_failed), runtime);
    tasks.spawn_on(failures.clone().watch(directories_failed), runtime);

    tasks
}

fn milliseconds(value: i32) -> Duration {
    Duration::from_millis(u64::try_from(value).unwrap_or(0))
}

/// Checks the log directories against the metadata, and registers. Returns the epoch, and an image with the
/// registration.
async fn enter_cluster(
    context: &NodeContext,
    options: &mut BrokerOptions,
) -> Result<(BrokerEpoch, Arc<Image>), BrokerError> {
    let NodeContext {
        environment,
        config,
        network,
        ..
    } = context;

    let deadline = Instant::now() + milliseconds(config.initial_broker_registration_timeout_ms);
    let image = first_image(&mut options.metadata, deadline).await;
    let node_id = config.node_id;

    let is_under_kafka = options.controller.kind() == ControllerKind::Kafka;
    if is_under_kafka {
        joining::check_settings(config)?;

        // Kafka's controllers do not answer the request with which a start asks for the nodes.
        old_nodes::check_brokers(&context.dialer, config, &image).await?;
    }

    if is_under_kafka && image.metadata_offset() < 0 {
        let last = "Apache Kafka's controller was still sending the metadata".to_owned();
        return Err(RegistrationError::TimedOut {
            broker: node_id,
            last,
        }
        .into());
    }

    if !config.roles.controller {
        let listeners = options.listeners.without_host();
        options.own_host =
            joining::own_host(&image, node_id, &listeners, is_under_kafka, &**network).await;
    }

    let logs = std::mem::take(&mut options.logs);
    let has_all = options.unopened.is_empty();
    let disk = Arc::clone(&environment.disk);
    let check = move || {
        if is_under_kafka {
            joining::check(&image, node_id, &*disk, &logs)?;
        }

        // Before the registration replaces the list of log directories.
        if has_all {
            removed_directories::check(&image, node_id, &logs)?;
        }

        Ok::<_, BrokerError>(logs)
    };

    options.logs = environment.offload.run(check).await?;

    let registration = registration(context, options);
    let broker_epoch = register(
        &options.controller,
        &registration,
        deadline,
        &*environment.randomness,
    )
    .await?;

    let image = registered_image(&mut options.metadata, node_id, broker_epoch).await;

    if options.controller.kind() == ControllerKind::Kafka {
        joining::check_settings(config)?;
        tracing::info!(%broker_epoch, "joined a cluster under Apache Kafka's controllers");

        let logs = std::mem::take(&mut options.logs);
        let image = Arc::clone(&image);
        let prepare = move || {
            joining::claim_deleted_topics(&image, &logs);
            logs
        };
        options.logs = environment.offload.run(prepare).await;
    }

    Ok((broker_epoch, image))
}

/// Waits for the metadata before the registration. It is empty if the controller cannot be reached in time.
async fn first_image(metadata: &mut DeltaSubscription, deadline: Instant) -> Arc<Image> {
    while metadata.image().metadata_offset() < 0 {
        if !matches!(timeout_at(deadline, metadata.next()).await, Ok(Some(_))) {
            break;
        }
    }
    metadata.image()
}

/// Waits until the subscription contains the broker's own registration, and thus everything committed before. Only then
/// can stray folders of partitions be identified.
async fn registered_image(
    metadata: &mut DeltaSubscription,
    node_id: BrokerId,
    epoch: BrokerEpoch,
) -> Arc<Image> {
    loop {
        let image = metadata.image();
        if image
            .broker(node_id)
            .is_some_and(|broker| broker.epoch >= epoch)
        {
            return image;
        }

        if metadata.next().await.is_none() {
            // The subscription has ended together with the node.
            return std::future::pending().await;
        }
    }
}

/// Waits until this registration is visible to requests as unfenced.
async fn unfenced(
    node_id: BrokerId,
    epoch: BrokerEpoch,
    image: &ArcSwap<Image>,
    mut published: watch::Receiver<i64>,
) {
    loop {
        if image
            .load()
            .broker(node_id)
            .is_some_and(|broker| broker.epoch == epoch && !broker.fenced)
        {
            return;
        }

        if published.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

fn registration(context: &NodeContext, options: &BrokerOptions) -> BrokerRegistrationRequest {
    let NodeContext {
        environment,
        config,
        cluster_id,
        ..
    } = context;

    let BrokerOptions {
        logs,
        unopened,
        listeners,
        own_host,
        ..
    } = options;

    let feature = |(name, range): (&str, FeatureRange)| Feature {
        name: name.to_owned(),
        min_supported_version: range.min,
        max_supported_version: range.max,
    };

    let own_features = [
        features::READABLE_RECORDS,
        features::RETAINS_DELETES,
        features::REPORTS_LOGS,
        dohle_controller::topic_rules_feature(config),
    ]
    .into_iter()
    .chain(context.bucket.is_some().then_some(features::REMOTE_STORAGE))
    .chain(partition_budget_feature(config));

    // Only known if the same broker epoch cleanly closed all directories.
    let mut epochs = logs.iter().map(LogDirectory::clean_broker_epoch);
    let first = epochs.next().flatten();
    let previous_broker_epoch =
        first.filter(|first| unopened.is_empty() && epochs.all(|epoch| epoch == Some(*first)));

    BrokerRegistrationRequest {
        broker_id: config.node_id.0,
        cluster_id: cluster_id.clone(),
        incarnation_id: environment.randomness.uuid(),
        listeners: listeners.registered(own_host),
        features: features::SUPPORTED
            .into_iter()
            .chain(own_features)
            .map(feature)
            .collect(),
        rack: config.broker_rack.clone(),
        log_dirs: logs
            .iter()
            .map(|directory| directory.meta().directory_id.0)
            .collect(),
        previous_broker_epoch: previous_broker_epoch.unwrap_or(-1),
        ..BrokerRegistrationRequest::default()
    }
}

fn replica_manager_options(
    environment: &Environment,
    effective: &Arc<ArcSwap<ServerConfig>>,
    directories: Vec<LogDirectory>,
    unopened_directories: Vec<UnopenedDirectory>,
    peers: &Arc<BrokerConnections>,
) -> ReplicaManagerOptions {
    let config = effective.load();
    let server = Arc::clone(effective);
    let server_now = Arc::clone(effective);
    let image = Arc::clone(&peers.routes.image);

    ReplicaManagerOptions {
        node_id: config.node_id,
        environment: environment.clone(),
        directories,
        unopened_directories,
        reserve_bytes_max: config.log_dir_reserve_bytes_max(),
        resolve_topic_config: Box::new(move |overrides| {
            TopicConfig::resolve(&server.load().topic_defaults, overrides)
        }),
        is_cordoned: Box::new(move |log_dir| {
            server_now.load().is_cordoned(log_dir)
                && features::can_cordon_directories(&image.load())
        }),
        producer_id_expiration_ms: i64::from(config.producer_id_expiration_ms),
        producers_bytes: config.memory_budget().map(|budget| budget.producers_bytes),
        recovery_threads_per_directory: usize::try_from(config.num_recovery_threads_per_data_dir)
            .unwrap_or(1),
        broker_epoch: peers.broker_epoch,
        peers: Arc::clone(peers) as Arc<dyn Peers>,
        fetcher: FetcherSettings {
            lanes: config.replica_fetchers(),
            wait_max: milliseconds(config.replica_fetch_wait_max_ms),
            min_bytes: config.replica_fetch_min_bytes,
            partition_max_bytes: config.replica_fetch_max_bytes,
            response_max_bytes: config.replica_fetch_response_max_bytes,
            backoff: milliseconds(config.replica_fetch_backoff_ms),
            request_timeout: milliseconds(config.replica_socket_timeout_ms),
        },
        throttle_window: throttle_window(&config),
        replica_lag_max: Duration::from_millis(
            u64::try_from(config.replica_lag_time_max_ms).unwrap_or(0),
        ),
        compaction: CompactionSettings::of(&config),
        maintenance: MaintenanceIntervals::of(&config),
    }
}

/// As in Kafka, the rate is computed from complete samples: the current one does not count.
fn throttle_window(config: &ServerConfig) -> Duration {
    let samples = u32::try_from(config.replication_quota_window_num - 1)
        .unwrap_or(0)
        .max(1);
    samples
        * Duration::from_secs(
            u64::try_from(config.replication_quota_window_size_seconds).unwrap_or(1),
        )
}
