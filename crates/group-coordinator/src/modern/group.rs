//! What drafts and sessions need to know of a group, whatever its type.

use std::sync::Arc;
use std::time::Duration;

use dohle_protocol::ErrorCode;
use dohle_protocol::rebalances::RebalanceReason;

use super::epochs::{AssignmentEpoch, GroupEpoch};
use super::sessions::GroupSessions;
use super::subscriptions::NameCounts;
use super::target_assignment::TargetAssignment;
use crate::cluster_view::{ClusterView, KnownTopic};
use crate::config::{GroupCoordinatorConfig, GroupSettings};
use crate::error::GroupError;
use crate::group::{Group, not_found_message};
use crate::rebalances::Cause;
use crate::records::GroupRecord;

/// A group whose assignment the coordinator computes. Every draft that changes a group clones it, so a clone must be
/// cheap.
pub(crate) trait ModernGroup: Clone + 'static {
    /// The name of the type, as ListGroups and error messages have it.
    const TYPE: &'static str;

    /// A record of this type of group, without the group's id.
    type Record;

    /// The target of one member.
    type Assignment: PartialEq;

    /// An estimate of the memory of one assigned partition or task, in bytes.
    const ASSIGNED_BYTES: usize;

    /// A group without records.
    fn new(id: Arc<str>) -> Self;

    /// Returns `group` if it is of this type.
    fn of(group: &Group) -> Option<&Self>;

    /// The effective settings of a group of this type.
    fn settings(cluster: &dyn ClusterView, id: &str) -> GroupSettings;

    /// The maximum number of members.
    fn size_max(config: &GroupCoordinatorConfig) -> usize;

    /// The number of partitions or tasks in the target of one member.
    fn assigned_count(target: &Self::Assignment) -> usize;

    fn id(&self) -> &Arc<str>;

    fn epoch(&self) -> &GroupEpoch;

    fn target_assignment(&self) -> &TargetAssignment<Self::Assignment>;

    /// The topics whose metadata the group follows.
    fn subscribed_topics(&self) -> &NameCounts;

    fn member_count(&self) -> usize;

    /// The group's own copy of a member's id, if it has the member.
    fn member_id(&self, member_id: &str) -> Option<&Arc<str>>;

    /// The id of the member that has an instance id.
    fn static_member(&self, instance_id: &str) -> Option<&Arc<str>>;

    /// Whether a member still has to give up a part of its assignment.
    fn has_pending_revocation(&self, member_id: &str) -> bool;

    /// The number of partitions that a topic has according to the target assignment.
    fn assigned_partition_count(&self, topic: &KnownTopic) -> i32;

    /// A cause of a rebalance for which a member is responsible.
    fn cause_of(&self, reason: RebalanceReason, member_id: &str) -> Cause;

    fn epoch_record(&self, epoch: GroupEpoch) -> Self::Record;

    fn assignment_epoch_record(epoch: AssignmentEpoch) -> Self::Record;

    fn target_record(member_id: Arc<str>, target: Self::Assignment) -> Self::Record;

    /// The tombstones of a member's current assignment, target and metadata, in this order, which Kafka's loader
    /// expects.
    fn member_tombstones(member_id: &Arc<str>) -> [Self::Record; 3];

    /// Adds the group's id to a record.
    fn log_record(&self, record: Self::Record) -> GroupRecord;

    fn apply(&mut self, record: &Self::Record);

    /// The time within which a member has to take a step of a rebalance.
    fn rebalance_timeout(&self, member_id: &str) -> Duration;

    /// Wakes the held heartbeats of the members that `records` concern, which have turned `former` into this group.
    fn wake_affected_members(
        &self,
        former: &Self,
        records: &[GroupRecord],
        sessions: &mut GroupSessions,
    );

    /// Checks that the group which was `found` under an id is of this type.
    ///
    /// # Errors
    /// `GROUP_ID_NOT_FOUND`.
    fn require<'a>(id: &str, found: Option<&'a Group>) -> Result<&'a Self, GroupError> {
        found
            .and_then(Self::of)
            .ok_or_else(|| Self::not_found(id, found))
    }

    /// The error for an id under which no group, or one of another type, was `found`.
    fn not_found(id: &str, found: Option<&Group>) -> GroupError {
        GroupError::new(
            ErrorCode::GroupIdNotFound,
            not_found_message(id, Self::TYPE, found),
        )
    }

    fn has_member(&self, member_id: &str) -> bool {
        self.member_id(member_id).is_some()
    }

    /// Finds the sender of a request. A static member must be the current holder of its instance id.
    fn find_member(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
    ) -> Result<&Arc<str>, GroupError> {
        let unknown = |message: String| GroupError::new(ErrorCode::UnknownMemberId, message);
        let Some(instance_id) = instance_id else {
            let found = self.member_id(member_id);
            return found.ok_or_else(|| {
                unknown(format!(
                    "Member {member_id} is not a member of group {}.",
                    self.id()
                ))
            });
        };

        match self.static_member(instance_id) {
            Some(id) if **id == *member_id => Ok(id),
            Some(id) => Err(GroupError::new(
                ErrorCode::FencedInstanceId,
                format!(
                    "Static member {member_id} with instance id {instance_id} was fenced by member {id}."
                ),
            )),
            None => Err(unknown(format!("Instance id {instance_id} is unknown."))),
        }
    }

    fn assignment_epoch(&self) -> i32 {
        self.target_assignment().epoch.number
    }

    /// The number of partitions or tasks in the targets of all members.
    fn target_size(&self) -> usize {
        self.target_assignment()
            .targets()
            .map(Self::assigned_count)
            .sum()
    }

    /// Whether members or topics have changed since the target was computed.
    fn needs_target(&self) -> bool {
        self.assignment_epoch() < self.epoch().number
    }
}
