//! What has happened to brokers and partitions, found by comparing images. Controllers that are not active keep it,
//! too, so that a successor knows how long a broker has been away, and what has been moved. After a restart, all times
//! start again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use dohle_metadata::dohle_state::BalanceRun;
use dohle_metadata::{Image, PartitionImage};
use dohle_model::{BrokerEpoch, BrokerId, PartitionIndex};

use super::journal::Journal;
use super::{PartitionKey, heads_for, is_open, target_of};
use crate::partition_reassignments::is_in_progress;

/// Who has moved a partition. Only the active controller knows. The others assume the balancer while it has a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mover {
    Balancer,
    User,
}

/// What has changed between two images.
#[derive(Debug, Default)]
pub(super) struct ClusterChanges {
    /// Whether a broker has joined, left, restarted, or has been cordoned or uncordoned.
    pub(super) of_brokers: bool,
    /// The partitions that a user has reassigned.
    pub(super) reassigned: Vec<PartitionKey>,
}

/// The history up to the latest image.
#[derive(Debug, Default)]
pub(super) struct History {
    image: Option<Arc<Image>>,
    /// The active brokers, and whether each takes replicas.
    active: BTreeMap<BrokerId, (BrokerEpoch, bool)>,
    /// The empty brokers that have been new already, or that a user has emptied.
    known_empty: BTreeSet<BrokerId>,
    /// The brokers that have replicas.
    hosts: BTreeSet<BrokerId>,
    /// The brokers that were empty, and for which nothing has been planned yet. Some may not be active.
    new_brokers: BTreeSet<BrokerId>,
    /// The brokers with replicas that are not active, and since when.
    pub(super) away_since: BTreeMap<BrokerId, Duration>,
    /// The last move of each partition, within the cooldown. A user who drains or rebalances has not chosen the new
    /// replicas, so those moves count as the balancer's.
    pub(super) moved: BTreeMap<PartitionKey, (Mover, Duration)>,
    /// The reassignments of users that are in progress.
    pub(super) foreign_moves: Vec<PartitionKey>,
    /// The time since which each move in progress has had its target, no matter who started it.
    moving_since: BTreeMap<PartitionKey, Duration>,
    journal: Journal,
    /// Whether the balancer had a run.
    pub(super) had_run: bool,
}

impl History {
    /// Whether a new broker waits for its plan.
    pub(super) fn has_new_broker(&self) -> bool {
        self.new_brokers
            .iter()
            .any(|id| self.active.contains_key(id))
    }

    /// The brokers with replicas that have been away for at least `limit`.
    pub(super) fn away_for(&self, limit: Duration, now: Duration) -> BTreeSet<BrokerId> {
        self.away_since
            .iter()
            .filter(|(_, since)| now >= **since + limit)
            .map(|(id, _)| *id)
            .collect()
    }

    /// Whether the move of a partition has been in progress for at least `limit`.
    pub(super) fn has_moved_for(&self, key: PartitionKey, limit: Duration, now: Duration) -> bool {
        self.moving_since
            .get(&key)
            .is_some_and(|since| now >= *since + limit)
    }

    /// Notes that a plan has included all brokers that are active.
    pub(super) fn forget_new_brokers(&mut self) {
        self.new_brokers.retain(|id| !self.active.contains_key(id));
    }

