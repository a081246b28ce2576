//! A shard without a runtime: tests supply inputs and time by hand, and records are applied immediately.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use dohle_coordinator_runtime::{
    Allowance, Coordinator as _, CoordinatorError, Effects, Input, Now, RecordPosition,
    ReplayError, ReplyFuture, Responder, TimerChange,
};
use dohle_model::{TopicId, Uuid};
use dohle_protocol::messages::leave_group_request::MemberIdentity;
use dohle_protocol::messages::{HeartbeatRequest, JoinGroupResponse, SyncGroupResponse};
use dohle_protocol::mirrors::Truncations;
use dohle_protocol::{ErrorCode, Writer};
use futures_util::FutureExt as _;
use tokio::time::Instant;

use super::kafka_loader::KafkaLoader;
use crate::classic::group::ClassicGroup;
use crate::classic::join::Join;
use crate::classic::member::Protocol;
use crate::classic::sync::Sync;
use crate::config::GroupCoordinatorConfig;
use crate::context::GroupEffects;
use crate::group::Group;
use crate::inputs::{GroupRequest, GroupTimer};
use crate::offsets::commit::{Commit, CommitPartition, CommitResult, CommitTopic};
use crate::offsets::fetch::{Fetch, FetchTopic};
use crate::records::GroupRecord;
use crate::shard::GroupShard;
use crate::{ClusterView, GroupSettings, KnownTopic, Mirroring, StreamsSettings, TopicFilter};

/// The group id for tests with a single group.
pub(crate) const GROUP: &str = "group";

/// The id of every topic, unless a test changes it.
pub(crate) const TOPIC_ID: Uuid = Uuid([7; 16]);

/// The topics that exist: all names, except for those that a test has given another id or none.
/// All or none are mirrored.
#[derive(Debug, Default)]
pub(crate) struct Topics(
    pub(crate) Mutex<BTreeMap<String, Option<Uuid>>>,
    pub(crate) Mutex<Option<Mirroring>>,
    pub(crate) Mutex<Truncations>,
);

impl ClusterView for Topics {
    fn topic(&self, name: &str) -> Option<KnownTopic> {
        let id = self
            .0
            .lock()
            .unwrap()
            .get(name)
            .copied()
            .unwrap_or(Some(TOPIC_ID));

        id.map(|id| KnownTopic {
            name: name.into(),
            id: TopicId(id),
            partition_count: 1,
        })
    }

    fn topic_by_id(&self, _id: TopicId) -> Option<KnownTopic> {
        None
    }

    fn topic_names(&self, _: &dyn Fn(&str) -> bool) -> Vec<String> {
        Vec::new()
    }

    fn mirroring(&self, _: TopicId) -> Option<Mirroring> {
        *self.1.lock().unwrap()
    }

    fn truncations(&self) -> Truncations {
        self.2.lock().unwrap().clone()
    }

    fn racks(&self, _: TopicId) -> Vec<Vec<String>> {
        Vec::new()
    }

    fn group_settings(&self, _: &str) -> GroupSettings {
        GroupSettings::default()
    }

    fn share_group_settings(&self, _: &str) -> GroupSettings {
        GroupSettings::default()
    }

    fn streams_group_settings(&self, _: &str) -> StreamsSettings {
        StreamsSettings::default()
    }
}

/// Identifies a JoinGroup or SyncGroup, whose reply may come later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ticket(u64);

pub(crate) struct Machine {
    pub(crate) shard: GroupShard,
    pub(crate) topics: Arc<Topics>,
    pub(crate) now: Now,
    pub(crate) timers: BTreeMap<GroupTimer, Instant>,
    joins: BTreeMap<Ticket, ReplyFuture<JoinGroupResponse>>,
    syncs: BTreeMap<Ticket, ReplyFuture<SyncGroupResponse>>,
    pub(crate) log: Vec<(Bytes, Option<Bytes>)>,
    /// Judges every record that the shard loads or writes.
    kafka: KafkaLoader,
    /// The result of every append.
    pub(crate) append_result: Result<(), CoordinatorError>,
    /// The memory that every decision finds.
    pub(crate) memory: Allowance,
    next_ticket: u64,
}

impl Machine {
    pub(crate) fn new() -> Self {
        Self::with(GroupCoordinatorConfig::default())
    }

    pub(crate) fn with(config: GroupCoordinatorConfig) -> Self {
        let topics = Arc::<Topics>::default();
        let mut machine = Self {
            shard: GroupShard::new(Arc::new(config), Arc::clone(&topics) as _),
            topics,
            now: Now {
                instant: Instant::now(),
                wall_ms: 1_000_000,
            },
            timers: BTreeMap::new(),
            joins: BTreeMap::new(),
            syncs: BTreeMap::new(),
            log: Vec::new(),
            kafka: KafkaLoader::default(),
            append_result: Ok(()),
            memory: Allowance::default(),
            next_ticket: 0,
        };

        machine.input(Input::Loaded);
        machine
    }

