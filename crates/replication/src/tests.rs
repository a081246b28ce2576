//! Tests of partitions on a simulated disk.

mod appends;
mod directory_moves;
mod fetching;
mod floors;
mod full_disk;
mod hosting;
mod idle_partitions;
mod journal;
mod leadership;
mod manager;
mod producer_budget;
mod record_deletion;
mod refused_batches;
mod removal;
mod resync;
mod set_aside;
mod storage;
mod writeback;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use dohle_config::TopicConfig;
use dohle_log::{
    LogDirectory, LogSlice, MetaProperties, OpenFiles, OpenOptions, PartitionLog, Waiting,
};
use dohle_model::{
    BrokerId, DirectoryId, LeaderEpoch, Offset, PartitionEpoch, PartitionIndex, TopicId,
    TopicPartition, Uuid,
};
use dohle_protocol::compression::Compression;
use dohle_protocol::record_batch::BatchBuilder;
use dohle_protocol::transactions::TransactionCheck;
use dohle_protocol::validation::ValidatedBatch;
use dohle_seams::simulated::{SimulatedDisk, world};
use dohle_seams::{Environment, OffloadExt};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::directories::hosted_directory::HostedDirectory;
use crate::partition::leading::append_completion::{AppendCompletion, AppendResult};
use crate::partition::leading::append_queue::RequiredAcks;
use crate::partition::leading::leader_state::{FollowerFetch, LeaderState, Leadership};
use crate::partition::locked_log::LockedLog;
use crate::partition::opening::OpenedLog;
use crate::partition::role::Election;
use crate::partition::shared_state::SharedState;
use crate::partition::{Partition, PartitionError};
use crate::traffic::TopicTraffic;

const DIRECTORY: &str = "/data";

/// One partition, led by broker 1.
pub(crate) struct Fixture {
    pub(crate) disk: Arc<SimulatedDisk>,
    pub(crate) environment: Environment,
    pub(crate) directory: Arc<HostedDirectory>,
    pub(crate) shared: Arc<SharedState>,
    pub(crate) failures: watch::Receiver<usize>,
    pub(crate) partition: Arc<Partition>,
}

pub(crate) fn topic_partition() -> TopicPartition {
    TopicPartition {
        topic: "orders".into(),
        partition: PartitionIndex(0),
    }
}

/// The settings with which an append is committed at once.
pub(crate) fn unsynced() -> TopicConfig {
    TopicConfig {
        fsync_enable: false,
        ..TopicConfig::default()
    }
}

/// Must be called inside a runtime with a paused clock.
pub(crate) fn fixture(config: TopicConfig) -> Fixture {
    seeded_fixture(1, config)
}

pub(crate) fn seeded_fixture(seed: u64, config: TopicConfig) -> Fixture {
    let disk = SimulatedDisk::new(seed);
    let environment = world(seed, Arc::clone(&disk));
    let meta = MetaProperties {
        cluster_id: "c".to_owned(),
        node_id: 1,
        directory_id: DirectoryId(Uuid([7; 16])),
    };
    LogDirectory::format(&*disk, Path::new(DIRECTORY), &meta).unwrap();

    open(disk, environment, config)
}

/// Opens the partition that is on the disk.
pub(crate) fn open(
    disk: Arc<SimulatedDisk>,
    environment: Environment,
    config: TopicConfig,
) -> Fixture {
    let (sender, failures) = watch::channel(0);
    let log_directory =
        LogDirectory::open(Arc::clone(&environment.disk), Path::new(DIRECTORY)).unwrap();
    let config = Arc::new(config);
    let log = PartitionLog::open(OpenOptions {
        disk: Arc::clone(&environment.disk),
        open_files: OpenFiles::of(&*environment.disk),
        directory: log_directory.partition_path(&topic_partition()),
        topic_partition: topic_partition(),
        topic_id: TopicId(Uuid([9; 16])),
        config: Arc::clone(&config),
        recovery_point: log_directory.recovery_point(&topic_partition()),
        log_start_offset: log_directory.log_start_offset(&topic_partition()),
        cleaned_end: Offset(0),
        clean_shutdown: log_directory.was_cleanly_shut_down(),
        producer_id_expiration_ms: 86_400_000,
        has_current_segments: false,
        has_other_replicas: false,
        leader_epoch: None,
        producer_budget: None,
        now_ms: environment.clock.now_ms(),
    })
    .unwrap();

    let high_watermark = log_directory.high_watermark(&topic_partition());

    let directory = HostedDirectory::new(log_directory, u64::MAX, sender, &environment);
    let shared = SharedState::new(Arc::new(environment.clone()), vec![Arc::clone(&directory)]);

    let opened = OpenedLog {
        topic_partition: topic_partition(),
        config,
        log,
        high_watermark,
        directory: &directory,
    };
    let partition = Partition::new(
        opened,
        Arc::new(TopicTraffic::new(TopicId(Uuid([9; 16])))),
        Arc::clone(&shared),
    );

    lead(&partition, &[1], &[1], 0);

    Fixture {
        disk,
        environment,
        directory,
        shared,
        failures,
        partition,
    }
}

