//! The steps that decisions about a consumer group share: changes of members, a new target assignment, and
//! reconciliation.

use std::sync::Arc;
use std::time::Duration;

use dohle_coordinator_runtime::Allowance;
use dohle_model::TopicId;
use dohle_protocol::rebalances::RebalanceReason;

use super::assignors::Assignor;
use super::group::{ConsumerGroup, regex_of};
use super::reconciliation::{CurrentAssignment, MemberState, ReconciliationInput};
use super::records::{ConsumerRecord, Member};
use super::regular_expressions;
use crate::classic::member::milliseconds;
use crate::context::GroupEffects;
use crate::error::GroupError;
use crate::footprint::partition_count;
use crate::modern::draft::Draft;
use crate::modern::epochs::JOIN_EPOCH;
use crate::modern::group::ModernGroup as _;
use crate::modern::partitions::{Partition, Partitions};
use crate::modern::sessions::RebalanceStep;
use crate::rebalances::Cause;

/// The draft of a decision about a consumer group.
pub(crate) type ConsumerDraft<'a> = Draft<'a, ConsumerGroup>;

impl ConsumerDraft<'_> {
    /// A copy of a member, or a blank one.
    pub(super) fn member(&self, id: &str) -> Member {
        self.group
            .members
            .get(id)
            .map_or_else(blank_member, |member| Member::clone(member))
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

        let is_new = former.is_none();
        let former = former.unwrap_or_else(|| Arc::new(blank_member()));
        let member = Arc::new(member);
        self.write(ConsumerRecord::Member(
            Arc::clone(id),
            Some(Arc::clone(&member)),
        ));

        let mut is_other = member.subscribed_topic_names != former.subscribed_topic_names;
        if regex_of(&member) != regex_of(&former) {
            match regex_of(&member)
                .filter(|pattern| !self.group.resolved_regexes.contains_key(*pattern))
            {
                // As in Kafka, a new expression without matches starts no epoch.
                Some(new) => {
                    is_other |= self.resolve_regex(new, &regular_expressions::compile(new)?, None);
                    is_other |=
                        self.group.subscription(&former) != self.group.subscription(&member);
                }
                None => is_other = true,
            }

            self.remove_unused_regex(&former);
        }

        if is_other {
            self.has_other_subscription = true;
            let cause = if is_new {
                self.group.cause_of(RebalanceReason::Joined, id)
            } else {
                self.group
                    .cause_of(RebalanceReason::SubscriptionChanged, id)
                    .with_topics(self.group.subscription(&member).into_iter().flatten())
            };
            self.causes.push(cause);
        }

        Ok(())
    }

    /// Removes a member if the group has it.
    pub(super) fn remove_member(&mut self, id: &Arc<str>, cause: Cause) {
        if let Some(member) = self.group.members.get(id).cloned() {
            self.erase_member(id);
            self.remove_unused_regex(&member);
            self.causes.push(cause);
        }
    }

    /// Passes the place of a static member, with its partitions, on to its successor.
    pub(super) fn replace_member(&mut self, former: &Arc<str>, successor: &Arc<str>) {
        if successor != former {
            let cause = self
                .group
                .cause_of(RebalanceReason::StaticMemberReplaced, successor);
            self.remove_member(successor, cause);
        }

        let member = self.member(former);
        let target = self.group.target(former).clone();
        let current = CurrentAssignment {
            epoch: JOIN_EPOCH,
            previous_epoch: JOIN_EPOCH,
            ..self.group.current_assignment(former).clone()
        };

        self.erase_member(former);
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
        self.write(ConsumerRecord::Member(
            Arc::clone(id),
            Some(Arc::new(member)),
        ));
        self.write(ConsumerRecord::TargetAssignment(
            Arc::clone(id),
            Some(Arc::new(target)),
        ));
        self.write_current_assignment(id, current);
    }

    pub(super) fn write_current_assignment(&mut self, id: &Arc<str>, current: CurrentAssignment) {
        self.write(ConsumerRecord::CurrentAssignment(
            Arc::clone(id),
            Some(Arc::new(current)),
        ));
    }

    fn remove_unused_regex(&mut self, former: &Member) {
        if let Some(unused) = regex_of(former).filter(|pattern| self.group.regexes.of(pattern) == 0)
        {
            self.write(ConsumerRecord::RegularExpression(unused.into(), None));
        }
    }

    /// Computes a new target if one is due, and if there is memory for it.
    pub(super) fn update_target(&mut self, memory: &mut Allowance) {
        let cluster = self.cluster;
        let size =
            |group: &ConsumerGroup| partition_count(cluster, group.subscribed_topics().names());
        if !self.is_target_due() || !self.admit_target(memory, size) {
            return;
        }

        let group = ConsumerGroup::clone(&self.group);
        let assignor = Assignor::elected(&self.config.assignors, &group);
        self.write_target(
            group
                .members
                .keys()
                .zip(assignor.assign(&group, self.cluster)),
        );

        tracing::info!(
            group_id = %group.id,
            group_epoch = group.epoch.number,
            members = group.members.size(),
            assignor = assignor.name(),
            reason = group.epoch.rebalances.latest().map(|(reason, _)| reason),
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
        let is_named = |name: &str| {
            subscription
                .iter()
                .any(|it| it.binary_search_by(|it| it.as_str().cmp(name)).is_ok())
        };
        let is_subscribed = |topic: TopicId| {
            self.cluster
                .topic_by_id(topic)
                .is_some_and(|it| is_named(&it.name))
        };

        let is_free =
            |partition: &Partition| group.owner(partition).is_none_or(|owner| owner == id);
        let input = ReconciliationInput {
            target_epoch: group.assignment_epoch(),
            target: group.target(id),
            reported,
            is_subscribed: &is_subscribed,
            is_free: &is_free,
        };

        let Some(next) = current.reconcile(&input) else {
            return false;
        };

        assert!(
            next.partitions()
                .all(|it| current.since(it).is_some() || is_free(it)),
            "a partition has one owner"
        );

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
        self.restart_session_with(id, self.session_timeout(id), pending_step, effects);
    }

    /// The session timeout of a member. Classic members choose their own.
    pub(super) fn session_timeout(&self, id: &str) -> Duration {
        let classic = self.group.members[id].classic_member_metadata.as_ref();
        classic.map_or(self.settings.session_timeout, |it| {
            milliseconds(it.session_timeout_ms)
        })
    }

    /// Starts the sessions of all members of a group that was loaded or converted.
    pub(crate) fn restart_all_sessions(&mut self, effects: &mut GroupEffects) {
        for id in self.group.members.clone().keys() {
            let is_revoking =
                self.group.current_assignment(id).state == MemberState::UnrevokedPartitions;
            self.restart_session(id, is_revoking.then_some(RebalanceStep::Revoke), effects);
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
