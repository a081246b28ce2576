//! Static members: a member with an instance id keeps its assignment for a successor with the same one.

use std::sync::Arc;

use dohle_coordinator_runtime::footprint::text_bytes;
use dohle_protocol::ErrorCode;
use rpds::RedBlackTreeMapSync as Map;

use crate::error::GroupError;
use crate::footprint::SHARED_ENTRY_BYTES;

/// The ids of static members, by instance id. Clones share their memory.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct StaticMembers(Map<String, Arc<str>>);

impl StaticMembers {
    pub(crate) fn get(&self, instance_id: &str) -> Option<&Arc<str>> {
        self.0.get(instance_id)
    }

    /// Notes a change of a member's instance id. In a compacted log, a successor may have taken the `former` one
    /// already.
    pub(crate) fn update(
        &mut self,
        member_id: &Arc<str>,
        former: Option<&str>,
        current: Option<&str>,
    ) {
        if let Some(instance_id) =
            former.filter(|instance_id| self.get(instance_id) == Some(member_id))
        {
            self.0.remove_mut(instance_id);
        }

        if let Some(instance_id) = current {
            self.0
                .insert_mut(instance_id.to_owned(), Arc::clone(member_id));
        }
    }

    /// An estimate of the memory of the map, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.0
            .keys()
            .map(|instance_id| SHARED_ENTRY_BYTES + text_bytes(instance_id))
            .sum()
    }
}

/// The error for a member that joins with the instance id of a `holder` that has not left.
pub(crate) fn unreleased_instance_id(
    member_id: &str,
    instance_id: &str,
    holder: &str,
) -> GroupError {
    let message = format!(
        "Static member {member_id} with instance id {instance_id} cannot join the group because the instance id is \
         owned by {holder} member."
    );
    GroupError::new(ErrorCode::UnreleasedInstanceId, message)
}
