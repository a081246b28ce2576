//! The shards of one internal topic on this broker.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use dohle_seams::Environment;
use dohle_seams::workers::rescuable;
use futures_util::future::join_all;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::shard::{EndedTransaction, NewCoordinator, ShardEvent, ShardOptions, ShardStatus, run};
use crate::{
    Coordinator, CoordinatorBudget, CoordinatorError, LedPartition, PartitionLogs, ReplyFuture,
    Responder,
};

/// Settings of a runtime.
#[derive(Clone, Debug)]
pub struct RuntimeConfig {
    /// Name of the internal topic, used in log messages.
    pub topic: String,
    /// How many requests may wait in a shard's mailbox. Further callers wait for room.
    pub mailbox_capacity: usize,
    /// How long a reply may wait for the high watermark (`offsets.commit.timeout.ms`).
    pub commit_timeout: Duration,
    /// Maximum size of a batch in bytes: `max.message.bytes` of the topic.
    pub batch_bytes_max: usize,
    /// Bytes per read while loading (`offsets.load.buffer.size`).
    pub load_buffer_bytes: usize,
    /// The memory that the shards share with the node's other coordinators. `None` if it has no limit.
    pub budget: Option<Arc<CoordinatorBudget>>,
}

struct ShardHandle<C: Coordinator> {
    /// The leadership that the shard belongs to.
    led: LedPartition,
    /// The latest epoch of this leadership.
    leader_epoch: i32,
    status: ShardStatus,
    mailbox: mpsc::Sender<ShardEvent<C>>,
    /// Dropped to stop the shard.
    _stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

struct Shards<C: Coordinator> {
    open: bool,
    led: BTreeMap<i32, ShardHandle<C>>,
    /// Tasks of shards that are stopping. A successor waits for its predecessor to end.
    stopping: BTreeMap<i32, JoinHandle<()>>,
}

struct Shared<C: Coordinator> {
    config: RuntimeConfig,
    topic: Arc<str>,
    logs: Arc<dyn PartitionLogs>,
    environment: Environment,
    new_coordinator: NewCoordinator<C>,
    shards: RwLock<Shards<C>>,
}

/// Runs a coordinator for each partition that this broker leads. Cheap to clone; clones share the shards.
pub struct CoordinatorRuntime<C: Coordinator>(Arc<Shared<C>>);

impl<C: Coordinator> Clone for CoordinatorRuntime<C> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<C: Coordinator> fmt::Debug for CoordinatorRuntime<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CoordinatorRuntime")
            .field("topic", &self.0.topic)
            .finish_non_exhaustive()
    }
}

impl<C: Coordinator> CoordinatorRuntime<C> {
    /// Creates a runtime without shards. `new_coordinator` creates the empty state of a partition. Shards run on the
    /// data runtime.
    #[must_use]
    pub fn new(
        config: RuntimeConfig,
        logs: Arc<dyn PartitionLogs>,
        environment: Environment,
        new_coordinator: impl Fn(LedPartition) -> C + Send + Sync + 'static,
    ) -> Self {
        Self(Arc::new(Shared {
            topic: config.topic.as_str().into(),
            config,
            logs,
            environment,
            new_coordinator: Arc::new(new_coordinator),
            shards: RwLock::new(Shards {
                open: true,
                led: BTreeMap::new(),
                stopping: BTreeMap::new(),
            }),
        }))
    }

    /// Starts loading a partition after this broker became its leader. If it has led without interruption, its shard
    /// continues. Otherwise another leader may have written to the partition, which is loaded again. Epochs that are
    /// not newer are ignored.
    pub fn elected(&self, partition: i32, leader_epoch: i32) {
        let shared = &self.0;
        let mut shards = shared
            .shards
            .write()
            .unwrap_or_else(PoisonError::into_inner);
        if !shards.open {
            return;
        }

        if let Some(shard) = shards.led.get_mut(&partition) {
            if shard.leader_epoch >= leader_epoch {
                return;
            }

            let is_same_leadership = shared
                .logs
                .led_since(partition)
                .is_some_and(|since| since <= shard.led.leader_epoch);
            if is_same_leadership && !shard.status.has_failed() {
                shard.leader_epoch = leader_epoch;
                return;
            }
        }

        let predecessor = match shards.led.remove(&partition) {
            Some(former) => Some(former.task),
            None => shards.stopping.remove(&partition),
        };
        let status = ShardStatus::loading();
        let (mailbox, inbox) = mpsc::channel(shared.config.mailbox_capacity);
        let (stop, stopped) = oneshot::channel();

        let led = LedPartition {
            partition,
            leader_epoch,
        };
        let options = ShardOptions {
            topic: Arc::clone(&shared.topic),
            led,
            logs: Arc::clone(&shared.logs),
            clock: Arc::clone(&shared.environment.clock),
            commit_timeout: shared.config.commit_timeout,
            batch_bytes_max: shared.config.batch_bytes_max,
            load_buffer_bytes: shared.config.load_buffer_bytes,
            inputs_per_turn_max: shared.config.mailbox_capacity,
            budget: shared.config.budget.clone(),
        };

        let task = shared.environment.data_runtime.spawn(rescuable(run(
            Arc::clone(&shared.new_coordinator),
            options,
            status.clone(),
            inbox,
            stopped,
            predecessor,
        )));

        shards.led.insert(
            partition,
            ShardHandle {
                led,
                leader_epoch,
                status,
                mailbox,
                _stop: stop,
                task,
            },
        );
    }

