//! A broker with an authorizer.

use std::cell::Cell;
use std::time::Duration;

use dohle_model::Uuid;
use dohle_protocol::messages::create_acls_request::AclCreation;
use dohle_protocol::messages::delete_acls_request::DeleteAclsFilter;
use dohle_protocol::messages::delete_topics_request::DeleteTopicState;
use dohle_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ReplicaState};
use dohle_protocol::messages::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse,
    DeleteTopicsRequest, DeleteTopicsResponse, DescribeAclsRequest, DescribeAclsResponse,
    FetchRequest, FetchResponse,
};
use dohle_protocol::{ApiKey, ErrorCode, Message, Reader, Writer};
use dohle_seams::Disk;

use crate::every_api::{ADVERTISED, PRODUCE_SERVED_FROM, is_for_tokens, prepare};
use crate::requests::{TOPIC, errors, request};
use crate::simulation::{Client, World, simulate};

pub(crate) const AUTHORIZER: &str =
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n";

pub(crate) const DENIALS: [ErrorCode; 4] = [
    ErrorCode::TopicAuthorizationFailed,
    ErrorCode::GroupAuthorizationFailed,
    ErrorCode::ClusterAuthorizationFailed,
    ErrorCode::TransactionalIdAuthorizationFailed,
];

/// The APIs that need no permission, or hide instead of denying.
fn is_open(api: ApiKey) -> bool {
    use ApiKey::{
        ApiVersions, DescribeCluster, ListGroups, ListTransactions, SaslAuthenticate, SaslHandshake,
    };

    matches!(
        api,
        ApiVersions
            | SaslHandshake
            | SaslAuthenticate
            | DescribeCluster
            | ListGroups
            | ListTransactions
    )
}

#[test]
fn every_api_is_denied_without_any_effect() {
    simulate(1, |mut world: World| async move {
        let node = world.start().await;
        let mut client = world.connect();
        let topic_id = prepare(&mut client).await;
        client
            .produce(TOPIC, 0, &["kept".to_owned()])
            .await
            .unwrap()
            .unwrap();

        // Leader epochs change with each start.
        let topics = async |client: &mut Client| -> Vec<_> {
            let topics = client.metadata().await.unwrap().topics.into_iter();
            topics
                .map(|topic| (topic.name, topic.topic_id, topic.partitions.len()))
                .collect()
        };

        let before = topics(&mut client).await;
        node.shutdown().await;

        world.configure(AUTHORIZER);

        let node = world.start().await;
        let mut client = world.connect();
        for (api, min, max) in ADVERTISED {
            let served_from = if api == ApiKey::Produce {
                PRODUCE_SERVED_FROM
            } else {
                min
            };

            for version in served_from..=max {
                let body = client
                    .call_raw(api.code(), version, &request(api, version, topic_id))
                    .await
                    .unwrap();
                let found = errors(api, version, &body);
                let is_denied = |code: &i16| DENIALS.iter().any(|denial| denial.code() == *code);
                let is_right = found.iter().all(|code| *code == 0 || is_denied(code))
                    && found.iter().any(is_denied);

                // It has no field for the error, and names no directory.
                let is_empty = api == ApiKey::DescribeLogDirs && version < 3;
                let needs_login = is_for_tokens(api)
                    && found == [ErrorCode::DelegationTokenRequestNotAllowed.code()];
                assert!(
                    is_right || is_empty || needs_login || is_open(api),
                    "{} version {version}: {found:?}",
                    api.name()
                );
            }
        }

        assert_eq!(
            client.metadata().await.unwrap().topics,
            [],
            "no topic is visible"
        );

        node.shutdown().await;

        world.configure("");
        let node = world.start().await;
        let mut client = world.connect();
        assert_eq!(topics(&mut client).await, before);
        assert_eq!(client.read_all(TOPIC, 0).await.unwrap().len(), 1);

        node.shutdown().await;
    });
}

