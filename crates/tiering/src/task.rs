//! The task of a tiered replica. Each round does what its role asks for, one step after the other.

mod garbage;
mod leading;
mod progress;
mod restoring;
mod upload;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use dohle_config::TopicConfig;
use dohle_model::{LeaderEpoch, Offset};
use dohle_replication::{Partition, PartitionError, Removal};
use dohle_seams::{Backoff, OffloadExt, jitter};
use tokio::time::{Instant, timeout_at};

use self::leading::Leadership;
pub(crate) use self::progress::Progress;
use self::restoring::Wait;
use crate::error::TieringError;
use crate::manifest::LocalLog;
use crate::services::TieredReplica;
use crate::status::RemoteCount;

/// The longest pause of a replica that may be waiting for the bucket before it leads.
const RESTORING_PAUSE_MAX: Duration = Duration::from_secs(2);

/// Whether a topic's settings ask for uploads.
pub(crate) fn wants_uploads(config: &TopicConfig) -> bool {
    config.remote_storage_enable && !config.remote_log_copy_disable
}

/// What a round has left to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Backlog {
    None,
    /// The next round follows at once.
    More,
}

pub(crate) struct ReplicaTask {
    pub(crate) replica: Arc<TieredReplica>,
    pub(crate) partition: Arc<Partition>,
}

impl ReplicaTask {
    /// Runs until the partition is closed.
    pub(crate) async fn run(self) {
        let mut leadership = None;
        let mut restoring = None;
        let mut failures = 0;
        while !self.partition.is_closed() {
            let before = self.circumstances();
            // Boxed, so that a task that waits is small.
            let result = Box::pin(self.round(&mut leadership, &mut restoring)).await;
            if self.circumstances() != before {
                continue;
            }
            // A round or two may fail around each change of the leader.
            if let (Err(error), 2..) = (&result, failures) {
                self.replica.warn(error, "cannot upload or delete segments; retrying");
            }
            failures = if result.is_err() { failures + 1 } else { 0 };
            let has_more = result == Ok(Backlog::More);
            self.replica.progress.lock().problem = result.err().filter(|error| *error != TieringError::NotReady);
            let until = Instant::now() + self.pause(failures);
            // Any change of a topic wakes all of its tasks.
            while !has_more
                && timeout_at(until, self.replica.changed.notified()).await.is_ok()
                && self.circumstances() == before
            {}
        }
    }

    /// A change of these calls for a round.
    fn circumstances(&self) -> impl PartialEq + use<> {
        let (partition, is_checked) = (&self.partition, self.replica.services.is_checked.load(Ordering::Acquire));
        (partition.leader_epoch(), partition.restoring_epoch(), partition.is_closed(), partition.config(), is_checked)
    }

    fn pause(&self, failures: u32) -> Duration {
        let (services, config) = (&self.replica.services, self.replica.services.config());
        let mut pause = match failures {
            0 => config.task_interval,
            _ => Backoff::new(config.retry_backoff, config.retry_backoff_max).pause_after(failures - 1),
        };
        pause = pause.min(config.copy_max_age.map_or(Duration::from_hours(24), |age| age / 8));
        if self.partition.reader().is_unconfirmed() || self.partition.restoring_epoch().is_some() {
            pause = pause.min(RESTORING_PAUSE_MAX);
        }
        // Partitions that have started together drift apart.
        pause - jitter(pause / 10, &*services.environment.randomness)
    }

    async fn round(
        &self,
        leadership: &mut Option<Leadership>,
        restoring: &mut Option<Wait>,
    ) -> Result<Backlog, TieringError> {
        let config = self.partition.config();
        let reader = self.partition.reader();
        let epoch = self.partition.leader_epoch();
        if leadership.as_ref().map(Leadership::epoch) != epoch {
            *leadership = epoch.map(Leadership::new);
            *self.replica.progress.lock() = Progress::of(epoch);
        }
        if let Some(epoch) = self.partition.restoring_epoch() {
            let restored = self.restore(epoch, restoring).await;
            self.replica.count_attempt(RemoteCount::BuildStateRequests, RemoteCount::BuildStateErrors, &restored);
            return restored.map(|()| Backlog::None);
        }
        if config.remote_storage_enable && !reader.was_tiered() && !reader.is_unconfirmed() {
            self.on_disk(|partition| partition.change_log(|log| log.begin_tiering())).await?;
        }
        // The local start of a follower may be higher, and must not outlast a return to tiering.
        if epoch.is_some() && self.partition.gives_up_remote_records() {
            self.give_up_remote_records().await?;
        }
        match leadership {
            Some(leadership) if self.replica.services.only_reads() => self.follow_owner(leadership.epoch()).await?,
            Some(leadership) => return self.lead(leadership).await,
            None => self.follow().await?,
        }
        Ok(Backlog::None)
    }

