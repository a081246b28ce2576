//! The way to the share coordinators, which store the progress of share groups.

use std::sync::Arc;

use dohle_model::{PartitionIndex, TopicId};

use crate::error::GroupError;

/// Creates and deletes the state of share partitions. Implemented by the broker; clones must be cheap.
///
/// A call retries transient errors for a limited time. After an error, or if its future is dropped, the change may
/// still take effect.
pub trait SharePersister: Clone + Send + Sync + 'static {
    /// Replaces the state of a share partition, unless it has a greater `state_epoch`. With a `start_offset` of -1, the
    /// partition's leader chooses one by `share.auto.offset.reset`.
    fn initialize_state(
        &self,
        group_id: &Arc<str>,
        partition: (TopicId, PartitionIndex),
        state_epoch: i32,
        start_offset: i64,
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

    /// Reads the start offset, or -1, and lowers it to the first new record if the log has lost records before it. An
    /// initialization hides that loss from the leader. This may need the leader of the partition.
    fn corrected_start_offset(
        &self,
        group_id: &Arc<str>,
        partition: (TopicId, PartitionIndex),
    ) -> impl Future<Output = Result<i64, GroupError>> + Send;

    /// Deletes the state of a share partition. Succeeds if there is none.
    fn delete_state(
        &self,
        group_id: &Arc<str>,
        partition: (TopicId, PartitionIndex),
    ) -> impl Future<Output = Result<(), GroupError>> + Send;
}
