//! What a client learns about the lag and the rebalances of groups, within its ACLs.

use std::time::Duration;

use dohle_broker::Node;
use dohle_protocol::messages::create_acls_request::AclCreation;
use dohle_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use dohle_protocol::messages::describe_group_lag_response::GroupLagResult;
use dohle_protocol::messages::describe_lag_history_response::LagSample;
use dohle_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use dohle_protocol::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, CreateAclsRequest,
    CreateAclsResponse, DeleteRecordsRequest, DeleteRecordsResponse, DescribeGroupLagRequest,
    DescribeGroupLagResponse, DescribeLagHistoryRequest, DescribeLagHistoryResponse,
    DescribeRebalancesRequest, DescribeRebalancesResponse, OffsetCommitRequest,
    OffsetCommitResponse,
};
use dohle_protocol::rebalances::RebalanceReason;
use dohle_protocol::{ApiKey, ErrorCode};
use dohle_security::{Operation, PatternType, Permission, ResourceType};
use tokio::time::sleep;

use crate::authorization::AUTHORIZER;
use crate::simulation::transactions::Versions;
use crate::simulation::{Client, World, simulate};
use crate::transactions::begin;

const OPEN: &str = "open";
/// The name of a topic and of a group that [`hide`] hides.
const HIDDEN: &str = "hidden";
const UNKNOWN: &str = "dohle_group_lag_unknown_partitions";
const DELETED: &str = "dohle_group_deleted_unread_records";
const RETRY: Duration = Duration::from_millis(10);

/// Starts a node with ten records in each topic. The group "readers" is at offset 4 in both, the hidden group at the
/// end of the open topic, and the share group "workers" at offset 7 in it.
async fn start(world: &mut World) -> (Node, Client) {
    world.configure(&format!(
        "{AUTHORIZER}allow.everyone.if.no.acl.found=true\n"
    ));

    let node = world.start().await;
    let mut client = world.connect().with_id("tester");
    for topic in [OPEN, HIDDEN] {
        client.create_topic(topic, 1, &[]).await.unwrap();
        client
            .produce(topic, 0, &vec!["value".to_owned(); 10])
            .await
            .unwrap()
            .unwrap();
        commit(&mut client, "readers", topic, 4).await;
    }

    commit(&mut client, HIDDEN, OPEN, 10).await;

    while client
        .alter_share_offset("workers", OPEN, 7)
        .await
        .unwrap()
        .is_err()
    {
        sleep(RETRY).await;
    }

    (node, client)
}

async fn commit(client: &mut Client, group: &str, topic: &str, committed_offset: i64) {
    let partitions = vec![OffsetCommitRequestPartition {
        committed_offset,
        ..Default::default()
    }];
    let topics = vec![OffsetCommitRequestTopic {
        name: topic.to_owned(),
        partitions,
        ..Default::default()
    }];
    let request = OffsetCommitRequest {
        group_id: group.to_owned(),
        topics,
        ..Default::default()
    };

    loop {
        let _ = client.find_coordinator(group).await.unwrap();
        let response: OffsetCommitResponse = client
            .call(ApiKey::OffsetCommit, 9, &request)
            .await
            .unwrap();
        if response.topics[0].partitions[0].error_code == 0 {
            return;
        }

        sleep(RETRY).await;
    }
}

async fn hide(client: &mut Client) {
    let deny = |resource: ResourceType| AclCreation {
        resource_type: resource.code(),
        resource_name: HIDDEN.to_owned(),
        resource_pattern_type: PatternType::Literal.code(),
        principal: "User:ANONYMOUS".to_owned(),
        host: "*".to_owned(),
        operation: Operation::All.code(),
        permission_type: Permission::Deny.code(),
    };

    let request = CreateAclsRequest {
        creations: vec![deny(ResourceType::Topic), deny(ResourceType::Group)],
    };
    let created: CreateAclsResponse = client.call(ApiKey::CreateAcls, 3, &request).await.unwrap();
    assert!(created.results.iter().all(|result| result.error_code == 0));
}

