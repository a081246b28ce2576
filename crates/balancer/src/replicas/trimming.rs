//! Trims the copies of a small plan for a new broker that is still expensive.
//!
//! With few replicas, settling is too coarse to find the cheap plans: one swap adds two copies to the four that were needed. So this
//! search wanders among placements with the same numbers of replicas, as simulated annealing does. It pays for copies, for uneven loads,
//! and for each pair of brokers that the next plan would not leave alone. It keeps a placement only if there is no such pair.

use super::Brokers;
use super::thrift::Bill;
use crate::dice::Dice;

/// A trial may compare the brokers that it changes with all others, so larger clusters would get too few trials to gain anything.
const BROKERS_MAX: usize = 20;
const REPLICAS_MAX: usize = 2000;

/// How many trials the search makes for each copy of the plan, and in all.
const TRIALS_PER_COPY: f64 = 1000.0;
const TRIALS_MAX: f64 = 50_000.0;

/// It ends sooner if it has made so many comparisons of brokers, which take some tenths of a second.
const COMPARISONS_MAX: f64 = 200_000.0;

/// The share of the bytes that a placement must save, unless it saves a copy or is cheap enough. The first plan has also looked at topics
/// and disks, and a smaller saving is not worth giving that up.
const SAVING_MIN: f64 = 0.05;

/// Prices are counted in needless copies. This one is for the bytes of a mean copy.
const BYTES_PRICE: f64 = 0.3;

/// The price of a pair of brokers that the next plan would not leave alone, if their excess is tiny, and what a large one adds.
const UNREST_PRICE: f64 = 0.6;
const EXCESS_PRICE: f64 = 2.0;

/// By how much a trial may raise the price at first. In a plan with more than ten copies it is less, because the trials would not
/// suffice to repair the harm.
const HEAT: f64 = 2.4;

/// A partition, the broker that gives it, and the one that takes it.
type Shift = (usize, usize, usize);

/// Two brokers, and the price of what the next plan would do about them.
#[derive(Clone, Copy)]
struct Pair {
    brokers: [usize; 2],
    unrest: f64,
}

impl Brokers<'_, '_> {
    /// Replaces a settled plan with one that copies less, if it is expensive and one is found. That one copies neither more replicas nor
    /// more bytes, and leaves nothing to plan either.
    pub(super) fn trim(&mut self) {
        let (first, replicas) = (self.bill(), self.open.iter().map(|it| self.holdings[*it].count).sum::<usize>());
        if first.is_acceptable() || self.open.len() > BROKERS_MAX || replicas > REPLICAS_MAX {
            return;
        }
        let [copies, bytes] = first.copied;
        let (mean_copy, trials) = (bytes.max(1.0) / copies, (copies * TRIALS_PER_COPY).min(TRIALS_MAX));
        let (mut dice, comparisons_before) = (Dice(0), self.comparisons.get());
        let (mut pairs, mut tried_pairs) = (self.pairs(), Vec::new());
        let involved = self.involved();
        let mut least = self.price(first, mean_copy);
        let mut present = least;
        // The journal always leads back to the best plan so far.
        self.journal = Some(Vec::new());
        for trial in 0..trials as u32 {
            let comparisons = (self.comparisons.get() - comparisons_before) as f64;
            let progress = (f64::from(trial) / trials).max(comparisons / COMPARISONS_MAX);
            if progress >= 1.0 {
                break;
            }
            let Some(shifts) = self.propose(&involved, &mut dice) else { continue };
            let steps = self.journal.as_ref().map_or(0, Vec::len);
            self.passes += 1;
            for (partition, from, to) in shifts.into_iter().flatten() {
                self.shift(partition, from, to);
            }
            let luck = (dice.below(1000) as f64 / 1000.0).powi(3);
            let limit = present + HEAT * (10.0 / copies).min(1.0) * (1.0 - progress) * luck;
            let bill = self.bill();
            let price = self.price(bill, mean_copy);
            tried_pairs.clone_from(&pairs);
            let Some(unrest) = self.judge_again(&mut tried_pairs, limit - price) else {
                self.undo(steps);
                continue;
            };
            std::mem::swap(&mut pairs, &mut tried_pairs);
            present = price + unrest;
            let saves_enough = bill.copied[0] < copies || bill.copied[1] <= bytes * (1.0 - SAVING_MIN);
            if unrest == 0.0 && bill.is_below(first) && (price < least && saves_enough || bill.is_acceptable()) {
                (least, self.journal) = (price, Some(Vec::new()));
                if bill.is_acceptable() {
                    break;
                }
            }
        }
        self.undo(0);
        self.journal = None;
    }

