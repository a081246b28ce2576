//! The brokers and replicas that moves wait for. A broker that is down may only be restarting, so a run gives it some
//! time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dohle_client::PartitionName;
use tokio::time::Instant;

use super::say;

/// How long a broker that is up may take to create a replica, however short the run's timeout is.
const CREATION_MAX: Duration = Duration::from_secs(30);

/// A partition and a broker.
type Replica = (PartitionName, i32);

/// The new replicas that their brokers do not list, and since when. A replica on a failed disk never appears, but one
/// on a slow disk is only left out for a while.
pub(super) struct MissingReplicas {
    timeout: Duration,
    since: BTreeMap<Replica, Instant>,
}

impl MissingReplicas {
    pub(super) fn new(timeout: Duration) -> Self {
        Self {
            timeout: timeout.max(CREATION_MAX),
            since: BTreeMap::new(),
        }
    }

    /// Notes which replicas are missing now, and returns one that has been for too long.
    pub(super) fn observe(
        &mut self,
        missing: impl Iterator<Item = Replica>,
        now: Instant,
    ) -> Option<&Replica> {
        let earlier = std::mem::take(&mut self.since);
        self.since
            .extend(missing.map(|it| (it.clone(), earlier.get(&it).copied().unwrap_or(now))));
        self.since
            .iter()
            .find(|(_, since)| now.duration_since(**since) > self.timeout)
            .map(|(replica, _)| replica)
    }
}

/// Whether the brokers that a move needs are up. The move has the highest value that any of its brokers has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Readiness {
    Ready,
    /// A broker is down, and may still return.
    Waiting,
    /// A broker has been down for longer than the timeout.
    TimedOut,
}

/// Which brokers are up, and for how long moves have been waiting for the others.
pub(super) struct AbsentBrokers {
    timeout: Duration,
    alive: BTreeSet<i32>,
    /// Since when moves have been waiting for each broker.
    since: BTreeMap<i32, Instant>,
    /// The brokers because of which moves were given up.
    pub(super) lost: BTreeSet<i32>,
}

impl AbsentBrokers {
    pub(super) fn new(timeout: Duration) -> Self {
        Self {
            timeout,
            alive: BTreeSet::new(),
            since: BTreeMap::new(),
            lost: BTreeSet::new(),
        }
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

    /// The readiness of a move that needs one of its `sources`, and all of its `targets`.
    pub(super) fn readiness(
        &mut self,
        sources: &[i32],
        targets: impl IntoIterator<Item = i32>,
    ) -> Readiness {
        let has_living_source = sources.iter().any(|id| self.alive.contains(id));
        let source = if has_living_source {
            None
        } else {
            sources.first().copied()
        };

        targets
            .into_iter()
            .chain(source)
            .map(|id| self.readiness_of(id))
            .max()
            .unwrap_or(Readiness::Ready)
    }

    fn readiness_of(&mut self, id: i32) -> Readiness {
        if self.alive.contains(&id) {
            return Readiness::Ready;
        }

        let since = self.since.entry(id).or_insert_with(|| {
            say(format!(
                "Broker {id} is down. The moves that need it wait for up to {} s.",
                self.timeout.as_secs()
            ));
            Instant::now()
        });

        if since.elapsed() < self.timeout {
            return Readiness::Waiting;
        }

        if self.lost.insert(id) {
            say(format!(
                "Broker {id} has not returned, so the run gives up the moves that need it."
            ));
        }

        Readiness::TimedOut
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replica_is_given_up_only_if_it_stays_missing() {
        let mut missing = MissingReplicas::new(Duration::ZERO);
        let start = Instant::now();
        let replica = (("t".to_owned(), 0), 4);
        for (seconds, is_missing, is_given_up) in [
            (0, true, false),
            (20, false, false),
            (40, true, false),
            (71, true, true),
        ] {
            let found = missing.observe(
                is_missing.then(|| replica.clone()).into_iter(),
                start + Duration::from_secs(seconds),
            );
            assert_eq!(found, is_given_up.then_some(&replica));
        }
    }
}
