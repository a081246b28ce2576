//! The partitions of a fetch session that have no news, so that its requests need not visit them.
//!
//! The first change of an idle partition marks it, and its owner visits it again from then on. A session that is no
//! longer used therefore costs each partition one mark. A missed mark would leave a partition stuck, so builds with
//! debug assertions check all idle partitions at every request.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use dohle_model::{BrokerEpoch, BrokerId};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::time::Instant;

use crate::partition::fetch_waiters::{AwaitedEnd, FetchWaiter};
use crate::partition::leading::leader_state::{IdleFollower, LastFetch};
use crate::partition::{Partition, PartitionKey};

/// How long another thread may take from a change to its mark before the mark counts as missed.
const MARK_DELAY_MAX: Duration = Duration::from_secs(5);

/// The idle partitions of one session, each with a value of its owner.
#[derive(Debug)]
pub struct IdlePartitions<T> {
    waiter: Arc<FetchWaiter>,
    follower: Option<IdleFollower>,
    /// The partitions, held weakly: a session that is no longer used must not keep deleted partitions in memory.
    partitions: BTreeMap<PartitionKey, (Weak<Partition>, T)>,
    /// When partitions were first found to have news but no mark.
    unmarked_since: BTreeMap<PartitionKey, Instant>,
}

impl<T> Default for IdlePartitions<T> {
    fn default() -> Self {
        Self::new(None)
    }
}

impl<T> IdlePartitions<T> {
    /// Creates an empty set. `follower` is the broker that fetches the partitions from this one, with its epoch. `None`
    /// for all other sessions.
    #[must_use]
    pub fn new(follower: Option<(BrokerId, Option<BrokerEpoch>)>) -> Self {
        let awaited = if follower.is_some() {
            AwaitedEnd::Log
        } else {
            AwaitedEnd::HighWatermark
        };

        let follower = follower.map(|(id, epoch)| IdleFollower {
            id,
            epoch,
            last_fetch: LastFetch::new(Instant::now()),
        });

        Self {
            waiter: FetchWaiter::with_marks(awaited),
            follower,
            partitions: BTreeMap::new(),
            unmarked_since: BTreeMap::new(),
        }
    }

    /// Whether no partition is idle.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }

    /// The waiter that every mark wakes.
    #[must_use]
    pub fn waiter(&self) -> &Arc<FetchWaiter> {
        &self.waiter
    }

    /// Adds a partition if `is_idle` confirms that it has no news, and returns whether it did. That is asked once the
    /// partition is watched, so no change falls in between. For a follower, it must also be in the ISR.
    pub fn insert(
        &mut self,
        partition: &Arc<Partition>,
        value: T,
        is_idle: impl FnOnce() -> bool,
    ) -> bool {
        partition.watch(&self.waiter);

        let begin_idleness = |follower: &IdleFollower| follower.begin_idleness(partition);
        if !is_idle() || !self.follower.as_ref().is_none_or(begin_idleness) {
            partition.unwatch(&self.waiter);
            return false;
        }

        self.partitions
            .insert(partition.key(), (Arc::downgrade(partition), value));
        true
    }

    /// Removes a partition, if it is idle. Returns its value, and the partition unless that no longer exists.
    pub fn remove(&mut self, key: PartitionKey) -> Option<(T, Option<Arc<Partition>>)> {
        let (partition, value) = self.partitions.remove(&key)?;
        self.unmarked_since.remove(&key);

        let partition = partition.upgrade();
        if let Some(partition) = &partition {
            partition.unwatch(&self.waiter);
            if let Some(follower) = &self.follower {
                follower.end_idleness(partition);
            }
        }

        Some((value, partition))
    }

    /// Removes the next partition that has changed, like [`Self::remove`].
    pub fn take_marked(&mut self) -> Option<(T, Option<Arc<Partition>>)> {
        loop {
            let key = self.waiter.take_mark()?;
            if let Some(marked) = self.remove(key) {
                return Some(marked);
            }
        }
    }

    /// Records that the follower has asked for all idle partitions again, so it is caught up in them. The marked ones,
    /// and those that it no longer asks for, must have been removed.
    pub fn note_fetch(&self) {
        if let Some(follower) = &self.follower {
            follower.last_fetch.set(Instant::now());
        }
    }

    /// With debug assertions, visits all idle partitions with `is_idle`. Does nothing in other builds.
    ///
    /// # Panics
    /// If a partition has news, and has not been marked since an earlier call found that.
    pub fn check(&mut self, is_idle: impl Fn(&Partition, &T) -> bool) {
        if !cfg!(debug_assertions) {
            return;
        }

        let now = Instant::now();
        let is_simulated = Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread;
        let delay_max = if is_simulated {
            Duration::ZERO
        } else {
            MARK_DELAY_MAX
        };

        for (key, (partition, value)) in &self.partitions {
            let Some(partition) = partition.upgrade() else {
                continue;
            };

            let counts_as_caught_up = |follower: &IdleFollower| follower.is_idle_in(&partition);
            // The mark follows when the log is unlocked, or the partitions of a failed directory are closed.
            let is_right = (is_idle(&partition, value)
                && self.follower.as_ref().is_none_or(counts_as_caught_up))
                || partition.log.is_locked()
                || partition.directory().failure().is_some()
                || self.waiter.has_mark(*key);

            if is_right {
                self.unmarked_since.remove(key);
            } else {
                let since = *self.unmarked_since.entry(*key).or_insert(now);
                assert!(
                    now - since <= delay_max,
                    "{} has news, but was not marked",
                    partition.topic_partition()
                );
            }
        }
    }
}

impl<T> Drop for IdlePartitions<T> {
    fn drop(&mut self) {
        while let Some(key) = self.partitions.keys().next().copied() {
            self.remove(key);
        }
    }
}

impl IdleFollower {
    fn begin_idleness(&self, partition: &Partition) -> bool {
        partition.role.leader_mut().is_some_and(|mut leader| {
            leader.begin_idleness(self, partition.reader().log_end_offset())
        })
    }

    fn end_idleness(&self, partition: &Partition) {
        if let Some(mut leader) = partition.role.leader_mut() {
            leader.end_idleness(self);
        }
    }

    fn is_idle_in(&self, partition: &Partition) -> bool {
        partition.role.leader().is_some_and(|leader| {
            leader.idle_in(self.id) == Some(&self.last_fetch) && leader.isr().contains(&self.id)
        })
    }
}
