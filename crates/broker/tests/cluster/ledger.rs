//! Producers that write and delete keys in transactions to a compacted topic. The committed view of each replica must
//! have the latest committed value of each key.
//!
//! Each producer is the only one with its transactional id, so it must never be told that another one has replaced it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dohle_network::simulated::SimulatedNetwork;
use dohle_protocol::ErrorCode;
use dohle_seams::RandomnessExt;
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::client::Client;
use crate::finding::{Finder, REQUEST_TIMEOUT, RETRY, Role};
use crate::history::History;
use crate::model::Origin;
use crate::site::records::Content;
use crate::transactional::{Producer, Versions};
use crate::world::connect;

pub(crate) const LEDGER: &str = "ledger";
/// One producer writes to each partition.
pub(crate) const PARTITIONS: i32 = 2;
/// The keys that are written again and again. All others are written once, so that nothing hides a missed tombstone or
/// marker.
const KEYS: u64 = 6;
const BATCHES_MAX: u64 = 3;
const RECORDS_MAX: u64 = 3;
const PAUSE_MAX_MS: u64 = 150;
/// How values of transactions begin that are aborted.
const ABORTED: &str = "aborted";

/// These tell a producer that its state is lost or taken over. All others pass.
const FATAL: [ErrorCode; 8] = [
    ErrorCode::ProducerFenced,
    ErrorCode::InvalidProducerEpoch,
    ErrorCode::InvalidProducerIdMapping,
    ErrorCode::OutOfOrderSequenceNumber,
    ErrorCode::UnknownProducerId,
    ErrorCode::InvalidTxnState,
    ErrorCode::TransactionalIdNotFound,
    ErrorCode::InvalidRecord,
];

/// Repeats a request until it succeeds. A macro, because the compiler cannot prove that a future is `Send` if it
/// contains a function that is called more than once.
macro_rules! insist {
    ($ledger:expr, $client:expr, $role:expr, $request:expr) => {
        loop {
            let answer = $ledger.finder.ask($client, $role, REQUEST_TIMEOUT, $request).await;
            let is_fatal = matches!(&answer, Some(Err(code)) if FATAL.contains(code));
            if is_fatal && $ledger.finder.is_disputed($role).await {
                continue;
            }
            if let Some(value) = $ledger.checked($role, answer) {
                break value;
            }
        }
    };
}

pub(crate) struct Ledger {
    partition: i32,
    network: Arc<SimulatedNetwork>,
    finder: Finder,
    history: Arc<History>,
    /// The latest committed value of each key.
    latest: Mutex<BTreeMap<String, String>>,
    /// Whether the producer has its id. A request for one that is delivered late would replace the producer.
    has_begun: AtomicBool,
    is_about_to_abort: AtomicBool,
    is_over: AtomicBool,
    has_ended: AtomicBool,
}

impl Ledger {
    pub(crate) fn new(
        seed: u64,
        nodes: u8,
        network: &Arc<SimulatedNetwork>,
        history: &Arc<History>,
        partition: i32,
    ) -> Arc<Self> {
        let finder = Finder::new(
            seed ^ (0x1ed9 + u64::from(partition.unsigned_abs())),
            nodes,
            network,
        );

        Arc::new(Self {
            partition,
            network: Arc::clone(network),
            finder,
            history: Arc::clone(history),
            latest: Mutex::default(),
            has_begun: AtomicBool::new(false),
            is_about_to_abort: AtomicBool::new(false),
            is_over: AtomicBool::new(false),
            has_ended: AtomicBool::new(false),
        })
    }

    fn id(&self) -> String {
        format!("{LEDGER}-{}", self.partition)
    }

    /// Notes a record of the old log, and returns its key and value.
    pub(crate) fn old_record(&self, offset: i64) -> (String, String) {
        let key = format!("old-{offset}");
        let value = format!("committed old-{offset}");
        self.latest.lock().insert(key.clone(), value.clone());

        let batch = [Content::Data(key.clone(), Some(value.clone()))];
        self.history.model((LEDGER, self.partition), |model| {
            model.note_acknowledged(offset, batch, Origin::default())
        });

        (key, value)
    }

