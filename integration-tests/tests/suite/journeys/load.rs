//! The clients that run throughout a journey, from librdkafka: an idempotent producer, transactional
//! [copiers](super::copier), a consumer group that reads the records and their copies, and an administrator who keeps
//! changing a setting.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::harness::groups::Delivery;
use dohle_integration_tests::harness::journal::{Journal, Passage, Role};
use dohle_integration_tests::harness::librdkafka::{Quiet, Reader, Writer};
use dohle_integration_tests::harness::load::Load;
use dohle_integration_tests::harness::topic::Topic;
use dohle_integration_tests::waiting::PATIENCE;
use rdkafka::ClientConfig;
use rdkafka::admin::{AdminClient, AdminOptions, AlterConfig, ResourceSpecifier};
use rdkafka::error::RDKafkaErrorCode;

use super::ask;
use super::copier::{self, COPIERS};
use super::security::Entrance;

/// The number of partitions of both topics.
pub(super) const PARTITIONS: usize = 4;
pub(super) const ORDERS: Topic = Topic::new("orders", PARTITIONS as i32);
pub(super) const COPIES: Topic = Topic {
    name: "copies",
    original: Some(ORDERS.name),
    ..ORDERS
};

/// With these, the library only informs about a lost or slow connection, and tries again by itself.
pub(super) const NOTICES: &[RDKafkaErrorCode] = &[
    RDKafkaErrorCode::AllBrokersDown,
    RDKafkaErrorCode::BrokerTransportFailure,
    RDKafkaErrorCode::OperationTimedOut,
    RDKafkaErrorCode::SSL,
    RDKafkaErrorCode::TimedOutQueue,
];

/// The time between two changes of the setting, and so the least pause of the metadata that can be measured.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// After this time, the administrator gives up on a broker and tries again.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// What the copiers and the administrator share with the test.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// Whether the copiers begin each transaction at once, with or without records.
    pub(super) is_hurried: bool,
    /// How many transactions each copier has committed.
    pub(super) commit_counts: [usize; COPIERS],
    pub(super) abort_count: usize,
    /// What each copier is doing.
    pub(super) activities: [&'static str; COPIERS],
    last_metadata_change: Option<Instant>,
    /// The longest time between two changes of the metadata that a client could see.
    metadata_pause: Duration,
}

/// All clones have the same progress.
#[derive(Clone, Default)]
pub(super) struct Shared(Arc<Mutex<Progress>>);

