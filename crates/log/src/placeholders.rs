//! The batches with which the leader of a mirror passes over offsets that it cannot copy.

use bytes::Bytes;
use dohle_model::{LeaderEpoch, Offset};
use dohle_protocol::record_batch::BatchHeader;
use dohle_protocol::transactions::encode_placeholder;

use crate::partition_log::PartitionLog;
use crate::producers::reset::{abort_markers, placed};

/// The offsets of one placeholder. Two of them fit into a segment.
const PLACEHOLDER_OFFSETS: i64 = 1 << 30;
const PLACEHOLDERS_MAX: i64 = 1024;
/// The timestamp of placeholders. With the present time, they would be found by every search for the older records
/// after them.
const NO_TIMESTAMP: i64 = -1;

/// Whether [`PartitionLog::placeholders`] has made this batch, so that the source has another one at its offsets.
#[must_use]
pub fn is_for_skipped_offsets(header: &BatchHeader) -> bool {
    header.is_control() && header.max_timestamp == NO_TIMESTAMP
}

impl PartitionLog {
    /// Returns batches without data that take up the offsets from the end of the log to `end`, so that no reader or
    /// follower meets a gap. With `aborts`, the first ones abort the open transactions, whose markers may have had
    /// these offsets. `None` if there are too few offsets for that, or too many for a few batches.
    #[must_use]
    pub fn placeholders(&self, end: Offset, epoch: LeaderEpoch, aborts: bool) -> Option<Bytes> {
        let markers = if aborts {
            abort_markers(&self.producers, NO_TIMESTAMP)
        } else {
            Vec::new()
        };
        let mut bytes = placed(&markers, self.reader.log_end_offset(), epoch);

        let first = self.reader.log_end_offset().0 + i64::try_from(markers.len()).ok()?;
        if !(0..=PLACEHOLDER_OFFSETS * PLACEHOLDERS_MAX).contains(&(end.0 - first)) {
            return None;
        }

        for base_offset in (first..end.0).step_by(PLACEHOLDER_OFFSETS as usize) {
            let offsets = i32::try_from((end.0 - base_offset).min(PLACEHOLDER_OFFSETS)).ok()?;
            bytes.extend(placed(
                &[encode_placeholder(offsets, NO_TIMESTAMP)],
                Offset(base_offset),
                epoch,
            ));
        }

        Some(bytes.into())
    }
}

#[cfg(test)]
mod tests {
    use dohle_protocol::transactions::TransactionMarker;

    use super::*;
    use crate::producers::state::ProducerStates;

    #[test]
    fn placeholder_leaves_no_producer_and_is_no_sign_of_compaction() {
        let batch = encode_placeholder(5, 1000);
        assert!(!crate::has_gap(&batch, Offset(0)) && !crate::shows_compaction(&batch));

        let mut producers = ProducerStates::default();
        producers.update(
            &BatchHeader::decode(&batch).unwrap(),
            TransactionMarker::decode(&batch),
        );
        assert_eq!(producers, ProducerStates::default());
    }
}
