//! The round of a leader: it claims the manifest, applies retention, uploads, and deletes.
//!
//! A segment is uploaded before it is listed, and unlisted before it is deleted. A write of the manifest that has
//! failed may still be applied, so nothing is deleted until a later one has succeeded.

use dohle_bucket::{BucketError, Version};
use dohle_log::{LogCut, SegmentPart};
use dohle_model::LeaderEpoch;
use dohle_replication::Partition;

use super::backing_up::NewBackup;
use super::garbage::Garbage;
use super::scheduling::UnreadableSegment;
use super::{Backlog, ReplicaTask, wants_uploads};
use crate::error::TieringError;
use crate::manifest::{LocalLog, Manifest, Retention, SegmentId};
use crate::removal::{ManifestChange, change_manifest};
use crate::services::Duty;
use crate::status::{RemoteCount, RemoteSummary};
use crate::store::RemotePartition;

/// The manifest that a leader has written last.
struct Claim {
    version: Version,
    summary: RemoteSummary,
}

/// What a task knows within one leader epoch and one duty, until the token casts doubt on it.
pub(super) struct Leadership {
    epoch: LeaderEpoch,
    pub(super) duty: Duty,
    /// The store's count of doubts when this leadership began.
    pub(super) doubt_count: u32,
    /// The manifest that this leader has written last. `None` at first, and after a write has failed.
    claim: Option<Claim>,
    /// Whether uploads are off, and the manifest was found without segments.
    pub(super) is_emptied: bool,
    pub(super) garbage: Garbage,
    pub(super) unreadable: Option<UnreadableSegment>,
    /// Where the next upload from the active segment ends.
    pub(super) cut: Option<LogCut>,
    pub(super) new_backup: NewBackup,
    /// Whether this leader has looked for secrets at the beginning of its log.
    pub(super) is_screened: bool,
}

impl Leadership {
    pub(super) fn new(epoch: LeaderEpoch, duty: Duty, doubt_count: u32) -> Self {
        Self {
            epoch,
            duty,
            doubt_count,
            claim: None,
            is_emptied: false,
            garbage: Garbage::new(),
            unreadable: None,
            cut: None,
            new_backup: NewBackup::Unneeded,
            is_screened: false,
        }
    }

    pub(super) fn has_claim(&self) -> bool {
        self.claim.is_some()
    }

    pub(super) fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    pub(super) fn summary(&self) -> Result<RemoteSummary, TieringError> {
        let claim = self.claim.as_ref().ok_or(TieringError::Outdated)?;
        Ok(claim.summary.clone())
    }
}

/// Finds a segment with records that the manifest counts as deleted. It was uploaded after tiering was turned off and
/// on, and an operator may have put back the manifest of that moment.
async fn find_later_upload(
    remote: &RemotePartition,
    manifest: &Manifest,
    log: &LocalLog,
) -> Result<Option<SegmentId>, TieringError> {
    if manifest.skipped(log).is_empty() {
        return Ok(None);
    }

    for segment in manifest.later_uploads(log, remote.stored_segments().await?) {
        // The index follows the records, so an interrupted upload has none.
        let index = remote
            .store
            .bucket()
            .get(&remote.index_key(segment))
            .await?;
        if index.is_some() {
            return Ok(Some(segment));
        }
    }

    Ok(None)
}

impl ReplicaTask {
    pub(super) async fn lead(&self, leadership: &mut Leadership) -> Result<Backlog, TieringError> {
        if self.partition.config().remote_storage_enable {
            leadership.is_emptied = false;
        }

        if leadership.claim.is_none() && !leadership.is_emptied {
            self.claim(leadership).await?;
        }

        if leadership.claim.is_none() {
            return Ok(Backlog::None);
        }

        self.expire(leadership).await?;

        // None of these steps holds up the others if it fails.
        let expired_end = self.locally_expired_end().await;
        let uploaded = self.upload_next(leadership).await;
        let freed = match expired_end {
            Ok(Some(end)) => self.delete_uploaded(leadership, end).await,
            other => other.map(drop),
        };
        let deleted = self.delete_garbage(leadership).await;

        if uploaded? == Backlog::More {
            return Ok(Backlog::More);
        }

        let backlog = deleted?;
        freed?;
        Ok(backlog)
    }

    /// The log of this leadership. A follower may have truncated it.
    pub(super) fn local_log(&self, leadership: &Leadership) -> Result<LocalLog, TieringError> {
        let log = LocalLog::of(self.partition.reader());
        self.partition.check_leadership(Some(leadership.epoch))?;
        Ok(log)
    }

