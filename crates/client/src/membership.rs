//! Membership in a consumer group of either protocol, and the group's offsets.

mod assignors;
mod classic;
mod consumer;
mod embedded;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dohle_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use dohle_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use dohle_protocol::messages::{OffsetCommitRequest, OffsetFetchRequest};
use dohle_protocol::{ErrorCode, Request};
use tokio::time::{Instant, sleep_until};

use crate::cluster::{Cluster, CoordinatorKind};
use crate::connection::Connection;
use crate::errors::ClientError;
use crate::fetcher::{PartitionName, Position, epoch_field, known_epoch};
use crate::leaders::by_topic;
use crate::properties::{Properties, PropertyError};
use assignors::Assignor;
use consumer::Assignment;

/// The versions of OffsetFetch and OffsetCommit that are sent at most. They have names of topics instead of ids.
const OFFSETS_VERSION_MAX: i16 = 7;
const COMMIT_VERSION_MAX: i16 = 9;
/// The longest time between heartbeats while the coordinator is not known.
const SEARCH_INTERVAL: Duration = Duration::from_millis(250);

/// A member of a group.
#[derive(Debug)]
pub(crate) struct Membership {
    cluster: Cluster,
    group: String,
    instance: Option<String>,
    rack: Option<String>,
    session_timeout: Duration,
    rebalance_timeout: Duration,
    member_id: String,
    /// The generation of a classic group, or the member epoch.
    generation: i32,
    heartbeat_interval: Duration,
    /// When the last heartbeat has ended, or another request that renews the session.
    last_heartbeat: Instant,
    /// Whether a heartbeat has asked the member to join again.
    must_join: bool,
    /// The topics of all members with the numbers of partitions that are assigned, if this one leads a classic group.
    group_topics: BTreeMap<String, usize>,
    /// The state of the consumer protocol. `None` in the classic protocol.
    assignment: Option<Assignment>,
    /// The assignors that the member offers in the classic protocol, the preferred one first.
    assignors: Vec<Assignor>,
    /// The partitions of the last assignment that the consumer has applied, and its generation.
    owned: (BTreeSet<PartitionName>, i32),
    /// Whether the member has left or was expelled, and has not joined again.
    is_expelled: bool,
    /// Whether the member has left or was expelled since the consumer last applied an assignment.
    has_lost_partitions: bool,
    coordinator: Option<Connection>,
}

impl Membership {
    /// Reads the properties of the Java consumer that concern its group.
    ///
    /// # Errors
    /// If one is invalid or not supported.
    pub(crate) fn new(
        cluster: Cluster,
        group: &str,
        properties: &Properties,
    ) -> Result<Self, PropertyError> {
        let protocol = properties.get("group.protocol").unwrap_or("classic");
        let (assignment, foreign): (_, &[&str]) = match protocol.to_ascii_lowercase().as_str() {
            "classic" => (None, &["group.remote.assignor"]),
            "consumer" => (
                Some(Assignment::new(properties)),
                &[
                    "partition.assignment.strategy",
                    "heartbeat.interval.ms",
                    "session.timeout.ms",
                ],
            ),
            _ => {
                let reason = "String must be one of (case insensitive): CLASSIC, CONSUMER";
                return Err(PropertyError::value("group.protocol", protocol, reason));
            }
        };

        if let Some((name, value)) = foreign
            .iter()
            .find_map(|name| Some((name, properties.text(name)?)))
        {
            let reason = format!(
                "{name} cannot be set when group.protocol={}",
                protocol.to_ascii_uppercase()
            );
            return Err(PropertyError::value(name, value, &reason));
        }

        let session_timeout = properties.milliseconds("session.timeout.ms", 45_000)?;
        let heartbeat_interval = properties.milliseconds("heartbeat.interval.ms", 3000)?;

        // The group would expel the member again and again, and others would repeat its records.
        if heartbeat_interval >= session_timeout {
            return Err(PropertyError::Conflict(
                "heartbeat.interval.ms must be lower than session.timeout.ms",
            ));
        }

        Ok(Self {
            group: group.to_owned(),
            instance: properties.text("group.instance.id").map(str::to_owned),
            rack: properties.text("client.rack").map(str::to_owned),
            session_timeout,
            rebalance_timeout: properties.milliseconds("max.poll.interval.ms", 300_000)?,
            member_id: String::new(),
            generation: -1,
            heartbeat_interval,
            last_heartbeat: Instant::now(),
            must_join: false,
            group_topics: BTreeMap::new(),
            assignment,
            assignors: Assignor::list(properties, |text| cluster.warn(text)),
            owned: (BTreeSet::new(), -1),
            is_expelled: false,
            has_lost_partitions: false,
            coordinator: None,
            cluster,
        })
    }

