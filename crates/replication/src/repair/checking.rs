//! Reads segments to find damage: all of a log directory in turn, and single ones on request.

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use dohle_log::{CheckProgress, RebuiltFiles};
use dohle_model::Offset;
use dohle_seams::OffloadExt;
use tokio::time::{Instant, sleep};

use super::{RepairSettings, STEP_BYTES, pace, rate_limit};
use crate::directories::SHORTAGE_DELAY;
use crate::directories::hosted_directory::HostedDirectory;
use crate::partition::Partition;
use crate::partition::damage::RunningCheck;
use crate::repair::Repairs;
use crate::traffic::rate_limit::RateLimit;

/// After a start, the disk first serves the replicas that catch up.
const FIRST_DELAY: Duration = Duration::from_secs(300);
/// How often the position of the background check is stored.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(60);
/// The shortest time between two passes, whatever the configuration.
const DELAY_MIN: Duration = Duration::from_millis(100);

/// Checks all logs of a directory again and again. Ends if the directory fails.
pub(crate) async fn run_in_turn(repairs: Weak<Repairs>, position: usize, settings: RepairSettings) {
    let Some(interval) = settings.check_interval else {
        return;
    };

    let limit = rate_limit(settings.check_bytes_per_second);
    let mut delay_min = FIRST_DELAY.min(interval);
    loop {
        let delay = repairs
            .upgrade()
            .map(|it| it.time_until_check(position, interval));
        let Some(delay) = delay else {
            return;
        };

        sleep(delay.max(delay_min).max(DELAY_MIN)).await;
        delay_min = Duration::ZERO;

        let Some(repairs) = repairs.upgrade() else {
            return;
        };

        let directory = Arc::clone(&repairs.replicas.directories()[position]);
        let pass = repairs.check_directory(&directory, &limit);
        if directory.unless_failed(pass).await.is_none() {
            return;
        }
    }
}

/// Carries out the checks that operators and failed reads ask for, a segment of each in turn. Never returns while the
/// repairs exist.
pub(crate) async fn run_requested(repairs: Weak<Repairs>, limit: Arc<RateLimit>) {
    let checks = repairs
        .upgrade()
        .map(|repairs| Arc::clone(&repairs.replicas.shared().checks));
    let Some(checks) = checks else {
        return;
    };

    loop {
        let (partition, offset) = checks.first().await;
        let Some(repairs) = repairs.upgrade() else {
            return;
        };

        let next = match partition.upgrade() {
            Some(partition) => repairs.check_segment(&partition, offset, &limit).await,
            None => None,
        };
        checks.end_turn(next);
    }
}

impl Repairs {
    fn time_until_check(&self, position: usize, interval: Duration) -> Duration {
        let progress = self.replicas.directories()[position]
            .log_directory()
            .check_progress();
        if progress.next.is_some() {
            return Duration::ZERO;
        }
        let Some(began_ms) = progress.began_ms else {
            return Duration::ZERO;
        };

        interval.saturating_sub(self.age_of(began_ms))
    }

    /// Makes one pass over the logs of a directory, or completes the one that a shutdown has interrupted.
    async fn check_directory(
        self: &Arc<Self>,
        directory: &Arc<HostedDirectory>,
        limit: &RateLimit,
    ) {
        let clock = &self.replicas.environment().clock;
        let mut progress = directory.log_directory().check_progress();
        let resumed = progress.next.take();
        if resumed.is_none() {
            progress.began_ms = Some(clock.now_ms());
        }

        let mut stored_at = Instant::now();
        for partition in self.replicas.partitions_in(directory) {
            let name = partition.topic_partition();
            let mut offset = match &resumed {
                Some((first, _)) if name < first => continue,
                Some((first, offset)) if name == first => *offset,
                _ => Offset(0),
            };

            // Later records wait for the next pass, or a busy partition would keep the others from being checked.
            let end = partition.reader().log_end_offset();
            while offset < end
                && let Some(next) = self.check_segment(&partition, offset, limit).await
            {
                offset = next;
                if stored_at.elapsed() >= PROGRESS_INTERVAL {
                    let so_far = CheckProgress {
                        next: Some((name.clone(), offset)),
                        ..progress.clone()
                    };
                    store(directory, so_far).await;
                    stored_at = Instant::now();
                }
            }
        }

        progress.completed_ms = Some(clock.now_ms());
        store(directory, progress).await;

        tracing::debug!(directory = %directory.path().display(), "checked all segments of a log directory");
    }

    /// Checks the first segment with records from `offset` on. Returns where the next one begins, and `None` at the end
    /// of the log, or if the partition is offline.
    async fn check_segment(
        self: &Arc<Self>,
        partition: &Arc<Partition>,
        offset: Offset,
        limit: &RateLimit,
    ) -> Option<Offset> {
        let mut check = loop {
            let begin = move |it: &Arc<Partition>| RunningCheck::begin(Arc::clone(it), offset);
            match on_disk(partition, begin).await? {
                Ok(check) => break check?,
                Err(error) => await_end_of_shortage(partition, &error).await,
            }
        };

        let end = check.work().end_offset();
        loop {
            let advance = move |_: &Arc<Partition>| (check.work().advance(STEP_BYTES), check);
            let (advanced, unfinished) = on_disk(partition, advance).await?;
            check = unfinished;

            match advanced {
                Ok(0) => break,
                Ok(size_bytes) => pace(limit, size_bytes).await,
                Err(error) => await_end_of_shortage(partition, &error).await,
            }
        }

        let repairs = Arc::clone(self);
        on_disk(partition, move |it| repairs.on_checked(it, check)).await?;
        Some(end)
    }

    /// Applies what a check has found. Blocks.
    fn on_checked(&self, partition: &Arc<Partition>, check: RunningCheck) {
        let _operation = partition.directory().operation();
        let changes_before = partition.reader().damage_changes();
        let rebuilt = check.finish();
        if rebuilt != RebuiltFiles::default() {
            self.count_repair(partition);
            self.join_next_round(partition);
        }

        // A file that can be read again must be reported if it fails once more.
        if partition.reader().damage_changes() != changes_before {
            partition.directory().forget_unreadable();
        }

        if rebuilt.has_leader_epochs {
            partition.request_check(Offset(0)..partition.reader().log_end_offset());
        }

        self.note_damage(partition);
    }
}

async fn store(directory: &Arc<HostedDirectory>, progress: CheckProgress) {
    let at = Arc::clone(directory);
    let write = move || {
        let _operation = at.operation();
        if let Err(error) = at.log_directory().write_check_progress(progress) {
            at.fail(&error);
        }
    };

    directory.pools().upkeep.run(write).await;
}

/// Delays a check that lacks memory or open files. Nothing else stops one: what it cannot read counts as damage.
async fn await_end_of_shortage(partition: &Partition, error: &io::Error) {
    partition.fail(error);
    sleep(SHORTAGE_DELAY).await;
}

/// Runs blocking work for a partition. Returns `None` if that is closed, or once its directory has failed.
pub(super) async fn on_disk<T: Send + 'static>(
    partition: &Arc<Partition>,
    work: impl FnOnce(&Arc<Partition>) -> T + Send + 'static,
) -> Option<T> {
    let directory = partition.directory();
    let partition = Arc::clone(partition);
    let work = move || (!partition.is_closed()).then(|| work(&partition));
    directory.run_upkeep(work).await?
}
