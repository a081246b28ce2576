//! Compares this broker's clock with those of other brokers. One that is far ahead would expire records that its
//! followers then delete, too. One that is far behind would write timestamps that expire as soon as it is corrected.
//!
//! What has expired by both this clock and the majority's may go, whichever of the two is right.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use dohle_metadata::Image;
use dohle_model::BrokerId;
use dohle_seams::WallClock;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use crate::peers::Peers;

/// A clock is far ahead or far behind beyond this, in milliseconds.
const SKEW_MAX_MS: i64 = 5 * 60 * 1000;
/// How long a comparison holds, unless this clock jumps.
const VALIDITY: Duration = Duration::from_secs(60);
/// How often a broker checks whether the last comparison still holds.
const COMPARISON_CHECK: Duration = Duration::from_secs(10);
const ANSWER_MAX: Duration = Duration::from_secs(2);
/// How many other brokers are asked.
const ASKED_MAX: usize = 5;

/// What this broker knows about the other clocks.
#[derive(Debug)]
pub(crate) struct Clocks {
    own: Arc<dyn WallClock>,
    /// When the former run of this broker has last used a log directory, in milliseconds since 1970.
    last_used_ms: Option<i64>,
    last: Mutex<Option<Comparison>>,
    /// The last time on which most clocks have agreed, this one counted. Producers read it, so it takes no lock.
    majority: ArcSwapOption<Reading>,
    comparing: tokio::sync::Mutex<()>,
    /// Whether the set of brokers that may answer has changed since the last comparison.
    is_outdated: AtomicBool,
    has_change: Notify,
    /// The time of the first comparison: by this clock, or the time of the broker's former run if that is later.
    first: OnceLock<Reading>,
}

/// What a clock has shown at an instant, in milliseconds since 1970.
#[derive(Clone, Copy, Debug)]
struct Reading {
    at: Instant,
    time_ms: i64,
}

impl Reading {
    fn of(time_ms: i64) -> Self {
        Self {
            at: Instant::now(),
            time_ms,
        }
    }

    /// What the clock shows now, unless it has jumped.
    fn now_ms(self) -> i64 {
        self.time_ms
            .saturating_add(i64::try_from(self.at.elapsed().as_millis()).unwrap_or(i64::MAX))
    }
}

#[derive(Clone, Copy, Debug)]
struct Comparison {
    own: Reading,
    /// The time that most other clocks did not exceed. `None` if no broker has ever answered.
    others: Option<Reading>,
    /// Whether there are other brokers, all are down, and none has ever answered. A wrong clock is likeliest then.
    awaits_others: bool,
    /// The verdict that was last logged.
    verdict: Verdict,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Right,
    Unknown,
    Ahead,
    Behind,
}

impl Comparison {
    fn is_current(self, now_ms: i64) -> bool {
        self.others.is_some()
            && self.own.at.elapsed() < VALIDITY
            && agree(now_ms, self.own.now_ms())
    }
}

fn agree(a_ms: i64, b_ms: i64) -> bool {
    a_ms.saturating_sub(b_ms).saturating_abs() <= SKEW_MAX_MS
}

/// By how much the first time is later than the second one, if that is far.
fn far_later(later_ms: i64, earlier_ms: i64) -> Option<Duration> {
    let distance_ms = later_ms.saturating_sub(earlier_ms);
    (distance_ms > SKEW_MAX_MS).then(|| Duration::from_millis(distance_ms.unsigned_abs()))
}

impl Clocks {
    pub(crate) fn new(own: Arc<dyn WallClock>, last_used_ms: Option<i64>) -> Self {
        Self {
            own,
            last_used_ms,
            last: Mutex::default(),
            majority: ArcSwapOption::empty(),
            comparing: tokio::sync::Mutex::default(),
            is_outdated: AtomicBool::new(false),
            has_change: Notify::new(),
            first: OnceLock::new(),
        }
    }

    /// By how much this clock is ahead of most other brokers' clocks, if that is far.
    pub(crate) fn lead(&self) -> Option<Duration> {
        far_later(self.own.now_ms(), (*self.last.lock())?.others?.now_ms())
    }

    /// By how much this clock is behind the clocks of most brokers, if that is far.
    pub(crate) fn lag(&self) -> Option<Duration> {
        self.lag_of(self.own.now_ms())
    }

    fn lag_of(&self, now_ms: i64) -> Option<Duration> {
        far_later(self.majority.load().as_ref()?.now_ms(), now_ms)
    }

    /// Whether another broker has reported its time since the start of this one.
    pub(crate) fn has_compared(&self) -> bool {
        self.last.lock().is_some_and(|last| last.others.is_some())
    }

    /// Whether there are other brokers, and none of them has run since the start of this one.
    pub(crate) fn awaits_others(&self) -> bool {
        self.last.lock().is_some_and(|last| last.awaits_others)
    }

