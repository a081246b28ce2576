//! Runs instances of `clients/java/streams/WordCount.java`, sends them sentences, and checks every count that they
//! commit.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use dohle_integration_tests::checkout::package_folder;
use dohle_integration_tests::java::{classes, jars, java};
use dohle_integration_tests::nodes::temporary_folder;
use dohle_integration_tests::observer::{Observer, record};
use dohle_integration_tests::process::Running;
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use tempfile::TempDir;

use crate::tool_cluster::call;

const VERSION: &str = "4.4.0";
/// The `application.id`.
pub(crate) const GROUP: &str = "word-count";
const INPUT: &str = "sentences";
const OUTPUT: &str = "counts";
const PARTITIONS: i32 = 2;
/// The number of different words. They reach all partitions.
const WORDS: usize = 23;

/// How often each word occurs.
type Counts = BTreeMap<String, u64>;

/// The application with its input and its output. Its instances are killed when this is dropped.
pub(crate) struct WordCount {
    bootstrap: String,
    class_path: [PathBuf; 2],
    instances: BTreeMap<&'static str, Running>,
    state: TempDir,
    producer: BaseProducer,
    consumer: BaseConsumer,
    sentence_count: usize,
    sent: Counts,
    counted: Counts,
}

impl WordCount {
    /// Builds the application and creates its topics, with the default number of replicas.
    pub(crate) fn new(bootstrap: &str) -> Result<Self> {
        let pom = package_folder().join("failover/streams/pom.xml");
        let jars = jars(
            &format!("kafka-streams-{VERSION}"),
            &pom,
            &[format!("kafka.version={VERSION}")],
        )?;
        let classes = classes(
            "word-count",
            &[package_folder().join("clients/java/streams")],
            &jars,
        )?;

        let observer = Observer::new(bootstrap)?;
        [INPUT, OUTPUT]
            .into_iter()
            .try_for_each(|topic| observer.create_topic(topic, PARTITIONS, &[]))?;

        let (producer, consumer) = connect(bootstrap)?;
        Ok(Self {
            bootstrap: bootstrap.to_owned(),
            class_path: [classes, jars.join("*")],
            instances: BTreeMap::new(),
            state: temporary_folder()?,
            producer,
            consumer,
            sentence_count: 0,
            sent: Counts::new(),
            counted: Counts::new(),
        })
    }

    /// Waits until the broker has all sentences.
    pub(crate) fn flush(&self) -> Result<()> {
        self.producer.flush(PATIENCE).context("flush the sentences")
    }

    /// Replaces the clients that send the sentences and read the counts. All counts are then checked again.
    pub(crate) fn reconnect(&mut self) -> Result<()> {
        (self.producer, self.consumer) = connect(&self.bootstrap)?;
        self.counted.clear();
        Ok(())
    }

    /// Starts an instance, with the state that an earlier one of this name has left.
    pub(crate) fn start(&mut self, name: &'static str) -> Result<()> {
        let mut command = java(&self.class_path);
        // RocksDB unpacks its library there, and a killed instance does not remove it.
        command.arg(format!("-Djava.io.tmpdir={}", self.state.path().display()));
        command
            .args(["WordCount", &self.bootstrap, GROUP, INPUT, OUTPUT, name])
            .arg(self.state.path().join(name));
        self.instances.insert(name, Running::start(name, command)?);

        Ok(())
    }

    /// Ends an instance with SIGKILL.
    pub(crate) fn kill(&mut self, name: &str) {
        self.instances.remove(name);
    }

    /// The lines of `kafka-streams-groups --describe` with further `options`, without the heading.
    pub(crate) fn describe(&self, options: &str) -> Result<Vec<String>> {
        let line = format!(
            "kafka-streams-groups --bootstrap-server {} --describe --group {GROUP}",
            self.bootstrap
        );

        Ok(call(&format!("{line} {options}"))?
            .into_iter()
            .skip(1)
            .collect())
    }

    /// Waits until the group is stable with just the running instances, each of which has active tasks, and standby
    /// tasks unless it is alone.
    pub(crate) fn settle(&mut self) -> Result<()> {
        let count = self.instances.len();
        let has_tasks =
            |line: &String| line.contains("ACTIVE: ") && line.contains("STANDBY: ") == (count > 1);
        self.run_until("a stable group", |application| {
            // The counts must not stand still while the tools run.
            application.send_sentence()?;

            let is_stable = application
                .describe("--state")
                .is_ok_and(|lines| lines.concat().contains(" Stable "));
            let is_complete =
                |members: Vec<String>| members.len() == count && members.iter().all(has_tasks);
            Ok(is_stable && application.describe("--members").is_ok_and(is_complete))
        })
    }

