//! DescribeProducers (API key 61): the state of a partition's idempotent producers (KIP-664).

use std::sync::Arc;

use dohle_log::ProducerState;
use dohle_model::{PartitionIndex, TopicName};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::describe_producers_request::TopicRequest;
use dohle_protocol::messages::describe_producers_response::{
    PartitionResponse, ProducerState as DescribedProducer, TopicResponse,
};
use dohle_protocol::messages::{DescribeProducersRequest, DescribeProducersResponse};
use dohle_replication::{Partition, run_for_topics};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::{Access, message};
use crate::authorization::api::{Api, Authorization};
use crate::request::repeats::PartitionMentions;

impl Api for DescribeProducersRequest {
    fn limit_repeats(&mut self) {
        let mut mentions = PartitionMentions::default();
        self.topics.retain_mut(|topic| {
            mentions.limit(topic.name.clone(), &mut topic.partition_indexes, |index| {
                *index
            })
        });
    }

    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<DescribeProducersResponse> {
        let denied: Vec<_> = self
            .topics
            .extract_if(.., |topic| !access.topic(Operation::Read, &topic.name))
            .collect();

        Authorization::partial(move |response: &mut DescribeProducersResponse| {
            let refuse = |partition_index| PartitionResponse {
                partition_index,
                error_code: ErrorCode::TopicAuthorizationFailed.code(),
                error_message: message(ErrorCode::TopicAuthorizationFailed),
                ..Default::default()
            };

            response
                .topics
                .extend(denied.into_iter().map(|topic| TopicResponse {
                    name: topic.name,
                    partitions: topic.partition_indexes.into_iter().map(refuse).collect(),
                }));
        })
    }
}

/// Kafka's message for an unknown topic.
const NOT_HOSTED: &str = "This server does not host this topic-partition.";

/// A requested partition, or the reason why it is unavailable.
type RequestedPartition = (i32, Result<Arc<Partition>, PartitionLookupError>);
/// Error code and message.
type PartitionLookupError = (ErrorCode, Option<String>);

/// Returns a separate result for each partition, regardless of its leader.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: DescribeProducersRequest,
) -> Answer<DescribeProducersResponse> {
    let asked: Vec<(String, Vec<RequestedPartition>)> = request
        .topics
        .into_iter()
        .map(|topic| find(context, topic))
        .collect();

    Answer::Later(Box::pin(async move {
        // Waits for the locks of logs that are being written.
        let described = run_for_topics(
            asked,
            |(_, found)| found.as_ref().ok(),
            |pools| &pools.reads,
            describe,
        )
        .await;

        let topics = described
            .into_iter()
            .map(|(name, partitions)| TopicResponse { name, partitions })
            .collect();

        DescribeProducersResponse {
            topics,
            ..DescribeProducersResponse::default()
        }
    }))
}

fn find(context: &RequestContext<'_>, topic: TopicRequest) -> (String, Vec<RequestedPartition>) {
    let topic_error = context.image.topic(&topic.name).is_none().then(|| {
        match TopicName::from(topic.name.as_str()).validate() {
            Ok(()) => (
                ErrorCode::UnknownTopicOrPartition,
                Some(NOT_HOSTED.to_owned()),
            ),
            // The message quotes the name, and each partition has a copy of it.
            Err(_)
                if topic.name.len() > TopicName::LENGTH_MAX
                    && context.connection.is_memory_limited() =>
            {
                (ErrorCode::InvalidTopicException, None)
            }
            Err(error) => (ErrorCode::InvalidTopicException, Some(error.to_string())),
        }
    });

    let partition = |index: i32| {
        let found = match &topic_error {
            Some(topic_error) => Err(topic_error.clone()),
            None => context
                .partition(&topic.name, PartitionIndex(index))
                .map_err(|error| (error, None)),
        };

        (index, found)
    };

    let partitions = topic.partition_indexes.into_iter().map(partition).collect();
    (topic.name, partitions)
}

fn describe((partition_index, found): RequestedPartition) -> PartitionResponse {
    let producers = found.and_then(|partition| {
        partition
            .producers()
            .map_err(|error| (error.error_code(), None))
    });
    let (producers, (error, error_message)) = match producers {
        Ok(producers) => (producers, (ErrorCode::None, None)),
        Err(error) => (Vec::new(), error),
    };

    PartitionResponse {
        partition_index,
        error_code: error.code(),
        error_message,
        active_producers: producers.into_iter().map(described).collect(),
    }
}

fn described(producer: ProducerState) -> DescribedProducer {
    DescribedProducer {
        producer_id: producer.producer_id.0,
        producer_epoch: i32::from(producer.producer_epoch.0),
        last_sequence: producer.last_sequence,
        last_timestamp: producer.last_timestamp,
        coordinator_epoch: producer.coordinator_epoch,
        current_txn_start_offset: producer.transaction_start.map_or(-1, |start| start.0),
    }
}
