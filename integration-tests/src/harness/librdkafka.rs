//! The clients of a load that run in this process: producers, members of groups, and watchers of committed offsets.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext, Rebalance};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::message::{BorrowedMessage, DeliveryResult};
use rdkafka::producer::{BaseRecord, Producer, ProducerContext, ThreadedProducer};
use rdkafka::{ClientContext, Message, Offset, TopicPartitionList};

use super::compacted;
use super::groups::Delivery;
use super::journal::Journal;
use super::load::Load;
use super::record::{Claim, Moment, value};
use super::topic::Topic;
use crate::waiting::PATIENCE;

/// How long each poll and each check for a new command waits.
const POLL: Duration = Duration::from_millis(50);
/// How long a query for committed offsets may take. It is repeated later.
const FETCH_MAX: Duration = Duration::from_secs(1);
const BETWEEN_FETCHES: Duration = Duration::from_millis(200);

/// An idempotent producer, which sends a record to each partition of its topics in turn.
pub struct Writer {
    /// The name in its values.
    pub name: &'static str,
    /// The topics that it writes.
    pub topics: Vec<Topic>,
    /// Each partition gets a record in this time.
    pub interval: Duration,
    /// The least size of a value in bytes.
    pub value_bytes: usize,
}

/// The only member of a group, which reads its topics from their starts.
pub struct Reader {
    /// The name of the group.
    pub group: &'static str,
    /// The topics that it reads.
    pub topics: Vec<Topic>,
    /// What it may receive.
    pub delivery: Delivery,
    /// The errors with which the library only informs about a connection, and which are no failure.
    pub notices: &'static [RDKafkaErrorCode],
}

impl Load {
    /// Starts a producer with `more` settings than the other clients.
    pub fn produce(&mut self, writer: Writer, more: &[(&str, &str)]) {
        self.producer_count += 1;
        self.spawn(writer.name, more, move |settings, journal| {
            let producer = settings
                .set("enable.idempotence", "true")
                .create_with_context(Reporter::new(journal, &writer.topics))?;
            writer.run(&producer, journal)
        });
    }

    /// Starts a consumer with `more` settings than the other clients.
    pub fn consume(&mut self, reader: Reader, more: &[(&str, &str)]) {
        for topic in &reader.topics {
            self.journal
                .lock()
                .ledger
                .group(reader.group, topic)
                .delivery = reader.delivery;
        }

        self.spawn(reader.group, more, move |settings, journal| {
            let consumer = settings
                .set("group.id", reader.group)
                .set("auto.offset.reset", "earliest")
                .create_with_context(Reporter::new(journal, &reader.topics))?;
            reader.run(&consumer, journal)
        });
    }

    /// Keeps fetching the committed offsets of a group, which must never go back.
    pub fn watch_commits(&mut self, group: &'static str, topic: Topic) {
        self.journal.lock().fetch_counts.insert(group, 0);

        let more = [("group.id", group), ("reconnect.backoff.max.ms", "200")];
        self.spawn(group, &more, move |settings, journal| {
            let consumer: BaseConsumer<Quiet> = settings.create_with_context(Quiet)?;
            while !journal.is_over() {
                if let Some(offsets) = committed(&consumer, &topic) {
                    let mut reports = journal.lock();
                    for (partition, offset) in offsets {
                        reports
                            .ledger
                            .group(group, &topic)
                            .fetch(partition, offset)?;
                    }

                    *reports.fetch_counts.entry(group).or_default() += 1;
                }

                std::thread::sleep(BETWEEN_FETCHES);
            }

            Ok(())
        });
    }

    /// Waits until the offsets of all watched groups were fetched again.
    ///
    /// # Errors
    /// Something is violated, or the offsets of a group are not available within `limit`.
    pub fn check_commits(&mut self, limit: Duration) -> Result<()> {
        let before = self.journal.lock().fetch_counts.clone();
        self.wait_until("the committed offsets of all groups", limit, |reports| {
            // The answer to a query that is already under way may be older than this call.
            let mut counts = reports.fetch_counts.iter();
            let (group, _) = counts.find(|(group, count)| **count < before[*group] + 2)?;
            Some(format!("those of {group} are not available"))
        })
    }
}

