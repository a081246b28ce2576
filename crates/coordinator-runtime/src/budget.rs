//! The memory that all shards of a node share, and what a decision may take of it.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// The shortest time between two warnings about refusals.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// A shard is measured again once the estimates of its growth exceed this fraction of its size. That bounds their
/// error, and the cost of measuring for each byte of growth.
const UNMEASURED_DIVISOR: usize = 16;
/// Other changes are measured after a second for each of these amounts of the budget, so that this costs the same with
/// any budget.
const MEASURED_BYTES_PER_SECOND: usize = 32 << 20;

/// What memory is needed for. The later kinds may exceed the budget, so that a flood of the earlier ones does not stop
/// them. If more than the budget was loaded, their reserves lie on top of that amount.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Growth {
    /// A new group or transactional id, or more offsets from outside a group. It must fit into the budget.
    New,
    /// A further member or partition of a group that exists, or a member's first offset for a partition. It may exceed
    /// the budget by a quarter.
    Joining,
    /// What running members and producers need to go on. It may exceed the budget by half.
    Running,
}

/// Tells one decision how much memory is left, and collects what it takes. The default has no limit.
#[derive(Clone, Copy, Debug, Default)]
pub struct Allowance {
    budget_bytes: Option<usize>,
    /// See [`CoordinatorBudget::base_bytes`].
    base_bytes: usize,
    used_bytes: usize,
    taken_bytes: usize,
    has_refused: bool,
}

impl Allowance {
    /// The allowance on a node whose coordinators use `used_bytes` of `budget_bytes`.
    #[must_use]
    pub fn new(budget_bytes: usize, used_bytes: usize) -> Self {
        Self {
            budget_bytes: Some(budget_bytes),
            base_bytes: budget_bytes,
            used_bytes,
            ..Self::default()
        }
    }

    /// Whether there is a budget. Without one, decisions need not estimate anything.
    #[must_use]
    pub fn is_limited(&self) -> bool {
        self.budget_bytes.is_some()
    }

    /// Whether the budget is nearly used up, so that what is kept only for operators should not grow any more.
    #[must_use]
    pub fn is_scarce(&self) -> bool {
        self.budget_bytes
            .is_some_and(|budget| self.used_bytes > budget - budget / 8)
    }

    /// Takes an upper estimate of the bytes by which the decision grows the state. Returns `false` if they do not fit;
    /// the state must not grow then. Zero bytes always fit.
    #[must_use]
    pub fn try_take(&mut self, growth: Growth, bytes: usize) -> bool {
        let fits = self.take_if_fits(growth, bytes);
        self.has_refused |= !fits;
        fits
    }

    /// Like [`Self::try_take`], for what clients can do without. It must fit into the budget, and a refusal causes no
    /// warning.
    #[must_use]
    pub fn try_take_optional(&mut self, bytes: usize) -> bool {
        self.take_if_fits(Growth::New, bytes)
    }

    fn take_if_fits(&mut self, growth: Growth, bytes: usize) -> bool {
        let Some(budget) = self.budget_bytes else {
            return true;
        };
        if bytes == 0 {
            return true;
        }

        let ceiling = match growth {
            Growth::New => budget,
            Growth::Joining => self.base_bytes + budget / 4,
            Growth::Running => self.base_bytes + budget / 2,
        };
        let fits = self.used_bytes + self.taken_bytes + bytes <= ceiling;
        if fits {
            self.take(bytes);
        }

        fits
    }

    /// Takes bytes for growth that cannot be refused.
    pub fn take(&mut self, bytes: usize) {
        self.taken_bytes += bytes;
    }
}

/// The memory of all coordinators of a node.
#[derive(Debug)]
pub struct CoordinatorBudget {
    budget_bytes: usize,
    used_bytes: AtomicUsize,
    /// What the reserves lie on top of: the budget, or more while loaded shards exceed it. Otherwise a node that takes
    /// over the shards of another would have no reserves, and their clients would stop.
    base_bytes: AtomicUsize,
    warned_at: Mutex<Option<Instant>>,
}

