//! The offsets of partitions and of groups.

use dohle_model::Uuid;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use dohle_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use dohle_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use dohle_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use dohle_protocol::messages::{
    ListOffsetsRequest, ListOffsetsResponse, OffsetCommitRequest, OffsetCommitResponse,
    OffsetFetchRequest, OffsetFetchResponse,
};

use super::{Abilities, Failable, OF_COORDINATOR, OF_LEADER, Split};
use crate::selector::Selector;

/// The errors of OffsetFetch that clients expect with each partition, and not with the group.
const OF_PARTITIONS: [ErrorCode; 3] = [
    ErrorCode::TopicAuthorizationFailed,
    ErrorCode::UnknownTopicOrPartition,
    ErrorCode::UnstableOffsetCommit,
];

impl Failable for ListOffsetsRequest {
    const ABILITIES: Abilities = Abilities {
        errors: [
            OF_LEADER,
            &[
                ErrorCode::FencedLeaderEpoch,
                ErrorCode::LeaderNotAvailable,
                ErrorCode::OffsetNotAvailable,
                ErrorCode::ReplicaNotAvailable,
                ErrorCode::RequestTimedOut,
                ErrorCode::UnknownLeaderEpoch,
                ErrorCode::UnsupportedForMessageFormat,
            ],
        ],
        has_topics: true,
        has_groups: false,
    };

    fn split(self, selector: &Selector<'_>) -> Split<Self> {
        Split::by_items(
            self,
            |request| &mut request.topics,
            |topic| selector.has_topic(&topic.name, Uuid::ZERO),
        )
    }

    fn refusal(&self, error: ErrorCode, _: i16) -> ListOffsetsResponse {
        let result = |partition_index| ListOffsetsPartitionResponse {
            partition_index,
            error_code: error.code(),
            ..Default::default()
        };

        let topics = self.topics.iter().map(|topic| ListOffsetsTopicResponse {
            name: topic.name.clone(),
            partitions: topic
                .partitions
                .iter()
                .map(|it| result(it.partition_index))
                .collect(),
        });

        ListOffsetsResponse {
            topics: topics.collect(),
            ..Default::default()
        }
    }

    fn merge(response: &mut ListOffsetsResponse, other: ListOffsetsResponse) {
        response.topics.extend(other.topics);
    }
}

impl Failable for OffsetCommitRequest {
    const ABILITIES: Abilities = Abilities {
        errors: [
            OF_COORDINATOR,
            &[
                ErrorCode::FencedInstanceId,
                ErrorCode::FencedMemberEpoch,
                ErrorCode::GroupAuthorizationFailed,
                ErrorCode::GroupIdNotFound,
                ErrorCode::IllegalGeneration,
                ErrorCode::InvalidCommitOffsetSize,
                ErrorCode::InvalidGroupId,
                ErrorCode::OffsetMetadataTooLarge,
                ErrorCode::RebalanceInProgress,
                ErrorCode::RequestTimedOut,
                ErrorCode::StaleMemberEpoch,
                ErrorCode::TopicAuthorizationFailed,
                ErrorCode::UnknownMemberId,
                ErrorCode::UnknownTopicId,
                ErrorCode::UnknownTopicOrPartition,
            ],
        ],
        has_topics: true,
        has_groups: true,
    };

    fn split(self, selector: &Selector<'_>) -> Split<Self> {
        let has_group = selector.has_group(&self.group_id);
        Split::by_items(
            self,
            |request| &mut request.topics,
            |topic| has_group && selector.has_topic(&topic.name, topic.topic_id),
        )
    }

    fn refusal(&self, error: ErrorCode, _: i16) -> OffsetCommitResponse {
        let result = |partition_index| OffsetCommitResponsePartition {
            partition_index,
            error_code: error.code(),
        };

        let topics = self.topics.iter().map(|topic| OffsetCommitResponseTopic {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partitions: topic
                .partitions
                .iter()
                .map(|it| result(it.partition_index))
                .collect(),
        });

        OffsetCommitResponse {
            topics: topics.collect(),
            ..Default::default()
        }
    }

    fn merge(response: &mut OffsetCommitResponse, other: OffsetCommitResponse) {
        response.topics.extend(other.topics);
    }
}

impl Failable for OffsetFetchRequest {
    const ABILITIES: Abilities = Abilities {
        errors: [
            OF_COORDINATOR,
            &[
                ErrorCode::GroupAuthorizationFailed,
                ErrorCode::GroupIdNotFound,
                ErrorCode::StaleMemberEpoch,
                ErrorCode::TopicAuthorizationFailed,
                ErrorCode::UnknownMemberId,
                ErrorCode::UnknownTopicOrPartition,
                ErrorCode::UnstableOffsetCommit,
            ],
        ],
        has_topics: false,
        has_groups: true,
    };

    fn split(self, selector: &Selector<'_>) -> Split<Self> {
        // Before version 8, a request has one group.
        if self.groups.is_empty() {
            return Split::whole(selector.has_group(&self.group_id), self);
        }

        Split::by_items(
            self,
            |request| &mut request.groups,
            |group| selector.has_group(&group.group_id),
        )
    }

    fn refusal(&self, error: ErrorCode, version: i16) -> OffsetFetchResponse {
        let mut response = OffsetFetchResponse {
            groups: self
                .groups
                .iter()
                .map(|group| refused_group(group, error))
                .collect(),
            ..Default::default()
        };

        let result = |partition_index: &i32| OffsetFetchResponsePartition {
            partition_index: *partition_index,
            committed_offset: -1,
            error_code: error.code(),
            ..Default::default()
        };

        // Version 1 has no field for an error of the group.
        match &self.topics {
            Some(topics) if version < 2 || OF_PARTITIONS.contains(&error) => {
                let topics = topics.iter().map(|topic| OffsetFetchResponseTopic {
                    name: topic.name.clone(),
                    partitions: topic.partition_indexes.iter().map(result).collect(),
                });

                response.topics = topics.collect();
            }
            _ => response.error_code = error.code(),
        }

        response
    }

    fn merge(response: &mut OffsetFetchResponse, other: OffsetFetchResponse) {
        response.groups.extend(other.groups);
    }
}

fn refused_group(group: &OffsetFetchRequestGroup, error: ErrorCode) -> OffsetFetchResponseGroup {
    let mut response = OffsetFetchResponseGroup {
        group_id: group.group_id.clone(),
        ..Default::default()
    };

    let result = |partition_index: &i32| OffsetFetchResponsePartitions {
        partition_index: *partition_index,
        committed_offset: -1,
        error_code: error.code(),
        ..Default::default()
    };

    match &group.topics {
        Some(topics) if OF_PARTITIONS.contains(&error) => {
            let topics = topics.iter().map(|topic| OffsetFetchResponseTopics {
                name: topic.name.clone(),
                topic_id: topic.topic_id,
                partitions: topic.partition_indexes.iter().map(result).collect(),
            });

            response.topics = topics.collect();
        }
        _ => response.error_code = error.code(),
    }

    response
}
