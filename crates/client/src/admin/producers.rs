//! Producers and their open transactions, as partitions know them (KIP-664).

use std::collections::{BTreeMap, BTreeSet};

use dohle_protocol::messages::describe_producers_request::TopicRequest;
pub use dohle_protocol::messages::describe_producers_response::ProducerState;
use dohle_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use dohle_protocol::messages::{
    DescribeProducersRequest, DescribeProducersResponse, WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
};

use super::{Admin, Results, only};
use crate::cluster::Route;
use crate::errors::ClientError;
use crate::fetcher::PartitionName;
use crate::leaders::{ask_leaders, by_topic};
use crate::scatter::results_for;

impl Admin {
    /// The producers that the replicas on a broker remember, or with `None` those that the leaders do.
    pub async fn describe_producers(
        &self,
        partitions: &BTreeSet<PartitionName>,
        broker: Option<i32>,
    ) -> Results<PartitionName, Vec<ProducerState>> {
        let cluster = self.cluster.operation("describeProducers");

        let request = |asked: &[PartitionName]| DescribeProducersRequest {
            topics: by_topic(asked)
                .map(|(name, partition_indexes)| TopicRequest {
                    name,
                    partition_indexes,
                })
                .collect(),
        };

        let read = |described: DescribeProducersResponse| {
            let mut results = Results::new();
            for topic in described.topics {
                for it in topic.partitions {
                    let checked = ClientError::check(it.error_code, it.error_message.as_deref());
                    results.insert(
                        (topic.name.clone(), it.partition_index),
                        checked.map(|()| it.active_producers),
                    );
                }
            }

            results
        };

        let described = match broker {
            Some(id) if !partitions.is_empty() => cluster
                .call(
                    Route::Node(id),
                    &request(&Vec::from_iter(partitions.clone())),
                )
                .await
                .map(read),
            _ => ask_leaders(&cluster, partitions, request, read).await,
        };

        results_for(partitions.clone(), described)
    }

    /// Finds the hanging transactions of these producers: they are open in the partition, but no coordinator will end
    /// them there. Producers that have written since `before_ms`, in milliseconds since 1970, are left out.
    /// This is the rule of Kafka's tool, which needs that margin. [`Self::search_hanging_transactions`] does not.
    pub async fn find_hanging_transactions(
        &self,
        producers: BTreeMap<PartitionName, Vec<ProducerState>>,
        before_ms: i64,
    ) -> Result<Vec<(PartitionName, ProducerState)>, ClientError> {
        let mut open = Vec::new();
        for (partition, producers) in producers {
            let old = producers
                .into_iter()
                .filter(|it| it.current_txn_start_offset >= 0 && it.last_timestamp < before_ms);
            open.extend(old.map(|producer| (partition.clone(), producer)));
        }

        let producer_ids = open
            .iter()
            .map(|(_, producer)| producer.producer_id)
            .collect();
        let latest = self.latest_transactions(producer_ids).await?;
        open.retain(|(partition, producer)| {
            let mut known = latest
                .get(&producer.producer_id)
                .into_iter()
                .flatten()
                .flatten();
            !known.any(|it| it.partitions.contains(partition))
        });

        Ok(open)
    }

    /// Writes the marker that aborts the open transaction of a producer in one partition, without its coordinator.
    pub async fn abort_transaction(
        &self,
        partition: &PartitionName,
        producer: &ProducerState,
    ) -> Result<(), ClientError> {
        let marker = WritableTxnMarker {
            producer_id: producer.producer_id,
            producer_epoch: i16::try_from(producer.producer_epoch).unwrap_or(i16::MAX),
            transaction_result: false,
            topics: vec![WritableTxnMarkerTopic {
                name: partition.0.clone(),
                partition_indexes: vec![partition.1],
            }],
            // A partition without an earlier marker of this producer reports -1.
            coordinator_epoch: producer.coordinator_epoch.max(0),
            ..Default::default()
        };

        let request = |_: &[PartitionName]| WriteTxnMarkersRequest {
            markers: vec![marker.clone()],
        };

        let read = |written: WriteTxnMarkersResponse| {
            let results = written
                .markers
                .iter()
                .flat_map(|marker| &marker.topics)
                .flat_map(|topic| &topic.partitions);

            results
                .map(|result| {
                    (
                        partition.clone(),
                        ClientError::check(result.error_code, None),
                    )
                })
                .collect()
        };

        let cluster = self.cluster.operation("abortTransaction");
        only(
            ask_leaders(
                &cluster,
                &BTreeSet::from([partition.clone()]),
                request,
                read,
            )
            .await?,
        )
    }
}
