//! A group of consumers that come and go, read [`TOPIC`] and commit their positions.
//!
//! The consumers check that an acknowledged commit is still there or superseded when a partition changes hands.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use dohle_network::simulated::SimulatedNetwork;
use dohle_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use dohle_protocol::messages::leave_group_request::MemberIdentity;
use dohle_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use dohle_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use dohle_protocol::messages::{
    HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest,
    LeaveGroupResponse, OffsetCommitRequest, OffsetCommitResponse, SyncGroupRequest,
    SyncGroupResponse,
};
use dohle_protocol::{ApiKey, ErrorCode};
use dohle_seams::RandomnessExt;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::client::Client;
use crate::finding::{Finder, REQUEST_TIMEOUT, RETRY, Role, error};
use crate::workload::{PARTITIONS, TOPIC};

const GROUP: &str = "readers";
/// How many consumers there are at most.
pub(crate) const MEMBERS: u64 = 3;
const SESSION_TIMEOUT_MS: i32 = 3000;
/// The session timeout of consumers that never leave: if one disappears for the coordinator, no other takes over soon.
const LONG_SESSION_TIMEOUT_MS: i32 = 30_000;
const REBALANCE_TIMEOUT_MS: i32 = 3000;
/// How long a consumer waits for the others to join.
const JOIN_TIMEOUT: Duration = Duration::from_secs(4);
/// The settings that allow such short sessions.
pub(crate) const PROPERTIES: &str =
    "group.min.session.timeout.ms=1000\ngroup.initial.rebalance.delay.ms=100\n";
/// After this time without faults, somebody must read each partition: the session of a consumer that has vanished ends,
/// and the others share its partitions.
pub(crate) const TAKEOVER_MAX: Duration = Duration::from_secs(12);
const PAUSE_MAX_MS: u64 = 300;

/// The commits of one partition, each with the generation of the group.
#[derive(Debug, Default)]
struct Commits {
    /// The last one that is certain.
    known: Option<(i32, i64)>,
    /// The commits that the coordinator may have carried out, or may carry out yet.
    pending: Vec<(i32, i64)>,
}

impl Commits {
    fn acknowledged(&mut self, generation: i32, offset: i64) {
        if self.known.is_none_or(|(known, _)| generation >= known) {
            self.known = Some((generation, offset));
            // Requests of earlier generations are refused from now on.
            self.pending.retain(|(pending, _)| *pending >= generation);
        }
    }

    /// Checks what a consumer of a new generation has found. -1 stands for no offset.
    fn found(&mut self, partition: i32, generation: i32, offset: i64) {
        if self.known.is_some_and(|(known, _)| known > generation) {
            return;
        }

        let is_known = self.known.map_or(-1, |(_, known)| known) == offset;
        assert!(
            is_known || self.pending.iter().any(|(_, pending)| *pending == offset),
            "partition {partition}: generation {generation} of the group finds offset {offset} instead of {self:?}"
        );

        if offset >= 0 {
            self.acknowledged(generation, offset);
        }
    }
}

pub(crate) struct Readers {
    finder: Finder,
    commits: Mutex<BTreeMap<i32, Commits>>,
    /// When each partition was last read by a member of the group.
    reads: Mutex<BTreeMap<i32, Instant>>,
    session_timeout_ms: i32,
    /// Whether consumers stay.
    is_calm: AtomicBool,
    is_over: AtomicBool,
}

/// A consumer that has joined.
struct Member {
    id: String,
    generation: i32,
    partitions: Vec<i32>,
}

fn refused(code: i16) -> Result<(), i16> {
    if code == ErrorCode::None.code() {
        Ok(())
    } else {
        Err(code)
    }
}

impl Readers {
    /// With `is_calm`, no consumer ever leaves.
    pub(crate) fn new(
        seed: u64,
        nodes: u8,
        network: &Arc<SimulatedNetwork>,
        is_calm: bool,
    ) -> Arc<Self> {
        Arc::new(Self {
            finder: Finder::new(seed ^ 0x9e0d, nodes, network),
            commits: Mutex::default(),
            reads: Mutex::default(),
            session_timeout_ms: if is_calm {
                LONG_SESSION_TIMEOUT_MS
            } else {
                SESSION_TIMEOUT_MS
            },
            is_calm: AtomicBool::new(is_calm),
            is_over: AtomicBool::new(false),
        })
    }

    /// Lets all consumers stay from now on.
    pub(crate) fn calm_down(&self) {
        self.is_calm.store(true, Ordering::Relaxed);
    }

