//! Tiered storage in a cluster whose bucket, brokers and disks fail.
//!
//! `make simulate-tiering SEEDS=1000` runs many seeds. `SEED=17 DOHLE_LOG=info,cluster=debug` shows the course of one.

mod clients;
mod model;
mod objects;
mod replicas;
mod restore;
mod run;
mod tiered_cluster;
mod unclean;

use crate::cases::{Cases, note, run_seeds};

#[test]
fn tiered_topic_survives_random_faults() {
    // The last seeds have shown faults: tiering ends while a follower is idle, and a former leader returns after
    // retention, or after DeleteRecords.
    let runs: Vec<Cases> = (0..6).chain([122, 137, 170, 568]).map(run::run).collect();
    for case in ["remote reads", "remote reads from followers", "aborted remote batches hidden", "kills"] {
        assert!(runs.iter().any(|cases| cases.get(case) > Some(&0)), "no seed has {case}");
    }
}

#[test]
#[ignore = "run it with `make simulate-tiering`"]
fn simulate() {
    run_seeds(run::run);
}
