//! The history of one partition: all committed records that were ever read from it, also those that have expired since.
//!
//! Each reading of the partition, and each report of a client, is compared with the history. An error of this module is
//! a violation.

use anyhow::{Result, bail, ensure};

/// How long a new leader may take to learn where the log starts, in milliseconds.
const START_KNOWN_MS: i64 = 20_000;

/// A record that was read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Stored {
    pub(crate) offset: i64,
    pub(crate) number: u64,
    /// How many records of the partition Kafka Streams had counted with this one, if it wrote it.
    pub(crate) count: Option<usize>,
    pub(crate) timestamp_ms: i64,
}

/// What a client says about a record that it has sent or received.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Claim {
    pub(crate) partition: i32,
    /// The offset, which is negative if librdkafka has lost the answer to a batch, and got that to the next one.
    pub(crate) offset: i64,
    pub(crate) number: u64,
}

/// One reading of a partition from its start.
pub(crate) struct Reading {
    pub(crate) records: Vec<Stored>,
    /// The log start offset after the reading. Records before it may be missing.
    pub(crate) start: i64,
    pub(crate) at_ms: i64,
}

/// The records are ordered by offset, and by number.
#[derive(Default)]
pub(crate) struct Ledger {
    pub(crate) records: Vec<Stored>,
    /// The time and the log start offset of each reading.
    starts: Vec<(i64, i64)>,
}