    /// Fits the manifest to this log, and so fences earlier leaders. Leaves no claim if there is no manifest, and none
    /// is wanted.
    async fn claim(&self, leadership: &mut Leadership) -> Result<(), TieringError> {
        let remote = self.replica.remote()?;
        remote.store.writable().await?;

        let is_suspect = remote.store.is_freshly_claimed();
        let _permit = self.replica.services.manifests.acquire().await;
        let (manifest, version) = remote.manifest().await?.unzip();
        let mut manifest = manifest.unwrap_or_default();

        let log = self.local_log(leadership)?;
        if version.is_none() && log.start < log.local_base {
            return Err(TieringError::Missing(remote.manifest_key()));
        }
        if version.is_none() && !self.partition.config().remote_storage_enable {
            leadership.is_emptied = true;
            return Ok(());
        }

        self.begin_claim(leadership, &manifest)?;

        if manifest.is_backup {
            let change = ManifestChange::ClaimAfterBackup(leadership.epoch);
            return self
                .write(leadership, manifest, version, change, &log)
                .await;
        }

        if find_later_upload(&remote, &manifest, &log).await?.is_some() {
            manifest.forget_cleared();
        }

        let former_end = manifest.offsets.end;
        if is_suspect {
            manifest.distrust(&log);
        }

        let newest_ms = manifest.newest_before(&log);
        let change = ManifestChange::Claim(leadership.epoch);
        self.write(leadership, manifest, version, change, &log)
            .await?;

        // After an operator's claim of the bucket, the leader uploads its local records again.
        let end = if is_suspect {
            log.end
        } else {
            leadership.summary()?.offsets.end
        };

        if end < former_end {
            tracing::warn!(
                topic_partition = %self.partition.topic_partition(),
                first_offset = end.0,
                last_offset = former_end.0 - 1,
                "set aside remote records that this leader does not have; they stay in the bucket until they expire"
            );
        }

        if let Some(newest_ms) = newest_ms
            && self.partition.reader().lacks_newest_remote()
        {
            let note = move |it: &Partition| it.note_newest_remote(log.local_base, newest_ms);
            self.on_disk(note).await?;
        }

        Ok(())
    }

    /// Refuses the manifest of a later writer, and otherwise takes over what its writer has left to do.
    pub(super) fn begin_claim(
        &self,
        leadership: &mut Leadership,
        manifest: &Manifest,
    ) -> Result<(), TieringError> {
        if manifest.generation > self.replica.remote()?.store.claim().generation {
            return Err(TieringError::TakenOver);
        }
        if manifest.leader_epoch > leadership.epoch {
            return Err(TieringError::LaterLeader(manifest.leader_epoch));
        }

        leadership.garbage.inherit(manifest);

        // An operator may have put back a manifest that the tails do not continue.
        let mut progress = self.replica.progress.lock();
        if progress
            .remote
            .as_ref()
            .is_some_and(|known| manifest.offsets.end < known.offsets.end)
        {
            progress.forget_tails();
        }

        Ok(())
    }

    /// The manifest that this leader has written last. The caller holds a permit for it.
    pub(super) async fn claimed(
        &self,
        leadership: &mut Leadership,
    ) -> Result<(Manifest, Version), TieringError> {
        let claim = leadership.claim.as_ref().ok_or(TieringError::Outdated)?;
        let own = claim.version.clone();

        let manifests = &self.replica.services.downloads.manifests;
        let cached = manifests.lock().get(self.replica.key);
        if let Some(Ok(cached)) = cached
            && cached.version == own
        {
            return Ok((cached.manifest.clone(), own));
        }

        self.read_claimed(leadership).await
    }

    /// Reads this leader's manifest from the bucket. If it has vanished or was replaced, the next round claims again.
    pub(super) async fn read_claimed(
        &self,
        leadership: &mut Leadership,
    ) -> Result<(Manifest, Version), TieringError> {
        let claim = leadership.claim.as_ref().ok_or(TieringError::Outdated)?;
        let own = claim.version.clone();

        let remote = self.replica.remote()?;
        match remote.manifest().await? {
            Some((manifest, version)) if version == own => Ok((manifest, version)),
            _ => {
                leadership.claim = None;
                Err(BucketError::Conflict(remote.manifest_key()).into())
            }
        }
    }

    pub(super) async fn change(
        &self,
        leadership: &mut Leadership,
        change: ManifestChange,
    ) -> Result<(), TieringError> {
        let _permit = self.replica.services.manifests.acquire().await;
        let (manifest, version) = self.claimed(leadership).await?;
        let log = self.local_log(leadership)?;
        self.write(leadership, manifest, Some(version), change, &log)
            .await
    }

