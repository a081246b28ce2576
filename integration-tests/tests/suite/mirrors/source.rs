//! An Apache Kafka with the traces of a long life. The test is its super user in plain text, and the mirror logs in.

use std::fs;

use anyhow::{Context, Result};
use dohle_integration_tests::certificates::Certificates;
use dohle_integration_tests::harness::cluster::{Cluster, Equipment};
use dohle_integration_tests::harness::faults::Fault;
use dohle_integration_tests::harness::record::value;
use dohle_integration_tests::kafka_tools::KafkaTools;
use dohle_integration_tests::log_file::raw_batches;
use dohle_integration_tests::nodes::{Purpose, Quorum, Roles, earlier_kafka, kafka, with_roles};
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::ports::free_port;
use dohle_integration_tests::process::Running;
use serde_json::json;

use super::eventually;
use crate::tool_cluster::start_zookeeper;

/// The first offsets of the partitions of `orders`. The second one passes 2^31 within a batch.
pub(super) const FIRST_OFFSETS: [i64; 3] = [0, (1 << 31) - 50, 5_000_000_000];
pub(super) const PASSWORD: &str = "never-to-be-shown";
pub(super) const LOGIN: &str =
    "sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required";
/// Where all formats have their number.
const MAGIC_POSITION: usize = 16;
const SETTINGS: &str = "super.users=User:ANONYMOUS
sasl.enabled.mechanisms=PLAIN
auto.create.topics.enable=false
auto.leader.rebalance.enable=false
group.initial.rebalance.delay.ms=0
offsets.topic.num.partitions=2
transaction.state.log.num.partitions=2
transaction.state.log.min.isr=1
log.cleaner.dedupe.buffer.size=2097152
log.cleaner.backoff.ms=500
log.retention.hours=8760
zookeeper.session.timeout.ms=30000";

pub(super) struct Source<'a> {
    pub(super) version: &'a str,
    pub(super) observer: Observer,
    pub(super) cluster: Cluster,
    pub(super) broker_count: i32,
    pub(super) certificates: Certificates,
    zookeeper: Option<Running>,
    tools: &'a KafkaTools,
}

