//! The remote segments of one partition, and the decisions about them. Nothing here has an effect.
//!
//! The segments follow one history of leader epochs, and do not overlap. After an unclean election, those that the new
//! leader does not share are set aside, not deleted: they may be the last copy, and their leader may return.

mod codec;
pub(crate) mod rebuilding;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use dohle_log::LogReader;
use dohle_model::{LeaderEpoch, Offset};

use crate::status::RemoteSummary;
use crate::tails::LogEnd;

/// Leader epochs and their start offsets, in ascending order.
type Epochs = Vec<(LeaderEpoch, Offset)>;

/// The number of epochs whose deletions a manifest remembers. A leader reports those of earlier epochs as a gap.
const CLEARED_EPOCHS_MAX: usize = 256;

/// The name of a remote segment's folder. No two attempts to upload share one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SegmentId {
    /// The first offset that the segment's objects cover.
    pub base_offset: Offset,
    /// The epoch of the leader that has uploaded the segment.
    pub leader_epoch: LeaderEpoch,
    /// A random number.
    pub attempt: u32,
}

impl fmt::Display for SegmentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:020}-{}-{:08x}",
            self.base_offset.0, self.leader_epoch.0, self.attempt
        )
    }
}

impl SegmentId {
    /// Reads the form that is displayed.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let mut parts = name.splitn(3, '-');
        Some(Self {
            base_offset: Offset(parts.next()?.parse().ok()?),
            leader_epoch: LeaderEpoch(parts.next()?.parse().ok()?),
            attempt: u32::from_str_radix(parts.next()?, 16).ok()?,
        })
    }
}

/// An uploaded segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteSegment {
    /// The name of the segment.
    pub id: SegmentId,
    /// The offset after those that the segment's objects cover. Its producer snapshot is of this offset.
    pub stored_end: Offset,
    /// The offsets for which the log uses the segment. These are all that it has, unless an election was unclean.
    pub offsets: Range<Offset>,
    /// The largest timestamp, or else the time of the last append, in milliseconds since 1970.
    pub newest_ms: i64,
    /// The size of all batches of the segment.
    pub stored_bytes: u32,
}

impl RemoteSegment {
    /// The size of the batches that the log uses. It is an estimate if the log uses only a part of the segment.
    pub(crate) fn size_bytes(&self) -> u64 {
        let used = u128::from(self.offsets.end.0.abs_diff(self.offsets.start.0));
        let stored = u128::from(self.stored_end.0.abs_diff(self.id.base_offset.0));
        u64::try_from(u128::from(self.stored_bytes) * used / stored).unwrap_or(0)
    }
}

/// A segment that the log no longer uses, and whose objects wait for their deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnlistedSegment {
    /// The name of the segment.
    pub id: SegmentId,
    /// When a leader has unlisted or found the segment, in milliseconds since 1970.
    pub since_ms: i64,
    /// The size of the segment's batches, or 0 if that is unknown.
    pub stored_bytes: u32,
}

/// The bounds and the epochs of a replica.
#[derive(Clone, Debug)]
pub(crate) struct LocalLog {
    pub(crate) start: Offset,
    /// The base offset of the first local segment.
    pub(crate) local_base: Offset,
    pub(crate) end: Offset,
    pub(crate) epochs: Epochs,
}

impl LocalLog {
    pub(crate) fn of(reader: &LogReader) -> Self {
        // In this order, a deletion in between does not make records seem remote.
        let local_base = reader.first_base_offset();
        let end = reader.log_end_offset();
        let epochs = reader.leader_epochs();
        Self {
            start: reader.log_start_offset(),
            local_base,
            end,
            epochs,
        }
    }

