//! The checks after every round, once all records are acknowledged.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use dohle_integration_tests::interrupt::wait_for;
use dohle_integration_tests::observer::Observer;

use crate::cluster::{BROKERS, Cluster};
use crate::journal::{Library, Passage, Placed, Role};
use crate::librdkafka::placed;
use crate::load::Target;

/// How long followers may take to copy the last records.
const COPIED_WITHIN: Duration = Duration::from_secs(10);

/// The acknowledged records since the start of the cluster.
#[derive(Debug, Default)]
pub(crate) struct Acknowledged(BTreeSet<Placed>);

impl Acknowledged {
    /// Adds the records that a round has acknowledged.
    pub(crate) fn add(&mut self, passages: &[Passage]) {
        self.0.extend(records(passages, Role::Producer, None));
    }

    /// Compares the records with those in the topic. Returns the differences.
    ///
    /// # Errors
    /// The topic cannot be read.
    pub(crate) fn differences(&self, target: &Target) -> Result<Vec<String>> {
        let observer = Observer::new(&target.bootstrap)?;
        let there = observer
            .read(&target.topic, |message| placed(message))
            .context("read the topic")?;
        Ok(compare(&self.0, &there))
    }
}

/// Adds missing offsets, which are those of the same records in `found`. If the answer to a batch was lost, librdkafka
/// regards it as acknowledged once the next batch is, and does not know its offset.
fn completed(
    acknowledged: impl IntoIterator<Item = Placed>,
    found: &BTreeSet<Placed>,
) -> BTreeSet<Placed> {
    let without_offset = |record: &Placed| Placed {
        offset: -1,
        ..*record
    };
    let mut offsets: Option<BTreeMap<Placed, i64>> = None;
    let complete = |record: Placed| {
        if record.offset >= 0 {
            return record;
        }

        let offsets = offsets.get_or_insert_with(|| {
            found
                .iter()
                .map(|known| (without_offset(known), known.offset))
                .collect()
        });

        Placed {
            offset: offsets
                .get(&without_offset(&record))
                .copied()
                .unwrap_or(record.offset),
            ..record
        }
    };

    acknowledged.into_iter().map(complete).collect()
}

/// `there` is ordered by partition and offset.
fn compare(acknowledged: &BTreeSet<Placed>, there: &[Placed]) -> Vec<String> {
    let found: BTreeSet<Placed> = there.iter().copied().collect();
    let acknowledged = &completed(acknowledged.iter().copied(), &found);
    let mut differences = Vec::new();
    differences.extend(some(
        "acknowledged records are not in the topic",
        acknowledged.difference(&found),
    ));

    differences.extend(some(
        "records in the topic were not acknowledged",
        found.difference(acknowledged),
    ));

    let mut next: BTreeMap<(i32, Library), u64> = BTreeMap::new();
    let mut misplaced = Vec::new();
    for record in there {
        let expected = next.entry((record.partition, record.from)).or_default();
        if record.number != *expected {
            misplaced.push(record);
        }
        *expected = record.number + 1;
    }

    differences.extend(some("records do not follow their predecessor", misplaced));
    differences
}

/// Describes a set of wrong things by their number and an example.
fn some<T: Debug>(what: &str, things: impl IntoIterator<Item = T>) -> Option<String> {
    let mut things = things.into_iter();
    let first = things.next()?;
    Some(format!("{} {what}, such as {first:?}", 1 + things.count()))
}

fn records(
    passages: &[Passage],
    role: Role,
    library: Option<Library>,
) -> impl Iterator<Item = Placed> {
    let wanted = move |passage: &&Passage| {
        passage.role == role && library.is_none_or(|only| only == passage.library)
    };
    passages.iter().filter(wanted).map(|passage| passage.record)
}

/// The acknowledged records of a round that a library's group has not received.
pub(crate) fn unread(passages: &[Passage], library: Library) -> Option<String> {
    let read: BTreeSet<Placed> = records(passages, Role::Consumer, Some(library)).collect();
    let acknowledged = completed(records(passages, Role::Producer, None), &read);
    some(
        &format!(
            "acknowledged records were not delivered to {}",
            library.name()
        ),
        acknowledged.difference(&read),
    )
}

/// Waits until all brokers have the same bytes in all partitions of the topic. Returns those that differ.
///
/// # Errors
/// A log cannot be read, or the program was told to end.
pub(crate) fn unequal_replicas(cluster: &Cluster, target: &Target) -> Result<Vec<String>> {
    let mut unequal = Vec::new();
    for partition in 0..target.partitions {
        let name = format!("{}-{partition}", target.topic);
        let mut sizes = Vec::new();
        let equal = wait_for("equal replicas", COPIED_WITHIN, || {
            let logs: Vec<Vec<u8>> = BROKERS
                .iter()
                .map(|broker| log(&cluster.data(*broker).join(&name)))
                .collect::<Result<_>>()?;
            sizes = logs.iter().map(Vec::len).collect();

            Ok(logs.windows(2).all(|pair| pair[0] == pair[1]).then_some(()))
        });

        if let Err(error) = equal {
            unequal.push(format!(
                "the replicas of {name} differ, with {sizes:?} bytes: {error:#}"
            ));
        }
    }

    Ok(unequal)
}

/// The content of all segments in a partition's folder, in order.
fn log(folder: &Path) -> Result<Vec<u8>> {
    let listing = || format!("list {}", folder.display());
    let entries: Vec<_> = std::fs::read_dir(folder)
        .with_context(listing)?
        .collect::<Result<_, _>>()?;
    let mut segments: Vec<_> = entries.into_iter().map(|entry| entry.path()).collect();
    segments.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
    segments.sort();

    let mut bytes = Vec::new();
    for segment in segments {
        bytes.extend(
            std::fs::read(&segment).with_context(|| format!("read {}", segment.display()))?,
        );
    }

    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::moment::Moment;

    fn record(offset: i64, number: u64) -> Placed {
        Placed {
            partition: 0,
            offset,
            from: Library::Java,
            number,
            sent: Moment(0),
        }
    }

    fn check(acknowledged: &[Placed], there: &[Placed], expected: &[&str]) {
        let differences = compare(&acknowledged.iter().copied().collect(), there);
        assert_eq!(differences.len(), expected.len(), "{differences:?}");
        for (difference, expected) in differences.iter().zip(expected) {
            assert!(difference.contains(expected), "{difference}");
        }
    }

    #[test]
    fn every_record_is_there_once_and_in_order() {
        let records = [record(0, 0), record(1, 1), record(2, 2)];
        check(&records, &records, &[]);
        check(
            &records,
            &records[..2],
            &["1 acknowledged records are not in the topic"],
        );

        check(
            &records[..2],
            &[record(0, 0), record(1, 1), record(2, 1)],
            &["not acknowledged", "do not follow"],
        );

        check(
            &[record(0, 0), record(-1001, 1), record(2, 2)],
            &records,
            &[],
        );

        check(
            &[record(0, 0), record(-1001, 1)],
            &records[..1],
            &["1 acknowledged records are not in the topic"],
        );

        let swapped = [record(0, 1), record(1, 0)];
        check(&swapped, &swapped, &["2 records do not follow"]);
    }
}
