//! OffsetFetch.

use dohle_coordinator_runtime::{CoordinatorError, join_all};
use dohle_model::{TopicId, Uuid};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use dohle_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponseTopic,
    OffsetFetchResponseTopics,
};
use dohle_protocol::messages::{OffsetFetchRequest, OffsetFetchResponse};

use super::{GroupCoordinator, RequestInfo};
use crate::inputs::GroupRequest;
use crate::offsets::fetch::{Fetch, FetchTopic, partition_without_offset};

impl GroupCoordinator {
    /// OffsetFetch, versions 1 to 10. Before version 8 there is one group at the top level; later versions have
    /// several.
    pub async fn offset_fetch(
        &self,
        info: &RequestInfo,
        request: OffsetFetchRequest,
    ) -> OffsetFetchResponse {
        let version = info.api_version;
        if version >= 8 {
            let fetches = request
                .groups
                .into_iter()
                .map(|group| self.fetch_group(version, group, request.require_stable));
            return OffsetFetchResponse {
                groups: join_all(fetches).await,
                ..OffsetFetchResponse::default()
            };
        }

        // An older request is answered like a request with one group.
        let topics = request.topics.map(|topics| {
            let topics = topics.into_iter().map(|topic| OffsetFetchRequestTopics {
                name: topic.name,
                topic_id: Uuid::ZERO,
                partition_indexes: topic.partition_indexes,
            });
            topics.collect()
        });
        let group = OffsetFetchRequestGroup {
            group_id: request.group_id,
            topics,
            ..OffsetFetchRequestGroup::default()
        };
        let group = self
            .fetch_group(version, group, request.require_stable)
            .await;

        let topics = group
            .topics
            .into_iter()
            .map(|topic| OffsetFetchResponseTopic {
                name: topic.name,
                partitions: topic
                    .partitions
                    .into_iter()
                    .map(|partition| OffsetFetchResponsePartition {
                        partition_index: partition.partition_index,
                        committed_offset: partition.committed_offset,
                        committed_leader_epoch: partition.committed_leader_epoch,
                        metadata: partition.metadata,
                        error_code: partition.error_code,
                    })
                    .collect(),
            });

        OffsetFetchResponse {
            topics: topics.collect(),
            error_code: group.error_code,
            ..OffsetFetchResponse::default()
        }
    }

    async fn fetch_group(
        &self,
        version: i16,
        request: OffsetFetchRequestGroup,
        require_stable: bool,
    ) -> OffsetFetchResponseGroup {
        let uses_topic_ids = version >= 10;
        let topics = request.topics.map(|topics| {
            topics
                .into_iter()
                .map(|topic| self.fetch_topic(uses_topic_ids, topic))
                .collect::<Vec<_>>()
        });

        // Before version 2, only partitions have an error code.
        let error_topics = if version < 2 { topics.clone() } else { None };
        let group_id = request.group_id.clone();
        let fetch = Fetch {
            group_id: request.group_id,
            member_id: request.member_id,
            member_epoch: request.member_epoch,
            topics,
            require_stable,
        };

        let request = |responder| GroupRequest::Fetch(fetch, responder);
        match self.request(&group_id, request).await {
            Ok(mut group) => {
                if uses_topic_ids {
                    self.add_topic_ids(&mut group.topics);
                }
                group
            }
            Err(error) => {
                // Consumers do not expect COORDINATOR_NOT_AVAILABLE here; NOT_COORDINATOR makes them look up the
                // coordinator again.
                let code = match error {
                    CoordinatorError::NotAvailable => ErrorCode::NotCoordinator,
                    error => error.error_code(),
                };
                group_error(group_id, code, error_topics)
            }
        }
    }

    fn fetch_topic(&self, uses_topic_ids: bool, topic: OffsetFetchRequestTopics) -> FetchTopic {
        let mut name = topic.name;
        let mut refused = None;
        if uses_topic_ids {
            match self.0.cluster.topic_by_id(TopicId(topic.topic_id)) {
                Some(known) => known.name.as_str().clone_into(&mut name),
                None => refused = Some(ErrorCode::UnknownTopicId),
            }
        }

        FetchTopic {
            name,
            topic_id: topic.topic_id,
            partitions: topic.partition_indexes,
            refused,
        }
    }

    /// Adds ids to topics that a fetch of all offsets returned by name. Topics that no longer exist have no id and are
    /// dropped. A topic that was requested by the zero id has neither name nor id, and stays.
    fn add_topic_ids(&self, topics: &mut Vec<OffsetFetchResponseTopics>) {
        topics.retain_mut(|topic| {
            if topic.topic_id.is_zero()
                && let Some(known) = self.0.cluster.topic(&topic.name)
            {
                topic.topic_id = known.id.0;
            }

            !topic.topic_id.is_zero() || topic.name.is_empty()
        });
    }
}

/// An error that concerns a whole group. It is reported per partition if `topics` is given.
fn group_error(
    group_id: String,
    code: ErrorCode,
    topics: Option<Vec<FetchTopic>>,
) -> OffsetFetchResponseGroup {
    let Some(topics) = topics else {
        return OffsetFetchResponseGroup {
            group_id,
            error_code: code.code(),
            ..OffsetFetchResponseGroup::default()
        };
    };

    let topics = topics.into_iter().map(|topic| OffsetFetchResponseTopics {
        name: topic.name,
        topic_id: topic.topic_id,
        partitions: topic
            .partitions
            .into_iter()
            .map(|partition| partition_without_offset(partition, code))
            .collect(),
    });

    OffsetFetchResponseGroup {
        group_id,
        topics: topics.collect(),
        ..OffsetFetchResponseGroup::default()
    }
}
