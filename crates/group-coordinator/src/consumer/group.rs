//! The state of a consumer group: the latest record of each key, and indexes over them.

use std::sync::Arc;
use std::time::Duration;

use dohle_coordinator_runtime::footprint::{text_bytes, texts_bytes};
use dohle_model::{PartitionIndex, TopicId};
use dohle_protocol::rebalances::RebalanceReason;
use rpds::RedBlackTreeMapSync as Map;

use super::reconciliation::{CurrentAssignment, INITIAL_ASSIGNMENT};
use super::records::{ConsumerRecord, Member, ResolvedRegex};
use crate::classic::member::milliseconds;
use crate::cluster_view::{ClusterView, KnownTopic};
use crate::config::{GroupCoordinatorConfig, GroupSettings};
use crate::footprint::{
    PARTITION_BYTES, SHARED_ENTRY_BYTES, member_entry_bytes, optional_texts_bytes,
    partitions_bytes, protocol_bytes,
};
use crate::group::Group;
use crate::modern::epochs::{AssignmentEpoch, GroupEpoch};
use crate::modern::group::ModernGroup;
use crate::modern::offsets::CommittingGroup;
use crate::modern::partitions::{Partition, Partitions};
use crate::modern::records::replace;
use crate::modern::sessions::GroupSessions;
use crate::modern::static_members::StaticMembers;
use crate::modern::subscriptions::NameCounts;
use crate::modern::target_assignment::TargetAssignment;
use crate::offsets::commit::CommitTopic;
use crate::rebalances::Cause;
use crate::records::GroupRecord;

static NO_PARTITIONS: Partitions = Partitions::new();

/// A consumer group. Clones share their memory. Records may arrive in any order, and with gaps that compaction has
/// left.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ConsumerGroup {
    pub(crate) id: Arc<str>,
    pub(crate) epoch: GroupEpoch,
    pub(crate) members: Map<Arc<str>, Arc<Member>>,
    pub(crate) resolved_regexes: Map<Arc<str>, Arc<ResolvedRegex>>,
    targets: TargetAssignment<Partitions>,
    current_assignments: Map<Arc<str>, Arc<CurrentAssignment>>,
    owners: Map<Partition, Arc<str>>,
    static_members: StaticMembers,
    /// The topics that members name or match.
    pub(crate) topics: NameCounts,
    pub(crate) regexes: NameCounts,
    /// The protocols that classic members support.
    pub(crate) classic_protocols: NameCounts,
    pub(crate) classic_member_count: usize,
}

/// The regular expression that a member subscribes to.
pub(crate) fn regex_of(member: &Member) -> Option<&str> {
    member
        .subscribed_topic_regex
        .as_deref()
        .filter(|pattern| !pattern.is_empty())
}

/// An estimate of the memory of what a member has reported about itself, in bytes.
pub(crate) fn details_bytes(member: &Member) -> usize {
    let protocols = member
        .classic_member_metadata
        .iter()
        .flat_map(|classic| &classic.supported_protocols);

    text_bytes(&member.client_id)
        + text_bytes(&member.client_host)
        + optional_texts_bytes([
            &member.instance_id,
            &member.rack_id,
            &member.subscribed_topic_regex,
            &member.server_assignor,
        ])
        + texts_bytes(&member.subscribed_topic_names)
        + protocols
            .map(|protocol| protocol_bytes(&protocol.name, &protocol.metadata))
            .sum::<usize>()
}

impl ModernGroup for ConsumerGroup {
    const TYPE: &'static str = "consumer";
    type Record = ConsumerRecord;
    type Assignment = Partitions;
    const ASSIGNED_BYTES: usize = PARTITION_BYTES;

    fn new(id: Arc<str>) -> Self {
        Self {
            id,
            epoch: GroupEpoch::INITIAL,
            members: Map::default(),
            resolved_regexes: Map::default(),
            targets: TargetAssignment::new(),
            current_assignments: Map::default(),
            owners: Map::default(),
            static_members: StaticMembers::default(),
            topics: NameCounts::default(),
            regexes: NameCounts::default(),
            classic_protocols: NameCounts::default(),
            classic_member_count: 0,
        }
    }

    fn of(group: &Group) -> Option<&Self> {
        match group {
            Group::Consumer(group) => Some(group),
            Group::Classic(_) | Group::Share(_) | Group::Streams(_) => None,
        }
    }

    fn settings(cluster: &dyn ClusterView, id: &str) -> GroupSettings {
        cluster.group_settings(id)
    }

