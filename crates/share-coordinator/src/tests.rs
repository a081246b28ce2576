//! Tests of the coordinator on its runtime, with logs in memory and a paused clock.

mod batches;
mod broker;
mod operations;
mod pruning;
mod records;
mod simulation;
