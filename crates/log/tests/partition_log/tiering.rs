//! The log of a tiered topic: its two starts, and what it hands out for uploads.

use std::sync::Arc;

use dohle_config::TopicConfig;
use dohle_log::{LogCopy, LogState, OpenOptions, PartitionLog, ReadError, Waiting};
use dohle_model::{LeaderEpoch, Offset};
use dohle_protocol::compression::Compression;
use dohle_protocol::record_batch::BatchBuilder;
use dohle_seams::Disk;
use dohle_seams::simulated::SimulatedDisk;

use crate::support::{
    NOW, Sent, append, batches_of, config, disk, fill, flush, open, options, path,
};

/// A log of four segments whose first record is in an open transaction.
fn tiered(disk: &Arc<SimulatedDisk>) -> PartitionLog {
    let config = TopicConfig {
        remote_storage_enable: true,
        retention_ms: 1,
        ..config()
    };
    let mut log = PartitionLog::open(options(disk, config)).unwrap();
    log.assign_leader_epoch(LeaderEpoch(3), Offset(0));
    log.reader().confirm();
    log.begin_tiering().unwrap();

    let mut batch = BatchBuilder::new(Compression::None)
        .producer(9, 0, 0)
        .transactional();
    batch.record(NOW, None, Some(b"open"), &[]);
    log.append_as_follower(&batch.build(), LeaderEpoch(3), NOW)
        .unwrap();
    fill(&mut log, 45);
    flush(&mut log);

    log
}

fn starts(log: &PartitionLog) -> (Offset, Offset) {
    (
        log.reader().log_start_offset(),
        log.reader().local_log_start_offset(),
    )
}

#[test]
fn only_uploaded_segments_are_deleted_and_the_start_survives_the_loss_of_small_files() {
    let disk = disk(1);
    let mut log = tiered(&disk);
    let second = log.reader().sealed_segment(Offset(0)).unwrap().offsets.end;
    assert!(
        log.delete_old_segments(Offset(136), NOW + 10)
            .unwrap()
            .0
            .is_empty()
    );
    assert!(log.locally_expired_end(Offset(136), NOW + 10).unwrap() > second);

    log.remove_uploaded_segments(second.plus(5)).unwrap();
    flush(&mut log);
    disk.power_loss();
    disk.remove_file(&path("remote-log-start")).unwrap();

    let with_wrong_checkpoint = OpenOptions {
        log_start_offset: Offset(999),
        ..options(
            &disk,
            TopicConfig {
                remote_storage_enable: true,
                ..config()
            },
        )
    };

    assert_eq!(
        starts(&PartitionLog::open(with_wrong_checkpoint).unwrap()),
        (Offset(0), second)
    );

    disk.remove_file(&path("leader-epoch-checkpoint")).unwrap();
    disk.replace_file(&path("remote-log-start"), b"0\n2\n8\n0\n")
        .unwrap();

    // Its settings may be those from before the topic was tiered.
    let mut log = PartitionLog::open(options(
        &disk,
        TopicConfig {
            retention_ms: 1,
            ..config()
        },
    ))
    .unwrap();

    log.delete_old_segments(Offset(136), NOW + 10).unwrap();
    assert_eq!(starts(&log), (Offset(0), second));
    assert!(matches!(
        log.reader()
            .read(Offset(3), 100, second, true, Waiting::ForDisk),
        Err(ReadError::Remote(_))
    ));
}

#[test]
fn copy_in_another_directory_has_both_starts() {
    let disk = disk(1);
    let folder = "/elsewhere/orders-0";
    let mut log = tiered(&disk);
    log.remove_uploaded_segments(Offset(100)).unwrap();
    log.raise_log_start_offset(Offset(7)).unwrap();

    assert_eq!(
        log.reader().leader_epoch_at(Offset(0)),
        Some(LeaderEpoch(3)),
        "the new start is not durable yet"
    );

    disk.create_directories(folder.as_ref()).unwrap();

    let source = log.copy_source(NOW);
    let mut copy = LogCopy::new(&source, folder.into());
    copy.advance(&source, usize::MAX).unwrap();
    copy.prepare(&source).unwrap();
    assert!(log.complete_copy(&mut copy, 0, NOW).unwrap());

    let moved = PartitionLog::open(OpenOptions {
        directory: folder.into(),
        ..options(&disk, config())
    })
    .unwrap();
    assert!(moved.reader().has_remote_records() && starts(&moved) == starts(&log));
}

