//! A queue whose leader is deposed, whose log loses records, or whose state cannot be written.

use std::sync::Arc;
use std::time::Duration;

use dohle_model::Uuid;
use dohle_protocol::messages::initialize_share_group_state_request::{self, InitializeStateData};
use dohle_protocol::messages::{
    DeleteGroupsRequest, DeleteGroupsResponse, DescribeGroupLagRequest, DescribeGroupLagResponse,
    InitializeShareGroupStateRequest, InitializeShareGroupStateResponse, ShareFetchResponse,
};
use dohle_protocol::{ApiKey, ErrorCode};
use tokio::time::sleep;

use crate::client::Client;
use crate::coordinator_moves::place;
use crate::logs::capture;
use crate::share_consumer::{ACCEPT, RELEASE, ShareSession, deliveries};
use crate::world::{Cluster, connect};

const TOPIC: &str = "jobs";
const DEAD_LETTERS: &str = "dlq.jobs";
const STATE: &str = "__share_group_state";
const OFFSETS: &str = "__consumer_offsets";
const GROUP: &str = "workers";
const SETTINGS: &str = "auto.leader.rebalance.enable=false\nmin.insync.replicas=1\nunclean.leader.election.enable=true\n\
    share.coordinator.state.topic.num.partitions=1\nshare.coordinator.state.topic.min.isr=1\n\
    broker.heartbeat.interval.ms=500\nbroker.session.timeout.ms=3000\n\
    group.share.record.lock.duration.ms=5000\ngroup.share.min.record.lock.duration.ms=5000\n\
    offsets.topic.num.partitions=1\ngroup.share.delivery.count.limit=2\nunclean.leader.election.interval.ms=500\n";
const RETRY: Duration = Duration::from_millis(50);

/// Runs `work` with a connection to a node.
fn with_client<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
    cluster: &mut Cluster,
    node: u8,
    work: impl FnOnce(Client) -> F + Send + 'static,
) -> T {
    let network = Arc::clone(&cluster.network);
    cluster.run(async move { work(connect(&network, node).await.unwrap()).await })
}

/// Node 2 leads the queue and node 3 follows. Node 4 has the group's state, and node 1 its dead letters.
fn cluster() -> Cluster {
    cluster_with(&[])
}

fn cluster_with(topic_settings: &'static [(&str, &str)]) -> Cluster {
    let mut cluster = Cluster::with_settings(1, 4, SETTINGS);
    cluster.start(&[1, 2, 3, 4]);

    let network = Arc::clone(&cluster.network);
    with_client(&mut cluster, 1, move |mut client| async move {
        client.create_topic(TOPIC, 1, topic_settings).await.unwrap();

        client
            .create_topic(
                DEAD_LETTERS,
                1,
                &[("errors.deadletterqueue.group.enable", "true")],
            )
            .await
            .unwrap();

        client
            .configure_group(
                GROUP,
                &[("errors.deadletterqueue.topic.name", DEAD_LETTERS)],
            )
            .await
            .unwrap();

        loop {
            if let Ok(node) = client.find_coordinator(GROUP).await.unwrap() {
                let mut coordinator = connect(&network, node.try_into().unwrap()).await.unwrap();
                if coordinator
                    .alter_share_offset(GROUP, TOPIC, 0)
                    .await
                    .unwrap()
                    .is_ok()
                {
                    break;
                }
            }

            sleep(RETRY).await;
        }

        place(&mut client, STATE, &[4]).await;
        place(&mut client, DEAD_LETTERS, &[1]).await;
        place(&mut client, TOPIC, &[2, 3]).await;
    });

    cluster
}

/// Sends a batch for each value, as soon as the node leads the queue.
fn produce(cluster: &mut Cluster, leader: u8, values: &'static [&str]) {
    with_client(cluster, leader, move |mut client| async move {
        for value in values {
            while client
                .produce(TOPIC, 0, &[(*value).to_owned()])
                .await
                .unwrap()
                .is_err()
            {
                sleep(RETRY).await;
            }
        }
    });
}

fn place_state(cluster: &mut Cluster, brokers: &'static [i32]) {
    with_client(cluster, 1, move |mut client| async move {
        place(&mut client, STATE, brokers).await
    });
}

/// Makes node 1 the group's coordinator.
fn place_group(cluster: &mut Cluster) {
    with_client(cluster, 1, |mut client| async move {
        place(&mut client, OFFSETS, &[1]).await
    });
}

async fn topic_id(client: &mut Client) -> Uuid {
    let topics = client.metadata().await.unwrap().topics;
    topics
        .iter()
        .find(|topic| topic.name.as_deref() == Some(TOPIC))
        .unwrap()
        .topic_id
}

