//! Sends records to one topic, in batches. An idempotent producer writes each once and in order.
//!
//! Records wait in batches for their `partition`, which also decides about retries. `sender` keeps several requests
//! under way to each leader. Nothing runs in the background: the producer works while its caller awaits
//! [`Producer::advance`] or [`Producer::flush`].

mod key_hash;
mod partition;
mod sender;
mod settings;
mod single_record;
#[cfg(test)]
mod tests;
mod transaction;

use std::collections::BTreeMap;

use bytes::Bytes;
use dohle_model::{BrokerId, PartitionIndex, ProducerEpoch, ProducerId, Uuid};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::metadata_request::MetadataRequestTopic;
use dohle_protocol::messages::{
    InitProducerIdRequest, InitProducerIdResponse, MetadataRequest, MetadataResponse,
};
use dohle_protocol::record_batch::BatchHeader;
use dohle_seams::live::LiveRandomness;
use dohle_seams::{Backoff, RandomnessExt};
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use crate::catalog::ClientKind;
use crate::cluster::{Cluster, CoordinatorKind, Route};
use crate::errors::ClientError;
use crate::leaders::no_leader;
use crate::properties::{Properties, PropertyError};
use key_hash::partition_of;
use partition::{Partition, ProducerIdAndEpoch};
use sender::Channel;
use settings::{Partitioner, Settings};
pub(crate) use single_record::produce_batch;
pub use single_record::{ProduceError, RecordMetadata, produce_record};

