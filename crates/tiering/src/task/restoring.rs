//! Lets an elected replica that may be behind the bucket continue after the records there.
//!
//! A tiered log continues after the remote segments, and a compacted one is replaced by its backup. Both then get the
//! tails that follow.

use std::pin::pin;

use bytes::Bytes;
use dohle_bucket::BucketError;
use dohle_log::LogState;
use dohle_model::{LeaderEpoch, Offset};
use dohle_replication::{Conduct, Restore, RestoredStart, Situation, Wait, conduct};
use futures_util::{FutureExt, StreamExt, stream};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, timeout};

use super::{RESTORING_DELAY_MAX, ReplicaTask};
use crate::encoding::checksum;
use crate::error::TieringError;
use crate::manifest::{LocalLog, Manifest, RemoteSegment, SegmentId};
use crate::segment_index::ChunkEntry;
use crate::services::Duty;
use crate::status::RemoteCount;
use crate::store::retrying;
use crate::tails::{LogEnd, Tail, batches_in, continuation};

/// The number of chunks of a backup that are downloaded at a time.
const CHUNKS_IN_FLIGHT: usize = 4;

/// The time in which a replica waits for the bucket before it leads.
pub(super) struct Restoration {
    epoch: LeaderEpoch,
    since: Instant,
    /// The first segment of the backup with whose beginning the log has been filled.
    backup: Option<SegmentId>,
}

/// The situation of a replica whose attempt has ended with an answer that it cannot use. `None` if it has got none.
fn situation_after(error: &TieringError) -> Option<Situation> {
    match error {
        TieringError::LaterLeader(_) => Some(Situation::ManifestOfLaterLeader),
        _ => error.is_damage().then_some(Situation::RemoteRecordsDamaged),
    }
}

impl ReplicaTask {
    /// Makes one attempt, and begins to lead if that has succeeded or the operator's time limit has passed.
    pub(super) async fn restore(
        &self,
        epoch: LeaderEpoch,
        wait: &mut Option<Restoration>,
    ) -> Result<(), TieringError> {
        wait.take_if(|wait| wait.epoch != epoch);

        if wait.is_none() && self.replica.duty(&self.partition) == Duty::Backup {
            self.screen_beginning().await;
        }

        let wait = wait.get_or_insert(Restoration {
            epoch,
            since: Instant::now(),
            backup: None,
        });

        let before = self.partition.completeness();
        let own_end = self.log_end().offset;
        let filled = if self.asks_bucket() {
            self.fill(wait).await
        } else {
            Ok(())
        };

        // The attempt may have replaced the log with a part of the remote records.
        let goes_on = |situation| {
            conduct(before, situation) == Conduct::GoesOn
                && self.conduct(situation) == Conduct::GoesOn
        };

        match filled {
            Ok(()) if self.log_end().offset > own_end => self.warn_of_foreign_token(own_end).await,
            Ok(()) => {}
            Err(error) if situation_after(&error).is_some_and(goes_on) => {
                self.replica
                    .warn(&error, "cannot continue after the remote records");
            }
            Err(error) if !error.is_damage() && self.may_give_up(wait) => tracing::warn!(
                topic_partition = %self.partition.topic_partition(),
                %error,
                "leading without an answer from the bucket, as remote.log.election.wait.ms permits; any later remote \
                 records will be set aside"
            ),
            Err(error) => return Err(error),
        }

        self.on_disk(move |partition| Restore::new(partition, epoch).finish())
            .await
    }

    /// Whether the log has neither records of its own nor any from the bucket, so that any manifest continues it.
    fn is_blank(&self) -> bool {
        let reader = self.partition.reader();
        self.conduct(Situation::BucketMayDiffer) == Conduct::Restores
            && reader.log_start_offset() == reader.log_end_offset()
    }

