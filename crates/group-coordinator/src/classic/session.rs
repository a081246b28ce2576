//! Sessions: members that stay silent for longer than their session timeout are removed from the group.

use std::sync::Arc;
use std::time::Duration;

use dohle_protocol::ErrorCode;
use dohle_protocol::rebalances::RebalanceReason;

use crate::classic::group::{ClassicGroup, GroupState};
use crate::classic::join::refuse_join;
use crate::classic::member::{Member, SessionDeadline};
use crate::classic::sync::{answer_sync, sync_error};
use crate::context::Context;
use crate::inputs::GroupTimer;
use crate::rebalances::Cause;

impl ClassicGroup {
    fn session_timer(&self, member_id: &Arc<str>) -> GroupTimer {
        GroupTimer::Session {
            group_id: Arc::clone(&self.id),
            member_id: Arc::clone(member_id),
        }
    }

    /// Restarts a member's session timeout.
    pub(crate) fn restart_session(&mut self, context: &mut Context<'_>, member_id: &str) {
        if let Some(member) = self.members.get(member_id) {
            self.restart_session_with(context, member_id, member.session_timeout());
        }
    }

    /// Like [`Self::restart_session`], but with a different timeout this one time.
    pub(crate) fn restart_session_with(
        &mut self,
        context: &mut Context<'_>,
        member_id: &str,
        timeout: Duration,
    ) {
        let Some(member) = self.members.get_mut(member_id) else {
            return;
        };

        let at = context.now.instant + timeout;
        let armed = member
            .session
            .and_then(|session| session.timer_at)
            .filter(|timer_at| *timer_at <= at);
        let id = Arc::clone(&member.id);
        member.session = Some(SessionDeadline {
            at,
            timer_at: Some(armed.unwrap_or(at)),
        });
        if armed.is_none() {
            context.effects.set_timer(self.session_timer(&id), at);
        }
    }

    /// Reserves a member id that was handed out, for the duration of a session.
    pub(crate) fn await_pending_member(
        &mut self,
        context: &mut Context<'_>,
        member_id: Arc<str>,
        timeout: Duration,
    ) {
        context.effects.set_timer(
            self.session_timer(&member_id),
            context.now.instant + timeout,
        );
        self.pending_joins.insert(member_id);
    }

    /// Removes a member or a pending member id, answers its waiting requests, and cancels its session.
    pub(crate) fn remove_member(&mut self, context: &mut Context<'_>, member_id: &str) {
        let id: Arc<str> = match self.members.get_key_value(member_id) {
            Some((id, _)) => Arc::clone(id),
            None => member_id.into(),
        };

        if let Some(member) = self.remove(member_id) {
            answer_waiting(context, member, ErrorCode::UnknownMemberId);
        }

        context.effects.cancel_timer(self.session_timer(&id));
    }

    /// Handles the expiry of a session timer.
    pub(crate) fn session_timer_expired(
        &mut self,
        context: &mut Context<'_>,
        member_id: &Arc<str>,
    ) {
        if self.pending_joins.contains(member_id) {
            tracing::info!(group_id = %self.id, %member_id, "removing a pending member that never joined");
            let cause = self.cause_of(RebalanceReason::SessionExpired, member_id);
            self.remove(member_id);
            self.after_expiry_in_join_phase(context, cause);
            return;
        }

        let timer = self.session_timer(member_id);
        let Some(member) = self.members.get_mut(member_id) else {
            return;
        };

        // If the session was extended after its timer was set, the timer has fired too early.
        if let Some(session) = &mut member.session {
            session.timer_at = None;
            if session.at > context.now.instant {
                session.timer_at = Some(session.at);
                context.effects.set_timer(timer, session.at);
                return;
            }
        }

        if member.is_waiting() {
            return;
        }

        let timeout = if member.is_new {
            context.config.new_member_join_timeout
        } else {
            member.session_timeout()
        };
        let cause = self
            .cause_of(RebalanceReason::SessionExpired, member_id)
            .with_timeout(timeout);

        tracing::info!(group_id = %self.id, %member_id, "removing a member whose session expired");
        self.remove_member(context, member_id);

        match self.state {
            GroupState::Stable | GroupState::CompletingRebalance => {
                self.prepare_rebalance(context, vec![cause])
            }
            GroupState::PreparingRebalance => self.after_expiry_in_join_phase(context, cause),
            GroupState::Empty => {}
        }
    }

    /// Ends the join phase if it was waiting only for the removed member, even if it is the first one of the group.
    fn after_expiry_in_join_phase(&mut self, context: &mut Context<'_>, cause: Cause) {
        if self.state != GroupState::PreparingRebalance {
            return;
        }

        self.rebalances.add(cause);
        if self.all_members_joined() {
            self.complete_join(context);
        }
    }
}

/// Answers the waiting requests of a removed member.
fn answer_waiting(context: &mut Context<'_>, member: Member, code: ErrorCode) {
    if let Some(responder) = member.awaiting_join {
        refuse_join(context, responder, "", code);
    }
    if let Some(responder) = member.awaiting_sync {
        answer_sync(context, responder, sync_error(code));
    }
}
