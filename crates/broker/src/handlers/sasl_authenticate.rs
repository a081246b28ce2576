//! SaslAuthenticate (API key 36). On a listener without authentication, clients count as authenticated.

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse};

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};

impl Api for SaslAuthenticateRequest {
    fn authorize(&mut self, _: &Access, _: i16) -> Authorization<SaslAuthenticateResponse> {
        Authorization::Allowed
    }
}

/// Kafka's message.
const AUTHENTICATED: &str = "SaslAuthenticate request received after successful authentication";

/// Rejects the request like a PLAINTEXT listener of Kafka. The connection stays open.
pub(crate) async fn handle(
    _: &RequestContext<'_>,
    _: SaslAuthenticateRequest,
) -> Answer<SaslAuthenticateResponse> {
    Answer::Now(SaslAuthenticateResponse {
        error_code: ErrorCode::IllegalSaslState.code(),
        error_message: Some(AUTHENTICATED.to_owned()),
        ..SaslAuthenticateResponse::default()
    })
}