    /// Takes the connection to the coordinator. A call that is cancelled thus closes it, and no later request waits
    /// for that call.
    async fn take_connection(&mut self) -> Result<Connection, ClientError> {
        match self
            .coordinator
            .take()
            .filter(|connection| !connection.has_ended())
        {
            Some(connection) => Ok(connection),
            None => {
                self.cluster
                    .open(
                        self.cluster
                            .coordinator(CoordinatorKind::Group, &self.group)
                            .await?,
                    )
                    .await
            }
        }
    }

    /// Sends a request to the coordinator, in a version not above the given one.
    async fn call<Q: Request>(
        &mut self,
        version: i16,
        request: &Q,
    ) -> Result<Q::Response, ClientError> {
        let mut connection = self.take_connection().await?;
        let response = connection.call_at_most(version, request).await;
        let response = response.inspect_err(|_| self.cluster.avoid(connection.address()))?;
        self.coordinator = Some(connection);
        Ok(response)
    }

    /// Notes an error of the coordinator. Returns it if trying again is useless.
    fn recover(&mut self, error: &ClientError) -> Result<(), ClientError> {
        match error.code() {
            // The node is still the coordinator.
            Some(ErrorCode::UnstableOffsetCommit | ErrorCode::CoordinatorLoadInProgress) => {}
            _ if error.is_transient() => self.coordinator = None,
            _ if self.is_outdated(error) => {}
            _ => return Err(error.clone()),
        }

        Ok(())
    }

    /// Like [`Cluster::wait_after`], with heartbeats.
    async fn wait_after(&mut self, error: &ClientError) -> Result<(), ClientError> {
        let operation = self.cluster.clone();
        self.with_heartbeats(operation.wait_after(error)).await?
    }

    /// Keeps the session alive until `work` is finished, if the member has one.
    async fn with_heartbeats<T>(
        &mut self,
        work: impl Future<Output = T>,
    ) -> Result<T, ClientError> {
        let mut work = std::pin::pin!(work);
        loop {
            let due = self.heartbeat_due();
            let has_session = !self.is_expelled && self.generation > 0;
            tokio::select! {
                biased;
                () = sleep_until(due), if has_session => self.heartbeat().await?,
                done = &mut work => return Ok(done),
            }
        }
    }

    /// Whether an error means that the member must join again. Forgets the state that the group no longer accepts.
    fn is_outdated(&mut self, error: &ClientError) -> bool {
        match (error.code(), &mut self.assignment) {
            (Some(ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch), Some(assignment)) => {
                assignment.lose();
                self.generation = 0;
            }
            (Some(ErrorCode::UnknownMemberId), None) => self.member_id.clear(),
            (Some(ErrorCode::IllegalGeneration), _) => {}
            (Some(ErrorCode::RebalanceInProgress), _) => return true,
            _ => return false,
        }

        self.is_expelled = true;
        self.has_lost_partitions = true;
        true
    }

    /// Joins the group, or takes part in its next rebalance, and returns the partitions of this member. Returns `None`
    /// if the member has lost the partitions that it was [reading meanwhile](Self::reads_while_joining).
    ///
    /// # Errors
    /// If the group refuses the member for good, or the coordinator does not answer in time.
    pub(crate) async fn join(
        &mut self,
        topics: &[String],
    ) -> Result<Option<BTreeSet<PartitionName>>, ClientError> {
        let was_reading = self.reads_while_joining();
        while self.reads_while_joining() == was_reading {
            self.cluster.begin("joinGroup");

            let joined = match self.assignment {
                Some(_) => self.take_assignment(topics).await,
                None => self.classic_join(topics).await,
            };
            match joined {
                Ok(assigned) => {
                    self.is_expelled = false;
                    self.must_join = false;
                    return Ok(Some(assigned));
                }
                Err(error) if error.code() == Some(ErrorCode::MemberIdRequired) => {}
                // The next attempt takes the place of a heartbeat, whose generation might be over.
                Err(error) => {
                    self.recover(&error)?;
                    self.cluster.wait_after(&error).await?;
                }
            }
        }

        Ok(None)
    }

