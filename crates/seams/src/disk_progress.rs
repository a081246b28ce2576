//! Detects a disk that neither finishes an operation nor reports an error, such as a network volume that is gone.

use std::ops::Deref;
use std::sync::atomic::{AtomicU64, Ordering};

/// Counts the operations that wait for a disk.
#[derive(Debug, Default)]
pub struct DiskProgress {
    begun: AtomicU64,
    finished: AtomicU64,
    /// The number of finished operations at the last check, and of checks since it has changed.
    seen: AtomicU64,
    checks_without_progress: AtomicU64,
}

/// An operation that is under way until this is dropped.
#[derive(Debug)]
pub struct Operation<P: Deref<Target = DiskProgress>>(P);

impl<P: Deref<Target = DiskProgress>> Operation<P> {
    /// Begins an operation.
    pub fn begin(progress: P) -> Self {
        progress.begun.fetch_add(1, Ordering::Relaxed);
        Self(progress)
    }

    /// Reports that the disk has finished one of several steps, such as a sync.
    pub fn advance(&self) {
        drop(Operation::begin(&*self.0));
    }
}

impl<P: Deref<Target = DiskProgress>> Drop for Operation<P> {
    fn drop(&mut self) {
        self.0.finished.fetch_add(1, Ordering::Release);
    }
}

impl DiskProgress {
    /// The number of operations and steps that have finished.
    #[must_use]
    pub fn finished(&self) -> u64 {
        self.finished.load(Ordering::Acquire)
    }

    /// To be called at regular intervals, by one task. Returns the number of intervals for which operations have been
    /// under way and none has finished. Intervals are counted instead of time, because the process may have been
    /// stopped in between.
    #[must_use]
    pub fn intervals_without_progress(&self) -> u64 {
        let finished = self.finished();
        let is_waiting = self.begun.load(Ordering::Relaxed) > finished;
        if self.seen.swap(finished, Ordering::Relaxed) != finished || !is_waiting {
            self.checks_without_progress.store(0, Ordering::Relaxed);
            return 0;
        }

        self.checks_without_progress.fetch_add(1, Ordering::Relaxed) + 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_operations_under_way_without_any_progress_count() {
        let progress = DiskProgress::default();
        assert_eq!(
            [(); 3].map(|()| progress.intervals_without_progress()),
            [0, 0, 0],
            "an idle disk"
        );

        let stuck = Operation::begin(&progress);
        drop(Operation::begin(&progress));
        assert_eq!(
            [(); 3].map(|()| progress.intervals_without_progress()),
            [0, 1, 2]
        );
        drop(Operation::begin(&progress));

        assert_eq!(
            [(); 2].map(|()| progress.intervals_without_progress()),
            [0, 1],
            "others still finish"
        );

        stuck.advance();
        assert_eq!(
            [(); 2].map(|()| progress.intervals_without_progress()),
            [0, 1],
            "one of its steps has finished"
        );
        drop(stuck);

        assert_eq!(
            [(); 2].map(|()| progress.intervals_without_progress()),
            [0, 0]
        );
    }
}
