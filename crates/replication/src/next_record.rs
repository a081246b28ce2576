//! Finds the record that a group has to process next, and how long it has been waiting.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use dohle_log::{BatchQuery, ListedBatch, LogSlice, Waiting};
use dohle_model::Offset;
use dohle_protocol::record_batch::BatchHeader;

use crate::{Partition, PartitionError, ReplicaManager};

/// The number of offsets that each lookup covers. Nearly every search ends with the first.
const LOOKUP_OFFSETS: [i64; 6] = [1, 4, 16, 256, 4096, 4096];
/// The part of a log in which one lookup reads the headers of batches.
const LOOKUP_BYTES_MAX: usize = 1024 * 1024;

/// The first record for applications from some offset on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NextRecord {
    /// Its offset, or the high watermark if there is none. If the search was cut short, the offset that it has reached.
    pub offset: Offset,
    /// The time since it was appended. `None` if there is no such record, if the search was cut short, or if the record
    /// is older than this leadership and has no timestamp.
    pub age: Option<Duration>,
}

impl ReplicaManager {
    /// Passes over deleted records, markers, aborted records and the gaps of compaction, from `offset` up to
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
        let (reader, stable_end) = (partition.reader(), partition.last_stable_offset().min(high_watermark));
        let mut offset = offset.max(reader.log_start_offset());
        for count in LOOKUP_OFFSETS {
            if offset >= high_watermark || batches_left.load(Ordering::Relaxed) <= 0 {
                break;
            }
            let marks_aborted = offset < stable_end;
            let upper_bound = if marks_aborted { stable_end } else { high_watermark };
            let max_bytes = LOOKUP_BYTES_MAX;
            let query = BatchQuery { offset, count, upper_bound, max_bytes, at_least_one_batch: true, marks_aborted };
            let (slice, batches) =
                reader.list_batches(&query, Waiting::ForDisk).map_err(|error| partition.read_error(error))?;
            batches_left.fetch_sub(i64::try_from(batches.len()).unwrap_or(count), Ordering::Relaxed);
            if let Some(batch) = batches.iter().find(|batch| batch.has_data && !batch.is_aborted) {
                let offset = offset.max(batch.base_offset);
                let timestamp = timestamp_of(&slice, batch)
                    .map_err(|error| partition.read_error(reader.slice_error(offset, error)))?;
                let age_ms = timestamp.map(|timestamp| self.environment().clock.now_ms().saturating_sub(timestamp));
                let by_timestamp = age_ms.map(|age_ms| Duration::from_millis(u64::try_from(age_ms).unwrap_or(0)));
                return Ok(NextRecord { offset, age: self.log_ends().age(partition, offset, by_timestamp) });
            }
            offset = batches.last().map_or(upper_bound, |last| last.last_offset.plus(1));
        }
        Ok(NextRecord { offset: offset.min(high_watermark), age: None })
    }
}

/// The latest timestamp in a batch, which is the closest to its append.
fn timestamp_of(slice: &LogSlice, batch: &ListedBatch) -> std::io::Result<Option<i64>> {
    let bytes = slice.file.read_region(batch.position, BatchHeader::SIZE_BYTES)?;
    Ok(BatchHeader::decode(&bytes).ok().map(|header| header.max_timestamp).filter(|timestamp| *timestamp >= 0))
}
