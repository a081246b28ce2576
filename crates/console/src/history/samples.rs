//! The samples of the last hour. Their size does not grow with the number of groups.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use dohle_client::ClientError;
use dohle_client::admin::{GroupLag, GroupLags, Lag, LagHistory, Offsets};

/// For how long a sample is kept.
pub(super) const KEPT_MS: i64 = 3_600_000;
/// The number of groups that have a history.
const TRACKED_MAX: usize = 64;
/// The number of groups that are tracked because the viewer has looked at them.
const WATCHED_MAX: usize = 16;
/// The number of groups that are tracked because they are furthest behind.
const FURTHEST_MAX: usize = 5;
const CHART_STEP_MIN_MS: i64 = 10_000;

/// The lag of a group at one time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LagPoint {
    pub(crate) time_ms: i64,
    records: Option<f32>,
    seconds: Option<f32>,
}

impl LagPoint {
    /// Creates a point. A lag that lacks partitions counts as unknown, because the smaller sum would look like
    /// progress.
    fn new(time_ms: i64, lag: Lag) -> Self {
        let lag = if lag.unanswered_partition_count() == 0 {
            lag
        } else {
            Lag::default()
        };

        Self {
            time_ms,
            records: lag.records.map(|records| records as f32),
            seconds: lag.age.map(|age| age.as_secs_f32()),
        }
    }

    /// The point of a chart of records, if their number is known.
    pub(crate) fn records(&self) -> Option<(i64, f64)> {
        Some((self.time_ms, self.records?.into()))
    }

    /// The point of a chart of the oldest record's age, if that is known.
    pub(crate) fn seconds(&self) -> Option<(i64, f64)> {
        Some((self.time_ms, self.seconds?.into()))
    }
}

#[derive(Debug, Default)]
pub(crate) struct Samples {
    /// The groups with the oldest unread records in the latest sample, the oldest first, and then those whose
    /// lag does not show what is wrong.
    pub(crate) furthest_behind: Vec<(String, GroupLag)>,
    /// The age in seconds of the oldest record that any group has yet to read, by time.
    longest_lags: VecDeque<(i64, f64)>,
    /// When the latest sample was taken.
    pub(crate) lag_time_ms: Option<i64>,
    /// Whether all coordinators and leaders have answered for the latest sample.
    pub(crate) has_all_lags: bool,
    /// When the charts got their latest points.
    charted_ms: Option<i64>,
    /// Why the latest sample lacks groups, if it does.
    pub(crate) lag_error: Option<ClientError>,
    /// Whether the traffic is to be derived from end offsets, because the brokers do not report it to this viewer.
    pub(crate) wants_end_offsets: bool,
    /// The records per second that were appended to all topics, by time.
    pub(crate) record_rates: VecDeque<(i64, f64)>,
    /// The records per second of each topic that has grown between the last two samples.
    pub(crate) topic_rates: BTreeMap<String, f64>,
    /// Why the latest sample has no end offsets, if it has none.
    pub(crate) traffic_error: Option<ClientError>,
    lags: BTreeMap<String, VecDeque<LagPoint>>,
    /// The watched groups, the latest first.
    watched: VecDeque<String>,
    end_offsets: Option<(i64, Offsets)>,
}

impl Samples {
    /// The lag of a group, oldest first.
    pub(crate) fn lag_of(&self, group_id: &str) -> impl Iterator<Item = &LagPoint> {
        self.lags.get(group_id).into_iter().flatten()
    }

    /// Up to `count` groups that were furthest behind at some time. They are ordered by id, so that each keeps its
    /// colour.
    pub(crate) fn highest_peaks(&self, count: usize) -> BTreeSet<&str> {
        let peak = |points: &VecDeque<LagPoint>| {
            points
                .iter()
                .filter_map(|point| point.seconds)
                .fold(0.0, f32::max)
        };

        let mut peaks: Vec<_> = self
            .lags
            .iter()
            .map(|(id, points)| (id.as_str(), peak(points)))
            .collect();
        peaks.sort_by(|(_, left), (_, right)| right.total_cmp(left));

        peaks
            .into_iter()
            .take(count)
            .filter(|(_, peak)| *peak > 0.0)
            .map(|(id, _)| id)
            .collect()
    }

