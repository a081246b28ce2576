//! The groups of one partition of `__consumer_offsets`. The shard only passes each input and record on to the part that
//! it concerns.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use dohle_coordinator_runtime::footprint::block_bytes;
use dohle_coordinator_runtime::{
    Coordinator, CoordinatorError, Input, Now, RecordPosition, ReplayError,
};
use dohle_protocol::{ErrorCode, Writer};

use crate::admission::Admission;
use crate::classic::group::ClassicGroup;
use crate::classic::join::join_error;
use crate::classic::sync::sync_error;
use crate::cluster_view::ClusterView;
use crate::config::GroupCoordinatorConfig;
use crate::consumer::group::ConsumerGroup;
use crate::consumer::{classic_members, removal};
use crate::context::{Context, GroupEffects};
use crate::group::Group;
use crate::groups::Groups;
use crate::inputs::{GroupCompletion, GroupRequest, GroupTimer};
use crate::modern::manager::ModernGroupManager;
use crate::offsets::OffsetManager;
use crate::offsets::expiry::schedule_expiry;
use crate::records::GroupRecord;
use crate::share::manager::ShareGroupManager;
use crate::stale_records::StaleRecords;
use crate::streams::manager::StreamsGroupManager;
use crate::summary::{summarize, summarize_readers};
use crate::{classic, consumer};

/// How many times larger than in the log a record of a modern group may be in memory. A partition has four bytes there.
const RECORD_EXPANSION_MAX: usize = 32;

/// The coordinator of one partition.
pub(crate) struct GroupShard {
    config: Arc<GroupCoordinatorConfig>,
    cluster: Arc<dyn ClusterView>,
    state: ShardState,
}

/// The parts of a shard. Each owns its state, and receives the others that it needs as arguments.
#[derive(Default)]
struct ShardState {
    groups: Groups,
    offsets: OffsetManager,
    consumer_groups: ModernGroupManager<ConsumerGroup>,
    share_groups: ShareGroupManager,
    streams_groups: StreamsGroupManager,
    /// The stale records found so far. Only filled while the log is loaded.
    stale_records: StaleRecords,
}

impl GroupShard {
    pub(crate) fn new(config: Arc<GroupCoordinatorConfig>, cluster: Arc<dyn ClusterView>) -> Self {
        Self {
            config,
            cluster,
            state: ShardState::default(),
        }
    }
}

impl Coordinator for GroupShard {
    type Request = GroupRequest;
    type Record = GroupRecord;
    type Timer = GroupTimer;
    type Completion = GroupCompletion;

    fn deletes_by_time(timer: &GroupTimer) -> bool {
        *timer == GroupTimer::Expiry
    }

    fn encode(record: &GroupRecord, key: &mut Writer, value: &mut Writer) -> bool {
        record.encode(key, value)
    }

    fn replay(
        &mut self,
        position: RecordPosition,
        key: &Bytes,
        value: Option<&Bytes>,
    ) -> Result<(), ReplayError> {
        self.state.stale_records.note(key, value);

        match GroupRecord::decode(key, value)? {
            GroupRecord::Group {
                group_id,
                value: Some(value),
            } => {
                self.state
                    .groups
                    .insert(Group::Classic(ClassicGroup::from_value(group_id, value)));
            }
            record => self.apply(record, position),
        }

        Ok(())
    }

    fn end_transaction(&mut self, producer_id: i64, is_commit: bool) {
        self.state
            .offsets
            .end_transaction(&mut self.state.groups, producer_id, is_commit);
    }

    fn needs_settled_state(&self, input: &Input<Self>) -> bool {
        match input {
            Input::Timer(GroupTimer::Expiry | GroupTimer::Truncations)
            | Input::Request(
                GroupRequest::CopyOffsets(..)
                | GroupRequest::ExpireCopies(..)
                | GroupRequest::Truncated(..)
                | GroupRequest::DeleteGroup(..)
                | GroupRequest::DeleteOffsets(..)
                | GroupRequest::TopicsDeleted(..),
            ) => true,
            // A commit in the same turn may create a simple group with this id, and Kafka cannot load a log that has
            // both.
            Input::Request(GroupRequest::Share(request)) => request.may_create_group(),
            _ => false,
        }
    }

