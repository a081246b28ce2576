//! Mistakes and accidents: each is refused with its reason, or healed without the loss of an acknowledged record.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use dohle_protocol::messages::elect_leaders_request::TopicPartitions;
use dohle_protocol::messages::{ElectLeadersRequest, ElectLeadersResponse};
use dohle_protocol::{ApiKey, ErrorCode};
use dohle_seams::Disk;
use tokio::time::{sleep, timeout};

use crate::replication::{
    PARTITIONS, TOPIC, ask_for_leaders, cluster_heals, create_topic, produce, read_all,
};
use crate::slow_disks::Pace;
use crate::world::{Cluster, connect};

const NODES: [u8; 3] = [1, 2, 3];
/// Shortens the attempts of brokers that cannot register.
const IMPATIENT: &str = "initial.broker.registration.timeout.ms=5000\n";

/// Starts a cluster with a topic, and appends `count` records to each partition.
fn cluster_with_records(seed: u64, count: usize) -> Cluster {
    let mut cluster = Cluster::new(seed, 3);
    cluster.start(&NODES);
    let network = Arc::clone(&cluster.network);
    cluster.run(async move { create_topic(&network).await });
    append(&mut cluster, &NODES, count);
    cluster
}

/// Appends `count` records to each partition.
fn append(cluster: &mut Cluster, nodes: &'static [u8], count: usize) {
    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        for number in 0..count {
            for partition in 0..PARTITIONS {
                produce(&network, nodes, partition, &format!("{number}")).await;
            }
        }
    });
}

/// The number of records in each partition.
fn counts(cluster: &mut Cluster) -> Vec<usize> {
    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        let mut counts = Vec::new();
        for partition in 0..PARTITIONS {
            counts.push(read_all(&network, &NODES, partition).await.len());
        }
        counts
    })
}

#[test]
fn nodes_that_were_killed_at_once_start_in_any_order() {
    for (seed, order) in [(20, [1, 2, 3]), (21, [3, 2, 1]), (22, [2, 1, 3])] {
        let mut cluster = cluster_with_records(seed, 10);
        NODES.iter().for_each(|node| cluster.kill(*node));

        for node in order {
            cluster.begin(node);
            cluster.run_for(Duration::from_millis(700));
        }

        cluster_heals(&mut cluster);
        assert_eq!(
            counts(&mut cluster),
            [10, 10, 10],
            "started in the order {order:?}"
        );
    }
}

#[test]
fn broker_that_is_restarted_at_once_does_not_wait_for_its_old_session() {
    let mut cluster = cluster_with_records(28, 10);
    cluster.kill(2);
    cluster.begin(2);

    let waited = cluster.wait_until("the broker starts", |cluster| cluster.is_running(2));
    assert!(waited < Duration::from_secs(1), "{waited:?}");

    cluster_heals(&mut cluster);
    assert_eq!(counts(&mut cluster), [10, 10, 10]);
}

#[test]
fn failed_disk_of_one_broker_does_not_stop_the_others() {
    let mut cluster = cluster_with_records(23, 10);
    let disk = Arc::clone(cluster.disk(3));
    cluster.may_fail(3, true);
    disk.fail_after(Some(0));

    // The process ends with the failure.
    cluster.wait_until("the broker gives up", |cluster| {
        cluster.failure(3).is_some()
    });

    let reason = cluster.failure(3).unwrap();
    assert!(reason.contains("log directories have failed"), "{reason}");

    cluster.kill(3);
    append(&mut cluster, &[1, 2], 10);
    disk.fail_after(None);
    cluster.may_fail(3, false);
    cluster.begin(3);
    cluster_heals(&mut cluster);
    assert_eq!(counts(&mut cluster), [20, 20, 20]);
}

