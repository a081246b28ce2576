//! AlterConfigs and IncrementalAlterConfigs: results and messages are those of a Kafka 4.3.1 controller.

use std::net::Ipv4Addr;

use dohle_metadata::Replay;
use dohle_model::{BrokerId, TopicName};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::alter_configs_request::{
    AlterConfigsResource as LegacyResource, AlterableConfig as LegacyConfig,
};
use dohle_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use dohle_protocol::messages::{
    AlterConfigsRequest, CreateTopicsRequest, IncrementalAlterConfigsRequest,
};
use dohle_protocol::records::metadata::ConfigRecord;
use dohle_security::{ClientIdentity, Principal};

use super::cluster::{
    Cluster, new_topic, registration, registration_of_earlier_release, with_configs,
};
use crate::Requester;

const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const CLIENT_METRICS: i8 = 16;
const GROUP: i8 = 32;

pub(super) const SET: i8 = 0;
pub(super) const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

type Operations<'a> = &'a [(&'a str, i8, &'a str)];

/// Brokers 0 and 1 are live, and broker 1 is this node. There is a topic `t`.
fn cluster() -> Cluster {
    let mut cluster = Cluster::of(&[0]);
    assert_eq!(
        cluster.settings.config.node_id,
        BrokerId(1),
        "this node is broker 1"
    );

    cluster.join(1);
    cluster.create_assigned("t", &[&[1]]);
    cluster
}

fn resource(resource_type: i8, name: &str, operations: Operations<'_>) -> AlterConfigsResource {
    let config = |(name, config_operation, value): &(&str, i8, &str)| AlterableConfig {
        name: (*name).to_owned(),
        config_operation: *config_operation,
        value: (*config_operation != DELETE).then(|| (*value).to_owned()),
    };

    AlterConfigsResource {
        resource_type,
        resource_name: name.to_owned(),
        configs: operations.iter().map(config).collect(),
    }
}

type Outcome = (i16, Option<String>);

fn alter(
    cluster: &mut Cluster,
    resources: Vec<AlterConfigsResource>,
    validate_only: bool,
) -> Vec<Outcome> {
    let names: Vec<_> = resources
        .iter()
        .map(|it| (it.resource_type, it.resource_name.clone()))
        .collect();

    let response = cluster.controller.incremental_alter_configs(
        &IncrementalAlterConfigsRequest {
            resources,
            validate_only,
        },
        &Requester::ThisProcess,
    );

    let answered = response
        .responses
        .iter()
        .map(|it| (it.resource_type, it.resource_name.clone()));
    assert_eq!(
        answered.collect::<Vec<_>>(),
        names,
        "one result per resource, in request order"
    );

    response
        .responses
        .into_iter()
        .map(|it| (it.error_code, it.error_message))
        .collect()
}

/// Changes the configuration of one resource and commits.
pub(super) fn alter_one(
    cluster: &mut Cluster,
    resource_type: i8,
    name: &str,
    operations: Operations<'_>,
) -> Outcome {
    let outcome = alter(
        cluster,
        vec![resource(resource_type, name, operations)],
        false,
    )
    .remove(0);

    cluster.commit();
    outcome
}

#[track_caller]
fn sets(cluster: &mut Cluster, resource_type: i8, name: &str, operations: Operations<'_>) {
    assert_eq!(
        alter_one(cluster, resource_type, name, operations),
        (0, None)
    );
}

#[track_caller]
fn refuses(
    cluster: &mut Cluster,
    resource_type: i8,
    name: &str,
    operations: Operations<'_>,
    code: ErrorCode,
    message: &str,
) {
    let before = cluster.committed.at(0);
    let outcome = alter_one(cluster, resource_type, name, operations);
    assert_eq!(
        outcome,
        (code.code(), Some(message.to_owned())),
        "{name} {operations:?}"
    );
    assert_eq!(cluster.committed.at(0), before);
}

