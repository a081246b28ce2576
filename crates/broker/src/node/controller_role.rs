//! The controller role of a node: a replica of the metadata quorum, and the listeners for other nodes and tools.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use dohle_config::ServerConfig;
use dohle_metadata::{BrokerImage, Image, PartitionImage};
use dohle_model::{DirectoryId, Uuid};
use dohle_network::{Server, ServerMonitor};
use dohle_protocol::messages::ElectLeadersRequest;
use dohle_protocol::messages::elect_leaders_request::TopicPartitions;
use dohle_quorum::{
    ControllerHandle, ControllerLink, Endpoint, Endpoints, OpenStore, Quorum, QuorumError,
    QuorumOptions, is_large, lock_kafka_out, offload_if,
};
use dohle_seams::{Offload, OffloadExt};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::authentication::{Authenticators, ScramUsers};
use crate::dispatch::controller_apis::ControllerApis;
use crate::dispatch::dispatcher::Dispatcher;
use crate::metadata::newest::{MetadataFetcher, NewestMetadata};
use crate::metadata::outage::OutageWatch;
use crate::metadata::snapshot_budget::SnapshotBudget;
use crate::node::auto_balance::balance;
use crate::node::connection_settings::between_controllers;
use crate::node::context::NodeContext;
use crate::node::controller_registration::{register, registration, with_way_back};
use crate::node::directories::has_partitions;
use crate::node::dynamic_settings::use_stored_stores;
use crate::node::listeners::{ListenError, Listeners};
use crate::node::token_expiry::remove_expired_tokens;
use crate::outbound::lost_brokers::LostBrokers;
use crate::outbound::reachable_brokers::ReachableBrokers;
use crate::outbound::replica_connections::{ReplicaConnections, ReplicaTraffic};
use crate::settings::sasl::SaslConfigError;
use crate::state::ControllerState;

/// The shortest interval between two attempts to elect leaders that may lack records, because each examines all
/// partitions.
const UNCLEAN_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// The number of preferred leaders that are elected at once, as in Kafka. Further ones follow after a short delay.
const ELECTIONS_MAX: usize = 1000;
const NEXT_ELECTIONS_DELAY: Duration = Duration::from_millis(10);

/// What a controller needs beside the [`NodeContext`].
pub(crate) struct ControllerOptions {
    pub(crate) directory_id: DirectoryId,
    pub(crate) listeners: Listeners,
    pub(crate) open_store: OpenStore,
    pub(crate) replicas: Arc<ReplicaConnections>,
    pub(crate) controllers: Arc<dyn ControllerLink>,
}