#[test]
fn audit_log_has_denials_and_changes() {
    simulate(4, |mut world: World| async move {
        world.configure(&format!(
            "{AUTHORIZER}allow.everyone.if.no.acl.found=true\naudit.log.file=/audit/log.json\n"
        ));

        let node = world.start().await;
        let mut client = world.connect();
        client.create_topic("orders", 1, &[]).await.unwrap();

        let creations = vec![rule(3, 2, "orders")];
        let created: CreateAclsResponse = call(
            &mut client,
            ApiKey::CreateAcls,
            &CreateAclsRequest { creations },
        )
        .await;

        assert!(
            created.results.iter().all(|result| result.error_code == 0),
            "{created:?}"
        );

        for _ in 0..3 {
            let filters = vec![FetchTopic {
                topic: "orders".to_owned(),
                partitions: vec![FetchPartition::default()],
                ..Default::default()
            }];
            let request = FetchRequest {
                topics: filters,
                ..Default::default()
            };

            let mut writer = Writer::new();
            request.encode(&mut writer, 12);
            client
                .call_raw(ApiKey::Fetch.code(), 12, writer.as_slice())
                .await
                .unwrap();
        }

        node.shutdown().await;

        let text = loop {
            let written = world
                .disk
                .read_to_end("/audit/log.json".as_ref())
                .unwrap_or_default();
            if written.iter().filter(|byte| **byte == b'\n').count() >= 3 {
                break String::from_utf8(written).unwrap();
            }

            tokio::time::sleep(Duration::from_millis(1)).await;
        };

        let lines: Vec<&str> = text
            .lines()
            .map(|line| line.split_once("Z\",").unwrap().1)
            .collect();
        let expected = [
            r#""allowed":true,"principal":"User:ANONYMOUS","host":"127.0.0.1","api":"CreateTopics","operation":"CREATE","resource":"Topic","name":"orders"}"#,
            r#""allowed":true,"principal":"User:ANONYMOUS","host":"127.0.0.1","api":"CreateAcls","operation":"ALTER","resource":"Cluster","name":"kafka-cluster"}"#,
            r#""allowed":false,"principal":"User:ANONYMOUS","host":"127.0.0.1","api":"Fetch","operation":"READ","resource":"Topic","name":"orders"}"#,
        ];
        assert_eq!(lines, expected);
    });
}

async fn call<Q: Message, R: Message>(client: &mut Client, api: ApiKey, request: &Q) -> R {
    let mut writer = Writer::new();
    request.encode(&mut writer, Q::MAX_VERSION);

    let body = client
        .call_raw(api.code(), Q::MAX_VERSION, writer.as_slice())
        .await
        .unwrap();
    R::decode(&mut Reader::new(&body), Q::MAX_VERSION).unwrap()
}

pub(crate) fn rule(operation: i8, permission_type: i8, name: &str) -> AclCreation {
    AclCreation {
        resource_type: 2,
        resource_name: name.to_owned(),
        resource_pattern_type: 4,
        principal: "User:ANONYMOUS".to_owned(),
        host: "*".to_owned(),
        operation,
        permission_type,
    }
}

#[test]
fn rules_apply_once_they_are_answered() {
    const DESCRIBE: i8 = 8;

    simulate(2, |mut world: World| async move {
        let node = world.start().await;
        let mut client = world.connect();
        client.create_topic("orders", 1, &[]).await.unwrap();
        client.create_topic("payments", 1, &[]).await.unwrap();
        node.shutdown().await;

        // Everyone may do everything with resources without rules, so that the client can add some.
        world.configure(&format!(
            "{AUTHORIZER}allow.everyone.if.no.acl.found=true\n"
        ));

        let node = world.start().await;
        let mut client = world.connect();
        let visible = async |client: &mut Client| -> Vec<String> {
            let topics = client.metadata().await.unwrap().topics.into_iter();
            topics
                .filter(|topic| topic.error_code == 0)
                .filter_map(|topic| topic.name)
                .collect()
        };

        assert_eq!(visible(&mut client).await, ["orders", "payments"]);

        let creations = vec![rule(DESCRIBE, 2, "pay"), rule(DESCRIBE, 3, "ord")];
        let created: CreateAclsResponse = call(
            &mut client,
            ApiKey::CreateAcls,
            &CreateAclsRequest { creations },
        )
        .await;

        assert!(
            created.results.iter().all(|result| result.error_code == 0),
            "{created:?}"
        );
        assert_eq!(visible(&mut client).await, ["orders"]);

        let every = DescribeAclsRequest {
            resource_type_filter: 1,
            resource_name_filter: None,
            pattern_type_filter: 1,
            principal_filter: None,
            host_filter: None,
            operation: 1,
            permission_type: 1,
        };

        let described: DescribeAclsResponse = call(&mut client, ApiKey::DescribeAcls, &every).await;
        let names: Vec<&str> = described
            .resources
            .iter()
            .map(|resource| resource.resource_name.as_str())
            .collect();
        assert_eq!(names, ["ord", "pay"]);

        let filters = vec![DeleteAclsFilter {
            resource_type_filter: 2,
            resource_name_filter: Some("payments".to_owned()),
            pattern_type_filter: 2,
            principal_filter: None,
            host_filter: None,
            operation: 1,
            permission_type: 1,
        }];

        let deleted: DeleteAclsResponse = call(
            &mut client,
            ApiKey::DeleteAcls,
            &DeleteAclsRequest { filters },
        )
        .await;

        assert_eq!(deleted.filter_results[0].matching_acls.len(), 1);
        assert_eq!(visible(&mut client).await, ["orders", "payments"]);

        node.shutdown().await;
    });
}

