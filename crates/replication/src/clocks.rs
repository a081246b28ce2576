//! Compares this broker's clock with those of other brokers. One that is far ahead would expire records that its
//! followers then delete, too. One that is far behind would write timestamps that expire as soon as it is corrected.
//!
//! What has expired by both this clock and the majority's may go, whichever of the two is right.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use dohle_model::BrokerId;
use dohle_seams::WallClock;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use crate::directories::hosted_directory::SharedState;
use crate::partition::Partition;
use crate::replica_manager::ReplicaManager;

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
#[derive(Debug, Default)]
pub(crate) struct Clocks {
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
    /// By how much `now_ms` is ahead of most other brokers' clocks, if that is far.
    fn lead_of(&self, now_ms: i64) -> Option<Duration> {
        far_later(now_ms, (*self.last.lock())?.others?.now_ms())
    }

    /// By how much `now_ms` is behind the clocks of most brokers, if that is far.
    fn lag_of(&self, now_ms: i64) -> Option<Duration> {
        far_later(self.majority.load().as_ref()?.now_ms(), now_ms)
    }

    /// The time by which state may expire while this clock shows `own_ms`. `None` if this clock is far ahead, and no
    /// majority shows the right time.
    fn expiry_time_ms(&self, own_ms: i64) -> Option<i64> {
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
}

/// The clock of [`ReplicaManager::timestamp_ms`].
#[derive(Debug)]
struct TimestampClock {
    own: Arc<dyn WallClock>,
    shared: Arc<SharedState>,
}

impl WallClock for TimestampClock {
    fn now_ms(&self) -> i64 {
        self.shared.clocks.corrected(self.own.now_ms())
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

/// Keeps the comparison current until the manager is dropped.
pub(crate) async fn run(manager: Weak<ReplicaManager>) {
    while let Some(manager) = manager.upgrade() {
        manager.compare_clocks().await;
        let shared = Arc::clone(manager.shared());
        drop(manager);
        let _ = timeout(COMPARISON_CHECK, shared.clocks.has_change.notified()).await;
    }
}

impl ReplicaManager {
    /// Asks other brokers for their time, unless that was done just now. This has to precede each deletion by time.
    pub async fn compare_clocks(&self) {
        let clocks = &self.shared().clocks;
        let clock = &self.environment().clock;
        let _comparing = clocks.comparing.lock().await;

        let last = *clocks.last.lock();
        let is_outdated = clocks.is_outdated.swap(false, Ordering::Relaxed);
        if !is_outdated && last.is_some_and(|last| last.is_current(clock.now_ms())) {
            return;
        }

        let image = self.newest_image();
        let own = self.node_id();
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
            .map(|id| self.peers().time_ms(id, deadline));
        let mut times_ms: Vec<_> = join_all(asked).await.into_iter().flatten().collect();

        let answered = upper_median(times_ms.clone()).map(Reading::of);
        let others = if is_alone {
            None
        } else {
            answered.or(last.and_then(|last| last.others))
        };

        let own = Reading::of(clock.now_ms());
        times_ms.push(own.time_ms);
        let majority = majority_of(&times_ms);
        if majority.is_some() || is_alone {
            clocks
                .majority
                .store(majority.map(|time_ms| Arc::new(Reading::of(time_ms))));
        }

        if majority.is_none() && times_ms.len() < asked_count + 1 {
            // A broker that is still starting may tip the balance.
            clocks.is_outdated.store(true, Ordering::Relaxed);
        }

        let awaits_others = are_all_down && others.is_none();
        let said = last.map_or(Verdict::Right, |last| last.verdict);
        *clocks.last.lock() = Some(Comparison {
            own,
            others,
            awaits_others,
            verdict: said,
        });

        // When a whole cluster starts, one broker is the first.
        let first = clocks.first.get_or_init(|| self.first_reading());
        let has_waited = first.at.elapsed() >= COMPARISON_CHECK;
        let verdict = self.report_clock(said, awaits_others && has_waited);
        *clocks.last.lock() = Some(Comparison {
            own,
            others,
            awaits_others,
            verdict,
        });
    }

    fn first_reading(&self) -> Reading {
        let used_ms = self
            .directories()
            .iter()
            .filter_map(|directory| directory.log_directory().last_used_ms());
        Reading::of(used_ms.fold(self.environment().clock.now_ms(), i64::max))
    }

    /// Compares the clocks in the background, because a broker has come or gone.
    pub(crate) fn compare_clocks_again(&self) {
        self.shared()
            .clocks
            .is_outdated
            .store(true, Ordering::Relaxed);
        self.shared().clocks.has_change.notify_one();
    }

    /// Logs what the last comparison has shown, unless that was `said` already.
    fn report_clock(&self, said: Verdict, is_unknown: bool) -> Verdict {
        let (verdict, distance) = match (self.clock_lead(), self.clock_lag()) {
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

    /// The time for the timestamps of records, in milliseconds since 1970: the time of this broker's clock, unless that
    /// is far behind most others.
    #[must_use]
    pub fn timestamp_ms(&self) -> i64 {
        self.shared()
            .clocks
            .corrected(self.environment().clock.now_ms())
    }

    /// A clock that shows [`Self::timestamp_ms`].
    #[must_use]
    pub fn timestamp_clock(&self) -> Arc<dyn WallClock> {
        Arc::new(TimestampClock {
            own: Arc::clone(&self.environment().clock),
            shared: Arc::clone(self.shared()),
        })
    }

    /// By how much this broker's clock is behind most other brokers', if it uses their time instead.
    #[must_use]
    pub fn clock_lag(&self) -> Option<Duration> {
        self.shared()
            .clocks
            .lag_of(self.environment().clock.now_ms())
    }

    /// By how much this broker's clock is ahead of most other brokers', if that is so far that it is not trusted.
    #[must_use]
    pub fn clock_lead(&self) -> Option<Duration> {
        self.shared()
            .clocks
            .lead_of(self.environment().clock.now_ms())
    }

    /// The time by which state may expire, in milliseconds since 1970: the time of this broker's clock, or the
    /// majority's if this clock is far ahead. `None` if it is far ahead, and no majority of the clocks agrees. It
    /// relies on the last [`Self::compare_clocks`].
    #[must_use]
    pub fn expiry_time_ms(&self) -> Option<i64> {
        self.shared()
            .clocks
            .expiry_time_ms(self.environment().clock.now_ms())
    }
}

impl Partition {
    /// Like [`ReplicaManager::expiry_time_ms`], for the records of this partition. Also `None` while the partition has
    /// other replicas, and no other broker has run since the start of this one.
    #[must_use]
    pub fn expiry_time_ms(&self) -> Option<i64> {
        let clocks = &self.directory().shared.clocks;
        let awaits_others = clocks.last.lock().is_some_and(|last| last.awaits_others);
        if awaits_others && !self.is_sole_replica.load(Ordering::Relaxed) {
            return None;
        }

        clocks.expiry_time_ms(self.environment.clock.now_ms())
    }

    /// Whether another broker has reported its time since the start of this one.
    pub(crate) fn has_compared_clocks(&self) -> bool {
        let last = self.directory().shared.clocks.last.lock();
        last.is_some_and(|last| last.others.is_some())
    }

    /// Behaves as if the other brokers had just reported the time of this clock.
    #[cfg(test)]
    pub(crate) fn confirm_clock(&self) {
        let own = Reading::of(self.environment.clock.now_ms());
        *self.directory().shared.clocks.last.lock() = Some(Comparison {
            own,
            others: Some(own),
            awaits_others: false,
            verdict: Verdict::Right,
        });
    }

    /// The latest time by which another broker may let records expire, in milliseconds since 1970. `None` if
    /// [`Self::expiry_time_ms`] is. It is ahead by at most half the retention, or even new records would have expired.
    pub(crate) fn latest_expiry_time_ms(&self) -> Option<i64> {
        let majority_ms = self
            .directory()
            .shared
            .clocks
            .corrected(self.expiry_time_ms()?);
        let skew_ms = (self.config().retention_ms / 2).clamp(0, SKEW_MAX_MS);

        Some(majority_ms.saturating_add(skew_ms))
    }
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
