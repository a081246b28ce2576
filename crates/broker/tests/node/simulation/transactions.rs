//! A transactional producer, and consumers that read only committed records.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use dohle_protocol::compression::Compression;
use dohle_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use dohle_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use dohle_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use dohle_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use dohle_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use dohle_protocol::messages::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse, EndTxnRequest, EndTxnResponse, FetchRequest, FetchResponse,
    FindCoordinatorRequest, FindCoordinatorResponse, InitProducerIdRequest, InitProducerIdResponse,
    OffsetFetchRequest, OffsetFetchResponse, ProduceRequest, ProduceResponse,
    TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};
use dohle_protocol::record_batch::{BatchBuilder, BatchHeader, records};
use dohle_protocol::transactions::TransactionMarker;
use dohle_protocol::{ApiKey, ErrorCode};

use super::client::{Client, next_batch};

/// The wall-clock time at the start of a simulation.
pub const START_MS: i64 = 1_767_225_600_000;
const TIMEOUT_MS: i32 = 60_000;
const TRANSACTION: i8 = 1;
const READ_COMMITTED: i8 = 1;
const COMMIT_BY_TOPIC_ID_FROM: i16 = 6;

/// The versions of the requests that a client uses together.
#[derive(Clone, Copy, Debug)]
pub struct Versions {
    pub init: i16,
    /// Of `AddPartitionsToTxn` and `AddOffsetsToTxn`. `None` for clients that leave both to the broker.
    pub add: Option<i16>,
    pub produce: i16,
    pub commit_offsets: i16,
    pub end: i16,
}

impl Versions {
    pub const NEWEST: Self = Self {
        init: 5,
        add: None,
        produce: 12,
        commit_offsets: 5,
        end: 5,
    };
    /// The versions of librdkafka, which keeps its epoch over transactions.
    pub const LIBRDKAFKA: Self = Self {
        init: 4,
        add: Some(3),
        produce: 11,
        commit_offsets: 4,
        end: 4,
    };
}

fn result(error_code: i16) -> Result<(), i16> {
    if error_code == ErrorCode::None.code() {
        Ok(())
    } else {
        Err(error_code)
    }
}

/// A producer with a transactional id. All requests can fail with the broker's error code.
#[derive(Clone, Debug)]
pub struct Producer {
    pub transactional_id: String,
    pub id: i64,
    pub epoch: i16,
    versions: Versions,
    sequences: BTreeMap<(String, i32), i32>,
    /// The timestamp of the last batch.
    pub timestamp_ms: i64,
}

/// Between the timestamps of two batches.
const BATCH_INTERVAL_MS: i64 = 50;

impl Producer {
    /// Fences other producers with the same transactional id, and ends their transactions.
    pub async fn begin(
        coordinator: &mut Client,
        transactional_id: &str,
        versions: Versions,
    ) -> io::Result<Result<Self, i16>> {
        let request = InitProducerIdRequest {
            transactional_id: Some(transactional_id.to_owned()),
            transaction_timeout_ms: TIMEOUT_MS,
            producer_id: -1,
            producer_epoch: -1,
            ..InitProducerIdRequest::default()
        };

        let response: InitProducerIdResponse = coordinator
            .call(ApiKey::InitProducerId, versions.init, &request)
            .await?;
        Ok(result(response.error_code).map(|()| Self {
            transactional_id: transactional_id.to_owned(),
            id: response.producer_id,
            epoch: response.producer_epoch,
            versions,
            sequences: BTreeMap::new(),
            timestamp_ms: START_MS,
        }))
    }

    /// Adds a partition to the transaction, unless the broker does that.
    pub async fn add(
        &self,
        coordinator: &mut Client,
        topic: &str,
        partition: i32,
    ) -> io::Result<Result<(), i16>> {
        let Some(version) = self.versions.add else {
            return Ok(Ok(()));
        };

        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.transactional_id.clone(),
            v3_and_below_producer_id: self.id,
            v3_and_below_producer_epoch: self.epoch,
            v3_and_below_topics: vec![AddPartitionsToTxnTopic {
                name: topic.to_owned(),
                partitions: vec![partition],
            }],
            ..AddPartitionsToTxnRequest::default()
        };