impl Writer {
    fn run(&self, producer: &ThreadedProducer<Reporter>, journal: &Journal) -> Result<()> {
        let partitions: Vec<(&Topic, i32)> = self
            .topics
            .iter()
            .flat_map(|topic| (0..topic.partitions).map(move |partition| (topic, partition)))
            .collect();
        let between_records = self.interval / u32::try_from(partitions.len())?;

        let mut next = Instant::now();
        for number in 0.. {
            for (topic, partition) in &partitions {
                if journal.is_resting() {
                    rest(producer, journal);
                    next = Instant::now();
                }

                if journal.is_over() {
                    return Ok(());
                }

                let value = value(number, self.name, self.value_bytes);
                let mut record = BaseRecord::to(topic.name)
                    .partition(*partition)
                    .payload(&value);

                let (key, kept) = compacted::entry(number);
                let key = key.to_string();
                if topic.is_compacted() {
                    journal.lock().sent_to_compacted = number + 1;
                    record.key = Some(&key);
                    record.payload = kept.and(record.payload);
                }

                producer.send(record).map_err(|(error, _)| error)?;

                next += between_records;
                std::thread::sleep(next.saturating_duration_since(Instant::now()));
            }
        }

        Ok(())
    }
}

fn rest(producer: &ThreadedProducer<Reporter>, journal: &Journal) {
    // A flush fails while records are unanswered.
    while journal.is_resting() && producer.flush(POLL).is_err() {}
    journal.lock().resting_count += 1;

    while journal.is_resting() {
        std::thread::sleep(POLL);
    }
}

impl Reader {
    fn run(&self, consumer: &BaseConsumer<Reporter>, journal: &Journal) -> Result<()> {
        let names: Vec<&str> = self.topics.iter().map(|topic| topic.name).collect();
        consumer.subscribe(&names)?;

        while !journal.is_over() {
            if let Some(message) = poll(consumer, self.notices)? {
                let at = Moment::now();
                let topic = topic_of(&message, &self.topics)?;
                let claim = Claim::of(&message)?;
                journal.lock().received(self.group, topic, claim, at)?;
            }
        }

        Ok(())
    }
}

/// The next record, if one arrives soon.
///
/// # Errors
/// The library reports an error that is not among the `notices`.
pub fn poll<'a, C: ConsumerContext>(
    consumer: &'a BaseConsumer<C>,
    notices: &[RDKafkaErrorCode],
) -> KafkaResult<Option<BorrowedMessage<'a>>> {
    let is_notice = |error: &KafkaError| {
        let code = error.rdkafka_error_code();
        code.is_some_and(|code| notices.contains(&code))
    };

    match consumer.poll(POLL).transpose() {
        Err(error) if is_notice(&error) => Ok(None),
        polled => polled,
    }
}

fn topic_of<'a>(message: &impl Message, topics: &'a [Topic]) -> Result<&'a Topic> {
    let topic = topics.iter().find(|topic| topic.name == message.topic());
    topic.with_context(|| format!("unknown topic {}", message.topic()))
}

/// The committed offset of each partition, zero if there is none. `None` if there is no complete answer.
fn committed(consumer: &BaseConsumer<Quiet>, topic: &Topic) -> Option<Vec<(i32, i64)>> {
    let mut list = TopicPartitionList::new();
    list.add_partition_range(topic.name, 0, topic.partitions - 1);

    let answer = consumer.committed_offsets(list, FETCH_MAX).ok()?;
    let offsets = answer.elements().into_iter().map(|entry| {
        entry.error().ok()?;

        match entry.offset() {
            Offset::Offset(offset) => Some((entry.partition(), offset)),
            _ => Some((entry.partition(), 0)),
        }
    });

    offsets.collect()
}

