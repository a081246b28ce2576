//! The records that a replica truncates are kept, within their limits.

use std::time::Duration;

use dohle_config::TopicConfig;
use dohle_model::Offset;
use dohle_seams::Disk;
use tokio::time::advance;

use super::{Fixture, append, end, fixture};
use crate::append_queue::RequiredAcks;
use crate::truncated_records::TruncatedRetention;

/// A log of ten records, of which a segment has three.
async fn ten_records() -> Fixture {
    let fixture = fixture(TopicConfig { segment_bytes: 250, ..TopicConfig::default() });
    for number in 0..10 {
        append(&fixture.partition, &format!("record-{number}"), RequiredAcks::Leader).await.unwrap();
    }
    fixture
}

fn truncate(Fixture { partition, .. }: &Fixture, offset: i64) {
    partition.truncate_log(&mut partition.lock_log(), Offset(offset)).unwrap();
    assert_eq!(end(partition), Offset(offset));
}

/// The numbers of the records in each folder, beginning with the oldest.
fn kept(Fixture { disk, directory, .. }: &Fixture) -> Vec<Vec<u8>> {
    let folders = directory.log_directory().truncated_folders().unwrap();
    assert_eq!(directory.truncated_bytes(), folders.iter().map(|folder| folder.size_bytes).sum::<u64>());
    let numbers = folders.into_iter().map(|folder| {
        let files = disk.list(&folder.path).unwrap().into_iter();
        let bytes: Vec<u8> = files.flat_map(|file| disk.read_to_end(&folder.path.join(file.name)).unwrap()).collect();
        (0..10).filter(|number| bytes.windows(8).any(|it| it == format!("record-{number}").as_bytes())).collect()
    });
    numbers.collect()
}

#[tokio::test(start_paused = true)]
async fn truncated_records_survive_a_power_failure() {
    let fixture = ten_records().await;
    truncate(&fixture, 4);
    fixture.disk.power_loss();
    assert_eq!(kept(&fixture), [[4, 5, 6, 7, 8, 9]]);
}

#[tokio::test(start_paused = true)]
async fn oldest_records_give_way_to_each_limit() {
    let fixture = ten_records().await;
    for offset in [9, 8, 7, 6] {
        truncate(&fixture, offset);
        advance(Duration::from_secs(1)).await;
    }
    let delete = |time_ms, size_bytes, missing_bytes| {
        let retention = TruncatedRetention { time_ms, size_bytes };
        fixture.directory.delete_truncated(&fixture.environment, retention, missing_bytes);
        kept(&fixture).concat()
    };
    assert_eq!(delete(None, None, 0), [9, 8, 7, 6]);
    assert_eq!(delete(Some(3500), None, 0), [8, 7, 6]);
    assert_eq!(delete(None, Some(fixture.directory.truncated_bytes() - 1), 0), [7, 6]);
    assert_eq!(delete(None, None, 1), [6]);
}

#[tokio::test(start_paused = true)]
async fn full_disk_does_not_keep_a_replica_from_truncating() {
    let fixture = ten_records().await;
    fixture.disk.set_capacity_bytes(Some(fixture.disk.used_bytes()));
    truncate(&fixture, 4);
    assert!(!kept(&fixture).concat().contains(&4), "a copy would have needed room");
}
