//! Remembers earlier values of the traffic's counters, so that rates are known even if they are never scraped.

use std::collections::VecDeque;
use std::time::Duration;

use dohle_model::{TopicId, TopicName};
use tokio::time::Instant;

use crate::traffic::{TopicCount, Traffic, TrafficTotals};

/// How far back the samples of the whole broker go.
const HISTORY: Duration = Duration::from_secs(3600);
/// How often the counters of each topic are noted. Its rate covers one to two of these periods.
const TOPIC_PERIOD: Duration = Duration::from_secs(30);

/// What producers have appended, and what was sent to consumers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClientTraffic {
    /// See [`TopicCount::BytesIn`].
    pub bytes_in: u64,
    /// See [`TopicCount::BytesOut`].
    pub bytes_out: u64,
    /// See [`TopicCount::RecordsIn`].
    pub records_in: u64,
}

impl ClientTraffic {
    fn of(totals: &TrafficTotals) -> Self {
        Self {
            bytes_in: totals.get(TopicCount::BytesIn),
            bytes_out: totals.get(TopicCount::BytesOut),
            records_in: totals.get(TopicCount::RecordsIn),
        }
    }

    /// The traffic since `earlier`. The counters of a topic start again if it leaves this broker and returns, so they
    /// may be lower than before.
    fn since(self, earlier: Self) -> Self {
        Self {
            bytes_in: self.bytes_in.saturating_sub(earlier.bytes_in),
            bytes_out: self.bytes_out.saturating_sub(earlier.bytes_out),
            records_in: self.records_in.saturating_sub(earlier.records_in),
        }
    }
}

/// The counters of the topics at one point in time.
#[derive(Debug)]
struct TopicSample {
    at: Instant,
    /// The counters, ordered by id, and without the topics that never had traffic.
    topics: Vec<(TopicId, ClientTraffic)>,
}

/// The earlier values of the counters. The values of the whole broker take up to 20 KB.
#[derive(Debug)]
pub(crate) struct TrafficHistory {
    /// The sums over all topics, the oldest first.
    sums: VecDeque<(Instant, ClientTraffic)>,
    older: TopicSample,
    newer: TopicSample,
}

impl TrafficHistory {
    /// Creates a history in which all counters are 0 at `start`.
    pub(crate) fn new(start: Instant) -> Self {
        let empty = || TopicSample {
            at: start,
            topics: Vec::new(),
        };

        Self {
            sums: VecDeque::from([(start, ClientTraffic::default())]),
            older: empty(),
            newer: empty(),
        }
    }

    /// Takes a sample, and forgets those that are no longer needed.
    pub(crate) fn note(&mut self, now: Instant, traffic: &Traffic) {
        let mut topics = (now.duration_since(self.newer.at) >= TOPIC_PERIOD).then(Vec::new);
        let sum = traffic.visit(|id, _, totals| {
            let counts = ClientTraffic::of(totals);
            if let Some(topics) = &mut topics
                && counts != ClientTraffic::default()
            {
                topics.push((id, counts));
            }
        });

        if let Some(topics) = topics {
            self.older = std::mem::replace(&mut self.newer, TopicSample { at: now, topics });
        }

        let is_old = |(at, _): &(Instant, ClientTraffic)| now.duration_since(*at) >= HISTORY;
        while self.sums.get(1).is_some_and(is_old) {
            self.sums.pop_front();
        }

        self.sums.push_back((now, ClientTraffic::of(&sum)));
    }

    /// The current sum and the earlier ones with their ages, the newest first.
    pub(crate) fn samples(
        &self,
        now: Instant,
        traffic: &Traffic,
    ) -> Vec<(Duration, ClientTraffic)> {
        let current = (
            Duration::ZERO,
            ClientTraffic::of(&traffic.visit(|_, _, _| {})),
        );
        let earlier = self
            .sums
            .iter()
            .rev()
            .map(|(at, sum)| (now.duration_since(*at), *sum));
        std::iter::once(current).chain(earlier).collect()
    }

    /// The time since the older sample of the topics, and the topics that had traffic in it.
    pub(crate) fn of_topics(
        &self,
        now: Instant,
        traffic: &Traffic,
    ) -> (Duration, Vec<(TopicName, ClientTraffic)>) {
        let older = &self.older.topics;
        let mut topics = Vec::new();
        traffic.visit(|id, name, totals| {
            let earlier = older
                .binary_search_by_key(&id, |(id, _)| *id)
                .map(|index| older[index].1);
            let recent = ClientTraffic::of(totals).since(earlier.unwrap_or_default());
            if recent != ClientTraffic::default() {
                topics.push((name.clone(), recent));
            }
        });

        (now.duration_since(self.older.at), topics)
    }
}

#[cfg(test)]
mod tests {
    use dohle_model::Uuid;

    use super::*;

    #[test]
    fn broker_keeps_an_hour_and_topics_a_minute() {
        let start = Instant::now();
        let traffic = Traffic::default();
        let at = |seconds| start + Duration::from_secs(seconds);
        let of = |id, name: &str| traffic.of(TopicId(Uuid([id; 16])), &name.into());
        let steady = of(1, "steady");
        let early = of(2, "early");
        let mut history = TrafficHistory::new(start);
        early.add(TopicCount::BytesIn, 5);

        for seconds in (10..=7210).step_by(10) {
            steady.add(TopicCount::BytesIn, 100);
            history.note(at(seconds), &traffic);
        }

        let samples = history.samples(at(7215), &traffic);
        let samples: Vec<_> = samples
            .iter()
            .map(|(age, sum)| (age.as_secs(), sum.bytes_in))
            .collect();
        assert_eq!(samples[..3], [(0, 72_105), (5, 72_105), (15, 72_005)]);
        assert_eq!(samples.last(), Some(&(3605, 36_105)));

        let recent = ClientTraffic {
            bytes_in: 400,
            ..Default::default()
        };
        assert_eq!(
            history.of_topics(at(7210), &traffic),
            (Duration::from_secs(40), vec![("steady".into(), recent)])
        );
    }
}
