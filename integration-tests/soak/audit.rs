//! Reads all topics from their starts, in the cluster and in its mirror, and compares them with their histories, with
//! each other, and with the reports of the clients.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::observer::Observer;
use rdkafka::Message;
use rdkafka::message::BorrowedMessage;

use crate::clocks::JUMP_MAX;
use crate::groups::Group;
use crate::ledger::{Claim, Ledger, Reading, Stored};
use crate::topics::{
    COMPACTED, DELETE_RETENTION, OF_FRANZ_GO, OF_KAFKA, PARTITIONS, TOPICS, Topic,
};
use crate::writer::Writer;
use crate::{compacted, now_ms};

/// A number for each partition that a producer writes.
pub(crate) type Marks = BTreeMap<(&'static str, i32), u64>;

/// What the audit waits for. That is a violation only if it lasts.
pub(crate) type Behind = Option<String>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Side {
    Source,
    Mirror,
}

/// An error of its methods is a violation.
pub(crate) struct Audit {
    /// The addresses of the cluster, and of the mirror.
    bootstraps: [String; 2],
    ledgers: BTreeMap<(Side, &'static str, i32), Ledger>,
    /// The topics that this audit has read.
    read: BTreeSet<(Side, &'static str)>,
    /// The groups, with their topics.
    groups: BTreeMap<(&'static str, &'static str), Group>,
    /// The acknowledgements that no history has reached yet, with their topics.
    unchecked: Vec<(&'static str, Claim)>,
    /// The highest acknowledged numbers.
    pub(crate) acknowledged: Marks,
    /// How far the compacted topic has been checked.
    compacted: Marks,
    /// How many of its values were gone at the last reading.
    compacted_away: usize,
}

impl Audit {
    pub(crate) fn new(source: String, mirror: String) -> Self {
        Self {
            bootstraps: [source, mirror],
            ledgers: BTreeMap::new(),
            read: BTreeSet::new(),
            groups: BTreeMap::new(),
            unchecked: Vec::new(),
            acknowledged: Marks::new(),
            compacted: Marks::new(),
            compacted_away: 0,
        }
    }

    /// Notes an acknowledgement.
    pub(crate) fn acknowledge(&mut self, topic: &'static str, claim: Claim) {
        let highest = self
            .acknowledged
            .entry((topic, claim.partition))
            .or_default();
        *highest = claim.number.max(*highest);

        if topic != COMPACTED {
            self.unchecked.push((topic, claim));
        }
    }

    /// A group, which has to receive all records of this topic.
    pub(crate) fn group(&mut self, name: &'static str, topic: &'static str) -> &mut Group {
        self.groups.entry((name, topic)).or_default()
    }

    /// A partition in which nothing was acknowledged since `earlier`.
    pub(crate) fn unserved_since(&self, earlier: &Marks) -> Behind {
        let written = TOPICS
            .iter()
            .filter(|topic| topic.original.is_none())
            .map(|topic| (topic.name, topic.partitions));
        let mut all = written
            .chain([(COMPACTED, PARTITIONS)])
            .flat_map(|(topic, count)| (0..count).map(move |it| (topic, it)));
        let (topic, partition) = all.find(|it| self.acknowledged.get(it) <= earlier.get(it))?;
        Some(format!("nothing is acknowledged in {topic}-{partition}"))
    }

    /// Begins an audit, which reads each topic at least once. Returns its goals, which are the acknowledged numbers.
    pub(crate) fn begin(&mut self) -> Marks {
        self.read.clear();
        self.acknowledged.clone()
    }

    /// Reads the topics whose histories have not reached `goals`, and checks everything. Kafka's copier works off the
    /// previous round during each fault, so it only has to reach the `earlier` goals.
    pub(crate) fn pursue(
        &mut self,
        goals: &Marks,
        earlier: &Marks,
        writer: &Writer,
    ) -> Result<Behind> {
        // Clients from before the fault could still be waiting on dead connections.
        let observers = [
            Observer::new(&self.bootstraps[0])?,
            Observer::new(&self.bootstraps[1])?,
        ];
        let mut behind = self
            .pursue_compacted(&observers[0], goals, writer)
            .context(COMPACTED)?;
        for topic in &TOPICS {
            let goals = if topic.name == OF_KAFKA.name {
                earlier
            } else {
                goals
            };

            for side in [Side::Source]
                .into_iter()
                .chain(topic.is_mirrored.then_some(Side::Mirror))
            {
                let place = format!("{} at the {side:?}", topic.name);
                let lag = self
                    .pursue_topic(&observers[side as usize], side, topic, goals)
                    .with_context(|| place.clone())?;
                behind = behind.or(lag.map(|lag| format!("{place}: {lag}")));
            }
        }

        for (topic, claim) in std::mem::take(&mut self.unchecked) {
            if !self
                .ledgers
                .entry((Side::Source, topic, claim.partition))
                .or_default()
                .confirms(&claim)
                .context(topic)?
            {
                self.unchecked.push((topic, claim));
            }
        }

        for ((name, topic), group) in &mut self.groups {
            for partition in 0..PARTITIONS {
                let ledger = self
                    .ledgers
                    .entry((Side::Source, topic, partition))
                    .or_default();
                let missing = group
                    .first_missing(partition, ledger, goals[&(*topic, partition)])
                    .context(*name)?;
                behind = behind.or(missing.map(|it| {
                    format!("{name} has not received offset {it} of {topic}-{partition}")
                }));
            }
        }

        Ok(behind)
    }

    fn pursue_topic(
        &mut self,
        observer: &Observer,
        side: Side,
        topic: &Topic,
        goals: &Marks,
    ) -> Result<Behind> {
        let lag = |audit: &Self| {
            (0..topic.partitions).find_map(|partition| {
                let goal = *goals.get(&(topic.original.unwrap_or(topic.name), partition))?;
                let is_there = audit
                    .ledgers
                    .get(&(side, topic.name, partition))
                    .is_some_and(|it| it.reaches(goal));
                (!is_there).then(|| format!("partition {partition} lacks number {goal}"))
            })
        };

        if lag(self).is_none() && self.read.contains(&(side, topic.name)) {
            return Ok(None);
        }

        let readings = match read(observer, topic) {
            Ok(readings) => readings,
            Err(error) => return Ok(Some(format!("{error:#}"))),
        };
        self.read.insert((side, topic.name));

        let kept_ms = i64::try_from((topic.retention - Duration::from_secs(JUMP_MAX)).as_millis())?;
        let original = if side == Side::Mirror {
            Some(topic.name)
        } else {
            topic.original
        };

        for (partition, reading) in (0..).zip(&readings) {
            let key = (side, topic.name, partition);
            let place = || format!("partition {partition}");
            self.ledgers
                .entry(key)
                .or_default()
                .add(reading, kept_ms)
                .with_context(place)?;

            if let Some(original) =
                original.and_then(|name| self.ledgers.get(&(Side::Source, name, partition)))
            {
                self.ledgers[&key]
                    .check_copy_of(original, side == Side::Mirror)
                    .with_context(place)?;
            }
        }

        Ok(lag(self))
    }

    fn pursue_compacted(
        &mut self,
        observer: &Observer,
        goals: &Marks,
        writer: &Writer,
    ) -> Result<Behind> {
        let is_behind = |audit: &Self| {
            (0..PARTITIONS).any(|partition| {
                audit.compacted.get(&(COMPACTED, partition)) < goals.get(&(COMPACTED, partition))
            })
        };

        if !is_behind(self) {
            return Ok(None);
        }

        let began = Instant::now();

        let entry = |it: &BorrowedMessage<'_>| {
            Ok((
                it.partition(),
                (
                    word(it.key(), 0)?,
                    it.payload().map(|value| word(Some(value), 0)).transpose()?,
                ),
            ))
        };

        let entries = match observer.read(COMPACTED, entry) {
            // A slower consumer may get a value, and miss its tombstone.
            Ok(_) if began.elapsed() >= DELETE_RETENTION => {
                return Ok(Some(format!("{COMPACTED} is read too slowly")));
            }
            Ok(entries) => entries,
            Err(error) => return Ok(Some(format!("{COMPACTED}: {error:#}"))),
        };

        self.compacted_away = 0;

        for partition in 0..PARTITIONS {
            let reading = of_partition(&entries, partition);
            let checked = compacted::check(&reading, writer.sent_to_each_partition());
            if let Some(last) = checked.with_context(|| format!("partition {partition}"))? {
                self.compacted.insert((COMPACTED, partition), last);
                self.compacted_away += usize::try_from(last)?.saturating_sub(reading.len());
            }
        }

        Ok(is_behind(self).then(|| format!("{COMPACTED} lacks acknowledged records")))
    }

    /// Says how much was checked. If the run `is_long`, it fails unless each kind of housekeeping has had an effect,
    /// because the checks would have had nothing to find.
    pub(crate) fn summary(&self, is_long: bool) -> Result<String> {
        let records: usize = self
            .ledgers
            .values()
            .map(|ledger| ledger.records.len())
            .sum();
        let expired: usize = self.ledgers.values().map(Ledger::expired).sum();

        // The copier sends the records of an aborted transaction again.
        let uncommitted = Observer::of_uncommitted(&self.bootstraps[0])?
            .read(OF_FRANZ_GO.name, |it| word::<u64>(it.payload(), 0))?;
        let aborts = uncommitted
            .windows(2)
            .filter(|pair| pair[0] >= pair[1])
            .count();
        let summary = format!(
            "checked {records} records and {} groups; {expired} records have expired, {} were compacted away, \
             and {} still has {aborts} aborted transactions",
            self.groups.len(),
            self.compacted_away,
            OF_FRANZ_GO.name
        );

        let all_expire = self.ledgers.values().all(|ledger| ledger.expired() > 0);
        ensure!(
            !is_long || all_expire && self.compacted_away > 0 && aborts > 0,
            "housekeeping is missing: {summary}"
        );

        Ok(summary)
    }
}

/// Reads the committed records of each partition.
fn read(observer: &Observer, topic: &Topic) -> Result<Vec<Reading>> {
    let records = observer.read(topic.name, |it| {
        let number = word(it.payload(), 0)?;
        let count = word(it.payload(), 1).ok();
        let timestamp_ms = it
            .timestamp()
            .to_millis()
            .context("a record has no timestamp")?;

        Ok((
            it.partition(),
            Stored {
                offset: it.offset(),
                number,
                count,
                timestamp_ms,
            },
        ))
    })?;

    let reading = |partition| {
        let (start, _) = observer.watermarks(topic.name, partition)?;
        Ok(Reading {
            records: of_partition(&records, partition),
            start,
            at_ms: now_ms(),
        })
    };

    (0..topic.partitions).map(reading).collect()
}

fn of_partition<T: Copy>(records: &[(i32, T)], partition: i32) -> Vec<T> {
    records
        .iter()
        .filter(|(of, _)| *of == partition)
        .map(|(_, record)| *record)
        .collect()
}

/// The number that is the word with this index in a key or value.
pub(crate) fn word<N: FromStr>(text: Option<&[u8]>, index: usize) -> Result<N> {
    let text = String::from_utf8_lossy(text.unwrap_or_default());
    text.split(' ')
        .nth(index)
        .and_then(|word| word.parse().ok())
        .with_context(|| format!("no number in {text:.40}"))
}
