//! Empty nodes found a cluster or join one by themselves (`controller.quorum.founders`).

use std::sync::Arc;
use std::time::Duration;

use crate::controllers::wait_for_members;
use crate::replication::{create_topic, produce, read_all};
use crate::world::Cluster;

const NODES: &[u8] = &[1, 2, 3];

/// Starts some nodes, none of which may get to serve clients.
fn nothing_is_founded_by(cluster: &mut Cluster, ids: &[u8]) {
    ids.iter().for_each(|id| cluster.begin(*id));
    cluster.run_for(Duration::from_secs(8));
    assert!(
        ids.iter()
            .all(|id| cluster.is_alive(*id) && !cluster.is_running(*id))
    );
}

fn wait_until_all_run(cluster: &mut Cluster) {
    cluster.wait_until("all nodes run", |cluster| {
        NODES.iter().all(|id| cluster.is_running(*id))
    });
}

#[test]
fn cluster_is_founded_once_all_founders_have_answered() {
    let mut cluster = Cluster::with_empty_founders(1);
    cluster.secure();
    nothing_is_founded_by(&mut cluster, &[1, 2]);
    cluster.begin(3);
    wait_until_all_run(&mut cluster);
    wait_for_members(&mut cluster, 2, &[(1, 1), (2, 2), (3, 3)], &[]);
}

#[test]
fn founders_that_share_their_listeners_find_their_hosts_in_the_list() {
    let mut cluster = Cluster::with_empty_founders(4);
    NODES.iter().for_each(|id| {
        cluster.reconfigure(*id, "listeners=PLAINTEXT://:9092,CONTROLLER://:9093\n")
    });
    cluster.start(NODES);
    wait_for_members(&mut cluster, 2, &[(1, 1), (2, 2), (3, 3)], &[]);
}

#[test]
fn first_founder_with_a_new_disk_joins_and_founds_no_second_cluster() {
    let mut cluster = Cluster::with_empty_founders(2);
    cluster.start(NODES);

    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        create_topic(&network).await;
        produce(&network, NODES, 0, "kept").await;
    });

    NODES.iter().for_each(|id| cluster.stop(*id));
    cluster.replace_disk(1);
    nothing_is_founded_by(&mut cluster, &[1]);
    cluster.start(&[2, 3]);
    wait_until_all_run(&mut cluster);
    wait_for_members(&mut cluster, 2, &[(1, 101), (2, 2), (3, 3)], &[]);

    let network = Arc::clone(&cluster.network);
    assert_eq!(
        cluster.run(async move { read_all(&network, NODES, 0).await.len() }),
        1
    );
}

#[test]
fn majority_of_new_disks_founds_no_second_cluster() {
    let mut cluster = Cluster::with_empty_founders(3);
    cluster.start(NODES);
    NODES.iter().for_each(|id| cluster.kill(*id));
    cluster.replace_disk(1);
    cluster.replace_disk(2);
    nothing_is_founded_by(&mut cluster, NODES);
}
