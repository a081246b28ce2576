//! Replicas that remain eligible for leadership after they have left the ISR (KIP-966).

use dohle_metadata::features;
use dohle_model::{BrokerId, DirectoryId};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use dohle_protocol::messages::alter_partition_request::{BrokerState, PartitionData, TopicData};
use dohle_protocol::messages::elect_leaders_request::TopicPartitions;
use dohle_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use dohle_protocol::messages::update_features_request::FeatureUpdateKey;
use dohle_protocol::messages::{
    AlterConfigsRequest, AlterPartitionReassignmentsRequest, AlterPartitionRequest,
    BrokerRegistrationRequest, ElectLeadersRequest, IncrementalAlterConfigsRequest,
    UpdateFeaturesRequest, alter_configs_request,
};
use dohle_protocol::records::metadata::{
    ClearElrRecord, ConfigRecord, FeatureLevelRecord, MetadataRecord,
};

use super::assign_replicas::{assign, lose_log};
use super::cluster::{Cluster, directory, registration};
use crate::Requester;

const FEATURE: &str = "eligible.leader.replicas.version";
const MIN_ISR: &str = "min.insync.replicas";
const TOPIC: i8 = 2;
const BROKER: i8 = 4;

/// A new cluster whose topics need two in-sync replicas, with partition `t-0` on live brokers 1, 2 and 3.
fn cluster() -> Cluster {
    let mut cluster = Cluster::with_features(&features::NEW_CLUSTER, 1, |config| {
        config.topic_defaults.min_insync_replicas = 2;
    });
    for id in [1, 2, 3] {
        cluster.join(id);
    }

    cluster.create_assigned("t", &[&[1, 2, 3]]);
    cluster
}

/// Shows `t-0` as `leader [ISR] [eligible] [last leader]`.
fn state(cluster: &Cluster) -> String {
    let partition = cluster.partition("t", 0);
    let ids = |brokers: &[BrokerId]| brokers.iter().map(|id| id.0).collect::<Vec<_>>();
    let eligible = ids(&partition.eligible_leader_replicas);
    let last = ids(&partition.last_known_elr);
    let leader = partition
        .leader
        .map_or("none".to_owned(), |leader| leader.to_string());
    format!("{leader} {:?} {eligible:?} {last:?}", ids(&partition.isr))
}

fn lose(cluster: &mut Cluster, brokers: &[i32]) {
    for id in brokers {
        cluster.controller.fence_lost_broker(BrokerId(*id));
        cluster.commit();
    }
}

/// Registers the next incarnation of a broker and unfences it.
fn come_back(cluster: &mut Cluster, id: i32, was_clean: bool) {
    let before = cluster.committed.broker(BrokerId(id)).unwrap();
    let mut request = registration(id, before.incarnation_id.0[0] + 1);
    request.previous_broker_epoch = if was_clean { before.epoch.0 } else { -1 };
    let epoch = cluster.register(&request).unwrap();
    cluster.heartbeat(id, epoch, |_| {});
}

/// Sets or removes `min.insync.replicas`. Returns the error and the records.
fn set_min_isr(
    cluster: &mut Cluster,
    resource_type: i8,
    name: &str,
    value: Option<&str>,
) -> (Option<String>, Vec<MetadataRecord>) {
    let config = AlterableConfig {
        name: MIN_ISR.to_owned(),
        config_operation: i8::from(value.is_none()),
        value: value.map(str::to_owned),
    };
    let resource = AlterConfigsResource {
        resource_type,
        resource_name: name.to_owned(),
        configs: vec![config],
    };
    let request = IncrementalAlterConfigsRequest {
        resources: vec![resource],
        validate_only: false,
    };

    let response = cluster
        .controller
        .incremental_alter_configs(&request, &Requester::ThisProcess)
        .responses
        .remove(0);
    assert!([0, ErrorCode::InvalidConfig.code()].contains(&response.error_code));

    (response.error_message, cluster.commit())
}

fn set_level(cluster: &mut Cluster, level: i16) -> Vec<MetadataRecord> {
    let current = cluster.committed.feature_level(FEATURE).unwrap_or(0);
    let update = FeatureUpdateKey {
        feature: FEATURE.to_owned(),
        max_version_level: level,
        upgrade_type: if level < current { 2 } else { 1 },
        ..Default::default()
    };

    let request = UpdateFeaturesRequest {
        feature_updates: vec![update],
        ..Default::default()
    };
    assert_eq!(
        cluster.controller.update_features(&request).error_message,
        None
    );

    cluster.commit()
}

fn config(name: &str, value: Option<&str>) -> MetadataRecord {
    let name = name.to_owned();
    let value = value.map(str::to_owned);
    ConfigRecord {
        resource_type: BROKER,
        resource_name: name,
        name: MIN_ISR.to_owned(),
        value,
    }
    .into()
}

fn level(feature_level: i16) -> MetadataRecord {
    FeatureLevelRecord {
        name: FEATURE.to_owned(),
        feature_level,
    }
    .into()
}

