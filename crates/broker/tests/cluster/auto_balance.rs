//! The controller balances by itself, while nodes fail and a producer writes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dohle_protocol::ApiKey;
use dohle_protocol::messages::describe_configs_request::DescribeConfigsResource;
use dohle_protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse};
use dohle_seams::RandomnessExt;
use dohle_seams::simulated::SeededRandomness;

use crate::client::Client;
use crate::logs::capture;
use crate::moves::assign;
use crate::replication::{TOPIC, produce};
use crate::safe_stops::Load;
use crate::world::{Cluster, connect};

const NODES: &[u8] = &[1, 2, 3, 4];
const PARTITIONS: i32 = 8;
const SETTINGS: &str = "auto.balance.enable=true\nauto.balance.delay.ms=1000\nauto.balance.broker.absence.ms=5000\n\
                        auto.balance.max.concurrent.moves=2\nauto.balance.throttle.bytes.per.second=40000\n\
                        replication.quota.window.num=2\nbroker.heartbeat.interval.ms=300\n";

/// Longer than any wait of the balancer in a scenario.
const REST: Duration = Duration::from_secs(5);
/// The time for dozens of moves, one after the other.
const BALANCING_MAX: Duration = Duration::from_secs(120);

/// The replicas of all partitions, and the throttles that a broker has or knows of.
async fn assignment_and_throttles(client: &mut Client, node: u8) -> (Vec<Vec<i32>>, Vec<String>) {
    let topics = client.metadata().await.unwrap().topics;
    let resource = |resource_type, resource_name| DescribeConfigsResource {
        resource_type,
        resource_name,
        configuration_keys: None,
    };
    let of_topics = topics
        .iter()
        .filter_map(|topic| Some(resource(2, topic.name.clone()?)));
    let request = DescribeConfigsRequest {
        resources: of_topics.chain([resource(4, node.to_string())]).collect(),
        ..DescribeConfigsRequest::default()
    };

    let response: DescribeConfigsResponse = client
        .call(ApiKey::DescribeConfigs, 4, &request)
        .await
        .unwrap();
    let settings = response
        .results
        .into_iter()
        .flat_map(|result| result.configs);

    // These sources are the dynamic settings of a topic and of a broker.
    let throttles =
        settings.filter(|it| it.name.contains(".throttled.") && [1, 2].contains(&it.config_source));
    let partitions = topics.into_iter().flat_map(|topic| topic.partitions);
    (
        partitions
            .map(|partition| partition.replica_nodes)
            .collect(),
        throttles.map(|it| it.name).collect(),
    )
}

/// Checks that the balancer of a healthy cluster comes to rest, and removes its throttles.
pub(crate) fn wait_for_rest(cluster: &mut Cluster, nodes: u8) {
    let end = cluster.time() + BALANCING_MAX;
    let mut last = Vec::new();
    let mut since = cluster.time();
    for node in (1..=nodes).cycle() {
        let network = Arc::clone(&cluster.network);
        let (assignment, throttles) = cluster.run(async move {
            assignment_and_throttles(&mut connect(&network, node).await.unwrap(), node).await
        });
        if assignment != last || !throttles.is_empty() {
            last = assignment;
            since = cluster.time();
        } else if cluster.time() >= since + REST {
            return;
        }

        assert!(
            cluster.time() < end,
            "automatic balancing does not end: {throttles:?} at node {node}, and {last:?}"
        );

        cluster.run_for(Duration::from_secs(1));
    }
}

/// The number of replicas on each broker, and of the partitions that are being moved or lack a replica.
fn placement(cluster: &mut Cluster, node: u8) -> (Vec<(i32, usize)>, usize) {
    let network = Arc::clone(&cluster.network);
    let metadata = cluster.run(async move {
        connect(&network, node)
            .await
            .unwrap()
            .metadata()
            .await
            .unwrap()
    });

    let mut counts = BTreeMap::new();
    let mut unsettled = 0;
    for partition in metadata.topics.iter().flat_map(|topic| &topic.partitions) {
        partition
            .replica_nodes
            .iter()
            .for_each(|id| *counts.entry(*id).or_default() += 1);
        unsettled +=
            usize::from(partition.replica_nodes.len() != 3 || partition.isr_nodes.len() != 3);
    }

    (counts.into_iter().collect(), unsettled)
}

fn wait_for_placement(
    cluster: &mut Cluster,
    node: u8,
    holds: impl Fn(&[(i32, usize)], usize) -> bool,
) {
    let end = cluster.time() + Duration::from_secs(60);
    loop {
        let (counts, unsettled) = placement(cluster, node);
        if holds(&counts, unsettled) {
            return;
        }

        assert!(
            cluster.time() < end,
            "replicas {counts:?}, with {unsettled} unsettled partitions"
        );

        cluster.run_for(Duration::from_millis(100));
    }
}

fn three_of_four_nodes(seed: u64, settings: &str) -> Cluster {
    let mut cluster = Cluster::with_controllers(seed, 4, 3, settings);
    cluster.start(&[1, 2, 3]);

    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        connect(&network, 1)
            .await
            .unwrap()
            .create_replicated_topic(TOPIC, PARTITIONS, 3, &[])
            .await
            .unwrap();

        for number in 0..3 * PARTITIONS {
            produce(&network, NODES, number % PARTITIONS, &"x".repeat(10_000)).await;
        }
    });

    cluster
}