    /// Runs blocking work on a thread of the log directory.
    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Partition) -> Result<T, PartitionError> + Send + 'static,
    ) -> Result<T, TieringError> {
        let (partition, directory) = (Arc::clone(&self.partition), self.partition.directory());
        let done = directory.unless_failed(directory.pools().tiering.run(move || work(&partition))).await;
        Ok(done.ok_or_else(|| TieringError::Local("the log directory is offline".to_owned()))??)
    }

    fn now_ms(&self) -> i64 {
        self.replica.services.environment.clock.now_ms()
    }

    /// The time for the start of a grace period, which a clock that is behind would shorten.
    fn timestamp_ms(&self) -> i64 {
        self.replica.services.replicas.upgrade().map_or_else(|| self.now_ms(), |replicas| replicas.timestamp_ms())
    }

    /// Removes the records that `choose` names while the log is locked.
    async fn remove_records(
        &self,
        choose: impl FnOnce(&Partition) -> Option<Removal<'static>> + Send + 'static,
    ) -> Result<(), TieringError> {
        self.on_disk(|partition| partition.remove_records(|| choose(partition))).await
    }

    /// Adopts the start of the manifest, as far as records are committed, unless the leader epoch has ended.
    async fn follow_remote_start(&self, start: Offset, epoch: LeaderEpoch) -> Result<(), TieringError> {
        if start <= self.partition.reader().log_start_offset() {
            return Ok(());
        }
        self.remove_records(move |partition| {
            let is_current = partition.leader_epoch() == Some(epoch);
            is_current.then(|| Removal::RemoteRetention { start: start.min(partition.high_watermark()) })
        })
        .await?;
        self.partition.wake_watchers();
        Ok(())
    }

    /// Lets the log of a leader begin at its first local segment.
    async fn give_up_remote_records(&self) -> Result<(), TieringError> {
        let reader = self.partition.reader();
        if reader.first_base_offset() > reader.log_start_offset() {
            self.remove_records(|_| Some(Removal::RemoteStorageDisabled)).await?;
            self.partition.wake_watchers();
        }
        Ok(())
    }

    /// Follows the retention of the cluster that owns the bucket.
    async fn follow_owner(&self, epoch: LeaderEpoch) -> Result<(), TieringError> {
        let permit = self.replica.services.manifests.acquire().await;
        let mut manifest = self.replica.remote()?.manifest().await?.map(|(manifest, _)| manifest).unwrap_or_default();
        let reader = self.partition.reader();
        manifest.fit(&LocalLog::of(reader), epoch);
        let start = manifest.offsets.start.min(reader.first_base_offset());
        self.replica.progress.lock().remote = Some(manifest.summary());
        drop((manifest, permit));
        self.follow_remote_start(start, epoch).await
    }

    /// The offset below which local retention wants to delete segments, if there are any.
    async fn locally_expired_end(&self) -> Result<Option<Offset>, TieringError> {
        let reader = self.partition.reader();
        let now_ms = self.now_ms();
        if !wants_uploads(&self.partition.config()) || reader.first_base_offset() == reader.log_end_offset() {
            return Ok(None);
        }
        let find = move |it: &Partition| {
            let lost_end = it.lost_segment_ends().pop();
            it.change_log(|log| {
                // Only a sealed segment can give way to the bucket's copy.
                if lost_end == Some(it.reader().log_end_offset()) {
                    log.roll(now_ms)?;
                }
                log.locally_expired_end(it.high_watermark(), now_ms)
            })
        };
        Ok(Some(self.on_disk(find).await?).filter(|end| *end > reader.first_base_offset()))
    }

    /// Applies the local retention of a follower. It asks the bucket rather than its leader, which may have been given
    /// another one.
    async fn follow(&self) -> Result<(), TieringError> {
        if self.replica.services.only_reads() {
            return Ok(());
        }
        let expired_end = self.locally_expired_end().await?;
        if expired_end.is_none() && self.partition.lost_segment_ends().is_empty() {
            return Ok(());
        }
        let remote = self.replica.remote()?;
        let permit = self.replica.services.manifests.acquire().await;
        let (manifest, version) =
            remote.manifest().await?.ok_or_else(|| TieringError::Missing(remote.manifest_key()))?;
        let cached = self.replica.publish(manifest, version);
        drop(permit);
        self.remove_records(move |partition| {
            let uploaded_end = cached.manifest.uploaded_end(&LocalLog::of(partition.reader()));
            local_removal(partition, uploaded_end, expired_end)
        })
        .await
    }
}

/// Chooses the local segments that give way to their copies in the bucket, which has the records before `uploaded_end`.
/// Local retention has no use for those before `expired_end`.
fn local_removal(partition: &Partition, uploaded_end: Offset, expired_end: Option<Offset>) -> Option<Removal<'static>> {
    let uploaded_end = uploaded_end.min(partition.high_watermark());
    let expired_end = expired_end.map(|end| end.min(uploaded_end));
    let lost_end = partition.lost_segment_ends().into_iter().rfind(|end| *end <= uploaded_end);
    if lost_end > expired_end {
        lost_end.map(|end| Removal::LostUpload { end })
    } else {
        expired_end.map(|end| Removal::Upload { end })
    }
}
