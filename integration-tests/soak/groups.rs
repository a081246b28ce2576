//! What the members of a group have received. A group gets each record at least once, and none again once it is done.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};

use crate::ledger::{Claim, Ledger};

/// An error of its methods is a violation.
#[derive(Default)]
pub(crate) struct Group {
    /// The deliveries that the history has not reached yet.
    unchecked: Vec<Claim>,
    /// The partitions and offsets of the others.
    received: BTreeSet<(i32, i64)>,
    /// For each partition, how many of the first records of its history were received.
    complete: BTreeMap<i32, usize>,
    committed: BTreeMap<i32, i64>,
    accepted: BTreeSet<(i32, i64)>,
}

impl Group {
    /// Notes a delivery.
    pub(crate) fn receive(&mut self, claim: Claim) -> Result<()> {
        if let Some(committed) = self.committed.get(&claim.partition) {
            ensure!(
                claim.offset >= *committed,
                "doubled: {claim:?} was delivered after a commit of {committed}"
            );
        }

        self.unchecked.push(claim);
        Ok(())
    }

    /// Notes a confirmed commit. The group must have one member, because the reports of several have no order.
    pub(crate) fn commit(&mut self, partition: i32, offset: i64) {
        self.committed.insert(partition, offset);
    }

    /// Notes that a share group's acknowledgement of a record was confirmed.
    pub(crate) fn accept(&mut self, partition: i32, offset: i64) -> Result<()> {
        let is_first = self.accepted.insert((partition, offset));
        ensure!(
            is_first,
            "doubled: offset {offset} of partition {partition} was accepted twice"
        );
        Ok(())
    }

    /// Checks the deliveries from a partition. Returns the offset of the first record up to the number `goal` that the
    /// group has not received.
    pub(crate) fn first_missing(
        &mut self,
        partition: i32,
        ledger: &Ledger,
        goal: u64,
    ) -> Result<Option<i64>> {
        for claim in std::mem::take(&mut self.unchecked) {
            if claim.partition == partition && ledger.confirms(&claim)? {
                self.received.insert((partition, claim.offset));
            } else {
                self.unchecked.push(claim);
            }
        }

        let complete = self.complete.entry(partition).or_default();
        while ledger
            .records
            .get(*complete)
            .is_some_and(|next| self.received.remove(&(partition, next.offset)))
        {
            *complete += 1;
        }

        Ok(ledger
            .records
            .get(*complete)
            .filter(|next| next.number <= goal)
            .map(|next| next.offset))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::tests::{ledger, verdict};

    fn claim(offset: i64, number: u64) -> Claim {
        Claim {
            partition: 0,
            offset,
            number,
        }
    }

    #[test]
    fn a_skipped_record_stays_missing() {
        let mut group = Group::default();
        let ledger = ledger(&[(0, 10), (1, 11), (2, 12)]);
        [claim(0, 10), claim(2, 12), claim(3, 13)]
            .into_iter()
            .try_for_each(|it| group.receive(it))
            .unwrap();
        assert_eq!(group.first_missing(0, &ledger, 10).unwrap(), None);
        assert_eq!(group.first_missing(0, &ledger, 12).unwrap(), Some(1));

        group.receive(claim(1, 11)).unwrap();
        assert_eq!(group.first_missing(0, &ledger, 12).unwrap(), None);
    }

    #[test]
    fn a_record_that_is_done_does_not_come_again() {
        let mut group = Group::default();
        group.commit(0, 5);

        assert_eq!(
            [
                verdict(group.receive(claim(5, 15))),
                verdict(group.receive(claim(4, 14)))
            ],
            ["fine", "doubled"]
        );
        assert_eq!(
            [verdict(group.accept(0, 5)), verdict(group.accept(0, 5))],
            ["fine", "doubled"]
        );
    }
}
