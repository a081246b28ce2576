//! Carries out the changes of a share group's persisted state that its shard has decided. Each runs in a task of its
//! own, because a change that stopped with its request would release the lock while the persister is still at work.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dohle_coordinator_runtime::{CoordinatorError, join_all};
use dohle_model::TopicId;
use dohle_protocol::ErrorCode;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::{GroupCoordinator, flatten};
use crate::cluster_view::KnownTopic;
use crate::error::GroupError;
use crate::inputs::GroupRequest;
use crate::modern::partitions::Partition;
use crate::share::deletion::Deletion;
use crate::share::initialization::{
    Initialization, InitializationOutcome, StartOffset, UNINITIALIZED_START_OFFSET,
};
use crate::share::manager::{ShareRequest, ShareResponder};
use crate::share::persister::{InitialPosition, SharePersister};
use crate::share::state_lock::{Attempt, StateLock};

/// The outcome of a change for each of its partitions or topics.
pub(super) type Outcomes<K> = BTreeMap<K, Result<(), GroupError>>;

/// What an initialization does with the start offset that a partition already has.
#[derive(Clone, Copy)]
enum Progress {
    Kept,
    Replaced,
}

impl GroupCoordinator {
    /// Sends a request about a share group to the shard of a partition.
    pub(super) async fn share_request<T: Send + 'static>(
        &self,
        partition: i32,
        request: impl FnOnce(ShareResponder<T>) -> ShareRequest,
    ) -> Result<T, GroupError> {
        let request = |responder| GroupRequest::Share(request(responder));
        flatten(self.0.runtime.request(partition, request).await)
    }

    /// Starts a change, after those of the same group that are under way.
    pub(super) async fn start_change<T: Send + 'static>(
        &self,
        group_id: &str,
        request: impl Fn(ShareResponder<Attempt<T>>) -> ShareRequest,
    ) -> Result<T, GroupError> {
        loop {
            let partition = self.partition_for(group_id);
            match self.share_request(partition, &request).await? {
                Attempt::Started(change) => return Ok(change),
                Attempt::Blocked(lock) => lock.wait().await,
            }
        }
    }

    /// Initializes partitions that members subscribe to. A topic succeeds or fails as a whole: otherwise the next
    /// attempt would mistake its other partitions for added ones, and start them at 0.
    ///
    /// A partition that has a start offset keeps it, because a power cut may have taken only the group's record.
    pub(super) fn initialize_subscribed_topics(
        &self,
        initialization: Initialization,
        persister: &impl SharePersister,
    ) -> JoinHandle<()> {
        let coordinator = self.clone();
        let persister = persister.clone();
        self.0.tasks.spawn(async move {
            let outcomes = coordinator.initialize_partitions(&initialization, Progress::Kept, &persister).await;

            let group_id = Arc::clone(&initialization.lock.group_id);
            let mut failed = BTreeSet::new();
            for ((topic_id, partition), outcome) in &outcomes {
                if let Err(GroupError { code, message }) = outcome
                    && failed.insert(*topic_id)
                {
                    tracing::warn!(
                        %group_id, %topic_id, %partition, error = %code, reason = message.as_deref(),
                        "cannot initialize a share partition; its topic is assigned once another attempt succeeds"
                    );
                }
            }

            let initialized = outcomes.keys().copied().filter(|(topic_id, _)| !failed.contains(topic_id)).collect();
            if let Err(error) = coordinator.record_initialized(initialization.lock, initialized, &outcomes, &persister).await {
                tracing::info!(%group_id, error = %error.code, "the initialization of share partitions will be repeated");
            }
        })
    }

    /// Sets the start offsets of partitions.
    ///
    /// # Errors
    /// If the outcome cannot be recorded.
    pub(super) async fn set_start_offsets(
        &self,
        initialization: Initialization,
        persister: &impl SharePersister,
    ) -> Result<Outcomes<Partition>, GroupError> {
        let coordinator = self.clone();
        let persister = persister.clone();
        self.run_to_end(async move {
            let outcomes = coordinator
                .initialize_partitions(&initialization, Progress::Replaced, &persister)
                .await;
            coordinator
                .record_initialized(
                    initialization.lock,
                    succeeded(&outcomes),
                    &outcomes,
                    &persister,
                )
                .await?;
            Ok(outcomes)
        })
        .await
    }

    /// Deletes the state of some of a group's topics.
    ///
    /// # Errors
    /// If the outcome cannot be recorded.
    pub(super) async fn delete_topic_state(
        &self,
        deletion: Deletion,
        persister: &impl SharePersister,
    ) -> Result<Outcomes<TopicId>, GroupError> {
        let coordinator = self.clone();
        let persister = persister.clone();
        self.run_to_end(async move {
            let outcomes = coordinator.delete_partitions(&deletion, &persister).await;
            let partition = coordinator.partition_for(&deletion.lock.group_id);
            let deleted = succeeded(&outcomes);
            coordinator
                .share_request(partition, |reply| {
                    ShareRequest::Deleted(deletion.lock, deleted, reply)
                })
                .await?;
            Ok(outcomes)
        })
        .await
    }

    /// Deletes all state of a group if it is an empty share group, and returns its lock in that case.
    ///
    /// # Errors
    /// If any state may be left. The group must then stay, so that a repeated request finds that state.
    pub(super) async fn delete_share_group_state(
        &self,
        group_id: &str,
        persister: &impl SharePersister,
    ) -> Result<Option<StateLock>, GroupError> {
        let start = |responder| ShareRequest::DeleteState(group_id.to_owned(), responder);
        let Some(deletion) = self.start_change(group_id, start).await? else {
            return Ok(None);
        };

        let coordinator = self.clone();
        let persister = persister.clone();
        self.run_to_end(async move {
            coordinator
                .delete_partitions(&deletion, &persister)
                .await
                .into_values()
                .collect::<Result<(), _>>()?;
            Ok(Some(deletion.lock))
        })
        .await
    }

    async fn run_to_end<T: Send + 'static>(
        &self,
        change: impl Future<Output = Result<T, GroupError>> + Send + 'static,
    ) -> Result<T, GroupError> {
        self.0
            .tasks
            .spawn(change)
            .await
            .unwrap_or_else(|_| Err(CoordinatorError::ShuttingDown.error_code().into()))
    }

    async fn initialize_partitions(
        &self,
        Initialization {
            lock,
            state_epoch,
            offsets,
            follows_interruption,
        }: &Initialization,
        progress: Progress,
        persister: &impl SharePersister,
    ) -> Outcomes<Partition> {
        if *follows_interruption {
            persister.outlast_leases().await;
        }

        let positions = match progress {
            Progress::Kept => kept_positions(&lock.group_id, offsets, persister).await,
            Progress::Replaced => reset_positions(offsets, persister).await,
        };

        let time_max = self.0.config.share_initialize_retry_interval;
        let initialize = |(partition, position): (Partition, Result<_, GroupError>)| async move {
            let call = async {
                persister
                    .initialize_state(&lock.group_id, partition, *state_epoch, position?)
                    .await
            };

            let outcome = timeout(time_max, while_locked(lock, call))
                .await
                .unwrap_or_else(|_| Err(ErrorCode::CoordinatorNotAvailable.into()));
            (partition, outcome)
        };

        let calls: Vec<_> = positions.into_iter().map(initialize).collect();
        join_all(calls).await.into_iter().collect()
    }

    async fn record_initialized(
        &self,
        lock: StateLock,
        partitions: Vec<Partition>,
        outcomes: &Outcomes<Partition>,
        persister: &impl SharePersister,
    ) -> Result<(), GroupError> {
        let reads: Vec<_> = (outcomes.iter())
            .filter(|(_, outcome)| {
                outcome
                    .as_ref()
                    .is_err_and(|error| error.code == ErrorCode::FencedStateEpoch)
            })
            .map(|(partition, _)| {
                while_locked(&lock, persister.state_epoch(&lock.group_id, *partition))
            })
            .collect();

        // An epoch that cannot be read fences the next attempt again.
        let fencing_epoch = join_all(reads).await.into_iter().flatten().max();

        let partition = self.partition_for(&lock.group_id);
        let outcome = Box::new(InitializationOutcome {
            lock,
            partitions,
            fencing_epoch,
        });

        self.share_request(partition, |responder| {
            ShareRequest::Initialized(outcome, responder)
        })
        .await
    }

    async fn delete_partitions(
        &self,
        deletion: &Deletion,
        persister: &impl SharePersister,
    ) -> Outcomes<TopicId> {
        let lock = &deletion.lock;
        let calls: Vec<_> = (deletion.topics.iter().flat_map(KnownTopic::partitions))
            .map(|partition| async move {
                (
                    partition.0,
                    while_locked(lock, persister.delete_state(&lock.group_id, partition)).await,
                )
            })
            .collect();

        let mut outcomes = Outcomes::new();
        for (topic_id, outcome) in join_all(calls).await {
            let of_topic = outcomes.entry(topic_id).or_insert(Ok(()));
            // The state of a topic that was deleted meanwhile goes with it.
            if outcome.is_err() && self.0.cluster.topic_by_id(topic_id).is_some() {
                *of_topic = outcome;
            }
        }

        outcomes
    }
}

