//! TxnOffsetCommit (API key 28): stores the offsets of a group in a producer's transaction.

use dohle_model::{PartitionIndex, TopicId};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::txn_offset_commit_request::TxnOffsetCommitRequestTopic;
use dohle_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use dohle_protocol::messages::{TxnOffsetCommitRequest, TxnOffsetCommitResponse};
use dohle_protocol::record_batch::{BatchBuilder, BatchHeader};
use dohle_protocol::transactions::TransactionCheck;
use dohle_security::Operation;
use dohle_transaction_coordinator::ProducerIdAndEpoch;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};
use crate::coordination::transaction_verification::ClientKind;
use crate::metadata::internal_topics::CONSUMER_OFFSETS;

impl Api for TxnOffsetCommitRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<TxnOffsetCommitResponse> {
        let error = if !access.transactional_id(Operation::Write, &self.transactional_id) {
            Some(ErrorCode::TransactionalIdAuthorizationFailed)
        } else if !access.group(Operation::Read, &self.group_id) {
            Some(ErrorCode::GroupAuthorizationFailed)
        } else {
            None
        };

        let is_denied = |topic: &mut TxnOffsetCommitRequestTopic| {
            error.is_some() || !access.topic_or_id(Operation::Read, &topic.name, topic.topic_id)
        };
        let denied: Vec<_> = self.topics.extract_if(.., is_denied).collect();
        let denial = error.unwrap_or(ErrorCode::TopicAuthorizationFailed);
        let refused = denied
            .into_iter()
            .map(move |topic| refuse_topic(topic, |_| denial));

        if error.is_some() || self.topics.is_empty() {
            return Authorization::Denied(TxnOffsetCommitResponse {
                topics: refused.collect(),
                ..Default::default()
            });
        }

        Authorization::partial(move |response: &mut TxnOffsetCommitResponse| {
            response.topics.extend(refused)
        })
    }
}

/// The first version whose clients know the error for a coordinator that is loading.
const LOADING_FROM: i16 = 2;
/// The first version whose clients know that a transaction must be aborted.
const ABORTABLE_FROM: i16 = 4;
/// The first version whose clients leave it to the broker to add the partition to the transaction.
const WRITES_ONLY_FROM: i16 = 5;
/// The first version that has the ids of topics instead of their names.
const TOPIC_IDS_FROM: i16 = 6;

/// Makes sure that the transaction includes the group's partition, and passes the offsets on to the group coordinator.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    mut request: TxnOffsetCommitRequest,
) -> Answer<TxnOffsetCommitResponse> {
    let version = context.header.api_version;

    // The ACLs of unknown topics were not checked, and the coordinator may know them after the verification.
    let is_unknown = |topic: &mut TxnOffsetCommitRequestTopic| {
        version >= TOPIC_IDS_FROM && context.image.topic_by_id(TopicId(topic.topic_id)).is_none()
    };
    let unknown = request.topics.extract_if(.., is_unknown);
    let unknown: Vec<_> = unknown
        .map(|topic| refuse_topic(topic, |_| ErrorCode::UnknownTopicId))
        .collect();

    let check = match verify_transaction(context, &request).await {
        Ok(check) => check,
        Err(error) => {
            let mut response = refuse(context, request, error);
            response.topics.extend(unknown);
            return Answer::Now(response);
        }
    };

    let committing = context
        .broker
        .coordinators
        .groups
        .txn_offset_commit(version, request, check);

    Answer::Later(Box::pin(async move {
        let mut response = committing.await;
        let partitions = response
            .topics
            .iter_mut()
            .flat_map(|topic| &mut topic.partitions);
        for partition in partitions {
            if version < LOADING_FROM
                && partition.error_code == ErrorCode::CoordinatorLoadInProgress.code()
            {
                partition.error_code = ErrorCode::CoordinatorNotAvailable.code();
            }
        }

        response.topics.extend(unknown);
        response
    }))
}

/// Makes sure that the transaction includes the group's partition. Returns the condition for the append.
async fn verify_transaction(
    context: &RequestContext<'_>,
    request: &TxnOffsetCommitRequest,
) -> Result<TransactionCheck, ErrorCode> {
    if request.group_id.is_empty() {
        return Err(ErrorCode::InvalidGroupId);
    }

    let broker = context.broker;
    let index = PartitionIndex(broker.coordinators.groups.partition_for(&request.group_id));
    let topic = broker.replicas.topic(CONSUMER_OFFSETS);
    let partition = topic
        .as_ref()
        .and_then(|topic| topic.partition(index))
        .ok_or(ErrorCode::NotCoordinator)?;

    let client = match context.header.api_version {
        WRITES_ONLY_FROM.. => ClientKind::WritesOnly,
        ABORTABLE_FROM.. => ClientKind::AddsPartitions,
        _ => ClientKind::Old,
    };
    let producer = ProducerIdAndEpoch {
        id: request.producer_id,
        epoch: request.producer_epoch,
    };

    // The header of the batch that the group coordinator will write.
    let batch = BatchBuilder::default()
        .producer(producer.id, producer.epoch, -1)
        .transactional()
        .build();
    let header = BatchHeader::decode(&batch).expect("built here");

    let Some(check) = broker.verifications.begin(partition, &header, client).await else {
        return Ok(TransactionCheck::IsOpen);
    };

    if check == TransactionCheck::Nothing {
        // No coordinator vouches for the producer. Kafka can neither build nor compact a batch without a valid one.
        return if producer.id < 0 || producer.epoch < 0 {
            Err(ErrorCode::UnknownServerError)
        } else {
            Ok(check)
        };
    }

    let errors = broker
        .verifications
        .ask(&request.transactional_id, producer, &[partition], client)
        .await;
    match errors[0] {
        ErrorCode::None => Ok(check),
        ErrorCode::NotEnoughReplicas => Err(ErrorCode::CoordinatorNotAvailable),
        error => Err(error),
    }
}

/// Refuses all partitions. As in Kafka, those that do not exist have their own error.
fn refuse(
    context: &RequestContext<'_>,
    request: TxnOffsetCommitRequest,
    error: ErrorCode,
) -> TxnOffsetCommitResponse {
    let has_ids = context.header.api_version >= TOPIC_IDS_FROM;
    let topics = request
        .topics
        .into_iter()
        .filter(|topic| !topic.partitions.is_empty())
        .map(|topic| {
            let known = if has_ids {
                context.image.topic_by_id(TopicId(topic.topic_id))
            } else {
                context.image.topic(&topic.name)
            };

            refuse_topic(topic, |index| {
                match known.and_then(|known| known.partition(index)) {
                    Some(_) => error,
                    None => ErrorCode::UnknownTopicOrPartition,
                }
            })
        });

    TxnOffsetCommitResponse {
        topics: topics.collect(),
        ..TxnOffsetCommitResponse::default()
    }
}

fn refuse_topic(
    topic: TxnOffsetCommitRequestTopic,
    error_of: impl Fn(PartitionIndex) -> ErrorCode,
) -> TxnOffsetCommitResponseTopic {
    let partitions = topic
        .partitions
        .iter()
        .map(|partition| TxnOffsetCommitResponsePartition {
            partition_index: partition.partition_index,
            error_code: error_of(PartitionIndex(partition.partition_index)).code(),
        });

    TxnOffsetCommitResponseTopic {
        partitions: partitions.collect(),
        name: topic.name,
        topic_id: topic.topic_id,
    }
}
