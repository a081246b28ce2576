//! Asks transaction coordinators whether producers may write to partitions of this broker (KIP-890). Only the first
//! batch of a transaction in a partition needs this.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use dohle_config::ServerConfig;
use dohle_model::{BrokerId, PartitionIndex, ProducerEpoch, ProducerId, TopicName, TopicPartition};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use dohle_protocol::messages::add_partitions_to_txn_response::AddPartitionsToTxnResult;
use dohle_protocol::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};
use dohle_protocol::record_batch::BatchHeader;
use dohle_protocol::transactions::TransactionCheck;
use dohle_replication::{Partition, PeerError};
use dohle_seams::OffloadExt;
use dohle_transaction_coordinator::{Partitions, ProducerIdAndEpoch, TransactionCoordinator};
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use crate::metadata::internal_topics::TRANSACTION_STATE;
use crate::metadata::published::PublishedMetadata;
use crate::outbound::gathered_calls::GatheredCalls;
use crate::outbound::peers::BrokerConnections;

/// How long a coordinator on another broker may take to answer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// What a client may be told about its transaction, which depends on the version of its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientKind {
    /// The client adds partitions by itself, and does not know `TRANSACTION_ABORTABLE`.
    Old,
    /// The client adds partitions by itself.
    AddsPartitions,
    /// The client leaves it to the brokers to add partitions.
    WritesOnly,
}

/// Asks the transaction coordinators on this broker and on others.
#[derive(Debug)]
pub(crate) struct TransactionVerifier {
    node_id: BrokerId,
    effective: Arc<ArcSwap<ServerConfig>>,
    metadata: PublishedMetadata,
    local: TransactionCoordinator,
    remote: GatheredCalls<AddPartitionsToTxnTransaction, AddPartitionsToTxnResult>,
}

impl TransactionVerifier {
    /// Creates the verifier. `local` is this broker's coordinator.
    pub(crate) fn new(
        effective: Arc<ArcSwap<ServerConfig>>,
        metadata: PublishedMetadata,
        local: TransactionCoordinator,
        peers: Arc<BrokerConnections>,
    ) -> Self {
        let node_id = peers.node_id;
        let runtime = peers.runtime.clone();

        let send = move |coordinator, transactions| -> BoxFuture<'static, _> {
            let peers = Arc::clone(&peers);
            let deadline = Instant::now() + REQUEST_TIMEOUT;
            Box::pin(send_all(coordinator, transactions, move |request| {
                let peers = Arc::clone(&peers);
                async move {
                    peers
                        .add_partitions_to_transactions(coordinator, &request, deadline)
                        .await
                }
            }))
        };