pub(crate) fn lead(partition: &Partition, replicas: &[i32], isr: &[i32], leader_epoch: i32) {
    let ids = |ids: &[i32]| ids.iter().map(|id| BrokerId(*id)).collect::<Vec<_>>();
    partition.become_leader(
        LeaderState::new(&Leadership {
            local: BrokerId(1),
            leader_epoch: LeaderEpoch(leader_epoch),
            partition_epoch: PartitionEpoch(leader_epoch),
            replicas: &ids(replicas),
            isr: &ids(isr),
            min_insync_replicas: partition.config().min_insync_replicas,
            now: Instant::now(),
        }),
        Election::Clean,
    );
}

/// A follower has everything before `offset`.
pub(crate) fn fetched(
    partition: &Partition,
    follower: i32,
    offset: i64,
    log_start_offset: Option<i64>,
) {
    let fetch = FollowerFetch {
        log_start_offset: log_start_offset.map(Offset),
        is_eligible: true,
        ..FollowerFetch::new(BrokerId(follower), None, Offset(offset))
    };
    partition.on_follower_fetch(&fetch, Duration::from_secs(30));
}

/// A batch of one record.
pub(crate) fn batch(value: &str) -> ValidatedBatch {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.record(1, None, Some(value.as_bytes()), &[]);
    ValidatedBatch::own(builder.build(), TransactionCheck::Nothing).unwrap()
}

/// Starts an append.
pub(crate) fn start_append(
    partition: &Partition,
    value: &str,
    required_acks: RequiredAcks,
) -> Arc<AppendCompletion> {
    let completion = AppendCompletion::new(1);
    partition.enqueue_append(batch(value), required_acks, &completion, 0, None);
    partition.drain_appends();
    completion
}

/// Appends a batch and waits for its result.
pub(crate) async fn append(
    partition: &Partition,
    value: &str,
    required_acks: RequiredAcks,
) -> AppendResult {
    let completion = start_append(partition, value, required_acks);
    completion.wait().await;
    completion.take_results().remove(0)
}

/// Runs blocking work on the pool for blocking work.
pub(crate) async fn offloaded<T: Send + 'static>(
    fixture: &Fixture,
    work: impl FnOnce(&Partition) -> T + Send + 'static,
) -> T {
    let partition = Arc::clone(&fixture.partition);
    fixture
        .environment
        .offload
        .run(move || work(&partition))
        .await
}

/// Empties the log, whatever the role.
pub(crate) fn restart_at(partition: &Partition, start: i64) {
    let mut log = LockedLog::for_test(partition);
    log.restart_at(Offset(start), 0).unwrap();
    log.fit_high_watermark();
}

/// Reads committed records as the broker does for a consumer, from the batch that contains `offset` on.
pub(crate) fn read(
    partition: &Partition,
    offset: Offset,
    max_bytes: usize,
) -> Result<LogSlice, PartitionError> {
    partition.check_leadership(None)?;

    let end = partition.high_watermark();
    let read = partition
        .reader()
        .read(offset, max_bytes, end, true, Waiting::ForDisk);
    read.map_err(|error| partition.read_error(error))
}

pub(crate) fn end(partition: &Partition) -> Offset {
    partition.reader().log_end_offset()
}
