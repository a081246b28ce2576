//! ElectLeaders: results and messages are those of a Kafka 4.3.1 controller.

use dohle_model::BrokerId;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::elect_leaders_request::TopicPartitions;
use dohle_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use dohle_protocol::messages::{
    ElectLeadersRequest, ElectLeadersResponse, IncrementalAlterConfigsRequest,
};

use super::cluster::Cluster;
use crate::Requester;

const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;

fn elect(
    cluster: &mut Cluster,
    election_type: i8,
    asked: Option<&[(&str, &[i32])]>,
) -> ElectLeadersResponse {
    let topics = |asked: &[(&str, &[i32])]| {
        let asked = asked.iter();
        asked
            .map(|(topic, partitions)| TopicPartitions {
                topic: (*topic).to_owned(),
                partitions: partitions.to_vec(),
            })
            .collect()
    };

    let request = ElectLeadersRequest {
        election_type,
        topic_partitions: asked.map(topics),
        ..Default::default()
    };
    let response = cluster.controller.elect_leaders(&request, cluster.now);
    cluster.commit();

    response
}

/// The topic, partition, code and message of each result.
fn results(response: &ElectLeadersResponse) -> Vec<(&str, i32, i16, &str)> {
    let topics = response.replica_election_results.iter();
    topics
        .flat_map(|topic| {
            topic.partition_result.iter().map(|result| {
                let message = result.error_message.as_deref().unwrap_or("");
                (
                    topic.topic.as_str(),
                    result.partition_id,
                    result.error_code,
                    message,
                )
            })
        })
        .collect()
}

/// Topic `t` on brokers 1 and 2, and topic `s` only on broker 2.
fn cluster() -> Cluster {
    let mut cluster = Cluster::of(&[1, 2]);
    cluster.create_assigned("s", &[&[2]]);
    cluster.create_assigned("t", &[&[1, 2]]);
    cluster
}

const NOT_NEEDED: &str = "Leader election not needed for topic partition.";

#[test]
fn current_leaders_need_no_election() {
    let mut cluster = cluster();
    let not_needed = ErrorCode::ElectionNotNeeded.code();
    let unknown = ErrorCode::UnknownTopicOrPartition.code();
    for kind in [PREFERRED, UNCLEAN] {
        let response = elect(
            &mut cluster,
            kind,
            Some(&[("t", &[0, 7, 0]), ("nowhere", &[0])]),
        );
        assert_eq!(response.error_code, 0);
        assert_eq!(
            results(&response),
            [
                ("t", 0, not_needed, NOT_NEEDED),
                ("t", 7, unknown, "No such partition as t-7"),
                ("t", 0, not_needed, NOT_NEEDED),
                ("nowhere", 0, unknown, "No such topic as nowhere"),
            ]
        );

        // A request for all partitions omits them, but not their topics.
        let response = elect(&mut cluster, kind, None);
        assert_eq!(
            (response.replica_election_results.len(), results(&response)),
            (2, vec![])
        );
    }
}

#[test]
fn unknown_election_type_is_rejected() {
    let mut cluster = cluster();
    let invalid = ErrorCode::InvalidRequest.code();
    for kind in [-1, 2] {
        let message = format!("Unknown election type {kind}");
        let response = elect(&mut cluster, kind, Some(&[("t", &[0])]));
        assert_eq!(response.error_code, invalid);
        assert_eq!(results(&response), [("t", 0, invalid, message.as_str())]);

        let response = elect(&mut cluster, kind, None);
        assert_eq!((response.error_code, results(&response)), (invalid, vec![]));
        assert_eq!(
            elect(&mut cluster, kind, Some(&[])),
            ElectLeadersResponse::default()
        );
    }
}

