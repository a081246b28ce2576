//! Replicas that are being moved leave bandwidth to clients (KIP-73).

use std::sync::Arc;
use std::time::Duration;

use dohle_network::simulated::SimulatedNetwork;
use dohle_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use dohle_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use dohle_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ReplicaState};
use dohle_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use dohle_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, DeleteRecordsRequest,
    DeleteRecordsResponse, FetchRequest, FetchResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
};
use dohle_protocol::{ApiKey, ErrorCode};
use tokio::time::{Instant, sleep};

use crate::client::Client;
use crate::world::{Cluster, connect};

const TOPIC: &str = "orders";
/// Two samples, of which the current one does not count: the rate is an average over a second.
const ONE_SECOND: &str = "replication.quota.window.num=2\n";
const BATCHES: usize = 40;
const BATCH_BYTES: usize = 10_000;
const RATE: usize = 20_000;

/// Limits the rate of broker `node` on one side of replication, for all replicas of the topic.
pub(crate) async fn throttle(network: &Arc<SimulatedNetwork>, node: u8, side: &str) {
    let set =
        |resource_type, resource_name: String, name: String, value: String| AlterConfigsResource {
            resource_type,
            resource_name,
            configs: vec![AlterableConfig {
                name,
                config_operation: 0,
                value: Some(value),
            }],
        };

    let resources = vec![
        set(
            2,
            TOPIC.to_owned(),
            format!("{side}.replication.throttled.replicas"),
            "*".to_owned(),
        ),
        set(
            4,
            node.to_string(),
            format!("{side}.replication.throttled.rate"),
            RATE.to_string(),
        ),
    ];

    let request = IncrementalAlterConfigsRequest {
        resources,
        validate_only: false,
    };

    // Only the broker itself changes its settings.
    let mut client = connect(network, node).await.unwrap();
    let response: IncrementalAlterConfigsResponse = client
        .call(ApiKey::IncrementalAlterConfigs, 1, &request)
        .await
        .unwrap();
    assert!(
        response
            .responses
            .iter()
            .all(|response| response.error_code == 0),
        "{response:?}"
    );
}

/// Starts to move the first partition of a topic.
pub(crate) async fn reassign(client: &mut Client, topic: &str, replicas: Vec<i32>) {
    let partitions = vec![ReassignablePartition {
        partition_index: 0,
        replicas: Some(replicas),
    }];
    let topics = vec![ReassignableTopic {
        name: topic.to_owned(),
        partitions,
    }];
    let request = AlterPartitionReassignmentsRequest {
        topics,
        timeout_ms: 10_000,
        ..Default::default()
    };

    let response: AlterPartitionReassignmentsResponse = client
        .call(ApiKey::AlterPartitionReassignments, 0, &request)
        .await
        .unwrap();
    assert_eq!(response.responses[0].partitions[0].error_code, 0);
}

/// Fetches from the start of the partition like a replica that knows no high watermark. Returns the size of the
/// records, how long the response takes, and the error code.
async fn fetch_as_follower(client: &mut Client, follower: i32) -> (usize, Duration, i16) {
    let metadata = client.metadata().await.unwrap();
    let topic_id = metadata
        .topics
        .iter()
        .find(|topic| topic.name.as_deref() == Some(TOPIC))
        .unwrap()
        .topic_id;

    let partition = FetchPartition {
        current_leader_epoch: -1,
        last_fetched_epoch: -1,
        partition_max_bytes: 10_200,
        high_watermark: 0,
        ..Default::default()
    };

    let request = FetchRequest {
        replica_state: ReplicaState {
            replica_id: follower,
            replica_epoch: -1,
        },
        max_wait_ms: 500,
        min_bytes: 1,
        max_bytes: 10_200,
        session_epoch: -1,
        topics: vec![FetchTopic {
            topic_id,
            partitions: vec![partition],
            ..Default::default()
        }],
        ..Default::default()
    };

    let started = Instant::now();
    let response: FetchResponse = client.call(ApiKey::Fetch, 18, &request).await.unwrap();
    assert_eq!(response.error_code, 0);

    let records = response
        .responses
        .iter()
        .flat_map(|topic| &topic.partitions)
        .filter_map(|it| it.records.as_ref());

    (
        records.map(|records| records.len()).sum(),
        started.elapsed(),
        response.responses[0].partitions[0].error_code,
    )
}

async fn isr(client: &mut Client) -> (i32, Vec<i32>) {
    let metadata = client.metadata().await.unwrap();
    let partition = metadata
        .topics
        .iter()
        .find(|topic| topic.name.as_deref() == Some(TOPIC))
        .unwrap()
        .partitions[0]
        .clone();

    (partition.leader_id, partition.isr_nodes)
}

