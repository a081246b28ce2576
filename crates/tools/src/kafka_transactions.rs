//! `kafka-transactions`: shows transactions and producers, and ends transactions that hang (KIP-664).

mod hanging;

use std::collections::BTreeSet;
use std::io::Write;
use std::process::ExitCode;

use clap::{ArgAction, Args, Parser, Subcommand};
use dohle_client::admin::{TransactionFilter, only};
use dohle_client::{Admin, ClientError, PartitionName};
use dohle_protocol::ErrorCode;

use crate::commands::{self, Target};
use crate::java;
use crate::table::Table;
use crate::tool::{Ended, Failure, KAFKA_VERSION, Output, block_on, now_ms};

/// Shows transactions and producers, and ends transactions that hang.
#[derive(Debug, Parser)]
#[command(name = "kafka-transactions", version = KAFKA_VERSION, disable_version_flag = true, disable_help_subcommand = true)]
pub(crate) struct CommandLine {
    /// Brokers to connect to first
    #[arg(long, value_name = "HOST:PORT,...")]
    bootstrap_server: String,
    /// Properties of the client
    #[arg(long, value_name = "FILE")]
    command_config: Option<String>,
    /// Show the version of Kafka that the tool corresponds to
    #[arg(long, short, action = ArgAction::Version)]
    version: (),
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List the transactional ids
    List {
        /// Only transactions that began longer ago than this
        #[arg(long, value_name = "MS", allow_negative_numbers = true)]
        duration_filter: Option<i64>,
        /// Only ids that match
        #[arg(long, value_name = "REGEX")]
        transactional_id_pattern: Option<String>,
    },
    /// Show the latest transaction of an id
    Describe {
        /// The id
        #[arg(long)]
        transactional_id: String,
    },
    /// Show the producers that a partition remembers
    DescribeProducers {
        #[command(flatten)]
        partition: Partition,
        /// The replica to ask [default: the leader]
        #[arg(long)]
        broker_id: Option<i32>,
    },
    /// Abort a hanging transaction in one partition
    Abort(hanging::Abort),
    /// List open transactions that no coordinator will end
    FindHanging(hanging::Search),
    /// Abort the open transaction of an id, and fence its producer
    #[command(name = "forceTerminateTransaction")]
    Terminate {
        /// The id
        #[arg(long = "transactionalId", alias = "transactional-id")]
        transactional_id: String,
    },
}

#[derive(Debug, Args)]
struct Partition {
    /// The topic
    #[arg(long)]
    topic: String,
    /// The index of the partition
    #[arg(long)]
    partition: i32,
}

impl Partition {
    fn name(&self) -> PartitionName {
        (self.topic.clone(), self.partition)
    }
}

pub(crate) fn run(arguments: &[String], output: &mut Output<'_>) -> Ended {
    let CommandLine {
        bootstrap_server,
        command_config,
        command,
        ..
    } = commands::parse(arguments)?;

    let target = Target {
        bootstrap_server: Some(bootstrap_server),
        bootstrap_controller: None,
        command_config,
    };

    block_on(carry_out(
        command,
        &target.admin("kafka-transactions")?,
        output.out,
    ))
    .map(|()| ExitCode::SUCCESS)
}

/// Names the step in which an error occurred.
fn failed_to(step: impl Into<String>) -> impl FnOnce(ClientError) -> Failure {
    |error| Failure::text(format!("Failed to {}: {}", step.into(), error.message()))
}

async fn carry_out(command: Command, admin: &Admin, out: &mut dyn Write) -> Result<(), Failure> {
    match command {
        Command::List {
            duration_filter,
            transactional_id_pattern,
        } => {
            let newest = if transactional_id_pattern.is_some() {
                "--transactional-id-pattern"
            } else {
                "--duration-filter"
            };

            let filter = TransactionFilter {
                duration_min_ms: duration_filter,
                id_pattern: transactional_id_pattern,
                ..Default::default()
            };
            let listed = admin
                .list_transactions(&filter)
                .await
                .map_err(|error| error.naming_feature(newest));

            let mut table = Table::new([
                "TransactionalId",
                "Coordinator",
                "ProducerId",
                "TransactionState",
            ]);

            for it in listed.map_err(failed_to("list transactions"))? {
                table.add([&it.id, &it.coordinator, &it.producer_id, &it.state]);
            }

            Ok(table.write(out)?)
        }
        Command::Describe { transactional_id } => describe(admin, &transactional_id, out).await,
        Command::DescribeProducers {
            partition,
            broker_id,
        } => describe_producers(admin, partition.name(), broker_id, out).await,
        Command::Abort(abort) => abort.run(admin).await,
        Command::FindHanging(search) => search.run(admin, out).await,
        Command::Terminate {
            transactional_id: id,
        } => admin
            .force_terminate_transaction(&id)
            .await
            .map_err(failed_to(format!("force terminate transactionalId `{id}`"))),
    }
}

fn or_none(number: Option<i64>) -> String {
    number.map_or_else(|| "None".to_owned(), |number| number.to_string())
}

async fn describe(admin: &Admin, id: &str, out: &mut dyn Write) -> Result<(), Failure> {
    let step = format!("describe transaction state of transactional-id `{id}`");
    let it = match only(admin.describe_transactions(&[id.to_owned()]).await) {
        Err(error) if error.code() == Some(ErrorCode::TransactionalIdNotFound) => {
            return Err(Failure::text(format!(
                "Failed to {step}: the ID could not be found"
            )));
        }
        described => described.map_err(failed_to(step))?,
    };

    let start = it.start_time_ms;

    let mut table = Table::new([
        "CoordinatorId",
        "TransactionalId",
        "ProducerId",
        "ProducerEpoch",
        "TransactionState",
        "TransactionTimeoutMs",
        "CurrentTransactionStartTimeMs",
        "TransactionDurationMs",
        "TopicPartitions",
    ]);

    table.add([
        &it.coordinator,
        &id,
        &it.producer_id,
        &it.producer_epoch,
        &it.state,
        &it.timeout_ms,
        &or_none(start),
        &or_none(start.map(|start| now_ms() - start)),
        &java::partition_set(it.partitions).join(","),
    ]);

    Ok(table.write(out)?)
}

async fn describe_producers(
    admin: &Admin,
    partition: PartitionName,
    broker: Option<i32>,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let replica = broker.map_or_else(|| "leader".to_owned(), |id| format!("broker {id}"));
    let step = format!(
        "describe producers for partition {} on {replica}",
        java::partition(&partition)
    );

    let mut table = Table::new([
        "ProducerId",
        "ProducerEpoch",
        "LatestCoordinatorEpoch",
        "LastSequence",
        "LastTimestamp",
        "CurrentTransactionStartOffset",
    ]);

    for it in only(
        admin
            .describe_producers(&BTreeSet::from([partition]), broker)
            .await,
    )
    .map_err(failed_to(step))?
    {
        let start = or_none(Some(it.current_txn_start_offset).filter(|offset| *offset >= 0));
        table.add([
            &it.producer_id,
            &it.producer_epoch,
            &it.coordinator_epoch,
            &it.last_sequence,
            &it.last_timestamp,
            &start,
        ]);
    }

    Ok(table.write(out)?)
}
