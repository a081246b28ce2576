//! DescribeQuorumOutage (API key 10015, ours): tells `dohle status` why no controller is active. Controllers answer it,
//! too, because a node that starts during an outage opens no listener for clients.

use dohle_network::Outcome;
use dohle_protocol::messages::{DescribeQuorumOutageRequest, DescribeQuorumOutageResponse};
use dohle_protocol::{DecodeError, ErrorCode};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};
use crate::request::controller_context::{ControllerContext, NO_REDIRECTION};

/// DescribeQuorumOutage needs the permission that DescribeQuorum needs.
impl Api for DescribeQuorumOutageRequest {
    fn authorize(
        &mut self,
        access: &Access,
        _: i16,
    ) -> Authorization<DescribeQuorumOutageResponse> {
        Authorization::all_or_nothing(access.cluster(Operation::Describe), || {
            DescribeQuorumOutageResponse {
                error_code: ErrorCode::ClusterAuthorizationFailed.code(),
                ..Default::default()
            }
        })
    }
}

pub(crate) async fn handle(
    context: &RequestContext<'_>,
    _: DescribeQuorumOutageRequest,
) -> Answer<DescribeQuorumOutageResponse> {
    Answer::Later(Box::pin(context.broker.outages.clone().describe()))
}

/// Handles the request on the listener of a controller.
pub(crate) async fn at_controller(context: ControllerContext<'_>) -> Result<Outcome, DecodeError> {
    if let Err(denial) = context.decode_authorized::<DescribeQuorumOutageRequest>()? {
        return Ok(denial);
    }

    let outages = context.state.outages.clone();
    let response = async move { (outages.describe().await, NO_REDIRECTION) };
    Ok(context.answer(Box::pin(response)).await)
}
