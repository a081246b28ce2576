//! Quotas for bytes, partitions and connections. Simulated work takes no time, so `integration-tests` covers request
//! time.

use std::time::Duration;

use dohle_broker::Node;
use dohle_broker::metrics::{self, Definition, Value};
use dohle_protocol::ApiKey;
use dohle_protocol::compression::Compression;
use dohle_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use dohle_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use dohle_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use dohle_protocol::messages::{
    CreatePartitionsRequest, CreatePartitionsResponse, DeleteTopicsRequest, DeleteTopicsResponse,
    FetchRequest, FetchResponse, ProduceRequest, ProduceResponse,
};
use dohle_protocol::record_batch::BatchBuilder;
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use crate::simulation::{Client, World, simulate};

const TOPIC: &str = "orders";
const LIMIT: f64 = 10_000.0;
const USER: (&str, Option<&str>) = ("user", Some("ANONYMOUS"));
const EACH_CLIENT: (&str, Option<&str>) = ("client-id", None);

async fn start(
    world: &mut World,
    entity: (&str, Option<&str>),
    key: &str,
    limit: f64,
) -> (Node, Client) {
    let node = world.start().await;
    let mut client = world.connect();
    client.create_topic(TOPIC, 1, &[]).await.unwrap();
    client.set_quota(entity, key, Some(limit)).await.unwrap();
    (node, client)
}

fn produce_request(acks: i16, size_bytes: usize) -> ProduceRequest {
    let mut batch = BatchBuilder::new(Compression::None);
    batch.record(1_767_225_600_000, None, Some(&vec![b'x'; size_bytes]), &[]);

    let partition_data = vec![PartitionProduceData {
        index: 0,
        records: Some(batch.build()),
    }];
    let topic_data = vec![TopicProduceData {
        name: TOPIC.to_owned(),
        partition_data,
        ..Default::default()
    }];

    ProduceRequest {
        acks,
        timeout_ms: 10_000,
        topic_data,
        ..Default::default()
    }
}

/// Returns the throttle time in whole seconds.
async fn produce(client: &mut Client, size_bytes: usize) -> i32 {
    let response: ProduceResponse = client
        .call(ApiKey::Produce, 9, &produce_request(-1, size_bytes))
        .await
        .unwrap();
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    seconds(response.throttle_time_ms)
}

fn seconds(milliseconds: i32) -> i32 {
    (milliseconds + 500) / 1000
}

/// Fetches from offset 0. Returns the response and the size of its records.
async fn fetch(client: &mut Client, session: (i32, i32)) -> (FetchResponse, usize) {
    fetch_up_to(client, session, i32::MAX).await
}

async fn fetch_up_to(
    client: &mut Client,
    (session_id, session_epoch): (i32, i32),
    max_bytes: i32,
) -> (FetchResponse, usize) {
    let partitions = vec![FetchPartition {
        partition_max_bytes: max_bytes,
        ..Default::default()
    }];
    let topics = vec![FetchTopic {
        topic: TOPIC.to_owned(),
        partitions,
        ..Default::default()
    }];
    let request = FetchRequest {
        session_id,
        session_epoch,
        topics,
        min_bytes: 1,
        max_wait_ms: 5000,
        ..Default::default()
    };

    let response: FetchResponse = client.call(ApiKey::Fetch, 12, &request).await.unwrap();
    assert_eq!(response.error_code, 0);

    let size_bytes = response
        .responses
        .iter()
        .flat_map(|it| &it.partitions[0].records)
        .map(|it| it.len())
        .sum();

    (response, size_bytes)
}

/// Returns for how many seconds the connection is muted.
async fn muted(client: &mut Client) -> i32 {
    let asked = Instant::now();
    client.api_versions().await.unwrap();
    asked.elapsed().as_secs_f64().round() as i32
}

/// The labels and the value of the only sample of a metric.
async fn metric(node: &Node, definition: &Definition) -> (String, f64) {
    let families = node.monitor().scrape().await;
    let family = families
        .iter()
        .find(|family| family.definition.name == definition.name)
        .unwrap();
    let [
        metrics::Sample {
            labels,
            value: Value::Number(value),
        },
    ] = &family.samples[..]
    else {
        panic!("{family:?}")
    };

    (labels.join("/"), *value)
}