/// Returns a cluster in which the second log directory of broker 2 has just failed, and `log.dir.failure.timeout.ms` is
/// 3 s.
fn cluster_with_a_failed_log_directory(reaches_controller: bool) -> Cluster {
    const LED_BY_EACH: i32 = 2;

    let mut cluster = Cluster::with_settings(31, 2, "log.dir.failure.timeout.ms=3000\n");
    cluster.add_log_directory(2, "/other");
    cluster.start(&[1, 2]);

    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        let mut client = connect(&network, 2).await.unwrap();
        client
            .create_replicated_topic(TOPIC, 2 * LED_BY_EACH, 1, &[])
            .await
            .unwrap();

        for partition in 0..2 * LED_BY_EACH {
            produce(&network, &[2], partition, "value").await;
        }
    });

    cluster.may_fail(2, true);

    if !reaches_controller {
        cluster.cut_controllers(2);
    }

    let network = Arc::clone(&cluster.network);
    let disk = Arc::clone(cluster.disk(2));
    cluster.run(async move {
        let is_there = |partition: &i32| {
            disk.facts(Path::new(&format!("/other/{TOPIC}-{partition}")))
                .unwrap()
                .is_some()
        };
        let partition = (0..2 * LED_BY_EACH).find(is_there).unwrap();
        let mut client = connect(&network, 2).await.unwrap();

        // Both directories are on this disk, and only one is written to meanwhile.
        disk.fail_after(Some(0));

        let produced = client
            .produce(TOPIC, partition, &["lost".to_owned()])
            .await
            .unwrap();
        disk.fail_after(None);
        assert_eq!(produced, Err(ErrorCode::KafkaStorageError.code()));
    });

    cluster
}

#[test]
fn broker_stops_only_if_it_cannot_report_a_failed_log_directory() {
    let mut cluster = cluster_with_a_failed_log_directory(true);
    cluster.run_for(Duration::from_millis(500));

    // A failure that has been acknowledged once needs no further heartbeat.
    cluster.cut_controllers(2);
    cluster.run_for(Duration::from_secs(4));
    assert_eq!(cluster.failure(2), None);

    let mut cluster = cluster_with_a_failed_log_directory(false);
    let waited = cluster.wait_until("the broker gives up", |cluster| {
        cluster.failure(2).is_some()
    });
    assert!(
        waited.abs_diff(Duration::from_secs(3)) < Duration::from_millis(100),
        "{waited:?}"
    );

    let reason = cluster.failure(2).unwrap();
    assert!(reason.contains("log.dir.failure.timeout.ms"), "{reason}");
}

#[test]
fn broker_with_a_stalled_disk_answers_until_it_gives_up_and_others_lead() {
    let mut cluster = cluster_with_records(29, 10);
    cluster.may_fail(3, true);

    cluster.set_pace(
        3,
        Pace {
            is_stalled: true,
            ..Pace::default()
        },
    );

    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        // The broker leads one of them, and follows the others.
        for (partition, (leader, _)) in ask_for_leaders(&network, &NODES).await {
            let mut producer = connect(&network, u8::try_from(leader).unwrap())
                .await
                .unwrap();
            let answer = timeout(
                Duration::from_millis(500),
                producer.produce(TOPIC, partition, &["a".into()]),
            )
            .await;
            assert!(answer.is_err(), "an in-sync replica lacks the record");

            connect(&network, 3)
                .await
                .unwrap()
                .api_versions()
                .await
                .unwrap();
        }
    });

    cluster.wait_until("the broker gives up", |cluster| {
        cluster.failure(3).is_some()
    });

    let reason = cluster.failure(3).unwrap();
    assert!(reason.contains("log directories have failed"), "{reason}");

    cluster.kill(3);
    append(&mut cluster, &[1, 2], 10);
    cluster.set_pace(3, Pace::default());
    cluster.may_fail(3, false);
    cluster.begin(3);
    cluster_heals(&mut cluster);

    let mut counts = counts(&mut cluster);
    counts.sort_unstable();
    assert_eq!(
        counts,
        [20, 21, 21],
        "only the record for the stalled leader is in no log"
    );
}

