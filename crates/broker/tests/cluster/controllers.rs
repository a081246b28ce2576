//! A quorum of three controllers survives the loss of one.

use std::sync::Arc;
use std::time::Duration;

use dohle_model::Uuid;
use dohle_network::simulated::SimulatedNetwork;
use dohle_protocol::ApiKey;
use dohle_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use dohle_protocol::messages::update_features_request::FeatureUpdateKey;
use dohle_protocol::messages::{
    DescribeClusterRequest, DescribeClusterResponse, DescribeQuorumRequest, DescribeQuorumResponse,
    UpdateFeaturesRequest, UpdateFeaturesResponse,
};

use crate::replication::{
    PARTITIONS, ask_for_leaders, cluster_heals, create_topic, produce, read_all,
};
use crate::world::{Cluster, connect, connect_to_port};

const NODES: &[u8] = &[1, 2, 3];

#[test]
fn cluster_goes_on_without_any_one_controller() {
    let mut cluster = Cluster::with_controllers(1, 3, 3, "");
    cluster.start(NODES);

    let network = Arc::clone(&cluster.network);
    cluster.run(async move { create_topic(&network).await });

    for dead in NODES {
        cluster.kill(*dead);

        let living: &'static [u8] = match dead {
            1 => &[2, 3],
            2 => &[1, 3],
            _ => &[1, 2],
        };

        let network = Arc::clone(&cluster.network);
        let replaced = cluster.run(async move {
            let started = tokio::time::Instant::now();

            for number in 0..10 {
                produce(
                    &network,
                    living,
                    number % PARTITIONS,
                    &format!("without {dead}: {number}"),
                )
                .await;
            }

            started.elapsed()
        });

        assert!(
            replaced < Duration::from_secs(2),
            "service without node {dead} only after {replaced:?}"
        );

        cluster.start(&[*dead]);
        cluster_heals(&mut cluster);
    }

    let network = Arc::clone(&cluster.network);
    let found = cluster.run(async move {
        assert_eq!(ask_for_leaders(&network, NODES).await.len(), 3);

        let mut found = 0;
        for partition in 0..PARTITIONS {
            found += read_all(&network, NODES, partition).await.len();
        }

        found
    });

    assert_eq!(found, 30);
}

#[test]
fn broker_alone_follows_whichever_controller_is_active() {
    let mut cluster = Cluster::with_controllers(2, 4, 3, "");
    cluster.start(&[1, 2, 3, 4]);

    for stopped in NODES {
        cluster.stop(*stopped);

        let network = Arc::clone(&cluster.network);
        let answered = cluster.run(async move {
            let started = tokio::time::Instant::now();
            let mut client = connect(&network, 4).await.unwrap();
            client
                .create_replicated_topic(&format!("without-{stopped}"), 1, 3, &[])
                .await
                .unwrap();

            // Its own image has the topic once the change is answered.
            let metadata = client.metadata().await.unwrap();
            assert_eq!(metadata.topics.len(), usize::from(*stopped));

            started.elapsed()
        });

        assert!(
            answered < Duration::from_millis(500),
            "without node {stopped}: answered after {answered:?}"
        );

        cluster.start(&[*stopped]);
    }
}

/// The voters by `node.id` and directory, and the observers, as the active controller describes them. Empty while there
/// is none.
pub(crate) async fn members(
    network: &Arc<SimulatedNetwork>,
    node: u8,
) -> (Vec<(i32, Uuid)>, Vec<i32>) {
    let mut client = connect(network, node).await.unwrap();
    let partition = PartitionData { partition_index: 0 };
    let topic = TopicData {
        topic_name: "__cluster_metadata".to_owned(),
        partitions: vec![partition],
    };
    let request = DescribeQuorumRequest {
        topics: vec![topic],
    };
    let response: DescribeQuorumResponse = client
        .call(ApiKey::DescribeQuorum, 2, &request)
        .await
        .unwrap();

    let Some(partition) = response
        .topics
        .first()
        .and_then(|topic| topic.partitions.first())
    else {
        return (Vec::new(), Vec::new());
    };

    let voters = partition
        .current_voters
        .iter()
        .map(|voter| (voter.replica_id, voter.replica_directory_id));
    let mut voters: Vec<_> = voters.collect();
    voters.sort_unstable();

    let mut observers: Vec<i32> = partition
        .observers
        .iter()
        .map(|observer| observer.replica_id)
        .collect();
    observers.sort_unstable();

    (voters, observers)
}

