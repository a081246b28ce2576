//! The console producer and consumers when input, output or brokers fail, and the properties of their client.

mod consumers;
mod groups;
mod producers;
mod share_consumers;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::broker::binary;
use dohle_integration_tests::checkout::package_folder;
use dohle_integration_tests::java::{JvmPermits, classes, java};
use dohle_integration_tests::kafka_tools::kafka_jars;
use dohle_integration_tests::process::{Finished, Running};
use dohle_integration_tests::waiting::PATIENCE;
use libtest_mimic::{Completion, Trial};

use crate::stage::{trial_with_brokers, with_tools};
use crate::tool_cluster::{Server, ToolCluster, call, start};

/// The name of a test, and its body.
type Case = (&'static str, fn() -> Result<()>);

pub(super) fn trials() -> Vec<Trial> {
    let cases = producers::CASES
        .into_iter()
        .chain(consumers::CASES)
        .chain(groups::CASES)
        .chain(share_consumers::CASES);
    let plain = cases.map(|(name, body)| {
        trial_with_brokers(format!("own_tools::bad_days::{name}"), move || {
            body().map(|()| Completion::Completed)
        })
    });

    let properties = trial_with_brokers(
        "own_tools::bad_days::client_lists_every_property_of_the_java_clients",
        || with_tools(|_| every_property_is_listed()),
    );
    plain.chain([properties]).collect()
}

/// Starts nodes with further settings and the topic `orders`, and returns the options that name it.
fn with_orders(nodes: i32, assignment: &str, settings: &[&str]) -> Result<(ToolCluster, String)> {
    let cluster = ToolCluster::start(Server::Dohle, nodes, settings)?;
    let topic = format!("--bootstrap-server {} --topic orders", cluster.address());
    call(&format!(
        "kafka-topics {topic} --create --replica-assignment {assignment}"
    ))?;
    Ok((cluster, topic))
}

fn produce(options: &str, input: &str) -> Result<Finished> {
    let mut producer = start(&format!("kafka-console-producer {options}"))?;
    producer.write(input)?;
    producer.close_input();
    producer.finish(PATIENCE)
}

/// Starts a consumer in the group `billing`, with a redirection of the shell.
fn consume(options: &str, redirection: &str) -> Result<Running> {
    let line = format!(
        r#"exec "$0" kafka-console-consumer {options} --group billing --from-beginning {redirection}"#
    );
    let mut shell = Command::new("sh");
    shell.args(["-c", &line]).arg(binary()?);
    Running::start("kafka-console-consumer", shell)
}

fn pipe(cluster: &ToolCluster) -> Result<PathBuf> {
    let pipe = cluster.nodes.folder().join("pipe");
    ensure!(
        Command::new("mkfifo").arg(&pipe).status()?.success(),
        "cannot make {}",
        pipe.display()
    );

    Ok(pipe)
}

/// Checks that a performance test whose output blocks leaves its group after its poll interval, and ends after a
/// signal.
fn blocked_statistics(cluster: &ToolCluster, tool: &str, topic: &str) -> Result<()> {
    produce(topic, "a\nb\n")?;

    // With such a date, the first line of figures is more than a pipe holds.
    let line = format!(
        r#"exec "$0" {tool} {topic} --group workers --num-records 3 --show-detailed-stats --reporting-interval 1 --date-format "$1" \
           --command-property max.poll.records=1 --command-property max.poll.interval.ms=500 1<>"$2""#
    );
    let mut shell = Command::new("sh");
    shell
        .args(["-c", &line])
        .arg(binary()?)
        .arg("0".repeat(100_000))
        .arg(pipe(cluster)?);

    let test = Running::start(tool, shell)?;
    test.wait_for_error(&["poll timeout has expired"], PATIENCE)?;
    test.terminate();

    let ended = test.finish(PATIENCE)?;
    ensure!(ended.status.code() == Some(143), "{ended:?}");

    Ok(())
}

/// The folder of partition 0 of `orders`, in one of the log directories of the first node.
fn folder_of_orders(cluster: &ToolCluster) -> Result<PathBuf> {
    let mut folders = cluster.nodes[1]
        .log_directories
        .iter()
        .map(|directory| directory.join("orders-0"));

    folders
        .find(|folder| folder.exists())
        .context("the first node has no folder orders-0")
}

fn every_property_is_listed() -> Result<()> {
    let _permit = JvmPermits::acquire(1);
    let jars = kafka_jars()?;
    let compiled = classes(
        "client-properties",
        &[package_folder().join("kafka-tools/properties")],
        &jars,
    )?;
    let mut command = java(&[compiled, jars.join("*")]);
    command.arg("ClientProperties");

    let of_java: BTreeSet<String> = Running::start("ClientProperties", command)?
        .succeed(PATIENCE)?
        .output
        .into_iter()
        .collect();

    let mut rows = include_str!("../../../../crates/client/properties.tsv")
        .lines()
        .map(|row| row.split('\t').collect::<Vec<_>>());
    let kinds = rows.next().unwrap_or_default();
    let mut listed = BTreeSet::new();
    for row in rows {
        let cells = kinds
            .iter()
            .zip(&row)
            .skip(1)
            .filter(|(_, cell)| **cell != "-");
        listed.extend(cells.map(|(kind, _)| format!("{kind} {}", row[0])));
    }

    let different: Vec<_> = of_java.symmetric_difference(&listed).collect();
    ensure!(
        different.is_empty(),
        "crates/client/properties.tsv and the Java clients differ in {different:?}"
    );

    Ok(())
}
