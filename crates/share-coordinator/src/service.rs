//! The coordinator's interface to the broker.

use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use dohle_coordinator_runtime::{CoordinatorRuntime, PartitionLogs, ReplyFuture, RuntimeConfig};
use dohle_model::LeaderEpoch;
use dohle_protocol::mirrors::Truncations;
use dohle_seams::Environment;

use crate::shard::{Operation, ShareRequest, ShareShard, StateResponder};
use crate::{
    InitialState, ShareCoordinatorConfig, SharePartitionKey, ShareState, ShareStateError,
    StateSummary, StateUpdate, TopicView,
};

/// The topic that stores the state of share partitions.
const STATE_TOPIC: &str = "__share_group_state";

struct Shared {
    config: Arc<ShareCoordinatorConfig>,
    runtime: CoordinatorRuntime<ShareShard>,
    topics: Arc<dyn TopicView>,
    /// Set once the topic exists and fixed from then on: a different count would map keys to other partitions.
    partition_count: OnceLock<i32>,
}

/// Coordinates the share partitions whose partitions of `__share_group_state` this broker leads. Cheap to clone.
///
/// Each operation starts when it is called, and its future resolves once all that it has seen or written is committed.
/// Besides their own errors, all fail with `INVALID_REQUEST` for a negative partition or epoch, with
/// `UNKNOWN_TOPIC_OR_PARTITION`, and with the errors of a coordinator that is loading, unavailable or on another
/// broker. After the last two, a change may still take effect.
#[derive(Clone)]
pub struct ShareCoordinator(Arc<Shared>);

impl fmt::Debug for ShareCoordinator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ShareCoordinator")
            .field("runtime", &self.0.runtime)
            .finish_non_exhaustive()
    }
}

impl ShareCoordinator {
    /// Creates a coordinator that does not lead any partition yet. `logs` are those of `__share_group_state`.
    #[must_use]
    pub fn new(
        config: ShareCoordinatorConfig,
        logs: Arc<dyn PartitionLogs>,
        topics: Arc<dyn TopicView>,
        environment: Environment,
    ) -> Self {
        let config = Arc::new(config);
        let runtime_config = RuntimeConfig {
            topic: STATE_TOPIC.to_owned(),
            mailbox_capacity: config.mailbox_capacity,
            commit_timeout: config.commit_timeout,
            batch_bytes_max: config.batch_bytes_max,
            load_buffer_bytes: config.load_buffer_bytes,
            budget: config.budget.clone(),
        };

        let shard_config = Arc::clone(&config);
        let shard_topics = Arc::clone(&topics);
        let new_shard =
            move |_| ShareShard::new(Arc::clone(&shard_config), Arc::clone(&shard_topics));
        let runtime = CoordinatorRuntime::new(runtime_config, logs, environment, new_shard);

        Self(Arc::new(Shared {
            config,
            runtime,
            topics,
            partition_count: OnceLock::new(),
        }))
    }

    /// Loads a partition of `__share_group_state` after this broker became its leader. Must be called in the order of
    /// epochs.
    pub fn elected(&self, partition: i32, leader_epoch: i32) {
        self.0.runtime.elected(partition, leader_epoch);
    }

    /// Stops coordinating a partition that this broker no longer leads. `leader_epoch` is the epoch of the new leader,
    /// or `None` if the partition is gone.
    pub fn resigned(&self, partition: i32, leader_epoch: Option<i32>) {
        self.0.runtime.resigned(partition, leader_epoch);
    }

    /// Whether a partition of `__share_group_state` is loaded and served.
    #[must_use]
    pub fn is_active(&self, partition: i32) -> bool {
        self.0.runtime.is_active(partition)
    }

    /// Stops the coordinator for good.
    pub async fn shutdown(&self) {
        self.0.runtime.shutdown().await;
    }

    /// The partition of `__share_group_state` that holds a share partition.
    #[must_use]
    pub fn partition_for(&self, key: &SharePartitionKey) -> i32 {
        let shared = &self.0;
        let count = shared.partition_count.get().copied().or_else(|| {
            let count = i32::try_from(shared.topics.state_partition_count()?)
                .ok()
                .filter(|count| *count > 0)?;
            Some(*shared.partition_count.get_or_init(|| count))
        });

        key.state_partition(count.unwrap_or(shared.config.topic_partitions.max(1)))
    }

