//! Recognizes a retried batch by the stored one, where the state of its producer is not enough.
//!
//! A snapshot has only the last batch of each producer. That is usually enough for Kafka, which answers a request
//! before it reads the next. Here, five batches may be in the log without an acknowledgement. If their retries were out
//! of order after a restart or a truncation, the producer would fail, or write them again with a new epoch.

use std::io;

use bytes::Bytes;
use dohle_model::Offset;
use dohle_protocol::record_batch::{BatchHeader, Record, records_within};
use dohle_protocol::validation::ValidatedBatch;

use crate::Waiting;
use crate::partition_log::PartitionLog;
use crate::producers::state::BATCHES_REMEMBERED;
use crate::segment::batch_walk::SWEEP_BYTES;

/// The search ends once it has passed this many bytes, because appends wait for it.
const SEARCHED_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// The number of offsets in the first step back. Each further step is twice as long.
const FIRST_STEP: i64 = 16;
/// The most offsets in one step. A step is read to its end, however large its records turn out to be.
const STEP_MAX: i64 = 16 * 1024;
/// The memory for the records of each of two batches that are compared.
const COMPARED_BYTES_MAX: usize = 16 * 1024 * 1024;

impl PartitionLog {
    /// Whether `batch` repeats the batch at `offset`, which has the same producer, epoch and sequences. Blocks.
    ///
    /// A coordinator that has lost the end of its log in a power cut can give an epoch out twice, and the first holder
    /// may have left a transaction open here. Only the records tell the two apart. In doubt the answer is no, which
    /// costs the producer an abort instead of its records.
    pub(crate) fn is_retry(&self, batch: &ValidatedBatch, offset: Offset) -> bool {
        let end = self.reader.log_end_offset();
        // A batch beyond the end is part of the same write.
        if !batch.header.is_transactional() || offset >= end {
            return true;
        }

        let Ok(slice) = self.reader.read(offset, 1, end, true, Waiting::ForDisk) else {
            return false;
        };

        let stored = slice.file.read_region(slice.position, slice.size_bytes);
        stored.is_ok_and(|stored| have_same_records(&stored.into(), &batch.bytes))
    }

    /// Returns the header of the stored batch that `header` repeats, if a snapshot has left it out. Blocks.
    pub(crate) fn search_duplicate(&self, header: &BatchHeader) -> io::Result<Option<BatchHeader>> {
        let Some(mut end) = self.producers.forgotten_before(header) else {
            return Ok(None);
        };

        let mut step = FIRST_STEP;
        let mut searched_bytes = 0;
        let mut left = BATCHES_REMEMBERED - 1;
        for segment in self.reader.segments.load().iter().rev() {
            end = end.min(segment.next_offset());
            while end > segment.base_offset() && left > 0 && searched_bytes < SEARCHED_BYTES_MAX {
                let start = Offset(end.0.saturating_sub(step)).max(segment.base_offset());
                let mut own = Vec::new();

                // In the gaps of a compacted log, a step finds nothing, but still has its cost.
                searched_bytes += SWEEP_BYTES as u64;
                searched_bytes += segment.for_each_header(start..end, |it| {
                    let is_own = (it.producer_id, it.producer_epoch)
                        == (header.producer_id, header.producer_epoch);
                    if is_own && !it.is_control() {
                        own.push(*it);
                    }
                })?;

                for stored in own.into_iter().rev().take(left) {
                    if (stored.base_sequence, stored.last_sequence())
                        == (header.base_sequence, header.last_sequence())
                    {
                        let may_repeat = self
                            .producers
                            .may_repeat(header, Offset(stored.base_offset));
                        return Ok(may_repeat.then_some(stored));
                    }

                    left -= 1;
                }

                step = STEP_MAX.min(2 * (end.0 - start.0));
                end = start;
            }
        }

        Ok(None)
    }
}

/// Whether two batches have the same keys, values and headers. Some clients give a retry new timestamps.
fn have_same_records(one: &Bytes, other: &Bytes) -> bool {
    if one.get(BatchHeader::SIZE_BYTES..) == other.get(BatchHeader::SIZE_BYTES..) {
        return true;
    }

    let (Ok(one), Ok(other)) = (
        records_within(one, COMPARED_BYTES_MAX),
        records_within(other, COMPARED_BYTES_MAX),
    ) else {
        return false;
    };

    let content = |record: Record| (record.key, record.value, record.headers);
    one.into_iter()
        .map(content)
        .eq(other.into_iter().map(content))
}