    /// The time by which state may expire. `None` if this clock is far ahead, and no majority shows the right time.
    pub(crate) fn expiry_time_ms(&self) -> Option<i64> {
        let own_ms = self.own.now_ms();
        let others_ms = self
            .last
            .lock()
            .and_then(|last| last.others)
            .map(Reading::now_ms);
        let majority_ms = self
            .majority
            .load()
            .as_deref()
            .map(|majority| majority.now_ms());

        expiry_time_of(own_ms, others_ms, majority_ms)
    }

    /// The latest time by which another broker may let records expire, while this one does so by `expiry_time_ms`. It
    /// is ahead by at most half the retention, or even new records would have expired.
    pub(crate) fn latest_expiry_time_ms(&self, expiry_time_ms: i64, retention_ms: i64) -> i64 {
        let skew_ms = (retention_ms / 2).clamp(0, SKEW_MAX_MS);
        self.corrected(expiry_time_ms).saturating_add(skew_ms)
    }

    /// The time for the timestamps of records: that of this clock, unless it is far behind most others.
    pub(crate) fn timestamp_ms(&self) -> i64 {
        self.corrected(self.own.now_ms())
    }

    pub(crate) fn corrected(&self, now_ms: i64) -> i64 {
        let lag_ms = self
            .lag_of(now_ms)
            .map_or(0, |lag| i64::try_from(lag.as_millis()).unwrap_or(0));
        now_ms.saturating_add(lag_ms)
    }

    /// The latest time that may be right while this clock shows `now_ms`. Without a majority, a clock that is behind
    /// cannot be distinguished from one that has been ahead, or whose only neighbour is.
    pub(crate) fn latest_possible(&self, now_ms: i64) -> i64 {
        if self.majority.load().is_some() {
            return self.corrected(now_ms);
        }

        let others = self.last.lock().and_then(|last| last.others);
        let times_ms = others
            .into_iter()
            .chain(self.first.get().copied())
            .map(Reading::now_ms);

        times_ms
            .filter(|time_ms| far_later(*time_ms, now_ms).is_some())
            .max()
            .unwrap_or(now_ms)
    }

    /// Asks other brokers for their time, unless that was done just now. This has to precede each deletion by time.
    pub(crate) async fn compare(
        &self,
        own: BrokerId,
        peers: &dyn Peers,
        newest_image: impl FnOnce() -> Arc<Image>,
    ) {
        let _comparing = self.comparing.lock().await;

        let last = *self.last.lock();
        let is_outdated = self.is_outdated.swap(false, Ordering::Relaxed);
        if !is_outdated && last.is_some_and(|last| last.is_current(self.own.now_ms())) {
            return;
        }

        let image = newest_image();
        let mut others: Vec<BrokerId> = image
            .brokers()
            .map(|broker| broker.id)
            .filter(|id| *id != own)
            .collect();
        let is_alone = others.is_empty();
        others.retain(|id| image.is_active(*id));
        let are_all_down = !is_alone && others.is_empty();

        // Beginning with the next id, so that not all brokers ask the same ones.
        others.sort_by_key(|id| (*id < own, *id));

        let deadline = Instant::now() + ANSWER_MAX;
        let asked_count = others.len().min(ASKED_MAX);
        let asked = others
            .into_iter()
            .take(ASKED_MAX)
            .map(|id| peers.time_ms(id, deadline));
        let mut times_ms: Vec<_> = join_all(asked).await.into_iter().flatten().collect();

        let answered = upper_median(times_ms.clone()).map(Reading::of);
        let others = if is_alone {
            None
        } else {
            answered.or(last.and_then(|last| last.others))
        };

        let own = Reading::of(self.own.now_ms());
        times_ms.push(own.time_ms);
        let majority = majority_of(&times_ms);
        if majority.is_some() || is_alone {
            self.majority
                .store(majority.map(|time_ms| Arc::new(Reading::of(time_ms))));
        }

        if majority.is_none() && times_ms.len() < asked_count + 1 {
            // A broker that is still starting may tip the balance.
            self.is_outdated.store(true, Ordering::Relaxed);
        }

        let awaits_others = are_all_down && others.is_none();
        let said = last.map_or(Verdict::Right, |last| last.verdict);
        *self.last.lock() = Some(Comparison {
            own,
            others,
            awaits_others,
            verdict: said,
        });

        // When a whole cluster starts, one broker is the first.
        let first = self.first.get_or_init(|| self.first_reading());
        let has_waited = first.at.elapsed() >= COMPARISON_CHECK;
        let verdict = self.report(said, awaits_others && has_waited);
        *self.last.lock() = Some(Comparison {
            own,
            others,
            awaits_others,
            verdict,
        });
    }

    fn first_reading(&self) -> Reading {
        let now_ms = self.own.now_ms();
        Reading::of(
            self.last_used_ms
                .map_or(now_ms, |used_ms| used_ms.max(now_ms)),
        )
    }

    /// Has the clocks compared in the background, because a broker has come or gone.
    pub(crate) fn compare_again(&self) {
        self.is_outdated.store(true, Ordering::Relaxed);
        self.has_change.notify_one();
    }

    /// Waits until the last comparison may no longer hold.
    pub(crate) async fn next_check(&self) {
        let _ = timeout(COMPARISON_CHECK, self.has_change.notified()).await;
    }

