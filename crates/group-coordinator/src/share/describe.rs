//! ShareGroupDescribe, and the partitions whose offsets can be described.

use dohle_model::{PartitionIndex, TopicId};
use dohle_protocol::messages::share_group_describe_response::{
    Assignment, DescribedGroup, Member, TopicPartitions,
};

use super::assignor;
use super::group::ShareGroup;
use crate::cluster_view::ClusterView;
use crate::error::GroupError;
use crate::group::Group;
use crate::groups::Groups;
use crate::modern::group::ModernGroup as _;
use crate::modern::partitions::{Partition, Partitions, by_topic};

/// Describes a share group.
///
/// # Errors
/// `GROUP_ID_NOT_FOUND`, also for a group of another kind.
pub(crate) fn describe(
    groups: &Groups,
    cluster: &dyn ClusterView,
    group_id: String,
) -> Result<DescribedGroup, GroupError> {
    let group = ShareGroup::require(&group_id, groups.get(&group_id))?;
    let members = group.members.iter().map(|(id, member)| Member {
        member_id: id.as_ref().to_owned(),
        rack_id: member.rack_id.clone(),
        member_epoch: group.current_assignment(id).epoch,
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        subscribed_topic_names: member.subscribed_topic_names.clone(),
        assignment: with_names(cluster, &group.current_assignment(id).assigned),
    });

    Ok(DescribedGroup {
        group_id,
        group_state: group.state().to_owned(),
        group_epoch: group.epoch.number,
        assignment_epoch: group.assignment_epoch(),
        assignor_name: assignor::NAME.to_owned(),
        members: members.collect(),
        ..DescribedGroup::default()
    })
}

/// The initialized partitions of a share group, sorted. A missing group, or one of another kind, has none.
pub(crate) fn initialized_partitions(group: Option<&Group>) -> Vec<Partition> {
    let topics = group
        .and_then(ShareGroup::of)
        .into_iter()
        .flat_map(|group| &group.state_partitions.initialized);
    topics
        .flat_map(|(id, topic)| {
            topic
                .partitions
                .iter()
                .map(|index| (*id, PartitionIndex(*index)))
        })
        .collect()
}

fn with_names(cluster: &dyn ClusterView, partitions: &Partitions) -> Assignment {
    let topics = by_topic(partitions).filter_map(|(topic_id, partitions)| {
        let topic_name = cluster.topic_by_id(TopicId(topic_id))?.name.to_string();
        Some(TopicPartitions {
            topic_id,
            topic_name,
            partitions,
        })
    });

    Assignment {
        topic_partitions: topics.collect(),
    }
}
