//! The benchmark of Dohle. It measures brokers side by side on one machine, round by round, and compares ratios
//! instead of absolute figures.
//!
//! # The way of a measurement
//! [`runner`] selects the measurements from [`rows`], and prepares the servers. In each round, [`server`] starts each
//! server in turn, and the row puts load on it: over raw sockets ([`load`]), or with real clients ([`clients`]). One of
//! the servers is the [`floor`], a baseline with nothing but the cost of the kernel. [`machine`] makes the figures
//! comparable, [`results`] holds them, and [`report`] presents them.
//!
//! # What it may not do
//! Of Dohle's crates, the benchmark depends only on `protocol` and `nodes`. It starts brokers as programs, and reaches
//! them over sockets.

mod admin;
mod clients;
mod command_line;
mod endurance;
mod floor;
mod frames;
mod guard;
mod headlines;
mod interrupt;
mod latencies;
mod load;
mod machine;
mod measuring;
mod parts;
mod progress;
mod report;
mod results;
mod rounds;
mod rows;
mod runner;
mod saving;
mod schedule;
mod selection;
mod server;
mod session;
mod socket;
mod statistics;
mod steadiness;
mod store;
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
        Command::SlowDisk { folder } => {
            machine::slow_disk::serve(&folder).map(|()| ExitCode::SUCCESS)
        }
        Command::Floor(options) => floor::serve(options).map(|()| ExitCode::SUCCESS),
    }
}
