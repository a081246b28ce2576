//! An outside view of a broker, through a client that is not itself under test: creates topics, writes records, and
//! reads what is there.

use std::collections::BTreeMap;
use std::sync::mpsc;
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use rdkafka::admin::{
    AdminClient, AdminOptions, ConfigSource, NewTopic, ResourceSpecifier, TopicReplication,
};
use rdkafka::client::DefaultClientContext;
use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{BorrowedMessage, DeliveryResult, Headers, ToBytes};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer, ProducerContext};
use rdkafka::{ClientContext, Message, Offset, TopicPartitionList};
use tokio::runtime::Runtime;

use crate::events::{Payload, Record};
use crate::waiting::{PATIENCE, wait_for};

/// librdkafka requires a group even for consumers without one. Nothing is committed under this name.
const NO_GROUP: &str = "observer";

/// An observer of one broker.
pub struct Observer {
    client: ClientConfig,
    isolation: &'static str,
    runtime: Runtime,
    admin: AdminClient<DefaultClientContext>,
    consumer: BaseConsumer,
}

impl Observer {
    /// Creates an observer of the broker at `bootstrap`. Does not connect yet.
    ///
    /// # Errors
    /// The client rejects its configuration.
    pub fn new(bootstrap: &str) -> Result<Self> {
        Self::with_settings(&reaching(bootstrap))
    }

    /// Same as [`new`](Self::new), with the address and the login in `client`.
    ///
    /// # Errors
    /// Same as there.
    pub fn with_settings(client: &ClientConfig) -> Result<Self> {
        Self::with_isolation(client, "read_committed")
    }

    /// Same as [`new`](Self::new), but also sees the records of aborted and open transactions.
    ///
    /// # Errors
    /// Same as there.
    pub fn of_uncommitted(bootstrap: &str) -> Result<Self> {
        Self::with_isolation(&reaching(bootstrap), "read_uncommitted")
    }

    fn with_isolation(client: &ClientConfig, isolation: &'static str) -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .context("create the runtime")?;
        let admin = settings(client)
            .create()
            .context("create the administration client")?;

        let consumer = consumer(client, NO_GROUP, isolation)?;
        Ok(Self {
            client: client.clone(),
            isolation,
            runtime,
            admin,
            consumer,
        })
    }

    /// Creates a topic and waits until all its partitions have leaders. -1 partitions stands for the broker's default.
    ///
    /// # Errors
    /// The broker refuses the request, or does not answer in time.
    pub fn create_topic(
        &self,
        topic: &str,
        partitions: i32,
        configs: &[(&str, &str)],
    ) -> Result<()> {
        self.create_replicated_topic(topic, partitions, -1, configs)
    }

    /// Same as [`create_topic`](Self::create_topic), with this many replicas of each partition; -1 for the default of
    /// the brokers.
    ///
    /// # Errors
    /// Same as there.
    pub fn create_replicated_topic(
        &self,
        topic: &str,
        partitions: i32,
        replicas: i32,
        configs: &[(&str, &str)],
    ) -> Result<()> {
        let mut new_topic = NewTopic::new(topic, partitions, TopicReplication::Fixed(replicas));
        new_topic.config = configs.to_vec();

        let answers = self
            .runtime
            .block_on(self.admin.create_topics([&new_topic], &options()))?;
        for answer in answers {
            answer.map_err(|(name, error)| anyhow::anyhow!("create topic {name}: {error}"))?;
        }

        let end = Instant::now() + PATIENCE;
        loop {
            let leaders = self.leaders(topic)?;
            let as_many_as_wanted = usize::try_from(partitions)
                .map_or(!leaders.is_empty(), |wanted| leaders.len() == wanted);
            if as_many_as_wanted && leaders.iter().all(|leader| *leader >= 0) {
                return Ok(());
            }

            ensure!(Instant::now() < end, "{topic} has no leaders: {leaders:?}");
        }
    }

    /// Waits until a tiered topic can be created. A new cluster refuses that until all controllers have registered,
    /// which may happen after its brokers are ready.
    ///
    /// # Errors
    /// The cluster does not answer, or still refuses after [`PATIENCE`].
    pub fn await_tiering(&self) -> Result<()> {
        let topic = NewTopic::new("only-validated", 1, TopicReplication::Fixed(1))
            .set("remote.storage.enable", "true");
        wait_for("the cluster to accept tiered topics", PATIENCE, || {
            let answers = self.runtime.block_on(
                self.admin
                    .create_topics([&topic], &options().validate_only(true)),
            );
            answers.ok()?.pop()?.ok().map(drop)
        })
    }

