//! Produce and Fetch from the client's perspective: order, errors, limits, sessions, waiting.

use std::time::Duration;

use bytes::Bytes;
use dohle_model::Uuid;
use dohle_protocol::compression::Compression;
use dohle_protocol::messages::delete_topics_request::DeleteTopicState;
use dohle_protocol::messages::fetch_request::{
    FetchPartition, FetchTopic, ForgottenTopic, ReplicaState,
};
use dohle_protocol::messages::fetch_response::PartitionData;
use dohle_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use dohle_protocol::messages::produce_response::PartitionProduceResponse;
use dohle_protocol::messages::{
    DeleteTopicsRequest, DeleteTopicsResponse, FetchRequest, FetchResponse, ProduceRequest,
    ProduceResponse,
};
use dohle_protocol::record_batch::{BatchBuilder, BatchHeader};
use dohle_protocol::{ApiKey, ErrorCode, Message, Reader};
use tokio::time::Instant;

use crate::requests::{TOPIC, batch};
use crate::simulation::{Client, World, simulate};

const NAMES: i16 = 12;
const IDS: i16 = 13;
const ALL: i16 = -1;
const LEADER: i16 = 1;
const NO_ACKS: i16 = 0;
const MAX_BYTES: i32 = 1 << 20;

fn produce_request(
    topic: &str,
    topic_id: Uuid,
    acks: i16,
    batches: Vec<(i32, Option<Bytes>)>,
) -> ProduceRequest {
    let partition_data = batches
        .into_iter()
        .map(|(index, records)| PartitionProduceData { index, records })
        .collect();
    let topic_data = vec![TopicProduceData {
        name: topic.to_owned(),
        topic_id,
        partition_data,
    }];

    ProduceRequest {
        acks,
        timeout_ms: 1000,
        topic_data,
        ..ProduceRequest::default()
    }
}

/// Produces one batch and returns its result.
async fn produce(
    client: &mut Client,
    topic: &str,
    acks: i16,
    batch: Bytes,
) -> PartitionProduceResponse {
    let request = produce_request(topic, Uuid::ZERO, acks, vec![(0, Some(batch))]);
    let response: ProduceResponse = client.call(ApiKey::Produce, NAMES, &request).await.unwrap();
    response.responses[0].partition_responses[0].clone()
}

/// Builds a batch of an idempotent producer with two records, starting at `sequence`.
fn idempotent(producer_id: i64, epoch: i16, sequence: i32) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.record(1_767_225_600_000, Some(b"k"), Some(b"a"), &[]);
    builder.record(1_767_225_600_000, Some(b"k"), Some(b"b"), &[]);

    let mut bytes = builder.build().to_vec();
    bytes[43..51].copy_from_slice(&producer_id.to_be_bytes());
    bytes[51..53].copy_from_slice(&epoch.to_be_bytes());
    bytes[53..57].copy_from_slice(&sequence.to_be_bytes());

    with_crc(bytes)
}

/// Builds a batch with the given attributes.
fn with_attributes(attributes: u8) -> Bytes {
    let mut bytes = batch().to_vec();
    bytes[22] = attributes;
    with_crc(bytes)
}

fn with_crc(mut bytes: Vec<u8>) -> Bytes {
    let crc = crc32c::crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    bytes.into()
}

pub(crate) fn position(partition: i32, fetch_offset: i64) -> FetchPartition {
    FetchPartition {
        partition,
        fetch_offset,
        partition_max_bytes: MAX_BYTES,
        ..FetchPartition::default()
    }
}

pub(crate) fn fetch_request(
    topic: &str,
    topic_id: Uuid,
    partitions: Vec<FetchPartition>,
) -> FetchRequest {
    let topics = vec![FetchTopic {
        topic: topic.to_owned(),
        topic_id,
        partitions,
    }];

    FetchRequest {
        min_bytes: 1,
        topics,
        ..FetchRequest::default()
    }
}

async fn fetch(client: &mut Client, version: i16, request: &FetchRequest) -> FetchResponse {
    client.call(ApiKey::Fetch, version, request).await.unwrap()
}

/// Returns the partitions of all topics in a response.
pub(crate) fn partitions(response: &FetchResponse) -> Vec<&PartitionData> {
    response
        .responses
        .iter()
        .flat_map(|topic| &topic.partitions)
        .collect()
}

