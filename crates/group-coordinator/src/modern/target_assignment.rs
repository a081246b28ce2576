//! The assignment that the members of a group move towards, and the interval between two of them.

use std::sync::Arc;
use std::time::Duration;

use dohle_model::{PartitionIndex, TopicId};
use rpds::RedBlackTreeMapSync as Map;

use super::epochs::AssignmentEpoch;
use super::partitions::Partitions;
use crate::footprint::member_entry_bytes;

/// The target of each member, an `A`. Clones share their memory.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct TargetAssignment<A> {
    pub(crate) epoch: AssignmentEpoch,
    members: Map<Arc<str>, Arc<A>>,
}

impl<A> TargetAssignment<A> {
    /// The target of a group without records.
    pub(crate) fn new() -> Self {
        Self {
            epoch: AssignmentEpoch::INITIAL,
            members: Map::default(),
        }
    }

    /// The target of a member, or `None` if it has joined since the targets were computed.
    pub(crate) fn of(&self, member_id: &str) -> Option<&A> {
        self.members.get(member_id).map(|target| &**target)
    }

    pub(crate) fn member_ids(&self) -> impl Iterator<Item = &Arc<str>> {
        self.members.keys()
    }

    pub(crate) fn targets(&self) -> impl Iterator<Item = &A> {
        self.members.values().map(|target| &**target)
    }

    /// Sets or removes the target of a member.
    pub(crate) fn set(&mut self, member_id: &Arc<str>, target: Option<&Arc<A>>) {
        match target {
            Some(target) => self
                .members
                .insert_mut(Arc::clone(member_id), Arc::clone(target)),
            None => {
                self.members.remove_mut(member_id);
            }
        }
    }

    /// The rest of the `interval` that must pass before the next target is computed (KIP-1263).
    pub(crate) fn remaining(&self, interval: Duration, now_ms: i64) -> Duration {
        // A clock that was set back must not delay the target.
        let age_ms = now_ms.saturating_sub(self.epoch.timestamp_ms);
        interval.saturating_sub(u64::try_from(age_ms).map_or(Duration::MAX, Duration::from_millis))
    }

    /// An estimate of the memory of all targets, in bytes. `target_bytes` returns the heap memory of one of them.
    pub(crate) fn memory_bytes(&self, target_bytes: impl Fn(&A) -> usize) -> usize {
        self.members
            .iter()
            .map(|(id, target)| member_entry_bytes::<A>(id) + target_bytes(target))
            .sum()
    }
}

impl TargetAssignment<Partitions> {
    /// One more than the highest index of a topic's partitions that a member has, or 0 if none has any.
    pub(crate) fn partition_count(&self, topic: TopicId) -> i32 {
        let all = (topic, PartitionIndex(0))..=(topic, PartitionIndex(i32::MAX));
        let highest = self
            .members
            .values()
            .filter_map(|target| target.range(all.clone()).next_back());
        highest
            .map(|(_, index)| index.0.saturating_add(1))
            .max()
            .unwrap_or(0)
    }
}
