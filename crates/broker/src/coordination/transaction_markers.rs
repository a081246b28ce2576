//! Writes the markers that end transactions: those of this broker's transaction coordinator to the leaders of their
//! partitions, and those of any coordinator to the partitions that this broker leads.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use dohle_coordinator_runtime::{EndedTransaction, TransactionalProducer};
use dohle_metadata::Image;
use dohle_model::{BrokerId, PartitionIndex, TopicName};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::WriteTxnMarkersRequest;
use dohle_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use dohle_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use dohle_protocol::transactions::{TransactionCheck, TransactionMarker};
use dohle_protocol::validation::ValidatedBatch;
use dohle_replication::{AppendCompletion, ReplicaManager, RequiredAcks};
use dohle_seams::Environment;
use dohle_transaction_coordinator::{MarkerLease, MarkerOutbox, OutgoingMarkers, Partitions};
use futures_util::future::{BoxFuture, join_all};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::coordination::coordinators::Coordinators;
use crate::metadata::internal_topics::CONSUMER_OFFSETS;
use crate::metadata::published::PublishedMetadata;
use crate::outbound::gathered_calls::GatheredCalls;
use crate::outbound::peers::BrokerConnections;

/// The delay before markers are sent again to partitions that have not accepted them.
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// The delay before markers are sent again if a partition knows a later coordinator, which usually takes over soon.
const FENCED_RETRY_AFTER: Duration = Duration::from_secs(1);
/// How long a marker may wait for the in-sync replicas. Then it is sent again, perhaps to another leader.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The components that are needed to write markers, here or on other brokers.
#[derive(Debug)]
pub(crate) struct MarkerWriter {
    pub(crate) environment: Environment,
    pub(crate) metadata: PublishedMetadata,
    pub(crate) peers: Arc<BrokerConnections>,
    pub(crate) replicas: Arc<ReplicaManager>,
    /// The transaction coordinator learns of written markers. The group coordinator writes those of its own topic.
    pub(crate) coordinators: Coordinators,
}

/// The markers that the transaction coordinator wants to be written.
#[derive(Debug)]
pub(crate) struct Outbox(mpsc::UnboundedSender<OutgoingMarkers>);

impl Outbox {
    pub(crate) fn new() -> (Self, mpsc::UnboundedReceiver<OutgoingMarkers>) {
        let (sender, receiver) = mpsc::unbounded_channel();
        (Self(sender), receiver)
    }
}

impl MarkerOutbox for Outbox {
    fn send(&self, markers: OutgoingMarkers) {
        // Fails only when the broker stops. The coordinator's successor sends the markers again.
        let _ = self.0.send(markers);
    }
}

/// A marker that waits to be sent.
struct PendingMarker {
    marker: WritableTxnMarker,
    lease: MarkerLease,
}

type PendingMarkers = GatheredCalls<PendingMarker, WritableTxnMarkerResult>;

/// The latest send of each transactional id. Another send of the same coordinator epoch waits for its end: after a
/// coordinator has loaded its partition again, both have the same markers, and a late one could end the next
/// transaction.
#[derive(Default)]
struct RunningSends {
    latest: BTreeMap<Arc<str>, (i32, JoinHandle<()>)>,
    /// How many sends may be remembered before the finished ones are forgotten.
    remembered_max: usize,
}

impl RunningSends {
    fn start(
        &mut self,
        runtime: &Handle,
        transactional_id: &Arc<str>,
        coordinator_epoch: i32,
        send: impl Future<Output = ()> + Send + 'static,
    ) {
        let before = self
            .latest
            .remove(transactional_id)
            .filter(|(epoch, _)| *epoch == coordinator_epoch);
        let task = runtime.spawn(async move {
            if let Some((_, before)) = before {
                // A task that has panicked sends nothing any more.
                let _ = before.await;
            }
            send.await;
        });

        self.latest
            .insert(Arc::clone(transactional_id), (coordinator_epoch, task));

        if self.latest.len() > self.remembered_max {
            self.latest.retain(|_, (_, task)| !task.is_finished());
            self.remembered_max = 100 + 2 * self.latest.len();
        }
    }
}

