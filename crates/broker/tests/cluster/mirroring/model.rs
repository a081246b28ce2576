//! What clients and disks have shown of a partition in both clusters. The numbers in the messages are those of the
//! invariants in `docs/decisions/mirroring.md`.
//!
//! A *generation* is the records that one cluster has written itself. Each stop begins the next one, whose leader
//! epochs are far above the earlier ones. Values begin with the number of their generation.

use std::collections::BTreeMap;

use dohle_metadata::mirrors::EPOCH_DISTANCE;

use crate::site::Partition;
use crate::site::records::{Content, Entry, Log, key_and_value};

pub(super) const GENERATIONS: usize = 3;

pub(super) fn generation_of(entry: &Entry) -> usize {
    usize::try_from(entry.epoch / EPOCH_DISTANCE).unwrap()
}

#[derive(Default)]
pub(super) struct Generation {
    /// What has been acknowledged, served to a consumer, or copied.
    committed: BTreeMap<i64, Content>,
    /// The leader epochs of these records, as far as they are known.
    epochs: BTreeMap<i64, i32>,
    acknowledged_end: i64,
    /// The end of what consumers have read from the mirror.
    pub(super) mirrored_end: i64,
    /// The highest offset in a DeleteRecords request.
    pub(super) deletable_end: i64,
}

#[derive(Default)]
pub(super) struct Model {
    partition: Partition,
    is_compacted: bool,
    /// By offset and leader epoch. Includes records that were never committed.
    written: BTreeMap<(i64, i32), Entry>,
    pub(super) generations: [Generation; GENERATIONS],
}

impl Model {
    pub(super) fn new(partition: Partition, is_compacted: bool) -> Self {
        Self { partition, is_compacted, ..Self::default() }
    }

    pub(super) fn known_end(&self, generation: usize) -> i64 {
        self.generations[generation].committed.last_key_value().map_or(0, |(offset, _)| offset + 1)
    }

    /// Where the next generation begins, once the mirror has stopped. An empty log gets no reset.
    pub(super) fn stop_offset(&self, generation: usize) -> i64 {
        self.generations[generation + 1].committed.first_key_value().map_or(0, |(offset, _)| *offset)
    }

    /// The committed records that a log has, or once had, if it ends with the generation `last`.
    pub(super) fn history(&self, last: usize) -> impl Iterator<Item = (usize, i64, &Content)> {
        (0..=last).flat_map(move |number| {
            let end = if number == last { i64::MAX } else { self.stop_offset(number) };
            self.generations[number].committed.range(..end).map(move |(offset, content)| (number, *offset, content))
        })
    }

    fn commit(&mut self, generation: usize, offset: i64, content: &Content) {
        let known = self.generations[generation].committed.entry(offset).or_insert_with(|| content.clone());
        assert_eq!(known, content, "1: {:?} has committed two records at {offset}", self.partition);
    }

    pub(super) fn note_acknowledged(&mut self, generation: usize, first: i64, records: &[&str]) {
        for (offset, (key, value)) in (first..).zip(records.iter().copied().map(key_and_value)) {
            self.commit(generation, offset, &Content::Data(key, value));
            let end = &mut self.generations[generation].acknowledged_end;
            *end = (offset + 1).max(*end);
        }
    }

    /// Notes records of a cluster. Those on a disk may still be truncated, unless they are copies.
    pub(super) fn note(&mut self, site: u8, log: &Log, is_committed: bool) {
        let partition = self.partition;
        for (&offset, entry) in &log.entries {
            let known = self.written.entry((offset, entry.epoch)).or_insert_with(|| entry.clone());
            assert_eq!(known, entry, "3: {partition:?} has two records with one epoch at {offset}");
            let number = generation_of(entry);
            let is_copy = number % 2 != usize::from(site);
            if !is_committed && !is_copy {
                continue;
            }
            let is_at_home = entry.value().is_none_or(|value| value.starts_with(&number.to_string()));
            assert!(is_at_home, "2: {partition:?} has {entry:?} at {offset}, in an epoch of the other cluster");
            self.commit(number, offset, &entry.content);
            let generation = &mut self.generations[number];
            let epoch = *generation.epochs.entry(offset).or_insert(entry.epoch);
            assert_eq!(epoch, entry.epoch, "1: {partition:?} has committed {offset} in two epochs");
            if is_committed && is_copy {
                generation.mirrored_end = generation.mirrored_end.max(offset + 1);
            }
        }
    }

    /// Checks a whole log, which ends with the generation `last`. Returns how many records compaction has removed.
    pub(super) fn check(&mut self, site: u8, log: &Log, last: usize) -> usize {
        self.note(site, log, true);
        let place = format!("{:?} of cluster {site}", self.partition);
        for (offset, entry) in &log.entries {
            let expected = (0..last).find(|number| *offset < self.stop_offset(*number)).unwrap_or(last);
            assert_eq!(generation_of(entry), expected, "2: {place} has {entry:?} at {offset}");
        }
        let mut compacted = 0;
        for (number, offset, content) in self.history(last).filter(|it| it.1 < log.end) {
            let is_deleted =
                offset < log.start && self.generations[number..].iter().any(|it| offset < it.deletable_end);
            if !is_deleted && !log.entries.contains_key(&offset) {
                let is_compacted = self.is_compacted && self.is_obsolete(number, offset, content);
                assert!(is_compacted, "6: {place} starts at {}, and lacks {content:?} at {offset}", log.start);
                compacted += 1;
            }
        }
        let is_gapless = i64::try_from(log.entries.len()) == Ok(log.end - log.start);
        assert!(is_gapless || self.is_compacted, "6: {place} has a gap: {log:?}");
        compacted
    }

    /// Whether compaction may remove a record. Tombstones and markers do not get old enough for that.
    fn is_obsolete(&self, generation: usize, offset: i64, content: &Content) -> bool {
        let Content::Data(key, _) = content else { return false };
        let later = || self.generations[generation..].iter().flat_map(|it| it.committed.range(offset + 1..));
        // The topic has one producer at a time, so the next marker ends the transaction. Each cluster may have its own.
        let is_aborted = self.generations[generation..].iter().take(2).any(|it| {
            let mut markers = it.committed.range(offset + 1..).filter(|it| !matches!(it.1, Content::Data(..)));
            markers.next().is_some_and(|it| *it.1 == Content::Abort)
        });
        is_aborted || later().any(|(_, it)| matches!(it, Content::Data(other, _) if other == key))
    }

    /// Checks where a generation has ended at the mirror. Returns whether acknowledged records were left behind.
    pub(super) fn check_stop(&self, generation: usize, is_planned: bool) -> bool {
        let (partition, stop) = (self.partition, self.stop_offset(generation));
        let Generation { acknowledged_end, mirrored_end, .. } = self.generations[generation];
        let mut own = self.generations[generation + 1].committed.values();
        let first = own.find(|content| is_planned || **content != Content::Abort);
        assert!(stop == 0 || first == Some(&Content::Reset), "4: {partition:?} has {first:?} behind the copies");
        assert!(mirrored_end <= stop, "6: {partition:?} has stopped at {stop}, after it had served {mirrored_end}");
        assert!(acknowledged_end <= stop || !is_planned, "7: {partition:?} has {stop} of {acknowledged_end} offsets");
        acknowledged_end > stop
    }
}
