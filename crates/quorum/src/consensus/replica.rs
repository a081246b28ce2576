//! The replicas of the metadata quorum.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use dohle_config::ServerConfig;
use dohle_model::DirectoryId;

/// A replica of the metadata log, identified by its node and log directory (KIP-853). After its directory has been
/// reformatted, a node is a new replica, and not part of the quorum until it is added. This way the quorum never relies
/// on data that the node acknowledged but has since lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplicaKey {
    /// The `node.id` of the controller.
    pub id: i32,
    /// The `directory.id` of the controller's metadata log directory.
    pub directory: DirectoryId,
}

impl fmt::Display for ReplicaKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.id, self.directory)
    }
}

/// For tests of stores, which identify replicas by a number only.
impl From<u64> for ReplicaKey {
    fn from(id: u64) -> Self {
        Self {
            id: i32::try_from(id).unwrap_or(i32::MAX),
            directory: DirectoryId::UNASSIGNED,
        }
    }
}

/// The address of a controller listener.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Endpoint {
    /// The listener's name.
    pub listener: String,
    /// The host.
    pub host: String,
    /// The port.
    pub port: u16,
}

/// The endpoints of a replica, as it last reported them. Empty in a quorum of one voter, which no other replica needs
/// to reach.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Endpoints(pub Vec<Endpoint>);

/// What the metadata log records about a voter or an observer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) endpoints: Endpoints,
    /// The directory id that a voter had when its static quorum became dynamic. The key of such a voter has none, and
    /// the consensus library cannot change the key of a replica.
    pub(crate) directory: Option<DirectoryId>,
}

impl From<Endpoints> for Member {
    fn from(endpoints: Endpoints) -> Self {
        Self {
            endpoints,
            directory: None,
        }
    }
}

impl Member {
    /// The key of this member as Kafka's requests and files have it.
    pub(crate) fn identify(&self, key: ReplicaKey) -> ReplicaKey {
        ReplicaKey {
            directory: self.directory.unwrap_or(key.directory),
            ..key
        }
    }
}

/// The voters in `controller.quorum.voters`, by `node.id`. In a static quorum, the file is where their addresses are
/// changed, so these hold whatever the quorum recorded when it was founded.
#[derive(Clone, Debug, Default)]
pub(crate) struct StaticVoters {
    voters: Arc<BTreeMap<i32, Endpoints>>,
    /// The listener through which this node reaches the others.
    listener: Arc<str>,
}

impl StaticVoters {
    pub(crate) fn new(config: &ServerConfig) -> Self {
        let listener = config
            .controller_listener_names
            .first()
            .cloned()
            .unwrap_or_default();
        let voter = |(id, host, port): &(i32, String, u16)| {
            (
                *id,
                Endpoints(vec![Endpoint {
                    listener: listener.clone(),
                    host: host.clone(),
                    port: *port,
                }]),
            )
        };

        Self {
            voters: Arc::new(config.static_voters.iter().map(voter).collect()),
            listener: listener.into(),
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (i32, &Endpoints)> {
        self.voters.iter().map(|(id, endpoints)| (*id, endpoints))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.voters.is_empty()
    }

    /// The endpoints of a replica for which the quorum has recorded `recorded`, which prevail if the quorum has become
    /// dynamic. This node connects to the first one. Others may use another one while the controllers change their
    /// listener.
    pub(crate) fn endpoints_of(
        &self,
        replica: ReplicaKey,
        recorded: Option<&Member>,
        is_upgraded: bool,
    ) -> Endpoints {
        let listed = if is_upgraded {
            None
        } else {
            self.voters.get(&replica.id)
        };
        let mut endpoints = listed
            .or(recorded.map(|member| &member.endpoints))
            .cloned()
            .unwrap_or_default();
        endpoints
            .0
            .sort_by_key(|endpoint| !endpoint.listener.eq_ignore_ascii_case(&self.listener));

        endpoints
    }
}
