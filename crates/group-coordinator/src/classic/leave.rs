//! LeaveGroup: members leave, or an operator removes them.

use std::sync::Arc;

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::leave_group_request::MemberIdentity;
use dohle_protocol::messages::leave_group_response::MemberResponse;
use dohle_protocol::rebalances::RebalanceReason;

use crate::classic::group::{ClassicGroup, GroupState};
use crate::context::Context;
use crate::groups::Groups;

/// Handles a LeaveGroup. Returns one result for each member.
///
/// # Errors
/// `UNKNOWN_MEMBER_ID` if the group does not exist.
pub(crate) fn leave(
    groups: &mut Groups,
    context: &mut Context<'_>,
    group_id: &str,
    members: Vec<MemberIdentity>,
) -> Result<Vec<MemberResponse>, ErrorCode> {
    let group = groups
        .classic_mut(group_id)
        .ok_or(ErrorCode::UnknownMemberId)?;

    let mut responses = Vec::with_capacity(members.len());
    let mut causes = Vec::new();
    for identity in members {
        let code = match group.leaving_member(&identity) {
            Ok(member_id) => {
                tracing::info!(group_id, %member_id, reason = identity.reason.as_deref().unwrap_or(""), "member left the group");

                let cause = group
                    .cause_of(RebalanceReason::Left, &member_id)
                    .with_client_reason(identity.reason.as_deref());
                cause.warn_of_slow_poll(group_id);
                causes.push(cause);
                group.remove_member(context, &member_id);
                ErrorCode::None
            }
            Err(code) => code,
        };

        responses.push(MemberResponse {
            member_id: identity.member_id,
            group_instance_id: identity.group_instance_id,
            error_code: code.code(),
        });
    }

    if !causes.is_empty() && group.state != GroupState::Empty {
        group.rebalance_or_complete_join(context, causes);
    }

    Ok(responses)
}

impl ClassicGroup {
    /// Finds the member to remove. An operator identifies a static member by its instance id alone.
    fn leaving_member(&self, identity: &MemberIdentity) -> Result<Arc<str>, ErrorCode> {
        let member_id = identity.member_id.as_str();
        let instance_id = identity.group_instance_id.as_deref();

        if member_id.is_empty() {
            let current = instance_id.and_then(|instance_id| self.static_members.get(instance_id));
            return current.cloned().ok_or(ErrorCode::UnknownMemberId);
        }
        if let Some(pending) = self.pending_joins.get(member_id) {
            return Ok(Arc::clone(pending));
        }

        self.validate_member(member_id, instance_id)?;
        Ok(member_id.into())
    }
}
