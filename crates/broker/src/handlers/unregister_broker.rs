//! UnregisterBroker (API key 64): permanently removes a broker's registration (KIP-631).

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use dohle_quorum::QuorumError;
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};
use crate::metadata::controller_change::{ErrorResponse, Forwarded, error_fields};
use crate::request::forwarding::forward;

impl Api for UnregisterBrokerRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<UnregisterBrokerResponse> {
        Authorization::all_or_nothing(access.cluster(Operation::Alter), || {
            self.error_response()(&QuorumError::Refused(ErrorCode::ClusterAuthorizationFailed))
        })
    }
}

/// Responds when this broker has applied the change. As in Kafka, even a live broker can be unregistered, including
/// this one. It then no longer leads partitions, and registers again at its next start.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: UnregisterBrokerRequest,
) -> Answer<UnregisterBrokerResponse> {
    forward(context, request)
}

impl Forwarded for UnregisterBrokerRequest {
    fn error_response(&self) -> ErrorResponse<UnregisterBrokerResponse> {
        Box::new(|error| {
            let (error_code, error_message) = error_fields(error);
            UnregisterBrokerResponse {
                error_code,
                error_message,
                ..Default::default()
            }
        })
    }
}
