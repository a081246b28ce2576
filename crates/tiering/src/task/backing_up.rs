//! The round of a compacted partition's leader, which keeps a backup of its log in the bucket.
//!
//! A backup has a manifest, segments and tails like a tiered log, but only a restore reads it. It begins with the whole
//! log at one moment, and continues with *all* later records. If compaction has removed any of those, that may have
//! been a tombstone or a marker, so the leader makes a new backup. It also does once most of the backup is obsolete.
//!
//! Compaction waits for the uploads to avoid that, but only until they are overdue.

use dohle_log::LogSnapshot;

use super::leading::Leadership;
use super::progress::{CompactionHold, Progress};
use super::{Backlog, ReplicaTask};
use crate::error::TieringError;
use crate::manifest::{Manifest, RemoteSegment, Retention};
use crate::removal::ManifestChange;
use crate::services::Duty;
use crate::status::RemoteSummary;

/// A backup is replaced once it exceeds twice the size of its log by this much.
const OBSOLETE_BYTES_MIN: u64 = 64 * 1024;

/// The backup that is to replace the listed one.
pub(super) enum NewBackup {
    Unneeded,
    Needed,
    UnderWay {
        snapshot: Box<LogSnapshot>,
        uploaded: Vec<RemoteSegment>,
        /// The size of the log when the snapshot was taken.
        log_bytes: u64,
    },
}

impl NewBackup {
    /// Whether a write whose answer was lost has listed this backup.
    fn is_listed_in(&self, manifest: &Manifest) -> bool {
        matches!(self, Self::UnderWay { uploaded, .. } if !uploaded.is_empty() && *uploaded == manifest.segments)
    }
}

impl ReplicaTask {
    pub(super) async fn back_up(
        &self,
        leadership: &mut Leadership,
    ) -> Result<Backlog, TieringError> {
        if !leadership.is_screened {
            leadership.is_screened = self.screen_beginning().await;
        }
        if self.replica.is_left_out(&self.partition) {
            return Ok(Backlog::More);
        }

        let result = self.advance_backup(leadership).await;

        let hold = match leadership.new_backup {
            _ if result.is_err() => CompactionHold::None,
            NewBackup::Unneeded => CompactionHold::PendingRecords,
            NewBackup::Needed => CompactionHold::None,
            NewBackup::UnderWay { .. } => CompactionHold::WholeLog,
        };
        self.replica.progress.lock().compaction_hold = hold;

        result
    }

    async fn advance_backup(&self, leadership: &mut Leadership) -> Result<Backlog, TieringError> {
        if !leadership.has_claim() {
            self.claim_backup(leadership).await?;
        }

        // Compaction may overtake one attempt after the other, and each leaves objects. A failure to delete them has
        // its own finding, and must not hold up the next attempt.
        if matches!(leadership.new_backup, NewBackup::Needed)
            && self.delete_garbage(leadership).await == Ok(Backlog::More)
        {
            return Ok(Backlog::More);
        }

        if !matches!(leadership.new_backup, NewBackup::Unneeded) {
            // A listing would mistake the new segments for garbage, so nothing is deleted meanwhile.
            return self.upload_new_backup(leadership).await;
        }

        if self.partition.reader().log_start_offset() > leadership.summary()?.offsets.start {
            self.change(leadership, ManifestChange::Retention(Retention::default()))
                .await?;
        }

        let uploaded = self.continue_backup(leadership).await;
        let deleted = self.delete_garbage(leadership).await;

        if uploaded? == Backlog::More {
            Ok(Backlog::More)
        } else {
            deleted
        }
    }

    /// Leaves the backup of a partition that is left out as it is, and deletes only what no manifest lists.
    pub(super) async fn keep_backup(
        &self,
        leadership: &mut Leadership,
    ) -> Result<Backlog, TieringError> {
        if !leadership.has_claim() && !leadership.is_emptied {
            self.claim_backup(leadership).await?;
        }

        if !leadership.has_claim() {
            // An operator may have deleted the objects by hand.
            *self.replica.progress.lock() = Progress::of(Some(leadership.epoch()));
            return Ok(Backlog::None);
        }

        self.delete_garbage(leadership).await
    }

    /// Removes the backup of a topic that is no longer to have one. A restore would mistake it for a recent one.
    pub(super) async fn end_backup(
        &self,
        leadership: &mut Leadership,
    ) -> Result<Backlog, TieringError> {
        if !leadership.has_claim() && !leadership.is_emptied {
            self.claim_backup(leadership).await?;
        }

        // The settings of a rebuilt quorum may be outdated, which matters if the backup has more than the log.
        let may_be_last_copy =
            matches!(leadership.new_backup, NewBackup::Needed) && !leadership.is_emptied;
        if !leadership.has_claim() || (may_be_last_copy && self.partition.may_have_stale_limits()) {
            return Ok(Backlog::None);
        }

        if !leadership.is_emptied {
            self.change(leadership, ManifestChange::RemoteStorageDisabled)
                .await?;
            leadership.is_emptied = true;
        }

        self.delete_garbage(leadership).await
    }

