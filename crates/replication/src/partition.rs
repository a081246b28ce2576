//! The middle floor: one partition hosted by this broker, with its log, its role, its gate, and the waiting requests.
//!
//! The log and the role are private to this module and its submodules. All other code calls named operations: those of
//! a follower (`following`), a mirror (`mirroring`) and a restore (`restoring`), and the steps of `compacting`,
//! `damage`, `moving` and `tiering`.
//!
//! Other submodules describe how appends reach the log and when they are committed (`leading`), when they are on disk
//! (`flushing`), who owns the offsets (`offsets`), and how records leave the log again (`removal`).

pub(crate) mod compacting;
pub(crate) mod damage;
pub(crate) mod evidence;
pub(crate) mod fetch_waiters;
mod flushing;
pub(crate) mod following;
pub(crate) mod leading;
pub(crate) mod locked_log;
pub(crate) mod mirroring;
pub(crate) mod moving;
mod offsets;
pub(crate) mod opening;
pub(crate) mod producers;
pub(crate) mod removal;
pub(crate) mod restoring;
pub(crate) mod role;
pub(crate) mod shared_state;
mod tiering;

use std::fmt::Display;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::sync::{Arc, Weak};

use arc_swap::{ArcSwap, ArcSwapOption};
use dohle_config::TopicConfig;
use dohle_log::{LogReader, PartitionLog, ReadError};
use dohle_model::{LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
use dohle_protocol::ErrorCode;
use dohle_seams::{Environment, Fault, with_path};
use parking_lot::Mutex;

use self::locked_log::LockedLog;
use self::offsets::PartitionOffsets;
use self::role::Role;
use crate::directories::hosted_directory::HostedDirectory;
use crate::partition::evidence::Evidence;
use crate::partition::fetch_waiters::{FetchWaiter, FetchWaiters};
use crate::partition::flushing::Flushes;
use crate::partition::following::log_changes::LogChanges;
use crate::partition::leading::append_queue::AppendQueue;
use crate::partition::leading::leader_state::LeaderState;
use crate::partition::leading::record_source::RecordSource;
use crate::partition::opening::OpenedLog;
use crate::partition::role::RoleLock;
use crate::partition::shared_state::SharedState;
use crate::traffic::TopicTraffic;

/// A partition of a topic.
pub type PartitionKey = (TopicId, PartitionIndex);

/// Why a partition cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum PartitionError {
    /// This broker does not lead the partition.
    #[error("this broker does not lead the partition")]
    NotLeader,
    /// The topic was deleted, or the partition moved away.
    #[error("the partition is no longer hosted here")]
    NotHosted,
    /// The log directory has failed.
    #[error("the log directory failed: {0}")]
    Offline(Arc<str>),
    /// The caller still follows an earlier leader epoch and must refresh its metadata (KIP-320).
    #[error("leader epoch {requested} is fenced by {current}")]
    FencedLeaderEpoch {
        /// The epoch that the caller follows.
        requested: LeaderEpoch,
        /// The epoch in force.
        current: LeaderEpoch,
    },
    /// The caller knows a later leader epoch than this broker (KIP-320).
    #[error("leader epoch {requested} is not known yet, {current} is in force")]
    UnknownLeaderEpoch {
        /// The epoch that the caller follows.
        requested: LeaderEpoch,
        /// The epoch in force on this broker.
        current: LeaderEpoch,
    },
    /// The log cannot serve the read.
    #[error(transparent)]
    Read(#[from] ReadError),
}

impl PartitionError {
    /// The error code returned to the client.
    #[must_use]
    pub fn error_code(&self) -> ErrorCode {
        match self {
            Self::NotLeader => ErrorCode::NotLeaderOrFollower,
            Self::NotHosted => ErrorCode::UnknownTopicOrPartition,
            Self::Offline(_) => ErrorCode::KafkaStorageError,
            Self::FencedLeaderEpoch { .. } => ErrorCode::FencedLeaderEpoch,
            Self::UnknownLeaderEpoch { .. } => ErrorCode::UnknownLeaderEpoch,
            Self::Read(error) => error.error_code(),
        }
    }
}

/// Why a partition no longer serves requests.
#[derive(Clone, Debug)]
pub(crate) enum CloseReason {
    /// The topic was deleted, or the partition moved away. Its folder is renamed for its deletion.
    NotHosted,
    /// The disk failed.
    Offline(Arc<str>),
    /// The node is shutting down.
    Stopped,
}

/// One partition hosted by this broker.
pub struct Partition {
    this: Weak<Self>,
    topic_partition: TopicPartition,
    environment: Arc<Environment>,
    pub(crate) shared: Arc<SharedState>,
    /// The position of the current log directory. It changes under the log's lock.
    directory_at: AtomicU16,
    config: ArcSwap<TopicConfig>,
    offsets: PartitionOffsets,
    traffic: Arc<TopicTraffic>,
    /// The log. Use [`Self::lock_log`] to wait for this lock.
    log: Mutex<PartitionLog>,
    appends: AppendQueue,
    /// Whether a pool is about to write the queued appends.
    is_drain_queued: AtomicBool,
    /// Whether the broker may remember a refused batch of this partition. Otherwise, appends skip the lock for those.
    may_have_refusals: AtomicBool,
    pub(crate) log_changes: LogChanges,
    flushes: Flushes,
    /// A lock that is held while files are synced or a resync writes them, only by threads that may block.
    flushing: Mutex<()>,
    role: RoleLock,
    /// Whether the leader has committed records that this follower lacks, according to its last response.
    lags: AtomicBool,
    /// Whether the partition has no other replica.
    is_sole_replica: AtomicBool,
    /// Whether a reassignment is adding this replica.
    is_being_added: AtomicBool,
    evidence: Evidence,
    fetch_waiters: FetchWaiters,
    closed: ArcSwapOption<CloseReason>,
}

// A broker may host very many partitions. With the counters of its `Arc`, this fits the allocators' 512-byte size
// class.
const _: () = assert!(size_of::<Partition>() <= 496);

impl std::fmt::Debug for Partition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Partition")
            .field("topic_partition", &self.topic_partition)
            .field("topic_id", &self.topic_id())
            .finish_non_exhaustive()
    }
}