    /// Whether the operator's time limit has passed.
    fn is_waived(&self, wait: &Restoration) -> bool {
        self.replica
            .services
            .config()
            .election_wait
            .is_some_and(|limit| wait.since.elapsed() >= limit)
    }

    /// What this replica waits for while the bucket does not provide it.
    pub(super) fn wait_for_bucket(&self) -> Wait {
        let situation = if self.partition.config().remote_storage_enable || self.is_restored() {
            Situation::RemoteRecordsOverdue
        } else {
            Situation::BackupOverdue
        };

        match self.conduct(situation) {
            Conduct::Waits(wait) => wait,
            Conduct::GoesOn | Conduct::ReportsLoss | Conduct::Restores => Wait::Bucket,
        }
    }

    /// Whether the time limit has passed, and this log can lead as it is.
    fn may_give_up(&self, wait: &Restoration) -> bool {
        self.is_waived(wait) && self.wait_for_bucket() == Wait::Bucket
    }

    /// Ends a slow request of a log that may give up. Even a limit of 0 leaves a working bucket the time to answer.
    async fn limit<T>(
        &self,
        wait: &Restoration,
        request: impl Future<Output = Result<T, TieringError>>,
    ) -> Result<T, TieringError> {
        let mut request = pin!(request);
        loop {
            if let Ok(result) = timeout(RESTORING_DELAY_MAX, &mut request).await {
                return result;
            }

            // The limit may pass, or be set, while the request waits for its turn or for a bucket that is silent.
            if self.may_give_up(wait) {
                let slow = format!("the bucket takes more than {RESTORING_DELAY_MAX:?}");
                return Err(BucketError::Unavailable(slow).into());
            }
        }
    }

    /// Warns if the log has continued after records under a foreign token. Older disks and a copy that has won look the
    /// same. Leaving the records out would lose them in the first case.
    async fn warn_of_foreign_token(&self, first_offset: Offset) {
        let Ok(remote) = self.replica.remote() else {
            return;
        };

        if let Ok(Ok(Some(TieringError::ForeignToken(_)))) =
            timeout(RESTORING_DELAY_MAX, remote.store.check_token()).await
        {
            tracing::warn!(
                topic_partition = %self.partition.topic_partition(),
                first_offset = first_offset.0,
                last_offset = self.log_end().offset.0 - 1,
                "continued after remote records although the token of the bucket is unknown; if a copy of this cluster \
                 has written that, these records are the copy's"
            );
        }
    }

    fn asks_bucket(&self) -> bool {
        let services = &self.replica.services;
        let restores = self.conduct(Situation::BucketMayDiffer) == Conduct::Restores;

        // A rehearsal has gone its own way, and so has a cluster that was taken over.
        if !restores && services.only_reads() {
            return false;
        }

        // The bucket has at most an old backup, which only serves a log without records of its own.
        if !restores && self.replica.is_left_out(&self.partition) {
            return false;
        }

        // The settings of a restored cluster may select other topics than those of the former one.
        self.partition.config().remote_storage_enable
            || services.backs_up(&self.partition.topic_partition().topic)
            || (self.is_restored() && restores)
    }

    /// Whether the cluster comes from a restore. Its metadata may then be older than the level of the bucket's objects.
    fn is_restored(&self) -> bool {
        let claim = self.replica.services.store.get().map(|store| store.claim());
        claim.is_some_and(|claim| claim.generation > 0 || claim.is_read_only)
    }

    async fn fill(&self, wait: &mut Restoration) -> Result<(), TieringError> {
        let read = async {
            let permit = self.replica.services.manifests.acquire().await;
            Ok((self.read_manifest(wait.epoch).await?, permit))
        };
        let (manifest, permit) = self.limit(wait, read).await?;

        // The topic may have become a tiered one after its leader has last written the manifest.
        if manifest.is_backup || !self.partition.config().remote_storage_enable {
            drop(permit);
            return self.replace_by_backup(wait, &manifest).await;
        }

        let state = self.limit(wait, self.remote_state(&manifest)).await?;
        drop((manifest, permit));
        self.continue_after_segments(wait, state).await
    }

