//! Copies a partition anew for a follower that may have missed tombstones or transaction markers.
//!
//! The follower fetches from the start of the leader's log into a second log, so that the leader sees an ordinary follower that is far
//! behind. The old log stays unchanged until the copy has all committed records, and is what an unclean election finds. A resync
//! belongs to one leader epoch and is not stored: the old log ends before the gap, and meets it again after a restart.

mod progress;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use dohle_log::{FollowError, PartitionLog, ReplacementFolder, batch_headers};
use dohle_model::{LeaderEpoch, Offset};
use dohle_seams::{RandomnessExt, reserve_bytes};
use parking_lot::Mutex;

pub(crate) use self::progress::{DeleteRetention, FetchRound, GapLease};
use self::progress::{Outcome, ResyncProgress};
use crate::following::{FetchedRecords, FollowingError, halfway};
use crate::partition::{Partition, Role};

/// A running resync.
#[derive(Debug)]
pub(crate) struct Resync {
    /// Never locked while a disk is used.
    pub(crate) progress: Mutex<ResyncProgress>,
    /// Only used under [`Partition::flushing`], which keeps the partition's folder in its place.
    files: Mutex<ResyncFiles>,
}

#[derive(Debug, Default)]
struct ResyncFiles {
    copy: Option<(ReplacementFolder, PartitionLog)>,
    has_reported_no_room: bool,
}

impl Partition {
    /// Whether this follower is copying the partition anew.
    pub(crate) fn is_resyncing(&self) -> bool {
        self.role.read().follower().is_some_and(|follower| follower.resync.is_some())
    }

    /// Makes this follower copy its leader's log anew, from `start` on.
    pub(crate) fn begin_resync(&self, log: &mut PartitionLog, start: Offset, reason: &str) {
        let (topic_partition, log_end_offset) = (self.topic_partition(), self.reader().log_end_offset().0);
        tracing::info!(%topic_partition, log_end_offset, reason, "copying a compacted partition anew from its leader");
        log.forget_compaction();
        if let Role::Follower(follower) = &mut *self.role.write() {
            let progress = Mutex::new(ResyncProgress::new(start));
            follower.resync = Some(Arc::new(Resync { progress, files: Mutex::default() }));
        }
    }

    /// Gives up the resync of a leader epoch, if there is one. The follower goes on from the end of its old log.
    pub(crate) fn cancel_resync(&self, leader_epoch: LeaderEpoch) {
        let cancelled = match &mut *self.role.write() {
            Role::Follower(follower) if follower.followed.leader_epoch == leader_epoch => follower.resync.take(),
            _ => None,
        };
        if let Some(cancelled) = cancelled {
            self.remove_copy_in_background(cancelled);
        }
    }

    /// Removes the files of a resync that has been given up.
    pub(crate) fn remove_copy_in_background(&self, resync: Arc<Resync>) {
        let Some(this) = self.this.upgrade().filter(|this| !this.is_closed()) else { return };
        self.directory().pools().deletions.spawn(Box::new(move || {
            let _flushing = this.flushing.lock();
            // A later resync uses the same folder, and clears it itself.
            if let Some((folder, _)) = resync.files.lock().copy.take()
                && !this.is_resyncing()
                && !this.is_closed()
                && let Err(error) = folder.remove()
            {
                let topic_partition = this.topic_partition();
                tracing::warn!(%topic_partition, %error, "cannot remove an incomplete copy before the next start");
            }
        }));
    }

    /// Applies a response to a fetch of the resync. Blocks.
    pub(crate) fn continue_resync(&self, fetched: &FetchedRecords) -> Result<(), FollowingError> {
        let _flushing = self.flushing.lock();
        let now_ms = self.environment.clock.now_ms();
        let folder = self.as_follower(fetched.leader_epoch, |log| {
            // DeleteRecords waits for all live replicas.
            log.raise_log_start_offset(fetched.bounds.log_start_offset)?;
            self.high_watermark.fetch_max(self.reader().log_start_offset().0, Ordering::SeqCst);
            Ok(log.replacement_folder(self.topic_id(), now_ms))
        })?;
        let current = self.role.read().follower().and_then(|it| Some((it.followed, it.resync.clone()?)));
        let (followed, resync) = current.ok_or(FollowingError::Overtaken)?;
        let mut progress = *resync.progress.lock();
        let has_later_epoch = followed.leader_epoch > fetched.leader_epoch
            || batch_headers(&fetched.records).any(|header| header.partition_leader_epoch > fetched.leader_epoch.0);
        if has_later_epoch || progress.fetch_offset() != fetched.offset {
            return Err(FollowingError::Overtaken);
        }
        let mut files = resync.files.lock();
        let stored = self.store_in_copy(&mut files, &folder, fetched, progress.is_copying());
        let required_end = fetched.bounds.high_watermark.max(self.reader().log_end_offset());
        let outcome = stored.map(|()| progress.advance(&fetched.records, self.round(followed, fetched), required_end));
        let result = match outcome {
            Ok(Outcome::Incomplete) => {
                *resync.progress.lock() = progress;
                return Ok(());
            }
            Ok(Outcome::Complete) => {
                let (_, copy) = files.copy.take().expect("the records were stored");
                self.complete_resync(copy, fetched, progress.lease())
            }
            Ok(Outcome::Outdated) => {
                tracing::warn!(
                    topic_partition = %self.topic_partition(),
                    "the leader has compacted the partition while it was copied; beginning again. If this repeats, raise \
                     delete.retention.ms or the replication throttle"
                );
                Ok(())
            }
            Err(error) => Err(error),
        };
        // Unless the copy has replaced the log, the next fetch begins another one.
        *resync.progress.lock() = ResyncProgress::new(fetched.bounds.log_start_offset);
        files.copy = None;
        let result = result.and(folder.remove().map_err(FollowingError::from));
        if let Err(FollowingError::Append(FollowError::Storage(error))) = &result {
            self.fail(error);
        }
        result
    }

