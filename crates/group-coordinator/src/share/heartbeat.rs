//! ShareGroupHeartbeat: members join, receive their assignments, and leave or lose their sessions.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use dohle_coordinator_runtime::Allowance;
use dohle_model::TopicId;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::share_group_heartbeat_response::{Assignment, TopicPartitions};
use dohle_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use dohle_protocol::rebalances::RebalanceReason;

use super::assignor;
use super::group::{ShareDraft, ShareGroup};
use super::initialization::Initialization;
use super::manager::{ShareGroupManager, ShareResponder};
use super::records::{CurrentAssignment, Member, ShareRecord};
use super::state_lock::Attempt;
use crate::context::{Context, GroupEffects};
use crate::error::GroupError;
use crate::groups::Groups;
use crate::modern::epochs::{JOIN_EPOCH, LEAVE_EPOCH, validate_member_epoch};
use crate::modern::group::ModernGroup as _;
use crate::modern::heartbeat_timing::interval_ms;
use crate::modern::partitions::{Partitions, by_topic};
use crate::rebalances::Cause;

/// A valid request. The names of its topics are sorted and distinct.
#[derive(Debug)]
pub(crate) struct Heartbeat {
    pub(crate) request: ShareGroupHeartbeatRequest,
    pub(crate) client_id: String,
    pub(crate) client_address: IpAddr,
}

/// The decision about a heartbeat.
#[derive(Debug)]
pub(crate) struct HeartbeatReply {
    pub(crate) response: ShareGroupHeartbeatResponse,
    /// The partitions to initialize. The response does not wait for that.
    pub(crate) initialization: Option<Initialization>,
}

impl HeartbeatReply {
    fn new(member_id: String, member_epoch: i32, interval: Duration) -> Self {
        let response = ShareGroupHeartbeatResponse {
            member_id: Some(member_id),
            member_epoch,
            heartbeat_interval_ms: interval_ms(interval),
            ..Default::default()
        };

        Self {
            response,
            initialization: None,
        }
    }
}

impl ShareGroupManager {
    /// Handles a ShareGroupHeartbeat.
    pub(super) fn heartbeat(
        &mut self,
        groups: &Groups,
        context: &mut Context<'_>,
        heartbeat: Heartbeat,
        responder: ShareResponder<HeartbeatReply>,
    ) {
        let epoch = heartbeat.request.member_epoch;
        let decided = if let Some(interval) = self.extend_session(context, &heartbeat.request) {
            Ok(HeartbeatReply::new(
                heartbeat.request.member_id,
                epoch,
                interval,
            ))
        } else if epoch == LEAVE_EPOCH {
            self.leave(groups, context, heartbeat.request)
        } else {
            self.join_or_reconcile(groups, context, heartbeat)
        };

        let repeats = |reply: &HeartbeatReply| {
            reply.response.member_epoch == epoch && reply.response.assignment.is_none()
        };
        context.reply_to_heartbeat(responder, decided, repeats);
    }

    /// Handles the expiry of a member's timer.
    pub(crate) fn check_deadline(
        &mut self,
        groups: &Groups,
        context: &mut Context<'_>,
        group_id: &Arc<str>,
        member_id: &Arc<str>,
    ) {
        // The end of the session is the only deadline of a member.
        let missed = self
            .sessions
            .missed_deadline(groups, context, group_id, member_id);
        if missed.is_some() {
            let draft = self.sessions.draft(groups, context, group_id);
            let cause = draft
                .group
                .cause_of(RebalanceReason::SessionExpired, member_id);
            let cause = cause.with_timeout(draft.settings.session_timeout);
            draft.remove_member(member_id, cause, context.effects);
        }
    }

    /// Starts the sessions of all members of a group that was loaded.
    pub(crate) fn restart_all_sessions(
        &mut self,
        groups: &Groups,
        context: &mut Context<'_>,
        group_id: &str,
    ) {
        let mut draft = self.sessions.draft(groups, context, group_id);
        for id in draft.group.members.clone().keys() {
            draft.restart_session(id, context.effects);
        }
    }

    /// Decides the most frequent heartbeat without a draft: a plain one of a member that has nothing to do. Returns the
    /// interval.
    fn extend_session(
        &mut self,
        context: &Context<'_>,
        request: &ShareGroupHeartbeatRequest,
    ) -> Option<Duration> {
        if request.rack_id.is_some() || request.subscribed_topic_names.is_some() {
            return None;
        }

        let now = context.now.instant;
        self.sessions.extend_settled_session(
            &request.group_id,
            &request.member_id,
            request.member_epoch,
            now,
        )
    }

