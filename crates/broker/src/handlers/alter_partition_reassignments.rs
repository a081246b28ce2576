//! AlterPartitionReassignments (API key 45). Forwarded to the controller; the response is sent once the change is
//! visible on this broker.

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use dohle_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
};
use dohle_quorum::QuorumError;
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};
use crate::metadata::controller_change::{ErrorResponse, Forwarded, error_fields};
use crate::request::forwarding::forward;

impl Api for AlterPartitionReassignmentsRequest {
    fn authorize(
        &mut self,
        access: &Access,
        _: i16,
    ) -> Authorization<AlterPartitionReassignmentsResponse> {
        Authorization::all_or_nothing(access.cluster(Operation::Alter), || {
            self.error_response()(&QuorumError::Refused(ErrorCode::ClusterAuthorizationFailed))
        })
    }
}

/// Responds when this broker has applied the started reassignments, or after the request's timeout.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: AlterPartitionReassignmentsRequest,
) -> Answer<AlterPartitionReassignmentsResponse> {
    forward(context, request)
}

impl Forwarded for AlterPartitionReassignmentsRequest {
    fn error_response(&self) -> ErrorResponse<AlterPartitionReassignmentsResponse> {
        let asked = self.topics.clone();
        Box::new(move |error| {
            let (error_code, error_message) = error_fields(error);
            let refuse = |partition_index| ReassignablePartitionResponse {
                partition_index,
                error_code,
                error_message: error_message.clone(),
            };
            let responses = asked.into_iter().map(|topic| ReassignableTopicResponse {
                name: topic.name,
                partitions: topic
                    .partitions
                    .into_iter()
                    .map(|asked| refuse(asked.partition_index))
                    .collect(),
            });

            AlterPartitionReassignmentsResponse {
                error_code,
                responses: responses.collect(),
                error_message: error_message.clone(),
                ..Default::default()
            }
        })
    }
}
