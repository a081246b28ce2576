//! Decides which replica of each partition is its preferred leader. That copies nothing.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::placement::{Placement, weight};
use crate::replicas::{narrows, tolerated};
use crate::resource::Resource;
use crate::{BrokerState, Goal};

/// A partition with the outbound traffic of its leader, by which it is ordered.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Leadership {
    traffic: i128,
    partition: usize,
}

/// Evens out the numbers of leaders as far as the replicas allow, and then their outbound traffic.
pub(crate) fn even_out(placement: &mut Placement<'_>, goal: Goal) {
    let mut leaders = Leaders::new(placement, goal);
    leaders.even_out_counts();
    while leaders.even_out_traffic(goal) {}
}

struct Leaders<'a, 'b> {
    placement: &'a mut Placement<'b>,
    /// The brokers that give and take leaders.
    brokers: Vec<usize>,
    may_lead: Vec<bool>,
    counts: Vec<usize>,
    traffic: Vec<i128>,
    /// For each broker, the partitions that it can hand over to each other broker. No set is empty.
    offers: Vec<BTreeMap<usize, BTreeSet<Leadership>>>,
}

impl<'a, 'b> Leaders<'a, 'b> {
    fn new(placement: &'a mut Placement<'b>, goal: Goal) -> Self {
        let brokers = placement.brokers_in(&[BrokerState::Open, BrokerState::Cordoned]);
        let count = placement.nodes.len();
        let mut leaders = Self {
            may_lead: (0..count).map(|broker| brokers.contains(&broker)).collect(),
            counts: vec![0; count],
            traffic: vec![0; count],
            offers: Vec::new(),
            brokers,
            placement,
        };

        // Sets are built much faster at once than entry by entry.
        let mut offers: Vec<BTreeMap<usize, Vec<Leadership>>> = vec![BTreeMap::new(); count];
        for partition in 0..leaders.placement.current.len() {
            let Some(&leader) = leaders.placement.current[partition].first() else {
                continue;
            };

            let traffic =
                weight(leaders.placement.cluster.partitions[partition].leader_bytes_out());
            let led = Leadership { traffic, partition };
            leaders.counts[leader] += 1;
            leaders.traffic[leader] += led.traffic;

            let is_concerned = goal != Goal::Drain || leaders.placement.has_changed(partition);
            if is_concerned && leaders.may_lead[leader] && !leaders.placement.is_pinned[partition] {
                for follower in leaders.placement.current[partition][1..]
                    .iter()
                    .filter(|it| leaders.may_lead[**it])
                {
                    offers[leader].entry(*follower).or_default().push(led);
                }
            }
        }

        let as_set =
            |(follower, led): (usize, Vec<Leadership>)| (follower, BTreeSet::from_iter(led));
        leaders.offers = offers
            .into_iter()
            .map(|offers| offers.into_iter().map(as_set).collect())
            .collect();

        leaders
    }

    fn offer(&mut self, led: Leadership) {
        let holders = &self.placement.current[led.partition];
        for follower in holders[1..].iter().filter(|broker| self.may_lead[**broker]) {
            self.offers[holders[0]]
                .entry(*follower)
                .or_default()
                .insert(led);
        }
    }

    fn hand_over(&mut self, led: Leadership, to: usize) {
        let holders = &mut self.placement.current[led.partition];
        let from = holders[0];
        for follower in &holders[1..] {
            if self.offers[from]
                .get_mut(follower)
                .is_some_and(|offers| offers.remove(&led) && offers.is_empty())
            {
                self.offers[from].remove(follower);
            }
        }

        let original = &self.placement.original[led.partition];
        // A partition that returns to its leader is as it was, and needs no move.
        holders.sort_by_key(|broker| {
            (
                *broker != to,
                original
                    .iter()
                    .position(|it| it == broker)
                    .unwrap_or(usize::MAX),
            )
        });

        self.counts[from] -= 1;
        self.counts[to] += 1;
        self.traffic[from] -= led.traffic;
        self.traffic[to] += led.traffic;
        self.offer(led);
    }

