//! The random choices of a run, which follow from its seed.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::RangeInclusive;

/// A sequence of choices.
pub(crate) struct Dice {
    seed: u64,
    rolls: u64,
}

impl Dice {
    pub(crate) fn new(seed: u64) -> Self {
        Self { seed, rolls: 0 }
    }

    /// One of these numbers.
    pub(crate) fn roll(&mut self, range: RangeInclusive<u64>) -> u64 {
        range.start() + self.next() % (range.end() - range.start() + 1)
    }

    /// These things in a random order.
    pub(crate) fn shuffled<T: Clone>(&mut self, things: &[T]) -> Vec<T> {
        let mut things = things.to_vec();
        things.sort_by_cached_key(|_| self.next());
        things
    }

    /// One of these things, of which there must be some.
    pub(crate) fn pick<T: Copy>(&mut self, things: &[T]) -> T {
        self.shuffled(things)[0]
    }

    fn next(&mut self) -> u64 {
        self.rolls += 1;
        let mut hasher = DefaultHasher::new();
        (self.seed, self.rolls).hash(&mut hasher);
        hasher.finish()
    }
}
