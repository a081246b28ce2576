use dohle_model::{PartitionIndex, TopicId, Uuid};

use super::*;

fn tail(leader_epoch: i32, offsets: Range<i64>, epochs: &[(i32, i64)]) -> Tail {
    Tail {
        partition: (TopicId(Uuid([7; 16])), PartitionIndex(3)),
        leader_epoch: LeaderEpoch(leader_epoch),
        offsets: Offset(offsets.start)..Offset(offsets.end),
        epochs: epochs
            .iter()
            .map(|(epoch, start)| (LeaderEpoch(*epoch), Offset(*start)))
            .collect(),
        last_stable_offset: Offset(offsets.end),
        newest_ms: -1,
        size_bytes: 7,
        batches: "batches".into(),
    }
}

/// The ends of the tails that continue a log.
fn ends(tails: &[Tail], offset: i64, epoch: Option<i32>) -> Vec<i64> {
    let end = LogEnd {
        offset: Offset(offset),
        epoch: epoch.map(LeaderEpoch),
    };

    continuation(tails, end)
        .iter()
        .map(|tail| tail.offsets.end.0)
        .collect()
}

#[test]
fn tails_continue_a_log_as_far_as_none_is_missing() {
    let tails = [
        tail(1, 9..12, &[(1, 8)]),
        tail(1, 4..7, &[(0, 3), (1, 4)]),
        tail(1, 7..8, &[(1, 6)]),
    ];
    assert_eq!(ends(&tails, 4, Some(0)), [7, 8]);
    assert_eq!(ends(&tails, 5, Some(1)), [7, 8]);
    assert_eq!(ends(&tails, 5, None), [7, 8]);
    assert_eq!(ends(&tails, 3, Some(0)), [0; 0]);
}

#[test]
fn two_histories_are_never_joined() {
    let first = [tail(1, 4..8, &[(1, 3)]), tail(1, 8..12, &[(1, 7)])];
    let tails = [&first[..], &[tail(2, 4..9, &[(1, 3), (2, 6)])]].concat();
    assert_eq!(ends(&tails, 4, Some(1)), [9]);
    assert_eq!(ends(&tails, 7, Some(1)), [8, 12]);
    assert_eq!(ends(&tails, 7, Some(3)), [0; 0]);
}

#[test]
fn objects_are_read_back_and_damage_is_detected() {
    let tails = vec![tail(1, 4..7, &[(0, 3), (1, 4)]), tail(5, 0..1 << 40, &[])];
    let object = Tail::encode_all(&tails);
    assert_eq!(Tail::decode_all(&object), Some(tails));

    for position in 0..object.len() {
        let mut damaged = object.to_vec();
        damaged[position] ^= 1;
        assert_eq!(Tail::decode_all(&damaged.into()), None, "byte {position}");
    }
}