#[test]
fn replicas_stay_eligible_if_they_leave_an_isr_below_the_minimum() {
    let mut cluster = cluster();
    lose(&mut cluster, &[3]);
    assert_eq!(
        state(&cluster),
        "1 [1, 2] [] []",
        "two in-sync replicas commit records that broker 3 does not get"
    );

    lose(&mut cluster, &[1]);
    assert_eq!(state(&cluster), "2 [2] [1] []");

    lose(&mut cluster, &[2]);
    assert_eq!(state(&cluster), "none [] [1, 2] [2]");

    come_back(&mut cluster, 3, true);
    assert_eq!(
        state(&cluster),
        "none [] [1, 2] [2]",
        "broker 3 may lack records"
    );

    come_back(&mut cluster, 1, true);
    assert_eq!(state(&cluster), "1 [1] [2] []");
}

#[test]
fn replicas_are_no_longer_eligible_once_the_isr_reaches_the_minimum() {
    let mut cluster = cluster();
    lose(&mut cluster, &[3, 2]);
    assert_eq!(state(&cluster), "1 [1] [2] []");

    come_back(&mut cluster, 3, true);

    let partition = cluster.partition("t", 0).clone();
    let member = |broker_id| BrokerState {
        broker_id,
        broker_epoch: -1,
    };
    let proposed = PartitionData {
        leader_epoch: partition.leader_epoch.0,
        partition_epoch: partition.partition_epoch.0,
        new_isr_with_epochs: vec![member(1), member(3)],
        ..Default::default()
    };

    let topic_id = cluster.committed.topic("t").unwrap().id.0;
    let request = AlterPartitionRequest {
        broker_id: 1,
        broker_epoch: cluster.committed.broker(BrokerId(1)).unwrap().epoch.0,
        topics: vec![TopicData {
            topic_id,
            partitions: vec![proposed],
        }],
    };

    assert_eq!(
        cluster.controller.alter_partition(&request).topics[0].partitions[0].error_code,
        0
    );

    cluster.commit();
    assert_eq!(state(&cluster), "1 [1, 3] [] []");
}

#[test]
fn broker_without_a_clean_shutdown_is_not_eligible() {
    let mut cluster = cluster();
    lose(&mut cluster, &[3, 2, 1]);
    assert_eq!(state(&cluster), "none [] [1, 2] [1]");

    come_back(&mut cluster, 1, false);
    assert_eq!(
        state(&cluster),
        "none [] [2] [1]",
        "broker 2 still has all records"
    );

    come_back(&mut cluster, 2, true);
    assert_eq!(state(&cluster), "2 [2] [] []");
}

#[test]
fn last_leader_leads_again_if_no_replica_is_eligible() {
    let mut cluster = cluster();
    lose(&mut cluster, &[3, 2, 1]);
    come_back(&mut cluster, 2, false);
    assert_eq!(state(&cluster), "none [] [1] [1]");

    come_back(&mut cluster, 1, false);
    assert_eq!(state(&cluster), "1 [1] [] []");

    let recovery = cluster.partition("t", 0).leader_recovery_state;
    assert_eq!(recovery, dohle_metadata::LeaderRecoveryState::Recovering);
}

#[test]
fn removed_replicas_are_not_eligible() {
    let mut cluster = cluster();
    lose(&mut cluster, &[3, 2]);

    let partitions = vec![ReassignablePartition {
        partition_index: 0,
        replicas: Some(vec![1]),
    }];
    let topics = vec![ReassignableTopic {
        name: "t".to_owned(),
        partitions,
    }];
    let request = AlterPartitionReassignmentsRequest {
        allow_replication_factor_change: true,
        topics,
        ..Default::default()
    };
    cluster.controller.alter_partition_reassignments(&request);
    cluster.commit();
    assert_eq!(state(&cluster), "1 [1] [] []");
}

#[test]
fn changes_of_the_minimum_clear_the_eligible_replicas() {
    let clear = |name: &str| {
        MetadataRecord::from(ClearElrRecord {
            topic_name: name.to_owned(),
        })
    };

    for (resource_type, name) in [(TOPIC, "t"), (BROKER, "")] {
        let mut cluster = cluster();
        lose(&mut cluster, &[3, 2]);
        assert_eq!(state(&cluster), "1 [1] [2] []");

        let (error, records) = set_min_isr(&mut cluster, resource_type, name, Some("3"));
        assert_eq!((error, records.last()), (None, Some(&clear(name))));
        assert_eq!(state(&cluster), "1 [1] [] []");
    }
}

