//! Sets aside the records that a follower truncates, and deletes them again by their age, their size, or when live
//! records need the room.
//!
//! A replica that was away cannot tell whether an election was unclean, so every replica outside the ISR keeps what it
//! truncates. One in the ISR loses only uncommitted records, and must not delay the failover by copying them.
//!
//! A follower that gives up its whole log keeps it, too. It cannot tell whether its leader has compacted or deleted the
//! records in between, or has lost them.
//!
//! The metadata of a rebuilt quorum may have limits of retention that were raised since. So for a time, what retention
//! removes is set aside, too. A pause of retention would instead fill the disks of all whose limits are right.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use dohle_config::ServerConfig;
use dohle_log::{KeptTruncation, PartitionLog, RemovedFiles, TruncationCause};
use dohle_model::{LeaderEpoch, Offset};
use dohle_seams::{DiskSpace, Environment, RandomnessExt};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::disk_reserve::resume_bytes;
use crate::hosted_directory::HostedDirectory;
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
        let (directory, topic_partition) = (self.directory(), self.topic_partition());
        // Stale limits may have moved the leader's start past records that only this replica has.
        let cause =
            if self.may_have_stale_limits() { TruncationCause::Retention } else { TruncationCause::Replacement };
        let _changing = directory.truncated().changing.lock();
        let now_ms = self.environment.clock.now_ms();
        let random = self.environment.randomness.below(u64::MAX);
        let mut keeper = directory.log_directory().truncation_keeper(topic_partition, cause, now_ms, random, 0);
        let restarted = log.restart_and_keep(start, now_ms, &mut keeper);
        let KeptTruncation { path, kept_bytes, .. } = keeper.kept();
        directory.truncated().size_bytes.fetch_add(*kept_bytes, Ordering::Relaxed);
        if *kept_bytes > 0 && cause == TruncationCause::Retention {
            self.warn_of_stale_limits(path, *kept_bytes);
        } else if *kept_bytes > 0 {
            tracing::info!(%topic_partition, size_bytes = kept_bytes, path = %path.display(), "set aside a replaced log");
        }
        restarted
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
                environment.disk.remove_directory_all(&folder.path)?;
                self.truncated().size_bytes.fetch_sub(folder.size_bytes, Ordering::Relaxed);
                let (path, size_bytes) = (folder.path.display(), folder.size_bytes);
                if folder.cause == TruncationCause::Replacement {
                    tracing::info!(%path, size_bytes, reason, "deleted a replaced log that was set aside");
                } else {
                    tracing::warn!(%path, size_bytes, reason, "deleted truncated records that were set aside");
                }
            }
            io::Result::Ok(())
        };
        if let Err(error) = delete() {
            tracing::warn!(directory = %self.path().display(), %error, "cannot delete truncated records");
        }
    }
}
