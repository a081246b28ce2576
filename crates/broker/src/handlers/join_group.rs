//! JoinGroup (API key 11): joins a classic group. The response is sent at the end of the join phase.

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{JoinGroupRequest, JoinGroupResponse};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};

/// The first version whose responses may have no protocol name.
const NULL_PROTOCOL_FROM: i16 = 7;

impl Api for JoinGroupRequest {
    fn authorize(&mut self, access: &Access, version: i16) -> Authorization<JoinGroupResponse> {
        let protocol_name = (version < NULL_PROTOCOL_FROM).then(String::new);
        Authorization::all_or_nothing(access.group(Operation::Read, &self.group_id), || {
            JoinGroupResponse {
                error_code: ErrorCode::GroupAuthorizationFailed.code(),
                protocol_name,
                ..Default::default()
            }
        })
    }
}

/// Forwards the request to the group coordinator, which responds once the underlying state is committed.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: JoinGroupRequest,
) -> Answer<JoinGroupResponse> {
    let groups = context.broker.coordinators.groups.clone();
    let info = context.group_request_info();
    Answer::Later(Box::pin(
        async move { groups.join_group(&info, request).await },
    ))
}
