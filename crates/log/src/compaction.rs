//! Log compaction: keeps the latest record of each key, with its offset.
//!
//! The log's lock is held only to choose the segments and to replace them. In between, [`Compaction`] reads the keys of
//! all records that were not compacted yet, and writes new segments without the records that have a successor. Their
//! files end in `.cleaned`, then in `.swap` once they may replace the old ones, as in Kafka. A start after a crash
//! removes the former and completes the replacement by the latter.
//!
//! The last batch of each new segment is kept even without records, so that the log has no gap at the end of a segment.
//! Records of aborted transactions are removed, and never replace others.

pub(crate) mod key_offsets;
pub(crate) mod segment_writer;
pub(crate) mod transactions;

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use dohle_config::TopicConfig;
use dohle_model::{Offset, ProducerId};
use dohle_protocol::record_batch::{BatchError, BatchHeader};
use dohle_protocol::record_filter::{PlainBatch, RetainedRecords};

use crate::compaction::key_offsets::{KeyMemory, KeyOffsets};
use crate::compaction::segment_writer::SegmentWriter;
use crate::compaction::transactions::{CompactedTransactions, EndedTransaction};
use crate::folder::{COMPACTED_SUFFIXES, FileRole, Folder};
use crate::log_reader::LogReader;
use crate::partition_log::{PartitionLog, index_bytes, segment_bytes};
use crate::producers::state::LastBatch;
use crate::retention::RemovedFiles;
use crate::segment::{DAMAGED_ABORTED, Found, RELATIVE_MAX, Segment, SegmentScan};

/// Why a log was not compacted. Its records are unchanged.
#[derive(Debug, thiserror::Error)]
pub enum CompactionError {
    /// A batch cannot be read.
    #[error("{path}: the batch at offset {offset} is damaged: {reason}")]
    Damaged {
        /// The `.log` file.
        path: PathBuf,
        /// The offset of the batch, or where it is expected.
        offset: Offset,
        /// The problem.
        reason: String,
    },
    /// The keys of one batch do not fit into the memory for them.
    #[error("the keys of the batch at offset {0} do not fit; raise log.cleaner.dedupe.buffer.size")]
    TooManyKeys(Offset),
    /// A compacted segment would exceed the size that its index can describe.
    #[error("the compacted segment at offset {0} would be larger than 2 GiB")]
    TooLarge(Offset),
    /// A check in the code failed.
    #[error("an internal check failed; its message was printed before")]
    Internal,
    /// The caller has stopped the compaction.
    #[error("stopped")]
    Stopped,
    /// The disk failed.
    #[error("{0}")]
    Storage(#[from] io::Error),
}

/// Called for each batch with the number of bytes read and written since the last call. May pause. Returns whether to
/// go on.
pub type CheckDone<'a> = dyn Fn(usize) -> bool + 'a;

/// The segments that can be compacted.
struct CleanableSegments {
    /// All segments from the start of the log, including those that were compacted before.
    segments: Vec<Arc<Segment>>,
    /// The index of the first segment with records that were not compacted yet.
    first_dirty: usize,
}

impl PartitionLog {
    /// Returns the share of the log's bytes that were not compacted yet, from 0 to 1, or `None` if the topic's settings
    /// do not call for a compaction.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn compaction_need(&self, high_watermark: Offset, now_ms: i64) -> io::Result<Option<f64>> {
        let Some(CleanableSegments {
            segments,
            first_dirty,
        }) = self.compactable(high_watermark, now_ms)?
        else {
            return Ok(None);
        };

        let size = |segments: &[Arc<Segment>]| {
            segments
                .iter()
                .map(|segment| segment.size_bytes())
                .sum::<u64>()
        };
        let dirty_ratio = size(&segments[first_dirty..]) as f64 / size(&segments).max(1) as f64;
        let is_due = self.overdue_ms(&segments[first_dirty..], now_ms)? > 0
            || dirty_ratio > self.config.min_cleanable_dirty_ratio;
        Ok(is_due.then_some(dirty_ratio))
    }

    /// Rolls the log if its active segment has a record beyond `max.compaction.lag.ms`. Only sealed segments are
    /// compacted, and a quiet log has no append that would roll it. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn roll_for_compaction(&mut self, now_ms: i64) -> io::Result<()> {
        let active = self.active();
        if active.size_bytes() > 0 && self.overdue_ms(&[active], now_ms)? > 0 {
            self.roll(now_ms)?;
        }

