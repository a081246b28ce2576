//! Replicas move between log directories while they are written, and whatever interrupts them.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dohle_log::{MoveRecord, Waiting};
use dohle_model::{DirectoryId, Offset, PartitionIndex, Uuid};
use dohle_protocol::record_batch::{BatchHeader, records};
use dohle_seams::simulated::SimulatedDisk;
use dohle_seams::{Disk, Environment};
use tokio::time::{sleep, timeout};

use super::append;
use super::manager::{
    FOLDERS, Metadata, folders_in, id, new_world, remove, seeded_world, set, start, start_without,
    topic, topic_in,
};
use crate::directories::UnopenedDirectory;
use crate::partition::Partition;
use crate::partition::leading::append_queue::RequiredAcks;
use crate::replica_manager::ReplicaManager;

fn directory_id(number: u8) -> DirectoryId {
    DirectoryId(Uuid([number; 16]))
}

/// `orders-0` in `/a`, with a few records in each segment.
fn orders() -> Metadata {
    let mut metadata = Metadata(Arc::default());
    let mut records = topic_in(directory_id(100), "orders", 1, 1);
    let settings = [
        ("segment.bytes", "250"),
        ("flush.messages", "1"),
        ("retention.ms", "-1"),
    ];
    records.extend(settings.map(|(name, value)| set("orders", name, value)));
    metadata.change(&records);

    metadata
}

fn partition(manager: &ReplicaManager) -> Arc<Partition> {
    Arc::clone(
        manager
            .topic("orders")
            .unwrap()
            .partition(PartitionIndex(0))
            .unwrap(),
    )
}

fn folder(partition: &Partition) -> &str {
    partition.directory().path().to_str().unwrap()
}

async fn request(manager: &Arc<ReplicaManager>, partition: &Arc<Partition>, folder: &str) {
    let target = Arc::clone(manager.directory_at(folder).unwrap());
    manager
        .move_replicas(vec![(Arc::clone(partition), target)])
        .await;
}

