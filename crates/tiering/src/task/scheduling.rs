//! Decides which records a leader uploads next, and which ones it leaves to the broker's upload of tails.
//!
//! A sealed segment is uploaded at once. Records in the active one are uploaded by their age, up to a cut. No segment
//! is rolled for that, because a trickle of records would use up the inodes of a disk.

use std::time::Duration;

use dohle_log::SegmentPart;
use dohle_model::Offset;
use tokio::time::Instant;

use super::ReplicaTask;
use super::leading::Leadership;
use super::upload::UploadedSegment;
use crate::error::TieringError;
use crate::services::Duty;
use crate::status::{RemoteCount, RemoteSummary};
use crate::tails::{TAIL_BYTES_MAX, tail_lifetime};

/// The delay before a damaged segment is tried again. Each attempt uploads its first part in vain.
const UNREADABLE_DELAY: Duration = Duration::from_mins(1);

/// An upload that could not read its segment.
pub(super) struct UnreadableSegment {
    offset: Offset,
    at: Instant,
    error: TieringError,
}

impl ReplicaTask {
    pub(super) fn note_log_end(&self) {
        let now_ms = self.replica.services.uptime_ms();
        self.replica
            .progress
            .lock()
            .note_log_end(self.partition.reader().log_end_offset(), now_ms);
    }

    /// The records after the end of the manifest, if they are due and end by `committed_end`.
    pub(super) async fn next_part(
        &self,
        leadership: &mut Leadership,
        committed_end: Offset,
    ) -> Result<Option<SegmentPart>, TieringError> {
        let reader = self.partition.reader();
        let summary = leadership.summary()?;
        let next = summary.offsets.end;
        self.date_inherited_records(next).await?;

        let is_due = self.schedule(leadership.duty, &summary);
        leadership.cut.take_if(|cut| cut.offset <= next);

        let part = match reader.sealed_segment(next) {
            Some(sealed) => Some(sealed),
            None => {
                if is_due && leadership.cut.is_none() {
                    self.note_log_end();
                    let cut = self.on_disk(|partition| partition.log_cut()).await?;
                    leadership.cut = Some(cut);
                }

                leadership
                    .cut
                    .as_ref()
                    .and_then(|cut| reader.part_before(next, cut))
            }
        };

        Ok(part.filter(|part| part.offsets.end <= committed_end))
    }

    /// Takes the age of records from before this leadership from their timestamps.
    async fn date_inherited_records(&self, next: Offset) -> Result<(), TieringError> {
        let log_end = self.partition.reader().log_end_offset();
        let progress = &self.replica.progress;
        let services = &self.replica.services;
        let pending_age = progress.lock().pending_age(log_end, services.uptime_ms());
        if pending_age.is_none() {
            let timestamp = self
                .on_disk(move |partition| Ok(partition.reader().timestamp_at(next)))
                .await?;

            let started_ms = services.timestamp_ms() - services.uptime_ms();
            let appended_ms = timestamp.map(|timestamp| timestamp.saturating_sub(started_ms));
            progress.lock().note_inherited(next, appended_ms);
        }

        Ok(())
    }

    /// Decides whether the next records may go into a tail. Returns whether they are due for a segment of their own.
    fn schedule(&self, duty: Duty, summary: &RemoteSummary) -> bool {
        let services = &self.replica.services;
        let reader = self.partition.reader();
        let has_copy_lag = duty == Duty::Tiering && self.partition.config().delays_remote_copy();
        let age_max = if has_copy_lag {
            None
        } else {
            services.config().copy_max_age
        };

        // The tails of a former backup must not be mistaken for a new one, so each backup begins with a segment.
        let can_be_continued =
            summary.is_restorable && (duty == Duty::Tiering || summary.is_backup);
        let is_small = reader.local_tail(summary.offsets.end).size_bytes < TAIL_BYTES_MAX;
        let is_fit = age_max.is_some() && services.guards_bucket() && can_be_continued && is_small;

        let now_ms = services.uptime_ms();
        let mut progress = self.replica.progress.lock();
        progress.may_share = is_fit && !progress.has_unfit_tail;

        let Some(age_max) = age_max else { return false };
        // The other half of the time is for their commit, the next round and the upload.
        let has_old_records =
            progress.pending_age(reader.log_end_offset(), now_ms) >= Some(age_max / 2);
        let has_old_tail = progress.tail_age(now_ms) >= Some(tail_lifetime(age_max));
        (has_old_records && !progress.may_share) || has_old_tail
    }

    /// Uploads a segment, unless it has just been found unreadable.
    pub(super) async fn try_upload(
        &self,
        leadership: &mut Leadership,
        part: &SegmentPart,
    ) -> Result<UploadedSegment, TieringError> {
        let offset = part.offsets.start;
        let is_recent =
            |it: &&UnreadableSegment| it.offset == offset && it.at.elapsed() < UNREADABLE_DELAY;
        if let Some(unreadable) = leadership.unreadable.as_ref().filter(is_recent) {
            return Err(unreadable.error.clone());
        }

        let uploaded = self.upload(part, leadership.epoch()).await;

        // That is no failure, and must raise no alert.
        if matches!(uploaded, Err(TieringError::LeftOut)) {
            return uploaded;
        }

        self.replica.count_attempt(
            RemoteCount::CopyRequests,
            RemoteCount::CopyErrors,
            &uploaded,
        );

        if let Err(error) = &uploaded {
            leadership.garbage.expect_unlisted_objects();

            let is_unreadable = matches!(error, TieringError::Local(_))
                && self.partition.reader().has_segment_of(part);
            let unreadable = UnreadableSegment {
                offset,
                at: Instant::now(),
                error: error.clone(),
            };
            leadership.unreadable = is_unreadable.then_some(unreadable);
        }

        uploaded
    }
}
