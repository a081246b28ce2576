//! How a follower reacts to the responses of its leader.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dohle_config::{ServerConfig, TopicConfig};
use dohle_log::{OpenFiles, OpenOptions, PartitionLog};
use dohle_model::{BrokerEpoch, BrokerId, Offset, PartitionIndex, TopicId, TopicPartition, Uuid};
use dohle_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use dohle_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use dohle_protocol::messages::{
    AlterPartitionRequest, AlterPartitionResponse, FetchLogStateRequest, FetchLogStateResponse,
    FetchRepairRequest, FetchRepairResponse, FetchRequest, FetchResponse, ListOffsetsRequest,
    ListOffsetsResponse,
};
use dohle_seams::workers::DataRuntime;
use dohle_seams::{Environment, Offload};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};

use super::leadership::{copied, follow};
use super::{Fixture, end, fixture, open, unsynced};
use crate::partition::Partition;
use crate::partition::locked_log::LockedLog;
use crate::partition::opening::OpenedLog;
use crate::peers::{PeerError, Peers};
use crate::replicating::replica_fetcher::{FetcherSettings, ReplicaFetchers};
use crate::replicating::throttle::{Throttle, ThrottleSide};
use crate::traffic::TopicTraffic;

pub(super) const LEADER: BrokerId = BrokerId(2);
/// What the leader answers if it is asked for the end of its log.
const LEADER_END: i64 = 100;

/// A fetch that the test answers.
pub(super) type Asked = (FetchRequest, oneshot::Sender<FetchResponse>);

/// Passes fetches to the test.
#[derive(Debug)]
struct Leader(mpsc::UnboundedSender<Asked>);

impl Peers for Leader {
    fn fetch(
        &self,
        _leader: BrokerId,
        _lane: usize,
        request: FetchRequest,
        _deadline: Instant,
    ) -> BoxFuture<'_, Result<FetchResponse, PeerError>> {
        let (sender, answer) = oneshot::channel();
        self.0.send((request, sender)).unwrap();
        Box::pin(async { answer.await.map_err(|error| PeerError(error.to_string())) })
    }

    fn list_offsets(
        &self,
        _leader: BrokerId,
        _lane: usize,
        request: ListOffsetsRequest,
        _deadline: Instant,
    ) -> BoxFuture<'_, Result<ListOffsetsResponse, PeerError>> {
        let topic = &request.topics[0];
        if topic.partitions[0].timestamp != -1 {
            return Box::pin(async {
                Err(PeerError(
                    "this leader only tells the end of its log".to_owned(),
                ))
            });
        }

        let partitions = vec![ListOffsetsPartitionResponse {
            offset: LEADER_END,
            ..Default::default()
        }];
        let topics = vec![ListOffsetsTopicResponse {
            name: topic.name.clone(),
            partitions,
        }];

        Box::pin(async {
            Ok(ListOffsetsResponse {
                topics,
                ..Default::default()
            })
        })
    }

    fn fetch_log_state(
        &self,
        _: BrokerId,
        _: usize,
        _: FetchLogStateRequest,
        _: Instant,
    ) -> BoxFuture<'_, Result<FetchLogStateResponse, PeerError>> {
        unreachable!("no log has remote records")
    }

    fn fetch_repair(
        &self,
        _: BrokerId,
        _: FetchRepairRequest,
        _: Instant,
    ) -> BoxFuture<'_, Result<FetchRepairResponse, PeerError>> {
        Box::pin(async { Err(PeerError("an earlier release".to_owned())) })
    }

    fn time_ms(&self, _: BrokerId, _: Instant) -> BoxFuture<'_, Result<i64, PeerError>> {
        Box::pin(async { Err(PeerError("an earlier release".to_owned())) })
    }

    fn alter_partition(
        &self,
        _request: AlterPartitionRequest,
    ) -> BoxFuture<'_, Result<AlterPartitionResponse, PeerError>> {
        unreachable!("a follower proposes nothing")
    }
}

