//! Tests of the decisions about remote segments.

#![expect(
    clippy::disallowed_methods,
    reason = "a manifest is tested without its gate"
)]

use proptest::prelude::*;

use super::*;
use crate::removal::{ManifestChange, change_manifest};

fn log(start: i64, local_base: i64, end: i64, epochs: &[(i32, i64)]) -> LocalLog {
    let epochs = epochs
        .iter()
        .map(|(epoch, start)| (LeaderEpoch(*epoch), Offset(*start)))
        .collect();

    LocalLog {
        start: Offset(start),
        local_base: Offset(local_base),
        end: Offset(end),
        epochs,
    }
}

fn elect(manifest: &mut Manifest, log: &LocalLog) -> Vec<RemoteSegment> {
    change_manifest(
        manifest,
        ManifestChange::Claim(log.epochs.last().unwrap().0),
        log,
    )
    .unwrap()
    .segments
}

/// A record has one byte, and its offset is its time.
fn upload(manifest: &mut Manifest, log: &LocalLog, end: i64) -> SegmentId {
    let base_offset = manifest.offsets.end;
    let stored_end = Offset(end);
    let id = SegmentId {
        base_offset,
        leader_epoch: manifest.leader_epoch,
        attempt: u32::MAX,
    };

    let stored_bytes = u32::try_from(end - base_offset.0).unwrap();
    manifest.append(
        RemoteSegment {
            id,
            stored_end,
            offsets: base_offset..stored_end,
            newest_ms: end - 1,
            stored_bytes,
        },
        log,
    );

    id
}

/// Three segments of ten records, all in epoch 0.
fn uploaded() -> Manifest {
    let mut manifest = Manifest::default();
    let log = log(0, 0, 35, &[(0, 0)]);
    elect(&mut manifest, &log);

    for end in [10, 20, 30] {
        upload(&mut manifest, &log, end);
    }

    manifest
}

fn ranges(manifest: &Manifest) -> Vec<(i64, i64)> {
    manifest
        .segments
        .iter()
        .map(|segment| (segment.offsets.start.0, segment.offsets.end.0))
        .collect()
}

#[test]
fn unclean_leader_deletes_nothing_and_the_former_one_gets_its_segments_back() {
    let mut manifest = uploaded();
    let stale = log(0, 12, 25, &[(0, 0), (1, 15)]);
    assert_eq!(elect(&mut manifest, &stale), []);
    assert_eq!(
        (ranges(&manifest), manifest.restorable_end()),
        (vec![(0, 10), (10, 15)], Offset(10))
    );

    upload(&mut manifest, &stale, 25);
    assert_eq!(
        elect(&mut manifest, &log(0, 30, 35, &[(0, 0), (2, 35)])),
        []
    );
    assert_eq!(ranges(&manifest), [(0, 10), (10, 15), (15, 20), (20, 30)]);
    assert_eq!(
        (manifest.summary().size_bytes, manifest.summary().gap),
        (30, None)
    );
}

#[test]
fn deletion_by_an_earlier_leader_holds_but_spares_the_records_of_an_unclean_one() {
    let mut manifest = uploaded();
    let expiry = ManifestChange::Retention(Retention::default());
    assert_eq!(
        change_manifest(&mut manifest, expiry, &log(22, 22, 35, &[(0, 0)]))
            .unwrap()
            .segments
            .len(),
        2
    );

    let mut clean = manifest.clone();
    elect(&mut clean, &log(0, 10, 35, &[(0, 0), (1, 35)]));
    assert_eq!(clean.offsets, Offset(22)..Offset(30));

    elect(&mut manifest, &log(0, 0, 40, &[(0, 0), (1, 5), (2, 40)]));
    assert_eq!(
        (manifest.offsets.clone(), ranges(&manifest)),
        (Offset(5)..Offset(5), vec![])
    );
}

#[test]
fn leader_that_has_lost_its_epochs_keeps_the_segments() {
    let mut manifest = uploaded();
    elect(&mut manifest, &log(0, 30, 30, &[(4, 30)]));

    assert_eq!(
        manifest,
        Manifest {
            leader_epoch: LeaderEpoch(4),
            ..uploaded()
        }
    );
}

