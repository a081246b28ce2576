//! What a waiting ShareFetch waits for, and what ends its wait or its session.

use std::time::Duration;

use dohle_model::Uuid;
use dohle_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use dohle_protocol::messages::delete_topics_request::DeleteTopicState;
use dohle_protocol::messages::share_fetch_request::{FetchPartition, FetchTopic};
use dohle_protocol::messages::{
    DeleteRecordsRequest, DeleteRecordsResponse, DeleteTopicsRequest, DeleteTopicsResponse,
    ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest, ShareFetchResponse,
};
use dohle_protocol::{ApiKey, ErrorCode};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::{EARLIEST, GROUP, TOPIC, Worker, each, produce, start};
use crate::simulation::share_consumer::{ACCEPT, RECORD_LIMIT, RELEASE, ShareSession, deliveries};
use crate::simulation::simulate;

const LONG_WAIT_MS: i32 = 20_000;
const SECOND: Duration = Duration::from_secs(1);

/// Sends the worker's next fetch, with a long wait and a change.
async fn fetch_with(
    worker: &mut Worker,
    change: impl FnOnce(&mut ShareFetchRequest),
) -> ShareFetchResponse {
    let mut request = worker.session.fetch_request(LONG_WAIT_MS, &[]);
    change(&mut request);
    worker
        .client
        .call(ApiKey::ShareFetch, 2, &request)
        .await
        .unwrap()
}

fn offsets(response: &ShareFetchResponse) -> Vec<i64> {
    deliveries(response)
        .iter()
        .map(|delivery| delivery.offset)
        .collect()
}

#[test]
fn one_batch_reaches_as_many_waiting_workers_as_it_has_records() {
    simulate(1, |mut world| async move {
        let (_node, mut client) = start(&mut world, &[EARLIEST]).await;
        let mut workers = Vec::new();
        for id in ["a", "b", "c", "d"] {
            let mut worker = Worker::join(&world, id).await;
            worker.session.acquire_mode = RECORD_LIMIT;
            worker.session.max_records = 1;
            workers.push(worker);
        }

        let began = Instant::now();
        let fetch = async |worker: &mut Worker| {
            (
                worker.fetch_within(LONG_WAIT_MS).await,
                began.elapsed().as_secs(),
            )
        };

        let later = async {
            sleep(SECOND).await;
            produce(&mut client, 0..3).await;
        };
        let (mut fetched, ()) = tokio::join!(join_all(workers.iter_mut().map(fetch)), later);
        fetched.sort();

        assert_eq!(
            fetched,
            [
                (vec![], 20),
                (vec![(0, 1)], 1),
                (vec![(1, 1)], 1),
                (vec![(2, 1)], 1)
            ]
        );
    });
}

#[test]
fn fetch_after_a_quiet_time_has_the_records_of_all_its_partitions() {
    simulate(1, |mut world| async move {
        let _node = world.start().await;
        let mut client = world.connect();
        client.create_topic(TOPIC, 3, &[]).await.unwrap();

        let mut worker = Worker::join(&world, "one").await;

        let ask_for_all = |request: &mut ShareFetchRequest| {
            let partition = |partition_index| FetchPartition {
                partition_index,
                ..Default::default()
            };
            request.topics[0].partitions = (0..3).map(partition).collect();
        };

        assert_eq!(offsets(&fetch_with(&mut worker, ask_for_all).await), [0; 0]);

        for partition in 0..3 {
            client
                .produce(TOPIC, partition, &["job".to_owned()])
                .await
                .unwrap()
                .unwrap();
        }

        assert_eq!(offsets(&fetch_with(&mut worker, ask_for_all).await), [0; 3]);
    });
}