/// The fetchers of broker 1, and the requests that they send.
pub(super) fn fetchers(fixture: &Fixture) -> (ReplicaFetchers, mpsc::UnboundedReceiver<Asked>) {
    let (sender, requests) = mpsc::unbounded_channel();

    let settings = FetcherSettings {
        lanes: 1,
        wait_max: Duration::from_millis(500),
        min_bytes: 1,
        partition_max_bytes: 1 << 20,
        response_max_bytes: 10 << 20,
        backoff: Duration::from_secs(1),
        request_timeout: Duration::from_secs(30),
    };

    let environment = Arc::new(fixture.environment.clone());
    let throttle = Arc::new(Throttle::new(
        ThrottleSide::Follower,
        BrokerId(1),
        Duration::from_secs(10),
    ));

    let peers = Arc::new(Leader(sender));
    (
        ReplicaFetchers::new(
            BrokerId(1),
            BrokerEpoch(1),
            settings,
            environment,
            peers,
            throttle,
        ),
        requests,
    )
}

/// A response for the partition, with these records.
pub(super) fn response(partition: &Partition, records: Option<Bytes>) -> FetchResponse {
    let partitions = vec![PartitionData {
        records,
        ..PartitionData::default()
    }];
    let topic_id = partition.topic_id().0;
    let responses = vec![FetchableTopicResponse {
        topic_id,
        partitions,
        ..Default::default()
    }];

    FetchResponse {
        responses,
        ..Default::default()
    }
}

pub(super) fn config() -> TopicConfig {
    let server = ServerConfig::zero_config(None).unwrap();
    TopicConfig::resolve(&server.topic_defaults, &Default::default())
}

pub(super) async fn next(requests: &mut mpsc::UnboundedReceiver<Asked>) -> Asked {
    timeout(Duration::from_secs(10), requests.recv())
        .await
        .expect("the partition is fetched")
        .unwrap()
}

#[tokio::test(start_paused = true)]
async fn partition_is_fetched_on_if_its_leader_gets_a_new_epoch_during_a_fetch() {
    let fixture = fixture(config());
    let (fetchers, mut requests) = fetchers(&fixture);
    let partition = &fixture.partition;
    follow(partition, 1);
    fetchers.assign(partition, Some(LEADER));

    let (request, answer) = next(&mut requests).await;
    assert_eq!(request.topics[0].partitions[0].current_leader_epoch, 1);

    follow(partition, 2);
    fetchers.assign(partition, Some(LEADER));
    answer.send(response(partition, None)).unwrap();

    let (request, _) = next(&mut requests).await;
    assert_eq!(request.topics[0].partitions[0].current_leader_epoch, 2);
}

#[tokio::test(start_paused = true)]
async fn records_are_reported_to_the_leader_once_they_are_on_disk() {
    let fixture = fixture(TopicConfig {
        flush_messages: 1,
        ..config()
    });
    let (fetchers, mut requests) = fetchers(&fixture);
    let partition = &fixture.partition;
    follow(partition, 1);
    fetchers.assign(partition, Some(LEADER));

    for offset in 0..20 {
        let (request, answer) = next(&mut requests).await;
        assert_eq!(request.topics[0].partitions[0].fetch_offset, offset);
        assert_eq!(partition.recovery_point(), Offset(offset));

        answer
            .send(response(partition, Some(copied(offset, 1, "a"))))
            .unwrap();
    }
}

/// Apache Kafka sends its log start offset with the divergence, and then leaves the idle partition out of its
/// responses.
#[tokio::test(start_paused = true)]
async fn log_that_is_truncated_to_the_leaders_start_restarts_before_the_next_fetch() {
    for (leader_start, expected_start) in [(1, 0), (2, 2)] {
        let fixture = fixture(config());
        let (fetchers, mut requests) = fetchers(&fixture);
        let partition = &fixture.partition;
        follow(partition, 1);
        fetchers.assign(partition, Some(LEADER));

        for offset in 0..3 {
            next(&mut requests)
                .await
                .1
                .send(response(partition, Some(copied(offset, 1, "a"))))
                .unwrap();
        }

        let (_, answer) = next(&mut requests).await;
        follow(partition, 2);
        fetchers.assign(partition, Some(LEADER));
        answer.send(response(partition, None)).unwrap();

        let mut diverging = response(partition, None);
        let data = &mut diverging.responses[0].partitions[0];
        data.diverging_epoch.epoch = 1;
        data.diverging_epoch.end_offset = 2;
        data.log_start_offset = leader_start;
        next(&mut requests).await.1.send(diverging).unwrap();

        let (request, _) = next(&mut requests).await;
        let asked = &request.topics[0].partitions[0];
        assert_eq!(
            (asked.fetch_offset, partition.reader().log_start_offset().0),
            (2, expected_start)
        );
    }
}