struct Worker {
    leader: Client,
    session: ShareSession,
}

impl Worker {
    async fn new(mut leader: Client, id: &str) -> Self {
        let topic_id = topic_id(&mut leader).await;
        Self {
            leader,
            session: ShareSession::new(GROUP, id, topic_id, 0),
        }
    }

    /// Acknowledges the records of one fetch, and returns their values.
    async fn work(&mut self, kind: i8) -> Vec<String> {
        let fetched = self
            .session
            .fetch(&mut self.leader, 2000)
            .await
            .unwrap()
            .unwrap();

        let acknowledgements: Vec<_> = fetched
            .iter()
            .map(|delivery| (delivery.offset, kind))
            .collect();

        if !fetched.is_empty() {
            self.session
                .acknowledge(&mut self.leader, &acknowledgements)
                .await
                .unwrap()
                .unwrap();
        }

        fetched.into_iter().map(|delivery| delivery.value).collect()
    }
}

/// Lets a new worker accept what one fetch brings.
fn work(cluster: &mut Cluster, leader: u8) -> Vec<String> {
    with_client(cluster, leader, |client| async {
        Worker::new(client, "new").await.work(ACCEPT).await
    })
}

#[test]
fn deposed_leader_delivers_no_jobs_that_its_successor_has_confirmed() {
    // In the last two cases it is also the share coordinator, and in the last one it has to load the window again.
    for (state, keeps_session) in [(&[4][..], true), (&[2, 3], true), (&[2, 3], false)] {
        let mut cluster = cluster();
        place_state(&mut cluster, state);
        produce(&mut cluster, 2, &["a", "b"]);

        let mut late = with_client(&mut cluster, 2, move |client| async move {
            let mut worker = Worker::new(client, "late").await;
            worker.session.max_records = 1;
            assert_eq!(worker.work(ACCEPT).await, ["a"]);

            if keeps_session {
                return worker;
            }

            worker
                .session
                .close(&mut worker.leader)
                .await
                .unwrap()
                .unwrap();

            Worker::new(worker.leader, "later").await
        });

        // It never learns of its successor from the metadata.
        cluster.cut_controllers(2);
        cluster.pause(2);
        cluster.run_for(Duration::from_secs(5));
        assert_eq!(work(&mut cluster, 3), ["b"]);

        cluster.resume(2);

        let fetched =
            cluster.run(async move { late.session.fetch(&mut late.leader, 500).await.unwrap() });
        assert_eq!(fetched.unwrap_or_default(), [], "the state is on {state:?}");
    }
}

/// Lets the group finish three records, of which node 3 has only the first when it becomes the leader.
fn lose_two_records(cluster: &mut Cluster) {
    produce(cluster, 2, &["kept"]);
    cluster.stop(3);
    produce(cluster, 2, &["lost", "lost"]);
    assert_eq!(work(cluster, 2).len(), 3);
    cluster.kill(2);
    cluster.start(&[3]);
}

#[test]
fn group_beyond_the_end_of_a_shortened_log_continues_at_the_first_new_record() {
    // The log stays shorter than it was, or grows beyond that before a worker asks.
    for new in [&["x"][..], &["x", "y", "z"]] {
        let mut cluster = cluster();
        lose_two_records(&mut cluster);
        produce(&mut cluster, 3, new);

        let log = capture(|| assert_eq!(work(&mut cluster, 3), new));
        assert!(
            log.contains("beyond the end of a log") && log.contains("reached=3 first_new=1"),
            "{log}"
        );
        assert_eq!(
            work(&mut cluster, 3),
            [""; 0],
            "the acknowledgements of the new jobs are stored"
        );
    }
}

#[test]
fn lag_counts_the_jobs_that_replace_lost_ones_before_a_worker_has_fetched() {
    let mut cluster = cluster();
    lose_two_records(&mut cluster);

    // The log ends where the group had been.
    produce(&mut cluster, 3, &["x", "y"]);

    let network = Arc::clone(&cluster.network);
    let (described, measured) = with_client(&mut cluster, 1, |mut client| async move {
        let request = DescribeGroupLagRequest {
            group_ids: Some(vec![GROUP.to_owned()]),
            ..Default::default()
        };
        let node = client.find_coordinator(GROUP).await.unwrap().unwrap();
        let mut coordinator = connect(&network, node.try_into().unwrap()).await.unwrap();
        let measured: DescribeGroupLagResponse = coordinator
            .call(ApiKey::DescribeGroupLag, 0, &request)
            .await
            .unwrap();

        (
            coordinator.share_lag(GROUP, TOPIC, 0).await.unwrap(),
            measured.groups[0].topics[0].lag,
        )
    });

    assert_eq!((described, measured), (Ok(2), 2));
}

