//! The lag of this broker's groups in the last hour. Its size does not grow with the number of groups.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use dohle_model::TopicName;
use tokio::time::Instant;

/// How long a sample is kept.
pub(crate) const KEPT: Duration = Duration::from_secs(3600);
/// The number of groups that have a history, which takes about 2 KB for each.
const TRACKED_MAX: usize = 400;
/// The number of groups with the highest lag that take the place of others in the history.
const FURTHEST_MAX: usize = 50;
/// The distance between the points that stand for a time in which no lag has changed.
const UNCHANGED_STEP_SECONDS: usize = 60;

/// The lag of a group over all its partitions.
#[derive(Clone, Debug)]
pub(crate) struct TotalLag {
    pub(crate) group_id: String,
    pub(crate) topics: BTreeSet<TopicName>,
    pub(crate) records: i64,
    /// The age of the oldest of these records. `None` if it is not known.
    pub(crate) time: Option<Duration>,
}

/// The lag of a group at one time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LagPoint {
    /// The seconds since the history began.
    second: u32,
    /// The age of the oldest record in seconds, or [`Self::UNKNOWN`].
    lag_seconds: u32,
    pub(crate) records: i64,
}

impl LagPoint {
    const UNKNOWN: u32 = u32::MAX;

    /// The age of the oldest record that the group had yet to read.
    pub(crate) fn time(self) -> Option<Duration> {
        (self.lag_seconds != Self::UNKNOWN).then(|| Duration::from_secs(self.lag_seconds.into()))
    }

    /// The lag at a later second, if nothing was appended or committed in between.
    fn unchanged_until(self, second: u32) -> Self {
        let waited = if self.records > 0 {
            second - self.second
        } else {
            0
        };

        Self {
            second,
            lag_seconds: self.lag_seconds.saturating_add(waited),
            ..self
        }
    }
}

#[derive(Debug, Default)]
struct GroupHistory {
    /// All topics that the points include, because a client must be allowed to describe each of them. Each has the
    /// second of the last such point.
    topics: BTreeMap<TopicName, u32>,
    points: VecDeque<LagPoint>,
}

/// The samples of the last hour.
#[derive(Debug)]
pub(crate) struct LagHistory {
    began: Instant,
    groups: BTreeMap<String, GroupHistory>,
    /// For the second of each sample, the last second at which it was known to hold.
    samples: BTreeMap<u32, u32>,
}

impl LagHistory {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            began: now,
            groups: BTreeMap::new(),
            samples: BTreeMap::new(),
        }
    }

    fn second(&self, now: Instant) -> u32 {
        whole_seconds(now.saturating_duration_since(self.began))
    }

    /// Adds a sample. A group that it lacks keeps its points while there is room, because it may have moved to another
    /// broker.
    pub(crate) fn add(&mut self, now: Instant, mut lags: Vec<TotalLag>) {
        let second = self.second(now);
        self.samples.insert(second, second);
        self.samples
            .retain(|_, until| second - *until <= whole_seconds(KEPT));

        let oldest = self
            .samples
            .first_key_value()
            .map_or(second, |(oldest, _)| *oldest);

        lags.sort_by_key(|lag| Reverse((lag.time.filter(|time| !time.is_zero()), lag.records)));

        let furthest = lags
            .iter()
            .take(FURTHEST_MAX)
            .take_while(|lag| lag.records > 0)
            .count();
        lags[furthest..].sort_by_cached_key(|lag| !self.groups.contains_key(&lag.group_id));

        let mut tracked = BTreeMap::new();
        for TotalLag {
            group_id,
            topics,
            records,
            time,
        } in lags.into_iter().take(TRACKED_MAX)
        {
            let mut group = self.groups.remove(&group_id).unwrap_or_default();
            group
                .topics
                .extend(topics.into_iter().map(|topic| (topic, second)));

            // Only a group without lag has an age of zero.
            let lag_seconds = time.map_or(LagPoint::UNKNOWN, |time| {
                whole_seconds(time).max(u32::from(records > 0))
            });
            group.points.push_back(LagPoint {
                second,
                lag_seconds,
                records,
            });
            tracked.insert(group_id, group);
        }

        let room = TRACKED_MAX - tracked.len();
        tracked.extend(std::mem::take(&mut self.groups).into_iter().take(room));
        tracked.retain(|_, group| {
            group.points.retain(|point| point.second >= oldest);
            group.topics.retain(|_, second| *second >= oldest);
            !group.points.is_empty()
        });
        self.groups = tracked;
    }

    /// Notes that nothing was appended or committed since the last sample.
    pub(crate) fn confirm(&mut self, now: Instant) {
        let second = self.second(now);
        if let Some(mut latest) = self.samples.last_entry() {
            latest.insert(second);
        }
    }

    /// The groups that have a history, each with the topics that it includes.
    pub(crate) fn groups(&self) -> impl Iterator<Item = (&str, impl Iterator<Item = &TopicName>)> {
        self.groups
            .iter()
            .map(|(id, group)| (id.as_str(), group.topics.keys()))
    }

    /// The lag of a group in the last hour, oldest first. Each point comes with the time since then.
    pub(crate) fn points(
        &self,
        group_id: &str,
        now: Instant,
    ) -> impl Iterator<Item = (Duration, LagPoint)> {
        let now = self.second(now);
        let sampled = self
            .groups
            .get(group_id)
            .into_iter()
            .flat_map(|group| &group.points);
        let points = sampled.flat_map(|point| {
            let until = self
                .samples
                .get(&point.second)
                .copied()
                .unwrap_or(point.second);
            let seconds = (point.second..until)
                .step_by(UNCHANGED_STEP_SECONDS)
                .chain([until]);
            seconds.map(|second| point.unchanged_until(second))
        });

        points
            .map(move |point| {
                (
                    Duration::from_secs(now.saturating_sub(point.second).into()),
                    point,
                )
            })
            .filter(|(age, _)| *age <= KEPT)
    }
}