/// Returns how long a new replica takes to catch up with a log of `BATCHES` batches, throttled on `side`.
async fn catch_up(network: &Arc<SimulatedNetwork>, side: Option<&str>) -> Duration {
    let mut client = connect(network, 1).await.unwrap();
    client.create_topic(TOPIC, 1, &[]).await.unwrap();

    let leader = isr(&mut client).await.0;
    let new = if leader == 1 { 2 } else { 1 };

    let mut client = connect(network, u8::try_from(leader).unwrap())
        .await
        .unwrap();
    for _ in 0..BATCHES {
        client
            .produce(TOPIC, 0, &["x".repeat(BATCH_BYTES)])
            .await
            .unwrap()
            .unwrap();
    }

    if let Some(side) = side {
        let node = if side == "leader" { leader } else { new };
        throttle(network, u8::try_from(node).unwrap(), side).await;
    }

    let started = Instant::now();
    reassign(&mut client, TOPIC, vec![leader, new]).await;

    if side == Some("leader") {
        let mut empty = 0;
        for _ in 0..5 {
            let (records_bytes, waited, _) = fetch_as_follower(&mut client, new).await;
            assert!(
                records_bytes > 0 || waited >= Duration::from_millis(500),
                "answered after {waited:?}, without records"
            );

            empty += usize::from(records_bytes == 0);
        }

        assert!(empty > 0, "the limit was never exceeded");
    }

    while isr(&mut client).await.1.len() < 2 {
        sleep(Duration::from_millis(10)).await;
    }

    let took = started.elapsed();

    // In-sync replicas are not delayed, so that producers are not either.
    let started = Instant::now();

    for _ in 0..BATCHES {
        client
            .produce(TOPIC, 0, &["x".repeat(BATCH_BYTES)])
            .await
            .unwrap()
            .unwrap();
    }

    assert!(
        started.elapsed() < Duration::from_secs(2),
        "producers waited for {:?}",
        started.elapsed()
    );

    took
}

#[test]
fn new_replicas_are_filled_at_the_throttled_rate() {
    for side in [None, Some("leader"), Some("follower")] {
        // One batch in each response, so that the rate is kept closely.
        let settings = format!(
            "{ONE_SECOND}replica.fetch.max.bytes=10200\nreplica.fetch.response.max.bytes=10200\n"
        );
        let mut cluster = Cluster::with_settings(8, 2, &settings);
        cluster.start(&[1, 2]);

        let network = Arc::clone(&cluster.network);
        let took = cluster.run(async move { catch_up(&network, side).await });
        let at_rate = Duration::from_secs((BATCHES * BATCH_BYTES / RATE) as u64);

        match side {
            None => assert!(took < Duration::from_secs(2), "{took:?} without a limit"),
            Some(_) => assert!(
                (at_rate - Duration::from_secs(2)..at_rate + Duration::from_secs(4))
                    .contains(&took),
                "{side:?}: {took:?} instead of {at_rate:?}"
            ),
        }
    }
}

/// Kafka's follower would fail at a log start offset beyond its own end, and not fetch again in this leader epoch.
#[test]
fn throttled_follower_is_told_that_its_offset_is_out_of_range() {
    let mut cluster = Cluster::with_settings(
        8,
        2,
        &format!("{ONE_SECOND}replica.fetch.max.bytes=10200\n"),
    );
    cluster.start(&[1, 2]);

    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        let mut client = connect(&network, 1).await.unwrap();
        client.create_topic(TOPIC, 1, &[]).await.unwrap();

        let leader = isr(&mut client).await.0;
        let node = u8::try_from(leader).unwrap();
        let new = 3 - leader;

        let mut client = connect(&network, node).await.unwrap();
        for _ in 0..BATCHES {
            client
                .produce(TOPIC, 0, &["x".repeat(BATCH_BYTES)])
                .await
                .unwrap()
                .unwrap();
        }

        let partitions = vec![DeleteRecordsPartition {
            partition_index: 0,
            offset: 1,
        }];
        let topics = vec![DeleteRecordsTopic {
            name: TOPIC.to_owned(),
            partitions,
        }];
        let request = DeleteRecordsRequest {
            topics,
            timeout_ms: 10_000,
        };

        let _: DeleteRecordsResponse = client
            .call(ApiKey::DeleteRecords, 2, &request)
            .await
            .unwrap();
        throttle(&network, node, "leader").await;
        reassign(&mut client, TOPIC, vec![leader, new]).await;

        // The real follower uses up the rate meanwhile.
        while isr(&mut client).await.1.len() < 2 {
            sleep(Duration::from_millis(300)).await;
            assert_eq!(
                fetch_as_follower(&mut client, new).await.2,
                ErrorCode::OffsetOutOfRange.code()
            );
        }
    });
}
