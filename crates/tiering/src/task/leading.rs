//! The round of a leader: it claims the manifest, applies retention, uploads, and deletes.
//!
//! A segment is uploaded before it is listed, and unlisted before it is deleted. A write of the manifest that has
//! failed may still be applied, so nothing is deleted until a later one has succeeded.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use dohle_bucket::{BucketError, Version};
use dohle_model::{LeaderEpoch, Offset};
use futures_util::future::join_all;
use tokio::time::Instant;

use super::{ReplicaTask, wants_uploads};
use crate::error::TieringError;
use crate::manifest::{LocalLog, Manifest, Retention, SegmentId};
use crate::status::{RemoteCount, RemoteSummary};
use crate::store::RemotePartition;

/// By this time after a failure or a change of the leader, the last write that was given up has arrived.
const SWEEP_DELAY: Duration = Duration::from_mins(2);
/// The time between searches for unlisted segments otherwise.
const SWEEP_INTERVAL: Duration = Duration::from_hours(24);
/// So many segments are deleted between two uploads.
const DELETIONS_PER_ROUND: usize = 16;
/// Each attempt with a damaged segment uploads its first part in vain.
const UNREADABLE_PAUSE: Duration = Duration::from_mins(1);

/// What a task knows within one leader epoch.
pub(super) struct Leadership {
    epoch: LeaderEpoch,
    /// The manifest that it has written last. `None` at first, and after a write has failed.
    claim: Option<(Version, RemoteSummary)>,
    /// Whether tiering is off, and the manifest was found without segments.
    is_emptied: bool,
    /// Unlisted segments that may still have objects, with their sizes in bytes.
    garbage: BTreeMap<SegmentId, u32>,
    sweep_at: Instant,
    /// Until then, objects may appear that nobody lists.
    unsettled_until: Instant,
    /// The next offset to upload, if it could not be read, with the time and the error.
    unreadable: Option<(Offset, Instant, TieringError)>,
}

impl Leadership {
    pub(super) fn new(epoch: LeaderEpoch) -> Self {
        let soon = Instant::now() + SWEEP_DELAY;
        let garbage = BTreeMap::new();
        Self { epoch, claim: None, is_emptied: false, garbage, sweep_at: soon, unsettled_until: soon, unreadable: None }
    }

    pub(super) fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    fn summary(&self) -> Result<RemoteSummary, TieringError> {
        Ok(self.claim.as_ref().ok_or(TieringError::Outdated)?.1.clone())
    }

    fn expect_unlisted_objects(&mut self) {
        self.unsettled_until = Instant::now() + SWEEP_DELAY;
        self.sweep_at = self.sweep_at.min(self.unsettled_until);
    }
}

