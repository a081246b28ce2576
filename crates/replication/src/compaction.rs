//! Compacts the logs of topics with `cleanup.policy=compact`, those with the largest share of new records first.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use dohle_config::ServerConfig;
use dohle_log::{CompactedTransactions, CompactionError, KeyMemory};
use dohle_model::{Offset, TopicId, TopicPartition};
use dohle_seams::{Fault, Offload, OffloadExt};
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::directories::hosted_directory::{Checkpoint, HostedDirectory};
use crate::partition::Partition;
use crate::partition::compacting::RunningCompaction;
use crate::replicas::HostedReplicas;
use crate::traffic::rate_limit::RateLimit;

/// The configuration of compaction.
#[derive(Clone, Debug, PartialEq)]
pub struct CompactionSettings {
    /// `log.cleaner.enable`
    pub is_enabled: bool,
    /// How many logs are compacted at a time (`log.cleaner.threads`).
    pub threads: usize,
    /// The memory for the keys of all logs that are being compacted (`log.cleaner.dedupe.buffer.size`).
    pub buffer_bytes: usize,
    /// The share of this memory that may be used (`log.cleaner.io.buffer.load.factor`).
    pub buffer_fill_max: f64,
    /// The limit for reads and writes, in bytes per second (`log.cleaner.io.max.bytes.per.second`).
    pub bytes_per_second: f64,
    /// The time between two searches while no log needs compaction (`log.cleaner.backoff.ms`).
    pub backoff: Duration,
}

impl CompactionSettings {
    /// Reads the settings from the node's configuration.
    #[must_use]
    pub fn of(config: &ServerConfig) -> Self {
        Self {
            is_enabled: config.log_cleaner_enable,
            threads: usize::try_from(config.log_cleaner_threads).unwrap_or(0),
            buffer_bytes: usize::try_from(config.log_cleaner_dedupe_buffer_size)
                .unwrap_or(usize::MAX),
            buffer_fill_max: config.log_cleaner_io_buffer_load_factor,
            bytes_per_second: config.log_cleaner_io_max_bytes_per_second,
            backoff: Duration::from_millis(
                u64::try_from(config.log_cleaner_backoff_ms).unwrap_or(0),
            ),
        }
    }
}

/// Figures about compaction, as Kafka's metrics define them.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CompactionFigures {
    /// The size of the new segments of the last compaction, as a percentage of the old ones.
    pub recopy_percent: f64,
    /// How much of the memory for keys the last compaction used, in percent.
    pub buffer_percent: f64,
    /// How long the last compaction took, in seconds.
    pub seconds: f64,
    /// By how much the log that was compacted last had exceeded `max.compaction.lag.ms`, in seconds.
    pub delay_seconds: f64,
    /// The largest share of new records in a log at the last check, in percent.
    pub dirty_percent: f64,
    /// The time since the last check, in milliseconds.
    pub since_last_check_ms: u64,
    /// For each log directory, the number of logs that cannot be compacted, and their size in bytes.
    pub uncleanable: Vec<(PathBuf, usize, u64)>,
}

/// The state of compaction on this broker.
pub(crate) struct Compactor {
    replicas: Arc<HostedReplicas>,
    settings: Mutex<CompactionSettings>,
    /// The threads of compaction. They pause for the sake of the rate, so no other work may wait for them.
    pool: Mutex<Arc<dyn Offload>>,
    limit: RateLimit,
    /// The partitions that cannot be compacted, until they are repaired or the node restarts.
    uncleanable: Mutex<BTreeSet<(TopicId, TopicPartition)>>,
    /// Whether the last attempt failed because the disk was full.
    is_disk_full: Mutex<bool>,
    /// The figures, without the uncleanable logs and the time since the last check.
    figures: Mutex<CompactionFigures>,
    checked_at: Mutex<Instant>,
}

