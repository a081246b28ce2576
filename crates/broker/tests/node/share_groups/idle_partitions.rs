//! News of a partition reaches the sessions in which it is idle.

use std::time::Duration;

use dohle_protocol::messages::create_acls_request::AclCreation;
use dohle_protocol::messages::share_fetch_request::{FetchPartition, ForgottenTopic};
use dohle_protocol::messages::{
    CreateAclsRequest, CreateAclsResponse, DeleteTopicsRequest, DeleteTopicsResponse,
    ShareFetchResponse,
};
use dohle_protocol::{ApiKey, ErrorCode};
use dohle_security::{Operation, PatternType, Permission, ResourceType};
use tokio::time::{Instant, sleep};

use super::{EARLIEST, GROUP, RETRY, TOPIC, WAIT_MS, Worker, produce, start};
use crate::authorization::AUTHORIZER;
use crate::simulation::share_consumer::{ACCEPT, RELEASE, deliveries};
use crate::simulation::simulate;

const LONG_WAIT_MS: i32 = 60_000;

/// Lets the partition become idle, and returns what the next fetch gets because of `news`.
async fn fetch_after(worker: &mut Worker, news: impl Future) -> Vec<(i64, i16)> {
    assert_eq!(worker.fetch().await, []);
    let later = async {
        sleep(RETRY).await;
        news.await;
    };
    tokio::join!(worker.fetch_within(LONG_WAIT_MS), later).0
}

#[test]
fn every_kind_of_news_wakes_a_fetch() {
    simulate(1, |mut world| async move {
        const LOCKS: &str = "share.partition.max.record.locks";

        let (_node, mut client) = start(&mut world, &[EARLIEST, (LOCKS, "100")]).await;
        let mut first = Worker::join(&world, "first").await;
        let mut second = Worker::join(&world, "second").await;
        assert_eq!(
            fetch_after(&mut first, produce(&mut client, 0..100))
                .await
                .len(),
            100
        );

        produce(&mut client, 100..101).await;
        produce(&mut client, 101..102).await;
        assert_eq!(
            fetch_after(&mut second, first.acknowledge(&[(5, RELEASE)])).await,
            [(5, 2)]
        );
        assert_eq!(
            fetch_after(&mut second, first.acknowledge(&[(0, ACCEPT)])).await,
            [(100, 1)]
        );
        assert_eq!(
            fetch_after(
                &mut second,
                client.configure_group(GROUP, &[(LOCKS, "200")])
            )
            .await,
            [(101, 1)]
        );
        assert_eq!(
            fetch_after(&mut first, second.leave()).await,
            [(5, 3), (100, 2), (101, 2)]
        );
        assert_eq!(
            fetch_after(&mut first, async {}).await.len(),
            98,
            "the first locks expire"
        );

        client.raise_dohle_version().await.unwrap().unwrap();
        client
            .configure_group(GROUP, &[("share.retry.backoff.ms", "500")])
            .await
            .unwrap();

        assert_eq!(first.acknowledge(&[(1, RELEASE)]).await, Ok(()));
        assert_eq!(
            fetch_after(&mut first, async {}).await,
            [(1, 3)],
            "the pause ends"
        );
    });
}

#[test]
fn record_goes_to_the_fetch_that_has_waited_longest_and_not_to_one_that_has_forgotten_its_partition()
 {
    simulate(2, |mut world| async move {
        let (_node, mut client) = start(&mut world, &[EARLIEST]).await;
        let mut first = Worker::join(&world, "first").await;
        let mut second = Worker::join(&world, "second").await;
        assert_eq!(
            tokio::join!(first.fetch(), second.fetch()),
            (vec![], vec![])
        );

        let later = fetch_after(&mut first, produce(&mut client, 0..1));
        let longest = async {
            assert_eq!(second.fetch_within(LONG_WAIT_MS).await, [(0, 1)]);
            assert_eq!(second.acknowledge(&[(0, ACCEPT)]).await, Ok(()));
        };
        assert_eq!(tokio::join!(longest, later).1, []);

        assert_eq!(first.fetch().await, []);

        let mut request = first.session.fetch_request(WAIT_MS, &[]);
        let topic_id = request.topics[0].topic_id;
        request.forgotten_topics_data = vec![ForgottenTopic {
            topic_id,
            partitions: vec![0],
        }];

        let fetching = first.client.call(ApiKey::ShareFetch, 2, &request);
        let response: ShareFetchResponse = tokio::join!(fetching, produce(&mut client, 1..2))
            .0
            .unwrap();
        assert_eq!(
            (response.responses, second.fetch().await),
            (vec![], vec![(1, 1)])
        );
    });
}