    /// Notes that the consumer now reads the partitions that [`join`](Self::join) has returned, and no others.
    pub(crate) fn own(&mut self, partitions: BTreeSet<PartitionName>) {
        self.owned = (partitions, self.generation);
        self.has_lost_partitions = self.is_expelled;
    }

    /// Tells the coordinator that this member is alive, and learns whether it [must join](Self::must_join) again.
    ///
    /// # Errors
    /// If the group has expelled the member for good.
    pub(crate) async fn heartbeat(&mut self) -> Result<(), ClientError> {
        // The next heartbeat is the next attempt. An operation that waits meanwhile keeps its deadline.
        let operation = self.cluster.clone();
        self.cluster.begin_single_attempt("heartbeat");

        let beaten = match self.assignment {
            Some(_) => self.report_assignment().await,
            None => self.classic_heartbeat().await.map(|()| false),
        };
        self.cluster = operation;
        self.last_heartbeat = Instant::now();

        match beaten {
            Ok(must_join) => self.must_join |= must_join,
            Err(error) if self.is_outdated(&error) => self.must_join = true,
            Err(error) if error.is_temporary() => self.coordinator = None,
            Err(error) => return Err(error),
        }

        Ok(())
    }

    /// The time of the next heartbeat. With `group.protocol=consumer`, the coordinator sets the interval.
    pub(crate) fn heartbeat_due(&self) -> Instant {
        let interval_max = if self.coordinator.is_some() {
            Duration::MAX
        } else {
            SEARCH_INTERVAL
        };
        self.last_heartbeat + self.heartbeat_interval.min(interval_max)
    }

    /// Whether the group rebalances, has other partitions for the member, or does not have the member any longer.
    pub(crate) fn must_join(&self) -> bool {
        self.must_join || self.is_expelled
    }

    /// The topics of all members with the numbers of partitions that are assigned, if this one leads a classic group.
    /// The leader starts a rebalance if they change, because the other members cannot.
    pub(crate) fn group_topics(&self) -> &BTreeMap<String, usize> {
        &self.group_topics
    }

    /// The value of `max.poll.interval.ms`.
    pub(crate) fn poll_interval_max(&self) -> Duration {
        self.rebalance_timeout
    }

    pub(crate) fn is_expelled(&self) -> bool {
        self.is_expelled
    }

    /// Whether other members may have read this member's partitions, because it was not in the group for a while.
    pub(crate) fn has_lost_partitions(&self) -> bool {
        self.has_lost_partitions
    }

    /// Whether the member's partitions stay with it during a rebalance, so that its positions still count afterwards.
    pub(crate) fn keeps_partitions(&self) -> bool {
        self.assignment.is_some() && !self.has_lost_partitions || self.reads_while_joining()
    }

    /// Whether the member follows the cooperative protocol (KIP-429), and may read its partitions while the group
    /// rebalances. As in Java, all its assignors must support that.
    pub(crate) fn reads_while_joining(&self) -> bool {
        let is_cooperative = self
            .assignors
            .iter()
            .all(|assignor| *assignor == Assignor::CooperativeSticky);
        self.assignment.is_none() && is_cooperative && !self.has_lost_partitions
    }

    /// Whether an assignment takes partitions from a cooperative member, which must then join again to pass them on.
    pub(crate) fn must_revoke(&self, assigned: &BTreeSet<PartitionName>) -> bool {
        self.reads_while_joining() && !self.owned.0.is_subset(assigned)
    }