async fn arrived(partition: &Partition, expected: &str) {
    let arrival = async {
        while folder(partition) != expected {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(Duration::from_secs(60), arrival).await.unwrap();
}

/// The values of all records.
fn values(partition: &Partition) -> Vec<String> {
    let reader = partition.reader();
    let end = reader.log_end_offset();
    let mut offset = reader.log_start_offset();
    let mut found = Vec::new();
    while offset < end {
        let slice = reader
            .read(offset, 1 << 20, end, true, Waiting::ForDisk)
            .unwrap();
        let mut bytes = Bytes::from(
            slice
                .file
                .read_region(slice.position, slice.size_bytes)
                .unwrap(),
        );

        while let Ok(header) = BatchHeader::decode(&bytes) {
            let batch = bytes.split_to(header.size_bytes());
            let values = records(&batch)
                .unwrap()
                .into_iter()
                .map(|record| record.value.unwrap().to_vec());
            found.extend(values.map(|value| String::from_utf8(value).unwrap()));
            offset = Offset(header.last_offset() + 1);
        }
    }

    found
}

async fn fill(partition: &Partition, count: usize) -> Vec<String> {
    fill_with(partition, count, 0).await
}

async fn fill_with(partition: &Partition, count: usize, padding: usize) -> Vec<String> {
    let sent: Vec<_> = (0..count)
        .map(|number| format!("before-{number}{}", "-".repeat(padding)))
        .collect();
    for value in &sent {
        append(partition, value, RequiredAcks::All).await.unwrap();
    }

    sent
}

/// The folders of replicas that move to a directory.
fn future_folders(disk: &SimulatedDisk, folder: &str) -> usize {
    folders_in(disk, folder)
        .iter()
        .filter(|name| name.ends_with("-future"))
        .count()
}

#[tokio::test(start_paused = true)]
async fn replica_moves_while_it_is_written() {
    let (disk, environment) = new_world(&FOLDERS);
    let metadata = orders();
    let manager = start(&environment, &FOLDERS, &metadata.0).await;
    let partition_before = partition(&manager);
    let mut sent = fill(&partition_before, 40).await;
    request(&manager, &partition_before, "/b").await;

    let mut during = 0;
    while folder(&partition_before) == "/a" {
        let value = format!("during-{during}");
        append(&partition_before, &value, RequiredAcks::All)
            .await
            .unwrap();
        sent.push(value);
        during += 1;
        assert!(during < 1000, "the move does not end");

        sleep(Duration::from_micros(100)).await;
    }

    assert!(during > 0);
    assert_eq!(manager.moved_topics().await, BTreeSet::from([id(1)]));

    append(&partition_before, "after", RequiredAcks::All)
        .await
        .unwrap();
    sent.push("after".to_owned());
    assert!(
        Arc::ptr_eq(&partition_before, &partition(&manager)),
        "waiting requests and coordinators keep their partition"
    );
    assert_eq!(values(&partition_before), sent);

    sleep(Duration::from_secs(61)).await;
    assert_eq!(
        folders_in(&disk, "/a"),
        Vec::<String>::new(),
        "the old log is deleted after a delay"
    );
    assert_eq!(folders_in(&disk, "/b"), ["orders-0"]);

    manager.shutdown(1).await;
    drop((manager, partition_before));

    let manager = start(&environment, &FOLDERS, &metadata.0).await;
    let partition = partition(&manager);
    assert_eq!((folder(&partition), values(&partition)), ("/b", sent));
    assert_eq!(
        partition.high_watermark(),
        partition.reader().log_end_offset()
    );
}

/// Moves a replica on a disk that fails after some changes, and restarts the broker then. Returns whether the disk has
/// not failed before the end.
async fn interrupt_move(changes: u64, loses_power: bool) -> bool {
    let case = format!("after {changes} changes, power loss: {loses_power}");
    let (disk, environment) = seeded_world(changes, &FOLDERS);
    let metadata = orders();
    let manager = start(&environment, &FOLDERS, &metadata.0).await;
    let before = partition(&manager);

    // Such a log counts as compacted up to its start.
    super::restart_at(&before, 7);

    let mut acknowledged = fill(&before, 5).await;
    manager.replicas.write_all_checkpoints(before.directory());
    disk.fail_after(Some(changes));
    request(&manager, &before, "/b").await;

    let mut all_succeeded = true;
    for number in 0..12 {
        let value = format!("during-{number}");
        match timeout(
            Duration::from_secs(60),
            append(&before, &value, RequiredAcks::All),
        )
        .await
        .expect(&case)
        {
            Ok(_) => acknowledged.push(value),
            Err(_) => all_succeeded = false,
        }

        sleep(Duration::from_millis(1)).await;
    }

    let has_moved = folder(&before) == "/b";
    disk.fail_after(Some(0));
    drop((manager, before));

    if loses_power {
        disk.power_loss();
    }

    // Work that had begun comes to its end.
    sleep(Duration::from_secs(5)).await;
    disk.fail_after(None);

    let checkpoints = FOLDERS
        .map(|folder| disk.read_to_end(&Path::new(folder).join("cleaner-offset-checkpoint")));
    let entries = checkpoints
        .iter()
        .flatten()
        .filter(|bytes| bytes.ends_with(b"orders 0 7\n"))
        .count();
    assert!(entries <= 1, "{case}: Kafka's cleaner would stop");

    let manager = start(&environment, &FOLDERS, &metadata.0).await;
    let after = partition(&manager);
    let found = values(&after);
    let unexpected: Vec<_> = found
        .iter()
        .filter(|value| !acknowledged.contains(value))
        .collect();

    let expected: Vec<_> = found
        .iter()
        .filter(|value| acknowledged.contains(value))
        .cloned()
        .collect();
    assert_eq!(expected, acknowledged, "{case}");
    assert!(
        unexpected.len() <= 1,
        "{case}: only the append that failed may be there: {unexpected:?}"
    );

    append(&after, "after", RequiredAcks::All)
        .await
        .expect(&case);
    sleep(Duration::from_secs(61)).await;

    let folders: Vec<_> = FOLDERS
        .iter()
        .flat_map(|folder| folders_in(&disk, folder))
        .collect();
    assert_eq!(folders, ["orders-0"], "{case}");
    assert!(!has_moved || folder(&after) == "/b", "{case}");
    assert_eq!(values(&after).len(), found.len() + 1, "{case}");

    all_succeeded && has_moved
}

#[tokio::test(start_paused = true)]
async fn no_crash_during_a_move_loses_records() {
    for loses_power in [false, true] {
        let mut changes = 0;
        while !interrupt_move(changes, loses_power).await {
            changes += 1;
            assert!(changes < 2000, "the move does not end");
        }

        assert!(changes > 50, "the disk failed at many points");
    }
}

fn copy_folder(disk: &SimulatedDisk, from: &str, to: &str) {
    disk.create_directories(Path::new(to)).unwrap();

    for entry in disk.list(Path::new(from)).unwrap() {
        let bytes = disk
            .read_to_end(&Path::new(from).join(&entry.name))
            .unwrap();
        disk.replace_file(&Path::new(to).join(&entry.name), &bytes)
            .unwrap();
    }
}

/// A log in `/a` with these records, whose broker was killed.
async fn killed(environment: &Environment, metadata: &Metadata) -> Vec<String> {
    let manager = start(environment, &FOLDERS, &metadata.0).await;
    let sent = fill(&partition(&manager), 5).await;
    drop(manager);
    sleep(Duration::from_secs(5)).await;
    sent
}

const UNIQUE: &str = "0123456789abcdef0123456789abcdef";

#[tokio::test(start_paused = true)]
async fn crash_between_the_renamings_is_completed_by_the_next_start() {
    let (disk, environment) = new_world(&FOLDERS);
    let metadata = orders();
    let sent = killed(&environment, &metadata).await;
    let future = format!("/b/orders-0.{UNIQUE}-future");
    copy_folder(&disk, "/a/orders-0", &future);

    let record = MoveRecord {
        topic_id: id(1),
        source: directory_id(100),
        target: directory_id(101),
    };
    record.write(&*disk, Path::new(&future)).unwrap();

    disk.rename(
        Path::new("/a/orders-0"),
        Path::new(&format!("/a/orders-0.{UNIQUE}-delete")),
    )
    .unwrap();

    let manager = start(&environment, &FOLDERS, &metadata.0).await;
    let partition = partition(&manager);
    assert_eq!((folder(&partition), values(&partition)), ("/b", sent));
}

#[tokio::test(start_paused = true)]
async fn folder_that_a_power_failure_brings_back_is_no_duplicate() {
    for is_longer_in in FOLDERS {
        let (disk, environment) = new_world(&FOLDERS);
        let metadata = orders();
        let sent = killed(&environment, &metadata).await;
        copy_folder(&disk, "/a/orders-0", "/b/orders-0");

        let record = MoveRecord {
            topic_id: id(1),
            source: directory_id(100),
            target: directory_id(101),
        };
        record.write(&*disk, Path::new("/b/orders-0")).unwrap();

        let shorter = if is_longer_in == "/a" { "/b" } else { "/a" };
        let last = disk.list(&Path::new(shorter).join("orders-0")).unwrap();
        let last = last
            .iter()
            .rfind(|entry| entry.name.ends_with(".log"))
            .unwrap();
        disk.remove_file(&Path::new(shorter).join("orders-0").join(&last.name))
            .unwrap();

        let manager = start(&environment, &FOLDERS, &metadata.0).await;
        let partition = partition(&manager);
        assert_eq!(
            (folder(&partition), values(&partition)),
            (is_longer_in, sent)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn replica_that_moved_to_a_lost_directory_is_not_created_again() {
    let (disk, environment) = new_world(&FOLDERS);

    // The controller has not learned of the move.
    let metadata = orders();
    let manager = start(&environment, &FOLDERS, &metadata.0).await;
    let before = partition(&manager);
    let sent = fill(&before, 5).await;
    request(&manager, &before, "/b").await;
    arrived(&before, "/b").await;
    drop((manager, before));
    sleep(Duration::from_secs(5)).await;

    let without_b = || UnopenedDirectory {
        position: 1,
        path: "/b".into(),
        reason: "broken".into(),
    };

    for _ in 0..2 {
        let manager = start_without(&environment, &["/a"], vec![without_b()], &metadata.0).await;
        assert!(manager.topic("orders").is_none());
        assert_eq!(
            manager.moved_offline(),
            [(id(1), PartitionIndex(0), directory_id(101))]
        );

        manager.shutdown(1).await;
        drop(manager);
        sleep(Duration::from_secs(5)).await;
        assert!(!folders_in(&disk, "/a").contains(&"orders-0".to_owned()));
    }

    let manager = start(&environment, &FOLDERS, &metadata.0).await;
    assert_eq!(values(&partition(&manager)), sent);
}

#[tokio::test(start_paused = true)]
async fn move_can_be_followed_redirected_and_cancelled() {
    let folders = ["/a", "/b", "/c"];
    let (disk, environment) = new_world(&folders);
    let metadata = orders();
    let manager = start(&environment, &folders, &metadata.0).await;
    let partition = partition(&manager);
    let sent = fill_with(&partition, 40, 10_000).await;

    // Nothing is copied after the first step.
    manager.moves.limit.set(1);

    let future_in = async |folder: &str| {
        let described = manager.describe_directories().await;
        let directory = described
            .into_iter()
            .find(|directory| directory.path == Path::new(folder))
            .unwrap();

        directory
            .content
            .unwrap()
            .replicas
            .into_iter()
            .find(|replica| replica.is_future)
    };

    request(&manager, &partition, "/b").await;
    sleep(Duration::from_secs(5)).await;

    let future = future_in("/b").await.unwrap();
    assert!((1..40).contains(&future.offset_lag), "{future:?}");
    assert_eq!(
        (future.size_bytes > 0, future_folders(&disk, "/b")),
        (true, 1)
    );

    let before = manager
        .describe_directories()
        .await
        .remove(0)
        .content
        .unwrap()
        .replicas;

    assert_eq!((before.len(), before[0].is_future), (1, false));

    request(&manager, &partition, "/c").await;
    sleep(Duration::from_secs(5)).await;
    assert!(future_in("/b").await.is_none() && future_in("/c").await.is_some());
    assert_eq!(future_folders(&disk, "/b"), 0);

    request(&manager, &partition, "/a").await;
    sleep(Duration::from_secs(5)).await;
    assert!(future_in("/c").await.is_none());

    manager.moves.limit.set(i64::MAX);
    sleep(Duration::from_secs(5)).await;
    assert_eq!(
        (folder(&partition), values(&partition)),
        ("/a", sent.clone())
    );
    assert_eq!(
        folders.map(|folder| future_folders(&disk, folder)),
        [0, 0, 0]
    );

    request(&manager, &partition, "/c").await;
    arrived(&partition, "/c").await;
    request(&manager, &partition, "/a").await;
    arrived(&partition, "/a").await;
    assert_eq!(
        values(&partition),
        sent,
        "there and back within the time that old folders are kept"
    );
}

#[tokio::test(start_paused = true)]
async fn failed_target_ends_only_the_move() {
    let (_, environment) = new_world(&FOLDERS);
    let metadata = orders();
    let manager = start(&environment, &FOLDERS, &metadata.0).await;
    let partition = partition(&manager);
    fill(&partition, 20).await;
    manager
        .directory_at("/b")
        .unwrap()
        .fail(&std::io::Error::other("broken"));

    let target = Arc::clone(&manager.directories()[1]);
    manager
        .move_replicas(vec![(Arc::clone(&partition), target)])
        .await;
    sleep(Duration::from_secs(5)).await;

    append(&partition, "after", RequiredAcks::All)
        .await
        .unwrap();
    assert_eq!(
        (folder(&partition), manager.offline_directories()),
        ("/a", vec![directory_id(101)])
    );
}

#[tokio::test(start_paused = true)]
async fn topic_can_be_deleted_and_created_again_during_a_move() {
    let (disk, environment) = new_world(&FOLDERS);
    let mut metadata = orders();
    let manager = start(&environment, &FOLDERS, &metadata.0).await;
    let before = partition(&manager);
    fill_with(&before, 40, 10_000).await;
    manager.moves.limit.set(1);
    request(&manager, &before, "/b").await;
    sleep(Duration::from_secs(5)).await;
    assert_eq!(future_folders(&disk, "/b"), 1);

    manager.apply(&metadata.change(&[remove(1)]), || ()).await;

    let mut created = topic_in(directory_id(101), "orders", 2, 1);
    created.push(set("orders", "retention.ms", "-1"));
    manager.apply(&metadata.change(&created), || ()).await;

    let after = partition(&manager);
    append(&after, "new", RequiredAcks::All).await.unwrap();
    manager.moves.limit.set(i64::MAX);
    sleep(Duration::from_secs(100)).await;
    assert_eq!(
        (folder(&after), values(&after)),
        ("/b", vec!["new".to_owned()])
    );
    assert_eq!(
        (folders_in(&disk, "/a"), folders_in(&disk, "/b")),
        (Vec::new(), vec!["orders-0".to_owned()])
    );
}

#[tokio::test(start_paused = true)]
async fn new_replica_is_created_in_the_preferred_directory() {
    let (disk, environment) = new_world(&FOLDERS);
    let mut metadata = Metadata(Arc::default());
    let manager = start(&environment, &FOLDERS, &metadata.0).await;
    let topic_partition = super::topic_partition();
    manager.prefer_directory(topic_partition, manager.directory_at("/b").unwrap());
    manager
        .apply(&metadata.change(&topic("orders", 1, 1)), || ())
        .await;
    assert_eq!(folders_in(&disk, "/b"), ["orders-0"]);
}