#[test]
fn busy_partition_gets_all_bytes_of_a_fetch() {
    simulate(5, |mut world| async move {
        let _node = world.start().await;
        let mut client = world.connect();
        client.create_topic(TOPIC, 20, &[]).await.unwrap();

        let mut worker = Worker::join(&world, "one").await;
        for offsets in [0..0, 0..10] {
            for offset in offsets.clone() {
                produce(&mut client, offset..offset + 1).await;
            }

            let mut request = worker.session.fetch_request(WAIT_MS, &[]);
            request.max_bytes = 2000;
            request.topics[0].partitions = (0..20)
                .map(|partition_index| FetchPartition {
                    partition_index,
                    ..Default::default()
                })
                .collect();

            let response: ShareFetchResponse = worker
                .client
                .call(ApiKey::ShareFetch, 2, &request)
                .await
                .unwrap();
            assert_eq!(
                Vec::from_iter(deliveries(&response).iter().map(|it| it.offset)),
                Vec::from_iter(offsets)
            );
        }
    });
}

#[test]
fn altered_offsets_reach_a_session_that_never_stops_fetching() {
    simulate(3, |mut world| async move {
        let (_node, mut client) = start(&mut world, &[]).await;
        produce(&mut client, 0..1).await;

        let mut worker = Worker::join(&world, "one").await;
        assert_eq!(worker.fetch().await, []);

        client
            .share_heartbeat(GROUP, (worker.id, -1), TOPIC)
            .await
            .unwrap()
            .unwrap();

        let began = Instant::now();
        let fetching = async {
            while worker.fetch().await.is_empty() {
                assert!(began.elapsed() < Duration::from_secs(11));
            }
        };
        assert_eq!(
            tokio::join!(client.alter_share_offset(GROUP, TOPIC, 0), fetching)
                .0
                .unwrap(),
            Ok(())
        );
    });
}

#[test]
fn deleted_topic_and_new_acl_are_reported() {
    for error in [
        ErrorCode::UnknownTopicId,
        ErrorCode::TopicAuthorizationFailed,
    ] {
        simulate(4, move |mut world| async move {
            world.configure(&format!(
                "{AUTHORIZER}allow.everyone.if.no.acl.found=true\n"
            ));

            let (_node, mut client) = start(&mut world, &[]).await;
            let mut worker = Worker::join(&world, "one").await;
            assert_eq!(worker.fetch().await, []);

            let fetching = worker.session.fetch(&mut worker.client, WAIT_MS);
            let fetched = if error == ErrorCode::UnknownTopicId {
                let topic_names = vec![TOPIC.to_owned()];
                let request = DeleteTopicsRequest {
                    topic_names,
                    timeout_ms: 1000,
                    ..Default::default()
                };
                let later = async {
                    sleep(RETRY).await;
                    let _: DeleteTopicsResponse = client
                        .call(ApiKey::DeleteTopics, 5, &request)
                        .await
                        .unwrap();
                };

                tokio::join!(fetching, later).0
            } else {
                let denial = AclCreation {
                    resource_type: ResourceType::Topic.code(),
                    resource_name: TOPIC.to_owned(),
                    resource_pattern_type: PatternType::Literal.code(),
                    principal: "User:ANONYMOUS".to_owned(),
                    host: "*".to_owned(),
                    operation: Operation::Read.code(),
                    permission_type: Permission::Deny.code(),
                };

                let request = CreateAclsRequest {
                    creations: vec![denial],
                };
                let _: CreateAclsResponse =
                    client.call(ApiKey::CreateAcls, 3, &request).await.unwrap();

                fetching.await
            };

            assert_eq!(fetched.unwrap(), Err(error.code()));
        });
    }
}
