//! What clients see of a tiered topic on one node.

use std::ops::Range;
use std::time::Duration;

use dohle_broker::Node;
use dohle_bucket::simulated::Faults;
use dohle_protocol::compression::Compression;
use dohle_protocol::messages::describe_lag_request::{LagPartition, LagTopic};
use dohle_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use dohle_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use dohle_protocol::messages::{
    DescribeLagRequest, DescribeLagResponse, FetchRequest, FetchResponse, ListOffsetsRequest,
    ListOffsetsResponse,
};
use dohle_protocol::record_batch::BatchBuilder;
use dohle_protocol::{ApiKey, ErrorCode};
use dohle_seams::Disk;
use futures_util::future::join;
use tokio::time::{Instant, sleep};

use crate::simulation::transactions::Versions;
use crate::simulation::{Client, World, simulate};
use crate::transactions::{TOPIC, begin, settled};

const TOPIC_RESOURCE: i8 = 2;
const EARLIEST: i64 = -2;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const PENDING_UPLOAD: i64 = -6;
/// Longer than a broker keeps the records that it has downloaded.
pub(crate) const FORGOTTEN: Duration = Duration::from_secs(30);

/// Starts a node with a topic of two partitions that keeps no segment once it is uploaded.
pub(crate) async fn start_tiered(world: &mut World, topic: &str, lines: &str) -> (Node, Client) {
    world.configure(&format!(
        "remote.log.storage.system.enable=true\nremote.log.manager.task.interval.ms=500\n{lines}"
    ));

    let node = world.start().await;
    let mut client = world.connect();
    let settings = [
        ("remote.storage.enable", "true"),
        ("retention.ms", "-1"),
        ("local.retention.bytes", "0"),
        ("file.delete.delay.ms", "0"),
    ];

    client.create_topic(topic, 2, &settings).await.unwrap();
    (node, client)
}

async fn list_offset(client: &mut Client, topic: &str, timestamp: i64) -> Result<i64, ErrorCode> {
    let partitions = vec![ListOffsetsPartition {
        partition_index: 0,
        current_leader_epoch: -1,
        timestamp,
    }];
    let topics = vec![ListOffsetsTopic {
        name: topic.to_owned(),
        partitions,
    }];
    let request = ListOffsetsRequest {
        replica_id: -1,
        topics,
        timeout_ms: 3000,
        ..Default::default()
    };

    let response: ListOffsetsResponse = client
        .call(ApiKey::ListOffsets, 11, &request)
        .await
        .unwrap();
    let answer = &response.topics[0].partitions[0];
    if answer.error_code == 0 {
        Ok(answer.offset)
    } else {
        Err(ErrorCode::from_code(answer.error_code).unwrap())
    }
}

async fn await_offset(client: &mut Client, topic: &str, timestamp: i64, expected: i64) {
    while list_offset(client, topic, timestamp).await != Ok(expected) {
        sleep(Duration::from_millis(100)).await;
    }
}

/// Waits until the records below `end` are only in the bucket.
pub(crate) async fn await_remote(client: &mut Client, topic: &str, end: i64) {
    await_offset(client, topic, EARLIEST_LOCAL, end).await;
}

/// Sends one batch. The timestamp of a record is ten times its offset.
async fn produce(client: &mut Client, offsets: Range<i64>, value_bytes: usize) {
    let mut batch = BatchBuilder::new(Compression::None);
    for offset in offsets.clone() {
        batch.record(10 * offset, None, Some(&vec![b'x'; value_bytes]), &[]);
    }

    assert_eq!(
        client.produce_batch(TOPIC, 0, batch.build()).await.unwrap(),
        Ok(offsets.start)
    );
}

/// Makes three remote segments of ten records.
async fn fill(client: &mut Client) {
    for first in [0, 10, 20] {
        produce(client, first..first + 10, 100).await;
        await_remote(client, TOPIC, first + 10).await;
    }
}

async fn set(client: &mut Client, name: &str, value: &str) {
    assert_eq!(
        client
            .set_config(TOPIC_RESOURCE, TOPIC, name, value)
            .await
            .unwrap(),
        None
    );
}

