//! The partition of a transaction coordinator moves to another broker and back, while markers are on their way.

use std::sync::Arc;
use std::time::Duration;

use dohle_network::simulated::SimulatedNetwork;
use dohle_protocol::messages::{ElectLeadersRequest, ElectLeadersResponse};
use dohle_protocol::{ApiKey, ErrorCode};
use tokio::time::sleep;

use crate::client::Client;
use crate::throttling::reassign;
use crate::transactional::{Producer, Versions};
use crate::world::{Cluster, connect};

const TOPIC: &str = "orders";
const TRANSACTIONS: &str = "__transaction_state";
const ID: &str = "shop";
const SETTINGS: &str = "auto.leader.rebalance.enable=false\ntransaction.state.log.replication.factor=2\n\
                        transaction.state.log.min.isr=1\ntransaction.state.log.num.partitions=1\n";
const RETRY: Duration = Duration::from_millis(1);

/// Repeats a request until it succeeds.
macro_rules! until_done {
    ($request:expr) => {
        loop {
            match $request.await.unwrap() {
                Ok(done) => break done,
                Err(error) => {
                    let error = ErrorCode::from_code(error).unwrap();
                    let temporary = [
                        ErrorCode::ConcurrentTransactions,
                        ErrorCode::CoordinatorLoadInProgress,
                        ErrorCode::NotCoordinator,
                        ErrorCode::CoordinatorNotAvailable,
                        ErrorCode::NotEnoughReplicas,
                    ];
                    assert!(temporary.contains(&error), "{error:?}");
                }
            }
            sleep(RETRY).await;
        }
    };
}

/// Moves the first partition of a topic. The first of the brokers leads it.
pub(crate) async fn place(client: &mut Client, topic: &str, brokers: &[i32]) {
    reassign(client, topic, brokers.to_vec()).await;

    loop {
        let elect = ElectLeadersRequest {
            topic_partitions: None,
            timeout_ms: 10_000,
            election_type: 0,
        };
        let _: ElectLeadersResponse = client.call(ApiKey::ElectLeaders, 2, &elect).await.unwrap();

        let metadata = client.metadata().await.unwrap();
        let found = metadata
            .topics
            .iter()
            .find(|found| found.name.as_deref() == Some(topic))
            .unwrap();
        let placed = &found.partitions[0];
        if placed.leader_id == brokers[0]
            && placed.replica_nodes == brokers
            && placed.isr_nodes.len() == brokers.len()
        {
            return;
        }

        sleep(RETRY).await;
    }
}

fn coordinate(cluster: &mut Cluster, brokers: [i32; 2]) {
    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        place(
            &mut connect(&network, 1).await.unwrap(),
            TRANSACTIONS,
            &brokers,
        )
        .await
    });
}

async fn write(
    network: &Arc<SimulatedNetwork>,
    producer: &mut Producer,
    coordinator: u8,
    value: &str,
) {
    let mut coordinator = connect(network, coordinator).await.unwrap();
    let mut leader = connect(network, 4).await.unwrap();
    until_done!(producer.add(&mut coordinator, TOPIC, 0));
    until_done!(producer.produce(&mut leader, TOPIC, 0, &[value.to_owned()]));
}

async fn end(
    network: &Arc<SimulatedNetwork>,
    producer: &mut Producer,
    coordinator: u8,
    is_committed: bool,
) {
    let mut coordinator = connect(network, coordinator).await.unwrap();
    until_done!(producer.end(&mut coordinator, is_committed));
}

#[test]
fn marker_of_a_former_coordinator_does_not_end_the_next_transaction() {
    let mut cluster = Cluster::with_settings(1, 4, SETTINGS);
    cluster.start(&[1, 2, 3, 4]);

    let network = Arc::clone(&cluster.network);
    let mut producer = cluster.run(async move {
        let mut client = connect(&network, 1).await.unwrap();
        client
            .create_topic(TOPIC, 1, &[("min.insync.replicas", "1")])
            .await
            .unwrap();
        place(&mut client, TOPIC, &[4]).await;
        until_done!(client.find_transaction_coordinator(ID));

        let mut producer = None;
        // Each coordinator opens its connection for markers.
        for brokers in [[3, 2], [2, 3]] {
            place(&mut client, TRANSACTIONS, &brokers).await;

            let broker = u8::try_from(brokers[0]).unwrap();
            let mut coordinator = connect(&network, broker).await.unwrap();

            // It keeps its epoch over all its transactions, so that markers of different ones look the same.
            let mut new = until_done!(Producer::begin(&mut coordinator, ID, Versions::LIBRDKAFKA));
            write(&network, &mut new, broker, "first").await;
            end(&network, &mut new, broker, true).await;
            producer = Some(new);
        }

        producer.unwrap()
    });

    let mut expected = vec!["first".to_owned(); 2];
    for round in 0..5 {
        let value = format!("{round} committed");
        expected.push(value.clone());

        let network = Arc::clone(&cluster.network);
        producer = cluster.run(async move {
            write(&network, &mut producer, 2, &value).await;
            producer
        });

        // The marker arrives, but not the answer.
        cluster.cut(4, 2);
        let network = Arc::clone(&cluster.network);
        producer = cluster.run(async move {
            end(&network, &mut producer, 2, true).await;
            producer
        });
        cluster.run_for(Duration::from_millis(20));

        // The one of the next coordinator is delayed.
        cluster.cut(3, 4);
        coordinate(&mut cluster, [3, 2]);
        cluster.run_for(Duration::from_millis(100));
        coordinate(&mut cluster, [2, 3]);
        cluster.run_for(Duration::from_millis(100));
        cluster.restore(4, 2);

        let network = Arc::clone(&cluster.network);
        producer = cluster.run(async move {
            write(&network, &mut producer, 2, &format!("{round} aborted")).await;
            producer
        });
        cluster.restore(3, 4);
        cluster.run_for(Duration::from_millis(100));

        let network = Arc::clone(&cluster.network);
        producer = cluster.run(async move {
            end(&network, &mut producer, 2, false).await;
            producer
        });
    }

    let network = Arc::clone(&cluster.network);
    let found = cluster.run(async move {
        let mut client = connect(&network, 4).await.unwrap();
        loop {
            let committed = client.read_committed(TOPIC, 0, 0).await.unwrap().unwrap();
            if committed.last_stable_offset
                == client.latest_offset(TOPIC, 0, -1).await.unwrap().unwrap()
            {
                return committed.values;
            }

            sleep(RETRY).await;
        }
    });

    assert_eq!(found, expected);
}
