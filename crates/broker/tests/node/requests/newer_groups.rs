//! Requests for consumer groups (KIP-848), and for streams groups (KIP-1071).

use bytes::Bytes;
use dohle_protocol::ApiKey;
use dohle_protocol::messages::streams_group_heartbeat_request::{Subtopology, Topology};
use dohle_protocol::messages::*;

use super::{TOPIC, decode, delegation_tokens, encode};

const CONSUMER_GROUP: &str = "consumers";
const STREAMS_GROUP: &str = "streams";

/// Builds the body of a request about a group.
pub fn request(api: ApiKey, version: i16) -> Bytes {
    let group_id = STREAMS_GROUP.to_owned();
    let group_ids = vec![STREAMS_GROUP.to_owned()];

    match api {
        ApiKey::ConsumerGroupHeartbeat => {
            let join = ConsumerGroupHeartbeatRequest {
                group_id: CONSUMER_GROUP.to_owned(),
                member_id: "member".to_owned(),
                rebalance_timeout_ms: 1000,
                subscribed_topic_names: Some(vec![TOPIC.to_owned()]),
                topic_partitions: Some(Vec::new()),
                ..Default::default()
            };

            encode(&join, version)
        }
        ApiKey::ConsumerGroupDescribe => encode(
            &ConsumerGroupDescribeRequest {
                group_ids: vec![CONSUMER_GROUP.to_owned()],
                ..Default::default()
            },
            version,
        ),
        ApiKey::StreamsGroupHeartbeat => {
            let source_topics = vec![TOPIC.to_owned()];
            let subtopology = Subtopology {
                subtopology_id: "0".to_owned(),
                source_topics,
                ..Default::default()
            };
            let join = StreamsGroupHeartbeatRequest {
                group_id,
                member_id: "member".to_owned(),
                rebalance_timeout_ms: 1000,
                process_id: Some("process".to_owned()),
                topology: Some(Topology {
                    epoch: 0,
                    subtopologies: vec![subtopology],
                }),
                active_tasks: Some(Vec::new()),
                standby_tasks: Some(Vec::new()),
                warmup_tasks: Some(Vec::new()),
                ..Default::default()
            };

            encode(&join, version)
        }
        ApiKey::StreamsGroupTopologyDescriptionUpdate => encode(
            &StreamsGroupTopologyDescriptionUpdateRequest {
                group_id,
                ..Default::default()
            },
            version,
        ),
        ApiKey::StreamsGroupDescribe => encode(
            &StreamsGroupDescribeRequest {
                group_ids,
                ..Default::default()
            },
            version,
        ),
        other => delegation_tokens::request(other, version),
    }
}

/// Decodes a response completely and returns its error codes.
pub fn errors(api: ApiKey, version: i16, body: &Bytes) -> Vec<i16> {
    macro_rules! decode {
        ($response:ty) => {
            decode::<$response>(body, version)
        };
    }

    match api {
        ApiKey::ConsumerGroupHeartbeat => vec![decode!(ConsumerGroupHeartbeatResponse).error_code],
        ApiKey::ConsumerGroupDescribe => decode!(ConsumerGroupDescribeResponse)
            .groups
            .iter()
            .map(|group| group.error_code)
            .collect(),
        ApiKey::StreamsGroupHeartbeat => vec![decode!(StreamsGroupHeartbeatResponse).error_code],
        ApiKey::StreamsGroupDescribe => decode!(StreamsGroupDescribeResponse)
            .groups
            .iter()
            .map(|group| group.error_code)
            .collect(),
        ApiKey::StreamsGroupTopologyDescriptionUpdate => {
            vec![decode!(StreamsGroupTopologyDescriptionUpdateResponse).error_code]
        }
        other => delegation_tokens::errors(other, version, body),
    }
}