/// Fetches until there are records, and returns the offset after them.
async fn read(client: &mut Client, offset: i64) -> Result<i64, ErrorCode> {
    loop {
        let fetched = client.fetch(TOPIC, 0, offset, -1).await.unwrap();
        if fetched.error_code != 0 {
            return Err(ErrorCode::from_code(fetched.error_code).unwrap());
        }
        if let Some((first, _)) = fetched.values.first() {
            assert_eq!(*first, offset);
            return Ok(fetched.next_offset);
        }
    }
}

fn keys(world: &World, end: &str) -> Vec<String> {
    world
        .bucket
        .keys()
        .into_iter()
        .filter(|key| key.ends_with(end))
        .collect()
}

async fn await_chunks(world: &World, count: usize) {
    while keys(world, ".log").len() != count {
        sleep(Duration::from_millis(100)).await;
    }
}

#[test]
fn offsets_and_times_are_found_in_the_bucket_also_after_a_power_loss() {
    simulate(1, |mut world| async move {
        let (node, mut client) = start_tiered(&mut world, TOPIC, "").await;
        assert_eq!(list_offset(&mut client, TOPIC, LATEST_TIERED).await, Ok(-1));
        assert_eq!(list_offset(&mut client, TOPIC, PENDING_UPLOAD).await, Ok(0));

        fill(&mut client).await;
        world.cut_the_power(node).await;

        let _node = world.start().await;
        let mut client = world.connect();
        await_offset(&mut client, TOPIC, LATEST_TIERED, 29).await;

        for (timestamp, offset) in [
            (EARLIEST, 0),
            (PENDING_UPLOAD, 30),
            (0, 0),
            (131, 14),
            (195, 20),
            (291, -1),
        ] {
            assert_eq!(
                list_offset(&mut client, TOPIC, timestamp).await,
                Ok(offset),
                "{timestamp}"
            );
        }

        assert_eq!(client.read_all(TOPIC, 0).await.unwrap().len(), 30);
    });
}

#[test]
fn hanging_bucket_delays_no_local_record_of_the_same_fetch() {
    simulate(1, |mut world| async move {
        let (_node, mut client) =
            start_tiered(&mut world, TOPIC, "remote.fetch.max.wait.ms=2000").await;
        fill(&mut client).await;
        world.bucket.set_faults(Faults {
            stalls: 100,
            ..Faults::each(0)
        });

        let partitions = [0, 1].map(|partition| FetchPartition {
            partition,
            partition_max_bytes: 9999,
            ..Default::default()
        });
        let topics = vec![FetchTopic {
            topic: TOPIC.to_owned(),
            partitions: partitions.into(),
            ..Default::default()
        }];
        let request = FetchRequest {
            topics,
            min_bytes: 1,
            ..Default::default()
        };
        let began = Instant::now();

        let fetch = async |client: &mut Client| {
            let response: FetchResponse = client.call(ApiKey::Fetch, 12, &request).await.unwrap();
            let answers = response.responses[0].partitions.iter();
            answers
                .map(|it| (it.error_code, it.records.iter().any(|it| !it.is_empty())))
                .collect::<Vec<_>>()
        };

        assert_eq!(
            (fetch(&mut client).await, began.elapsed().as_secs()),
            (vec![(0, false), (0, false)], 2)
        );

        let (found, _) = join(
            fetch(&mut client),
            world.connect().produce(TOPIC, 1, &["new".to_owned()]),
        )
        .await;
        assert_eq!(
            (found, began.elapsed().as_secs()),
            (vec![(0, false), (0, true)], 2)
        );
        assert_eq!(
            list_offset(&mut client, TOPIC, 5).await,
            Err(ErrorCode::RequestTimedOut)
        );
        assert_eq!(
            read(&mut client, 0).await,
            Err(ErrorCode::ReplicaNotAvailable)
        );
        assert_eq!(
            fetch(&mut client).await,
            [(0, false), (0, true)],
            "some clients would discard the records"
        );
    });
}

