//! From `dohle mirror check` to the cut-over, with an Apache Kafka under load.

use std::fs;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::events::Record;
use dohle_integration_tests::families::{Family, Play};
use dohle_integration_tests::harness::record::Claim;
use dohle_integration_tests::kafka_tools::KafkaTools;
use dohle_integration_tests::nodes::combined;
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::waiting::PATIENCE;

use super::destination::Destination;
use super::evidence::{compare_files, latest_prices};
use super::load::{ORDERS, Producers};
use super::source::{LOGIN, PASSWORD, Source};
use super::{eventually, readers};
use crate::stage::same;
use crate::tool_cluster::until;

const GROUP: &str = "billing";
const COMPACTED: [(&str, &str); 3] = [
    ("cleanup.policy", "compact"),
    ("segment.ms", "2000"),
    ("min.cleanable.dirty.ratio", "0.01"),
];
const NODE_SETTINGS: &str =
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS
auto.create.topics.enable=false
log.cleaner.backoff.ms=5000";
const MIRROR_SETTINGS: &str = "mirror.metadata.refresh.interval.ms=1000
mirror.offsets.sync.interval.ms=1000
mirror.replication.factor=3";

struct Move<'a> {
    source: Source<'a>,
    destination: Destination,
    java: &'a Family,
}

pub(super) fn run(
    tools: &KafkaTools,
    java: &Family,
    version: &str,
    broker_count: i32,
) -> Result<()> {
    java.prepare()??;

    let source = Source::start(tools, version, broker_count)?;
    let secrets = format!(
        "mirror.secrets.allowlist={}",
        source.certificates.path("trust")
    );
    let destination = Destination::start(combined(3)?.settings(NODE_SETTINGS).settings(&secrets))?;
    let mut moving = Move {
        source,
        destination,
        java,
    };
    let result = moving
        .take_all_steps()
        .with_context(|| format!("Kafka's {}", moving.source.cluster.nodes.last_words()));
    moving.destination.explain(result)
}