    fn decide(&mut self, input: Input<Self>, now: Now, effects: &mut GroupEffects) {
        let context = &mut Context {
            config: &self.config,
            cluster: &*self.cluster,
            now,
            effects,
        };
        match input {
            Input::Loaded => self.state.loaded(context),
            Input::Request(request) => {
                if let Some(request) = self.state.admit(context, request) {
                    self.state.request(context, request);
                }
            }
            Input::Timer(timer) => self.state.timer_expired(context, timer),
            Input::Completed(completion, result) => {
                self.state.completed(context, completion, result)
            }
        }
    }

    fn apply(&mut self, record: GroupRecord, position: RecordPosition) {
        let ShardState {
            groups, offsets, ..
        } = &mut self.state;
        match record {
            GroupRecord::Offset(record) => offsets.apply(groups, record, position),
            // A classic group has already changed when its record was decided. The record is only for the log.
            GroupRecord::Group { value: Some(_), .. } | GroupRecord::Raw(_) => {}
            GroupRecord::Group {
                group_id,
                value: None,
            } => {
                groups.remove(&group_id);
                offsets.keep_group(groups, &group_id);
            }
            GroupRecord::Downgrade(downgrade) => groups.insert(Group::Classic(downgrade.0)),
            GroupRecord::Consumer { group_id, record } => {
                groups.apply_consumer_record(&group_id, &record);
                offsets.keep_group(groups, &group_id);
            }
            GroupRecord::Share { group_id, record } => {
                groups.apply_share_record(&group_id, &record);
                offsets.keep_group(groups, &group_id);
            }
            GroupRecord::Streams { group_id, record } => {
                groups.apply_streams_record(&group_id, &record);
                offsets.keep_group(groups, &group_id);
            }
        }
    }

    fn memory_bytes(&self) -> usize {
        let ShardState {
            groups,
            offsets,
            consumer_groups,
            share_groups,
            streams_groups,
            ..
        } = &self.state;
        groups.iter().map(Group::memory_bytes).sum::<usize>()
            + offsets.memory_bytes()
            + consumer_groups.memory_bytes()
            + share_groups.sessions.memory_bytes()
            + streams_groups.memory_bytes()
    }

    fn growth_bytes(record: &GroupRecord, encoded_bytes: usize) -> usize {
        match record {
            // The coordinator computes their assignments, so no request shows how large these are.
            GroupRecord::Consumer { .. }
            | GroupRecord::Share { .. }
            | GroupRecord::Streams { .. } => encoded_bytes * RECORD_EXPANSION_MAX,
            GroupRecord::Offset(_)
            | GroupRecord::Group { .. }
            | GroupRecord::Downgrade(_)
            | GroupRecord::Raw(_) => 0,
        }
    }
}

impl ShardState {
    /// Returns the request, unless it is refused for lack of memory.
    fn admit(&self, context: &mut Context<'_>, request: GroupRequest) -> Option<GroupRequest> {
        if !context.effects.memory.is_limited() {
            return Some(request);
        }

        let Self {
            groups,
            offsets,
            streams_groups,
            ..
        } = self;
        Admission {
            groups,
            offsets,
            streams_groups,
            cluster: context.cluster,
        }
        .admit(request, context.effects)
    }