        Self {
            node_id,
            effective,
            metadata,
            local,
            remote: GatheredCalls::new(runtime, send),
        }
    }

    /// Returns the condition under which the log of `partition` accepts a batch of the producer.
    pub(crate) async fn begin(
        &self,
        partition: &Arc<Partition>,
        header: &BatchHeader,
        client: ClientKind,
    ) -> Option<TransactionCheck> {
        if !self
            .effective
            .load()
            .transaction_partition_verification_enable
            && client != ClientKind::WritesOnly
        {
            return Some(TransactionCheck::Nothing);
        }

        let has_own_epoch = client == ClientKind::WritesOnly;
        if let Ok(check) = partition.try_begin_verification(header, has_own_epoch) {
            return check;
        }

        let directory = Arc::clone(partition.directory());
        let partition = Arc::clone(partition);
        let header = *header;
        let check = directory
            .pools()
            .reads
            .run(move || partition.begin_verification(&header, has_own_epoch));

        // In a directory that has failed, the append is refused anyway.
        directory.unless_failed(check).await.flatten()
    }

    /// Asks the coordinator of a producer whether partitions belong to its transaction, or adds them. Returns an error
    /// code for each partition that the producer may not write to.
    pub(crate) async fn ask(
        &self,
        transactional_id: &str,
        producer: ProducerIdAndEpoch,
        asked: &[&Arc<Partition>],
        client: ClientKind,
    ) -> Vec<ErrorCode> {
        let mut logged_epoch = -1;
        for partition in asked {
            logged_epoch = logged_epoch.max(
                epoch_in(partition, ProducerId(producer.id))
                    .await
                    .map_or(-1, |it| it.0),
            );
        }

        let verify_only = client != ClientKind::WritesOnly;
        let partitions: Vec<&TopicPartition> = asked
            .iter()
            .map(|partition| partition.topic_partition())
            .collect();
        let all = |error: ErrorCode| vec![for_client(error, client); partitions.len()];

        let mut by_topic = Partitions::new();
        for TopicPartition { topic, partition } in &partitions {
            by_topic
                .entry(topic.clone())
                .or_default()
                .insert(partition.0);
        }

        let coordinators = &self.local;
        let index = PartitionIndex(coordinators.partition_for(transactional_id));
        let image = self.metadata.image.load();
        let leader = image
            .topic(TRANSACTION_STATE)
            .and_then(|topic| topic.partition(index))
            .and_then(|it| it.leader);
        let Some(leader) = leader else {
            return all(ErrorCode::CoordinatorNotAvailable);
        };

        drop(image);

        if leader != self.node_id {
            let topics = by_topic
                .into_iter()
                .map(|(name, partitions)| AddPartitionsToTxnTopic {
                    name: name.as_str().to_owned(),
                    partitions: partitions.into_iter().collect(),
                });

            let transaction = AddPartitionsToTxnTransaction {
                transactional_id: transactional_id.to_owned(),
                producer_id: producer.id,
                producer_epoch: producer.epoch,
                verify_only,
                topics: topics.collect(),
                logged_epoch,
            };

            let answer = tokio::select! {
                answer = self.ask_remote(leader, transaction) => answer,
                () = self.metadata.wait_for_fencing(leader) => Err(ErrorCode::CoordinatorNotAvailable),
            };
            return match answer {
                Ok(errors) => {
                    let error_of = |it: &TopicPartition| {
                        errors
                            .get(it)
                            .copied()
                            .unwrap_or(ErrorCode::CoordinatorNotAvailable)
                    };

                    partitions
                        .into_iter()
                        .map(|partition| for_client(error_of(partition), client))
                        .collect()
                }
                Err(error) => all(error),
            };
        }

        let missing = coordinators
            .confirm_partitions(
                transactional_id,
                producer,
                logged_epoch,
                &by_topic,
                verify_only,
            )
            .await;

        let missing = match missing {
            Ok(missing) => missing,
            Err(error) => return all(error),
        };
        let is_missing = |it: &TopicPartition| {
            missing
                .get(&it.topic)
                .is_some_and(|topic| topic.contains(&it.partition.0))
        };
        let error_of = |it| {
            if is_missing(it) {
                ErrorCode::TransactionAbortable
            } else {
                ErrorCode::None
            }
        };

        partitions
            .into_iter()
            .map(|partition| for_client(error_of(partition), client))
            .collect()
    }

    async fn ask_remote(
        &self,
        coordinator: BrokerId,
        transaction: AddPartitionsToTxnTransaction,
    ) -> Result<BTreeMap<TopicPartition, ErrorCode>, ErrorCode> {
        let result = self
            .remote
            .call(coordinator, transaction)
            .await
            .map_err(|_| ErrorCode::CoordinatorNotAvailable)?;
        let errors = result.topic_results.into_iter().flat_map(|topic| {
            let name = TopicName::from(topic.name.as_str());
            topic.results_by_partition.into_iter().map(move |result| {
                let partition = PartitionIndex(result.partition_index);
                let error = ErrorCode::from_code(result.partition_error_code)
                    .unwrap_or(ErrorCode::UnknownServerError);
                (
                    TopicPartition {
                        topic: name.clone(),
                        partition,
                    },
                    error,
                )
            })
        });

        Ok(errors.collect())
    }
}

/// The epoch that the log of `partition` has for a producer.
async fn epoch_in(partition: &Arc<Partition>, producer_id: ProducerId) -> Option<ProducerEpoch> {
    if let Ok(epoch) = partition.try_producer_epoch(producer_id) {
        return epoch;
    }

    let directory = Arc::clone(partition.directory());
    let partition = Arc::clone(partition);
    let epoch = directory
        .pools()
        .reads
        .run(move || partition.producer_epoch(producer_id));
    directory.unless_failed(epoch).await.flatten()
}

