//! Early writeback of the active segment.

use std::time::Duration;

use dohle_config::TopicConfig;
use dohle_model::Offset;
use dohle_protocol::ErrorCode;

use super::{Fixture, append, fixture, start_append, unsynced};
use crate::partition::leading::append_queue::RequiredAcks;
use crate::partition::locked_log::LockedLog;

const MIB: u64 = 1 << 20;

/// Three of these records finish a MiB.
fn large_value() -> String {
    "x".repeat(400 << 10)
}

/// The ends of the writebacks of the active segment, once the pools are idle.
async fn writebacks(fixture: &Fixture) -> Vec<u64> {
    // The paused clock only advances when nothing else can run.
    tokio::time::sleep(Duration::from_secs(1)).await;

    let file = fixture.partition.reader().active_file();
    fixture.disk.writebacks(&file)
}

async fn append_large(fixture: &Fixture, count: usize) {
    for _ in 0..count {
        append(&fixture.partition, &large_value(), RequiredAcks::All)
            .await
            .unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn only_finished_chunks_are_written_back_and_they_do_not_count_as_flushed() {
    let fixture = fixture(unsynced());
    append_large(&fixture, 2).await;
    assert_eq!(writebacks(&fixture).await, [0; 0]);

    append_large(&fixture, 3).await;
    assert_eq!(writebacks(&fixture).await, [MIB]);

    append_large(&fixture, 1).await;
    assert_eq!(writebacks(&fixture).await, [MIB, 2 * MIB]);
    assert_eq!(
        LockedLog::for_test(&fixture.partition).recovery_point(),
        Offset(0)
    );
}

#[tokio::test(start_paused = true)]
async fn large_append_is_written_back_one_chunk_at_a_time() {
    let fixture = fixture(TopicConfig {
        max_message_bytes: 4 << 20,
        ..unsynced()
    });
    append(&fixture.partition, &"x".repeat(3 << 20), RequiredAcks::All)
        .await
        .unwrap();

    assert_eq!(writebacks(&fixture).await, [MIB, 2 * MIB, 3 * MIB]);
}

#[tokio::test(start_paused = true)]
async fn new_segment_has_chunks_of_its_own() {
    let fixture = fixture(TopicConfig {
        segment_bytes: 3 << 20,
        ..unsynced()
    });
    append_large(&fixture, 7 + 2).await;
    assert_eq!(writebacks(&fixture).await, [0; 0]);

    append_large(&fixture, 1).await;
    assert_eq!(writebacks(&fixture).await, [MIB]);
}

#[tokio::test(start_paused = true)]
async fn failed_writeback_takes_the_directory_offline() {
    let mut fixture = fixture(unsynced());
    append_large(&fixture, 2).await;

    // The append is written at once, and its writeback only when this task waits.
    start_append(&fixture.partition, &large_value(), RequiredAcks::Leader);
    assert!(fixture.directory.failure().is_none());
    fixture.disk.fail_after(Some(0));

    fixture.failures.changed().await.unwrap();
    fixture.disk.fail_after(None);

    let refused = append(&fixture.partition, "a", RequiredAcks::Leader).await;
    assert_eq!(
        refused.unwrap_err().error_code(),
        ErrorCode::KafkaStorageError
    );
}
