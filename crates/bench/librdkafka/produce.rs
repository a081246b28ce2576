//! A producer at full speed.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, ensure};
use hdrhistogram::Histogram;
use rdkafka::client::ClientContext;
use rdkafka::config::ClientConfig;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::DeliveryResult;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer, ProducerContext};
use serde_json::{Value, json};

use crate::{LIMIT, Records};

/// One in this many records is timed. Reading the clock for every record would slow the client down. A prime number
/// samples all partitions.
const TIMED_EVERY: u64 = 61;
/// How long the producer sleeps instead of polling. A poll with a timeout below a millisecond spins, which would take a
/// core from the broker.
const NAP: Duration = Duration::from_micros(300);

/// Counts delivery reports, and records the latencies of the timed records.
struct Deliveries {
    began: Instant,
    succeeded: AtomicU64,
    failed: AtomicU64,
    micros: Mutex<Histogram<u64>>,
}

impl Deliveries {
    /// The microseconds since the start. They are never 0, which marks a record that is not timed.
    fn now(&self) -> usize {
        usize::try_from(self.began.elapsed().as_micros())
            .unwrap_or(usize::MAX)
            .max(1)
    }

    fn reported(&self) -> u64 {
        self.succeeded.load(Ordering::Relaxed) + self.failed.load(Ordering::Relaxed)
    }
}

impl ClientContext for Deliveries {}

impl ProducerContext for Deliveries {
    type DeliveryOpaque = usize;

    fn delivery(&self, result: &DeliveryResult<'_>, sent: usize) {
        let count = if result.is_ok() {
            &self.succeeded
        } else {
            &self.failed
        };
        count.fetch_add(1, Ordering::Relaxed);

        if sent != 0
            && let Ok(mut micros) = self.micros.lock()
        {
            micros.saturating_record((self.now() - sent) as u64);
        }
    }
}

/// Produces to the partitions in turn. Reports the time until the last delivery, and the p99 from the call to the
/// delivery report.
pub(crate) fn produce(records: &Records) -> Result<Value> {
    let deliveries = Deliveries {
        began: Instant::now(),
        succeeded: AtomicU64::new(0),
        failed: AtomicU64::new(0),
        micros: Mutex::new(Histogram::new_with_max(
            u64::try_from(LIMIT.as_micros())?,
            3,
        )?),
    };

    let producer: BaseProducer<Deliveries> = ClientConfig::new()
        .set("bootstrap.servers", &records.bootstrap)
        .set("acks", "all")
        // This is long enough to fill batches of the default size, 1 MB.
        .set("linger.ms", "30")
        // The Java producer has as much. With the default of 1 GB, latency would only show the length of the queue.
        .set("queue.buffering.max.kbytes", "32768")
        .create_with_context(deliveries)?;

    let deliveries = producer.context();

    // Otherwise librdkafka may ask for the topic only at its next scan, up to a second later.
    producer
        .client()
        .fetch_metadata(Some(&records.topic), LIMIT)
        .context("find the leaders")?;

    let value = vec![b'x'; records.value_bytes];

    let began = Instant::now();
    let wait = || {
        ensure!(
            began.elapsed() < LIMIT,
            "{} of {} records after {LIMIT:?}",
            deliveries.reported(),
            records.count
        );

        if !take_reports(&producer) {
            std::thread::sleep(NAP);
        }

        Ok(())
    };

    for (number, partition) in (0..records.count).zip((0..records.partitions).cycle()) {
        let sent = if number % TIMED_EVERY == 0 {
            deliveries.now()
        } else {
            0
        };
        let mut record = BaseRecord::<(), [u8], usize>::with_opaque_to(&records.topic, sent)
            .partition(partition)
            .payload(&value);
        loop {
            match producer.send(record) {
                Ok(()) => break,
                Err((KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull), back)) => {
                    record = back;
                    wait()?;
                }
                Err((error, _)) => return Err(error).context("produce"),
            }
        }

        // Polls for delivery reports now and then, as an application would.
        if number % 512 == 0 {
            take_reports(&producer);
        }
    }

    while deliveries.reported() < records.count {
        wait()?;
    }

    let took = began.elapsed();
    let failed = deliveries.failed.load(Ordering::Relaxed);
    ensure!(
        failed == 0,
        "{failed} of {} records were not delivered",
        records.count
    );

    let p99 = deliveries
        .micros
        .lock()
        .map_err(|_| anyhow!("a delivery report panicked"))?
        .value_at_percentile(99.0);

    Ok(
        json!({ "seconds": took.as_secs_f64(), "records": deliveries.reported(), "p99_ms": p99 as f64 / 1e3 }),
    )
}

/// Handles the delivery reports of one batch. Returns whether there were any.
fn take_reports(producer: &BaseProducer<Deliveries>) -> bool {
    let before = producer.context().reported();
    producer.poll(Duration::ZERO);
    producer.context().reported() > before
}
