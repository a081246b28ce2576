//! The records of `__consumer_offsets` that consumer groups use: types 3 to 8, and 16.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use dohle_coordinator_runtime::ReplayError;
use dohle_protocol::records::group::consumer_group_current_member_assignment_value::TopicPartitions;
use dohle_protocol::records::group::consumer_group_target_assignment_member_value::TopicPartition;
use dohle_protocol::records::group::{
    ConsumerGroupCurrentMemberAssignmentKey as CurrentAssignmentKey,
    ConsumerGroupCurrentMemberAssignmentValue as CurrentAssignmentValue,
    ConsumerGroupMemberMetadataKey as MemberKey, ConsumerGroupMemberMetadataValue,
    ConsumerGroupMetadataKey as EpochKey, ConsumerGroupMetadataValue as EpochValue,
    ConsumerGroupPartitionMetadataKey as PartitionMetadataKey,
    ConsumerGroupRegularExpressionKey as RegularExpressionKey, ConsumerGroupRegularExpressionValue,
    ConsumerGroupTargetAssignmentMemberKey as TargetKey,
    ConsumerGroupTargetAssignmentMemberValue as TargetValue,
    ConsumerGroupTargetAssignmentMetadataKey as TargetMetadataKey,
    ConsumerGroupTargetAssignmentMetadataValue as TargetMetadataValue,
};
use dohle_protocol::{Message as _, Reader, Writer};

use super::reconciliation::{CurrentAssignment, MemberState};
use crate::modern::epochs::{AssignmentEpoch, GroupEpoch};
use crate::modern::partitions::{Partition, Partitions, by_topic, of_topic};
use crate::modern::records::{read, write};
use crate::modern::subscriptions::sorted;

/// A member's description of itself. The names of its topics are sorted and distinct.
pub(crate) type Member = ConsumerGroupMemberMetadataValue;

/// The sorted names of the topics that match a regular expression.
pub(crate) type ResolvedRegex = ConsumerGroupRegularExpressionValue;

/// A record without the id of its group. `None` is a tombstone.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum ConsumerRecord {
    /// The epoch of the group. Its tombstone ends the group.
    Epoch(Option<GroupEpoch>),
    /// Kafka 4.0 stored the topics instead of their hash. The value is never read, and only the tombstone is written.
    PartitionMetadata,
    Member(Arc<str>, Option<Arc<Member>>),
    TargetAssignmentMetadata(Option<AssignmentEpoch>),
    TargetAssignment(Arc<str>, Option<Arc<Partitions>>),
    CurrentAssignment(Arc<str>, Option<Arc<CurrentAssignment>>),
    RegularExpression(Arc<str>, Option<Arc<ResolvedRegex>>),
}

impl ConsumerRecord {
    pub(crate) fn is_tombstone(&self) -> bool {
        matches!(
            self,
            Self::Epoch(None)
                | Self::PartitionMetadata
                | Self::Member(_, None)
                | Self::TargetAssignmentMetadata(None)
                | Self::TargetAssignment(_, None)
                | Self::CurrentAssignment(_, None)
                | Self::RegularExpression(_, None)
        )
    }

