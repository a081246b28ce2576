//! The schedule of an open loop: requests are due at regular intervals, whatever the server does.

use std::time::{Duration, Instant};

/// Requests at a fixed rate. Latency is measured from the time when a request was due, not from when it was sent: if a
/// server stalls and delays the following requests, that delay is part of its latency.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Schedule {
    start: Instant,
    per_second: f64,
}

impl Schedule {
    /// Creates a schedule with `per_second` requests, of which the first is due at `start`.
    pub(crate) fn new(start: Instant, per_second: f64) -> Self {
        Self { start, per_second }
    }

    /// Returns when a request is due. `number` starts at 0.
    pub(crate) fn due(&self, number: u64) -> Instant {
        // Computed from the start each time, so that rounding errors do not add up.
        self.start + Duration::from_secs_f64(number as f64 / self.per_second)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_due_at_regular_intervals_without_drift() {
        let start = Instant::now();
        let schedule = Schedule::new(start, 3000.0);
        assert_eq!(schedule.due(0), start);
        assert_eq!(schedule.due(3000), start + Duration::from_secs(1));
        assert_eq!(
            schedule.due(3_000_000),
            start + Duration::from_secs(1000),
            "no drift"
        );
        assert!(schedule.due(1) > start && schedule.due(1) < start + Duration::from_micros(334));
    }
}
