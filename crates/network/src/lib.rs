//! Listeners and connections: framing, response order, back-pressure, zero-copy send.
//!
//! # Main types
//! - [`Server`] accepts connections within its [`ConnectionLimits`], and starts one task for each.
//! - [`Service`] handles the frames, and is implemented by the broker. It sees a [`Connection`], and returns an
//!   [`Outcome`], which usually has a [`Response`] now or later.
//! - [`ByteStream`] and [`Acceptor`] hide the streams themselves: [`tcp`] is the live implementation, and [`simulated`]
//!   runs under a seed.
//! - [`Client`] is the other end, for nodes and tools. A [`Connector`] finds its address.
//!
//! # The way of a request
//! 1. The connection's task (`connection_task.rs`) waits for readability without owning a buffer. It then reads into
//!    one (`frame_buffer.rs`), after reserving the memory if that is limited (`request_memory.rs`).
//! 2. It passes the complete frames that have arrived to [`Service::call`], one after another. That is one *turn*.
//! 3. [`Service::end_turn`] processes what the frames have queued together.
//! 4. The task sends the responses that are ready, with as few system calls as possible (`output.rs`). Large regions
//!    of files go from the page cache to the socket, if the stream supports that.
//!
//! # Guarantees for every connection
//! - Responses are sent in the order of their requests.
//! - A request starts only when all earlier ones have been answered, unless the service allows it and all requests
//!   still pending to overlap. No turn begins while a response is unsent.
//! - The number and size of pending requests, the read-ahead, and the unsent responses are bounded.
//! - A misbehaving client costs one log line. Many of them cost no more than about one line per second.
//! - A peer that closes its sending side still gets the responses to its requests, as with Kafka. When the connection
//!   is broken, everything pending on its behalf is dropped at once.
//!
//! # What this crate may not do
//! A server interprets nothing after the size prefix except the API key and the version. They decide about overlapping
//! and about waiting for memory, and are counted. The crate knows nothing of topics, logs or the metadata, and does no
//! encryption: the crate `tls` wraps its streams.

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
