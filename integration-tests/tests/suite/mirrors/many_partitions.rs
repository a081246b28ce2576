//! A node with little memory catches up with many partitions, which have twice as many bytes as it may use.

use anyhow::{Result, ensure};
use dohle_integration_tests::log_file::raw_batches;
use dohle_integration_tests::memory::Memory;
use dohle_integration_tests::nodes::{Nodes, single};
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::waiting::PATIENCE;
use rdkafka::ClientConfig;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};

use super::destination::Destination;

const TOPICS: usize = 50;
const PARTITIONS: i32 = 100;
const VALUE_BYTES: usize = 100_000;
const LIMIT_BYTES: u64 = 256 << 20;

pub(super) fn run() -> Result<()> {
    let source = single()?.settings("memory.limit.bytes=-1").start()?;
    let observer = Observer::new(&source.bootstrap())?;
    let producer: BaseProducer = ClientConfig::new()
        .set("bootstrap.servers", source.bootstrap())
        .create()?;

    let value = "x".repeat(VALUE_BYTES);
    for topic in topics() {
        observer.create_topic(&topic, PARTITIONS, &[])?;

        for partition in 0..PARTITIONS {
            let key = format!("{topic}-{partition}");
            let record = BaseRecord::to(&topic)
                .partition(partition)
                .key(&key)
                .payload(&value);
            producer.send(record).map_err(|(error, _)| error)?;
        }

        producer.flush(PATIENCE)?;
    }

    let destination =
        Destination::start(single()?.settings(&format!("memory.limit.bytes={LIMIT_BYTES}")))?;
    destination.explain(copy(&source, &destination))
}

fn topics() -> impl Iterator<Item = String> {
    (0..TOPICS).map(|number| format!("topic{number}"))
}

#[expect(clippy::print_stderr, reason = "the figure is a result of the test")]
fn copy(source: &Nodes, destination: &Destination) -> Result<()> {
    destination.mirror(&format!(
        "create --source {} --topics .*",
        source.bootstrap()
    ))?;
    destination.mirror("verify --timeout 240")?;

    for name in topics()
        .flat_map(|topic| (0..PARTITIONS).map(move |partition| format!("{topic}-{partition}")))
    {
        let stored = |nodes: &Nodes| raw_batches(&nodes[1].data().join(&name));
        let original = stored(source)?;
        ensure!(
            !original.is_empty() && original == stored(&destination.cluster.nodes)?,
            "{name} was not copied"
        );
    }

    destination.mirror("stop --quiet-time 1 --timeout 240")?;

    let peak = Memory::of(destination.cluster.nodes[1].process()?.id())?.peak;
    eprintln!("The resident memory has reached {} MiB.", peak >> 20);
    ensure!(peak < LIMIT_BYTES, "the node has exceeded its limit");

    Ok(())
}