/// The most that the length, attributes, timestamp and offset of a record take.
const RECORD_OVERHEAD_BYTES_MAX: usize = 21;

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
    /// An estimate of the record's size in a batch.
    fn size_bytes(&self) -> usize {
        let of = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        let headers: usize = self
            .headers
            .iter()
            .map(|(name, value)| name.len() + of(value) + 10)
            .sum();
        of(&self.key) + of(&self.value) + headers + 10
    }

    /// The largest size of a batch with only this record. The Java producer compares the same figure with its limits.
    fn serialized_bytes(&self) -> usize {
        let varint = |number: usize| (2 * number).max(1).ilog2() as usize / 7 + 1;
        let sized = |size: usize| varint(size) + size;
        let of = |bytes: &Option<Bytes>| sized(bytes.as_ref().map_or(0, Bytes::len));
        let headers: usize = self
            .headers
            .iter()
            .map(|(name, value)| sized(name.len()) + of(value))
            .sum();
        let fields = of(&self.key) + of(&self.value) + varint(self.headers.len()) + headers;
        BatchHeader::SIZE_BYTES + RECORD_OVERHEAD_BYTES_MAX + fields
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

/// A producer for one topic.
pub struct Producer {
    cluster: Cluster,
    topic: String,
    topic_id: Uuid,
    settings: Settings,
    /// The id and the epoch of the producer. `None` unless the producer is idempotent.
    producer: Option<ProducerIdAndEpoch>,
    transactional_id: Option<String>,
    channels: BTreeMap<BrokerId, Channel>,
    /// The size of all records without an outcome.
    buffered_bytes: usize,
    delivered: Vec<Delivery>,
    partitions: BTreeMap<PartitionIndex, Partition>,
    /// The number of partitions in the last metadata. A topic that was created again may have fewer than before.
    partition_count: i32,
    /// The partition that receives records without a key until its batch is full or sent.
    current: PartitionIndex,
    /// The request for metadata that is under way.
    lookup: Option<BoxFuture<'static, Result<MetadataResponse, ClientError>>>,
    /// When the last request for metadata has ended.
    refreshed: Instant,
    /// When the next request for metadata begins because a leader is missing, and the delay before it.
    retry_due: Option<Instant>,
    backoff: Backoff,
}

impl Producer {
    /// Prepares to send records to a topic. Brokers create it if they are configured to. `report` receives warnings.
    ///
    /// # Errors
    /// If a property is invalid or not supported.
    pub fn new(
        properties: &Properties,
        client_id: &str,
        topic: &str,
        report: fn(&str),
    ) -> Result<Self, PropertyError> {
        let cluster = Cluster::of_kind(ClientKind::Producer, properties, client_id, report)?;
        let settings = Settings::of(properties, report)?;
        let backoff = Backoff::new(settings.backoff, settings.backoff_max);
        Ok(Self {
            cluster,
            topic: topic.to_owned(),
            topic_id: Uuid::ZERO,
            settings,
            producer: None,
            transactional_id: properties.get("transactional.id").map(str::to_owned),
            channels: BTreeMap::new(),
            buffered_bytes: 0,
            delivered: Vec::new(),
            partitions: BTreeMap::new(),
            partition_count: 0,
            current: PartitionIndex(0),
            lookup: None,
            refreshed: Instant::now(),
            retry_due: None,
            backoff,
        })
    }

    /// Finds the topic, and waits until it has partitions.
    ///
    /// # Errors
    /// If the topic's name is invalid, it does not exist and is not created, or no broker answers within
    /// `max.block.ms`.
    pub async fn connect(&mut self) -> Result<(), ClientError> {
        let cluster = self
            .cluster
            .operation_within("metadata", self.settings.max_block);
        while let Err(error) = fetch_metadata(cluster.clone(), self.topic.clone())
            .await
            .and_then(|it| self.update(it))
        {
            if !error.is_transient() {
                return Err(error);
            }

            let late = |_| {
                ClientError::TimedOut(format!(
                    "Topic {} not present in metadata: {error}",
                    self.topic
                ))
            };

            cluster.wait_after(&error).await.map_err(late)?;
        }

        self.refreshed = Instant::now();

        if self.settings.partitioner != Partitioner::RoundRobin {
            // Otherwise producers that send one batch each would all fill the same partition.
            let index = LiveRandomness.below(self.partition_count.unsigned_abs().into());
            self.current = PartitionIndex(i32::try_from(index).unwrap_or(0));
        }

        if self.settings.is_idempotent && self.producer.is_none() {
            self.producer = Some(self.init_producer_id().await?);
        }

        Ok(())
    }

    /// Takes the partitions and their leaders from metadata.
    fn update(&mut self, metadata: MetadataResponse) -> Result<(), ClientError> {
        self.cluster.remember_brokers(&metadata);

        let Some(topic) = metadata.topics.into_iter().next() else {
            return Err(ClientError::refused(
                ErrorCode::UnknownTopicOrPartition.code(),
                None,
            ));
        };

        ClientError::check_topic(topic.error_code, &self.topic)?;

        if topic.partitions.is_empty() {
            return Err(no_leader());
        }

        self.topic_id = topic.topic_id;
        self.partition_count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
        self.partitions
            .values_mut()
            .for_each(|partition| partition.leader = None);

        for described in topic.partitions {
            let partition = self.partition(PartitionIndex(described.partition_index));
            match described.leader_id {
                leader @ 0.. => partition.leader = Some(BrokerId(leader)),
                _ => partition.last_error = Some(no_leader()),
            }
        }

        Ok(())
    }

    fn partition(&mut self, index: PartitionIndex) -> &mut Partition {
        self.partitions.entry(index).or_default()
    }

    /// Gets a producer id, with which brokers recognize retries.
    fn init_producer_id(
        &self,
    ) -> impl Future<Output = Result<ProducerIdAndEpoch, ClientError>> + use<> {
        let cluster = self
            .cluster
            .operation_within("initProducerId", self.settings.max_block);
        let request = InitProducerIdRequest {
            transactional_id: self.transactional_id.clone(),
            transaction_timeout_ms: self.settings.transaction_timeout_ms,
            ..Default::default()
        };

        async move {
            let check =
                |answer: &InitProducerIdResponse| ClientError::check(answer.error_code, None);
            let answer = match &request.transactional_id {
                Some(id) => {
                    cluster
                        .ask_coordinator(
                            (CoordinatorKind::Transaction, id),
                            i16::MAX,
                            &request,
                            check,
                        )
                        .await?
                        .1
                }
                None => cluster.ask(Route::Any, &request, check).await?,
            };

            Ok((
                ProducerId(answer.producer_id),
                ProducerEpoch(answer.producer_epoch),
            ))
        }
    }

    /// Adds a record to a batch of its partition. Returns whether [`advance`](Self::advance) should be called now: a
    /// batch has become full, or the record is too large and has its outcome already.
    ///
    /// # Panics
    /// Before [`connect`](Self::connect) has succeeded.
    pub fn add(&mut self, record: ProducerRecord) -> bool {
        assert!(!self.partitions.is_empty(), "the producer is connected");

        if let Err(error) = self.settings.check_size(record.serialized_bytes()) {
            self.delivered.push(Delivery {
                records: vec![record],
                outcome: Err(error),
            });
            return true;
        }

        let size_bytes = record.size_bytes();
        let batch_bytes = self.settings.batch_bytes;
        let index = self.choose_partition(record.key.as_deref());
        self.buffered_bytes += size_bytes;

        let is_full = self
            .partition(index)
            .add(index, record, size_bytes, batch_bytes);
        if is_full {
            self.pass_on(index);
        }

        is_full
    }

    fn choose_partition(&mut self, key: Option<&[u8]>) -> PartitionIndex {
        if let (Partitioner::ByKey, Some(key)) = (self.settings.partitioner, key) {
            return PartitionIndex(partition_of(key, self.partition_count));
        }

        if !self
            .partitions
            .get(&self.current)
            .is_some_and(Partition::is_available)
        {
            self.current = self.next_available();
        }

        let index = self.current;

        if self.settings.partitioner == Partitioner::RoundRobin {
            self.current = self.next_available();
        }

        index
    }

    /// Lets the next partition receive the records without a key, so that all get their share.
    fn pass_on(&mut self, index: PartitionIndex) {
        if index == self.current && self.settings.partitioner != Partitioner::RoundRobin {
            self.current = self.next_available();
        }
    }

    fn next_available(&self) -> PartitionIndex {
        let mut later = self
            .partitions
            .range(PartitionIndex(self.current.0 + 1)..)
            .chain(&self.partitions);
        let next = later.find(|(_, partition)| partition.is_available());

        next.map_or(
            PartitionIndex(self.current.0 % self.partition_count),
            |(next, _)| *next,
        )
    }

    /// Whether the records without an outcome take `buffer.memory`. The caller should wait for some before it adds
    /// more.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.buffered_bytes >= self.settings.buffer_bytes.max(1)
    }

    /// Whether the caller has received the outcomes of all records.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.buffered_bytes == 0 && self.delivered.is_empty()
    }

    /// Sends everything that waits, and returns the outcomes of all records.
    pub async fn flush(&mut self) -> Vec<Delivery> {
        let mut delivered = Vec::new();
        while !self.is_idle() {
            delivered.extend(self.advance(None).await);
        }
        delivered
    }
}

/// Asks for the metadata of a topic, which brokers may create for it.
async fn fetch_metadata(cluster: Cluster, topic: String) -> Result<MetadataResponse, ClientError> {
    let asked = MetadataRequestTopic {
        name: Some(topic),
        ..Default::default()
    };
    let request = MetadataRequest {
        topics: Some(vec![asked]),
        allow_auto_topic_creation: true,
        ..Default::default()
    };
    cluster.call(Route::Any, &request).await
}
