//! The moves of replicas between brokers, which the controller runs (KIP-455).

use std::collections::{BTreeMap, BTreeSet};

use dohle_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use dohle_protocol::messages::list_partition_reassignments_request::ListPartitionReassignmentsTopics;
pub use dohle_protocol::messages::list_partition_reassignments_response::OngoingPartitionReassignment as PartitionReassignment;
use dohle_protocol::messages::{
    AlterPartitionReassignmentsRequest, ListPartitionReassignmentsRequest,
};

use super::{Admin, Replicas, Results};
use crate::cluster::Route;
use crate::errors::ClientError;
use crate::fetcher::PartitionName;
use crate::leaders::by_topic;
use crate::scatter::results_for;

/// The reassignments that are under way.
pub type Reassignments = BTreeMap<PartitionName, PartitionReassignment>;

/// Whether a reassignment may change the number of replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicationFactorChange {
    /// The number may change.
    Allowed,
    /// A partition whose number would change fails. Before Kafka 4.1, the whole call fails with
    /// [`ClientError::TooOld`].
    Disallowed,
}

impl Admin {
    /// The reassignments of these partitions, or of all with `None`.
    pub async fn list_partition_reassignments(
        &self,
        partitions: Option<&BTreeSet<PartitionName>>,
    ) -> Result<Reassignments, ClientError> {
        let cluster = self.cluster.operation("listPartitionReassignments");
        let topic = |(name, partition_indexes)| ListPartitionReassignmentsTopics {
            name,
            partition_indexes,
        };
        let topics = partitions.map(|partitions| by_topic(partitions).map(topic).collect());

        let request = ListPartitionReassignmentsRequest {
            timeout_ms: cluster.remaining_ms(),
            topics,
        };
        let listed = cluster
            .ask(Route::Any, &request, |it| {
                ClientError::check(it.error_code, it.error_message.as_deref())
            })
            .await?;

        let mut running = Reassignments::new();
        for topic in listed.topics {
            running.extend(
                topic
                    .partitions
                    .into_iter()
                    .map(|it| ((topic.name.clone(), it.partition_index), it)),
            );
        }

        Ok(running)
    }

    /// Starts to move partitions to these brokers, and replaces their running reassignments. Does not wait for the
    /// moves.
    pub async fn alter_partition_reassignments(
        &self,
        targets: &Replicas,
        change: ReplicationFactorChange,
    ) -> Result<Results<PartitionName, ()>, ClientError> {
        self.reassign(&targets.keys().cloned().collect(), targets, change)
            .await
    }

    /// Returns partitions to the replicas that they had before their running reassignments.
    pub async fn cancel_partition_reassignments(
        &self,
        partitions: &BTreeSet<PartitionName>,
    ) -> Result<Results<PartitionName, ()>, ClientError> {
        self.reassign(
            partitions,
            &Replicas::new(),
            ReplicationFactorChange::Allowed,
        )
        .await
    }

    /// Cancels the reassignments of the partitions that have no target.
    async fn reassign(
        &self,
        partitions: &BTreeSet<PartitionName>,
        targets: &Replicas,
        change: ReplicationFactorChange,
    ) -> Result<Results<PartitionName, ()>, ClientError> {
        let cluster = self.cluster.operation("alterPartitionReassignments");

        if change == ReplicationFactorChange::Disallowed {
            cluster
                .require::<AlterPartitionReassignmentsRequest>(
                    Route::Any,
                    1,
                    "a fixed replication factor",
                )
                .await?;
        }

        let topics = by_topic(partitions).map(|(name, indexes)| {
            let partition = |index| ReassignablePartition {
                partition_index: index,
                replicas: targets.get(&(name.clone(), index)).cloned(),
            };

            ReassignableTopic {
                partitions: indexes.into_iter().map(partition).collect(),
                name,
            }
        });

        let request = AlterPartitionReassignmentsRequest {
            timeout_ms: cluster.remaining_ms(),
            allow_replication_factor_change: change == ReplicationFactorChange::Allowed,
            topics: topics.collect(),
        };
        let altered = cluster
            .ask(Route::Any, &request, |it| {
                ClientError::check(it.error_code, it.error_message.as_deref())
            })
            .await?;

        let mut results = Results::new();
        for topic in altered.responses {
            for it in topic.partitions {
                let result = ClientError::check(it.error_code, it.error_message.as_deref());
                results.insert((topic.name.clone(), it.partition_index), result);
            }
        }

        Ok(results_for(partitions.clone(), Ok(results)))
    }
}