    /// Tracks a group from the next sample on. Returns whether it was not watched before.
    pub(super) fn watch(&mut self, group_id: &str) -> bool {
        let is_new = !self.watched.iter().any(|watched| watched == group_id);
        self.watched.retain(|watched| watched != group_id);
        self.watched.truncate(WATCHED_MAX - 1);
        self.watched.push_front(group_id.to_owned());
        is_new
    }

    /// Puts the brokers' samples before those that are here already.
    pub(super) fn add_earlier(&mut self, now_ms: i64, earlier: LagHistory) {
        for (id, samples) in earlier {
            let points = self.lags.entry(id).or_default();
            let first_ms = points.front().map_or(now_ms, |point| point.time_ms);
            for (age, lag) in samples.into_iter().rev() {
                let time_ms =
                    now_ms.saturating_sub(i64::try_from(age.as_millis()).unwrap_or(i64::MAX));

                // The brokers count in whole seconds, so a sample that is here may arrive again with another time.
                if time_ms < first_ms - 2000 {
                    points.push_front(LagPoint::new(time_ms, lag));
                }
            }
        }
    }

    /// The time of the oldest sample of any group.
    pub(crate) fn first_lag_ms(&self) -> Option<i64> {
        let of_groups = self
            .lags
            .values()
            .filter_map(|points| Some(points.front()?.time_ms));

        of_groups
            .chain(self.longest_lags.front().map(|(time_ms, _)| *time_ms))
            .min()
    }

    /// The age in seconds of the oldest record that any group has yet to read, by time. The brokers' samples of
    /// different groups are not compared, so this is only for a time without [peaks](Self::highest_peaks).
    pub(crate) fn longest_lag_points(&self) -> Vec<(i64, f64)> {
        let own_ms = self
            .longest_lags
            .front()
            .map_or(i64::MAX, |(time_ms, _)| *time_ms);
        let earlier = self
            .lags
            .values()
            .flatten()
            .filter_map(LagPoint::seconds)
            .filter(|(time_ms, _)| *time_ms < own_ms);

        let earlier: BTreeMap<i64, f64> = earlier.collect();
        earlier
            .into_iter()
            .chain(self.longest_lags.iter().copied())
            .collect()
    }

    pub(super) fn add_lags(&mut self, now_ms: i64, lags: Result<GroupLags, ClientError>) {
        let (groups, error) = match lags {
            Ok(lags) => (lags.groups, lags.failures.into_values().next()),
            Err(error) => (BTreeMap::new(), Some(error)),
        };
        let is_measured = |group: &GroupLag| {
            !group.is_lag_omitted && group.total().unanswered_partition_count() == 0
        };

        let had_gaps = self.lag_time_ms.replace(now_ms).is_some() && !self.has_all_lags;
        self.has_all_lags = error.is_none() && groups.values().all(is_measured);
        self.lag_error = error;

        let mut totals: Vec<(&String, Lag)> = groups
            .iter()
            .map(|(id, group)| (id, group.total()))
            .collect();
        totals.sort_by_key(|(_, lag)| {
            Reverse((
                lag.age.filter(|age| !age.is_zero()),
                lag.records.unwrap_or(0),
            ))
        });

        let furthest = totals
            .iter()
            .filter(|(_, lag)| lag.records > Some(0) || !lag.findings().is_empty())
            .take(FURTHEST_MAX);
        self.furthest_behind = furthest
            .map(|(id, _)| ((*id).clone(), groups[*id].clone()))
            .collect();

        // Samples with gaps follow each other quickly, which must not swell the charts.
        let is_early = self
            .charted_ms
            .is_some_and(|at_ms| (0..CHART_STEP_MIN_MS).contains(&(now_ms - at_ms)));
        if is_early && had_gaps && !self.has_all_lags {
            return;
        }

        self.charted_ms = Some(now_ms);
        self.longest_lags
            .retain(|(time_ms, _)| (now_ms - KEPT_MS..now_ms).contains(time_ms));

        let longest = match self.furthest_behind.first() {
            Some((_, group)) if group.total().records > Some(0) => group.total().age,
            _ => self.lag_error.is_none().then_some(Duration::ZERO),
        };
        let is_complete = totals
            .iter()
            .all(|(_, lag)| lag.unanswered_partition_count() == 0);
        if is_complete && let Some(age) = longest {
            self.longest_lags.push_back((now_ms, age.as_secs_f64()));
        }

        let is_needed = |id: &String| {
            self.watched.contains(id) || self.furthest_behind.iter().any(|(it, _)| it == id)
        };
        totals.sort_by_cached_key(|(id, _)| Reverse((is_needed(id), self.lags.contains_key(*id))));

        let mut tracked = BTreeMap::new();
        for (id, lag) in totals.into_iter().take(TRACKED_MAX) {
            let mut points = self.lags.remove(id).unwrap_or_default();
            points.push_back(LagPoint::new(now_ms, lag));
            tracked.insert(id.clone(), points);
        }

        // The coordinator of a missing group may be restarting, so its history stays while there is room.
        let room = TRACKED_MAX - tracked.len();
        tracked.extend(std::mem::take(&mut self.lags).into_iter().take(room));
        tracked.retain(|_, points| {
            points.retain(|point| (now_ms - KEPT_MS..=now_ms).contains(&point.time_ms));
            !points.is_empty()
        });
        self.lags = tracked;
    }

