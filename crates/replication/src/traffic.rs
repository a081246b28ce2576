//! Counts the records that go through this broker, by topic.

pub(crate) mod rate_limit;
pub(crate) mod traffic_history;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use dohle_model::{TopicId, TopicName};
use parking_lot::Mutex;

/// The counts of a topic. A request counts once for each of its partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum TopicCount {
    /// Bytes appended by producers.
    BytesIn,
    /// Records appended by producers.
    RecordsIn,
    /// Produce requests.
    ProduceRequests,
    /// Produce requests that failed for a reason other than a wrong leader, an unknown topic or a too large batch.
    FailedProduceRequests,
    /// Bytes sent to consumers.
    BytesOut,
    /// Fetch requests of consumers and followers.
    FetchRequests,
    /// Fetch requests that failed unexpectedly.
    FailedFetchRequests,
    /// Bytes fetched from leaders on other brokers.
    ReplicationBytesIn,
    /// Bytes sent to followers on other brokers.
    ReplicationBytesOut,
}

const COUNTS: usize = TopicCount::ReplicationBytesOut as usize + 1;

/// The counts of one topic since this broker first hosted it.
#[derive(Debug)]
pub struct TopicTraffic {
    topic_id: TopicId,
    counts: [AtomicU64; COUNTS],
}

impl TopicTraffic {
    pub(crate) fn new(topic_id: TopicId) -> Self {
        Self {
            topic_id,
            counts: std::array::from_fn(|_| AtomicU64::new(0)),
        }
    }

    pub(crate) fn topic_id(&self) -> TopicId {
        self.topic_id
    }

    /// Adds to a count.
    pub fn add(&self, count: TopicCount, amount: usize) {
        self.counts[count as usize].fetch_add(amount as u64, Ordering::Relaxed);
    }

    fn load(&self) -> TrafficTotals {
        TrafficTotals(std::array::from_fn(|index| {
            self.counts[index].load(Ordering::Relaxed)
        }))
    }
}

/// Counts at one point in time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TrafficTotals([u64; COUNTS]);

impl TrafficTotals {
    /// One of the counts.
    #[must_use]
    pub fn get(&self, count: TopicCount) -> u64 {
        self.0[count as usize]
    }

    fn add(&mut self, other: &Self) {
        for (sum, amount) in self.0.iter_mut().zip(other.0) {
            *sum += amount;
        }
    }
}

/// The counts of all topics.
#[derive(Debug, Default)]
pub(crate) struct Traffic(Mutex<Topics>);

#[derive(Debug, Default)]
struct Topics {
    hosted: BTreeMap<TopicId, (TopicName, Arc<TopicTraffic>)>,
    /// The counts of topics that are no longer hosted, so that the sum over all topics never falls.
    gone: TrafficTotals,
}

impl Traffic {
    /// The counts of a topic, for its partitions to add to.
    pub(crate) fn of(&self, id: TopicId, name: &TopicName) -> Arc<TopicTraffic> {
        let mut topics = self.0.lock();
        let new = || (name.clone(), Arc::new(TopicTraffic::new(id)));
        Arc::clone(&topics.hosted.entry(id).or_insert_with(new).1)
    }

    /// The counts of all hosted topics, and the sum over all topics since the start.
    pub(crate) fn load(&self) -> (BTreeMap<TopicName, TrafficTotals>, TrafficTotals) {
        let mut by_name = BTreeMap::<_, TrafficTotals>::new();
        let sum =
            self.visit(|_, name, counts| by_name.entry(name.clone()).or_default().add(counts));
        (by_name, sum)
    }

    /// Passes the counts of each hosted topic to `visit`, and returns the sum over all topics since the start.
    pub(crate) fn visit(
        &self,
        mut visit: impl FnMut(TopicId, &TopicName, &TrafficTotals),
    ) -> TrafficTotals {
        let mut topics = self.0.lock();
        let Topics { hosted, gone } = &mut *topics;

        // Partitions get their counts under the same lock, so that nothing can add to counts that are removed here.
        hosted.retain(|_, (_, traffic)| {
            let is_hosted = Arc::strong_count(traffic) > 1;
            if !is_hosted {
                gone.add(&traffic.load());
            }
            is_hosted
        });

        let mut sum = *gone;
        for (name, traffic) in hosted.values() {
            let counts = traffic.load();
            sum.add(&counts);
            visit(traffic.topic_id, name, &counts);
        }

        sum
    }
}

#[cfg(test)]
mod tests {
    use dohle_model::Uuid;

    use super::*;

    #[test]
    fn sum_includes_topics_that_are_gone() {
        let traffic = Traffic::default();
        let of = |id, name: &str| traffic.of(TopicId(Uuid([id; 16])), &name.into());
        let kept = of(1, "kept");
        let deleted = of(2, "deleted");
        of(1, "kept").add(TopicCount::BytesIn, 10);
        kept.add(TopicCount::BytesIn, 1);
        deleted.add(TopicCount::BytesIn, 100);

        let bytes_in = || {
            let (topics, sum) = traffic.load();
            let of_topics: Vec<_> = topics
                .values()
                .map(|counts| counts.get(TopicCount::BytesIn))
                .collect();
            (of_topics, sum.get(TopicCount::BytesIn))
        };

        assert_eq!(bytes_in(), (vec![100, 11], 111));
        drop(deleted);
        assert_eq!(bytes_in(), (vec![11], 111));

        of(3, "deleted").add(TopicCount::BytesIn, 5);
        assert_eq!(bytes_in().1, 116);
    }
}
