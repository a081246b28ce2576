//! Finds the swaps of replicas that even out the bytes and the inbound traffic of two brokers.

use super::{Brokers, Budget, SAMPLE, Step, narrows, sample, tolerated};
use crate::resource::{PerResource, Resource};

/// With fewer replicas on a broker, the tolerance applies as if there were this many. See [`Brokers::granularity`].
const REPLICA_COUNT_MIN: f64 = 50.0;

/// A swap that adds no copies matters if this many like it would close the gap, or if it shifts half of a mean replica.
/// Otherwise, brokers that a very large partition keeps uneven would swap tiny replicas for thousands of passes.
const FREE_SWAPS_PER_GAP: i128 = 20;

/// Two brokers that differ in one resource. A swap is given by the weights that the heavier one gives and takes.
struct Comparison {
    resource: Resource,
    gap: i128,
    /// The differences in both resources.
    float_gaps: PerResource<f64>,
    /// Next to a very large partition, swaps that shift less would go on and on, and hardly relieve the broker.
    least_amount: i128,
    scale: PerResource<f64>,
}

impl Comparison {
    /// Whether a swap shifts enough to be worth copies. Two replicas of nearly the same weight are not.
    fn is_large(&self, heavy: PerResource<i64>, light: PerResource<i64>) -> bool {
        let heavy = heavy[self.resource];
        let light = light[self.resource];
        (heavy - light) * 4 >= heavy + light && i128::from(heavy - light) >= self.least_amount
    }

    /// How much a swap lowers the sum of squared loads. It is positive only if the swap is of use.
    fn gain(&self, heavy: PerResource<i64>, light: PerResource<i64>) -> f64 {
        if !narrows(
            self.gap,
            (heavy[self.resource] - light[self.resource]).into(),
        ) {
            return 0.0;
        }

        let fall = |resource: Resource| {
            let amount = (heavy[resource] - light[resource]) as f64;
            amount * (self.float_gaps[resource] - amount)
                / (self.scale[resource] * self.scale[resource])
        };

        // The other resource may suffer, but by clearly less than this one gains.
        fall(self.resource) * 0.9 + fall(self.resource.other())
    }
}

/// What the heavier broker may take in a swap.
#[derive(Default)]
struct Return {
    /// The partition that it takes, or `None` if it takes nothing.
    partition: Option<usize>,
    weights: PerResource<i64>,
    /// The copies that this adds to the plan.
    copies: i32,
    keeps_topic_even: bool,
}

impl Brokers<'_, '_> {
    /// Lets the heaviest brokers swap replicas with the lightest, each once for each resource. Returns whether any has
    /// swapped.
    pub(super) fn even_out_weights(&mut self, budget: Budget) -> bool {
        let mut has_swapped = false;
        for resource in Resource::ALL {
            // A plan aims well inside the tolerance as long as that is free.
            let strictness = if budget == Budget::Copies { 1 } else { 4 };
            self.passes += 1;

            let last_pass =
                std::mem::replace(&mut self.last_pass[budget as usize][resource], self.passes);
            let mut order = self.open.clone();
            order.sort_by_key(|broker| self.held[*broker].load[resource]);

            while let Some(from) = order.pop() {
                let partner = order.iter().enumerate().find_map(|(at, &to)| {
                    // The last pass has found nothing for these two, and would find the same again.
                    if self.held[from].changed_in.max(self.held[to].changed_in) < last_pass {
                        return None;
                    }

                    let [heavy, light] = [from, to].map(|broker| self.held[broker].load[resource]);
                    let is_uneven = (heavy - light) * strictness
                        > tolerated(self.goal, resource, heavy + light);
                    let swap = is_uneven.then(|| self.best_swap(from, to, resource, budget));
                    Some((at, swap.flatten()?))
                });

                if let Some((at, (given, taken))) = partner {
                    let to = order.remove(at);
                    self.shift(Step {
                        partition: given,
                        from,
                        to,
                    });

                    if let Some(taken) = taken {
                        self.shift(Step {
                            partition: taken,
                            from: to,
                            to: from,
                        });
                    }

                    has_swapped = true;
                }
            }
        }

        has_swapped
    }

    /// The difference that two brokers have only because their replicas are few. Any replica that comes or goes would
    /// bring the difference back, so if it were worth copies, each new broker would cause swaps among all others.
    fn granularity(&self, from: usize, to: usize, resource: Resource) -> i128 {
        let giver = &self.held[from];
        let taker = &self.held[to];
        let largest = giver.movable[resource]
            .last()
            .map_or(0, |partition| self.weights[*partition][resource]);
        let mean = (giver.load[resource] + taker.load[resource]) as f64
            / (giver.count + taker.count) as f64;

        // One broker may lose its largest replica while the other gains one as large.
        (2 * largest).min((mean * REPLICA_COUNT_MIN * self.goal.tolerance()) as i128)
    }

    fn gap(&self, from: usize, to: usize, resource: Resource) -> i128 {
        self.held[from].load[resource] - self.held[to].load[resource]
    }

    /// No weight exceeds 2^48, so the loops over swaps can do without the slow conversions of wider numbers.
    fn narrow_weights(&self, partition: usize) -> PerResource<i64> {
        PerResource::from_fn(|resource| self.weights[partition][resource] as i64)
    }

