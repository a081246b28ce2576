//! Compares counters with their earlier values, for metrics that Kafka shows as recent averages.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// How far back the averages go, unless the last scrape is longer ago.
const WINDOW: Duration = Duration::from_secs(60);
/// Values closer together than this are not all kept.
const SPACING: Duration = Duration::from_secs(5);

/// Earlier values of `T`, taken whenever metrics were read.
#[derive(Debug)]
pub(super) struct Recent<T>(VecDeque<(Instant, T)>);

impl<T> Recent<T> {
    pub(super) fn new(start: Instant, value: T) -> Self {
        Self(VecDeque::from([(start, value)]))
    }

    /// The newest value that is older than the window, or the first one, and the time since.
    pub(super) fn before(&mut self, now: Instant) -> (Duration, &T) {
        while self
            .0
            .get(1)
            .is_some_and(|(at, _)| now.duration_since(*at) >= WINDOW)
        {
            self.0.pop_front();
        }

        let (at, value) = &self.0[0];
        (now.duration_since(*at), value)
    }

    /// Keeps the current value for later.
    pub(super) fn keep(&mut self, now: Instant, value: T) {
        if self
            .0
            .back()
            .is_none_or(|(at, _)| now.duration_since(*at) >= SPACING)
        {
            self.0.push_back((now, value));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn averages_go_back_a_minute_or_to_the_last_scrape_before_it() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut recent = Recent::new(start, 0);
        for now in 1..=100 {
            recent.keep(at(now), now);
        }

        assert!(recent.0.len() <= 21);
        assert_eq!(recent.before(at(100)), (Duration::from_secs(60), &40));
        assert_eq!(recent.before(at(1000)), (Duration::from_secs(900), &100));
    }
}
