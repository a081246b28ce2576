//! The one check of the records: compares what was read from all topics with their [histories](super::history), with
//! each other, and with the reports of producers and [groups](super::groups). It reads nothing itself.
//!
//! An error of this module is a violation.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::Behind;
use super::clocks::JUMP_MAX;
use super::compacted::{self, Entry};
use super::groups::Group;
use super::history::{History, Reading};
use super::record::Claim;
use super::topic::{Cleanup, Topic};

/// For each topic and partition, a number for each of its producers.
pub type Marks = BTreeMap<(&'static str, i32), BTreeMap<String, u64>>;

/// The cluster from which a topic is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Side {
    /// The cluster under load.
    Source,
    /// Its mirror.
    Mirror,
}

/// The last reading of a compacted partition.
struct Compaction {
    last_number: u64,
    /// How many of the records up to that one were gone.
    removed_count: usize,
}

/// All that was reported and read so far.
#[derive(Default)]
pub struct Ledger {
    histories: BTreeMap<(Side, &'static str, i32), History>,
    compactions: BTreeMap<(&'static str, i32), Compaction>,
    /// The groups, by their names and their topics.
    groups: BTreeMap<(&'static str, &'static str), Group>,
    /// For each topic, the acknowledgements that no history has reached yet.
    unchecked: BTreeMap<&'static str, Vec<Claim>>,
    acknowledged: Marks,
}

impl Ledger {
    /// Notes that a record must be in a topic.
    pub fn acknowledge(&mut self, topic: &Topic, claim: Claim) {
        let producers = self
            .acknowledged
            .entry((topic.name, claim.partition))
            .or_default();
        let highest = producers.entry(claim.producer.clone()).or_default();
        *highest = claim.number.max(*highest);

        if !topic.is_compacted() {
            self.unchecked.entry(topic.name).or_default().push(claim);
        }
    }

    /// The highest acknowledged numbers.
    #[must_use]
    pub fn acknowledged(&self) -> Marks {
        self.acknowledged.clone()
    }

    /// A group, which from now on has to receive all records of this topic.
    pub fn group(&mut self, name: &'static str, topic: &Topic) -> &mut Group {
        self.groups.entry((name, topic.name)).or_default()
    }

    /// The number of groups. One that reads several topics counts for each.
    #[must_use]
    pub fn group_count(&self) -> usize {
        self.groups.len()
    }

    /// The histories of all partitions that are not compacted.
    pub fn histories(&self) -> impl Iterator<Item = &History> {
        self.histories.values()
    }

    /// How many records were gone at the last readings of the compacted topics.
    #[must_use]
    pub fn compacted_count(&self) -> usize {
        let compactions = self.compactions.values();
        compactions.map(|compaction| compaction.removed_count).sum()
    }

    /// A partition that producers write, and in which nothing was acknowledged since `earlier`.
    #[must_use]
    pub fn unserved_since(&self, topics: &[Topic], earlier: &Marks) -> Behind {
        let (topic, partition) = topics
            .iter()
            .filter(|topic| topic.original.is_none())
            .flat_map(|topic| (0..topic.partitions).map(|partition| (topic.name, partition)))
            .find(|key| self.acknowledged.get(key) == earlier.get(key))?;

        Some(format!("nothing is acknowledged in {topic}-{partition}"))
    }

    /// Checks a reading of a partition, and adds it to its history.
    pub(super) fn add(
        &mut self,
        side: Side,
        topic: &Topic,
        partition: i32,
        reading: &Reading,
    ) -> Result<()> {
        let kept_ms = match topic.cleanup {
            // The clock of a leader may have jumped ahead.
            Cleanup::Delete(retention) => {
                i64::try_from((retention - Duration::from_secs(JUMP_MAX)).as_millis())?
            }
            Cleanup::Never | Cleanup::Compact(_) => i64::MAX,
        };

        let history = self.histories.entry((side, topic.name, partition));
        let added = history.or_default().add(reading, kept_ms);
        added.with_context(|| place(side, topic, partition))
    }

    /// Checks a reading of a compacted partition. `sent` records were sent to it until the reading had ended.
    pub(super) fn add_compacted(
        &mut self,
        topic: &Topic,
        partition: i32,
        reading: &[Entry],
        sent: u64,
    ) -> Result<()> {
        let checked = compacted::check(reading, sent);
        if let Some(last_number) = checked.with_context(|| place(Side::Source, topic, partition))? {
            let compaction = Compaction {
                last_number,
                removed_count: usize::try_from(last_number)?.saturating_sub(reading.len()),
            };
            self.compactions.insert((topic.name, partition), compaction);
        }

        Ok(())
    }

    /// A record up to `goals` that has not been read from a topic yet.
    pub(super) fn unread(&self, side: Side, topic: &Topic, goals: &Marks) -> Behind {
        (0..topic.partitions).find_map(|partition| {
            let history = self.histories.get(&(side, topic.name, partition));
            let compaction = self.compactions.get(&(topic.name, partition));
            let is_read = |producer: &str, goal: u64| {
                compaction.is_some_and(|compaction| compaction.last_number >= goal)
                    || history.is_some_and(|history| history.count_up_to(producer, goal).is_some())
            };

            let (producer, goal) = goals_of(goals, topic, partition)
                .find(|(producer, goal)| !is_read(producer, *goal))?;
            let place = place(side, topic, partition);
            Some(format!("{place} lacks number {goal} of {producer:?}"))
        })
    }

    /// Compares the histories of a topic with those of its original and its mirror, and with the reports of the
    /// clients. Returns a record up to `goals` that a group has not received yet.
    pub(super) fn check(&mut self, topic: &Topic, goals: &Marks) -> Result<Behind> {
        let unchecked = self.unchecked.entry(topic.name).or_default();
        for claim in std::mem::take(unchecked) {
            let key = (Side::Source, topic.name, claim.partition);
            let history = self.histories.entry(key).or_default();
            if !history.acknowledge(&claim).context(topic.name)? {
                unchecked.push(claim);
            }
        }

        let mut behind = None;
        for partition in 0..topic.partitions {
            let history_of = |side, name| self.histories.get(&(side, name, partition));
            let Some(history) = history_of(Side::Source, topic.name) else {
                continue;
            };

            if let Some(original) = topic
                .original
                .and_then(|name| history_of(Side::Source, name))
            {
                let checked = history.check_copy_of(original);
                checked.with_context(|| place(Side::Source, topic, partition))?;
            }

            if let Some(mirror) = history_of(Side::Mirror, topic.name) {
                let checked = mirror.check_mirror_of(history);
                checked.with_context(|| place(Side::Mirror, topic, partition))?;
            }

            let due_count = goals_of(goals, topic, partition)
                .filter_map(|(producer, goal)| history.count_up_to(producer, goal))
                .max();

            let groups = self.groups.iter_mut();
            for ((name, _), group) in groups.filter(|((_, read), _)| *read == topic.name) {
                let count = group.check(partition, history).context(*name)?;
                if Some(count) < due_count {
                    let offset = history.records()[count].claim.offset;
                    let place = place(Side::Source, topic, partition);
                    behind = Some(format!(
                        "{name} has not received offset {offset} of {place}"
                    ));
                }
            }
        }

        Ok(behind)
    }

    /// Checks that a topic has, and that its groups have received, no other records than the acknowledged ones. Its
    /// producers must rest since before the last audit.
    ///
    /// # Errors
    /// The violation.
    pub fn check_nothing_else(&mut self, topic: &Topic) -> Result<()> {
        self.check(topic, &Marks::new())?;

        for partition in 0..topic.partitions {
            let place = || place(Side::Source, topic, partition);
            let history = self.history(topic.name, partition)?;
            let Some(original) = topic.original else {
                history.check_acknowledged().with_context(place)?;
                continue;
            };

            let count = history.records().len();
            let expected = self.history(original, partition)?.records().len();
            ensure!(
                count == expected,
                "miscounted: {} has {count} copies of {expected} records",
                place()
            );
        }

        let groups = self.groups.iter();
        groups
            .filter(|((_, read), _)| *read == topic.name)
            .try_for_each(|((name, _), group)| group.check_confirmed().context(*name))
    }

    /// Checks that the numbers of each producer of a topic count from zero without a gap.
    ///
    /// # Errors
    /// The violation.
    pub fn check_consecutive(&self, topic: &Topic) -> Result<()> {
        (0..topic.partitions).try_for_each(|partition| {
            let checked = self.history(topic.name, partition)?.check_consecutive();
            checked.with_context(|| place(Side::Source, topic, partition))
        })
    }

    fn history(&self, topic: &'static str, partition: i32) -> Result<&History> {
        let history = self.histories.get(&(Side::Source, topic, partition));
        history.with_context(|| format!("{topic}-{partition} was not read"))
    }
}

/// The producers of a partition with their goals. A copy has those of its original.
fn goals_of<'a>(
    goals: &'a Marks,
    topic: &Topic,
    partition: i32,
) -> impl Iterator<Item = (&'a str, u64)> + use<'a> {
    let producers = goals.get(&(topic.original.unwrap_or(topic.name), partition));
    let producers = producers.into_iter().flatten();
    producers.map(|(producer, goal)| (producer.as_str(), *goal))
}

fn place(side: Side, topic: &Topic, partition: i32) -> String {
    match side {
        Side::Source => format!("{}-{partition}", topic.name),
        Side::Mirror => format!("the mirror of {}-{partition}", topic.name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::harness::history::tests::{claim, reading};
    use crate::harness::verdict;

    const ORDERS: Topic = Topic::new("orders", 1);
    const COPIES: Topic = Topic {
        original: Some(ORDERS.name),
        ..Topic::new("copies", 1)
    };
    const RECORDS: [(i64, &str); 3] = [(0, "0 a"), (1, "0 b"), (2, "1 a")];

    type Records<'a> = &'a [(i64, &'a str)];

    fn ledger(acknowledged: Records<'_>, read: Records<'_>) -> Ledger {
        let mut ledger = Ledger::default();
        for (offset, value) in acknowledged {
            ledger.acknowledge(&ORDERS, claim(*offset, value));
        }

        add(&mut ledger, Side::Source, &ORDERS, read);
        ledger
    }

    fn add(ledger: &mut Ledger, side: Side, topic: &Topic, read: Records<'_>) {
        ledger.add(side, topic, 0, &reading(0, 0, read)).unwrap();
    }

    #[test]
    fn an_acknowledged_record_before_the_end_of_the_log_must_be_there() {
        let check = |read| verdict(ledger(&RECORDS, read).check(&ORDERS, &Marks::new()));

        assert_eq!([check(&RECORDS), check(&RECORDS[1..])], ["fine", "lost"]);
    }

    #[test]
    fn the_last_record_of_each_producer_is_waited_for() {
        let unread = |read| {
            let ledger = ledger(&RECORDS, read);
            ledger.unread(Side::Source, &ORDERS, &ledger.acknowledged())
        };

        assert_eq!(unread(&RECORDS), None);
        assert_eq!(
            unread(&[RECORDS[0], RECORDS[2]]).unwrap(),
            "orders-0 lacks number 0 of \"b\""
        );
    }

    #[test]
    fn a_topic_at_rest_has_only_acknowledged_records() {
        let check =
            |acknowledged| verdict(ledger(acknowledged, &RECORDS).check_nothing_else(&ORDERS));

        assert_eq!(check(&RECORDS), "fine");
        assert_eq!(check(&RECORDS[..2]), "unacknowledged or aborted");
    }

    #[test]
    fn a_copy_at_rest_has_the_records_of_its_original_and_no_others() {
        let check = |copies| {
            let mut ledger = ledger(&RECORDS[..2], &RECORDS[..2]);
            add(&mut ledger, Side::Source, &COPIES, copies);
            verdict(ledger.check_nothing_else(&COPIES))
        };

        assert_eq!(check(&RECORDS[..2]), "fine");
        assert_eq!(check(&RECORDS[1..]), "lost");
        assert_eq!(check(&RECORDS), "miscounted");
    }

    #[test]
    fn a_mirror_has_the_offsets_of_its_source() {
        let mut ledger = ledger(&RECORDS, &RECORDS);
        add(&mut ledger, Side::Mirror, &ORDERS, &[(1, "0 a")]);

        assert_eq!(verdict(ledger.check(&ORDERS, &Marks::new())), "moved");
    }

    #[test]
    fn a_group_receives_the_acknowledged_records_and_no_others() {
        let mut ledger = ledger(&RECORDS, &RECORDS);
        let goals = ledger.acknowledged();
        let mut receive = |(offset, value)| {
            let group = ledger.group("readers", &ORDERS);
            group.receive(claim(offset, value)).unwrap();
            ledger.check(&ORDERS, &goals).unwrap()
        };

        receive(RECORDS[0]);
        assert_eq!(
            receive(RECORDS[2]).unwrap(),
            "readers has not received offset 1 of orders-0"
        );
        assert_eq!(receive(RECORDS[1]), None);

        receive((3, "2 a"));
        assert_eq!(
            verdict(ledger.check_nothing_else(&ORDERS)),
            "lost or aborted"
        );
    }

    #[test]
    fn a_partition_is_served_once_another_record_is_acknowledged() {
        let mut ledger = ledger(&RECORDS[..1], &[]);
        let earlier = ledger.acknowledged();
        assert!(ledger.unserved_since(&[ORDERS, COPIES], &earlier).is_some());

        ledger.acknowledge(&ORDERS, claim(1, "1 a"));
        assert_eq!(ledger.unserved_since(&[ORDERS, COPIES], &earlier), None);
    }
}
