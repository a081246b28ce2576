//! SyncGroup (API key 14): distributes the assignment computed by the group's leader.

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{SyncGroupRequest, SyncGroupResponse};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};

impl Api for SyncGroupRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<SyncGroupResponse> {
        Authorization::all_or_nothing(access.group(Operation::Read, &self.group_id), || {
            SyncGroupResponse {
                error_code: ErrorCode::GroupAuthorizationFailed.code(),
                ..Default::default()
            }
        })
    }
}

/// Forwards the request to the group coordinator, which responds once the underlying state is committed.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: SyncGroupRequest,
) -> Answer<SyncGroupResponse> {
    let groups = context.broker.coordinators.groups.clone();
    let info = context.group_request_info();
    Answer::Later(Box::pin(
        async move { groups.sync_group(&info, request).await },
    ))
}
