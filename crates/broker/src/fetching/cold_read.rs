//! Reads records that are not in memory without blocking a worker, for consumers, followers and share groups alike.

use std::sync::Arc;
use std::time::Duration;

use dohle_log::{ReadError, RemoteError};
use dohle_model::{LeaderEpoch, Offset};
use dohle_protocol::ErrorCode;
use dohle_replication::{AwaitedEnd, Fetcher, HostedDirectory, Partition};
use tokio::time::{Instant, timeout_at};

use crate::fetching::watch::PartitionWatch;

/// How long a disk that finishes no read may delay the request's partitions on other disks.
const OTHER_DISK_WAIT_MAX: Duration = Duration::from_millis(250);
/// The delay before a search is repeated, because a download that had no room in the cache wakes no request.
const DOWNLOAD_RETRY: Duration = Duration::from_millis(500);

/// A request's read in one log directory.
pub(crate) struct ColdRead {
    directory: Arc<HostedDirectory>,
    fetcher: Fetcher,
    delays_other_disks: bool,
}

impl ColdRead {
    /// Prepares a read in `directory`. `visited` are the partitions that the request looks at. `has_idle` says whether
    /// its session has more, which may be on any disk.
    pub(crate) fn new<'a>(
        directory: &Arc<HostedDirectory>,
        fetcher: Fetcher,
        mut visited: impl Iterator<Item = &'a Arc<Partition>>,
        has_idle: bool,
    ) -> Self {
        let delays_other_disks = visited.any(|it| {
            !Arc::ptr_eq(it.directory(), directory) || (has_idle && it.has_other_directories())
        });

        Self {
            directory: Arc::clone(directory),
            fetcher,
            delays_other_disks,
        }
    }

    /// Runs `read` on a thread of the directory, which may never return what `read` owns.
    ///
    /// Returns `None` if the directory is offline, or keeps other disks waiting. The request's `deadline` then comes
    /// earlier, so that the next request asks that disk again soon.
    pub(crate) async fn run<T: Send + 'static>(
        self,
        deadline: &mut Instant,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let patience = self.delays_other_disks.then_some(OTHER_DISK_WAIT_MAX);
        let result = self.directory.read_for(self.fetcher, patience, read).await;
        if result.is_none() {
            *deadline = (*deadline).min(Instant::now() + OTHER_DISK_WAIT_MAX);
        }

        result
    }
}

/// Finds the offset, timestamp and leader epoch of the first record below `end` from `timestamp` on. It waits for
/// downloads until `deadline`, without holding a thread. `None` stands for the largest timestamp.
pub(crate) async fn offset_for_timestamp(
    partition: &Arc<Partition>,
    timestamp: Option<i64>,
    end: Offset,
    deadline: Instant,
) -> Result<Option<(Offset, i64, LeaderEpoch)>, ErrorCode> {
    let watch = PartitionWatch::new(vec![Arc::clone(partition)], AwaitedEnd::HighWatermark);

    loop {
        let log = Arc::clone(partition);
        let search = move || {
            let _reading = log.directory().reading();
            let reader = log.reader();
            match timestamp {
                Some(timestamp) => reader.offset_for_timestamp(timestamp, end),
                None => reader.max_timestamp(end),
            }
        };

        let found = partition
            .directory()
            .read_for(Fetcher::Consumer, None, search)
            .await;
        match found.ok_or(ErrorCode::KafkaStorageError)? {
            Err(ReadError::Remote(RemoteError::Downloading)) if Instant::now() < deadline => {
                let retry_at = deadline.min(Instant::now() + DOWNLOAD_RETRY);
                let _ = timeout_at(retry_at, watch.woken()).await;
                partition
                    .check_leadership(None)
                    .map_err(|error| error.error_code())?;
            }
            Err(ReadError::Remote(RemoteError::Downloading)) => {
                return Err(ErrorCode::RequestTimedOut);
            }
            found => return found.map_err(|error| partition.read_error(error).error_code()),
        }
    }
}
