//! Replaces the nodes of a cluster one by one by those of another build while clients use it, and back.

use std::collections::BTreeMap;

use anyhow::Result;
use dohle_integration_tests::builds::{PREVIOUS_RELEASE, binary_of};
use dohle_integration_tests::harness::journal::Role;
use dohle_integration_tests::nodes::{Program, dohle};

use crate::Common;
use crate::cluster::Layout;
use crate::measurement::{Plan, measure};
use crate::peer::Peer;
use crate::report;
use crate::results::{Results, Round};
use crate::rounds::Kind;

/// A pause in an upgrade may be this many times as long as the longest one in a plain restart, because both vary.
const FACTOR: f64 = 1.5;
/// And so much longer, in milliseconds: the shortest pauses vary most.
const MORE_MS: f64 = 250.0;

/// Upgrades a cluster of three nodes, each broker and controller, from an earlier build to the current one, and back.
///
/// The nodes are shut down and replaced one by one while idempotent and transactional producers and consumer groups use
/// them. Before and after that, they are restarted without a change of the build, to compare the pauses. After each of
/// these four rounds, the same is checked as after a round without this command, which `failover --help` describes. The
/// exit code is 1 if something is violated, or if a pause during an upgrade is longer than in the plain restarts.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The earlier build: the path of its binary, or a commit of this repository, which is built first. The default is
    /// the previous release.
    #[arg(long, value_name = "PATH-OR-COMMIT", default_value = PREVIOUS_RELEASE)]
    from: String,
    /// Number of upgrades, each with a way back.
    #[arg(long, default_value_t = 1)]
    rounds: usize,
    #[command(flatten)]
    common: Common,
}

/// Plays all rounds, and returns whether nothing was violated and no pause was too long.
pub(crate) fn run(arguments: &Arguments) -> Result<bool> {
    let mut results = Results::new()?;
    let earlier = Program::Dohle(std::path::absolute(binary_of(&arguments.from)?)?);
    let current = dohle()?;
    let settings = arguments.common.settings(true)?;
    let steps = [
        (Kind::Restart, &earlier, &earlier),
        (Kind::Upgrade, &earlier, &current),
        (Kind::Restart, &current, &current),
        (Kind::Downgrade, &current, &earlier),
    ];

    let plan = |(kind, first, then): (Kind, &Program, &Program)| Plan {
        kind,
        first: first.clone(),
        then: then.clone(),
    };
    let plans: Vec<Plan> = (0..arguments.rounds)
        .flat_map(|_| steps.map(plan))
        .collect();

    let file = arguments.common.out.join("results.json");
    measure(Peer::Dohle, Layout::Combined, &plans, &settings, |round| {
        results.rounds.push(round);
        results.save(&file)
    })?;
    report::print(&results);

    let too_long = too_long(&results.rounds);
    too_long
        .iter()
        .for_each(|pause| report::print_violation(pause));

    Ok(results.are_clean() && too_long.is_empty())
}

/// The pauses that are longer than in plain restarts.
fn too_long(rounds: &[Round]) -> Vec<String> {
    let mut longest: BTreeMap<(Kind, &str, Role), f64> = BTreeMap::new();
    for round in rounds {
        for sample in &round.samples {
            let longest = longest
                .entry((round.kind, &sample.library, sample.role))
                .or_default();
            *longest = longest.max(sample.slowest_record_ms);
        }
    }

    let compared = longest.iter().filter_map(|((kind, library, role), pause)| {
        let plain = longest.get(&(Kind::Restart, *library, *role))?;
        let client = format!("{library} {}", role.name());
        (*pause > plain * FACTOR + MORE_MS).then(|| {
            let kind = kind.name();
            format!("{client}: the longest pause was {pause:.0} ms ({kind}), but {plain:.0} ms in plain restarts")
        })
    });

    compared.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outages::Sample;

    fn round(kind: Kind, pauses: &[(Role, f64)]) -> Round {
        let sample = |(role, slowest_record_ms): &(Role, f64)| Sample {
            library: "java".to_owned(),
            role: *role,
            partition: 0,
            without_service_ms: 0.0,
            slowest_record_ms: *slowest_record_ms,
        };

        Round {
            peer: Peer::Dohle,
            kind,
            samples: pauses.iter().map(sample).collect(),
            in_sync_after: Vec::new(),
            without_controller_ms: Vec::new(),
            needless_elections: 0,
            violations: Vec::new(),
        }
    }

    #[test]
    fn each_client_is_compared_with_its_own_pauses_in_plain_restarts() {
        let check = |upgrade: Round| {
            let first = round(
                Kind::Restart,
                &[(Role::Producer, 100.0), (Role::Consumer, 3000.0)],
            );

            too_long(&[
                first,
                round(Kind::Restart, &[(Role::Producer, 400.0)]),
                upgrade,
            ])
        };

        assert_eq!(
            check(round(
                Kind::Upgrade,
                &[(Role::Producer, 800.0), (Role::Consumer, 4000.0)]
            )),
            [""; 0]
        );

        let found = check(round(
            Kind::Downgrade,
            &[(Role::Producer, 900.0), (Role::Consumer, 4000.0)],
        ));
        assert_eq!(
            found,
            [
                "java producer: the longest pause was 900 ms (downgrade), but 400 ms in plain restarts"
            ]
        );
    }
}
