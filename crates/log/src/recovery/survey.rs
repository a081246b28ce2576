//! Collects the evidence about a log at a start: what its folder has, and what its checkpoints say that it should have.
//!
//! The survey removes nothing, and changes no batch.

use std::cmp::Ordering;
use std::io;
use std::sync::Arc;

use dohle_model::Offset;
use dohle_seams::DirectoryEntry;

use crate::damage::KnownDamage;
use crate::folder::{Folder, base_offset_of};
use crate::open_options::OpenOptions;
use crate::recovery::segment_checkpoint::{self, SyncedSegment};
use crate::remote::START_FILE;
use crate::segment::Segment;
use crate::segment::index::SegmentIndex;
use crate::waiting::Waiting;

/// The files of a folder, in ascending order.
pub(super) struct Listing {
    /// The entries as the start has found them, before it has completed any unfinished work.
    pub(super) entries: Vec<DirectoryEntry>,
    /// The segments that have a `.log` file after that work.
    pub(super) with_log: Vec<Offset>,
    /// The segments that have an index of aborted transactions after that work.
    pub(super) with_aborted: Vec<Offset>,
}

/// What a start knows about a log before it opens the segments.
pub(super) struct Survey<'a> {
    folder: &'a Arc<Folder>,
    options: &'a OpenOptions,
    listing: Listing,
    /// The content of `segment-checkpoint`, if it counts.
    synced: Vec<SyncedSegment>,
    /// The end of the last hole that an earlier run has found.
    known_holes_end: Offset,
    /// The segments before the last one whose `.log` file is missing, in ascending order.
    missing: Vec<Offset>,
}

impl<'a> Survey<'a> {
    pub(super) fn of(
        folder: &'a Arc<Folder>,
        options: &'a OpenOptions,
        listing: Listing,
        damage: &KnownDamage,
    ) -> io::Result<Self> {
        let synced = if options.has_current_segments {
            segment_checkpoint::read(folder)?
        } else {
            Vec::new()
        };
        let holes_end = damage.holes().map(|hole| hole.offsets.end).max();

        let mut survey = Self {
            folder,
            options,
            listing,
            synced,
            known_holes_end: holes_end.unwrap_or(Offset(0)),
            missing: Vec::new(),
        };

        survey.missing = survey.find_missing_segments()?;
        Ok(survey)
    }

    pub(super) fn has_file(&self, name: &str) -> bool {
        self.listing.entries.iter().any(|entry| entry.name == name)
    }

    /// The base offsets of the segments that the log has had, and that a repair may bring back.
    pub(super) fn missing_segments(&self) -> &[Offset] {
        &self.missing
    }

    /// The names of the indexes that belong to no segment, not even to a missing one.
    pub(super) fn orphaned_indexes(&self) -> impl Iterator<Item = &str> {
        let has_segment = |base: Offset| {
            self.listing.with_log.binary_search(&base).is_ok() || self.missing.contains(&base)
        };
        let is_orphaned = move |name: &&str| {
            ["index", "timeindex", "txnindex"]
                .iter()
                .find_map(|suffix| base_offset_of(name, suffix))
                .is_some_and(|base| !has_segment(base))
        };

        let names = self.listing.entries.iter().map(|entry| entry.name.as_str());
        names.filter(is_orphaned)
    }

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
    fn recovery_point(&self) -> Offset {
        self.options.recovery_point.max(self.listed_end())
    }

    /// The end of the last segment in `segment-checkpoint`.
    pub(super) fn listed_end(&self) -> Offset {
        self.synced
            .last()
            .map_or(Offset(0), |last| last.next_offset)
    }

    /// Whether `segment-checkpoint` fits a log whose first segment is at `first_base`, and which ends at `end`.
    pub(super) fn lists_segments_of(&self, first_base: Offset, end: Offset) -> bool {
        let lists_first = self
            .synced
            .first()
            .is_some_and(|first| first.base_offset == first_base);
        lists_first && self.listed_end() <= end
    }

    /// Whether the segment before the one at `next_base` has been synced with its indexes. `None` is for the last one.
    pub(super) fn was_synced(&self, next_base: Option<Offset>) -> bool {
        // A flush includes the indexes of sealed segments, but not those of the active one. If the recovery point is
        // inside the next segment, and not just at its base, the flush took place after this segment was sealed.
        self.options.clean_shutdown || next_base.is_some_and(|next| next < self.recovery_point())
    }

    /// Whether the file of a recovered segment was missing, or is smaller than when it was synced.
    pub(super) fn has_shrunk(&self, segment: &Segment) -> bool {
        let base = segment.base_offset();
        let is_smaller = self
            .synced(base)
            .is_some_and(|synced| segment.size_bytes() < synced.size_bytes);

        is_smaller || self.missing.contains(&base)
    }

    /// Opens a segment if its files agree with each other and with `segment-checkpoint`. The last one is opened for
    /// appends, which reserves the space for its indexes.
    pub(super) fn open_if_matching(
        &self,
        base: Offset,
        next_base: Option<Offset>,
    ) -> io::Result<Option<Segment>> {
        if self.missing.contains(&base) {
            return Ok(None);
        }

        let has_aborted = self.listing.with_aborted.binary_search(&base).is_ok();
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

        let is_last = next_base.is_none();
        if is_last && !self.unseal(&segment)? {
            return Ok(None);
        }

        Ok((!self.contradicts_checkpoint(&segment, is_last)).then_some(segment))
    }

    /// Makes the last segment active, and returns whether its indexes agree with its batches.
    fn unseal(&self, segment: &Segment) -> io::Result<bool> {
        // No check compares the indexes of the active segment. A clean shutdown has made the largest timestamp the last
        // entry, and one that damage has raised would keep the segment for ever.
        let last_entry = segment.max_timestamp();

        Ok(segment.unseal(self.options.index_bytes())?.is_some()
            && segment.max_timestamp() == last_entry
            && segment.matches_time_entry(last_entry)?)
    }

    /// Whether an opened segment has less than when it was synced, more bytes for the same records, or the same bytes
    /// with another end or with other aborted transactions.
    fn contradicts_checkpoint(&self, segment: &Segment, is_last: bool) -> bool {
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

    /// Reads [`crate::gaps::GapAfterSegment::indexed_end`], before a recovery replaces the index.
    pub(super) fn indexed_end(&self, base: Offset) -> io::Result<Option<Offset>> {
        let index = SegmentIndex::open_sealed(self.folder, base, u64::MAX)?;
        Ok(index
            .and_then(|index| index.last_time())
            .map(|(_, relative)| base.plus(i64::from(relative) + 1)))
    }

    fn find_missing_segments(&self) -> io::Result<Vec<Offset>> {
        let entries = &self.listing.entries;
        let present = &self.listing.with_log;
        let (Some(&first), Some(&last)) = (present.first(), present.last()) else {
            return Ok(Vec::new());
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

        Ok(missing)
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
        let is_tiered = self.has_file(START_FILE) || self.options.config.remote_storage_enable;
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
}
