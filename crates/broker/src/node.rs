//! The lifecycle of a node: a controller, a broker, or both in one process.
//!
//! First the log directories are locked and the sockets bound, because these fail most often. The controller starts
//! before the broker, because it processes the broker's registration.

mod address_quotas;
mod auto_balance;
mod backups;
pub(crate) mod broker_role;
mod bucket_tokens;
pub(crate) mod connection_settings;
mod context;
mod controller_registration;
pub(crate) mod controller_role;
pub(crate) mod directories;
pub(crate) mod dynamic_settings;
pub(crate) mod failure;
mod joining;
pub(crate) mod lifecycle;
pub(crate) mod listeners;
mod load_reports;
mod log_reports;
pub(crate) mod old_nodes;
pub(crate) mod publisher;
pub(crate) mod removed_directories;
pub(crate) mod replica_directories;
mod safe_stop;
mod token_expiry;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use dohle_bucket::Bucket;
use dohle_config::ServerConfig;
use dohle_log::LogDirectory;
use dohle_model::DirectoryId;
use dohle_oauth::OAuthContext;
use dohle_quorum::{ControllerHandle, DeltaSubscription, MetadataFollower, OpenStore};
use dohle_seams::Environment;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::task::JoinSet;

use crate::accounting::metering::ClientQuotaManager;
use crate::authorization::access::AuditedAuthorizer;
use crate::authorization::ineffective_acls::warn_of_ineffective_acls;
use crate::metadata::outage::OutageWatch;
use crate::metrics::{NodeMonitor, Sources};
use crate::node::broker_role::{BrokerError, BrokerOptions, BrokerRole};
use crate::node::connection_settings::{SettingError, connection_limits};
use crate::node::context::NodeContext;
use crate::node::controller_role::{ControllerError, ControllerOptions, ControllerRole};
use crate::node::directories::{Directories, DirectoriesError, open_directories};
use crate::node::dynamic_settings::DynamicSettings;
use crate::node::failure::{Failures, NodeFailure};
use crate::node::listeners::{ListenError, Listeners};
use crate::node::old_nodes::OldNodes;
use crate::node::safe_stop::SafeStop;
use crate::outbound::controller_connections::ControllerConnections;
use crate::outbound::dialer::Dialer;
use crate::outbound::node_security::SecurityReporter;
use crate::outbound::replica_connections::ReplicaConnections;
use crate::process::inspection::Inspect;
use crate::process::listen::Listen;
use crate::process::loggers::Loggers;
use crate::settings::sasl::SaslConfigError;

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
    /// The bucket, exactly if the node is a broker with `remote.log.storage.system.enable`.
    pub bucket: Option<Arc<dyn Bucket>>,
    /// The loggers of the process.
    pub loggers: Arc<dyn Loggers>,
    /// What the process knows about the security of the node.
    pub inspection: Arc<dyn Inspect>,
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
    /// Other nodes run a release that is too old.
    #[error(transparent)]
    OldNodes(#[from] OldNodes),
    /// The controller did not start.
    #[error(transparent)]
    Controller(#[from] ControllerError),
    /// The broker did not start.
    #[error(transparent)]
    Broker(#[from] BrokerError),
}

/// The source of the node's metadata.
#[derive(Debug)]
enum MetadataSource {
    Controller(Box<ControllerRole>),
    Followed(Box<MetadataFollower>),
}

impl MetadataSource {
    /// Starts the controller role if the node has it, and otherwise follows the active controller.
    async fn start(
        context: &NodeContext,
        directory_id: DirectoryId,
        listeners: Listeners,
        open_store: OpenStore,
    ) -> Result<Self, ControllerError> {
        let NodeContext {
            environment,
            config,
            cluster_id,
            dialer,
            ..
        } = context;

        let client_id = format!(
            "{}-{}",
            if config.roles.broker {
                "broker"
            } else {
                "controller"
            },
            config.node_id
        );

        let addresses = config.controller_addresses.clone();
        let runtime = environment.control_runtime.clone();
        let controllers = Arc::new(ControllerConnections::new(
            dialer.clone(),
            addresses,
            client_id.clone(),
            runtime.clone(),
        ));

        if !config.roles.controller {
            return Ok(Self::Followed(Box::new(MetadataFollower::start(
                controllers,
                environment,
                config,
                cluster_id,
            ))));
        }

        let replicas = Arc::new(ReplicaConnections::new(dialer.clone(), client_id, runtime));
        let options = ControllerOptions {
            directory_id,
            listeners,
            open_store,
            replicas,
            controllers,
        };

        Ok(Self::Controller(Box::new(
            ControllerRole::start(context, options).await?,
        )))
    }

    fn controller_role(&self) -> Option<&ControllerRole> {
        match self {
            Self::Controller(role) => Some(role),
            Self::Followed(_) => None,
        }
    }

    fn controller(&self) -> ControllerHandle {
        match self {
            Self::Controller(role) => role.quorum.controller(),
            Self::Followed(follower) => follower.controller(),
        }
    }

    fn subscribe(&self) -> DeltaSubscription {
        match self {
            Self::Controller(role) => role.quorum.subscribe(),
            Self::Followed(follower) => follower.subscribe(),
        }
    }

    /// Resolves with the reason once no more metadata can arrive.
    fn failed(&self) -> BoxFuture<'static, String> {
        match self {
            Self::Controller(role) => role
                .quorum
                .failed()
                .map(|reason| format!("the metadata quorum has stopped: {reason}"))
                .boxed(),
            Self::Followed(follower) => follower
                .failed()
                .map(|reason| format!("cannot follow the metadata: {reason}"))
                .boxed(),
        }
    }
}

/// A running node. Dropping it stops it immediately, like a crash.
#[derive(Debug)]
pub struct Node {
    broker: Option<BrokerRole>,
    metadata: MetadataSource,
    failures: Failures,
    addresses: Vec<(String, SocketAddr)>,
    monitor: NodeMonitor,
    safe_stop: SafeStop,
    /// The background tasks, which are aborted when the node is dropped.
    _tasks: JoinSet<()>,
    /// The directory of the metadata log. It is held for its lock, unless the broker holds it.
    _metadata_directory: Option<LogDirectory>,
}

impl Node {
    /// Starts a node. A broker serves clients when this function returns. The log directories must be formatted.
    ///
    /// # Errors
    /// Returns a [`NodeError`].
    // An `async fn` is compiled in the crate that awaits it. Boxed, the request path is compiled here, at this crate's
    // level.
    #[inline(never)]
    pub fn start(options: NodeOptions) -> BoxFuture<'static, Result<Self, NodeError>> {
        Box::pin(Self::start_roles(options))
    }

    async fn start_roles(options: NodeOptions) -> Result<Self, NodeError> {
        let NodeOptions {
            environment,
            config,
            cluster_id,
            network,
            bucket,
            loggers,
            inspection,
            open_store,
        } = options;

        let (directories, listeners, controller_listeners) = futures_util::future::join3(
            open_directories(&environment, &config, &cluster_id),
            Listeners::open(&config.listeners, &*network),
            Listeners::open(&config.controller_listeners, &*network),
        )
        .await;

        let Directories {
            logs,
            unopened,
            metadata: metadata_directory,
            metadata_id,
        } = directories?;

        let listeners = listeners?;
        let controller_listeners = controller_listeners?;
        let limits = connection_limits(&config, &*network).await?;
        let oauth = OAuthContext {
            network: Arc::clone(&network) as _,
            environment: environment.clone(),
        };
        let dialer = Dialer::new(oauth, &config, &cluster_id)?;
        let security = SecurityReporter {
            inspection,
            dialer: dialer.clone(),
            runtime: environment.data_runtime.clone(),
            config: Arc::clone(&config),
        };
        let context = NodeContext {
            errors: Arc::default(),
            quota_manager: Arc::new(ClientQuotaManager::new(&config)),
            authorizer: AuditedAuthorizer::new(&config, &environment),
            dialer,
            security,
            environment,
            config,
            cluster_id,
            network,
            bucket,
            loggers,
            limits,
        };

        let NodeContext {
            environment,
            config,
            ..
        } = &context;
        let failures = Failures::new();
        let mut tasks = JoinSet::new();

        let metadata =
            MetadataSource::start(&context, metadata_id, controller_listeners, open_store).await?;
        let stored = metadata.controller().image();
        old_nodes::check_brokers(&context.dialer, config, &stored).await?;
        drop(stored);

        tasks.spawn_on(
            failures.clone().watch(metadata.failed()),
            &environment.data_runtime,
        );

        let outages = OutageWatch::new(&context.dialer, environment, config, metadata.controller());
        tasks.spawn_on(
            failures.clone().watch(outages.run()),
            &environment.control_runtime,
        );

        let controller = metadata.controller();
        let subscription = metadata.subscribe();

        if context.authorizer.is_some() {
            tasks.spawn_on(
                warn_of_ineffective_acls(metadata.subscribe()),
                &environment.control_runtime,
            );
        }

        let broker = if config.roles.broker {
            let options = BrokerOptions {
                controller,
                own_host: metadata
                    .controller_role()
                    .map(|role| role.own_host.clone())
                    .unwrap_or_default(),
                metadata: subscription,
                logs,
                unopened,
                metadata_directory: config.roles.controller.then_some(metadata_id),
                listeners,
                failures: failures.clone(),
            };

            // The broker would wait for metadata that never arrives.
            tokio::select! {
                started = BrokerRole::start(&context, options) => Some(started?),
                failed = failures.next() => return Err(BrokerError::from(failed).into()),
            }
        } else {
            if config
                .controller_listeners
                .iter()
                .any(|listener| listener.protocol.has_tls())
            {
                let config = Arc::clone(config);
                let network = Arc::clone(&context.network);
                let settings = DynamicSettings::start(config, &controller.image(), network).await;
                tasks.spawn_on(settings.run(subscription), &environment.control_runtime);
            }

            None
        };

        let of_controller = metadata
            .controller_role()
            .into_iter()
            .flat_map(|role| &role.addresses);
        let addresses = broker
            .iter()
            .flat_map(|role| &role.addresses)
            .chain(of_controller)
            .cloned()
            .collect();

        let safe_stop = SafeStop::new(
            config,
            metadata.controller(),
            broker.as_ref(),
            metadata.controller_role(),
        );

        let monitor = monitor(context, &metadata, broker.as_ref());
        Ok(Self {
            broker,
            metadata,
            failures,
            addresses,
            monitor,
            safe_stop,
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
    /// With `safe.shutdown.timeout.ms`, the node first goes on serving until the cluster can do without it.
    ///
    /// Returns the log directories whose disks have failed while their logs were closed. They may lack acknowledged
    /// records.
    pub async fn shutdown(self) -> Vec<PathBuf> {
        tokio::select! {
            () = self.safe_stop.wait() => {}
            failure = self.failures.next() => tracing::error!(%failure, "the node failed while it waited for a safe stop"),
        }

        let failed_directories = match self.broker {
            Some(broker) => broker.shutdown(STOP_GRACE).await,
            None => Vec::new(),
        };

        match self.metadata {
            MetadataSource::Controller(controller) => controller.shutdown(STOP_GRACE).await,
            MetadataSource::Followed(follower) => drop(follower),
        }

        failed_directories
    }
}

fn monitor(
    context: NodeContext,
    metadata: &MetadataSource,
    broker: Option<&BrokerRole>,
) -> NodeMonitor {
    let controller_role = metadata.controller_role();
    let controller_server = controller_role.and_then(ControllerRole::server_monitor);
    let sources = Sources {
        environment: context.environment,
        controller: metadata.controller(),
        replica_traffic: controller_role.map(|role| Arc::clone(&role.replica_traffic)),
        broker: broker.map(|broker| broker.state.clone()),
        servers: broker
            .map(BrokerRole::server_monitor)
            .into_iter()
            .chain(controller_server)
            .collect(),
        errors: context.errors,
        quota_manager: context.quota_manager,
        joins_voters: context.config.controller_quorum_auto_join_enable,
    };

    NodeMonitor::new(sources, context.config.monitoring_listener().is_some())
}