impl Partition {
    /// Creates a partition that has no leader yet.
    pub(crate) fn new(
        opened: OpenedLog<'_>,
        traffic: Arc<TopicTraffic>,
        shared: Arc<SharedState>,
    ) -> Arc<Self> {
        let OpenedLog {
            topic_partition,
            config,
            log,
            high_watermark,
            directory,
        } = opened;
        let offsets = PartitionOffsets::new(log.reader(), high_watermark);

        Arc::new_cyclic(|weak| Self {
            this: weak.clone(),
            topic_partition,
            environment: Arc::clone(&shared.environment),
            directory_at: AtomicU16::new(shared.position_of(directory)),
            shared,
            config: ArcSwap::new(config),
            offsets,
            traffic,
            log: Mutex::new(log),
            appends: AppendQueue::default(),
            is_drain_queued: AtomicBool::new(false),
            // Batches may have arrived before the partition was hosted.
            may_have_refusals: AtomicBool::new(true),
            log_changes: LogChanges::default(),
            flushes: Flushes::default(),
            flushing: Mutex::default(),
            role: RoleLock::idle(),
            lags: AtomicBool::new(true),
            is_sole_replica: AtomicBool::new(false),
            is_being_added: AtomicBool::new(false),
            evidence: Evidence::default(),
            fetch_waiters: FetchWaiters::default(),
            closed: ArcSwapOption::empty(),
        })
    }

    /// The partition's topic and index.
    #[must_use]
    pub fn topic_partition(&self) -> &TopicPartition {
        &self.topic_partition
    }

    /// The partition's index.
    #[must_use]
    pub fn index(&self) -> PartitionIndex {
        self.topic_partition.partition
    }

    /// The id of the partition's topic.
    #[must_use]
    pub fn topic_id(&self) -> TopicId {
        self.traffic.topic_id()
    }

    /// The id of the partition's topic, and the partition's index.
    #[must_use]
    pub fn key(&self) -> PartitionKey {
        (self.topic_id(), self.index())
    }

