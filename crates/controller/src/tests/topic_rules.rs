//! The rules for topics hold for each request that creates, changes or deletes one.

use std::net::Ipv4Addr;

use dohle_config::ServerConfig;
use dohle_metadata::config_resource_type::{BROKER, TOPIC};
use dohle_metadata::features::TOPIC_RULES;
use dohle_model::{TopicName, Uuid};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::alter_configs_request::AlterConfigsResource as LegacyResource;
use dohle_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use dohle_protocol::messages::controller_registration_request::Feature;
use dohle_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use dohle_protocol::messages::create_topics_request::CreatableTopic;
use dohle_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use dohle_protocol::messages::{
    AlterConfigsRequest, AlterPartitionReassignmentsRequest, ControllerRegistrationRequest,
    CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest,
    IncrementalAlterConfigsRequest,
};
use dohle_security::{ClientIdentity, Principal};

use super::cluster::{Cluster, feature, new_topic, registration, with_configs};
use super::config_changes::{DELETE, SET};
use crate::topic_gate::{self, Origin};
use crate::{Requester, RuleEnforcement, protection_of_records, standing_violation};

/// The error code and the message.
type Outcome = (i16, Option<String>);

const DONE: Outcome = (0, None);

fn client() -> Requester {
    Requester::Client {
        client: ClientIdentity {
            principal: Principal::anonymous(),
            address: Ipv4Addr::LOCALHOST.into(),
            client_id: None,
            knows_quota_errors: true,
        },
        is_forwarded: true,
    }
}

/// Brokers 1 to 3 and controller 1, whose files have no rules. Topic `old` has two partitions on broker 1.
fn cluster() -> Cluster {
    let mut cluster = Cluster::new(1, |_| {});
    for id in 1..=3 {
        let mut request = registration(id, 1);
        request.features.push(feature(TOPIC_RULES, 0, 1));
        let epoch = cluster.register(&request).unwrap();
        cluster.heartbeat(id, epoch, |_| {});
    }

    register_controller(&mut cluster, 1, Some(1));
    cluster.create_assigned("old", &[&[1], &[1]]);
    cluster
}

fn register_controller(cluster: &mut Cluster, controller_id: i32, digest: Option<i16>) {
    let mark = digest.map(|max_supported_version| Feature {
        name: TOPIC_RULES.to_owned(),
        min_supported_version: 0,
        max_supported_version,
    });

    cluster
        .controller
        .register_controller(&ControllerRegistrationRequest {
            controller_id,
            incarnation_id: Uuid([digest.map_or(0, |it| it.to_le_bytes()[0]); 16]),
            features: mark.into_iter().collect(),
            ..Default::default()
        });
    cluster.commit();
}

/// Sets `NAME=VALUE`, and deletes `NAME`.
fn alter(cluster: &mut Cluster, resource_type: i8, name: &str, changes: &[&str]) -> Outcome {
    let config = |change: &&str| {
        let (name, value) = change.split_once('=').unzip();
        AlterableConfig {
            name: name.unwrap_or(change).to_owned(),
            config_operation: if value.is_some() { SET } else { DELETE },
            value: value.map(str::to_owned),
        }
    };

    let request = IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type,
            resource_name: name.to_owned(),
            configs: changes.iter().map(config).collect(),
        }],
        validate_only: false,
    };

    let result = cluster
        .controller
        .incremental_alter_configs(&request, &client())
        .responses
        .remove(0);
    cluster.commit();
    (result.error_code, result.error_message)
}

fn with_rules(rules: &[&str]) -> Cluster {
    let mut cluster = cluster();
    assert_eq!(alter(&mut cluster, BROKER, "", rules), DONE);
    cluster
}

fn effective(cluster: &Cluster) -> ServerConfig {
    let (layers, _) = dohle_config::DynamicLayers::of_stored(
        cluster.committed.broker_overrides(None),
        Default::default(),
    );
    cluster.settings.config.with_layers(&layers).unwrap().0
}

fn create(cluster: &mut Cluster, topic: CreatableTopic, validate_only: bool) -> Outcome {
    let request = CreateTopicsRequest {
        topics: vec![topic],
        validate_only,
        ..Default::default()
    };

    let result = cluster
        .controller
        .create_topics(&request, &client(), cluster.now)
        .topics
        .remove(0);
    cluster.commit();
    (result.error_code, result.error_message)
}

fn grow(cluster: &mut Cluster, name: &str, count: i32) -> Outcome {
    let request = CreatePartitionsRequest {
        topics: vec![CreatePartitionsTopic {
            name: name.to_owned(),
            count,
            assignments: None,
        }],
        ..Default::default()
    };

    let result = cluster
        .controller
        .create_partitions(&request, &client(), cluster.now)
        .results
        .remove(0);
    cluster.commit();
    (result.error_code, result.error_message)
}

