//! The arithmetic of one quota: use fills a bucket, which drains at the limit.
//!
//! The delay after a burst is Kafka's, `(rate - limit) / limit * window`. Kafka then forgets whole samples at once, so
//! that a client at its limit alternates between bursts and pauses. The bucket forgets evenly, which keeps the client
//! at the limit.

use std::time::Duration;

use crate::kind::Enforcement;

/// The use of one quota that time has not paid for yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bucket {
    /// The amount that drains each second. Finite and above 0.
    limit: f64,
    /// The seconds that the bucket needs to drain, as of `at`.
    level: f64,
    at: Duration,
}

impl Bucket {
    pub(crate) fn new(limit: f64, now: Duration) -> Self {
        Self {
            limit,
            level: 0.0,
            at: now,
        }
    }

    pub(crate) fn limit(&self) -> f64 {
        self.limit
    }

    /// The seconds that the bucket needs to drain.
    pub(crate) fn level(&self, now: Duration) -> f64 {
        (self.level - now.saturating_sub(self.at).as_secs_f64()).max(0.0)
    }

    /// Moves on to `now` and to the current limit. A higher limit pays the debt sooner. A lower one does not prolong
    /// it, because the use was allowed at its time.
    pub(crate) fn drain(&mut self, limit: f64, now: Duration) {
        // Threads read the clock before they get their turn, so `now` may be a little earlier.
        *self = Self {
            limit,
            level: self.level(now) * (self.limit / limit).min(1.0),
            at: self.at.max(now),
        };
    }

    /// The room that `amount` needs. An amount above the burst fits into an empty bucket, or it would wait forever.
    pub(crate) fn room_for(&self, amount: f64, terms: &Enforcement) -> f64 {
        amount.min(self.limit * terms.burst.as_secs_f64())
    }

    /// The time until there is `room`, if whatever fits in the meantime is used at once.
    pub(crate) fn wait_for(&self, room: f64, terms: &Enforcement) -> Duration {
        delay(self.level + room / self.limit, terms)
    }

    /// Adds `amount`, and returns the time until the use is within the burst again.
    pub(crate) fn fill(&mut self, amount: f64, terms: &Enforcement) -> Duration {
        let level = self.level + amount / self.limit;
        self.level = level.min(terms.burst.saturating_add(terms.debt_max).as_secs_f64());
        delay(level, terms)
    }
}

/// The delay in whole milliseconds, as in responses. The remainder stays in the bucket.
fn delay(level: f64, terms: &Enforcement) -> Duration {
    let excess = (level - terms.burst.as_secs_f64()).max(0.0);
    Duration::from_millis((excess * 1000.0).round() as u64).min(terms.delay_max)
}
