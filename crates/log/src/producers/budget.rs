//! The memory that all logs of a node may use for the state of their producers.
//!
//! The measures grow stronger with the part of the budget that is in use:
//!
//! - Above a half, producers expire early if they have been idle for so long that they no longer retry.
//! - Above three quarters, so do the producers of past batches that look idle by their timestamps and have not retried
//!   for over a minute. A replay brings back producers that had expired early, and would otherwise keep out new ones
//!   for five minutes.
//! - From seven eighths on, leaders refuse producers that are new to a partition. The last eighth is for remembering
//!   them.
//! - Followers and recovery cannot refuse a batch, and may meet the producers of days within seconds. Above five
//!   quarters, they forget producers that look idle by their timestamps, and above twice as much the earliest ones in
//!   any case.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};
use std::time::Duration;

/// How long a producer may retry a batch: the default `delivery.timeout.ms` of librdkafka. That of Java is two minutes.
pub(crate) const RETRY_MAX_MS: i64 = 300_000;
/// The number of rounds that a producer must have been idle for. The first one may come just after its batch.
pub(crate) const RETRY_MAX_ROUNDS: u16 = 31;
/// Like [`RETRY_MAX_ROUNDS`], for a producer whose last batch was replayed or caught up on, and is older than that by
/// its timestamp. The timestamp may be that of an event, so the producer gets more than the default
/// `request.timeout.ms` of librdkafka, which is twice Java's. New producers wait meanwhile, but for less than Java's
/// `delivery.timeout.ms`.
pub(crate) const PAST_RETRY_MAX_ROUNDS: u16 = 8;
/// The time between two warnings about the same measure.
const WARNING_INTERVAL_MS: u64 = 60_000;

/// The memory that all logs of a node may use for the state of their producers.
#[derive(Debug)]
pub struct ProducerBudget {
    limit_bytes: usize,
    used_bytes: AtomicUsize,
    pub(crate) expired: Measure,
    pub(crate) refused: Measure,
    pub(crate) dropped: Measure,
}

/// How often a measure was taken since the last warning about it.
#[derive(Debug, Default)]
pub(crate) struct Measure {
    count: AtomicUsize,
    warned_ms: AtomicI64,
}

impl Measure {
    pub(crate) fn add(&self, count: usize) {
        self.count.fetch_add(count, Ordering::Relaxed);
    }

    fn was_taken(&self) -> bool {
        self.count.load(Ordering::Relaxed) > 0 || self.warned_ms.load(Ordering::Relaxed) != 0
    }

    /// Returns the count if a warning is due, and resets it.
    fn take_if_due(&self, now_ms: i64) -> Option<usize> {
        let is_due = now_ms.abs_diff(self.warned_ms.load(Ordering::Relaxed)) >= WARNING_INTERVAL_MS;
        if !is_due {
            return None;
        }

        let count = self.count.swap(0, Ordering::Relaxed);
        if count == 0 {
            return None;
        }

        self.warned_ms.store(now_ms, Ordering::Relaxed);
        Some(count)
    }
}

/// The bytes of the producers that may expire early, by the number of rounds for which they have been idle.
#[derive(Debug, Default)]
pub struct IdleProducers(pub(crate) BTreeMap<u16, usize>);

impl ProducerBudget {
    /// The least time between two rounds, see [`PartitionLog::age_producers`](crate::PartitionLog::age_producers). Idle
    /// time is counted in rounds because neither the timestamps of records nor the wall clock measure it reliably.
    pub const ROUND: Duration = Duration::from_secs(10);

    /// Creates a budget of which nothing is used.
    #[must_use]
    pub fn new(limit_bytes: usize) -> Arc<Self> {
        Arc::new(Self {
            limit_bytes,
            used_bytes: AtomicUsize::new(0),
            expired: Measure::default(),
            refused: Measure::default(),
            dropped: Measure::default(),
        })
    }

    /// The bytes that the logs use. May exceed the limit.
    #[must_use]
    pub fn used_bytes(&self) -> usize {
        self.used_bytes.load(Ordering::Relaxed)
    }

    /// The use above which leaders refuse new producers, in bytes.
    #[must_use]
    pub fn admission_limit_bytes(&self) -> usize {
        self.limit_bytes / 8 * 7
    }

    /// Records that a log which used `before` bytes now uses `after`.
    pub(crate) fn change(&self, before: usize, after: usize) {
        self.used_bytes
            .fetch_add(after.wrapping_sub(before), Ordering::Relaxed);
    }

