//! Decides when a broker that compiles its code at run time is warm enough to be measured.

use serde::{Deserialize, Serialize};

use crate::results::CaseResult;
use crate::rows::metrics::COMPILER;
use crate::rows::spec::{Better, Metric, Sample, Spec};
use crate::statistics::Summary;

/// A pass is a gain if it costs this much less than the cheapest one before it.
const GAIN: f64 = 0.05;
/// If the rounds cost this much less than every pass, the warming ended on a plateau, not at the bottom.
const LATER_GAIN: f64 = 0.1;

/// A pass that costs this much more than a recent one was disturbed, and does not show that the cost is steady.
const DISTURBED: f64 = 0.3;
/// The number of passes that count as recent. One lucky pass must not make all later ones look disturbed.
const RECENT: usize = 3;

/// A JVM whose compilers take more than this percentage of its CPU time is still getting faster.
const COMPILING_PERCENT: f64 = 10.0;

/// Whether a pass shows a JVM that is still compiling. Its cost does not show that if it saturates the machine.
pub(crate) fn is_compiling(sample: &Sample) -> bool {
    sample
        .metrics
        .get(COMPILER)
        .is_some_and(|percent| *percent > COMPILING_PERCENT)
}

/// The fewest passes that can show a steady cost.
pub(crate) fn passes_min(spec: &Spec) -> usize {
    if spec.headline { 3 } else { 2 }
}

/// The passes of a case with which a server was warmed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct WarmUp {
    /// The cost of each pass.
    pub(crate) costs: Vec<f64>,
    /// The duration of the passes before the first round.
    pub(crate) seconds: f64,
    /// Whether the cost has stopped falling.
    pub(crate) steady: bool,
}

impl WarmUp {
    /// Adds a pass. The cost is steady after a pass without a gain, or after two in a row for a headline case.
    pub(crate) fn record(&mut self, spec: &Spec, sample: &Sample) {
        self.costs.extend(cost(spec, sample));
        let needed = passes_min(spec) - 1;
        let (earlier, latest) = self.costs.split_at(self.costs.len().saturating_sub(needed));
        let recent = &earlier[earlier.len().saturating_sub(RECENT)..];
        let level = cheapest(earlier) * (1.0 - GAIN)..=cheapest(recent) * (1.0 + DISTURBED);
        self.steady = !earlier.is_empty() && latest.iter().all(|cost| level.contains(cost));
    }

    /// Whether the measured rounds show that the cost went on falling after the last pass.
    fn ended_early<'a>(&self, spec: &Spec, rounds: impl Iterator<Item = &'a Sample>) -> bool {
        let measured = Summary::of(rounds.filter_map(|sample| cost(spec, sample)));
        !self.costs.is_empty()
            && measured.is_some_and(|it| it.median < cheapest(&self.costs) * (1.0 - LATER_GAIN))
    }
}

/// The servers whose cost went on falling during the rounds of a case.
pub(crate) fn still_warming(case: &CaseResult) -> Vec<String> {
    let rounds = |server| {
        case.rounds
            .iter()
            .filter_map(move |round| round.samples.get(server))
    };
    let early = case
        .warm_ups
        .iter()
        .filter(|(server, warm_up)| warm_up.ended_early(&case.spec, rounds(*server)));
    early.map(|(server, _)| server.clone()).collect()
}

/// Turns the first round of a case into a pass. All servers lose it, whatever their figures, so that they go on taking
/// turns.
pub(crate) fn count_first_round_as_warming(case: &mut CaseResult) {
    let round = case.rounds.remove(0);
    for (server, warm_up) in &mut case.warm_ups {
        warm_up.costs.extend(
            round
                .samples
                .get(server)
                .and_then(|sample| cost(&case.spec, sample)),
        );
    }
}

fn cheapest(costs: &[f64]) -> f64 {
    costs.iter().copied().fold(f64::INFINITY, f64::min)
}

/// The broker's CPU time if the case measures it, since latencies vary too much to show a trend. Lower is better.
fn cost(spec: &Spec, sample: &Sample) -> Option<f64> {
    let is_cpu = |metric: &&Metric| metric.name.contains("cpu");
    let metric = spec.metrics.iter().find(is_cpu).or(spec.metrics.first())?;
    let value = *sample.metrics.get(&*metric.name)?;
    Some(if metric.better == Better::Lower {
        value
    } else {
        1.0 / value
    })
    .filter(|cost| cost.is_finite())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::tests::results;

    fn spec() -> Spec {
        results(&[]).cases.remove(0).spec
    }

    fn is_steady(spec: &Spec, values: &[f64]) -> bool {
        let mut warm_up = WarmUp::default();
        values
            .iter()
            .for_each(|value| warm_up.record(spec, &Sample::default().with("cpu", *value)));
        warm_up.steady
    }

    #[test]
    fn cost_is_steady_once_it_stops_falling() {
        assert!(!is_steady(&spec(), &[10.0]), "one pass shows no trend");
        assert!(!is_steady(&spec(), &[10.0, 8.0, 7.0]));
        assert!(is_steady(&spec(), &[10.0, 8.0, 7.8]));
        assert!(
            !is_steady(&spec(), &[10.0, 8.0, 16.0]),
            "a disturbed pass shows nothing"
        );
    }

    #[test]
    fn headline_cases_need_two_passes_without_a_gain() {
        let spec = Spec {
            headline: true,
            ..spec()
        };
        assert!(!is_steady(&spec, &[10.0, 8.0, 7.8]));
        assert!(is_steady(&spec, &[10.0, 8.0, 7.8, 8.1]));
        assert!(
            !is_steady(&spec, &[10.0, 8.0, 7.7, 7.4]),
            "small gains add up"
        );
    }

    #[test]
    fn one_lucky_pass_does_not_prolong_the_warming_for_ever() {
        assert!(!is_steady(&spec(), &[10.0, 5.0, 8.0, 8.0, 8.0]));
        assert!(is_steady(&spec(), &[10.0, 5.0, 8.0, 8.0, 8.0, 8.0]));
    }

    #[test]
    fn rounds_count_as_warming_while_the_cost_falls() {
        let mut case = results(&[9.0, 7.0, 6.8, 6.9].map(|kafka| (1.0, 1.0, kafka)))
            .cases
            .remove(0);
        case.warm_ups.insert(
            "kafka".to_owned(),
            WarmUp {
                costs: vec![10.0, 10.0],
                seconds: 1.0,
                steady: true,
            },
        );

        for _ in 0..2 {
            assert_eq!(still_warming(&case), ["kafka"]);
            count_first_round_as_warming(&mut case);
        }

        assert!(still_warming(&case).is_empty());
        assert_eq!(case.warm_ups["kafka"].costs, [10.0, 10.0, 9.0, 7.0]);
        assert_eq!((case.rounds_of("dohle"), case.rounds_of("kafka")), (2, 2));
    }

    #[test]
    fn rising_rate_is_a_falling_cost() {
        let mut spec = spec();
        spec.metrics[0].better = Better::Higher;
        assert!(!is_steady(&spec, &[10.0, 12.0]));
        assert!(is_steady(&spec, &[12.0, 10.0]));
    }
}
