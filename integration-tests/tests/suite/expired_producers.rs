//! An idempotent producer returns to a partition that has forgotten it.
//!
//! Kafka accepts its batch. An error in its place is not harmless, even a transient one: KafkaJS then takes back the
//! sequence numbers of all partitions in the request, and its next record is acknowledged as a duplicate.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::access::Login;
use dohle_integration_tests::broker::{Broker, BrokerOptions, binary};
use dohle_integration_tests::events::{Event, Record, acked};
use dohle_integration_tests::families::Family;
use dohle_integration_tests::log_file::batches;
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::process::{Running, said};
use dohle_integration_tests::waiting::{PATIENCE, wait_for};

use crate::stage::same;

const QUICK_EXPIRY: [&str; 2] = [
    "producer.id.expiration.ms=1000",
    "producer.id.expiration.check.interval.ms=100",
];
const TOPIC: &str = "orders";
const BUSY: i32 = 0;
const QUIET: i32 = 1;
/// One such value leaves a batch of the drivers open, so that it lingers. A second one needs another batch and request.
const VALUE_SIZE: usize = 300;

pub(crate) fn produce_after_expiry(family: &Family, login: Option<Login>) -> Result<()> {
    let _permit = family.permits(1);
    let broker = Broker::start(BrokerOptions {
        login,
        ..BrokerOptions::with(&QUICK_EXPIRY)
    })?;

    play(&broker, family)
        .with_context(|| format!("the broker's log ends with:\n{}", broker.last_words()))
}

fn play(broker: &Broker, family: &Family) -> Result<()> {
    let observer = Observer::new(&broker.bootstrap())?;
    observer.create_topic(TOPIC, 2, &[])?;

    let driver = broker
        .access()
        .start(family, "produce-as-told", (TOPIC, "unused"), &[])?;
    let mut producer = Producer {
        driver,
        sent: Vec::new(),
    };
    producer.send(&[("first", &[BUSY, QUIET])])?;
    producer.wait_until_stored(&observer, QUIET)?;

    let end = Instant::now() + PATIENCE;
    let mut is_remembered = true;
    while is_remembered {
        ensure!(
            Instant::now() < end,
            "partition {QUIET} does not forget the producer"
        );

        is_remembered = knows_a_producer(broker, QUIET)?;

        // This follows the query, which may be slow, so that the busy partition still knows the producer in the end.
        producer.send(&[(&format!("meanwhile-{}", producer.sent.len()), &[BUSY])])?;
        producer.wait_until_stored(&observer, BUSY)?;
    }

    producer.send(&[("together", &[BUSY, QUIET]), ("behind", &[BUSY])])?;

    let Producer { driver, sent } = producer;
    let acknowledged = acked(&Event::parse_all(&driver.succeed(PATIENCE)?.output)?);
    let sent = by_partition(sent);
    same(
        "records sent and records in the topic",
        &sent,
        &by_partition(observer.records(TOPIC)?),
    )?;

    same(
        "records sent and records acknowledged",
        &sent,
        &by_partition(acknowledged),
    )?;

    // A client without idempotence, or one that started again by itself, would pass without meeting the case.
    let batches = batches(&broker.data().join(format!("{TOPIC}-{QUIET}")))?;
    let sequences: Vec<i32> = batches.iter().map(|batch| batch.base_sequence).collect();
    same(
        "sequence numbers in the quiet partition",
        &[0, 1],
        &sequences,
    )
}

/// A driver, and the records that it was told to send, with the offsets that they must get.
struct Producer {
    driver: Running,
    sent: Vec<Record>,
}

impl Producer {
    /// Has each value sent to its partitions. All lines are written at once, so that the sends follow closely.
    fn send(&mut self, sends: &[(&str, &[i32])]) -> Result<()> {
        let mut lines = Vec::new();
        for (value, partitions) in sends {
            let value = format!("{value:.<VALUE_SIZE$}");
            for &partition in *partitions {
                let offset = self.end_offset(partition);
                self.sent.push(Record {
                    partition,
                    offset,
                    key: None,
                    value: value.clone(),
                });
            }

            let partitions: Vec<String> = partitions.iter().map(ToString::to_string).collect();
            lines.push(format!("{value} {}\n", partitions.join(" ")));
        }

        self.driver
            .write(&lines.concat())
            .with_context(|| self.driver.last_words())
    }

    fn end_offset(&self, partition: i32) -> i64 {
        self.sent
            .iter()
            .rfind(|record| record.partition == partition)
            .map_or(0, |last| last.offset + 1)
    }

    /// Asks the broker, because some drivers print no acknowledgements while they wait for input.
    fn wait_until_stored(&self, observer: &Observer, partition: i32) -> Result<()> {
        let stored = wait_for("the records to be stored", PATIENCE, || {
            match observer.watermarks(TOPIC, partition) {
                Ok((_, end)) => (end >= self.end_offset(partition)).then_some(Ok(())),
                Err(error) => Some(Err(error)),
            }
        });

        stored.with_context(|| self.driver.last_words())?
    }
}

fn knows_a_producer(broker: &Broker, partition: i32) -> Result<bool> {
    let call = format!(
        "kafka-transactions --bootstrap-server {} describe-producers --topic {TOPIC} --partition {partition}",
        broker.bootstrap()
    );
    let table = said(
        &binary()?.to_string_lossy(),
        &call.split(' ').collect::<Vec<_>>(),
    )?;

    // The first line has the names of the columns.
    Ok(table.lines().count() > 1)
}

/// Keeps the order within each partition, and removes the padding, which would fill the message of a failure.
fn by_partition(mut records: Vec<Record>) -> Vec<Record> {
    records.sort_by_key(|record| record.partition);
    for record in &mut records {
        record.value = record.value.trim_end_matches('.').to_owned();
    }
    records
}
