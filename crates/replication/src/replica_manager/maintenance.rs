//! Periodic jobs on partitions: time-based flushes, checkpoints, retention, and expiry of idle producers. Each has a
//! task of its own for every log directory, so that a disk that hangs holds up no other one. Other tasks compact, check
//! and repair logs, watch the free space, and close the partitions of failed directories.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use dohle_config::ServerConfig;
use dohle_log::ProducerBudget;
use dohle_seams::{OffloadExt, Workers};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

use crate::compaction;
use crate::directories::hosted_directory::{Checkpoint, HostedDirectory};
use crate::directories::set_aside::SetAsideRetention;
use crate::partition::{CloseReason, producers};
use crate::repair::{RepairSettings, checking, mending};
use crate::replica_manager::ReplicaManager;
use crate::replicas::log_ends::SAMPLE_INTERVAL;

/// How often each job runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MaintenanceIntervals {
    /// Delay from startup to the first run of the flush and retention jobs (`log.initial.task.delay.ms`).
    pub initial_delay: Duration,
    /// `log.flush.scheduler.interval.ms`
    pub flush_check: Duration,
    /// `log.flush.offset.checkpoint.interval.ms`
    pub recovery_point_checkpoint: Duration,
    /// `log.flush.start.offset.checkpoint.interval.ms`
    pub log_start_offset_checkpoint: Duration,
    /// `replica.high.watermark.checkpoint.interval.ms`
    pub high_watermark_checkpoint: Duration,
    /// `log.retention.check.interval.ms`
    pub retention_check: Duration,
    /// `producer.id.expiration.check.interval.ms`
    pub producer_id_expiration_check: Duration,
    /// The time after which a disk that finishes no write, or no read, counts as failed (`log.dir.stall.timeout.ms`).
    pub stall_max: Duration,
    /// What the check of the retention leaves of the records that are set aside.
    pub set_aside_retention: SetAsideRetention,
    /// How often and how fast segments are checked and repaired.
    pub repair: RepairSettings,
}

impl MaintenanceIntervals {
    /// Reads the intervals from the node's configuration.
    #[must_use]
    pub fn of(config: &ServerConfig) -> Self {
        let long =
            |milliseconds: i64| Duration::from_millis(u64::try_from(milliseconds).unwrap_or(0));
        let int = |milliseconds: i32| long(i64::from(milliseconds));
        Self {
            initial_delay: long(config.log_initial_task_delay_ms),
            flush_check: long(config.log_flush_scheduler_interval_ms),
            recovery_point_checkpoint: int(config.log_flush_offset_checkpoint_interval_ms),
            log_start_offset_checkpoint: int(config.log_flush_start_offset_checkpoint_interval_ms),
            high_watermark_checkpoint: long(config.replica_high_watermark_checkpoint_interval_ms),
            retention_check: long(config.log_retention_check_interval_ms),
            producer_id_expiration_check: int(config.producer_id_expiration_check_interval_ms),
            stall_max: config.stall_timeout(),
            set_aside_retention: SetAsideRetention::of(config),
            repair: RepairSettings::of(config),
        }
    }
}

/// A periodic job. Those before `IsrShrinking` wait for the disk, and work on one log directory.
#[derive(Clone, Copy, Debug)]
enum Job {
    FlushCheck,
    Checkpoint(Checkpoint),
    RetentionCheck(SetAsideRetention),
    ProducerIdExpiration,
    EarlyProducerExpiration,
    IsrShrinking,
    Samples,
}

impl Job {
    fn works_on_one_directory(self) -> bool {
        match self {
            Self::FlushCheck
            | Self::Checkpoint(_)
            | Self::RetentionCheck(_)
            | Self::ProducerIdExpiration
            | Self::EarlyProducerExpiration => true,
            Self::IsrShrinking | Self::Samples => false,
        }
    }
}

/// How many checks for stalled writes are made before the disk counts as failed.
const STALL_CHECKS: u32 = 4;
/// Longer intervals mean never: the default of `log.flush.scheduler.interval.ms` is the largest possible value.
const INTERVAL_MAX: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);
/// No job runs more often than this, whatever its configuration.
const INTERVAL_MIN: Duration = Duration::from_millis(1);

/// The pause after the log start offsets were stored. It lets the frequent purges of Kafka Streams share a sync.
const LOG_STARTS_PAUSE: Duration = Duration::from_millis(100);

