//! The records of `__consumer_offsets` that streams groups use: types 17 to 23.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use dohle_coordinator_runtime::ReplayError;
use dohle_protocol::records::group::streams_group_current_member_assignment_value::TaskIds as AssignedTasks;
use dohle_protocol::records::group::streams_group_metadata_value::LastAssignmentConfig;
use dohle_protocol::records::group::streams_group_target_assignment_member_value::TaskIds as TargetTasks;
use dohle_protocol::records::group::{
    StreamsGroupCurrentMemberAssignmentKey as CurrentAssignmentKey,
    StreamsGroupCurrentMemberAssignmentValue as CurrentAssignmentValue,
    StreamsGroupMemberMetadataKey as MemberKey, StreamsGroupMemberMetadataValue,
    StreamsGroupMetadataKey as MetadataKey, StreamsGroupMetadataValue as MetadataValue,
    StreamsGroupTargetAssignmentMemberKey as TargetKey,
    StreamsGroupTargetAssignmentMemberValue as TargetValue,
    StreamsGroupTargetAssignmentMetadataKey as TargetMetadataKey,
    StreamsGroupTargetAssignmentMetadataValue as TargetMetadataValue,
    StreamsGroupTopologyKey as TopologyKey,
};
use dohle_protocol::{Message as _, Reader, Writer};

use super::reconciliation::{CurrentAssignment, MemberState};
use super::tasks::{TaskId, Tasks, TasksTuple, by_subtopology, of_subtopology};
use super::topology::Topology;
use crate::modern::epochs::{AssignmentEpoch, GroupEpoch};
use crate::modern::records::{read, write};

/// Stands for no topology epoch in a record.
const NO_TOPOLOGY_EPOCH: i32 = -1;

/// A member's description of itself. Its client tags are sorted by key.
pub(crate) type Member = StreamsGroupMemberMetadataValue;

/// The epoch of a group, and the facts whose change starts another one.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct GroupMetadata {
    pub(crate) epoch: GroupEpoch,
    /// The epoch of the topology, if all its topics existed with the right numbers of partitions.
    pub(crate) validated_topology_epoch: Option<i32>,
    /// The settings that the assignor receives, by Kafka's names.
    pub(crate) assignment_configs: BTreeMap<String, String>,
    /// The topology epochs whose description a plug-in of Kafka has stored, and has failed to store. They are only
    /// passed on.
    pub(crate) description_epochs: (i32, i32),
}

impl GroupMetadata {
    /// The metadata of a group without records.
    pub(crate) const INITIAL: Self = Self {
        epoch: GroupEpoch::INITIAL,
        validated_topology_epoch: None,
        assignment_configs: BTreeMap::new(),
        description_epochs: (NO_TOPOLOGY_EPOCH, NO_TOPOLOGY_EPOCH),
    };
}

/// A record without the id of its group. `None` is a tombstone.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum StreamsRecord {
    /// The epoch of the group and the facts that belong to it. Its tombstone ends the group.
    Metadata(Option<Arc<GroupMetadata>>),
    Topology(Option<Arc<Topology>>),
    Member(Arc<str>, Option<Arc<Member>>),
    TargetAssignmentMetadata(Option<AssignmentEpoch>),
    TargetAssignment(Arc<str>, Option<Arc<TasksTuple>>),
    CurrentAssignment(Arc<str>, Option<Arc<CurrentAssignment>>),
}

impl StreamsRecord {
    /// The types of these records.
    pub(crate) const TYPES: RangeInclusive<i16> = MetadataKey::TYPE..=TopologyKey::TYPE;

    pub(crate) fn is_tombstone(&self) -> bool {
        matches!(
            self,
            Self::Metadata(None)
                | Self::Topology(None)
                | Self::Member(_, None)
                | Self::TargetAssignmentMetadata(None)
                | Self::TargetAssignment(_, None)
                | Self::CurrentAssignment(_, None)
        )
    }

