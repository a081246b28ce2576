//! The steps of one member towards its target. A partition is assigned only after its previous owner has released it.

use std::collections::BTreeMap;

use dohle_model::Uuid;

use super::partitions::{Partition, Partitions};

/// The epoch with which a member joins.
pub(crate) const JOINING: i32 = 0;
/// The epoch with which a member leaves.
pub(crate) const LEAVING: i32 = -1;
/// The epoch of a static member that has stopped, and keeps its partitions until it returns or its session expires.
pub(crate) const ABSENT: i32 = -2;

/// How far a member is on the way to its target. The numbers are those of the record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    /// It has the whole target of its epoch.
    Stable = 0,
    /// It has to release partitions before it gets a new epoch.
    Revoking = 1,
    /// Other members still have partitions of its target.
    Awaiting = 2,
}

/// The partitions that a member may be reading, each with the epoch in which it was assigned (KIP-1251).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Holding {
    pub(crate) epoch: i32,
    /// The epoch that the member still uses if the last response was lost.
    pub(crate) previous_epoch: i32,
    pub(crate) progress: Progress,
    pub(crate) assigned: BTreeMap<Partition, i32>,
    pub(crate) revoking: BTreeMap<Partition, i32>,
}

/// The holding of a member that has just joined.
pub(crate) static NEWCOMER: Holding = Holding {
    epoch: JOINING,
    previous_epoch: LEAVING,
    progress: Progress::Stable,
    assigned: BTreeMap::new(),
    revoking: BTreeMap::new(),
};

/// The circumstances of a step.
pub(crate) struct Course<'a> {
    pub(crate) target_epoch: i32,
    pub(crate) target: &'a Partitions,
    /// The partitions that the member reports as its own. `None` stands for no change.
    pub(crate) reported: Option<&'a Partitions>,
    /// The target may be older than the member's subscription.
    pub(crate) is_subscribed: &'a dyn Fn(Uuid) -> bool,
    /// Whether no other member has the partition.
    pub(crate) is_free: &'a dyn Fn(&Partition) -> bool,
}

impl Course<'_> {
    fn may_still_read(&self, revoked: &BTreeMap<Partition, i32>) -> bool {
        revoked.keys().any(|partition| self.reported.is_none_or(|reported| reported.contains(partition)))
    }
}

impl Holding {
    /// The assigned partitions, followed by those that are being revoked.
    pub(crate) fn partitions(&self) -> impl Iterator<Item = &Partition> {
        self.assigned.keys().chain(self.revoking.keys())
    }

    /// The epoch since which the member has a partition, or `None` if it does not have it.
    pub(crate) fn since(&self, partition: &Partition) -> Option<i32> {
        self.assigned.get(partition).or_else(|| self.revoking.get(partition)).copied()
    }

    pub(crate) fn has_reached(&self, target_epoch: i32) -> bool {
        self.progress == Progress::Stable && self.epoch == target_epoch
    }

    /// The holding after the next step, or `None` if the member cannot or need not move.
    pub(crate) fn step(&self, course: &Course<'_>) -> Option<Self> {
        let is_wanted = |partition: &Partition| (course.is_subscribed)(partition.0);
        let mut next = self.clone();
        if course.may_still_read(&self.revoking) {
            next.revoking.extend(next.assigned.extract_if(.., |partition, _| !is_wanted(partition)));
        } else {
            let stays = |partition: &Partition| course.target.contains(partition) && is_wanted(partition);
            next.revoking = next.assigned.extract_if(.., |partition, _| !stays(partition)).collect();
        }
        if course.may_still_read(&next.revoking) {
            next.progress = Progress::Revoking;
        } else {
            next.revoking.clear();
            (next.epoch, next.progress) = (course.target_epoch, Progress::Stable);
            let missing = course.target.iter().filter(|partition| !self.assigned.contains_key(partition));
            for partition in missing.filter(|partition| is_wanted(partition)) {
                if (course.is_free)(partition) {
                    next.assigned.insert(*partition, course.target_epoch);
                } else {
                    next.progress = Progress::Awaiting;
                }
            }
        }
        (next != *self).then_some(Self { previous_epoch: self.epoch, ..next })
    }
}
