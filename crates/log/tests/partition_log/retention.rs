//! Tests of retention, and of reading during it.

use std::sync::Arc;

use dohle_config::{CleanupPolicy, TopicConfig};
use dohle_log::{Expiry, OpenOptions, PartitionLog, ReadError, Waiting};
use dohle_model::Offset;
use dohle_seams::simulated::SimulatedDisk;
use dohle_seams::{Disk, OpenMode};

use crate::repair::check;
use crate::support::*;

/// Ten segments of twelve batches and thirty-six records; records of segment `n` have the timestamp `NOW + n`.
fn aged(config: TopicConfig) -> (Arc<SimulatedDisk>, PartitionLog) {
    let disk = disk(1);
    let mut log = PartitionLog::open(options(&disk, config)).unwrap();
    for segment in 0..10 {
        for tag in 0..12 {
            let sent = Sent {
                timestamps: vec![NOW + segment; 3],
                ..Sent::plain(3, 70)
            };
            append(&mut log, &sent, tag).unwrap();
        }

        log.roll(NOW).unwrap();
    }

    (disk, log)
}

fn start(log: &PartitionLog) -> i64 {
    log.reader().log_start_offset().0
}

#[test]
fn segments_are_deleted_by_age_up_to_the_high_watermark() {
    let (_, mut log) = aged(TopicConfig {
        retention_ms: 1000,
        ..config()
    });
    let all = Offset(360);
    assert!(
        log.delete_old_segments(all, NOW + 1000)
            .unwrap()
            .0
            .is_empty()
    );
    assert_eq!(
        log.delete_old_segments(all, NOW + 1002).unwrap().0.len(),
        2 * 3 + 1,
        "the first has no snapshot"
    );
    assert_eq!(start(&log), 72);

    log.delete_old_segments(Offset(143), NOW + 9999).unwrap();
    assert_eq!(
        start(&log),
        108,
        "the fourth segment ends above the high watermark"
    );

    log.delete_old_segments(all, NOW + 9999).unwrap();
    assert_eq!((start(&log), log.reader().log_end_offset()), (360, all));
}

#[test]
fn segments_are_deleted_by_size() {
    let (_, mut log) = aged(TopicConfig {
        retention_bytes: 9000,
        ..config()
    });
    let segment = log.reader().size_bytes() / 10;
    log.delete_old_segments(Offset(360), NOW).unwrap();

    let size = log.reader().size_bytes();
    assert!(
        size >= 9000 && size < 9000 + segment,
        "the fewest segments that contain retention.bytes"
    );
}

#[test]
fn expired_active_segment_is_rolled_and_deleted() {
    let disk = disk(1);
    let mut log = PartitionLog::open(options(
        &disk,
        TopicConfig {
            retention_ms: 10,
            ..config()
        },
    ))
    .unwrap();

    fill(&mut log, 3);
    let removed = log.delete_old_segments(Offset(9), NOW + 11).unwrap();
    assert_eq!((start(&log), log.reader().log_end_offset()), (9, Offset(9)));
    assert!(
        removed
            .0
            .iter()
            .all(|path| path.to_str().unwrap().ends_with(".deleted"))
    );

    for path in removed.0 {
        disk.remove_file(&path).unwrap();
    }

    append(&mut log, &Sent::plain(1, 1), 77).unwrap();
    assert_eq!(all_records(&log), [(9, 77, NOW)]);
    assert!(
        log.delete_old_segments(Offset(9), NOW + 11)
            .unwrap()
            .0
            .is_empty(),
        "not above the high watermark"
    );
}

#[test]
fn compacted_topic_keeps_old_segments() {
    let policy = CleanupPolicy {
        delete: false,
        compact: true,
    };
    let (_, mut log) = aged(TopicConfig {
        cleanup_policy: policy,
        retention_ms: 1,
        retention_bytes: 1,
        ..config()
    });

    assert!(
        log.delete_old_segments(Offset(360), NOW + 99_999)
            .unwrap()
            .0
            .is_empty()
    );

    log.raise_log_start_offset(Offset(80)).unwrap();
    log.delete_old_segments(Offset(360), NOW).unwrap();
    assert_eq!((start(&log), all_records(&log)[0].0), (80, 80));

    log.raise_log_start_offset(Offset(360)).unwrap();
    log.delete_old_segments(Offset(360), NOW).unwrap();
    assert_eq!(start(&log), 360, "an empty active segment stays");
}