#[test]
fn epoch_that_is_used_twice_is_not_taken_for_the_same() {
    let mut manifest = uploaded();
    let first = log(0, 0, 50, &[(0, 0), (1, 30)]);
    elect(&mut manifest, &first);
    upload(&mut manifest, &first, 50);
    assert_eq!(
        manifest.uploaded_end(&log(0, 10, 60, &[(0, 0), (1, 20)])),
        Offset(20)
    );
}

#[test]
fn old_manifest_leaves_a_gap_which_a_replica_with_these_records_keeps_and_fills() {
    let mut manifest = uploaded();
    let leader = log(0, 40, 50, &[(0, 0), (1, 45)]);
    elect(&mut manifest, &leader);
    upload(&mut manifest, &leader, 50);
    assert_eq!(manifest.summary().gap, Some(Offset(30)..Offset(40)));

    let other = log(0, 25, 50, &[(0, 0), (1, 45), (2, 50)]);
    assert_eq!(manifest.uploaded_end(&other), Offset(30));

    elect(&mut manifest, &other);
    assert_eq!(
        (manifest.offsets.end, manifest.summary().gap),
        (Offset(30), None)
    );
}

#[test]
fn old_manifest_of_an_unclean_leader_leaves_a_gap_where_other_records_were_deleted() {
    let mut manifest = uploaded();
    let unclean = log(0, 0, 40, &[(0, 0), (1, 5)]);
    manifest.expire(Offset(30), Retention::default());
    elect(&mut manifest, &unclean);
    upload(&mut manifest, &unclean, 15);
    manifest.expire(Offset(8), Retention::default());

    assert_eq!(
        elect(&mut manifest, &log(8, 25, 40, &[(0, 0), (1, 5), (2, 40)])),
        []
    );
    assert_eq!(
        (manifest.offsets.start, manifest.summary().gap),
        (Offset(8), Some(Offset(15)..Offset(25)))
    );
    assert_eq!(Manifest::decode(&manifest.encode()), Some(manifest));
}

#[test]
fn records_that_were_deleted_before_their_upload_leave_no_gap() {
    for epochs in [&[(0, 0), (2, 50)], &[(0, 40), (2, 50)]] {
        let mut manifest = uploaded();
        manifest.expire(Offset(40), Retention::default());
        upload(&mut manifest, &log(40, 40, 50, &[(0, 40)]), 45);
        elect(&mut manifest, &log(0, 30, 35, &[(0, 0), (1, 35)]));
        elect(&mut manifest, &log(0, 45, 50, epochs));
        assert_eq!(
            (manifest.offsets.start, ranges(&manifest)),
            (Offset(40), vec![(40, 45)])
        );
    }
}

#[test]
fn records_from_before_tiering_was_off_leave_no_gap() {
    for (uploaded_again, start) in [(15, 20), (25, 10)] {
        let mut manifest = uploaded();
        manifest.clear(Offset(10));
        upload(&mut manifest, &log(10, 10, 35, &[(0, 10)]), uploaded_again);
        elect(&mut manifest, &log(10, 20, 35, &[(0, 10), (1, 35)]));
        assert_eq!(
            (manifest.offsets.start, manifest.summary().gap),
            (Offset(start), None)
        );
    }
}

#[test]
fn returning_leader_starts_after_what_has_expired_meanwhile() {
    let mut manifest = uploaded();
    elect(&mut manifest, &log(0, 0, 10, &[(0, 0), (1, 10)]));

    manifest.expire(
        Offset(0),
        Retention {
            oldest_ms: Some(20),
            excess_bytes: None,
        },
    );

    elect(&mut manifest, &log(0, 0, 5, &[(0, 0), (2, 5)]));
    elect(&mut manifest, &log(0, 30, 35, &[(0, 0), (3, 35)]));
    assert_eq!(
        (manifest.offsets.start, ranges(&manifest)),
        (Offset(20), vec![(20, 30)])
    );
}

#[test]
fn retention_takes_whole_segments_and_counts_deleted_ones_once() {
    for (start, oldest_ms, excess_bytes, expected) in [
        (0, Some(9), None, 0),
        (0, Some(20), None, 20),
        (0, None, Some(19), 10),
        (12, None, Some(19), 12),
        (33, None, None, 33),
    ] {
        let mut manifest = uploaded();
        manifest.expire(
            Offset(start),
            Retention {
                oldest_ms,
                excess_bytes,
            },
        );

        assert_eq!(manifest.offsets, Offset(expected)..Offset(expected.max(30)));
    }
}

