//! DeleteRecords (API key 21): makes the records below an offset unreadable (KIP-107).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dohle_controller::protection_of_records;
use dohle_model::{Offset, PartitionIndex, TopicName};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use dohle_protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse};
use dohle_replication::Partition;
use dohle_security::Operation;
use tokio::time::Instant;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};
use crate::fetching::sole_replicas::SyncingEnds;
use crate::records::deletion::{DeletionResult, delete_records};

impl Api for DeleteRecordsRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<DeleteRecordsResponse> {
        let denied: Vec<_> = self
            .topics
            .extract_if(.., |topic| !access.topic(Operation::Delete, &topic.name))
            .collect();

        Authorization::partial(move |response: &mut DeleteRecordsResponse| {
            let refuse = |partition_index| DeleteRecordsPartitionResult {
                partition_index,
                low_watermark: -1,
                error_code: ErrorCode::TopicAuthorizationFailed.code(),
            };
            response.topics.extend(denied.into_iter().map(|topic| {
                DeleteRecordsTopicResult {
                    name: topic.name,
                    partitions: topic
                        .partitions
                        .into_iter()
                        .map(|asked| refuse(asked.partition_index))
                        .collect(),
                }
            }));
        })
    }
}

/// The offset that stands for the high watermark.
const HIGH_WATERMARK: i64 = -1;

/// A partition by topic and index.
type PartitionKey = (TopicName, i32);

/// Returns one result per partition. If a partition is named more than once, the last offset counts. Responds when all
/// live replicas have deleted the records, or after the request's timeout.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: DeleteRecordsRequest,
) -> Answer<DeleteRecordsResponse> {
    let deadline =
        Instant::now() + Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));

    let mut offsets = BTreeMap::new();
    for topic in request.topics {
        // Shared, because a request may have a long name with many partitions.
        let name = TopicName::from(topic.name.as_str());
        for partition in topic.partitions {
            offsets.insert((name.clone(), partition.partition_index), partition.offset);
        }
    }

    let mut answers: BTreeMap<PartitionKey, DeletionResult> = BTreeMap::new();
    let mut deletable = Vec::new();
    for (key, offset) in offsets {
        match find(context, &key) {
            Ok(partition) => {
                let before = (offset != HIGH_WATERMARK).then_some(Offset(offset));
                deletable.push((key, partition, before));
            }
            Err(error) => {
                answers.insert(key, DeletionResult::refused(error));
            }
        }
    }

    if deletable.is_empty() {
        return Answer::Now(respond(answers));
    }

    let broker = Arc::clone(context.broker);
    let needs_end = deletable.iter().filter(|(_, partition, before)| {
        before.is_none_or(|before| before > partition.high_watermark())
    });
    let syncing = SyncingEnds::of(needs_end.map(|(_, partition, _)| partition));
    Answer::Later(Box::pin(async move {
        let late = syncing.await_commits(deadline).await;
        let timed_out = deletable.extract_if(.., |(_, it, _)| late.contains(it.topic_partition()));
        answers.extend(
            timed_out.map(|(key, ..)| (key, DeletionResult::refused(ErrorCode::RequestTimedOut))),
        );

        let (keys, asked): (Vec<PartitionKey>, Vec<_>) = deletable
            .into_iter()
            .map(|(key, partition, before)| (key, (partition, before)))
            .unzip();
        let deleted = delete_records(&broker.published, asked, deadline).await;
        answers.extend(keys.into_iter().zip(deleted));

        respond(answers)
    }))
}

fn find(
    context: &RequestContext<'_>,
    (topic, index): &PartitionKey,
) -> Result<Arc<Partition>, ErrorCode> {
    let index = PartitionIndex(*index);
    let known = context.image.topic(topic.as_str());
    if known.and_then(|topic| topic.partition(index)).is_none() {
        return Err(ErrorCode::UnknownTopicOrPartition);
    }

    if topic.is_internal() {
        return Err(ErrorCode::InvalidTopicException);
    }

    // The response has no room for the reason.
    if let Some(rule) = protection_of_records(&context.broker.effective.load(), topic) {
        tracing::info!(%topic, partition = index.0, rule, "refused to delete the records of a protected topic");
        return Err(ErrorCode::PolicyViolation);
    }

    context.partition(topic.as_str(), index)
}

fn respond(answers: BTreeMap<PartitionKey, DeletionResult>) -> DeleteRecordsResponse {
    let mut topics: Vec<DeleteRecordsTopicResult> = Vec::new();
    for ((topic, partition_index), result) in answers {
        let partition = DeleteRecordsPartitionResult {
            partition_index,
            low_watermark: result.low_watermark,
            error_code: result.error.code(),
        };

        match topics.last_mut().filter(|last| last.name == topic.as_str()) {
            Some(last) => last.partitions.push(partition),
            None => topics.push(DeleteRecordsTopicResult {
                name: topic.to_string(),
                partitions: vec![partition],
            }),
        }
    }

    DeleteRecordsResponse {
        topics,
        ..DeleteRecordsResponse::default()
    }
}
