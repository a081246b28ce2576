//! Clusters whose nodes are far apart, or have no CPU to spare.

use std::sync::Arc;
use std::time::Duration;

use dohle_protocol::ApiKey;
use dohle_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use dohle_protocol::messages::{DescribeQuorumRequest, DescribeQuorumResponse};

use crate::replication::{TOPIC, leaders};
use crate::slow_disks::Pace;
use crate::world::{Cluster, connect};

const CONTROLLERS: [u8; 3] = [1, 2, 3];
/// A broker that is no controller.
const BROKER: u8 = 4;
const MS: Duration = Duration::from_millis(1);

fn secured_cluster(seed: u64, round_trip: Duration, settings: &str) -> Cluster {
    let mut cluster = Cluster::with_controllers(seed, BROKER, 3, settings);
    cluster.secure();
    cluster.set_round_trip(round_trip);
    cluster.start(&[1, 2, 3, BROKER]);
    cluster
}

/// The active controller and its epoch.
fn leadership(cluster: &mut Cluster) -> (u8, i32) {
    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        let partitions = vec![PartitionData { partition_index: 0 }];
        let topics = vec![TopicData {
            topic_name: "__cluster_metadata".to_owned(),
            partitions,
        }];

        let mut client = connect(&network, BROKER).await.unwrap();
        let response: DescribeQuorumResponse = client
            .call(ApiKey::DescribeQuorum, 2, &DescribeQuorumRequest { topics })
            .await
            .unwrap();
        let partition = &response.topics[0].partitions[0];

        (
            u8::try_from(partition.leader_id).unwrap(),
            partition.leader_epoch,
        )
    })
}

/// Creates a topic through a node, and returns how long that took.
fn decide(cluster: &mut Cluster, node: u8, topic: String) -> Duration {
    let network = Arc::clone(&cluster.network);
    let started = cluster.time();

    cluster.run(async move {
        connect(&network, node)
            .await
            .unwrap()
            .create_replicated_topic(&topic, 1, 2, &[])
            .await
            .unwrap();
    });

    cluster.time() - started
}

/// Creates a topic every two seconds, and checks that the active controller stays the same.
fn assert_stable(cluster: &mut Cluster, case: &str) {
    let before = leadership(cluster);
    for number in 0..8 {
        decide(cluster, BROKER, format!("topic-{number}"));
        cluster.run_for(2000 * MS);
    }
    assert_eq!(leadership(cluster), before, "{case}");
}

#[test]
fn distant_controllers_elect_a_leader_and_keep_it() {
    for round_trip in [40, 150] {
        let mut cluster = secured_cluster(round_trip.into(), round_trip * MS, "");
        assert_stable(&mut cluster, &format!("{round_trip} ms apart"));
    }
}

#[test]
fn distant_brokers_register_although_their_heartbeat_interval_is_shorter_than_a_decision() {
    let mut cluster = secured_cluster(10, 150 * MS, "broker.heartbeat.interval.ms=200\n");
    decide(&mut cluster, BROKER, "topic".to_owned());
}

#[test]
fn starved_nodes_elect_a_leader_and_keep_it_until_it_hands_over() {
    let mut cluster = Cluster::with_controllers(1, BROKER, 3, "");
    cluster.secure();

    // A tenth of the time on average.
    (1..=BROKER).for_each(|id| cluster.starve(id, Some(180 * MS)));
    cluster.start(&[1, 2, 3, BROKER]);
    assert_stable(&mut cluster, "with a tenth of a core");

    let (stopped, epoch) = leadership(&mut cluster);
    cluster.stop(stopped);
    assert_eq!(leadership(&mut cluster).1, epoch + 1);
}

#[test]
fn timeouts_grow_with_the_pauses_of_a_leader() {
    let mut cluster = secured_cluster(2, Duration::ZERO, "");
    let before = leadership(&mut cluster);

    // Each pause is shorter than the timeout that the one before it has taught.
    for pause in [300, 700, 1500] {
        cluster.pause(before.0);
        cluster.run_for(pause * MS);
        cluster.resume(before.0);
        cluster.run_for(1000 * MS);
    }

    assert_eq!(leadership(&mut cluster), before);
}

