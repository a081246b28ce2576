//! Newtypes for the integers in Kafka's protocol, so that an offset cannot be confused with an epoch.

use std::fmt;

use crate::{TopicName, Uuid};

macro_rules! integer_id {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }
    };
}

integer_id!(
    /// The id of a broker (`node.id`). Starts at 0.
    BrokerId(i32)
);
integer_id!(
    /// The index of a partition within its topic. Starts at 0.
    PartitionIndex(i32)
);
integer_id!(
    /// The position of a record in a partition. Starts at 0.
    Offset(i64)
);
integer_id!(
    /// The epoch of a leader, incremented with each new leader of a partition. Leaders write it to every batch they
    /// append (KIP-101).
    LeaderEpoch(i32)
);
integer_id!(
    /// The epoch of a partition, incremented with each change to a partition's leader or ISR.
    PartitionEpoch(i32)
);
integer_id!(
    /// Identifies a registration of a broker. Increases with every registration.
    BrokerEpoch(i64)
);
integer_id!(
    /// The id of an idempotent or transactional producer (KIP-98). Starts at 0.
    ProducerId(i64)
);
integer_id!(
    /// Fences earlier instances that use the same producer id (KIP-98).
    ProducerEpoch(i16)
);
integer_id!(
    /// The generation of a group, incremented with each completed join phase of a classic group.
    GenerationId(i32)
);

impl Offset {
    /// Returns the offset `count` records later.
    #[must_use]
    pub const fn plus(self, count: i64) -> Self {
        Self(self.0 + count)
    }
}

macro_rules! uuid_id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub Uuid);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }
    };
}

uuid_id!(
    /// The id of a topic. A topic that is deleted and created again gets a new id (KIP-516).
    TopicId
);
uuid_id!(
    /// The id of a log directory (`directory.id` in `meta.properties`, KIP-858).
    DirectoryId
);

impl DirectoryId {
    /// An unknown directory, chosen before directory ids were recorded (KIP-858).
    pub const MIGRATING: Self = Self(Uuid([0; 16]));
    /// Not assigned to a directory yet (KIP-858).
    pub const UNASSIGNED: Self = Self(Uuid([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]));
    /// An unknown directory that has been lost (KIP-858).
    pub const LOST: Self = Self(Uuid([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 2]));

    /// Whether this is one of the first hundred ids, which are never assigned to a directory.
    #[must_use]
    pub fn is_reserved(self) -> bool {
        u128::from_be_bytes(self.0.0) < 100
    }
}

/// A partition, identified by topic name and index.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartition {
    /// The topic's name.
    pub topic: TopicName,
    /// The partition's index.
    pub partition: PartitionIndex,
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}