    /// The open brokers in the racks that the plan changes. Otherwise a saving could pay for a swap in another rack.
    fn involved(&self) -> Vec<usize> {
        let rack = |broker: &usize| self.placement.nodes[*broker].rack;
        let has_changed = |broker: &&usize| {
            let held = &self.holdings[**broker];
            !held.arrivals.is_empty() || held.count != held.before.0
        };
        let racks: Vec<usize> = self.open.iter().filter(has_changed).map(rack).collect();
        self.open.iter().copied().filter(|broker| racks.contains(&rack(broker))).collect()
    }

    /// The price of the copies that new brokers do not receive, and of the squared loads. Without the latter, the search would give up
    /// all evenness that the tolerance allows for the smallest saving.
    fn price(&self, bill: Bill, mean_copy: f64) -> f64 {
        let [replicas, bytes] = [0, 1].map(|at| bill.copied[at] - bill.received[at]);
        let squares = |it: &usize| [0, 1].map(|kind| (self.holdings[*it].load[kind] as f64 / self.scale[kind]).powi(2));
        replicas + BYTES_PRICE * bytes / mean_copy + self.open.iter().flat_map(squares).sum::<f64>() * self.mean_count
    }

    /// All pairs of open brokers, in a settled plan.
    fn pairs(&self) -> Vec<Pair> {
        let with_earlier =
            |at: usize| self.open[..at].iter().map(move |it| Pair { brokers: [self.open[at], *it], unrest: 0.0 });
        (0..self.open.len()).rev().flat_map(with_earlier).collect()
    }

    /// Judges the pairs again that the current pass has changed. Returns the unrest of all, unless it exceeds `limit`.
    fn judge_again(&self, pairs: &mut [Pair], limit: f64) -> Option<f64> {
        let has_changed = |pair: &Pair| pair.brokers.iter().any(|it| self.holdings[*it].changed_in == self.passes);
        let mut sum: f64 = pairs.iter().filter(|it| !has_changed(it)).map(|it| it.unrest).sum();
        for pair in pairs.iter_mut().filter(|it| has_changed(it)) {
            if sum > limit {
                break;
            }
            let [one, other] = pair.brokers;
            pair.unrest = self.unrest(one, other) + self.unrest(other, one);
            sum += pair.unrest;
        }
        (sum <= limit).then_some(sum)
    }

    /// It is 0 if the next plan would not let one broker relieve another, and infinite if it would for their numbers of replicas.
    pub(super) fn unrest(&self, from: usize, to: usize) -> f64 {
        let (giver, taker) = (&self.holdings[from], &self.holdings[to]);
        let can_give = || self.has_way(from, to) && !self.sample(&giver.movable[0], from, to).is_empty();
        if giver.count > taker.count + self.slack && can_give() {
            return f64::INFINITY;
        }
        let of_kind = |kind: usize| {
            let excess = self.excess(from, to, kind)? as f64;
            let mean = (giver.load[kind] + taker.load[kind]) as f64 / (giver.count + taker.count) as f64;
            // The excess shows the way, but a single swap may remove even a large one.
            Some(UNREST_PRICE + EXCESS_PRICE * (excess / mean).min(1.0))
        };
        (0..2).filter_map(of_kind).sum()
    }

    /// A random shift, which mostly takes a copy back or redirects it, and another that makes up for it if the counts need that.
    fn propose(&self, involved: &[usize], dice: &mut Dice) -> Option<[Option<Shift>; 2]> {
        let (partition, from, to) = if dice.below(8) == 0 {
            let from = dice.pick(involved)?;
            (dice.pick(&self.holdings[from].movable[0])?, from, dice.pick(involved)?)
        } else {
            let from = dice.pick(&self.takers())?;
            let partition = dice.pick(&self.holdings[from].arrivals)?;
            (partition, from, if dice.below(3) == 0 { dice.pick(involved) } else { self.origin(partition, from) }?)
        };
        if !self.placement.may_move(partition, from, to) {
            return None;
        }
        let (first, count) = (Some((partition, from, to)), |broker: usize| self.holdings[broker].count);
        if count(from) > count(to) && dice.below(2) == 0 {
            return Some([first, None]);
        }
        // A third broker can stand in for one of the two, if it merely trades its count with that one.
        let (giver, taker) = match dice.pick(involved).filter(|it| *it != from && *it != to) {
            Some(third) if count(third) > count(to) => (third, from),
            Some(third) if count(third) < count(from) && dice.below(2) == 0 => (to, third),
            _ => (to, from),
        };
        let held = &self.holdings[giver];
        let list = if dice.below(2) == 0 && !held.arrivals.is_empty() { &held.arrivals } else { &held.movable[0] };
        let other = dice.pick(list)?;
        (other != partition && self.placement.may_move(other, giver, taker))
            .then_some([first, Some((other, giver, taker))])
    }
}
