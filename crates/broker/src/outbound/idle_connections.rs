//! The connections to other brokers that have no request at the moment.
//!
//! A process that dies with its machine or its network closes no connection, and its successor may have another
//! address, as a pod does. A request on such a connection would wait until its deadline. So a connection serves only
//! the registration that it was opened to.

use std::collections::BTreeMap;

use dohle_model::{BrokerEpoch, BrokerId};
use dohle_network::Client;

/// What a connection is for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Target {
    pub(crate) broker: BrokerId,
    pub(crate) lane: usize,
    /// The epoch of the broker's registration when the request began. `None` if it had none.
    pub(crate) epoch: Option<BrokerEpoch>,
}

#[derive(Debug)]
struct IdleConnection {
    client: Client,
    epoch: Option<BrokerEpoch>,
}

/// The idle connections, by broker and lane.
#[derive(Debug, Default)]
pub(crate) struct IdleConnections(BTreeMap<(BrokerId, usize), Vec<IdleConnection>>);

impl IdleConnections {
    /// Takes out a connection to `target`, and closes those to other registrations of its broker in that lane.
    pub(crate) fn take(&mut self, target: Target) -> Option<Client> {
        let idle = self.0.get_mut(&(target.broker, target.lane))?;
        idle.retain(|connection| {
            connection.epoch == target.epoch && !connection.client.has_ended()
        });
        idle.pop().map(|connection| connection.client)
    }

    /// Keeps a connection for the next request.
    pub(crate) fn put(&mut self, target: Target, client: Client) {
        self.0
            .entry((target.broker, target.lane))
            .or_default()
            .push(IdleConnection {
                client,
                epoch: target.epoch,
            });
    }

    /// Keeps a connection that no request waits for any more, unless there is one already.
    pub(crate) fn offer(&mut self, target: Target, client: Client) {
        let kept = self.take(target).unwrap_or(client);
        self.put(target, kept);
    }
}