    /// Keeps sending until a further occurrence of every word is counted. It returns with records on their way through
    /// the application.
    pub(crate) fn advance(&mut self) -> Result<()> {
        (0..WORDS).try_for_each(|_| self.send_sentence())?;

        let goal = self.sent.clone();
        self.run_until("further counts", |application| {
            application.send_sentence()?;
            Ok(goal
                .iter()
                .all(|(word, count)| application.counted.get(word) >= Some(count)))
        })
    }

    /// Waits until all words are counted, ends the instances in an orderly way, and checks that they have committed
    /// nothing more.
    pub(crate) fn finish(&mut self) -> Result<()> {
        self.run_until("the last counts", |application| {
            Ok(application.counted == application.sent)
        })?;
        self.instances.values_mut().for_each(Running::close_input);
        std::mem::take(&mut self.instances)
            .into_values()
            .try_for_each(|it| it.succeed(PATIENCE).map(drop))?;

        let committed = u64::try_from(Observer::new(&self.bootstrap)?.records(OUTPUT)?.len())?;
        let sent: u64 = self.sent.values().sum();
        ensure!(committed == sent, "{committed} counts for {sent} words");

        Ok(())
    }

    fn send_sentence(&mut self) -> Result<()> {
        let number = self.sentence_count;
        let words = [number, number * number, number / 3].map(|it| format!("word-{}", it % WORDS));
        let sentence = words.join(" ");
        let partition = i32::try_from(number)? % PARTITIONS;
        let message = BaseRecord::<str, str>::to(INPUT)
            .partition(partition)
            .payload(&sentence);
        self.producer.send(message).map_err(|(error, _)| error)?;
        self.producer.poll(Duration::ZERO);

        words
            .into_iter()
            .for_each(|word| *self.sent.entry(word).or_default() += 1);
        self.sentence_count += 1;

        Ok(())
    }

    /// Each count of a word must be the one before it plus one.
    fn read_counts(&mut self) -> Result<()> {
        while let Some(polled) = self.consumer.poll(Duration::ZERO) {
            // The library reports each broker that has died, and goes on by itself.
            let Ok(message) = polled else { continue };
            let found = record(&message);
            let count = self
                .counted
                .entry(found.key.clone().context("a count without a word")?)
                .or_default();
            *count += 1;

            ensure!(
                found.value == count.to_string(),
                "expected the count {count}: {found:?}"
            );
        }

        Ok(())
    }

    fn run_until(
        &mut self,
        what: &str,
        mut is_done: impl FnMut(&mut Self) -> Result<bool>,
    ) -> Result<()> {
        let mut step = || {
            self.read_counts()?;
            for (name, instance) in &mut self.instances {
                ensure!(instance.is_running(), "the instance {name} has failed");
            }

            is_done(self)
        };

        let waited = wait_for(what, PATIENCE, || {
            step().map(|is_done| is_done.then_some(())).transpose()
        });
        waited.and_then(|result| result).map_err(|error| {
            let logs: Vec<_> = self
                .instances
                .iter()
                .map(|(name, it)| format!("{name}: {}", it.last_words()))
                .collect();

            let sent = self.sent.values().sum::<u64>();
            let counted = self.counted.values().sum::<u64>();
            let members = self.describe("--members --verbose");
            anyhow!(
                "{}\n{members:#?}\n{counted} of {sent} words are counted\n{error:#}",
                logs.join("\n")
            )
        })
    }
}

/// A producer, and a consumer at the start of the output.
fn connect(bootstrap: &str) -> Result<(BaseProducer, BaseConsumer)> {
    let mut settings = ClientConfig::new();
    settings
        .set("bootstrap.servers", bootstrap)
        .set("reconnect.backoff.max.ms", "200");

    let consumer: BaseConsumer = settings
        .clone()
        .set("isolation.level", "read_committed")
        .set("group.id", "checker")
        .set("enable.auto.commit", "false")
        .create()?;

    let mut partitions = TopicPartitionList::new();
    (0..PARTITIONS)
        .try_for_each(|index| partitions.add_partition_offset(OUTPUT, index, Offset::Offset(0)))?;
    consumer.assign(&partitions)?;

    Ok((
        settings.set("enable.idempotence", "true").create()?,
        consumer,
    ))
}
