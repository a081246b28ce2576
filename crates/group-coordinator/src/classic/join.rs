//! JoinGroup and the join phase, which determines the members of the next generation.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::JoinGroupResponse;
use dohle_protocol::rebalances::RebalanceReason;

use crate::classic::group::{ClassicGroup, GroupState, InitialDelay};
use crate::classic::member::{JoinResponder, Member, Protocol, milliseconds};
use crate::classic::sync::{answer_sync, sync_error};
use crate::cluster_view::TopicFilter;
use crate::context::Context;
use crate::group::Group;
use crate::groups::Groups;
use crate::inputs::{GroupCompletion, GroupTimer};
use crate::rebalances::Cause;
use crate::records::GroupRecord;

/// Minimum delay before the next attempt when no member has rejoined, whatever rebalance timeout the members request.
const REJOIN_DELAY_MIN: Duration = Duration::from_secs(1);

/// A JoinGroup request.
#[derive(Clone, Debug)]
pub(crate) struct Join {
    pub(crate) group_id: String,
    /// Empty if the member has no id yet.
    pub(crate) member_id: String,
    pub(crate) instance_id: Option<String>,
    pub(crate) client_id: String,
    pub(crate) client_host: String,
    pub(crate) session_timeout_ms: i32,
    pub(crate) rebalance_timeout_ms: i32,
    pub(crate) protocol_type: String,
    pub(crate) protocols: Vec<Protocol>,
    /// Why the client joins, in its own words (since version 8, KIP-800).
    pub(crate) reason: Option<String>,
    /// Whether a dynamic member must rejoin with the id it is given (since version 4, KIP-394).
    pub(crate) requires_known_member_id: bool,
    /// Whether the leader understands that it can skip the assignment (since version 9, KIP-814).
    pub(crate) supports_skipping_assignment: bool,
    /// Makes the id of a new member unique.
    pub(crate) unique_suffix: String,
    /// The topics that the sender may see. In a consumer group, the regular expressions of other members match them.
    pub(crate) visible: TopicFilter,
}

impl Join {
    pub(crate) fn new_member_id(&self) -> Arc<str> {
        format!(
            "{}-{}",
            self.instance_id.as_ref().unwrap_or(&self.client_id),
            self.unique_suffix
        )
        .into()
    }
}

/// A response that refuses a join.
pub(crate) fn join_error(member_id: &str, code: ErrorCode) -> JoinGroupResponse {
    JoinGroupResponse {
        error_code: code.code(),
        generation_id: -1,
        protocol_name: None,
        member_id: member_id.to_owned(),
        ..JoinGroupResponse::default()
    }
}

/// Answers a JoinGroup.
fn answer_join(context: &mut Context<'_>, responder: JoinResponder, response: JoinGroupResponse) {
    context.reply_to_member(responder, response.error_code, response);
}

pub(super) fn refuse_join(
    context: &mut Context<'_>,
    responder: JoinResponder,
    member_id: &str,
    code: ErrorCode,
) {
    answer_join(context, responder, join_error(member_id, code));
}

/// Handles a JoinGroup. The reply is immediate only if there is no join phase to wait for.
pub(crate) fn join(
    groups: &mut Groups,
    context: &mut Context<'_>,
    join: &Join,
    responder: JoinResponder,
) {
    if let Some(group) = groups.classic_mut(&join.group_id) {
        return group.join(context, responder, join);
    }

    // A classic group may only replace an empty consumer group or streams group.
    if groups
        .get(&join.group_id)
        .is_some_and(|group| matches!(group, Group::Share(_)) || !group.is_empty())
    {
        return refuse_join(context, responder, "", ErrorCode::InconsistentGroupProtocol);
    }

    if !join.member_id.is_empty() {
        return refuse_join(
            context,
            responder,
            &join.member_id,
            ErrorCode::UnknownMemberId,
        );
    }

    let group_id: Arc<str> = join.group_id.as_str().into();
    let mut group = ClassicGroup::new(Arc::clone(&group_id), Some(context.now.wall_ms));
    group.rebalances = groups
        .get(&group_id)
        .map(|former| former.rebalances().clone())
        .unwrap_or_default();
    group.join(context, responder, join);

    if group.is_unused() {
        return;
    }

    // The new group replaces an empty consumer group or streams group.
    if let Some(former) = groups.get(&group_id) {
        context.effects.records.extend(former.tombstones());
    }
    groups.insert(Group::Classic(group));

    // The log records a group from the start, so that the next coordinator lists it as well.
    let value = Some(ClassicGroup::created_value(context.now.wall_ms));
    context.effects.append(GroupRecord::Group {
        group_id: Arc::clone(&group_id),
        value,
    });
    context
        .effects
        .when_committed(GroupCompletion::Created { group_id });
}

