//! Connections to other nodes, and what they reveal about nodes that are gone.

mod connection_pool;
pub(crate) mod controller_connections;
pub(crate) mod dialer;
mod envelope;
pub(crate) mod gathered_calls;
mod idle_connections;
mod kafka_controllers;
pub(crate) mod login;
pub(crate) mod lost_brokers;
pub(crate) mod node_security;
pub(crate) mod peers;
pub(crate) mod reachable_brokers;
pub(crate) mod replica_connections;
mod setup_timeouts;
pub(crate) mod suspected_brokers;
#[cfg(test)]
mod tests;