/// `name=value` for each override of a topic.
fn overrides(cluster: &Cluster, topic: &str) -> Vec<String> {
    let overrides = cluster.committed.topic_overrides(&TopicName::from(topic));
    overrides
        .iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect()
}

#[test]
fn topic_configuration_can_be_set_and_removed() {
    let mut cluster = cluster();
    sets(
        &mut cluster,
        TOPIC,
        "t",
        &[
            ("retention.ms", SET, "5"),
            ("cleanup.policy", APPEND, "compact"),
        ],
    );

    assert_eq!(
        overrides(&cluster, "t"),
        ["cleanup.policy=delete,compact", "retention.ms=5"]
    );

    sets(
        &mut cluster,
        TOPIC,
        "t",
        &[
            ("cleanup.policy", SUBTRACT, "delete"),
            ("retention.ms", DELETE, ""),
        ],
    );

    assert_eq!(overrides(&cluster, "t"), ["cleanup.policy=compact"]);

    sets(&mut cluster, TOPIC, "t", &[("segment.ms", DELETE, "")]);

    let response = alter(
        &mut cluster,
        vec![resource(TOPIC, "t", &[("cleanup.policy", SET, "compact")])],
        false,
    );
    assert_eq!(response, [(0, None)]);
    assert!(cluster.commit().is_empty(), "nothing has changed");
}

#[test]
fn configuration_is_validated_before_the_existence_of_the_topic() {
    let mut cluster = cluster();
    let invalid = ErrorCode::InvalidConfig;
    sets(
        &mut cluster,
        TOPIC,
        "t",
        &[("min.compaction.lag.ms", SET, "100")],
    );

    for (name, operations, code, message) in [
        (
            "",
            &[("x", SET, "1")][..],
            ErrorCode::InvalidRequest,
            "Default topic resources are not allowed.",
        ),
        (
            "a b",
            &[("x", SET, "1")],
            ErrorCode::InvalidTopicException,
            "Topic name is invalid: 'a b' contains one or more characters other than ASCII alphanumerics, '.', '_' and '-'",
        ),
        (
            "nowhere",
            &[("x", SET, "1")],
            invalid,
            "Unknown topic config name: x",
        ),
        (
            "nowhere",
            &[("retention.ms", SET, "1")],
            ErrorCode::UnknownTopicOrPartition,
            "The topic 'nowhere' does not exist.",
        ),
        (
            "t",
            &[("retention.ms", SET, "abc")],
            invalid,
            "Invalid value abc for configuration retention.ms: Not a number of type LONG",
        ),
        (
            "t",
            &[("max.compaction.lag.ms", SET, "50")],
            invalid,
            "conflict topic config setting min.compaction.lag.ms (100) > max.compaction.lag.ms (50)",
        ),
        (
            "t",
            &[
                ("cleanup.policy", SUBTRACT, "delete"),
                ("retention.ms", APPEND, "5"),
            ],
            invalid,
            "Can't APPEND to key retention.ms because its type is not LIST.",
        ),
        (
            "t",
            &[("zzz", SUBTRACT, "5")],
            invalid,
            "Can't SUBTRACT to key zzz because its type is not LIST.",
        ),
    ] {
        refuses(&mut cluster, TOPIC, name, operations, code, message);
    }

    let long = "x".repeat(40_000);
    refuses(
        &mut cluster,
        TOPIC,
        "t",
        &[("follower.replication.throttled.replicas", SET, &long)],
        invalid,
        "The configuration value cannot be added because it exceeds the maximum value size of 32767 bytes.",
    );
}