    fn leave(
        &mut self,
        groups: &Groups,
        context: &mut Context<'_>,
        request: ShareGroupHeartbeatRequest,
    ) -> Result<HeartbeatReply, GroupError> {
        let group = ShareGroup::require(&request.group_id, groups.get(&request.group_id))?;
        let id = group.find_member(&request.member_id, None)?;
        let cause = group.cause_of(RebalanceReason::Left, id);
        self.sessions
            .draft(groups, context, &group.id)
            .remove_member(id, cause, context.effects);

        Ok(HeartbeatReply::new(
            request.member_id,
            LEAVE_EPOCH,
            Duration::ZERO,
        ))
    }

    fn join_or_reconcile(
        &mut self,
        groups: &Groups,
        context: &mut Context<'_>,
        heartbeat: Heartbeat,
    ) -> Result<HeartbeatReply, GroupError> {
        let request = &heartbeat.request;
        let sent_epoch = request.member_epoch;
        let is_complete = request.subscribed_topic_names.is_some();
        let awaits_retry = self.awaits_retry(context, &request.group_id);

        let mut draft = self.sessions.draft(groups, context, &request.group_id);
        let id = draft.admit_member(request)?;
        let has_missed_response = sent_epoch != draft.group.current_assignment(&id).epoch;

        draft.update_member(&id, heartbeat);
        draft.refresh_metadata_with(|_, _| false);

        // Newly initialized partitions can only be assigned in a new epoch.
        if !draft.group.needs_target()
            && draft.causes.is_empty()
            && draft.has_unassigned_partitions()
        {
            draft
                .causes
                .push(Cause::new(RebalanceReason::PartitionsInitialized));
        }

        let has_new_epoch = !draft.causes.is_empty();
        draft.update_epoch();
        draft.update_target(&mut context.effects.memory);
        let has_other_assignment = draft.reconcile(&id, has_new_epoch);
        draft.restart_session(&id, context.effects);

        let current = draft.group.current_assignment(&id);
        let mut reply = HeartbeatReply::new(
            id.as_ref().to_owned(),
            current.epoch,
            draft.settings.heartbeat_interval,
        );
        // librdkafka goes on with plain heartbeats after one has timed out, and would never learn of the assignment
        // that it missed.
        if is_complete || has_other_assignment || has_missed_response {
            reply.response.assignment = Some(assignment_of(&current.assigned));
        }

        // Subscribed partitions without state have to be initialized before they can be assigned.
        draft.await_missing_topics(context.cluster);
        let names = draft.group.subscribed_topics().names();
        let offsets = draft.group.uninitialized_partitions(names, context.cluster);

        let is_settled = offsets.is_empty() && !draft.group.needs_target();

        if !offsets.is_empty()
            && !awaits_retry
            && draft
                .group
                .admit_initialization(&offsets, &mut context.effects.memory)
        {
            let attempt = self.locks.attempt(Arc::clone(&draft.group.id), |lock| {
                draft.start_initialization(lock, offsets)
            });
            if let Attempt::Started(initialization) = attempt {
                reply.initialization = Some(initialization);
            }
        }

        // The next heartbeat of a settled member needs no draft: see `extend_session`.
        let (_, sessions) = draft.group_and_sessions();
        let settled = is_settled.then_some((reply.response.member_epoch, sessions.revision));
        sessions.of(&id, context.now.instant).settled = settled;

        draft.submit(context.effects);
        Ok(reply)
    }
}

