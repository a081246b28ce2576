//! Sends records to one topic, in batches. An idempotent producer writes each once and in order.
//!
//! Records wait in batches for their partition. `pipeline` keeps several requests under way to each leader. After an error,
//! `repetition` sends the failed batches one at a time before any later one leaves. Nothing runs in the background: the producer
//! works while its caller awaits [`Producer::advance`] or [`Producer::flush`].

mod key_hash;
mod pipeline;
mod repetition;
mod settings;
mod transaction;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use dohle_model::Uuid;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::metadata_request::MetadataRequestTopic;
use dohle_protocol::messages::{InitProducerIdRequest, InitProducerIdResponse, MetadataRequest};
use dohle_seams::RandomnessExt;
use dohle_seams::live::LiveRandomness;
use tokio::time::Instant;

use crate::cluster::{Cluster, CoordinatorKind, Route};
use crate::errors::ClientError;
use crate::properties::{Properties, PropertyError};
use key_hash::murmur2;
use pipeline::Link;
use settings::{IGNORED, Partitioner, Settings};

/// The longest time for which records wait while old metadata is renewed.
const REFRESH_MAX: Duration = Duration::from_secs(1);

/// A record to be sent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProducerRecord {
    /// The key, which chooses the partition.
    pub key: Option<Bytes>,
    /// The value; `None` deletes the key in a compacted topic.
    pub value: Option<Bytes>,
    /// The headers.
    pub headers: Vec<(String, Option<Bytes>)>,
    /// The time in milliseconds since 1970.
    pub timestamp_ms: i64,
}

impl ProducerRecord {
    fn size_bytes(&self) -> usize {
        let of = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        let headers: usize = self.headers.iter().map(|(name, value)| name.len() + of(value) + 10).sum();
        of(&self.key) + of(&self.value) + headers + 10
    }
}

/// The outcome of the records of one batch.
#[derive(Debug)]
pub struct Delivery {
    /// The records, in order.
    pub records: Vec<ProducerRecord>,
    /// The last error, if the cluster did not accept them.
    pub outcome: Result<(), ClientError>,
}

/// A producer's id and epoch.
type Identity = (i64, i16);

#[derive(Debug)]
struct Batch {
    partition: i32,
    records: Vec<ProducerRecord>,
    size_bytes: usize,
    created: Instant,
    /// The identity and the first sequence number, from the first attempt on. A repetition must have the same.
    stamp: Option<(Identity, i32)>,
}

#[derive(Debug, Default)]
struct Partition {
    leader: i32,
    next_sequence: i32,
    /// Only the last one takes more records.
    waiting: VecDeque<Batch>,
    /// A broker accepts any sequence number from a producer that it does not know, so the second batch must not overtake the first.
    awaits_first_answer: bool,
    is_in_transaction: bool,
}

/// A producer for one topic.
#[derive(Debug)]
pub struct Producer {
    cluster: Cluster,
    topic: String,
    topic_id: Uuid,
    settings: Settings,
    /// `None` unless the producer is idempotent.
    identity: Option<Identity>,
    transactional_id: Option<String>,
    /// The connection to each leader.
    links: BTreeMap<i32, Link>,
    /// The size of all records without an outcome.
    buffered_bytes: usize,
    /// Batches to be sent again, in the order of their first attempts.
    failed: VecDeque<(Batch, ClientError)>,
    delivered: Vec<Delivery>,
    partitions: BTreeMap<i32, Partition>,
    /// Receives records without a key until its batch is full or sent.
    current: i32,
    /// When the partitions were last asked for.
    refreshed: Instant,
}

