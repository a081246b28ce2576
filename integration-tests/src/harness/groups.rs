//! What the members of a group have received from a topic. A group gets each record, and none again once it is done.
//!
//! An error of this module is a violation.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, bail, ensure};

use super::history::History;
use super::record::Claim;

/// What a group may receive.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Delivery {
    /// It receives committed records, and after a rebalance some of them again.
    #[default]
    AtLeastOnce,
    /// It also receives the records of aborted transactions, which their producer then sends again.
    Uncommitted,
    /// It receives each committed record once, and in order.
    ExactlyOnce,
}

/// The deliveries and the offsets of a group in one topic.
#[derive(Default)]
pub struct Group {
    /// What the group may receive.
    pub delivery: Delivery,
    /// The deliveries that the history has not reached yet.
    unchecked: Vec<Claim>,
    /// The partitions of the others, and their indexes in the histories.
    received: BTreeSet<(i32, usize)>,
    /// For each partition, how many of the first records of its history were received.
    complete: BTreeMap<i32, usize>,
    /// For each partition, the offset below which nothing may be delivered any more.
    done: BTreeMap<i32, i64>,
    /// The committed offsets that the coordinator has shown last.
    fetched: BTreeMap<i32, i64>,
    accepted: BTreeSet<(i32, i64)>,
}

impl Group {
    /// Notes a delivery.
    pub(super) fn receive(&mut self, claim: Claim) -> Result<()> {
        if let Some(done) = self.done.get(&claim.partition) {
            ensure!(
                claim.offset >= *done,
                "doubled: {claim:?} was delivered after the group had got to {done}"
            );
        }

        if self.delivery == Delivery::ExactlyOnce {
            self.commit(claim.partition, claim.offset + 1);
        }

        self.unchecked.push(claim);
        Ok(())
    }

    /// Notes a confirmed commit. The group must have one member, because the reports of several have no order.
    pub fn commit(&mut self, partition: i32, offset: i64) {
        self.done.insert(partition, offset);
    }

    /// Notes the committed offset that the coordinator shows.
    pub(super) fn fetch(&mut self, partition: i32, offset: i64) -> Result<()> {
        let before = self.fetched.insert(partition, offset).unwrap_or(0);
        ensure!(
            offset >= before,
            "lost: the committed offset of partition {partition} went back from {before} to {offset}"
        );

        Ok(())
    }

    /// Notes that a share group's acknowledgement of a record was confirmed.
    ///
    /// # Errors
    /// That has happened before.
    pub fn accept(&mut self, partition: i32, offset: i64) -> Result<()> {
        let is_first = self.accepted.insert((partition, offset));
        ensure!(
            is_first,
            "doubled: offset {offset} of partition {partition} was accepted twice"
        );

        Ok(())
    }

    /// Checks the deliveries from a partition, and returns how many of its first records the group has received.
    pub(super) fn check(&mut self, partition: i32, history: &History) -> Result<usize> {
        for claim in std::mem::take(&mut self.unchecked) {
            if claim.partition != partition {
                self.unchecked.push(claim);
                continue;
            }

            if self.delivery == Delivery::Uncommitted && is_sent_again(&claim, history) {
                continue;
            }

            match history.confirm(&claim)? {
                Some(index) => drop(self.received.insert((partition, index))),
                None => self.unchecked.push(claim),
            }
        }

        let complete = self.complete.entry(partition).or_default();
        while self.received.remove(&(partition, *complete)) {
            *complete += 1;
        }

        Ok(*complete)
    }

    /// Checks that the group has received nothing beyond the histories with which it was checked.
    pub(super) fn check_confirmed(&self) -> Result<()> {
        match self.unchecked.first() {
            Some(claim) => bail!("lost or aborted: {claim:?} was delivered, but it is not there"),
            None => Ok(()),
        }
    }
}

/// Whether the history has the record at a later offset, as it has after an aborted transaction.
fn is_sent_again(claim: &Claim, history: &History) -> bool {
    let count = history.count_up_to(&claim.producer, claim.number);
    let found = count.map(|count| &history.records()[count - 1].claim);
    found.is_some_and(|found| found.number == claim.number && found.offset > claim.offset)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::harness::history::tests::{claim, history};
    use crate::harness::verdict;

    fn group(delivery: Delivery, received: &[(i64, &str)]) -> Result<Group> {
        let mut group = Group {
            delivery,
            ..Group::default()
        };
        for (offset, value) in received {
            group.receive(claim(*offset, value))?;
        }

        Ok(group)
    }

    #[test]
    fn a_skipped_record_stays_missing() {
        let history = history(&[(0, "10"), (1, "11"), (2, "12")]);
        let mut group = group(Delivery::AtLeastOnce, &[(0, "10"), (2, "12")]).unwrap();
        assert_eq!(group.check(0, &history).unwrap(), 1);

        group.receive(claim(1, "11")).unwrap();
        assert_eq!(group.check(0, &history).unwrap(), 3);
    }

    #[test]
    fn a_record_that_is_done_does_not_come_again() {
        let mut group = Group::default();
        group.commit(0, 5);

        assert_eq!(verdict(group.receive(claim(5, "15"))), "fine");
        assert_eq!(verdict(group.receive(claim(4, "14"))), "doubled");
        assert_eq!(verdict(group.accept(0, 5)), "fine");
        assert_eq!(verdict(group.accept(0, 5)), "doubled");
    }

    #[test]
    fn exactly_once_allows_no_second_delivery() {
        let twice = [(0, "10"), (0, "10")];

        assert_eq!(verdict(group(Delivery::AtLeastOnce, &twice)), "fine");
        assert_eq!(verdict(group(Delivery::ExactlyOnce, &twice)), "doubled");
    }

    #[test]
    fn only_a_reader_of_uncommitted_records_gets_aborted_ones() {
        let check = |delivery| {
            let mut group = group(delivery, &[(0, "10"), (2, "10")]).unwrap();
            verdict(group.check(0, &history(&[(2, "10")])))
        };

        assert_eq!(check(Delivery::Uncommitted), "fine");
        assert_eq!(check(Delivery::AtLeastOnce), "moved");
    }

    #[test]
    fn a_committed_offset_never_goes_back() {
        let mut group = Group::default();
        let verdicts = [(0, 5), (1, 3), (0, 5), (0, 4)]
            .map(|(partition, offset)| verdict(group.fetch(partition, offset)));

        assert_eq!(verdicts, ["fine", "fine", "fine", "lost"]);
    }
}
