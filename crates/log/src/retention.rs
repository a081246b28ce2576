//! Deletes the oldest segments based on the log start offset, size and age.
//!
//! In a tiered topic, the leader applies the total retention to the remote segments, and so moves the log start offset.
//! Local retention deletes only what is uploaded, and leaves that offset alone.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use dohle_model::Offset;
use dohle_seams::Fault;

use crate::partition_log::PartitionLog;
use crate::remote::write_start;
use crate::segment::Segment;
use crate::truncated_records::TruncationKeeper;

/// Renamed files that are no longer part of the log, to be deleted after `file.delete.delay.ms`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RemovedFiles(pub Vec<PathBuf>);

/// The size in bytes and the age in milliseconds beyond which segments are deleted. A negative number is no limit.
#[derive(Clone, Copy)]
struct Limits {
    size_bytes: i64,
    age_ms: i64,
    /// Whether the records stay in the bucket. One from the future then does not keep its segment (KAFKA-20609).
    is_local: bool,
}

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
        keeper: Option<&mut TruncationKeeper>,
    ) -> io::Result<RemovedFiles> {
        let segments = Arc::clone(&self.reader.segments.load());
        let mut count = self.deletable(&segments, self.retention_limits(), high_watermark, now_ms)?;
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
        let start = self.reader.segments.load()[count].base_offset();
        // After a crash, these records would otherwise seem to be in the bucket. Deletions must work on a full disk.
        if self.reader.was_tiered()
            && let Err(error) = write_start(&self.folder, start)
            && Fault::of(&error) != Fault::Shortage
        {
            return Err(error);
        }
        let former_start = Offset(self.reader.log_start_offset.fetch_max(start.0, Ordering::AcqRel));
        if let Err(error) = self.reader.change_epochs(|epochs| epochs.trim_to(start)) {
            // The next flush writes them or fails.
            tracing::warn!(topic_partition = %self.topic_partition, %error, "cannot write the leader epochs");
        }
        self.remove_oldest(count, keeper.map(|keeper| (keeper, former_start)))
    }

    fn retention_limits(&self) -> Limits {
        let config = &self.config;
        let is_uploaded = config.remote_storage_enable && !config.remote_log_copy_disable;
        if config.cleanup_policy.delete && !is_uploaded && !self.reader.has_remote_records() {
            Limits { size_bytes: config.retention_bytes, age_ms: config.retention_ms, is_local: false }
        } else {
            Limits { size_bytes: -1, age_ms: -1, is_local: false }
        }
    }

    /// The first offset that neither the log start offset nor the topic's retention would remove. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn retained_start(&self, now_ms: i64) -> io::Result<Offset> {
        let (segments, end) = (self.reader.segments.load_full(), self.reader.log_end_offset());
        let expired = self.deletable(&segments, self.retention_limits(), end, now_ms)?;
        let first_retained = segments.get(expired).map_or(end, |segment| segment.base_offset());
        Ok(first_retained.max(self.reader.log_start_offset()))
    }

    /// Whether a log start offset of `start` would make a sealed segment deletable that still has readable records.
    #[must_use]
    pub fn would_lose_segment_at(&self, start: Offset) -> bool {
        let present_start = self.reader.log_start_offset();
        let segments = self.reader.segments.load();
        let mut ends = segments[1..].iter().map(|next| next.base_offset());
        ends.find(|end| *end > present_start).is_some_and(|end| end <= start)
    }

    /// Raises the log start offset, and removes the sealed segments below it at once. `keeper` gets those with records
    /// from `kept_from` on. The other files are renamed; the caller must delete them. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn raise_start_and_keep(
        &mut self,
        start: Offset,
        kept_from: Offset,
        keeper: &mut TruncationKeeper,
    ) -> io::Result<RemovedFiles> {
        self.raise_log_start_offset(start)?;
        let count = self.reader.segments.load()[1..].partition_point(|next| next.base_offset() <= start);
        self.remove_oldest(count, Some((keeper, kept_from)))
    }

    /// The offset below which local retention has no use for the segments. If that includes the active one, the log is
    /// rolled, so that it can be uploaded. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn locally_expired_end(&mut self, high_watermark: Offset, now_ms: i64) -> io::Result<Offset> {
        let segments = self.reader.segments.load_full();
        let limits = Limits {
            size_bytes: self.config.local_retention_bytes(),
            age_ms: self.config.local_retention_ms(),
            is_local: true,
        };
        let count = self.deletable(&segments, limits, high_watermark, now_ms)?;
        // While uploads fail, each further roll would only add a small segment.
        if count == 1 && segments.len() == 1 {
            self.roll(now_ms)?;
        }
        let segments = self.reader.segments.load();
        Ok(segments[count.min(segments.len() - 1)].base_offset())
    }

    /// Removes the sealed segments below `end`, whose records must be in the bucket. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn remove_uploaded_segments(&mut self, end: Offset) -> io::Result<RemovedFiles> {
        let count = self.reader.segments.load()[1..].partition_point(|next| next.base_offset() <= end);
        if count == 0 || !self.reader.was_tiered() {
            return Ok(RemovedFiles::default());
        }
        self.remove_oldest(count, None)
    }

    /// `keeper` gets the segments with records from the given offset on.
    fn remove_oldest(
        &mut self,
        count: usize,
        mut keeper: Option<(&mut TruncationKeeper, Offset)>,
    ) -> io::Result<RemovedFiles> {
        let segments = self.reader.segments.load_full();
        let (gone, kept) = segments.split_at(count);
        self.reader.segments.store(Arc::new(kept.to_vec()));
        self.names_changed = true;
        let mut removed = RemovedFiles::default();
        for (at, segment) in gone.iter().enumerate() {
            // Only after the older ones are gone, so that a crash leaves no gap.
            if let Some((keeper, _)) = keeper.take_if(|(_, from)| segment.next_offset() > *from) {
                keeper.keep(&self.folder, None, gone[at..].iter())?;
            }
            tracing::info!(
                topic_partition = %self.topic_partition,
                segment = segment.base_offset().0,
                size_bytes = segment.size_bytes(),
                stays_in_bucket = self.reader.has_remote_records().then_some(true),
                "deleting a segment due to the topic's retention settings"
            );
            removed.0.extend(self.folder.set_segment_aside(segment.base_offset())?);
        }
        Ok(removed)
    }

    /// Returns how many of the oldest segments may be deleted.
    fn deletable(
        &self,
        segments: &[Arc<Segment>],
        limits: Limits,
        high_watermark: Offset,
        now_ms: i64,
    ) -> io::Result<usize> {
        let log_start_offset = self.reader.log_start_offset();
        let size_max = u64::try_from(limits.size_bytes).ok();
        let age_max = Some(limits.age_ms).filter(|age| *age >= 0);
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
                    Some(max) if limits.is_local && segment.max_timestamp().0 > now_ms => {
                        now_ms.saturating_sub(segment.modified_ms()?) > max
                    }
                    Some(max) => {
                        let is_old = |newest: i64| now_ms.saturating_sub(newest) > max;
                        is_old(segment.newest_ms()?) && {
                            segment.confirm_max_timestamp()?;
                            is_old(segment.newest_ms()?)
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

    /// Makes the records before `offset` unreadable, as requested by `DeleteRecords`. The next
    /// [`Self::delete_old_segments`] deletes segments that are entirely below it. The log start offset never decreases,
    /// and never exceeds the log end offset.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn raise_log_start_offset(&mut self, offset: Offset) -> io::Result<()> {
        let start = offset.min(self.reader.log_end_offset());
        let before = self.reader.log_start_offset.fetch_max(start.0, Ordering::AcqRel);
        // A crash may lower the start again, and a tiered log then needs the epochs to recognize its remote records.
        let trims = before < start.0 && !self.reader.was_tiered();
        let trimmed = if trims { self.reader.change_epochs(|epochs| epochs.trim_to(start)) } else { Ok(()) };
        // Deletions must work on a full disk. The next flush writes the epochs or fails.
        trimmed.or_else(|error| if Fault::of(&error) == Fault::Shortage { Ok(()) } else { Err(error) })
    }
}
