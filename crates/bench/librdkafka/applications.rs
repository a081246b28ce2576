//! Runs applications, each with a producer and a consumer group. `src/clients/applications.rs` describes the commands.

use std::collections::BTreeMap;
use std::io::{Write, stderr, stdin, stdout};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context as _, Result, anyhow, bail};
use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::Message as _;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};

use crate::LIMIT;

const POLL: Duration = Duration::from_millis(500);

static IS_CLOSING: AtomicBool = AtomicBool::new(false);

/// Follows the commands of the standard input until it ends.
pub(crate) fn run() -> Result<()> {
    let mut producers = BTreeMap::new();
    let mut consumers = Vec::new();
    for line in stdin().lines() {
        let line = line?;
        match line.split('\t').collect::<Vec<_>>()[..] {
            ["open", group, bootstrap, trust_store, topics] => {
                let mut config = ClientConfig::new();
                config
                    .set("bootstrap.servers", bootstrap)
                    .set("security.protocol", "ssl");
                config.set("ssl.ca.location", trust_store);

                let producer: BaseProducer = config.clone().set("linger.ms", "0").create()?;
                for topic in topics.split(',') {
                    // Otherwise librdkafka may ask for the topic only at its next scan, up to a second later.
                    producer
                        .client()
                        .fetch_metadata(Some(topic), LIMIT)
                        .context("find the leaders")?;
                }

                producers.insert(group.to_owned(), producer);

                let consumer: BaseConsumer = config
                    .set("group.id", group)
                    .set("enable.partition.eof", "true")
                    .create()?;
                consumer.subscribe(&topics.split(',').collect::<Vec<_>>())?;

                consumers.push(std::thread::spawn(move || {
                    if let Err(error) = consume(&consumer) {
                        let _ = writeln!(stderr(), "{error:#}");
                        std::process::exit(1);
                    }
                }));
            }
            ["send", group, topic, partition, key, value_bytes] => {
                let producer = producers.get(group).context("unknown group")?;
                let value = vec![0; value_bytes.parse()?];
                let record = BaseRecord::to(topic)
                    .partition(partition.parse()?)
                    .key(key)
                    .payload(&value);
                producer
                    .send(record)
                    .map_err(|(error, _)| error)
                    .context("produce")?;

                // Discards a delivery report. The benchmark notices a record that never arrives.
                producer.poll(Duration::ZERO);
            }
            ["close"] => {
                IS_CLOSING.store(true, Ordering::Relaxed);
                producers.clear();

                for consumer in consumers.drain(..) {
                    consumer
                        .join()
                        .map_err(|_| anyhow!("a consumer panicked"))?;
                }

                IS_CLOSING.store(false, Ordering::Relaxed);
                writeln!(stdout(), "closed")?;
            }
            _ => bail!("unknown command: {line}"),
        }
    }

    Ok(())
}

fn consume(consumer: &BaseConsumer) -> Result<()> {
    let mut at_end = 0;
    let mut assigned = 0;
    while assigned == 0 || at_end < assigned {
        match consumer.poll(POLL) {
            Some(Err(KafkaError::PartitionEOF(_))) => at_end += 1,
            Some(Err(error)) => return Err(error).context("join the group"),
            Some(Ok(_)) | None => {}
        }

        if assigned == 0 {
            assigned = consumer.assignment()?.count();
        }
    }

    writeln!(stdout(), "ready")?;

    while !IS_CLOSING.load(Ordering::Relaxed) {
        match consumer.poll(POLL) {
            Some(Ok(message)) => {
                let key = String::from_utf8_lossy(message.key().unwrap_or_default());
                writeln!(stdout(), "{key}\t{}", UNIX_EPOCH.elapsed()?.as_micros())?;
            }
            Some(Err(KafkaError::PartitionEOF(_))) | None => {}
            Some(Err(error)) => return Err(error).context("consume"),
        }
    }

    Ok(())
}
