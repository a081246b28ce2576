//! Partitions go on with other brokers if one of them has no room for records, or has lost a partition's files.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use dohle_network::simulated::SimulatedNetwork;
use dohle_seams::Disk;
use tokio::time::{Instant, timeout};

use crate::replication::{PARTITIONS, ask_for_leaders, cluster_heals, create_topic, produce};
use crate::world::{Cluster, connect};

/// Appends a value to each partition. Returns the longest time that one has taken.
async fn append_to_all(network: &Arc<SimulatedNetwork>, value: &str) -> Duration {
    let mut longest = Duration::ZERO;
    for partition in 0..PARTITIONS {
        let begun = Instant::now();
        let appended = timeout(
            Duration::from_secs(60),
            produce(network, &[1, 2, 3], partition, value),
        )
        .await;
        appended.expect("the partition accepts records");
        longest = longest.max(begun.elapsed());
    }

    longest
}

#[test]
fn almost_full_disk_delays_no_partition_that_has_other_replicas() {
    for seed in 0..3 {
        let mut cluster = Cluster::new(seed, 3);
        cluster.start(&[1, 2, 3]);

        let network = Arc::clone(&cluster.network);
        cluster.run(async move {
            create_topic(&network).await;
            append_to_all(&network, "before").await;
        });

        let disk = Arc::clone(cluster.disk(3));
        disk.replace_file(Path::new("/data/others"), &vec![0; 10_000_000])
            .unwrap();

        // 4 % are free, and 5 % are reserved.
        disk.set_capacity_bytes(Some(disk.used_bytes() / 24 * 25));

        // A broker looks at its disks once a second.
        cluster.run_for(Duration::from_secs(2));

        let network = Arc::clone(&cluster.network);
        let (longest, leaders) = cluster.run(async move {
            (
                append_to_all(&network, "meanwhile").await,
                ask_for_leaders(&network, &[1]).await,
            )
        });

        assert!(
            longest < Duration::from_millis(500),
            "seed {seed}: an append took {longest:?}"
        );
        assert!(
            leaders
                .values()
                .all(|(leader, isr)| *leader != 3 && *isr == 2),
            "seed {seed}: {leaders:?}"
        );

        disk.set_capacity_bytes(None);
        cluster_heals(&mut cluster);
    }
}

#[test]
fn rolling_restart_stops_at_a_full_broker_that_producers_need_until_retention_makes_room() {
    let mut cluster = Cluster::with_settings(
        1,
        3,
        "log.retention.check.interval.ms=1000\nlog.retention.ms=-1\n",
    );
    cluster.start(&[1, 2, 3]);

    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        create_topic(&network).await;
        append_to_all(&network, &"x".repeat(500_000)).await;
    });
    cluster.run_for(Duration::from_secs(2));
    cluster.stop(3);

    let disk = Arc::clone(cluster.disk(3));
    disk.replace_file(Path::new("/data/others"), &vec![0; 10_000_000])
        .unwrap();
    disk.set_capacity_bytes(Some(disk.used_bytes() / 24 * 25));
    cluster.start(&[3]);

    for _ in 0..60 {
        cluster.run_for(Duration::from_secs(1));
        assert!(
            !cluster.has_caught_up(3),
            "the next restart would leave one in-sync replica"
        );
    }

    // The leaders expire the records, and this follower adopts their starts although it fetches nothing.
    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        let mut client = connect(&network, 1).await.unwrap();
        for (name, value) in [("file.delete.delay.ms", "0"), ("retention.ms", "1")] {
            assert_eq!(
                client.set_config(2, "orders", name, value).await.unwrap(),
                None
            );
        }
    });

    cluster.wait_until("the broker has made room", |cluster| {
        cluster.has_caught_up(3)
    });
    cluster_heals(&mut cluster);
}

#[test]
fn rolling_restart_waits_for_spare_replicas_only_while_they_have_room() {
    let mut cluster = Cluster::with_settings(1, 3, "min.insync.replicas=1\n");
    cluster.start(&[1, 2, 3]);

    let network = Arc::clone(&cluster.network);
    cluster.run(async move { create_topic(&network).await });
    cluster.stop(3);

    let disk = Arc::clone(cluster.disk(3));
    disk.replace_file(Path::new("/data/others"), &vec![0; 10_000_000])
        .unwrap();
    disk.set_capacity_bytes(Some(disk.used_bytes() / 24 * 25));
    cluster.start(&[3]);
    cluster.wait_until("the full broker passes the check", |cluster| {
        cluster.has_caught_up(3)
    });

    let network = Arc::clone(&cluster.network);
    let leaders = cluster.run(async move { ask_for_leaders(&network, &[1]).await });
    assert!(leaders.values().all(|(_, isr)| *isr == 2), "{leaders:?}");

    // It can copy nothing from this leader.
    cluster.cut(3, 2);
    disk.set_capacity_bytes(None);
    cluster.wait_until("the broker with room fails the check", |cluster| {
        !cluster.has_caught_up(3)
    });
    cluster.restore(3, 2);
    cluster.wait_until("the broker catches up", |cluster| cluster.has_caught_up(3));
}

#[test]
fn follower_leads_if_the_files_of_the_leader_are_gone() {
    let mut cluster = Cluster::with_settings(1, 3, "log.segment.bytes=1048576\n");
    cluster.start(&[1, 2, 3]);

    let network = Arc::clone(&cluster.network);
    let (partition, leader) = cluster.run(async move {
        create_topic(&network).await;
        append_to_all(&network, "before").await;

        let leaders = ask_for_leaders(&network, &[1]).await;
        // The controller is to run on.
        leaders
            .into_iter()
            .map(|(partition, (leader, _))| (partition, leader))
            .find(|(_, leader)| *leader != 1)
            .unwrap()
    });

    let damaged = u8::try_from(leader).unwrap();
    #[expect(clippy::disallowed_methods, reason = "the folder is lost")]
    cluster
        .disk(damaged)
        .remove_directory_all(Path::new(&format!("/data/orders-{partition}")))
        .unwrap();

    let network = Arc::clone(&cluster.network);
    let leaders = cluster.run(async move {
        // The leader notices it when it begins the next segment.
        for _ in 0..6 {
            append_to_all(&network, &"v".repeat(300_000)).await;
        }
        ask_for_leaders(&network, &[1]).await
    });

    assert!(
        leaders[&partition].0 != leader && leaders[&partition].1 == 2,
        "{leaders:?}"
    );

    let others_have_it = leaders
        .iter()
        .all(|(other, (_, isr))| *other == partition || *isr == 3);
    assert!(
        others_have_it,
        "the broker still follows the other partitions: {leaders:?}"
    );

    cluster.stop(damaged);
    cluster.start(&[damaged]);
    cluster_heals(&mut cluster);
}
