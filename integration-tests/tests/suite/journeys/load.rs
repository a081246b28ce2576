//! The clients that run throughout a journey, from librdkafka: an idempotent producer, transactional
//! [copiers](super::copier), a consumer group that reads the records and their copies, and an administrator who keeps
//! changing a setting.

use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use rdkafka::admin::{AdminClient, AdminOptions, AlterConfig, ResourceSpecifier};
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext, Rebalance};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{BorrowedMessage, DeliveryResult};
use rdkafka::producer::{BaseRecord, ProducerContext, ThreadedProducer};
use rdkafka::{ClientConfig, ClientContext, Message};

use super::ask;
use super::copier::{self, COPIERS};
use super::ledger::{Entry, Ledger, PARTITIONS, Pauses, counts};
use super::security::Entrance;

/// The time between two records.
const RECORD_INTERVAL: Duration = Duration::from_millis(50);
/// The time between two changes of the setting, and so the least pause of the metadata that can be measured.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// After this time, the administrator gives up on a broker and tries again.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
pub(super) const POLL: Duration = Duration::from_millis(100);
/// Requests end in time after a broker's failure, and a record outlasts any step.
const PRODUCER_SETTINGS: [(&str, &str); 2] = [
    ("enable.idempotence", "true"),
    ("message.timeout.ms", "240000"),
];

pub(super) type Shared = Arc<Mutex<Ledger>>;

/// The clients. They end when this is dropped.
pub(super) struct Load {
    ledger: Shared,
    entrance: Entrance,
    threads: Vec<JoinHandle<()>>,
}

impl Load {
    /// Creates the topics and starts the clients. `protocol` is the `group.protocol` of the consumer group.
    pub(super) fn start(entrance: &Entrance, protocol: &'static str) -> Result<Self> {
        for (topic, partitions) in [("orders", PARTITIONS), ("copies", PARTITIONS), ("probe", 1)] {
            entrance.call(&format!(
                "kafka-topics --create --topic {topic} --partitions {partitions}"
            ))?;
        }

        entrance.admit_load()?;

        // The consumer may leave out a topic that its broker does not know yet.
        for broker in entrance.single_brokers() {
            ask("the last topic on each broker", || {
                broker.call("kafka-topics --describe --topic probe")
            })?;
        }

        // This keeps the brokers too busy to answer a new consumer in time, so it comes first.
        super::history::commit_former_offsets(entrance)?;

        let mut load = Self {
            ledger: Shared::default(),
            entrance: entrance.clone(),
            threads: Vec::new(),
        };
        load.spawn("producer", produce);

        load.spawn("consumer", move |settings, ledger| {
            consume(settings.set("group.protocol", protocol), ledger)
        });
        load.spawn("administrator", probe);
        (0..COPIERS).for_each(|index| {
            load.spawn("copier", move |settings, ledger| {
                copier::run(index, settings, ledger)
            })
        });

        Ok(load)
    }

    fn spawn(
        &mut self,
        name: &'static str,
        run: impl FnOnce(&mut ClientConfig, &Shared) -> Result<()> + Send + 'static,
    ) {
        let mut settings = self.entrance.client_settings();
        let ledger = Arc::clone(&self.ledger);
        self.threads.push(thread::spawn(move || {
            if let Err(error) = run(&mut settings, &ledger) {
                Ledger::of(&ledger)
                    .failures
                    .push(format!("{name}: {error:#}"));
            }
        }));
    }

    /// Waits until a new record of each partition is copied and read, a transaction is aborted, and the metadata has
    /// changed.
    pub(super) fn advance(&self) -> Result<()> {
        let begun = Instant::now();
        let ledger = Ledger::of(&self.ledger);
        let before = counts(&ledger.acknowledged);
        let aborts = ledger.abort_count;
        drop(ledger);
        self.wait_until("a change of the metadata", |ledger| {
            ledger.last_metadata_change > Some(begun)
        })?;

        self.wait_until("new records in all partitions", |ledger| {
            let has_grown = |entries| {
                counts(entries)
                    .iter()
                    .zip(before)
                    .all(|(now, before)| *now > before)
            };

            has_grown(&ledger.orders) && has_grown(&ledger.copies) && ledger.abort_count > aborts
        })
    }