#[test]
fn disk_may_stall_for_longer_than_a_session_until_its_own_limit() {
    let settings = "broker.session.timeout.ms=2000\nbroker.heartbeat.interval.ms=400\nlog.dir.stall.timeout.ms=6000\n";
    let mut cluster = Cluster::with_settings(32, 3, settings);
    cluster.start(&NODES);

    let network = Arc::clone(&cluster.network);
    cluster.run(async move { create_topic(&network).await });
    append(&mut cluster, &NODES, 1);
    cluster.may_fail(3, true);

    cluster.set_pace(
        3,
        Pace {
            is_stalled: true,
            ..Pace::default()
        },
    );

    let network = Arc::clone(&cluster.network);
    // The records wait for the log directory, and the fencing of a broker for the metadata log.
    cluster.spawn(async move {
        produce(&network, &NODES, 0, "a").await;
    });
    cluster.kill(1);
    cluster.begin(1);

    let lasted = cluster.wait_until("the broker gives up", |cluster| {
        cluster.failure(3).is_some()
    });
    assert!((6..10).contains(&lasted.as_secs()), "{lasted:?}");

    cluster.kill(3);
    cluster.set_pace(3, Pace::default());
}

#[test]
fn node_stops_while_its_only_disk_is_stalled() {
    let mut cluster = Cluster::new(30, 1);
    cluster.start(&[1]);

    cluster.set_pace(
        1,
        Pace {
            is_stalled: true,
            ..Pace::default()
        },
    );

    cluster.stop(1);
    cluster.set_pace(1, Pace::default());
    cluster.start(&[1]);
    assert_eq!(cluster.failure(1), None);
}

#[test]
fn full_disk_of_one_broker_does_not_stop_the_others() {
    // The free space in percent.
    for (seed, free) in [(23, 2), (24, 0)] {
        let mut cluster = Cluster::with_settings(seed, 3, "replica.lag.time.max.ms=1000\n");
        cluster.start(&NODES);

        let network = Arc::clone(&cluster.network);
        cluster.run(async move { create_topic(&network).await });
        append(&mut cluster, &NODES, 10);

        let disk = Arc::clone(cluster.disk(3));
        disk.set_capacity_bytes(Some(disk.used_bytes() * 100 / (100 - free)));
        cluster.run_for(Duration::from_secs(2));
        append(&mut cluster, &[1, 2], 10);

        let network = Arc::clone(&cluster.network);
        let leaders = cluster.run(async move { ask_for_leaders(&network, &NODES).await });
        assert!(
            leaders
                .values()
                .all(|(leader, in_sync)| *leader != 3 && *in_sync == 2),
            "{free} % free: {leaders:?}"
        );
        assert!(cluster.failure(3).is_none());

        disk.set_capacity_bytes(None);
        cluster_heals(&mut cluster);
        assert_eq!(counts(&mut cluster), [20, 20, 20]);

        append(&mut cluster, &NODES, 1);
    }
}

