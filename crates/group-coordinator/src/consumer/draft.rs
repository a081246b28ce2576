//! The draft of a decision about a consumer group, and the steps that decisions share.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dohle_coordinator_runtime::Now;
use dohle_model::{TopicId, Uuid};
use dohle_protocol::ErrorCode;

use super::assignors::Assignor;
use super::group::{ConsumerGroup, regex_of};
use super::heartbeat_timing::TARGET_DELAY_MAX;
use super::metadata::MetadataRefresh;
use super::metadata_hash::TopicHashes;
use super::partitions::{Partition, Partitions};
use super::reconciliation::{CurrentAssignment, JOIN_EPOCH, MemberState, ReconciliationInput};
use super::records::{ConsumerRecord, GroupEpoch, Member, TargetAssignmentMetadata};
use super::regular_expressions;
use super::sessions::{GroupSessions, RebalanceStep};
use crate::classic::member::milliseconds;
use crate::cluster_view::{ClusterView, TopicFilter};
use crate::config::{GroupCoordinatorConfig, GroupSettings};
use crate::context::GroupEffects;
use crate::error::GroupError;
use crate::group::Group;
use crate::inputs::{GroupCompletion, GroupTimer};
use crate::records::GroupRecord;

/// The records of a decision, and the group as it will be with them. Nothing takes effect before [`Self::submit`].
pub(crate) struct Draft<'a> {
    pub(super) group: Cow<'a, ConsumerGroup>,
    /// The group that has this id before the decision.
    pub(super) former: Option<&'a Group>,
    pub(super) records: Vec<GroupRecord>,
    pub(super) config: &'a GroupCoordinatorConfig,
    pub(super) cluster: &'a dyn ClusterView,
    pub(super) settings: GroupSettings,
    pub(super) now: Now,
    /// The reason for a new group epoch, which [`Self::update_epoch`] starts.
    pub(super) cause: Option<&'static str>,
    /// The topics that the sender may see.
    pub(super) visible: TopicFilter,
    pub(super) sessions: &'a mut BTreeMap<Arc<str>, GroupSessions>,
    pub(super) hashes: &'a mut TopicHashes,
    pub(super) metadata: MetadataRefresh,
    /// Whether an expression has matched a topic that the sender may not see.
    pub(super) has_hidden_matches: bool,
    pub(super) has_other_subscription: bool,
}