    /// The topic's configuration.
    #[must_use]
    pub fn config(&self) -> Arc<TopicConfig> {
        self.config.load_full()
    }

    /// The log directory that holds the partition. It changes when the replica moves.
    #[must_use]
    pub fn directory(&self) -> &Arc<HostedDirectory> {
        &self.shared.directories[usize::from(self.directory_at.load(Ordering::Acquire))]
    }

    /// Whether the broker has other log directories than this partition's.
    #[must_use]
    pub fn has_other_directories(&self) -> bool {
        self.shared.directories.len() > 1
    }

    /// Runs work on this partition's files that is usually quick, see
    /// [`Workers::try_disk`](dohle_seams::Workers::try_disk).
    pub fn try_disk<T>(&self, work: impl FnOnce() -> T) -> Option<T> {
        self.environment.workers.try_disk(work)
    }

    /// The readable part of the log, available whether or not this broker leads.
    #[must_use]
    pub fn reader(&self) -> &Arc<LogReader> {
        self.offsets.reader()
    }

    /// The counts of the partition's topic.
    #[must_use]
    pub fn traffic(&self) -> &Arc<TopicTraffic> {
        &self.traffic
    }

    /// The epoch in which this broker leads, or `None` if it does not.
    #[must_use]
    pub fn leader_epoch(&self) -> Option<LeaderEpoch> {
        self.role.read().leader().map(LeaderState::leader_epoch)
    }

    /// The epoch in which this broker began to lead, or `None` if it does not lead. Stays the same as long as it leads
    /// without interruption, even if the controller raises the leader epoch.
    #[must_use]
    pub fn leading_since(&self) -> Option<LeaderEpoch> {
        self.role.read().leader().map(LeaderState::leading_since)
    }

    /// Reads the state of the leader, if this broker leads. `read` must be brief, and must not use the partition's
    /// locks.
    pub fn with_leader<T>(&self, read: impl FnOnce(&LeaderState) -> T) -> Option<T> {
        self.role.leader().map(|leader| read(&leader))
    }

    /// Checks that this broker leads, and that the caller's leader epoch, if given, is the current one.
    ///
    /// # Errors
    /// Any variant except [`PartitionError::Read`].
    pub fn check_leadership(
        &self,
        requested: Option<LeaderEpoch>,
    ) -> Result<LeaderEpoch, PartitionError> {
        self.check_epoch(self.leader_epoch(), requested)
    }

    /// Like [`check_leadership`](Self::check_leadership), but a follower passes, too: consumers may read its committed
    /// records.
    ///
    /// # Errors
    /// Any variant except [`PartitionError::Read`].
    pub fn check_readable(
        &self,
        requested: Option<LeaderEpoch>,
    ) -> Result<LeaderEpoch, PartitionError> {
        let current = match &*self.role.read() {
            Role::Leader(state) => Some(state.leader_epoch()),
            // A consumer that read the old log of a resync would miss the same tombstones.
            Role::Follower(follower) if follower.resync.is_none() => {
                Some(follower.followed.leader_epoch)
            }
            Role::Follower(_) | Role::Restoring(_) | Role::Idle => None,
        };

        self.check_epoch(current, requested)
    }

    fn check_epoch(
        &self,
        current: Option<LeaderEpoch>,
        requested: Option<LeaderEpoch>,
    ) -> Result<LeaderEpoch, PartitionError> {
        if let Some(reason) = self.directory().failure() {
            return Err(PartitionError::Offline(Arc::clone(reason)));
        }
        let Some(current) = current else {
            return Err(self.why_not_leading());
        };

        match requested {
            Some(requested) if requested < current => {
                Err(PartitionError::FencedLeaderEpoch { requested, current })
            }
            Some(requested) if requested > current => {
                Err(PartitionError::UnknownLeaderEpoch { requested, current })
            }
            _ => Ok(current),
        }
    }

    pub(crate) fn why_not_leading(&self) -> PartitionError {
        match self.closed.load().as_deref() {
            Some(CloseReason::NotHosted) => PartitionError::NotHosted,
            Some(CloseReason::Offline(reason)) => PartitionError::Offline(Arc::clone(reason)),
            Some(CloseReason::Stopped) | None => PartitionError::NotLeader,
        }
    }

