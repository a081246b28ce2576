//! The state of a share group: the latest record of each key.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use dohle_coordinator_runtime::footprint::{text_bytes, texts_bytes};
use dohle_protocol::ErrorCode;
use dohle_protocol::rebalances::RebalanceReason;
use rpds::RedBlackTreeMapSync as Map;

use super::records::{CurrentAssignment, Member, ShareRecord};
use super::state_partitions::StatePartitions;
use crate::cluster_view::{ClusterView, KnownTopic};
use crate::config::{GroupCoordinatorConfig, GroupSettings};
use crate::error::GroupError;
use crate::footprint::{
    PARTITION_BYTES, member_entry_bytes, optional_texts_bytes, partitions_bytes,
};
use crate::group::Group;
use crate::modern::draft::Draft;
use crate::modern::epochs::{AssignmentEpoch, GroupEpoch, JOIN_EPOCH};
use crate::modern::group::ModernGroup;
use crate::modern::partitions::{Partition, Partitions};
use crate::modern::records::replace;
use crate::modern::sessions::GroupSessions;
use crate::modern::subscriptions::NameCounts;
use crate::modern::target_assignment::TargetAssignment;
use crate::rebalances::Cause;
use crate::records::GroupRecord;

static NO_PARTITIONS: Partitions = Partitions::new();
static INITIAL_ASSIGNMENT: CurrentAssignment = CurrentAssignment {
    epoch: JOIN_EPOCH,
    previous_epoch: -1,
    assigned: Partitions::new(),
};

/// A share group. Clones share their memory. Records may arrive in any order, and with gaps that compaction has left.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ShareGroup {
    pub(crate) id: Arc<str>,
    pub(crate) epoch: GroupEpoch,
    pub(crate) members: Map<Arc<str>, Arc<Member>>,
    pub(crate) state_partitions: Arc<StatePartitions>,
    targets: TargetAssignment<Partitions>,
    current_assignments: Map<Arc<str>, Arc<CurrentAssignment>>,
    /// The topics that members subscribe to.
    topics: NameCounts,
}

/// The draft of a decision about a share group.
pub(crate) type ShareDraft<'a> = Draft<'a, ShareGroup>;

/// An estimate of the memory of what a member has reported about itself, in bytes.
pub(crate) fn details_bytes(member: &Member) -> usize {
    let names_bytes = text_bytes(&member.client_id) + text_bytes(&member.client_host);
    names_bytes
        + optional_texts_bytes([&member.rack_id])
        + texts_bytes(&member.subscribed_topic_names)
}

impl ModernGroup for ShareGroup {
    const TYPE: &'static str = "share";
    type Record = ShareRecord;
    type Assignment = Partitions;
    const ASSIGNED_BYTES: usize = PARTITION_BYTES;

    fn new(id: Arc<str>) -> Self {
        Self {
            id,
            epoch: GroupEpoch::INITIAL,
            members: Map::default(),
            state_partitions: Arc::default(),
            targets: TargetAssignment::new(),
            current_assignments: Map::default(),
            topics: NameCounts::default(),
        }
    }

    fn of(group: &Group) -> Option<&Self> {
        match group {
            Group::Share(group) => Some(group),
            Group::Classic(_) | Group::Consumer(_) | Group::Streams(_) => None,
        }
    }

    fn settings(cluster: &dyn ClusterView, id: &str) -> GroupSettings {
        cluster.share_group_settings(id)
    }

    fn size_max(config: &GroupCoordinatorConfig) -> usize {
        config.share_group_size_max
    }

    fn assigned_count(target: &Partitions) -> usize {
        target.len()
    }

    fn id(&self) -> &Arc<str> {
        &self.id
    }

    fn epoch(&self) -> &GroupEpoch {
        &self.epoch
    }

    fn target_assignment(&self) -> &TargetAssignment<Partitions> {
        &self.targets
    }

    fn subscribed_topics(&self) -> &NameCounts {
        &self.topics
    }

    fn member_count(&self) -> usize {
        self.members.size()
    }

    fn member_id(&self, member_id: &str) -> Option<&Arc<str>> {
        self.members.get_key_value(member_id).map(|(id, _)| id)
    }

    /// Share groups have no static members.
    fn static_member(&self, _: &str) -> Option<&Arc<str>> {
        None
    }

    fn has_pending_revocation(&self, _: &str) -> bool {
        false
    }

    fn assigned_partition_count(&self, topic: &KnownTopic) -> i32 {
        self.targets.partition_count(topic.id)
    }

    fn cause_of(&self, reason: RebalanceReason, member_id: &str) -> Cause {
        let Some(member) = self.members.get(member_id) else {
            return Cause::new(reason);
        };
        Cause::new(reason).by_member(member_id, None, &member.client_id, &member.client_host)
    }

    fn epoch_record(&self, epoch: GroupEpoch) -> ShareRecord {
        ShareRecord::Epoch(Some(epoch))
    }

    fn assignment_epoch_record(epoch: AssignmentEpoch) -> ShareRecord {
        ShareRecord::TargetAssignmentMetadata(Some(epoch))
    }

    fn target_record(member_id: Arc<str>, target: Partitions) -> ShareRecord {
        ShareRecord::TargetAssignment(member_id, Some(Arc::new(target)))
    }

    fn member_tombstones(id: &Arc<str>) -> [ShareRecord; 3] {
        [
            ShareRecord::CurrentAssignment(Arc::clone(id), None),
            ShareRecord::TargetAssignment(Arc::clone(id), None),
            ShareRecord::Member(Arc::clone(id), None),
        ]
    }