type Job = Box<dyn FnOnce() + Send>;

/// Blocking work on a disk that finishes nothing until it is told to.
#[derive(Clone, Default)]
struct Stuck(Arc<Mutex<Vec<Job>>>);

impl fmt::Debug for Stuck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Stuck").field(&self.0.lock().len()).finish()
    }
}

impl Offload for Stuck {
    fn spawn(&self, work: Job) {
        self.0.lock().push(work);
    }

    fn pool(&self, _name: &'static str, _threads_max: usize) -> Arc<dyn Offload> {
        Arc::new(self.clone())
    }

    fn pause(&self, _time: Duration) {}
}

/// Another partition in the same log directory.
fn other_partition(fixture: &Fixture) -> Arc<Partition> {
    let Environment { disk, clock, .. } = &fixture.environment;
    let topic_partition = TopicPartition {
        topic: "other".into(),
        partition: PartitionIndex(0),
    };

    let topic_id = TopicId(Uuid([8; 16]));
    let log = PartitionLog::open(OpenOptions {
        disk: Arc::clone(disk),
        open_files: OpenFiles::of(&**disk),
        directory: fixture
            .directory
            .log_directory()
            .partition_path(&topic_partition),
        topic_partition: topic_partition.clone(),
        topic_id,
        config: Arc::new(unsynced()),
        recovery_point: Offset(0),
        log_start_offset: Offset(0),
        cleaned_end: Offset(0),
        clean_shutdown: false,
        producer_id_expiration_ms: 86_400_000,
        has_current_segments: false,
        has_other_replicas: false,
        leader_epoch: None,
        producer_budget: None,
        now_ms: clock.now_ms(),
    });

    let traffic = Arc::new(TopicTraffic::new(topic_id));
    let opened = OpenedLog {
        topic_partition,
        config: Arc::new(unsynced()),
        log: log.unwrap(),
        high_watermark: Offset(0),
        directory: &fixture.directory,
    };

    Partition::new(opened, traffic, Arc::clone(&fixture.shared))
}

#[tokio::test(start_paused = true)]
async fn other_partitions_do_not_wait_for_a_slow_flush() {
    let Fixture {
        disk, environment, ..
    } = fixture(unsynced());
    let stuck = Arc::new(Stuck::default());
    let environment = Environment {
        offload: Arc::clone(&stuck) as _,
        ..environment
    };
    let slow = open(
        disk,
        environment,
        TopicConfig {
            flush_messages: 1,
            ..config()
        },
    );

    let other = other_partition(&slow);
    let (fetchers, mut requests) = fetchers(&slow);
    for partition in [&slow.partition, &other] {
        follow(partition, 1);
        fetchers.assign(partition, Some(LEADER));
    }

    let (request, answer) = next(&mut requests).await;
    assert_eq!(request.topics.len(), 2);

    answer
        .send(response(&slow.partition, Some(copied(0, 1, "a"))))
        .unwrap();

    for offset in 0..20 {
        let (request, answer) = next(&mut requests).await;
        assert_eq!(request.topics.len(), 1);
        assert_eq!(
            (
                request.topics[0].topic_id,
                request.topics[0].partitions[0].fetch_offset
            ),
            (other.topic_id().0, offset)
        );

        answer
            .send(response(&other, Some(copied(offset, 1, "a"))))
            .unwrap();

        // They share a flush if they ask for more.
        slow.partition.flush_in_background();
    }

    assert_eq!(
        (end(&slow.partition), stuck.0.lock().len()),
        (Offset(1), 1),
        "one flush is queued"
    );

    let (_, answer) = next(&mut requests).await;
    let flushes = std::mem::take(&mut *stuck.0.lock());
    for flush in flushes {
        flush();
    }
    answer.send(FetchResponse::default()).unwrap();

    let (request, _answer) = next(&mut requests).await;
    let asked: Vec<_> = request.topics.iter().map(|topic| topic.topic_id).collect();
    assert!(
        asked.contains(&slow.partition.topic_id().0),
        "it is fetched on"
    );
}

