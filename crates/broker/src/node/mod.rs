//! The lifecycle of a node: a controller, a broker, or both in one process.
//!
//! First the log directories are locked and the sockets bound, because these fail most often. The controller starts
//! before the broker, because it processes the broker's registration.

pub(crate) mod address_quotas;
pub(crate) mod broker_role;
pub(crate) mod connection_settings;
mod controller_registration;
pub(crate) mod controller_role;
pub(crate) mod directories;
pub(crate) mod dynamic_settings;
pub(crate) mod failure;
pub(crate) mod lifecycle;
pub(crate) mod listeners;
pub(crate) mod loggers;
pub(crate) mod newest_metadata;
pub(crate) mod publisher;
pub(crate) mod removed_directories;
pub(crate) mod replica_directories;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use dohle_config::ServerConfig;
use dohle_log::LogDirectory;
use dohle_oauth::OAuthContext;
use dohle_quorum::{MetadataFollower, OpenStore};
use dohle_seams::Environment;
use futures_util::future::BoxFuture;
use tokio::task::JoinSet;

use crate::authentication::SaslConfigError;
use crate::authorization::access::AuditedAuthorizer;
use crate::authorization::ineffective_acls::warn_of_ineffective_acls;
use crate::metrics::{NodeMonitor, Sources};
use crate::node::broker_role::{BrokerError, BrokerOptions, BrokerRole};
use crate::node::connection_settings::{SettingError, connection_limits};
use crate::node::controller_role::{ControllerError, ControllerOptions, ControllerRole};
use crate::node::directories::{Directories, DirectoriesError, open_directories};
use crate::node::dynamic_settings::DynamicSettings;
use crate::node::failure::{Failures, NodeFailure};
use crate::node::listeners::{Listen, ListenError, Listeners};
use crate::node::loggers::Loggers;
use crate::outbound::controller_connections::ControllerConnections;
use crate::outbound::dialer::Dialer;
use crate::outbound::replica_connections::ReplicaConnections;
use crate::request::errors::RequestErrors;
use crate::request::metering::ClientQuotaManager;

/// How long started requests may take during shutdown.
const STOP_GRACE: Duration = Duration::from_secs(1);

/// Everything needed to start a node.
pub struct NodeOptions {
    /// The operating system.
    pub environment: Environment,
    /// The configuration.
    pub config: Arc<ServerConfig>,
    /// The id of the cluster that the log directories are formatted for.
    pub cluster_id: String,
    /// The network.
    pub network: Arc<dyn Listen>,
    /// The loggers of the process.
    pub loggers: Arc<dyn Loggers>,
    /// Opens the store of the metadata quorum in a given folder.
    pub open_store: OpenStore,
}

