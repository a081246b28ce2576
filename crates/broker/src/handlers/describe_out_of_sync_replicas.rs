//! DescribeOutOfSyncReplicas (API key 10008, ours): tells the console and `dohle status` why replicas are not in the
//! ISR.

use std::sync::Arc;

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::describe_out_of_sync_replicas_response::ReplicaEntry;
use dohle_protocol::messages::{
    DescribeOutOfSyncReplicasRequest, DescribeOutOfSyncReplicasResponse,
};
use dohle_replication::OutOfSyncReplica;
use dohle_seams::OffloadExt;
use dohle_security::{Operation, ResourceType};

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};
use crate::request::response::milliseconds_field;

/// The most replicas that a response names. It counts the others.
const REPLICAS_MAX: usize = 10_000;

/// As in Metadata, the replicas of a topic need Describe on it.
impl Api for DescribeOutOfSyncReplicasRequest {
    fn authorize(
        &mut self,
        access: &Access,
        _: i16,
    ) -> Authorization<DescribeOutOfSyncReplicasResponse> {
        let is_allowed = self
            .topic_name
            .as_ref()
            .is_none_or(|name| access.topic(Operation::Describe, name));
        Authorization::all_or_nothing(is_allowed, || failure(ErrorCode::TopicAuthorizationFailed))
    }
}

pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: DescribeOutOfSyncReplicasRequest,
) -> Answer<DescribeOutOfSyncReplicasResponse> {
    let image = Arc::clone(&context.image);
    let access = context.access.clone();

    if let Some(name) = &request.topic_name
        && image.topic(name).is_none()
    {
        return Answer::Now(failure(ErrorCode::UnknownTopicOrPartition));
    }

    let replicas = Arc::clone(&context.broker.replicas);
    let offload = Arc::clone(&context.broker.environment.offload);

    // Reads the state of thousands of partitions.
    let describe = move || {
        let is_visible = |name: &str| {
            access
                .as_ref()
                .is_none_or(|it| it.permits(Operation::Describe, ResourceType::Topic, name))
        };

        // The errors contain paths and addresses.
        let shows_details = access
            .as_ref()
            .is_none_or(|it| it.permits_on_cluster(Operation::Describe));

        let mut response = DescribeOutOfSyncReplicasResponse::default();
        for topic in image.topics() {
            let name = topic.name.as_str();
            if let Some(wanted) = &request.topic_name
                && wanted != name
            {
                continue;
            }

            let found = replicas.out_of_sync_replicas(&image, topic);
            if found.is_empty() || !is_visible(name) {
                continue;
            }

            for mut replica in found {
                if !shows_details {
                    replica.detail = None;
                }

                if response.replicas.len() < REPLICAS_MAX {
                    response.replicas.push(entry(name, replica));
                } else if replica.broker != replicas.node_id() {
                    // The leaders count this broker's own replicas.
                    response.omitted_replicas += 1;
                }
            }
        }

        response
    };

    Answer::Later(Box::pin(async move { offload.run(describe).await }))
}

fn entry(topic: &str, replica: OutOfSyncReplica) -> ReplicaEntry {
    let OutOfSyncReplica {
        index,
        broker,
        leader,
        is_being_added,
        cause,
        detail,
        lag,
    } = replica;

    ReplicaEntry {
        topic_name: topic.to_owned(),
        partition_index: index.0,
        broker_id: broker.0,
        leader_id: leader.map_or(-1, |leader| leader.0),
        is_being_added,
        cause: cause.code(),
        detail,
        records_behind: lag.map_or(-1, |lag| lag.records),
        since_caught_up_ms: lag
            .and_then(|lag| lag.since_caught_up)
            .map_or(-1, milliseconds_field),
        since_fetch_ms: lag.map_or(-1, |lag| milliseconds_field(lag.since_fetch)),
    }
}

fn failure(error: ErrorCode) -> DescribeOutOfSyncReplicasResponse {
    DescribeOutOfSyncReplicasResponse {
        error_code: error.code(),
        ..Default::default()
    }
}