/// Starts the jobs. They stop when the returned set or the manager is dropped.
pub(crate) fn start(
    manager: &Arc<ReplicaManager>,
    intervals: &MaintenanceIntervals,
    failures: watch::Receiver<usize>,
) -> JoinSet<()> {
    let initial = intervals.initial_delay;
    let jobs = [
        (Job::FlushCheck, initial, intervals.flush_check),
        (
            Job::RetentionCheck(intervals.set_aside_retention),
            initial,
            intervals.retention_check,
        ),
        every(
            Job::Checkpoint(Checkpoint::RecoveryPoints),
            intervals.recovery_point_checkpoint,
        ),
        every(
            Job::Checkpoint(Checkpoint::HighWatermarks),
            intervals.high_watermark_checkpoint,
        ),
        every(
            Job::ProducerIdExpiration,
            intervals.producer_id_expiration_check,
        ),
        every(
            Job::EarlyProducerExpiration,
            manager
                .producer_budget()
                .map_or(Duration::MAX, |_| ProducerBudget::ROUND),
        ),
        // As in Kafka: a follower that lags leaves after one and a half times the limit at the latest.
        every(Job::IsrShrinking, manager.replica_lag_max() / 2),
        every(Job::Samples, SAMPLE_INTERVAL),
    ];

    let mut tasks = JoinSet::new();
    let runtime = manager.replicas.environment().control_runtime.clone();
    for (job, delay, interval) in jobs
        .into_iter()
        .filter(|(_, _, interval)| *interval <= INTERVAL_MAX)
    {
        let tasks_of_job = if job.works_on_one_directory() {
            manager.directories().len()
        } else {
            1
        };

        for position in 0..tasks_of_job {
            let run = run(
                Arc::downgrade(manager),
                job,
                position,
                delay,
                interval.max(INTERVAL_MIN),
            );
            tasks.spawn_on(run, &runtime);
        }
    }

    tasks.spawn_on(
        compaction::run(Arc::downgrade(&manager.compactor)),
        &runtime,
    );
    tasks.spawn_on(compare_clocks(Arc::downgrade(manager)), &runtime);

    for position in 0..manager.directories().len() {
        let interval = intervals.log_start_offset_checkpoint;
        let moves = Arc::clone(manager.directories()[position].log_start_moves());
        tasks.spawn_on(
            store_log_starts(Arc::downgrade(manager), position, moves, interval),
            &runtime,
        );
        tasks.spawn_on(watch_space(Arc::downgrade(manager), position), &runtime);
        tasks.spawn_on(
            checking::run_in_turn(Arc::downgrade(&manager.repairs), position, intervals.repair),
            &runtime,
        );
    }

    let repair_limit = manager.repairs.limit(intervals.repair);
    tasks.spawn_on(
        checking::run_requested(Arc::downgrade(&manager.repairs), Arc::clone(&repair_limit)),
        &runtime,
    );
    tasks.spawn_on(
        mending::run(Arc::downgrade(&manager.repairs), repair_limit),
        &runtime,
    );

    tasks.spawn_on(manager.check_for_stalls(1), &runtime);

    let workers = Arc::clone(&manager.replicas.environment().workers);
    tasks.spawn_on(
        replace_blocked_fetchers(Arc::downgrade(manager), workers),
        &runtime,
    );
    tasks.spawn_on(
        close_failed_directories(Arc::downgrade(manager), failures),
        &runtime,
    );

    tasks
}

fn every(job: Job, interval: Duration) -> (Job, Duration, Duration) {
    (job, interval, interval)
}

/// Repeats a job, for the log directory at `position` if it works on a single one.
async fn run(
    manager: Weak<ReplicaManager>,
    job: Job,
    position: usize,
    delay: Duration,
    interval: Duration,
) {
    tokio::time::sleep(delay).await;

    while let Some(manager) = manager.upgrade() {
        let directory = &manager.directories()[position];
        match job {
            Job::FlushCheck => manager.flush_what_is_due(directory).await,
            Job::Checkpoint(checkpoint) => {
                manager
                    .replicas
                    .write_checkpoint_if_due(directory, checkpoint)
                    .await
            }
            Job::RetentionCheck(set_aside) => {
                manager.delete_old_segments(directory, set_aside).await
            }
            Job::ProducerIdExpiration => manager.expire_producers(directory).await,
            Job::EarlyProducerExpiration => manager.expire_producers_early(directory).await,
            Job::IsrShrinking => manager.shrink_isrs(),
            Job::Samples => {
                manager.replicas.log_ends().note();
                manager.note_traffic();
            }
        }

        drop(manager);
        tokio::time::sleep(interval).await;
    }
}

/// Stores the log start offsets of the log directory at `position` when one has moved, because DeleteRecords waits for
/// that, and at the latest after `interval`.
async fn store_log_starts(
    manager: Weak<ReplicaManager>,
    position: usize,
    moves: Arc<Notify>,
    interval: Duration,
) {
    loop {
        let _ = tokio::time::timeout(interval, moves.notified()).await;
        let Some(manager) = manager.upgrade() else {
            return;
        };

        let directory = &manager.directories()[position];
        if !manager.replicas.store_log_starts(directory).await {
            moves.notify_one();
        }

        drop(manager);
        tokio::time::sleep(LOG_STARTS_PAUSE).await;
    }
}

/// Closes the partitions of each directory that fails, which notifies the requests that wait on them.
async fn close_failed_directories(
    manager: Weak<ReplicaManager>,
    mut failures: watch::Receiver<usize>,
) {
    while failures.changed().await.is_ok() {
        let Some(manager) = manager.upgrade() else {
            return;
        };

        for directory in manager.directories() {
            if let Some(reason) = directory.failure() {
                for partition in manager.replicas.partitions_in(directory) {
                    partition.close(CloseReason::Offline(Arc::clone(reason)));
                }
            }
        }
    }
}

