//! The handlers, with one file per API. A handler only translates between the protocol and the domain. Its request declares the API
//! key, the versions and what clients need to be allowed ([`Api`]).

mod add_offsets_to_txn;
mod add_partitions_to_txn;
mod add_raft_voter;
mod alter_client_quotas;
mod alter_configs;
mod alter_partition_reassignments;
mod alter_replica_log_dirs;
mod alter_share_group_offsets;
mod alter_user_scram_credentials;
pub(crate) mod api_versions;
pub(crate) mod authorized_operations;
mod consumer_group_describe;
mod consumer_group_heartbeat;
mod create_acls;
mod create_partitions;
mod create_topics;
mod delete_acls;
mod delete_groups;
mod delete_records;
mod delete_share_group_offsets;
mod delete_topics;
pub(crate) mod describe_acls;
mod describe_client_quotas;
pub(crate) mod describe_cluster;
pub(crate) mod describe_configs;
mod describe_groups;
mod describe_lag;
mod describe_log_dirs;
mod describe_producers;
pub(crate) mod describe_quorum;
mod describe_share_group_offsets;
mod describe_topic_partitions;
mod describe_transactions;
mod describe_user_scram_credentials;
mod elect_leaders;
mod end_txn;
mod fetch;
mod find_coordinator;
mod heartbeat;
mod incremental_alter_configs;
mod init_producer_id;
mod join_group;
mod leave_group;
mod list_config_resources;
mod list_groups;
mod list_offsets;
pub(crate) mod list_partition_reassignments;
mod list_transactions;
mod metadata;
mod offset_commit;
mod offset_delete;
mod offset_fetch;
mod offset_for_leader_epoch;
mod produce;
mod remove_raft_voter;
mod sasl_authenticate;
mod sasl_handshake;
mod share_acknowledge;
mod share_fetch;
mod share_group_describe;
mod share_group_heartbeat;
mod streams_group_describe;
mod streams_group_heartbeat;
mod sync_group;
mod txn_offset_commit;
mod unregister_broker;
mod update_features;
mod write_txn_markers;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dohle_config::ServerConfig;
use dohle_network::{Outcome, Response};
use dohle_protocol::header::encode_response_header;
use dohle_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, AddRaftVoterRequest, AlterClientQuotasRequest,
    AlterConfigsRequest, AlterPartitionReassignmentsRequest, AlterReplicaLogDirsRequest, AlterShareGroupOffsetsRequest,
    AlterUserScramCredentialsRequest, ApiVersionsRequest, ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest,
    CreateAclsRequest, CreatePartitionsRequest, CreateTopicsRequest, DeleteAclsRequest, DeleteGroupsRequest,
    DeleteRecordsRequest, DeleteShareGroupOffsetsRequest, DeleteTopicsRequest, DescribeAclsRequest,
    DescribeClientQuotasRequest, DescribeClusterRequest, DescribeConfigsRequest, DescribeGroupsRequest,
    DescribeLagRequest, DescribeLogDirsRequest, DescribeProducersRequest, DescribeQuorumRequest,
    DescribeShareGroupOffsetsRequest, DescribeTopicPartitionsRequest, DescribeTransactionsRequest,
    DescribeUserScramCredentialsRequest, ElectLeadersRequest, EndTxnRequest, FindCoordinatorRequest, HeartbeatRequest,
    IncrementalAlterConfigsRequest, InitProducerIdRequest, JoinGroupRequest, LeaveGroupRequest,
    ListConfigResourcesRequest, ListGroupsRequest, ListOffsetsRequest, ListPartitionReassignmentsRequest,
    ListTransactionsRequest, MetadataRequest, OffsetCommitRequest, OffsetDeleteRequest, OffsetFetchRequest,
    OffsetForLeaderEpochRequest, RemoveRaftVoterRequest, SaslAuthenticateRequest, SaslHandshakeRequest,
    ShareAcknowledgeRequest, ShareFetchRequest, ShareGroupDescribeRequest, ShareGroupHeartbeatRequest,
    StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest, SyncGroupRequest, TxnOffsetCommitRequest,
    UnregisterBrokerRequest, UpdateFeaturesRequest, WriteTxnMarkersRequest,
};
use dohle_protocol::{ApiKey, DecodeError, Message, Reader, Request as _, VersionRange, Writer};
use futures_util::future::BoxFuture;
use tokio::time::sleep;

use crate::door::api::{Api, Completion, Screening};
use crate::door::entrance::malformed;
pub(crate) use crate::door::request_context::RequestContext;
pub(crate) use produce::ProduceTurn;