/// Writes markers until the broker stops.
pub(crate) async fn run(
    weak: Weak<MarkerWriter>,
    mut outbox: mpsc::UnboundedReceiver<OutgoingMarkers>,
) {
    let Some(runtime) = weak
        .upgrade()
        .map(|writer| writer.environment.data_runtime.clone())
    else {
        return;
    };

    let sender = weak.clone();
    let send = move |leader, markers| -> BoxFuture<'static, _> {
        Box::pin(deliver(sender.clone(), leader, markers))
    };
    let calls = Arc::new(PendingMarkers::new(runtime.clone(), send));
    let mut sends = RunningSends::default();
    while let Some(markers) = outbox.recv().await {
        let id = Arc::clone(&markers.transactional_id);
        let coordinator_epoch = markers.marker.coordinator_epoch;
        sends.start(
            &runtime,
            &id,
            coordinator_epoch,
            write(weak.clone(), Arc::clone(&calls), markers),
        );
    }
}

/// Writes the markers of one transaction, however long that takes, and completes it. Ends early if their lease does.
async fn write(weak: Weak<MarkerWriter>, calls: Arc<PendingMarkers>, mut markers: OutgoingMarkers) {
    let mut was_fenced = false;
    while markers.lease.is_valid() {
        let Some(writer) = weak.upgrade() else { return };
        let image = writer.metadata.image.load_full();
        drop(writer);

        let by_leader = by_leader(&image, &mut markers.partitions).into_iter();
        let call = |partitions| PendingMarker {
            marker: marker_of(&markers, partitions),
            lease: markers.lease.clone(),
        };
        let answers: Vec<_> = by_leader
            .map(|(leader, partitions)| calls.call(leader, call(partitions)))
            .collect();

        let mut is_fenced = false;
        for topic in join_all(answers)
            .await
            .into_iter()
            .flatten()
            .flat_map(|result| result.topics)
        {
            let fenced = |code| code == ErrorCode::TransactionCoordinatorFenced.code();
            is_fenced |= topic
                .partitions
                .iter()
                .any(|partition| fenced(partition.error_code));

            let Some(left) = markers.partitions.get_mut(topic.name.as_str()) else {
                continue;
            };

            for partition in topic
                .partitions
                .iter()
                .filter(|partition| is_final(partition.error_code))
            {
                left.remove(&partition.partition_index);
            }
        }

        markers
            .partitions
            .retain(|_, partitions| !partitions.is_empty());

        if markers.partitions.is_empty() {
            let Some(writer) = weak.upgrade() else { return };
            let transactions = writer.coordinators.transactions.clone();
            drop(writer);
            return transactions.markers_written(&markers).await;
        }

        if is_fenced && !std::mem::replace(&mut was_fenced, true) {
            let transactional_id = &markers.transactional_id;
            let coordinator_epoch = markers.marker.coordinator_epoch;
            tracing::warn!(%transactional_id, coordinator_epoch, "partitions know a later coordinator of this transaction");
        }

        sleep(if is_fenced {
            FENCED_RETRY_AFTER
        } else {
            RETRY_AFTER
        })
        .await;
    }
}

/// Whether a partition needs no further attempt. If the producer is fenced there, the transaction has ended already. A
/// partition that knows a later coordinator has not accepted the marker: usually this broker learns of that coordinator
/// soon, which ends the lease.
fn is_final(error_code: i16) -> bool {
    [ErrorCode::None, ErrorCode::InvalidProducerEpoch]
        .iter()
        .any(|ended| ended.code() == error_code)
}

/// Groups partitions by their leaders. Removes deleted partitions, and leaves out those without a leader.
fn by_leader(image: &Image, partitions: &mut Partitions) -> BTreeMap<BrokerId, Partitions> {
    let mut by_leader: BTreeMap<BrokerId, Partitions> = BTreeMap::new();
    for (name, indexes) in partitions.iter_mut() {
        let topic = image.topic(name);
        indexes.retain(|index| {
            let Some(partition) = topic.and_then(|topic| topic.partition(PartitionIndex(*index)))
            else {
                return false;
            };

            if let Some(leader) = partition.leader {
                by_leader
                    .entry(leader)
                    .or_default()
                    .entry(name.clone())
                    .or_default()
                    .insert(*index);
            }

            true
        });
    }

    by_leader
}

