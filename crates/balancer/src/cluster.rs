//! What the planner knows about a cluster.

use std::collections::{BTreeMap, BTreeSet};

use dohle_model::BrokerId;

use crate::{Move, Racks};

/// The brokers and partitions of a cluster. The order of both breaks ties, so it should be the same each time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cluster {
    /// The brokers, each listed once. One that holds replicas and is missing here counts as [`BrokerState::Down`].
    pub brokers: Vec<Broker>,
    /// All partitions, also those that must not move.
    pub partitions: Vec<Partition>,
}

/// A broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broker {
    /// The id of the broker.
    pub id: BrokerId,
    /// The broker's `broker.rack`. A broker without one counts for no rack.
    pub rack: Option<String>,
    /// Whether replicas may come and go.
    pub state: BrokerState,
    /// The broker's log directories. If there are none, the broker chooses the directories itself.
    pub disks: Vec<Disk>,
}

/// Whether the replicas of a broker may come and go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrokerState {
    /// The broker gives and takes replicas and leaders.
    Open,
    /// The broker keeps its replicas and takes no others. It leads its share of them.
    Cordoned,
    /// The broker keeps its replicas and its place among them, and takes no others.
    Down,
    /// The broker gives up all replicas, whether it runs or not.
    Draining,
}

/// A log directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Disk {
    /// Whether the disk takes no replicas. [`Goal::Balance`](crate::Goal::Balance) moves those that it has to the other
    /// disks of its broker.
    pub is_cordoned: bool,
    /// How many bytes moves may add, as [`room_bytes`](crate::room_bytes) computes it. With 0, the disk takes not even
    /// an empty replica. `None` if it is not known.
    pub room_bytes: Option<u64>,
}

/// A partition. Sizes and rates that are unknown are 0.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Partition {
    /// Any number that the partitions of one topic share.
    pub topic: u32,
    /// The replicas, each on a different broker, with the preferred leader first.
    pub replicas: Vec<Replica>,
    /// The size of one replica.
    pub size_bytes: u64,
    /// The bytes per second from producers.
    pub bytes_in: u64,
    /// The bytes per second to consumers.
    pub bytes_out: u64,
    /// Whether the partition must stay as it is. It still counts as load.
    pub is_pinned: bool,
}

impl Partition {
    /// The partition's replica on a broker.
    #[must_use]
    pub fn replica_on(&self, broker: BrokerId) -> Option<Replica> {
        self.replicas
            .iter()
            .copied()
            .find(|replica| replica.broker == broker)
    }

    /// The brokers of the partition's replicas.
    pub fn brokers(&self) -> impl Iterator<Item = BrokerId> {
        self.replicas.iter().map(|replica| replica.broker)
    }

    /// The bytes per second that the partition's leader sends to consumers and followers.
    pub(crate) fn leader_bytes_out(&self) -> u64 {
        let followers = self.replicas.len().saturating_sub(1) as u64;
        self.bytes_out
            .saturating_add(self.bytes_in.saturating_mul(followers))
    }
}

/// The place of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replica {
    /// The broker.
    pub broker: BrokerId,
    /// The index in [`Broker::disks`], if it is known.
    pub disk: Option<usize>,
}

/// What a broker carries while the preferred leaders lead.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// The number of the broker's replicas.
    pub replicas: usize,
    /// The number of partitions that have the broker as their preferred leader.
    pub leaders: usize,
    /// The size of the broker's replicas.
    pub size_bytes: u64,
    /// The bytes per second from producers and leaders.
    pub bytes_in: u64,
    /// The bytes per second to consumers and followers.
    pub bytes_out: u64,
}

impl Cluster {
    /// The load of each broker that is listed or holds a replica.
    #[must_use]
    pub fn loads(&self) -> BTreeMap<BrokerId, Load> {
        let mut loads: BTreeMap<_, _> = self
            .brokers
            .iter()
            .map(|broker| (broker.id, Load::default()))
            .collect();

        for partition in &self.partitions {
            for (position, replica) in partition.replicas.iter().enumerate() {
                let load = loads.entry(replica.broker).or_default();
                load.replicas += 1;
                load.size_bytes = load.size_bytes.saturating_add(partition.size_bytes);
                load.bytes_in = load.bytes_in.saturating_add(partition.bytes_in);

                if position == 0 {
                    load.leaders += 1;
                    load.bytes_out = load.bytes_out.saturating_add(partition.leader_bytes_out());
                }
            }
        }

        loads
    }

    /// The racks of all brokers.
    #[must_use]
    pub fn racks(&self) -> Racks<'_> {
        Racks::new(
            self.brokers
                .iter()
                .map(|broker| (broker.id, broker.rack.as_deref())),
        )
    }

    /// The indexes of the partitions that have more replicas in one rack than the brokers make necessary.
    #[must_use]
    pub fn badly_spread(&self) -> BTreeSet<usize> {
        let racks = self.racks();
        let is_bad = |it: &Partition| racks.spread(it.brokers()) > racks.best_spread(it.brokers());
        (0..self.partitions.len())
            .filter(|index| is_bad(&self.partitions[*index]))
            .collect()
    }

    /// Changes the cluster by the moves that were planned for it.
    pub fn apply(&mut self, moves: &[Move]) {
        for planned in moves {
            self.partitions[planned.partition]
                .replicas
                .clone_from(&planned.replicas);
        }
    }
}