impl CoordinatorBudget {
    /// Creates a budget of which nothing is used.
    #[must_use]
    pub fn new(budget_bytes: usize) -> Self {
        let base_bytes = AtomicUsize::new(budget_bytes);
        Self {
            budget_bytes,
            used_bytes: AtomicUsize::new(0),
            base_bytes,
            warned_at: Mutex::new(None),
        }
    }

    /// An estimate of what the loaded shards keep, in bytes. It may exceed the budget, because logs are always loaded
    /// whole.
    #[must_use]
    pub fn used_bytes(&self) -> usize {
        self.used_bytes.load(Ordering::Relaxed)
    }

    /// Lets the base follow the use down, as far as the budget.
    fn lower_base(&self) {
        // The use is read after the base, and again if that has changed. An earlier figure could undo the load of
        // another shard for good.
        let lower = |base: usize| {
            Some(self.used_bytes().max(self.budget_bytes)).filter(|lowered| *lowered < base)
        };
        let _ = self
            .base_bytes
            .fetch_update(Ordering::Relaxed, Ordering::Acquire, lower);
    }

    fn warn(&self, topic: &str, now: Instant) {
        let mut warned_at = self
            .warned_at
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if warned_at.is_some_and(|at| now < at + WARNING_INTERVAL) {
            return;
        }

        *warned_at = Some(now);
        drop(warned_at);

        tracing::warn!(
            topic,
            used_bytes = self.used_bytes(),
            budget_bytes = self.budget_bytes,
            "the coordinators have used up their memory, so clients that need more of it have to wait; delete unused groups, or \
             restart with a higher memory.limit.bytes, a lower offsets.retention.minutes, or a lower \
             transactional.id.expiration.ms and transaction.remove.expired.transaction.cleanup.interval.ms"
        );
    }
}

/// The part of one shard in the budget: its last measurement, and upper estimates of its growth since. Dropping it
/// frees that part.
#[derive(Debug)]
pub(crate) struct Meter {
    budget: Arc<CoordinatorBudget>,
    loaded_bytes: usize,
    measured_bytes: usize,
    unmeasured_bytes: usize,
    /// When to measure again, if the state has changed.
    due_at: Option<Instant>,
}

impl Meter {
    pub(crate) fn new(budget: Arc<CoordinatorBudget>, measured_bytes: usize) -> Self {
        budget
            .used_bytes
            .fetch_add(measured_bytes, Ordering::Relaxed);

        // Only by the size of this shard, so that a load does not renew the reserves that the others have used up.
        budget
            .base_bytes
            .fetch_add(measured_bytes, Ordering::Release);
        budget.lower_base();

        Self {
            budget,
            loaded_bytes: measured_bytes,
            measured_bytes,
            unmeasured_bytes: 0,
            due_at: None,
        }
    }

    pub(crate) fn allowance(&self) -> Allowance {
        let base_bytes = self.budget.base_bytes.load(Ordering::Relaxed);
        Allowance {
            base_bytes,
            ..Allowance::new(self.budget.budget_bytes, self.budget.used_bytes())
        }
    }

    /// Books what a decision of a shard of `topic` has taken or refused.
    pub(crate) fn book(&mut self, allowance: Allowance, topic: &str, now: Instant) {
        if allowance.has_refused {
            self.budget.warn(topic, now);
        }

        if allowance.taken_bytes > 0 {
            self.grow(allowance.taken_bytes);
            self.note_change(now);
        }
    }

    /// Books an upper estimate of growth.
    pub(crate) fn grow(&mut self, bytes: usize) {
        // Most commits add nothing, and should not write to a counter that all threads read.
        if bytes > 0 {
            self.unmeasured_bytes += bytes;
            self.budget.used_bytes.fetch_add(bytes, Ordering::Relaxed);
        }
    }

