//! Finds transactions that are open in a partition, although no coordinator will end them there.
//!
//! A coordinator has a partition in a transaction from before the first record until after the marker. So a
//! transaction hangs if the partition has it open both before and after all coordinators have denied that. Its age does
//! not matter. An operator aborts what this finds, so any doubt about the coordinators ends the search with an error.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::ListOffsetsRequest;

use super::open_transactions::OPEN_STATES;
use super::{
    Admin, ApplicationFinding, ClusterHealth, Finding, HiddenPart, Results, TransactionDescription,
};
use crate::errors::ClientError;
use crate::fetcher::{IsolationLevel, PartitionName};
use crate::leaders::ask_leaders;
use crate::offsets::{self, LATEST};

/// A transaction in one partition. It is displayed as `producer 7 in orders-0 from offset 40`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartitionTransaction {
    /// The partition.
    pub partition: PartitionName,
    /// The offset of the transaction's first record, which consumers with `read_committed` cannot pass.
    pub start_offset: i64,
    /// The id of the transaction's producer.
    pub producer_id: i64,
    /// The epoch of that producer in the partition.
    pub producer_epoch: i32,
}

impl fmt::Display for PartitionTransaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            partition: (topic, index),
            start_offset,
            producer_id,
            ..
        } = self;

        write!(
            f,
            "producer {producer_id} in {topic}-{index} from offset {start_offset}"
        )
    }
}

impl PartitionTransaction {
    /// Whether the transaction's coordinator may still write a marker that the partition accepts. `latest` is `None` if
    /// the coordinator has listed the producer, but not described it.
    fn may_be_ended_by(&self, latest: Option<&TransactionDescription>) -> bool {
        latest.is_none_or(|latest| {
            latest.producer_id == self.producer_id
                // A commit or an abort raises the coordinator's epoch before the partition's.
                && i32::from(latest.producer_epoch) >= self.producer_epoch
                && OPEN_STATES.contains(&latest.state.as_str())
                && latest.partitions.contains(&self.partition)
        })
    }
}

/// The result of a search for hanging transactions.
#[derive(Clone, Debug, Default)]
pub struct HangingTransactions {
    /// The transactions that are known to hang, ordered by partition and offset.
    pub found: Vec<PartitionTransaction>,
    /// Why there may be more. This is an authorization failure if ACLs hide a part of the answer.
    pub failure: Option<ClientError>,
}

impl HangingTransactions {
    /// The finding that names the hanging transactions, if there are any.
    #[must_use]
    pub fn finding(&self) -> Option<Finding> {
        (!self.found.is_empty()).then(|| Finding::TransactionsHanging(self.found.clone()))
    }
}

impl Admin {
    /// Adds the hanging transactions to `health`, unless nodes are silent, so that its metadata may be outdated.
    pub async fn examine_hanging_transactions(&self, health: &mut ClusterHealth) {
        if health.liveness().is_in_doubt() {
            return;
        }

        let led = health
            .partitions
            .iter()
            .filter(|it| it.leader.is_some())
            .map(|it| (it.topic.clone(), it.index));
        let hanging = self.search_hanging_transactions(&led.collect()).await;
        match &hanging.failure {
            None | Some(ClientError::Unsupported(_)) => {}
            Some(error) if error.is_authorization_failure() => {
                health.hidden.insert(HiddenPart::HangingTransactions);
            }
            Some(error) => {
                let unknown = ApplicationFinding::Unknown {
                    subject: "hanging transactions",
                    reason: error.message(),
                };
                health.applications.push(Finding::Application(unknown));
            }
        }

        health.hanging_transactions = Some(hanging);
    }

    /// The hanging transactions of these partitions, however young. Leaves out mirror topics, whose coordinators are at
    /// the source. Repeats no request, and sends each leader only two if no transaction is open.
    pub async fn search_hanging_transactions(
        &self,
        partitions: &BTreeSet<PartitionName>,
    ) -> HangingTransactions {
        let mut search = Search {
            admin: Self::new(self.cluster.without_retries()),
            skipped: None,
        };
        match search.run(partitions).await {
            Ok(found) => HangingTransactions {
                found,
                failure: search.skipped,
            },
            Err(error) => HangingTransactions {
                found: Vec::new(),
                failure: Some(error),
            },
        }
    }
}

/// A search that goes on without the partitions that do not answer.
struct Search {
    admin: Admin,
    /// The error of the first of these partitions.
    skipped: Option<ClientError>,
}

impl Search {
    async fn run(
        &mut self,
        partitions: &BTreeSet<PartitionName>,
    ) -> Result<Vec<PartitionTransaction>, ClientError> {
        let mut held = self.held_partitions(partitions).await?;
        if held.is_empty() {
            return Ok(Vec::new());
        }

        let mirrors = self.admin.list_mirrors().await?;
        held.retain(|(topic, _)| !mirrors.is_copy(topic));

        let open = self.open_transactions(&held).await;
        if open.is_empty() {
            return Ok(Vec::new());
        }

        let coordinators = self.admin.loaded_transaction_coordinators().await?;
        let latest = self
            .admin
            .latest_transactions(open.iter().map(|it| it.producer_id).collect())
            .await?;
        let suspects = uncoordinated(open, &latest);
        if suspects.is_empty() {
            return Ok(Vec::new());
        }

        self.admin.check_transaction_lists(&coordinators).await?;

        // In a busy cluster, most suspects have simply ended since the first look.
        let still_open = self
            .open_transactions(&suspects.iter().map(|it| it.partition.clone()).collect())
            .await;
        Ok(suspects.intersection(&still_open).cloned().collect())
    }

