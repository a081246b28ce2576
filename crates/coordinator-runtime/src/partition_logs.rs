//! Access to the log of an internal topic.

use bytes::Bytes;
use dohle_protocol::ErrorCode;
use dohle_protocol::compression::Compression;
use dohle_protocol::transactions::TransactionCheck;
use futures_util::future::BoxFuture;

/// The reason why an operation on a partition's log failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LogAccessError {
    /// This broker does not lead the partition, or stopped leading it during the operation.
    #[error("this broker does not lead the partition")]
    NotLeader,
    /// The partition does not exist.
    #[error("the partition does not exist")]
    UnknownPartition,
    /// Too few replicas are in sync; nothing was written.
    #[error("too few replicas are in sync")]
    NotEnoughReplicas,
    /// The batch exceeds the topic's `max.message.bytes`; nothing was written.
    #[error("the batch is too large")]
    TooLarge,
    /// The batch does not match the state of its producer's transaction; nothing was written.
    #[error("the transaction does not permit the write: {0:?}")]
    Refused(ErrorCode),
    /// A timeout of the implementation expired.
    #[error("timed out")]
    TimedOut,
    /// The log directory failed.
    #[error("the log failed: {0}")]
    Storage(String),
}

/// A leadership of this broker. It lasts as long as no other broker leads, even if the controller raises the epoch.
/// After that, every operation fails, even if this broker leads again: another leader may have changed the log in
/// between.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LedPartition {
    /// The index of the partition.
    pub partition: i32,
    /// The epoch of the election, or a later one of the same leadership.
    pub leader_epoch: i32,
}

/// The offsets assigned to a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppendedRange {
    /// Offset of the first record.
    pub base_offset: i64,
    /// Offset of the last record, inclusive.
    pub last_offset: i64,
    /// Whether the log had the batch already: a marker that was sent again. The offsets then say nothing.
    pub is_repeated: bool,
}

/// The offset range of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogBounds {
    /// The first offset that can be read.
    pub log_start_offset: i64,
    /// The offset that the next record will get.
    pub log_end_offset: i64,
}

/// Access to the partitions of one internal topic. The broker implements it on top of its replicas.
///
/// A shard makes its calls from a single task, one at a time, so appends to a partition never overtake each other.
pub trait PartitionLogs: Send + Sync + 'static {
    /// Appends a batch as the partition's leader. Resolves once the batch is in the leader's log, whether it is
    /// committed or not. `transaction` is the condition for a batch or marker of a transaction.
    ///
    /// # Errors
    /// No part of the batch has been written, and none will be.
    fn append(
        &self,
        led: LedPartition,
        batch: Bytes,
        transaction: TransactionCheck,
    ) -> BoxFuture<'_, Result<AppendedRange, LogAccessError>>;

    /// Resolves when the partition's high watermark reaches `end_offset`.
    ///
    /// # Errors
    /// If leadership is lost. The runtime applies its own timeout.
    fn committed(
        &self,
        led: LedPartition,
        end_offset: i64,
    ) -> BoxFuture<'_, Result<(), LogAccessError>>;

    /// Returns the epoch since which this broker has led the partition without interruption, or `None` if it does not
    /// lead, or if this is unknown.
    fn led_since(&self, _partition: i32) -> Option<i32> {
        None
    }

    /// Returns the partition's current high watermark (exclusive), or `None` if this leadership of the partition has
    /// ended. Must be cheap: the shard calls it after every turn, which usually avoids having to wait.
    fn high_watermark(&self, led: LedPartition) -> Option<i64>;

    /// Returns the current `max.message.bytes` of the topic, which limits the size of a batch in bytes, or `None` if it
    /// is unknown.
    fn batch_bytes_max(&self, _partition: i32) -> Option<usize> {
        None
    }

    /// Starts deleting the records before `offset`, which is not above the high watermark, and returns at once. Later
    /// records have made them redundant, so it is also correct to keep them, which is the default.
    fn delete_records(&self, _led: LedPartition, _offset: i64) {}

    /// The time by which state in the partition may expire while the wall clock shows `now_ms`, both in milliseconds
    /// since 1970. It is earlier if a clock may be wrong, and `None` if the right time is unknown.
    fn expiry_time_ms(&self, _partition: i32, now_ms: i64) -> Option<i64> {
        Some(now_ms)
    }

    /// The codec for new batches.
    fn codec(&self) -> Compression {
        Compression::None
    }

    /// Returns the start and end offsets of the partition's log. The end is not the high watermark.
    ///
    /// # Errors
    /// If this broker does not lead the partition.
    fn bounds(&self, led: LedPartition) -> Result<LogBounds, LogAccessError>;

    /// Reads batches, starting with the one that contains `offset`: that one is complete, and `max_bytes` may cut a
    /// later one anywhere, even in its header. Returns nothing at the end of the log. The high watermark does not
    /// limit the read.
    ///
    /// # Errors
    /// If the log cannot be read or this broker does not lead the partition.
    fn read(
        &self,
        led: LedPartition,
        offset: i64,
        max_bytes: usize,
    ) -> BoxFuture<'_, Result<Bytes, LogAccessError>>;
}