#[test]
fn fetch_that_waits_for_more_bytes_leaves_records_to_others_until_it_has_enough() {
    simulate(2, |mut world| async move {
        let (_node, mut client) = start(&mut world, &[EARLIEST]).await;
        let mut patient = Worker::join(&world, "patient").await;
        let mut eager = Worker::join(&world, "eager").await;
        let began = Instant::now();
        let producing = async {
            for batch in [0..1, 1..2, 2..100] {
                sleep(SECOND).await;
                produce(&mut client, batch).await;
            }
        };

        let second = async {
            sleep(SECOND / 2).await;
            eager.fetch_within(LONG_WAIT_MS).await
        };
        let (response, fetched, ()) = tokio::join!(
            fetch_with(&mut patient, |it| it.min_bytes = 500),
            second,
            producing
        );
        assert_eq!(
            (fetched, offsets(&response), began.elapsed().as_secs()),
            (vec![(0, 1)], (1..100).collect(), 3)
        );

        produce(&mut client, 100..101).await;

        let response = fetch_with(&mut patient, |it| it.min_bytes = 500).await;
        assert_eq!(
            (offsets(&response), began.elapsed().as_secs()),
            (vec![100], 23)
        );
    });
}

#[test]
fn room_in_the_window_wakes_a_fetch() {
    simulate(3, |mut world| async move {
        let (_node, mut client) = start(
            &mut world,
            &[EARLIEST, ("share.partition.max.record.locks", "100")],
        )
        .await;
        produce(&mut client, 0..100).await;
        produce(&mut client, 100..101).await;

        let mut first = Worker::join(&world, "first").await;
        let mut second = Worker::join(&world, "second").await;
        assert_eq!(first.fetch().await.len(), 100);

        let began = Instant::now();
        let later = async {
            sleep(SECOND).await;
            assert_eq!(first.acknowledge(&[(0, ACCEPT)]).await, Ok(()));
        };
        assert_eq!(
            tokio::join!(second.fetch_within(LONG_WAIT_MS), later).0,
            [(100, 1)]
        );
        assert_eq!(began.elapsed().as_secs(), 1);
    });
}

#[test]
fn fetch_acquires_nothing_after_another_connection_has_closed_its_session() {
    simulate(4, |mut world| async move {
        let (_node, mut client) = start(&mut world, &[EARLIEST]).await;
        produce(&mut client, 0..1).await;

        let mut leaving = Worker::join(&world, "leaving").await;
        let mut staying = Worker::join(&world, "staying").await;
        assert_eq!(
            (leaving.fetch().await, staying.fetch().await),
            (vec![(0, 1)], vec![])
        );

        let close = ShareAcknowledgeRequest {
            group_id: Some(GROUP.to_owned()),
            member_id: Some(leaving.id.to_owned()),
            share_session_epoch: -1,
            ..Default::default()
        };

        let later = async {
            sleep(SECOND).await;

            let response: ShareAcknowledgeResponse = client
                .call(ApiKey::ShareAcknowledge, 2, &close)
                .await
                .unwrap();
            assert_eq!(response.error_code, 0);
        };

        assert_eq!(
            tokio::join!(leaving.fetch_within(LONG_WAIT_MS), later).0,
            []
        );
        assert_eq!(staying.fetch().await, [(0, 2)]);
    });
}

#[test]
fn session_that_nobody_has_closed_does_not_hide_altered_offsets() {
    simulate(5, |mut world| async move {
        let (_node, mut client) = start(&mut world, &[EARLIEST]).await;
        produce(&mut client, 0..3).await;

        let mut old = Worker::join(&world, "old").await;
        assert_eq!(old.fetch().await.len(), 3);
        assert_eq!(old.acknowledge(&each(0..3, ACCEPT)).await, Ok(()));

        old.client
            .share_heartbeat(GROUP, (old.id, -1), TOPIC)
            .await
            .unwrap()
            .unwrap();

        assert_eq!(
            client.alter_share_offset(GROUP, TOPIC, 2).await.unwrap(),
            Ok(())
        );
        assert_eq!(Worker::join(&world, "new").await.fetch().await, [(2, 1)]);
    });
}

#[test]
fn acknowledgement_from_before_altered_offsets_is_fenced() {
    simulate(6, |mut world| async move {
        let (_node, mut client) = start(&mut world, &[EARLIEST]).await;
        produce(&mut client, 0..3).await;

        let mut old = Worker::join(&world, "old").await;
        assert_eq!(old.fetch().await.len(), 3);

        old.client
            .share_heartbeat(GROUP, (old.id, -1), TOPIC)
            .await
            .unwrap()
            .unwrap();

        assert_eq!(
            client.alter_share_offset(GROUP, TOPIC, 1).await.unwrap(),
            Ok(())
        );
        assert_eq!(
            old.acknowledge(&each(0..3, ACCEPT)).await,
            Err(ErrorCode::NotLeaderOrFollower)
        );
        assert_eq!(old.fetch().await, [(1, 1), (2, 1)]);
    });
}

