//! A Kafka client for command-line tools.
//!
//! It speaks with Dohle and with Apache Kafka in KRaft mode, and takes the properties of the Java client, so that files for
//! `--command-config` work unchanged, including those for TLS and SASL. A tool does one thing at a time: a call takes `&mut self`,
//! and only a producer has several requests under way. Brokers are asked again after errors that pass, until `default.api.timeout.ms`, as the
//! Java client does.

mod bearer;
mod cluster;
mod connection;
mod credentials;
mod errors;
mod fetcher;
mod jaas_file;
mod leaders;
mod login;
mod membership;
mod offsets;
mod periods;
mod producer;
mod properties;
mod security;
#[cfg(test)]
mod tests;
mod tls_properties;

pub use cluster::{Cluster, CoordinatorKind, Endpoint, Node, Route};
pub use connection::Connection;
pub use credentials::new_credential;
pub use dohle_security::scram::ScramHash;
pub use errors::{ClientError, exception_name, exception_of};
pub use fetcher::{Fetcher, PartitionName, Position, Received, Start};
pub use leaders::{Outcomes, ask_leaders, by_topic};
pub use membership::Membership;
pub use offsets::{end_offsets, list_offsets, offsets_from, start_offsets};
pub use periods::duration_ms;
pub use producer::{Delivery, NewRecord, Producer};
pub use properties::{Properties, PropertyError};
