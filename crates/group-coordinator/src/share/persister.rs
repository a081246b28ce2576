//! The way to the share coordinators, which store the progress of share groups.

use std::collections::BTreeMap;
use std::sync::Arc;

use dohle_model::{LeaderEpoch, PartitionIndex, TopicId};

use crate::error::GroupError;

/// Where an initialization lets a share partition start. With an offset of -1, the partition's leader chooses one by
/// `share.auto.offset.reset`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InitialPosition {
    /// The share partition keeps its start offset with the leader epoch of that. Only one without any gets this offset.
    KeptOr(i64),
    /// Like [`Self::KeptOr`], for the policy `latest`. The group counts as untouched until it finishes a record.
    KeptOrLatest {
        /// The end of the partition.
        offset: i64,
        /// The epoch in which its leader has named that.
        leader_epoch: LeaderEpoch,
    },
    /// The offset replaces the stored position.
    Reset {
        /// The first offset to deliver.
        offset: i64,
        /// The epoch in which the partition is led, if its leader has named that.
        leader_epoch: Option<LeaderEpoch>,
    },
}

/// Creates and deletes the state of share partitions. Implemented by the broker; clones must be cheap.
///
/// A call retries transient errors for a limited time. After an error, or if its future is dropped, the change may
/// still take effect.
pub trait SharePersister: Clone + Send + Sync + 'static {
    /// Replaces the state of a share partition, unless it has a greater `state_epoch`.
    fn initialize_state(
        &self,
        group_id: &Arc<str>,
        partition: (TopicId, PartitionIndex),
        state_epoch: i32,
        position: InitialPosition,
    ) -> impl Future<Output = Result<(), GroupError>> + Send;

    /// Waits until no leader relies on a state that was replaced or deleted before this call. The other calls do that
    /// themselves, unless they are interrupted.
    fn outlast_leases(&self) -> impl Future<Output = ()> + Send;

    /// Reads the state epoch of a share partition, which is 0 if it has no state.
    fn state_epoch(
        &self,
        group_id: &Arc<str>,
        partition: (TopicId, PartitionIndex),
    ) -> impl Future<Output = Result<i32, GroupError>> + Send;

    /// Reads the start offset of a share partition, and the number of finished records from there on. Each is -1 if
    /// it is unknown.
    fn progress(
        &self,
        group_id: &Arc<str>,
        partition: (TopicId, PartitionIndex),
    ) -> impl Future<Output = Result<(i64, i32), GroupError>> + Send;

    /// Asks the leaders of partitions for their epochs. A partition is missing if no leader names one, and has an error
    /// if this broker's metadata keeps naming the wrong leader.
    fn leader_epochs(
        &self,
        partitions: &[(TopicId, PartitionIndex)],
    ) -> impl Future<Output = BTreeMap<(TopicId, PartitionIndex), Result<LeaderEpoch, GroupError>>> + Send;

    /// If the group starts at `latest`, asks the leaders of partitions for their ends and epochs. A partition is
    /// missing if no leader names them.
    fn latest_offsets(
        &self,
        group_id: &str,
        partitions: &[(TopicId, PartitionIndex)],
    ) -> impl Future<Output = BTreeMap<(TopicId, PartitionIndex), (i64, LeaderEpoch)>> + Send;

    /// Deletes the state of a share partition. Succeeds if there is none.
    fn delete_state(
        &self,
        group_id: &Arc<str>,
        partition: (TopicId, PartitionIndex),
    ) -> impl Future<Output = Result<(), GroupError>> + Send;
}
