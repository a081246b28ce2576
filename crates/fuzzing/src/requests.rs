//! A frame with a header and a request of any API and version. A decoded request must round-trip.

use bytes::Bytes;
use dohle_protocol::header::RequestHeader;
use dohle_protocol::{ApiKey, Message, Reader, Writer, messages};

fn check<M: Message + PartialEq + std::fmt::Debug>(reader: &mut Reader<'_>, version: i16) {
    let Ok(message) = M::decode(reader, version) else {
        return;
    };

    let mut writer = Writer::new();
    message.encode(&mut writer, version);

    let bytes = writer.into_bytes();
    let mut reader = Reader::new(&bytes);
    let again = M::decode(&mut reader, version).expect("an encoded request can be decoded");
    assert!(reader.finish().is_ok());

    let mut writer = Writer::new();
    again.encode(&mut writer, version);
    assert_eq!(writer.into_bytes(), bytes);
}

/// Builds the frame of a request with default values.
fn default_frame<M: Message + Default>(key: ApiKey, version: i16) -> Vec<u8> {
    let mut writer = Writer::new();
    let client_id = Some("client".to_owned());
    RequestHeader {
        api_key: key.code(),
        api_version: version,
        correlation_id: 1,
        client_id,
    }
    .encode(&mut writer);

    M::default().encode(&mut writer, version);
    writer.as_slice().to_vec()
}

macro_rules! requests {
    ($($name:ident $request:ident,)*) => {
        /// Runs the target.
        pub fn run(data: &[u8]) {
            let frame = Bytes::copy_from_slice(data);
            let reader = &mut Reader::new(&frame);
            let Ok(header) = RequestHeader::decode(reader) else { return };
            let Some(key) = ApiKey::from_code(header.api_key) else { return };
            match key {
                $(ApiKey::$name => check::<messages::$request>(reader, header.api_version),)*
            }
        }

        /// One request per API and version, with default values.
        #[must_use]
        pub fn seeds() -> Vec<Vec<u8>> {
            let mut seeds = Vec::new();
            $(
                let versions = messages::$request::MIN_VERSION..=messages::$request::MAX_VERSION;
                seeds.extend(versions.map(|version| default_frame::<messages::$request>(ApiKey::$name, version)));
            )*
            seeds
        }
    };
}

