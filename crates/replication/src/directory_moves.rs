//! Moves replicas between the log directories of this broker while they are written (KIP-113).
//!
//! 1. A copy of the log grows in `TOPIC-P.<32 hexadecimal digits>-future` in the target directory. The partition is
//!    served from the source.
//! 2. Once the copy is nearly complete, it is made durable, and the partition's offsets are added to the checkpoints of
//!    the target.
//! 3. While the log is locked, the last records are copied, the old folder is renamed (`-delete`, with the same
//!    digits), the new one gets the partition's name, and the log continues there. Only names change, so this takes
//!    less than a millisecond.
//! 4. No flush of the partition ends before these names are durable. So if a power failure brings back the old folder,
//!    it lacks no record that was reported as durable.
//!
//! A start after a crash therefore finds a complete log: under the partition's name, or, if the crash came between the
//! two renamings, in the `-future` folder whose digits match those of a `-delete` folder. Moves that were interrupted
//! earlier begin again.
//!
//! The controller learns of the new directory after the move. `partition.move` in the old folder tells a start that
//! comes before, and lacks the new directory, that the log is there and must not be created again.

pub(crate) mod interrupted;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use dohle_log::{CopyError, CopySource, LogCopy, MoveRecord};
use dohle_model::{DirectoryId, Offset, PartitionIndex, TopicId, TopicPartition};
use dohle_seams::{Fault, Offload, OffloadExt, RandomnessExt};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::directories::SHORTAGE_DELAY;
use crate::directories::folders::{FolderError, FolderRemoval, RemovedFolder};
use crate::directories::hosted_directory::{Checkpoint, HostedDirectory};
use crate::partition::moving::{MoveSource, PausedFlushes};
use crate::partition::removal::partial_change;
use crate::partition::{Partition, PartitionKey};
use crate::replicas::HostedReplicas;
use crate::replicas::moving::Move;
use crate::replicas::moving::Phase;
use crate::traffic::rate_limit::RateLimit;

/// How much is copied at a time.
const STEP_BYTES: usize = 4 * 1024 * 1024;
/// How much may be copied while the log is locked.
const LOCKED_BYTES_MAX: u64 = 256 * 1024;
/// How much may be copied under the lock after [`PATIENCE`] attempts: the log grows or rolls too fast for a short
/// pause.
const LOCKED_BYTES_MAX_IN_HASTE: u64 = 16 * 1024 * 1024;
/// The number of attempts to end a move with a short pause.
const PATIENCE: u32 = 20;
/// How often a throttled move checks whether the limit was changed.
const THROTTLE_CHECK: Duration = Duration::from_secs(1);
/// How many moves are requested at a time before other tasks on the thread run.
const REPLICAS_AT_ONCE: usize = 64;
/// The shortest time for which the old folder is kept, so that the controller has learned of the new one.
const OLD_FOLDER_KEPT_MS: i64 = 30_000;

