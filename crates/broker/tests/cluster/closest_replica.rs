//! Consumers read from a replica in their own rack (KIP-392).

use std::io;
use std::sync::Arc;
use std::time::Duration;

use dohle_network::simulated::SimulatedNetwork;
use dohle_protocol::ApiKey;
use dohle_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use dohle_protocol::messages::fetch_response::PartitionData;
use dohle_protocol::messages::{FetchRequest, FetchResponse};
use tokio::time::{Instant, sleep};

use crate::world::{Cluster, connect};

const TOPIC: &str = "orders";
const BY_RACK: &str =
    "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector\n";

/// Fetches from the start of the topic's only partition, as a consumer in a rack.
async fn fetch(network: &Arc<SimulatedNetwork>, node: u8, rack: &str) -> io::Result<PartitionData> {
    let partition = FetchPartition {
        current_leader_epoch: -1,
        partition_max_bytes: 1000,
        ..Default::default()
    };
    let request = FetchRequest {
        replica_id: -1,
        max_bytes: 1000,
        session_epoch: -1,
        rack_id: rack.to_owned(),
        topics: vec![FetchTopic {
            topic: TOPIC.to_owned(),
            partitions: vec![partition],
            ..Default::default()
        }],
        ..Default::default()
    };

    let mut response: FetchResponse = connect(network, node)
        .await?
        .call(ApiKey::Fetch, 12, &request)
        .await?;
    Ok(response.responses.remove(0).partitions.remove(0))
}

#[test]
fn consumers_are_directed_to_the_replica_in_their_rack() {
    let mut cluster = Cluster::with_settings(6, 3, BY_RACK);
    cluster.start(&[1, 2, 3]);

    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        let mut client = connect(&network, 1).await.unwrap();
        client
            .create_replicated_topic(TOPIC, 1, 3, &[])
            .await
            .unwrap();

        let metadata = client.metadata().await.unwrap();
        let leader = metadata.topics[0].partitions[0].leader_id;
        let leader = u8::try_from(leader).unwrap();
        let mut client = connect(&network, leader).await.unwrap();
        client
            .produce(TOPIC, 0, &["a".to_owned()])
            .await
            .unwrap()
            .unwrap();

        for node in (1..=3).filter(|node| *node != leader) {
            let answer = fetch(&network, leader, &format!("rack-{node}"))
                .await
                .unwrap();
            assert_eq!(
                (answer.error_code, answer.preferred_read_replica),
                (0, i32::from(node))
            );
            assert_eq!(answer.records.unwrap_or_default().len(), 0);

            // The follower learns that the record is committed with its next fetch.
            loop {
                let answer = fetch(&network, node, &format!("rack-{node}"))
                    .await
                    .unwrap();
                assert_eq!((answer.error_code, answer.preferred_read_replica), (0, -1));

                match answer.records {
                    Some(records) if !records.is_empty() => break,
                    _ => sleep(Duration::from_millis(1)).await,
                }
            }
        }

        for rack in [
            String::new(),
            "elsewhere".to_owned(),
            format!("rack-{leader}"),
        ] {
            let answer = fetch(&network, leader, &rack).await.unwrap();
            assert_eq!(answer.preferred_read_replica, -1, "{rack}");
            assert!(!answer.records.unwrap_or_default().is_empty(), "{rack}");
        }
    });
}

/// The time from an acknowledgement until both followers serve the record.
fn time_until_followers_serve(settings: &str) -> Duration {
    let mut cluster = Cluster::with_settings(7, 3, settings);
    cluster.start(&[1, 2, 3]);

    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        let mut client = connect(&network, 1).await.unwrap();
        client
            .create_replicated_topic(TOPIC, 1, 3, &[])
            .await
            .unwrap();

        let leader =
            u8::try_from(client.metadata().await.unwrap().topics[0].partitions[0].leader_id)
                .unwrap();
        let mut client = connect(&network, leader).await.unwrap();
        client
            .produce(TOPIC, 0, &["a".to_owned()])
            .await
            .unwrap()
            .unwrap();

        let acknowledged = Instant::now();

        for node in (1..=3).filter(|node| *node != leader) {
            while fetch(&network, node, "")
                .await
                .unwrap()
                .records
                .unwrap_or_default()
                .is_empty()
            {}
        }

        acknowledged.elapsed()
    })
}

#[test]
fn high_watermark_waits_briefly_for_records_unless_consumers_read_from_followers() {
    let by_rack = time_until_followers_serve(BY_RACK);
    let plain = time_until_followers_serve("");
    assert!(by_rack < Duration::from_millis(20), "{by_rack:?}");
    assert!(
        (Duration::from_millis(20)..Duration::from_millis(60)).contains(&plain),
        "{plain:?}"
    );
}
