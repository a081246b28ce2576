//! Queues on a whole node: workers of a share group acquire records, acknowledge them, fail, and leave dead letters.

mod dead_letter_topics;
mod failing_jobs;
mod fetches;
mod idle_partitions;
mod pauses;
mod remote_records;

use std::cell::Cell;
use std::ops::Range;
use std::time::Duration;

use dohle_broker::Node;
use dohle_model::Uuid;
use dohle_protocol::compression::Compression;
use dohle_protocol::messages::create_acls_request::AclCreation;
use dohle_protocol::messages::{
    CreateAclsRequest, CreateAclsResponse, DeleteGroupsRequest, DeleteGroupsResponse,
    ShareAcknowledgeResponse, ShareFetchResponse,
};
use dohle_protocol::record_batch::{BatchBuilder, Record};
use dohle_protocol::{ApiKey, ErrorCode};
use dohle_security::{Operation, PatternType, Permission, ResourceType};
use futures_util::future::{join, join_all};
use tokio::time::{Instant, sleep};

use crate::authorization::AUTHORIZER;
use crate::simulation::share_consumer::{
    ACCEPT, RECORD_LIMIT, REJECT, RELEASE, RENEW, ShareSession, dead_letter_header, deliveries,
};
use crate::simulation::transactions::Versions;
use crate::simulation::{Client, World, simulate};
use crate::transactions::begin;

const TOPIC: &str = "jobs";
const DEAD_LETTERS: &str = "dlq.jobs";
const GROUP: &str = "workers";
const EARLIEST: (&str, &str) = ("share.auto.offset.reset", "earliest");
const TWO_DELIVERIES: (&str, &str) = ("share.delivery.count.limit", "2");
const WITH_DEAD_LETTERS: (&str, &str) = ("errors.deadletterqueue.topic.name", DEAD_LETTERS);
/// The default of `share.record.lock.duration.ms`.
const LOCK: Duration = Duration::from_secs(30);
/// How long a fetch waits for records, in milliseconds.
const WAIT_MS: i32 = 500;
const RETRY: Duration = Duration::from_millis(10);

/// Starts a node with a topic of one partition, and gives the group these settings.
async fn start(world: &mut World, settings: &[(&str, &str)]) -> (Node, Client) {
    let node = world.start().await;
    let mut client = world.connect();
    client.create_topic(TOPIC, 1, &[]).await.unwrap();
    client.configure_group(GROUP, settings).await.unwrap();
    (node, client)
}

/// Sends one batch. The value of each record names the offset that it should get.
async fn produce(client: &mut Client, offsets: Range<i64>) {
    let values: Vec<String> = offsets
        .clone()
        .map(|offset| format!("job-{offset}"))
        .collect();
    assert_eq!(
        client.produce(TOPIC, 0, &values).await.unwrap(),
        Ok(offsets.start)
    );
}

async fn lag(client: &mut Client) -> i64 {
    client.share_lag(GROUP, TOPIC, 0).await.unwrap().unwrap()
}

/// Returns the error code.
async fn delete_group(client: &mut Client) -> i16 {
    let request = DeleteGroupsRequest {
        groups_names: vec![GROUP.to_owned()],
    };
    let response: DeleteGroupsResponse = client
        .call(ApiKey::DeleteGroups, 2, &request)
        .await
        .unwrap();
    response.results[0].error_code
}

fn each(offsets: Range<i64>, kind: i8) -> Vec<(i64, i8)> {
    offsets.map(|offset| (offset, kind)).collect()
}

/// A member of the group with its connection.
struct Worker {
    id: &'static str,
    client: Client,
    session: ShareSession,
}

