//! Decides which brokers hold each partition.
//!
//! The aims have an order, and no step harms an earlier aim for the sake of a later one:
//!
//! 1. Draining brokers are empty (`drain.rs`).
//! 2. Each partition has as few replicas in one rack as possible (`counts.rs`).
//! 3. The brokers have equally many replicas of each topic (`counts.rs`).
//! 4. The brokers have equally many replicas (`counts.rs`).
//! 5. Their bytes and their inbound traffic are within the tolerance (`swaps.rs`).
//!
//! For example, three brokers have four replicas of a topic each, and a fourth broker joins. The third aim takes one
//! replica from each, and chooses those that even out the bytes best. If two brokers still differ too much, they first
//! exchange replicas that are copied anyway, and only then others.

mod counts;
mod drain;
mod swaps;
#[cfg(test)]
mod tests;

use std::collections::HashMap;

use crate::placement::{Departures, NO_RACK, Placement, weight};
use crate::resource::{PerResource, Resource};
use crate::{BrokerState, Cluster, Goal, Stuck};

/// Brokers that differ by less are even, whatever the tolerance: 16 MiB, and 256 KiB per second.
const NEGLIGIBLE: PerResource<i128> = PerResource {
    size: 16 << 20,
    traffic: 256 << 10,
};

/// How many replicas of a broker are compared for one step. More give hardly better plans.
const SAMPLE: usize = 24;

/// By how much two brokers may differ whose loads of one resource have this `sum`. The limit does not depend on other
/// brokers, so that a new one causes no moves in other racks.
pub(crate) fn tolerated(goal: Goal, resource: Resource, sum: i128) -> i128 {
    ((sum as f64 / 2.0 * goal.tolerance()) as i128).max(NEGLIGIBLE[resource])
}

/// Whether shifting `amount` across a `gap` narrows it clearly. A shift that merely turned the gap around could be
/// undone after the next measurement.
pub(crate) fn narrows(gap: i128, amount: i128) -> bool {
    amount > 0 && amount * 5 <= gap * 4
}

/// The size and the inbound traffic of one replica of a partition.
fn weights(placement: &Placement<'_>, partition: usize) -> PerResource<i128> {
    let partition = &placement.cluster.partitions[partition];
    PerResource {
        size: weight(partition.size_bytes),
        traffic: weight(partition.bytes_in),
    }
}

/// About [`SAMPLE`] partitions from all over a list. The sample is empty only if none `fits`.
fn sample(list: &[usize], fits: impl Fn(usize) -> bool) -> Vec<usize> {
    let stride = list.len().div_ceil(SAMPLE);
    let mut found = Vec::with_capacity(2 * SAMPLE);
    for offset in 0..stride {
        found.extend(
            list.iter()
                .rev()
                .skip(offset)
                .step_by(stride)
                .copied()
                .filter(|partition| fits(*partition)),
        );

        if found.len() >= SAMPLE / 2 {
            break;
        }
    }

    found
}

/// The brokers that the replicas go to.
pub(crate) struct Placed<'a> {
    pub(crate) placement: Placement<'a>,
    pub(crate) stuck: Vec<Stuck>,
    /// The number of moves that were left out, because they need the room that others make.
    pub(crate) deferred: usize,
}

/// Places the replicas. The numbers of replicas on two brokers may differ by `slack`, which is at least 1.
///
/// A full broker can only be relieved if the search counts on the room that leaving replicas make. They may leave last,
/// though, so the moves that need this room are left to a later plan. If no move remains, as when two full brokers
/// would exchange replicas, a second search does without that room.
pub(crate) fn place(cluster: &Cluster, goal: Goal, slack: usize) -> Placed<'_> {
    let search = |departures| {
        let mut placement = Placement::of(cluster, departures);
        let stuck = drain::drain(&mut placement);
        Brokers::new(&mut placement, goal, slack).settle();
        placement.restore_positions();

        let deferred = placement.undo_what_does_not_fit();
        Placed {
            placement,
            stuck,
            deferred,
        }
    };

    let first = search(Departures::MakeRoom);
    let is_blocked = first.deferred > 0 && first.placement.current == first.placement.original;
    if is_blocked {
        search(Departures::MakeNoRoom)
    } else {
        first
    }
}

