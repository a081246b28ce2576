//! A registered broker.

use std::collections::{BTreeMap, BTreeSet};

use dohle_model::{BrokerEpoch, BrokerId, DirectoryId, Uuid};

use crate::features::FeatureRange;

/// The endpoint of a broker on one listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerEndpoint {
    /// The listener's name.
    pub name: String,
    /// The advertised host; empty if the broker neither advertises nor binds one.
    pub host: String,
    /// The advertised port.
    pub port: u16,
    /// Kafka's code for the security protocol.
    pub security_protocol: i16,
}

/// A registered broker, live or fenced.
#[derive(Clone, Debug)]
pub struct BrokerImage {
    /// The broker's id.
    pub id: BrokerId,
    /// Identifies this registration: each incarnation of the broker gets a new epoch.
    pub epoch: BrokerEpoch,
    /// The id that the broker's process has generated at startup.
    pub incarnation_id: Uuid,
    /// The endpoints of the broker, one per listener.
    pub endpoints: Vec<BrokerEndpoint>,
    /// The feature levels that the broker supports.
    pub features: BTreeMap<String, FeatureRange>,
    /// The broker's rack, if it has one.
    pub rack: Option<String>,
    /// Whether the broker is fenced: it may not lead partitions and is hidden from clients, because it has not caught
    /// up yet or has stopped sending heartbeats.
    pub fenced: bool,
    /// Whether the broker is about to shut down and may no longer lead partitions.
    pub in_controlled_shutdown: bool,
    /// The log directories that are online (KIP-858).
    pub log_directories: Vec<DirectoryId>,
    /// The log directories that accept no new partitions (KIP-1066), or `None` if the broker has not reported any
    /// list.
    pub cordoned_log_directories: Option<Vec<DirectoryId>>,
    /// The raft index of the entry with the registration, or a later one: snapshots do not preserve it, so the
    /// index of the snapshot is used instead. A broker that has followed the metadata up to this index knows
    /// about its own registration.
    pub registered_at: i64,
}

impl BrokerImage {
    /// Whether these are the broker's log directories, in any order. Only one process can lock them, so a new process
    /// that has them proves that the registered one has ended.
    #[must_use]
    pub fn has_log_directories(&self, ids: &[Uuid]) -> bool {
        let registered: BTreeSet<Uuid> = self
            .log_directories
            .iter()
            .map(|directory| directory.0)
            .collect();
        registered == ids.iter().copied().collect()
    }

    /// Whether all log directories of the broker are cordoned, so that it takes no new replicas (KIP-1066).
    #[must_use]
    pub fn is_cordoned(&self) -> bool {
        let cordoned = self.cordoned_log_directories.as_deref().unwrap_or_default();
        !self.log_directories.is_empty()
            && self.log_directories.iter().all(|id| cordoned.contains(id))
    }

    /// Whether the broker may lead partitions and be assigned new ones.
    #[must_use]
    pub fn is_active(&self) -> bool {
        !self.fenced && !self.in_controlled_shutdown
    }
}

/// `registered_at` is only an upper bound, so it is ignored.
impl PartialEq for BrokerImage {
    fn eq(&self, other: &Self) -> bool {
        let Self {
            id,
            epoch,
            incarnation_id,
            endpoints,
            features,
            rack,
            fenced,
            in_controlled_shutdown,
            log_directories,
            cordoned_log_directories,
            registered_at: _,
        } = self;

        *id == other.id
            && *epoch == other.epoch
            && *incarnation_id == other.incarnation_id
            && *endpoints == other.endpoints
            && *features == other.features
            && *rack == other.rack
            && *fenced == other.fenced
            && *in_controlled_shutdown == other.in_controlled_shutdown
            && *log_directories == other.log_directories
            && *cordoned_log_directories == other.cordoned_log_directories
    }
}
