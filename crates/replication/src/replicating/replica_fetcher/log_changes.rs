//! How a lane changes the logs of its partitions without letting the others wait for one disk.
//!
//! It appends by itself while disks are quick, and leaves all else to the pools of the log directories. A partition is
//! not fetched while a change is under way. If an append blocks, another task takes over the lane.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

use dohle_log::FollowError;
use dohle_seams::{Fault, Offload};

use super::{FetcherTask, NextStep};
use crate::partition::Partition;
use crate::partition::following::{FetchedRecords, FollowingError};

/// The changes that lanes have begun on the log of one partition.
#[derive(Debug, Default)]
pub(crate) struct LogChanges {
    /// The number of changes under way. The lanes to a former and to the current leader may each have one.
    under_way: AtomicU8,
    is_awaited: AtomicBool,
}

impl Partition {
    /// Whether a change is under way. Its end then wakes the waiters that watch the partition.
    pub(super) fn awaits_log_change(&self) -> bool {
        let is_under_way = || self.log_changes.under_way.load(Ordering::SeqCst) > 0;
        is_under_way() && {
            self.log_changes.is_awaited.store(true, Ordering::SeqCst);
            is_under_way()
        }
    }

    fn begin_log_change(&self) {
        self.log_changes.under_way.fetch_add(1, Ordering::SeqCst);
    }

    fn end_log_change(&self) {
        self.log_changes.under_way.fetch_sub(1, Ordering::SeqCst);
        if self.log_changes.is_awaited.load(Ordering::SeqCst) {
            self.log_changes.is_awaited.store(false, Ordering::SeqCst);
            self.wake_watchers();
        }
    }
}

impl FetcherTask {
    pub(super) fn append(&self, partition: &Arc<Partition>, fetched: FetchedRecords) -> NextStep {
        partition.begin_log_change();
        self.lane.appending.store(self.task, Ordering::SeqCst);
        let done = partition.try_disk(|| partition.append_as_follower(&fetched));
        let is_replaced = self
            .lane
            .appending
            .compare_exchange(self.task, 0, Ordering::SeqCst, Ordering::SeqCst)
            .is_err();
        partition.end_log_change();

        match done {
            _ if is_replaced => NextStep::Replaced,
            // Setting records aside waits for the disk, so it is not for this thread either.
            None
            | Some(Err(FollowingError::UncomparableEnd | FollowingError::UnexplainedStart)) => {
                let append = move |partition: &Partition| partition.append_or_adopt_start(&fetched);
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
        partition.begin_log_change();

        pool.spawn(Box::new(move || {
            let next = next_after(&partition, change(&partition));
            lane.ended_changes
                .lock()
                .push((Arc::clone(&partition), next));
            partition.end_log_change();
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
