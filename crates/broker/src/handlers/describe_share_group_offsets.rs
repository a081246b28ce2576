//! DescribeShareGroupOffsets (API key 90): always refused, because share groups (KIP-932) are not supported.

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::describe_share_group_offsets_response::DescribeShareGroupOffsetsResponseGroup;
use dohle_protocol::messages::{DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::{Access, message};
use crate::request::api::{Api, Authorization};

impl Api for DescribeShareGroupOffsetsRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<DescribeShareGroupOffsetsResponse> {
        let denied: Vec<_> =
            self.groups.extract_if(.., |group| !access.group(Operation::Describe, &group.group_id)).collect();
        Authorization::partial(move |response: &mut DescribeShareGroupOffsetsResponse| {
            response.groups.extend(denied.into_iter().map(|group| DescribeShareGroupOffsetsResponseGroup {
                group_id: group.group_id,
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
    request: DescribeShareGroupOffsetsRequest,
) -> Answer<DescribeShareGroupOffsetsResponse> {
    let error_code = ErrorCode::UnsupportedVersion.code();
    let refuse = |group_id| DescribeShareGroupOffsetsResponseGroup { group_id, error_code, ..Default::default() };
    let groups = request.groups.into_iter().map(|group| refuse(group.group_id)).collect();
    Answer::Now(DescribeShareGroupOffsetsResponse { groups, ..Default::default() })
}