#[tokio::test(start_paused = true)]
async fn lane_asks_again_soon_after_a_flush_has_begun_and_less_often_while_it_lasts() {
    let Fixture {
        disk, environment, ..
    } = fixture(config());
    let environment = Environment {
        offload: Arc::new(Stuck::default()),
        ..environment
    };
    let slow = open(
        disk,
        environment,
        TopicConfig {
            flush_messages: 1,
            ..config()
        },
    );

    let (fetchers, mut requests) = fetchers(&slow);
    for partition in [&slow.partition, &other_partition(&slow)] {
        follow(partition, 1);
        fetchers.assign(partition, Some(LEADER));
    }

    next(&mut requests)
        .await
        .1
        .send(response(&slow.partition, Some(copied(0, 1, "a"))))
        .unwrap();

    let began = Instant::now();

    loop {
        let (request, answer) = next(&mut requests).await;
        let wait = Duration::from_millis(request.max_wait_ms.try_into().unwrap());
        assert!(
            wait <= began.elapsed() / 4,
            "{wait:?} after {:?}",
            began.elapsed()
        );

        if began.elapsed() > Duration::from_millis(100) {
            assert_eq!(wait, Duration::from_millis(20));
            break;
        }

        tokio::time::sleep(wait).await;
        answer.send(FetchResponse::default()).unwrap();
    }
}

fn fetch_offsets(request: &FetchRequest) -> Vec<(Uuid, i64)> {
    request
        .topics
        .iter()
        .map(|topic| (topic.topic_id, topic.partitions[0].fetch_offset))
        .collect()
}