requests! {
    AddOffsetsToTxn AddOffsetsToTxnRequest,
    AddPartitionsToTxn AddPartitionsToTxnRequest,
    AddRaftVoter AddRaftVoterRequest,
    AdmitStop AdmitStopRequest,
    AllocateProducerIds AllocateProducerIdsRequest,
    AlterClientQuotas AlterClientQuotasRequest,
    AlterConfigs AlterConfigsRequest,
    AlterPartitionReassignments AlterPartitionReassignmentsRequest,
    AlterPartition AlterPartitionRequest,
    AlterReplicaLogDirs AlterReplicaLogDirsRequest,
    AlterShareGroupOffsets AlterShareGroupOffsetsRequest,
    AlterUserScramCredentials AlterUserScramCredentialsRequest,
    ApiVersions ApiVersionsRequest,
    AssignReplicasToDirs AssignReplicasToDirsRequest,
    BeginQuorumEpoch BeginQuorumEpochRequest,
    BrokerHeartbeat BrokerHeartbeatRequest,
    BrokerRegistration BrokerRegistrationRequest,
    Consensus ConsensusRequest,
    ConsumerGroupDescribe ConsumerGroupDescribeRequest,
    ConsumerGroupHeartbeat ConsumerGroupHeartbeatRequest,
    ControllerRegistration ControllerRegistrationRequest,
    CreateAcls CreateAclsRequest,
    CreateDelegationToken CreateDelegationTokenRequest,
    CreatePartitions CreatePartitionsRequest,
    CreateTopics CreateTopicsRequest,
    DeleteAcls DeleteAclsRequest,
    DeleteGroups DeleteGroupsRequest,
    DeleteRecords DeleteRecordsRequest,
    DeleteShareGroupOffsets DeleteShareGroupOffsetsRequest,
    DeleteShareGroupState DeleteShareGroupStateRequest,
    DeleteTopics DeleteTopicsRequest,
    DescribeAcls DescribeAclsRequest,
    DescribeClientQuotas DescribeClientQuotasRequest,
    DescribeClients DescribeClientsRequest,
    DescribeCluster DescribeClusterRequest,
    DescribeConfigs DescribeConfigsRequest,
    DescribeDelegationToken DescribeDelegationTokenRequest,
    DescribeGroupLag DescribeGroupLagRequest,
    DescribeGroups DescribeGroupsRequest,
    DescribeLag DescribeLagRequest,
    FetchLogState FetchLogStateRequest,
    FetchRepair FetchRepairRequest,
    DescribeClock DescribeClockRequest,
    DescribeDamage DescribeDamageRequest,
    CheckReplicas CheckReplicasRequest,
    ClaimBucket ClaimBucketRequest,
    AcceptLoss AcceptLossRequest,
    DescribeRemoteStorage DescribeRemoteStorageRequest,
    DescribeLagHistory DescribeLagHistoryRequest,
    DescribeShareGroupHealth DescribeShareGroupHealthRequest,
    DescribeLogDirs DescribeLogDirsRequest,
    DescribeOpenTransactions DescribeOpenTransactionsRequest,
    DescribeOutOfSyncReplicas DescribeOutOfSyncReplicasRequest,
    DescribeProducers DescribeProducersRequest,
    DescribePrograms DescribeProgramsRequest,
    DescribeQuorum DescribeQuorumRequest,
    DescribeQuorumOutage DescribeQuorumOutageRequest,
    DescribeRebalances DescribeRebalancesRequest,
    DescribeShareGroupOffsets DescribeShareGroupOffsetsRequest,
    DescribeStrayPartitions DescribeStrayPartitionsRequest,
    DescribeTopicRules DescribeTopicRulesRequest,
    DescribeNodeSecurity DescribeNodeSecurityRequest,
    DescribeTopicPartitions DescribeTopicPartitionsRequest,
    DescribeTraffic DescribeTrafficRequest,
    DescribeTransactions DescribeTransactionsRequest,
    DescribeUserScramCredentials DescribeUserScramCredentialsRequest,
    ElectLeaders ElectLeadersRequest,
    EndQuorumEpoch EndQuorumEpochRequest,
    EndTxn EndTxnRequest,
    Envelope EnvelopeRequest,
    ExpireDelegationToken ExpireDelegationTokenRequest,
    Fetch FetchRequest,
    FetchSnapshot FetchSnapshotRequest,
    FindCoordinator FindCoordinatorRequest,
    FollowMetadata FollowMetadataRequest,
    GetTelemetrySubscriptions GetTelemetrySubscriptionsRequest,
    Heartbeat HeartbeatRequest,
    IncrementalAlterConfigs IncrementalAlterConfigsRequest,
    InitProducerId InitProducerIdRequest,
    InitializeShareGroupState InitializeShareGroupStateRequest,
    JoinGroup JoinGroupRequest,
    LeaveGroup LeaveGroupRequest,
    ListConfigResources ListConfigResourcesRequest,
    ListGroups ListGroupsRequest,
    ListOffsets ListOffsetsRequest,
    ListPartitionReassignments ListPartitionReassignmentsRequest,
    ListTransactions ListTransactionsRequest,
    Metadata MetadataRequest,
    OffsetCommit OffsetCommitRequest,
    OffsetDelete OffsetDeleteRequest,
    OffsetFetch OffsetFetchRequest,
    OffsetForLeaderEpoch OffsetForLeaderEpochRequest,
    Produce ProduceRequest,
    PushTelemetry PushTelemetryRequest,
    ReadShareGroupState ReadShareGroupStateRequest,
    ReadShareGroupStateSummary ReadShareGroupStateSummaryRequest,
    RemoveRaftVoter RemoveRaftVoterRequest,
    RenewBucketToken RenewBucketTokenRequest,
    RenewDelegationToken RenewDelegationTokenRequest,
    ReportLoad ReportLoadRequest,
    ReportLogs ReportLogsRequest,
    RestoreTopic RestoreTopicRequest,
    AlterMirror AlterMirrorRequest,
    CheckMirror CheckMirrorRequest,
    CutOverMirror CutOverMirrorRequest,
    DescribeMirrors DescribeMirrorsRequest,
    SyncMirror SyncMirrorRequest,
    UpdateMirror UpdateMirrorRequest,
    SaslAuthenticate SaslAuthenticateRequest,
    SaslHandshake SaslHandshakeRequest,
    ShareAcknowledge ShareAcknowledgeRequest,
    ShareFetch ShareFetchRequest,
    ShareGroupDescribe ShareGroupDescribeRequest,
    ShareGroupHeartbeat ShareGroupHeartbeatRequest,
    StreamsGroupDescribe StreamsGroupDescribeRequest,
    StreamsGroupHeartbeat StreamsGroupHeartbeatRequest,
    StreamsGroupTopologyDescriptionUpdate StreamsGroupTopologyDescriptionUpdateRequest,
    SyncGroup SyncGroupRequest,
    TxnOffsetCommit TxnOffsetCommitRequest,
    UnregisterBroker UnregisterBrokerRequest,
    UnregisterController UnregisterControllerRequest,
    UpdateFeatures UpdateFeaturesRequest,
    UpdateRaftVoter UpdateRaftVoterRequest,
    Vote VoteRequest,
    WriteShareGroupState WriteShareGroupStateRequest,
    WriteTxnMarkers WriteTxnMarkersRequest,
}
