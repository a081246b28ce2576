//! ShareGroupDescribe (API key 77): the members, epochs and assignments of share groups (KIP-932).

use std::collections::BTreeSet;

use dohle_metadata::features::has_share_groups;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::share_group_describe_response::DescribedGroup;
use dohle_protocol::messages::{ShareGroupDescribeRequest, ShareGroupDescribeResponse};

use super::described_groups::{self, Description, Fields};
use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};
use crate::request::repeats::limit_names;

impl Api for ShareGroupDescribeRequest {
    fn limit_repeats(&mut self) {
        limit_names(&mut self.group_ids);
    }

    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<ShareGroupDescribeResponse> {
        let complete = described_groups::authorize(&mut self.group_ids, access);
        Authorization::partial(|response: &mut ShareGroupDescribeResponse| {
            complete(&mut response.groups)
        })
    }
}

impl Description for DescribedGroup {
    fn topics(&self) -> BTreeSet<&String> {
        let assignments = self.members.iter().map(|member| &member.assignment);
        let assigned = assignments.flat_map(|assignment| &assignment.topic_partitions);

        assigned.map(|topic| &topic.topic_name).collect()
    }

    fn fields(&mut self) -> Fields<'_> {
        Fields {
            group_id: &mut self.group_id,
            error_code: &mut self.error_code,
            error_message: &mut self.error_message,
            authorized_operations: &mut self.authorized_operations,
        }
    }
}

/// Forwards the request to the group coordinator.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: ShareGroupDescribeRequest,
) -> Answer<ShareGroupDescribeResponse> {
    if !has_share_groups(&context.image) {
        let groups = described_groups::refusals(request.group_ids, ErrorCode::UnsupportedVersion);
        return Answer::Now(ShareGroupDescribeResponse {
            groups,
            ..Default::default()
        });
    }

    let coordinator = context.broker.coordinators.groups.clone();
    Answer::Later(Box::pin(async move {
        let mut groups = coordinator.share_group_describe(request.group_ids).await;
        if request.include_authorized_operations {
            described_groups::include_operations(&mut groups);
        }

        ShareGroupDescribeResponse {
            groups,
            ..Default::default()
        }
    }))
}
