//! Data directories of an Apache Kafka that Dohle takes over and gives back.

mod groups;
mod own_state;
mod share_groups;
mod streams_groups;

use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::events::Record;
use dohle_integration_tests::java::JvmPermits;
use dohle_integration_tests::nodes::{
    self, Builder, Nodes, Program, Quorum, Roles, folder_in_memory, kafka,
};
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::process::{Finished, Running};
use dohle_integration_tests::waiting::PATIENCE;
use libtest_mimic::Trial;
use rdkafka::ClientConfig;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};

use crate::command_line::{dohle, one_line};
use crate::stage::{Suite, same, trial_with_brokers, with_tools};

pub(crate) fn trials(_suite: &Arc<Suite>) -> Vec<Trial> {
    vec![
        trial_with_brokers("adoption::node_moves_from_kafka_to_dohle_and_back", || {
            with_tools(|_| there_and_back())
        }),
        trial_with_brokers(
            "adoption::consumer_groups_move_from_kafka_to_dohle_and_back",
            || with_tools(|_| groups::there_and_back()),
        ),
        trial_with_brokers(
            "adoption::share_groups_move_from_kafka_to_dohle_and_back",
            || with_tools(|_| share_groups::there_and_back()),
        ),
        trial_with_brokers(
            "adoption::founded_cluster_is_released_with_its_share_groups",
            || with_tools(|_| share_groups::founded_cluster_is_released()),
        ),
        trial_with_brokers(
            "adoption::release_removes_the_own_record_and_settings",
            || with_tools(|_| own_state::is_removed_by_a_release()),
        ),
        trial_with_brokers(
            "adoption::running_streams_application_moves_from_kafka_to_dohle_and_back",
            || with_tools(|_| streams_groups::there_and_back()),
        ),
    ]
}

/// A node whose configuration and log directories both brokers use in turns.
struct Node {
    nodes: Nodes,
    /// A started Kafka takes the place of a tool.
    _permit: JvmPermits,
}

impl Node {
    /// Lets Apache Kafka format the folders. `more` are further lines of the configuration.
    fn new(more: &str) -> Result<Self> {
        Self::formatted_by(&kafka()?, more)
    }

    fn formatted_by(program: &Program, more: &str) -> Result<Self> {
        // Every few changes of the metadata, there is a new checkpoint.
        let settings = "offsets.topic.num.partitions=3\noffsets.topic.replication.factor=1\n\
                        transaction.state.log.num.partitions=2\ntransaction.state.log.replication.factor=1\n\
                        transaction.state.log.min.isr=1\nmetadata.log.max.record.bytes.between.snapshots=3000";
        let _permit = JvmPermits::acquire(1);
        let builder = Builder::new(folder_in_memory()?, program, [(1, Roles::Combined)])
            .quorum(Quorum::Standalone);
        let nodes = builder
            .log_directories(&["one", "two"])
            .settings(settings)
            .settings(more)
            .format()?;
        Ok(Self { nodes, _permit })
    }

    fn file(&self) -> String {
        self.nodes[1].settings_file().display().to_string()
    }

    /// Starts a broker, lets a client use it, and shuts it down cleanly.
    fn run(
        &mut self,
        program: Program,
        use_it: impl FnOnce(&Observer) -> Result<()>,
    ) -> Result<()> {
        self.nodes[1].program = program;
        self.nodes.start(1)?;
        use_it(&Observer::new(&self.address())?).with_context(|| self.nodes.last_words())?;
        self.nodes[1].stop()
    }

    fn with_kafka(&mut self, use_it: impl FnOnce(&Observer) -> Result<()>) -> Result<()> {
        self.run(kafka()?, use_it).context("Apache Kafka")
    }

    fn with_dohle(&mut self, use_it: impl FnOnce(&Observer) -> Result<()>) -> Result<()> {
        self.run(nodes::dohle()?, use_it).context("dohle")
    }

    fn storage(&self, arguments: &[&str]) -> Result<Finished> {
        dohle(&[&["storage"], arguments, &["--config", &self.file()]].concat())
    }

    fn address(&self) -> String {
        self.nodes[1].address()
    }

    /// The checkpoints of the metadata, the newest last.
    fn checkpoints(&self) -> Result<Vec<String>> {
        let folder = self.nodes[1].data().join("__cluster_metadata-0");
        let names = std::fs::read_dir(folder)?
            .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
        let names: Vec<String> = names.collect::<Result<_>>()?;
        let mut found: Vec<String> = names
            .into_iter()
            .filter(|name| name.ends_with(".checkpoint"))
            .collect();
        found.sort();

        Ok(found)
    }
}

