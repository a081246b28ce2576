//! StreamsGroupDescribe.

use dohle_protocol::messages::streams_group_describe_response::{
    Assignment, DescribedGroup, Endpoint, KeyValue, Member, TaskIds, TaskOffset,
};

use super::assignor;
use super::group::StreamsGroup;
use super::tasks::{TaskId, TaskOffsets, TasksTuple, by_subtopology};
use super::topology::{ConfiguredTopology, Topology};
use super::transient_state::TransientState;
use crate::cluster_view::ClusterView;
use crate::error::GroupError;
use crate::groups::Groups;
use crate::modern::group::ModernGroup as _;

/// Describes a streams group. Its internal topics have their numbers of partitions once all its topics exist.
///
/// # Errors
/// `GROUP_ID_NOT_FOUND`, also for a group of another kind.
pub(super) fn describe(
    groups: &Groups,
    cluster: &dyn ClusterView,
    state: Option<&TransientState>,
    group_id: String,
) -> Result<DescribedGroup, GroupError> {
    let group = StreamsGroup::require(&group_id, groups.get(&group_id))?;
    let initial_state = TransientState::default();
    let state = state.unwrap_or(&initial_state);
    let members = group.members.iter().map(|(id, member)| Member {
        member_id: id.as_ref().to_owned(),
        member_epoch: group.current_assignment(id).epoch,
        instance_id: member.instance_id.clone(),
        rack_id: member.rack_id.clone(),
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        topology_epoch: member.topology_epoch,
        process_id: member.process_id.clone(),
        user_endpoint: member.user_endpoint.clone().map(|it| Endpoint {
            host: it.host,
            port: it.port,
        }),
        client_tags: member
            .client_tags
            .iter()
            .map(|it| KeyValue {
                key: it.key.clone(),
                value: it.value.clone(),
            })
            .collect(),
        task_offsets: offsets_of(&state.offsets_of(id).offsets),
        task_end_offsets: offsets_of(&state.offsets_of(id).end_offsets),
        assignment: assignment_of(&group.current_assignment(id).assigned),
        target_assignment: assignment_of(group.target(id)),
        is_classic: false,
    });

    let describe_topology = |topology: &Topology| {
        let configured = topology
            .configure(cluster)
            .ok()
            .filter(ConfiguredTopology::is_ready);
        configured.map_or_else(|| topology.describe(), |configured| configured.describe())
    };

    Ok(DescribedGroup {
        group_id,
        group_state: group.state().to_owned(),
        group_epoch: group.epoch().number,
        assignment_epoch: group.assignment_epoch(),
        topology: group.topology.as_deref().map(describe_topology),
        members: members.collect(),
        assignor_name: Some(assignor::NAME.to_owned()),
        ..DescribedGroup::default()
    })
}

fn assignment_of(tasks: &TasksTuple) -> Assignment {
    let [active_tasks, standby_tasks, warmup_tasks] = tasks.roles().map(|tasks| {
        by_subtopology(tasks)
            .map(|(subtopology_id, partitions)| TaskIds {
                subtopology_id,
                partitions,
            })
            .collect()
    });

    Assignment {
        active_tasks,
        standby_tasks,
        warmup_tasks,
    }
}

fn offsets_of(offsets: &TaskOffsets) -> Vec<TaskOffset> {
    let described = |(task, offset): (&TaskId, &i64)| TaskOffset {
        subtopology_id: task.subtopology.as_ref().to_owned(),
        partition: task.partition,
        offset: *offset,
    };
    offsets.iter().map(described).collect()
}