impl Worker {
    /// Joins the group, and sends heartbeats at the coordinator's pace until the partition is assigned.
    async fn join(world: &World, id: &'static str) -> Self {
        let mut client = world.connect().with_id(id);
        let mut epoch = 0;

        while client.find_coordinator(GROUP).await.unwrap().is_err() {
            sleep(RETRY).await;
        }

        let topic_id: Uuid = loop {
            match client
                .share_heartbeat(GROUP, (id, epoch), TOPIC)
                .await
                .unwrap()
            {
                Ok(response) => {
                    if let Some(topic) = response
                        .assignment
                        .iter()
                        .flat_map(|it| &it.topic_partitions)
                        .next()
                    {
                        break topic.topic_id;
                    }

                    epoch = response.member_epoch;
                    sleep(Duration::from_millis(
                        response.heartbeat_interval_ms.try_into().unwrap(),
                    ))
                    .await;
                }
                Err(error) => {
                    let transient = [
                        ErrorCode::CoordinatorLoadInProgress,
                        ErrorCode::NotCoordinator,
                    ];
                    assert!(
                        transient.map(ErrorCode::code).contains(&error),
                        "error {error}"
                    );

                    sleep(RETRY).await;
                }
            }
        };

        Self {
            id,
            client,
            session: ShareSession::new(GROUP, id, topic_id, 0),
        }
    }

    /// Returns the acquired offsets with their delivery counts.
    async fn fetch_within(&mut self, max_wait_ms: i32) -> Vec<(i64, i16)> {
        let delivered = self
            .session
            .fetch(&mut self.client, max_wait_ms)
            .await
            .unwrap()
            .unwrap();

        for delivery in &delivered {
            assert_eq!(delivery.value, format!("job-{}", delivery.offset));
        }

        delivered
            .iter()
            .map(|delivery| (delivery.offset, delivery.count))
            .collect()
    }

    async fn fetch(&mut self) -> Vec<(i64, i16)> {
        self.fetch_within(WAIT_MS).await
    }

    async fn acknowledge(&mut self, acknowledgements: &[(i64, i8)]) -> Result<(), ErrorCode> {
        let answer = self
            .session
            .acknowledge(&mut self.client, acknowledgements)
            .await
            .unwrap();
        answer.map_err(|code| ErrorCode::from_code(code).unwrap())
    }

    async fn leave(mut self) {
        self.session.close(&mut self.client).await.unwrap().unwrap();
        self.client
            .share_heartbeat(GROUP, (self.id, -1), TOPIC)
            .await
            .unwrap()
            .unwrap();
    }
}

#[test]
fn two_workers_get_different_records_of_one_partition() {
    simulate(1, |mut world| async move {
        let (_node, mut client) = start(&mut world, &[EARLIEST]).await;
        for first in [0, 2, 4] {
            produce(&mut client, first..first + 2).await;
        }

        let mut one = Worker::join(&world, "one").await;
        let mut other = Worker::join(&world, "other").await;
        one.session.max_records = 1;
        other.session.max_records = 1;
        other.session.acquire_mode = RECORD_LIMIT;

        assert_eq!(
            one.fetch().await,
            [(0, 1), (1, 1)],
            "by default, a fetch gets whole batches"
        );
        assert_eq!(other.fetch().await, [(2, 1)]);
        assert_eq!(
            other.acknowledge(&[(1, ACCEPT)]).await,
            Err(ErrorCode::InvalidRecordState)
        );
        assert_eq!(other.acknowledge(&[(2, ACCEPT)]).await, Ok(()));
        assert_eq!(lag(&mut client).await, 5);

        // A fetch can carry the acknowledgements.
        one.session.max_records = 500;

        let request = one.session.fetch_request(WAIT_MS, &each(0..2, ACCEPT));
        let response: ShareFetchResponse = one
            .client
            .call(ApiKey::ShareFetch, 2, &request)
            .await
            .unwrap();
        assert_eq!(
            response.responses[0].partitions[0].acknowledge_error_code,
            0
        );
        assert_eq!(
            deliveries(&response)
                .iter()
                .map(|it| it.offset)
                .collect::<Vec<_>>(),
            [3, 4, 5]
        );
        assert_eq!(one.acknowledge(&each(3..6, ACCEPT)).await, Ok(()));
        assert_eq!(lag(&mut client).await, 0);

        sleep(2 * LOCK).await;
        assert_eq!(other.fetch().await, []);
    });
}

#[test]
fn first_group_of_a_cluster_gets_its_first_record_without_a_second_heartbeat() {
    simulate(2, |mut world| async move {
        let (_node, mut client) = start(&mut world, &[EARLIEST]).await;
        produce(&mut client, 0..1).await;

        let began = Instant::now();
        assert_eq!(Worker::join(&world, "one").await.fetch().await, [(0, 1)]);
        assert!(
            began.elapsed() < Duration::from_millis(300),
            "{:?}",
            began.elapsed()
        );
    });
}

