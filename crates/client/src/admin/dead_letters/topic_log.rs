//! Reads a topic batch by batch, through changes of its leaders and while retention deletes its start.

use std::ops::Range;
use std::time::Duration;

use dohle_protocol::ErrorCode;
use dohle_protocol::record_batch::{BatchHeader, Record, crc_is_right, records_within};
use tokio::time::Instant;

use crate::admin::only;
use crate::cluster::Cluster;
use crate::errors::ClientError;
use crate::fetcher::{
    FetchPosition, FetchedBatch, IsolationLevel, TopicReader, TransactionOutcome,
};
use crate::leaders::unanswered;

const FETCH_BYTES: usize = 256 << 10;
/// The time without a leader after which a partition counts as offline. An election takes less.
const LEADERLESS_MAX: Duration = Duration::from_secs(3);

/// The attempts of one operation on a partition.
struct Attempts {
    cluster: Cluster,
    partition: i32,
    leaderless_since: Option<Instant>,
}

impl Attempts {
    fn new(cluster: Cluster, partition: i32) -> Self {
        Self {
            cluster,
            partition,
            leaderless_since: None,
        }
    }

    /// Waits before the next attempt, unless the partition is offline or the operation has no time left.
    async fn wait_after(&mut self, error: &ClientError, topic: &str) -> Result<(), ClientError> {
        let is_leaderless = error.code() == Some(ErrorCode::LeaderNotAvailable);
        self.leaderless_since =
            is_leaderless.then(|| self.leaderless_since.unwrap_or_else(Instant::now));

        if self
            .leaderless_since
            .is_some_and(|since| since.elapsed() >= LEADERLESS_MAX)
        {
            let text = format!("The partition {topic}-{} has no leader.", self.partition);
            return Err(ClientError::refused(
                ErrorCode::LeaderNotAvailable.code(),
                Some(&text),
            ));
        }

        self.cluster.wait_after(error).await
    }
}

#[derive(Debug)]
pub(super) struct TopicLog {
    cluster: Cluster,
    reader: TopicReader,
    unpacked_bytes_max: usize,
    /// The partition and the offset of the last fetch, and its batches.
    fetched: (i32, i64, Vec<FetchedBatch>),
    /// The partition and the base offset of the last batch that was searched, and its records.
    unpacked: Option<((i32, i64), Vec<Record>)>,
}

impl TopicLog {
    /// Opens the log of a topic. `None` if the topic does not exist.
    pub(super) async fn open(
        cluster: &Cluster,
        topic: &str,
        unpacked_bytes_max: usize,
    ) -> Result<Option<Self>, ClientError> {
        let reader = match TopicReader::open(cluster, topic, cluster.api_timeout()).await {
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
                return Ok(None);
            }
            reader => reader?,
        };

