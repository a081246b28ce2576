//! The topics and the clients of a measurement: a producer and a consumer of each library, with default settings, a
//! producer for a compacted topic, and Kafka Streams.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, bail};
use dohle_integration_tests::checkout::package_folder;
use dohle_integration_tests::harness::cluster::Cluster;
use dohle_integration_tests::harness::groups::Delivery;
use dohle_integration_tests::harness::journal::Reports;
use dohle_integration_tests::harness::librdkafka::{Reader, Writer};
use dohle_integration_tests::harness::load::{Client, Load};
use dohle_integration_tests::harness::record::{Claim, Moment};
use dohle_integration_tests::harness::topic::{Cleanup, Topic};
use dohle_integration_tests::java::{classes, jars, java};
use dohle_integration_tests::observer::reaching;
use dohle_integration_tests::process::Running;
use dohle_integration_tests::streams_copier;
use rdkafka::error::RDKafkaErrorCode::{AllBrokersDown, BrokerTransportFailure};

use crate::cluster::BROKERS;
use crate::session::Settings;

/// The name of each group is this, and that of its library.
pub(crate) const READERS: &str = "readers-";
const LIBRDKAFKA_GROUP: &str = "readers-librdkafka";
const JAVA_GROUP: &str = "readers-java";
const JAVA_VERSION: &str = "4.3.1";
const JAVA_CLIENT: &str = "java-client";
/// The name and the group of the Kafka Streams application.
pub(crate) const COPIER: &str = "copier";
/// The clients that have logs.
pub(crate) const PROGRAMS: [&str; 2] = [JAVA_CLIENT, COPIER];

/// Each replica compacts it by itself. A segment is full after about six seconds.
pub(crate) const COMPACTED: Topic = Topic {
    cleanup: Cleanup::Compact(Duration::from_secs(24 * 3600)),
    settings: &[
        ("segment.bytes", "1048576"),
        ("min.cleanable.dirty.ratio", "0.01"),
    ],
    ..Topic::new("compacted", 1)
};

/// The running clients.
pub(crate) struct Clients {
    pub(crate) load: Load,
    /// The topic whose pauses are measured.
    pub(crate) measured: Topic,
    /// The output of Kafka Streams, if that takes part.
    pub(crate) copies: Option<Topic>,
    /// The number of producers and consumers of the measured topic.
    pub(crate) count: usize,
    /// The number of records that the producers without transactions send to it in a second.
    pub(crate) records_per_second: u32,
}

impl Clients {
    /// Creates the topics, and starts the clients. Their logs are written into the folder of the nodes.
    ///
    /// # Errors
    /// A topic cannot be created, or a client cannot be prepared or started.
    pub(crate) fn start(cluster: &Cluster, settings: &Settings) -> Result<Self> {
        let bootstrap = cluster.nodes.bootstrap();
        let folder = cluster.nodes.folder();
        let measured = Topic::new("measured", i32::try_from(settings.partitions)?);
        let copies = settings.with_copies.then_some(Topic {
            original: Some(measured.name),
            is_counted: true,
            ..Topic::new("copies", measured.partitions)
        });

        let observer = cluster.observer()?;
        for topic in [measured, COMPACTED].iter().chain(&copies) {
            topic.create(&observer)?;
        }

        let mut clients = Self {
            load: Load::new(reaching(&bootstrap)),
            measured,
            copies,
            count: 0,
            records_per_second: 0,
        };

        // These may be built first, and the other clients should not run meanwhile.
        if settings.with_java {
            clients.start_java(&bootstrap, folder, settings)?;
        }

        if let Some(copies) = &copies {
            clients.start_copier(&bootstrap, folder, copies)?;
        }

        clients.start_librdkafka(settings);
        Ok(clients)
    }

