//! Topics and partitions within the memory of the nodes. Apache Kafka has no such limit.

use dohle_config::{ServerConfig, Settings};
use dohle_metadata::dohle_state::PARTITION_BUDGET_FEATURE;
use dohle_model::BrokerId;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use dohle_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use dohle_protocol::messages::{
    CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest, UnregisterBrokerRequest,
};

use super::cluster::{Cluster, feature, new_topic, registration, with_configs};
use crate::{Requester, partition_budget_feature};

const OK: i16 = 0;
const REFUSED: i16 = ErrorCode::PolicyViolation.code();

/// The partitions of one topic that fill the 8 MiB of a broker with 64 MiB.
const FITTING: i32 = 1637;

fn config(limit_bytes: u64) -> ServerConfig {
    let mut settings = Settings::built_in();
    settings.set_memory_limit(limit_bytes);
    ServerConfig::resolve(&settings).unwrap().0
}

/// Registers and unfences a broker with a limit of 64 MiB.
fn join_small(cluster: &mut Cluster, id: i32) {
    let (name, range) = partition_budget_feature(&config(64 << 20)).unwrap();
    let mut request = registration(id, 1);
    request.features.push(feature(name, range.min, range.max));
    let epoch = cluster.register(&request).unwrap();
    cluster.heartbeat(id, epoch, |_| {});
}

fn one_small_broker() -> Cluster {
    let mut cluster = Cluster::of(&[]);
    join_small(&mut cluster, 1);
    cluster
}

fn on_broker(name: &str, partitions: i32, broker: i32) -> CreatableTopic {
    let assign = |partition_index| CreatableReplicaAssignment {
        partition_index,
        broker_ids: vec![broker],
    };

    CreatableTopic {
        assignments: (0..partitions).map(assign).collect(),
        ..new_topic(name, -1, -1)
    }
}

fn create(cluster: &mut Cluster, topic: CreatableTopic) -> i16 {
    cluster.create(vec![topic])[0].error_code
}

fn grow(
    cluster: &mut Cluster,
    counts: &[(&str, i32)],
    validate_only: bool,
) -> Vec<(i16, Option<String>)> {
    let topic = |&(name, count): &(&str, i32)| CreatePartitionsTopic {
        name: name.to_owned(),
        count,
        assignments: None,
    };
    let request = CreatePartitionsRequest {
        topics: counts.iter().map(topic).collect(),
        validate_only,
        ..Default::default()
    };
    let response = cluster
        .controller
        .create_partitions(&request, &Requester::Node, cluster.now);

    cluster.commit();
    response
        .results
        .into_iter()
        .map(|result| (result.error_code, result.error_message))
        .collect()
}

#[test]
fn only_a_broker_with_a_limit_registers_a_budget() {
    let levels =
        |config| partition_budget_feature(&config).map(|(_, range)| (range.min, range.max));
    assert_eq!(levels(ServerConfig::zero_config(None).unwrap()), None);
    assert_eq!(levels(config(256 << 20)), Some((0, 32)));
    assert_eq!(levels(config(1 << 40)), Some((0, i16::MAX)));
}

#[test]
fn topics_are_refused_until_others_are_deleted() {
    let mut cluster = one_small_broker();
    let refused = cluster
        .create(vec![new_topic("a", FITTING + 1, 1)])
        .remove(0);
    let message = "The new partitions do not fit into the 8 MiB that the memory limit of broker 1 (memory.limit.bytes) leaves \
                   for topics and partitions. Create fewer partitions, delete topics, or raise that limit. Moving replicas to \
                   other brokers makes room, too.";
    assert_eq!(
        (refused.error_code, refused.error_message.as_deref()),
        (REFUSED, Some(message))
    );
    assert_eq!(create(&mut cluster, new_topic("a", FITTING, 1)), OK);
    assert_eq!(
        create(&mut cluster, new_topic("a", 1, 1)),
        ErrorCode::TopicAlreadyExists.code()
    );

    cluster.fail_over();
    assert_eq!(create(&mut cluster, new_topic("b", 1, 1)), REFUSED);
    assert_eq!(cluster.committed.topic_count(), 1);

    let request = DeleteTopicsRequest {
        topic_names: vec!["a".to_owned()],
        ..Default::default()
    };
    cluster
        .controller
        .delete_topics(&request, &Requester::Node, cluster.now);
    assert_eq!(create(&mut cluster, new_topic("b", FITTING, 1)), OK);
}

#[test]
fn budget_outlasts_the_raise_of_dohle_version_and_ends_with_its_registration() {
    let mut cluster = one_small_broker();
    assert_eq!(cluster.raise_dohle_version(), None);

    join_small(&mut cluster, 2);

    assert!(
        !cluster
            .committed
            .broker(BrokerId(2))
            .unwrap()
            .features
            .contains_key(PARTITION_BUDGET_FEATURE)
    );

    cluster.restart();

    for id in [1, 2] {
        assert_eq!(
            create(&mut cluster, on_broker("a", FITTING + 1, id)),
            REFUSED
        );
    }

    cluster
        .register_as(&registration(1, 2), Requester::ThisProcess)
        .unwrap();
    cluster
        .controller
        .unregister_broker(&UnregisterBrokerRequest { broker_id: 2 });

    cluster.commit();
    assert_eq!(
        [1, 2].map(|id| cluster.committed.partition_budget_mib(BrokerId(id))),
        [None, None]
    );
}

