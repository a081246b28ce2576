//! Runs many seeds of a simulation, and counts the cases that they reach.
#![expect(clippy::print_stdout, reason = "prints the results of all seeds")]

use std::collections::BTreeMap;
use std::panic::catch_unwind;

use crate::chaos::{cpu_time, number};

/// How often a run has reached each case.
pub(crate) type Cases = BTreeMap<&'static str, u64>;

pub(crate) fn note(cases: &mut Cases, case: &'static str, count: impl TryInto<u64>) {
    *cases.entry(case).or_default() += count.try_into().ok().unwrap();
}

/// Runs the seed `SEED`, or `SEEDS` seeds from `FROM` on, and prints what they have reached.
pub(crate) fn run_seeds(run: fn(u64) -> Cases) {
    let many = (number("FROM").unwrap_or(0), number("SEEDS").unwrap_or(100));
    let (from, count) = number("SEED").map_or(many, |seed: u64| (seed, 1));
    let (mut totals, mut seeds, mut failed) = (Cases::new(), Cases::new(), Vec::new());
    for seed in from..from + count {
        let started = cpu_time();
        let Ok(cases) = catch_unwind(|| run(seed)) else {
            println!("seed {seed} FAILED");
            failed.push(seed);
            continue;
        };
        println!("seed {seed}: {:.2} s of CPU", (cpu_time() - started).as_secs_f64());
        for (case, count) in cases {
            note(&mut totals, case, count);
            note(&mut seeds, case, count > 0);
        }
    }
    for (case, total) in totals {
        println!("{total:>7} in {:>4} seeds: {case}", seeds[case]);
    }
    assert!(failed.is_empty(), "{} of {count} seeds failed: {failed:?}", failed.len());
}
