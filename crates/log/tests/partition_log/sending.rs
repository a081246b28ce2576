//! What a consumer gets has been judged, unless it is still in memory from its append.

use std::sync::Arc;

use bytes::Bytes;
use dohle_config::TopicConfig;
use dohle_log::{PartitionLog, ReadError, Waiting};
use dohle_model::Offset;
use dohle_protocol::ErrorCode;
use dohle_protocol::record_batch::BatchHeader;
use dohle_seams::simulated::SimulatedDisk;
use dohle_seams::{Disk, OpenMode};

use crate::support::{Sent, append, batches_of, bytes_of, config, disk, options, path};

const SEGMENT: &str = "00000000000000000000.log";
const BATCHES: i64 = 8;
const RECORDS: i64 = 4;
/// Values with which all batches together are copied when they are sent, and values with which they are not.
const SMALL: usize = 50;
const LARGE: usize = 10_000;

/// A log with one segment, and the size of each of its batches.
fn filled(value_bytes: usize) -> (Arc<SimulatedDisk>, PartitionLog, usize) {
    let disk = disk(1);
    let config = TopicConfig {
        segment_bytes: 10 << 20,
        ..config()
    };

    let mut log = PartitionLog::open(options(&disk, config)).unwrap();
    for tag in 0..BATCHES {
        let sent = Sent::plain(RECORDS as usize, value_bytes);
        append(&mut log, &sent, tag as u32).unwrap();
    }

    let batch_bytes = log.reader().size_bytes() / BATCHES as u64;
    (disk, log, batch_bytes as usize)
}

/// The base offsets of the batches that one fetch sends.
fn fetch(log: &PartitionLog, offset: i64, waiting: Waiting) -> Result<Vec<i64>, ReadError> {
    let reader = log.reader();
    let end = reader.log_end_offset();
    let mut slice = reader.read(Offset(offset), 1 << 20, end, true, waiting)?;
    let copy = reader.judge(&mut slice, waiting)?;

    let bytes = copy.map_or_else(|| bytes_of(&slice), Into::into);
    let base_offset = |batch: &Bytes| BatchHeader::decode(batch).unwrap().base_offset;
    Ok(batches_of(bytes).iter().map(base_offset).collect())
}

fn base_offsets(count: i64) -> Vec<i64> {
    (0..count).map(|batch| batch * RECORDS).collect()
}

/// Asserts that a consumer gets the first batches, and then an error.
fn assert_stops_after(log: &PartitionLog, count: i64, case: &str) {
    let first = fetch(log, 0, Waiting::ForDisk).unwrap();
    assert_eq!(first, base_offsets(count), "{case}");

    let error = fetch(log, count * RECORDS, Waiting::ForDisk).expect_err(case);
    assert_eq!(error.error_code(), ErrorCode::CorruptMessage, "{case}");
}

#[test]
fn records_from_their_append_need_no_thread_that_waits() {
    for value_bytes in [SMALL, LARGE] {
        let (disk, mut log, _) = filled(value_bytes);
        assert_eq!(
            fetch(&log, 1, Waiting::Never).unwrap(),
            base_offsets(BATCHES)
        );

        // So do new records after the old ones have left the memory.
        disk.drop_memory();
        fetch(&log, 0, Waiting::ForDisk).unwrap();
        append(&mut log, &Sent::plain(10, value_bytes), 99).unwrap();

        let end = BATCHES * RECORDS;
        assert_eq!(fetch(&log, end, Waiting::Never).unwrap(), [end]);
    }
}

#[test]
fn damage_from_the_disk_reaches_neither_the_first_reader_nor_the_second() {
    // The length, the CRC, a value, and offsets that become lower and higher.
    for at in [6, 7, 10, 11, 18, 100] {
        for (value_bytes, batch) in [(SMALL, 3), (LARGE, 3), (SMALL, 7), (LARGE, 7)] {
            let (disk, log, batch_bytes) = filled(value_bytes);
            disk.flip_bit(&path(SEGMENT), batch as usize * batch_bytes + at);
            disk.drop_memory();

            let case = format!("byte {at} of batch {batch}, values of {value_bytes} bytes");
            assert_stops_after(&log, batch, &case);
            assert_stops_after(&log, batch, &case);
        }
    }
}

#[test]
fn records_that_another_kind_of_reader_has_loaded_are_judged() {
    let (disk, log, batch_bytes) = filled(LARGE);
    disk.flip_bit(&path(SEGMENT), 3 * batch_bytes + 100);
    disk.drop_memory();

    let found = log.reader().offset_for_timestamp(0, Offset(i64::MAX));
    assert!(found.unwrap().is_some());

    assert_stops_after(&log, 3, "after a search by time");
}

#[test]
fn reader_that_begins_within_a_batch_gets_it_only_in_its_place() {
    let (disk, log, batch_bytes) = filled(LARGE);
    disk.drop_memory();
    assert_eq!(fetch(&log, 25, Waiting::ForDisk).unwrap(), [24, 28]);

    disk.flip_bit(&path(SEGMENT), 6 * batch_bytes + 7);
    let error = fetch(&log, 25, Waiting::ForDisk).unwrap_err();
    assert_eq!(error.error_code(), ErrorCode::CorruptMessage);
}

#[test]
fn zeros_of_a_truncated_segment_are_not_sent() {
    let (disk, mut log, batch_bytes) = filled(SMALL);
    let file = disk.open(&path(SEGMENT), OpenMode::ReadWrite).unwrap();
    file.set_size(3 * batch_bytes as u64).unwrap();
    assert_stops_after(&log, 3, "before the next append");

    append(&mut log, &Sent::plain(1, SMALL), 99).unwrap();
    assert_stops_after(&log, 3, "after it");
}

#[test]
fn file_that_has_lost_part_of_its_last_page_is_judged() {
    let (disk, log, _) = filled(LARGE);
    let file = disk.open(&path(SEGMENT), OpenMode::ReadWrite).unwrap();
    file.set_size(log.reader().size_bytes() - 100).unwrap();

    assert_stops_after(&log, BATCHES - 1, "without its last bytes");
}
