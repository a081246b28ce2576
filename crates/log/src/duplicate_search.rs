//! Finds a retried batch that the state of its producer has lost.
//!
//! A snapshot has only the last batch of each producer. That is usually enough for Kafka, which answers a request
//! before it reads the next. Here, five batches may be in the log without an acknowledgement. If their retries were out
//! of order after a restart or a truncation, the producer would fail, or write them again with a new epoch.

use std::io;

use dohle_model::Offset;
use dohle_protocol::record_batch::BatchHeader;

use crate::batch_walk::SWEEP_BYTES;
use crate::partition_log::PartitionLog;
use crate::producer_state::BATCHES_REMEMBERED;

/// The search ends once it has passed so many bytes, because appends wait for it.
const SEARCHED_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// The number of offsets in the first step back. Each further step is twice as long.
const FIRST_STEP: i64 = 16;
/// A step is read to its end, however large its records turn out to be.
const STEP_MAX: i64 = 16 * 1024;

impl PartitionLog {
    /// Returns the header of the stored batch that `header` repeats, if a snapshot has left it out. Blocks.
    pub(crate) fn search_duplicate(&self, header: &BatchHeader) -> io::Result<Option<BatchHeader>> {
        let Some(mut end) = self.producers.forgotten_before(header) else { return Ok(None) };
        let (mut step, mut searched_bytes, mut left) = (FIRST_STEP, 0, BATCHES_REMEMBERED - 1);
        for segment in self.reader.segments.load().iter().rev() {
            end = end.min(segment.next_offset());
            while end > segment.base_offset() && left > 0 && searched_bytes < SEARCHED_BYTES_MAX {
                let start = Offset(end.0.saturating_sub(step)).max(segment.base_offset());
                let mut own = Vec::new();
                // In the gaps of a compacted log, a step finds nothing, but still has its cost.
                searched_bytes += SWEEP_BYTES as u64;
                searched_bytes += segment.for_each_header(start..end, |it| {
                    let is_own = (it.producer_id, it.producer_epoch) == (header.producer_id, header.producer_epoch);
                    own.extend((is_own && !it.is_control()).then_some(*it));
                })?;
                for stored in own.into_iter().rev().take(left) {
                    if (stored.base_sequence, stored.last_sequence()) == (header.base_sequence, header.last_sequence())
                    {
                        return Ok(self.producers.may_repeat(header, Offset(stored.base_offset)).then_some(stored));
                    }
                    left -= 1;
                }
                (end, step) = (start, STEP_MAX.min(2 * (end.0 - start.0)));
            }
        }
        Ok(None)
    }
}
