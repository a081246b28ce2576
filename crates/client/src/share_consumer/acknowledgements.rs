//! The acknowledgements for one broker, as ranges of offsets.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::TopicIdPartition;

/// The code for offsets that were acquired but have no record, such as those of transaction markers.
const GAP: i8 = 0;

pub(super) type OffsetRange = RangeInclusive<i64>;

/// What becomes of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcknowledgeType {
    /// The record was processed.
    Accept = 1,
    /// The record is delivered again, unless it has reached the group's delivery limit.
    Release = 2,
    /// The record cannot be processed, and is not delivered again.
    Reject = 3,
}

/// Ranges of offsets, each with the code of its type.
#[derive(Debug, Default)]
pub(super) struct Acknowledgements(BTreeMap<TopicIdPartition, Vec<(OffsetRange, i8)>>);

impl Acknowledgements {
    /// Adds offsets that have no acknowledgement yet, in any order. Those without a `kind` are a gap.
    pub(super) fn add(
        &mut self,
        partition: TopicIdPartition,
        offsets: OffsetRange,
        kind: Option<AcknowledgeType>,
    ) {
        let ranges = self.0.entry(partition).or_default();
        let code = kind.map_or(GAP, |kind| kind as i8);

        match ranges.last_mut() {
            Some((last, last_code)) if *last_code == code && last.end() + 1 == *offsets.start() => {
                *last = *last.start()..=*offsets.end();
            }
            _ => ranges.push((offsets, code)),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn partitions(&self) -> impl Iterator<Item = TopicIdPartition> {
        self.0.keys().copied()
    }

    /// The first offset, the last offset and the type of each range, in the ascending order that brokers require.
    pub(super) fn batches(
        &self,
        partition: TopicIdPartition,
    ) -> impl Iterator<Item = (i64, i64, i8)> + use<> {
        let ranges = self.0.get(&partition).into_iter().flatten();
        let mut batches: Vec<_> = ranges
            .map(|(offsets, code)| (*offsets.start(), *offsets.end(), *code))
            .collect();
        batches.sort_unstable();
        batches.into_iter()
    }

    /// The number of records in a partition, and the offsets from the first to the last one. `None` if there are only
    /// gaps.
    pub(super) fn records(&self, partition: TopicIdPartition) -> Option<(u64, OffsetRange)> {
        let batches: Vec<_> = self
            .batches(partition)
            .filter(|(.., code)| *code != GAP)
            .collect();
        let count = batches
            .iter()
            .map(|(first, last, _)| last.abs_diff(*first) + 1)
            .sum();
        Some((count, batches.first()?.0..=batches.last()?.1))
    }
}

#[cfg(test)]
mod tests {
    use dohle_model::Uuid;

    use super::*;

    #[test]
    fn neighbours_of_one_type_form_a_batch_and_batches_ascend() {
        let mut all = Acknowledgements::default();
        let partition = (Uuid::ZERO, 0);
        all.add(partition, 2..=3, None);
        assert_eq!(all.records(partition), None);

        for offset in [0, 1, 4] {
            all.add(partition, offset..=offset, Some(AcknowledgeType::Accept));
        }

        all.add(partition, 5..=5, Some(AcknowledgeType::Reject));
        assert_eq!(
            Vec::from_iter(all.batches(partition)),
            [(0, 1, 1), (2, 3, 0), (4, 4, 1), (5, 5, 3)]
        );
        assert_eq!(all.records(partition), Some((4, 0..=5)));
    }
}
