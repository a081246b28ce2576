//! A member of a group whose coordinator and brokers are slow, refuse requests, or throttle it.

use dohle_protocol::messages::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use dohle_protocol::messages::join_group_response::JoinGroupResponseMember;
use dohle_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use dohle_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use dohle_protocol::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, FetchResponse,
    HeartbeatResponse, JoinGroupRequest, JoinGroupResponse, ListOffsetsResponse,
    OffsetCommitRequest, OffsetCommitResponse, OffsetFetchResponse, SyncGroupRequest,
    SyncGroupResponse,
};
use dohle_protocol::records::embedded::{ConsumerProtocolAssignment, ConsumerProtocolSubscription};
use dohle_protocol::{ApiKey, ErrorCode, Message, Reader, Request, Writer};

use super::*;
use crate::scripted_broker::{Exchange, PATIENCE, ScriptedBroker, pass, topic_id};

const CLASSIC: &str = "heartbeat.interval.ms=10\nsession.timeout.ms=600000";
const CONSUMER: &str = "group.protocol=consumer";
/// The properties of each protocol, and its heartbeat.
const PROTOCOLS: [(&str, ApiKey); 2] = [
    (CLASSIC, ApiKey::Heartbeat),
    (CONSUMER, ApiKey::ConsumerGroupHeartbeat),
];
const OWN_ID: &str = "own";

struct Discard;

impl Sink for Discard {
    async fn take(&mut self, records: &[ConsumerRecord]) -> usize {
        records.len()
    }

    fn is_done(&self) -> bool {
        false
    }
}

/// The coordinator of a group without offsets. The consumer reads `orders`, and in a classic group it leads a member
/// that reads `payments`.
struct Coordinator {
    broker: ScriptedBroker,
    /// The error with which each API answers.
    errors: BTreeMap<ApiKey, ErrorCode>,
    epoch: i32,
    /// The partitions of the consumer with `group.protocol=consumer`.
    target: Vec<i32>,
    /// The API of each request so far.
    log: Vec<ApiKey>,
}

impl Coordinator {
    async fn with_consumer(lines: &str) -> (Self, Consumer) {
        let broker = ScriptedBroker::start().await;
        let properties = broker.properties(&format!(
            "auto.commit.interval.ms=600000\nretry.backoff.ms=5\n{lines}"
        ));
        let orders = Subscription::Topic("orders".to_owned());
        let consumer =
            Consumer::new(&properties, "test", orders, Some("billing"), None, |_| {}).unwrap();

        (
            Self {
                broker,
                errors: BTreeMap::new(),
                epoch: 1,
                target: vec![0],
                log: Vec::new(),
            },
            consumer,
        )
    }

    /// Answers all other requests until one of this API arrives.
    async fn next(&mut self, key: ApiKey) -> Exchange {
        let serving = async {
            loop {
                let exchange = self.broker.receive().await;
                self.log.push(exchange.key);

                if exchange.key == key {
                    return exchange;
                }

                self.answer(exchange);
            }
        };

        timeout(PATIENCE, serving)
            .await
            .unwrap_or_else(|_| panic!("no {key:?} arrives"))
    }

    /// Answers requests up to the next one of this type, and returns that.
    async fn serve<Q: Request>(&mut self) -> Q {
        let exchange = self.next(Q::KEY).await;
        let request = exchange.request();
        self.answer(exchange);
        request
    }

    /// Answers requests until `count` requests of an API have arrived.
    async fn serve_times(&mut self, count: usize, key: ApiKey) {
        for _ in 0..count {
            let exchange = self.next(key).await;
            self.answer(exchange);
        }
    }

    /// Answers requests until the consumer has a position that it has not committed.
    async fn serve_until_reading(&mut self, heartbeat: ApiKey) {
        self.serve_times(1, ApiKey::Fetch).await;
        self.serve_times(2, heartbeat).await;
    }

    /// The number of partitions that the leader gives to the other member in the next rebalance.
    async fn share_of_other(&mut self) -> usize {
        let assignments = self.serve::<SyncGroupRequest>().await.assignments;
        let bytes = assignments
            .into_iter()
            .find(|it| it.member_id != OWN_ID)
            .unwrap()
            .assignment;
        let mut reader = Reader::new(&bytes);
        let version = reader.int16().unwrap();
        let topics = ConsumerProtocolAssignment::decode(&mut reader, version)
            .unwrap()
            .assigned_partitions;
        topics.iter().map(|topic| topic.partitions.len()).sum()
    }