    /// Advances to an image. `mover` says who has given a partition its new replicas.
    pub(super) fn observe(
        &mut self,
        image: &Arc<Image>,
        run: &BalanceRun,
        mover: &dyn Fn(PartitionKey, &PartitionImage) -> Mover,
        now: Duration,
    ) -> ClusterChanges {
        let before = self.image.replace(Arc::clone(image));
        if before
            .as_ref()
            .is_some_and(|before| before.metadata_offset() == image.metadata_offset())
        {
            return ClusterChanges::default();
        }

        let mut changes = ClusterChanges::default();
        self.foreign_moves.clear();
        self.journal.observe(image, now);

        let mut moving_since = std::mem::take(&mut self.moving_since);
        for topic in image.topics() {
            // By name, because the next topic is then close in memory.
            let earlier = before
                .as_ref()
                .and_then(|before| before.topic(&topic.name))
                .filter(|it| it.id == topic.id);

            let keys = (topic.id, PartitionIndex(0))..=(topic.id, PartitionIndex(i32::MAX));
            if earlier.is_some_and(|earlier| Arc::ptr_eq(earlier, topic))
                && moving_since.range(keys).next().is_none()
            {
                continue;
            }

            let earlier = earlier.filter(|earlier| !Arc::ptr_eq(earlier, topic));
            for (index, partition) in topic.partitions() {
                let key = (topic.id, index);

                let is_own = || {
                    run.moves
                        .get(&key)
                        .is_some_and(|own| heads_for(partition, &own.to))
                };
                if is_in_progress(partition) && !is_own() {
                    self.foreign_moves.push(key);
                }

                if let Some(earlier) = earlier.and_then(|earlier| earlier.partition(index))
                    && !target_of(earlier).eq(target_of(partition))
                {
                    let mover = mover(key, partition);
                    let is_cordoned =
                        |id: BrokerId| image.broker(id).is_some_and(|broker| broker.is_cordoned());
                    let is_drained = target_of(earlier)
                        .any(|id| is_cordoned(id) && target_of(partition).all(|it| it != id));
                    let is_planned =
                        is_drained || self.journal.explains(topic, index, partition, now);

                    self.moved
                        .insert(key, (if is_planned { Mover::Balancer } else { mover }, now));
                    if mover == Mover::User {
                        changes.reassigned.push(key);
                    }
                    moving_since.remove(&key);
                }

                if is_in_progress(partition) {
                    self.moving_since
                        .insert(key, moving_since.get(&key).copied().unwrap_or(now));
                }
            }
        }

        self.had_run = run.is_under_way();

        // A topic may be created on a new broker before it has been seen empty.
        if !self.hosts.is_empty()
            && let Some(before) = before
        {
            let ids = image.brokers().map(|broker| broker.id);
            self.new_brokers
                .extend(ids.filter(|id| before.broker(*id).is_none() && !self.hosts.contains(id)));
        }

        let hosts = image.partition_counts().replicas.keys().copied().collect();
        changes.of_brokers = self.observe_brokers(image, hosts, now);
        changes
    }

    /// Notes which brokers are away, new or meant to be empty. Returns whether the active brokers have changed.
    fn observe_brokers(&mut self, image: &Image, hosts: BTreeSet<BrokerId>, now: Duration) -> bool {
        let away = hosts.iter().filter(|id| !image.is_active(**id));
        self.away_since = away
            .map(|id| (*id, self.away_since.get(id).copied().unwrap_or(now)))
            .collect();

        // A broker that loses its last replica while it could take more is meant to be empty.
        self.known_empty.extend(self.hosts.difference(&hosts));
        self.known_empty
            .retain(|id| is_open(image, *id) && !hosts.contains(id));
        self.new_brokers.retain(|id| {
            image
                .broker(*id)
                .is_some_and(|broker| !broker.is_cordoned())
        });

        let empty = image
            .brokers()
            .filter(|broker| is_open(image, broker.id) && !hosts.contains(&broker.id));
        for broker in empty {
            // The first brokers of a cluster get their replicas as topics are created.
            if self.known_empty.insert(broker.id) && !hosts.is_empty() {
                self.new_brokers.insert(broker.id);
            }
        }

        self.hosts = hosts;

        let active = image.brokers().filter(|broker| broker.is_active());
        let active = active
            .map(|broker| (broker.id, (broker.epoch, !broker.is_cordoned())))
            .collect();

        std::mem::replace(&mut self.active, active) != self.active
    }
}

#[cfg(test)]
mod tests {
    use dohle_model::{TopicId, Uuid};
    use dohle_protocol::records::metadata::{PartitionRecord, TopicRecord};

    use super::*;

    #[test]
    fn move_stays_known_while_its_topic_does_not_change() {
        let topic_id = Uuid([1; 16]);
        let moving = PartitionRecord {
            topic_id,
            partition_id: 0,
            replicas: vec![1, 2],
            isr: vec![1],
            leader: 1,
            adding_replicas: vec![2],
            ..Default::default()
        };

        let records = [
            TopicRecord {
                name: "t".to_owned(),
                topic_id,
            }
            .into(),
            moving.into(),
        ];

        let image = Image::from_records(0, &records).unwrap();
        let mut history = History::default();
        for second in 0..3_u8 {
            let image = Arc::new(image.at(second.into()));
            let now = Duration::from_secs(second.into());
            history.observe(&image, &BalanceRun::default(), &|_, _| Mover::User, now);

            let key = (TopicId(topic_id), PartitionIndex(0));
            assert_eq!(history.foreign_moves, [key]);
            assert!(history.has_moved_for(key, now, now));
        }
    }
}
