//! Limits the rate of new connections (`max.connection.creation.rate`).

use std::time::Duration;

use tokio::time::Instant;

/// Unused capacity that may be saved up: after a quiet time, one second's worth of connections is accepted at once.
const BURST: Duration = Duration::from_secs(1);

/// When the next connection may be accepted.
#[derive(Debug, Default)]
pub(crate) struct CreationRate {
    next: Option<Instant>,
}

impl CreationRate {
    /// Reserves a slot for a connection that arrived at `now`, at `rate` connections per second.
    /// Returns when to accept it.
    pub(crate) fn take(&mut self, rate: u32, now: Instant) -> Instant {
        let earliest = now.checked_sub(BURST).unwrap_or(now);
        let at = self.next.map_or(earliest, |next| next.max(earliest));
        self.next = Some(at + Duration::from_secs(1) / rate.max(1));
        at.max(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_are_spaced_out_after_a_burst() {
        let now = Instant::now() + Duration::from_secs(10);
        let mut rate = CreationRate::default();
        for _ in 0..4 {
            assert_eq!(rate.take(4, now), now);
        }

        assert_eq!(
            rate.take(4, now),
            now,
            "the first slot after the burst is due now"
        );
        assert_eq!(rate.take(4, now), now + Duration::from_millis(250));
        assert_eq!(rate.take(4, now), now + Duration::from_millis(500));

        let later = now + Duration::from_secs(60);
        assert_eq!(rate.take(4, later), later);
    }
}