    /// Creates a machine without an initial delay.
    pub(crate) fn prompt() -> Self {
        Self::with(GroupCoordinatorConfig {
            initial_rebalance_delay: Duration::ZERO,
            ..GroupCoordinatorConfig::default()
        })
    }

    /// Creates a machine that loads this one's log.
    pub(crate) fn replayed(&self) -> Self {
        let mut shard = self.shard.successor();
        let mut kafka = KafkaLoader::default();
        for (offset, (key, value)) in (0..).zip(&self.log) {
            let position = RecordPosition {
                offset,
                transactional_producer_id: None,
            };
            let replayed = shard.replay(position, key, value.as_ref());
            assert!(
                !matches!(replayed, Err(ReplayError::Malformed(_))),
                "{replayed:?}"
            );
            assert_eq!(
                kafka.replay(key, value.as_ref()),
                Ok(()),
                "Kafka cannot load record {offset}"
            );
        }

        let mut machine = Self {
            shard,
            topics: Arc::clone(&self.topics),
            now: self.now,
            timers: BTreeMap::new(),
            joins: BTreeMap::new(),
            syncs: BTreeMap::new(),
            log: self.log.clone(),
            kafka,
            append_result: Ok(()),
            memory: Allowance::default(),
            next_ticket: self.next_ticket,
        };

        machine.input(Input::Loaded);
        machine
    }

    /// From now on, the node's coordinators use this percentage of their budget.
    pub(crate) fn use_memory(&mut self, percent: usize) {
        self.memory = Allowance::new(100 << 20, percent << 20);
    }

    fn input(&mut self, input: Input<GroupShard>) {
        let effects = self.decide(input);
        self.append(effects);
    }

    /// Makes a decision, and carries out those of its effects that do not wait for the log.
    pub(crate) fn decide(&mut self, input: Input<GroupShard>) -> GroupEffects {
        let mut effects = Effects {
            memory: self.memory,
            ..Effects::default()
        };
        self.shard.decide(input, self.now, &mut effects);

        for change in effects.timers.drain(..) {
            match change {
                TimerChange::Set(timer, at) => self.timers.insert(timer, at),
                TimerChange::Cancel(timer) => self.timers.remove(&timer),
            };
        }

        effects.immediate_replies.send(Ok(()));
        effects
    }

    fn append(&mut self, effects: GroupEffects) {
        let outcome = if effects.records.is_empty() {
            Ok(())
        } else {
            self.append_result
        };
        effects
            .replies
            .into_iter()
            .for_each(|reply| reply.send(outcome));

        if self.append_result.is_ok() {
            for record in effects.records {
                let mut key = Writer::new();
                let mut value = Writer::new();
                let has_value = GroupRecord::encode(&record, &mut key, &mut value);
                let offset = i64::try_from(self.log.len()).unwrap();
                let key = key.into_bytes();
                let value = has_value.then(|| value.into_bytes());
                assert_eq!(
                    self.kafka.replay(&key, value.as_ref()),
                    Ok(()),
                    "Kafka cannot load {record:?}"
                );

                self.log.push((key, value));

                let transactional_producer_id =
                    effects.transaction.map(|producer| producer.producer_id);
                self.shard.apply(
                    record,
                    RecordPosition {
                        offset,
                        transactional_producer_id,
                    },
                );
            }
        }

        for completion in effects.completions {
            let result = self.append_result;
            self.append_result = Ok(());
            self.input(Input::Completed(completion, result));
            self.append_result = result;
        }
    }

    /// Advances the time and fires timers in order.
    pub(crate) fn advance(&mut self, time: Duration) {
        let end = self.now.instant + time;
        let wall_ms = self.now.wall_ms + i64::try_from(time.as_millis()).unwrap();
        loop {
            let next = self
                .timers
                .iter()
                .min_by_key(|(timer, at)| (**at, (*timer).clone()));
            let Some((timer, at)) = next
                .map(|(timer, at)| (timer.clone(), *at))
                .filter(|(_, at)| *at <= end)
            else {
                break;
            };

            self.timers.remove(&timer);

            let passed = at.saturating_duration_since(self.now.instant);
            self.now.instant = self.now.instant.max(at);
            self.now.wall_ms += i64::try_from(passed.as_millis()).unwrap();
            self.input(Input::Timer(timer));
        }

        self.now = Now {
            instant: end,
            wall_ms,
        };
    }

    pub(crate) fn request<T>(
        &mut self,
        request: impl FnOnce(Responder<T>) -> GroupRequest,
    ) -> ReplyFuture<T> {
        let (responder, reply) = Responder::channel();
        self.input(Input::Request(request(responder)));
        reply
    }

