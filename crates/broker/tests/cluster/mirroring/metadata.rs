//! Topics, partitions, settings, quotas and ACLs follow the source.

use std::sync::Arc;

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::create_acls_request::AclCreation;
use dohle_protocol::messages::delete_acls_request::DeleteAclsFilter;
use dohle_protocol::messages::describe_configs_request::DescribeConfigsResource;
use dohle_protocol::messages::{
    CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest, DescribeClientQuotasRequest,
    DescribeConfigsRequest,
};
use dohle_protocol::mirrors::MirrorOperation;

use super::{EVENTS, TOPIC, mirror};
use crate::client::Client;
use crate::finding::error;
use crate::site::{Layout, ONE, Site, simulate, wait_for};
use crate::world::address_of;

const AUTHORIZER: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
                          allow.everyone.if.no.acl.found=true\n";
const TOPIC_RESOURCE: i8 = 2;
const ANY: i8 = 1;
const DENY: i8 = 2;
const ALLOW: i8 = 3;

async fn setting(site: &Site<'_>, name: &str) -> String {
    let resource_name = TOPIC.to_owned();
    let configuration_keys = Some(vec![name.to_owned()]);
    let resources = vec![DescribeConfigsResource {
        resource_type: TOPIC_RESOURCE,
        resource_name,
        configuration_keys,
    }];
    let response = site
        .call_any(
            4,
            &DescribeConfigsRequest {
                resources,
                ..Default::default()
            },
        )
        .await;

    response.results[0].configs[0].value.clone().unwrap()
}

#[test]
fn new_topics_partitions_and_settings_follow() {
    simulate(
        1,
        [
            Layout {
                properties: "log.retention.ms=31536000000\n",
                ..ONE
            },
            ONE,
        ],
        async |east, west| {
            mirror(
                east,
                west,
                &[("unclean.leader.election.enable", "true")],
                &["a"],
            )
            .await;

            assert_eq!(setting(west, "retention.ms").await, "31536000000");
            assert_eq!(
                setting(west, "unclean.leader.election.enable").await,
                "false"
            );

            west.create_topic("taken", 1, &[]).await;
            east.create_topic("taken", 1, &[]).await;
            east.write(("taken", 0), &["foreign"]).await;
            east.create_topic("later", 1, &[]).await;
            east.add_partitions(TOPIC, 2).await.unwrap();
            east.configure(TOPIC, &[("max.message.bytes", "5000")])
                .await;

            for partition in [("later", 0), (TOPIC, 1)] {
                east.write(partition, &["b"]).await;
                west.wait_for_copy(east, partition).await;
            }

            wait_for(
                async || setting(west, "max.message.bytes").await,
                |value| value == "5000",
            )
            .await;

            west.wait_for_mirror(|mirror| {
                mirror
                    .findings
                    .iter()
                    .any(|it| it.topic.as_deref() == Some("taken"))
            })
            .await;

            west.write(("taken", 0), &["own"]).await;
            assert_eq!(west.read(("taken", 0)).await.values(), ["own"]);
        },
    );
}

#[test]
fn former_source_removes_nothing_while_the_two_clusters_have_opposite_cleanup_policies() {
    for [own, other] in [["delete", "compact"], ["compact", "delete"]] {
        simulate(5, [ONE, ONE], async |east, west| {
            let policy = async || setting(east, "cleanup.policy").await;
            mirror(east, west, &[("cleanup.policy", own)], &["shared"]).await;
            west.fail_over().await;
            west.configure(TOPIC, &[("cleanup.policy", other)]).await;
            east.reverse(west, 1, false).await;
            wait_for(policy, String::is_empty).await;

            let obstacles = east.try_to_cut_over().await.unwrap().obstacles;
            assert!(
                obstacles
                    .iter()
                    .any(|it| it.contains("does not take cleanup.policy")),
                "{obstacles:?}"
            );

            east.configure(TOPIC, &[("cleanup.policy", other)]).await;
            east.cut_over().await;
            assert_eq!(policy().await, other);
        });
    }
}

async fn set_quota(site: &Site<'_>, id: &str, limit: Option<f64>) {
    site.ask_any(async |it| {
        it.set_quota(("client-id", Some(id)), "producer_byte_rate", limit)
            .await
    })
    .await
    .unwrap();
}

#[test]
fn quotas_follow_and_those_of_the_destination_stay() {
    simulate(2, [ONE, ONE], async |east, west| {
        set_quota(west, "own", Some(1.0)).await;
        west.create_mirror(east, &[]).await;

        let sum = async || {
            let entries = west
                .call_any(1, &DescribeClientQuotasRequest::default())
                .await
                .entries
                .unwrap();

            entries
                .iter()
                .map(|entry| entry.values[0].value)
                .sum::<f64>()
        };

        for limit in [Some(1000.0), Some(2000.0), None] {
            set_quota(east, "copied", limit).await;
            wait_for(sum, |sum| *sum == 1.0 + limit.unwrap_or_default()).await;
        }
    });
}