/// What a step may cost.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Budget {
    /// The step only changes which replicas the plan copies, or where to.
    NoCopies,
    /// The step may add copies to the plan.
    Copies,
}

/// What a broker holds.
#[derive(Clone, Default)]
struct BrokerReplicas {
    count: usize,
    load: PerResource<i128>,
    /// For each resource, the partitions that are not pinned, ordered by their use of it.
    movable: PerResource<Vec<usize>>,
    /// The partitions that the plan brings here.
    arrivals: Vec<usize>,
    /// The number of replicas of each topic.
    topics: HashMap<u32, i32>,
    /// The number of replicas on each disk, without the arrivals.
    disks: Vec<i32>,
    /// For each rack, how many of the movable replicas must not go there. This spares the search between racks that
    /// can exchange nothing, which is the rule with as many racks as replicas.
    barred: Vec<isize>,
    /// The number of the last pass during or after which its replicas, or the racks that they may go to, have changed.
    changed_in: usize,
}

/// The move of one replica.
#[derive(Clone, Copy)]
struct Step {
    partition: usize,
    from: usize,
    to: usize,
}

/// The open brokers, with the indexes that make a step cheap.
struct Brokers<'a, 'b> {
    placement: &'a mut Placement<'b>,
    goal: Goal,
    slack: usize,
    open: Vec<usize>,
    held: Vec<BrokerReplicas>,
    weights: Vec<PerResource<i128>>,
    /// The mean load of a broker, which makes bytes and rates comparable. Negligible loads get a larger one, and so
    /// count less.
    scale: PerResource<f64>,
    mean_count: f64,
    /// How many passes over all pairs of brokers have begun.
    passes: usize,
    /// For each budget and resource, the number of its last pass.
    last_pass: [PerResource<usize>; 2],
}

impl<'a, 'b> Brokers<'a, 'b> {
    fn new(placement: &'a mut Placement<'b>, goal: Goal, slack: usize) -> Self {
        let weights: Vec<PerResource<i128>> = (0..placement.current.len())
            .map(|it| weights(placement, it))
            .collect();
        let empty = BrokerReplicas {
            barred: vec![0; placement.rack_count],
            ..BrokerReplicas::default()
        };
        let mut all = vec![empty; placement.nodes.len()];
        for (partition, holders) in placement.current.iter().enumerate() {
            for broker in holders {
                let held = &mut all[*broker];
                held.count += 1;
                held.load = PerResource::from_fn(|resource| {
                    held.load[resource] + weights[partition][resource]
                });
                *held
                    .topics
                    .entry(placement.cluster.partitions[partition].topic)
                    .or_default() += 1;

                if !placement.is_pinned[partition] {
                    held.movable.size.push(partition);
                    held.movable.traffic.push(partition);
                }

                if let Some(disk) = placement.disk_of(partition, *broker) {
                    held.disks.resize(held.disks.len().max(disk + 1), 0);
                    held.disks[disk] += 1;
                }

                if placement.is_arrival(partition, *broker) {
                    held.arrivals.push(partition);
                }
            }
        }

        for held in &mut all {
            for resource in Resource::ALL {
                held.movable[resource]
                    .sort_by_cached_key(|partition| weights[*partition][resource]);
            }
        }

        let open = placement.brokers_in(&[BrokerState::Open]);
        let mean = |of: &dyn Fn(&BrokerReplicas) -> i128| {
            open.iter().map(|broker| of(&all[*broker])).sum::<i128>() as f64
                / open.len().max(1) as f64
        };
        let means = PerResource::from_fn(|resource| mean(&|held| held.load[resource]));
        let mut brokers = Self {
            scale: PerResource::from_fn(|resource| {
                means[resource].max(NEGLIGIBLE[resource] as f64)
            }),
            mean_count: mean(&|held| held.count as i128),
            passes: 0,
            last_pass: Default::default(),
            placement,
            goal,
            slack,
            open,
            held: all,
            weights,
        };

        for partition in 0..brokers.weights.len() {
            if !brokers.placement.is_pinned[partition] {
                brokers.count_barred(partition, 1);
            }
        }

        brokers
    }

