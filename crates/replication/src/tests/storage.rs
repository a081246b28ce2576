//! Disk failures, power loss and clean closes.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use dohle_config::TopicConfig;
use dohle_log::ReadError;
use dohle_model::Offset;
use dohle_protocol::ErrorCode;
use dohle_seams::Disk;

use super::{append, end, fixture, lead, offloaded, open, read, seeded_fixture, start_append};
use crate::partition::PartitionError;
use crate::partition::leading::append_queue::RequiredAcks;

#[tokio::test(start_paused = true)]
async fn failed_write_takes_the_directory_offline_and_appends_nothing() {
    let mut fixture = fixture(TopicConfig::default());
    append(&fixture.partition, "a", RequiredAcks::All)
        .await
        .unwrap();
    fixture.disk.fail_after(Some(0));

    let failed = append(&fixture.partition, "b", RequiredAcks::All)
        .await
        .unwrap_err();
    assert_eq!(failed.error_code(), ErrorCode::KafkaStorageError);
    assert_eq!(
        (end(&fixture.partition), fixture.partition.high_watermark()),
        (Offset(1), Offset(1))
    );

    fixture.failures.changed().await.unwrap();
    assert!(fixture.directory.failure().is_some());

    fixture.disk.fail_after(None);

    let still = append(&fixture.partition, "c", RequiredAcks::Leader)
        .await
        .unwrap_err();
    assert_eq!(
        still.error_code(),
        ErrorCode::KafkaStorageError,
        "the directory stays offline"
    );
    assert!(matches!(
        read(&fixture.partition, Offset(0), 1),
        Err(PartitionError::Offline(_))
    ));
}

#[tokio::test(start_paused = true)]
async fn disk_that_finishes_no_write_takes_the_directory_offline() {
    let fixture = fixture(TopicConfig::default());
    let second = Duration::from_secs(1);
    let hanging = fixture.directory.operation();

    for _ in 0..10 {
        append(&fixture.partition, "a", RequiredAcks::All)
            .await
            .unwrap();
        fixture.directory.check_progress(second, 4);
    }

    assert_eq!(
        fixture.directory.failure(),
        None,
        "other writes are finished"
    );

    for _ in 0..4 {
        assert_eq!(fixture.directory.failure(), None);
        fixture.directory.check_progress(second, 4);
    }

    assert_eq!(
        fixture.directory.failure().map(|reason| &**reason),
        Some("/data: no write has finished for 4 s")
    );
    drop(hanging);
}

