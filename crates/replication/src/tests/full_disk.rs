//! Disks that are full or almost full.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use dohle_config::TopicConfig;
use dohle_log::Waiting;
use dohle_model::{DirectoryId, Offset, PartitionIndex};
use dohle_protocol::ErrorCode;
use dohle_protocol::records::metadata::{MetadataRecord, PartitionChangeRecord};
use dohle_protocol::transactions::{TransactionCheck, TransactionMarker};
use dohle_protocol::validation::ValidatedBatch;
use dohle_seams::Disk;
use tokio::time::Instant;

use super::manager::{Metadata, folders_in, id, new_world, remove, set, start, topic};
use super::{append, batch, end, fixture, offloaded, open, read};
use crate::directories::disk_reserve::DirectorySpace;
use crate::partition::leading::append_completion::AppendCompletion;
use crate::partition::leading::append_queue::RequiredAcks;
use crate::replica_manager::ReplicaManager;

const FIRST_SEGMENT: &str = "/data/orders-0/00000000000000000000.log";

/// Segments with one record each.
fn small_segments() -> TopicConfig {
    TopicConfig {
        segment_bytes: 100,
        ..TopicConfig::default()
    }
}

#[tokio::test(start_paused = true)]
async fn almost_full_disk_refuses_records_and_nothing_else() {
    let fixture = fixture(TopicConfig::default());
    let partition = &fixture.partition;
    append(partition, "a", RequiredAcks::All).await.unwrap();

    let look = |usable_bytes| {
        fixture.directory.on_space(
            DirectorySpace {
                total_bytes: 100_000_000,
                usable_bytes,
                reserve_bytes: 5_000_000,
            },
            || true,
        )
    };

    look(4_000_000);

    for acks in [RequiredAcks::All, RequiredAcks::Leader] {
        let refused = append(partition, "b", acks).await.unwrap_err();
        assert_eq!(refused.error_code(), ErrorCode::NotEnoughReplicas);
        let message =
            "the disk of /data is almost full: 4.0 MB free, 7.5 MB needed to accept records again";
        assert_eq!(refused.to_string(), message);
    }

    assert_eq!(end(partition), Offset(1), "nothing was appended");

    // Otherwise, readers of committed records would wait for the end of a transaction as long as the disk is full.
    let marker = TransactionMarker {
        is_commit: true,
        coordinator_epoch: 0,
    }
    .encode(7, 0, 1);

    let completion = AppendCompletion::new(1);
    let marker = ValidatedBatch::own(marker, TransactionCheck::Nothing).unwrap();
    partition.enqueue_append(marker, RequiredAcks::All, &completion, 0, None);
    partition.drain_appends();
    completion.wait().await;
    completion.take_results().remove(0).unwrap();
    assert!(read(partition, Offset(0), 1).unwrap().size_bytes > 0);
    assert_eq!(
        partition.delete_records(Some(Offset(1))).unwrap(),
        Offset(1)
    );

    look(7_000_000);
    append(partition, "c", RequiredAcks::All).await.unwrap_err();
    look(8_000_000);
    append(partition, "d", RequiredAcks::All).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn disk_that_fills_up_at_any_byte_keeps_no_part_of_a_batch() {
    let size = batch("b").bytes.len();
    for room in 0..=size {
        for is_killed in [false, true] {
            // The disk that stands for the kill would fail a sync.
            let before = fixture(TopicConfig {
                fsync_enable: !is_killed,
                ..TopicConfig::default()
            });
            append(&before.partition, "a", RequiredAcks::All)
                .await
                .unwrap();
            before
                .disk
                .set_capacity_bytes(Some(before.disk.used_bytes() + room));

            // Killed before it can remove the part that was written.
            before.disk.fail_after(is_killed.then_some(1));

            let appended = append(&before.partition, "b", RequiredAcks::All).await;
            let kept = if room == size { 2 } else { 1 };

            match appended {
                Ok(_) => assert_eq!(room, size),
                Err(error) => assert_eq!(
                    error.error_code(),
                    ErrorCode::NotEnoughReplicas,
                    "{room} bytes: {error}"
                ),
            }

            assert_eq!(
                (end(&before.partition).0, before.directory.failure()),
                (kept, None),
                "{room} bytes"
            );

            let disk = Arc::clone(&before.disk);
            let environment = before.environment.clone();
            drop(before);
            disk.fail_after(None);
            disk.set_capacity_bytes(None);

            let after = open(disk, environment, TopicConfig::default());
            assert_eq!(
                end(&after.partition).0,
                kept,
                "{room} bytes, killed: {is_killed}"
            );

            let next = append(&after.partition, "c", RequiredAcks::All)
                .await
                .unwrap();
            assert_eq!(next.base_offset.0, kept);

            let bytes = after.disk.read_to_end(Path::new(FIRST_SEGMENT)).unwrap();
            assert_eq!(bytes.len(), size * usize::try_from(kept + 1).unwrap());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn records_are_read_and_deleted_on_a_full_disk() {
    let fixture = fixture(TopicConfig {
        retention_bytes: 0,
        ..small_segments()
    });
    let partition = &fixture.partition;
    for value in ["a", "b", "c"] {
        append(partition, value, RequiredAcks::All).await.unwrap();
    }

    fixture
        .disk
        .set_capacity_bytes(Some(fixture.disk.used_bytes()));

    for _ in 0..2 {
        let refused = append(partition, "d", RequiredAcks::All).await.unwrap_err();
        assert_eq!(
            refused.error_code(),
            ErrorCode::NotEnoughReplicas,
            "{refused}"
        );
    }

    read(partition, Offset(0), 1000).unwrap();

    assert_eq!(
        offloaded(&fixture, |partition| partition
            .delete_records(Some(Offset(1))))
        .await
        .unwrap(),
        Offset(1)
    );

    offloaded(&fixture, |partition| partition.apply_retention()).await;
    assert_eq!(
        partition.reader().log_start_offset(),
        Offset(2),
        "there is no room to replace the last segment"
    );

    tokio::time::sleep(Duration::from_millis(
        partition.config().file_delete_delay_ms.unsigned_abs() + 1000,
    ))
    .await;

    assert_eq!(
        append(partition, "e", RequiredAcks::All)
            .await
            .unwrap()
            .base_offset,
        Offset(3)
    );
    assert_eq!(fixture.directory.failure(), None);
}

#[tokio::test(start_paused = true)]
async fn producers_continue_once_enough_records_are_deleted() {
    const CAPACITY: usize = 40 << 20;

    let (disk, environment) = new_world(&["/a"]);
    let mut metadata = Metadata::default();
    let manager = start(&environment, &["/a"], &metadata.0).await;
    manager
        .apply(&metadata.change(&topic("orders", 1, 1)), || ())
        .await;

    manager
        .apply(&metadata.change(&topic("__consumer_offsets", 2, 1)), || ())
        .await;
    manager
        .apply(
            &metadata.change(&[set("orders", "segment.bytes", "1048576")]),
            || (),
        )
        .await;

    disk.set_capacity_bytes(Some(CAPACITY));

    let free = || disk.space(Path::new("/a")).unwrap().usable_bytes;
    let orders = manager
        .topic("orders")
        .unwrap()
        .partition(PartitionIndex(0))
        .unwrap()
        .clone();

    let offsets = manager
        .topic("__consumer_offsets")
        .unwrap()
        .partition(PartitionIndex(0))
        .unwrap()
        .clone();

    let value = "v".repeat(100_000);
    let mut appended = 0;
    let refused = loop {
        match append(&orders, &value, RequiredAcks::All).await {
            Ok(_) => appended += 1,
            Err(error) => break error,
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    };

    assert!(
        refused
            .to_string()
            .starts_with("the disk of /a is almost full"),
        "{refused}"
    );
    assert!(
        (1 << 20..=2 << 20).contains(&free()),
        "{} bytes are free",
        free()
    );
    assert_eq!(
        (end(&orders), orders.high_watermark()),
        (Offset(appended), Offset(appended))
    );

    append(&offsets, "a", RequiredAcks::All).await.unwrap();
    orders.delete_records(Some(Offset(appended / 2))).unwrap();

    // The next retention check deletes the segments, their files a minute later.
    let deleted = Instant::now();
    while append(&orders, &value, RequiredAcks::All).await.is_err() {
        assert!(deleted.elapsed() < Duration::from_secs(600));
        tokio::time::sleep(Duration::from_secs(1)).await;
    }

    assert!(free() > 3 << 20);
    assert_eq!(end(&orders), Offset(appended + 1));

    let read = orders
        .reader()
        .read(
            Offset(appended),
            usize::MAX,
            end(&orders),
            true,
            Waiting::ForDisk,
        )
        .unwrap();

    assert!(read.size_bytes > value.len());
    assert!(manager.offline_directories().is_empty());
}

#[tokio::test(start_paused = true)]
async fn topic_is_deleted_from_a_full_disk() {
    let (disk, environment) = new_world(&["/a"]);
    let mut metadata = Metadata::default();
    let manager = start(&environment, &["/a"], &metadata.0).await;
    manager
        .apply(&metadata.change(&topic("orders", 1, 2)), || ())
        .await;

    for partition in manager.partitions() {
        append(&partition, "a", RequiredAcks::All).await.unwrap();
    }

    disk.set_capacity_bytes(Some(disk.used_bytes()));
    manager.apply(&metadata.change(&[remove(1)]), || ()).await;
    assert!(manager.offline_directories().is_empty());

    // The first folder cannot be renamed, and its removal makes room.
    let left = folders_in(&disk, "/a");
    assert!(
        left.len() < 2 && left.iter().all(|name| name.ends_with("-delete")),
        "{left:?}"
    );
    assert!(disk.space(Path::new("/a")).unwrap().usable_bytes > 0);
}

#[tokio::test(start_paused = true)]
async fn partition_that_cannot_be_created_leaves_no_folder() {
    for room in [0, 10, 50, 100, 200, 1000] {
        let (disk, environment) = new_world(&["/a"]);
        let mut metadata = Metadata::default();
        let manager = start(&environment, &["/a"], &metadata.0).await;
        disk.set_capacity_bytes(Some(disk.used_bytes() + room));

        let created = [
            topic("orders", 1, 1),
            vec![set("orders", "preallocate", "true")],
        ]
        .concat();
        manager.apply(&metadata.change(&created), || ()).await;

        // The partition belongs elsewhere before there is room.
        manager.apply(&metadata.change(&[remove(1)]), || ()).await;
        disk.set_capacity_bytes(None);
        tokio::time::sleep(Duration::from_secs(100)).await;
        assert_eq!(
            folders_in(&disk, "/a"),
            Vec::<String>::new(),
            "room for {room} bytes"
        );
    }
}

/// What the broker reports after its ISR has become `isr`, with itself in `directory` according to the metadata.
fn reported(
    manager: &ReplicaManager,
    metadata: &mut Metadata,
    isr: &[i32],
    directory: DirectoryId,
) -> Vec<(PartitionIndex, DirectoryId)> {
    let change = PartitionChangeRecord {
        partition_id: 0,
        topic_id: id(1).0,
        replicas: Some(vec![1, 2]),
        isr: Some(isr.to_vec()),
        directories: Some(vec![directory.0, DirectoryId::UNASSIGNED.0]),
        ..PartitionChangeRecord::default()
    };

    metadata.change(&[MetadataRecord::PartitionChange(change)]);

    let misplaced = manager.misplaced(&[id(1)].into(), &metadata.0);
    misplaced
        .into_iter()
        .map(|(directory, _, index)| (index, directory))
        .collect()
}

#[tokio::test(start_paused = true)]
async fn replica_without_room_is_withdrawn_while_others_are_in_sync() {
    let (_disk, environment) = new_world(&["/a"]);
    let mut metadata = Metadata::default();
    let manager = start(&environment, &["/a"], &metadata.0).await;
    manager
        .apply(&metadata.change(&topic("orders", 1, 1)), || ())
        .await;

    let directory = &manager.directories()[0];
    let mut changes = manager.directory_changes();

    let look = |usable_bytes| {
        directory.on_space(
            DirectorySpace {
                total_bytes: 100_000_000,
                usable_bytes,
                reserve_bytes: 5_000_000,
            },
            || true,
        )
    };

    look(50_000_000);
    assert!(!changes.has_changed().unwrap());
    assert_eq!(
        reported(&manager, &mut metadata, &[1, 2], directory.id()),
        []
    );

    look(4_000_000);
    assert!(changes.has_changed().unwrap());

    changes.mark_unchanged();
    assert_eq!(
        reported(&manager, &mut metadata, &[1], directory.id()),
        [],
        "no other replica can serve the records"
    );

    let withdrawn = match reported(&manager, &mut metadata, &[1, 2], directory.id())[..] {
        [(PartitionIndex(0), withdrawn)] => withdrawn,
        ref other => panic!("{other:?}"),
    };
    assert!(
        withdrawn != directory.id() && !withdrawn.is_reserved(),
        "the controller takes it for an offline directory"
    );
    assert_eq!(
        reported(&manager, &mut metadata, &[2], withdrawn),
        [],
        "it is known"
    );

    let again = reported(&manager, &mut metadata, &[1, 2], withdrawn);
    assert_eq!(
        again,
        [(PartitionIndex(0), withdrawn)],
        "the leader had not heard of it yet"
    );

    let last = reported(&manager, &mut metadata, &[1], withdrawn);
    assert_eq!(
        last,
        [(PartitionIndex(0), directory.id())],
        "the others have left meanwhile"
    );

    look(8_000_000);
    assert!(changes.has_changed().unwrap());

    let returned = reported(&manager, &mut metadata, &[2], withdrawn);
    assert_eq!(
        returned,
        [(PartitionIndex(0), directory.id())],
        "there is room again"
    );
}

#[tokio::test(start_paused = true)]
async fn replica_without_its_files_is_reported_as_lost_while_others_are_in_sync() {
    let (disk, environment) = new_world(&["/a"]);
    let mut metadata = Metadata::default();
    let manager = start(&environment, &["/a"], &metadata.0).await;
    manager
        .apply(&metadata.change(&topic("orders", 1, 1)), || ())
        .await;

    manager
        .apply(
            &metadata.change(&[set("orders", "segment.bytes", "1048576")]),
            || (),
        )
        .await;

    let partition = manager
        .topic("orders")
        .unwrap()
        .partition(PartitionIndex(0))
        .unwrap()
        .clone();

    let directory = manager.directories()[0].id();
    append(&partition, "a", RequiredAcks::All).await.unwrap();
    assert_eq!(reported(&manager, &mut metadata, &[1, 2], directory), []);

    let changes = manager.directory_changes();
    disk.remove_directory_all(Path::new("/a/orders-0")).unwrap();

    // The next segment cannot be created.
    while append(&partition, &"v".repeat(500_000), RequiredAcks::All)
        .await
        .is_ok()
    {
        assert!(end(&partition) < Offset(10));
    }

    assert!(changes.has_changed().unwrap());
    assert_eq!(manager.offline_directories(), [], "the disk works");
    assert_eq!(
        reported(&manager, &mut metadata, &[1], directory),
        [],
        "no other replica can lead"
    );
    assert_eq!(
        reported(&manager, &mut metadata, &[1, 2], directory),
        [(PartitionIndex(0), DirectoryId::LOST)]
    );
    assert_eq!(
        reported(&manager, &mut metadata, &[2], DirectoryId::LOST),
        []
    );
}