impl ClassicGroup {
    fn join(&mut self, context: &mut Context<'_>, responder: JoinResponder, join: &Join) {
        if !self.accepts(context, &join.member_id) {
            self.remove_member(context, &join.member_id);
            refuse_join(context, responder, "", ErrorCode::GroupMaxSizeReached);
        } else if !self.supports_protocols(&join.protocol_type, &join.protocols) {
            refuse_join(
                context,
                responder,
                &join.member_id,
                ErrorCode::InconsistentGroupProtocol,
            );
        } else if join.member_id.is_empty() {
            self.join_new(context, responder, join);
        } else {
            self.join_existing(context, responder, join);
        }
    }

    /// Whether there is no reason to keep the group, unless it has offsets.
    pub(crate) fn is_unused(&self) -> bool {
        self.state == GroupState::Empty && self.generation_id == 0 && self.pending_joins.is_empty()
    }

    /// Whether the group has room for the member (`group.max.size`).
    fn accepts(&self, context: &Context<'_>, member_id: &str) -> bool {
        let size_max = context.config.group_size_max;

        match self.state {
            GroupState::Empty => true,
            // If the limit was lowered below the group's size, the first members to rejoin stay.
            GroupState::PreparingRebalance => {
                self.members
                    .get(member_id)
                    .is_some_and(|member| member.awaiting_join.is_some())
                    || self.awaiting_join_count() < size_max
            }
            GroupState::CompletingRebalance | GroupState::Stable => {
                self.members.contains_key(member_id) || self.members.len() < size_max
            }
        }
    }

    fn join_new(&mut self, context: &mut Context<'_>, responder: JoinResponder, join: &Join) {
        let new_id = join.new_member_id();

        match &join.instance_id {
            Some(instance_id) => match self.static_members.get(instance_id) {
                Some(current) => {
                    let current = Arc::clone(current);
                    tracing::info!(group_id = %self.id, instance_id, former = %current, member_id = %new_id, "replacing a static member that rejoined without its id");
                    self.join_in_place_of(context, responder, join, &current, &new_id);
                }
                None => self.join_as(context, responder, join, new_id),
            },
            None if join.requires_known_member_id => {
                self.await_pending_member(
                    context,
                    Arc::clone(&new_id),
                    milliseconds(join.session_timeout_ms),
                );
                refuse_join(context, responder, &new_id, ErrorCode::MemberIdRequired);
            }
            None => self.join_as(context, responder, join, new_id),
        }
    }

    fn join_existing(&mut self, context: &mut Context<'_>, responder: JoinResponder, join: &Join) {
        let member_id = join.member_id.as_str();

        // Only dynamic members are given an id before they join.
        if join.instance_id.is_none()
            && let Some(pending) = self.pending_joins.get(member_id)
        {
            let pending = Arc::clone(pending);
            self.join_as(context, responder, join, pending);
            return;
        }

        if let Err(code) = self.validate_member(member_id, join.instance_id.as_deref()) {
            refuse_join(context, responder, member_id, code);
            return;
        }

        let unchanged = self
            .members
            .get(member_id)
            .is_some_and(|member| member.protocols == join.protocols);
        match self.state {
            GroupState::PreparingRebalance => self.rejoin(context, responder, join),
            // The member may have missed the response.
            GroupState::CompletingRebalance if unchanged => {
                self.reply_generation(context, responder, member_id)
            }
            GroupState::CompletingRebalance => self.rejoin(context, responder, join),
            // A leader rejoins when it notices a change, for instance in the subscribed topics.
            GroupState::Stable if self.is_leader(member_id) || !unchanged => {
                self.rejoin(context, responder, join)
            }
            GroupState::Stable => self.reply_generation(context, responder, member_id),
            GroupState::Empty => {
                refuse_join(context, responder, member_id, ErrorCode::UnknownMemberId)
            }
        }
    }

