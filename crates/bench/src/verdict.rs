//! Compares servers and checks whether goals are met. A ratio is that of the two medians as they are shown, and an
//! unstable figure supports no claim beyond the ends of its spread.

use crate::results::{CaseResult, Results};
use crate::rows::metrics::machine_idle;
use crate::rows::spec::{Better, Goal, Metric, Wanted};
use crate::server::Role;
use crate::statistics::{ENOUGH_ROUNDS, Summary, rounded};

/// A load that leaves less than this percentage idle saturates the machine. Latency is then the wait for a core.
const IDLE_PERCENT_MIN: f64 = 20.0;

/// A ratio, or a figure that a goal limits.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Finding {
    /// The value, rounded as it is shown.
    pub(crate) value: f64,
    /// The lowest value that the spread of the figures allows.
    pub(crate) low: f64,
    /// The highest such value.
    pub(crate) high: f64,
    /// Whether the figures are stable and have enough rounds. Otherwise the value must not be claimed.
    pub(crate) is_stable: bool,
    /// Whether the brokers were warm and had enough rounds, so that `low` and `high` may be claimed.
    pub(crate) has_bounds: bool,
    /// Whether this compares latencies at a load that saturates the machine. Then nothing may be claimed.
    pub(crate) is_saturated: bool,
}

impl Finding {
    /// The value, if it may be claimed.
    pub(crate) fn claim(self) -> Option<f64> {
        (self.is_stable && !self.is_saturated).then_some(self.value)
    }
}

/// The verdict on a goal.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Verdict {
    /// This value meets the goal.
    Met(f64),
    /// Even the floor is not as much better than Kafka as wanted, and Dohle is close enough to it.
    MetAtFloor {
        /// How many times better Dohle is than Kafka.
        times_kafka: f64,
        /// Dohle's cost relative to the floor, with the same batches.
        over_floor: f64,
    },
    /// This value misses the goal.
    Missed(f64),
    /// A required figure is unstable.
    Unstable,
    /// A required figure was not measured.
    NotMeasured,
}

/// A case in the context of its run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Judged<'a> {
    results: &'a Results,
    case: &'a CaseResult,
}

impl<'a> Judged<'a> {
    /// Creates the context for judging a case.
    pub(crate) fn new(results: &'a Results, case: &'a CaseResult) -> Self {
        Self { results, case }
    }

    /// How many times better Dohle is than another server.
    pub(crate) fn times_better(&self, metric: &Metric, than: &str) -> Option<Finding> {
        let ours = self.results.server(Role::Ours)?;

        // Ratios to peers serve tuning, for which a saturated machine is of interest, too.
        let is_kafka = self.results.server(Role::Kafka) == Some(than);
        // In the cases that measure idle time, all milliseconds are latencies.
        let is_saturated =
            is_kafka && metric.unit == "ms" && (self.saturates(ours) || self.saturates(than));

        Some(Finding {
            is_saturated,
            ..self.worse_over_better(metric, than, ours)?
        })
    }

    /// How many times better Dohle is than Kafka.
    pub(crate) fn times_kafka(&self, metric: &Metric) -> Option<Finding> {
        self.times_better(metric, self.results.server(Role::Kafka)?)
    }

    /// Dohle's cost relative to the floor.
    pub(crate) fn over_floor(&self, metric: &Metric) -> Option<Finding> {
        self.worse_over_better(
            metric,
            self.results.server(Role::Ours)?,
            self.results.server(Role::Floor)?,
        )
    }

