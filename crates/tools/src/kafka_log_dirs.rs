//! `kafka-log-dirs`: shows the replicas in the log directories of brokers, with their sizes.

use std::collections::BTreeSet;
use std::io::Write;
use std::process::ExitCode;

use dohle_client::admin::{LogDirDescription, all};
use dohle_client::{Admin, ClientError, exception_of};
use serde::Serialize;

use crate::java;
use crate::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec, Takes};
use crate::tool::{Ended, Failure, Output, admin_of_brokers, block_on};

const PURPOSE: &str =
    "Shows the replicas in each log directory with their sizes in bytes, as one line of JSON.";
pub(crate) const OPTIONS: [Spec; 5] = [
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    (
        "describe",
        Takes::Nothing,
        "Show the log directories; required",
    ),
    (
        "topic-list",
        Takes::Value("NAME,..."),
        "Only the replicas of these topics",
    ),
    ("broker-list", Takes::Value("ID,..."), "Only these brokers"),
];

// The fields have the order of Kafka's output.
#[derive(Serialize)]
struct Report {
    brokers: Vec<Broker>,
    version: i32,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Broker {
    broker: i32,
    log_dirs: Vec<Directory>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Directory {
    partitions: Vec<Replica>,
    error: Option<String>,
    log_dir: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Replica {
    partition: String,
    size: i64,
    offset_lag: i64,
    is_future: bool,
}

pub(crate) fn run(arguments: &[String], output: &mut Output<'_>) -> Ended {
    let options = Options::parse(PURPOSE, &OPTIONS, arguments)?;
    options.require(&["bootstrap-server", "describe"])?;
    block_on(report(
        &options,
        &admin_of_brokers(&options, "log-dirs-tool")?,
        output.out,
    ))
}

async fn report(options: &Options, admin: &Admin, out: &mut dyn Write) -> Ended {
    let asked: BTreeSet<i32> = options.broker_ids("broker-list")?.into_iter().collect();
    let alive = admin.list_node_ids().await?;
    if !asked.is_subset(&alive) {
        return Err(Failure::text(format!(
            "ERROR: The given brokers do not exist from --broker-list: {}. Current existent brokers: {}",
            java::joined(asked.difference(&alive), ","),
            java::joined(&alive, ",")
        )));
    }

    let ids = if asked.is_empty() { alive } else { asked };
    writeln!(out, "Querying brokers for log directories information")?;

    let topics = options.list("topic-list");
    let mut brokers = Vec::new();
    for (broker, described) in all(admin.describe_log_dirs(&ids).await)? {
        let described = java::tight_hash_order(described, |directory| &directory.path);
        brokers.push(Broker {
            broker,
            log_dirs: described
                .into_iter()
                .map(|it| directory(it, &topics))
                .collect(),
        });
    }

    writeln!(
        out,
        "Received log directory information from brokers {}",
        java::joined(ids, ",")
    )?;

    serde_json::to_writer(
        &mut *out,
        &Report {
            brokers,
            version: 1,
        },
    )
    .map_err(std::io::Error::from)?;

    writeln!(out)?;
    Ok(ExitCode::SUCCESS)
}

fn directory(described: LogDirDescription, topics: &[String]) -> Directory {
    let shown = described
        .replicas
        .into_iter()
        .filter(|it| topics.is_empty() || topics.contains(&it.partition.0));
    let replicas = java::partition_order(shown.map(|it| (it.partition.clone(), it)));
    let replicas = replicas.into_iter().map(|(name, it)| Replica {
        partition: java::partition(&name),
        size: it.size_bytes,
        offset_lag: it.offset_lag,
        is_future: it.is_future,
    });

    let error = described.error.map(|error| match error {
        ClientError::Refused { code, .. } => exception_of(code),
        other => other.to_string(),
    });

    Directory {
        partitions: replicas.collect(),
        error,
        log_dir: described.path,
    }
}