    /// Adds a member that waits for the join phase to end.
    fn join_as(
        &mut self,
        context: &mut Context<'_>,
        responder: JoinResponder,
        join: &Join,
        member_id: Arc<str>,
    ) {
        if let Some(delay) = &mut self.initial_delay {
            delay.new_member_added = true;
        }

        if self.members.is_empty() {
            self.protocol_type = Some(join.protocol_type.clone());
        }

        if self.pending_joins.contains(&member_id) {
            context.effects.cancel_timer(GroupTimer::Session {
                group_id: Arc::clone(&self.id),
                member_id: Arc::clone(&member_id),
            });
        }

        self.add(Member {
            id: Arc::clone(&member_id),
            instance_id: join.instance_id.clone(),
            client_id: join.client_id.clone(),
            client_host: join.client_host.clone(),
            rebalance_timeout_ms: join.rebalance_timeout_ms,
            session_timeout_ms: join.session_timeout_ms,
            protocols: join.protocols.clone(),
            assignment: Bytes::new(),
            awaiting_join: Some(responder),
            awaiting_sync: None,
            is_new: true,
            session: None,
        });

        // The member cannot send heartbeats while its join waits, and nothing watches its connection. This timeout
        // removes it if the client is gone.
        self.restart_session_with(context, &member_id, context.config.new_member_join_timeout);

        self.rebalance_or_complete_join(
            context,
            vec![join.cause(RebalanceReason::Joined, &member_id)],
        );
    }

    fn rejoin(&mut self, context: &mut Context<'_>, responder: JoinResponder, join: &Join) {
        let causes = self.causes_of_rejoin(join, context.cluster);
        self.update_from(context, &join.member_id, responder, join);
        self.rebalance_or_complete_join(context, causes);
    }

    /// Updates a rejoining member from its request, and keeps the request waiting.
    fn update_from(
        &mut self,
        context: &mut Context<'_>,
        member_id: &str,
        responder: JoinResponder,
        join: &Join,
    ) {
        let mut superseded = None;
        self.update(member_id, |member| {
            member.protocols.clone_from(&join.protocols);
            member.rebalance_timeout_ms = join.rebalance_timeout_ms;
            member.session_timeout_ms = join.session_timeout_ms;
            superseded = member.awaiting_join.replace(responder);
        });

        // The client must have given up on the earlier request, since it sent another one (KAFKA-20938).
        if let Some(responder) = superseded {
            refuse_join(context, responder, member_id, ErrorCode::NotCoordinator);
        }
    }