/// Does `work` in a transaction, which is committed if it `is_wanted` and aborted otherwise. Returns whether it is
/// committed.
///
/// # Errors
/// The library reports an error that does not ask for an abort.
pub fn transact(
    producer: &ThreadedProducer<Quiet>,
    is_wanted: bool,
    work: impl FnOnce() -> KafkaResult<()>,
) -> KafkaResult<bool> {
    producer.begin_transaction()?;

    let ended = work().and_then(|()| {
        if is_wanted {
            retried(|| producer.commit_transaction(PATIENCE))
        } else {
            // An abort would drop the records that have not left yet.
            producer.flush(PATIENCE)
        }
    });

    match ended {
        Ok(()) if is_wanted => return Ok(true),
        Ok(()) => {}
        Err(KafkaError::Transaction(error)) if error.txn_requires_abort() => {}
        Err(error) => return Err(error),
    }

    retried(|| producer.abort_transaction(PATIENCE))?;
    Ok(false)
}

/// Repeats a call of a transactional producer if the library asks for that.
///
/// # Errors
/// The call fails otherwise, or keeps failing for two minutes.
pub fn retried(call: impl Fn() -> KafkaResult<()>) -> KafkaResult<()> {
    let begun = Instant::now();
    loop {
        match call() {
            Err(KafkaError::Transaction(error))
                if error.is_retriable() && begun.elapsed() < 2 * PATIENCE => {}
            result => return result,
        }
    }
}

/// The context of a client that logs only what its setting `debug` asks for. Brokers are stopped on purpose, and calls
/// return the errors that matter.
pub struct Quiet;

impl ClientContext for Quiet {
    fn error(&self, _: KafkaError, _: &str) {}

    #[expect(
        clippy::print_stderr,
        reason = "the person who runs the test has asked for it"
    )]
    fn log(&self, level: RDKafkaLogLevel, _: &str, line: &str) {
        if matches!(level, RDKafkaLogLevel::Debug) {
            let seconds = Moment::now().since(Moment(0)).as_secs_f64();
            eprintln!("{seconds:.3} {line}");
        }
    }
}

impl ConsumerContext for Quiet {}

impl ProducerContext for Quiet {
    type DeliveryOpaque = ();

    fn delivery(&self, _: &DeliveryResult<'_>, (): ()) {}
}

/// The context of a client that writes its acknowledgements and rebalances into the journal, and logs nothing.
struct Reporter {
    journal: Journal,
    topics: Vec<Topic>,
}

impl Reporter {
    fn new(journal: &Journal, topics: &[Topic]) -> Self {
        Self {
            journal: journal.clone(),
            topics: topics.to_vec(),
        }
    }

    fn acknowledge(&self, message: &BorrowedMessage<'_>) -> Result<()> {
        let at = Moment::now();

        // A tombstone has no number. The model of its topic misses it if it is lost.
        if message.payload().is_some() {
            let topic = topic_of(message, &self.topics)?;
            let claim = Claim::of(message)?;
            self.journal.lock().acknowledged(topic, claim, at);
        }

        Ok(())
    }
}

impl ClientContext for Reporter {
    fn error(&self, _: KafkaError, _: &str) {}
    fn log(&self, _: RDKafkaLogLevel, _: &str, _: &str) {}
}

impl ConsumerContext for Reporter {
    fn pre_rebalance(&self, _: &BaseConsumer<Self>, rebalance: &Rebalance<'_>) {
        let mut reports = self.journal.lock();
        if matches!(rebalance, Rebalance::Revoke(_)) && !reports.is_over {
            reports.revocation_count += 1;
        }
    }
}

impl ProducerContext for Reporter {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        let outcome = match result {
            Ok(message) => self.acknowledge(message),
            Err((error, message)) => Err(anyhow!("a record of {}: {error}", message.topic())),
        };
        self.journal.note("the producer of librdkafka", outcome);
    }
}
