//! What a small test does: it produces a record, and consumes it in a group.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::message::Message as _;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use serde_json::{Value, json};

use crate::LIMIT;

const VALUE: &str = "tea";
const POLL: Duration = Duration::from_millis(1);

/// Reports the time from the creation of the producer until the consumer has committed and left its group.
pub(crate) fn round_trip(bootstrap: &str, topic: &str) -> Result<Value> {
    let began = Instant::now();
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", bootstrap);

    let producer: BaseProducer = config.create()?;
    producer
        .send(BaseRecord::<(), _>::to(topic).payload(VALUE))
        .map_err(|(error, _)| error)?;

    // The crate's `flush` looks for the acknowledgement only every 100 ms.
    while producer.in_flight_count() > 0 {
        ensure!(
            began.elapsed() < LIMIT,
            "no acknowledgement after {LIMIT:?}"
        );
        producer.poll(POLL);
    }

    let consumer: BaseConsumer = config
        .set("group.id", "bench")
        .set("auto.offset.reset", "earliest")
        .create()?;
    consumer.subscribe(&[topic])?;

    loop {
        ensure!(
            began.elapsed() < LIMIT,
            "the record has not arrived after {LIMIT:?}"
        );

        if let Some(message) = consumer.poll(POLL) {
            ensure!(
                message?.payload() == Some(VALUE.as_bytes()),
                "another record has arrived"
            );
            break;
        }
    }

    drop(consumer);
    Ok(json!({ "seconds": began.elapsed().as_secs_f64(), "records": 1 }))
}
