//! Dohle's own requests for the clients of a broker and for its traffic.

use std::time::Duration;

use dohle_network::CLIENT_SOFTWARE_NAME;
use dohle_protocol::messages::create_acls_request::AclCreation;
use dohle_protocol::messages::{
    ApiVersionsRequest, ApiVersionsResponse, CreateAclsRequest, DescribeClientsRequest,
    DescribeClientsResponse, DescribeOutOfSyncReplicasRequest, DescribeRemoteStorageRequest,
    DescribeTrafficRequest, InitProducerIdRequest, InitProducerIdResponse,
};
use dohle_protocol::{ApiKey, ErrorCode, Request};
use dohle_security::{CLUSTER_NAME, Operation, PatternType, Permission, ResourceType};
use tokio::time::sleep;

use crate::authorization::AUTHORIZER;
use crate::simulation::{Client, simulate};

async fn ask<Q: Request>(client: &mut Client, request: &Q) -> Q::Response {
    client.call(Q::KEY, Q::MAX_VERSION, request).await.unwrap()
}

pub(crate) async fn describe_clients(client: &mut Client) -> DescribeClientsResponse {
    ask(client, &DescribeClientsRequest { clients_max: 100 }).await
}

pub(crate) async fn add_acl(
    client: &mut Client,
    permission: Permission,
    operation: Operation,
    resource: (ResourceType, &str),
) {
    let creation = AclCreation {
        resource_type: resource.0.code(),
        resource_name: resource.1.to_owned(),
        resource_pattern_type: PatternType::Literal.code(),
        principal: "User:ANONYMOUS".to_owned(),
        host: "*".to_owned(),
        operation: operation.code(),
        permission_type: permission.code(),
    };

    assert_eq!(
        ask(
            client,
            &CreateAclsRequest {
                creations: vec![creation]
            }
        )
        .await
        .results[0]
            .error_code,
        0
    );
}

async fn produce(client: &mut Client, topic: &str, size_bytes: usize) -> Result<i64, i16> {
    client
        .produce(topic, 0, &["x".repeat(size_bytes)])
        .await
        .unwrap()
}

#[test]
fn only_the_own_client_learns_of_the_own_apis() {
    simulate(1, |mut world| async move {
        let _node = world.start().await;
        let mut client = world.connect();

        let own_keys = |versions: ApiVersionsResponse| -> Vec<_> {
            let keys = versions
                .api_keys
                .into_iter()
                .filter_map(|api| ApiKey::from_code(api.api_key));
            keys.filter(|key| key.is_own()).collect()
        };

        assert_eq!(own_keys(client.api_versions().await.unwrap()), []);

        let request = ApiVersionsRequest {
            client_software_name: CLIENT_SOFTWARE_NAME.to_owned(),
            client_software_version: "1".to_owned(),
            ..ApiVersionsRequest::default()
        };
        assert!(own_keys(ask(&mut client, &request).await).contains(&ApiKey::DescribeClients));
    });
}

#[test]
fn throttled_client_is_listed_with_its_quota_until_it_disconnects() {
    simulate(1, |mut world| async move {
        let _node = world.start().await;
        let mut viewer = world.connect().with_id("viewer");
        viewer.create_topic("orders", 1, &[]).await.unwrap();

        viewer
            .set_quota(
                ("user", Some("ANONYMOUS")),
                "producer_byte_rate",
                Some(10_000.0),
            )
            .await
            .unwrap();

        let mut connections = [
            world.connect().with_id("billing"),
            world.connect().with_id("billing"),
        ];
        for connection in &mut connections {
            connection.api_versions().await.unwrap();
            produce(connection, "orders", 75_000).await.unwrap();
        }

        let described = describe_clients(&mut viewer).await;
        let [billing, own] = &described.clients[..] else {
            panic!("{described:?}")
        };

        let names = [
            &billing.client_id,
            &billing.principal,
            &billing.software_name,
            &billing.listener,
        ];

        assert_eq!(
            names,
            ["billing", "User:ANONYMOUS", "simulation", "PLAINTEXT"]
        );
        assert!(
            billing.connections == 2 && (150_000..151_000).contains(&billing.received_bytes),
            "{billing:?}"
        );
        assert_eq!(billing.throttled_by, ["producer_byte_rate"]);
        assert!(
            own.throttled_by.is_empty(),
            "it shares the quota, but was never delayed"
        );

        let [throttle] = &described.throttles[..] else {
            panic!("{described:?}")
        };

        assert_eq!(
            (
                throttle.user.as_deref(),
                throttle.limit,
                throttle.delay_ms / 1000
            ),
            (Some("ANONYMOUS"), 10_000.0, 5)
        );

        let first = ask(&mut viewer, &DescribeClientsRequest { clients_max: 1 }).await;
        assert_eq!(
            (&*first.clients[0].client_id, first.omitted_clients),
            ("billing", 1)
        );
        drop(connections);
        sleep(Duration::from_secs(61)).await;

        let described = describe_clients(&mut viewer).await;
        assert_eq!((described.clients.len(), described.throttles.len()), (1, 0));
    });
}

#[test]
fn denial_names_the_acl_or_its_absence() {
    simulate(1, |mut world| async move {
        world.configure(&format!(
            "{AUTHORIZER}allow.everyone.if.no.acl.found=true\n"
        ));

        let _node = world.start().await;
        let mut client = world.connect();
        add_acl(
            &mut client,
            Permission::Deny,
            Operation::Write,
            (ResourceType::Topic, "denied"),
        )
        .await;

        add_acl(
            &mut client,
            Permission::Allow,
            Operation::Read,
            (ResourceType::Topic, "read-only"),
        )
        .await;

        for topic in ["denied", "denied", "read-only"] {
            assert_eq!(
                produce(&mut client, topic, 1).await,
                Err(ErrorCode::TopicAuthorizationFailed.code())
            );
        }

        let denials = describe_clients(&mut client).await.denials;
        let found: Vec<_> = denials
            .iter()
            .map(|it| {
                (
                    &*it.api,
                    &*it.resource_name,
                    it.count,
                    it.denying_acl.as_deref(),
                )
            })
            .collect();

        let acl = "WRITE on Topic:LITERAL:denied to User:ANONYMOUS from host *";
        assert_eq!(
            found,
            [
                ("Produce", "denied", 2, Some(acl)),
                ("Produce", "read-only", 1, None)
            ]
        );
    });
}

