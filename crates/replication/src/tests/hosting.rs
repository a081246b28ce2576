//! How partitions follow the metadata while disks hang.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use dohle_log::LogDirectory;
use dohle_model::{BrokerId, DirectoryId, Offset, PartitionIndex, Uuid};
use dohle_protocol::messages::{
    AlterPartitionRequest, AlterPartitionResponse, FetchLogStateRequest, FetchLogStateResponse,
    FetchRepairRequest, FetchRepairResponse, FetchRequest, FetchResponse, ListOffsetsRequest,
    ListOffsetsResponse,
};
use dohle_protocol::records::metadata::{
    MetadataRecord, PartitionChangeRecord, PartitionRecord, TopicRecord,
};
use dohle_seams::simulated::SimulatedDisk;
use dohle_seams::{Disk, Environment, Offload};
use futures_util::future::{BoxFuture, pending};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::manager::{
    FOLDERS, Metadata, folders_in, id, new_world, remove, set, start, start_among, topic, topic_in,
    unreachable,
};
use super::{append, start_append};
use crate::directories::directory_pools::Fetcher;
use crate::partition::Partition;
use crate::partition::leading::append_queue::RequiredAcks;
use crate::peers::{PeerError, Peers};
use crate::replica_manager::ReplicaManager;

type Job = Box<dyn FnOnce() + Send>;

/// A pool by its name, and its number among those of this name: the log directories create theirs in their order.
type PoolKey = (&'static str, usize);

/// The pools of a node, some of which hang.
#[derive(Default)]
struct Hanging {
    made: BTreeMap<&'static str, usize>,
    stuck: BTreeSet<PoolKey>,
    waiting: Vec<(PoolKey, Job)>,
}

#[derive(Clone)]
struct Pools {
    key: PoolKey,
    inner: Arc<dyn Offload>,
    hanging: Arc<Mutex<Hanging>>,
}

impl std::fmt::Debug for Pools {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pools")
            .field("key", &self.key)
            .finish_non_exhaustive()
    }
}

impl Offload for Pools {
    fn spawn(&self, work: Job) {
        let mut hanging = self.hanging.lock();
        if hanging.stuck.contains(&self.key) {
            hanging.waiting.push((self.key, work));
        } else {
            self.inner.spawn(work);
        }
    }

    fn pool(&self, name: &'static str, threads_max: usize) -> Arc<dyn Offload> {
        let mut hanging = self.hanging.lock();
        let made = hanging.made.entry(name).or_default();
        let key = (name, *made);
        *made += 1;

        Arc::new(Self {
            key,
            inner: self.inner.pool(name, threads_max),
            hanging: Arc::clone(&self.hanging),
        })
    }

    fn pause(&self, time: Duration) {
        self.inner.pause(time);
    }
}

impl Pools {
    /// Replaces the pools of `environment` by some that can hang.
    fn install(environment: &mut Environment) -> Self {
        let pools = Self {
            key: ("", 0),
            inner: Arc::clone(&environment.offload),
            hanging: Arc::default(),
        };
        environment.offload = Arc::new(pools.clone());

        pools
    }

    /// Lets all writes in the log directory with this number hang.
    fn hang(&self, directory: usize) {
        self.hanging.lock().stuck.extend(
            ["appends", "flushes", "roles", "upkeep", "deletions"].map(|name| (name, directory)),
        );
    }

    /// Lets all reads there hang, too.
    fn hang_altogether(&self, directory: usize) {
        self.hang(directory);
        self.hanging
            .lock()
            .stuck
            .extend(["fetches", "reads"].map(|name| (name, directory)));
    }

    fn go_on(&self) {
        let waiting = {
            let mut hanging = self.hanging.lock();
            hanging.stuck.clear();
            std::mem::take(&mut hanging.waiting)
        };
        waiting
            .into_iter()
            .for_each(|(_, work)| self.inner.spawn(work));
    }
}

/// The id of one of [`FOLDERS`].
fn directory(number: u8) -> DirectoryId {
    DirectoryId(Uuid([100 + number; 16]))
}

