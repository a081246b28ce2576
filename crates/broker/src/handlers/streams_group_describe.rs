//! StreamsGroupDescribe (API key 89): the topologies, members and tasks of streams groups (KIP-1071).

use std::collections::BTreeSet;

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::streams_group_describe_response::DescribedGroup;
use dohle_protocol::messages::{StreamsGroupDescribeRequest, StreamsGroupDescribeResponse};
use dohle_security::{Operation, ResourceType};

use super::authorized_operations::GROUP_OPERATIONS;
use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};
use crate::request::repeats::limit_names;

impl Api for StreamsGroupDescribeRequest {
    fn limit_repeats(&mut self) {
        limit_names(&mut self.group_ids);
    }

    fn authorize(
        &mut self,
        access: &Access,
        _: i16,
    ) -> Authorization<StreamsGroupDescribeResponse> {
        let denied: Vec<String> = self
            .group_ids
            .extract_if(.., |id| !access.group(Operation::Describe, id))
            .collect();
        let access = access.clone();

        Authorization::partial(move |response: &mut StreamsGroupDescribeResponse| {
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

/// Hides a group whose topology has a topic that the client may not see.
fn restrict(group: &mut DescribedGroup, access: &Access) {
    let subtopologies = group
        .topology
        .iter()
        .flat_map(|topology| topology.subtopologies.iter().flatten());
    let topics = subtopologies.flat_map(|it| {
        let internal = it
            .repartition_source_topics
            .iter()
            .chain(&it.state_changelog_topics);

        it.source_topics
            .iter()
            .chain(&it.repartition_sink_topics)
            .chain(internal.map(|topic| &topic.name))
    });

    let sees_all = topics
        .collect::<BTreeSet<_>>()
        .into_iter()
        .all(|name| access.topic(Operation::Describe, name));
    if !sees_all {
        *group = refusal(
            std::mem::take(&mut group.group_id),
            ErrorCode::TopicAuthorizationFailed,
        );
        group.error_message = Some(
            "The described group uses topics that the client is not authorized to describe."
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
    request: StreamsGroupDescribeRequest,
) -> Answer<StreamsGroupDescribeResponse> {
    if !context.serves_streams_groups() {
        let groups = request
            .group_ids
            .into_iter()
            .map(|id| refusal(id, ErrorCode::UnsupportedVersion))
            .collect();
        return Answer::Now(StreamsGroupDescribeResponse {
            groups,
            ..Default::default()
        });
    }

    let coordinator = context.broker.coordinators.groups.clone();
    Answer::Later(Box::pin(async move {
        let mut groups = coordinator
            .streams_group_describe(request.group_ids, request.include_topology_description)
            .await;
        for group in &mut groups {
            if request.include_authorized_operations && group.error_code == 0 {
                group.authorized_operations = GROUP_OPERATIONS;
            }
        }

        StreamsGroupDescribeResponse {
            groups,
            ..Default::default()
        }
    }))
}