    /// Notes that the state may have another size.
    pub(crate) fn note_change(&mut self, now: Instant) {
        self.due_at.get_or_insert_with(|| {
            let seconds = self
                .budget
                .budget_bytes
                .div_ceil(MEASURED_BYTES_PER_SECOND)
                .clamp(1, 60);
            now + Duration::from_secs(seconds as u64)
        });
    }

    pub(crate) fn due_at(&self) -> Option<Instant> {
        self.due_at
    }

    /// Whether the estimates have become too large a part of what is booked.
    pub(crate) fn is_vague(&self) -> bool {
        self.unmeasured_bytes > self.measured_bytes / UNMEASURED_DIVISOR
    }

    /// Replaces all estimates. The records of all decisions must have been applied.
    pub(crate) fn set_measured(&mut self, measured_bytes: usize) {
        // One wrapping step, so that no other shard sees both figures, or neither.
        let change = measured_bytes.wrapping_sub(self.measured_bytes + self.unmeasured_bytes);
        self.budget.used_bytes.fetch_add(change, Ordering::Relaxed);
        self.budget.lower_base();
        self.measured_bytes = measured_bytes;
        self.unmeasured_bytes = 0;
        self.due_at = None;
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        // Otherwise each shard that comes and goes would renew the reserves that the others have used up.
        let gone = self.loaded_bytes.min(self.measured_bytes);
        let least = self.budget.budget_bytes;
        let lower = |base: usize| Some(base.saturating_sub(gone).max(least));
        let _ = self
            .budget
            .base_bytes
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, lower);
        self.set_measured(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_growth_has_its_own_ceiling() {
        for (growth, ceiling) in [
            (Growth::New, 1000),
            (Growth::Joining, 1250),
            (Growth::Running, 1500),
        ] {
            let mut allowance = Allowance::new(1000, 900);
            assert!(!allowance.try_take(growth, ceiling - 899));
            assert!(allowance.try_take(growth, ceiling - 900));
            assert!(!allowance.try_take(growth, 1));
        }
    }

    /// The bytes that are left for new, joining and running clients.
    fn room(meter: &Meter) -> [usize; 3] {
        [Growth::New, Growth::Joining, Growth::Running].map(|growth| {
            (1..10_000)
                .take_while(|bytes| meter.allowance().try_take(growth, *bytes))
                .count()
        })
    }

    #[test]
    fn the_reserves_lie_on_top_of_what_was_loaded_until_that_is_gone() {
        let budget = Arc::new(CoordinatorBudget::new(1000));
        let own = Meter::new(Arc::clone(&budget), 800);
        assert_eq!(room(&own), [200, 450, 700]);

        let mut taken_over = Meter::new(budget, 1200);
        assert_eq!(room(&own), [0, 250, 500]);

        taken_over.set_measured(1600);
        assert_eq!(room(&own), [0, 0, 100]);

        taken_over.set_measured(400);
        assert_eq!(room(&own), [0, 250, 500]);
        drop(taken_over);
        assert_eq!(room(&own), [200, 450, 700]);
    }

    #[test]
    fn shards_that_come_and_go_do_not_renew_the_reserves() {
        let budget = Arc::new(CoordinatorBudget::new(1000));
        let mut grown = Meter::new(Arc::clone(&budget), 0);
        grown.set_measured(1500);

        for loaded_bytes in [0, 500, 500] {
            assert_eq!(room(&Meter::new(Arc::clone(&budget), loaded_bytes)), [0; 3]);
            assert_eq!(room(&grown), [0; 3]);
        }
    }

    #[test]
    fn what_is_optional_is_refused_without_a_warning() {
        let mut allowance = Allowance::new(1000, 900);
        assert!(allowance.try_take_optional(100));
        assert!(!allowance.try_take_optional(1));
        assert!(!allowance.has_refused);
    }

    #[test]
    fn nothing_is_refused_without_growth_or_without_a_budget() {
        assert!(Allowance::new(1000, 9000).try_take(Growth::New, 0));
        assert!(Allowance::default().try_take(Growth::New, 1 << 30));
    }
}