    fn loaded(&mut self, context: &mut Context<'_>) {
        // If the append fails, the next load finds the same stale records.
        let stale_records = std::mem::take(&mut self.stale_records);
        for (group_id, repair) in stale_records.repairs() {
            tracing::info!(
                group_id,
                "removing the records of an earlier group with this id"
            );
            context
                .effects
                .records
                .extend(repair.into_iter().map(GroupRecord::Raw));
            context.effects.allow_split();
        }

        let ids: Vec<_> = self
            .groups
            .iter()
            .map(|group| Arc::clone(group.id()))
            .collect();
        for id in ids {
            match self.groups.get_mut(&id) {
                Some(Group::Classic(group)) => group.resume(context),
                // Releases without share groups accepted commits under their ids. The consumers that rely on these keep
                // the id.
                Some(group @ Group::Share(_))
                    if self.offsets.has_offsets(&id) || self.offsets.has_pending_offsets(&id) =>
                {
                    tracing::info!(group_id = %id, "removing a share group whose id has committed offsets");
                    context.effects.records.extend(group.tombstones());

                    // Kafka would serve no offsets that the tombstones leave without a group.
                    let value = Some(ClassicGroup::created_value(context.now.wall_ms));
                    context.effects.append(GroupRecord::Group {
                        group_id: id,
                        value,
                    });
                    context.effects.allow_split();
                }
                Some(Group::Share(_)) => {
                    self.share_groups
                        .restart_all_sessions(&self.groups, context, &id)
                }
                Some(Group::Streams(_)) => {
                    self.streams_groups
                        .restart_all_sessions(&self.groups, context, &id)
                }
                _ => self
                    .consumer_groups
                    .draft(&self.groups, context, &id)
                    .restart_all_sessions(context.effects),
            }
        }

        self.offsets
            .follow_truncations(context, &context.cluster.truncations());
        schedule_expiry(context);
    }

