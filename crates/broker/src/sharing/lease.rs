//! For how long a leader may act on a window without asking the share coordinator.
//!
//! A window goes stale without a sign if another broker has become the leader, or if the group's offsets are altered or
//! deleted. So it writes only shortly after a read or a write has shown that the stored state is its own. It delivers
//! only shortly after a write, because a coordinator that was replaced still answers reads. A busy window renews its
//! lease with the writes that it needs anyway.

use std::time::Duration;

use crate::coordination::share_state::LEASE;

/// How long after its lease a window is due for verification, if it is asked for records all the time, and has none.
/// Sessions visit their idle partitions as often, so it is verified within twice this time.
pub(super) const IDLE_INTERVAL: Duration = Duration::from_secs(5);

/// How long after the start of a verification fetches wait for it, before they turn to their other partitions.
const WAIT_MIN: Duration = Duration::from_millis(250);
const WAIT_MAX: Duration = Duration::from_secs(3);

/// The lease of one window. Its times are on the window's clock.
#[derive(Debug, Default)]
pub(super) struct Lease {
    until: Duration,
    /// The end for writes, which a slow coordinator does not put off: a change of the offsets waits only that long.
    writes_until: Duration,
    /// How long the last renewal has taken.
    round_trip: Duration,
    /// When a fetch last looked at the window.
    visited: Duration,
    /// Since when a renewal is awaited.
    awaited: Option<Duration>,
}

impl Lease {
    pub(super) fn is_valid(&self, now: Duration) -> bool {
        now < self.until
    }

    pub(super) fn allows_writes(&self, now: Duration) -> bool {
        now < self.writes_until
    }

    /// How long fetches wait for a renewal. If they never saw one arrive, they would serve only other partitions.
    /// A renewal takes a read and a write.
    pub(super) fn wait_max(&self) -> Duration {
        (3 * self.round_trip).clamp(WAIT_MIN, WAIT_MAX)
    }

    /// Notes the answer to a read from the time `sent`.
    pub(super) fn allow_writes(&mut self, sent: Duration) {
        self.writes_until = sent + LEASE;
    }

    /// Notes the answer to a write from the time `sent`. Returns whether it was awaited.
    pub(super) fn renew(&mut self, sent: Duration, now: Duration) -> bool {
        // One late answer may be due to a pause of this process. A coordinator that is always slow must not stop the
        // group.
        let round_trip = now.saturating_sub(sent);
        let usual = round_trip.min(std::mem::replace(&mut self.round_trip, round_trip));
        self.until = sent + LEASE.max(2 * usual);
        self.allow_writes(sent);

        self.awaited.take().is_some()
    }

    pub(super) fn is_awaited(&self) -> bool {
        self.awaited.is_some()
    }

    /// Notes that records wait for a renewal, and returns since when they do.
    pub(super) fn await_renewal(&mut self, now: Duration) -> Duration {
        *self.awaited.get_or_insert(now)
    }

    /// Notes an earlier fetch that has skipped the window, because it was idle.
    pub(super) fn note_idle_fetch(&mut self, at: Duration) {
        self.visited = self.visited.max(at);
    }

    /// Notes a fetch, and returns whether the window should be verified even if it has no records. The offsets of a
    /// group only change while it has no members, so that is mostly after a gap between fetches.
    pub(super) fn visit(&mut self, now: Duration) -> bool {
        let gap = now.saturating_sub(std::mem::replace(&mut self.visited, now));
        let verified_until = self.until.max(self.writes_until);
        now >= verified_until && (gap >= LEASE || now >= verified_until + IDLE_INTERVAL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_late_answer_gives_no_lease_but_a_slow_coordinator_does() {
        let mut lease = Lease::default();
        lease.renew(Duration::ZERO, LEASE / 100);
        assert!(lease.is_valid(LEASE / 2) && !lease.is_valid(LEASE));

        lease.renew(LEASE, 4 * LEASE);
        assert!(!lease.is_valid(4 * LEASE));

        lease.renew(4 * LEASE, 7 * LEASE);
        assert!(lease.is_valid(7 * LEASE) && !lease.allows_writes(7 * LEASE));
    }

    #[test]
    fn read_allows_writes_but_no_deliveries() {
        let mut lease = Lease::default();
        lease.allow_writes(LEASE);
        assert!(lease.allows_writes(LEASE) && !lease.is_valid(LEASE) && !lease.visit(LEASE));
    }

    #[test]
    fn fetches_wait_longer_for_a_distant_coordinator() {
        let mut lease = Lease::default();
        for (round_trip_ms, wait_ms) in [(1, 250), (300, 900), (60_000, 3000)] {
            lease.renew(Duration::ZERO, Duration::from_millis(round_trip_ms));
            assert_eq!(lease.wait_max(), Duration::from_millis(wait_ms));
        }
    }

    #[test]
    fn window_without_records_is_verified_after_a_gap_and_otherwise_seldom() {
        let mut lease = Lease::default();
        lease.renew(Duration::ZERO, Duration::ZERO);

        let first = (1..100)
            .map(|fetch| fetch * LEASE / 2)
            .find(|now| lease.visit(*now))
            .unwrap();
        assert_eq!(first, LEASE + IDLE_INTERVAL);

        lease.renew(first, first);
        assert!(lease.visit(first + LEASE));

        lease.note_idle_fetch(first + 3 * LEASE);
        assert!(
            !lease.visit(first + 3 * LEASE + LEASE / 2),
            "fetches for which it is idle leave no gap"
        );
    }
}
