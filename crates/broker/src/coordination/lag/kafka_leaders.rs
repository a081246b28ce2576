//! Answers DescribeLag for a leader that runs Apache Kafka, with ListOffsets. Its response has no ages, so the lag in
//! time stays unknown.

use std::collections::BTreeMap;
use std::time::Duration;

use dohle_metadata::Image;
use dohle_model::{BrokerId, TopicId, TopicName};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::describe_lag_request::{LagPartition, LagTopic};
use dohle_protocol::messages::describe_lag_response::{LagPartitionResult, LagTopicResult};
use dohle_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use dohle_protocol::messages::{
    DescribeLagRequest, DescribeLagResponse, ListOffsetsRequest, ListOffsetsResponse,
};
use dohle_replication::PeerError;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::outbound::peers::BrokerConnections;

const LATEST_TIMESTAMP: i64 = -1;
const EARLIEST_TIMESTAMP: i64 = -2;
const READ_UNCOMMITTED: i8 = 0;
const READ_COMMITTED: i8 = 1;
/// Asks as a consumer, which gets the high watermark and not the end of the log.
const CONSUMER: i32 = -1;
/// How long the offsets of a topic are not asked for after a denial.
const DENIAL_BACKOFF: Duration = Duration::from_secs(3600);

/// Asks `leader` for the offsets of the partitions in `request`, with up to three requests.
pub(super) async fn describe(
    peers: &BrokerConnections,
    denied: &DeniedTopics,
    leader: BrokerId,
    request: &DescribeLagRequest,
    deadline: Instant,
) -> Result<DescribeLagResponse, PeerError> {
    let mut lag = LagByOffsets::new(request, &peers.routes.image.load(), denied);
    for bound in LagByOffsets::BOUNDS {
        let Some(request) = lag.request(bound) else {
            break;
        };

        let response = peers
            .list_offsets_for_lag(leader, &request, deadline)
            .await?;
        lag.note(bound, &response);
    }

    Ok(lag.into_response())
}

/// The topics that Kafka has not let this broker describe, each with the end of its back-off. ClusterAction is enough
/// for Kafka's own brokers, and Kafka logs every denial.
#[derive(Debug, Default)]
pub(super) struct DeniedTopics(Mutex<BTreeMap<TopicId, Instant>>);

impl DeniedTopics {
    fn contains(&self, topic: TopicId) -> bool {
        self.0
            .lock()
            .get(&topic)
            .is_some_and(|end| Instant::now() < *end)
    }

    fn insert(&self, topic: TopicId, name: &TopicName) {
        let mut denied = self.0.lock();
        let now = Instant::now();
        denied.retain(|_, end| now < *end);

        if denied.is_empty() {
            tracing::warn!(
                topic = %name,
                "cannot tell the lag of groups in partitions that Apache Kafka leads: allow this broker's principal Describe on \
                 all topics. The next attempt is in an hour"
            );
        }

        denied.insert(topic, now + DENIAL_BACKOFF);
    }
}

/// An offset of a partition that one request finds out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bound {
    LogStartOffset,
    LastStableOffset,
    HighWatermark,
}

/// The response so far.
#[derive(Debug)]
struct LagByOffsets<'a> {
    denied: &'a DeniedTopics,
    /// The topics, in the order of the request. A topic that has been deleted has no name.
    topics: Vec<(Option<TopicName>, LagTopicResult)>,
}

impl<'a> LagByOffsets<'a> {
    /// The bounds in the order in which they are read, so that no offset is past the next one.
    const BOUNDS: [Bound; 3] = [
        Bound::LogStartOffset,
        Bound::LastStableOffset,
        Bound::HighWatermark,
    ];

    fn new(request: &DescribeLagRequest, image: &Image, denied: &'a DeniedTopics) -> Self {
        let partition = |asked: &LagPartition, error: ErrorCode| LagPartitionResult {
            partition_index: asked.partition_index,
            error_code: error.code(),
            ages_ms: vec![-1; asked.offsets.len()],
            ..LagPartitionResult::default()
        };

        let topic = |asked: &LagTopic| {
            let name = image
                .topic_by_id(TopicId(asked.topic_id))
                .map(|topic| topic.name.clone());
            let error = match name {
                None => ErrorCode::UnknownTopicOrPartition,
                Some(_) if denied.contains(TopicId(asked.topic_id)) => {
                    ErrorCode::TopicAuthorizationFailed
                }
                Some(_) => ErrorCode::None,
            };

            let partitions = asked
                .partitions
                .iter()
                .map(|asked| partition(asked, error))
                .collect();

            (
                name,
                LagTopicResult {
                    topic_id: asked.topic_id,
                    partitions,
                },
            )
        };

        Self {
            denied,
            topics: request.topics.iter().map(topic).collect(),
        }
    }

    /// The request for the partitions without an error, if there are any.
    fn request(&self, bound: Bound) -> Option<ListOffsetsRequest> {
        let (timestamp, isolation_level) = match bound {
            Bound::LogStartOffset => (EARLIEST_TIMESTAMP, READ_UNCOMMITTED),
            Bound::LastStableOffset => (LATEST_TIMESTAMP, READ_COMMITTED),
            Bound::HighWatermark => (LATEST_TIMESTAMP, READ_UNCOMMITTED),
        };
        let partition = |result: &LagPartitionResult| ListOffsetsPartition {
            partition_index: result.partition_index,
            timestamp,
            ..ListOffsetsPartition::default()
        };
        let topics = self.topics.iter().filter_map(|(name, topic)| {
            let open = topic
                .partitions
                .iter()
                .filter(|result| result.error_code == ErrorCode::None.code());

            Some(ListOffsetsTopic {
                name: name.as_ref()?.as_str().to_owned(),
                partitions: open.map(partition).collect(),
            })
        });

        let topics: Vec<_> = topics
            .filter(|topic| !topic.partitions.is_empty())
            .collect();
        (!topics.is_empty()).then(|| ListOffsetsRequest {
            replica_id: CONSUMER,
            isolation_level,
            topics,
            ..Default::default()
        })
    }

