//! Decides whether a case gets another round.

use crate::results::CaseResult;
use crate::rows::spec::Spec;

/// The limit for cases with a line in the README. Two more rounds outweigh a disturbance that has spoiled two of five.
const HEADLINE_ROUNDS_MAX: usize = 7;
/// A round that is merely wanted must leave this share of the planned time for cases that turn out unstable. Once the
/// README's rows are done, three more rounds of every other case take about this much.
const RESERVE: f64 = 0.8;

/// How much a case needs another round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    /// The case has not had its minimum. No time limit takes these rounds away.
    Required,
    /// The case's figures are unstable, and it has had too few rounds to claim their spread.
    Unstable,
    /// The case has had fewer rounds than its definition asks for, or it is an unstable line of the README with fewer
    /// than seven.
    Wanted,
    /// The case has had enough.
    None,
}

impl Need {
    /// Whether the case gets a round that takes `seconds`.
    pub(crate) fn is_granted(self, seconds: f64, time: TimeLeft) -> bool {
        match self {
            Self::Required => true,
            Self::Unstable => time.allows(seconds),
            Self::Wanted => time.allows(seconds + RESERVE * time.planned),
            Self::None => false,
        }
    }
}

/// The time that a run has left, in seconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TimeLeft {
    /// The time until the limit. It is negative after the limit.
    pub(crate) until_limit: f64,
    /// The estimate for the preparations and the required rounds that are still to come.
    pub(crate) planned: f64,
}

impl TimeLeft {
    /// Whether a step that was not planned leaves enough time for those that were.
    pub(crate) fn allows(self, seconds: f64) -> bool {
        seconds + self.planned <= self.until_limit
    }
}

/// The number of rounds that a case gets even if time is short. A single one would not show whether it is stable.
pub(crate) fn required(spec: &Spec) -> usize {
    if spec.headline || spec.is_in_readme() {
        spec.enough_rounds()
    } else {
        spec.rounds.saturating_sub(1).max(2)
    }
}

/// How much a case needs another round of `servers`. A round in which one of them failed does not count.
pub(crate) fn need(case: &CaseResult, servers: &[&str]) -> Need {
    let spec = &case.spec;
    let Some(done) = servers.iter().map(|server| case.rounds_of(server)).min() else {
        return Need::None;
    };

    let is_unstable = spec.decisive_metrics().any(|metric| {
        servers
            .iter()
            .filter_map(|server| case.figures(metric, server))
            .any(|figures| figures.is_unstable())
    });

    let wanted = if is_unstable && spec.is_in_readme() {
        HEADLINE_ROUNDS_MAX
    } else {
        spec.rounds
    };

    if done < required(spec) {
        Need::Required
    } else if is_unstable && done < spec.enough_rounds() {
        Need::Unstable
    } else if done < wanted {
        Need::Wanted
    } else {
        Need::None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::headlines::HEADLINES;
    use crate::results::tests::results;

    const BOTH: [&str; 2] = ["dohle", "kafka"];

    fn case(kafka: &[f64]) -> CaseResult {
        results(
            &kafka
                .iter()
                .map(|kafka| (1.0, 1.0, *kafka))
                .collect::<Vec<_>>(),
        )
        .cases
        .remove(0)
    }

    #[test]
    fn stable_case_gets_its_own_number_of_rounds() {
        let needs = [1, 2, 3].map(|rounds| need(&case(&vec![5.0; rounds]), &BOTH));
        assert_eq!(needs, [Need::Required, Need::Wanted, Need::None]);
    }

    #[test]
    fn unstable_case_gets_five_rounds() {
        let kafka = [5.0, 9.0, 5.0, 9.0, 7.0];
        let needs = [2, 4, 5].map(|rounds| need(&case(&kafka[..rounds]), &BOTH));
        assert_eq!(needs, [Need::Unstable, Need::Unstable, Need::None]);
    }

    #[test]
    fn unstable_line_of_the_readme_wants_seven_rounds() {
        let needs = [5, 6, 7].map(|rounds| {
            let mut case = case(&[5.0, 9.0, 5.0, 9.0, 7.0, 5.0, 9.0][..rounds]);
            case.spec.name = HEADLINES[0].case.into();
            need(&case, &BOTH)
        });
        assert_eq!(needs, [Need::Wanted, Need::Wanted, Need::None]);
    }

    #[test]
    fn wanted_rounds_are_dropped_first_and_required_ones_never() {
        let granted = |until_limit| {
            let time = TimeLeft {
                until_limit,
                planned: 1000.0,
            };

            [Need::Required, Need::Unstable, Need::Wanted, Need::None]
                .map(|need| need.is_granted(10.0, time))
        };

        assert_eq!(granted(2000.0), [true, true, true, false]);
        assert_eq!(granted(1010.0), [true, true, false, false]);
        assert_eq!(granted(1009.0), [true, false, false, false]);
        assert_eq!(granted(-5.0), [true, false, false, false]);
    }

    #[test]
    fn headline_case_requires_five_rounds_of_every_server() {
        let mut case = case(&[5.0; 5]);
        case.spec.headline = true;
        assert_eq!(need(&case, &BOTH), Need::None);

        case.rounds[2].samples.remove("kafka");
        assert_eq!(
            need(&case, &BOTH),
            Need::Required,
            "the round in which Kafka failed is made up for"
        );
        assert_eq!(need(&case, &["dohle"]), Need::None);
        assert_eq!(need(&case, &[]), Need::None, "no server is left");
    }
}