    /// Deletes a topic.
    ///
    /// # Errors
    /// The broker refuses the request, or does not answer in time.
    pub fn delete_topic(&self, topic: &str) -> Result<()> {
        for answer in self
            .runtime
            .block_on(self.admin.delete_topics(&[topic], &options()))?
        {
            answer.map_err(|(name, error)| anyhow::anyhow!("delete topic {name}: {error}"))?;
        }

        Ok(())
    }

    /// The names and partition counts of all topics except internal ones.
    ///
    /// # Errors
    /// The broker does not answer in time.
    pub fn topics(&self) -> Result<BTreeMap<String, usize>> {
        let metadata = self
            .consumer
            .fetch_metadata(None, PATIENCE)
            .context("metadata")?;
        let topics = metadata
            .topics()
            .iter()
            .filter(|topic| !topic.name().starts_with("__"));

        Ok(topics
            .map(|topic| (topic.name().to_owned(), topic.partitions().len()))
            .collect())
    }

    /// The value of one of a topic's configurations.
    ///
    /// # Errors
    /// The broker does not answer in time, or the topic or configuration is unknown.
    pub fn topic_config(&self, topic: &str, name: &str) -> Result<String> {
        let resource = ResourceSpecifier::Topic(topic);
        let answers = self
            .runtime
            .block_on(self.admin.describe_configs([&resource], &options()))?;
        let answer = answers
            .into_iter()
            .next()
            .context("no answer")?
            .context("describe configurations")?;
        let entry = answer
            .get(name)
            .with_context(|| format!("no {name} in {:?}", answer.entries))?;

        entry
            .value
            .clone()
            .with_context(|| format!("{name} has no value"))
    }

    /// The configurations that were set for a topic.
    ///
    /// # Errors
    /// The broker does not answer in time, or the topic is unknown.
    pub fn topic_overrides(&self, topic: &str) -> Result<BTreeMap<String, String>> {
        let resource = ResourceSpecifier::Topic(topic);
        let answers = self
            .runtime
            .block_on(self.admin.describe_configs([&resource], &options()))?;
        let answer = answers
            .into_iter()
            .next()
            .context("no answer")?
            .context("describe configurations")?;
        let set = answer
            .entries
            .into_iter()
            .filter(|entry| entry.source == ConfigSource::DynamicTopic);

        Ok(set
            .map(|entry| (entry.name, entry.value.unwrap_or_default()))
            .collect())
    }

    /// Sends `records`, pairs of key and value, to one partition in order, and waits until all are acknowledged.
    /// `extra` are additional producer settings.
    ///
    /// # Errors
    /// One of them is not acknowledged.
    pub fn send(
        &self,
        topic: &str,
        partition: i32,
        records: impl IntoIterator<Item = (Option<String>, String)>,
        extra: &[(&str, &str)],
    ) -> Result<Vec<Record>> {
        let records: Vec<(Option<String>, String)> = records.into_iter().collect();
        let records = records.iter().map(|(key, value)| {
            let mut record = BaseRecord::<str, str>::to(topic)
                .partition(partition)
                .payload(value);
            record.key = key.as_deref();
            record
        });

        self.send_all(records, extra)
    }

    fn send_all<'a, K: ToBytes + ?Sized + 'a>(
        &self,
        records: impl Iterator<Item = BaseRecord<'a, K, str>>,
        extra: &[(&str, &str)],
    ) -> Result<Vec<Record>> {
        let (reports, answers) = mpsc::channel();
        let mut settings = settings(&self.client);
        settings
            .set("linger.ms", "5")
            .set("enable.idempotence", "true");

        for (name, value) in extra {
            settings.set(*name, *value);
        }

        let producer: BaseProducer<Reports> = settings
            .create_with_context(Reports(reports))
            .context("producer")?;
        let mut sent = 0;
        for record in records {
            producer
                .send(record)
                .map_err(|(error, _)| error)
                .context("send")?;
            sent += 1;

            if sent % 1000 == 0 {
                producer.poll(std::time::Duration::ZERO);
            }
        }

        producer
            .flush(PATIENCE)
            .context("waiting for acknowledgements")?;

        let mut acknowledged = Vec::with_capacity(sent);
        for answer in answers.try_iter() {
            acknowledged.push(answer.map_err(anyhow::Error::msg)?);
        }

        ensure!(
            acknowledged.len() == sent,
            "{} of {sent} records were reported",
            acknowledged.len()
        );

        acknowledged.sort();
        Ok(acknowledged)
    }

