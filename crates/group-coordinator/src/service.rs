//! The coordinator's interface to the request handlers: generated requests in, complete responses out. This file has
//! its life cycle; the APIs are in the modules below it.

mod administration;
mod classic_groups;
mod consumer_groups;
mod offset_commit;
mod offset_copies;
mod offset_deletion;
mod offset_fetch;
mod share_groups;
mod share_offsets;
mod share_state;
mod streams_groups;

use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use dohle_coordinator_runtime::{
    CoordinatorError, CoordinatorRuntime, PartitionLogs, ReplyFuture, Responder, RuntimeConfig,
    partition_for,
};
use dohle_seams::{Environment, Randomness};
use tokio::runtime::Handle;

use crate::OffsetsBackup;
use crate::cluster_view::{ClusterView, TopicFilter};
use crate::config::GroupCoordinatorConfig;
use crate::error::GroupError;
use crate::inputs::GroupRequest;
use crate::shard::GroupShard;

/// The topic that stores groups and offsets.
const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// The sender and version of a request.
#[derive(Clone, Debug)]
pub struct RequestInfo {
    /// The client id that the client reports.
    pub client_id: String,
    /// The client's address.
    pub client_address: IpAddr,
    /// The version of the request.
    pub api_version: i16,
    /// The topics that the client may see.
    pub visible_topics: TopicFilter,
}

struct Shared {
    config: Arc<GroupCoordinatorConfig>,
    runtime: CoordinatorRuntime<GroupShard>,
    cluster: Arc<dyn ClusterView>,
    randomness: Arc<dyn Randomness>,
    /// Runs the changes of share groups' state, which outlast the requests that start them.
    tasks: Handle,
    /// The number of partitions of `__consumer_offsets`. It is set once the topic exists, and fixed from then on: a
    /// different count would map groups to other partitions.
    partition_count: OnceLock<i32>,
}

/// Coordinates the groups whose partitions of `__consumer_offsets` this broker leads. Cheap to clone.
///
/// A response that reveals or promises what is in the log waits until it is committed, or until the commit timeout has
/// passed. JoinGroup and SyncGroup wait for the other members. Dropping a future does not withdraw the request: it is
/// processed anyway.
#[derive(Clone)]
pub struct GroupCoordinator(Arc<Shared>);

impl fmt::Debug for GroupCoordinator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GroupCoordinator")
            .field("runtime", &self.0.runtime)
            .finish_non_exhaustive()
    }
}

impl GroupCoordinator {
    /// Creates a coordinator that does not lead any partition yet.
    #[must_use]
    pub fn new(
        config: GroupCoordinatorConfig,
        logs: Arc<dyn PartitionLogs>,
        cluster: Arc<dyn ClusterView>,
        environment: Environment,
    ) -> Self {
        let config = Arc::new(config);
        let runtime_config = RuntimeConfig {
            topic: OFFSETS_TOPIC.to_owned(),
            mailbox_capacity: config.mailbox_capacity,
            commit_timeout: config.commit_timeout,
            batch_bytes_max: config.batch_bytes_max,
            load_buffer_bytes: config.load_buffer_bytes,
            budget: config.budget.clone(),
        };

        let randomness = Arc::clone(&environment.randomness);
        let tasks = environment.data_runtime.clone();
        let shard_config = Arc::clone(&config);
        let shard_cluster = Arc::clone(&cluster);
        let new_shard = move |_partition| {
            GroupShard::new(Arc::clone(&shard_config), Arc::clone(&shard_cluster))
        };
        let runtime = CoordinatorRuntime::new(runtime_config, logs, environment, new_shard);

        Self(Arc::new(Shared {
            config,
            runtime,
            cluster,
            randomness,
            tasks,
            partition_count: OnceLock::new(),
        }))
    }

    /// Loads a partition of `__consumer_offsets` after this broker became its leader. Must be called in the order of
    /// epochs.
    pub fn elected(&self, partition: i32, leader_epoch: i32) {
        self.0.runtime.elected(partition, leader_epoch);
    }

    /// Stops coordinating a partition that this broker no longer leads. `leader_epoch` is the epoch of the new leader,
    /// or `None` if the partition is gone. Waiting requests are answered with `NOT_COORDINATOR`.
    pub fn resigned(&self, partition: i32, leader_epoch: Option<i32>) {
        self.0.runtime.resigned(partition, leader_epoch);
    }

    /// Stops the coordinator for good. From then on, requests are answered with `COORDINATOR_NOT_AVAILABLE`.
    pub async fn shutdown(&self) {
        self.0.runtime.shutdown().await;
    }

    /// The partition of `__consumer_offsets` that holds a group.
    #[must_use]
    pub fn partition_for(&self, group_id: &str) -> i32 {
        let shared = &self.0;
        let count = match shared.partition_count.get() {
            Some(count) => *count,
            None => {
                let topic = shared.cluster.topic(OFFSETS_TOPIC);
                match topic.map(|topic| topic.partition_count) {
                    Some(count @ 1..) => *shared.partition_count.get_or_init(|| count),
                    _ => shared.config.offsets_topic_partitions.max(1),
                }
            }
        };

        partition_for(group_id, count)
    }

    /// Whether the partition is loaded and this broker serves its groups.
    #[must_use]
    pub fn is_active(&self, partition: i32) -> bool {
        self.0.runtime.is_active(partition)
    }

    /// The offsets of the groups in a partition.
    ///
    /// # Errors
    /// If this broker has not loaded the partition, or its records are not committed in time.
    pub async fn back_up_offsets(&self, partition: i32) -> Result<OffsetsBackup, CoordinatorError> {
        self.0
            .runtime
            .request(partition, GroupRequest::BackUpOffsets)
            .await
    }

    /// Sends a request to the shard of a group.
    fn request<T: Send + 'static>(
        &self,
        group_id: &str,
        request: impl FnOnce(Responder<T>) -> GroupRequest,
    ) -> ReplyFuture<T> {
        self.0
            .runtime
            .request(self.partition_for(group_id), request)
    }
}

/// Merges the errors of the runtime with those of a decision.
fn flatten<T>(reply: Result<Result<T, GroupError>, CoordinatorError>) -> Result<T, GroupError> {
    reply.unwrap_or_else(|error| match error {
        // The error code alone would not tell the operator what to change.
        CoordinatorError::RecordsTooLarge => Err(GroupError::new(
            error.error_code(),
            "The records of the group exceed max.message.bytes of __consumer_offsets.",
        )),
        _ => Err(error.error_code().into()),
    })
}

/// Whether Java's `trim` leaves nothing of a text.
fn is_blank(text: &str) -> bool {
    text.bytes().all(|byte| byte <= b' ')
}
