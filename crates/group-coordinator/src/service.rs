//! The coordinator's interface to the request handlers: generated requests in, complete responses out.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use dohle_coordinator_runtime::{
    CoordinatorError, CoordinatorRuntime, EndedTransaction, PartitionLogs, RuntimeConfig, TransactionalProducer,
    partition_for,
};
use dohle_model::{TopicId, TopicName, Uuid};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::delete_groups_response::DeletableGroupResult;
use dohle_protocol::messages::describe_groups_response::DescribedGroup;
use dohle_protocol::messages::leave_group_request::MemberIdentity;
use dohle_protocol::messages::leave_group_response::MemberResponse;
use dohle_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use dohle_protocol::messages::offset_commit_response::{OffsetCommitResponsePartition, OffsetCommitResponseTopic};
use dohle_protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use dohle_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use dohle_protocol::messages::txn_offset_commit_request::TxnOffsetCommitRequestPartition;
use dohle_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use dohle_protocol::messages::{
    DeleteGroupsRequest, DeleteGroupsResponse, DescribeGroupsRequest, DescribeGroupsResponse, HeartbeatRequest,
    HeartbeatResponse, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, LeaveGroupResponse, ListGroupsRequest,
    ListGroupsResponse, OffsetCommitRequest, OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse,
    OffsetFetchRequest, OffsetFetchResponse, SyncGroupRequest, SyncGroupResponse, TxnOffsetCommitRequest,
    TxnOffsetCommitResponse,
};
use dohle_protocol::transactions::TransactionCheck;
use dohle_seams::{Environment, Randomness};
use futures_util::future::join_all;
use tokio::time::sleep;

use crate::classic::join::{Join, join_error};
use crate::classic::member::{Protocol, milliseconds};
use crate::classic::sync::{Sync, sync_error};
use crate::cluster_view::{ClusterView, TopicFilter};
use crate::config::GroupCoordinatorConfig;
use crate::offsets::commit::{Commit, CommitPartition, CommitTopic};
use crate::offsets::fetch::{Fetch, FetchTopic, partition_without_offset};
use crate::offsets::leader_epoch;
use crate::shard::{GroupReply, GroupRequest, GroupShard};
use crate::summary::GroupSummary;

/// The topic that stores groups and offsets.
const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// A version of OffsetCommit that names topics and has no retention time.
const OFFSET_COMMIT_BY_NAME: i16 = 8;

/// The pause before another attempt to remove the offsets of deleted topics from a partition that is loading.
const DELETE_AGAIN_AFTER: Duration = Duration::from_millis(100);

/// Length of what follows the client's name in a member id: a dash and a UUID.
const MEMBER_ID_SUFFIX_BYTES: usize = 1 + 36;
/// The longest string that the protocol can carry.
const STRING_BYTES_MAX: usize = i16::MAX as usize;

/// The sender and version of a request.
#[derive(Clone, Debug)]
pub struct RequestInfo {
    /// The client id that the client reports.
    pub client_id: String,
    /// The client's address.
    pub client_address: IpAddr,
    /// The version of the request.
    pub api_version: i16,
    /// The topics that the client may see.
    pub visible_topics: TopicFilter,
}

struct Shared {
    config: Arc<GroupCoordinatorConfig>,
    runtime: CoordinatorRuntime<GroupShard>,
    cluster: Arc<dyn ClusterView>,
    randomness: Arc<dyn Randomness>,
    /// Set once the topic exists and fixed from then on: a different count would map groups to other partitions.
    partition_count: OnceLock<i32>,
}

/// Coordinates the groups whose partitions of `__consumer_offsets` this broker leads. Cheap to clone.
///
/// A response that reveals or promises what is in the log waits until it is committed, or until the commit timeout has
/// passed. JoinGroup and SyncGroup wait for the other members. Dropping a future does not withdraw the request: it is processed
/// anyway.
#[derive(Clone)]
pub struct GroupCoordinator(Arc<Shared>);