/// The position for each partition of an initialization, or why it has none.
type Positions = Vec<(Partition, Result<InitialPosition, GroupError>)>;

/// Fixes `latest` for all partitions at once. A busy worker may take long to ask some of their leaders, and would then
/// skip the jobs that have arrived meanwhile.
async fn kept_positions(
    group_id: &str,
    offsets: &[StartOffset],
    persister: &impl SharePersister,
) -> Positions {
    let asked: Vec<_> = offsets
        .iter()
        .filter(|start| start.offset == UNINITIALIZED_START_OFFSET)
        .map(|start| start.partition)
        .collect();
    let latest = persister.latest_offsets(group_id, &asked).await;

    let position = |start: &StartOffset| match latest.get(&start.partition) {
        Some(&(offset, leader_epoch)) => InitialPosition::KeptOrLatest {
            offset,
            leader_epoch,
        },
        None => InitialPosition::KeptOr(start.offset),
    };
    offsets
        .iter()
        .map(|start| (start.partition, Ok(position(start))))
        .collect()
}

/// Gives each offset the epoch that the partition's leader names. One from this broker's metadata may have ended before
/// the offset was chosen. The next leader would then take the records in between for lost, and undo the reset.
async fn reset_positions(offsets: &[StartOffset], persister: &impl SharePersister) -> Positions {
    // No epoch ends before the offset 0.
    let asked: Vec<_> = offsets
        .iter()
        .filter(|start| start.offset > 0)
        .map(|start| start.partition)
        .collect();
    let mut epochs = persister.leader_epochs(&asked).await;

    let position = |start: &StartOffset| {
        let leader_epoch = epochs.remove(&start.partition).transpose();
        let position = leader_epoch.map(|leader_epoch| InitialPosition::Reset {
            offset: start.offset,
            leader_epoch,
        });
        (start.partition, position)
    };
    offsets.iter().map(position).collect()
}

/// Gives up a call of the persister when the shard that has asked for it ends.
async fn while_locked<T>(
    lock: &StateLock,
    call: impl Future<Output = Result<T, GroupError>>,
) -> Result<T, GroupError> {
    tokio::select! {
        biased;
        () = lock.lost() => Err(ErrorCode::NotCoordinator.into()),
        outcome = call => outcome,
    }
}

fn succeeded<K: Copy>(outcomes: &Outcomes<K>) -> Vec<K> {
    outcomes
        .iter()
        .filter(|(_, outcome)| outcome.is_ok())
        .map(|(key, _)| *key)
        .collect()
}
