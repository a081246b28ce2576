//! The handlers, with one file per API. A handler only translates between the protocol and the domain. Its request
//! declares the API key, the versions and what clients need to be allowed ([`Api`]). The handlers for the listeners of
//! controllers are in [`controller`].

mod accept_loss;
mod add_offsets_to_txn;
mod add_partitions_to_txn;
mod add_raft_voter;
mod alter_client_quotas;
mod alter_configs;
mod alter_mirror;
mod alter_partition_reassignments;
mod alter_replica_log_dirs;
mod alter_share_group_offsets;
mod alter_user_scram_credentials;
mod altered_configs;
pub(crate) mod api_versions;
mod authorized_operations;
mod check_mirror;
mod check_replicas;
mod claim_bucket;
mod consumer_group_describe;
mod consumer_group_heartbeat;
pub(crate) mod controller;
mod create_acls;
mod create_delegation_token;
mod create_partitions;
mod create_topics;
mod cut_over_mirror;
pub(crate) mod delegation_tokens;
mod delete_acls;
mod delete_groups;
mod delete_records;
mod delete_share_group_offsets;
mod delete_share_group_state;
mod delete_topics;
mod describe_acls;
mod describe_client_quotas;
mod describe_clients;
mod describe_clock;
mod describe_cluster;
mod describe_configs;
mod describe_damage;
pub(crate) mod describe_delegation_token;
mod describe_group_lag;
mod describe_groups;
mod describe_lag;
mod describe_lag_history;
mod describe_log_dirs;
mod describe_mirrors;
pub(crate) mod describe_node_security;
mod describe_open_transactions;
mod describe_out_of_sync_replicas;
mod describe_producers;
mod describe_programs;
mod describe_quorum;
pub(crate) mod describe_quorum_outage;
mod describe_rebalances;
mod describe_remote_storage;
mod describe_share_group_health;
mod describe_share_group_offsets;
mod describe_stray_partitions;
mod describe_topic_partitions;
mod describe_topic_rules;
mod describe_traffic;
mod describe_transactions;
mod describe_user_scram_credentials;
mod described_groups;
mod elect_leaders;
mod end_txn;
mod expire_delegation_token;
pub(crate) mod fetch;
mod fetch_log_state;
mod fetch_repair;
mod find_coordinator;
mod get_telemetry_subscriptions;
mod heartbeat;
mod incremental_alter_configs;
mod init_producer_id;
mod initialize_share_group_state;
mod join_group;
mod leave_group;
mod list_config_resources;
mod list_groups;
mod list_offsets;
mod list_partition_reassignments;
mod list_transactions;
mod metadata;
mod offset_commit;
mod offset_delete;
mod offset_fetch;
mod offset_for_leader_epoch;
pub(crate) mod produce;
mod push_telemetry;
mod read_share_group_state;
mod read_share_group_state_summary;
mod remove_raft_voter;
mod renew_delegation_token;
mod restore_topic;
mod sasl_authenticate;
mod sasl_handshake;
mod share_acknowledge;
pub(crate) mod share_fetch;
mod share_group_describe;
mod share_group_heartbeat;
mod share_group_state;
mod streams_group_describe;
mod streams_group_heartbeat;
mod streams_group_topology_description_update;
mod sync_group;
mod sync_mirror;
mod txn_offset_commit;
mod unregister_broker;
mod unregister_controller;
mod update_features;
mod write_share_group_state;
mod write_txn_markers;

use std::sync::Arc;

