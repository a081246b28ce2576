//! The brokers of each partition while a plan grows. Brokers, racks and partitions are indexes here.

use std::collections::{BTreeMap, BTreeSet};

use dohle_model::BrokerId;

use crate::room::Room;
use crate::{BrokerState, Cluster, Move, Replica};

/// The rack of brokers that name none.
pub(crate) const NO_RACK: usize = 0;

/// Sizes and rates are cut off here, so that no product of sums overflows. The limit is 256 TiB.
const WEIGHT_MAX: u64 = 1 << 48;

/// A size or a rate as a number that can be summed and subtracted.
pub(crate) fn weight(bytes: u64) -> i128 {
    i128::from(bytes.min(WEIGHT_MAX))
}

/// A broker.
pub(crate) struct Node {
    pub(crate) id: BrokerId,
    pub(crate) rack: usize,
    pub(crate) state: BrokerState,
}

/// Whether a replica that leaves a broker makes room for others.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Departures {
    MakeRoom,
    MakeNoRoom,
}

/// The brokers of each partition, before the plan and so far.
pub(crate) struct Placement<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) nodes: Vec<Node>,
    /// The number of racks, including [`NO_RACK`].
    pub(crate) rack_count: usize,
    pub(crate) original: Vec<Vec<usize>>,
    pub(crate) current: Vec<Vec<usize>>,
    pub(crate) is_pinned: Vec<bool>,
    /// The number of the last step that has moved a replica of each partition.
    moved_at: Vec<usize>,
    steps: usize,
    pub(crate) rooms: Vec<Room>,
    departures: Departures,
}

impl<'a> Placement<'a> {
    pub(crate) fn of(cluster: &'a Cluster, departures: Departures) -> Self {
        let mut racks = BTreeMap::new();
        let mut indexes = BTreeMap::new();
        let mut nodes = Vec::new();
        for broker in &cluster.brokers {
            let next = racks.len() + 1;
            let rack = broker
                .rack
                .as_ref()
                .map_or(NO_RACK, |name| *racks.entry(name).or_insert(next));

            let is_closed =
                !broker.disks.is_empty() && broker.disks.iter().all(|disk| disk.is_cordoned);
            let state = if is_closed && broker.state == BrokerState::Open {
                BrokerState::Cordoned
            } else {
                broker.state
            };

            assert!(
                indexes.insert(broker.id, nodes.len()).is_none(),
                "broker {} is listed twice",
                broker.id
            );

            nodes.push(Node {
                id: broker.id,
                rack,
                state,
            });
        }

        let mut index_of = |replica: &Replica| {
            *indexes.entry(replica.broker).or_insert_with(|| {
                nodes.push(Node {
                    id: replica.broker,
                    rack: NO_RACK,
                    state: BrokerState::Down,
                });

                nodes.len() - 1
            })
        };

        let original: Vec<Vec<usize>> = cluster
            .partitions
            .iter()
            .map(|it| it.replicas.iter().map(&mut index_of).collect())
            .collect();

        Self {
            cluster,
            rooms: (0..nodes.len())
                .map(|broker| Room::of(cluster.brokers.get(broker)))
                .collect(),
            departures,
            nodes,
            rack_count: racks.len() + 1,
            current: original.clone(),
            is_pinned: cluster
                .partitions
                .iter()
                .map(|partition| partition.is_pinned)
                .collect(),
            moved_at: vec![usize::MAX; original.len()],
            original,
            steps: 0,
        }
    }

    /// The brokers that are in one of these states.
    pub(crate) fn brokers_in(&self, states: &[BrokerState]) -> Vec<usize> {
        (0..self.nodes.len())
            .filter(|broker| states.contains(&self.nodes[*broker].state))
            .collect()
    }

    fn in_rack(&self, holders: &[usize], rack: usize) -> usize {
        holders
            .iter()
            .filter(|it| rack != NO_RACK && self.nodes[**it].rack == rack)
            .count()
    }

