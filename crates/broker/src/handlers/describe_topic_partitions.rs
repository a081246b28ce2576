//! DescribeTopicPartitions (API key 75): describes topics with pagination (KIP-966).

use std::collections::BTreeSet;
use std::sync::Arc;

use dohle_metadata::{PartitionImage, TopicImage};
use dohle_model::{BrokerId, PartitionIndex, TopicName, Uuid};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::describe_topic_partitions_request::TopicRequest;
use dohle_protocol::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use dohle_protocol::messages::{DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse};
use dohle_security::{Operation, ResourceType};

use super::authorized_operations::TOPIC_OPERATIONS;
use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};

impl Api for DescribeTopicPartitionsRequest {
    fn authorize(
        &mut self,
        access: &Access,
        _: i16,
    ) -> Authorization<DescribeTopicPartitionsResponse> {
        authorize_topics(self, access)
    }
}

/// Responds from the metadata image, with topics ordered by name. The number of partitions is limited by the request
/// and by `max.request.partition.size.limit`.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: DescribeTopicPartitionsRequest,
) -> Answer<DescribeTopicPartitionsResponse> {
    let all = request.topics.is_empty();
    let is_named = |name: &str| request.topics.iter().any(|topic| topic.name == name);
    if is_named("") {
        return Answer::Now(refuse(request.topics, ErrorCode::UnknownServerError));
    }

    // The cursor names a topic that was not requested, or an invalid partition.
    if let Some(at) = &request.cursor
        && (at.partition_index < 0 || !(all || is_named(&at.topic_name)))
    {
        return Answer::Now(refuse(request.topics, ErrorCode::InvalidRequest));
    }

    let (first_topic, first_index) = match request.cursor {
        Some(cursor) => (cursor.topic_name, cursor.partition_index),
        None => (String::new(), 0),
    };

    let broker_limit = context
        .broker
        .static_config
        .max_request_partition_size_limit;
    let limit = request.response_partition_limit.min(broker_limit).max(1);

    let names = if all {
        names_for_page(context.image.topics_from(&first_topic), limit)
    } else {
        BTreeSet::from_iter(request.topics.into_iter().map(|topic| topic.name))
            .split_off(&first_topic)
    };

    let mut left = usize::try_from(limit).unwrap_or(1);
    let mut response = DescribeTopicPartitionsResponse::default();
    for name in names {
        let next = |partition_index| {
            Some(Cursor {
                topic_name: name.clone(),
                partition_index,
            })
        };

        if left == 0 {
            response.next_cursor = next(0);
            break;
        }

        let Some(topic) = context.image.topic(&name) else {
            // A topic deleted between two pages is omitted.
            if !all {
                let is_valid = TopicName::from(name.as_str()).validate().is_ok();
                let error = if is_valid {
                    ErrorCode::UnknownTopicOrPartition
                } else {
                    ErrorCode::InvalidTopicException
                };
                response.topics.push(failed(error, name));
            }

            continue;
        };

        let first = if name == first_topic { first_index } else { 0 };
        let mut rest = topic.partitions().filter(|(index, _)| index.0 >= first);
        let shown = rest.by_ref().take(left);
        let partitions: Vec<_> = shown
            .map(|(index, partition)| describe(context, index, partition))
            .collect();
        left -= partitions.len();
        response.next_cursor = rest.next().and_then(|(index, _)| next(index.0));

        response.topics.push(DescribeTopicPartitionsResponseTopic {
            error_code: ErrorCode::None.code(),
            name: Some(name),
            topic_id: topic.id.0,
            is_internal: topic.name.is_internal(),
            partitions,
            topic_authorized_operations: TOPIC_OPERATIONS,
        });

        if response.next_cursor.is_some() {
            break;
        }
    }

    Answer::Now(response)
}

/// Returns the names of the first `topics`: enough for a page of `limit` partitions and its cursor, wherever in the
/// first topic the page begins.
fn names_for_page<'a>(
    topics: impl Iterator<Item = &'a Arc<TopicImage>>,
    limit: i32,
) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    let mut left = usize::try_from(limit).unwrap_or(0).max(1);
    for topic in topics {
        names.insert(topic.name.as_str().to_owned());

        if left == 0 {
            break;
        }

        if names.len() > 1 {
            left = left.saturating_sub(topic.partition_count());
        }
    }

    names
}

