//! The requests and timers of streams groups, and the owner of their state that is not in the log.

use std::collections::BTreeMap;
use std::sync::Arc;

use dohle_coordinator_runtime::Responder;
use dohle_coordinator_runtime::footprint::entry_bytes;
use dohle_protocol::messages::streams_group_describe_response::DescribedGroup;
use dohle_protocol::rebalances::RebalanceReason;

use super::describe::describe;
use super::group::StreamsGroup;
use super::heartbeat::{Heartbeat, StreamsHeartbeatReply};
use super::tasks::{TaskOffsets, offsets_bytes};
use super::transient_state::TransientState;
use crate::context::Context;
use crate::error::GroupError;
use crate::groups::Groups;
use crate::modern::group::ModernGroup as _;
use crate::modern::manager::{MissedDeadline, ModernGroupManager};
use crate::rebalances::Cause;

/// The requests about streams groups that a shard accepts.
#[derive(Debug)]
pub(crate) enum StreamsRequest {
    Heartbeat(
        Box<Heartbeat>,
        Responder<Result<StreamsHeartbeatReply, GroupError>>,
    ),
    Describe(String, Responder<Result<DescribedGroup, GroupError>>),
}

/// Decides about the streams groups of a shard.
#[derive(Debug, Default)]
pub(crate) struct StreamsGroupManager {
    pub(crate) sessions: ModernGroupManager<StreamsGroup>,
    /// The transient state of each group, by group id. Only groups with sessions have an entry.
    pub(super) states: BTreeMap<Arc<str>, TransientState>,
}

impl StreamsGroupManager {
    pub(crate) fn request(
        &mut self,
        groups: &Groups,
        context: &mut Context<'_>,
        request: StreamsRequest,
    ) {
        match request {
            StreamsRequest::Heartbeat(heartbeat, responder) => {
                self.heartbeat(groups, context, *heartbeat, responder)
            }
            StreamsRequest::Describe(group_id, responder) => {
                let state = self.states.get(group_id.as_str());
                context.effects.reply_at_once(
                    responder,
                    describe(groups, context.cluster, state, group_id),
                );
            }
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

    /// Handles the expiry of a member's timer. It also fires once after a member has gone, and then removes what that
    /// has left.
    pub(crate) fn check_deadlines(
        &mut self,
        groups: &Groups,
        context: &mut Context<'_>,
        group_id: &Arc<str>,
        member_id: &Arc<str>,
    ) {
        let missed = self
            .sessions
            .missed_deadline(groups, context, group_id, member_id);
        let group = groups
            .get(group_id)
            .and_then(StreamsGroup::of)
            .filter(|group| group.has_member(member_id));
        if let Some((group, missed)) = group.zip(missed) {
            let (reason, timeout) = match missed {
                MissedDeadline::Session => (
                    RebalanceReason::SessionExpired,
                    StreamsGroup::settings(context.cluster, group_id).session_timeout,
                ),
                MissedDeadline::Step(reason) => (reason, group.rebalance_timeout(member_id)),
            };

            let cause = group.cause_of(reason, member_id).with_timeout(timeout);
            self.remove_member(groups, context, group, member_id, cause);
        } else if !self.sessions.has_sessions_of(group_id) {
            self.states.remove(group_id);
        } else if group.is_none()
            && let Some(state) = self.states.get_mut(group_id)
        {
            state.reported_offsets.remove(member_id);
        }
    }

    /// Computes the first target of a group, so that the next heartbeat of each member finds it.
    pub(crate) fn initial_delay_ended(
        &mut self,
        groups: &Groups,
        context: &mut Context<'_>,
        group_id: &str,
    ) {
        let Some(state) = self.states.get_mut(group_id) else {
            return;
        };

        state.initial_delay_end = None;

        let mut draft = self.sessions.draft(groups, context, group_id);
        let stored_hash = draft.group.epoch().metadata_hash;

        // The records of the heartbeat that has configured the topology may have failed.
        if let Some(configuration) = &state.configuration
            && configuration.metadata_hash == stored_hash
            && !draft.group.members.is_empty()
        {
            draft.update_target(
                &configuration.configured,
                state,
                &mut context.effects.memory,
            );
            draft.submit(context.effects);
        }
    }

    pub(super) fn remove_member(
        &mut self,
        groups: &Groups,
        context: &mut Context<'_>,
        group: &StreamsGroup,
        member_id: &Arc<str>,
        cause: Cause,
    ) {
        tracing::info!(group_id = %group.id, %member_id, reason = cause.reason.summary(), "removing a member");
        cause.warn_of_slow_poll(&group.id);

        if group.members[member_id].user_endpoint.is_some() {
            self.states
                .entry(Arc::clone(&group.id))
                .or_default()
                .endpoints_changed();
        }

        let mut draft = self.sessions.draft(groups, context, &group.id);
        draft.erase_member(member_id);
        draft.causes.push(cause);
        draft.update_epoch_after_removal();
        draft.submit(context.effects);
    }

    /// An estimate of the memory of the sessions and the other state that is not in the log, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        let states = self
            .states
            .values()
            .map(|state| entry_bytes::<Arc<str>, TransientState>() + state.memory_bytes());
        self.sessions.memory_bytes() + states.sum::<usize>()
    }

    /// The bytes by which the task offsets in a heartbeat exceed those that its member has reported before.
    pub(crate) fn further_offsets_bytes(&self, heartbeat: &Heartbeat) -> usize {
        let request = &heartbeat.request;
        let known = self
            .states
            .get(request.group_id.as_str())
            .map(|state| state.offsets_of(&request.member_id));
        let further = |sent: Option<&TaskOffsets>, known: Option<&TaskOffsets>| {
            sent.map_or(0, |sent| {
                offsets_bytes(sent).saturating_sub(known.map_or(0, offsets_bytes))
            })
        };

        further(
            heartbeat.task_offsets.as_ref(),
            known.map(|known| &known.offsets),
        ) + further(
            heartbeat.task_end_offsets.as_ref(),
            known.map(|known| &known.end_offsets),
        )
    }

    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.states.is_empty() && !self.sessions.has_sessions()
    }
}