impl Producer {
    /// Prepares to send records to a topic. Brokers create it if they are configured to.
    ///
    /// # Errors
    /// If a property is invalid or not supported.
    pub fn new(cluster: Cluster, topic: &str, properties: &Properties) -> Result<Self, PropertyError> {
        cluster.warn_of_ignored(properties, &IGNORED);
        Ok(Self {
            cluster,
            topic: topic.to_owned(),
            topic_id: Uuid::ZERO,
            settings: Settings::of(properties)?,
            identity: None,
            transactional_id: properties.get("transactional.id").map(str::to_owned),
            links: BTreeMap::new(),
            buffered_bytes: 0,
            failed: VecDeque::new(),
            delivered: Vec::new(),
            partitions: BTreeMap::new(),
            current: 0,
            refreshed: Instant::now(),
        })
    }

    /// Finds the topic, and waits until it has partitions with leaders.
    ///
    /// # Errors
    /// If the topic's name is invalid, it does not exist and is not created, or no broker answers within `max.block.ms`.
    pub async fn connect(&mut self) -> Result<(), ClientError> {
        self.cluster.begin_within("metadata", self.settings.max_block);
        loop {
            match self.find_leaders().await {
                Ok(()) => break,
                Err(error) if error.is_transient() => {
                    if self.cluster.wait_after(&error).await.is_err() {
                        return Err(ClientError::TimedOut(format!(
                            "Topic {} not present in metadata: {error}",
                            self.topic
                        )));
                    }
                }
                Err(error) => return Err(error),
            }
        }
        if self.settings.partitioner != Partitioner::RoundRobin {
            // Otherwise producers that send one batch each would all fill the same partition.
            self.current = i32::try_from(LiveRandomness.below(self.partitions.len() as u64)).unwrap_or(0);
        }
        if self.settings.is_idempotent && self.identity.is_none() {
            self.identify().await?;
        }
        Ok(())
    }

    /// Looks for new partitions and leaders if `metadata.max.age.ms` has passed. Call it before [`add`](Self::add) after a pause.
    pub async fn refresh(&mut self) {
        // A batch for a new leader could overtake one that is under way to the old one.
        if self.refreshed.elapsed() >= self.settings.metadata_max_age && !self.awaits_answers() {
            self.cluster.begin_within("metadata", REFRESH_MAX);
            // The old metadata serves until a batch fails, which reports the cause.
            let _ = self.find_leaders().await;
        }
    }

    async fn find_leaders(&mut self) -> Result<(), ClientError> {
        self.refreshed = Instant::now();
        let asked = MetadataRequestTopic { name: Some(self.topic.clone()), ..Default::default() };
        let request =
            MetadataRequest { topics: Some(vec![asked]), allow_auto_topic_creation: true, ..Default::default() };
        let metadata = self.cluster.call(Route::Any, &request).await?;
        let Some(topic) = metadata.topics.into_iter().next() else {
            return Err(ClientError::refused(ErrorCode::UnknownTopicOrPartition.code(), None));
        };
        ClientError::check_topic(topic.error_code, &self.topic)?;
        self.topic_id = topic.topic_id;
        for partition in topic.partitions {
            self.partitions.entry(partition.partition_index).or_default().leader = partition.leader_id;
        }
        if self.partitions.is_empty() {
            return Err(ClientError::refused(ErrorCode::LeaderNotAvailable.code(), None));
        }
        Ok(())
    }

    /// Gets an identity, with which brokers recognize repeated batches. Sequences begin anew.
    async fn identify(&mut self) -> Result<(), ClientError> {
        let request = InitProducerIdRequest {
            transactional_id: self.transactional_id.clone(),
            transaction_timeout_ms: self.settings.transaction_timeout_ms,
            ..Default::default()
        };
        let check = |answer: &InitProducerIdResponse| ClientError::check(answer.error_code, None);
        let answer = match &self.transactional_id {
            Some(id) => {
                self.cluster.ask_coordinator((CoordinatorKind::Transaction, id), i16::MAX, &request, check).await?.1
            }
            None => self.cluster.ask(Route::Any, &request, check).await?,
        };
        self.identity = Some((answer.producer_id, answer.producer_epoch));
        self.partitions.values_mut().for_each(|partition| partition.next_sequence = 0);
        Ok(())
    }

