//! A second cluster of one node, which mirrors the first. It is never restarted, so its leaks show.

use std::fs;

use anyhow::Result;
use dohle_integration_tests::access::{PASSWORD, USER};
use dohle_integration_tests::nodes::{Nodes, combined};
use dohle_integration_tests::secured_nodes::as_node;

use crate::cluster::{Cluster, SETTINGS, dohle};
use crate::topics::TOPICS;

/// The id of the node.
pub(crate) const NODE: i32 = 1;

/// A mirror refuses a source with its own cluster's id.
const CLUSTER_ID: &str = "ZGVzdGluYXRpb24tMDAwMQ";
const ALONE: &str = "default.replication.factor=1
min.insync.replicas=1
offsets.topic.replication.factor=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1";
const MIRROR_SETTINGS: &str = "mirror.metadata.refresh.interval.ms=5000\nrequest.timeout.ms=10000";

/// Starts the node, and creates the mirror. It uses TLS and the login of the clients.
pub(crate) fn start(source: &Cluster) -> Result<Nodes> {
    let secrets = source.certificates().path("trust");
    fs::write(format!("{secrets}/scram-password"), PASSWORD)?;

    let builder = combined(1)?
        .cluster_id(CLUSTER_ID)
        .settings(SETTINGS)
        .settings(ALONE);
    let mirror = builder
        .settings(&format!("mirror.secrets.allowlist={secrets}"))
        .start()?;

    let rights = "--operation DescribeConfigs --cluster --group *";
    source.tool(&format!(
        "kafka-acls --add --allow-principal User:{USER} {rights}"
    ))?;

    let file = mirror.folder().join("mirror.properties");
    fs::write(
        &file,
        format!(
            "{}\n{MIRROR_SETTINGS}",
            source.login(&format!("${{directory:{secrets}:scram-password}}"))
        ),
    )?;

    let names: Vec<&str> = TOPICS
        .iter()
        .filter(|topic| topic.is_mirrored)
        .map(|topic| topic.name)
        .collect();

    // The changelog of Kafka Streams is compacted, and has transactions.
    let topics = format!("{},.*-changelog", names.join(","));
    let from = source.secured_bootstrap();
    tool(
        &mirror,
        &format!(
            "mirror create --mirror soak --source {from} --topics {topics} --mirror-config {}",
            file.display()
        ),
    )?;

    Ok(mirror)
}

/// What `dohle mirror verify` finds different, or not copied yet.
pub(crate) fn difference(mirror: &Nodes, source: &Cluster) -> Option<String> {
    let [.., login] = as_node(&source.nodes);
    let line = format!("mirror verify --mirror soak --timeout 20 --source-config {login}");
    tool(mirror, &line).err().map(|error| format!("{error:#}"))
}

/// Runs one of Dohle's tools against the mirror's cluster, and returns its output.
pub(crate) fn tool(mirror: &Nodes, line: &str) -> Result<String> {
    dohle(&format!("{line} --bootstrap-server {}", mirror.bootstrap()))
}