    fn start_librdkafka(&mut self, settings: &Settings) {
        let writer = Writer {
            name: "librdkafka",
            topics: vec![self.measured],
            interval: Duration::from_secs(1) / settings.rate,
            value_bytes: 0,
        };
        self.load.produce(writer, &[]);
        self.records_per_second += settings.rate * settings.partitions;

        let reader = Reader {
            group: LIBRDKAFKA_GROUP,
            topics: vec![self.measured],
            delivery: Delivery::AtLeastOnce,
            notices: &[AllBrokersDown, BrokerTransportFailure],
        };
        self.load.consume(reader, &[]);
        self.load.watch_commits(LIBRDKAFKA_GROUP, self.measured);
        self.count += 2;

        let writer = Writer {
            name: "librdkafka",
            topics: vec![COMPACTED],
            interval: Duration::from_millis(4),
            value_bytes: 1000,
        };
        self.load.produce(writer, &[]);
    }

    /// Runs `client/Load.java`.
    fn start_java(&mut self, bootstrap: &str, folder: &Path, settings: &Settings) -> Result<()> {
        let topic = self.measured;
        let partitions = settings.partitions;
        let rate = settings.rate * partitions;
        let mut line = format!(
            "Load {bootstrap} {} {JAVA_GROUP} {partitions} {rate}",
            topic.name
        );
        if settings.with_transactions {
            line += " transactional";
        }

        let class_path = class_path()?;
        let start = move || {
            let mut command = java(&class_path);
            command.args(line.split(' '));
            Running::start("the Java client", command)
        };

        let producer_count = 1 + usize::from(settings.with_transactions);
        self.load.run(Client {
            note: Box::new(move |line, reports| note(line, &topic, reports)),
            producer_count,
            ..Client::new(JAVA_CLIENT, folder.to_owned(), Box::new(start))
        })?;
        self.count += producer_count + 1;
        self.records_per_second += rate;

        // That is the default of the Java consumer.
        self.load
            .journal
            .lock()
            .ledger
            .group(JAVA_GROUP, &topic)
            .delivery = Delivery::Uncommitted;
        self.load.watch_commits(JAVA_GROUP, topic);
        Ok(())
    }

    fn start_copier(&mut self, bootstrap: &str, folder: &Path, copies: &Topic) -> Result<()> {
        let topics = format!("{} {}", self.measured.name, copies.name);
        let line = format!("{bootstrap} {COPIER} {topics} {}", BROKERS.len());
        let state = folder.join("streams");
        let start = move || {
            let mut command = streams_copier::command()?;
            command.args(line.split(' ')).arg(&state);

            // After a kill, the group takes the same member back instead of waiting for its session to expire.
            command.arg("main.consumer.group.instance.id=copier");
            Running::start("Kafka Streams", command)
        };

        self.load
            .run(Client::new(COPIER, folder.to_owned(), Box::new(start)))
    }
}

fn class_path() -> Result<[PathBuf; 2]> {
    let pom = package_folder().join("clients/java/pom.xml");
    let properties = [format!("kafka.version={JAVA_VERSION}")];
    let jars = jars(&format!("kafka-clients-{JAVA_VERSION}"), &pom, &properties)?;

    let sources = [package_folder().join("failover/client")];
    Ok([classes("failover-client", &sources, &jars)?, jars.join("*")])
}

/// Notes a report of the Java client.
fn note(line: &str, topic: &Topic, reports: &mut Reports) -> Result<()> {
    let fields: Vec<&str> = line.split('\t').collect();
    match fields[..] {
        ["acknowledged", partition, offset, value, at] => {
            let claim = Claim::parse(partition.parse()?, offset.parse()?, value)?;
            reports.acknowledged(topic, claim, Moment(at.parse()?));
        }
        ["delivered", partition, offset, value, at] => {
            let claim = Claim::parse(partition.parse()?, offset.parse()?, value)?;
            reports.received(JAVA_GROUP, topic, claim, Moment(at.parse()?))?;
        }
        ["resting", _] => reports.resting_count += 1,
        ["failed", error] => bail!("an error reached the application: {error}"),
        _ => bail!("unknown report: {line:?}"),
    }

    Ok(())
}