use bytes::Bytes;
use dohle_config::ServerConfig;
use dohle_network::Outcome;
use dohle_protocol::messages::{
    AcceptLossRequest, AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, AddRaftVoterRequest,
    AlterClientQuotasRequest, AlterConfigsRequest, AlterMirrorRequest,
    AlterPartitionReassignmentsRequest, AlterReplicaLogDirsRequest, AlterShareGroupOffsetsRequest,
    AlterUserScramCredentialsRequest, ApiVersionsRequest, CheckMirrorRequest, CheckReplicasRequest,
    ClaimBucketRequest, ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest,
    CreateAclsRequest, CreateDelegationTokenRequest, CreatePartitionsRequest, CreateTopicsRequest,
    CutOverMirrorRequest, DeleteAclsRequest, DeleteGroupsRequest, DeleteRecordsRequest,
    DeleteShareGroupOffsetsRequest, DeleteShareGroupStateRequest, DeleteTopicsRequest,
    DescribeAclsRequest, DescribeClientQuotasRequest, DescribeClientsRequest, DescribeClockRequest,
    DescribeClusterRequest, DescribeConfigsRequest, DescribeDamageRequest,
    DescribeDelegationTokenRequest, DescribeGroupLagRequest, DescribeGroupsRequest,
    DescribeLagHistoryRequest, DescribeLagRequest, DescribeLogDirsRequest, DescribeMirrorsRequest,
    DescribeNodeSecurityRequest, DescribeOpenTransactionsRequest, DescribeOutOfSyncReplicasRequest,
    DescribeProducersRequest, DescribeProgramsRequest, DescribeQuorumOutageRequest,
    DescribeQuorumRequest, DescribeRebalancesRequest, DescribeRemoteStorageRequest,
    DescribeShareGroupHealthRequest, DescribeShareGroupOffsetsRequest,
    DescribeStrayPartitionsRequest, DescribeTopicPartitionsRequest, DescribeTopicRulesRequest,
    DescribeTrafficRequest, DescribeTransactionsRequest, DescribeUserScramCredentialsRequest,
    ElectLeadersRequest, EndTxnRequest, ExpireDelegationTokenRequest, FetchLogStateRequest,
    FetchRepairRequest, FindCoordinatorRequest, GetTelemetrySubscriptionsRequest, HeartbeatRequest,
    IncrementalAlterConfigsRequest, InitProducerIdRequest, InitializeShareGroupStateRequest,
    JoinGroupRequest, LeaveGroupRequest, ListConfigResourcesRequest, ListGroupsRequest,
    ListOffsetsRequest, ListPartitionReassignmentsRequest, ListTransactionsRequest,
    MetadataRequest, OffsetCommitRequest, OffsetDeleteRequest, OffsetFetchRequest,
    OffsetForLeaderEpochRequest, PushTelemetryRequest, ReadShareGroupStateRequest,
    ReadShareGroupStateSummaryRequest, RemoveRaftVoterRequest, RenewDelegationTokenRequest,
    RestoreTopicRequest, SaslAuthenticateRequest, SaslHandshakeRequest, ShareAcknowledgeRequest,
    ShareGroupDescribeRequest, ShareGroupHeartbeatRequest, StreamsGroupDescribeRequest,
    StreamsGroupHeartbeatRequest, StreamsGroupTopologyDescriptionUpdateRequest, SyncGroupRequest,
    SyncMirrorRequest, TxnOffsetCommitRequest, UnregisterBrokerRequest,
    UnregisterControllerRequest, UpdateFeaturesRequest, WriteShareGroupStateRequest,
    WriteTxnMarkersRequest,
};
use dohle_protocol::{ApiKey, DecodeError, Message, Reader, Request as _, VersionRange};

use crate::accounting::admission::MustWait;
use crate::authorization::api::{Api, Authorization};
use crate::request::context::RequestContext;
use crate::request::response::{Answer, encode, malformed, response_writer};

/// The clients' message for INVALID_REQUEST. Kafka uses it if there is no specific message.
pub(crate) const INVALID_REQUEST: &str = "This most likely occurs because of a request being malformed by the client \
                                          library or the message was sent to an incompatible broker. See the broker \
                                          logs for more details.";

/// The factor by which a request of another node may have more elements than a client's, because it gathers the calls
/// of many clients.
const NODE_ELEMENTS_FACTOR: usize = 8;

/// Why a handler has returned before its request had any effect.
#[derive(Debug)]
pub(crate) enum NotHandled {
    /// The request cannot be decoded, which closes its connection.
    Malformed(DecodeError),
    /// The request waits for memory, and is handled again.
    MustWait(MustWait),
}

impl From<DecodeError> for NotHandled {
    fn from(error: DecodeError) -> Self {
        Self::Malformed(error)
    }
}

/// Declares the handlers whose requests and responses are generated messages, by module.
macro_rules! handlers {
    ($($module:ident: $request:ident),* $(,)?) => {
        /// Returns all supported APIs with their advertised versions.
        pub(crate) fn advertised_apis() -> impl Iterator<Item = (ApiKey, VersionRange)> {
            let mut apis = vec![
                (ApiKey::Produce, produce::ADVERTISED_VERSIONS),
                (ApiKey::Fetch, fetch::VERSIONS),
                (ApiKey::ShareFetch, share_fetch::VERSIONS),
                (ApiKey::DescribeConfigs, DescribeConfigsRequest::VERSIONS),
                $(($request::KEY, $request::VERSIONS),)*
            ];
            apis.sort_by_key(|(key, _)| *key);
            apis.into_iter()
        }

        /// Returns the supported versions of an API, or `None` if the API is not supported.
        pub(crate) fn served_versions(key: ApiKey) -> Option<VersionRange> {
            match key {
                ApiKey::Produce => Some(produce::VERSIONS),
                ApiKey::Fetch => Some(fetch::VERSIONS),
                ApiKey::ShareFetch => Some(share_fetch::VERSIONS),
                ApiKey::DescribeConfigs => Some(DescribeConfigsRequest::VERSIONS),
                $($request::KEY => Some($request::VERSIONS),)*
                _ => None,
            }
        }

        /// Decodes, authorizes and handles a request of a served API other than Produce, Fetch and ShareFetch.
        pub(crate) async fn handle(
            context: &RequestContext<'_>,
            key: ApiKey,
            body: &Bytes,
        ) -> Result<Outcome, NotHandled> {
            match key {
                ApiKey::DescribeConfigs => describe_configs::handle(context, body),
                $($request::KEY => {
                    let mut request: $request = decode(context, body)?;
                    if context.connection.is_memory_limited() {
                        request.limit_repeats();
                    }
                    let answer = match context.authorize(&mut request) {
                        Authorization::Allowed => $module::handle(context, request).await,
                        Authorization::Partial(complete) => $module::handle(context, request).await.completed(complete),
                        Authorization::Denied(response) => Answer::Now(response),
                    };
                    Ok(finish(context, key, answer))
                })*
                _ => unreachable!("the versions of {key:?} were checked"),
            }
        }
    };
}