#[test]
fn late_write_of_a_deposed_leader_hides_no_loss_of_records() {
    let mut cluster = cluster();
    produce(&mut cluster, 2, &["kept"]);
    cluster.stop(3);
    produce(&mut cluster, 2, &["lost", "lost"]);
    assert_eq!(work(&mut cluster, 2).len(), 3);

    produce(&mut cluster, 2, &["held"]);

    let _holder = with_client(&mut cluster, 2, |client| async {
        let mut worker = Worker::new(client, "holder").await;
        assert_eq!(
            worker
                .session
                .fetch(&mut worker.leader, 2000)
                .await
                .unwrap()
                .unwrap()
                .len(),
            1
        );

        worker
    });

    cluster.cut_controllers(2);
    cluster.pause(2);
    cluster.start(&[3]);

    let new = &["v", "w", "x", "y", "z"];
    produce(&mut cluster, 3, new);

    // It stores that the lock has expired, before it learns of its successor.
    cluster.resume(2);
    cluster.run_for(Duration::from_secs(6));
    cluster.kill(2);
    cluster.stop(3);
    cluster.start(&[3]);
    produce(&mut cluster, 3, &["last"]);
    assert_eq!(work(&mut cluster, 3), [&new[..], &["last"]].concat());
}

/// `client` is connected to the group's coordinator.
async fn reset(mut client: Client, offset: i64) {
    while client
        .alter_share_offset(GROUP, TOPIC, offset)
        .await
        .unwrap()
        .is_err()
    {
        sleep(RETRY).await;
    }
}

#[test]
fn deposed_leader_neither_continues_nor_undoes_a_reset() {
    // Its own log ends at 3.
    for (offset, expected) in [(1, &["v", "w", "x", "y", "last"][..]), (4, &["y", "last"])] {
        let mut cluster = cluster();
        place_group(&mut cluster);
        produce(&mut cluster, 2, &["kept"]);
        cluster.stop(3);
        produce(&mut cluster, 2, &["lost", "lost"]);
        cluster.cut_controllers(2);
        cluster.run_for(Duration::from_secs(5));
        cluster.start(&[3]);
        produce(&mut cluster, 3, &["v", "w", "x", "y"]);
        with_client(&mut cluster, 1, move |client| reset(client, offset));

        let fetched = with_client(&mut cluster, 2, |client| async {
            let mut late = Worker::new(client, "late").await;
            late.session.fetch(&mut late.leader, 2000).await.unwrap()
        });
        assert_eq!(fetched.unwrap_or_default(), []);

        cluster.kill(2);
        cluster.stop(3);
        cluster.start(&[3]);
        produce(&mut cluster, 3, &["last"]);
        assert_eq!(work(&mut cluster, 3), expected);
    }
}

#[test]
fn reset_holds_although_the_share_coordinator_hears_late_of_a_new_leader() {
    let mut cluster = cluster();
    place_group(&mut cluster);
    produce(&mut cluster, 2, &["early"]);
    cluster.cut_controllers(4);
    with_client(&mut cluster, 1, |mut client| async move {
        place(&mut client, TOPIC, &[3, 2]).await
    });
    produce(&mut cluster, 3, &["passed", "passed"]);

    let network = Arc::clone(&cluster.network);
    cluster.spawn(async move { reset(connect(&network, 1).await.unwrap(), 3).await });
    cluster.run_for(Duration::from_millis(1500));
    cluster.restore_controllers(4);
    cluster.run_for(Duration::from_secs(30));
    produce(&mut cluster, 3, &["next"]);
    assert_eq!(work(&mut cluster, 3), ["next"]);
}

#[test]
fn lag_is_not_described_while_the_high_watermark_of_a_new_leader_is_behind() {
    let mut cluster = cluster_with(&[("min.insync.replicas", "2")]);
    place_group(&mut cluster);

    // The follower would hear of the high watermark only with the response to its next fetch.
    produce(&mut cluster, 2, &["waiting"]);
    cluster.kill(2);
    cluster.run_for(Duration::from_secs(5));

    let lag = with_client(&mut cluster, 1, |mut client| async move {
        client.share_lag(GROUP, TOPIC, 0).await
    });
    assert_eq!(lag.unwrap(), Err(ErrorCode::OffsetNotAvailable.code()));
}

