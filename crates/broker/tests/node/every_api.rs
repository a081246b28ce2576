//! Raw requests in every advertised version of every API.

use std::collections::BTreeMap;
use std::time::Duration;

use dohle_model::Uuid;
use dohle_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use dohle_protocol::{ApiKey, ErrorCode, Message, Reader};

use crate::requests::share_groups::SHARE_GROUP;
use crate::requests::transactions::TRANSACTIONAL_ID;
use crate::requests::{GROUP, TOPIC, errors, request};
use crate::simulation::{Client, World, simulate};

/// Kafka 4.4's versions of the supported APIs.
pub(crate) const ADVERTISED: [(ApiKey, i16, i16); 77] = [
    (ApiKey::Produce, 0, 13),
    (ApiKey::Fetch, 4, 18),
    (ApiKey::ListOffsets, 1, 11),
    (ApiKey::Metadata, 0, 13),
    (ApiKey::OffsetCommit, 2, 10),
    (ApiKey::OffsetFetch, 1, 10),
    (ApiKey::FindCoordinator, 0, 6),
    (ApiKey::JoinGroup, 0, 9),
    (ApiKey::Heartbeat, 0, 4),
    (ApiKey::LeaveGroup, 0, 5),
    (ApiKey::SyncGroup, 0, 5),
    (ApiKey::DescribeGroups, 0, 6),
    (ApiKey::ListGroups, 0, 5),
    (ApiKey::SaslHandshake, 0, 1),
    (ApiKey::ApiVersions, 0, 5),
    (ApiKey::CreateTopics, 2, 7),
    (ApiKey::DeleteTopics, 1, 6),
    (ApiKey::DeleteRecords, 0, 2),
    (ApiKey::InitProducerId, 0, 5),
    (ApiKey::OffsetForLeaderEpoch, 2, 4),
    (ApiKey::AddPartitionsToTxn, 0, 5),
    (ApiKey::AddOffsetsToTxn, 0, 4),
    (ApiKey::EndTxn, 0, 5),
    (ApiKey::WriteTxnMarkers, 1, 2),
    (ApiKey::TxnOffsetCommit, 0, 6),
    (ApiKey::DescribeAcls, 1, 3),
    (ApiKey::CreateAcls, 1, 3),
    (ApiKey::DeleteAcls, 1, 3),
    (ApiKey::DescribeConfigs, 1, 4),
    (ApiKey::AlterConfigs, 0, 2),
    (ApiKey::AlterReplicaLogDirs, 1, 2),
    (ApiKey::DescribeLogDirs, 1, 5),
    (ApiKey::SaslAuthenticate, 0, 2),
    (ApiKey::CreatePartitions, 0, 3),
    (ApiKey::CreateDelegationToken, 1, 3),
    (ApiKey::RenewDelegationToken, 1, 2),
    (ApiKey::ExpireDelegationToken, 1, 2),
    (ApiKey::DescribeDelegationToken, 1, 3),
    (ApiKey::DeleteGroups, 0, 3),
    (ApiKey::ElectLeaders, 0, 2),
    (ApiKey::IncrementalAlterConfigs, 0, 1),
    (ApiKey::AlterPartitionReassignments, 0, 1),
    (ApiKey::ListPartitionReassignments, 0, 0),
    (ApiKey::OffsetDelete, 0, 0),
    (ApiKey::DescribeClientQuotas, 0, 1),
    (ApiKey::AlterClientQuotas, 0, 1),
    (ApiKey::DescribeUserScramCredentials, 0, 0),
    (ApiKey::AlterUserScramCredentials, 0, 0),
    (ApiKey::DescribeQuorum, 0, 2),
    (ApiKey::UpdateFeatures, 0, 2),
    (ApiKey::DescribeCluster, 0, 2),
    (ApiKey::DescribeProducers, 0, 0),
    (ApiKey::UnregisterBroker, 0, 0),
    (ApiKey::DescribeTransactions, 0, 0),
    (ApiKey::ListTransactions, 0, 2),
    (ApiKey::ConsumerGroupHeartbeat, 0, 1),
    (ApiKey::ConsumerGroupDescribe, 0, 1),
    (ApiKey::ListConfigResources, 0, 1),
    (ApiKey::DescribeTopicPartitions, 0, 0),
    (ApiKey::ShareGroupHeartbeat, 1, 1),
    (ApiKey::ShareGroupDescribe, 1, 1),
    (ApiKey::ShareFetch, 1, 2),
    (ApiKey::ShareAcknowledge, 1, 2),
    (ApiKey::AddRaftVoter, 0, 1),
    (ApiKey::RemoveRaftVoter, 0, 0),
    (ApiKey::InitializeShareGroupState, 0, 0),
    (ApiKey::ReadShareGroupState, 0, 0),
    (ApiKey::WriteShareGroupState, 0, 1),
    (ApiKey::DeleteShareGroupState, 0, 0),
    (ApiKey::ReadShareGroupStateSummary, 0, 1),
    (ApiKey::StreamsGroupHeartbeat, 0, 1),
    (ApiKey::StreamsGroupDescribe, 0, 1),
    (ApiKey::DescribeShareGroupOffsets, 0, 1),
    (ApiKey::AlterShareGroupOffsets, 0, 0),
    (ApiKey::DeleteShareGroupOffsets, 0, 0),
    (ApiKey::StreamsGroupTopologyDescriptionUpdate, 0, 0),
    (ApiKey::UnregisterController, 0, 0),
];

