//! The load from librdkafka: a producer and a consumer in this process, with default settings.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use rdkafka::config::{ClientConfig, RDKafkaLogLevel};
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::DeliveryResult;
use rdkafka::producer::{BaseRecord, Producer, ProducerContext, ThreadedProducer};
use rdkafka::{ClientContext, Message};

use crate::journal::{Journal, Library, Placed, Role};
use crate::load::Target;
use crate::moment::Moment;

const LIBRARY: Library = Library::Librdkafka;

/// How long each poll and each check for a new command waits.
const POLL: Duration = Duration::from_millis(50);

#[derive(Default)]
struct Told {
    to_rest: AtomicBool,
    to_end: AtomicBool,
}

/// The clients. They end when this is dropped.
pub(crate) struct Librdkafka {
    told: Arc<Told>,
    threads: Vec<JoinHandle<()>>,
}

impl Librdkafka {
    /// Starts both clients.
    ///
    /// # Errors
    /// The library refuses their settings.
    pub(crate) fn start(target: &Target, journal: &Arc<Journal>) -> Result<Self> {
        let told = Arc::new(Told::default());
        let mut settings = ClientConfig::new();
        settings
            .set("bootstrap.servers", &target.bootstrap)
            .set("enable.idempotence", "true");

        let context = Reporting(Arc::clone(journal));
        let producer: ThreadedProducer<Reporting> =
            settings.create_with_context(context).context("producer")?;
        let mut settings = ClientConfig::new();
        settings
            .set("bootstrap.servers", &target.bootstrap)
            .set("group.id", target.group(LIBRARY));

        // The topic has records before the group has members.
        settings.set("auto.offset.reset", "earliest");

        let context = Reporting(Arc::clone(journal));
        let consumer: BaseConsumer<Reporting> =
            settings.create_with_context(context).context("consumer")?;
        consumer.subscribe(&[&target.topic]).context("subscribe")?;

        let producing = {
            let told = Arc::clone(&told);
            let journal = Arc::clone(journal);
            let target = target.clone();
            std::thread::spawn(move || produce(&producer, &target, &told, &journal))
        };

        let consuming = {
            let told = Arc::clone(&told);
            let journal = Arc::clone(journal);
            std::thread::spawn(move || consume(&consumer, &told, &journal))
        };

        Ok(Self {
            told,
            threads: vec![producing, consuming],
        })
    }

    /// Tells the producer to stop or to continue.
    pub(crate) fn rest(&self, rest: bool) {
        self.told.to_rest.store(rest, Ordering::Relaxed);
    }
}

impl Drop for Librdkafka {
    fn drop(&mut self) {
        self.told.to_end.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

fn produce(
    producer: &ThreadedProducer<Reporting>,
    target: &Target,
    told: &Told,
    journal: &Journal,
) {
    let mut next = Instant::now();
    let partitions = u64::from(target.partitions);
    let is_resting =
        || told.to_rest.load(Ordering::Relaxed) && !told.to_end.load(Ordering::Relaxed);
    for sent in 0.. {
        if is_resting() {
            // Fails while records are unanswered.
            while is_resting() && producer.flush(POLL).is_err() {}
            journal.resting(LIBRARY);

            while is_resting() {
                std::thread::sleep(POLL);
            }

            next = Instant::now();
        }

        if told.to_end.load(Ordering::Relaxed) {
            return;
        }

        let value = format!(
            "{} {} {}",
            LIBRARY.name(),
            sent / partitions,
            Moment::now().0
        );

        let partition = i32::try_from(sent % partitions).unwrap_or_default();
        let record = BaseRecord::<(), str>::to(&target.topic)
            .partition(partition)
            .payload(&value);
        if let Err((error, _)) = producer.send(record) {
            journal.failed(LIBRARY, &format!("producer: {error}"));
        }

        next += target.interval();
        std::thread::sleep(next.saturating_duration_since(Instant::now()));
    }
}

fn consume(consumer: &BaseConsumer<Reporting>, told: &Told, journal: &Journal) {
    while !told.to_end.load(Ordering::Relaxed) {
        match consumer.poll(POLL) {
            None => {}
            Some(Ok(message)) => {
                let at = Moment::now();
                match placed(&message) {
                    Ok(record) => journal.passed(LIBRARY, Role::Consumer, record, at),
                    Err(error) => journal.failed(LIBRARY, &format!("consumer: {error}")),
                }
            }
            Some(Err(error)) if is_notice(&error) => {}
            Some(Err(error)) => journal.failed(LIBRARY, &format!("consumer: {error}")),
        }
    }
}

/// The record that a client of this library reports.
///
/// # Errors
/// It is not a record of a load.
pub(crate) fn placed(message: &impl Message) -> Result<Placed> {
    let value = String::from_utf8_lossy(message.payload().unwrap_or_default());
    Placed::parse(message.partition(), message.offset(), &value)
}

/// Whether the library only informs about a lost connection, which it establishes again by itself.
fn is_notice(error: &KafkaError) -> bool {
    use RDKafkaErrorCode::{AllBrokersDown, BrokerTransportFailure};
    error
        .rdkafka_error_code()
        .is_some_and(|code| [AllBrokersDown, BrokerTransportFailure].contains(&code))
}

/// Passes the results of sends to the journal.
struct Reporting(Arc<Journal>);

impl ClientContext for Reporting {
    // Brokers are killed on purpose. Errors that matter are also returned by sends and polls.
    fn error(&self, _: KafkaError, _: &str) {}
    fn log(&self, _: RDKafkaLogLevel, _: &str, _: &str) {}
}

impl ConsumerContext for Reporting {}

impl ProducerContext for Reporting {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        let at = Moment::now();

        match result {
            Ok(message) => match placed(message) {
                Ok(record) => self.0.passed(LIBRARY, Role::Producer, record, at),
                Err(error) => self.0.failed(LIBRARY, &format!("producer: {error}")),
            },
            Err((error, _)) => self.0.failed(LIBRARY, &format!("producer: {error}")),
        }
    }
}