    pub(super) fn add_end_offsets(&mut self, now_ms: i64, offsets: Result<Offsets, ClientError>) {
        self.traffic_error = offsets.as_ref().err().cloned();
        self.topic_rates.clear();
        self.record_rates
            .retain(|(time_ms, _)| (now_ms - KEPT_MS..now_ms).contains(time_ms));

        let Ok(offsets) = offsets else { return };

        if let Some((earlier_ms, earlier)) = self
            .end_offsets
            .take()
            .filter(|(earlier_ms, _)| *earlier_ms < now_ms)
        {
            let seconds = (now_ms - earlier_ms) as f64 / 1000.0;
            for (partition, offset) in &offsets {
                // Nothing is known about the growth of a partition that was missing, or has been created again.
                let growth = earlier
                    .get(partition)
                    .map_or(0, |earlier| offset.saturating_sub(*earlier));
                if growth > 0 {
                    *self.topic_rates.entry(partition.0.clone()).or_default() +=
                        growth as f64 / seconds;
                }
            }

            self.record_rates.push_back((
                now_ms,
                self.topic_rates.values().fold(0.0, |sum, rate| sum + rate),
            ));
        }

        self.end_offsets = Some((now_ms, offsets));
    }
}

#[cfg(test)]
mod tests {
    use dohle_client::admin::TopicLag;

    use super::*;

    /// Groups `g0`, `g1` and so on, each as many records and seconds behind as `behind` says.
    fn lags(behind: impl IntoIterator<Item = u32>) -> Result<GroupLags, ClientError> {
        let groups = behind.into_iter().enumerate().map(|(index, behind)| {
            let lag = Lag {
                records: Some(behind.into()),
                age: Some(Duration::from_secs(behind.into())),
                ..Lag::default()
            };
            let topics = [(
                "orders".to_owned(),
                TopicLag {
                    lag,
                    ..TopicLag::default()
                },
            )]
            .into();

            (
                format!("g{index}"),
                GroupLag {
                    topics,
                    ..GroupLag::default()
                },
            )
        });

        Ok(GroupLags {
            groups: groups.collect(),
            ..GroupLags::default()
        })
    }

    fn records(samples: &Samples, group_id: &str) -> Vec<(i64, f64)> {
        samples
            .lag_of(group_id)
            .filter_map(LagPoint::records)
            .collect()
    }

