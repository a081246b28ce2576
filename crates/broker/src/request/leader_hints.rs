//! Directs clients to the current leader if they used the wrong broker or an old leader epoch (KIP-951).

use dohle_metadata::{Image, TopicImage};
use dohle_model::PartitionIndex;
use dohle_protocol::NodeEndpoint;

use crate::request::context::ClientListener;
use crate::state::BrokerState;

/// The leaders named in a response, with each endpoint only once.
#[derive(Debug)]
pub(crate) struct LeaderHints<'a> {
    broker: &'a BrokerState,
    listener: &'a ClientListener,
    image: &'a Image,
    endpoints: Vec<NodeEndpoint>,
}

impl<'a> LeaderHints<'a> {
    /// Creates the hints for a response from `broker` to a client of `listener`.
    pub(crate) fn new(
        broker: &'a BrokerState,
        listener: &'a ClientListener,
        image: &'a Image,
    ) -> Self {
        Self {
            broker,
            listener,
            image,
            endpoints: Vec::new(),
        }
    }

    /// Returns the leader (-1 for none) and leader epoch of a partition, or `None` if the partition is unknown.
    pub(crate) fn of(&mut self, topic: &TopicImage, index: PartitionIndex) -> Option<(i32, i32)> {
        let partition = topic.partition(index)?;
        let leader_epoch = partition.leader_epoch.0;
        let Some(leader) = partition.leader else {
            return Some((-1, leader_epoch));
        };

        if self
            .endpoints
            .iter()
            .all(|endpoint| endpoint.node_id != leader.0)
            && let Some(broker) = self.image.broker(leader).filter(|broker| !broker.fenced)
            && let Some((host, port)) = self.listener.endpoint_of(self.broker, broker)
        {
            let rack = broker.rack.clone();
            self.endpoints.push(NodeEndpoint {
                node_id: leader.0,
                host,
                port: i32::from(port),
                rack,
            });
        }

        Some((leader.0, leader_epoch))
    }

    /// Returns the endpoints of the named leaders.
    pub(crate) fn endpoints(&self) -> &[NodeEndpoint] {
        &self.endpoints
    }
}
