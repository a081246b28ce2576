//! The removal of members: on request, and after a missed deadline.

use std::sync::Arc;

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::leave_group_request::MemberIdentity;
use dohle_protocol::messages::leave_group_response::MemberResponse;

use super::draft::ConsumerDraft;
use super::group::ConsumerGroup;
use crate::context::{Context, GroupEffects};
use crate::groups::Groups;
use crate::modern::manager::ModernGroupManager;

/// Handles a LeaveGroup, with which an operator can remove members of both protocols.
pub(crate) fn leave(
    draft: ConsumerDraft<'_>,
    members: Vec<MemberIdentity>,
    effects: &mut GroupEffects,
) -> Vec<MemberResponse> {
    let mut leaving = Vec::new();
    let responses = members.into_iter().map(|MemberIdentity { member_id, group_instance_id, .. }| {
        let found = match group_instance_id.as_deref() {
            Some(instance_id) if member_id.is_empty() => {
                draft.group.static_member(instance_id).ok_or(ErrorCode::UnknownMemberId)
            }
            instance_id => draft.group.find_member(&member_id, instance_id).map_err(ErrorCode::from),
        };
        leaving.extend(found.ok().cloned());
        MemberResponse { member_id, group_instance_id, error_code: found.err().unwrap_or(ErrorCode::None).code() }
    });
    let responses = responses.collect();
    draft.remove_members(&leaving, "members left", effects);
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
    if let Some(reason) = manager.missed_deadline(groups, context, group_id, member_id) {
        manager.draft(groups, context, group_id).remove_members(&[Arc::clone(member_id)], reason, context.effects);
    }
}

impl ConsumerDraft<'_> {
    /// Removes members and completes the decision.
    pub(super) fn remove_members(mut self, members: &[Arc<str>], reason: &'static str, effects: &mut GroupEffects) {
        let Some(first) = members.first() else { return };
        for member_id in members {
            tracing::info!(group_id = %self.group.id, %member_id, reason, "removing a member");
            self.remove_member(member_id, reason);
        }
        if self.may_downgrade() {
            self.downgrade(first, effects);
        } else {
            self.update_epoch();
        }
        self.submit(effects);
    }
}