impl fmt::Debug for GroupCoordinator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GroupCoordinator").field("runtime", &self.0.runtime).finish_non_exhaustive()
    }
}

/// Extracts the kind of reply that belongs to the request.
macro_rules! expect_reply {
    ($reply:expr, $variant:ident) => {
        $reply.map(|reply| match reply {
            GroupReply::$variant(inner) => inner,
            other => unreachable!("a {} request was answered with {other:?}", stringify!($variant)),
        })
    };
}

// After the macro, which it uses.
mod consumer_groups;

impl GroupCoordinator {
    /// Creates a coordinator that does not lead any partition yet.
    #[must_use]
    pub fn new(
        config: GroupCoordinatorConfig,
        logs: Arc<dyn PartitionLogs>,
        cluster: Arc<dyn ClusterView>,
        environment: Environment,
    ) -> Self {
        let config = Arc::new(config);
        let runtime_config = RuntimeConfig {
            topic: OFFSETS_TOPIC.to_owned(),
            mailbox_capacity: config.mailbox_capacity,
            commit_timeout: config.commit_timeout,
            batch_bytes_max: config.batch_bytes_max,
            load_buffer_bytes: config.load_buffer_bytes,
        };
        let randomness = Arc::clone(&environment.randomness);
        let shard_config = Arc::clone(&config);
        let shard_cluster = Arc::clone(&cluster);
        let new_shard = move |_partition| GroupShard::new(Arc::clone(&shard_config), Arc::clone(&shard_cluster));
        let runtime = CoordinatorRuntime::new(runtime_config, logs, environment, new_shard);
        Self(Arc::new(Shared { config, runtime, cluster, randomness, partition_count: OnceLock::new() }))
    }

    /// Loads a partition of `__consumer_offsets` after this broker became its leader. Must be called in the order of
    /// epochs.
    pub fn elected(&self, partition: i32, leader_epoch: i32) {
        self.0.runtime.elected(partition, leader_epoch);
    }

    /// Stops coordinating a partition that this broker no longer leads. `leader_epoch` is the epoch of the new leader,
    /// or `None` if the partition is gone. Waiting requests are answered with `NOT_COORDINATOR`.
    pub fn resigned(&self, partition: i32, leader_epoch: Option<i32>) {
        self.0.runtime.resigned(partition, leader_epoch);
    }

    /// Removes the offsets of deleted topics and waits until the removal is committed. If a topic was created again
    /// under the same name, offsets committed for its new id are kept.
    pub async fn on_topics_deleted(&self, topics: &[(TopicName, TopicId)]) {
        if topics.is_empty() {
            return;
        }
        let topics: Arc<[(TopicName, Uuid)]> = topics.iter().map(|(name, id)| (name.clone(), id.0)).collect();
        join_all(self.0.runtime.partitions().into_iter().map(|partition| self.delete_offsets_of(partition, &topics)))
            .await;
    }

    async fn delete_offsets_of(&self, partition: i32, topics: &Arc<[(TopicName, Uuid)]>) {
        loop {
            match self.0.runtime.request(partition, GroupRequest::TopicsDeleted(Arc::clone(topics))).await {
                // The log may have offsets of these topics.
                Err(CoordinatorError::LoadInProgress) => sleep(DELETE_AGAIN_AFTER).await,
                // The next coordinator ignores them, because the topics are gone or have other ids.
                Err(error) => {
                    tracing::warn!(partition, %error, "cannot remove the offsets of deleted topics; they will expire");
                    return;
                }
                Ok(_) => return,
            }
        }
    }

    /// Stops the coordinator for good. From then on, requests are answered with `COORDINATOR_NOT_AVAILABLE`.
    pub async fn shutdown(&self) {
        self.0.runtime.shutdown().await;
    }

