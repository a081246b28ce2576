//! Tests of what a response means.

use dohle_protocol::mirrors::MirrorFailureCause::{self, Compacted, Damaged, Replaced};

use super::*;
use crate::copying::checks::tests::{batch, header};

const ATTRIBUTES_LOW_AT: usize = 22;
const TRANSACTIONAL: u8 = 0x10;
const CONTROL: u8 = 0x20;

/// A log that ends at offset 10.
const LOG: MirrorLog = MirrorLog {
    end: Offset(10),
    is_empty: false,
    may_compact: false,
    base_epoch: LeaderEpoch(100),
    expectation: Expectation::NextRecords,
    errors: 0,
    misplaced: None,
};
const PERSISTENT: MirrorLog = MirrorLog {
    errors: DAMAGED_ATTEMPTS,
    ..LOG
};

/// Batches of two records each at these offsets.
fn batches(offsets: &[i64]) -> Vec<u8> {
    offsets
        .iter()
        .flat_map(|offset| batch(*offset, 1, "a"))
        .collect()
}

fn step(log: MirrorLog, records: &[u8], facts: GapFacts) -> Step {
    let response = Response {
        records,
        source_end: Offset(50),
        source_epoch: LeaderEpoch(1),
        size_bytes_max: 1000,
    };
    decide(&log, response, facts)
}

fn expecting(expectation: Expectation, records: &[u8]) -> Step {
    step(
        MirrorLog { expectation, ..LOG },
        records,
        GapFacts::default(),
    )
}

/// The step that appends these batches of a response, counted from 0.
fn append(numbers: Range<usize>) -> Step {
    let size_bytes = batches(&[0]).len();
    Step::Append {
        bytes: numbers.start * size_bytes..numbers.end * size_bytes,
        precedes_damage: false,
        shows_compaction: false,
    }
}

fn failure(step: Step) -> (MirrorFailureCause, i64) {
    match step {
        Step::Fail(failure) | Step::Skip { failure, .. } => {
            (failure.cause, failure.recovery_offset.0)
        }
        other => panic!("{other:?} is no failure"),
    }
}

#[test]
fn log_goes_on_only_after_its_own_last_batch() {
    let last = Expectation::LastBatch(header(&batches(&[8])));
    assert_eq!(last.fetch_offset(LOG.end), Offset(9));

    assert_eq!(expecting(last, &[]), Step::Wait);
    assert_eq!(expecting(last, &batches(&[8])), Step::Confirm);
    assert_eq!(expecting(last, &batches(&[8, 10, 12])), append(1..3));
    assert_eq!(failure(expecting(last, &batch(8, 1, "b"))), (Replaced, 10));
    assert_eq!(failure(expecting(last, &batches(&[10]))), (Replaced, 10));
}

#[test]
fn only_an_empty_log_takes_a_batch_that_begins_before_its_end() {
    let records = batches(&[9, 11]);
    let empty = MirrorLog {
        is_empty: true,
        ..LOG
    };

    assert_eq!(step(empty, &records, GapFacts::default()), append(0..2));
    assert_eq!(
        failure(step(LOG, &records, GapFacts::default())),
        (Replaced, 10)
    );
}

#[test]
fn overtaken_log_continues_with_the_batch_that_has_the_start_of_the_source() {
    let start = |offset| Expectation::SourceStart(Offset(offset));

    assert_eq!(
        expecting(start(21), &batches(&[20])),
        Step::PassDeleted(Offset(20))
    );
    assert_eq!(expecting(start(21), &[]), Step::Starve);
    assert_eq!(expecting(start(50), &[]), Step::PassDeleted(Offset(50)));
}

#[test]
fn last_batch_after_a_gap_is_taken_once_the_source_returns_it_for_its_own_offsets() {
    let compacted = GapFacts {
        is_compacted: true,
        ..GapFacts::default()
    };
    let records = batches(&[20]);
    let raw = *records.first_chunk().unwrap();
    assert_eq!(step(LOG, &batches(&[10, 20]), compacted), append(0..1));
    assert_eq!(step(LOG, &records, compacted), Step::FetchAgain(raw));

    let expectation = Expectation::DoubtedBatch(raw);
    let doubting = MirrorLog {
        expectation,
        ..PERSISTENT
    };
    assert_eq!(expectation.fetch_offset(LOG.end), Offset(21));
    assert_eq!(step(doubting, &[], compacted), Step::Wait);
    assert_eq!(step(doubting, &records, compacted), append(0..1));

    let other = batch(20, 1, "b");
    assert_eq!(step(doubting, &other, compacted), Step::Misplaced(raw));

    let again = MirrorLog {
        misplaced: Some(raw),
        ..doubting
    };
    assert_eq!(failure(step(again, &other, compacted)), (Damaged, 12));
}