    /// Fences earlier leaders. Leaves no claim if there is no backup, and none is wanted.
    async fn claim_backup(&self, leadership: &mut Leadership) -> Result<(), TieringError> {
        let remote = self.replica.remote()?;
        remote.store.writable().await?;

        let is_suspect = remote.store.is_freshly_claimed();
        let _permit = self.replica.services.manifests.acquire().await;
        let (manifest, version) = remote.manifest().await?.unzip();
        let manifest = manifest.unwrap_or_default();
        let has_segments = manifest.listed().next().is_some();

        // The first upload of a partition that is left out may have been cut short, which only a listing shows.
        let may_have_remains = version.is_some() && self.replica.is_left_out(&self.partition);
        let has_garbage = !has_segments && (may_have_remains || !manifest.unlisted.is_empty());

        // Only the settings for tiering delete the segments of a tiered log, of which older metadata may know nothing.
        let is_given_up = has_segments && self.partition.config().remote_log_delete_on_disable;
        if leadership.duty != Duty::Backup && !(manifest.is_backup || has_garbage || is_given_up) {
            leadership.is_emptied = true;
            return Ok(());
        }

        self.begin_claim(leadership, &manifest)?;

        let topic_partition = self.partition.topic_partition();
        if leadership.duty == Duty::Backup && version.is_none() && topic_partition.partition.0 == 0
        {
            tracing::info!(
                topic = %topic_partition.topic,
                "backing up a compacted topic to the bucket, because remote.log.backup.topics selects it"
            );
        }

        let log = self.local_log(leadership)?;
        if leadership.new_backup.is_listed_in(&manifest) {
            leadership.new_backup = NewBackup::Unneeded;
        }

        let summary = manifest.summary();
        let can_continue =
            manifest.is_backup_of(&log) && summary.is_restorable && summary.gap.is_none();
        if (is_suspect || !can_continue) && matches!(leadership.new_backup, NewBackup::Unneeded) {
            leadership.new_backup = NewBackup::Needed;
        }

        let change = ManifestChange::BackupClaim(leadership.epoch());
        self.write(leadership, manifest, version, change, &log)
            .await
    }

    /// Adds the next segment to the listed backup if one is due, or finds that a new backup is needed.
    async fn continue_backup(&self, leadership: &mut Leadership) -> Result<Backlog, TieringError> {
        let summary = leadership.summary()?;
        let is_obsolete =
            summary.size_bytes > 2 * self.partition.reader().size_bytes() + OBSOLETE_BYTES_MIN;
        let has_lost_objects = self.replica.progress.lock().missing.is_some();
        if !is_obsolete && !has_lost_objects {
            let committed_end = self.partition.high_watermark();
            let Some(part) = self.next_part(leadership, committed_end).await? else {
                return Ok(Backlog::None);
            };

            if summary.segment_count > 0 {
                let uploaded = self.try_upload(leadership, &part).await?;
                if !uploaded.has_gap {
                    self.list(leadership, ManifestChange::Upload(uploaded.segment))
                        .await?;
                    return Ok(Backlog::More);
                }

                leadership.garbage.expect_unlisted_objects();
            }
        }

        leadership.new_backup = NewBackup::Needed;
        Ok(Backlog::More)
    }

    /// Takes the next step: it begins a new backup, uploads one of its segments, or lists them all.
    async fn upload_new_backup(
        &self,
        leadership: &mut Leadership,
    ) -> Result<Backlog, TieringError> {
        let reader = self.partition.reader();
        self.replica.progress.lock().may_share = false;

        let NewBackup::UnderWay {
            snapshot, uploaded, ..
        } = &leadership.new_backup
        else {
            self.note_log_end();

            let snapshot = self.on_disk(|partition| partition.log_snapshot()).await?;
            leadership.new_backup = NewBackup::UnderWay {
                snapshot: Box::new(snapshot),
                uploaded: Vec::new(),
                log_bytes: reader.size_bytes(),
            };
            self.note_gain();

            return Ok(Backlog::More);
        };

        let next = uploaded
            .last()
            .map_or(snapshot.start, |segment| segment.offsets.end);
        let Some(part) = reader.part_in(next, snapshot) else {
            let change = ManifestChange::NewBackup(snapshot.start..next, uploaded.clone());
            self.list_new_backup(leadership, change).await?;
            return Ok(Backlog::More);
        };

        if part.offsets.end > self.partition.high_watermark() {
            return Ok(Backlog::None);
        }

        let result = self.try_upload(leadership, &part).await;
        match (result, &mut leadership.new_backup) {
            (
                Ok(next),
                NewBackup::UnderWay {
                    uploaded,
                    log_bytes,
                    ..
                },
            ) => {
                uploaded.push(next.segment);

                let uploaded_bytes: u64 = uploaded.iter().map(RemoteSegment::size_bytes).sum();
                if uploaded_bytes > reader.size_bytes().saturating_sub(*log_bytes) {
                    self.note_gain();
                }
            }
            (Err(error), _) if reader.has_segment_of(&part) => return Err(error),
            // Segments from before and after a compaction do not fit together.
            (_, new_backup) => *new_backup = NewBackup::Needed,
        }

        Ok(Backlog::More)
    }

    fn note_gain(&self) {
        let now_ms = self.replica.services.uptime_ms();
        self.replica.progress.lock().gained_ms = Some(now_ms);
    }

    async fn list_new_backup(
        &self,
        leadership: &mut Leadership,
        change: ManifestChange,
    ) -> Result<(), TieringError> {
        self.list(leadership, change).await?;
        leadership.new_backup = NewBackup::Unneeded;
        self.replica.progress.lock().missing = None;

        let RemoteSummary {
            offsets,
            size_bytes,
            ..
        } = leadership.summary()?;
        let topic_partition = self.partition.topic_partition();
        tracing::info!(%topic_partition, end_offset = offsets.end.0, size_bytes, "made a new backup of a compacted log");

        Ok(())
    }
}