    /// Writes the key and the value. Returns `false` for a tombstone.
    pub(crate) fn encode(&self, group_id: &str, key: &mut Writer, value: &mut Writer) -> bool {
        let (kind, member_id, has_value) = match self {
            Self::Metadata(metadata) => (
                MetadataKey::TYPE,
                None,
                write(metadata.as_deref().map(metadata_value).as_ref(), value),
            ),
            Self::Topology(topology) => (
                TopologyKey::TYPE,
                None,
                write(topology.as_deref().map(Topology::to_record).as_ref(), value),
            ),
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
            MetadataKey::TYPE => (
                MetadataKey::decode(key, 0)?.group_id,
                Self::Metadata(read(value)?.map(metadata_of)),
            ),
            TopologyKey::TYPE => {
                let topology = read(value)?.map(Topology::from_record).map(Arc::new);
                (
                    TopologyKey::decode(key, 0)?.group_id,
                    Self::Topology(topology),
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
            kind => return Err(ReplayError::UnknownType(kind)),
        })
    }
}

fn metadata_value(metadata: &GroupMetadata) -> MetadataValue {
    let configs = metadata
        .assignment_configs
        .clone()
        .into_iter()
        .map(|(key, value)| LastAssignmentConfig { key, value });

    MetadataValue {
        epoch: metadata.epoch.number,
        metadata_hash: metadata.epoch.metadata_hash,
        validated_topology_epoch: metadata
            .validated_topology_epoch
            .unwrap_or(NO_TOPOLOGY_EPOCH),
        last_assignment_configs: Some(configs.collect()),
        stored_description_topology_epoch: metadata.description_epochs.0,
        failed_description_topology_epoch: metadata.description_epochs.1,
    }
}

fn metadata_of(value: MetadataValue) -> Arc<GroupMetadata> {
    Arc::new(GroupMetadata {
        epoch: GroupEpoch {
            number: value.epoch,
            metadata_hash: value.metadata_hash,
            ..GroupEpoch::INITIAL
        },
        validated_topology_epoch: Some(value.validated_topology_epoch)
            .filter(|epoch| *epoch != NO_TOPOLOGY_EPOCH),
        assignment_configs: value
            .last_assignment_configs
            .into_iter()
            .flatten()
            .map(|it| (it.key, it.value))
            .collect(),
        description_epochs: (
            value.stored_description_topology_epoch,
            value.failed_description_topology_epoch,
        ),
    })
}

fn member_of(mut member: Member) -> Arc<Member> {
    member
        .client_tags
        .sort_by(|one, other| one.key.cmp(&other.key));
    Arc::new(member)
}

fn target_value(target: &TasksTuple) -> TargetValue {
    let [active_tasks, standby_tasks, warmup_tasks] = target.roles().map(|tasks| {
        by_subtopology(tasks)
            .map(|(subtopology_id, partitions)| TargetTasks {
                subtopology_id,
                partitions,
            })
            .collect()
    });

    TargetValue {
        active_tasks,
        standby_tasks,
        warmup_tasks,
    }
}

fn target_of(value: TargetValue) -> Arc<TasksTuple> {
    let tasks = |stored: Vec<TargetTasks>| -> Tasks {
        stored
            .iter()
            .flat_map(|it| of_subtopology(&it.subtopology_id, &it.partitions))
            .collect()
    };

    Arc::new(
        [value.active_tasks, value.standby_tasks, value.warmup_tasks]
            .map(tasks)
            .into(),
    )
}

fn current_assignment_value(current: &CurrentAssignment) -> CurrentAssignmentValue {
    let stored = |tuple: &TasksTuple| {
        let mut roles = tuple.roles().map(|tasks| {
            let stored = |(subtopology_id, partitions)| AssignedTasks {
                subtopology_id,
                partitions,
                assignment_epochs: None,
            };
            by_subtopology(tasks).map(stored).collect::<Vec<_>>()
        });

        let mut epochs = tuple.active.iter().map(|task| current.active_since[task]);
        for active in &mut roles[0] {
            active.assignment_epochs =
                Some(epochs.by_ref().take(active.partitions.len()).collect());
        }

        roles
    };

    let [active_tasks, standby_tasks, warmup_tasks] = stored(&current.assigned);
    let [
        active_tasks_pending_revocation,
        standby_tasks_pending_revocation,
        warmup_tasks_pending_revocation,
    ] = stored(&current.pending_revocation);

    CurrentAssignmentValue {
        member_epoch: current.epoch,
        previous_member_epoch: current.previous_epoch,
        state: current.state as i8,
        active_tasks,
        standby_tasks,
        warmup_tasks,
        active_tasks_pending_revocation,
        standby_tasks_pending_revocation,
        warmup_tasks_pending_revocation,
    }
}

fn current_assignment_of(value: CurrentAssignmentValue) -> Arc<CurrentAssignment> {
    let mut active_since = BTreeMap::<TaskId, i32>::new();
    for stored in value
        .active_tasks
        .iter()
        .chain(&value.active_tasks_pending_revocation)
    {
        // Kafka 4.1 stores no such epochs.
        let epochs = stored
            .assignment_epochs
            .iter()
            .filter(|epochs| epochs.len() == stored.partitions.len())
            .flatten();
        let epochs = epochs.copied().chain(std::iter::repeat(value.member_epoch));
        active_since.extend(of_subtopology(&stored.subtopology_id, &stored.partitions).zip(epochs));
    }

    let tasks = |stored: Vec<AssignedTasks>| -> Tasks {
        stored
            .iter()
            .flat_map(|it| of_subtopology(&it.subtopology_id, &it.partitions))
            .collect()
    };

    let pending = [
        value.active_tasks_pending_revocation,
        value.standby_tasks_pending_revocation,
        value.warmup_tasks_pending_revocation,
    ];

    Arc::new(CurrentAssignment {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        state: match value.state {
            1 => MemberState::Stable,
            3 => MemberState::UnreleasedTasks,
            // This is also safe for the state of a later release: the member has to report its tasks before it moves
            // on.
            _ => MemberState::UnrevokedTasks,
        },
        assigned: [value.active_tasks, value.standby_tasks, value.warmup_tasks]
            .map(tasks)
            .into(),
        pending_revocation: pending.map(tasks).into(),
        active_since,
    })
}
