//! A job that fails hurts only itself, and what an operator changes takes effect.

use std::collections::BTreeSet;
use std::time::Duration;

use dohle_protocol::ApiKey;
use dohle_protocol::messages::share_fetch_request::FetchPartition;
use dohle_protocol::messages::{
    DescribeShareGroupHealthRequest, DescribeShareGroupHealthResponse, ShareAcknowledgeResponse,
    ShareFetchResponse,
};
use tokio::time::sleep;

use super::{
    DEAD_LETTERS, EARLIEST, GROUP, LOCK, TOPIC, WAIT_MS, WITH_DEAD_LETTERS, Worker, delete_group,
    each, lag, produce, start,
};
use crate::simulation::share_consumer::{ACCEPT, REJECT, RELEASE};
use crate::simulation::transactions::Versions;
use crate::simulation::{World, simulate};
use crate::transactions::begin;

#[test]
fn waiting_dead_letters_end_with_their_group() {
    for has_successor_at_once in [true, false] {
        simulate(1, |mut world| async move {
            // The letters wait for further brokers.
            world.configure("errors.deadletterqueue.auto.create.topics.enable=true\ndefault.replication.factor=3");

            let (_node, mut client) = start(&mut world, &[EARLIEST, WITH_DEAD_LETTERS]).await;
            produce(&mut client, 0..2).await;

            let mut old = Worker::join(&world, "old").await;
            assert_eq!(old.fetch().await.len(), 2);
            assert_eq!(old.acknowledge(&each(0..2, REJECT)).await, Ok(()));

            old.leave().await;
            assert_eq!(delete_group(&mut client).await, 0);

            if has_successor_at_once {
                assert_eq!(
                    Worker::join(&world, "new").await.fetch().await,
                    [(0, 1), (1, 1)]
                );
            }

            sleep(LOCK / 3).await;

            client
                .create_topic(
                    DEAD_LETTERS,
                    1,
                    &[("errors.deadletterqueue.group.enable", "true")],
                )
                .await
                .unwrap();

            sleep(LOCK / 3).await;
            assert_eq!(
                client.records(DEAD_LETTERS, 0).await.unwrap(),
                Ok(Vec::new())
            );
            assert_eq!(Worker::join(&world, "last").await.fetch().await.len(), 2);
        });
    }
}

#[test]
fn expiring_locks_of_a_deleted_group_do_not_move_its_successor() {
    simulate(2, |mut world| async move {
        let (_node, mut client) = start(&mut world, &[EARLIEST]).await;
        produce(&mut client, 0..3).await;

        let mut old = Worker::join(&world, "old").await;
        assert_eq!(old.fetch().await.len(), 3);
        assert_eq!(old.acknowledge(&each(0..2, ACCEPT)).await, Ok(()));

        client
            .share_heartbeat(GROUP, (old.id, -1), TOPIC)
            .await
            .unwrap()
            .unwrap();
        assert_eq!(delete_group(&mut client).await, 0);

        let mut new = Worker::join(&world, "new").await;
        sleep(LOCK).await;
        assert_eq!(new.fetch().await, [(0, 1), (1, 1), (2, 1)]);
    });
}

#[test]
fn worker_that_keeps_its_session_follows_each_reset_at_once() {
    simulate(3, |mut world| async move {
        let (_node, mut client) = start(&mut world, &[EARLIEST]).await;
        produce(&mut client, 0..2).await;

        let mut worker = Worker::join(&world, "one").await;
        client
            .share_heartbeat(GROUP, (worker.id, -1), TOPIC)
            .await
            .unwrap()
            .unwrap();

        for _ in 0..3 {
            assert_eq!(worker.fetch().await, [(0, 1), (1, 1)]);
            assert_eq!(worker.acknowledge(&each(0..2, ACCEPT)).await, Ok(()));
            assert_eq!(
                client.alter_share_offset(GROUP, TOPIC, 0).await.unwrap(),
                Ok(())
            );
        }

        assert_eq!(worker.fetch().await.len(), 2);

        produce(&mut client, 2..4).await;
        assert_eq!(
            client.alter_share_offset(GROUP, TOPIC, 3).await.unwrap(),
            Ok(())
        );
        assert_eq!(worker.fetch().await, [(3, 1)]);
    });
}

#[test]
fn worker_that_asks_seldom_and_never_waits_gets_its_records_and_keeps_its_locks() {
    simulate(4, |mut world| async move {
        let (_node, mut client) = start(&mut world, &[EARLIEST]).await;
        let mut worker = Worker::join(&world, "one").await;
        assert_eq!(worker.fetch().await, []);

        for offset in 0..3 {
            produce(&mut client, offset..offset + 1).await;
            sleep(Duration::from_secs(3)).await;
            assert_eq!(worker.fetch_within(0).await, [(offset, 1)]);
        }

        assert_eq!(worker.acknowledge(&each(0..3, ACCEPT)).await, Ok(()));
    });
}

