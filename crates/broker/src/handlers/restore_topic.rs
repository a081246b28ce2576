//! RestoreTopic (API key 10017, ours): makes a topic of stray partitions. Forwarded to the controller.

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{RestoreTopicRequest, RestoreTopicResponse};
use dohle_quorum::QuorumError;
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};
use crate::metadata::controller_change::{ErrorResponse, Forwarded, error_fields};
use crate::request::forwarding::forward;

/// RestoreTopic needs the permission that changes ACLs: the new name decides who may read the records.
impl Api for RestoreTopicRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<RestoreTopicResponse> {
        Authorization::all_or_nothing(access.cluster(Operation::Alter), || {
            self.error_response()(&QuorumError::Refused(ErrorCode::ClusterAuthorizationFailed))
        })
    }
}

pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: RestoreTopicRequest,
) -> Answer<RestoreTopicResponse> {
    forward(context, request)
}

impl Forwarded for RestoreTopicRequest {
    fn error_response(&self) -> ErrorResponse<RestoreTopicResponse> {
        Box::new(|error| {
            let (error_code, error_message) = error_fields(error);
            RestoreTopicResponse {
                error_code,
                error_message,
            }
        })
    }
}
