//! The records of `__consumer_offsets` that consumer groups use: types 3 to 8, and 16.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use dohle_coordinator_runtime::ReplayError;
use dohle_protocol::records::decode_versioned;
use dohle_protocol::records::group::consumer_group_current_member_assignment_value::TopicPartitions;
use dohle_protocol::records::group::consumer_group_target_assignment_member_value::TopicPartition;
use dohle_protocol::records::group::{
    ConsumerGroupCurrentMemberAssignmentKey as HoldingKey, ConsumerGroupCurrentMemberAssignmentValue as HoldingValue,
    ConsumerGroupMemberMetadataKey as MemberKey, ConsumerGroupMemberMetadataValue,
    ConsumerGroupMetadataKey as EpochKey, ConsumerGroupMetadataValue as EpochValue,
    ConsumerGroupPartitionMetadataKey as TopicListKey, ConsumerGroupRegularExpressionKey as PatternKey,
    ConsumerGroupRegularExpressionValue, ConsumerGroupTargetAssignmentMemberKey as TargetKey,
    ConsumerGroupTargetAssignmentMemberValue as TargetValue,
    ConsumerGroupTargetAssignmentMetadataKey as TargetEpochKey, ConsumerGroupTargetAssignmentMetadataValue,
};
use dohle_protocol::{DecodeError, Message, Reader, Writer};

use super::partitions::{Partition, Partitions, by_topic, of_topic};
use super::reconciliation::{Holding, Progress};

/// A member's description of itself. The names of its topics are sorted and distinct.
pub(crate) type Member = ConsumerGroupMemberMetadataValue;

/// The sorted names of the topics that match a regular expression.
pub(crate) type Matches = ConsumerGroupRegularExpressionValue;

/// The group epoch for which the target was computed, and when.
pub(crate) type TargetEpoch = ConsumerGroupTargetAssignmentMetadataValue;

/// The epoch of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct GroupEpoch {
    pub(crate) number: i32,
    /// The hash of the subscribed topics at the start of the epoch.
    pub(crate) metadata_hash: i64,
    /// Why the epoch began, and when, in milliseconds since 1970. Not stored in the log.
    pub(crate) cause: Option<(&'static str, i64)>,
}

/// A record without the id of its group. `None` is a tombstone.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum ConsumerRecord {
    /// Its tombstone ends the group.
    Epoch(Option<GroupEpoch>),
    /// Kafka 4.0 stored the topics instead of their hash. The value is never read, and only the tombstone is written.
    TopicList,
    Member(Arc<str>, Option<Arc<Member>>),
    TargetEpoch(Option<TargetEpoch>),
    Target(Arc<str>, Option<Arc<Partitions>>),
    Holding(Arc<str>, Option<Arc<Holding>>),
    Pattern(Arc<str>, Option<Arc<Matches>>),
}

impl ConsumerRecord {
    pub(crate) fn is_tombstone(&self) -> bool {
        matches!(
            self,
            Self::Epoch(None)
                | Self::TopicList
                | Self::Member(_, None)
                | Self::TargetEpoch(None)
                | Self::Target(_, None)
                | Self::Holding(_, None)
                | Self::Pattern(_, None)
        )
    }

    /// Writes the key and the value. Returns `false` for a tombstone.
    pub(crate) fn encode(&self, group_id: &str, key: &mut Writer, value: &mut Writer) -> bool {
        let (kind, name, has_value) = match self {
            Self::Epoch(epoch) => {
                let stored = epoch.map(|epoch| EpochValue { epoch: epoch.number, metadata_hash: epoch.metadata_hash });
                (EpochKey::TYPE, None, write(stored.as_ref(), value))
            }
            Self::TopicList => (TopicListKey::TYPE, None, false),
            Self::Member(id, member) => (MemberKey::TYPE, Some(id), write(member.as_deref(), value)),
            Self::TargetEpoch(epoch) => (TargetEpochKey::TYPE, None, write(epoch.as_ref(), value)),
            Self::Target(id, target) => {
                (TargetKey::TYPE, Some(id), write(target.as_deref().map(target_value).as_ref(), value))
            }
            Self::Holding(id, holding) => {
                (HoldingKey::TYPE, Some(id), write(holding.as_deref().map(holding_value).as_ref(), value))
            }
            Self::Pattern(pattern, matches) => (PatternKey::TYPE, Some(pattern), write(matches.as_deref(), value)),
        };
        key.int16(kind);
        key.string(group_id, false);
        if let Some(name) = name {
            key.string(name, false);
        }
        has_value
    }