#[test]
fn outage_is_a_transient_error_and_keeps_the_local_records() {
    simulate(1, |mut world| async move {
        let (node, mut client) = start_tiered(&mut world, TOPIC, "").await;
        fill(&mut client).await;
        world.bucket.set_outage(true);
        node.shutdown().await;

        let _node = world.start().await;
        let mut client = world.connect();
        produce(&mut client, 30..40, 100).await;

        assert_eq!(
            client
                .produce(TOPIC, 1, &["first".to_owned()])
                .await
                .unwrap(),
            Ok(0)
        );

        sleep(FORGOTTEN).await;
        assert_eq!(
            read(&mut client, 5).await,
            Err(ErrorCode::ReplicaNotAvailable)
        );
        assert_eq!(
            list_offset(&mut client, TOPIC, 5).await,
            Err(ErrorCode::ReplicaNotAvailable)
        );
        assert_eq!(read(&mut client, 30).await, Ok(40));

        world.bucket.set_outage(false);
        await_remote(&mut client, TOPIC, 40).await;
        assert_eq!(client.read_all(TOPIC, 0).await.unwrap().len(), 40);
    });
}

#[test]
fn damaged_or_missing_object_is_an_error_until_it_is_back() {
    for (end, is_removed) in [".log", "index", "manifest"]
        .into_iter()
        .flat_map(|end| [(end, false), (end, true)])
    {
        simulate(1, |mut world| async move {
            let (node, mut client) = start_tiered(&mut world, TOPIC, "").await;
            fill(&mut client).await;
            node.shutdown().await;

            let key = keys(&world, end).remove(0);
            let content = world.bucket.content(&key).unwrap();

            if is_removed {
                world.bucket.remove(&key);
            } else {
                world.bucket.damage(&key);
            }

            let _node = world.start().await;
            let mut client = world.connect();
            sleep(Duration::from_secs(3)).await;
            assert_eq!(
                read(&mut client, 5).await,
                Err(ErrorCode::CorruptMessage),
                "{key}"
            );

            world.bucket.insert(&key, content);
            sleep(Duration::from_secs(6)).await;
            assert_eq!(client.read_all(TOPIC, 0).await.unwrap().len(), 30, "{key}");
        });
    }
}

#[test]
fn transaction_is_hidden_although_its_marker_is_segments_later() {
    simulate(1, |mut world| async move {
        let (_node, mut client) = start_tiered(&mut world, TOPIC, "").await;
        set(&mut client, "internal.segment.bytes", "100").await;

        let mut producer = begin(&mut client, "one", Versions::NEWEST).await;
        producer
            .produce(&mut client, TOPIC, 0, &["aborted".to_owned()])
            .await
            .unwrap()
            .unwrap();

        for offset in 1..4 {
            produce(&mut client, offset..offset + 1, 1).await;
        }

        sleep(Duration::from_secs(3)).await;
        assert_eq!(keys(&world, ".log"), [""; 0]);

        // The marker stays local at first.
        set(&mut client, "local.retention.bytes", "1").await;
        producer.end(&mut client, false).await.unwrap().unwrap();

        for local_start in [4, 5] {
            await_remote(&mut client, TOPIC, local_start).await;
            assert_eq!(settled(&mut client, 0).await.values, ["x"; 3]);
            set(&mut client, "local.retention.bytes", "0").await;
        }
    });
}