impl<'a> Source<'a> {
    /// Starts brokers that all have a replica of each partition.
    pub(super) fn start(
        tools: &'a KafkaTools,
        version: &'a str,
        broker_count: i32,
    ) -> Result<Self> {
        let has_zookeeper = version.starts_with("2.");
        let program = if version == "4.4.0" {
            kafka()
        } else {
            earlier_kafka(version)
        }?
        .with_times_in_log();

        let authorizer = match version {
            "2.3.1" => "kafka.security.auth.SimpleAclAuthorizer",
            _ if has_zookeeper => "kafka.security.authorizer.AclAuthorizer",
            _ => "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        };

        let roles = |id| {
            if id == 1 && !has_zookeeper {
                Roles::Combined
            } else {
                Roles::Broker
            }
        };

        let builder = with_roles((1..=broker_count).map(|id| (id, roles(id))))?;
        let certificates = Certificates::make(builder.folder(), &[], "unused")?;
        let mut builder = builder
            .each(|node| node.program = program.clone())
            .listener("SASL_SSL", "SASL_SSL", Purpose::Clients)
            .settings(SETTINGS)
            .settings(&certificates.node_settings()?)
            // Kafka 2.3 cannot parse a rule with a comma.
            .settings("ssl.principal.mapping.rules=DEFAULT\nssl.client.auth=none")
            .settings(&format!(
                "authorizer.class.name={authorizer}\nlistener.name.sasl_ssl.plain.{LOGIN} user_mirror=\"{PASSWORD}\";\n\
                 offsets.topic.replication.factor={broker_count}\n\
                 transaction.state.log.replication.factor={broker_count}"
            ));

        let mut zookeeper = None;

        if has_zookeeper {
            let port = free_port();
            zookeeper = Some(start_zookeeper(
                version,
                &builder.folder().display().to_string(),
                port,
            )?);
            builder = builder.quorum(Quorum::ZooKeeper(port));
        }

        let cluster = Cluster::start(builder, Equipment::default())?;
        Ok(Self {
            version,
            observer: cluster.observer()?,
            cluster,
            broker_count,
            certificates,
            zookeeper,
            tools,
        })
    }

    /// Whether it still writes the formats 0 and 1.
    pub(super) fn has_old_formats(&self) -> bool {
        self.zookeeper.is_some()
    }

    /// Runs one of Kafka's tools, because Dohle's need Kafka 3.0.
    pub(super) fn call(&self, line: &str) -> Result<Vec<String>> {
        let line = format!(
            "{line} --bootstrap-server {}",
            self.cluster.nodes.bootstrap()
        );
        let words: Vec<&str> = line.split(' ').collect();
        Ok(self.tools.succeed(words[0], &words[1..], "")?.output)
    }

    pub(super) fn create_topic(
        &self,
        topic: &str,
        partitions: i32,
        configs: &[(&str, &str)],
    ) -> Result<()> {
        self.observer
            .create_replicated_topic(topic, partitions, self.broker_count, configs)
    }

    /// Creates `orders` with 100 records in each partition, from [`FIRST_OFFSETS`] on.
    pub(super) fn create_orders(&self) -> Result<()> {
        for (partition, offset) in FIRST_OFFSETS.iter().enumerate() {
            for node in self.cluster.nodes.iter() {
                // Kafka continues a segment that it finds in the folder of a new partition.
                let folder = node.data().join(format!("orders-{partition}"));
                fs::create_dir(&folder)?;
                fs::write(folder.join(format!("{offset:020}.log")), "")?;
            }
        }

        self.create_topic("orders", 3, &[("max.message.bytes", "2000000")])?;

        for (partition, offset) in (0..).zip(FIRST_OFFSETS) {
            let records = (0..100).map(|number| (None, value(number, "early", 0)));
            self.observer.send("orders", partition, records, &[])?;
            eventually("high offsets", (offset, offset + 100), || {
                self.observer.watermarks("orders", partition)
            })?;
        }

        Ok(())
    }

    /// Deletes the records of the first partition of a topic before this offset.
    pub(super) fn delete_records(&self, topic: &str, offset: i64) -> Result<()> {
        let file = self.cluster.nodes.folder().join("deletion.json");
        let partition = json!({"topic": topic, "partition": 0, "offset": offset});
        fs::write(
            &file,
            json!({"version": 1, "partitions": [partition]}).to_string(),
        )?;

        self.call(&format!(
            "kafka-delete-records --offset-json-file {}",
            file.display()
        ))
        .map(drop)
    }

    /// Creates a topic that begins in the format of an early release. Returns the first offset in today's format.
    pub(super) fn create_upgraded_topic(&self, topic: &str, release: &str) -> Result<i64> {
        self.create_topic(topic, 1, &[("message.format.version", release)])?;

        let send = |codec| {
            let records = (0..20).map(|number| (None, format!("value-{number}")));
            self.observer.send(
                topic,
                0,
                records,
                &[("enable.idempotence", "false"), ("compression.type", codec)],
            )
        };

        send("none")?;
        send("gzip")?;
        self.call(&format!(
            "kafka-configs --alter --topic {topic} --add-config message.format.version=2.3"
        ))?;

        let first_batch = || {
            let stored = raw_batches(&self.cluster.nodes[1].data().join(format!("{topic}-0")))?;
            stored
                .into_iter()
                .find(|bytes| bytes[MAGIC_POSITION] == 2)
                .context("there are only old messages")
        };

        eventually("the new format", (), || {
            send("none").and_then(|_| first_batch()).map(drop)
        })?;
        Ok(i64::from_be_bytes(first_batch()?[..8].try_into()?))
    }

    /// Restarts a broker, and waits until its replicas are in sync.
    pub(super) fn restart(&mut self, id: i32) -> Result<()> {
        self.cluster.inject(&[id], &Fault::Stop)?;
        self.cluster.heal(&[id], &Fault::Stop)?;
        self.observer = self.cluster.observer()?;
        eventually("replicas in sync", "", || {
            Ok(self
                .call("kafka-topics --describe --under-replicated-partitions")?
                .concat())
        })
    }
}