    #[test]
    fn among_many_groups_the_watched_and_the_furthest_behind_are_tracked() {
        let mut samples = Samples::default();
        samples.add_lags(0, lags(0..1000));
        samples.watch("g500");
        samples.add_lags(10, lags((0..1000).rev()));
        assert_eq!(samples.lags.len(), TRACKED_MAX);

        let furthest: Vec<_> = samples
            .furthest_behind
            .iter()
            .map(|(id, _)| id.as_str())
            .collect();
        assert_eq!(furthest, ["g0", "g1", "g2", "g3", "g4"]);
        assert_eq!(records(&samples, "g0"), [(10, 999.0)]);
        assert_eq!(records(&samples, "g500"), [(10, 499.0)]);
        assert_eq!(records(&samples, "g950"), [(0, 950.0), (10, 49.0)]);
    }

    #[test]
    fn history_of_a_group_outlasts_a_failed_sample_but_not_the_hour() {
        let mut samples = Samples::default();
        samples.add_lags(0, lags([7]));
        samples.add_lags(10, Err(ClientError::refused(15, None)));
        assert!(samples.lag_error.is_some() && samples.furthest_behind.is_empty());

        samples.add_lags(20, lags([8]));
        assert_eq!(records(&samples, "g0"), [(0, 7.0), (20, 8.0)]);
        assert_eq!(samples.longest_lags, [(0, 7.0), (20, 8.0)]);

        samples.add_lags(KEPT_MS + 1, lags([0]));
        assert_eq!(records(&samples, "g0"), [(20, 8.0), (KEPT_MS + 1, 0.0)]);
        assert!(samples.lag_error.is_none() && samples.furthest_behind.is_empty());
    }

    #[test]
    fn samples_of_the_brokers_come_before_the_own_ones_and_only_once() {
        let earlier = || {
            let sample = |(seconds, records)| {
                (
                    Duration::from_secs(seconds),
                    Lag {
                        records: Some(records),
                        ..Lag::default()
                    },
                )
            };

            [(
                "g0".to_owned(),
                [(90, 1), (60, 2), (0, 3)].map(sample).to_vec(),
            )]
            .into()
        };

        let mut samples = Samples::default();
        samples.add_lags(70_000, lags([7]));
        samples.add_earlier(100_000, earlier());
        samples.add_earlier(99_100, earlier());
        assert_eq!(
            records(&samples, "g0"),
            [(10_000, 1.0), (40_000, 2.0), (70_000, 7.0)]
        );
        assert_eq!(samples.first_lag_ms(), Some(10_000));
    }

    #[test]
    fn lag_that_lacks_a_partition_is_not_charted() {
        let mut partial = lags([0]).unwrap();
        partial
            .groups
            .get_mut("g0")
            .unwrap()
            .topics
            .get_mut("orders")
            .unwrap()
            .lag
            .unknown_partition_count = 1;

        let mut samples = Samples::default();
        samples.add_lags(0, lags([7]));
        samples.add_lags(10, Ok(partial));
        assert_eq!(records(&samples, "g0"), [(0, 7.0)]);
        assert_eq!(samples.longest_lags, [(0, 7.0)]);
    }

    #[test]
    fn group_that_has_caught_up_stays_in_the_chart() {
        let mut samples = Samples::default();
        samples.add_lags(0, lags([0, 1, 600, 2]));
        samples.add_lags(10, lags([0, 1, 0, 2]));
        assert_eq!(samples.highest_peaks(2), ["g2", "g3"].into());
        assert_eq!(samples.highest_peaks(4), ["g1", "g2", "g3"].into());
    }

    #[test]
    fn partition_that_appears_or_shrinks_adds_no_traffic() {
        let offsets = |ends: &[(&str, i64)]| {
            Ok(ends
                .iter()
                .map(|(topic, end)| (((*topic).to_owned(), 0), *end))
                .collect())
        };

        let mut samples = Samples::default();
        samples.add_end_offsets(0, offsets(&[("orders", 100), ("recreated", 900)]));
        samples.add_end_offsets(
            10_000,
            offsets(&[("orders", 150), ("recreated", 5), ("back", 1_000_000)]),
        );
        assert_eq!(samples.record_rates, [(10_000, 5.0)]);
        assert_eq!(samples.topic_rates, [("orders".to_owned(), 5.0)].into());
    }
}
