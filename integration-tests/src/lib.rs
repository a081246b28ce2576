//! The building blocks of the integration tests: broker processes, client processes, and an observer.
//!
//! Nothing here links the broker. It is started as a binary and accessed over sockets, just as users do. The scenarios
//! are in `tests/suite`, the programs that play them with other clients in `clients`.

pub mod access;
pub mod broker;
pub mod builds;
pub mod cache;
pub mod certificates;
pub mod checkout;
mod class_data;
pub mod cluster;
pub mod events;
pub mod families;
pub mod harness;
pub mod hosts;
pub mod interrupt;
pub mod java;
pub mod kafka_tools;
pub mod kdc;
pub mod log_file;
pub mod machines;
pub mod memory;
pub mod node_js;
pub mod nodes;
pub mod observer;
pub mod partitioners;
pub mod requirement;
pub mod scenarios;
pub mod secured_nodes;
pub mod sources;
pub mod store;
pub mod streams_copier;
pub mod tool_session;

pub use dohle_nodes::{ports, process, waiting};
