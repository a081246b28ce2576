//! Records are replicated, and survive a crash of the broker that received them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use dohle_network::simulated::SimulatedNetwork;
use dohle_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use dohle_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse, MetadataResponse};
use dohle_protocol::{ApiKey, ErrorCode};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::client::Client;
use crate::moves::assign;
use crate::world::{Cluster, connect};

pub(crate) const TOPIC: &str = "orders";
pub(crate) const PARTITIONS: i32 = 3;

/// Returns the leader and the ISR size of each partition.
pub(crate) fn leaders(metadata: &MetadataResponse) -> BTreeMap<i32, (i32, usize)> {
    let topic = metadata
        .topics
        .iter()
        .find(|topic| topic.name.as_deref() == Some(TOPIC));
    let partitions = topic.into_iter().flat_map(|topic| &topic.partitions);

    partitions
        .map(|partition| {
            (
                partition.partition_index,
                (partition.leader_id, partition.isr_nodes.len()),
            )
        })
        .collect()
}

/// Returns the leaders according to the first node that responds.
pub(crate) async fn ask_for_leaders(
    network: &Arc<SimulatedNetwork>,
    nodes: &[u8],
) -> BTreeMap<i32, (i32, usize)> {
    loop {
        for node in nodes {
            let asked = async { connect(network, *node).await?.metadata().await };
            if let Ok(Ok(metadata)) = timeout(Duration::from_secs(1), asked).await {
                return leaders(&metadata);
            }
        }

        sleep(Duration::from_millis(20)).await;
    }
}

/// Appends one value. Like a producer, it retries until a leader acknowledges the value.
pub(crate) async fn produce(
    network: &Arc<SimulatedNetwork>,
    nodes: &[u8],
    partition: i32,
    value: &str,
) -> i64 {
    loop {
        let leader = ask_for_leaders(network, nodes)
            .await
            .get(&partition)
            .map(|(leader, _)| *leader);
        if let Some(leader) = leader.and_then(|leader| u8::try_from(leader).ok()) {
            let sent = async {
                connect(network, leader)
                    .await?
                    .produce(TOPIC, partition, &[value.to_owned()])
                    .await
            };

            if let Ok(Ok(Ok(offset))) = timeout(Duration::from_secs(2), sent).await {
                return offset;
            }
        }

        sleep(Duration::from_millis(20)).await;
    }
}

pub(crate) async fn create_topic(network: &Arc<SimulatedNetwork>) {
    let mut client = connect(network, 2).await.unwrap();
    client
        .create_replicated_topic(TOPIC, PARTITIONS, 3, &[])
        .await
        .unwrap();
}

/// Reads a whole partition from its leader.
pub(crate) async fn read_all(
    network: &Arc<SimulatedNetwork>,
    nodes: &[u8],
    partition: i32,
) -> Vec<(i64, String)> {
    let leader = ask_for_leaders(network, nodes).await[&partition].0;
    let mut client: Client = connect(network, u8::try_from(leader).unwrap())
        .await
        .unwrap();
    client.read_all(TOPIC, partition).await.unwrap()
}

pub(crate) fn has_whole_isrs(cluster: &mut Cluster, nodes: &'static [u8]) -> bool {
    let network = Arc::clone(&cluster.network);
    let leaders = cluster.run(async move { ask_for_leaders(&network, nodes).await });
    leaders.len() == 3
        && leaders
            .values()
            .all(|(leader, isr)| *leader > 0 && *isr == 3)
}

#[test]
fn brokers_share_leaderships_and_replicate_records() {
    let mut cluster = Cluster::new(1, 3);
    cluster.start(&[1, 2, 3]);

    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        create_topic(&network).await;

        let leaders = ask_for_leaders(&network, &[3]).await;
        let mut led: Vec<i32> = leaders.values().map(|(leader, _)| *leader).collect();
        led.sort_unstable();
        assert_eq!(led, [1, 2, 3], "each broker leads a partition");

        for partition in 0..PARTITIONS {
            for number in 0..20 {
                let offset =
                    produce(&network, &[1], partition, &format!("{partition}-{number}")).await;
                assert_eq!(offset, number);
            }

            assert_eq!(read_all(&network, &[2], partition).await.len(), 20);
        }
    });
}