/// The result of a handler.
pub(crate) enum Answer<R> {
    /// The response.
    Now(R),
    /// A response that is sent later. The connection's next frames are only decoded in the meantime if the API permits
    /// overlapping requests.
    Later(BoxFuture<'static, R>),
    /// No response, with the reason. Kafka cannot parse the request either, so the connection is closed.
    Malformed(&'static str),
}

impl<R: Send + 'static> Answer<R> {
    /// Completes the response, whenever it is there.
    fn completed(self, complete: Completion<R>) -> Self {
        match self {
            Self::Now(mut response) => {
                complete(&mut response);
                Self::Now(response)
            }
            Self::Later(response) => Self::Later(Box::pin(async move {
                let mut response = response.await;
                complete(&mut response);
                response
            })),
            Self::Malformed(why) => Self::Malformed(why),
        }
    }
}

/// The clients' message for INVALID_REQUEST. Kafka uses it if there is no specific message.
pub(crate) const INVALID_REQUEST: &str = "This most likely occurs because of a request being malformed by the client \
                                          library or the message was sent to an incompatible broker. See the broker \
                                          logs for more details.";

/// How much later than a client this broker may notice that another broker's process has died.
const FIRST_SIGN_MAX: Duration = Duration::from_millis(5);
/// Kafka's message for UNSUPPORTED_VERSION.
const UNSUPPORTED_VERSION: &str = "The version of API is not supported.";

/// Declares the handlers whose requests and responses are generated messages, by module.
macro_rules! handlers {
    ($($module:ident: $request:ident),* $(,)?) => {
        /// Returns all supported APIs of Kafka with their advertised versions.
        pub(crate) fn advertised_apis() -> impl Iterator<Item = (ApiKey, VersionRange)> {
            let mut apis = vec![
                (ApiKey::Produce, produce::ADVERTISED_VERSIONS),
                (ApiKey::Fetch, fetch::VERSIONS),
                $(($request::KEY, $request::VERSIONS),)*
            ];
            // Only for other nodes of ours.
            apis.retain(|(key, _)| *key != ApiKey::DescribeLag);
            apis.sort_by_key(|(key, _)| *key);
            apis.into_iter()
        }

        /// Returns the supported versions of an API, or `None` if the API is not supported.
        pub(crate) fn served_versions(key: ApiKey) -> Option<VersionRange> {
            match key {
                ApiKey::Produce => Some(produce::VERSIONS),
                ApiKey::Fetch => Some(fetch::VERSIONS),
                $($request::KEY => Some($request::VERSIONS),)*
                _ => None,
            }
        }

        async fn dispatch_message(
            context: &RequestContext<'_>,
            key: ApiKey,
            body: &Bytes,
        ) -> Result<Outcome, DecodeError> {
            match key {
                $($request::KEY => {
                    let mut request: $request = decode(context, body)?;
                    let answer = match context.screen(&mut request) {
                        Screening::Allowed => $module::handle(context, request).await,
                        Screening::Partly(complete) => $module::handle(context, request).await.completed(complete),
                        Screening::Refused(response) => Answer::Now(response),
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
    alter_partition_reassignments: AlterPartitionReassignmentsRequest,
    alter_replica_log_dirs: AlterReplicaLogDirsRequest,
    alter_share_group_offsets: AlterShareGroupOffsetsRequest,
    alter_user_scram_credentials: AlterUserScramCredentialsRequest,
    api_versions: ApiVersionsRequest,
    consumer_group_describe: ConsumerGroupDescribeRequest,
    consumer_group_heartbeat: ConsumerGroupHeartbeatRequest,
    create_acls: CreateAclsRequest,
    create_partitions: CreatePartitionsRequest,
    create_topics: CreateTopicsRequest,
    delete_acls: DeleteAclsRequest,
    delete_groups: DeleteGroupsRequest,
    delete_records: DeleteRecordsRequest,
    delete_share_group_offsets: DeleteShareGroupOffsetsRequest,
    delete_topics: DeleteTopicsRequest,
    describe_acls: DescribeAclsRequest,
    describe_client_quotas: DescribeClientQuotasRequest,
    describe_cluster: DescribeClusterRequest,
    describe_configs: DescribeConfigsRequest,
    describe_groups: DescribeGroupsRequest,
    describe_lag: DescribeLagRequest,
    describe_log_dirs: DescribeLogDirsRequest,
    describe_producers: DescribeProducersRequest,
    describe_quorum: DescribeQuorumRequest,
    describe_share_group_offsets: DescribeShareGroupOffsetsRequest,
    describe_topic_partitions: DescribeTopicPartitionsRequest,
    describe_transactions: DescribeTransactionsRequest,
    describe_user_scram_credentials: DescribeUserScramCredentialsRequest,
    elect_leaders: ElectLeadersRequest,
    end_txn: EndTxnRequest,
    find_coordinator: FindCoordinatorRequest,
    heartbeat: HeartbeatRequest,
    incremental_alter_configs: IncrementalAlterConfigsRequest,
    init_producer_id: InitProducerIdRequest,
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
    remove_raft_voter: RemoveRaftVoterRequest,
    sasl_authenticate: SaslAuthenticateRequest,
    sasl_handshake: SaslHandshakeRequest,
    share_acknowledge: ShareAcknowledgeRequest,
    share_fetch: ShareFetchRequest,
    share_group_describe: ShareGroupDescribeRequest,
    share_group_heartbeat: ShareGroupHeartbeatRequest,
    streams_group_describe: StreamsGroupDescribeRequest,
    streams_group_heartbeat: StreamsGroupHeartbeatRequest,
    sync_group: SyncGroupRequest,
    txn_offset_commit: TxnOffsetCommitRequest,
    unregister_broker: UnregisterBrokerRequest,
    update_features: UpdateFeaturesRequest,
    write_txn_markers: WriteTxnMarkersRequest,
}

/// Adds the version of an API that is still in development if the configuration permits it.
pub(crate) fn with_unstable(key: ApiKey, stable: VersionRange, config: &ServerConfig) -> VersionRange {
    let has_unstable = key == ApiKey::InitProducerId && config.unstable_api_versions_enable;
    if has_unstable { VersionRange::new(stable.min, init_producer_id::UNSTABLE_VERSION) } else { stable }
}

/// Runs stage one of a request.
pub(crate) async fn dispatch(
    context: &RequestContext<'_>,
    key: ApiKey,
    body: &Bytes,
    turn: &mut ProduceTurn,
) -> Result<Outcome, DecodeError> {
    match key {
        ApiKey::Produce => match produce::handle(context, body, turn)? {
            produce::Handling::Done(outcome) => Ok(outcome),
            produce::Handling::Checking(checking) => Ok(checking.await),
        },
        ApiKey::Fetch => fetch::handle(context, body),
        ApiKey::Metadata | ApiKey::FindCoordinator if has_peers(context) => {
            Box::pin(dispatch_after_election(context, key, body)).await
        }
        // Boxed. Otherwise, the task of every connection would be as large as the largest of these futures.
        _ => Box::pin(dispatch_message(context, key, body)).await,
    }
}

/// Whether the cluster has other live brokers.
fn has_peers(context: &RequestContext<'_>) -> bool {
    context.image.brokers().any(|broker| !broker.fenced && broker.id != context.broker.node_id)
}

/// Waits for the controller's decision about brokers that seem to be gone, so that the response does not name them.
///
/// When a process dies, the system closes its connections one after the other, so a client may notice the death before this
/// broker does. Such a client interrupts its Produce or Fetch requests to ask for other leaders, and only that request waits for a
/// first sign. Clients that bootstrap, admin clients and tools are answered at once, and so is a client that asks again.
async fn dispatch_after_election(
    context: &RequestContext<'_>,
    key: ApiKey,
    body: &Bytes,
) -> Result<Outcome, DecodeError> {
    let broker = context.broker;
    let previous = context.connection.previous_api_key().and_then(ApiKey::from_code);
    if broker.suspected.is_empty() && matches!(previous, Some(ApiKey::Produce | ApiKey::Fetch)) {
        sleep(FIRST_SIGN_MAX).await;
    }
    broker.suspected.settled(&broker.image, broker.published.clone()).await;
    let (access, meter) = (context.access.clone(), context.meter.clone());
    let context = RequestContext { image: broker.image.load_full(), access, meter, ..*context };
    dispatch_message(&context, key, body).await
}

fn decode<R: Message>(context: &RequestContext<'_>, body: &Bytes) -> Result<R, DecodeError> {
    // As in Kafka, trailing bytes are ignored.
    R::decode(&mut Reader::new(body), context.header.api_version)
}

fn finish<R: Message + Send + 'static>(context: &RequestContext<'_>, key: ApiKey, answer: Answer<R>) -> Outcome {
    let version = context.header.api_version;
    let correlation_id = context.header.correlation_id;
    let (broker, meter) = (Arc::clone(context.broker), context.meter.clone());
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

/// Encodes a response.
pub(crate) fn encode<R: Message>(key: ApiKey, version: i16, correlation_id: i32, response: &R) -> Response {
    let mut writer = Response::writer();
    encode_response_header(&mut writer, key, version, correlation_id);
    response.encode(&mut writer, version);
    Response::from_writer(writer)
}

/// Returns a writer for a response of `key`, with the header already written.
fn response_writer(key: ApiKey, version: i16, correlation_id: i32) -> Writer {
    let mut writer = Response::writer();
    encode_response_header(&mut writer, key, version, correlation_id);
    writer
}