    /// How many of `holders` are in the rack of a broker. It is 0 if the broker has no rack.
    pub(crate) fn in_rack_of(&self, holders: &[usize], broker: usize) -> usize {
        self.in_rack(holders, self.nodes[broker].rack)
    }

    /// The largest number of `holders` in one rack, and at least 1.
    pub(crate) fn spread(&self, holders: &[usize]) -> usize {
        holders
            .iter()
            .map(|it| self.in_rack_of(holders, *it))
            .fold(1, usize::max)
    }

    /// Whether the replica on `from` can go to a rack, so that its partition neither gets a higher spread nor spans
    /// fewer racks. That rack must have fewer of the replicas than the one that it leaves.
    pub(crate) fn may_enter(&self, holders: &[usize], from: usize, rack: usize) -> bool {
        match (self.nodes[from].rack, rack) {
            (own, _) if own == rack => true,
            (NO_RACK, _) => self.in_rack(holders, rack) < self.spread(holders),
            (own, NO_RACK) => self.in_rack(holders, own) > 1,
            (own, _) => self.in_rack(holders, rack) < self.in_rack(holders, own),
        }
    }

    /// Whether a broker lacks a partition, and the racks let it take the replica on `from`.
    pub(crate) fn keeps_spread(&self, partition: usize, from: usize, to: usize) -> bool {
        let holders = &self.current[partition];
        !holders.contains(&to) && self.may_enter(holders, from, self.nodes[to].rack)
    }

    pub(crate) fn size(&self, partition: usize) -> i128 {
        weight(self.cluster.partitions[partition].size_bytes)
    }

    /// Whether a replica of a partition on this broker is a new one.
    pub(crate) fn is_arrival(&self, partition: usize, broker: usize) -> bool {
        !self.original[partition].contains(&broker)
    }

    pub(crate) fn has_room(&self, partition: usize, broker: usize) -> bool {
        self.fits(partition, broker, self.rooms[broker].largest())
    }

    /// Whether a broker with this much `room` can have a partition. A replica that stays after all needs none.
    pub(crate) fn fits(&self, partition: usize, broker: usize, room: i128) -> bool {
        self.size(partition) <= room || !self.is_arrival(partition, broker)
    }

    /// The size of the largest replica that fits on a broker once it has given up a partition.
    pub(crate) fn room_without(&self, partition: usize, broker: usize) -> i128 {
        let room = &self.rooms[broker];
        let disk = room
            .booked(partition)
            .or_else(|| self.relieved_disk(partition, broker));
        room.largest()
            .max(disk.map_or(i128::MIN, |disk| room.free_on(disk) + self.size(partition)))
    }

    /// The disk that gains room if a replica leaves the broker that has it before the plan.
    fn relieved_disk(&self, partition: usize, broker: usize) -> Option<usize> {
        let disks = self.cluster.brokers.get(broker)?.disks.len();
        let disk = self
            .disk_of(partition, broker)
            .or((disks == 1).then_some(0))
            .filter(|disk| *disk < disks);

        if self.departures == Departures::MakeRoom && !self.is_arrival(partition, broker) {
            disk
        } else {
            None
        }
    }

    /// The disk that holds a partition on a broker before the plan.
    pub(crate) fn disk_of(&self, partition: usize, broker: usize) -> Option<usize> {
        self.cluster.partitions[partition]
            .replica_on(self.nodes[broker].id)?
            .disk
    }

    /// The copies that a step adds to the plan: none if it redirects an earlier step, and -1 if it takes one back.
    pub(crate) fn added_copies(&self, partition: usize, from: usize, to: usize) -> i32 {
        let original = &self.original[partition];
        i32::from(original.contains(&from)) - i32::from(original.contains(&to))
    }