    /// The offset up to which records with these `epochs`, which end at `end`, are those of this log. Two logs with the
    /// same epoch at one offset are equal up to there (KIP-101).
    fn common_end(&self, epochs: &Epochs, end: Offset) -> Offset {
        let known_from = |epochs: &Epochs, end| epochs.first().map_or(end, |(_, start)| *start);
        let comparable_from = known_from(epochs, end).max(known_from(&self.epochs, self.end));

        let shared_end = |(at, (epoch, start)): (usize, &(LeaderEpoch, Offset))| {
            let own = self
                .epochs
                .binary_search_by_key(epoch, |(epoch, _)| *epoch)
                .ok()?;
            let own_start = self.epochs[own].1;
            let end = epochs
                .get(at + 1)
                .map_or(end, |it| it.1)
                .min(self.epochs.get(own + 1).map_or(self.end, |it| it.1));

            // Nodes that come back from a backup use epochs a second time, from other offsets on.
            let floor = comparable_from.max(self.local_base);
            (own_start.max(floor) == floor.max(*start) && own_start.max(*start) < end)
                .then_some(end)
        };

        // Records whose epochs one side has forgotten are deleted, or were compared earlier.
        epochs
            .iter()
            .enumerate()
            .rev()
            .find_map(shared_end)
            .unwrap_or(comparable_from)
            .min(end)
            .min(self.end)
    }
}

/// The entries of `epochs` for a range of offsets.
pub(crate) fn epochs_in(epochs: &Epochs, offsets: &Range<Offset>) -> Epochs {
    let first = epochs
        .partition_point(|(_, start)| *start <= offsets.start)
        .saturating_sub(1);
    let entries = epochs[first..]
        .iter()
        .map(|(epoch, start)| (*epoch, offsets.start.max(*start)));

    entries
        .take_while(|(_, start)| *start < offsets.end)
        .collect()
}

/// The end offset of each of `epochs`, but at most `end`.
fn epoch_ends(
    epochs: &[(LeaderEpoch, Offset)],
    end: Offset,
) -> impl Iterator<Item = (LeaderEpoch, Offset)> {
    let ends = epochs
        .iter()
        .skip(1)
        .map(move |(_, next)| end.min(*next))
        .chain([end]);
    epochs.iter().map(|(epoch, _)| *epoch).zip(ends)
}

/// Notes that a log with these `epochs` is deleted up to `end`.
fn note_cleared(
    cleared: &mut BTreeMap<LeaderEpoch, Offset>,
    epochs: &[(LeaderEpoch, Offset)],
    end: Offset,
) {
    let begun = &epochs[..epochs.partition_point(|(_, start)| *start <= end)];
    for (epoch, end) in epoch_ends(begun, end).filter(|(_, end)| end.0 > 0) {
        cleared
            .entry(epoch)
            .and_modify(|known| *known = end.max(*known))
            .or_insert(end);

        if cleared.len() > CLEARED_EPOCHS_MAX {
            cleared.pop_first();
        }
    }
}

/// The total retention of a topic at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Retention {
    /// Segments without a record from this time on expire.
    pub(crate) oldest_ms: Option<i64>,
    /// By how much the remote and the other local records together exceed `retention.bytes`, if they do.
    pub(crate) excess_bytes: Option<u64>,
}

impl Retention {
    pub(crate) fn is_old(self, segment: &RemoteSegment) -> bool {
        self.oldest_ms
            .is_some_and(|oldest| segment.newest_ms < oldest)
    }

    /// Whether the first segment of a log expires.
    pub(crate) fn expires(self, first: &RemoteSegment) -> bool {
        self.is_old(first) || self.excess_bytes >= Some(first.size_bytes())
    }
}