#[test]
fn new_group_starts_at_the_end_and_a_record_wakes_its_waiting_fetch() {
    simulate(3, |mut world| async move {
        let (_node, mut client) = start(&mut world, &[TWO_DELIVERIES]).await;
        produce(&mut client, 0..3).await;

        let mut worker = Worker::join(&world, "one").await;
        assert_eq!(worker.fetch().await, []);

        let began = Instant::now();
        let later = async {
            sleep(Duration::from_secs(2)).await;
            produce(&mut client, 3..4).await;
        };
        assert_eq!(tokio::join!(worker.fetch_within(20_000), later).0, [(3, 1)]);
        assert_eq!(began.elapsed().as_secs(), 2);
    });
}

#[test]
fn jobs_that_arrive_after_the_first_fetch_outlast_the_worker_and_the_node() {
    for is_restarted in [false, true] {
        simulate(3, move |mut world| async move {
            let (mut node, mut client) = start(&mut world, &[TWO_DELIVERIES]).await;
            produce(&mut client, 0..3).await;

            let mut worker = Worker::join(&world, "one").await;
            assert_eq!(worker.fetch().await, []);
            assert_eq!(lag(&mut client).await, -1, "as in Kafka");
            worker.leave().await;

            produce(&mut client, 3..5).await;
            assert_eq!(lag(&mut client).await, 2);

            if is_restarted {
                node.shutdown().await;
                node = world.start().await;
            }

            let mut successor = Worker::join(&world, "two").await;
            assert_eq!(successor.fetch().await, [(3, 1), (4, 1)]);
            node.shutdown().await;
        });
    }
}

#[test]
fn jobs_that_arrive_between_the_join_and_the_first_fetch_are_delivered() {
    simulate(3, |mut world| async move {
        let (_node, mut client) = start(&mut world, &[TWO_DELIVERIES]).await;
        produce(&mut client, 0..3).await;

        let mut worker = Worker::join(&world, "one").await;
        assert_eq!(lag(&mut client).await, -1, "as in Kafka");

        produce(&mut client, 3..5).await;
        assert_eq!(worker.fetch().await, [(3, 1), (4, 1)]);
    });
}

#[test]
fn first_jobs_of_a_topic_that_a_worker_has_awaited_are_delivered() {
    simulate(3, |mut world| async move {
        let _node = world.start().await;
        let mut client = world.connect();
        while client.find_coordinator(GROUP).await.unwrap().is_err()
            || (client.share_heartbeat(GROUP, ("one", 0), TOPIC).await)
                .unwrap()
                .is_err()
        {
            sleep(RETRY).await;
        }

        client.create_topic(TOPIC, 1, &[]).await.unwrap();
        produce(&mut client, 0..2).await;

        let mut worker = Worker::join(&world, "one").await;
        assert_eq!(worker.fetch().await, [(0, 1), (1, 1)]);
    });
}

#[test]
fn released_record_comes_again_until_its_delivery_limit() {
    simulate(4, |mut world| async move {
        let (_node, mut client) = start(&mut world, &[EARLIEST]).await;
        produce(&mut client, 0..3).await;

        let mut worker = Worker::join(&world, "one").await;
        assert_eq!(worker.fetch().await, [(0, 1), (1, 1), (2, 1)]);
        assert_eq!(
            worker
                .acknowledge(&[(0, ACCEPT), (1, RELEASE), (2, REJECT)])
                .await,
            Ok(())
        );

        for count in 2..=5 {
            assert_eq!(worker.fetch().await, [(1, count)]);
            assert_eq!(worker.acknowledge(&[(1, RELEASE)]).await, Ok(()));
        }

        assert_eq!(worker.fetch().await, []);
        assert_eq!(lag(&mut client).await, 0);
    });
}

