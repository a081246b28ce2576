//! The clusters that tests begin with. [`Builder`] describes them further, and starts them.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result};
pub use dohle_nodes::{
    Builder, CLUSTER_ID, Listener, Node, Nodes, Program, Purpose, Quorum, Roles, folder_in_memory,
    temporary_folder,
};

use crate::broker::{QUICK_GROUPS, binary};
use crate::checkout::package_folder;
use crate::java::jvm_options;
use crate::kafka_tools::{earlier_kafka_jars, kafka_jars};

/// The properties in the files of `config` that the builder determines.
const OF_THE_BUILDER: [&str; 8] = [
    "node.id",
    "controller.quorum.voters",
    "controller.listener.names",
    "listeners",
    "advertised.listeners",
    "inter.broker.listener.name",
    "log.dirs",
    "monitoring.listener",
];

/// The versions that stand for the releases before 4.4.
const EARLIER_VERSIONS: [&str; 5] = ["3.9.1", "4.0.2", "4.1.2", "4.2.1", "4.3.1"];

/// The binary under test.
///
/// # Errors
/// It does not exist.
pub fn dohle() -> Result<Program> {
    binary().map(Program::Dohle)
}

/// Apache Kafka 4.4.0, with little memory.
///
/// # Errors
/// Its jars cannot be fetched.
pub fn kafka() -> Result<Program> {
    kafka_jars().map(kafka_of)
}

/// An earlier version of Apache Kafka, such as `3.0.2`, with little memory.
///
/// # Errors
/// Its jars cannot be fetched.
pub fn earlier_kafka(version: &str) -> Result<Program> {
    earlier_kafka_jars(version).map(kafka_of)
}

/// Apache Kafka of one of the releases that Dohle can join: `3.9`, `4.0`, `4.1`, `4.2`, `4.3` or `4.4`.
///
/// # Errors
/// It is another release, or its jars cannot be fetched.
pub fn kafka_release(release: &str) -> Result<Program> {
    if release == "4.4" {
        return kafka();
    }

    let version = EARLIER_VERSIONS
        .iter()
        .find(|version| version.starts_with(release));
    earlier_kafka(version.with_context(|| format!("the tests know no Kafka {release}"))?)
}

fn kafka_of(jars: PathBuf) -> Program {
    Program::Kafka {
        jvm_options: jvm_options(&jars),
        jars,
    }
}

/// Nodes of the binary under test with these ids and roles, in a temporary folder. They serve no metrics, because all
/// would compete for one port.
///
/// # Errors
/// The binary does not exist, or the folder cannot be created.
pub fn with_roles(nodes: impl IntoIterator<Item = (i32, Roles)>) -> Result<Builder> {
    Ok(Builder::new(temporary_folder()?, &dohle()?, nodes).settings("monitoring.listener="))
}

/// Nodes 1 to `count`, each of them broker and controller.
///
/// # Errors
/// Same as [`with_roles`].
pub fn combined(count: i32) -> Result<Builder> {
    with_roles((1..=count).map(|id| (id, Roles::Combined)))
}

/// Controllers with the ids from 1, and brokers with the following ones.
///
/// # Errors
/// Same as [`with_roles`].
pub fn separate(controllers: i32, brokers: i32) -> Result<Builder> {
    let roles = |id| {
        if id <= controllers {
            Roles::Controller
        } else {
            Roles::Broker
        }
    };

    with_roles((1..=controllers + brokers).map(|id| (id, roles(id))))
}

/// Node 1 alone, started without a file of settings.
///
/// # Errors
/// Same as [`with_roles`].
pub fn single() -> Result<Builder> {
    Ok(with_roles([(1, Roles::Broker)])?.quorum(Quorum::BuiltIn))
}

/// The three nodes of `config/cluster`, with groups that settle at once and transactions that survive a node.
///
/// # Errors
/// Same as [`with_roles`], or a file cannot be read.
pub fn sample_cluster() -> Result<Builder> {
    let mut builder = combined(3)?.each(|node| node.set_host("localhost"));
    for id in 1..=3 {
        let settings = sample_settings(&format!("cluster/node-{id}"))?;
        builder = builder.node(id, |node| node.set(&settings));
    }

    let transactions =
        "transaction.state.log.replication.factor=3\ntransaction.state.log.min.isr=2";
    Ok(builder
        .settings(&QUICK_GROUPS.join("\n"))
        .settings(transactions))
}

/// The properties of `config/NAME.properties`, without the node's id, addresses and folders.
///
/// # Errors
/// The file cannot be read.
pub fn sample_settings(name: &str) -> Result<String> {
    let file = package_folder().join(format!("../config/{name}.properties"));
    let text = fs::read_to_string(&file).with_context(|| format!("read {}", file.display()))?;
    let is_kept = |line: &&str| {
        !line.starts_with('#')
            && line
                .split_once('=')
                .is_some_and(|(name, _)| !OF_THE_BUILDER.contains(&name))
    };

    Ok(text.split_inclusive('\n').filter(is_kept).collect())
}
