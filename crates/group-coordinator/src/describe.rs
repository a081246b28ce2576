//! DescribeGroups and ListGroups.

use std::sync::Arc;

use bytes::Bytes;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use dohle_protocol::messages::list_groups_response::ListedGroup;

use crate::classic::group::{ClassicGroup, DEAD, GroupState};
use crate::group::{Group, not_found_message};
use crate::shard::GroupShard;

impl GroupShard {
    /// Describes classic groups. Any other is `Dead`, and since version 6 also `GROUP_ID_NOT_FOUND`.
    pub(crate) fn describe(&self, group_ids: Vec<String>, reports_missing_groups: bool) -> Vec<DescribedGroup> {
        group_ids
            .into_iter()
            .map(|group_id| match self.groups.get(group_id.as_str()) {
                Some(Group::Classic(group)) => group.describe(),
                found if reports_missing_groups => DescribedGroup {
                    error_code: ErrorCode::GroupIdNotFound.code(),
                    error_message: Some(not_found_message(&group_id, "classic", found)),
                    group_state: DEAD.to_owned(),
                    group_id,
                    ..DescribedGroup::default()
                },
                _ => DescribedGroup { group_state: DEAD.to_owned(), group_id, ..DescribedGroup::default() },
            })
            .collect()
    }

    /// Lists the groups that match any of the given states and types. An empty filter matches all.
    pub(crate) fn list(&self, states: &[String], types: &[String]) -> Vec<ListedGroup> {
        let names = |filter: &[String], name: &str| {
            filter.is_empty() || filter.iter().any(|wanted| wanted.trim().eq_ignore_ascii_case(name))
        };
        let is_listed = |group: &Group| names(types, group.group_type()) && names(states, &group.state());
        let listed = |(id, group): (&Arc<str>, &Group)| ListedGroup {
            group_id: id.as_ref().to_owned(),
            protocol_type: group.protocol_type().to_owned(),
            group_state: group.state(),
            group_type: group.group_type().to_owned(),
        };
        let mut groups: Vec<_> = self.groups.iter().filter(|(_, group)| is_listed(group)).collect();
        // The protocol leaves the order open, but a test of Kafka expects a consumer group before a classic one.
        groups.sort_by_key(|(_, group)| matches!(group, Group::Classic(_)));
        groups.into_iter().map(listed).collect()
    }
}

impl ClassicGroup {
    /// The answer to DescribeGroups.
    pub(crate) fn describe(&self) -> DescribedGroup {
        // Until every member can have its assignment, the members' metadata may not belong together, so it is withheld.
        // The last assignments are still reported, as in Kafka.
        let protocol = self.protocol_name.as_deref().filter(|_| self.state == GroupState::Stable);
        DescribedGroup {
            group_id: self.id.as_ref().to_owned(),
            group_state: self.state.to_string(),
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            protocol_data: protocol.unwrap_or_default().to_owned(),
            members: self
                .members
                .values()
                .map(|member| DescribedGroupMember {
                    member_id: member.id.as_ref().to_owned(),
                    group_instance_id: member.instance_id.clone(),
                    client_id: member.client_id.clone(),
                    client_host: member.client_host.clone(),
                    member_metadata: protocol.map_or_else(Bytes::new, |protocol| member.metadata(protocol)),
                    member_assignment: member.assignment.clone(),
                })
                .collect(),
            ..DescribedGroup::default()
        }
    }
}