    /// Unloads a partition that this broker no longer leads. Waiting requests fail with
    /// [`CoordinatorError::NotCoordinator`]. `leader_epoch` is the epoch of the new leader, or `None` if the partition
    /// is gone. A shard with a later epoch is kept.
    pub fn resigned(&self, partition: i32, leader_epoch: Option<i32>) {
        let mut shards = self
            .0
            .shards
            .write()
            .unwrap_or_else(PoisonError::into_inner);

        let stale =
            |shard: &ShardHandle<C>| leader_epoch.is_none_or(|epoch| shard.leader_epoch <= epoch);
        if shards.led.get(&partition).is_some_and(stale)
            && let Some(shard) = shards.led.remove(&partition)
        {
            shards.stopping.insert(partition, shard.task);
        }
    }

    /// Unloads all partitions for good and waits until their shards have stopped. Later requests fail with
    /// [`CoordinatorError::ShuttingDown`].
    pub async fn shutdown(&self) {
        let tasks: Vec<JoinHandle<()>> = {
            let mut shards = self
                .0
                .shards
                .write()
                .unwrap_or_else(PoisonError::into_inner);
            shards.open = false;

            let led = std::mem::take(&mut shards.led)
                .into_values()
                .map(|shard| shard.task);
            led.chain(std::mem::take(&mut shards.stopping).into_values())
                .collect()
        };

        for task in tasks {
            // A shard that panicked has stopped as well.
            let _ = task.await;
        }
    }

    /// Whether the partition's shard is loaded and serving requests.
    #[must_use]
    pub fn is_active(&self, partition: i32) -> bool {
        let shards = self.0.shards.read().unwrap_or_else(PoisonError::into_inner);
        shards
            .led
            .get(&partition)
            .is_some_and(|shard| shard.status.check().is_ok())
    }

    /// Returns the partitions that have a shard, whether it is loading, loaded or failed, in ascending order.
    #[must_use]
    pub fn partitions(&self) -> Vec<i32> {
        let shards = self.0.shards.read().unwrap_or_else(PoisonError::into_inner);
        shards.led.keys().copied().collect()
    }

    /// Sends a shard the request that `request` builds. It has been sent when this function returns, unless the mailbox
    /// is full. The future waits for room in the mailbox, for the decision, which may take as long as a rebalance,
    /// and until the state that the decision is based on is committed.
    ///
    /// # Errors
    /// See [`CoordinatorError`].
    pub fn request<T: Send + 'static>(
        &self,
        partition: i32,
        request: impl FnOnce(Responder<T>) -> C::Request,
    ) -> ReplyFuture<T> {
        let (responder, reply) = Responder::channel();
        self.send(
            partition,
            ShardEvent::Request(request(responder), Instant::now()),
            reply,
        )
        .unwrap_or_else(ReplyFuture::failed)
    }

    /// Writes the marker that ends a transaction in a partition, and applies the outcome to the state. Resolves when
    /// the marker is committed.
    ///
    /// # Errors
    /// See [`CoordinatorError`]. [`CoordinatorError::Refused`] if the producer or the transaction coordinator is
    /// fenced.
    pub async fn end_transaction(
        &self,
        partition: i32,
        ended: EndedTransaction,
    ) -> Result<(), CoordinatorError> {
        let (responder, reply) = Responder::channel();
        self.send(
            partition,
            ShardEvent::EndTransaction(ended, responder),
            reply,
        )?
        .await
    }

    fn send<T: Send + 'static>(
        &self,
        partition: i32,
        event: ShardEvent<C>,
        reply: ReplyFuture<T>,
    ) -> Result<ReplyFuture<T>, CoordinatorError> {
        let shards = self.0.shards.read().unwrap_or_else(PoisonError::into_inner);
        if !shards.open {
            return Err(CoordinatorError::ShuttingDown);
        }

        let shard = shards
            .led
            .get(&partition)
            .ok_or(CoordinatorError::NotCoordinator)?;
        shard.status.check()?;

        match shard.mailbox.try_send(event) {
            Ok(()) => Ok(reply),
            Err(TrySendError::Closed(_)) => Err(CoordinatorError::NotCoordinator),
            Err(TrySendError::Full(event)) => {
                let mailbox = shard.mailbox.clone();
                // If the shard ends first, the event is dropped with its responder, which fails the reply.
                let sending = async move {
                    let _ = mailbox.send(event).await;
                };
                Ok(reply.after(sending))
            }
        }
    }

    /// Sends a request to every shard of this broker. The replies are in ascending order of partitions.
    pub async fn request_all<T: Send + 'static>(
        &self,
        request: impl Fn(Responder<T>) -> C::Request,
    ) -> Vec<Result<T, CoordinatorError>> {
        let partitions = self.partitions();
        join_all(
            partitions
                .into_iter()
                .map(|partition| self.request(partition, &request)),
        )
        .await
    }
}