/// The object `manifest` of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Manifest {
    /// The number of takeovers. A cluster of a lower generation must not write the manifest.
    pub generation: u32,
    /// The epoch of the last leader that has written the manifest. An earlier leader must not write it.
    pub leader_epoch: LeaderEpoch,
    /// Counts the writes, so that no content returns, and with it an old version of the object.
    pub write_count: i64,
    /// From the log start offset to the next offset to upload.
    pub offsets: Range<Offset>,
    /// For the latest leader epochs, the offset up to which a log with that epoch was deleted on purpose. Another
    /// replica may still begin before that: after a crash, after an unclean election, or after tiering was off.
    pub cleared: BTreeMap<LeaderEpoch, Offset>,
    /// The leader epochs of `offsets`, with their start offsets.
    pub epochs: Epochs,
    /// The segments of the log, in ascending order.
    pub segments: Vec<RemoteSegment>,
    /// The segments that unclean elections have cut off, each with its leader epochs.
    pub set_aside: Vec<(RemoteSegment, Epochs)>,
    /// The unlisted segments, stored so that their grace period outlasts their leader. Empty below `dohle.version` 3.
    pub unlisted: Vec<UnlistedSegment>,
    /// Whether the manifest is the backup of a compacted log. Its segments then have records that the log no longer
    /// has, so they can never take the place of local ones.
    pub is_backup: bool,
}

impl Default for Manifest {
    fn default() -> Self {
        Self {
            generation: 0,
            leader_epoch: LeaderEpoch(-1),
            write_count: 0,
            offsets: Offset(0)..Offset(0),
            cleared: BTreeMap::new(),
            epochs: Vec::new(),
            segments: Vec::new(),
            set_aside: Vec::new(),
            unlisted: Vec::new(),
            is_backup: false,
        }
    }
}

impl Manifest {
    /// All segments whose objects have to stay. One may appear twice.
    pub fn listed(&self) -> impl Iterator<Item = &RemoteSegment> {
        self.segments
            .iter()
            .chain(self.set_aside.iter().map(|(segment, _)| segment))
    }

    /// Whether a segment is not listed, and can no longer become listed. A later leader may still be uploading one.
    pub(crate) fn is_garbage(&self, segment: SegmentId) -> bool {
        segment.leader_epoch <= self.leader_epoch
            && self.listed().all(|listed| listed.id != segment)
    }

    /// The segments after which an empty log can continue, beginning with the last one.
    pub(crate) fn restorable(&self) -> impl Iterator<Item = &RemoteSegment> {
        self.segments
            .iter()
            .rev()
            .filter(|segment| segment.offsets.end == segment.stored_end)
    }

    /// The offset at which an empty log continues.
    #[must_use]
    pub fn restorable_end(&self) -> Offset {
        self.restorable()
            .next()
            .map_or(self.offsets.start, |segment| segment.stored_end)
    }

    /// The segments with any of these offsets. Offsets that no segment has appear as errors between them.
    pub fn segments_in(
        &self,
        offsets: Range<Offset>,
    ) -> impl Iterator<Item = Result<&RemoteSegment, Range<Offset>>> {
        let first = self
            .segments
            .partition_point(|segment| segment.offsets.end <= offsets.start);
        let mut rest = self.segments[first..].iter().peekable();
        let mut next = offsets.start;

        std::iter::from_fn(move || {
            let from = next;
            if from >= offsets.end {
                return None;
            }

            if let Some(segment) = rest.next_if(|segment| segment.offsets.start <= from) {
                next = segment.offsets.end;
                return Some(Ok(segment));
            }

            next = rest
                .peek()
                .map_or(offsets.end, |segment| segment.offsets.start);
            Some(Err(from..next))
        })
    }

    /// The bounds and sizes of the remote log.
    #[must_use]
    pub fn summary(&self) -> RemoteSummary {
        RemoteSummary {
            offsets: self.offsets.clone(),
            segment_count: self.segments.len(),
            size_bytes: self.segments.iter().map(RemoteSegment::size_bytes).sum(),
            first: self.segments.first().cloned(),
            gap: self.segments_in(self.offsets.clone()).find_map(Result::err),
            is_restorable: self.restorable_end() == self.offsets.end,
            is_backup: self.is_backup,
        }
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        let unused_bytes = 2 * size_of_val(&self.set_aside[..]) + size_of_val(&self.unlisted[..]);
        size_of_val(&self.segments[..]) + size_of_val(&self.epochs[..]) + unused_bytes
    }