impl Draft<'_> {
    pub(super) fn write(&mut self, record: ConsumerRecord) {
        self.group.to_mut().apply(&record);
        self.records.push(GroupRecord::Consumer { group_id: Arc::clone(&self.group.id), record });
    }

    /// Checks `group.consumer.max.size`.
    pub(super) fn check_group_size(&self, member_id: &str) -> Result<(), GroupError> {
        let size_max = self.config.consumer_group_size_max;
        if self.group.members.size() < size_max || self.group.members.contains_key(member_id) {
            return Ok(());
        }
        let message = format!("The consumer group has reached its maximum capacity of {size_max} members.");
        Err(GroupError::new(ErrorCode::GroupMaxSizeReached, message))
    }

    /// A copy of a member, or a blank one.
    pub(super) fn member(&self, id: &str) -> Member {
        self.group.members.get(id).map_or_else(blank_member, |member| Member::clone(member))
    }

    /// Adds or changes a member.
    ///
    /// # Errors
    /// If its regular expression is invalid.
    pub(super) fn put_member(&mut self, id: &Arc<str>, member: Member) -> Result<(), GroupError> {
        let former = self.group.members.get(id).cloned();
        if former.as_deref() == Some(&member) {
            return Ok(());
        }
        let cause = if former.is_some() { "a member's subscription changed" } else { "a member joined" };
        let (former, member) = (former.unwrap_or_else(|| Arc::new(blank_member())), Arc::new(member));
        self.write(ConsumerRecord::Member(Arc::clone(id), Some(Arc::clone(&member))));
        let mut is_other = member.subscribed_topic_names != former.subscribed_topic_names;
        if regex_of(&member) != regex_of(&former) {
            match regex_of(&member).filter(|pattern| !self.group.resolved_regexes.contains_key(*pattern)) {
                // As in Kafka, a new expression without matches starts no epoch.
                Some(new) => {
                    is_other |= self.resolve_regex(new, &regular_expressions::compile(new)?, None);
                    is_other |= self.group.subscription(&former) != self.group.subscription(&member);
                }
                None => is_other = true,
            }
            self.remove_unused_regex(&former);
        }
        if is_other {
            self.has_other_subscription = true;
            self.cause = Some(cause);
        }
        Ok(())
    }

    fn erase(&mut self, id: &Arc<str>) {
        self.write(ConsumerRecord::CurrentAssignment(Arc::clone(id), None));
        self.write(ConsumerRecord::TargetAssignment(Arc::clone(id), None));
        self.write(ConsumerRecord::Member(Arc::clone(id), None));
    }

    /// Removes a member if the group has it.
    pub(super) fn remove_member(&mut self, id: &Arc<str>, cause: &'static str) {
        if let Some(member) = self.group.members.get(id).cloned() {
            self.erase(id);
            self.remove_unused_regex(&member);
            self.cause = Some(cause);
        }
    }

    /// Passes the place of a static member, with its partitions, on to its successor.
    pub(super) fn replace_member(&mut self, former: &Arc<str>, successor: &Arc<str>) {
        if successor != former {
            self.remove_member(successor, "a static member was replaced");
        }
        let (member, target) = (self.member(former), self.group.target(former).clone());
        let current = CurrentAssignment {
            epoch: JOIN_EPOCH,
            previous_epoch: JOIN_EPOCH,
            ..self.group.current_assignment(former).clone()
        };
        self.erase(former);
        self.write_member(successor, member, target, current);
    }

    /// Writes all records of a member.
    pub(super) fn write_member(
        &mut self,
        id: &Arc<str>,
        member: Member,
        target: Partitions,
        current: CurrentAssignment,
    ) {
        self.write(ConsumerRecord::Member(Arc::clone(id), Some(Arc::new(member))));
        self.write(ConsumerRecord::TargetAssignment(Arc::clone(id), Some(Arc::new(target))));
        self.write_current_assignment(id, current);
    }

    pub(super) fn write_current_assignment(&mut self, id: &Arc<str>, current: CurrentAssignment) {
        self.write(ConsumerRecord::CurrentAssignment(Arc::clone(id), Some(Arc::new(current))));
    }

    fn remove_unused_regex(&mut self, former: &Member) {
        if let Some(unused) = regex_of(former).filter(|pattern| self.group.regexes.of(pattern) == 0) {
            self.write(ConsumerRecord::RegularExpression(unused.into(), None));
        }
    }

    /// Starts one new group epoch for all changes so far, if any of them needs one.
    pub(super) fn update_epoch(&mut self) {
        if let Some(reason) = self.cause.take() {
            let (number, metadata_hash) = (self.group.epoch.number.saturating_add(1), self.metadata_hash());
            let cause = Some((reason, self.now.wall_ms));
            self.write(ConsumerRecord::Epoch(Some(GroupEpoch { number, metadata_hash, cause })));
        }
    }

    /// The time until the next target may be computed (KIP-1263), or `None` if the group needs none.
    pub(super) fn next_target(&self) -> Option<Duration> {
        self.group.needs_target().then(|| {
            // A clock that was set back must not delay the target.
            let age_ms = self.now.wall_ms.saturating_sub(self.group.target_epoch.assignment_timestamp);
            let age = u64::try_from(age_ms).map_or(Duration::MAX, Duration::from_millis);
            self.settings.assignment_interval.saturating_sub(age)
        })
    }

    /// Computes a new target if one is due.
    pub(super) fn update_target(&mut self) {
        if self.next_target() != Some(Duration::ZERO) {
            return;
        }
        let group = ConsumerGroup::clone(&self.group);
        let assignor = Assignor::elected(&self.config.assignors, &group);
        for (id, target) in group.members.keys().zip(assignor.assign(&group, self.cluster)) {
            if group.stored_target(id).is_none_or(|stored| **stored != target) {
                self.write(ConsumerRecord::TargetAssignment(Arc::clone(id), Some(Arc::new(target))));
            }
        }
        // The epoch comes last: a target that is only written in part is computed again.
        let epoch =
            TargetAssignmentMetadata { assignment_epoch: group.epoch.number, assignment_timestamp: self.now.wall_ms };
        self.write(ConsumerRecord::TargetAssignmentMetadata(Some(epoch)));
        tracing::info!(
            group_id = %group.id,
            group_epoch = group.epoch.number,
            members = group.members.size(),
            assignor = assignor.name(),
            reason = group.epoch.cause.map(|(reason, _)| reason),
            "computed a target assignment"
        );
    }

    /// Moves a member towards its target. Returns whether its assignment has changed.
    pub(super) fn reconcile(&mut self, id: &Arc<str>, reported: Option<&Partitions>) -> bool {
        let group = &*self.group;
        let current = group.current_assignment(id);
        if current.has_reached(group.assignment_epoch()) && !self.has_other_subscription {
            return false;
        }
        let subscription = group.subscription(&group.members[id]);
        let is_named =
            |name: &str| subscription.iter().any(|it| it.binary_search_by(|it| it.as_str().cmp(name)).is_ok());
        let is_subscribed = |topic: Uuid| self.cluster.topic_by_id(TopicId(topic)).is_some_and(|it| is_named(&it.name));
        let is_free = |partition: &Partition| group.owner(partition).is_none_or(|owner| owner == id);
        let input = ReconciliationInput {
            target_epoch: group.assignment_epoch(),
            target: group.target(id),
            reported,
            is_subscribed: &is_subscribed,
            is_free: &is_free,
        };
        let Some(next) = current.reconcile(&input) else { return false };
        assert!(next.partitions().all(|it| current.since(it).is_some() || is_free(it)), "a partition has one owner");
        let has_changed = !next.assigned.keys().eq(current.assigned.keys());
        self.write_current_assignment(id, next);
        has_changed
    }

    /// Starts a member's session again, and its rebalance timeout if it has a new step to take.
    pub(super) fn restart_session(
        &mut self,
        id: &Arc<str>,
        pending_step: Option<RebalanceStep>,
        effects: &mut GroupEffects,
    ) {
        let (member, now) = (&self.group.members[id], self.now.instant);
        let session = self.sessions.entry(Arc::clone(&self.group.id)).or_default().of(id, now);
        let classic = member.classic_member_metadata.as_ref();
        session.expires_at =
            now + classic.map_or(self.settings.session_timeout, |it| milliseconds(it.session_timeout_ms));
        if session.pending_step.map(|(pending_step, _)| pending_step) != pending_step {
            session.pending_step =
                pending_step.map(|pending_step| (pending_step, now + self.group.rebalance_timeout(id)));
        }
        session.schedule_timer(&self.group.id, id, effects);
    }

    /// Starts the sessions of all members of a group that was loaded or converted.
    pub(crate) fn restart_all_sessions(&mut self, effects: &mut GroupEffects) {
        for id in self.group.members.clone().keys() {
            let is_revoking = self.group.current_assignment(id).state == MemberState::UnrevokedPartitions;
            self.restart_session(id, is_revoking.then_some(RebalanceStep::Revoke), effects);
        }
    }

    /// Passes the records on to the log, and wakes the heartbeats that they concern. These are decided again after the
    /// records have been applied.
    pub(super) fn submit(mut self, effects: &mut GroupEffects) {
        if self.records.is_empty() && self.metadata != MetadataRefresh::Done {
            return;
        }
        let (next_target, group_id) = (self.next_target(), Arc::clone(&self.group.id));
        self.remember_metadata();
        if let Some(sessions) = self.sessions.get_mut(&group_id) {
            sessions.revision += 1;
            if let Some(Group::Consumer(former)) = self.former {
                wake_affected_members(sessions, former, &self.group, &self.records);
                if let Some(wait) = next_target {
                    // The wall clock counts whole milliseconds.
                    let due = self.now.instant + wait + Duration::from_millis(1);
                    if !former.needs_target() {
                        sessions.wake_ending_before(due + TARGET_DELAY_MAX);
                    }
                    effects.set_timer(GroupTimer::AssignmentInterval { group_id: Arc::clone(&group_id) }, due);
                }
            }
        }
        if !self.records.is_empty() {
            if self.metadata == MetadataRefresh::Done {
                effects.when_committed(GroupCompletion::MetadataRefreshed { group_id });
            }
            // With many members or topics, the records exceed a batch. The next heartbeat completes what is written in part.
            if !self.converts_members() {
                effects.allow_split();
            }
            effects.records.append(&mut self.records);
            effects.apply_before_next_input();
        }
    }

    /// Whether members move into a group of the other type. A part of that would lose some of them, with the partitions that they read.
    fn converts_members(&self) -> bool {
        matches!(self.former, Some(Group::Classic(classic)) if !classic.members.is_empty())
            || matches!(self.records.last(), Some(GroupRecord::Downgrade(_)))
    }
}

fn wake_affected_members(
    sessions: &mut GroupSessions,
    former: &ConsumerGroup,
    group: &ConsumerGroup,
    records: &[GroupRecord],
) {
    for record in records {
        let GroupRecord::Consumer { record, .. } = record else { continue };
        match record {
            ConsumerRecord::TargetAssignmentMetadata(Some(_)) => sessions.target_changed(group),
            ConsumerRecord::Member(id, None) => sessions.wake(id),
            ConsumerRecord::CurrentAssignment(id, _) => {
                let released =
                    former.current_assignment(id).partitions().filter(|partition| group.owner(partition).is_none());
                released.for_each(|partition| sessions.released(partition));
            }
            _ => {}
        }
    }
}

fn blank_member() -> Member {
    Member {
        instance_id: None,
        rack_id: None,
        server_assignor: None,
        subscribed_topic_regex: Some(String::new()),
        ..Member::default()
    }
}
