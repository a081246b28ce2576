//! The records that the gate has set aside. They are deleted by their age, by their size, or when live records need the
//! room.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use dohle_config::ServerConfig;
use dohle_log::{TruncatedFolder, TruncationCause};
use dohle_model::LeaderEpoch;
use dohle_seams::Environment;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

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
    /// Waits until no other thread writes or deletes a folder. Blocks.
    pub(super) fn lock(&self) -> MutexGuard<'_, ()> {
        self.changing.lock()
    }

    /// Counts records that were set aside. The caller holds the lock.
    pub(super) fn add(&self, size_bytes: u64) {
        self.size_bytes.fetch_add(size_bytes, Ordering::Relaxed);
    }

    /// Notes that the quorum was rebuilt, and that all earlier records have epochs below `first_epoch`.
    pub(crate) fn note_rebuild(&self, first_epoch: LeaderEpoch) {
        let mut rebuild = self.rebuild.lock();
        if rebuild.is_none_or(|(known, _)| known != first_epoch) {
            *rebuild = Some((first_epoch, Instant::now()));
        }
    }
}

impl Partition {
    /// Whether this log has records from before a rebuild, and the operator may not have checked its limits yet.
    pub fn may_have_stale_limits(&self) -> bool {
        let Some((first_epoch, since)) = *self.directory().truncated().rebuild.lock() else { return false };
        let oldest_epoch = self.reader().leader_epoch_at(self.reader().log_start_offset());
        let has_earlier_records = oldest_epoch.is_none_or(|epoch| epoch < first_epoch);
        has_earlier_records && since.elapsed() < STALE_LIMITS_TIME
    }
}

/// Why records that were set aside are deleted.
#[derive(Clone, Copy, Debug)]
enum Expiry {
    Age,
    Size,
    LiveRecords,
    Resync,
}

impl Expiry {
    fn explanation(self) -> &'static str {
        match self {
            Self::Age => "log.truncated.retention.ms",
            Self::Size => "log.truncated.retention.bytes",
            Self::LiveRecords => "live records need the room",
            Self::Resync => "the new copy of a partition needs the room",
        }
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
        let _changing = self.truncated().lock();
        let mut freed_bytes = 0;
        for folder in self.log_directory().truncated_folders()? {
            if folder.cause == TruncationCause::Replacement && freed_bytes < missing_bytes {
                self.delete_folder(environment, &folder, Expiry::Resync)?;
                freed_bytes += folder.size_bytes;
            }
        }
        Ok(())
    }

    fn delete_folder(&self, environment: &Environment, folder: &TruncatedFolder, expiry: Expiry) -> io::Result<()> {
        environment.disk.remove_directory_all(&folder.path)?;
        let path = folder.path.display();
        let size_bytes = folder.size_bytes;
        let reason = expiry.explanation();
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
        let _changing = self.truncated().lock();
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
                let expiry = if retention.time_ms.is_some_and(|limit| age_ms >= limit) {
                    Expiry::Age
                } else if retention.size_bytes.is_some_and(|limit| self.truncated_bytes() > limit) {
                    Expiry::Size
                } else if found_bytes - self.truncated_bytes() < missing_bytes {
                    Expiry::LiveRecords
                } else {
                    continue;
                };
                self.delete_folder(environment, &folder, expiry)?;
            }
            io::Result::Ok(())
        };
        if let Err(error) = delete() {
            tracing::warn!(directory = %self.path().display(), %error, "cannot delete truncated records");
        }
    }
}