    fn size_max(config: &GroupCoordinatorConfig) -> usize {
        config.consumer_group_size_max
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
        self.targets.partition_count(topic.id)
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

    fn epoch_record(&self, epoch: GroupEpoch) -> ConsumerRecord {
        ConsumerRecord::Epoch(Some(epoch))
    }

    fn assignment_epoch_record(epoch: AssignmentEpoch) -> ConsumerRecord {
        ConsumerRecord::TargetAssignmentMetadata(Some(epoch))
    }

    fn target_record(member_id: Arc<str>, target: Partitions) -> ConsumerRecord {
        ConsumerRecord::TargetAssignment(member_id, Some(Arc::new(target)))
    }

    fn member_tombstones(id: &Arc<str>) -> [ConsumerRecord; 3] {
        [
            ConsumerRecord::CurrentAssignment(Arc::clone(id), None),
            ConsumerRecord::TargetAssignment(Arc::clone(id), None),
            ConsumerRecord::Member(Arc::clone(id), None),
        ]
    }

    fn log_record(&self, record: ConsumerRecord) -> GroupRecord {
        GroupRecord::Consumer {
            group_id: Arc::clone(&self.id),
            record,
        }
    }

    fn apply(&mut self, record: &ConsumerRecord) {
        match record {
            ConsumerRecord::Epoch(Some(epoch)) => self.epoch.clone_from(epoch),
            ConsumerRecord::TargetAssignmentMetadata(Some(epoch)) => self.targets.epoch = *epoch,
            // These precede the end of the group.
            ConsumerRecord::Epoch(None)
            | ConsumerRecord::TargetAssignmentMetadata(None)
            | ConsumerRecord::PartitionMetadata => {}
            ConsumerRecord::Member(id, member) => self.set_member(id, member.as_ref()),
            ConsumerRecord::TargetAssignment(id, target) => self.targets.set(id, target.as_ref()),
            ConsumerRecord::CurrentAssignment(id, current) => {
                self.set_current_assignment(id, current.as_ref())
            }
            ConsumerRecord::RegularExpression(pattern, matches) => {
                let former = replace(&mut self.resolved_regexes, pattern, matches.as_ref());
                self.topics
                    .add(former.iter().flat_map(|former| &former.topics), -1);
                self.topics
                    .add(matches.iter().flat_map(|matches| &matches.topics), 1);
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

    fn wake_affected_members(
        &self,
        former: &Self,
        records: &[GroupRecord],
        sessions: &mut GroupSessions,
    ) {
        for record in records {
            let GroupRecord::Consumer { record, .. } = record else {
                continue;
            };

            match record {
                ConsumerRecord::TargetAssignmentMetadata(Some(_)) => {
                    self.wake_for_new_target(sessions)
                }
                ConsumerRecord::Member(id, None) => sessions.wake(id),
                ConsumerRecord::CurrentAssignment(id, _) => {
                    let released = former
                        .current_assignment(id)
                        .partitions()
                        .filter(|it| self.owner(it).is_none());
                    for partition in released {
                        sessions.released(partition);
                    }
                }
                _ => {}
            }
        }
    }
}

impl CommittingGroup for ConsumerGroup {
    fn member_epoch(&self, member_id: &str) -> i32 {
        self.current_assignment(member_id).epoch
    }

    fn is_classic(&self, member_id: &str) -> bool {
        self.classic_member_count > 0
            && self
                .members
                .get(member_id)
                .is_some_and(|member| member.classic_member_metadata.is_some())
    }

    fn assigned_since(&self, member_id: &str, topic: &CommitTopic, partition: i32) -> Option<i32> {
        self.current_assignment(member_id)
            .since(&(TopicId(topic.topic_id), PartitionIndex(partition)))
    }
}

impl ConsumerGroup {
    /// Wakes the members whose assignments the new target changes at once. A new epoch alone can wait.
    fn wake_for_new_target(&self, sessions: &mut GroupSessions) {
        for id in sessions.reset_waiting() {
            let target = self.target(&id);
            let loses = self
                .current_assignment(&id)
                .assigned
                .keys()
                .any(|partition| !target.contains(partition));

            if loses
                || self
                    .missing(&id)
                    .any(|partition| self.owner(partition).is_none())
            {
                sessions.wake(&id);
            } else {
                sessions.await_partitions(&id, self.missing(&id));
            }
        }
    }

    fn set_member(&mut self, id: &Arc<str>, member: Option<&Arc<Member>>) {
        let former = replace(&mut self.members, id, member);
        if let Some(former) = &former {
            self.count(former, -1);
        }
        if let Some(member) = member {
            self.count(member, 1);
        }

        let [former, current] =
            [former.as_ref(), member].map(|member| member?.instance_id.as_deref());
        self.static_members.update(id, former, current);
    }

    fn count(&mut self, member: &Member, change: isize) {
        self.topics.add(&member.subscribed_topic_names, change);
        self.regexes.add(regex_of(member), change);

        if let Some(classic) = &member.classic_member_metadata {
            self.classic_protocols.add(
                classic
                    .supported_protocols
                    .iter()
                    .map(|protocol| &protocol.name),
                change,
            );
            self.classic_member_count = self.classic_member_count.saturating_add_signed(change);
        }
    }

    /// Stores a member's current assignment, and updates the owners of partitions. In a compacted log, a partition's
    /// new owner may appear before the old one has released it. The later record wins.
    fn set_current_assignment(&mut self, id: &Arc<str>, current: Option<&Arc<CurrentAssignment>>) {
        let former = replace(&mut self.current_assignments, id, current);
        for partition in former.iter().flat_map(|former| former.partitions()) {
            if current.is_none_or(|current| current.since(partition).is_none())
                && self.owner(partition) == Some(id)
            {
                self.owners.remove_mut(partition);
            }
        }

        for partition in current.iter().flat_map(|current| current.partitions()) {
            if self.owner(partition) != Some(id) {
                self.owners.insert_mut(*partition, Arc::clone(id));
            }
        }
    }

    /// The tombstones of all records, in an order that Kafka's loader accepts.
    pub(crate) fn tombstones(&self) -> Vec<ConsumerRecord> {
        let mut records = Vec::new();

        // Kafka expects the tombstone of a current assignment even for a member that never had one.
        let unassigned = self
            .members
            .keys()
            .filter(|id| !self.current_assignments.contains_key(*id));
        let member_ids = self.current_assignments.keys().chain(unassigned);
        records
            .extend(member_ids.map(|id| ConsumerRecord::CurrentAssignment(Arc::clone(id), None)));
        records.extend(
            self.targets
                .member_ids()
                .map(|id| ConsumerRecord::TargetAssignment(Arc::clone(id), None)),
        );
        records.push(ConsumerRecord::TargetAssignmentMetadata(None));

        records.extend(
            self.members
                .keys()
                .map(|id| ConsumerRecord::Member(Arc::clone(id), None)),
        );
        records.extend(
            self.resolved_regexes
                .keys()
                .map(|pattern| ConsumerRecord::RegularExpression(Arc::clone(pattern), None)),
        );
        records.extend([
            ConsumerRecord::PartitionMetadata,
            ConsumerRecord::Epoch(None),
        ]);

        records
    }

    pub(crate) fn has_modern_members(&self) -> bool {
        self.classic_member_count < self.members.size()
    }

    pub(crate) fn target(&self, member_id: &str) -> &Partitions {
        self.targets.of(member_id).unwrap_or(&NO_PARTITIONS)
    }

    pub(crate) fn current_assignment(&self, member_id: &str) -> &CurrentAssignment {
        self.current_assignments
            .get(member_id)
            .map_or(&INITIAL_ASSIGNMENT, |current| current)
    }

    /// The partitions of a member's target that are not assigned to it yet.
    pub(crate) fn missing(&self, member_id: &str) -> impl Iterator<Item = &Partition> {
        let assigned = &self.current_assignment(member_id).assigned;
        self.target(member_id)
            .iter()
            .filter(|partition| !assigned.contains_key(partition))
    }

    /// The member that may be reading a partition.
    pub(crate) fn owner(&self, partition: &Partition) -> Option<&Arc<str>> {
        self.owners.get(partition)
    }

    /// The sorted lists of the topics that a member names, and of those that its regular expression matches.
    pub(crate) fn subscription<'a>(&'a self, member: &'a Member) -> [&'a [String]; 2] {
        let matches = regex_of(member).and_then(|pattern| self.resolved_regexes.get(pattern));
        [
            &member.subscribed_topic_names,
            matches.map_or(&[], |matches| &matches.topics),
        ]
    }

    /// Kafka's name of the group's state.
    pub(crate) fn state(&self) -> &'static str {
        if self.members.is_empty() {
            "Empty"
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
                + partitions_bytes::<i32>(current.assigned.len())
                + partitions_bytes::<i32>(current.pending_revocation.len())
        });
        let regexes = (self.resolved_regexes.iter()).map(|(pattern, matches)| {
            member_entry_bytes::<ResolvedRegex>(pattern) + texts_bytes(&matches.topics)
        });
        let names =
            [&self.topics, &self.regexes, &self.classic_protocols].map(NameCounts::memory_bytes);

        members
            .chain(assignments)
            .chain(regexes)
            .chain(names)
            .sum::<usize>()
            + self
                .targets
                .memory_bytes(|target| partitions_bytes::<()>(target.len()))
            + self.owners.size() * SHARED_ENTRY_BYTES
            + self.static_members.memory_bytes()
    }
}