        let response: AddPartitionsToTxnResponse = coordinator
            .call(ApiKey::AddPartitionsToTxn, version, &request)
            .await?;
        Ok(result(
            response.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code,
        ))
    }

    /// Writes one batch. Returns the offset of its first record.
    pub async fn produce(
        &mut self,
        leader: &mut Client,
        topic: &str,
        partition: i32,
        values: &[String],
    ) -> io::Result<Result<i64, i16>> {
        self.produce_batch(
            leader,
            topic,
            partition,
            values.iter().map(|value| (None, Some(value.as_str()))),
        )
        .await
    }

    /// Writes one batch of keys with values, or tombstones. Returns the offset of its first record.
    pub async fn produce_records(
        &mut self,
        leader: &mut Client,
        topic: &str,
        partition: i32,
        records: &[(String, Option<String>)],
    ) -> io::Result<Result<i64, i16>> {
        let records = records
            .iter()
            .map(|(key, value)| (Some(key.as_str()), value.as_deref()));
        self.produce_batch(leader, topic, partition, records).await
    }

    async fn produce_batch(
        &mut self,
        leader: &mut Client,
        topic: &str,
        partition: i32,
        records: impl ExactSizeIterator<Item = (Option<&str>, Option<&str>)>,
    ) -> io::Result<Result<i64, i16>> {
        let sequence = self
            .sequences
            .entry((topic.to_owned(), partition))
            .or_default();
        let mut batch = BatchBuilder::new(Compression::None)
            .producer(self.id, self.epoch, *sequence)
            .transactional();
        let count = i32::try_from(records.len()).unwrap();
        self.timestamp_ms += BATCH_INTERVAL_MS;

        for (key, value) in records {
            batch.record(
                self.timestamp_ms,
                key.map(str::as_bytes),
                value.map(str::as_bytes),
                &[],
            );
        }

        let partition_data = vec![PartitionProduceData {
            index: partition,
            records: Some(batch.build()),
        }];
        let request = ProduceRequest {
            transactional_id: Some(self.transactional_id.clone()),
            acks: -1,
            timeout_ms: 10_000,
            topic_data: vec![TopicProduceData {
                name: topic.to_owned(),
                partition_data,
                ..Default::default()
            }],
        };

        let response: ProduceResponse = leader
            .call(ApiKey::Produce, self.versions.produce, &request)
            .await?;
        let answer = &response.responses[0].partition_responses[0];

        Ok(result(answer.error_code).map(|()| {
            *sequence += count;
            answer.base_offset
        }))
    }

    /// Commits the offset of a group in the transaction.
    pub async fn commit_offset(
        &self,
        coordinator: &mut Client,
        group_coordinator: &mut Client,
        group_id: &str,
        topic: &str,
        partition: i32,
        offset: i64,
    ) -> io::Result<Result<(), i16>> {
        let producer_id = self.id;
        let producer_epoch = self.epoch;
        let transactional_id = self.transactional_id.clone();
        let group_id = group_id.to_owned();

        if let Some(version) = self.versions.add {
            let request = AddOffsetsToTxnRequest {
                transactional_id: transactional_id.clone(),
                producer_id,
                producer_epoch,
                group_id: group_id.clone(),
            };

            let response: AddOffsetsToTxnResponse = coordinator
                .call(ApiKey::AddOffsetsToTxn, version, &request)
                .await?;
            if let Err(error) = result(response.error_code) {
                return Ok(Err(error));
            }
        }

        let committed = TxnOffsetCommitRequestPartition {
            partition_index: partition,
            committed_offset: offset,
            committed_leader_epoch: -1,
            committed_metadata: None,
        };

        let mut offsets = TxnOffsetCommitRequestTopic {
            name: topic.to_owned(),
            partitions: vec![committed],
            ..Default::default()
        };

        if self.versions.commit_offsets >= COMMIT_BY_TOPIC_ID_FROM {
            let mut topics = group_coordinator.metadata().await?.topics.into_iter();
            offsets.topic_id = topics
                .find(|it| it.name.as_deref() == Some(topic))
                .unwrap_or_default()
                .topic_id;
        }

        let request = TxnOffsetCommitRequest {
            transactional_id,
            group_id,
            producer_id,
            producer_epoch,
            topics: vec![offsets],
            ..TxnOffsetCommitRequest::default()
        };

        let response: TxnOffsetCommitResponse = group_coordinator
            .call(
                ApiKey::TxnOffsetCommit,
                self.versions.commit_offsets,
                &request,
            )
            .await?;

        Ok(result(response.topics[0].partitions[0].error_code))
    }

    /// Commits or aborts the transaction.
    pub async fn end(
        &mut self,
        coordinator: &mut Client,
        committed: bool,
    ) -> io::Result<Result<(), i16>> {
        let request = EndTxnRequest {
            transactional_id: self.transactional_id.clone(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            committed,
        };

        let response: EndTxnResponse = coordinator
            .call(ApiKey::EndTxn, self.versions.end, &request)
            .await?;
        let ended = result(response.error_code);
        if ended.is_ok() && self.versions.add.is_none() {
            self.id = response.producer_id;
            self.epoch = response.producer_epoch;
            self.sequences.clear();
        }

        Ok(ended)
    }
}