/// With real threads. The lock of a log stands for a disk that does not answer.
#[tokio::test]
async fn other_partitions_are_fetched_while_an_append_blocks_the_worker_of_their_lane() {
    let runtime = DataRuntime::start("test", 1).unwrap();
    let workers = Arc::clone(runtime.workers());
    let Fixture {
        disk, environment, ..
    } = fixture(config());

    let live = Environment::live(runtime.handle().clone(), Handle::current());
    let blocked = open(
        disk,
        Environment {
            disk: environment.disk,
            workers: Arc::clone(&workers),
            ..live
        },
        config(),
    );

    let other = other_partition(&blocked);

    while workers.try_disk(|| ()).is_none() {
        tokio::task::yield_now().await;
    }

    follow(&blocked.partition, 1);
    follow(&other, 1);

    let (fetchers, mut requests) = fetchers(&blocked);
    fetchers.assign(&blocked.partition, Some(LEADER));

    let (_, answer) = next(&mut requests).await;
    let (release, released) = std::sync::mpsc::channel::<()>();
    let (locked, is_locked) = oneshot::channel();
    let partition = Arc::clone(&blocked.partition);
    blocked.environment.offload.spawn(Box::new(move || {
        let _log = LockedLog::for_test(&partition);
        locked.send(()).unwrap();
        released.recv().unwrap_err();
    }));

    is_locked.await.unwrap();
    answer
        .send(response(&blocked.partition, Some(copied(0, 1, "a"))))
        .unwrap();
    workers.blocked().await;
    fetchers.assign(&other, Some(LEADER));
    fetchers.replace_appending_tasks();

    let mut offset = 0;
    while offset < 3 {
        let (request, answer) = next(&mut requests).await;
        assert!(
            fetch_offsets(&request)
                .iter()
                .all(|asked| *asked == (other.topic_id().0, offset)),
            "{request:?}"
        );

        answer
            .send(response(&other, Some(copied(offset, 1, "a"))))
            .unwrap();
        offset += 1;
    }

    drop(release);

    loop {
        let (request, answer) = next(&mut requests).await;
        if fetch_offsets(&request).contains(&(blocked.partition.topic_id().0, 1)) {
            break;
        }
        answer.send(FetchResponse::default()).unwrap();
    }

    drop(fetchers);
    runtime.shutdown(Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn partition_is_not_fetched_while_a_pool_appends_to_it() {
    let Fixture {
        disk, environment, ..
    } = fixture(unsynced());
    let stuck = Arc::new(Stuck::default());
    let slow = open(
        disk,
        Environment {
            offload: Arc::clone(&stuck) as _,
            ..environment
        },
        unsynced(),
    );

    let other = other_partition(&slow);
    let (fetchers, mut requests) = fetchers(&slow);
    for partition in [&slow.partition, &other] {
        follow(partition, 1);
        fetchers.assign(partition, Some(LEADER));
    }

    slow.environment.workers.avoid_disks(true);

    let (_, answer) = next(&mut requests).await;
    answer
        .send(response(&slow.partition, Some(copied(0, 1, "a"))))
        .unwrap();

    let (request, answer) = next(&mut requests).await;
    assert_eq!(fetch_offsets(&request), [(other.topic_id().0, 0)]);
    assert_eq!(end(&slow.partition), Offset(0), "the lane has not written");

    let appends = std::mem::take(&mut *stuck.0.lock());
    for append in appends {
        append();
    }
    answer.send(FetchResponse::default()).unwrap();

    let (request, _answer) = next(&mut requests).await;
    assert!(
        fetch_offsets(&request).contains(&(slow.partition.topic_id().0, 1)),
        "{request:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn batch_after_a_gap_is_taken_only_if_its_offset_can_be_right() {
    // The batches that the leader's file has, one by one or in one response, and the end of the follower's log.
    let cases: [(&[i64], i64); 5] = [
        (&[0, 1, 65_538, 3], 2),
        (&[0, 1, 6, 3], 2),
        (&[0, 1, 65_538], 2),
        (&[0, 1, 6, 7], 8),
        (&[0, 1, 6], 7),
    ];

    for (offsets, expected_end) in cases {
        let fixture = fixture(config());
        let (fetchers, mut requests) = fetchers(&fixture);
        let partition = &fixture.partition;
        follow(partition, 1);
        fetchers.assign(partition, Some(LEADER));

        for _ in 0..5 {
            let (request, answer) = next(&mut requests).await;
            let fetch_offset = request.topics[0].partitions[0].fetch_offset;
            let batches = offsets.iter().skip_while(|offset| **offset < fetch_offset);
            let records: Vec<u8> = batches.flat_map(|offset| copied(*offset, 1, "v")).collect();
            answer
                .send(response(partition, Some(records.into())))
                .unwrap();
        }

        drop(next(&mut requests).await);
        assert_eq!(end(partition), Offset(expected_end), "{offsets:?}");

        let failure = fetchers
            .failure(partition, LEADER)
            .map(|(_, reason)| reason);
        assert_eq!(
            failure.is_some_and(|it| it.contains("at offset 2 has a damaged offset")),
            expected_end == 2
        );
    }
}

#[tokio::test(start_paused = true)]
async fn batch_of_an_unknown_leader_epoch_is_fetched_again_only_after_a_delay() {
    let fixture = fixture(config());
    let (fetchers, mut requests) = fetchers(&fixture);
    let partition = &fixture.partition;
    let started = Instant::now();
    follow(partition, 1);
    fetchers.assign(partition, Some(LEADER));

    for _ in 0..10 {
        next(&mut requests)
            .await
            .1
            .send(response(partition, Some(copied(0, 257, "v"))))
            .unwrap();
    }

    assert!(started.elapsed() > Duration::from_secs(2) && end(partition) == Offset(0));
    assert!(
        fetchers
            .failure(partition, LEADER)
            .unwrap()
            .1
            .contains("damaged leader epoch 257")
    );
}
