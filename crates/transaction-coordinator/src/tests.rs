//! Tests of a shard without a runtime, whose time, writes and markers are driven by hand, and of a coordinator with its
//! runtime.

mod decisions;
mod machine;
mod memory;
mod open_transactions;
mod simulation;
mod states;
mod takeover;