#[test]
fn retention_and_the_end_of_tiering_delete_objects() {
    simulate(1, |mut world| async move {
        let (_node, mut client) =
            start_tiered(&mut world, TOPIC, "remote.log.delete.delay.ms=0").await;
        fill(&mut client).await;
        set(&mut client, "retention.bytes", "2000").await;
        await_chunks(&world, 2).await;
        assert_eq!(
            (read(&mut client, 9).await, read(&mut client, 10).await),
            (Err(ErrorCode::OffsetOutOfRange), Ok(20))
        );

        for (name, value) in [
            ("retention.bytes", "-1"),
            ("local.retention.bytes", "-2"),
            ("remote.log.copy.disable", "true"),
        ] {
            set(&mut client, name, value).await;
        }

        produce(&mut client, 30..40, 100).await;
        assert_eq!(read(&mut client, 20).await, Ok(30));

        set(&mut client, "remote.log.delete.on.disable", "true").await;
        set(&mut client, "remote.storage.enable", "false").await;
        await_chunks(&world, 0).await;
        assert_eq!(list_offset(&mut client, TOPIC, EARLIEST).await, Ok(30));

        for (name, value) in [
            ("remote.log.copy.disable", "false"),
            ("remote.storage.enable", "true"),
            ("local.retention.bytes", "0"),
        ] {
            set(&mut client, name, value).await;
        }

        await_remote(&mut client, TOPIC, 40).await;
        assert_eq!(read(&mut client, 30).await, Ok(40));
    });
}

#[test]
fn manifest_from_the_return_to_tiering_deletes_nothing_when_it_is_put_back() {
    simulate(1, |mut world| async move {
        let (node, mut client) = start_tiered(
            &mut world,
            TOPIC,
            "remote.log.copy.max.age.ms=2000\nremote.log.delete.delay.ms=0",
        )
        .await;
        set(&mut client, "local.retention.bytes", "-2").await;
        produce(&mut client, 0..10, 100).await;
        await_offset(&mut client, TOPIC, LATEST_TIERED, 9).await;
        set(&mut client, "remote.log.delete.on.disable", "true").await;
        set(&mut client, "remote.storage.enable", "false").await;
        await_chunks(&world, 0).await;

        let key = keys(&world, "/0/manifest").remove(0);
        let old = world.bucket.content(&key).unwrap();
        set(&mut client, "remote.storage.enable", "true").await;
        set(&mut client, "local.retention.bytes", "0").await;
        await_remote(&mut client, TOPIC, 10).await;
        node.shutdown().await;

        let newest = world.bucket.content(&key).unwrap();
        world.bucket.insert(&key, old);

        // The second leader finds the manifest that the first one has made of it.
        for _ in 0..2 {
            let unclaimed = world.bucket.content(&key);
            let node = world.start().await;
            let mut client = world.connect();

            while world.bucket.content(&key) == unclaimed {
                sleep(Duration::from_millis(100)).await;
            }

            assert_eq!(read(&mut client, 0).await, Err(ErrorCode::CorruptMessage));

            node.shutdown().await;
        }

        world.bucket.insert(&key, newest);

        let _node = world.start().await;
        let mut client = world.connect();
        assert_eq!(read(&mut client, 0).await, Ok(10));
    });
}

#[test]
fn quiet_topic_is_uploaded_within_the_age_limit_whatever_its_timestamps() {
    simulate(1, |mut world| async move {
        let (_node, mut client) =
            start_tiered(&mut world, TOPIC, "remote.log.copy.max.age.ms=20000").await;
        set(&mut client, "local.retention.bytes", "-1").await;

        for offset in 0..2 {
            sleep(Duration::from_secs(12)).await;

            let began = Instant::now();
            let tails = || {
                Vec::from_iter(
                    world
                        .bucket
                        .keys()
                        .into_iter()
                        .filter(|key| key.contains("/tails/")),
                )
            };
            let before = tails();
            produce(&mut client, offset..offset + 1, 1).await;
            while tails().iter().all(|key| before.contains(key)) {
                sleep(Duration::from_millis(100)).await;
            }

            assert!(
                (9..20).contains(&began.elapsed().as_secs()),
                "{:?}",
                began.elapsed()
            );
        }
    });
}

