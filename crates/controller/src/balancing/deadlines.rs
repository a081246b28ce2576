//! Ends the wait for moves that outlast `auto.balance.move.timeout.ms`, as they do if producers outrun the throttle.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dohle_metadata::Image;
use dohle_metadata::dohle_state::BalanceRun;

use super::history::History;
use super::step::BalanceStep;
use super::{PartitionKey, copying, names};
use crate::own_settings::BalanceSettings;

/// The moves that have taken too long.
#[derive(Debug, Default)]
pub(super) struct Deadlines {
    /// The partitions whose moves were cancelled, and when. Each is kept for the cooldown, and to the end of its run.
    cancelled: BTreeMap<PartitionKey, Duration>,
    /// The repairs in progress that have lost their throttle.
    unthrottled: BTreeSet<PartitionKey>,
    /// The reassignments of users that the log has named.
    of_users: BTreeSet<PartitionKey>,
}

impl Deadlines {
    /// Whether the last move of a partition took too long. Another one would only hold up the rest again.
    pub(super) fn is_too_slow(&self, key: PartitionKey) -> bool {
        self.cancelled.contains_key(&key)
    }

    /// Adds the overdue moves to a step. A lost replica matters more than the throttle, so its repair goes on without
    /// the throttle for a second timeout.
    pub(super) fn enforce(
        &mut self,
        step: &mut BalanceStep,
        image: &Image,
        run: &BalanceRun,
        history: &History,
        settings: &BalanceSettings,
        now: Duration,
    ) {
        let timeout = settings.move_timeout;
        let lost = settings
            .absence_max
            .map(|limit| history.away_for(limit, now))
            .unwrap_or_default();

        self.cancelled
            .retain(|_, at| run.trigger.is_some() || now < *at + settings.cooldown);
        self.unthrottled.retain(|key| run.moves.contains_key(key));

        let mut cancelled = Vec::new();
        let overdue =
            copying(image, run).filter(|(key, _)| history.has_moved_for(**key, timeout, now));
        for (key, own) in overdue {
            let is_repair = own.from.iter().any(|id| lost.contains(id));
            if !is_repair || history.has_moved_for(*key, 2 * timeout, now) {
                cancelled.push(*key);
            } else if self.unthrottled.insert(*key) {
                step.unthrottled.push(*key);
            }
        }

        if !step.unthrottled.is_empty() {
            tracing::warn!(
                partitions = ?names(image, &step.unthrottled),
                "these repairs have outlasted auto.balance.move.timeout.ms, and go on without a throttle"
            );
        }

        if !cancelled.is_empty() {
            tracing::warn!(
                partitions = ?names(image, &cancelled),
                "these moves have outlasted auto.balance.move.timeout.ms: raise it, or the throttled rates"
            );
        }

        self.cancelled
            .extend(cancelled.iter().map(|key| (*key, now)));
        step.cancelled.extend(cancelled);

        let of_users = history
            .foreign_moves
            .iter()
            .copied()
            .filter(|key| history.has_moved_for(*key, timeout, now));
        let former = std::mem::replace(&mut self.of_users, of_users.collect());
        if settings.is_enabled && !self.of_users.is_subset(&former) {
            tracing::warn!(
                partitions = ?names(image, self.of_users.difference(&former)),
                "automatic balancing no longer waits for these reassignments, which have outlasted auto.balance.move.timeout.ms"
            );
        }
    }
}