#[test]
fn shortened_log_is_noticed_although_the_coordinator_fails_during_the_check() {
    const ROUND_TRIP: Duration = Duration::from_millis(100);

    // The coordinator dies one request later each time, until the check has ended before that.
    for requests in 1.. {
        let mut cluster = cluster();
        lose_two_records(&mut cluster);
        produce(&mut cluster, 3, &["x", "y", "z"]);
        cluster.set_round_trip(ROUND_TRIP);

        let mut early = with_client(&mut cluster, 3, |client| Worker::new(client, "early"));
        let log = capture(|| {
            cluster.spawn(async move {
                early
                    .session
                    .fetch(&mut early.leader, 2000)
                    .await
                    .unwrap()
                    .unwrap();

                // The leader keeps the window for as long as the session lasts.
                sleep(Duration::from_secs(20)).await;
            });

            cluster.run_for(ROUND_TRIP * requests);
            cluster.kill(4);
            cluster.run_for(Duration::from_secs(21));
        });

        cluster.start(&[4]);
        assert_eq!(
            work(&mut cluster, 3),
            ["x", "y", "z"],
            "after {requests} requests:\n{log}"
        );

        if !log.contains("cannot read the state of a share partition") {
            assert!(
                requests > 2,
                "the check has too few steps to fail in between"
            );
            break;
        }
    }
}

#[test]
fn loss_of_records_is_handled_without_a_controller() {
    let mut cluster = cluster();
    lose_two_records(&mut cluster);
    produce(&mut cluster, 3, &["x", "y", "z"]);

    cluster.kill(1);
    assert_eq!(work(&mut cluster, 3), ["x", "y", "z"]);
}

#[test]
fn offset_is_reset_without_a_controller() {
    let mut cluster = cluster();
    with_client(&mut cluster, 1, |mut client| async move {
        place(&mut client, OFFSETS, &[4]).await
    });
    produce(&mut cluster, 2, &["passed", "next"]);

    cluster.kill(1);
    with_client(&mut cluster, 4, |client| reset(client, 1));
    assert_eq!(work(&mut cluster, 2), ["next"]);
}

#[test]
fn reset_holds_although_both_coordinators_hear_late_of_a_new_leader() {
    let mut cluster = cluster();
    with_client(&mut cluster, 1, |mut client| async move {
        place(&mut client, OFFSETS, &[4]).await
    });
    produce(&mut cluster, 2, &["early"]);

    cluster.cut_controllers(4);
    with_client(&mut cluster, 1, |mut client| async move {
        place(&mut client, TOPIC, &[3, 2]).await
    });
    produce(&mut cluster, 3, &["passed", "passed"]);

    let network = Arc::clone(&cluster.network);
    cluster.spawn(async move { reset(connect(&network, 4).await.unwrap(), 3).await });
    cluster.run_for(Duration::from_millis(1500));
    cluster.restore_controllers(4);
    cluster.run_for(Duration::from_secs(30));

    produce(&mut cluster, 3, &["next"]);
    assert_eq!(work(&mut cluster, 3), ["next"]);
}

/// Gives another group a state at offset 3, of which its coordinator knows nothing, as if it had lost its records.
fn store_forgotten_state(cluster: &mut Cluster, group_id: &'static str) {
    with_client(cluster, 4, move |mut coordinator| async move {
        let partitions = vec![initialize_share_group_state_request::PartitionData {
            start_offset: 3,
            ..Default::default()
        }];
        let topics = vec![InitializeStateData {
            topic_id: topic_id(&mut coordinator).await,
            partitions,
        }];
        let request = InitializeShareGroupStateRequest {
            group_id: group_id.to_owned(),
            topics,
        };

        let response: InitializeShareGroupStateResponse = coordinator
            .call(ApiKey::InitializeShareGroupState, 0, &request)
            .await
            .unwrap();
        assert_eq!(response.results[0].partitions[0].error_code, 0);
    });
}

#[test]
fn forgotten_group_gets_its_topic_without_a_leader_and_still_skips_no_job() {
    const FORGOTTEN: &str = "forgotten";

    let mut cluster = cluster();
    place_group(&mut cluster);
    produce(&mut cluster, 2, &["kept"]);
    cluster.stop(3);
    produce(&mut cluster, 2, &["lost", "lost"]);
    store_forgotten_state(&mut cluster, FORGOTTEN);
    cluster.stop(2);

    with_client(&mut cluster, 1, |mut coordinator| async move {
        let joined = coordinator.share_heartbeat(FORGOTTEN, ("member", 0), TOPIC);
        let assignment = joined.await.unwrap().unwrap().assignment.unwrap();
        assert_eq!(assignment.topic_partitions[0].partitions, [0]);
    });

    cluster.start(&[3]);
    produce(&mut cluster, 3, &["x", "y", "z"]);

    let delivered = with_client(&mut cluster, 3, |mut leader| async move {
        let session = ShareSession::new(FORGOTTEN, "member", topic_id(&mut leader).await, 0);
        Worker { leader, session }.work(ACCEPT).await
    });
    assert_eq!(delivered, ["x", "y", "z"]);
}

