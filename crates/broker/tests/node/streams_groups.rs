//! Streams groups on a whole node: their internal topics, the ACLs for these, and the settings of a group.

use std::time::Duration;

use dohle_broker::Node;
use dohle_protocol::messages::create_acls_request::AclCreation;
use dohle_protocol::messages::describe_configs_request::DescribeConfigsResource;
use dohle_protocol::messages::streams_group_describe_response::DescribedGroup;
use dohle_protocol::messages::streams_group_heartbeat_request::{
    Endpoint, KeyValue, Subtopology, TaskIds, TopicInfo, Topology,
};
use dohle_protocol::messages::streams_group_heartbeat_response::TaskIds as AssignedTaskIds;
use dohle_protocol::messages::update_features_request::FeatureUpdateKey;
use dohle_protocol::messages::*;
use dohle_protocol::{ApiKey, ErrorCode};
use dohle_security::{Operation, PatternType, Permission, ResourceType};
use tokio::time::sleep;

use crate::authorization::AUTHORIZER;
use crate::simulation::{Client, World, simulate};

const GROUP: &str = "word-count";
const INTERVAL: Duration = Duration::from_secs(5);
const MISSING: &str = "Internal topics are missing: counts, words";

/// Reads `source`, repartitions it into `words`, and keeps its state in `counts`.
fn word_count(source: &str, replication_factor: i16) -> Topology {
    let topic = |name: &str, policy: &str| TopicInfo {
        name: name.to_owned(),
        partitions: 0,
        replication_factor,
        topic_configs: vec![KeyValue {
            key: "cleanup.policy".to_owned(),
            value: policy.to_owned(),
        }],
    };

    let splitting = Subtopology {
        subtopology_id: "0".to_owned(),
        source_topics: vec![source.to_owned()],
        repartition_sink_topics: vec!["words".to_owned()],
        ..Default::default()
    };

    let counting = Subtopology {
        subtopology_id: "1".to_owned(),
        repartition_source_topics: vec![topic("words", "delete")],
        state_changelog_topics: vec![topic("counts", "compact")],
        ..Default::default()
    };

    Topology {
        epoch: 0,
        subtopologies: vec![splitting, counting],
    }
}

/// A member in a process of its own, which takes on whatever it is given.
struct Member {
    client: Client,
    next: StreamsGroupHeartbeatRequest,
    /// The hosts of the endpoints, each with its number of active partitions.
    endpoints: Vec<(String, usize)>,
}

impl Member {
    fn new(world: &World, id: &str, topology: Topology) -> Self {
        let next = StreamsGroupHeartbeatRequest {
            group_id: GROUP.to_owned(),
            member_id: id.to_owned(),
            rebalance_timeout_ms: 60_000,
            topology: Some(topology),
            active_tasks: Some(Vec::new()),
            standby_tasks: Some(Vec::new()),
            warmup_tasks: Some(Vec::new()),
            process_id: Some(id.to_owned()),
            user_endpoint: Some(Endpoint {
                host: id.to_owned(),
                port: 7070,
            }),
            ..Default::default()
        };

        Self {
            client: world.connect(),
            next,
            endpoints: Vec::new(),
        }
    }

    async fn heartbeat(&mut self) -> StreamsGroupHeartbeatResponse {
        let response: StreamsGroupHeartbeatResponse = self
            .client
            .call(ApiKey::StreamsGroupHeartbeat, 1, &self.next)
            .await
            .unwrap();

        if response.error_code != 0 {
            return response;
        }

        let owned = |tasks: &Vec<AssignedTaskIds>| {
            let ids = |it: &AssignedTaskIds| TaskIds {
                subtopology_id: it.subtopology_id.clone(),
                partitions: it.partitions.clone(),
            };
            tasks.iter().map(ids).collect()
        };

        let next = &mut self.next;
        next.member_epoch = response.member_epoch;
        next.topology = None;
        next.endpoint_information_epoch = response.endpoint_information_epoch;
        next.active_tasks = response
            .active_tasks
            .as_ref()
            .map(owned)
            .or(next.active_tasks.take());

        next.standby_tasks = response
            .standby_tasks
            .as_ref()
            .map(owned)
            .or(next.standby_tasks.take());

        if let Some(endpoints) = &response.partitions_by_user_endpoint {
            let counts = endpoints.iter().map(|it| {
                (
                    it.user_endpoint.host.clone(),
                    it.active_partitions
                        .iter()
                        .map(|topic| topic.partitions.len())
                        .sum(),
                )
            });

            self.endpoints = counts.collect();
            self.endpoints.sort();
        }

        response
    }

    /// Sends a heartbeat, and returns the texts of its statuses.
    async fn status(&mut self) -> String {
        let response = self.heartbeat().await;
        assert_eq!(response.error_code, 0, "{:?}", response.error_message);

        response
            .status
            .into_iter()
            .flatten()
            .map(|status| status.status_detail)
            .collect::<Vec<_>>()
            .join(" | ")
    }

    /// The numbers of its active and of its standby tasks.
    fn task_counts(&self) -> [usize; 2] {
        [&self.next.active_tasks, &self.next.standby_tasks]
            .map(|tasks| tasks.iter().flatten().map(|it| it.partitions.len()).sum())
    }
}

