//! Reads the batches of one topic at any offsets, for callers that browse it and do not consume it.
//!
//! It joins no group, creates no topic, and has no task of its own. Batches stay compressed, so that the caller decides
//! how much memory they may take.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use dohle_model::Uuid;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use dohle_protocol::messages::fetch_response::PartitionData;
use dohle_protocol::messages::{FetchRequest, ListOffsetsRequest};
use dohle_protocol::record_batch::BatchHeader;
use futures_util::future::join_all;

use super::PartitionName;
use super::batches::AbortedTransactions;
use crate::cluster::{Cluster, Route};
use crate::errors::ClientError;
use crate::leaders::{ask_leaders, no_leader, unanswered};
use crate::offsets::{self, EARLIEST, EARLIEST_LOCAL, LATEST};
use crate::scatter::{Results, results_for};

/// The limit on the batches of all partitions in one response.
const RESPONSE_BYTES_MAX: usize = 16 << 20;

/// Which records of transactions a broker returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum IsolationLevel {
    /// All records up to the high watermark, without the outcomes of their transactions.
    ReadUncommitted = 0,
    /// The records before the last stable offset, with the outcomes.
    ReadCommitted = 1,
}

/// How the transaction of a batch has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionOutcome {
    /// The transaction was committed.
    Committed,
    /// The transaction was aborted.
    Aborted,
    /// The batch was read with [`IsolationLevel::ReadUncommitted`], and the transaction may still be open.
    Unknown,
}

/// Where to read in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchPosition {
    /// The index of the partition.
    pub partition: i32,
    /// The first batch is the one with this offset, or the next one if compaction has removed it.
    pub offset: i64,
    /// The limit on the size of the batches. Only the first batch of a response may exceed it.
    pub size_bytes_max: usize,
    /// The isolation level.
    pub isolation_level: IsolationLevel,
}

/// A whole batch as it is stored. Its CRC has not been checked.
#[derive(Clone, Debug)]
pub struct FetchedBatch {
    /// The header.
    pub header: BatchHeader,
    /// All bytes of the batch. They keep the whole response in memory.
    pub bytes: Bytes,
    /// The outcome of the batch's transaction. `None` for markers, and outside transactions.
    pub outcome: Option<TransactionOutcome>,
}

/// What a broker has returned for a partition.
#[derive(Clone, Debug)]
pub struct FetchedPartition {
    /// The batches in the order of their offsets, including markers and aborted ones.
    pub batches: Vec<FetchedBatch>,
    /// The offset before which the partition can be read with the isolation level. A throttled response does not report
    /// it, and this is then the offset that was asked for.
    pub end_offset: i64,
    /// Whether a limit may be the reason if there are no batches: a quota, or a size after other partitions have had
    /// their turn.
    pub is_limited: bool,
}

/// Reads from the leaders of a topic.
#[derive(Debug)]
pub struct TopicReader {
    cluster: Cluster,
    topic: String,
    topic_id: Uuid,
    is_internal: bool,
    patience: Duration,
    /// Each partition with its leader, which is negative if it has none.
    leaders: BTreeMap<i32, i32>,
    leader_epochs: BTreeMap<i32, i32>,
    /// Whether an error suggests that the leaders have changed.
    is_stale: bool,
    /// The limit on the responses of all leaders to one fetch.
    fetch_bytes_max: usize,
}

impl TopicReader {
    /// Finds a topic. This call and each later one may take `patience`.
    ///
    /// # Errors
    /// If the topic does not exist, the client may not describe it, or no broker answers in time.
    pub async fn open(
        cluster: &Cluster,
        topic: &str,
        patience: Duration,
    ) -> Result<Self, ClientError> {
        let mut reader = Self {
            cluster: cluster.clone(),
            topic: topic.to_owned(),
            topic_id: Uuid::ZERO,
            is_internal: false,
            patience,
            leaders: BTreeMap::new(),
            leader_epochs: BTreeMap::new(),
            is_stale: false,
            fetch_bytes_max: usize::MAX,
        };

        reader.refresh().await?;
        Ok(reader)
    }

    /// Limits the bytes that all leaders together return for one fetch. The first batch from each leader may exceed
    /// that.
    pub fn limit_fetches(&mut self, size_bytes_max: usize) {
        self.fetch_bytes_max = size_bytes_max;
    }

