//! Transactions of every generation of clients, on one node.

use std::time::Duration;

use dohle_model::Uuid;
use dohle_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use dohle_protocol::messages::fetch_response::PartitionData;
use dohle_protocol::messages::{
    DeleteRecordsRequest, DeleteRecordsResponse, FetchRequest, FetchResponse,
};
use dohle_protocol::{ApiKey, ErrorCode};
use tokio::time::sleep;

use crate::produce_and_fetch::{fetch_request, partitions, position};
use crate::simulation::transactions::{Committed, Producer, Versions};
use crate::simulation::{Client, World, simulate};

pub(crate) const TOPIC: &str = "orders";
const GROUP: &str = "group";
/// The requests of clients through the years.
const GENERATIONS: [Versions; 7] = [
    Versions {
        init: 0,
        add: Some(0),
        produce: 3,
        commit_offsets: 0,
        end: 0,
    },
    Versions {
        init: 1,
        add: Some(1),
        produce: 7,
        commit_offsets: 1,
        end: 1,
    },
    Versions {
        init: 2,
        add: Some(2),
        produce: 9,
        commit_offsets: 2,
        end: 2,
    },
    Versions {
        init: 3,
        add: Some(3),
        produce: 10,
        commit_offsets: 3,
        end: 3,
    },
    Versions {
        init: 4,
        add: Some(3),
        produce: 11,
        commit_offsets: 4,
        end: 4,
    },
    Versions::NEWEST,
    Versions {
        commit_offsets: 6,
        ..Versions::NEWEST
    },
];

pub(crate) async fn begin(
    client: &mut Client,
    transactional_id: &str,
    versions: Versions,
) -> Producer {
    while client
        .find_transaction_coordinator(transactional_id)
        .await
        .unwrap()
        .is_err()
    {
        sleep(Duration::from_millis(10)).await;
    }

    loop {
        match Producer::begin(client, transactional_id, versions)
            .await
            .unwrap()
        {
            Ok(producer) => return producer,
            Err(error) => assert!(is_temporary(error), "{error}"),
        }

        sleep(Duration::from_millis(10)).await;
    }
}

fn is_temporary(error: i16) -> bool {
    [
        ErrorCode::CoordinatorLoadInProgress,
        ErrorCode::NotCoordinator,
        ErrorCode::ConcurrentTransactions,
    ]
    .iter()
    .any(|temporary| temporary.code() == error)
}

/// Waits until no transaction is open in a partition.
pub(crate) async fn settled(client: &mut Client, partition: i32) -> Committed {
    loop {
        let committed = client
            .read_committed(TOPIC, partition, 0)
            .await
            .unwrap()
            .unwrap();

        if committed.last_stable_offset
            == client
                .latest_offset(TOPIC, partition, -1)
                .await
                .unwrap()
                .unwrap()
        {
            return committed;
        }

        sleep(Duration::from_millis(10)).await;
    }
}

#[test]
fn consumers_see_committed_transactions_of_every_generation() {
    simulate(1, |mut world: World| async move {
        let node = world.start().await;
        let mut client = world.connect();
        let count = i32::try_from(GENERATIONS.len()).unwrap();
        client.create_topic(TOPIC, count, &[]).await.unwrap();

        while client.find_coordinator(GROUP).await.unwrap().is_err() {
            sleep(Duration::from_millis(10)).await;
        }

        for (partition, versions) in (0..).zip(GENERATIONS) {
            let mut producer = begin(&mut client, &format!("id-{partition}"), versions).await;
            for (number, is_committed) in [(0, true), (1, false), (2, true)] {
                let values = [format!("{number}-a"), format!("{number}-b")];
                let before = settled(&mut client, partition).await;
                producer
                    .add(&mut client, TOPIC, partition)
                    .await
                    .unwrap()
                    .unwrap();

                for value in values.chunks(1) {
                    producer
                        .produce(&mut client, TOPIC, partition, value)
                        .await
                        .unwrap()
                        .unwrap();
                }

                let open = client
                    .read_committed(TOPIC, partition, 0)
                    .await
                    .unwrap()
                    .unwrap();
                assert_eq!(open.values, before.values, "{versions:?}");
                assert!(
                    open.last_stable_offset
                        < client
                            .latest_offset(TOPIC, partition, -1)
                            .await
                            .unwrap()
                            .unwrap()
                );

                let mut groups = world.connect();
                let committing = producer.commit_offset(
                    &mut client,
                    &mut groups,
                    GROUP,
                    TOPIC,
                    partition,
                    number,
                );

                committing.await.unwrap().unwrap();

                let offset = client.stable_offset(GROUP, TOPIC, partition).await.unwrap();
                assert_eq!(offset, Err(ErrorCode::UnstableOffsetCommit.code()));

                producer
                    .end(&mut client, is_committed)
                    .await
                    .unwrap()
                    .unwrap();

                let after = settled(&mut client, partition).await;
                let mut expected = before.values;
                if is_committed {
                    expected.extend(values);
                }
                assert_eq!(after.values, expected, "{versions:?}");

                let offset = loop {
                    match client.stable_offset(GROUP, TOPIC, partition).await.unwrap() {
                        Ok(offset) => break offset,
                        Err(_) => sleep(Duration::from_millis(10)).await,
                    }
                };

                assert_eq!(
                    offset,
                    if is_committed { number } else { 0 },
                    "{versions:?}"
                );
            }
        }

        node.shutdown().await;
    });
}

