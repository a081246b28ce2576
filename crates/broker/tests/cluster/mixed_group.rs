//! A group whose members come and go with both protocols, so that it keeps changing between a classic and a consumer
//! group.
//!
//! The members check that no partition is in two hands, and that a commit with an epoch from before a partition moved
//! is refused.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use dohle_model::Uuid;
use dohle_network::simulated::SimulatedNetwork;
use dohle_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use dohle_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use dohle_protocol::messages::leave_group_request::MemberIdentity;
use dohle_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use dohle_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use dohle_protocol::messages::*;
use dohle_protocol::records::decode_versioned;
use dohle_protocol::records::embedded::{
    ConsumerProtocolAssignment as Assignment, ConsumerProtocolSubscription as Subscription,
    consumer_protocol_assignment::TopicPartition as Assigned,
    consumer_protocol_subscription::TopicPartition as Owned,
};
use dohle_protocol::{ApiKey, ErrorCode, Message, Writer};
use dohle_seams::RandomnessExt;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until};

use crate::client::Client;
use crate::finding::{Finder, REQUEST_TIMEOUT, RETRY, Role, error};
use crate::workload::{PARTITIONS, TOPIC};

const GROUP: &str = "mixed";
/// How many members there are at most.
pub(crate) const MEMBERS: usize = 3;
/// Both the session timeout and the rebalance timeout.
const TIMEOUT_MS: i32 = 3000;
const TIMEOUT: Duration = Duration::from_millis(TIMEOUT_MS as u64);
pub(crate) const PROPERTIES: &str = "group.consumer.session.timeout.ms=3000\ngroup.consumer.min.session.timeout.ms=3000\n\
    group.consumer.heartbeat.interval.ms=700\ngroup.consumer.min.heartbeat.interval.ms=700\n\
    group.consumer.assignment.interval.ms=300\n";
const CLASSIC_INTERVAL: Duration = Duration::from_millis(300);

/// The time in which a member can be sure that a partition is its own, unless it gives it up.
#[derive(Debug)]
struct Lease {
    member_id: String,
    from: Instant,
    until: Instant,
}

pub(crate) struct MixedGroup {
    finder: Finder,
    leases: Mutex<BTreeMap<i32, Lease>>,
    /// Whether members stay.
    is_calm: AtomicBool,
    /// Whether power cuts may take members and epochs from the coordinator. The group then only has to go on.
    may_forget: bool,
}

impl MixedGroup {
    pub(crate) fn new(
        seed: u64,
        nodes: u8,
        network: &Arc<SimulatedNetwork>,
        may_forget: bool,
    ) -> Arc<Self> {
        let finder = Finder::new(seed ^ 0x848, nodes, network);
        Arc::new(Self {
            finder,
            leases: Mutex::default(),
            is_calm: AtomicBool::new(false),
            may_forget,
        })
    }

    pub(crate) fn calm_down(&self) {
        self.is_calm.store(true, Ordering::Relaxed);
    }

    /// The partitions that no member has confirmed as its own since a time.
    pub(crate) fn unread_since(&self, since: Instant) -> Vec<i32> {
        let leases = self.leases.lock();
        (0..PARTITIONS)
            .filter(|partition| leases.get(partition).is_none_or(|lease| lease.from < since))
            .collect()
    }

