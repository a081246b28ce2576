//! DescribeNodeSecurity (API key 10034, ours): tells `dohle status` and the console when the certificates of a node
//! end, which of its HTTP ports stay closed, and whether other accounts can read its metadata.

use std::sync::Arc;

use dohle_network::Outcome;
use dohle_protocol::messages::{DescribeNodeSecurityRequest, DescribeNodeSecurityResponse};
use dohle_protocol::{DecodeError, ErrorCode};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};
use crate::request::controller_context::{ControllerContext, NO_REDIRECTION};

/// DescribeNodeSecurity needs the permission that DescribeLogDirs needs, which shows paths, too.
impl Api for DescribeNodeSecurityRequest {
    fn authorize(
        &mut self,
        access: &Access,
        _: i16,
    ) -> Authorization<DescribeNodeSecurityResponse> {
        Authorization::all_or_nothing(access.cluster(Operation::Describe), || {
            DescribeNodeSecurityResponse {
                error_code: ErrorCode::ClusterAuthorizationFailed.code(),
                ..Default::default()
            }
        })
    }
}

pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: DescribeNodeSecurityRequest,
) -> Answer<DescribeNodeSecurityResponse> {
    let reporter = context.broker.security.clone();
    let image = Arc::clone(&context.image);

    Answer::Later(Box::pin(reporter.describe(image, request.controller_ids)))
}

/// Handles the request on the listener of a controller.
pub(crate) async fn at_controller(context: ControllerContext<'_>) -> Result<Outcome, DecodeError> {
    let request = match context.decode_authorized::<DescribeNodeSecurityRequest>()? {
        Ok((request, _)) => request,
        Err(denial) => return Ok(denial),
    };

    let reporter = context.state.security.clone();
    let described = reporter.describe(context.state.controller.image(), request.controller_ids);
    let response = async move { (described.await, NO_REDIRECTION) };
    Ok(context.answer(Box::pin(response)).await)
}
