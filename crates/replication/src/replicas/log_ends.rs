//! Remembers when the logs grew, so that a producer's clock cannot falsify the age of a record.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use dohle_model::Offset;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::partition::{Partition, PartitionKey};
use crate::replicas::hosted_topics::FixedHashMap;

/// How often the ends of all logs are noted.
pub(crate) const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);
/// The most samples per partition. The older they are, the further apart they lie.
const SAMPLES_MAX: usize = 32;
/// A timestamp that misses the samples by less comes from a good clock, and a producer that has waited a little.
const TIMESTAMP_ERROR_MAX: Duration = Duration::from_secs(10);

/// The end of a log at one point in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Sample {
    at: Instant,
    end: Offset,
}

/// The growth of one log while its replica has been in sync.
#[derive(Debug, Default)]
struct Growth(VecDeque<Sample>);

impl Growth {
    fn note(&mut self, now: Instant, end: Offset) {
        if let Some(last) = self.0.back().copied() {
            if end < last.end {
                // The log was truncated, or belongs to another topic.
                self.0.clear();
            } else if end == last.end && self.0.len() > 1 && self.0[self.0.len() - 2].end == end {
                // Of a time without appends, only the beginning and the end are needed.
                self.0.back_mut().expect("there are two").at = now;
                return;
            }
        }

        self.0.push_back(Sample { at: now, end });

        if self.0.len() > SAMPLES_MAX {
            // The gap that a sample leaves is the error of the ages in it.
            let error = |at: &usize| {
                let before = self.0[at - 1].at;
                let after = self.0[at + 1].at;
                (after - before).div_duration_f32(now - after + SAMPLE_INTERVAL)
            };
            let least_needed =
                (1..SAMPLES_MAX).min_by(|left, right| error(left).total_cmp(&error(right)));
            self.0.remove(least_needed.unwrap_or(1));
        }
    }

    /// The time since the record at `offset` was appended, given that the log ends at `end` now. The age by its
    /// timestamp is more exact than the samples, so it counts unless they contradict it.
    fn age(
        &self,
        offset: Offset,
        by_timestamp: Option<Duration>,
        now: Instant,
        end: Offset,
    ) -> Option<Duration> {
        let at = self.0.partition_point(|sample| sample.end <= offset);
        let after = self.0.get(at).copied().unwrap_or(Sample { at: now, end });
        let least = now.duration_since(after.at);
        let Some(before) = at.checked_sub(1).and_then(|at| self.0.get(at)) else {
            return by_timestamp.map(|age| age.max(least));
        };

        let most = now.duration_since(before.at);
        if let Some(age) = by_timestamp
            && age + TIMESTAMP_ERROR_MAX >= least
            && age <= most + TIMESTAMP_ERROR_MAX
        {
            // A follower gets a record a little after its leader, so the record may be older than `most`.
            return Some(age.max(least));
        }

        let grown = after.end.0 - before.end.0;
        let position = offset.0 - before.end.0;
        #[expect(clippy::cast_precision_loss, reason = "an estimate")]
        let share = if grown > 0 {
            (position as f64 / grown as f64).clamp(0.0, 1.0)
        } else {
            1.0
        };

        Some(most.saturating_sub((most - least).mul_f64(share)))
    }
}

/// The growth of all logs that are in sync here. Followers note it, too, because they may be elected.
#[derive(Debug, Default)]
pub(crate) struct LogEnds(Mutex<FixedHashMap<PartitionKey, (Weak<Partition>, Growth)>>);

impl LogEnds {
    /// Begins the samples of a replica, or discards them: one that is out of sync gets records long after their append.
    pub(crate) fn set_in_sync(&self, partition: &Arc<Partition>, is_in_sync: bool) {
        let mut all = self.0.lock();

        if !is_in_sync {
            all.remove(&partition.key());
            return;
        }

        let is_known = all
            .get(&partition.key())
            .is_some_and(|(known, _)| known.as_ptr() == Arc::as_ptr(partition));
        if !is_known {
            let first = Sample {
                at: Instant::now(),
                end: partition.reader().log_end_offset(),
            };
            all.insert(
                partition.key(),
                (Arc::downgrade(partition), Growth([first].into())),
            );
        }
    }

    /// Notes the current ends of the logs, and forgets those that are closed.
    pub(crate) fn note(&self) {
        let mut all = self.0.lock();
        let now = Instant::now();
        all.retain(|_, (partition, growth)| {
            let Some(partition) = partition.upgrade() else {
                return false;
            };
            if partition.is_closed() {
                return false;
            }

            growth.note(now, partition.reader().log_end_offset());
            true
        });
    }

    /// Whether the record at `offset` was appended after the first sample.
    pub(crate) fn covers(&self, partition: &Partition, offset: Offset) -> bool {
        self.0
            .lock()
            .get(&partition.key())
            .and_then(|(_, growth)| growth.0.front())
            .is_some_and(|it| it.end <= offset)
    }

