//! How far the moves of replicas have come, no matter who has started them.

use std::collections::{BTreeMap, BTreeSet};

use dohle_protocol::messages::DescribeLogDirsRequest;
use dohle_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;

use crate::admin::Admin;
use crate::errors::ClientError;
use crate::fetcher::PartitionName;
use crate::leaders::by_topic;

/// A partition that is being copied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RunningMove {
    /// The partition's brokers before the reassignment. Empty if only disks change.
    pub from: Vec<i32>,
    /// The partition's brokers after the reassignment. Empty if only disks change.
    pub to: Vec<i32>,
    /// The brokers that copy the partition to another of their disks.
    pub changing_disks: Vec<i32>,
    /// The brokers that are to get a replica and list none: they have yet to create it, or its disk has failed.
    pub lacking_replica: Vec<i32>,
    /// The size that all copies will have.
    pub total_bytes: u64,
    /// The size that the copies have now.
    pub copied_bytes: u64,
}

/// The moves that are under way.
#[derive(Clone, Debug, Default)]
pub struct RunningMoves {
    /// The move of each partition.
    pub moves: BTreeMap<PartitionName, RunningMove>,
    /// The brokers that have reported their sizes. The moves between the disks of others are missing.
    pub answered: BTreeSet<i32>,
}

impl Admin {
    /// All reassignments, and the moves between disks of these partitions and of the `watched` ones.
    pub async fn describe_moves(
        &self,
        watched: &BTreeSet<PartitionName>,
    ) -> Result<RunningMoves, ClientError> {
        let reassignments = self.list_partition_reassignments(None).await?;
        let partitions: BTreeSet<_> = reassignments.keys().chain(watched).cloned().collect();
        if partitions.is_empty() {
            return Ok(RunningMoves::default());
        }

        let topics = by_topic(&partitions)
            .map(|(topic, partitions)| DescribableLogDirTopic { topic, partitions });
        let request = DescribeLogDirsRequest {
            topics: Some(topics.collect()),
            ..Default::default()
        };
        let directories = self
            .read_log_dirs(&self.list_node_ids().await?, &request)
            .await?;
        let mut running = RunningMoves {
            answered: directories.keys().copied().collect(),
            ..RunningMoves::default()
        };

        // The broker of each replica, whether it is a future one, and its size.
        let mut replicas: BTreeMap<PartitionName, Vec<(i32, bool, u64)>> = BTreeMap::new();
        for (broker, directories) in &directories {
            for topic in directories.iter().flat_map(|directory| &directory.topics) {
                for it in &topic.partitions {
                    let replica = (
                        *broker,
                        it.is_future_key,
                        it.partition_size.try_into().unwrap_or(0),
                    );
                    replicas
                        .entry((topic.name.clone(), it.partition_index))
                        .or_default()
                        .push(replica);
                }
            }
        }

        for partition in partitions {
            let replicas = replicas.remove(&partition).unwrap_or_default();
            let reassignment = reassignments.get(&partition).cloned().unwrap_or_default();
            let adding = &reassignment.adding_replicas;
            let removing = &reassignment.removing_replicas;

            let without = |others: &[i32]| {
                reassignment
                    .replicas
                    .iter()
                    .copied()
                    .filter(|id| !others.contains(id))
                    .collect()
            };

            let changing_disks: Vec<i32> =
                replicas.iter().filter(|it| it.1).map(|it| it.0).collect();
            let size = replicas.iter().map(|it| it.2).max().unwrap_or(0);
            let copies = replicas
                .iter()
                .filter(|(broker, is_future, _)| *is_future || adding.contains(broker));
            let total_bytes = size * (adding.len() + changing_disks.len()) as u64;
            let copied_bytes = copies.map(|it| it.2).sum::<u64>().min(total_bytes);

            if reassignments.contains_key(&partition) || !changing_disks.is_empty() {
                let from = without(adding);
                let to = without(removing);
                let lacks = |id: &i32| {
                    running.answered.contains(id) && replicas.iter().all(|it| it.0 != *id)
                };
                let lacking_replica = adding.iter().copied().filter(lacks).collect();
                let found = RunningMove {
                    from,
                    to,
                    changing_disks,
                    lacking_replica,
                    total_bytes,
                    copied_bytes,
                };

                running.moves.insert(partition, found);
            }
        }

        Ok(running)
    }
}