#[test]
fn followers_need_no_right_to_read() {
    const READ: i8 = 3;

    simulate(3, |mut world: World| async move {
        world.configure(&format!(
            "{AUTHORIZER}allow.everyone.if.no.acl.found=true\n"
        ));

        let node = world.start().await;
        let mut client = world.connect();
        client.create_topic("orders", 1, &[]).await.unwrap();

        let topic_id = client.metadata().await.unwrap().topics[0].topic_id;
        let creations = vec![rule(READ, 2, "orders")];
        let created: CreateAclsResponse = call(
            &mut client,
            ApiKey::CreateAcls,
            &CreateAclsRequest { creations },
        )
        .await;

        assert!(
            created.results.iter().all(|result| result.error_code == 0),
            "{created:?}"
        );

        let mut fetch = async |replica_id: i32| -> i16 {
            let partitions = vec![FetchPartition::default()];
            let request = FetchRequest {
                replica_state: ReplicaState {
                    replica_id,
                    ..Default::default()
                },
                topics: vec![FetchTopic {
                    topic_id,
                    partitions,
                    ..Default::default()
                }],
                ..Default::default()
            };

            let fetched: FetchResponse = call(&mut client, ApiKey::Fetch, &request).await;
            fetched.responses[0].partitions[0].error_code
        };

        assert_eq!(fetch(-1).await, ErrorCode::TopicAuthorizationFailed.code());
        assert_eq!(
            fetch(7).await,
            ErrorCode::NotLeaderOrFollower.code(),
            "it has no replica"
        );

        node.shutdown().await;
    });
}

/// Creates the topic `orders` while another connection keeps trying to delete `target`. Both may only create and
/// describe it. Returns the topic's id, which is the same in every run.
fn create_during_deletions(target: DeleteTopicState) -> Uuid {
    const CREATE: i8 = 5;
    const DESCRIBE: i8 = 8;

    let created = &Cell::new(Uuid::ZERO);
    simulate(4, |mut world: World| async move {
        world.configure(&format!(
            "{AUTHORIZER}allow.everyone.if.no.acl.found=true\n"
        ));

        let node = world.start().await;
        let mut owner = world.connect();
        let mut intruder = world.connect();

        // Without a rule for the cluster, the client could delete every topic.
        let cluster = AclCreation {
            resource_type: 4,
            resource_pattern_type: 3,
            ..rule(DESCRIBE, 3, "kafka-cluster")
        };
        let creations = vec![
            rule(CREATE, 3, "orders"),
            rule(DESCRIBE, 3, "orders"),
            cluster,
        ];
        let _: CreateAclsResponse = call(
            &mut owner,
            ApiKey::CreateAcls,
            &CreateAclsRequest { creations },
        )
        .await;

        let creating = async {
            owner.create_topic("orders", 1, &[]).await.unwrap();
            let topics = owner.metadata().await.unwrap().topics;
            created.set(topics.first().expect("the topic exists").topic_id);
        };

        let request = DeleteTopicsRequest {
            topics: vec![target],
            timeout_ms: 1000,
            ..Default::default()
        };
        let deleting = async {
            while created.get().is_zero() {
                let deleted: DeleteTopicsResponse =
                    call(&mut intruder, ApiKey::DeleteTopics, &request).await;
                assert_ne!(deleted.responses[0].error_code, 0, "{request:?}");
                // Lets simulated time pass.
                tokio::time::sleep(Duration::from_micros(100)).await;
            }
        };

        tokio::join!(creating, deleting);
        node.shutdown().await;
    });

    created.get()
}

#[test]
fn topic_that_this_broker_does_not_know_yet_needs_the_right_to_delete_it() {
    let topic_id = create_during_deletions(DeleteTopicState {
        name: Some("orders".to_owned()),
        topic_id: Uuid::ZERO,
    });
    assert_eq!(
        create_during_deletions(DeleteTopicState {
            name: None,
            topic_id
        }),
        topic_id
    );
}
