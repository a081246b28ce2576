//! How a lane changes the logs of its partitions without letting the others wait for one disk.
//!
//! It appends by itself while disks are quick, and leaves all else to the pools of the log directories. A partition is
//! not fetched while a change is under way. If an append blocks, another task takes over the lane.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use dohle_log::FollowError;
use dohle_model::LeaderEpoch;
use dohle_seams::{Fault, Offload};

use super::{FetcherTask, NextStep};
use crate::partition::Partition;
use crate::partition::following::{FetchedRecords, Follower, FollowingError};

impl FetcherTask {
    pub(super) fn append(
        &self,
        partition: &Arc<Partition>,
        epoch: LeaderEpoch,
        fetched: FetchedRecords,
    ) -> NextStep {
        partition.log_changes.begin();
        self.lane.appending.store(self.task, Ordering::SeqCst);
        let done = partition.try_disk(|| Follower::new(partition, epoch).append(&fetched));
        let is_replaced = self
            .lane
            .appending
            .compare_exchange(self.task, 0, Ordering::SeqCst, Ordering::SeqCst)
            .is_err();
        partition.log_changes.end(|| partition.wake_watchers());

        match done {
            _ if is_replaced => NextStep::Replaced,
            // Setting records aside waits for the disk, so it is not for this thread either.
            None
            | Some(Err(FollowingError::UncomparableEnd | FollowingError::UnexplainedStart)) => {
                let append = move |partition: &Partition| {
                    Follower::new(partition, epoch).append_or_adopt_start(&fetched)
                };
                self.change_in(&*partition.directory().pools().appends, partition, append)
            }
            Some(done) => next_after(partition, done),
        }
    }

    /// Leaves a change to a pool. The lane finds the next step of the partition in its list of changes that have ended.
    pub(super) fn change_in(
        &self,
        pool: &dyn Offload,
        partition: &Arc<Partition>,
        change: impl FnOnce(&Partition) -> Result<(), FollowingError> + Send + 'static,
    ) -> NextStep {
        let lane = Arc::clone(&self.lane);
        let partition = Arc::clone(partition);
        partition.log_changes.begin();

        pool.spawn(Box::new(move || {
            let next = next_after(&partition, change(&partition));
            lane.ended_changes
                .lock()
                .push((Arc::clone(&partition), next));
            partition.log_changes.end(|| partition.wake_watchers());
        }));

        NextStep::Undecided
    }
}

fn next_after(partition: &Partition, done: Result<(), FollowingError>) -> NextStep {
    match done {
        // A partition that was overtaken may already follow the same leader in a new epoch.
        Ok(()) | Err(FollowingError::Overtaken) => NextStep::Fetch,
        Err(
            error @ (FollowingError::UncomparableEnd
            | FollowingError::UnexplainedStart
            | FollowingError::NoRoomForResync { .. }),
        ) => NextStep::Later(error.to_string()),
        // Already reported for the whole log directory.
        Err(FollowingError::Append(FollowError::Storage(error)))
            if Fault::of(&error) == Fault::Shortage =>
        {
            NextStep::Later(error.to_string())
        }
        Err(FollowingError::Append(error)) => {
            let topic_partition = partition.topic_partition();
            tracing::error!(%topic_partition, %error, "cannot replicate a partition from its leader");

            match error {
                // The log directory is offline now, so this replica stops.
                FollowError::Storage(_) => NextStep::Wait,
                FollowError::Corrupt(offset)
                | FollowError::UnexpectedOffset {
                    expected: offset, ..
                } => NextStep::Damaged(offset, error.to_string()),
            }
        }
    }
}
