//! The state shared by all requests of a broker.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use dohle_config::ServerConfig;
use dohle_metadata::Image;
use dohle_mirroring::MirrorManager;
use dohle_model::BrokerId;
use dohle_network::ServerMonitor;
use dohle_quorum::ControllerHandle;
use dohle_replication::ReplicaManager;
use dohle_seams::Environment;
use dohle_tiering::RemoteLogManager;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::accounting::admission::ElementBudget;
use crate::accounting::errors::RequestErrors;
use crate::accounting::metering::ClientQuotaManager;
use crate::accounting::telemetry::Telemetry;
use crate::authorization::access::AuditedAuthorizer;
use crate::coordination::coordinators::Coordinators;
use crate::coordination::lag::LagMonitor;
use crate::coordination::producer_ids::ProducerIds;
use crate::coordination::share_groups::ShareGroupStates;
use crate::coordination::share_state::ShareStatePersister;
use crate::coordination::transaction_markers::MarkerWriter;
use crate::coordination::transaction_verification::TransactionVerifier;
use crate::fetching::sessions::FetchSessions;
use crate::metadata::controller_change::Forwarder;
use crate::metadata::outage::OutageWatch;
use crate::metadata::published::PublishedMetadata;
use crate::metadata::topic_creation::TopicCreation;
use crate::outbound::node_security::SecurityReporter;
use crate::outbound::peers::BrokerConnections;
use crate::outbound::suspected_brokers::SuspectedBrokers;
use crate::process::listen::Listen;
use crate::process::loggers::Loggers;
use crate::records::large_batches::LargeBatchValidator;
use crate::records::refusals::Refusals;
use crate::settings::static_config::StaticConfig;
use crate::sharing::SharePartitionManager;
use crate::sharing::dead_letters::DeadLetterQueue;

/// The components used by handlers. Each component owns its state, and is given only the others that it uses.
#[derive(Debug)]
pub(crate) struct BrokerState {
    pub(crate) node_id: BrokerId,
    pub(crate) cluster_id: String,
    /// The settings that cannot change at runtime. All others are in `effective`.
    pub(crate) static_config: StaticConfig,
    /// The budget for decoded requests. `None` if the memory has no limit.
    pub(crate) request_elements: Option<ElementBudget>,
    /// The settings including dynamic overrides.
    pub(crate) effective: Arc<ArcSwap<ServerConfig>>,
    /// The network, which has the key and trust stores, and resolves the names of hosts.
    pub(crate) network: Arc<dyn Listen>,
    /// Decides what clients may do. `None` if everyone may do everything.
    pub(crate) authorizer: Option<Arc<AuditedAuthorizer>>,
    pub(crate) loggers: Arc<dyn Loggers>,
    pub(crate) environment: Environment,
    /// The metadata visible to requests. Published once its new partitions can be served.
    pub(crate) image: Arc<ArcSwap<Image>>,
    pub(crate) replicas: Arc<ReplicaManager>,
    /// The manager of the logs in the bucket. `None` on a broker without a bucket.
    pub(crate) remote_logs: Option<Arc<RemoteLogManager>>,
    pub(crate) backups: Arc<Mutex<BackupStatus>>,
    pub(crate) mirrors: Arc<MirrorManager>,
    pub(crate) coordinators: Coordinators,
    pub(crate) controller: ControllerHandle,
    pub(crate) forwarder: Forwarder,
    pub(crate) peers: Arc<BrokerConnections>,
    pub(crate) producer_ids: Arc<ProducerIds>,
    pub(crate) verifications: TransactionVerifier,
    pub(crate) markers: Arc<MarkerWriter>,
    pub(crate) share_state: ShareStatePersister,
    pub(crate) share_group_states: ShareGroupStates,
    pub(crate) share_partitions: SharePartitionManager,
    pub(crate) dead_letters: DeadLetterQueue,
    pub(crate) topic_creation: Arc<TopicCreation>,
    pub(crate) fetch_sessions: FetchSessions,
    pub(crate) large_batches: LargeBatchValidator,
    pub(crate) refusals: Refusals,
    pub(crate) telemetry: Telemetry,
    pub(crate) lag: Arc<LagMonitor>,
    /// The use of quotas on this node.
    pub(crate) quota_manager: Arc<ClientQuotaManager>,
    /// Observes the listeners, which start after this state exists.
    pub(crate) server: OnceLock<ServerMonitor>,
    pub(crate) request_errors: Arc<RequestErrors>,
    pub(crate) suspected: Arc<SuspectedBrokers>,
    /// Lets requests wait for later versions of `image`.
    pub(crate) published: PublishedMetadata,
    /// Explains why no controller is active.
    pub(crate) outages: OutageWatch,
    pub(crate) security: SecurityReporter,
}

/// How far a broker is with its backups, and with removing deleted topics from the bucket.
#[derive(Debug, Default)]
pub(crate) struct BackupStatus {
    /// When all backups of the broker were last current.
    pub(crate) current_at: Option<Instant>,
    /// Why the backups are not current.
    pub(crate) problem: Option<String>,
    /// Why the objects of a deleted topic stay.
    pub(crate) deletion_problem: Option<String>,
}

impl BrokerState {
    /// The time since all backups of this broker were current, unless that is unknown or it has none to make, and the
    /// reason why they fail.
    pub(crate) fn backup_status(&self) -> (Option<Duration>, Option<String>) {
        let status = self.backups.lock();
        (
            status.current_at.map(|at| at.elapsed()),
            status.problem.clone(),
        )
    }
}