#[test]
fn record_goes_to_another_worker_when_its_lock_expires_unless_it_is_renewed() {
    simulate(5, |mut world| async move {
        let (_node, mut client) = start(&mut world, &[EARLIEST]).await;
        produce(&mut client, 0..2).await;

        let mut slow = Worker::join(&world, "slow").await;
        let mut other = Worker::join(&world, "other").await;
        let began = Instant::now();
        assert_eq!(slow.fetch().await, [(0, 1), (1, 1)]);

        sleep(LOCK / 3).await;
        assert_eq!(slow.acknowledge(&[(1, RENEW)]).await, Ok(()));
        assert_eq!(other.fetch_within(60_000).await, [(0, 2)]);
        assert_eq!(began.elapsed().as_secs(), LOCK.as_secs());
        assert_eq!(
            slow.acknowledge(&[(0, ACCEPT)]).await,
            Err(ErrorCode::InvalidRecordState)
        );
        assert_eq!(other.fetch_within(60_000).await, [(1, 2)]);
        assert_eq!(began.elapsed().as_secs(), (LOCK + LOCK / 3).as_secs());
    });
}

#[test]
fn closed_session_or_connection_releases_its_records_at_once() {
    simulate(6, |mut world| async move {
        let (_node, mut client) = start(&mut world, &[EARLIEST]).await;
        produce(&mut client, 0..1).await;

        let mut leaving = Worker::join(&world, "leaving").await;
        let mut dying = Worker::join(&world, "dying").await;
        let mut last = Worker::join(&world, "last").await;
        assert_eq!(leaving.fetch().await, [(0, 1)]);
        assert_eq!((dying.fetch().await, last.fetch().await), (vec![], vec![]));

        leaving.leave().await;
        assert_eq!(dying.fetch().await, [(0, 2)]);

        let Worker {
            client: connection,
            mut session,
            ..
        } = dying;
        drop(connection);
        assert_eq!(last.fetch().await, [(0, 3)]);

        let resumed = session.fetch(&mut client, 0).await.unwrap();
        assert_eq!(resumed, Err(ErrorCode::ShareSessionNotFound.code()));
    });
}

#[test]
fn unfinished_record_blocks_its_partition_once_the_window_is_full() {
    simulate(7, |mut world| async move {
        let (_node, mut client) = start(
            &mut world,
            &[EARLIEST, ("share.partition.max.record.locks", "100")],
        )
        .await;

        for first in [0, 50, 100] {
            produce(&mut client, first..first + 50).await;
        }

        let mut worker = Worker::join(&world, "one").await;
        assert_eq!(worker.fetch().await.len(), 100);
        assert_eq!(worker.acknowledge(&each(1..100, ACCEPT)).await, Ok(()));
        assert_eq!(worker.fetch().await, []);
        assert_eq!(worker.acknowledge(&[(0, ACCEPT)]).await, Ok(()));
        assert_eq!(worker.fetch().await.len(), 50);
    });
}

#[test]
fn group_that_reads_committed_records_gets_neither_open_nor_aborted_ones() {
    simulate(8, |mut world| async move {
        let (_node, mut client) = start(
            &mut world,
            &[EARLIEST, ("share.isolation.level", "read_committed")],
        )
        .await;
        let mut producer = begin(&mut client, "producer", Versions::NEWEST).await;
        let mut worker = Worker::join(&world, "one").await;

        // Each marker takes an offset.
        for (offset, commits) in [(0, false), (2, true), (4, false), (6, true)] {
            let produced = producer
                .produce(&mut client, TOPIC, 0, &[format!("job-{offset}")])
                .await
                .unwrap();
            assert_eq!(produced, Ok(offset));
            assert_eq!(worker.fetch().await, [], "the transaction is open");

            producer.end(&mut client, commits).await.unwrap().unwrap();

            let expected = if commits {
                vec![(offset, 1)]
            } else {
                Vec::new()
            };
            assert_eq!(
                [worker.fetch().await, worker.fetch().await].concat(),
                expected
            );
        }
    });
}

#[test]
fn acknowledgements_and_delivery_counts_outlast_a_restart() {
    simulate(9, |mut world| async move {
        let (node, mut client) = start(&mut world, &[EARLIEST]).await;
        produce(&mut client, 0..4).await;

        let mut worker = Worker::join(&world, "one").await;
        assert_eq!(worker.fetch().await.len(), 4);
        assert_eq!(
            worker
                .acknowledge(&[(0, ACCEPT), (1, RELEASE), (2, ACCEPT), (3, REJECT)])
                .await,
            Ok(())
        );

        produce(&mut client, 4..5).await;
        node.shutdown().await;

        let _node = world.start().await;
        let mut worker = Worker::join(&world, "one").await;
        assert_eq!(worker.fetch().await, [(1, 2), (4, 1)]);
        assert_eq!(lag(&mut world.connect()).await, 2);
    });
}

