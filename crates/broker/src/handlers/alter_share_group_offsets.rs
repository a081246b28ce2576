//! AlterShareGroupOffsets (API key 91): always refused, because share groups (KIP-932) are not supported.

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse};
use dohle_security::Operation;

use super::{Answer, RequestContext, UNSUPPORTED_VERSION};
use crate::authorization::access::{Access, message};
use crate::request::api::{Api, Authorization};

impl Api for AlterShareGroupOffsetsRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<AlterShareGroupOffsetsResponse> {
        Authorization::all_or_nothing(access.group(Operation::Read, &self.group_id), || {
            AlterShareGroupOffsetsResponse {
                error_code: ErrorCode::GroupAuthorizationFailed.code(),
                error_message: message(ErrorCode::GroupAuthorizationFailed),
                ..Default::default()
            }
        })
    }
}

/// Refuses the request as Kafka does with the feature disabled.
pub(crate) async fn handle(
    _: &RequestContext<'_>,
    _: AlterShareGroupOffsetsRequest,
) -> Answer<AlterShareGroupOffsetsResponse> {
    let error_code = ErrorCode::UnsupportedVersion.code();
    let error_message = Some(UNSUPPORTED_VERSION.to_owned());
    Answer::Now(AlterShareGroupOffsetsResponse { error_code, error_message, ..Default::default() })
}
