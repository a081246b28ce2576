//! Copies partitions of `orders` to `copies` in transactions that include the offsets, and aborts some of them.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::producer::{BaseRecord, Producer, ThreadedProducer};
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};

use super::ledger::{Entry, Ledger, PARTITIONS};
use super::load::{Quiet, Shared, entry, poll};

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
    ledger: Shared,
    producer: ThreadedProducer<Quiet>,
    consumer: BaseConsumer<Quiet>,
    /// The copier's partitions, with the offsets that its last committed transaction has stored.
    committed: TopicPartitionList,
}

/// Runs one of the copiers until the load ends.
pub(super) fn run(index: usize, settings: &mut ClientConfig, ledger: &Shared) -> Result<()> {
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
        ledger: ledger.clone(),
        producer: settings.create_with_context(Quiet)?,
        consumer,
        committed: TopicPartitionList::new(),
    };

    for partition in (index..PARTITIONS).step_by(COPIERS) {
        copier.committed.add_partition_offset(
            "orders",
            i32::try_from(partition)?,
            Offset::Offset(0),
        )?;
    }

    copier.consumer.assign(&copier.committed)?;
    retried(|| copier.producer.init_transactions(PATIENCE)).context("initialize")?;

    let mut transaction_count = 0;
    while !Ledger::of(ledger).is_over {
        let records = copier.collect()?;
        while !records.is_empty() || Ledger::of(ledger).is_hurried {
            transaction_count += 1;

            if copier.transact(&records, transaction_count % ABORT_PERIOD != 0)? {
                break;
            }

            copier.check_offsets().context("after an abort")?;
            Ledger::of(ledger).abort_count += 1;
        }
    }

    copier.check_offsets().context("at the end")
}

impl Copier {
    fn note(&self, activity: &'static str) {
        Ledger::of(&self.ledger)
            .activities
            .insert(self.index, activity);
    }

    /// The next records, with their partitions.
    fn collect(&self) -> Result<Vec<(i32, Entry)>> {
        self.note("reads");

        let begun = Instant::now();
        let mut records = Vec::new();
        while begun.elapsed() < COLLECTING && !Ledger::of(&self.ledger).is_hurried {
            records.extend(
                poll(&self.consumer)?.map(|message| (message.partition(), entry(&message))),
            );
        }

        Ok(records)
    }

    /// Copies records in one transaction, and returns whether that is committed.
    fn transact(&mut self, records: &[(i32, Entry)], is_wanted: bool) -> Result<bool> {
        let mut offsets = self.committed.clone();
        for (partition, entry) in records {
            offsets.set_partition_offset("orders", *partition, Offset::Offset(entry.offset + 1))?;
        }

        let mut sent = offsets.clone();

        if Ledger::of(&self.ledger).commit_counts[self.index].is_multiple_of(EXTRA_OFFSET_PERIOD) {
            sent.add_partition_offset("copies", 0, Offset::Offset(0))?;
        }

        let group = self
            .consumer
            .group_metadata()
            .context("the consumer has no group")?;
        self.producer.begin_transaction().context("begin")?;

        let attempt = || {
            for (partition, entry) in records {
                let record = BaseRecord::<(), str>::to("copies")
                    .partition(*partition)
                    .payload(&entry.value);
                // This fails only in a transaction that has failed, which the next call reports.
                let _ = self.producer.send(record);
            }

            self.note("sends offsets");
            retried(|| {
                self.producer
                    .send_offsets_to_transaction(&sent, &group, PATIENCE)
            })?;
            self.note(if is_wanted { "commits" } else { "flushes" });

            if is_wanted {
                retried(|| self.producer.commit_transaction(PATIENCE))
            } else {
                self.producer.flush(PATIENCE)
            }
        };

        match attempt() {
            Ok(()) if is_wanted => {
                self.committed = offsets;
                Ledger::of(&self.ledger).commit_counts[self.index] += 1;
                return Ok(true);
            }
            Ok(()) => {}
            Err(KafkaError::Transaction(error)) if error.txn_requires_abort() => {}
            Err(error) => bail!("a transaction has failed for good: {error}"),
        }

        self.note("aborts");
        retried(|| self.producer.abort_transaction(PATIENCE)).context("abort")?;
        Ok(false)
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

/// Repeats a call of the transactional producer if the library asks for that.
pub(crate) fn retried(call: impl Fn() -> KafkaResult<()>) -> KafkaResult<()> {
    let begun = Instant::now();
    loop {
        match call() {
            Err(KafkaError::Transaction(error))
                if error.is_retriable() && begun.elapsed() < 2 * PATIENCE => {}
            result => return result,
        }
    }
}