/// Everything that clients see of the topics: settings, records, and the offsets of a group.
fn seen(observer: &Observer) -> Result<Vec<(String, String, Vec<Record>)>> {
    let topics = observer
        .topics()?
        .into_iter()
        .filter(|(topic, _)| !topic.starts_with("__"));

    let look = |(topic, partitions): (String, usize)| {
        let settings = (
            partitions,
            observer.topic_overrides(&topic)?,
            observer.committed("readers", &topic)?,
        );
        let records = observer.records(&topic)?;
        Ok((topic, format!("{settings:?}"), records))
    };

    topics.map(look).collect()
}

/// Sends two records in a transaction that is committed, and two in one that is aborted.
fn send_in_transactions(address: &str) -> Result<()> {
    let mut settings = ClientConfig::new();
    settings
        .set("bootstrap.servers", address)
        .set("transactional.id", "mover");

    let producer: BaseProducer = settings.create()?;
    producer.init_transactions(PATIENCE)?;

    for is_committed in [true, false] {
        producer.begin_transaction()?;

        for partition in 0..2 {
            let record = BaseRecord::<str, str>::to("orders")
                .partition(partition)
                .payload("in a transaction");
            producer.send(record).map_err(|(error, _)| error)?;
        }

        producer.flush(PATIENCE)?;

        if is_committed {
            producer.commit_transaction(PATIENCE)?
        } else {
            producer.abort_transaction(PATIENCE)?
        }
    }

    Ok(())
}

/// Uses what is there, and adds a topic.
fn go_on(
    address: &str,
    observer: &Observer,
    new_topic: &str,
) -> Result<Vec<(String, String, Vec<Record>)>> {
    send_in_transactions(address)?;
    observer.create_topic(new_topic, 2, &[("retention.ms", "-1")])?;

    for topic in ["orders", "accounts", new_topic] {
        for partition in 0..2 {
            // Compacted topics require keys. The last record must not be an aborted one, for which a reader would wait.
            let records =
                (0..20).map(|number| (Some(format!("{new_topic}-{number}")), format!("{number}")));
            observer.send(topic, partition, records, &[])?;
        }

        observer.commit("readers", topic, &[(1, 7, new_topic)])?;
    }

    seen(observer)
}

fn there_and_back() -> Result<()> {
    let mut node = Node::new("")?;
    let address = node.address();
    let mut expected = Vec::new();
    node.with_kafka(|observer| {
        observer.create_topic("orders", 4, &[("segment.bytes", "1048576")])?;
        observer.create_topic("accounts", 2, &[("cleanup.policy", "compact")])?;
        observer.create_topic("deleted", 8, &[])?;
        observer.delete_topic("deleted")?;
        expected = go_on(&address, observer, "by-kafka")?;

        Ok(())
    })?;

    let refused = dohle(&["server", "--config", &node.file()])?;
    one_line(
        "a plain start",
        &refused,
        &["Apache Kafka", "`dohle storage adopt --config FILE`"],
    )?;

    let planned = node.storage(&["adopt", "--dry-run"])?;
    ensure!(
        planned.status.success() && !planned.text().contains("changes from"),
        "{planned:?}"
    );
    ensure!(
        planned.text().contains("Nothing was changed")
            && node.storage(&["release"])?.status.code() == Some(1)
    );

    let adopted = node.storage(&["adopt"])?;
    ensure!(adopted.status.success(), "{adopted:?}");

    node.with_dohle(|observer| {
        same("after the adoption", &expected, &seen(observer)?)?;
        expected = go_on(&address, observer, "by-dohle")?;
        Ok(())
    })?;

    node.nodes[1].program = kafka()?;

    let refused = Running::start("Apache Kafka", node.nodes.command(1)?)?.finish(PATIENCE)?;
    ensure!(
        !refused.status.success() && refused.text().contains("dohle storage release"),
        "{refused:?}"
    );

    let released = node.storage(&["release"])?;
    ensure!(
        released.status.success() && !released.text().contains("changes from"),
        "{released:?}"
    );

    let first = node.checkpoints()?;
    node.with_kafka(|observer| {
        same("after the release", &expected, &seen(observer)?)?;
        expected = go_on(&address, observer, "by-kafka-again")?;
        Ok(())
    })?;

    ensure!(
        node.checkpoints()?.last() > first.last(),
        "Apache Kafka has written no checkpoint after {first:?}"
    );

    node.with_kafka(|observer| same("after a restart", &expected, &seen(observer)?))?;

    let adopted = node.storage(&["adopt"])?;
    ensure!(adopted.status.success(), "{adopted:?}");

    node.with_dohle(|observer| same("after the second adoption", &expected, &seen(observer)?))
}
