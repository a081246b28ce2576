//! How the replica manager applies the cluster metadata.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use dohle_config::{ServerConfig, TopicConfig};
use dohle_log::{LogDirectory, MetaProperties};
use dohle_metadata::{Delta, Image, Replay};
use dohle_model::{BrokerEpoch, BrokerId, DirectoryId, Offset, PartitionIndex, TopicId, Uuid};
use dohle_protocol::messages::{
    AlterPartitionRequest, AlterPartitionResponse, FetchLogStateRequest, FetchLogStateResponse,
    FetchRepairRequest, FetchRepairResponse, FetchRequest, FetchResponse, ListOffsetsRequest,
    ListOffsetsResponse,
};
use dohle_protocol::record_batch::BatchBuilder;
use dohle_protocol::records::metadata::{
    ConfigRecord, MetadataRecord, PartitionChangeRecord, PartitionRecord, RemoveTopicRecord,
    TopicRecord,
};
use dohle_protocol::transactions::TransactionCheck;
use dohle_protocol::validation::ValidatedBatch;
use dohle_seams::simulated::{SimulatedDisk, world};
use dohle_seams::{Disk, Environment};
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use super::append;
use crate::compaction::CompactionSettings;
use crate::directories::UnopenedDirectory;
use crate::partition::PartitionError;
use crate::partition::leading::append_completion::AppendCompletion;
use crate::partition::leading::append_queue::RequiredAcks;
use crate::peers::{PeerError, Peers};
use crate::replica_manager::directory_description::DirectoryError;
use crate::replica_manager::maintenance::MaintenanceIntervals;
use crate::replica_manager::{ReplicaManager, ReplicaManagerOptions};
use crate::replicas::start_error::StartError;
use crate::replicating::replica_fetcher::FetcherSettings;

/// The resource type of topics in a ConfigRecord.
const TOPIC_RESOURCE: i8 = 2;
pub(super) const FOLDERS: [&str; 2] = ["/a", "/b"];

/// Cluster metadata that grows record by record.
#[derive(Default)]
pub(super) struct Metadata(pub(super) Arc<Image>);

impl Metadata {
    pub(super) fn change(&mut self, records: &[MetadataRecord]) -> Delta {
        let mut replay = Replay::new(Arc::clone(&self.0), self.0.metadata_offset() + 1);
        records
            .iter()
            .for_each(|record| replay.apply(record).unwrap());

        let delta = replay.finish();
        self.0 = Arc::clone(&delta.to);
        delta
    }
}

pub(super) fn id(number: u8) -> TopicId {
    TopicId(Uuid([number; 16]))
}

pub(super) fn topic(name: &str, number: u8, partitions: i32) -> Vec<MetadataRecord> {
    topic_in(DirectoryId::UNASSIGNED, name, number, partitions)
}

pub(super) fn topic_in(
    directory: DirectoryId,
    name: &str,
    number: u8,
    partitions: i32,
) -> Vec<MetadataRecord> {
    let partition = |index| {
        MetadataRecord::Partition(PartitionRecord {
            partition_id: index,
            topic_id: id(number).0,
            replicas: vec![1],
            isr: vec![1],
            leader: 1,
            directories: vec![directory.0],
            ..PartitionRecord::default()
        })
    };

    std::iter::once(MetadataRecord::Topic(TopicRecord {
        name: name.to_owned(),
        topic_id: id(number).0,
    }))
    .chain((0..partitions).map(partition))
    .collect()
}

pub(super) fn set(topic: &str, name: &str, value: &str) -> MetadataRecord {
    MetadataRecord::Config(ConfigRecord {
        resource_type: TOPIC_RESOURCE,
        resource_name: topic.to_owned(),
        name: name.to_owned(),
        value: Some(value.to_owned()),
    })
}

pub(super) fn remove(number: u8) -> MetadataRecord {
    MetadataRecord::RemoveTopic(RemoveTopicRecord {
        topic_id: id(number).0,
    })
}

pub(super) fn new_world(folders: &[&str]) -> (Arc<SimulatedDisk>, Environment) {
    seeded_world(1, folders)
}

pub(super) fn seeded_world(seed: u64, folders: &[&str]) -> (Arc<SimulatedDisk>, Environment) {
    let disk = SimulatedDisk::new(seed);
    let environment = world(seed, Arc::clone(&disk));

    for (number, folder) in folders.iter().enumerate() {
        let directory_id = DirectoryId(Uuid([100 + u8::try_from(number).unwrap(); 16]));
        let meta = MetaProperties {
            cluster_id: "c".to_owned(),
            node_id: 1,
            directory_id,
        };
        LogDirectory::format(&*disk, Path::new(folder), &meta).unwrap();
    }

    (disk, environment)
}

pub(super) async fn start(
    environment: &Environment,
    folders: &[&str],
    image: &Arc<Image>,
) -> Arc<ReplicaManager> {
    start_without(environment, folders, Vec::new(), image).await
}

pub(super) async fn start_without(
    environment: &Environment,
    folders: &[&str],
    unopened: Vec<UnopenedDirectory>,
    image: &Arc<Image>,
) -> Arc<ReplicaManager> {
    try_start(environment, folders, unopened, image)
        .await
        .unwrap()
}

async fn try_start(
    environment: &Environment,
    folders: &[&str],
    unopened: Vec<UnopenedDirectory>,
    image: &Arc<Image>,
) -> Result<Arc<ReplicaManager>, StartError> {
    start_among(environment, folders, unopened, image, Arc::new(NoPeers)).await
}

/// Starts a manager that reaches other brokers through `peers`.
pub(super) async fn start_among(
    environment: &Environment,
    folders: &[&str],
    unopened: Vec<UnopenedDirectory>,
    image: &Arc<Image>,
    peers: Arc<dyn Peers>,
) -> Result<Arc<ReplicaManager>, StartError> {
    ReplicaManager::start(options(environment, folders, unopened, peers), image).await
}