#[test]
fn damage_fails_the_partition_only_if_it_persists() {
    let mut flipped = batches(&[10, 12]);
    flipped[65] ^= 1;
    let cut_short = batches(&[10])[..65].to_vec();
    let from_future = batch(10, 100, "a");

    for records in [flipped, cut_short, from_future] {
        let once = MirrorLog { errors: 1, ..LOG };
        let retry = Step::Retry(damaged_batch(LOG.end));

        assert_eq!(step(once, &records, GapFacts::default()), retry);
        assert_eq!(
            failure(step(PERSISTENT, &records, GapFacts::default())),
            (Damaged, 12)
        );
    }
}

#[test]
fn epoch_that_the_source_has_not_reached_is_neither_copied_nor_given_to_the_skipped_offsets() {
    let raised = batch(12, 2, "a");
    let records = [batches(&[10]), raised.clone()].concat();
    assert_eq!(step(LOG, &records, GapFacts::default()), append(0..1));

    let log = MirrorLog {
        end: Offset(12),
        ..PERSISTENT
    };
    let skip = step(log, &raised, GapFacts::default());
    assert!(matches!(skip, Step::Skip { epoch: None, .. }), "{skip:?}");
    assert_eq!(failure(skip), (Damaged, 14));
}

#[test]
fn gap_is_taken_if_it_is_waived_explained_or_part_of_history() {
    let records = batches(&[14, 16, 18, 20]);

    for bits in 0..32 {
        let [
            is_waived,
            is_compacted,
            may_have_missed_deletes,
            is_first_copy,
            has_open_transaction,
        ] = [0, 1, 2, 3, 4].map(|bit| bits >> bit & 1 == 1);
        let facts = GapFacts {
            is_waived,
            is_compacted,
            may_have_missed_deletes,
            is_first_copy,
            has_open_transaction,
        };
        let decided = step(PERSISTENT, &records, facts);

        let may_hide_delete = if is_compacted {
            may_have_missed_deletes
        } else {
            has_open_transaction
        };
        if is_waived || ((is_compacted || is_first_copy) && !may_hide_delete) {
            assert_eq!(decided, append(0..4), "{facts:?}");
        } else if is_compacted {
            assert_eq!(failure(decided), (Compacted, 0), "{facts:?}");
        } else {
            let recovery_offset = if has_open_transaction { 10 } else { 14 };
            assert_eq!(failure(decided), (Damaged, recovery_offset), "{facts:?}");
        }
    }
}

#[test]
fn response_with_two_gaps_shows_compaction_and_so_explains_them() {
    let records = batches(&[14, 16, 20, 22]);
    let expected = Step::Append {
        bytes: 0..records.len(),
        precedes_damage: false,
        shows_compaction: true,
    };
    assert_eq!(step(LOG, &records, GapFacts::default()), expected);

    let late = GapFacts {
        may_have_missed_deletes: true,
        ..GapFacts::default()
    };
    assert_eq!(failure(step(LOG, &records, late)), (Compacted, 0));
}

#[test]
fn records_before_an_unexplained_gap_are_copied() {
    assert_eq!(
        step(LOG, &batches(&[10, 12, 20, 22]), GapFacts::default()),
        append(0..2)
    );
}

#[test]
fn first_copy_stops_at_a_gap_within_a_transaction_of_the_same_response() {
    let first_copy = GapFacts {
        is_first_copy: true,
        ..GapFacts::default()
    };
    let with_attributes = |offset, attributes| {
        let mut bytes = batches(&[offset]);
        bytes[ATTRIBUTES_LOW_AT] = attributes;
        bytes
    };
    let begun = with_attributes(10, TRANSACTIONAL);
    let marker = with_attributes(12, TRANSACTIONAL | CONTROL);
    let later = batches(&[20, 22]);

    assert_eq!(
        step(LOG, &[&begun[..], &later].concat(), first_copy),
        append(0..1)
    );
    assert_eq!(
        step(LOG, &[begun, marker, later].concat(), first_copy),
        append(0..4)
    );
}
