//! The groups of one partition of `__consumer_offsets`: replays records and passes each input on to the group's rules.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use dohle_coordinator_runtime::{
    Coordinator, CoordinatorError, Effects, Input, Now, RecordPosition, ReplayError, Ticket,
};
use dohle_model::{TopicName, Uuid};
use dohle_protocol::messages::consumer_group_describe_response::DescribedGroup as DescribedConsumerGroup;
use dohle_protocol::messages::describe_groups_response::DescribedGroup;
use dohle_protocol::messages::leave_group_request::MemberIdentity;
use dohle_protocol::messages::leave_group_response::MemberResponse;
use dohle_protocol::messages::list_groups_response::ListedGroup;
use dohle_protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use dohle_protocol::messages::{
    HeartbeatRequest, JoinGroupResponse, OffsetDeleteRequest, OffsetDeleteResponse, SyncGroupResponse,
};
use dohle_protocol::{ErrorCode, Writer};

use crate::classic::group::ClassicGroup;
use crate::classic::join::{Join, join_error};
use crate::classic::member::Member;
use crate::classic::sync::{Sync, sync_error};
use crate::cluster_view::{ClusterView, MetadataChange};
use crate::config::GroupCoordinatorConfig;
use crate::consumer::group::ConsumerGroup;
use crate::consumer::heartbeat::{Heartbeat, HeartbeatReply};
use crate::consumer::metadata_hash::TopicHashes;
use crate::consumer::records::ConsumerRecord;
use crate::consumer::sessions::GroupSessions;
use crate::error::GroupError;
use crate::group::Group;
use crate::offsets::GroupOffsets;
use crate::offsets::commit::Commit;
use crate::offsets::fetch::Fetch;
use crate::offsets::transactions::PendingTransactions;
use crate::records::GroupRecord;
use crate::stale_records::{Leftovers, RawRecord};
use crate::summary::GroupSummary;

/// The requests that a shard accepts.
#[derive(Debug)]
pub(crate) enum GroupRequest {
    // Boxed because they are rare and larger than the frequent requests.
    Join(Box<Join>),
    Sync(Box<Sync>),
    Heartbeat(HeartbeatRequest),
    Leave { group_id: String, members: Vec<MemberIdentity> },
    Commit(Commit),
    Fetch(Fetch),
    Describe { group_ids: Vec<String>, reports_missing_groups: bool },
    List { states: Vec<String>, types: Vec<String> },
    Summarize,
    DeleteGroups(Vec<String>),
    DeleteOffsets(OffsetDeleteRequest),
    TopicsDeleted(Arc<[(TopicName, Uuid)]>),
    ConsumerHeartbeat(Box<Heartbeat>),
    DescribeConsumerGroup(String),
    MetadataChanged(Arc<MetadataChange>),
}

/// The replies of a shard.
#[derive(Debug, PartialEq)]
pub(crate) enum GroupReply {
    Join(JoinGroupResponse),
    Sync(SyncGroupResponse),
    Heartbeat(ErrorCode),
    Leave(Result<Vec<MemberResponse>, ErrorCode>),
    /// The refused partitions, as indexes of topic and partition, or an error for the whole request.
    Commit(Result<Vec<(usize, usize, ErrorCode)>, ErrorCode>),
    Fetch(OffsetFetchResponseGroup),
    Describe(Vec<DescribedGroup>),
    List(Vec<ListedGroup>),
    Summarize(Vec<GroupSummary>),
    DeleteGroups(Vec<(String, ErrorCode)>),
    DeleteOffsets(OffsetDeleteResponse),
    TopicsDeleted,
    ConsumerHeartbeat(Result<HeartbeatReply, GroupError>),
    DescribeConsumerGroup(Result<DescribedConsumerGroup, GroupError>),
    MetadataChanged,
}