    /// Creates the copy if necessary, and appends the records to it if they are new.
    fn store_in_copy(
        &self,
        files: &mut ResyncFiles,
        folder: &ReplacementFolder,
        fetched: &FetchedRecords,
        are_new: bool,
    ) -> Result<(), FollowingError> {
        self.check_room_for_copy(files)?;
        let (known, copy) = match &mut files.copy {
            Some(copy) => copy,
            none => {
                self.directory().forget_cleaned_end(self.topic_partition())?;
                none.insert((folder.clone(), folder.create(fetched.offset)?))
            }
        };
        if !known.is_same(folder) {
            return Err(FollowingError::Overtaken);
        }
        let operation = self.directory().operation();
        if are_new {
            self.append_fetched(copy, fetched, self.environment.clock.now_ms())?;
        }
        if copy.take_rolled() {
            let flushed = copy.flush_work().run_reporting(|| operation.advance())?;
            copy.on_flushed(flushed);
        }
        Ok(())
    }

    /// Checks that the rest of the copy leaves room for producers, if it becomes as large as the old log. Where several copies compete
    /// for a disk, those with the largest rest thus give way.
    fn check_room_for_copy(&self, files: &mut ResyncFiles) -> Result<(), FollowingError> {
        let copied_bytes = files.copy.as_ref().map_or(0, |(_, copy)| copy.reader().size_bytes());
        let space = self.environment.disk.space(self.directory().path())?;
        let rest_bytes = self.reader().size_bytes().saturating_sub(copied_bytes);
        let needed_bytes = rest_bytes + reserve_bytes(space.total_bytes) * 3 / 2;
        if space.usable_bytes >= needed_bytes {
            return Ok(());
        }
        let error = FollowingError::NoRoomForResync { missing_bytes: needed_bytes - space.usable_bytes };
        if !std::mem::replace(&mut files.has_reported_no_room, true) {
            let (topic_partition, directory) = (self.topic_partition(), self.directory().path().display());
            tracing::warn!(%topic_partition, %directory, %error, "a replica stays out of sync until its disk has room");
        }
        Err(error)
    }

    /// Replaces the log with its complete copy.
    fn complete_resync(
        &self,
        mut copy: PartitionLog,
        fetched: &FetchedRecords,
        lease: GapLease,
    ) -> Result<(), FollowingError> {
        let (directory, topic_partition) = (self.directory(), self.topic_partition());
        let operation = directory.operation();
        copy.raise_log_start_offset(fetched.bounds.log_start_offset)?;
        copy.close_reporting(|| operation.advance())?;
        let unique = hex::encode(self.environment.randomness.uuid().0);
        let old_folder = self.as_follower(fetched.leader_epoch, |log| {
            // If the process ends between the two renamings, no start deletes a folder with this suffix.
            let old_folder = directory.log_directory().set_aside(topic_partition, &unique, "stray")?;
            log.replace_with(copy, &old_folder, self.topic_id(), self.environment.clock.now_ms()).map_err(halfway)?;
            directory.log_directory().sync_names().map_err(halfway)?;
            self.flushes.on_truncated(Offset(0));
            let high_watermark = fetched.bounds.high_watermark.min(self.reader().log_end_offset());
            self.high_watermark.fetch_max(high_watermark.0, Ordering::SeqCst);
            if let Role::Follower(follower) = &mut *self.role.write() {
                (follower.resync, follower.lease) = (None, lease);
            }
            Ok(old_folder)
        })?;
        directory.high_watermark_moved();
        let (size_bytes, log_end_offset) = (self.reader().size_bytes(), self.reader().log_end_offset().0);
        tracing::info!(%topic_partition, size_bytes, log_end_offset, "replaced a log with its new copy");
        let disk = Arc::clone(&self.environment.disk);
        // With this name, the next start deletes what is left of it.
        let deleted = old_folder.with_extension(format!("{unique}-delete"));
        let old_folder = disk.rename(&old_folder, &deleted).map_or(old_folder, |()| deleted);
        directory.pools().deletions.spawn(Box::new(move || {
            if let Err(error) = disk.remove_directory_all(&old_folder) {
                tracing::warn!(path = %old_folder.display(), %error, "cannot delete a log that was replaced");
            }
        }));
        Ok(())
    }
}
