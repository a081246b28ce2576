//! The decisions that give share partitions their state: for a subscription, and for AlterShareGroupOffsets.

use std::sync::Arc;
use std::time::Duration;

use dohle_coordinator_runtime::{Allowance, Growth};
use dohle_model::TopicName;
use dohle_protocol::rebalances::RebalanceReason;

use super::group::{ShareDraft, ShareGroup};
use super::manager::ShareGroupManager;
use super::records::ShareRecord;
use super::state_lock::{Attempt, StateLock};
use super::state_partitions::AWAITED_MAX;
use crate::cluster_view::ClusterView;
use crate::context::Context;
use crate::error::GroupError;
use crate::footprint::PARTITION_BYTES;
use crate::groups::Groups;
use crate::modern::epochs::GroupEpoch;
use crate::modern::group::ModernGroup as _;
use crate::modern::partitions::Partition;
use crate::rebalances::Cause;

/// Leaves the choice to the partition's leader, which follows `share.auto.offset.reset`.
pub(crate) const UNINITIALIZED_START_OFFSET: i64 = -1;

/// The offset at which a share partition is to start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StartOffset {
    pub(crate) topic: TopicName,
    pub(crate) partition: Partition,
    pub(crate) offset: i64,
}

/// The calls of the persister that a decision asks for.
#[derive(Debug)]
pub(crate) struct Initialization {
    pub(crate) lock: StateLock,
    pub(crate) state_epoch: i32,
    pub(crate) offsets: Vec<StartOffset>,
    /// Whether an earlier change of these partitions was interrupted, and so may not have waited for their leaders.
    pub(crate) follows_interruption: bool,
}

/// How an [`Initialization`] has ended.
#[derive(Debug)]
pub(crate) struct InitializationOutcome {
    pub(crate) lock: StateLock,
    /// The partitions for which the initialization has succeeded.
    pub(crate) partitions: Vec<Partition>,
    /// The greatest state epoch that has fenced the initialization. An earlier group with the same id may have left
    /// such state.
    pub(crate) fencing_epoch: Option<i32>,
}

/// The initialization that a joining member should wait for.
#[derive(Debug)]
pub(crate) struct JoinPreparation {
    pub(crate) attempt: Attempt<Initialization>,
    /// After this time, the member joins without the partitions.
    pub(crate) wait_max: Duration,
}

impl ShareGroupManager {
    /// Starts to initialize the topics of a member before it joins. The join then finds partitions to assign, and the
    /// member need not wait for its second heartbeat. Leaves it to the join to refuse a member.
    pub(super) fn prepare_join(
        &mut self,
        groups: &Groups,
        context: &mut Context<'_>,
        group_id: &str,
        member_id: &str,
        topics: &[String],
    ) -> Option<JoinPreparation> {
        if self.awaits_retry(context, group_id) {
            return None;
        }

        let mut draft = self.sessions.draft(groups, context, group_id);
        ShareGroup::check_id(group_id, draft.former)
            .and_then(|()| draft.check_group_size(member_id, None))
            .ok()?;

        let names = topics.iter().map(String::as_str);
        let offsets = draft.group.uninitialized_partitions(names, context.cluster);
        if offsets.is_empty()
            || !draft
                .group
                .admit_initialization(&offsets, &mut context.effects.memory)
        {
            return None;
        }

        // librdkafka gives up on a heartbeat after one interval.
        let wait_max = draft.settings.heartbeat_interval / 2;
        let attempt = self.locks.attempt(Arc::clone(&draft.group.id), |lock| {
            draft.start_initialization(lock, offsets)
        });
        draft.submit(context.effects);

        Some(JoinPreparation { attempt, wait_max })
    }

    /// Starts to set the offsets of an empty group, which is created if necessary.
    ///
    /// # Errors
    /// `GROUP_ID_NOT_FOUND` for a group of another kind, and `NON_EMPTY_GROUP`.
    pub(super) fn alter_offsets(
        &mut self,
        groups: &Groups,
        context: &mut Context<'_>,
        group_id: &str,
        offsets: Vec<StartOffset>,
    ) -> Result<Attempt<Initialization>, GroupError> {
        let mut draft = self.sessions.draft(groups, context, group_id);
        ShareGroup::check_id(group_id, draft.former)?;
        draft.group.check_empty()?;

        let attempt = self.locks.attempt(Arc::clone(&draft.group.id), |lock| {
            draft.start_initialization(lock, offsets)
        });
        draft.submit(context.effects);

        Ok(attempt)
    }

