//! Limits the bandwidth of replicas that are being moved, so that clients keep theirs (KIP-73).
//!
//! Only replicas outside the ISR wait, but the records of all throttled replicas count towards the rate.

use std::time::Duration;

use dohle_model::BrokerId;
use tokio::time::Instant;

use crate::partition::Partition;
use crate::traffic::rate_limit::RateLimit;

/// The end of a replication connection at which a throttle applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ThrottleSide {
    /// `leader.replication.throttled.rate` and `leader.replication.throttled.replicas`
    Leader,
    /// `follower.replication.throttled.rate` and `follower.replication.throttled.replicas`
    Follower,
}

/// The rate limit of a broker's throttled replicas as leaders, or as followers.
#[derive(Debug)]
pub struct Throttle {
    end: ThrottleSide,
    broker: BrokerId,
    limit: RateLimit,
}

impl Throttle {
    /// A throttle without a limit. After an idle time, the bytes of one `window` may be sent at once.
    pub(crate) fn new(end: ThrottleSide, broker: BrokerId, window: Duration) -> Self {
        Self {
            end,
            broker,
            limit: RateLimit::new(window),
        }
    }

    /// Sets the limit in bytes per second. The largest number stands for no limit, as in Kafka.
    pub(crate) fn set_rate(&self, rate: i64) {
        self.limit.set(rate);
    }

    /// Whether there is a limit.
    #[must_use]
    pub fn is_limited(&self) -> bool {
        self.limit.is_set()
    }

    /// Whether the limit applies to this broker's replica of the partition.
    #[must_use]
    pub fn covers(&self, partition: &Partition) -> bool {
        let config = partition.config();
        let throttled = match self.end {
            ThrottleSide::Leader => &config.leader_throttled_replicas,
            ThrottleSide::Follower => &config.follower_throttled_replicas,
        };
        throttled.includes(partition.index(), self.broker)
    }

    /// Counts bytes of throttled replicas.
    pub fn record(&self, size_bytes: usize) {
        self.limit.record(size_bytes);
    }

    /// If the limit is exceeded, the time from which replication may go on.
    #[must_use]
    pub fn blocked_until(&self) -> Option<Instant> {
        self.limit.blocked_until()
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn rate_is_an_average_over_the_window() {
        let throttle = Throttle::new(ThrottleSide::Leader, BrokerId(1), Duration::from_secs(10));
        throttle.record(usize::MAX);
        assert_eq!(throttle.blocked_until(), None, "there is no limit");

        throttle.set_rate(1000);
        throttle.record(10_000);
        assert_eq!(throttle.blocked_until(), None, "ten seconds' worth at once");

        throttle.record(5000);
        assert_eq!(
            throttle.blocked_until(),
            Some(Instant::now() + Duration::from_secs(5))
        );

        advance(Duration::from_secs(5)).await;
        assert_eq!(throttle.blocked_until(), None);

        advance(Duration::from_secs(1000)).await;
        throttle.record(11_000);
        assert!(
            throttle.blocked_until().is_some(),
            "a long pause allows no more than a short one"
        );

        throttle.set_rate(i64::MAX);
        assert_eq!(throttle.blocked_until(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn rate_of_zero_stops_replication_until_it_is_changed() {
        let throttle = Throttle::new(ThrottleSide::Follower, BrokerId(1), Duration::from_secs(10));
        throttle.set_rate(0);
        throttle.record(100_000);
        advance(Duration::from_secs(3600)).await;
        assert!(throttle.blocked_until().is_some());

        throttle.set_rate(1000);
        assert_eq!(throttle.blocked_until(), None);
    }
}