fn leader_change(topic: u8, leader: i32) -> MetadataRecord {
    let change = PartitionChangeRecord {
        partition_id: 0,
        topic_id: id(topic).0,
        leader,
        ..Default::default()
    };

    MetadataRecord::PartitionChange(change)
}

struct World {
    disk: Arc<SimulatedDisk>,
    pools: Pools,
    metadata: Metadata,
    manager: Arc<ReplicaManager>,
}

async fn world() -> World {
    let (disk, mut environment) = new_world(&FOLDERS);
    let pools = Pools::install(&mut environment);
    let metadata = Metadata(Arc::default());
    let manager = start(&environment, &FOLDERS, &metadata.0).await;

    World {
        disk,
        pools,
        metadata,
        manager,
    }
}

#[tokio::test(start_paused = true)]
async fn disk_that_hangs_holds_up_neither_metadata_nor_other_disks() {
    let World {
        pools,
        mut metadata,
        manager,
        ..
    } = world().await;

    pools.hang(0);

    let records = [
        topic_in(directory(0), "slow", 1, 1),
        topic_in(directory(1), "fine", 2, 1),
    ]
    .concat();

    let begun = Instant::now();
    manager.apply(&metadata.change(&records), || ()).await;
    assert!(
        begun.elapsed() < Duration::from_secs(2),
        "{:?}",
        begun.elapsed()
    );

    let fine = Arc::clone(
        manager
            .topic("fine")
            .unwrap()
            .partition(PartitionIndex(0))
            .unwrap(),
    );

    append(&fine, "a", RequiredAcks::All).await.unwrap();
    assert!(manager.topic("slow").is_none() && manager.is_opening("slow", PartitionIndex(0)));

    for number in 0..10 {
        let begun = Instant::now();

        manager
            .apply(
                &metadata.change(&[set(
                    "fine",
                    "max.message.bytes",
                    &(100 + number).to_string(),
                )]),
                || (),
            )
            .await;

        assert_eq!(fine.config().max_message_bytes, 100 + number);
        assert!(
            begun.elapsed() < Duration::from_millis(100),
            "{:?}",
            begun.elapsed()
        );
    }

    // The partition follows what has changed meanwhile.
    manager
        .apply(&metadata.change(&[leader_change(1, -1)]), || ())
        .await;
    manager
        .apply(
            &metadata.change(&[leader_change(1, 1), set("slow", "max.message.bytes", "77")]),
            || (),
        )
        .await;

    pools.go_on();
    assert_eq!(
        timeout(Duration::from_secs(1), manager.late_topics())
            .await
            .unwrap(),
        BTreeSet::from([id(1)])
    );
    assert!(!manager.is_opening("slow", PartitionIndex(0)));

    let slow = Arc::clone(
        manager
            .topic("slow")
            .unwrap()
            .partition(PartitionIndex(0))
            .unwrap(),
    );

    let image = metadata
        .0
        .topic("slow")
        .unwrap()
        .partition(PartitionIndex(0))
        .unwrap();

    assert_eq!(
        (slow.leader_epoch(), slow.config().max_message_bytes),
        (Some(image.leader_epoch), 77)
    );
}