    pub(crate) fn reply_now<T>(&mut self, request: impl FnOnce(Responder<T>) -> GroupRequest) -> T {
        self.request(request)
            .now_or_never()
            .expect("the request is answered immediately")
            .unwrap()
    }

    /// Whether a request is answered only once the log is committed.
    pub(crate) fn waits_for_log<T>(
        &mut self,
        request: impl FnOnce(Responder<T>) -> GroupRequest,
    ) -> bool {
        let (responder, mut reply) = Responder::channel();
        let effects = self.decide(Input::Request(request(responder)));
        let waits = (&mut reply).now_or_never().is_none();
        self.append(effects);
        assert!(
            !waits || reply.now_or_never().is_some(),
            "the request is answered"
        );

        waits
    }

    fn ticket(&mut self) -> Ticket {
        self.next_ticket += 1;
        Ticket(self.next_ticket)
    }

    pub(crate) fn join_reply(&mut self, ticket: Ticket) -> Option<JoinGroupResponse> {
        take_reply(&mut self.joins, ticket)
    }

    pub(crate) fn sync_reply(&mut self, ticket: Ticket) -> Option<SyncGroupResponse> {
        take_reply(&mut self.syncs, ticket)
    }

    pub(crate) fn join(&mut self, join: Join) -> Ticket {
        let ticket = self.ticket();
        let reply = self.request(|responder| GroupRequest::Join(Box::new(join), responder));
        self.joins.insert(ticket, reply);
        ticket
    }

    /// Joins in the two steps of KIP-394. Returns the new member's id and its waiting request.
    pub(crate) fn join_dynamic(&mut self, suffix: &str) -> (String, Ticket) {
        let ticket = self.join(join_of("", suffix));
        let refused = self
            .join_reply(ticket)
            .expect("an id is assigned immediately");
        assert_eq!(refused.error_code, ErrorCode::MemberIdRequired.code());

        let ticket = self.join(join_of(&refused.member_id, ""));
        (refused.member_id, ticket)
    }

    /// Forms a stable group of dynamic members and returns their ids in the order of `suffixes`. Each member's
    /// assignment is its own id.
    pub(crate) fn stable_group(&mut self, suffixes: &[&str]) -> Vec<String> {
        let joins: Vec<(String, Ticket)> = suffixes
            .iter()
            .map(|suffix| self.join_dynamic(suffix))
            .collect();
        let ids: Vec<String> = joins.iter().map(|(id, _)| id.clone()).collect();

        for (id, ticket) in &joins {
            let response = loop {
                match self.join_reply(*ticket) {
                    Some(response) => break response,
                    None => self.advance(Duration::from_secs(1)),
                }
            };

            assert_eq!((response.error_code, &response.member_id), (0, id));
        }

        self.sync_all(&ids);
        ids
    }

    /// All members request their assignments, the leader last. Returns their responses.
    pub(crate) fn sync_all(&mut self, ids: &[String]) -> Vec<SyncGroupResponse> {
        let generation_id = self.group().generation_id;
        let leader = self.group().leader.as_deref().unwrap().to_owned();
        let mut order: Vec<&String> = ids.iter().filter(|id| **id != leader).collect();
        order.push(&leader);

        let tickets: BTreeMap<String, Ticket> = order
            .into_iter()
            .map(|id| {
                let assignments: &[String] = if *id == leader { ids } else { &[] };
                (id.clone(), self.sync(id, generation_id, assignments))
            })
            .collect();

        ids.iter()
            .map(|id| {
                self.sync_reply(tickets[id])
                    .expect("the assignment is available")
            })
            .collect()
    }

    pub(crate) fn sync(
        &mut self,
        member_id: &str,
        generation_id: i32,
        assigned: &[String],
    ) -> Ticket {
        let sync = sync_of(member_id, generation_id, assigned);
        let ticket = self.ticket();
        let reply = self.request(|responder| GroupRequest::Sync(Box::new(sync), responder));
        self.syncs.insert(ticket, reply);
        ticket
    }

    pub(crate) fn heartbeat(&mut self, member_id: &str, generation_id: i32) -> ErrorCode {
        let request = HeartbeatRequest {
            group_id: GROUP.to_owned(),
            generation_id,
            member_id: member_id.to_owned(),
            group_instance_id: None,
        };

        self.reply_now(|responder| GroupRequest::Heartbeat(request, responder))
    }

    pub(crate) fn leave(
        &mut self,
        member_id: &str,
        instance_id: Option<&str>,
    ) -> Result<i16, ErrorCode> {
        let members = vec![MemberIdentity {
            member_id: member_id.to_owned(),
            group_instance_id: instance_id.map(str::to_owned),
            reason: None,
        }];
        let result = self.reply_now(|responder| GroupRequest::Leave {
            group_id: GROUP.to_owned(),
            members,
            responder,
        });
        result.map(|members| members[0].error_code)
    }