    /// Writes the key and the value. Returns `false` for a tombstone.
    pub(crate) fn encode(&self, group_id: &str, key: &mut Writer, value: &mut Writer) -> bool {
        let (kind, name, has_value) = match self {
            Self::Epoch(epoch) => {
                let stored = epoch.as_ref().map(|epoch| EpochValue {
                    epoch: epoch.number,
                    metadata_hash: epoch.metadata_hash,
                });
                (EpochKey::TYPE, None, write(stored.as_ref(), value))
            }
            Self::PartitionMetadata => (PartitionMetadataKey::TYPE, None, false),
            Self::Member(id, member) => {
                (MemberKey::TYPE, Some(id), write(member.as_deref(), value))
            }
            Self::TargetAssignmentMetadata(epoch) => {
                let stored = epoch.map(|epoch| TargetMetadataValue {
                    assignment_epoch: epoch.number,
                    assignment_timestamp: epoch.timestamp_ms,
                });
                (TargetMetadataKey::TYPE, None, write(stored.as_ref(), value))
            }
            Self::TargetAssignment(id, target) => (
                TargetKey::TYPE,
                Some(id),
                write(target.as_deref().map(target_value).as_ref(), value),
            ),
            Self::CurrentAssignment(id, current) => (
                CurrentAssignmentKey::TYPE,
                Some(id),
                write(
                    current.as_deref().map(current_assignment_value).as_ref(),
                    value,
                ),
            ),
            Self::RegularExpression(pattern, matches) => (
                RegularExpressionKey::TYPE,
                Some(pattern),
                write(matches.as_deref(), value),
            ),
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
                    ..GroupEpoch::INITIAL
                };
                (
                    EpochKey::decode(key, 0)?.group_id,
                    Self::Epoch(read(value)?.map(epoch)),
                )
            }
            PartitionMetadataKey::TYPE => (
                PartitionMetadataKey::decode(key, 0)?.group_id,
                Self::PartitionMetadata,
            ),
            MemberKey::TYPE => {
                let key = MemberKey::decode(key, 0)?;
                (
                    key.group_id,
                    Self::Member(key.member_id.into(), read(value)?.map(member_of)),
                )
            }
            TargetMetadataKey::TYPE => {
                let epoch = |value: TargetMetadataValue| AssignmentEpoch {
                    number: value.assignment_epoch,
                    timestamp_ms: value.assignment_timestamp,
                };
                (
                    TargetMetadataKey::decode(key, 0)?.group_id,
                    Self::TargetAssignmentMetadata(read(value)?.map(epoch)),
                )
            }
            TargetKey::TYPE => {
                let key = TargetKey::decode(key, 0)?;
                (
                    key.group_id,
                    Self::TargetAssignment(key.member_id.into(), read(value)?.map(target_of)),
                )
            }
            CurrentAssignmentKey::TYPE => {
                let key = CurrentAssignmentKey::decode(key, 0)?;
                (
                    key.group_id,
                    Self::CurrentAssignment(
                        key.member_id.into(),
                        read(value)?.map(current_assignment_of),
                    ),
                )
            }
            RegularExpressionKey::TYPE => {
                let key = RegularExpressionKey::decode(key, 0)?;
                let matches = |value: ResolvedRegex| {
                    Arc::new(ResolvedRegex {
                        topics: sorted(value.topics),
                        ..value
                    })
                };
                (
                    key.group_id,
                    Self::RegularExpression(
                        key.regular_expression.into(),
                        read(value)?.map(matches),
                    ),
                )
            }
            kind => return Err(ReplayError::UnknownType(kind)),
        })
    }
}

fn member_of(mut member: Member) -> Arc<Member> {
    member.subscribed_topic_names = sorted(member.subscribed_topic_names);

    // A member must not keep the whole buffer of the load alive.
    for protocol in member
        .classic_member_metadata
        .iter_mut()
        .flat_map(|classic| &mut classic.supported_protocols)
    {
        protocol.metadata = Bytes::copy_from_slice(&protocol.metadata);
    }

    Arc::new(member)
}

fn target_value(target: &Partitions) -> TargetValue {
    let topics = by_topic(target).map(|(topic_id, partitions)| TopicPartition {
        topic_id,
        partitions,
    });

    TargetValue {
        topic_partitions: topics.collect(),
    }
}

fn target_of(value: TargetValue) -> Arc<Partitions> {
    Arc::new(
        value
            .topic_partitions
            .iter()
            .flat_map(|topic| of_topic(topic.topic_id, &topic.partitions))
            .collect(),
    )
}

fn current_assignment_value(current: &CurrentAssignment) -> CurrentAssignmentValue {
    let topics = |held: &BTreeMap<Partition, i32>| {
        let mut epochs = held.values().copied();
        let topics = by_topic(held.keys()).map(|(topic_id, partitions)| TopicPartitions {
            topic_id,
            assignment_epochs: Some(epochs.by_ref().take(partitions.len()).collect()),
            partitions,
        });
        topics.collect()
    };

    CurrentAssignmentValue {
        member_epoch: current.epoch,
        previous_member_epoch: current.previous_epoch,
        state: current.state as i8,
        assigned_partitions: topics(&current.assigned),
        partitions_pending_revocation: topics(&current.pending_revocation),
    }
}

fn current_assignment_of(value: CurrentAssignmentValue) -> Arc<CurrentAssignment> {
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

    Arc::new(CurrentAssignment {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        state: match value.state {
            0 => MemberState::Stable,
            2 => MemberState::UnreleasedPartitions,
            // For an unknown state, this is the careful choice: no partition moves until the member has released it.
            _ => MemberState::UnrevokedPartitions,
        },
        assigned: held(&value.assigned_partitions),
        pending_revocation: held(&value.partitions_pending_revocation),
    })
}
