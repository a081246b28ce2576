//! ListPartitionReassignments (API key 46): lists the partitions whose replicas are moving to other brokers.

use dohle_metadata::{Image, PartitionImage, TopicImage};
use dohle_model::{BrokerId, PartitionIndex};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use dohle_protocol::messages::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::{Access, message};
use crate::authorization::api::{Api, Authorization};

impl Api for ListPartitionReassignmentsRequest {
    fn authorize(
        &mut self,
        access: &Access,
        _: i16,
    ) -> Authorization<ListPartitionReassignmentsResponse> {
        Authorization::all_or_nothing(access.cluster(Operation::Describe), || {
            ListPartitionReassignmentsResponse {
                error_code: ErrorCode::ClusterAuthorizationFailed.code(),
                error_message: message(ErrorCode::ClusterAuthorizationFailed),
                ..Default::default()
            }
        })
    }
}

/// Responds from the metadata image.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: ListPartitionReassignmentsRequest,
) -> Answer<ListPartitionReassignmentsResponse> {
    Answer::Now(respond(&context.image, request))
}

/// Lists the reassignments in an image. Unknown topics and partitions are omitted.
pub(crate) fn respond(
    image: &Image,
    request: ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    let topics = match request.topics {
        None => image
            .topics()
            .filter_map(|topic| ongoing(topic, topic.partitions().map(|(index, _)| index)))
            .collect(),
        Some(asked) => asked
            .iter()
            .filter_map(|asked| {
                let indexes = asked.partition_indexes.iter().copied().map(PartitionIndex);
                ongoing(image.topic(&asked.name)?, indexes)
            })
            .collect(),
    };

    ListPartitionReassignmentsResponse {
        error_message: None,
        topics,
        ..Default::default()
    }
}

fn ongoing(
    topic: &TopicImage,
    indexes: impl Iterator<Item = PartitionIndex>,
) -> Option<OngoingTopicReassignment> {
    let partitions: Vec<_> = indexes
        .filter_map(|index| describe(index, topic.partition(index)?))
        .collect();
    (!partitions.is_empty()).then(|| OngoingTopicReassignment {
        name: topic.name.as_str().to_owned(),
        partitions,
    })
}

fn describe(
    index: PartitionIndex,
    partition: &PartitionImage,
) -> Option<OngoingPartitionReassignment> {
    let ids = |brokers: &[BrokerId]| brokers.iter().map(|id| id.0).collect::<Vec<_>>();
    let adding = &partition.adding_replicas;
    let removing = &partition.removing_replicas;
    (!adding.is_empty() || !removing.is_empty()).then(|| OngoingPartitionReassignment {
        partition_index: index.0,
        replicas: ids(&partition.replicas),
        adding_replicas: ids(adding),
        removing_replicas: ids(removing),
    })
}
