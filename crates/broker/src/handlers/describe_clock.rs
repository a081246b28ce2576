//! DescribeClock (API key 10027, ours): tells another broker the time, with which that one compares its own clock.

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{DescribeClockRequest, DescribeClockResponse};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};

impl Api for DescribeClockRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<DescribeClockResponse> {
        let refuse = || failure(ErrorCode::ClusterAuthorizationFailed);
        Authorization::all_or_nothing(access.cluster(Operation::ClusterAction), refuse)
    }
}

pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: DescribeClockRequest,
) -> Answer<DescribeClockResponse> {
    // An address that leads back to the asking broker must not confirm its own clock.
    if request.broker_id == context.broker.node_id.0 {
        return Answer::Now(failure(ErrorCode::InvalidRequest));
    }

    let time_ms = context.broker.environment.clock.now_ms();
    Answer::Now(DescribeClockResponse {
        error_code: ErrorCode::None.code(),
        time_ms,
    })
}

fn failure(error: ErrorCode) -> DescribeClockResponse {
    DescribeClockResponse {
        error_code: error.code(),
        ..DescribeClockResponse::default()
    }
}