#[test]
fn topics_of_a_request_add_up_even_if_it_only_validates() {
    let mut cluster = one_small_broker();
    for (validate_only, topic_count) in [(true, 0), (true, 0), (false, 2)] {
        let topics = vec![
            new_topic("a", 1000, 1),
            new_topic("b", 1000, 1),
            new_topic("c", 500, 1),
        ];
        let request = CreateTopicsRequest {
            topics,
            validate_only,
            ..Default::default()
        };
        let response = cluster
            .controller
            .create_topics(&request, &Requester::Node, cluster.now);

        assert_eq!(
            response
                .topics
                .iter()
                .map(|topic| topic.error_code)
                .collect::<Vec<_>>(),
            [OK, REFUSED, OK]
        );
        assert_eq!(cluster.controller.image().topic_count(), topic_count);
    }

    // The earlier requests of a batch count before they are committed.
    assert_eq!(create(&mut cluster, new_topic("d", 500, 1)), REFUSED);
}

#[test]
fn added_partitions_count() {
    let mut cluster = one_small_broker();
    cluster.create(vec![new_topic("a", 1, 1), new_topic("b", 1, 1)]);

    for validate_only in [true, false] {
        let results = grow(&mut cluster, &[("a", 1000), ("b", 1000)], validate_only);
        assert_eq!((results[0].0, results[1].0), (OK, REFUSED));
    }

    let count = |name| cluster.committed.topic(name).unwrap().partition_count();
    assert_eq!((count("a"), count("b")), (1000, 1));
}

#[test]
fn refused_partitions_count_towards_the_size_of_a_request() {
    let mut cluster = one_small_broker();
    cluster.create(vec![new_topic("a", 1, 1), new_topic("b", 1, 1)]);

    let results = grow(&mut cluster, &[("a", 6000), ("b", 6000)], false);
    assert!(
        results[0]
            .1
            .as_ref()
            .unwrap()
            .contains("memory.limit.bytes")
    );
    assert_eq!(
        results[1].1.as_deref(),
        Some("Unable to perform excessively large batch operation.")
    );
}

#[test]
fn settings_of_a_topic_count() {
    let mut cluster = one_small_broker();
    let list = vec!["0:1"; 1000].join(",");
    let settings = [("leader.replication.throttled.replicas", Some(list.as_str()))];
    assert_eq!(
        create(
            &mut cluster,
            with_configs(new_topic("a", FITTING, 1), &settings)
        ),
        REFUSED
    );
    assert_eq!(
        create(
            &mut cluster,
            with_configs(new_topic("a", FITTING - 10, 1), &settings)
        ),
        OK
    );
}

#[test]
fn topics_of_the_coordinators_are_created_at_their_usual_size_but_do_not_grow() {
    let mut cluster = one_small_broker();
    assert_eq!(create(&mut cluster, new_topic("a", FITTING, 1)), OK);

    for name in [
        "__consumer_offsets",
        "__transaction_state",
        "__share_group_state",
    ] {
        assert_eq!(create(&mut cluster, new_topic(name, 5000, 1)), REFUSED);
        assert_eq!(create(&mut cluster, new_topic(name, 50, 1)), OK);
        assert_eq!(grow(&mut cluster, &[(name, 51)], false)[0].0, REFUSED);
    }
}

#[test]
fn broker_needs_room_for_the_metadata_of_other_brokers_until_it_is_unregistered() {
    let mut cluster = one_small_broker();
    cluster.join(2);
    assert_eq!(create(&mut cluster, on_broker("a", 8000, 2)), OK);
    assert_eq!(create(&mut cluster, on_broker("b", 100, 1)), REFUSED);
    assert_eq!(create(&mut cluster, on_broker("b", 100, 2)), OK);

    cluster.controller.fence_lost_broker(BrokerId(1));

    let message = cluster
        .create(vec![on_broker("c", 100, 2)])
        .remove(0)
        .error_message
        .unwrap();
    assert!(
        message.contains("broker 1") && message.ends_with("unregister it."),
        "{message}"
    );

    cluster
        .controller
        .unregister_broker(&UnregisterBrokerRequest { broker_id: 1 });
    assert_eq!(create(&mut cluster, on_broker("c", 100, 2)), OK);
}

#[test]
fn budget_of_the_controller_bounds_only_the_metadata() {
    let mut cluster = Cluster::new(1, |own| *own = config(64 << 20));
    cluster.join(7);
    assert_eq!(create(&mut cluster, new_topic("a", 8000, 1)), OK);

    let message = cluster
        .create(vec![new_topic("b", 200, 1)])
        .remove(0)
        .error_message
        .unwrap();
    assert!(
        message.contains("8 MiB that the memory limit of controller "),
        "{message}"
    );
}