    /// Looks up the partitions and their leaders again.
    ///
    /// # Errors
    /// The errors of [`open`](Self::open), and `UNKNOWN_TOPIC_ID` if the topic was deleted and created again.
    pub async fn refresh(&mut self) -> Result<(), ClientError> {
        let cluster = self.cluster.operation_within("metadata", self.patience);
        let metadata = cluster
            .metadata(Some(std::slice::from_ref(&self.topic)))
            .await?;
        let topic = metadata.topics.into_iter().next().ok_or_else(unanswered)?;
        if topic.error_code == ErrorCode::UnknownTopicOrPartition.code() {
            return Err(ClientError::refused(
                topic.error_code,
                Some(&format!("The topic {} does not exist.", self.topic)),
            ));
        }

        ClientError::check_topic(topic.error_code, &self.topic)?;

        if !self.topic_id.is_zero() && topic.topic_id != self.topic_id {
            let text = format!("The topic {} was deleted and created again.", self.topic);
            return Err(ClientError::refused(
                ErrorCode::UnknownTopicId.code(),
                Some(&text),
            ));
        }

        self.leaders = topic
            .partitions
            .iter()
            .map(|it| (it.partition_index, it.leader_id))
            .collect();
        self.leader_epochs = (topic.partitions.iter())
            .map(|it| (it.partition_index, it.leader_epoch))
            .collect();
        self.topic_id = topic.topic_id;
        self.is_internal = topic.is_internal;
        self.is_stale = false;

        Ok(())
    }

    /// The name of the topic.
    #[must_use]
    pub fn topic(&self) -> &str {
        &self.topic
    }

    /// The id of the topic, which is zero in old clusters.
    #[must_use]
    pub fn topic_id(&self) -> Uuid {
        self.topic_id
    }

    /// Whether the topic belongs to a coordinator.
    #[must_use]
    pub fn is_internal(&self) -> bool {
        self.is_internal
    }

    /// The indexes of all partitions, in ascending order.
    #[must_use]
    pub fn partitions(&self) -> Vec<i32> {
        self.leaders.keys().copied().collect()
    }

    /// The leader epoch of a partition at the last [refresh](Self::refresh).
    #[must_use]
    pub fn leader_epoch(&self, partition: i32) -> Option<i32> {
        self.leader_epochs.get(&partition).copied()
    }

    /// The broker that leads a partition.
    pub(crate) fn leader(&self, partition: i32) -> Result<i32, ClientError> {
        match self.leaders.get(&partition) {
            Some(leader @ 0..) => Ok(*leader),
            Some(_) => Err(no_leader()),
            None => {
                let text = format!("The topic {} has no partition {partition}.", self.topic);
                Err(ClientError::refused(
                    ErrorCode::UnknownTopicOrPartition.code(),
                    Some(&text),
                ))
            }
        }
    }

    /// The log start offset of each partition.
    pub async fn start_offsets(&self, partitions: &[i32]) -> Results<i32, i64> {
        self.list_offsets(partitions, EARLIEST, IsolationLevel::ReadUncommitted)
            .await
    }

    /// The partitions for which a fetch has returned nothing because the broker is, or may be, still downloading the
    /// records from tiered storage. A response looks the same if compaction has removed them.
    pub async fn downloading(
        &self,
        positions: &[FetchPosition],
        fetched: &Results<i32, FetchedPartition>,
    ) -> Vec<i32> {
        let is_empty = |index| matches!(fetched.get(&index), Some(Ok(it)) if it.batches.is_empty() && !it.is_limited);
        let empty: Vec<i32> = positions
            .iter()
            .map(|it| it.partition)
            .filter(|index| is_empty(*index))
            .collect();

        if empty.is_empty() {
            return empty;
        }

        let local_starts = self
            .list_offsets(&empty, EARLIEST_LOCAL, IsolationLevel::ReadUncommitted)
            .await;
        let remote =
            positions
                .iter()
                .filter(|position| match local_starts.get(&position.partition) {
                    Some(Ok(local_start)) => position.offset < *local_start,
                    Some(Err(error)) => error.is_temporary(),
                    None => false,
                });

        remote.map(|position| position.partition).collect()
    }