#[test]
fn brokers() {
    let mut cluster = cluster();
    sets(
        &mut cluster,
        BROKER,
        "1",
        &[("log.retention.ms", SET, "5"), ("zzz", SET, "x")],
    );

    sets(
        &mut cluster,
        BROKER,
        "",
        &[("log.cleanup.policy", APPEND, "compact")],
    );

    assert_eq!(
        cluster.committed.broker_overrides(Some(BrokerId(1))).len(),
        2
    );
    assert_eq!(
        cluster.committed.broker_overrides(None)["log.cleanup.policy"],
        "delete,compact"
    );

    // Recorded again although nothing has changed.
    let again = vec![resource(BROKER, "1", &[("log.retention.ms", SET, "5")])];
    assert_eq!(alter(&mut cluster, again, false), [(0, None)]);
    assert_eq!(cluster.commit().len(), 1);

    for (name, code, message) in [
        (
            "9",
            ErrorCode::BrokerIdNotRegistered,
            "No node with id 9 found.",
        ),
        (
            "x",
            ErrorCode::InvalidRequest,
            "Unable to parse broker name as a base 10 number.",
        ),
        (
            "-1",
            ErrorCode::InvalidRequest,
            "Invalid negative broker ID.",
        ),
    ] {
        refuses(
            &mut cluster,
            BROKER,
            name,
            &[("log.retention.ms", SET, "5")],
            code,
            message,
        );
    }
}

#[test]
fn groups_and_client_metrics() {
    let mut cluster = cluster();
    sets(
        &mut cluster,
        GROUP,
        "g",
        &[("consumer.session.timeout.ms", SET, "50000")],
    );

    sets(
        &mut cluster,
        CLIENT_METRICS,
        "m",
        &[("metrics", SET, "a,b"), ("interval.ms", SET, "1000")],
    );

    assert_eq!(cluster.committed.configured().count(), 2);

    let not_a_list = |operation: &str, name: &str| {
        format!("Can't {operation} to key {name} because its type is not LIST.")
    };
    for (resource_type, name, operations, code, message) in [
        (
            GROUP,
            "",
            &[("consumer.session.timeout.ms", SET, "50000")][..],
            ErrorCode::InvalidRequest,
            "Default group resources are not allowed.".to_owned(),
        ),
        (
            GROUP,
            "g",
            &[("zzz", SET, "5")],
            ErrorCode::InvalidConfig,
            "Unknown group config name: zzz".to_owned(),
        ),
        (
            GROUP,
            "g",
            &[("consumer.session.timeout.ms", APPEND, "5")],
            ErrorCode::InvalidConfig,
            not_a_list("APPEND", "consumer.session.timeout.ms"),
        ),
        (
            CLIENT_METRICS,
            "m",
            &[("metrics", APPEND, "c")],
            ErrorCode::InvalidConfig,
            not_a_list("APPEND", "metrics"),
        ),
        (
            CLIENT_METRICS,
            "",
            &[("metrics", SET, "c")],
            ErrorCode::InvalidRequest,
            "Subscription name can't be empty".to_owned(),
        ),
        (
            CLIENT_METRICS,
            "m",
            &[("match", SET, "c")],
            ErrorCode::InvalidConfig,
            "Illegal client matching pattern: c".to_owned(),
        ),
    ] {
        refuses(
            &mut cluster,
            resource_type,
            name,
            operations,
            code,
            &message,
        );
    }

    sets(
        &mut cluster,
        GROUP,
        "g",
        &[("consumer.session.timeout.ms", DELETE, "")],
    );

    assert_eq!(
        cluster.committed.configured().count(),
        1,
        "a group without configuration is not listed"
    );
}

