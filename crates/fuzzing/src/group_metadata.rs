//! The metadata of a member that joins a group: the coordinator must store, forward, and reload it unchanged. If it is
//! a valid subscription, the coordinator must recognize its topics. A member with the consumer protocol then joins,
//! with the same bytes as its regular expression.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dohle_coordinator_runtime::memory_logs::MemoryLogs;
use dohle_group_coordinator::{
    FixedCluster, GroupCoordinator, GroupCoordinatorConfig, KnownTopic, RequestInfo, TopicFilter,
};
use dohle_model::{TopicId, Uuid};
use dohle_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use dohle_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use dohle_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use dohle_protocol::messages::{
    ConsumerGroupHeartbeatRequest, DescribeGroupsRequest, DescribeGroupsResponse, JoinGroupRequest,
    JoinGroupResponse, OffsetDeleteRequest, SyncGroupRequest,
};
use dohle_protocol::records::embedded::ConsumerProtocolSubscription;
use dohle_protocol::{ErrorCode, Message, Reader, Writer};
use dohle_seams::simulated::{SimulatedDisk, world};

pub(crate) const GROUP: &str = "group";
pub(crate) const TOPIC: &str = "topic";
const PROTOCOL: &str = "range";
/// The maximum batch size of the offsets topic. Larger metadata is rejected.
const BATCH_BYTES_MAX: usize = 32 * 1024;

/// One topic, and an offsets topic with a single partition.
fn cluster() -> FixedCluster {
    let topic = |name: &str, id, partition_count| KnownTopic {
        name: name.into(),
        id,
        partition_count,
    };

    FixedCluster(vec![
        topic(TOPIC, TopicId(Uuid([1; 16])), 1),
        topic("__consumer_offsets", TopicId(Uuid([2; 16])), 1),
    ])
}

pub(crate) fn coordinator(logs: &Arc<MemoryLogs>) -> GroupCoordinator {
    let config = GroupCoordinatorConfig {
        initial_rebalance_delay: Duration::ZERO,
        batch_bytes_max: BATCH_BYTES_MAX,
        ..GroupCoordinatorConfig::default()
    };

    GroupCoordinator::new(
        config,
        Arc::clone(logs) as _,
        Arc::new(cluster()),
        world(1, SimulatedDisk::new(1)),
    )
}

pub(crate) async fn elect(groups: &GroupCoordinator, leader_epoch: i32) {
    groups.elected(0, leader_epoch);
    while !groups.is_active(0) {
        tokio::task::yield_now().await;
    }
}

pub(crate) fn info(api_version: i16) -> RequestInfo {
    RequestInfo {
        client_id: "client".to_owned(),
        client_address: Ipv4Addr::LOCALHOST.into(),
        api_version,
        visible_topics: TopicFilter::default(),
    }
}

