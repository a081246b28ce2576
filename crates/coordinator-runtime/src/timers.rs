//! The timers of a shard.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::Instant;

use crate::TimerChange;
use crate::footprint::tree_bytes;

/// Timers by key, and by the time when they fire.
#[derive(Debug)]
pub(crate) struct Timers<T> {
    by_time: BTreeSet<(Instant, T)>,
    by_key: BTreeMap<T, Instant>,
}

impl<T> Default for Timers<T> {
    fn default() -> Self {
        Self {
            by_time: BTreeSet::new(),
            by_key: BTreeMap::new(),
        }
    }
}

impl<T: Clone + Ord> Timers<T> {
    pub(crate) fn change(&mut self, change: TimerChange<T>) {
        let (key, at) = match change {
            TimerChange::Set(key, at) => (key, Some(at)),
            TimerChange::Cancel(key) => (key, None),
        };
        let previous = match at {
            Some(at) => self.by_key.insert(key.clone(), at),
            None => self.by_key.remove(&key),
        };
        match (previous, at) {
            (Some(previous), Some(at)) => {
                if previous != at {
                    let (_, key) = self
                        .by_time
                        .take(&(previous, key))
                        .expect("both indexes hold every timer");
                    self.by_time.insert((at, key));
                }
            }
            (Some(previous), None) => {
                self.by_time.remove(&(previous, key));
            }
            (None, Some(at)) => {
                self.by_time.insert((at, key));
            }
            (None, None) => {}
        }
    }

    /// When the first timer fires.
    pub(crate) fn next(&self) -> Option<Instant> {
        self.by_time.first().map(|(at, _)| *at)
    }

    /// Removes and returns a timer that has expired.
    pub(crate) fn pop_expired(&mut self, now: Instant) -> Option<T> {
        if self.next()? > now {
            return None;
        }

        let (_, key) = self.by_time.pop_first()?;
        self.by_key.remove(&key);
        Some(key)
    }

    /// An estimate of the memory of the timers, without the ids that they share with the state.
    pub(crate) fn memory_bytes(&self) -> usize {
        2 * tree_bytes::<T, Instant>(self.by_key.len())
    }
}