    /// Runs one member after the other.
    pub(crate) async fn run(self: Arc<Self>) {
        let random = &self.finder.randomness;
        loop {
            let until = Instant::now() + Duration::from_millis(500 + random.below(6000));
            let is_modern = random.below(2) == 0;
            let is_eager = random.below(2) == 0;

            let mut member = Member {
                group: &self,
                coordinator: None,
                id: if is_modern {
                    random.uuid().to_string()
                } else {
                    String::new()
                },
                epoch: 0,
                topic_id: Uuid::ZERO,
                held: BTreeSet::new(),
                lost: None,
                is_settled: false,
            };

            while Instant::now() < until || self.is_calm.load(Ordering::Relaxed) {
                let step = if is_modern {
                    member.modern_step().await
                } else {
                    member.classic_step(is_eager).await
                };
                let Err(code) = step else { continue };
                member.is_settled = false;
                sleep(RETRY).await;

                match code {
                    ErrorCode::UnknownMemberId
                    | ErrorCode::FencedMemberEpoch
                    | ErrorCode::GroupIdNotFound => break,
                    ErrorCode::IllegalGeneration => member.hold(BTreeSet::new()),
                    ErrorCode::RebalanceInProgress
                    | ErrorCode::MemberIdRequired
                    | ErrorCode::StaleMemberEpoch => {}
                    ErrorCode::NotCoordinator
                    | ErrorCode::CoordinatorNotAvailable
                    | ErrorCode::CoordinatorLoadInProgress
                    | ErrorCode::NetworkException => member.coordinator = None,
                    fatal => panic!(
                        "member {} of the mixed group fails with {fatal:?}",
                        member.id
                    ),
                }
            }

            // Some vanish without a word, and keep their leases.
            if random.below(4) > 0 {
                member.leave(is_modern).await;
            }

            sleep(Duration::from_millis(random.below(1000))).await;
        }
    }
}

struct Member<'a> {
    group: &'a MixedGroup,
    coordinator: Option<Client>,
    id: String,
    epoch: i32,
    topic_id: Uuid,
    held: BTreeSet<i32>,
    /// A partition that the member has given up, and its epoch at that time.
    lost: Option<(i32, i32)>,
    /// Whether the coordinator knows which partitions the member has.
    is_settled: bool,
}

fn checked(code: i16) -> Result<(), ErrorCode> {
    if code == 0 { Ok(()) } else { Err(error(code)) }
}

fn embedded(message: &impl Message) -> Bytes {
    let mut writer = Writer::new();
    writer.int16(1);
    message.encode(&mut writer, 1);
    writer.into_bytes()
}

/// The leader's part: in turns, but without partitions that other members have to release first.
fn share_out(joined: &JoinGroupResponse) -> Vec<SyncGroupRequestAssignment> {
    let owned = |metadata| {
        decode_versioned::<Subscription>(metadata)
            .unwrap()
            .owned_partitions
            .remove(0)
            .partitions
    };

    let owned: Vec<_> = joined
        .members
        .iter()
        .map(|member| owned(&member.metadata))
        .collect();
    let assignments = joined.members.iter().enumerate().map(|(index, member)| {
        let is_free = |partition: &i32| {
            (0..owned.len()).all(|other| other == index || !owned[other].contains(partition))
        };
        let partitions = (0..PARTITIONS)
            .skip(index)
            .step_by(owned.len())
            .filter(is_free)
            .collect();
        let assigned_partitions = vec![Assigned {
            topic: TOPIC.to_owned(),
            partitions,
        }];

        let assignment = embedded(&Assignment {
            assigned_partitions,
            user_data: None,
        });

        SyncGroupRequestAssignment {
            member_id: member.member_id.clone(),
            assignment,
        }
    });

    assignments.collect()
}