    /// Whether the partition no longer serves requests, for good.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.closed.load().is_some()
    }

    /// Whether the partition is offline although its log directory works: its own files are missing or damaged, or
    /// a check has failed.
    pub(crate) fn has_lost_files(&self) -> bool {
        matches!(self.closed.load().as_deref(), Some(CloseReason::Offline(_)))
            && self.directory().failure().is_none()
    }

    /// Handles an error of the log. If the disk fails, the whole directory goes offline; if a file is missing or
    /// damaged, only this partition does.
    pub(crate) fn fail(&self, error: &io::Error) {
        // The files of a partition that is no longer hosted may be gone.
        if matches!(self.closed.load().as_deref(), Some(CloseReason::NotHosted)) {
            return;
        }

        match Fault::of(error) {
            Fault::Shortage => return self.directory().fail(error),
            Fault::Disk => self.directory().fail(error),
            Fault::File if self.is_closed() => {}
            Fault::File => tracing::error!(
                topic_partition = %self.topic_partition,
                error = %with_path(&self.reader().active_file(), error),
                "the files of a log are missing or damaged; the partition is offline until the node is restarted"
            ),
        }

        self.close(CloseReason::Offline(error.to_string().into()));

        // Another replica can lead if the controller knows that this one is gone.
        self.directory().notify();
    }

    /// Takes the partition offline because a check of its offsets or of a removal has failed. Its files stay as they
    /// are, and the node goes on. The role must not be locked.
    fn fail_check(&self, violation: &dyn Display) {
        tracing::error!(
            topic_partition = %self.topic_partition,
            %violation,
            "a check has failed; the partition keeps its files, and is offline until the node is restarted"
        );
        self.close(CloseReason::Offline(violation.to_string().into()));
        self.directory().notify();
    }

    /// The largest leader epoch up to `epoch`, and the offset at which it ends (KIP-101). `None` if that is unknown.
    #[must_use]
    pub fn end_offset_for_epoch(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        self.reader().end_offset_for_epoch(epoch).or_else(|| {
            // The own epoch of a mirror counts as beginning at the end of the log, which may have grown just now.
            self.mirror_epoch().filter(|own| epoch <= *own)?;

            let end = self.reader().log_end_offset();
            let latest = self.reader().latest_epoch();
            self.reader()
                .end_offset_for_epoch(epoch)
                .or(Some((latest.unwrap_or(epoch), end)))
        })
    }

    /// Where the log has left `epoch`, if this broker leads, and that is the epoch of an earlier leadership.
    #[must_use]
    pub fn end_of_earlier_epoch(&self, epoch: LeaderEpoch) -> Option<Offset> {
        self.leading_since().filter(|since| epoch < *since)?;
        self.end_offset_for_epoch(epoch).map(|(_, end)| end)
    }

    /// Whether the high watermark has yet to reach the records of the leaders before `leader_epoch`. Until then, it may
    /// be lower than one that clients have seen (KIP-207).
    #[must_use]
    pub fn is_high_watermark_behind(&self, leader_epoch: LeaderEpoch) -> bool {
        let logged = || {
            let (_, end) = self
                .reader()
                .end_offset_for_epoch(LeaderEpoch(leader_epoch.0 - 1))?;
            Some(end)
        };

        // The own epoch of a mirror is not listed in its log.
        let of_mirror = self
            .role
            .leader()
            .filter(|leader| leader.source == RecordSource::Mirror)
            .map(|leader| leader.epoch_start());

        of_mirror
            .or_else(logged)
            .is_some_and(|start| self.high_watermark() < start)
    }

    /// Handles an error of [`Self::reader`]: logs which file cannot be read, and takes the log directory offline if the
    /// disk failed. Returns the error for the client.
    pub fn read_error(&self, error: ReadError) -> PartitionError {
        let ReadError::Storage { path, source } = &error else {
            return error.into();
        };
        if self.is_closed() {
            // Its files may have been removed.
            return self.why_not_leading();
        }

        if let Some(former) = self.shared.other_directory_with(self.directory(), path) {
            // The log has moved, and is not affected.
            if Fault::of(source) == Fault::Disk {
                former.fail(source);
            }
            return error.into();
        }

        if Fault::of(source) != Fault::Shortage {
            damage::report_unreadable(self, path, source);
        }

        if Fault::of(source) != Fault::File {
            self.fail(source);
        }

        error.into()
    }

    /// Applies a change of the topic's configuration.
    pub fn set_config(&self, config: Arc<TopicConfig>) {
        if let Some(leader) = self.role.write().leader_mut() {
            leader.set_min_insync_replicas(config.min_insync_replicas);
        }

        let before = self.config.swap(Arc::clone(&config));
        if before.remote_storage_enable != config.remote_storage_enable {
            // A follower now reports another start.
            self.mark();
        }
        if before.fsync_enable != config.fsync_enable {
            // A follower may no longer have to wait for its disk.
            self.wake_watchers();
        }

        let needs_fsync = self.with_open_log(|log| {
            log.update_config(config);
            log.needs_fsync()
        });
        if needs_fsync == Some(true) && !before.fsync_enable {
            // No append has asked for a sync of these records.
            self.flush_in_background();
        }

        self.advance_high_watermark();
    }

    /// Closes the log cleanly and stops serving requests. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error; the log must then be recovered at the next start.
    pub(crate) fn close_log(&self) -> io::Result<()> {
        self.close(CloseReason::Stopped);

        let operation = self.directory().operation();
        let _flushing = self.flushing.lock();
        let mut log = self.lock_log();
        log.note_shutdown();
        log.close_reporting(|| operation.advance())
    }

    /// Waits until no thread uses the files of a closed partition, and closes them: an idle fetcher or fetch session
    /// may refer to the partition for much longer. Blocks.
    pub(crate) fn release_files(&self) {
        drop(self.flushing.lock());
        let mut log = self.lock_log();

        // A replay must not find a later replica of this partition in another log directory.
        let directory = self.directory();
        let _operation = directory.operation();
        if directory.failure().is_none()
            && let Err(error) = log.leave_own_journal()
        {
            directory.fail(&error);
        }

        log.release_file();
    }

    /// Runs `act` on the log, then writes the appends queued in the meantime. Returns `None` if the partition is
    /// closed.
    fn with_open_log<T>(&self, act: impl FnOnce(&mut PartitionLog) -> T) -> Option<T> {
        let mut log = self.lock_log();
        (!self.is_closed()).then(|| act(&mut log))
    }

    /// Waits for the log. Appends that are queued while it is locked are written when the guard is dropped.
    fn lock_log(&self) -> LockedLog<'_> {
        LockedLog::new(self, self.log.lock())
    }

    /// See [`PartitionLog::recovery_point`]. Blocks.
    pub(crate) fn recovery_point(&self) -> Offset {
        self.lock_log().recovery_point()
    }

    /// Wakes `waiter` at every change here that a fetch may be waiting for.
    pub fn watch(&self, waiter: &Arc<FetchWaiter>) {
        self.fetch_waiters.register(waiter);
    }

    /// Reverses [`Self::watch`].
    pub fn unwatch(&self, waiter: &FetchWaiter) {
        self.fetch_waiters.deregister(waiter);
    }

    /// Wakes the fetches of followers, because the log has grown.
    fn wake_followers(&self) {
        self.fetch_waiters.wake_followers(self.key());
    }

    /// Wakes all requests that watch the partition.
    pub fn wake_watchers(&self) {
        self.fetch_waiters.wake_all(self.key());
    }

    /// Marks the partition in the fetch sessions in which it is idle, for a change that ends no other wait. Waking
    /// marks it, too. The role must not be locked.
    fn mark(&self) {
        self.fetch_waiters.mark(self.key());
    }

    /// Whether this replica cannot take over records of others until the disk has room. Internal topics may use the
    /// reserve: without them, groups and transactions would stop.
    #[must_use]
    pub fn waits_for_space(&self) -> bool {
        let reserve = self.directory().reserve();
        if self.topic_partition().topic.is_internal() {
            reserve.is_used_up()
        } else {
            reserve.is_short()
        }
    }
}
