//! Opens the segments of a log, one after the other.

use std::io;
use std::sync::Arc;

use dohle_model::Offset;

use super::LogLoader;
use crate::damage::check::report_corrupt;
use crate::gaps::GapAfterSegment;
use crate::segment::index::SegmentIndex;
use crate::segment::{RecoveryResult, Segment};
use crate::set_aside::damaged_tails;

impl LogLoader<'_> {
    /// Opens or recovers all segments, and prepares the last one for appends. There may be none.
    pub(super) fn open_segments(&mut self) -> io::Result<Vec<Arc<Segment>>> {
        let bases = self.folder.offsets_of("log")?;
        // Reserve space for the first segment of a new log, but no more: there may be very many logs.
        let mut segments: Vec<Arc<Segment>> = Vec::with_capacity(bases.len().max(1));
        let mut cut = false;
        for (at, base) in bases.iter().copied().enumerate() {
            let next_base = bases.get(at + 1).copied();

            let overlaps = |before: &Arc<Segment>| base < before.next_offset();
            if cut || segments.last().is_some_and(overlaps) {
                tracing::warn!(
                    topic_partition = %self.options.topic_partition,
                    segment = base.0,
                    "removed a segment that does not continue the previous one"
                );

                if let Some(tail) = damaged_tails::rename_segment(self.folder, base)? {
                    tail.report(&self.options.topic_partition);
                }

                self.remove_segment(base)?;
                continue;
            }

            // A flush includes the indexes of sealed segments, but not those of the active one. If the recovery point
            // is inside the next segment, and not just at its base, the flush took place after this segment was sealed.
            let trusted = self.options.clean_shutdown
                || next_base.is_some_and(|next| next < self.recovery_point());
            let opened = if trusted {
                self.open_trusted(base, next_base)?
            } else {
                None
            };

            if let Some(segment) = opened
                && !self.contradicts_checkpoint(&segment, next_base.is_none())
            {
                segments.push(Arc::new(segment));
                continue;
            }

            let base = self.rename_if_overflowed(base, next_base)?;
            if let Some(before) = segments.last() {
                before.set_next_offset(base);
            }

            let indexed_end = if next_base.is_some() {
                self.indexed_end(base)?
            } else {
                None
            };

            let (segment, recovered) = self.recover(base, next_base, trusted)?;
            let RecoveryResult {
                cut_bytes,
                has_gaps,
                ..
            } = recovered;

            let end = segment.next_offset();
            // Damage to data that was once durable does not affect later segments.
            let next_after_gap =
                next_base.filter(|next| !trusted && end.max(self.durable_end()) < *next);
            cut = next_after_gap.is_some_and(|next_base_offset| {
                let gap = GapAfterSegment {
                    base_offset: base,
                    end,
                    next_base_offset,
                    indexed_end,
                    has_gaps,
                };

                cut_bytes > 0 || !gap.is_legitimate(self.options.cleaned_end)
            });

            if !cut && let Some(next_base) = next_base {
                let is_shorter = self
                    .synced(base)
                    .is_some_and(|synced| segment.size_bytes() < synced.size_bytes);
                if is_shorter || cut_bytes > 0 || self.emptied.contains(&base) {
                    self.note_shortened(&segment, end, next_base);
                }

                segment.set_next_offset(next_base);
                segment.seal()?;
            }

            segments.push(Arc::new(segment));
        }

        if bases.len() > segments.len()
            && !cut
            && let Some(last) = segments.pop()
        {
            // The active segment was removed. This one replaces it.
            let index_bytes = self.options.index_bytes();
            segments.push(match last.unseal(index_bytes)? {
                Some(()) => last,
                None => Arc::new(self.recover(last.base_offset(), None, true)?.0),
            });
        }

        Ok(segments)
    }

    /// Reads [`GapAfterSegment::indexed_end`], before a recovery replaces the index.
    fn indexed_end(&self, base: Offset) -> io::Result<Option<Offset>> {
        let index = SegmentIndex::open_sealed(self.folder, base, u64::MAX)?;
        Ok(index
            .and_then(|index| index.last_time())
            .map(|(_, relative)| base.plus(i64::from(relative) + 1)))
    }

    fn open_trusted(&self, base: Offset, next_base: Option<Offset>) -> io::Result<Option<Segment>> {
        if self.emptied.contains(&base) {
            return Ok(None);
        }

        let has_aborted = self.with_aborted.contains(&base);
        let opened = Segment::open_sealed(
            self.folder,
            base,
            next_base,
            has_aborted,
            self.options.now_ms,
        )?;

        let Some(segment) = opened else {
            return Ok(None);
        };

        if next_base.is_some() {
            segment.set_durable();
            return Ok(Some(segment));
        }

        // No check compares the indexes of the active segment. A clean shutdown has made the largest timestamp the last
        // entry, and one that damage has raised would keep the segment for ever.
        let last_entry = segment.max_timestamp();
        let is_usable = segment.unseal(self.options.index_bytes())?.is_some()
            && segment.max_timestamp() == last_entry
            && segment.matches_time_entry(last_entry)?;
        Ok(is_usable.then_some(segment))
    }

    /// Returns the unsealed segment, and what was found in it.
    fn recover(
        &mut self,
        base: Offset,
        next_base: Option<Offset>,
        trusted: bool,
    ) -> io::Result<(Segment, RecoveryResult)> {
        if trusted {
            self.repaired.insert(base);
        }

        let trusted_below = if trusted {
            Offset(i64::MAX)
        } else {
            self.durable_end()
        };

        let size_bytes = self
            .folder
            .disk
            .facts(&self.folder.file(base, "log"))?
            .map(|facts| facts.size_bytes);
        let unchanged = self
            .synced(base)
            .filter(|synced| Some(synced.size_bytes) == size_bytes);
        let end = next_base
            .or(unchanged.map(|synced| synced.next_offset))
            .unwrap_or(Offset(i64::MAX));

        let (segment, recovered) = Segment::recover(
            self.folder,
            base..end,
            trusted_below,
            self.options.index_bytes(),
            self.options.index_interval_bytes(),
            self.options.now_ms,
        )?;

        for place in &recovered.damaged {
            report_corrupt(&self.options.topic_partition, &segment, place);
            self.damage.add_unreadable(place.offsets.clone());
        }

        if let Some(tail) = &recovered.set_aside {
            tail.report(&self.options.topic_partition);
        }

        if recovered.cut_bytes > 0 {
            tracing::warn!(
                topic_partition = %self.options.topic_partition,
                segment = base.0,
                next_offset = segment.next_offset().0,
                cut_bytes = recovered.cut_bytes,
                "truncated a segment after its last valid batch"
            );
        }

        self.recovered_epochs.extend(&recovered.epochs);
        Ok((segment, recovered))
    }
}