impl GroupReply {
    /// Whether the reply may be sent before the log is committed, because it says nothing that a later coordinator learns
    /// from the log. Members join, and generations begin, before any record names them; assignments are committed before
    /// they are handed out. `FENCED_INSTANCE_ID` ends a client for good, so the record of its successor must be committed.
    fn is_provisional(&self) -> bool {
        let is_fenced = |code: i16| code == ErrorCode::FencedInstanceId.code();
        match self {
            Self::Join(response) => !is_fenced(response.error_code),
            Self::Sync(response) => !is_fenced(response.error_code),
            Self::Heartbeat(code) | Self::Commit(Err(code)) => !is_fenced(code.code()),
            Self::Describe(_)
            | Self::List(_)
            | Self::Summarize(_)
            | Self::DescribeConsumerGroup(_)
            | Self::MetadataChanged => true,
            Self::Leave(_)
            | Self::ConsumerHeartbeat(_)
            | Self::Commit(Ok(_))
            | Self::Fetch(_)
            | Self::DeleteGroups(_)
            | Self::DeleteOffsets(_)
            | Self::TopicsDeleted => false,
        }
    }
}

/// The timers of a shard.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum GroupTimer {
    /// No request has come from a member, or from the holder of a reserved member id.
    Session { group_id: Arc<str>, member_id: Arc<str> },
    /// The join phase has reached its maximum duration.
    JoinPhase { group_id: Arc<str> },
    /// The time for members to request their assignments is over.
    SyncPhase { group_id: Arc<str> },
    /// A member of a consumer group may have missed a deadline.
    MemberDeadline { group_id: Arc<str>, member_id: Arc<str> },
    /// A consumer group may compute its next target.
    AssignmentInterval { group_id: Arc<str> },
    /// Time to check for expired offsets.
    Expiry,
}

/// Work that waits until records are committed.
#[derive(Debug)]
pub(crate) enum GroupCompletion {
    /// The first record of a group was written.
    Created { group_id: Arc<str> },
    /// The assignment of a generation was written.
    Assigned { group_id: Arc<str>, generation_id: i32, assignments: BTreeMap<Arc<str>, Bytes> },
    /// A consumer group has refreshed its metadata.
    MetadataRefreshed { group_id: Arc<str> },
    /// The new id of a static member was written.
    StaticMemberReplaced { group_id: Arc<str>, former: Box<Member>, new_id: Arc<str> },
}

pub(crate) type GroupEffects = Effects<GroupShard>;

/// The inputs and outputs of a group's rules.
pub(crate) struct Context<'a> {
    pub(crate) config: &'a GroupCoordinatorConfig,
    pub(crate) now: Now,
    pub(crate) effects: &'a mut GroupEffects,
}

impl Context<'_> {
    /// Answers a request, at once if the reply does not depend on the log.
    pub(crate) fn reply(&mut self, ticket: Ticket, reply: GroupReply) {
        answer(self.effects, ticket, reply);
    }
}

fn answer(effects: &mut GroupEffects, ticket: Ticket, reply: GroupReply) {
    if reply.is_provisional() {
        effects.reply_at_once(ticket, reply);
    } else {
        effects.reply(ticket, reply);
    }
}

/// All groups of one partition.
pub(crate) struct GroupShard {
    pub(crate) config: Arc<GroupCoordinatorConfig>,
    /// The topics that exist now. Their ids tell to which of several topics of one name an offset belongs.
    pub(crate) cluster: Arc<dyn ClusterView>,
    pub(crate) groups: BTreeMap<Arc<str>, Group>,
    pub(crate) offsets: GroupOffsets,
    pub(crate) transactions: PendingTransactions,
    /// By id of the consumer group.
    pub(crate) sessions: BTreeMap<Arc<str>, GroupSessions>,
    pub(crate) topic_hashes: TopicHashes,
    /// Only filled while the log is loaded.
    stale_records: Leftovers,
    /// The share and streams groups in the log, with their tombstones.
    unserved: BTreeMap<String, Vec<RawRecord>>,
}

impl GroupShard {
    pub(crate) fn new(config: Arc<GroupCoordinatorConfig>, cluster: Arc<dyn ClusterView>) -> Self {
        Self {
            config,
            cluster,
            groups: BTreeMap::new(),
            offsets: GroupOffsets::default(),
            transactions: PendingTransactions::default(),
            sessions: BTreeMap::new(),
            topic_hashes: TopicHashes::default(),
            stale_records: Leftovers::default(),
            unserved: BTreeMap::new(),
        }
    }

