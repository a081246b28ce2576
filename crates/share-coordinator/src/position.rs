//! The position of a share partition: its offsets, with the leader epoch in which they were stored.
//!
//! As for a consumer (KIP-320), the offsets beyond the end of that epoch are those of records that the log has lost.
//! Other records get these offsets, and the group must not mistake them for finished ones.

use crate::ShareState;
use crate::batches::StateBatches;

/// Reconciles a state with a log that has other records from `end` on. Returns the state without these offsets, or
/// `None` if it has not reached them.
///
/// The leader of a partition and the lag pass the end of [`ShareState::offsets_epoch`]. The coordinator passes the
/// offset at which a mirror has truncated, because a mirror's records keep the epochs of their source.
#[must_use]
pub fn reconcile(state: &ShareState, end: i64) -> Option<ShareState> {
    if state.end_offset() <= end {
        return None;
    }

    let mut batches = state.batches();
    batches.remove_from(end);

    // A leader stores the start offset before the batches. If it fails in between, fewer finished jobs come again.
    let start_offset = batches.advance_from(state.start_offset.min(end));

    Some(ShareState {
        state_epoch: state.state_epoch,
        start_offset,
        state_batches: batches.as_slice().to_vec(),
        offsets_epoch: state.offsets_epoch,
    })
}

impl ShareState {
    /// The offset after all that the state has, or -1 if it has no offsets.
    #[must_use]
    pub fn end_offset(&self) -> i64 {
        let last = self.state_batches.last();
        let batches_end = last.map_or(-1, |last| last.last_offset.saturating_add(1));
        batches_end.max(self.start_offset)
    }

    /// The number of offsets from the start offset on that are acknowledged or archived.
    #[must_use]
    pub fn delivery_complete_count(&self) -> i32 {
        self.batches().complete_count()
    }

    pub(crate) fn batches(&self) -> StateBatches {
        StateBatches::combined(self.state_batches.clone(), self.start_offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{StateBatch, UNINITIALIZED_START_OFFSET};

    /// A state with acknowledged offsets, each range with its first and its last one.
    fn state(start_offset: i64, acknowledged: &[(i64, i64)]) -> ShareState {
        let batch = |&(first_offset, last_offset)| StateBatch {
            first_offset,
            last_offset,
            delivery_state: 2,
            delivery_count: 1,
        };

        ShareState {
            start_offset,
            state_batches: acknowledged.iter().map(batch).collect(),
            ..ShareState::default()
        }
    }

    #[test]
    fn state_keeps_exactly_the_offsets_that_the_log_has_kept() {
        let stored = state(5, &[(7, 9), (12, 19)]);
        let rows = [
            (20, None),
            (19, Some(state(5, &[(7, 9), (12, 18)]))),
            (12, Some(state(5, &[(7, 9)]))),
            (5, Some(state(5, &[]))),
            (0, Some(state(0, &[]))),
        ];

        for (end, expected) in rows {
            assert_eq!(reconcile(&stored, end), expected, "at {end}");
            if let Some(reconciled) = expected {
                assert_eq!(reconcile(&reconciled, end), None);
            }
        }
    }

    #[test]
    fn reconciled_state_starts_at_its_first_unfinished_offset() {
        let stored = state(5, &[(5, 9), (12, 19)]);
        assert_eq!(reconcile(&stored, 15), Some(state(10, &[(12, 14)])));
        assert_eq!(reconcile(&stored, 8), Some(state(8, &[])));
    }

    #[test]
    fn state_without_batches_goes_by_its_start_offset() {
        assert_eq!(reconcile(&state(5, &[]), 5), None);
        assert_eq!(reconcile(&state(5, &[]), 4), Some(state(4, &[])));
        assert_eq!(reconcile(&state(UNINITIALIZED_START_OFFSET, &[]), 0), None);
    }
}
