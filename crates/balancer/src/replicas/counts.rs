//! The steps that go by numbers of replicas: those of a partition in each rack, and those of a topic and of all topics
//! on each broker.

use std::collections::{BTreeMap, BTreeSet};

use super::{Brokers, Step, sample};
use crate::placement::NO_RACK;
use crate::resource::Resource;
use crate::{BrokerState, Goal};

/// The pairs of a giver and a taker between which no replica can move.
type Fruitless = BTreeSet<(usize, usize)>;

impl Brokers<'_, '_> {
    /// Lowers the spread of each partition as far as the open brokers and their room allow. Returns whether it has
    /// moved a replica.
    pub(super) fn spread_over_racks(&mut self) -> bool {
        let mut has_moved = false;
        for partition in 0..self.weights.len() {
            while let Some(steps) = self.steps_to_lower_spread(partition) {
                for step in steps {
                    self.shift(step);
                }
                has_moved = true;
            }
        }

        has_moved
    }

    /// One step out of each rack that has the most replicas of a partition, if all of them are possible. For example,
    /// 2+2 in four racks needs two steps to become 1+1+1+1. In three racks it stays, because 2+1+1 has the same spread.
    fn steps_to_lower_spread(&self, partition: usize) -> Option<Vec<Step>> {
        let placement = &*self.placement;
        let spread =
            Some(placement.spread(&placement.current[partition])).filter(|spread| *spread > 1)?;

        let mut holders = placement.current[partition].clone();
        let mut steps = Vec::new();
        let load = |broker: usize| (self.topic_count(partition, broker), self.held[broker].count);
        while placement.spread(&holders) == spread {
            let givers = holders
                .iter()
                .copied()
                .filter(|it| placement.in_rack_of(&holders, *it) == spread);
            let givers = givers.filter(|it| placement.nodes[*it].state == BrokerState::Open);
            let from = givers
                .filter(|it| self.may_give(partition, *it))
                .max_by_key(|it| (placement.is_arrival(partition, *it), load(*it)))?;

            let takers = self.open.iter().copied().filter(|it| {
                placement.nodes[*it].rack != NO_RACK
                    && placement.in_rack_of(&holders, *it) + 1 < spread
                    && !holders.contains(it)
                    && placement.has_room(partition, *it)
            });

            let to = takers.min_by_key(|it| (placement.in_rack_of(&holders, *it), load(*it)))?;
            holders
                .iter_mut()
                .filter(|it| **it == from)
                .for_each(|it| *it = to);

            steps.push(Step {
                partition,
                from,
                to,
            });
        }

        Some(steps)
    }

    /// Moves the replicas of each topic from the brokers with the most of them to those with the fewest. Returns
    /// whether it has moved any.
    pub(super) fn even_out_topics(&mut self) -> bool {
        let mut topics: BTreeMap<u32, Vec<usize>> = BTreeMap::new();
        for (index, partition) in self.placement.cluster.partitions.iter().enumerate() {
            topics.entry(partition.topic).or_default().push(index);
        }

        let mut topics: Vec<Vec<usize>> = topics
            .into_values()
            .filter(|partitions| partitions.len() > 1)
            .collect();

        // The large topics offer the most choice, so they come last and make up for the others.
        topics.sort_by_key(Vec::len);

        let mut has_moved = false;
        for partitions in topics {
            let mut held = vec![Vec::new(); self.held.len()];
            let mut fruitless = Fruitless::new();

            for partition in partitions {
                self.placement.current[partition]
                    .iter()
                    .for_each(|broker| held[*broker].push(partition));
            }

            while let Some(step) = self.next_step(
                |broker| held[broker].len(),
                1,
                &mut fruitless,
                |from, to| {
                    let arrivals = held[from]
                        .iter()
                        .copied()
                        .filter(|it| self.placement.is_arrival(*it, from));
                    self.most_fitting(&Vec::from_iter(arrivals), &held[from], from, to)
                },
            ) {
                held[step.from].retain(|partition| *partition != step.partition);
                held[step.to].push(step.partition);
                self.shift(step);
                has_moved = true;
            }
        }

        has_moved
    }

    /// Moves replicas from the brokers with the most to those with the fewest. Returns whether it has moved any.
    pub(super) fn even_out_counts(&mut self) -> bool {
        let mut fruitless = Fruitless::new();
        let mut has_moved = false;
        while let Some(step) = self.next_step(
            |broker| self.held[broker].count,
            self.slack,
            &mut fruitless,
            |from, to| {
                self.most_fitting(
                    &self.held[from].arrivals,
                    &self.held[from].movable.size,
                    from,
                    to,
                )
            },
        ) {
            self.shift(step);
            has_moved = true;
        }

        has_moved
    }

    /// A step from a broker with the highest `count` to one with the lowest, among those that differ by more than
    /// `slack` and for which `choose` finds a partition.
    fn next_step(
        &self,
        count: impl Fn(usize) -> usize,
        slack: usize,
        fruitless: &mut Fruitless,
        choose: impl Fn(usize, usize) -> Option<usize>,
    ) -> Option<Step> {
        let counts = self.open.iter().map(|broker| count(*broker));
        if counts.clone().max()? <= counts.min()? + slack {
            return None;
        }

        let mut order = self.open.clone();
        order.sort_unstable_by_key(|it| {
            (count(*it), self.held[*it].count, self.held[*it].load, *it)
        });

        for &from in order.iter().rev() {
            for &to in order
                .iter()
                .take_while(|to| count(from) > count(**to) + slack)
            {
                if self.racks_allow(from, to) && !fruitless.contains(&(from, to)) {
                    if let Some(partition) = choose(from, to) {
                        return Some(Step {
                            partition,
                            from,
                            to,
                        });
                    }

                    fruitless.insert((from, to));
                }
            }
        }

        None
    }

    /// The replica whose move narrows the difference in bytes and traffic in step with that in replicas. It is one of
    /// the giver's `arrivals` if possible, because to redirect those adds no copy.
    fn most_fitting(
        &self,
        arrivals: &[usize],
        all: &[usize],
        from: usize,
        to: usize,
    ) -> Option<usize> {
        let giver = &self.held[from];
        let taker = &self.held[to];

        let fits = |it: usize| {
            self.may_give(it, from)
                && self.may_move(it, from, to)
                && self.keeps_topic_even(it, from, to)
        };
        let mut candidates = sample(arrivals, fits);
        if candidates.is_empty() && self.goal != Goal::Drain {
            candidates = sample(all, fits);
        }

        let steps = giver.count.saturating_sub(taker.count).max(1) as f64;
        let penalty = |partition: usize| {
            let in_mean_replicas = |resource: Resource| {
                let wanted = (giver.load[resource] - taker.load[resource]) as f64 / steps;
                (self.weights[partition][resource] as f64 - wanted) * self.mean_count
                    / self.scale[resource]
            };

            // Taking from the fullest disk spares moves between the disks.
            let on_its_disk = self
                .placement
                .disk_of(partition, from)
                .and_then(|disk| giver.disks.get(disk));
            let shortfall = giver
                .disks
                .iter()
                .max()
                .zip(on_its_disk)
                .map_or(0, |(most, count)| (most - count).min(2));

            in_mean_replicas(Resource::Size).powi(2)
                + in_mean_replicas(Resource::Traffic).powi(2)
                + f64::from(shortfall)
        };

        let ranked = candidates
            .into_iter()
            .map(|it| (self.placement.added_copies(it, from, to), penalty(it), it));
        ranked
            .min_by(|a, b| a.0.cmp(&b.0).then(a.1.total_cmp(&b.1)))
            .map(|(.., it)| it)
    }
}
