//! Requests for a transactional id that does not exist.

use bytes::Bytes;
use dohle_model::Uuid;
use dohle_protocol::ApiKey;
use dohle_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use dohle_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use dohle_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use dohle_protocol::messages::*;

use super::{GROUP, TOPIC, decode, encode, newer_groups};

/// The transactional id in the requests.
pub const TRANSACTIONAL_ID: &str = "unknown";

/// Builds the body of a request about [`TRANSACTIONAL_ID`].
pub fn request(api: ApiKey, version: i16, topic_id: Uuid) -> Bytes {
    let transactional_id = TRANSACTIONAL_ID.to_owned();
    let topic = TOPIC.to_owned();
    let group_id = GROUP.to_owned();

    match api {
        ApiKey::AddPartitionsToTxn => {
            let topics = vec![AddPartitionsToTxnTopic {
                name: topic,
                partitions: vec![0],
            }];
            let transaction = AddPartitionsToTxnTransaction {
                transactional_id: transactional_id.clone(),
                topics: topics.clone(),
                ..Default::default()
            };
            let request = AddPartitionsToTxnRequest {
                v3_and_below_transactional_id: transactional_id,
                v3_and_below_topics: topics,
                transactions: vec![transaction],
                ..Default::default()
            };

            encode(&request, version)
        }
        ApiKey::AddOffsetsToTxn => encode(
            &AddOffsetsToTxnRequest {
                transactional_id,
                group_id,
                ..Default::default()
            },
            version,
        ),
        ApiKey::EndTxn => encode(
            &EndTxnRequest {
                transactional_id,
                ..Default::default()
            },
            version,
        ),
        ApiKey::WriteTxnMarkers => {
            let topics = vec![WritableTxnMarkerTopic {
                name: "nowhere".to_owned(),
                partition_indexes: vec![0],
            }];

            encode(
                &WriteTxnMarkersRequest {
                    markers: vec![WritableTxnMarker {
                        topics,
                        ..Default::default()
                    }],
                },
                version,
            )
        }
        ApiKey::TxnOffsetCommit => {
            let partitions = vec![TxnOffsetCommitRequestPartition {
                committed_offset: 1,
                ..Default::default()
            }];
            let topics = vec![TxnOffsetCommitRequestTopic {
                name: topic,
                topic_id,
                partitions,
            }];

            encode(
                &TxnOffsetCommitRequest {
                    transactional_id,
                    group_id,
                    topics,
                    ..Default::default()
                },
                version,
            )
        }
        ApiKey::DescribeTransactions => encode(
            &DescribeTransactionsRequest {
                transactional_ids: vec![transactional_id],
            },
            version,
        ),
        ApiKey::ListTransactions => encode(&ListTransactionsRequest::default(), version),
        other => newer_groups::request(other, version),
    }
}

/// Decodes a complete response and returns all its error codes.
pub fn errors(api: ApiKey, version: i16, body: &Bytes) -> Vec<i16> {
    macro_rules! decode {
        ($response:ty) => {
            decode::<$response>(body, version)
        };
    }

    match api {
        ApiKey::AddPartitionsToTxn => {
            let response = decode!(AddPartitionsToTxnResponse);
            let several = response
                .results_by_transaction
                .into_iter()
                .flat_map(|transaction| transaction.topic_results);
            let topics = response
                .results_by_topic_v3_and_below
                .into_iter()
                .chain(several);
            let partitions = topics.flat_map(|topic| topic.results_by_partition);

            partitions
                .map(|partition| partition.partition_error_code)
                .chain([response.error_code])
                .collect()
        }
        ApiKey::AddOffsetsToTxn => vec![decode!(AddOffsetsToTxnResponse).error_code],
        ApiKey::EndTxn => vec![decode!(EndTxnResponse).error_code],
        ApiKey::WriteTxnMarkers => {
            let topics = decode!(WriteTxnMarkersResponse)
                .markers
                .into_iter()
                .flat_map(|marker| marker.topics);

            topics
                .flat_map(|topic| topic.partitions)
                .map(|partition| partition.error_code)
                .collect()
        }
        ApiKey::TxnOffsetCommit => {
            let topics = decode!(TxnOffsetCommitResponse).topics.into_iter();
            topics
                .flat_map(|topic| topic.partitions)
                .map(|partition| partition.error_code)
                .collect()
        }
        ApiKey::DescribeTransactions => decode!(DescribeTransactionsResponse)
            .transaction_states
            .iter()
            .map(|state| state.error_code)
            .collect(),
        ApiKey::ListTransactions => vec![decode!(ListTransactionsResponse).error_code],
        other => newer_groups::errors(other, version, body),
    }
}