/// The reason why a controller did not start.
#[derive(Debug, thiserror::Error)]
pub enum ControllerError {
    /// The metadata quorum did not start.
    #[error("cannot start the metadata quorum: {0}")]
    Quorum(#[from] QuorumError),
    /// No other controller could reach this one.
    #[error(
        "controller.quorum.bootstrap.servers lists several controllers, but the address of this one is not known: name its host in \
         listeners or advertised.listeners"
    )]
    NoAddress,
    /// The majority of the voters has another founding.
    #[error("{0}")]
    OtherFounding(String),
    /// No client could log in on a listener.
    #[error(transparent)]
    Login(#[from] SaslConfigError),
    /// A listener cannot be opened to connections.
    #[error(transparent)]
    Listen(#[from] ListenError),
}

/// A running controller.
#[derive(Debug)]
pub(crate) struct ControllerRole {
    pub(crate) quorum: Quorum,
    /// The host at which other nodes reach this one. Empty for a single node without a name.
    pub(crate) own_host: String,
    /// Identifies this process in the registration of the controller.
    pub(crate) incarnation_id: Uuid,
    /// The server. `None` without a listener, which the controller of a single node does not need.
    server: Option<Server>,
    pub(crate) addresses: Vec<(String, SocketAddr)>,
    pub(crate) replica_traffic: Arc<ReplicaTraffic>,
    /// The background tasks, which are aborted when the controller is dropped.
    _tasks: JoinSet<()>,
}

impl ControllerRole {
    /// Starts the quorum and serves its listeners. When this function returns, there is an active controller, on this
    /// node or on another one.
    pub(crate) async fn start(
        context: &NodeContext,
        options: ControllerOptions,
    ) -> Result<Self, ControllerError> {
        let NodeContext {
            environment,
            config,
            cluster_id,
            ..
        } = context;

        let ControllerOptions {
            directory_id,
            listeners,
            open_store,
            replicas,
            controllers,
        } = options;

        let configured_host = voter_host(config);
        let registration = registration(
            config,
            &*environment.randomness,
            &listeners.registered(&configured_host),
        );

        let own_endpoints = listeners
            .registered(&configured_host)
            .into_iter()
            .map(|listener| Endpoint {
                listener: listener.name,
                host: listener.host,
                port: listener.port,
            });

        let own_endpoints = Endpoints(own_endpoints.collect());
        let own_host = match own_endpoints.0.first() {
            Some(endpoint) if configured_host.is_empty() => endpoint.host.clone(),
            _ => configured_host,
        };
        if own_host.is_empty() && config.controller_addresses.len() > 1 {
            return Err(ControllerError::NoAddress);
        }

        let replica_traffic = Arc::clone(replicas.traffic());

        let quorum = Quorum::start(QuorumOptions {
            environment: environment.clone(),
            config: Arc::clone(config),
            cluster_id: cluster_id.clone(),
            directory_id,
            metadata_directory: config.metadata_log_dir.clone(),
            has_partitions: has_partitions(environment, config).await,
            open_store,
            replicas,
            controllers,
            own_endpoints,
        })
        .await?;

        if config
            .controller_listeners
            .iter()
            .any(|listener| listener.protocol.has_tls())
        {
            use_stored_stores(config, &quorum.controller().image(), &*context.network).await;
        }

        let addresses = listeners.addresses();
        let restores_leaders = config.auto_leader_rebalance_enable;
        let balance_interval = Duration::from_secs(
            u64::try_from(config.leader_imbalance_check_interval_seconds).unwrap_or(u64::MAX),
        );

        let unclean_interval = Duration::from_millis(
            u64::try_from(config.unclean_leader_election_interval_ms).unwrap_or(u64::MAX),
        );
        let unclean_interval = unclean_interval.max(UNCLEAN_INTERVAL_MIN);
        let mut tasks = JoinSet::new();
        let server = (!addresses.is_empty())
            .then(|| serve(context, &quorum, listeners, &mut tasks))
            .transpose()?;

        tokio::select! {
            led = quorum.wait_for_leader() => led?,
            reason = OutageWatch::new(&context.dialer, environment, config, quorum.controller()).run() => {
                return Err(ControllerError::OtherFounding(reason));
            }
        }

        let disk = Arc::clone(&environment.disk);
        let directory = config.metadata_log_dir.clone();
        if let Err(error) = environment
            .offload
            .run(move || lock_kafka_out(&*disk, &directory))
            .await
        {
            tracing::warn!(%error, "cannot write quorum-state, which keeps Apache Kafka out of the metadata");
        }

        let runtime = &environment.control_runtime;
        let registration = with_way_back(registration, quorum.service().way_back(), config);
        let incarnation_id = registration.incarnation_id;

        tasks.spawn_on(
            register(quorum.controller(), quorum.subscribe(), registration),
            runtime,
        );

        if restores_leaders {
            let offload = Arc::clone(&environment.offload);
            tasks.spawn_on(
                restore_preferred_leaders(quorum.controller(), balance_interval, offload),
                runtime,
            );
        }

        tasks.spawn_on(
            elect_unclean_leaders(quorum.controller(), unclean_interval),
            runtime,
        );

        let file = Arc::clone(config);
        let offload = Arc::clone(&environment.offload);
        tasks.spawn_on(
            balance(quorum.controller(), quorum.active_in(), file, offload),
            runtime,
        );

        let expiry_interval_ms = config.delegation_token_expiry_check_interval_ms;
        tasks.spawn_on(
            remove_expired_tokens(quorum.controller(), expiry_interval_ms),
            runtime,
        );

        Ok(Self {
            quorum,
            own_host,
            incarnation_id,
            server,
            addresses,
            replica_traffic,
            _tasks: tasks,
        })
    }

    /// An observer of the listeners, if there are any.
    pub(crate) fn server_monitor(&self) -> Option<ServerMonitor> {
        self.server.as_ref().map(Server::monitor)
    }

    /// Hands over to another controller, then stops the listeners and the quorum.
    pub(crate) async fn shutdown(self, grace: Duration) {
        self.quorum.hand_over().await;
        if let Some(server) = self.server {
            server.shutdown(grace).await;
        }
        self.quorum.shutdown().await;
    }
}

/// Opens the listeners. The tasks on which their requests depend are added to `tasks`.
fn serve(
    context: &NodeContext,
    quorum: &Quorum,
    listeners: Listeners,
    tasks: &mut JoinSet<()>,
) -> Result<Server, ControllerError> {
    let NodeContext {
        environment,
        config,
        cluster_id,
        dialer,
        authorizer,
        ..
    } = context;

    let runtime = &environment.control_runtime;
    let controller = quorum.controller();
    let listener_name = config.inter_broker_listener_name.clone();
    let reachable = Arc::new(ReachableBrokers::new(
        config.node_id,
        dialer.clone(),
        listener_name,
        runtime.clone(),
    ));

    tasks.spawn_on(Arc::clone(&reachable).follow(quorum.subscribe()), runtime);

    let lost_brokers = LostBrokers::new(reachable, controller.clone(), runtime.clone());
    tasks.spawn_on(
        Arc::clone(&lost_brokers).check_after_elections(config.node_id, quorum.active_in()),
        runtime,
    );

    let newest = NewestMetadata::of(controller.clone());

    if authorizer.is_some()
        || config
            .controller_listeners
            .iter()
            .any(|listener| listener.protocol.has_sasl())
    {
        let fetcher = MetadataFetcher {
            newest: newest.clone(),
            config: Arc::clone(config),
            cluster_id: cluster_id.clone(),
            dialer: dialer.clone(),
            environment: environment.clone(),
            active_in: quorum.active_in(),
            is_adopted: quorum.service().way_back().is_some(),
        };

        tasks.spawn_on(fetcher.run(), runtime);
    }

    let users = ScramUsers::new(&newest, cluster_id, quorum.first_accounts());
    let authenticators =
        Authenticators::new(&config.controller_listeners, config, &users, dialer.oauth())?;

    let state = ControllerState {
        security: context.security.clone(),
        outages: OutageWatch::new(dialer, environment, config, controller.clone()),
        authorizer: authorizer.clone(),
        cluster_id: cluster_id.clone(),
        config: Arc::clone(config),
        environment: environment.clone(),
        feed: quorum.feed(),
        snapshot_budget: SnapshotBudget::new(),
        replica: quorum.service(),
        lost_brokers,
        controller,
        newest,
        quota_manager: Arc::clone(&context.quota_manager),
        request_errors: Arc::clone(&context.errors),
        loggers: Arc::clone(&context.loggers),
        endpoints: listeners.registered(""),
    };

    // On the control runtime, because heartbeats must not wait for produce requests.
    let service = Arc::new(Dispatcher {
        apis: ControllerApis(Arc::new(state)),
        authenticators,
    });

    Ok(Server::start(
        listeners.listen(runtime)?,
        service,
        between_controllers(context.limits.clone()),
        runtime,
    ))
}

/// The host at which other controllers reach this one, where `advertised.listeners` names none: that of its entry in
/// the configuration. Empty if that is not clear.
fn voter_host(config: &ServerConfig) -> String {
    let founders = config.founders();
    let voter = config
        .static_voters
        .iter()
        .chain(&founders)
        .find(|(id, ..)| *id == config.node_id.0);

    match (voter, &config.controller_addresses[..]) {
        (Some((_, host, _)), _) | (None, [(host, _)]) => host.clone(),
        _ => String::new(),
    }
}

/// Returns leadership to the preferred replicas from time to time: after a broker has been away, the others lead its
/// partitions.
async fn restore_preferred_leaders(
    controller: ControllerHandle,
    interval: Duration,
    offload: Arc<dyn Offload>,
) {
    let mut delay = interval;
    loop {
        sleep(std::mem::replace(&mut delay, interval)).await;

        let image = controller.image();
        let imbalanced = image.partition_counts().imbalanced;
        if !controller.is_active() || imbalanced == 0 {
            continue;
        }

        let topic_partitions = offload_if(is_large(&image), &*offload, move || {
            partitions_led_by_others(&image)
        })
        .await;
        if topic_partitions.is_empty() {
            continue;
        }

        let count: usize = topic_partitions
            .iter()
            .map(|topic| topic.partitions.len())
            .sum();
        let request = ElectLeadersRequest {
            topic_partitions: Some(topic_partitions),
            ..Default::default()
        };
        match controller.ask(request).await {
            Ok(_) => tracing::info!(
                partitions = count,
                "returned leadership to the preferred replicas"
            ),
            Err(error) => {
                tracing::warn!(%error, "cannot return leadership to the preferred replicas")
            }
        }

        if count == ELECTIONS_MAX && controller.image().partition_counts().imbalanced < imbalanced {
            delay = NEXT_ELECTIONS_DELAY;
        }
    }
}

/// Elects leaders for partitions without one, as the last resort where `unclean.leader.election.enable` allows it. That
/// may have been set after the last in-sync replica was lost.
async fn elect_unclean_leaders(controller: ControllerHandle, interval: Duration) {
    loop {
        sleep(interval).await;
        if controller.is_active() && controller.image().partition_counts().leaderless > 0 {
            controller.elect_unclean_leaders().await;
        }
    }
}

/// Returns the partitions that another replica leads although the preferred one could, up to [`ELECTIONS_MAX`].
fn partitions_led_by_others(image: &Image) -> Vec<TopicPartitions> {
    let mut found: Vec<TopicPartitions> = Vec::new();

    let is_misplaced = |partition: &PartitionImage| {
        partition.replicas.first().is_some_and(|preferred| {
            partition.leader.is_some_and(|leader| leader != *preferred)
                && partition.isr.contains(preferred)
                && image.broker(*preferred).is_some_and(BrokerImage::is_active)
        })
    };

    let misplaced = image
        .partitions()
        .filter(|(.., partition)| is_misplaced(partition));
    for (topic, index, _) in misplaced.take(ELECTIONS_MAX.min(image.partition_counts().imbalanced))
    {
        let name = topic.name.as_str();
        match found.last_mut().filter(|last| last.topic == name) {
            Some(last) => last.partitions.push(index.0),
            None => found.push(TopicPartitions {
                topic: name.to_owned(),
                partitions: vec![index.0],
            }),
        }
    }

    found
}