    fn even_out_counts(&mut self) {
        // A broker from which no chain leads to one with fewer leaders never gets such a chain by the steps of others.
        let mut givers = self.brokers.clone();
        while let Some(at) = (0..givers.len()).max_by_key(|at| self.counts[givers[*at]]) {
            let Some(chain) = self.chain_from(givers[at]) else {
                givers.remove(at);
                continue;
            };

            // The chain is followed from its end, so that no partition is handed over twice.
            for (from, to) in chain {
                let more = self.counts[from].saturating_sub(self.counts[to]).max(1);
                let wanted = (self.traffic[from] - self.traffic[to]) / more as i128;
                let offers = &self.offers[from][&to];
                let nearest = around(offers, wanted).min_by_key(|led| (led.traffic - wanted).abs());
                self.hand_over(nearest.expect("no set of offers is empty"), to);
            }
        }
    }

    /// The shortest chain of hand-overs to a broker with at least two leaders fewer, last link first.
    fn chain_from(&self, giver: usize) -> Option<Vec<(usize, usize)>> {
        let mut reached_from = vec![None; self.counts.len()];
        let mut queue = VecDeque::from([giver]);
        while let Some(from) = queue.pop_front() {
            let takers = self.offers[from].keys().copied();
            let least = takers.clone().min_by_key(|to| self.counts[*to]);
            if let Some(taker) = least.filter(|to| self.counts[*to] + 2 <= self.counts[giver]) {
                let earlier = |&(link, _): &(usize, usize)| Some((reached_from[link]?, link));
                return Some(std::iter::successors(Some((from, taker)), earlier).collect());
            }

            for to in takers {
                if to != giver && reached_from[to].is_none() {
                    reached_from[to] = Some(from);
                    queue.push_back(to);
                }
            }
        }

        None
    }

    /// Lets each broker swap a busy partition for a quiet one. Returns whether any has swapped.
    fn even_out_traffic(&mut self, goal: Goal) -> bool {
        let mut order = self.brokers.clone();
        order.sort_by_key(|broker| self.traffic[*broker]);

        let mut has_swapped = false;
        for &from in order.iter().rev() {
            let is_lighter = |to: &usize| {
                let [heavy, light] = [self.traffic[from], self.traffic[*to]];
                heavy - light > tolerated(goal, Resource::Traffic, heavy + light)
            };
            let swap = order
                .iter()
                .copied()
                .filter(is_lighter)
                .find_map(|to| Some((to, self.best_swap(from, to)?)));

            if let Some((to, (given, taken))) = swap {
                self.hand_over(given, to);
                if let Some(taken) = taken {
                    self.hand_over(taken, from);
                }
                has_swapped = true;
            }
        }

        has_swapped
    }

    fn best_swap(&self, from: usize, to: usize) -> Option<(Leadership, Option<Leadership>)> {
        let offers = self.offers[from].get(&to)?;
        let gap = self.traffic[from] - self.traffic[to];
        let quietest = self.offers[to]
            .get(&from)
            .and_then(BTreeSet::first)
            .map(|led| Some(*led));
        let returns = (self.counts[from] > self.counts[to])
            .then_some(None)
            .into_iter()
            .chain(quietest);
        let swaps = returns.flat_map(|taken: Option<Leadership>| {
            let light = taken.map_or(0, |led| led.traffic);
            around(offers, light + gap / 2).map(move |given| (given.traffic - light, given, taken))
        });

        // Rates fluctuate, so a small difference between two partitions means nothing.
        let useful =
            swaps.filter(|(amount, given, _)| narrows(gap, *amount) && amount * 4 >= given.traffic);
        useful
            .min_by_key(|(amount, ..)| (gap - 2 * amount).abs())
            .map(|(_, given, taken)| (given, taken))
    }
}

/// The partitions with the next lower and the next higher traffic.
fn around(offers: &BTreeSet<Leadership>, traffic: i128) -> impl Iterator<Item = Leadership> {
    let bound = Leadership {
        traffic,
        partition: 0,
    };

    offers
        .range(..bound)
        .next_back()
        .into_iter()
        .chain(offers.range(bound..).next())
        .copied()
}