#[test]
fn only_an_empty_group_can_be_rewound_or_deleted() {
    simulate(10, |mut world| async move {
        let (_node, mut client) = start(&mut world, &[EARLIEST]).await;
        produce(&mut client, 0..3).await;

        let mut worker = Worker::join(&world, "one").await;
        assert_eq!(worker.fetch().await.len(), 3);
        assert_eq!(worker.acknowledge(&each(0..3, ACCEPT)).await, Ok(()));

        let non_empty = ErrorCode::NonEmptyGroup.code();
        assert_eq!(
            client.alter_share_offset(GROUP, TOPIC, 1).await.unwrap(),
            Err(non_empty)
        );
        assert_eq!(delete_group(&mut client).await, non_empty);

        worker.leave().await;

        assert_eq!(
            client.alter_share_offset(GROUP, TOPIC, 1).await.unwrap(),
            Ok(())
        );

        let mut worker = Worker::join(&world, "two").await;
        assert_eq!(worker.fetch().await, [(1, 1), (2, 1)]);
        assert_eq!(worker.acknowledge(&each(1..3, ACCEPT)).await, Ok(()));

        worker.leave().await;

        assert_eq!(delete_group(&mut client).await, 0);
        assert_eq!(
            Worker::join(&world, "three").await.fetch().await,
            [(0, 1), (1, 1), (2, 1)]
        );
    });
}

#[test]
fn worker_is_held_to_its_byte_rate_and_still_gets_every_record() {
    const RATE: f64 = 1000.0;
    const RECORDS: i64 = 6000;

    simulate(11, |mut world| async move {
        let (_node, mut client) = start(&mut world, &[EARLIEST]).await;
        for first in (0..RECORDS).step_by(100) {
            produce(&mut client, first..first + 100).await;
        }

        client
            .set_quota(("client-id", Some("one")), "consumer_byte_rate", Some(RATE))
            .await
            .unwrap();

        let mut worker = Worker::join(&world, "one").await;
        worker.session.max_records = 100;

        let began = Instant::now();
        let mut accepted = Vec::new();
        while lag(&mut client).await != 0 {
            let fetched: Vec<_> = worker
                .fetch()
                .await
                .into_iter()
                .map(|(offset, _)| (offset, ACCEPT))
                .collect();

            if !fetched.is_empty() {
                assert_eq!(worker.acknowledge(&fetched).await, Ok(()));
            }

            accepted.extend(fetched);
        }

        accepted.sort_unstable();
        assert_eq!(accepted, each(0..RECORDS, ACCEPT));

        // The records take about 95 kB, and the first ten seconds of the quota are available at once.
        assert!(
            (70..150).contains(&began.elapsed().as_secs()),
            "{:?}",
            began.elapsed()
        );
    });
}

#[test]
fn workers_that_share_a_byte_rate_take_turns_and_keep_their_locks() {
    const RECORDS: i64 = 6000;
    const BATCH: i64 = 500;

    simulate(11, |mut world| async move {
        let (_node, mut client) = start(&mut world, &[EARLIEST]).await;
        // A batch takes about 8 kB, so four of them are worth more than a lock's time.
        client
            .set_quota(
                ("client-id", Some("team")),
                "consumer_byte_rate",
                Some(500.0),
            )
            .await
            .unwrap();

        let mut workers = Vec::new();
        for id in ["one", "two", "three", "four"] {
            workers.push(Worker {
                client: world.connect().with_id("team"),
                ..Worker::join(&world, id).await
            });
        }

        let accepted = Cell::new(0);
        let work = async |mut worker: Worker| {
            let mut turns = 0;
            while accepted.get() < RECORDS {
                let fetched: Vec<_> = worker
                    .fetch()
                    .await
                    .into_iter()
                    .map(|(offset, _)| (offset, ACCEPT))
                    .collect();

                if !fetched.is_empty() {
                    assert_eq!(worker.acknowledge(&fetched).await, Ok(()));
                    accepted.set(accepted.get() + i64::try_from(fetched.len()).unwrap());
                    turns += 1;
                }
            }

            turns
        };

        let fill = async {
            for batch in 0..RECORDS / BATCH {
                produce(&mut client, batch * BATCH..(batch + 1) * BATCH).await;
            }
        };
        let (turns, ()) = join(join_all(workers.into_iter().map(work)), fill).await;
        assert_eq!(accepted.get(), RECORDS);
        assert!(turns.iter().all(|turns| *turns >= 2), "{turns:?}");
    });
}