        Ok(())
    }

    /// Returns by how many milliseconds the oldest of these records exceeds `max.compaction.lag.ms`.
    fn overdue_ms(&self, segments: &[Arc<Segment>], now_ms: i64) -> io::Result<i64> {
        let mut overdue_ms = 0;
        if self.config.max_compaction_lag_ms < i64::MAX {
            for segment in segments {
                let first = segment.first_timestamp()?;
                if first > 0 {
                    let age_ms = now_ms.saturating_sub(first);
                    overdue_ms = overdue_ms.max(age_ms - self.config.max_compaction_lag_ms);
                }
            }
        }

        Ok(overdue_ms)
    }

    /// Whether retention has removed segments of a compaction, or the log was moved. The compaction may then fail.
    #[must_use]
    pub fn has_lost_segments_of(&self, compaction: &Compaction) -> bool {
        self.reader.first_base_offset() > compaction.segments[0].base_offset()
            || !Arc::ptr_eq(&self.folder, &compaction.folder)
    }

    /// Returns the segments that can be compacted: committed, durable, old enough, and before all open transactions.
    /// `None` without new records.
    ///
    /// If the power fails, an old value must not be lost together with a new one that was not durable yet.
    fn compactable(
        &self,
        high_watermark: Offset,
        now_ms: i64,
    ) -> io::Result<Option<CleanableSegments>> {
        // The holes of a damaged log may hide markers, and compaction would hide the holes.
        if !self.config.cleanup_policy.compact || !self.reader.damaged_segments().is_empty() {
            return Ok(None);
        }

        let cleaned_end = self.reader.cleaned_end();
        let bound = self
            .reader
            .last_stable_offset(high_watermark)
            .min(self.recovery_point());

        let all = self.reader.segments.load();
        let mut segments = Vec::new();
        for segment in &all[..all.len() - 1] {
            let is_dirty = segment.next_offset() > cleaned_end;
            let lag_min = self.config.min_compaction_lag_ms;
            let is_young =
                is_dirty && lag_min > 0 && segment.newest_ms()? > now_ms.saturating_sub(lag_min);
            if segment.next_offset() > bound || is_young {
                break;
            }

            segments.push(Arc::clone(segment));
        }

        let first_dirty = segments.partition_point(|segment| segment.next_offset() <= cleaned_end);
        Ok((first_dirty < segments.len()).then_some(CleanableSegments {
            segments,
            first_dirty,
        }))
    }

    /// Chooses the segments to compact. Returns `None` if there is nothing to do.
    ///
    /// The log must have been flushed since `stable_end` was determined, which is the end of the committed records
    /// before all open transactions: markers decide about records far before them, and must not be lost afterwards.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn compaction(&self, stable_end: Offset, now_ms: i64) -> io::Result<Option<Compaction>> {
        let Some(CleanableSegments {
            segments,
            first_dirty,
        }) = self.compactable(stable_end, now_ms)?
        else {
            return Ok(None);
        };

        // Compaction removes markers. Only a durable snapshot after them then shows which transactions have ended.
        let snapshot = self.folder.file(self.active().base_offset(), "snapshot");
        if !segments.iter().all(|segment| segment.is_durable())
            || self.folder.disk.facts(&snapshot)?.is_none()
        {
            return Ok(None);
        }

        let start = segments[first_dirty]
            .base_offset()
            .max(self.reader.cleaned_end());

        Ok(Some(Compaction {
            folder: Arc::clone(&self.folder),
            reader: Arc::clone(&self.reader),
            config: Arc::clone(&self.config),
            start,
            expiry_end: start,
            delay_ms: self.overdue_ms(&segments[first_dirty..], now_ms)?,
            segments,
            last_batches: self.producers.last_batches(),
            expired_early_after_ms: self
                .account
                .as_ref()
                .map(|_| now_ms.saturating_sub(self.producer_id_expiration_ms)),
            truncations: self.truncations,
            now_ms,
            retention_start_ms: now_ms,
        }))
    }

    /// Replaces old segments with their compacted successor. Returns the old files, to be deleted by the caller, or
    /// `None` if the log has lost some of the old segments in the meantime. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error. The log must then be reopened.
    pub fn replace_segments(
        &mut self,
        compacted: &CompactedSegment,
    ) -> io::Result<Option<RemovedFiles>> {
        let before = Arc::clone(&self.reader.segments.load());
        let old = &compacted.replaced;
        let at = before
            .iter()
            .position(|segment| Arc::ptr_eq(segment, &old[0]));
        let range = at.map(|at| at..at + old.len()).filter(|range| {
            let found = before.get(range.clone()).unwrap_or_default();
            // The active segment is never replaced, and a truncation may have changed a segment.
            range.end < before.len()
                && self.truncations == compacted.truncations
                && found
                    .iter()
                    .zip(old)
                    .all(|(found, old)| Arc::ptr_eq(found, old))
        });

        let Some(range) = range else {
            self.discard_compacted(compacted);
            return Ok(None);
        };

        let new = &compacted.segment;
        if new.next_offset() != compacted.offsets().end {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "a compacted segment ends before its originals",
            ));
        }

        self.forget_synced_segments()?;
        new.rename(FileRole::Swap)?;
        // From here on, the next start completes the replacement.
        self.folder.sync()?;

        let mut removed = RemovedFiles::default();
        for segment in old {
            removed.0.extend(segment.rename(FileRole::Deleted)?);
        }

        // The snapshot at the start of the new segment is that of the first old one.
        for segment in &old[1..] {
            let snapshot = self.folder.file(segment.base_offset(), "snapshot");
            removed
                .0
                .extend(self.folder.rename_for_deletion(&snapshot)?);
        }

        new.rename(FileRole::Current)?;
        self.names_changed = true;

        let mut after = Vec::clone(&before);
        after.splice(range, [Arc::clone(new)]);
        self.reader.segments.store(Arc::new(after));
        self.note_synced_segments();

        Ok(Some(removed))
    }

    /// Removes the files of a compacted segment that will not replace its originals. Blocks.
    pub fn discard_compacted(&self, compacted: &CompactedSegment) {
        remove_cleaned(&self.folder, compacted.offsets().start);
    }

    /// Records that all segments of a compaction were replaced.
    pub fn on_compacted(&mut self, compaction: &Compaction, keys: &LatestKeys) {
        if self.truncations == compaction.truncations {
            self.reader
                .cleaned_end
                .fetch_max(keys.end.0, Ordering::AcqRel);
        }
    }
}

