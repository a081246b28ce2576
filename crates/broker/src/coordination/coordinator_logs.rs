//! Gives a coordinator access to the partitions of an internal topic.

#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use dohle_coordinator_runtime::{
    AppendedRange, LedPartition, LogAccessError, LogBounds, PartitionLogs,
};
use dohle_log::{AppendError, BatchDamage, LogReader, ReadError, Verdict, Waiting, judge_batches};
use dohle_metadata::Image;
use dohle_model::{LeaderEpoch, Offset, PartitionIndex};
use dohle_protocol::compression::Compression;
use dohle_protocol::transactions::TransactionCheck;
use dohle_protocol::validation::ValidatedBatch;
use dohle_replication::{
    AppendCompletion, AwaitedEnd, DeleteRecordsError, FetchWaiter, Partition, PartitionError,
    ProduceError, ReplicaManager, RequiredAcks,
};
use dohle_seams::{Fault, OffloadExt};
use futures_util::future::BoxFuture;

/// The delay before a read is repeated that failed for lack of open files or memory.
const SHORTAGE_DELAY: Duration = Duration::from_millis(100);
/// The delay before damaged records are read again.
const DAMAGE_DELAY: Duration = Duration::from_secs(1);

/// The hosted partitions of one internal topic.
#[derive(Debug)]
pub(crate) struct CoordinatorLogs {
    topic: &'static str,
    /// The codec for new batches.
    codec: Compression,
    replicas: Arc<ReplicaManager>,
    image: Arc<ArcSwap<Image>>,
}

/// Watches a partition until it is dropped.
struct PartitionWatch<'a> {
    partition: &'a Partition,
    waiter: Arc<FetchWaiter>,
}

impl<'a> PartitionWatch<'a> {
    fn new(partition: &'a Partition) -> Self {
        let waiter = FetchWaiter::new(AwaitedEnd::HighWatermark);
        partition.watch(&waiter);
        Self { partition, waiter }
    }
}

impl Drop for PartitionWatch<'_> {
    fn drop(&mut self) {
        self.partition.unwatch(&self.waiter);
    }
}

impl CoordinatorLogs {
    pub(crate) fn new(
        topic: &'static str,
        codec: Compression,
        replicas: Arc<ReplicaManager>,
        image: Arc<ArcSwap<Image>>,
    ) -> Self {
        Self {
            topic,
            codec,
            replicas,
            image,
        }
    }

    /// Whether this broker leads the partition in the metadata that requests see. They see it a moment before the
    /// broker gives up its leadership.
    fn leads_in_image(&self, index: i32) -> bool {
        let image = self.image.load();
        let partition = image
            .topic(self.topic)
            .and_then(|topic| topic.partition(PartitionIndex(index)));
        partition.is_some_and(|partition| partition.leader == Some(self.replicas.node_id()))
    }

    fn partition(&self, index: i32) -> Result<Arc<Partition>, LogAccessError> {
        let topic = self
            .replicas
            .topic(self.topic)
            .ok_or(LogAccessError::UnknownPartition)?;

        topic
            .partition(PartitionIndex(index))
            .cloned()
            .ok_or(LogAccessError::NotLeader)
    }

    fn led_partition(&self, led: LedPartition) -> Result<Arc<Partition>, LogAccessError> {
        let partition = self.partition(led.partition)?;
        committed_in(&partition, led)?;
        Ok(partition)
    }
}

/// The high watermark, provided that the leadership lasts.
fn committed_in(partition: &Partition, led: LedPartition) -> Result<i64, LogAccessError> {
    let committed = partition.committed_in(LeaderEpoch(led.leader_epoch));
    committed
        .map(|offset| offset.0)
        .map_err(|error| access_error(&error))
}

fn access_error(error: &PartitionError) -> LogAccessError {
    match error {
        PartitionError::NotLeader
        | PartitionError::FencedLeaderEpoch { .. }
        | PartitionError::UnknownLeaderEpoch { .. } => LogAccessError::NotLeader,
        PartitionError::NotHosted => LogAccessError::UnknownPartition,
        PartitionError::Offline(reason) => LogAccessError::Storage(reason.to_string()),
        PartitionError::Read(error) => LogAccessError::Storage(error.to_string()),
    }
}

