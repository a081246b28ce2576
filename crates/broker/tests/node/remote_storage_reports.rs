//! What the metrics and DescribeRemoteStorage say about tiered storage.

use std::time::Duration;

use dohle_broker::Node;
use dohle_broker::metrics::{self, Definition, Value};
use dohle_protocol::ApiKey;
use dohle_protocol::messages::{DescribeRemoteStorageRequest, DescribeRemoteStorageResponse};
use dohle_security::{CLUSTER_NAME, Operation, Permission, ResourceType};
use tokio::time::sleep;

use crate::authorization::AUTHORIZER;
use crate::clients_and_traffic::add_acl;
use crate::simulation::{Client, simulate};

const SETTINGS: &str = "remote.log.storage.system.enable=true\nremote.log.copy.max.age.ms=20000\n";
const TIERED: (&str, &str) = ("remote.storage.enable", "true");
/// Enough simulated time for uploads to finish, or to become overdue.
const ROUNDS: Duration = Duration::from_secs(90);

async fn describe(client: &mut Client, topic: Option<&str>) -> DescribeRemoteStorageResponse {
    let request = DescribeRemoteStorageRequest {
        topic_name: topic.map(str::to_owned),
    };
    client
        .call(ApiKey::DescribeRemoteStorage, 0, &request)
        .await
        .unwrap()
}

async fn metric(node: &Node, definition: &Definition, labels: &[&str]) -> Option<f64> {
    let family = node
        .monitor()
        .scrape()
        .await
        .into_iter()
        .find(|it| it.definition.name == definition.name)?;

    let Value::Number(value) = family
        .samples
        .iter()
        .find(|it| *it.labels == *labels)?
        .value
    else {
        return None;
    };

    Some(value)
}

#[test]
fn node_without_a_bucket_reports_nothing() {
    simulate(1, |mut world| async move {
        let node = world.start().await;
        assert!(
            node.monitor()
                .scrape()
                .await
                .iter()
                .all(|it| !it.definition.name.contains("remote"))
        );
        assert_eq!(
            describe(&mut world.connect(), None).await,
            DescribeRemoteStorageResponse::default()
        );
    });
}

#[test]
fn outage_makes_uploads_overdue_and_new_leaders_unknown_until_it_ends() {
    simulate(1, |mut world| async move {
        world.configure(SETTINGS);

        let node = world.start().await;
        let mut client = world.connect();
        client.create_topic("orders", 2, &[TIERED]).await.unwrap();
        client
            .create_topic("paused", 1, &[TIERED, ("remote.log.copy.disable", "true")])
            .await
            .unwrap();

        let delayed = [
            TIERED,
            ("remote.copy.lag.ms", "3600000"),
            ("remote.copy.lag.bytes", "1000000"),
        ];
        client.create_topic("slow", 1, &delayed).await.unwrap();
        sleep(ROUNDS).await;
        world.bucket.set_outage(true);
        client.create_topic("young", 1, &[TIERED]).await.unwrap();

        for topic in ["orders", "paused", "slow"] {
            client
                .produce(topic, 0, &["x".to_owned()])
                .await
                .unwrap()
                .unwrap();
        }

        sleep(ROUNDS).await;
        assert_eq!(metric(&node, &metrics::BUCKET_USABLE, &[]).await, Some(0.0));

        for (topic, overdue) in [("orders", 1.0), ("paused", 0.0), ("slow", 0.0)] {
            assert_eq!(
                metric(&node, &metrics::REMOTE_OVERDUE, &[topic]).await,
                Some(overdue),
                "{topic}"
            );
        }

        assert_eq!(
            metric(&node, &metrics::REMOTE_UNKNOWN, &["young"]).await,
            Some(1.0)
        );
        assert_eq!(metric(&node, &metrics::REMOTE_SIZE, &[]).await, None);

        let sum = describe(&mut client, None).await.entries.remove(0);
        assert_eq!(
            (
                sum.partition_index,
                sum.partition_count,
                sum.overdue_partitions
            ),
            (-1, 2, 1)
        );

        world.bucket.set_outage(false);
        sleep(ROUNDS).await;

        let response = describe(&mut client, Some("orders")).await;
        let found = response
            .entries
            .iter()
            .map(|it| (it.overdue_partitions, it.pending_bytes, it.pending_age_ms));
        assert_eq!(Vec::from_iter(found), [(0, 0, 0); 2]);
        assert_eq!((response.problem, response.backup_problem), (None, None));
        assert_eq!(
            metric(&node, &metrics::REMOTE_UNKNOWN, &["young"]).await,
            Some(0.0)
        );
    });
}

#[test]
fn acls_hide_topics_and_the_address_and_errors_of_the_bucket() {
    simulate(1, |mut world| async move {
        world.configure(&format!(
            "{SETTINGS}{AUTHORIZER}allow.everyone.if.no.acl.found=true\n"
        ));

        let _node = world.start().await;
        let mut client = world.connect();
        sleep(ROUNDS).await;
        world.bucket.set_outage(true);

        for topic in ["open", "secret"] {
            client.create_topic(topic, 1, &[TIERED]).await.unwrap();
        }

        assert!(describe(&mut client, None).await.bucket.is_some());

        add_acl(
            &mut client,
            Permission::Deny,
            Operation::Describe,
            (ResourceType::Topic, "secret"),
        )
        .await;

        add_acl(
            &mut client,
            Permission::Deny,
            Operation::Describe,
            (ResourceType::Cluster, CLUSTER_NAME),
        )
        .await;

        sleep(ROUNDS).await;
        let response = describe(&mut client, None).await;
        let [open] = &response.entries[..] else {
            panic!("{response:?}")
        };

        assert_eq!((&*open.topic_name, &response.bucket), ("open", &None));

        for problem in [&response.problem, &open.problem] {
            assert!(
                problem
                    .as_ref()
                    .is_some_and(|it| it.ends_with("Describe on the cluster")),
                "{response:?}"
            );
        }
    });
}
