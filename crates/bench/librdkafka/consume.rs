//! A consumer at full speed.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::message::Message as _;
use rdkafka::topic_partition_list::{Offset, TopicPartitionList};
use serde_json::{Value, json};

use crate::{LIMIT, Records};

const POLL: Duration = Duration::from_millis(100);

/// Consumes the partitions from their start. Reports the time from the first record to the last.
pub(crate) fn consume(records: &Records) -> Result<Value> {
    let consumer: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", &records.bootstrap)
        .set("group.id", "bench")
        .set("enable.auto.commit", "false")
        // librdkafka pauses for this long whenever the broker has filled its queue. With the default of one second, the
        // pauses would dominate the measurement.
        .set("fetch.queue.backoff.ms", "1")
        .create()?;

    let mut assignment = TopicPartitionList::new();
    for partition in 0..records.partitions {
        assignment.add_partition_offset(&records.topic, partition, Offset::Offset(0))?;
    }

    consumer.assign(&assignment)?;

    let limit = Instant::now() + LIMIT;
    let mut began = None;
    let mut count = 0;
    while count < records.count {
        ensure!(
            Instant::now() < limit,
            "{count} of {} records after {LIMIT:?}",
            records.count
        );

        let Some(message) = consumer.poll(POLL) else {
            continue;
        };

        let message = message.context("consume")?;
        let size = message.payload().map_or(0, <[u8]>::len);
        ensure!(
            size == records.value_bytes,
            "unexpected record of {size} bytes"
        );

        began.get_or_insert_with(Instant::now);
        count += 1;
    }

    let took = began.map_or(Duration::ZERO, |began| began.elapsed());
    Ok(json!({ "seconds": took.as_secs_f64(), "records": count }))
}