#[test]
fn broker_with_an_empty_disk_copies_everything_before_it_leads() {
    const ALONE: &str = "alone";

    let mut cluster = cluster_with_records(24, 10);
    let network = Arc::clone(&cluster.network);

    // One partition on each broker, without another copy.
    let lost = cluster.run(async move {
        let mut client = connect(&network, 1).await.unwrap();
        client.create_topic(ALONE, 3, &[]).await.unwrap();

        let metadata = client.metadata().await.unwrap();
        let topic = metadata
            .topics
            .iter()
            .find(|topic| topic.name.as_deref() == Some(ALONE))
            .unwrap();

        topic
            .partitions
            .iter()
            .find(|partition| partition.leader_id == 3)
            .unwrap()
            .partition_index
    });

    cluster.kill(3);
    cluster.replace_disk(3);

    // Its new directories could be those of another process, so it waits for the session of the old one.
    cluster.start(&[3]);
    cluster_heals(&mut cluster);
    assert_eq!(counts(&mut cluster), [10, 10, 10]);

    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        let mut client = connect(&network, 1).await.unwrap();
        let metadata = client.metadata().await.unwrap();
        let topic = metadata
            .topics
            .iter()
            .find(|topic| topic.name.as_deref() == Some(ALONE))
            .unwrap();
        let leader = |index| {
            topic
                .partitions
                .iter()
                .find(|it| it.partition_index == index)
                .unwrap()
                .leader_id
        };

        assert_eq!(
            leader(lost),
            -1,
            "an empty log must not pass for the lost one"
        );
        assert!(
            (0..3)
                .filter(|index| *index != lost)
                .all(|index| leader(index) > 0)
        );

        let partitions = vec![TopicPartitions {
            topic: ALONE.to_owned(),
            partitions: vec![lost],
        }];
        let elect = ElectLeadersRequest {
            election_type: 1,
            topic_partitions: Some(partitions),
            timeout_ms: 10_000,
        };
        let elected: ElectLeadersResponse =
            client.call(ApiKey::ElectLeaders, 2, &elect).await.unwrap();
        assert_eq!(
            elected.replica_election_results[0].partition_result[0].error_code, 0,
            "{elected:?}"
        );

        let mut client = connect(&network, 3).await.unwrap();
        while client
            .produce(ALONE, lost, &["new".to_owned()])
            .await
            .unwrap()
            != Ok(0)
        {
            sleep(Duration::from_millis(20)).await;
        }
    });
}

#[test]
fn second_broker_with_the_same_id_is_refused() {
    let mut cluster = cluster_with_records(25, 5);
    cluster.add_misfit(4, 2, None, IMPATIENT);
    cluster.begin(4);
    cluster.wait_until("the second broker gives up", |cluster| {
        cluster.failure(4).is_some()
    });

    let reason = cluster.failure(4).unwrap();
    assert!(
        reason.contains("another running broker has the same node.id"),
        "{reason}"
    );

    append(&mut cluster, &NODES, 5);
    assert_eq!(counts(&mut cluster), [10, 10, 10]);
}

#[test]
fn broker_of_another_cluster_is_refused() {
    let mut cluster = cluster_with_records(26, 5);
    cluster.add_misfit(4, 4, Some("another-cluster-000001"), IMPATIENT);
    cluster.begin(4);
    cluster.wait_until("the broker gives up", |cluster| {
        cluster.failure(4).is_some()
    });

    let reason = cluster.failure(4).unwrap();
    assert!(reason.contains("formatted for another cluster"), "{reason}");

    let network = Arc::clone(&cluster.network);
    let brokers = cluster.run(async move {
        connect(&network, 1)
            .await
            .unwrap()
            .metadata()
            .await
            .unwrap()
            .brokers
            .len()
    });

    assert_eq!(brokers, 3);
}

#[test]
fn clocks_that_jump_do_not_disturb_the_cluster() {
    const HOUR_MS: i64 = 3_600_000;

    let mut cluster = cluster_with_records(27, 5);
    let network = Arc::clone(&cluster.network);
    let before = cluster.run(async move { ask_for_leaders(&network, &[1]).await });
    for (node, error_ms) in [
        (1, HOUR_MS),
        (2, -HOUR_MS),
        (1, -HOUR_MS),
        (3, 24 * HOUR_MS),
        (3, 0),
    ] {
        cluster.set_clock_error(node, error_ms);
        append(&mut cluster, &NODES, 2);
        cluster.run_for(Duration::from_secs(3));

        let network = Arc::clone(&cluster.network);
        assert_eq!(
            cluster.run(async move { ask_for_leaders(&network, &[1]).await }),
            before,
            "node {node}"
        );
    }

    assert_eq!(counts(&mut cluster), [15, 15, 15]);
}
