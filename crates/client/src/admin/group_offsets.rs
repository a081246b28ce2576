//! The offsets that groups have committed, and how far they are behind.

use std::collections::{BTreeMap, BTreeSet};

use dohle_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use dohle_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use dohle_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use dohle_protocol::messages::{
    OffsetCommitRequest, OffsetDeleteRequest, OffsetDeleteResponse, OffsetFetchRequest,
    OffsetFetchResponse,
};
use futures_util::{StreamExt, stream};

use super::{Admin, ConsumerGroupDescription, OffsetSpec, Offsets, Results};
use crate::cluster::{Cluster, CoordinatorKind, IDLE_CONNECTIONS_MAX, Route};
use crate::coordinators::ask_coordinators;
use crate::errors::ClientError;
use crate::fetcher::PartitionName;
use crate::leaders::by_topic;
use crate::scatter::results_for;

/// The last version of OffsetCommit and OffsetFetch with names of topics.
const NAMES_UNTIL: i16 = 9;
/// The first version of OffsetFetch with several groups.
const BATCHES_FROM: i16 = 8;

/// An offset that a group has committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The offset of the next record to read.
    pub offset: i64,
    /// The leader epoch of the last record that was read, if the consumer has named it.
    pub leader_epoch: Option<i32>,
}

/// The committed offsets of a group.
pub type CommittedOffsets = BTreeMap<PartitionName, CommittedOffset>;

/// How far a group has read a partition.
#[derive(Clone, Debug)]
pub struct PartitionLag {
    /// The committed offset. `None` if a member reads the partition and has not committed yet.
    pub committed: Option<CommittedOffset>,
    /// The high watermark, or why it is not known.
    pub end_offset: Result<i64, ClientError>,
}

impl PartitionLag {
    /// The number of offsets that the group is behind, if both are known.
    #[must_use]
    pub fn lag(&self) -> Option<i64> {
        Some(self.end_offset.as_ref().ok()? - self.committed?.offset)
    }
}

impl Admin {
    /// All committed offsets of groups. A group that does not exist has none.
    pub async fn list_consumer_group_offsets(
        &self,
        groups: &[String],
    ) -> Results<String, CommittedOffsets> {
        let cluster = &self.cluster.operation("listConsumerGroupOffsets");
        ask_coordinators(cluster, CoordinatorKind::Group, groups, |node, ids| {
            fetch(cluster, Route::Node(node), ids)
        })
        .await
    }

    /// The lag of groups in each partition that they have committed an offset for, or that a member reads.
    pub async fn describe_consumer_group_lag(
        &self,
        groups: &BTreeMap<String, ConsumerGroupDescription>,
    ) -> Results<String, BTreeMap<PartitionName, PartitionLag>> {
        // The ends are read last, so that no lag is negative.
        let committed = self
            .list_consumer_group_offsets(&Vec::from_iter(groups.keys().cloned()))
            .await;

        let partitions_of = |id: &str, offsets: &CommittedOffsets| -> BTreeSet<PartitionName> {
            let assigned = groups[id]
                .members
                .iter()
                .flat_map(|member| &member.assignment);
            offsets.keys().chain(assigned).cloned().collect()
        };

        let known = committed
            .iter()
            .filter_map(|(id, offsets)| Some(partitions_of(id, offsets.as_ref().ok()?)));
        let partitions = known.flatten().collect();
        let ends = results_for(
            BTreeSet::clone(&partitions),
            self.list_offsets(&partitions, OffsetSpec::Latest).await,
        );
        let lags = |id: &str, offsets: CommittedOffsets| {
            let lag = |it| PartitionLag {
                committed: offsets.get(it).copied(),
                end_offset: ends[it].clone(),
            };

            partitions_of(id, &offsets)
                .iter()
                .map(|partition| (partition.clone(), lag(partition)))
                .collect()
        };

        committed
            .into_iter()
            .map(|(id, offsets)| (id.clone(), offsets.map(|offsets| lags(&id, offsets))))
            .collect()
    }

    /// Sets the offsets of groups without members. The protocol needs a request for each group. A group fails with the
    /// first error of a partition; its other partitions may have changed.
    pub async fn alter_consumer_group_offsets(
        &self,
        groups: &BTreeMap<String, Offsets>,
    ) -> Results<String, ()> {
        let cluster = &self.cluster.operation("alterConsumerGroupOffsets");
        let ids = Vec::from_iter(groups.keys().cloned());
        ask_coordinators(
            cluster,
            CoordinatorKind::Group,
            &ids,
            |node, ids| async move {
                let commits = ids.into_iter().map(|id| async move {
                    let committed = commit(cluster, Route::Node(node), &id, &groups[&id]).await;
                    (id, committed)
                });
                let mut commits = stream::iter(commits).buffer_unordered(IDLE_CONNECTIONS_MAX);
                let mut results = Results::new();
                while let Some((id, result)) = commits.next().await {
                    // Each further group would wait for the same dead broker. Those without a result are retried.
                    let is_lost = matches!(result, Err(ClientError::Disconnected(_)));
                    results.insert(id, result);

                    if is_lost {
                        break;
                    }
                }

                Ok(results)
            },
        )
        .await
    }