pub(crate) fn size(partition: &PartitionData) -> usize {
    partition.records.as_ref().map_or(0, Bytes::len)
}

async fn topic_id(client: &mut Client, name: &str) -> Uuid {
    let topics = client.metadata().await.unwrap().topics;
    topics
        .iter()
        .find(|topic| topic.name.as_deref() == Some(name))
        .unwrap()
        .topic_id
}

fn code(error: ErrorCode) -> i16 {
    error.code()
}

#[test]
fn every_partition_has_its_own_result() {
    simulate(1, |mut world: World| async move {
        let node = world.start().await;
        let mut client = world.connect();
        client.create_topic(TOPIC, 3, &[]).await.unwrap();

        let batches = vec![
            (0, Some(batch())),
            (7, Some(batch())),
            (1, Some(with_attributes(0x20))),
            (2, Some(batch())),
        ];

        let request = produce_request(TOPIC, Uuid::ZERO, ALL, batches);
        let response: ProduceResponse =
            client.call(ApiKey::Produce, NAMES, &request).await.unwrap();
        let results: Vec<_> = response.responses[0]
            .partition_responses
            .iter()
            .map(|p| (p.index, p.error_code, p.base_offset))
            .collect();

        let unknown = code(ErrorCode::UnknownTopicOrPartition);
        let invalid = code(ErrorCode::InvalidRecord);
        assert_eq!(
            results,
            [(0, 0, 0), (7, unknown, -1), (1, invalid, -1), (2, 0, 0)]
        );

        node.shutdown().await;
    });
}

#[test]
fn invalid_batches_are_rejected_like_in_kafka() {
    simulate(2, |mut world: World| async move {
        let node = world.start().await;
        let mut client = world.connect();
        client.create_topic(TOPIC, 1, &[]).await.unwrap();
        client
            .create_topic("small", 1, &[("max.message.bytes", "60")])
            .await
            .unwrap();

        client
            .create_topic("compacted", 1, &[("cleanup.policy", "compact")])
            .await
            .unwrap();

        while client.find_coordinator("g").await.unwrap().is_err() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }

        let mut keyless = BatchBuilder::new(Compression::None);
        keyless.record(1_767_225_600_000, Some(b"k"), None, &[]);
        keyless.record(1_767_225_600_000, None, Some(b"v"), &[]);

        let mut broken = batch().to_vec();
        *broken.last_mut().unwrap() ^= 1;

        for (topic, acks, batch, expected) in [
            (
                "nowhere",
                LEADER,
                batch(),
                ErrorCode::UnknownTopicOrPartition,
            ),
            (TOPIC, 2, batch(), ErrorCode::InvalidRequiredAcks),
            (
                "__consumer_offsets",
                LEADER,
                batch(),
                ErrorCode::InvalidTopicException,
            ),
            ("small", LEADER, batch(), ErrorCode::MessageTooLarge),
            (
                "compacted",
                LEADER,
                keyless.build(),
                ErrorCode::InvalidRecord,
            ),
            (TOPIC, LEADER, broken.into(), ErrorCode::CorruptMessage),
            (TOPIC, LEADER, Bytes::new(), ErrorCode::InvalidRecord),
            (TOPIC, LEADER, batch().slice(..30), ErrorCode::InvalidRecord),
            (
                TOPIC,
                LEADER,
                with_attributes(0x10),
                ErrorCode::InvalidRecord,
            ),
            (
                TOPIC,
                LEADER,
                with_attributes(0x20),
                ErrorCode::InvalidRecord,
            ),
        ] {
            let result = produce(&mut client, topic, acks, batch).await;
            assert_eq!(
                (result.error_code, result.base_offset),
                (code(expected), -1),
                "{topic} {expected}"
            );
            assert_eq!(
                result.record_errors.len(),
                usize::from(topic == "compacted")
            );
        }

        // With a topic id.
        let request = produce_request("", Uuid([9; 16]), LEADER, vec![(0, Some(batch()))]);
        let response: ProduceResponse = client.call(ApiKey::Produce, IDS, &request).await.unwrap();
        assert_eq!(
            response.responses[0].partition_responses[0].error_code,
            code(ErrorCode::UnknownTopicId)
        );
        assert_eq!(client.read_all(TOPIC, 0).await.unwrap(), []);

        node.shutdown().await;
    });
}