    /// Returns the groups, and a context for their rules.
    pub(crate) fn split<'a>(
        &'a mut self,
        now: Now,
        effects: &'a mut GroupEffects,
    ) -> (&'a mut BTreeMap<Arc<str>, Group>, Context<'a>) {
        (&mut self.groups, Context { config: &self.config, now, effects })
    }

    fn loaded(&mut self, now: Now, effects: &mut GroupEffects) {
        // If the append fails, the next load finds the same stale records.
        let stale_records = std::mem::take(&mut self.stale_records);
        for (group_id, repair) in stale_records.repairs() {
            tracing::info!(group_id, "removing the records of an earlier group with this id");
            effects.records.extend(repair.into_iter().map(GroupRecord::Raw));
            effects.allow_split();
        }
        self.unserved = stale_records.into_unserved();
        for id in self.groups.keys().cloned().collect::<Vec<_>>() {
            let (groups, mut context) = self.split(now, effects);
            match groups.get_mut(&id) {
                Some(Group::Classic(group)) => group.resume(&mut context),
                _ => self.resume_consumer_group(&id, now, effects),
            }
        }
        self.schedule_expiry(now, effects);
    }

    /// Ends the share and streams groups whose ids the records of a decision take over.
    fn displace_unserved(&self, effects: &mut GroupEffects) {
        let claimed: BTreeSet<&str> = effects.records.iter().filter_map(GroupRecord::claimed_id).collect();
        let tombstones: Vec<_> =
            claimed.into_iter().filter_map(|id| self.unserved.get(id)).flatten().cloned().collect();
        effects.records.splice(..0, tombstones.into_iter().map(GroupRecord::Raw));
    }

    /// Whether requests of the classic protocol go to a consumer group. An empty one becomes a classic group instead.
    fn is_live_consumer_group(&self, group_id: &str) -> bool {
        matches!(self.groups.get(group_id), Some(Group::Consumer(group)) if !group.members.is_empty())
    }

    fn timer_expired(&mut self, timer: GroupTimer, now: Now, effects: &mut GroupEffects) {
        let (groups, mut context) = self.split(now, effects);
        match timer {
            GroupTimer::Session { group_id, member_id } => {
                if let Some(Group::Classic(group)) = groups.get_mut(&group_id) {
                    group.session_timer_expired(&mut context, &member_id);
                }
            }
            GroupTimer::JoinPhase { group_id } => {
                if let Some(Group::Classic(group)) = groups.get_mut(&group_id) {
                    group.join_phase_expired(&mut context);
                }
            }
            GroupTimer::SyncPhase { group_id } => {
                if let Some(Group::Classic(group)) = groups.get_mut(&group_id) {
                    group.sync_phase_expired(&mut context);
                }
            }
            GroupTimer::MemberDeadline { group_id, member_id } => {
                self.check_deadlines(&group_id, &member_id, now, effects)
            }
            GroupTimer::AssignmentInterval { group_id } => {
                if matches!(groups.get(&group_id), Some(Group::Consumer(group)) if group.needs_target())
                    && let Some(sessions) = self.sessions.get_mut(&group_id)
                {
                    sessions.wake_any();
                }
            }
            GroupTimer::Expiry => {
                self.expire_offsets(now, effects);
                self.schedule_expiry(now, effects);
            }
        }
    }

    fn completed(
        &mut self,
        completion: GroupCompletion,
        result: Result<(), CoordinatorError>,
        now: Now,
        effects: &mut GroupEffects,
    ) {
        let (groups, mut context) = self.split(now, effects);
        match completion {
            GroupCompletion::Created { group_id } => {
                let is_unused = |group: &Group| matches!(group, Group::Classic(group) if group.is_unused());
                if result.is_err()
                    && self.offsets.of_group(&group_id).is_none()
                    && self.groups.get(&group_id).is_some_and(is_unused)
                {
                    self.groups.remove(&group_id);
                }
            }
            GroupCompletion::Assigned { group_id, generation_id, assignments } => {
                if let Some(Group::Classic(group)) = groups.get_mut(&group_id) {
                    group.assignment_stored(&mut context, generation_id, &assignments, result);
                }
            }
            GroupCompletion::MetadataRefreshed { group_id } => {
                if let (Err(_), Some(sessions)) = (result, self.sessions.get_mut(&group_id)) {
                    sessions.metadata = None;
                }
            }
            GroupCompletion::StaticMemberReplaced { group_id, former, new_id } => {
                if let (Err(_), Some(Group::Classic(group))) = (result, groups.get_mut(&group_id)) {
                    group.undo_static_replacement(&mut context, *former, &new_id);
                }
            }
        }
    }

    fn request(&mut self, ticket: Ticket, request: GroupRequest, now: Now, effects: &mut GroupEffects) {
        let reply = match request {
            GroupRequest::ConsumerHeartbeat(heartbeat) => {
                return self.consumer_heartbeat(ticket, heartbeat, now, effects);
            }
            // In a consumer group, generations and assignments come from the log.
            GroupRequest::Join(join) if self.is_live_consumer_group(&join.group_id) => {
                let response =
                    self.join_consumer_group(&join, now, effects).unwrap_or_else(|code| join_error("", code));
                return effects.reply(ticket, GroupReply::Join(response));
            }
            GroupRequest::Sync(sync) if self.is_live_consumer_group(&sync.group_id) => {
                let response = self.sync_consumer_group(*sync, now, effects).unwrap_or_else(sync_error);
                return effects.reply(ticket, GroupReply::Sync(response));
            }
            GroupRequest::Heartbeat(heartbeat) if self.is_live_consumer_group(&heartbeat.group_id) => {
                let result = self.classic_heartbeat_in_consumer_group(&heartbeat, now, effects);
                GroupReply::Heartbeat(result.err().unwrap_or(ErrorCode::None))
            }
            GroupRequest::Leave { group_id, members } if self.is_live_consumer_group(&group_id) => {
                GroupReply::Leave(Ok(self.leave_consumer_group(&group_id, members, now, effects)))
            }
            GroupRequest::DescribeConsumerGroup(id) => {
                GroupReply::DescribeConsumerGroup(self.describe_consumer_group(id))
            }
            GroupRequest::MetadataChanged(change) => {
                self.metadata_changed(&change);
                GroupReply::MetadataChanged
            }
            // These wait for the other members.
            GroupRequest::Join(join) => return self.join(ticket, *join, now, effects),
            GroupRequest::Sync(sync) => return self.sync(ticket, *sync, now, effects),
            GroupRequest::Heartbeat(heartbeat) => GroupReply::Heartbeat(self.heartbeat(&heartbeat, now, effects)),
            GroupRequest::Leave { group_id, members } => {
                GroupReply::Leave(self.leave(&group_id, members, now, effects))
            }
            GroupRequest::Commit(commit) => GroupReply::Commit(self.commit(&commit, now, effects)),
            GroupRequest::Fetch(fetch) => GroupReply::Fetch(self.fetch(fetch)),
            GroupRequest::Describe { group_ids, reports_missing_groups } => {
                GroupReply::Describe(self.describe(group_ids, reports_missing_groups))
            }
            GroupRequest::List { states, types } => GroupReply::List(self.list(&states, &types)),
            GroupRequest::Summarize => GroupReply::Summarize(self.summarize()),
            GroupRequest::DeleteGroups(group_ids) => GroupReply::DeleteGroups(self.delete_groups(group_ids, effects)),
            GroupRequest::DeleteOffsets(request) => GroupReply::DeleteOffsets(self.delete_offsets(request, effects)),
            GroupRequest::TopicsDeleted(topics) => {
                self.delete_offsets_of_topics(&topics, effects);
                GroupReply::TopicsDeleted
            }
        };
        answer(effects, ticket, reply);
    }
}