#[test]
fn acknowledged_records_survive_a_leader_crash() {
    for seed in 0..5 {
        let mut cluster = Cluster::new(seed, 3);
        cluster.start(&[1, 2, 3]);

        let network = Arc::clone(&cluster.network);
        let leader = cluster.run(async move {
            create_topic(&network).await;

            for number in 0..20 {
                produce(
                    &network,
                    &[1],
                    number % PARTITIONS,
                    &format!("before {number}"),
                )
                .await;
            }

            let leaders = ask_for_leaders(&network, &[1]).await;
            // The controller must keep running.
            leaders
                .values()
                .map(|(leader, _)| *leader)
                .find(|leader| *leader != 1)
                .unwrap()
        });

        let dead = u8::try_from(leader).unwrap();
        let living: &'static [u8] = if dead == 2 { &[1, 3] } else { &[1, 2] };
        cluster.kill(dead);

        let replaced = {
            let network = Arc::clone(&cluster.network);
            cluster.run(async move {
                let started = tokio::time::Instant::now();

                for number in 0..20 {
                    produce(
                        &network,
                        living,
                        number % PARTITIONS,
                        &format!("after {number}"),
                    )
                    .await;
                }

                started.elapsed()
            })
        };

        assert!(
            replaced < Duration::from_millis(300),
            "seed {seed}: producers resumed only after {replaced:?}"
        );

        cluster.start(&[dead]);
        let waited = cluster_heals(&mut cluster);
        let network = Arc::clone(&cluster.network);
        let found = cluster.run(async move {
            let mut found = 0;
            for partition in 0..PARTITIONS {
                let records = read_all(&network, &[1, 2, 3], partition).await;
                assert!(
                    records
                        .iter()
                        .map(|(offset, _)| *offset)
                        .eq(0..i64::try_from(records.len()).unwrap())
                );

                found += records.len();
            }

            found
        });

        assert_eq!(
            found, 40,
            "seed {seed}: records were lost or duplicated (ISRs complete after {waited:?})"
        );
    }
}

/// Waits until all ISRs are complete again. Returns the time waited.
pub(crate) fn cluster_heals(cluster: &mut Cluster) -> Duration {
    let mut waited = Duration::ZERO;
    while !has_whole_isrs(cluster, &[1, 2, 3]) {
        assert!(
            waited < Duration::from_secs(30),
            "the ISRs are still incomplete"
        );

        cluster.run_for(Duration::from_millis(100));
        waited += Duration::from_millis(100);
    }

    waited
}

#[test]
fn clean_shutdown_moves_leaders_first() {
    let mut cluster = Cluster::new(3, 3);
    cluster.start(&[1, 2, 3]);

    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        create_topic(&network).await;
        produce(&network, &[1], 0, "a").await;
    });

    for node in [2, 3] {
        cluster.stop(node);

        let network = Arc::clone(&cluster.network);
        let leaders = cluster.run(async move { ask_for_leaders(&network, &[1]).await });
        assert!(
            leaders
                .values()
                .all(|(leader, _)| *leader > 0 && *leader != i32::from(node)),
            "{leaders:?}"
        );

        cluster.start(&[node]);
        cluster_heals(&mut cluster);
    }
}

#[test]
fn leader_that_was_paused_refuses_waiting_writes_at_once() {
    let mut cluster = Cluster::new(6, 3);
    cluster.start(&[1, 2, 3]);

    let network = Arc::clone(&cluster.network);
    let partition = cluster.run(async move {
        create_topic(&network).await;

        let leaders = ask_for_leaders(&network, &[1]).await;
        leaders
            .into_iter()
            .find(|(_, (leader, _))| *leader == 2)
            .unwrap()
            .0
    });

    let answered = Arc::<Mutex<Option<Result<i64, i16>>>>::default();
    let network = Arc::clone(&cluster.network);
    let answer = Arc::clone(&answered);
    let (paused, is_paused) = watch::channel(false);
    cluster.spawn(async move {
        let mut client = connect(&network, 2).await.unwrap();
        let mut is_paused = is_paused;
        is_paused.wait_for(|paused| *paused).await.unwrap();

        let result = client
            .produce(TOPIC, partition, &["a".to_owned()])
            .await
            .unwrap();
        *answer.lock().unwrap() = Some(result);
    });

    cluster.run_for(Duration::from_millis(100));
    cluster.pause(2);
    paused.send_replace(true);

    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        while ask_for_leaders(&network, &[1]).await[&partition].0 == 2 {
            sleep(Duration::from_millis(100)).await;
        }
    });
    cluster.resume(2);

    let waited = cluster.wait_until("the write is answered", |_| {
        answered.lock().unwrap().is_some()
    });
    assert_eq!(
        *answered.lock().unwrap(),
        Some(Err(ErrorCode::NotLeaderOrFollower.code()))
    );
    assert!(
        waited < Duration::from_millis(500),
        "answered only after {waited:?}"
    );
}

