//! The state shared by all requests on the listeners of a controller.

use std::sync::Arc;

use dohle_config::ServerConfig;
use dohle_network::Connection;
use dohle_protocol::ApiKey;
use dohle_protocol::header::ResponderRole;
use dohle_protocol::messages::broker_registration_request;
use dohle_quorum::{ControllerHandle, MetadataFeed, QuorumError, ReplicaService};
use dohle_seams::Environment;

use crate::accounting::errors::RequestErrors;
use crate::accounting::metering::ClientQuotaManager;
use crate::authorization::access::{Access, AuditedAuthorizer};
use crate::metadata::newest::NewestMetadata;
use crate::metadata::outage::OutageWatch;
use crate::metadata::snapshot_budget::SnapshotBudget;
use crate::outbound::lost_brokers::LostBrokers;
use crate::outbound::node_security::SecurityReporter;
use crate::process::loggers::Loggers;

/// The parts of a controller that its requests use.
#[derive(Debug)]
pub(crate) struct ControllerState {
    pub(crate) cluster_id: String,
    pub(crate) config: Arc<ServerConfig>,
    pub(crate) environment: Environment,
    /// Decides what clients may do. `None` if everyone may do everything.
    pub(crate) authorizer: Option<Arc<AuditedAuthorizer>>,
    pub(crate) controller: ControllerHandle,
    /// The source of the ACLs.
    pub(crate) newest: NewestMetadata,
    pub(crate) feed: MetadataFeed,
    pub(crate) snapshot_budget: SnapshotBudget,
    pub(crate) replica: ReplicaService,
    pub(crate) lost_brokers: Arc<LostBrokers>,
    /// The use of quotas on this node.
    pub(crate) quota_manager: Arc<ClientQuotaManager>,
    pub(crate) request_errors: Arc<RequestErrors>,
    pub(crate) loggers: Arc<dyn Loggers>,
    /// The advertised addresses of the listeners.
    pub(crate) endpoints: Vec<broker_registration_request::Listener>,
    /// Explains why no controller is active.
    pub(crate) outages: OutageWatch,
    pub(crate) security: SecurityReporter,
}

impl ControllerState {
    /// What the principal of a connection may do. `None` without an authorizer.
    pub(crate) fn access(&self, connection: &Connection, key: ApiKey) -> Option<Access> {
        let authorizer = self.authorizer.as_ref()?;

        // Without metadata, FollowMetadata only reveals that there is none. That is how founders learn that their
        // cluster is new.
        let is_loaded = key == ApiKey::FollowMetadata || self.newest.is_loaded();
        let authorizer = if is_loaded {
            Arc::clone(authorizer)
        } else {
            authorizer.before_acls_are_loaded()
        };

        Some(Access::new(
            authorizer,
            self.newest.image(),
            connection,
            key,
            false,
        ))
    }

    /// The host and port of a listener of another controller. `controller.quorum.voters` names only one listener of
    /// each voter; its registration has all, and those of an observer.
    pub(crate) fn address_of(&self, id: i32, listener: &str) -> Option<(String, u16)> {
        let voter = self
            .controller
            .voters()
            .into_iter()
            .find(|(voter, _)| *voter == id);

        if let Some(endpoint) =
            voter.and_then(|(_, all)| all.0.into_iter().find(|it| it.listener == listener))
        {
            return Some((endpoint.host, endpoint.port));
        }

        let image = self.controller.image();
        let endpoint = image
            .controller(id)?
            .endpoints
            .iter()
            .find(|it| it.name == listener && !it.host.is_empty())?;
        Some((endpoint.host.clone(), endpoint.port))
    }

    /// Names the active controller to a client of `listener`, which could not speak the protocol of another listener.
    pub(crate) fn redirect(&self, listener: &str) -> ResponderRole {
        ResponderRole::Inactive(match &self.config.controller_listeners[..] {
            [_] => self.controller.other_controller(),
            _ => {
                let active = self
                    .controller
                    .active_controller()
                    .filter(|id| *id != self.config.node_id.0);
                active.and_then(|id| self.address_of(id, listener))
            }
        })
    }

    /// Names the active controller if a request failed because this node is not the active one, or no longer part of
    /// the quorum.
    pub(crate) fn redirection(
        &self,
        listener: &str,
        error: Option<&QuorumError>,
    ) -> Option<ResponderRole> {
        let goes_elsewhere = matches!(
            error,
            Some(QuorumError::NotController { .. } | QuorumError::Stopped)
        );
        goes_elsewhere.then(|| self.redirect(listener))
    }
}
