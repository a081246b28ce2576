//! The table printed at the end of a run.

use super::figures;
use crate::results::{CaseResult, Results};
use crate::rows::spec::Metric;
use crate::server::Role;
use crate::verdict::{Judged, Verdict};

/// Formats the table: the main metrics of each case, all goals, and the rows that were skipped or failed.
pub(super) fn table(results: &Results) -> String {
    // A run with a peer is made for its ratios, so it shows all of them.
    let has_peer = results.server(Role::Peer).is_some();
    let mut lines = vec![header(results)];
    for case in &results.cases {
        let is_shown = |metric: &&Metric| {
            has_peer || case.spec.decisive_metrics().any(|other| other == *metric)
        };
        for metric in case.spec.metrics.iter().filter(is_shown) {
            lines.push(line(results, case, metric));
        }
    }

    let mut text = aligned(&lines);
    text += "~ unstable: the spread is more than a fifth of the median\n\n";
    text += &aligned(&goals(results));

    for left_out in &results.left_out {
        text += &format!("not measured: row {}, {}\n", left_out.row, left_out.reason);
    }

    for case in &results.cases {
        for (server, failure) in &case.failures {
            text += &format!("FAILED: {server} in {}: {failure}\n", case.spec.name);
        }
    }

    if results.scale < 1.0 {
        text += &format!(
            "reduced scale ({} of the full length): the figures mean little\n",
            results.scale
        );
    }

    text
}

fn header(results: &Results) -> Vec<String> {
    let mut cells = vec!["row".to_owned(), "case".to_owned(), "metric".to_owned()];
    cells.extend(results.servers.iter().map(|server| server.name.clone()));
    cells.push("vs floor".to_owned());
    cells.extend(others(results).map(|name| format!("vs {name}")));
    cells.push("rounds".to_owned());
    cells
}

fn line(results: &Results, case: &CaseResult, metric: &Metric) -> Vec<String> {
    let judged = Judged::new(results, case);
    let unit = if metric.unit.is_empty() {
        String::new()
    } else {
        format!(", {}", metric.unit)
    };
    let mut cells = vec![
        case.spec.row.to_string(),
        case.spec.name.to_string(),
        format!("{}{unit}", metric.label),
    ];
    cells.extend(
        results
            .servers
            .iter()
            .map(|server| figures::median(case.figures(metric, &server.name))),
    );

    cells.push(figures::ratio(judged.over_floor(metric)));
    cells.extend(others(results).map(|name| figures::ratio(judged.times_better(metric, name))));
    cells.push(case.rounds.len().to_string());
    cells
}

fn others(results: &Results) -> impl Iterator<Item = &str> {
    let others = results
        .servers
        .iter()
        .filter(|server| matches!(server.role, Role::Kafka | Role::Peer));
    others.map(|server| server.name.as_str())
}

fn goals(results: &Results) -> Vec<Vec<String>> {
    let mut lines = Vec::new();
    for case in &results.cases {
        let judged = Judged::new(results, case);
        for goal in &case.spec.goals {
            let verdict = judged.verdict(goal);
            let (word, mut found) = figures::verdict(&case.spec, goal, verdict);
            let first = case
                .spec
                .metrics
                .first()
                .is_some_and(|metric| metric.name == goal.metric);

            if verdict == Verdict::NotMeasured
                && first
                && matches!(goal.wanted, crate::rows::spec::Wanted::TimesKafka(_))
                && let Some(times) = judged.recorded_times_kafka()
            {
                found = format!(
                    "{}x, based on the recorded ratio of Kafka to the floor",
                    figures::number(times)
                );
            }

            let label = case
                .spec
                .metric(&goal.metric)
                .map_or(String::new(), |metric| metric.label.to_string());
            lines.push(vec![
                format!("goal {}", case.spec.row),
                case.spec.name.to_string(),
                format!("{label}: {}", figures::goal(&case.spec, goal)),
                word.to_owned(),
                found,
            ]);
        }
    }

    lines
}

/// Pads each column to the width of its widest cell.
fn aligned(lines: &[Vec<String>]) -> String {
    let columns = lines.iter().map(Vec::len).max().unwrap_or(0);

    let width = |column: usize| {
        lines
            .iter()
            .filter_map(|line| line.get(column))
            .map(String::len)
            .max()
            .unwrap_or(0)
    };

    let widths: Vec<usize> = (0..columns).map(width).collect();
    let shown = |line: &Vec<String>| {
        let cells = line
            .iter()
            .zip(&widths)
            .map(|(cell, width)| format!("{cell:width$}"));
        cells.collect::<Vec<_>>().join("  ").trim_end().to_owned() + "\n"
    };

    lines.iter().map(shown).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::LeftOut;
    use crate::results::tests::results;

    #[test]
    fn table_shows_figures_ratios_and_goals() {
        let mut results = results(&[(1.0, 2.0, 12.0)]);
        results.left_out.push(LeftOut {
            row: 8,
            reason: "three brokers".to_owned(),
        });
        results.cases[0]
            .failures
            .insert("kafka".to_owned(), "it ended".to_owned());

        let text = table(&results);
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(
            lines[0],
            "row  case  metric   floor  dohle  kafka  vs floor  vs kafka  rounds"
        );
        assert_eq!(
            lines[1],
            "1    case  CPU, us  1.00   2.00   12.0   2.00x     6.00x     1"
        );
        assert!(text.contains("goal 1  case  CPU: 5x better than Kafka      met     6.00x\n"));
        assert!(text.contains("goal 1  case  CPU: within 1.3x of the floor  missed  2.00x\n"));
        assert!(text.contains("not measured: row 8, three brokers\n"));
        assert!(text.contains("FAILED: kafka in case: it ended\n"));
    }

    #[test]
    fn recorded_ratio_is_shown_when_kafka_is_not_measured() {
        let mut results = results(&[(1.0, 2.0, 12.0)]);
        results.servers.pop();
        results.cases[0].spec.recorded_kafka_over_floor = Some(9.0);

        let text = table(&results);
        assert!(
            text.contains("not measured  4.50x, based on the recorded ratio of Kafka to the floor"),
            "{text}"
        );
    }
}
