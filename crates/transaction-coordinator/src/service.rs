//! The coordinator's interface to the request handlers.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use dohle_coordinator_runtime::{
    CoordinatorError, CoordinatorRuntime, PartitionLogs, ReplyFuture, Responder, RuntimeConfig,
    join_all, partition_for,
};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::describe_open_transactions_response::OpenTransaction;
use dohle_protocol::messages::describe_transactions_response::TransactionState as DescribedTransaction;
use dohle_protocol::messages::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, EndTxnRequest, EndTxnResponse,
    InitProducerIdRequest, InitProducerIdResponse, ListTransactionsRequest,
    ListTransactionsResponse,
};
use dohle_seams::Environment;
use dohle_security::ClientIdentity;
use futures_util::future::BoxFuture;
use regex::Regex;
use tokio::time::sleep;

use crate::config::TransactionCoordinatorConfig;
use crate::decisions::{Operation, OperationResult};
use crate::listing::ListFilter;
use crate::markers::{MarkerOutbox, OutgoingMarkers};
use crate::shard::{OperationRequest, TransactionRequest, TransactionShard};
use crate::transaction::{EPOCH_PER_TRANSACTION, Partitions, ProducerIdAndEpoch, TransactionState};

/// The topic that stores the state of transactions.
const TRANSACTION_TOPIC: &str = "__transaction_state";

/// The first version of EndTxn whose response has a new epoch.
const NEW_EPOCH_FROM: i16 = 5;

/// The delay before another attempt to complete a transaction.
const COMPLETE_AGAIN_AFTER: Duration = Duration::from_millis(50);

/// Provides producer ids that have never been used.
pub trait ProducerIdSource: Send + Sync + 'static {
    /// Returns the next id.
    ///
    /// # Errors
    /// The error code for the client.
    fn next(&self) -> BoxFuture<'_, Result<i64, ErrorCode>>;
}

/// What the coordinator needs from the broker.
pub struct TransactionDependencies {
    /// The partitions of `__transaction_state`.
    pub logs: Arc<dyn PartitionLogs>,
    /// Clock and runtimes.
    pub environment: Environment,
    /// Writes markers.
    pub outbox: Arc<dyn MarkerOutbox>,
    /// Unused producer ids.
    pub producer_ids: Arc<dyn ProducerIdSource>,
    /// The number of partitions of `__transaction_state`, or `None` until it exists.
    pub partition_count: Box<dyn Fn() -> Option<i32> + Send + Sync>,
    /// The level of the feature `transaction.version`.
    pub version: Arc<dyn Fn() -> i16 + Send + Sync>,
}

struct Shared {
    config: Arc<TransactionCoordinatorConfig>,
    runtime: CoordinatorRuntime<TransactionShard>,
    producer_ids: Arc<dyn ProducerIdSource>,
    find_partition_count: Box<dyn Fn() -> Option<i32> + Send + Sync>,
    /// Set once the topic exists and fixed from then on: a different count would map ids to other partitions.
    partition_count: OnceLock<i32>,
}

/// Coordinates the transactional ids whose partitions of `__transaction_state` this broker leads. Cheap to clone.
#[derive(Clone)]
pub struct TransactionCoordinator(Arc<Shared>);

impl fmt::Debug for TransactionCoordinator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TransactionCoordinator")
            .field("runtime", &self.0.runtime)
            .finish_non_exhaustive()
    }
}

impl TransactionCoordinator {
    /// Creates a coordinator that does not lead any partition yet.
    #[must_use]
    pub fn new(
        config: TransactionCoordinatorConfig,
        dependencies: TransactionDependencies,
    ) -> Self {
        let TransactionDependencies {
            logs,
            environment,
            outbox,
            producer_ids,
            partition_count,
            version,
        } = dependencies;

        let config = Arc::new(config);
        let runtime_config = RuntimeConfig {
            topic: TRANSACTION_TOPIC.to_owned(),
            mailbox_capacity: config.mailbox_capacity,
            commit_timeout: config.commit_timeout,
            batch_bytes_max: config.batch_bytes_max,
            load_buffer_bytes: config.load_buffer_bytes,
            budget: config.budget.clone(),
        };

        let shard_config = Arc::clone(&config);
        let new_shard = move |led| {
            TransactionShard::new(
                Arc::clone(&shard_config),
                led,
                Arc::clone(&outbox),
                Arc::clone(&version),
            )
        };

        Self(Arc::new(Shared {
            config,
            runtime: CoordinatorRuntime::new(runtime_config, logs, environment, new_shard),
            producer_ids,
            find_partition_count: partition_count,
            partition_count: OnceLock::new(),
        }))
    }

