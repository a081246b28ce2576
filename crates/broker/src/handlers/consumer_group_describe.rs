//! ConsumerGroupDescribe (API key 69): the members, epochs and assignments of consumer groups (KIP-848).

use std::collections::BTreeSet;

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::consumer_group_describe_response::DescribedGroup;
use dohle_protocol::messages::{ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse};
use dohle_security::{Operation, ResourceType};

use super::authorized_operations::GROUP_OPERATIONS;
use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};
use crate::request::repeats::limit_names;

impl Api for ConsumerGroupDescribeRequest {
    fn limit_repeats(&mut self) {
        limit_names(&mut self.group_ids);
    }

    fn authorize(
        &mut self,
        access: &Access,
        _: i16,
    ) -> Authorization<ConsumerGroupDescribeResponse> {
        let denied: Vec<String> = self
            .group_ids
            .extract_if(.., |id| !access.group(Operation::Describe, id))
            .collect();
        let access = access.clone();

        Authorization::partial(move |response: &mut ConsumerGroupDescribeResponse| {
            for group in &mut response.groups {
                restrict(group, &access);
            }

            let refused = denied
                .into_iter()
                .map(|id| refusal(id, ErrorCode::GroupAuthorizationFailed));
            response.groups.splice(..0, refused);
        })
    }
}

fn refusal(group_id: String, error: ErrorCode) -> DescribedGroup {
    DescribedGroup {
        group_id,
        error_code: error.code(),
        ..Default::default()
    }
}

/// Hides a group that reads a topic which the client may not see.
fn restrict(group: &mut DescribedGroup, access: &Access) {
    let assignments = group
        .members
        .iter()
        .flat_map(|member| [&member.assignment, &member.target_assignment]);
    let topics: BTreeSet<_> = assignments
        .flat_map(|it| &it.topic_partitions)
        .map(|topic| &topic.topic_name)
        .collect();
    let sees_all = topics
        .into_iter()
        .all(|name| access.topic(Operation::Describe, name));

    if !sees_all {
        *group = refusal(
            std::mem::take(&mut group.group_id),
            ErrorCode::TopicAuthorizationFailed,
        );
        group.error_message = Some(
            "The group has described topic(s) that the client is not authorized to describe."
                .to_owned(),
        );
    } else if group.authorized_operations != i32::MIN {
        group.authorized_operations =
            access.operations(GROUP_OPERATIONS, ResourceType::Group, &group.group_id);
    }
}

/// Forwards the request to the group coordinator.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: ConsumerGroupDescribeRequest,
) -> Answer<ConsumerGroupDescribeResponse> {
    if !context.serves_consumer_groups() {
        let groups = request
            .group_ids
            .into_iter()
            .map(|id| refusal(id, ErrorCode::UnsupportedVersion))
            .collect();
        return Answer::Now(ConsumerGroupDescribeResponse {
            groups,
            ..Default::default()
        });
    }

    let coordinator = context.broker.coordinators.groups.clone();
    Answer::Later(Box::pin(async move {
        let mut groups = coordinator.consumer_group_describe(request.group_ids).await;
        for group in &mut groups {
            if request.include_authorized_operations && group.error_code == 0 {
                group.authorized_operations = GROUP_OPERATIONS;
            }
        }

        ConsumerGroupDescribeResponse {
            groups,
            ..Default::default()
        }
    }))
}
