//! Records that have to be on disk reach it through the journal, and no removed record returns from there.

use std::sync::Arc;

use dohle_config::TopicConfig;
use dohle_model::Offset;
use dohle_protocol::ErrorCode;
use dohle_seams::simulated::world;
use dohle_seams::{Disk, OpenMode};

use super::leadership::follow;
use super::{Fixture, append, end, lead, open, seeded_fixture, start_append};
use crate::directories::hosted_directory::Checkpoint;
use crate::partition::leading::append_queue::RequiredAcks;
use crate::partition::removal::Removal;

fn config() -> TopicConfig {
    TopicConfig {
        flush_messages: 1,
        ..TopicConfig::default()
    }
}

/// A leader without committed records, whose first record is flushed, and whose next three are in the journal.
async fn journaled(seed: u64) -> Fixture {
    let fixture = seeded_fixture(seed, config());
    let directory = &fixture.directory;
    directory
        .write_checkpoint(Checkpoint::HighWatermarks, Vec::new)
        .unwrap();
    lead(&fixture.partition, &[1, 2], &[1, 2], 1);

    for value in ["a", "b", "c", "d"] {
        append(&fixture.partition, value, RequiredAcks::Leader)
            .await
            .unwrap();
    }

    assert_eq!(fixture.partition.reader().durable_end(), Offset(4));
    assert_eq!(fixture.partition.recovery_point(), Offset(1));
    fixture
}

fn end_after_power_cut(fixture: &Fixture) -> Offset {
    fixture.disk.power_loss_in_any_order();

    let disk = Arc::clone(&fixture.disk);
    let environment = world(1, Arc::clone(&disk));
    end(&open(disk, environment, config()).partition)
}

#[tokio::test(start_paused = true)]
async fn acknowledged_records_survive_a_power_cut_without_a_flush() {
    for seed in 0..20 {
        assert_eq!(end_after_power_cut(&journaled(seed).await), Offset(4));
    }
}

#[tokio::test(start_paused = true)]
async fn truncated_records_do_not_return_after_a_power_cut() {
    for seed in 0..20 {
        let fixture = journaled(seed).await;
        follow(&fixture.partition, 2);

        let divergence = || Some(Removal::Divergence { end: Offset(2) });
        fixture.partition.remove_records(divergence).unwrap();
        assert_eq!(end_after_power_cut(&fixture), Offset(2));
    }
}

#[tokio::test(start_paused = true)]
async fn records_of_a_replica_that_has_left_do_not_reach_its_successor() {
    let fixture = journaled(1).await;
    fixture.partition.release_files();

    // The successor has copied only the first record.
    let file = fixture.partition.reader().active_file();
    let segment = fixture.disk.open(&file, OpenMode::ReadWrite).unwrap();
    segment.set_size(segment.size_bytes().unwrap() / 4).unwrap();
    segment.sync().unwrap();

    assert_eq!(end_after_power_cut(&fixture), Offset(1));
}

#[tokio::test(start_paused = true)]
async fn partition_under_steady_load_returns_to_the_journal_after_a_flush() {
    let fixture = journaled(1).await;
    let partition = &fixture.partition;
    lead(partition, &[1, 2], &[1, 2], 2);

    // Some record always waits.
    let mut earlier = start_append(partition, "e", RequiredAcks::Leader);
    for _ in 0..50 {
        tokio::task::yield_now().await;
        let later = start_append(partition, "e", RequiredAcks::Leader);
        earlier.wait().await;
        earlier = later;
    }

    assert!(partition.recovery_point() < Offset(20));
}

#[tokio::test(start_paused = true)]
async fn checkpoint_advances_the_recovery_point() {
    let fixture = journaled(1).await;
    fixture.directory.checkpoint_journal();

    assert_eq!(fixture.partition.recovery_point(), Offset(4));
    assert_eq!(end_after_power_cut(&fixture), Offset(4));
}

#[tokio::test(start_paused = true)]
async fn failed_write_of_the_journal_takes_the_directory_offline() {
    let mut fixture = journaled(1).await;

    // The append is written at once, and the journal only when this task waits.
    let waiting = start_append(&fixture.partition, "e", RequiredAcks::Leader);
    fixture.disk.fail_after(Some(0));
    fixture.failures.changed().await.unwrap();
    fixture.disk.fail_after(None);

    assert!(!waiting.is_complete());
    let offline = fixture.partition.check_leadership(None).unwrap_err();
    assert_eq!(offline.error_code(), ErrorCode::KafkaStorageError);

    // The files stay for the next start.
    fixture.directory.checkpoint_journal();
    assert!(end_after_power_cut(&fixture) >= Offset(4));
}