    /// Returns the verdict on a goal of the case.
    pub(crate) fn verdict(&self, goal: &Goal) -> Verdict {
        let Some(metric) = self.case.spec.metric(&goal.metric) else {
            return Verdict::NotMeasured;
        };

        let finding = match goal.wanted {
            Wanted::TimesKafka(_) | Wanted::TimesKafkaOrFloor(..) => self.times_kafka(metric),
            Wanted::WithinFloor(_) => self.over_floor(metric),
            Wanted::AtMost(_) | Wanted::AtLeast(_) => self.ours(metric),
        };
        let Some(finding) = finding else {
            return Verdict::NotMeasured;
        };
        let Some(value) = finding.claim() else {
            return Verdict::Unstable;
        };

        let is_met = match goal.wanted {
            Wanted::TimesKafka(least)
            | Wanted::TimesKafkaOrFloor(least, _)
            | Wanted::AtLeast(least) => value >= least,
            Wanted::WithinFloor(most) | Wanted::AtMost(most) => value <= most,
        };

        if is_met {
            Verdict::Met(value)
        } else if let Wanted::TimesKafkaOrFloor(times, within) = goal.wanted
            && let Some((floor_times_kafka, over_floor)) = self.with_same_batches()
            && floor_times_kafka < times
            && over_floor <= within
        {
            Verdict::MetAtFloor {
                times_kafka: value,
                over_floor,
            }
        } else {
            Verdict::Missed(value)
        }
    }

    /// In the case with the same batches, if it is stable: how many times better the floor is than Kafka, and Dohle's
    /// cost relative to the floor.
    fn with_same_batches(&self) -> Option<(f64, f64)> {
        let raw = Self::new(
            self.results,
            self.results.case(self.case.spec.same_batches.as_ref()?)?,
        );
        let metric = raw.case.spec.metrics.first()?;
        let kafka = self.results.server(Role::Kafka)?;
        let floor = self.results.server(Role::Floor)?;

        Some((
            raw.worse_over_better(metric, kafka, floor)?.claim()?,
            raw.over_floor(metric)?.claim()?,
        ))
    }

    /// Estimates how many times better Dohle is than Kafka, based on the recorded ratio of Kafka to the floor.
    pub(crate) fn recorded_times_kafka(&self) -> Option<f64> {
        let recorded = self.case.spec.recorded_kafka_over_floor?;
        Some(recorded / self.over_floor(self.case.spec.metrics.first()?)?.claim()?)
    }

    fn ours(&self, metric: &Metric) -> Option<Finding> {
        let ours = self
            .case
            .figures(metric, self.results.server(Role::Ours)?)?;
        let is_stable = self.is_stable(ours);
        let has_bounds = ours.count >= self.case.spec.enough_rounds();

        Some(Finding {
            value: rounded(ours.median),
            low: ours.low,
            high: ours.high,
            is_stable,
            has_bounds,
            is_saturated: false,
        })
    }

    /// Returns `one / other` if lower is better, and `other / one` otherwise. Figures that are not positive have no
    /// ratio, and neither have those that were measured in only one of several rounds.
    fn worse_over_better(&self, metric: &Metric, one: &str, other: &str) -> Option<Finding> {
        // A broker that is still warming looks worse than it is.
        let are_warm = [one, other]
            .iter()
            .all(|server| self.case.warm_ups.get(*server).is_none_or(|it| it.steady));
        let one = self.case.figures(metric, one)?;
        let other = self.case.figures(metric, other)?;
        let (above, below) = if metric.better == Better::Lower {
            (one, other)
        } else {
            (other, one)
        };
        let numerator = rounded(above.median);
        let denominator = rounded(below.median);

        let are_repeated = one.count.min(other.count) > 1 || self.case.rounds.len() == 1;
        (are_repeated && numerator > 0.0 && denominator > 0.0).then(|| Finding {
            value: rounded(numerator / denominator),
            low: above.low / below.high,
            high: above.high / below.low,
            is_stable: are_warm && self.is_stable(one) && self.is_stable(other),
            has_bounds: are_warm && one.count.min(other.count) >= self.case.spec.enough_rounds(),
            is_saturated: false,
        })
    }

    fn saturates(&self, server: &str) -> bool {
        self.case
            .figures(&machine_idle(), server)
            .is_some_and(|idle| idle.median < IDLE_PERCENT_MIN)
    }

