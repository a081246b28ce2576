//! The task of a tiered or compacted replica. Each round does what its role asks for, one step after the other.

mod backing_up;
mod claim_check;
mod first_snapshot;
mod garbage;
mod leading;
mod listing;
mod local_retention;
mod progress;
mod restoring;
mod scheduling;
mod screening;
mod upload;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use dohle_config::TopicConfig;
use dohle_model::{LeaderEpoch, Offset};
use dohle_replication::{Conduct, Partition, PartitionError, Removal, Situation, conduct};
use dohle_seams::{Backoff, OffloadExt, jitter};
use tokio::time::{Instant, timeout_at};

pub(crate) use self::claim_check::check_claim;
use self::leading::Leadership;
pub(crate) use self::progress::Progress;
use self::restoring::Restoration;
use crate::error::TieringError;
use crate::manifest::LocalLog;
use crate::services::{Duty, TieredReplica};
use crate::status::RemoteCount;

/// The longest delay between the rounds of a replica that may be waiting for the bucket before it leads.
const RESTORING_DELAY_MAX: Duration = Duration::from_secs(2);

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
            let before = self.wake_conditions();
            // Boxed, so that a task that waits is small.
            let round = Box::pin(self.round(&mut leadership, &mut restoring));
            let result = tokio::select! {
                biased;
                // The limit of that wait must not depend on a request of the former role.
                () = self.next_wait_for_bucket() => continue,
                result = round => result,
            };
            if self.wake_conditions() != before {
                continue;
            }

            // A round or two may fail around each change of the leader.
            if let (Err(error), 2..) = (&result, failures) {
                let message = match self.partition.restoring_epoch() {
                    Some(_) => self.wait_for_bucket().to_string(),
                    None => "cannot upload or delete segments; retrying".to_owned(),
                };

                self.replica.warn(error, &message);
            }

            failures = if result.is_err() { failures + 1 } else { 0 };

            let has_more = result == Ok(Backlog::More);
            self.replica.progress.lock().problem = result
                .err()
                .filter(|error| *error != TieringError::NotReady);

            let until = Instant::now() + self.delay(failures);
            // Any change of a topic wakes all of its tasks.
            while !has_more
                && timeout_at(until, self.replica.changed.notified())
                    .await
                    .is_ok()
                && self.wake_conditions() == before
            {}
        }
    }

    /// Resolves once the replica has been elected again, and waits for the bucket.
    async fn next_wait_for_bucket(&self) {
        let former = self.partition.restoring_epoch();
        loop {
            self.replica.changed.notified().await;

            let current = self.partition.restoring_epoch();
            if current.is_some() && current != former {
                return;
            }
        }
    }

    /// The values whose change calls for a round.
    fn wake_conditions(&self) -> impl PartialEq + use<> {
        let partition = &self.partition;
        let is_checked = self.replica.services.is_checked.load(Ordering::Acquire);
        (
            partition.leader_epoch(),
            partition.restoring_epoch(),
            partition.is_closed(),
            partition.config(),
            is_checked,
            self.replica.is_left_out(partition),
        )
    }

    /// What this replica does in a situation, with the log that it has now.
    fn conduct(&self, situation: Situation) -> Conduct {
        conduct(self.partition.completeness(), situation)
    }

    /// The time until the next round, after this number of failed rounds in a row.
    fn delay(&self, failures: u32) -> Duration {
        let services = &self.replica.services;
        let config = self.replica.services.config();
        let mut delay = match failures {
            0 => config.task_interval,
            _ => Backoff::new(config.retry_backoff, config.retry_backoff_max)
                .delay_after(failures - 1),
        };
        let delay_max = config
            .copy_max_age
            .map_or(Duration::from_hours(24), |age| age / 8);
        delay = delay.min(delay_max);

        let may_restore = self.partition.config().remote_storage_enable
            && self.conduct(Situation::Tiered) == Conduct::Restores;
        if may_restore || self.partition.restoring_epoch().is_some() {
            delay = delay.min(RESTORING_DELAY_MAX);
        }

        // Partitions that have started together drift apart.
        delay - jitter(delay / 10, &*services.environment.randomness)
    }

    async fn round(
        &self,
        leadership: &mut Option<Leadership>,
        restoring: &mut Option<Restoration>,
    ) -> Result<Backlog, TieringError> {
        let config = self.partition.config();
        let reader = self.partition.reader();
        let epoch = self.partition.leader_epoch();
        let duty = self.replica.duty(&self.partition);
        let doubt_count = self
            .replica
            .services
            .store
            .get()
            .map_or(0, |store| store.doubt_count());

        let known = leadership
            .as_ref()
            .map(|it| (it.epoch(), it.duty, it.doubt_count));
        if known != epoch.map(|epoch| (epoch, duty, doubt_count)) {
            *leadership = epoch.map(|epoch| Leadership::new(epoch, duty, doubt_count));
            *self.replica.progress.lock() = Progress::of(epoch);
        }

        if let Some(epoch) = self.partition.restoring_epoch() {
            let restored = self.restore(epoch, restoring).await;
            self.replica.count_attempt(
                RemoteCount::BuildStateRequests,
                RemoteCount::BuildStateErrors,
                &restored,
            );
            return restored.map(|()| Backlog::None);
        }

        if duty != Duty::Tiering {
            return match leadership {
                Some(leadership) if !self.replica.services.only_reads() => {
                    self.use_bucket(leadership).await
                }
                _ => {
                    *self.replica.progress.lock() = Progress::of(epoch);
                    Ok(Backlog::None)
                }
            };
        }

        let goes_on = self.conduct(Situation::Tiered) == Conduct::GoesOn;
        if config.remote_storage_enable && !reader.was_tiered() && goes_on {
            self.on_disk(Partition::begin_tiering).await?;
        }

        if config.remote_storage_enable && reader.lacks_first_snapshot() {
            self.restore_first_snapshot().await?;
        }

        // The local start of a follower may be higher, and must not outlast a return to tiering.
        if epoch.is_some() && self.partition.gives_up_remote_records() {
            self.give_up_remote_records().await?;
        }

        match leadership {
            Some(leadership) if self.replica.services.only_reads() => {
                self.follow_owner(leadership.epoch()).await?
            }
            Some(leadership) => return self.use_bucket(leadership).await,
            None => self.follow().await?,
        }

        Ok(Backlog::None)
    }

    /// The round of a leader in a cluster that owns the bucket.
    async fn use_bucket(&self, leadership: &mut Leadership) -> Result<Backlog, TieringError> {
        self.note_log_end();

        let is_checked = self.replica.services.is_checked.load(Ordering::Acquire);
        match leadership.duty {
            Duty::None => Ok(Backlog::None),
            _ if !is_checked => Err(TieringError::NotReady),
            Duty::Tiering => self.lead(leadership).await,
            Duty::Backup => self.back_up(leadership).await,
            Duty::KeptBackup => self.keep_backup(leadership).await,
            Duty::FormerBackup => self.end_backup(leadership).await,
        }
    }

    /// Runs blocking work on a thread of the log directory.
    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Partition) -> Result<T, PartitionError> + Send + 'static,
    ) -> Result<T, TieringError> {
        let partition = Arc::clone(&self.partition);
        let directory = self.partition.directory();
        let done = directory
            .unless_failed(directory.pools().tiering.run(move || work(&partition)))
            .await;
        Ok(done.ok_or_else(|| TieringError::Local("the log directory is offline".to_owned()))??)
    }

    fn now_ms(&self) -> i64 {
        self.replica.services.environment.clock.now_ms()
    }

    /// Removes the records that `choose` names while the log is locked.
    async fn remove_records(
        &self,
        choose: impl FnOnce(&Partition) -> Option<Removal<'static>> + Send + 'static,
    ) -> Result<(), TieringError> {
        self.on_disk(|partition| partition.remove_records(|| choose(partition)))
            .await
    }

    /// Adopts the start of the manifest, as far as records are committed, unless the leader epoch has ended.
    async fn follow_remote_start(
        &self,
        start: Offset,
        epoch: LeaderEpoch,
    ) -> Result<(), TieringError> {
        if start <= self.partition.reader().log_start_offset() {
            return Ok(());
        }

        self.remove_records(move |partition| {
            let is_current = partition.leader_epoch() == Some(epoch);
            is_current.then(|| Removal::RemoteRetention {
                start: start.min(partition.high_watermark()),
            })
        })
        .await?;

        self.partition.wake_watchers();
        Ok(())
    }

    /// Lets the log of a leader begin at its first local segment.
    async fn give_up_remote_records(&self) -> Result<(), TieringError> {
        let reader = self.partition.reader();
        if reader.first_base_offset() > reader.log_start_offset() {
            self.remove_records(|_| Some(Removal::RemoteStorageDisabled))
                .await?;
            self.partition.wake_watchers();
        }

        Ok(())
    }

    /// Follows the retention of the cluster that owns the bucket.
    async fn follow_owner(&self, epoch: LeaderEpoch) -> Result<(), TieringError> {
        let permit = self.replica.services.manifests.acquire().await;

        let stored = self.replica.remote()?.manifest().await?;
        let mut manifest = stored.map(|(manifest, _)| manifest).unwrap_or_default();

        let reader = self.partition.reader();
        manifest.fit(&LocalLog::of(reader), epoch);

        let start = manifest.offsets.start.min(reader.first_base_offset());
        self.replica.progress.lock().remote = Some(manifest.summary());
        drop((manifest, permit));

        self.follow_remote_start(start, epoch).await
    }
}
