//! What the roles of a node share.

use std::sync::Arc;

use dohle_bucket::Bucket;
use dohle_config::ServerConfig;
use dohle_network::ConnectionLimits;
use dohle_seams::Environment;

use crate::accounting::errors::RequestErrors;
use crate::accounting::metering::ClientQuotaManager;
use crate::authorization::access::AuditedAuthorizer;
use crate::outbound::dialer::Dialer;
use crate::outbound::node_security::SecurityReporter;
use crate::process::listen::Listen;
use crate::process::loggers::Loggers;

/// The parts of a node that exist once, whichever roles it has.
pub(crate) struct NodeContext {
    pub(crate) environment: Environment,
    pub(crate) config: Arc<ServerConfig>,
    pub(crate) cluster_id: String,
    pub(crate) network: Arc<dyn Listen>,
    pub(crate) bucket: Option<Arc<dyn Bucket>>,
    pub(crate) dialer: Dialer,
    pub(crate) loggers: Arc<dyn Loggers>,
    pub(crate) security: SecurityReporter,
    pub(crate) limits: ConnectionLimits,
    /// Receives the errors in responses.
    pub(crate) errors: Arc<RequestErrors>,
    /// The use of quotas on this node.
    pub(crate) quota_manager: Arc<ClientQuotaManager>,
    pub(crate) authorizer: Option<Arc<AuditedAuthorizer>>,
}
