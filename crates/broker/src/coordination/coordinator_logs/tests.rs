//! Tests of which batches a coordinator may load.

use std::io::IoSlice;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dohle_config::TopicConfig;
use dohle_log::{OpenFiles, OpenOptions, PartitionLog, ReadError};
use dohle_model::{Offset, PartitionIndex, TopicId, TopicName, TopicPartition, Uuid};
use dohle_protocol::record_batch::BatchBuilder;
use dohle_seams::simulated::SimulatedDisk;
use dohle_seams::{Disk, OpenMode};

use super::intact_bytes;

const FOLDER: &str = "/logs/state-0";

/// Batches of two records each at these offsets.
fn batches(base_offsets: &[i64]) -> Vec<u8> {
    let batch = |base_offset: &i64| {
        let mut builder = BatchBuilder::default();
        builder.record(1, None, Some(b"one"), &[]);
        builder.record(1, None, Some(b"two"), &[]);

        let mut bytes = builder.build().to_vec();
        bytes[..8].copy_from_slice(&base_offset.to_be_bytes());
        bytes
    };

    base_offsets.iter().flat_map(batch).collect()
}

fn segment_path(base_offset: i64) -> PathBuf {
    Path::new(FOLDER).join(format!("{base_offset:020}.log"))
}

/// Opens a compacted log with a segment for the offsets 0 to 9, and another for 10 to 99.
fn open(disk: &Arc<SimulatedDisk>) -> PartitionLog {
    disk.create_directories(Path::new(FOLDER)).unwrap();
    disk.replace_file(&segment_path(0), &batches(&[0, 2, 4, 8]))
        .unwrap();
    disk.replace_file(&segment_path(10), &batches(&[10, 98]))
        .unwrap();

    let options = OpenOptions {
        disk: Arc::clone(disk) as Arc<dyn Disk>,
        open_files: OpenFiles::of(&**disk),
        directory: FOLDER.into(),
        topic_partition: TopicPartition {
            topic: TopicName::from("state"),
            partition: PartitionIndex(0),
        },
        topic_id: TopicId(Uuid([7; 16])),
        config: Arc::new(TopicConfig::default()),
        recovery_point: Offset(0),
        log_start_offset: Offset(0),
        cleaned_end: Offset(0),
        clean_shutdown: false,
        has_current_segments: false,
        has_other_replicas: false,
        leader_epoch: None,
        producer_id_expiration_ms: 86_400_000,
        producer_budget: None,
        now_ms: 1,
    };

    PartitionLog::open(options).unwrap()
}

/// Gives the batches of the first segment these offsets, and reads those with the numbers `read` for `offset`. Returns
/// how many are intact, or `None` if the first is damaged.
fn intact_count(base_offsets: [i64; 4], offset: i64, read: Range<usize>) -> Option<usize> {
    let disk = SimulatedDisk::new(1);
    let log = open(&disk);

    let file = disk.open(&segment_path(0), OpenMode::ReadWrite).unwrap();
    file.write_vectored_at(&[IoSlice::new(&batches(&base_offsets))], 0)
        .unwrap();

    match intact_bytes(&log.reader(), &batches(&base_offsets[read]), Offset(offset)) {
        Ok(size_bytes) => Some(size_bytes / batches(&[0]).len()),
        Err(ReadError::Damaged(_)) => None,
        Err(error) => panic!("{error}"),
    }
}

#[test]
fn read_may_have_gaps_and_begin_within_a_batch() {
    assert_eq!(intact_count([0, 2, 4, 8], 0, 0..4), Some(4));
    assert_eq!(intact_count([0, 2, 4, 8], 3, 1..4), Some(3));
    assert_eq!(intact_count([0, 2, 4, 8], 6, 3..4), Some(1));
}

#[test]
fn read_ends_before_a_batch_whose_offset_is_too_high() {
    assert_eq!(intact_count([0, 34, 4, 8], 0, 0..4), Some(1));
    assert_eq!(intact_count([0, 34, 4, 8], 2, 1..4), None);
}

#[test]
fn last_batch_of_a_read_is_compared_with_what_follows_in_the_log() {
    assert_eq!(intact_count([0, 34, 4, 8], 0, 0..2), Some(1));
    assert_eq!(intact_count([0, 2, 4, 40], 0, 0..4), Some(3));
    assert_eq!(intact_count([0, 2, 4, 40], 6, 3..4), None);
}

#[test]
fn read_ends_before_a_batch_whose_offset_is_too_low() {
    assert_eq!(intact_count([0, 2, 3, 8], 0, 0..4), Some(2));
    assert_eq!(intact_count([0, 2, 3, 8], 4, 2..4), None);
}