    /// Causes a fault while all copiers commit without a pause.
    pub(super) fn during_commits(&self, fault: impl FnOnce() -> Result<()>) -> Result<()> {
        Ledger::of(&self.ledger).is_hurried = true;

        let before = Ledger::of(&self.ledger).commit_counts;
        self.wait_until("commits of all copiers", |ledger| {
            ledger
                .commit_counts
                .iter()
                .zip(before)
                .all(|(now, before)| *now > before + 1)
        })?;

        let result = fault();
        Ledger::of(&self.ledger).is_hurried = false;
        result
    }

    /// The longest pauses since the last call.
    pub(super) fn take_pauses(&self) -> Pauses {
        std::mem::take(&mut Ledger::of(&self.ledger).pauses)
    }

    /// Ends the clients, checks what they have read, and returns a summary.
    pub(super) fn finish(mut self) -> Result<String> {
        Ledger::of(&self.ledger).is_producer_stopped = true;
        self.wait_until("the last records", |ledger| {
            let lists = [&ledger.acknowledged, &ledger.orders, &ledger.copies];
            lists
                .into_iter()
                .all(|entries| counts(entries).iter().sum::<usize>() >= ledger.sent_count)
        })?;

        self.end();
        let ledger = Ledger::of(&self.ledger);
        ledger.check_clients()?;
        ledger.check_exactly_once()?;

        let records = ledger.sent_count;
        let aborts = ledger.abort_count;
        let revocations = ledger.revocation_count;
        Ok(format!(
            "{records} records, {aborts} aborted transactions, {revocations} rebalances"
        ))
    }

    fn wait_until(&self, what: &str, holds: impl Fn(&Ledger) -> bool) -> Result<()> {
        let waited = wait_for(what, PATIENCE, || {
            let ledger = Ledger::of(&self.ledger);
            ledger
                .check_clients()
                .map(|()| holds(&ledger).then_some(()))
                .transpose()
        });

        waited.with_context(|| Ledger::of(&self.ledger).progress())?
    }

    fn end(&mut self) {
        let mut ledger = Ledger::of(&self.ledger);
        ledger.is_producer_stopped = true;
        ledger.is_over = true;
        drop(ledger);

        for thread in self.threads.drain(..) {
            if thread.join().is_err() {
                Ledger::of(&self.ledger)
                    .failures
                    .push("a client has panicked".to_owned());
            }
        }
    }
}

impl Drop for Load {
    /// Does not wait for the clients: after a failure, they may wait for a cluster that is gone.
    fn drop(&mut self) {
        let mut ledger = Ledger::of(&self.ledger);
        ledger.is_producer_stopped = true;
        ledger.is_over = true;
    }
}

fn produce(settings: &mut ClientConfig, ledger: &Shared) -> Result<()> {
    settings.extend(PRODUCER_SETTINGS.map(|(name, value)| (name.to_owned(), value.to_owned())));

    let producer: ThreadedProducer<Reporter> =
        settings.create_with_context(Reporter(Arc::clone(ledger)))?;
    while !Ledger::of(ledger).is_over {
        let mut state = Ledger::of(ledger);
        if !state.is_producer_stopped {
            let value = state.sent_count.to_string();
            let partition = i32::try_from(state.sent_count % PARTITIONS)?;
            let record =
                BaseRecord::<(), str, _>::with_opaque_to("orders", Box::new(Instant::now()));
            producer
                .send(record.partition(partition).payload(&value))
                .map_err(|(error, _)| error)?;
            state.sent_count += 1;
        }

        drop(state);
        thread::sleep(RECORD_INTERVAL);
    }

    Ok(())
}

fn consume(settings: &mut ClientConfig, ledger: &Shared) -> Result<()> {
    settings
        .set("group.id", "readers")
        .set("auto.offset.reset", "earliest")
        .set("auto.commit.interval.ms", "1000");
    settings.set("topic.metadata.refresh.interval.ms", "5000");

    let consumer: BaseConsumer<Reporter> =
        settings.create_with_context(Reporter(Arc::clone(ledger)))?;
    consumer.subscribe(&["orders", "copies"])?;

    while !Ledger::of(ledger).is_over {
        let Some(message) = poll(&consumer)? else {
            continue;
        };

        let state = &mut *Ledger::of(ledger);
        let read = if message.topic() == "orders" {
            &mut state.orders
        } else {
            &mut state.copies
        };
        read[usize::try_from(message.partition())?].push(entry(&message));
    }

    Ok(())
}

