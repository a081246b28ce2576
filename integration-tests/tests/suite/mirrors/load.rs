//! Transactional producers, one for each codec, that write to `orders` and to the compacted topic `prices`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use dohle_integration_tests::harness::journal::Journal;
use dohle_integration_tests::harness::librdkafka::{Quiet, retried, transact};
use dohle_integration_tests::harness::load::Load;
use dohle_integration_tests::harness::record::{Claim, Moment, value};
use dohle_integration_tests::harness::topic::Topic;
use dohle_integration_tests::observer::reaching;
use dohle_integration_tests::waiting::PATIENCE;
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::producer::{BaseRecord, Producer, ThreadedProducer};

pub(super) const ORDERS: Topic = Topic::new("orders", 3);
pub(super) const CODECS: [&str; 5] = ["gzip", "lz4", "none", "snappy", "zstd"];
/// One in this number of transactions is aborted on purpose.
const ABORT_PERIOD: u64 = 3;
/// The number of records that a transaction has in each partition of `orders`.
const BATCH: u64 = 3;
/// librdkafka compresses only what becomes smaller, so the values have a filling.
const VALUE_BYTES: usize = 100;
/// How long a transaction stays open, so that those of the producers overlap.
const OPEN_TIME: Duration = Duration::from_millis(300);

/// The producers. They end when this is dropped.
pub(super) struct Producers {
    pub(super) load: Load,
    transaction_counts: Vec<Arc<AtomicU64>>,
}

impl Producers {
    /// Starts producers whose names begin with `label`. Each load has the same transactional ids.
    pub(super) fn start(bootstrap: &str, label: &str) -> Self {
        let mut load = Load::new(reaching(bootstrap));
        let mut transaction_counts = Vec::new();
        for codec in CODECS {
            let count = Arc::<AtomicU64>::default();
            transaction_counts.push(Arc::clone(&count));

            let name = format!("{label}-{codec}");
            let settings = [
                ("reconnect.backoff.max.ms", "500"),
                ("compression.type", codec),
                ("transactional.id", codec),
                ("transaction.timeout.ms", "240000"),
            ];
            load.spawn(codec, &settings, move |settings, journal| {
                let producer = settings.create_with_context(Quiet)?;
                produce(&producer, &name, codec, &count, journal)
            });
        }

        Self {
            load,
            transaction_counts,
        }
    }

    /// Waits until each producer has committed and aborted further transactions.
    pub(super) fn advance(&mut self) -> Result<()> {
        let counts = || -> Vec<u64> {
            let counts = self.transaction_counts.iter();
            counts.map(|count| count.load(Ordering::Relaxed)).collect()
        };

        let before = counts();
        self.load
            .wait_until("further transactions", 2 * PATIENCE, |_| {
                let now = counts();
                let is_behind = now
                    .iter()
                    .zip(&before)
                    .any(|(now, before)| *now < before + ABORT_PERIOD);
                is_behind.then(|| format!("there are {now:?}, after {before:?}"))
            })
    }
}

fn produce(
    producer: &ThreadedProducer<Quiet>,
    name: &str,
    codec: &str,
    count: &AtomicU64,
    journal: &Journal,
) -> Result<()> {
    retried(|| producer.init_transactions(PATIENCE)).context("initialize")?;

    while !journal.is_over() {
        let number = count.load(Ordering::Relaxed);
        let values =
            (number * BATCH..(number + 1) * BATCH).map(|number| value(number, name, VALUE_BYTES));
        let orders: Vec<(i32, String)> = values
            .flat_map(|value| {
                (0..ORDERS.partitions).map(move |partition| (partition, value.clone()))
            })
            .collect();

        let send = || -> KafkaResult<()> {
            // A send fails only in a transaction that has failed, which its commit reports.
            for (partition, value) in &orders {
                let record = BaseRecord::<(), str>::to(ORDERS.name).partition(*partition);
                let _ = producer.send(record.payload(value));
            }

            // Compaction leaves a part of this batch, and the tombstone removes a key of an earlier one.
            for (key, payload) in [
                (0, Some(name)),
                (number + 1, Some(name)),
                (number / 2, None),
            ] {
                let key = format!("{codec}-{key}");
                let record = BaseRecord::<str, str>::to("prices").key(&key);
                let _ = producer.send(BaseRecord { payload, ..record });
            }

            std::thread::sleep(OPEN_TIME);
            Ok(())
        };

        let is_committed = match transact(producer, number % ABORT_PERIOD != 1, send) {
            // The only broker of a Kafka can take longer to restart than a flush waits.
            Err(KafkaError::Flush(_)) => {
                retried(|| producer.abort_transaction(PATIENCE)).context("abort")?;
                false
            }
            ended => ended.context("a transaction has failed for good")?,
        };

        if is_committed {
            for (partition, value) in &orders {
                let claim = Claim::parse(*partition, -1, value)?;
                journal.lock().acknowledged(&ORDERS, claim, Moment::now());
            }
        }

        count.fetch_add(1, Ordering::Relaxed);
    }

    Ok(())
}