#[test]
fn deleted_records_are_passed_and_a_deleted_topic_ends_the_wait() {
    simulate(7, |mut world| async move {
        let (_node, mut client) = start(&mut world, &[EARLIEST]).await;
        produce(&mut client, 0..3).await;

        let mut worker = Worker::join(&world, "one").await;
        assert_eq!(worker.fetch().await.len(), 3);
        assert_eq!(worker.acknowledge(&each(0..3, RELEASE)).await, Ok(()));

        let partitions = vec![DeleteRecordsPartition {
            partition_index: 0,
            offset: 2,
        }];
        let topics = vec![DeleteRecordsTopic {
            name: TOPIC.to_owned(),
            partitions,
        }];
        let request = DeleteRecordsRequest {
            topics,
            timeout_ms: 1000,
        };

        let _: DeleteRecordsResponse = client
            .call(ApiKey::DeleteRecords, 2, &request)
            .await
            .unwrap();
        assert_eq!(worker.fetch().await, [(2, 2)]);

        let began = Instant::now();

        let later = async {
            sleep(SECOND).await;

            let topics = vec![DeleteTopicState {
                name: Some(TOPIC.to_owned()),
                topic_id: Uuid::ZERO,
            }];
            let request = DeleteTopicsRequest {
                topics,
                timeout_ms: 1000,
                ..Default::default()
            };
            let _: DeleteTopicsResponse = client
                .call(ApiKey::DeleteTopics, 6, &request)
                .await
                .unwrap();
        };

        let (response, ()) = tokio::join!(fetch_with(&mut worker, |_| ()), later);
        let error = response.responses[0].partitions[0].error_code;
        assert_eq!(
            (error, began.elapsed().as_secs()),
            (ErrorCode::UnknownTopicId.code(), 1)
        );
        assert_eq!(
            worker.acknowledge(&[(2, ACCEPT)]).await,
            Err(ErrorCode::UnknownTopicId)
        );
    });
}

#[test]
fn session_with_too_many_unknown_partitions_is_closed() {
    simulate(8, |mut world| async move {
        let (_node, _) = start(&mut world, &[]).await;
        let mut worker = Worker::join(&world, "one").await;
        for (topic, expected) in [
            (7, ErrorCode::None),
            (8, ErrorCode::None),
            (9, ErrorCode::ShareSessionNotFound),
        ] {
            let partitions = (0..6000).map(|partition_index| FetchPartition {
                partition_index,
                ..Default::default()
            });
            let topics = vec![FetchTopic {
                topic_id: Uuid([topic; 16]),
                partitions: partitions.collect(),
            }];
            assert_eq!(
                fetch_with(&mut worker, |it| it.topics = topics)
                    .await
                    .error_code,
                expected.code()
            );
        }
    });
}

#[test]
fn member_without_room_for_its_session_waits_until_another_one_ends() {
    simulate(9, |mut world| async move {
        world.configure("group.share.max.share.sessions=2\ngroup.share.max.size=2\n");

        let (_node, mut client) = start(&mut world, &[]).await;
        let mut first = Worker::join(&world, "first").await;
        let mut second = Worker::join(&world, "second").await;
        assert_eq!(
            (first.fetch().await, second.fetch().await),
            (vec![], vec![])
        );

        let request = ShareFetchRequest {
            group_id: Some("other".to_owned()),
            share_session_epoch: 0,
            ..first.session.fetch_request(LONG_WAIT_MS, &[])
        };
        let mut open = async || {
            let began = Instant::now();
            let response: ShareFetchResponse =
                client.call(ApiKey::ShareFetch, 2, &request).await.unwrap();
            (
                ErrorCode::from_code(response.error_code).unwrap(),
                began.elapsed().as_secs(),
            )
        };

        assert_eq!(open().await, (ErrorCode::ShareSessionLimitReached, 20));

        let later = async {
            sleep(SECOND).await;
            drop(second);
        };
        assert_eq!(
            tokio::join!(open(), later).0,
            (ErrorCode::ShareSessionLimitReached, 1)
        );
        assert_eq!(open().await.0, ErrorCode::None);
    });
}