fn marker_of(markers: &OutgoingMarkers, partitions: Partitions) -> WritableTxnMarker {
    let topic =
        |(name, partitions): (TopicName, std::collections::BTreeSet<i32>)| WritableTxnMarkerTopic {
            name: name.as_str().to_owned(),
            partition_indexes: partitions.into_iter().collect(),
        };

    WritableTxnMarker {
        producer_id: markers.producer.id,
        producer_epoch: markers.producer.epoch,
        transaction_result: markers.marker.is_commit,
        topics: partitions.into_iter().map(topic).collect(),
        coordinator_epoch: markers.marker.coordinator_epoch,
        transaction_version: markers.transaction_version,
    }
}

/// Sends markers to the leader of their partitions. Without a result, they have to be sent again.
async fn deliver(
    weak: Weak<MarkerWriter>,
    leader: BrokerId,
    calls: Vec<PendingMarker>,
) -> Vec<WritableTxnMarkerResult> {
    let Some(writer) = weak.upgrade() else {
        return Vec::new();
    };

    // Some markers may have waited for so long that they are not needed any more. Each of the others has its own
    // producer, by which the response tells them apart.
    let mut markers = Vec::new();
    let mut producers = Vec::new();
    for PendingMarker { marker, lease } in calls {
        if lease.is_valid() {
            producers.push(Some(marker.producer_id));
            markers.push(marker);
        } else {
            producers.push(None);
        }
    }

    let in_order = |results: Vec<WritableTxnMarkerResult>| {
        let results = results
            .into_iter()
            .map(|result| (result.producer_id, result.topics));
        let mut results: BTreeMap<_, _> = results.collect();
        let result_of = |producer_id: Option<i64>| {
            let topics = producer_id
                .and_then(|id| results.remove(&id))
                .unwrap_or_default();
            WritableTxnMarkerResult {
                producer_id: producer_id.unwrap_or_default(),
                topics,
            }
        };

        producers.into_iter().map(result_of).collect()
    };

    if markers.is_empty() {
        return in_order(Vec::new());
    }
    if leader == writer.peers.node_id {
        return in_order(write_here(&writer, markers).await);
    }

    let deadline = Instant::now() + 2 * COMMIT_TIMEOUT;
    let request = WriteTxnMarkersRequest { markers };
    tokio::select! {
        written = writer.peers.write_markers(leader, &request, deadline) => match written {
            Ok(response) => in_order(response.markers),
            Err(error) => {
                tracing::debug!(%leader, %error, "cannot write the markers of transactions yet");
                Vec::new()
            }
        },
        () = writer.metadata.wait_for_fencing(leader) => Vec::new(),
    }
}

/// Writes markers to partitions that this broker leads, and waits until they are committed.
pub(crate) async fn write_here(
    writer: &MarkerWriter,
    markers: Vec<WritableTxnMarker>,
) -> Vec<WritableTxnMarkerResult> {
    join_all(markers.into_iter().map(|marker| write_one(writer, marker))).await
}

async fn write_one(writer: &MarkerWriter, marker: WritableTxnMarker) -> WritableTxnMarkerResult {
    let topics = marker.topics.iter().map(|topic| async {
        let errors: Vec<ErrorCode> = if marker.producer_id < 0
            || marker.producer_epoch < 0
            || marker.transaction_version < 0
        {
            // Kafka fails, too.
            vec![ErrorCode::UnknownServerError; topic.partition_indexes.len()]
        } else if topic.name == CONSUMER_OFFSETS {
            let ended = ended_transaction(&marker);
            let end = |partition: &i32| {
                writer
                    .coordinators
                    .groups
                    .end_transaction(*partition, ended)
            };

            let ended = join_all(topic.partition_indexes.iter().map(end)).await;
            ended
                .into_iter()
                .map(|ended| ended.err().unwrap_or(ErrorCode::None))
                .collect()
        } else {
            append(writer, &marker, topic).await
        };

        let result =
            |(partition_index, error): (&i32, ErrorCode)| WritableTxnMarkerPartitionResult {
                partition_index: *partition_index,
                error_code: error.code(),
            };

        WritableTxnMarkerTopicResult {
            name: topic.name.clone(),
            partitions: topic
                .partition_indexes
                .iter()
                .zip(errors)
                .map(result)
                .collect(),
        }
    });

    WritableTxnMarkerResult {
        producer_id: marker.producer_id,
        topics: join_all(topics).await,
    }
}

