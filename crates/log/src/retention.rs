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

use crate::damage::KnownDamage;
use crate::partition_log::PartitionLog;
use crate::remote::write_start;
use crate::segment::Segment;
use crate::set_aside::folders::SetAsideWriter;

/// Renamed files that are no longer part of the log, to be deleted after `file.delete.delay.ms`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RemovedFiles(pub Vec<PathBuf>);

/// Which limits of the topic's retention apply. Segments before the log start offset always go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiry {
    /// `retention.bytes` and `retention.ms`
    BySizeAndAge {
        /// The time at which the age is measured, in milliseconds since 1970.
        now_ms: i64,
    },
    /// Only `retention.bytes`, because the clock may be wrong.
    BySize,
}

/// The size and the age beyond which segments are deleted.
#[derive(Clone, Copy, Default)]
struct Limits {
    size_bytes: Option<u64>,
    age: Option<AgeLimit>,
}

#[derive(Clone, Copy, Debug)]
struct AgeLimit {
    age_ms: i64,
    now_ms: i64,
    /// Whether the records stay in the bucket. A record from the future then does not keep its segment (KAFKA-20609).
    is_local: bool,
}

impl AgeLimit {
    fn is_exceeded_by(self, time_ms: i64) -> bool {
        self.age_ms >= 0 && self.now_ms.saturating_sub(time_ms) > self.age_ms
    }

    /// Whether a segment has expired according to its largest timestamp, which may not be verified yet.
    fn seems_exceeded_by(self, segment: &Segment) -> io::Result<bool> {
        if self.age_ms < 0 {
            return Ok(false);
        }

        let is_from_future = segment.max_timestamp().0 > self.now_ms;
        let time_ms = if self.is_local && is_from_future {
            segment.modified_ms()?
        } else {
            segment.newest_ms()?
        };

        Ok(self.is_exceeded_by(time_ms))
    }

    /// Whether all records of a segment are known to have expired. Blocks.
    fn has_expired(self, segment: &Segment) -> io::Result<bool> {
        if !self.seems_exceeded_by(segment)? {
            return Ok(false);
        }

        // The records of a local segment that goes too early are still in the bucket.
        if !self.is_local {
            segment.verify_time()?;
        }

        self.seems_exceeded_by(segment)
    }
}

impl Limits {
    /// Whether a segment is too old. One that cannot be read is not. Blocks.
    fn has_expired(self, segment: &Segment) -> io::Result<bool> {
        match self.age.map(|limit| limit.has_expired(segment)) {
            Some(Ok(has_expired)) => Ok(has_expired),
            Some(Err(error)) if Fault::of(&error) == Fault::Shortage => Err(error),
            Some(Err(_)) | None => Ok(false),
        }
    }

    /// Whether the known records of a segment with a hole let it go together with a later one that has expired.
    fn may_expire_with_later(self, segment: &Segment) -> bool {
        let (timestamp, _) = segment.max_timestamp();
        self.age
            .is_none_or(|limit| limit.is_local || limit.is_exceeded_by(timestamp))
    }
}

/// The verification of the age of the oldest segments, which seem to have expired. A removal verifies them, too, but
/// this needs no lock, so appends do not wait for it.
#[derive(Debug)]
pub struct AgeCheck {
    segments: Arc<Vec<Arc<Segment>>>,
    damage: KnownDamage,
    limit: AgeLimit,
}

impl AgeCheck {
    /// Returns the base offset of the segment that stops retention because it cannot be read, if there is one. Blocks.
    #[must_use]
    pub fn run(self) -> Option<Offset> {
        let has_no_hole = |segment: &&Arc<Segment>| {
            let offsets = segment.base_offset()..segment.next_offset();
            segment.size_bytes() > 0 && !self.damage.has_hole_in(&offsets)
        };

        for segment in self.segments.iter().filter(has_no_hole) {
            match self.limit.has_expired(segment) {
                Ok(true) => {}
                Err(error) if Fault::of(&error) != Fault::Shortage => {
                    return Some(segment.base_offset());
                }
                Ok(false) | Err(_) => break,
            }
        }

        None
    }
}

