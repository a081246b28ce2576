//! What a start does with each segment of a log, and where the log begins and ends. Nothing here has an effect.
//!
//! [`Fate::of`] decides before the batches of a segment are read, and [`Ending::of`] afterwards. [`StartEvidence`] says
//! where the log begins. `docs/internals/replicas.md` prints the tables, and a test keeps them current.

#[cfg(test)]
mod tests;

use dohle_model::Offset;

/// What is known about a segment before its batches are read.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SegmentEvidence {
    /// The log has ended in an earlier segment.
    pub(super) is_beyond_end: bool,
    /// The segment begins before the end of the one before it.
    pub(super) overlaps_previous: bool,
    /// The segment and its indexes have been synced, by a clean shutdown or by a flush after it was sealed.
    pub(super) was_synced: bool,
    /// The `.log` file is there, and agrees with the indexes and with `segment-checkpoint`.
    pub(super) has_matching_files: bool,
}

/// What a start does with a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// The segment is used as it is.
    Trust,
    /// All batches are verified, and the indexes are rebuilt. Damage may be an incomplete write, so the segment ends
    /// there, unless that place is known to have been durable.
    Scan,
    /// Like [`Self::Scan`] for a segment that was durable as a whole. The batches after damage stay in place.
    Mend,
    /// The segment leaves the log, and its batches stay in a file that ends in `.damaged`.
    SetAside,
}

impl Fate {
    /// The fate that follows from the evidence. The first row that matches decides.
    pub(super) fn of(evidence: SegmentEvidence) -> Self {
        let SegmentEvidence {
            is_beyond_end,
            overlaps_previous,
            was_synced,
            has_matching_files,
        } = evidence;

        match (
            is_beyond_end,
            overlaps_previous,
            was_synced,
            has_matching_files,
        ) {
            (true, _, _, _) | (_, true, _, _) => Self::SetAside,
            (false, false, false, _) => Self::Scan,
            (false, false, true, false) => Self::Mend,
            (false, false, true, true) => Self::Trust,
        }
    }

    /// Whether `has_matching_files` makes a difference. Otherwise, a start need not open the files to find that out.
    pub(super) fn depends_on_files(evidence: SegmentEvidence) -> bool {
        let fate = |has_matching_files| {
            Self::of(SegmentEvidence {
                has_matching_files,
                ..evidence
            })
        };

        fate(true) != fate(false)
    }
}

/// What is known about the end of a segment whose batches have been read, and which is not the last one.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct EndEvidence {
    /// The last intact batch ends before the next segment begins.
    pub(super) has_gap: bool,
    /// All offsets before the next segment have been durable.
    pub(super) was_durable: bool,
    /// The file had bytes after its last intact batch.
    pub(super) was_truncated: bool,
    /// The file is missing, or smaller than `segment-checkpoint` says.
    pub(super) has_shrunk: bool,
    /// Compaction or the limits of the index [explain the gap](crate::gaps::GapAfterSegment::is_legitimate).
    pub(super) is_gap_legitimate: bool,
}

/// What follows the last intact batch of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    /// The next segment continues the log.
    Continues,
    /// The log continues, but the offsets before the next segment are damage, which a repair may fill.
    Hole,
    /// The log ends here, because a crash has taken records that were not durable yet.
    EndOfLog,
}

impl Ending {
    /// The ending that follows from the evidence. The first row that matches decides.
    pub(super) fn of(evidence: EndEvidence) -> Self {
        let EndEvidence {
            has_gap,
            was_durable,
            was_truncated,
            has_shrunk,
            is_gap_legitimate,
        } = evidence;

        match (
            has_gap,
            was_durable,
            was_truncated,
            has_shrunk,
            is_gap_legitimate,
        ) {
            (false, _, _, _, _) => Self::Continues,
            // Damage to records that were once durable must not cost the later segments.
            (true, false, true, _, _) | (true, false, _, _, false) => Self::EndOfLog,
            (true, _, true, _, _) | (true, _, _, true, _) => Self::Hole,
            (true, _, false, false, _) => Self::Continues,
        }
    }
}

/// What is known about the start of a log whose segments have been opened.
#[derive(Clone, Copy, Debug)]
pub(super) struct StartEvidence {
    /// The offset in `log-start-offset-checkpoint`.
    pub(super) checkpoint: Offset,
    /// The offset in the folder of a log that may begin before its first segment.
    pub(super) start_file: Option<Offset>,
    /// The end of the last segment, if there is one.
    pub(super) log_end_offset: Option<Offset>,
    /// The recovery point, if the log was closed cleanly.
    pub(super) closed_at: Option<Offset>,
}

impl StartEvidence {
    /// Whether the checkpoint lies beyond the end of a log that has lost no record, and so has never reached it.
    pub(super) fn has_damaged_checkpoint(self) -> bool {
        self.is_checkpoint_beyond_end()
            && self.closed_at.is_some()
            && self.closed_at == self.log_end_offset
    }

    fn is_checkpoint_beyond_end(self) -> bool {
        self.log_end_offset.is_none_or(|end| end < self.checkpoint)
    }

    /// The offset before which all records count as deleted. The first row that matches decides.
    pub(super) fn start(self) -> Offset {
        match self.start_file {
            // A checkpoint beyond the end may be damaged, and would make a leader delete all remote records.
            Some(start) if self.is_checkpoint_beyond_end() => start,
            Some(start) => start.max(self.checkpoint),
            None if self.has_damaged_checkpoint() => Offset(0),
            None => self.checkpoint,
        }
    }

    /// Whether the log has no segment that reaches its start. All its segments are then set aside for an empty one.
    pub(super) fn needs_empty_log(self) -> bool {
        self.log_end_offset.is_none_or(|end| end < self.start())
    }
}
