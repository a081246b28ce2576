//! What the share groups of a node with limited memory may hold, and how much of it they use.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use dohle_config::MemoryBudget;
use dohle_protocol::ErrorCode;
use parking_lot::Mutex;
use tokio::time::Instant;

/// The error for a share partition that there is no room to load. Clients ask again, and do not tell their application.
pub(crate) const NO_ROOM: ErrorCode = ErrorCode::ReplicaNotAvailable;
/// A loaded share partition takes as much memory as so many partitions in fetches.
const FETCHED_PER_LOADED: usize = 16;
/// A window with up to so many ranges always takes new records, so that no group can stop the others.
const FREE_RANGES: usize = 16;
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct ShareBudget {
    /// The limit on the partitions in all sessions, and again on the ranges in all windows.
    pub(super) entries_max: usize,
    loaded: AtomicUsize,
    ranges: AtomicUsize,
    last_warning: Mutex<Option<Instant>>,
}

impl ShareBudget {
    pub(super) fn new(budget: MemoryBudget) -> Self {
        Self::of_entries(budget.fetched_partitions)
    }

    fn of_entries(entries_max: usize) -> Self {
        Self { entries_max, loaded: AtomicUsize::new(0), ranges: AtomicUsize::new(0), last_warning: Mutex::default() }
    }

    /// Counts a further share partition, or returns [`NO_ROOM`].
    pub(super) fn load(&self) -> Result<(), ErrorCode> {
        let loaded_max = self.entries_max / FETCHED_PER_LOADED;
        if self.loaded.fetch_update(Relaxed, Relaxed, |count| (count < loaded_max).then_some(count + 1)).is_err() {
            self.warn("further share partitions are not loaded, and deliver no records", "use fewer share groups");
            return Err(NO_ROOM);
        }
        Ok(())
    }

    /// Frees the room of a share partition for which so many ranges are counted.
    pub(super) fn unload(&self, ranges: usize) {
        self.loaded.fetch_sub(1, Relaxed);
        self.recount_ranges(ranges, 0);
    }

    /// Notes that the number of ranges in one window has changed.
    pub(super) fn recount_ranges(&self, before: usize, now: usize) {
        // Small windows leave the counter alone, which all workers share.
        let (before, now) = (before.saturating_sub(FREE_RANGES), now.saturating_sub(FREE_RANGES));
        if now > before {
            self.ranges.fetch_add(now - before, Relaxed);
        } else if now < before {
            self.ranges.fetch_sub(before - now, Relaxed);
        }
    }

    /// Whether a window with so many ranges may take new records.
    pub(super) fn lets_grow(&self, ranges: usize) -> bool {
        let has_room = ranges <= FREE_RANGES || self.ranges.load(Relaxed) <= self.entries_max;
        if !has_room {
            self.warn("share partitions deliver new records only as earlier ones are finished", "acknowledge in order");
        }
        has_room
    }

    /// Logs a shortage, unless one was logged recently.
    pub(super) fn warn(&self, effect: &str, remedy: &str) {
        let mut last = self.last_warning.lock();
        if last.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            *last = Some(Instant::now());
            tracing::warn!(
                "the memory for share groups is exhausted: {effect}; {remedy}, or raise the limit (memory.limit.bytes)"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn share_partition_is_loaded_only_while_there_is_room() {
        let budget = ShareBudget::of_entries(2 * FETCHED_PER_LOADED);
        assert_eq!([(); 3].map(|()| budget.load()), [Ok(()), Ok(()), Err(NO_ROOM)]);
        budget.unload(0);
        assert_eq!([(); 2].map(|()| budget.load()), [Ok(()), Err(NO_ROOM)]);
    }

    #[test]
    fn only_small_windows_grow_while_there_are_too_many_ranges() {
        let budget = ShareBudget::of_entries(100);
        budget.load().unwrap();
        budget.recount_ranges(0, FREE_RANGES + 100);
        assert!(budget.lets_grow(FREE_RANGES + 1));
        budget.recount_ranges(FREE_RANGES + 100, FREE_RANGES + 101);
        assert!(!budget.lets_grow(FREE_RANGES + 1) && budget.lets_grow(FREE_RANGES));
        budget.unload(FREE_RANGES + 101);
        assert!(budget.lets_grow(FREE_RANGES + 1));
    }
}
