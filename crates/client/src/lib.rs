//! A Kafka client for command-line tools.
//!
//! It speaks with Dohle and with Apache Kafka in KRaft mode, and takes the properties of the Java client, so that files
//! for `--command-config` work unchanged, including those for TLS and SASL. Clones of a [`Cluster`] share its
//! connections, and their operations run side by side. Calls are retried after transient errors until
//! `default.api.timeout.ms`, as in the Java client.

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
mod periods;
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
pub use periods::duration_ms;
pub use producer::{
    Delivery, ProduceError, Producer, ProducerRecord, RecordMetadata, produce_record,
};
pub use properties::{Properties, PropertyError};
pub use share_consumer::{AcknowledgeType, AcquiredRecord, ShareConsumer};
pub use stream_security::StreamSecurity;
