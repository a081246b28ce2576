//! Batches of `__consumer_offsets` that earlier releases wrote without a sequence.

use std::sync::Arc;

use dohle_log::{FollowError, LogError, OpenOptions, PartitionLog};
use dohle_model::LeaderEpoch;
use dohle_protocol::record_batch::BatchBuilder;
use dohle_protocol::transactions::{TransactionCheck, TransactionMarker};
use dohle_protocol::validation::ValidatedBatch;
use dohle_seams::Disk;
use dohle_seams::simulated::SimulatedDisk;

use crate::support::*;
use crate::verification::verify;

fn open_offsets(disk: &Arc<SimulatedDisk>, clean_shutdown: bool) -> Result<PartitionLog, LogError> {
    let mut options = OpenOptions {
        clean_shutdown,
        ..options(disk, config())
    };
    options.topic_partition.topic = "__consumer_offsets".into();
    PartitionLog::open(options)
}

/// Appends several segments of transactions with this sequence, and closes the log.
fn write_transactions(mut log: PartitionLog, sequence: i32) {
    for number in 0..25 {
        let mut builder = BatchBuilder::default()
            .producer(7, 0, sequence)
            .transactional();
        builder.record(NOW, Some(b"key"), Some(&[number; 100]), &[]);

        let mut batch = ValidatedBatch::own(builder.build(), TransactionCheck::Nothing).unwrap();
        batch.header.base_sequence = -1;

        let marker = TransactionMarker {
            is_commit: number % 2 == 0,
            coordinator_epoch: 0,
        }
        .encode(7, 0, NOW);
        let marker = ValidatedBatch::own(marker, TransactionCheck::Nothing).unwrap();
        assert!(
            append_all(&mut log, &[batch, Sent::plain(1, 70).batch(0), marker])
                .iter()
                .all(Result::is_ok)
        );
    }

    log.close().unwrap();
}

fn written_with(sequence: i32, seed: u64) -> Arc<SimulatedDisk> {
    let disk = disk(seed);
    write_transactions(open(&disk), sequence);
    disk
}

fn content(disk: &SimulatedDisk) -> Vec<u8> {
    let segments = names(disk)
        .into_iter()
        .filter(|name| name.ends_with(".log"));
    segments
        .flat_map(|name| disk.read_to_end(&path(&name)).unwrap())
        .collect()
}

#[test]
fn all_segments_are_repaired_wherever_the_power_fails() {
    let expected = content(&written_with(0, 1));
    for changes in 0..100 {
        let disk = written_with(-1, changes);
        disk.fail_after(Some(changes));

        let is_done = open_offsets(&disk, true).is_ok();
        disk.power_loss();
        disk.fail_after(None);
        open_offsets(&disk, false).unwrap().close().unwrap();
        assert!(content(&disk) == expected, "after {changes} changes");
        assert_eq!(verify(&disk, FOLDER).1, []);

        if is_done {
            return;
        }
    }

    panic!("the log is never opened");
}

#[test]
fn log_is_read_again_only_after_another_program_has_opened_it() {
    let disk = disk(1);
    write_transactions(open_offsets(&disk, true).unwrap(), -1);
    open_offsets(&disk, true).unwrap().close().unwrap();
    assert!(content(&disk) == content(&written_with(-1, 1)));

    // Kafka and earlier releases do this when they open a log.
    for name in names(&disk)
        .iter()
        .filter(|name| name.ends_with(".deleted"))
    {
        disk.remove_file(&path(name)).unwrap();
    }

    open_offsets(&disk, true).unwrap().close().unwrap();
    assert!(content(&disk) == content(&written_with(0, 1)));
}

#[test]
fn full_disk_postpones_the_repair() {
    let disk = written_with(-1, 1);
    disk.set_capacity_bytes(Some(disk.used_bytes() + 1000));
    open_offsets(&disk, true).unwrap().close().unwrap();
    assert!(content(&disk) == content(&written_with(-1, 1)));
    assert!(!names(&disk).iter().any(|name| name.ends_with(".cleaned")));

    disk.set_capacity_bytes(None);
    open_offsets(&disk, true).unwrap().close().unwrap();
    assert!(content(&disk) == content(&written_with(0, 1)));
}

#[test]
fn damage_is_neither_hidden_nor_cut_off() {
    let disk = written_with(-1, 1);
    let segment = path("00000000000000000000.log");
    let mut bytes = disk.read_to_end(&segment).unwrap();
    bytes[100] ^= 1;
    bytes.extend(b"not a batch");
    disk.replace_file(&segment, &bytes).unwrap();
    open_offsets(&disk, true).unwrap().close().unwrap();

    let repaired = disk.read_to_end(&segment).unwrap();
    assert!(
        repaired != bytes
            && repaired.starts_with(&bytes[..150])
            && repaired.ends_with(b"not a batch")
    );
}

#[test]
fn follower_repairs_what_it_copies() {
    let fetched = content(&written_with(-1, 1));
    let disk = disk(1);
    let mut log = open_offsets(&disk, true).unwrap();
    let mut damaged = fetched.clone();
    damaged[100] ^= 1;
    assert!(matches!(
        log.append_as_follower(&damaged.into(), LeaderEpoch(3), NOW),
        Err(FollowError::Corrupt(_))
    ));

    let with_partial_batch = [&fetched, &fetched[..100]].concat();
    log.append_as_follower(&with_partial_batch.into(), LeaderEpoch(3), NOW)
        .unwrap();
    log.close().unwrap();
    assert!(content(&disk) == content(&written_with(0, 1)));
}