    /// Sends `VALUE-0`, `VALUE-1` and so on, without keys.
    ///
    /// # Errors
    /// Same as [`send`](Self::send).
    pub fn send_numbered(
        &self,
        topic: &str,
        partition: i32,
        value: &str,
        count: usize,
    ) -> Result<Vec<Record>> {
        self.send(
            topic,
            partition,
            (0..count).map(|number| (None, format!("{value}-{number}"))),
            &[],
        )
    }

    /// Sends one record for each of `times`, with that timestamp in milliseconds since 1970, without keys. The values
    /// are `VALUE-0`, `VALUE-1` and so on.
    ///
    /// # Errors
    /// Same as [`send`](Self::send).
    pub fn send_at(
        &self,
        topic: &str,
        partition: i32,
        value: &str,
        times: &[i64],
    ) -> Result<Vec<Record>> {
        let values: Vec<String> = (0..times.len())
            .map(|number| format!("{value}-{number}"))
            .collect();
        let records = values.iter().zip(times).map(|(value, time)| {
            BaseRecord::<(), str>::to(topic)
                .partition(partition)
                .payload(value.as_str())
                .timestamp(*time)
        });

        self.send_all(records, &[])
    }

    /// The first offset and the end offset (one past the last record) of a partition. Waits until it has a leader.
    ///
    /// # Errors
    /// The broker does not answer in time.
    pub fn watermarks(&self, topic: &str, partition: i32) -> Result<(i64, i64)> {
        let what = format!("offsets of {topic}-{partition}");
        let answer = wait_for(&what, PATIENCE, || {
            match self.consumer.fetch_watermarks(topic, partition, PATIENCE) {
                Err(error) if is_transient(&error) => {
                    // The client's metadata is stale: the topic may have gained partitions.
                    self.leaders(topic).err().map(Err)
                }
                answer => Some(answer.with_context(|| what.clone())),
            }
        });

        answer?
    }

    /// All records of a topic: those of partition 0 by offset, then those of partition 1, and so on.
    ///
    /// # Errors
    /// The topic does not exist, or its records do not arrive in time.
    pub fn records(&self, topic: &str) -> Result<Vec<Record>> {
        self.read(topic, |message| Ok(record(message)))
    }

    /// Same as [`records`](Self::records), with all fields of each record.
    ///
    /// # Errors
    /// Same as there, or a record contains invalid UTF-8.
    pub fn payloads(&self, topic: &str) -> Result<Vec<Payload>> {
        self.read(topic, payload)
    }

