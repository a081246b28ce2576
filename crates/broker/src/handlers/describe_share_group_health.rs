//! DescribeShareGroupHealth (API key 10003, ours): tells `dohle status` what this broker's metrics say about share
//! groups.

use std::sync::Arc;

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{DescribeShareGroupHealthRequest, DescribeShareGroupHealthResponse};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};
use crate::metrics::share_groups;

/// DescribeShareGroupHealth needs the permission that shows all groups in ListGroups, and all partitions in
/// DescribeLogDirs.
impl Api for DescribeShareGroupHealthRequest {
    fn authorize(
        &mut self,
        access: &Access,
        _: i16,
    ) -> Authorization<DescribeShareGroupHealthResponse> {
        Authorization::all_or_nothing(access.cluster(Operation::Describe), || {
            DescribeShareGroupHealthResponse {
                error_code: ErrorCode::ClusterAuthorizationFailed.code(),
                groups: Vec::new(),
            }
        })
    }
}

pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: DescribeShareGroupHealthRequest,
) -> Answer<DescribeShareGroupHealthResponse> {
    let broker = Arc::clone(context.broker);
    let blocking_records_max = usize::try_from(request.blocking_records_max).unwrap_or(0);
    Answer::Later(Box::pin(async move {
        match share_groups::health(&broker, blocking_records_max, request.omits_backlog).await {
            Ok(groups) => DescribeShareGroupHealthResponse {
                error_code: ErrorCode::None.code(),
                groups,
            },
            Err(code) => DescribeShareGroupHealthResponse {
                error_code: code.code(),
                groups: Vec::new(),
            },
        }
    }))
}