fn ended_transaction(marker: &WritableTxnMarker) -> EndedTransaction {
    let check = if marker.transaction_version >= 2 {
        TransactionCheck::HasNewEpoch
    } else {
        TransactionCheck::Nothing
    };

    let producer_id = marker.producer_id;
    let producer_epoch = marker.producer_epoch;
    EndedTransaction {
        producer: TransactionalProducer {
            producer_id,
            producer_epoch,
            check,
        },
        marker: TransactionMarker {
            is_commit: marker.transaction_result,
            coordinator_epoch: marker.coordinator_epoch,
        },
    }
}

/// Appends a marker to partitions of one topic. Returns their error codes in order.
async fn append(
    writer: &MarkerWriter,
    marker: &WritableTxnMarker,
    topic: &WritableTxnMarkerTopic,
) -> Vec<ErrorCode> {
    let EndedTransaction { producer, marker } = ended_transaction(marker);
    let now_ms = writer.environment.clock.now_ms();
    let bytes = marker.encode(producer.producer_id, producer.producer_epoch, now_ms);
    let batch = ValidatedBatch::own(bytes, producer.check).expect("built here");
    let hosted = writer.replicas.topic(&topic.name);
    let found: Vec<_> = topic
        .partition_indexes
        .iter()
        .map(|index| {
            let partition = hosted
                .as_ref()
                .and_then(|topic| topic.partition(PartitionIndex(*index)))
                .cloned();
            let partition = partition.ok_or(ErrorCode::UnknownTopicOrPartition)?;
            partition
                .check_leadership(None)
                .map_err(|error| error.error_code())?;

            Ok(partition)
        })
        .collect();

    let completion = AppendCompletion::new(found.iter().filter(|found| found.is_ok()).count());
    for (index, partition) in found.iter().flatten().enumerate() {
        partition.enqueue_append(batch.clone(), RequiredAcks::All, &completion, index, None);
        // Few tasks write the markers of all transactions.
        partition.drain_appends_without_blocking();
    }

    if timeout(COMMIT_TIMEOUT, completion.wait()).await.is_err() {
        completion.expire();
    }

    let mut results = completion.take_results().into_iter();
    let error_of = |found: Result<_, ErrorCode>| match found {
        Err(error) => error,
        Ok(_) => match results.next() {
            Some(Err(error)) => error.error_code(),
            _ => ErrorCode::None,
        },
    };

    found.into_iter().map(error_of).collect()
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[test]
    fn marker_that_a_partition_refuses_for_a_later_coordinator_is_not_written() {
        assert!(
            is_final(ErrorCode::None.code()) && is_final(ErrorCode::InvalidProducerEpoch.code())
        );
        assert!(!is_final(ErrorCode::TransactionCoordinatorFenced.code()));
    }

    #[tokio::test]
    async fn sends_of_one_coordinator_follow_each_other() {
        let mut sends = RunningSends::default();
        let id = Arc::<str>::from("id");
        let (sent, mut seen) = mpsc::unbounded_channel();
        let send = |name: &'static str, until: Option<oneshot::Receiver<()>>| {
            let sent = sent.clone();
            async move {
                if let Some(until) = until {
                    until.await.unwrap();
                }
                sent.send(name).unwrap();
            }
        };

        let (end, until) = oneshot::channel();
        sends.start(&Handle::current(), &id, 1, send("first", Some(until)));
        sends.start(&Handle::current(), &id, 1, send("same coordinator", None));
        sends.start(&Handle::current(), &id, 2, send("next coordinator", None));
        assert_eq!(seen.recv().await, Some("next coordinator"));

        end.send(()).unwrap();
        assert_eq!(
            (seen.recv().await, seen.recv().await),
            (Some("first"), Some("same coordinator"))
        );
    }
}
