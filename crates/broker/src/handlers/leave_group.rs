//! LeaveGroup (API key 13): removes members from a classic group.

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{LeaveGroupRequest, LeaveGroupResponse};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};

impl Api for LeaveGroupRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<LeaveGroupResponse> {
        Authorization::all_or_nothing(access.group(Operation::Read, &self.group_id), || {
            LeaveGroupResponse {
                error_code: ErrorCode::GroupAuthorizationFailed.code(),
                ..Default::default()
            }
        })
    }
}

/// Forwards the request to the group coordinator, which responds once the underlying state is committed.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: LeaveGroupRequest,
) -> Answer<LeaveGroupResponse> {
    let groups = context.broker.coordinators.groups.clone();
    let info = context.group_request_info();
    Answer::Later(Box::pin(
        async move { groups.leave_group(&info, request).await },
    ))
}
