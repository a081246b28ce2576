//! StreamsGroupDescribe (API key 89): the topologies, members and tasks of streams groups (KIP-1071).

use std::collections::BTreeSet;

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::streams_group_describe_response::DescribedGroup;
use dohle_protocol::messages::{StreamsGroupDescribeRequest, StreamsGroupDescribeResponse};

use super::described_groups::{self, Description, Fields};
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
        let complete = described_groups::authorize(&mut self.group_ids, access);
        Authorization::partial(|response: &mut StreamsGroupDescribeResponse| {
            complete(&mut response.groups)
        })
    }
}

impl Description for DescribedGroup {
    const HIDDEN: &str =
        "The described group uses topics that the client is not authorized to describe.";

    fn topics(&self) -> BTreeSet<&String> {
        let subtopologies = self
            .topology
            .iter()
            .flat_map(|topology| topology.subtopologies.iter().flatten());

        let mut names = BTreeSet::new();
        for subtopology in subtopologies {
            let internal = subtopology
                .repartition_source_topics
                .iter()
                .chain(&subtopology.state_changelog_topics);
            names.extend(internal.map(|topic| &topic.name));
            names.extend(&subtopology.source_topics);
            names.extend(&subtopology.repartition_sink_topics);
        }

        names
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
    request: StreamsGroupDescribeRequest,
) -> Answer<StreamsGroupDescribeResponse> {
    if !context.serves_streams_groups() {
        let groups = described_groups::refusals(request.group_ids, ErrorCode::UnsupportedVersion);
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
        if request.include_authorized_operations {
            described_groups::include_operations(&mut groups);
        }

        StreamsGroupDescribeResponse {
            groups,
            ..Default::default()
        }
    }))
}