impl Coordinator for GroupShard {
    type Request = GroupRequest;
    type Reply = GroupReply;
    type Record = GroupRecord;
    type Timer = GroupTimer;
    type Completion = GroupCompletion;

    fn encode(record: &GroupRecord, key: &mut Writer, value: &mut Writer) -> bool {
        record.encode(key, value)
    }

    fn replay(&mut self, position: RecordPosition, key: &Bytes, value: Option<&Bytes>) -> Result<(), ReplayError> {
        self.stale_records.note(key, value);
        match GroupRecord::decode(key, value)? {
            GroupRecord::Group { group_id, value: Some(value) } => {
                let group = ClassicGroup::from_value(Arc::clone(&group_id), value);
                self.groups.insert(group_id, Group::Classic(group));
            }
            record => self.apply(record, position),
        }
        Ok(())
    }

    fn end_transaction(&mut self, producer_id: i64, committed: bool) {
        for pending in self.transactions.end(producer_id) {
            // A regular commit may have overtaken the transaction; the later record wins.
            self.ensure_group(&pending.group_id);
            let current = self.offsets.get(&pending.group_id, &pending.topic, pending.partition);
            if committed && current.is_none_or(|current| current.record_offset < pending.committed.record_offset) {
                self.offsets.put(&pending.group_id, pending.topic, pending.partition, pending.committed);
            }
        }
    }

