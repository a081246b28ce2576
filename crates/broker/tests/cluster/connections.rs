//! Connections that fail between nodes do not reach clients as errors.

use std::sync::Arc;
use std::time::Duration;

use dohle_protocol::messages::create_topics_request::CreatableTopic;
use dohle_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse};
use dohle_protocol::{ApiKey, ErrorCode};
use tokio::time::{Instant, sleep};

use crate::replication::{TOPIC, cluster_heals, create_topic, leaders};
use crate::world::{Cluster, connect};

const CONTROLLERS: [u8; 3] = [1, 2, 3];
/// A broker that is no controller.
const BROKER: u8 = 4;

#[test]
fn broker_that_refuses_connections_from_other_nodes_goes_on_leading() {
    let mut cluster = Cluster::with_controllers(1, BROKER, 3, "");
    // Nothing listens at this port, as behind a firewall.
    cluster.reconfigure(
        BROKER,
        &format!("\nadvertised.listeners=PLAINTEXT://10.0.0.{BROKER}:9999\n"),
    );
    cluster.start(&[1, 2, 3, BROKER]);

    let network = Arc::clone(&cluster.network);
    let led = cluster.run(async move {
        let mut client = connect(&network, BROKER).await.unwrap();
        // Each of the four brokers leads a partition.
        client
            .create_replicated_topic(TOPIC, 4, 3, &[])
            .await
            .unwrap();

        let found = leaders(&client.metadata().await.unwrap());
        found
            .into_iter()
            .find(|(_, (leader, _))| *leader == i32::from(BROKER))
            .unwrap()
            .0
    });

    // One of them is the active controller.
    for dead in CONTROLLERS {
        cluster.kill(dead);

        let network = Arc::clone(&cluster.network);
        cluster.run(async move {
            let mut client = connect(&network, dead % 3 + 1).await.unwrap();
            for _ in 0..300 {
                let named = leaders(&client.metadata().await.unwrap())[&led].0;
                assert_eq!(named, i32::from(BROKER), "after the death of node {dead}");
                sleep(Duration::from_millis(10)).await;
            }
        });

        cluster.start(&[dead]);
    }
}

#[test]
fn request_is_sent_again_if_the_controller_dies_before_it_answers() {
    let mut cluster = Cluster::with_controllers(2, BROKER, 3, "");
    cluster.start(&[1, 2, 3, BROKER]);

    // One of them is the active controller.
    for dead in CONTROLLERS {
        let others = CONTROLLERS.into_iter().filter(|id| *id != dead);
        // Without a majority, nothing is decided.
        others.clone().for_each(|id| cluster.pause(id));

        let network = Arc::clone(&cluster.network);
        let (answered, answer) = tokio::sync::oneshot::channel();
        cluster.spawn(async move {
            let mut client = connect(&network, BROKER).await.unwrap();
            let topic = CreatableTopic {
                name: format!("asked-{dead}"),
                num_partitions: 1,
                replication_factor: 1,
                ..CreatableTopic::default()
            };

            let request = CreateTopicsRequest {
                topics: vec![topic],
                timeout_ms: 10_000,
                ..CreateTopicsRequest::default()
            };
            let response: CreateTopicsResponse = client
                .call(ApiKey::CreateTopics, 7, &request)
                .await
                .unwrap();
            answered.send(response.topics[0].error_code).unwrap();
        });

        cluster.run_for(Duration::from_millis(100));
        cluster.kill(dead);
        others.for_each(|id| cluster.resume(id));

        let error = cluster.run(async move { answer.await.unwrap() });
        // If the second attempt meets the topic, nobody knows whether the first one has created it.
        let is_true = [ErrorCode::None, ErrorCode::RequestTimedOut]
            .map(ErrorCode::code)
            .contains(&error);
        assert!(is_true, "after the death of node {dead}: error {error}");

        let network = Arc::clone(&cluster.network);
        let again = cluster.run(async move {
            connect(&network, BROKER)
                .await
                .unwrap()
                .try_to_create_topic(&format!("asked-{dead}"), 1, 1, &[])
                .await
        });

        assert_eq!(
            again.unwrap().0,
            ErrorCode::TopicAlreadyExists.code(),
            "after the death of node {dead}"
        );

        cluster.start(&[dead]);
    }
}

#[test]
fn only_a_request_that_interrupts_records_waits_for_signs_of_a_death() {
    const WAIT: Duration = Duration::from_millis(5);

    let mut cluster = Cluster::new(3, 3);
    cluster.start(&CONTROLLERS);

    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        let mut client = connect(&network, 1).await.unwrap();
        client
            .create_replicated_topic(TOPIC, 1, 3, &[])
            .await
            .unwrap();

        // The network has random delays, so the quickest of each kind counts.
        let [mut interrupting, mut repeated, mut coordinator] = [Duration::MAX; 3];
        for _ in 0..20 {
            // It does not matter whether this broker leads.
            let _ = client
                .produce(TOPIC, 0, &["value".to_owned()])
                .await
                .unwrap();

            for quickest in [&mut interrupting, &mut repeated] {
                let asked = Instant::now();
                client.metadata().await.unwrap();
                *quickest = asked.elapsed().min(*quickest);
            }

            let asked = Instant::now();
            let _ = client.find_coordinator("group").await.unwrap();
            coordinator = asked.elapsed().min(coordinator);
        }

        assert!(interrupting >= WAIT, "{interrupting:?}");
        assert!(
            repeated < WAIT && coordinator < WAIT,
            "{repeated:?}, {coordinator:?}"
        );
    });
}

#[test]
fn only_a_connection_with_records_is_told_of_no_leader_while_a_controller_is_elected() {
    let mut answers_without_leader = 0;
    // One of them is the active controller.
    for dead in CONTROLLERS {
        let mut cluster = Cluster::with_controllers(4, 3, 3, "");
        cluster.start(&CONTROLLERS);

        let network = Arc::clone(&cluster.network);
        cluster.run(async move { create_topic(&network).await });
        cluster_heals(&mut cluster);

        // The followers connect to their leaders meanwhile.
        cluster.run_for(Duration::from_secs(1));
        cluster.kill(dead);
        cluster.run_for(Duration::from_millis(20));

        let network = Arc::clone(&cluster.network);
        let (of_producer, of_newcomer) = cluster.run(async move {
            let ask = async |produces: bool| {
                let mut client = connect(&network, dead % 3 + 1).await.unwrap();

                if produces {
                    let _ = client
                        .produce("unknown", 0, &["value".to_owned()])
                        .await
                        .unwrap();

                    // A producer that is told of no leader asks again.
                    client.metadata().await.unwrap();
                }

                leaders(&client.metadata().await.unwrap())
                    .into_values()
                    .map(|(leader, _)| leader)
                    .collect::<Vec<_>>()
            };

            tokio::join!(ask(true), ask(false))
        });

        let is_living = |leader: &i32| *leader > 0 && *leader != i32::from(dead);
        assert!(
            of_newcomer.len() == 3 && of_newcomer.iter().all(is_living),
            "node {dead}: {of_newcomer:?}"
        );

        answers_without_leader += usize::from(of_producer.contains(&-1));
    }

    assert_eq!(
        answers_without_leader, 1,
        "the producer's other partitions must not wait for the election"
    );
}
