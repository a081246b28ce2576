//! Which response and API key belong to a request.

use dohle_protocol::{ApiKey, Message, messages};

/// A request, with its response.
pub trait Call: Message {
    /// The API's key.
    const KEY: ApiKey;
    /// The message that answers this one.
    type Response: Message;
}

macro_rules! calls {
    ($($api:ident $request:ident $response:ident),* $(,)?) => {
        $(impl Call for messages::$request {
            const KEY: ApiKey = ApiKey::$api;
            type Response = messages::$response;
        })*
    };
}

calls! {
    AddPartitionsToTxn AddPartitionsToTxnRequest AddPartitionsToTxnResponse,
    AddRaftVoter AddRaftVoterRequest AddRaftVoterResponse,
    AlterClientQuotas AlterClientQuotasRequest AlterClientQuotasResponse,
    AlterPartitionReassignments AlterPartitionReassignmentsRequest AlterPartitionReassignmentsResponse,
    AlterReplicaLogDirs AlterReplicaLogDirsRequest AlterReplicaLogDirsResponse,
    AlterUserScramCredentials AlterUserScramCredentialsRequest AlterUserScramCredentialsResponse,
    ApiVersions ApiVersionsRequest ApiVersionsResponse,
    ConsumerGroupDescribe ConsumerGroupDescribeRequest ConsumerGroupDescribeResponse,
    ConsumerGroupHeartbeat ConsumerGroupHeartbeatRequest ConsumerGroupHeartbeatResponse,
    CreateAcls CreateAclsRequest CreateAclsResponse,
    CreatePartitions CreatePartitionsRequest CreatePartitionsResponse,
    CreateTopics CreateTopicsRequest CreateTopicsResponse,
    DeleteAcls DeleteAclsRequest DeleteAclsResponse,
    DeleteGroups DeleteGroupsRequest DeleteGroupsResponse,
    DeleteRecords DeleteRecordsRequest DeleteRecordsResponse,
    DeleteTopics DeleteTopicsRequest DeleteTopicsResponse,
    DescribeAcls DescribeAclsRequest DescribeAclsResponse,
    DescribeClientQuotas DescribeClientQuotasRequest DescribeClientQuotasResponse,
    DescribeCluster DescribeClusterRequest DescribeClusterResponse,
    DescribeConfigs DescribeConfigsRequest DescribeConfigsResponse,
    DescribeGroups DescribeGroupsRequest DescribeGroupsResponse,
    DescribeLogDirs DescribeLogDirsRequest DescribeLogDirsResponse,
    DescribeProducers DescribeProducersRequest DescribeProducersResponse,
    DescribeQuorum DescribeQuorumRequest DescribeQuorumResponse,
    DescribeTopicPartitions DescribeTopicPartitionsRequest DescribeTopicPartitionsResponse,
    DescribeTransactions DescribeTransactionsRequest DescribeTransactionsResponse,
    DescribeUserScramCredentials DescribeUserScramCredentialsRequest DescribeUserScramCredentialsResponse,
    ElectLeaders ElectLeadersRequest ElectLeadersResponse,
    EndTxn EndTxnRequest EndTxnResponse,
    Fetch FetchRequest FetchResponse,
    FindCoordinator FindCoordinatorRequest FindCoordinatorResponse,
    Heartbeat HeartbeatRequest HeartbeatResponse,
    IncrementalAlterConfigs IncrementalAlterConfigsRequest IncrementalAlterConfigsResponse,
    InitProducerId InitProducerIdRequest InitProducerIdResponse,
    JoinGroup JoinGroupRequest JoinGroupResponse,
    LeaveGroup LeaveGroupRequest LeaveGroupResponse,
    ListConfigResources ListConfigResourcesRequest ListConfigResourcesResponse,
    ListGroups ListGroupsRequest ListGroupsResponse,
    ListOffsets ListOffsetsRequest ListOffsetsResponse,
    ListPartitionReassignments ListPartitionReassignmentsRequest ListPartitionReassignmentsResponse,
    ListTransactions ListTransactionsRequest ListTransactionsResponse,
    Metadata MetadataRequest MetadataResponse,
    OffsetCommit OffsetCommitRequest OffsetCommitResponse,
    OffsetDelete OffsetDeleteRequest OffsetDeleteResponse,
    OffsetFetch OffsetFetchRequest OffsetFetchResponse,
    Produce ProduceRequest ProduceResponse,
    RemoveRaftVoter RemoveRaftVoterRequest RemoveRaftVoterResponse,
    SaslAuthenticate SaslAuthenticateRequest SaslAuthenticateResponse,
    SaslHandshake SaslHandshakeRequest SaslHandshakeResponse,
    SyncGroup SyncGroupRequest SyncGroupResponse,
    UnregisterBroker UnregisterBrokerRequest UnregisterBrokerResponse,
    UpdateFeatures UpdateFeaturesRequest UpdateFeaturesResponse,
    WriteTxnMarkers WriteTxnMarkersRequest WriteTxnMarkersResponse,
}