    /// Deletes the offsets of a group in topics that none of its members reads. The outer error concerns the whole
    /// group.
    pub async fn delete_consumer_group_offsets(
        &self,
        group: &str,
        partitions: &BTreeSet<PartitionName>,
    ) -> Result<Results<PartitionName, ()>, ClientError> {
        let topics = by_topic(partitions).map(|(name, indexes)| {
            let partitions = indexes
                .into_iter()
                .map(|partition_index| OffsetDeleteRequestPartition { partition_index });
            OffsetDeleteRequestTopic {
                name,
                partitions: partitions.collect(),
            }
        });

        let request = OffsetDeleteRequest {
            group_id: group.to_owned(),
            topics: topics.collect(),
        };
        let check = |it: &OffsetDeleteResponse| ClientError::check(it.error_code, None);

        let cluster = self.cluster.operation("deleteConsumerGroupOffsets");
        let (_, deleted) = cluster
            .ask_coordinator((CoordinatorKind::Group, group), i16::MAX, &request, check)
            .await?;
        let mut results = Results::new();
        for topic in deleted.topics {
            for it in topic.partitions {
                results.insert(
                    (topic.name.clone(), it.partition_index),
                    ClientError::check(it.error_code, None),
                );
            }
        }

        Ok(results_for(partitions.clone(), Ok(results)))
    }
}

async fn fetch(
    cluster: &Cluster,
    route: Route,
    ids: Vec<String>,
) -> Result<Results<String, CommittedOffsets>, ClientError> {
    let has_batches = cluster.version_of::<OffsetFetchRequest>(route).await? >= BATCHES_FROM;
    let mut results = Results::new();
    for ids in ids.chunks(if has_batches { usize::MAX } else { 1 }) {
        let groups = ids.iter().map(|id| OffsetFetchRequestGroup {
            group_id: id.clone(),
            member_id: None,
            member_epoch: -1,
            topics: None,
        });

        let request = OffsetFetchRequest {
            group_id: ids[0].clone(),
            topics: None,
            groups: groups.collect(),
            require_stable: false,
        };

        let OffsetFetchResponse {
            groups,
            topics,
            error_code,
            ..
        } = cluster.call_once(route, NAMES_UNTIL, &request).await?;

        if !has_batches {
            let offsets = topics.iter().flat_map(|topic| {
                topic.partitions.iter().filter_map(|it| {
                    committed(
                        &topic.name,
                        it.partition_index,
                        it.committed_offset,
                        it.committed_leader_epoch,
                    )
                })
            });

            results.insert(
                request.group_id,
                ClientError::check(error_code, None).map(|()| offsets.collect()),
            );
        }

        for group in groups {
            let offsets = group.topics.iter().flat_map(|topic| {
                topic.partitions.iter().filter_map(|it| {
                    committed(
                        &topic.name,
                        it.partition_index,
                        it.committed_offset,
                        it.committed_leader_epoch,
                    )
                })
            });

            results.insert(
                group.group_id,
                ClientError::check(group.error_code, None).map(|()| offsets.collect()),
            );
        }
    }

    Ok(results)
}

fn committed(
    topic: &str,
    index: i32,
    offset: i64,
    leader_epoch: i32,
) -> Option<(PartitionName, CommittedOffset)> {
    let leader_epoch = Some(leader_epoch).filter(|epoch| *epoch >= 0);
    (offset >= 0).then(|| {
        (
            (topic.to_owned(), index),
            CommittedOffset {
                offset,
                leader_epoch,
            },
        )
    })
}

async fn commit(
    cluster: &Cluster,
    route: Route,
    group: &str,
    offsets: &Offsets,
) -> Result<(), ClientError> {
    let topics = by_topic(offsets.keys()).map(|(name, indexes)| {
        let partitions = indexes
            .into_iter()
            .map(|index| OffsetCommitRequestPartition {
                partition_index: index,
                committed_offset: offsets[&(name.clone(), index)],
                committed_leader_epoch: -1,
                committed_metadata: Some(String::new()),
            });

        OffsetCommitRequestTopic {
            partitions: partitions.collect(),
            name,
            ..Default::default()
        }
    });

    let request = OffsetCommitRequest {
        group_id: group.to_owned(),
        generation_id_or_member_epoch: -1,
        retention_time_ms: -1,
        topics: topics.collect(),
        ..Default::default()
    };

    let committed = cluster.call_once(route, NAMES_UNTIL, &request).await?;
    let mut partitions = committed.topics.iter().flat_map(|topic| &topic.partitions);
    partitions.try_for_each(|partition| ClientError::check(partition.error_code, None))
}
