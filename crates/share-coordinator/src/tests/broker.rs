//! A coordinator with one shard, whose log and topics a test controls.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use dohle_coordinator_runtime::CoordinatorBudget;
use dohle_coordinator_runtime::memory_logs::MemoryLogs;
use dohle_model::{LeaderEpoch, PartitionIndex, TopicId, Uuid};
use dohle_protocol::mirrors::{Truncation, Truncations};
use dohle_seams::simulated::{SimulatedDisk, world};

use crate::records::{RecordValue, ShareRecord};
use crate::{
    InitialState, ShareCoordinator, ShareCoordinatorConfig, SharePartitionKey, StateBatch,
    StateUpdate, TopicView,
};

pub(super) const AVAILABLE: i8 = 0;
pub(super) const ACKNOWLEDGED: i8 = 2;
pub(super) const ARCHIVING: i8 = 3;
pub(super) const ARCHIVED: i8 = 4;

pub(super) const TOPIC: TopicId = TopicId(Uuid([1; 16]));
/// The topic that [`Broker::delete_topic`] deletes.
pub(super) const DELETABLE_TOPIC: TopicId = TopicId(Uuid([2; 16]));
pub(super) const PARTITION_COUNT: i32 = 100;

/// The time between cold snapshots, and between prunings.
pub(super) const INTERVAL: Duration = Duration::from_secs(60);

#[derive(Default)]
struct Topics {
    is_deleted: AtomicBool,
    truncations: Mutex<Truncations>,
}

impl TopicView for Topics {
    fn partition_count(&self, topic_id: TopicId) -> Option<usize> {
        let exists = topic_id == TOPIC
            || (topic_id == DELETABLE_TOPIC && !self.is_deleted.load(Ordering::Relaxed));
        exists.then_some(PARTITION_COUNT as usize)
    }

    fn state_partition_count(&self) -> Option<usize> {
        Some(1)
    }

    fn leader_epoch(&self, _: TopicId, _: PartitionIndex) -> Option<LeaderEpoch> {
        Some(LeaderEpoch(1))
    }

    fn truncations(&self) -> Truncations {
        self.truncations.lock().unwrap().clone()
    }
}

pub(super) struct Broker {
    pub(super) coordinator: ShareCoordinator,
    pub(super) logs: Arc<MemoryLogs>,
    topics: Arc<Topics>,
    leader_epoch: i32,
}

impl Broker {
    pub(super) async fn start(updates_per_snapshot: usize) -> Self {
        Self::within(updates_per_snapshot, None).await
    }

    pub(super) async fn within(
        updates_per_snapshot: usize,
        budget: Option<Arc<CoordinatorBudget>>,
    ) -> Self {
        let config = ShareCoordinatorConfig {
            budget,
            updates_per_snapshot,
            cold_snapshot_interval: INTERVAL,
            prune_interval: INTERVAL,
            ..ShareCoordinatorConfig::default()
        };

        let logs = Arc::<MemoryLogs>::default();
        let topics = Arc::<Topics>::default();
        let environment = world(1, SimulatedDisk::new(1));
        let coordinator = ShareCoordinator::new(
            config,
            Arc::clone(&logs) as _,
            Arc::clone(&topics) as _,
            environment,
        );

        let mut broker = Self {
            coordinator,
            logs,
            topics,
            leader_epoch: 0,
        };

        broker.take_over().await;
        broker
    }

    /// A new shard loads the committed records.
    pub(super) async fn take_over(&mut self) {
        self.coordinator.resigned(0, Some(self.leader_epoch));
        settle().await;
        self.logs.truncate_uncommitted();
        self.leader_epoch += 1;
        self.coordinator.elected(0, self.leader_epoch);
        settle().await;
        assert!(self.coordinator.is_active(0), "the log cannot be loaded");
    }

    /// Removes [`DELETABLE_TOPIC`] from the metadata, without telling the coordinator.
    pub(super) fn delete_topic(&self) {
        self.topics.is_deleted.store(true, Ordering::Relaxed);
    }

    /// Notes in the metadata that a mirror truncates the partition 0, without telling the coordinator.
    pub(super) fn truncate(&self, truncation: Truncation) -> Arc<Truncations> {
        let mut truncations = self.topics.truncations.lock().unwrap();
        truncations.insert((TOPIC, PartitionIndex(0)), vec![truncation]);

        Arc::new(truncations.clone())
    }

    /// Initializes a share partition with the state epoch 1 and the start offset 0.
    pub(super) async fn initialize(&self, key: SharePartitionKey) {
        self.coordinator
            .initialize(
                key,
                InitialState {
                    state_epoch: 1,
                    start_offset: 0,
                    offsets_epoch: None,
                },
            )
            .await
            .unwrap();
    }

    /// All records that were written, also the pruned ones.
    pub(super) fn records(&self) -> Vec<ShareRecord> {
        let records = self.logs.records(0).into_iter();
        records
            .map(|record| ShareRecord::decode(&record.key.unwrap(), record.value.as_ref()).unwrap())
            .collect()
    }

    /// The records as letters: `S` is a snapshot, `u` an update and `-` a tombstone.
    pub(super) fn record_kinds(&self) -> String {
        let letter = |record: ShareRecord| match record.value {
            RecordValue::Snapshot(_) => 'S',
            RecordValue::Update(_) => 'u',
            RecordValue::Tombstone => '-',
        };
        self.records().into_iter().map(letter).collect()
    }
}

/// Lets all tasks run until they wait: the paused clock only advances then.
pub(super) async fn settle() {
    pass(Duration::from_millis(1)).await;
}

/// Advances the paused clock, with all timers that are due on the way.
pub(super) async fn pass(time: Duration) {
    tokio::time::sleep(time).await;
}

pub(super) fn key(partition: i32) -> SharePartitionKey {
    SharePartitionKey::new("group", TOPIC, PartitionIndex(partition))
}

pub(super) fn batch(
    first_offset: i64,
    last_offset: i64,
    delivery_state: i8,
    delivery_count: i16,
) -> StateBatch {
    StateBatch {
        first_offset,
        last_offset,
        delivery_state,
        delivery_count,
    }
}

/// An update with the state epoch 1 and the leader epoch 0.
pub(super) fn update(start_offset: i64, state_batches: &[StateBatch]) -> StateUpdate {
    StateUpdate {
        state_epoch: 1,
        leader_epoch: LeaderEpoch(0),
        is_epoch_current: false,
        start_offset,
        delivery_complete_count: 0,
        state_batches: state_batches.to_vec(),
    }
}
