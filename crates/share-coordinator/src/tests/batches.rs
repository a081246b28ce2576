//! Combining state batches, compared with a map from each offset to its state.

use std::collections::BTreeMap;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::broker::{ACKNOWLEDGED, ARCHIVED, ARCHIVING, AVAILABLE, batch};
use crate::StateBatch;
use crate::batches::StateBatches;

/// The delivery count and state of each offset.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct OffsetStates(BTreeMap<i64, (i16, i8)>);

impl OffsetStates {
    pub(super) fn update(&mut self, batches: &[StateBatch], start_offset: i64) {
        for batch in batches {
            let state = (batch.delivery_count, batch.delivery_state);
            for offset in batch.first_offset..=batch.last_offset {
                self.0
                    .entry(offset)
                    .and_modify(|known| *known = state.max(*known))
                    .or_insert(state);
            }
        }

        self.0.retain(|offset, _| *offset >= start_offset);
    }

    /// The fewest batches that describe the offsets.
    pub(super) fn batches(&self) -> Vec<StateBatch> {
        let mut batches: Vec<StateBatch> = Vec::new();
        for (&offset, &(count, state)) in &self.0 {
            match batches.last_mut() {
                Some(last) if *last == batch(last.first_offset, offset - 1, state, count) => {
                    last.last_offset = offset
                }
                _ => batches.push(batch(offset, offset, state, count)),
            }
        }

        batches
    }
}

/// Batches that often overlap or touch. Some are empty.
pub(super) fn any_batches() -> impl Strategy<Value = Vec<StateBatch>> {
    let state = prop::sample::select(vec![AVAILABLE, ACKNOWLEDGED, ARCHIVING, ARCHIVED]);
    let one = (0_i64..50, -1_i64..12, state, 1_i16..4);
    let one = one.prop_map(|(first, more, state, count)| batch(first, first + more, state, count));
    prop::collection::vec(one, 0..6)
}

fn check(
    stored: &[StateBatch],
    changes: &[StateBatch],
    start_offset: i64,
    expected: &[StateBatch],
) {
    let mut batches = StateBatches::combined(stored.to_vec(), 0);
    batches.update(
        &StateBatches::combined(changes.to_vec(), start_offset),
        start_offset,
    );
    assert_eq!(batches.as_slice(), expected);
}

#[test]
fn later_state_splits_a_batch() {
    let expected = [
        batch(0, 3, AVAILABLE, 1),
        batch(4, 5, ACKNOWLEDGED, 1),
        batch(6, 9, AVAILABLE, 1),
    ];
    check(
        &[batch(0, 9, AVAILABLE, 1)],
        &[batch(4, 5, ACKNOWLEDGED, 1)],
        0,
        &expected,
    );
}

#[test]
fn delivery_count_outranks_the_delivery_state() {
    let expected = [batch(0, 4, AVAILABLE, 2), batch(5, 9, ARCHIVED, 1)];
    check(
        &[batch(0, 4, AVAILABLE, 2)],
        &[batch(0, 9, ARCHIVED, 1)],
        0,
        &expected,
    );
}

#[test]
fn start_offset_cuts_a_batch() {
    let stored = [batch(0, 4, AVAILABLE, 1), batch(5, 9, ACKNOWLEDGED, 1)];
    check(
        &stored,
        &[batch(10, 12, ACKNOWLEDGED, 1)],
        7,
        &[batch(7, 12, ACKNOWLEDGED, 1)],
    );
}

#[test]
fn extreme_offsets_do_not_overflow() {
    let all = StateBatches::combined(vec![batch(i64::MIN, i64::MAX, AVAILABLE, 1)], i64::MIN);
    let ends = vec![
        batch(i64::MAX, i64::MAX, ARCHIVED, 1),
        batch(i64::MIN, i64::MIN, ARCHIVED, 1),
    ];
    let mut batches = StateBatches::combined(ends.clone(), i64::MIN);
    batches.update(&all, i64::MIN);

    assert_eq!(
        batches.as_slice(),
        [
            ends[1],
            batch(i64::MIN + 1, i64::MAX - 1, AVAILABLE, 1),
            ends[0]
        ]
    );
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2000, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn each_offset_has_the_highest_state_that_it_was_given(
        updates in prop::collection::vec((any_batches(), -1_i64..20), 1..8),
    ) {
        let mut batches = StateBatches::default();
        let mut model = OffsetStates::default();
        for (changes, start_offset) in updates {
            model.update(&changes, start_offset);
            batches.update(&StateBatches::combined(changes, start_offset), start_offset);
            prop_assert_eq!(batches.as_slice(), model.batches());
        }
    }
}
