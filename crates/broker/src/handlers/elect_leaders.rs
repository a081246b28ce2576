//! ElectLeaders (API key 43). Forwarded to the controller; the response is sent once this broker knows the new leaders.

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use dohle_protocol::messages::{ElectLeadersRequest, ElectLeadersResponse};
use dohle_quorum::QuorumError;
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};
use crate::metadata::controller_change::{ErrorResponse, Forwarded, error_fields};
use crate::request::forwarding::forward;

impl Api for ElectLeadersRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<ElectLeadersResponse> {
        Authorization::all_or_nothing(access.cluster(Operation::Alter), || {
            self.error_response()(&QuorumError::Refused(ErrorCode::ClusterAuthorizationFailed))
        })
    }
}

/// Responds when this broker has applied the results, or after the request's timeout.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: ElectLeadersRequest,
) -> Answer<ElectLeadersResponse> {
    forward(context, request)
}

impl Forwarded for ElectLeadersRequest {
    fn error_response(&self) -> ErrorResponse<ElectLeadersResponse> {
        let asked = self.topic_partitions.clone().unwrap_or_default();
        Box::new(move |error| {
            let (error_code, error_message) = error_fields(error);
            let refuse = |partition_id| PartitionResult {
                partition_id,
                error_code,
                error_message: error_message.clone(),
            };
            let results = asked.into_iter().map(|asked| ReplicaElectionResult {
                topic: asked.topic,
                partition_result: asked.partitions.into_iter().map(refuse).collect(),
            });

            ElectLeadersResponse {
                error_code,
                replica_election_results: results.collect(),
                ..Default::default()
            }
        })
    }
}
