//! Heartbeat (API key 12): keeps a member of a classic group alive and notifies it about rebalances.

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{HeartbeatRequest, HeartbeatResponse};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};

impl Api for HeartbeatRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<HeartbeatResponse> {
        Authorization::all_or_nothing(access.group(Operation::Read, &self.group_id), || {
            HeartbeatResponse {
                error_code: ErrorCode::GroupAuthorizationFailed.code(),
                ..Default::default()
            }
        })
    }
}

/// Forwards the request to the group coordinator, which responds once the underlying state is committed.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: HeartbeatRequest,
) -> Answer<HeartbeatResponse> {
    Answer::Later(Box::pin(
        context.broker.coordinators.groups.heartbeat(request),
    ))
}
