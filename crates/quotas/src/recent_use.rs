//! The recent use of one quota, for metrics.

use std::time::Duration;

const PERIOD: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, Default)]
struct Tally {
    amount: f64,
    delays: u32,
    delayed: Duration,
}

/// Covers the current period and the one before it: 30 to 60 seconds, which spans several of the largest fetches.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RecentUse {
    since: Duration,
    current: Tally,
    previous: Tally,
}

impl RecentUse {
    pub(crate) fn new(now: Duration) -> Self {
        Self {
            since: now,
            current: Tally::default(),
            previous: Tally::default(),
        }
    }

    /// Forgets the periods that are too old at `now`.
    pub(crate) fn advance(&mut self, now: Duration) {
        if now >= self.since + 2 * PERIOD {
            *self = Self::new(now);
        } else if now >= self.since + PERIOD {
            *self = Self {
                previous: self.current,
                ..Self::new(self.since + PERIOD)
            };
        }
    }

    pub(crate) fn add(&mut self, amount: f64, delay: Duration) {
        self.current.amount += amount;
        self.current.delays += u32::from(!delay.is_zero());
        self.current.delayed += delay;
    }

    /// The amount per second.
    pub(crate) fn rate(&self, now: Duration) -> f64 {
        (self.previous.amount + self.current.amount)
            / (PERIOD + now.saturating_sub(self.since)).as_secs_f64()
    }

    /// The average of the delays, or zero without any.
    pub(crate) fn delay(&self) -> Duration {
        (self.previous.delayed + self.current.delayed)
            / (self.previous.delays + self.current.delays).max(1)
    }
}
