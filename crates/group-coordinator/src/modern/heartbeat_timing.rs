//! When a heartbeat is answered, and when its member sends the next one: at once and after the configured interval, as
//! in Kafka, unless heartbeats are held. `docs/decisions/held-heartbeats.md` has the behaviour of clients from which
//! the rules for that follow.

use std::time::Duration;

use crate::config::GroupSettings;

/// librdkafka gives up on a heartbeat after one interval, and Java polls in a busy loop. So every response has at least
/// this much time for the network and the log.
const MARGIN_MIN: Duration = Duration::from_millis(250);
/// The interval of a member that waits for partitions. Its heartbeats are held for half of it.
const WAITING_INTERVAL: Duration = Duration::from_millis(500);
/// How long a join waits for its first partition. Owners whose heartbeats are held need only milliseconds.
const JOIN_HOLD: Duration = Duration::from_millis(100);

/// The time that a new target may take to reach the held heartbeats of a large group. A hold that ends earlier would
/// just miss it.
pub(crate) const TARGET_DELAY_MAX: Duration = Duration::from_millis(200);

/// The rebalance timeout of a request that does not change it.
pub(crate) const UNCHANGED_TIMEOUT: i32 = -1;

/// A heartbeat interval as responses have it.
pub(crate) fn interval_ms(interval: Duration) -> i32 {
    i32::try_from(interval.as_millis()).unwrap_or(i32::MAX)
}

/// The kinds of heartbeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HeartbeatKind {
    Join,
    /// A complete request, as clients send after an error, or the first one at this coordinator. The interval that the
    /// client knows is uncertain, and a repetition must get an equal response.
    Recovery,
    /// A routine heartbeat, with the time since the previous one and the interval in that one's response.
    Regular {
        elapsed: Duration,
        announced: Duration,
    },
    /// A held heartbeat is decided again.
    Resumed {
        remaining: Duration,
    },
}

/// The situation of a member after a heartbeat.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HeartbeatTiming {
    pub(crate) settings: GroupSettings,
    pub(crate) holds_heartbeats: bool,
    pub(crate) kind: HeartbeatKind,
    /// The time until the next target may be computed, if one is needed.
    pub(crate) next_target: Option<Duration>,
    /// Whether other members have to release partitions for this one.
    pub(crate) awaits_partitions: bool,
    pub(crate) has_classic_members: bool,
}

impl HeartbeatTiming {
    pub(crate) fn is_waiting(&self) -> bool {
        self.awaits_partitions || self.next_target.is_some()
    }

    /// Classic members learn of a newcomer only with their next heartbeat, so there is no use in hurrying it.
    fn joins_classic_members(&self) -> bool {
        self.kind == HeartbeatKind::Join && self.has_classic_members
    }

    /// The interval for the response. Never longer than the configured one.
    pub(crate) fn interval(&self) -> Duration {
        let configured = self.settings.heartbeat_interval;
        if !self.holds_heartbeats || !self.is_waiting() || self.joins_classic_members() {
            return configured;
        }

        configured.min(match self.next_target {
            Some(wait) if self.kind != HeartbeatKind::Recovery && !self.awaits_partitions => {
                wait.max(MARGIN_MIN)
            }
            _ => WAITING_INTERVAL,
        })
    }

    /// How long a response that changes nothing may be held.
    pub(crate) fn hold(&self) -> Option<Duration> {
        let limit = match self.kind {
            _ if !self.holds_heartbeats => return None,
            HeartbeatKind::Join if self.is_waiting() && !self.joins_classic_members() => JOIN_HOLD,
            HeartbeatKind::Join | HeartbeatKind::Recovery => return None,
            HeartbeatKind::Resumed { remaining } => remaining,
            // A client that asks early wants an answer.
            HeartbeatKind::Regular { elapsed, announced }
                if !self.is_waiting() && elapsed < announced / 2 =>
            {
                return None;
            }
            HeartbeatKind::Regular { announced, .. } => {
                announced.saturating_sub(MARGIN_MIN.max(announced / 10))
            }
        };

        // Some clients count the interval from the response, and the session must outlast both.
        let mut hold = limit.min(
            self.settings
                .session_timeout
                .saturating_sub(self.settings.heartbeat_interval)
                / 2,
        );

        let until_change = if self.awaits_partitions {
            None
        } else {
            self.next_target
        };
        if self.is_waiting() {
            hold = hold.min(until_change.unwrap_or_default() + WAITING_INTERVAL - MARGIN_MIN);
        }

        let shortest = until_change.map_or(Duration::ZERO, |wait| wait + TARGET_DELAY_MAX);
        (hold > shortest).then_some(hold)
    }
}
