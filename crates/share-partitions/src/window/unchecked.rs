//! The offsets that a window has archived, and whose batches its owner has yet to check.
//!
//! A damaged batch looks like a gap, a marker or a job that always fails. So whatever is finished without having been
//! accepted is only stored once the log has confirmed that its batches are intact.

use std::ops::Range;

use dohle_model::Offset;

use super::Window;
use crate::spans::Outcome;

/// Ranges of offsets, in the order in which they were archived.
#[derive(Clone, Debug, Default)]
pub(super) struct Unchecked(Vec<Range<i64>>);

impl Unchecked {
    pub(super) fn add(&mut self, offsets: Range<i64>) {
        match self.0.last_mut() {
            Some(last) if last.end == offsets.start => last.end = offsets.end,
            _ => self.0.push(offsets),
        }
    }

    /// Adds offsets if their delivery ends with their archiving.
    pub(super) fn note_outcome(&mut self, offsets: &Range<i64>, outcome: Outcome) {
        match outcome {
            Outcome::Archiving(_) | Outcome::Archived => self.add(offsets.clone()),
            Outcome::Available | Outcome::Acknowledged => {}
        }
    }

    /// Removes all ranges, and returns them in ascending order.
    pub(super) fn take(&mut self) -> Vec<Range<Offset>> {
        let mut ranges = std::mem::take(&mut self.0);
        ranges.sort_unstable_by_key(|range| range.start);

        ranges
            .into_iter()
            .map(|range| Offset(range.start)..Offset(range.end))
            .collect()
    }
}

impl Window {
    /// Whether an earlier read of the log can still archive a record.
    #[must_use]
    pub fn depends_on_earlier_reads(&self) -> bool {
        !self.is_idle() || !self.unchecked.0.is_empty() || self.writing.is_some()
    }
}