    fn request(&mut self, context: &mut Context<'_>, request: GroupRequest) {
        let Self {
            groups,
            offsets,
            consumer_groups,
            share_groups,
            streams_groups,
            ..
        } = self;

        match request {
            // In a consumer group, generations and assignments come from the log, so these replies wait for it.
            GroupRequest::Join(join, responder)
                if groups.is_live_consumer_group(&join.group_id) =>
            {
                let draft = consumer_groups.draft(groups, context, &join.group_id);
                let response = classic_members::join(draft, &join, context.effects);
                context.effects.reply(
                    responder,
                    response.unwrap_or_else(|code| join_error("", code)),
                );
            }
            GroupRequest::Sync(sync, responder)
                if groups.is_live_consumer_group(&sync.group_id) =>
            {
                let draft = consumer_groups.draft(groups, context, &sync.group_id);
                let response = classic_members::sync(draft, *sync, context.effects);
                context
                    .effects
                    .reply(responder, response.unwrap_or_else(sync_error));
            }
            GroupRequest::Join(join, responder) => {
                classic::join::join(groups, context, &join, responder)
            }
            GroupRequest::Sync(sync, responder) => {
                classic::sync::sync(groups, context, *sync, responder)
            }
            GroupRequest::Heartbeat(request, responder) => {
                let code = if groups.is_live_consumer_group(&request.group_id) {
                    let draft = consumer_groups.draft(groups, context, &request.group_id);
                    classic_members::heartbeat(draft, &request, context.effects)
                        .err()
                        .unwrap_or(ErrorCode::None)
                } else {
                    classic::heartbeat::heartbeat(groups, context, &request)
                };
                context.reply_to_member(responder, code.code(), code);
            }
            GroupRequest::Leave {
                group_id,
                members,
                responder,
            } => {
                let result = if groups.is_live_consumer_group(&group_id) {
                    Ok(removal::leave(
                        consumer_groups.draft(groups, context, &group_id),
                        members,
                        context.effects,
                    ))
                } else {
                    classic::leave::leave(groups, context, &group_id, members)
                };
                context.effects.reply(responder, result);
            }
            GroupRequest::Describe {
                group_id,
                reports_missing_group,
                responder,
            } => {
                context.effects.reply_at_once(
                    responder,
                    classic::describe::describe(groups, group_id, reports_missing_group),
                );
            }
            GroupRequest::ConsumerHeartbeat(heartbeat, responder) => {
                consumer::heartbeat::heartbeat(
                    consumer_groups,
                    groups,
                    context,
                    heartbeat,
                    responder,
                );
            }
            GroupRequest::DescribeConsumerGroup(group_id, responder) => {
                let described = consumer::describe::describe(groups, context, group_id);
                context.effects.reply_at_once(responder, described);
            }
            GroupRequest::Share(request) => share_groups.request(groups, context, request),
            GroupRequest::Streams(request) => streams_groups.request(groups, context, request),
            GroupRequest::Commit(commit, responder) => {
                match offsets.commit(groups, context, &commit) {
                    Ok(refused) => context.effects.reply(responder, Ok(refused)),
                    Err(code) => context.reply_to_member(responder, code.code(), Err(code)),
                }
            }
            GroupRequest::CopyOffsets(commits, mirrored, responder) => {
                let codes = commits
                    .into_iter()
                    .map(|commit| offsets.copy(groups, context, commit, &mirrored))
                    .collect();
                context.effects.reply(responder, codes);
            }
            GroupRequest::OwnOffsets(topics, responder) => context
                .effects
                .reply(responder, offsets.own(groups, &topics)),
            GroupRequest::ExpireCopies(topics, now_ms, responder) => {
                offsets.expire(groups, context, &topics, now_ms);
                context.effects.reply_at_once(responder, ());
            }
            GroupRequest::Truncated(truncations, responder) => {
                offsets.follow_truncations(context, &truncations);
                context.effects.reply_at_once(responder, ());
            }
            GroupRequest::Fetch(fetch, responder) => {
                context
                    .effects
                    .reply(responder, offsets.fetch(groups, context.cluster, fetch));
            }
            GroupRequest::BackUpOffsets(responder) => {
                context.effects.reply(responder, offsets.backup(groups))
            }
            GroupRequest::DeleteOffsets(request, responder) => {
                let response = offsets.delete_offsets(groups, request, context.effects);
                context.effects.reply(responder, response);
            }
            GroupRequest::DeleteGroup(group_id, responder) => {
                let code = offsets.delete_group(groups, &group_id, context.effects);
                context.effects.reply(responder, code);
            }
            GroupRequest::List {
                states,
                types,
                responder,
            } => {
                context
                    .effects
                    .reply_at_once(responder, groups.list(&states, &types));
            }
            GroupRequest::Summarize(responder) => {
                let summaries = groups
                    .iter()
                    .map(|group| summarize(group, offsets, context.cluster))
                    .collect();
                context.effects.reply_at_once(responder, summaries);
            }
            GroupRequest::SummarizeGroup(group_id, responder) => {
                let summary = groups
                    .get(&group_id)
                    .map(|group| summarize(group, offsets, context.cluster));
                context.effects.reply_at_once(responder, summary);
            }
            GroupRequest::SummarizeReaders(topics, responder) => {
                context.effects.reply_at_once(
                    responder,
                    summarize_readers(groups, offsets, context.cluster, &topics),
                );
            }
            GroupRequest::Rebalances(group_id, responder) => {
                context.effects.reply_at_once(
                    responder,
                    groups
                        .get(&group_id)
                        .map(|group| group.rebalances().clone()),
                );
            }
            GroupRequest::RebalancedSince(time_ms, responder) => {
                context
                    .effects
                    .reply_at_once(responder, groups.rebalanced_since(time_ms));
            }
            GroupRequest::TopicsDeleted(topics, responder) => {
                offsets.delete_offsets_of_topics(&topics, context.effects);
                share_groups.forget_topics(groups, context, &topics);
                context.effects.reply(responder, ());
            }
            GroupRequest::MetadataChanged(change, responder) => {
                consumer_groups.metadata_changed(&change);
                share_groups.sessions.metadata_changed(&change);
                streams_groups.sessions.metadata_changed(&change);
                context.effects.reply_at_once(responder, ());
            }
        }
    }

