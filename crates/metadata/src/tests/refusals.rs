//! Invalid and unsupported records, which must stop a node.

use std::sync::Arc;

use dohle_model::Uuid;
use dohle_protocol::records::metadata::{
    AccessControlEntryRecord, BeginTransactionRecord, BrokerRegistrationChangeRecord,
    ClearElrRecord, ConfigRecord, EndTransactionRecord, FeatureLevelRecord, FenceBrokerRecord,
    MetadataRecord, PartitionChangeRecord, PartitionRecord, ProducerIdsRecord,
    RegisterBrokerRecord, RemoveAccessControlEntryRecord, RemoveTopicRecord,
    RemoveUserScramCredentialRecord, TopicRecord, UnregisterBrokerRecord,
};

use crate::{Image, Replay};

const TOPIC: Uuid = Uuid([7; 16]);

fn partition() -> PartitionRecord {
    PartitionRecord {
        partition_id: 0,
        topic_id: TOPIC,
        replicas: vec![1, 2],
        isr: vec![1],
        leader: 1,
        leader_epoch: 0,
        partition_epoch: 0,
        directories: vec![Uuid([1; 16]), Uuid([2; 16])],
        ..Default::default()
    }
}

/// A topic `orders` with partition 0, broker 1 with epoch 4, and producer ids allocated up to 1000.
fn image() -> Arc<Image> {
    let records: Vec<MetadataRecord> = vec![
        RegisterBrokerRecord {
            broker_id: 1,
            broker_epoch: 4,
            ..Default::default()
        }
        .into(),
        TopicRecord {
            name: "orders".to_owned(),
            topic_id: TOPIC,
        }
        .into(),
        partition().into(),
        ProducerIdsRecord {
            next_producer_id: 1000,
            ..Default::default()
        }
        .into(),
    ];

    Arc::new(Image::from_records(0, &records).unwrap())
}

#[track_caller]
fn check(record: impl Into<MetadataRecord>, expected: &str) {
    let image = image();
    let mut replay = Replay::new(Arc::clone(&image), 1);
    assert_eq!(
        replay.apply(&record.into()).unwrap_err().to_string(),
        expected
    );
    assert_eq!(
        replay.image(),
        &image.at(1),
        "a rejected record changes nothing"
    );
}

#[test]
fn records_of_unsupported_features() {
    let not_served = |record, feature| {
        format!(
            "metadata record {record} belongs to {feature}, which this release does not support"
        )
    };
    check(
        BeginTransactionRecord::default(),
        &not_served("BeginTransactionRecord", "metadata transactions"),
    );

    check(
        EndTransactionRecord {},
        &not_served("EndTransactionRecord", "metadata transactions"),
    );
}

#[test]
fn feature_levels() {
    let feature = |name: &str, feature_level| FeatureLevelRecord {
        name: name.to_owned(),
        feature_level,
    };
    for level in [0, 6, 34] {
        check(
            feature("metadata.version", level),
            &format!(
                "feature metadata.version is finalized at level {level}, which this release does not support"
            ),
        );
    }

    check(
        feature("share.version", 3),
        "feature share.version is finalized at level 3, which this release does not support",
    );
}

#[test]
fn brokers() {
    let registered = |id, epoch| format!("broker {id} is not registered with epoch {epoch}");
    check(
        UnregisterBrokerRecord {
            broker_id: 2,
            broker_epoch: 4,
        },
        &registered(2, 4),
    );

    check(
        UnregisterBrokerRecord {
            broker_id: 1,
            broker_epoch: 3,
        },
        &registered(1, 3),
    );

    check(FenceBrokerRecord { id: 1, epoch: 5 }, &registered(1, 5));

    let change = BrokerRegistrationChangeRecord {
        broker_id: 1,
        broker_epoch: 4,
        ..Default::default()
    };
    check(
        BrokerRegistrationChangeRecord {
            broker_epoch: 9,
            ..change.clone()
        },
        &registered(1, 9),
    );

    check(
        BrokerRegistrationChangeRecord {
            fenced: 2,
            ..change.clone()
        },
        "metadata record BrokerRegistrationChangeRecord has an invalid Fenced",
    );

    check(
        BrokerRegistrationChangeRecord {
            in_controlled_shutdown: -1,
            ..change
        },
        "metadata record BrokerRegistrationChangeRecord has an invalid InControlledShutdown",
    );

    check(
        RegisterBrokerRecord {
            broker_id: 2,
            broker_epoch: 4,
            ..Default::default()
        },
        "broker 2 registers with epoch 4, but the next free epoch is 5",
    );

    check(
        RegisterBrokerRecord {
            broker_id: 1,
            broker_epoch: 4,
            incarnation_id: TOPIC,
            ..Default::default()
        },
        "broker 1 registers with epoch 4, but the next free epoch is 5",
    );

    check(
        RegisterBrokerRecord {
            broker_id: -1,
            broker_epoch: 5,
            ..Default::default()
        },
        "metadata record RegisterBrokerRecord has an invalid BrokerId",
    );
}

