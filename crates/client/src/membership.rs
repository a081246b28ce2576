//! Membership in a consumer group of either protocol, and the group's offsets.

mod assignors;
mod classic;
mod consumer;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use dohle_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use dohle_protocol::messages::{OffsetCommitRequest, OffsetFetchRequest};

use crate::cluster::{Cluster, CoordinatorKind};
use crate::connection::Connection;
use crate::errors::ClientError;
use crate::fetcher::{PartitionName, Position};
use crate::properties::{Properties, PropertyError};
use assignors::Assignor;
use consumer::Assignment;

/// Before topic ids in place of names.
const OFFSETS_VERSION_MAX: i16 = 7;
const COMMIT_VERSION_MAX: i16 = 9;
/// The longest time between heartbeats while the coordinator is not known.
const SEARCH_INTERVAL: Duration = Duration::from_millis(250);

/// A member of a group.
#[derive(Debug)]
pub struct Membership {
    group: String,
    instance: Option<String>,
    session_timeout: Duration,
    rebalance_timeout: Duration,
    member_id: String,
    /// The generation of a classic group, or the member epoch.
    generation: i32,
    heartbeat_interval: Duration,
    /// `None` in the classic protocol.
    assignment: Option<Assignment>,
    /// Those that the member offers in the classic protocol, the preferred one first.
    assignors: Vec<Assignor>,
    /// Whether the group has expelled the member since it last joined.
    is_expelled: bool,
    coordinator: Option<Connection>,
}

impl Membership {
    /// Reads the settings of the Java consumer that have an effect. `report` receives a line for each unknown assignor.
    ///
    /// # Errors
    /// If one is invalid or not supported.
    pub fn new(group: &str, properties: &Properties, report: fn(&str)) -> Result<Self, PropertyError> {
        let protocol = properties.get("group.protocol").unwrap_or("classic");
        let (assignment, foreign): (_, &[&str]) = match protocol.to_ascii_lowercase().as_str() {
            "classic" => (None, &["group.remote.assignor"]),
            "consumer" => (
                Some(Assignment::new(properties)),
                &["partition.assignment.strategy", "heartbeat.interval.ms", "session.timeout.ms"],
            ),
            _ => {
                let reason = "String must be one of (case insensitive): CLASSIC, CONSUMER";
                return Err(PropertyError::value("group.protocol", protocol, reason));
            }
        };
        if let Some((name, value)) = foreign.iter().find_map(|name| Some((name, properties.text(name)?))) {
            let reason = format!("{name} cannot be set when group.protocol={}", protocol.to_ascii_uppercase());
            return Err(PropertyError::value(name, value, &reason));
        }
        Ok(Self {
            group: group.to_owned(),
            instance: properties.get("group.instance.id").map(str::to_owned),
            session_timeout: properties.milliseconds("session.timeout.ms", 45_000)?,
            rebalance_timeout: properties.milliseconds("max.poll.interval.ms", 300_000)?,
            member_id: String::new(),
            generation: -1,
            heartbeat_interval: properties.milliseconds("heartbeat.interval.ms", 3000)?,
            assignment,
            assignors: Assignor::list(properties, report),
            is_expelled: false,
            coordinator: None,
        })
    }

    async fn coordinator(&mut self, cluster: &mut Cluster) -> Result<&mut Connection, ClientError> {
        if self.coordinator.is_none() {
            let route = cluster.coordinator(CoordinatorKind::Group, &self.group).await?;
            self.coordinator = Some(cluster.open(route).await?);
        }
        Ok(self.coordinator.as_mut().expect("it was just opened"))
    }

    /// Notes an error of the coordinator. Returns it if trying again is useless.
    async fn recover(&mut self, cluster: &mut Cluster, error: ClientError) -> Result<(), ClientError> {
        if error.is_transient() {
            self.coordinator = None;
        } else if !self.is_outdated(&error) {
            return Err(error);
        }
        cluster.wait_after(&error).await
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
        true
    }

    /// Joins the group, or takes part in its next rebalance, and returns the partitions that this member reads, and whether its
    /// positions in those that it had before still count.
    ///
    /// # Errors
    /// If the group refuses the member for good, or the coordinator does not answer in time.
    pub async fn join(
        &mut self,
        cluster: &mut Cluster,
        topics: &[String],
    ) -> Result<(BTreeSet<PartitionName>, bool), ClientError> {
        let kept = self.keeps_partitions();
        loop {
            cluster.begin("joinGroup");
            let joined = if self.assignment.is_some() {
                self.take_assignment(cluster, topics).await
            } else {
                self.classic_join(cluster, topics).await
            };
            match joined {
                Ok(assigned) => return Ok((assigned, !std::mem::take(&mut self.is_expelled) && kept)),
                Err(error) if error.code() == Some(ErrorCode::MemberIdRequired) => {}
                Err(error) => self.recover(cluster, error).await?,
            }
        }
    }