    /// The high watermark of each partition, or its last stable offset with [`IsolationLevel::ReadCommitted`].
    pub async fn end_offsets(
        &self,
        partitions: &[i32],
        isolation_level: IsolationLevel,
    ) -> Results<i32, i64> {
        self.list_offsets(partitions, LATEST, isolation_level).await
    }

    /// The first offset of each partition from a time on, in milliseconds since 1970. It is -1 if all records are
    /// older.
    pub async fn offsets_since(&self, partitions: &[i32], timestamp_ms: i64) -> Results<i32, i64> {
        self.list_offsets(
            partitions,
            timestamp_ms.max(0),
            IsolationLevel::ReadUncommitted,
        )
        .await
    }

    async fn list_offsets(
        &self,
        partitions: &[i32],
        timestamp: i64,
        level: IsolationLevel,
    ) -> Results<i32, i64> {
        let cluster = self.cluster.operation_within("listOffsets", self.patience);
        let named: BTreeSet<PartitionName> = partitions
            .iter()
            .map(|index| (self.topic.clone(), *index))
            .collect();

        let timeout_ms = cluster.remaining_ms();
        let request = |led: &[PartitionName]| ListOffsetsRequest {
            isolation_level: level as i8,
            ..offsets::request(led, timestamp, timeout_ms)
        };
        let listed = ask_leaders(&cluster, &named, request, offsets::outcomes).await;
        let listed = listed.map(|listed| {
            listed
                .into_iter()
                .map(|((_, index), offset)| (index, offset))
                .collect()
        });

        results_for(partitions.iter().copied(), listed)
    }

    /// Asks each leader once, all at the same time. Partitions are served in the order of `positions`, and a leader
    /// without new records waits for up to `wait`. After a transient error, the next call looks the leaders up
    /// again.
    ///
    /// # Errors
    /// The errors of [`refresh`](Self::refresh).
    pub async fn fetch(
        &mut self,
        positions: &[FetchPosition],
        wait: Duration,
    ) -> Result<Results<i32, FetchedPartition>, ClientError> {
        if self.is_stale {
            self.refresh().await?;
        }

        let mut results = Results::new();
        let mut requests = BTreeMap::<_, Vec<FetchPosition>>::new();
        for position in positions {
            match self.leader(position.partition) {
                Ok(leader) => requests
                    .entry((leader, position.isolation_level))
                    .or_default()
                    .push(*position),
                Err(error) => {
                    results.insert(position.partition, Err(error));
                }
            }
        }

        let size_bytes_max =
            (self.fetch_bytes_max / requests.len().max(1)).clamp(1, RESPONSE_BYTES_MAX);
        let mut calls = Vec::new();
        for (&(leader, level), led) in &requests {
            calls.push(self.fetch_from(leader, level, led, size_bytes_max, wait));
        }

        results.extend(join_all(calls).await.into_iter().flatten());
        self.is_stale = results
            .values()
            .any(|result| result.as_ref().is_err_and(ClientError::is_transient));

        Ok(results)
    }

    async fn fetch_from(
        &self,
        leader: i32,
        level: IsolationLevel,
        positions: &[FetchPosition],
        size_bytes_max: usize,
        wait: Duration,
    ) -> Results<i32, FetchedPartition> {
        let field = |size_bytes: usize| i32::try_from(size_bytes).unwrap_or(i32::MAX);
        let partitions: Vec<FetchPartition> = positions
            .iter()
            .map(|position| FetchPartition {
                partition: position.partition,
                current_leader_epoch: -1,
                fetch_offset: position.offset,
                last_fetched_epoch: -1,
                log_start_offset: -1,
                partition_max_bytes: field(position.size_bytes_max),
                ..Default::default()
            })
            .collect();

        let request = FetchRequest {
            replica_id: -1,
            max_wait_ms: i32::try_from(wait.as_millis()).unwrap_or(i32::MAX),
            min_bytes: 1,
            max_bytes: field(
                positions
                    .iter()
                    .map(|position| position.size_bytes_max)
                    .sum::<usize>()
                    .min(size_bytes_max),
            ),
            isolation_level: level as i8,
            // No session.
            session_epoch: -1,
            topics: vec![FetchTopic {
                topic: self.topic.clone(),
                topic_id: self.topic_id,
                partitions,
            }],
            ..Default::default()
        };

        let cluster = self.cluster.operation_within("fetch", self.patience + wait);
        let response = cluster
            .call_once(Route::Node(leader), i16::MAX, &request)
            .await;
        let fetched = response.and_then(|response| {
            ClientError::check(response.error_code, None)?;

            let answered = || {
                response
                    .responses
                    .iter()
                    .flat_map(|topic| &topic.partitions)
            };

            let has_records = answered().any(|data| {
                data.records
                    .as_ref()
                    .is_some_and(|records| !records.is_empty())
            });
            let is_limited = has_records || response.throttle_time_ms > 0;

            let mut results = Results::<i32, FetchedPartition>::new();

            // A throttled response has no partitions at all.
            if response.throttle_time_ms > 0 {
                for position in positions {
                    let held_back = FetchedPartition {
                        batches: Vec::new(),
                        end_offset: position.offset,
                        is_limited,
                    };
                    results.insert(position.partition, Ok(held_back));
                }
            }

            results.extend(
                answered().map(|data| (data.partition_index, self.unpack(data, level, is_limited))),
            );

            Ok(results)
        });

        results_for(positions.iter().map(|position| position.partition), fetched)
    }