pub(super) fn options(
    environment: &Environment,
    folders: &[&str],
    unopened: Vec<UnopenedDirectory>,
    peers: Arc<dyn Peers>,
) -> ReplicaManagerOptions {
    let server = ServerConfig::zero_config(None).unwrap();
    let open = |folder: &&str| {
        LogDirectory::open(Arc::clone(&environment.disk), Path::new(folder)).unwrap()
    };

    ReplicaManagerOptions {
        node_id: BrokerId(1),
        environment: environment.clone(),
        directories: folders.iter().map(open).collect(),
        unopened_directories: unopened,
        reserve_bytes_max: server.log_dir_reserve_bytes_max(),
        compaction: CompactionSettings::of(&server),
        maintenance: MaintenanceIntervals::of(&server),
        resolve_topic_config: Box::new(move |overrides: &BTreeMap<String, String>| {
            TopicConfig::resolve(&server.topic_defaults, overrides)
        }),
        is_cordoned: Box::new(|folder| folder == Path::new("/cordoned")),
        producer_id_expiration_ms: 86_400_000,
        producers_bytes: None,
        recovery_threads_per_directory: 2,
        broker_epoch: BrokerEpoch(1),
        peers,
        fetcher: FetcherSettings {
            lanes: 1,
            wait_max: Duration::from_millis(500),
            min_bytes: 1,
            partition_max_bytes: 1 << 20,
            response_max_bytes: 10 << 20,
            backoff: Duration::from_secs(1),
            request_timeout: Duration::from_secs(30),
        },
        throttle_window: Duration::from_secs(10),
        replica_lag_max: Duration::from_secs(30),
    }
}

/// Reaches no other process.
#[derive(Debug)]
pub(super) struct NoPeers;

pub(super) fn unreachable<'a, T>() -> BoxFuture<'a, Result<T, PeerError>> {
    Box::pin(async { Err(PeerError("alone".to_owned())) })
}

impl Peers for NoPeers {
    fn fetch(
        &self,
        _leader: BrokerId,
        _lane: usize,
        _request: FetchRequest,
        _deadline: Instant,
    ) -> BoxFuture<'_, Result<FetchResponse, PeerError>> {
        unreachable()
    }

    fn list_offsets(
        &self,
        _leader: BrokerId,
        _lane: usize,
        _request: ListOffsetsRequest,
        _deadline: Instant,
    ) -> BoxFuture<'_, Result<ListOffsetsResponse, PeerError>> {
        unreachable()
    }

    fn fetch_log_state(
        &self,
        _: BrokerId,
        _: usize,
        _: FetchLogStateRequest,
        _: Instant,
    ) -> BoxFuture<'_, Result<FetchLogStateResponse, PeerError>> {
        unreachable!("no log has remote records")
    }

    fn fetch_repair(
        &self,
        _: BrokerId,
        _: FetchRepairRequest,
        _: Instant,
    ) -> BoxFuture<'_, Result<FetchRepairResponse, PeerError>> {
        Box::pin(async { Err(PeerError("an earlier release".to_owned())) })
    }

    fn time_ms(&self, _: BrokerId, _: Instant) -> BoxFuture<'_, Result<i64, PeerError>> {
        Box::pin(async { Err(PeerError("an earlier release".to_owned())) })
    }

    fn alter_partition(
        &self,
        _request: AlterPartitionRequest,
    ) -> BoxFuture<'_, Result<AlterPartitionResponse, PeerError>> {
        unreachable()
    }
}

pub(super) fn folders_in(disk: &SimulatedDisk, folder: &str) -> Vec<String> {
    let entries = disk.list(Path::new(folder)).unwrap();
    entries
        .into_iter()
        .filter(|entry| entry.is_directory)
        .map(|entry| entry.name)
        .collect()
}

#[tokio::test(start_paused = true)]
async fn partitions_placed_here_are_served() {
    let (_, environment) = new_world(&["/a"]);
    let mut metadata = Metadata(Arc::default());
    let manager = start(&environment, &["/a"], &metadata.0).await;
    manager
        .apply(&metadata.change(&topic("orders", 1, 3)), || ())
        .await;

    let hosted = manager.topic("orders").unwrap();
    assert_eq!(hosted.partitions().count(), 3);

    append(
        hosted.partition(PartitionIndex(2)).unwrap(),
        "a",
        RequiredAcks::All,
    )
    .await
    .unwrap();

    assert!(Arc::ptr_eq(&hosted, &manager.topic_by_id(id(1)).unwrap()));

    let partition = hosted.partition(PartitionIndex(0)).unwrap();
    let change = PartitionChangeRecord {
        partition_id: 0,
        topic_id: id(1).0,
        leader: -1,
        ..Default::default()
    };

    let leads_while_published = || assert!(partition.check_leadership(None).is_ok());
    let delta = metadata.change(&[MetadataRecord::PartitionChange(change)]);
    manager.apply(&delta, leads_while_published).await;
    assert!(matches!(
        partition.check_leadership(None),
        Err(PartitionError::NotLeader)
    ));

    manager
        .apply(
            &metadata.change(&[set("orders", "max.message.bytes", "77")]),
            || (),
        )
        .await;

    assert_eq!(partition.config().max_message_bytes, 77);
}