#[test]
fn producer_is_answered_at_once_and_then_muted() {
    simulate(1, |mut world| async move {
        world.configure("connections.max.idle.ms=6000");

        let (_node, mut client) = start(&mut world, EACH_CLIENT, "producer_byte_rate", LIMIT).await;
        let began = Instant::now();
        assert_eq!(produce(&mut client, 150_000).await, 5);
        assert_eq!(
            produce(&mut world.connect().with_id("other"), 90_000).await,
            0,
            "a default is not shared"
        );
        assert!(began.elapsed() < Duration::from_millis(500));
        assert_eq!(muted(&mut client).await, 5);

        assert_eq!(produce(&mut client, 50_000).await, 5);

        sleep(Duration::from_secs(7)).await;
        assert_eq!(
            muted(&mut client).await,
            0,
            "a muted connection is not idle"
        );

        client
            .set_quota(EACH_CLIENT, "producer_byte_rate", None)
            .await
            .unwrap();
        assert_eq!(produce(&mut client, 150_000).await, 0);
    });
}

#[test]
fn producer_without_acks_is_held_to_its_limit_after_a_restart() {
    simulate(2, |mut world| async move {
        let (node, _) = start(&mut world, USER, "producer_byte_rate", 100.0).await;
        node.shutdown().await;

        let _node = world.start().await;
        let mut client = world.connect();
        for _ in 0..10 {
            // With its headers, a request takes a little more than ten seconds of the quota.
            client
                .send(ApiKey::Produce, 9, &produce_request(0, 900))
                .await
                .unwrap();
        }

        drop(client);

        for (time, appended) in [(5, 2), (10, 3), (80, 10)] {
            sleep(Duration::from_secs(time)).await;
            assert_eq!(
                world.connect().latest_offset(TOPIC, 0, -1).await.unwrap(),
                Ok(appended)
            );
        }
    });
}

#[test]
fn connections_that_ignore_their_delays_share_the_limit_of_their_user() {
    for (key, resource) in [
        ("producer_byte_rate", "Produce"),
        ("consumer_byte_rate", "Fetch"),
    ] {
        simulate(3, |mut world| async move {
            let (node, mut client) = start(&mut world, USER, key, LIMIT).await;
            produce(&mut client, 10_000).await;

            let began = Instant::now();
            let hurry = async |id| {
                let mut client = world.connect().with_id(id);
                let mut in_minute = 0;
                while began.elapsed().as_secs() < 70 {
                    let mut size_bytes = 10_000;

                    if resource == "Fetch" {
                        size_bytes = fetch(&mut client, (0, -1)).await.1;
                    } else {
                        produce(&mut client, size_bytes).await;
                    }

                    in_minute += if (10..70).contains(&began.elapsed().as_secs()) {
                        size_bytes
                    } else {
                        0
                    };
                }

                in_minute
            };

            let rate = join_all(["a", "b", "c", "d"].map(hurry))
                .await
                .iter()
                .sum::<usize>() as f64
                / 60.0;

            let (labels, reported) = metric(&node, &metrics::QUOTA_BYTE_RATE).await;
            assert_eq!(labels, format!("{resource}/ANONYMOUS//"));
            assert!(
                [rate, reported]
                    .iter()
                    .all(|it| (it / LIMIT - 1.0).abs() < 0.04),
                "{key}: {rate}, {reported}"
            );
        });
    }
}

#[test]
fn throttled_fetch_is_empty_and_keeps_its_session() {
    simulate(4, |mut world| async move {
        let (_node, mut client) = start(&mut world, USER, "consumer_byte_rate", LIMIT).await;
        for _ in 0..20 {
            produce(&mut client, 9_900).await;
        }

        let (first, size_bytes) = fetch(&mut client, (0, 0)).await;
        assert!(
            (99_000..=100_000).contains(&size_bytes),
            "ten seconds of the quota, not {size_bytes}"
        );
        assert!(first.session_id != 0 && first.throttle_time_ms == 0);

        for (client, session) in [
            (&mut client, (first.session_id, 1)),
            (&mut world.connect(), (0, 0)),
        ] {
            let (empty, _) = fetch(client, session).await;
            assert_eq!(
                (
                    empty.responses.len(),
                    empty.session_id,
                    seconds(empty.throttle_time_ms)
                ),
                (0, session.0, 10)
            );
        }

        assert_eq!(muted(&mut client).await, 10);

        let (_, size_bytes) = fetch(&mut client, (first.session_id, 2)).await;
        assert!(
            (49_000..=50_000).contains(&size_bytes),
            "half is left for the other connection: {size_bytes}"
        );
    });
}