    /// Handles a static member that has rejoined without its id (KIP-345).
    fn join_in_place_of(
        &mut self,
        context: &mut Context<'_>,
        responder: JoinResponder,
        join: &Join,
        former_id: &Arc<str>,
        new_id: &Arc<str>,
    ) {
        let leader_before = self.leader.clone();
        let Some(mut former) = self.replace_static_member(former_id, new_id) else {
            return;
        };

        self.fence(context, &mut former);
        self.restart_session(context, new_id);

        match self.state {
            GroupState::Stable => {
                let offered = |member: &mut Member| {
                    member.protocols.clone_from(&join.protocols);
                    member.rebalance_timeout_ms = join.rebalance_timeout_ms;
                    member.session_timeout_ms = join.session_timeout_ms;
                };
                self.update(new_id, offered);

                // The group needs a rebalance only if the new member's protocols change the choice.
                if self.select_protocol() != self.protocol_name {
                    self.update_from(context, new_id, responder, join);
                    self.prepare_rebalance(
                        context,
                        vec![join.cause(RebalanceReason::StaticProtocolsChanged, new_id)],
                    );
                    return;
                }

                let value = Some(self.to_value(|member| member.assignment.clone()));
                context.effects.append(GroupRecord::Group {
                    group_id: Arc::clone(&self.id),
                    value,
                });
                context
                    .effects
                    .when_committed(GroupCompletion::StaticMemberReplaced {
                        group_id: Arc::clone(&self.id),
                        former: Box::new(former),
                        new_id: Arc::clone(new_id),
                    });

                let is_leader = self.is_leader(new_id);
                let mut response = self.generation_response(new_id);
                if join.supports_skipping_assignment {
                    response.skip_assignment = is_leader;
                } else {
                    // A client that cannot skip the assignment must not consider itself the leader, so it is sent the
                    // former id.
                    response.leader = leader_before.as_deref().unwrap_or_default().to_owned();
                    response.members = Vec::new();
                }

                // Unlike other ids, the new one is in the log.
                context.effects.reply(responder, response);
            }
            GroupState::CompletingRebalance => {
                // The leader may already be computing an assignment for the former id.
                self.update_from(context, new_id, responder, join);
                self.prepare_rebalance(
                    context,
                    vec![join.cause(RebalanceReason::StaticMemberReplaced, new_id)],
                );
            }
            GroupState::PreparingRebalance | GroupState::Empty => {
                self.rebalances
                    .add(join.cause(RebalanceReason::StaticMemberReplaced, new_id));
                self.update_from(context, new_id, responder, join);
                self.maybe_complete_join(context);
            }
        }
    }

    /// Answers the waiting requests of a replaced static member and cancels its session.
    fn fence(&self, context: &mut Context<'_>, former: &mut Member) {
        if let Some(responder) = former.awaiting_join.take() {
            refuse_join(context, responder, &former.id, ErrorCode::FencedInstanceId);
        }
        if let Some(responder) = former.awaiting_sync.take() {
            answer_sync(context, responder, sync_error(ErrorCode::FencedInstanceId));
        }

        context.effects.cancel_timer(GroupTimer::Session {
            group_id: Arc::clone(&self.id),
            member_id: Arc::clone(&former.id),
        });
    }

    /// Restores the former static member after the record of its replacement could not be committed.
    pub(crate) fn undo_static_replacement(
        &mut self,
        context: &mut Context<'_>,
        former: Member,
        new_id: &Arc<str>,
    ) {
        let former_id = Arc::clone(&former.id);
        let Some(mut replaced) = self.replace_static_member(new_id, &former_id) else {
            return;
        };

        self.fence(context, &mut replaced);
        self.update(&former_id, |member| {
            *member = Member {
                assignment: member.assignment.clone(),
                session: None,
                ..former
            };
        });
        self.restart_session(context, &former_id);
    }

    fn generation_response(&self, member_id: &str) -> JoinGroupResponse {
        JoinGroupResponse {
            error_code: ErrorCode::None.code(),
            generation_id: self.generation_id,
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol_name.clone(),
            leader: self.leader.as_deref().unwrap_or_default().to_owned(),
            skip_assignment: false,
            member_id: member_id.to_owned(),
            members: if self.is_leader(member_id) {
                self.join_response_members()
            } else {
                Vec::new()
            },
            ..JoinGroupResponse::default()
        }
    }

    fn reply_generation(
        &self,
        context: &mut Context<'_>,
        responder: JoinResponder,
        member_id: &str,
    ) {
        let mut response = self.generation_response(member_id);
        if self.state == GroupState::Stable {
            response.members = Vec::new();
        }
        answer_join(context, responder, response);
    }