#[tokio::test(start_paused = true)]
async fn replica_is_offline_while_its_topic_is_tiered() {
    let (_, environment) = new_world(&["/a"]);
    let mut metadata = Metadata(Arc::default());
    let manager = start(&environment, &["/a"], &metadata.0).await;
    let directory = manager.directories()[0].id();
    let shared = PartitionChangeRecord {
        partition_id: 0,
        topic_id: id(1).0,
        replicas: Some(vec![1, 2]),
        isr: Some(vec![1, 2]),
        directories: Some(vec![directory.0, Uuid::ZERO]),
        ..Default::default()
    };

    manager
        .apply(&metadata.change(&topic("orders", 1, 1)), || ())
        .await;
    manager
        .apply(
            &metadata.change(&[MetadataRecord::PartitionChange(shared)]),
            || (),
        )
        .await;

    let partition = Arc::clone(
        manager
            .topic("orders")
            .unwrap()
            .partition(PartitionIndex(0))
            .unwrap(),
    );

    for is_tiered in [true, false] {
        manager
            .apply(
                &metadata.change(&[set(
                    "orders",
                    "remote.storage.enable",
                    &is_tiered.to_string(),
                )]),
                || (),
            )
            .await;

        assert_eq!(partition.check_leadership(None).is_err(), is_tiered);

        let withdrawn = manager.misplaced(&[id(1)].into(), &metadata.0);
        assert_eq!(
            withdrawn
                .iter()
                .any(|(reported, ..)| *reported != directory),
            is_tiered
        );
    }
}

#[tokio::test(start_paused = true)]
async fn recreated_topic_starts_empty() {
    let (disk, environment) = new_world(&["/a"]);
    let mut metadata = Metadata(Arc::default());
    let manager = start(&environment, &["/a"], &metadata.0).await;
    manager
        .apply(&metadata.change(&topic("orders", 1, 1)), || ())
        .await;

    let old = manager.topic("orders").unwrap();
    append(
        old.partition(PartitionIndex(0)).unwrap(),
        "a",
        RequiredAcks::All,
    )
    .await
    .unwrap();

    // Both changes in one delta: a slow follower of the metadata sees them merged.
    let delta = metadata
        .change(&[remove(1)])
        .then(metadata.change(&topic("orders", 2, 1)));
    manager.apply(&delta, || ()).await;

    let new = manager.topic("orders").unwrap();
    assert_eq!(new.id, id(2));

    let partition = new.partition(PartitionIndex(0)).unwrap();
    assert_eq!(partition.reader().log_end_offset(), Offset(0));

    let of_old = append(
        old.partition(PartitionIndex(0)).unwrap(),
        "b",
        RequiredAcks::All,
    )
    .await;

    assert!(of_old.is_err(), "{of_old:?}");

    append(partition, "c", RequiredAcks::All).await.unwrap();
    assert_eq!(
        folders_in(&disk, "/a").len(),
        2,
        "the old files still exist"
    );

    tokio::time::sleep(Duration::from_secs(61)).await;
    assert_eq!(
        folders_in(&disk, "/a"),
        ["orders-0"],
        "deleted after file.delete.delay.ms"
    );
    assert_eq!(partition.reader().log_end_offset(), Offset(1));
}

#[tokio::test(start_paused = true)]
async fn logs_survive_a_clean_shutdown_and_restart() {
    let (disk, environment) = new_world(&["/a"]);
    let mut metadata = Metadata(Arc::default());
    let manager = start(&environment, &["/a"], &metadata.0).await;
    manager
        .apply(&metadata.change(&topic("orders", 1, 2)), || ())
        .await;

    let partition = manager
        .topic("orders")
        .unwrap()
        .partition(PartitionIndex(1))
        .unwrap()
        .clone();

    for value in ["a", "b"] {
        append(&partition, value, RequiredAcks::All).await.unwrap();
    }

    manager.shutdown(42).await;
    drop((manager, partition));
    disk.power_loss();

    let directory = LogDirectory::open(Arc::clone(&environment.disk), Path::new("/a")).unwrap();
    assert_eq!(directory.clean_broker_epoch(), Some(42));

    let orders_1 = "orders-1".to_owned();
    assert!(
        directory
            .partitions()
            .unwrap()
            .iter()
            .any(|partition| partition.to_string() == orders_1)
    );
    drop(directory);

    let manager = start(&environment, &["/a"], &metadata.0).await;
    let partition = manager
        .topic("orders")
        .unwrap()
        .partition(PartitionIndex(1))
        .unwrap()
        .clone();

    assert_eq!(
        (
            partition.reader().log_end_offset(),
            partition.high_watermark()
        ),
        (Offset(2), Offset(2))
    );
}

#[tokio::test(start_paused = true)]
async fn strays_are_set_aside_not_deleted() {
    let (disk, environment) = new_world(&["/a"]);
    let mut metadata = Metadata(Arc::default());
    let manager = start(&environment, &["/a"], &metadata.0).await;
    let records: Vec<_> = topic("kept", 1, 1)
        .into_iter()
        .chain(topic("stray", 2, 1))
        .collect();
    manager.apply(&metadata.change(&records), || ()).await;
    manager.shutdown(1).await;
    drop(manager);

    // One topic with the name of an existing one but another id, and one that the metadata does not know.
    let mut other = Metadata(Arc::default());
    other.change(&topic("kept", 3, 1));

    let manager = start(&environment, &["/a"], &other.0).await;
    assert_eq!(manager.topic("kept").unwrap().id, id(3));

    let folders = folders_in(&disk, "/a");
    let strays = folders
        .iter()
        .filter(|name| name.ends_with("-stray"))
        .count();
    assert_eq!((folders.len(), strays), (3, 2), "{folders:?}");
}

