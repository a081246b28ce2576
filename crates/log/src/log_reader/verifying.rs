//! Verifies the batches and gaps at some offsets, for a reader that is about to give their records up.

use std::io;
use std::ops::Range;

use dohle_model::Offset;

use super::LogReader;
use crate::damage::{KnownDamage, overlap};
use crate::error::ReadError;
use crate::segment::{Segment, SegmentScan};
use crate::waiting::Waiting;

impl LogReader {
    /// Verifies that the batches with these offsets are intact and in their places. Where there is a gap, the batches
    /// on both sides of it must be so. `ranges` are ordered by their starts. Blocks.
    ///
    /// Offsets before the local log pass, because [`Self::list_batches`] has verified their download. So do those
    /// that an operator has given up.
    ///
    /// # Errors
    /// Returns [`ReadError::Damaged`] with the first offsets that fail, or the disk's error.
    pub fn verify_offsets(&self, ranges: &[Range<Offset>]) -> Result<(), ReadError> {
        self.unless_deleted(Waiting::ForDisk, || self.try_verify_offsets(ranges))
    }

    fn try_verify_offsets(&self, ranges: &[Range<Offset>]) -> Result<(), ReadError> {
        let local = self.local_log_start_offset()..Offset(i64::MAX);
        let ranges: Vec<_> = ranges
            .iter()
            .filter_map(|range| overlap(range, &local))
            .collect();
        let Some(end) = ranges.iter().map(|range| range.end).max() else {
            return Ok(());
        };

        let known = self.known_damage();
        if let Some(hole) = ranges
            .iter()
            .find_map(|range| known.first_unreadable_in(range))
        {
            return Err(ReadError::Damaged(hole));
        }

        let segments = self.segments.load_full();
        let first = segments.partition_point(|segment| segment.next_offset() <= ranges[0].start);
        for segment in segments[first..]
            .iter()
            .take_while(|it| it.base_offset() < end)
        {
            let damaged = first_damage(segment, &ranges, &known).map_err(ReadError::of(segment))?;
            if let Some(offsets) = damaged {
                return Err(ReadError::Damaged(offsets));
            }
        }

        let log_end = self.log_end_offset();
        if end > log_end {
            return Err(ReadError::Damaged(log_end..end));
        }

        Ok(())
    }
}

/// The first offsets among `ranges` at which a segment is damaged.
fn first_damage(
    segment: &Segment,
    ranges: &[Range<Offset>],
    known: &KnownDamage,
) -> io::Result<Option<Range<Offset>>> {
    let covered = segment.base_offset()..segment.next_offset();
    let mut current: Option<SegmentScan> = None;

    for range in ranges.iter().filter_map(|range| overlap(range, &covered)) {
        // The markers of small transactions are close together, and share one read.
        let position = segment.position_before(range.start)?;
        let scan = match &mut current {
            Some(scan) if scan.position() >= position => scan,
            _ => current.insert(segment.scan_before(range.start)?),
        };

        scan.pass_batches_before(range.start)?;

        while scan.next_offset() < range.end && !scan.is_at_end() {
            if let Some(header) = scan.intact_batch()? {
                scan.advance(&header);
                continue;
            }

            let corrupt = scan.skip_damage()?;
            let mut lost = ranges
                .iter()
                .filter_map(|range| overlap(range, &corrupt.offsets));
            if let Some(lost) = lost.find(|lost| !known.is_hole(lost)) {
                return Ok(Some(lost));
            }
        }
    }

    Ok(None)
}