impl PartitionLog {
    /// Removes the oldest segments according to the topic's retention settings and the log start offset, but never
    /// records at or above the high watermark. If this includes the active segment, the log is rolled first. The files
    /// are renamed; the caller must delete them.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn delete_old_segments(
        &mut self,
        high_watermark: Offset,
        now_ms: i64,
    ) -> io::Result<RemovedFiles> {
        self.remove_old_segments(
            high_watermark,
            Expiry::BySizeAndAge { now_ms },
            now_ms,
            None,
        )
    }

    /// Like [`Self::delete_old_segments`], but sets aside through `writer` the segments that still had readable
    /// records.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn remove_old_segments(
        &mut self,
        high_watermark: Offset,
        expiry: Expiry,
        now_ms: i64,
        writer: Option<&mut SetAsideWriter>,
    ) -> io::Result<RemovedFiles> {
        let segments = Arc::clone(&self.reader.segments.load());
        let mut count = self.deletable(&segments, self.retention_limits(expiry), high_watermark)?;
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

        let former_start = Offset(
            self.reader
                .log_start_offset
                .fetch_max(start.0, Ordering::AcqRel),
        );

        if let Err(error) = self.reader.change_epochs(|epochs| epochs.trim_to(start)) {
            // The next flush writes them or fails.
            tracing::warn!(topic_partition = %self.topic_partition, %error, "cannot write the leader epochs");
        }

        self.remove_oldest(count, writer.map(|writer| (writer, former_start)))
    }

    /// Prepares the verification of the segments that may have expired by their age. `None` if none can expire so.
    #[must_use]
    pub fn age_check(&self, expiry: Expiry) -> Option<AgeCheck> {
        Some(AgeCheck {
            limit: self.retention_limits(expiry).age?,
            segments: self.reader.segments.load_full(),
            damage: self.reader.known_damage(),
        })
    }

    fn retention_limits(&self, expiry: Expiry) -> Limits {
        let config = &self.config;
        let is_uploaded = config.remote_storage_enable && !config.remote_log_copy_disable;
        if !config.cleanup_policy.delete || is_uploaded || self.reader.has_remote_records() {
            return Limits::default();
        }

        let age = match expiry {
            Expiry::BySizeAndAge { now_ms } => Some(AgeLimit {
                age_ms: config.retention_ms,
                now_ms,
                is_local: false,
            }),
            Expiry::BySize => None,
        };

        Limits {
            size_bytes: u64::try_from(config.retention_bytes).ok(),
            age,
        }
    }

    /// The first offset that neither the log start offset nor the topic's retention would remove. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn retained_start(&self, expiry: Expiry) -> io::Result<Offset> {
        let segments = self.reader.segments.load_full();
        let end = self.reader.log_end_offset();
        let expired = self.deletable(&segments, self.retention_limits(expiry), end)?;
        let first_retained = segments
            .get(expired)
            .map_or(end, |segment| segment.base_offset());
        Ok(first_retained.max(self.reader.log_start_offset()))
    }

    /// Whether a log start offset of `start` would make a sealed segment deletable that still has readable records.
    #[must_use]
    pub fn would_lose_segment_at(&self, start: Offset) -> bool {
        let present_start = self.reader.log_start_offset();
        let segments = self.reader.segments.load();

        let mut ends = segments[1..].iter().map(|next| next.base_offset());
        ends.find(|end| *end > present_start)
            .is_some_and(|end| end <= start)
    }

    /// Raises the log start offset, and removes the sealed segments below it at once. `writer` sets aside those with
    /// records from `kept_from` on. The other files are renamed; the caller must delete them. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn raise_start_and_set_aside(
        &mut self,
        start: Offset,
        kept_from: Offset,
        writer: &mut SetAsideWriter,
    ) -> io::Result<RemovedFiles> {
        self.raise_log_start_offset(start)?;

        let count =
            self.reader.segments.load()[1..].partition_point(|next| next.base_offset() <= start);
        self.remove_oldest(count, Some((writer, kept_from)))
    }

    /// The offset below which local retention has no use for the segments. If that includes the active one, the log is
    /// rolled, so that it can be uploaded. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn locally_expired_end(
        &mut self,
        high_watermark: Offset,
        now_ms: i64,
    ) -> io::Result<Offset> {
        let segments = self.reader.segments.load_full();

        let limits = Limits {
            size_bytes: u64::try_from(self.config.local_retention_bytes()).ok(),
            age: Some(AgeLimit {
                age_ms: self.config.local_retention_ms(),
                now_ms,
                is_local: true,
            }),
        };

        let count = self.deletable(&segments, limits, high_watermark)?;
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
        let count =
            self.reader.segments.load()[1..].partition_point(|next| next.base_offset() <= end);
        if count == 0 || !self.reader.was_tiered() {
            return Ok(RemovedFiles::default());
        }

        self.note_leaving(&self.reader.segments.load_full()[..count])?;
        self.remove_oldest(count, None)
    }

    /// Removes the `count` oldest segments. `writer` sets aside the segments with records from the given offset on.
    fn remove_oldest(
        &mut self,
        count: usize,
        mut writer: Option<(&mut SetAsideWriter, Offset)>,
    ) -> io::Result<RemovedFiles> {
        let segments = self.reader.segments.load_full();
        let (gone, kept) = segments.split_at(count);

        self.forget_synced_segments()?;
        self.reader.segments.store(Arc::new(kept.to_vec()));
        self.names_changed = true;

        let mut removed = RemovedFiles::default();
        for (at, segment) in gone.iter().enumerate() {
            // Only after the older ones are gone, so that a crash leaves no gap.
            if let Some((writer, _)) = writer.take_if(|(_, from)| segment.next_offset() > *from) {
                writer.set_aside(&self.folder, None, gone[at..].iter())?;
            }

            let renamed = self
                .folder
                .rename_segment_for_deletion(segment.base_offset())?;
            removed.0.extend(renamed);
        }

        self.change_damage(|damage| damage.forget_before(kept[0].base_offset()))?;
        self.note_synced_segments();
        Ok(removed)
    }

    /// Returns how many of the oldest segments may be deleted.
    fn deletable(
        &self,
        segments: &[Arc<Segment>],
        limits: Limits,
        high_watermark: Offset,
    ) -> io::Result<usize> {
        let log_start_offset = self.reader.log_start_offset();
        let mut total_bytes: u64 = segments.iter().map(|segment| segment.size_bytes()).sum();
        let damage = self.reader.known_damage();

        let mut count = 0;
        for (at, segment) in segments.iter().enumerate() {
            let size_bytes = segment.size_bytes();
            let is_active = at + 1 == segments.len();
            let is_committed = segment.next_offset() <= high_watermark;
            if !is_committed || (is_active && size_bytes == 0) {
                break;
            }

            total_bytes -= size_bytes;

            // The active segment waits for its expiry, or frequent purges would each roll the log. A mirror's never
            // expires.
            let may_go_early = !is_active || self.config.is_retention_suspended;
            let is_before_start = may_go_early && segment.next_offset() <= log_start_offset;
            let is_beyond_size = limits.size_bytes.is_some_and(|max| total_bytes >= max);
            if !is_before_start && !is_beyond_size {
                // The age of records in a hole is unknown, so their segment expires only with a later one.
                let offsets = segment.base_offset()..segment.next_offset();
                if !is_active && damage.has_hole_in(&offsets) {
                    if limits.may_expire_with_later(segment) {
                        continue;
                    }
                    break;
                }

                if !limits.has_expired(segment)? {
                    break;
                }
            }

            count = at + 1;
        }

        Ok(count)
    }

    /// Makes the records before `offset` unreadable, as requested by `DeleteRecords`. The next
    /// [`Self::delete_old_segments`] deletes segments that are entirely below it. The log start offset never decreases,
    /// and never exceeds the log end offset.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn raise_log_start_offset(&mut self, offset: Offset) -> io::Result<()> {
        let start = offset.min(self.reader.log_end_offset());
        let before = Offset(
            self.reader
                .log_start_offset
                .fetch_max(start.0, Ordering::AcqRel),
        );

        // A crash may lower the start again, and a tiered log then needs the epochs to recognize its remote records.
        if start <= before || self.reader.was_tiered() {
            return Ok(());
        }

        match self.reader.change_epochs(|epochs| epochs.trim_to(start)) {
            // Deletions must work on a full disk. The next flush writes the epochs or fails.
            Err(error) if Fault::of(&error) == Fault::Shortage => Ok(()),
            trimmed => trimmed,
        }
    }
}