#[test]
fn sessions_beyond_the_memory_are_refused_after_their_wait_until_another_one_ends() {
    simulate(40, |mut world| async move {
        // The sessions may have 16,384 partitions.
        world.configure("memory.limit.bytes=67108864");

        let (_node, _client) = start(&mut world, &[EARLIEST]).await;
        let mut first = Worker::join(&world, "first").await;
        let mut second = Worker::join(&world, "second").await;

        let open = async |worker: &mut Worker| {
            let began = Instant::now();

            let response = fetch_with(worker, |request| {
                let partitions = (0..6000).map(|partition_index| FetchPartition {
                    partition_index,
                    ..Default::default()
                });
                request.topics[0].partitions = partitions.collect();
                request.share_session_epoch = 0;
            });

            (response.await.error_code, began.elapsed().as_secs())
        };

        let mut earlier = Worker::join(&world, "earlier").await;
        assert_eq!(open(&mut earlier).await, (0, 20));
        assert_eq!(open(&mut first).await, (0, 20));
        assert_eq!(
            open(&mut second).await,
            (ErrorCode::ShareSessionLimitReached.code(), 20)
        );

        first
            .session
            .close(&mut first.client)
            .await
            .unwrap()
            .unwrap();

        assert_eq!(open(&mut second).await, (0, 20));
    });
}

/// Makes a request name so many partitions that a node with 64 MiB has no room for three of its kind.
fn enlarge(request: &mut ShareFetchRequest) {
    let further = (1..6000).map(|partition_index| FetchPartition {
        partition_index,
        ..Default::default()
    });
    request.topics[0].partitions.extend(further);
}

#[test]
fn acknowledgements_count_although_their_session_outgrows_the_memory() {
    simulate(42, |mut world| async move {
        world.configure("memory.limit.bytes=67108864");

        let (_node, mut client) = start(&mut world, &[EARLIEST]).await;
        produce(&mut client, 0..1).await;

        let mut other = Worker::join(&world, "other").await;
        let mut worker = Worker::join(&world, "one").await;
        assert_eq!(worker.fetch().await, [(0, 1)]);

        let mut third = Worker::join(&world, "third").await;
        // Together, so that the worker's lock does not expire meanwhile.
        let opened = tokio::join!(
            fetch_with(&mut other, enlarge),
            fetch_with(&mut third, enlarge)
        );
        assert_eq!((opened.0.error_code, opened.1.error_code), (0, 0));

        let mut request = worker.session.fetch_request(500, &[(0, ACCEPT)]);
        enlarge(&mut request);

        let response: ShareFetchResponse = worker
            .client
            .call(ApiKey::ShareFetch, 2, &request)
            .await
            .unwrap();
        assert_eq!(
            response.error_code,
            ErrorCode::ShareSessionLimitReached.code()
        );
        assert_eq!(super::lag(&mut client).await, 0);
        assert_eq!(
            fetch_with(&mut worker, |_| ()).await.error_code,
            ErrorCode::ShareSessionNotFound.code()
        );
    });
}

#[test]
fn new_session_notices_altered_offsets_although_its_fetch_has_no_room_to_wait() {
    simulate(43, |mut world| async move {
        world.configure("memory.limit.bytes=67108864");

        let (_node, mut client) = start(&mut world, &[EARLIEST]).await;
        produce(&mut client, 0..1).await;

        let mut old = Worker::join(&world, "one").await;
        let topic_id = fetch_with(&mut old, |_| ()).await.responses[0].topic_id;
        assert_eq!(old.acknowledge(&[(0, ACCEPT)]).await, Ok(()));

        client
            .share_heartbeat(GROUP, ("one", -1), TOPIC)
            .await
            .unwrap()
            .unwrap();

        let session = ShareSession::new(GROUP, "one", topic_id, 0);
        let mut new = Worker {
            id: "one",
            client: world.connect(),
            session,
        };
        let later = async {
            // After the start of the old session's fetch, which would notice it first.
            sleep(SECOND).await;
            client
                .alter_share_offset(GROUP, TOPIC, 0)
                .await
                .unwrap()
                .unwrap();
            assert_eq!(offsets(&fetch_with(&mut new, enlarge).await), [0; 0]);

            offsets(&fetch_with(&mut new, |_| ()).await)
        };

        let session = ShareSession::new("other-group", "other", topic_id, 0);
        let mut other = Worker {
            id: "other",
            client: world.connect(),
            session,
        };
        assert_eq!(
            tokio::join!(
                fetch_with(&mut old, enlarge),
                fetch_with(&mut other, enlarge),
                later
            )
            .2,
            [0]
        );
    });
}

