//! What speaks against Dohle, or against the measurement.

use super::figures::{self, number};
use crate::results::{CaseResult, Results};
use crate::rounds::{Need, need};
use crate::server::Role;
use crate::verdict::{Finding, Judged};

/// A line for each case and other broker that is ahead in some metric, whichever that is. Unstable figures
/// are named too, because to drop them would favor Dohle.
pub(super) fn behind(results: &Results) -> Vec<String> {
    let line = |lead: Lead<'_>| {
        let metrics = lead
            .metrics
            .iter()
            .map(|(label, times)| match times.claim() {
                Some(times) => format!("{label} ({}x)", number(1.0 / times)),
                None => format!("{label} ({})", figures::reason_for_no_claim(*times)),
            });

        format!(
            "{}: {} is ahead in {}.",
            title(lead.case),
            lead.server,
            metrics.collect::<Vec<_>>().join("; ")
        )
    };

    leads(results).into_iter().map(line).collect()
}

/// The number of lines of [`behind`] that rest on a stable figure.
pub(super) fn stably_behind(results: &Results) -> usize {
    leads(results)
        .iter()
        .filter(|lead| lead.metrics.iter().any(|(_, times)| times.is_stable))
        .count()
}

/// Another broker's lead in a case.
struct Lead<'a> {
    case: &'a CaseResult,
    server: &'a str,
    /// The label of each metric in which it is ahead, and Dohle's improvement over it.
    metrics: Vec<(&'a str, Finding)>,
}

fn leads(results: &Results) -> Vec<Lead<'_>> {
    let mut leads = Vec::new();
    for case in &results.cases {
        for server in results
            .servers
            .iter()
            .filter(|server| matches!(server.role, Role::Kafka | Role::Peer))
        {
            let metrics = case.spec.metrics.iter().filter_map(|metric| {
                let times = Judged::new(results, case).times_better(metric, &server.name);
                Some((
                    &*metric.label,
                    times.filter(|times| figures::is_behind(*times))?,
                ))
            });

            leads.push(Lead {
                case,
                server: &server.name,
                metrics: metrics.collect(),
            });
        }
    }

    leads.retain(|lead| !lead.metrics.is_empty());
    leads
}

/// A line for each failure, each broker that did not become steady, each case with too few rounds for a ratio, and
/// each case that was not measured.
pub(super) fn doubts(results: &Results) -> Vec<String> {
    let mut lines = Vec::new();
    for case in &results.cases {
        let failed = |(server, failure)| format!("{}: {server} failed: {failure}", title(case));
        lines.extend(case.failures.iter().map(failed));

        for (server, _) in case.warm_ups.iter().filter(|(_, warm_up)| !warm_up.steady) {
            lines.push(format!(
                "{}: warming ended before the cost of {server} was seen to be steady.",
                title(case)
            ));
        }

        let measured = results
            .servers
            .iter()
            .map(|server| server.name.as_str())
            .filter(|name| case.rounds_of(name) > 0);
        let gap = match need(case, &measured.collect::<Vec<_>>()) {
            Need::Unstable => "it is unstable and had fewer than five rounds",
            Need::Required if case.spec.headline => {
                "it had fewer than the five rounds that its ratios need"
            }
            Need::Required | Need::Wanted | Need::None => continue,
        };

        lines.push(format!(
            "{}: {gap}. `--rows {}` repeats it.",
            title(case),
            case.spec.name
        ));
    }

    lines.extend(
        results
            .left_out
            .iter()
            .map(|left_out| format!("Row {}: {}.", left_out.row, left_out.reason)),
    );

    lines
}

fn title(case: &CaseResult) -> String {
    format!("Row {}, {}", case.spec.row, case.spec.name)
}
