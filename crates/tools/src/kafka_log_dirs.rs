//! `kafka-log-dirs`: shows the replicas in the log directories of brokers, with their sizes.

use std::collections::BTreeSet;
use std::io::Write;
use std::process::ExitCode;

use dohle_client::{ClientError, Cluster, Route, exception_of};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::DescribeLogDirsRequest;
use dohle_protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;
use serde::Serialize;

use crate::java;
use crate::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec, Takes};
use crate::tool::{Ended, Failure, Output, block_on, cluster_of_brokers};

const PURPOSE: &str = "Shows the replicas in each log directory with their sizes in bytes, as one line of JSON.";
pub(crate) const OPTIONS: [Spec; 5] = [
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    ("describe", Takes::Nothing, "Show the log directories; required"),
    ("topic-list", Takes::Value("NAME,..."), "Only the replicas of these topics"),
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
    block_on(report(&options, &mut cluster_of_brokers(&options, "log-dirs-tool")?, output.out))
}

async fn report(options: &Options, cluster: &mut Cluster, out: &mut dyn Write) -> Ended {
    let asked: BTreeSet<i32> = options.broker_ids("broker-list")?.into_iter().collect();
    let alive = live_brokers(cluster).await?;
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
    for broker in ids.iter().copied() {
        let described = java::tight_hash_order(describe(cluster, broker).await?, |directory| &directory.log_dir);
        brokers.push(Broker { broker, log_dirs: described.into_iter().map(|it| directory(it, &topics)).collect() });
    }
    writeln!(out, "Received log directory information from brokers {}", java::joined(ids, ","))?;
    serde_json::to_writer(&mut *out, &Report { brokers, version: 1 }).map_err(std::io::Error::from)?;
    writeln!(out)?;
    Ok(ExitCode::SUCCESS)
}

/// The ids of the brokers that are alive.
pub(crate) async fn live_brokers(cluster: &mut Cluster) -> Result<BTreeSet<i32>, ClientError> {
    cluster.begin("listNodes");
    Ok(cluster.nodes().await?.iter().map(|node| node.id).collect())
}

/// The log directories of a broker, with all their replicas.
pub(crate) async fn describe(cluster: &mut Cluster, broker: i32) -> Result<Vec<DescribeLogDirsResult>, ClientError> {
    cluster.begin("describeLogDirs");
    let described = cluster.call(Route::Node(broker), &DescribeLogDirsRequest { topics: None }).await?;
    ClientError::check(described.error_code, None)?;
    // Before version 3, a refusal has no code.
    if described.results.is_empty() {
        return Err(ClientError::refused(ErrorCode::ClusterAuthorizationFailed.code(), None));
    }
    Ok(described.results)
}

fn directory(described: DescribeLogDirsResult, topics: &[String]) -> Directory {
    let shown = described.topics.iter().filter(|topic| topics.is_empty() || topics.contains(&topic.name));
    let replicas =
        shown.flat_map(|topic| topic.partitions.iter().map(|it| ((topic.name.clone(), it.partition_index), it)));
    let replicas = java::partition_order(replicas).into_iter().map(|(name, it)| Replica {
        partition: java::partition(&name),
        size: it.partition_size,
        offset_lag: it.offset_lag,
        is_future: it.is_future_key,
    });
    let error = (described.error_code != 0).then(|| exception_of(described.error_code));
    Directory { partitions: replicas.collect(), error, log_dir: described.log_dir }
}