    /// Puts a replica on another broker, at the same position among the replicas.
    pub(crate) fn replace(&mut self, partition: usize, from: usize, to: usize) {
        self.current[partition]
            .iter_mut()
            .filter(|broker| **broker == from)
            .for_each(|broker| *broker = to);
        self.moved_at[partition] = self.steps;
        self.steps += 1;

        let size = self.size(partition);
        self.rooms[from].release(partition, size);

        if self.is_arrival(partition, to) {
            self.rooms[to].book(partition, size);
        }

        for (broker, gain) in [(from, size), (to, -size)] {
            if let Some(disk) = self.relieved_disk(partition, broker) {
                self.rooms[broker].add(disk, gain);
            }
        }
    }

    /// Keeps the moves that fit on the disks even if no replica leaves before the end. Returns the number of the
    /// others.
    pub(crate) fn undo_what_does_not_fit(&mut self) -> usize {
        let mut rooms: Vec<Room> = (0..self.nodes.len())
            .map(|it| Room::of(self.cluster.brokers.get(it)))
            .collect();
        let mut undone = 0;
        for partition in self.changed() {
            let size = self.size(partition);
            let booked = |broker: &usize| Some((*broker, self.rooms[*broker].booked(partition)?));
            let disks: Vec<(usize, usize)> =
                self.current[partition].iter().filter_map(booked).collect();
            if disks
                .iter()
                .all(|(broker, disk)| size <= rooms[*broker].free_on(*disk))
            {
                disks
                    .into_iter()
                    .for_each(|(broker, disk)| rooms[broker].book_on(disk, partition, size));
            } else {
                self.current[partition].clone_from(&self.original[partition]);
                undone += 1;
            }
        }

        self.rooms = rooms;
        self.departures = Departures::MakeNoRoom;
        undone
    }

    /// The open brokers on which the largest partition does not fit.
    pub(crate) fn full_brokers(&self) -> BTreeSet<BrokerId> {
        let largest = (0..self.current.len())
            .map(|partition| self.size(partition))
            .max()
            .unwrap_or(0);
        let full = self
            .brokers_in(&[BrokerState::Open])
            .into_iter()
            .filter(|it| self.rooms[*it].largest() < largest);
        full.map(|broker| self.nodes[broker].id).collect()
    }

    /// Gives the replicas that stay their old positions. A replica that has left and come back may be in the place of
    /// another, which would change the preferred leader for no reason.
    pub(crate) fn restore_positions(&mut self) {
        for (original, current) in self.original.iter().zip(&mut self.current) {
            for (position, broker) in original.iter().enumerate() {
                if let Some(at) = current.iter().position(|it| it == broker) {
                    current.swap(position, at);
                }
            }
        }
    }

    /// The moves in the order of their steps. New replicas have no disks yet.
    pub(crate) fn moves(&self) -> Vec<Move> {
        self.changed()
            .into_iter()
            .map(|partition| self.move_of(partition))
            .collect()
    }

    fn changed(&self) -> Vec<usize> {
        let mut changed: Vec<usize> = (0..self.current.len())
            .filter(|at| self.has_changed(*at))
            .collect();
        changed.sort_by_key(|partition| self.moved_at[*partition]);
        changed
    }

    pub(crate) fn has_changed(&self, partition: usize) -> bool {
        self.current[partition] != self.original[partition]
    }

    fn move_of(&self, partition: usize) -> Move {
        let old = &self.original[partition];
        let new = &self.current[partition];

        // A plan that broke one of these would cost a partition its redundancy.
        let is_drained = old
            .iter()
            .any(|broker| self.nodes[*broker].state == BrokerState::Draining);
        assert!(
            is_drained || self.spread(new) <= self.spread(old),
            "a move piles replicas into one rack"
        );
        assert!(
            (1..new.len()).all(|at| !new[..at].contains(&new[at])),
            "a move names a broker twice"
        );

        let before = &self.cluster.partitions[partition];
        let replica = |index: &usize| {
            let broker = self.nodes[*index].id;
            before
                .replica_on(broker)
                .unwrap_or(Replica { broker, disk: None })
        };

        Move {
            partition,
            replicas: new.iter().map(replica).collect(),
        }
    }
}