fn fill_and_drain(seed: u64) {
    let randomness = SeededRandomness::new(seed);
    let mut cluster = three_of_four_nodes(seed, SETTINGS);
    let load = Load::start(&cluster, NODES, PARTITIONS);
    cluster.start(&[4]);
    wait_for_placement(&mut cluster, 4, |counts, _| counts.len() == 4);

    // One of them is the active controller.
    for id in [1, 2, 3] {
        cluster.run_for(Duration::from_millis(randomness.below(1500)));
        cluster.kill(id);
        cluster.run_for(Duration::from_millis(700));
        cluster.start(&[id]);
    }

    wait_for_placement(&mut cluster, 4, |counts, unsettled| {
        unsettled == 0 && counts == [(1, 6), (2, 6), (3, 6), (4, 6)]
    });

    cluster.kill(2);
    wait_for_placement(&mut cluster, 4, |counts, unsettled| {
        unsettled == 0 && counts == [(1, 8), (3, 8), (4, 8)]
    });

    // Leaders change once more after the last move.
    cluster.run_for(Duration::from_secs(1));
    load.finish(&mut cluster, NODES);
}

/// `BALANCE_SEEDS` sets the number of runs.
#[test]
fn auto_balance_fills_a_new_broker_and_drains_a_dead_one_while_nodes_fail() {
    for seed in 1..=std::env::var("BALANCE_SEEDS").map_or(1, |seeds| seeds.parse().unwrap()) {
        fill_and_drain(seed);
    }
}

#[test]
fn repair_ends_although_its_throttle_is_too_low_and_names_the_partitions_that_it_piles_into_one_rack()
 {
    let settings = format!(
        "{}auto.balance.move.timeout.ms=20000\n",
        SETTINGS.replace("=40000", "=1")
    );
    let log = capture(|| {
        let mut cluster = Cluster::with_controllers(1, 5, 3, &settings);
        for (id, rack) in (1..).zip(["a", "a", "a", "b", "b"]) {
            cluster.reconfigure(
                id,
                &format!("broker.rack={rack}\nreplica.fetch.max.bytes=10000\n"),
            );
        }

        cluster.start(&[1, 2, 3, 4, 5]);

        let network = Arc::clone(&cluster.network);
        cluster.run(async move {
            connect(&network, 1)
                .await
                .unwrap()
                .create_replicated_topic(TOPIC, 1, 4, &[])
                .await
                .unwrap();

            for _ in 0..100 {
                produce(&network, NODES, 0, &"x".repeat(10_000)).await;
            }
        });

        cluster.kill(5);
        wait_for_placement(&mut cluster, 1, |counts, _| {
            counts == [(1, 1), (2, 1), (3, 1), (4, 1)]
        });
    });

    for warning in [
        "and go on without a throttle",
        "puts more replicas of these partitions into one rack",
    ] {
        assert!(
            log.lines()
                .any(|line| line.contains(warning) && line.contains(&format!("{TOPIC}-0"))),
            "{warning}"
        );
    }
}

/// Sets a default of all brokers. Returns the message of an error.
fn set_default(cluster: &mut Cluster, name: &'static str, value: &'static str) -> Option<String> {
    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        connect(&network, 1)
            .await
            .unwrap()
            .set_config(4, "", name, value)
            .await
            .unwrap()
    })
}

#[test]
fn balancing_is_turned_on_and_off_while_the_cluster_runs() {
    const ENABLE: &str = "auto.balance.enable";

    let mut cluster = three_of_four_nodes(1, &SETTINGS.replace("enable=true", "enable=false"));
    cluster.start(&[4]);

    let refusal = set_default(&mut cluster, ENABLE, "true").unwrap();
    assert!(refusal.contains("--feature dohle.version=1"), "{refusal}");

    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        connect(&network, 1)
            .await
            .unwrap()
            .raise_dohle_version()
            .await
            .unwrap()
            .unwrap()
    });

    assert!(
        set_default(&mut cluster, ENABLE, "yes")
            .unwrap()
            .starts_with("Invalid value yes")
    );

    cluster.run_for(REST);
    assert_eq!(placement(&mut cluster, 4).0.len(), 3);

    assert_eq!(
        set_default(&mut cluster, "auto.balance.max.concurrent.moves", "1"),
        None
    );
    assert_eq!(set_default(&mut cluster, ENABLE, "true"), None);

    wait_for_placement(&mut cluster, 4, |counts, _| counts.len() == 4);
    assert_eq!(set_default(&mut cluster, ENABLE, "false"), None);

    wait_for_rest(&mut cluster, 4);

    let (counts, unsettled) = placement(&mut cluster, 4);
    assert!(unsettled == 0 && counts[3].1 < 6, "{counts:?}");

    assert_eq!(set_default(&mut cluster, ENABLE, "true"), None);

    wait_for_placement(&mut cluster, 4, |counts, unsettled| {
        unsettled == 0 && counts[3] == (4, 6)
    });

    // What a user moves while balancing is off stays there.
    assert_eq!(set_default(&mut cluster, ENABLE, "false"), None);

    wait_for_rest(&mut cluster, 4);

    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        let mut client = connect(&network, 1).await.unwrap();
        for partition in 0..PARTITIONS {
            assign(&mut client, TOPIC, partition, &[1, 2, 3])
                .await
                .unwrap()
                .unwrap();
        }
    });

    wait_for_rest(&mut cluster, 4);
    assert_eq!(set_default(&mut cluster, ENABLE, "true"), None);

    wait_for_rest(&mut cluster, 4);
    assert_eq!(
        placement(&mut cluster, 4),
        (vec![(1, 8), (2, 8), (3, 8)], 0)
    );
}