    /// Reads the manifest, which is empty if the partition has no objects. The caller holds a permit for it.
    async fn read_manifest(&self, epoch: LeaderEpoch) -> Result<Manifest, TieringError> {
        let remote = self.replica.remote()?;
        let manifest = match remote.manifest().await? {
            Some((manifest, _)) => manifest,
            None if remote.stored_segments().await?.is_empty() => {
                // In another bucket than the cluster's, every partition would seem empty.
                remote.store.owner().await?;

                match remote.store.check_token().await? {
                    Some(error @ TieringError::MissingToken(_)) => return Err(error),
                    _ => Manifest::default(),
                }
            }
            // A new manifest would turn the last copy of the records into garbage.
            None => return Err(TieringError::Missing(remote.manifest_key())),
        };

        if manifest.leader_epoch > epoch {
            return Err(TieringError::LaterLeader(manifest.leader_epoch));
        }

        Ok(manifest)
    }

    async fn continue_after_segments(
        &self,
        wait: &Restoration,
        state: Option<LogState>,
    ) -> Result<(), TieringError> {
        let own_end = self.log_end();
        let state = state.filter(|state| state.offset >= own_end.offset);
        let end = state
            .as_ref()
            .map_or(own_end, |state| LogEnd::of(state.offset, &state.epochs));

        // The segments count even if the tails cannot be read.
        let tails = self.limit(wait, self.tails_after(end, wait.epoch)).await;
        let is_refilled = self.is_blank() && tails.as_ref().is_ok_and(|tails| !tails.is_empty());
        if let Some(state) = state
            && (state.offset > own_end.offset || is_refilled)
        {
            self.restart(wait.epoch, RestoredStart::AfterRemote(state))
                .await?;
        }

        self.append_tails(wait.epoch, tails?).await
    }

    /// Returns the state after the remote segments if they continue the log.
    async fn remote_state(&self, manifest: &Manifest) -> Result<Option<LogState>, TieringError> {
        let log = LocalLog::of(self.partition.reader());
        if !self.is_blank() && !manifest.continues(&log) {
            return Ok(None);
        }

        let (mut state, damage) = self.replica.remote()?.restorable_state(manifest).await?;
        if let Some(error) = damage {
            tracing::error!(
                topic_partition = %self.partition.topic_partition(),
                %error,
                first_offset = state.offset.0,
                "a log cannot continue after the last remote segments, which will be set aside"
            );
        }

        state.log_start_offset = state.log_start_offset.max(log.start);
        Ok(Some(state))
    }

    async fn replace_by_backup(
        &self,
        wait: &mut Restoration,
        manifest: &Manifest,
    ) -> Result<(), TieringError> {
        if !manifest.has_backup() {
            return Ok(());
        }

        let topic_partition = self.partition.topic_partition();
        let first = manifest.segments.first().map(|segment| segment.id);

        if manifest.is_longer_backup(self.log_end()) {
            if first.is_none() || wait.backup != first {
                let size_bytes = manifest.summary().size_bytes;
                tracing::info!(%topic_partition, size_bytes, "downloading the backup of a compacted log");
                self.restart(wait.epoch, RestoredStart::At(manifest.offsets.start))
                    .await?;
                wait.backup = first;
            }

            match self.append_backup(wait.epoch, manifest).await {
                // Ending here brings back the keys that were deleted later, so only the operator may choose that.
                Err(error) if error.is_damage() && self.is_waived(wait) => tracing::error!(
                    %topic_partition,
                    %error,
                    first_offset = self.log_end().offset.0,
                    "a compacted log lacks the rest of its backup, which will be set aside"
                ),
                appended => appended?,
            }
        }

        let tails = self
            .limit(wait, self.tails_after(self.log_end(), wait.epoch))
            .await?;
        self.append_tails(wait.epoch, tails).await
    }