#[test]
fn waiting_write_is_sent_to_another_leader_when_its_replica_moves_away() {
    let mut cluster = Cluster::new(6, 3);
    cluster.start(&[1, 2, 3]);

    let network = Arc::clone(&cluster.network);
    let partition = cluster.run(async move {
        create_topic(&network).await;

        let leaders = ask_for_leaders(&network, &[1]).await;
        leaders
            .into_iter()
            .find(|(_, (leader, _))| *leader == 2)
            .unwrap()
            .0
    });

    cluster.pause(3);
    let network = Arc::clone(&cluster.network);
    let answer = cluster.run(async move {
        let mut producer = connect(&network, 2).await.unwrap();
        let mut operator = connect(&network, 1).await.unwrap();
        let values = ["a".to_owned()];

        let moving = async {
            sleep(Duration::from_millis(100)).await;
            assign(&mut operator, TOPIC, partition, &[1])
                .await
                .unwrap()
                .unwrap();
        };

        tokio::join!(producer.produce(TOPIC, partition, &values), moving)
            .0
            .unwrap()
    });

    assert_eq!(answer, Err(ErrorCode::NotLeaderOrFollower.code()));
}

#[test]
fn writes_fail_below_min_insync_replicas() {
    let mut cluster = Cluster::new(4, 3);
    cluster.start(&[1, 2, 3]);

    let network = Arc::clone(&cluster.network);
    cluster.run(async move { create_topic(&network).await });
    cluster.kill(2);
    cluster.kill(3);

    let network = Arc::clone(&cluster.network);
    let refused = cluster.run(async move {
        loop {
            let leaders = ask_for_leaders(&network, &[1]).await;
            if leaders
                .values()
                .all(|(leader, isr)| *leader == 1 && *isr == 1)
            {
                let mut client = connect(&network, 1).await.unwrap();
                return client.produce(TOPIC, 0, &["a".to_owned()]).await.unwrap();
            }

            sleep(Duration::from_millis(20)).await;
        }
    });

    assert_eq!(refused, Err(ErrorCode::NotEnoughReplicas.code()));
}

#[test]
fn more_than_a_thousand_leaderships_return_in_one_check() {
    const COUNT: i32 = 1010;
    const INTERVAL: Duration = Duration::from_secs(20);

    let mut cluster = Cluster::with_settings(5, 3, "leader.imbalance.check.interval.seconds=20\n");
    cluster.start(&[1, 2, 3]);

    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        let assignment = |partition_index| CreatableReplicaAssignment {
            partition_index,
            broker_ids: vec![2, 3],
        };
        let assignments = (0..COUNT).map(assignment).collect();
        let name = TOPIC.to_owned();
        let topic = CreatableTopic {
            name,
            num_partitions: -1,
            replication_factor: -1,
            assignments,
            configs: Vec::new(),
        };

        let request = CreateTopicsRequest {
            topics: vec![topic],
            timeout_ms: 10_000,
            ..Default::default()
        };

        let mut client = connect(&network, 2).await.unwrap();
        let response: CreateTopicsResponse = client
            .call(ApiKey::CreateTopics, 7, &request)
            .await
            .unwrap();
        assert_eq!(response.topics[0].error_code, 0);
    });

    cluster.stop(2);

    let led = |cluster: &mut Cluster| {
        let network = Arc::clone(&cluster.network);
        let leaders = cluster.run(async move { ask_for_leaders(&network, &[1]).await });
        leaders.values().filter(|(leader, _)| *leader == 2).count()
    };
    assert_eq!(led(&mut cluster), 0);

    cluster.start(&[2]);
    cluster.run_for(INTERVAL);
    assert_eq!(led(&mut cluster), usize::try_from(COUNT).unwrap());
}

#[test]
fn leadership_returns_to_the_preferred_replicas() {
    let mut cluster = Cluster::with_settings(5, 3, "leader.imbalance.check.interval.seconds=1\n");
    cluster.start(&[1, 2, 3]);

    let network = Arc::clone(&cluster.network);
    cluster.run(async move { create_topic(&network).await });
    cluster.stop(2);
    cluster.start(&[2]);
    cluster_heals(&mut cluster);

    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        loop {
            let mut led: Vec<i32> = ask_for_leaders(&network, &[1])
                .await
                .values()
                .map(|(leader, _)| *leader)
                .collect();
            led.sort_unstable();

            if led == [1, 2, 3] {
                return;
            }

            sleep(Duration::from_millis(20)).await;
        }
    });
}