    /// Takes steps until none is left. Each lowers the spread of a partition or a sum of squares, so they end.
    fn settle(&mut self) {
        loop {
            let mut has_moved = self.spread_over_racks() | self.even_out_topics();
            while self.even_out_totals() {
                has_moved = true;
            }

            if !has_moved {
                return;
            }
        }
    }

    /// Makes one pass over the counts and the weights, and returns whether it has moved a replica. A swap that adds
    /// copies is made only if there is no other step.
    fn even_out_totals(&mut self) -> bool {
        (self.even_out_counts() | self.even_out_weights(Budget::NoCopies))
            || (self.goal != Goal::Drain && self.even_out_weights(Budget::Copies))
    }

    /// Whether the plan may take a replica from a broker. A drain only redirects its own copies.
    fn may_give(&self, partition: usize, from: usize) -> bool {
        !self.placement.is_pinned[partition]
            && (self.goal != Goal::Drain || self.placement.is_arrival(partition, from))
    }

    /// Whether the racks and the room allow a move.
    fn may_move(&self, partition: usize, from: usize, to: usize) -> bool {
        self.placement.keeps_spread(partition, from, to) && self.placement.has_room(partition, to)
    }

    /// The number of replicas that a broker has of the topic of a partition.
    fn topic_count(&self, partition: usize, broker: usize) -> i32 {
        self.held[broker]
            .topics
            .get(&self.topic(partition))
            .copied()
            .unwrap_or(0)
    }

    fn topic(&self, partition: usize) -> u32 {
        self.placement.cluster.partitions[partition].topic
    }

    fn keeps_topic_even(&self, partition: usize, from: usize, to: usize) -> bool {
        self.topic_count(partition, from) > self.topic_count(partition, to)
    }

    /// Adds `change` to the counts of the racks that the replicas of a partition must not go to.
    fn count_barred(&mut self, partition: usize, change: isize) {
        let placement = &*self.placement;
        let holders = &placement.current[partition];

        // A rack without a replica of the partition is never barred.
        let mut racks: Vec<usize> = holders
            .iter()
            .map(|it| placement.nodes[*it].rack)
            .chain([NO_RACK])
            .collect();
        racks.sort_unstable();
        racks.dedup();

        for broker in holders {
            for rack in racks
                .iter()
                .filter(|rack| !placement.may_enter(holders, *broker, **rack))
            {
                self.held[*broker].barred[*rack] += change;
            }
        }
    }

    /// Whether the racks let any replica go from one broker to another.
    fn racks_allow(&self, from: usize, to: usize) -> bool {
        let held = &self.held[from];
        held.barred[self.placement.nodes[to].rack] < held.movable.size.len() as isize
    }

    fn shift(
        &mut self,
        Step {
            partition,
            from,
            to,
        }: Step,
    ) {
        self.count_barred(partition, -1);
        self.placement.replace(partition, from, to);
        self.count_barred(partition, 1);

        // The rack of a replica decides where the others of its partition may go.
        if self.placement.nodes[from].rack != self.placement.nodes[to].rack {
            self.placement.current[partition]
                .iter()
                .for_each(|it| self.held[*it].changed_in = self.passes);
        }

        let topic = self.topic(partition);
        for (broker, change) in [(from, -1), (to, 1)] {
            let held = &mut self.held[broker];
            held.changed_in = self.passes;
            *held.topics.entry(topic).or_default() += change;

            if let Some(count) = self
                .placement
                .disk_of(partition, broker)
                .and_then(|disk| held.disks.get_mut(disk))
            {
                *count += change;
            }

            for resource in Resource::ALL {
                held.load[resource] += i128::from(change) * self.weights[partition][resource];

                let key = |it: &usize| (self.weights[*it][resource], *it);
                let list = &mut held.movable[resource];
                match list.binary_search_by_key(&key(&partition), key) {
                    Ok(at) => {
                        list.remove(at);
                    }
                    Err(at) => list.insert(at, partition),
                }
            }
        }

        self.held[from].count -= 1;
        self.held[to].count += 1;

        if self.placement.is_arrival(partition, from) {
            self.held[from].arrivals.retain(|it| *it != partition);
        }

        if self.placement.is_arrival(partition, to) {
            self.held[to].arrivals.push(partition);
        }
    }
}
