//! Share groups (KIP-932) and their dead letters (KIP-1191) in data directories that change hands.

use anyhow::{Result, ensure};
use dohle_integration_tests::java::JvmPermits;
use dohle_integration_tests::nodes::{self, Builder, Program, Quorum, Roles, folder_in_memory};
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::waiting::{PATIENCE, wait_for};

use super::Node;
use crate::command_line::{dohle, one_line};
use crate::stage::same;

/// Kafka gives a new member its partitions with the second heartbeat.
const PROPERTIES: &str = "offsets.topic.num.partitions=1\noffsets.topic.replication.factor=1\n\
    share.coordinator.state.topic.num.partitions=1\nshare.coordinator.state.topic.replication.factor=1\n\
    share.coordinator.state.topic.min.isr=1\ngroup.share.min.heartbeat.interval.ms=200\n\
    group.share.heartbeat.interval.ms=200\ngroup.share.assignment.interval.ms=0";
const WORKER: &str = "kafka-console-share-consumer --topic jobs --group workers --max-messages 1";

/// Runs a tool, and returns its output. `line` has its name and its options, without the address.
pub(super) fn run(address: &str, line: &str) -> Result<Vec<String>> {
    let finished = dohle(
        &line
            .split(' ')
            .chain(["--bootstrap-server", address])
            .collect::<Vec<_>>(),
    )?;

    ensure!(finished.status.success(), "{line}: {finished:?}");

    Ok(finished.output)
}

fn configure(address: &str, setting: &str) -> Result<()> {
    run(
        address,
        &format!("kafka-configs --alter --group workers --add-config {setting}"),
    )
    .map(drop)
}

/// Sends a job, which must be the next one that a worker receives. A group that has lost its state begins with the
/// first one.
fn work(address: &str, observer: &Observer, job: &str) -> Result<()> {
    observer.send("jobs", 0, [(None, job.to_owned())], &[])?;
    same("the next job", &[job.to_owned()], &run(address, WORKER)?)
}

fn begin(address: &str, observer: &Observer) -> Result<()> {
    run(
        address,
        "kafka-topics --create --topic jobs --replica-assignment 1",
    )?;
    configure(address, "share.auto.offset.reset=earliest")?;
    work(address, observer, "first")
}

pub(super) fn storage(node: &Node, arguments: &[&str]) -> Result<String> {
    let finished = node.storage(arguments)?;
    ensure!(finished.status.success(), "{finished:?}");
    Ok(finished.text())
}

fn kafka_4_3() -> Result<Program> {
    nodes::earlier_kafka("4.3.1")
}

/// Kafka 4.3 has no dead-letter queues.
pub(super) fn there_and_back() -> Result<()> {
    let mut node = Node::formatted_by(&kafka_4_3()?, PROPERTIES)?;
    let address = node.address();
    node.run(kafka_4_3()?, |observer| begin(&address, observer))?;

    let adopted = storage(&node, &["adopt"])?;
    ensure!(!adopted.contains("share.version"), "{adopted}");

    node.with_dohle(|observer| {
        work(&address, observer, "by-dohle")?;
        run(&address, "kafka-features upgrade --feature share.version=2")?;
        configure(&address, "errors.deadletterqueue.topic.name=dlq.jobs")
    })?;

    let released = storage(&node, &["release"])?;
    for line in [
        "share.version changes from 2 to 1",
        "errors.deadletterqueue.topic.name=dlq.jobs of the group workers",
    ] {
        ensure!(released.contains(line), "{released}");
    }

    node.run(kafka_4_3()?, |observer| {
        work(&address, observer, "by-kafka-again")?;
        configure(&address, "share.delivery.count.limit=3")
    })
}

/// Dohle founds the cluster. A second broker leads the dead-letter topic and leaves for good, so that a letter keeps
/// waiting.
pub(super) fn founded_cluster_is_released() -> Result<()> {
    const ACCEPTS_LETTERS: &str = "errors.deadletterqueue.group.enable=true";

    let builder = Builder::new(
        folder_in_memory()?,
        &nodes::dohle()?,
        [(1, Roles::Combined), (2, Roles::Broker)],
    );
    let nodes = builder
        .quorum(Quorum::Standalone)
        .settings(PROPERTIES)
        .settings("monitoring.listener=")
        .format()?;
    let mut node = Node {
        nodes,
        _permit: JvmPermits::acquire(1),
    };
    let address = node.nodes[1].address();
    node.nodes.start(1)?;

    let observer = Observer::new(&address)?;
    begin(&address, &observer)?;
    node.nodes.start(2)?;
    run(
        &address,
        &format!(
            "kafka-topics --create --topic dlq.lost --replica-assignment 2 --config {ACCEPTS_LETTERS}"
        ),
    )?;

    node.nodes[2].stop()?;
    run(&address, "kafka-cluster unregister --id 2")?;
    configure(&address, "errors.deadletterqueue.topic.name=dlq.lost")?;
    observer.send("jobs", 0, [(None, "poison".to_owned())], &[])?;
    run(&address, &format!("{WORKER} --reject"))?;
    drop(observer);
    node.nodes[1].stop()?;

    let refused = node.storage(&["release", "--kafka-version", "4.3"])?;
    one_line(
        "a release to 4.3",
        &refused,
        &["dead letters that are not written yet", "workers"],
    )?;

    let released = storage(&node, &["release"])?;
    ensure!(
        !released.contains("share.version") && !released.contains("errors.deadletterqueue"),
        "{released}"
    );

    node.with_kafka(|observer| {
        run(
            &address,
            &format!("kafka-topics --create --topic dlq.jobs --config {ACCEPTS_LETTERS}"),
        )?;
        configure(&address, "errors.deadletterqueue.topic.name=dlq.jobs")?;
        work(&address, observer, "by-kafka-4.4")?;

        let is_written = || {
            observer
                .watermarks("dlq.jobs", 0)
                .ok()
                .filter(|(_, end)| *end > 0)
        };

        wait_for("the letter that Dohle has left", PATIENCE, is_written).map(drop)
    })?;

    storage(&node, &["adopt"])?;
    node.with_dohle(|observer| work(&address, observer, "by-dohle"))?;

    let released = storage(&node, &["release", "--kafka-version", "4.3"])?;
    ensure!(
        released.contains("metadata.version changes from 33 to 30"),
        "{released}"
    );

    node.run(kafka_4_3()?, |observer| {
        work(&address, observer, "by-kafka-4.3")
    })
}
