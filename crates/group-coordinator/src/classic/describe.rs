//! DescribeGroups.

use bytes::Bytes;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};

use crate::classic::group::{ClassicGroup, DEAD, GroupState};
use crate::group::{Group, not_found_message};
use crate::groups::Groups;

/// Describes a classic group. Any other is `Dead`, and since version 6 also `GROUP_ID_NOT_FOUND`.
pub(crate) fn describe(
    groups: &Groups,
    group_id: String,
    reports_missing_group: bool,
) -> DescribedGroup {
    match groups.get(&group_id) {
        Some(Group::Classic(group)) => group.describe(),
        found if reports_missing_group => DescribedGroup {
            error_code: ErrorCode::GroupIdNotFound.code(),
            error_message: Some(not_found_message(&group_id, "classic", found)),
            group_state: DEAD.to_owned(),
            group_id,
            ..DescribedGroup::default()
        },
        _ => DescribedGroup {
            group_state: DEAD.to_owned(),
            group_id,
            ..DescribedGroup::default()
        },
    }
}

impl ClassicGroup {
    fn describe(&self) -> DescribedGroup {
        // Until every member can have its assignment, the members' metadata may not belong together, so it is withheld.
        // The last assignments are still reported, as in Kafka.
        let protocol = if self.state == GroupState::Stable {
            self.protocol_name.as_deref()
        } else {
            None
        };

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
                    member_metadata: protocol
                        .map_or_else(Bytes::new, |protocol| member.metadata(protocol)),
                    member_assignment: member.assignment.clone(),
                })
                .collect(),
            ..DescribedGroup::default()
        }
    }
}
