use dohle_protocol::record_batch::BatchBuilder;

use super::BatchDamage::{LoweredOffset, RaisedOffset};
use super::Verdict::{AfterGap, Damaged, Intact, Unconfirmed};
use super::*;

/// The verdicts on batches of two records with these base offsets, which should lie between 10 and `end`.
fn verdicts(base_offsets: &[i64], end: i64) -> Vec<Verdict> {
    let batch = |base_offset: &i64| {
        let mut builder = BatchBuilder::default();
        builder.record(1, None, Some(b"one"), &[]);
        builder.record(1, None, Some(b"two"), &[]);

        let mut bytes = builder.build().to_vec();
        bytes[..8].copy_from_slice(&base_offset.to_be_bytes());
        bytes
    };

    let records: Vec<u8> = base_offsets.iter().flat_map(batch).collect();
    judge_batches(&records, Offset(10)..Offset(end))
        .map(|batch| batch.verdict)
        .collect()
}

#[test]
fn gap_is_confirmed_only_by_a_later_batch() {
    assert_eq!(verdicts(&[10, 12], 100), [Intact, Intact]);
    assert_eq!(verdicts(&[20, 22], 100), [AfterGap, Intact]);
    assert_eq!(verdicts(&[20, 30], 100), [AfterGap, Unconfirmed]);
}

#[test]
fn overlap_is_blamed_on_the_batch_that_would_fit_elsewhere() {
    assert_eq!(verdicts(&[26, 12], 100)[0], Damaged(RaisedOffset));
    assert_eq!(verdicts(&[26], 12), [Damaged(RaisedOffset)]);
    assert_eq!(verdicts(&[10, 4], 100), [Intact, Damaged(LoweredOffset)]);
    assert_eq!(
        verdicts(&[20, 6], 100),
        [Unconfirmed, Damaged(LoweredOffset)]
    );
}

#[test]
fn offsets_at_the_limits_do_not_overflow() {
    for base_offset in [i64::MIN, -1, i64::MAX - 1, i64::MAX] {
        assert_eq!(
            verdicts(&[base_offset, 12], i64::MAX)[0],
            Damaged(BatchDamage::Header)
        );
    }
}