#[test]
fn duplicate_batches_are_stored_once() {
    simulate(3, |mut world: World| async move {
        let node = world.start().await;
        let mut client = world.connect();
        client.create_topic(TOPIC, 1, &[]).await.unwrap();

        let unordered = code(ErrorCode::OutOfOrderSequenceNumber);
        let fenced = code(ErrorCode::InvalidProducerEpoch);
        for (epoch, sequence, expected) in [
            (0, 0, (0, 0)),
            (0, 2, (0, 2)),
            (0, 0, (0, 0)),
            (0, 9, (unordered, -1)),
            (0, 4, (0, 4)),
            (0, 2, (0, 2)),
            (1, 3, (unordered, -1)),
            (1, 0, (0, 6)),
            (0, 6, (fenced, -1)),
        ] {
            let result = produce(&mut client, TOPIC, ALL, idempotent(5, epoch, sequence)).await;
            assert_eq!(
                (result.error_code, result.base_offset),
                expected,
                "epoch {epoch} sequence {sequence}"
            );
        }

        assert_eq!(client.read_all(TOPIC, 0).await.unwrap().len(), 8);

        node.shutdown().await;
    });
}

#[test]
fn batch_does_not_overtake_one_that_came_before_its_topic() {
    simulate(3, |mut world: World| async move {
        let node = world.start().await;
        let mut client = world.connect();
        let first = produce(&mut client, TOPIC, ALL, idempotent(5, 0, 0)).await;
        assert_eq!(first.error_code, code(ErrorCode::UnknownTopicOrPartition));

        produce(&mut client, "another", ALL, idempotent(6, 0, 0)).await;
        world.connect().create_topic(TOPIC, 1, &[]).await.unwrap();

        let again = code(ErrorCode::NotLeaderOrFollower);
        // Producer 6 has expired, and has nothing to overtake.
        for (id, sequence, expected) in [
            (6, 40, (0, 0)),
            (5, 2, (again, -1)),
            (5, 0, (0, 2)),
            (5, 2, (0, 4)),
        ] {
            let result = produce(&mut client, TOPIC, ALL, idempotent(id, 0, sequence)).await;
            assert_eq!(
                (result.error_code, result.base_offset),
                expected,
                "producer {id} sequence {sequence}"
            );
        }

        node.shutdown().await;
    });
}

#[test]
fn pipelined_requests_get_responses_in_order() {
    simulate(4, |mut world: World| async move {
        let node = world.start().await;
        let mut client = world.connect();
        client.create_topic(TOPIC, 1, &[]).await.unwrap();

        let request = |acks| produce_request(TOPIC, Uuid::ZERO, acks, vec![(0, Some(batch()))]);
        for number in 0..50 {
            // Requests without acks get no response.
            let acks = [ALL, LEADER, NO_ACKS][number % 3];
            client
                .send(ApiKey::Produce, NAMES, &request(acks))
                .await
                .unwrap();
        }

        for number in (0..50).filter(|number| number % 3 != 2) {
            let frame = client.read_frame().await.unwrap();
            let mut reader = Reader::new(&frame);
            reader.int32().unwrap();
            reader.skip_tagged_fields().unwrap();

            let response = ProduceResponse::decode(&mut reader, NAMES).unwrap();
            assert_eq!(
                response.responses[0].partition_responses[0].base_offset,
                number
            );
        }

        node.shutdown().await;
    });
}