/// Waits until the members are as expected. `node` is asked.
pub(crate) fn wait_for_members(
    cluster: &mut Cluster,
    node: u8,
    voters: &[(i32, u8)],
    observers: &[i32],
) {
    let voters: Vec<_> = voters
        .iter()
        .map(|(id, directory)| (*id, Uuid([*directory; 16])))
        .collect();
    let expected = (voters, observers.to_vec());
    let started = cluster.time();
    loop {
        let network = Arc::clone(&cluster.network);
        let found = cluster.run(async move { members(&network, node).await });
        if found == expected {
            return;
        }

        assert!(
            cluster.time() - started < Duration::from_secs(15),
            "the members are {found:?}, not {expected:?}"
        );

        cluster.run_for(Duration::from_millis(50));
    }
}

#[test]
fn controllers_join_by_themselves_also_with_a_new_disk() {
    let mut cluster = Cluster::with_one_founder(3, true);
    cluster.start(NODES);
    wait_for_members(&mut cluster, 2, &[(1, 1), (2, 2), (3, 3)], &[]);
    cluster.kill(3);
    cluster.replace_disk(3);
    cluster.start(&[3]);
    wait_for_members(&mut cluster, 1, &[(1, 1), (2, 2), (3, 103)], &[]);

    // Each of the three can be missing.
    cluster.kill(1);
    wait_for_members(&mut cluster, 3, &[(1, 1), (2, 2), (3, 103)], &[]);
}

#[test]
fn broker_that_becomes_a_voter_is_no_longer_an_observer() {
    let mut cluster = Cluster::with_one_founder(3, true);
    cluster.reconfigure(
        2,
        "\nprocess.roles=broker\nlisteners=PLAINTEXT://10.0.0.2:9092\ncontroller.quorum.auto.join.enable=false\n",
    );

    cluster.start(&[1, 2]);
    wait_for_members(&mut cluster, 1, &[(1, 1)], &[2]);
    cluster.stop(2);
    cluster.reconfigure(
        2,
        "\nprocess.roles=broker,controller\nlisteners=PLAINTEXT://10.0.0.2:9092,CONTROLLER://10.0.0.2:9093\n\
         controller.quorum.auto.join.enable=true\n",
    );
    cluster.start(&[2]);
    wait_for_members(&mut cluster, 1, &[(1, 1), (2, 2)], &[]);
}

#[test]
fn controller_without_a_vote_can_be_restarted() {
    let mut cluster = Cluster::with_one_founder(4, false);
    cluster.start(NODES);

    for _ in 0..2 {
        wait_for_members(&mut cluster, 1, &[(1, 1)], &[2, 3]);
        cluster.stop(2);
        cluster.start(&[2]);
    }
}

#[test]
fn every_controller_lists_those_without_a_vote() {
    let mut cluster = Cluster::with_one_founder(4, false);
    cluster.start(NODES);
    wait_for_members(&mut cluster, 1, &[(1, 1)], &[2, 3]);
    cluster.run_for(Duration::from_secs(2));

    for node in NODES {
        let network = Arc::clone(&cluster.network);
        let described: DescribeClusterResponse = cluster.run(async move {
            let mut client = connect_to_port(&network, *node, 9093).await.unwrap();
            let request = DescribeClusterRequest {
                endpoint_type: 2,
                ..Default::default()
            };

            client
                .call(ApiKey::DescribeCluster, 1, &request)
                .await
                .unwrap()
        });

        let listed = described
            .brokers
            .iter()
            .map(|it| format!("{}@{}:{}", it.broker_id, it.host, it.port));
        let mut listed: Vec<String> = listed.collect();
        listed.sort();

        assert_eq!(
            listed,
            ["1@10.0.0.1:9093", "2@10.0.0.2:9093", "3@10.0.0.3:9093"],
            "asked node {node}"
        );
    }
}

/// The listeners of a node whose controller has moved to another port.
fn moved(id: u8) -> String {
    format!("\nlisteners=PLAINTEXT://10.0.0.{id}:9092,CONTROLLER://10.0.0.{id}:9193\n")
}

/// Creates a topic, which needs a majority of the controllers.
fn decide(cluster: &mut Cluster, node: u8, topic: String) {
    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        let mut client = connect(&network, node).await.unwrap();
        client
            .create_replicated_topic(&topic, 1, 2, &[])
            .await
            .unwrap();
    });
}

