//! Groups while the replicas of their coordinator's partition hang or change, and coordinators whose logs are longer
//! than one read.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dohle_network::simulated::SimulatedNetwork;
use dohle_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use dohle_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use dohle_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use dohle_protocol::messages::{
    HeartbeatRequest, HeartbeatResponse, InitProducerIdRequest, InitProducerIdResponse,
    OffsetCommitRequest, OffsetCommitResponse, OffsetFetchRequest, OffsetFetchResponse,
    SyncGroupRequest, SyncGroupResponse,
};
use dohle_protocol::{ApiKey, ErrorCode};
use dohle_seams::simulated::SeededRandomness;
use tokio::time::{Instant, sleep};

use crate::client::Client;
use crate::replication::{TOPIC, create_topic};
use crate::slow_disks::Pace;
use crate::throttling::reassign;
use crate::world::{Cluster, connect};

const GROUP: &str = "billing";
const OFFSETS: &str = "__consumer_offsets";

/// Waits until the group has a coordinator, and returns it.
async fn find_coordinator(network: &Arc<SimulatedNetwork>) -> u8 {
    loop {
        let found = connect(network, 1)
            .await
            .unwrap()
            .find_coordinator(GROUP)
            .await
            .unwrap();

        if let Ok(node) = found {
            return u8::try_from(node).unwrap();
        }

        sleep(Duration::from_millis(20)).await;
    }
}

fn commit(group: &str) -> OffsetCommitRequest {
    OffsetCommitRequest {
        group_id: group.to_owned(),
        generation_id_or_member_epoch: -1,
        topics: vec![OffsetCommitRequestTopic {
            name: TOPIC.to_owned(),
            partitions: vec![OffsetCommitRequestPartition {
                committed_offset: 1,
                ..Default::default()
            }],
            ..OffsetCommitRequestTopic::default()
        }],
        ..OffsetCommitRequest::default()
    }
}

/// Waits until the coordinator has loaded its partition.
async fn commit_first(client: &mut Client) {
    loop {
        let response: OffsetCommitResponse = client
            .call(ApiKey::OffsetCommit, 8, &commit("other"))
            .await
            .unwrap();
        if response.topics[0].partitions[0].error_code == 0 {
            return;
        }

        sleep(Duration::from_millis(20)).await;
    }
}

#[test]
fn first_group_finds_its_coordinator_in_the_three_attempts_of_librdkafka_although_a_disk_is_slow() {
    let mut cluster = Cluster::with_settings(1, 3, "offsets.topic.num.partitions=50\n");
    cluster.start(&[1, 2, 3]);

    cluster.set_pace(
        2,
        Pace {
            sync: Duration::from_millis(20),
            operation: Duration::from_millis(3),
            ..Pace::default()
        },
    );

    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        let mut client = connect(&network, 2).await.unwrap();
        let started = Instant::now();

        let mut answers = Vec::new();
        for backoff_ms in [0, 100, 200] {
            sleep(Duration::from_millis(backoff_ms)).await;
            answers.push(client.find_coordinator(GROUP).await.unwrap());
        }

        assert_eq!(
            answers[0],
            Err(ErrorCode::CoordinatorNotAvailable.code()),
            "as in Kafka"
        );
        assert!(answers[2].is_ok(), "{answers:?}");
        assert!(
            started.elapsed() > Duration::from_millis(500),
            "the disk was too fast for this test"
        );
    });
}