/// Allows or denies a host everything with the topic.
async fn add_acl(site: &Site<'_>, host: &str, permission_type: i8) {
    let creations = vec![AclCreation {
        resource_type: TOPIC_RESOURCE,
        resource_name: TOPIC.to_owned(),
        resource_pattern_type: 3,
        principal: "User:*".to_owned(),
        host: host.to_owned(),
        operation: 2,
        permission_type,
    }];

    assert_eq!(
        site.call_any(3, &CreateAclsRequest { creations })
            .await
            .results[0]
            .error_code,
        0
    );
}

async fn remove_acl(site: &Site<'_>, host: &str) {
    let filters = vec![DeleteAclsFilter {
        resource_type_filter: ANY,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: None,
        host_filter: Some(host.to_owned()),
        operation: ANY,
        permission_type: ANY,
    }];

    assert_eq!(
        site.call_any(3, &DeleteAclsRequest { filters })
            .await
            .filter_results[0]
            .matching_acls
            .len(),
        1
    );
}

async fn hosts_with_acls(site: &Site<'_>) -> Vec<String> {
    let request = DescribeAclsRequest {
        resource_type_filter: ANY,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    };

    let resources = site.call_any(3, &request).await.resources;
    let mut hosts: Vec<_> = resources
        .into_iter()
        .flat_map(|it| it.acls)
        .map(|acl| acl.host)
        .collect();
    hosts.sort();

    hosts
}

#[test]
fn acls_follow_and_a_denied_client_stays_denied_at_every_step() {
    simulate(
        3,
        [Layout {
            properties: AUTHORIZER,
            ..ONE
        }; 2],
        async |east, west| {
            let denied = "10.0.0.201";
            let removed = "10.0.0.202";
            let own = "10.0.0.203";

            for (host, permission) in [("*", ALLOW), (denied, DENY), (removed, DENY)] {
                add_acl(east, host, permission).await;
            }

            let network = Arc::clone(&west.world().network);
            let mut client = Client::new(
                network
                    .reach(address_of(201), west.address(1).parse().unwrap())
                    .await
                    .unwrap(),
            );

            let read = async {
                let mut answer = ErrorCode::UnknownTopicOrPartition;
                while matches!(
                    answer,
                    ErrorCode::UnknownTopicOrPartition | ErrorCode::TopicAuthorizationFailed
                ) {
                    answer = error(client.fetch(TOPIC, 0, 0, -1).await.unwrap().error_code);
                }

                answer
            };

            let operate = async {
                mirror(east, west, &[], &["secret"]).await;
                add_acl(west, own, DENY).await;
                assert_eq!(hosts_with_acls(west).await, ["*", denied, removed, own]);

                remove_acl(east, removed).await;
                wait_for(
                    async || hosts_with_acls(west).await,
                    |hosts| *hosts == ["*", denied, own],
                )
                .await;

                east.kill(1);
                west.wait_for_mirror(|mirror| mirror.metadata_age_ms > 5000)
                    .await;
                west.fail_over().await;
                west.try_to(MirrorOperation::Delete).await.unwrap();
                west.write(EVENTS, &["another"]).await;
                assert_eq!(hosts_with_acls(west).await, ["*", denied, own]);
            };

            tokio::select! {
                biased;
                answer = read => panic!("the denied client gets {answer:?}"),
                () = operate => {}
            }
        },
    );
}

#[test]
fn copy_that_the_operator_sets_too_outlasts_the_source_and_does_not_return_after_its_removal() {
    let layout = Layout {
        properties: AUTHORIZER,
        ..ONE
    };

    simulate(3, [layout; 2], async |east, west| {
        let [kept, revoked, follows] = ["10.0.0.201", "10.0.0.202", "10.0.0.203"];
        for host in ["*", kept, revoked, follows] {
            add_acl(east, host, ALLOW).await;
        }
        set_quota(east, "client", Some(5.0)).await;
        mirror(east, west, &[], &["a"]).await;

        add_acl(west, kept, ALLOW).await;
        add_acl(west, revoked, ALLOW).await;
        remove_acl(west, revoked).await;
        set_quota(west, "client", Some(5.0)).await;

        set_quota(east, "client", None).await;
        remove_acl(east, kept).await;
        remove_acl(east, follows).await;
        west.cut_over().await;

        assert_eq!(hosts_with_acls(west).await, ["*", kept]);
        let quotas = west
            .call_any(1, &DescribeClientQuotasRequest::default())
            .await;
        assert_eq!(quotas.entries.unwrap().len(), 1);
    });
}