#[test]
fn marker_is_finished_without_an_acknowledgement() {
    simulate(5, |mut world| async move {
        let (_node, mut client) = start(&mut world, &[EARLIEST]).await;
        let mut producer = begin(&mut client, "producer", Versions::NEWEST).await;
        let mut worker = Worker::join(&world, "one").await;
        for offset in [0, 2] {
            let produced = producer
                .produce(&mut client, TOPIC, 0, &[format!("job-{offset}")])
                .await
                .unwrap();
            assert_eq!(produced, Ok(offset));
            assert_eq!(
                (worker.fetch().await, worker.session.gaps.len()),
                (vec![(offset, 1)], 0)
            );
            assert_eq!(worker.acknowledge(&[(offset, ACCEPT)]).await, Ok(()));

            producer.end(&mut client, true).await.unwrap().unwrap();
            assert_eq!(
                (worker.fetch().await, worker.session.gaps.len()),
                (vec![], 1)
            );
            assert_eq!(worker.fetch().await, []);
            assert_eq!(lag(&mut client).await, 0);
        }
    });
}

#[test]
fn backlog_is_as_old_as_its_first_unfinished_job() {
    simulate(5, |mut world| async move {
        let (_node, mut client) = start(&mut world, &[EARLIEST]).await;
        let mut worker = Worker::join(&world, "one").await;
        produce(&mut client, 0..3).await;
        assert_eq!(worker.fetch().await.len(), 3);

        for offset in 0..3 {
            assert_eq!(worker.acknowledge(&[(offset, ACCEPT)]).await, Ok(()));
        }

        worker.leave().await;

        let backlog = async |world: &World| {
            let request = DescribeShareGroupHealthRequest::default();
            let response: DescribeShareGroupHealthResponse = world
                .connect()
                .call(ApiKey::DescribeShareGroupHealth, 0, &request)
                .await
                .unwrap();

            (
                response.groups[0].backlog,
                response.groups[0].oldest_age_ms / 1000,
            )
        };

        sleep(Duration::from_secs(300)).await;
        assert_eq!(backlog(&world).await, (0, 0));

        produce(&mut client, 3..5).await;
        sleep(Duration::from_secs(60)).await;

        let (jobs, age) = backlog(&world).await;
        assert!(
            jobs == 2 && (60..=70).contains(&age),
            "{jobs} jobs, {age} s"
        );
    });
}

#[test]
fn poisoned_job_takes_no_jobs_of_other_partitions_along() {
    const PARTITIONS: i32 = 4;
    const JOBS: usize = 6;
    const POISONED: (i32, i64) = (1, 3);

    simulate(6, |mut world| async move {
        let _node = world.start().await;
        let mut client = world.connect();
        client.create_topic(TOPIC, PARTITIONS, &[]).await.unwrap();
        client.configure_group(GROUP, &[EARLIEST]).await.unwrap();

        let mut worker = Worker::join(&world, "one").await;
        let mut processed = BTreeSet::new();
        for round in 0..60 {
            let mut request = worker.session.fetch_request(WAIT_MS, &[]);
            let partition = |partition_index| FetchPartition {
                partition_index,
                ..Default::default()
            };
            request.topics[0].partitions = (0..PARTITIONS).map(partition).collect();

            let response: ShareFetchResponse = worker
                .client
                .call(ApiKey::ShareFetch, 2, &request)
                .await
                .unwrap();

            let mut polled = BTreeSet::new();
            for partition in response
                .responses
                .iter()
                .flat_map(|topic| &topic.partitions)
            {
                let offsets = partition
                    .acquired_records
                    .iter()
                    .flat_map(|it| it.first_offset..=it.last_offset);
                polled.extend(offsets.map(|offset| (partition.partition_index, offset)));
            }

            // The worker handles a response as a whole.
            let kind = if polled.contains(&POISONED) {
                RELEASE
            } else {
                ACCEPT
            };

            for &(partition_index, offset) in &polled {
                let mut request = worker.session.acknowledge_request(&[(offset, kind)]);
                request.topics[0].partitions[0].partition_index = partition_index;

                let response: ShareAcknowledgeResponse = worker
                    .client
                    .call(ApiKey::ShareAcknowledge, 2, &request)
                    .await
                    .unwrap();
                assert_eq!(response.responses[0].partitions[0].error_code, 0);
            }

            if kind == ACCEPT {
                processed.extend(polled);
            }

            if round == 0 {
                for index in 0..PARTITIONS {
                    client
                        .produce(TOPIC, index, &vec!["job".to_owned(); JOBS])
                        .await
                        .unwrap()
                        .unwrap();
                }
            }
        }

        assert_eq!(
            processed.len(),
            JOBS * usize::try_from(PARTITIONS).unwrap() - 1,
            "{processed:?}"
        );
    });
}
