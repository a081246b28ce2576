//! Counts the cases that runs reach, which shows what a number of seeds has tested.

use std::collections::BTreeMap;
use std::fmt;

/// How often a run has reached each case.
pub(crate) type Cases = BTreeMap<&'static str, u64>;

/// The cases of many runs.
#[derive(Debug, Default)]
pub(crate) struct Totals {
    counts: Cases,
    /// How many runs have reached each case.
    runs: Cases,
}

impl Totals {
    pub(crate) fn add(&mut self, cases: &Cases) {
        for (case, count) in cases.iter().filter(|(_, count)| **count > 0) {
            *self.counts.entry(case).or_default() += count;
            *self.runs.entry(case).or_default() += 1;
        }
    }

    pub(crate) fn has_reached(&self, case: &str) -> bool {
        self.counts.contains_key(case)
    }
}

impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.counts.iter().try_for_each(|(case, count)| {
            writeln!(f, "{count:>8} in {:>4} runs: {case}", self.runs[case])
        })
    }
}