#[test]
fn controllers_move_to_other_ports_one_by_one() {
    let mut cluster = Cluster::with_one_founder(5, true);
    cluster.start(NODES);

    let voters = &[(1, 1), (2, 2), (3, 3)];
    wait_for_members(&mut cluster, 1, voters, &[]);

    for id in NODES {
        cluster.stop(*id);
        cluster.reconfigure(*id, &moved(*id));
        cluster.start(&[*id]);

        // The controller that has moved is needed for a majority.
        let stopped = id % 3 + 1;
        cluster.stop(stopped);
        decide(&mut cluster, *id, format!("after-{id}"));
        cluster.start(&[stopped]);
    }

    wait_for_members(&mut cluster, 1, voters, &[]);
}

/// The level of `kraft.version` that a broker tells its clients.
fn kraft_version(cluster: &mut Cluster, node: u8) -> i16 {
    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        let features = connect(&network, node)
            .await
            .unwrap()
            .api_versions()
            .await
            .unwrap()
            .finalized_features;

        features
            .iter()
            .find(|feature| feature.name == "kraft.version")
            .map_or(0, |feature| feature.max_version_level)
    })
}

#[test]
fn broker_tells_the_kind_of_the_quorum_whichever_way_its_file_names_the_controllers() {
    let servers = "controller.quorum.voters=\ncontroller.quorum.bootstrap.servers=10.0.1.1:9093\n";
    let voters = "controller.quorum.voters=1@10.0.1.1:9093\ncontroller.quorum.bootstrap.servers=\n";
    for (level, of_controller, of_broker) in [(0, voters, servers), (1, servers, voters)] {
        let mut cluster = Cluster::with_controllers(8, 2, 1, of_controller);
        cluster.reconfigure(2, &format!("\n{of_broker}"));
        cluster.start(&[1, 2]);
        assert_eq!(
            [1, 2].map(|node| kraft_version(&mut cluster, node)),
            [level; 2]
        );
    }
}

#[test]
fn static_quorum_becomes_dynamic_and_replaces_a_disk() {
    let mut cluster = Cluster::with_controllers(7, 4, 3, "");
    cluster.start(&[1, 2, 3, 4]);
    wait_for_members(&mut cluster, 4, &[(1, 0), (2, 0), (3, 0)], &[4]);

    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        let mut client = connect(&network, 4).await.unwrap();
        let feature = "kraft.version".to_owned();
        let update = FeatureUpdateKey {
            feature,
            max_version_level: 1,
            upgrade_type: 1,
            ..Default::default()
        };

        let request = UpdateFeaturesRequest {
            feature_updates: vec![update],
            ..Default::default()
        };
        let response: UpdateFeaturesResponse = client
            .call(ApiKey::UpdateFeatures, 2, &request)
            .await
            .unwrap();
        assert_eq!((response.error_code, response.error_message), (0, None));
    });

    assert_eq!(kraft_version(&mut cluster, 4), 1);

    let dynamic = "controller.quorum.voters=\ncontroller.quorum.bootstrap.servers=10.0.0.1:9193,10.0.0.2:9193,10.0.0.3:9093\n\
                   controller.quorum.auto.join.enable=true\n";

    // The addresses in the log count, although the others still list the former ones.
    for id in [1, 2] {
        cluster.stop(id);
        cluster.reconfigure(id, &(moved(id) + dynamic));
        cluster.start(&[id]);
    }

    cluster.stop(4);
    cluster.reconfigure(
        4,
        &format!("\n{dynamic}controller.quorum.auto.join.enable=false\n"),
    );

    cluster.start(&[4]);
    cluster.kill(3);
    decide(&mut cluster, 1, "without-the-third".to_owned());
    wait_for_members(&mut cluster, 1, &[(1, 1), (2, 2), (3, 3)], &[4]);
    cluster.reconfigure(3, &format!("\n{dynamic}"));
    cluster.replace_disk(3);
    cluster.start(&[3]);
    wait_for_members(&mut cluster, 1, &[(1, 1), (2, 2), (3, 103)], &[4]);
}

/// Where `controller.quorum.voters` lists the voters, it is also the place to change their addresses.
#[test]
fn static_voters_move_all_at_once() {
    let mut cluster = Cluster::with_controllers(6, 3, 3, "");
    cluster.start(NODES);

    for id in NODES {
        cluster.kill(*id);
    }

    for id in NODES {
        let voters = "controller.quorum.voters=1@10.0.0.1:9193,2@10.0.0.2:9193,3@10.0.0.3:9193\n";
        cluster.reconfigure(*id, &(moved(*id) + voters));
    }

    cluster.start(NODES);
    decide(&mut cluster, 1, "after".to_owned());
}
