//! Tells a disk that is too slow for its load from one that has had a slow moment.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Even a rotating disk that keeps up is quicker than this.
const SLOW_WAIT: Duration = Duration::from_millis(100);
/// A disk is too slow if slow waits cover more than half of this time. The syncs of a start or a failover end sooner.
const WINDOW: Duration = Duration::from_secs(30);

/// The recent times in which records have waited long for a disk. They ascend, and do not overlap.
#[derive(Debug, Default)]
pub(crate) struct SlowSyncs(Mutex<VecDeque<Range<Instant>>>);

impl SlowSyncs {
    /// Notes a wait that has just ended.
    pub(crate) fn note(&self, mut wait: Range<Instant>) {
        if wait.end - wait.start < SLOW_WAIT {
            return;
        }

        let mut waits = self.0.lock();
        while let Some(other) = waits.pop_back_if(|other| other.end >= wait.start) {
            wait = wait.start.min(other.start)..wait.end.max(other.end);
        }

        waits.retain(|earlier| earlier.end + WINDOW > wait.end);
        waits.push_back(wait);
    }

    /// Whether records have waited long for most of the recent time.
    pub(crate) fn prevail(&self, now: Instant) -> bool {
        let age = |at: Instant| now.saturating_duration_since(at).min(WINDOW);
        let waits = self.0.lock();
        let covered: Duration = waits.iter().map(|it| age(it.start) - age(it.end)).sum();

        covered > WINDOW / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether the disk is too slow at `now_ms`, after these waits. All times are milliseconds.
    fn prevail(waits: impl Iterator<Item = Range<u64>>, now_ms: u64) -> bool {
        let zero = Instant::now();
        let at = |ms| zero + Duration::from_millis(ms);

        let syncs = SlowSyncs::default();
        waits.for_each(|wait| syncs.note(at(wait.start)..at(wait.end)));
        syncs.prevail(at(now_ms))
    }

    #[test]
    fn busy_disk_is_too_slow_only_if_its_waits_are_long() {
        let back_to_back = |ms: u64| (0..20_000 / ms).map(move |n| n * ms..(n + 1) * ms);
        assert!(!prevail(back_to_back(50), 20_000));
        assert!(prevail(back_to_back(200), 20_000));
        assert!(!prevail(back_to_back(200), 36_000), "it has recovered");
    }

    #[test]
    fn many_waits_at_the_same_time_count_once() {
        assert!(!prevail((0..5000).map(|n| 0..5000 + n), 10_000));
    }
}