    async fn append_backup(
        &self,
        epoch: LeaderEpoch,
        manifest: &Manifest,
    ) -> Result<(), TieringError> {
        let remote = self.replica.remote()?;
        for segment in manifest.segments_in(self.log_end().offset..manifest.offsets.end) {
            let segment = segment.map_err(|gap| TieringError::Gap(gap.start, gap.end.plus(-1)))?;
            let index = self
                .replica
                .unless_deleted(segment.id, retrying(|| remote.index(segment)).await)
                .await?;

            let chunks = index.chunks_in(self.log_end().offset..segment.offsets.end);
            let downloads: Vec<_> = chunks
                .map(|chunk| self.download(segment, chunk).boxed())
                .collect();
            let mut downloads = stream::iter(downloads).buffered(CHUNKS_IN_FLIGHT);
            while let Some(downloaded) = downloads.next().await {
                let (batches, _memory) = downloaded?;
                self.append(epoch, &batches, segment.offsets.end).await?;
            }
        }

        Ok(())
    }

    pub(super) async fn download(
        &self,
        segment: &RemoteSegment,
        chunk: &ChunkEntry,
    ) -> Result<(Bytes, OwnedSemaphorePermit), TieringError> {
        let downloads = &self.replica.services.downloads;
        let remote = self.replica.remote()?;
        let memory = downloads.memory.take(chunk.size_bytes as usize).await;
        downloads.quota.take(chunk.size_bytes as usize).await;

        let key = remote.chunk_key(segment.id, chunk.offsets.start);
        let bytes = self
            .replica
            .unless_deleted(segment.id, retrying(|| remote.get(&key)).await)
            .await?;
        self.replica.count(RemoteCount::FetchBytes, bytes.len());

        if checksum(&bytes) == chunk.checksum {
            Ok((bytes, memory))
        } else {
            Err(TieringError::Damaged(key))
        }
    }

    async fn tails_after(
        &self,
        end: LogEnd,
        epoch: LeaderEpoch,
    ) -> Result<Vec<Tail>, TieringError> {
        let mut tails = self
            .replica
            .services
            .tail_requests
            .gather(self.replica.key, end.offset)
            .await?;

        // The metadata may be older than the bucket, and even than the level that tails need.
        tails.retain(|tail| tail.leader_epoch < epoch);
        Ok(continuation(&tails, end).into_iter().cloned().collect())
    }

    async fn append_tails(&self, epoch: LeaderEpoch, tails: Vec<Tail>) -> Result<(), TieringError> {
        let Some(last) = tails.last() else {
            return Ok(());
        };

        tracing::info!(
            topic_partition = %self.partition.topic_partition(),
            first_offset = self.log_end().offset.0,
            last_offset = last.offsets.end.0 - 1,
            "appending the newest records from the bucket"
        );

        for tail in &tails {
            self.append(epoch, &tail.batches, tail.offsets.end).await?;
        }

        Ok(())
    }

    pub(super) fn log_end(&self) -> LogEnd {
        let reader = self.partition.reader();
        let offset = reader.log_end_offset();
        let has_records = reader.log_start_offset() < offset;
        let epoch = if has_records {
            reader.leader_epoch_at(offset.plus(-1))
        } else {
            None
        };
        LogEnd { offset, epoch }
    }

    async fn restart(&self, epoch: LeaderEpoch, start: RestoredStart) -> Result<(), TieringError> {
        self.on_disk(move |partition| Restore::new(partition, epoch).restart(&start))
            .await
    }

    /// Appends the batches between the end of the log and `end`.
    async fn append(
        &self,
        epoch: LeaderEpoch,
        batches: &Bytes,
        end: Offset,
    ) -> Result<(), TieringError> {
        let batches = batches_in(batches, &(self.log_end().offset..end));
        self.on_disk(move |partition| Restore::new(partition, epoch).append(&batches))
            .await
    }
}
