//! The records that the gate has set aside. They are deleted by their age, by their size, when live records need the
//! room, or [together with the records of their topic](crate::hosting::obsolete_copies).

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dohle_config::ServerConfig;
use dohle_log::{SetAsideCause, SetAsideFolder};
use dohle_model::LeaderEpoch;
use dohle_seams::Environment;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use crate::directories::disk_reserve::DirectorySpace;
use crate::directories::hosted_directory::HostedDirectory;

/// How long a broker distrusts the limits of a rebuilt quorum, from each start on.
const STALE_LIMITS_TIME: Duration = Duration::from_hours(24);
/// Expired records and replaced logs leave one in this many bytes of the disk free, for moves and for the copy of a
/// diverged tail.
const FREE_BESIDE_EXPIRED: u64 = 10;

/// The limits for the records that are set aside in one log directory. `None` is no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SetAsideRetention {
    /// `log.truncated.retention.ms`
    pub time_ms: Option<u64>,
    /// `log.truncated.retention.bytes`
    pub size_bytes: Option<u64>,
}

impl SetAsideRetention {
    pub(crate) fn of(config: &ServerConfig) -> Self {
        let limit = |name| u64::try_from(config.own_value(name).as_i64()?).ok();
        Self {
            time_ms: limit("log.truncated.retention.ms"),
            size_bytes: limit("log.truncated.retention.bytes"),
        }
    }
}

/// The size of the records that a log directory has set aside, by their cause.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SetAsideSizes {
    replacement_bytes: u64,
    retention_bytes: u64,
    divergence_bytes: u64,
}

impl SetAsideSizes {
    fn of_folders(folders: &[SetAsideFolder]) -> Self {
        let mut sizes = Self::default();
        for folder in folders {
            *sizes.of(folder.cause) += folder.segments.size_bytes;
        }
        sizes
    }

    fn of(&mut self, cause: SetAsideCause) -> &mut u64 {
        match cause {
            SetAsideCause::Replacement => &mut self.replacement_bytes,
            SetAsideCause::Retention => &mut self.retention_bytes,
            SetAsideCause::Divergence => &mut self.divergence_bytes,
        }
    }

    /// The size of all records that are set aside, in bytes.
    #[must_use]
    pub fn total_bytes(self) -> u64 {
        self.disposable_bytes() + self.divergence_bytes
    }

    /// The bytes that the disk gives up long before producers are refused, and that moves may therefore take.
    #[must_use]
    pub fn disposable_bytes(self) -> u64 {
        self.replacement_bytes + self.retention_bytes
    }

    /// The bytes that may be the last copy of committed records, and that an operator should look at.
    #[must_use]
    pub fn last_copy_bytes(self) -> u64 {
        self.retention_bytes + self.divergence_bytes
    }
}

/// The records that one log directory has set aside.
#[derive(Debug, Default)]
pub(crate) struct SetAsideRecords {
    /// The sizes, which are changed only under the lock `changing`.
    sizes: Mutex<SetAsideSizes>,
    /// Whether a follower has caught up since the folders were compared with their topics.
    is_review_due: AtomicBool,
    /// A lock that is held while a folder is written or deleted, only by threads that may block.
    changing: Mutex<()>,
    /// The first leader epoch of a rebuilt quorum, and since when this process knows it.
    rebuild: Mutex<Option<(LeaderEpoch, Instant)>>,
}

impl SetAsideRecords {
    /// Waits until no other thread writes or deletes a folder. Blocks.
    pub(crate) fn lock(&self) -> MutexGuard<'_, ()> {
        self.changing.lock()
    }

    /// Counts records that were set aside. The caller holds the lock.
    pub(crate) fn add(&self, cause: SetAsideCause, size_bytes: u64) {
        *self.sizes.lock().of(cause) += size_bytes;
    }

    /// Notes that a follower has caught up. The size of its log now shows whether retention has moved the leader's
    /// start.
    pub(crate) fn request_review(&self) {
        self.is_review_due.store(true, Ordering::Relaxed);
    }

    /// Whether a review was requested since the last call, and has something to look at.
    pub(crate) fn take_review(&self) -> bool {
        self.is_review_due.swap(false, Ordering::Relaxed) && self.sizes.lock().replacement_bytes > 0
    }

    /// The first leader epoch of a rebuilt quorum, while its limits are distrusted.
    pub(crate) fn recent_rebuild(&self) -> Option<LeaderEpoch> {
        let (first_epoch, since) = (*self.rebuild.lock())?;
        (since.elapsed() < STALE_LIMITS_TIME).then_some(first_epoch)
    }

    /// Notes that the quorum was rebuilt, and that all earlier records have epochs below `first_epoch`.
    pub(crate) fn note_rebuild(&self, first_epoch: LeaderEpoch) {
        let mut rebuild = self.rebuild.lock();
        if rebuild.is_none_or(|(known, _)| known != first_epoch) {
            *rebuild = Some((first_epoch, Instant::now()));
        }
    }
}

/// Why records that were set aside are deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Expiry {
    Age,
    Size,
    TopicAge,
    TopicSize,
    DeletedTopic,
    LiveRecords,
    Resync,
}

impl Expiry {
    fn explanation(self) -> &'static str {
        match self {
            Self::Age => "log.truncated.retention.ms",
            Self::Size => "log.truncated.retention.bytes",
            Self::TopicAge => "the topic's retention.ms",
            Self::TopicSize => "the topic's retention.bytes",
            Self::DeletedTopic => "the topic was deleted",
            Self::LiveRecords => "live records need the room",
            Self::Resync => "the new copy of a partition needs the room",
        }
    }
}