/// How long a log directory may take to say which of its logs need compaction. Otherwise it is left out.
const SEARCH_MAX: Duration = Duration::from_secs(10);
/// The shortest time between two searches that find nothing, whatever the configuration.
const BACKOFF_MIN: Duration = Duration::from_millis(10);
/// The longest pause for the sake of the rate, so that a partition can be closed and the limit be changed.
const RATE_PAUSE_MAX: Duration = Duration::from_millis(100);
/// The rate is an average over this time, as in Kafka.
const RATE_WINDOW: Duration = Duration::from_millis(300);

impl Compactor {
    pub(crate) fn new(replicas: &Arc<HostedReplicas>, settings: CompactionSettings) -> Arc<Self> {
        let compactor = Self {
            replicas: Arc::clone(replicas),
            settings: Mutex::new(settings.clone()),
            pool: Mutex::new(new_pool(&settings, replicas)),
            limit: RateLimit::new(RATE_WINDOW),
            uncleanable: Mutex::default(),
            is_disk_full: Mutex::default(),
            figures: Mutex::default(),
            checked_at: Mutex::new(Instant::now()),
        };

        compactor.set(settings);
        Arc::new(compactor)
    }

    pub(crate) fn set(&self, settings: CompactionSettings) {
        // Larger numbers become the largest one, which stands for no limit.
        self.limit.set(settings.bytes_per_second as i64);

        let mut current = self.settings.lock();
        if current.threads != settings.threads {
            *self.pool.lock() = new_pool(&settings, &self.replicas);
        }

        *current = settings;
    }

    /// Lets a log be compacted again, because its damage is gone.
    pub(crate) fn on_repaired(&self, partition: &Partition) {
        self.uncleanable.lock().remove(&identity(partition));
    }

    fn settings(&self) -> CompactionSettings {
        self.settings.lock().clone()
    }

    /// See [`ReplicaManager::compaction_figures`](crate::ReplicaManager::compaction_figures).
    pub(crate) fn compaction_figures(&self) -> CompactionFigures {
        let uncleanable = self.uncleanable.lock().clone();
        let in_directory = |directory: &Arc<HostedDirectory>| {
            let partitions = if uncleanable.is_empty() {
                Vec::new()
            } else {
                self.replicas.partitions_in(directory)
            };
            let sizes = partitions
                .iter()
                .filter(|partition| uncleanable.contains(&identity(partition)));
            let sizes: Vec<u64> = sizes
                .map(|partition| partition.reader().size_bytes())
                .collect();
            (directory.path().to_owned(), sizes.len(), sizes.iter().sum())
        };

        CompactionFigures {
            uncleanable: self
                .replicas
                .directories()
                .iter()
                .map(in_directory)
                .collect(),
            since_last_check_ms: u64::try_from(self.checked_at.lock().elapsed().as_millis())
                .unwrap_or(u64::MAX),
            ..self.figures.lock().clone()
        }
    }

    /// Compacts all logs that need it. Returns whether there was one, so that more may have become due.
    async fn compact_logs(self: &Arc<Self>, settings: &CompactionSettings) -> bool {
        let waiting = self.logs_to_compact().await;
        *self.checked_at.lock() = Instant::now();
        if waiting.is_empty() {
            return false;
        }

        self.replicas.compare_clocks().await;

        let threads = settings.threads.min(waiting.len());
        let buffer_bytes = settings.buffer_bytes / settings.threads;
        let waiting = Mutex::new(waiting);
        let lanes = (0..threads).map(|_| async {
            let mut has_compacted = false;
            loop {
                let next = waiting.lock().pop();
                let Some(partition) = next else {
                    return has_compacted;
                };
                has_compacted |= self.compact_in_pool(partition, buffer_bytes).await;
            }
        });

        let has_compacted = join_all(lanes).await.contains(&true);

        let written = self.replicas.directories().iter().map(|directory| {
            directory.unless_failed(
                self.replicas
                    .write_checkpoint_if_due(directory, Checkpoint::CleanedEnds),
            )
        });
        join_all(written).await;

        has_compacted
    }

