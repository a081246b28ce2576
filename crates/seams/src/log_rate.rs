//! Limits the log lines that clients can cause to a rate that any disk can sustain.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The number of lines of one kind that may be logged at once.
const BURST: u32 = 20;
/// After a burst, one line of a kind is allowed per interval.
const INTERVAL: Duration = Duration::from_secs(1);

/// Limits how often a line of one kind is written: 20 at once, and then one per second.
#[derive(Debug, Default)]
pub struct LogRateLimiter(Mutex<LogBudget>);

#[derive(Debug, Default)]
struct LogBudget {
    /// The number of lines written that elapsed time has not yet compensated for.
    owed: u32,
    /// The time up to which elapsed intervals have been counted.
    counted: Option<Instant>,
    held_back: u64,
}

impl LogRateLimiter {
    /// A limiter that permits a whole burst.
    #[must_use]
    pub const fn new() -> Self {
        Self(Mutex::new(LogBudget {
            owed: 0,
            counted: None,
            held_back: 0,
        }))
    }

    /// Writes the line, unless too many were written recently. `write` gets the number of lines held back since the
    /// last one, or `None` if there are none.
    pub fn line(&self, write: impl FnOnce(Option<u64>)) {
        let held_back = self.0.lock().take(Instant::now());
        if let Some(held_back) = held_back {
            write((held_back > 0).then_some(held_back));
        }
    }
}

impl LogBudget {
    /// Returns whether a line may be written at `now`, and if so, how many were held back before it.
    fn take(&mut self, now: Instant) -> Option<u64> {
        let counted = *self.counted.get_or_insert(now);
        let passed = now.saturating_duration_since(counted).as_nanos() / INTERVAL.as_nanos();
        let passed = u32::try_from(passed).unwrap_or(u32::MAX).min(self.owed);
        self.owed -= passed;
        self.counted = Some(if self.owed == 0 {
            now
        } else {
            counted + INTERVAL * passed
        });

        if self.owed == BURST {
            self.held_back += 1;
            return None;
        }

        self.owed += 1;
        Some(std::mem::take(&mut self.held_back))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_limited_to_a_burst_and_then_one_per_interval() {
        let start = Instant::now();
        let mut allowance = LogBudget::default();
        for _ in 0..BURST {
            assert_eq!(allowance.take(start), Some(0));
        }

        for _ in 0..1000 {
            assert_eq!(allowance.take(start), None);
        }

        assert_eq!(allowance.take(start + INTERVAL / 2), None);
        assert_eq!(
            allowance.take(start + INTERVAL),
            Some(1001),
            "held-back lines are counted"
        );
        assert_eq!(allowance.take(start + INTERVAL), None);
        assert_eq!(allowance.take(start + INTERVAL * 5 / 2), Some(1));
        assert_eq!(
            allowance.take(start + INTERVAL * 3),
            Some(0),
            "fractions of an interval are not lost"
        );

        let later = start + INTERVAL * 1000;
        for _ in 0..BURST {
            assert_eq!(
                allowance.take(later),
                Some(0),
                "a quiet period allows one burst, no more"
            );
        }

        assert_eq!(allowance.take(later), None);
    }
}