#[test]
fn preferred_leader_is_restored() {
    let mut cluster = cluster();
    cluster.controller.fence_lost_broker(BrokerId(1));
    cluster.commit();
    assert_eq!(cluster.leadership("t", 0), "2 (1) [2]");

    let unavailable = ErrorCode::PreferredLeaderNotAvailable.code();
    let message = "The preferred leader was not available.";
    assert_eq!(
        results(&elect(&mut cluster, PREFERRED, None)),
        [("t", 0, unavailable, message)]
    );

    // Broker 1 is back and in sync again.
    cluster.join(1);
    let mut partition = cluster.partition("t", 0).clone();
    partition.isr = vec![BrokerId(2), BrokerId(1)];
    cluster.replace_partition("t", 0, &partition);
    assert_eq!(
        results(&elect(&mut cluster, UNCLEAN, Some(&[("t", &[0])])))[0].2,
        ErrorCode::ElectionNotNeeded.code()
    );
    assert_eq!(
        results(&elect(&mut cluster, PREFERRED, None)),
        [("t", 0, 0, "")]
    );
    assert_eq!(cluster.leadership("t", 0), "1 (2) [2, 1]");
}

#[test]
fn unclean_election_selects_any_live_replica() {
    let mut cluster = cluster();
    for id in [1, 2] {
        cluster.controller.fence_lost_broker(BrokerId(id));
        cluster.commit();
    }

    let unavailable = ErrorCode::EligibleLeadersNotAvailable.code();
    let message = "Eligible topic partition leaders are not available.";
    let both = [
        ("s", 0, unavailable, message),
        ("t", 0, unavailable, message),
    ];
    assert_eq!(results(&elect(&mut cluster, UNCLEAN, None)), both);
    assert_eq!(cluster.leadership("t", 0), "none (2) [2]");

    cluster.join(1);
    assert_eq!(
        cluster.leadership("t", 0),
        "none (2) [2]",
        "only broker 2 has all records"
    );

    let preferred = elect(&mut cluster, PREFERRED, Some(&[("t", &[0])]));
    assert_eq!(
        results(&preferred)[0].2,
        ErrorCode::PreferredLeaderNotAvailable.code()
    );

    let elected = elect(&mut cluster, UNCLEAN, Some(&[("t", &[0]), ("s", &[0])]));
    assert_eq!(
        results(&elected),
        [("t", 0, 0, ""), ("s", 0, unavailable, message)]
    );
    assert_eq!(cluster.leadership("t", 0), "1 (3) [1]");
}

/// The setting may come after the last in-sync replica is lost. Until then, the partition waits for that replica.
#[test]
fn partition_without_a_leader_gets_any_once_that_is_allowed() {
    let mut cluster = cluster();
    let returning = cluster.committed.broker(BrokerId(2)).unwrap().epoch.0;
    for id in [2, 1] {
        cluster.controller.fence_lost_broker(BrokerId(id));
        cluster.commit();

        if id == 2 {
            // It is back, but no longer in sync.
            cluster.heartbeat(2, returning, |_| {});
        }
    }

    assert_eq!(cluster.partition("t", 0).leader, None);

    let mut elect = |allowed: bool| {
        if allowed {
            let config = AlterableConfig {
                name: "unclean.leader.election.enable".to_owned(),
                config_operation: 0,
                value: Some("true".to_owned()),
            };
            let resource = AlterConfigsResource {
                resource_type: 2,
                resource_name: "t".to_owned(),
                configs: vec![config],
            };
            let request = IncrementalAlterConfigsRequest {
                resources: vec![resource],
                validate_only: false,
            };

            let response = cluster
                .controller
                .incremental_alter_configs(&request, &Requester::ThisProcess);
            assert_eq!(response.responses[0].error_code, 0);

            cluster.commit();
        }

        cluster.controller.elect_unclean_leaders();
        (
            cluster.commit().len(),
            cluster.partition("t", 0).leader,
            cluster.partition("t", 0).isr.clone(),
        )
    };

    assert_eq!(elect(false), (0, None, vec![BrokerId(1)]));
    assert_eq!(elect(true), (1, Some(BrokerId(2)), vec![BrokerId(2)]));
    assert_eq!(
        elect(true),
        (0, Some(BrokerId(2)), vec![BrokerId(2)]),
        "there is nothing left to do"
    );
}
