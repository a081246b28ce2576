//! Reads segments to find damage: all of a log directory in turn, and single ones on request.

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use dohle_log::{CheckProgress, RebuiltFiles, SegmentCheck};
use dohle_model::Offset;
use dohle_seams::{OffloadExt, without_path};
use tokio::time::{Instant, sleep};

use super::{RepairSettings, STEP_BYTES, pace, rate_limit};
use crate::directories::SHORTAGE_DELAY;
use crate::directories::hosted_directory::HostedDirectory;
use crate::partition::Partition;
use crate::replica_manager::ReplicaManager;
use crate::traffic::rate_limit::RateLimit;

/// After a start, the disk first serves the replicas that catch up.
const FIRST_DELAY: Duration = Duration::from_secs(300);
/// How often the position of the background check is stored.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(60);
/// The shortest time between two passes, whatever the configuration.
const DELAY_MIN: Duration = Duration::from_millis(100);

/// Checks all logs of a directory again and again. Ends if the directory fails.
pub(crate) async fn run_in_turn(
    manager: Weak<ReplicaManager>,
    position: usize,
    settings: RepairSettings,
) {
    let Some(interval) = settings.check_interval else {
        return;
    };

    let limit = rate_limit(settings.check_bytes_per_second);
    let mut delay_min = FIRST_DELAY.min(interval);
    loop {
        let delay = manager
            .upgrade()
            .map(|it| it.time_until_check(position, interval));
        let Some(delay) = delay else {
            return;
        };

        sleep(delay.max(delay_min).max(DELAY_MIN)).await;
        delay_min = Duration::ZERO;

        let Some(manager) = manager.upgrade() else {
            return;
        };

        let directory = Arc::clone(&manager.directories()[position]);
        let pass = manager.check_directory(&directory, &limit);
        if directory.unless_failed(pass).await.is_none() {
            return;
        }
    }
}

/// Carries out the checks that operators and failed reads ask for, a segment of each in turn. Never returns while the
/// manager exists.
pub(crate) async fn run_requested(manager: Weak<ReplicaManager>, limit: Arc<RateLimit>) {
    let repairs = manager
        .upgrade()
        .map(|manager| Arc::clone(&manager.shared().repairs));
    let Some(repairs) = repairs else {
        return;
    };

    loop {
        let first = repairs.requested.lock().front().cloned();
        let Some(mut request) = first else {
            repairs.has_request.notified().await;
            continue;
        };

        let next = match request.partition.upgrade() {
            Some(partition) => check_segment(&partition, request.offsets.start, &limit).await,
            None => None,
        };

        let mut requested = repairs.requested.lock();
        requested.pop_front();
        if let Some(next) = next.filter(|next| *next < request.offsets.end) {
            request.offsets.start = next;
            requested.push_back(request);
        }
    }
}

impl ReplicaManager {
    fn time_until_check(&self, position: usize, interval: Duration) -> Duration {
        let progress = self.directories()[position]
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
    async fn check_directory(&self, directory: &Arc<HostedDirectory>, limit: &RateLimit) {
        let clock = &self.environment().clock;
        let mut progress = directory.log_directory().check_progress();
        let resumed = progress.next.take();
        if resumed.is_none() {
            progress.began_ms = Some(clock.now_ms());
        }

        let mut stored_at = Instant::now();
        for partition in self.partitions_in(directory) {
            let name = partition.topic_partition();
            let mut offset = match &resumed {
                Some((first, _)) if name < first => continue,
                Some((first, offset)) if name == first => *offset,
                _ => Offset(0),
            };

            // Later records wait for the next pass, or a busy partition would keep the others from being checked.
            let end = partition.reader().log_end_offset();
            while offset < end
                && let Some(next) = check_segment(&partition, offset, limit).await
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

/// Checks the first segment with records from `offset` on. Returns where the next one begins, and `None` at the end of
/// the log, or if the partition is offline.
async fn check_segment(
    partition: &Arc<Partition>,
    offset: Offset,
    limit: &RateLimit,
) -> Option<Offset> {
    let mut check = loop {
        let begin = move |it: &Partition| it.with_open_log(|log| log.begin_check(offset));
        match on_disk(partition, begin).await?? {
            Ok(check) => break check?,
            Err(error) => await_end_of_shortage(partition, &error).await,
        }
    };

    let end = check.end_offset();
    loop {
        let advance = move |_: &Partition| (check.advance(STEP_BYTES), check);
        let (advanced, unfinished) = on_disk(partition, advance).await?;
        check = unfinished;

        match advanced {
            Ok(0) => break,
            Ok(size_bytes) => pace(limit, size_bytes).await,
            Err(error) => await_end_of_shortage(partition, &error).await,
        }
    }

    on_disk(partition, move |it| it.on_checked(check)).await?;
    Some(end)
}

/// Delays a check that lacks memory or open files. Nothing else stops one: what it cannot read counts as damage.
async fn await_end_of_shortage(partition: &Partition, error: &io::Error) {
    partition.fail(error);
    sleep(SHORTAGE_DELAY).await;
}

/// Runs blocking work for a partition. Returns `None` if that is closed, or once its directory has failed.
pub(super) async fn on_disk<T: Send + 'static>(
    partition: &Arc<Partition>,
    work: impl FnOnce(&Partition) -> T + Send + 'static,
) -> Option<T> {
    let directory = partition.directory();
    let partition = Arc::clone(partition);
    let work = move || (!partition.is_closed()).then(|| work(&partition));
    directory.run_upkeep(work).await?
}

impl Partition {
    /// Has the segments checked again whose files could not be opened, and now can. Returns why one of the others
    /// cannot be opened, unless they are missing. Blocks.
    pub(super) fn retry_unopened_segments(&self) -> Option<String> {
        let mut obstacle = None;
        for segment in self.reader().unopened_segments() {
            let path = segment.path.display();
            let cause = match segment.error.as_ref().map(without_path) {
                Some(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Some(error) => format!("cannot open {path}: {error}; make the file readable"),
                None => {
                    self.suspect_damage(segment.base_offset);
                    format!("{path} can be opened again, and is being checked")
                }
            };

            obstacle.get_or_insert(cause);
        }

        obstacle
    }

    fn on_checked(&self, check: SegmentCheck) {
        let _operation = self.directory().operation();
        let changes_before = self.reader().damage_changes();
        let rebuilt = self
            .with_open_log(|log| log.on_checked(check))
            .transpose()
            .inspect_err(|error| self.fail(error));
        let rebuilt = rebuilt.ok().flatten().unwrap_or_default();
        if rebuilt != RebuiltFiles::default() {
            self.count_repair();
            self.join_next_round();
        }

        // A file that can be read again must be reported if it fails once more.
        if self.reader().damage_changes() != changes_before {
            self.directory().forget_unreadable();
        }

        if rebuilt.has_leader_epochs {
            self.request_check(Offset(0)..self.reader().log_end_offset());
        }

        self.note_damage();
    }
}
