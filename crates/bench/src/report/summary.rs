//! The short answer to how Dohle compares with Kafka: tables with rounded figures, and where they were measured.

use std::fmt::Write as _;

use anyhow::{Context, Result};

use super::figures::{self, round_number};
use crate::headlines::{HEADLINES, Headline, all_lines};
use crate::results::{CaseResult, Results};
use crate::rows::spec::Metric;
use crate::server::Role;
use crate::statistics::Summary;
use crate::verdict::{Finding, Judged};

const BEGIN: &str = "<!-- benchmark: begin -->";
const END: &str = "<!-- benchmark: end -->";
const LOADS: &str = "\
    Clusters have three nodes, three replicas and `acks=all`. A busy one gets records of 1 KiB from Java clients, in rounds of a minute.\n\
    CPU and memory are those of all nodes, and Kafka has its default heap and session timeout. A range shows rounds that differ.";
const DETAILS: &str = "\
    - The loads of 10,000 and 20,000 records/s have one producer without keys, 16 partitions and one group. Full speed with keys has\n  \
    four producers and 100 partitions, as have the loads of 500 records/s, whose rounds last 20 s. Elsewhere, `linger.ms` is 1.\n\
    - Latency runs from the planned time of sending to the consumer. Brokers do not wait for the disk unless a line says so.\n\
    - The mostly idle cluster has TLS, and gets 20 records a second. It shows what partitions cost.\n\
    - The killed leader is not the controller, and Kafka's pause is its default `broker.session.timeout.ms`.\n\
    - A start lasts until the first acknowledged record. Except for start and failover, Kafka is warmed with each load.\n\
    - A figure is the median of its rounds. If they spread by more than a fifth, it is a range: their quartiles, or all of fewer than five rounds.\n  \
    With five rounds, or three of a minute, \"at least\" compares the closest ends of the two spreads. A single round may lie outside them.\n";

/// A line that was measured.
pub(super) struct MeasuredLine<'a> {
    pub(super) line: Headline,
    /// How many times better Dohle is than Kafka.
    pub(super) times: Option<Finding>,
    case: &'a CaseResult,
    metric: &'a Metric,
}

/// Those of `lines` that the results have. The page with all figures names missing cases.
fn measured_lines<'a>(results: &'a Results, lines: &[Headline]) -> Vec<MeasuredLine<'a>> {
    let measured = |line: &Headline| {
        let case = results.case(line.case)?;
        let metric = case.spec.metric(line.metric)?;

        Some(MeasuredLine {
            line: *line,
            times: Judged::new(results, case).times_kafka(metric),
            case,
            metric,
        })
    };

    lines.iter().filter_map(measured).collect()
}

/// The lines that the README shows: those that have a ratio to Kafka, whoever wins.
pub(super) fn compared_headlines(results: &Results) -> Vec<MeasuredLine<'_>> {
    let mut lines = measured_lines(results, &HEADLINES);
    lines.retain(|line| figures::is_compared(line.times));
    lines
}

/// The table of the first page, with further lines and with details.
pub(super) fn page(results: &Results) -> String {
    let lines = measured_lines(results, &all_lines());
    format!("{}\n{DETAILS}", table(results, &lines))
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
        table(results, &compared_headlines(results))
    ))
}

/// The lines, and what a reader needs to judge them.
fn table(results: &Results, lines: &[MeasuredLine<'_>]) -> String {
    let mut text = format!(
        "| | Dohle | {} | Dohle is |\n| --- | --: | --: | --: |\n",
        results.kafka_release()
    );

    let mut previous_case = "";
    for MeasuredLine {
        line,
        times,
        case,
        metric,
    } in lines
    {
        let cell = |role| {
            let server = results.server(role);
            figure(
                server.and_then(|server| case.figures(metric, server)),
                metric,
            )
        };

        let title = if line.case == previous_case {
            format!("&emsp;{}", line.label)
        } else {
            format!("{}: {}", line.load, line.label)
        };
        previous_case = line.case;

        let ours = cell(Role::Ours);
        let kafka = cell(Role::Kafka);
        let mark = if is_warm(case) { "" } else { " †" };
        let comparison = figures::comparison(*times);
        let _ = writeln!(text, "| {title} | {ours} | {kafka}{mark} | {comparison} |");
    }

    text + &notes(results, lines)
}

fn notes(results: &Results, lines: &[MeasuredLine<'_>]) -> String {
    let mut text = format!("\n{LOADS}\n{}\n", setups(results, lines));

    let is_saturated = |line: &MeasuredLine<'_>| line.times.is_some_and(|times| times.is_saturated);
    if lines.iter().any(is_saturated) {
        text += "Where either broker saturates the machine, latencies are not compared, and the machine caps its CPU.\n";
    }

    if lines.iter().any(|line| !is_warm(line.case)) {
        text += "† Kafka's cost was not yet steady.\n";
    }

    if results.scale < 1.0 {
        text += "**This was not a full run, so its figures mean little.**\n";
    }

    text
}

/// Names the machine and the build of the first line, and then each load that had another one.
fn setups(results: &Results, lines: &[MeasuredLine<'_>]) -> String {
    let Some(first) = lines.first() else {
        return "No line was measured.".to_owned();
    };

    let usual = results.setup(first.case);
    let mut sentences = vec![format!(
        "All brokers and clients share one machine: {usual}."
    )];
    for line in lines {
        let setup = results.setup(line.case);
        if setup != usual {
            sentences.push(format!("\"{}\" was measured on {setup}.", line.line.load));
        }
    }

    sentences.dedup();
    sentences.join(" ")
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
            "share one machine: Intel Xeon, 4 cores, the binary of `make run`.",
            "\"A single node\" was measured on AMD EPYC, 2 cores, the binary of the packages.",
        ] {
            assert!(text.contains(expected), "{text}");
        }
    }

    #[test]
    fn readme_shows_wins_and_losses_and_no_line_without_a_ratio() {
        for (ours, is_shown) in [
            ([3.0; 5], true),
            ([18.0; 5], true),
            ([1.0, 2.0, 3.0, 4.0, 5.0], true),
            ([1.0, 2.0, 3.0, 10.0, 11.0], false),
        ] {
            let readme = into_readme(&format!("{BEGIN}{END}"), &start(ours)).unwrap();
            assert_eq!(
                readme.contains("A single node: start"),
                is_shown,
                "{readme}"
            );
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
