//! The context of a request: the broker, the connection, the header, and a snapshot of the metadata.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use dohle_config::{AdvertisedAddress, Listener};
use dohle_group_coordinator::RequestInfo;
use dohle_metadata::features::{GROUP_VERSION, has_streams_groups};
use dohle_metadata::{BrokerImage, Image, PartitionImage, TopicImage};
use dohle_model::{BrokerId, DirectoryId, PartitionIndex, TopicId};
use dohle_network::Connection;
use dohle_protocol::header::RequestHeader;
use dohle_protocol::{ApiKey, ErrorCode};
use dohle_replication::{HostedTopic, Partition};
use dohle_security::ClientIdentity;

use crate::accounting::admission::Admission;
use crate::accounting::metering::Meter;
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};
use crate::state::BrokerState;

/// The listener that a client is connected to. Kept for responses that are sent later.
#[derive(Clone, Debug)]
pub(crate) struct ClientListener {
    name: Arc<str>,
    local_address: SocketAddr,
}

impl ClientListener {
    /// Returns the address of `broker` for clients of this listener, or `None` if it has no such listener. `own` is the
    /// state of this broker: if its own listener has neither an advertised nor a bound host, the address is the one
    /// that the client is already connected to, unless this broker has taken over the name that Apache Kafka
    /// advertised.
    pub(crate) fn endpoint_of(
        &self,
        own: &BrokerState,
        broker: &BrokerImage,
    ) -> Option<(String, u16)> {
        let endpoint = broker
            .endpoints
            .iter()
            .find(|endpoint| *endpoint.name == *self.name)?;
        let has_no_host = |listener: &Listener| {
            matches!(listener.advertised, AdvertisedAddress::LocalAddress { .. })
        };

        let mut own_listeners = own.static_config.listeners.iter();
        if broker.id == own.node_id
            && (own.static_config.roles.controller
                || endpoint.host.is_empty()
                || endpoint.host.parse::<IpAddr>().is_ok())
            && own_listeners.any(|listener| *listener.name == *self.name && has_no_host(listener))
        {
            return Some((self.local_address.ip().to_string(), endpoint.port));
        }

        Some((endpoint.host.clone(), endpoint.port))
    }
}

/// The context of a request.
pub(crate) struct RequestContext<'a> {
    pub(crate) broker: &'a Arc<BrokerState>,
    pub(crate) connection: &'a Connection,
    pub(crate) header: &'a RequestHeader,
    /// The size of header and body.
    pub(crate) size_bytes: usize,
    /// The metadata at the start of the request.
    pub(crate) image: Arc<Image>,
    /// What the client may do. `None` if it may do everything, because there is no authorizer.
    pub(crate) access: Option<Access>,
    /// Counts the request against the quotas of its client.
    pub(crate) meter: Meter,
    /// The request's part in the memory budget. `None` if the request never waits for memory.
    pub(crate) admission: Option<&'a Admission<'a>>,
}