    fn timer_expired(&mut self, context: &mut Context<'_>, timer: GroupTimer) {
        let Self {
            groups,
            offsets,
            consumer_groups,
            share_groups,
            streams_groups,
            ..
        } = self;

        match timer {
            GroupTimer::Session {
                group_id,
                member_id,
            } => {
                if let Some(group) = groups.classic_mut(&group_id) {
                    group.session_timer_expired(context, &member_id);
                }
            }
            GroupTimer::JoinPhase { group_id } => {
                if let Some(group) = groups.classic_mut(&group_id) {
                    group.join_phase_expired(context);
                }
            }
            GroupTimer::SyncPhase { group_id } => {
                if let Some(group) = groups.classic_mut(&group_id) {
                    group.sync_phase_expired(context);
                }
            }
            GroupTimer::MemberDeadline {
                group_id,
                member_id,
            } => {
                removal::check_deadlines(consumer_groups, groups, context, &group_id, &member_id);
                // The id may have passed to a group of another type, so each may have a session to end.
                share_groups.check_deadline(groups, context, &group_id, &member_id);
                streams_groups.check_deadlines(groups, context, &group_id, &member_id);
            }
            GroupTimer::InitialRebalanceDelay { group_id } => {
                streams_groups.initial_delay_ended(groups, context, &group_id);
            }
            GroupTimer::AssignmentInterval { group_id } => {
                consumer_groups.assignment_interval_ended(groups, &group_id)
            }
            GroupTimer::Truncations => {
                offsets.follow_truncations(context, &context.cluster.truncations())
            }
            GroupTimer::Expiry => {
                offsets.expire(groups, context, &BTreeSet::new(), context.now.wall_ms);
                schedule_expiry(context);
            }
        }
    }

    fn completed(
        &mut self,
        context: &mut Context<'_>,
        completion: GroupCompletion,
        result: Result<(), CoordinatorError>,
    ) {
        let Self {
            groups,
            offsets,
            consumer_groups,
            share_groups,
            streams_groups,
            ..
        } = self;

        match completion {
            GroupCompletion::Assigned {
                group_id,
                generation_id,
                leader,
                assignments,
            } => {
                // A group that was converted or deleted in the meantime may have a successor, whose generations begin
                // again.
                if let Some(group) = groups.classic_mut(&group_id)
                    && group.is_leader(&leader)
                {
                    // A measurement since the SyncGroup has not seen the assignments, which were waiting for the log.
                    context
                        .effects
                        .memory
                        .take(assignments.values().map(|it| block_bytes(it.len())).sum());
                    group.assignment_stored(context, generation_id, &assignments, result);
                }
            }
            // The other completions only undo what a failed write has left behind.
            _ if result.is_ok() => {}
            GroupCompletion::Created { group_id } => {
                if !offsets.has_offsets(&group_id)
                    && groups
                        .classic_mut(&group_id)
                        .is_some_and(|group| group.is_unused())
                {
                    groups.remove(&group_id);
                }
            }
            GroupCompletion::MetadataRefreshed { group_id } => {
                consumer_groups.forget_metadata(&group_id);
                share_groups.sessions.forget_metadata(&group_id);
                streams_groups.sessions.forget_metadata(&group_id);
            }
            GroupCompletion::StaticMemberReplaced {
                group_id,
                former,
                new_id,
            } => {
                if let Some(group) = groups.classic_mut(&group_id) {
                    group.undo_static_replacement(context, *former, &new_id);
                }
            }
        }
    }
}

#[cfg(test)]
impl GroupShard {
    pub(crate) fn groups(&self) -> &Groups {
        &self.state.groups
    }

    pub(crate) fn offsets(&self) -> &OffsetManager {
        &self.state.offsets
    }

    pub(crate) fn consumer_groups(&self) -> &ModernGroupManager<ConsumerGroup> {
        &self.state.consumer_groups
    }

    pub(crate) fn share_groups(&self) -> &ShareGroupManager {
        &self.state.share_groups
    }

    pub(crate) fn streams_groups(&self) -> &StreamsGroupManager {
        &self.state.streams_groups
    }

    pub(crate) fn config_mut(&mut self) -> &mut GroupCoordinatorConfig {
        Arc::make_mut(&mut self.config)
    }

    pub(crate) fn cluster_mut(&mut self) -> &mut Arc<dyn ClusterView> {
        &mut self.cluster
    }

    /// A shard without state, with the same settings and the same cluster.
    pub(crate) fn successor(&self) -> Self {
        Self::new(Arc::clone(&self.config), Arc::clone(&self.cluster))
    }
}