    /// Whether the replicas have the records of a transaction whose abort has not been confirmed yet.
    pub(crate) fn is_about_to_abort(&self) -> bool {
        self.is_about_to_abort.load(Ordering::Relaxed)
    }

    /// Lets the producer finish its transaction.
    pub(crate) fn end(&self) {
        self.is_over.store(true, Ordering::Relaxed);
    }

    pub(crate) fn has_begun(&self) -> bool {
        self.has_begun.load(Ordering::Relaxed)
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Relaxed)
    }

    /// Returns the value of a successful answer. Panics if the answer says that the producer was replaced.
    fn checked<T>(&self, role: Role<'_>, answer: Option<Result<T, ErrorCode>>) -> Option<T> {
        tracing::debug!(producer = self.id(), ?role, answer = ?answer.as_ref().map(|answer| answer.as_ref().map(drop)));

        match answer? {
            Ok(value) => Some(value),
            Err(code) => {
                assert!(
                    !FATAL.contains(&code),
                    "the producer of {LEDGER}-{} got {code:?} for a request to {role:?}, but nobody has replaced it",
                    self.partition
                );

                None
            }
        }
    }

    /// Makes the coordinator store the transactional id of the present.
    pub(crate) async fn register(&self) {
        self.begin(&self.id()).await;
    }

    async fn begin(&self, id: &str) -> Producer {
        let versions = if self.partition % 2 == 0 {
            Versions::NEWEST
        } else {
            Versions::LIBRDKAFKA
        };

        insist!(
            self,
            &mut None,
            Role::TransactionCoordinator(id),
            async |client: &mut Client| { Producer::begin(client, id, versions).await }
        )
    }

    /// Writes transactions until [`Self::end`], with a clock that is `ago_ms` before the present.
    pub(crate) fn produce(self: &Arc<Self>, ago_ms: i64) -> impl Future<Output = ()> + use<> {
        [&self.has_begun, &self.is_over, &self.has_ended]
            .iter()
            .for_each(|it| it.store(false, Ordering::Relaxed));
        Arc::clone(self).write_transactions(ago_ms)
    }

    /// A random record. `unique` tells it from all others.
    fn record(&self, kind: &str, unique: &str) -> (String, Option<String>) {
        let randomness = &self.finder.randomness;
        let latest = self.latest.lock();
        let key = match randomness.below(4) {
            0 if !latest.is_empty() => {
                let at = usize::try_from(randomness.below(latest.len() as u64)).unwrap();
                return (latest.keys().nth(at).unwrap().clone(), None);
            }
            1 => format!("once-{unique}"),
            _ => format!("key-{}", randomness.below(KEYS)),
        };

        (key.clone(), Some(format!("{kind} {key} {unique}")))
    }

    async fn write_transactions(self: Arc<Self>, ago_ms: i64) {
        let id = if ago_ms == 0 {
            self.id()
        } else {
            format!("{}-{ago_ms}", self.id())
        };

        let randomness = &self.finder.randomness;
        let mut coordinator = None;
        let mut leader = None;
        let coordinated = Role::TransactionCoordinator(&id);
        let mut producer = self.begin(&id).await;
        producer.timestamp_ms -= ago_ms;
        self.has_begun.store(true, Ordering::Relaxed);

        for number in 0.. {
            if self.is_over.load(Ordering::Relaxed) {
                break;
            }

            let is_committed = randomness.below(4) > 0;
            let kind = if is_committed { "committed" } else { ABORTED };
            let mut written = BTreeMap::new();
            insist!(
                self,
                &mut coordinator,
                coordinated,
                async |client: &mut Client| { producer.add(client, LEDGER, self.partition).await }
            );

            for batch in 0..=randomness.below(BATCHES_MAX) {
                let records: Vec<_> = (0..=randomness.below(RECORDS_MAX))
                    .map(|record| {
                        self.record(kind, &format!("{}.{number}.{batch}.{record}", producer.id))
                    })
                    .collect();

                let role = Role::Leader(LEDGER, self.partition);
                let first = insist!(self, &mut leader, role, async |client: &mut Client| {
                    producer
                        .produce_records(client, LEDGER, self.partition, &records)
                        .await
                });
                self.history.model((LEDGER, self.partition), |model| {
                    let origin = Origin {
                        timestamp: None,
                        transaction: Some((producer.id, producer.epoch)),
                    };
                    let batch = records
                        .iter()
                        .cloned()
                        .map(|(key, value)| Content::Data(key, value));
                    model.note_acknowledged(first, batch, origin);

                    (first..)
                        .take(records.len())
                        .for_each(|offset| model.note_outcome(offset, is_committed));
                });

                written.extend(records);
            }

            self.is_about_to_abort
                .store(!is_committed, Ordering::Relaxed);
            insist!(
                self,
                &mut coordinator,
                coordinated,
                async |client: &mut Client| { producer.end(client, is_committed).await }
            );

            self.is_about_to_abort.store(false, Ordering::Relaxed);

            if is_committed {
                apply(&mut self.latest.lock(), written);
            }

            sleep(Duration::from_millis(randomness.below(PAUSE_MAX_MS))).await;
        }

        self.has_ended.store(true, Ordering::Relaxed);
    }

    /// Compares the committed view of each replica with the latest values. Must be called when all nodes work and the
    /// producer has ended.
    pub(crate) async fn check(&self) {
        let partition = self.partition;
        let role = Role::Leader(LEDGER, self.partition);
        let metadata = self.finder.any().await.unwrap().metadata().await.unwrap();
        let topic = metadata
            .topics
            .iter()
            .find(|topic| topic.name.as_deref() == Some(LEDGER))
            .unwrap();
        let placed = topic
            .partitions
            .iter()
            .find(|placed| placed.partition_index == partition)
            .unwrap();

        for &node in &placed.isr_nodes {
            let mut replica = connect(&self.network, u8::try_from(node).unwrap())
                .await
                .unwrap();
            let mut before = None;

            // The last markers may be on their way, and compaction may overtake a reader. The caller limits the time.
            let values = loop {
                let end = insist!(self, &mut None, role, async |client: &mut Client| {
                    client.latest_offset(LEDGER, partition, -1).await
                });
                let read = replica.read_committed(LEDGER, partition, 0).await.unwrap();
                let values = read
                    .ok()
                    .filter(|read| read.last_stable_offset >= end)
                    .map(|read| read.values);
                match values {
                    Some(values) if before.as_ref() == Some(&values) => break values,
                    other => before = other,
                }

                sleep(RETRY).await;
            };

            let aborted: Vec<_> = values
                .iter()
                .filter(|value| value.starts_with(ABORTED))
                .collect();
            assert!(
                aborted.is_empty(),
                "{LEDGER}-{partition}: node {node} serves {aborted:?} as committed"
            );

            let record = |value: String| {
                (
                    value.split(' ').nth(1).unwrap().to_owned(),
                    Some(value).filter(|value| !value.starts_with("deleted")),
                )
            };

            let mut view = BTreeMap::new();
            apply(&mut view, values.into_iter().map(record));
            assert_eq!(
                view,
                *self.latest.lock(),
                "{LEDGER}-{partition}: the view of node {node} differs from that of the producer"
            );
        }
    }
}

fn apply(
    view: &mut BTreeMap<String, String>,
    records: impl IntoIterator<Item = (String, Option<String>)>,
) {
    for (key, value) in records {
        match value {
            Some(value) => view.insert(key, value),
            None => view.remove(&key),
        };
    }
}