    /// The partition of `__consumer_offsets` that holds a group.
    #[must_use]
    pub fn partition_for(&self, group_id: &str) -> i32 {
        let shared = &self.0;
        let count = match shared.partition_count.get() {
            Some(count) => *count,
            None => {
                match shared.cluster.topic(OFFSETS_TOPIC).map(|topic| topic.partition_count).filter(|count| *count > 0)
                {
                    Some(count) => *shared.partition_count.get_or_init(|| count),
                    None => shared.config.offsets_topic_partitions.max(1),
                }
            }
        };
        partition_for(group_id, count)
    }

    /// Whether the partition is loaded and this broker serves its groups.
    #[must_use]
    pub fn is_active(&self, partition: i32) -> bool {
        self.0.runtime.is_active(partition)
    }

    fn ask(
        &self,
        group_id: &str,
        request: GroupRequest,
    ) -> impl Future<Output = Result<GroupReply, CoordinatorError>> + Send + use<> {
        self.0.runtime.request(self.partition_for(group_id), request)
    }

    /// JoinGroup, versions 0 to 9. Resolves when the join phase ends, or immediately if there is none to wait for.
    pub async fn join_group(&self, info: &RequestInfo, request: JoinGroupRequest) -> JoinGroupResponse {
        let version = info.api_version;
        let config = &self.0.config;
        let mut response = if request.group_id.is_empty() {
            join_error(&request.member_id, ErrorCode::InvalidGroupId)
        } else if request.session_timeout_ms < 0
            || !(config.session_timeout_min..=config.session_timeout_max)
                .contains(&milliseconds(request.session_timeout_ms))
        {
            join_error(&request.member_id, ErrorCode::InvalidSessionTimeout)
        } else if request.member_id.is_empty() && !fits_member_id(info, &request) {
            // Kafka notices only when it fails to write the response.
            join_error("", ErrorCode::UnknownServerError)
        } else {
            let group_id = request.group_id.clone();
            let join = self.join_of(info, request);
            match expect_reply!(self.ask(&group_id, GroupRequest::Join(Box::new(join))).await, Join) {
                Ok(response) => response,
                Err(error) => join_error("", error.error_code()),
            }
        };
        // The field is nullable since version 7, which also treats an empty name as null.
        if version >= 7 {
            response.protocol_name = response.protocol_name.filter(|name| !name.is_empty());
        } else {
            response.protocol_name.get_or_insert_default();
        }
        response
    }

    fn join_of(&self, info: &RequestInfo, request: JoinGroupRequest) -> Join {
        // Copies the metadata: a group must not keep a whole frame alive for a few bytes.
        let protocols = request
            .protocols
            .into_iter()
            .map(|protocol| Protocol { name: protocol.name, metadata: Bytes::copy_from_slice(&protocol.metadata) });
        Join {
            protocols: protocols.collect(),
            unique_suffix: if request.member_id.is_empty() { self.unique_suffix() } else { String::new() },
            group_id: request.group_id,
            member_id: request.member_id,
            instance_id: request.group_instance_id,
            client_id: info.client_id.clone(),
            // The way Java formats addresses.
            client_host: format!("/{}", info.client_address),
            session_timeout_ms: request.session_timeout_ms,
            rebalance_timeout_ms: if info.api_version == 0 {
                request.session_timeout_ms
            } else {
                request.rebalance_timeout_ms
            },
            protocol_type: request.protocol_type,
            requires_known_member_id: info.api_version >= 4,
            supports_skipping_assignment: info.api_version >= 9,
            visible: info.visible_topics.clone(),
        }
    }

    /// A random UUID in Java's text form.
    fn unique_suffix(&self) -> String {
        let mut bytes = [0_u8; 16];
        self.0.randomness.fill(&mut bytes);
        bytes[6] = (bytes[6] & 0x0f) | 0x40;
        bytes[8] = (bytes[8] & 0x3f) | 0x80;
        let number = u128::from_be_bytes(bytes);
        format!(
            "{:08x}-{:04x}-{:04x}-{:04x}-{:012x}",
            number >> 96,
            (number >> 80) & 0xffff,
            (number >> 64) & 0xffff,
            (number >> 48) & 0xffff,
            number & 0xffff_ffff_ffff
        )
    }