impl Move<'_> {
    fn take_all_steps(&mut self) -> Result<()> {
        let mut producers = self.age_source().context("before the mirror")?;
        self.create_mirror()?;
        self.verify().context("after the creation")?;
        self.follow_changes()?;

        let read_at_source = self.read_in_group(&self.source.cluster.nodes.bootstrap(), 300)?;

        self.source.restart(self.source.broker_count)?;
        producers.advance()?;
        self.verify().context("after the restart of the source")?;
        self.create_topic_again()?;

        if self.source.has_old_formats() {
            self.skip_old_format("format0", "0.9.0")?;
            self.skip_old_format("format1", "0.10.2")?;
        }

        self.cut_over(producers, read_at_source)?;

        let logs = self
            .destination
            .cluster
            .nodes
            .iter()
            .flat_map(|node| node.whole_log());
        let mut texts = logs.chain([self.destination.describe(".*")?.to_string()]);
        ensure!(
            !texts.any(|text| text.contains(PASSWORD)),
            "the password was shown"
        );

        Ok(())
    }

    fn age_source(&mut self) -> Result<Producers> {
        let source = &mut self.source;
        source.create_orders()?;
        source.delete_records("orders", 40)?;
        source.create_topic("prices", 1, &COMPACTED)?;

        let mut producers = Producers::start(&source.cluster.nodes.bootstrap(), "kafka");
        producers.advance()?;

        for id in 1..source.broker_count {
            source.restart(id)?;
            producers.advance()?;
        }

        let observer = Observer::of_uncommitted(&source.cluster.nodes.bootstrap())?;
        eventually("a compaction", true, || {
            Ok(observer
                .records("prices")?
                .first()
                .is_some_and(|it| it.offset > 0))
        })?;

        Ok(producers)
    }

    fn create_mirror(&self) -> Result<()> {
        let Self {
            source,
            destination,
            ..
        } = self;
        let file = |name| source.certificates.path(&format!("trust/{name}"));
        let login = |password: &str| {
            format!(
                "security.protocol=SASL_SSL\nssl.truststore.type=PEM\nssl.truststore.location={}\n\
                 sasl.mechanism=PLAIN\n{LOGIN} username=\"mirror\" password=\"{password}\";\n",
                file("ca.pem")
            )
        };

        fs::write(file("secrets"), format!("password={PASSWORD}\n"))?;
        fs::write(
            file("mirror"),
            login(&format!("${{file:{}:password}}", file("secrets"))) + MIRROR_SETTINGS,
        )?;
        fs::write(file("login"), login(PASSWORD))?;

        let address = source.cluster.nodes[1].listener("SASL_SSL")?.address();
        let options = format!("--source {address} --mirror-config {}", file("mirror"));

        let allow = |rights| {
            source.call(&format!(
                "kafka-acls --add --allow-principal User:mirror {rights}"
            ))
        };
        allow("--topic * --group * --cluster --operation Describe --operation DescribeConfigs")?;

        eventually("the check to miss a right", (), || {
            let check = destination.try_mirror(&format!("check {options}"))?;
            ensure!(
                !check.status.success() && check.text().contains("Read"),
                "{}",
                check.text()
            );

            Ok(())
        })?;

        allow("--topic * --operation Read")?;
        eventually("the check to pass", (), || {
            destination.mirror(&format!("check {options}")).map(drop)
        })?;
        ensure!(
            destination.observer.topics()?.is_empty(),
            "the check has created topics"
        );

        destination.mirror(&format!("create {options}"))?;

        let refusal = destination
            .observer
            .send_numbered("orders", 0, "refused", 1)
            .err()
            .context("it is writable")?;
        ensure!(refusal.to_string().contains("PolicyViolation"), "{refusal}");

        Ok(())
    }

    fn verify(&self) -> Result<()> {
        let login = self.source.certificates.path("trust/login");
        self.destination
            .mirror(&format!("verify --source-config {login}"))
            .map(drop)
    }

    /// Everything besides records follows, also if it changes after the creation of the mirror.
    fn follow_changes(&self) -> Result<()> {
        let source = &self.source;
        let here = &self.destination.observer;

        let shows = |line: &str, words: &str, is_expected: bool| {
            let line = format!(
                "{line} --bootstrap-server {}",
                self.destination.cluster.nodes.bootstrap()
            );
            until(&line, |lines| lines.concat().contains(words) == is_expected)
        };

        let denial = "--deny-principal User:guest --topic orders --operation Read";
        source.call(&format!("kafka-acls --add {denial}"))?;
        source
            .call("kafka-configs --alter --topic orders --add-config max.message.bytes=3000000")?;
        source.create_topic("late", 1, &[])?;
        source
            .observer
            .commit("idle", "orders", &[(2, 5_000_000_007, "a note")])?;
        source.delete_records("orders", 70)?;

        // The API for quotas came with Kafka 2.6.
        if source.version != "2.3.1" {
            source
                .call("kafka-configs --alter --user guest --add-config consumer_byte_rate=4096")?;
            shows(
                "kafka-configs --describe --user guest",
                "consumer_byte_rate=4096",
                true,
            )?;
        }

        shows(
            "kafka-acls --list --topic orders",
            "User:guest, host=*, operation=READ, permissionType=DENY",
            true,
        )?;

        eventually("a topic's setting", "3000000", || {
            here.topic_config("orders", "max.message.bytes")
        })?;
        eventually("the default of Kafka's brokers", "31536000000", || {
            here.topic_config("late", "retention.ms")
        })?;

        let offset = Some((5_000_000_007, "a note".to_owned()));
        eventually("a group's offset", offset, || {
            Ok(here.committed("idle", "orders")?.remove(&2))
        })?;
        eventually("the log start offset", 70, || {
            Ok(here.watermarks("orders", 0)?.0)
        })?;

        source.call(&format!("kafka-acls --remove --force {denial}"))?;
        source.call("kafka-topics --alter --topic late --partitions 2")?;
        eventually("a new partition", 2, || Ok(here.leaders("late")?.len()))?;

        let sent = source.observer.send_numbered("late", 1, "late", 10)?;
        eventually("the records of a new partition", sent, || {
            here.records("late")
        })?;

        shows("kafka-acls --list --topic orders", "User:guest", false)
    }

    /// During a pause, the new topic grows beyond the old one. Without topic ids, only its records give it away.
    fn create_topic_again(&self) -> Result<()> {
        let Self {
            source,
            destination,
            ..
        } = self;

        // librdkafka is slow to notice that a topic has been replaced.
        let copied = || destination.cluster.observer()?.records("again");
        source.create_topic("again", 1, &[])?;

        let former = source.observer.send_numbered("again", 0, "former", 10)?;
        eventually("the former topic", &former[..], copied)?;
        destination.mirror("pause --topics again")?;
        source.observer.delete_topic("again")?;
        eventually("the end of the deletion", (), || {
            source.create_topic("again", 1, &[])
        })?;

        let mut present = source.observer.send_numbered("again", 0, "latter", 10)?;
        present.extend(source.observer.send_numbered("again", 0, "beyond", 10)?);
        destination.mirror("resume --topics again")?;

        eventually("the failure of the topic", (), || {
            let cause = destination.failure("again")?;
            ensure!(
                cause == "replaced" || cause == "topic-deleted",
                "the cause is {cause}"
            );

            Ok(())
        })?;

        same("the records of the failed topic", &former, &copied()?)?;
        destination.observer.delete_topic("again")?;
        eventually("a new copy", present, copied)
    }

    fn skip_old_format(&self, topic: &str, release: &str) -> Result<()> {
        let Self {
            source,
            destination,
            ..
        } = self;
        let start = source.create_upgraded_topic(topic, release)?;

        eventually(&format!("the failure of {topic}"), "old-format", || {
            destination.failure(topic)
        })?;
        same(
            "the records before the recovery",
            &[],
            &destination.observer.records(topic)?,
        )?;
        destination.mirror(&format!("recover --topics {topic} --yes"))?;

        // librdkafka may get nothing from such a topic of Kafka 2.8, so the verification compares the content.
        let expected = Vec::from_iter(start..source.observer.watermarks(topic, 0)?.1);
        eventually("the records behind the old messages", expected, || {
            Ok(Vec::from_iter(
                destination
                    .observer
                    .records(topic)?
                    .iter()
                    .map(|record| record.offset),
            ))
        })?;

        let difference = self
            .verify()
            .err()
            .context("the verification overlooks the skipped messages")?
            .to_string();
        ensure!(
            difference.contains(&format!("{topic}-0: The offsets 0 to {} ", start - 1)),
            "{difference}"
        );

        source.delete_records(topic, start)
    }

    fn cut_over(&self, mut producers: Producers, mut read: Vec<Record>) -> Result<()> {
        let Self {
            source,
            destination,
            ..
        } = self;
        let early = destination.try_mirror("stop --quiet-time 1 --timeout 2")?;
        let state = &destination.describe("orders")?["topics"][0]["state"];
        ensure!(
            !early.status.success() && state == "mirroring",
            "a stop under load has led to {state}: {early:?}"
        );

        self.verify().context("before the cut-over")?;
        producers.advance()?;
        producers.load.end()?;
        destination.mirror("stop --quiet-time 1 --timeout 60")?;

        // The producers cannot tell what is committed. Kafka may skip the markers of a transaction that ends while it
        // shuts down, and that transaction then has the outcome of the next one.
        let committed = source
            .observer
            .read(ORDERS.name, |message| Claim::of(message))?;
        ensure!(
            committed.iter().any(|claim| claim.producer != "early"),
            "the source has no committed transaction"
        );

        compare_files(source, destination)?;
        same(
            "the compacted topic",
            &latest_prices(&source.observer)?,
            &latest_prices(&destination.observer)?,
        )?;

        let bootstrap = destination.cluster.nodes.bootstrap();
        let mut producers = Producers::start(&bootstrap, "dohle");
        producers.advance()?;

        let load = &mut producers.load;
        for claim in committed {
            load.journal.lock().ledger.acknowledge(&ORDERS, claim);
        }

        load.end()?;
        load.audit(&[ORDERS], PATIENCE)?;
        load.journal.lock().ledger.check_nothing_else(&ORDERS)?;

        // With its default settings, the consumer also gets aborted records.
        let all = Observer::of_uncommitted(&bootstrap)?.records("orders")?;
        read.extend(self.read_in_group(&bootstrap, all.len().saturating_sub(read.len()))?);
        read.sort_by_key(|record| record.partition);
        same("what the group has read in both clusters", &all, &read)
    }

    /// Has the only member of the group read at least this many records, commit, and leave.
    fn read_in_group(&self, bootstrap: &str, count: usize) -> Result<Vec<Record>> {
        let _permit = self.java.permits(1);

        let play = Play {
            scenario: "group-member",
            bootstrap,
            topic: "orders",
            group: GROUP,
            parameters: &[],
        };

        readers::finish(self.java.start(&play)?, count)
    }
}