    /// Begins to search two brokers for a swap. The heavier one has replicas.
    fn compare(&self, from: usize, to: usize, resource: Resource) -> Comparison {
        let giver = &self.held[from];
        Comparison {
            resource,
            gap: self.gap(from, to, resource),
            float_gaps: PerResource::from_fn(|resource| self.gap(from, to, resource) as f64),
            least_amount: giver.load[resource] / (2 * giver.count as i128),
            scale: self.scale,
        }
    }

    /// A sample of the replicas that the heavier broker may give.
    fn offers(&self, from: usize, to: usize, resource: Resource) -> Vec<usize> {
        let list = &self.held[from].movable[resource];
        let gap = self.gap(from, to, resource);
        let up_to =
            |limit: i128| &list[..list.partition_point(|it| self.weights[*it][resource] <= limit)];
        let fits = |partition| self.may_move(partition, from, to);
        let mut offers = sample(up_to(gap * 2), fits);

        // A few large replicas often make the whole difference, and a sample would miss them.
        let fitting = up_to(gap * 4 / 5);
        offers.extend(sample(
            &fitting[fitting.len().saturating_sub(SAMPLE / 2)..],
            fits,
        ));

        offers
    }

    /// A sample of the replicas that the heavier broker may take in return, if it has room for them.
    fn returns(&self, from: usize, to: usize, resource: Resource) -> Vec<usize> {
        if !self.racks_allow(to, from) {
            return Vec::new();
        }

        let list = &self.held[to].movable[resource];
        let fits = |partition| self.placement.keeps_spread(partition, to, from);
        let mut returns = sample(list, fits);
        returns.extend(sample(&list[..list.len().min(SAMPLE / 4)], fits));

        returns
    }

    /// The replica that the heavier broker gives, and the one that it takes. A broker with more replicas than the other
    /// may take none.
    fn best_swap(
        &self,
        from: usize,
        to: usize,
        resource: Resource,
        budget: Budget,
    ) -> Option<(usize, Option<usize>)> {
        let giver = &self.held[from];
        let taker = &self.held[to];
        let has_no_swap = match budget {
            Budget::NoCopies => giver.arrivals.is_empty() && taker.arrivals.is_empty(),
            Budget::Copies => self.gap(from, to, resource) <= self.granularity(from, to, resource),
        };
        if has_no_swap || !self.racks_allow(from, to) {
            return None;
        }

        let comparison = self.compare(from, to, resource);
        let mut offers = self.offers(from, to, resource);
        let mut returns = self.returns(from, to, resource);

        if budget == Budget::NoCopies {
            offers.extend(sample(&giver.arrivals, |it| self.may_move(it, from, to)));
            returns.extend(sample(&taker.arrivals, |it| {
                self.placement.keeps_spread(it, to, from)
            }));
        }

        // A drain copies nothing but the replicas of the draining brokers.
        offers.retain(|it| self.may_give(*it, from));
        returns.retain(|it| self.may_give(*it, to));

        let as_return = |it: usize| Return {
            partition: Some(it),
            weights: self.narrow_weights(it),
            copies: self.placement.added_copies(it, to, from),
            keeps_topic_even: self.keeps_topic_even(it, to, from),
        };

        let mut returns: Vec<Return> = returns.into_iter().map(as_return).collect();
        if giver.count > taker.count {
            returns.push(Return {
                keeps_topic_even: true,
                ..Return::default()
            });
        }

        let fewest_back = returns.iter().map(|it| it.copies).min()?;
        let least_free = comparison
            .least_amount
            .min(comparison.gap / FREE_SWAPS_PER_GAP);
        let mut best = (0.0, None);
        for given in offers {
            let copies_there = self.placement.added_copies(given, from, to);
            if budget == Budget::NoCopies && copies_there + fewest_back > 0 {
                continue;
            }

            let heavy = self.narrow_weights(given);

            // Only a swap that relieves a disk may count on the room that it makes there.
            let room = match resource {
                Resource::Size => self.placement.room_without(given, from),
                Resource::Traffic => self.placement.rooms[from].largest(),
            };
            let may_go_alone = self.keeps_topic_even(given, from, to);
            for &Return {
                partition: taken,
                weights: light,
                copies: copies_back,
                keeps_topic_even,
            } in &returns
            {
                let keeps_topics_even = (may_go_alone && keeps_topic_even)
                    || taken.is_some_and(|it| self.topic(it) == self.topic(given));
                if !keeps_topics_even
                    || taken.is_some_and(|it| !self.placement.fits(it, from, room))
                {
                    continue;
                }

                let copies = copies_there + copies_back;
                let is_free_gain =
                    copies <= 0 && i128::from(heavy[resource] - light[resource]) >= least_free;
                let is_worth_it =
                    is_free_gain || (budget == Budget::Copies && comparison.is_large(heavy, light));
                if !is_worth_it {
                    continue;
                }

                let gain = comparison.gain(heavy, light) / f64::from(copies.max(1));
                // Waste only lowers the gain.
                if gain <= best.0 {
                    continue;
                }

                // Bytes that go both ways are copied twice, and even out nothing.
                let bytes =
                    i64::from(copies_there) * heavy.size + i64::from(copies_back) * light.size;
                let waste = (bytes - (heavy.size - light.size).abs()).max(0) as f64
                    * self.mean_count
                    / self.scale.size;
                let gain = gain / (1.0 + 2.0 * waste);
                if gain > best.0 {
                    best = (gain, Some((given, taken)));
                }
            }
        }

        best.1
    }
}