/// The latest offset of each key among the records that were not compacted yet.
#[derive(Debug)]
pub struct LatestKeys {
    offsets: KeyOffsets,
    /// The end of the records that were read.
    end: Offset,
}

impl LatestKeys {
    /// Returns the number of keys.
    #[must_use]
    pub fn count(&self) -> usize {
        self.offsets.count()
    }

    /// Returns the memory that the keys take, in bytes.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        self.offsets.size_bytes()
    }

    /// Returns the offset up to which the log is compacted afterwards.
    #[must_use]
    pub fn end(&self) -> Offset {
        self.end
    }
}

/// The compaction of a log's sealed segments.
#[derive(Debug)]
pub struct Compaction {
    folder: Arc<Folder>,
    reader: Arc<LogReader>,
    config: Arc<TopicConfig>,
    /// The first offset that was not compacted yet.
    start: Offset,
    /// Tombstones and markers expire only before this offset. It is never above `start`, although a batch that was
    /// copied from a leader may have a delete horizon there: a reader that has just got a value must still find
    /// its tombstone.
    expiry_end: Offset,
    delay_ms: i64,
    segments: Vec<Arc<Segment>>,
    last_batches: BTreeMap<ProducerId, LastBatch>,
    /// With a memory limit, an unknown producer whose batch is later than this may only have expired early.
    expired_early_after_ms: Option<i64>,
    truncations: u16,
    now_ms: i64,
    /// When `delete.retention.ms` begins for the tombstones and markers that have no delete horizon yet.
    retention_start_ms: i64,
}

/// A new segment that is not part of the log yet.
#[derive(Debug)]
pub struct CompactedSegment {
    segment: Arc<Segment>,
    replaced: Vec<Arc<Segment>>,
    truncations: u16,
}

impl CompactedSegment {
    /// Returns the offsets of the segments that this one replaces.
    #[must_use]
    pub fn offsets(&self) -> Range<Offset> {
        self.replaced[0].base_offset()..self.replaced[self.replaced.len() - 1].next_offset()
    }

    /// Returns the size of the new segment and the total size of the old ones, in bytes.
    #[must_use]
    pub fn sizes_bytes(&self) -> (u64, u64) {
        (
            self.segment.size_bytes(),
            self.replaced
                .iter()
                .map(|segment| segment.size_bytes())
                .sum(),
        )
    }
}