    /// Same as [`records`](Self::records), with each record converted by `convert`.
    ///
    /// # Errors
    /// Same as there, and those of `convert`.
    pub fn read<T>(
        &self,
        topic: &str,
        convert: impl Fn(&BorrowedMessage<'_>) -> Result<T>,
    ) -> Result<Vec<T>> {
        let mut settings = consumer_settings(&self.client, NO_GROUP, self.isolation);
        // Retention may delete the first records while they are being read.
        settings.set("auto.offset.reset", "earliest");

        // A partition may end with the marker of a transaction, which consumers do not receive.
        let consumer: BaseConsumer = settings
            .set("enable.partition.eof", "true")
            .create()
            .context("consumer")?;
        let mut missing = BTreeMap::new();
        let mut assignment = TopicPartitionList::new();
        for partition in 0..self.partitions(topic)? {
            let (first, end) = self.watermarks(topic, partition)?;
            if first < end {
                missing.insert(partition, end);
                assignment.add_partition_offset(topic, partition, Offset::Offset(first))?;
            }
        }

        consumer.assign(&assignment).context("assign")?;

        let mut records = Vec::new();
        let limit = Instant::now() + PATIENCE;
        while !missing.is_empty() {
            if Instant::now() > limit {
                bail!(
                    "reading {topic}: received {} records, still missing (partition, end offset): {missing:?}",
                    records.len()
                );
            }

            let Some(message) = consumer.poll(std::time::Duration::from_millis(100)) else {
                continue;
            };

            let message = match message {
                // The library connects again by itself.
                Err(error)
                    if error.rdkafka_error_code()
                        == Some(RDKafkaErrorCode::BrokerTransportFailure) =>
                {
                    continue;
                }
                Err(KafkaError::PartitionEOF(partition)) => {
                    missing.remove(&partition);
                    continue;
                }
                other => other.context("fetch")?,
            };

            let partition = message.partition();
            if missing
                .get(&partition)
                .is_some_and(|end| message.offset() + 1 >= *end)
            {
                missing.remove(&partition);
            }

            records.push((partition, convert(&message)?));
        }

        // The sort is stable: records of a partition stay in order.
        records.sort_by_key(|(partition, _)| *partition);
        Ok(records.into_iter().map(|(_, record)| record).collect())
    }

    /// Commits offsets (partition, offset, metadata) for a group that has no members.
    ///
    /// # Errors
    /// The broker refuses the commit.
    pub fn commit(&self, group: &str, topic: &str, offsets: &[(i32, i64, &str)]) -> Result<()> {
        let consumer = consumer(&self.client, group, self.isolation)?;
        let mut list = TopicPartitionList::new();
        for (partition, offset, metadata) in offsets {
            let mut entry = list.add_partition(topic, *partition);
            entry.set_offset(Offset::Offset(*offset))?;
            entry.set_metadata(*metadata);
        }

        let what = format!("commit for {group}");
        // librdkafka gives up after two retries. As in Kafka, a broker names itself as coordinator before it has opened
        // the logs.
        wait_for(&what, PATIENCE, || {
            match consumer.commit(&list, rdkafka::consumer::CommitMode::Sync) {
                Err(error) if is_transient(&error) => None,
                answer => Some(answer.with_context(|| what.clone())),
            }
        })?
    }

    /// A group's committed offsets for a topic: partition to offset and metadata.
    ///
    /// # Errors
    /// The broker does not answer in time.
    pub fn committed(&self, group: &str, topic: &str) -> Result<BTreeMap<i32, (i64, String)>> {
        let consumer = consumer(&self.client, group, self.isolation)?;
        let mut list = TopicPartitionList::new();
        for partition in 0..self.partitions(topic)? {
            list.add_partition(topic, partition);
        }

        let what = format!("offsets of {group}");
        // librdkafka gives up after two retries, and a Kafka that has just started needs longer to load its groups.
        let list = wait_for(&what, PATIENCE, || {
            match consumer.committed_offsets(list.clone(), PATIENCE) {
                Err(error) if is_transient(&error) => None,
                answer => Some(answer.with_context(|| what.clone())),
            }
        })??;

        let offsets = list.elements();
        let known = offsets.iter().filter_map(|entry| match entry.offset() {
            Offset::Offset(offset) => {
                Some((entry.partition(), (offset, entry.metadata().to_owned())))
            }
            _ => None,
        });

        Ok(known.collect())
    }

    /// The number of brokers.
    ///
    /// # Errors
    /// The broker does not answer in time.
    pub fn brokers(&self) -> Result<usize> {
        Ok(self
            .consumer
            .fetch_metadata(None, PATIENCE)
            .context("metadata")?
            .brokers()
            .len())
    }

    /// All groups with their states.
    ///
    /// # Errors
    /// The broker does not answer in time.
    pub fn groups(&self) -> Result<BTreeMap<String, String>> {
        let groups = self
            .consumer
            .fetch_group_list(None, PATIENCE)
            .context("groups")?;

        Ok(groups
            .groups()
            .iter()
            .map(|group| (group.name().to_owned(), group.state().to_owned()))
            .collect())
    }

    /// The number of partitions of a topic. Waits until each has a leader.
    fn partitions(&self, topic: &str) -> Result<i32> {
        let what = format!("leaders of all partitions of {topic}");
        wait_for(&what, PATIENCE, || match self.leaders(topic) {
            Ok(leaders) if leaders.is_empty() || leaders.contains(&-1) => None,
            Ok(leaders) => Some(i32::try_from(leaders.len()).context(what.clone())),
            Err(error) => Some(Err(error)),
        })?
    }

    /// The leader of each partition, -1 if there is none.
    ///
    /// # Errors
    /// The broker does not answer in time.
    pub fn leaders(&self, topic: &str) -> Result<Vec<i32>> {
        let metadata = self
            .consumer
            .fetch_metadata(Some(topic), PATIENCE)
            .context("metadata")?;
        let topic = metadata
            .topics()
            .first()
            .with_context(|| format!("no answer about {topic}"))?;

        Ok(topic
            .partitions()
            .iter()
            .map(|partition| partition.leader())
            .collect())
    }
}

/// Whether the error is transient, as after the start of a broker or a change of a topic.
fn is_transient(error: &KafkaError) -> bool {
    use RDKafkaErrorCode as Code;

    let of_partitions = [
        Code::LeaderNotAvailable,
        Code::NotLeaderForPartition,
        Code::UnknownPartition,
        Code::UnknownTopicOrPartition,
    ];

    let of_groups = [
        Code::NotCoordinator,
        Code::CoordinatorNotAvailable,
        Code::CoordinatorLoadInProgress,
    ];

    error
        .rdkafka_error_code()
        .is_some_and(|code| of_partitions.contains(&code) || of_groups.contains(&code))
}

/// Converts a record received from librdkafka.
#[must_use]
pub fn record(message: &impl Message) -> Record {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    Record {
        partition: message.partition(),
        offset: message.offset(),
        key: message.key().map(text),
        value: message.payload().map(text).unwrap_or_default(),
    }
}

/// Converts a record received from librdkafka, with all its fields.
///
/// # Errors
/// It contains invalid UTF-8.
pub fn payload(message: &BorrowedMessage<'_>) -> Result<Payload> {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).context("record is not UTF-8");
    let headers = message.headers().into_iter().flat_map(Headers::iter);
    let headers =
        headers.map(|header| Ok((header.key.to_owned(), header.value.map(text).transpose()?)));

    Ok(Payload {
        partition: message.partition(),
        offset: message.offset(),
        key: message.key().map(text).transpose()?,
        value: message.payload().map(text).transpose()?,
        headers: headers.collect::<Result<_>>()?,
    })
}

/// Forwards the delivery result of each record.
struct Reports(mpsc::Sender<Result<Record, String>>);

impl ClientContext for Reports {
    // Some tests kill the broker on purpose, so errors are not logged.
    fn error(&self, _: KafkaError, _: &str) {}
    fn log(&self, _: rdkafka::config::RDKafkaLogLevel, _: &str, _: &str) {}
}

impl ProducerContext for Reports {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        let report = match result {
            Ok(message) => Ok(record(message)),
            Err((error, message)) => Err(format!("{}: {error}", record(message).value)),
        };
        // The receiver may be gone.
        let _ = self.0.send(report);
    }
}

/// The settings of a client that reaches these brokers, and has the library's defaults otherwise.
#[must_use]
pub fn reaching(bootstrap: &str) -> ClientConfig {
    let mut settings = ClientConfig::new();
    settings.set("bootstrap.servers", bootstrap);
    settings
}

fn settings(client: &ClientConfig) -> ClientConfig {
    let mut settings = client.clone();
    settings
        .set("reconnect.backoff.ms", "10")
        .set("reconnect.backoff.max.ms", "200")
        .set("retry.backoff.ms", "20");

    settings
}

fn consumer(client: &ClientConfig, group: &str, isolation: &str) -> Result<BaseConsumer> {
    consumer_settings(client, group, isolation)
        .create()
        .context("consumer")
}

fn consumer_settings(client: &ClientConfig, group: &str, isolation: &str) -> ClientConfig {
    let mut settings = settings(client);
    settings.set("isolation.level", isolation);
    settings
        .set("group.id", group)
        .set("enable.auto.commit", "false")
        .set("fetch.wait.max.ms", "50");

    settings
}

fn options() -> AdminOptions {
    AdminOptions::new()
        .request_timeout(Some(PATIENCE))
        .operation_timeout(Some(PATIENCE))
}
