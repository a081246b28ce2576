//! Prints progress, and the results as tables and distributions.

#![expect(clippy::print_stdout, clippy::print_stderr, reason = "prints a report")]

use std::collections::BTreeMap;

use dohle_integration_tests::harness::journal::Role;

use crate::outages::Sample;
use crate::peer::Peer;
use crate::results::{Results, Round};
use crate::rounds::Kind;

/// The range of the distributions, as powers of ten of milliseconds: from 1 ms to 100 s.
const POWERS: i32 = 5;
/// The columns for each power of ten.
const COLUMNS: i32 = 12;
/// Marks for columns with few to many samples.
const MARKS: [char; 4] = ['.', ':', '+', '#'];

/// The lines of a table: one for each client in each kind of round.
type Series = BTreeMap<(Kind, String, Role, Peer), Vec<f64>>;

/// Prints a line on standard error.
pub(crate) fn progress(text: &str) {
    eprintln!("{text}");
}

/// Describes a round in one line.
pub(crate) fn summary(round: &Round) -> String {
    let worst = |of: fn(&Sample) -> f64| round.samples.iter().map(of).fold(0.0, f64::max);
    let in_sync = round.in_sync_after.iter().copied().fold(0.0, f64::max);
    format!(
        "up to {:.0} ms without service, slowest record {:.0} ms, in sync after {in_sync:.1} s, {} needless elections",
        worst(|sample| sample.without_service_ms),
        worst(|sample| sample.slowest_record_ms),
        round.needless_elections
    )
}

/// Prints all results.
pub(crate) fn print(results: &Results) {
    println!("commit {}", results.commit);

    let without_service = series(results, |sample| sample.without_service_ms);
    let slowest = series(results, |sample| sample.slowest_record_ms);
    print_series("Time without service, in milliseconds", &without_service);
    print_series(
        "Slowest record of each partition, in milliseconds",
        &slowest,
    );

    println!(
        "\n{:<10} {:<6} {:>7} {:>30}",
        "round", "broker", "rounds", "replicas in sync after (max)"
    );

    let mut rounds: BTreeMap<(Kind, Peer), Vec<&Round>> = BTreeMap::new();
    for round in &results.rounds {
        rounds
            .entry((round.kind, round.peer))
            .or_default()
            .push(round);
    }

    for ((kind, peer), rounds) in &rounds {
        let in_sync = rounds
            .iter()
            .flat_map(|round| &round.in_sync_after)
            .copied()
            .fold(0.0, f64::max);
        println!(
            "{:<10} {:<6} {:>7} {in_sync:>28.1} s",
            kind.name(),
            peer.name(),
            rounds.len()
        );
    }

    let mut without_controller: Vec<f64> = results
        .rounds
        .iter()
        .flat_map(|round| &round.without_controller_ms)
        .copied()
        .collect();

    if !without_controller.is_empty() {
        without_controller.sort_by(f64::total_cmp);
        let [p50, p99, max] = [50, 99, 100].map(|percent| percentile(&without_controller, percent));
        println!(
            "\nTime without an active controller, in milliseconds: p50 {p50:.0}, p99 {p99:.0}, max {max:.0}"
        );
    }

    let needless: usize = results
        .rounds
        .iter()
        .map(|round| round.needless_elections)
        .sum();
    println!("\nElections of Dohle's controllers while none of them had failed: {needless}");

    for (number, round) in (1..).zip(&results.rounds) {
        for violation in &round.violations {
            println!(
                "VIOLATED in round {number} ({}, {}): {violation}",
                round.kind.name(),
                round.peer.name()
            );
        }
    }
}

/// Prints something that is violated by several rounds together.
pub(crate) fn print_violation(violation: &str) {
    println!("VIOLATED: {violation}");
}

fn series(results: &Results, of: fn(&Sample) -> f64) -> Series {
    let mut series = Series::new();
    for round in &results.rounds {
        for sample in &round.samples {
            series
                .entry((round.kind, sample.library.clone(), sample.role, round.peer))
                .or_default()
                .push(of(sample));
        }
    }

    series
        .values_mut()
        .for_each(|values| values.sort_by(f64::total_cmp));
    series
}

fn print_series(title: &str, series: &Series) {
    println!("\n{title}");

    println!(
        "{:<10} {:<22} {:<6} {:>5} {:>7} {:>7} {:>7} {:>7}  {}",
        "round",
        "client",
        "broker",
        "count",
        "p50",
        "p90",
        "p99",
        "max",
        scale()
    );

    for ((kind, library, role, peer), sorted) in series {
        println!(
            "{:<10} {:<22} {:<6} {:>5} {:>7.0} {:>7.0} {:>7.0} {:>7.0}  {}",
            kind.name(),
            format!("{library} {}", role.name()),
            peer.name(),
            sorted.len(),
            percentile(sorted, 50),
            percentile(sorted, 90),
            percentile(sorted, 99),
            percentile(sorted, 100),
            distribution(sorted)
        );
    }
}

/// The smallest value that is not exceeded by this percentage of all values.
fn percentile(sorted: &[f64], percent: usize) -> f64 {
    let rank = (sorted.len() * percent).div_ceil(100);
    sorted.get(rank.max(1) - 1).copied().unwrap_or_default()
}

/// The labels above the distributions, each at its first column.
fn scale() -> String {
    let width = usize::try_from(COLUMNS).unwrap_or_default();
    ["1 ms", "10 ms", "100 ms", "1 s", "10 s"]
        .map(|label| format!("|{label:<0$}", width - 1))
        .concat()
        + "|"
}

/// Draws how many samples fall into each column. The scale is logarithmic.
fn distribution(values: &[f64]) -> String {
    let last = POWERS * COLUMNS - 1;
    let mut counts = BTreeMap::<i32, usize>::new();
    for value in values {
        #[expect(
            clippy::cast_possible_truncation,
            reason = "casts of floating-point numbers saturate"
        )]
        let column = (value.max(1.0).log10() * f64::from(COLUMNS)) as i32;
        *counts.entry(column.min(last)).or_default() += 1;
    }

    let most = counts.values().copied().max().unwrap_or(1);
    let mark = |column| {
        counts
            .get(&column)
            .map_or(' ', |count| MARKS[(count * MARKS.len()).div_ceil(most) - 1])
    };
    let drawn: String = (0..=last).map(mark).collect();
    format!("|{}", drawn.trim_end())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_measured_values() {
        let values: Vec<f64> = (1..=200).map(f64::from).collect();
        assert_eq!(
            [50, 90, 99, 100].map(|percent| percentile(&values, percent)),
            [100.0, 180.0, 198.0, 200.0]
        );
        assert_eq!(
            [50, 99].map(|percent| percentile(&[7.0], percent)),
            [7.0, 7.0]
        );
        assert_eq!(percentile(&[], 50), 0.0);
    }

    #[test]
    fn samples_are_drawn_below_the_label_of_their_size() {
        let drawn = distribution(&[1.0, 1000.0, 1000.0, 1e9]);
        let columns: Vec<usize> = drawn
            .char_indices()
            .filter(|(_, mark)| ":#".contains(*mark))
            .map(|(at, _)| at)
            .collect();
        assert_eq!(scale().find("|1 s"), Some(columns[1] - 1));
        assert_eq!(columns, [1, 37, 60]);
    }
}
