//! Counts the changes of a follower's log that are under way, so that no fetcher asks for its records meanwhile.

use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

/// The changes that lanes have begun on the log of one partition.
#[derive(Debug, Default)]
pub(crate) struct LogChanges {
    /// The number of changes under way. The lanes to a former and to the current leader may each have one.
    under_way: AtomicU8,
    is_awaited: AtomicBool,
}

impl LogChanges {
    /// Whether a change is under way. Its end then has to wake the waiters that watch the partition.
    pub(crate) fn are_awaited(&self) -> bool {
        let is_under_way = || self.under_way.load(Ordering::SeqCst) > 0;
        is_under_way() && {
            self.is_awaited.store(true, Ordering::SeqCst);
            is_under_way()
        }
    }

    pub(crate) fn begin(&self) {
        self.under_way.fetch_add(1, Ordering::SeqCst);
    }

    /// Ends a change, and calls `wake` if anything waits for that.
    pub(crate) fn end(&self, wake: impl FnOnce()) {
        self.under_way.fetch_sub(1, Ordering::SeqCst);
        if self.is_awaited.load(Ordering::SeqCst) {
            self.is_awaited.store(false, Ordering::SeqCst);
            wake();
        }
    }
}
