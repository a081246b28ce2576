//! Deletes the oldest segments based on the log start offset, size and age.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use dohle_model::Offset;
use dohle_seams::Fault;

use crate::partition_log::PartitionLog;
use crate::segment::Segment;
use crate::truncated_records::TruncationKeeper;

/// Renamed files that are no longer part of the log, to be deleted after `file.delete.delay.ms`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RemovedFiles(pub Vec<PathBuf>);

impl PartitionLog {
    /// Removes the oldest segments according to the topic's retention settings and the log start offset, but never
    /// records at or above the high watermark. If this includes the active segment, the log is rolled first. The files
    /// are renamed; the caller must delete them.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn delete_old_segments(&mut self, high_watermark: Offset, now_ms: i64) -> io::Result<RemovedFiles> {
        self.remove_old_segments(high_watermark, now_ms, None)
    }

    /// Like [`Self::delete_old_segments`], but gives `keeper` the segments that still had readable records.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn remove_old_segments(
        &mut self,
        high_watermark: Offset,
        now_ms: i64,
        mut keeper: Option<&mut TruncationKeeper>,
    ) -> io::Result<RemovedFiles> {
        let segments = Arc::clone(&self.reader.segments.load());
        let mut count = self.deletable(&segments, high_watermark, now_ms)?;
        if count == 0 {
            return Ok(RemovedFiles::default());
        }
        if count == segments.len()
            && let Err(error) = self.roll(now_ms)
        {
            // A full disk has no room for a new segment. Deleting the others makes some.
            count -= 1;
            if count == 0 || Fault::of(&error) != Fault::Shortage {
                return Err(error);
            }
        }
        let segments = Arc::clone(&self.reader.segments.load());
        let (gone, kept) = segments.split_at(count);
        let start = kept[0].base_offset();
        let former_start = Offset(self.reader.log_start_offset.fetch_max(start.0, Ordering::AcqRel));
        self.reader.segments.store(Arc::new(kept.to_vec()));
        if let Err(error) = self.reader.change_epochs(|epochs| epochs.trim_to(start)) {
            // The next flush writes them or fails.
            tracing::warn!(topic_partition = %self.topic_partition, %error, "cannot write the leader epochs");
        }
        self.names_changed = true;
        let mut removed = RemovedFiles::default();
        for (at, segment) in gone.iter().enumerate() {
            // Only after the older ones are gone, so that a crash leaves no gap.
            if let Some(keeper) = keeper.take_if(|_| segment.next_offset() > former_start) {
                keeper.keep(&self.folder, None, gone[at..].iter())?;
            }
            tracing::info!(
                topic_partition = %self.topic_partition,
                segment = segment.base_offset().0,
                size_bytes = segment.size_bytes(),
                "deleting a segment due to the topic's retention settings"
            );
            removed.0.extend(self.folder.set_segment_aside(segment.base_offset())?);
        }
        Ok(removed)
    }

    /// Returns how many of the oldest segments may be deleted.
    fn deletable(&self, segments: &[Arc<Segment>], high_watermark: Offset, now_ms: i64) -> io::Result<usize> {
        let log_start_offset = self.reader.log_start_offset();
        let by_rules = self.config.cleanup_policy.delete;
        let size_max = u64::try_from(self.config.retention_bytes).ok().filter(|_| by_rules);
        let age_max = Some(self.config.retention_ms).filter(|age| by_rules && *age >= 0);
        let mut total: u64 = segments.iter().map(|segment| segment.size_bytes()).sum();
        for (at, segment) in segments.iter().enumerate() {
            let size = segment.size_bytes();
            let is_active = at + 1 == segments.len();
            if segment.next_offset() > high_watermark || (is_active && size == 0) {
                return Ok(at);
            }
            let goes = (!is_active && segment.next_offset() <= log_start_offset)
                || size_max.is_some_and(|max| total.saturating_sub(size) >= max)
                || match age_max {
                    Some(max) => {
                        let is_old = |newest: i64| now_ms.saturating_sub(newest) > max;
                        is_old(self.newest_ms(segment)?) && {
                            segment.confirm_max_timestamp()?;
                            is_old(self.newest_ms(segment)?)
                        }
                    }
                    None => false,
                };
            if !goes {
                return Ok(at);
            }
            total -= size;
        }
        Ok(segments.len())
    }

    /// Returns the largest timestamp, or the file's modification time if there is none.
    pub(crate) fn newest_ms(&self, segment: &Segment) -> io::Result<i64> {
        match segment.max_timestamp() {
            (timestamp, _) if timestamp >= 0 => Ok(timestamp),
            _ => {
                let facts = self.folder.disk.facts(&segment.path("log"))?;
                // There is no reason to keep a segment whose file is missing.
                Ok(facts.map_or(0, |facts| facts.modified_ms))
            }
        }
    }

    /// Makes the records before `offset` unreadable, as requested by `DeleteRecords`. The next
    /// [`Self::delete_old_segments`] deletes segments that are entirely below it. The log start offset never decreases,
    /// and never exceeds the log end offset.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn raise_log_start_offset(&mut self, offset: Offset) -> io::Result<()> {
        let start = offset.min(self.reader.log_end_offset());
        let before = self.reader.log_start_offset.fetch_max(start.0, Ordering::AcqRel);
        let trimmed = if before < start.0 { self.reader.change_epochs(|epochs| epochs.trim_to(start)) } else { Ok(()) };
        // Deletions must work on a full disk. The next flush writes the epochs or fails.
        trimmed.or_else(|error| if Fault::of(&error) == Fault::Shortage { Ok(()) } else { Err(error) })
    }
}
