//! The transactions that are open: who holds them open, and who waits for them.
//!
//! Only Dohle's coordinators know the client of a transaction. Everything else comes from Kafka's own requests, too.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::describe_open_transactions_response::OpenTransaction as ReportedTransaction;
use dohle_protocol::messages::{DescribeOpenTransactionsRequest, ListTransactionsRequest};
use dohle_seams::WallClock;
use dohle_seams::live::LiveClock;
use futures_util::future::{join_all, join3};

use super::own_apis::time_in;
use super::{
    Admin, GroupLag, GroupLags, LagDetail, OffsetSpec, ProducerState, TransactionDescription,
    UnansweredBrokers,
};
use crate::cluster::Route;
use crate::errors::ClientError;
use crate::fetcher::PartitionName;
use crate::scatter::results_for;

/// The states of a transaction that has begun, and whose markers are not all written.
pub(super) const OPEN_STATES: [&str; 4] = [
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "PrepareEpochFence",
];

/// The open transactions whose ids the client may describe.
#[derive(Clone, Debug, Default)]
pub struct OpenTransactions {
    /// The oldest transactions, oldest first.
    pub transactions: Vec<OpenTransaction>,
    /// The number of all open transactions, including those that were left out.
    pub count: usize,
    /// The brokers whose transactions are missing.
    pub unanswered: UnansweredBrokers,
}

/// A transaction that has begun and is not complete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenTransaction {
    /// The transactional id.
    pub id: String,
    /// The transaction's state, its producer and its partitions.
    pub description: TransactionDescription,
    /// The time since the transaction began.
    pub open_for: Duration,
    /// The client of the transaction's producer. Apache Kafka does not know it. Dohle does not if the coordinator has
    /// started or moved since the producer started or last ended a transaction.
    pub client: Option<TransactionClient>,
}

/// The client that holds a transaction open. It is displayed as `billing-1 at 192.0.2.7 as User:alice`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionClient {
    /// The principal, such as `User:alice`.
    pub principal: String,
    /// The IP address, as the coordinator sees it.
    pub address: String,
    /// The client's `client.id`, which may be empty.
    pub client_id: String,
}

impl fmt::Display for TransactionClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = if self.client_id.is_empty() {
            "a client"
        } else {
            &self.client_id
        };
        write!(f, "{name} at {} as {}", self.address, self.principal)
    }
}

/// A partition of an open transaction.
#[derive(Clone, Debug)]
pub struct HeldPartition {
    /// The partition.
    pub partition: PartitionName,
    /// The offset of the transaction's first record, which consumers with `read_committed` cannot pass. `None` if the
    /// transaction has no record there. Needs Read on the topic.
    pub first_offset: Result<Option<i64>, ClientError>,
    /// The high watermark, if the leader has answered.
    pub end_offset: Option<i64>,
    /// The groups that have read up to the transaction's first record and no further, as far as the client may
    /// describe them.
    pub waiting_groups: Vec<String>,
}

impl HeldPartition {
    /// The number of offsets that consumers with `read_committed` cannot read yet, if it is known.
    #[must_use]
    pub fn held_count(&self) -> Option<i64> {
        match self.first_offset {
            Ok(Some(first)) => Some((self.end_offset? - first).max(0)),
            Ok(None) => Some(0),
            Err(_) => None,
        }
    }
}

impl Admin {
    /// The oldest `count_max` open transactions, or with `id` only that of this transactional id.
    pub async fn describe_open_transactions(
        &self,
        id: Option<&str>,
        count_max: usize,
    ) -> Result<OpenTransactions, ClientError> {
        let request = &DescribeOpenTransactionsRequest {
            transactional_id: id.map(str::to_owned),
            transactions_max: i32::try_from(count_max).unwrap_or(i32::MAX),
        };
        let brokers = self.list_node_ids().await?;
        let calls = brokers.into_iter().map(|broker| async move {
            (broker, self.open_transactions_of(broker, request).await)
        });

        let mut open = OpenTransactions::default();
        for (broker, answer) in join_all(calls).await {
            match answer {
                Ok((transactions, count)) => {
                    open.transactions.extend(transactions);
                    open.count += count;
                }
                Err(error) if error.is_authorization_failure() => return Err(error),
                Err(error) => open.unanswered.push((broker, error)),
            }
        }

        open.transactions
            .sort_by_key(|transaction| Reverse(transaction.open_for));
        open.transactions.truncate(count_max);
        Ok(open)
    }

