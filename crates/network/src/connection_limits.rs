//! Limits on the number of connections and on what each may use.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

/// The limits of a server, with the properties that they come from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectionLimits {
    /// Maximum number of open connections. Further ones wait to be accepted until another closes (`max.connections`).
    pub connections_max: usize,
    /// The listener for other brokers (`inter.broker.listener.name`), if clients use a different one. Its connections
    /// are accepted even above `connections_max` and the rate limit. Above `connections_max`, the connection of
    /// another listener that has been idle the longest is then closed.
    pub inter_broker_listener: Option<String>,
    /// New connections per second. Further ones wait to be accepted
    /// (`max.connection.creation.rate`). `None` for no limit.
    pub connection_creation_rate_max: Option<u32>,
    /// Maximum number of open connections per address. Further ones are closed (`max.connections.per.ip`).
    pub connections_per_ip_max: usize,
    /// Listeners with their own limits, by name in `listeners`.
    pub listeners: BTreeMap<String, ListenerLimits>,
    /// Addresses with their own limit (`max.connections.per.ip.overrides`, with host names resolved).
    pub connections_per_ip_overrides: BTreeMap<IpAddr, usize>,
    /// How long a connection without a pending request may stay idle (`connections.max.idle.ms`). `None` for no limit.
    pub idle_max: Option<Duration>,
    /// The maximum frame size, without the prefix (`socket.request.max.bytes`).
    pub request_size_max_bytes: usize,
    /// Memory for requests that are being read or processed, across all connections (`queued.max.request.bytes`).
    /// `None` for no limit. A request is read while any of it is left, so one request can exceed the limit.
    pub queued_request_bytes_max: Option<usize>,
    /// The budgets of a node whose memory is limited. `None` for no limit.
    pub memory: Option<ConnectionMemory>,
    /// Memory for responses that peers have not read, across all connections. Above this limit, connections with large
    /// responses are closed if the peer has read nothing for ten seconds; above twice the limit, immediately. On a
    /// node whose memory is limited, both happen at twice these sizes, and requests that may have large responses
    /// wait from then on.
    pub unsent_response_bytes_max: usize,
    /// Memory for incomplete requests, across all connections. Above this limit, connections with large incomplete
    /// requests are closed if the peer has been sending for ten seconds, and slowly; above twice the limit, after one
    /// second; above four times the limit, regardless of speed.
    pub unfinished_request_bytes_max: usize,
}

/// The memory for all connections of a node whose memory is limited, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionMemory {
    /// The memory for requests until their records are dropped. Above it, producers wait in line.
    pub requests_bytes: usize,
    /// The memory for the incomplete requests of connections that make no progress. Above it, they keep their part of
    /// `requests_bytes`.
    pub paused_requests_bytes: usize,
    /// The memory for requests other than Produce while `requests_bytes` is used up. Above it, they wait, too.
    pub urgent_requests_bytes: usize,
    /// The memory for requests that wait for their response. Above it, the requests of a connection no longer overlap.
    pub pending_requests_bytes: usize,
    /// The memory for the buffers of sockets, beyond the minimum size that each one gets.
    pub sockets_bytes: usize,
}

/// The default limit for unsent responses, which is more than they ever need if peers read them. Records do not count:
/// they stay in their files.
const UNSENT_RESPONSE_BYTES_MAX: usize = 256 * 1024 * 1024;

/// The default limit for incomplete requests, which is more than the large batches in transit at any one time need.
const UNFINISHED_REQUEST_BYTES_MAX: usize = 512 * 1024 * 1024;

impl Default for ConnectionLimits {
    /// Kafka's defaults.
    fn default() -> Self {
        Self {
            connections_max: i32::MAX as usize,
            inter_broker_listener: None,
            connection_creation_rate_max: None,
            listeners: BTreeMap::new(),
            connections_per_ip_max: i32::MAX as usize,
            connections_per_ip_overrides: BTreeMap::new(),
            idle_max: Some(Duration::from_secs(600)),
            request_size_max_bytes: 104_857_600,
            queued_request_bytes_max: None,
            memory: None,
            unsent_response_bytes_max: UNSENT_RESPONSE_BYTES_MAX,
            unfinished_request_bytes_max: UNFINISHED_REQUEST_BYTES_MAX,
        }
    }
}

impl ConnectionLimits {
    /// The maximum number of connections for an address.
    #[must_use]
    pub fn connections_of(&self, address: IpAddr) -> usize {
        self.connections_per_ip_overrides
            .get(&address)
            .copied()
            .unwrap_or(self.connections_per_ip_max)
    }

    /// The limits specific to a listener.
    #[must_use]
    pub fn of_listener(&self, name: &str) -> ListenerLimits {
        self.listeners.get(name).copied().unwrap_or_default()
    }
}

/// Limits of one listener, in addition to those of the server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ListenerLimits {
    /// Maximum number of open connections of this listener (`listener.name.NAME.max.connections`). `None` if only
    /// the server's limit applies.
    pub connections_max: Option<usize>,
    /// New connections of this listener per second (`listener.name.NAME.max.connection.creation.rate`). `None` if only
    /// the server's limit applies.
    pub connection_creation_rate_max: Option<u32>,
}
