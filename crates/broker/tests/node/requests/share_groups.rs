//! Requests for share groups (KIP-932). They are valid in the order of their keys and versions.

use bytes::Bytes;
use dohle_model::Uuid;
use dohle_protocol::ApiKey;
use dohle_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use dohle_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use dohle_protocol::messages::delete_share_group_state_request::DeleteStateData;
use dohle_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
};
use dohle_protocol::messages::initialize_share_group_state_request::InitializeStateData;
use dohle_protocol::messages::read_share_group_state_request::ReadStateData;
use dohle_protocol::messages::read_share_group_state_summary_request::ReadStateSummaryData;
use dohle_protocol::messages::share_acknowledge_request::AcknowledgeTopic;
use dohle_protocol::messages::share_fetch_request::FetchTopic;
use dohle_protocol::messages::write_share_group_state_request::WriteStateData;
use dohle_protocol::messages::*;

use super::{TOPIC, decode, encode};

/// The group of the requests of members.
pub const SHARE_GROUP: &str = "workers";
/// Offsets can only be changed in a group without members.
const EMPTY_GROUP: &str = "no-workers";
/// Only the share coordinator knows this group.
const STATE_GROUP: &str = "state";
const MEMBER: &str = "worker";

/// Builds the body of a request about partition 0 of [`TOPIC`]. Returns `None` if the API is not for share groups.
pub fn request(api: ApiKey, version: i16, topic_id: Uuid) -> Option<Bytes> {
    let group_id = SHARE_GROUP.to_owned();
    let member_id = MEMBER.to_owned();
    let topic_name = TOPIC.to_owned();

    /// A request to the share coordinator.
    macro_rules! state {
        ($request:ident, $topic:ident) => {{
            let topics = vec![$topic {
                topic_id,
                partitions: vec![Default::default()],
            }];
            encode(
                &$request {
                    group_id: STATE_GROUP.to_owned(),
                    topics,
                },
                version,
            )
        }};
    }

    Some(match api {
        ApiKey::ShareGroupHeartbeat => {
            let subscribed_topic_names = Some(vec![topic_name]);
            let join = ShareGroupHeartbeatRequest {
                group_id,
                member_id,
                subscribed_topic_names,
                ..Default::default()
            };

            encode(&join, version)
        }
        ApiKey::ShareGroupDescribe => encode(
            &ShareGroupDescribeRequest {
                group_ids: vec![group_id],
                ..Default::default()
            },
            version,
        ),
        ApiKey::ShareFetch => {
            let request = ShareFetchRequest {
                group_id: Some(group_id),
                member_id: Some(member_id),
                max_wait_ms: 100,
                min_bytes: 1,
                max_records: 1,
                batch_size: 1,
                topics: vec![FetchTopic {
                    topic_id,
                    partitions: vec![Default::default()],
                }],
                ..Default::default()
            };

            encode(&request, version)
        }
        ApiKey::ShareAcknowledge => {
            let request = ShareAcknowledgeRequest {
                group_id: Some(group_id),
                member_id: Some(member_id),
                // The last fetch has opened the session, and the versions begin at 1.
                share_session_epoch: version.into(),
                is_renew_ack: false,
                topics: vec![AcknowledgeTopic {
                    topic_id,
                    partitions: vec![Default::default()],
                }],
            };

            encode(&request, version)
        }
        ApiKey::InitializeShareGroupState => {
            state!(InitializeShareGroupStateRequest, InitializeStateData)
        }
        ApiKey::ReadShareGroupState => state!(ReadShareGroupStateRequest, ReadStateData),
        ApiKey::WriteShareGroupState => state!(WriteShareGroupStateRequest, WriteStateData),
        ApiKey::DeleteShareGroupState => state!(DeleteShareGroupStateRequest, DeleteStateData),
        ApiKey::ReadShareGroupStateSummary => {
            state!(ReadShareGroupStateSummaryRequest, ReadStateSummaryData)
        }
        ApiKey::DescribeShareGroupOffsets => {
            let topics = Some(vec![DescribeShareGroupOffsetsRequestTopic {
                topic_name,
                partitions: vec![0],
            }]);
            let groups = vec![DescribeShareGroupOffsetsRequestGroup {
                group_id,
                topics,
                include_untouched: false,
            }];
            encode(&DescribeShareGroupOffsetsRequest { groups }, version)
        }
        ApiKey::AlterShareGroupOffsets => {
            let partitions = vec![AlterShareGroupOffsetsRequestPartition::default()];
            let topics = vec![AlterShareGroupOffsetsRequestTopic {
                topic_name,
                partitions,
            }];

            encode(
                &AlterShareGroupOffsetsRequest {
                    group_id: EMPTY_GROUP.to_owned(),
                    topics,
                },
                version,
            )
        }
        ApiKey::DeleteShareGroupOffsets => {
            let topics = vec![DeleteShareGroupOffsetsRequestTopic { topic_name }];
            encode(
                &DeleteShareGroupOffsetsRequest {
                    group_id: EMPTY_GROUP.to_owned(),
                    topics,
                },
                version,
            )
        }
        _ => return None,
    })
}

