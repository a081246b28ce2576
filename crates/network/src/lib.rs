//! Listeners and connections: framing, response order, back-pressure, zero-copy send.
//!
//! One task serves each connection. It waits for readability without owning a buffer, takes all complete frames that
//! have arrived, passes each to the [`Service`], ends the turn (which processes what the frames have queued together),
//! and sends the responses in request order with as few system calls as possible.
//!
//! Guarantees for every connection:
//! - Responses are sent in the order of their requests.
//! - A request starts only when all earlier ones have been answered, unless the service allows it and all requests
//!   still pending to overlap. No frame is taken while a response is unsent.
//! - The number and size of pending requests, the read-ahead, and the unsent responses are bounded.
//! - A misbehaving client costs one log line. Many of them cost no more than about one line per second.
//! - A peer that closes its sending side still gets the responses to its requests, as with Kafka. When the connection
//!   is broken, everything pending on its behalf is dropped at once.
//!
//! The streams themselves are behind [`ByteStream`] and [`Acceptor`]: [`tcp`] is the live implementation,
//! [`simulated`] runs under a seed. A server interprets nothing after the size prefix except the API key and the
//! version, which decide about overlapping and are counted. [`Client`] is the other end, for nodes and tools, and a
//! [`Connector`] finds its address.

mod address_rates;
mod byte_stream;
mod client;
mod connection;
mod connection_control;
mod connection_limits;
mod connection_log;
mod connection_task;
mod connector;
mod creation_rate;
mod frame_buffer;
mod held_memory;
mod lookup;
mod output;
mod peer;
mod recent_events;
mod request_memory;
mod request_times;
mod response;
mod server;
mod server_monitor;
mod service;
pub mod simulated;
mod socket_memory;
pub mod tcp;
#[cfg(test)]
mod tests;

pub use byte_stream::{Acceptor, ByteStream, SocketBuffer, WriteHint};
pub use client::{
    CLIENT_SOFTWARE_NAME, Call, CallError, Client, ClientOptions, ClientResponse, Credentials,
    ExpectedNode, LoginError, PendingClientResponse, ResponseLimits,
};
pub use connection::Connection;
pub use connection_limits::{ConnectionLimits, ConnectionMemory, ListenerLimits};
pub use connection_task::RESPONSE_MEMORY_WAIT;
pub use connector::{Connect, ConnectError, Connector, is_name};
pub use lookup::look_up;
pub use peer::ClientSoftware;
pub use recent_events::{Occurrences, RecentEvents, shortened};
pub use request_times::{RequestKind, RequestStatistics};
pub use response::{CloseReason, LaterResponse, Outcome, Response, ResponseBuilder, ResponsePart};
pub use server::{ListenerOptions, LiveLimits, NetworkCounters, Server};
pub use server_monitor::{ConnectionDescription, FailedLogin, ServerMonitor};
pub use service::Service;
