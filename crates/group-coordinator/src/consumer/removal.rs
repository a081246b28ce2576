//! The removal of members: on request, and after a missed deadline.

use std::sync::Arc;
use std::time::Duration;

use dohle_coordinator_runtime::Now;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::leave_group_request::MemberIdentity;
use dohle_protocol::messages::leave_group_response::MemberResponse;

use super::draft::Draft;
use super::sessions::RebalanceStep;
use crate::group::consumer_group;
use crate::shard::{GroupEffects, GroupShard, GroupTimer};

/// The pause before a removal is repeated, in case its records could not be written.
const RETRY_AFTER: Duration = Duration::from_secs(1);

impl GroupShard {
    /// Starts serving a loaded group: all deadlines start again.
    pub(crate) fn resume_consumer_group(&mut self, group_id: &str, now: Now, effects: &mut GroupEffects) {
        self.draft(group_id, now).restart_all_sessions(effects);
    }

    /// Handles a LeaveGroup, with which an operator can remove members of both protocols.
    pub(crate) fn leave_consumer_group(
        &mut self,
        group_id: &str,
        members: Vec<MemberIdentity>,
        now: Now,
        effects: &mut GroupEffects,
    ) -> Vec<MemberResponse> {
        let draft = self.draft(group_id, now);
        let mut leaving = Vec::new();
        let responses = members.into_iter().map(|MemberIdentity { member_id, group_instance_id, .. }| {
            let found = match group_instance_id.as_deref() {
                Some(instance_id) if member_id.is_empty() => {
                    draft.group.static_member(instance_id).ok_or(ErrorCode::UnknownMemberId)
                }
                instance_id => draft.group.find_member(&member_id, instance_id).map_err(ErrorCode::from),
            };
            leaving.extend(found.ok().cloned());
            MemberResponse { member_id, group_instance_id, error_code: found.err().unwrap_or(ErrorCode::None).code() }
        });
        let responses = responses.collect();
        draft.remove_members(&leaving, "members left", effects);
        responses
    }

    /// Handles the expiry of a member's timer.
    pub(crate) fn check_deadlines(
        &mut self,
        group_id: &Arc<str>,
        member_id: &Arc<str>,
        now: Now,
        effects: &mut GroupEffects,
    ) {
        let Some(sessions) = self.sessions.get_mut(group_id) else { return };
        let group = consumer_group(group_id, self.groups.get(group_id)).ok();
        let Some(group) = group.filter(|group| group.members.contains_key(member_id)) else {
            sessions.members.remove(member_id);
            if sessions.members.is_empty() {
                self.sessions.remove(group_id);
            }
            return;
        };
        let session = sessions.of(member_id, now.instant);
        session.timer_at = None;
        session.pending_step.take_if(|(pending_step, _)| {
            *pending_step == RebalanceStep::Revoke && group.current_assignment(member_id).pending_revocation.is_empty()
        });
        let cause = match session.pending_step.filter(|(_, at)| *at <= now.instant) {
            Some((RebalanceStep::Revoke, _)) => "a member did not release its partitions",
            Some((RebalanceStep::Join, _)) => "a member did not rejoin",
            Some((RebalanceStep::Sync, _)) => "members did not request their assignments",
            None if session.expires_at <= now.instant => "a member's session expired",
            None => return session.schedule_timer(group_id, member_id, effects),
        };
        let timer = GroupTimer::MemberDeadline { group_id: Arc::clone(group_id), member_id: Arc::clone(member_id) };
        effects.set_timer(timer, *session.timer_at.insert(now.instant + RETRY_AFTER));
        self.draft(group_id, now).remove_members(&[Arc::clone(member_id)], cause, effects);
    }
}

impl Draft<'_> {
    /// Removes members and completes the decision.
    pub(super) fn remove_members(mut self, members: &[Arc<str>], reason: &'static str, effects: &mut GroupEffects) {
        let Some(first) = members.first() else { return };
        for member_id in members {
            tracing::info!(group_id = %self.group.id, %member_id, reason, "removing a member");
            self.remove_member(member_id, reason);
        }
        if self.may_downgrade() {
            self.downgrade(first, effects);
        } else {
            self.update_epoch();
        }
        self.submit(effects);
    }
}
