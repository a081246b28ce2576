//! Turning tiered storage on and off, and deleting tiered topics.

use dohle_metadata::config_resource_type::TOPIC;
use dohle_metadata::features::{READABLE_RECORDS, REMOTE_STORAGE, WAY_BACK};
use dohle_metadata::remote_storage::REMOTE_STORAGE_RESOURCE;
use dohle_metadata::{BucketClaim, Image};
use dohle_model::{TopicId, Uuid};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::alter_configs_request::AlterConfigsResource;
use dohle_protocol::messages::controller_registration_request::Feature;
use dohle_protocol::messages::{
    AlterConfigsRequest, ControllerRegistrationRequest, DeleteTopicsRequest,
};

use super::cluster::{
    CLUSTER_ID, Cluster, feature, incarnation, new_topic, registration, with_configs,
};
use super::config_changes::{DELETE, SET, alter_one};
use crate::{RebuildOptions, Requester, rebuilt_image};

const ENABLE: &str = "remote.storage.enable";

fn give_bucket(cluster: &mut Cluster, broker: i32) {
    let mut request = registration(broker, 1);
    request.features.push(feature(REMOTE_STORAGE.0, 0, 1));
    cluster.register(&request).unwrap();
}

/// Creates a tiered topic, and returns the refusal.
fn create(cluster: &mut Cluster, name: &str) -> Option<String> {
    let result = cluster
        .create(vec![with_configs(
            new_topic(name, 1, 1),
            &[(ENABLE, Some(" TRUE"))],
        )])
        .remove(0);

    result
        .error_message
        .inspect(|_| assert_eq!(result.error_code, ErrorCode::InvalidConfig.code()))
}

/// Broker 1 has a bucket, and the topic `t` is tiered.
fn cluster() -> Cluster {
    let mut cluster = Cluster::of(&[1]);
    give_bucket(&mut cluster, 1);
    assert_eq!(create(&mut cluster, "t"), None);
    cluster
}

fn delete(cluster: &mut Cluster, name: &str) -> TopicId {
    let request = DeleteTopicsRequest {
        topic_names: vec![name.to_owned()],
        ..Default::default()
    };
    let response = cluster
        .controller
        .delete_topics(&request, &Requester::Node, cluster.now);
    cluster.commit();

    TopicId(response.responses[0].topic_id)
}

#[test]
fn every_broker_needs_a_bucket() {
    let mut cluster = Cluster::of(&[1, 2]);
    cluster.create_assigned("old", &[&[1]]);

    for (broker, words) in [
        (1, "Tiered Storage functionality is disabled"),
        (2, "broker 2 has no bucket. Restart"),
    ] {
        assert!(create(&mut cluster, "t").unwrap().contains(words));
        assert!(
            alter_one(&mut cluster, TOPIC, "old", &[(ENABLE, SET, "true")])
                .1
                .unwrap()
                .contains(words)
        );

        give_bucket(&mut cluster, broker);
    }

    assert_eq!(
        alter_one(&mut cluster, TOPIC, "old", &[(ENABLE, SET, "true")]),
        (0, None)
    );
    assert!(
        create(&mut cluster, "__share_group_state")
            .unwrap()
            .starts_with("The internal topic")
    );

    cluster.join(3);

    assert_eq!(
        alter_one(
            &mut cluster,
            TOPIC,
            "old",
            &[("local.retention.ms", SET, "5")]
        ),
        (0, None)
    );
}