    /// SyncGroup, versions 0 to 5. Resolves when the leader's assignment is stored.
    pub async fn sync_group(&self, info: &RequestInfo, request: SyncGroupRequest) -> SyncGroupResponse {
        if info.api_version >= 5 && (request.protocol_type.is_none() || request.protocol_name.is_none()) {
            return sync_error(ErrorCode::InconsistentGroupProtocol);
        }
        if request.group_id.is_empty() {
            return sync_error(ErrorCode::InvalidGroupId);
        }
        let assignments = request
            .assignments
            .into_iter()
            .map(|assignment| (assignment.member_id, Bytes::copy_from_slice(&assignment.assignment)))
            .collect();
        let group_id = request.group_id.clone();
        let sync = Sync {
            group_id: request.group_id,
            generation_id: request.generation_id,
            member_id: request.member_id,
            instance_id: request.group_instance_id,
            protocol_type: request.protocol_type,
            protocol_name: request.protocol_name,
            assignments,
        };
        match expect_reply!(self.ask(&group_id, GroupRequest::Sync(Box::new(sync))).await, Sync) {
            Ok(response) => response,
            Err(error) => sync_error(error.error_code()),
        }
    }

    /// Heartbeat, versions 0 to 4. While the group's partition is loading, every heartbeat succeeds, so that members
    /// survive a change of coordinator.
    pub fn heartbeat(&self, request: HeartbeatRequest) -> impl Future<Output = HeartbeatResponse> + Send + use<> {
        let partition = (!request.group_id.is_empty()).then(|| self.partition_for(&request.group_id));
        let reply = partition.map(|partition| self.0.runtime.request(partition, GroupRequest::Heartbeat(request)));
        async move {
            let code = match reply {
                None => ErrorCode::InvalidGroupId,
                Some(reply) => match expect_reply!(reply.await, Heartbeat) {
                    Ok(code) => code,
                    Err(CoordinatorError::LoadInProgress) => ErrorCode::None,
                    Err(error) => error.error_code(),
                },
            };
            HeartbeatResponse { error_code: code.code(), ..HeartbeatResponse::default() }
        }
    }

    /// LeaveGroup, versions 0 to 5. Before version 3 there is only one member, whose error is returned at the top
    /// level.
    pub async fn leave_group(&self, info: &RequestInfo, request: LeaveGroupRequest) -> LeaveGroupResponse {
        let refuse = |code: ErrorCode| LeaveGroupResponse { error_code: code.code(), ..LeaveGroupResponse::default() };
        if request.group_id.is_empty() {
            return refuse(ErrorCode::InvalidGroupId);
        }
        let members = if info.api_version >= 3 {
            request.members
        } else {
            vec![MemberIdentity { member_id: request.member_id, ..MemberIdentity::default() }]
        };
        let leave = GroupRequest::Leave { group_id: request.group_id.clone(), members: members.clone() };
        let members = match expect_reply!(self.ask(&request.group_id, leave).await, Leave) {
            Ok(Ok(members)) => members,
            // The group does not exist, so none of the members is in it.
            Ok(Err(code)) => members
                .into_iter()
                .map(|member| MemberResponse {
                    member_id: member.member_id,
                    group_instance_id: member.group_instance_id,
                    error_code: code.code(),
                })
                .collect(),
            Err(error) => return refuse(error.error_code()),
        };
        if info.api_version >= 3 {
            LeaveGroupResponse { members, ..LeaveGroupResponse::default() }
        } else {
            let error_code = members.first().map_or(ErrorCode::None.code(), |member| member.error_code);
            LeaveGroupResponse { error_code, ..LeaveGroupResponse::default() }
        }
    }

