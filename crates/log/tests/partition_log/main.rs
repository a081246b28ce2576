//! Tests of partition logs on a simulated disk, through the public API.
#![expect(clippy::unwrap_used, reason = "tests")]

mod appending;
mod compaction;
mod cutting;
mod damage;
mod files;
mod gaps;
mod journal;
mod judge;
mod listing;
mod lives;
mod producer_budget;
mod reading;
mod recovery;
mod repair;
mod retention;
mod sending;
mod sequence_repair;
mod support;
mod tiering;
mod transactions;
mod verification;