/// Why a move has ended without success. The replica stays where it was.
#[derive(Debug, thiserror::Error)]
enum MoveError {
    /// The move was cancelled, or the partition is no longer served.
    #[error("stopped")]
    Stopped,
    /// The log cannot be read or renamed.
    #[error("{0}")]
    Source(#[source] io::Error),
    /// The target directory cannot be written.
    #[error("cannot write the target directory: {0}")]
    Target(#[source] io::Error),
    /// The copy could not get the partition's name, and the old folder could not get it back. The partition is offline.
    #[error("cannot write the target directory, nor restore the old folder: {0}")]
    Stranded(#[source] io::Error),
}

/// How an attempt to end a move has turned out.
enum Switch {
    Done,
    /// The log has grown too much meanwhile.
    TooMuchMissing,
}

/// The next action of a move.
enum NextStep {
    /// Go on after the limit permits.
    Continue {
        copied_bytes: usize,
    },
    /// The target is almost full, or the process has run out of open files or memory.
    Wait,
    Done,
}

/// The moves of a broker.
pub(crate) struct DirectoryMoves {
    replicas: Arc<HostedReplicas>,
    /// The threads of the moves. A move waits for two disks, so no other work may wait for it.
    pool: Arc<dyn Offload>,
    /// `replica.alter.log.dirs.io.max.bytes.per.second`
    pub(crate) limit: RateLimit,
    is_stopped: AtomicBool,
    /// How many replicas move at a time: one for each directory, as in Kafka.
    slots: Arc<Semaphore>,
    tasks: Mutex<JoinSet<()>>,
    /// Where new replicas are to be created.
    preferred: Mutex<BTreeMap<TopicPartition, DirectoryId>>,
    /// The topics of replicas that have moved and were not reported yet.
    moved: Mutex<BTreeSet<TopicId>>,
    has_moved: Notify,
    /// The replicas that had moved to a directory that is offline now.
    offline: Mutex<BTreeMap<PartitionKey, DirectoryId>>,
}

impl DirectoryMoves {
    pub(crate) fn new(replicas: &Arc<HostedReplicas>, limit: RateLimit) -> Arc<Self> {
        let directories = replicas.directories().len();

        Arc::new(Self {
            replicas: Arc::clone(replicas),
            pool: replicas.environment().offload.pool("moves", directories),
            limit,
            is_stopped: AtomicBool::new(false),
            slots: Arc::new(Semaphore::new(directories.max(1))),
            tasks: Mutex::default(),
            preferred: Mutex::default(),
            moved: Mutex::default(),
            has_moved: Notify::new(),
            offline: Mutex::default(),
        })
    }

    /// Ends all moves. Interrupted ones begin again at the next start.
    pub(crate) async fn stop(&self) {
        {
            let running = self.replicas.moving().lock();
            self.is_stopped.store(true, Ordering::Relaxed);
            for it in running.values() {
                it.cancel();
            }
        }

        let mut tasks = std::mem::take(&mut *self.tasks.lock());
        while tasks.join_next().await.is_some() {}
    }

    /// Lets the controller learn where the replicas of a topic are.
    pub(crate) fn note_directory(&self, topic: TopicId) {
        self.moved.lock().insert(topic);
        self.has_moved.notify_one();
    }

    /// Returns the directory in which an operator wants a new replica, and forgets it.
    pub(crate) fn take_preferred(&self, topic_partition: &TopicPartition) -> Option<DirectoryId> {
        self.preferred.lock().remove(topic_partition)
    }

    /// See [`ReplicaManager::prefer_directory`](crate::ReplicaManager::prefer_directory).
    pub(crate) fn prefer_directory(
        &self,
        topic_partition: TopicPartition,
        directory: &HostedDirectory,
    ) {
        self.preferred
            .lock()
            .insert(topic_partition, directory.id());
    }

    /// See [`ReplicaManager::move_replicas`](crate::ReplicaManager::move_replicas).
    pub(crate) async fn move_replicas(
        self: &Arc<Self>,
        moves: Vec<(Arc<Partition>, Arc<HostedDirectory>)>,
    ) {
        for moves in moves.chunks(REPLICAS_AT_ONCE) {
            for (partition, target) in moves {
                self.move_replica(partition, target);
            }
            tokio::task::yield_now().await;
        }
    }

    fn move_replica(self: &Arc<Self>, partition: &Arc<Partition>, target: &Arc<HostedDirectory>) {
        let mut running = self.replicas.moving().lock();
        if self.is_stopped.load(Ordering::Relaxed) {
            return;
        }

        let key = (partition.topic_id(), partition.index());

        let mut stays = true;
        if let Some(before) = running.get(&key).filter(|before| !before.is_over()) {
            if Arc::ptr_eq(&before.target, target) {
                return;
            }
            stays = before.cancel();
        }

        if stays && Arc::ptr_eq(partition.directory(), target) {
            running.remove(&key);
            return;
        }

        let unique = hex::encode(self.replicas.environment().randomness.uuid().0);
        let started = Arc::new(Move {
            partition: Arc::clone(partition),
            target: Arc::clone(target),
            unique,
            phase: Mutex::new(Phase::Copying),
            cancelled: Notify::new(),
            is_arriving: AtomicBool::new(false),
            copied_bytes: AtomicU64::new(0),
            copied_end: AtomicI64::new(partition.reader().first_base_offset().0),
        });
        running.insert(key, Arc::clone(&started));

        let mut tasks = self.tasks.lock();
        while tasks.try_join_next().is_some() {}
        let run = run(Arc::downgrade(self), Arc::clone(&self.slots), started);
        tasks.spawn_on(run, &self.replicas.environment().control_runtime);
    }

    /// See [`ReplicaManager::directory_moves_lag`](crate::ReplicaManager::directory_moves_lag).
    pub(crate) fn directory_moves_lag(&self) -> i64 {
        let running = self.replicas.moving().lock();
        running.values().map(|it| it.lag()).max().unwrap_or(0)
    }

    /// See [`ReplicaManager::moved_topics`](crate::ReplicaManager::moved_topics).
    pub(crate) async fn moved_topics(&self) -> BTreeSet<TopicId> {
        loop {
            let moved = std::mem::take(&mut *self.moved.lock());
            if !moved.is_empty() {
                return moved;
            }
            self.has_moved.notified().await;
        }
    }

    /// See [`ReplicaManager::moved_offline`](crate::ReplicaManager::moved_offline).
    pub(crate) fn moved_offline(&self) -> Vec<(TopicId, PartitionIndex, DirectoryId)> {
        self.offline
            .lock()
            .iter()
            .map(|((topic, index), directory)| (*topic, *index, *directory))
            .collect()
    }

    /// Takes one step of a move. Blocks.
    fn advance_move(
        &self,
        it: &Move,
        copy: &mut Option<LogCopy>,
        attempts: &mut u32,
    ) -> Result<NextStep, MoveError> {
        let now_ms = self.replicas.environment().clock.now_ms();
        let source = MoveSource::of(&it.partition, now_ms).ok_or(MoveError::Stopped)?;

        if let Some(reason) = it.target.failure() {
            return Err(MoveError::Target(io::Error::other(
                Arc::clone(reason).to_string(),
            )));
        }

        if it.is_over() {
            return Err(MoveError::Stopped);
        }
        if Arc::ptr_eq(it.partition.directory(), &it.target) {
            // An earlier move was about to end when this one replaced it, and has failed.
            return Ok(NextStep::Done);
        }
        if it.target.is_almost_full() {
            return Ok(NextStep::Wait);
        }

        let step = self.try_to_advance(it, copy, source.files(), attempts);
        match step {
            Err(MoveError::Source(error) | MoveError::Target(error))
                if Fault::of(&error) == Fault::Shortage =>
            {
                Ok(NextStep::Wait)
            }
            // The segment was replaced or truncated meanwhile.
            Err(MoveError::Source(_)) if !source.is_current() => {
                Ok(NextStep::Continue { copied_bytes: 0 })
            }
            other => other,
        }
    }

    fn try_to_advance(
        &self,
        it: &Move,
        copy: &mut Option<LogCopy>,
        source: &CopySource,
        attempts: &mut u32,
    ) -> Result<NextStep, MoveError> {
        let copy = match copy {
            Some(copy) => copy,
            None => copy.insert(LogCopy::new(
                source,
                self.make_future_folder(it).map_err(MoveError::Target)?,
            )),
        };

        // At most what the limit permits in a second, so that the rate is even.
        let limit = self
            .limit
            .get()
            .and_then(|limit| usize::try_from(limit).ok());
        let step_bytes = limit.map_or(STEP_BYTES, |limit| limit.clamp(1, STEP_BYTES));

        let operation = it.target.operation();
        let progress = copy.advance(source, step_bytes)?;
        drop(operation);
        it.note(&progress);

        let is_nearly_complete = progress.missing_bytes == 0
            || (progress.missing_bytes <= LOCKED_BYTES_MAX && *attempts > 0);
        if is_nearly_complete {
            *attempts += 1;
            if let Switch::Done = self.try_to_switch(it, copy, source, *attempts > PATIENCE)? {
                return Ok(NextStep::Done);
            }
        }

        Ok(NextStep::Continue {
            copied_bytes: progress.copied_bytes,
        })
    }

    fn record_of(&self, it: &Move) -> MoveRecord {
        let source = it.partition.directory().id();
        MoveRecord {
            topic_id: it.partition.topic_id(),
            source,
            target: it.target.id(),
        }
    }

    fn make_future_folder(&self, it: &Move) -> io::Result<PathBuf> {
        let topic_partition = it.partition.topic_partition();
        let metadata = it
            .partition
            .directory()
            .log_directory()
            .partition_metadata(topic_partition);
        let metadata = metadata
            .ok()
            .flatten()
            .unwrap_or(dohle_log::PartitionMetadata {
                topic_id: it.partition.topic_id(),
                placed_by: None,
            });

        let target = it.target.log_directory();
        target.make_future_folder(topic_partition, &it.unique, &metadata, &self.record_of(it))
    }

    /// Prepares the end of a move, and ends it if the log has not grown too much meanwhile.
    fn try_to_switch(
        &self,
        it: &Move,
        copy: &mut LogCopy,
        source: &CopySource,
        is_in_haste: bool,
    ) -> Result<Switch, MoveError> {
        let disk = &*self.replicas.environment().disk;
        let Move {
            partition, target, ..
        } = it;

        copy.prepare(source)?;

        let from = Arc::clone(partition.directory());
        let old_folder = from
            .log_directory()
            .partition_path(partition.topic_partition());
        let record = self.record_of(it);
        if MoveRecord::read(disk, &old_folder).map_err(MoveError::Source)? != Some(record) {
            record.write(disk, &old_folder).map_err(MoveError::Source)?;
        }

        it.is_arriving.store(true, Ordering::Relaxed);
        for checkpoint in Checkpoint::ALL {
            self.replicas
                .write_checkpoint(target, checkpoint)
                .map_err(MoveError::Target)?;
        }

        // Flushes wait until the new names are durable.
        let flushes = PausedFlushes::begin(partition);

        // If the target hangs now, the partition does, too, until the target counts as failed.
        let operation = target.operation();
        let Some((old_folder, pause)) = self.switch(it, &flushes, copy, is_in_haste)? else {
            return Ok(Switch::TooMuchMissing);
        };

        for directory in [&from, target] {
            if let Err(error) = directory.log_directory().sync_names() {
                directory.fail(&error);
            }
        }

        if from.failure().is_none() {
            let new_folder = target
                .log_directory()
                .partition_path(partition.topic_partition());
            if let Err(error) = MoveRecord::remove(disk, &new_folder) {
                tracing::debug!(%error, "cannot remove the record of a move; it does no harm");
            }
        }

        drop(operation);
        drop(flushes);

        // Already reported: a failure has taken the directory offline.
        let _ = partition.flush_log();

        for checkpoint in Checkpoint::ALL {
            if from.failure().is_none() {
                let _ = self.replicas.write_checkpoint(&from, checkpoint);
            }
        }
        if target.failure().is_none() {
            let _ = self
                .replicas
                .write_checkpoint(target, Checkpoint::CleanedEnds);
        }

        let delay_ms = partition
            .config()
            .file_delete_delay_ms
            .max(OLD_FOLDER_KEPT_MS);
        from.delete_folders_later(self.replicas.environment(), vec![old_folder], delay_ms);

        tracing::info!(
            topic_partition = %partition.topic_partition(),
            from = %from.path().display(),
            to = %target.path().display(),
            size_bytes = partition.reader().size_bytes(),
            pause_us = pause.as_micros(),
            "moved a replica to another log directory"
        );

        Ok(Switch::Done)
    }

    /// Lets the log continue in the target directory. Returns the old folder, and for how long the log was locked.
    /// `None` if too much is missing.
    fn switch(
        &self,
        it: &Move,
        flushes: &PausedFlushes<'_>,
        copy: &mut LogCopy,
        is_in_haste: bool,
    ) -> Result<Option<(RemovedFolder, Duration)>, MoveError> {
        let Move {
            partition, target, ..
        } = it;
        let now_ms = self.replicas.environment().clock.now_ms();
        let source = MoveSource::of(partition, now_ms).ok_or(MoveError::Stopped)?;
        let bytes_max = usize::try_from(LOCKED_BYTES_MAX_IN_HASTE).expect("it fits");
        let progress = copy.advance(source.files(), bytes_max)?;
        it.note(&progress);

        let mut log = flushes.pause_log().ok_or(MoveError::Stopped)?;
        let locked = Instant::now();
        log.leave_journal().map_err(MoveError::Source)?;

        if is_in_haste {
            let source = log.copy_source(now_ms);
            copy.advance(&source, bytes_max)?;
            copy.prepare(&source)?;
        }

        if !log.complete_copy(copy, LOCKED_BYTES_MAX, now_ms)? {
            return Ok(None);
        }

        {
            let mut phase = it.phase.lock();
            if *phase != Phase::Copying {
                return Err(MoveError::Stopped);
            }
            *phase = Phase::Switching {
                is_cancelled: false,
            };
        }

        let renaming = partition.reader().begin_renaming();
        let (old_folder, folder) = self
            .rename_folders(it, copy)
            .inspect_err(|_| it.end_switch(false))?;
        log.continue_in(copy, folder, target);
        drop(renaming);

        // Only now, so that at any time one of the two directories has the partition in its checkpoints.
        it.end_switch(true);
        Ok(Some((old_folder, locked.elapsed())))
    }

    /// Cleans up after a move, and takes a directory offline whose disk has failed. Blocks.
    fn end_move(&self, it: &Arc<Move>, ended: Result<(), MoveError>) {
        {
            let mut running = self.replicas.moving().lock();
            if running
                .get(&it.partition.key())
                .is_some_and(|listed| Arc::ptr_eq(listed, it))
            {
                running.remove(&it.partition.key());
            }
        }

        let Err(error) = ended else {
            self.note_directory(it.partition.topic_id());
            return;
        };

        if it.is_arriving.load(Ordering::Relaxed) {
            // These entries must not apply to a later partition with the same name.
            self.replicas.write_all_checkpoints(&it.target);
        }

        let topic_partition = it.partition.topic_partition();
        let from = it.partition.directory().path().display();
        let to = it.target.path().display();
        match &error {
            MoveError::Stopped => {
                tracing::info!(%topic_partition, %to, "stopped the move of a replica")
            }
            _ => {
                tracing::error!(%topic_partition, %from, %to, %error, "cannot move a replica; it stays where it is")
            }
        }

        match &error {
            MoveError::Source(error) if Fault::of(error) == Fault::Disk => it.partition.fail(error),
            // The check finds the place of the damage, and has it repaired.
            MoveError::Source(_) if !it.partition.reader().has_unreadable_records() => {
                let end = it.partition.reader().log_end_offset();
                it.partition.request_check(Offset(0)..end);
            }
            // A full disk still serves its partitions.
            MoveError::Target(error) | MoveError::Stranded(error)
                if Fault::of(error) == Fault::Disk
                    && error.kind() != io::ErrorKind::StorageFull
                    && it.target.failure().is_none() =>
            {
                it.target.fail(error);
            }
            _ => {}
        }

        // The next start completes a move whose copy is the only log.
        let is_only_log = matches!(error, MoveError::Stranded(_));
        if it.target.failure().is_some() || self.is_stopped.load(Ordering::Relaxed) || is_only_log {
            return;
        }

        let removal = FolderRemoval::AbandonedMove { unique: &it.unique };
        match it
            .target
            .remove_folder(self.replicas.environment(), topic_partition, removal)
        {
            Ok(folder) => {
                it.target
                    .delete_folders_later(self.replicas.environment(), vec![folder], 0)
            }
            Err(FolderError::Storage(error)) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => {
                tracing::warn!(%topic_partition, %to, %error, "cannot remove the copy of a replica yet")
            }
        }
    }

    /// Renames the old folder for its deletion, and gives the copy the partition's name. Returns the old folder and the
    /// new one.
    fn rename_folders(
        &self,
        it: &Move,
        copy: &LogCopy,
    ) -> Result<(RemovedFolder, PathBuf), MoveError> {
        let Move {
            partition, target, ..
        } = it;
        let source = partition.directory();
        let topic_partition = partition.topic_partition();

        let removal = FolderRemoval::FinishedMove {
            successor: copy.path(),
            unique: Some(&it.unique),
        };
        let old_folder =
            match source.remove_folder(self.replicas.environment(), topic_partition, removal) {
                Ok(folder) => folder,
                Err(FolderError::Storage(error)) => return Err(MoveError::Source(error)),
                Err(refusal) => return Err(MoveError::Target(refusal.into())),
            };

        let error = match target.log_directory().adopt(copy.path(), topic_partition) {
            Ok(new_folder) => return Ok((old_folder, new_folder)),
            Err(error) => error,
        };

        if let RemovedFolder::Renamed(path) = &old_folder
            && let Err(source_error) = source.log_directory().adopt(path, topic_partition)
        {
            partition.fail(&partial_change(source_error));
            return Err(MoveError::Stranded(error));
        }

        Err(MoveError::Target(error))
    }
}

impl From<CopyError> for MoveError {
    fn from(error: CopyError) -> Self {
        match error {
            CopyError::Source(error) => Self::Source(error),
            CopyError::Copy(error) => Self::Target(error),
        }
    }
}

/// Moves one replica.
async fn run(moves: Weak<DirectoryMoves>, slots: Arc<Semaphore>, it: Arc<Move>) {
    let slot = tokio::select! {
        slot = slots.acquire_owned() => Some(slot.expect("never closed")),
        () = it.cancelled.notified() => None,
    };

    let mut copy = None;
    let mut attempts = 0;
    let ended = loop {
        let Some(moves) = moves.upgrade() else {
            return;
        };
        if it.is_over() {
            break Err(MoveError::Stopped);
        }

        let blocked_until = moves.limit.blocked_until();
        let resume_at = if let Some(until) = blocked_until {
            until.min(Instant::now() + THROTTLE_CHECK)
        } else {
            let step = {
                let moves = Arc::clone(&moves);
                let it = Arc::clone(&it);
                move || {
                    let next = moves.advance_move(&it, &mut copy, &mut attempts);
                    (copy, attempts, next)
                }
            };

            let next;
            (copy, attempts, next) = moves.pool.run(step).await;
            match next {
                Ok(NextStep::Continue { copied_bytes }) => {
                    moves.limit.record(copied_bytes);
                    continue;
                }
                Ok(NextStep::Wait) => Instant::now() + SHORTAGE_DELAY,
                Ok(NextStep::Done) => break Ok(()),
                Err(error) => break Err(error),
            }
        };

        drop(moves);
        tokio::select! {
            () = tokio::time::sleep_until(resume_at) => {}
            () = it.cancelled.notified() => {}
        }
    };

    drop(slot);
    drop(copy);

    if let Some(moves) = moves.upgrade() {
        let end = {
            let moves = Arc::clone(&moves);
            move || moves.end_move(&it, ended)
        };
        moves.pool.run(end).await;
    }
}
