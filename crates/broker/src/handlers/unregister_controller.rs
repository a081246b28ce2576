//! UnregisterController (API key 94): removes the registration of a controller that has left the cluster.

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{UnregisterControllerRequest, UnregisterControllerResponse};
use dohle_quorum::QuorumError;
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};
use crate::metadata::controller_change::{ErrorResponse, Forwarded, error_fields};
use crate::request::forwarding::forward;

impl Api for UnregisterControllerRequest {
    fn authorize(
        &mut self,
        access: &Access,
        _: i16,
    ) -> Authorization<UnregisterControllerResponse> {
        Authorization::all_or_nothing(access.cluster(Operation::Alter), || {
            self.error_response()(&QuorumError::Refused(ErrorCode::ClusterAuthorizationFailed))
        })
    }
}

/// Responds when this broker has applied the change. As in Kafka, a controller that still runs registers again.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: UnregisterControllerRequest,
) -> Answer<UnregisterControllerResponse> {
    forward(context, request)
}

impl Forwarded for UnregisterControllerRequest {
    fn error_response(&self) -> ErrorResponse<UnregisterControllerResponse> {
        Box::new(|error| {
            let (error_code, error_message) = error_fields(error);
            UnregisterControllerResponse {
                error_code,
                error_message,
                ..Default::default()
            }
        })
    }
}
