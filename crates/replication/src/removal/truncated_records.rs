//! Sets aside the records that a follower truncates, and deletes them again by their age, their size, or when live
//! records need the room.
//!
//! A replica that was away cannot tell whether an election was unclean, so every replica outside the ISR keeps what it
//! truncates. One in the ISR loses only uncommitted records, and must not delay the failover by copying them.
//!
//! A follower also keeps a log that it gives up as a whole, and the segments below the start of a new leader's log. It
//! cannot tell whether that leader has compacted or deleted records, or has lost them.
//!
//! The metadata of a rebuilt quorum may have limits of retention that were raised since. So for a time, what retention
//! removes is set aside, too. A pause of retention would instead fill the disks of all whose limits are right.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use dohle_config::ServerConfig;
use dohle_log::{KeptTruncation, PartitionLog, RemovedFiles, TruncatedFolder, TruncationCause, TruncationKeeper};
use dohle_model::{LeaderEpoch, Offset};
use dohle_seams::{DiskSpace, Environment, RandomnessExt};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::directories::disk_reserve::resume_bytes;
use crate::directories::hosted_directory::HostedDirectory;
use crate::partition::Partition;

/// How long a broker distrusts the limits of a rebuilt quorum, from each start on.
const STALE_LIMITS_TIME: Duration = Duration::from_hours(24);
/// Expired records and replaced logs leave one in this many bytes of the disk free, for moves and for the copy of a
/// diverged tail.
const FREE_BESIDE_EXPIRED: u64 = 10;

/// The limits for the truncated records of one log directory. `None` is no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TruncatedRetention {
    /// `log.truncated.retention.ms`
    pub time_ms: Option<u64>,
    /// `log.truncated.retention.bytes`
    pub size_bytes: Option<u64>,
}

impl TruncatedRetention {
    pub(crate) fn of(config: &ServerConfig) -> Self {
        let limit = |name| u64::try_from(config.own_value(name).as_i64()?).ok();
        Self { time_ms: limit("log.truncated.retention.ms"), size_bytes: limit("log.truncated.retention.bytes") }
    }
}

/// The truncated records in one log directory.
#[derive(Debug, Default)]
pub(crate) struct TruncatedRecords {
    size_bytes: AtomicU64,
    /// Held while a folder is written or deleted, only by threads that may block.
    changing: Mutex<()>,
    /// The first leader epoch of a rebuilt quorum, and since when this process knows it.
    rebuild: Mutex<Option<(LeaderEpoch, Instant)>>,
}

impl TruncatedRecords {
    /// Notes that the quorum was rebuilt, and that all earlier records have epochs below `first_epoch`.
    pub(crate) fn note_rebuild(&self, first_epoch: LeaderEpoch) {
        let mut rebuild = self.rebuild.lock();
        if rebuild.is_none_or(|(known, _)| known != first_epoch) {
            *rebuild = Some((first_epoch, Instant::now()));
        }
    }
}

/// The bytes that a disk lacks until producers are safe from being refused.
pub(crate) fn missing_bytes(space: DiskSpace) -> u64 {
    resume_bytes(space.total_bytes).saturating_sub(space.usable_bytes)
}

impl Partition {
    /// Whether this log has records from before a rebuild, and the operator may not have checked its limits yet.
    pub fn may_have_stale_limits(&self) -> bool {
        let (reader, rebuild) = (self.reader(), *self.directory().truncated().rebuild.lock());
        rebuild.is_some_and(|(first_epoch, since)| {
            since.elapsed() < STALE_LIMITS_TIME && reader.leader_epoch_at(reader.log_start_offset()) < Some(first_epoch)
        })
    }

    /// Applies the topic's retention to the records below `high_watermark`. Blocks.
    pub(crate) fn apply_retention(&self, log: &mut PartitionLog, high_watermark: Offset) -> io::Result<RemovedFiles> {
        let now_ms = self.environment.clock.now_ms();
        // A broker that no longer has a bucket has no other task that would do this.
        if self.reader().has_remote_records() && self.gives_up_remote_records() && self.leader_epoch().is_some() {
            log.raise_log_start_offset(self.reader().first_base_offset())?;
        }
        if !self.may_have_stale_limits() {
            return log.delete_old_segments(high_watermark, now_ms);
        }
        let (directory, topic_partition) = (self.directory(), self.topic_partition());
        let _changing = directory.truncated().changing.lock();
        let (cause, random) = (TruncationCause::Retention, self.environment.randomness.below(u64::MAX));
        let mut keeper = directory.log_directory().truncation_keeper(topic_partition, cause, now_ms, random, 0);
        let removed = log.remove_old_segments(high_watermark, now_ms, Some(&mut keeper));
        let KeptTruncation { path, kept_bytes, .. } = keeper.kept();
        directory.truncated().size_bytes.fetch_add(*kept_bytes, Ordering::Relaxed);
        if *kept_bytes > 0 {
            self.warn_of_stale_limits(path, *kept_bytes);
        }
        removed
    }

