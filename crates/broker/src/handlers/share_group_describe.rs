//! ShareGroupDescribe (API key 77): always refused, because share groups (KIP-932) are not supported.

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::share_group_describe_response::DescribedGroup;
use dohle_protocol::messages::{ShareGroupDescribeRequest, ShareGroupDescribeResponse};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::{Access, message};
use crate::request::api::{Api, Authorization};

impl Api for ShareGroupDescribeRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<ShareGroupDescribeResponse> {
        let denied: Vec<String> = self.group_ids.extract_if(.., |id| !access.group(Operation::Describe, id)).collect();
        Authorization::partial(move |response: &mut ShareGroupDescribeResponse| {
            response.groups.extend(denied.into_iter().map(|group_id| DescribedGroup {
                group_id,
                error_code: ErrorCode::GroupAuthorizationFailed.code(),
                error_message: message(ErrorCode::GroupAuthorizationFailed),
                ..Default::default()
            }));
        })
    }
}

/// Refuses every group, as Kafka does with the feature disabled.
pub(crate) async fn handle(
    _: &RequestContext<'_>,
    request: ShareGroupDescribeRequest,
) -> Answer<ShareGroupDescribeResponse> {
    let error_code = ErrorCode::UnsupportedVersion.code();
    let refuse = |group_id| DescribedGroup { group_id, error_code, ..Default::default() };
    let groups = request.group_ids.into_iter().map(refuse).collect();
    Answer::Now(ShareGroupDescribeResponse { groups, ..Default::default() })
}