/// Whether the bucket has records again that the manifest takes for deleted. They were uploaded after tiering was
/// turned off and on, and an operator may have put back the manifest of that moment.
async fn has_later_upload(remote: &RemotePartition, manifest: &Manifest, log: &LocalLog) -> Result<bool, TieringError> {
    if !manifest.skipped(log).is_empty() {
        for segment in manifest.later_uploads(log, remote.stored_segments().await?) {
            // The index follows the records, so an interrupted upload has none.
            if remote.store.bucket().get(&remote.index_key(segment)).await?.is_some() {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

impl ReplicaTask {
    /// Returns whether more work is waiting.
    pub(super) async fn lead(&self, leadership: &mut Leadership) -> Result<bool, TieringError> {
        self.note_log_end();
        if !self.replica.services.is_checked.load(Ordering::Acquire) {
            return Err(TieringError::NotReady);
        }
        leadership.is_emptied &= !self.partition.config().remote_storage_enable;
        if leadership.claim.is_none() && (leadership.is_emptied || !self.claim(leadership).await?) {
            return Ok(false);
        }
        self.expire(leadership).await?;
        let expired_end = self.locally_expired_end().await;
        // Neither a failing upload nor a failing deletion holds up the other.
        let uploaded = self.upload_next(leadership).await;
        if let (Ok(Some(expired_end)), Ok(summary)) = (&expired_end, leadership.summary()) {
            let (end, epoch) = (summary.offsets.end.min(*expired_end), leadership.epoch);
            self.delete_local(move |it| if it.leader_epoch() == Some(epoch) { end } else { Offset(0) }).await?;
        }
        let deleted = self.delete_garbage(leadership).await;
        let sizes = leadership.garbage.values().map(|size_bytes| u64::from(*size_bytes));
        self.replica.progress.lock().delete_lag = (sizes.len(), sizes.sum());
        Ok(uploaded? || deleted.and(expired_end).map(|_| !leadership.garbage.is_empty())?)
    }

    fn note_log_end(&self) {
        let now_ms = self.now_ms();
        self.replica.progress.lock().note_log_end(self.partition.reader().log_end_offset(), now_ms);
    }

    /// The log of this leadership. A follower may have truncated it.
    fn local_log(&self, leadership: &Leadership) -> Result<LocalLog, TieringError> {
        let log = LocalLog::of(self.partition.reader());
        self.partition.check_leadership(Some(leadership.epoch))?;
        Ok(log)
    }

    /// Fits the manifest to this log, and so fences earlier leaders. Returns false if none exists, and none is wanted.
    async fn claim(&self, leadership: &mut Leadership) -> Result<bool, TieringError> {
        let (remote, _permit) = (self.replica.remote()?, self.replica.services.manifests.acquire().await);
        let (manifest, version) = remote.manifest().await?.unzip();
        let (mut manifest, log) = (manifest.unwrap_or_default(), self.local_log(leadership)?);
        if version.is_none() && log.start < log.local_base {
            return Err(TieringError::Missing(remote.manifest_key()));
        }
        if version.is_none() && !self.partition.config().remote_storage_enable {
            leadership.is_emptied = true;
            return Ok(false);
        }
        if manifest.generation > remote.store.claim().generation {
            return Err(TieringError::TakenOver);
        }
        if manifest.leader_epoch > leadership.epoch {
            return Err(TieringError::LaterLeader(manifest.leader_epoch));
        }
        if has_later_upload(&remote, &manifest, &log).await? {
            manifest.forget_cleared();
        }
        let (former_end, epoch) = (manifest.offsets.end, leadership.epoch);
        self.write(leadership, manifest, version, |manifest| manifest.fit(&log, epoch)).await?;
        let end = leadership.summary()?.offsets.end;
        if end < former_end {
            tracing::warn!(
                topic_partition = %self.partition.topic_partition(),
                first_offset = end.0,
                last_offset = former_end.0 - 1,
                "set aside remote records that this leader does not have; they stay in the bucket until they expire"
            );
        }
        Ok(true)
    }

    /// The manifest that this leader has written last. The caller holds a permit for it.
    async fn claimed(&self, leadership: &mut Leadership) -> Result<(Manifest, Version), TieringError> {
        let own = leadership.claim.as_ref().ok_or(TieringError::Outdated)?.0.clone();
        let cached = self.replica.services.downloads.manifests.lock().get(self.replica.key);
        if let Some(cached) = cached.and_then(Result::ok).filter(|cached| cached.version == own) {
            return Ok((cached.manifest.clone(), own));
        }
        let remote = self.replica.remote()?;
        remote.manifest().await?.filter(|(_, version)| *version == own).ok_or_else(|| {
            leadership.claim = None;
            BucketError::Conflict(remote.manifest_key()).into()
        })
    }

    async fn change(
        &self,
        leadership: &mut Leadership,
        change: impl FnOnce(&mut Manifest, &LocalLog),
    ) -> Result<(), TieringError> {
        let _permit = self.replica.services.manifests.acquire().await;
        let (manifest, version) = self.claimed(leadership).await?;
        let log = self.local_log(leadership)?;
        self.write(leadership, manifest, Some(version), |manifest| change(manifest, &log)).await
    }

    async fn write(
        &self,
        leadership: &mut Leadership,
        mut manifest: Manifest,
        former: Option<Version>,
        change: impl FnOnce(&mut Manifest),
    ) -> Result<(), TieringError> {
        let unlisted = manifest.unlisted_by(change);
        leadership.claim = None;
        let written = self.replica.remote()?.write_manifest(&mut manifest, former.as_ref()).await;
        let version = written.inspect_err(|_| leadership.expect_unlisted_objects())?;
        let summary = manifest.summary();
        leadership.garbage.extend(unlisted);
        leadership.claim = Some((version.clone(), summary.clone()));
        self.replica.publish(manifest, version);
        self.replica.progress.lock().remote = Some(summary);
        Ok(())
    }

    /// Applies the total retention, DeleteRecords and the end of tiering to the manifest and to the log start offset.
    async fn expire(&self, leadership: &mut Leadership) -> Result<(), TieringError> {
        let (config, reader, summary) = (self.partition.config(), self.partition.reader(), leadership.summary()?);
        let epoch = Some(leadership.epoch);
        if self.partition.gives_up_remote_records() {
            self.raise_start(reader.first_base_offset().max(summary.offsets.start), epoch).await?;
            if !leadership.is_emptied {
                self.change(leadership, |manifest, log| manifest.clear(log.start)).await?;
                leadership.is_emptied = true;
            }
            return Ok(());
        }
        let mut retention = Retention::default();
        // A bucket does not fill up, so it can wait until an operator has checked the limits of a rebuilt quorum.
        if config.cleanup_policy.delete && config.remote_storage_enable && !self.partition.may_have_stale_limits() {
            let size_bytes = summary.size_bytes + reader.local_tail(summary.offsets.end).size_bytes;
            retention.excess_bytes =
                u64::try_from(config.retention_bytes).ok().and_then(|max| size_bytes.checked_sub(max));
            retention.oldest_ms = (config.retention_ms >= 0).then(|| self.now_ms().saturating_sub(config.retention_ms));
        }
        if reader.log_start_offset() > summary.offsets.start || summary.first.is_some_and(|it| retention.expires(&it)) {
            self.change(leadership, |manifest, log| manifest.expire(log.start, retention)).await?;
        }
        self.raise_start(leadership.summary()?.offsets.start, epoch).await
    }

    /// Uploads and lists one segment, if one is due. Returns whether it has.
    async fn upload_next(&self, leadership: &mut Leadership) -> Result<bool, TieringError> {
        let (config, reader, next) =
            (self.partition.config(), self.partition.reader(), leadership.summary()?.offsets.end);
        if !wants_uploads(&config) || next >= reader.log_end_offset() {
            return Ok(false);
        }
        if let Some((offset, at, error)) = &leadership.unreadable
            && *offset == next
            && at.elapsed() < UNREADABLE_PAUSE
        {
            return Err(error.clone());
        }
        self.roll_if_old(next).await?;
        let sealed = reader.sealed_segment(next).filter(|it| it.offsets.end <= self.partition.last_stable_offset());
        let Some(sealed) = sealed else { return Ok(false) };
        let newest_ms = self.read(&sealed, |sealed| sealed.newest_ms()).await?;
        let following_bytes = reader.local_tail(sealed.offsets.end).size_bytes;
        if !config.is_remote_copy_due(self.now_ms().saturating_sub(newest_ms), following_bytes) {
            return Ok(false);
        }
        let listed = match self.upload(&sealed, leadership.epoch, newest_ms).await {
            Ok(segment) => self.change(leadership, |manifest, log| manifest.append(segment, log)).await,
            Err(error) => Err(error),
        };
        self.replica.count_attempt(RemoteCount::CopyRequests, RemoteCount::CopyErrors, &listed);
        if let Err(error) = &listed {
            leadership.expect_unlisted_objects();
            leadership.unreadable =
                matches!(error, TieringError::Local(_)).then(|| (next, Instant::now(), error.clone()));
        }
        listed.map(|()| true)
    }

    /// Rolls the active segment once the record at `next` has waited there for half of the time that it may. The other
    /// half is for its commit, the next round and the upload.
    async fn roll_if_old(&self, next: Offset) -> Result<(), TieringError> {
        let (reader, progress, now_ms) = (self.partition.reader(), &self.replica.progress, self.now_ms());
        let age = || progress.lock().pending_age(reader.log_end_offset(), now_ms);
        if age().is_none() {
            let timestamp = self.on_disk(move |partition| Ok(partition.reader().timestamp_at(next))).await?;
            progress.lock().note_inherited(next, timestamp);
        }
        let is_old = self.replica.services.config().copy_max_age.is_some_and(|max| age() >= Some(max / 2));
        if is_old && !self.partition.config().delays_remote_copy() && reader.sealed_segment(next).is_none() {
            self.note_log_end();
            self.on_disk(move |partition| partition.change_log(|log| log.roll(now_ms))).await?;
        }
        Ok(())
    }

    async fn delete_garbage(&self, leadership: &mut Leadership) -> Result<(), TieringError> {
        // The objects for a gap may still be there, if only the manifest is old.
        if leadership.summary()?.gap.is_none() && Instant::now() >= leadership.sweep_at {
            self.sweep(leadership).await?;
        }
        let remote = &self.replica.remote()?;
        let due: Vec<SegmentId> = leadership.garbage.keys().copied().take(DELETIONS_PER_ROUND).collect();
        let delete = |segment: SegmentId| async move {
            let _permit = self.replica.services.deletions.acquire().await;
            remote.delete_segment(segment).await.map(|()| segment)
        };
        let mut result = Ok(());
        for deleted in join_all(due.into_iter().map(delete)).await {
            self.replica.count_attempt(RemoteCount::DeleteRequests, RemoteCount::DeleteErrors, &deleted);
            match deleted {
                Ok(segment) => drop(leadership.garbage.remove(&segment)),
                Err(error) => result = Err(error),
            }
        }
        result
    }

    /// Finds the segments that this leader or an earlier one has left unlisted. Nobody can list them any more.
    async fn sweep(&self, leadership: &mut Leadership) -> Result<(), TieringError> {
        let (_permit, began) = (self.replica.services.deletions.acquire().await, Instant::now());
        let mut stored: BTreeSet<SegmentId> = self.replica.remote()?.stored_segments().await?.into_iter().collect();
        let _permit = self.replica.services.manifests.acquire().await;
        for segment in self.claimed(leadership).await?.0.listed() {
            stored.remove(&segment.id);
        }
        for segment in stored.into_iter().filter(|segment| segment.leader_epoch <= leadership.epoch) {
            leadership.garbage.entry(segment).or_default();
        }
        leadership.sweep_at = began + if began < leadership.unsettled_until { SWEEP_DELAY } else { SWEEP_INTERVAL };
        Ok(())
    }
}
