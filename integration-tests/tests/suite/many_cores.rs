//! Nodes with the workers and replica fetchers of a large machine.

use std::thread;

use anyhow::{Result, ensure};
use dohle_integration_tests::events::Record;
use dohle_integration_tests::nodes::{Nodes, combined};
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use libtest_mimic::{Completion, Trial};

use crate::stage::trial_with_brokers;

const TOPIC: &str = "orders";
/// Each of three leaders has a partition for each of four fetchers.
const PARTITIONS: i32 = 12;
/// The records of one call to [`produce`] for each partition. They finish a MiB, so that a writeback starts.
const RECORDS: usize = 1200;
/// A limit of the test's memory would lower the numbers of threads.
const SETTINGS: &str = "cpu.cores=32\nmemory.limit.bytes=-1\nmin.insync.replicas=2";

pub(crate) fn trials() -> Vec<Trial> {
    vec![trial_with_brokers(
        "many_cores::thirty_two_workers_and_four_fetchers_keep_all_records_through_a_kill",
        || keeps_all_records().map(|()| Completion::Completed),
    )]
}

fn keeps_all_records() -> Result<()> {
    let mut nodes = combined(3)?.settings(SETTINGS).start()?;
    nodes[1].wait_for_log(&["workers=32", "num.replica.fetchers=4"])?;

    let bootstrap = nodes.bootstrap();
    Observer::new(&bootstrap)?.create_replicated_topic(TOPIC, PARTITIONS, 3, &[])?;
    let mut acknowledged = produce(&bootstrap, "before")?;

    let meanwhile = thread::scope(|scope| {
        let producing = scope.spawn(|| produce(&bootstrap, "meanwhile"));
        nodes[2].kill();
        producing.join().expect("the producers do not panic")
    });
    acknowledged.extend(meanwhile?);

    nodes.start(2)?;
    acknowledged.extend(produce(&bootstrap, "after")?);
    acknowledged.sort();

    let consumed = Observer::new(&bootstrap)?.records(TOPIC)?;
    ensure!(
        consumed == acknowledged,
        "the {} consumed records are not the {} acknowledged ones",
        consumed.len(),
        acknowledged.len()
    );

    (0..PARTITIONS).try_for_each(|partition| await_equal_replicas(&nodes, partition))
}

/// Sends to all partitions at once, each with a producer of its own. Returns the acknowledged records.
fn produce(bootstrap: &str, label: &str) -> Result<Vec<Record>> {
    let send = |partition: i32| {
        let records = (0..RECORDS).map(|number| (None, format!("{label} {number:01000}")));
        Observer::new(bootstrap)?.send(TOPIC, partition, records, &[("batch.num.messages", "20")])
    };

    thread::scope(|scope| {
        let producers: Vec<_> = (0..PARTITIONS)
            .map(|partition| scope.spawn(move || send(partition)))
            .collect();

        let mut acknowledged = Vec::new();
        for producer in producers {
            acknowledged.extend(producer.join().expect("a producer does not panic")?);
        }

        Ok(acknowledged)
    })
}

fn await_equal_replicas(nodes: &Nodes, partition: i32) -> Result<()> {
    let segment = format!("{TOPIC}-{partition}/00000000000000000000.log");
    let read = |id: i32| std::fs::read(nodes[id].data().join(&segment)).ok();

    wait_for(&format!("equal replicas of {segment}"), PATIENCE, || {
        let first = read(1)?;
        (first == read(2)? && first == read(3)?).then_some(())
    })
}
