//! The coordinator's interface to the handlers: differences between versions, and errors that do not come from a group.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dohle_coordinator_runtime::memory_logs::MemoryLogs;
use dohle_coordinator_runtime::{EndedTransaction, LogAccessError, TransactionalProducer};
use dohle_model::{TopicId, Uuid};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use dohle_protocol::messages::leave_group_request::MemberIdentity;
use dohle_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use dohle_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use dohle_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use dohle_protocol::messages::offset_fetch_response::OffsetFetchResponseTopics;
use dohle_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use dohle_protocol::messages::{
    DeleteGroupsRequest, DescribeGroupsRequest, HeartbeatRequest, JoinGroupRequest,
    JoinGroupResponse, LeaveGroupRequest, ListGroupsRequest, OffsetCommitRequest,
    OffsetDeleteRequest, OffsetFetchRequest, OffsetFetchResponse, SyncGroupRequest,
};
use dohle_protocol::transactions::{TransactionCheck, TransactionMarker};
use dohle_seams::simulated::{SimulatedDisk, world};

use super::machine::subscription;
use super::share::MemoryPersister;
use crate::{
    FixedCluster, GroupCoordinator, GroupCoordinatorConfig, KnownTopic, RequestInfo, TopicFilter,
};

const GROUP: &str = "group";
const OFFSETS_PARTITIONS: i32 = 4;

/// `topic` and `other` with 3 partitions each, and the offsets topic.
fn cluster() -> FixedCluster {
    let topic = |name: &str, id, partition_count| KnownTopic {
        name: name.into(),
        id,
        partition_count,
    };

    FixedCluster(vec![
        topic("topic", id_of(1), 3),
        topic("other", id_of(2), 3),
        topic("__consumer_offsets", id_of(3), OFFSETS_PARTITIONS),
    ])
}

fn id_of(number: u8) -> TopicId {
    TopicId(Uuid([number; 16]))
}

struct Service {
    logs: Arc<MemoryLogs>,
    groups: GroupCoordinator,
}

fn version(api_version: i16) -> RequestInfo {
    RequestInfo {
        client_id: "client".to_owned(),
        client_address: Ipv4Addr::LOCALHOST.into(),
        api_version,
        visible_topics: TopicFilter::default(),
    }
}

impl Service {
    fn unelected() -> Self {
        let logs = Arc::new(MemoryLogs::default());
        let config = GroupCoordinatorConfig {
            initial_rebalance_delay: Duration::ZERO,
            batch_bytes_max: 20_000,
            ..GroupCoordinatorConfig::default()
        };

        let environment = world(1, SimulatedDisk::new(1));
        let groups = GroupCoordinator::new(
            config,
            Arc::clone(&logs) as _,
            Arc::new(cluster()),
            environment,
        );

        Self { logs, groups }
    }

    async fn started() -> Self {
        let service = Self::unelected();
        service.elect(1).await;
        service
    }

    async fn elect(&self, leader_epoch: i32) {
        for partition in 0..OFFSETS_PARTITIONS {
            self.groups.elected(partition, leader_epoch);
        }
        while (0..OFFSETS_PARTITIONS).any(|partition| !self.groups.is_active(partition)) {
            tokio::task::yield_now().await;
        }
    }

    async fn join(&self, api_version: i16, request: JoinGroupRequest) -> JoinGroupResponse {
        self.groups.join_group(&version(api_version), request).await
    }

    /// The only member of its group, after it has joined and received its assignment.
    async fn member(&self) -> JoinGroupResponse {
        let joined = self.join(3, join_request("")).await;
        assert_eq!(joined.error_code, 0);

        let sync = sync_request(&joined);
        assert_eq!(
            self.groups.sync_group(&version(3), sync).await.error_code,
            0
        );

        joined
    }

    async fn commit(&self, api_version: i16, request: OffsetCommitRequest) -> Vec<(i32, i16)> {
        let response = self.groups.offset_commit(api_version, request).await;
        let partitions = response
            .topics
            .into_iter()
            .flat_map(|topic| topic.partitions);

        partitions
            .map(|partition| (partition.partition_index, partition.error_code))
            .collect()
    }

    async fn fetch_groups(
        &self,
        api_version: i16,
        groups: Vec<OffsetFetchRequestGroup>,
    ) -> OffsetFetchResponse {
        let request = OffsetFetchRequest {
            groups,
            ..OffsetFetchRequest::default()
        };

        self.groups
            .offset_fetch(&version(api_version), request)
            .await
    }
}

