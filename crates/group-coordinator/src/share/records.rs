//! The records of `__consumer_offsets` that share groups use: types 10 to 15.

use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use dohle_coordinator_runtime::ReplayError;
use dohle_model::TopicId;
use dohle_protocol::records::group::share_group_current_member_assignment_value::TopicPartitions as AssignedTopic;
use dohle_protocol::records::group::share_group_state_partition_metadata_value::{
    TopicInfo, TopicPartitionsInfo,
};
use dohle_protocol::records::group::share_group_target_assignment_member_value::TopicPartition as TargetTopic;
use dohle_protocol::records::group::{
    ShareGroupCurrentMemberAssignmentKey as CurrentAssignmentKey,
    ShareGroupCurrentMemberAssignmentValue as CurrentAssignmentValue,
    ShareGroupMemberMetadataKey as MemberKey, ShareGroupMemberMetadataValue,
    ShareGroupMetadataKey as EpochKey, ShareGroupMetadataValue as EpochValue,
    ShareGroupStatePartitionMetadataKey as StatePartitionsKey,
    ShareGroupStatePartitionMetadataValue as StatePartitionsValue,
    ShareGroupTargetAssignmentMemberKey as TargetKey,
    ShareGroupTargetAssignmentMemberValue as TargetValue,
    ShareGroupTargetAssignmentMetadataKey as TargetMetadataKey,
    ShareGroupTargetAssignmentMetadataValue as TargetMetadataValue,
};
use dohle_protocol::{Message as _, Reader, Writer};

use super::state_partitions::{StatePartitions, TopicPartitions, Topics};
use crate::modern::epochs::{AssignmentEpoch, GroupEpoch};
use crate::modern::partitions::{Partitions, by_topic, of_topic};
use crate::modern::records::{read, write};
use crate::modern::subscriptions::sorted;

/// The only state that a member of a share group has.
const STABLE: i8 = 0;

/// A member's description of itself. The names of its topics are sorted and distinct.
pub(crate) type Member = ShareGroupMemberMetadataValue;

/// The epoch that a member has reached, and its partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CurrentAssignment {
    pub(crate) epoch: i32,
    /// The epoch that the member still uses if the last response was lost.
    pub(crate) previous_epoch: i32,
    pub(crate) assigned: Partitions,
}

/// A record without the id of its group. `None` is a tombstone.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum ShareRecord {
    /// The epoch of the group. Its tombstone ends the group.
    Epoch(Option<GroupEpoch>),
    Member(Arc<str>, Option<Arc<Member>>),
    TargetAssignmentMetadata(Option<AssignmentEpoch>),
    TargetAssignment(Arc<str>, Option<Arc<Partitions>>),
    CurrentAssignment(Arc<str>, Option<Arc<CurrentAssignment>>),
    StatePartitions(Option<Arc<StatePartitions>>),
}

impl ShareRecord {
    /// The types of these records.
    pub(crate) const TYPES: RangeInclusive<i16> = MemberKey::TYPE..=StatePartitionsKey::TYPE;

    pub(crate) fn is_tombstone(&self) -> bool {
        matches!(
            self,
            Self::Epoch(None)
                | Self::Member(_, None)
                | Self::TargetAssignmentMetadata(None)
                | Self::TargetAssignment(_, None)
                | Self::CurrentAssignment(_, None)
                | Self::StatePartitions(None)
        )
    }

    /// Writes the key and the value. Returns `false` for a tombstone.
    pub(crate) fn encode(&self, group_id: &str, key: &mut Writer, value: &mut Writer) -> bool {
        let (kind, member_id, has_value) = match self {
            Self::Epoch(epoch) => {
                let stored = epoch.as_ref().map(|epoch| EpochValue {
                    epoch: epoch.number,
                    metadata_hash: epoch.metadata_hash,
                });
                (EpochKey::TYPE, None, write(stored.as_ref(), value))
            }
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
            Self::CurrentAssignment(id, current) => {
                let stored = current.as_deref().map(current_assignment_value);
                (
                    CurrentAssignmentKey::TYPE,
                    Some(id),
                    write(stored.as_ref(), value),
                )
            }
            Self::StatePartitions(partitions) => {
                let stored = partitions.as_deref().map(state_partitions_value);
                (
                    StatePartitionsKey::TYPE,
                    None,
                    write(stored.as_ref(), value),
                )
            }
        };

        key.int16(kind);
        key.string(group_id, false);
        if let Some(member_id) = member_id {
            key.string(member_id, false);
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
            StatePartitionsKey::TYPE => {
                let key = StatePartitionsKey::decode(key, 0)?;
                (
                    key.group_id,
                    Self::StatePartitions(read(value)?.map(state_partitions_of)),
                )
            }
            kind => return Err(ReplayError::UnknownType(kind)),
        })
    }
}

fn member_of(member: Member) -> Arc<Member> {
    Arc::new(Member {
        subscribed_topic_names: sorted(member.subscribed_topic_names),
        ..member
    })
}

fn target_value(target: &Partitions) -> TargetValue {
    let topics = by_topic(target).map(|(topic_id, partitions)| TargetTopic {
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
    let topics = by_topic(&current.assigned).map(|(topic_id, partitions)| AssignedTopic {
        topic_id,
        partitions,
    });

    CurrentAssignmentValue {
        member_epoch: current.epoch,
        previous_member_epoch: current.previous_epoch,
        state: STABLE,
        assigned_partitions: topics.collect(),
    }
}

fn current_assignment_of(value: CurrentAssignmentValue) -> Arc<CurrentAssignment> {
    let assigned = value
        .assigned_partitions
        .iter()
        .flat_map(|topic| of_topic(topic.topic_id, &topic.partitions));

    Arc::new(CurrentAssignment {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        assigned: assigned.collect(),
    })
}

fn state_partitions_value(state: &StatePartitions) -> StatePartitionsValue {
    let stored = |topics: &Topics| {
        let topics = topics.iter().map(|(id, topic)| TopicPartitionsInfo {
            topic_id: id.0,
            topic_name: topic.name.clone(),
            partitions: topic.partitions.iter().copied().collect(),
        });
        topics.collect()
    };

    let deleting = state.deleting.iter().map(|(id, name)| TopicInfo {
        topic_id: id.0,
        topic_name: name.clone(),
    });

    StatePartitionsValue {
        initializing_topics: stored(&state.initializing),
        initialized_topics: stored(&state.initialized),
        deleting_topics: deleting.collect(),
        awaited_topics: state.awaited.clone(),
    }
}

fn state_partitions_of(value: StatePartitionsValue) -> Arc<StatePartitions> {
    let topics = |stored: Vec<TopicPartitionsInfo>| {
        let topics = stored.into_iter().map(|stored| {
            let topic = TopicPartitions {
                name: stored.topic_name,
                partitions: stored.partitions.into_iter().collect(),
            };
            (TopicId(stored.topic_id), topic)
        });
        topics.collect()
    };

    Arc::new(StatePartitions {
        initializing: topics(value.initializing_topics),
        initialized: topics(value.initialized_topics),
        awaited: value.awaited_topics,
        deleting: value
            .deleting_topics
            .into_iter()
            .map(|topic| (TopicId(topic.topic_id), topic.topic_name))
            .collect(),
    })
}