#[test]
fn controllers_with_slow_disks_keep_their_leader() {
    let mut cluster = secured_cluster(3, Duration::ZERO, "");
    CONTROLLERS.into_iter().for_each(|id| {
        cluster.set_pace(
            id,
            Pace {
                sync: 400 * MS,
                ..Pace::default()
            },
        )
    });

    assert_stable(&mut cluster, "with syncs of 400 ms");
}

#[test]
fn another_controller_decides_within_a_second_unless_it_is_far_away() {
    for (seed, round_trip, limit) in [(4, 0, 1000), (5, 2, 1000), (6, 150, 6000)] {
        let mut cluster = secured_cluster(seed, round_trip * MS, "");
        let (dead, _) = leadership(&mut cluster);
        cluster.kill(dead);

        let time = decide(&mut cluster, BROKER, "after".to_owned());
        assert!(
            time < limit * MS,
            "{round_trip} ms apart: decided after {time:?}"
        );
    }
}

/// The leader of a partition asks the controller to shrink the ISR, and that controller hangs. Heartbeats find the next
/// one without a timeout, because they are rare here.
#[test]
fn waiting_requests_follow_a_new_active_controller() {
    for (round_trip, lag_ms, limit) in [(0, 200, 3000), (80, 1200, 8000)] {
        let time = shrink_without_the_active_controller(round_trip * MS, lag_ms);
        assert!(
            time < limit * MS,
            "{round_trip} ms apart: acknowledged after {time:?}"
        );
    }
}

fn shrink_without_the_active_controller(round_trip: Duration, lag_ms: u32) -> Duration {
    let settings = format!(
        "replica.lag.time.max.ms={lag_ms}\nreplica.fetch.wait.max.ms=50\nbroker.heartbeat.interval.ms=10000\n\
         broker.session.timeout.ms=40000\n"
    );
    let mut cluster = secured_cluster(7, round_trip, &settings);
    let (hanging, _) = leadership(&mut cluster);
    let observer = hanging % 3 + 1;
    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        connect(&network, observer)
            .await
            .unwrap()
            .create_replicated_topic(TOPIC, 4, 4, &[])
            .await
            .unwrap();
    });

    // Every node has a connection for requests to the active controller.
    for node in CONTROLLERS {
        decide(&mut cluster, node, format!("through-{node}"));
    }

    cluster.pause(hanging);
    let network = Arc::clone(&cluster.network);
    let started = cluster.time();

    cluster.run(async move {
        let mut client = connect(&network, observer).await.unwrap();
        let is_ours = |leader: i32| {
            CONTROLLERS
                .into_iter()
                .any(|id| id != hanging && i32::from(id) == leader)
        };

        for (partition, (leader, _)) in leaders(&client.metadata().await.unwrap()) {
            if is_ours(leader) {
                // Acknowledged once the hanging follower has left the ISR.
                let mut client = connect(&network, u8::try_from(leader).unwrap())
                    .await
                    .unwrap();
                client
                    .produce(TOPIC, partition, &["value".to_owned()])
                    .await
                    .unwrap()
                    .unwrap();
            }
        }
    });

    cluster.time() - started
}

/// The leader still reaches one follower, whose vote the other two need.
#[test]
fn leader_without_a_majority_lets_the_others_elect() {
    let mut cluster = Cluster::with_controllers(8, 5, 5, "");
    cluster.start(&[1, 2, 3, 4, 5]);

    let (leader, _) = leadership(&mut cluster);
    let others: Vec<u8> = (1..=5).filter(|id| *id != leader).collect();
    cluster.kill(others[0]);

    for other in &others[2..] {
        cluster.cut(leader, *other);
        cluster.cut(*other, leader);
    }

    let time = decide(&mut cluster, others[3], "after".to_owned());
    assert!(time < 2500 * MS, "decided after {time:?}");
}

#[test]
fn distant_controllers_join_the_quorum() {
    let mut cluster = Cluster::with_one_founder(9, true);
    cluster.set_round_trip(150 * MS);
    cluster.start(&CONTROLLERS);
    let voters = CONTROLLERS.map(|id| (i32::from(id), id));
    crate::controllers::wait_for_members(&mut cluster, 1, &voters, &[]);
}