async fn join(groups: &GroupCoordinator, member_id: &str, metadata: &Bytes) -> JoinGroupResponse {
    let protocols = vec![JoinGroupRequestProtocol {
        name: PROTOCOL.to_owned(),
        metadata: metadata.clone(),
    }];
    let request = JoinGroupRequest {
        group_id: GROUP.to_owned(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 60_000,
        member_id: member_id.to_owned(),
        protocol_type: "consumer".to_owned(),
        protocols,
        ..JoinGroupRequest::default()
    };

    groups.join_group(&info(9), request).await
}

async fn describe(groups: &GroupCoordinator) -> DescribeGroupsResponse {
    let request = DescribeGroupsRequest {
        groups: vec![GROUP.to_owned()],
        ..DescribeGroupsRequest::default()
    };
    groups.describe_groups(&info(6), request).await
}

/// Whether a group whose members have this metadata consumes the topic.
fn reads_topic(metadata: &Bytes) -> bool {
    let mut reader = Reader::new(metadata);
    let subscription = reader
        .int16()
        .and_then(|_| ConsumerProtocolSubscription::decode(&mut reader, 0));

    // If the metadata is not a valid subscription, the group may consume any topic.
    subscription.is_ok_and(|subscription| subscription.topics.iter().any(|topic| topic == TOPIC))
        || !reads_as_subscription(metadata)
}

fn reads_as_subscription(metadata: &Bytes) -> bool {
    let mut reader = Reader::new(metadata);
    reader
        .int16()
        .and_then(|_| ConsumerProtocolSubscription::decode(&mut reader, 0))
        .is_ok()
}

/// The group becomes a consumer group if and only if the join succeeds.
async fn convert(groups: &GroupCoordinator, pattern: &[u8]) {
    for group_id in [GROUP, "new"] {
        let request = ConsumerGroupHeartbeatRequest {
            group_id: group_id.to_owned(),
            member_id: "modern".to_owned(),
            rebalance_timeout_ms: 60_000,
            subscribed_topic_regex: Some(
                String::from_utf8_lossy(pattern)
                    .chars()
                    .take(1000)
                    .collect(),
            ),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        };

        let joined = groups
            .clone()
            .consumer_group_heartbeat(info(1), request, async {})
            .await;
        let described = groups
            .consumer_group_describe(vec![group_id.to_owned()])
            .await;
        assert_eq!(
            joined.error_code == 0,
            described[0].error_code == 0,
            "{joined:?}"
        );
    }
}

async fn play(metadata: Bytes) {
    let logs = Arc::new(MemoryLogs::default());
    let groups = coordinator(&logs);
    elect(&groups, 1).await;

    let asked = join(&groups, "", &metadata).await;
    assert_eq!(asked.error_code, ErrorCode::MemberIdRequired.code());

    let joined = join(&groups, &asked.member_id, &metadata).await;
    assert_eq!(
        joined.error_code, 0,
        "a group with a single member must complete the join"
    );

    let [member] = &joined.members[..] else {
        panic!("the leader must receive the list of members: {joined:?}")
    };

    assert_eq!(
        member.metadata, metadata,
        "the leader must receive the metadata unchanged"
    );

    let assignments = vec![SyncGroupRequestAssignment {
        member_id: joined.member_id.clone(),
        assignment: metadata.clone(),
    }];
    let sync = SyncGroupRequest {
        group_id: GROUP.to_owned(),
        generation_id: joined.generation_id,
        member_id: joined.member_id.clone(),
        assignments,
        ..SyncGroupRequest::default()
    };

    let synced = groups.sync_group(&info(4), sync).await;
    let described = describe(&groups).await;

    if synced.error_code == 0 {
        assert_eq!(synced.assignment, metadata);

        let member = &described.groups[0].members[0];
        assert_eq!(
            (&member.member_metadata, &member.member_assignment),
            (&metadata, &metadata)
        );

        let partitions = vec![OffsetDeleteRequestPartition { partition_index: 0 }];
        let topics = vec![OffsetDeleteRequestTopic {
            name: TOPIC.to_owned(),
            partitions,
        }];
        let delete = OffsetDeleteRequest {
            group_id: GROUP.to_owned(),
            topics,
        };
        let deleted = groups.offset_delete(&info(0), delete).await;
        let refused =
            deleted.topics[0].partitions[0].error_code == ErrorCode::GroupSubscribedToTopic.code();
        assert_eq!(refused, reads_topic(&metadata));

        // The next coordinator must load the same state.
        let next = coordinator(&logs);
        elect(&next, 2).await;
        assert_eq!(describe(&next).await, described);

        convert(&next, &metadata).await;
        next.shutdown().await;
    } else {
        assert!(
            metadata.len() * 2 > BATCH_BYTES_MAX / 2,
            "rejected with {}",
            synced.error_code
        );
    }

    groups.shutdown().await;
}

/// Runs the target.
pub fn run(data: &[u8]) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .expect("a single-threaded runtime");
    runtime.block_on(play(Bytes::copy_from_slice(data)));
}

/// One subscription per version, one that is also an assignment, and a regular expression.
#[must_use]
pub fn seeds() -> Vec<Vec<u8>> {
    let subscription = ConsumerProtocolSubscription {
        topics: vec!["other".to_owned(), TOPIC.to_owned()],
        user_data: Some(Bytes::from_static(b"data")),
        rack_id: Some("rack".to_owned()),
        ..ConsumerProtocolSubscription::default()
    };

    let seed = |version: i16| {
        let mut writer = Writer::new();
        writer.int16(version);
        subscription.encode(&mut writer, version);
        writer.as_slice().to_vec()
    };

    (0..=3)
        .map(seed)
        .chain([vec![0; 10], br"\Qto\E[[:alpha:]\d-]{1,3}|\x{41}".to_vec()])
        .collect()
}