/// The lowest supported version of Produce.
pub(crate) const PRODUCE_SERVED_FROM: i16 = 3;

/// Whether an API is about delegation tokens, which are only for clients that have logged in.
pub(crate) fn is_for_tokens(api: ApiKey) -> bool {
    (ApiKey::CreateDelegationToken..=ApiKey::DescribeDelegationToken).contains(&api)
}

fn expected_error(api: ApiKey, version: i16) -> ErrorCode {
    match api {
        ApiKey::JoinGroup if version >= 4 => ErrorCode::MemberIdRequired,
        ApiKey::AlterReplicaLogDirs => ErrorCode::LogDirNotFound,
        // The request in the first version has deleted the group.
        ApiKey::DeleteGroups if version > 0 => ErrorCode::GroupIdNotFound,
        ApiKey::OffsetDelete => ErrorCode::GroupIdNotFound,
        ApiKey::Heartbeat | ApiKey::LeaveGroup | ApiKey::SyncGroup => ErrorCode::UnknownMemberId,
        ApiKey::DescribeAcls | ApiKey::CreateAcls | ApiKey::DeleteAcls => {
            ErrorCode::SecurityDisabled
        }
        // No listener uses authentication.
        ApiKey::SaslHandshake | ApiKey::SaslAuthenticate => ErrorCode::IllegalSaslState,
        ApiKey::ElectLeaders => ErrorCode::ElectionNotNeeded,
        ApiKey::DescribeUserScramCredentials => ErrorCode::ResourceNotFound,
        // Kafka needs a plug-in for it.
        ApiKey::StreamsGroupTopologyDescriptionUpdate => ErrorCode::UnsupportedVersion,
        _ if is_for_tokens(api) => ErrorCode::DelegationTokenRequestNotAllowed,
        ApiKey::AddPartitionsToTxn
        | ApiKey::AddOffsetsToTxn
        | ApiKey::EndTxn
        | ApiKey::TxnOffsetCommit => ErrorCode::InvalidProducerIdMapping,
        ApiKey::WriteTxnMarkers => ErrorCode::UnknownTopicOrPartition,
        ApiKey::DescribeTransactions => ErrorCode::TransactionalIdNotFound,
        ApiKey::UnregisterBroker => ErrorCode::BrokerIdNotRegistered,
        ApiKey::UnregisterController => ErrorCode::ControllerIdNotRegistered,
        ApiKey::AddRaftVoter => ErrorCode::InvalidRequest,
        ApiKey::RemoveRaftVoter => ErrorCode::InvalidRequest,
        _ => ErrorCode::None,
    }
}

/// Waits for all coordinators. Returns the id of the topic.
pub(crate) async fn prepare(client: &mut Client) -> Uuid {
    client.create_topic(TOPIC, 1, &[]).await.unwrap();

    for version in 1..=6 {
        client
            .create_topic(&format!("deleted-{version}"), 1, &[])
            .await
            .unwrap();
    }

    while client.find_coordinator(GROUP).await.unwrap().is_err() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }

    while client
        .find_transaction_coordinator(TRANSACTIONAL_ID)
        .await
        .unwrap()
        .is_err()
    {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }

    while client
        .alter_share_offset(SHARE_GROUP, TOPIC, 0)
        .await
        .unwrap()
        .is_err()
    {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }

    let topics = client.metadata().await.unwrap().topics;
    topics
        .iter()
        .find(|topic| topic.name.as_deref() == Some(TOPIC))
        .unwrap()
        .topic_id
}

#[test]
fn every_advertised_version_is_supported() {
    simulate(1, |mut world: World| async move {
        let node = world.start().await;
        let mut client = world.connect();
        let topic_id = prepare(&mut client).await;
        let advertised = client.api_versions().await.unwrap().api_keys;
        let advertised: Vec<_> = advertised
            .iter()
            .map(|api| (api.api_key, api.min_version, api.max_version))
            .collect();
        assert_eq!(
            advertised,
            ADVERTISED.map(|(api, min, max)| (api.code(), min, max))
        );

        for (api, min, max) in ADVERTISED {
            let served_from = if api == ApiKey::Produce {
                PRODUCE_SERVED_FROM
            } else {
                min
            };

            for version in served_from..=max {
                let body = client
                    .call_raw(api.code(), version, &request(api, version, topic_id))
                    .await
                    .unwrap();
                let expected = expected_error(api, version).code();
                let found = errors(api, version, &body);

                // The top level often has no error even if there is one below.
                let is_expected = found.iter().all(|code| *code == 0 || *code == expected)
                    && found.contains(&expected);
                assert!(is_expected, "{} version {version}: {found:?}", api.name());
            }
        }

        let batches = i64::from(ADVERTISED[0].2 - PRODUCE_SERVED_FROM + 1);
        assert_eq!(
            client.read_all(TOPIC, 0).await.unwrap().len() as i64,
            batches
        );

        node.shutdown().await;
    });
}

