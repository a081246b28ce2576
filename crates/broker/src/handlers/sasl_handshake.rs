//! SaslHandshake (API key 17) where there is no mechanism to negotiate: on a listener without SASL. Logins take place
//! before requests reach a handler.

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{SaslHandshakeRequest, SaslHandshakeResponse};

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};

impl Api for SaslHandshakeRequest {
    fn authorize(&mut self, _: &Access, _: i16) -> Authorization<SaslHandshakeResponse> {
        Authorization::Allowed
    }
}

/// Rejects the request without naming a mechanism, like a PLAINTEXT listener of Kafka. The connection stays open.
pub(crate) async fn handle(
    _: &RequestContext<'_>,
    _: SaslHandshakeRequest,
) -> Answer<SaslHandshakeResponse> {
    Answer::Now(SaslHandshakeResponse {
        error_code: ErrorCode::IllegalSaslState.code(),
        mechanisms: Vec::new(),
    })
}
