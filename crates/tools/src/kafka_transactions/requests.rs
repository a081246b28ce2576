//! The requests about transactions, to coordinators and to partitions.

use std::collections::BTreeSet;

use dohle_client::{ClientError, Cluster, CoordinatorKind, Outcomes, PartitionName, Route, ask_leaders, by_topic};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::describe_producers_request::TopicRequest;
use dohle_protocol::messages::describe_producers_response::ProducerState;
use dohle_protocol::messages::describe_transactions_response::TransactionState as Description;
use dohle_protocol::messages::list_transactions_response::TransactionState as Listing;
use dohle_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use dohle_protocol::messages::{
    DescribeProducersRequest, DescribeProducersResponse, DescribeTransactionsRequest, DescribeTransactionsResponse,
    InitProducerIdRequest, InitProducerIdResponse, ListTransactionsRequest, WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
};

/// The transactional ids of all brokers, each after the id of its coordinator.
pub(super) async fn list(
    cluster: &mut Cluster,
    request: &ListTransactionsRequest,
) -> Result<Vec<(i32, Listing)>, ClientError> {
    cluster.begin("listTransactions");
    let mut all = Vec::new();
    for node in cluster.nodes().await? {
        let route = Route::Node(node.id);
        if request.transactional_id_pattern.is_some() {
            cluster.require::<ListTransactionsRequest>(route, 2, "--transactional-id-pattern").await?;
        } else if request.duration_filter >= 0 {
            cluster.require::<ListTransactionsRequest>(route, 1, "--duration-filter").await?;
        }
        let listed = cluster.ask(route, request, |it| ClientError::check(it.error_code, None)).await?;
        all.extend(listed.transaction_states.into_iter().map(|listing| (node.id, listing)));
    }
    Ok(all)
}

/// The coordinator and the state of a transactional id. `None` if the id is unknown.
pub(super) async fn describe(cluster: &mut Cluster, id: &str) -> Result<Option<(i32, Description)>, ClientError> {
    cluster.begin("describeTransactions");
    let request = DescribeTransactionsRequest { transactional_ids: vec![id.to_owned()] };
    let check = |it: &DescribeTransactionsResponse| {
        it.transaction_states.iter().try_for_each(|it| ClientError::check(it.error_code, None))
    };
    match cluster.ask_coordinator((CoordinatorKind::Transaction, id), i16::MAX, &request, check).await {
        Ok((Route::Node(node), mut described)) => Ok(described.transaction_states.pop().map(|state| (node, state))),
        Err(error) if error.code() != Some(ErrorCode::TransactionalIdNotFound) => Err(error),
        _ => Ok(None),
    }
}

/// The partitions of a transaction.
pub(super) fn partitions_of(transaction: &Description) -> impl Iterator<Item = PartitionName> {
    transaction.topics.iter().flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic.clone(), *index)))
}

/// Takes a transactional id over, as a new producer would.
pub(super) async fn fence(cluster: &mut Cluster, id: &str) -> Result<(), ClientError> {
    cluster.begin("fenceProducers");
    let request = InitProducerIdRequest {
        transactional_id: Some(id.to_owned()),
        transaction_timeout_ms: cluster.remaining_ms(),
        ..Default::default()
    };
    let check = |it: &InitProducerIdResponse| ClientError::check(it.error_code, None);
    cluster.ask_coordinator((CoordinatorKind::Transaction, id), i16::MAX, &request, check).await.map(drop)
}

/// The producers of partitions, as a broker knows them, or else as the leaders do.
pub(super) async fn producers(
    cluster: &mut Cluster,
    partitions: &BTreeSet<PartitionName>,
    broker: Option<i32>,
) -> Result<Vec<(PartitionName, ProducerState)>, ClientError> {
    cluster.begin("describeProducers");
    let request = |asked: &[PartitionName]| DescribeProducersRequest {
        topics: by_topic(asked).map(|(name, partition_indexes)| TopicRequest { name, partition_indexes }).collect(),
    };
    let read = |described: DescribeProducersResponse| {
        let mut outcomes = Outcomes::new();
        for topic in described.topics {
            for it in topic.partitions {
                let checked = ClientError::check(it.error_code, it.error_message.as_deref());
                outcomes.insert((topic.name.clone(), it.partition_index), checked.map(|()| it.active_producers));
            }
        }
        outcomes
    };
    let outcomes = match broker.filter(|_| !partitions.is_empty()) {
        Some(id) => read(cluster.call(Route::Node(id), &request(&Vec::from_iter(partitions.clone()))).await?),
        None => ask_leaders(cluster, partitions, request, read).await?,
    };
    let mut all = Vec::new();
    for (partition, producers) in outcomes {
        all.extend(producers?.into_iter().map(|producer| (partition.clone(), producer)));
    }
    Ok(all)
}

/// Writes the marker that aborts the open transaction of a producer in a partition.
pub(super) async fn abort(
    cluster: &mut Cluster,
    partition: &PartitionName,
    producer: &ProducerState,
) -> Result<(), ClientError> {
    cluster.begin("abortTransaction");
    let marker = WritableTxnMarker {
        producer_id: producer.producer_id,
        producer_epoch: i16::try_from(producer.producer_epoch).unwrap_or(i16::MAX),
        transaction_result: false,
        topics: vec![WritableTxnMarkerTopic { name: partition.0.clone(), partition_indexes: vec![partition.1] }],
        // A partition without an earlier marker of this producer reports -1.
        coordinator_epoch: producer.coordinator_epoch.max(0),
        ..Default::default()
    };
    let request = |_: &[PartitionName]| WriteTxnMarkersRequest { markers: vec![marker.clone()] };
    let read = |written: WriteTxnMarkersResponse| {
        let results = written.markers.iter().flat_map(|marker| &marker.topics).flat_map(|topic| &topic.partitions);
        results.map(|result| (partition.clone(), ClientError::check(result.error_code, None))).collect()
    };
    ask_leaders(cluster, &BTreeSet::from([partition.clone()]), request, read).await?.into_values().collect()
}