#[test]
fn new_member_gets_its_id_while_a_follower_hangs() {
    let mut cluster = Cluster::with_settings(1, 3, "offsets.topic.num.partitions=1\n");
    cluster.start(&[1, 2, 3]);

    let network = Arc::clone(&cluster.network);
    let coordinator = cluster.run(async move {
        create_topic(&network).await;
        let coordinator = find_coordinator(&network).await;
        commit_first(&mut connect(&network, coordinator).await.unwrap()).await;
        coordinator
    });

    cluster.pause(if coordinator == 3 { 2 } else { 3 });

    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        let mut other = connect(&network, coordinator).await.unwrap();
        other
            .send(ApiKey::OffsetCommit, 8, &commit("other"))
            .await
            .unwrap();
        sleep(Duration::from_millis(50)).await;

        let asked = Instant::now();
        let joined = connect(&network, coordinator)
            .await
            .unwrap()
            .join_group(GROUP, "")
            .await
            .unwrap();

        assert_eq!(joined.error_code, ErrorCode::MemberIdRequired.code());
        assert!(
            asked.elapsed() < Duration::from_millis(100),
            "only after {:?}",
            asked.elapsed()
        );
    });
}

/// The replicas of the group's partition, and those that are in sync.
async fn replicas(client: &mut Client) -> (BTreeSet<i32>, BTreeSet<i32>) {
    let metadata = client.metadata().await.unwrap();
    let topic = metadata
        .topics
        .into_iter()
        .find(|topic| topic.name.as_deref() == Some(OFFSETS))
        .unwrap();
    let partition = topic.partitions.into_iter().next().unwrap();

    (
        partition.replica_nodes.into_iter().collect(),
        partition.isr_nodes.into_iter().collect(),
    )
}

/// Replaces the follower of the group's partition, which has two replicas.
async fn replace_follower(network: &Arc<SimulatedNetwork>, leader: u8) {
    let mut client = connect(network, leader).await.unwrap();
    let leader = i32::from(leader);
    let (before, _) = replicas(&mut client).await;
    let added = (1..=3).find(|node| !before.contains(node)).unwrap();
    reassign(&mut client, OFFSETS, vec![leader, added]).await;

    let after = BTreeSet::from([leader, added]);
    while replicas(&mut client).await != (after.clone(), after.clone()) {
        sleep(Duration::from_millis(20)).await;
    }
}

#[test]
fn coordinator_keeps_its_state_when_a_replica_is_replaced() {
    let settings = "offsets.topic.num.partitions=1\noffsets.topic.replication.factor=2\ngroup.initial.rebalance.delay.ms=0\n";
    let mut cluster = Cluster::with_settings(2, 3, settings);
    cluster.start(&[1, 2, 3]);

    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        create_topic(&network).await;

        let coordinator = find_coordinator(&network).await;
        let mut member = connect(&network, coordinator).await.unwrap();
        commit_first(&mut member).await;

        let id = member.join_group(GROUP, "").await.unwrap().member_id;
        let joined = member.join_group(GROUP, &id).await.unwrap();
        assert_eq!(joined.error_code, 0);

        let sync = SyncGroupRequest {
            group_id: GROUP.to_owned(),
            generation_id: joined.generation_id,
            member_id: id.clone(),
            assignments: vec![SyncGroupRequestAssignment {
                member_id: id.clone(),
                assignment: Bytes::new(),
            }],
            ..SyncGroupRequest::default()
        };

        let synced: SyncGroupResponse = member.call(ApiKey::SyncGroup, 3, &sync).await.unwrap();
        assert_eq!(synced.error_code, 0);

        // Another member joins, which only the coordinator's memory knows.
        let mut other = connect(&network, coordinator).await.unwrap();
        let other_id = other.join_group(GROUP, "").await.unwrap().member_id;
        let joining =
            tokio::spawn(async move { other.join_group(GROUP, &other_id).await.unwrap() });
        sleep(Duration::from_millis(50)).await;
        replace_follower(&network, coordinator).await;

        let heartbeat = HeartbeatRequest {
            group_id: GROUP.to_owned(),
            generation_id: joined.generation_id,
            member_id: id.clone(),
            group_instance_id: None,
        };

        let response: HeartbeatResponse =
            member.call(ApiKey::Heartbeat, 4, &heartbeat).await.unwrap();
        assert_eq!(response.error_code, ErrorCode::RebalanceInProgress.code());
        assert_eq!(member.join_group(GROUP, &id).await.unwrap().error_code, 0);
        assert_eq!(
            joining.await.unwrap().error_code,
            0,
            "the request of the new member has waited"
        );
    });
}

