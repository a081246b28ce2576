//! ShareFetch (API key 78): always refused, because share groups (KIP-932) are not supported.

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{ShareFetchRequest, ShareFetchResponse};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::{Access, message};
use crate::request::api::{Api, Authorization};

impl Api for ShareFetchRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<ShareFetchResponse> {
        Authorization::all_or_nothing(
            access.group(Operation::Read, self.group_id.as_deref().unwrap_or_default()),
            || ShareFetchResponse {
                error_code: ErrorCode::GroupAuthorizationFailed.code(),
                error_message: message(ErrorCode::GroupAuthorizationFailed),
                ..Default::default()
            },
        )
    }
}

/// Refuses the request as Kafka does with the feature disabled.
pub(crate) async fn handle(_: &RequestContext<'_>, _: ShareFetchRequest) -> Answer<ShareFetchResponse> {
    let error_code = ErrorCode::UnsupportedVersion.code();
    Answer::Now(ShareFetchResponse { error_code, ..Default::default() })
}
