//! Logs which records a removal has taken, and where they are if they were set aside.

use std::ops::Range;

use dohle_log::{SetAsideCause, SetAsideOutcome};
use dohle_model::Offset;

use super::Removal;
use crate::partition::Partition;
use crate::partition::offsets::Offsets;

/// The part of a log that a removal takes.
enum Part {
    /// Records become unreadable, and their files stay for now.
    Start,
    OldestSegments,
    /// Some of the records with these offsets.
    Within(Range<Offset>),
    /// The corrupt bytes of the segment with these offsets.
    Corrupt(Range<Offset>),
    End,
    Whole,
}

/// What a log was before a removal.
pub(super) struct Report<'a> {
    partition: &'a Partition,
    reason: &'static str,
    part: Part,
    offsets: Offsets,
    first_base_offset: Offset,
    size_bytes: u64,
}

impl<'a> Report<'a> {
    pub(super) fn begin(partition: &'a Partition, removal: &Removal<'_>) -> Self {
        let part = match removal {
            Removal::DeleteRecords { .. }
            | Removal::RemoteRetention { .. }
            | Removal::RemoteStorageDisabled
            | Removal::LeaderStart { .. }
            | Removal::SourceStart { .. } => Part::Start,
            Removal::Retention | Removal::Upload { .. } | Removal::NewLeaderStart { .. } => {
                Part::OldestSegments
            }
            Removal::Compaction(compacted) => Part::Within(compacted.offsets()),
            Removal::Repair(repaired) => Part::Corrupt(repaired.offsets()),
            Removal::Divergence { .. } | Removal::MirrorTruncation { .. } => Part::End,
            Removal::BehindLeader { .. }
            | Removal::BehindBucket { .. }
            | Removal::BehindBackup { .. }
            | Removal::Resync(_)
            | Removal::BehindSource { .. }
            | Removal::MirrorRestart { .. } => Part::Whole,
        };

        Self {
            partition,
            reason: removal.reason(),
            part,
            offsets: partition.offsets.current(),
            first_base_offset: partition.reader().first_base_offset(),
            size_bytes: partition.reader().size_bytes(),
        }
    }

    pub(super) fn end(
        self,
        is_complete: bool,
        set_aside: Option<(SetAsideCause, SetAsideOutcome)>,
    ) {
        if is_complete {
            self.log_removal();
            self.log_raised_start();
        }

        let Some((cause, outcome)) = set_aside else {
            return;
        };
        if outcome.set_aside_bytes > 0 {
            self.log_set_aside(cause, &outcome);
        }

        if outcome.discarded_bytes > 0 && is_complete {
            tracing::warn!(
                topic_partition = %self.partition.topic_partition(),
                reason = %self.reason,
                size_bytes = outcome.discarded_bytes,
                "deleted records that were to be set aside, because the disk has no room for them"
            );
        }
    }

    fn removed_offsets(&self) -> Range<Offset> {
        let reader = self.partition.reader();
        let before = self.offsets;

        match &self.part {
            Part::Start => before.log_start..reader.log_start_offset(),
            Part::OldestSegments => self.first_base_offset..reader.first_base_offset(),
            Part::Within(offsets) | Part::Corrupt(offsets) => offsets.clone(),
            Part::End => reader.log_end_offset().max(before.local_log_start)..before.log_end,
            Part::Whole => before.local_log_start..before.log_end,
        }
    }

    fn log_removal(&self) {
        let removed = self.removed_offsets();
        if removed.is_empty() {
            return;
        }

        let topic_partition = self.partition.topic_partition();
        let reason = self.reason;
        let first_offset = removed.start.0;
        let last_offset = removed.end.0 - 1;
        let size_bytes = match self.part {
            Part::Start => return,
            // The size says nothing here: a segment may lose records and still grow.
            Part::Within(_) => {
                tracing::info!(%topic_partition, %reason, first_offset, last_offset, "removed any obsolete records");
                return;
            }
            Part::Corrupt(_) => {
                tracing::info!(%topic_partition, %reason, first_offset, last_offset, "replaced a damaged segment");
                return;
            }
            Part::Whole => self.size_bytes,
            Part::OldestSegments | Part::End => self
                .size_bytes
                .saturating_sub(self.partition.reader().size_bytes()),
        };

        if size_bytes > 0 {
            tracing::info!(%topic_partition, %reason, first_offset, last_offset, size_bytes, "removed records from a log");
        }
    }

    /// Names the records that have become unreadable, although their files stay.
    fn log_raised_start(&self) {
        let reader = self.partition.reader();
        let first_offset = match self.part {
            Part::Start => self.offsets.log_start.0,
            Part::OldestSegments => self.offsets.log_start.max(reader.first_base_offset()).0,
            Part::Within(_) | Part::Corrupt(_) | Part::End | Part::Whole => return,
        };

        let last_offset = reader.log_start_offset().0 - 1;
        if first_offset <= last_offset {
            let topic_partition = self.partition.topic_partition();
            let reason = self.reason;
            tracing::info!(%topic_partition, %reason, first_offset, last_offset, "raised the log start offset");
        }
    }

    fn log_set_aside(&self, cause: SetAsideCause, outcome: &SetAsideOutcome) {
        let topic_partition = self.partition.topic_partition();
        let reason = self.reason;
        let size_bytes = outcome.set_aside_bytes;
        let path = outcome.path.display();

        match cause {
            SetAsideCause::Retention => tracing::warn!(
                %topic_partition,
                %reason,
                size_bytes,
                %path,
                "set aside expired records, because the rebuilt quorum may have former limits: check the topic's retention"
            ),
            SetAsideCause::Divergence if matches!(self.part, Part::End) => tracing::warn!(
                %topic_partition,
                %reason,
                first_offset = self.removed_offsets().start.0,
                last_offset = self.offsets.log_end.0 - 1,
                size_bytes,
                %path,
                "set aside records that the leader does not have; after an unclean election, they may be the last copy"
            ),
            SetAsideCause::Divergence => tracing::warn!(
                %topic_partition,
                %reason,
                size_bytes,
                %path,
                "set aside unexpired records that the leader's log no longer has; unless they were deleted just now, \
                 they may be the last copy"
            ),
            SetAsideCause::Replacement => {
                tracing::info!(%topic_partition, %reason, size_bytes, %path, "set aside the removed records");
            }
        }
    }
}