impl ShareDraft<'_> {
    /// Checks that the sender may join, or is a member with a valid epoch. Returns its id.
    fn admit_member(&self, request: &ShareGroupHeartbeatRequest) -> Result<Arc<str>, GroupError> {
        let sent = request.member_epoch;
        if self.former.is_none() && sent != JOIN_EPOCH {
            let message = format!("Share group {} not found.", request.group_id);
            return Err(GroupError::new(ErrorCode::GroupIdNotFound, message));
        }

        ShareGroup::check_id(&request.group_id, self.former)?;
        self.check_group_size(&request.member_id, None)?;

        if sent == JOIN_EPOCH {
            return Ok(request.member_id.as_str().into());
        }

        let id = self.group.find_member(&request.member_id, None)?;
        let CurrentAssignment {
            epoch,
            previous_epoch,
            ..
        } = *self.group.current_assignment(id);
        if sent < epoch && sent != previous_epoch {
            let message = format!(
                "The share group member has a smaller member epoch ({sent}) than the one known by the group coordinator ({epoch}), \
                 and it does not match the previous member epoch ({previous_epoch}). The member must abandon all its partitions \
                 and rejoin."
            );
            return Err(GroupError::new(ErrorCode::FencedMemberEpoch, message));
        }

        validate_member_epoch(ShareGroup::TYPE, sent, epoch, || sent == previous_epoch)?;
        Ok(Arc::clone(id))
    }

    /// Adds or changes a member. Only other topics need a new epoch.
    fn update_member(
        &mut self,
        id: &Arc<str>,
        Heartbeat {
            request,
            client_id,
            client_address,
        }: Heartbeat,
    ) {
        let former = self.group.members.get(id).cloned();
        let former_topics = former
            .as_ref()
            .map_or(&[][..], |former| &former.subscribed_topic_names);
        let member = Member {
            rack_id: request.rack_id.or_else(|| former.as_ref()?.rack_id.clone()),
            client_id,
            client_host: format!("/{client_address}"),
            subscribed_topic_names: request
                .subscribed_topic_names
                .unwrap_or_else(|| former_topics.to_vec()),
        };

        if member.subscribed_topic_names != former_topics {
            let cause = match former {
                Some(_) => Cause::new(RebalanceReason::SubscriptionChanged)
                    .with_topics(&member.subscribed_topic_names),
                None => Cause::new(RebalanceReason::Joined),
            };
            self.causes
                .push(cause.by_member(id, None, &member.client_id, &member.client_host));
        }

        if former.as_deref() != Some(&member) {
            self.write(ShareRecord::Member(Arc::clone(id), Some(Arc::new(member))));
        }
    }

    /// Removes a member and completes the decision.
    fn remove_member(mut self, id: &Arc<str>, cause: Cause, effects: &mut GroupEffects) {
        let reason = cause.reason.summary();
        tracing::info!(group_id = %self.group.id, member_id = %id, reason, "removing a member");
        self.erase_member(id);
        self.causes.push(cause);
        self.update_epoch_after_removal();
        self.submit(effects);
    }

    /// Whether partitions of the subscribed topics have been initialized since the target was computed.
    fn has_unassigned_partitions(&self) -> bool {
        let group = &*self.group;
        let assigned: BTreeSet<_> = group
            .members
            .keys()
            .flat_map(|id| group.target(id))
            .collect();
        let mut assignable = group
            .subscribed_topics()
            .names()
            .flat_map(|name| group.assignable_partitions(name, self.cluster));
        assignable.any(|partition| !assigned.contains(&partition))
    }

    /// Computes a new target if one is due, and if there is memory for it.
    fn update_target(&mut self, memory: &mut Allowance) {
        let cluster = self.cluster;
        let size = |group: &ShareGroup| {
            group
                .subscribed_topics()
                .names()
                .map(|name| group.assignable_partitions(name, cluster).len())
                .sum()
        };
        if !self.is_target_due() || !self.admit_target(memory, size) {
            return;
        }

        let group = ShareGroup::clone(&self.group);
        self.write_target(
            group
                .members
                .keys()
                .zip(assignor::assign(&group, self.cluster)),
        );

        tracing::info!(
            group_id = %group.id,
            group_epoch = group.epoch.number,
            members = group.members.size(),
            assignor = assignor::NAME,
            reason = group.epoch.rebalances.latest().map(|(reason, _)| reason),
            "computed a target assignment"
        );
    }

    /// Moves a member to its target, without the topics that it has given up since that was computed. Returns whether
    /// its assignment has changed.
    fn reconcile(&mut self, id: &Arc<str>, has_new_epoch: bool) -> bool {
        let group = &*self.group;
        let epoch = self.group.assignment_epoch();
        let current = group.current_assignment(id);
        if current.epoch == epoch && !has_new_epoch {
            return false;
        }

        let names = &group.members[id].subscribed_topic_names;
        let subscribed: BTreeSet<TopicId> = names
            .iter()
            .filter_map(|name| Some(self.cluster.topic(name)?.id))
            .collect();
        let next = CurrentAssignment {
            epoch,
            previous_epoch: if current.epoch == epoch {
                current.previous_epoch
            } else {
                current.epoch
            },
            assigned: group
                .target(id)
                .iter()
                .filter(|(topic, _)| subscribed.contains(topic))
                .copied()
                .collect(),
        };

        let has_changed = next.assigned != current.assigned;
        if next != *current {
            self.write(ShareRecord::CurrentAssignment(
                Arc::clone(id),
                Some(Arc::new(next)),
            ));
        }

        has_changed
    }

    fn restart_session(&mut self, id: &Arc<str>, effects: &mut GroupEffects) {
        self.restart_session_with(id, self.settings.session_timeout, None, effects);
    }
}

fn assignment_of(assigned: &Partitions) -> Assignment {
    let topics = by_topic(assigned).map(|(topic_id, partitions)| TopicPartitions {
        topic_id,
        partitions,
    });

    Assignment {
        topic_partitions: topics.collect(),
    }
}
