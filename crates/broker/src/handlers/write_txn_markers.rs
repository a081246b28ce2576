//! WriteTxnMarkers (API key 27): ends transactions in the partitions that this broker leads. Sent by transaction
//! coordinators, and by operators who end a transaction that its coordinator has forgotten.

use std::collections::BTreeMap;
use std::sync::Arc;

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::write_txn_markers_response::WritableTxnMarkerPartitionResult;
use dohle_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use dohle_protocol::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};
use crate::coordination::transaction_markers;

impl Api for WriteTxnMarkersRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<WriteTxnMarkersResponse> {
        if access.permits_on_cluster(Operation::Alter) || access.cluster(Operation::ClusterAction) {
            return Authorization::Allowed;
        }

        let refuse = |partition_index| WritableTxnMarkerPartitionResult {
            partition_index,
            error_code: ErrorCode::ClusterAuthorizationFailed.code(),
        };
        let markers =
            std::mem::take(&mut self.markers)
                .into_iter()
                .map(|marker| WritableTxnMarkerResult {
                    producer_id: marker.producer_id,
                    topics: marker
                        .topics
                        .into_iter()
                        .map(|topic| WritableTxnMarkerTopicResult {
                            name: topic.name,
                            partitions: topic.partition_indexes.into_iter().map(refuse).collect(),
                        })
                        .collect(),
                });

        Authorization::Denied(WriteTxnMarkersResponse {
            markers: markers.collect(),
        })
    }
}

/// Responds once the markers are committed. As in Kafka, the response has one result for each producer that has
/// partitions.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: WriteTxnMarkersRequest,
) -> Answer<WriteTxnMarkersResponse> {
    let writer = Arc::clone(&context.broker.markers);
    let mut markers = request.markers;
    for marker in &mut markers {
        marker
            .topics
            .retain(|topic| !topic.partition_indexes.is_empty());
    }
    markers.retain(|marker| !marker.topics.is_empty());

    Answer::Later(Box::pin(async move {
        let epochs: Vec<_> = markers
            .iter()
            .map(|marker| (marker.producer_epoch, marker.coordinator_epoch))
            .collect();
        let results = transaction_markers::write_here(&writer, markers).await;

        // The refusal of an outdated marker must not make the coordinator give up the current one.
        let mut results: Vec<_> = epochs.into_iter().zip(results).collect();
        results.sort_by_key(|(epochs, _)| *epochs);
        WriteTxnMarkersResponse {
            markers: merge(results.into_iter().map(|(_, result)| result)),
        }
    }))
}

/// Keeps the last result of each producer and partition. Kafka's coordinator repeats the markers of a transaction in
/// one entry for each former leader, but reads only one result per producer, and forgets partitions that this lacks.
fn merge(results: impl Iterator<Item = WritableTxnMarkerResult>) -> Vec<WritableTxnMarkerResult> {
    let mut by_producer = BTreeMap::<i64, BTreeMap<String, BTreeMap<i32, _>>>::new();
    for result in results {
        let producer_id = result.producer_id;
        for topic in result.topics {
            let partitions = by_producer
                .entry(producer_id)
                .or_default()
                .entry(topic.name)
                .or_default();
            partitions.extend(
                topic
                    .partitions
                    .into_iter()
                    .map(|result| (result.partition_index, result)),
            );
        }
    }

    let results = by_producer.into_iter().map(|(producer_id, topics)| {
        let topics = topics
            .into_iter()
            .map(|(name, partitions)| WritableTxnMarkerTopicResult {
                name,
                partitions: partitions.into_values().collect(),
            });

        WritableTxnMarkerResult {
            producer_id,
            topics: topics.collect(),
        }
    });

    results.collect()
}