#[test]
fn active_segment_of_a_mirror_leaves_the_disk_once_all_its_records_are_deleted() {
    for (is_retention_suspended, start, first_segment) in
        [(true, 362, 360), (true, 363, 363), (false, 363, 360)]
    {
        let (_, mut log) = aged(TopicConfig {
            is_retention_suspended,
            retention_ms: -1,
            ..config()
        });
        append(&mut log, &Sent::plain(3, 70), 0).unwrap();

        log.raise_log_start_offset(Offset(start)).unwrap();
        log.delete_old_segments(Offset(363), NOW).unwrap();
        assert_eq!(log.reader().first_base_offset(), Offset(first_segment));
    }
}

#[test]
fn reader_can_continue_with_a_deleted_file() {
    let (disk, mut log) = aged(TopicConfig {
        retention_ms: 1000,
        ..config()
    });
    let reader = log.reader();
    let slice = reader
        .read(Offset(0), 3000, Offset(360), true, Waiting::ForDisk)
        .unwrap();
    let before = bytes_of(&slice);

    for path in log.delete_old_segments(Offset(360), NOW + 1003).unwrap().0 {
        disk.remove_file(&path).unwrap();
    }

    assert_eq!(bytes_of(&slice), before);

    let refused = reader.read(Offset(0), 3000, Offset(360), true, Waiting::ForDisk);
    assert!(matches!(
        refused,
        Err(ReadError::OutOfRange {
            log_start_offset: Offset(108),
            ..
        })
    ));
}

#[test]
fn log_is_unchanged_by_a_restart_after_retention() {
    let (disk, mut log) = aged(TopicConfig {
        retention_ms: 1000,
        ..config()
    });
    log.delete_old_segments(Offset(360), NOW + 1003).unwrap();

    let expected = all_records(&log);

    // The files are renamed but not deleted yet. The next start deletes them.
    drop(log);
    let log = open(&disk);
    assert_eq!(all_records(&log), expected);
    assert!(!names(&disk).iter().any(|name| name.ends_with(".deleted")));
}

const FIRST_TIME_INDEX: &str = "00000000000000000000.timeindex";
/// The age of the records in the batches of the first segment. The newest batch is not the last one. That one is
/// the oldest, so that it does not show a start that the time index has lost entries.
const AGES_MS: [i64; 9] = [2000, 1900, 1800, 1700, 1600, 1500, 10, 1400, 2100];

/// A closed log whose first segment has [`AGES_MS`], and is sealed or active.
fn closed_with_one_young_batch(is_sealed: bool) -> Arc<SimulatedDisk> {
    let disk = disk(1);
    let mut log = open(&disk);
    for age_ms in AGES_MS {
        append(&mut log, &Sent::at(&[NOW - age_ms; 3]), 0).unwrap();
    }

    if is_sealed {
        log.roll(NOW).unwrap();
        append(&mut log, &Sent::at(&[NOW - 1200]), 0).unwrap();
    }

    log.close().unwrap();
    disk
}

fn reopen_with_retention(disk: &Arc<SimulatedDisk>) -> PartitionLog {
    let config = TopicConfig {
        retention_ms: 1000,
        ..config()
    };

    PartitionLog::open(OpenOptions {
        clean_shutdown: true,
        ..options(disk, config)
    })
    .unwrap()
}

/// Applies the retention, and returns whether it has emptied the log.
fn expires_at(log: &mut PartitionLog, now_ms: i64) -> bool {
    let end = log.reader().log_end_offset();
    log.delete_old_segments(end, now_ms).unwrap();

    assert!([0, end.0].contains(&start(log)));
    start(log) == end.0
}

