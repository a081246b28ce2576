//! Notes at a start that a log lacks records which it has had.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use dohle_model::Offset;

use super::LogLoader;
use crate::damage::check::SegmentCheck;
use crate::leader_epochs::LeaderEpochs;
use crate::producers;
use crate::segment::{Segment, epochs_around};

impl LogLoader<'_> {
    /// Notes that a recovered segment ends before the next one begins, although it once had more.
    pub(super) fn note_hole(&mut self, segment: &Segment, next_base: Offset) {
        let end = segment.next_offset();
        tracing::error!(
            topic_partition = %self.options.topic_partition,
            path = %segment.path("log").display(),
            first_offset = end.0,
            last_offset = next_base.0 - 1,
            "records are missing, although they were once synced to the disk"
        );

        self.damage.add_unreadable(end..next_base);
    }

    /// Notes a log that ends before records which were durable. The checkpoint of the recovery points is exact only
    /// after a clean shutdown: a truncation may have followed it.
    pub(super) fn note_lost_end(&mut self, end: Offset) {
        let recovery_point = if self.options.clean_shutdown {
            self.options.recovery_point
        } else {
            Offset(0)
        };
        let synced_end = recovery_point.max(self.survey.listed_end());
        if end < synced_end {
            tracing::error!(
                topic_partition = %self.options.topic_partition,
                path = %self.folder.path.display(),
                first_offset = end.0,
                last_offset = synced_end.0 - 1,
                "the last records are missing, although they were once synced to the disk"
            );

            self.damage.add_lost_end(end..synced_end);
        }
    }

    /// Reads the segments with known holes. Their corrupt bytes are not stored, and another program may have replaced
    /// their records.
    pub(super) fn confirm_holes(
        &mut self,
        segments: &[Arc<Segment>],
        epochs: &LeaderEpochs,
        offsets: Range<Offset>,
    ) -> io::Result<()> {
        self.damage.forget_before(offsets.start);
        self.damage.remove_holes(&(offsets.end..Offset(i64::MAX)));

        for (at, segment) in segments.iter().enumerate() {
            let covered = segment.base_offset()..segment.next_offset();
            if self.damage.has_hole_in(&covered) {
                let expected = epochs_around(segments, at, epochs.entries().to_vec());
                let mut check = SegmentCheck::new(segment, expected, self.damage.clone())?;
                check.advance(u64::MAX)?;

                let known = std::mem::take(&mut self.damage);
                check.finish(&self.options.topic_partition, known, |damage| {
                    self.damage = damage
                });
            }
        }

        // An index of aborted transactions may lack those whose markers are in a hole.
        for hole in self.damage.holes_mut() {
            let count = segments
                .partition_point(|segment| segment.base_offset() <= hole.offsets.start)
                .max(1);
            let open = producers::recovery::at(&segments[..count], hole.offsets.start)?
                .first_open_transaction();
            hole.undecided_from = open.unwrap_or(hole.offsets.start);
        }

        Ok(())
    }
}
