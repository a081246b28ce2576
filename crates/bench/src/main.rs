//! The benchmark of Dohle. It measures brokers side by side on one machine, round by round, and compares ratios within
//! a round instead of absolute figures. `rows` defines the measurements, `load` generates the load, `floor` is a
//! baseline server with nothing but the cost of the kernel, `server` starts the servers, `machine` makes the figures
//! comparable, and `report` presents them.

mod admin;
mod command_line;
mod endurance;
mod floor;
mod frames;
mod guard;
mod interrupt;
mod latencies;
mod load;
mod machine;
mod progress;
mod report;
mod results;
mod rows;
mod runner;
mod schedule;
mod selection;
mod server;
mod session;
mod socket;
mod statistics;
mod tls;
mod verdict;

use std::process::ExitCode;

use clap::Parser;

use crate::command_line::{Command, CommandLine};

fn main() -> anyhow::Result<ExitCode> {
    match CommandLine::parse().command {
        Command::Run(options) => runner::run(&options),
        Command::Report(options) => report::write(&options).map(|()| ExitCode::SUCCESS),
        Command::Endurance(options) => endurance::run(&options),
        Command::Rows => report::list_rows().map(|()| ExitCode::SUCCESS),
        Command::Floor(options) => floor::serve(options).map(|()| ExitCode::SUCCESS),
    }
}