#[test]
fn reset_after_an_interrupted_deletion_takes_effect() {
    const OFFSETS: &str = "__consumer_offsets";

    let mut cluster = cluster();
    produce(&mut cluster, 2, &["a"]);

    let network = Arc::clone(&cluster.network);
    with_client(&mut cluster, 1, |mut coordinator| async move {
        place(&mut coordinator, OFFSETS, &[1, 3]).await;

        let mut worker = Worker::new(connect(&network, 2).await.unwrap(), "one").await;
        let mut successor = connect(&network, 3).await.unwrap();
        assert_eq!(worker.work(ACCEPT).await, ["a"]);

        // The state is gone when the coordinator moves, but the leader's lease has not ended yet.
        let request = DeleteGroupsRequest {
            groups_names: vec![GROUP.to_owned()],
        };
        let deleting = coordinator.call(ApiKey::DeleteGroups, 2, &request);
        let moving = async {
            sleep(RETRY).await;
            place(&mut successor, OFFSETS, &[3, 1]).await;
        };
        let (deleted, ()) = tokio::join!(deleting, moving);
        let deleted: DeleteGroupsResponse = deleted.unwrap();
        assert_ne!(deleted.results[0].error_code, 0);

        while successor
            .alter_share_offset(GROUP, TOPIC, 0)
            .await
            .unwrap()
            .is_err()
        {
            sleep(RETRY).await;
        }

        assert_eq!(worker.work(ACCEPT).await, ["a"]);
    });
}

#[test]
fn raised_epoch_of_a_leader_is_not_taken_for_a_loss_of_records() {
    let mut cluster = cluster();
    produce(&mut cluster, 2, &["a"]);

    let mut worker = with_client(&mut cluster, 2, |client| async {
        let mut worker = Worker::new(client, "one").await;
        assert_eq!(worker.work(ACCEPT).await, ["a"]);
        place(&mut worker.leader, TOPIC, &[2, 1]).await;
        worker
    });

    produce(&mut cluster, 2, &["b"]);
    assert_eq!(cluster.run(async move { worker.work(ACCEPT).await }), ["b"]);

    cluster.stop(2);
    produce(&mut cluster, 1, &["c"]);
    assert_eq!(work(&mut cluster, 1), ["c"]);
}

#[test]
fn job_becomes_no_dead_letter_because_the_state_cannot_be_written() {
    let mut cluster = cluster();
    produce(&mut cluster, 2, &["accepted", "undelivered"]);

    let mut worker = with_client(&mut cluster, 2, |client| async {
        let mut worker = Worker::new(client, "one").await;
        assert_eq!(worker.work(RELEASE).await.len(), 2);

        worker.session.max_records = 1;
        worker.session.acquire_mode = 1;

        assert_eq!(
            worker
                .session
                .fetch(&mut worker.leader, 500)
                .await
                .unwrap()
                .unwrap()[0]
                .count,
            2
        );

        worker
    });

    cluster.kill(4);

    let mut worker = cluster.run(async move {
        // This acquires the second job for its last delivery, and then waits for longer than its lock.
        let request = worker.session.fetch_request(500, &[(0, ACCEPT)]);
        let response: ShareFetchResponse = worker
            .leader
            .call(ApiKey::ShareFetch, 2, &request)
            .await
            .unwrap();
        assert_ne!(
            response.responses[0].partitions[0].acknowledge_error_code,
            0
        );
        assert_eq!(deliveries(&response), []);

        worker
    });

    cluster.run_for(Duration::from_secs(16));
    cluster.start(&[4]);
    cluster.run_for(Duration::from_secs(6));
    assert_eq!(
        cluster.run(async move { worker.work(ACCEPT).await }),
        ["undelivered"]
    );

    with_client(&mut cluster, 1, |mut client| async move {
        assert_eq!(client.share_lag(GROUP, TOPIC, 0).await.unwrap(), Ok(0));
        assert_eq!(
            client.records(DEAD_LETTERS, 0).await.unwrap(),
            Ok(Vec::new())
        );
    });
}
