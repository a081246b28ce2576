//! The owners of a topic's partitions, as the members of a group see them.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

#[derive(Clone, Copy, Debug)]
enum Partition {
    New,
    Owned { member: usize },
    Released { at: Instant },
}

/// The partitions of each member, by its number.
#[derive(Debug)]
pub(crate) struct Ownership {
    partitions: Vec<Partition>,
    members: Vec<Vec<usize>>,
    gaps: Vec<Duration>,
}

impl Ownership {
    /// Begins without members.
    pub(crate) fn new(partitions: usize) -> Self {
        Self {
            partitions: vec![Partition::New; partitions],
            members: Vec::new(),
            gaps: Vec::new(),
        }
    }

    /// Adds a member without partitions, with the next number.
    pub(crate) fn add_member(&mut self) {
        self.members.push(Vec::new());
    }

    /// Gives a member these partitions instead of its former ones. Returns whether they differ.
    ///
    /// # Errors
    /// If one of them does not exist, or has another owner.
    pub(crate) fn assign(
        &mut self,
        member: usize,
        mut assigned: Vec<usize>,
        now: Instant,
    ) -> Result<bool> {
        assigned.sort_unstable();

        for &index in self.members[member]
            .iter()
            .filter(|index| assigned.binary_search(index).is_err())
        {
            self.partitions[index] = Partition::Released { at: now };
        }

        for &index in &assigned {
            let partition = self
                .partitions
                .get_mut(index)
                .with_context(|| format!("there is no partition {index}"))?;
            match std::mem::replace(partition, Partition::Owned { member }) {
                Partition::Owned { member: other } if other != member => {
                    bail!("partition {index} has two owners: members {other} and {member}")
                }
                Partition::Released { at } => self.gaps.push(now - at),
                Partition::New | Partition::Owned { .. } => {}
            }
        }

        Ok(std::mem::replace(&mut self.members[member], assigned) != self.members[member])
    }

    /// Whether every partition has an owner, and the shares of the members differ by at most one.
    pub(crate) fn is_balanced(&self) -> bool {
        let least = self.partitions.len() / self.members.len().max(1);
        let shares = self.members.iter().map(Vec::len);
        shares
            .clone()
            .all(|share| share == least || share == least + 1)
            && shares.sum::<usize>() == self.partitions.len()
    }

    /// For each move since the last call, the time for which the partition had no owner.
    pub(crate) fn take_gaps(&mut self) -> Vec<Duration> {
        std::mem::take(&mut self.gaps)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn first_of_two_has_all(now: Instant) -> Ownership {
        let mut ownership = Ownership::new(3);
        (0..2).for_each(|_| ownership.add_member());
        assert!(ownership.assign(0, vec![0, 1, 2], now).unwrap());
        ownership
    }

    #[test]
    fn gap_lasts_from_the_release_to_the_next_owner() {
        let now = Instant::now();
        let second = Duration::from_secs(1);
        let mut ownership = first_of_two_has_all(now);
        assert!(!ownership.assign(0, vec![2, 1, 0], now).unwrap() && !ownership.is_balanced());

        ownership.assign(0, vec![0], now + second).unwrap();
        ownership.assign(1, vec![1], now + 2 * second).unwrap();
        assert!(!ownership.is_balanced(), "partition 2 has no owner");

        ownership.assign(1, vec![1, 2], now + 4 * second).unwrap();
        assert!(ownership.is_balanced());
        assert_eq!(ownership.take_gaps(), [second, 3 * second]);
    }

    #[test]
    fn second_owner_is_an_error() {
        let now = Instant::now();
        let error = first_of_two_has_all(now)
            .assign(1, vec![2], now)
            .unwrap_err();
        assert_eq!(
            error.to_string(),
            "partition 2 has two owners: members 0 and 1"
        );
    }
}
