//! Transactional producers, one for each codec, that write to `orders` and to the compacted topic `prices`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use rdkafka::ClientConfig;
use rdkafka::error::KafkaError;
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer, ThreadedProducer};

use crate::journeys::retried;

pub(super) const CODECS: [&str; 5] = ["gzip", "lz4", "none", "snappy", "zstd"];
/// One in this number of transactions is aborted on purpose.
const ABORT_PERIOD: usize = 3;
/// How long a transaction stays open, so that those of the producers overlap.
const OPEN_TIME: Duration = Duration::from_millis(300);

#[derive(Default)]
struct Progress {
    is_over: AtomicBool,
    transaction_counts: [AtomicUsize; CODECS.len()],
}

/// The producers. They end when this is dropped.
pub(super) struct Load {
    progress: Arc<Progress>,
    threads: Vec<JoinHandle<Result<Vec<String>>>>,
}

impl Load {
    /// Starts producers whose values begin with `label`. Each load has the same transactional ids.
    pub(super) fn start(bootstrap: &str, label: &'static str) -> Self {
        let progress = Arc::<Progress>::default();
        let spawn = |index| {
            let bootstrap = bootstrap.to_owned();
            let progress = Arc::clone(&progress);
            thread::spawn(move || produce(&bootstrap, label, index, &progress))
        };

        Self {
            threads: (0..CODECS.len()).map(spawn).collect(),
            progress,
        }
    }

    /// Waits until each producer has committed and aborted further transactions.
    pub(super) fn advance(&mut self) -> Result<()> {
        let counts = || {
            self.progress
                .transaction_counts
                .each_ref()
                .map(|count| count.load(Ordering::Relaxed))
        };

        let before = counts();
        let has_failed = || self.threads.iter().any(JoinHandle::is_finished);
        wait_for("further transactions", 2 * PATIENCE, || {
            let has_advanced = counts()
                .iter()
                .zip(before)
                .all(|(now, before)| *now >= before + ABORT_PERIOD);
            (has_advanced || has_failed()).then_some(())
        })?;

        if has_failed() {
            self.finish().map(drop)
        } else {
            Ok(())
        }
    }

    /// Ends the producers, and returns the values that they have committed to `orders`.
    pub(super) fn finish(&mut self) -> Result<Vec<String>> {
        self.progress.is_over.store(true, Ordering::Relaxed);

        let values = self.threads.drain(..).map(|thread| {
            thread
                .join()
                .map_err(|_| anyhow!("a producer has panicked"))?
        });
        Ok(values.collect::<Result<Vec<_>>>()?.concat())
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.progress.is_over.store(true, Ordering::Relaxed);
    }
}

fn produce(bootstrap: &str, label: &str, index: usize, progress: &Progress) -> Result<Vec<String>> {
    let codec = CODECS[index];
    let count = &progress.transaction_counts[index];
    let mut settings = ClientConfig::new();
    settings
        .set("bootstrap.servers", bootstrap)
        .set("reconnect.backoff.max.ms", "500")
        .set("compression.type", codec);

    settings
        .set("transactional.id", codec)
        .set("transaction.timeout.ms", "240000");

    let producer: ThreadedProducer<DefaultProducerContext> = settings.create()?;
    retried(|| producer.init_transactions(PATIENCE)).context("initialize")?;

    let mut committed = Vec::new();
    while !progress.is_over.load(Ordering::Relaxed) {
        let number = count.load(Ordering::Relaxed);
        // librdkafka compresses only what becomes smaller.
        let values: Vec<String> = (0..9)
            .map(|part| format!("{label}-{codec}-{number}-{part:060}"))
            .collect();
        producer.begin_transaction().context("begin")?;

        for (partition, value) in (0..3).cycle().zip(&values) {
            // This fails only in a transaction that has failed, which its commit reports.
            let _ = producer.send(
                BaseRecord::<(), str>::to("orders")
                    .partition(partition)
                    .payload(value),
            );
        }

        // Compaction leaves a part of this batch, and the tombstone removes a key of an earlier one.
        for (key, value) in [
            (0, Some(label)),
            (number + 1, Some(label)),
            (number / 2, None),
        ] {
            let key = format!("{codec}-{key}");
            let _ = producer.send(BaseRecord {
                payload: value,
                ..BaseRecord::<str, str>::to("prices").key(&key)
            });
        }

        thread::sleep(OPEN_TIME);

        let is_wanted = number % ABORT_PERIOD != 1;
        let result = if is_wanted {
            retried(|| producer.commit_transaction(PATIENCE))
        } else {
            producer.flush(PATIENCE)
        };

        match result {
            Ok(()) if is_wanted => committed.extend(values),
            Err(KafkaError::Transaction(error)) if !error.txn_requires_abort() => {
                bail!("commit: {error}")
            }
            _ => retried(|| producer.abort_transaction(PATIENCE)).context("abort")?,
        }

        count.fetch_add(1, Ordering::Relaxed);
    }

    Ok(committed)
}
