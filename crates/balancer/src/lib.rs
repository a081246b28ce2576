//! Plans the moves that even out a cluster or drain its brokers.
//!
//! The caller describes the brokers and partitions as a [`Cluster`], and names a [`Goal`]. It gets a [`Plan`], with at
//! most one [`Move`] for each partition. The crate knows no clock, network or randomness, and carries nothing out. The
//! controller, `dohle rebalance` and the console all plan with it.
//!
//! # How a plan is made
//! [`plan`] decides in three stages, none of which disturbs an earlier one:
//!
//! 1. which brokers hold each partition (`replicas.rs`), which settles racks, replicas, bytes and inbound traffic;
//! 2. which of those is the preferred leader (`leaders.rs`), which settles leaders and outbound traffic;
//! 3. which disk of its broker holds each replica (`disks.rs`).
//!
//! Free space and cordons are constraints in all of them. A stage ends when it finds no step that helps, and makes no
//! random choice. So the same cluster always gets the same plan. The cluster that results gets an empty plan, unless
//! the first one has made room on a full disk.

mod cluster;
mod disks;
mod leaders;
mod placement;
mod racks;
mod replicas;
mod resource;
mod room;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use dohle_model::BrokerId;

pub use crate::cluster::{Broker, BrokerState, Cluster, Disk, Load, Partition, Replica};
pub use crate::racks::Racks;
use crate::replicas::Placed;
pub use crate::room::room_bytes;

/// The tolerance that suits most clusters, in percent.
pub const DEFAULT_TOLERANCE_PERCENT: u32 = 10;

/// What a plan is for. Both goals empty the brokers that are [`BrokerState::Draining`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    /// Copies only the replicas of draining brokers, and changes no other partition.
    Drain,
    /// Also spreads partitions over the racks, empties cordoned disks, and evens out the brokers and their disks.
    Balance {
        /// By how much of their mean two brokers may differ in bytes or in traffic. If they have fewer than 50
        /// replicas each, the percentage applies to 50 of their mean replicas, as long as the difference is at
        /// most twice the largest replica of the heavier one. The numbers of replicas and of leaders have no
        /// tolerance.
        tolerance_percent: u32,
    },
}

impl Goal {
    /// The tolerance as a fraction.
    fn tolerance(self) -> f64 {
        match self {
            Self::Drain => f64::from(DEFAULT_TOLERANCE_PERCENT) / 100.0,
            Self::Balance { tolerance_percent } => f64::from(tolerance_percent) / 100.0,
        }
    }
}

/// The changes that reach a goal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The moves, at most one for each partition. They are safe in any order, and help soonest in this one.
    pub moves: Vec<Move>,
    /// The replicas that have to stay on draining brokers.
    pub stuck: Vec<Stuck>,
    /// The number of moves that are left to a later plan, because they need the room that these make.
    pub deferred: usize,
    /// The open brokers that have no room for the largest partition, besides the replicas that they get.
    pub full: BTreeSet<BrokerId>,
}

/// The new place of a partition. It may differ from the old one only in the order of the replicas, or in their disks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The index in [`Cluster::partitions`].
    pub partition: usize,
    /// The new replicas, as many as before, with the preferred leader first.
    pub replicas: Vec<Replica>,
}

impl Move {
    /// The brokers that copy the partition from another broker. `before` is the partition that the move was planned
    /// for.
    pub fn added_brokers<'a>(
        &'a self,
        before: &'a Partition,
    ) -> impl Iterator<Item = BrokerId> + 'a {
        self.replicas
            .iter()
            .map(|replica| replica.broker)
            .filter(|broker| before.replica_on(*broker).is_none())
    }

    /// The replicas that stay on their brokers and change their disks.
    pub fn changed_disks<'a>(
        &'a self,
        before: &'a Partition,
    ) -> impl Iterator<Item = Replica> + 'a {
        self.replicas
            .iter()
            .copied()
            .filter(|new| before.replica_on(new.broker).is_some_and(|old| old != *new))
    }
}

/// A replica that cannot leave a draining broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stuck {
    /// The index in [`Cluster::partitions`].
    pub partition: usize,
    /// The draining broker.
    pub broker: BrokerId,
    /// Why the replica stays.
    pub cause: StuckCause,
}

/// Why a replica cannot leave a draining broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StuckCause {
    /// Too few open brokers lack the partition.
    TooFewBrokers,
    /// The open brokers are in fewer racks than the partition spans.
    TooFewRacks,
    /// Too few open brokers have room for the partition.
    NoRoom,
    /// The partition is pinned.
    Pinned,
}

/// Plans the moves towards `goal`. No partition changes its number of replicas, and only open brokers and disks with
/// enough room receive replicas. A partition gets more replicas in one rack only if a drain leaves no other choice.
#[must_use]
pub fn plan(cluster: &Cluster, goal: Goal) -> Plan {
    let Placed {
        mut placement,
        stuck,
        deferred,
    } = replicas::place(cluster, goal, 1);
    leaders::even_out(&mut placement, goal);

    let mut moves = placement.moves();
    let deferred = deferred + disks::even_out(&placement, goal, &mut moves);
    Plan {
        moves,
        stuck,
        deferred,
        full: placement.full_brokers(),
    }
}
