//! Tests of the comparison with the source.

use dohle_protocol::mirrors::MirrorFailureCause::{Diverged, Replaced};
use dohle_protocol::record_batch::BatchBuilder;

use super::*;
use crate::copying::gaps::{gaps, looks_compacted};

/// A batch of two records.
pub(crate) fn batch(offset: i64, epoch: i32, value: &str) -> Vec<u8> {
    let mut builder = BatchBuilder::default();
    for _ in 0..2 {
        builder.record(1, None, Some(value.as_bytes()), &[]);
    }

    let bytes = builder.build();
    [
        &header(&bytes).patched_prefix(offset, epoch),
        &bytes[BatchHeader::PREFIX_BYTES..],
    ]
    .concat()
}

pub(crate) fn header(batch: &[u8]) -> BatchHeader {
    BatchHeader::decode(batch).unwrap()
}

#[test]
fn source_that_has_lost_records_allows_a_truncation_only_if_its_epochs_go_on() {
    // Epoch 1 ends at 50, and epoch 3 at 100.
    let own = LogEnd {
        offset: Offset(100),
        epoch: Some(LeaderEpoch(3)),
        batch: None,
        truncation_limit: Offset(40),
        own_start: Some(Offset(10)),
    };

    for (current, start, (epoch, end), expected) in [
        (3, 0, (3, 100), None),
        (5, 120, (3, 120), None),
        (4, 0, (3, 90), Some((Diverged, 90))),
        (4, 0, (2, 130), Some((Diverged, 50))),
        (4, 10, (1, 30), Some((Diverged, 0))),
        (4, 90, (3, 90), Some((Replaced, 100))),
        (3, 0, (3, 90), Some((Replaced, 100))),
        (1, 0, (1, 200), Some((Replaced, 100))),
    ] {
        let epoch_end = Some((LeaderEpoch(epoch), Offset(end)));
        let source = SourceLog {
            leader_epoch: LeaderEpoch(current),
            start: Offset(start),
            epoch_end,
        };
        let failure = compare_epochs(own, source, |epoch| {
            Some(Offset(if epoch.0 < 3 { 50 } else { 100 }))
        })
        .err();
        assert_eq!(
            failure.map(|it| (it.cause, it.recovery_offset.0)),
            expected,
            "{source:?}"
        );
    }
}

#[test]
fn last_batch_may_differ_only_by_compaction() {
    let [own, other, later] =
        [(4, "a"), (4, "b"), (6, "a")].map(|(offset, value)| header(&batch(offset, 1, value)));
    assert!(is_same_batch(&own, &own, false) && !is_same_batch(&own, &other, true));
    assert!(is_same_batch(
        &own,
        &BatchHeader {
            record_count: 1,
            ..other
        },
        true
    ));
    assert!(!is_same_batch(
        &own,
        &BatchHeader {
            partition_leader_epoch: 2,
            ..own
        },
        true
    ));
    assert!(is_same_batch(&own, &later, true) && !is_same_batch(&own, &later, false));
}

#[test]
fn batches_are_taken_up_to_the_first_that_does_not_fit() {
    let first = batch(4, 1, "a");
    let old = |offset: i64| [&offset.to_be_bytes()[..], &14_i32.to_be_bytes(), &[0; 14]].concat();
    for (next, expected) in [
        (batch(6, 1, "cut")[..65].to_vec(), None),
        (batch(1 << 32, 1, "distant"), None),
        (
            batch(1 << 41, 1, "beyond the source"),
            Some(BatchObstacle::Malformed),
        ),
        (
            [batch(14, 1, "misplaced"), batch(8, 1, "next")].concat(),
            Some(BatchObstacle::Malformed),
        ),
        (batch(5, 1, "overlaps"), Some(BatchObstacle::Malformed)),
        (
            batch(i64::MAX, 1, "overflows"),
            Some(BatchObstacle::Malformed),
        ),
        (batch(6, 100, "own epoch"), Some(BatchObstacle::LateEpoch)),
        (
            [old(6), old(9), batch(10, 1, "new")].concat(),
            Some(BatchObstacle::OldFormat(Offset(10))),
        ),
    ] {
        let records = [first.clone(), next].concat();
        let accepted = inspect_batches(&records, Offset(5), Offset(1 << 40), LeaderEpoch(100));
        assert_eq!(
            (accepted.size_bytes, accepted.obstacle),
            (first.len(), expected)
        );
    }
}

#[test]
fn damaged_count_of_offsets_does_not_skip_the_next_records() {
    let mut damaged = batch(10, 1, "a");
    damaged[LAST_OFFSET_DELTA_AT..][..4].copy_from_slice(&257_i32.to_be_bytes());

    let continues_at = |end| Failure::damaged(Offset(end), &damaged, Offset(1000)).recovery_offset;
    assert_eq!(
        [continues_at(10), continues_at(12)],
        [Offset(12), Offset(268)]
    );
}

#[test]
fn lowered_count_of_offsets_does_not_hide_records_from_the_plan() {
    let mut damaged = batch(10, 1, "a");
    damaged[LAST_OFFSET_DELTA_AT..][..4].fill(0);
    assert_eq!(
        Failure::damaged(Offset(10), &damaged, Offset(1000)).recovery_offset,
        Offset(12)
    );
}

#[test]
fn gaps_before_and_between_batches_are_found() {
    let batches = [batch(10, 1, "a"), batch(12, 1, "b"), batch(20, 1, "c")].concat();
    let found =
        |end| Vec::from_iter(gaps(&batches, Offset(end)).map(|gap| (gap.start.0, gap.end.0)));
    assert_eq!(found(7), [(7, 10), (14, 20)]);
    assert_eq!(found(11), [(14, 20)]);
    assert!(looks_compacted(&batches, Offset(7)) && !looks_compacted(&batches, Offset(10)));
}
