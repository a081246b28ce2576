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
/// The number of ranges of each window that are not counted, so that no group can stop the others.
const FREE_RANGES: usize = 16;
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct ShareBudget {
    /// The limit on the partitions in all sessions.
    pub(super) entries_max: usize,
    loaded_max: usize,
    ranges_max: usize,
    /// The number of loaded share partitions.
    loaded: AtomicUsize,
    /// The ranges into which acknowledgements can split the windows. Acknowledgements are never refused, so an
    /// acquisition pays for them.
    ranges: AtomicUsize,
    last_warning: Mutex<Option<Instant>>,
}

impl ShareBudget {
    pub(super) fn new(budget: MemoryBudget) -> Self {
        Self::with_limits(
            budget.fetched_partitions,
            budget.share_partitions,
            budget.share_records,
        )
    }

    fn with_limits(entries_max: usize, loaded_max: usize, ranges_max: usize) -> Self {
        let loaded = AtomicUsize::new(0);
        let ranges = AtomicUsize::new(0);
        Self {
            entries_max,
            loaded_max,
            ranges_max,
            loaded,
            ranges,
            last_warning: Mutex::default(),
        }
    }

    /// Counts a further share partition, or returns [`NO_ROOM`].
    pub(super) fn load(&self) -> Result<(), ErrorCode> {
        let increment = |count: usize| (count < self.loaded_max).then_some(count + 1);
        if self
            .loaded
            .fetch_update(Relaxed, Relaxed, increment)
            .is_err()
        {
            self.warn(
                "further share partitions deliver no records until idle ones make room",
                "use fewer share groups",
            );
            return Err(NO_ROOM);
        }

        Ok(())
    }

    /// Counts a share partition that replaces a closed one, whose room is only freed when its fetches have ended.
    pub(super) fn load_instead(&self) {
        self.loaded.fetch_add(1, Relaxed);
    }

    /// Frees the room of a share partition for which this number of `ranges` are counted.
    pub(super) fn unload(&self, ranges: usize) {
        self.loaded.fetch_sub(1, Relaxed);
        self.recount_ranges(ranges, 0);
    }

    /// Notes that the number of ranges in one window has changed.
    pub(super) fn recount_ranges(&self, before: usize, now: usize) {
        // Small windows leave the counter alone, which all workers share.
        let before = before.saturating_sub(FREE_RANGES);
        let now = now.saturating_sub(FREE_RANGES);
        if now > before {
            self.ranges.fetch_add(now - before, Relaxed);
        } else if now < before {
            self.ranges.fetch_sub(before - now, Relaxed);
        }
    }

    /// How many records may be acquired in a window for which this number of `ranges` are counted. An idle window
    /// always delivers a few, because nothing else would make it smaller.
    pub(super) fn acquirable(&self, ranges: usize, is_idle: impl FnOnce() -> bool) -> usize {
        let shared = self.ranges_max.saturating_sub(self.ranges.load(Relaxed));
        let room = shared + FREE_RANGES.saturating_sub(ranges);
        if room < FREE_RANGES && is_idle() {
            FREE_RANGES
        } else {
            room
        }
    }

    /// Logs that a fetch gets fewer records than it could.
    pub(super) fn warn_of_records(&self) {
        self.warn(
            "share partitions deliver further records only as earlier ones are finished",
            "lower share.partition.max.record.locks or the size of batches",
        );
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
        let budget = ShareBudget::with_limits(32, 2, 128);
        assert_eq!(
            [(); 3].map(|()| budget.load()),
            [Ok(()), Ok(()), Err(NO_ROOM)]
        );

        budget.unload(0);
        assert_eq!([(); 2].map(|()| budget.load()), [Ok(()), Err(NO_ROOM)]);
    }

    #[test]
    fn windows_share_the_ranges_and_each_has_a_few_of_its_own() {
        let budget = ShareBudget::with_limits(25, 1, 100);
        budget.load().unwrap();
        assert_eq!(budget.acquirable(0, || true), FREE_RANGES + 100);

        budget.recount_ranges(0, FREE_RANGES + 100);
        assert_eq!(
            [0, 10, 200].map(|ranges| budget.acquirable(ranges, || false)),
            [FREE_RANGES, FREE_RANGES - 10, 0]
        );
        assert_eq!(budget.acquirable(200, || true), FREE_RANGES);

        budget.unload(FREE_RANGES + 100);
        assert_eq!(budget.acquirable(200, || false), 100);
    }
}
