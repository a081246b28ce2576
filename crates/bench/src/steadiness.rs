//! Decides when a broker that compiles its code at run time is warm enough to be measured.

use serde::{Deserialize, Serialize};

use crate::rows::spec::{Better, Metric, Sample, Spec};
use crate::statistics::Summary;

/// A pass is a gain if it costs this much less than the cheapest one before it.
const GAIN: f64 = 0.05;
/// If the rounds cost this much less than every pass, the warming ended on a plateau, not at the bottom.
const LATER_GAIN: f64 = 0.1;

/// A pass that costs this much more than the cheapest one was disturbed, and does not show that the cost is steady.
const DISTURBED: f64 = 0.3;

/// The fewest passes that can show a steady cost.
pub(crate) fn passes_min(spec: &Spec) -> usize {
    if spec.headline { 3 } else { 2 }
}

/// The passes of a case with which a server was warmed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct WarmUp {
    /// The cost of each pass.
    pub(crate) costs: Vec<f64>,
    /// The duration of all passes.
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
        let cheapest = earlier.iter().copied().fold(f64::INFINITY, f64::min);
        let level = cheapest * (1.0 - GAIN)..=cheapest * (1.0 + DISTURBED);
        self.steady = !earlier.is_empty() && latest.iter().all(|cost| level.contains(cost));
    }

    /// Takes back that the cost was steady if the measured rounds show otherwise.
    pub(crate) fn review<'a>(&mut self, spec: &Spec, rounds: impl Iterator<Item = &'a Sample>) {
        let cheapest = self.costs.iter().copied().fold(f64::INFINITY, f64::min);
        let measured = Summary::of(rounds.filter_map(|sample| cost(spec, sample)));
        self.steady &= measured.is_none_or(|measured| measured.median >= cheapest * (1.0 - LATER_GAIN));
    }
}

/// The broker's CPU time if the case measures it, since latencies vary too much to show a trend. Lower is better.
fn cost(spec: &Spec, sample: &Sample) -> Option<f64> {
    let is_cpu = |metric: &&Metric| metric.name.contains("cpu");
    let metric = spec.metrics.iter().find(is_cpu).or(spec.metrics.first())?;
    let value = *sample.metrics.get(&*metric.name)?;
    Some(if metric.better == Better::Lower { value } else { 1.0 / value }).filter(|cost| cost.is_finite())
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
        values.iter().for_each(|value| warm_up.record(spec, &Sample::default().with("cpu", *value)));
        warm_up.steady
    }

    #[test]
    fn cost_is_steady_once_it_stops_falling() {
        assert!(!is_steady(&spec(), &[10.0]), "one pass shows no trend");
        assert!(!is_steady(&spec(), &[10.0, 8.0, 7.0]));
        assert!(is_steady(&spec(), &[10.0, 8.0, 7.8]));
        assert!(!is_steady(&spec(), &[10.0, 8.0, 16.0]), "a disturbed pass shows nothing");
    }

    #[test]
    fn headline_cases_need_two_passes_without_a_gain() {
        let spec = Spec { headline: true, ..spec() };
        assert!(!is_steady(&spec, &[10.0, 8.0, 7.8]));
        assert!(is_steady(&spec, &[10.0, 8.0, 7.8, 8.1]));
        assert!(!is_steady(&spec, &[10.0, 8.0, 7.7, 7.4]), "small gains add up");
    }

    #[test]
    fn cost_that_falls_during_the_rounds_was_not_steady() {
        for (measured, expected) in [(9.5, true), (8.0, false)] {
            let mut warm_up = WarmUp { costs: vec![10.0, 10.0], seconds: 1.0, steady: true };
            warm_up.review(&spec(), [Sample::default().with("cpu", measured)].iter());
            assert_eq!(warm_up.steady, expected);
        }
    }

    #[test]
    fn rising_rate_is_a_falling_cost() {
        let mut spec = spec();
        spec.metrics[0].better = Better::Higher;
        assert!(!is_steady(&spec, &[10.0, 12.0]));
        assert!(is_steady(&spec, &[12.0, 10.0]));
    }
}