    fn needs_settled_state(&self, input: &Input<Self>) -> bool {
        matches!(
            input,
            Input::Timer(GroupTimer::Expiry)
                | Input::Request(
                    _,
                    GroupRequest::DeleteGroups(_) | GroupRequest::DeleteOffsets(_) | GroupRequest::TopicsDeleted(_)
                )
        )
    }

    fn decide(&mut self, input: Input<Self>, now: Now, effects: &mut GroupEffects) {
        match input {
            Input::Loaded => self.loaded(now, effects),
            Input::Request(ticket, request) => self.request(ticket, request, now, effects),
            Input::Timer(timer) => self.timer_expired(timer, now, effects),
            Input::Completed(completion, result) => self.completed(completion, result, now, effects),
        }
        if !self.unserved.is_empty() {
            self.displace_unserved(effects);
        }
    }

    fn apply(&mut self, record: GroupRecord, position: RecordPosition) {
        if let Some(group_id) = record.claimed_id() {
            self.unserved.remove(group_id);
        }
        match record {
            GroupRecord::Offset { group_id, topic, partition, committed: Some(mut committed) } => {
                committed.record_offset = position.offset;
                self.ensure_group(&group_id);
                match position.transactional_producer_id {
                    Some(producer_id) => self.transactions.add(producer_id, group_id, topic, partition, committed),
                    None => self.offsets.put(&group_id, topic, partition, committed),
                }
            }
            GroupRecord::Offset { group_id, topic, partition, committed: None } => {
                self.offsets.remove(&group_id, &topic, partition);
                self.transactions.remove(&group_id, &topic, partition);
            }
            // Everything but a live group's offsets already changed when the record was decided. The record is only for
            // the log.
            GroupRecord::Group { value: Some(_), .. } | GroupRecord::Raw(_) => {}
            GroupRecord::Group { group_id, value: None } => self.remove_group(&group_id),
            GroupRecord::Downgrade(downgrade) => {
                self.groups.insert(Arc::clone(&downgrade.0.id), Group::Classic(downgrade.0));
            }
            GroupRecord::Consumer { group_id, record } => self.apply_to_consumer_group(group_id, &record),
        }
    }
}

impl GroupShard {
    fn apply_to_consumer_group(&mut self, group_id: Arc<str>, record: &ConsumerRecord) {
        match self.groups.get_mut(&group_id) {
            Some(Group::Consumer(_)) if *record == ConsumerRecord::Epoch(None) => self.remove_group(&group_id),
            Some(Group::Consumer(group)) => group.apply(record),
            _ if record.is_tombstone() => {}
            _ => {
                let mut group = ConsumerGroup::new(Arc::clone(&group_id));
                group.apply(record);
                self.groups.insert(group_id, Group::Consumer(group));
            }
        }
    }

    /// A group's offsets outlive it, in a simple group.
    fn remove_group(&mut self, group_id: &Arc<str>) {
        self.groups.remove(group_id);
        if self.offsets.of_group(group_id).is_some() {
            self.ensure_group(group_id);
        }
    }

    /// The first offset of a missing group creates a simple group.
    fn ensure_group(&mut self, group_id: &Arc<str>) {
        if !self.groups.contains_key(group_id) {
            self.groups.insert(Arc::clone(group_id), Group::simple(Arc::clone(group_id)));
        }
    }
}
