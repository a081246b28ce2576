//! The delays between the attempts of an operation that keeps failing.

use std::time::Duration;

use tokio::time::{Instant, sleep};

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

    /// Creates a backoff whose delays are all the same.
    #[must_use]
    pub const fn constant(delay: Duration) -> Self {
        Self::new(delay, delay)
    }

    /// Gives the attempts an end. The last one begins at most one delay after the deadline.
    #[must_use]
    pub fn retry_until(self, deadline: Instant) -> Retries {
        Retries {
            backoff: self,
            deadline,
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

/// The attempts that remain until a deadline.
#[derive(Clone, Copy, Debug)]
pub struct Retries {
    backoff: Backoff,
    deadline: Instant,
}

impl Retries {
    /// Waits for the next attempt. Returns `false` at once if the deadline has passed.
    #[must_use]
    pub async fn wait(&mut self) -> bool {
        if Instant::now() >= self.deadline {
            return false;
        }

        sleep(self.backoff.next_delay()).await;
        true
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

    #[tokio::test(start_paused = true)]
    async fn retries_end_with_the_first_attempt_after_the_deadline() {
        let began = Instant::now();
        let mut retries = Backoff::new(SECOND, 4 * SECOND).retry_until(began + 9 * SECOND);

        let mut attempts = Vec::new();
        while retries.wait().await {
            attempts.push(began.elapsed().as_secs());
        }

        assert_eq!(attempts, [1, 3, 7, 11]);
        assert_eq!(began.elapsed(), 11 * SECOND);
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