#[test]
fn each_resource_has_its_own_result() {
    let mut cluster = cluster();
    let good = || resource(TOPIC, "t", &[("retention.ms", SET, "5")]);
    let bad = || resource(TOPIC, "nowhere", &[("retention.ms", SET, "5")]);
    let outcomes = alter(&mut cluster, vec![bad(), good()], true);
    assert_eq!(
        outcomes.iter().map(|it| it.0).collect::<Vec<_>>(),
        [ErrorCode::UnknownTopicOrPartition.code(), 0]
    );
    assert!(cluster.commit().is_empty(), "validate_only changes nothing");

    alter(&mut cluster, vec![bad(), good()], false);
    assert_eq!(cluster.commit().len(), 1);

    let duplicate = (
        ErrorCode::InvalidRequest.code(),
        Some("Duplicate resource.".to_owned()),
    );
    let other = resource(GROUP, "t", &[("consumer.session.timeout.ms", SET, "50000")]);
    let outcomes = alter(&mut cluster, vec![good(), other, good(), good()], false);
    assert_eq!(
        outcomes,
        [duplicate.clone(), (0, None), duplicate.clone(), duplicate]
    );
    assert_eq!(cluster.commit().len(), 1);

    let unknown = (
        ErrorCode::UnsupportedVersion.code(),
        Some("Unknown resource type 8.".to_owned()),
    );
    assert_eq!(
        alter(&mut cluster, vec![resource(8, "1", &[])], false),
        [unknown]
    );

    let nothing = (ErrorCode::UnknownServerError.code(), None);
    let outcomes = alter(
        &mut cluster,
        vec![good(), resource(TOPIC, "t2", &[("x", 7, "")])],
        false,
    );
    assert_eq!(outcomes, [nothing.clone(), nothing]);
}

#[test]
fn request_with_too_many_changes_is_rejected_as_a_whole() {
    let mut cluster = cluster();
    let names: Vec<String> = (0..10_000).map(|number| format!("x{number}")).collect();
    let operations: Vec<_> = names.iter().map(|name| (name.as_str(), SET, "1")).collect();
    let good = || resource(TOPIC, "t", &[("retention.ms", SET, "5")]);
    let outcomes = alter(
        &mut cluster,
        vec![good(), resource(BROKER, "1", &operations)],
        false,
    );

    let message = "Unable to perform excessively large batch operation.";
    let refusal = (ErrorCode::PolicyViolation.code(), Some(message.to_owned()));
    assert_eq!(outcomes, [refusal.clone(), refusal]);
    assert!(cluster.commit().is_empty());
    assert_eq!(
        alter(
            &mut cluster,
            vec![resource(BROKER, "1", &operations)],
            false
        ),
        [(0, None)]
    );
}

fn replace(
    cluster: &mut Cluster,
    resource_type: i8,
    name: &str,
    configs: &[(&str, &str)],
) -> Outcome {
    let config = |(name, value): &(&str, &str)| LegacyConfig {
        name: (*name).to_owned(),
        value: Some((*value).to_owned()),
    };
    let resource = LegacyResource {
        resource_type,
        resource_name: name.to_owned(),
        configs: configs.iter().map(config).collect(),
    };
    let request = AlterConfigsRequest {
        resources: vec![resource],
        validate_only: false,
    };

    let mut response = cluster
        .controller
        .alter_configs(&request, &Requester::ThisProcess)
        .responses;
    cluster.commit();

    let result = response.remove(0);
    assert_eq!(
        (result.resource_type, result.resource_name.as_str()),
        (resource_type, name)
    );

    (result.error_code, result.error_message)
}

#[test]
fn legacy_requests_replace_the_whole_configuration() {
    let mut cluster = cluster();
    sets(
        &mut cluster,
        TOPIC,
        "t",
        &[("retention.ms", SET, "5"), ("segment.ms", SET, "6")],
    );

    assert_eq!(
        replace(
            &mut cluster,
            TOPIC,
            "t",
            &[("segment.ms", "7"), ("flush.ms", "8")]
        ),
        (0, None)
    );
    assert_eq!(overrides(&cluster, "t"), ["flush.ms=8", "segment.ms=7"]);

    let invalid = (
        ErrorCode::InvalidConfig.code(),
        Some("Unknown topic config name: x".to_owned()),
    );
    assert_eq!(replace(&mut cluster, TOPIC, "t", &[("x", "7")]), invalid);
    assert_eq!(replace(&mut cluster, TOPIC, "t", &[]), (0, None));
    assert!(overrides(&cluster, "t").is_empty());
    assert_eq!(
        replace(
            &mut cluster,
            GROUP,
            "g",
            &[("share.auto.offset.reset", "earliest")]
        ),
        (0, None)
    );
    assert_eq!(cluster.committed.group_overrides("g").len(), 1);
}