    fn count(&self, key: ApiKey) -> usize {
        self.log.iter().filter(|other| **other == key).count()
    }

    fn answer(&self, exchange: Exchange) {
        let error_code = self
            .errors
            .get(&exchange.key)
            .map_or(0, |error| error.code());

        match exchange.key {
            // It waits for records, of which there are none.
            ApiKey::Fetch => {}
            ApiKey::JoinGroup => {
                let response = self.join(exchange.request());
                exchange.answer(&response);
            }
            ApiKey::SyncGroup => {
                let assignments = exchange.request::<SyncGroupRequest>().assignments;
                let assignment = assignments
                    .into_iter()
                    .find(|it| it.member_id == OWN_ID)
                    .unwrap()
                    .assignment;
                exchange.answer(&SyncGroupResponse {
                    assignment,
                    ..Default::default()
                });
            }
            ApiKey::Heartbeat => exchange.answer(&HeartbeatResponse {
                error_code,
                ..Default::default()
            }),
            ApiKey::ConsumerGroupHeartbeat => {
                let topic = TopicPartitions {
                    topic_id: topic_id("orders"),
                    partitions: self.target.clone(),
                };
                exchange.answer(&ConsumerGroupHeartbeatResponse {
                    error_code,
                    member_epoch: self.epoch,
                    heartbeat_interval_ms: 10,
                    assignment: Some(Assignment {
                        topic_partitions: vec![topic],
                    }),
                    ..Default::default()
                });
            }
            ApiKey::OffsetFetch => exchange.answer(&OffsetFetchResponse {
                error_code,
                ..Default::default()
            }),
            ApiKey::OffsetCommit => {
                let is_stale = exchange
                    .request::<OffsetCommitRequest>()
                    .generation_id_or_member_epoch
                    != self.epoch;
                let error_code = if is_stale {
                    ErrorCode::StaleMemberEpoch.code()
                } else {
                    error_code
                };
                let partitions = vec![OffsetCommitResponsePartition {
                    partition_index: 0,
                    error_code,
                }];

                let topics = vec![OffsetCommitResponseTopic {
                    partitions,
                    ..Default::default()
                }];
                exchange.answer(&OffsetCommitResponse {
                    topics,
                    ..Default::default()
                });
            }
            ApiKey::ListOffsets => {
                let partitions = vec![ListOffsetsPartitionResponse {
                    offset: 7,
                    ..Default::default()
                }];
                let topics = vec![ListOffsetsTopicResponse {
                    name: "orders".to_owned(),
                    partitions,
                }];
                exchange.answer(&ListOffsetsResponse {
                    topics,
                    ..Default::default()
                });
            }
            _ => self.broker.answer(exchange),
        }
    }

    fn join(&self, mut request: JoinGroupRequest) -> JoinGroupResponse {
        let protocol = request.protocols.remove(0);
        let mut other = Writer::new();
        other.int16(0);
        ConsumerProtocolSubscription {
            topics: vec!["payments".to_owned()],
            ..Default::default()
        }
        .encode(&mut other, 0);

        let members =
            [(OWN_ID, protocol.metadata), ("other", other.into_bytes())].map(|(id, metadata)| {
                JoinGroupResponseMember {
                    member_id: id.to_owned(),
                    group_instance_id: None,
                    metadata,
                }
            });

        JoinGroupResponse {
            generation_id: self.epoch,
            protocol_name: Some(protocol.name),
            leader: OWN_ID.to_owned(),
            member_id: OWN_ID.to_owned(),
            members: members.into(),
            ..Default::default()
        }
    }
}

/// Lets the consumer read until the script has ended.
async fn while_reading(consumer: &mut Consumer, script: impl Future<Output = ()>) {
    let sink = &mut Discard;
    tokio::select! {
        ended = consumer.read(sink, None) => panic!("reading has ended: {ended:?}"),
        () = script => {}
    }
}

/// The error with which reading ends.
async fn error_of(mut coordinator: Coordinator, mut consumer: Consumer) -> String {
    let sink = &mut Discard;
    tokio::select! {
        ended = consumer.read(sink, None) => ended.unwrap_err().to_string(),
        _ = coordinator.next(ApiKey::Fetch) => panic!("the consumer reads"),
    }
}

