//! Writes records and offsets to a cluster, and reads them from its leaders and its disks.

use std::collections::BTreeMap;
use std::path::PathBuf;

use bytes::Bytes;
use dohle_protocol::compression::Compression;
use dohle_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use dohle_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use dohle_protocol::messages::fetch_response::PartitionData;
use dohle_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use dohle_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use dohle_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use dohle_protocol::messages::{
    DeleteRecordsRequest, DeleteRecordsResponse, FetchRequest, FetchResponse, ListOffsetsRequest,
    ListOffsetsResponse, OffsetCommitRequest, OffsetCommitResponse, OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse,
};
use dohle_protocol::record_batch::{BatchBuilder, BatchHeader, crc_is_right, records};
use dohle_protocol::{ApiKey, ErrorCode};
use dohle_seams::{Disk, OpenMode};

use super::{Answer, CALL_TIMEOUT, Partition, REQUEST_TIMEOUT, Site, until, wait_for};
use crate::client::{Client, next_batch};
use crate::finding::Role;
use crate::transactional::{Producer, Versions};

/// The timestamps of ListOffsets.
pub(crate) const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    /// A key, and a value unless it is a tombstone.
    Data(String, Option<String>),
    Abort,
    Commit,
    Reset,
}

impl Content {
    /// A record in the form of [`Site::send`].
    pub(crate) fn of(record: &str) -> Self {
        let (key, value) = key_and_value(record);
        Self::Data(key, value)
    }

    pub(crate) fn keyless(value: &str) -> Self {
        Self::Data(String::new(), Some(value.to_owned()))
    }

    pub(crate) fn value(&self) -> Option<&str> {
        if let Self::Data(_, value) = self {
            value.as_deref()
        } else {
            None
        }
    }
}

/// A record, with those fields of its batch that compaction keeps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) epoch: i32,
    /// The producer's id, its epoch and the first sequence number.
    pub(crate) producer: (i64, i16, i32),
    pub(crate) is_transactional: bool,
    pub(crate) timestamp: i64,
    pub(crate) content: Content,
}

impl Entry {
    pub(crate) fn value(&self) -> Option<&str> {
        self.content.value()
    }
}

/// The records from one offset to another.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Log {
    pub(crate) start: i64,
    pub(crate) end: i64,
    pub(crate) entries: BTreeMap<i64, Entry>,
}

impl Log {
    pub(crate) fn starting_at(start: i64) -> Self {
        Self {
            start,
            end: start,
            ..Self::default()
        }
    }

    pub(crate) fn append(&mut self, mut bytes: Bytes) {
        let text = |bytes: Bytes| String::from_utf8(bytes.to_vec()).unwrap();
        while let Some(batch) = next_batch(&mut bytes) {
            let header = BatchHeader::decode(&batch).unwrap();
            assert!(crc_is_right(&batch), "{header:?}");

            self.end = self.end.max(header.last_offset() + 1);

            for record in records(&batch)
                .unwrap()
                .into_iter()
                .filter(|record| record.offset >= self.start)
            {
                let key = record.key.unwrap_or_default();
                let content = match header
                    .is_control()
                    .then(|| i16::from_be_bytes([key[2], key[3]]))
                {
                    None => Content::Data(text(key), record.value.map(text)),
                    Some(0) => Content::Abort,
                    Some(1) => Content::Commit,
                    Some(10_000) => Content::Reset,
                    Some(other) => panic!("a control record has the type {other}"),
                };

                let entry = Entry {
                    epoch: header.partition_leader_epoch,
                    producer: (
                        header.producer_id,
                        header.producer_epoch,
                        header.base_sequence,
                    ),
                    is_transactional: header.is_transactional(),
                    timestamp: record.timestamp,
                    content,
                };

                self.entries.insert(record.offset, entry);
            }
        }
    }

    pub(crate) fn values(&self) -> Vec<&str> {
        self.entries.values().filter_map(Entry::value).collect()
    }

    pub(crate) fn has(&self, content: &Content) -> bool {
        self.entries.values().any(|entry| entry.content == *content)
    }
}

fn unless_failed<T>(code: i16, value: T) -> std::io::Result<Result<T, i16>> {
    Ok(if code == 0 { Ok(value) } else { Err(code) })
}

