//! Measures how long partitions are without service when a node dies, is paused, or restarts.
//!
//! This is a plan for the harness. A round (`rounds.rs`) disturbs a cluster (`cluster.rs`) under load (`clients.rs`),
//! and `outages.rs` derives the times from the reports of the clients. `session.rs` then checks that nothing is lost.
//!
//! The command `upgrade` (`upgrade.rs`) replaces the nodes of a cluster by another build instead, and back.

mod clients;
mod cluster;
mod history;
mod measurement;
mod outages;
mod peer;
mod report;
mod results;
mod rounds;
mod session;
mod topic;
mod upgrade;

use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::{Args, Parser, Subcommand};
use dohle_integration_tests::builds::{PREVIOUS_RELEASE, binary_of};
use dohle_integration_tests::interrupt;
use dohle_integration_tests::java::check_toolchain;

use crate::cluster::Layout;
use crate::history::History;
use crate::measurement::{Plan, measure};
use crate::peer::Peer;
use crate::results::Results;
use crate::rounds::Kind;
use crate::session::Settings;

/// Measures how long partitions are without service when one of three brokers dies, is paused, or restarts.
///
/// Idempotent producers and consumer groups of librdkafka and of the Java client use a replicated topic with their
/// default settings. Each round disturbs the brokers, and then checks that the replicas are in sync again by themselves
/// and equal, that every acknowledged record is in the topic exactly once and in order, and that committed offsets
/// never went back. Other clients commit and read the same offsets, and create and delete the same topics; their
/// histories must be linearizable. The exit code is 1 if one of these is violated.
///
/// The time without service is taken for each client and each partition that the broker led: from the signal to the
/// first acknowledgement (producers) or delivery (consumers) of a record sent after the signal.
#[derive(Debug, Parser)]
#[command(args_conflicts_with_subcommands = true)]
struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    failover: Failover,
}

#[derive(Debug, Subcommand)]
enum Command {
    Upgrade(upgrade::Arguments),
    /// Prints the path of the binary from which `upgrade` starts, for other tests of an upgrade.
    EarlierBuild {
        /// The path of a binary, or a commit of this repository, which is built first.
        #[arg(value_name = "PATH-OR-COMMIT", default_value = PREVIOUS_RELEASE)]
        from: String,
    },
}

#[derive(Debug, Args)]
struct Failover {
    /// The kinds of rounds, separated by commas.
    #[arg(
        long = "kinds",
        value_enum,
        value_delimiter = ',',
        default_value = "kill,pause,restart,returning,together,controller,majority"
    )]
    kinds: Vec<Kind>,
    /// Number of rounds of each kind with Dohle.
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Number of rounds of each kind with an Apache Kafka 4.4.0, which is fetched with Maven.
    #[arg(long, default_value_t = 0, conflicts_with = "secured")]
    kafka_rounds: usize,
    /// Add the rounds to the earlier results in the output folder, which must belong to the same commit.
    #[arg(long)]
    resume: bool,
    #[command(flatten)]
    common: Common,
}

/// The options of all measurements.
#[derive(Debug, Args)]
struct Common {
    /// Number of partitions.
    #[arg(long, default_value_t = 6, value_parser = clap::value_parser!(u32).range(1..=1000))]
    partitions: u32,
    /// Records that each producer sends to each partition in a second.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=1000))]
    rate: u32,
    /// Seconds within which all replicas must be in sync after a broker has returned.
    #[arg(long, default_value_t = 30)]
    in_sync_within: u64,
    /// Have Dohle's nodes encrypt their connections to each other, log in with passwords, and check ACLs.
    #[arg(long)]
    secured: bool,
    /// Milliseconds for a round trip between any two nodes. The clients stay near all of them.
    #[arg(long, value_name = "MS", value_parser = clap::value_parser!(u64).range(1..=1000))]
    round_trip: Option<u64>,
    /// Also run a Kafka Streams application with exactly_once_v2, kill it in each round, and compare its output.
    #[arg(long)]
    exactly_once: bool,
    /// Write the logs of all nodes after each round, not only when something is violated.
    #[arg(long)]
    logs: bool,
    /// The output folder: `results.json`, and the logs of rounds in which something was violated.
    #[arg(long, value_name = "FOLDER", default_value = "failover-results")]
    out: PathBuf,
}

