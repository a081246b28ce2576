//! Tracks which brokers have sent heartbeats recently. This is soft state of the leader and never persisted. A new
//! leader starts with a fresh session for every live broker.

use std::collections::BTreeMap;
use std::time::Duration;

use dohle_metadata::Image;
use dohle_model::{BrokerEpoch, BrokerId};

/// What this leader knows about a broker.
#[derive(Clone, Copy, Debug)]
struct Session {
    epoch: BrokerEpoch,
    /// The time of the broker's last heartbeat, plus the pauses of this node since.
    contact: Duration,
    /// The time of the broker's last heartbeat.
    heard: Duration,
    /// The metadata offset that the broker last reported; -1 if it has not reported any.
    metadata_offset: i64,
    /// The offset that all other brokers must reach before this one may shut down.
    shutdown_offset: Option<i64>,
}

/// The sessions of all brokers. Times are measured from a fixed point on a monotonic clock.
#[derive(Clone, Debug)]
pub(crate) struct Sessions {
    timeout: Duration,
    brokers: BTreeMap<BrokerId, Session>,
}

impl Sessions {
    /// Creates the sessions of a new leader. Every unfenced broker gets a fresh one.
    pub(crate) fn begin(image: &Image, timeout: Duration, now: Duration) -> Self {
        let mut sessions = Self {
            timeout,
            brokers: BTreeMap::new(),
        };
        for broker in image.brokers().filter(|broker| !broker.fenced) {
            sessions.touch(broker.id, broker.epoch, -1, now);
        }

        sessions
    }

    /// Whether this registration of the broker has a session that has not expired.
    pub(crate) fn is_valid(&self, broker: BrokerId, epoch: BrokerEpoch, now: Duration) -> bool {
        self.brokers
            .get(&broker)
            .is_some_and(|session| session.epoch == epoch && now < session.contact + self.timeout)
    }

    /// Records a heartbeat.
    pub(crate) fn touch(
        &mut self,
        broker: BrokerId,
        epoch: BrokerEpoch,
        metadata_offset: i64,
        now: Duration,
    ) {
        let new = Session {
            epoch,
            contact: now,
            heard: now,
            metadata_offset,
            shutdown_offset: None,
        };

        let session = self.brokers.entry(broker).or_insert(new);
        if session.epoch == epoch {
            session.contact = now;
            session.heard = now;
            session.metadata_offset = metadata_offset;
        } else {
            *session = new;
        }
    }

    /// Whether a heartbeat of the broker has arrived at this leader at `since` or later.
    pub(crate) fn has_heard(&self, broker: BrokerId, since: Duration) -> bool {
        self.brokers
            .get(&broker)
            .is_some_and(|session| session.metadata_offset >= 0 && session.heard >= since)
    }

    /// Ends a broker's session, because it is known to be gone or was told to shut down.
    pub(crate) fn end(&mut self, broker: BrokerId) {
        self.brokers.remove(&broker);
    }

    /// The broker with the oldest heartbeat, if its session has expired.
    pub(crate) fn expired(&self, now: Duration) -> Option<(BrokerId, BrokerEpoch)> {
        let (id, session) = self
            .brokers
            .iter()
            .min_by_key(|(_, session)| session.contact)?;
        (now >= session.contact + self.timeout).then_some((*id, session.epoch))
    }

    /// When the next session expires.
    pub(crate) fn next_expiry(&self) -> Option<Duration> {
        self.brokers
            .values()
            .map(|session| session.contact + self.timeout)
            .min()
    }

    /// Extends all sessions by `pause`, during which this node could not receive any heartbeats.
    pub(crate) fn extend(&mut self, pause: Duration) {
        for session in self.brokers.values_mut() {
            session.contact += pause;
        }
    }

    /// The metadata offset reported by the broker; -1 if it has not reported any to this leader.
    pub(crate) fn metadata_offset(&self, broker: BrokerId) -> i64 {
        self.brokers
            .get(&broker)
            .map_or(-1, |session| session.metadata_offset)
    }

    /// The offset that all other brokers must reach before this one may shut down. Set to
    /// `otherwise` if there is none yet.
    pub(crate) fn shutdown_offset(&mut self, broker: BrokerId, otherwise: i64) -> i64 {
        match self.brokers.get_mut(&broker) {
            Some(session) => *session.shutdown_offset.get_or_insert(otherwise),
            None => otherwise,
        }
    }
}
