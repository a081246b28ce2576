//! Notices at a start that a log lacks records which it has had.

use std::cmp::Ordering;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use dohle_model::Offset;
use dohle_seams::{DirectoryEntry, OpenMode};

use super::LogLoader;
use crate::damage::check::SegmentCheck;
use crate::folder::base_offset_of;
use crate::leader_epochs::LeaderEpochs;
use crate::producers;
use crate::recovery::segment_checkpoint::SyncedSegment;
use crate::segment::{Segment, epochs_around};
use crate::waiting::Waiting;

impl LogLoader<'_> {
    /// What the segment at `base` had when it was last synced.
    pub(super) fn synced(&self, base: Offset) -> Option<SyncedSegment> {
        let at = self
            .synced
            .binary_search_by_key(&base, |synced| synced.base_offset)
            .ok()?;
        Some(self.synced[at])
    }

    /// The offset below which damage is not mistaken for the end of the log. A power loss may have taken the evidence
    /// of a known hole, which must not cost the records after it.
    pub(super) fn durable_end(&self) -> Offset {
        self.recovery_point().max(self.known_holes_end)
    }

    /// The end of the last flush that is known. The checkpoint of the recovery points may be a minute old, in which a
    /// busy log has synced many segments.
    pub(super) fn recovery_point(&self) -> Offset {
        self.options.recovery_point.max(self.listed_end())
    }

    fn listed_end(&self) -> Offset {
        self.synced
            .last()
            .map_or(Offset(0), |last| last.next_offset)
    }

    /// Whether an opened segment has less than when it was synced, more bytes for the same records, or the same bytes
    /// with another end or with other aborted transactions.
    pub(super) fn contradicts_checkpoint(&self, segment: &Segment, is_last: bool) -> bool {
        let Some(synced) = self.synced(segment.base_offset()) else {
            return false;
        };

        let has_other_end = is_last && segment.next_offset() > synced.next_offset;
        let differs = has_other_end || segment.aborted_checksum() != synced.aborted_checksum;

        match segment.size_bytes().cmp(&synced.size_bytes) {
            Ordering::Less => true,
            Ordering::Equal => differs,
            Ordering::Greater => segment.next_offset() == synced.next_offset,
        }
    }

    /// Puts an empty segment in the place of each one that is missing before the last one, so that a repair has a
    /// segment to fill. `present` has the base offsets of the `.log` files, and gains those of the new ones.
    pub(super) fn replace_missing_segments(
        &mut self,
        entries: &[DirectoryEntry],
        present: &mut Vec<Offset>,
    ) -> io::Result<()> {
        let (Some(&first), Some(&last)) = (present.first(), present.last()) else {
            return Ok(());
        };

        let is_missing = |base: &Offset| *base < last && present.binary_search(base).is_err();
        let mut missing: Vec<_> = self
            .synced
            .iter()
            .map(|synced| synced.base_offset)
            .filter(is_missing)
            .collect();

        // The indexes of a segment are evidence, too, unless a removal or a compaction may have left them behind.
        let with_index = entries
            .iter()
            .filter_map(|entry| base_offset_of(&entry.name, "index"));
        for base in with_index.filter(|base| *base > first && is_missing(base)) {
            let previous = present[present.partition_point(|it| *it < base) - 1];
            if !missing.contains(&base)
                && !self.options.config.cleanup_policy.compact
                && self.ends_at(previous, base)?
            {
                missing.push(base);
            }
        }

        missing.sort_unstable();

        let oldest_count = missing.partition_point(|base| *base < first);
        if oldest_count > 0 && !self.awaits_oldest_segments(missing[0], first) {
            missing.drain(..oldest_count);
        }

        for base in &missing {
            self.folder
                .disk
                .open(&self.folder.file(*base, "log"), OpenMode::CreateNew)?;
            self.removed = true;
        }

        present.extend(&missing);
        present.sort_unstable();
        self.emptied = missing;
        Ok(())
    }

    /// Whether the segment at `base` has no record from `end` on.
    fn ends_at(&self, base: Offset, end: Offset) -> io::Result<bool> {
        let opened = Segment::open_sealed(
            self.folder,
            base,
            Some(end.plus(1)),
            false,
            self.options.now_ms,
        )?;

        Ok(opened.is_some_and(|segment| matches!(segment.find(end, Waiting::ForDisk), Ok(None))))
    }

    /// Whether the log keeps its start although the segments from `start` to `first` are missing.
    fn awaits_oldest_segments(&self, start: Offset, first: Offset) -> bool {
        if first <= self.options.log_start_offset {
            return false;
        }

        // A backup may have these keys, and would follow the start of its log.
        let config = &self.options.config;
        let topic = &self.options.topic_partition.topic;
        if config.remote_log_storage_system_enable
            && config.cleanup_policy.compact
            && !topic.is_internal()
        {
            return true;
        }

        // Readers of a tiered log find them in the bucket.
        let is_tiered = self.has_start_file || self.options.config.remote_storage_enable;
        if !self.options.has_other_replicas && !is_tiered {
            tracing::warn!(
                topic_partition = %self.options.topic_partition,
                first_offset = start.0,
                last_offset = first.0 - 1,
                "the oldest segments of the only replica are missing; the log now begins after them"
            );
        }

        self.options.has_other_replicas
    }

    /// Notes that a recovered segment ends at `end`, before the next one begins, although it once had more.
    pub(super) fn note_shortened(&mut self, segment: &Segment, end: Offset, next_base: Offset) {
        if end < next_base {
            tracing::error!(
                topic_partition = %self.options.topic_partition,
                path = %segment.path("log").display(),
                first_offset = end.0,
                last_offset = next_base.0 - 1,
                "records are missing, although they were once synced to the disk"
            );

            self.damage.add_unreadable(end..next_base);
        }
    }

    /// Notes a log that ends before records which were durable. The checkpoint of the recovery points is exact only
    /// after a clean shutdown: a truncation may have followed it.
    pub(super) fn note_lost_end(&mut self, end: Offset) {
        let recovery_point = if self.options.clean_shutdown {
            self.options.recovery_point
        } else {
            Offset(0)
        };
        let synced_end = recovery_point.max(self.listed_end());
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
                check.finish(&self.options.topic_partition, &mut self.damage);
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
