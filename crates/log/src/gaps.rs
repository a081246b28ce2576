//! Offsets without records. Compaction leaves such gaps, but so does a power failure that takes the end of a segment.
//!
//! Dohle begins a segment where the previous one ends, so a gap between two segments usually means lost records. It
//! does not if the next batch was too far away for the 31 bits of the index, or if Apache Kafka has written the
//! segments: its followers name a segment after its first batch, and its cleaner removes the last batches of a segment.

use dohle_model::Offset;
use dohle_protocol::record_batch::BatchHeader;

use crate::segment::RELATIVE_MAX;

/// No batch of a realistic size spans more offsets.
const BATCH_OFFSETS_MAX: i64 = 1 << 24;

/// Whether compaction has removed records from this batch, or between `expected` and the batch.
pub(crate) fn follows_gap(header: &BatchHeader, expected: Offset) -> bool {
    header.base_offset > expected.0 || has_lost_records(header)
}

/// Whether compaction has removed records from this batch. A placeholder has never had more.
fn has_lost_records(header: &BatchHeader) -> bool {
    header.record_count <= header.last_offset_delta && !header.is_placeholder()
}

/// Whether a batch at `offset` may be too far away for the index of a segment that begins at `base_offset`.
pub(crate) fn is_beyond_index(base_offset: Offset, offset: Offset) -> bool {
    offset.0 - base_offset.0 > RELATIVE_MAX - BATCH_OFFSETS_MAX
}

/// Returns the headers of the complete batches in the records of a fetch response.
pub fn batch_headers(mut records: &[u8]) -> impl Iterator<Item = BatchHeader> {
    std::iter::from_fn(move || {
        let header = BatchHeader::decode_complete(records).ok()??;
        records = &records[header.size_bytes()..];
        Some(header)
    })
}

/// Whether any record is missing between `fetch_offset` and the end of the fetched `records`.
#[must_use]
pub fn has_gap(records: &[u8], fetch_offset: Offset) -> bool {
    let mut expected = fetch_offset;
    batch_headers(records).any(|header| {
        let next = Offset(header.last_offset().saturating_add(1));
        follows_gap(&header, std::mem::replace(&mut expected, next))
    })
}

/// Whether the fetched `records` prove that their log was compacted. A gap between batches does not: a lost segment
/// leaves one, too.
#[must_use]
pub fn shows_compaction(records: &[u8]) -> bool {
    batch_headers(records)
        .any(|header| has_lost_records(&header) || header.delete_horizon_ms().is_some())
}

/// A recovered segment that ends with a valid batch, but before the next segment begins.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GapAfterSegment {
    pub(crate) base_offset: Offset,
    /// The offset after the segment's last batch.
    pub(crate) end: Offset,
    pub(crate) next_base_offset: Offset,
    /// The offset after the batch with the largest timestamp, according to the time index that was written when the
    /// segment was sealed. `None` if that index has not survived.
    pub(crate) indexed_end: Option<Offset>,
    /// Whether compaction has removed records within the segment.
    pub(crate) has_gaps: bool,
}

impl GapAfterSegment {
    /// Whether the segment is complete. This replica has compacted its log up to `cleaned_end`.
    pub(crate) fn is_legitimate(self, cleaned_end: Offset) -> bool {
        // Dohle syncs such a segment before it begins the next one. Only the index reveals a loss where earlier
        // releases did not.
        let is_out_of_reach = is_beyond_index(self.base_offset, self.next_base_offset)
            && self.indexed_end.is_none_or(|indexed| indexed <= self.end);
        let was_copied_by_kafka = self.has_gaps && self.indexed_end == Some(self.end);
        self.end < cleaned_end || is_out_of_reach || was_copied_by_kafka
    }
}
