//! Decides whether moves may start. A pause for a user also stops the repair of lost replicas, and the balancer's own
//! pauses do not. Each pause has a limit, and only a further action of a user renews a pause for a user.

use std::fmt;
use std::time::Duration;

use dohle_metadata::Image;
use dohle_model::BrokerId;

use super::find;
use super::history::{ClusterChanges, History};
use crate::own_settings::BalanceSettings;

/// Why moves do not start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    Reassignment,
    Overruled,
    /// This broker may only be restarting.
    Absence(BrokerId),
    RecentChange,
}

impl Obstacle {
    /// Whether lost replicas have to wait, too.
    pub(super) fn stops_repairs(self) -> bool {
        match self {
            Self::Reassignment | Self::Overruled => true,
            Self::Absence(_) | Self::RecentChange => false,
        }
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Reassignment => {
                f.write_str("a user's reassignment is in progress, or was less than auto.balance.delay.ms ago")
            }
            Self::Overruled => {
                f.write_str("a user has changed one of its moves, less than auto.balance.imbalance.duration.ms ago")
            }
            Self::Absence(id) => write!(f, "broker {id} is away, for less than auto.balance.broker.absence.ms"),
            Self::RecentChange => f.write_str(
                "the brokers, the active controller or an assignment have changed, less than auto.balance.delay.ms ago",
            ),
        }
    }
}

/// The ends of the pauses.
#[derive(Debug, Default)]
pub(super) struct Pauses {
    after_change: Duration,
    after_reassignment: Duration,
    /// The end of the pause after a user has cancelled or redirected a move, and so wants to be left alone for longer.
    after_overruling: Duration,
    /// Since when the balancer's own pauses have followed each other without a gap.
    own_since: Option<Duration>,
}

impl Pauses {
    /// Begins the pause that lets the cluster settle, and the load reports show it.
    pub(super) fn note_change(&mut self, settings: &BalanceSettings, now: Duration) {
        self.after_change = now + settings.delay;
    }

    pub(super) fn note_overruling(&mut self, settings: &BalanceSettings, now: Duration) {
        self.after_overruling = now + settings.imbalance_duration;
    }

    /// Begins a pause if a user is reassigning partitions, and returns whether one is. A reassignment that waits for a
    /// broker which is lost, or has outlasted the timeout, may never end, and does not count.
    pub(super) fn note_users(
        &mut self,
        image: &Image,
        history: &History,
        changes: &ClusterChanges,
        settings: &BalanceSettings,
        now: Duration,
    ) -> bool {
        let lost = history.away_for(
            settings.absence_max.unwrap_or(settings.imbalance_duration),
            now,
        );

        let recent = history
            .foreign_moves
            .iter()
            .filter(|key| !history.has_moved_for(**key, settings.move_timeout, now));
        let mut moving = recent.filter_map(|key| find(image, *key));
        let has_user = !changes.reassigned.is_empty()
            || moving.any(|(_, partition)| {
                let awaited = if partition.leader.is_some() {
                    &partition.adding_replicas
                } else {
                    &partition.replicas
                };
                !awaited.iter().any(|id| lost.contains(id))
            });

        if has_user {
            // The minimum makes the pause hold during a reassignment, even without a delay.
            self.after_reassignment = now + settings.delay.max(Duration::from_nanos(1));
        }

        has_user
    }

    /// Whether a user has reassigned partitions so recently that more may follow.
    pub(super) fn expects_user(&self, now: Duration) -> bool {
        now < self.after_reassignment
    }

    /// The obstacle that stops moves now. A broker that keeps restarting would renew the balancer's own pauses for
    /// ever, so together they last at most for the delay, the longest absence and the duration of an imbalance.
    pub(super) fn obstacle(
        &mut self,
        history: &History,
        settings: &BalanceSettings,
        now: Duration,
    ) -> Option<Obstacle> {
        let own_since = self.own_since.take().unwrap_or(now);

        if now < self.after_overruling {
            return Some(Obstacle::Overruled);
        }
        if self.expects_user(now) {
            return Some(Obstacle::Reassignment);
        }

        let absence_max = settings.absence_max.unwrap_or_default();
        let expected = history
            .away_since
            .iter()
            .find(|(_, since)| now < **since + absence_max);
        let expected = expected.map(|(id, _)| Obstacle::Absence(*id));
        let own = expected.or((now < self.after_change).then_some(Obstacle::RecentChange))?;

        self.own_since = Some(own_since);
        let own_end = own_since + settings.delay + absence_max + settings.imbalance_duration;
        (now < own_end).then_some(own)
    }
}
