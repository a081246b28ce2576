//! The limits of the short form: ratios to the floor that a change must not exceed.

use crate::results::{CaseResult, Results};
use crate::server::Role;
use crate::statistics::ratios;

/// Returns a message for each case that exceeds its limit or was not measured.
pub(crate) fn crossed(results: &Results) -> Vec<String> {
    results
        .cases
        .iter()
        .filter_map(|case| crossed_by(results, case))
        .collect()
}

/// Returns why a case should be measured again. A case in which a server has failed is not, because that would erase
/// the failure.
pub(crate) fn reason_to_repeat(results: &Results, case: &CaseResult) -> Option<String> {
    if case.failures.is_empty() {
        crossed_by(results, case)
    } else {
        None
    }
}

/// Returns the message for a single case, if there is one.
fn crossed_by(results: &Results, case: &CaseResult) -> Option<String> {
    let guard = case.spec.guard.as_ref()?;
    let metric = case.spec.metric(&guard.metric)?;
    let name = &case.spec.name;
    let ours = results.server(Role::Ours)?;
    let floor = results.server(Role::Floor)?;

    // Ratios within a round are the least affected by other load, which comes and goes on the machines of CI.
    match ratios(case.values(metric, ours).zip(case.values(metric, floor))) {
        None => Some(format!("{name}: {} was not measured", metric.label)),
        Some(summary) if summary.median > guard.ratio_max => Some(format!(
            "{name}: {} is {:.2} times that of the floor, the limit is {}",
            metric.label, summary.median, guard.ratio_max
        )),
        Some(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::tests::results;
    use crate::rows::spec::Guard;

    #[test]
    fn ratios_above_their_limit_are_reported() {
        let mut results = results(&[(1.0, 1.8, 9.0), (1.0, 2.6, 9.0), (1.0, 2.5, 9.0)]);
        assert_eq!(
            crossed(&results),
            Vec::<String>::new(),
            "the case has no limit"
        );

        results.cases[0].spec.guard = Some(Guard {
            metric: "cpu".into(),
            ratio_max: 2.5,
        });
        assert_eq!(
            crossed(&results),
            Vec::<String>::new(),
            "a single bad round is noise"
        );

        results.cases[0].spec.guard = Some(Guard {
            metric: "cpu".into(),
            ratio_max: 2.4,
        });
        assert_eq!(
            crossed(&results),
            ["case: CPU is 2.50 times that of the floor, the limit is 2.4"]
        );

        results.cases[0].rounds.clear();
        assert_eq!(crossed(&results), ["case: CPU was not measured"]);
    }

    #[test]
    fn a_case_above_its_limit_is_repeated_unless_a_server_has_failed() {
        let mut results = results(&[(1.0, 2.6, 9.0)]);
        results.cases[0].spec.guard = Some(Guard {
            metric: "cpu".into(),
            ratio_max: 3.0,
        });
        assert_eq!(reason_to_repeat(&results, &results.cases[0]), None);

        results.cases[0].spec.guard = Some(Guard {
            metric: "cpu".into(),
            ratio_max: 2.0,
        });
        assert!(reason_to_repeat(&results, &results.cases[0]).is_some());

        results.cases[0]
            .failures
            .insert("dohle".into(), "the server has exited".into());
        assert_eq!(reason_to_repeat(&results, &results.cases[0]), None);
        assert_eq!(crossed(&results).len(), 1);
    }
}
