//! Heartbeat: keeps a member alive and notifies it of rebalances.

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::HeartbeatRequest;

use crate::classic::group::GroupState;
use crate::context::Context;
use crate::groups::Groups;

/// Handles a Heartbeat.
pub(crate) fn heartbeat(
    groups: &mut Groups,
    context: &mut Context<'_>,
    heartbeat: &HeartbeatRequest,
) -> ErrorCode {
    let Some(group) = groups.classic_mut(&heartbeat.group_id) else {
        return ErrorCode::UnknownMemberId;
    };

    if let Err(code) =
        group.validate_member(&heartbeat.member_id, heartbeat.group_instance_id.as_deref())
    {
        return code;
    }
    if heartbeat.generation_id != group.generation_id {
        return ErrorCode::IllegalGeneration;
    }

    group.restart_session(context, &heartbeat.member_id);

    match group.state {
        GroupState::Empty => ErrorCode::UnknownMemberId,
        GroupState::PreparingRebalance => ErrorCode::RebalanceInProgress,
        // A member may send heartbeats while it waits for its assignment. Asking it to rejoin would never end.
        GroupState::CompletingRebalance | GroupState::Stable => ErrorCode::None,
    }
}