#[test]
fn batch_with_more_records_than_the_memory_can_keep_apart_is_acquired_in_parts() {
    simulate(44, |mut world| async move {
        // There is room for 65,536 acquired records.
        world.configure("memory.limit.bytes=67108864");

        let (_node, mut client) = start(&mut world, &[EARLIEST]).await;
        produce(&mut client, 0..1000).await;

        assert_eq!(
            client
                .produce(TOPIC, 0, &vec![String::new(); 66_000])
                .await
                .unwrap(),
            Ok(1000)
        );

        let mut worker = Worker::join(&world, "one").await;
        assert_eq!(worker.fetch().await.len(), 1000);
        assert_eq!(
            offsets(&fetch_with(&mut worker, |_| ()).await),
            Vec::from_iter(1000..1500)
        );
    });
}

/// Opens a session for another group, and returns the error code of its partition.
async fn open_for_group(worker: &mut Worker, group: i32, max_wait_ms: i32) -> i16 {
    let open = |it: &mut ShareFetchRequest| {
        it.group_id = Some(format!("g{group}"));
        it.share_session_epoch = 0;
        it.max_wait_ms = max_wait_ms;
    };
    let response = fetch_with(worker, open).await;
    assert_eq!(response.error_code, 0);

    response
        .responses
        .first()
        .map_or(0, |topic| topic.partitions[0].error_code)
}

#[test]
fn share_partitions_without_a_state_give_their_room_to_another_one() {
    simulate(41, |mut world| async move {
        // There is room for 1,024 share partitions.
        world.configure("memory.limit.bytes=67108864");

        let (_node, mut client) = start(&mut world, &[EARLIEST]).await;
        produce(&mut client, 0..1).await;

        let mut others = Worker::join(&world, "others").await;
        let mut worker = Worker::join(&world, "one").await;

        for group in 0..1024 {
            open_for_group(&mut others, group, 0).await;
        }

        sleep(SECOND).await;
        assert_eq!(worker.fetch().await, [(0, 1)]);
    });
}

#[test]
fn idle_share_partition_gives_way_and_keeps_its_start_while_those_with_locks_stay() {
    simulate(45, |mut world| async move {
        world.configure("memory.limit.bytes=67108864");

        let (_node, mut client) = start(&mut world, &[super::TWO_DELIVERIES]).await;
        produce(&mut client, 0..1).await;

        let mut others = Worker::join(&world, "others").await;
        let mut worker = Worker::join(&world, "one").await;
        assert_eq!(worker.fetch().await, []);

        for group in 0..1024 {
            while client
                .alter_share_offset(&format!("g{group}"), TOPIC, 0)
                .await
                .unwrap()
                .is_err()
            {
                sleep(super::RETRY).await;
            }
        }

        sleep(10 * SECOND).await;

        for group in 0..1023 {
            assert_eq!(open_for_group(&mut others, group, 500).await, 0);
        }

        assert_eq!(open_for_group(&mut others, 1023, 500).await, 0);

        produce(&mut client, 1..2).await;

        let no_room = ErrorCode::ReplicaNotAvailable.code();
        let began = Instant::now();
        let error = fetch_with(&mut worker, |_| ()).await.responses[0].partitions[0].error_code;
        assert_eq!((error, began.elapsed().as_millis() / 500), (no_room, 1));
        drop(others);
        sleep(SECOND).await;
        assert_eq!(worker.fetch().await, [(1, 1)]);
    });
}
