//! The state of a streams group: the latest record of each key, and indexes over them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use dohle_coordinator_runtime::footprint::{shared_bytes, text_bytes, tree_bytes};
use dohle_protocol::rebalances::RebalanceReason;
use rpds::RedBlackTreeMapSync as Map;

use super::reconciliation::{CurrentAssignment, INITIAL_ASSIGNMENT};
use super::records::{GroupMetadata, Member, StreamsRecord};
use super::tasks::{TaskId, TasksTuple};
use super::topology::Topology;
use crate::classic::member::milliseconds;
use crate::cluster_view::{ClusterView, KnownTopic};
use crate::config::{GroupCoordinatorConfig, GroupSettings};
use crate::footprint::{SHARED_ENTRY_BYTES, TASK_BYTES, member_entry_bytes, optional_texts_bytes};
use crate::group::Group;
use crate::modern::epochs::{AssignmentEpoch, GroupEpoch};
use crate::modern::group::ModernGroup;
use crate::modern::offsets::CommittingGroup;
use crate::modern::records::replace;
use crate::modern::sessions::GroupSessions;
use crate::modern::static_members::StaticMembers;
use crate::modern::subscriptions::NameCounts;
use crate::modern::target_assignment::TargetAssignment;
use crate::offsets::commit::CommitTopic;
use crate::rebalances::Cause;
use crate::records::GroupRecord;

static NO_TASKS: TasksTuple = TasksTuple::EMPTY;

/// A streams group. Clones share their memory. Records may arrive in any order, and with gaps that compaction has left.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct StreamsGroup {
    pub(crate) id: Arc<str>,
    pub(crate) metadata: Arc<GroupMetadata>,
    /// The topology, which the first member brings.
    pub(crate) topology: Option<Arc<Topology>>,
    pub(crate) members: Map<Arc<str>, Arc<Member>>,
    targets: TargetAssignment<TasksTuple>,
    current_assignments: Map<Arc<str>, Arc<CurrentAssignment>>,
    /// The members that may have each task, in any role.
    holders: Map<TaskId, BTreeSet<Arc<str>>>,
    static_members: StaticMembers,
    /// The topics that the topology requires.
    topics: NameCounts,
}

/// An estimate of the memory of what a member has reported about itself, in bytes.
pub(crate) fn details_bytes(member: &Member) -> usize {
    text_bytes(&member.client_id)
        + text_bytes(&member.client_host)
        + text_bytes(&member.process_id)
        + optional_texts_bytes([&member.instance_id, &member.rack_id])
        + member
            .user_endpoint
            .as_ref()
            .map_or(0, |endpoint| text_bytes(&endpoint.host))
        + member
            .client_tags
            .iter()
            .map(|tag| tag_bytes(&tag.key, &tag.value))
            .sum::<usize>()
}

/// An estimate of the memory of a client tag or a topic's setting, in bytes.
pub(crate) fn tag_bytes(key: &str, value: &str) -> usize {
    size_of::<(String, String)>() + text_bytes(key) + text_bytes(value)
}

impl ModernGroup for StreamsGroup {
    const TYPE: &'static str = "streams";
    type Record = StreamsRecord;
    type Assignment = TasksTuple;
    const ASSIGNED_BYTES: usize = TASK_BYTES;

    fn new(id: Arc<str>) -> Self {
        Self {
            id,
            metadata: Arc::new(GroupMetadata::INITIAL),
            topology: None,
            members: Map::default(),
            targets: TargetAssignment::new(),
            current_assignments: Map::default(),
            holders: Map::default(),
            static_members: StaticMembers::default(),
            topics: NameCounts::default(),
        }
    }

    fn of(group: &Group) -> Option<&Self> {
        match group {
            Group::Streams(group) => Some(group),
            Group::Classic(_) | Group::Consumer(_) | Group::Share(_) => None,
        }
    }

    fn settings(cluster: &dyn ClusterView, id: &str) -> GroupSettings {
        cluster.streams_group_settings(id).timing
    }

    fn size_max(config: &GroupCoordinatorConfig) -> usize {
        config.streams_group_size_max
    }

    fn assigned_count(target: &TasksTuple) -> usize {
        target.active.len() + target.standby.len()
    }

    fn id(&self) -> &Arc<str> {
        &self.id
    }

    fn epoch(&self) -> &GroupEpoch {
        &self.metadata.epoch
    }