    /// Records that `partitions` have state. The group's next heartbeat assigns them. The others stay initializing:
    /// they may have state as well, which has to be deleted with the group.
    ///
    /// # Errors
    /// `NOT_COORDINATOR` if the shard was loaded again since the start.
    pub(super) fn finish_initialization(
        &mut self,
        groups: &Groups,
        context: &mut Context<'_>,
        InitializationOutcome {
            lock,
            partitions,
            fencing_epoch,
        }: InitializationOutcome,
    ) -> Result<(), GroupError> {
        let group_id = self.locks.release(lock)?;
        let now = context.now.instant;
        let mut draft = self.sessions.draft(groups, context, &group_id);
        draft.update_state_partitions(|state| {
            for partition in &partitions {
                state.finish_initializing(*partition);
            }
        });

        // The group's epoch is raised to that of the state that has fenced it. Deleting that state instead would let a
        // deposed coordinator destroy the progress under its successor.
        if let Some(number) = fencing_epoch.filter(|number| *number > draft.group.epoch.number) {
            draft.write(ShareRecord::Epoch(Some(GroupEpoch {
                number,
                ..draft.group.epoch.clone()
            })));
        }

        self.retry_times
            .retain(|id, at| *at > now && *id != group_id);
        if partitions.is_empty() && !draft.group.state_partitions.initializing.is_empty() {
            self.retry_times.insert(
                Arc::clone(&group_id),
                now + draft.settings.heartbeat_interval,
            );
        }

        draft.submit(context.effects);
        Ok(())
    }

    /// Whether an initialization has just failed completely. Without a delay, every heartbeat of every member would
    /// repeat it.
    pub(super) fn awaits_retry(&self, context: &Context<'_>, group_id: &str) -> bool {
        self.retry_times
            .get(group_id)
            .is_some_and(|at| *at > context.now.instant)
    }
}

impl ShareGroup {
    /// The partitions of these topics that have no state yet. Those that were added to a topic which the group already
    /// reads, or has awaited, start at 0, because the reset policy `latest` would skip their first records.
    pub(super) fn uninitialized_partitions<'a>(
        &self,
        names: impl Iterator<Item = &'a str>,
        cluster: &dyn ClusterView,
    ) -> Vec<StartOffset> {
        let mut offsets = Vec::new();
        for topic in names.filter_map(|name| cluster.topic(name)) {
            let missing = topic
                .partitions()
                .filter(|partition| !self.state_partitions.is_initialized(*partition));
            let mut missing = missing.peekable();
            let offset = if missing.peek().is_some() && self.state_partitions.has_awaited(&topic) {
                0
            } else {
                UNINITIALIZED_START_OFFSET
            };

            offsets.extend(missing.map(|partition| StartOffset {
                topic: topic.name.clone(),
                partition,
                offset,
            }));
        }

        offsets
    }

    /// Takes the memory for partitions that are to get their state. Returns `false` if there is not enough. A
    /// repetition needs none.
    pub(super) fn admit_initialization(
        &self,
        offsets: &[StartOffset],
        memory: &mut Allowance,
    ) -> bool {
        let further = offsets
            .iter()
            .filter(|start| !self.state_partitions.is_initializing(start.partition));
        memory.try_take(Growth::Joining, further.count() * PARTITION_BYTES)
    }
}

impl ShareDraft<'_> {
    /// Records the subscribed topics that do not exist.
    pub(super) fn await_missing_topics(&mut self, cluster: &dyn ClusterView) {
        let names = self.group.subscribed_topics().names();
        let missing = names.filter(|name| cluster.topic(name).is_none());
        let new: Vec<String> = missing
            .take(AWAITED_MAX)
            .filter(|name| !self.group.state_partitions.awaits(name))
            .map(str::to_owned)
            .collect();

        if !new.is_empty() {
            self.update_state_partitions(|state| {
                for name in &new {
                    state.start_awaiting(name);
                }
            });
        }
    }

    /// Records that partitions are initializing.
    pub(super) fn start_initialization(
        &mut self,
        lock: StateLock,
        offsets: Vec<StartOffset>,
    ) -> Initialization {
        // An earlier attempt may still reach the share coordinator, and would discard the progress since this one. A
        // greater state epoch fences it.
        let state = &self.group.state_partitions;
        let is_repeated = offsets
            .iter()
            .any(|start| state.is_initializing(start.partition));
        let follows_interruption = is_repeated
            || offsets
                .iter()
                .any(|start| state.deleting.contains_key(&start.partition.0));

        if is_repeated {
            self.causes
                .push(Cause::new(RebalanceReason::InitializationRepeated));
            self.update_epoch();
        } else if offsets
            .iter()
            .any(|start| state.is_initialized(start.partition))
        {
            // The present state may have the group's epoch, and a leader may still write it for a former member.
            let epoch = self.group.epoch.clone();
            self.write(ShareRecord::Epoch(Some(GroupEpoch {
                number: epoch.number.saturating_add(1),
                ..epoch
            })));
        }

        self.update_state_partitions(|state| {
            for start in &offsets {
                state.start_initializing(start.partition, &start.topic);
            }
        });

        Initialization {
            lock,
            state_epoch: self.group.epoch().number,
            offsets,
            follows_interruption,
        }
    }
}
