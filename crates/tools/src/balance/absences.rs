//! The brokers that moves wait for. One that is down may only be restarting, so a run gives it some time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use super::say;

/// What the brokers mean for a move. A later variant outweighs an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Prospect {
    Clear,
    /// A broker that it needs is down.
    Waiting,
    /// That has lasted too long.
    Hopeless,
}

pub(super) struct Absences {
    patience: Duration,
    alive: BTreeSet<i32>,
    /// Since when moves have been waiting for each broker.
    since: BTreeMap<i32, Instant>,
    /// The brokers because of which moves were given up.
    pub(super) lost: BTreeSet<i32>,
}

impl Absences {
    pub(super) fn new(patience: Duration) -> Self {
        Self { patience, alive: BTreeSet::new(), since: BTreeMap::new(), lost: BTreeSet::new() }
    }

    pub(super) fn alive(&self) -> &BTreeSet<i32> {
        &self.alive
    }

    /// The brokers that moves are waiting for.
    pub(super) fn awaited(&self) -> impl Iterator<Item = &i32> {
        self.since.keys().filter(|id| !self.lost.contains(id))
    }

    pub(super) fn observe(&mut self, alive: BTreeSet<i32>) {
        for id in alive.iter().filter(|id| self.since.remove(id).is_some()) {
            say(format!("Broker {id} is up again."));
        }
        self.alive = alive;
    }

    /// Judges a move that needs one of its `sources`, and all of its `targets`.
    pub(super) fn judge(&mut self, sources: &[i32], targets: impl IntoIterator<Item = i32>) -> Prospect {
        let source = sources.first().copied().filter(|_| sources.iter().all(|id| !self.alive.contains(id)));
        targets.into_iter().chain(source).map(|id| self.judge_broker(id)).max().unwrap_or(Prospect::Clear)
    }

    fn judge_broker(&mut self, id: i32) -> Prospect {
        if self.alive.contains(&id) {
            return Prospect::Clear;
        }
        let since = self.since.entry(id).or_insert_with(|| {
            say(format!("Broker {id} is down. The moves that need it wait for up to {} s.", self.patience.as_secs()));
            Instant::now()
        });
        if since.elapsed() < self.patience {
            return Prospect::Waiting;
        }
        if self.lost.insert(id) {
            say(format!("Broker {id} has not returned, so the run gives up the moves that need it."));
        }
        Prospect::Hopeless
    }
}
