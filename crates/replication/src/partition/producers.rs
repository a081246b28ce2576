//! What a partition knows about its idempotent producers, and when it forgets them.

use std::sync::Arc;

use dohle_log::{IdleProducers, ProducerBudget, ProducerState};
use dohle_model::{ProducerEpoch, ProducerId};
use dohle_protocol::record_batch::BatchHeader;
use dohle_protocol::transactions::TransactionCheck;

use crate::partition::locked_log::LockedLog;
use crate::partition::role::Standing;
use crate::partition::{Partition, PartitionError};

/// Another thread uses the log.
#[derive(Clone, Copy, Debug)]
pub struct LogInUse;

impl Partition {
    /// The idempotent producers known to the log, by id.
    ///
    /// # Errors
    /// If the partition is no longer hosted, or its disk has failed.
    pub fn producers(&self) -> Result<Vec<ProducerState>, PartitionError> {
        if let Some(reason) = self.directory().failure() {
            return Err(PartitionError::Offline(Arc::clone(reason)));
        }

        self.with_open_log(|log| log.producers())
            .ok_or_else(|| self.why_not_leading())
    }

    /// Like [`Self::begin_verification`], but fails instead of waiting while the log is in use.
    pub fn try_begin_verification(
        &self,
        header: &BatchHeader,
        has_own_epoch: bool,
    ) -> Result<Option<TransactionCheck>, LogInUse> {
        let mut log = LockedLog::new(self, self.log.try_lock().ok_or(LogInUse)?);
        Ok(log.begin_verification(header, has_own_epoch, self.environment.clock.now_ms()))
    }

    /// See [`PartitionLog::begin_verification`](dohle_log::PartitionLog::begin_verification). Blocks.
    pub fn begin_verification(
        &self,
        header: &BatchHeader,
        has_own_epoch: bool,
    ) -> Option<TransactionCheck> {
        self.lock_log()
            .begin_verification(header, has_own_epoch, self.environment.clock.now_ms())
    }

    /// Like [`Self::producer_epoch`], but fails instead of waiting while the log is in use.
    pub fn try_producer_epoch(
        &self,
        producer_id: ProducerId,
    ) -> Result<Option<ProducerEpoch>, LogInUse> {
        let log = LockedLog::new(self, self.log.try_lock().ok_or(LogInUse)?);
        Ok(log.producer_epoch(producer_id))
    }

    /// See [`PartitionLog::producer_epoch`](dohle_log::PartitionLog::producer_epoch). Blocks.
    pub fn producer_epoch(&self, producer_id: ProducerId) -> Option<ProducerEpoch> {
        self.lock_log().producer_epoch(producer_id)
    }

    /// Applies `producer.id.expiration.ms`. It is read while the log is locked, so that the newest value wins. Blocks.
    pub(crate) fn set_producer_id_expiration(&self, milliseconds: impl FnOnce() -> i64) {
        self.with_open_log(|log| log.set_producer_id_expiration(milliseconds()));
    }

    /// Forgets the producers that have been idle for too long. Blocks.
    pub(crate) fn expire_producers(&self) {
        if let Some(now_ms) = self.expiry_time_ms() {
            self.with_open_log(|log| log.expire_producers(now_ms));
        }
    }
}

/// Counts a round in the idle time of the producers of `partitions`, and removes the longest idle ones if memory is
/// short. Blocks.
pub(crate) fn expire_early(
    mut partitions: Vec<Arc<Partition>>,
    budget: &ProducerBudget,
    now_ms: i64,
) {
    partitions.retain(|partition| !keeps_producers_waiting(partition));

    let mut idle = IdleProducers::default();
    for partition in &partitions {
        partition.with_open_log(|log| log.age_producers(&mut idle, now_ms));
    }

    let Some(rounds) = budget.rounds_to_expire(&idle) else {
        return;
    };

    for partition in &partitions {
        partition.with_open_log(|log| log.expire_producers_early(rounds));
    }
}

/// Whether producers may be retrying batches that the log does not get to see, for lack of a leader, of in-sync
/// replicas or of space.
fn keeps_producers_waiting(partition: &Partition) -> bool {
    let lacks_replicas = match partition.role.leader() {
        Some(state) => state.isr().len() < state.effective_min_insync_replicas(),
        None => partition.standing() != Standing::Follower,
    };
    lacks_replicas || partition.refusal_for_space().is_some()
}
