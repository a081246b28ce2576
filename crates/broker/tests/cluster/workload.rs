//! Clients that produce and consume while nodes fail, and report what they observe to the [`History`].

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dohle_network::simulated::SimulatedNetwork;
use dohle_protocol::ErrorCode;
use dohle_protocol::compression::Compression;
use dohle_protocol::record_batch::BatchBuilder;
use dohle_seams::RandomnessExt;
use dohle_seams::simulated::SeededRandomness;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::aging::{FIRST_SEQUENCE, LOG_END, old_offsets};
use crate::client::Client;
use crate::finding::FINDING_MAX;
use crate::history::History;
use crate::model::Origin;
use crate::site::records::Content;
use crate::transactions::Copier;
use crate::world::connect;

pub(crate) const TOPIC: &str = "orders";
pub(crate) const PARTITIONS: i32 = 3;
/// How long clients wait for a response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY: Duration = Duration::from_millis(20);
/// The maximum time between two requests of a client.
const PAUSE_MAX_MS: u64 = 120;
/// One in so many fetches starts again at the beginning of the partition.
const REREAD: u64 = 30;

/// A connection to the leader of a partition.
struct Leader {
    client: Client,
    leader_epoch: i32,
}

/// The state that all clients share.
pub(crate) struct Workload {
    network: Arc<SimulatedNetwork>,
    nodes: u8,
    is_aged: bool,
    history: Arc<History>,
    randomness: SeededRandomness,
    started: Instant,
    /// When a producer of each partition last succeeded.
    appends: Mutex<BTreeMap<i32, Instant>>,
    is_over: AtomicBool,
}

impl Workload {
    pub(crate) fn new(
        seed: u64,
        nodes: u8,
        network: Arc<SimulatedNetwork>,
        history: Arc<History>,
        is_aged: bool,
    ) -> Arc<Self> {
        if is_aged {
            for partition in 0..PARTITIONS {
                history.model((TOPIC, partition), |model| {
                    for offset in old_offsets() {
                        model.note_sent(&offset.to_string());
                        model.note_acknowledged(
                            offset,
                            [Content::keyless(&offset.to_string())],
                            Origin::default(),
                        );
                    }
                });
            }
        }

        Arc::new(Self {
            network,
            nodes,
            is_aged,
            history,
            randomness: SeededRandomness::new(!seed),
            started: Instant::now(),
            appends: Mutex::default(),
            is_over: AtomicBool::new(false),
        })
    }

    /// The offsets at which a partition has values, or will have them.
    fn offsets_from(&self, position: i64) -> impl Iterator<Item = i64> + use<> {
        let old_end = if self.is_aged { LOG_END } else { 0 };
        old_offsets()
            .filter(move |offset| (position..old_end).contains(offset))
            .chain(position.max(old_end)..)
    }

    /// Copies a partition in transactions.
    pub(crate) fn copier(&self, partition: i32) -> Copier {
        Copier {
            network: Arc::clone(&self.network),
            nodes: self.nodes,
            history: Arc::clone(&self.history),
            randomness: SeededRandomness::new(self.randomness.below(u64::MAX)),
            input: TOPIC,
            partition,
        }
    }

    /// Lets all clients finish their current request.
    pub(crate) fn end(&self) {
        self.is_over.store(true, Ordering::Relaxed);
    }

    /// The partitions that have taken no record since a time.
    pub(crate) fn silent_since(&self, since: Instant) -> Vec<i32> {
        let appends = self.appends.lock();
        (0..PARTITIONS)
            .filter(|partition| appends.get(partition).is_none_or(|at| *at < since))
            .collect()
    }

    fn acknowledged(&self, partition: i32, offset: i64, value: &str) {
        self.appends.lock().insert(partition, Instant::now());
        let batch = [Content::keyless(value)];
        self.history.model((TOPIC, partition), |model| {
            model.note_acknowledged(offset, batch, Origin::default())
        });
    }

    fn goes_on(&self) -> bool {
        !self.is_over.load(Ordering::Relaxed)
    }

    fn note(&self, event: impl std::fmt::Display) {
        self.history.note(self.started.elapsed(), event);
    }

    async fn pause(&self) {
        sleep(Duration::from_millis(self.randomness.below(PAUSE_MAX_MS))).await;
    }

    /// Connects to the leader of a partition, as a random node names it.
    async fn find_leader(&self, partition: i32) -> io::Result<Leader> {
        let node = 1 + u8::try_from(self.randomness.below(self.nodes.into())).unwrap();
        let metadata = connect(&self.network, node).await?.metadata().await?;
        let topic = metadata
            .topics
            .iter()
            .find(|topic| topic.name.as_deref() == Some(TOPIC));
        let partitions = topic.into_iter().flat_map(|topic| &topic.partitions);
        let found = partitions
            .into_iter()
            .find(|found| found.partition_index == partition);
        let found = found
            .filter(|found| found.leader_id > 0)
            .ok_or(io::ErrorKind::NotFound)?;

        let client = connect(&self.network, u8::try_from(found.leader_id).unwrap()).await?;
        Ok(Leader {
            client,
            leader_epoch: found.leader_epoch,
        })
    }

    /// Sends a request to the leader of a partition. Returns `None` if there was no response in time; `leader` is then
    /// looked up again by the next request.
    async fn ask<T>(
        &self,
        leader: &mut Option<Leader>,
        partition: i32,
        request: impl AsyncFnOnce(&mut Leader) -> io::Result<Result<T, i16>>,
    ) -> Option<Result<T, i16>> {
        let asked = async {
            let mut connected = match leader.take() {
                Some(leader) => leader,
                None => timeout(FINDING_MAX, self.find_leader(partition)).await??,
            };
            let answer = request(&mut connected).await?;
            if answer.is_ok() {
                *leader = Some(connected);
            }

            Ok::<_, io::Error>(answer)
        };

        let answer = timeout(REQUEST_TIMEOUT, asked).await;
        if !matches!(answer, Ok(Ok(Ok(_)))) {
            sleep(RETRY).await;
        }

        answer.ok()?.ok()
    }