#[test]
fn consumer_with_large_fetches_gets_its_turn_beside_one_with_small_fetches() {
    simulate(7, |mut world| async move {
        let (_node, mut client) = start(&mut world, USER, "consumer_byte_rate", LIMIT).await;
        for _ in 0..20 {
            produce(&mut client, 9_900).await;
        }

        let began = Instant::now();
        let consume = async |(after_s, max_bytes)| {
            sleep(Duration::from_secs(after_s)).await;

            let mut client = world.connect();
            let mut total = 0;
            while began.elapsed().as_secs() < 100 {
                total += fetch_up_to(&mut client, (0, -1), max_bytes).await.1;
            }

            total
        };

        let totals = join_all([(0, 20_000), (3, i32::MAX)].map(consume)).await;
        assert!(totals.iter().all(|total| *total > 200_000), "{totals:?}");
    });
}

#[test]
fn waiting_is_not_request_time() {
    simulate(5, |mut world| async move {
        let (_node, mut client) = start(&mut world, USER, "request_percentage", 0.001).await;
        let began = Instant::now();

        for _ in 0..2 {
            assert_eq!(fetch(&mut client, (0, -1)).await.0.throttle_time_ms, 0);
        }

        assert_eq!(began.elapsed().as_secs(), 10);
    });
}

#[test]
fn client_with_a_debt_of_partitions_is_refused_or_muted() {
    simulate(6, |mut world| async move {
        let (node, mut client) = start(&mut world, USER, "controller_mutation_rate", 1.0).await;
        client.create_topic("large", 16, &[]).await.unwrap();
        assert_eq!(
            muted(&mut client).await,
            0,
            "the request that makes the debt is free"
        );
        assert_eq!(
            world
                .connect()
                .try_to_create_topic("next", 1, 1, &[])
                .await
                .unwrap()
                .0,
            89
        );

        let topics = vec![CreatePartitionsTopic {
            name: TOPIC.to_owned(),
            count: 3,
            assignments: None,
        }];
        let grow = CreatePartitionsRequest {
            topics,
            timeout_ms: 10_000,
            validate_only: false,
        };

        for (version, expected) in [(3, (89, 5)), (2, (0, 7))] {
            let grown: CreatePartitionsResponse = world
                .connect()
                .call(ApiKey::CreatePartitions, version, &grow)
                .await
                .unwrap();
            assert_eq!(
                (grown.results[0].error_code, seconds(grown.throttle_time_ms)),
                expected
            );
        }

        let delete = DeleteTopicsRequest {
            topic_names: vec![TOPIC.to_owned()],
            timeout_ms: 10_000,
            topics: Vec::new(),
        };

        for (version, expected) in [(5, (89, 7)), (4, (0, 3))] {
            let deleted: DeleteTopicsResponse = client
                .call(ApiKey::DeleteTopics, version, &delete)
                .await
                .unwrap();
            assert_eq!(
                (deleted.responses[0].error_code, muted(&mut client).await),
                expected
            );
        }

        client.create_topic("next", 1, &[]).await.unwrap();
        assert_eq!(
            metric(&node, &metrics::QUOTA_LIMIT).await,
            ("ControllerMutation/ANONYMOUS//".to_owned(), 1.0)
        );
    });
}

#[test]
fn connection_beyond_the_quota_of_its_address_is_held_and_closed() {
    for host in [None, Some("127.0.0.1"), Some("localhost")] {
        simulate(7, |mut world| async move {
            let (node, mut client) =
                start(&mut world, ("ip", host), "connection_creation_rate", 1.0).await;

            let served = async |address: &str, count: usize| {
                let connect = || {
                    Client::new(
                        world
                            .network
                            .connect_from(address.parse().unwrap(), "PLAINTEXT")
                            .unwrap(),
                    )
                };

                join_all((0..count).map(|_| async { connect().api_versions().await }))
                    .await
                    .iter()
                    .flatten()
                    .count()
            };

            let began = Instant::now();
            assert_eq!(served("127.0.0.1", 15).await, 10);
            assert!((900..1100).contains(&began.elapsed().as_millis()));
            assert_eq!(
                metric(&node, &metrics::QUOTA_LIMIT).await,
                ("Connection///127.0.0.1".to_owned(), 1.0)
            );
            assert_eq!(
                served("127.0.0.1", 5).await,
                1,
                "refused connections do not count"
            );
            assert_eq!(served("127.0.0.2", 10).await, 10);

            client
                .set_quota(("ip", host), "connection_creation_rate", None)
                .await
                .unwrap();
            assert_eq!(served("127.0.0.1", 15).await, 15);
        });
    }
}