impl Common {
    /// Creates the output folder, and looks for the toolchains of the clients. `with_transactions` adds a producer of
    /// the Java client that sends its records in transactions.
    fn settings(&self, with_transactions: bool) -> Result<Settings> {
        std::fs::create_dir_all(&self.out)
            .with_context(|| format!("create {}", self.out.display()))?;

        let with_java = match check_toolchain("the Java client") {
            Ok(()) => true,
            Err(missing) => {
                let left_out = if with_transactions {
                    " and without transactions"
                } else {
                    ""
                };
                report::progress(&format!(
                    "without the Java client{left_out}, missing: {missing}"
                ));

                false
            }
        };

        ensure!(
            with_java || !self.exactly_once,
            "--exactly-once needs Java and Maven"
        );

        let with_history = match History::check_toolchain() {
            Ok(()) => true,
            Err(missing) => {
                report::progress(&format!("without a check of histories, missing: {missing}"));
                false
            }
        };

        Ok(Settings {
            partitions: self.partitions,
            rate: self.rate,
            in_sync_within: Duration::from_secs(self.in_sync_within),
            is_secured: self.secured,
            round_trip: self.round_trip.map(Duration::from_millis),
            with_java,
            with_transactions,
            with_history,
            with_copies: self.exactly_once,
            keeps_logs: self.logs,
            out: self.out.clone(),
        })
    }
}

fn main() -> Result<ExitCode> {
    let arguments = Arguments::parse();
    interrupt::catch()?;

    let is_clean = match &arguments.command {
        Some(Command::Upgrade(arguments)) => upgrade::run(arguments)?,
        Some(Command::EarlierBuild { from }) => {
            writeln!(std::io::stdout(), "{}", binary_of(from)?.display())?;
            true
        }
        None => failover(&arguments.failover)?,
    };

    Ok(if is_clean && !interrupt::is_interrupted() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// Plays all rounds, and returns whether nothing was violated.
fn failover(arguments: &Failover) -> Result<bool> {
    let file = arguments.common.out.join("results.json");
    let mut results = if arguments.resume {
        Results::resume(&file)?
    } else {
        Results::new()?
    };

    let settings = arguments.common.settings(false)?;
    for (peer, rounds) in [
        (Peer::Dohle, arguments.rounds),
        (Peer::Kafka, arguments.kafka_rounds),
    ] {
        // Rounds of all kinds alternate, so that an interrupted run has some of each.
        let kinds = (0..rounds).flat_map(|_| &arguments.kinds).copied();
        let kinds: Vec<Kind> = kinds
            .filter(|kind| peer == Peer::Dohle || !kind.needs_controllers())
            .collect();
        if kinds.is_empty() {
            continue;
        }

        // Controllers on machines of their own are needed from the start if one of the kinds needs them.
        let with_machines = kinds.iter().any(|kind| kind.fault().is_some());
        ensure!(
            !with_machines || settings.round_trip.is_none(),
            "--round-trip cannot be combined with the kinds that need root: its relays are not on the controllers' machines"
        );

        let layout = Layout::Separate {
            controllers: peer.controllers(),
            with_machines,
        };
        let program = peer.prepare()?;
        let plans = kinds.into_iter().map(|kind| Plan {
            kind,
            first: program.clone(),
            then: program.clone(),
        });
        measure(
            peer,
            layout,
            &plans.collect::<Vec<_>>(),
            &settings,
            |round| {
                results.rounds.push(round);
                results.save(&file)
            },
        )?;
    }

    report::print(&results);
    Ok(results.are_clean())
}
