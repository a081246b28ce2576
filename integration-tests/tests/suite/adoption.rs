//! Data directories of an Apache Kafka that Dohle takes over and gives back.

mod groups;

use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::broker::{binary, wait_until_listening};
use dohle_integration_tests::events::Record;
use dohle_integration_tests::java::{JvmPermits, java};
use dohle_integration_tests::kafka_tools::kafka_jars;
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::ports::free_port;
use dohle_integration_tests::process::{Finished, Running};
use dohle_integration_tests::waiting::PATIENCE;
use libtest_mimic::Trial;
use rdkafka::ClientConfig;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use tempfile::TempDir;

use crate::command_line::{CLUSTER, dohle, one_line};
use crate::stage::{Suite, same, trial_with_brokers, with_tools};

pub(crate) fn trials(_suite: &Arc<Suite>) -> Vec<Trial> {
    vec![
        trial_with_brokers("adoption::node_moves_from_kafka_to_dohle_and_back", || with_tools(|_| there_and_back())),
        trial_with_brokers("adoption::consumer_groups_move_from_kafka_to_dohle_and_back", || {
            with_tools(|_| groups::there_and_back())
        }),
    ]
}

/// A node whose configuration and log directories both brokers use in turns.
struct Node {
    folder: TempDir,
    port: u16,
    jars: PathBuf,
    /// A started Kafka takes the place of a tool.
    _permit: JvmPermits,
}

impl Node {
    /// Lets Apache Kafka format the folders. `more` are further lines of the configuration.
    fn new(more: &str) -> Result<Self> {
        // In memory if possible, because creating topics mostly waits for the disk.
        let folder =
            TempDir::with_prefix_in("dohle-test-", "/dev/shm").or_else(|_| TempDir::with_prefix("dohle-test-"))?;
        let (port, controller) = (free_port(), free_port());
        let disks = ["one", "two"].map(|name| folder.path().join(name).display().to_string()).join(",");
        // Every few changes of the metadata, there is a new checkpoint.
        let properties = format!(
            "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=CONTROLLER\n\
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT\n\
             listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}\n\
             controller.quorum.bootstrap.servers=127.0.0.1:{controller}\nlog.dirs={disks}\n\
             offsets.topic.num.partitions=3\noffsets.topic.replication.factor=1\n\
             transaction.state.log.num.partitions=2\ntransaction.state.log.replication.factor=1\n\
             transaction.state.log.min.isr=1\nmetadata.log.max.record.bytes.between.snapshots=3000\n{more}"
        );
        let node = Self { folder, port, jars: kafka_jars()?, _permit: JvmPermits::acquire(1) };
        std::fs::write(node.file(), properties).context("write server.properties")?;
        let format =
            node.kafka(&["kafka.tools.StorageTool", "format", "--standalone", "--cluster-id", CLUSTER, "--config"]);
        Running::start("format", format)?.succeed(PATIENCE)?;
        Ok(node)
    }

    fn file(&self) -> String {
        self.folder.path().join("server.properties").display().to_string()
    }

    fn kafka(&self, arguments: &[&str]) -> Command {
        let mut command = java(&[self.jars.join("*")]);
        command.args(arguments).arg(self.file());
        command
    }

    /// Starts a broker, lets a client use it, and shuts it down cleanly.
    fn run(&self, name: &str, command: Command, use_it: impl FnOnce(&Observer) -> Result<()>) -> Result<()> {
        let mut broker = Running::start(name, command)?;
        wait_until_listening(&mut broker, self.port)?;
        let observer = Observer::new(&self.address())?;
        use_it(&observer).with_context(|| format!("{name}: {}", broker.last_words()))?;
        broker.terminate();
        broker.wait(PATIENCE).map(drop)
    }

    fn with_kafka(&self, use_it: impl FnOnce(&Observer) -> Result<()>) -> Result<()> {
        self.run("Apache Kafka", self.kafka(&["kafka.Kafka"]), use_it)
    }

    fn with_dohle(&self, use_it: impl FnOnce(&Observer) -> Result<()>) -> Result<()> {
        let mut command = Command::new(binary()?);
        command.args(["server", "--config", &self.file()]);
        self.run("dohle", command, use_it)
    }

    fn storage(&self, arguments: &[&str]) -> Result<Finished> {
        dohle(&[&["storage"], arguments, &["--config", &self.file()]].concat())
    }

    fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// The checkpoints of the metadata, the newest last.
    fn checkpoints(&self) -> Result<Vec<String>> {
        let folder = self.folder.path().join("one/__cluster_metadata-0");
        let names = std::fs::read_dir(folder)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
        let names: Vec<String> = names.collect::<Result<_>>()?;
        let mut found: Vec<String> = names.into_iter().filter(|name| name.ends_with(".checkpoint")).collect();
        found.sort();
        Ok(found)
    }
}

