//! A second cluster of one node, which mirrors the first. It is never restarted, so its leaks show.

use std::fs;

use anyhow::Result;
use dohle_integration_tests::access::{PASSWORD, USER};
use dohle_integration_tests::harness::cluster::{Cluster, Equipment, MIRROR_CLUSTER_ID};
use dohle_integration_tests::harness::{Behind, unless_ok};
use dohle_integration_tests::nodes::combined;
use dohle_integration_tests::secured_nodes::as_node;

use crate::cluster::{SECURED, SETTINGS, certificates, login};
use crate::topics::TOPICS;

/// The id of the node.
pub(crate) const NODE: i32 = 1;

const ALONE: &str = "default.replication.factor=1
min.insync.replicas=1
offsets.topic.replication.factor=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1";
const MIRROR_SETTINGS: &str = "mirror.metadata.refresh.interval.ms=5000\nrequest.timeout.ms=10000";

/// Starts the node, and creates the mirror. It uses TLS and the login of the clients.
pub(crate) fn start(source: &Cluster) -> Result<Cluster> {
    let secrets = certificates(source).path("trust");
    fs::write(format!("{secrets}/scram-password"), PASSWORD)?;

    let builder = combined(1)?
        .cluster_id(MIRROR_CLUSTER_ID)
        .settings(SETTINGS)
        .settings(ALONE)
        .settings(&format!("mirror.secrets.allowlist={secrets}"));
    let mirror = Cluster::start(builder, Equipment::default())?;

    let rights = "--operation DescribeConfigs --cluster --group *";
    source.tool(&format!(
        "kafka-acls --add --allow-principal User:{USER} {rights}"
    ))?;

    let file = mirror.nodes.folder().join("mirror.properties");
    fs::write(
        &file,
        format!(
            "{}\n{MIRROR_SETTINGS}",
            login(source, &format!("${{directory:{secrets}:scram-password}}"))
        ),
    )?;

    let names: Vec<&str> = TOPICS
        .iter()
        .filter(|topic| topic.is_mirrored)
        .map(|topic| topic.name)
        .collect();

    // The changelog of Kafka Streams is compacted, and has transactions.
    let topics = format!("{},.*-changelog", names.join(","));
    let from = source.nodes.addresses(SECURED);
    mirror.tool(&format!(
        "mirror create --mirror soak --source {from} --topics {topics} --mirror-config {}",
        file.display()
    ))?;

    Ok(mirror)
}

/// What `dohle mirror verify` finds different, or not copied yet.
pub(crate) fn difference(mirror: &Cluster, source: &Cluster) -> Behind {
    let [.., login] = as_node(&source.nodes);
    let line = format!("mirror verify --mirror soak --timeout 20 --source-config {login}");
    unless_ok(mirror.tool(&line))
}
