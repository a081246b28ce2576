//! The removal of members: on request, and after a missed deadline.

use std::sync::Arc;

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::leave_group_request::MemberIdentity;
use dohle_protocol::messages::leave_group_response::MemberResponse;
use dohle_protocol::rebalances::RebalanceReason;

use super::draft::ConsumerDraft;
use super::group::ConsumerGroup;
use crate::context::{Context, GroupEffects};
use crate::groups::Groups;
use crate::modern::group::ModernGroup as _;
use crate::modern::manager::{MissedDeadline, ModernGroupManager};
use crate::rebalances::Cause;

/// Handles a LeaveGroup, with which an operator can remove members of both protocols.
pub(crate) fn leave(
    draft: ConsumerDraft<'_>,
    members: Vec<MemberIdentity>,
    effects: &mut GroupEffects,
) -> Vec<MemberResponse> {
    let mut leaving = Vec::new();
    let mut responses = Vec::with_capacity(members.len());
    for MemberIdentity {
        member_id,
        group_instance_id,
        reason,
    } in members
    {
        let found = match group_instance_id.as_deref() {
            Some(instance_id) if member_id.is_empty() => draft
                .group
                .static_member(instance_id)
                .ok_or(ErrorCode::UnknownMemberId),
            instance_id => draft
                .group
                .find_member(&member_id, instance_id)
                .map_err(ErrorCode::from),
        };
        if let Ok(id) = found {
            let cause = draft
                .group
                .cause_of(RebalanceReason::Left, id)
                .with_client_reason(reason.as_deref());
            leaving.push((Arc::clone(id), cause));
        }

        responses.push(MemberResponse {
            member_id,
            group_instance_id,
            error_code: found.err().unwrap_or(ErrorCode::None).code(),
        });
    }

    draft.remove_members(leaving, effects);
    responses
}

/// Handles the expiry of a member's timer.
pub(crate) fn check_deadlines(
    manager: &mut ModernGroupManager<ConsumerGroup>,
    groups: &Groups,
    context: &mut Context<'_>,
    group_id: &Arc<str>,
    member_id: &Arc<str>,
) {
    let Some(missed) = manager.missed_deadline(groups, context, group_id, member_id) else {
        return;
    };

    let draft = manager.draft(groups, context, group_id);
    let (reason, timeout) = match missed {
        MissedDeadline::Session => (
            RebalanceReason::SessionExpired,
            draft.session_timeout(member_id),
        ),
        MissedDeadline::Step(reason) => (reason, draft.group.rebalance_timeout(member_id)),
    };

    let cause = draft
        .group
        .cause_of(reason, member_id)
        .with_timeout(timeout);
    draft.remove_members(vec![(Arc::clone(member_id), cause)], context.effects);
}

impl ConsumerDraft<'_> {
    /// Removes members and completes the decision.
    pub(super) fn remove_members(
        mut self,
        members: Vec<(Arc<str>, Cause)>,
        effects: &mut GroupEffects,
    ) {
        let Some(first) = members.first().map(|(id, _)| Arc::clone(id)) else {
            return;
        };

        for (member_id, cause) in members {
            let reason = cause.reason.summary();
            tracing::info!(group_id = %self.group.id, %member_id, reason, "removing a member");
            cause.warn_of_slow_poll(&self.group.id);
            self.remove_member(&member_id, cause);
        }

        if self.may_downgrade() {
            self.downgrade(&first, effects);
        } else {
            self.update_epoch_after_removal();
        }

        self.submit(effects);
    }
}