impl Shared {
    pub(super) fn lock(&self) -> MutexGuard<'_, Progress> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The clients. They end when this is dropped.
pub(super) struct Clients {
    load: Load,
    progress: Shared,
}

impl Clients {
    /// Creates the topics and starts the clients. `protocol` is the `group.protocol` of the consumer group.
    pub(super) fn start(entrance: &Entrance, protocol: &str) -> Result<Self> {
        for (topic, partitions) in [
            (ORDERS.name, PARTITIONS),
            (COPIES.name, PARTITIONS),
            ("probe", 1),
        ] {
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

        let mut load = Load::new(entrance.client_settings());
        let writer = Writer {
            name: "producer",
            topics: vec![ORDERS],
            interval: Duration::from_millis(200),
            value_bytes: 0,
        };
        // A record outlasts any step.
        load.produce(writer, &[("message.timeout.ms", "240000")]);

        let reader = Reader {
            group: "readers",
            topics: vec![ORDERS, COPIES],
            delivery: Delivery::ExactlyOnce,
            notices: NOTICES,
        };
        let settings = [
            ("group.protocol", protocol),
            ("auto.commit.interval.ms", "1000"),
            ("topic.metadata.refresh.interval.ms", "5000"),
        ];
        load.consume(reader, &settings);

        let progress = Shared::default();
        let shared = progress.clone();
        load.spawn("administrator", &[], move |settings, journal| {
            probe(settings, journal, &shared)
        });

        for index in 0..COPIERS {
            let shared = progress.clone();
            load.spawn("copier", &[], move |settings, journal| {
                copier::run(index, settings, journal, shared)
            });
        }

        Ok(Self { load, progress })
    }

    /// Waits until the metadata has changed, a transaction is aborted, and a new record of each partition is stored,
    /// copied and read.
    pub(super) fn advance(&mut self) -> Result<()> {
        let begun = Instant::now();
        let before = self.load.journal.lock().ledger.acknowledged();
        let aborts = self.progress.lock().abort_count;

        self.wait_until("a change of the metadata", |progress| {
            progress.last_metadata_change > Some(begun)
        })?;
        self.wait_until("an abort", |progress| progress.abort_count > aborts)?;
        self.load.wait_until("new records", PATIENCE, |reports| {
            reports.ledger.unserved_since(&[ORDERS], &before)
        })?;

        self.audit()
    }

    /// Causes a fault while all copiers commit without a pause.
    pub(super) fn during_commits(&mut self, fault: impl FnOnce() -> Result<()>) -> Result<()> {
        self.progress.lock().is_hurried = true;

        let before = self.progress.lock().commit_counts;
        self.wait_until("commits of all copiers", |progress| {
            let mut counts = progress.commit_counts.iter().zip(before);
            counts.all(|(now, before)| *now > before + 1)
        })?;

        let result = fault();
        self.progress.lock().is_hurried = false;
        result
    }

    /// The longest waits since the last call: for an acknowledgement, and for a change of the metadata.
    pub(super) fn take_pauses(&self) -> (Duration, Duration) {
        let mut passages = self.load.journal.take_passages();
        passages.retain(|passage| passage.role == Role::Producer);

        let records = passages.iter().map(Passage::latency).max();
        let metadata = std::mem::take(&mut self.progress.lock().metadata_pause);
        (records.unwrap_or_default(), metadata)
    }

    /// Ends the clients, checks what they have read, and returns a summary.
    pub(super) fn finish(mut self) -> Result<String> {
        self.load.rest()?;
        self.audit()?;
        self.load.end()?;

        let mut reports = self.load.journal.lock();
        reports.ledger.check_nothing_else(&ORDERS)?;
        reports.ledger.check_nothing_else(&COPIES)?;
        reports.ledger.check_consecutive(&ORDERS)?;

        let histories = reports.ledger.histories();
        let records: usize = histories.map(|history| history.records().len()).sum();
        Ok(format!(
            "{records} records and copies, {} aborted transactions, {} rebalances",
            self.progress.lock().abort_count,
            reports.revocation_count
        ))
    }

    fn audit(&mut self) -> Result<()> {
        let audited = self.load.audit(&[ORDERS, COPIES], PATIENCE);
        audited.with_context(|| format!("{:?}", *self.progress.lock()))
    }

    fn wait_until(&mut self, what: &str, holds: impl Fn(&Progress) -> bool) -> Result<()> {
        self.load.wait_until(what, PATIENCE, |_| {
            let progress = self.progress.lock();
            (!holds(&progress)).then(|| format!("{:?}", *progress))
        })
    }
}

/// Raises a setting again and again, and notes when a broker shows a new value.
fn probe(settings: &ClientConfig, journal: &Journal, progress: &Shared) -> Result<()> {
    const SETTING: &str = "retention.bytes";
    const TOPIC: ResourceSpecifier<'_> = ResourceSpecifier::Topic("probe");

    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    let admin: AdminClient<Quiet> = settings.create_with_context(Quiet)?;
    let options = AdminOptions::new().request_timeout(Some(PROBE_TIMEOUT));
    let mut highest = 0;
    for next in (1..i64::MAX).take_while(|_| !journal.is_over()) {
        let value = next.to_string();
        // The library does not tell whether the change was made, so only the description counts.
        let _ = runtime.block_on(
            admin.alter_configs([&AlterConfig::new(TOPIC).set(SETTING, &value)], &options),
        );
        std::thread::sleep(PROBE_INTERVAL);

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
            let mut progress = progress.lock();
            if let Some(last) = progress.last_metadata_change.replace(Instant::now()) {
                progress.metadata_pause = progress.metadata_pause.max(last.elapsed());
            }
        }
    }

    Ok(())
}
