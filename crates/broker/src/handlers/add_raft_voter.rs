//! AddRaftVoter (API key 80): makes a controller a voter of the metadata quorum (KIP-853).

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{AddRaftVoterRequest, AddRaftVoterResponse};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::{Access, message};
use crate::authorization::api::{Api, Authorization};
use crate::request::forwarding::forward_voter_change;

impl Api for AddRaftVoterRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<AddRaftVoterResponse> {
        Authorization::all_or_nothing(access.cluster(Operation::Alter), || AddRaftVoterResponse {
            error_code: ErrorCode::ClusterAuthorizationFailed.code(),
            error_message: message(ErrorCode::ClusterAuthorizationFailed),
            ..Default::default()
        })
    }
}

/// Responds when the active controller has made the change.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: AddRaftVoterRequest,
) -> Answer<AddRaftVoterResponse> {
    forward_voter_change(context, request)
}