    pub(crate) fn commit(&mut self, commit: Commit) -> CommitResult {
        self.reply_now(|responder| GroupRequest::Commit(commit, responder))
    }

    /// The committed offset of partition 0 of a topic, or -1 if there is none.
    pub(crate) fn fetch(&mut self, topic: &str) -> i64 {
        let topics = vec![FetchTopic {
            name: topic.to_owned(),
            topic_id: Uuid::ZERO,
            partitions: vec![0],
            refused: None,
        }];

        let fetch = Fetch {
            group_id: GROUP.to_owned(),
            member_id: None,
            member_epoch: -1,
            topics: Some(topics),
            require_stable: false,
        };

        self.reply_now(|responder| GroupRequest::Fetch(fetch, responder))
            .topics[0]
            .partitions[0]
            .committed_offset
    }

    pub(crate) fn group(&self) -> &ClassicGroup {
        let Some(Group::Classic(group)) = self.shard.groups().get(GROUP) else {
            panic!("not a classic group")
        };
        group
    }

    pub(crate) fn has_group(&self) -> bool {
        self.shard.groups().get(GROUP).is_some()
    }
}

/// Removes the records before `cleaned` that have a successor before `known`, as a compaction that is under way does.
pub(crate) fn compact(machine: &mut Machine, cleaned: usize, known: usize) {
    let mut later = BTreeSet::new();
    for index in (0..known).rev() {
        if !later.insert(machine.log[index].0.clone()) && index < cleaned {
            machine.log.remove(index);
        }
    }
}

/// The types of the records from an index on, with a minus for tombstones.
pub(crate) fn types(machine: &Machine, from: usize) -> Vec<i16> {
    machine.log[from..]
        .iter()
        .map(|(key, value)| i16::from(key[1]) * if value.is_some() { 1 } else { -1 })
        .collect()
}

/// Takes a reply, unless its request still waits or has failed.
fn take_reply<T>(replies: &mut BTreeMap<Ticket, ReplyFuture<T>>, ticket: Ticket) -> Option<T> {
    let reply = replies.get_mut(&ticket)?.now_or_never()?;
    replies.remove(&ticket);
    reply.ok()
}

/// A subscription to `topics` as encoded by consumers, version 0.
pub(crate) fn subscription(topics: &[&str]) -> Bytes {
    let mut writer = Writer::new();
    writer.int16(0);
    writer.array_length(topics.len(), false);

    for topic in topics {
        writer.string(topic, false);
    }

    writer.null_bytes(false);
    writer.into_bytes()
}

/// A consumer's join, version 9: subscribed to "topic", session timeout 10 s, rebalance timeout 60 s.
pub(crate) fn join_of(member_id: &str, suffix: &str) -> Join {
    Join {
        group_id: GROUP.to_owned(),
        member_id: member_id.to_owned(),
        instance_id: None,
        client_id: "client".to_owned(),
        client_host: "/127.0.0.1".to_owned(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "consumer".to_owned(),
        protocols: vec![Protocol {
            name: "range".to_owned(),
            metadata: subscription(&["topic"]),
        }],
        reason: None,
        requires_known_member_id: true,
        supports_skipping_assignment: true,
        unique_suffix: suffix.to_owned(),
        visible: TopicFilter::default(),
    }
}

/// The join of a static member that has no member id.
pub(crate) fn static_join(instance_id: &str, suffix: &str) -> Join {
    Join {
        instance_id: Some(instance_id.to_owned()),
        ..join_of("", suffix)
    }
}

/// A SyncGroup that assigns each of the members `assigned` its own id.
pub(crate) fn sync_of(member_id: &str, generation_id: i32, assigned: &[String]) -> Sync {
    Sync {
        group_id: GROUP.to_owned(),
        generation_id,
        member_id: member_id.to_owned(),
        instance_id: None,
        protocol_type: None,
        protocol_name: None,
        assignments: assigned
            .iter()
            .map(|id| (id.clone(), Bytes::from(id.clone())))
            .collect(),
    }
}

/// A commit of partition 0 of a topic.
pub(crate) fn commit_of(member_id: &str, generation_id: i32, topic: &str, offset: i64) -> Commit {
    Commit {
        group_id: GROUP.to_owned(),
        generation_id,
        member_id: member_id.to_owned(),
        instance_id: None,
        retention_ms: None,
        topics: vec![CommitTopic {
            index: 0,
            name: topic.into(),
            topic_id: TOPIC_ID,
            partitions: vec![CommitPartition {
                index: 0,
                partition: 0,
                offset,
                leader_epoch: None,
                metadata: String::new(),
            }],
        }],
        knows_member_epochs: true,
        transaction: None,
    }
}