    /// Whether the manifest reaches `offset` with the records of a log that has `epoch` there.
    pub(crate) fn agrees_at(&self, offset: Offset, epoch: Option<LeaderEpoch>) -> bool {
        let own = self.epochs[..self.epochs.partition_point(|(_, start)| *start <= offset)].last();
        offset < self.offsets.end && own.zip(epoch).is_none_or(|((own, _), epoch)| *own == epoch)
    }

    /// Where the records of leaders begin that have never written this manifest.
    fn inherited_end(&self, log: &LocalLog) -> Offset {
        log.epochs
            .iter()
            .find(|(epoch, _)| *epoch > self.leader_epoch)
            .map_or(log.end, |(_, start)| *start)
    }

    fn common_end(&self, log: &LocalLog) -> Offset {
        log.common_end(&self.epochs, self.offsets.end)
            .min(self.inherited_end(log))
    }

    /// A time that none of the remote records of this log exceeds. `None` unless the manifest has them all.
    pub(crate) fn newest_before(&self, log: &LocalLog) -> Option<i64> {
        if self.common_end(log) < log.local_base {
            return None;
        }

        let remote = log.start.max(self.offsets.start)..log.local_base;
        self.segments_in(remote)
            .try_fold(-1, |newest, found| Some(found.ok()?.newest_ms.max(newest)))
    }

    /// Whether the manifest shares the history of all of this log, and has later records.
    pub(crate) fn continues(&self, log: &LocalLog) -> bool {
        self.restorable_end() > log.end && self.common_end(log) == log.end
    }

    /// Like [`Self::continues`], for the backup of a compacted log with this end.
    pub(crate) fn is_longer_backup(&self, end: LogEnd) -> bool {
        end.offset < self.offsets.end && self.agrees_at(end.offset.plus(-1), end.epoch)
    }

    /// The offset up to which the bucket has the local records of a replica, without a gap.
    pub(crate) fn uploaded_end(&self, log: &LocalLog) -> Offset {
        if self.is_backup {
            return log.local_base;
        }

        let local = log.local_base.max(log.start)..self.common_end(log);
        self.segments_in(local.clone())
            .find_map(Result::err)
            .map_or(local.end, |gap| gap.start)
    }

    /// Turns this into the manifest of a new leader with this log.
    pub(crate) fn fit(&mut self, log: &LocalLog, leader_epoch: LeaderEpoch) {
        // An earlier leader may have deleted records without this one's knowledge, but not those of its successors.
        let start = log
            .start
            .max(self.offsets.start.min(self.inherited_end(log)));
        let uploaded_end = self.uploaded_end(log);
        self.set_aside_from(uploaded_end);
        self.offsets.end = uploaded_end;
        self.raise_start(start);
        self.take_back(log);

        // Records that were deleted on purpose leave no gap, although other leaders still had these offsets.
        if let Some(cleared_end) = self.cleared_end(log).filter(|end| self.offsets.end < *end) {
            self.adopt_epochs(log);
            self.raise_start(cleared_end);
            self.take_back(log);
        }

        // Whatever else is missing before the local records can no longer be uploaded.
        self.offsets.end = self.offsets.end.max(log.local_base);
        self.leader_epoch = leader_epoch;
        self.adopt_epochs(log);
    }

    /// The unlisted segments of `stored` in which the last writer or a later leader has uploaded [`Self::skipped`]
    /// records.
    pub(crate) fn later_uploads(
        &self,
        log: &LocalLog,
        mut stored: Vec<SegmentId>,
    ) -> Vec<SegmentId> {
        let skipped = self.skipped(log);
        stored
            .retain(|id| id.leader_epoch >= self.leader_epoch && skipped.contains(&id.base_offset));
        stored.retain(|id| !self.set_aside.iter().any(|(segment, _)| segment.id == *id));
        stored
    }

