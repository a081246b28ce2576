//! A slow producer that notes how long it goes without an acknowledgement.

use std::io::Write;
use std::sync::mpsc::{Sender, channel};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use rdkafka::client::ClientContext;
use rdkafka::config::ClientConfig;
use rdkafka::error::KafkaError;
use rdkafka::message::{DeliveryResult, Message};
use rdkafka::producer::{BaseRecord, Producer, ProducerContext, ThreadedProducer};
use serde_json::{Value, json};

use crate::LIMIT;

const INTERVAL: Duration = Duration::from_millis(5);
/// The producer has settled after this many acknowledgements.
const SETTLED: u64 = 200;

/// The number of partitions, of which each broker leads one. The pause is measured on the first.
const PARTITIONS: i32 = 3;

/// Passes on the time of each acknowledgement of the first partition, and every error.
struct Acknowledgements(Sender<Result<Instant, KafkaError>>);

impl ClientContext for Acknowledgements {}

impl ProducerContext for Acknowledgements {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        if result.as_ref().is_ok_and(|record| record.partition() != 0) {
            return;
        }

        // The receiver is gone if the measurement has failed.
        let _ = self.0.send(
            result
                .as_ref()
                .map(|_| Instant::now())
                .map_err(|(error, _)| error.clone()),
        );
    }
}

/// Produces until a record that was sent after the end of the standard input is acknowledged, and all before it.
pub(crate) fn longest_pause(bootstrap: &str, topic: &str) -> Result<Value> {
    let (sender, acknowledgements) = channel();
    let producer: ThreadedProducer<Acknowledgements> = ClientConfig::new()
        .set("bootstrap.servers", bootstrap)
        .set("acks", "all")
        .set("enable.idempotence", "true")
        // The lost connection is expected. A record that is not delivered is still an error.
        .set_log_level(rdkafka::config::RDKafkaLogLevel::Emerg)
        .create_with_context(Acknowledgements(sender))?;

    producer
        .client()
        .fetch_metadata(Some(topic), LIMIT)
        .context("find the leader")?;

    let input = std::thread::spawn(|| std::io::copy(&mut std::io::stdin(), &mut std::io::sink()));
    let began = Instant::now();
    let mut sent = 0;
    let mut acknowledged = 0;

    let mut last_needed = None;
    let mut latest = began;
    let mut longest = Duration::ZERO;
    while last_needed.is_none_or(|last| acknowledged < last) {
        ensure!(
            began.elapsed() < LIMIT,
            "{acknowledged} of {sent} records were acknowledged after {LIMIT:?}"
        );

        if input.is_finished() {
            last_needed.get_or_insert(sent + 1);
        }

        for partition in 0..PARTITIONS {
            let record = BaseRecord::<(), [u8]>::to(topic)
                .partition(partition)
                .payload(&[b'x'; 100]);
            producer
                .send(record)
                .map_err(|(error, _)| error)
                .context("produce")?;
        }

        sent += 1;
        std::thread::sleep(INTERVAL);

        for time in acknowledgements.try_iter() {
            let time = time.context("a record was not delivered")?;
            acknowledged += 1;

            if acknowledged == SETTLED {
                writeln!(std::io::stdout(), "settled")?;
            } else if acknowledged > SETTLED {
                longest = longest.max(time - latest);
            }

            latest = time;
        }
    }

    ensure!(
        acknowledged > SETTLED,
        "the standard input ended before the producer had settled"
    );

    Ok(json!({ "seconds": longest.as_secs_f64(), "records": acknowledged }))
}