impl Member<'_> {
    async fn call<Q: Message + Sync, R: Message>(
        &mut self,
        api: ApiKey,
        request: &Q,
    ) -> Result<R, ErrorCode> {
        let limit = if api == ApiKey::JoinGroup {
            TIMEOUT + REQUEST_TIMEOUT
        } else {
            REQUEST_TIMEOUT
        };

        // Later commits need the id of the topic.
        let version = Q::MAX_VERSION.min(9);
        let call = async |client: &mut Client| {
            Ok::<_, io::Error>(Ok(client.call(api, version, request).await?))
        };
        let answer = self
            .group
            .finder
            .ask(
                &mut self.coordinator,
                Role::GroupCoordinator(GROUP),
                limit,
                call,
            )
            .await;

        answer.unwrap_or(Err(ErrorCode::NetworkException))
    }

    fn hold(&mut self, partitions: BTreeSet<i32>) {
        self.group.leases.lock().retain(|partition, lease| {
            lease.member_id != self.id || partitions.contains(partition)
        });
        self.lost = self
            .held
            .difference(&partitions)
            .next()
            .map(|partition| (*partition, self.epoch))
            .or(self.lost);

        self.held = partitions;
    }

    async fn commit(&mut self, partition_index: i32, epoch: i32) -> Result<(), ErrorCode> {
        let partitions = vec![OffsetCommitRequestPartition {
            partition_index,
            ..Default::default()
        }];
        let request = OffsetCommitRequest {
            group_id: GROUP.to_owned(),
            generation_id_or_member_epoch: epoch,
            member_id: self.id.clone(),
            topics: vec![OffsetCommitRequestTopic {
                name: TOPIC.to_owned(),
                partitions,
                ..Default::default()
            }],
            ..Default::default()
        };

        let response: OffsetCommitResponse = self.call(ApiKey::OffsetCommit, &request).await?;
        checked(response.topics[0].partitions[0].error_code)
    }

    /// Checks the member's partitions. A broker that has lost its role may still answer heartbeats, but it cannot
    /// commit.
    async fn confirm(&mut self) -> Result<(), ErrorCode> {
        let (Some(first), sent) = (self.held.first().copied(), Instant::now()) else {
            return Ok(());
        };

        self.commit(first, self.epoch).await?;

        for (partition, lease) in self
            .group
            .leases
            .lock()
            .iter()
            .filter(|(it, _)| self.held.contains(it))
        {
            let is_of_another =
                lease.member_id != self.id && lease.from < sent && Instant::now() < lease.until;
            assert!(
                !is_of_another || self.group.may_forget,
                "partition {partition} is in the hands of {} and of {}",
                self.id,
                lease.member_id
            );
        }

        Ok(())
    }

    /// After a heartbeat without news, which was sent at `sent`.
    async fn renew(&mut self, sent: Instant) -> Result<(), ErrorCode> {
        self.confirm().await?;

        let lease = || Lease {
            member_id: self.id.clone(),
            from: Instant::now(),
            until: sent + TIMEOUT,
        };
        self.group
            .leases
            .lock()
            .extend(self.held.iter().map(|partition| (*partition, lease())));

        if let Some((partition, epoch)) = self
            .lost
            .take()
            .filter(|(it, epoch)| *epoch < self.epoch && !self.held.contains(it))
        {
            let answer = self.commit(partition, epoch).await;
            assert!(
                answer.is_err() || self.group.may_forget,
                "{} has committed partition {partition} with its old epoch {epoch}",
                self.id
            );
        }

        Ok(())
    }

    fn modern_request(&self, member_epoch: i32) -> ConsumerGroupHeartbeatRequest {
        ConsumerGroupHeartbeatRequest {
            group_id: GROUP.to_owned(),
            member_id: self.id.clone(),
            member_epoch,
            ..Default::default()
        }
    }

    async fn modern_step(&mut self) -> Result<(), ErrorCode> {
        let mut request = self.modern_request(self.epoch);
        let sent = Instant::now();

        if !self.is_settled || self.coordinator.is_none() {
            let held = TopicPartitions {
                topic_id: self.topic_id,
                partitions: self.held.iter().copied().collect(),
            };
            request.topic_partitions = Some(if self.held.is_empty() {
                Vec::new()
            } else {
                vec![held]
            });
        }

        if self.coordinator.is_none() {
            request.rebalance_timeout_ms = TIMEOUT_MS;
            request.subscribed_topic_names = Some(vec![TOPIC.to_owned()]);
        }

        let response: ConsumerGroupHeartbeatResponse =
            self.call(ApiKey::ConsumerGroupHeartbeat, &request).await?;
        checked(response.error_code)?;
        self.is_settled = response.assignment.is_none();

        if let Some(assignment) = response.assignment {
            self.topic_id = assignment
                .topic_partitions
                .first()
                .map_or(self.topic_id, |topic| topic.topic_id);

            self.hold(
                assignment
                    .topic_partitions
                    .into_iter()
                    .flat_map(|topic| topic.partitions)
                    .collect(),
            );
        }

        self.epoch = response.member_epoch;

        if !self.is_settled {
            return self.confirm().await;
        }

        self.renew(sent).await?;
        sleep_until(
            sent + Duration::from_millis(response.heartbeat_interval_ms.try_into().unwrap()),
        )
        .await;

        Ok(())
    }

    async fn classic_step(&mut self, is_eager: bool) -> Result<(), ErrorCode> {
        if !self.is_settled {
            if is_eager {
                self.hold(BTreeSet::new());
            }
            return self.join().await;
        }

        let group_id = GROUP.to_owned();
        let member_id = self.id.clone();
        let sent = Instant::now();
        let request = HeartbeatRequest {
            group_id,
            generation_id: self.epoch,
            member_id,
            ..Default::default()
        };

        checked(
            self.call::<_, HeartbeatResponse>(ApiKey::Heartbeat, &request)
                .await?
                .error_code,
        )?;
        self.renew(sent).await?;
        sleep(CLASSIC_INTERVAL).await;

        Ok(())
    }

    async fn join(&mut self) -> Result<(), ErrorCode> {
        let owned_partitions = vec![Owned {
            topic: TOPIC.to_owned(),
            partitions: self.held.iter().copied().collect(),
        }];
        let metadata = embedded(&Subscription {
            topics: vec![TOPIC.to_owned()],
            owned_partitions,
            ..Default::default()
        });
        let request = JoinGroupRequest {
            group_id: GROUP.to_owned(),
            session_timeout_ms: TIMEOUT_MS,
            rebalance_timeout_ms: TIMEOUT_MS,
            member_id: self.id.clone(),
            protocol_type: "consumer".to_owned(),
            protocols: vec![JoinGroupRequestProtocol {
                name: "turns".to_owned(),
                metadata,
            }],
            ..Default::default()
        };

        let joined: JoinGroupResponse = self.call(ApiKey::JoinGroup, &request).await?;

        if self.id.is_empty() {
            self.id.clone_from(&joined.member_id);
        }

        checked(joined.error_code)?;

        let request = SyncGroupRequest {
            assignments: share_out(&joined),
            group_id: request.group_id,
            generation_id: joined.generation_id,
            member_id: joined.member_id,
            protocol_type: joined.protocol_type,
            protocol_name: joined.protocol_name,
            ..Default::default()
        };

        let synced: SyncGroupResponse = self.call(ApiKey::SyncGroup, &request).await?;
        checked(synced.error_code)?;

        let assigned = decode_versioned::<Assignment>(&synced.assignment)
            .unwrap()
            .assigned_partitions;
        let assigned: BTreeSet<i32> = assigned
            .into_iter()
            .flat_map(|topic| topic.partitions)
            .collect();

        // A cooperative member joins again once it has released partitions.
        self.is_settled = self.held.is_subset(&assigned);
        self.hold(assigned);
        self.epoch = joined.generation_id;
        self.confirm().await
    }

    /// If the request fails, the session ends the membership.
    async fn leave(&mut self, is_modern: bool) {
        self.hold(BTreeSet::new());

        if is_modern {
            let request = self.modern_request(-1);
            let _ = self
                .call::<_, ConsumerGroupHeartbeatResponse>(ApiKey::ConsumerGroupHeartbeat, &request)
                .await;
        } else {
            let members = vec![MemberIdentity {
                member_id: self.id.clone(),
                ..Default::default()
            }];
            let request = LeaveGroupRequest {
                group_id: GROUP.to_owned(),
                members,
                ..Default::default()
            };
            let _ = self
                .call::<_, LeaveGroupResponse>(ApiKey::LeaveGroup, &request)
                .await;
        }
    }
}