    pub(crate) fn end(&self) {
        self.is_over.store(true, Ordering::Relaxed);
    }

    /// The partitions that no member has read since a time.
    pub(crate) fn unread_since(&self, since: Instant) -> Vec<i32> {
        let reads = self.reads.lock();
        (0..PARTITIONS)
            .filter(|partition| reads.get(partition).is_none_or(|at| *at < since))
            .collect()
    }

    async fn ask<T>(
        &self,
        coordinator: &mut Option<Client>,
        limit: Duration,
        request: impl AsyncFnOnce(&mut Client) -> io::Result<Result<T, i16>>,
    ) -> Option<Result<T, ErrorCode>> {
        self.finder
            .ask(coordinator, Role::GroupCoordinator(GROUP), limit, request)
            .await
    }

    async fn join(
        &self,
        coordinator: &mut Option<Client>,
        member_id: &mut String,
    ) -> Option<Member> {
        let request = JoinGroupRequest {
            group_id: GROUP.to_owned(),
            session_timeout_ms: self.session_timeout_ms,
            rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
            member_id: member_id.clone(),
            protocol_type: "consumer".to_owned(),
            protocols: vec![JoinGroupRequestProtocol {
                name: "range".to_owned(),
                metadata: Bytes::new(),
            }],
            ..JoinGroupRequest::default()
        };

        let joined = self.ask(coordinator, JOIN_TIMEOUT, async |client| {
            client
                .call::<_, JoinGroupResponse>(ApiKey::JoinGroup, 9, &request)
                .await
                .map(Ok)
        });

        let joined = joined.await?.ok()?;
        match error(joined.error_code) {
            ErrorCode::None => member_id.clone_from(&joined.member_id),
            ErrorCode::MemberIdRequired => {
                *member_id = joined.member_id;
                return None;
            }
            ErrorCode::UnknownMemberId => {
                member_id.clear();
                return None;
            }
            _ => {
                *coordinator = None;
                return None;
            }
        }

        // The leader shares out the partitions.
        let count = joined.members.len().max(1);
        let assignments =
            joined
                .members
                .iter()
                .enumerate()
                .map(|(index, member)| SyncGroupRequestAssignment {
                    member_id: member.member_id.clone(),
                    assignment: (0..PARTITIONS)
                        .filter(|partition| usize::try_from(*partition).unwrap() % count == index)
                        .map(|partition| u8::try_from(partition).unwrap())
                        .collect(),
                });

        let request = SyncGroupRequest {
            group_id: GROUP.to_owned(),
            generation_id: joined.generation_id,
            member_id: member_id.clone(),
            protocol_type: Some("consumer".to_owned()),
            protocol_name: Some("range".to_owned()),
            assignments: assignments.collect(),
            ..SyncGroupRequest::default()
        };

        let synced = self.ask(coordinator, JOIN_TIMEOUT, async |client| {
            let response: SyncGroupResponse = client.call(ApiKey::SyncGroup, 5, &request).await?;
            Ok::<_, io::Error>(refused(response.error_code).map(|()| response.assignment))
        });
        let partitions = synced
            .await?
            .ok()?
            .iter()
            .map(|partition| i32::from(*partition))
            .collect();

        Some(Member {
            id: member_id.clone(),
            generation: joined.generation_id,
            partitions,
        })
    }

    async fn heartbeat(
        &self,
        coordinator: &mut Option<Client>,
        member: &Member,
    ) -> Option<Result<(), ErrorCode>> {
        let request = HeartbeatRequest {
            group_id: GROUP.to_owned(),
            generation_id: member.generation,
            member_id: member.id.clone(),
            ..HeartbeatRequest::default()
        };

        let heartbeat = async |client: &mut Client| {
            let response: HeartbeatResponse = client.call(ApiKey::Heartbeat, 4, &request).await?;
            Ok::<_, io::Error>(refused(response.error_code))
        };
        self.ask(coordinator, REQUEST_TIMEOUT, heartbeat).await
    }