/// Commits offsets with metadata of all lengths, so that reads end anywhere in a batch.
async fn commit_many(client: &mut Client) {
    for number in 1..=COMMITS {
        let mut request = commit(GROUP);
        let partition = &mut request.topics[0].partitions[0];
        partition.committed_offset = number;
        partition.committed_metadata = Some("x".repeat(usize::try_from(number * 7 % 97).unwrap()));

        let response: OffsetCommitResponse = client
            .call(ApiKey::OffsetCommit, 8, &request)
            .await
            .unwrap();
        assert_eq!(response.topics[0].partitions[0].error_code, 0);
    }
}

const COMMITS: i64 = 100;

/// Returns the group's offset once its coordinator has loaded its partition.
async fn fetch(client: &mut Client) -> i64 {
    let topic = OffsetFetchRequestTopics {
        name: TOPIC.to_owned(),
        partition_indexes: vec![0],
        ..OffsetFetchRequestTopics::default()
    };
    let group = OffsetFetchRequestGroup {
        group_id: GROUP.to_owned(),
        topics: Some(vec![topic]),
        ..Default::default()
    };
    let request = OffsetFetchRequest {
        groups: vec![group],
        ..OffsetFetchRequest::default()
    };

    loop {
        let response: OffsetFetchResponse =
            client.call(ApiKey::OffsetFetch, 9, &request).await.unwrap();
        if response.groups[0].error_code == 0 {
            return response.groups[0].topics[0].partitions[0].committed_offset;
        }

        sleep(Duration::from_millis(20)).await;
    }
}

/// Returns the next epoch of a transactional id once its coordinator has loaded its partition.
async fn begin(client: &mut Client, transactional_id: &str) -> i16 {
    let request = InitProducerIdRequest {
        transactional_id: Some(transactional_id.to_owned()),
        transaction_timeout_ms: 60_000,
        producer_id: -1,
        producer_epoch: -1,
        ..InitProducerIdRequest::default()
    };

    loop {
        let response: InitProducerIdResponse = client
            .call(ApiKey::InitProducerId, 4, &request)
            .await
            .unwrap();
        if response.error_code == 0 {
            return response.producer_epoch;
        }

        sleep(Duration::from_millis(20)).await;
    }
}

#[test]
fn coordinators_load_logs_of_many_reads() {
    let settings = "offsets.topic.num.partitions=1\noffsets.topic.replication.factor=1\n\
                    transaction.state.log.num.partitions=1\ntransaction.state.log.replication.factor=1\n";
    let mut cluster = Cluster::with_settings(3, 1, settings);
    cluster.start(&[1]);

    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        let mut client = connect(&network, 1).await.unwrap();
        client.create_topic(TOPIC, 1, &[]).await.unwrap();
        find_coordinator(&network).await;
        commit_first(&mut client).await;
        commit_many(&mut client).await;

        while client
            .find_transaction_coordinator("id")
            .await
            .unwrap()
            .is_err()
        {
            sleep(Duration::from_millis(20)).await;
        }

        for number in 0..50 {
            begin(&mut client, &format!("id{}", "x".repeat(number))).await;
        }
    });

    let random = SeededRandomness::new(3);
    for epoch in 1..8 {
        cluster.stop(1);

        let offsets = 1 + random.next() % 3000;
        let transactions = 1 + random.next() % 3000;
        cluster.reconfigure(
            1,
            &format!("offsets.load.buffer.size={offsets}\ntransaction.state.log.load.buffer.size={transactions}\n"),
        );
        cluster.start(&[1]);

        let network = Arc::clone(&cluster.network);
        cluster.run(async move {
            let mut client = connect(&network, 1).await.unwrap();
            assert_eq!(
                fetch(&mut client).await,
                COMMITS,
                "{offsets} bytes at a time"
            );
            assert_eq!(
                begin(&mut client, "idxxx").await,
                epoch,
                "{transactions} bytes at a time"
            );
        });
    }
}