#[test]
fn format_stays_readable_and_every_damaged_byte_is_noticed() {
    let bytes = uploaded().encode();
    let segment = |later_ms| [0, 0, 20, 0, later_ms, 0, 0xfe, 0xff, 0xff, 0xff, 0x1f, 20];
    let content = [
        &[0, 0, 0, 0, 60, 0, 2, 0, 0, 6][..],
        &segment(18),
        &segment(20),
        &segment(20),
        &[0],
    ]
    .concat();

    assert_eq!(bytes, crate::encoding::seal(*b"DPM0", &content));

    for at in 0..bytes.len() {
        let mut damaged = bytes.to_vec();
        damaged[at] ^= 1;
        assert_eq!(
            (Manifest::decode(&damaged), Manifest::decode(&bytes[..at])),
            (None, None)
        );
    }
}

/// A log with the epoch of each of its records.
#[derive(Clone, Default)]
struct Replica {
    records: Vec<i32>,
    local_base: i64,
}

impl Replica {
    fn log(&self, epoch: i32) -> LocalLog {
        let mut epochs: Vec<(i32, i64)> = self
            .records
            .iter()
            .copied()
            .chain([epoch])
            .zip(0..)
            .collect();

        epochs.dedup_by_key(|(epoch, _)| *epoch);
        log(0, self.local_base, self.records.len() as i64, &epochs)
    }
}

proptest! {
    #[test]
    fn any_leader_finds_exactly_its_own_records(steps in prop::collection::vec((0..3_usize, 0..6_usize, 0..32_u8), 0..120)) {
        let mut manifest = Manifest::default();
        let mut objects = BTreeMap::new();
        let mut replicas = vec![Replica::default(); 3];
        for (epoch, (leader, appended, choices)) in (0..).zip(steps) {
            let chosen = |bit: u8| choices >> bit & 1 == 1;
            replicas[leader].records.extend(vec![epoch; appended]);
            if chosen(0) {
                replicas[(leader + 1) % 3] = replicas[leader].clone();
            }
            replicas[leader].records.extend(vec![epoch; appended]);
            let log = replicas[leader].log(epoch);
            // Otherwise the bucket is down for all of this epoch.
            if chosen(1) || chosen(2) {
                prop_assert_eq!(elect(&mut manifest, &log), []);
                if chosen(3) && manifest.offsets.end < log.end {
                    objects.insert(upload(&mut manifest, &log, log.end.0), replicas[leader].records.clone());
                }
                prop_assert_eq!(manifest.summary().gap, None);
                for segment in &manifest.segments {
                    let used = segment.offsets.start.0 as usize..segment.offsets.end.0 as usize;
                    prop_assert_eq!(&objects[&segment.id][used.clone()], &replicas[leader].records[used]);
                }
                prop_assert_eq!(Manifest::decode(&manifest.encode()), Some(manifest.clone()));
            }
            if chosen(4) {
                for replica in &mut replicas {
                    replica.local_base = replica.local_base.max(manifest.uploaded_end(&replica.log(i32::MAX)).0);
                }
            }
        }
    }
}

#[test]
fn segment_that_does_not_continue_the_manifest_is_refused() {
    let mut manifest = uploaded();
    let overlapping = manifest.segments[2].clone();
    change_manifest(
        &mut manifest,
        ManifestChange::Upload(overlapping),
        &log(0, 0, 35, &[(0, 0)]),
    )
    .unwrap_err();

    assert_eq!(manifest, uploaded());
}

#[test]
fn only_segments_that_no_leader_can_list_again_may_be_deleted() {
    let manifest = uploaded();
    let listed = manifest.segments[0].id;
    let unlisted = SegmentId {
        attempt: 1,
        ..listed
    };

    let of_later_leader = SegmentId {
        leader_epoch: LeaderEpoch(1),
        ..listed
    };
    let is_garbage =
        [listed, unlisted, of_later_leader].map(|segment| manifest.is_garbage(segment));
    assert_eq!(is_garbage, [false, true, false]);
}