    /// Decodes a record of the type `kind`, and the id of its group. `key` is positioned after the type.
    pub(crate) fn decode(
        kind: i16,
        key: &mut Reader<'_>,
        value: Option<&Bytes>,
    ) -> Result<(String, Self), ReplayError> {
        Ok(match kind {
            EpochKey::TYPE => {
                let epoch = |value: EpochValue| GroupEpoch {
                    number: value.epoch,
                    metadata_hash: value.metadata_hash,
                    cause: None,
                };
                (EpochKey::decode(key, 0)?.group_id, Self::Epoch(read(value)?.map(epoch)))
            }
            TopicListKey::TYPE => (TopicListKey::decode(key, 0)?.group_id, Self::TopicList),
            MemberKey::TYPE => {
                let key = MemberKey::decode(key, 0)?;
                (key.group_id, Self::Member(key.member_id.into(), read(value)?.map(member_of)))
            }
            TargetEpochKey::TYPE => (TargetEpochKey::decode(key, 0)?.group_id, Self::TargetEpoch(read(value)?)),
            TargetKey::TYPE => {
                let key = TargetKey::decode(key, 0)?;
                (key.group_id, Self::Target(key.member_id.into(), read(value)?.map(target_of)))
            }
            HoldingKey::TYPE => {
                let key = HoldingKey::decode(key, 0)?;
                (key.group_id, Self::Holding(key.member_id.into(), read(value)?.map(holding_of)))
            }
            PatternKey::TYPE => {
                let key = PatternKey::decode(key, 0)?;
                let matches = |value: Matches| Arc::new(Matches { topics: sorted(value.topics), ..value });
                (key.group_id, Self::Pattern(key.regular_expression.into(), read(value)?.map(matches)))
            }
            kind => return Err(ReplayError::UnknownType(kind)),
        })
    }
}

/// Sorts names and removes duplicates.
pub(crate) fn sorted(mut names: Vec<String>) -> Vec<String> {
    names.sort_unstable();
    names.dedup();
    names
}

fn write<M: Message>(message: Option<&M>, value: &mut Writer) -> bool {
    let Some(message) = message else { return false };
    value.int16(0);
    message.encode(value, 0);
    true
}

fn read<M: Message>(value: Option<&Bytes>) -> Result<Option<M>, DecodeError> {
    value.map(decode_versioned).transpose()
}

fn member_of(mut member: Member) -> Arc<Member> {
    member.subscribed_topic_names = sorted(member.subscribed_topic_names);
    // A member must not keep the whole buffer of the load alive.
    for protocol in member.classic_member_metadata.iter_mut().flat_map(|classic| &mut classic.supported_protocols) {
        protocol.metadata = Bytes::copy_from_slice(&protocol.metadata);
    }
    Arc::new(member)
}

fn target_value(target: &Partitions) -> TargetValue {
    let topics = by_topic(target).map(|(topic_id, partitions)| TopicPartition { topic_id, partitions });
    TargetValue { topic_partitions: topics.collect() }
}

fn target_of(value: TargetValue) -> Arc<Partitions> {
    Arc::new(value.topic_partitions.iter().flat_map(|topic| of_topic(topic.topic_id, &topic.partitions)).collect())
}

fn holding_value(holding: &Holding) -> HoldingValue {
    let topics = |held: &BTreeMap<Partition, i32>| {
        let mut epochs = held.values().copied();
        let topics = by_topic(held.keys()).map(|(topic_id, partitions)| TopicPartitions {
            topic_id,
            assignment_epochs: Some(epochs.by_ref().take(partitions.len()).collect()),
            partitions,
        });
        topics.collect()
    };
    HoldingValue {
        member_epoch: holding.epoch,
        previous_member_epoch: holding.previous_epoch,
        state: holding.progress as i8,
        assigned_partitions: topics(&holding.assigned),
        partitions_pending_revocation: topics(&holding.revoking),
    }
}

fn holding_of(value: HoldingValue) -> Arc<Holding> {
    let held = |topics: &[TopicPartitions]| {
        let mut held = BTreeMap::new();
        for topic in topics {
            // Records from before Kafka 4.3 have no epochs of partitions.
            let epochs = topic.assignment_epochs.iter().flatten().copied();
            let epochs = epochs.chain(std::iter::repeat(value.member_epoch.max(0)));
            held.extend(of_topic(topic.topic_id, &topic.partitions).zip(epochs));
        }
        held
    };
    Arc::new(Holding {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        progress: match value.state {
            0 => Progress::Stable,
            2 => Progress::Awaiting,
            // For an unknown state, this is the careful choice: no partition moves until the member has released it.
            _ => Progress::Revoking,
        },
        assigned: held(&value.assigned_partitions),
        revoking: held(&value.partitions_pending_revocation),
    })
}
