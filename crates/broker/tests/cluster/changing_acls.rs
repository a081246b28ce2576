//! The active controller decides about a request with the ACLs that it has then, whatever the client's broker knows.

use std::sync::Arc;
use std::time::Duration;

use dohle_protocol::messages::create_acls_request::AclCreation;
use dohle_protocol::messages::{CreateAclsRequest, CreateAclsResponse};
use dohle_protocol::{ApiKey, ErrorCode};

use crate::slow_disks::Pace;
use crate::world::{CLIENTS, Cluster, connect};

const SETTINGS: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
                        allow.everyone.if.no.acl.found=true\n";

/// Denies the clients everything with the topic `orders`, and with the cluster, whose rights would include its
/// creation.
fn denials() -> CreateAclsRequest {
    const LITERAL: i8 = 3;
    const ALL: i8 = 2;

    let acl = |resource_type, name: &str, host: String, permission_type| AclCreation {
        resource_type,
        resource_name: name.to_owned(),
        resource_pattern_type: LITERAL,
        principal: "User:*".to_owned(),
        host,
        operation: ALL,
        permission_type,
    };

    let deny = |resource_type, name| acl(resource_type, name, format!("10.0.0.{CLIENTS}"), 2);
    let allow_nodes = acl(4, "kafka-cluster", "*".to_owned(), 3);
    CreateAclsRequest {
        creations: vec![deny(2, "orders"), deny(4, "kafka-cluster"), allow_nodes],
    }
}

/// The controller's disk is slow, so no broker knows the denial yet when the request arrives. Node 1 has the controller
/// in its own process.
#[test]
fn denial_that_no_broker_knows_yet_stops_a_later_request() {
    const SYNC: Duration = Duration::from_millis(400);

    for broker in [1, 2] {
        let mut cluster = Cluster::with_settings(1, 2, SETTINGS);
        cluster.start(&[1, 2]);
        cluster.run_for(Duration::from_secs(1));

        cluster.set_pace(
            1,
            Pace {
                sync: SYNC,
                ..Pace::default()
            },
        );

        let network = Arc::clone(&cluster.network);
        cluster.run(async move {
            let mut admin = connect(&network, 1).await.unwrap();
            let mut client = connect(&network, broker).await.unwrap();

            let denying = async {
                let response: CreateAclsResponse =
                    admin.call(ApiKey::CreateAcls, 3, &denials()).await.unwrap();
                assert!(
                    response.results.iter().all(|result| result.error_code == 0),
                    "{response:?}"
                );
            };

            let creating = async {
                tokio::time::sleep(SYNC / 4).await;
                client
                    .try_to_create_topic("orders", 1, 1, &[])
                    .await
                    .unwrap()
                    .0
            };

            let ((), code) = tokio::join!(denying, creating);
            assert_eq!(
                code,
                ErrorCode::TopicAuthorizationFailed.code(),
                "through broker {broker}"
            );
        });
    }
}