    fn bytes_above(&self, eighths: usize) -> usize {
        self.used_bytes()
            .saturating_sub((self.limit_bytes / 8).saturating_mul(eighths))
    }

    /// Whether enough is in use that rounds are worth their time. Without them, producers only seem less idle than they
    /// are.
    #[must_use]
    pub fn needs_rounds(&self) -> bool {
        self.bytes_above(2) > 0
    }

    /// Whether a producer may have been forgotten for lack of memory. The memory in use hints at the time before the
    /// start.
    pub(crate) fn may_have_forgotten(&self) -> bool {
        self.expired.was_taken() || self.dropped.was_taken() || self.needs_rounds()
    }

    /// Whether producers that no longer retry should expire.
    pub(crate) fn is_short(&self) -> bool {
        self.bytes_above(4) > 0
    }

    /// Whether timestamps should decide about the producers of past batches.
    pub(crate) fn is_nearly_full(&self) -> bool {
        self.bytes_above(6) > 0
    }

    pub(crate) fn has_room_for_producers(&self) -> bool {
        self.used_bytes() <= self.admission_limit_bytes()
    }

    pub(crate) fn has_room_for_refusals(&self) -> bool {
        self.bytes_above(8) == 0
    }

    /// Whether more is in use than a leader would have accepted.
    pub(crate) fn is_exceeded(&self) -> bool {
        self.bytes_above(10) > 0
    }

    /// The bytes that must be freed even if that costs producers which may still retry.
    pub(crate) fn bytes_above_ceiling(&self) -> usize {
        self.bytes_above(20)
    }

    /// Returns from how many idle rounds on producers must expire, so that the longest idle ones free enough. `None` if
    /// none must or may.
    #[must_use]
    pub fn rounds_to_expire(&self, idle: &IdleProducers) -> Option<u16> {
        let mut missing_bytes = self.bytes_above(4);
        let mut least = None;
        for (rounds, bytes) in idle.0.iter().rev() {
            if missing_bytes == 0 {
                break;
            }
            missing_bytes = missing_bytes.saturating_sub(*bytes);
            least = Some(*rounds);
        }

        least
    }

    /// Warns of the measures that were taken, of each at most once a minute.
    pub fn warn(&self, now_ms: i64) {
        let budget_bytes = self.limit_bytes;

        if let Some(producers) = self.expired.take_if_due(now_ms) {
            tracing::warn!(
                producers,
                budget_bytes,
                "idle producers have expired before producer.id.expiration.ms, because the memory for their state is \
                 short; let applications reuse their producers, or raise memory.limit.bytes"
            );
        }

        if let Some(batches) = self.refused.take_if_due(now_ms) {
            tracing::warn!(
                batches,
                budget_bytes,
                "producers that are new to a partition get NOT_ENOUGH_REPLICAS until others have been idle for five \
                 minutes, because the memory for their state is used up; let applications reuse their producers or set \
                 enable.idempotence=false, or raise memory.limit.bytes"
            );
        }

        if let Some(producers) = self.dropped.take_if_due(now_ms) {
            tracing::warn!(
                producers,
                budget_bytes,
                "recovered or replicated logs have more producers than fit into the memory, so the earliest were \
                 forgotten, and a batch that one of them still retries could be written twice; give all brokers the same \
                 memory.limit.bytes, or raise it"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longest_idle_producers_expire_until_half_of_the_budget_is_free() {
        let budget = ProducerBudget::new(8000);
        let idle = IdleProducers(BTreeMap::from([(40, 1000), (50, 1000), (60, 1000)]));
        let mut before = 0;
        for (used, expected) in [
            (4000, None),
            (5000, Some(60)),
            (5001, Some(50)),
            (9000, Some(40)),
            (100, None),
        ] {
            budget.change(std::mem::replace(&mut before, used), used);
            assert_eq!(budget.rounds_to_expire(&idle), expected, "{used} bytes");
        }
    }

    #[test]
    fn rounds_cover_the_time_of_retries() {
        let least = ProducerBudget::ROUND * u32::from(RETRY_MAX_ROUNDS - 1);
        assert_eq!(i64::try_from(least.as_millis()), Ok(RETRY_MAX_MS));
    }

    #[test]
    fn warnings_are_a_minute_apart_and_count_everything() {
        let measure = Measure::default();
        assert_eq!(measure.take_if_due(100_000), None);

        measure.add(2);
        assert_eq!(measure.take_if_due(100_001), Some(2));

        measure.add(3);
        assert_eq!(measure.take_if_due(160_000), None);

        measure.add(4);
        assert_eq!(measure.take_if_due(160_001), Some(7));
    }
}