impl Site<'_> {
    /// Sends one batch, perhaps with a producer id and a sequence number. A record is `KEY=VALUE`, the tombstone
    /// `KEY=`, or a value that is its own key.
    pub(crate) async fn send(
        &self,
        to: Partition,
        producer: Option<(i64, i32)>,
        records: &[&str],
    ) -> Answer<i64> {
        let mut batch = BatchBuilder::new(Compression::None);

        if let Some((id, sequence)) = producer {
            batch = batch.producer(id, 0, sequence);
        }

        for (key, value) in records.iter().copied().map(key_and_value) {
            batch.record(
                self.now_ms(),
                Some(key.as_bytes()),
                value.as_deref().map(str::as_bytes),
                &[],
            );
        }

        self.ask(Role::Leader(to.0, to.1), async |client| {
            client.produce_batch(to.0, to.1, batch.build()).await
        })
        .await
    }

    /// Writes a batch for each record.
    pub(crate) async fn write(&self, to: Partition, records: &[&str]) {
        for record in records {
            until(async || self.send(to, None, &[record]).await).await;
        }
    }

    pub(crate) async fn producer_id(&self) -> i64 {
        until(async || {
            self.ask_any(async |client| client.init_producer_id().await)
                .await
                .map_err(|it| it.code())?
        })
        .await
    }

    /// Also aborts the transaction of the last producer with that id.
    pub(crate) async fn transactional_producer(&self, id: &str, versions: Versions) -> Producer {
        let role = Role::TransactionCoordinator(id);
        until(async || {
            self.ask(role, async |client| {
                Producer::begin(client, id, versions).await
            })
            .await
        })
        .await
    }

    pub(crate) async fn send_in_transaction(
        &self,
        by: &mut Producer,
        to: Partition,
        records: &[&str],
    ) -> Answer<i64> {
        let records: Vec<_> = records.iter().copied().map(key_and_value).collect();
        let coordinator = Role::TransactionCoordinator(&by.transactional_id);
        self.ask(coordinator, async |client| by.add(client, to.0, to.1).await)
            .await?;
        by.timestamp_ms = self.now_ms();

        self.ask(Role::Leader(to.0, to.1), async |client| {
            by.produce_records(client, to.0, to.1, &records).await
        })
        .await
    }

    pub(crate) async fn commit_in_transaction(
        &self,
        by: &Producer,
        group: &str,
        (topic, index): Partition,
        offset: i64,
    ) -> Answer<()> {
        let commit = self.ask(
            Role::TransactionCoordinator(&by.transactional_id),
            async |coordinator| {
                let commit = self.ask(Role::GroupCoordinator(group), async |groups| {
                    by.commit_offset(coordinator, groups, group, topic, index, offset)
                        .await
                });
                Ok(commit.await.map_err(ErrorCode::code))
            },
        );

        commit.await
    }

    pub(crate) async fn end_transaction(
        &self,
        producer: &mut Producer,
        commits: bool,
    ) -> Answer<()> {
        let id = producer.transactional_id.clone();
        self.ask(Role::TransactionCoordinator(&id), async |client| {
            producer.end(client, commits).await
        })
        .await
    }

    pub(crate) async fn delete_records(
        &self,
        (topic, partition_index): Partition,
        offset: i64,
    ) -> Answer<()> {
        let partitions = vec![DeleteRecordsPartition {
            partition_index,
            offset,
        }];
        let topics = vec![DeleteRecordsTopic {
            name: topic.to_owned(),
            partitions,
        }];
        let request = DeleteRecordsRequest {
            topics,
            timeout_ms: 1400,
        };

        self.ask(Role::Leader(topic, partition_index), async |client| {
            let response: DeleteRecordsResponse =
                client.call(ApiKey::DeleteRecords, 2, &request).await?;
            unless_failed(response.topics[0].partitions[0].error_code, ())
        })
        .await
    }

    pub(crate) async fn commit(
        &self,
        group: &str,
        (topic, partition_index): Partition,
        offset: i64,
    ) -> Answer<()> {
        let partitions = vec![OffsetCommitRequestPartition {
            partition_index,
            committed_offset: offset,
            ..Default::default()
        }];
        let topics = vec![OffsetCommitRequestTopic {
            name: topic.to_owned(),
            partitions,
            ..Default::default()
        }];
        let request = OffsetCommitRequest {
            group_id: group.to_owned(),
            topics,
            ..Default::default()
        };

        self.ask(Role::GroupCoordinator(group), async |client| {
            let response: OffsetCommitResponse =
                client.call(ApiKey::OffsetCommit, 8, &request).await?;
            unless_failed(response.topics[0].partitions[0].error_code, ())
        })
        .await
    }

    /// The offset of a group, or -1.
    pub(crate) async fn offset(&self, group: &str, (topic, index): Partition) -> i64 {
        let role = Role::GroupCoordinator(group);
        until(async || {
            self.ask(role, async |client| {
                client.stable_offset(group, topic, index).await
            })
            .await
        })
        .await
    }

    pub(crate) async fn log_start(&self, partition: Partition) -> Answer<i64> {
        self.list_offset(partition, EARLIEST).await
    }

    pub(crate) async fn list_offset(
        &self,
        (topic, partition_index): Partition,
        timestamp: i64,
    ) -> Answer<i64> {
        let partitions = vec![ListOffsetsPartition {
            partition_index,
            current_leader_epoch: -1,
            timestamp,
        }];
        let topics = vec![ListOffsetsTopic {
            name: topic.to_owned(),
            partitions,
        }];
        let request = ListOffsetsRequest {
            replica_id: -1,
            topics,
            ..Default::default()
        };

        self.ask(Role::Leader(topic, partition_index), async |client| {
            let response: ListOffsetsResponse =
                client.call(ApiKey::ListOffsets, 7, &request).await?;
            let answer = &response.topics[0].partitions[0];
            assert_ne!(
                answer.error_code,
                ErrorCode::CorruptMessage.code(),
                "{topic} at {timestamp}"
            );

            unless_failed(answer.error_code, answer.offset)
        })
        .await
    }

    /// The offset at which the leader has begun to append, after a leader epoch.
    pub(crate) async fn end_of_epoch(
        &self,
        (topic, partition): Partition,
        leader_epoch: i32,
    ) -> i64 {
        let partitions = vec![OffsetForLeaderPartition {
            partition,
            current_leader_epoch: -1,
            leader_epoch,
        }];
        let topics = vec![OffsetForLeaderTopic {
            topic: topic.to_owned(),
            partitions,
        }];
        let request = OffsetForLeaderEpochRequest {
            replica_id: -1,
            topics,
        };

        let ask = async || {
            self.ask(Role::Leader(topic, partition), async |client| {
                let response: OffsetForLeaderEpochResponse = client
                    .call(ApiKey::OffsetForLeaderEpoch, 4, &request)
                    .await?;
                let answer = &response.topics[0].partitions[0];
                unless_failed(answer.error_code, answer.end_offset)
            })
            .await
        };

        wait_for(ask, |end| end.is_ok_and(|end| end >= 0))
            .await
            .unwrap()
    }

    /// Fetches once from any replica that knows the leader epoch.
    pub(crate) async fn fetch(
        &self,
        node: u8,
        current_leader_epoch: i32,
        (topic, partition): Partition,
        fetch_offset: i64,
        only_committed: bool,
    ) -> Answer<PartitionData> {
        let asked = FetchPartition {
            partition,
            current_leader_epoch,
            fetch_offset,
            ..Default::default()
        };

        // Some responses end within a segment, and within a batch.
        let partition_max_bytes = if fetch_offset % 5 == 4 { 200 } else { 4096 };
        let partitions = vec![FetchPartition {
            partition_max_bytes,
            ..asked
        }];
        let request = FetchRequest {
            replica_id: -1,
            max_bytes: 4096,
            isolation_level: only_committed.into(),
            session_epoch: -1,
            topics: vec![FetchTopic {
                topic: topic.to_owned(),
                partitions,
                ..Default::default()
            }],
            ..FetchRequest::default()
        };

        let fetch = async |client: &mut Client| client.call(ApiKey::Fetch, 12, &request).await;
        let mut response: FetchResponse = self.ask_node(node, REQUEST_TIMEOUT, fetch).await?;
        Ok(response.responses.remove(0).partitions.remove(0))
    }

    /// Reads up to the high watermark.
    pub(crate) async fn read_from(&self, (topic, partition): Partition, start: i64) -> Answer<Log> {
        let mut log = Log::starting_at(start);
        loop {
            let asked = FetchPartition {
                partition,
                fetch_offset: log.end,
                ..Default::default()
            };
            let partitions = vec![FetchPartition {
                partition_max_bytes: 1 << 20,
                ..asked
            }];
            let topics = vec![FetchTopic {
                topic: topic.to_owned(),
                partitions,
                ..Default::default()
            }];

            let request = FetchRequest {
                replica_id: -1,
                session_epoch: -1,
                topics,
                ..Default::default()
            };

            let fetch = self.ask(Role::Leader(topic, partition), async |client| {
                // Followers refuse this version.
                let mut response: FetchResponse = client.call(ApiKey::Fetch, 10, &request).await?;
                let data = response.responses.remove(0).partitions.remove(0);
                unless_failed(data.error_code, data)
            });

            let data = fetch.await?;
            log.append(data.records.unwrap_or_default());

            if log.end >= data.high_watermark {
                return Ok(log);
            }
        }
    }

    pub(crate) async fn read(&self, partition: Partition) -> Log {
        until(async || {
            self.read_from(partition, self.log_start(partition).await?)
                .await
        })
        .await
    }

    /// The values that a consumer with `read_committed` gets, once it can read up to `end`.
    pub(crate) async fn read_committed(&self, (topic, index): Partition, end: i64) -> Vec<String> {
        let read = async || {
            let start = self.log_start((topic, index)).await?;
            // It fetches each remote segment in turn.
            let read_all =
                async |client: &mut Client| client.read_committed(topic, index, start).await;

            self.ask_within(Role::Leader(topic, index), CALL_TIMEOUT, read_all)
                .await
        };

        wait_for(read, |it| {
            it.as_ref().is_ok_and(|it| it.last_stable_offset >= end)
        })
        .await
        .unwrap()
        .values
    }

    pub(super) fn segments(&self, node: u8, (topic, index): Partition) -> Vec<PathBuf> {
        let folder = PathBuf::from(format!("/data/{topic}-{index}"));
        let files = self
            .world()
            .disk(self.machine(node))
            .list(&folder)
            .unwrap_or_default();

        files
            .iter()
            .filter(|file| file.name.ends_with(".log"))
            .map(|file| folder.join(&file.name))
            .collect()
    }

    /// The base offsets of the segments on the disk of a node, in ascending order.
    pub(crate) fn segment_offsets(&self, node: u8, partition: Partition) -> Vec<i64> {
        self.segments(node, partition)
            .iter()
            .filter_map(|path| path.file_stem()?.to_str()?.parse().ok())
            .collect()
    }

    /// The first of them, or 0.
    pub(crate) fn first_segment(&self, node: u8, partition: Partition) -> i64 {
        self.segment_offsets(node, partition)
            .first()
            .copied()
            .unwrap_or(0)
    }

    /// What the disk of a node has from an offset on.
    pub(crate) fn stored(&self, node: u8, partition: Partition, start: i64) -> Log {
        let mut log = Log::starting_at(start);
        for path in self.segments(node, partition) {
            log.append(
                self.world()
                    .disk(self.machine(node))
                    .read_to_end(&path)
                    .unwrap()
                    .into(),
            );
        }

        log
    }

    /// Removes the last batch from the disk of a node that is down.
    pub(crate) fn lose_last_batch(&self, node: u8, partition: Partition) {
        let path = self.segments(node, partition).pop().unwrap();
        let disk = self.world().disk(self.machine(node)).clone();
        let mut bytes = Bytes::from(disk.read_to_end(&path).unwrap());
        let mut sizes: Vec<_> = std::iter::from_fn(|| next_batch(&mut bytes))
            .map(|batch| batch.len() as u64)
            .collect();
        sizes.pop();

        disk.open(&path, OpenMode::ReadWrite)
            .unwrap()
            .set_size(sizes.into_iter().sum())
            .unwrap();
    }

    /// Waits until all replicas are in sync, and returns their nodes.
    pub(crate) async fn wait_until_in_sync(&self, partition: Partition) -> Vec<u8> {
        let placement = async || until(async || self.placement(partition).await).await;
        let whole = wait_for(placement, |it| {
            it.leader_id > 0 && it.isr_nodes.len() == it.replica_nodes.len()
        })
        .await;

        whole
            .replica_nodes
            .into_iter()
            .map(|node| node.try_into().unwrap())
            .collect()
    }

    /// Waits until consumers get the same log from both clusters, and all replicas here have it.
    pub(crate) async fn wait_for_copy(&self, source: &Site<'_>, partition: Partition) -> Log {
        let both = async || (source.read(partition).await, self.read(partition).await);
        let (log, _) = wait_for(both, |(original, copy)| original == copy).await;
        for node in self.wait_until_in_sync(partition).await {
            let both = async || {
                (
                    self.stored(node, partition, log.start),
                    self.read(partition).await,
                )
            };

            wait_for(both, |(stored, served)| stored == served).await;
        }

        log
    }
}

fn key_and_value(record: &str) -> (String, Option<String>) {
    let (key, value) = record.split_once('=').unwrap_or((record, record));
    (
        key.to_owned(),
        (!value.is_empty()).then(|| value.to_owned()),
    )
}
