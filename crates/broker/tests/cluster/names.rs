//! Names that are wrong for a while, or have several addresses, do not stop a cluster.

use std::sync::Arc;
use std::time::Duration;

use crate::logs;
use crate::name_server::{Elsewhere, NameFault};
use crate::replication::{TOPIC, produce};
use crate::runs::{HEALING_OF_NAMES_MAX, why_not_whole};
use crate::world::{Cluster, connect};

/// The last one is no controller.
const NODES: [u8; 4] = [1, 2, 3, 4];
/// Shorter than a session, so that partitions keep their leaders and followers their connections.
const SHORT: Duration = Duration::from_secs(3);
const LONG: Duration = Duration::from_secs(12);

/// Each broker leads a partition.
fn named_cluster(controllers: u8) -> Cluster {
    let mut cluster = Cluster::with_controllers(1, 4, controllers, "");
    cluster.use_names();
    cluster.start(&NODES);

    let network = Arc::clone(&cluster.network);
    cluster
        .run(async move {
            connect(&network, 4)
                .await?
                .create_replicated_topic(TOPIC, 4, 3, &[])
                .await
        })
        .unwrap();

    cluster.run_for(Duration::from_millis(500));
    cluster
}

/// Checks that all replicas soon get a new record, and all nodes a new topic.
fn check_heals(cluster: &mut Cluster, fault: NameFault) {
    let network = Arc::clone(&cluster.network);
    let began = cluster.time();
    cluster.run(async move {
        let mut client = connect(&network, 4).await.unwrap();
        // That fails while brokers are fenced.
        for attempt in 0.. {
            let topic = format!("at-{}-{attempt}", began.as_millis());
            if client
                .try_to_create_topic(&topic, 1, 3, &[])
                .await
                .unwrap()
                .0
                == 0
            {
                break;
            }
        }

        for partition in 0..4 {
            produce(&network, &NODES, partition, "value").await;
        }
    });

    loop {
        let reason = why_not_whole(cluster, 4);
        let time = cluster.time() - began;
        assert!(
            time < HEALING_OF_NAMES_MAX,
            "{fault}: not whole for {time:?}: {reason:?}"
        );

        if reason.is_none() {
            return;
        }

        cluster.run_for(Duration::from_millis(100));
    }
}

fn check_heals_after(cluster: &mut Cluster, faults: &[NameFault], time: Duration) {
    faults.iter().for_each(|fault| fault.begin(cluster));
    cluster.run_for(time);
    faults.iter().for_each(|fault| cluster.names.remove(*fault));
    check_heals(cluster, faults[0]);
}

#[test]
fn cluster_is_whole_soon_after_swapped_names() {
    let mut cluster = named_cluster(3);
    for (one, other) in [(1, 2), (2, 3), (3, 1), (3, 4)] {
        check_heals_after(&mut cluster, &[NameFault::Swapped(one, other)], SHORT);
    }
}

#[test]
fn cluster_is_whole_soon_after_stale_names() {
    for elsewhere in Elsewhere::ALL {
        for time in [SHORT, LONG] {
            check_heals_after(
                &mut named_cluster(3),
                &NODES.map(|node| NameFault::Stale(node, elsewhere)),
                time,
            );
        }
    }
}

#[test]
fn cluster_is_whole_while_only_the_last_address_of_each_name_is_right() {
    for elsewhere in Elsewhere::ALL {
        let mut cluster = named_cluster(3);
        NODES
            .iter()
            .for_each(|node| NameFault::Several(*node, elsewhere).begin(&cluster));
        check_heals(&mut cluster, NameFault::Several(1, elsewhere));
    }
}

#[test]
fn outage_of_the_name_server_is_logged_once_and_passes() {
    for fault in [NameFault::Unknown, NameFault::Unanswered] {
        let mut cluster = named_cluster(1);
        let log = logs::capture(|| check_heals_after(&mut cluster, &[fault], LONG));
        let is_about_lookup = |line: &&str| {
            ["node{id=4}", "look up the name", "controller-1"]
                .iter()
                .all(|it| line.contains(it))
        };
        let are_warnings: Vec<_> = log
            .lines()
            .filter(is_about_lookup)
            .map(|line| line.contains("WARN"))
            .collect();
        assert!(are_warnings.starts_with(&[true, false]), "{fault}: {log}");
    }
}

/// The unfenced brokers a second after the controller has lost the connection with the heartbeats of broker 4.
fn brokers_without_heartbeats(cluster: &mut Cluster) -> Vec<i32> {
    cluster.cut_controllers(4);
    cluster.reset_connections(|node| node == 1);
    cluster.run_for(Duration::from_secs(1));

    let network = Arc::clone(&cluster.network);
    let metadata = cluster
        .run(async move { connect(&network, 1).await?.metadata().await })
        .unwrap();
    let mut brokers: Vec<i32> = metadata
        .brokers
        .iter()
        .map(|broker| broker.node_id)
        .collect();
    brokers.sort_unstable();

    brokers
}

#[test]
fn only_a_refusal_at_its_own_address_fences_a_broker() {
    let mut cluster = named_cluster(1);
    cluster.names.add(NameFault::Stale(4, Elsewhere::Closed));
    cluster.kill(3);
    assert_eq!(brokers_without_heartbeats(&mut cluster), [1, 2, 4]);
}

#[test]
fn broker_is_not_fenced_when_another_one_dies_that_its_name_has_always_led_to() {
    let mut cluster = Cluster::new(1, 4);
    cluster.use_names();
    cluster.names.add(NameFault::Swapped(3, 4));
    cluster.start(&NODES);
    cluster.run_for(SHORT);
    cluster.kill(3);
    assert!(brokers_without_heartbeats(&mut cluster).contains(&4));
}

#[test]
fn request_never_goes_to_a_controller_of_another_cluster() {
    let mut cluster = Cluster::new(1, 2);
    cluster.use_names();

    let alone = "process.roles=broker,controller\ncontroller.quorum.voters=5@10.0.1.5:9093\n";
    cluster.add_misfit(
        5,
        5,
        Some("another-cluster-000001"),
        &format!("{alone}listeners=PLAINTEXT://10.0.0.5:9092,CONTROLLER://10.0.1.5:9093\n"),
    );

    cluster.start(&[1, 2, 5]);
    NameFault::Swapped(1, 5).begin(&cluster);

    let network = Arc::clone(&cluster.network);
    let names = Arc::clone(&cluster.names);
    let topics = cluster.run(async move {
        let creating = async {
            connect(&network, 2)
                .await?
                .create_replicated_topic(TOPIC, 1, 1, &[])
                .await
        };

        let repairing = async {
            tokio::time::sleep(Duration::from_millis(500)).await;
            names.remove(NameFault::Swapped(1, 5));
        };
        tokio::join!(creating, repairing).0.unwrap();

        let own = connect(&network, 2)
            .await
            .unwrap()
            .metadata()
            .await
            .unwrap();

        let other = connect(&network, 5)
            .await
            .unwrap()
            .metadata()
            .await
            .unwrap();

        [own.topics.len(), other.topics.len()]
    });

    assert_eq!(topics, [1, 0]);
}