#[test]
fn topics_and_configuration() {
    let exists = |name: &str, id| format!("topic {name} with id {id} already exists");
    check(
        TopicRecord {
            name: "orders".to_owned(),
            topic_id: Uuid([8; 16]),
        },
        &exists("orders", Uuid([8; 16])),
    );

    check(
        TopicRecord {
            name: "x".to_owned(),
            topic_id: TOPIC,
        },
        &exists("x", TOPIC),
    );

    check(
        TopicRecord {
            name: "x".to_owned(),
            topic_id: Uuid::ZERO,
        },
        "metadata record TopicRecord has an invalid TopicId",
    );

    check(
        RemoveTopicRecord {
            topic_id: Uuid([9; 16]),
        },
        &format!("no topic has the id {}", Uuid([9; 16])),
    );

    let config = |resource_type, resource_name: &str| ConfigRecord {
        resource_type,
        resource_name: resource_name.to_owned(),
        name: "x".to_owned(),
        value: None,
    };

    check(config(2, "nope"), "no topic is named nope");
    check(
        ClearElrRecord {
            topic_name: "nope".to_owned(),
        },
        "no topic is named nope",
    );

    check(
        config(4, "x"),
        "configuration of a resource of type 4 named 'x' is not supported",
    );
    check(
        config(4, "-1"),
        "configuration of a resource of type 4 named '-1' is not supported",
    );

    check(
        config(8, "1"),
        "configuration of a resource of type 8 named '1' is not supported",
    );

    for next_producer_id in [1000, 999] {
        check(
            ProducerIdsRecord {
                next_producer_id,
                ..Default::default()
            },
            &format!(
                "the record sets the next producer id to {next_producer_id}, but it is already 1000"
            ),
        );
    }
}

#[test]
fn partitions() {
    let impossible = |index, reason| format!("partition {index} of topic {TOPIC}: {reason}");
    let new = || PartitionRecord {
        partition_id: 1,
        ..partition()
    };
    check(partition(), &impossible(0, "it already exists"));

    check(
        PartitionRecord {
            partition_id: -1,
            ..new()
        },
        &impossible(-1, "its index is negative"),
    );

    check(
        PartitionRecord {
            replicas: vec![],
            isr: vec![],
            leader: -1,
            directories: vec![],
            ..new()
        },
        &impossible(1, "it has no replicas"),
    );

    check(
        PartitionRecord {
            directories: vec![TOPIC],
            ..new()
        },
        &impossible(1, "it does not have one directory per replica"),
    );

    check(
        PartitionRecord {
            isr: vec![3],
            ..new()
        },
        &impossible(1, "its ISR contains a broker that is not a replica"),
    );

    check(
        PartitionRecord { leader: 3, ..new() },
        &impossible(1, "its leader is not one of its replicas"),
    );

    check(
        PartitionRecord {
            leader_recovery_state: 2,
            ..new()
        },
        &impossible(1, "its leader's recovery state is unknown"),
    );

    check(
        PartitionRecord {
            topic_id: Uuid([9; 16]),
            ..new()
        },
        &format!("no topic has the id {}", Uuid([9; 16])),
    );

    let change = PartitionChangeRecord {
        partition_id: 0,
        topic_id: TOPIC,
        ..Default::default()
    };
    check(
        PartitionChangeRecord {
            partition_id: 5,
            ..change.clone()
        },
        &format!("topic {TOPIC} has no partition 5"),
    );

    check(
        PartitionChangeRecord {
            replicas: Some(vec![1]),
            ..change.clone()
        },
        &impossible(0, "it does not have one directory per replica"),
    );

    check(
        PartitionChangeRecord {
            leader: 9,
            ..change
        },
        &impossible(0, "its leader is not one of its replicas"),
    );
}

#[test]
fn acls_and_credentials() {
    let rule = AccessControlEntryRecord {
        id: Uuid([8; 16]),
        resource_type: 2,
        pattern_type: 3,
        operation: 3,
        permission_type: 3,
        ..Default::default()
    };

    for (record, field) in [
        (
            AccessControlEntryRecord {
                resource_type: 1,
                ..rule.clone()
            },
            "ResourceType",
        ),
        (
            AccessControlEntryRecord {
                pattern_type: 2,
                ..rule.clone()
            },
            "PatternType",
        ),
        (
            AccessControlEntryRecord {
                operation: 0,
                ..rule.clone()
            },
            "Operation",
        ),
        (
            AccessControlEntryRecord {
                permission_type: 1,
                ..rule
            },
            "PermissionType",
        ),
    ] {
        check(
            record,
            &format!("metadata record AccessControlEntryRecord has an invalid {field}"),
        );
    }

    check(
        RemoveAccessControlEntryRecord { id: Uuid([8; 16]) },
        "metadata record RemoveAccessControlEntryRecord has an invalid Id",
    );

    check(
        RemoveUserScramCredentialRecord {
            name: "alice".to_owned(),
            mechanism: 1,
        },
        "metadata record RemoveUserScramCredentialRecord has an invalid Name",
    );
}
