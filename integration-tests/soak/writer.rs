//! An idempotent producer of librdkafka in this process. It writes three topics, and measures how long acknowledgements
//! take.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use dohle_integration_tests::access::{PASSWORD, USER};
use rdkafka::message::DeliveryResult;
use rdkafka::producer::{BaseRecord, ProducerContext, ThreadedProducer};
use rdkafka::{ClientConfig, ClientContext, Message};

use crate::cluster::Cluster;
use crate::compacted;
use crate::ledger::Claim;
use crate::topics::{COMPACTED, PARTITIONS, SINGLE, TIERED};

/// Each partition gets a record in this time.
const INTERVAL: Duration = Duration::from_millis(200);
const VALUE_BYTES: usize = 1000;

/// A record that was acknowledged.
pub(crate) struct Acknowledgement {
    pub(crate) topic: &'static str,
    pub(crate) claim: Claim,
    pub(crate) took: Duration,
}

#[derive(Default)]
struct Shared {
    to_end: AtomicBool,
    sent: AtomicU64,
}

/// The producer. It ends when this is dropped.
pub(crate) struct Writer {
    shared: Arc<Shared>,
    results: Receiver<Result<Acknowledgement>>,
    thread: Option<JoinHandle<()>>,
}

impl Writer {
    /// Starts the producer, which uses TLS and logs in.
    pub(crate) fn start(cluster: &Cluster) -> Result<Self> {
        let (sender, results) = channel();
        let producer: ThreadedProducer<Reporting> = ClientConfig::new()
            .set("bootstrap.servers", cluster.secured_bootstrap())
            .set("security.protocol", "sasl_ssl")
            .set(
                "ssl.ca.location",
                cluster.certificates().path("trust/ca.pem"),
            )
            .set("sasl.mechanism", "SCRAM-SHA-512")
            .set("sasl.username", USER)
            .set("sasl.password", PASSWORD)
            .set("enable.idempotence", "true")
            // Longer than any fault. If a login is renewed and times out, librdkafka fails the records that wait
            // for it.
            .set("socket.timeout.ms", "60000")
            .set("reconnect.backoff.max.ms", "1000")
            .create_with_context(Reporting(sender.clone()))?;

        let shared = Arc::<Shared>::default();
        let own = Arc::clone(&shared);
        let thread = std::thread::spawn(move || {
            if let Err(error) = write(&producer, &own) {
                let _ = sender.send(Err(error));
            }
        });

        Ok(Self {
            shared,
            results,
            thread: Some(thread),
        })
    }

    /// The acknowledgements since the last call.
    ///
    /// # Errors
    /// A record has failed.
    pub(crate) fn take(&self) -> Result<Vec<Acknowledgement>> {
        self.results
            .try_iter()
            .collect::<Result<_>>()
            .context("an error reached the producer of librdkafka")
    }

    /// No partition has been sent more records.
    pub(crate) fn sent_to_each_partition(&self) -> u64 {
        self.shared.sent.load(Ordering::SeqCst)
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.shared.to_end.store(true, Ordering::SeqCst);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn write(producer: &ThreadedProducer<Reporting>, shared: &Shared) -> Result<()> {
    let filling = "x".repeat(VALUE_BYTES);
    while !shared.to_end.load(Ordering::SeqCst) {
        let number = shared.sent.fetch_add(1, Ordering::SeqCst);
        let (key, kept) = compacted::entry(number);
        let value = format!("{number} {filling}");
        let key = key.to_string();
        for partition in 0..PARTITIONS {
            let single = (partition < SINGLE.partitions).then_some((SINGLE.name, true));
            for (topic, has_value) in [(TIERED.name, true), (COMPACTED, kept.is_some())]
                .into_iter()
                .chain(single)
            {
                let sent = Box::new((topic, number, Instant::now()));
                let mut record = BaseRecord::with_opaque_to(topic, sent)
                    .partition(partition)
                    .key(&key);
                record.payload = has_value.then_some(&value);
                producer.send(record).map_err(|(error, _)| error)?;
            }
        }

        std::thread::sleep(INTERVAL);
    }

    Ok(())
}

struct Reporting(Sender<Result<Acknowledgement>>);

impl ClientContext for Reporting {}

impl ProducerContext for Reporting {
    /// The topic, the number, and the time of sending.
    type DeliveryOpaque = Box<(&'static str, u64, Instant)>;

    fn delivery(&self, result: &DeliveryResult<'_>, sent: Self::DeliveryOpaque) {
        let (topic, number, at) = *sent;
        // The receiver is gone at the end.
        let _ = self.0.send(match result {
            Ok(message) => {
                let claim = Claim {
                    partition: message.partition(),
                    offset: message.offset(),
                    number,
                };

                Ok(Acknowledgement {
                    topic,
                    claim,
                    took: at.elapsed(),
                })
            }
            Err((error, _)) => Err(anyhow!("number {number} of {topic}: {error}")),
        });
    }
}