fn names(names: Option<&[&str]>) -> Option<Vec<String>> {
    names.map(|names| names.iter().map(|name| (*name).to_owned()).collect())
}

async fn describe(
    client: &mut Client,
    groups: Option<&[&str]>,
    topics: Option<&[&str]>,
) -> Vec<GroupLagResult> {
    let request = DescribeGroupLagRequest {
        group_ids: names(groups),
        topic_names: names(topics),
        include_partitions: true,
    };
    let mut response: DescribeGroupLagResponse = client
        .call(ApiKey::DescribeGroupLag, 0, &request)
        .await
        .unwrap();
    assert_eq!(response.error_code, 0);

    response.groups.sort_by_key(|group| group.group_id.clone());
    response.groups
}

/// Each group with its error, or with its lag in each topic.
async fn lags(
    client: &mut Client,
    groups: Option<&[&str]>,
    topics: Option<&[&str]>,
) -> Vec<String> {
    let lines = describe(client, groups, topics)
        .await
        .into_iter()
        .map(|group| {
            let mut words = vec![group.group_id];
            words.extend(
                ErrorCode::from_code(group.error_code)
                    .filter(|it| *it != ErrorCode::None)
                    .map(|it| format!("{it:?}")),
            );

            words.extend(
                group
                    .topics
                    .iter()
                    .map(|topic| format!("{}={}", topic.topic_name, topic.lag)),
            );

            words.join(" ")
        });

    lines.collect()
}

#[test]
fn lag_is_reported_for_the_groups_and_topics_that_the_client_may_describe() {
    simulate(1, |mut world| async move {
        let (_node, mut client) = start(&mut world).await;
        client
            .share_heartbeat("waiting", ("one", 0), HIDDEN)
            .await
            .unwrap()
            .unwrap();

        assert_eq!(
            lags(&mut client, None, None).await,
            [
                "hidden open=0",
                "readers hidden=6 open=6",
                "waiting hidden=0",
                "workers open=3"
            ]
        );
        assert_eq!(
            lags(&mut client, None, Some(&[HIDDEN])).await,
            ["readers hidden=6", "waiting hidden=0"]
        );

        hide(&mut client).await;
        assert_eq!(
            lags(&mut client, None, None).await,
            ["readers open=6", "waiting", "workers open=3"]
        );
        assert_eq!(lags(&mut client, None, Some(&[HIDDEN])).await, [""; 0]);
        assert_eq!(
            lags(
                &mut client,
                Some(&["readers", HIDDEN, "missing", "readers"]),
                None
            )
            .await,
            [
                "hidden GroupAuthorizationFailed",
                "missing GroupIdNotFound",
                "readers open=6"
            ]
        );
    });
}

async fn history(client: &mut Client, group: Option<&str>) -> DescribeLagHistoryResponse {
    let request = DescribeLagHistoryRequest {
        group_id: group.map(str::to_owned),
    };
    client
        .call(ApiKey::DescribeLagHistory, 0, &request)
        .await
        .unwrap()
}

#[test]
fn earlier_lag_is_known_although_nobody_has_asked_for_it() {
    const MINUTE_MS: i64 = 60_000;

    let minutes = |count: u64| sleep(Duration::from_secs(60 * count));
    simulate(4, move |mut world| async move {
        let (_node, _) = start(&mut world).await;
        minutes(6).await;
        world
            .connect()
            .produce(OPEN, 0, &vec!["value".to_owned(); 5])
            .await
            .unwrap()
            .unwrap();

        minutes(6).await;

        for (topic, end) in [(OPEN, 15), (HIDDEN, 10)] {
            commit(&mut world.connect(), "readers", topic, end).await;
        }

        minutes(4).await;

        let samples = history(&mut world.connect(), Some("readers"))
            .await
            .groups
            .remove(0)
            .samples;
        assert!(
            (15 * MINUTE_MS..=16 * MINUTE_MS).contains(&samples[0].age_ms),
            "{:?}",
            samples[0]
        );
        assert!(
            samples
                .windows(2)
                .all(|pair| (1..=MINUTE_MS).contains(&(pair[0].age_ms - pair[1].age_ms)))
        );

        let mut lags: Vec<i64> = samples.iter().map(|sample| sample.lag).collect();
        lags.dedup();
        assert_eq!(lags, [12, 17, 0]);

        for LagSample {
            age_ms,
            lag,
            lag_ms,
        } in samples
        {
            let expected_ms = if lag > 0 { 16 * MINUTE_MS - age_ms } else { 0 };
            assert!(
                (lag_ms - expected_ms).abs() < MINUTE_MS,
                "{lag_ms} ms behind, {age_ms} ms ago"
            );
        }
    });
}

