//! The short answer to how Dohle compares with Kafka: tables with rounded figures, and where they were measured.

use std::fmt::Write as _;

use anyhow::{Context, Result};

use super::figures::{self, round_number};
use crate::headlines::{FURTHER_LINES, HEADLINES, Headline};
use crate::results::{CaseResult, Results};
use crate::rows::spec::Metric;
use crate::server::Role;
use crate::statistics::Summary;
use crate::verdict::Judged;

const BEGIN: &str = "<!-- benchmark: begin -->";
const END: &str = "<!-- benchmark: end -->";
const LOADS: &str = "\
    Clusters have three nodes, three replicas and `acks=all`. The busy one has Java clients and records of 1 KiB.\n\
    CPU and memory are those of all nodes. Kafka has its default heap and session timeout.";
const DETAILS: &str = "\
    - The load of 10,000 records/s has one Java producer without keys, 16 partitions and one group.\n  \
    Full speed with keys has four producers and 100 partitions.\n\
    - Latency runs from the planned time of sending to the consumer. Brokers do not wait for the disk unless a line says so.\n\
    - The mostly idle cluster has TLS, and gets 20 records a second. It shows what partitions cost.\n\
    - The killed leader is not the controller, and Kafka's pause is its default `broker.session.timeout.ms`.\n\
    - A start lasts until the first acknowledged record. Except for start and failover, Kafka is warmed with each load.\n\
    - A figure is the median of its rounds. If they spread by more than a fifth, it is a range: their quartiles, or all of fewer than five rounds.\n  \
    With five rounds or more, \"at least\" compares the closest ends of the two spreads. A single round may lie outside them.\n";

/// The table of the first page, with further lines and with details.
pub(super) fn page(results: &Results) -> String {
    format!(
        "{}\n{DETAILS}",
        table(results, &[&HEADLINES[..], &FURTHER_LINES].concat())
    )
}

/// Replaces what stands between the markers of a README.
///
/// # Errors
/// If a marker is missing.
pub(super) fn into_readme(readme: &str, results: &Results) -> Result<String> {
    let (before, rest) = readme
        .split_once(BEGIN)
        .with_context(|| format!("there is no line {BEGIN}"))?;
    let (_, after) = rest
        .split_once(END)
        .with_context(|| format!("there is no line {END} after {BEGIN}"))?;

    Ok(format!(
        "{before}{BEGIN}\n\n{}\n{END}{after}",
        table(results, &HEADLINES)
    ))
}

/// The lines that were measured, and what a reader needs to judge them. The page with all figures names missing cases.
fn table(results: &Results, lines: &[Headline]) -> String {
    let mut text = format!(
        "| | Dohle | {} | Dohle is | Setup |\n| --- | --: | --: | --: | :-: |\n",
        results.kafka_release()
    );
    let mut setups = Vec::new();
    let mut has_saturated = false;
    let mut has_cold = false;
    for line in lines {
        let Some(case) = results.case(line.case) else {
            continue;
        };
        let Some(metric) = case.spec.metric(line.metric) else {
            continue;
        };

        let setup = results.setup(case);
        let index = setups
            .iter()
            .position(|other| *other == setup)
            .unwrap_or_else(|| {
                setups.push(setup);
                setups.len() - 1
            });

        let cell = |role| {
            figure(
                results
                    .server(role)
                    .and_then(|server| case.figures(metric, server)),
                metric,
            )
        };

        let times = Judged::new(results, case).times_kafka(metric);
        has_saturated |= times.is_some_and(|times| times.is_saturated);
        has_cold |= !is_warm(case);

        // A label in lower case continues the line above it.
        let indent = if line.label.starts_with(char::is_lowercase) {
            "&emsp;"
        } else {
            ""
        };

        let ours = cell(Role::Ours);
        let kafka = cell(Role::Kafka);
        let mark = if is_warm(case) { "" } else { " †" };
        let label = line.label;
        let comparison = figures::comparison(times);
        let setup = index + 1;
        let _ = writeln!(
            text,
            "| {indent}{label} | {ours} | {kafka}{mark} | {comparison} | {setup} |"
        );
    }

    let _ = writeln!(text, "\n{LOADS}");

    if has_saturated {
        text += "Where either broker saturates the machine, latencies are not compared, and the machine caps its CPU.\n";
    }

    if has_cold {
        text += "† Kafka's cost was not yet steady.\n";
    }

    if results.scale < 1.0 {
        text += "**This was not a full run, so its figures mean little.**\n";
    }

    text += "All brokers and clients share one machine:\n\n";

    for (number, setup) in (1..).zip(setups) {
        let _ = writeln!(text, "{number}. {setup}.");
    }

    text
}

/// The median with its unit, or the spread if the figure is unstable.
fn figure(found: Option<Summary>, metric: &Metric) -> String {
    match found {
        None => "-".to_owned(),
        Some(found) if found.is_unstable() => {
            format!(
                "{} to {} {}",
                round_number(found.low),
                round_number(found.high),
                metric.unit
            )
        }
        Some(found) => format!("{} {}", round_number(found.median), metric.unit),
    }
}