    /// The offsets between the end of the manifest and the local records of a log that count as deleted on purpose.
    pub(crate) fn skipped(&self, log: &LocalLog) -> Range<Offset> {
        self.offsets.end..self.cleared_end(log).unwrap_or(self.offsets.end)
    }

    /// Lets missing records from the start on count as a gap, which keeps their objects.
    pub(crate) fn forget_cleared(&mut self) {
        for end in self.cleared.values_mut() {
            *end = self.offsets.start.min(*end);
        }
    }

    /// The offset up to which the records before the local ones of this log were deleted on purpose.
    fn cleared_end(&self, log: &LocalLog) -> Option<Offset> {
        let known = epoch_ends(&log.epochs, log.end)
            .filter_map(|(epoch, end)| Some(end.min(*self.cleared.get(&epoch)?)));

        // A log forgets the epochs of the records that it deletes.
        let forgotten = self
            .cleared
            .values()
            .max()
            .map(|end| log.epochs.first().map_or(*end, |first| first.1.min(*end)));

        known
            .chain(forgotten)
            .max()
            .map(|end| end.min(log.local_base))
    }

    /// Sets aside for good the segments in the place of local records, because another cluster may have uploaded them.
    /// That cluster's deletions do not count for these offsets either, since it may have had other records there.
    pub(crate) fn distrust(&mut self, log: &LocalLog) {
        self.offsets.start = self.offsets.start.min(log.start.max(log.local_base));
        self.forget_cleared();

        let trusted_end = log.local_base.clamp(self.offsets.start, self.offsets.end);
        self.set_aside_from(trusted_end);
        self.offsets.end = trusted_end;

        for (segment, epochs) in self
            .set_aside
            .iter_mut()
            .filter(|(segment, _)| segment.offsets.end > trusted_end)
        {
            // No log has this epoch, so none takes the segment back.
            *epochs = vec![(LeaderEpoch(-1), segment.offsets.start)];
        }
    }

    fn set_aside_from(&mut self, end: Offset) {
        let kept = self
            .segments
            .partition_point(|segment| segment.offsets.end <= end);
        for segment in self.segments.split_off(kept) {
            if segment.offsets.start < end {
                self.segments.push(RemoteSegment {
                    offsets: segment.offsets.start..end,
                    ..segment.clone()
                });
            }

            let epochs = epochs_in(&self.epochs, &segment.offsets);
            self.set_aside.push((segment, epochs));
        }

        self.epochs.retain(|(_, start)| *start < end);
    }

    /// Continues with the segments that were set aside, as far as they are part of this log.
    fn take_back(&mut self, log: &LocalLog) {
        let inherited_end = self.inherited_end(log);
        let end = &mut self.offsets.end;
        self.set_aside
            .sort_by_key(|(segment, _)| segment.offsets.start);

        self.set_aside.retain(|(segment, epochs)| {
            let common_end = log
                .common_end(epochs, segment.offsets.end)
                .min(inherited_end);
            if !(segment.offsets.start..common_end).contains(end) {
                return true;
            }

            self.segments.push(RemoteSegment {
                offsets: *end..common_end,
                ..segment.clone()
            });
            *end = common_end;

            common_end < segment.offsets.end
        });
    }

    /// Keeps the older epochs, which a replica may have lost with their file.
    fn adopt_epochs(&mut self, log: &LocalLog) {
        note_cleared(&mut self.cleared, &log.epochs, self.offsets.start);
        self.epochs.retain(|old| {
            log.epochs
                .first()
                .is_none_or(|first| old.0 <= first.0 && old.1 < first.1)
        });
        self.epochs.extend(&log.epochs);
        self.epochs.dedup_by_key(|(epoch, _)| *epoch);
        self.epochs = epochs_in(&self.epochs, &self.offsets);
    }

