//! OffsetFetch (API key 9): returns the committed offsets of a group.

use std::collections::BTreeMap;

use dohle_model::Uuid;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use dohle_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use dohle_protocol::messages::{OffsetFetchRequest, OffsetFetchResponse};
use dohle_security::{Operation, ResourceType};

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};
use crate::request::repeats::{Mentions, PartitionMentions};

impl Api for OffsetFetchRequest {
    fn limit_repeats(&mut self) {
        // Each offset has its metadata, so even the result for one partition can be large.
        if let Some(topics) = &mut self.topics {
            let mut mentions = PartitionMentions::default();
            topics.retain_mut(|topic| {
                mentions.limit(topic.name.clone(), &mut topic.partition_indexes, |index| {
                    *index
                })
            });
        }

        let mut whole = Mentions::default();
        let mut named = BTreeMap::<_, PartitionMentions<_>>::new();
        self.groups.retain_mut(|group| {
            let Some(topics) = &mut group.topics else {
                return whole.admit(group.group_id.clone());
            };

            let mentions = named.entry(group.group_id.clone()).or_default();
            let count = topics.len();
            topics.retain_mut(|topic| {
                mentions.limit(
                    (topic.name.clone(), topic.topic_id),
                    &mut topic.partition_indexes,
                    |index| *index,
                )
            });

            count == 0 || !topics.is_empty()
        });
    }

    fn authorize(&mut self, access: &Access, version: i16) -> Authorization<OffsetFetchResponse> {
        authorize_groups(self, access, version)
    }
}

/// Forwards the request to the group coordinator, which responds once the underlying state is committed.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: OffsetFetchRequest,
) -> Answer<OffsetFetchResponse> {
    let groups = context.broker.coordinators.groups.clone();
    let info = context.group_request_info();
    Answer::Later(Box::pin(async move {
        groups.offset_fetch(&info, request).await
    }))
}

/// The first version with several groups.
const SEVERAL_FROM: i16 = 8;
/// The first version with an error for the whole group. Earlier versions report errors of the group for each partition.
const GROUP_ERROR_FROM: i16 = 2;

/// Removes the groups and topics that the client may not see, and hides such topics where it asks for all.
fn authorize_groups(
    request: &mut OffsetFetchRequest,
    access: &Access,
    version: i16,
) -> Authorization<OffsetFetchResponse> {
    if version < SEVERAL_FROM {
        return authorize_single(request, access, version);
    }

    let denied_groups: Vec<_> = request
        .groups
        .extract_if(.., |group| {
            !access.group(Operation::Describe, &group.group_id)
        })
        .collect();

    // The coordinator responds in the same order. The position matters, because a group may appear twice, once for all
    // topics and once for some.
    let mut denied_topics = Vec::with_capacity(request.groups.len());
    for group in &mut request.groups {
        let is_denied = |topic: &mut OffsetFetchRequestTopics| {
            !access.topic_or_id(Operation::Describe, &topic.name, topic.topic_id)
        };
        let denied: Option<Vec<_>> = group
            .topics
            .as_mut()
            .map(|topics| topics.extract_if(.., is_denied).collect());
        denied_topics.push(denied);
    }

    let access = access.clone();
    Authorization::partial(move |response: &mut OffsetFetchResponse| {
        for (group, denied) in response.groups.iter_mut().zip(denied_topics) {
            match denied {
                None => group
                    .topics
                    .retain(|topic| is_shown(&access, &topic.name, topic.topic_id)),
                Some(denied) => group.topics.extend(denied.into_iter().map(|topic| {
                    OffsetFetchResponseTopics {
                        name: topic.name,
                        topic_id: topic.topic_id,
                        partitions: topic
                            .partition_indexes
                            .into_iter()
                            .map(|partition_index| OffsetFetchResponsePartitions {
                                partition_index,
                                committed_offset: -1,
                                metadata: Some(String::new()),
                                error_code: ErrorCode::TopicAuthorizationFailed.code(),
                                ..Default::default()
                            })
                            .collect(),
                    }
                })),
            }
        }

        response.groups.extend(
            denied_groups
                .into_iter()
                .map(|group| OffsetFetchResponseGroup {
                    group_id: group.group_id,
                    error_code: ErrorCode::GroupAuthorizationFailed.code(),
                    ..Default::default()
                }),
        );
    })
}

fn is_shown(access: &Access, name: &str, id: Uuid) -> bool {
    let name = if id.is_zero() {
        Some(name)
    } else {
        access.name_of(id)
    };
    name.is_some_and(|name| access.permits(Operation::Describe, ResourceType::Topic, name))
}

/// Like [`authorize_groups`], for the versions with a single group.
fn authorize_single(
    request: &mut OffsetFetchRequest,
    access: &Access,
    version: i16,
) -> Authorization<OffsetFetchResponse> {
    let refuse = |topics: Vec<OffsetFetchRequestTopic>, error: ErrorCode| {
        topics
            .into_iter()
            .map(move |topic| OffsetFetchResponseTopic {
                name: topic.name,
                partitions: topic
                    .partition_indexes
                    .into_iter()
                    .map(|partition_index| OffsetFetchResponsePartition {
                        partition_index,
                        committed_offset: -1,
                        metadata: Some(String::new()),
                        error_code: error.code(),
                        ..Default::default()
                    })
                    .collect(),
            })
    };

    if !access.group(Operation::Describe, &request.group_id) {
        let error = ErrorCode::GroupAuthorizationFailed;
        let topics = match request.topics.take() {
            Some(topics) if version < GROUP_ERROR_FROM => topics,
            _ => Vec::new(),
        };
        let topics = refuse(topics, error).collect();
        return Authorization::Denied(OffsetFetchResponse {
            error_code: error.code(),
            topics,
            ..Default::default()
        });
    }

    let Some(topics) = &mut request.topics else {
        let access = access.clone();
        return Authorization::partial(move |response: &mut OffsetFetchResponse| {
            response
                .topics
                .retain(|topic| is_shown(&access, &topic.name, Uuid::ZERO));
        });
    };

    let denied: Vec<_> = topics
        .extract_if(.., |topic| !access.topic(Operation::Describe, &topic.name))
        .collect();
    Authorization::partial(move |response: &mut OffsetFetchResponse| {
        response
            .topics
            .extend(refuse(denied, ErrorCode::TopicAuthorizationFailed))
    })
}