    /// OffsetCommit, versions 2 to 10. Nonexistent topics and partitions are refused individually.
    pub fn offset_commit(
        &self,
        api_version: i16,
        request: OffsetCommitRequest,
    ) -> impl Future<Output = OffsetCommitResponse> + Send + use<> {
        let (response, commit) = self.commit_of(api_version, request);
        self.commit(response, commit)
    }

    /// TxnOffsetCommit, versions 0 to 5: commits offsets in a transaction. `check` is the condition for the first write of the
    /// transaction to the partition of the group.
    pub fn txn_offset_commit(
        &self,
        request: TxnOffsetCommitRequest,
        check: TransactionCheck,
    ) -> impl Future<Output = TxnOffsetCommitResponse> + Send + use<> {
        let partition_of = |partition: TxnOffsetCommitRequestPartition| OffsetCommitRequestPartition {
            partition_index: partition.partition_index,
            committed_offset: partition.committed_offset,
            committed_leader_epoch: partition.committed_leader_epoch,
            committed_metadata: partition.committed_metadata,
        };
        let topics = request.topics.into_iter().map(|topic| OffsetCommitRequestTopic {
            name: topic.name,
            partitions: topic.partitions.into_iter().map(partition_of).collect(),
            ..OffsetCommitRequestTopic::default()
        });
        let commit = OffsetCommitRequest {
            group_id: request.group_id,
            generation_id_or_member_epoch: request.generation_id,
            member_id: request.member_id,
            group_instance_id: request.group_instance_id,
            topics: topics.collect(),
            ..OffsetCommitRequest::default()
        };
        let (response, mut commit) = self.commit_of(OFFSET_COMMIT_BY_NAME, commit);
        if let Some(commit) = &mut commit {
            let (producer_id, producer_epoch) = (request.producer_id, request.producer_epoch);
            commit.transaction = Some(TransactionalProducer { producer_id, producer_epoch, check });
        }
        let committing = self.commit(response, commit);
        async move {
            let topics = committing.await.topics.into_iter().map(|topic| TxnOffsetCommitResponseTopic {
                name: topic.name,
                partitions: topic
                    .partitions
                    .into_iter()
                    .map(|partition| TxnOffsetCommitResponsePartition {
                        partition_index: partition.partition_index,
                        error_code: partition.error_code,
                    })
                    .collect(),
            });
            TxnOffsetCommitResponse { topics: topics.collect(), ..TxnOffsetCommitResponse::default() }
        }
    }

    /// Ends a transaction in a partition of `__consumer_offsets`, so that its offsets take effect or are discarded.
    ///
    /// # Errors
    /// The error code for the partition.
    pub async fn end_transaction(&self, partition: i32, ended: EndedTransaction) -> Result<(), ErrorCode> {
        self.0.runtime.end_transaction(partition, ended).await.map_err(|error| match error {
            CoordinatorError::NotCoordinator => ErrorCode::NotLeaderOrFollower,
            other => other.error_code(),
        })
    }