#[test]
fn worker_that_loses_the_right_to_read_can_neither_fetch_nor_acknowledge() {
    simulate(12, |mut world| async move {
        world.configure(&format!(
            "{AUTHORIZER}allow.everyone.if.no.acl.found=true\n"
        ));

        let (_node, mut client) = start(&mut world, &[EARLIEST]).await;
        produce(&mut client, 0..1).await;

        let mut worker = Worker::join(&world, "one").await;
        assert_eq!(worker.fetch().await, [(0, 1)]);

        produce(&mut client, 1..2).await;

        // With an ACL that allows only Describe, everything else is denied.
        let acl = AclCreation {
            resource_type: ResourceType::Topic.code(),
            resource_name: TOPIC.to_owned(),
            resource_pattern_type: PatternType::Literal.code(),
            principal: "User:ANONYMOUS".to_owned(),
            host: "*".to_owned(),
            operation: Operation::Describe.code(),
            permission_type: Permission::Allow.code(),
        };

        let request = CreateAclsRequest {
            creations: vec![acl],
        };
        let created: CreateAclsResponse =
            client.call(ApiKey::CreateAcls, 3, &request).await.unwrap();
        assert_eq!(created.results[0].error_code, 0);

        let denied = ErrorCode::TopicAuthorizationFailed.code();
        // The session remembers the partition, whether a request names it never, once or twice.
        for times in 0..=2 {
            let mut request = worker.session.fetch_request(WAIT_MS, &[(0, ACCEPT)]);
            request.topics = vec![request.topics[0].clone(); times];

            let response: ShareFetchResponse = worker
                .client
                .call(ApiKey::ShareFetch, 2, &request)
                .await
                .unwrap();
            let partitions = response
                .responses
                .iter()
                .flat_map(|topic| &topic.partitions);
            let codes: Vec<_> = partitions
                .map(|it| (it.error_code, it.acknowledge_error_code))
                .collect();

            assert_eq!(
                codes,
                [(denied, if times == 0 { 0 } else { denied })],
                "named {times} times"
            );
            assert_eq!(deliveries(&response), []);
        }

        for times in 1..=2 {
            let mut request = worker.session.acknowledge_request(&[(0, ACCEPT)]);
            request.topics = vec![request.topics[0].clone(); times];

            let response: ShareAcknowledgeResponse = worker
                .client
                .call(ApiKey::ShareAcknowledge, 2, &request)
                .await
                .unwrap();
            let codes = response
                .responses
                .iter()
                .flat_map(|topic| &topic.partitions)
                .map(|it| it.error_code);
            assert_eq!(codes.collect::<Vec<_>>(), [denied], "named {times} times");
        }

        assert_eq!(lag(&mut client).await, 2);
    });
}

/// Waits until the dead-letter topic has `count` records, and returns all of them.
async fn dead_letters(client: &mut Client, count: usize) -> Vec<Record> {
    loop {
        match client.records(DEAD_LETTERS, 0).await.unwrap() {
            Ok(letters) if letters.len() >= count => return letters,
            _ => sleep(Duration::from_millis(100)).await,
        }
    }
}