#[test]
fn offsets_for_an_unknown_topic_id_are_refused_and_the_transaction_goes_on() {
    simulate(9, |mut world: World| async move {
        let node = world.start().await;
        let mut client = world.connect();
        let mut groups = world.connect();
        client.create_topic(TOPIC, 1, &[]).await.unwrap();

        while client.find_coordinator(GROUP).await.unwrap().is_err() {
            sleep(Duration::from_millis(10)).await;
        }

        let mut producer = begin(
            &mut client,
            "id",
            Versions {
                commit_offsets: 6,
                ..Versions::NEWEST
            },
        )
        .await;

        for (topic, partition, expected) in [
            ("missing", 0, Err(ErrorCode::UnknownTopicId.code())),
            (TOPIC, 1, Err(ErrorCode::UnknownTopicOrPartition.code())),
            (TOPIC, 0, Ok(())),
        ] {
            let committing =
                producer.commit_offset(&mut client, &mut groups, GROUP, topic, partition, 1);
            assert_eq!(committing.await.unwrap(), expected, "{topic}-{partition}");
        }

        producer.end(&mut client, true).await.unwrap().unwrap();
        node.shutdown().await;
    });
}

#[test]
fn new_producer_fences_the_one_before() {
    simulate(2, |mut world: World| async move {
        let node = world.start().await;
        let mut client = world.connect();
        client.create_topic(TOPIC, 7, &[]).await.unwrap();

        for (partition, versions) in (0..).zip(GENERATIONS) {
            let id = format!("id-{partition}");
            let mut first = begin(&mut client, &id, versions).await;
            first
                .add(&mut client, TOPIC, partition)
                .await
                .unwrap()
                .unwrap();

            first
                .produce(&mut client, TOPIC, partition, &["lost".to_owned()])
                .await
                .unwrap()
                .unwrap();

            let mut second = begin(&mut client, &id, versions).await;
            assert!(second.epoch > first.epoch);
            assert_eq!(
                settled(&mut client, partition).await.values,
                Vec::<String>::new()
            );

            let late = first
                .produce(&mut client, TOPIC, partition, &["late".to_owned()])
                .await
                .unwrap();
            assert_eq!(
                late,
                Err(ErrorCode::InvalidProducerEpoch.code()),
                "{versions:?}"
            );

            let fenced = if versions.end < 2 {
                ErrorCode::InvalidProducerEpoch
            } else {
                ErrorCode::ProducerFenced
            };
            assert_eq!(
                first.end(&mut client, true).await.unwrap(),
                Err(fenced.code()),
                "{versions:?}"
            );

            second
                .add(&mut client, TOPIC, partition)
                .await
                .unwrap()
                .unwrap();

            second
                .produce(&mut client, TOPIC, partition, &["kept".to_owned()])
                .await
                .unwrap()
                .unwrap();
            second.end(&mut client, true).await.unwrap().unwrap();
            assert_eq!(settled(&mut client, partition).await.values, ["kept"]);
        }

        node.shutdown().await;
    });
}

