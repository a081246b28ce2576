//! Logs that were compacted for years: recovery must tell their gaps from lost records.

use std::sync::Arc;

use bytes::Bytes;
use dohle_config::TopicConfig;
use dohle_log::{OpenOptions, PartitionLog};
use dohle_model::{LeaderEpoch, Offset};
use dohle_seams::Disk;
use dohle_seams::simulated::SimulatedDisk;
use proptest::prelude::*;

use crate::compaction::compacted;
use crate::support::*;

/// A batch of one record. Later offsets have later timestamps.
fn batch_at(offset: i64) -> Bytes {
    let batch = Sent::at(&[offset + 1]).batch(0);
    let prefix = batch.header.patched_prefix(offset, 0);
    [&prefix[..], &batch.bytes[prefix.len()..]].concat().into()
}

fn reopen(disk: &Arc<SimulatedDisk>, clean_shutdown: bool) -> PartitionLog {
    let config = TopicConfig {
        segment_bytes: 600,
        segment_ms: i64::MAX,
        ..compacted()
    };

    PartitionLog::open(OpenOptions {
        clean_shutdown,
        ..options(disk, config)
    })
    .unwrap()
}

fn offsets(log: &PartitionLog) -> Vec<i64> {
    all_records(log)
        .into_iter()
        .map(|(offset, ..)| offset)
        .collect()
}

fn follow(log: &mut PartitionLog, offsets: &[i64]) {
    offsets.iter().for_each(|offset| {
        log.append_as_follower(&batch_at(*offset), LeaderEpoch(0), NOW)
            .unwrap()
    });
}

/// A disk with segments, given by their base offsets and the offsets of their batches.
fn stored(segments: &[(i64, &[i64])]) -> Arc<SimulatedDisk> {
    let disk = disk(1);
    disk.create_directories(FOLDER.as_ref()).unwrap();

    for (base, offsets) in segments {
        let batches: Vec<Bytes> = offsets.iter().map(|offset| batch_at(*offset)).collect();
        disk.replace_file(&path(&format!("{base:020}.log")), &batches.concat())
            .unwrap();
    }

    disk
}

/// Writes the indexes that the first segment got when it was sealed with a last batch at `last_offset`.
fn seal_first_segment(disk: &SimulatedDisk, last_offset: u32) {
    let entry = [
        &(i64::from(last_offset) + 1).to_be_bytes()[..],
        &last_offset.to_be_bytes(),
    ]
    .concat();
    disk.replace_file(&path(&format!("{:020}.timeindex", 0)), &entry)
        .unwrap();
    disk.replace_file(&path(&format!("{:020}.index", 0)), &[])
        .unwrap();
}

fn sparse_offsets() -> impl Strategy<Value = Vec<i64>> {
    let step = prop_oneof![4 => 1_i64..3, 2 => 1_i64..1 << 31, 1 => (1_i64 << 31) - 3..(1 << 31) + 3, 1 => 1_i64..1 << 34];
    prop::collection::vec(step, 1..30).prop_map(|mut offsets| {
        (1..offsets.len()).for_each(|at| offsets[at] += offsets[at - 1]);
        offsets
    })
}

proptest! {
    #[test]
    fn copied_log_with_gaps_survives_a_kill_and_a_clean_shutdown(copied in sparse_offsets()) {
        let disk = disk(1);
        follow(&mut reopen(&disk, false), &copied);
        let mut log = reopen(&disk, false);
        prop_assert_eq!(&offsets(&log), &copied);
        log.close().unwrap();
        prop_assert_eq!(offsets(&reopen(&disk, true)), copied);
    }

    #[test]
    fn power_failure_takes_only_the_end_of_a_log_with_gaps(copied in sparse_offsets(), seed in any::<u64>()) {
        let disk = disk(seed);
        follow(&mut reopen(&disk, false), &copied);
        disk.power_loss();
        let mut log = reopen(&disk, false);
        let end = log.reader().log_end_offset().0;
        follow(&mut log, &copied[copied.partition_point(|offset| *offset < end)..]);
        prop_assert_eq!(offsets(&log), copied);
    }

    #[test]
    fn log_that_was_truncated_in_a_gap_goes_on_from_there(copied in sparse_offsets(), at in any::<prop::sample::Index>()) {
        let disk = disk(1);
        let mut log = reopen(&disk, false);
        follow(&mut log, &copied);
        let end = at.get(&copied) - 1;
        log.truncate_to(Offset(end)).unwrap();
        let more: Vec<i64> = (end..end + 5).collect();
        follow(&mut log, &more);
        drop(log);
        let expected: Vec<i64> = copied.into_iter().filter(|offset| *offset < end).chain(more).collect();
        prop_assert_eq!(offsets(&reopen(&disk, false)), expected);
    }
}

#[test]
fn gaps_that_earlier_releases_have_left_cost_no_record() {
    const FAR: i64 = 5_000_000_000;

    let layouts: [&[(i64, &[i64])]; 4] = [
        &[(0, &[0, 1]), (FAR, &[FAR, FAR + 1])],
        // After a full segment, the batch went into one whose index cannot reach it.
        &[(0, &[0, 1]), (2, &[FAR]), (FAR + 1, &[FAR + 1])],
        &[(0, &[0, 1]), (2, &[FAR]), (FAR + 5, &[FAR + 5])],
        &[(0, &[0, 1]), (2, &[FAR])],
    ];

    for (layout, is_clean) in layouts
        .into_iter()
        .flat_map(|layout| [(layout, false), (layout, true)])
    {
        let expected: Vec<i64> = layout
            .iter()
            .flat_map(|(_, offsets)| offsets.iter().copied())
            .collect();
        let disk = stored(layout);
        assert_eq!(offsets(&reopen(&disk, is_clean)), expected, "{layout:?}");
        assert_eq!(
            offsets(&reopen(&disk, false)),
            expected,
            "{layout:?}, after another kill"
        );
    }
}

#[test]
fn time_index_tells_the_gap_of_a_kafka_follower_from_lost_batches() {
    for next in [20, 5_000_000_000] {
        for (sealed_after, is_whole) in [(7, true), (9, false)] {
            let disk = stored(&[(0, &[0, 7]), (next, &[next])]);
            seal_first_segment(&disk, sealed_after);

            let expected = if is_whole {
                vec![0, 7, next]
            } else {
                vec![0, 7]
            };
            assert_eq!(offsets(&reopen(&disk, false)), expected);
            assert_eq!(
                names(&disk).contains(&format!("{next:020}.log.damaged")),
                !is_whole
            );
        }
    }
}

#[test]
fn damaged_last_batch_is_set_aside_unless_the_disk_is_full() {
    let damaged = batch_at(1).slice(..100);
    for is_full in [false, true] {
        let disk = disk(1);
        follow(&mut reopen(&disk, false), &[0]);
        disk.replace_file(
            &path(&format!("{:020}.log", 0)),
            &[batch_at(0), damaged.clone()].concat(),
        )
        .unwrap();
        disk.set_capacity_bytes(is_full.then(|| disk.used_bytes()));
        assert_eq!(offsets(&reopen(&disk, false)), [0]);

        let kept = disk
            .read_to_end(&path(&format!("{:020}.log.damaged", 1)))
            .ok();
        assert_eq!(kept, (!is_full).then(|| damaged.to_vec()));
    }
}