    pub(super) fn rebalance_or_complete_join(
        &mut self,
        context: &mut Context<'_>,
        causes: Vec<Cause>,
    ) {
        if self.state == GroupState::PreparingRebalance {
            for cause in causes {
                self.rebalances.add(cause);
            }
            self.maybe_complete_join(context);
        } else {
            self.prepare_rebalance(context, causes);
        }
    }

    fn join_timer(&self) -> GroupTimer {
        GroupTimer::JoinPhase {
            group_id: Arc::clone(&self.id),
        }
    }

    fn sync_timer(&self) -> GroupTimer {
        GroupTimer::SyncPhase {
            group_id: Arc::clone(&self.id),
        }
    }

    /// Starts a join phase. The group must not already be in one.
    pub(crate) fn prepare_rebalance(&mut self, context: &mut Context<'_>, causes: Vec<Cause>) {
        if self.state == GroupState::CompletingRebalance {
            self.drop_assignments(context, ErrorCode::RebalanceInProgress);
        }

        self.pending_syncs.clear();
        context.effects.cancel_timer(self.sync_timer());

        let reason = causes.first().map(|cause| cause.reason.summary());
        tracing::info!(group_id = %self.id, state = %self.state, generation_id = self.generation_id, reason, "preparing to rebalance group");

        if context.effects.memory.is_scarce() {
            self.rebalances.clear();
        }

        self.rebalances
            .start(self.next_generation_id(), context.now.wall_ms, causes);

        let was_empty = self.state == GroupState::Empty;
        self.transition_to(GroupState::PreparingRebalance, context.now.wall_ms);

        if was_empty {
            let delay = context.config.initial_rebalance_delay;
            let remaining = self.rebalance_timeout().saturating_sub(delay);
            self.initial_delay = Some(InitialDelay {
                delay,
                remaining,
                new_member_added: false,
            });
            context
                .effects
                .set_timer(self.join_timer(), context.now.instant + delay);
        } else if self.all_members_joined() {
            self.complete_join(context);
        } else {
            context.effects.set_timer(
                self.join_timer(),
                context.now.instant + self.rebalance_timeout(),
            );
        }
    }

    /// Ends the join phase if no more members are expected. The first join phase of a group always lasts for its
    /// initial delay.
    pub(crate) fn maybe_complete_join(&mut self, context: &mut Context<'_>) {
        if self.state == GroupState::PreparingRebalance
            && self.initial_delay.is_none()
            && self.all_members_joined()
        {
            self.complete_join(context);
        }
    }

    /// Handles the end of the initial delay, or of the maximum duration of a join phase.
    pub(crate) fn join_phase_expired(&mut self, context: &mut Context<'_>) {
        if self.state != GroupState::PreparingRebalance {
            return;
        }

        // The initial delay is extended for as long as new members keep arriving.
        if let Some(delay) = &mut self.initial_delay
            && delay.new_member_added
            && !delay.remaining.is_zero()
        {
            let next = context.config.initial_rebalance_delay.min(delay.remaining);
            *delay = InitialDelay {
                delay: next,
                remaining: delay.remaining.saturating_sub(delay.delay),
                new_member_added: false,
            };
            context
                .effects
                .set_timer(self.join_timer(), context.now.instant + next);
            return;
        }

        self.complete_join(context);
    }