/// The bytes that have to be freed before records with this cause may stay on a disk.
fn missing_bytes(space: DirectorySpace, cause: SetAsideCause) -> u64 {
    let below_share = (space.total_bytes / FREE_BESIDE_EXPIRED).saturating_sub(space.usable_bytes);

    match cause {
        SetAsideCause::Replacement | SetAsideCause::Retention => {
            space.missing_bytes().max(below_share)
        }
        SetAsideCause::Divergence => space.missing_bytes(),
    }
}

impl HostedDirectory {
    /// The size of the records that are set aside here.
    #[must_use]
    pub fn set_aside_sizes(&self) -> SetAsideSizes {
        *self.set_aside_records().sizes.lock()
    }

    /// The size of all records that are set aside here, in bytes.
    #[must_use]
    pub fn set_aside_bytes(&self) -> u64 {
        self.set_aside_sizes().total_bytes()
    }

    /// Reads the size of the disposable folders from the disk. The last count would include those that an operator has
    /// removed since, whose room is already free. Blocks.
    pub(crate) fn read_disposable_bytes(&self) -> u64 {
        if self.set_aside_sizes().disposable_bytes() == 0 {
            return 0;
        }

        // If a folder is being deleted, a plan counts too little room, which is safe.
        let folders = self.log_directory().set_aside_folders().unwrap_or_default();
        SetAsideSizes::of_folders(&folders).disposable_bytes()
    }

    /// Whether records that are set aside take room that the disk needs.
    pub(crate) fn has_set_aside_in_the_way(&self, space: DirectorySpace) -> bool {
        let sizes = self.set_aside_sizes();
        (sizes.disposable_bytes() > 0 && missing_bytes(space, SetAsideCause::Replacement) > 0)
            || (sizes.divergence_bytes > 0 && missing_bytes(space, SetAsideCause::Divergence) > 0)
    }

    /// Deletes the oldest replaced logs until `missing_bytes` are free, and nothing else that is set aside. Blocks.
    pub(crate) fn delete_replaced(&self, environment: &Environment, missing_bytes: u64) {
        self.delete_set_aside_where(environment, |folder, freed_bytes| {
            (folder.cause == SetAsideCause::Replacement && freed_bytes < missing_bytes)
                .then_some(Expiry::Resync)
        });
    }

    /// Deletes the oldest records that are set aside, until the rest leaves the room that a disk with this `space`
    /// needs. Replaced logs go first, and then the records that had expired. Blocks.
    pub(crate) fn delete_set_aside_for_room(
        &self,
        environment: &Environment,
        space: DirectorySpace,
    ) {
        self.delete_set_aside_where(environment, |folder, freed_bytes| {
            (freed_bytes < missing_bytes(space, folder.cause)).then_some(Expiry::LiveRecords)
        });
    }

    /// Deletes what is set aside in the same order, until the rest is within `retention`. Without a time, none is too
    /// old. Blocks.
    pub(crate) fn delete_set_aside(
        &self,
        environment: &Environment,
        retention: SetAsideRetention,
        now_ms: Option<i64>,
    ) {
        self.delete_set_aside_where(environment, |folder, _| {
            let age_ms =
                now_ms.map(|now_ms| u64::try_from(now_ms - folder.set_aside_at_ms).unwrap_or(0));
            let is_too_old = age_ms
                .zip(retention.time_ms)
                .is_some_and(|(age_ms, limit)| age_ms >= limit);
            let is_too_large = |limit: u64| self.set_aside_bytes() > limit;

            if is_too_old {
                Some(Expiry::Age)
            } else if retention.size_bytes.is_some_and(is_too_large) {
                Some(Expiry::Size)
            } else {
                None
            }
        });
    }

    /// Counts the folders again, because an operator may have removed some, and deletes those for which `judge` has a
    /// reason. It also gets the bytes that have been freed so far. Blocks.
    pub(crate) fn delete_set_aside_where(
        &self,
        environment: &Environment,
        judge: impl Fn(&SetAsideFolder, u64) -> Option<Expiry>,
    ) {
        let _changing = self.set_aside_records().lock();

        let delete = || {
            let folders = self.log_directory().set_aside_folders()?;
            let found = SetAsideSizes::of_folders(&folders);
            *self.set_aside_records().sizes.lock() = found;

            for folder in &folders {
                if let Some(expiry) = judge(folder, found.total_bytes() - self.set_aside_bytes()) {
                    self.delete_folder(environment, folder, expiry)?;
                }
            }

            io::Result::Ok(())
        };

        if let Err(error) = delete() {
            tracing::warn!(directory = %self.path().display(), %error, "cannot delete truncated records");
        }
    }

    fn delete_folder(
        &self,
        environment: &Environment,
        folder: &SetAsideFolder,
        expiry: Expiry,
    ) -> io::Result<()> {
        #[expect(clippy::disallowed_methods, reason = "this is the gate")]
        environment.disk.remove_directory_all(&folder.path)?;

        let size_bytes = folder.segments.size_bytes;
        *self.set_aside_records().sizes.lock().of(folder.cause) -= size_bytes;

        let path = folder.path.display();
        let reason = expiry.explanation();
        if folder.cause == SetAsideCause::Replacement {
            tracing::info!(%path, size_bytes, reason, "deleted a replaced log that was set aside");
        } else {
            tracing::warn!(%path, size_bytes, reason, "deleted truncated records that were set aside");
        }

        Ok(())
    }
}