/// The records that consumers see.
#[derive(Debug, Default)]
pub struct Committed {
    pub last_stable_offset: i64,
    /// A tombstone appears as `deleted KEY`.
    pub values: Vec<String>,
}

impl Client {
    /// Returns the coordinator of a transactional id, or the error code.
    pub async fn find_transaction_coordinator(
        &mut self,
        transactional_id: &str,
    ) -> io::Result<Result<i32, i16>> {
        let coordinator_keys = vec![transactional_id.to_owned()];
        let request = FindCoordinatorRequest {
            key_type: TRANSACTION,
            coordinator_keys,
            ..Default::default()
        };
        let response: FindCoordinatorResponse =
            self.call(ApiKey::FindCoordinator, 6, &request).await?;
        let found = &response.coordinators[0];
        Ok(result(found.error_code).map(|()| found.node_id))
    }

    /// Returns the offset of a group that no open transaction can change, or -1 if there is none.
    pub async fn stable_offset(
        &mut self,
        group: &str,
        topic: &str,
        partition: i32,
    ) -> io::Result<Result<i64, i16>> {
        let topics = vec![OffsetFetchRequestTopics {
            name: topic.to_owned(),
            partition_indexes: vec![partition],
            ..Default::default()
        }];
        let group = OffsetFetchRequestGroup {
            group_id: group.to_owned(),
            topics: Some(topics),
            ..Default::default()
        };

        let request = OffsetFetchRequest {
            groups: vec![group],
            require_stable: true,
            ..Default::default()
        };
        let response: OffsetFetchResponse = self.call(ApiKey::OffsetFetch, 8, &request).await?;
        let group = &response.groups[0];
        if let Err(error) = result(group.error_code) {
            return Ok(Err(error));
        }

        let found = &group.topics[0].partitions[0];
        Ok(result(found.error_code).map(|()| found.committed_offset))
    }

    /// Reads the committed values of a partition from `position` on, as a consumer does.
    pub async fn read_committed(
        &mut self,
        topic: &str,
        partition: i32,
        position: i64,
    ) -> io::Result<Result<Committed, i16>> {
        let mut found = Committed::default();
        let mut next = position;
        loop {
            let asked = FetchPartition {
                partition,
                current_leader_epoch: -1,
                fetch_offset: next,
                partition_max_bytes: 4096,
                ..FetchPartition::default()
            };

            let request = FetchRequest {
                replica_id: -1,
                max_bytes: 4096,
                isolation_level: READ_COMMITTED,
                session_epoch: -1,
                topics: vec![FetchTopic {
                    topic: topic.to_owned(),
                    partitions: vec![asked],
                    ..Default::default()
                }],
                ..FetchRequest::default()
            };

            let response: FetchResponse = self.call(ApiKey::Fetch, 12, &request).await?;
            let answer = &response.responses[0].partitions[0];
            if let Err(error) = result(answer.error_code) {
                return Ok(Err(error));
            }

            found.last_stable_offset = answer.last_stable_offset;

            let mut aborted: Vec<(i64, i64)> = answer
                .aborted_transactions
                .iter()
                .flatten()
                .map(|it| (it.first_offset, it.producer_id))
                .collect();

            aborted.sort_unstable();

            let end = values_of(
                answer.records.clone().unwrap_or_default(),
                next,
                aborted,
                &mut found.values,
            );

            if end == next {
                return Ok(Ok(found));
            }

            next = end;
        }
    }
}

/// Appends the values that do not belong to aborted transactions. Returns the offset after the last batch.
fn values_of(
    mut bytes: Bytes,
    position: i64,
    aborted: Vec<(i64, i64)>,
    values: &mut Vec<String>,
) -> i64 {
    let mut aborted = aborted.into_iter().peekable();
    let mut dropped = Vec::new();
    let mut end = position;
    while let Some(batch) = next_batch(&mut bytes) {
        let header = BatchHeader::decode(&batch).unwrap();
        while let Some((_, producer_id)) =
            aborted.next_if(|(first, _)| *first <= header.last_offset())
        {
            dropped.push(producer_id);
        }

        end = header.last_offset() + 1;

        if header.is_control() {
            if TransactionMarker::decode(&batch).is_some_and(|marker| !marker.is_commit) {
                dropped.retain(|producer_id| *producer_id != header.producer_id);
            }
        } else if !header.is_transactional() || !dropped.contains(&header.producer_id) {
            let new = records(&batch)
                .unwrap()
                .into_iter()
                .filter(|record| record.offset >= position);
            values.extend(new.map(|record| match record.value {
                Some(value) => String::from_utf8(value.to_vec()).unwrap(),
                None => format!("deleted {}", String::from_utf8_lossy(&record.key.unwrap())),
            }));
        }
    }

    end
}
