//! The draft of a decision about a group, and the steps that all types of groups share.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dohle_coordinator_runtime::{Allowance, Growth, Now};
use dohle_protocol::ErrorCode;

use super::epochs::{AssignmentEpoch, GroupEpoch};
use super::group::ModernGroup;
use super::heartbeat_timing::TARGET_DELAY_MAX;
use super::metadata_hash::TopicHashes;
use super::sessions::{GroupSessions, RebalanceStep, Session};
use super::topic_metadata::MetadataRefresh;
use crate::cluster_view::{ClusterView, TopicFilter};
use crate::config::{GroupCoordinatorConfig, GroupSettings};
use crate::context::GroupEffects;
use crate::error::GroupError;
use crate::group::Group;
use crate::inputs::{GroupCompletion, GroupTimer};
use crate::rebalances::Cause;
use crate::records::GroupRecord;

/// The records of a decision, and the group as it will be with them. No record takes effect before [`Self::submit`].
pub(crate) struct Draft<'a, G: ModernGroup> {
    pub(crate) group: Cow<'a, G>,
    /// The group that has this id before the decision.
    pub(crate) former: Option<&'a Group>,
    pub(crate) records: Vec<GroupRecord>,
    /// Whether the records may take several batches, as they must with many members or topics. The next heartbeat then
    /// completes what was written in part.
    pub(crate) may_be_split: bool,
    pub(crate) config: &'a GroupCoordinatorConfig,
    pub(crate) cluster: &'a dyn ClusterView,
    pub(crate) settings: GroupSettings,
    pub(crate) now: Now,
    /// The causes of a new group epoch, which [`Self::update_epoch`] starts if there is any.
    pub(crate) causes: Vec<Cause>,
    /// Whether the sender has changed its subscription.
    pub(crate) has_other_subscription: bool,
    /// The topics that the sender may see.
    pub(crate) visible: TopicFilter,
    /// Whether a subscription has matched a topic that the sender may not see.
    pub(crate) has_hidden_matches: bool,
    pub(super) sessions: &'a mut BTreeMap<Arc<str>, GroupSessions>,
    pub(super) hashes: &'a mut TopicHashes,
    pub(super) metadata: MetadataRefresh,
    /// The memory of the node before the decision.
    pub(super) memory: Allowance,
}

