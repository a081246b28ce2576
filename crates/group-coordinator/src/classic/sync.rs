//! SyncGroup: the leader submits the assignment; each member receives its part once the assignment is stored.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use dohle_coordinator_runtime::CoordinatorError;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::SyncGroupResponse;
use dohle_protocol::rebalances::RebalanceReason;

use crate::classic::group::{ClassicGroup, GroupState};
use crate::classic::member::SyncResponder;
use crate::context::Context;
use crate::groups::Groups;
use crate::inputs::GroupCompletion;
use crate::rebalances::Cause;
use crate::records::GroupRecord;

/// A SyncGroup request.
#[derive(Clone, Debug)]
pub(crate) struct Sync {
    pub(crate) group_id: String,
    pub(crate) generation_id: i32,
    pub(crate) member_id: String,
    pub(crate) instance_id: Option<String>,
    pub(crate) protocol_type: Option<String>,
    pub(crate) protocol_name: Option<String>,
    /// Assignments by member id. Only the leader sends them.
    pub(crate) assignments: Vec<(String, Bytes)>,
}

/// A response that refuses a sync.
pub(crate) fn sync_error(code: ErrorCode) -> SyncGroupResponse {
    SyncGroupResponse {
        error_code: code.code(),
        ..SyncGroupResponse::default()
    }
}

/// Answers a SyncGroup.
pub(super) fn answer_sync(
    context: &mut Context<'_>,
    responder: SyncResponder,
    response: SyncGroupResponse,
) {
    context.reply_to_member(responder, response.error_code, response);
}

/// Handles a SyncGroup. Followers wait for the leader, and the leader waits for the log.
pub(crate) fn sync(
    groups: &mut Groups,
    context: &mut Context<'_>,
    sync: Sync,
    responder: SyncResponder,
) {
    let group = groups
        .classic_mut(&sync.group_id)
        .ok_or(ErrorCode::UnknownMemberId);
    match group.and_then(|group| group.validate_sync(&sync).map(|()| group)) {
        Ok(group) => group.sync(context, responder, sync),
        Err(code) => answer_sync(context, responder, sync_error(code)),
    }
}

impl ClassicGroup {
    fn validate_sync(&self, sync: &Sync) -> Result<(), ErrorCode> {
        self.validate_member(&sync.member_id, sync.instance_id.as_deref())?;

        if sync.generation_id != self.generation_id {
            return Err(ErrorCode::IllegalGeneration);
        }

        let differs =
            |asked: &Option<String>, ours: &Option<String>| asked.is_some() && asked != ours;
        if differs(&sync.protocol_type, &self.protocol_type)
            || differs(&sync.protocol_name, &self.protocol_name)
        {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }

        match self.state {
            GroupState::Empty => Err(ErrorCode::UnknownMemberId),
            GroupState::PreparingRebalance => Err(ErrorCode::RebalanceInProgress),
            GroupState::CompletingRebalance | GroupState::Stable => Ok(()),
        }
    }

    fn sync(&mut self, context: &mut Context<'_>, responder: SyncResponder, sync: Sync) {
        self.synced(context, &sync.member_id);

        if self.state == GroupState::Stable {
            let response = self.assignment_response(&sync.member_id);
            answer_sync(context, responder, response);
            return;
        }

        let Some(member) = self.members.get_mut(sync.member_id.as_str()) else {
            return;
        };

        // The client must have given up on the earlier request, since it sent another one (KAFKA-20938).
        if let Some(superseded) = member.awaiting_sync.replace(responder) {
            answer_sync(context, superseded, sync_error(ErrorCode::NotCoordinator));
        }

        if !self.is_leader(&sync.member_id) {
            return;
        }

        let mut assignments: BTreeMap<Arc<str>, Bytes> = BTreeMap::new();
        for (member_id, assignment) in sync.assignments {
            if let Some((id, _)) = self.members.get_key_value(member_id.as_str()) {
                assignments.insert(Arc::clone(id), assignment);
            }
        }
        if assignments.len() < self.members.len() {
            tracing::warn!(group_id = %self.id, generation_id = self.generation_id, "the leader assigned nothing to some members");
        }

        let value =
            Some(self.to_value(|member| assignments.get(&member.id).cloned().unwrap_or_default()));
        context.effects.append(GroupRecord::Group {
            group_id: Arc::clone(&self.id),
            value,
        });
        context.effects.when_committed(GroupCompletion::Assigned {
            group_id: Arc::clone(&self.id),
            generation_id: self.generation_id,
            leader: sync.member_id,
            assignments,
        });
    }

    /// Handles the result of storing the leader's assignment. Another join phase may have started in the meantime.
    pub(crate) fn assignment_stored(
        &mut self,
        context: &mut Context<'_>,
        generation_id: i32,
        assignments: &BTreeMap<Arc<str>, Bytes>,
        result: Result<(), CoordinatorError>,
    ) {
        if self.state != GroupState::CompletingRebalance || self.generation_id != generation_id {
            return;
        }

        match result {
            Ok(()) => {
                for (id, member) in &mut self.members {
                    member.assignment = assignments.get(id).cloned().unwrap_or_default();
                }

                self.transition_to(GroupState::Stable, context.now.wall_ms);
                self.rebalances.end(context.now.wall_ms);
                self.release_syncs(context, ErrorCode::None);
            }
            Err(error) => {
                self.drop_assignments(context, error.error_code());
                self.prepare_rebalance(
                    context,
                    vec![Cause::new(RebalanceReason::AssignmentNotStored)],
                );
            }
        }
    }

    /// Discards the generation's assignment. Members waiting for it receive `code`.
    pub(crate) fn drop_assignments(&mut self, context: &mut Context<'_>, code: ErrorCode) {
        for member in self.members.values_mut() {
            member.assignment = Bytes::new();
        }
        self.release_syncs(context, code);
    }

    pub(super) fn release_syncs(&mut self, context: &mut Context<'_>, code: ErrorCode) {
        let waiting: Vec<Arc<str>> = self
            .members
            .values()
            .filter(|member| member.awaiting_sync.is_some())
            .map(|member| Arc::clone(&member.id))
            .collect();

        for id in waiting {
            let Some(responder) = self
                .members
                .get_mut(&id)
                .and_then(|member| member.awaiting_sync.take())
            else {
                continue;
            };

            let response = match code {
                ErrorCode::None => self.assignment_response(&id),
                code => sync_error(code),
            };
            answer_sync(context, responder, response);

            // The session was not monitored while the member was waiting.
            self.restart_session(context, &id);
        }
    }

    fn assignment_response(&self, member_id: &str) -> SyncGroupResponse {
        SyncGroupResponse {
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol_name.clone(),
            assignment: self
                .members
                .get(member_id)
                .map(|member| member.assignment.clone())
                .unwrap_or_default(),
            ..SyncGroupResponse::default()
        }
    }
}