fn describe(
    context: &RequestContext<'_>,
    index: PartitionIndex,
    partition: &PartitionImage,
) -> DescribeTopicPartitionsResponsePartition {
    let ids = |brokers: &[BrokerId]| brokers.iter().map(|id| id.0).collect::<Vec<_>>();
    let reachable_leader = partition
        .leader
        .filter(|leader| context.has_endpoint(*leader));
    let error = match (partition.leader, reachable_leader) {
        (_, Some(_)) => ErrorCode::None,
        (Some(leader), None) if context.image.broker(leader).is_some() => {
            ErrorCode::ListenerNotFound
        }
        (_, None) => ErrorCode::LeaderNotAvailable,
    };

    DescribeTopicPartitionsResponsePartition {
        error_code: error.code(),
        partition_index: index.0,
        leader_id: reachable_leader.map_or(-1, |leader| leader.0),
        leader_epoch: partition.leader_epoch.0,
        replica_nodes: ids(&partition.replicas),
        isr_nodes: ids(&partition.isr),
        eligible_leader_replicas: Some(ids(&partition.eligible_leader_replicas)),
        last_known_elr: Some(ids(&partition.last_known_elr)),
        offline_replicas: context.offline_replicas(partition),
    }
}

/// Returns the same error for every topic, including duplicates.
fn refuse(topics: Vec<TopicRequest>, error: ErrorCode) -> DescribeTopicPartitionsResponse {
    let refuse = |topic: TopicRequest| DescribeTopicPartitionsResponseTopic {
        topic_authorized_operations: i32::MIN,
        ..failed(error, topic.name)
    };

    DescribeTopicPartitionsResponse {
        topics: topics.into_iter().map(refuse).collect(),
        ..DescribeTopicPartitionsResponse::default()
    }
}

fn failed(error: ErrorCode, name: String) -> DescribeTopicPartitionsResponseTopic {
    DescribeTopicPartitionsResponseTopic {
        error_code: error.code(),
        name: Some(name),
        topic_id: Uuid::ZERO,
        topic_authorized_operations: TOPIC_OPERATIONS,
        ..DescribeTopicPartitionsResponseTopic::default()
    }
}

/// Removes the topics that the client may not see. A request for all topics becomes one for those that it may see, so
/// that no cursor names another.
fn authorize_topics(
    request: &mut DescribeTopicPartitionsRequest,
    access: &Access,
) -> Authorization<DescribeTopicPartitionsResponse> {
    let mut denied = Vec::new();
    if request.topics.is_empty() {
        let first = request
            .cursor
            .as_ref()
            .map_or("", |cursor| &cursor.topic_name);
        let names = names_for_page(
            access.permitted_topics(Operation::Describe, first),
            request.response_partition_limit,
        );

        // The topic of the cursor may be gone, or hidden by now.
        if let Some(cursor) = &mut request.cursor
            && !names.contains(&cursor.topic_name)
        {
            let Some(next) = names.first() else {
                return Authorization::Denied(DescribeTopicPartitionsResponse::default());
            };
            *cursor = Default::default();
            cursor.topic_name.clone_from(next);
        }

        request.topics = names
            .into_iter()
            .map(|name| TopicRequest { name })
            .collect();
    } else {
        denied = request
            .topics
            .extract_if(.., |topic| !access.topic(Operation::Describe, &topic.name))
            .collect();
        denied.sort_unstable_by(|one, other| one.name.cmp(&other.name));
        denied.dedup();
    }

    let refused = denied
        .into_iter()
        .map(|topic| DescribeTopicPartitionsResponseTopic {
            topic_authorized_operations: i32::MIN,
            ..failed(ErrorCode::TopicAuthorizationFailed, topic.name)
        });
    let refused: Vec<_> = refused.collect();

    if request.topics.is_empty() {
        return Authorization::Denied(DescribeTopicPartitionsResponse {
            topics: refused,
            ..Default::default()
        });
    }

    let access = access.clone();
    Authorization::partial(move |response: &mut DescribeTopicPartitionsResponse| {
        for topic in &mut response.topics {
            let name = topic.name.as_deref().unwrap_or_default();
            topic.topic_authorized_operations =
                access.operations(TOPIC_OPERATIONS, ResourceType::Topic, name);
        }

        response.topics.extend(refused);
    })
}