handlers! {
    add_offsets_to_txn: AddOffsetsToTxnRequest,
    add_partitions_to_txn: AddPartitionsToTxnRequest,
    add_raft_voter: AddRaftVoterRequest,
    alter_client_quotas: AlterClientQuotasRequest,
    alter_configs: AlterConfigsRequest,
    alter_mirror: AlterMirrorRequest,
    alter_partition_reassignments: AlterPartitionReassignmentsRequest,
    alter_replica_log_dirs: AlterReplicaLogDirsRequest,
    alter_share_group_offsets: AlterShareGroupOffsetsRequest,
    alter_user_scram_credentials: AlterUserScramCredentialsRequest,
    api_versions: ApiVersionsRequest,
    check_mirror: CheckMirrorRequest,
    consumer_group_describe: ConsumerGroupDescribeRequest,
    consumer_group_heartbeat: ConsumerGroupHeartbeatRequest,
    create_acls: CreateAclsRequest,
    create_delegation_token: CreateDelegationTokenRequest,
    create_partitions: CreatePartitionsRequest,
    create_topics: CreateTopicsRequest,
    cut_over_mirror: CutOverMirrorRequest,
    delete_acls: DeleteAclsRequest,
    delete_groups: DeleteGroupsRequest,
    delete_records: DeleteRecordsRequest,
    delete_share_group_offsets: DeleteShareGroupOffsetsRequest,
    delete_share_group_state: DeleteShareGroupStateRequest,
    delete_topics: DeleteTopicsRequest,
    describe_acls: DescribeAclsRequest,
    describe_client_quotas: DescribeClientQuotasRequest,
    describe_clients: DescribeClientsRequest,
    describe_cluster: DescribeClusterRequest,
    describe_delegation_token: DescribeDelegationTokenRequest,
    describe_group_lag: DescribeGroupLagRequest,
    describe_groups: DescribeGroupsRequest,
    describe_lag: DescribeLagRequest,
    fetch_log_state: FetchLogStateRequest,
    accept_loss: AcceptLossRequest,
    check_replicas: CheckReplicasRequest,
    claim_bucket: ClaimBucketRequest,
    describe_clock: DescribeClockRequest,
    describe_damage: DescribeDamageRequest,
    fetch_repair: FetchRepairRequest,
    describe_lag_history: DescribeLagHistoryRequest,
    describe_log_dirs: DescribeLogDirsRequest,
    describe_mirrors: DescribeMirrorsRequest,
    describe_node_security: DescribeNodeSecurityRequest,
    describe_open_transactions: DescribeOpenTransactionsRequest,
    describe_out_of_sync_replicas: DescribeOutOfSyncReplicasRequest,
    describe_producers: DescribeProducersRequest,
    describe_programs: DescribeProgramsRequest,
    describe_quorum: DescribeQuorumRequest,
    describe_quorum_outage: DescribeQuorumOutageRequest,
    describe_rebalances: DescribeRebalancesRequest,
    describe_remote_storage: DescribeRemoteStorageRequest,
    describe_share_group_health: DescribeShareGroupHealthRequest,
    describe_share_group_offsets: DescribeShareGroupOffsetsRequest,
    describe_stray_partitions: DescribeStrayPartitionsRequest,
    describe_topic_partitions: DescribeTopicPartitionsRequest,
    describe_topic_rules: DescribeTopicRulesRequest,
    describe_traffic: DescribeTrafficRequest,
    describe_transactions: DescribeTransactionsRequest,
    describe_user_scram_credentials: DescribeUserScramCredentialsRequest,
    elect_leaders: ElectLeadersRequest,
    end_txn: EndTxnRequest,
    expire_delegation_token: ExpireDelegationTokenRequest,
    find_coordinator: FindCoordinatorRequest,
    get_telemetry_subscriptions: GetTelemetrySubscriptionsRequest,
    heartbeat: HeartbeatRequest,
    incremental_alter_configs: IncrementalAlterConfigsRequest,
    init_producer_id: InitProducerIdRequest,
    initialize_share_group_state: InitializeShareGroupStateRequest,
    join_group: JoinGroupRequest,
    leave_group: LeaveGroupRequest,
    list_config_resources: ListConfigResourcesRequest,
    list_groups: ListGroupsRequest,
    list_offsets: ListOffsetsRequest,
    list_partition_reassignments: ListPartitionReassignmentsRequest,
    list_transactions: ListTransactionsRequest,
    metadata: MetadataRequest,
    offset_commit: OffsetCommitRequest,
    offset_delete: OffsetDeleteRequest,
    offset_fetch: OffsetFetchRequest,
    offset_for_leader_epoch: OffsetForLeaderEpochRequest,
    push_telemetry: PushTelemetryRequest,
    read_share_group_state: ReadShareGroupStateRequest,
    read_share_group_state_summary: ReadShareGroupStateSummaryRequest,
    remove_raft_voter: RemoveRaftVoterRequest,
    renew_delegation_token: RenewDelegationTokenRequest,
    restore_topic: RestoreTopicRequest,
    sasl_authenticate: SaslAuthenticateRequest,
    sasl_handshake: SaslHandshakeRequest,
    share_acknowledge: ShareAcknowledgeRequest,
    share_group_describe: ShareGroupDescribeRequest,
    share_group_heartbeat: ShareGroupHeartbeatRequest,
    streams_group_describe: StreamsGroupDescribeRequest,
    streams_group_heartbeat: StreamsGroupHeartbeatRequest,
    streams_group_topology_description_update: StreamsGroupTopologyDescriptionUpdateRequest,
    sync_group: SyncGroupRequest,
    sync_mirror: SyncMirrorRequest,
    txn_offset_commit: TxnOffsetCommitRequest,
    unregister_broker: UnregisterBrokerRequest,
    unregister_controller: UnregisterControllerRequest,
    update_features: UpdateFeaturesRequest,
    write_share_group_state: WriteShareGroupStateRequest,
    write_txn_markers: WriteTxnMarkersRequest,
}