    /// Loads a partition of `__transaction_state` after this broker became its leader. Must be called in the order of
    /// epochs.
    pub fn elected(&self, partition: i32, leader_epoch: i32) {
        self.0.runtime.elected(partition, leader_epoch);
    }

    /// Stops coordinating a partition that this broker no longer leads. `leader_epoch` is the epoch of the new leader,
    /// or `None` if the partition is gone.
    pub fn resigned(&self, partition: i32, leader_epoch: Option<i32>) {
        self.0.runtime.resigned(partition, leader_epoch);
    }

    /// Stops the coordinator for good.
    pub async fn shutdown(&self) {
        self.0.runtime.shutdown().await;
    }

    /// The partition of `__transaction_state` that holds a transactional id.
    #[must_use]
    pub fn partition_for(&self, transactional_id: &str) -> i32 {
        let shared = &self.0;
        let count = match shared.partition_count.get() {
            Some(count) => *count,
            None => match (shared.find_partition_count)().filter(|count| *count > 0) {
                Some(count) => *shared.partition_count.get_or_init(|| count),
                None => shared.config.topic_partitions.max(1),
            },
        };

        partition_for(transactional_id, count)
    }

    fn request<T: Send + 'static>(
        &self,
        transactional_id: &str,
        request: impl FnOnce(Responder<T>) -> TransactionRequest,
    ) -> ReplyFuture<T> {
        self.0
            .runtime
            .request(self.partition_for(transactional_id), request)
    }

    /// Carries out an operation, with a new producer id if it needs one.
    async fn operate(
        &self,
        transactional_id: &str,
        client: Option<Arc<ClientIdentity>>,
        operation: impl Fn(Option<i64>) -> Operation,
    ) -> Result<ProducerIdAndEpoch, ErrorCode> {
        if transactional_id.is_empty() {
            return Err(ErrorCode::InvalidRequest);
        }

        let id: Arc<str> = transactional_id.into();
        let mut new_producer_id = None;
        loop {
            let reply = self.request(&id, |responder| {
                let request = OperationRequest {
                    operation: operation(new_producer_id),
                    client: client.clone(),
                    responder,
                };
                TransactionRequest::Operate(Arc::clone(&id), request)
            });

            match reply.await.map_err(CoordinatorError::error_code)?? {
                OperationResult::Producer(producer) => return Ok(producer),
                OperationResult::NeedsProducerId => {
                    new_producer_id = Some(self.0.producer_ids.next().await?)
                }
            }
        }
    }

    /// InitProducerId for a transactional id, versions 0 to 5.
    pub async fn init_producer_id(
        &self,
        transactional_id: &str,
        request: &InitProducerIdRequest,
        client: ClientIdentity,
    ) -> InitProducerIdResponse {
        let timeout_ms = request.transaction_timeout_ms;
        let timeout_max = i32::try_from(self.0.config.timeout_max.as_millis()).unwrap_or(i32::MAX);
        let expected = ProducerIdAndEpoch {
            id: request.producer_id,
            epoch: request.producer_epoch,
        };
        let expected = Some(expected).filter(|expected| expected.id >= 0);
        let begun = if transactional_id.is_empty() {
            Err(ErrorCode::InvalidRequest)
        } else if timeout_ms <= 0 || timeout_ms > timeout_max {
            Err(ErrorCode::InvalidTransactionTimeout)
        } else {
            self.operate(
                transactional_id,
                Some(Arc::new(client)),
                |new_producer_id| Operation::InitProducerId {
                    timeout_ms,
                    expected,
                    new_producer_id,
                },
            )
            .await
        };

        match begun {
            Ok(producer) => InitProducerIdResponse {
                producer_id: producer.id,
                producer_epoch: producer.epoch,
                ..InitProducerIdResponse::default()
            },
            Err(error) => InitProducerIdResponse {
                error_code: error.code(),
                producer_id: -1,
                producer_epoch: -1,
                ..InitProducerIdResponse::default()
            },
        }
    }

    /// Adds partitions to a producer's transaction, which begins if none is open. `has_own_epoch` says whether the
    /// producer gets a new epoch for each transaction.
    ///
    /// # Errors
    /// The error code for all partitions.
    pub async fn add_partitions(
        &self,
        transactional_id: &str,
        producer: ProducerIdAndEpoch,
        partitions: &Partitions,
        has_own_epoch: bool,
    ) -> Result<(), ErrorCode> {
        let client_version = if has_own_epoch {
            EPOCH_PER_TRANSACTION
        } else {
            0
        };
        let add = |_| Operation::AddPartitions {
            producer,
            partitions: partitions.clone(),
            client_version,
        };
        self.operate(transactional_id, None, add).await.map(drop)
    }

    /// Answers the leader of `partitions`, which has the first batch of a transaction for them. Adds them, or with
    /// `verify_only` returns those that do not belong to the transaction.
    ///
    /// `logged_epoch` is the producer's highest epoch in their logs, or -1. If it is beyond the coordinator's, a power
    /// cut has lost the end of the coordinator's log, and the partitions would refuse each new instance of the
    /// producer. So this one is fenced, and the next one gets a new producer id.
    ///
    /// # Errors
    /// The error code for all partitions.
    pub async fn confirm_partitions(
        &self,
        transactional_id: &str,
        producer: ProducerIdAndEpoch,
        logged_epoch: i16,
        partitions: &Partitions,
        verify_only: bool,
    ) -> Result<Partitions, ErrorCode> {
        let missing = if verify_only {
            self.missing_partitions(transactional_id, producer, partitions.clone())
                .await
        } else {
            self.add_partitions(transactional_id, producer, partitions, true)
                .await
                .map(|()| Partitions::new())
        };

        let is_refused = logged_epoch > producer.epoch || missing == Err(ErrorCode::ProducerFenced);
        if !is_refused {
            return missing;
        }

        let logged = ProducerIdAndEpoch {
            epoch: logged_epoch,
            ..producer
        };
        let compare = |_| Operation::CompareEpoch {
            logged,
            partitions: partitions.clone(),
        };
        if self.operate(transactional_id, None, compare).await.is_err() {
            // The producer is an ordinary zombie, or its next batch repeats the comparison.
            return missing;
        }

        tracing::warn!(
            transactional_id,
            producer_id = producer.id,
            logged_epoch,
            "a partition has a later epoch than the coordinator, whose log has lost its end; \
             the producer is fenced, and its next instance gets a new producer id"
        );

        Err(ErrorCode::ProducerFenced)
    }

    /// Returns those of `partitions` that do not belong to the producer's open transaction.
    async fn missing_partitions(
        &self,
        transactional_id: &str,
        producer: ProducerIdAndEpoch,
        partitions: Partitions,
    ) -> Result<Partitions, ErrorCode> {
        if transactional_id.is_empty() {
            return Err(ErrorCode::InvalidRequest);
        }

        let request = |responder| TransactionRequest::Verify {
            transactional_id: transactional_id.into(),
            producer,
            partitions,
            responder,
        };

        self.request(transactional_id, request)
            .await
            .map_err(CoordinatorError::error_code)?
    }

    /// EndTxn, versions 0 to 5. Resolves when the outcome is committed.
    pub async fn end_transaction(
        &self,
        api_version: i16,
        request: &EndTxnRequest,
        client: ClientIdentity,
    ) -> EndTxnResponse {
        let has_own_epoch = api_version >= NEW_EPOCH_FROM;
        let client_version = if has_own_epoch {
            EPOCH_PER_TRANSACTION
        } else {
            0
        };

        let producer = ProducerIdAndEpoch {
            id: request.producer_id,
            epoch: request.producer_epoch,
        };
        let end = |new_producer_id| Operation::EndTxn {
            producer,
            is_commit: request.committed,
            client_version,
            new_producer_id,
        };

        match self
            .operate(&request.transactional_id, Some(Arc::new(client)), end)
            .await
        {
            Ok(producer) if has_own_epoch => EndTxnResponse {
                producer_id: producer.id,
                producer_epoch: producer.epoch,
                ..EndTxnResponse::default()
            },
            ended => EndTxnResponse {
                error_code: ended.err().unwrap_or(ErrorCode::None).code(),
                producer_id: -1,
                producer_epoch: -1,
                ..EndTxnResponse::default()
            },
        }
    }

    /// Completes a transaction: all its partitions have the markers. Does nothing if their lease has ended, because
    /// another coordinator writes the markers again, or has already done so.
    pub async fn markers_written(&self, markers: &OutgoingMarkers) {
        while markers.lease.is_valid() {
            let transactional_id = Arc::clone(&markers.transactional_id);
            let lease = markers.lease.clone();
            let request = |responder| TransactionRequest::MarkersWritten {
                transactional_id,
                lease,
                responder,
            };

            match self
                .0
                .runtime
                .request(markers.coordinator_partition, request)
                .await
            {
                Ok(()) => return self.replace_exhausted_id(markers).await,
                // The partition sends markers before it accepts requests, and nothing else would complete the
                // transaction.
                Err(CoordinatorError::LoadInProgress | CoordinatorError::NotAvailable) => {
                    sleep(COMPLETE_AGAIN_AFTER).await;
                }
                Err(error) => {
                    tracing::debug!(%error, "cannot complete a transaction here any more");
                    return;
                }
            }
        }
    }

    /// Repeats an abort in the name of a producer that was fenced in its last epoch, which stores its next id. If Kafka
    /// took over without that, it would give the producer the reserved epoch, in which it cannot commit.
    async fn replace_exhausted_id(&self, markers: &OutgoingMarkers) {
        let client_version = i16::from(markers.transaction_version);
        if !markers.producer.is_reserved()
            || markers.marker.is_commit
            || client_version < EPOCH_PER_TRANSACTION
        {
            return;
        }

        let producer = ProducerIdAndEpoch {
            epoch: markers.producer.epoch - 1,
            ..markers.producer
        };
        let abort = |new_producer_id| Operation::EndTxn {
            producer,
            is_commit: false,
            client_version,
            new_producer_id,
        };

        if let Err(error) = self.operate(&markers.transactional_id, None, abort).await {
            // A producer has continued already, or gets the new id with its next request.
            tracing::debug!(
                ?error,
                "did not replace a producer id without further epochs"
            );
        }
    }

    /// DescribeTransactions, version 0.
    pub async fn describe(
        &self,
        request: DescribeTransactionsRequest,
    ) -> DescribeTransactionsResponse {
        let descriptions =
            request
                .transactional_ids
                .into_iter()
                .map(|transactional_id| async move {
                    let described = if transactional_id.is_empty() {
                        Err(ErrorCode::InvalidRequest)
                    } else {
                        let request = |responder| {
                            TransactionRequest::Describe(
                                transactional_id.as_str().into(),
                                responder,
                            )
                        };

                        self.request(&transactional_id, request)
                            .await
                            .map_err(CoordinatorError::error_code)
                    };

                    described.unwrap_or_else(|error| DescribedTransaction {
                        error_code: error.code(),
                        transactional_id,
                        ..DescribedTransaction::default()
                    })
                });

        DescribeTransactionsResponse {
            transaction_states: join_all(descriptions).await,
            ..DescribeTransactionsResponse::default()
        }
    }

    /// The open transactions that this broker coordinates, in no order: the one of a single transactional id, or with
    /// `None` all.
    ///
    /// # Errors
    /// The error code for the client, if a partition is loading or unavailable.
    pub async fn open_transactions(
        &self,
        transactional_id: Option<&str>,
    ) -> Result<Vec<OpenTransaction>, ErrorCode> {
        let request = |responder| {
            TransactionRequest::DescribeOpen(transactional_id.map(Arc::from), responder)
        };
        let replies = match transactional_id {
            Some(id) => vec![self.request(id, request).await],
            None => self.0.runtime.request_all(request).await,
        };

        let mut open = Vec::new();
        for reply in replies {
            match reply {
                Ok(transactions) => open.extend(transactions),
                Err(CoordinatorError::NotCoordinator) => {}
                Err(error) => return Err(error.error_code()),
            }
        }

        Ok(open)
    }

    /// ListTransactions, versions 0 to 2: the transactions that this broker coordinates.
    pub async fn list(&self, request: ListTransactionsRequest) -> ListTransactionsResponse {
        let refuse = |error: ErrorCode| ListTransactionsResponse {
            error_code: error.code(),
            ..ListTransactionsResponse::default()
        };
        let pattern = request
            .transactional_id_pattern
            .filter(|pattern| !pattern.is_empty());
        let Ok(pattern) = pattern
            .map(|pattern| Regex::new(&format!("^(?:{pattern})$")))
            .transpose()
        else {
            return refuse(ErrorCode::InvalidRegularExpression);
        };

        let (states, unknown): (BTreeSet<String>, BTreeSet<String>) = request
            .state_filters
            .into_iter()
            .partition(|name| TransactionState::has_name(name));
        let filter = ListFilter {
            has_states: !states.is_empty() || !unknown.is_empty(),
            states,
            producer_ids: request.producer_id_filters.into_iter().collect(),
            duration_ms: request.duration_filter,
            pattern,
        };

        let mut response = ListTransactionsResponse {
            unknown_state_filters: unknown.into_iter().collect(),
            ..Default::default()
        };
        for listed in self
            .0
            .runtime
            .request_all(|responder| TransactionRequest::List(filter.clone(), responder))
            .await
        {
            match listed {
                Ok(transactions) => response.transaction_states.extend(transactions),
                // Led by another broker by now.
                Err(CoordinatorError::NotCoordinator) => {}
                Err(error) => return refuse(error.error_code()),
            }
        }

        response
    }
}
