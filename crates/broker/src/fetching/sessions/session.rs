//! The partitions of one fetch session: their order, what the client knows about them, and which of them are idle.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dohle_replication::{FetchWaiter, IdlePartitions, Partition, PartitionKey};

use super::{FetchTarget, FetchTerms, FetchTopicKey, INITIAL_EPOCH, ReadSummary, next_epoch};

/// A partition of a session.
#[derive(Debug)]
struct CachedPartition {
    target: FetchTarget,
    /// The values in the last response that included the partition.
    high_watermark: i64,
    log_start_offset: i64,
    /// The partition's key among the idle partitions, while it is one of them.
    idle_as: Option<PartitionKey>,
}

impl CachedPartition {
    fn has_news(&self, found: &ReadSummary) -> bool {
        found.has_records
            || found.is_irregular
            || self.high_watermark != found.high_watermark
            || self.log_start_offset != found.log_start_offset
    }

    fn remember(&mut self, found: &ReadSummary) {
        self.high_watermark = if found.is_irregular {
            -1
        } else {
            found.high_watermark
        };
        self.log_start_offset = found.log_start_offset;

        // A follower confirms this high watermark in its next request, which is then no reason to visit the partition.
        let position = &mut self.target.position;
        position.high_watermark = position.high_watermark.max(self.high_watermark);
    }
}

/// A session. Its partitions are visited in the order of their places; those that have just returned records are last.
#[derive(Debug)]
pub(super) struct FetchSession {
    pub(super) id: i32,
    pub(super) by_id: bool,
    /// The expected epoch of the next request.
    pub(super) epoch: i32,
    partitions: BTreeMap<u64, CachedPartition>,
    places: BTreeMap<(FetchTopicKey, i32), u64>,
    next_place: u64,
    /// The places of the partitions that every request visits. All others are idle.
    active: BTreeSet<u64>,
    idle: IdlePartitions<u64>,
    /// The terms under which the idle partitions have no news.
    terms: FetchTerms,
}

impl FetchSession {
    pub(super) fn new(
        id: i32,
        by_id: bool,
        targets: &[FetchTarget],
        found: &[ReadSummary],
    ) -> Self {
        let mut session = Self {
            id,
            by_id,
            epoch: next_epoch(INITIAL_EPOCH),
            partitions: BTreeMap::new(),
            places: BTreeMap::new(),
            next_place: 0,
            active: BTreeSet::new(),
            idle: IdlePartitions::default(),
            terms: FetchTerms::default(),
        };

        for (target, found) in targets.iter().zip(found) {
            let place = session.put(target.clone());
            if let Some(cached) = session.partitions.get_mut(&place) {
                cached.remember(found);
            }
        }

        session
    }

    pub(super) fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }

    pub(super) fn size(&self) -> usize {
        self.partitions.len()
    }

    /// The partitions to visit, with their places.
    pub(super) fn active(&self) -> impl Iterator<Item = (u64, FetchTarget)> {
        self.active
            .iter()
            .map(|place| (*place, self.partitions[place].target.clone()))
    }

    /// The waiter that marks wake. `None` if no partition is idle.
    pub(super) fn marks(&self) -> Option<Arc<FetchWaiter>> {
        (!self.idle.is_empty()).then(|| Arc::clone(self.idle.waiter()))
    }

    /// Applies a request.
    pub(super) fn update(
        &mut self,
        terms: FetchTerms,
        targets: Vec<FetchTarget>,
        forgotten: &[(FetchTopicKey, i32)],
    ) {
        if terms != self.terms {
            self.idle = IdlePartitions::new(terms.follower);
            for cached in self.partitions.values_mut() {
                cached.idle_as = None;
            }
            self.active.extend(self.partitions.keys());
        }

        // Equal terms are replaced, too, because only clones of the same ACLs are quick to compare.
        self.terms = terms;

        for target in targets {
            self.put(target);
        }

        for key in forgotten {
            if let Some(place) = self.places.remove(key) {
                self.active.remove(&place);

                let removed = self.partitions.remove(&place);
                if let Some(key) = removed.and_then(|cached| cached.idle_as) {
                    self.idle.remove(key);
                }
            }
        }

        // The request visits the partitions that were marked since the last one.
        while self.take_marked().is_some() {}
        self.idle.note_fetch();
    }

    /// Adds a partition at the end, or updates the position of an existing one.
    fn put(&mut self, target: FetchTarget) -> u64 {
        let key = (target.topic.clone(), target.partition);
        if let Some(place) = self.places.get(&key).copied() {
            if let Some(cached) = self.partitions.get_mut(&place)
                && cached.target.position != target.position
            {
                cached.target.position = target.position;
                if let Some(key) = cached.idle_as.take() {
                    self.idle.remove(key);
                    self.active.insert(place);
                }
            }

            return place;
        }

        self.push(CachedPartition {
            target,
            high_watermark: -1,
            log_start_offset: -1,
            idle_as: None,
        })
    }

    fn push(&mut self, cached: CachedPartition) -> u64 {
        let place = self.next_place;
        self.next_place += 1;

        self.places.insert(
            (cached.target.topic.clone(), cached.target.partition),
            place,
        );
        self.partitions.insert(place, cached);
        self.active.insert(place);

        place
    }

    /// Makes the next marked partition active. Returns its place and its target, and the partition unless it is gone.
    pub(super) fn take_marked(&mut self) -> Option<(u64, &FetchTarget, Option<Arc<Partition>>)> {
        let (place, partition) = self.idle.take_marked()?;
        let cached = self
            .partitions
            .get_mut(&place)
            .expect("an idle partition keeps its place");
        cached.idle_as = None;
        self.active.insert(place);

        Some((place, &cached.target, partition))
    }

    /// Returns whether to include the partition at `place` in the response, and remembers its state.
    pub(super) fn must_respond(&mut self, place: u64, found: &ReadSummary) -> bool {
        let Some(cached) = self.partitions.get_mut(&place) else {
            return false;
        };

        let has_news = cached.has_news(found);
        cached.remember(found);

        // A partition with records moves to the end of the order.
        if found.has_records
            && let Some(cached) = self.partitions.remove(&place)
        {
            self.active.remove(&place);
            self.push(cached);
        }

        has_news
    }

    /// Makes the active partitions at these places idle, if `visit` finds no news in them.
    pub(super) fn note_idle<'a>(
        &mut self,
        candidates: impl Iterator<Item = (u64, &'a Arc<Partition>)>,
        visit: impl Fn(&Partition, &FetchTarget) -> Option<ReadSummary>,
    ) {
        let is_idle = |partition: &Partition, cached: &CachedPartition| {
            visit(partition, &cached.target).is_some_and(|found| !cached.has_news(&found))
        };

        self.idle
            .check(|partition, place| is_idle(partition, &self.partitions[place]));

        for (place, partition) in candidates {
            if let Some(cached) = self.partitions.get_mut(&place)
                && self
                    .idle
                    .insert(partition, place, || is_idle(partition, cached))
            {
                cached.idle_as = Some(partition.key());
                self.active.remove(&place);
            }
        }
    }
}
