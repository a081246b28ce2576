//! The share coordinator on a whole node, with the log that it prunes on a disk.

use std::time::Duration;

use dohle_model::Uuid;
use dohle_protocol::messages::initialize_share_group_state_request::{self, InitializeStateData};
use dohle_protocol::messages::read_share_group_state_summary_request::{
    self, ReadStateSummaryData,
};
use dohle_protocol::messages::write_share_group_state_request::{self, WriteStateData};
use dohle_protocol::messages::{
    FindCoordinatorRequest, FindCoordinatorResponse, InitializeShareGroupStateRequest,
    InitializeShareGroupStateResponse, ReadShareGroupStateSummaryRequest,
    ReadShareGroupStateSummaryResponse, WriteShareGroupStateRequest, WriteShareGroupStateResponse,
};
use dohle_protocol::{ApiKey, ErrorCode};
use tokio::time::sleep;

use crate::aged_coordinators::replace_log;
use crate::simulation::{Client, simulate};

const GROUP: &str = "workers";
const STATE_TOPIC: &str = "__share_group_state";
const SETTINGS: &str = "share.coordinator.state.topic.num.partitions=1
share.coordinator.state.topic.prune.interval.ms=1000
log.flush.start.offset.checkpoint.interval.ms=1000";
const SHARE_KEY_TYPE: i8 = 2;
const RETRY: Duration = Duration::from_millis(10);

async fn find_coordinator(client: &mut Client, key: String) -> i16 {
    let request = FindCoordinatorRequest {
        key_type: SHARE_KEY_TYPE,
        coordinator_keys: vec![key],
        ..Default::default()
    };
    let response: FindCoordinatorResponse = client
        .call(ApiKey::FindCoordinator, 6, &request)
        .await
        .unwrap();
    response.coordinators[0].error_code
}

async fn initialize(client: &mut Client, topic_id: Uuid, start_offset: i64) {
    let partitions = vec![initialize_share_group_state_request::PartitionData {
        partition: 0,
        state_epoch: 1,
        start_offset,
        ..Default::default()
    }];
    let topics = vec![InitializeStateData {
        topic_id,
        partitions,
    }];
    let request = InitializeShareGroupStateRequest {
        group_id: GROUP.to_owned(),
        topics,
    };

    let response: InitializeShareGroupStateResponse = client
        .call(ApiKey::InitializeShareGroupState, 0, &request)
        .await
        .unwrap();
    assert_eq!(response.results[0].partitions[0].error_code, 0);
}

/// Returns the start offset of the share partition, once its coordinator is loaded.
async fn start_offset(client: &mut Client, topic_id: Uuid) -> i64 {
    let partitions = vec![read_share_group_state_summary_request::PartitionData::default()];
    let topics = vec![ReadStateSummaryData {
        topic_id,
        partitions,
    }];
    let request = ReadShareGroupStateSummaryRequest {
        group_id: GROUP.to_owned(),
        topics,
    };
    for _ in 0..1000 {
        let response: ReadShareGroupStateSummaryResponse = client
            .call(ApiKey::ReadShareGroupStateSummary, 1, &request)
            .await
            .unwrap();
        match &response.results[0].partitions[0] {
            result if result.error_code == 0 => return result.start_offset,
            _ => sleep(RETRY).await,
        }
    }

    panic!("the share coordinator does not answer");
}

#[test]
fn power_loss_after_pruning_keeps_the_snapshot_that_replaced_the_others() {
    for seed in 0..5 {
        simulate(seed, |mut world| async move {
            world.configure(SETTINGS);

            let node = world.start().await;
            let mut client = world.connect();
            client.create_topic("jobs", 1, &[]).await.unwrap();

            let topics = client.metadata().await.unwrap().topics;
            let [topic] = &topics[..] else {
                panic!("nothing has asked for {STATE_TOPIC} yet: {topics:?}")
            };

            let topic_id = topic.topic_id;
            let first = find_coordinator(&mut client, format!("{GROUP}:{topic_id}:0")).await;
            assert_eq!(first, ErrorCode::CoordinatorNotAvailable.code());
            assert_eq!(start_offset(&mut client, topic_id).await, -1);
            assert_eq!(
                find_coordinator(&mut client, format!("{GROUP}:{topic_id}:0")).await,
                0
            );

            initialize(&mut client, topic_id, 3).await;
            initialize(&mut client, topic_id, 7).await;

            // On the simulated clock, this is time for the pruning and for a checkpoint with its result.
            sleep(Duration::from_secs(5)).await;

            let pruned = client.fetch(STATE_TOPIC, 0, 0, -1).await.unwrap();
            assert_eq!(pruned.error_code, ErrorCode::OffsetOutOfRange.code());

            world.cut_the_power(node).await;

            let _node = world.start().await;
            assert_eq!(start_offset(&mut world.connect(), topic_id).await, 7);
        });
    }
}

/// Creates a topic, and waits for the share coordinator of its partition.
async fn prepare(client: &mut Client) -> Uuid {
    client.create_topic("jobs", 1, &[]).await.unwrap();
    let topic_id = client.metadata().await.unwrap().topics[0].topic_id;
    find_coordinator(client, format!("{GROUP}:{topic_id}:0")).await;
    start_offset(client, topic_id).await;
    topic_id
}

#[test]
fn failed_write_is_not_hidden_by_a_later_one_in_the_same_request() {
    simulate(1, |mut world| async move {
        world.configure(SETTINGS);

        let _node = world.start().await;
        let mut client = world.connect();
        let topic_id = prepare(&mut client).await;
        initialize(&mut client, topic_id, 0).await;

        let write = |state_epoch| write_share_group_state_request::PartitionData {
            state_epoch,
            ..Default::default()
        };
        let topics = vec![WriteStateData {
            topic_id,
            partitions: vec![write(0), write(1)],
        }];
        let request = WriteShareGroupStateRequest {
            group_id: GROUP.to_owned(),
            topics,
        };

        let response: WriteShareGroupStateResponse = client
            .call(ApiKey::WriteShareGroupState, 1, &request)
            .await
            .unwrap();
        assert_eq!(
            response.results[0].partitions[0].error_code,
            ErrorCode::FencedStateEpoch.code()
        );
    });
}

#[test]
fn state_is_stored_and_pruned_beyond_32_bit_offsets() {
    simulate(1, |mut world| async move {
        world.configure(SETTINGS);

        let node = world.start().await;
        let topic_id = prepare(&mut world.connect()).await;
        node.shutdown().await;
        replace_log(&world, STATE_TOPIC, &[]);

        let node = world.start().await;
        let mut client = world.connect();
        start_offset(&mut client, topic_id).await;

        for shift in 30..=40 {
            initialize(&mut client, topic_id, 1 << shift).await;
        }

        assert!(
            client
                .latest_offset(STATE_TOPIC, 0, -1)
                .await
                .unwrap()
                .unwrap()
                > 1 << 32
        );

        // On the simulated clock, this is time for the pruning.
        sleep(Duration::from_secs(5)).await;

        let pruned = client.fetch(STATE_TOPIC, 0, 1 << 32, -1).await.unwrap();
        assert_eq!(pruned.error_code, ErrorCode::OffsetOutOfRange.code());

        node.shutdown().await;

        let _node = world.start().await;
        assert_eq!(start_offset(&mut world.connect(), topic_id).await, 1 << 40);
    });
}