    fn is_stable(&self, figures: Summary) -> bool {
        !figures.is_unstable() && (!self.case.spec.headline || figures.count >= ENOUGH_ROUNDS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::tests::results;

    fn verdicts(results: &Results) -> Vec<Verdict> {
        let case = &results.cases[0];
        case.spec
            .goals
            .iter()
            .map(|goal| Judged::new(results, case).verdict(goal))
            .collect()
    }

    #[test]
    fn ratio_is_that_of_the_shown_figures() {
        // Dohle is better in two of the three rounds, but its median is worse.
        let results = results(&[
            (1.0, 100.0, 101.0),
            (1.0, 110.0, 100.0),
            (1.0, 111.0, 112.0),
        ]);
        let case = &results.cases[0];
        let finding = Judged::new(&results, case)
            .times_kafka(&case.spec.metrics[0])
            .unwrap();
        assert_eq!(finding.claim(), Some(0.918), "101 / 110");
    }

    #[test]
    fn verdict_agrees_with_the_shown_ratio() {
        assert_eq!(
            verdicts(&results(&[(1.0, 1.3004, 7.8)])),
            [Verdict::Met(6.0), Verdict::Met(1.3)]
        );
    }

    #[test]
    fn unstable_figure_meets_no_goal() {
        let results = results(&[(1.0, 1.0, 10.0), (1.0, 1.0, 20.0)]);
        assert_eq!(verdicts(&results), [Verdict::Unstable, Verdict::Met(1.0)]);
    }

    #[test]
    fn headline_case_claims_nothing_with_fewer_than_five_rounds() {
        for (rounds, expected) in [(4, Verdict::Unstable), (5, Verdict::Met(10.0))] {
            let mut results = results(&vec![(1.0, 1.0, 10.0); rounds]);
            results.cases[0].spec.headline = true;
            assert_eq!(verdicts(&results)[0], expected);
        }
    }

    #[test]
    fn floor_replaces_a_goal_only_if_it_misses_that_itself() {
        let verdict = |raw| {
            let mut all = results(&[(1.0, 1.0, 2.0)]);
            all.cases[0].spec.goals[0].wanted = Wanted::TimesKafkaOrFloor(3.0, 1.1);
            all.cases[0].spec.same_batches = Some("raw".into());
            all.cases.extend(results(&[raw]).cases);
            all.cases[1].spec.name = "raw".into();

            verdicts(&all)[0]
        };

        assert_eq!(
            verdict((1.0, 1.05, 2.5)),
            Verdict::MetAtFloor {
                times_kafka: 2.0,
                over_floor: 1.05
            }
        );
        assert_eq!(
            verdict((1.0, 1.2, 2.5)),
            Verdict::Missed(2.0),
            "Dohle is too far from the floor"
        );
        assert_eq!(
            verdict((1.0, 1.05, 3.5)),
            Verdict::Missed(2.0),
            "the floor reaches the goal"
        );
    }

    #[test]
    fn goals_are_missed_or_not_measured() {
        let mut results = results(&[(1.0, 2.0, 6.0)]);
        assert_eq!(
            verdicts(&results),
            [Verdict::Missed(3.0), Verdict::Missed(2.0)]
        );

        results.servers.pop();
        assert_eq!(verdicts(&results)[0], Verdict::NotMeasured);

        results.cases[0].spec.recorded_kafka_over_floor = Some(6.0);
        assert_eq!(
            Judged::new(&results, &results.cases[0]).recorded_times_kafka(),
            Some(3.0)
        );
    }

    #[test]
    fn higher_rates_are_better() {
        let mut results = results(&[(100.0, 80.0, 20.0)]);
        results.cases[0].spec.metrics[0].better = Better::Higher;
        assert_eq!(
            verdicts(&results),
            [Verdict::Missed(4.0), Verdict::Met(1.25)]
        );
    }
}