    /// Tells the coordinator that this member is alive. Returns whether it must join again.
    ///
    /// # Errors
    /// If the group has expelled the member for good.
    pub async fn heartbeat(&mut self, cluster: &mut Cluster) -> Result<bool, ClientError> {
        if self.is_expelled {
            return Ok(true);
        }
        // One attempt, so that records are read while the coordinator is away.
        cluster.begin_within("heartbeat", Duration::ZERO);
        let beaten = if self.assignment.is_some() {
            self.report_assignment(cluster).await
        } else {
            self.classic_heartbeat(cluster).await.map(|()| false)
        };
        match beaten {
            Err(error) if self.is_outdated(&error) => Ok(true),
            Err(error) if error.is_temporary() => {
                self.coordinator = None;
                Ok(false)
            }
            must_join => must_join,
        }
    }

    /// The time between heartbeats. With `group.protocol=consumer`, the coordinator sets it.
    #[must_use]
    pub fn heartbeat_interval(&self) -> Duration {
        if self.coordinator.is_some() { self.heartbeat_interval } else { self.heartbeat_interval.min(SEARCH_INTERVAL) }
    }

    /// Whether no other member can have read this member's partitions since it last joined, so that its positions still count.
    #[must_use]
    pub fn keeps_partitions(&self) -> bool {
        self.assignment.is_some() && self.generation > 0 && !self.is_expelled
    }

    /// The committed offsets of partitions. Those without one are missing.
    ///
    /// # Errors
    /// If the coordinator refuses or does not answer in time.
    pub async fn committed(
        &mut self,
        cluster: &mut Cluster,
        partitions: &BTreeSet<PartitionName>,
    ) -> Result<BTreeMap<PartitionName, Position>, ClientError> {
        let mut topics: Vec<OffsetFetchRequestTopic> = Vec::new();
        for (name, index) in partitions {
            match topics.last_mut().filter(|last| last.name == *name) {
                Some(last) => last.partition_indexes.push(*index),
                None => topics.push(OffsetFetchRequestTopic { name: name.clone(), partition_indexes: vec![*index] }),
            }
        }
        let request = OffsetFetchRequest {
            group_id: self.group.clone(),
            topics: Some(topics),
            require_stable: true,
            ..Default::default()
        };
        cluster.begin("offsetFetch");
        loop {
            let fetched = match self.coordinator(cluster).await {
                Ok(connection) => connection.call_at_most(OFFSETS_VERSION_MAX, &request).await,
                Err(error) => Err(error),
            };
            let found = fetched.and_then(|fetched| {
                ClientError::check(fetched.error_code, None)?;
                let mut committed = BTreeMap::new();
                for topic in fetched.topics {
                    for partition in topic.partitions {
                        ClientError::check(partition.error_code, None)?;
                        if partition.committed_offset >= 0 {
                            let name = (topic.name.clone(), partition.partition_index);
                            let (offset, leader_epoch) = (partition.committed_offset, partition.committed_leader_epoch);
                            committed.insert(name, Position { offset, leader_epoch });
                        }
                    }
                }
                Ok(committed)
            });
            match found {
                Ok(committed) => return Ok(committed),
                Err(error) => self.recover(cluster, error).await?,
            }
        }
    }

    /// Commits the next offset of each partition. Tries again after transient errors until `patience` is over.
    ///
    /// # Errors
    /// If the coordinator refuses, for example because the group is rebalancing.
    pub async fn commit(
        &mut self,
        cluster: &mut Cluster,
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
                committed_leader_epoch: position.leader_epoch,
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
        let request = OffsetCommitRequest {
            group_id: self.group.clone(),
            generation_id_or_member_epoch: self.generation,
            member_id: self.member_id.clone(),
            group_instance_id: self.instance.clone(),
            retention_time_ms: -1,
            topics,
        };
        cluster.begin_within("offsetCommit", patience);
        loop {
            let answered = async { self.coordinator(cluster).await?.call_at_most(COMMIT_VERSION_MAX, &request).await };
            let committed = answered.await.and_then(|committed| {
                let mut partitions = committed.topics.iter().flat_map(|topic| &topic.partitions);
                partitions.try_for_each(|partition| ClientError::check(partition.error_code, None))
            });
            match committed {
                // A topic that was deleted does not come back by waiting.
                Err(error) if error.is_transient() && error.code() != Some(ErrorCode::UnknownTopicOrPartition) => {
                    self.recover(cluster, error).await?;
                }
                other => return other,
            }
        }
    }

    /// Drops the connection, on which a request that was abandoned may still await its response.
    pub fn disconnect(&mut self) {
        self.coordinator = None;
    }

    /// Leaves the group, so that the others need not wait for the session to end. A static member keeps its partitions.
    pub async fn leave(&mut self, cluster: &mut Cluster) {
        cluster.begin_within("leaveGroup", Duration::ZERO);
        // The session ends by itself otherwise.
        let _ = if self.assignment.is_some() {
            self.give_up_assignment(cluster).await
        } else {
            self.classic_leave(cluster).await
        };
    }
}

fn milliseconds(time: Duration) -> i32 {
    i32::try_from(time.as_millis()).unwrap_or(i32::MAX)
}