impl Compaction {
    /// Returns by how many milliseconds the oldest of the new records exceeds `max.compaction.lag.ms`, or 0.
    #[must_use]
    pub fn delay_ms(&self) -> i64 {
        self.delay_ms
    }

    /// Keeps the tombstones and markers from `offset` on, even if their time is up.
    pub fn retain_deletes_from(&mut self, offset: Offset) {
        self.expiry_end = self.expiry_end.min(offset);
    }

    /// Lets the retention of new tombstones and markers begin at `time_ms`, if that is later than now.
    pub fn retain_new_deletes_since(&mut self, time_ms: i64) {
        self.retention_start_ms = self.retention_start_ms.max(time_ms);
    }

    /// Reads the keys of the records that were not compacted yet, as many as fit in `memory`. Blocks.
    ///
    /// # Errors
    /// See [`CompactionError`].
    pub fn read_keys(
        &self,
        memory: &KeyMemory,
        goes_on: &CheckDone,
    ) -> Result<LatestKeys, CompactionError> {
        // A damaged entry could make committed records count as aborted. Their marker may be in any later segment.
        for segment in self.reader.segments.load_full().iter() {
            if !segment.has_intact_aborted()? {
                return Err(damaged(segment, segment.base_offset().0, DAMAGED_ABORTED));
            }
        }

        let bound = self.segments[self.segments.len() - 1].next_offset();
        let mut keys = LatestKeys {
            offsets: KeyOffsets::new(self.start, bound, memory),
            end: self.start,
        };

        let mut transactions = CompactedTransactions::default();
        for segment in self
            .segments
            .iter()
            .filter(|segment| segment.next_offset() > self.start)
        {
            transactions.enter(&self.reader, segment)?;

            let mut scan = segment.scan_from(0)?;
            while let Some(header) = intact_batch(segment, &mut scan)? {
                if !goes_on(header.size_bytes()) {
                    return Err(CompactionError::Stopped);
                }

                if header.last_offset() < self.start.0
                    || header.is_control()
                    || transactions.has_aborted(&header)
                {
                    keys.end = keys.end.max(Offset(header.last_offset() + 1));
                    scan.advance(&header);
                    continue;
                }

                let damaged = |reason: &str| damaged(segment, header.base_offset, reason);
                let records = usize::try_from(header.record_count)
                    .map_err(|_| damaged("no number of records"))?;
                let last_offset = Offset(header.last_offset());
                if !keys.offsets.has_room_for(records, last_offset) {
                    // The remaining keys are left to the next compaction, unless not even the first batch fits.
                    let is_stuck = keys.end == self.start;
                    let error = CompactionError::TooManyKeys(Offset(header.base_offset));
                    return if is_stuck { Err(error) } else { Ok(keys) };
                }

                PlainBatch::new(scan.bytes(&header)?)
                    .and_then(|batch| keys.offsets.add(&batch))
                    .map_err(|error| damaged(&error.to_string()))?;

                keys.end = Offset(header.last_offset() + 1);
                scan.advance(&header);
            }

            keys.end = segment.next_offset();
        }

        Ok(keys)
    }

    /// Returns which segments become one, so that small segments do not accumulate. Only segments with records before
    /// the end of `keys` are included.
    #[must_use]
    pub fn groups(&self, keys: &LatestKeys) -> Vec<Range<usize>> {
        let count = self
            .segments
            .partition_point(|segment| segment.base_offset() < keys.end);
        let sizes: Vec<SegmentSize> = self.segments[..count]
            .iter()
            .map(|segment| SegmentSize {
                offsets: segment.base_offset()..segment.next_offset(),
                log_bytes: segment.size_bytes(),
                index_bytes: segment.index_bytes(),
            })
            .collect();

        group(
            &sizes,
            segment_bytes(&self.config),
            index_bytes(&self.config),
        )
    }

    /// Writes a new segment with the remaining records of a group. Call this for each group in order, always with the
    /// same `transactions`. Blocks.
    ///
    /// # Errors
    /// See [`CompactionError`].
    pub fn rewrite(
        &self,
        group: Range<usize>,
        keys: &LatestKeys,
        transactions: &mut CompactedTransactions,
        goes_on: &CheckDone,
    ) -> Result<CompactedSegment, CompactionError> {
        let replaced = self.segments[group].to_vec();
        let base_offset = replaced[0].base_offset();

        let written = self.write_segment(&replaced, keys, transactions, goes_on);
        if written.is_err() {
            remove_cleaned(&self.folder, base_offset);
        }

        Ok(CompactedSegment {
            segment: Arc::new(written?),
            replaced,
            truncations: self.truncations,
        })
    }