fn whole_seconds(time: Duration) -> u32 {
    u32::try_from(time.as_secs()).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Groups `g0`, `g1` and so on, each as many records and seconds behind as `behind` says.
    fn lags(behind: impl IntoIterator<Item = u32>) -> Vec<TotalLag> {
        let lag = |(index, behind): (usize, u32)| TotalLag {
            group_id: format!("g{index}"),
            topics: BTreeSet::new(),
            records: behind.into(),
            time: Some(Duration::from_secs(behind.into())),
        };

        behind.into_iter().enumerate().map(lag).collect()
    }

    /// The seconds since each point, and its lag in records and in seconds.
    fn points(history: &LagHistory, group_id: &str, now: Instant) -> Vec<(u64, i64, u32)> {
        history
            .points(group_id, now)
            .map(|(age, point)| (age.as_secs(), point.records, point.lag_seconds))
            .collect()
    }

    fn begin() -> (LagHistory, impl Fn(u64) -> Instant) {
        let began = Instant::now();
        (LagHistory::new(began), move |seconds| {
            began + Duration::from_secs(seconds)
        })
    }

    #[test]
    fn unread_records_grow_older_while_nothing_changes() {
        let (mut history, at) = begin();
        history.add(at(0), lags([0, 5]));
        history.confirm(at(90));
        history.add(at(120), lags([0, 0]));
        assert_eq!(
            points(&history, "g0", at(120)),
            [(120, 0, 0), (60, 0, 0), (30, 0, 0), (0, 0, 0)]
        );
        assert_eq!(
            points(&history, "g1", at(120)),
            [(120, 5, 5), (60, 5, 65), (30, 5, 95), (0, 0, 0)]
        );
    }

    #[test]
    fn a_sample_is_kept_until_an_hour_after_it_has_last_held() {
        let (mut history, at) = begin();
        history.add(at(0), lags([1, 1]));
        history.confirm(at(600));
        history.add(at(4170), lags([2]));
        assert_eq!(points(&history, "g1", at(4170)), [(3570, 1, 601)]);

        history.add(at(4201), lags([3]));
        assert_eq!(points(&history, "g0", at(4201)), [(31, 2, 2), (0, 3, 3)]);
        assert_eq!(history.groups().count(), 1);
    }

    #[test]
    fn a_topic_is_forgotten_with_the_last_point_that_includes_it() {
        let (mut history, at) = begin();
        for (second, topic) in [(0, "first"), (30, "second"), (3601, "third")] {
            let mut sample = lags([1]);
            sample[0].topics.insert(TopicName::from(topic));
            history.add(at(second), sample);
        }

        let topics: Vec<_> = history
            .groups()
            .flat_map(|(_, topics)| topics)
            .map(ToString::to_string)
            .collect();
        assert_eq!(topics, ["second", "third"]);
    }

    #[test]
    fn among_many_groups_the_furthest_behind_take_the_place_of_others() {
        let (mut history, at) = begin();
        history.add(at(0), lags(0..1000));
        history.add(at(30), lags((0..1000).rev()));
        assert_eq!(history.groups().count(), TRACKED_MAX);
        assert_eq!(points(&history, "g0", at(30)), [(0, 999, 999)]);
        assert_eq!(
            points(&history, "g600", at(30)),
            [(30, 600, 600), (0, 399, 399)]
        );
        assert_eq!(points(&history, "g300", at(30)), []);
    }
}