    async fn commit(
        &self,
        coordinator: &mut Option<Client>,
        member: &Member,
        partition: i32,
        offset: i64,
    ) -> Option<Result<(), ErrorCode>> {
        let committed = OffsetCommitRequestPartition {
            partition_index: partition,
            committed_offset: offset,
            committed_leader_epoch: -1,
            ..OffsetCommitRequestPartition::default()
        };

        let request = OffsetCommitRequest {
            group_id: GROUP.to_owned(),
            generation_id_or_member_epoch: member.generation,
            member_id: member.id.clone(),
            topics: vec![OffsetCommitRequestTopic {
                name: TOPIC.to_owned(),
                partitions: vec![committed],
                ..OffsetCommitRequestTopic::default()
            }],
            ..OffsetCommitRequest::default()
        };

        self.commits
            .lock()
            .entry(partition)
            .or_default()
            .pending
            .push((member.generation, offset));

        let commit = async |client: &mut Client| {
            let response: OffsetCommitResponse =
                client.call(ApiKey::OffsetCommit, 9, &request).await?;
            Ok::<_, io::Error>(refused(response.topics[0].partitions[0].error_code))
        };
        let answer = self.ask(coordinator, REQUEST_TIMEOUT, commit).await;
        if matches!(answer, Some(Ok(()))) {
            self.commits
                .lock()
                .entry(partition)
                .or_default()
                .acknowledged(member.generation, offset);
        }

        answer
    }

    /// Reads as a member of one generation. Returns the reason for its end, if the coordinator has named one.
    async fn read(
        &self,
        coordinator: &mut Option<Client>,
        member: &Member,
        until: Instant,
    ) -> Option<ErrorCode> {
        let mut positions = BTreeMap::new();
        for partition in &member.partitions {
            let fetch =
                async |client: &mut Client| client.stable_offset(GROUP, TOPIC, *partition).await;
            match self.ask(coordinator, REQUEST_TIMEOUT, fetch).await? {
                Ok(offset) => {
                    self.commits.lock().entry(*partition).or_default().found(
                        *partition,
                        member.generation,
                        offset,
                    );
                    positions.insert(*partition, offset.max(0));
                }
                Err(code) => return Some(code),
            }
        }

        let mut leaders = BTreeMap::new();
        while Instant::now() < until || self.is_calm.load(Ordering::Relaxed) {
            if self.is_over.load(Ordering::Relaxed) {
                return None;
            }

            for (partition, position) in &mut positions {
                let role = Role::Leader(TOPIC, *partition);
                let fetch = async |client: &mut Client| {
                    let fetched = client.fetch(TOPIC, *partition, *position, -1).await?;
                    Ok::<_, io::Error>(refused(fetched.error_code).map(|()| fetched.next_offset))
                };

                let leader = leaders.entry(*partition).or_default();
                let Some(Ok(next)) = self.finder.ask(leader, role, REQUEST_TIMEOUT, fetch).await
                else {
                    continue;
                };

                self.reads.lock().insert(*partition, Instant::now());

                if next > *position {
                    *position = next;
                    if let Err(code) = self.commit(coordinator, member, *partition, next).await? {
                        return Some(code);
                    }
                }
            }

            if let Err(code) = self.heartbeat(coordinator, member).await? {
                return Some(code);
            }

            sleep(Duration::from_millis(
                self.finder.randomness.below(PAUSE_MAX_MS),
            ))
            .await;
        }

        // Half of the consumers vanish without a word.
        if self.finder.randomness.below(2) == 0 {
            let request = LeaveGroupRequest {
                group_id: GROUP.to_owned(),
                members: vec![MemberIdentity {
                    member_id: member.id.clone(),
                    ..MemberIdentity::default()
                }],
                ..LeaveGroupRequest::default()
            };

            let leave = async |client: &mut Client| {
                let response: LeaveGroupResponse =
                    client.call(ApiKey::LeaveGroup, 5, &request).await?;
                Ok::<_, io::Error>(refused(response.error_code))
            };
            self.ask(coordinator, REQUEST_TIMEOUT, leave).await;
        }

        Some(ErrorCode::UnknownMemberId)
    }

    /// Runs one consumer after the other.
    pub(crate) async fn run(self: Arc<Self>) {
        while !self.is_over.load(Ordering::Relaxed) {
            let until =
                Instant::now() + Duration::from_millis(500 + self.finder.randomness.below(8000));
            let mut coordinator = None;
            let mut member_id = String::new();
            while !self.is_over.load(Ordering::Relaxed) {
                let Some(member) = self.join(&mut coordinator, &mut member_id).await else {
                    sleep(RETRY).await;
                    continue;
                };

                // After any other error, the member joins again.
                if self.read(&mut coordinator, &member, until).await
                    == Some(ErrorCode::UnknownMemberId)
                {
                    break;
                }
            }

            if !self.is_calm.load(Ordering::Relaxed) {
                sleep(Duration::from_millis(self.finder.randomness.below(2000))).await;
            }
        }
    }
}
