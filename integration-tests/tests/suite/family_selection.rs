//! Which client families play in a run.

use anyhow::{Result, ensure};
use dohle_integration_tests::families::Family;
use dohle_integration_tests::requirement::everything_is_required;
use libtest_mimic::{Arguments, Trial};

/// The families of a run that asks for nothing else. Most other clients are built on these, or modelled on them.
const DEFAULT_FAMILIES: &str = "librdkafka,java-4.4.0";
const ALL: &str = "all";

/// Marks the tests of the families that `DOHLE_FAMILIES` does not name as ignored. Without that variable, all families
/// play in CI and in a run that selects tests by name.
///
/// # Errors
/// The variable names an unknown family.
#[expect(clippy::print_stderr, reason = "a run must say what it leaves out")]
pub(crate) fn apply(
    trials: Vec<Trial>,
    families: &[Family],
    arguments: &Arguments,
) -> Result<Vec<Trial>> {
    let default = if everything_is_required() || arguments.filter.is_some() {
        ALL
    } else {
        DEFAULT_FAMILIES
    };

    let asked = std::env::var("DOHLE_FAMILIES")
        .ok()
        .filter(|names| !names.trim().is_empty());
    let selected: Vec<&str> = asked
        .as_deref()
        .unwrap_or(default)
        .split(',')
        .map(str::trim)
        .collect();

    let known: Vec<&str> = families.iter().map(Family::name).collect();
    for name in &selected {
        ensure!(
            *name == ALL || known.contains(name),
            "unknown family {name:?}: use {ALL}, or {}",
            known.join(", ")
        );
    }

    let left_out: Vec<&str> = known
        .into_iter()
        .filter(|name| !selected.contains(name))
        .collect();
    if selected.contains(&ALL) || left_out.is_empty() {
        return Ok(trials);
    }

    eprintln!(
        "Ignoring the tests of {}. `make test FAMILIES=all` runs them.",
        left_out.join(", ")
    );

    let mark = |trial: Trial| {
        let is_left_out = trial
            .name()
            .split("::")
            .any(|part| left_out.contains(&part));
        if is_left_out {
            trial.with_ignored_flag(true)
        } else {
            trial
        }
    };

    Ok(trials.into_iter().map(mark).collect())
}