    /// Adds a record to a batch of its partition. Returns whether a batch has become full, and should be sent.
    ///
    /// # Panics
    /// Before [`connect`](Self::connect) has succeeded.
    pub fn add(&mut self, record: ProducerRecord) -> bool {
        assert!(!self.partitions.is_empty(), "the producer is connected");
        let (size_bytes, batch_bytes) = (record.size_bytes(), self.settings.batch_bytes);
        let index = self.choose_partition(record.key.as_deref());
        self.buffered_bytes += size_bytes;
        let waiting = &mut self.partitions.entry(index).or_default().waiting;
        let overflows = waiting.back().is_some_and(|last| last.size_bytes + size_bytes > batch_bytes);
        let was_open = waiting.back().is_some_and(|last| last.size_bytes < batch_bytes);
        if overflows || waiting.is_empty() {
            let created = Instant::now();
            waiting.push_back(Batch { partition: index, records: Vec::new(), size_bytes: 0, created, stamp: None });
        }
        let batch = waiting.back_mut().expect("there is one now");
        batch.size_bytes += size_bytes;
        batch.records.push(record);
        let is_full = overflows && was_open || batch.size_bytes >= batch_bytes;
        if is_full {
            self.pass_on(index);
        }
        is_full
    }

    fn choose_partition(&mut self, key: Option<&[u8]>) -> i32 {
        if let (Partitioner::ByKey, Some(key)) = (self.settings.partitioner, key) {
            let count = u32::try_from(self.partitions.len()).unwrap_or(1);
            return i32::try_from((murmur2(key) & 0x7fff_ffff) % count).unwrap_or(0);
        }
        if self.partitions.get(&self.current).is_none_or(|partition| partition.leader < 0) {
            self.current = self.next_with_leader();
        }
        let index = self.current;
        if self.settings.partitioner == Partitioner::RoundRobin {
            self.current = self.next_with_leader();
        }
        index
    }

    /// Lets the next partition receive the records without a key, so that all get their share.
    fn pass_on(&mut self, index: i32) {
        if index == self.current && self.settings.partitioner != Partitioner::RoundRobin {
            self.current = self.next_with_leader();
        }
    }

    fn next_with_leader(&self) -> i32 {
        let mut later = self.partitions.range(self.current + 1..).chain(&self.partitions);
        later.find(|(_, partition)| partition.leader >= 0).map_or(self.current, |(next, _)| *next)
    }

    /// Whether the records without an outcome take `buffer.memory`. The caller should wait for some before it adds more.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.buffered_bytes >= self.settings.buffer_bytes.max(1)
    }

    /// Whether all records have their outcome.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.buffered_bytes == 0
    }

    /// Sends everything that waits, and returns the outcomes of all records.
    pub async fn flush(&mut self) -> Vec<Delivery> {
        let mut delivered = Vec::new();
        while !self.is_idle() {
            delivered.extend(self.advance(None).await);
        }
        delivered
    }

    /// Gives a batch the next sequence numbers of its partition.
    fn stamp(&mut self, batch: &mut Batch) {
        let Some(identity) = self.identity else { return };
        let partition = self.partitions.entry(batch.partition).or_default();
        batch.stamp = Some((identity, partition.next_sequence));
        partition.awaits_first_answer = partition.next_sequence == 0;
        partition.next_sequence = sequence_after(partition.next_sequence, batch.records.len());
    }

    fn complete(&mut self, batch: Batch, outcome: Result<(), ClientError>) {
        self.buffered_bytes -= batch.size_bytes;
        self.partitions.entry(batch.partition).or_default().awaits_first_answer = false;
        self.delivered.push(Delivery { records: batch.records, outcome });
    }
}

/// Sequence numbers begin again at 0 after the largest.
fn sequence_after(first: i32, count: usize) -> i32 {
    first.wrapping_add(i32::try_from(count).unwrap_or(i32::MAX)) & i32::MAX
}
