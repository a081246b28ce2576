//! AssignReplicasToDirs: brokers report the log directories of their replicas.

use dohle_model::{BrokerId, DirectoryId, Uuid};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::assign_replicas_to_dirs_request::{
    DirectoryData, PartitionData, TopicData,
};
use dohle_protocol::messages::{AssignReplicasToDirsRequest, BrokerRegistrationRequest};

use super::cluster::{Cluster, directory, registration};

/// Broker 1 with two log directories, brokers 2 and 3, and topic `t`: partition 0 on the first two, partition 1 on the
/// last two. Returns broker 1's epoch.
fn cluster() -> (Cluster, i64) {
    let mut cluster = Cluster::new(1, |_| {});
    let log_dirs = vec![directory(1, 0), directory(1, 1)];
    let epoch = cluster
        .register(&BrokerRegistrationRequest {
            log_dirs,
            ..registration(1, 1)
        })
        .unwrap();

    cluster.heartbeat(1, epoch, |_| {});
    cluster.join(2);
    cluster.join(3);
    cluster.create_assigned("t", &[&[1, 2], &[2, 3]]);
    assert_eq!(
        directory_of(&cluster),
        DirectoryId::UNASSIGNED,
        "broker 1 chooses one of its directories"
    );

    (cluster, epoch)
}

fn directory_of(cluster: &Cluster) -> DirectoryId {
    cluster.partition("t", 0).directory_of(BrokerId(1)).unwrap()
}

/// Reports that broker 1 holds a partition in a directory. Returns the errors of the request and of the partition.
pub(super) fn assign(
    cluster: &mut Cluster,
    epoch: i64,
    directory: Uuid,
    topic: Option<Uuid>,
    index: i32,
) -> (i16, Option<i16>) {
    let topic_id = topic.unwrap_or_else(|| cluster.committed.topic("t").unwrap().id.0);
    let partitions = vec![PartitionData {
        partition_index: index,
    }];
    let directories = vec![DirectoryData {
        id: directory,
        topics: vec![TopicData {
            topic_id,
            partitions,
        }],
    }];

    let request = AssignReplicasToDirsRequest {
        has_lost_end: false,
        broker_id: 1,
        broker_epoch: epoch,
        directories,
    };

    let response = cluster.controller.assign_replicas_to_dirs(&request);
    cluster.commit();

    let partition = response
        .directories
        .first()
        .map(|directory| directory.topics[0].partitions[0].error_code);
    (response.error_code, partition)
}

/// Reports that a broker has lost its log of `t-0`.
pub(super) fn lose_log(cluster: &mut Cluster, broker_id: i32) {
    let topic_id = cluster.committed.topic("t").unwrap().id.0;
    let topics = vec![TopicData {
        topic_id,
        partitions: vec![PartitionData { partition_index: 0 }],
    }];
    cluster
        .controller
        .assign_replicas_to_dirs(&AssignReplicasToDirsRequest {
            has_lost_end: false,
            broker_id,
            broker_epoch: cluster
                .committed
                .broker(BrokerId(broker_id))
                .unwrap()
                .epoch
                .0,
            directories: vec![DirectoryData {
                id: DirectoryId::LOST.0,
                topics,
            }],
        });

    cluster.commit();
}

#[test]
fn directory_of_a_replica_is_recorded() {
    let (mut cluster, epoch) = cluster();
    assert_eq!(
        assign(&mut cluster, epoch, directory(1, 1), None, 0),
        (0, Some(0))
    );
    assert_eq!(directory_of(&cluster), DirectoryId(directory(1, 1)));
    assert_eq!(cluster.leadership("t", 0), "1 (0) [1, 2]");

    cluster.heartbeat(1, epoch, |request| {
        request.offline_log_dirs = vec![directory(1, 1)]
    });
    assert_eq!(
        cluster.leadership("t", 0),
        "2 (1) [2]",
        "the directory has failed"
    );
}

#[test]
fn another_broker_leads_if_the_directory_has_already_failed() {
    let (mut cluster, epoch) = cluster();
    cluster.heartbeat(1, epoch, |request| {
        request.offline_log_dirs = vec![directory(1, 1)]
    });
    assert_eq!(
        cluster.leadership("t", 0),
        "1 (0) [1, 2]",
        "the directory of the replica is unknown"
    );
    assert_eq!(
        assign(&mut cluster, epoch, directory(1, 1), None, 0),
        (0, Some(0))
    );
    assert_eq!(cluster.leadership("t", 0), "2 (1) [2]");
}

#[test]
fn unknown_replicas_and_stale_brokers_are_rejected() {
    let (mut cluster, epoch) = cluster();
    let home = directory(1, 0);
    let refused = |error: ErrorCode| (0, Some(error.code()));
    assert_eq!(
        assign(&mut cluster, epoch, home, None, 1),
        refused(ErrorCode::NotLeaderOrFollower)
    );
    assert_eq!(
        assign(&mut cluster, epoch, home, None, 2),
        refused(ErrorCode::UnknownTopicOrPartition)
    );
    assert_eq!(
        assign(&mut cluster, epoch, home, Some(Uuid([7; 16])), 0),
        refused(ErrorCode::UnknownTopicId)
    );
    assert_eq!(
        assign(&mut cluster, epoch - 1, home, None, 0),
        (ErrorCode::StaleBrokerEpoch.code(), None)
    );
    assert_eq!(directory_of(&cluster), DirectoryId::UNASSIGNED);
}
