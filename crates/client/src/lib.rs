//! A Kafka client for the command-line tools, the console and the schema registry.
//!
//! It speaks with Dohle and with Apache Kafka in KRaft mode, and takes the properties of the Java client, so that files
//! for `--command-config` work unchanged, including those for TLS and SASL.
//!
//! # The main types
//! - [`Properties`] holds the settings of a client, from files and command lines.
//! - [`Cluster`] knows the nodes, and keeps [`Connection`]s to them. Its clones share these, and their operations run
//!   side by side.
//! - [`Admin`] has a typed call for each administrative operation. Its module, [`admin`], also derives the findings
//!   that `dohle status` and the console show.
//! - [`Producer`], [`Consumer`] and [`ShareConsumer`] write and read records. [`TopicReader`] reads the batches of a
//!   topic at any offsets, without a group.
//! - [`ClientError`] says why a call has failed, under the name of the Java client's exception.
//!
//! # The way of a call
//! 1. A call of [`Admin`] begins an [operation](Cluster::operation), which may take until `default.api.timeout.ms`.
//! 2. If the call is about partitions or groups, `leaders` or `coordinators` finds the node for each of them, and
//!    `scatter` sends each node one request.
//! 3. [`Cluster`] takes an idle connection for the request's [`Route`], or opens one, with TLS and a login if the
//!    properties ask for them. The request has the connection to itself, so a slow one delays no other.
//! 4. The [`Connection`] sends the request in the highest version that both sides speak.
//! 5. After a transient error, the request is retried until the operation's time is over, as in the Java client.
//!
//! # What this crate may not do
//! It prints nothing: warnings go to a function that the caller passes in. It reaches brokers only as any other client
//! does, and `dohle-broker` does not depend on it.

pub mod admin;
mod bearer;
mod catalog;
mod cluster;
mod connection;
mod consumer;
mod coordinators;
mod credentials;
mod errors;
mod fetcher;
mod jaas_file;
mod leaders;
mod login;
mod membership;
mod offsets;
mod producer;
mod properties;
mod scatter;
#[cfg(test)]
mod scripted_broker;
mod security;
mod share_consumer;
mod stream_security;
#[cfg(test)]
mod tests;
mod tls_properties;

pub use admin::Admin;
pub use catalog::{ClientKind, warning_without_group};
pub use cluster::{Cluster, CoordinatorKind, Endpoint, Node, Route};
pub use connection::Connection;
pub use consumer::{Consumer, ConsumerError, ReadOutcome, Sink, Subscription};
pub use credentials::new_credential;
pub use dohle_security::scram::ScramHash;
pub use errors::{ClientError, exception_name, exception_of};
pub use fetcher::{
    ConsumerRecord, FetchPosition, FetchedBatch, FetchedPartition, Fetcher, IsolationLevel,
    PartitionName, Position, Start, TopicReader, TransactionOutcome,
};
pub use leaders::by_topic;
pub use producer::{
    Delivery, ProduceError, Producer, ProducerRecord, RecordMetadata, produce_record,
};
pub use properties::{Properties, PropertyError};
pub use share_consumer::{AcknowledgeType, AcquiredRecord, ShareConsumer};
pub use stream_security::StreamSecurity;