/// Sends transactions with `send`, and returns their results in order. A result without topics means no answer.
///
/// Kafka answers transactions in the order in which it completes them, and mixes up the partitions of entries with the
/// same transactional id. So results are found by their ids, and an id that repeats waits for the next request.
async fn send_all<F>(
    coordinator: BrokerId,
    transactions: Vec<AddPartitionsToTxnTransaction>,
    send: impl Fn(AddPartitionsToTxnRequest) -> F,
) -> Vec<AddPartitionsToTxnResult>
where
    F: Future<Output = Result<AddPartitionsToTxnResponse, PeerError>>,
{
    let mut results = vec![AddPartitionsToTxnResult::default(); transactions.len()];
    let mut waiting: Vec<_> = transactions.into_iter().enumerate().collect();
    while !waiting.is_empty() {
        let mut positions = BTreeMap::new();
        let transactions = waiting
            .extract_if(.., |(position, it)| {
                *positions
                    .entry(it.transactional_id.clone())
                    .or_insert(*position)
                    == *position
            })
            .map(|(_, transaction)| transaction)
            .collect();

        let response = match send(AddPartitionsToTxnRequest {
            transactions,
            ..Default::default()
        })
        .await
        {
            Ok(response) => response,
            Err(error) => {
                tracing::debug!(%coordinator, %error, "cannot ask a transaction coordinator");
                break;
            }
        };

        if response.error_code != ErrorCode::None.code() {
            let error =
                ErrorCode::from_code(response.error_code).unwrap_or(ErrorCode::UnknownServerError);
            tracing::warn!(%coordinator, ?error, "a transaction coordinator refuses this broker's requests");
            break;
        }

        for result in response.results_by_transaction {
            if let Some(position) = positions.get(&result.transactional_id) {
                results[*position] = result;
            }
        }
    }

    results
}

/// Translates a coordinator's error for a client that only talks to the leader of a partition.
fn for_client(error: ErrorCode, client: ClientKind) -> ErrorCode {
    match error {
        // Older clients do not expect it here.
        ErrorCode::ConcurrentTransactions if client == ClientKind::WritesOnly => error,
        // Retried without looking for another leader.
        ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::NotCoordinator
        | ErrorCode::ConcurrentTransactions => ErrorCode::NotEnoughReplicas,
        ErrorCode::ProducerFenced => ErrorCode::InvalidProducerEpoch,
        ErrorCode::TransactionAbortable if client == ClientKind::Old => ErrorCode::InvalidTxnState,
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use dohle_protocol::messages::add_partitions_to_txn_response::AddPartitionsToTxnTopicResult;

    use super::*;

    /// Answers as Kafka may: in another order, and with the topics of the first entry that has the transactional id.
    fn answer_like_kafka(request: &AddPartitionsToTxnRequest) -> AddPartitionsToTxnResponse {
        let results = request.transactions.iter().rev().map(|asked| {
            let first = request
                .transactions
                .iter()
                .find(|it| it.transactional_id == asked.transactional_id)
                .unwrap();
            let topic = AddPartitionsToTxnTopicResult {
                name: first.topics[0].name.clone(),
                ..Default::default()
            };

            AddPartitionsToTxnResult {
                transactional_id: asked.transactional_id.clone(),
                topic_results: vec![topic],
            }
        });

        AddPartitionsToTxnResponse {
            results_by_transaction: results.collect(),
            ..Default::default()
        }
    }

    #[tokio::test]
    async fn each_transaction_gets_its_own_result_from_kafka() {
        let asked = [
            ("a", "orders"),
            ("b", "orders"),
            ("a", "payments"),
            ("c", "refunds"),
        ];

        let transactions = asked.map(|(id, topic)| AddPartitionsToTxnTransaction {
            transactional_id: id.to_owned(),
            topics: vec![AddPartitionsToTxnTopic {
                name: topic.to_owned(),
                partitions: vec![0],
            }],
            ..Default::default()
        });

        let send = |request| std::future::ready(Ok(answer_like_kafka(&request)));
        let results = send_all(BrokerId(1), transactions.into(), send).await;
        let answered: Vec<_> = results
            .iter()
            .map(|it| (&*it.transactional_id, &*it.topic_results[0].name))
            .collect();
        assert_eq!(answered, asked);
    }
}
