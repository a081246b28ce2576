//! TxnOffsetCommit (API key 28): stores the offsets of a group in a producer's transaction.

use dohle_model::{PartitionIndex, TopicPartition};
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
use crate::coordination::internal_topics::CONSUMER_OFFSETS;
use crate::coordination::transaction_verification::{self, ClientKind};
use crate::request::api::{Api, Authorization};

impl Api for TxnOffsetCommitRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<TxnOffsetCommitResponse> {
        let error = if !access.transactional_id(Operation::Write, &self.transactional_id) {
            Some(ErrorCode::TransactionalIdAuthorizationFailed)
        } else if !access.group(Operation::Read, &self.group_id) {
            Some(ErrorCode::GroupAuthorizationFailed)
        } else {
            None
        };
        let is_denied =
            |topic: &mut TxnOffsetCommitRequestTopic| error.is_some() || !access.topic(Operation::Read, &topic.name);
        let denied: Vec<_> = self.topics.extract_if(.., is_denied).collect();
        let error_code = error.unwrap_or(ErrorCode::TopicAuthorizationFailed).code();
        let refuse = move |partition_index| TxnOffsetCommitResponsePartition { partition_index, error_code };
        let refused = denied.into_iter().map(move |topic| TxnOffsetCommitResponseTopic {
            name: topic.name,
            partitions: topic.partitions.into_iter().map(|asked| refuse(asked.partition_index)).collect(),
        });
        if error.is_some() || self.topics.is_empty() {
            return Authorization::Denied(TxnOffsetCommitResponse { topics: refused.collect(), ..Default::default() });
        }
        Authorization::partial(move |response: &mut TxnOffsetCommitResponse| response.topics.extend(refused))
    }
}

/// The first version whose clients know the error for a coordinator that is loading.
const LOADING_FROM: i16 = 2;
/// The first version whose clients know that a transaction must be aborted.
const ABORTABLE_FROM: i16 = 4;
/// The first version whose clients leave it to the broker to add the partition to the transaction.
const WRITES_ONLY_FROM: i16 = 5;

/// Makes sure that the transaction includes the group's partition, and passes the offsets on to the group coordinator.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: TxnOffsetCommitRequest,
) -> Answer<TxnOffsetCommitResponse> {
    let version = context.header.api_version;
    let check = match verify_transaction(context, &request).await {
        Ok(check) => check,
        Err(error) => return Answer::Now(refuse(context, request, error)),
    };
    let committing = context.broker.coordinators.groups.txn_offset_commit(request, check);
    Answer::Later(Box::pin(async move {
        let mut response = committing.await;
        for partition in response.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
            if version < LOADING_FROM && partition.error_code == ErrorCode::CoordinatorLoadInProgress.code() {
                partition.error_code = ErrorCode::CoordinatorNotAvailable.code();
            }
        }
        response
    }))
}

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
    let partition = topic.as_ref().and_then(|topic| topic.partition(index)).ok_or(ErrorCode::NotCoordinator)?;
    let client = match context.header.api_version {
        WRITES_ONLY_FROM.. => ClientKind::WritesOnly,
        ABORTABLE_FROM.. => ClientKind::AddsPartitions,
        _ => ClientKind::Old,
    };
    let producer = ProducerIdAndEpoch { id: request.producer_id, epoch: request.producer_epoch };
    // The header of the batch that the group coordinator will write.
    let batch = BatchBuilder::default().producer(producer.id, producer.epoch, -1).transactional().build();
    let header = BatchHeader::decode(&batch).expect("built here");
    let Some(check) = transaction_verification::begin(broker, partition, &header, client).await else {
        return Ok(TransactionCheck::IsOpen);
    };
    if check == TransactionCheck::Nothing {
        return Ok(check);
    }
    let asked = [TopicPartition { topic: CONSUMER_OFFSETS.into(), partition: index }];
    let errors = transaction_verification::ask(broker, &request.transactional_id, producer, &asked, client).await;
    match errors[0] {
        ErrorCode::None => Ok(check),
        ErrorCode::NotEnoughReplicas => Err(ErrorCode::CoordinatorNotAvailable),
        error => Err(error),
    }
}

/// Refuses all partitions. As in Kafka, those that do not exist have their own error.
fn refuse(context: &RequestContext<'_>, request: TxnOffsetCommitRequest, error: ErrorCode) -> TxnOffsetCommitResponse {
    let topics = request.topics.into_iter().filter(|topic| !topic.partitions.is_empty()).map(|topic| {
        let known = context.image.topic(&topic.name);
        let error_of = |index: i32| match known.and_then(|known| known.partition(PartitionIndex(index))) {
            Some(_) => error,
            None => ErrorCode::UnknownTopicOrPartition,
        };
        let partitions = topic.partitions.into_iter().map(|partition| TxnOffsetCommitResponsePartition {
            partition_index: partition.partition_index,
            error_code: error_of(partition.partition_index).code(),
        });
        TxnOffsetCommitResponseTopic { partitions: partitions.collect(), name: topic.name }
    });
    TxnOffsetCommitResponse { topics: topics.collect(), ..TxnOffsetCommitResponse::default() }
}