/// Keeps the comparison of the clocks current until the manager is dropped.
async fn compare_clocks(manager: Weak<ReplicaManager>) {
    while let Some(manager) = manager.upgrade() {
        manager.compare_clocks().await;

        let clocks = Arc::clone(&manager.replicas.shared().clocks);
        drop(manager);
        clocks.next_check().await;
    }
}

/// Follows the free space of the disk that holds the log directory at `position`. A task for each: a disk that hangs
/// does not answer.
async fn watch_space(manager: Weak<ReplicaManager>, position: usize) {
    let mut is_first_look = true;
    while let Some(manager) = manager.upgrade() {
        let directory = Arc::clone(&manager.directories()[position]);
        if directory.failure().is_some() {
            return;
        }

        let upkeep = Arc::clone(&directory.pools().upkeep);
        let counts_set_aside = std::mem::take(&mut is_first_look);
        let look = move || {
            if directory.set_aside_records().take_review() {
                manager
                    .hosting
                    .delete_obsolete_copies(&directory, &BTreeSet::new());
            }

            directory.look_at_space(manager.replicas.environment(), counts_set_aside, || {
                // Entries of partitions that were deleted meanwhile must not apply to new ones of the same name.
                Checkpoint::ALL.into_iter().all(|checkpoint| {
                    manager
                        .replicas
                        .write_checkpoint(&directory, checkpoint)
                        .is_ok()
                })
            })
        };

        let interval = upkeep.run(look).await;
        tokio::time::sleep(interval).await;
    }
}

async fn replace_blocked_fetchers(manager: Weak<ReplicaManager>, workers: Arc<Workers>) {
    loop {
        workers.blocked().await;
        let Some(manager) = manager.upgrade() else {
            return;
        };
        manager.hosting.fetchers().lock().replace_appending_tasks();
    }
}

impl ReplicaManager {
    /// Takes the directories offline whose disks stay stalled for `factor` times [`Self::stall_max`]. Never ends.
    pub(crate) fn check_for_stalls(&self, factor: u64) -> impl Future<Output = ()> + use<> {
        // The locks of the directories must not outlive the manager.
        let shared = Arc::downgrade(self.replicas.shared());
        let interval = (self.stall_max() / STALL_CHECKS).max(INTERVAL_MIN);
        async move {
            loop {
                tokio::time::sleep(interval).await;

                let Some(shared) = shared.upgrade() else {
                    continue;
                };
                for directory in &shared.directories {
                    directory.check_progress(interval, factor * u64::from(STALL_CHECKS));
                }
            }
        }
    }

    async fn flush_what_is_due(self: &Arc<Self>, directory: &Arc<HostedDirectory>) {
        let manager = Arc::clone(self);
        let at = Arc::clone(directory);
        let flush = move || {
            let now_ms = manager.replicas.environment().clock.now_ms();
            for partition in manager.replicas.partitions_in(&at) {
                partition.flush_if_due(now_ms);
            }
        };

        directory.pools().flushes.run(flush).await;
    }

    async fn delete_old_segments(
        self: &Arc<Self>,
        directory: &Arc<HostedDirectory>,
        set_aside: SetAsideRetention,
    ) {
        self.compare_clocks().await;

        let manager = Arc::clone(self);
        let at = Arc::clone(directory);
        let delete = move || {
            for partition in manager.replicas.partitions_in(&at) {
                partition.apply_retention();
            }

            if at.set_aside_bytes() > 0 && at.failure().is_none() {
                manager
                    .hosting
                    .delete_obsolete_copies(&at, &BTreeSet::new());
                at.delete_set_aside(
                    manager.replicas.environment(),
                    set_aside,
                    manager.expiry_time_ms(),
                );
            }
        };

        directory.pools().upkeep.run(delete).await;
    }

    async fn expire_producers(self: &Arc<Self>, directory: &Arc<HostedDirectory>) {
        self.compare_clocks().await;

        let manager = Arc::clone(self);
        let at = Arc::clone(directory);
        let expire = move || {
            for partition in manager.replicas.partitions_in(&at) {
                partition.expire_producers();
            }
        };

        directory.pools().upkeep.run(expire).await;
    }

    /// Counts a round in the idle time of a directory's producers, and removes the longest idle ones if memory is
    /// short.
    async fn expire_producers_early(self: &Arc<Self>, directory: &Arc<HostedDirectory>) {
        let Some(budget) = self.producer_budget() else {
            return;
        };

        let now_ms = self.replicas.environment().clock.now_ms();
        if budget.needs_rounds() {
            let manager = Arc::clone(self);
            let at = Arc::clone(directory);
            let budget = Arc::clone(budget);
            let expire = move || {
                producers::expire_early(manager.replicas.partitions_in(&at), &budget, now_ms)
            };

            directory.pools().upkeep.run(expire).await;
        }

        budget.warn(now_ms);
    }
}
