//! Reconciliation moves a member towards its target assignment. A partition is assigned only after its previous owner
//! has released it.

use std::collections::BTreeMap;

use dohle_model::TopicId;

use crate::modern::epochs::{JOIN_EPOCH, LEAVE_EPOCH};
use crate::modern::partitions::{Partition, Partitions};

/// How far a member is on the way to its target. The numbers are those of the record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MemberState {
    /// The member has the whole target of its epoch.
    Stable = 0,
    /// The member has to release partitions before it gets a new epoch.
    UnrevokedPartitions = 1,
    /// Other members still have partitions of the member's target.
    UnreleasedPartitions = 2,
}

/// The partitions that a member may be reading, each with the epoch in which it was assigned (KIP-1251).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CurrentAssignment {
    pub(crate) epoch: i32,
    /// The epoch that the member still uses if the last response was lost.
    pub(crate) previous_epoch: i32,
    pub(crate) state: MemberState,
    pub(crate) assigned: BTreeMap<Partition, i32>,
    pub(crate) pending_revocation: BTreeMap<Partition, i32>,
}

/// The assignment of a member that has just joined.
pub(crate) static INITIAL_ASSIGNMENT: CurrentAssignment = CurrentAssignment {
    epoch: JOIN_EPOCH,
    previous_epoch: LEAVE_EPOCH,
    state: MemberState::Stable,
    assigned: BTreeMap::new(),
    pending_revocation: BTreeMap::new(),
};

/// The facts that decide the next assignment of a member.
pub(crate) struct ReconciliationInput<'a> {
    pub(crate) target_epoch: i32,
    pub(crate) target: &'a Partitions,
    /// The partitions that the member reports as its own. `None` stands for no change.
    pub(crate) reported: Option<&'a Partitions>,
    /// Whether the member subscribes to a topic. The target may be older than its subscription.
    pub(crate) is_subscribed: &'a dyn Fn(TopicId) -> bool,
    /// Whether no other member has the partition.
    pub(crate) is_free: &'a dyn Fn(&Partition) -> bool,
}

impl ReconciliationInput<'_> {
    fn may_still_read(&self, revoked: &BTreeMap<Partition, i32>) -> bool {
        revoked.keys().any(|partition| {
            self.reported
                .is_none_or(|reported| reported.contains(partition))
        })
    }
}

impl CurrentAssignment {
    /// The assigned partitions, followed by those that are being revoked.
    pub(crate) fn partitions(&self) -> impl Iterator<Item = &Partition> {
        self.assigned.keys().chain(self.pending_revocation.keys())
    }

    /// The epoch since which the member has a partition, or `None` if it does not have it.
    pub(crate) fn since(&self, partition: &Partition) -> Option<i32> {
        self.assigned
            .get(partition)
            .or_else(|| self.pending_revocation.get(partition))
            .copied()
    }

    pub(crate) fn has_reached(&self, target_epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == target_epoch
    }

    /// The assignment after the next step, or `None` if the member cannot or need not move.
    pub(crate) fn reconcile(&self, input: &ReconciliationInput<'_>) -> Option<Self> {
        let is_wanted = |partition: &Partition| (input.is_subscribed)(partition.0);
        let mut next = self.clone();

        // While a revocation is pending, only the partitions of unsubscribed topics are added to it.
        if input.may_still_read(&self.pending_revocation) {
            next.pending_revocation.extend(
                next.assigned
                    .extract_if(.., |partition, _| !is_wanted(partition)),
            );
        } else {
            let stays =
                |partition: &Partition| input.target.contains(partition) && is_wanted(partition);
            next.pending_revocation = next
                .assigned
                .extract_if(.., |partition, _| !stays(partition))
                .collect();
        }

        if input.may_still_read(&next.pending_revocation) {
            next.state = MemberState::UnrevokedPartitions;
        } else {
            next.pending_revocation.clear();
            next.epoch = input.target_epoch;
            next.state = MemberState::Stable;

            let missing = input
                .target
                .iter()
                .filter(|partition| !self.assigned.contains_key(partition));
            for partition in missing.filter(|partition| is_wanted(partition)) {
                if (input.is_free)(partition) {
                    next.assigned.insert(*partition, input.target_epoch);
                } else {
                    next.state = MemberState::UnreleasedPartitions;
                }
            }
        }

        (next != *self).then_some(Self {
            previous_epoch: self.epoch,
            ..next
        })
    }
}