    /// Replaces the state of a share partition. Fails with `FENCED_STATE_EPOCH` if its state epoch is higher, and
    /// with `FENCED_LEADER_EPOCH` if its offsets are from a later leader epoch.
    pub fn initialize(&self, key: SharePartitionKey, state: InitialState) -> StateFuture<()> {
        self.operate("initialize share group state", key, |responder| {
            Operation::Initialize(state, responder)
        })
    }

    /// Reads the state for the leader of the partition, and fences earlier leaders. Fails with `FENCED_LEADER_EPOCH` if
    /// a later one has read it, and with `INVALID_REQUEST` if it is not initialized.
    pub fn read(
        &self,
        key: SharePartitionKey,
        leader_epoch: LeaderEpoch,
    ) -> StateFuture<ShareState> {
        self.operate("read share group state", key, |responder| {
            Operation::Read(leader_epoch, responder)
        })
    }

    /// Changes the state. Fails like [`Self::read`], and with `FENCED_STATE_EPOCH` if it was initialized again in the
    /// meantime.
    pub fn write(&self, key: SharePartitionKey, update: StateUpdate) -> StateFuture<()> {
        self.operate("write share group state", key, |responder| {
            Operation::Write(update, responder)
        })
    }

    /// Deletes the state, if there is one.
    pub fn delete(&self, key: SharePartitionKey) -> StateFuture<()> {
        self.operate("delete share group state", key, Operation::Delete)
    }

    /// Reads the summary of the state, or [`StateSummary::UNINITIALIZED`].
    pub fn read_summary(&self, key: SharePartitionKey) -> StateFuture<StateSummary> {
        self.operate(
            "read share group state summary",
            key,
            Operation::ReadSummary,
        )
    }

    /// Removes the state of the topics that the [`TopicView`] no longer has. A shard that cannot do so now does it once
    /// it is loaded, or when it next prunes its log.
    pub async fn on_topics_deleted(&self) {
        let replies = self
            .0
            .runtime
            .request_all(ShareRequest::RemoveDeletedTopics)
            .await;

        for error in replies.into_iter().filter_map(Result::err) {
            tracing::debug!(%error, "the share state of deleted topics will be removed later");
        }
    }

    /// Moves back the share partitions that are beyond new truncations. A shard that is loaded later finds them in the
    /// [`TopicView`].
    pub async fn on_truncated(&self, truncations: &Arc<Truncations>) {
        self.0
            .runtime
            .request_all(|responder| ShareRequest::Truncated(Arc::clone(truncations), responder))
            .await;
    }

    fn operate<T: Send + 'static>(
        &self,
        action: &'static str,
        key: SharePartitionKey,
        operation: impl FnOnce(StateResponder<T>) -> Operation,
    ) -> StateFuture<T> {
        let partition = self.partition_for(&key);
        let reply = self.0.runtime.request(partition, |responder| {
            ShareRequest::Operate(key, operation(responder))
        });

        StateFuture {
            reply,
            action,
            map: |output| output,
        }
    }
}

/// Resolves to the result of an operation of a [`ShareCoordinator`].
#[derive(Debug)]
#[must_use = "the operation may have failed"]
pub struct StateFuture<T> {
    reply: ReplyFuture<Result<T, ShareStateError>>,
    /// What the operation does, for the message of an error.
    action: &'static str,
    map: fn(T) -> T,
}

impl<T> StateFuture<T> {
    /// Passes the output of a successful operation through `map`.
    pub fn map_output(self, map: fn(T) -> T) -> Self {
        Self { map, ..self }
    }
}

impl<T> Future for StateFuture<T> {
    type Output = Result<T, ShareStateError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Self { reply, action, map } = self.get_mut();
        let reply = Pin::new(reply).poll(context);
        reply.map(|reply| {
            reply
                .map_err(|error| ShareStateError::unable_to(action, error))?
                .map(*map)
        })
    }
}