impl<G: ModernGroup> Draft<'_, G> {
    pub(crate) fn write(&mut self, record: G::Record) {
        self.group.to_mut().apply(&record);
        self.records.push(self.group.log_record(record));
    }

    /// Checks that the group has room for a member. The successor of a static member takes its place.
    pub(crate) fn check_group_size(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
    ) -> Result<(), GroupError> {
        let size_max = G::size_max(self.config);
        let is_successor = || {
            instance_id.is_some_and(|instance_id| self.group.static_member(instance_id).is_some())
        };
        if self.group.member_count() < size_max
            || self.group.has_member(member_id)
            || is_successor()
        {
            return Ok(());
        }

        let message = format!(
            "The {} group has reached its maximum capacity of {size_max} members.",
            G::TYPE
        );
        Err(GroupError::new(ErrorCode::GroupMaxSizeReached, message))
    }

    /// Writes the tombstones of a member.
    pub(crate) fn erase_member(&mut self, id: &Arc<str>) {
        // Remember how large the target was, so that `admit_target` does not charge for the same partitions again.
        if self.memory.is_limited()
            && let Some(sessions) = self.sessions.get_mut(self.group.id())
        {
            sessions
                .admitted_target_size
                .get_or_insert_with(|| self.group.target_size());
        }

        for record in G::member_tombstones(id) {
            self.write(record);
        }
    }

    /// Starts one new group epoch for all changes so far, if any of them needs one.
    pub(crate) fn update_epoch(&mut self) {
        self.update_epoch_with(G::epoch_record);
    }

    /// Like [`Self::update_epoch`], with another record for the new epoch.
    pub(crate) fn update_epoch_with(&mut self, record: impl FnOnce(&G, GroupEpoch) -> G::Record) {
        if self.causes.is_empty() {
            return;
        }

        let number = self.group.epoch().number.saturating_add(1);
        let metadata_hash = self.metadata_hash();

        // A new group continues the history of the one that it replaces.
        let own = &self.group.epoch().rebalances;
        let mut rebalances = match self.former {
            Some(former) if own.is_empty() => former.rebalances().clone(),
            _ => own.clone(),
        };
        if self.memory.is_scarce() {
            rebalances.clear();
        }

        rebalances.start(number, self.now.wall_ms, std::mem::take(&mut self.causes));

        let record = record(
            &self.group,
            GroupEpoch {
                number,
                metadata_hash,
                rebalances,
            },
        );
        self.write(record);
    }

    /// Starts the group epoch that follows the removal of members.
    pub(crate) fn update_epoch_after_removal(&mut self) {
        self.update_epoch();

        if self.group.member_count() == 0 {
            // No heartbeat will compute the empty target. Without a timestamp, it does not delay the next member's.
            let epoch = AssignmentEpoch {
                number: self.group.epoch().number,
                timestamp_ms: 0,
            };
            self.write(G::assignment_epoch_record(epoch));
        }
    }

    /// The time until the next target may be computed, or `None` if the group needs none.
    pub(crate) fn next_target(&self) -> Option<Duration> {
        let remaining = || {
            self.group
                .target_assignment()
                .remaining(self.settings.assignment_interval, self.now.wall_ms)
        };
        self.group.needs_target().then(remaining)
    }

    pub(crate) fn is_target_due(&self) -> bool {
        self.next_target() == Some(Duration::ZERO)
    }

    /// Takes the memory for a target with `size` partitions or tasks. Returns `false` if there is not enough: the
    /// members then keep their targets, and the next heartbeat tries again. What former members have left behind
    /// needs no memory.
    pub(crate) fn admit_target(
        &mut self,
        memory: &mut Allowance,
        size: impl FnOnce(&G) -> usize,
    ) -> bool {
        if !memory.is_limited() {
            return true;
        }

        let size = size(&self.group);
        let present = self.group.target_size();
        let sessions = self.sessions.get_mut(self.group.id());
        let admitted = sessions
            .as_ref()
            .and_then(|it| it.admitted_target_size)
            .unwrap_or(0)
            .max(present);

        // New topics must not use up the last reserve, unless partitions that were being read wait for the same target.
        let growth = if admitted > present {
            Growth::Running
        } else {
            Growth::Joining
        };
        let fits = memory.try_take(growth, size.saturating_sub(admitted) * G::ASSIGNED_BYTES);
        if fits && let Some(sessions) = sessions {
            sessions.admitted_target_size = Some(size);
        }

        fits
    }

    /// Writes the target assignment for the current group epoch. Members whose target stays the same get no record.
    pub(crate) fn write_target<'m>(
        &mut self,
        targets: impl Iterator<Item = (&'m Arc<str>, G::Assignment)>,
    ) {
        for (id, target) in targets {
            if self.group.target_assignment().of(id) != Some(&target) {
                self.write(G::target_record(Arc::clone(id), target));
            }
        }

        // The epoch comes last: a target that is only written in part is computed again.
        let epoch = AssignmentEpoch {
            number: self.group.epoch().number,
            timestamp_ms: self.now.wall_ms,
        };
        self.write(G::assignment_epoch_record(epoch));
    }

    /// The session of a member, if it has one.
    pub(crate) fn session(&self, member_id: &str) -> Option<&Session> {
        self.sessions.get(self.group.id())?.members.get(member_id)
    }

    /// The group, and mutable access to its sessions.
    pub(crate) fn group_and_sessions(&mut self) -> (&G, &mut GroupSessions) {
        (
            &self.group,
            self.sessions
                .entry(Arc::clone(self.group.id()))
                .or_default(),
        )
    }

    /// Starts a member's session again, and its rebalance timeout if it has a new step to take.
    pub(crate) fn restart_session_with(
        &mut self,
        id: &Arc<str>,
        timeout: Duration,
        step: Option<RebalanceStep>,
        effects: &mut GroupEffects,
    ) {
        let now = self.now.instant;
        let (group, sessions) = self.group_and_sessions();
        let session = sessions.of(id, now);
        session.expires_at = now + timeout;
        if session.pending_step.map(|(step, _)| step) != step {
            session.pending_step = step.map(|step| (step, now + group.rebalance_timeout(id)));
        }

        session.schedule_timer(group.id(), id, effects);
    }

    /// Passes the records on to the log, and wakes the heartbeats that they concern. These are decided again after the
    /// records have been applied.
    pub(crate) fn submit(mut self, effects: &mut GroupEffects) {
        if self.records.is_empty() && self.metadata != MetadataRefresh::Done {
            return;
        }

        let next_target = self.next_target();
        let group_id = Arc::clone(self.group.id());
        self.remember_metadata();

        if let Some(sessions) = self.sessions.get_mut(&group_id) {
            sessions.revision += 1;

            if let Some(former) = self.former.and_then(G::of) {
                self.group
                    .wake_affected_members(former, &self.records, sessions);

                if let Some(wait) = next_target {
                    // The wall clock counts whole milliseconds.
                    let due = self.now.instant + wait + Duration::from_millis(1);
                    if !former.needs_target() {
                        sessions.wake_ending_before(due + TARGET_DELAY_MAX);
                    }

                    effects.set_timer(
                        GroupTimer::AssignmentInterval {
                            group_id: Arc::clone(&group_id),
                        },
                        due,
                    );
                }
            }
        }

        if !self.records.is_empty() {
            if self.metadata == MetadataRefresh::Done {
                effects.when_committed(GroupCompletion::MetadataRefreshed { group_id });
            }
            if self.may_be_split {
                effects.allow_split();
            }

            effects.records.append(&mut self.records);
            effects.apply_before_next_input();
        }
    }
}