    fn log_record(&self, record: ShareRecord) -> GroupRecord {
        GroupRecord::Share {
            group_id: Arc::clone(&self.id),
            record,
        }
    }

    fn apply(&mut self, record: &ShareRecord) {
        match record {
            ShareRecord::Epoch(epoch) => self.epoch = epoch.clone().unwrap_or(GroupEpoch::INITIAL),
            ShareRecord::TargetAssignmentMetadata(epoch) => {
                self.targets.epoch = epoch.unwrap_or(AssignmentEpoch::INITIAL)
            }
            ShareRecord::Member(id, member) => {
                let former = replace(&mut self.members, id, member.as_ref());
                self.topics.add(
                    former
                        .iter()
                        .flat_map(|former| &former.subscribed_topic_names),
                    -1,
                );
                self.topics.add(
                    member
                        .iter()
                        .flat_map(|member| &member.subscribed_topic_names),
                    1,
                );
            }
            ShareRecord::TargetAssignment(id, target) => self.targets.set(id, target.as_ref()),
            ShareRecord::CurrentAssignment(id, current) => {
                replace(&mut self.current_assignments, id, current.as_ref());
            }
            ShareRecord::StatePartitions(partitions) => {
                self.state_partitions = partitions.clone().unwrap_or_default()
            }
        }
    }

    /// Members have no steps to take in a rebalance.
    fn rebalance_timeout(&self, _: &str) -> Duration {
        Duration::ZERO
    }

    /// Heartbeats of share groups are not held.
    fn wake_affected_members(&self, _: &Self, _: &[GroupRecord], _: &mut GroupSessions) {}
}

impl ShareGroup {
    /// Checks that an id is free, or belongs to a share group. Unlike the other types, a share group replaces no empty
    /// group.
    ///
    /// # Errors
    /// `GROUP_ID_NOT_FOUND`.
    pub(crate) fn check_id(id: &str, found: Option<&Group>) -> Result<(), GroupError> {
        match found {
            None | Some(Group::Share(_)) => Ok(()),
            Some(_) => Err(Self::not_found(id, found)),
        }
    }

    /// Checks that the group has no members.
    ///
    /// # Errors
    /// `NON_EMPTY_GROUP` if the group has members.
    pub(crate) fn check_empty(&self) -> Result<(), GroupError> {
        if self.members.is_empty() {
            Ok(())
        } else {
            Err(ErrorCode::NonEmptyGroup.into())
        }
    }

    /// The tombstones of all records, in an order that Kafka's loader accepts.
    pub(crate) fn tombstones(&self) -> Vec<ShareRecord> {
        let ids: BTreeSet<_> = self
            .members
            .keys()
            .chain(self.current_assignments.keys())
            .chain(self.targets.member_ids())
            .collect();
        let ids = || ids.iter().map(|id| Arc::clone(id));

        let mut records: Vec<_> = ids()
            .map(|id| ShareRecord::CurrentAssignment(id, None))
            .collect();
        records.extend(ids().map(|id| ShareRecord::TargetAssignment(id, None)));
        records.push(ShareRecord::TargetAssignmentMetadata(None));
        records.extend(ids().map(|id| ShareRecord::Member(id, None)));
        records.extend([ShareRecord::StatePartitions(None), ShareRecord::Epoch(None)]);
        records
    }

    pub(crate) fn target(&self, member_id: &str) -> &Partitions {
        self.targets.of(member_id).unwrap_or(&NO_PARTITIONS)
    }

    pub(crate) fn current_assignment(&self, member_id: &str) -> &CurrentAssignment {
        self.current_assignments
            .get(member_id)
            .map_or(&INITIAL_ASSIGNMENT, |current| current)
    }

    /// The initialized partitions of the topic that has this name now.
    pub(crate) fn assignable_partitions(
        &self,
        name: &str,
        cluster: &dyn ClusterView,
    ) -> Vec<Partition> {
        let Some(topic) = cluster.topic(name) else {
            return Vec::new();
        };

        topic
            .partitions()
            .filter(|partition| self.state_partitions.is_initialized(*partition))
            .collect()
    }

    /// Kafka's name of the group's state.
    pub(crate) fn state(&self) -> &'static str {
        if self.members.is_empty() {
            "Empty"
        } else {
            "Stable"
        }
    }

    /// An estimate of the group's heap memory in bytes, without its id and its history.
    pub(crate) fn memory_bytes(&self) -> usize {
        let members = self
            .members
            .iter()
            .map(|(id, member)| member_entry_bytes::<Member>(id) + details_bytes(member));
        let assignments = self.current_assignments.iter().map(|(id, current)| {
            member_entry_bytes::<CurrentAssignment>(id)
                + partitions_bytes::<()>(current.assigned.len())
        });

        members.chain(assignments).sum::<usize>()
            + self
                .targets
                .memory_bytes(|target| partitions_bytes::<()>(target.len()))
            + self.state_partitions.memory_bytes()
            + self.topics.memory_bytes()
    }
}

impl ShareDraft<'_> {
    /// Changes which partitions have state. Writes no record if that stays the same.
    pub(super) fn update_state_partitions(&mut self, change: impl FnOnce(&mut StatePartitions)) {
        let mut partitions = StatePartitions::clone(&self.group.state_partitions);
        change(&mut partitions);
        if partitions != *self.group.state_partitions {
            self.write(ShareRecord::StatePartitions(Some(Arc::new(partitions))));
        }
    }
}