#[test]
fn pipelined_requests_that_do_not_fit_into_the_memory_together_are_appended_once_and_in_order() {
    simulate(16, |mut world: World| async move {
        // There is room for 8,192 elements.
        world.configure("memory.limit.bytes=67108864");

        let node = world.start().await;
        let mut client = world.connect();
        client.create_topic(TOPIC, 1, &[]).await.unwrap();

        let batches = (0..5000)
            .map(|index| (index, (index == 0).then(batch)))
            .collect();
        let request = produce_request(TOPIC, Uuid::ZERO, ALL, batches);
        for _ in 0..3 {
            client.send(ApiKey::Produce, NAMES, &request).await.unwrap();
        }

        for number in 0..3 {
            let frame = client.read_frame().await.unwrap();
            let mut reader = Reader::new(&frame);
            reader.int32().unwrap();
            reader.skip_tagged_fields().unwrap();

            let response = ProduceResponse::decode(&mut reader, NAMES).unwrap();
            assert_eq!(
                response.responses[0].partition_responses[0].base_offset,
                number
            );
        }

        assert_eq!(client.read_all(TOPIC, 0).await.unwrap().len(), 3);

        node.shutdown().await;
    });
}

#[test]
fn failure_without_acks_closes_the_connection() {
    simulate(5, |mut world: World| async move {
        let node = world.start().await;
        world.connect().create_topic(TOPIC, 1, &[]).await.unwrap();

        for (topic, batch) in [
            ("nowhere", batch()),
            (TOPIC, with_attributes(0x20)),
            (TOPIC, idempotent(5, 0, 9)),
        ] {
            let mut client = world.connect();

            if topic == TOPIC {
                produce(&mut client, TOPIC, ALL, idempotent(5, 0, 0)).await;
            }

            let request = produce_request(topic, Uuid::ZERO, NO_ACKS, vec![(0, Some(batch))]);
            client.send(ApiKey::Produce, NAMES, &request).await.unwrap();
            assert!(client.read_frame().await.is_err());
        }

        node.shutdown().await;
    });
}

#[test]
fn topic_determines_timestamps_and_compression() {
    simulate(6, |mut world: World| async move {
        let node = world.start().await;
        let mut client = world.connect();
        client
            .create_topic("stamped", 1, &[("message.timestamp.type", "LogAppendTime")])
            .await
            .unwrap();

        client
            .create_topic("packed", 1, &[("compression.type", "zstd")])
            .await
            .unwrap();

        let stamped = produce(&mut client, "stamped", ALL, batch()).await;
        assert!(stamped.log_append_time_ms > 0);
        assert_eq!(
            produce(&mut client, "packed", ALL, batch())
                .await
                .log_append_time_ms,
            -1
        );

        for topic in ["stamped", "packed"] {
            let response = fetch(
                &mut client,
                NAMES,
                &fetch_request(topic, Uuid::ZERO, vec![position(0, 0)]),
            )
            .await;

            let records = partitions(&response)[0].records.clone().unwrap();
            let header = BatchHeader::decode(&records).unwrap();

            match topic {
                "stamped" => assert_eq!(header.max_timestamp, stamped.log_append_time_ms),
                _ => assert_eq!(header.compression(), Ok(Compression::Zstd)),
            }
        }

        node.shutdown().await;
    });
}

#[test]
fn fetch_waits_until_there_are_records() {
    simulate(7, |mut world: World| async move {
        let node = world.start().await;
        let mut reader = world.connect();
        let mut writer = world.connect();
        writer.create_topic(TOPIC, 1, &[]).await.unwrap();

        let wait = |max_wait_ms, min_bytes| FetchRequest {
            max_wait_ms,
            min_bytes,
            ..fetch_request(TOPIC, Uuid::ZERO, vec![position(0, 0)])
        };

        let started = Instant::now();
        let empty = fetch(&mut reader, NAMES, &wait(500, 1)).await;
        assert!(
            (500..600).contains(&started.elapsed().as_millis()),
            "{:?}",
            started.elapsed()
        );
        assert_eq!(size(partitions(&empty)[0]), 0);

        let started = Instant::now();
        let request = wait(60_000, 1);
        let (response, ()) = tokio::join!(fetch(&mut reader, NAMES, &request), async {
            tokio::time::sleep(Duration::from_secs(2)).await;
            produce(&mut writer, TOPIC, LEADER, batch()).await;
        });

        assert!(
            (2000..2100).contains(&started.elapsed().as_millis()),
            "{:?}",
            started.elapsed()
        );

        let one = size(partitions(&response)[0]);
        assert!(one > 0);

        // It keeps waiting while there are fewer than `min_bytes`.
        let started = Instant::now();
        let request = wait(60_000, i32::try_from(3 * one).unwrap());
        let (response, ()) = tokio::join!(fetch(&mut reader, NAMES, &request), async {
            for _ in 0..2 {
                tokio::time::sleep(Duration::from_secs(1)).await;
                produce(&mut writer, TOPIC, LEADER, batch()).await;
            }
        });

        assert!(
            (2000..2100).contains(&started.elapsed().as_millis()),
            "{:?}",
            started.elapsed()
        );
        assert_eq!(size(partitions(&response)[0]), 3 * one);

        node.shutdown().await;
    });
}

