//! Compares this broker's clock with those of other brokers. One that is far ahead would expire records that its
//! followers then delete, too.

use std::sync::atomic::Ordering;
use std::time::Duration;

use dohle_model::BrokerId;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::partition::Partition;
use crate::replica_manager::ReplicaManager;

/// A clock is far ahead beyond this, in milliseconds.
const SKEW_MAX_MS: i64 = 5 * 60 * 1000;
/// How long a comparison holds, unless this clock jumps.
const VALIDITY: Duration = Duration::from_secs(60);
const ANSWER_MAX: Duration = Duration::from_secs(2);
/// How many other brokers are asked.
const ASKED_MAX: usize = 5;

/// What this broker knows about the other clocks.
#[derive(Debug, Default)]
pub(crate) struct Clocks {
    last: Mutex<Option<Comparison>>,
    comparing: tokio::sync::Mutex<()>,
}

/// Times in milliseconds since 1970.
#[derive(Clone, Copy, Debug)]
struct Comparison {
    at: Instant,
    own_ms: i64,
    /// The time that most other clocks did not exceed. `None` if no broker has ever answered.
    others_ms: Option<i64>,
    /// Whether there are other brokers, and all have been down since the start. A wrong clock is likeliest then.
    awaits_others: bool,
}

impl Comparison {
    fn elapsed_ms(self) -> i64 {
        i64::try_from(self.at.elapsed().as_millis()).unwrap_or(i64::MAX)
    }

    fn others_now_ms(self) -> Option<i64> {
        self.others_ms.map(|others_ms| others_ms.saturating_add(self.elapsed_ms()))
    }

    fn is_current(self, now_ms: i64) -> bool {
        let jump_ms = now_ms.saturating_sub(self.own_ms).saturating_sub(self.elapsed_ms());
        !self.awaits_others && self.at.elapsed() < VALIDITY && jump_ms.saturating_abs() < SKEW_MAX_MS
    }
}

impl Clocks {
    /// By how much `now_ms` is ahead of most other brokers' clocks, if that is far.
    pub(crate) fn lead_of(&self, now_ms: i64) -> Option<Duration> {
        let lead_ms = now_ms.saturating_sub((*self.last.lock())?.others_now_ms()?);
        (lead_ms > SKEW_MAX_MS).then(|| Duration::from_millis(lead_ms.unsigned_abs()))
    }
}

/// The time that more than half of the given ones do not exceed.
fn upper_median(mut times_ms: Vec<i64>) -> Option<i64> {
    times_ms.sort_unstable();
    times_ms.get(times_ms.len() / 2).copied()
}

impl ReplicaManager {
    /// Asks other brokers for their time, unless that was done just now. This has to precede each deletion by time.
    pub async fn compare_clocks(&self) {
        let clocks = &self.shared().clocks;
        let clock = &self.environment().clock;
        let _comparing = clocks.comparing.lock().await;
        let last = *clocks.last.lock();
        if last.is_some_and(|last| last.is_current(clock.now_ms())) {
            return;
        }
        let image = self.newest_image();
        let own = self.node_id();
        let mut others: Vec<BrokerId> = image.brokers().map(|broker| broker.id).filter(|id| *id != own).collect();
        let is_alone = others.is_empty();
        others.retain(|id| image.is_active(*id));
        let are_all_down = !is_alone && others.is_empty();
        // Beginning with the next id, so that not all brokers ask the same ones.
        others.sort_by_key(|id| (*id < own, *id));
        let deadline = Instant::now() + ANSWER_MAX;
        let asked = others.into_iter().take(ASKED_MAX).map(|id| self.peers().time_ms(id, deadline));
        let answered = upper_median(join_all(asked).await.into_iter().flatten().collect());
        let others_ms = answered.or(last.and_then(Comparison::others_now_ms)).filter(|_| !is_alone);
        let was_ahead =
            last.is_some_and(|it| it.others_ms.is_some_and(|others_ms| it.own_ms - others_ms > SKEW_MAX_MS));
        let awaits_others = are_all_down && last.is_none_or(|last| last.awaits_others);
        if awaits_others && last.is_none() {
            tracing::warn!(
                "no other broker runs to compare clocks with; until one does, no replicated log expires by time"
            );
        }
        *clocks.last.lock() = Some(Comparison { at: Instant::now(), own_ms: clock.now_ms(), others_ms, awaits_others });
        match self.clock_lead() {
            Some(lead) if !was_ahead => tracing::error!(
                ahead_seconds = lead.as_secs(),
                "this broker's clock is far ahead of most other brokers'; it deletes nothing by time until they agree"
            ),
            None if was_ahead => tracing::info!("this broker's clock agrees with the other brokers' again"),
            _ => {}
        }
    }

    /// By how much this broker's clock is ahead of most other brokers', if that keeps it from deleting by time.
    #[must_use]
    pub fn clock_lead(&self) -> Option<Duration> {
        self.shared().clocks.lead_of(self.environment().clock.now_ms())
    }
}

impl Partition {
    /// Whether records may expire by a time of this broker's clock, after [`ReplicaManager::compare_clocks`].
    #[must_use]
    pub fn trusts_time(&self, now_ms: i64) -> bool {
        let clocks = &self.directory().shared.clocks;
        let awaits_others = clocks.last.lock().is_some_and(|last| last.awaits_others);
        clocks.lead_of(now_ms).is_none() && (!awaits_others || self.is_sole_replica.load(Ordering::Relaxed))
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
}
