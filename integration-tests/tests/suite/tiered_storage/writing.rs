//! The Java producer writes all the time, and librdkafka has a transaction open during each fault.

use std::sync::mpsc::{self, Receiver, Sender};
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::events::Record;
use dohle_integration_tests::java::JvmPermits;
use dohle_integration_tests::observer::record;
use dohle_integration_tests::process::Running;
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use rdkafka::ClientContext;
use rdkafka::error::KafkaResult;
use rdkafka::producer::{BaseProducer, BaseRecord, DeliveryResult, Producer, ProducerContext};
use serde_json::Value;

use super::{PARTITIONS, Site, TOPIC};

const JAVA_SETTINGS: &str =
    "enable.idempotence=true\nretries=1000000\nreconnect.backoff.max.ms=200\n";
const JAVA_ACKNOWLEDGED: &str = "producer_send_success";
/// The number of records of 1 kB that each half of a transaction has for a partition.
const RECORDS: i32 = 20;

/// The acknowledged records.
#[derive(Default)]
pub(super) struct Written {
    /// Includes those without a transaction, and is ordered by partition and offset.
    pub(super) committed: Vec<Record>,
    pub(super) aborted: Vec<Record>,
    /// Times within the transactions. A search for one finds a record and not a marker.
    pub(super) times_ms: Vec<i64>,
}

struct Reports(Sender<KafkaResult<Record>>);

impl ClientContext for Reports {}

impl ProducerContext for Reports {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        // The receiver is gone if the test has failed.
        let _ = self.0.send(
            result
                .as_ref()
                .map(record)
                .map_err(|(error, _)| error.clone()),
        );
    }
}

#[derive(Clone, Copy)]
enum Ending {
    Commit,
    Abort,
}

struct Producers {
    java: Running,
    librdkafka: BaseProducer<Reports>,
    reports: Receiver<KafkaResult<Record>>,
    written: Written,
}

pub(super) fn write_through_kills(site: &mut Site<'_>) -> Result<Written> {
    let _permit = JvmPermits::acquire(1);
    let mut producers = Producers::start(site)?;
    producers.transact(Ending::Abort, || Ok(()))?;
    await_uploads(site)?;

    for (id, ending) in [(1, Ending::Commit), (2, Ending::Abort), (3, Ending::Commit)] {
        producers.transact(ending, || {
            site.nodes[id].kill();
            if id == 2 { site.store.kill() } else { Ok(()) }
        })?;

        if id == 2 {
            // A broker starts and catches up without the store.
            producers.transact(Ending::Commit, || rejoin(site, id))?;
            site.store.start()?;
        } else {
            // What the broker has missed is then in the bucket alone.
            await_uploads(site)?;
            producers.transact(Ending::Abort, || rejoin(site, id))?;
        }
    }

    producers.finish()
}

/// Waits until the present records have left the leaders' disks.
fn await_uploads(site: &Site<'_>) -> Result<()> {
    let ends = wait_for("the end offsets", PATIENCE, || site.offsets("latest"))?;
    wait_for(
        &format!("local start offsets of {ends:?}"),
        PATIENCE,
        || {
            site.offsets("earliest-local")?
                .iter()
                .zip(&ends)
                .all(|(start, end)| start >= end)
                .then_some(())
        },
    )
}

fn rejoin(site: &mut Site<'_>, id: i32) -> Result<()> {
    site.nodes.start(id)?;
    wait_for(&format!("broker {id} to be in sync"), PATIENCE, || {
        site.run("kafka-topics --describe --under-replicated-partitions")
            .ok()?
            .is_empty()
            .then_some(())
    })
}

impl Producers {
    fn start(site: &Site<'_>) -> Result<Self> {
        let file = site
            .nodes
            .folder()
            .join("producer.properties")
            .display()
            .to_string();

        std::fs::write(&file, JAVA_SETTINGS)?;

        let line = format!("--topic {TOPIC} --acks -1 --throughput 50 --repeating-keys 10");
        let arguments = [site.arguments(&line), vec!["--command-config", &file]].concat();
        let java = site.tools.start("kafka-verifiable-producer", &arguments)?;
        let (sender, reports) = mpsc::channel();
        let mut settings = site.librdkafka();
        settings
            .set("transactional.id", "writer")
            .set("transaction.timeout.ms", "300000")
            .set("batch.size", "8000");

        let librdkafka: BaseProducer<Reports> = settings.create_with_context(Reports(sender))?;
        librdkafka.init_transactions(PATIENCE)?;
        Ok(Self {
            java,
            librdkafka,
            reports,
            written: Written::default(),
        })
    }

    /// Runs a transaction with `fault` in its middle. Both producers have to carry on after that.
    fn transact(&mut self, ending: Ending, fault: impl FnOnce() -> Result<()>) -> Result<()> {
        self.librdkafka.begin_transaction()?;

        let mut records = self.send()?;
        fault()?;

        let before = self.java.count_lines("");
        self.java
            .wait_for("further acknowledgements", PATIENCE, |lines| {
                lines[before..]
                    .iter()
                    .filter(|line| line.contains(JAVA_ACKNOWLEDGED))
                    .nth(20)
                    .map(drop)
            })?;

        self.written.times_ms.push(
            SystemTime::now()
                .duration_since(UNIX_EPOCH)?
                .as_millis()
                .try_into()?,
        );

        records.extend(self.send()?);

        let (result, kind) = match ending {
            Ending::Commit => (
                self.librdkafka.commit_transaction(PATIENCE),
                &mut self.written.committed,
            ),
            Ending::Abort => (
                self.librdkafka.abort_transaction(PATIENCE),
                &mut self.written.aborted,
            ),
        };

        kind.extend(records);
        result.context("end a transaction")
    }

    fn send(&self) -> Result<Vec<Record>> {
        for number in 0..RECORDS * PARTITIONS {
            let value = format!(
                "{}-{}-{number:.<1000}",
                self.written.times_ms.len(),
                self.written.committed.len()
            );
            let record = BaseRecord::<(), _>::to(TOPIC)
                .partition(number % PARTITIONS)
                .payload(&value);
            self.librdkafka.send(record).map_err(|(error, _)| error)?;
        }

        self.librdkafka
            .flush(PATIENCE)
            .context("wait for acknowledgements")?;
        Ok(self.reports.try_iter().collect::<KafkaResult<_>>()?)
    }

    fn finish(mut self) -> Result<Written> {
        // Later, a send may fail because the producer is closing.
        let failure = self
            .java
            .output()
            .into_iter()
            .find(|line| line.contains("producer_send_error"));
        ensure!(
            failure.is_none(),
            "the Java producer has failed: {failure:?}"
        );

        self.java.terminate();

        for line in self
            .java
            .finish(PATIENCE)?
            .output
            .iter()
            .filter(|line| line.contains(JAVA_ACKNOWLEDGED))
        {
            let event: Value = serde_json::from_str(line)?;
            let fields = ["partition", "offset", "key", "value"].map(|name| event[name].clone());
            let (partition, offset, key, value) = serde_json::from_value(Value::from_iter(fields))?;
            self.written.committed.push(Record {
                partition,
                offset,
                key,
                value,
            });
        }

        self.written.committed.sort();
        Ok(self.written)
    }
}