    fn write_segment(
        &self,
        replaced: &[Arc<Segment>],
        keys: &LatestKeys,
        transactions: &mut CompactedTransactions,
        goes_on: &CheckDone,
    ) -> Result<Segment, CompactionError> {
        let mut writer = SegmentWriter::create(
            &self.folder,
            &self.config,
            replaced[0].base_offset(),
            self.now_ms,
        )?;

        // The last batch, if no record of it remains.
        let mut emptied = None;
        let mut counted_bytes = 0;
        for segment in replaced {
            transactions.enter(&self.reader, segment)?;

            let mut scan = segment.scan_from(0)?;
            while let Some(header) = intact_batch(segment, &mut scan)? {
                let written_bytes = writer.size_bytes() - counted_bytes;
                counted_bytes += written_bytes;
                let written_bytes = usize::try_from(written_bytes).unwrap_or(usize::MAX);
                if !goes_on(header.size_bytes() + written_bytes) {
                    return Err(CompactionError::Stopped);
                }

                let batch = scan.bytes(&header)?;
                let damaged =
                    |error: BatchError| damaged(segment, header.base_offset, &error.to_string());

                let retained = if header.is_producer_reset() {
                    // A new follower would otherwise remember the producers before it.
                    Ok(RetainedRecords::All)
                } else if header.is_control() {
                    let ended = transactions.end(&header);
                    if let EndedTransaction {
                        has_batches: true,
                        aborted: Some(aborted),
                    } = ended
                    {
                        writer.add_aborted(aborted);
                    }

                    self.retain_marker(&header, batch, ended.has_batches)
                } else if transactions.note_batch(&header) {
                    Ok(RetainedRecords::None)
                } else {
                    self.retain(&header, batch, keys)
                };

                let retained = retained.map_err(damaged)?;
                emptied = None;

                match retained {
                    RetainedRecords::All => writer.push(&header, batch)?,
                    RetainedRecords::Some(rebuilt) => {
                        let header = BatchHeader::decode(&rebuilt).expect("built by this broker");
                        writer.push(&header, &rebuilt)?;
                    }
                    RetainedRecords::None if self.is_last_of_producer(&header) => {
                        writer.push_without_records(&header)?;
                    }
                    RetainedRecords::None => emptied = Some(header),
                }

                scan.advance(&header);
            }
        }

        if let Some(header) = emptied {
            writer.push_without_records(&header)?;
        }

        let segment = writer.finish()?;
        segment.set_next_offset(replaced[replaced.len() - 1].next_offset());
        Ok(segment)
    }

    /// Whether the next start has to find the batch, so that it knows the last sequence and epoch of the producer.
    fn is_last_of_producer(&self, header: &BatchHeader) -> bool {
        match self.last_batches.get(&ProducerId(header.producer_id)) {
            Some(LastBatch::Data(offset)) => offset.0 == header.last_offset(),
            Some(LastBatch::Marker(epoch)) => {
                header.is_control() && epoch.0 == header.producer_epoch
            }
            // A replica with more room would remember an earlier batch as the last one, and refuse the next as out of
            // order.
            None => {
                header.has_producer_id()
                    && self
                        .expired_early_after_ms
                        .is_some_and(|ms| header.max_timestamp > ms)
            }
        }
    }

    fn delete_horizon_ms(&self) -> i64 {
        self.retention_start_ms
            .saturating_add(self.config.delete_retention_ms)
    }

    /// Whether the tombstones or the marker in a batch may be removed.
    fn has_expired(&self, header: &BatchHeader) -> bool {
        header.last_offset() < self.expiry_end.0
            && header
                .delete_horizon_ms()
                .is_some_and(|horizon| horizon <= self.now_ms)
    }

    /// Decides about a marker. It stays as long as its transaction has batches, and then as long as a tombstone.
    fn retain_marker(
        &self,
        header: &BatchHeader,
        batch: &[u8],
        has_batches: bool,
    ) -> Result<RetainedRecords, BatchError> {
        if header.record_count == 0 {
            return Ok(RetainedRecords::None);
        }

        match header.delete_horizon_ms() {
            None if !has_batches => {
                PlainBatch::new(batch)?.with_delete_horizon(self.delete_horizon_ms())
            }
            _ if !has_batches && self.has_expired(header) => Ok(RetainedRecords::None),
            _ => Ok(RetainedRecords::All),
        }
    }