/// Everything that clients see of the topics: settings, records, and the offsets of a group.
fn seen(observer: &Observer) -> Result<Vec<(String, String, Vec<Record>)>> {
    let topics = observer.topics()?.into_iter().filter(|(topic, _)| !topic.starts_with("__"));
    let look = |(topic, partitions): (String, usize)| {
        let settings = (partitions, observer.topic_overrides(&topic)?, observer.committed("readers", &topic)?);
        let records = observer.records(&topic)?;
        Ok((topic, format!("{settings:?}"), records))
    };
    topics.map(look).collect()
}

/// Sends two records in a transaction that is committed, and two in one that is aborted.
fn send_in_transactions(node: &Node) -> Result<()> {
    let mut settings = ClientConfig::new();
    settings.set("bootstrap.servers", node.address()).set("transactional.id", "mover");
    let producer: BaseProducer = settings.create()?;
    producer.init_transactions(PATIENCE)?;
    for is_committed in [true, false] {
        producer.begin_transaction()?;
        for partition in 0..2 {
            let record = BaseRecord::<str, str>::to("orders").partition(partition).payload("in a transaction");
            producer.send(record).map_err(|(error, _)| error)?;
        }
        producer.flush(PATIENCE)?;
        if is_committed { producer.commit_transaction(PATIENCE)? } else { producer.abort_transaction(PATIENCE)? }
    }
    Ok(())
}

/// Uses what is there, and adds a topic.
fn go_on(node: &Node, observer: &Observer, new_topic: &str) -> Result<Vec<(String, String, Vec<Record>)>> {
    send_in_transactions(node)?;
    observer.create_topic(new_topic, 2, &[("retention.ms", "-1")])?;
    for topic in ["orders", "accounts", new_topic] {
        for partition in 0..2 {
            // Compacted topics require keys. The last record must not be an aborted one, for which a reader would wait.
            let records = (0..20).map(|number| (Some(format!("{new_topic}-{number}")), format!("{number}")));
            observer.send(topic, partition, records, &[])?;
        }
        observer.commit("readers", topic, &[(1, 7, new_topic)])?;
    }
    seen(observer)
}

fn there_and_back() -> Result<()> {
    let node = Node::new("")?;
    let mut expected = Vec::new();
    node.with_kafka(|observer| {
        observer.create_topic("orders", 4, &[("segment.bytes", "1048576")])?;
        observer.create_topic("accounts", 2, &[("cleanup.policy", "compact")])?;
        observer.create_topic("deleted", 8, &[])?;
        observer.delete_topic("deleted")?;
        expected = go_on(&node, observer, "by-kafka")?;
        Ok(())
    })?;

    let refused = dohle(&["server", "--config", &node.file()])?;
    one_line("a plain start", &refused, &["Apache Kafka", "`dohle storage adopt --config FILE`"])?;
    let planned = node.storage(&["adopt", "--dry-run"])?;
    ensure!(planned.status.success() && planned.text().contains("share.version changes from 1 to 0"), "{planned:?}");
    ensure!(planned.text().contains("Nothing was changed") && node.storage(&["release"])?.status.code() == Some(1));
    let adopted = node.storage(&["adopt"])?;
    ensure!(adopted.status.success(), "{adopted:?}");
    node.with_dohle(|observer| {
        same("after the adoption", &expected, &seen(observer)?)?;
        expected = go_on(&node, observer, "by-dohle")?;
        Ok(())
    })?;

    let refused = Running::start("Apache Kafka", node.kafka(&["kafka.Kafka"]))?.finish(PATIENCE)?;
    ensure!(!refused.status.success() && refused.text().contains("dohle storage release"), "{refused:?}");
    let released = node.storage(&["release"])?;
    ensure!(
        released.status.success() && released.text().contains("share.version changes from 0 back to 1"),
        "{released:?}"
    );
    let first = node.checkpoints()?;
    node.with_kafka(|observer| {
        same("after the release", &expected, &seen(observer)?)?;
        expected = go_on(&node, observer, "by-kafka-again")?;
        Ok(())
    })?;
    ensure!(node.checkpoints()?.last() > first.last(), "Apache Kafka has written no checkpoint after {first:?}");
    node.with_kafka(|observer| same("after a restart", &expected, &seen(observer)?))?;

    let adopted = node.storage(&["adopt"])?;
    ensure!(adopted.status.success(), "{adopted:?}");
    node.with_dohle(|observer| same("after the second adoption", &expected, &seen(observer)?))
}
