//! Reads topics from their starts, in the cluster and in its mirror, and has the ledger check them.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use rdkafka::Message;
use rdkafka::message::BorrowedMessage;

use super::Behind;
use super::compacted::Entry;
use super::history::{Reading, Stored};
use super::journal::Journal;
use super::ledger::{Marks, Side};
use super::load::Load;
use super::record::{Claim, Moment};
use super::topic::{Cleanup, Topic};
use crate::observer::Observer;

/// One audit. It reads each of its topics at least once, and again until it has found the records up to its goals.
pub struct Audit {
    topics: Vec<Topic>,
    goals: Marks,
    /// The topics that it has read.
    read: BTreeSet<(Side, &'static str)>,
}

impl Audit {
    /// An audit that has read nothing yet.
    #[must_use]
    pub fn new(topics: &[Topic], goals: Marks) -> Self {
        Self {
            topics: topics.to_vec(),
            goals,
            read: BTreeSet::new(),
        }
    }

    /// Reads what is due, and checks everything. Returns what is not stored, copied or received yet.
    ///
    /// # Errors
    /// A violation.
    pub fn pursue(&mut self, load: &Load) -> Result<Behind> {
        let mut behind = self.read_side(load, Side::Source)?;
        behind = behind.or(self.read_side(load, Side::Mirror)?);

        for topic in &self.topics {
            behind = behind.or(load.journal.lock().ledger.check(topic, &self.goals)?);
        }

        Ok(behind)
    }

    fn read_side(&mut self, load: &Load, side: Side) -> Result<Behind> {
        let unread = |topic: &Topic| load.journal.lock().ledger.unread(side, topic, &self.goals);
        let due: Vec<&Topic> = self
            .topics
            .iter()
            .filter(|topic| side == Side::Source || topic.is_mirrored)
            .filter(|topic| !self.read.contains(&(side, topic.name)) || unread(topic).is_some())
            .collect();
        if due.is_empty() {
            return Ok(None);
        }

        // A client from before the fault could still be waiting on dead connections.
        let observer = load.observer(side)?;
        let mut behind = None;
        for topic in due {
            let trouble = match topic.cleanup {
                Cleanup::Compact(retention) => {
                    read_compacted(&observer, topic, retention, &load.journal)?
                }
                Cleanup::Never | Cleanup::Delete(_) => read(&observer, side, topic, &load.journal)?,
            };

            if trouble.is_none() {
                self.read.insert((side, topic.name));
            }

            behind = behind.or(trouble).or_else(|| unread(topic));
        }

        Ok(behind)
    }
}

/// Passes the committed records of each partition to the ledger, or returns why they cannot be read now.
fn read(observer: &Observer, side: Side, topic: &Topic, journal: &Journal) -> Result<Behind> {
    let unreadable =
        |error: anyhow::Error| Some(format!("{} at the {side:?}: {error:#}", topic.name));

    // A record that cannot be parsed is a violation, but a topic that cannot be read is only behind.
    let records = match observer.read(topic.name, |message| Ok(stored(topic, message))) {
        Ok(records) => records.into_iter().collect::<Result<Vec<_>>>(),
        Err(error) => return Ok(unreadable(error)),
    };
    let mut records = records.context(topic.name)?;

    for partition in 0..topic.partitions {
        let start = match observer.watermarks(topic.name, partition) {
            Ok((start, _)) => start,
            Err(error) => return Ok(unreadable(error)),
        };

        let of_partition = records.extract_if(.., |record| record.claim.partition == partition);
        let reading = Reading {
            records: of_partition.collect(),
            start,
            at_ms: Moment::now().timestamp_ms(),
        };
        journal
            .lock()
            .ledger
            .add(side, topic, partition, &reading)?;
    }

    Ok(None)
}

fn stored(topic: &Topic, message: &BorrowedMessage<'_>) -> Result<Stored> {
    let text = String::from_utf8_lossy(message.payload().unwrap_or_default());
    let (value, count) = if topic.is_counted {
        let (value, count) = text.rsplit_once(' ').context("a copy has no count")?;
        (value, Some(count.parse().context("the count of a copy")?))
    } else {
        (text.as_ref(), None)
    };

    let timestamp_ms = message.timestamp().to_millis();
    Ok(Stored {
        claim: Claim::parse(message.partition(), message.offset(), value)?,
        count,
        timestamp_ms: timestamp_ms.context("a record has no timestamp")?,
    })
}

/// The same as [`read`] for a compacted topic, whose tombstones stay for `retention`.
fn read_compacted(
    observer: &Observer,
    topic: &Topic,
    retention: Duration,
    journal: &Journal,
) -> Result<Behind> {
    let began = Instant::now();
    let entries = match observer.read(topic.name, |message| Ok(entry(message))) {
        // A slower consumer may get a value, and miss its tombstone.
        Ok(_) if began.elapsed() >= retention => {
            return Ok(Some(format!("{} is read too slowly", topic.name)));
        }
        Ok(entries) => entries.into_iter().collect::<Result<Vec<_>>>(),
        Err(error) => return Ok(Some(format!("{}: {error:#}", topic.name))),
    };
    let entries = entries.context(topic.name)?;

    let mut reports = journal.lock();
    let sent = reports.sent_to_compacted;
    for partition in 0..topic.partitions {
        let of_partition = entries.iter().filter(|(of, _)| *of == partition);
        let reading: Vec<Entry> = of_partition.map(|(_, entry)| *entry).collect();
        reports
            .ledger
            .add_compacted(topic, partition, &reading, sent)?;
    }

    Ok(None)
}

fn entry(message: &BorrowedMessage<'_>) -> Result<(i32, Entry)> {
    let key = String::from_utf8_lossy(message.key().unwrap_or_default());
    let key = key
        .parse()
        .with_context(|| format!("unknown key {key:.40}"))?;
    let claim = message.payload().map(|_| Claim::of(message)).transpose()?;

    Ok((message.partition(), (key, claim.map(|claim| claim.number))))
}