impl Ledger {
    /// Compares a reading with the history, and adds its new records. None may expire before the age `kept_ms`.
    pub(crate) fn add(&mut self, reading: &Reading, kept_ms: i64) -> Result<()> {
        let Reading {
            records,
            start,
            at_ms,
        } = reading;
        let (expired, kept) = self
            .records
            .split_at(self.records.partition_point(|it| it.offset < *start));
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
                first.offset >= *known,
                "revived: {first:?} is back, after the log had started at {known}"
            );
        }

        self.starts.push((*at_ms, *start));

        let present = &records[records.partition_point(|it| it.offset < *start)..];
        if let Some((before, now)) = kept.iter().zip(present).find(|(before, now)| before != now) {
            let what = if now.offset < before.offset {
                "revived or aborted"
            } else {
                "lost"
            };
            bail!("{what}: there is {now:?} where {before:?} was");
        }

        let end = self.records.last().map_or(0, |last| last.offset + 1);
        records
            .iter()
            .filter(|record| record.offset >= end)
            .try_for_each(|record| self.append(*record))
    }

    fn append(&mut self, record: Stored) -> Result<()> {
        if let Some(first) = self.find(record.number) {
            // A copier sends the records of an aborted transaction again.
            bail!("doubled or aborted: {record:?} repeats {first:?}");
        }

        if let Some(last) = self.records.last() {
            ensure!(
                record.number > last.number,
                "reordered: {record:?} follows {last:?}"
            );
        }

        self.records.push(record);

        let count = self.records.len();
        ensure!(
            record.count.is_none_or(|it| it == count),
            "miscounted: {record:?} is record {count}"
        );

        Ok(())
    }

    /// Whether the history has got as far as the record with this number.
    pub(crate) fn reaches(&self, number: u64) -> bool {
        self.records
            .last()
            .is_some_and(|last| last.number >= number)
    }

    /// Checks a client's claim, and returns true. Returns false if the history has not got that far.
    pub(crate) fn confirms(&self, claim: &Claim) -> Result<bool> {
        if !self.reaches(claim.number) {
            return Ok(false);
        }

        match self.find(claim.number) {
            Some(record) if claim.offset < 0 || claim.offset == record.offset => Ok(true),
            Some(record) => bail!("moved: a client has seen {claim:?}, but there is {record:?}"),
            None => bail!("lost: a client has seen {claim:?}, but it is not there"),
        }
    }

    /// Checks that this has the numbers of `original`, as far as both go. A mirror also has its offsets.
    pub(crate) fn check_copy_of(&self, original: &Self, has_same_offsets: bool) -> Result<()> {
        for (copy, original) in self.records.iter().zip(&original.records) {
            ensure!(
                copy.number == original.number,
                "lost: there is {copy:?} instead of a copy of {original:?}"
            );
            ensure!(
                !has_same_offsets || copy.offset == original.offset,
                "moved: {copy:?} mirrors {original:?}"
            );
        }

        Ok(())
    }

    /// The number of records that retention has deleted.
    pub(crate) fn expired(&self) -> usize {
        self.starts.last().map_or(0, |(_, start)| {
            self.records.partition_point(|it| it.offset < *start)
        })
    }

    fn find(&self, number: u64) -> Option<&Stored> {
        self.records
            .binary_search_by_key(&number, |it| it.number)
            .ok()
            .map(|index| &self.records[index])
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    const KEPT_MS: i64 = 80_000;

    /// `records` are offsets with numbers, all written at the time 0.
    fn reading(at_ms: i64, start: i64, records: &[(i64, u64)]) -> Reading {
        let stored = |&(offset, number)| Stored {
            offset,
            number,
            count: None,
            timestamp_ms: 0,
        };

        Reading {
            records: records.iter().map(stored).collect(),
            start,
            at_ms,
        }
    }

    pub(crate) fn ledger(records: &[(i64, u64)]) -> Ledger {
        let mut ledger = Ledger::default();
        ledger.add(&reading(0, 0, records), KEPT_MS).unwrap();
        ledger
    }

    /// The kind of a violation, which is what its message begins with.
    pub(crate) fn verdict<T>(outcome: Result<T>) -> String {
        outcome.map_or_else(
            |error| error.to_string().split(':').next().unwrap().to_owned(),
            |_| "fine".to_owned(),
        )
    }

    #[test]
    fn a_reading_repeats_and_continues_the_history() {
        let check = |at_ms, start, records: &[(i64, u64)]| {
            verdict(ledger(&[(0, 10), (2, 12)]).add(&reading(at_ms, start, records), KEPT_MS))
        };
        assert_eq!(check(1, 0, &[(0, 10), (2, 12), (3, 13)]), "fine");
        assert_eq!(check(KEPT_MS, 2, &[(2, 12)]), "fine");
        assert_eq!(check(KEPT_MS - 1, 2, &[(2, 12)]), "lost");
        assert_eq!(check(1, 0, &[(2, 12)]), "lost");
        assert_eq!(check(1, 0, &[(0, 10), (2, 13)]), "lost");
        assert_eq!(
            check(1, 0, &[(0, 10), (1, 11), (2, 12)]),
            "revived or aborted"
        );
        assert_eq!(
            check(1, 0, &[(0, 10), (2, 12), (3, 10)]),
            "doubled or aborted"
        );
        assert_eq!(check(1, 0, &[(0, 10), (2, 12), (3, 11)]), "reordered");
    }

    #[test]
    fn expired_records_stay_away() {
        let mut ledger = ledger(&[(0, 10), (1, 11)]);
        let all = [(0, 10), (1, 11)];
        ledger
            .add(&reading(KEPT_MS, 1, &all[1..]), KEPT_MS)
            .unwrap();

        assert_eq!(ledger.expired(), 1);
        assert_eq!(
            verdict(ledger.add(&reading(2 * KEPT_MS, 0, &all), KEPT_MS)),
            "revived"
        );
    }

    #[test]
    fn counts_are_consecutive() {
        let record = Stored {
            offset: 1,
            number: 11,
            count: Some(3),
            timestamp_ms: 0,
        };

        assert_eq!(verdict(ledger(&[(0, 10)]).append(record)), "miscounted");
    }

    #[test]
    fn claims_and_copies_agree_with_the_history() {
        let original = ledger(&[(0, 10), (1, 12)]);
        let claim = |offset, number| {
            original.confirms(&Claim {
                partition: 0,
                offset,
                number,
            })
        };

        assert!(claim(1, 12).unwrap() && claim(-1001, 12).unwrap() && !claim(2, 13).unwrap());
        assert_eq!(
            [verdict(claim(1, 11)), verdict(claim(2, 12))],
            ["lost", "moved"]
        );
        assert_eq!(
            verdict(ledger(&[(5, 10)]).check_copy_of(&original, false)),
            "fine"
        );
        assert_eq!(
            verdict(ledger(&[(5, 10)]).check_copy_of(&original, true)),
            "moved"
        );
        assert_eq!(
            verdict(ledger(&[(0, 12)]).check_copy_of(&original, false)),
            "lost"
        );
    }
}