    /// Ends the join phase with the members that have joined. Static members stay in the group even if they have not.
    pub(crate) fn complete_join(&mut self, context: &mut Context<'_>) {
        context.effects.cancel_timer(self.join_timer());

        let late: Vec<Cause> = self
            .members
            .values()
            .filter(|member| member.awaiting_join.is_none())
            .map(|member| self.cause_of(RebalanceReason::MissedJoin, &member.id))
            .collect();
        let timeout = self.rebalance_timeout();
        for cause in late {
            cause.warn_of_slow_poll(&self.id);
            self.rebalances.add(cause.with_timeout(timeout));
        }

        let gone: Vec<Arc<str>> = self
            .members
            .values()
            .filter(|member| member.awaiting_join.is_none() && member.instance_id.is_none())
            .map(|member| Arc::clone(&member.id))
            .collect();
        for member_id in gone {
            tracing::info!(group_id = %self.id, %member_id, "removing a member that did not rejoin");
            self.remove_member(context, &member_id);
        }

        if !self.elect_joined_leader() && !self.members.is_empty() {
            // All remaining members are static and absent: either their sessions expire or one of them comes back.
            tracing::warn!(group_id = %self.id, "no member rejoined the group");

            let delay = self.rebalance_timeout().max(REJOIN_DELAY_MIN);
            context
                .effects
                .set_timer(self.join_timer(), context.now.instant + delay);
            return;
        }

        self.initial_delay = None;
        self.begin_generation(context.now.wall_ms);
        self.partition_counts = self.count_partitions(context.cluster);

        if self.state == GroupState::Empty {
            self.rebalances.end(context.now.wall_ms);
            tracing::info!(group_id = %self.id, generation_id = self.generation_id, "group is now empty");

            let value = Some(self.to_value(|_| Bytes::new()));
            context.effects.append(GroupRecord::Group {
                group_id: Arc::clone(&self.id),
                value,
            });
            return;
        }

        tracing::info!(group_id = %self.id, generation_id = self.generation_id, members = self.members.len(), "join phase completed");

        let ids: Vec<Arc<str>> = self.members.keys().cloned().collect();
        for id in ids {
            if let Some(responder) = self.take_awaiting_join(&id) {
                answer_join(context, responder, self.generation_response(&id));
            }
            if let Some(member) = self.members.get_mut(&id) {
                member.is_new = false;
            }
            self.restart_session(context, &id);
            self.pending_syncs.insert(id);
        }

        context.effects.set_timer(
            self.sync_timer(),
            context.now.instant + self.rebalance_timeout(),
        );
    }

    /// Handles the deadline by which members had to request their assignments: as long as a join phase may last.
    pub(crate) fn sync_phase_expired(&mut self, context: &mut Context<'_>) {
        let in_phase = matches!(
            self.state,
            GroupState::CompletingRebalance | GroupState::Stable
        );
        if !in_phase || self.pending_syncs.is_empty() {
            return;
        }

        let timeout = self.rebalance_timeout();
        let mut causes = Vec::new();
        for member_id in std::mem::take(&mut self.pending_syncs) {
            causes.push(
                self.cause_of(RebalanceReason::MissedSync, &member_id)
                    .with_timeout(timeout),
            );
            tracing::info!(group_id = %self.id, %member_id, "removing a member that did not request its assignment");
            self.remove_member(context, &member_id);
        }

        self.prepare_rebalance(context, causes);
    }

    /// Records that a member has requested its assignment.
    pub(crate) fn synced(&mut self, context: &mut Context<'_>, member_id: &str) {
        self.pending_syncs.remove(member_id);
        if self.pending_syncs.is_empty() {
            context.effects.cancel_timer(self.sync_timer());
        }
    }

    /// Answers all waiting requests, because the group becomes a consumer group.
    pub(crate) fn ask_waiting_members_to_rejoin(&mut self, context: &mut Context<'_>) {
        self.release_syncs(context, ErrorCode::RebalanceInProgress);

        for id in self.members.keys().cloned().collect::<Vec<_>>() {
            if let Some(responder) = self.take_awaiting_join(&id) {
                refuse_join(context, responder, &id, ErrorCode::RebalanceInProgress);
                self.restart_session(context, &id);
            }
        }
    }

    /// Starts serving a loaded group: all sessions start again.
    pub(crate) fn resume(&mut self, context: &mut Context<'_>) {
        let ids: Vec<Arc<str>> = self.members.keys().cloned().collect();
        for id in &ids {
            self.restart_session(context, id);
        }

        if self.members.len() > context.config.group_size_max {
            self.prepare_rebalance(context, vec![Cause::new(RebalanceReason::SizeExceeded)]);
        }
    }
}
