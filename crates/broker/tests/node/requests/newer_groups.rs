//! Requests for consumer groups (KIP-848), and for streams groups, which are always refused.

use bytes::Bytes;
use dohle_protocol::ApiKey;
use dohle_protocol::messages::*;

use super::{GROUP, TOPIC, decode, encode};

const CONSUMER_GROUP: &str = "consumers";

/// Builds the body of a request about a group.
pub fn request(api: ApiKey, version: i16) -> Bytes {
    let group_id = GROUP.to_owned();
    let group_ids = vec![GROUP.to_owned()];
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
            &ConsumerGroupDescribeRequest { group_ids: vec![CONSUMER_GROUP.to_owned()], ..Default::default() },
            version,
        ),
        ApiKey::StreamsGroupHeartbeat => {
            encode(&StreamsGroupHeartbeatRequest { group_id, ..Default::default() }, version)
        }
        ApiKey::StreamsGroupDescribe => {
            encode(&StreamsGroupDescribeRequest { group_ids, ..Default::default() }, version)
        }
        other => panic!("there is no request for {}", other.name()),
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
        ApiKey::ConsumerGroupDescribe => {
            decode!(ConsumerGroupDescribeResponse).groups.iter().map(|group| group.error_code).collect()
        }
        ApiKey::StreamsGroupHeartbeat => vec![decode!(StreamsGroupHeartbeatResponse).error_code],
        ApiKey::StreamsGroupDescribe => {
            decode!(StreamsGroupDescribeResponse).groups.iter().map(|group| group.error_code).collect()
        }
        other => panic!("there is no response for {}", other.name()),
    }
}