    /// The oldest open transactions of a coordinator, and the number of all.
    async fn open_transactions_of(
        &self,
        broker: i32,
        request: &DescribeOpenTransactionsRequest,
    ) -> Result<(Vec<OpenTransaction>, usize), ClientError> {
        let cluster = self
            .cluster
            .without_retries()
            .operation("describeOpenTransactions");
        match cluster
            .ask(Route::Node(broker), request, |it| {
                ClientError::check(it.error_code, None)
            })
            .await
        {
            Ok(response) => {
                let transactions = response
                    .transactions
                    .into_iter()
                    .map(|it| open_transaction(broker, it));

                Ok((
                    transactions.collect(),
                    usize::try_from(response.open_count).unwrap_or(0),
                ))
            }
            Err(ClientError::Unsupported(_)) => {
                let is_wanted = |id: &str| {
                    request
                        .transactional_id
                        .as_ref()
                        .is_none_or(|only| only == id)
                };

                let transactions = self
                    .list_and_describe(broker, &OPEN_STATES, is_wanted)
                    .await?;
                let count = transactions.len();
                Ok((transactions, count))
            }
            Err(error) => Err(error),
        }
    }

    /// The transactions of a coordinator with one of these states and a wanted id, from Kafka's requests.
    pub(super) async fn list_and_describe(
        &self,
        broker: i32,
        states: &[&str],
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<Vec<OpenTransaction>, ClientError> {
        let cluster = self.cluster.without_retries().operation("listTransactions");
        let request = ListTransactionsRequest {
            state_filters: states.iter().map(|state| (*state).to_owned()).collect(),
            duration_filter: -1,
            ..Default::default()
        };
        let listed = cluster
            .ask(Route::Node(broker), &request, |it| {
                ClientError::check(it.error_code, None)
            })
            .await?;
        let ids = listed
            .transaction_states
            .into_iter()
            .map(|it| it.transactional_id);
        let ids: Vec<String> = ids.filter(|id| is_wanted(id)).collect();

        let described = self.describe_transactions(&ids).await;
        let now_ms = LiveClock.now_ms();
        let mut open = Vec::new();
        for (id, description) in described {
            match description {
                Ok(description) if states.contains(&description.state.as_str()) => {
                    let open_for = description
                        .start_time_ms
                        .and_then(|start| time_in(now_ms - start));
                    open.push(OpenTransaction {
                        id,
                        description,
                        open_for: open_for.unwrap_or_default(),
                        client: None,
                    });
                }
                // The transaction has ended or expired since it was listed.
                Ok(_) => {}
                Err(error) if error.code() == Some(ErrorCode::TransactionalIdNotFound) => {}
                Err(error) => return Err(error),
            }
        }

        Ok(open)
    }

    /// The partitions of each of these transactions, by transactional id, with the groups that wait there. Fails if a
    /// broker does not report its groups, since they may be waiting.
    pub async fn describe_held_partitions(
        &self,
        transactions: &[OpenTransaction],
    ) -> Result<BTreeMap<String, Vec<HeldPartition>>, ClientError> {
        let partitions: BTreeSet<PartitionName> = transactions
            .iter()
            .flat_map(|it| it.description.partitions.iter().cloned())
            .collect();
        let topics = Vec::from_iter(
            partitions
                .iter()
                .map(|(topic, _)| topic.clone())
                .collect::<BTreeSet<_>>(),
        );

        let readers = async {
            match topics.is_empty() {
                true => Ok(GroupLags::default()),
                false => {
                    self.list_group_lag(Some(&topics), LagDetail::Partitions)
                        .await
                }
            }
        };

        let (producers, ends, readers) = join3(
            self.describe_producers(&partitions, None),
            self.list_offsets(&partitions, OffsetSpec::Latest),
            readers,
        )
        .await;

        let ends = results_for(partitions.clone(), ends);
        let GroupLags {
            groups,
            mut failures,
        } = readers?;
        if let Some((_, error)) = failures.pop_first() {
            return Err(error);
        }

        let held = |producer_id: i64, partition: &PartitionName| {
            let first_offset = producers[partition]
                .as_ref()
                .map(|known| first_offset(known, producer_id));
            HeldPartition {
                partition: partition.clone(),
                end_offset: ends[partition].as_ref().ok().copied(),
                waiting_groups: match first_offset {
                    Ok(Some(first)) => waiting_groups(&groups, partition, first),
                    Ok(None) | Err(_) => Vec::new(),
                },
                first_offset: first_offset.map_err(ClientError::clone),
            }
        };

        let of_transaction = |OpenTransaction {
                                  id, description, ..
                              }: &OpenTransaction| {
            (
                id.clone(),
                description
                    .partitions
                    .iter()
                    .map(|it| held(description.producer_id, it))
                    .collect(),
            )
        };

        Ok(transactions.iter().map(of_transaction).collect())
    }
}

fn open_transaction(coordinator: i32, reported: ReportedTransaction) -> OpenTransaction {
    let partitions = reported
        .topics
        .iter()
        .flat_map(|it| it.partitions.iter().map(|index| (it.name.clone(), *index)));
    let client_id = reported.client_id.unwrap_or_default();
    let client = reported.principal.zip(reported.client_address);

    OpenTransaction {
        id: reported.transactional_id,
        description: TransactionDescription {
            coordinator,
            producer_id: reported.producer_id,
            producer_epoch: reported.producer_epoch,
            state: reported.state,
            timeout_ms: reported.timeout_ms,
            start_time_ms: Some(reported.start_time_ms).filter(|time| *time >= 0),
            partitions: partitions.collect(),
        },
        open_for: time_in(reported.open_ms).unwrap_or_default(),
        client: client.map(|(principal, address)| TransactionClient {
            principal,
            address,
            client_id,
        }),
    }
}

fn first_offset(producers: &[ProducerState], producer_id: i64) -> Option<i64> {
    let producer = producers.iter().find(|it| it.producer_id == producer_id)?;
    Some(producer.current_txn_start_offset).filter(|offset| *offset >= 0)
}

/// The groups that wait for a transaction. No broker knows the isolation level of a group, so its position has to show
/// it. A group beyond `first_offset` reads uncommitted records, and one far before it has other work. Some clients
/// commit before the marker of the previous transaction, one offset early.
fn waiting_groups(
    groups: &BTreeMap<String, GroupLag>,
    (topic, index): &PartitionName,
    first_offset: i64,
) -> Vec<String> {
    let waits = |group: &GroupLag| {
        let offset = group
            .topics
            .get(topic)
            .and_then(|it| it.partitions.get(index))
            .and_then(|it| it.offset);

        group.member_count != Some(0)
            && offset.is_some_and(|offset| (first_offset - 1..=first_offset).contains(&offset))
    };

    groups
        .iter()
        .filter(|(_, group)| waits(group))
        .map(|(id, _)| id.clone())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::super::{PartitionProgress, TopicLag};
    use super::*;

    #[test]
    fn group_waits_if_it_has_members_and_has_stopped_at_the_transaction() {
        let group = |(id, members, index, offset): (&str, usize, i32, i64)| {
            let progress = PartitionProgress {
                offset: Some(offset),
                ..Default::default()
            };
            let topic = TopicLag {
                partitions: [(index, progress)].into(),
                ..Default::default()
            };
            let topics = [("orders".to_owned(), topic)].into();

            (
                id.to_owned(),
                GroupLag {
                    member_count: Some(members),
                    topics,
                    ..Default::default()
                },
            )
        };

        let groups = [
            ("at-the-record", 1, 0, 40),
            ("before-the-marker", 1, 0, 39),
            ("busy", 1, 0, 12),
            ("uncommitted", 1, 0, 41),
            ("elsewhere", 1, 1, 40),
            ("stopped", 0, 0, 40),
        ];

        let waiting = waiting_groups(&groups.map(group).into(), &("orders".to_owned(), 0), 40);
        assert_eq!(waiting, ["at-the-record", "before-the-marker"]);
    }
}