#[test]
fn woken_fetch_without_a_session_has_the_response_of_a_new_one() {
    simulate(7, |mut world: World| async move {
        let node = world.start().await;
        let mut reader = world.connect();
        let mut writer = world.connect();
        writer.create_topic(TOPIC, 4, &[]).await.unwrap();

        let request = FetchRequest {
            max_wait_ms: 60_000,
            min_bytes: i32::try_from(2 * batch().len()).unwrap(),
            session_epoch: -1,
            ..fetch_request(
                TOPIC,
                Uuid::ZERO,
                [2, 3, 0, 1].map(|index| position(index, 0)).into(),
            )
        };

        let started = Instant::now();

        let (woken, ()) = tokio::join!(fetch(&mut reader, NAMES, &request), async {
            for index in [1, 3] {
                tokio::time::sleep(Duration::from_secs(1)).await;
                let request =
                    produce_request(TOPIC, Uuid::ZERO, LEADER, vec![(index, Some(batch()))]);
                let _: ProduceResponse =
                    writer.call(ApiKey::Produce, NAMES, &request).await.unwrap();
            }
        });

        assert_eq!(started.elapsed().as_secs(), 2);
        assert_eq!(
            partitions(&woken)
                .iter()
                .map(|it| it.high_watermark)
                .collect::<Vec<_>>(),
            [0, 1, 0, 1]
        );
        assert_eq!(woken, fetch(&mut reader, NAMES, &request).await);

        node.shutdown().await;
    });
}

#[test]
fn deleting_a_topic_ends_fetches_that_wait_for_it() {
    simulate(8, |mut world: World| async move {
        let node = world.start().await;
        let mut admin = world.connect();
        for (version, expected) in [
            (NAMES, ErrorCode::UnknownTopicOrPartition),
            (IDS, ErrorCode::UnknownTopicId),
        ] {
            admin.create_topic(TOPIC, 1, &[]).await.unwrap();

            let id = topic_id(&mut admin, TOPIC).await;
            let mut reader = world.connect();
            let request = FetchRequest {
                max_wait_ms: 60_000,
                ..fetch_request(TOPIC, id, vec![position(0, 0)])
            };
            let started = Instant::now();

            let (response, ()) = tokio::join!(fetch(&mut reader, version, &request), async {
                tokio::time::sleep(Duration::from_secs(1)).await;
                let topics = vec![DeleteTopicState {
                    name: Some(TOPIC.to_owned()),
                    topic_id: Uuid::ZERO,
                }];
                let request = DeleteTopicsRequest {
                    topics,
                    timeout_ms: 10_000,
                    ..DeleteTopicsRequest::default()
                };
                let deleted: DeleteTopicsResponse =
                    admin.call(ApiKey::DeleteTopics, 6, &request).await.unwrap();
                assert_eq!(deleted.responses[0].error_code, 0);
                // The deletion is immediately visible to the client that requested it.
                assert!(
                    admin
                        .metadata()
                        .await
                        .unwrap()
                        .topics
                        .iter()
                        .all(|topic| topic.name.as_deref() != Some(TOPIC))
                );
            });

            assert_eq!(partitions(&response)[0].error_code, code(expected));
            assert!(
                started.elapsed() < Duration::from_secs(2),
                "{:?}",
                started.elapsed()
            );
        }

        node.shutdown().await;
    });
}