    /// Compacts one log in a thread of the compactor. Returns whether it did.
    async fn compact_in_pool(
        self: &Arc<Self>,
        partition: Arc<Partition>,
        buffer_bytes: usize,
    ) -> bool {
        let pool = Arc::clone(&self.pool.lock());
        let compactor = Arc::clone(self);
        let directory = Arc::clone(partition.directory());
        let compacted = directory
            .unless_failed(pool.run(move || compactor.compact_log(&partition, buffer_bytes)));
        if let Some(has_compacted) = compacted.await {
            return has_compacted;
        }

        // A thread may hang with the disk. The other directories need a new one.
        *self.pool.lock() = new_pool(&self.settings(), &self.replicas);
        false
    }

    /// Returns the partitions whose logs need compaction, the most urgent one last.
    async fn logs_to_compact(self: &Arc<Self>) -> Vec<Arc<Partition>> {
        let compactor = Arc::clone(self);
        let search = move |_: &HostedReplicas, directory: &Arc<HostedDirectory>| {
            compactor.logs_to_compact_in(directory)
        };
        let found = self
            .replicas
            .ask_directories(Some(SEARCH_MAX), search)
            .await;
        let mut waiting: Vec<_> = found
            .into_iter()
            .filter_map(|(_, waiting)| waiting)
            .flatten()
            .collect();
        waiting.sort_by(|(a, _), (b, _)| a.total_cmp(b));

        let dirtiest = waiting.last().map_or(0.0, |(dirty_ratio, _)| *dirty_ratio);
        self.figures.lock().dirty_percent = dirtiest * 100.0;
        waiting
            .into_iter()
            .map(|(_, partition)| partition)
            .collect()
    }

    /// Returns the partitions in a log directory whose logs need compaction, with the share of new records. Blocks.
    fn logs_to_compact_in(&self, directory: &Arc<HostedDirectory>) -> Vec<(f64, Arc<Partition>)> {
        let mut waiting = Vec::new();
        let compacted = |partition: &Arc<Partition>| {
            partition.config().cleanup_policy.compact && !partition.is_resyncing()
        };
        for partition in self
            .replicas
            .partitions_in(directory)
            .into_iter()
            .filter(compacted)
        {
            let is_uncleanable = self.uncleanable.lock().contains(&identity(&partition));
            if is_uncleanable {
                continue;
            }

            if let Some(dirty_ratio) = partition.compaction_need() {
                waiting.push((dirty_ratio, partition));
            }
        }

        waiting
    }

    /// Compacts one log. Returns whether it did. Blocks.
    fn compact_log(&self, partition: &Arc<Partition>, buffer_bytes: usize) -> bool {
        let error = match self.try_to_compact(partition, buffer_bytes) {
            Ok(()) => {
                *self.is_disk_full.lock() = false;
                return true;
            }
            // The files of a closed partition may be gone.
            Err(_) if partition.is_closed() => return false,
            Err(error) => error,
        };

        let topic_partition = partition.topic_partition();
        match error {
            CompactionError::Stopped => {}
            CompactionError::Storage(error) if error.kind() == std::io::ErrorKind::StorageFull => {
                if !std::mem::replace(&mut *self.is_disk_full.lock(), true) {
                    tracing::warn!(%topic_partition, "cannot compact a log: the disk is full; trying again later");
                }
            }
            CompactionError::Storage(error) if Fault::of(&error) != Fault::File => {
                partition.fail(&error)
            }
            error => {
                tracing::error!(
                    %topic_partition,
                    %error,
                    "cannot compact a log; it keeps all its records, and is tried again after a repair or a restart"
                );
                self.uncleanable.lock().insert(identity(partition));

                // Last, because the end of the repair lets the compaction try again.
                match error {
                    CompactionError::Damaged { offset, .. } => partition.suspect_damage(offset),
                    CompactionError::Storage(_) => {
                        partition.request_check(Offset(0)..partition.reader().log_end_offset())
                    }
                    _ => {}
                }
            }
        }

        false
    }

    /// Compacts one log. Fails with [`CompactionError::Stopped`] if the log no longer needs this compaction.
    fn try_to_compact(
        &self,
        partition: &Arc<Partition>,
        buffer_bytes: usize,
    ) -> Result<(), CompactionError> {
        let running = RunningCompaction::begin(partition)?.ok_or(CompactionError::Stopped)?;
        let Err(error) = self.rewrite(partition, &running, buffer_bytes) else {
            return Ok(());
        };

        // If the files are gone, so is the reason for an error.
        Err(if running.has_lost_segments() {
            CompactionError::Stopped
        } else {
            error
        })
    }

