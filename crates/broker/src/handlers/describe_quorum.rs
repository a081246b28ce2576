//! DescribeQuorum (API key 55): the members of the metadata quorum and their progress (KIP-595, KIP-836).

use std::sync::Arc;

use dohle_config::ServerConfig;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::describe_quorum_request;
use dohle_protocol::messages::describe_quorum_response::{
    Listener, Node, PartitionData, ReplicaState, TopicData,
};
use dohle_protocol::messages::{DescribeQuorumRequest, DescribeQuorumResponse};
use dohle_quorum::{CLUSTER_METADATA, QuorumError, QuorumState};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::{Access, message};
use crate::authorization::api::{Api, Authorization};
use crate::request::forwarding::denial_by_own_controller;

impl Api for DescribeQuorumRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<DescribeQuorumResponse> {
        Authorization::all_or_nothing(access.cluster(Operation::Describe), || {
            DescribeQuorumResponse {
                error_code: ErrorCode::ClusterAuthorizationFailed.code(),
                error_message: message(ErrorCode::ClusterAuthorizationFailed),
                ..Default::default()
            }
        })
    }
}

/// The only partition of the quorum's topic.
const PARTITION: i32 = 0;

/// Responds from this node's replica, or has the active controller respond if that is another process.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    mut request: DescribeQuorumRequest,
) -> Answer<DescribeQuorumResponse> {
    if let Some(denial) = denial_by_own_controller(context, &mut request) {
        return Answer::Now(denial);
    }

    let broker = context.broker;
    let controller = broker.controller.clone();
    let config = Arc::clone(broker.static_config.as_started());
    let clock = Arc::clone(&broker.environment.clock);
    let client = context.client();

    Answer::Later(Box::pin(async move {
        match controller.relay(&request, client).await {
            None => respond(&request, controller.quorum_state(), &config, clock.now_ms()),
            Some(Ok(response)) => response,
            Some(Err(error)) => DescribeQuorumResponse {
                error_code: error.error_code().code(),
                ..DescribeQuorumResponse::default()
            },
        }
    }))
}

/// Returns the quorum's state if the request names exactly its topic and partition. `config` is that of this node,
/// which has the addresses of a voter that is the only one.
pub(crate) fn respond(
    request: &DescribeQuorumRequest,
    state: Result<QuorumState, QuorumError>,
    config: &ServerConfig,
    now_ms: i64,
) -> DescribeQuorumResponse {
    if request.topics.is_empty() {
        return DescribeQuorumResponse::default();
    }

    if !asks_for_the_quorum(&request.topics) {
        return unknown_partitions(&request.topics);
    }

    match state {
        Ok(state) => describe(state, config, now_ms),
        Err(_) => {
            let partition = refuse(
                PARTITION,
                ErrorCode::NotLeaderOrFollower,
                "For requests intended only for the leader, this error indicates that the broker is not the current \
                 leader. For requests intended for any replica, this error indicates that the broker is not a replica \
                 of the topic partition.",
            );

            let topics = vec![TopicData {
                topic_name: CLUSTER_METADATA.to_owned(),
                partitions: vec![partition],
            }];

            DescribeQuorumResponse {
                topics,
                ..Default::default()
            }
        }
    }
}

fn asks_for_the_quorum(topics: &[describe_quorum_request::TopicData]) -> bool {
    let [topic] = topics else { return false };
    let is_partition =
        |partition: &describe_quorum_request::PartitionData| partition.partition_index == PARTITION;
    topic.topic_name == CLUSTER_METADATA
        && topic.partitions.len() == 1
        && topic.partitions.iter().all(is_partition)
}

fn unknown_partitions(asked: &[describe_quorum_request::TopicData]) -> DescribeQuorumResponse {
    let unknown = |index| {
        let message = "This server does not host this topic-partition.";
        refuse(index, ErrorCode::UnknownTopicOrPartition, message)
    };
    let topics = asked.iter().map(|topic| TopicData {
        topic_name: topic.topic_name.clone(),
        partitions: topic
            .partitions
            .iter()
            .map(|partition| unknown(partition.partition_index))
            .collect(),
    });

    DescribeQuorumResponse {
        topics: topics.collect(),
        ..Default::default()
    }
}

fn refuse(partition_index: i32, error: ErrorCode, message: &str) -> PartitionData {
    PartitionData {
        partition_index,
        error_code: error.code(),
        error_message: Some(message.to_owned()),
        ..Default::default()
    }
}

fn describe(state: QuorumState, config: &ServerConfig, now_ms: i64) -> DescribeQuorumResponse {
    let replica = |of: &dohle_quorum::ReplicaState| {
        let mut described = ReplicaState {
            replica_id: of.replica.id,
            replica_directory_id: of.replica.directory.0,
            log_end_offset: of.log_end_offset.unwrap_or(-1),
            ..Default::default()
        };

        let at = |since: Option<std::time::Duration>| {
            since.map_or(-1, |since| {
                now_ms - i64::try_from(since.as_millis()).unwrap_or(now_ms)
            })
        };
        described.last_fetch_timestamp = at(of.progress.since_fetch);
        described.last_caught_up_timestamp = at(of.progress.since_caught_up);

        // The leader does not fetch, so it is always caught up.
        if of.replica.id == state.leader_id {
            described.last_fetch_timestamp = now_ms;
            described.last_caught_up_timestamp = now_ms;
        }

        described
    };

    let listener = |(listener, (host, port)): (&dohle_config::Listener, &(String, u16))| Listener {
        name: listener.name.to_string(),
        host: host.clone(),
        port: *port,
    };
    let listeners: Vec<Listener> = config
        .controller_listeners
        .iter()
        .zip(&config.controller_addresses)
        .map(listener)
        .collect();

    let node = |voter: &dohle_quorum::ReplicaState| {
        let added_with = voter.endpoints.0.iter().map(|endpoint| Listener {
            name: endpoint.listener.clone(),
            host: endpoint.host.clone(),
            port: endpoint.port,
        });
        let added_with: Vec<Listener> = added_with.collect();

        Node {
            node_id: voter.replica.id,
            listeners: if added_with.is_empty() {
                listeners.clone()
            } else {
                added_with
            },
        }
    };

    let partition = PartitionData {
        partition_index: PARTITION,
        leader_id: state.leader_id,
        leader_epoch: state.leader_epoch,
        high_watermark: state.high_watermark,
        current_voters: state.voters.iter().map(replica).collect(),
        observers: state.observers.iter().map(replica).collect(),
        ..Default::default()
    };

    DescribeQuorumResponse {
        topics: vec![TopicData {
            topic_name: CLUSTER_METADATA.to_owned(),
            partitions: vec![partition],
        }],
        nodes: state.voters.iter().map(node).collect(),
        ..Default::default()
    }
}
