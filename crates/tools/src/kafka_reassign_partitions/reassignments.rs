//! The moves between brokers, which the controller runs (KIP-455).

use std::collections::{BTreeMap, BTreeSet};

use dohle_client::{ClientError, Cluster, PartitionName, Route, by_topic};
use dohle_protocol::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use dohle_protocol::messages::list_partition_reassignments_response::OngoingPartitionReassignment;
use dohle_protocol::messages::{AlterPartitionReassignmentsRequest, ListPartitionReassignmentsRequest};

use crate::topics::Replicas;

pub(super) type Running = BTreeMap<PartitionName, OngoingPartitionReassignment>;

pub(super) async fn running(cluster: &mut Cluster) -> Result<Running, ClientError> {
    cluster.begin("listPartitionReassignments");
    let request = ListPartitionReassignmentsRequest { timeout_ms: cluster.remaining_ms(), topics: None };
    let listed =
        cluster.ask(Route::Any, &request, |it| ClientError::check(it.error_code, it.error_message.as_deref())).await?;
    let mut running = Running::new();
    for topic in listed.topics {
        running.extend(topic.partitions.into_iter().map(|it| ((topic.name.clone(), it.partition_index), it)));
    }
    Ok(running)
}

/// Starts moves. Returns a line for each partition that the controller refuses.
pub(super) async fn start(
    cluster: &mut Cluster,
    wanted: &Replicas,
    may_change_factor: bool,
) -> Result<Vec<String>, ClientError> {
    alter(cluster, &wanted.keys().cloned().collect(), wanted, may_change_factor).await
}

/// Takes moves back. Returns a line for each partition that the controller refuses.
pub(super) async fn cancel(
    cluster: &mut Cluster,
    partitions: &BTreeSet<PartitionName>,
) -> Result<Vec<String>, ClientError> {
    alter(cluster, partitions, &Replicas::new(), true).await
}

async fn alter(
    cluster: &mut Cluster,
    partitions: &BTreeSet<PartitionName>,
    wanted: &Replicas,
    allow_replication_factor_change: bool,
) -> Result<Vec<String>, ClientError> {
    cluster.begin("alterPartitionReassignments");
    if !allow_replication_factor_change {
        cluster
            .require::<AlterPartitionReassignmentsRequest>(Route::Any, 1, "--disallow-replication-factor-change")
            .await?;
    }
    let topics = by_topic(partitions).map(|(name, indexes)| {
        let partition = |index| ReassignablePartition {
            partition_index: index,
            replicas: wanted.get(&(name.clone(), index)).cloned(),
        };
        ReassignableTopic { partitions: indexes.into_iter().map(partition).collect(), name }
    });
    let request = AlterPartitionReassignmentsRequest {
        timeout_ms: cluster.remaining_ms(),
        allow_replication_factor_change,
        topics: topics.collect(),
    };
    let altered =
        cluster.ask(Route::Any, &request, |it| ClientError::check(it.error_code, it.error_message.as_deref())).await?;
    let mut refusals = Vec::new();
    for topic in altered.responses {
        for it in topic.partitions.iter().filter(|it| it.error_code != 0) {
            let reason = ClientError::refused(it.error_code, it.error_message.as_deref()).message();
            refusals.push(format!("{}-{}: {reason}", topic.name, it.partition_index));
        }
    }
    Ok(refusals)
}
