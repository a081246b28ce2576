//! The history of one partition: all committed records that were ever read from it, also those that have expired since.
//!
//! Each reading of the partition, and each report of a client, is compared with the history. An error of this module is
//! a violation.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, bail, ensure};

use super::record::Claim;

/// How long a new leader may take to learn where the log starts, in milliseconds.
const START_KNOWN_MS: i64 = 20_000;

/// A record that was read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stored {
    /// Its place and its value, without the count.
    pub claim: Claim,
    /// How many records of the partition Kafka Streams had counted with this one, if it wrote it.
    pub count: Option<usize>,
    /// Its timestamp.
    pub timestamp_ms: i64,
}

/// One reading of a partition from its start.
pub struct Reading {
    /// The committed records, in order.
    pub records: Vec<Stored>,
    /// The log start offset after the reading. Records before it may be missing.
    pub start: i64,
    /// When the reading has ended.
    pub at_ms: i64,
}

/// The records are ordered by offset, and those of each producer by number.
#[derive(Default)]
pub struct History {
    records: Vec<Stored>,
    /// The index of each record, by its producer and its number.
    indexes: BTreeMap<String, BTreeMap<u64, usize>>,
    /// The indexes of the records that were acknowledged to their producers.
    acknowledged: BTreeSet<usize>,
    /// The time and the log start offset of each reading.
    starts: Vec<(i64, i64)>,
}

impl History {
    /// All records so far.
    #[must_use]
    pub fn records(&self) -> &[Stored] {
        &self.records
    }

    /// The number of records that retention has deleted.
    #[must_use]
    pub fn expired_count(&self) -> usize {
        let start = self.starts.last().map_or(0, |(_, start)| *start);
        count_before(&self.records, start)
    }

    /// Compares a reading with the history, and adds its new records. None may expire before the age `kept_ms`.
    pub(super) fn add(&mut self, reading: &Reading, kept_ms: i64) -> Result<()> {
        let Reading {
            records,
            start,
            at_ms,
        } = reading;
        let (expired, kept) = self.records.split_at(count_before(&self.records, *start));
        if let Some(last) = expired.last() {
            ensure!(
                at_ms - last.timestamp_ms >= kept_ms,
                "lost: the log starts at {start}, after the young {last:?}"
            );
        }

        let known_start = self
            .starts
            .iter()
            .rfind(|(then, _)| at_ms - then > START_KNOWN_MS);
        if let Some((first, (_, known))) = records.first().zip(known_start) {
            ensure!(
                first.claim.offset >= *known,
                "revived: {first:?} is back, after the log had started at {known}"
            );
        }

        self.starts.push((*at_ms, *start));

        let present = &records[count_before(records, *start)..];
        if let Some((before, now)) = kept.iter().zip(present).find(|(before, now)| before != now) {
            let what = if now.claim.offset < before.claim.offset {
                "revived or aborted"
            } else {
                "lost"
            };
            bail!("{what}: there is {now:?} where {before:?} was");
        }

        let end = self.records.last().map_or(0, |last| last.claim.offset + 1);
        records
            .iter()
            .filter(|record| record.claim.offset >= end)
            .try_for_each(|record| self.append(record))
    }

    fn append(&mut self, record: &Stored) -> Result<()> {
        let claim = &record.claim;
        let indexes = self.indexes.entry(claim.producer.clone()).or_default();
        if let Some(first) = indexes.get(&claim.number) {
            // Clients send the records of an aborted transaction again.
            let first = &self.records[*first].claim;
            bail!("doubled or aborted: {claim:?} repeats {first:?}");
        }

        if let Some((last, _)) = indexes.last_key_value() {
            ensure!(
                claim.number > *last,
                "reordered: {claim:?} follows number {last}"
            );
        }

        indexes.insert(claim.number, self.records.len());
        self.records.push(record.clone());

        let count = self.records.len();
        ensure!(
            record.count.is_none_or(|counted| counted == count),
            "miscounted: {record:?} is record {count}"
        );

        Ok(())
    }