#[test]
fn only_a_single_batch_may_exceed_the_limits() {
    simulate(9, |mut world: World| async move {
        let node = world.start().await;
        let mut client = world.connect();
        client.create_topic(TOPIC, 3, &[]).await.unwrap();

        let values = vec!["x".repeat(1000); 3];
        for partition in 0..3 {
            for value in &values {
                client
                    .produce(TOPIC, partition, std::slice::from_ref(value))
                    .await
                    .unwrap()
                    .unwrap();
            }
        }

        let sizes = |response: &FetchResponse| {
            partitions(response)
                .iter()
                .map(|p| size(p))
                .collect::<Vec<_>>()
        };

        let all = || vec![position(0, 0), position(1, 0), position(2, 0)];
        let full = fetch(&mut client, NAMES, &fetch_request(TOPIC, Uuid::ZERO, all())).await;
        let batch_size = sizes(&full)[0] / 3;
        assert_eq!(sizes(&full), [3 * batch_size; 3]);

        let tiny = all()
            .into_iter()
            .map(|position| FetchPartition {
                partition_max_bytes: 10,
                ..position
            })
            .collect();

        let response = fetch(&mut client, NAMES, &fetch_request(TOPIC, Uuid::ZERO, tiny)).await;
        assert_eq!(sizes(&response), [batch_size, 0, 0]);

        let max_bytes = i32::try_from(4 * batch_size).unwrap();
        let response = fetch(
            &mut client,
            NAMES,
            &FetchRequest {
                max_bytes,
                ..fetch_request(TOPIC, Uuid::ZERO, all())
            },
        )
        .await;

        assert_eq!(sizes(&response), [3 * batch_size, batch_size, 0]);

        node.shutdown().await;
    });
}

#[test]
fn positions_outside_the_log_are_rejected() {
    simulate(10, |mut world: World| async move {
        let node = world.start().await;
        let mut client = world.connect();
        client.create_topic(TOPIC, 1, &[]).await.unwrap();
        produce(&mut client, TOPIC, ALL, batch()).await;

        let epoch = |current_leader_epoch, last_fetched_epoch, offset| FetchPartition {
            current_leader_epoch,
            last_fetched_epoch,
            ..position(0, offset)
        };

        for (asked, expected) in [
            (position(0, 2), ErrorCode::OffsetOutOfRange),
            (position(0, -1), ErrorCode::OffsetOutOfRange),
            (position(9, 0), ErrorCode::UnknownTopicOrPartition),
            (epoch(7, -1, 0), ErrorCode::UnknownLeaderEpoch),
            (epoch(0, 7, 0), ErrorCode::OffsetOutOfRange),
            (epoch(0, 0, 1), ErrorCode::None),
        ] {
            let response = fetch(
                &mut client,
                NAMES,
                &fetch_request(TOPIC, Uuid::ZERO, vec![asked.clone()]),
            )
            .await;

            let partition = partitions(&response)[0];
            assert_eq!(partition.error_code, code(expected), "{asked:?}");
            assert_eq!(
                partition.high_watermark,
                if expected == ErrorCode::None { 1 } else { -1 }
            );
        }

        // The client's log is longer than this one, so the response contains the point of divergence.
        let response = fetch(
            &mut client,
            NAMES,
            &fetch_request(TOPIC, Uuid::ZERO, vec![epoch(0, 0, 5)]),
        )
        .await;

        let partition = partitions(&response)[0];
        assert_eq!(partition.error_code, 0);
        assert_eq!(
            (
                partition.diverging_epoch.epoch,
                partition.diverging_epoch.end_offset
            ),
            (0, 1)
        );

        // A request from a replica that does not exist.
        let asked = FetchRequest {
            replica_state: ReplicaState {
                replica_id: 2,
                replica_epoch: 1,
            },
            ..fetch_request("", topic_id(&mut client, TOPIC).await, vec![position(0, 0)])
        };

        let response = fetch(&mut client, 16, &asked).await;
        let partition = partitions(&response)[0];
        assert_eq!(partition.error_code, code(ErrorCode::NotLeaderOrFollower));

        // Replicas already know the endpoints of other brokers.
        assert_eq!(
            (
                partition.current_leader.leader_id,
                response.node_endpoints.len()
            ),
            (1, 0)
        );

        node.shutdown().await;
    });
}

