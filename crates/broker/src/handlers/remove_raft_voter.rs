//! RemoveRaftVoter (API key 81): removes a controller from the voters of the metadata quorum (KIP-853).

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{RemoveRaftVoterRequest, RemoveRaftVoterResponse};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::{Access, message};
use crate::authorization::api::{Api, Authorization};
use crate::request::forwarding::forward_voter_change;

impl Api for RemoveRaftVoterRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<RemoveRaftVoterResponse> {
        Authorization::all_or_nothing(access.cluster(Operation::Alter), || {
            RemoveRaftVoterResponse {
                error_code: ErrorCode::ClusterAuthorizationFailed.code(),
                error_message: message(ErrorCode::ClusterAuthorizationFailed),
                ..Default::default()
            }
        })
    }
}

/// Responds when the active controller has made the change.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: RemoveRaftVoterRequest,
) -> Answer<RemoveRaftVoterResponse> {
    forward_voter_change(context, request)
}