    /// Produces values one after the other. Never sends a value twice.
    pub(crate) async fn produce(self: Arc<Self>, partition: i32) {
        let mut leader = None;
        let mut last = -1;
        for number in 0.. {
            if !self.goes_on() {
                return;
            }

            let value = format!("plain-{partition}-{number}");
            self.history
                .model((TOPIC, partition), |model| model.note_sent(&value));

            let values = [value];
            let answer = self
                .ask(&mut leader, partition, async |leader| {
                    leader.client.produce(TOPIC, partition, &values).await
                })
                .await;
            self.note(format_args!("{} {answer:?}", values[0]));

            if let Some(Ok(offset)) = answer {
                self.acknowledged(partition, offset, &values[0]);
                assert!(
                    offset > last,
                    "{} is at offset {offset}, but the value before it at {last}",
                    values[0]
                );

                last = offset;
            }

            self.pause().await;
        }
    }

    /// Produces values one after the other as an idempotent producer, and retries each until it is acknowledged.
    pub(crate) async fn produce_idempotently(self: Arc<Self>, partition: i32) {
        let mut leader = None;
        let mut last = -1;

        let producer_id = loop {
            let asked = self
                .ask(&mut leader, partition, async |leader| {
                    leader.client.init_producer_id().await
                })
                .await;

            match asked {
                Some(Ok(producer_id)) => break producer_id,
                Some(Err(code)) => {
                    assert_ne!(code, ErrorCode::InvalidRequest.code(), "the test's mistake")
                }
                None => {}
            }
        };

        // Clients ignore leaders that are older than one that they know.
        let mut newest_epoch = 0;
        let first_sequence = if self.is_aged { FIRST_SEQUENCE } else { 0 };
        for sequence in (first_sequence..=i32::MAX).chain(0..) {
            if !self.goes_on() {
                return;
            }

            let value = format!("idempotent-{partition}-{sequence}");
            self.history
                .model((TOPIC, partition), |model| model.note_sent(&value));

            let mut batch = BatchBuilder::new(Compression::None).producer(producer_id, 0, sequence);
            batch.record(1_767_225_600_000, None, Some(value.as_bytes()), &[]);

            let batch = batch.build();
            let offset = loop {
                let batch = batch.clone();
                let produce = async |leader: &mut Leader| {
                    if leader.leader_epoch < newest_epoch {
                        return Err(io::ErrorKind::NotFound.into());
                    }
                    newest_epoch = leader.leader_epoch;
                    leader.client.produce_batch(TOPIC, partition, batch).await
                };

                let answer = self.ask(&mut leader, partition, produce).await;
                self.note(format_args!("{value} {answer:?}"));

                match answer {
                    Some(Ok(offset)) => break offset,
                    Some(Err(code)) => assert!(
                        code != ErrorCode::OutOfOrderSequenceNumber.code()
                            && code != ErrorCode::UnknownProducerId.code(),
                        "partition {partition}: the producer's last acknowledged value, at offset {last}, was forgotten"
                    ),
                    None => {}
                }

                if !self.goes_on() {
                    return;
                }
            };

            self.acknowledged(partition, offset, &value);
            assert!(
                offset > last,
                "{value} is at offset {offset}, but the value before it at {last}"
            );

            last = offset;
            self.pause().await;
        }
    }

    /// Reads a partition again and again, and observes its high watermark.
    pub(crate) async fn consume(self: Arc<Self>, partition: i32) {
        let mut leader = None;
        let mut position = 0;

        // The highest end that a leader named, and the leader's epoch.
        let mut latest = (0, 0);
        while self.goes_on() {
            if self.randomness.below(REREAD) == 0 {
                position = 0;
            }

            let answer = self
                .ask(&mut leader, partition, async |leader| {
                    let end = leader
                        .client
                        .latest_offset(TOPIC, partition, leader.leader_epoch)
                        .await?;
                    let Ok(end) = end else {
                        return Ok(end.map(|_| unreachable!()));
                    };

                    let fetched = leader
                        .client
                        .fetch(TOPIC, partition, position, leader.leader_epoch)
                        .await?;
                    Ok(Ok((leader.leader_epoch, end, fetched)))
                })
                .await;

            if let Some(Ok((leader_epoch, end, fetched))) = answer {
                // A leader that was replaced may not know it yet. It names an old end, which is not an error.
                if leader_epoch >= latest.0 {
                    assert!(
                        end >= latest.1,
                        "partition {partition}: the end went back from {latest:?} to {:?}",
                        (leader_epoch, end)
                    );

                    latest = (leader_epoch, end);
                }

                let code = fetched.error_code;
                assert!(
                    code != ErrorCode::OffsetOutOfRange.code() || leader_epoch < latest.0,
                    "partition {partition}: the committed offset {position} is out of range in epoch {leader_epoch}"
                );

                for (expected, (offset, value)) in self.offsets_from(position).zip(&fetched.values)
                {
                    assert_eq!(
                        *offset, expected,
                        "partition {partition}: consumers miss a record"
                    );

                    self.history.model((TOPIC, partition), |model| {
                        model.note_read(*offset, &Content::keyless(value))
                    });
                }

                position = fetched.next_offset;

                if code != ErrorCode::None.code() {
                    leader = None;
                }

                self.note(format_args!(
                    "consumer {partition}: epoch {leader_epoch} end {end} at {position} {code}"
                ));
            }

            self.pause().await;
        }
    }
}
