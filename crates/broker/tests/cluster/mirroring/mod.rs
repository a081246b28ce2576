//! A mirror between two clusters that are 150 ms apart.
//!
//! `make simulate-mirroring SEEDS=1000` runs many seeds (`run.rs`). `SEED=17 DOHLE_LOG=info,cluster=debug` shows the
//! course of one, in which the second cluster has the machines from 11 on. `scenarios/` stages the rare cases.

mod checks;
mod clients;
mod disturbances;
mod model;
mod run;
mod scenarios;

use crate::cases::{Cases, run_seeds};

#[test]
fn mirror_survives_random_faults() {
    let runs: Vec<Cases> = (40..44).map(run::run).collect();
    for case in ["planned stops", "forced stops", "reversals", "refused batches", "compacted records"] {
        assert!(runs.iter().any(|cases| cases.get(case) > Some(&0)), "no seed has {case}");
    }
    assert_eq!(run::run(41), runs[1], "a seed gives another run each time");
}

#[test]
#[ignore = "run it with `make simulate-mirroring`"]
fn simulate() {
    run_seeds(run::run);
}