#[test]
fn new_topics_use_dynamic_defaults_immediately() {
    let mut cluster = cluster();
    let shown = |cluster: &mut Cluster, name: &str, property: &str| {
        let topics = vec![with_configs(
            new_topic(name, 1, 1),
            &[("segment.bytes", Some("2097152"))],
        )];
        let response = cluster.controller.create_topics(
            &CreateTopicsRequest {
                topics,
                ..Default::default()
            },
            &Requester::Node,
            cluster.now,
        );

        let configs = response.topics[0].configs.clone().unwrap();
        let config = configs
            .into_iter()
            .find(|config| config.name == property)
            .unwrap();
        (config.value.unwrap(), config.config_source)
    };

    assert_eq!(
        shown(&mut cluster, "a", "retention.ms"),
        ("604800000".to_owned(), 5)
    );
    assert_eq!(
        shown(&mut cluster, "b", "segment.bytes"),
        ("2097152".to_owned(), 1)
    );

    alter(
        &mut cluster,
        vec![resource(BROKER, "", &[("log.retention.ms", SET, "5000")])],
        false,
    );

    assert_eq!(
        shown(&mut cluster, "c", "retention.ms"),
        ("5000".to_owned(), 3),
        "in the same batch"
    );

    cluster.commit();
    sets(
        &mut cluster,
        BROKER,
        "1",
        &[("log.retention.ms", SET, "6000")],
    );

    sets(
        &mut cluster,
        BROKER,
        "0",
        &[("log.retention.ms", SET, "7000")],
    );

    assert_eq!(
        shown(&mut cluster, "d", "retention.ms"),
        ("6000".to_owned(), 2)
    );

    cluster.commit();
    cluster.fail_over();
    assert_eq!(
        shown(&mut cluster, "e", "retention.ms"),
        ("6000".to_owned(), 2),
        "the next leader uses them too"
    );

    cluster.commit();
    sets(
        &mut cluster,
        BROKER,
        "1",
        &[("log.retention.ms", DELETE, "")],
    );

    assert_eq!(
        shown(&mut cluster, "f", "retention.ms"),
        ("5000".to_owned(), 3)
    );
}

#[test]
fn client_of_a_controller_may_only_uncordon_directories() {
    let mut cluster = cluster();
    let client = ClientIdentity {
        principal: Principal::anonymous(),
        address: Ipv4Addr::LOCALHOST.into(),
        client_id: None,
        knows_quota_errors: true,
    };

    let [direct, forwarded] = [false, true].map(|is_forwarded| Requester::Client {
        client: client.clone(),
        is_forwarded,
    });

    let mut set = |value: &str, requester: &Requester| {
        let resources = vec![resource(BROKER, "0", &[("cordoned.log.dirs", SET, value)])];
        let request = IncrementalAlterConfigsRequest {
            resources,
            validate_only: false,
        };
        let result = cluster
            .controller
            .incremental_alter_configs(&request, requester)
            .responses
            .remove(0);
        (result.error_code, result.error_message.unwrap_or_default())
    };

    assert_eq!(
        set("/a", &Requester::Node).0,
        0,
        "the broker has checked it"
    );
    assert_eq!(set("/a,/b", &forwarded).0, 0, "the broker has checked it");
    assert_eq!(set("/b", &direct).0, 0);

    let (code, message) = set("/a, /b", &direct);
    assert_eq!(code, ErrorCode::InvalidConfig.code());
    assert!(message.contains("must be a subset"), "{message}");
    assert_eq!(set("", &direct).0, 0);
}