    fn warn_of_stale_limits(&self, folder: &Path, size_bytes: u64) {
        tracing::warn!(
            topic_partition = %self.topic_partition(),
            size_bytes,
            path = %folder.display(),
            "set aside expired records, because the rebuilt quorum may have former limits: check the topic's retention"
        );
    }

    /// Sets the log of this follower aside, and continues with an empty one at `start`. Blocks.
    pub(crate) fn restart_log(&self, log: &mut PartitionLog, start: Offset) -> io::Result<()> {
        let now_ms = self.environment.clock.now_ms();
        self.give_up_records(log, |log, kept_from, keeper| log.restart_and_keep(start, now_ms, kept_from, keeper))
    }

    /// Adopts the log start offset of a new leader, and sets the segments below it aside. Blocks.
    pub(crate) fn adopt_unexplained_start(&self, log: &mut PartitionLog, start: Offset) -> io::Result<()> {
        let removed =
            self.give_up_records(log, |log, kept_from, keeper| log.raise_start_and_keep(start, kept_from, keeper))?;
        removed.0.iter().try_for_each(|file| self.environment.disk.remove_file(file))
    }

    /// Runs `remove`, which hands the segments with records from the given offset on to the keeper. Those are all that
    /// this replica would not delete by its own retention.
    fn give_up_records<T>(
        &self,
        log: &mut PartitionLog,
        remove: impl FnOnce(&mut PartitionLog, Offset, &mut TruncationKeeper) -> io::Result<T>,
    ) -> io::Result<T> {
        let (directory, topic_partition) = (self.directory(), self.topic_partition());
        let now_ms = self.environment.clock.now_ms();
        // Stale limits may have moved the leader's start past records that only this replica has.
        let (cause, kept_from) = if self.may_have_stale_limits() {
            (TruncationCause::Retention, self.reader().log_start_offset())
        } else {
            (TruncationCause::Replacement, log.retained_start(now_ms)?)
        };
        let _changing = directory.truncated().changing.lock();
        let random = self.environment.randomness.below(u64::MAX);
        let mut keeper = directory.log_directory().truncation_keeper(topic_partition, cause, now_ms, random, 0);
        let removed = remove(log, kept_from, &mut keeper);
        let KeptTruncation { path, kept_bytes, .. } = keeper.kept();
        directory.truncated().size_bytes.fetch_add(*kept_bytes, Ordering::Relaxed);
        if *kept_bytes > 0 {
            self.report_given_up(cause, path, *kept_bytes);
        }
        removed
    }

    fn report_given_up(&self, cause: TruncationCause, folder: &Path, size_bytes: u64) {
        let (topic_partition, path) = (self.topic_partition(), folder.display());
        // A replica in the ISR has taken part in every DeleteRecords, but replicas differ in what a size limit removes.
        let was_in_sync = self.role.read().follower().is_some_and(|follower| follower.followed.was_in_sync);
        let is_unexpected = was_in_sync && self.config().retention_bytes < 0;
        if cause == TruncationCause::Retention {
            self.warn_of_stale_limits(folder, size_bytes);
        } else if is_unexpected {
            tracing::warn!(
                %topic_partition,
                size_bytes,
                %path,
                "set aside unexpired records below the start of the new leader's log; unless they were deleted just \
                 now, the leader has lost them, and they may be the last copy"
            );
        } else {
            tracing::info!(%topic_partition, size_bytes, %path, "set aside records below the start of the leader's log");
        }
    }

    /// Keeps the log in `folder`, which its new copy has replaced, within the limits for truncated records. Blocks.
    pub(crate) fn keep_replaced_log(&self, folder: &Path) {
        let (directory, topic_partition, path) = (self.directory(), self.topic_partition(), folder.display());
        let _changing = directory.truncated().changing.lock();
        match directory.log_directory().keep_replaced(folder) {
            Ok(size_bytes) => {
                directory.truncated().size_bytes.fetch_add(size_bytes, Ordering::Relaxed);
                tracing::info!(%topic_partition, size_bytes, %path, "set aside a replaced log");
            }
            Err(error) => {
                tracing::warn!(%topic_partition, %path, %error, "a replaced log may stay until you delete it")
            }
        }
    }