#[test]
fn every_controller_needs_this_release_and_no_way_back() {
    let mut cluster = cluster();
    cluster.controller.follow_voters(vec![1, 2]);

    for (number, words, levels) in [
        (
            1,
            "controller 2 has not registered",
            &[(READABLE_RECORDS.0, 1)][..],
        ),
        (
            2,
            "controller 2 runs Apache Kafka",
            &[(READABLE_RECORDS.0, 2), (WAY_BACK.0, 1)],
        ),
        (
            3,
            "controller 2 can still return",
            &[(READABLE_RECORDS.0, 2)],
        ),
    ] {
        assert!(
            create(&mut cluster, "u").unwrap().contains(words),
            "{words}"
        );

        let features = levels.iter().map(|(name, max)| Feature {
            name: (*name).to_owned(),
            min_supported_version: 0,
            max_supported_version: *max,
        });
        let features = features.collect();
        let incarnation_id = incarnation(number);
        let request = ControllerRegistrationRequest {
            controller_id: 2,
            incarnation_id,
            features,
            ..Default::default()
        };

        cluster.controller.register_controller(&request);
    }

    assert_eq!(create(&mut cluster, "u"), None);
}

#[test]
fn no_request_turns_tiering_off_without_consent_to_the_deletion() {
    const REFUSAL: &str = "It is invalid to disable remote storage";

    let mut cluster = cluster();
    for operation in [SET, DELETE] {
        assert!(
            alter_one(&mut cluster, TOPIC, "t", &[(ENABLE, operation, "false")])
                .1
                .unwrap()
                .starts_with(REFUSAL)
        );
    }

    let resources = vec![AlterConfigsResource {
        resource_type: TOPIC,
        resource_name: "t".to_owned(),
        configs: vec![],
    }];
    let request = AlterConfigsRequest {
        resources,
        validate_only: false,
    };
    let result = cluster
        .controller
        .alter_configs(&request, &Requester::Node)
        .responses
        .remove(0);
    assert!(result.error_message.unwrap().starts_with(REFUSAL));

    let consent = [
        (ENABLE, DELETE, ""),
        ("remote.log.delete.on.disable", SET, "true"),
    ];
    assert_eq!(alter_one(&mut cluster, TOPIC, "t", &consent), (0, None));
}

#[test]
fn earlier_brokers_register_only_without_tiered_topics() {
    let mut cluster = cluster();
    let mut earlier = registration(2, 1);
    earlier
        .features
        .iter_mut()
        .find(|it| it.name == READABLE_RECORDS.0)
        .unwrap()
        .max_supported_version = 1;

    assert_eq!(
        cluster.register(&earlier),
        Err(ErrorCode::UnsupportedVersion)
    );

    delete(&mut cluster, "t");
    cluster.register(&earlier).unwrap();
    assert!(
        create(&mut cluster, "t")
            .unwrap()
            .contains("broker 2 has no bucket. Upgrade")
    );
}

#[test]
fn deletions_are_noted_if_the_bucket_may_have_the_topic() {
    let mut cluster = cluster();
    cluster.create(vec![new_topic("a", 1, 1), new_topic("b", 1, 1)]);

    let untiered = delete(&mut cluster, "a");
    cluster.register(&registration(1, 1)).unwrap();

    let [tiered, ..] = ["t", "b", "unknown"].map(|name| delete(&mut cluster, name));
    cluster.restart();
    assert_eq!(
        cluster.committed.deleted_remote_topics(),
        [untiered, tiered]
    );
}

#[test]
fn state_survives_clients_and_a_rebuild() {
    let mut cluster = cluster();
    let id = delete(&mut cluster, "t");
    let (resource_type, name) = REMOTE_STORAGE_RESOURCE.type_and_name();
    let (code, _) = alter_one(
        &mut cluster,
        resource_type,
        &name,
        &[("bucket.claim", SET, "1 writable x")],
    );

    assert_eq!(code, ErrorCode::BrokerIdNotRegistered.code());

    let claim = BucketClaim {
        folder: "a/b".to_owned(),
        generation: 2,
        is_read_only: false,
    };
    let records = [cluster.committed.to_records(), vec![claim.to_record()]].concat();

    let options = RebuildOptions {
        id: Uuid([7; 16]),
        ..RebuildOptions::default()
    };
    let rebuilt = rebuilt_image(&Image::from_records(9, &records).unwrap(), options).unwrap();
    assert_eq!(
        (
            rebuilt.bucket_claim(CLUSTER_ID),
            rebuilt.deleted_remote_topics()
        ),
        (Some(claim), vec![id])
    );
}