#[tokio::test(start_paused = true)]
async fn partition_that_leaves_while_it_is_opened_leaves_no_log() {
    let World {
        disk,
        pools,
        mut metadata,
        manager,
    } = world().await;

    pools.hang(0);
    manager
        .apply(
            &metadata.change(&topic_in(directory(0), "orders", 1, 1)),
            || (),
        )
        .await;

    manager.apply(&metadata.change(&[remove(1)]), || ()).await;
    pools.go_on();
    sleep(Duration::from_secs(1)).await;
    assert!(manager.topic("orders").is_none() && !manager.is_opening("orders", PartitionIndex(0)));

    let folders = folders_in(&disk, "/a");
    assert!(
        folders.len() == 1 && folders[0].ends_with("-delete"),
        "{folders:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn topic_created_again_while_a_disk_hangs_starts_empty() {
    let World {
        disk,
        pools,
        mut metadata,
        manager,
    } = world().await;

    manager
        .apply(
            &metadata.change(&topic_in(directory(0), "orders", 1, 1)),
            || (),
        )
        .await;

    let old = Arc::clone(
        manager
            .topic("orders")
            .unwrap()
            .partition(PartitionIndex(0))
            .unwrap(),
    );

    append(&old, "old", RequiredAcks::All).await.unwrap();
    pools.hang(0);
    manager.apply(&metadata.change(&[remove(1)]), || ()).await;
    append(&old, "late", RequiredAcks::All).await.unwrap_err();
    manager
        .apply(
            &metadata.change(&topic_in(directory(0), "orders", 2, 1)),
            || (),
        )
        .await;

    manager.apply(&metadata.change(&[remove(2)]), || ()).await;
    manager
        .apply(
            &metadata.change(&topic_in(directory(0), "orders", 3, 1)),
            || (),
        )
        .await;

    pools.go_on();
    manager.late_topics().await;

    let topic = manager.topic("orders").unwrap();
    let new = topic.partition(PartitionIndex(0)).unwrap();
    assert_eq!(
        (topic.id, new.reader().log_end_offset()),
        (id(3), Offset(0))
    );

    append(new, "new", RequiredAcks::All).await.unwrap();

    let mut folders = folders_in(&disk, "/a");
    folders.retain(|name| !name.ends_with("-delete"));
    assert_eq!(folders, ["orders-0"]);
}

#[tokio::test(start_paused = true)]
async fn log_that_could_not_be_opened_is_tried_again_when_another_partition_of_its_topic_changes() {
    let World {
        pools,
        mut metadata,
        manager,
        ..
    } = world().await;

    manager.directories()[1].fail(&std::io::Error::other("broken"));
    manager
        .apply(
            &metadata.change(&topic_in(directory(1), "orders", 1, 2)),
            || (),
        )
        .await;

    assert!(manager.topic("orders").is_none() && !manager.is_opening("orders", PartitionIndex(1)));

    pools.hang_altogether(0);
    manager
        .apply(&metadata.change(&[leader_change(1, 1)]), || ())
        .await;
    assert!(manager.is_opening("orders", PartitionIndex(1)));
}

#[tokio::test(start_paused = true)]
async fn new_partitions_go_to_disks_that_answer() {
    let World {
        disk,
        pools,
        mut metadata,
        manager,
    } = world().await;

    pools.hang_altogether(0);
    manager
        .apply(&metadata.change(&topic("orders", 1, 2)), || ())
        .await;
    assert_eq!(manager.topic("orders").unwrap().partitions().count(), 2);
    assert_eq!(folders_in(&disk, "/b").len(), 2);

    let described = manager.describe_directories().await;
    assert!(described[0].content.is_err() && described[1].content.is_ok());

    pools.go_on();
    sleep(Duration::from_secs(1)).await;
    assert!(manager.describe_directories().await[0].content.is_ok());
}

#[tokio::test(start_paused = true)]
async fn directory_that_fails_while_it_hangs_releases_its_partitions() {
    let World {
        pools,
        mut metadata,
        manager,
        ..
    } = world().await;

    pools.hang(0);
    manager
        .apply(
            &metadata.change(&topic_in(directory(0), "orders", 1, 1)),
            || (),
        )
        .await;

    manager.directories()[0].fail(&std::io::Error::other("broken"));
    sleep(Duration::from_secs(1)).await;
    assert!(
        !manager.is_opening("orders", PartitionIndex(0)),
        "clients are told that the disk has failed"
    );

    // The next partition of the name is not held up.
    manager.apply(&metadata.change(&[remove(1)]), || ()).await;
    manager
        .apply(&metadata.change(&topic("orders", 2, 1)), || ())
        .await;
    assert_eq!(manager.topic("orders").unwrap().id, id(2));

    pools.go_on();
    sleep(Duration::from_secs(1)).await;
    assert_eq!(manager.topic("orders").unwrap().id, id(2));
}

#[tokio::test(start_paused = true)]
async fn shutdown_leaves_out_partitions_that_are_still_being_opened() {
    let (disk, mut environment) = new_world(&["/a"]);
    let pools = Pools::install(&mut environment);
    let mut metadata = Metadata(Arc::default());
    let manager = start(&environment, &["/a"], &metadata.0).await;
    disk.set_open_files_max(Some(0));
    manager
        .apply(&metadata.change(&topic("orders", 1, 1)), || ())
        .await;
    assert!(manager.is_opening("orders", PartitionIndex(0)));

    disk.set_open_files_max(None);
    manager.shutdown(1).await;
    pools.go_on();
    sleep(Duration::from_secs(10)).await;
    assert!(manager.partitions().is_empty());
    drop(manager);
    drop(LogDirectory::open(Arc::clone(&environment.disk), Path::new("/a")).unwrap());
}

/// A leader that answers no fetch, and counts them.
#[derive(Debug, Default)]
struct SilentLeader {
    fetches: AtomicUsize,
}

impl Peers for SilentLeader {
    fn fetch(
        &self,
        _: BrokerId,
        _: usize,
        _: FetchRequest,
        _: Instant,
    ) -> BoxFuture<'_, Result<FetchResponse, PeerError>> {
        self.fetches.fetch_add(1, Ordering::Relaxed);
        Box::pin(pending())
    }

    fn list_offsets(
        &self,
        _: BrokerId,
        _: usize,
        _: ListOffsetsRequest,
        _: Instant,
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
        _: AlterPartitionRequest,
    ) -> BoxFuture<'_, Result<AlterPartitionResponse, PeerError>> {
        unreachable()
    }
}