fn reassign(cluster: &mut Cluster, replicas: Option<&[i32]>) -> Outcome {
    let request = AlterPartitionReassignmentsRequest {
        topics: vec![ReassignableTopic {
            name: "old".to_owned(),
            partitions: vec![ReassignablePartition {
                partition_index: 0,
                replicas: replicas.map(<[i32]>::to_vec),
            }],
        }],
        ..Default::default()
    };

    let mut response = cluster.controller.alter_partition_reassignments(&request);
    cluster.commit();
    let result = response.responses.remove(0).partitions.remove(0);
    (result.error_code, result.error_message)
}

fn delete(cluster: &mut Cluster, name: &str) -> Outcome {
    let request = DeleteTopicsRequest {
        topic_names: vec![name.to_owned()],
        ..Default::default()
    };

    let result = cluster
        .controller
        .delete_topics(&request, &client(), cluster.now)
        .responses
        .remove(0);
    cluster.commit();
    (result.error_code, result.error_message)
}

#[track_caller]
fn assert_refused((code, message): Outcome, expected: &str) {
    assert_eq!(code, ErrorCode::PolicyViolation.code(), "{message:?}");
    assert!(message.as_ref().unwrap().contains(expected), "{message:?}");
}

#[test]
fn creation_is_judged_with_its_defaults_and_also_when_it_is_only_validated() {
    let mut cluster = with_rules(&["topic.rules.replication.factor.min=3"]);
    let message = "The topic 'a' cannot have a replication factor of 1: topic.rules.replication.factor.min demands at least 3";

    assert_refused(create(&mut cluster, new_topic("a", -1, -1), false), message);
    assert_refused(create(&mut cluster, new_topic("a", 1, 1), true), message);
    assert!(cluster.committed.topic("a").is_none());

    assert_eq!(create(&mut cluster, new_topic("a", 1, 3), false), DONE);

    let (code, _) = create(&mut cluster, new_topic("old", 1, 1), false);
    assert_eq!(
        code,
        ErrorCode::TopicAlreadyExists.code(),
        "applications create their topics at each start"
    );
}

#[test]
fn partitions_grow_up_to_the_limit_although_other_rules_are_broken() {
    let mut cluster = with_rules(&[
        "topic.rules.partitions.max=3",
        "topic.rules.replication.factor.min=2",
    ]);

    assert_refused(grow(&mut cluster, "old", 4), "at most 3");
    assert_eq!(grow(&mut cluster, "old", 3), DONE);
}

#[test]
fn reassignment_may_keep_or_improve_the_replication_factor_and_be_cancelled() {
    let mut cluster = with_rules(&["topic.rules.replication.factor.min=3"]);

    assert_eq!(reassign(&mut cluster, Some(&[2])), DONE);
    assert_eq!(reassign(&mut cluster, None), DONE);

    assert_eq!(reassign(&mut cluster, Some(&[1, 2])), DONE);
    assert_refused(reassign(&mut cluster, Some(&[1])), "at least 3");
    assert_eq!(reassign(&mut cluster, None), DONE);
}

#[test]
fn new_partition_does_not_keep_the_replicas_of_a_move_against_a_rule() {
    let mut cluster = with_rules(&["topic.rules.replication.factor.max=1"]);
    assert_eq!(reassign(&mut cluster, Some(&[2])), DONE);

    assert_refused(grow(&mut cluster, "old", 3), "a replication factor of 2");
}

#[test]
fn setting_cannot_be_changed_or_removed_against_a_rule() {
    let mut cluster = with_rules(&["topic.rules.config.retention.ms.max=1000"]);

    assert_eq!(alter(&mut cluster, TOPIC, "old", &["segment.ms=5"]), DONE);
    assert_eq!(
        alter(&mut cluster, TOPIC, "old", &["retention.ms=2000"]),
        DONE
    );
    assert_refused(
        alter(&mut cluster, TOPIC, "old", &["retention.ms=-1"]),
        "at most 1000",
    );
    assert_refused(
        alter(&mut cluster, TOPIC, "old", &["retention.ms"]),
        "by default",
    );

    let replacement = AlterConfigsRequest {
        resources: vec![LegacyResource {
            resource_type: TOPIC,
            resource_name: "old".to_owned(),
            configs: Vec::new(),
        }],
        validate_only: true,
    };
    let result = cluster
        .controller
        .alter_configs(&replacement, &client())
        .responses
        .remove(0);
    assert_refused((result.error_code, result.error_message), "by default");
}