#[tokio::test]
async fn heartbeats_go_on_while_the_committed_offsets_are_unstable() {
    for (lines, heartbeat) in PROTOCOLS {
        let (mut coordinator, mut consumer) = Coordinator::with_consumer(lines).await;
        coordinator
            .errors
            .insert(ApiKey::OffsetFetch, ErrorCode::UnstableOffsetCommit);

        while_reading(&mut consumer, async {
            coordinator.serve_times(1, ApiKey::OffsetFetch).await;
            coordinator.serve_times(3, heartbeat).await;
            coordinator.errors.clear();
            coordinator.serve_times(1, ApiKey::Fetch).await;
        })
        .await;

        assert_eq!(coordinator.count(ApiKey::FindCoordinator), 1);
    }
}

#[tokio::test]
async fn member_that_waits_for_its_offsets_takes_part_in_a_rebalance() {
    let (mut coordinator, mut consumer) = Coordinator::with_consumer(CLASSIC).await;
    coordinator
        .errors
        .insert(ApiKey::OffsetFetch, ErrorCode::UnstableOffsetCommit);

    while_reading(&mut consumer, async {
        coordinator.serve_times(1, ApiKey::OffsetFetch).await;
        coordinator
            .errors
            .insert(ApiKey::Heartbeat, ErrorCode::RebalanceInProgress);
        coordinator.serve_times(1, ApiKey::JoinGroup).await;
        coordinator.errors.clear();
        coordinator.serve_times(1, ApiKey::Fetch).await;
    })
    .await;
}

#[tokio::test]
async fn heartbeats_go_on_while_the_commit_before_a_rebalance_is_retried() {
    let (mut coordinator, mut consumer) = Coordinator::with_consumer(CLASSIC).await;
    while_reading(&mut consumer, async {
        coordinator.serve_until_reading(ApiKey::Heartbeat).await;
        coordinator
            .errors
            .insert(ApiKey::Heartbeat, ErrorCode::RebalanceInProgress);
        coordinator
            .errors
            .insert(ApiKey::OffsetCommit, ErrorCode::CoordinatorNotAvailable);
        coordinator.serve_times(1, ApiKey::OffsetCommit).await;
        coordinator.serve_times(3, ApiKey::Heartbeat).await;

        // The commit may take `max.poll.interval.ms`.
        pass(Duration::from_secs(100)).await;
        coordinator.serve_times(3, ApiKey::OffsetCommit).await;
        assert_eq!(coordinator.count(ApiKey::JoinGroup), 1);

        coordinator.errors.clear();
        coordinator.serve_times(1, ApiKey::JoinGroup).await;
    })
    .await;
}

#[tokio::test]
async fn heartbeats_go_on_while_an_assignment_waits_for_metadata() {
    for ((lines, heartbeat), join) in PROTOCOLS
        .into_iter()
        .zip([ApiKey::JoinGroup, ApiKey::ConsumerGroupHeartbeat])
    {
        let (mut coordinator, mut consumer) = Coordinator::with_consumer(lines).await;
        while_reading(&mut consumer, async {
            coordinator.serve_times(1, join).await;
            let lookup = coordinator.next(ApiKey::Metadata).await;
            coordinator.serve_times(3, heartbeat).await;
            coordinator.answer(lookup);
            coordinator.serve_times(1, ApiKey::Fetch).await;
        })
        .await;
    }
}

#[tokio::test]
async fn heartbeats_go_on_while_the_topics_are_looked_up() {
    let lines = format!("{CLASSIC}\nrequest.timeout.ms=600000");
    let (mut coordinator, mut consumer) = Coordinator::with_consumer(&lines).await;
    while_reading(&mut consumer, async {
        coordinator.serve_until_reading(ApiKey::Heartbeat).await;
        pass(Duration::from_secs(30)).await;
        let _unanswered = coordinator.next(ApiKey::Metadata).await;
        coordinator.serve_times(3, ApiKey::Heartbeat).await;
    })
    .await;
}