#[test]
fn interrupted_restart_neither_raises_the_start_nor_passes_for_a_finished_one() {
    // Beyond 2^31, like the offsets of an old topic.
    let state = LogState {
        offset: Offset(1 << 40),
        ..tiered(&disk(0)).state_before(Offset(100)).unwrap()
    };
    for seed in 0.. {
        let disk = disk(seed);
        let mut log = tiered(&disk);
        log.remove_uploaded_segments(Offset(100)).unwrap();
        flush(&mut log);
        disk.fail_after(Some(seed / 3));

        let is_done = log
            .begin_restoring()
            .and_then(|()| log.restart_after(&state, NOW))
            .is_ok();
        disk.power_loss();
        disk.fail_after(None);

        let reader = open(&disk).reader();
        assert_eq!(reader.log_start_offset(), Offset(0), "seed {seed}");
        assert_eq!(
            reader.is_unconfirmed(),
            reader.log_end_offset() == Offset(0),
            "seed {seed}"
        );

        if is_done || reader.log_end_offset() >= state.offset {
            assert!(reader.is_half_restored(), "seed {seed}");
            assert!(
                reader.last_stable_offset(state.offset) < state.offset,
                "seed {seed}: a transaction is open"
            );
            assert_eq!(reader.leader_epochs(), [(LeaderEpoch(3), Offset(0))]);
        }

        if is_done {
            break;
        }
    }
}

fn uploaded(log: &PartitionLog, mut offset: Offset) -> Result<Vec<u8>, ReadError> {
    let sealed = log.reader().sealed_segment(offset).unwrap();
    let mut bytes = Vec::new();
    while offset < sealed.offsets.end {
        let chunk = sealed.chunk(offset, 700)?;
        assert_eq!(batches_of(chunk.bytes.clone()).concat(), chunk.bytes);
        bytes.extend(chunk.bytes);
        offset = chunk.end_offset;
    }

    Ok(bytes)
}

#[test]
fn upload_has_the_bytes_of_the_segment_and_refuses_damaged_ones() {
    let disk = disk(1);
    let file = path("00000000000000000000.log");
    let log = tiered(&disk);
    let bytes = disk.read_to_end(&file).unwrap();
    let first_size = batches_of(bytes.clone().into())[0].len();
    assert_eq!(uploaded(&log, Offset(0)).unwrap(), bytes);
    assert_eq!(uploaded(&log, Offset(1)).unwrap(), bytes[first_size..]);

    let in_batches = batches_of(bytes.clone().into())
        .into_iter()
        .flat_map(|batch| 0..batch.len());

    // Nothing guards the leader epoch of a batch.
    for (position, _) in in_batches
        .enumerate()
        .filter(|(_, at)| !(12..16).contains(at) && *at < 70)
    {
        disk.flip_bit(&file, position);
        assert!(uploaded(&log, Offset(0)).is_err(), "byte {position}");
        disk.replace_file(&file, &bytes).unwrap();
    }
}

#[test]
fn missing_snapshot_is_rebuilt_for_the_upload() {
    let disk = disk(1);
    let sealed = tiered(&disk).reader().sealed_segment(Offset(50)).unwrap();
    let stored = sealed.end().unwrap();
    disk.remove_file(&path(&format!("{:020}.snapshot", sealed.offsets.end.0)))
        .unwrap();

    assert_eq!(
        sealed.end().unwrap().producer_snapshot,
        stored.producer_snapshot
    );
    assert_eq!(stored.last_stable_offset, Offset(0));
}

#[test]
fn record_from_the_future_does_not_keep_its_segment_local() {
    let mut log = tiered(&disk(1));
    append(&mut log, &Sent::at(&[4 * NOW]), 0).unwrap();
    assert_eq!(
        log.locally_expired_end(Offset(137), 2 * NOW).unwrap(),
        log.state_before(Offset(137)).unwrap().offset
    );

    log.roll(NOW).unwrap();
    assert_eq!(
        log.locally_expired_end(Offset(137), 2 * NOW).unwrap(),
        Offset(137)
    );
}
