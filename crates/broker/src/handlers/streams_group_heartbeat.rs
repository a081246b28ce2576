//! StreamsGroupHeartbeat (API key 88): always refused, because streams groups (KIP-1071) are not supported.

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::{Access, message};
use crate::request::api::{Api, Authorization};

impl Api for StreamsGroupHeartbeatRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<StreamsGroupHeartbeatResponse> {
        Authorization::all_or_nothing(access.group(Operation::Read, &self.group_id), || StreamsGroupHeartbeatResponse {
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
    _: StreamsGroupHeartbeatRequest,
) -> Answer<StreamsGroupHeartbeatResponse> {
    let error_code = ErrorCode::UnsupportedVersion.code();
    Answer::Now(StreamsGroupHeartbeatResponse { error_code, ..Default::default() })
}