#[test]
fn open_transactions_survive_a_restart() {
    for loses_power in [false, true] {
        simulate(3, |mut world: World| async move {
            let node = world.start().await;
            let mut client = world.connect();

            // Every record is on disk before it is acknowledged.
            client
                .create_topic(TOPIC, 1, &[("flush.messages", "1")])
                .await
                .unwrap();

            let mut producer = begin(&mut client, "id", Versions::NEWEST).await;
            producer
                .produce(&mut client, TOPIC, 0, &["before".to_owned()])
                .await
                .unwrap()
                .unwrap();

            if loses_power {
                sleep(Duration::from_secs(90)).await;
                world.cut_the_power(node).await;
            } else {
                node.shutdown().await;
            }

            let node = world.start().await;
            let mut client = world.connect();
            let again = loop {
                let value = ["after".to_owned()];
                match producer
                    .produce(&mut client, TOPIC, 0, &value)
                    .await
                    .unwrap()
                {
                    Err(error) if error == ErrorCode::NotEnoughReplicas.code() => {
                        sleep(Duration::from_millis(10)).await
                    }
                    done => break done,
                }
            };

            if loses_power {
                // The transaction took too long.
                assert_eq!(again, Err(ErrorCode::InvalidProducerEpoch.code()));
                assert_eq!(settled(&mut client, 0).await.values, Vec::<String>::new());
            } else {
                again.unwrap();
                producer.end(&mut client, true).await.unwrap().unwrap();
                assert_eq!(settled(&mut client, 0).await.values, ["before", "after"]);
            }

            node.shutdown().await;
        });
    }
}

#[test]
fn fetch_that_has_waited_has_the_current_offsets() {
    // The epoch of the session, and whether a record in another partition ends the wait.
    for (session_epoch, is_woken) in [(-1, false), (-1, true), (0, false), (0, true)] {
        simulate(1, move |mut world: World| async move {
            let node = world.start().await;
            let mut reader = world.connect();
            let mut writer = world.connect();
            writer.create_topic(TOPIC, 3, &[]).await.unwrap();
            writer
                .produce(TOPIC, 2, &["deleted".to_owned()])
                .await
                .unwrap()
                .unwrap();

            let mut producer = begin(&mut writer, "shop", Versions::NEWEST).await;

            let request = FetchRequest {
                max_wait_ms: 5000,
                isolation_level: 1,
                session_epoch,
                ..fetch_request(
                    TOPIC,
                    Uuid::ZERO,
                    vec![position(0, 0), position(1, 0), position(2, 1)],
                )
            };

            let change = async {
                sleep(Duration::from_secs(1)).await;
                producer.add(&mut writer, TOPIC, 0).await.unwrap().unwrap();
                producer
                    .produce(&mut writer, TOPIC, 0, &["open".to_owned()])
                    .await
                    .unwrap()
                    .unwrap();

                let partitions = vec![DeleteRecordsPartition {
                    partition_index: 2,
                    offset: 1,
                }];
                let topics = vec![DeleteRecordsTopic {
                    name: TOPIC.to_owned(),
                    partitions,
                }];
                let deletion = DeleteRecordsRequest {
                    topics,
                    timeout_ms: 1000,
                };

                let _: DeleteRecordsResponse = writer
                    .call(ApiKey::DeleteRecords, 2, &deletion)
                    .await
                    .unwrap();

                if is_woken {
                    writer
                        .produce(TOPIC, 1, &["plain".to_owned()])
                        .await
                        .unwrap()
                        .unwrap();
                }
            };

            let (response, ()) = tokio::join!(reader.call(ApiKey::Fetch, 12, &request), change);

            let response: FetchResponse = response.unwrap();

            let offsets = |it: &PartitionData| {
                (
                    it.log_start_offset,
                    it.last_stable_offset,
                    it.high_watermark,
                )
            };

            let plain = i64::from(is_woken);
            assert_eq!(
                Vec::from_iter(partitions(&response).into_iter().map(offsets)),
                [(0, 0, 1), (0, plain, plain), (1, 1, 1)]
            );

            node.shutdown().await;
        });
    }
}