/// Starts a node that has the topic `lines`, and no initial delay for streams groups.
async fn start(world: &mut World, settings: &str) -> (Node, Client) {
    world.configure(&format!(
        "group.streams.initial.rebalance.delay.ms=0\n{settings}"
    ));

    let node = world.start().await;
    let mut client = world.connect();
    client.create_topic("lines", 4, &[]).await.unwrap();

    while client.find_coordinator(GROUP).await.unwrap().is_err() {
        sleep(Duration::from_millis(100)).await;
    }

    (node, client)
}

async fn settle(members: &mut [&mut Member]) {
    for _ in 0..6 {
        sleep(INTERVAL).await;
        for member in members.iter_mut() {
            member.status().await;
        }
    }
}

async fn describe(client: &mut Client) -> DescribedGroup {
    let request = StreamsGroupDescribeRequest {
        group_ids: vec![GROUP.to_owned()],
        ..Default::default()
    };
    let mut response: StreamsGroupDescribeResponse = client
        .call(ApiKey::StreamsGroupDescribe, 1, &request)
        .await
        .unwrap();
    response.groups.remove(0)
}

async fn partition_count(client: &mut Client, name: &str) -> Option<usize> {
    let topics = client.metadata().await.unwrap().topics;
    topics
        .iter()
        .find(|topic| topic.name.as_deref() == Some(name))
        .map(|topic| topic.partitions.len())
}

async fn add_acl(
    client: &mut Client,
    permission: Permission,
    operation: Operation,
    on: (ResourceType, &str),
) {
    let creation = AclCreation {
        resource_type: on.0.code(),
        resource_name: on.1.to_owned(),
        resource_pattern_type: PatternType::Literal.code(),
        principal: "User:ANONYMOUS".to_owned(),
        host: "*".to_owned(),
        operation: operation.code(),
        permission_type: permission.code(),
    };

    let request = CreateAclsRequest {
        creations: vec![creation],
    };
    let created: CreateAclsResponse = client.call(ApiKey::CreateAcls, 3, &request).await.unwrap();
    assert_eq!(created.results[0].error_code, 0);
}

#[test]
fn internal_topics_are_created_with_their_settings_and_again_after_a_deletion() {
    simulate(1, |mut world| async move {
        let (_node, mut client) = start(&mut world, "auto.create.topics.enable=false").await;
        let mut member = Member::new(&world, "one", word_count("later", 0));
        assert_eq!(member.status().await, "Source topics later are missing.");
        assert_eq!(describe(&mut client).await.group_state, "NotReady");

        client.create_topic("later", 3, &[]).await.unwrap();
        assert!(member.status().await.contains(MISSING));

        settle(&mut [&mut member]).await;
        assert_eq!(
            (member.status().await, member.task_counts()),
            (String::new(), [6, 0])
        );

        let resource = DescribeConfigsResource {
            resource_type: 2,
            resource_name: "counts".to_owned(),
            configuration_keys: Some(vec!["cleanup.policy".to_owned()]),
        };
        let request = DescribeConfigsRequest {
            resources: vec![resource],
            ..Default::default()
        };
        let response: DescribeConfigsResponse = client
            .call(ApiKey::DescribeConfigs, 4, &request)
            .await
            .unwrap();

        assert_eq!(
            response.results[0].configs[0].value.as_deref(),
            Some("compact")
        );

        let request = DeleteTopicsRequest {
            topic_names: vec!["words".to_owned()],
            timeout_ms: 5000,
            topics: Vec::new(),
        };
        let _: DeleteTopicsResponse = client
            .call(ApiKey::DeleteTopics, 5, &request)
            .await
            .unwrap();
        assert_eq!(partition_count(&mut client, "words").await, None);

        settle(&mut [&mut member]).await;

        assert_eq!(
            (
                partition_count(&mut client, "words").await,
                member.task_counts()
            ),
            (Some(3), [6, 0])
        );
    });
}

#[test]
fn failed_creation_is_reported_for_two_heartbeat_intervals_and_then_tried_again() {
    simulate(2, |mut world| async move {
        let (_node, _) = start(&mut world, "").await;
        let mut member = Member::new(&world, "one", word_count("lines", 3));
        let mut reports = Vec::new();
        for _ in 0..5 {
            let status = member.status().await;
            assert!(status.contains(MISSING), "{status}");

            reports.push(status.contains(
                "; Creation failed: counts (Unable to replicate the partition 3 time(s)",
            ));
            sleep(Duration::from_secs(4)).await;
        }

        assert_eq!(reports, [false, true, true, false, true]);
    });
}