    pub(super) async fn write(
        &self,
        leadership: &mut Leadership,
        mut manifest: Manifest,
        former: Option<Version>,
        change: ManifestChange,
        log: &LocalLog,
    ) -> Result<(), TieringError> {
        let unlisted = change_manifest(&mut manifest, change, log)?;
        let garbage = leadership.garbage.after(
            &manifest,
            &unlisted.segments,
            self.replica.services.timestamp_ms(),
        );
        manifest.unlisted = if self.replica.services.guards_bucket() {
            garbage.clone()
        } else {
            Vec::new()
        };

        // A write that fails may still be applied, so the manifest is unknown until this one has succeeded.
        leadership.claim = None;
        let written = self
            .replica
            .remote()?
            .write_manifest(&mut manifest, former.as_ref())
            .await;
        let version = written.inspect_err(|_| leadership.garbage.expect_unlisted_objects())?;

        unlisted.log(self.partition.topic_partition());
        leadership.garbage.set(garbage);

        let summary = manifest.summary();
        leadership.claim = Some(Claim {
            version: version.clone(),
            summary: summary.clone(),
        });
        self.replica.publish(manifest, version);
        self.replica.progress.lock().note_manifest(summary);

        Ok(())
    }

    /// Applies the total retention, DeleteRecords and the end of tiering to the manifest and to the log start offset.
    async fn expire(&self, leadership: &mut Leadership) -> Result<(), TieringError> {
        let summary = leadership.summary()?;

        if self.partition.gives_up_remote_records() {
            self.give_up_remote_records().await?;
            self.follow_remote_start(summary.offsets.start, leadership.epoch)
                .await?;

            if !leadership.is_emptied {
                self.change(leadership, ManifestChange::RemoteStorageDisabled)
                    .await?;
                leadership.is_emptied = true;
            }

            return Ok(());
        }

        let seems_expired = summary.first.as_ref().is_some_and(|first| {
            self.total_retention(&summary, Some(self.now_ms()))
                .expires(first)
        });
        if seems_expired && let Some(replicas) = self.replica.services.replicas.upgrade() {
            replicas.compare_clocks().await;
        }

        let retention = self.total_retention(&summary, self.partition.expiry_time_ms());
        let has_deleted_records =
            self.partition.reader().log_start_offset() > summary.offsets.start;
        let has_expired_records = summary.first.is_some_and(|first| retention.expires(&first));
        if has_deleted_records || has_expired_records {
            self.change(leadership, ManifestChange::Retention(retention))
                .await?;
        }

        self.follow_remote_start(leadership.summary()?.offsets.start, leadership.epoch)
            .await
    }

    /// The limits of the total retention at `now_ms`. Without a time, nothing expires by its age.
    fn total_retention(&self, remote: &RemoteSummary, now_ms: Option<i64>) -> Retention {
        let config = self.partition.config();
        // A bucket does not fill up, so it can wait until an operator has checked the limits of a rebuilt quorum.
        if !config.cleanup_policy.delete
            || !config.remote_storage_enable
            || self.partition.may_have_stale_limits()
        {
            return Retention::default();
        }

        let local = self.partition.reader().local_tail(remote.offsets.end);
        let size_bytes = remote.size_bytes + local.size_bytes;
        let size_max = u64::try_from(config.retention_bytes).ok();

        let oldest_ms = if config.retention_ms >= 0 {
            now_ms.map(|now_ms| now_ms.saturating_sub(config.retention_ms))
        } else {
            None
        };

        Retention {
            excess_bytes: size_max.and_then(|max| size_bytes.checked_sub(max)),
            oldest_ms,
        }
    }

    /// Uploads and lists one segment, if one is due. The next one may then be due, too.
    async fn upload_next(&self, leadership: &mut Leadership) -> Result<Backlog, TieringError> {
        let config = self.partition.config();
        if !wants_uploads(&config) {
            self.replica.progress.lock().may_share = false;
            return Ok(Backlog::None);
        }

        let committed_end = self.partition.last_stable_offset();
        let Some(part) = self.next_part(leadership, committed_end).await? else {
            return Ok(Backlog::None);
        };

        let newest_ms = self.read(&part, SegmentPart::newest_ms).await?;
        let following_bytes = self
            .partition
            .reader()
            .local_tail(part.offsets.end)
            .size_bytes;
        if !config.is_remote_copy_due(self.now_ms().saturating_sub(newest_ms), following_bytes) {
            return Ok(Backlog::None);
        }

        let uploaded = self.try_upload(leadership, &part).await?;
        self.list(leadership, ManifestChange::Upload(uploaded.segment))
            .await?;
        Ok(Backlog::More)
    }

    /// Completes an upload by listing it in the manifest.
    pub(super) async fn list(
        &self,
        leadership: &mut Leadership,
        change: ManifestChange,
    ) -> Result<(), TieringError> {
        self.change(leadership, change).await.inspect_err(|_| {
            self.replica.count(RemoteCount::CopyErrors, 1);
            leadership.garbage.expect_unlisted_objects();
        })
    }
}
