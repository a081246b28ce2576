//! The traffic of brokers and topics, which only Dohle's brokers report.

use std::collections::BTreeMap;
use std::ops::AddAssign;
use std::time::Duration;

use dohle_protocol::messages::DescribeTrafficRequest;
use dohle_protocol::messages::describe_traffic_response::TrafficSample;

use super::{Admin, UnansweredBrokers};
use crate::errors::ClientError;

/// The time that each rate of a [`TrafficHistory`] covers.
pub const TRAFFIC_STEP: Duration = Duration::from_secs(10);
const STEP_MS: i64 = 10_000;
/// The number of steps in a history, which covers at most an hour.
const STEPS_MAX: i64 = 360;
/// The least part of a step that samples must cover. A shorter one is left out, because a single batch would make it a
/// peak.
const COVERED_MIN_MS: i64 = 1000;

/// The traffic of producers and consumers, per second. Replication does not count.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Rates {
    /// The bytes that producers have appended.
    pub bytes_in: f64,
    /// The bytes that were sent to consumers.
    pub bytes_out: f64,
    /// The records that producers have appended.
    pub records_in: f64,
}

impl AddAssign for Rates {
    fn add_assign(&mut self, other: Self) {
        self.bytes_in += other.bytes_in;
        self.bytes_out += other.bytes_out;
        self.records_in += other.records_in;
    }
}

/// The traffic of the last hour. Each list has the **newest rate first**: the one at index `n` covers the
/// [`TRAFFIC_STEP`] that ended `n` steps ago. The list of a broker ends where the broker was started.
#[derive(Clone, Debug, Default)]
pub struct TrafficHistory {
    /// The sum over the brokers.
    pub total: Vec<Rates>,
    /// The traffic of each broker that has answered.
    pub by_broker: BTreeMap<i32, Vec<Rates>>,
    /// The brokers whose traffic is missing.
    pub unanswered: UnansweredBrokers,
}

/// The traffic of topics in the last 30 to 60 seconds.
#[derive(Clone, Debug, Default)]
pub struct TopicRates {
    /// The sums over the brokers. Topics without traffic are left out, and so are those that the client may not
    /// describe.
    pub topics: BTreeMap<String, Rates>,
    /// The brokers whose traffic is missing.
    pub unanswered: UnansweredBrokers,
}

impl Admin {
    /// The traffic of all brokers in the last hour. Needs Describe on the cluster.
    pub async fn describe_traffic_history(&self) -> Result<TrafficHistory, ClientError> {
        let request = DescribeTrafficRequest {
            include_history: true,
            topic_names: Some(Vec::new()),
        };
        let (responses, unanswered) = self
            .ask_all_brokers("describeTraffic", &request, |it| it.error_code)
            .await?;
        let by_broker: BTreeMap<_, _> = responses
            .iter()
            .map(|(id, it)| (*id, rates_by_step(&it.history)))
            .collect();
        let mut total = vec![Rates::default(); by_broker.values().map(Vec::len).max().unwrap_or(0)];

        for rates in by_broker.values() {
            total
                .iter_mut()
                .zip(rates)
                .for_each(|(sum, rates)| *sum += *rates);
        }

        Ok(TrafficHistory {
            total,
            by_broker,
            unanswered,
        })
    }

    /// The rates of these topics, or of all with `None`.
    pub async fn describe_topic_rates(
        &self,
        topics: Option<&[String]>,
    ) -> Result<TopicRates, ClientError> {
        let request = DescribeTrafficRequest {
            include_history: false,
            topic_names: topics.map(<[_]>::to_vec),
        };
        let (responses, unanswered) = self
            .ask_all_brokers("describeTraffic", &request, |it| it.error_code)
            .await?;

        let mut topics = BTreeMap::<String, Rates>::new();
        for topic in responses
            .into_iter()
            .flat_map(|(_, response)| response.topics)
        {
            let rates = Rates {
                bytes_in: topic.bytes_in,
                bytes_out: topic.bytes_out,
                records_in: topic.records_in,
            };
            *topics.entry(topic.topic_name).or_default() += rates;
        }

        Ok(TopicRates { topics, unanswered })
    }
}

/// Turns the counters of a broker, newest first, into rates. Each broker takes its samples at times of its own, so the
/// traffic between two samples is divided among the steps that it overlaps.
fn rates_by_step(samples: &[TrafficSample]) -> Vec<Rates> {
    let oldest_ms = samples.last().map_or(0, |sample| sample.age_ms);
    let steps = (0..STEPS_MAX).map(|step| (step * STEP_MS, ((step + 1) * STEP_MS).min(oldest_ms)));
    let steps =
        steps.take_while(|(from_ms, to_ms)| to_ms.saturating_sub(*from_ms) >= COVERED_MIN_MS);
    let rates = steps.map(|(from_ms, to_ms)| {
        let mut sum = Rates::default();
        for (newer, older) in samples.iter().zip(&samples[1..]) {
            let overlap_ms = older
                .age_ms
                .min(to_ms)
                .saturating_sub(newer.age_ms.max(from_ms));
            if overlap_ms > 0 {
                let share = overlap_ms as f64 / older.age_ms.saturating_sub(newer.age_ms) as f64;
                let rate = |newer: i64, older: i64| {
                    newer.saturating_sub(older) as f64 * share * 1000.0 / (to_ms - from_ms) as f64
                };
                sum += Rates {
                    bytes_in: rate(newer.bytes_in, older.bytes_in),
                    bytes_out: rate(newer.bytes_out, older.bytes_out),
                    records_in: rate(newer.records_in, older.records_in),
                };
            }
        }

        sum
    });

    rates.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traffic_between_samples_is_divided_among_the_steps() {
        let bytes_in = |samples: &[(i64, i64)]| -> Vec<f64> {
            let sample = |&(age_ms, bytes_in): &(i64, i64)| TrafficSample {
                age_ms,
                bytes_in,
                ..Default::default()
            };

            rates_by_step(&samples.iter().map(sample).collect::<Vec<_>>())
                .iter()
                .map(|it| it.bytes_in)
                .collect()
        };

        assert_eq!(
            bytes_in(&[(0, 1500), (5000, 1000), (15_000, 0), (25_000, 0)]),
            [100.0, 50.0, 0.0]
        );
        assert_eq!(
            bytes_in(&[(0, 400), (0, 400), (4000, 0)]),
            [100.0],
            "the broker has just started"
        );
        assert_eq!(bytes_in(&[(0, 400), (10, 0)]), [0.0; 0]);
        assert_eq!(bytes_in(&[]), [0.0; 0]);
        assert_eq!(bytes_in(&[(0, 0), (i64::MAX, 0)]).len(), 360);
    }
}