    /// The time since the record at `offset` was appended, whose timestamp gives the age `by_timestamp`. `None` if it
    /// has none, and is older than the first sample.
    pub(crate) fn age(
        &self,
        partition: &Partition,
        offset: Offset,
        by_timestamp: Option<Duration>,
    ) -> Option<Duration> {
        match self.0.lock().get(&partition.key()) {
            Some((_, growth)) => growth.age(
                offset,
                by_timestamp,
                Instant::now(),
                partition.reader().log_end_offset(),
            ),
            None => by_timestamp,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A log that grows by ten records a second.
    fn steady(start: Instant, samples: u32) -> Growth {
        let mut growth = Growth::default();
        for step in 0..samples {
            growth.note(
                start + step * SAMPLE_INTERVAL,
                Offset(i64::from(step) * 100),
            );
        }

        growth
    }

    #[test]
    fn time_is_interpolated_however_long_ago() {
        let start = Instant::now();
        let growth = steady(start, 1000);
        assert!(growth.0.len() <= SAMPLES_MAX);

        let now = start + 1000 * SAMPLE_INTERVAL;
        let end = Offset(100_000);
        for offset in [0, 55, 1234, 50_000, 99_899, 99_950, 99_999] {
            let exact = start + Duration::from_millis(u64::try_from(offset).unwrap() * 100);
            let found = now - growth.age(Offset(offset), None, now, end).unwrap();
            let error = found.max(exact).duration_since(found.min(exact));
            assert!(error < Duration::from_millis(1), "{offset}: {error:?}");
        }
    }

    #[test]
    fn times_without_appends_keep_their_length() {
        let start = Instant::now();
        let mut growth = Growth::default();
        for step in 0..100 {
            growth.note(
                start + step * SAMPLE_INTERVAL,
                Offset(if step < 50 { 7 } else { 8 }),
            );
        }

        assert_eq!(growth.0.len(), 4);

        let now = start + 100 * SAMPLE_INTERVAL;
        let at = |offset, end| {
            growth
                .age(Offset(offset), None, now, Offset(end))
                .map(|age| now - age)
        };
        assert_eq!(at(6, 8), None, "appended before the first sample");
        assert_eq!(at(7, 8), Some(start + 49 * SAMPLE_INTERVAL));
        assert_eq!(at(8, 9), Some(start + 99 * SAMPLE_INTERVAL));
    }

    #[test]
    fn every_record_of_a_quiet_log_has_its_own_age_although_samples_were_dropped() {
        // One record arrives in each hour, for four days.
        let start = Instant::now();
        let hour = 360 * SAMPLE_INTERVAL;

        let mut growth = Growth::default();
        for step in 0..96 * 360 {
            growth.note(start + step * SAMPLE_INTERVAL, Offset((step / 360).into()));
        }

        for offset in 0..95 {
            let age = (95 - offset) * hour + SAMPLE_INTERVAL / 2;
            assert_eq!(
                growth.age(
                    Offset(offset.into()),
                    Some(age),
                    start + 96 * hour,
                    Offset(95)
                ),
                Some(age)
            );
        }
    }

    #[test]
    fn timestamp_that_the_samples_contradict_does_not_count() {
        let start = Instant::now();
        let growth = steady(start, 10);
        let now = start + 10 * SAMPLE_INTERVAL;
        for wrong in [Duration::ZERO, Duration::from_secs(86_400)] {
            assert_eq!(
                growth.age(Offset(200), Some(wrong), now, Offset(1000)),
                Some(8 * SAMPLE_INTERVAL)
            );
        }

        // Whatever was there at the first sample is at least as old as that.
        assert_eq!(
            growth.age(Offset(-1), Some(Duration::ZERO), now, Offset(1000)),
            Some(10 * SAMPLE_INTERVAL)
        );
    }

    #[test]
    fn records_without_usable_timestamps_are_dated_within_a_factor_of_two_however_unevenly_they_came()
     {
        // Nearly all records arrive in the first minute of a day.
        let start = Instant::now();
        let mut growth = Growth::default();
        let end = |step: u32| Offset((step.min(6) * 1_000_000 + step).into());
        for step in 0..=8640 {
            growth.note(start + step * SAMPLE_INTERVAL, end(step));
        }

        for step in 0..8640 {
            let found = growth
                .age(end(step), None, start + 8640 * SAMPLE_INTERVAL, end(8640))
                .unwrap();
            let age = (8640 - step) * SAMPLE_INTERVAL;
            assert!(
                (age / 2..=age * 2).contains(&found),
                "{found:?} instead of {age:?}"
            );
        }
    }

    #[test]
    fn truncated_log_begins_again() {
        let start = Instant::now();
        let mut growth = steady(start, 10);
        growth.note(start + 10 * SAMPLE_INTERVAL, Offset(50));
        assert_eq!(growth.0.len(), 1);
        assert_eq!(
            growth.age(Offset(10), None, start + 11 * SAMPLE_INTERVAL, Offset(60)),
            None
        );
    }
}
