//! Reasons why a record cannot be replayed.

use dohle_model::{BrokerId, PartitionIndex, TopicId};

/// A record that this node cannot apply. The node must stop, because its view of the cluster would differ
/// from that of the other nodes.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReplayError {
    /// The record belongs to a feature that this release does not support.
    #[error("metadata record {record} belongs to {feature}, which this release does not support")]
    NotServed {
        /// The record's name in Kafka.
        record: &'static str,
        /// The feature.
        feature: &'static str,
    },
    /// This release does not support the feature, or not at this level.
    #[error("feature {feature} is finalized at level {level}, which this release does not support")]
    FeatureLevel {
        /// The feature.
        feature: String,
        /// The level.
        level: i16,
    },
    /// Dohle's own record is in a cluster whose nodes may not know it.
    #[error("a metadata record of Dohle needs a level of dohle.version that is not finalized")]
    DohleVersion,
    /// The record contains configuration for an unsupported resource.
    #[error("configuration of a resource of type {resource_type} named '{name}' is not supported")]
    ConfigResource {
        /// Kafka's code for the resource type.
        resource_type: i8,
        /// The resource's name.
        name: String,
    },
    /// The record changes a broker that is not registered, or not with this epoch.
    #[error("broker {broker} is not registered with epoch {epoch}")]
    UnknownRegistration {
        /// The broker.
        broker: BrokerId,
        /// The epoch in the record.
        epoch: i64,
    },
    /// The epoch of the registration has already been assigned to an earlier one.
    #[error("broker {broker} registers with epoch {epoch}, but the next free epoch is {next}")]
    BrokerEpochUsed {
        /// The broker.
        broker: BrokerId,
        /// The epoch in the record.
        epoch: i64,
        /// The lowest free epoch.
        next: i64,
    },
    /// A topic with this name or id already exists.
    #[error("topic {name} with id {id} already exists")]
    TopicExists {
        /// The name.
        name: String,
        /// The id.
        id: TopicId,
    },
    /// The record changes a topic that does not exist.
    #[error("no topic has the id {0}")]
    UnknownTopic(TopicId),
    /// The record changes the configuration of a topic that does not exist.
    #[error("no topic is named {0}")]
    UnknownTopicName(String),
    /// The record changes a partition that does not exist.
    #[error("topic {topic} has no partition {partition}")]
    UnknownPartition {
        /// The topic.
        topic: TopicId,
        /// The partition.
        partition: PartitionIndex,
    },
    /// The record would make a partition invalid.
    #[error("partition {partition} of topic {topic}: {reason}")]
    ImpossiblePartition {
        /// The topic.
        topic: TopicId,
        /// The partition.
        partition: PartitionIndex,
        /// The error.
        reason: &'static str,
    },
    /// Some producer ids of the block have already been allocated.
    #[error("the record sets the next producer id to {said}, but it is already {next}")]
    ProducerIdsUsed {
        /// The next producer id according to the record.
        said: i64,
        /// The first free producer id.
        next: i64,
    },
    /// A field has an invalid value.
    #[error("metadata record {record} has an invalid {field}")]
    ImpossibleField {
        /// The record's name in Kafka.
        record: &'static str,
        /// The field's name in Kafka.
        field: &'static str,
    },
}
