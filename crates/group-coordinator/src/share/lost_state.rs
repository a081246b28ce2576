//! Gives share partitions their state again if a power cut has taken it from the share coordinator, but has left the
//! group's record that they are initialized. Their leaders would otherwise refuse the group's fetches for good. The
//! share coordinator syncs a first start offset, so the group has usually received no job from such a partition.
//!
//! A coordinator cannot know whether that has happened, so it checks each loaded group once, when a member is active.

use std::sync::Arc;

use super::group::ShareGroup;
use super::initialization::UNINITIALIZED_START_OFFSET;
use super::manager::ShareGroupManager;
use super::persister::{InitialPosition, SharePersister};
use super::state_lock::{Attempt, StateLock};
use crate::cluster_view::ClusterView;
use crate::error::GroupError;
use crate::modern::partitions::Partition;

/// The partitions that should have state.
#[derive(Debug)]
pub(crate) struct StateCheck {
    pub(crate) lock: StateLock,
    state_epoch: i32,
    pub(crate) partitions: Vec<Partition>,
}

impl StateCheck {
    /// Initializes a partition if it has no state.
    pub(crate) async fn restore(
        &self,
        partition: Partition,
        persister: &impl SharePersister,
    ) -> Result<(), GroupError> {
        let group_id = &self.lock.group_id;

        // Kafka may have initialized it with the epoch 0.
        if persister.state_epoch(group_id, partition).await? > 0
            || persister.progress(group_id, partition).await?.0 != UNINITIALIZED_START_OFFSET
        {
            return Ok(());
        }

        tracing::warn!(
            %group_id, topic_id = %partition.0, partition = %partition.1,
            "a share partition has lost its state; it starts again by share.auto.offset.reset"
        );

        persister
            .initialize_state(
                group_id,
                partition,
                self.state_epoch,
                InitialPosition::KeptOr(UNINITIALIZED_START_OFFSET),
            )
            .await
    }
}

impl ShareGroupManager {
    /// Starts the check of a group, unless it has passed, or the group's state is being changed.
    pub(super) fn start_check(
        &mut self,
        group: &ShareGroup,
        cluster: &dyn ClusterView,
    ) -> Option<StateCheck> {
        let group_id = self.unchecked.get(&group.id)?;
        let state = &group.state_partitions;
        let topics = state
            .initialized
            .keys()
            .filter_map(|id| cluster.topic_by_id(*id));
        let partitions = topics.flat_map(|topic| topic.partitions().collect::<Vec<_>>());
        let start = |lock| StateCheck {
            lock,
            state_epoch: group.epoch.number,
            partitions: partitions
                .filter(|partition| state.is_initialized(*partition))
                .collect(),
        };

        match self.locks.attempt(Arc::clone(group_id), start) {
            Attempt::Started(check) => Some(check),
            Attempt::Blocked(_) => None,
        }
    }

    /// Notes that all partitions of a group have state.
    ///
    /// # Errors
    /// `NOT_COORDINATOR` if the shard was loaded again since the start.
    pub(super) fn finish_check(&mut self, lock: StateLock) -> Result<(), GroupError> {
        self.unchecked.remove(&self.locks.release(lock)?);
        Ok(())
    }
}
