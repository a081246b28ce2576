//! Three consumers with `read_committed` ask for remote records while the store is away, and get them when it is back.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, ensure};
use dohle_integration_tests::events::Record;
use dohle_integration_tests::java::JvmPermits;
use dohle_integration_tests::observer::{Observer, record};
use dohle_integration_tests::process::Running;
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::RDKafkaErrorCode::BrokerTransportFailure;
use rdkafka::{Offset, TopicPartitionList};

use super::{PARTITIONS, Site, TOPIC};
use crate::stage::same;

/// An ordinary topic, whose record shows that a consumer is fetching.
const LOCAL: &str = "local";
const FORMAT: &str =
    "--formatter-property print.partition=true --formatter-property print.offset=true";
/// A search by time waits so long for the store, and the consumers with it.
const SEARCH_TIME: Duration = Duration::from_secs(3);

/// All of `committed` must be remote, and in no cache.
pub(super) fn read_through_outage(site: &mut Site<'_>, committed: &[Record]) -> Result<()> {
    let _permits = JvmPermits::acquire(2);
    site.store.kill()?;

    let observer = Observer::new(&site.bootstrap)?;
    observer.create_topic(LOCAL, 1, &[])?;

    let local = observer.send_numbered(LOCAL, 0, LOCAL, 1)?;
    let java = start_java(site, &observer)?;
    let worker = start_worker(site)?;
    let librdkafka = consumer(site)?;
    let mut assignment = all_partitions_at(0)?;
    assignment.add_partition_offset(LOCAL, 0, Offset::Offset(0))?;
    librdkafka.assign(&assignment)?;

    same(
        "librdkafka without the store",
        &local,
        &receive(&librdkafka, 1)?,
    )?;

    java.wait_for_line(&printed(&local[0]), PATIENCE)?;
    wait_for("the assignment of the share consumer", PATIENCE, || {
        site.run("kafka-share-groups --describe --group workers --members")
            .ok()?
            .concat()
            .find(TOPIC)
    })?;

    let found = consumer(site)?.offsets_for_times(all_partitions_at(1)?, SEARCH_TIME);
    let has_answer = found
        .as_ref()
        .is_ok_and(|list| list.elements().iter().any(|it| it.error().is_ok()));
    ensure!(
        !has_answer,
        "a search by time has succeeded without the store: {found:?}"
    );
    ensure!(
        (records_of(&java).len(), records_of(&worker).len()) == (1, 0),
        "records came without the store"
    );

    site.store.start()?;

    same(
        "librdkafka",
        committed,
        &receive(&librdkafka, committed.len())?,
    )?;

    let expected: Vec<String> = committed.iter().map(printed).collect();
    java.wait_for_lines("Partition:", 1 + expected.len(), PATIENCE)?;

    let mut received = records_of(&java).split_off(1);
    received.sort_by(|one, other| one.split('\t').next().cmp(&other.split('\t').next()));
    same("the Java consumer", &expected, &received)?;

    // A share group promises no order, and delivers a record again if its lock expires.
    let expected = BTreeSet::from_iter(expected);
    worker.wait_for("all records", PATIENCE, |lines| {
        (lines.len() >= expected.len()
            && BTreeSet::from_iter(lines.iter().cloned()).is_superset(&expected))
        .then_some(())
    })?;

    let extra = records_of(&worker)
        .into_iter()
        .find(|line| !expected.contains(line));
    ensure!(
        extra.is_none(),
        "the share consumer got a record that was not committed: {extra:?}"
    );

    Ok(())
}

/// Starts a consumer that ends at its first exception, which a reset would be, too.
fn start_java(site: &Site<'_>, observer: &Observer) -> Result<Running> {
    observer.commit(
        "readers",
        TOPIC,
        &Vec::from_iter((0..PARTITIONS).map(|partition| (partition, 0, ""))),
    )?;
    observer.commit("readers", LOCAL, &[(0, 0, "")])?;

    let line = format!(
        "--include {TOPIC}|{LOCAL} --group readers --isolation-level read_committed \
         --command-property auto.offset.reset=none {FORMAT}"
    );

    site.tools
        .start("kafka-console-consumer", &site.arguments(&line))
}

fn start_worker(site: &Site<'_>) -> Result<Running> {
    let settings = "share.auto.offset.reset=earliest,share.isolation.level=read_committed";
    site.run(&format!(
        "kafka-configs --alter --group workers --add-config {settings}"
    ))?;

    let line = format!("--topic {TOPIC} --group workers {FORMAT}");
    site.tools
        .start("kafka-console-share-consumer", &site.arguments(&line))
}

fn printed(record: &Record) -> String {
    format!(
        "Partition:{}\tOffset:{}\t{}",
        record.partition, record.offset, record.value
    )
}

fn records_of(tool: &Running) -> Vec<String> {
    tool.output()
        .into_iter()
        .filter(|line| line.starts_with("Partition:"))
        .collect()
}

fn consumer(site: &Site<'_>) -> Result<BaseConsumer> {
    let mut settings = site.librdkafka();
    settings
        .set("group.id", "unused")
        .set("enable.auto.commit", "false")
        .set("auto.offset.reset", "error");

    Ok(settings
        .set("isolation.level", "read_committed")
        .set("check.crcs", "true")
        .create()?)
}

fn all_partitions_at(offset_or_time: i64) -> Result<TopicPartitionList> {
    let mut list = TopicPartitionList::new();
    (0..PARTITIONS).try_for_each(|index| {
        list.add_partition_offset(TOPIC, index, Offset::Offset(offset_or_time))
    })?;
    Ok(list)
}

/// Waits for `count` records, and groups them by partition. Any error that a broker causes is a failure.
fn receive(consumer: &BaseConsumer, count: usize) -> Result<Vec<Record>> {
    let mut records = Vec::new();
    wait_for(&format!("{count} records"), PATIENCE, || {
        while records.len() < count {
            match consumer.poll(Duration::from_millis(100))? {
                Ok(message) => records.push(record(&message)),
                // The library also tries the address of localhost on which no broker listens.
                Err(error) if error.rdkafka_error_code() == Some(BrokerTransportFailure) => {}
                Err(error) => return Some(Err(error)),
            }
        }

        Some(Ok(()))
    })??;

    records.sort_by_key(|record| record.partition);
    Ok(records)
}
