//! Tests of the group rules (`machine`), of the interface to the handlers (`service`), and seeded simulations of both.

mod consumer;
mod kafka_loader;
mod machine;
mod membership;
mod memory;
mod offset_copies;
mod offsets;
mod rebalances;
mod replay;
mod service;
mod share;
mod simulation;
mod streams;