#[tokio::test(start_paused = true)]
async fn only_another_leader_or_epoch_ends_the_fetch_in_flight() {
    let (_, environment) = new_world(&["/a"]);
    let mut metadata = Metadata(Arc::default());
    let leader = Arc::new(SilentLeader::default());
    let manager = start_among(
        &environment,
        &["/a"],
        Vec::new(),
        &metadata.0,
        Arc::clone(&leader) as Arc<dyn Peers>,
    );

    let manager = manager.await.unwrap();

    let partition = |index| {
        MetadataRecord::Partition(PartitionRecord {
            partition_id: index,
            topic_id: id(1).0,
            replicas: vec![2, 1],
            isr: vec![2, 1],
            leader: 2,
            directories: vec![DirectoryId::UNASSIGNED.0; 2],
            ..PartitionRecord::default()
        })
    };

    let created = MetadataRecord::Topic(TopicRecord {
        name: "orders".to_owned(),
        topic_id: id(1).0,
    });
    manager
        .apply(&metadata.change(&[created, partition(0)]), || ())
        .await;

    let fetches = async || {
        sleep(Duration::from_millis(100)).await;
        leader.fetches.load(Ordering::Relaxed)
    };
    assert_eq!(fetches().await, 1);

    let isr = PartitionChangeRecord {
        partition_id: 0,
        topic_id: id(1).0,
        isr: Some(vec![2]),
        leader: -2,
        ..Default::default()
    };

    let changes = [
        MetadataRecord::PartitionChange(isr),
        set("orders", "max.message.bytes", "77"),
    ];
    manager.apply(&metadata.change(&changes), || ()).await;

    assert_eq!(
        fetches().await,
        1,
        "the ISR and the configuration are no reason"
    );

    manager
        .apply(&metadata.change(&[leader_change(1, 2)]), || ())
        .await;
    assert_eq!(fetches().await, 2, "the leader has a new epoch");

    manager
        .apply(&metadata.change(&[partition(1)]), || ())
        .await;
    assert_eq!(
        fetches().await,
        3,
        "producers may wait for the new partition"
    );

    manager.set_fetcher_lanes(2);
    assert!(
        fetches().await > 3,
        "the partitions have moved to other connections"
    );
}

/// A broker with a partition in each of two log directories.
async fn two_partitions() -> (World, [Arc<Partition>; 2]) {
    let mut world = world().await;
    let records = [
        topic_in(directory(0), "slow", 1, 1),
        topic_in(directory(1), "fine", 2, 1),
    ]
    .concat();
    world
        .manager
        .apply(&world.metadata.change(&records), || ())
        .await;

    let partition = |name| {
        Arc::clone(
            world
                .manager
                .topic(name)
                .unwrap()
                .partition(PartitionIndex(0))
                .unwrap(),
        )
    };

    let partitions = ["slow", "fine"].map(partition);
    (world, partitions)
}

