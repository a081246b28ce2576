//! AlterPartition: leaders propose ISRs.

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::AlterPartitionRequest;
use dohle_protocol::messages::alter_partition_request::{BrokerState, PartitionData, TopicData};

use super::cluster::Cluster;

/// Proposes an ISR for the only partition of topic `t`, with the current epochs. Returns the error and the ISR from the
/// response.
fn propose(
    cluster: &mut Cluster,
    leader: i32,
    isr: &[(i32, i64)],
    set: impl FnOnce(&mut PartitionData),
) -> (ErrorCode, Vec<i32>) {
    let partition = cluster.partition("t", 0);
    let member = |(broker_id, broker_epoch): &(i32, i64)| BrokerState {
        broker_id: *broker_id,
        broker_epoch: *broker_epoch,
    };
    let mut proposed = PartitionData {
        partition_index: 0,
        leader_epoch: partition.leader_epoch.0,
        partition_epoch: partition.partition_epoch.0,
        new_isr_with_epochs: isr.iter().map(member).collect(),
        ..Default::default()
    };

    set(&mut proposed);
    let topic_id = cluster.committed.topic("t").unwrap().id.0;
    let broker_epoch = cluster
        .committed
        .broker(dohle_model::BrokerId(leader))
        .unwrap()
        .epoch
        .0;

    let topics = vec![TopicData {
        topic_id,
        partitions: vec![proposed],
    }];
    let request = AlterPartitionRequest {
        broker_id: leader,
        broker_epoch,
        topics,
    };
    let response = cluster.controller.alter_partition(&request);
    cluster.commit();
    assert_eq!(response.error_code, 0);

    let answer = &response.topics[0].partitions[0];
    if answer.error_code == 0 {
        assert_eq!(
            answer.partition_epoch,
            cluster.partition("t", 0).partition_epoch.0,
            "the leader receives the new epoch"
        );
    }

    (
        ErrorCode::from_code(answer.error_code).unwrap(),
        answer.isr.clone(),
    )
}

/// A cluster with topic `t` on brokers 1 to 3, led by broker 1, and the epochs of the brokers.
fn cluster() -> (Cluster, [i64; 3]) {
    let mut cluster = Cluster::new(1, |_| {});
    let epochs = [1, 2, 3].map(|id| cluster.join(id));
    cluster.create_assigned("t", &[&[1, 2, 3]]);
    (cluster, epochs)
}

#[test]
fn leader_shrinks_and_expands_the_isr() {
    let (mut cluster, epochs) = cluster();
    assert_eq!(
        propose(&mut cluster, 1, &[(1, -1), (2, epochs[1])], |_| {}),
        (ErrorCode::None, vec![1, 2])
    );
    assert_eq!(
        cluster.leadership("t", 0),
        "1 (0) [1, 2]",
        "the leader epoch stays"
    );

    let all = [(1, epochs[0]), (2, epochs[1]), (3, epochs[2])];
    assert_eq!(
        propose(&mut cluster, 1, &all, |_| {}),
        (ErrorCode::None, vec![1, 2, 3])
    );
    assert_eq!(
        propose(&mut cluster, 1, &all, |_| {}),
        (ErrorCode::None, vec![1, 2, 3]),
        "an unchanged ISR is valid"
    );
}

#[test]
fn proposals_that_contradict_the_metadata_are_rejected() {
    let (mut cluster, _) = cluster();
    let isr = [(1, -1), (2, -1)];
    let mut refused =
        |leader, set: fn(&mut PartitionData)| propose(&mut cluster, leader, &isr, set).0;
    assert_eq!(refused(2, |_| {}), ErrorCode::InvalidRequest);
    assert_eq!(
        refused(1, |it| it.leader_epoch -= 1),
        ErrorCode::FencedLeaderEpoch
    );
    assert_eq!(
        refused(1, |it| it.partition_epoch -= 1),
        ErrorCode::InvalidUpdateVersion
    );
    assert_eq!(
        refused(1, |it| it.partition_epoch += 1),
        ErrorCode::NotController
    );
    assert_eq!(
        refused(1, |it| it.partition_index = 7),
        ErrorCode::UnknownTopicOrPartition
    );
    assert_eq!(cluster.leadership("t", 0), "1 (0) [1, 2, 3]");
}

#[test]
fn fenced_and_reregistered_brokers_are_not_eligible() {
    let (mut cluster, epochs) = cluster();
    cluster
        .controller
        .fence_lost_broker(dohle_model::BrokerId(3));
    cluster.commit();
    assert_eq!(cluster.leadership("t", 0), "1 (0) [1, 2]");
    assert_eq!(
        propose(&mut cluster, 1, &[(1, -1), (2, -1), (3, -1)], |_| {}).0,
        ErrorCode::IneligibleReplica
    );

    let late = [(1, -1), (2, epochs[1] - 1)];
    assert_eq!(
        propose(&mut cluster, 1, &late, |_| {}).0,
        ErrorCode::IneligibleReplica,
        "an earlier registration"
    );
}

#[test]
fn invalid_isrs_are_rejected() {
    let (mut cluster, _) = cluster();
    for isr in [
        &[][..],
        &[(2, -1)],
        &[(1, -1), (1, -1)],
        &[(1, -1), (9, -1)],
    ] {
        assert_eq!(
            propose(&mut cluster, 1, isr, |_| {}).0,
            ErrorCode::InvalidRequest,
            "{isr:?}"
        );
    }
}

#[test]
fn stale_broker_epoch_fails_the_whole_request() {
    let (mut cluster, epochs) = cluster();
    let request = AlterPartitionRequest {
        broker_id: 1,
        broker_epoch: epochs[0] - 1,
        topics: Vec::new(),
    };
    let response = cluster.controller.alter_partition(&request);
    assert_eq!(response.error_code, ErrorCode::StaleBrokerEpoch.code());
}
