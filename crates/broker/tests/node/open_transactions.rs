//! What a client learns about open transactions, within its ACLs.

use std::time::Duration;

use dohle_protocol::messages::create_acls_request::AclCreation;
use dohle_protocol::messages::{
    CreateAclsRequest, CreateAclsResponse, DescribeOpenTransactionsRequest,
    DescribeOpenTransactionsResponse,
};
use dohle_protocol::{ApiKey, ErrorCode};
use dohle_security::{Operation, PatternType, Permission, ResourceType};
use tokio::time::sleep;

use crate::authorization::AUTHORIZER;
use crate::simulation::transactions::Versions;
use crate::simulation::{Client, World, simulate};
use crate::transactions::begin;

/// The name of a topic and of a transactional id that the client loses the right to see.
const HIDDEN: &str = "hidden";

async fn describe(
    client: &mut Client,
    id: Option<&str>,
    transactions_max: i32,
) -> DescribeOpenTransactionsResponse {
    let request = DescribeOpenTransactionsRequest {
        transactional_id: id.map(str::to_owned),
        transactions_max,
    };

    client
        .call(ApiKey::DescribeOpenTransactions, 0, &request)
        .await
        .unwrap()
}

/// The number of all open transactions, and each reported one with its client and its topics.
fn summary(response: &DescribeOpenTransactionsResponse) -> (i32, Vec<String>) {
    assert_eq!(response.error_code, 0);

    let lines = response.transactions.iter().map(|open| {
        let topics: Vec<_> = open
            .topics
            .iter()
            .map(|topic| topic.name.as_str())
            .collect();

        let client_id = open.client_id.as_ref().unwrap();
        let principal = open.principal.as_ref().unwrap();
        format!(
            "{} of {client_id} as {principal} in {}",
            open.transactional_id,
            topics.join(",")
        )
    });

    (response.open_count, lines.collect())
}

#[test]
fn oldest_transactions_that_a_client_may_see_are_reported_with_their_clients() {
    simulate(1, |mut world: World| async move {
        world.configure(&format!(
            "{AUTHORIZER}allow.everyone.if.no.acl.found=true\n"
        ));

        let node = world.start().await;
        let mut viewer = world.connect();
        let topics = [HIDDEN, "orders"];
        for topic in topics {
            viewer.create_topic(topic, 1, &[]).await.unwrap();
        }

        assert_eq!(
            summary(&describe(&mut viewer, None, 9).await),
            (0, Vec::new()),
            "there is no coordinator yet"
        );

        for (id, client_id) in [(HIDDEN, "first"), ("older", "second"), ("newer", "third")] {
            let mut client = world.connect().with_id(client_id);
            let mut producer = begin(&mut client, id, Versions::NEWEST).await;
            for topic in topics {
                producer
                    .produce(&mut client, topic, 0, &["open".to_owned()])
                    .await
                    .unwrap()
                    .unwrap();
            }

            sleep(Duration::from_secs(1)).await;
        }

        begin(&mut viewer, "idle", Versions::NEWEST).await;

        let oldest = describe(&mut viewer, None, 1).await;
        assert_eq!(
            summary(&oldest),
            (
                3,
                vec!["hidden of first as User:ANONYMOUS in hidden,orders".to_owned()]
            )
        );
        assert!(
            (3000..4000).contains(&oldest.transactions[0].open_ms),
            "{oldest:?}"
        );

        let creations =
            [ResourceType::Topic, ResourceType::TransactionalId].map(|resource| AclCreation {
                resource_type: resource.code(),
                resource_name: HIDDEN.to_owned(),
                resource_pattern_type: PatternType::Literal.code(),
                principal: "User:ANONYMOUS".to_owned(),
                host: "*".to_owned(),
                operation: Operation::All.code(),
                permission_type: Permission::Deny.code(),
            });

        let request = CreateAclsRequest {
            creations: creations.to_vec(),
        };
        let created: CreateAclsResponse =
            viewer.call(ApiKey::CreateAcls, 3, &request).await.unwrap();
        assert!(created.results.iter().all(|result| result.error_code == 0));

        let older = vec!["older of second as User:ANONYMOUS in orders".to_owned()];
        assert_eq!(
            summary(&describe(&mut viewer, None, 1).await),
            (2, older.clone())
        );
        assert_eq!(
            summary(&describe(&mut viewer, Some("older"), 9).await),
            (1, older)
        );
        assert_eq!(
            summary(&describe(&mut viewer, Some("idle"), 9).await),
            (0, Vec::new())
        );

        let denied = describe(&mut viewer, Some(HIDDEN), 9).await;
        assert_eq!(
            (denied.error_code, denied.open_count),
            (ErrorCode::TransactionalIdAuthorizationFailed.code(), 0)
        );

        node.shutdown().await;
    });
}
