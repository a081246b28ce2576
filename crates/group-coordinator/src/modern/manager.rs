//! The state of modern groups that is not in the log. A new coordinator starts without it.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use dohle_coordinator_runtime::footprint::entry_bytes;
use dohle_protocol::rebalances::RebalanceReason;
use tokio::time::Instant;

use super::draft::Draft;
use super::group::ModernGroup;
use super::metadata_hash::TopicHashes;
use super::sessions::{GroupSessions, HeartbeatArrival, RebalanceStep};
use super::topic_metadata::MetadataRefresh;
use crate::cluster_view::{MetadataChange, TopicFilter};
use crate::context::Context;
use crate::groups::Groups;
use crate::inputs::GroupTimer;

/// The delay before a removal is repeated, in case its records could not be written.
const REMOVAL_RETRY_AFTER: Duration = Duration::from_secs(1);

/// A deadline that a member has missed.
#[derive(Clone, Copy, Debug)]
pub(crate) enum MissedDeadline {
    /// The end of the member's session.
    Session,
    /// The end of the member's rebalance timeout.
    Step(RebalanceReason),
}

/// Owns the sessions of a shard's groups of one type and the hashes of their topics, and starts the decisions about
/// them.
#[derive(Debug)]
pub(crate) struct ModernGroupManager<G> {
    /// The sessions of each group, by group id.
    sessions: BTreeMap<Arc<str>, GroupSessions>,
    topic_hashes: TopicHashes,
    heartbeat_count: u64,
    group_type: PhantomData<G>,
}

impl<G> Default for ModernGroupManager<G> {
    fn default() -> Self {
        Self {
            sessions: BTreeMap::new(),
            topic_hashes: TopicHashes::default(),
            heartbeat_count: 0,
            group_type: PhantomData,
        }
    }
}

impl<G: ModernGroup> ModernGroupManager<G> {
    /// Starts a decision. If the id has no group of this type, the draft has a new one.
    pub(crate) fn draft<'a, 'c: 'a>(
        &'a mut self,
        groups: &'a Groups,
        context: &Context<'c>,
        group_id: &str,
    ) -> Draft<'a, G> {
        let former = groups.get(group_id);
        let known = self
            .sessions
            .get(group_id)
            .and_then(|it| it.metadata.as_ref()?.current_settings());

        Draft {
            group: former
                .and_then(G::of)
                .map_or_else(|| Cow::Owned(G::new(group_id.into())), Cow::Borrowed),
            former,
            records: Vec::new(),
            may_be_split: true,
            config: context.config,
            cluster: context.cluster,
            settings: known.unwrap_or_else(|| G::settings(context.cluster, group_id)),
            now: context.now,
            causes: Vec::new(),
            visible: TopicFilter::default(),
            sessions: &mut self.sessions,
            hashes: &mut self.topic_hashes,
            metadata: if known.is_some() {
                MetadataRefresh::NotNeeded
            } else {
                MetadataRefresh::Due
            },
            has_hidden_matches: false,
            has_other_subscription: false,
            memory: context.effects.memory,
        }
    }

    /// Identifies a heartbeat that arrives at `now`.
    pub(crate) fn next_arrival(&mut self, now: Instant) -> HeartbeatArrival {
        self.heartbeat_count += 1;
        HeartbeatArrival {
            number: self.heartbeat_count,
            at: now,
        }
    }

    /// Extends the session of a member that had nothing to do at its previous heartbeat, if nothing has changed since.
    /// This does not look at the group. Returns the heartbeat interval, or `None` if the heartbeat needs a draft.
    pub(crate) fn extend_settled_session(
        &mut self,
        group_id: &str,
        member_id: &str,
        member_epoch: i32,
        now: Instant,
    ) -> Option<Duration> {
        let sessions = self.sessions.get_mut(group_id)?;
        let settings = sessions.metadata.as_ref()?.current_settings()?;
        let session = sessions.members.get_mut(member_id)?;
        if session.settled != Some((member_epoch, sessions.revision)) {
            return None;
        }

        session.expires_at = now + settings.session_timeout;
        Some(settings.heartbeat_interval)
    }

    /// Handles the expiry of a member's timer. Returns the deadline for which the member is to be removed, if it has
    /// missed one.
    pub(crate) fn missed_deadline(
        &mut self,
        groups: &Groups,
        context: &mut Context<'_>,
        group_id: &Arc<str>,
        member_id: &Arc<str>,
    ) -> Option<MissedDeadline> {
        let sessions = self.sessions.get_mut(group_id)?;
        let now = context.now.instant;

        let group = groups.get(group_id).and_then(G::of);
        let Some(group) = group.filter(|group| group.has_member(member_id)) else {
            sessions.members.remove(member_id);
            if sessions.members.is_empty() {
                self.sessions.remove(group_id);
            }
            return None;
        };

        let session = sessions.of(member_id, now);
        session.timer_at = None;
        session.pending_step.take_if(|(step, _)| {
            *step == RebalanceStep::Revoke && !group.has_pending_revocation(member_id)
        });

        let missed = match session.pending_step.filter(|(_, at)| *at <= now) {
            Some((RebalanceStep::Revoke, _)) => {
                MissedDeadline::Step(RebalanceReason::MissedRevocation)
            }
            Some((RebalanceStep::Join, _)) => MissedDeadline::Step(RebalanceReason::MissedJoin),
            Some((RebalanceStep::Sync, _)) => MissedDeadline::Step(RebalanceReason::MissedSync),
            None if session.expires_at <= now => MissedDeadline::Session,
            None => {
                session.schedule_timer(group_id, member_id, context.effects);
                return None;
            }
        };

        // The timer fires again in case the records of the removal are not written.
        let timer = GroupTimer::MemberDeadline {
            group_id: Arc::clone(group_id),
            member_id: Arc::clone(member_id),
        };
        context
            .effects
            .set_timer(timer, *session.timer_at.insert(now + REMOVAL_RETRY_AFTER));

        Some(missed)
    }

    /// Wakes a held heartbeat to compute the target assignment that a group has been waiting for.
    pub(crate) fn assignment_interval_ended(&mut self, groups: &Groups, group_id: &str) {
        let group = groups.get(group_id).and_then(G::of);
        if group.is_some_and(G::needs_target)
            && let Some(sessions) = self.sessions.get_mut(group_id)
        {
            sessions.wake_any();
        }
    }

    /// Notes a change, which each group applies at its next heartbeat.
    pub(crate) fn metadata_changed(&mut self, change: &Arc<MetadataChange>) {
        self.topic_hashes.forget(change);

        for sessions in self.sessions.values_mut() {
            if let Some(known) = &mut sessions.metadata {
                known.note(change);
            }
            sessions.wake_any();
        }
    }

    /// Makes a group look at all of the metadata again, because the records of its last refresh were not written.
    pub(crate) fn forget_metadata(&mut self, group_id: &str) {
        if let Some(sessions) = self.sessions.get_mut(group_id) {
            sessions.metadata = None;
        }
    }

    /// An estimate of the memory of the sessions, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.sessions
            .values()
            .map(|sessions| entry_bytes::<Arc<str>, GroupSessions>() + sessions.memory_bytes())
            .sum()
    }

    /// Whether a group has members, or has had one within the last session timeout.
    pub(crate) fn has_sessions_of(&self, group_id: &str) -> bool {
        self.sessions.contains_key(group_id)
    }

    #[cfg(test)]
    pub(crate) fn has_sessions(&self) -> bool {
        !self.sessions.is_empty()
    }
}