    /// Logs what the last comparison has shown, unless that was `said` already.
    fn report(&self, said: Verdict, is_unknown: bool) -> Verdict {
        let (verdict, distance) = match (self.lead(), self.lag()) {
            (Some(lead), _) => (Verdict::Ahead, lead),
            (None, Some(lag)) => (Verdict::Behind, lag),
            (None, None) if is_unknown => (Verdict::Unknown, Duration::ZERO),
            (None, None) => (Verdict::Right, Duration::ZERO),
        };

        match verdict {
            _ if verdict == said => {}
            Verdict::Right => tracing::info!("this broker's clock is in doubt no longer"),
            Verdict::Unknown => tracing::warn!(
                "no other broker runs to compare clocks with; until one does, no replicated log expires by time"
            ),
            Verdict::Ahead if self.expiry_time_ms().is_some() => tracing::error!(
                ahead_seconds = distance.as_secs(),
                "this broker's clock is far ahead of most other brokers'; records expire by their time until it is \
                 corrected"
            ),
            Verdict::Ahead => tracing::error!(
                ahead_seconds = distance.as_secs(),
                "this broker's clock is far ahead of most other brokers', and no majority shows the right time; it \
                 deletes nothing by time until they agree"
            ),
            Verdict::Behind => tracing::error!(
                behind_seconds = distance.as_secs(),
                "this broker's clock is far behind most other brokers'; until it is corrected, it uses their time for \
                 timestamps, and records expire that much later"
            ),
        }

        verdict
    }

    /// Behaves as if the other brokers had just reported the time of this clock.
    #[cfg(test)]
    pub(crate) fn confirm(&self) {
        let own = Reading::of(self.own.now_ms());
        *self.last.lock() = Some(Comparison {
            own,
            others: Some(own),
            awaits_others: false,
            verdict: Verdict::Right,
        });
    }
}

/// A clock that shows [`Clocks::timestamp_ms`].
#[derive(Debug)]
pub(crate) struct TimestampClock(pub(crate) Arc<Clocks>);

impl WallClock for TimestampClock {
    fn now_ms(&self) -> i64 {
        self.0.timestamp_ms()
    }
}

/// The earliest time that may be right. A clock that is behind shows that time itself.
fn expiry_time_of(own_ms: i64, others_ms: Option<i64>, majority_ms: Option<i64>) -> Option<i64> {
    let Some(others_ms) = others_ms.filter(|others_ms| far_later(own_ms, *others_ms).is_some())
    else {
        return Some(own_ms);
    };

    // The last majority may have included this clock, and have been corrected since.
    majority_ms.map(|majority_ms| majority_ms.min(others_ms))
}

/// The time with which more than half of the given ones agree, if there are several.
fn majority_of(times_ms: &[i64]) -> Option<i64> {
    let median_ms = upper_median(times_ms.to_vec())?;
    let count = times_ms
        .iter()
        .filter(|time_ms| agree(**time_ms, median_ms))
        .count();
    (count >= 2 && 2 * count > times_ms.len()).then_some(median_ms)
}

/// The time that more than half of the given ones do not exceed.
fn upper_median(mut times_ms: Vec<i64>) -> Option<i64> {
    times_ms.sort_unstable();
    times_ms.get(times_ms.len() / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_slow_clock_of_two_is_no_majority() {
        assert_eq!(upper_median(vec![]), None);
        assert_eq!(upper_median(vec![100, 5]), Some(100));
        assert_eq!(upper_median(vec![100, 5, 6]), Some(6));
    }

    #[test]
    fn state_expires_by_the_earliest_time_that_may_be_right() {
        const EARLY: i64 = 1_000_000;
        const LATE: i64 = EARLY + SKEW_MAX_MS + 1;

        let cases = [
            // This clock, the others, the majority, and the result.
            (LATE, None, None, Some(LATE)),
            (LATE, Some(LATE - 1), Some(LATE - 1), Some(LATE)),
            (EARLY, Some(LATE), Some(LATE), Some(EARLY)),
            (EARLY, Some(LATE), None, Some(EARLY)),
            (LATE, Some(EARLY), Some(EARLY), Some(EARLY)),
            (LATE, Some(EARLY), Some(LATE), Some(EARLY)),
            (LATE, Some(EARLY), None, None),
        ];

        for (own, others, majority, expected) in cases {
            assert_eq!(
                expiry_time_of(own, others, majority),
                expected,
                "{own}, {others:?}, {majority:?}"
            );
        }
    }

    #[test]
    fn majority_takes_two_clocks_that_agree() {
        const DAY_MS: i64 = 24 * 3_600_000;
        assert_eq!(majority_of(&[5]), None);
        assert_eq!(majority_of(&[5, DAY_MS]), None);
        assert_eq!(majority_of(&[5, 6]), Some(6));
        assert_eq!(majority_of(&[DAY_MS, 5, DAY_MS + 1]), Some(DAY_MS));
        assert_eq!(majority_of(&[5, 6, DAY_MS, DAY_MS]), None);
    }
}