/// Adds the version of an API that is still in development if the configuration permits it.
pub(crate) fn with_unstable(
    key: ApiKey,
    stable: VersionRange,
    config: &ServerConfig,
) -> VersionRange {
    let has_unstable = key == ApiKey::InitProducerId && config.unstable_api_versions_enable;
    if has_unstable {
        VersionRange::new(stable.min, init_producer_id::UNSTABLE_VERSION)
    } else {
        stable
    }
}

/// Reads the body of a request within the broker's limits. A handler does so before anything else, because it is called
/// again for a request that had to wait for memory.
fn read<R>(
    context: &RequestContext<'_>,
    body: &Bytes,
    decode: fn(&mut Reader<'_>, i16) -> Result<R, DecodeError>,
) -> Result<R, NotHandled> {
    let factor = if context.admission.is_some() {
        1
    } else {
        NODE_ELEMENTS_FACTOR
    };

    let budget = context.broker.request_elements.as_ref();
    let elements_max = budget.map_or(usize::MAX, |budget| {
        budget.elements().saturating_mul(factor)
    });

    let mut reader = Reader::new(body).with_elements_max(elements_max);
    let allowed = reader.elements_left();

    // As in Kafka, trailing bytes are ignored.
    let request = decode(&mut reader, context.header.api_version)?;

    if let Some(admission) = context.admission {
        admission
            .admit(allowed - reader.elements_left())
            .map_err(NotHandled::MustWait)?;
    }

    Ok(request)
}

/// Reads the body of a request that is a generated message.
fn decode<R: Message>(context: &RequestContext<'_>, body: &Bytes) -> Result<R, NotHandled> {
    read(context, body, R::decode)
}

/// Counts the errors in a handler's response, throttles it and encodes it, now or once it is ready.
fn finish<R: Message + Send + 'static>(
    context: &RequestContext<'_>,
    key: ApiKey,
    answer: Answer<R>,
) -> Outcome {
    let version = context.header.api_version;
    let correlation_id = context.header.correlation_id;
    let broker = Arc::clone(context.broker);
    let meter = context.meter.clone();

    let encode = move |mut response: R| {
        broker.request_errors.count_all(key, &response);
        let delay = meter.throttle(&mut response);
        encode(key, version, correlation_id, &response).with_throttle(delay)
    };

    match answer {
        Answer::Now(response) => Outcome::Now(encode(response)),
        Answer::Later(later) => Outcome::Later(Box::pin(async move { encode(later.await) })),
        Answer::Malformed(why) => malformed(context.header, key, &why),
    }
}
