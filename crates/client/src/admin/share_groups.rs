//! Share groups, their members and their start offsets.

use std::collections::{BTreeMap, BTreeSet};

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use dohle_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use dohle_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use dohle_protocol::messages::describe_share_group_offsets_response::DescribeShareGroupOffsetsResponseTopic;
use dohle_protocol::messages::share_group_describe_response::Member;
use dohle_protocol::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsResponse, DescribeShareGroupOffsetsRequest, ShareGroupDescribeRequest,
};

use super::{
    Admin, CommittedOffset, GroupListing, MemberDescription, OffsetResetPlan, Offsets, ResetScope,
    ResetTarget, Results, all, only,
};
use crate::cluster::{CoordinatorKind, Node, Route};
use crate::coordinators::ask_coordinators;
use crate::errors::ClientError;
use crate::fetcher::PartitionName;
use crate::leaders::by_topic;
use crate::scatter::results_for;

/// A share group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareGroupDescription {
    /// The broker that coordinates the group.
    pub coordinator: Node,
    /// The state: `Stable`, `Empty` or `Dead`.
    pub state: String,
    /// The group epoch.
    pub group_epoch: i32,
    /// The epoch of the target assignment.
    pub assignment_epoch: i32,
    /// The members. They have no instance ids and no target assignments.
    pub members: Vec<MemberDescription>,
}

impl ShareGroupDescription {
    /// Whether members use the group, so that no client can change its offsets.
    #[must_use]
    pub fn is_active(&self) -> bool {
        !["Empty", "Dead"].contains(&self.state.as_str())
    }
}

/// How far a share group has come in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SharePartitionOffsetInfo {
    /// The offset of the first record that is not finished.
    pub start_offset: i64,
    /// The epoch of the last leader that has read or written the state.
    pub leader_epoch: Option<i32>,
    /// The number of records that are not finished. Kafka reports it from 4.2 on.
    pub lag: Option<i64>,
}

/// The partitions of a share group. One that no member has fetched yet has no start offset.
pub type ShareGroupOffsets = Results<PartitionName, Option<SharePartitionOffsetInfo>>;

impl Admin {
    /// Like [`list_groups`](Self::list_groups), for share groups.
    pub async fn list_share_groups(
        &self,
        states: &[String],
    ) -> Result<Vec<GroupListing>, ClientError> {
        self.list_groups(states, &["Share".to_owned()]).await
    }

    /// Describes share groups. One that does not exist, or is of another type, fails with `GROUP_ID_NOT_FOUND`.
    pub async fn describe_share_groups(
        &self,
        ids: &[String],
    ) -> Results<String, ShareGroupDescription> {
        let cluster = &self.cluster.operation("describeShareGroups");
        ask_coordinators(
            cluster,
            CoordinatorKind::Group,
            ids,
            |node, group_ids| async move {
                let coordinator = cluster.node(node).await?;
                let request = ShareGroupDescribeRequest {
                    group_ids,
                    ..Default::default()
                };
                let groups = cluster
                    .call_once(Route::Node(node), i16::MAX, &request)
                    .await?
                    .groups;
                let results = groups.into_iter().map(|group| {
                    let checked =
                        ClientError::check(group.error_code, group.error_message.as_deref());

                    let description = ShareGroupDescription {
                        coordinator: coordinator.clone(),
                        state: group.group_state,
                        group_epoch: group.group_epoch,
                        assignment_epoch: group.assignment_epoch,
                        members: group.members.into_iter().map(member).collect(),
                    };

                    (group.group_id, checked.map(|()| description))
                });

                Ok(results.collect())
            },
        )
        .await
    }

    /// Deletes share groups without members, and their state. The request is that for consumer groups, so it also
    /// deletes a group of another type.
    pub async fn delete_share_groups(&self, ids: &[String]) -> Results<String, ()> {
        self.delete_consumer_groups(ids).await
    }

    /// The start offsets and the lag of groups in all their partitions. A group that does not exist has none.
    pub async fn list_share_group_offsets(
        &self,
        ids: &[String],
    ) -> Results<String, ShareGroupOffsets> {
        let cluster = &self.cluster.operation("listShareGroupOffsets");
        ask_coordinators(
            cluster,
            CoordinatorKind::Group,
            ids,
            |node, ids| async move {
                let groups =
                    ids.into_iter()
                        .map(|group_id| DescribeShareGroupOffsetsRequestGroup {
                            include_untouched: false,
                            group_id,
                            topics: None,
                        });

                let request = DescribeShareGroupOffsetsRequest {
                    groups: groups.collect(),
                };
                let groups = cluster
                    .call_once(Route::Node(node), i16::MAX, &request)
                    .await?
                    .groups;
                let results = groups.into_iter().map(|group| {
                    let offsets = match ClientError::check(
                        group.error_code,
                        group.error_message.as_deref(),
                    ) {
                        Err(error) if error.code() != Some(ErrorCode::GroupIdNotFound) => {
                            Err(error)
                        }
                        _ => Ok(offsets(group.topics)),
                    };

                    (group.group_id, offsets)
                });

                Ok(results.collect())
            },
        )
        .await
    }

