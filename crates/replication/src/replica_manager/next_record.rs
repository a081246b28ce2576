//! Finds the record that a group has to process next, and how long it has been waiting.

use std::ops::ControlFlow;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use dohle_log::{BatchQuery, Waiting};
use dohle_model::Offset;
use dohle_protocol::record_batch::BatchHeader;

use crate::partition::{Partition, PartitionError};
use crate::replica_manager::ReplicaManager;

/// The number of offsets that the first lookups cover. Nearly every search ends with the first.
const FIRST_LOOKUP_OFFSETS: [i64; 4] = [1, 4, 16, 256];
/// The number of offsets that each further lookup covers.
const LOOKUP_OFFSETS: i64 = 4096;
/// The most lookups and batches of one search, so that the other searches of its request get their turn.
const LOOKUPS_MAX: usize = 64;
const BATCHES_MAX: usize = 4096;
/// The part of a log in which one lookup reads the headers of batches.
const LOOKUP_BYTES_MAX: usize = 1024 * 1024;
/// How long a record may have waited for the creation of its topic.
const CREATION_MS_MAX: i64 = 10_000;

/// The first record for applications from some offset on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NextRecord {
    /// The record's offset, or the high watermark if there is none. If the search was cut short, the offset that it has
    /// reached.
    pub offset: Offset,
    /// The time since the record was appended. `None` if there is no such record, if the search was cut short, or if
    /// the record has neither a sample of the log's end before it nor a credible timestamp.
    pub age: Option<Duration>,
    /// Whether the search has reached its limits first. Another one can go on at `offset`.
    pub is_cut_short: bool,
}

impl ReplicaManager {
    /// Skips deleted records, markers, aborted records and the gaps of compaction, from `offset` up to
    /// `high_watermark`. It takes the number of batches that it has looked at from `batches_left`, and stops when none
    /// is left. Blocks.
    ///
    /// # Errors
    /// The disk's error, or that the log has been truncated meanwhile.
    pub fn next_record(
        &self,
        partition: &Partition,
        offset: Offset,
        high_watermark: Offset,
        batches_left: &AtomicI64,
    ) -> Result<NextRecord, PartitionError> {
        let reader = partition.reader();
        let stable_end = partition.last_stable_offset().min(high_watermark);
        let mut offset = offset.max(reader.log_start_offset());
        let mut batch_count = 0;
        let counts = FIRST_LOOKUP_OFFSETS
            .into_iter()
            .chain(std::iter::repeat(LOOKUP_OFFSETS));
        for count in counts.take(LOOKUPS_MAX) {
            if offset >= high_watermark
                || batch_count >= BATCHES_MAX
                || batches_left.load(Ordering::Relaxed) <= 0
            {
                break;
            }

            // Looking at remote batches would cost a download for every idle group, again and again.
            if reader.is_remote(offset) {
                let found = reader.next_remote_record(offset);
                match found.unwrap_or(ControlFlow::Break((offset, -1))) {
                    ControlFlow::Break((next, timestamp)) => {
                        return Ok(self.remote_record(partition, next, timestamp));
                    }
                    ControlFlow::Continue(local) => offset = local,
                }

                continue;
            }

            let marks_aborted = offset < stable_end;
            let upper_bound = if marks_aborted {
                stable_end
            } else {
                high_watermark
            };
            let query = BatchQuery {
                offset,
                count,
                upper_bound,
                max_bytes: LOOKUP_BYTES_MAX,
                at_least_one_batch: true,
                marks_aborted,
            };

            let (slice, batches) = reader
                .list_batches(&query, Waiting::ForDisk)
                .map_err(|error| partition.read_error(error))?;
            batch_count += batches.len();
            batches_left.fetch_sub(
                i64::try_from(batches.len()).unwrap_or(count),
                Ordering::Relaxed,
            );

            let with_record = batches
                .iter()
                .find(|batch| batch.has_data && !batch.is_aborted);
            if let Some(batch) = with_record {
                let offset = offset.max(batch.base_offset);
                let header = slice
                    .file
                    .read_region(batch.position, BatchHeader::SIZE_BYTES);
                let header = header
                    .map_err(|error| partition.read_error(reader.slice_error(offset, error)))?;
                let age = BatchHeader::decode(&header)
                    .ok()
                    .and_then(|header| self.age(partition, offset, &header));
                return Ok(NextRecord {
                    offset,
                    age,
                    is_cut_short: false,
                });
            }

            offset = batches
                .last()
                .map_or(upper_bound, |last| last.last_offset.plus(1));
        }

        Ok(NextRecord {
            offset: offset.min(high_watermark),
            age: None,
            is_cut_short: offset < high_watermark,
        })
    }

    /// The time since the record at `offset` was appended. The latest timestamp in its batch is the closest to that.
    fn age(&self, partition: &Partition, offset: Offset, batch: &BatchHeader) -> Option<Duration> {
        let age_ms = self
            .replicas
            .environment()
            .clock
            .now_ms()
            .saturating_sub(batch.max_timestamp);
        let by_timestamp = Duration::from_millis(u64::try_from(age_ms).unwrap_or(0));
        if batch.is_log_append_time() {
            return Some(by_timestamp);
        }

        // A record that is dated before its folder was either copied here, or has brought its date from elsewhere.
        // Only samples can tell which.
        let is_credible = batch.max_timestamp >= 0
            && (self.replicas.log_ends().covers(partition, offset)
                || Some(batch.max_timestamp) >= self.created_ms(partition));
        self.replicas
            .log_ends()
            .age(partition, offset, is_credible.then_some(by_timestamp))
    }

    /// The result for a record in remote storage. `timestamp` is the timestamp of a record nearby, or -1.
    fn remote_record(&self, partition: &Partition, offset: Offset, timestamp: i64) -> NextRecord {
        let age_ms = u64::try_from(
            self.replicas
                .environment()
                .clock
                .now_ms()
                .saturating_sub(timestamp),
        )
        .unwrap_or(0);
        let age = self.replicas.log_ends().age(
            partition,
            offset,
            (timestamp >= 0).then(|| Duration::from_millis(age_ms)),
        );

        NextRecord {
            offset,
            age,
            is_cut_short: false,
        }
    }

    /// When the creation of a replica's folder has begun at the earliest.
    fn created_ms(&self, partition: &Partition) -> Option<i64> {
        let path = partition
            .reader()
            .active_file()
            .with_file_name("partition.metadata");
        Some(
            self.replicas
                .environment()
                .disk
                .facts(&path)
                .ok()??
                .modified_ms
                - CREATION_MS_MAX,
        )
    }
}
