//! Drives librdkafka, and prints what it measured as a line of JSON.

mod applications;
mod consume;
mod pause;
mod produce;
mod round_trip;

use std::io::Write;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::{Args, Parser};

/// No task takes this long unless the broker has failed.
const LIMIT: Duration = Duration::from_secs(60);

/// Drives librdkafka for the benchmark.
#[derive(Debug, Parser)]
#[command(name = "dohle-bench-librdkafka")]
enum Task {
    /// Produce at full speed, to the partitions in turn.
    Produce(Records),
    /// Consume the partitions from their start.
    Consume(Records),
    /// Produce slowly to partition 0 until the standard input ends, and report the longest time without an
    /// acknowledgement. Prints a line as soon as the producer has settled.
    Pause { bootstrap: String, topic: String },
    /// Produce one record, and consume it in a group.
    RoundTrip {
        topic: String,
        #[arg(env = "KAFKA_BOOTSTRAP_SERVERS")]
        bootstrap: String,
    },
    /// Run producers and consumer groups as the standard input commands, and print a line for each consumed record.
    Applications,
}

/// The records to produce or to consume.
#[derive(Debug, Args)]
struct Records {
    bootstrap: String,
    topic: String,
    #[arg(value_name = "RECORDS")]
    count: u64,
    value_bytes: usize,
    /// Number of partitions of the topic.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(i32).range(1..))]
    partitions: i32,
}

fn main() -> Result<()> {
    let report = match Task::parse() {
        Task::Produce(records) => produce::produce(&records)?,
        Task::Consume(records) => consume::consume(&records)?,
        Task::Pause { bootstrap, topic } => pause::longest_pause(&bootstrap, &topic)?,
        Task::RoundTrip { topic, bootstrap } => round_trip::round_trip(&bootstrap, &topic)?,
        Task::Applications => return applications::run(),
    };

    writeln!(std::io::stdout(), "{report}").context("print the report")
}