        let fetched = (0, 0, Vec::new());
        Ok(Some(Self {
            cluster: cluster.clone(),
            reader,
            unpacked_bytes_max,
            fetched,
            unpacked: None,
        }))
    }

    pub(super) fn topic(&self) -> &str {
        self.reader.topic()
    }

    pub(super) fn partitions(&self) -> Vec<i32> {
        self.reader.partitions()
    }

    /// The offsets from the start of a partition to its high watermark.
    pub(super) async fn offsets(&self, partition: i32) -> Result<Range<i64>, ClientError> {
        let mut attempts = Attempts::new(self.cluster.operation("listOffsets"), partition);
        loop {
            let start = only(self.reader.start_offsets(&[partition]).await);
            let end = only(
                self.reader
                    .end_offsets(&[partition], IsolationLevel::ReadUncommitted)
                    .await,
            );

            match start.and_then(|start| Ok(start..end?)) {
                Err(error) if error.is_transient() => {
                    attempts.wait_after(&error, self.topic()).await?
                }
                offsets => return offsets,
            }
        }
    }

    /// The first batch with any of `rest`, and the offset from which on its records count. Takes it off `rest`.
    pub(super) async fn next_batch(
        &mut self,
        partition: i32,
        rest: &mut Range<i64>,
    ) -> Result<Option<(i64, FetchedBatch)>, ClientError> {
        let mut attempts = Attempts::new(self.cluster.operation("fetch"), partition);
        while !rest.is_empty() {
            let (fetched_partition, fetch_offset, batches) = &self.fetched;
            let found = batches
                .get(batches.partition_point(|batch| batch.header.last_offset() < rest.start));
            if let Some(batch) = found
                && *fetched_partition == partition
                && *fetch_offset <= rest.start
            {
                let first = std::mem::replace(
                    &mut rest.start,
                    batch.header.last_offset().saturating_add(1),
                );
                return Ok(Some((first, batch.clone())));
            }

            let isolation_level = IsolationLevel::ReadUncommitted;
            let position = FetchPosition {
                partition,
                offset: rest.start,
                size_bytes_max: FETCH_BYTES,
                isolation_level,
            };

            let error = match self
                .reader
                .fetch(&[position], Duration::ZERO)
                .await
                .and_then(only)
            {
                Ok(fetched)
                    if fetched
                        .batches
                        .last()
                        .is_some_and(|last| last.header.last_offset() >= rest.start) =>
                {
                    self.fetched = (partition, rest.start, fetched.batches);
                    continue;
                }
                Err(error) if error.is_transient() => error,
                Err(error) if error.code() != Some(ErrorCode::OffsetOutOfRange) => {
                    return Err(error);
                }
                _ => {
                    let offsets = self.offsets(partition).await?;
                    if !offsets.contains(&rest.start) {
                        *rest = rest.start.max(offsets.start)..rest.end.min(offsets.end);
                        continue;
                    }

                    // A quota, or a new leader, has held the records back.
                    unanswered()
                }
            };

            attempts.wait_after(&error, self.topic()).await?;
        }

        Ok(None)
    }

    /// The records of the [next batch](Self::next_batch).
    pub(super) async fn next_records(
        &mut self,
        partition: i32,
        rest: &mut Range<i64>,
    ) -> Result<Option<Vec<Record>>, ClientError> {
        let Some((first, batch)) = self.next_batch(partition, rest).await? else {
            return Ok(None);
        };
        let mut records = self.unpack(partition, &batch)?;
        records.retain(|record| record.offset >= first);
        Ok(Some(records))
    }

    /// The record at an offset. `None` if the record was deleted, or the log does not reach that far.
    pub(super) async fn record_at(
        &mut self,
        partition: i32,
        offset: i64,
    ) -> Result<Option<Record>, ClientError> {
        let mut wanted = offset..offset.saturating_add(1);
        let Some((_, batch)) = self.next_batch(partition, &mut wanted).await? else {
            return Ok(None);
        };

        let place = (partition, batch.header.base_offset);
        let records = match self.unpacked.take() {
            Some((unpacked, records)) if unpacked == place => records,
            _ => self.unpack(partition, &batch)?,
        };
        let (_, records) = self.unpacked.insert((place, records));

        Ok(records
            .binary_search_by_key(&offset, |record| record.offset)
            .ok()
            .map(|at| records[at].clone()))
    }

    /// The header of the batch with an offset, or of the next one.
    pub(super) async fn header_at(
        &mut self,
        partition: i32,
        offset: i64,
    ) -> Result<Option<BatchHeader>, ClientError> {
        let found = self
            .next_batch(partition, &mut (offset..offset.saturating_add(1)))
            .await?;
        Ok(found.map(|(_, batch)| batch.header))
    }

    /// Whether the record at an offset belongs to a transaction that was aborted, or is not known to be committed.
    pub(super) async fn is_uncommitted(
        &mut self,
        partition: i32,
        offset: i64,
    ) -> Result<bool, ClientError> {
        let found = self
            .next_batch(partition, &mut (offset..offset.saturating_add(1)))
            .await?;
        let Some((_, batch)) = found.filter(|(_, batch)| batch.header.base_offset <= offset) else {
            return Ok(false);
        };

        let mut outcome = batch.outcome;
        if outcome == Some(TransactionOutcome::Unknown) {
            let isolation_level = IsolationLevel::ReadCommitted;
            let position = FetchPosition {
                partition,
                offset,
                size_bytes_max: FETCH_BYTES,
                isolation_level,
            };

            let batches = only(self.reader.fetch(&[position], Duration::ZERO).await?)?.batches;
            if let Some(first) = batches.first() {
                outcome = first.outcome;
                self.fetched = (partition, offset, batches);
            }
        }

        Ok(outcome.is_some_and(|outcome| outcome != TransactionOutcome::Committed))
    }

    pub(super) fn unpack(
        &self,
        partition: i32,
        batch: &FetchedBatch,
    ) -> Result<Vec<Record>, ClientError> {
        let reason = match records_within(&batch.bytes, self.unpacked_bytes_max) {
            _ if !crc_is_right(&batch.bytes) => "its checksum is wrong".to_owned(),
            Ok(_) if batch.header.is_control() => return Ok(Vec::new()),
            Ok(records) => return Ok(records),
            Err(error) => error.to_string(),
        };

        let topic = self.topic();
        let offset = batch.header.base_offset;
        let text = format!("The batch at {topic}:{partition}:{offset} cannot be read: {reason}.");
        Err(ClientError::refused(
            ErrorCode::InvalidRecord.code(),
            Some(&text),
        ))
    }
}