#[test]
fn a_history_of_lag_needs_the_permission_for_its_group_and_for_all_its_topics() {
    simulate(5, |mut world| async move {
        let (_node, mut client) = start(&mut world).await;
        sleep(Duration::from_secs(40)).await;

        let ids = |response: DescribeLagHistoryResponse| {
            let mut ids: Vec<String> = response
                .groups
                .into_iter()
                .map(|group| group.group_id)
                .collect();
            ids.sort();

            ids
        };

        assert_eq!(
            ids(history(&mut client, None).await),
            [HIDDEN, "readers", "workers"]
        );

        hide(&mut client).await;
        assert_eq!(ids(history(&mut client, None).await), ["workers"]);
        assert_eq!(ids(history(&mut client, Some("readers")).await), [""; 0]);
        assert_eq!(
            history(&mut client, Some(HIDDEN)).await.error_code,
            ErrorCode::GroupAuthorizationFailed.code()
        );
    });
}

#[test]
fn a_partition_has_the_age_of_its_lag_and_its_last_stable_offset() {
    simulate(2, |mut world| async move {
        let (_node, mut client) = start(&mut world).await;
        sleep(Duration::from_secs(120)).await;

        let mut producer = begin(&mut client, "transfer", Versions::NEWEST).await;
        producer
            .produce(&mut client, OPEN, 0, &["open".to_owned()])
            .await
            .unwrap()
            .unwrap();

        let topic = describe(&mut client, Some(&["readers"]), Some(&[OPEN]))
            .await
            .remove(0)
            .topics
            .remove(0);
        let partition = &topic.partitions[0];
        assert_eq!(
            (
                partition.committed_offset,
                partition.last_stable_offset,
                partition.end_offset
            ),
            (4, 10, 11)
        );
        assert!(
            (105_000..135_000).contains(&partition.age_ms) && topic.age_ms == partition.age_ms,
            "{topic:?}"
        );
    });
}

async fn delete_before(client: &mut Client, offset: i64) {
    let partitions = vec![DeleteRecordsPartition {
        partition_index: 0,
        offset,
    }];
    let topics = vec![DeleteRecordsTopic {
        name: OPEN.to_owned(),
        partitions,
    }];
    let request = DeleteRecordsRequest {
        topics,
        timeout_ms: 1000,
    };

    let response: DeleteRecordsResponse = client
        .call(ApiKey::DeleteRecords, 2, &request)
        .await
        .unwrap();
    assert_eq!(response.topics[0].partitions[0].low_watermark, offset);
}

/// The labels of each series of a metric, in alphabetical order.
async fn series(node: &Node, metric: &str) -> Vec<String> {
    let scraped = node.monitor().scrape().await;
    let samples = scraped
        .iter()
        .filter(|it| it.definition.name == metric)
        .flat_map(|family| &family.samples);
    let mut labels: Vec<_> = samples.map(|it| it.labels.join(" ")).collect();
    labels.sort();

    labels
}

