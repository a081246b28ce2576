//! ConsumerGroupDescribe.

use dohle_model::TopicId;
use dohle_protocol::messages::consumer_group_describe_response::{
    Assignment, DescribedGroup, Member, TopicPartitions,
};

use super::assignors::Assignor;
use super::group::ConsumerGroup;
use crate::cluster_view::ClusterView;
use crate::context::Context;
use crate::error::GroupError;
use crate::groups::Groups;
use crate::modern::group::ModernGroup as _;
use crate::modern::partitions::{Partitions, by_topic};

/// Describes a consumer group.
///
/// # Errors
/// `GROUP_ID_NOT_FOUND`, also for a group of another kind.
pub(crate) fn describe(
    groups: &Groups,
    context: &Context<'_>,
    group_id: String,
) -> Result<DescribedGroup, GroupError> {
    let group = ConsumerGroup::require(&group_id, groups.get(&group_id))?;
    let members = group.members.iter().map(|(id, member)| Member {
        member_id: id.as_ref().to_owned(),
        instance_id: member.instance_id.clone(),
        rack_id: member.rack_id.clone(),
        member_epoch: group.current_assignment(id).epoch,
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        subscribed_topic_names: member.subscribed_topic_names.clone(),
        subscribed_topic_regex: member.subscribed_topic_regex.clone(),
        assignment: with_names(
            context.cluster,
            &group.current_assignment(id).partitions().copied().collect(),
        ),
        target_assignment: with_names(context.cluster, group.target(id)),
        member_type: i8::from(member.classic_member_metadata.is_none()),
    });

    Ok(DescribedGroup {
        group_id,
        group_state: group.state().to_owned(),
        group_epoch: group.epoch.number,
        assignment_epoch: group.assignment_epoch(),
        assignor_name: Assignor::elected(&context.config.assignors, group)
            .name()
            .to_owned(),
        members: members.collect(),
        ..DescribedGroup::default()
    })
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