/// Decodes a response completely and returns its error codes. Returns `None` if the API is not for share groups.
pub fn errors(api: ApiKey, version: i16, body: &Bytes) -> Option<Vec<i16>> {
    macro_rules! decode {
        ($response:ty) => {
            decode::<$response>(body, version)
        };
    }

    /// The codes of the partitions in a list of topics.
    macro_rules! codes {
        ($topics:expr) => {
            $topics
                .iter()
                .flat_map(|topic| &topic.partitions)
                .map(|partition| partition.error_code)
        };
    }

    Some(match api {
        ApiKey::ShareGroupHeartbeat => vec![decode!(ShareGroupHeartbeatResponse).error_code],
        ApiKey::ShareGroupDescribe => decode!(ShareGroupDescribeResponse)
            .groups
            .iter()
            .map(|group| group.error_code)
            .collect(),
        ApiKey::ShareFetch => {
            let response = decode!(ShareFetchResponse);
            codes!(response.responses)
                .chain([response.error_code])
                .collect()
        }
        ApiKey::ShareAcknowledge => {
            let response = decode!(ShareAcknowledgeResponse);
            codes!(response.responses)
                .chain([response.error_code])
                .collect()
        }
        ApiKey::InitializeShareGroupState => {
            codes!(decode!(InitializeShareGroupStateResponse).results).collect()
        }
        ApiKey::ReadShareGroupState => {
            codes!(decode!(ReadShareGroupStateResponse).results).collect()
        }
        ApiKey::WriteShareGroupState => {
            codes!(decode!(WriteShareGroupStateResponse).results).collect()
        }
        ApiKey::DeleteShareGroupState => {
            codes!(decode!(DeleteShareGroupStateResponse).results).collect()
        }
        ApiKey::ReadShareGroupStateSummary => {
            codes!(decode!(ReadShareGroupStateSummaryResponse).results).collect()
        }
        ApiKey::DescribeShareGroupOffsets => {
            let response = decode!(DescribeShareGroupOffsetsResponse);
            response
                .groups
                .iter()
                .flat_map(|group| codes!(group.topics).chain([group.error_code]))
                .collect()
        }
        ApiKey::AlterShareGroupOffsets => {
            let response = decode!(AlterShareGroupOffsetsResponse);
            codes!(response.responses)
                .chain([response.error_code])
                .collect()
        }
        ApiKey::DeleteShareGroupOffsets => {
            let response = decode!(DeleteShareGroupOffsetsResponse);
            response
                .responses
                .iter()
                .map(|topic| topic.error_code)
                .chain([response.error_code])
                .collect()
        }
        _ => return None,
    })
}
