//! The sessions of the members of a group: their deadlines, and their held heartbeats.
//!
//! Sessions change with a decision, whose records may then fail to be written. So there may be sessions of members that
//! the group lacks; their timers remove them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dohle_coordinator_runtime::footprint::{text_bytes, tree_bytes};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::partitions::Partition;
use super::topic_metadata::KnownMetadata;
use crate::context::GroupEffects;
use crate::inputs::GroupTimer;

/// Something that a member has to do within its rebalance timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RebalanceStep {
    /// Give up the partitions or tasks that are being revoked.
    Revoke,
    /// Send a JoinGroup. Only the classic members of a consumer group have this step.
    Join,
    /// Send a SyncGroup. Only the classic members of a consumer group have this step.
    Sync,
}

/// Identifies a heartbeat, also across loads of the shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HeartbeatArrival {
    pub(crate) number: u64,
    pub(crate) at: Instant,
}

/// The session of one member: its deadlines, and what its heartbeats have shown.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) expires_at: Instant,
    pub(crate) pending_step: Option<(RebalanceStep, Instant)>,
    /// When the member's timer fires. It is only moved to earlier times, so that most heartbeats leave it alone.
    pub(super) timer_at: Option<Instant>,
    /// The latest heartbeat, and the interval in its response.
    pub(crate) latest: Option<(HeartbeatArrival, Duration)>,
    /// Whether this coordinator has answered a heartbeat of a streams group's member.
    pub(crate) has_heard_from_member: bool,
    /// Whether the member has reported exactly the partitions or tasks that are assigned to it.
    pub(crate) has_acknowledged: bool,
    /// When a response last had the member's assignment.
    assignment_sent_at: Option<Instant>,
    /// The member's epoch, if it had nothing to do at this [`GroupSessions::revision`].
    pub(crate) settled: Option<(i32, u64)>,
    /// Until when the latest heartbeat is held, and the signal to decide it again.
    pub(crate) hold: Option<(Instant, oneshot::Sender<()>)>,
}

impl Session {
    /// Makes sure that the member's timer fires no later than its next deadline.
    pub(crate) fn schedule_timer(
        &mut self,
        group_id: &Arc<str>,
        member_id: &Arc<str>,
        effects: &mut GroupEffects,
    ) {
        let due = self
            .pending_step
            .map_or(self.expires_at, |(_, at)| at.min(self.expires_at));
        if self.timer_at.is_none_or(|at| at > due) {
            self.timer_at = Some(due);
            let timer = GroupTimer::MemberDeadline {
                group_id: Arc::clone(group_id),
                member_id: Arc::clone(member_id),
            };
            effects.set_timer(timer, due);
        }
    }

    /// Whether a response has to contain the assignment, because the member `needs` it or may have missed it.
    /// librdkafka goes on with plain heartbeats after one has timed out, so only an acknowledgement shows that a
    /// response has arrived. A heartbeat that follows that response within half of the `interval` is no sign of a
    /// loss.
    pub(crate) fn sends_assignment(
        &mut self,
        needs: bool,
        interval: Duration,
        now: Instant,
    ) -> bool {
        let is_missed = !self.has_acknowledged
            && self
                .assignment_sent_at
                .is_none_or(|at| now - at >= interval / 2);
        if needs || is_missed {
            self.assignment_sent_at = Some(now);
        }

        needs || is_missed
    }

    /// Wakes the held heartbeat, which is then decided again. Returns whether one was still waiting.
    pub(crate) fn wake(&mut self) -> bool {
        self.hold
            .take()
            .is_some_and(|(_, wakeup)| wakeup.send(()).is_ok())
    }
}

/// The sessions of all members of a group.
#[derive(Debug, Default)]
pub(crate) struct GroupSessions {
    pub(crate) members: BTreeMap<Arc<str>, Session>,
    /// What the group knows of the metadata. `None` until its first refresh.
    pub(super) metadata: Option<KnownMetadata>,
    /// Counts the decisions that may have changed the group or its settings.
    pub(crate) revision: u64,
    /// The partitions for which held heartbeats wait.
    awaited: BTreeMap<Partition, Arc<str>>,
    /// With a memory limit: the number of partitions or tasks that the target had before members left, if it is known.
    pub(super) admitted_target_size: Option<usize>,
}

impl GroupSessions {
    /// The session of a member. A new one ends at `now`, until the caller extends it.
    pub(crate) fn of(&mut self, member_id: &Arc<str>, now: Instant) -> &mut Session {
        self.members
            .entry(Arc::clone(member_id))
            .or_insert_with(|| Session {
                expires_at: now,
                pending_step: None,
                timer_at: None,
                latest: None,
                has_heard_from_member: false,
                has_acknowledged: false,
                assignment_sent_at: None,
                settled: None,
                hold: None,
            })
    }

    pub(crate) fn wake(&mut self, member_id: &str) {
        if let Some(session) = self.members.get_mut(member_id) {
            session.wake();
        }
    }

    /// Wakes one held heartbeat, if there is any. As in Kafka, only a heartbeat refreshes the metadata and computes a
    /// target, and a held one serves as well as a new one.
    pub(crate) fn wake_any(&mut self) {
        for session in self.members.values_mut() {
            if session.wake() {
                break;
            }
        }
    }

    /// Wakes the heartbeats whose hold ends before a time, so that their members learn when to come back.
    pub(crate) fn wake_ending_before(&mut self, at: Instant) {
        for session in self.members.values_mut() {
            if session.hold.as_ref().is_some_and(|(until, _)| *until < at) {
                session.wake();
            }
        }
    }

    /// Wakes a member as soon as one of these partitions is released.
    pub(crate) fn await_partitions<'a>(
        &mut self,
        member_id: &Arc<str>,
        partitions: impl Iterator<Item = &'a Partition>,
    ) {
        self.awaited
            .extend(partitions.map(|partition| (*partition, Arc::clone(member_id))));
    }

    pub(crate) fn released(&mut self, partition: &Partition) {
        if let Some(member_id) = self.awaited.remove(partition) {
            self.wake(&member_id);
        }
    }

    /// Forgets which partitions members wait for, after a new target. Returns the members whose heartbeats are held.
    pub(crate) fn reset_waiting(&mut self) -> Vec<Arc<str>> {
        self.awaited.clear();
        self.members
            .iter()
            .filter(|(_, session)| session.hold.is_some())
            .map(|(id, _)| Arc::clone(id))
            .collect()
    }

    /// An estimate of the memory of the sessions, in bytes. The id of a member that has left is only here.
    pub(crate) fn memory_bytes(&self) -> usize {
        tree_bytes::<Arc<str>, Session>(self.members.len())
            + self.members.keys().map(|id| text_bytes(id)).sum::<usize>()
            + tree_bytes::<Partition, Arc<str>>(self.awaited.len())
    }
}