#[test]
fn protected_topic_is_deleted_only_after_its_rule() {
    let mut cluster = with_rules(&["topic.rules.protected=true"]);
    assert_refused(
        delete(&mut cluster, "old"),
        "while topic.rules.protected is true",
    );

    let config = effective(&cluster);
    assert!(protection_of_records(&config, &"app-counts-changelog".into()).is_some());
    assert!(protection_of_records(&config, &"app-counts-repartition".into()).is_none());

    assert_eq!(
        alter(&mut cluster, BROKER, "", &["topic.rules.protected"]),
        DONE
    );
    assert_eq!(delete(&mut cluster, "old"), DONE);
}

#[test]
fn client_gains_no_exemption_by_a_name() {
    let mut cluster = with_rules(&[
        "topic.rules.partitions.max=3",
        "topic.rules.name.pattern=team-.*",
        "topic.rules.replication.factor.min=2",
    ]);

    assert_refused(
        create(&mut cluster, new_topic("__consumer_offsets", 50, 1), false),
        "topic.rules.",
    );
    assert_eq!(
        cluster.create(vec![new_topic("__consumer_offsets", 50, 1)])[0].error_code,
        0
    );
    assert_eq!(grow(&mut cluster, "__consumer_offsets", 60), DONE);

    let of_registry = |name, partitions, replicas| {
        with_configs(
            new_topic(name, partitions, replicas),
            &[("cleanup.policy", Some("compact"))],
        )
    };
    assert_refused(
        create(&mut cluster, of_registry("_schemas", 2, 2), false),
        "name.pattern",
    );
    assert_refused(
        create(&mut cluster, of_registry("_schemas", 1, 1), false),
        "at least 2",
    );
    assert_eq!(
        create(&mut cluster, of_registry("_schemas", 1, 2), false),
        DONE
    );
    assert_eq!(
        create(&mut cluster, of_registry("_schemas-guard", 1, 2), false),
        DONE
    );
    assert_refused(grow(&mut cluster, "_schemas", 4), "at most 3");
}

#[test]
fn nodes_mirrors_and_restores_are_exempt() {
    let cluster = with_rules(&["topic.rules.partitions.max=1"]);
    let config = effective(&cluster);
    let overrides = Default::default();
    let state = topic_gate::state_of(cluster.committed.topic("old").unwrap(), &overrides);

    for (origin, is_allowed) in [
        (Origin::Client, false),
        (Origin::DirectClient, false),
        (Origin::Node, true),
        (Origin::Mirror, true),
        (Origin::Restore, true),
    ] {
        let judged = topic_gate::check(&config, origin, &TopicName::from("a"), None, Some(&state));
        assert_eq!(judged.is_ok(), is_allowed, "{origin:?}");
    }
}

#[test]
fn one_partition_with_too_few_replicas_breaks_the_rule_for_its_topic() {
    let mut cluster = with_rules(&["topic.rules.replication.factor.min=2"]);
    assert_eq!(reassign(&mut cluster, Some(&[1, 2])), DONE);

    let image = &cluster.committed;
    let violation = standing_violation(&effective(&cluster), image, image.topic("old").unwrap());
    assert_eq!(violation.unwrap().found, "a replication factor of 1");
}

#[test]
fn rule_is_refused_unless_it_is_sound_and_every_node_would_enforce_it() {
    let mut cluster = with_rules(&["topic.rules.partitions.max=3"]);
    let mut refusal = |name, rule| {
        alter(&mut cluster, BROKER, name, &[rule])
            .1
            .unwrap_or_default()
    };

    assert!(refusal("", "topic.rules.partitions.min=4").contains("contradicts"));
    assert!(refusal("", "topic.rules.partitions=4").contains("no such rule"));
    assert!(refusal("1", "topic.rules.partitions.min=2").contains("without a broker id"));

    register_controller(&mut cluster, 7, None);
    let (_, message) = alter(&mut cluster, BROKER, "", &["topic.rules.partitions.min=2"]);
    assert!(message.unwrap().contains("node 7 would not enforce"));
    assert_eq!(
        alter(&mut cluster, BROKER, "", &["topic.rules.partitions.max"]),
        DONE
    );
}

#[test]
fn registrations_show_the_nodes_that_would_judge_differently() {
    let mut cluster = cluster();
    assert!(!RuleEnforcement::of(&cluster.committed, &[]).has_static_rules());

    register_controller(&mut cluster, 7, Some(99));
    let enforcement = RuleEnforcement::of(&cluster.committed, &[1, 7, 8]);

    assert!(enforcement.has_static_rules());
    assert_eq!(enforcement.nodes_with_other_rules(), [7]);
    assert_eq!(enforcement.nodes_without_support().collect::<Vec<_>>(), [8]);
}