    fn unpack(
        &self,
        data: &PartitionData,
        level: IsolationLevel,
        is_limited: bool,
    ) -> Result<FetchedPartition, ClientError> {
        ClientError::check_topic(data.error_code, &self.topic)?;

        let mut aborted = AbortedTransactions::of(data);
        let mut batches = Vec::new();
        let mut rest = data.records.clone().unwrap_or_default();
        loop {
            let header = match BatchHeader::decode_complete(&rest) {
                Ok(Some(header)) => header,
                Err(error) if batches.is_empty() => {
                    let text = format!("A record batch is invalid: {error}.");
                    return Err(ClientError::refused(
                        ErrorCode::InvalidRecord.code(),
                        Some(&text),
                    ));
                }
                // The next response begins with this batch.
                Ok(None) | Err(_) => break,
            };

            let outcome = match (aborted.includes(&header), level) {
                _ if header.is_control() || !header.is_transactional() => None,
                (_, IsolationLevel::ReadUncommitted) => Some(TransactionOutcome::Unknown),
                (true, _) => Some(TransactionOutcome::Aborted),
                (false, _) => Some(TransactionOutcome::Committed),
            };

            batches.push(FetchedBatch {
                header,
                bytes: rest.split_to(header.size_bytes()),
                outcome,
            });
        }

        let end_offset = match level {
            IsolationLevel::ReadUncommitted => data.high_watermark,
            IsolationLevel::ReadCommitted => data.last_stable_offset,
        };

        Ok(FetchedPartition {
            batches,
            end_offset,
            is_limited,
        })
    }
}

#[cfg(test)]
mod tests {
    use dohle_protocol::ApiKey;
    use dohle_protocol::compression::Compression;
    use dohle_protocol::messages::fetch_response::{AbortedTransaction, FetchableTopicResponse};
    use dohle_protocol::messages::list_offsets_response::{
        ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
    };
    use dohle_protocol::messages::{FetchResponse, ListOffsetsResponse, MetadataRequest};
    use dohle_protocol::record_batch::BatchBuilder;
    use dohle_protocol::transactions::TransactionMarker;

    use super::*;
    use crate::scripted_broker::{PATIENCE, ScriptedBroker};

    fn at(offset: i64, batch: &[u8]) -> Vec<u8> {
        [&offset.to_be_bytes(), &batch[8..]].concat()
    }