#[test]
fn unadvertised_versions_close_the_connection() {
    simulate(2, |mut world: World| async move {
        let node = world.start().await;
        let advertised: BTreeMap<i16, (i16, i16)> = ADVERTISED
            .iter()
            .map(|(api, min, max)| (api.code(), (*min, *max)))
            .collect();
        for key in -1..100 {
            let versions = match advertised.get(&key) {
                Some(_) if key == ApiKey::ApiVersions.code() => continue,
                Some((min, max)) => vec![min - 1, max + 1],
                // A client may have learned of telemetry from a broker that has a collector.
                None if [
                    ApiKey::GetTelemetrySubscriptions.code(),
                    ApiKey::PushTelemetry.code(),
                ]
                .contains(&key) =>
                {
                    vec![1]
                }
                None => vec![0, 1],
            };

            for version in versions {
                let closed = world.connect().call_raw(key, version, &[0; 64]).await;
                assert!(closed.is_err(), "key {key} version {version}");
            }
        }

        // Advertised for old clients, but not supported.
        assert!(
            world
                .connect()
                .call_raw(ApiKey::Produce.code(), 2, &[0; 64])
                .await
                .is_err()
        );

        node.shutdown().await;
    });
}

#[test]
fn unknown_version_of_api_versions_gets_a_response_in_version_0() {
    simulate(3, |mut world: World| async move {
        let node = world.start().await;

        for version in [6, 99, i16::MAX] {
            let mut client = world.connect();
            client
                .send_bytes(&unknown_api_versions(version))
                .await
                .unwrap();

            let response = client.read_frame().await.unwrap();
            let mut reader = Reader::new(&response);
            assert_eq!(reader.int32().unwrap(), 7);

            let answer = ApiVersionsResponse::decode(&mut reader, 0).unwrap();
            reader.finish().unwrap();
            assert_eq!(answer.error_code, ErrorCode::UnsupportedVersion.code());

            let range = &answer.api_keys[0];
            assert_eq!(
                (range.api_key, range.min_version, range.max_version),
                (18, 0, 5)
            );

            // The connection stays open.
            assert!(client.metadata().await.is_ok());
        }

        node.shutdown().await;
    });
}

#[test]
fn client_that_expects_another_broker_is_told_to_bootstrap_again() {
    simulate(4, |mut world: World| async move {
        let node = world.start().await;

        let own = world
            .connect()
            .metadata()
            .await
            .unwrap()
            .cluster_id
            .unwrap();

        for (cluster_id, node_id, expected) in [
            (None, -1, ErrorCode::None),
            (Some(own.as_str()), 1, ErrorCode::None),
            (Some(own.as_str()), 2, ErrorCode::RebootstrapRequired),
            (Some("other"), 1, ErrorCode::RebootstrapRequired),
            (Some(own.as_str()), -1, ErrorCode::InvalidRequest),
            (None, 1, ErrorCode::InvalidRequest),
        ] {
            let request = ApiVersionsRequest {
                client_software_name: "test".to_owned(),
                client_software_version: "1".to_owned(),
                cluster_id: cluster_id.map(str::to_owned),
                node_id,
            };

            let response: ApiVersionsResponse = world
                .connect()
                .call(ApiKey::ApiVersions, 5, &request)
                .await
                .unwrap();
            let found = (response.error_code, response.api_keys.is_empty());
            assert_eq!(
                found,
                (expected.code(), expected != ErrorCode::None),
                "{request:?}"
            );
        }

        node.shutdown().await;
    });
}

/// Builds a frame with an unknown body.
fn unknown_api_versions(version: i16) -> Vec<u8> {
    let mut frame = Vec::new();
    frame.extend_from_slice(&ApiKey::ApiVersions.code().to_be_bytes());
    frame.extend_from_slice(&version.to_be_bytes());
    frame.extend_from_slice(&7_i32.to_be_bytes());
    frame.extend_from_slice(&(-1_i16).to_be_bytes());
    frame.extend_from_slice(&[0, 1, 2, 3]);

    let mut framed = i32::try_from(frame.len()).unwrap().to_be_bytes().to_vec();
    framed.extend(frame);
    framed
}