#[tokio::test]
async fn leader_assigns_new_topics_and_partitions_that_only_other_members_read() {
    let lines = format!("{CLASSIC}\nrequest.timeout.ms=600000");
    let (mut coordinator, mut consumer) = Coordinator::with_consumer(&lines).await;
    while_reading(&mut consumer, async {
        assert_eq!(coordinator.share_of_other().await, 0);

        coordinator.serve_until_reading(ApiKey::Heartbeat).await;

        for count in [1, 3] {
            coordinator.broker.topics.insert("payments", Ok(count));
            pass(Duration::from_secs(30)).await;
            assert_eq!(
                coordinator.share_of_other().await,
                usize::try_from(count).unwrap()
            );
        }

        // A lookup that finds nothing new starts no rebalance.
        coordinator.serve_times(2, ApiKey::Heartbeat).await;
        pass(Duration::from_secs(30)).await;
        coordinator.serve_times(2, ApiKey::Metadata).await;
        coordinator.serve_times(3, ApiKey::Heartbeat).await;
        assert_eq!(coordinator.count(ApiKey::JoinGroup), 3);
    })
    .await;
}

#[tokio::test]
async fn leader_that_may_not_see_a_topic_of_its_group_fails() {
    let (mut coordinator, consumer) = Coordinator::with_consumer(CLASSIC).await;
    coordinator
        .broker
        .topics
        .insert("payments", Err(ErrorCode::TopicAuthorizationFailed));

    let error = error_of(coordinator, consumer).await;
    assert!(
        error.ends_with("Not authorized to access topics: [payments]"),
        "{error}"
    );
}

#[tokio::test]
async fn broker_whose_metadata_lags_costs_a_member_no_partition() {
    let (mut coordinator, mut consumer) = Coordinator::with_consumer(CONSUMER).await;
    while_reading(&mut consumer, async {
        coordinator
            .serve_until_reading(ApiKey::ConsumerGroupHeartbeat)
            .await;
        coordinator.broker.topics.clear();
        coordinator.target = vec![0, 1];

        let mut owned = vec![0];
        while owned == [0] {
            let topics = coordinator
                .serve::<ConsumerGroupHeartbeatRequest>()
                .await
                .topic_partitions
                .unwrap();
            owned = topics
                .into_iter()
                .flat_map(|topic| topic.partitions)
                .collect();
        }

        assert_eq!(owned, [0, 1]);
    })
    .await;
}

#[tokio::test]
async fn last_commit_is_repeated_with_the_current_epoch() {
    let (mut coordinator, mut consumer) = Coordinator::with_consumer(CONSUMER).await;
    while_reading(
        &mut consumer,
        coordinator.serve_until_reading(ApiKey::ConsumerGroupHeartbeat),
    )
    .await;
    coordinator.epoch = 2;

    let script = async {
        for epoch in [1, 2] {
            assert_eq!(
                coordinator
                    .serve::<OffsetCommitRequest>()
                    .await
                    .generation_id_or_member_epoch,
                epoch
            );
        }

        assert_eq!(
            coordinator
                .serve::<ConsumerGroupHeartbeatRequest>()
                .await
                .member_epoch,
            -1
        );
    };

    tokio::join!(consumer.close(PATIENCE), script);
}

#[tokio::test]
async fn cluster_without_the_consumer_protocol_is_named_with_the_remedy() {
    let (mut coordinator, consumer) = Coordinator::with_consumer(CONSUMER).await;
    coordinator.errors.insert(
        ApiKey::ConsumerGroupHeartbeat,
        ErrorCode::UnsupportedVersion,
    );

    let error = error_of(coordinator, consumer).await;
    assert!(
        error.contains("UnsupportedVersionException") && error.contains("group.protocol=classic"),
        "{error}"
    );
}

#[tokio::test]
async fn next_fetch_waits_for_the_throttle_time() {
    let (mut coordinator, mut consumer) = Coordinator::with_consumer(CLASSIC).await;
    while_reading(&mut consumer, async {
        let fetch = coordinator.next(ApiKey::Fetch).await;
        let throttled = Instant::now();
        fetch.answer(&FetchResponse {
            throttle_time_ms: 200,
            ..Default::default()
        });

        assert!(
            coordinator.next(ApiKey::Fetch).await.received
                >= throttled + Duration::from_millis(200)
        );
    })
    .await;
}

#[tokio::test]
async fn member_reads_again_after_an_outage_of_hours() {
    for (lines, heartbeat) in PROTOCOLS {
        let (mut coordinator, mut consumer) = Coordinator::with_consumer(lines).await;
        while_reading(&mut consumer, async {
            coordinator.serve_until_reading(heartbeat).await;

            // The broker answers nothing meanwhile.
            for _ in 0..5 {
                pass(Duration::from_secs(3600)).await;
            }

            coordinator.serve_times(1, ApiKey::Fetch).await;
        })
        .await;
    }
}
