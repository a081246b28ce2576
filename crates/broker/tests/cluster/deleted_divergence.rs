//! A leader deletes the records at which the log of an absent replica differs from its own.

use std::sync::Arc;
use std::time::Duration;

use dohle_protocol::ApiKey;
use dohle_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use dohle_protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse};
use tokio::time::timeout;

use crate::invariants::check_replicas_are_equal;
use crate::logs::capture;
use crate::replication::{TOPIC, ask_for_leaders, cluster_heals, create_topic, produce};
use crate::world::{Cluster, connect};

const RESTART: &str = "restarting at the start of the leader's log";

/// Returns a cluster, and a partition with one record that node 2 leads.
fn cluster() -> (Cluster, i32) {
    let mut cluster = Cluster::new(1, 3);
    cluster.start(&[1, 2, 3]);

    let network = Arc::clone(&cluster.network);
    let partition = cluster.run(async move {
        create_topic(&network).await;

        let partition = ask_for_leaders(&network, &[1])
            .await
            .into_iter()
            .find(|(_, (leader, _))| *leader == 2)
            .unwrap()
            .0;

        produce(&network, &[1], partition, "committed").await;
        partition
    });

    (cluster, partition)
}

fn write(cluster: &mut Cluster, partition: i32, value: &'static str) -> i64 {
    let network = Arc::clone(&cluster.network);
    cluster.run(async move { produce(&network, &[1], partition, value).await })
}

fn write_and_delete_all(cluster: &mut Cluster, partition: i32) {
    let offset = write(cluster, partition, "deleted") + 1;
    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        let leader = u8::try_from(ask_for_leaders(&network, &[1]).await[&partition].0).unwrap();
        let partitions = vec![DeleteRecordsPartition {
            partition_index: partition,
            offset,
        }];
        let topics = vec![DeleteRecordsTopic {
            name: TOPIC.to_owned(),
            partitions,
        }];
        let request = DeleteRecordsRequest {
            topics,
            timeout_ms: 10_000,
        };

        let mut client = connect(&network, leader).await.unwrap();
        let response: DeleteRecordsResponse = client
            .call(ApiKey::DeleteRecords, 2, &request)
            .await
            .unwrap();
        assert_eq!(response.topics[0].partitions[0].low_watermark, offset);
    });
}

#[test]
fn former_leader_keeps_no_uncommitted_record_below_the_start_of_its_successor() {
    // The first log ends at the successor's start, and the second one is truncated to it.
    for uncommitted in [1, 2] {
        let (mut cluster, partition) = cluster();
        [1, 3]
            .into_iter()
            .for_each(|follower| cluster.cut(2, follower));

        let network = Arc::clone(&cluster.network);
        cluster.run(async move {
            for _ in 0..uncommitted {
                let mut client = connect(&network, 2).await.unwrap();
                let values = ["lost".to_owned()];
                timeout(
                    Duration::from_millis(100),
                    client.produce(TOPIC, partition, &values),
                )
                .await
                .unwrap_err();
            }
        });

        cluster.kill(2);
        write_and_delete_all(&mut cluster, partition);
        [1, 3]
            .into_iter()
            .for_each(|follower| cluster.restore(2, follower));

        let log = capture(|| {
            cluster.start(&[2]);
            cluster_heals(&mut cluster);
        });
        assert_eq!(write(&mut cluster, partition, "new"), 2);

        check_replicas_are_equal(&cluster, &format!("{TOPIC}-{partition}"));
        assert_eq!(log.matches(RESTART).count(), 1, "{log}");
    }
}

/// A restart would cost the state of the producers.
#[test]
fn followers_in_sync_keep_their_logs_when_all_records_are_deleted() {
    let (mut cluster, partition) = cluster();
    let log = capture(|| {
        write_and_delete_all(&mut cluster, partition);
        cluster.stop(2);
        cluster.start(&[2]);
        cluster_heals(&mut cluster);
    });

    assert!(!log.contains(RESTART), "{log}");
}