    /// Commits what is left to commit, and completes the response.
    fn commit(
        &self,
        mut response: OffsetCommitResponse,
        commit: Option<Commit>,
    ) -> impl Future<Output = OffsetCommitResponse> + Send + use<> {
        let reply = commit.map(|commit| {
            let partition = self.partition_for(&commit.group_id);
            self.0.runtime.request(partition, GroupRequest::Commit(commit))
        });
        async move {
            let Some(reply) = reply else { return response };
            let failed = match expect_reply!(reply.await, Commit) {
                Ok(Ok(refused)) => {
                    for (topic, partition, code) in refused {
                        response.topics[topic].partitions[partition].error_code = code.code();
                    }
                    return response;
                }
                Ok(Err(code)) => code,
                Err(error) => error.error_code(),
            };
            for partition in response.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
                if partition.error_code == ErrorCode::None.code() {
                    partition.error_code = failed.code();
                }
            }
            response
        }
    }

    /// Returns the response as far as it is known, and the request for the group's shard if there is anything left to
    /// commit.
    fn commit_of(&self, api_version: i16, request: OffsetCommitRequest) -> (OffsetCommitResponse, Option<Commit>) {
        let uses_topic_ids = api_version >= 10;
        let mut response =
            OffsetCommitResponse { topics: Vec::with_capacity(request.topics.len()), ..Default::default() };
        let mut topics = Vec::with_capacity(request.topics.len());
        for topic in request.topics {
            let resolved = if uses_topic_ids {
                self.0.cluster.topic_by_id(TopicId(topic.topic_id)).ok_or(ErrorCode::UnknownTopicId)
            } else {
                self.0.cluster.topic(&topic.name).ok_or(ErrorCode::UnknownTopicOrPartition)
            };
            // Kafka omits existing topics for which the request has no partitions.
            if resolved.is_ok() && topic.partitions.is_empty() {
                continue;
            }
            let mut answers = Vec::with_capacity(topic.partitions.len());
            let mut partitions = Vec::with_capacity(topic.partitions.len());
            for (partition_index, partition) in topic.partitions.into_iter().enumerate() {
                let code = match &resolved {
                    Err(code) => *code,
                    Ok(known) if !(0..known.partition_count).contains(&partition.partition_index) => {
                        ErrorCode::UnknownTopicOrPartition
                    }
                    Ok(_) => ErrorCode::None,
                };
                answers.push(OffsetCommitResponsePartition {
                    partition_index: partition.partition_index,
                    error_code: code.code(),
                });
                if code == ErrorCode::None {
                    partitions.push(CommitPartition {
                        index: partition_index,
                        partition: partition.partition_index,
                        offset: partition.committed_offset,
                        leader_epoch: leader_epoch(partition.committed_leader_epoch),
                        metadata: partition.committed_metadata.unwrap_or_default(),
                    });
                }
            }
            let index = response.topics.len();
            response.topics.push(OffsetCommitResponseTopic {
                name: topic.name,
                topic_id: topic.topic_id,
                partitions: answers,
            });
            if let Ok(known) = resolved
                && !partitions.is_empty()
            {
                topics.push(CommitTopic { index, name: known.name, topic_id: known.id.0, partitions });
            }
        }
        let commit = (!topics.is_empty()).then(|| Commit {
            group_id: request.group_id,
            generation_id: request.generation_id_or_member_epoch,
            member_id: request.member_id,
            instance_id: request.group_instance_id,
            retention_ms: (request.retention_time_ms != -1).then_some(request.retention_time_ms),
            topics,
            knows_member_epochs: api_version >= 9,
            transaction: None,
        });
        (response, commit)
    }

    /// OffsetFetch, versions 1 to 10. Before version 8 there is one group at the top level; later versions have
    /// several.
    pub async fn offset_fetch(&self, info: &RequestInfo, request: OffsetFetchRequest) -> OffsetFetchResponse {
        let version = info.api_version;
        if version >= 8 {
            let fetches =
                request.groups.into_iter().map(|group| self.fetch_group(version, group, request.require_stable));
            return OffsetFetchResponse { groups: join_all(fetches).await, ..OffsetFetchResponse::default() };
        }
        let topics = request.topics.map(|topics| {
            let topics = topics.into_iter().map(|topic| OffsetFetchRequestTopics {
                name: topic.name,
                topic_id: Uuid::ZERO,
                partition_indexes: topic.partition_indexes,
            });
            topics.collect()
        });
        let group =
            OffsetFetchRequestGroup { group_id: request.group_id, topics, ..OffsetFetchRequestGroup::default() };
        let group = self.fetch_group(version, group, request.require_stable).await;
        let topics = group.topics.into_iter().map(|topic| OffsetFetchResponseTopic {
            name: topic.name,
            partitions: topic
                .partitions
                .into_iter()
                .map(|partition| OffsetFetchResponsePartition {
                    partition_index: partition.partition_index,
                    committed_offset: partition.committed_offset,
                    committed_leader_epoch: partition.committed_leader_epoch,
                    metadata: partition.metadata,
                    error_code: partition.error_code,
                })
                .collect(),
        });
        OffsetFetchResponse { topics: topics.collect(), error_code: group.error_code, ..OffsetFetchResponse::default() }
    }

    async fn fetch_group(
        &self,
        version: i16,
        request: OffsetFetchRequestGroup,
        require_stable: bool,
    ) -> OffsetFetchResponseGroup {
        let uses_topic_ids = version >= 10;
        let topics = request
            .topics
            .map(|topics| topics.into_iter().map(|topic| self.fetch_topic(uses_topic_ids, topic)).collect::<Vec<_>>());
        // Before version 2, only partitions have an error code.
        let error_topics = if version < 2 { topics.clone() } else { None };
        let group_id = request.group_id.clone();
        let fetch = Fetch {
            group_id: request.group_id,
            member_id: request.member_id,
            member_epoch: request.member_epoch,
            topics,
            require_stable,
        };
        match expect_reply!(self.ask(&group_id, GroupRequest::Fetch(fetch)).await, Fetch) {
            Ok(mut group) => {
                if uses_topic_ids {
                    self.add_topic_ids(&mut group.topics);
                }
                group
            }
            Err(error) => {
                // Consumers do not expect COORDINATOR_NOT_AVAILABLE here; NOT_COORDINATOR makes them look up the
                // coordinator again.
                let code = match error {
                    CoordinatorError::NotAvailable => ErrorCode::NotCoordinator,
                    error => error.error_code(),
                };
                group_error(group_id, code, error_topics)
            }
        }
    }

    fn fetch_topic(&self, uses_topic_ids: bool, topic: OffsetFetchRequestTopics) -> FetchTopic {
        let mut name = topic.name;
        let mut refused = None;
        if uses_topic_ids {
            match self.0.cluster.topic_by_id(TopicId(topic.topic_id)) {
                Some(known) => known.name.as_str().clone_into(&mut name),
                None => refused = Some(ErrorCode::UnknownTopicId),
            }
        }
        FetchTopic { name, topic_id: topic.topic_id, partitions: topic.partition_indexes, refused }
    }

    /// Adds ids to topics that a fetch of all offsets returned by name. Topics that no longer exist have no id and are
    /// dropped. A topic that was requested by the zero id has neither name nor id, and stays.
    fn add_topic_ids(&self, topics: &mut Vec<OffsetFetchResponseTopics>) {
        topics.retain_mut(|topic| {
            if topic.topic_id.is_zero()
                && let Some(known) = self.0.cluster.topic(&topic.name)
            {
                topic.topic_id = known.id.0;
            }
            !topic.topic_id.is_zero() || topic.name.is_empty()
        });
    }

    /// DescribeGroups, versions 0 to 6. The caller adds the authorized operations.
    pub async fn describe_groups(&self, info: &RequestInfo, request: DescribeGroupsRequest) -> DescribeGroupsResponse {
        let reports_missing_groups = info.api_version >= 6;
        let described = request.groups.into_iter().map(|group_id| async move {
            let describe = GroupRequest::Describe { group_ids: vec![group_id.clone()], reports_missing_groups };
            match expect_reply!(self.ask(&group_id, describe).await, Describe) {
                Ok(groups) => groups,
                Err(error) => vec![DescribedGroup {
                    group_id,
                    error_code: error.error_code().code(),
                    ..DescribedGroup::default()
                }],
            }
        });
        let groups = join_all(described).await.into_iter().flatten().collect();
        DescribeGroupsResponse { groups, ..DescribeGroupsResponse::default() }
    }

    /// ListGroups, versions 0 to 5: the groups that this broker coordinates. Fails while any of its partitions is still
    /// loading.
    pub async fn list_groups(&self, _info: &RequestInfo, request: ListGroupsRequest) -> ListGroupsResponse {
        let list = || GroupRequest::List { states: request.states_filter.clone(), types: request.types_filter.clone() };
        let mut response = ListGroupsResponse::default();
        for reply in self.0.runtime.request_all(list).await {
            match expect_reply!(reply, List) {
                Ok(mut groups) => response.groups.append(&mut groups),
                // The partition has moved away: its new coordinator lists its groups.
                Err(CoordinatorError::NotCoordinator) => {}
                Err(error) => {
                    return ListGroupsResponse {
                        error_code: error.error_code().code(),
                        ..ListGroupsResponse::default()
                    };
                }
            }
        }
        response
    }

    /// The groups that this broker coordinates, without those whose partitions are being loaded.
    pub async fn summaries(&self) -> Vec<GroupSummary> {
        let replies = self.0.runtime.request_all(|| GroupRequest::Summarize).await;
        replies.into_iter().filter_map(|reply| expect_reply!(reply, Summarize).ok()).flatten().collect()
    }

    /// DeleteGroups, versions 0 to 2: removes empty groups and their offsets. A group that is named more than once is
    /// deleted and reported once.
    pub async fn delete_groups(&self, _info: &RequestInfo, request: DeleteGroupsRequest) -> DeleteGroupsResponse {
        let group_ids: BTreeSet<String> = request.groups_names.into_iter().collect();
        let deletions = group_ids.into_iter().map(|group_id| async move {
            let deletion = GroupRequest::DeleteGroups(vec![group_id.clone()]);
            let code = match expect_reply!(self.ask(&group_id, deletion).await, DeleteGroups) {
                Ok(results) => results.first().map_or(ErrorCode::GroupIdNotFound, |(_, code)| *code),
                Err(error) => error.error_code(),
            };
            DeletableGroupResult { group_id, error_code: code.code() }
        });
        DeleteGroupsResponse { results: join_all(deletions).await, ..DeleteGroupsResponse::default() }
    }

    /// OffsetDelete, version 0: removes offsets of topics that no member is subscribed to.
    pub async fn offset_delete(&self, _info: &RequestInfo, request: OffsetDeleteRequest) -> OffsetDeleteResponse {
        let refuse =
            |code: ErrorCode| OffsetDeleteResponse { error_code: code.code(), ..OffsetDeleteResponse::default() };
        if request.group_id.is_empty() {
            return refuse(ErrorCode::InvalidGroupId);
        }
        let partition = self.partition_for(&request.group_id);
        let reply = self.0.runtime.request(partition, GroupRequest::DeleteOffsets(request)).await;
        match expect_reply!(reply, DeleteOffsets) {
            Ok(response) => response,
            Err(error) => refuse(error.error_code()),
        }
    }
}

/// Whether a member id derived from the client's name still fits into a response.
fn fits_member_id(info: &RequestInfo, request: &JoinGroupRequest) -> bool {
    let prefix = request.group_instance_id.as_ref().unwrap_or(&info.client_id);
    prefix.len() + MEMBER_ID_SUFFIX_BYTES <= STRING_BYTES_MAX
}

/// An error that concerns a whole group. It is reported per partition if `topics` is given.
fn group_error(group_id: String, code: ErrorCode, topics: Option<Vec<FetchTopic>>) -> OffsetFetchResponseGroup {
    let Some(topics) = topics else {
        return OffsetFetchResponseGroup { group_id, error_code: code.code(), ..OffsetFetchResponseGroup::default() };
    };
    let topics = topics.into_iter().map(|topic| OffsetFetchResponseTopics {
        name: topic.name,
        topic_id: topic.topic_id,
        partitions: topic.partitions.into_iter().map(|partition| partition_without_offset(partition, code)).collect(),
    });
    OffsetFetchResponseGroup { group_id, topics: topics.collect(), ..OffsetFetchResponseGroup::default() }
}