/// The reason why a node did not start.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The log directories cannot be used.
    #[error(transparent)]
    Directories(#[from] DirectoriesError),
    /// A listener cannot be opened.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// A setting is invalid.
    #[error(transparent)]
    Setting(#[from] SettingError),
    /// This node could not log in at others.
    #[error(transparent)]
    Login(#[from] SaslConfigError),
    /// The controller did not start.
    #[error(transparent)]
    Controller(#[from] ControllerError),
    /// The broker does not start.
    #[error(transparent)]
    Broker(#[from] BrokerError),
}

/// The source of the node's metadata.
#[derive(Debug)]
enum Metadata {
    Controller(Box<ControllerRole>),
    Followed(MetadataFollower),
}

/// A running node. Dropping it stops it immediately, like a crash.
#[derive(Debug)]
pub struct Node {
    broker: Option<BrokerRole>,
    metadata: Metadata,
    failures: Failures,
    addresses: Vec<(String, SocketAddr)>,
    monitor: NodeMonitor,
    /// Aborted when the node is dropped.
    _tasks: JoinSet<()>,
    /// Held for its lock, unless the broker holds it.
    _metadata_directory: Option<LogDirectory>,
}

impl Node {
    /// Starts a node. A broker serves clients when this function returns. The log directories must be formatted.
    ///
    /// # Errors
    /// Returns a [`NodeError`].
    // An `async fn` is compiled in the crate that awaits it. Boxed, the request path is compiled here, with full optimisation.
    #[inline(never)]
    pub fn start(options: NodeOptions) -> BoxFuture<'static, Result<Self, NodeError>> {
        Box::pin(Self::start_roles(options))
    }

    async fn start_roles(options: NodeOptions) -> Result<Self, NodeError> {
        let NodeOptions { environment, config, cluster_id, network, loggers, open_store } = options;
        let (directories, listeners, controller_listeners) = futures_util::future::join3(
            open_directories(&environment, &config, &cluster_id),
            Listeners::open(&config.listeners, &*network),
            Listeners::open(&config.controller_listeners, &*network),
        )
        .await;
        let Directories { logs, unopened, metadata: metadata_directory, metadata_id } = directories?;
        let (listeners, controller_listeners) = (listeners?, controller_listeners?);
        let limits = connection_limits(&config, &*network).await?;
        let failures = Failures::new();
        let errors = Arc::<RequestErrors>::default();
        let quota_manager = Arc::new(ClientQuotaManager::new(&config));
        let authorizer = AuditedAuthorizer::new(&config, &environment);
        let mut tasks = JoinSet::new();

        let control_runtime = environment.control_runtime.clone();
        let client_id = format!("{}-{}", if config.roles.broker { "broker" } else { "controller" }, config.node_id);
        let dialer = Dialer::new(
            OAuthContext { network: Arc::clone(&network) as _, environment: environment.clone() },
            &config,
        )?;
        let controllers = Arc::new(ControllerConnections::new(
            dialer.clone(),
            config.controller_addresses.clone(),
            client_id.clone(),
            control_runtime.clone(),
        ));
        let replicas = Arc::new(ReplicaConnections::new(dialer.clone(), client_id, control_runtime));
        let replica_traffic = config.roles.controller.then(|| Arc::clone(replicas.traffic()));
        let metadata = if config.roles.controller {
            let controller = ControllerRole::start(ControllerOptions {
                environment: environment.clone(),
                config: Arc::clone(&config),
                cluster_id: cluster_id.clone(),
                directory_id: metadata_id,
                network: Arc::clone(&network),
                dialer: dialer.clone(),
                listeners: controller_listeners,
                limits: limits.clone(),
                loggers: Arc::clone(&loggers),
                open_store,
                replicas,
                controllers,
                errors: Arc::clone(&errors),
                quota_manager: Arc::clone(&quota_manager),
                authorizer: authorizer.clone(),
            })
            .await?;
            let failed = controller.quorum.failed();
            let failed = async move { format!("the metadata quorum has stopped: {}", failed.await) };
            tasks.spawn_on(failures.clone().watch(failed), &environment.data_runtime);
            Metadata::Controller(Box::new(controller))
        } else {
            let follower = MetadataFollower::start(controllers, &environment, &config, &cluster_id);
            let failed = follower.failed();
            let failed = async move { format!("cannot follow the metadata: {}", failed.await) };
            tasks.spawn_on(failures.clone().watch(failed), &environment.data_runtime);
            Metadata::Followed(follower)
        };
        let (controller, subscription, own_host) = match &metadata {
            Metadata::Controller(role) => (role.quorum.controller(), role.quorum.subscribe(), role.own_host.clone()),
            Metadata::Followed(follower) => (follower.controller(), follower.subscribe(), String::new()),
        };
        if authorizer.is_some() {
            let acls = match &metadata {
                Metadata::Controller(role) => role.quorum.subscribe(),
                Metadata::Followed(follower) => follower.subscribe(),
            };
            tasks.spawn_on(warn_of_ineffective_acls(acls), &environment.control_runtime);
        }
        let has_monitoring = config.monitoring_listener().is_some();
        let (observed_environment, observed_controller) = (environment.clone(), controller.clone());
        let mut addresses = Vec::new();
        let broker = if config.roles.broker {
            let starting = BrokerRole::start(BrokerOptions {
                environment,
                cluster_id,
                network,
                dialer,
                loggers,
                controller,
                own_host,
                metadata: subscription,
                logs,
                unopened,
                metadata_directory: config.roles.controller.then_some(metadata_id),
                config,
                listeners,
                limits,
                failures: failures.clone(),
                errors: Arc::clone(&errors),
                quota_manager: Arc::clone(&quota_manager),
                authorizer: authorizer.clone(),
            });
            // The broker would wait for metadata that never arrives.
            let broker = tokio::select! {
                started = starting => started?,
                failed = failures.next() => return Err(BrokerError::from(failed).into()),
            };
            addresses.extend(broker.addresses.iter().cloned());
            Some(broker)
        } else {
            if config.controller_listeners.iter().any(|listener| listener.protocol.has_tls()) {
                let settings = DynamicSettings::start(config, &controller.image(), network).await;
                tasks.spawn_on(settings.run(subscription), &environment.control_runtime);
            }
            None
        };
        if let Metadata::Controller(controller) = &metadata {
            addresses.extend(controller.addresses.iter().cloned());
        }
        let controller_server = match &metadata {
            Metadata::Controller(role) => role.server_monitor(),
            Metadata::Followed(_) => None,
        };
        let sources = Sources {
            environment: observed_environment,
            controller: observed_controller,
            replica_traffic,
            broker: broker.as_ref().map(|broker| broker.state.clone()),
            servers: broker.as_ref().map(BrokerRole::server_monitor).into_iter().chain(controller_server).collect(),
            errors,
            quota_manager,
        };
        let monitor = NodeMonitor::new(sources, has_monitoring);
        Ok(Self {
            broker,
            metadata,
            failures,
            addresses,
            monitor,
            _tasks: tasks,
            _metadata_directory: metadata_directory,
        })
    }

    /// Returns the names of the listeners and their bound addresses.
    #[must_use]
    pub fn listeners(&self) -> &[(String, SocketAddr)] {
        &self.addresses
    }

    /// Returns an observer for metrics and health.
    #[must_use]
    pub fn monitor(&self) -> NodeMonitor {
        self.monitor.clone()
    }

    /// Resolves when the node cannot continue: the quorum has stopped, or no log directory is left.
    pub async fn failed(&self) -> NodeFailure {
        self.failures.next().await
    }

    /// Shuts down cleanly: the broker hands over its partitions and closes its logs, then the controller stops.
    pub async fn shutdown(self) {
        if let Some(broker) = self.broker {
            broker.shutdown(STOP_GRACE).await;
        }
        match self.metadata {
            Metadata::Controller(controller) => controller.shutdown(STOP_GRACE).await,
            Metadata::Followed(follower) => drop(follower),
        }
    }
}