/// On a disk that ignores case, the name of the second topic leads to the folder of the first.
#[tokio::test(start_paused = true)]
async fn folder_with_the_id_of_an_existing_topic_is_not_taken_for_a_stray() {
    let (disk, environment) = new_world(&["/a"]);
    let mut metadata = Metadata(Arc::default());
    let mut manager = start(&environment, &["/a"], &metadata.0).await;
    manager
        .apply(&metadata.change(&topic("orders", 1, 1)), || ())
        .await;

    let signature = disk
        .read_to_end(Path::new("/a/orders-0/partition.metadata"))
        .unwrap();
    disk.create_directories(Path::new("/a/Orders-0")).unwrap();
    disk.replace_file(Path::new("/a/Orders-0/partition.metadata"), &signature)
        .unwrap();
    manager
        .apply(&metadata.change(&topic("Orders", 2, 1)), || ())
        .await;

    for when in ["while it runs", "after a restart"] {
        assert!(
            manager.topic("orders").is_some() && manager.topic("Orders").is_none(),
            "{when}"
        );
        assert_eq!(folders_in(&disk, "/a"), ["Orders-0", "orders-0"], "{when}");

        manager.shutdown(1).await;
        drop(manager);
        manager = start(&environment, &["/a"], &metadata.0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn only_log_of_a_partition_under_another_name_refuses_the_start() {
    let (disk, environment) = new_world(&["/a"]);
    let mut metadata = Metadata(Arc::default());
    let manager = start(&environment, &["/a"], &metadata.0).await;
    manager
        .apply(&metadata.change(&topic("orders", 1, 1)), || ())
        .await;

    manager.shutdown(1).await;
    drop(manager);
    disk.rename(Path::new("/a/orders-0"), Path::new("/a/saved-0"))
        .unwrap();

    let refusal = try_start(&environment, &["/a"], Vec::new(), &metadata.0)
        .await
        .unwrap_err();
    assert!(
        matches!(refusal, StartError::Unexplained { .. }),
        "{refusal}"
    );
    assert_eq!(folders_in(&disk, "/a"), ["saved-0"]);
}

/// All files below `/a`, by name, with their content.
fn files(disk: &SimulatedDisk, folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in disk.list(folder).unwrap() {
        let path = folder.join(&entry.name);

        if entry.is_directory {
            found.extend(files(disk, &path));
        } else {
            found.insert(path.clone(), disk.read_to_end(&path).unwrap());
        }
    }

    found
}

#[tokio::test(start_paused = true)]
async fn folders_that_the_metadata_does_not_explain_refuse_the_start_and_stay_as_they_are() {
    let (disk, environment) = new_world(&["/a"]);
    let mut metadata = Metadata(Arc::default());
    let manager = start(&environment, &["/a"], &metadata.0).await;
    manager
        .apply(&metadata.change(&topic("known", 1, 1)), || ())
        .await;

    let older = Arc::clone(&metadata.0);
    manager
        .apply(&metadata.change(&topic("orders", 2, 1)), || ())
        .await;
    manager.shutdown(1).await;
    drop(manager);

    let orders = Path::new("/a/orders-0/partition.metadata");
    let own = String::from_utf8(disk.read_to_end(orders).unwrap()).unwrap();
    let newest = Arc::clone(&metadata.0);
    let mut renamed = Metadata(Arc::default());
    renamed.change(&topic("known", 1, 1));
    renamed.change(&topic("orders", 3, 1));

    let of_kafka: String = own
        .lines()
        .take(2)
        .map(|line| format!("{line}\n"))
        .collect();
    let cases = [
        ("an older copy of the metadata", &older, own.clone()),
        ("no metadata at all", &Arc::default(), own.clone()),
        (
            "another cluster's topic",
            &older,
            own.replace("cluster_id: c", "cluster_id: d")
                .replace("offset: 1", "offset: 0"),
        ),
        ("a topic of Apache Kafka", &older, of_kafka.clone()),
        (
            "a topic of Apache Kafka with the name of one that is here",
            &renamed.0,
            of_kafka,
        ),
    ];

    for (what, image, content) in cases {
        disk.replace_file(orders, content.as_bytes()).unwrap();

        let before = files(&disk, Path::new("/a"));
        assert!(before.contains_key(Path::new("/a/.kafka_cleanshutdown")));

        let error = try_start(&environment, &["/a"], Vec::new(), image)
            .await
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("/a holds partitions") && error.contains("orders-0"),
            "{what}: {error}"
        );
        assert_eq!(files(&disk, Path::new("/a")), before, "{what}");
    }

    disk.replace_file(orders, own.as_bytes()).unwrap();

    let manager = start(&environment, &["/a"], &newest).await;
    assert_eq!(manager.partitions().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn folders_that_are_no_partitions_are_left_alone() {
    let (disk, environment) = new_world(&["/a"]);
    let backup = Path::new("/a/backup-2024");
    disk.create_directories(backup).unwrap();
    disk.replace_file(&backup.join("notes"), b"x").unwrap();
    start(&environment, &["/a"], &Arc::default()).await;
    assert_eq!(folders_in(&disk, "/a"), ["backup-2024"]);
}

#[tokio::test(start_paused = true)]
async fn a_partition_in_two_directories_refuses_the_start() {
    let (disk, environment) = new_world(&FOLDERS);
    let mut metadata = Metadata(Arc::default());
    let manager = start(&environment, &FOLDERS, &metadata.0).await;
    manager
        .apply(&metadata.change(&topic("orders", 1, 1)), || ())
        .await;
    manager.shutdown(1).await;
    drop(manager);
    disk.create_directories(Path::new("/b/orders-0")).unwrap();

    for (path, content) in files(&disk, Path::new("/a/orders-0")) {
        disk.replace_file(
            &Path::new("/b/orders-0").join(path.file_name().unwrap()),
            &content,
        )
        .unwrap();
    }

    let error = try_start(&environment, &FOLDERS, Vec::new(), &metadata.0)
        .await
        .unwrap_err()
        .to_string();
    assert!(
        error.starts_with("orders-0 lies in /a and in /b."),
        "{error}"
    );
}

#[tokio::test(start_paused = true)]
async fn folders_of_an_earlier_release_are_served_and_signed() {
    let (disk, environment) = new_world(&["/a"]);
    let mut metadata = Metadata(Arc::default());
    let manager = start(&environment, &["/a"], &metadata.0).await;
    manager
        .apply(&metadata.change(&topic("orders", 1, 1)), || ())
        .await;
    manager.shutdown(1).await;
    drop(manager);

    let path = Path::new("/a/orders-0/partition.metadata");
    let signed = String::from_utf8(disk.read_to_end(path).unwrap()).unwrap();
    assert!(
        signed.ends_with("cluster_id: c\nmetadata_offset: 0\n"),
        "{signed}"
    );

    let earlier: String = signed
        .lines()
        .take(2)
        .map(|line| format!("{line}\n"))
        .collect();
    disk.replace_file(path, earlier.as_bytes()).unwrap();

    let manager = start(&environment, &["/a"], &metadata.0).await;
    assert_eq!(manager.partitions().len(), 1);

    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(disk.read_to_end(path).unwrap(), signed.as_bytes());
}

#[tokio::test(start_paused = true)]
async fn checkpoints_of_a_stray_do_not_apply_to_a_later_topic_of_the_same_name() {
    let (_, environment) = new_world(&["/a"]);
    let mut metadata = Metadata(Arc::default());
    let manager = start(&environment, &["/a"], &metadata.0).await;
    manager
        .apply(&metadata.change(&topic("orders", 1, 2)), || ())
        .await;

    for partition in manager.partitions() {
        append(&partition, "a", RequiredAcks::All).await.unwrap();
    }

    manager.shutdown(1).await;
    drop(manager);

    // "orders" was deleted just before the node stopped. It is recreated either before or after the next start.
    for created_before_start in [true, false] {
        let mut metadata = Metadata(Arc::default());
        let delta = metadata.change(&topic("orders", 2 + u8::from(created_before_start), 1));
        let image = if created_before_start {
            Arc::clone(&metadata.0)
        } else {
            Arc::new(Image::default().at(0))
        };
        let manager = start(&environment, &["/a"], &image).await;

        if !created_before_start {
            manager.apply(&delta, || ()).await;
        }

        let of = manager.partitions()[0].topic_partition().clone();

        // As after a crash, nothing more is written. Between two periodic jobs, no task holds the lock.
        tokio::time::sleep(Duration::from_millis(1500)).await;
        drop(manager);

        let directory = LogDirectory::open(Arc::clone(&environment.disk), Path::new("/a")).unwrap();
        assert_eq!(
            (directory.recovery_point(&of), directory.high_watermark(&of)),
            (Offset(0), Offset(0))
        );
    }
}

#[tokio::test(start_paused = true)]
async fn new_partitions_go_to_the_directory_with_the_fewest() {
    let (disk, environment) = new_world(&FOLDERS);
    let mut metadata = Metadata(Arc::default());
    let manager = start(&environment, &FOLDERS, &metadata.0).await;
    manager
        .apply(&metadata.change(&topic("orders", 1, 5)), || ())
        .await;

    let counts = FOLDERS.map(|folder| folders_in(&disk, folder).len());
    assert_eq!(counts, [3, 2]);

    manager.shutdown(1).await;
    drop(manager);

    let manager = start(&environment, &FOLDERS, &metadata.0).await;
    assert_eq!(manager.partitions().len(), 5);
    assert_eq!(
        FOLDERS.map(|folder| folders_in(&disk, folder).len()),
        counts,
        "each is found in its directory"
    );
}

#[tokio::test(start_paused = true)]
async fn failed_directory_does_not_affect_the_others() {
    let (disk, environment) = new_world(&FOLDERS);
    let mut metadata = Metadata(Arc::default());
    let manager = start(&environment, &FOLDERS, &metadata.0).await;
    manager
        .apply(&metadata.change(&topic("orders", 1, 2)), || ())
        .await;

    let partitions = manager.partitions();
    let failing = &partitions[0];
    let fine = partitions
        .iter()
        .find(|other| !Arc::ptr_eq(other.directory(), failing.directory()))
        .unwrap();

    let mut failures = manager.directory_failures();
    disk.fail_after(Some(0));
    append(failing, "a", RequiredAcks::All).await.unwrap_err();
    disk.fail_after(None);
    failures.changed().await.unwrap();
    assert_eq!(manager.offline_directories(), [failing.directory().id()]);

    append(fine, "b", RequiredAcks::All).await.unwrap();
    assert!(
        manager.shutdown(1).await.is_empty(),
        "the failure was reported before"
    );

    let clean = FOLDERS.map(|folder| {
        disk.facts(&PathBuf::from(folder).join(".kafka_cleanshutdown"))
            .unwrap()
            .is_some()
    });

    let expected =
        FOLDERS.map(|folder| Path::new(folder) == fine.directory().log_directory().path());
    assert_eq!(
        clean, expected,
        "only the healthy directory is marked as cleanly shut down"
    );
}

#[tokio::test(start_paused = true)]
async fn shutdown_names_a_directory_whose_last_sync_fails() {
    let (disk, environment) = new_world(&["/a"]);
    let mut metadata = Metadata::default();
    metadata.change(&topic("orders", 1, 1));

    let manager = start(&environment, &["/a"], &metadata.0).await;
    let orders = manager.topic("orders").unwrap();
    let partition = orders.partition(PartitionIndex(0)).unwrap();
    append(partition, "a", RequiredAcks::All).await.unwrap();

    disk.fail_after(Some(0));
    assert_eq!(manager.shutdown(1).await, [Path::new("/a")]);
}

#[tokio::test(start_paused = true)]
async fn quiet_partition_is_rolled_and_compacted_only_by_its_maximal_lag() {
    for (lag_ms, cleaned_end) in [(1000, Offset(2)), (i64::MAX, Offset(0))] {
        let (_, environment) = new_world(&["/a"]);
        let mut records = topic("orders", 1, 1);
        records.push(set("orders", "cleanup.policy", "compact"));
        records.push(set("orders", "max.compaction.lag.ms", &lag_ms.to_string()));

        let mut metadata = Metadata::default();
        metadata.change(&records);
        let manager = start(&environment, &["/a"], &metadata.0).await;
        let orders = manager.topic("orders").unwrap();
        let partition = orders.partition(PartitionIndex(0)).unwrap();

        let mut builder = BatchBuilder::default();
        for value in [Some(&b"personal data"[..]), None] {
            builder.record(environment.clock.now_ms(), Some(b"customer"), value, &[]);
        }
        let batch = ValidatedBatch::own(builder.build(), TransactionCheck::Nothing).unwrap();
        partition.enqueue_append(
            batch,
            RequiredAcks::Leader,
            &AppendCompletion::new(1),
            0,
            None,
        );
        partition.drain_appends();

        // The clock is paused, so this only gives the cleaner its rounds.
        tokio::time::sleep(Duration::from_secs(120)).await;
        assert_eq!(partition.reader().cleaned_end(), cleaned_end);
    }
}

#[tokio::test(start_paused = true)]
async fn log_directory_with_a_slash_at_its_end_has_the_name_that_kafka_gives_it() {
    let (_, environment) = new_world(&["/a"]);
    let manager = start(&environment, &["/a/"], &Arc::default()).await;

    assert!(manager.directory_at("/a").is_ok());
    assert_eq!(
        manager.directory_at("/a/").unwrap_err(),
        DirectoryError::Unknown
    );
}

#[tokio::test(start_paused = true)]
async fn files_of_expired_segments_are_deleted_after_a_delay() {
    let (disk, environment) = new_world(&["/a"]);
    let mut metadata = Metadata(Arc::default());
    let manager = start(&environment, &["/a"], &metadata.0).await;
    let mut records = topic("orders", 1, 1);
    records.extend([
        set("orders", "internal.segment.bytes", "100"),
        set("orders", "retention.ms", "1000"),
    ]);
    manager.apply(&metadata.change(&records), || ()).await;

    let partition = manager
        .topic("orders")
        .unwrap()
        .partition(PartitionIndex(0))
        .unwrap()
        .clone();

    for value in ["a", "b", "c"] {
        append(&partition, value, RequiredAcks::All).await.unwrap();
    }

    assert_eq!(partition.reader().log_start_offset(), Offset(0));

    // The first retention check runs after log.initial.task.delay.ms. The records are from 1970.
    tokio::time::sleep(Duration::from_secs(31)).await;

    let bounds = (
        partition.reader().log_start_offset(),
        partition.reader().log_end_offset(),
    );
    assert_eq!(bounds, (Offset(3), Offset(3)));

    let files = || {
        let entries = disk.list(Path::new("/a/orders-0")).unwrap();
        entries
            .into_iter()
            .filter(|entry| entry.name.ends_with(".deleted"))
            .count()
    };

    assert!(files() >= 3);

    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(files(), 0, "deleted after file.delete.delay.ms");

    let appended = append(&partition, "d", RequiredAcks::All).await.unwrap();
    assert_eq!(
        (appended.base_offset, appended.log_start_offset),
        (Offset(3), Offset(3))
    );
}

#[tokio::test(start_paused = true)]
async fn segment_of_a_deleted_topic_is_closed_although_its_partition_is_still_referenced() {
    let (disk, environment) = new_world(&["/a"]);
    let mut metadata = Metadata(Arc::default());
    let manager = start(&environment, &["/a"], &metadata.0).await;
    manager
        .apply(&metadata.change(&topic("orders", 1, 1)), || ())
        .await;

    let partition = manager
        .topic("orders")
        .unwrap()
        .partition(PartitionIndex(0))
        .unwrap()
        .clone();

    append(&partition, "a", RequiredAcks::All).await.unwrap();
    assert_eq!(disk.open_files(), 1);

    manager
        .apply(
            &metadata.change(&[RemoveTopicRecord { topic_id: id(1).0 }.into()]),
            || (),
        )
        .await;

    assert_eq!(disk.open_files(), 0);
}

#[tokio::test(start_paused = true)]
async fn checkpoints_are_written_periodically() {
    let (disk, environment) = new_world(&["/a"]);
    let mut metadata = Metadata(Arc::default());
    let manager = start(&environment, &["/a"], &metadata.0).await;
    manager
        .apply(&metadata.change(&topic("orders", 1, 1)), || ())
        .await;

    let partition = manager
        .topic("orders")
        .unwrap()
        .partition(PartitionIndex(0))
        .unwrap()
        .clone();

    append(&partition, "a", RequiredAcks::All).await.unwrap();
    partition.flush_log().unwrap();
    tokio::time::sleep(Duration::from_secs(61)).await;
    disk.power_loss();

    let directory = LogDirectory::open(Arc::clone(&environment.disk), Path::new("/a")).unwrap();
    let of = partition.topic_partition();
    assert_eq!(
        (directory.high_watermark(of), directory.recovery_point(of)),
        (Offset(1), Offset(1))
    );
    assert_eq!(directory.log_start_offset(of), Offset(0));
}

#[tokio::test(start_paused = true)]
async fn raised_log_start_survives_a_restart_and_its_segments_are_deleted() {
    let (_, environment) = new_world(&["/a"]);
    let mut metadata = Metadata(Arc::default());
    let manager = start(&environment, &["/a"], &metadata.0).await;
    let mut records = topic("orders", 1, 1);
    records.extend([
        set("orders", "internal.segment.bytes", "100"),
        set("orders", "retention.ms", "-1"),
    ]);
    manager.apply(&metadata.change(&records), || ()).await;

    let partition = manager
        .topic("orders")
        .unwrap()
        .partition(PartitionIndex(0))
        .unwrap()
        .clone();

    for value in ["a", "b", "c", "d"] {
        append(&partition, value, RequiredAcks::All).await.unwrap();
    }

    partition.delete_records(Some(Offset(2))).unwrap();
    assert_eq!(
        partition.reader().first_base_offset(),
        Offset(0),
        "no file has been deleted yet"
    );

    tokio::time::sleep(Duration::from_secs(31)).await;
    assert_eq!(partition.reader().first_base_offset(), Offset(2));

    partition.delete_records(Some(Offset(3))).unwrap();
    manager.shutdown(1).await;
    drop((manager, partition));

    let manager = start(&environment, &["/a"], &metadata.0).await;
    let partition = manager
        .topic("orders")
        .unwrap()
        .partition(PartitionIndex(0))
        .unwrap()
        .clone();

    let bounds = (
        partition.reader().log_start_offset(),
        partition.reader().log_end_offset(),
    );
    assert_eq!(bounds, (Offset(3), Offset(4)));
}

#[tokio::test(start_paused = true)]
async fn cordoned_directory_gets_partitions_only_if_there_is_no_other() {
    let folders = ["/a", "/cordoned"];
    let (disk, environment) = new_world(&folders);
    let mut metadata = Metadata(Arc::default());
    let manager = start(&environment, &folders, &metadata.0).await;
    manager
        .apply(&metadata.change(&topic("orders", 1, 3)), || ())
        .await;
    assert_eq!(folders_in(&disk, "/a").len(), 3);
    assert_eq!(folders_in(&disk, "/cordoned").len(), 0);

    let described = manager.describe_directories().await;
    assert_eq!(
        described
            .iter()
            .map(|directory| directory.is_cordoned)
            .collect::<Vec<_>>(),
        [false, true]
    );
    assert_eq!(
        manager.cordoned_directories(),
        [manager.directories()[1].id()]
    );

    let (disk, environment) = new_world(&["/cordoned"]);
    let mut metadata = Metadata(Arc::default());
    let manager = start(&environment, &["/cordoned"], &metadata.0).await;
    manager
        .apply(&metadata.change(&topic("orders", 1, 1)), || ())
        .await;

    assert_eq!(
        folders_in(&disk, "/cordoned"),
        ["orders-0"],
        "the controller did not know that the directory is cordoned"
    );
}

#[tokio::test(start_paused = true)]
async fn directories_are_described_in_configuration_order() {
    let (disk, environment) = new_world(&FOLDERS);
    let mut metadata = Metadata(Arc::default());
    let unopened = UnopenedDirectory {
        position: 1,
        path: "/never".into(),
        reason: "broken".into(),
    };
    let manager = start_without(&environment, &FOLDERS, vec![unopened], &metadata.0).await;
    manager
        .apply(&metadata.change(&topic("orders", 1, 3)), || ())
        .await;

    let partitions = manager.partitions();
    append(&partitions[0], "a", RequiredAcks::All)
        .await
        .unwrap();

    let described = manager.describe_directories().await;
    let paths: Vec<_> = described
        .iter()
        .map(|directory| directory.path.to_str().unwrap())
        .collect();
    assert_eq!(paths, ["/a", "/never", "/b"]);
    assert_eq!(
        described[1].content.as_ref().unwrap_err().to_string(),
        "broken"
    );

    let mut replicas = Vec::new();
    for directory in [&described[0], &described[2]] {
        let content = directory.content.as_ref().unwrap();
        assert!(
            content.space.usable_bytes > 0
                && content.space.usable_bytes < content.space.total_bytes
        );

        replicas.extend(
            content
                .replicas
                .iter()
                .map(|replica| (replica.topic_partition.to_string(), replica)),
        );
    }

    replicas.sort_by(|a, b| a.0.cmp(&b.0));

    let names: Vec<_> = replicas.iter().map(|(name, _)| name.as_str()).collect();
    assert_eq!(names, ["orders-0", "orders-1", "orders-2"]);
    assert!(replicas[0].1.size_bytes > 0 && replicas[1].1.size_bytes == 0);
    assert!(replicas.iter().all(|(_, replica)| replica.offset_lag == 0));

    assert_eq!(manager.directory_at("/b").unwrap().path(), Path::new("/b"));
    assert_eq!(
        manager.directory_at("/b/").unwrap_err(),
        DirectoryError::Unknown,
        "spelled differently"
    );
    assert_eq!(
        manager.directory_at("/never").unwrap_err(),
        DirectoryError::Offline
    );

    let failing = partitions[0].directory();
    disk.fail_after(Some(0));
    append(&partitions[0], "b", RequiredAcks::All)
        .await
        .unwrap_err();
    disk.fail_after(None);

    let at = failing.path().to_str().unwrap();
    assert_eq!(
        manager.directory_at(at).unwrap_err(),
        DirectoryError::Offline
    );

    let described = manager.describe_directories().await;
    let failed = described
        .iter()
        .find(|directory| directory.path == failing.path())
        .unwrap();
    assert!(failed.content.is_err());
}

#[tokio::test(start_paused = true)]
async fn partitions_of_an_unopened_directory_are_not_recreated_elsewhere() {
    let (disk, environment) = new_world(&FOLDERS);
    let mut metadata = Metadata(Arc::default());
    let manager = start(&environment, &FOLDERS, &metadata.0).await;
    let directory = |number: u8| DirectoryId(Uuid([number; 16]));
    manager
        .apply(
            &metadata.change(&topic_in(directory(100), "in-a", 1, 1)),
            || (),
        )
        .await;

    manager
        .apply(
            &metadata.change(&topic_in(directory(101), "in-b", 2, 1)),
            || (),
        )
        .await;

    // The metadata need not know which directory holds a partition.
    manager
        .apply(&metadata.change(&topic("spread", 4, 2)), || ())
        .await;
    assert_eq!(folders_in(&disk, "/b"), ["in-b-0", "spread-1"]);

    manager.shutdown(1).await;
    drop(manager);

    let unopened = UnopenedDirectory {
        position: 1,
        path: "/b".into(),
        reason: "broken".into(),
    };
    let manager = start_without(&environment, &["/a"], vec![unopened], &metadata.0).await;
    assert!(manager.topic("in-a").is_some() && manager.topic("in-b").is_none());
    assert_eq!(folders_in(&disk, "/a"), ["in-a-0", "spread-0"]);
    assert_eq!(manager.topic("spread").unwrap().partitions().count(), 1);

    // A change of the topic does not recreate the partition elsewhere, and new topics are still placed.
    let change = PartitionChangeRecord {
        partition_id: 0,
        topic_id: id(2).0,
        leader: 1,
        ..Default::default()
    };

    manager
        .apply(
            &metadata.change(&[MetadataRecord::PartitionChange(change)]),
            || (),
        )
        .await;

    assert!(manager.topic("in-b").is_none());

    manager
        .apply(&metadata.change(&topic("new", 3, 1)), || ())
        .await;
    assert_eq!(folders_in(&disk, "/a"), ["in-a-0", "new-0", "spread-0"]);

    manager.shutdown(1).await;
    drop(manager);

    let manager = start(&environment, &FOLDERS, &metadata.0).await;
    assert!(
        manager.topic("in-b").is_some(),
        "the directory is available again"
    );
    assert_eq!(manager.topic("spread").unwrap().partitions().count(), 2);
}

#[tokio::test(start_paused = true)]
async fn more_partitions_than_open_files_are_served_and_start_again() {
    let (disk, environment) = new_world(&["/a"]);
    disk.set_open_files_max(Some(40));

    let mut metadata = Metadata(Arc::default());
    let manager = start(&environment, &["/a"], &metadata.0).await;
    manager
        .apply(&metadata.change(&topic("orders", 1, 200)), || ())
        .await;

    for partition in manager.partitions() {
        append(&partition, "a", RequiredAcks::All).await.unwrap();
    }

    manager.shutdown(1).await;
    drop(manager);

    // With a lower limit than before.
    disk.set_open_files_max(Some(20));

    let manager = start(&environment, &["/a"], &metadata.0).await;
    for partition in manager.partitions() {
        append(&partition, "b", RequiredAcks::All).await.unwrap();
        assert_eq!(partition.high_watermark(), Offset(2));
    }

    assert_eq!(manager.partitions().len(), 200);
    assert_eq!(manager.offline_directories(), []);
}

#[tokio::test(start_paused = true)]
async fn partitions_are_opened_once_there_are_files_for_them() {
    let (disk, environment) = new_world(&["/a"]);
    let mut metadata = Metadata(Arc::default());
    let manager = start(&environment, &["/a"], &metadata.0).await;
    disk.set_open_files_max(Some(0));

    let delta = metadata.change(&topic("orders", 1, 3));
    manager.apply(&delta, || ()).await;
    assert_eq!(manager.partitions().len(), 0);

    tokio::time::sleep(Duration::from_secs(3)).await;
    disk.set_open_files_max(None);
    manager.late_topics().await;
    assert_eq!(manager.partitions().len(), 3);
    assert_eq!(manager.offline_directories(), []);
}

#[tokio::test(start_paused = true)]
async fn compacted_topic_keeps_the_latest_record_of_each_key() {
    let (disk, environment) = new_world(&["/a"]);
    let mut metadata = Metadata(Arc::default());
    let manager = start(&environment, &["/a"], &metadata.0).await;
    let mut records = topic("prices", 1, 1);
    records.extend([
        set("prices", "cleanup.policy", "compact"),
        set("prices", "segment.ms", "1"),
    ]);
    manager.apply(&metadata.change(&records), || ()).await;

    let partition = Arc::clone(
        manager
            .topic("prices")
            .unwrap()
            .partition(PartitionIndex(0))
            .unwrap(),
    );

    for n in 0..10 {
        // Each has a segment of its own, because the previous one is older than segment.ms.
        let mut builder = BatchBuilder::default();
        builder.record(
            100 * (n + 1),
            Some(if n % 2 == 0 { b"a" } else { b"b" }),
            Some(b"value"),
            &[],
        );

        let batch = ValidatedBatch::own(builder.build(), TransactionCheck::Nothing).unwrap();
        let completion = AppendCompletion::new(1);
        partition.enqueue_append(batch, RequiredAcks::All, &completion, 0, None);
        partition.drain_appends();
        completion.wait().await;
        completion.take_results().remove(0).unwrap();
    }

    let size_before = partition.reader().size_bytes();

    // log.cleaner.backoff.ms
    tokio::time::sleep(Duration::from_secs(16)).await;
    assert_eq!(partition.reader().cleaned_end(), Offset(9));

    // Two records and the active segment remain.
    assert_eq!(partition.reader().size_bytes(), size_before * 3 / 10);

    let is_replaced = |name: &str| name.ends_with(".deleted");
    let files = || {
        disk.list(Path::new("/a/prices-0"))
            .unwrap()
            .into_iter()
            .map(|entry| entry.name)
    };

    assert!(
        files().any(|name| is_replaced(&name)),
        "readers may still need the old files"
    );

    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(
        !files().any(|name| is_replaced(&name)),
        "deleted after file.delete.delay.ms"
    );

    let checkpoint = || {
        String::from_utf8(
            disk.read_to_end(Path::new("/a/cleaner-offset-checkpoint"))
                .unwrap(),
        )
    };

    assert_eq!(checkpoint().unwrap(), "0\n1\nprices 0 9\n");

    manager.shutdown(1).await;
    drop((partition, manager));

    let manager = start(&environment, &["/a"], &metadata.0).await;
    let partition = Arc::clone(
        manager
            .topic("prices")
            .unwrap()
            .partition(PartitionIndex(0))
            .unwrap(),
    );

    assert_eq!(partition.reader().cleaned_end(), Offset(9));
}