#[tokio::test(start_paused = true)]
async fn producers_wait_only_for_their_own_disk_while_workers_avoid_disks() {
    let (World { pools, manager, .. }, [slow, fine]) = two_partitions().await;
    pools.hang(0);
    manager.replicas.environment().workers.avoid_disks(true);

    let waiting: Vec<_> = (0..100)
        .map(|_| start_append(&slow, "a", RequiredAcks::Leader))
        .collect();
    append(&fine, "a", RequiredAcks::All).await.unwrap();
    assert!(waiting.iter().all(|completion| !completion.is_complete()));

    let jobs = pools
        .hanging
        .lock()
        .waiting
        .iter()
        .filter(|(key, _)| *key == ("appends", 0))
        .count();

    assert_eq!(jobs, 1);

    pools.go_on();

    for (offset, completion) in (0..).zip(waiting) {
        completion.wait().await;
        assert_eq!(
            completion.take_results().remove(0).unwrap().base_offset,
            Offset(offset)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn read_that_never_ends_takes_its_directory_offline_and_ends_the_wait() {
    let (
        World {
            pools,
            manager: _manager,
            ..
        },
        [slow, fine],
    ) = two_partitions().await;

    pools.hang_altogether(0);

    let _hanging = slow.directory().reading();
    let begun = Instant::now();

    let patience = Duration::from_millis(100);
    for _ in 0..10 {
        assert_eq!(
            slow.directory()
                .read_for(Fetcher::Follower, Some(patience), || ())
                .await,
            None
        );
    }

    assert_eq!(begun.elapsed(), patience, "only the first one waits");
    assert_eq!(
        slow.directory()
            .read_for(Fetcher::Consumer, None, || ())
            .await,
        None
    );

    let reason = slow.directory().failure().unwrap();
    assert!(
        reason.starts_with("/a: no read has finished for"),
        "{reason}"
    );
    assert_eq!(
        fine.directory()
            .read_for(Fetcher::Consumer, None, || ())
            .await,
        Some(())
    );
}

#[tokio::test(start_paused = true)]
async fn shutdown_gives_up_a_stalled_directory_and_closes_the_other_one_cleanly() {
    let (
        World {
            disk,
            pools,
            manager,
            ..
        },
        [slow, _],
    ) = two_partitions().await;

    pools.hang(0);
    let _hanging = slow.directory().operation();
    timeout(Duration::from_secs(60), manager.shutdown(7))
        .await
        .expect("the shutdown ends");

    let is_clean = |folder| {
        disk.facts(&Path::new(folder).join(".kafka_cleanshutdown"))
            .unwrap()
            .is_some()
    };
    assert_eq!(FOLDERS.map(is_clean), [false, true]);
}

#[tokio::test(start_paused = true)]
async fn shutdown_waits_for_a_disk_that_finishes_one_sync_after_the_other() {
    let (
        World {
            disk,
            pools,
            manager,
            ..
        },
        [slow, _],
    ) = two_partitions().await;

    pools.hang(0);

    let syncs = async {
        let operation = slow.directory().operation();
        for _ in 0..3 {
            sleep(manager.stall_max() * 3 / 2).await;
            operation.advance();
        }

        pools.go_on();
    };

    tokio::join!(manager.shutdown(7), syncs);
    assert!(
        disk.facts(&Path::new(FOLDERS[0]).join(".kafka_cleanshutdown"))
            .unwrap()
            .is_some()
    );
}

#[tokio::test(start_paused = true)]
async fn slow_read_is_awaited_while_its_directory_finishes_reads_but_not_for_ever() {
    let (
        World {
            pools,
            manager: _manager,
            ..
        },
        [slow, _],
    ) = two_partitions().await;

    let patience = Duration::from_millis(100);
    for (reads, expected) in [(10, Some(())), (100, None)] {
        pools.hang_altogether(0);

        let others = async {
            for _ in 0..reads {
                sleep(patience * 2 / 3).await;
                drop(slow.directory().reading());
            }
            pools.go_on();
        };

        let (read, ()) = tokio::join!(
            slow.directory()
                .read_for(Fetcher::Consumer, Some(patience), || ()),
            others
        );
        assert_eq!(read, expected);
    }
}
