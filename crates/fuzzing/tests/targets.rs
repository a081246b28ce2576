//! Runs every target with its seeds, truncated seeds, inputs that fuzzers have found on this machine, and mutations.
//!
//! `DOHLE_FUZZ_RUNS` sets the number of mutations for the fastest target, and `DOHLE_FUZZ_SEED` selects other
//! mutations. `fuzz/README.md` describes longer runs.

#![expect(
    clippy::disallowed_methods,
    reason = "the corpus belongs to the checkout, not to a node"
)]

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use dohle_fuzzing::mutation::Mutator;
use dohle_fuzzing::{TARGETS, Target};

/// Takes about half a minute of a core for all targets together.
const RUNS: usize = 60_000;
const SEED: u64 = 1;
/// The approximate maximum number of truncations per seed.
const CUTS_MAX: usize = 500;

fn number(name: &str, default: u64) -> u64 {
    match std::env::var(name) {
        Ok(text) => text
            .parse()
            .unwrap_or_else(|_| panic!("{name}={text}: not a number")),
        Err(_) => default,
    }
}

fn give(target: &Target, what: &str, input: &[u8]) {
    if catch_unwind(AssertUnwindSafe(|| (target.run)(input))).is_err() {
        let folder = Path::new(env!("CARGO_TARGET_TMPDIR"));
        let file = folder.join(format!("{}-failing-input", target.name));
        let kept = std::fs::write(&file, input);
        panic!(
            "{} fails on {what}; saving the input to {}: {kept:?}",
            target.name,
            file.display()
        );
    }
}

/// Inputs that a fuzzer has found on this machine, and recorded batches of real clients.
fn found(target: &Target) -> Vec<Vec<u8>> {
    // Tests run in the folder of their package.
    let root = Path::new("../..");
    let mut folders = vec![root.join("fuzz/corpus").join(target.name)];

    if target.name == "record_batches" {
        folders.push(root.join("crates/protocol/tests/batches"));
    }

    let mut inputs = Vec::new();
    for entry in folders
        .iter()
        .filter_map(|folder| std::fs::read_dir(folder).ok())
        .flatten()
    {
        let path = entry.expect("the folder can be listed").path();
        inputs.push(
            std::fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display())),
        );
    }

    inputs.sort();
    inputs
}

fn play(target: &Target) {
    let mut inputs = (target.seeds)();
    assert!(!inputs.is_empty(), "{} has no seeds", target.name);

    for (number, seed) in inputs.iter().enumerate() {
        give(target, &format!("seed input {number}"), seed);
    }

    for (number, seed) in inputs.iter().enumerate() {
        for length in (0..seed.len())
            .step_by(seed.len().div_ceil(CUTS_MAX).max(1) * inputs.len().div_ceil(50))
        {
            give(
                target,
                &format!("the first {length} bytes of seed input {number}"),
                &seed[..length],
            );
        }
    }

    let found = found(target);
    for (number, input) in found.iter().enumerate() {
        give(target, &format!("found input {number}"), input);
    }

    inputs.extend(found);
    let seed = number("DOHLE_FUZZ_SEED", SEED);
    let mutator = Mutator::new(seed);
    let runs = number("DOHLE_FUZZ_RUNS", RUNS as u64) / target.cost as u64;
    for run in 0..runs {
        give(
            target,
            &format!("mutation {run} of seed {seed}"),
            &mutator.mutate(&inputs),
        );
    }
}

macro_rules! tests {
    ($($name:ident)*) => {
        $(
            #[test]
            fn $name() {
                let name = stringify!($name);
                play(TARGETS.iter().find(|target| target.name == name).expect("there is a target with this name"));
            }
        )*

        #[test]
        fn every_target_is_tested() {
            assert_eq!(TARGETS.map(|target| target.name), [$(stringify!($name)),*]);
        }
    };
}

tests! {
    frames
    requests
    produce_view
    responses_of_fetch
    record_batches
    group_metadata
    share_state
    log_opening
    logins
    bearer_tokens
    certificates
    record_formats
    registry_schemas
    client_metrics
    streams_heartbeat
    kraft_responses
    bucket_objects
    mirror_responses
}