#[tokio::test(start_paused = true)]
async fn flushed_records_survive_power_loss() {
    for seed in 0..20 {
        let before = seeded_fixture(seed, TopicConfig::default());

        for value in ["a", "b", "c"] {
            append(&before.partition, value, RequiredAcks::All)
                .await
                .unwrap();
        }

        before.disk.power_loss();

        let failed = append(&before.partition, "d", RequiredAcks::Leader).await;
        assert!(failed.is_err(), "seed {seed}: the power is gone");

        let after = open(
            Arc::clone(&before.disk),
            before.environment.clone(),
            TopicConfig::default(),
        );
        after.partition.flush().await.unwrap();
        assert_eq!(end(&after.partition), Offset(3));
        assert_eq!(
            after.partition.high_watermark(),
            Offset(3),
            "a sole replica commits its whole log"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn closed_log_rejects_appends() {
    let fixture = fixture(TopicConfig::default());
    append(&fixture.partition, "a", RequiredAcks::All)
        .await
        .unwrap();
    offloaded(&fixture, |partition| partition.close_log())
        .await
        .unwrap();
    assert_eq!(fixture.partition.recovery_point(), Offset(1));

    append(&fixture.partition, "b", RequiredAcks::Leader)
        .await
        .unwrap_err();
    assert_eq!(end(&fixture.partition), Offset(1));
}

/// Segments with one record each.
fn small_segments() -> TopicConfig {
    TopicConfig {
        segment_bytes: 100,
        ..TopicConfig::default()
    }
}

#[tokio::test(start_paused = true)]
async fn missing_segment_only_affects_its_own_records() {
    let fixture = fixture(small_segments());
    for value in ["a", "b", "c"] {
        append(&fixture.partition, value, RequiredAcks::All)
            .await
            .unwrap();
    }

    fixture
        .disk
        .remove_file(Path::new("/data/orders-0/00000000000000000001.log"))
        .unwrap();

    let error = read(&fixture.partition, Offset(1), 100).unwrap_err();
    assert_eq!(error.error_code(), ErrorCode::CorruptMessage, "{error}");
    assert!(
        error
            .to_string()
            .contains("/data/orders-0/00000000000000000001.log"),
        "{error}"
    );

    for offset in [0, 2] {
        read(&fixture.partition, Offset(offset), 100).unwrap();
    }

    append(&fixture.partition, "d", RequiredAcks::All)
        .await
        .unwrap();
    assert_eq!(fixture.directory.failure(), None);

    // Deleting the records lets consumers continue.
    offloaded(&fixture, |partition| {
        partition.delete_records(Some(Offset(2)))
    })
    .await
    .unwrap();

    let error = read(&fixture.partition, Offset(1), 100).unwrap_err();
    assert!(
        matches!(error, PartitionError::Read(ReadError::OutOfRange { .. })),
        "{error}"
    );
}

#[tokio::test(start_paused = true)]
async fn failed_read_takes_the_directory_offline() {
    let mut fixture = fixture(small_segments());
    for value in ["a", "b"] {
        append(&fixture.partition, value, RequiredAcks::All)
            .await
            .unwrap();
    }

    fixture
        .disk
        .break_file(Path::new("/data/orders-0/00000000000000000000.log"));

    let error = read(&fixture.partition, Offset(0), 100).unwrap_err();
    assert_eq!(error.error_code(), ErrorCode::KafkaStorageError, "{error}");

    fixture.failures.changed().await.unwrap();
    assert!(matches!(
        read(&fixture.partition, Offset(1), 1),
        Err(PartitionError::Offline(_))
    ));
}

#[tokio::test(start_paused = true)]
async fn missing_active_file_takes_only_its_partition_offline() {
    let before = fixture(TopicConfig::default());
    append(&before.partition, "a", RequiredAcks::All)
        .await
        .unwrap();
    offloaded(&before, |partition| partition.close_log())
        .await
        .unwrap();
    before.disk.power_loss();

    let after = open(
        Arc::clone(&before.disk),
        before.environment.clone(),
        TopicConfig::default(),
    );
    after
        .disk
        .remove_file(Path::new("/data/orders-0/00000000000000000000.log"))
        .unwrap();

    for _ in 0..2 {
        let error = append(&after.partition, "b", RequiredAcks::All)
            .await
            .unwrap_err();
        assert_eq!(error.error_code(), ErrorCode::KafkaStorageError);
    }

    assert!(matches!(
        after.partition.check_leadership(None),
        Err(PartitionError::Offline(_))
    ));
    assert_eq!(after.directory.failure(), None);
}

#[tokio::test(start_paused = true)]
async fn running_out_of_files_is_not_a_disk_failure() {
    let fixture = fixture(small_segments());
    append(&fixture.partition, "a", RequiredAcks::All)
        .await
        .unwrap();
    fixture.disk.set_open_files_max(Some(0));

    for _ in 0..3 {
        let error = append(&fixture.partition, "b", RequiredAcks::All)
            .await
            .unwrap_err();
        assert_eq!(error.error_code(), ErrorCode::KafkaStorageError);

        let error = read(&fixture.partition, Offset(0), 100).map(|slice| slice.size_bytes);
        assert!(error.is_err() || fixture.disk.open_files() > 0);

        offloaded(&fixture, |partition| partition.flush_log())
            .await
            .unwrap_err();
    }

    assert_eq!(fixture.directory.failure(), None);

    fixture.disk.set_open_files_max(None);
    append(&fixture.partition, "c", RequiredAcks::All)
        .await
        .unwrap();
    offloaded(&fixture, |partition| partition.flush_log())
        .await
        .unwrap();
    assert_eq!(fixture.partition.recovery_point(), Offset(2));
}

#[tokio::test(start_paused = true)]
async fn flush_waits_until_files_can_be_opened() {
    let fixture = fixture(TopicConfig {
        flush_messages: 1,
        ..TopicConfig::default()
    });
    append(&fixture.partition, "a", RequiredAcks::All)
        .await
        .unwrap();

    // The next flush has to open the file with the leader epochs.
    lead(&fixture.partition, &[1], &[1], 1);
    fixture.disk.set_open_files_max(Some(0));

    let waiting = start_append(&fixture.partition, "b", RequiredAcks::Leader);
    assert!(
        tokio::time::timeout(Duration::from_secs(5), waiting.wait())
            .await
            .is_err()
    );
    assert_eq!(
        (end(&fixture.partition), fixture.partition.high_watermark()),
        (Offset(2), Offset(1))
    );

    fixture.disk.set_open_files_max(None);
    waiting.wait().await;
    waiting.take_results().remove(0).unwrap();

    assert_eq!(
        (
            fixture.partition.high_watermark(),
            fixture.partition.recovery_point()
        ),
        (Offset(2), Offset(2))
    );
}
