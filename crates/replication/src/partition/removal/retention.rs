//! When a replica applies the retention of its topic, and by which limits and which time.

use std::sync::atomic::Ordering;

use dohle_log::{AgeCheck, Expiry};

use crate::partition::Partition;
use crate::partition::removal::Removal;

impl Partition {
    /// Applies the topic's retention. Blocks.
    pub(crate) fn apply_retention(&self) {
        // An error has been logged, and the next check tries again unless the partition is offline.
        if self.reader().has_remote_records() {
            // A broker that no longer has a bucket has no other task that would do this.
            let _ = self.remove_records(|| Some(Removal::RemoteStorageDisabled));
        }

        if decides_expiry(self) {
            check_ages(self);
        }

        let _ = self.remove_records(|| Some(Removal::Retention));
    }

    /// Like [`ReplicaManager::expiry_time_ms`](crate::ReplicaManager::expiry_time_ms), for the records of this
    /// partition. Also `None` while the partition has other replicas, and no other broker has run since the start of
    /// this one.
    #[must_use]
    pub fn expiry_time_ms(&self) -> Option<i64> {
        let clocks = &self.shared.clocks;
        if clocks.awaits_others() && !self.is_sole_replica.load(Ordering::Relaxed) {
            return None;
        }

        clocks.expiry_time_ms()
    }

    /// Whether this log has records from before a rebuild, and the operator may not have checked its limits yet.
    pub fn may_have_stale_limits(&self) -> bool {
        let Some(first_epoch) = self.directory().set_aside_records().recent_rebuild() else {
            return false;
        };

        let oldest_epoch = self
            .reader()
            .leader_epoch_at(self.reader().log_start_offset());
        oldest_epoch.is_none_or(|epoch| epoch < first_epoch)
    }

    /// Notes whether the partition has no other replica.
    pub(crate) fn set_sole_replica(&self, is_sole_replica: bool) {
        self.is_sole_replica
            .store(is_sole_replica, Ordering::Relaxed);
    }
}

/// Runs [`Partition::apply_retention`] on a thread of the log directory.
pub(in crate::partition) fn apply_in_background(partition: &Partition) {
    if let Some(this) = partition.this.upgrade() {
        partition
            .directory()
            .pools()
            .upkeep
            .spawn(Box::new(move || this.apply_retention()));
    }
}

/// Whether a replica applies the topic's limits. Only the leader does, so that no clock or setting of a follower
/// counts. A sole replica need not wait for its election, which a full disk may prevent.
pub(super) fn decides_expiry(partition: &Partition) -> bool {
    partition.is_sole_replica.load(Ordering::Relaxed) || partition.leader_epoch().is_some()
}

/// The limits of the topic that apply now.
pub(super) fn expiry(partition: &Partition) -> Expiry {
    partition
        .expiry_time_ms()
        .map_or(Expiry::BySize, |now_ms| Expiry::BySizeAndAge { now_ms })
}

/// Verifies the age of the segments that seem to have expired, and has one checked that cannot be read. Blocks.
fn check_ages(partition: &Partition) {
    let expiry = expiry(partition);
    let check = partition
        .with_open_log(|log| log.age_check(expiry))
        .flatten();

    if let Some(offset) = check.and_then(AgeCheck::run) {
        partition.suspect_damage(offset);
    }
}
