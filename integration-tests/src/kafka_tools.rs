//! Apache Kafka's own command-line tools, from the jars that the project publishes.

use std::path::PathBuf;
use std::sync::{Mutex, OnceLock, PoisonError};

use anyhow::Result;

use crate::checkout::package_folder;
use crate::cluster::external_bootstrap;
use crate::java::{JvmPermits, check_toolchain, jars, java};
use crate::process::{Finished, Running};
use crate::requirement::Missing;
use crate::tool_session::ToolSession;
use crate::waiting::PATIENCE;

const NAMES_AND_CLASSES: [(&str, &str); 32] = [
    ("kafka-acls", "AclCommand"),
    ("kafka-broker-api-versions", "BrokerApiVersionsCommand"),
    ("kafka-client-metrics", "ClientMetricsCommand"),
    ("kafka-cluster", "ClusterTool"),
    ("kafka-configs", "ConfigCommand"),
    ("kafka-console-consumer", "consumer.ConsoleConsumer"),
    ("kafka-console-producer", "ConsoleProducer"),
    (
        "kafka-console-share-consumer",
        "consumer.ConsoleShareConsumer",
    ),
    (
        "kafka-consumer-groups",
        "consumer.group.ConsumerGroupCommand",
    ),
    ("kafka-consumer-perf-test", "ConsumerPerformance"),
    ("kafka-delegation-tokens", "DelegationTokenCommand"),
    ("kafka-delete-records", "DeleteRecordsCommand"),
    ("kafka-dump-log", "DumpLogSegments"),
    ("kafka-e2e-latency", "EndToEndLatency"),
    ("kafka-features", "FeatureCommand"),
    ("kafka-get-offsets", "GetOffsetShell"),
    ("kafka-groups", "GroupsCommand"),
    ("kafka-leader-election", "LeaderElectionCommand"),
    ("kafka-log-dirs", "LogDirsCommand"),
    ("kafka-metadata-quorum", "MetadataQuorumCommand"),
    ("kafka-metadata-shell", "MetadataShell"),
    ("kafka-producer-perf-test", "ProducerPerformance"),
    (
        "kafka-reassign-partitions",
        "reassign.ReassignPartitionsCommand",
    ),
    ("kafka-replica-verification", "ReplicaVerificationTool"),
    ("kafka-share-consumer-perf-test", "ShareConsumerPerformance"),
    ("kafka-share-groups", "consumer.group.ShareGroupCommand"),
    ("kafka-streams-application-reset", "StreamsResetter"),
    ("kafka-streams-groups", "streams.StreamsGroupCommand"),
    ("kafka-topics", "TopicCommand"),
    ("kafka-transactions", "TransactionsCommand"),
    ("kafka-verifiable-consumer", "VerifiableConsumer"),
    ("kafka-verifiable-producer", "VerifiableProducer"),
];

/// The folder with the jars of Apache Kafka 4.4.0, its broker included. Fetches them if they are not in the cache.
///
/// # Errors
/// Fetching them fails.
pub fn kafka_jars() -> Result<PathBuf> {
    jars(
        "kafka-tools",
        &package_folder().join("kafka-tools").join("pom.xml"),
        &[],
    )
}

/// The same for the broker of an earlier version, such as `3.0.2`.
///
/// # Errors
/// Fetching them fails.
pub fn earlier_kafka_jars(version: &str) -> Result<PathBuf> {
    let pom = package_folder().join("kafka-tools/earlier/pom.xml");
    jars(
        &format!("kafka-{version}"),
        &pom,
        &[format!("kafka.version={version}")],
    )
}

/// The same for MirrorMaker 4.3.1.
///
/// # Errors
/// Fetching them fails.
pub fn mirror_maker_jars() -> Result<PathBuf> {
    jars(
        "kafka-mirror",
        &package_folder().join("kafka-tools/mirror/pom.xml"),
        &[],
    )
}

/// The main class of a tool, given by the name of Kafka's script.
///
/// # Errors
/// The tool is unknown.
pub fn main_class(name: &str) -> Result<String> {
    let class = match name {
        // Kafka has no script for it, so it is not in the table from which the manual lists the tools.
        "kafka-transactional-message-copier" => Some("TransactionalMessageCopier"),
        _ => NAMES_AND_CLASSES
            .iter()
            .find(|(known, _)| *known == name)
            .map(|(_, class)| *class),
    };

    let class = class.ok_or_else(|| anyhow::anyhow!("no main class known for {name}"))?;
    let package = match name {
        "kafka-metadata-shell" => "org.apache.kafka.shell",
        _ => "org.apache.kafka.tools",
    };
    Ok(format!("{package}.{class}"))
}

/// The tools of one test, ready to run.
pub struct KafkaTools {
    jars: PathBuf,
    /// The sessions in which no tool is running.
    idle: Mutex<Vec<ToolSession>>,
}

impl KafkaTools {
    /// Fetches the tools if they are not in the cache. Returns `Err(Missing)` inside `Ok` if the toolchain is missing.
    ///
    /// # Errors
    /// Fetching them fails.
    pub fn prepare() -> Result<Result<Self, Missing>> {
        static TOOLCHAIN: OnceLock<Result<(), Missing>> = OnceLock::new();

        if let Err(missing) = TOOLCHAIN.get_or_init(|| check_toolchain("Kafka's tools")) {
            return Ok(Err(missing.clone()));
        }

        Ok(Ok(Self {
            jars: kafka_jars()?,
            idle: Mutex::default(),
        }))
    }

    /// Starts a tool, given by the name of Kafka's script.
    ///
    /// # Errors
    /// The tool is unknown, or Java does not start.
    pub fn start(&self, name: &str, arguments: &[&str]) -> Result<Running> {
        let mut command = java(&[self.jars.join("*")]);
        command.arg(main_class(name)?).args(arguments);
        Running::start(format!("{name} {}", arguments.join(" ")), command)
    }

    /// Runs a tool until it exits, with `input` as its standard input. Tools that produce or consume get a JVM of their
    /// own, because they keep state in it. The others share one.
    ///
    /// # Errors
    /// It cannot be started or does not exit in time. The exit code is left to the caller to check.
    pub fn run(&self, name: &str, arguments: &[&str], input: &str) -> Result<Finished> {
        let _permit = JvmPermits::acquire(1);
        let moves_records = ["console", "perf-test", "verifiable", "latency"]
            .iter()
            .any(|word| name.contains(word));

        // An Apache Kafka applies a change after it has answered, for which the start of the next JVM leaves it time.
        if !moves_records && external_bootstrap().is_none() {
            let idle = || self.idle.lock().unwrap_or_else(PoisonError::into_inner);
            let session = idle().pop();
            let mut session = session.map_or_else(|| ToolSession::new(&self.jars), Ok)?;
            let finished = session.run(&main_class(name)?, arguments, input);
            idle().push(session);
            return finished;
        }

        let mut running = self.start(name, arguments)?;
        // A tool that exits early does not read its input.
        let _ = running.write(input);
        running.finish(PATIENCE)
    }

    /// Runs a tool that must exit with code 0.
    ///
    /// # Errors
    /// Same as [`run`](Self::run), or the tool fails.
    pub fn succeed(&self, name: &str, arguments: &[&str], input: &str) -> Result<Finished> {
        let finished = self.run(name, arguments, input)?;
        if !finished.status.success() {
            anyhow::bail!(
                "{name} {}: {}\n{}",
                arguments.join(" "),
                finished.status,
                finished.text()
            );
        }

        Ok(finished)
    }
}