#[test]
fn rejected_record_becomes_a_dead_letter_with_its_key_its_value_and_new_headers() {
    simulate(13, |mut world| async move {
        let copies = ("errors.deadletterqueue.copy.record.enable", "true");
        let (_node, mut client) = start(&mut world, &[EARLIEST, WITH_DEAD_LETTERS, copies]).await;
        client
            .create_topic(
                DEAD_LETTERS,
                1,
                &[("errors.deadletterqueue.group.enable", "true")],
            )
            .await
            .unwrap();

        produce(&mut client, 0..1).await;

        let mut batch = BatchBuilder::new(Compression::None);
        batch.record(
            1_767_225_600_000,
            Some(b"key"),
            Some(b"job-1"),
            &[("own", Some(b"header"))],
        );

        client
            .produce_batch(TOPIC, 0, batch.build())
            .await
            .unwrap()
            .unwrap();

        let mut worker = Worker::join(&world, "one").await;
        assert_eq!(worker.fetch().await, [(0, 1), (1, 1)]);
        assert_eq!(
            worker.acknowledge(&[(0, ACCEPT), (1, REJECT)]).await,
            Ok(())
        );

        let [letter] = &dead_letters(&mut client, 1).await[..] else {
            panic!("an accepted record left a letter")
        };

        assert_eq!(
            (letter.key.as_deref(), letter.value.as_deref()),
            (Some(&b"key"[..]), Some(&b"job-1"[..]))
        );

        let expected = [
            ("topic", TOPIC),
            ("partition", "0"),
            ("offset", "1"),
            ("group", GROUP),
            ("delivery.count", "1"),
            ("message", "Offset rejected by client."),
        ];

        let expected =
            expected.map(|(name, value)| (format!("__dlq.errors.{name}"), Some(value.into())));
        assert_eq!(letter.headers, expected);
        assert_eq!(worker.fetch().await, []);
        assert_eq!(lag(&mut client).await, 0);
    });
}

#[test]
fn every_way_to_exhaust_the_deliveries_leaves_a_dead_letter_in_a_created_topic() {
    simulate(14, |mut world| async move {
        world.configure("errors.deadletterqueue.auto.create.topics.enable=true");

        let (_node, mut client) =
            start(&mut world, &[EARLIEST, WITH_DEAD_LETTERS, TWO_DELIVERIES]).await;
        for (offset, failure) in (0..).zip(["release", "expired lock", "closed connection"]) {
            produce(&mut client, offset..offset + 1).await;

            let mut worker = Worker::join(&world, failure).await;
            assert_eq!(worker.fetch().await, [(offset, 1)]);
            assert_eq!(worker.acknowledge(&[(offset, RELEASE)]).await, Ok(()));
            assert_eq!(worker.fetch().await, [(offset, 2)]);

            match failure {
                "release" => assert_eq!(worker.acknowledge(&[(offset, RELEASE)]).await, Ok(())),
                "expired lock" => sleep(LOCK).await,
                _ => drop(worker),
            }

            let began = Instant::now();
            let letters = dead_letters(&mut client, usize::try_from(offset).unwrap() + 1).await;
            assert!(
                began.elapsed() < LOCK / 2,
                "{failure}: {:?}",
                began.elapsed()
            );

            let letter = letters.last().unwrap();
            assert_eq!(
                (letter.offset, &letter.key, &letter.value),
                (offset, &None, &None),
                "{failure}"
            );
            assert_eq!(
                ["offset", "delivery.count", "message"]
                    .map(|name| dead_letter_header(letter, name)),
                [
                    offset.to_string().as_str(),
                    "2",
                    "Offset delivery count exceeded the threshold."
                ],
                "{failure}"
            );
        }
    });
}

#[test]
fn rejected_record_waits_until_its_dead_letter_topic_is_right() {
    simulate(15, |mut world| async move {
        let (_node, mut client) = start(&mut world, &[EARLIEST, WITH_DEAD_LETTERS]).await;
        produce(&mut client, 0..1).await;

        let mut worker = Worker::join(&world, "one").await;
        assert_eq!(worker.fetch().await, [(0, 1)]);
        assert_eq!(worker.acknowledge(&[(0, REJECT)]).await, Ok(()));
        assert_eq!(worker.fetch_within(10_000).await, []);
        assert_eq!(lag(&mut client).await, 1, "the topic is missing");

        let wrong = [("cleanup.policy", "compact"), ("max.message.bytes", "100")];
        client.create_topic(DEAD_LETTERS, 1, &wrong).await.unwrap();

        for (name, value) in [
            ("errors.deadletterqueue.group.enable", "true"),
            ("max.message.bytes", "1000"),
            ("cleanup.policy", "delete"),
        ] {
            assert_eq!(worker.fetch_within(10_000).await, []);
            assert_eq!(lag(&mut client).await, 1, "before {name}={value}");
            dead_letter_topics::set(&mut client, name, value).await;
        }

        assert_eq!(worker.fetch_within(10_000).await, []);
        assert_eq!(dead_letters(&mut client, 1).await.len(), 1);
        assert_eq!(lag(&mut client).await, 0);
    });
}