impl RequestContext<'_> {
    /// Removes from a request what the client may not do.
    pub(crate) fn authorize<Q: Api>(&self, request: &mut Q) -> Authorization<Q::Response> {
        match &self.access {
            None => Authorization::Allowed,
            Some(access) => request.authorize(access, self.header.api_version),
        }
    }

    /// Returns the listener that the client is connected to.
    pub(crate) fn listener(&self) -> ClientListener {
        ClientListener {
            name: Arc::clone(self.connection.listener()),
            local_address: self.connection.local_address(),
        }
    }

    /// Returns the address of `broker` for clients of this connection's listener, or `None` if it has no such listener.
    pub(crate) fn endpoint_of(&self, broker: &BrokerImage) -> Option<(String, u16)> {
        self.listener().endpoint_of(self.broker, broker)
    }

    /// Whether the broker has this connection's listener.
    pub(crate) fn has_endpoint(&self, broker: BrokerId) -> bool {
        let listener = self.connection.listener_name();
        self.image
            .broker(broker)
            .is_some_and(|broker| broker.endpoints.iter().any(|at| at.name == listener))
    }

    /// Returns the leader to name for a partition, or `None` if there is none, or if the controller seems to be about
    /// to replace it.
    pub(crate) fn leader_of(&self, partition: &PartitionImage) -> Option<BrokerId> {
        let is_suspected = |leader| {
            self.image
                .broker(leader)
                .is_some_and(|leader| self.broker.suspected.contains(leader))
        };

        partition
            .leader
            .filter(|leader| self.broker.suspected.is_empty() || !is_suspected(*leader))
    }

    /// Returns the node to name as the controller: this broker if it is live, since it forwards requests; otherwise -1.
    pub(crate) fn controller_id(&self) -> i32 {
        let live = self
            .image
            .broker(self.broker.node_id)
            .is_some_and(|broker| !broker.fenced);
        if live { self.broker.node_id.0 } else { -1 }
    }

    /// Returns the replicas of a partition whose broker is not live, does not have this listener, or has lost the log
    /// directory.
    pub(crate) fn offline_replicas(&self, partition: &PartitionImage) -> Vec<i32> {
        let is_online = |id: BrokerId| {
            let Some(broker) = self.image.broker(id) else {
                return false;
            };

            let has_directory = match partition.directory_of(id) {
                Some(DirectoryId::LOST) => false,
                None | Some(DirectoryId::UNASSIGNED | DirectoryId::MIGRATING) => true,
                Some(directory) => broker.log_directories.contains(&directory),
            };
            !broker.fenced && has_directory && self.has_endpoint(id)
        };

        partition
            .replicas
            .iter()
            .filter(|id| !is_online(**id))
            .map(|id| id.0)
            .collect()
    }

    /// Finds a hosted partition by topic name.
    pub(crate) fn partition(
        &self,
        topic: &str,
        index: PartitionIndex,
    ) -> Result<Arc<Partition>, ErrorCode> {
        match self
            .broker
            .replicas
            .topic(topic)
            .and_then(|topic| topic.partition(index).cloned())
        {
            Some(partition) => Ok(partition),
            None => Err(self.why_not_hosted(self.image.topic(topic), index)),
        }
    }

    /// Finds a hosted topic by its id. A new topic is hosted before it is in the image, where the ACLs find its name.
    /// With an authorizer it is unknown until then.
    pub(crate) fn hosted_by_id(&self, id: TopicId) -> Option<Arc<HostedTopic>> {
        if self.access.is_some() && self.image.topic_by_id(id).is_none() {
            return None;
        }

        self.broker.replicas.topic_by_id(id)
    }

    /// Finds a hosted partition by topic id.
    pub(crate) fn partition_by_id(
        &self,
        id: TopicId,
        index: PartitionIndex,
    ) -> Result<Arc<Partition>, ErrorCode> {
        match self
            .hosted_by_id(id)
            .and_then(|topic| topic.partition(index).cloned())
        {
            Some(partition) => Ok(partition),
            None => match self.image.topic_by_id(id) {
                Some(topic) => Err(self.why_not_hosted(Some(topic), index)),
                None => Err(ErrorCode::UnknownTopicId),
            },
        }
    }

    fn why_not_hosted(&self, topic: Option<&Arc<TopicImage>>, index: PartitionIndex) -> ErrorCode {
        let Some((topic, partition)) =
            topic.and_then(|topic| Some((topic, topic.partition(index)?)))
        else {
            return ErrorCode::UnknownTopicOrPartition;
        };

        let belongs_here = partition.replicas.contains(&self.broker.node_id);
        if belongs_here && !self.broker.replicas.is_opening(topic.name.as_str(), index) {
            return ErrorCode::KafkaStorageError;
        }

        ErrorCode::NotLeaderOrFollower
    }

    /// Returns the client as other nodes learn of it.
    pub(crate) fn client(&self) -> ClientIdentity {
        client_identity(self.connection, self.header)
    }

    /// Returns the caller's details for the group coordinator.
    pub(crate) fn group_request_info(&self) -> RequestInfo {
        RequestInfo {
            client_id: self.header.client_id.clone().unwrap_or_default(),
            client_address: self.connection.peer_address().ip(),
            api_version: self.header.api_version,
            visible_topics: self
                .access
                .as_ref()
                .map(|it| it.visible_topics(&self.broker.image))
                .unwrap_or_default(),
        }
    }

    /// Whether both the cluster and this broker have enabled consumer groups (KIP-848).
    pub(crate) fn serves_consumer_groups(&self) -> bool {
        self.image.feature_level(GROUP_VERSION) > Some(0) && self.has_rebalance_protocol("consumer")
    }

    /// Whether both the cluster and this broker have enabled streams groups (KIP-1071).
    pub(crate) fn serves_streams_groups(&self) -> bool {
        has_streams_groups(&self.image) && self.has_rebalance_protocol("streams")
    }

    fn has_rebalance_protocol(&self, protocol: &str) -> bool {
        self.broker
            .static_config
            .group_coordinator_rebalance_protocols
            .iter()
            .any(|it| it.eq_ignore_ascii_case(protocol))
    }

    /// Stores the client library's name and version for logs and metrics (KIP-511).
    pub(crate) fn remember_client_software(&self, name: &str, version: &str) {
        self.connection.set_client_software(name, version);
        tracing::debug!(
            connection = self.connection.id(),
            name,
            version,
            "client software"
        );
    }
}

/// The client that has sent a request over a connection.
pub(crate) fn client_identity(connection: &Connection, header: &RequestHeader) -> ClientIdentity {
    ClientIdentity {
        principal: connection.session().principal().clone(),
        address: connection.peer_address().ip(),
        client_id: header.client_id.clone(),
        knows_quota_errors: match ApiKey::from_code(header.api_key) {
            Some(ApiKey::CreateTopics) => header.api_version >= 6,
            Some(ApiKey::DeleteTopics) => header.api_version >= 5,
            Some(ApiKey::CreatePartitions) => header.api_version >= 3,
            // The client of a topic that is created on first use just asks again.
            _ => true,
        },
    }
}