#[test]
fn session_returns_only_changes() {
    simulate(11, |mut world: World| async move {
        let node = world.start().await;
        let mut client = world.connect();
        client.create_topic(TOPIC, 3, &[]).await.unwrap();

        let id = topic_id(&mut client, TOPIC).await;
        let session = |session_id, session_epoch, partitions: Vec<FetchPartition>| FetchRequest {
            max_wait_ms: 10,
            session_id,
            session_epoch,
            ..fetch_request("", id, partitions)
        };

        let indexes = |response: &FetchResponse| -> Vec<i32> {
            partitions(response)
                .iter()
                .map(|partition| partition.partition_index)
                .collect()
        };

        let all = vec![position(0, 0), position(1, 0), position(2, 0)];
        let opened = fetch(&mut client, IDS, &session(0, 0, all)).await;
        assert_ne!(opened.session_id, 0);
        assert_eq!(indexes(&opened), [0, 1, 2]);

        let next = |epoch, changed| session(opened.session_id, epoch, changed);
        assert_eq!(
            indexes(&fetch(&mut client, IDS, &next(1, vec![])).await),
            [] as [i32; 0]
        );

        client
            .produce(TOPIC, 0, &["a".to_owned()])
            .await
            .unwrap()
            .unwrap();

        client
            .produce(TOPIC, 2, &["b".to_owned()])
            .await
            .unwrap()
            .unwrap();

        let response = fetch(&mut client, IDS, &next(2, vec![])).await;
        assert_eq!(indexes(&response), [0, 2]);

        // Both have returned records, so partition 1 is first now.
        client
            .produce(TOPIC, 1, &["c".to_owned()])
            .await
            .unwrap()
            .unwrap();

        let response = fetch(
            &mut client,
            IDS,
            &next(3, vec![position(2, 1), position(0, 1)]),
        )
        .await;

        assert_eq!(indexes(&response), [1]);

        let forgetting = FetchRequest {
            forgotten_topics_data: vec![ForgottenTopic {
                topic_id: id,
                partitions: vec![1],
                ..Default::default()
            }],
            ..next(4, vec![])
        };

        assert_eq!(
            indexes(&fetch(&mut client, IDS, &forgetting).await),
            [] as [i32; 0]
        );

        let error = fetch(&mut client, IDS, &next(4, vec![])).await.error_code;
        assert_eq!(error, code(ErrorCode::InvalidFetchSessionEpoch));

        let error = fetch(&mut client, NAMES, &next(5, vec![])).await.error_code;
        assert_eq!(error, code(ErrorCode::FetchSessionTopicIdError));

        // A full request with the session's id closes it.
        fetch(&mut client, IDS, &next(-1, vec![position(0, 0)])).await;

        let error = fetch(&mut client, IDS, &next(5, vec![])).await.error_code;
        assert_eq!(error, code(ErrorCode::FetchSessionIdNotFound));

        node.shutdown().await;
    });
}

/// A fetch must not wait for `min_bytes` if a later segment contains more records.
#[test]
fn fetch_from_an_older_segment_does_not_wait() {
    simulate(12, |mut world: World| async move {
        let node = world.start().await;
        let mut client = world.connect();
        client
            .create_topic(
                TOPIC,
                1,
                &[
                    ("segment.bytes", "1048576"),
                    ("max.message.bytes", "1048576"),
                ],
            )
            .await
            .unwrap();

        for _ in 0..3 {
            client
                .produce(TOPIC, 0, &["x".repeat(700_000)])
                .await
                .unwrap()
                .unwrap();
        }

        let request = FetchRequest {
            max_wait_ms: 60_000,
            min_bytes: 10_000_000,
            ..fetch_request(TOPIC, Uuid::ZERO, vec![position(0, 0)])
        };
        let started = Instant::now();
        let response = fetch(&mut client, NAMES, &request).await;
        assert!(started.elapsed() < Duration::from_secs(1));
        assert!(size(partitions(&response)[0]) > 700_000);

        node.shutdown().await;
    });
}