    /// The partitions whose last stable offset is behind the high watermark. The high watermark is read first, so that
    /// new records make no partition seem to be held.
    async fn held_partitions(
        &mut self,
        partitions: &BTreeSet<PartitionName>,
    ) -> Result<BTreeSet<PartitionName>, ClientError> {
        let cluster = self.admin.cluster.operation("listOffsets");
        let ends = self.answered(offsets::list_offsets(&cluster, partitions, LATEST).await?);
        let written = ends
            .iter()
            .filter(|(_, end)| **end > 0)
            .map(|(partition, _)| partition.clone())
            .collect();

        let request = |led: &[PartitionName]| ListOffsetsRequest {
            isolation_level: IsolationLevel::ReadCommitted as i8,
            ..offsets::request(led, LATEST, cluster.remaining_ms())
        };
        let stable =
            self.answered(ask_leaders(&cluster, &written, request, offsets::outcomes).await?);
        let held = stable
            .into_iter()
            .filter(|(partition, offset)| ends.get(partition).is_some_and(|end| offset < end));
        Ok(held.map(|(partition, _)| partition).collect())
    }

    /// The transactions that are open in these partitions. A leader does not count a transaction as open once it has
    /// its marker, even before that is replicated.
    async fn open_transactions(
        &mut self,
        partitions: &BTreeSet<PartitionName>,
    ) -> BTreeSet<PartitionTransaction> {
        let described = self.admin.describe_producers(partitions, None).await;
        let mut open = BTreeSet::new();
        for (partition, producers) in self.answered(described) {
            let in_transaction = producers
                .iter()
                .filter(|it| it.current_txn_start_offset >= 0);
            open.extend(in_transaction.map(|it| PartitionTransaction {
                partition: partition.clone(),
                start_offset: it.current_txn_start_offset,
                producer_id: it.producer_id,
                producer_epoch: it.producer_epoch,
            }));
        }

        open
    }

    fn answered<T>(&mut self, results: Results<PartitionName, T>) -> BTreeMap<PartitionName, T> {
        let mut values = BTreeMap::new();
        for (partition, result) in results {
            match result {
                Ok(value) => {
                    values.insert(partition, value);
                }
                // The topic was just deleted.
                Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {}
                Err(error) => {
                    self.skipped.get_or_insert(error);
                }
            }
        }

        values
    }
}

/// The `open` transactions that none of the `latest` ones of their producer ids covers.
fn uncoordinated(
    mut open: BTreeSet<PartitionTransaction>,
    latest: &BTreeMap<i64, Vec<Option<TransactionDescription>>>,
) -> BTreeSet<PartitionTransaction> {
    open.retain(|it| {
        !latest
            .get(&it.producer_id)
            .into_iter()
            .flatten()
            .any(|known| it.may_be_ended_by(known.as_ref()))
    });

    open
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open() -> PartitionTransaction {
        let partition = ("orders".to_owned(), 0);
        PartitionTransaction {
            partition,
            start_offset: 40,
            producer_id: 7,
            producer_epoch: 30,
        }
    }

    fn latest(state: &str, producer_epoch: i16, index: i32) -> TransactionDescription {
        TransactionDescription {
            coordinator: 1,
            producer_id: 7,
            producer_epoch,
            state: state.to_owned(),
            timeout_ms: 60_000,
            start_time_ms: None,
            partitions: vec![("orders".to_owned(), index)],
        }
    }

    fn is_suspect(known: &[Option<TransactionDescription>]) -> bool {
        !uncoordinated([open()].into(), &[(7, known.to_vec())].into()).is_empty()
    }

    #[test]
    fn transaction_that_its_coordinator_has_open_or_is_ending_does_not_hang() {
        for (state, epoch) in [
            ("Ongoing", 30),
            ("PrepareCommit", 30),
            ("PrepareCommit", 31),
            ("PrepareAbort", 32767),
        ] {
            assert!(
                !is_suspect(&[Some(latest(state, epoch, 0))]),
                "{state} in epoch {epoch}"
            );
        }
    }

    #[test]
    fn transaction_hangs_if_no_marker_will_end_it() {
        assert_eq!(
            uncoordinated([open()].into(), &BTreeMap::new()),
            [open()].into()
        );
        assert!(
            is_suspect(&[Some(latest("Ongoing", 29, 0))]),
            "the partition refuses an earlier epoch"
        );
        assert!(
            is_suspect(&[Some(latest("Ongoing", 30, 1))]),
            "the marker goes to another partition"
        );
        assert!(is_suspect(&[Some(latest("CompleteCommit", 30, 0))]));
        assert!(is_suspect(&[Some(latest("Empty", 31, 0))]));
        assert!(is_suspect(&[Some(TransactionDescription {
            producer_id: 8,
            ..latest("Ongoing", 30, 0)
        })]));
    }

    #[test]
    fn coordinators_that_contradict_each_other_cause_no_alarm() {
        assert!(!is_suspect(&[None]));
        assert!(!is_suspect(&[
            Some(latest("CompleteCommit", 29, 0)),
            Some(latest("Ongoing", 30, 0))
        ]));
    }

    #[test]
    fn finding_names_the_first_five_and_fails_the_command_without_a_wait() {
        let found = (0..6)
            .map(|start_offset| PartitionTransaction {
                start_offset,
                ..open()
            })
            .collect();

        let finding = HangingTransactions {
            found,
            failure: None,
        }
        .finding()
        .unwrap();

        let text = finding.to_string();
        assert!(
            text.starts_with("6 hanging transactions: producer 7 in orders-0 from offset 0, "),
            "{text}"
        );
        assert!(text.ends_with("from offset 4, ..."), "{text}");
        assert!(finding.code().fails_status() && !finding.code().is_awaited());
        assert_eq!(HangingTransactions::default().finding(), None);
    }
}
