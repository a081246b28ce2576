//! ShareGroupHeartbeat (API key 76): always refused, because share groups (KIP-932) are not supported.

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::{Access, message};
use crate::request::api::{Api, Authorization};

impl Api for ShareGroupHeartbeatRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<ShareGroupHeartbeatResponse> {
        Authorization::all_or_nothing(access.group(Operation::Read, &self.group_id), || ShareGroupHeartbeatResponse {
            error_code: ErrorCode::GroupAuthorizationFailed.code(),
            error_message: message(ErrorCode::GroupAuthorizationFailed),
            ..Default::default()
        })
    }
}

/// Refuses the request as Kafka does with the feature disabled. If this API were not advertised, clients would wait for
/// a coordinator that supports it.
pub(crate) async fn handle(
    _: &RequestContext<'_>,
    _: ShareGroupHeartbeatRequest,
) -> Answer<ShareGroupHeartbeatResponse> {
    let error_code = ErrorCode::UnsupportedVersion.code();
    Answer::Now(ShareGroupHeartbeatResponse { error_code, ..Default::default() })
}