    /// Adds the next segment of the log, which begins at the end of the manifest.
    pub(crate) fn append(&mut self, segment: RemoteSegment, log: &LocalLog) {
        self.offsets.end = segment.offsets.end;
        self.segments.reserve_exact(1);
        self.segments.push(segment);
        self.adopt_epochs(log);
    }

    /// Removes what lies below the log start offset, and what has expired.
    pub(crate) fn expire(&mut self, mut start: Offset, mut retention: Retention) {
        for segment in &self.segments {
            if segment.offsets.end > start && !retention.expires(segment) {
                break;
            }

            retention.excess_bytes = retention
                .excess_bytes
                .and_then(|it| it.checked_sub(segment.size_bytes()));
            start = start.max(segment.offsets.end);
        }

        self.raise_start(start.max(self.offsets.start));

        // These records may never have been uploaded.
        note_cleared(&mut self.cleared, &[(self.leader_epoch, start)], start);

        // The segments that were set aside expire from the front, too, in case their leader returns.
        let mut front = self
            .cleared
            .values()
            .copied()
            .fold(self.offsets.start, Offset::max);
        self.remove_set_aside(|segment| {
            let expires = segment.offsets.start <= front && retention.is_old(segment);
            front = front.max(if expires {
                segment.offsets.end
            } else {
                Offset(0)
            });

            expires
        });
    }

    fn remove_set_aside(&mut self, mut is_removed: impl FnMut(&RemoteSegment) -> bool) {
        for (segment, epochs) in self
            .set_aside
            .extract_if(.., |(segment, _)| is_removed(segment))
        {
            note_cleared(&mut self.cleared, &epochs, segment.offsets.end);
        }
    }

    fn raise_start(&mut self, start: Offset) {
        note_cleared(&mut self.cleared, &self.epochs, start.min(self.offsets.end));
        self.offsets = start..self.offsets.end.max(start);
        self.segments.retain(|segment| segment.offsets.end > start);
        self.remove_set_aside(|segment| segment.offsets.end <= start);
        self.epochs = epochs_in(&self.epochs, &self.offsets);
    }

    /// Whether the manifest is the backup of a compacted log's beginning, so that the log's later records can follow.
    pub(crate) fn is_backup_of(&self, log: &LocalLog) -> bool {
        let own_end = LogEnd::of(self.offsets.end, &self.epochs);
        let is_deleted = self.offsets.end <= log.start;
        let has_same_end =
            own_end.epoch.is_none() || own_end == LogEnd::of(self.offsets.end, &log.epochs);

        self.offsets.start <= log.start
            && self.offsets.end <= log.end
            && (is_deleted || has_same_end)
    }

    /// Lists a new backup of a compacted log. The former one is set aside if that log lacks some of its records.
    pub(crate) fn replace(
        &mut self,
        offsets: Range<Offset>,
        segments: Vec<RemoteSegment>,
        log: &LocalLog,
    ) {
        if !self.is_backup_of(log) || offsets.end < self.offsets.end {
            self.set_aside_from(self.offsets.start);
        }

        self.offsets = offsets;
        self.segments = segments;
        self.is_backup = true;
        self.epochs.clear();
        self.adopt_epochs(log);
    }

    /// Removes all segments, because tiering or the backup was turned off.
    pub(crate) fn clear(&mut self, start: Offset) {
        self.raise_start(self.offsets.end);
        self.remove_set_aside(|_| true);
        self.offsets = start..start;

        if std::mem::take(&mut self.is_backup) {
            // The log has deleted none of these records.
            self.cleared.clear();
        }
    }

    /// Whether a compacted log can be filled from the manifest. Even an expired backup still leads to its tails.
    pub(crate) fn has_backup(&self) -> bool {
        self.is_backup || !self.segments.is_empty()
    }
}
