//! Transactions, as their coordinators know them (KIP-664).

use std::collections::{BTreeMap, BTreeSet};

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{
    DescribeTransactionsRequest, InitProducerIdRequest, InitProducerIdResponse,
    ListTransactionsRequest,
};
use futures_util::future::try_join_all;

use super::{Admin, Results};
use crate::cluster::{Cluster, CoordinatorKind, Route};
use crate::coordinators::ask_coordinators;
use crate::errors::ClientError;
use crate::fetcher::PartitionName;

/// Selects transactional ids. The default selects all.
#[derive(Clone, Debug, Default)]
pub struct TransactionFilter {
    /// Selects only the ids with one of these producer ids, unless the list is empty.
    pub producer_ids: Vec<i64>,
    /// Selects only the ids whose transaction began more than this number of milliseconds ago. Needs Kafka 3.8.
    pub duration_min_ms: Option<i64>,
    /// Selects only the ids that match this regular expression. Needs Kafka 4.1.
    pub id_pattern: Option<String>,
}

/// A transactional id in a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionListing {
    /// The transactional id.
    pub id: String,
    /// The broker that coordinates the transactional id.
    pub coordinator: i32,
    /// The producer id that the transactional id has.
    pub producer_id: i64,
    /// The state of the transactional id's latest transaction, such as `Ongoing`.
    pub state: String,
}

/// The latest transaction of a transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionDescription {
    /// The broker that coordinates the transaction.
    pub coordinator: i32,
    /// The producer id.
    pub producer_id: i64,
    /// The producer epoch.
    pub producer_epoch: i16,
    /// The state, such as `Ongoing`.
    pub state: String,
    /// The time after which the coordinator aborts the transaction.
    pub timeout_ms: i32,
    /// When the transaction began, in milliseconds since 1970.
    pub start_time_ms: Option<i64>,
    /// The partitions that the coordinator will write its end to, in the broker's order.
    pub partitions: Vec<PartitionName>,
}

impl Admin {
    /// The transactional ids of all brokers. Fails with [`ClientError::TooOld`] if one of them cannot apply the filter.
    pub async fn list_transactions(
        &self,
        filter: &TransactionFilter,
    ) -> Result<Vec<TransactionListing>, ClientError> {
        let cluster = &self.cluster.operation("listTransactions");
        let calls = cluster
            .nodes()
            .await?
            .into_iter()
            .map(|node| list(cluster, node.id, filter));
        Ok(try_join_all(calls).await?.concat())
    }

    /// Describes transactional ids. An unknown one fails with `TRANSACTIONAL_ID_NOT_FOUND`.
    pub async fn describe_transactions(
        &self,
        ids: &[String],
    ) -> Results<String, TransactionDescription> {
        let cluster = &self.cluster.operation("describeTransactions");
        ask_coordinators(
            cluster,
            CoordinatorKind::Transaction,
            ids,
            |coordinator, transactional_ids| async move {
                let request = DescribeTransactionsRequest { transactional_ids };
                let described = cluster
                    .call_once(Route::Node(coordinator), i16::MAX, &request)
                    .await?;
                let results = described.transaction_states.into_iter().map(|it| {
                    let partitions = it
                        .topics
                        .iter()
                        .flat_map(|it| it.partitions.iter().map(|at| (it.topic.clone(), *at)));
                    let description = TransactionDescription {
                        coordinator,
                        producer_id: it.producer_id,
                        producer_epoch: it.producer_epoch,
                        partitions: partitions.collect(),
                        state: it.transaction_state,
                        timeout_ms: it.transaction_timeout_ms,
                        start_time_ms: Some(it.transaction_start_time_ms).filter(|time| *time >= 0),
                    };

                    (
                        it.transactional_id,
                        ClientError::check(it.error_code, None).map(|()| description),
                    )
                });

                Ok(results.collect())
            },
        )
        .await
    }

    /// Aborts the open transaction of an id and fences its producer, as a new producer with that id would.
    pub async fn force_terminate_transaction(&self, id: &str) -> Result<(), ClientError> {
        let cluster = self.cluster.operation("fenceProducers");
        let request = InitProducerIdRequest {
            transactional_id: Some(id.to_owned()),
            transaction_timeout_ms: cluster.remaining_ms(),
            ..Default::default()
        };

        let check = |it: &InitProducerIdResponse| ClientError::check(it.error_code, None);
        cluster
            .ask_coordinator(
                (CoordinatorKind::Transaction, id),
                i16::MAX,
                &request,
                check,
            )
            .await
            .map(drop)
    }

    /// The latest transactions of these producer ids, as far as coordinators list them. `None` stands for one that has
    /// expired or moved since it was listed.
    pub(super) async fn latest_transactions(
        &self,
        producer_ids: BTreeSet<i64>,
    ) -> Result<BTreeMap<i64, Vec<Option<TransactionDescription>>>, ClientError> {
        let mut latest = BTreeMap::<_, Vec<_>>::new();

        // An empty filter would list all.
        if producer_ids.is_empty() {
            return Ok(latest);
        }

        let filter = TransactionFilter {
            producer_ids: producer_ids.into_iter().collect(),
            ..Default::default()
        };
        let listed = self.list_transactions(&filter).await?;
        let described = self
            .describe_transactions(&Vec::from_iter(listed.iter().map(|it| it.id.clone())))
            .await;
        for listing in listed {
            let description = match &described[&listing.id] {
                Err(error) if error.code() == Some(ErrorCode::TransactionalIdNotFound) => None,
                description => Some(description.clone()?),
            };
            latest
                .entry(listing.producer_id)
                .or_default()
                .push(description);
        }

        Ok(latest)
    }
}

async fn list(
    cluster: &Cluster,
    coordinator: i32,
    filter: &TransactionFilter,
) -> Result<Vec<TransactionListing>, ClientError> {
    let route = Route::Node(coordinator);
    let request = ListTransactionsRequest {
        state_filters: Vec::new(),
        producer_id_filters: filter.producer_ids.clone(),
        duration_filter: filter.duration_min_ms.unwrap_or(-1),
        transactional_id_pattern: filter.id_pattern.clone(),
    };

    if request.transactional_id_pattern.is_some() {
        cluster
            .require::<ListTransactionsRequest>(route, 2, "a filter by id")
            .await?;
    } else if request.duration_filter >= 0 {
        cluster
            .require::<ListTransactionsRequest>(route, 1, "a filter by duration")
            .await?;
    }

    let listed = cluster
        .ask(route, &request, |it| {
            ClientError::check(it.error_code, None)
        })
        .await?;
    let listings = listed
        .transaction_states
        .into_iter()
        .map(|it| TransactionListing {
            id: it.transactional_id,
            coordinator,
            producer_id: it.producer_id,
            state: it.transaction_state,
        });

    Ok(listings.collect())
}