#[test]
fn deleted_markers_and_aborted_records_are_not_missed_but_a_single_record_is() {
    simulate(9, |mut world| async move {
        let (node, mut client) = start(&mut world).await;
        let mut producer = begin(&mut client, "transfer", Versions::NEWEST).await;
        producer
            .produce(&mut client, OPEN, 0, &["value".to_owned()])
            .await
            .unwrap()
            .unwrap();

        producer.end(&mut client, false).await.unwrap().unwrap();
        commit(&mut client, "readers", OPEN, 9).await;
        sleep(Duration::from_secs(40)).await;
        delete_before(&mut client, 10).await;
        assert_eq!(
            series(&node, DELETED).await,
            ["readers open", "workers open"]
        );

        // The coordinator gets no chance to look at this group's marker.
        commit(&mut client, "unseen", OPEN, 11).await;
        delete_before(&mut client, 12).await;
        sleep(Duration::from_secs(120)).await;
        assert_eq!(
            series(&node, DELETED).await,
            ["readers open", "workers open"]
        );

        let groups = describe(&mut client, Some(&[HIDDEN, "unseen"]), None).await;
        assert_eq!(
            Vec::from_iter(groups.iter().map(|it| it.topics[0].deleted_unread)),
            [0, 1]
        );
    });
}

#[test]
fn a_group_without_a_commit_is_idle_until_a_record_arrives() {
    simulate(10, |mut world| async move {
        let (node, mut client) = start(&mut world).await;

        let join = ConsumerGroupHeartbeatRequest {
            group_id: HIDDEN.to_owned(),
            member_id: "member".to_owned(),
            rebalance_timeout_ms: 60_000,
            subscribed_topic_names: Some(vec![HIDDEN.to_owned()]),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        };

        let _: ConsumerGroupHeartbeatResponse = client
            .call(ApiKey::ConsumerGroupHeartbeat, 1, &join)
            .await
            .unwrap();
        assert_eq!(
            series(&node, UNKNOWN).await,
            ["hidden hidden no-commit-idle"]
        );

        client
            .produce(HIDDEN, 0, &["value".to_owned()])
            .await
            .unwrap()
            .unwrap();
        sleep(Duration::from_secs(35)).await;
        assert_eq!(series(&node, UNKNOWN).await, ["hidden hidden no-commit"]);
    });
}

#[test]
fn deleted_records_leave_the_lag_of_every_group_and_are_named() {
    simulate(3, |mut world| async move {
        let (_node, mut client) = start(&mut world).await;
        for (offset, lag) in [(8, 2), (10, 0)] {
            delete_before(&mut client, offset).await;

            let groups = describe(&mut client, Some(&["readers", "workers"]), Some(&[OPEN])).await;
            let found: Vec<_> = groups
                .iter()
                .map(|it| (it.topics[0].lag, it.topics[0].deleted_unread))
                .collect();
            assert_eq!(found, [(lag, offset - 4), (lag, offset - 7)]);
        }
    });
}

/// The lag and the age in seconds of the group "readers" in the open topic.
async fn lag_and_age(client: &mut Client) -> (i64, i64) {
    let topic = describe(client, Some(&["readers"]), Some(&[OPEN]))
        .await
        .remove(0)
        .topics
        .remove(0);
    (topic.lag, topic.age_ms / 1000)
}

#[test]
fn markers_and_aborted_records_are_no_lag_and_have_no_age() {
    simulate(6, |mut world| async move {
        let (_node, mut client) = start(&mut world).await;
        let mut producer = begin(&mut client, "transfer", Versions::NEWEST).await;
        for is_committed in [true, false, false] {
            producer
                .produce(&mut client, OPEN, 0, &["value".to_owned()])
                .await
                .unwrap()
                .unwrap();

            producer
                .end(&mut client, is_committed)
                .await
                .unwrap()
                .unwrap();
            sleep(Duration::from_secs(1)).await;
        }

        commit(&mut client, "readers", OPEN, 11).await;
        sleep(Duration::from_secs(300)).await;
        assert_eq!(lag_and_age(&mut client).await, (0, 0));

        client
            .produce(OPEN, 0, &["value".to_owned()])
            .await
            .unwrap()
            .unwrap();
        sleep(Duration::from_secs(60)).await;

        let (lag, age) = lag_and_age(&mut client).await;
        assert!(
            lag == 1 && (60..=70).contains(&age),
            "{lag} records, {age} s"
        );
    });
}