fn append_error(error: &ProduceError) -> LogAccessError {
    match error {
        ProduceError::NotLeader => LogAccessError::NotLeader,
        ProduceError::NotHosted => LogAccessError::UnknownPartition,
        ProduceError::NotEnoughReplicas { .. } | ProduceError::NoSpace(_) => {
            LogAccessError::NotEnoughReplicas
        }
        ProduceError::ReadOnly(reason) => LogAccessError::Refused(reason.error_code()),
        ProduceError::AfterRefusedBatch(error) => LogAccessError::Refused(*error),
        ProduceError::TimedOut { .. } => LogAccessError::TimedOut,
        ProduceError::Append(error) => match &**error {
            AppendError::Producer(error) => LogAccessError::Refused(error.error_code()),
            AppendError::Storage(error) => LogAccessError::Storage(error.to_string()),
        },
        ProduceError::Storage(reason) => LogAccessError::Storage(reason.to_string()),
    }
}

/// Reads up to `max_bytes` of batches, or one that is larger, and verifies them. Blocks.
pub(crate) fn read_records(
    partition: &Partition,
    offset: Offset,
    max_bytes: usize,
) -> Result<Bytes, PartitionError> {
    let reader = partition.reader();
    let records = reader
        .read(
            offset,
            max_bytes,
            reader.log_end_offset(),
            true,
            Waiting::ForDisk,
        )
        .and_then(|slice| {
            let bytes = slice.file.read_region(slice.position, slice.size_bytes);
            let whole = bytes.and_then(|bytes| {
                if bytes.len() < slice.size_bytes {
                    Err(io::ErrorKind::UnexpectedEof.into())
                } else {
                    Ok(bytes)
                }
            });

            whole.map_err(|error| reader.slice_error(offset, error))
        });

    let records = Bytes::from(records.map_err(|error| partition.read_error(error))?);
    match intact_bytes(reader, &records, offset) {
        Ok(size_bytes) => Ok(records.slice(..size_bytes)),
        Err(ReadError::Damaged(offsets)) => {
            partition.suspect_damage(offsets.start);
            Err(ReadError::Damaged(offsets).into())
        }
        Err(error) => Err(partition.read_error(error)),
    }
}

/// The size of the `records` before their first damaged batch. They were read from `offset` on. Blocks.
///
/// # Errors
/// Returns [`ReadError::Damaged`] if that is the first batch, or the disk's error.
fn intact_bytes(reader: &LogReader, records: &[u8], offset: Offset) -> Result<usize, ReadError> {
    for batch in judge_batches(records, offset..reader.log_end_offset()) {
        let first = batch.expected_offset;
        let last = first.max(Offset(batch.header.base_offset));
        // The neighbours of the first and the last batch of a read are only in the log.
        let verify = || reader.verify_offsets(std::slice::from_ref(&(first..last.plus(1))));

        let verified = match batch.verdict {
            Verdict::Intact | Verdict::AfterGap => Ok(()),
            Verdict::Unconfirmed => verify(),
            // A read may begin within a batch.
            Verdict::Damaged(BatchDamage::LoweredOffset) if batch.position == 0 => verify(),
            Verdict::Damaged(_) => Err(ReadError::Damaged(first..first.plus(1))),
        };

        match verified {
            Ok(()) => {}
            Err(ReadError::Damaged(_)) if batch.position > 0 => return Ok(batch.position),
            Err(error) => return Err(error),
        }
    }

    Ok(records.len())
}

/// Deletes the records before `offset`. Blocks.
fn delete_redundant_records(partition: &Partition, offset: Offset) {
    let topic_partition = partition.topic_partition();

    // A power failure must not take the old records together with those that replace them.
    if let Err(error) = partition.flush_log() {
        tracing::debug!(%topic_partition, %error, "cannot flush a coordinator's log before pruning it");
        return;
    }

    match partition.delete_records(Some(offset)) {
        Ok(_) => tracing::debug!(%topic_partition, %offset, "pruned a coordinator's log"),
        // The log grows without a limit until an operator changes this.
        Err(error @ DeleteRecordsError::CompactedOnly) => {
            tracing::warn!(%topic_partition, %error, "cannot prune a coordinator's log; set cleanup.policy=delete");
        }
        Err(error) => tracing::debug!(%topic_partition, %error, "cannot prune a coordinator's log"),
    }
}