    fn target_assignment(&self) -> &TargetAssignment<TasksTuple> {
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

    fn static_member(&self, instance_id: &str) -> Option<&Arc<str>> {
        self.static_members.get(instance_id)
    }

    fn has_pending_revocation(&self, member_id: &str) -> bool {
        !self
            .current_assignment(member_id)
            .pending_revocation
            .is_empty()
    }

    fn assigned_partition_count(&self, topic: &KnownTopic) -> i32 {
        let Some(reader) = self.reader_of(topic.name.as_str()) else {
            // No task stands for a changelog, but a ready group had all of them.
            return if self.is_ready() {
                topic.partition_count
            } else {
                0
            };
        };

        let active = self.members.keys().flat_map(|id| &self.target(id).active);
        active
            .filter(|task| task.subtopology == *reader)
            .map(|task| task.partition.saturating_add(1))
            .max()
            .unwrap_or(0)
    }

    fn cause_of(&self, reason: RebalanceReason, member_id: &str) -> Cause {
        let Some(member) = self.members.get(member_id) else {
            return Cause::new(reason);
        };

        Cause::new(reason).by_member(
            member_id,
            member.instance_id.as_deref(),
            &member.client_id,
            &member.client_host,
        )
    }

    /// The hash belongs to the last validation of the topology, which only a heartbeat repeats. So it stays as it is.
    fn epoch_record(&self, epoch: GroupEpoch) -> StreamsRecord {
        let epoch = GroupEpoch {
            metadata_hash: self.metadata.epoch.metadata_hash,
            ..epoch
        };

        StreamsRecord::Metadata(Some(Arc::new(GroupMetadata {
            epoch,
            ..GroupMetadata::clone(&self.metadata)
        })))
    }

    fn assignment_epoch_record(epoch: AssignmentEpoch) -> StreamsRecord {
        StreamsRecord::TargetAssignmentMetadata(Some(epoch))
    }

    fn target_record(member_id: Arc<str>, target: TasksTuple) -> StreamsRecord {
        StreamsRecord::TargetAssignment(member_id, Some(Arc::new(target)))
    }

    fn member_tombstones(id: &Arc<str>) -> [StreamsRecord; 3] {
        [
            StreamsRecord::CurrentAssignment(Arc::clone(id), None),
            StreamsRecord::TargetAssignment(Arc::clone(id), None),
            StreamsRecord::Member(Arc::clone(id), None),
        ]
    }

    fn log_record(&self, record: StreamsRecord) -> GroupRecord {
        GroupRecord::Streams {
            group_id: Arc::clone(&self.id),
            record,
        }
    }

    fn apply(&mut self, record: &StreamsRecord) {
        match record {
            StreamsRecord::Metadata(Some(metadata)) => self.metadata = Arc::clone(metadata),
            StreamsRecord::TargetAssignmentMetadata(Some(epoch)) => self.targets.epoch = *epoch,
            // These precede the end of the group.
            StreamsRecord::Metadata(None) | StreamsRecord::TargetAssignmentMetadata(None) => {}
            StreamsRecord::Topology(topology) => {
                self.topology.clone_from(topology);
                self.topics = NameCounts::default();
                self.topics.add(
                    topology
                        .iter()
                        .flat_map(|topology| topology.required_topics()),
                    1,
                );
            }
            StreamsRecord::Member(id, member) => {
                let former = replace(&mut self.members, id, member.as_ref());
                let [former, current] =
                    [former.as_ref(), member.as_ref()].map(|it| it?.instance_id.as_deref());
                self.static_members.update(id, former, current);
            }
            StreamsRecord::TargetAssignment(id, target) => self.targets.set(id, target.as_ref()),
            StreamsRecord::CurrentAssignment(id, current) => {
                self.set_current_assignment(id, current.as_ref())
            }
        }
    }

    fn rebalance_timeout(&self, member_id: &str) -> Duration {
        milliseconds(
            self.members
                .get(member_id)
                .map_or(0, |member| member.rebalance_timeout_ms),
        )
    }

    /// Heartbeats of streams groups are not held.
    fn wake_affected_members(&self, _: &Self, _: &[GroupRecord], _: &mut GroupSessions) {}
}

impl CommittingGroup for StreamsGroup {
    fn member_epoch(&self, member_id: &str) -> i32 {
        self.current_assignment(member_id).epoch
    }