    /// The number of records up to the one with this number, or `None` if the history has not got that far.
    pub(super) fn count_up_to(&self, producer: &str, number: u64) -> Option<usize> {
        let (_, index) = self.indexes.get(producer)?.range(number..).next()?;
        Some(index + 1)
    }

    /// The index of the record that a client has seen, or `None` if the history has not got that far.
    pub(super) fn confirm(&self, claim: &Claim) -> Result<Option<usize>> {
        let Some(count) = self.count_up_to(&claim.producer, claim.number) else {
            return Ok(None);
        };

        let found = &self.records[count - 1].claim;
        ensure!(
            found.number == claim.number,
            "lost: a client has seen {claim:?}, but it is not there"
        );
        ensure!(
            claim.offset < 0 || claim.offset == found.offset,
            "moved: a client has seen {claim:?}, but there is {found:?}"
        );
        ensure!(
            claim.checksum == found.checksum,
            "changed: a client has seen {claim:?}, but there is {found:?}"
        );

        Ok(Some(count - 1))
    }

    /// Checks an acknowledgement, and returns true. Returns false if the history has not got that far.
    pub(super) fn acknowledge(&mut self, claim: &Claim) -> Result<bool> {
        let index = self.confirm(claim)?;
        self.acknowledged.extend(index);
        Ok(index.is_some())
    }

    /// Checks that each record was acknowledged.
    pub(super) fn check_acknowledged(&self) -> Result<()> {
        match (0..self.records.len()).find(|index| !self.acknowledged.contains(index)) {
            Some(index) => bail!("unacknowledged or aborted: {:?}", self.records[index].claim),
            None => Ok(()),
        }
    }

    /// Checks that the numbers of each producer count from zero without a gap.
    pub(super) fn check_consecutive(&self) -> Result<()> {
        for (producer, indexes) in &self.indexes {
            let gap = (0..)
                .zip(indexes.keys())
                .find(|(next, found)| next != *found);
            if let Some((missing, _)) = gap {
                bail!("lost: number {missing} of {producer} is not there");
            }
        }

        Ok(())
    }

    /// Checks that this has the values of `original`, as far as both go.
    pub(super) fn check_copy_of(&self, original: &Self) -> Result<()> {
        let copies = self.records.iter().map(|record| &record.claim);
        let originals = original.records.iter().map(|record| &record.claim);

        for (copy, original) in copies.zip(originals) {
            ensure!(
                copy.number == original.number && copy.checksum == original.checksum,
                "lost: there is {copy:?} instead of a copy of {original:?}"
            );
        }

        Ok(())
    }

    /// Checks that this has the values and the offsets of `source`, as far as both go.
    pub(super) fn check_mirror_of(&self, source: &Self) -> Result<()> {
        self.check_copy_of(source)?;

        for (copy, original) in self.records.iter().zip(&source.records) {
            ensure!(
                copy.claim.offset == original.claim.offset,
                "moved: {copy:?} mirrors {original:?}"
            );
        }

        Ok(())
    }
}