/// The next record, if one arrives soon.
pub(super) fn poll<C: ConsumerContext>(
    consumer: &BaseConsumer<C>,
) -> Result<Option<BorrowedMessage<'_>>> {
    use RDKafkaErrorCode::{
        AllBrokersDown, BrokerTransportFailure, OperationTimedOut, SSL, TimedOutQueue,
    };

    // The library only informs about a lost or slow connection, and tries again by itself.
    let notices = [
        AllBrokersDown,
        BrokerTransportFailure,
        OperationTimedOut,
        SSL,
        TimedOutQueue,
    ];

    match consumer.poll(POLL).transpose() {
        Err(error)
            if error
                .rdkafka_error_code()
                .is_some_and(|code| notices.contains(&code)) =>
        {
            Ok(None)
        }
        polled => Ok(polled?),
    }
}

pub(super) fn entry(message: &impl Message) -> Entry {
    Entry {
        offset: message.offset(),
        value: String::from_utf8_lossy(message.payload().unwrap_or_default()).into(),
    }
}

/// Raises a setting again and again, and notes when a broker shows a new value.
fn probe(settings: &mut ClientConfig, ledger: &Shared) -> Result<()> {
    const SETTING: &str = "retention.bytes";
    const TOPIC: ResourceSpecifier<'_> = ResourceSpecifier::Topic("probe");

    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    let admin: AdminClient<Quiet> = settings.create_with_context(Quiet)?;
    let options = AdminOptions::new().request_timeout(Some(PROBE_TIMEOUT));
    let mut highest = 0;
    for next in (1..i64::MAX).take_while(|_| !Ledger::of(ledger).is_over) {
        let value = next.to_string();
        // The library does not tell whether the change was made, so only the description counts.
        let _ = runtime.block_on(
            admin.alter_configs([&AlterConfig::new(TOPIC).set(SETTING, &value)], &options),
        );
        thread::sleep(PROBE_INTERVAL);

        let described = runtime
            .block_on(admin.describe_configs([&TOPIC], &options))
            .unwrap_or_default();
        let shown = described
            .iter()
            .flatten()
            .find_map(|it| it.get(SETTING)?.value.as_ref()?.parse().ok());
        if let Some(shown) = shown.filter(|shown| *shown > highest) {
            ensure!(shown <= next, "{SETTING} is {shown}, which nobody has set");

            highest = shown;
            let mut ledger = Ledger::of(ledger);
            let pause = ledger
                .last_metadata_change
                .replace(Instant::now())
                .map(|last| last.elapsed());
            ledger.pauses.metadata = ledger.pauses.metadata.max(pause.unwrap_or_default());
        }
    }

    Ok(())
}

/// The context of a client that logs only what `DOHLE_LIBRDKAFKA_DEBUG` asks for. Brokers are stopped on purpose, and
/// calls return the errors that matter.
pub(super) struct Quiet;

impl ClientContext for Quiet {
    fn error(&self, _: KafkaError, _: &str) {}

    #[expect(
        clippy::print_stderr,
        reason = "the person who runs the test has asked for it"
    )]
    fn log(&self, level: RDKafkaLogLevel, _: &str, line: &str) {
        if matches!(level, RDKafkaLogLevel::Debug) {
            eprintln!(
                "{:.3} {line}",
                UNIX_EPOCH.elapsed().unwrap_or_default().as_secs_f64()
            );
        }
    }
}

impl ConsumerContext for Quiet {}

impl ProducerContext for Quiet {
    type DeliveryOpaque = ();

    fn delivery(&self, _: &DeliveryResult<'_>, (): ()) {}
}

/// Writes acknowledgements and rebalances into the ledger.
struct Reporter(Shared);

impl ClientContext for Reporter {
    fn error(&self, _: KafkaError, _: &str) {}
    fn log(&self, _: RDKafkaLogLevel, _: &str, _: &str) {}
}

impl ConsumerContext for Reporter {
    fn pre_rebalance(&self, _: &BaseConsumer<Self>, rebalance: &Rebalance<'_>) {
        let mut ledger = Ledger::of(&self.0);
        ledger.revocation_count +=
            usize::from(matches!(rebalance, Rebalance::Revoke(_)) && !ledger.is_over);
    }
}

impl ProducerContext for Reporter {
    /// When the record was sent.
    type DeliveryOpaque = Box<Instant>;

    fn delivery(&self, result: &DeliveryResult<'_>, sent: Box<Instant>) {
        let mut ledger = Ledger::of(&self.0);
        ledger.pauses.records = ledger.pauses.records.max(sent.elapsed());
        match result {
            Ok(message) => ledger.acknowledged[message.partition() as usize].push(entry(message)),
            Err((error, _)) => ledger.failures.push(format!("producer: {error}")),
        }
    }
}