#[test]
fn minimum_has_one_default_for_all_brokers() {
    let mut cluster = cluster();
    assert_eq!(
        cluster.committed.broker_overrides(None)[MIN_ISR],
        "2",
        "the value in the controller's file"
    );

    let own = "Broker-level min.insync.replicas cannot be altered while ELR is enabled.".to_owned();
    for value in [Some("1"), None] {
        assert_eq!(
            set_min_isr(&mut cluster, BROKER, "1", value),
            (Some(own.clone()), Vec::new())
        );
    }

    let removed =
        "Cluster-level min.insync.replicas cannot be removed while ELR is enabled.".to_owned();
    assert_eq!(
        set_min_isr(&mut cluster, BROKER, "", None),
        (Some(removed.clone()), Vec::new())
    );

    let resource = alter_configs_request::AlterConfigsResource {
        resource_type: BROKER,
        ..Default::default()
    };
    let request = AlterConfigsRequest {
        resources: vec![resource],
        validate_only: false,
    };
    let response = cluster
        .controller
        .alter_configs(&request, &Requester::ThisProcess)
        .responses
        .remove(0);

    assert_eq!(
        response.error_message,
        Some(removed),
        "a replacement of all values removes it, too"
    );
}

#[test]
fn upgrade_replaces_the_values_of_individual_brokers() {
    let mut cluster = Cluster::of(&[1, 2]);
    assert_eq!(set_min_isr(&mut cluster, BROKER, "2", Some("2")).0, None);
    assert_eq!(
        set_level(&mut cluster, 1),
        [config("", Some("1")), config("2", None), level(1)]
    );
    assert_eq!(set_level(&mut cluster, 1), [level(1)]);
    assert_eq!(set_level(&mut cluster, 0), [level(0)]);
    assert_eq!(set_min_isr(&mut cluster, BROKER, "", None).0, None);
}

#[test]
fn eligible_replicas_of_an_empty_isr_outlast_a_downgrade() {
    let mut cluster = cluster();
    lose(&mut cluster, &[3, 1, 2]);
    set_level(&mut cluster, 0);
    come_back(&mut cluster, 3, true);
    assert_eq!(state(&cluster), "none [] [1, 2] [2]");

    come_back(&mut cluster, 1, true);
    assert_eq!(state(&cluster), "1 [1] [] []");

    lose(&mut cluster, &[1]);
    assert_eq!(
        state(&cluster),
        "none [1] [] []",
        "the last in-sync replica stays in the ISR"
    );
}

#[test]
fn partition_without_a_leader_survives_an_upgrade() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    cluster.create_assigned("t", &[&[1]]);
    lose(&mut cluster, &[1]);
    set_level(&mut cluster, 1);
    assert_eq!(state(&cluster), "none [1] [] []");

    come_back(&mut cluster, 1, false);
    assert_eq!(state(&cluster), "1 [1] [] []");
}

#[test]
fn replica_that_has_lost_its_disk_does_not_lead() {
    let mut cluster = Cluster::with_features(&features::NEW_CLUSTER, 1, |_| {});
    cluster.join(1);
    cluster.create_assigned("t", &[&[1]]);

    let new = directory(1, 9);
    lose(&mut cluster, &[1]);

    let epoch = cluster
        .register(&BrokerRegistrationRequest {
            log_dirs: vec![new],
            ..registration(1, 2)
        })
        .unwrap();

    cluster.heartbeat(1, epoch, |_| {});
    assert_eq!(
        state(&cluster),
        "none [] [] [1]",
        "nobody knows yet whether the directory only has a new id"
    );

    for (directory, expected) in [
        (DirectoryId::LOST.0, "none [] [] []"),
        (new, "none [] [] []"),
    ] {
        assert_eq!(
            assign(&mut cluster, epoch, directory, None, 0),
            (0, Some(0))
        );
        assert_eq!(state(&cluster), expected);
    }
}

#[test]
fn unclean_election_prefers_replicas_that_have_kept_their_disks() {
    for (emptied, offline, elected) in [
        (&[1][..], "none [] [] [2, 3, 1]", "2 [2] [] []"),
        (&[1, 2], "none [] [] [3, 1, 2]", "3 [3] [] []"),
    ] {
        let mut cluster = cluster();
        lose(&mut cluster, &[3, 2, 1]);

        for id in [3, 2] {
            come_back(&mut cluster, id, false);
        }

        let epoch = cluster
            .register(&BrokerRegistrationRequest {
                previous_broker_epoch: -1,
                ..registration(1, 2)
            })
            .unwrap();

        for id in emptied {
            lose_log(&mut cluster, *id);
        }

        cluster.heartbeat(1, epoch, |_| {});
        assert_eq!(
            assign(&mut cluster, epoch, directory(1, 0), None, 0),
            (0, Some(0))
        );
        assert_eq!(state(&cluster), offline);

        let topic_partitions = Some(vec![TopicPartitions {
            topic: "t".to_owned(),
            partitions: vec![0],
        }]);
        let request = ElectLeadersRequest {
            election_type: 1,
            topic_partitions,
            ..Default::default()
        };
        cluster.controller.elect_leaders(&request, cluster.now);
        cluster.commit();
        assert_eq!(state(&cluster), elected);
    }
}