    /// Truncates the log of this follower to `end`, because the leader lacks the records from there on. Blocks.
    pub(crate) fn truncate_log(&self, log: &mut PartitionLog, end: Offset) -> io::Result<()> {
        let (before, high_watermark) = (self.reader().log_end_offset(), self.high_watermark());
        let was_in_sync = self.role.read().follower().is_some_and(|follower| follower.followed.was_in_sync);
        if end >= before || (was_in_sync && end >= high_watermark) {
            return log.truncate_to(end);
        }
        let Environment { disk, clock, randomness, .. } = &*self.environment;
        let (directory, topic_partition) = (self.directory(), self.topic_partition());
        let _changing = directory.truncated().changing.lock();
        let space = disk.space(directory.path())?;
        // Some file systems do not know their size.
        let room_bytes = match space.total_bytes {
            0 => u64::MAX,
            total_bytes => space.usable_bytes.saturating_sub(resume_bytes(total_bytes)),
        };
        let (cause, now_ms, random) = (TruncationCause::Divergence, clock.now_ms(), randomness.below(u64::MAX));
        let mut keeper =
            directory.log_directory().truncation_keeper(topic_partition, cause, now_ms, random, room_bytes);
        let truncated = log.truncate_and_keep(end, Some(&mut keeper));
        let KeptTruncation { path, kept_bytes, discarded_bytes } = keeper.kept();
        directory.truncated().size_bytes.fetch_add(*kept_bytes, Ordering::Relaxed);
        let (first_offset, last_offset) = (self.reader().log_end_offset().0, before.0 - 1);
        if *kept_bytes > 0 {
            tracing::warn!(
                %topic_partition,
                first_offset,
                last_offset,
                size_bytes = kept_bytes,
                path = %path.display(),
                "set aside records that the leader does not have; after an unclean election, they may be the last copy"
            );
        }
        if *discarded_bytes > 0 && truncated.is_ok() {
            tracing::warn!(
                %topic_partition,
                size_bytes = discarded_bytes,
                "deleted records that the leader does not have, because the disk has no room to set them aside"
            );
        }
        truncated
    }
}

impl HostedDirectory {
    /// The size of the truncated records that are kept here.
    #[must_use]
    pub fn truncated_bytes(&self) -> u64 {
        self.truncated().size_bytes.load(Ordering::Relaxed)
    }

    /// Deletes the oldest replaced logs until `missing_bytes` are free, and no other truncated records. Blocks.
    pub(crate) fn delete_replaced(&self, environment: &Environment, missing_bytes: u64) -> io::Result<()> {
        let _changing = self.truncated().changing.lock();
        let mut freed_bytes = 0;
        for folder in self.log_directory().truncated_folders()? {
            if folder.cause == TruncationCause::Replacement && freed_bytes < missing_bytes {
                self.delete_folder(environment, &folder, "the new copy of a partition needs the room")?;
                freed_bytes += folder.size_bytes;
            }
        }
        Ok(())
    }

    fn delete_folder(&self, environment: &Environment, folder: &TruncatedFolder, reason: &str) -> io::Result<()> {
        environment.disk.remove_directory_all(&folder.path)?;
        let (path, size_bytes) = (folder.path.display(), folder.size_bytes);
        // Only threads with the lock change the size.
        self.truncated().size_bytes.store(self.truncated_bytes().saturating_sub(size_bytes), Ordering::Relaxed);
        if folder.cause == TruncationCause::Replacement {
            tracing::info!(%path, size_bytes, reason, "deleted a replaced log that was set aside");
        } else {
            tracing::warn!(%path, size_bytes, reason, "deleted truncated records that were set aside");
        }
        Ok(())
    }

    /// Deletes the oldest truncated records until the rest is within `retention`, and `missing_bytes` are free.
    /// Replaced logs go first, and then the records that had expired. Blocks.
    pub(crate) fn delete_truncated(
        &self,
        environment: &Environment,
        retention: TruncatedRetention,
        missing_bytes: u64,
    ) {
        let _changing = self.truncated().changing.lock();
        let delete = || {
            let folders = self.log_directory().truncated_folders()?;
            let found_bytes: u64 = folders.iter().map(|folder| folder.size_bytes).sum();
            self.truncated().size_bytes.store(found_bytes, Ordering::Relaxed);
            let space = environment.disk.space(self.path())?;
            let expired_excess = (space.total_bytes / FREE_BESIDE_EXPIRED).saturating_sub(space.usable_bytes);
            for folder in folders {
                let missing_bytes = match folder.cause {
                    TruncationCause::Replacement | TruncationCause::Retention => missing_bytes.max(expired_excess),
                    TruncationCause::Divergence => missing_bytes,
                };
                let age_ms = u64::try_from(environment.clock.now_ms() - folder.truncated_at_ms).unwrap_or(0);
                let reason = if retention.time_ms.is_some_and(|limit| age_ms >= limit) {
                    "log.truncated.retention.ms"
                } else if retention.size_bytes.is_some_and(|limit| self.truncated_bytes() > limit) {
                    "log.truncated.retention.bytes"
                } else if found_bytes - self.truncated_bytes() < missing_bytes {
                    "live records need the room"
                } else {
                    continue;
                };
                self.delete_folder(environment, &folder, reason)?;
            }
            io::Result::Ok(())
        };
        if let Err(error) = delete() {
            tracing::warn!(directory = %self.path().display(), %error, "cannot delete truncated records");
        }
    }
}