    /// Sets the start offsets of a group without members, which forgets the state of all records in these partitions.
    /// It creates a group that does not exist. The outer error concerns the whole group.
    pub async fn alter_share_group_offsets(
        &self,
        group: &str,
        offsets: &Offsets,
    ) -> Result<Results<PartitionName, ()>, ClientError> {
        let topics = by_topic(offsets.keys()).map(|(topic_name, indexes)| {
            let partitions =
                indexes
                    .into_iter()
                    .map(|index| AlterShareGroupOffsetsRequestPartition {
                        partition_index: index,
                        start_offset: offsets[&(topic_name.clone(), index)],
                    });

            AlterShareGroupOffsetsRequestTopic {
                partitions: partitions.collect(),
                topic_name,
            }
        });

        let request = AlterShareGroupOffsetsRequest {
            group_id: group.to_owned(),
            topics: topics.collect(),
        };
        let check = |it: &AlterShareGroupOffsetsResponse| {
            ClientError::check(it.error_code, it.error_message.as_deref())
        };

        let cluster = self.cluster.operation("alterShareGroupOffsets");
        let (_, altered) = cluster
            .ask_coordinator((CoordinatorKind::Group, group), i16::MAX, &request, check)
            .await?;
        let mut results = Results::new();
        for topic in altered.responses {
            for it in topic.partitions {
                let checked = ClientError::check(it.error_code, it.error_message.as_deref());
                results.insert((topic.topic_name.clone(), it.partition_index), checked);
            }
        }

        Ok(results_for(offsets.keys().cloned(), Ok(results)))
    }

    /// Deletes the state of a group without members in these topics. The outer error concerns the whole group.
    pub async fn delete_share_group_offsets(
        &self,
        group: &str,
        topics: &BTreeSet<String>,
    ) -> Result<Results<String, ()>, ClientError> {
        let named = topics
            .iter()
            .map(|name| DeleteShareGroupOffsetsRequestTopic {
                topic_name: name.clone(),
            });
        let request = DeleteShareGroupOffsetsRequest {
            group_id: group.to_owned(),
            topics: named.collect(),
        };

        let check = |it: &DeleteShareGroupOffsetsResponse| {
            ClientError::check(it.error_code, it.error_message.as_deref())
        };
        let cluster = self.cluster.operation("deleteShareGroupOffsets");
        let (_, deleted) = cluster
            .ask_coordinator((CoordinatorKind::Group, group), i16::MAX, &request, check)
            .await?;
        let results = deleted.responses.into_iter().map(|topic| {
            (
                topic.topic_name,
                ClientError::check(topic.error_code, topic.error_message.as_deref()),
            )
        });

        Ok(results_for(topics.iter().cloned(), Ok(results.collect())))
    }

    /// Like [`plan_offset_reset`](Self::plan_offset_reset), for a share group. Its start offsets stand for the
    /// committed ones. If the plan depends on them, it fails unless all can be read.
    pub async fn plan_share_group_offset_reset(
        &self,
        group: &str,
        scope: &ResetScope,
        target: &ResetTarget,
    ) -> Result<OffsetResetPlan, ClientError> {
        let current = match (scope, target) {
            (_, ResetTarget::Listed(_)) => BTreeMap::new(),
            (ResetScope::Committed, _) | (_, ResetTarget::Current | ResetTarget::ShiftBy(_)) => {
                all(only(
                    self.list_share_group_offsets(&[group.to_owned()]).await,
                )?)?
            }
            _ => BTreeMap::new(),
        };

        let scope = match scope {
            ResetScope::Committed => ResetScope::Partitions(current.keys().cloned().collect()),
            ResetScope::Partitions(_) => scope.clone(),
        };

        let committed = current.into_iter().filter_map(|(partition, info)| {
            info.map(|info| {
                (
                    partition,
                    CommittedOffset {
                        offset: info.start_offset,
                        leader_epoch: info.leader_epoch,
                    },
                )
            })
        });

        let committed = Results::from([(group.to_owned(), Ok(committed.collect()))]);
        only(self.plan_offset_reset_from(committed, &scope, target).await)
    }
}

fn member(member: Member) -> MemberDescription {
    let topics = member.assignment.topic_partitions.into_iter();
    let partitions = topics.flat_map(|topic| {
        topic
            .partitions
            .into_iter()
            .map(move |it| (topic.topic_name.clone(), it))
    });

    MemberDescription {
        id: member.member_id,
        host: member.client_host,
        client_id: member.client_id,
        epoch: Some(member.member_epoch),
        assignment: partitions.collect(),
        ..MemberDescription::default()
    }
}

fn offsets(topics: Vec<DescribeShareGroupOffsetsResponseTopic>) -> ShareGroupOffsets {
    let mut offsets = ShareGroupOffsets::new();
    for topic in topics {
        for it in topic.partitions {
            let info = (it.start_offset >= 0).then_some(SharePartitionOffsetInfo {
                start_offset: it.start_offset,
                leader_epoch: (it.leader_epoch >= 0).then_some(it.leader_epoch),
                lag: (it.lag >= 0).then_some(it.lag),
            });

            let checked = ClientError::check(it.error_code, it.error_message.as_deref());
            offsets.insert(
                (topic.topic_name.clone(), it.partition_index),
                checked.map(|()| info),
            );
        }
    }

    offsets
}