    /// Counts what was read and written, and pauses while the rate is above the limit. Returns whether the partition is
    /// still open.
    fn pace(&self, partition: &Partition, size_bytes: usize) -> bool {
        let limit = &self.limit;
        limit.record(size_bytes);

        // Not measured by the clock, which stands still during simulated work.
        let mut left = limit
            .blocked_until()
            .map_or(Duration::ZERO, |until| until.duration_since(Instant::now()));
        while !left.is_zero() && !partition.is_closed() && limit.blocked_until().is_some() {
            let pause = left.min(RATE_PAUSE_MAX);
            self.replicas.environment().offload.pause(pause);
            left -= pause;
        }

        !partition.is_closed()
    }

    fn rewrite(
        &self,
        partition: &Arc<Partition>,
        running: &RunningCompaction<'_>,
        buffer_bytes: usize,
    ) -> Result<(), CompactionError> {
        let compaction = running.work();
        let started = Instant::now();
        let goes_on =
            |size_bytes: usize| self.pace(partition, size_bytes) && !partition.is_resyncing();

        let mut seed = [0; 8];
        self.replicas.environment().randomness.fill(&mut seed);

        let fill_max = self.settings().buffer_fill_max;
        let memory = KeyMemory {
            bytes_max: buffer_bytes,
            fill_max,
            seed: u64::from_le_bytes(seed),
        };
        let keys = without_panic(|| compaction.read_keys(&memory, &goes_on))?;

        let mut transactions = CompactedTransactions::default();
        let mut size_before = 0;
        let mut size_after = 0;
        for group in compaction.groups(&keys) {
            let segment =
                without_panic(|| compaction.rewrite(group, &keys, &mut transactions, &goes_on))?;
            running.replace_segments(&segment)?;

            let (after, before) = segment.sizes_bytes();
            size_after += after;
            size_before += before;
        }

        running.finish(&keys);

        {
            let mut figures = self.figures.lock();
            figures.recopy_percent = 100.0 * size_after as f64 / size_before.max(1) as f64;
            figures.buffer_percent = 100.0 * keys.size_bytes() as f64 / buffer_bytes.max(1) as f64;
            figures.seconds = started.elapsed().as_secs_f64();
            figures.delay_seconds = compaction.delay_ms() as f64 / 1000.0;
        }

        tracing::info!(
            topic_partition = %partition.topic_partition(),
            end_offset = keys.end().0,
            keys = keys.count(),
            bytes_before = size_before,
            bytes_after = size_after,
            seconds = started.elapsed().as_secs_f32(),
            "compacted a log"
        );

        Ok(())
    }
}

fn new_pool(settings: &CompactionSettings, replicas: &HostedReplicas) -> Arc<dyn Offload> {
    replicas
        .environment()
        .offload
        .pool("compaction", settings.threads)
}

/// Compacts logs until the compactor is dropped.
pub(crate) async fn run(compactor: Weak<Compactor>) {
    loop {
        let Some(compactor) = compactor.upgrade() else {
            return;
        };

        let settings = compactor.settings();
        let has_compacted =
            settings.is_enabled && settings.threads > 0 && compactor.compact_logs(&settings).await;
        drop(compactor);

        if !has_compacted {
            tokio::time::sleep(settings.backoff.max(BACKOFF_MIN)).await;
        }
    }
}

/// Runs work that only reads the log and writes new files. If a check in it fails, only this log is not compacted.
fn without_panic<T>(
    work: impl FnOnce() -> Result<T, CompactionError>,
) -> Result<T, CompactionError> {
    std::panic::catch_unwind(std::panic::AssertUnwindSafe(work))
        .unwrap_or(Err(CompactionError::Internal))
}

fn identity(partition: &Partition) -> (TopicId, TopicPartition) {
    (partition.topic_id(), partition.topic_partition().clone())
}