    /// Takes note of the response to [`request`](Self::request). A partition keeps its first error.
    fn note(&mut self, bound: Bound, response: &ListOffsetsResponse) {
        let mut answers = BTreeMap::new();
        for topic in &response.topics {
            answers.extend(
                topic
                    .partitions
                    .iter()
                    .map(|it| ((topic.name.as_str(), it.partition_index), it)),
            );
        }

        for (name, topic) in &mut self.topics {
            for result in topic
                .partitions
                .iter_mut()
                .filter(|result| result.error_code == ErrorCode::None.code())
            {
                let answer = name
                    .as_ref()
                    .and_then(|name| answers.get(&(name.as_str(), result.partition_index)));
                let Some(answer) = answer else {
                    result.error_code = ErrorCode::UnknownTopicOrPartition.code();
                    continue;
                };

                result.error_code = answer.error_code;

                if let Some(name) = name.as_ref()
                    && answer.error_code == ErrorCode::TopicAuthorizationFailed.code()
                    && !self.denied.contains(TopicId(topic.topic_id))
                {
                    self.denied.insert(TopicId(topic.topic_id), name);
                }

                match bound {
                    Bound::LogStartOffset => result.log_start_offset = answer.offset,
                    Bound::LastStableOffset => result.last_stable_offset = answer.offset,
                    Bound::HighWatermark => result.end_offset = answer.offset,
                }
            }
        }
    }

    fn into_response(self) -> DescribeLagResponse {
        DescribeLagResponse {
            topics: self.topics.into_iter().map(|(_, topic)| topic).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use dohle_model::Uuid;
    use dohle_protocol::messages::list_offsets_response::{
        ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
    };
    use dohle_protocol::records::metadata::{MetadataRecord, TopicRecord};

    use super::*;

    /// A request for two partitions each of `orders` and of a deleted topic.
    fn question() -> (DescribeLagRequest, Image) {
        let orders = Uuid([1; 16]);
        let deleted = Uuid([2; 16]);
        let record = MetadataRecord::Topic(TopicRecord {
            name: "orders".to_owned(),
            topic_id: orders,
        });

        let topic = |topic_id| LagTopic {
            topic_id,
            partitions: (0..2)
                .map(|partition_index| LagPartition {
                    partition_index,
                    offsets: vec![5],
                    epochs: Vec::new(),
                })
                .collect(),
        };

        (
            DescribeLagRequest {
                topics: vec![topic(orders), topic(deleted)],
            },
            Image::from_records(1, &[record]).unwrap(),
        )
    }

    #[tokio::test(start_paused = true)]
    async fn denied_topic_is_not_asked_for_during_a_pause() {
        let (request, image) = question();
        let denied = DeniedTopics::default();
        let error_code = ErrorCode::TopicAuthorizationFailed.code();
        let partitions = vec![ListOffsetsPartitionResponse {
            error_code,
            ..Default::default()
        }];
        let topics = vec![ListOffsetsTopicResponse {
            name: "orders".to_owned(),
            partitions,
        }];

        let next = || LagByOffsets::new(&request, &image, &denied);
        let mut lag = next();
        lag.note(
            Bound::LogStartOffset,
            &ListOffsetsResponse {
                topics,
                ..Default::default()
            },
        );

        assert_eq!(lag.request(Bound::LastStableOffset), None);
        assert_eq!(next().request(Bound::LogStartOffset), None);
        assert_eq!(
            next().into_response().topics[0].partitions[1].error_code,
            error_code
        );

        tokio::time::advance(DENIAL_BACKOFF).await;
        assert!(next().request(Bound::LogStartOffset).is_some());
    }

    #[test]
    fn offsets_are_gathered_and_a_partition_without_all_of_them_has_an_error() {
        let (request, image) = question();
        let denied = DeniedTopics::default();
        let mut lag = LagByOffsets::new(&request, &image, &denied);
        let not_leader = ErrorCode::NotLeaderOrFollower.code();
        for (bound, offset) in LagByOffsets::BOUNDS.into_iter().zip([3, 7, 9]) {
            assert_eq!(lag.request(bound).unwrap().topics.len(), 1);

            let answer = |partition_index, error_code| ListOffsetsPartitionResponse {
                partition_index,
                error_code,
                offset,
                ..Default::default()
            };

            let second = if bound == Bound::LastStableOffset {
                not_leader
            } else {
                0
            };
            let partitions = vec![answer(1, second), answer(0, 0)];
            let topics = vec![ListOffsetsTopicResponse {
                name: "orders".to_owned(),
                partitions,
            }];
            lag.note(
                bound,
                &ListOffsetsResponse {
                    topics,
                    ..Default::default()
                },
            );
        }

        let results: Vec<_> = lag
            .into_response()
            .topics
            .into_iter()
            .flat_map(|topic| topic.partitions)
            .collect();

        let unknown = ErrorCode::UnknownTopicOrPartition.code();
        assert_eq!(
            results.iter().map(|it| it.error_code).collect::<Vec<_>>(),
            [0, not_leader, unknown, unknown]
        );

        let LagPartitionResult {
            log_start_offset,
            last_stable_offset,
            end_offset,
            ages_ms,
            ..
        } = &results[0];

        assert_eq!(
            (
                *log_start_offset,
                *last_stable_offset,
                *end_offset,
                &ages_ms[..]
            ),
            (3, 7, 9, &[-1][..])
        );
    }
}