impl PartitionLogs for CoordinatorLogs {
    fn append(
        &self,
        led: LedPartition,
        batch: Bytes,
        transaction: TransactionCheck,
    ) -> BoxFuture<'_, Result<AppendedRange, LogAccessError>> {
        Box::pin(async move {
            let partition = self.led_partition(led)?;
            // The records name topics that this broker knows. The next coordinator may know only those that are older
            // than its election, and must not mistake the others for deleted ones.
            if !self.leads_in_image(led.partition) {
                return Err(LogAccessError::NotLeader);
            }
            if batch.len() > usize::try_from(partition.config().max_message_bytes).unwrap_or(0) {
                return Err(LogAccessError::TooLarge);
            }

            // The batch was just built by the coordinator, so only its header is checked.
            let batch = ValidatedBatch::own(batch, transaction);
            let mut batch = batch.map_err(|error| LogAccessError::Storage(error.to_string()))?;

            // All of a coordinator's batches in transactions are stored with the sequence 0. The log's checks must not
            // see it, or they would mistake the second batch for a repetition of the first.
            batch.header.base_sequence = -1;

            let completion = AppendCompletion::new(1);
            let epoch = LeaderEpoch(led.leader_epoch);
            partition.enqueue_append(
                batch,
                RequiredAcks::AllToldEarly,
                &completion,
                0,
                Some(epoch),
            );

            partition.drain_appends();
            completion.wait().await;

            match completion.take_results().remove(0) {
                Ok(appended) => Ok(AppendedRange {
                    base_offset: appended.base_offset.0,
                    last_offset: appended.last_offset.0,
                    is_repeated: appended.duplicate,
                }),
                Err(error) => Err(append_error(&error)),
            }
        })
    }

    fn committed(
        &self,
        led: LedPartition,
        end_offset: i64,
    ) -> BoxFuture<'_, Result<(), LogAccessError>> {
        Box::pin(async move {
            let partition = self.partition(led.partition)?;
            let watching = PartitionWatch::new(&partition);
            while committed_in(&partition, led)? < end_offset {
                watching.waiter.woken().await;
            }
            Ok(())
        })
    }

    fn led_since(&self, partition: i32) -> Option<i32> {
        self.partition(partition)
            .ok()?
            .leading_since()
            .map(|epoch| epoch.0)
    }

    fn high_watermark(&self, led: LedPartition) -> Option<i64> {
        let partition = self.partition(led.partition).ok()?;
        committed_in(&partition, led).ok()
    }

    fn delete_records(&self, led: LedPartition, offset: i64) {
        let Ok(partition) = self.led_partition(led) else {
            return;
        };

        if partition.reader().log_start_offset().0 < offset {
            let pool = Arc::clone(&partition.directory().pools().upkeep);
            pool.spawn(Box::new(move || {
                delete_redundant_records(&partition, Offset(offset))
            }));
        }
    }

    fn expiry_time_ms(&self, partition: i32, _now_ms: i64) -> Option<i64> {
        self.partition(partition).ok()?.expiry_time_ms()
    }

    fn codec(&self) -> Compression {
        self.codec
    }

    fn batch_bytes_max(&self, partition: i32) -> Option<usize> {
        let partition = self.partition(partition).ok()?;
        usize::try_from(partition.config().max_message_bytes).ok()
    }

    fn bounds(&self, led: LedPartition) -> Result<LogBounds, LogAccessError> {
        let partition = self.led_partition(led)?;
        let reader = partition.reader();
        Ok(LogBounds {
            log_start_offset: reader.log_start_offset().0,
            log_end_offset: reader.log_end_offset().0,
        })
    }

    fn read(
        &self,
        led: LedPartition,
        offset: i64,
        max_bytes: usize,
    ) -> BoxFuture<'_, Result<Bytes, LogAccessError>> {
        Box::pin(async move {
            loop {
                let partition = self.led_partition(led)?;
                // A load waits for its own disk only.
                let pool = Arc::clone(&partition.directory().pools().reads);
                let read = move || read_records(&partition, Offset(offset), max_bytes);
                match pool.run(read).await {
                    // A coordinator that fails to load stays unavailable, so wait until files can be opened again.
                    Err(PartitionError::Read(ReadError::Storage { source, .. }))
                        if Fault::of(&source) == Fault::Shortage =>
                    {
                        tokio::time::sleep(SHORTAGE_DELAY).await;
                    }
                    // Likewise until the records are repaired or given up, or another replica leads.
                    Err(PartitionError::Read(ReadError::Damaged(_))) => {
                        tokio::time::sleep(DAMAGE_DELAY).await
                    }
                    other => return other.map_err(|error| access_error(&error)),
                }
            }
        })
    }
}
