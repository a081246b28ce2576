//! The batches with which the leader of a mirror passes over offsets that it cannot copy.

use bytes::Bytes;
use dohle_model::{LeaderEpoch, Offset};
use dohle_protocol::record_batch::BatchHeader;
use dohle_protocol::record_filter::without_records;
use dohle_protocol::transactions::encode_producer_reset;

use crate::partition_log::PartitionLog;
use crate::producer_reset::{abort_markers, placed};

/// The offsets of one batch without records. Two of them fit into a segment.
const PLACEHOLDER_OFFSETS: i64 = 1 << 30;
const PLACEHOLDERS_MAX: i64 = 1024;

impl PartitionLog {
    /// Returns batches without records that take up the offsets from the end of the log to `end`, so that no reader or
    /// follower meets a gap. With `aborts`, the first ones abort the open transactions, whose markers may have had
    /// these offsets. `None` if there are too few offsets for that, or too many for a few batches.
    #[must_use]
    pub fn placeholders(&self, end: Offset, epoch: LeaderEpoch, aborts: bool, now_ms: i64) -> Option<Bytes> {
        let markers = if aborts { abort_markers(&self.producers, now_ms) } else { Vec::new() };
        let mut bytes = placed(&markers, self.reader.log_end_offset(), epoch);
        let first = self.reader.log_end_offset().0 + i64::try_from(markers.len()).ok()?;
        if !(0..=PLACEHOLDER_OFFSETS * PLACEHOLDERS_MAX).contains(&(end.0 - first)) {
            return None;
        }
        let template = BatchHeader::decode(&encode_producer_reset(now_ms)).expect("built by this broker");
        for base_offset in (first..end.0).step_by(PLACEHOLDER_OFFSETS as usize) {
            let last_offset_delta = i32::try_from((end.0 - base_offset).min(PLACEHOLDER_OFFSETS) - 1).ok()?;
            let header = BatchHeader {
                base_offset,
                last_offset_delta,
                partition_leader_epoch: epoch.0,
                attributes: 0,
                ..template
            };
            bytes.extend(without_records(&header));
        }
        Some(bytes.into())
    }
}
