//! Brokers say why replicas are out of sync.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use dohle_protocol::messages::describe_out_of_sync_replicas_response::ReplicaEntry;
use dohle_protocol::messages::{
    DescribeOutOfSyncReplicasRequest, DescribeOutOfSyncReplicasResponse,
};
use dohle_protocol::{ApiKey, OutOfSyncCause};
use dohle_seams::Disk;

use crate::replication::{TOPIC, ask_for_leaders, cluster_heals, create_topic, produce};
use crate::throttling::{reassign, throttle};
use crate::world::{Cluster, connect};

/// Starts three brokers with a replicated topic. Returns the partition that broker 2 leads.
fn start(settings: &str) -> (Cluster, i32) {
    let mut cluster = Cluster::with_settings(1, 3, settings);
    cluster.start(&[1, 2, 3]);

    let network = Arc::clone(&cluster.network);
    let partition = cluster.run(async move {
        create_topic(&network).await;

        let leaders = ask_for_leaders(&network, &[2]).await;
        let (partition, _) = leaders
            .into_iter()
            .find(|(_, (leader, _))| *leader == 2)
            .unwrap();
        produce(&network, &[2], partition, "first").await;

        partition
    });

    (cluster, partition)
}

/// What broker `node` says about the replica of a partition on broker 3.
fn report(cluster: &mut Cluster, node: u8, partition: i32) -> Option<ReplicaEntry> {
    let network = Arc::clone(&cluster.network);
    let response: DescribeOutOfSyncReplicasResponse = cluster.run(async move {
        let request = DescribeOutOfSyncReplicasRequest { topic_name: None };
        connect(&network, node)
            .await
            .unwrap()
            .call(ApiKey::DescribeOutOfSyncReplicas, 0, &request)
            .await
            .unwrap()
    });

    response
        .replicas
        .into_iter()
        .find(|it| it.partition_index == partition && it.broker_id == 3)
}

fn cause(cluster: &mut Cluster, node: u8, partition: i32) -> Option<OutOfSyncCause> {
    report(cluster, node, partition).map(|replica| OutOfSyncCause::from_code(replica.cause))
}

#[test]
fn leader_knows_the_distance_and_the_follower_its_broken_connection() {
    let (mut cluster, partition) =
        start("replica.lag.time.max.ms=2000\nreplica.socket.timeout.ms=2000\n");
    cluster.cut(3, 2);

    let network = Arc::clone(&cluster.network);
    cluster.spawn(async move { _ = produce(&network, &[2], partition, "second").await });
    cluster.run_for(Duration::from_secs(8));

    let of_leader = report(&mut cluster, 2, partition).unwrap();
    assert_eq!(
        OutOfSyncCause::from_code(of_leader.cause),
        OutOfSyncCause::NotFetching
    );
    assert!(
        of_leader.records_behind >= 1 && (8000..9000).contains(&of_leader.since_caught_up_ms),
        "{of_leader:?}"
    );

    let own = report(&mut cluster, 3, partition).unwrap();
    assert!(
        own.cause == OutOfSyncCause::LeaderUnreachable.code() && own.detail.is_some(),
        "{own:?}"
    );
    assert_eq!(
        report(&mut cluster, 1, partition),
        None,
        "it neither leads nor lags"
    );

    cluster.restore(3, 2);
    cluster_heals(&mut cluster);
    assert_eq!(report(&mut cluster, 2, partition), None);
}

#[test]
fn full_disk_is_told_from_a_broker_that_is_down() {
    let (mut cluster, partition) = start("");
    let disk = Arc::clone(cluster.disk(3));
    disk.replace_file(Path::new("/data/others"), &vec![0; 10_000_000])
        .unwrap();

    // 4 % are free, and 5 % are reserved.
    disk.set_capacity_bytes(Some(disk.used_bytes() / 24 * 25));
    cluster.run_for(Duration::from_secs(2));
    assert_eq!(
        [2, 3].map(|node| cause(&mut cluster, node, partition)),
        [Some(OutOfSyncCause::DiskFull); 2]
    );

    cluster.stop(3);
    cluster.run_for(Duration::from_secs(1));
    assert_eq!(
        cause(&mut cluster, 2, partition),
        Some(OutOfSyncCause::BrokerDown)
    );
}

#[test]
fn throttle_is_named_by_the_broker_that_applies_it() {
    for (side, node) in [("leader", 1), ("follower", 3)] {
        let mut cluster = Cluster::with_settings(
            1,
            3,
            "replica.fetch.max.bytes=10200\nreplication.quota.window.num=2\n",
        );
        cluster.start(&[1, 2, 3]);

        let network = Arc::clone(&cluster.network);
        let mut client = cluster.run(async move {
            let mut client = connect(&network, 1).await.unwrap();
            client.create_topic(TOPIC, 1, &[]).await.unwrap();
            reassign(&mut client, TOPIC, vec![1]).await;
            client
        });

        cluster.run_for(Duration::from_secs(2));

        let network = Arc::clone(&cluster.network);
        cluster.run(async move {
            for _ in 0..20 {
                client
                    .produce(TOPIC, 0, &["x".repeat(10_000)])
                    .await
                    .unwrap()
                    .unwrap();
            }

            throttle(&network, node, side).await;
            reassign(&mut client, TOPIC, vec![1, 3]).await;
        });

        cluster.run_for(Duration::from_secs(3));

        let of_leader = report(&mut cluster, 1, 0).unwrap();
        assert!(
            of_leader.is_being_added && (1..20).contains(&of_leader.records_behind),
            "{of_leader:?}"
        );
        assert_eq!(
            cause(&mut cluster, node, 0),
            Some(OutOfSyncCause::Throttled),
            "{side}"
        );
    }
}