    #[tokio::test]
    async fn batches_are_returned_with_the_outcomes_of_their_transactions() {
        let mut broker = ScriptedBroker::start().await;
        let cluster = Cluster::new(&broker.properties(""), "test", |_| {}).unwrap();
        let mut builder = BatchBuilder::new(Compression::None)
            .producer(7, 0, 0)
            .transactional();
        builder.record(0, None, None, &[]);

        let batch = builder.build();
        let marker = TransactionMarker {
            is_commit: false,
            coordinator_epoch: 0,
        }
        .encode(7, 0, 0);
        let data = PartitionData {
            records: Some(
                [
                    at(0, &batch),
                    at(1, &marker),
                    at(2, &batch),
                    batch[..40].to_vec(),
                ]
                .concat()
                .into(),
            ),
            aborted_transactions: Some(vec![AbortedTransaction {
                producer_id: 7,
                first_offset: 0,
            }]),
            ..Default::default()
        };

        let reading = async {
            let isolation_level = IsolationLevel::ReadCommitted;
            let position = FetchPosition {
                partition: 0,
                offset: 0,
                size_bytes_max: 1000,
                isolation_level,
            };

            let mut reader = TopicReader::open(&cluster, "orders", PATIENCE)
                .await
                .unwrap();
            reader
                .fetch(&[position], Duration::ZERO)
                .await
                .unwrap()
                .remove(&0)
                .unwrap()
                .unwrap()
        };

        let serving = async {
            let metadata = broker.next(ApiKey::Metadata).await;
            assert!(
                !metadata
                    .request::<MetadataRequest>()
                    .allow_auto_topic_creation
            );

            broker.answer(metadata);

            let responses = vec![FetchableTopicResponse {
                partitions: vec![data],
                ..Default::default()
            }];
            broker.next(ApiKey::Fetch).await.answer(&FetchResponse {
                responses,
                ..Default::default()
            });
        };

        let (fetched, ()) = tokio::join!(reading, serving);
        let outcomes: Vec<_> = fetched.batches.iter().map(|batch| batch.outcome).collect();
        assert_eq!(
            outcomes,
            [
                Some(TransactionOutcome::Aborted),
                None,
                Some(TransactionOutcome::Committed)
            ]
        );
    }

    #[tokio::test]
    async fn empty_response_is_a_download_only_before_the_local_start() {
        for (offset, expected) in [(9, vec![0]), (10, vec![])] {
            let mut broker = ScriptedBroker::start().await;
            let cluster = Cluster::new(&broker.properties(""), "test", |_| {}).unwrap();
            let reading = async {
                let isolation_level = IsolationLevel::ReadUncommitted;
                let position = FetchPosition {
                    partition: 0,
                    offset,
                    size_bytes_max: 1000,
                    isolation_level,
                };

                let nothing = FetchedPartition {
                    batches: Vec::new(),
                    end_offset: 20,
                    is_limited: false,
                };

                let reader = TopicReader::open(&cluster, "orders", PATIENCE)
                    .await
                    .unwrap();
                reader
                    .downloading(&[position], &[(0, Ok(nothing))].into())
                    .await
            };

            let serving = async {
                let listing = broker.next(ApiKey::ListOffsets).await;
                assert_eq!(
                    listing.request::<ListOffsetsRequest>().topics[0].partitions[0].timestamp,
                    EARLIEST_LOCAL
                );

                let partitions = vec![ListOffsetsPartitionResponse {
                    offset: 10,
                    ..Default::default()
                }];
                let topics = vec![ListOffsetsTopicResponse {
                    name: "orders".to_owned(),
                    partitions,
                }];
                listing.answer(&ListOffsetsResponse {
                    topics,
                    ..Default::default()
                });
            };

            assert_eq!(tokio::join!(reading, serving).0, expected);
        }
    }

    #[tokio::test]
    async fn throttled_response_is_no_error() {
        let mut broker = ScriptedBroker::start().await;
        let cluster = Cluster::new(&broker.properties(""), "test", |_| {}).unwrap();
        let reading = async {
            let isolation_level = IsolationLevel::ReadUncommitted;
            let position = FetchPosition {
                partition: 0,
                offset: 0,
                size_bytes_max: 1000,
                isolation_level,
            };

            let mut reader = TopicReader::open(&cluster, "orders", PATIENCE)
                .await
                .unwrap();
            reader
                .fetch(&[position], Duration::ZERO)
                .await
                .unwrap()
                .remove(&0)
                .unwrap()
                .unwrap()
        };

        let serving = async {
            let metadata = broker.next(ApiKey::Metadata).await;
            broker.answer(metadata);
            broker.next(ApiKey::Fetch).await.answer(&FetchResponse {
                throttle_time_ms: 1,
                ..Default::default()
            });
        };

        let (fetched, ()) = tokio::join!(reading, serving);
        assert!(fetched.batches.is_empty() && fetched.is_limited);
    }
}
