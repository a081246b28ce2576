//! The life of a tiered topic with librdkafka and the Java client, while brokers and the store are killed.

mod reading;
mod writing;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::events::Record;
use dohle_integration_tests::kafka_tools::KafkaTools;
use dohle_integration_tests::nodes::{Nodes, sample_cluster};
use dohle_integration_tests::observer::{Observer, record};
use dohle_integration_tests::store::{self, Store, StoreKind};
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use libtest_mimic::Trial;
use rdkafka::{ClientConfig, Message};
use serde_json::json;

use self::writing::Written;
use crate::command_line::dohle;
use crate::stage::{same, trial_with_brokers, with_tools};

const TOPIC: &str = "tiered";
const PARTITIONS: i32 = 3;
const SETTINGS: &str = "remote.log.storage.system.enable=true
remote.log.manager.task.interval.ms=500
remote.log.manager.task.retry.backoff.max.ms=1000
remote.log.backup.interval.ms=1000
remote.log.copy.max.age.ms=4000
remote.log.delete.delay.ms=1000
group.share.assignment.interval.ms=0
group.share.min.heartbeat.interval.ms=500
group.share.heartbeat.interval.ms=500
offsets.topic.num.partitions=1
share.coordinator.state.topic.num.partitions=1
transaction.state.log.num.partitions=1";
/// Every transaction spans segments, and no segment stays on the disks after its upload.
const TOPIC_SETTINGS: [(&str, &str); 3] = [
    ("remote.storage.enable", "true"),
    ("internal.segment.bytes", "32768"),
    ("local.retention.ms", "1000"),
];

pub(crate) fn trials() -> Vec<Trial> {
    let trial = |(name, kind): (&str, StoreKind)| {
        let test = move |tools: &KafkaTools| {
            let store = store::start(kind)?;
            let nodes = sample_cluster()?
                .settings(SETTINGS)
                .settings(&store.settings())
                .start()?;
            let mut site = Site {
                bootstrap: nodes.bootstrap(),
                nodes,
                store,
                tools,
            };

            site.play()
                .with_context(|| format!("the logs end with:\n{}", site.nodes.last_words()))
        };

        trial_with_brokers(
            format!("tiered_storage::records_survive_kills_of_brokers_and_{name}"),
            move || with_tools(test),
        )
    };

    let stores = [
        ("seaweedfs", StoreKind::SeaweedFs),
        ("minio", StoreKind::Minio),
        ("azurite", StoreKind::Azurite),
    ];
    stores.map(trial).into()
}

struct Site<'a> {
    bootstrap: String,
    nodes: Nodes,
    store: Box<dyn Store>,
    tools: &'a KafkaTools,
}

