//! A log directory in use: whether it has failed, and which checkpoints were last written.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use dohle_log::LogDirectory;
use dohle_model::{DirectoryId, Offset, TopicPartition};
use dohle_seams::{DiskProgress, Environment, Fault, Operation, Randomness, with_path};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use crate::directories::directory_pools::DirectoryPools;
use crate::directories::disk_reserve::DiskReserve;
use crate::directories::journaling::JournalQueue;
use crate::directories::set_aside::SetAsideRecords;
use crate::directories::slow_syncs::SlowSyncs;

/// While a shortage of space, open files or memory lasts, it is logged this often.
const SHORTAGE_REPORT_INTERVAL: Duration = Duration::from_secs(60);
/// How many times longer than a write a sync may take. It waits for all that producers have left in the page cache.
const SYNC_PATIENCE: u64 = 10;

/// The checkpoint files of a log directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Checkpoint {
    /// `recovery-point-offset-checkpoint`
    RecoveryPoints,
    /// `log-start-offset-checkpoint`
    LogStartOffsets,
    /// `replication-offset-checkpoint`
    HighWatermarks,
    /// `cleaner-offset-checkpoint`
    CleanedEnds,
}

impl Checkpoint {
    pub(crate) const ALL: [Self; 4] = [
        Self::RecoveryPoints,
        Self::LogStartOffsets,
        Self::HighWatermarks,
        Self::CleanedEnds,
    ];
}

/// The offsets of one checkpoint file, ordered by partition.
pub(crate) type CheckpointOffsets = Vec<(TopicPartition, Offset)>;

/// The checkpoints as last written by this process, to avoid writing the same content twice.
#[derive(Debug, Default)]
struct WrittenCheckpoints {
    recovery_points: Option<CheckpointOffsets>,
    log_start_offsets: Option<CheckpointOffsets>,
    high_watermarks: Option<CheckpointOffsets>,
    cleaned_ends: Option<CheckpointOffsets>,
}

impl WrittenCheckpoints {
    fn of(&mut self, checkpoint: Checkpoint) -> &mut Option<CheckpointOffsets> {
        match checkpoint {
            Checkpoint::RecoveryPoints => &mut self.recovery_points,
            Checkpoint::LogStartOffsets => &mut self.log_start_offsets,
            Checkpoint::HighWatermarks => &mut self.high_watermarks,
            Checkpoint::CleanedEnds => &mut self.cleaned_ends,
        }
    }
}

