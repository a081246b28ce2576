//! Sends one record over the connections of a cluster, and returns where it was stored. Never creates a topic.

use std::time::Duration;

use bytes::Bytes;
use dohle_protocol::ErrorCode;
use dohle_protocol::compression::Compression;
use dohle_protocol::messages::ProduceRequest;
use dohle_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use dohle_protocol::record_batch::BatchBuilder;
use dohle_seams::RandomnessExt;
use dohle_seams::live::LiveRandomness;

use super::ProducerRecord;
use super::key_hash::partition_of;
use crate::cluster::{Cluster, Route};
use crate::errors::ClientError;
use crate::fetcher::TopicReader;
use crate::leaders::{no_leader, unanswered};

/// Where a record was stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordMetadata {
    /// The index of the partition.
    pub partition: i32,
    /// The offset of the record.
    pub offset: i64,
}

/// Why a record was not acknowledged.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ProduceError {
    /// The record is not in the log.
    #[error(transparent)]
    NotWritten(#[from] ClientError),
    /// The record may be in the log, so sending it again could duplicate it.
    #[error(transparent)]
    OutcomeUnknown(ClientError),
}

/// Sends a record with `acks=all`, once. Without a `partition`, its key chooses one as in the Java client, and without
/// a key any partition with a leader gets it. Each request may take `patience`.
///
/// # Errors
/// If the topic or the partition does not exist, the broker refuses the record, or it does not answer.
pub async fn produce_record(
    cluster: &Cluster,
    topic: &str,
    partition: Option<i32>,
    record: &ProducerRecord,
    patience: Duration,
) -> Result<RecordMetadata, ProduceError> {
    let described = TopicReader::open(cluster, topic, patience).await?;
    let index = partition
        .or_else(|| choose_partition(&described, record.key.as_deref()))
        .ok_or_else(no_leader)?;
    let headers: Vec<_> = record
        .headers
        .iter()
        .map(|(name, value)| (name.as_str(), value.as_deref()))
        .collect();

    let mut builder = BatchBuilder::new(Compression::None);
    builder.record(
        record.timestamp_ms,
        record.key.as_deref(),
        record.value.as_deref(),
        &headers,
    );

    produce_batch(cluster, &described, index, builder.build(), patience).await
}

/// Like [`produce_record`], for a whole batch and a topic that was looked up.
pub(crate) async fn produce_batch(
    cluster: &Cluster,
    described: &TopicReader,
    index: i32,
    batch: Bytes,
    patience: Duration,
) -> Result<RecordMetadata, ProduceError> {
    let route = Route::Node(described.leader(index)?);
    let cluster = cluster.operation_within("produce", patience);

    // This connects, so that a leader that cannot be reached leaves no doubt about the record.
    cluster.version_of::<ProduceRequest>(route).await?;

    let name = described.topic().to_owned();
    let topic_id = described.topic_id();
    let partition_data = vec![PartitionProduceData {
        index,
        records: Some(batch),
    }];
    let request = ProduceRequest {
        transactional_id: None,
        acks: -1,
        timeout_ms: cluster.remaining_ms(),
        topic_data: vec![TopicProduceData {
            name,
            topic_id,
            partition_data,
        }],
    };

    let response = cluster
        .call_once(route, i16::MAX, &request)
        .await
        .map_err(ProduceError::OutcomeUnknown)?;
    let answer = response
        .responses
        .into_iter()
        .flat_map(|topic| topic.partition_responses)
        .next();
    let answer = answer.ok_or_else(|| ProduceError::OutcomeUnknown(unanswered()))?;
    let of_record = answer
        .record_errors
        .iter()
        .find_map(|it| it.batch_index_error_message.as_deref());

    match ClientError::check(
        answer.error_code,
        of_record.or(answer.error_message.as_deref()),
    ) {
        Ok(()) => Ok(RecordMetadata {
            partition: index,
            offset: answer.base_offset,
        }),
        Err(error) if may_follow_append(error.code()) => Err(ProduceError::OutcomeUnknown(error)),
        Err(error) => Err(ProduceError::NotWritten(error)),
    }
}

fn choose_partition(topic: &TopicReader, key: Option<&[u8]>) -> Option<i32> {
    let mut partitions = topic.partitions();

    if let Some(key) = key {
        let count = i32::try_from(partitions.len())
            .ok()
            .filter(|count| *count > 0)?;
        return Some(partition_of(key, count));
    }

    partitions.retain(|index| topic.leader(*index).is_ok());

    let chosen = LiveRandomness.below(partitions.len().max(1) as u64);
    partitions.get(usize::try_from(chosen).ok()?).copied()
}

/// Whether a leader may answer with this error after it has appended the record, while it waits for its followers.
fn may_follow_append(code: Option<ErrorCode>) -> bool {
    matches!(
        code,
        None | Some(
            ErrorCode::RequestTimedOut
                | ErrorCode::NotEnoughReplicasAfterAppend
                | ErrorCode::NotLeaderOrFollower
                | ErrorCode::KafkaStorageError
                | ErrorCode::UnknownServerError
        )
    )
}

#[cfg(test)]
mod tests {
    use dohle_protocol::ApiKey;
    use dohle_protocol::messages::ProduceResponse;
    use dohle_protocol::messages::produce_response::{
        PartitionProduceResponse, TopicProduceResponse,
    };

    use super::*;
    use crate::scripted_broker::{PATIENCE, ScriptedBroker};

    /// Sends a record with the key `abc` to a topic of ten partitions, whose leader answers with `code`.
    async fn produce(code: ErrorCode) -> Result<RecordMetadata, ProduceError> {
        let mut broker = ScriptedBroker::start().await;
        broker.topics.insert("orders", Ok(10));

        let cluster = Cluster::new(&broker.properties(""), "test", |_| {}).unwrap();
        let record = ProducerRecord {
            key: Some("abc".into()),
            ..Default::default()
        };

        let serving = async {
            let answer = PartitionProduceResponse {
                error_code: code.code(),
                base_offset: 41,
                ..Default::default()
            };
            let responses = vec![TopicProduceResponse {
                partition_responses: vec![answer],
                ..Default::default()
            }];
            broker.next(ApiKey::Produce).await.answer(&ProduceResponse {
                responses,
                ..Default::default()
            });
        };

        tokio::join!(
            produce_record(&cluster, "orders", None, &record, PATIENCE),
            serving
        )
        .0
    }

    #[tokio::test]
    async fn key_chooses_the_partition_and_an_error_says_whether_the_record_may_be_stored() {
        assert_eq!(
            produce(ErrorCode::None).await.unwrap(),
            RecordMetadata {
                partition: 7,
                offset: 41
            }
        );
        assert!(matches!(
            produce(ErrorCode::NotEnoughReplicas).await,
            Err(ProduceError::NotWritten(_))
        ));
        assert!(matches!(
            produce(ErrorCode::RequestTimedOut).await,
            Err(ProduceError::OutcomeUnknown(_))
        ));
    }
}