    fn is_classic(&self, _: &str) -> bool {
        false
    }

    fn assigned_since(&self, member_id: &str, topic: &CommitTopic, partition: i32) -> Option<i32> {
        let task = TaskId {
            subtopology: Arc::clone(self.reader_of(topic.name.as_str())?),
            partition,
        };

        self.current_assignment(member_id)
            .active_since
            .get(&task)
            .copied()
    }
}

impl StreamsGroup {
    fn set_current_assignment(&mut self, id: &Arc<str>, current: Option<&Arc<CurrentAssignment>>) {
        let former = replace(&mut self.current_assignments, id, current);
        for task in former.iter().flat_map(|former| former.tasks()) {
            if current.is_none_or(|current| !current.holds(task))
                && let Some(holders) = self.holders.get_mut(task)
                && holders.remove(id)
                && holders.is_empty()
            {
                self.holders.remove_mut(task);
            }
        }

        for task in current.iter().flat_map(|current| current.tasks()) {
            if former.as_ref().is_none_or(|former| !former.holds(task)) {
                let holders = self.holders(task).chain([id]).cloned().collect();
                self.holders.insert_mut(task.clone(), holders);
            }
        }
    }

    /// The tombstones of all records, in an order that Kafka's loader accepts.
    pub(crate) fn tombstones(&self) -> Vec<StreamsRecord> {
        let ids: BTreeSet<_> = self
            .members
            .keys()
            .chain(self.current_assignments.keys())
            .chain(self.targets.member_ids())
            .collect();

        let mut records: Vec<_> = ids.into_iter().flat_map(Self::member_tombstones).collect();
        records.push(StreamsRecord::TargetAssignmentMetadata(None));
        records.extend([StreamsRecord::Metadata(None), StreamsRecord::Topology(None)]);
        records
    }

    pub(crate) fn target(&self, member_id: &str) -> &TasksTuple {
        self.targets.of(member_id).unwrap_or(&NO_TASKS)
    }

    pub(crate) fn current_assignment(&self, member_id: &str) -> &CurrentAssignment {
        self.current_assignments
            .get(member_id)
            .map_or(&INITIAL_ASSIGNMENT, |current| current)
    }

    /// The members that may have a task, in any role.
    pub(crate) fn holders<'a>(
        &'a self,
        task: &TaskId,
    ) -> impl Iterator<Item = &'a Arc<str>> + use<'a> {
        self.holders.get(task).into_iter().flatten()
    }

    pub(crate) fn has_endpoints(&self) -> bool {
        self.members
            .values()
            .any(|member| member.user_endpoint.is_some())
    }

    /// The topology, as long as members run it.
    pub(crate) fn topology_in_use(&self) -> Option<&Topology> {
        if self.members.is_empty() {
            return None;
        }

        self.topology.as_deref()
    }

    /// The id of the subtopology that reads a topic.
    fn reader_of(&self, topic: &str) -> Option<&Arc<str>> {
        self.topology.as_ref()?.subtopology_of_source(topic)
    }

    /// Whether the topology had all its topics at the last heartbeat.
    fn is_ready(&self) -> bool {
        self.topology.as_ref().is_some_and(|topology| {
            self.metadata.validated_topology_epoch == Some(topology.epoch())
        })
    }

    /// Kafka's name of the group's state.
    pub(crate) fn state(&self) -> &'static str {
        if self.members.is_empty() {
            "Empty"
        } else if !self.is_ready() {
            "NotReady"
        } else if self.needs_target() {
            "Assigning"
        } else if self.members.keys().all(|id| {
            self.current_assignment(id)
                .has_reached(self.assignment_epoch())
        }) {
            "Stable"
        } else {
            "Reconciling"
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
                + current.assigned.memory_bytes()
                + current.pending_revocation.memory_bytes()
                + tree_bytes::<TaskId, i32>(current.active_since.len())
        });

        members.chain(assignments).sum::<usize>()
            + shared_bytes::<GroupMetadata>()
            + tree_bytes::<String, String>(self.metadata.assignment_configs.len())
            + self.topology.as_deref().map_or(0, Topology::memory_bytes)
            + self.targets.memory_bytes(TasksTuple::memory_bytes)
            + self.holders.size() * (SHARED_ENTRY_BYTES + tree_bytes::<Arc<str>, ()>(1))
            + self.static_members.memory_bytes()
            + self.topics.memory_bytes()
    }
}
