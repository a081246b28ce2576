//! Gives each segment of a log its [`Fate`], and carries that out.
//!
//! The segments take turns, oldest first, because the fate of one depends on where the one before it has ended.

use std::io;
use std::sync::Arc;

use dohle_model::Offset;
use dohle_seams::OpenMode;

use super::LogLoader;
use crate::damage::check::report_corrupt;
use crate::gaps::GapAfterSegment;
use crate::recovery::fate::{EndEvidence, Ending, Fate, SegmentEvidence};
use crate::segment::{RecoveryResult, Segment};
use crate::set_aside::damaged_tails;

impl LogLoader<'_> {
    /// Puts an empty segment in the place of each missing one, so that a repair has a segment to fill.
    pub(super) fn replace_missing_segments(&mut self) -> io::Result<()> {
        for base in self.survey.missing_segments() {
            let path = self.folder.file(*base, "log");
            self.folder.disk.open(&path, OpenMode::CreateNew)?;
            self.needs_folder_sync = true;
        }

        Ok(())
    }

    pub(super) fn remove_orphaned_indexes(&mut self) -> io::Result<()> {
        for name in self.survey.orphaned_indexes() {
            self.folder.remove_if_there(&self.folder.path.join(name))?;
            self.needs_folder_sync = true;
        }

        Ok(())
    }

    /// Returns the segments that stay in the log, the last one ready for appends. There may be none.
    pub(super) fn open_segments(&mut self) -> io::Result<Vec<Arc<Segment>>> {
        let bases = self.folder.offsets_of("log")?;
        // Reserve space for the first segment of a new log, but no more: there may be very many logs.
        let mut segments: Vec<Arc<Segment>> = Vec::with_capacity(bases.len().max(1));
        let mut has_ended = false;

        for (at, base) in bases.iter().copied().enumerate() {
            let next_base = bases.get(at + 1).copied();
            let previous = segments.last();

            let mut evidence = SegmentEvidence {
                is_beyond_end: has_ended,
                overlaps_previous: previous.is_some_and(|previous| base < previous.next_offset()),
                was_synced: self.survey.was_synced(next_base),
                has_matching_files: false,
            };
            let opened = if Fate::depends_on_files(evidence) {
                self.survey.open_if_matching(base, next_base)?
            } else {
                None
            };
            evidence.has_matching_files = opened.is_some();

            match Fate::of(evidence) {
                Fate::Trust => {
                    let segment = opened.expect("only matching files are trusted");
                    if next_base.is_some() {
                        segment.set_durable();
                    }

                    segments.push(Arc::new(segment));
                }
                fate @ (Fate::Scan | Fate::Mend) => {
                    let base = self.rename_if_overflowed(base, next_base)?;
                    if let Some(previous) = previous {
                        previous.set_next_offset(base);
                    }

                    let (segment, ending) = self.recover_and_seal(base, next_base, fate)?;
                    has_ended = ending == Some(Ending::EndOfLog);
                    segments.push(Arc::new(segment));
                }
                Fate::SetAside => {
                    tracing::warn!(
                        topic_partition = %self.options.topic_partition,
                        segment = base.0,
                        "removed a segment that does not continue the previous one"
                    );

                    self.set_aside(base)?;
                }
            }
        }

        // The active segment may have been set aside. A segment that has ended the log has replaced it already.
        if segments.len() < bases.len()
            && !has_ended
            && let Some(last) = segments.pop()
        {
            segments.push(self.make_active(last)?);
        }

        Ok(segments)
    }

    /// Removes a segment from the log, and keeps its batches in a file that nothing reads.
    pub(super) fn set_aside(&mut self, base: Offset) -> io::Result<()> {
        if let Some(tail) = damaged_tails::rename_segment(self.folder, base)? {
            tail.report(&self.options.topic_partition);
        }

        self.remove_segment(base)
    }

    fn make_active(&mut self, segment: Arc<Segment>) -> io::Result<Arc<Segment>> {
        if segment.unseal(self.options.index_bytes())?.is_some() {
            return Ok(segment);
        }

        let (mended, _) = self.recover(segment.base_offset(), None, Fate::Mend)?;
        Ok(Arc::new(mended))
    }

    /// Scans or mends a segment, and seals it if the log continues after it. The last segment has no [`Ending`].
    fn recover_and_seal(
        &mut self,
        base: Offset,
        next_base: Option<Offset>,
        fate: Fate,
    ) -> io::Result<(Segment, Option<Ending>)> {
        let Some(next_base) = next_base else {
            let (segment, _) = self.recover(base, None, fate)?;
            return Ok((segment, None));
        };

        let indexed_end = self.survey.indexed_end(base)?;
        let (segment, recovered) = self.recover(base, Some(next_base), fate)?;

        let gap = GapAfterSegment {
            base_offset: base,
            end: segment.next_offset(),
            next_base_offset: next_base,
            indexed_end,
            has_gaps: recovered.has_gaps,
        };
        let ending = Ending::of(EndEvidence {
            has_gap: gap.end < next_base,
            was_durable: fate == Fate::Mend || next_base <= self.survey.durable_end(),
            was_truncated: recovered.cut_bytes > 0,
            has_shrunk: self.survey.has_shrunk(&segment),
            is_gap_legitimate: gap.is_legitimate(self.options.cleaned_end),
        });

        match ending {
            Ending::EndOfLog => return Ok((segment, Some(ending))),
            Ending::Hole => self.note_hole(&segment, next_base),
            Ending::Continues => {}
        }

        segment.set_next_offset(next_base);
        segment.seal()?;
        Ok((segment, Some(ending)))
    }

    /// Scans or mends a segment. Returns it unsealed, and what was found in it.
    fn recover(
        &mut self,
        base: Offset,
        next_base: Option<Offset>,
        fate: Fate,
    ) -> io::Result<(Segment, RecoveryResult)> {
        let trusted_below = if fate == Fate::Mend {
            self.mended.insert(base);
            Offset(i64::MAX)
        } else {
            self.survey.durable_end()
        };

        let size_bytes = self
            .folder
            .disk
            .facts(&self.folder.file(base, "log"))?
            .map(|facts| facts.size_bytes);
        let unchanged = self
            .survey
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