#[test]
fn idempotent_producer_that_may_write_no_topic_is_listed_as_denied() {
    simulate(1, |mut world| async move {
        world.configure(&format!(
            "{AUTHORIZER}allow.everyone.if.no.acl.found=true\n"
        ));

        let _node = world.start().await;
        let mut client = world.connect();
        add_acl(
            &mut client,
            Permission::Allow,
            Operation::Alter,
            (ResourceType::Cluster, CLUSTER_NAME),
        )
        .await;

        add_acl(
            &mut client,
            Permission::Deny,
            Operation::Write,
            (ResourceType::Topic, "*"),
        )
        .await;

        let request = InitProducerIdRequest {
            transactional_id: None,
            ..Default::default()
        };
        let response: InitProducerIdResponse = client
            .call(ApiKey::InitProducerId, 4, &request)
            .await
            .unwrap();
        assert_eq!(
            response.error_code,
            ErrorCode::ClusterAuthorizationFailed.code()
        );

        let denials = describe_clients(&mut client).await.denials;
        let found: Vec<_> = denials.iter().map(|it| (&*it.api, it.operation)).collect();
        assert_eq!(
            found,
            [("InitProducerId", Operation::IdempotentWrite.code())]
        );
    });
}

#[test]
fn acls_decide_what_is_reported() {
    const DENIED: i16 = ErrorCode::ClusterAuthorizationFailed.code();
    const CLUSTER: (ResourceType, &str) = (ResourceType::Cluster, CLUSTER_NAME);

    simulate(1, |mut world| async move {
        world.configure(&format!(
            "{AUTHORIZER}allow.everyone.if.no.acl.found=true\n"
        ));

        let _node = world.start().await;
        let mut client = world.connect();
        client
            .set_quota(
                ("client-id", Some("billing")),
                "producer_byte_rate",
                Some(10_000.0),
            )
            .await
            .unwrap();

        for topic in ["open", "secret"] {
            client.create_topic(topic, 1, &[]).await.unwrap();
            produce(&mut world.connect().with_id("billing"), topic, 75_000)
                .await
                .unwrap();
        }

        add_acl(
            &mut client,
            Permission::Deny,
            Operation::All,
            (ResourceType::Topic, "secret"),
        )
        .await;

        add_acl(&mut client, Permission::Allow, Operation::Alter, CLUSTER).await;
        assert_eq!(
            describe_clients(&mut client).await.throttles[0].limit,
            -1.0,
            "the limit needs DescribeConfigs"
        );

        add_acl(&mut client, Permission::Deny, Operation::Describe, CLUSTER).await;

        assert_eq!(
            describe_clients(&mut client).await,
            DescribeClientsResponse {
                error_code: DENIED,
                ..Default::default()
            }
        );

        let traffic = |include_history| DescribeTrafficRequest {
            include_history,
            topic_names: None,
        };
        assert_eq!(ask(&mut client, &traffic(true)).await.error_code, DENIED);

        let topics = ask(&mut client, &traffic(false)).await.topics;
        assert_eq!(
            topics
                .iter()
                .map(|topic| &topic.topic_name)
                .collect::<Vec<_>>(),
            ["open"]
        );

        for (topic, error) in [
            ("open", ErrorCode::None),
            ("secret", ErrorCode::TopicAuthorizationFailed),
        ] {
            let request = DescribeRemoteStorageRequest {
                topic_name: Some(topic.to_owned()),
            };
            assert_eq!(ask(&mut client, &request).await.error_code, error.code());

            let request = DescribeOutOfSyncReplicasRequest {
                topic_name: Some(topic.to_owned()),
            };
            assert_eq!(ask(&mut client, &request).await.error_code, error.code());
        }
    });
}

#[test]
fn traffic_is_known_without_an_earlier_request() {
    simulate(1, |mut world| async move {
        let _node = world.start().await;
        let mut client = world.connect();
        for topic in ["early", "steady"] {
            client.create_topic(topic, 1, &[]).await.unwrap();
        }

        produce(&mut client, "early", 1).await.unwrap();

        for _ in 0..95 {
            produce(&mut client, "steady", 1000).await.unwrap();
            sleep(Duration::from_secs(1)).await;
        }

        let traffic = ask(
            &mut client,
            &DescribeTrafficRequest {
                include_history: true,
                topic_names: None,
            },
        )
        .await;

        let records: Vec<_> = traffic
            .history
            .iter()
            .map(|sample| sample.records_in)
            .collect();
        assert_eq!(
            (
                records.len(),
                records[0],
                records[2] - records[3],
                records[10]
            ),
            (11, 96, 10, 0),
            "{records:?}"
        );

        let [steady] = &traffic.topics[..] else {
            panic!("{traffic:?}")
        };

        assert!(
            (0.9..1.1).contains(&steady.records_in) && (1000.0..1200.0).contains(&steady.bytes_in),
            "{steady:?}"
        );

        let other = DescribeTrafficRequest {
            include_history: false,
            topic_names: Some(vec!["early".to_owned()]),
        };
        assert_eq!(ask(&mut client, &other).await, Default::default());
    });
}
