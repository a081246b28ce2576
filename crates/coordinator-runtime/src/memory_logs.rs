//! In-memory partition logs for tests and simulations of coordinators.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::{Bytes, BytesMut};
use dohle_protocol::record_batch::{BatchHeader, Record, records};
use dohle_protocol::transactions::TransactionCheck;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::sync::watch;

use crate::{AppendedRange, LedPartition, LogAccessError, LogBounds, PartitionLogs};

#[derive(Debug, Default)]
struct MemoryLog {
    batches: Vec<Bytes>,
    start_offset: i64,
    end_offset: i64,
    high_watermark: i64,
}

#[derive(Debug, Default)]
struct State {
    logs: BTreeMap<i32, MemoryLog>,
    commits_at_once: bool,
    append_failures: Vec<LogAccessError>,
}

/// Logs of any number of partitions, all led by this broker. Appends can be delayed or made to fail, and the high
/// watermark can be held back.
#[derive(Debug)]
pub struct MemoryLogs {
    state: Mutex<State>,
    /// Whether appends may proceed.
    open: watch::Sender<bool>,
    /// Counts the changes of high watermarks.
    advanced: watch::Sender<u64>,
}

impl Default for MemoryLogs {
    fn default() -> Self {
        Self {
            state: Mutex::new(State {
                commits_at_once: true,
                ..State::default()
            }),
            open: watch::Sender::new(true),
            advanced: watch::Sender::new(0),
        }
    }
}

impl MemoryLogs {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets whether appends are committed immediately, which is the default. Otherwise, [`Self::commit_all`] commits
    /// them.
    pub fn set_commits_at_once(&self, commits_at_once: bool) {
        self.state().commits_at_once = commits_at_once;
    }

    /// Moves every high watermark to the end of its log.
    pub fn commit_all(&self) {
        for log in self.state().logs.values_mut() {
            log.high_watermark = log.end_offset;
        }

        self.advanced.send_modify(|count| *count += 1);
    }

    /// Removes the batches that are not committed, as a takeover by a follower without them does.
    ///
    /// # Panics
    /// If a batch is malformed.
    pub fn truncate_uncommitted(&self) {
        for log in self.state().logs.values_mut() {
            let header = |batch: &Bytes| {
                BatchHeader::decode(batch).expect("batches are checked when appended")
            };
            log.batches
                .retain(|batch| header(batch).last_offset() < log.high_watermark);
            log.end_offset = log.high_watermark;
        }
    }

    /// Returns the offset before which the records of a partition are deleted. [`Self::records`] still returns them.
    #[must_use]
    pub fn start_offset(&self, partition: i32) -> i64 {
        self.state()
            .logs
            .get(&partition)
            .map_or(0, |log| log.start_offset)
    }

    /// Blocks appends, or lets them proceed again.
    pub fn set_open(&self, open: bool) {
        self.open.send_replace(open);
    }

    /// Makes one append fail, after any failures requested earlier.
    pub fn fail_next_append(&self, error: LogAccessError) {
        self.state().append_failures.push(error);
    }

    /// Returns the batches of a partition.
    #[must_use]
    pub fn batches(&self, partition: i32) -> Vec<Bytes> {
        self.state()
            .logs
            .get(&partition)
            .map(|log| log.batches.clone())
            .unwrap_or_default()
    }

    /// Returns the records of a partition.
    ///
    /// # Panics
    /// If a batch is malformed.
    #[must_use]
    pub fn records(&self, partition: i32) -> Vec<Record> {
        let batches = self.batches(partition);
        batches
            .iter()
            .flat_map(|batch| records(batch).expect("batches are checked when appended"))
            .collect()
    }

    /// Appends a batch to a partition regardless of leadership and returns the offsets assigned to it.
    ///
    /// # Panics
    /// If the batch is malformed.
    pub fn append_now(&self, partition: i32, batch: &Bytes) -> AppendedRange {
        let mut state = self.state();
        let commits_at_once = state.commits_at_once;
        let log = state.logs.entry(partition).or_default();
        let header = BatchHeader::decode(batch).expect("appended batches are well-formed");
        let mut bytes = BytesMut::from(&batch[..]);
        bytes[..BatchHeader::PREFIX_BYTES]
            .copy_from_slice(&header.patched_prefix(log.end_offset, 0));
        log.batches.push(bytes.freeze());

        let range = AppendedRange {
            base_offset: log.end_offset,
            last_offset: log.end_offset + i64::from(header.last_offset_delta),
            is_repeated: false,
        };
        log.end_offset = range.last_offset + 1;

        if commits_at_once {
            log.high_watermark = log.end_offset;
        }

        range
    }
}

impl PartitionLogs for MemoryLogs {
    fn append(
        &self,
        led: LedPartition,
        batch: Bytes,
        _transaction: TransactionCheck,
    ) -> BoxFuture<'_, Result<AppendedRange, LogAccessError>> {
        async move {
            let mut open = self.open.subscribe();
            // The sender is a field of `self`, so the channel cannot be closed.
            let _ = open.wait_for(|open| *open).await;

            {
                let mut state = self.state();
                if !state.append_failures.is_empty() {
                    return Err(state.append_failures.remove(0));
                }
            }

            Ok(self.append_now(led.partition, &batch))
        }
        .boxed()
    }

    fn committed(
        &self,
        led: LedPartition,
        end_offset: i64,
    ) -> BoxFuture<'_, Result<(), LogAccessError>> {
        async move {
            let mut advanced = self.advanced.subscribe();
            // The channel cannot be closed, as in `append`.
            let _ = advanced
                .wait_for(|_| self.high_watermark(led) >= Some(end_offset))
                .await;

            Ok(())
        }
        .boxed()
    }

    fn high_watermark(&self, led: LedPartition) -> Option<i64> {
        Some(
            self.state()
                .logs
                .get(&led.partition)
                .map_or(0, |log| log.high_watermark),
        )
    }

    fn bounds(&self, led: LedPartition) -> Result<LogBounds, LogAccessError> {
        let log_end_offset = self
            .state()
            .logs
            .get(&led.partition)
            .map_or(0, |log| log.end_offset);

        Ok(LogBounds {
            log_start_offset: self.start_offset(led.partition),
            log_end_offset,
        })
    }

    fn delete_records(&self, led: LedPartition, offset: i64) {
        let mut state = self.state();
        let log = state.logs.entry(led.partition).or_default();
        assert!(
            offset <= log.high_watermark,
            "only committed records may be deleted"
        );

        log.start_offset = log.start_offset.max(offset);
    }

    fn read(
        &self,
        led: LedPartition,
        offset: i64,
        max_bytes: usize,
    ) -> BoxFuture<'_, Result<Bytes, LogAccessError>> {
        // Like the log on a disk: the first batch is complete, and the limit may cut the last one anywhere.
        let mut bytes = BytesMut::new();
        let mut end = 0;
        for batch in self.batches(led.partition) {
            let header = BatchHeader::decode(&batch).expect("batches are checked when appended");
            if header.last_offset() >= offset {
                end = if bytes.is_empty() {
                    max_bytes.max(batch.len())
                } else {
                    end
                };
                bytes.extend_from_slice(&batch[..batch.len().min(end - bytes.len())]);
            }
        }

        async move { Ok(bytes.freeze()) }.boxed()
    }
}
