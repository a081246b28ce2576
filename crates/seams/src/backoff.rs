//! The delays between the attempts of an operation that keeps failing.

use std::time::Duration;

use crate::randomness::{Randomness, RandomnessExt};

/// Delays that double from the first one up to a maximum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    /// The number of delays since the last success.
    failures: u32,
}

impl Backoff {
    /// Creates a backoff. No delay exceeds `max`, even if `first` does.
    #[must_use]
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self {
            first,
            max,
            failures: 0,
        }
    }

    /// The delay that follows this many earlier ones, for a caller that counts its failures itself.
    #[must_use]
    pub fn delay_after(&self, earlier_delays: u32) -> Duration {
        self.first
            .saturating_mul(2_u32.saturating_pow(earlier_delays))
            .min(self.max)
    }

    /// Counts a failure, and returns the delay before the next attempt.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.delay_after(self.failures);
        self.failures = self.failures.saturating_add(1);
        delay
    }

    /// The delay that [`Self::next_delay`] has returned last, or the first one.
    #[must_use]
    pub fn current_delay(&self) -> Duration {
        self.delay_after(self.failures.saturating_sub(1))
    }

    /// Whether the failures have lasted so long that a delay has reached the maximum.
    #[must_use]
    pub fn has_reached_max(&self) -> bool {
        self.failures > 0 && self.current_delay() == self.max
    }

    /// Begins with the first delay again, after a success.
    pub fn reset(&mut self) {
        self.failures = 0;
    }
}

/// A random time below `limit`. Added to a delay, it keeps nodes that have failed together from returning together.
#[must_use]
pub fn jitter(limit: Duration, randomness: &dyn Randomness) -> Duration {
    const STEPS: u32 = 1000;
    let step = u32::try_from(randomness.below(STEPS.into())).unwrap_or(0);
    limit / STEPS * step
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulated::SeededRandomness;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn delays_double_up_to_the_maximum_and_begin_again_after_a_success() {
        let mut backoff = Backoff::new(SECOND, 5 * SECOND);
        let delays = [(); 5].map(|()| (backoff.next_delay().as_secs(), backoff.has_reached_max()));
        assert_eq!(
            delays,
            [(1, false), (2, false), (4, false), (5, true), (5, true)]
        );

        backoff.reset();
        assert_eq!(
            (backoff.has_reached_max(), backoff.next_delay()),
            (false, SECOND)
        );
    }

    #[test]
    fn no_number_of_failures_overflows() {
        assert_eq!(
            Backoff::new(SECOND, 5 * SECOND).delay_after(u32::MAX),
            5 * SECOND
        );
        assert_eq!(
            Backoff::new(Duration::MAX, Duration::MAX).delay_after(1),
            Duration::MAX
        );
    }

    #[test]
    fn jitter_spreads_below_its_limit() {
        let randomness = SeededRandomness::new(1);
        let times = [(); 100].map(|()| jitter(SECOND, &randomness));
        assert!(times.iter().all(|time| *time < SECOND));
        assert!(
            times.iter().any(|time| *time < SECOND / 4)
                && times.iter().any(|time| *time > SECOND / 4 * 3)
        );
    }
}
