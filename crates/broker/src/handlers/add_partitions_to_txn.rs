//! AddPartitionsToTxn (API key 24): lets a producer's transaction include partitions. Sent by clients, and from version
//! 4 on by brokers for them.

use dohle_coordinator_runtime::join_all;
use dohle_model::{PartitionIndex, TopicName};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use dohle_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use dohle_protocol::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};
use dohle_security::Operation;
use dohle_transaction_coordinator::{Partitions, ProducerIdAndEpoch};

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};

impl Api for AddPartitionsToTxnRequest {
    fn authorize(
        &mut self,
        access: &Access,
        version: i16,
    ) -> Authorization<AddPartitionsToTxnResponse> {
        if version >= SEVERAL_FROM {
            return Authorization::all_or_nothing(access.cluster(Operation::ClusterAction), || {
                AddPartitionsToTxnResponse {
                    error_code: ErrorCode::ClusterAuthorizationFailed.code(),
                    ..Default::default()
                }
            });
        }

        let uses_id =
            access.transactional_id(Operation::Write, &self.v3_and_below_transactional_id);
        let error_of = |topic: &AddPartitionsToTxnTopic| {
            if !uses_id {
                ErrorCode::TransactionalIdAuthorizationFailed
            } else if access.topic(Operation::Write, &topic.name) {
                ErrorCode::OperationNotAttempted
            } else {
                ErrorCode::TopicAuthorizationFailed
            }
        };

        let errors: Vec<ErrorCode> = self.v3_and_below_topics.iter().map(error_of).collect();
        if errors
            .iter()
            .all(|error| *error == ErrorCode::OperationNotAttempted)
        {
            return Authorization::Allowed;
        }

        // One denied partition keeps all others out of the transaction.
        let results = std::mem::take(&mut self.v3_and_below_topics)
            .into_iter()
            .zip(errors)
            .map(|(topic, error)| {
                let refuse = |partition_index| AddPartitionsToTxnPartitionResult {
                    partition_index,
                    partition_error_code: error.code(),
                };

                AddPartitionsToTxnTopicResult {
                    name: topic.name,
                    results_by_partition: topic.partitions.into_iter().map(refuse).collect(),
                }
            });

        let results_by_topic_v3_and_below = results.collect();
        Authorization::Denied(AddPartitionsToTxnResponse {
            results_by_topic_v3_and_below,
            ..Default::default()
        })
    }
}

/// The first version for several transactions, which brokers use.
const SEVERAL_FROM: i16 = 4;
/// The first version with its own error for fenced producers.
pub(crate) const FENCED_FROM: i16 = 2;

/// The senders of different versions.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Sender {
    /// A producer that uses the same epoch for all its transactions.
    Client,
    /// The leader of a partition, for a producer that gets a new epoch for each transaction.
    Broker,
}

/// Adds the partitions of each transaction, or none of them.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: AddPartitionsToTxnRequest,
) -> Answer<AddPartitionsToTxnResponse> {
    let version = context.header.api_version;
    if version >= SEVERAL_FROM {
        let results = request
            .transactions
            .into_iter()
            .map(|transaction| add(context, transaction, Sender::Broker));
        let results_by_transaction = join_all(results).await;
        return Answer::Now(AddPartitionsToTxnResponse {
            results_by_transaction,
            ..Default::default()
        });
    }

    let transaction = AddPartitionsToTxnTransaction {
        transactional_id: request.v3_and_below_transactional_id,
        producer_id: request.v3_and_below_producer_id,
        producer_epoch: request.v3_and_below_producer_epoch,
        topics: request.v3_and_below_topics,
        ..Default::default()
    };

    let mut results = add(context, transaction, Sender::Client)
        .await
        .topic_results;
    let partitions = results
        .iter_mut()
        .flat_map(|topic| &mut topic.results_by_partition);
    for result in partitions {
        result.partition_error_code = for_version(result.partition_error_code, version);
    }

    Answer::Now(AddPartitionsToTxnResponse {
        results_by_topic_v3_and_below: results,
        ..Default::default()
    })
}

/// Replaces an error that the first versions of an API do not have.
pub(crate) fn for_version(error_code: i16, version: i16) -> i16 {
    let is_unknown = version < FENCED_FROM && error_code == ErrorCode::ProducerFenced.code();
    if is_unknown {
        ErrorCode::InvalidProducerEpoch.code()
    } else {
        error_code
    }
}

/// Adds the partitions of one transaction if all of them are valid, and returns a result for each.
async fn add(
    context: &RequestContext<'_>,
    transaction: AddPartitionsToTxnTransaction,
    sender: Sender,
) -> AddPartitionsToTxnResult {
    let AddPartitionsToTxnTransaction {
        transactional_id,
        producer_id,
        producer_epoch,
        verify_only,
        topics,
        logged_epoch,
    } = transaction;

    let producer = ProducerIdAndEpoch {
        id: producer_id,
        epoch: producer_epoch,
    };

    let check = |topic: &AddPartitionsToTxnTopic, index: i32| {
        if sender == Sender::Client && TopicName::from(topic.name.as_str()).is_internal() {
            // Clients add the offsets of a group with AddOffsetsToTxn.
            return Err(ErrorCode::TopicAuthorizationFailed);
        }

        let known = context.image.topic(&topic.name);
        let exists = known.is_some_and(|topic| topic.partition(PartitionIndex(index)).is_some());
        if exists {
            Ok(())
        } else {
            Err(ErrorCode::UnknownTopicOrPartition)
        }
    };

    let all_valid = topics.iter().all(|topic| {
        topic
            .partitions
            .iter()
            .all(|index| check(topic, *index).is_ok())
    });

    let partitions = || {
        let mut partitions = Partitions::new();
        for topic in &topics {
            partitions
                .entry(topic.name.as_str().into())
                .or_default()
                .extend(&topic.partitions);
        }

        partitions
    };

    let coordinator = &context.broker.coordinators.transactions;
    let missing = if !all_valid {
        Ok(Partitions::new())
    } else if sender == Sender::Broker {
        coordinator
            .confirm_partitions(
                &transactional_id,
                producer,
                logged_epoch,
                &partitions(),
                verify_only,
            )
            .await
    } else {
        let added = coordinator
            .add_partitions(&transactional_id, producer, &partitions(), false)
            .await;
        added.map(|()| Partitions::new())
    };

    let error_of =
        |topic: &AddPartitionsToTxnTopic, index: i32| match (check(topic, index), &missing) {
            (Err(error), _) => error,
            _ if !all_valid => ErrorCode::OperationNotAttempted,
            (Ok(()), Err(error)) => *error,
            (Ok(()), Ok(missing))
                if missing
                    .get(topic.name.as_str())
                    .is_some_and(|missing| missing.contains(&index)) =>
            {
                ErrorCode::TransactionAbortable
            }
            (Ok(()), Ok(_)) => ErrorCode::None,
        };

    let topic_results = topics.iter().map(|topic| AddPartitionsToTxnTopicResult {
        name: topic.name.clone(),
        results_by_partition: topic
            .partitions
            .iter()
            .map(|index| AddPartitionsToTxnPartitionResult {
                partition_index: *index,
                partition_error_code: error_of(topic, *index).code(),
            })
            .collect(),
    });

    AddPartitionsToTxnResult {
        topic_results: topic_results.collect(),
        transactional_id,
    }
}