#[test]
fn member_needs_to_see_all_topics_and_to_be_allowed_to_create_the_internal_ones() {
    simulate(3, |mut world| async move {
        let (_node, mut client) = start(
            &mut world,
            &format!("{AUTHORIZER}allow.everyone.if.no.acl.found=true"),
        )
        .await;
        let cluster = (ResourceType::Cluster, "kafka-cluster");
        add_acl(&mut client, Permission::Allow, Operation::Alter, cluster).await;

        add_acl(
            &mut client,
            Permission::Allow,
            Operation::Describe,
            (ResourceType::Topic, "counts"),
        )
        .await;

        let mut member = Member::new(&world, "one", word_count("lines", 0));
        assert_eq!(
            member.status().await,
            format!("{MISSING}; Unauthorized to CREATE on topics counts.")
        );

        settle(&mut [&mut member]).await;
        assert_eq!(partition_count(&mut client, "words").await, None);

        add_acl(
            &mut client,
            Permission::Allow,
            Operation::Create,
            (ResourceType::Topic, "counts"),
        )
        .await;

        settle(&mut [&mut member]).await;

        assert_eq!(
            (
                member.task_counts(),
                describe(&mut client).await.members.len()
            ),
            ([8, 0], 1)
        );

        add_acl(
            &mut client,
            Permission::Deny,
            Operation::All,
            (ResourceType::Topic, "counts"),
        )
        .await;

        let mut other = Member::new(&world, "two", word_count("lines", 0));
        assert_eq!(
            other.heartbeat().await.error_code,
            ErrorCode::TopicAuthorizationFailed.code()
        );

        let hidden = describe(&mut client).await;
        assert_eq!(
            hidden.error_code,
            ErrorCode::TopicAuthorizationFailed.code()
        );
        assert!(hidden.topology.is_none() && hidden.members.is_empty());

        add_acl(
            &mut client,
            Permission::Deny,
            Operation::All,
            (ResourceType::Group, GROUP),
        )
        .await;

        let errors = [
            member.heartbeat().await.error_code,
            describe(&mut client).await.error_code,
        ];
        assert_eq!(errors, [ErrorCode::GroupAuthorizationFailed.code(); 2]);
    });
}

#[test]
fn topology_with_a_coordinators_topic_or_an_invalid_name_creates_no_group() {
    simulate(4, |mut world| async move {
        let (_node, mut client) = start(&mut world, "").await;

        for (source, message) in [
            (
                "__consumer_offsets",
                "Use of Kafka internal topics __consumer_offsets in a Kafka Streams topology is prohibited.",
            ),
            ("a b", "Topic names a b are not valid topic names."),
        ] {
            let response = Member::new(&world, "one", word_count(source, 0))
                .heartbeat()
                .await;
            assert_eq!(
                response.error_code,
                ErrorCode::StreamsInvalidTopology.code()
            );
            assert_eq!(response.error_message.as_deref(), Some(message));
        }

        assert_eq!(
            describe(&mut client).await.error_code,
            ErrorCode::GroupIdNotFound.code()
        );
    });
}

#[test]
fn members_learn_each_others_partitions_follow_the_groups_settings_and_outlast_a_restart() {
    simulate(5, |mut world| async move {
        let (node, mut client) = start(&mut world, "").await;
        let [mut one, mut two] =
            ["one", "two"].map(|id| Member::new(&world, id, word_count("lines", 0)));
        settle(&mut [&mut one, &mut two]).await;
        assert_eq!([one.task_counts(), two.task_counts()], [[4, 0]; 2]);
        assert_eq!(
            one.endpoints,
            [("one".to_owned(), 4), ("two".to_owned(), 4)]
        );
        assert_eq!(two.endpoints, one.endpoints);

        let settings = [
            ("streams.num.standby.replicas", "1"),
            ("streams.heartbeat.interval.ms", "7000"),
        ];
        client.configure_group(GROUP, &settings).await.unwrap();
        settle(&mut [&mut one, &mut two]).await;
        assert_eq!([one.task_counts(), two.task_counts()], [[4, 2]; 2]);
        assert_eq!(one.heartbeat().await.heartbeat_interval_ms, 7000);

        let before = describe(&mut client).await;
        node.shutdown().await;

        let _node = world.start().await;
        let mut client = world.connect();
        one.client = world.connect();
        two.client = world.connect();
        settle(&mut [&mut one, &mut two]).await;
        assert_eq!(describe(&mut client).await, before);
    });
}

#[test]
fn requests_are_refused_without_the_feature_or_the_protocol() {
    for is_feature_off in [false, true] {
        simulate(6, |mut world| async move {
            let settings = if is_feature_off {
                ""
            } else {
                "group.coordinator.rebalance.protocols=classic,consumer"
            };
            let (_node, mut client) = start(&mut world, settings).await;

            if is_feature_off {
                let update = FeatureUpdateKey {
                    feature: "streams.version".into(),
                    upgrade_type: 2,
                    ..Default::default()
                };
                let request = UpdateFeaturesRequest {
                    feature_updates: vec![update],
                    ..Default::default()
                };
                let response: UpdateFeaturesResponse = client
                    .call(ApiKey::UpdateFeatures, 2, &request)
                    .await
                    .unwrap();
                assert_eq!(response.error_code, 0, "{:?}", response.error_message);
            }

            let joined = Member::new(&world, "one", word_count("lines", 0))
                .heartbeat()
                .await;
            let errors = [joined.error_code, describe(&mut client).await.error_code];
            assert_eq!(errors, [ErrorCode::UnsupportedVersion.code(); 2]);
        });
    }
}