fn join_request(member_id: &str) -> JoinGroupRequest {
    JoinGroupRequest {
        group_id: GROUP.to_owned(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 60_000,
        member_id: member_id.to_owned(),
        protocol_type: "consumer".to_owned(),
        protocols: vec![JoinGroupRequestProtocol {
            name: "range".to_owned(),
            metadata: subscription(&["topic"]),
        }],
        ..JoinGroupRequest::default()
    }
}

fn sync_request(joined: &JoinGroupResponse) -> SyncGroupRequest {
    SyncGroupRequest {
        group_id: GROUP.to_owned(),
        generation_id: joined.generation_id,
        member_id: joined.member_id.clone(),
        assignments: vec![SyncGroupRequestAssignment {
            member_id: joined.member_id.clone(),
            assignment: Bytes::from_static(b"all"),
        }],
        ..SyncGroupRequest::default()
    }
}

fn heartbeat_request(joined: &JoinGroupResponse) -> HeartbeatRequest {
    HeartbeatRequest {
        group_id: GROUP.to_owned(),
        generation_id: joined.generation_id,
        member_id: joined.member_id.clone(),
        ..HeartbeatRequest::default()
    }
}

/// A commit of offset 5 by a non-member, for partitions of `topic`, identified by both name and id.
fn commit_request(partitions: &[i32]) -> OffsetCommitRequest {
    OffsetCommitRequest {
        group_id: GROUP.to_owned(),
        generation_id_or_member_epoch: -1,
        retention_time_ms: -1,
        topics: vec![OffsetCommitRequestTopic {
            name: "topic".to_owned(),
            topic_id: id_of(1).0,
            partitions: partitions
                .iter()
                .map(|partition| OffsetCommitRequestPartition {
                    partition_index: *partition,
                    committed_offset: 5,
                    committed_leader_epoch: -1,
                    committed_metadata: None,
                })
                .collect(),
        }],
        ..OffsetCommitRequest::default()
    }
}

fn fetch_topic(name: &str, topic_id: Uuid) -> OffsetFetchRequestTopics {
    OffsetFetchRequestTopics {
        name: name.to_owned(),
        topic_id,
        partition_indexes: vec![0],
    }
}

fn fetch_group(topics: Option<Vec<OffsetFetchRequestTopics>>) -> OffsetFetchRequestGroup {
    OffsetFetchRequestGroup {
        group_id: GROUP.to_owned(),
        topics,
        ..OffsetFetchRequestGroup::default()
    }
}

fn is(code: ErrorCode) -> i16 {
    code.code()
}

#[tokio::test(start_paused = true)]
async fn only_the_leader_of_its_partition_coordinates_a_group() {
    let service = Service::unelected();
    assert_eq!(
        service.join(9, join_request("")).await.error_code,
        is(ErrorCode::NotCoordinator)
    );

    let heartbeat = heartbeat_request(&JoinGroupResponse::default());
    let response = service.groups.heartbeat(heartbeat.clone()).await;
    assert_eq!(response.error_code, is(ErrorCode::NotCoordinator));

    let listed = service
        .groups
        .list_groups(&version(5), ListGroupsRequest::default())
        .await;
    assert_eq!(
        (listed.error_code, listed.groups.len()),
        (0, 0),
        "leading no partition is not an error"
    );

    service
        .groups
        .elected(service.groups.partition_for(GROUP), 1);
    assert_eq!(
        service.join(9, join_request("")).await.error_code,
        is(ErrorCode::CoordinatorLoadInProgress)
    );

    let response = service.groups.heartbeat(heartbeat).await;
    assert_eq!(
        response.error_code, 0,
        "members survive a change of coordinator"
    );

    let listed = service
        .groups
        .list_groups(&version(5), ListGroupsRequest::default())
        .await;
    assert_eq!(listed.error_code, is(ErrorCode::CoordinatorLoadInProgress));
}

#[tokio::test(start_paused = true)]
async fn stopped_coordinator_is_not_available() {
    let service = Service::started().await;
    service.groups.shutdown().await;
    assert_eq!(
        service.join(9, join_request("")).await.error_code,
        is(ErrorCode::CoordinatorNotAvailable)
    );
}

#[tokio::test(start_paused = true)]
async fn join_responses_depend_on_version() {
    let service = Service::started().await;
    let refused = service.join(4, join_request("")).await;
    assert_eq!(refused.error_code, is(ErrorCode::MemberIdRequired));
    assert!(
        refused.member_id.starts_with("client-") && refused.member_id.len() == "client-".len() + 36
    );
    assert_eq!(
        refused.protocol_name.as_deref(),
        Some(""),
        "the field is not nullable before version 7"
    );

    let refused = service.join(7, join_request("nobody")).await;
    assert_eq!(
        (refused.error_code, refused.protocol_name),
        (is(ErrorCode::UnknownMemberId), None)
    );

    let joined = service.join(3, join_request("")).await;
    assert_eq!(
        (
            joined.error_code,
            joined.generation_id,
            joined.members.len()
        ),
        (0, 1, 1)
    );
    assert_eq!(joined.protocol_name.as_deref(), Some("range"));
}

#[tokio::test(start_paused = true)]
async fn invalid_joins_are_refused_without_consulting_the_group() {
    let service = Service::unelected();
    let nameless = JoinGroupRequest {
        group_id: String::new(),
        ..join_request("")
    };
    assert_eq!(
        service.join(9, nameless).await.error_code,
        is(ErrorCode::InvalidGroupId)
    );

    for session_timeout_ms in [-1, 0, 5_999, 1_800_001] {
        let request = JoinGroupRequest {
            session_timeout_ms,
            ..join_request("")
        };
        assert_eq!(
            service.join(9, request).await.error_code,
            is(ErrorCode::InvalidSessionTimeout)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn join_version_0_uses_session_timeout_as_rebalance_timeout() {
    let service = Service::started().await;
    let member = service.member().await;
    let rejoin = JoinGroupRequest {
        rebalance_timeout_ms: -1,
        ..join_request(&member.member_id)
    };
    assert_eq!(service.join(0, rejoin).await.generation_id, 2);

    let started = tokio::time::Instant::now();

    // The existing member does not rejoin, so the new member's join ends after the existing member's rebalance timeout.
    let joined = service
        .join(
            3,
            JoinGroupRequest {
                rebalance_timeout_ms: 1,
                ..join_request("")
            },
        )
        .await;

    assert_eq!((joined.generation_id, started.elapsed().as_secs()), (3, 10));
}

#[tokio::test(start_paused = true)]
async fn syncs_must_name_the_protocol_since_version_5() {
    let service = Service::started().await;
    let joined = service.join(3, join_request("")).await;
    let named = SyncGroupRequest {
        protocol_type: Some("consumer".to_owned()),
        protocol_name: Some("range".to_owned()),
        ..sync_request(&joined)
    };
    let refused = [
        SyncGroupRequest {
            protocol_type: None,
            ..named.clone()
        },
        SyncGroupRequest {
            protocol_name: None,
            ..named.clone()
        },
        SyncGroupRequest {
            protocol_name: Some("other".to_owned()),
            ..named.clone()
        },
    ];

    for request in refused {
        let response = service.groups.sync_group(&version(5), request).await;
        assert_eq!(
            response.error_code,
            is(ErrorCode::InconsistentGroupProtocol)
        );
    }

    let nameless = SyncGroupRequest {
        group_id: String::new(),
        ..named.clone()
    };
    let response = service.groups.sync_group(&version(5), nameless).await;
    assert_eq!(response.error_code, is(ErrorCode::InvalidGroupId));

    let response = service.groups.sync_group(&version(5), named).await;
    assert_eq!(
        (response.error_code, &response.assignment[..]),
        (0, &b"all"[..])
    );
    assert_eq!(response.protocol_name.as_deref(), Some("range"));
}

#[tokio::test(start_paused = true)]
async fn leave_errors_are_top_level_or_per_member_depending_on_version() {
    let service = Service::started().await;

    let leave = |member_id: &str| LeaveGroupRequest {
        group_id: GROUP.to_owned(),
        member_id: member_id.to_owned(),
        members: vec![MemberIdentity {
            member_id: member_id.to_owned(),
            ..MemberIdentity::default()
        }],
    };

    let unknown = service
        .groups
        .leave_group(&version(2), leave("nobody"))
        .await;
    assert_eq!(
        (unknown.error_code, unknown.members.len()),
        (is(ErrorCode::UnknownMemberId), 0)
    );

    let unknown = service
        .groups
        .leave_group(&version(5), leave("nobody"))
        .await;
    assert_eq!(
        (unknown.error_code, unknown.members[0].error_code),
        (0, is(ErrorCode::UnknownMemberId))
    );

    let member = service.member().await;
    let left = service
        .groups
        .leave_group(&version(2), leave(&member.member_id))
        .await;
    assert_eq!(left.error_code, 0);

    let member = service.member().await;
    let left = service
        .groups
        .leave_group(&version(3), leave(&member.member_id))
        .await;
    assert_eq!((left.error_code, left.members[0].error_code), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn commits_to_nonexistent_topics_and_partitions_are_refused_individually() {
    let service = Service::started().await;
    let unknown = is(ErrorCode::UnknownTopicOrPartition);
    let committed = service.commit(9, commit_request(&[0, 3, -1, 2])).await;
    assert_eq!(committed, [(0, 0), (3, unknown), (-1, unknown), (2, 0)]);

    let mut request = commit_request(&[0]);
    request.topics[0].name = "gone".to_owned();
    assert_eq!(service.commit(9, request).await, [(0, unknown)]);

    let mut request = commit_request(&[1]);
    request.topics[0].name = String::new();
    assert_eq!(
        service.commit(10, request.clone()).await,
        [(1, 0)],
        "identified by id only"
    );

    request.topics[0].topic_id = id_of(9).0;
    assert_eq!(
        service.commit(10, request).await,
        [(1, is(ErrorCode::UnknownTopicId))]
    );
    assert_eq!(
        service
            .logs
            .records(service.groups.partition_for(GROUP))
            .len(),
        3
    );
}

#[tokio::test(start_paused = true)]
async fn topic_without_partitions_is_reported_only_if_it_does_not_exist() {
    let service = Service::started().await;

    let topic = |name: &str, partitions: &[i32]| {
        let topic = commit_request(partitions).topics.remove(0);
        OffsetCommitRequestTopic {
            name: name.to_owned(),
            ..topic
        }
    };

    let mut request = commit_request(&[]);
    request.topics = vec![
        topic("topic", &[]),
        topic("gone", &[]),
        topic("topic", &[1, 7]),
    ];

    let response = service.groups.offset_commit(9, request).await;
    let reported = response.topics.iter().map(|topic| {
        let partitions = topic
            .partitions
            .iter()
            .map(|partition| (partition.partition_index, partition.error_code));
        (topic.name.as_str(), partitions.collect())
    });

    let unknown = is(ErrorCode::UnknownTopicOrPartition);
    assert_eq!(
        reported.collect::<Vec<(&str, Vec<_>)>>(),
        [("gone", vec![]), ("topic", vec![(1, 0), (7, unknown)])]
    );
}

#[tokio::test(start_paused = true)]
async fn last_of_duplicate_partitions_in_a_commit_wins() {
    let service = Service::started().await;
    let mut request = commit_request(&[0, 0]);
    request.topics[0].partitions[0].committed_offset = 8;
    request.topics.push(request.topics[0].clone());
    request.topics[1].partitions[1].committed_offset = 9;
    assert_eq!(service.commit(9, request).await, [(0, 0); 4]);

    let response = service.fetch_groups(9, vec![fetch_group(None)]).await;
    assert_eq!(
        response.groups[0].topics[0].partitions[0].committed_offset,
        9
    );
}

#[tokio::test(start_paused = true)]
async fn leader_epoch_is_returned_as_committed() {
    let service = Service::started().await;
    for epoch in [-5, -1, 0, 7] {
        let mut request = commit_request(&[0]);
        request.topics[0].partitions[0].committed_leader_epoch = epoch;
        service.commit(9, request).await;

        let response = service.fetch_groups(9, vec![fetch_group(None)]).await;
        assert_eq!(
            response.groups[0].topics[0].partitions[0].committed_leader_epoch,
            epoch
        );
    }
}

#[tokio::test(start_paused = true)]
async fn commits_report_a_missing_group_since_version_9() {
    let service = Service::started().await;
    let request = OffsetCommitRequest {
        generation_id_or_member_epoch: 1,
        ..commit_request(&[0])
    };
    assert_eq!(
        service.commit(8, request.clone()).await,
        [(0, is(ErrorCode::IllegalGeneration))]
    );
    assert_eq!(
        service.commit(9, request).await,
        [(0, is(ErrorCode::GroupIdNotFound))]
    );
}

#[tokio::test(start_paused = true)]
async fn log_errors_fail_commits() {
    let service = Service::started().await;
    for (error, code) in [
        (
            LogAccessError::NotEnoughReplicas,
            ErrorCode::CoordinatorNotAvailable,
        ),
        (LogAccessError::TimedOut, ErrorCode::CoordinatorNotAvailable),
        (LogAccessError::NotLeader, ErrorCode::NotCoordinator),
        (
            LogAccessError::Storage("EIO".to_owned()),
            ErrorCode::NotCoordinator,
        ),
        (LogAccessError::TooLarge, ErrorCode::UnknownServerError),
    ] {
        service.logs.fail_next_append(error);
        assert_eq!(
            service.commit(9, commit_request(&[0])).await,
            [(0, is(code))]
        );
    }

    let mut large = commit_request(&[0, 1, 2]);
    for (topic, partition) in
        (0..20).flat_map(|topic| (0..3).map(move |partition| (topic, partition)))
    {
        if partition == 0 && topic > 0 {
            large.topics.push(large.topics[0].clone());
        }
        large.topics[topic].partitions[partition].committed_metadata = Some("x".repeat(1000));
    }

    let codes = service.commit(9, large).await;
    assert!(
        codes
            .iter()
            .all(|(_, code)| *code == is(ErrorCode::UnknownServerError)),
        "it exceeds the maximum batch size"
    );

    service.logs.set_commits_at_once(false);
    assert_eq!(
        service.commit(9, commit_request(&[0])).await,
        [(0, is(ErrorCode::CoordinatorNotAvailable))]
    );
}

#[tokio::test(start_paused = true)]
async fn offset_fetch_response_matches_request_version() {
    let service = Service::started().await;
    service.commit(9, commit_request(&[0])).await;

    let topics = |names: &[&str]| {
        let topic = |name: &&str| OffsetFetchRequestTopic {
            name: (*name).to_owned(),
            partition_indexes: vec![0],
        };
        Some(names.iter().map(topic).collect::<Vec<_>>())
    };

    for api_version in 1..=7 {
        let request = OffsetFetchRequest {
            group_id: GROUP.to_owned(),
            topics: topics(&["topic", "other", "gone"]),
            ..OffsetFetchRequest::default()
        };
        let response = service
            .groups
            .offset_fetch(&version(api_version), request)
            .await;
        let offsets: Vec<_> = response
            .topics
            .iter()
            .map(|topic| topic.partitions[0].committed_offset)
            .collect();

        assert_eq!(
            (response.error_code, offsets),
            (0, vec![5, -1, -1]),
            "version {api_version}"
        );
    }

    let all = OffsetFetchRequest {
        group_id: GROUP.to_owned(),
        topics: None,
        ..OffsetFetchRequest::default()
    };
    let response = service.groups.offset_fetch(&version(7), all).await;
    assert_eq!(response.topics.len(), 1);

    for api_version in [8, 9] {
        let named = fetch_group(Some(vec![fetch_topic("topic", Uuid::ZERO)]));
        let unknown = OffsetFetchRequestGroup {
            group_id: "unknown".to_owned(),
            ..named.clone()
        };
        let response = service
            .fetch_groups(api_version, vec![named, unknown, fetch_group(None)])
            .await;
        let offsets: Vec<_> = response
            .groups
            .iter()
            .map(|group| group.topics[0].partitions[0].committed_offset)
            .collect();
        assert_eq!(offsets, [5, -1, 5]);
        assert!(response.groups.iter().all(|group| group.error_code == 0));
    }
}

#[tokio::test(start_paused = true)]
async fn offsets_are_fetched_by_topic_id_since_version_10() {
    let service = Service::started().await;
    service.commit(9, commit_request(&[0])).await;

    let ids = [id_of(9).0, Uuid::ZERO, id_of(1).0];
    let by_id = fetch_group(Some(ids.map(|id| fetch_topic("", id)).to_vec()));
    let response = service
        .fetch_groups(10, vec![by_id, fetch_group(None)])
        .await;
    let [named, all] = &response.groups[..] else {
        panic!("{response:?}")
    };

    let reported = |topic: &OffsetFetchResponseTopics| {
        (
            topic.topic_id,
            topic.partitions[0].committed_offset,
            topic.partitions[0].error_code,
        )
    };

    let unknown = is(ErrorCode::UnknownTopicId);
    let expected = [
        (id_of(1).0, 5, 0),
        (id_of(9).0, -1, unknown),
        (Uuid::ZERO, -1, unknown),
    ];
    assert_eq!(
        named.topics.iter().map(reported).collect::<Vec<_>>(),
        expected,
        "unknown topics come last"
    );
    assert_eq!((all.topics.len(), all.topics[0].topic_id), (1, id_of(1).0));
}

#[tokio::test(start_paused = true)]
async fn offset_fetch_errors_are_reported_where_each_version_expects_them() {
    let service = Service::unelected();
    let request = |topics| OffsetFetchRequest {
        group_id: GROUP.to_owned(),
        topics,
        ..OffsetFetchRequest::default()
    };

    let topics = Some(vec![OffsetFetchRequestTopic {
        name: "topic".to_owned(),
        partition_indexes: vec![0, 1],
    }]);
    let code = is(ErrorCode::NotCoordinator);

    let response = service
        .groups
        .offset_fetch(&version(1), request(topics.clone()))
        .await;
    let codes: Vec<_> = response.topics[0]
        .partitions
        .iter()
        .map(|partition| partition.error_code)
        .collect();
    assert_eq!(codes, [code, code]);

    let response = service
        .groups
        .offset_fetch(&version(2), request(topics))
        .await;
    assert_eq!((response.error_code, response.topics.len()), (code, 0));

    let response = service.fetch_groups(8, vec![fetch_group(None)]).await;
    assert_eq!(
        (response.error_code, response.groups[0].error_code),
        (0, code)
    );

    let service = Service::started().await;
    service.commit(9, commit_request(&[0])).await;
    service.logs.set_commits_at_once(false);

    let groups = service.groups.clone();
    tokio::spawn(async move { groups.offset_commit(9, commit_request(&[1])).await });
    tokio::time::sleep(Duration::from_millis(1)).await;

    let response = service.fetch_groups(8, vec![fetch_group(None)]).await;
    assert_eq!(
        response.groups[0].error_code, code,
        "consumers do not expect COORDINATOR_NOT_AVAILABLE here"
    );
}

#[tokio::test(start_paused = true)]
async fn missing_groups_are_dead_and_an_error_since_version_6() {
    let service = Service::started().await;
    service.member().await;

    let request = DescribeGroupsRequest {
        groups: vec![GROUP.to_owned(), "missing".to_owned()],
        ..DescribeGroupsRequest::default()
    };
    for (api_version, code) in [(5, 0), (6, is(ErrorCode::GroupIdNotFound))] {
        let response = service
            .groups
            .describe_groups(&version(api_version), request.clone())
            .await;
        let [group, missing] = &response.groups[..] else {
            panic!("{response:?}")
        };

        assert_eq!(
            (
                group.group_state.as_str(),
                group.members.len(),
                group.error_code
            ),
            ("Stable", 1, 0)
        );
        assert_eq!(&group.members[0].member_assignment[..], b"all");
        assert_eq!(
            (missing.group_state.as_str(), missing.error_code),
            ("Dead", code)
        );
        assert_eq!(missing.error_message.is_some(), api_version >= 6);
    }
}

#[tokio::test(start_paused = true)]
async fn groups_of_all_partitions_are_listed() {
    let service = Service::started().await;
    service.member().await;

    for number in 0..10 {
        let request = OffsetCommitRequest {
            group_id: format!("simple{number}"),
            ..commit_request(&[0])
        };
        service.commit(9, request).await;
    }

    let list = |states: &[&str], types: &[&str]| ListGroupsRequest {
        states_filter: states.iter().map(|state| (*state).to_owned()).collect(),
        types_filter: types.iter().map(|kind| (*kind).to_owned()).collect(),
    };
    for (request, count) in [
        (list(&[], &[]), 11),
        (list(&["stable"], &[]), 1),
        (list(&["Empty", "Dead"], &["Classic"]), 10),
        (list(&[], &["consumer"]), 0),
    ] {
        let response = service.groups.list_groups(&version(5), request).await;
        assert_eq!((response.error_code, response.groups.len()), (0, count));
    }
}

#[tokio::test(start_paused = true)]
async fn groups_and_offsets_can_be_deleted() {
    let service = Service::started().await;
    service.commit(9, commit_request(&[0, 1])).await;

    let delete = OffsetDeleteRequest {
        group_id: GROUP.to_owned(),
        topics: vec![OffsetDeleteRequestTopic {
            name: "topic".to_owned(),
            partitions: vec![OffsetDeleteRequestPartition { partition_index: 0 }],
        }],
    };

    let nameless = OffsetDeleteRequest {
        group_id: String::new(),
        ..delete.clone()
    };
    let response = service.groups.offset_delete(&version(0), nameless).await;
    assert_eq!(response.error_code, is(ErrorCode::InvalidGroupId));

    let response = service.groups.offset_delete(&version(0), delete).await;
    assert_eq!(
        (
            response.error_code,
            response.topics[0].partitions[0].error_code
        ),
        (0, 0)
    );

    let response = service.fetch_groups(8, vec![fetch_group(None)]).await;
    assert_eq!(response.groups[0].topics[0].partitions.len(), 1);

    let delete = DeleteGroupsRequest {
        groups_names: vec![GROUP.to_owned(), "missing".to_owned()],
    };
    let response = service
        .groups
        .delete_groups(delete, &MemoryPersister::default())
        .await;
    let codes: Vec<_> = response
        .results
        .iter()
        .map(|result| result.error_code)
        .collect();
    assert_eq!(codes, [0, is(ErrorCode::GroupIdNotFound)]);

    service.elect(2).await;
    let response = service.fetch_groups(8, vec![fetch_group(None)]).await;
    assert!(
        response.groups[0].topics.is_empty(),
        "the deletion is in the log"
    );
}

#[tokio::test(start_paused = true)]
async fn deleting_a_topic_deletes_its_offsets() {
    let service = Service::started().await;
    for number in 0..10 {
        let request = OffsetCommitRequest {
            group_id: format!("group{number}"),
            ..commit_request(&[0])
        };
        service.commit(9, request).await;
    }

    service
        .groups
        .on_topics_deleted(&[("topic".into(), id_of(1))])
        .await;

    for number in 0..10 {
        let group = OffsetFetchRequestGroup {
            group_id: format!("group{number}"),
            ..fetch_group(None)
        };
        assert!(
            service.fetch_groups(8, vec![group]).await.groups[0]
                .topics
                .is_empty()
        );
    }
}

#[tokio::test(start_paused = true)]
async fn member_continues_with_next_coordinator() {
    let service = Service::started().await;
    let member = service.member().await;
    service.elect(2).await;

    let response = service.groups.heartbeat(heartbeat_request(&member)).await;
    assert_eq!(response.error_code, 0);

    let request = OffsetCommitRequest {
        generation_id_or_member_epoch: member.generation_id,
        member_id: member.member_id.clone(),
        ..commit_request(&[0])
    };
    assert_eq!(service.commit(9, request).await, [(0, 0)]);
    assert_eq!(
        service.commit(9, commit_request(&[0])).await,
        [(0, is(ErrorCode::UnknownMemberId))]
    );
}

#[tokio::test(start_paused = true)]
async fn markers_fail_only_with_errors_that_kafkas_coordinator_expects() {
    const RETRIED: Result<(), ErrorCode> = Err(ErrorCode::NotLeaderOrFollower);

    let service = Service::unelected();
    let producer = TransactionalProducer {
        producer_id: 7,
        producer_epoch: 0,
        check: TransactionCheck::Nothing,
    };

    let marker = TransactionMarker {
        is_commit: true,
        coordinator_epoch: 0,
    };
    let end = || {
        service
            .groups
            .end_transaction(0, EndedTransaction { producer, marker })
    };
    assert_eq!(end().await, RETRIED, "another broker leads");

    service.groups.elected(0, 0);
    assert_eq!(end().await, RETRIED, "the partition is loading");

    service.elect(1).await;
    assert_eq!(end().await, Ok(()));

    for error in [
        LogAccessError::NotEnoughReplicas,
        LogAccessError::TimedOut,
        LogAccessError::TooLarge,
    ] {
        service.logs.fail_next_append(error);
        assert_eq!(end().await, RETRIED);
    }

    service.logs.fail_next_append(LogAccessError::Refused(
        ErrorCode::TransactionCoordinatorFenced,
    ));
    assert_eq!(end().await, Err(ErrorCode::TransactionCoordinatorFenced));

    service.logs.set_commits_at_once(false);
    assert_eq!(end().await, RETRIED, "a follower has crashed");

    service.groups.shutdown().await;
    assert_eq!(end().await, RETRIED, "the broker is shutting down");
}
