//! Reads records that are not in memory without blocking a worker, for consumers, followers and share groups alike.

use std::sync::Arc;
use std::time::Duration;

use dohle_replication::{Fetcher, HostedDirectory, Partition};
use tokio::time::Instant;

/// How long a disk that finishes no read may delay the request's partitions on other disks.
const OTHER_DISK_WAIT_MAX: Duration = Duration::from_millis(250);

/// A request's read in one log directory.
pub(crate) struct ColdRead {
    directory: Arc<HostedDirectory>,
    fetcher: Fetcher,
    delays_other_disks: bool,
}

impl ColdRead {
    /// `visited` are the partitions that the request looks at. `has_idle` says whether its session has more, which may
    /// be on any disk.
    pub(crate) fn new<'a>(
        directory: &Arc<HostedDirectory>,
        fetcher: Fetcher,
        mut visited: impl Iterator<Item = &'a Arc<Partition>>,
        has_idle: bool,
    ) -> Self {
        let delays_other_disks =
            visited.any(|it| !Arc::ptr_eq(it.directory(), directory) || (has_idle && it.has_other_directories()));
        Self { directory: Arc::clone(directory), fetcher, delays_other_disks }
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