#[test]
fn quotas_hold_and_a_node_without_memory_or_disk_to_spare_still_reads() {
    simulate(1, |mut world| async move {
        let quota = |kind| format!("remote.log.manager.{kind}.max.bytes.per.second=400000\n");
        let lines = format!(
            "{}{}memory.limit.bytes=67108864",
            quota("copy"),
            quota("fetch")
        );
        let (_node, mut client) = start_tiered(&mut world, TOPIC, &lines).await;
        let began = Instant::now();

        for offset in 0..12 {
            produce(&mut client, offset..offset + 1, 1_000_000).await;
        }

        await_remote(&mut client, TOPIC, 12).await;

        // The bytes of the first eleven seconds and one chunk pass at once.
        assert!(
            (14..30).contains(&began.elapsed().as_secs()),
            "{:?}",
            began.elapsed()
        );

        sleep(Duration::from_secs(1)).await;
        world
            .disk
            .set_capacity_bytes(Some(world.disk.used_bytes() + 500_000));

        let began = Instant::now();
        let mut offset = 0;
        while offset < 12 {
            offset = read(&mut client, offset).await.unwrap();
        }

        assert!(
            (14..30).contains(&began.elapsed().as_secs()),
            "{:?}",
            began.elapsed()
        );
    });
}

#[test]
fn tiering_can_be_turned_off_after_the_bucket_is_gone() {
    simulate(1, |mut world| async move {
        let (node, mut client) = start_tiered(&mut world, TOPIC, "").await;
        fill(&mut client).await;
        node.shutdown().await;
        world.configure("");

        let _node = world.start().await;
        let mut client = world.connect();
        assert_eq!(
            read(&mut client, 0).await,
            Err(ErrorCode::NotLeaderOrFollower)
        );

        set(&mut client, "remote.log.delete.on.disable", "true").await;
        set(&mut client, "remote.storage.enable", "false").await;
        await_offset(&mut client, TOPIC, EARLIEST, 30).await;
    });
}

#[test]
fn replica_without_files_waits_for_a_missing_manifest() {
    simulate(1, |mut world| async move {
        let (node, mut client) = start_tiered(&mut world, TOPIC, "").await;
        fill(&mut client).await;
        node.shutdown().await;
        #[expect(clippy::disallowed_methods, reason = "the folder is lost")]
        world
            .disk
            .remove_directory_all(&world.log_directory().join(format!("{TOPIC}-0")))
            .unwrap();

        let key = keys(&world, "manifest").remove(0);
        let manifest = world.bucket.remove(&key).unwrap();
        let _node = world.start().await;
        let mut client = world.connect();
        sleep(Duration::from_secs(5)).await;
        assert_eq!(
            read(&mut client, 0).await,
            Err(ErrorCode::NotLeaderOrFollower)
        );

        world.bucket.insert(&key, manifest);
        await_remote(&mut client, TOPIC, 30).await;
        produce(&mut client, 30..31, 1).await;
        assert_eq!(client.read_all(TOPIC, 0).await.unwrap().len(), 31);
    });
}

#[test]
fn lag_in_remote_records_needs_none_of_them_and_leaves_out_an_aborted_end() {
    simulate(1, |mut world| async move {
        let (_node, mut client) = start_tiered(&mut world, TOPIC, "").await;
        produce(&mut client, 0..10, 1).await;

        let mut producer = begin(&mut client, "one", Versions::NEWEST).await;
        producer
            .produce(&mut client, TOPIC, 0, &["aborted".to_owned()])
            .await
            .unwrap()
            .unwrap();

        producer.end(&mut client, false).await.unwrap().unwrap();
        await_remote(&mut client, TOPIC, 12).await;
        keys(&world, ".log")
            .iter()
            .for_each(|key| world.bucket.damage(key));

        let topics = client.metadata().await.unwrap().topics;
        let topic_id = topics
            .iter()
            .find(|topic| topic.name.as_deref() == Some(TOPIC))
            .unwrap()
            .topic_id;

        let partitions = vec![LagPartition {
            partition_index: 0,
            offsets: vec![5, 10],
            epochs: Vec::new(),
        }];
        let request = DescribeLagRequest {
            topics: vec![LagTopic {
                topic_id,
                partitions,
            }],
        };

        loop {
            let response: DescribeLagResponse =
                client.call(ApiKey::DescribeLag, 0, &request).await.unwrap();
            let answer = &response.topics[0].partitions[0];
            if answer.next_offsets == [5, 12] && answer.ages_ms[0] >= 0 {
                break;
            }

            sleep(FORGOTTEN).await;
        }
    });
}