fn count_before(records: &[Stored], offset: i64) -> usize {
    records.partition_point(|record| record.claim.offset < offset)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::harness::verdict;

    const KEPT_MS: i64 = 80_000;

    pub(in crate::harness) fn claim(offset: i64, value: &str) -> Claim {
        Claim::parse(0, offset, value).unwrap()
    }

    /// `records` are offsets with values, all written at the time 0.
    pub(in crate::harness) fn reading(at_ms: i64, start: i64, records: &[(i64, &str)]) -> Reading {
        let stored = |&(offset, value)| Stored {
            claim: claim(offset, value),
            count: None,
            timestamp_ms: 0,
        };

        Reading {
            records: records.iter().map(stored).collect(),
            start,
            at_ms,
        }
    }

    pub(in crate::harness) fn history(records: &[(i64, &str)]) -> History {
        let mut history = History::default();
        history.add(&reading(0, 0, records), KEPT_MS).unwrap();
        history
    }

    /// The verdict on a reading that follows one with the numbers 10 and 12.
    fn check(at_ms: i64, start: i64, records: &[(i64, &str)]) -> String {
        let mut history = history(&[(0, "10"), (2, "12")]);
        verdict(history.add(&reading(at_ms, start, records), KEPT_MS))
    }

    #[test]
    fn a_record_stays_until_its_retention_ends() {
        assert_eq!(check(1, 0, &[(0, "10"), (2, "12"), (3, "13")]), "fine");
        assert_eq!(check(KEPT_MS, 2, &[(2, "12")]), "fine");
        assert_eq!(check(KEPT_MS - 1, 2, &[(2, "12")]), "lost");
        assert_eq!(check(1, 0, &[(2, "12")]), "lost");
        assert_eq!(check(1, 0, &[(0, "10"), (2, "13")]), "lost");
    }

    #[test]
    fn no_record_appears_between_those_that_were_read() {
        let found = check(1, 0, &[(0, "10"), (1, "11"), (2, "12")]);
        assert_eq!(found, "revived or aborted");
    }

    #[test]
    fn no_record_is_there_twice() {
        let found = check(1, 0, &[(0, "10"), (2, "12"), (3, "10")]);
        assert_eq!(found, "doubled or aborted");
    }

    #[test]
    fn the_numbers_of_each_producer_rise() {
        assert_eq!(check(1, 0, &[(0, "10"), (2, "12"), (3, "11")]), "reordered");
        assert_eq!(check(1, 0, &[(0, "10"), (2, "12"), (3, "10 b")]), "fine");
    }

    #[test]
    fn expired_records_stay_away() {
        let all = [(0, "10"), (1, "11")];
        let mut history = history(&all);
        history
            .add(&reading(KEPT_MS, 1, &all[1..]), KEPT_MS)
            .unwrap();
        assert_eq!(history.expired_count(), 1);

        let added = history.add(&reading(2 * KEPT_MS, 0, &all), KEPT_MS);
        assert_eq!(verdict(added), "revived");
    }

    #[test]
    fn counts_are_consecutive() {
        let check = |count| {
            verdict(history(&[(0, "10")]).append(&Stored {
                claim: claim(1, "11"),
                count: Some(count),
                timestamp_ms: 0,
            }))
        };

        assert_eq!([check(2), check(3)], ["fine", "miscounted"]);
    }

    #[test]
    fn a_claim_has_the_offset_and_the_value_of_its_record() {
        let history = history(&[(0, "10 a 1"), (1, "12 a 2")]);
        let confirm = |offset, value| history.confirm(&claim(offset, value));

        assert_eq!(confirm(1, "12 a 2").unwrap(), Some(1));
        assert_eq!(confirm(-1001, "12 a 2").unwrap(), Some(1));
        assert_eq!(confirm(2, "13 a 3").unwrap(), None);
        assert_eq!(verdict(confirm(1, "11 a 2")), "lost");
        assert_eq!(verdict(confirm(2, "12 a 2")), "moved");
        assert_eq!(verdict(confirm(1, "12 a 3")), "changed");
    }

    #[test]
    fn a_gap_in_the_numbers_of_a_producer_is_a_loss() {
        let check = |records| verdict(history(records).check_consecutive());

        assert_eq!(check(&[(0, "0 a"), (1, "0 b"), (2, "1 a")]), "fine");
        assert_eq!(check(&[(0, "0 a"), (1, "1 b"), (2, "1 a")]), "lost");
    }

    #[test]
    fn a_copy_has_the_values_and_a_mirror_also_the_offsets() {
        let original = history(&[(0, "10"), (1, "12")]);
        let shifted = history(&[(5, "10")]);

        assert_eq!(verdict(shifted.check_copy_of(&original)), "fine");
        assert_eq!(verdict(shifted.check_mirror_of(&original)), "moved");
        assert_eq!(
            verdict(history(&[(0, "12")]).check_copy_of(&original)),
            "lost"
        );
    }
}