    /// Decides about the records of a batch: each stays if it is the latest of its key, and not an expired tombstone.
    fn retain(
        &self,
        header: &BatchHeader,
        batch: &[u8],
        keys: &LatestKeys,
    ) -> Result<RetainedRecords, BatchError> {
        if header.base_offset >= keys.end.0 {
            // Not read yet, as its keys did not fit.
            return Ok(RetainedRecords::All);
        }

        let tombstones_expire = self.has_expired(header);
        let batch = PlainBatch::new(batch)?;
        let mut are_latest = keys.offsets.are_latest(&batch)?.into_iter();

        batch.retain(self.delete_horizon_ms(), |record| {
            let is_latest = are_latest.next().expect("both walk the same records");
            is_latest && (record.has_value || !tombstones_expire)
        })
    }
}

/// Removes the files of a new segment that will not become part of the log.
pub(crate) fn remove_cleaned(folder: &Folder, base_offset: Offset) {
    for suffix in COMPACTED_SUFFIXES {
        // The next start removes the files that cannot be removed now.
        let _ = folder.remove_if_there(&folder.file_as(base_offset, suffix, FileRole::Cleaned));
    }
}

/// Returns the header of the current batch, or `None` at the end. A wrong offset would let an old record replace the
/// latest one of its key.
fn intact_batch(
    segment: &Segment,
    scan: &mut SegmentScan,
) -> Result<Option<BatchHeader>, CompactionError> {
    match scan.current()? {
        Found::End => Ok(None),
        Found::Intact(header) => Ok(Some(header)),
        Found::Damaged(damage, _) => {
            let offset = scan.next_offset().min(segment.next_offset().plus(-1));
            Err(damaged(segment, offset.0, &damage.to_string()))
        }
    }
}

fn damaged(segment: &Segment, offset: i64, reason: &str) -> CompactionError {
    CompactionError::Damaged {
        path: segment.path("log"),
        offset: Offset(offset),
        reason: reason.to_owned(),
    }
}

/// The size of a segment that is to be grouped with others.
#[derive(Clone, Debug)]
struct SegmentSize {
    offsets: Range<Offset>,
    log_bytes: u64,
    index_bytes: usize,
}

/// Groups consecutive segments as long as their total stays within the limits of one segment.
fn group(
    segments: &[SegmentSize],
    log_bytes_max: u64,
    index_bytes_max: usize,
) -> Vec<Range<usize>> {
    let mut groups: Vec<Range<usize>> = Vec::new();
    let mut total = SegmentSize {
        offsets: Offset(0)..Offset(0),
        log_bytes: 0,
        index_bytes: 0,
    };

    for (at, segment) in segments.iter().enumerate() {
        let joined = SegmentSize {
            offsets: total.offsets.start..segment.offsets.end,
            log_bytes: total.log_bytes + segment.log_bytes,
            index_bytes: total.index_bytes + segment.index_bytes,
        };
        let fits = joined.log_bytes <= log_bytes_max
            && joined.index_bytes <= index_bytes_max
            && joined.offsets.end.0 - joined.offsets.start.0 <= RELATIVE_MAX;

        match groups.last_mut() {
            Some(group) if fits => {
                group.end = at + 1;
                total = joined;
            }
            _ => {
                groups.push(at..at + 1);
                total = segment.clone();
            }
        }
    }

    groups
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_stay_within_the_limits_of_a_segment() {
        let segment = |start: i64, end: i64, log_bytes: u64, index_bytes: usize| SegmentSize {
            offsets: Offset(start)..Offset(end),
            log_bytes,
            index_bytes,
        };
        let small = [
            segment(0, 10, 50, 8),
            segment(10, 20, 50, 8),
            segment(20, 30, 1, 8),
            segment(30, 40, 99, 8),
        ];

        assert_eq!(group(&small, 100, 80), [0..2, 2..4]);
        assert_eq!(group(&small, 1000, 24), [0..3, 3..4]);
        assert_eq!(
            group(&small, 10, 80),
            [0..1, 1..2, 2..3, 3..4],
            "a segment may exceed a lowered limit"
        );

        let far = [
            segment(0, 10, 5, 8),
            segment(i64::from(i32::MAX), i64::from(i32::MAX) + 1, 5, 8),
        ];
        assert_eq!(group(&far, 100, 80), [0..1, 1..2]);
        assert!(group(&[], 100, 80).is_empty());
    }
}
