//! The records of `__share_group_state`, as another program may have written them. The input is a list of keys and
//! values, each with its length. A state that loads must be well-formed and take a write, and the next coordinator must
//! load the result.

use std::sync::Arc;

use bytes::Bytes;
use dohle_coordinator_runtime::memory_logs::MemoryLogs;
use dohle_model::{LeaderEpoch, PartitionIndex, TopicId, Uuid};
use dohle_protocol::record_batch::BatchBuilder;
use dohle_protocol::records::encode_versioned;
use dohle_protocol::records::share::{
    ShareSnapshotKey, ShareSnapshotValue, ShareUpdateKey, ShareUpdateValue, share_snapshot_value,
    share_update_value,
};
use dohle_protocol::{ErrorCode, Reader, Writer};
use dohle_seams::simulated::{SimulatedDisk, world};
use dohle_share_coordinator::{
    ShareCoordinator, ShareCoordinatorConfig, SharePartitionKey, ShareState, ShareStateError,
    StateBatch, StateUpdate, TopicView,
};

const GROUP: &str = "group";
const TOPIC: TopicId = TopicId(Uuid([1; 16]));
/// A leader epoch that no record can fence.
const LEADER_EPOCH: LeaderEpoch = LeaderEpoch(i32::MAX);

/// One topic with one partition, and a state topic with one partition.
struct OneTopic;

impl TopicView for OneTopic {
    fn partition_count(&self, topic_id: TopicId) -> Option<usize> {
        (topic_id == TOPIC).then_some(1)
    }

    fn state_partition_count(&self) -> Option<usize> {
        Some(1)
    }
}

fn key() -> SharePartitionKey {
    SharePartitionKey::new(GROUP, TOPIC, PartitionIndex(0))
}

fn elected(logs: &Arc<MemoryLogs>) -> ShareCoordinator {
    let config = ShareCoordinatorConfig {
        updates_per_snapshot: 2,
        ..ShareCoordinatorConfig::default()
    };
    let environment = world(1, SimulatedDisk::new(1));
    let coordinator = ShareCoordinator::new(
        config,
        Arc::clone(logs) as _,
        Arc::new(OneTopic),
        environment,
    );

    coordinator.elected(0, 1);
    coordinator
}

/// Reads the state once the load has ended.
async fn read(coordinator: &ShareCoordinator) -> Result<ShareState, ShareStateError> {
    loop {
        match coordinator.read(key(), LEADER_EPOCH).await {
            Err(error) if error.code == ErrorCode::CoordinatorLoadInProgress => {
                tokio::task::yield_now().await
            }
            result => return result,
        }
    }
}

fn check_batches(state: &ShareState) {
    let batches = &state.state_batches;
    let is_valid =
        |batch: &StateBatch| (state.start_offset..=batch.last_offset).contains(&batch.first_offset);
    assert!(batches.iter().all(is_valid), "{state:?}");
    assert!(
        batches
            .windows(2)
            .all(|pair| pair[0].last_offset < pair[1].first_offset),
        "{state:?}"
    );
}

async fn play(data: Bytes) {
    let logs = Arc::new(MemoryLogs::default());
    let mut reader = Reader::new(&data);
    while let (Ok(Some(key)), Ok(value)) =
        (reader.nullable_bytes(true), reader.nullable_bytes(true))
    {
        let mut batch = BatchBuilder::default();
        batch.record(0, Some(&key), value.as_deref(), &[]);
        logs.append_now(0, &batch.build());
    }

    let coordinator = elected(&logs);
    match read(&coordinator).await {
        Ok(state) => {
            check_batches(&state);

            let first_offset = state.start_offset.saturating_add(1);
            let last_offset = first_offset.saturating_add(20);
            let update = StateUpdate {
                state_epoch: i32::MAX,
                leader_epoch: LEADER_EPOCH,
                is_epoch_current: true,
                start_offset: first_offset,
                delivery_complete_count: 0,
                state_batches: vec![StateBatch {
                    first_offset,
                    last_offset,
                    delivery_state: 2,
                    delivery_count: 2,
                }],
            };

            coordinator
                .write(key(), update)
                .await
                .expect("nothing fences the highest epochs");

            let written = read(&coordinator)
                .await
                .expect("the state was just written");
            check_batches(&written);

            let next = elected(&logs);
            assert_eq!(read(&next).await, Ok(written));

            next.shutdown().await;
        }
        // The share partition has no state, or a record is malformed.
        Err(error) => assert!(
            matches!(
                error.code,
                ErrorCode::InvalidRequest | ErrorCode::NotCoordinator
            ),
            "{error}"
        ),
    }

    coordinator.shutdown().await;
}

/// Runs the target.
pub fn run(data: &[u8]) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .expect("a single-threaded runtime");
    runtime.block_on(play(Bytes::copy_from_slice(data)));
}

/// A snapshot with updates, an update whose snapshot was pruned, and a share partition that is deleted and begins
/// again.
#[must_use]
pub fn seeds() -> Vec<Vec<u8>> {
    let fields = ShareSnapshotKey {
        group_id: GROUP.to_owned(),
        topic_id: TOPIC.0,
        partition: 0,
    };
    let [snapshot_key, update_key] = [ShareSnapshotKey::TYPE, ShareUpdateKey::TYPE]
        .map(|kind| encode_versioned(kind, &fields, 0));

    let state_batches =
        [(5, 9, 0), (10, 30, 2)].map(|(first_offset, last_offset, delivery_state)| {
            share_snapshot_value::StateBatch {
                first_offset,
                last_offset,
                delivery_state,
                delivery_count: 1,
            }
        });

    let snapshot = ShareSnapshotValue {
        start_offset: 5,
        state_batches: state_batches.into(),
        ..Default::default()
    };

    let state_batches =
        [(7, 12, 3), (25, i64::MAX, 4)].map(|(first_offset, last_offset, delivery_state)| {
            share_update_value::StateBatch {
                first_offset,
                last_offset,
                delivery_state,
                delivery_count: 2,
            }
        });

    let update = ShareUpdateValue {
        start_offset: 6,
        state_batches: state_batches.into(),
        ..Default::default()
    };
    let snapshot = (&snapshot_key, Some(encode_versioned(0, &snapshot, 0)));
    let update = (&update_key, Some(encode_versioned(0, &update, 0)));
    let tombstone = (&snapshot_key, None);

    let seed = |records: &[&(&Bytes, Option<Bytes>)]| {
        let mut writer = Writer::new();
        for (key, value) in records {
            writer.bytes(key, true);
            match value {
                Some(value) => writer.bytes(value, true),
                None => writer.null_bytes(true),
            }
        }

        writer.as_slice().to_vec()
    };

    vec![
        seed(&[&snapshot, &update, &update]),
        seed(&[&update]),
        seed(&[&snapshot, &tombstone, &snapshot]),
    ]
}