fn is_warm(case: &CaseResult) -> bool {
    case.warm_ups.values().all(|warm_up| warm_up.steady)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::Build;
    use crate::results::tests::results;
    use crate::rows::metrics::{MACHINE_IDLE, machine_idle};
    use crate::steadiness::WarmUp;

    /// Results for a line in milliseconds, in which Kafka always takes 9.
    fn measured(name: &'static str, metric: &'static str, ours: [f64; 5]) -> Results {
        let mut results = results(&ours.map(|ours| (1.0, ours, 9.0)));
        let case = &mut results.cases[0];
        case.spec.name = name.into();
        case.spec.metrics[0].name = metric.into();
        case.spec.metrics[0].unit = "ms".into();

        for sample in case
            .rounds
            .iter_mut()
            .flat_map(|round| round.samples.values_mut())
        {
            *sample = sample.clone().with(metric, sample.metrics["cpu"]);
        }

        results
    }

    fn start(ours: [f64; 5]) -> Results {
        measured("start-stop", "start_ms", ours)
    }

    #[test]
    fn line_shows_a_win_a_loss_or_no_claim() {
        for (ours, expected) in [
            ([3.0; 5], "| 3.0 ms | 9.0 ms | 3.0x better |"),
            ([18.0; 5], "| 18 ms | 9.0 ms | 2.0x worse |"),
            ([9.0; 5], "| 9.0 ms | 9.0 ms | on a par |"),
            (
                [1.0, 2.0, 3.0, 4.0, 5.0],
                "| 2.0 to 4.0 ms | 9.0 ms | at least 2.2x better |",
            ),
            (
                [10.0, 18.0, 30.0, 40.0, 50.0],
                "| 18 to 40 ms | 9.0 ms | at least 2.0x worse |",
            ),
            (
                [1.0, 2.0, 3.0, 10.0, 11.0],
                "| 2.0 to 10 ms | 9.0 ms | unstable: no claim |",
            ),
        ] {
            let text = page(&start(ours));
            assert!(text.contains(expected), "{text}");
        }
    }

    #[test]
    fn kafka_that_was_not_steady_is_named_and_not_compared() {
        let mut results = start([3.0; 5]);
        results.cases[0]
            .warm_ups
            .insert("kafka".to_owned(), WarmUp::default());

        let text = page(&results);
        assert!(
            text.contains("9.0 ms † | unstable: no claim") && text.contains("not yet steady"),
            "{text}"
        );
    }

    #[test]
    fn latencies_have_no_ratio_if_either_broker_saturates_the_machine() {
        for (ours, kafka, expected) in [
            (50.0, 5.0, "not compared"),
            (5.0, 50.0, "not compared"),
            (50.0, 30.0, "3.0x better"),
        ] {
            let mut results = measured("cluster-10k", "p99_ms", [3.0; 5]);
            results.cases[0].spec.metrics.push(machine_idle());

            for (server, sample) in results.cases[0]
                .rounds
                .iter_mut()
                .flat_map(|round| &mut round.samples)
            {
                sample.metrics.insert(
                    MACHINE_IDLE.to_owned(),
                    if server == "kafka" { kafka } else { ours },
                );
            }

            let text = page(&results);
            assert!(
                text.contains(&format!("| 3.0 ms | 9.0 ms | {expected} |")),
                "{text}"
            );
            assert_eq!(
                text.contains("saturates the machine"),
                expected == "not compared"
            );
        }
    }

    #[test]
    fn each_line_names_its_machine_and_its_build() {
        let mut all = start([3.0; 5]);
        let mut later = measured("cluster-10k", "p99_ms", [3.0; 5]);
        all.machine.processor = "AMD EPYC".to_owned();
        all.machine.cpus = 2;
        later.machine.processor = "Intel(R) Xeon(R) Processor".to_owned();
        later.machine.cpus = 4;
        later.build = Build::Quick;
        all.add_of_any_setup(later).unwrap();

        let text = page(&all);
        for expected in [
            "p99 | 3.0 ms | 9.0 ms | 3.0x better | 1 |",
            "node | 3.0 ms | 9.0 ms | 3.0x better | 2 |",
            "1. Intel Xeon, 4 cores, the binary of `make run`.\n2. AMD EPYC, 2 cores, the binary of the packages",
        ] {
            assert!(text.contains(expected), "{text}");
        }
    }

    #[test]
    fn only_the_text_between_the_markers_is_replaced() {
        let results = start([3.0; 5]);
        let once = into_readme(&format!("a\n{BEGIN}\nstale\n{END}\nb\n"), &results).unwrap();
        assert!(once.starts_with("a\n") && once.ends_with("\nb\n") && !once.contains("stale"));
        assert_eq!(into_readme(&once, &results).unwrap(), once);
        assert!(into_readme(&format!("{END}\n{BEGIN}\n"), &results).is_err());
    }
}