impl Site<'_> {
    fn play(&mut self) -> Result<()> {
        let observer = Observer::new(&self.bootstrap)?;
        wait_for("three brokers", PATIENCE, || {
            observer.brokers().ok().filter(|count| *count == 3)
        })?;

        observer.await_tiering()?;
        observer.create_topic(TOPIC, PARTITIONS, &TOPIC_SETTINGS)?;

        let written = writing::write_through_kills(self).context("writing")?;
        let ends = wait_for("all records to leave the disks", PATIENCE, || {
            self.offsets("earliest-local")
                .filter(|starts| Some(starts) == self.offsets("latest").as_ref())
        })?;
        reading::read_through_outage(self, &written.committed).context("reading")?;
        self.check_offsets(&written, &ends)?;

        self.check_deletions(&written.committed)
    }

    /// The settings that all clients of librdkafka have.
    fn librdkafka(&self) -> ClientConfig {
        let mut settings = ClientConfig::new();
        settings
            .set("bootstrap.servers", &self.bootstrap)
            .set("reconnect.backoff.max.ms", "200");
        settings
    }

    /// The words of `line`, and the address of the brokers.
    fn arguments<'a>(&'a self, line: &'a str) -> Vec<&'a str> {
        line.split_whitespace()
            .chain(["--bootstrap-server", &self.bootstrap])
            .collect()
    }

    /// Runs one of Dohle's tools, which need no permit for a JVM.
    fn run(&self, line: &str) -> Result<Vec<String>> {
        let finished = dohle(&self.arguments(line))?;
        ensure!(finished.status.success(), "{line}: {}", finished.text());
        Ok(finished.output)
    }

    /// An offset of each partition, if all of them answer.
    fn offsets(&self, time: &str) -> Option<Vec<i64>> {
        let lines = self
            .run(&format!("kafka-get-offsets --topic {TOPIC} --time {time}"))
            .ok()?;
        (0..PARTITIONS as usize)
            .map(|index| lines.get(index)?.rsplit(':').next()?.parse().ok())
            .collect()
    }

    /// Compares the output of Kafka's own tool with an offset for each partition.
    fn expect_offsets(&self, time: &str, offsets: impl IntoIterator<Item = i64>) -> Result<()> {
        let line = format!("--topic {TOPIC} --time {time}");
        let found = self
            .tools
            .succeed("kafka-get-offsets", &self.arguments(&line), "")?;
        let expected: Vec<_> = (0..)
            .zip(offsets)
            .map(|(index, offset)| format!("{TOPIC}:{index}:{offset}"))
            .collect();
        same(&line, &expected, &found.output).with_context(|| found.text())
    }

    fn check_offsets(&self, written: &Written, ends: &[i64]) -> Result<()> {
        self.expect_offsets("earliest", ends.iter().map(|_| 0))?;
        self.expect_offsets("earliest-local", ends.iter().copied())?;
        self.expect_offsets("latest-tiered", ends.iter().map(|end| end - 1))?;
        self.expect_offsets("earliest-pending-upload", ends.iter().copied())?;

        let observer = Observer::of_uncommitted(&self.bootstrap)?;
        let stored = observer.read(TOPIC, |message| {
            Ok((record(message), message.timestamp().to_millis()))
        })?;
        let mut acknowledged: Vec<&Record> =
            written.committed.iter().chain(&written.aborted).collect();
        acknowledged.sort();

        same(
            "read_uncommitted",
            &acknowledged,
            &Vec::from_iter(stored.iter().map(|(record, _)| record)),
        )?;

        for time in &written.times_ms {
            let first = |partition| {
                stored
                    .iter()
                    .find(|(it, at)| it.partition == partition && *at >= Some(*time))
            };
            self.expect_offsets(
                &time.to_string(),
                (0..PARTITIONS).map(|index| first(index).map_or(-1, |it| it.0.offset)),
            )?;
        }

        Ok(())
    }

    fn check_deletions(&self, committed: &[Record]) -> Result<()> {
        let of_first = committed
            .iter()
            .filter(|record| record.partition == 0)
            .count();
        let kept = &committed[of_first / 2..];
        let file = self.nodes.folder().join("deletion.json");
        let partition = json!({"topic": TOPIC, "partition": 0, "offset": kept[0].offset});
        std::fs::write(
            &file,
            json!({"version": 1, "partitions": [partition]}).to_string(),
        )?;

        // Interrupted uploads may have left further objects with these offsets, for a later sweep.
        let first_chunks = || self.count_objects(&format!("/{:020}.log", 0));
        let before = first_chunks()?;
        let file = format!("--offset-json-file={}", file.display());
        self.tools.succeed(
            "kafka-delete-records",
            &[&file, "--bootstrap-server", &self.bootstrap],
            "",
        )?;

        self.expect_offsets("earliest", [kept[0].offset, 0, 0])?;
        wait_for("deleted records to leave the bucket", PATIENCE, || {
            first_chunks().ok().filter(|now| *now < before)
        })?;

        let observer = Observer::new(&self.bootstrap)?;
        same(
            "the records that were not deleted",
            kept,
            &observer.records(TOPIC)?,
        )?;

        ensure!(
            self.count_objects("/topics/")? > 0,
            "the topic has no objects"
        );

        observer.delete_topic(TOPIC)?;
        wait_for("the topic to leave the bucket", PATIENCE, || {
            (self.count_objects("/topics/").ok()? == 0).then_some(())
        })
        .with_context(|| format!("the bucket has {:?}", self.store.objects()))
    }

    fn count_objects(&self, part_of_key: &str) -> Result<usize> {
        Ok(self
            .store
            .objects()?
            .iter()
            .filter(|key| key.contains(part_of_key))
            .count())
    }
}