/// Whether the disk is full, or the node has used up its quota.
pub(crate) fn is_no_space(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

/// One log directory that holds partitions. It goes offline when the disk fails, and stays offline: its content can no
/// longer be trusted.
#[derive(Debug)]
pub struct HostedDirectory {
    log_directory: LogDirectory,
    pools: DirectoryPools,
    journal_queue: JournalQueue,
    randomness: Arc<dyn Randomness>,
    failure: OnceLock<Arc<str>>,
    /// Counts the changes of what works here, for the tasks that react to them: this directory has failed, or a
    /// replica can no longer be served from it, or can be served again.
    changes: watch::Sender<usize>,
    /// Whether a high watermark has moved since the last checkpoint.
    high_watermarks_moved: AtomicBool,
    log_start_moves: Arc<Notify>,
    written: Mutex<WrittenCheckpoints>,
    shortage_reported: Mutex<Option<Instant>>,
    progress: DiskProgress,
    /// The progress of reads. It is apart from the writes, because either may still be served from memory while the
    /// other hangs.
    read_progress: DiskProgress,
    /// The progress of the syncs that records wait for. Appends go on in memory while these hang.
    sync_progress: DiskProgress,
    slow_syncs: SlowSyncs,
    reserve: DiskReserve,
    set_aside: SetAsideRecords,
    /// The segments that were reported as unreadable.
    unreadable: Mutex<BTreeSet<PathBuf>>,
    /// See [`Self::lock_folder_name`].
    folder_names: [Mutex<()>; 32],
}

impl HostedDirectory {
    pub(crate) fn new(
        log_directory: LogDirectory,
        reserve_bytes_max: u64,
        changes: watch::Sender<usize>,
        environment: &Environment,
    ) -> Arc<Self> {
        Arc::new(Self {
            log_directory,
            pools: DirectoryPools::new(&*environment.offload),
            journal_queue: JournalQueue::default(),
            randomness: Arc::clone(&environment.randomness),
            failure: OnceLock::new(),
            changes,
            high_watermarks_moved: AtomicBool::new(false),
            log_start_moves: Arc::default(),
            written: Mutex::default(),
            shortage_reported: Mutex::default(),
            progress: DiskProgress::default(),
            read_progress: DiskProgress::default(),
            sync_progress: DiskProgress::default(),
            slow_syncs: SlowSyncs::default(),
            reserve: DiskReserve::new(reserve_bytes_max),
            set_aside: SetAsideRecords::default(),
            unreadable: Mutex::default(),
            folder_names: Default::default(),
        })
    }

    /// Keeps other threads from creating a folder whose name differs only in case. On a disk that ignores case, two
    /// logs would otherwise share it. Partitions with different indexes rarely wait for each other.
    pub(crate) fn lock_folder_name(&self, of: &TopicPartition) -> MutexGuard<'_, ()> {
        let name: usize = of
            .topic
            .bytes()
            .map(|byte| usize::from(byte.to_ascii_lowercase()))
            .sum();
        let index = usize::try_from(of.partition.0).unwrap_or(0);
        self.folder_names[(name + index) % self.folder_names.len()].lock()
    }

    /// The directory on disk.
    #[must_use]
    pub fn log_directory(&self) -> &LogDirectory {
        &self.log_directory
    }

    /// The threads that do blocking work in this directory.
    #[must_use]
    pub fn pools(&self) -> &DirectoryPools {
        &self.pools
    }

    /// The path as configured.
    #[must_use]
    pub fn path(&self) -> &Path {
        self.log_directory.path()
    }

    /// The directory's identity.
    #[must_use]
    pub fn id(&self) -> DirectoryId {
        self.log_directory.meta().directory_id
    }

    /// Why the directory is offline; `None` while it is online.
    #[must_use]
    pub fn failure(&self) -> Option<&Arc<str>> {
        self.failure.get()
    }

    /// Waits until the directory is offline.
    pub(crate) async fn failed(&self) {
        let mut changes = self.changes.subscribe();
        // The channel cannot end, because the sender is here.
        let _ = changes.wait_for(|_| self.failure().is_some()).await;
    }

    pub(super) fn journal_queue(&self) -> &JournalQueue {
        &self.journal_queue
    }

    pub(super) fn randomness(&self) -> &dyn Randomness {
        &*self.randomness
    }

    pub(crate) fn reserve(&self) -> &DiskReserve {
        &self.reserve
    }

    pub(crate) fn set_aside_records(&self) -> &SetAsideRecords {
        &self.set_aside
    }

    /// Takes the directory offline. Its partitions stop serving requests. A shortage of space, open files or memory is
    /// only logged: the disk works, and the operation is repeated later.
    pub(crate) fn fail(&self, error: &io::Error) {
        if Fault::of(error) == Fault::Shortage {
            self.report_shortage(error);
            return;
        }

        let is_first_failure = self
            .failure
            .set(with_path(self.path(), error).into())
            .is_ok();
        if is_first_failure {
            tracing::error!(
                directory = %self.log_directory.path().display(),
                %error,
                "log directory failed; its partitions are offline until the node is restarted"
            );
            self.notify();
        }
    }

    /// Notifies the tasks that react if a replica can no longer be served, or can be served again.
    pub(crate) fn notify(&self) {
        self.changes.send_modify(|count| *count += 1);
    }

    /// Marks a write or sync until the result is dropped.
    pub(crate) fn operation(&self) -> Operation<&DiskProgress> {
        Operation::begin(&self.progress)
    }

    /// Runs a sync for which records have been waiting since `since`.
    pub(crate) fn run_awaited_sync<T>(&self, since: Instant, sync: impl FnOnce() -> T) -> T {
        let operation = Operation::begin(&self.sync_progress);
        let synced = sync();
        drop(operation);

        self.slow_syncs.note(since..Instant::now());
        synced
    }

    /// Notes that records have reached the disk, so that a long sync is not stalled.
    pub(crate) fn on_written_back(&self) {
        drop(Operation::begin(&self.sync_progress));
    }

    /// Whether records have waited long for their syncs during most of the last half minute.
    #[must_use]
    pub fn is_too_slow(&self) -> bool {
        self.slow_syncs.prevail(Instant::now())
    }

    /// Marks the read of one partition's records from the disk until the result is dropped.
    #[must_use]
    pub fn reading(&self) -> Operation<&DiskProgress> {
        Operation::begin(&self.read_progress)
    }

    /// The number of reads that have finished, see [`Self::reading`].
    pub(crate) fn finished_reads(&self) -> u64 {
        self.read_progress.finished()
    }

    /// Takes the directory offline if no write or sync has finished for the last `limit` intervals, although some are
    /// under way, and likewise for reads and for awaited syncs. To be called once for each interval.
    pub(crate) fn check_progress(&self, interval: Duration, limit: u64) {
        let kinds = [
            ("write", &self.progress, 1),
            ("read", &self.read_progress, 1),
            ("sync", &self.sync_progress, SYNC_PATIENCE),
        ];

        for (kind, progress, patience) in kinds {
            let intervals = progress.intervals_without_progress();
            if intervals == 0 || self.failure().is_some() {
                continue;
            }

            let reason = format!(
                "no {kind} has finished for {} s",
                interval.as_secs_f64() * intervals as f64
            );
            if intervals >= limit * patience {
                self.fail(&io::Error::new(io::ErrorKind::TimedOut, reason));
            } else if intervals == patience {
                tracing::warn!(
                    directory = %self.path().display(),
                    reason,
                    "the disk does not answer; the log directory goes offline if that lasts (log.dir.stall.timeout.ms)"
                );
            }
        }
    }

    fn report_shortage(&self, error: &io::Error) {
        let mut reported = self.shortage_reported.lock();
        if reported.is_some_and(|at| at.elapsed() < SHORTAGE_REPORT_INTERVAL) {
            return;
        }
        *reported = Some(Instant::now());

        let directory = self.log_directory.path().display();
        if is_no_space(error) {
            tracing::warn!(
                %directory,
                %error,
                "the disk is full; requests that write to it fail until there is room: delete records, topics or other files"
            );
        } else {
            tracing::warn!(
                %directory,
                %error,
                "cannot open files or allocate memory; requests fail until there is room: raise the limit of open files \
                 (ulimit -n) or of memory"
            );
        }
    }

    /// Notes that a segment cannot be read. Returns whether that is new, and so has to be reported.
    pub(crate) fn note_unreadable(&self, file: &Path) -> bool {
        self.unreadable.lock().insert(file.to_owned())
    }

    /// Lets each segment be reported as unreadable again, after a repair.
    pub(crate) fn forget_unreadable(&self) {
        self.unreadable.lock().clear();
    }

    /// Records that a high watermark in this directory has moved. Runs for every append, so it only reads most of the
    /// time.
    pub(crate) fn high_watermark_moved(&self) {
        if !self.high_watermarks_moved.load(Ordering::SeqCst) {
            self.high_watermarks_moved.store(true, Ordering::SeqCst);
        }
    }

    /// Tells the task that stores the log start offsets that one of them has moved.
    pub(crate) fn log_start_moves(&self) -> &Arc<Notify> {
        &self.log_start_moves
    }

    /// Whether a high watermark has moved since the last call.
    pub(crate) fn take_high_watermarks_moved(&self) -> bool {
        self.high_watermarks_moved.swap(false, Ordering::SeqCst)
    }

    /// Writes a checkpoint if its content has changed. `offsets` is called under the lock that serializes writes, so
    /// the newest offsets win. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error; the directory is then offline.
    pub(crate) fn write_checkpoint(
        &self,
        checkpoint: Checkpoint,
        offsets: impl FnOnce() -> CheckpointOffsets,
    ) -> io::Result<()> {
        self.change_checkpoint(checkpoint, |_| offsets())
    }

    /// Removes a partition from the checkpoint of compaction, because its log is going to be replaced. Blocks.
    pub(crate) fn forget_cleaned_end(&self, topic_partition: &TopicPartition) -> io::Result<()> {
        self.change_checkpoint(Checkpoint::CleanedEnds, |last| {
            let found = || {
                self.log_directory
                    .found_cleaned_ends()
                    .clone()
                    .into_iter()
                    .collect()
            };

            let mut offsets = last.cloned().unwrap_or_else(found);
            offsets.retain(|(partition, _)| partition != topic_partition);
            offsets
        })
    }

    /// Lowers the entry of a partition whose log has gone back, if it is higher than `offset`. After a crash, it would
    /// otherwise apply to the new records at those offsets. No log may be locked. Blocks.
    pub(crate) fn lower_checkpoint(
        &self,
        checkpoint: Checkpoint,
        partition: &TopicPartition,
        offset: Offset,
    ) {
        let mut written = self.written.lock();
        let last = written.of(checkpoint);

        let found = || {
            self.found(checkpoint)
                .iter()
                .map(|(name, offset)| (name.clone(), *offset))
                .collect()
        };

        let is_higher = match last {
            Some(last) => last
                .iter()
                .any(|(name, stored)| name == partition && *stored > offset),
            None => self
                .found(checkpoint)
                .get(partition)
                .is_some_and(|stored| *stored > offset),
        };
        if is_higher {
            let mut offsets: CheckpointOffsets = last.clone().unwrap_or_else(found);
            for (name, stored) in &mut offsets {
                if name == partition {
                    *stored = offset;
                }
            }

            // Already reported: the directory is offline or full, and takes no records.
            let _ = self.store_checkpoint(checkpoint, last, offsets);
        }
    }

    /// The entries that a checkpoint had when the directory was opened.
    pub(crate) fn found(&self, checkpoint: Checkpoint) -> &BTreeMap<TopicPartition, Offset> {
        match checkpoint {
            Checkpoint::RecoveryPoints => self.log_directory.found_recovery_points(),
            Checkpoint::LogStartOffsets => self.log_directory.found_log_start_offsets(),
            Checkpoint::HighWatermarks => self.log_directory.found_high_watermarks(),
            Checkpoint::CleanedEnds => self.log_directory.found_cleaned_ends(),
        }
    }

    /// Writes a checkpoint unless it stays the same. `offsets` receives what this process has last written.
    fn change_checkpoint(
        &self,
        checkpoint: Checkpoint,
        offsets: impl FnOnce(Option<&CheckpointOffsets>) -> CheckpointOffsets,
    ) -> io::Result<()> {
        let mut written = self.written.lock();
        let last = written.of(checkpoint);
        let offsets = offsets(last.as_ref());
        if last.as_ref() == Some(&offsets) {
            return Ok(());
        }

        self.store_checkpoint(checkpoint, last, offsets)
    }

    fn store_checkpoint(
        &self,
        checkpoint: Checkpoint,
        last: &mut Option<CheckpointOffsets>,
        offsets: CheckpointOffsets,
    ) -> io::Result<()> {
        let operation = self.operation();
        let result = match checkpoint {
            Checkpoint::RecoveryPoints => self.log_directory.write_recovery_points(&offsets),
            Checkpoint::LogStartOffsets => self.log_directory.write_log_start_offsets(&offsets),
            Checkpoint::HighWatermarks => self.log_directory.write_high_watermarks(&offsets),
            Checkpoint::CleanedEnds => self.log_directory.write_cleaned_ends(&offsets),
        };
        drop(operation);

        if let Err(error) = result {
            self.fail(&error);
            // For the next attempt, if there is one.
            self.high_watermark_moved();
            return Err(error);
        }

        *last = Some(offsets);
        Ok(())
    }
}