#[test]
fn the_lag_behind_a_large_aborted_transaction_is_unknown_until_the_search_has_passed_it() {
    simulate(8, |mut world| async move {
        let (node, mut client) = start(&mut world).await;
        let mut producer = begin(&mut client, "transfer", Versions::NEWEST).await;
        for _ in 0..70 {
            producer
                .produce(&mut client, OPEN, 0, &vec!["value".to_owned(); 4096])
                .await
                .unwrap()
                .unwrap();
        }

        producer.end(&mut client, false).await.unwrap().unwrap();
        sleep(Duration::from_secs(1)).await;
        client
            .produce(OPEN, 0, &["value".to_owned()])
            .await
            .unwrap()
            .unwrap();

        assert_eq!(series(&node, UNKNOWN).await, ["hidden open no-answer"]);
        assert_eq!(
            lags(&mut client, Some(&[HIDDEN]), None).await,
            ["hidden open=1"]
        );
    });
}

#[test]
fn an_offset_beyond_the_end_is_named_and_its_lag_is_unknown() {
    simulate(7, |mut world| async move {
        let (node, mut client) = start(&mut world).await;
        commit(&mut client, "readers", OPEN, 11).await;

        let topic = describe(&mut client, Some(&["readers"]), Some(&[OPEN]))
            .await
            .remove(0)
            .topics
            .remove(0);
        assert_eq!(
            (topic.lag, topic.age_ms, topic.beyond_end_partition_count),
            (-1, -1, 1)
        );
        assert_eq!(series(&node, UNKNOWN).await, ["readers open beyond-end"]);
    });
}

#[test]
fn rebalances_name_only_the_groups_and_topics_that_the_client_may_describe() {
    simulate(4, |mut world| async move {
        world.configure(&format!(
            "{AUTHORIZER}allow.everyone.if.no.acl.found=true\n"
        ));

        let _node = world.start().await;
        let mut client = world.connect().with_id("tester");
        for group in [OPEN, HIDDEN] {
            while client.find_coordinator(group).await.unwrap().is_err()
                || client
                    .share_heartbeat(group, ("one", 0), OPEN)
                    .await
                    .unwrap()
                    .is_err()
            {
                sleep(RETRY).await;
            }
        }

        sleep(Duration::from_secs(10)).await;
        client
            .share_heartbeat(OPEN, ("one", 0), HIDDEN)
            .await
            .unwrap()
            .unwrap();

        let describe = async |client: &mut Client, groups: Option<&[&str]>, max_age_ms| {
            let request = DescribeRebalancesRequest {
                group_ids: names(groups),
                max_age_ms,
            };
            let response: DescribeRebalancesResponse = client
                .call(ApiKey::DescribeRebalances, 0, &request)
                .await
                .unwrap();
            response.groups
        };

        let all = describe(&mut client, None, -1).await;
        assert_eq!(
            all.iter()
                .map(|it| (&*it.group_id, it.rebalances.len()))
                .collect::<Vec<_>>(),
            [(OPEN, 2), (HIDDEN, 1)]
        );

        let recent = describe(&mut client, None, 5_000).await;
        assert_eq!((recent.len(), recent[0].rebalances.len()), (1, 1));

        let cause = &recent[0].rebalances[0].causes[0];
        assert_eq!(
            (cause.reason, &*cause.client_id),
            (RebalanceReason::SubscriptionChanged.code(), "tester")
        );
        assert_eq!(cause.topic_names, [HIDDEN]);

        hide(&mut client).await;

        let all = describe(&mut client, None, -1).await;
        assert_eq!(
            (all.len(), all[0].rebalances[0].causes[0].topic_names.len()),
            (1, 0)
        );

        let denied = describe(&mut client, Some(&[HIDDEN]), -1).await;
        assert_eq!(
            (denied[0].error_code, denied[0].rebalances.len()),
            (ErrorCode::GroupAuthorizationFailed.code(), 0)
        );
    });
}