#[test]
fn settings_of_kafka_4_4_wait_until_every_node_knows_them() {
    const LIMIT: &str = "max.decompressed.message.bytes";

    let mut cluster = Cluster::with_features(&[("metadata.version", 30)], 1, |_| {});
    cluster.join(1);
    cluster.create_assigned("t", &[&[1]]);
    cluster
        .register(&registration_of_earlier_release(2))
        .unwrap();

    for (resource_type, setting, value) in [
        (TOPIC, LIMIT, "1000"),
        (GROUP, "errors.deadletterqueue.topic.name", "dlq.a"),
    ] {
        let (code, message) = alter_one(&mut cluster, resource_type, "t", &[(setting, SET, value)]);
        assert!(
            code == 40 && message.unwrap().contains("broker 2 runs Apache Kafka"),
            "{setting}"
        );
    }

    let created = cluster.create(vec![with_configs(
        new_topic("u", 1, 1),
        &[(LIMIT, Some("1000"))],
    )]);
    assert_eq!(created[0].error_code, 40);

    sets(
        &mut cluster,
        TOPIC,
        "t",
        &[("retention.ms", SET, "1"), (LIMIT, DELETE, "")],
    );

    cluster.register(&registration(2, 2)).unwrap();
    sets(&mut cluster, TOPIC, "t", &[(LIMIT, SET, "1000")]);
}

#[test]
fn settings_that_kafka_3_9_has_stored_do_not_block_other_changes() {
    let mut cluster = cluster();
    let mut replay = Replay::new(
        cluster.committed.clone(),
        cluster.committed.metadata_offset() + 1,
    );
    for (name, value) in [("message.format.version", "3.0"), ("segment.bytes", "1024")] {
        let resource_name = "t".to_owned();
        let name = name.to_owned();
        let value = Some(value.to_owned());
        replay
            .apply(
                &ConfigRecord {
                    resource_type: TOPIC,
                    resource_name,
                    name,
                    value,
                }
                .into(),
            )
            .unwrap();
    }

    cluster.committed = replay.finish().to;
    cluster.fail_over();
    sets(&mut cluster, TOPIC, "t", &[("retention.ms", SET, "5")]);

    for refused in [
        ("segment.bytes", SET, "2048"),
        ("message.format.version", SET, "2.8"),
    ] {
        assert_eq!(
            alter_one(&mut cluster, TOPIC, "t", &[refused]).0,
            ErrorCode::InvalidConfig.code()
        );
    }

    sets(
        &mut cluster,
        TOPIC,
        "t",
        &[("message.format.version", DELETE, "")],
    );

    let stored = cluster.committed.topic_overrides(&TopicName::from("t"));
    assert_eq!(
        stored.keys().collect::<Vec<_>>(),
        ["retention.ms", "segment.bytes"]
    );
}

#[test]
fn own_settings_need_dohle_version() {
    let mut cluster = cluster();
    let own = [
        (BROKER, "", "auto.balance.enable"),
        (TOPIC, "t", "auto.balance.enable"),
        (GROUP, "g", "consumer.heartbeat.hold.enable"),
    ];

    let new = || {
        vec![with_configs(
            new_topic("u", 1, 1),
            &[("auto.balance.enable", Some("false"))],
        )]
    };

    let refusal = |cluster: &mut Cluster, (kind, name, setting), value| {
        let (code, message) = alter_one(cluster, kind, name, &[(setting, SET, value)]);
        assert_eq!(code, ErrorCode::InvalidConfig.code());
        message.unwrap()
    };

    for it in own {
        assert!(refusal(&mut cluster, it, "false").contains("--feature dohle.version=1"));
    }

    assert!(
        cluster
            .create(new())
            .remove(0)
            .error_message
            .unwrap()
            .contains("--feature dohle.version=1")
    );
    assert_eq!(cluster.raise_dohle_version(), None);

    for it in own {
        assert!(refusal(&mut cluster, it, "no").starts_with("Invalid value no"));
        sets(&mut cluster, it.0, it.1, &[(it.2, SET, "false")]);
    }

    assert_eq!(cluster.create(new())[0].error_message, None);
}