    /// The committed offsets of partitions. Those without one are missing. `None` if the member must join again while
    /// it waits for them, for example for a transaction that has sent offsets.
    ///
    /// # Errors
    /// If the coordinator refuses or does not answer in time.
    pub(crate) async fn committed(
        &mut self,
        partitions: &BTreeSet<PartitionName>,
    ) -> Result<Option<BTreeMap<PartitionName, Position>>, ClientError> {
        if partitions.is_empty() {
            return Ok(Some(BTreeMap::new()));
        }

        let topics =
            by_topic(partitions).map(|(name, partition_indexes)| OffsetFetchRequestTopic {
                name,
                partition_indexes,
            });
        let request = OffsetFetchRequest {
            group_id: self.group.clone(),
            topics: Some(topics.collect()),
            require_stable: true,
            ..Default::default()
        };

        self.cluster.begin("offsetFetch");

        loop {
            let found = self
                .call(OFFSETS_VERSION_MAX, &request)
                .await
                .and_then(|fetched| {
                    ClientError::check(fetched.error_code, None)?;

                    let mut committed = BTreeMap::new();
                    for topic in fetched.topics {
                        for partition in topic.partitions {
                            ClientError::check(partition.error_code, None)?;

                            if partition.committed_offset >= 0 {
                                let name = (topic.name.clone(), partition.partition_index);
                                let offset = partition.committed_offset;
                                let leader_epoch = known_epoch(partition.committed_leader_epoch);
                                committed.insert(
                                    name,
                                    Position {
                                        offset,
                                        leader_epoch,
                                    },
                                );
                            }
                        }
                    }

                    Ok(committed)
                });

            let Err(error) = &found else {
                return found.map(Some);
            };

            self.recover(error)?;
            self.wait_after(error).await?;

            if self.must_join() {
                return Ok(None);
            }
        }
    }

    /// Commits the next offset of each partition. Tries again after transient errors until `patience` is over.
    ///
    /// # Errors
    /// If the coordinator refuses, for example because the group is rebalancing.
    pub(crate) async fn commit(
        &mut self,
        positions: &BTreeMap<PartitionName, Position>,
        patience: Duration,
    ) -> Result<(), ClientError> {
        if positions.is_empty() {
            return Ok(());
        }

        let mut topics: Vec<OffsetCommitRequestTopic> = Vec::new();
        for ((name, index), position) in positions {
            let partition = OffsetCommitRequestPartition {
                partition_index: *index,
                committed_offset: position.offset,
                committed_leader_epoch: epoch_field(position.leader_epoch),
                committed_metadata: Some(String::new()),
            };

            match topics.last_mut().filter(|last| last.name == *name) {
                Some(last) => last.partitions.push(partition),
                None => topics.push(OffsetCommitRequestTopic {
                    name: name.clone(),
                    partitions: vec![partition],
                    ..Default::default()
                }),
            }
        }

        let mut request = OffsetCommitRequest {
            group_id: self.group.clone(),
            generation_id_or_member_epoch: self.generation,
            member_id: self.member_id.clone(),
            group_instance_id: self.instance.clone(),
            retention_time_ms: -1,
            topics,
        };

        match patience {
            Duration::ZERO => self.cluster.begin_single_attempt("offsetCommit"),
            _ => self.cluster.begin_within("offsetCommit", patience),
        }

        loop {
            // A group without members would accept the offsets, and those of a successor might be overwritten.
            if self.has_lost_partitions {
                let reason = "the consumer is no longer part of its group";
                return Err(ClientError::refused(
                    ErrorCode::UnknownMemberId.code(),
                    Some(reason),
                ));
            }

            // A heartbeat may have brought a new epoch.
            request.generation_id_or_member_epoch = self.generation;

            let committed = self
                .call(COMMIT_VERSION_MAX, &request)
                .await
                .and_then(|committed| {
                    let mut partitions =
                        committed.topics.iter().flat_map(|topic| &topic.partitions);
                    partitions
                        .try_for_each(|partition| ClientError::check(partition.error_code, None))
                });

            let Err(error) = committed else { return Ok(()) };
            match error.code() {
                // The response with the new epoch was lost.
                Some(ErrorCode::StaleMemberEpoch) if !patience.is_zero() => {
                    self.heartbeat().await?
                }
                // A topic that was deleted does not come back by waiting.
                code if error.is_transient()
                    && code != Some(ErrorCode::UnknownTopicOrPartition) =>
                {
                    self.recover(&error)?;
                }
                _ => return Err(error),
            }

            self.wait_after(&error).await?;
        }
    }

    /// Leaves the group, so that the others need not wait for the session to end. A static member keeps its partitions
    /// until then.
    pub(crate) async fn leave(&mut self) {
        self.cluster.begin_single_attempt("leaveGroup");
        self.is_expelled = true;
        self.has_lost_partitions = true;

        // The session ends by itself otherwise.
        let _ = match self.assignment {
            Some(_) => self.give_up_assignment().await,
            None => self.classic_leave().await,
        };
    }
}

fn milliseconds(time: Duration) -> i32 {
    i32::try_from(time.as_millis()).unwrap_or(i32::MAX)
}
