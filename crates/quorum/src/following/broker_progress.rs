//! How far the brokers have followed the metadata. DescribeQuorum lists them as observers, because they have no vote.

use std::collections::BTreeMap;
use std::time::Duration;

use dohle_metadata::Image;
use dohle_model::{BrokerId, DirectoryId};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::consensus::quorum_state::{Progress, QuorumState, ReplicaState};
use crate::consensus::replica::{Endpoints, ReplicaKey};

/// The time without a request after which an observer counts as gone, as in Kafka.
const SILENCE_MAX: Duration = Duration::from_secs(300);

#[derive(Clone, Copy, Debug)]
struct Observer {
    /// The offset after the last entry that the observer has.
    end: i64,
    fetched: Instant,
    /// When the observer last had everything that was committed.
    caught_up: Option<Instant>,
}

/// The observers that have asked this controller for metadata, by node id.
#[derive(Debug, Default)]
pub(crate) struct BrokerProgress(Mutex<BTreeMap<i32, Observer>>);

impl BrokerProgress {
    /// Records that a node asks for everything from `end` on. `committed_end` is one past the last committed entry.
    pub(crate) fn on_request(&self, node: i32, end: i64, committed_end: i64) {
        let now = Instant::now();
        let mut observers = self.0.lock();
        observers.retain(|_, observer| now - observer.fetched < SILENCE_MAX);

        let before = observers.get(&node).and_then(|observer| observer.caught_up);
        let caught_up = if end >= committed_end {
            Some(now)
        } else {
            before
        };
        observers.insert(
            node,
            Observer {
                end,
                fetched: now,
                caught_up,
            },
        );
    }

    /// The observers that are registered as brokers. A node that has become a controller since its last request is a
    /// member of `quorum`, which describes it already.
    pub(crate) fn describe(&self, image: &Image, quorum: &QuorumState) -> Vec<ReplicaState> {
        let is_member = |node: i32| {
            quorum
                .voters
                .iter()
                .chain(&quorum.observers)
                .any(|it| it.replica.id == node)
        };

        let mut observers = self.0.lock();
        observers
            .retain(|node, observer| observer.fetched.elapsed() < SILENCE_MAX && !is_member(*node));

        let describe = |(node, observer): (&i32, &Observer)| {
            let broker = image.broker(BrokerId(*node))?;
            // The first log directory also holds the metadata, unless the broker is configured otherwise.
            let directory = broker
                .log_directories
                .first()
                .copied()
                .unwrap_or(DirectoryId::UNASSIGNED);

            Some(ReplicaState {
                replica: ReplicaKey {
                    id: *node,
                    directory,
                },
                endpoints: Endpoints::default(),
                log_end_offset: Some(observer.end),
                progress: Progress {
                    since_fetch: Some(observer.fetched.elapsed()),
                    since_caught_up: observer.caught_up.map(|at| at.elapsed()),
                },
            })
        };

        observers.iter().filter_map(describe).collect()
    }
}