#[test]
fn time_index_that_has_lost_any_end_expires_no_young_record() {
    for is_sealed in [true, false] {
        let intact = closed_with_one_young_batch(is_sealed);
        let size = intact.read_to_end(&path(FIRST_TIME_INDEX)).unwrap().len();

        for kept in 0..size {
            let disk = intact.snapshot();
            disk.open(&path(FIRST_TIME_INDEX), OpenMode::ReadWrite)
                .unwrap()
                .set_size(kept as u64)
                .unwrap();

            let mut log = reopen_with_retention(&disk);
            assert!(!expires_at(&mut log, NOW), "{kept} bytes, {is_sealed}");
            assert!(
                expires_at(&mut log, NOW + 1000),
                "{kept} bytes, {is_sealed}"
            );
        }
    }
}

#[test]
fn later_entries_do_not_hide_that_a_time_index_has_lost_its_end() {
    let disk = closed_with_one_young_batch(false);
    let index = disk
        .open(&path(FIRST_TIME_INDEX), OpenMode::ReadWrite)
        .unwrap();
    index.set_size(index.size_bytes().unwrap() - 12).unwrap();

    let mut log = reopen_with_retention(&disk);
    append(&mut log, &Sent::at(&[NOW - 1100]), 0).unwrap();
    log.close().unwrap();

    assert!(!expires_at(&mut reopen_with_retention(&disk), NOW));
}

/// The check reads all batches after the newest one, which is a whole segment if the timestamps do not rise.
#[test]
fn shutdown_leaves_the_check_of_a_time_index_without_new_entries_to_retention() {
    let disk = closed_with_one_young_batch(false);
    let index = disk
        .open(&path(FIRST_TIME_INDEX), OpenMode::ReadWrite)
        .unwrap();
    index.set_size(index.size_bytes().unwrap() - 12).unwrap();
    let shortened = disk.read_to_end(&path(FIRST_TIME_INDEX)).unwrap();

    let mut log = reopen_with_retention(&disk);
    append(&mut log, &Sent::at(&[NOW - 5000]), 0).unwrap();
    log.close().unwrap();

    let closed = disk.read_to_end(&path(FIRST_TIME_INDEX)).unwrap();
    assert_eq!(closed, shortened);
    assert!(!expires_at(&mut reopen_with_retention(&disk), NOW));
}

#[test]
fn flipped_bit_in_a_time_index_neither_expires_young_records_nor_keeps_old_ones() {
    for is_sealed in [true, false] {
        let intact = closed_with_one_young_batch(is_sealed);
        let size = intact.read_to_end(&path(FIRST_TIME_INDEX)).unwrap().len();

        for position in 0..size {
            let disk = intact.snapshot();
            disk.flip_bit(&path(FIRST_TIME_INDEX), position);

            let mut log = reopen_with_retention(&disk);
            assert!(!expires_at(&mut log, NOW), "byte {position}, {is_sealed}");

            check(&mut log);
            assert!(
                expires_at(&mut log, NOW + 1000),
                "byte {position}, {is_sealed}"
            );
        }
    }
}

#[test]
fn segment_whose_age_cannot_be_verified_stops_retention_and_is_named() {
    let file = path("00000000000000000000.log");
    let mishaps: [&dyn Fn(&SimulatedDisk); 4] = [
        &|disk| disk.set_forbidden(&file, true),
        &|disk| disk.break_file(&file),
        &|disk| disk.remove_file(&file).unwrap(),
        &|disk| disk.flip_bit(&file, disk.read_to_end(&file).unwrap().len() - 1),
    ];

    for mishap in mishaps {
        let disk = closed_with_one_young_batch(true);
        let mut log = reopen_with_retention(&disk);
        mishap(&disk);

        let now_ms = NOW + 1000;
        let ages = log.age_check(Expiry::BySizeAndAge { now_ms }).unwrap();
        assert_eq!(ages.run(), Some(Offset(0)));
        assert!(!expires_at(&mut log, now_ms));

        // A known hole goes with the next segment, but not before its own known records have expired.
        check(&mut log);
        assert!(!expires_at(&mut log, NOW));
        assert!(expires_at(&mut log, now_ms));
    }
}

#[test]
fn zeros_after_the_last_batch_do_not_stop_retention() {
    let disk = closed_with_one_young_batch(true);
    let file = disk
        .open(&path("00000000000000000000.log"), OpenMode::ReadWrite)
        .unwrap();
    file.set_size(file.size_bytes().unwrap() + 500).unwrap();

    assert!(expires_at(&mut reopen_with_retention(&disk), NOW + 1000));
}
