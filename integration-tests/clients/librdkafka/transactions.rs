//! Copies records in transactions that contain the offsets of what was read.

use std::io::Write;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use dohle_integration_tests::events::Event;
use dohle_integration_tests::observer::record;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::message::OwnedMessage;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{Message, Offset, TopicPartitionList};

use crate::clients::{PATIENCE, POLL, Quiet, Watching, consumer, fail, is_passing, settings};
use crate::{Play, print};

/// The largest number of records in a transaction.
const BATCH: usize = 10;

/// One transaction of this many is aborted.
const ABORTED: usize = 4;

/// By default, librdkafka forgets all brokers when the last one is lost. A transactional producer then waits forever
/// for one of them.
const RECOVERY: (&str, &str) = ("metadata.recovery.strategy", "none");

/// Time limit for a transaction. With several brokers, librdkafka also forgets a single one that is lost. If that was
/// the coordinator of the group, it ignores its own time limit, and cannot be closed either.
const LIMIT: Duration = Duration::from_secs(2);

const QUICK: (&str, &str) = ("reconnect.backoff.max.ms", "200");

pub(crate) fn play(play: &Play) -> Result<()> {
    let end = play.number("records")?;
    let mut begun = 0;
    while let Err(error) = copy(play, end, &mut begun) {
        report(&error);
    }

    Ok(())
}

/// Copies records from the committed offset on with a new producer, until `end` is committed or the producer fails.
fn copy(play: &Play, end: i64, begun: &mut usize) -> Result<()> {
    let output = play.text("output")?;
    let transactional = settings(play, &[("transactional.id", &play.group), RECOVERY, QUICK]);
    let producer: BaseProducer<Quiet> = transactional
        .create_with_context(Quiet)
        .context("producer")?;

    // Ends the transaction of a previous producer, which decides whether its offsets are committed.
    producer.init_transactions(PATIENCE).context("initialize")?;

    // Reading a batch again has to wait for the current fetch.
    let reading = [
        ("enable.auto.commit", "false"),
        ("fetch.wait.max.ms", "50"),
        RECOVERY,
        QUICK,
    ];

    let consumer = consumer(play, Watching::default(), &reading)?;
    let mut next = committed(play, &consumer)?;
    assign(play, &consumer, next)?;

    while next < end {
        let batch = read(&consumer)?;
        let Some(last) = batch.last() else { continue };
        let _in_time = start_again_after(LIMIT);
        producer.begin_transaction().context("begin")?;

        for message in &batch {
            let copy = BaseRecord::<(), [u8]>::to(output)
                .partition(0)
                .payload(message.payload().unwrap_or_default());
            producer
                .send(copy)
                .map_err(|(error, _)| error)
                .context("send")?;
        }

        producer.flush(PATIENCE).context("flush")?;

        let mut offsets = TopicPartitionList::new();
        offsets.add_partition_offset(&play.topic, 0, Offset::Offset(last.offset() + 1))?;

        let group = consumer.group_metadata().context("no group")?;
        producer
            .send_offsets_to_transaction(&offsets, &group, PATIENCE)
            .context("send offsets")?;
        print(&Event::Fact("sent".to_owned(), next.to_string()))?;
        *begun += 1;

        if begun.is_multiple_of(ABORTED) {
            producer.abort_transaction(PATIENCE).context("abort")?;
            print(&Event::Fact("aborted".to_owned(), next.to_string()))?;
            assign(play, &consumer, next)?;
        } else {
            producer.commit_transaction(PATIENCE).context("commit")?;
            next = last.offset() + 1;
            print(&Event::Committed(0, next))?;
        }
    }

    Ok(())
}

/// Replaces this process by a new one after the time limit, unless the result is dropped before.
fn start_again_after(limit: Duration) -> Sender<()> {
    let (in_time, ended) = mpsc::channel();
    std::thread::spawn(move || {
        if ended.recv_timeout(limit) == Err(RecvTimeoutError::Timeout) {
            report(&anyhow!("a transaction takes too long"));
            let mut arguments = std::env::args_os();
            let program = arguments.next().unwrap_or_default();
            // Only returns if it fails.
            fail(&Command::new(program).args(arguments).exec().into());
        }
    });

    in_time
}

/// Prints the reason for a new start.
fn report(error: &anyhow::Error) {
    // It only explains a failure of the test.
    let _ = writeln!(std::io::stderr(), "starting again: {error:#}");
}

/// The group's committed offset, 0 if there is none.
fn committed(play: &Play, consumer: &BaseConsumer<Watching>) -> Result<i64> {
    let mut wanted = TopicPartitionList::new();
    wanted.add_partition(&play.topic, 0);

    let committed = consumer
        .committed_offsets(wanted, PATIENCE)
        .context("committed offset")?;
    let entry = committed
        .elements()
        .into_iter()
        .next()
        .context("no answer")?;
    entry.error().context("committed offset")?;

    Ok(if let Offset::Offset(offset) = entry.offset() {
        offset
    } else {
        0
    })
}

/// Continues reading at this offset.
fn assign(play: &Play, consumer: &BaseConsumer<Watching>, offset: i64) -> Result<()> {
    let mut assignment = TopicPartitionList::new();
    assignment.add_partition_offset(&play.topic, 0, Offset::Offset(offset))?;
    consumer.assign(&assignment).context("assign")
}

/// Reads the records that are there, up to a full batch.
fn read(consumer: &BaseConsumer<Watching>) -> Result<Vec<OwnedMessage>> {
    let mut batch = Vec::with_capacity(BATCH);
    while batch.len() < BATCH {
        match consumer.poll(POLL) {
            None => break,
            Some(Ok(message)) => {
                print(&Event::Received(record(&message)))?;
                batch.push(message.detach());
            }
            Some(Err(error)) if is_passing(&error) => {}
            Some(Err(error)) => return Err(error).context("poll"),
        }
    }

    Ok(batch)
}
