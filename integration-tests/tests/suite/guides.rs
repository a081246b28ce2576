//! The guides of the manual, run as they are printed.
//!
//! The `sh` blocks of a page run in order in one bash, without keyboard input, in an empty folder, and with `dohle` on
//! the `PATH`. They use the printed ports, so each test has a network of its own, which needs root. A test fails at the
//! first command that fails, if a block prints something else than the page shows ([`page`] has the notation), and if
//! the page leaves a process running.
//!
//! Only one printed line is replaced: for `make run`, the Makefile's recipe runs with the binary under test, as in
//! another terminal. Commands that download a library run beforehand, outside of that network ([`applications`]).

mod applications;
mod in_your_tests;
pub(crate) mod page;
mod sample_cluster;
mod terminal;

use std::fs;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::checkout::package_folder;
use dohle_integration_tests::process::said;
use dohle_integration_tests::requirement::{Missing, skip};
use libtest_mimic::{Completion, Trial};

use crate::stage::{trial, trial_with_brokers};
use page::{Step, is_shown_as};
use terminal::Terminal;

/// A file of the checkout, and the heading of the section to follow, unless it is the whole page.
type Guide = (&'static str, Option<&'static str>);

const QUICK_START: Guide = ("README.md", Some("Quick start"));
const RECOVERY_EXERCISE: Guide = ("docs/guides/recovery-exercise.md", None);

/// The commands of this page are for several machines, so they are tested through the exercise.
const RECOVERY_PROCEDURES: Guide = ("docs/disaster-recovery.md", None);

/// What a reader replaces in the procedures of a recovery, and what the exercise has in its place.
const RECOVERY_PLACEHOLDERS: [(&str, &str); 5] = [
    ("CLUSTER_ID", "$cluster_id"),
    ("host1:9092", "$brokers"),
    ("@host", "@127.0.0."),
    ("/var/lib/dohle", "data"),
    ("BROKER_FOLDER", "../node-4/data"),
];

/// Each test follows its guides one after the other in the same folder.
const TESTS: [(&str, &[Guide]); 13] = [
    ("quick_start", &[QUICK_START]),
    (
        "tests_of_the_readme",
        &[("README.md", Some("In your tests"))],
    ),
    (
        "quick_start_of_the_manual",
        &[("docs/README.md", Some("Quick start"))],
    ),
    (
        "one_node_becomes_three",
        &[QUICK_START, ("docs/guides/one-node-to-three.md", None)],
    ),
    ("disaster_recovery", &[RECOVERY_EXERCISE]),
    ("tiered_storage", &[("docs/guides/tiered-storage.md", None)]),
    ("mirror_trial", &[("docs/guides/mirror-trial.md", None)]),
    (
        "mirror_cut_over",
        &[("docs/guides/mirror-cut-over.md", None)],
    ),
    ("mirror_teams", &[("docs/guides/mirror-teams.md", None)]),
    (
        "mirror_failover",
        &[("docs/guides/mirror-failover.md", None)],
    ),
    ("queues", &[("docs/queues.md", None)]),
    (
        "secured_cluster",
        &[("docs/guides/secured-cluster.md", None)],
    ),
    ("security", &[("docs/security.md", None)]),
];

pub(crate) fn trials() -> Vec<Trial> {
    let mut trials = vec![trial(
        "guides::notation_accepts_only_what_is_shown",
        page::check_notation,
    )];
    trials.extend(TESTS.map(|(name, guides)| {
        guide_trial(name, move || {
            in_terminal(|terminal| guides.iter().try_for_each(|guide| follow(*guide, terminal)))
        })
    }));

    trials.push(trial(
        "guides::exercise_runs_every_command_of_the_recovery_procedures",
        check_recovery_procedures,
    ));

    trials.extend(applications::trials());
    trials.extend(in_your_tests::trials());
    trials.push(guide_trial("sample_cluster_ends_as_a_whole", || {
        in_terminal(sample_cluster::ends_as_a_whole)
    }));

    trials
}

fn guide_trial(name: &str, body: impl FnOnce() -> Result<Completion> + Send + 'static) -> Trial {
    trial_with_brokers(format!("guides::{name}"), move || {
        if said("id", &["-u"])?.trim() != "0" {
            return skip(&Missing(
                "root, needed by the tests of the guides".to_owned(),
            ));
        }

        body()
    })
}

fn in_terminal(body: impl FnOnce(&mut Terminal) -> Result<()>) -> Result<Completion> {
    let mut terminal = Terminal::open()?;
    body(&mut terminal).with_context(|| terminal.logs())?;
    Ok(Completion::Completed)
}

fn steps_of((file, section): Guide) -> Result<Vec<Step>> {
    let text = fs::read_to_string(package_folder().join("..").join(file)).context(file)?;
    page::steps(&text, section).context(file)
}

/// Checks that the exercise has each command of the procedures, and in their order.
fn check_recovery_procedures() -> Result<Completion> {
    let exercise = steps_of(RECOVERY_EXERCISE)?;
    let mut remaining = exercise.iter().flat_map(|step| step.commands.lines());

    for step in steps_of(RECOVERY_PROCEDURES)? {
        let place = format!("{}:{}", RECOVERY_PROCEDURES.0, step.line);
        ensure!(step.output.is_none(), "{place}: nothing checks this output");

        for printed in step.commands.lines() {
            let mut command = printed.trim().to_owned();
            for (placeholder, value) in RECOVERY_PLACEHOLDERS {
                command = command.replace(placeholder, value);
            }

            let is_run = remaining.any(|line| line.contains(command.as_str()));
            ensure!(is_run, "{place}: the exercise does not run `{command}`");
        }
    }

    Ok(Completion::Completed)
}

fn follow(guide @ (file, _): Guide, terminal: &mut Terminal) -> Result<()> {
    follow_steps(file, &steps_of(guide)?, terminal)
}

fn follow_steps(file: &str, steps: &[Step], terminal: &mut Terminal) -> Result<()> {
    for step in steps {
        run(step, terminal).with_context(|| format!("{file}:{}:\n{}", step.line, step.commands))?;
    }

    terminal.stop_make_run()?;

    let left = terminal.run("jobs -r")?;
    ensure!(
        left.is_empty(),
        "{file} leaves processes running:\n{}",
        left.join("\n")
    );

    Ok(())
}

fn run(step: &Step, terminal: &mut Terminal) -> Result<()> {
    let is_make_run = |line: &&str| {
        line.split('#')
            .next()
            .is_some_and(|command| command.trim() == "make run")
    };

    let lines: Vec<&str> = step.commands.lines().collect();
    let mut printed = Vec::new();
    for (index, commands) in lines.split(is_make_run).enumerate() {
        if index > 0 {
            terminal.start_make_run()?;
        }

        printed.extend(terminal.run(&commands.join("\n"))?);
    }

    if let Some(shown) = &step.output {
        let printed = printed.join("\n");
        ensure!(
            is_shown_as(&printed, shown),
            "the page shows:\n{shown}\nbut the commands print:\n{printed}"
        );
    }

    Ok(())
}
