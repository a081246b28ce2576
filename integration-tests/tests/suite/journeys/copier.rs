//! Copies partitions of `orders` to `copies` in transactions that include the offsets, and aborts some of them.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::events::Record;
use dohle_integration_tests::harness::journal::Journal;
use dohle_integration_tests::harness::librdkafka::{Quiet, poll, retried, transact};
use dohle_integration_tests::observer::record;
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::producer::{BaseRecord, Producer, ThreadedProducer};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};

use super::load::{COPIES, NOTICES, ORDERS, PARTITIONS, Shared};

/// Each has a transactional id and a group of its own, and a share of the partitions.
pub(super) const COPIERS: usize = 2;
/// One in this number of transactions is aborted on purpose.
const ABORT_PERIOD: usize = 3;
/// One in this number of commits includes an offset that the next ones do not replace. A cleaner then keeps a part of
/// its batch.
const EXTRA_OFFSET_PERIOD: usize = 10;
/// How long a copier collects records for a transaction.
const COLLECTING: Duration = Duration::from_millis(200);

struct Copier {
    index: usize,
    progress: Shared,
    producer: ThreadedProducer<Quiet>,
    consumer: BaseConsumer<Quiet>,
    /// The copier's partitions, with the offsets that its last committed transaction has stored.
    committed: TopicPartitionList,
}

/// Runs one of the copiers until the load ends.
pub(super) fn run(
    index: usize,
    settings: &mut ClientConfig,
    journal: &Journal,
    progress: Shared,
) -> Result<()> {
    let name = format!("copier-{index}");
    let consumer: BaseConsumer<Quiet> = settings
        .clone()
        .set("group.id", &name)
        .set("enable.auto.commit", "false")
        .create_with_context(Quiet)?;

    // If the cached coordinator of the group leaves the cluster, librdkafka 2.12 looks for another only when a
    // connection changes its state. With fresh metadata and connections to all brokers, the return of the old one
    // causes that.
    settings
        .set("enable.sparse.connections", "false")
        .set("topic.metadata.refresh.interval.ms", "1000");

    // A broker may be back before the copier asks for it. Then only the end of an idle connection causes a change.
    settings.set("connections.max.idle.ms", "10000");
    settings
        .set("transactional.id", &name)
        .set("transaction.timeout.ms", "240000");

    // Otherwise a copier mostly waits to repeat the request that has met the markers of its last transaction.
    settings.set("retry.backoff.ms", "10");

    let mut copier = Copier {
        index,
        progress,
        producer: settings.create_with_context(Quiet)?,
        consumer,
        committed: TopicPartitionList::new(),
    };

    for partition in (index..PARTITIONS).step_by(COPIERS) {
        copier.committed.add_partition_offset(
            ORDERS.name,
            i32::try_from(partition)?,
            Offset::Offset(0),
        )?;
    }

    copier.consumer.assign(&copier.committed)?;
    retried(|| copier.producer.init_transactions(PATIENCE)).context("initialize")?;

    let mut transaction_count = 0;
    while !journal.is_over() {
        let records = copier.collect()?;
        while !records.is_empty() || copier.progress.lock().is_hurried {
            transaction_count += 1;

            if copier.copy(&records, transaction_count % ABORT_PERIOD != 0)? {
                break;
            }

            copier.check_offsets().context("after an abort")?;
            copier.progress.lock().abort_count += 1;
        }
    }

    copier.check_offsets().context("at the end")
}

impl Copier {
    fn note(&self, activity: &'static str) {
        self.progress.lock().activities[self.index] = activity;
    }

    /// The next records.
    fn collect(&self) -> Result<Vec<Record>> {
        self.note("reads");

        let begun = Instant::now();
        let mut records = Vec::new();
        while begun.elapsed() < COLLECTING && !self.progress.lock().is_hurried {
            records.extend(poll(&self.consumer, NOTICES)?.as_ref().map(record));
        }

        Ok(records)
    }

    /// Copies records in one transaction, and returns whether that is committed.
    fn copy(&mut self, records: &[Record], is_wanted: bool) -> Result<bool> {
        let mut offsets = self.committed.clone();
        for record in records {
            offsets.set_partition_offset(
                ORDERS.name,
                record.partition,
                Offset::Offset(record.offset + 1),
            )?;
        }

        let mut sent = offsets.clone();
        if self.progress.lock().commit_counts[self.index].is_multiple_of(EXTRA_OFFSET_PERIOD) {
            sent.add_partition_offset(COPIES.name, 0, Offset::Offset(0))?;
        }

        let group = self.consumer.group_metadata();
        let group = group.context("the consumer has no group")?;
        let send = || {
            for record in records {
                let copy = BaseRecord::<(), str>::to(COPIES.name)
                    .partition(record.partition)
                    .payload(&record.value);
                // This fails only in a transaction that has failed, which the next call reports.
                let _ = self.producer.send(copy);
            }

            self.note("sends offsets");
            retried(|| {
                self.producer
                    .send_offsets_to_transaction(&sent, &group, PATIENCE)
            })?;
            self.note(if is_wanted { "commits" } else { "aborts" });
            Ok(())
        };

        let ended = transact(&self.producer, is_wanted, send);
        let is_committed = ended.context("a transaction has failed for good")?;
        if is_committed {
            self.committed = offsets;
            self.progress.lock().commit_counts[self.index] += 1;
        }

        Ok(is_committed)
    }

    /// The group must have the offsets of the last committed transaction, whichever broker coordinates it now.
    fn check_offsets(&self) -> Result<()> {
        self.note("fetches its offsets");

        let fetch = || {
            self.consumer
                .committed_offsets(self.committed.clone(), PATIENCE)
                .ok()
        };

        // A coordinator of Kafka that has just moved may answer without offsets for a moment.
        let is_complete = |list: &TopicPartitionList| {
            list.elements()
                .iter()
                .all(|it| it.error().is_ok() && it.offset() != Offset::Invalid)
        };
        let found = wait_for("the offsets of the group", PATIENCE, || {
            fetch().filter(is_complete)
        })?;
        ensure!(
            found == self.committed,
            "the group has {found:?} instead of {:?}",
            self.committed
        );

        Ok(())
    }
}
