//! Pauses between the deliveries of a job.

use std::time::Duration;

use dohle_broker::Node;
use dohle_protocol::ApiKey;
use dohle_protocol::messages::read_share_group_state_request::{PartitionData, ReadStateData};
use dohle_protocol::messages::{ReadShareGroupStateRequest, ReadShareGroupStateResponse};
use tokio::time::{Instant, sleep};

use super::{EARLIEST, GROUP, TOPIC, Worker, lag, produce, start};
use crate::simulation::share_consumer::{ACCEPT, REJECT, RELEASE};
use crate::simulation::{Client, World, simulate};

const FIRST: &str = "share.retry.backoff.ms";
const LONG_WAIT_MS: i32 = 300_000;

/// Returns a worker that has just released the only job.
async fn start_with_failure(
    world: &mut World,
    settings: &[(&str, &str)],
) -> (Node, Client, Worker) {
    let (node, mut client) = start(world, &[EARLIEST]).await;
    client.raise_dohle_version().await.unwrap().unwrap();
    client.configure_group(GROUP, settings).await.unwrap();
    produce(&mut client, 0..1).await;

    let mut worker = Worker::join(world, "one").await;
    assert_eq!(worker.fetch().await, [(0, 1)]);
    assert_eq!(worker.acknowledge(&[(0, RELEASE)]).await, Ok(()));

    (node, client, worker)
}

/// Waits for the first job. Returns its delivery count, and the seconds until it came.
async fn next_attempt(worker: &mut Worker) -> (i16, u64) {
    let began = Instant::now();
    let [(0, count)] = worker.fetch_within(LONG_WAIT_MS).await[..] else {
        panic!("the job has not come")
    };

    (
        count,
        (began.elapsed() + Duration::from_millis(500)).as_secs(),
    )
}

#[test]
fn pause_grows_up_to_its_limit_and_follows_every_kind_of_failure() {
    simulate(1, |mut world| async move {
        let settings = [
            (FIRST, "4000"),
            ("share.retry.backoff.multiplier", "2.5"),
            ("share.retry.backoff.max.ms", "20000"),
        ];
        let (_node, _client, mut worker) = start_with_failure(&mut world, &settings).await;
        assert_eq!(next_attempt(&mut worker).await, (2, 4));
        assert_eq!(
            next_attempt(&mut worker).await,
            (3, super::LOCK.as_secs() + 10)
        );
        drop(worker);
        sleep(Duration::from_secs(7)).await;

        let mut worker = Worker::join(&world, "one").await;
        assert_eq!(
            next_attempt(&mut worker).await,
            (4, 13),
            "the pause goes on without a worker"
        );
        drop(worker);
        sleep(Duration::from_secs(60)).await;

        assert_eq!(
            next_attempt(&mut Worker::join(&world, "two").await).await,
            (5, 0),
            "and ends without one"
        );
    });
}

#[test]
fn pause_begins_again_with_a_new_leader_and_follows_the_settings() {
    simulate(2, |mut world| async move {
        let (node, _client, _worker) = start_with_failure(&mut world, &[(FIRST, "20000")]).await;
        node.shutdown().await;

        let _node = world.start().await;
        let mut worker = Worker::join(&world, "one").await;
        assert_eq!(next_attempt(&mut worker).await, (2, 20));
        assert_eq!(worker.acknowledge(&[(0, RELEASE)]).await, Ok(()));

        world
            .connect()
            .configure_group(GROUP, &[(FIRST, "0")])
            .await
            .unwrap();
        assert_eq!(next_attempt(&mut worker).await, (3, 0));
    });
}

#[test]
fn jobs_pass_a_paused_one_and_the_stored_state_stays_small() {
    simulate(3, |mut world| async move {
        let settings = [
            (FIRST, "200000"),
            ("share.partition.max.record.locks", "100"),
        ];
        let (_node, mut client, mut worker) = start_with_failure(&mut world, &settings).await;
        for first in (1..3000).step_by(50) {
            produce(&mut client, first..first + 50).await;

            let fetched = worker.fetch().await;
            assert_eq!(fetched.len(), 50);

            let kinds = fetched.iter().zip([ACCEPT, REJECT].into_iter().cycle());
            let acknowledgements: Vec<_> =
                kinds.map(|((offset, _), kind)| (*offset, kind)).collect();
            assert_eq!(worker.acknowledge(&acknowledgements).await, Ok(()));
        }

        assert_eq!(lag(&mut client).await, 1);

        let topics = client.metadata().await.unwrap().topics;
        let topic_id = topics
            .iter()
            .find(|topic| topic.name.as_deref() == Some(TOPIC))
            .unwrap()
            .topic_id;
        let topics = vec![ReadStateData {
            topic_id,
            partitions: vec![PartitionData::default()],
        }];
        let request = ReadShareGroupStateRequest {
            group_id: GROUP.to_owned(),
            topics,
        };

        let read: ReadShareGroupStateResponse = client
            .call(ApiKey::ReadShareGroupState, 0, &request)
            .await
            .unwrap();
        let batches = &read.results[0].partitions[0].state_batches;
        assert_eq!(
            (batches[0].delivery_state, batches[0].delivery_count),
            (0, 1)
        );
        assert!(
            batches.len() <= 52,
            "only the last write has its own batches: {batches:?}"
        );
        assert_eq!(next_attempt(&mut worker).await.0, 2);
        assert_eq!(worker.acknowledge(&[(0, ACCEPT)]).await, Ok(()));
        assert_eq!(lag(&mut client).await, 0);
    });
}