/// In this case, even the position of the records is only known after reading the disk.
#[test]
fn fetch_of_records_outside_the_page_cache_waits_for_the_disk() {
    simulate(13, |mut world: World| async move {
        let node = world.start().await;
        let mut client = world.connect();
        client
            .create_topic(
                TOPIC,
                1,
                &[
                    ("segment.bytes", "1048576"),
                    ("max.message.bytes", "1048576"),
                ],
            )
            .await
            .unwrap();

        for _ in 0..3 {
            client
                .produce(TOPIC, 0, &["x".repeat(700_000)])
                .await
                .unwrap()
                .unwrap();
        }

        for offset in 0..3 {
            world.disk.drop_memory();

            let request = fetch_request(TOPIC, Uuid::ZERO, vec![position(0, offset)]);
            let response = fetch(&mut client, NAMES, &request).await;
            assert!(
                size(partitions(&response)[0]) > 700_000,
                "from offset {offset}"
            );
        }

        node.shutdown().await;
    });
}

/// Kafka checks the header of each first batch before everything else.
#[test]
fn invalid_magic_fails_the_whole_request() {
    simulate(13, |mut world: World| async move {
        let node = world.start().await;
        let mut client = world.connect();
        client.create_topic(TOPIC, 2, &[]).await.unwrap();

        let mut wrong = batch().to_vec();
        wrong[16] = 3;

        let request = produce_request(
            TOPIC,
            Uuid::ZERO,
            ALL,
            vec![(0, Some(batch())), (1, Some(wrong.into()))],
        );

        let response: ProduceResponse =
            client.call(ApiKey::Produce, NAMES, &request).await.unwrap();
        let answers: Vec<_> = response.responses[0]
            .partition_responses
            .iter()
            .map(|answer| {
                (
                    answer.index,
                    answer.error_code,
                    answer.error_message.as_deref(),
                )
            })
            .collect();

        let corrupt = code(ErrorCode::CorruptMessage);
        let message = Some("Invalid magic found in record: 3");
        assert_eq!(answers, [(0, corrupt, message), (1, corrupt, message)]);
        assert_eq!(
            produce(&mut client, TOPIC, ALL, batch()).await.base_offset,
            0,
            "nothing was written"
        );

        node.shutdown().await;
    });
}

#[test]
fn duplicate_partition_has_one_result() {
    simulate(14, |mut world: World| async move {
        let node = world.start().await;
        let mut client = world.connect();
        client.create_topic(TOPIC, 2, &[]).await.unwrap();

        for _ in 0..2 {
            produce(&mut client, TOPIC, ALL, batch()).await;
        }

        let request = fetch_request(
            TOPIC,
            Uuid::ZERO,
            vec![position(0, 0), position(1, 0), position(0, 1)],
        );
        let response = fetch(&mut client, NAMES, &request).await;
        let answers: Vec<_> = partitions(&response)
            .iter()
            .map(|answer| (answer.partition_index, size(answer)))
            .collect();
        assert_eq!(
            answers,
            [(0, batch().len()), (1, 0)],
            "the last position counts"
        );

        node.shutdown().await;
    });
}

#[test]
fn fetch_without_memory_to_wait_in_is_delayed_unless_there_are_records() {
    simulate(15, |mut world: World| async move {
        world.configure("memory.limit.bytes=67108864");

        let node = world.start().await;
        let mut client = world.connect();
        client.create_topic(TOPIC, 1, &[]).await.unwrap();

        let mut timed = async |partition_count, is_produced| {
            if is_produced {
                produce(&mut client, TOPIC, ALL, batch()).await;
            }

            let positions = (0..partition_count)
                .map(|partition| position(partition, 0))
                .collect();
            let request = FetchRequest {
                max_wait_ms: 10_000,
                ..fetch_request(TOPIC, Uuid::ZERO, positions)
            };

            let began = Instant::now();
            let response = fetch(&mut client, NAMES, &request).await;
            (
                began.elapsed().as_millis() / 500,
                size(partitions(&response)[0]),
            )
        };

        assert_eq!(timed(6000, false).await, (20, 0));

        // There is room for 16,384 partitions.
        let positions = (0..6000).map(|partition| position(partition, 0)).collect();
        let request = FetchRequest {
            max_wait_ms: 10_000,
            ..fetch_request(TOPIC, Uuid::ZERO, positions)
        };
        let mut others = [world.connect(), world.connect()];
        for other in &mut others {
            other.send(ApiKey::Fetch, NAMES, &request).await.unwrap();
        }

        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(timed(6000, false).await, (1, 0));
        assert_eq!(timed(6000, true).await, (0, batch().len()));

        node.shutdown().await;
    });
}
