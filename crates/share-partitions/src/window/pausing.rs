//! Pauses between the deliveries of a record, which Kafka does not have.
//!
//! A paused record keeps the start offset back for minutes. So the window of a group with pauses is limited by its
//! unfinished records, and not by its offsets. Its memory is still bounded, because all finished records between two
//! unfinished ones become one span.

use std::time::Duration;

use super::{Settings, Window};
use crate::spans::{Lock, Outcome, RecordState, Span};

/// The number of records that may await a retry and take no room in a window. With the most locks, the stored state
/// then still fits into a batch of 1 MiB.
pub(crate) const PAUSED_RECORDS_MAX: i64 = 10_000;

/// The pauses of a group.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Backoff {
    /// `share.retry.backoff.ms`; zero for no pauses.
    pub first: Duration,
    /// `share.retry.backoff.multiplier`, at least 1.
    pub multiplier: f64,
    /// `share.retry.backoff.max.ms`
    pub max: Duration,
}

impl Backoff {
    /// Whether the group has pauses.
    #[must_use]
    pub fn is_on(&self) -> bool {
        !self.first.is_zero()
    }

    /// The pause after `delivery_count` deliveries.
    fn after(&self, delivery_count: i16) -> Duration {
        let seconds =
            self.first.as_secs_f64() * self.multiplier.powi(i32::from(delivery_count) - 1);
        Duration::try_from_secs_f64(seconds).map_or(self.max, |pause| pause.min(self.max))
    }

    /// The state of records whose lock ends now.
    pub(super) fn unlock(
        &self,
        lock: &Lock,
        outcome: Outcome,
        delivery_count: i16,
        now: Duration,
    ) -> RecordState {
        if lock.is_handed_over {
            outcome.into()
        } else {
            self.apply(outcome, delivery_count, now)
        }
    }

    fn apply(&self, outcome: Outcome, delivery_count: i16, now: Duration) -> RecordState {
        if outcome == Outcome::Available && self.is_on() {
            return RecordState::Paused(now + self.after(delivery_count));
        }

        outcome.into()
    }
}

impl Window {
    /// What counts against `share.partition.max.record.locks` in a group with pauses.
    pub(super) fn unfinished_count(&self) -> i64 {
        let mut retried = 0_i64;
        let mut others = 0_i64;
        for span in self.spans.iter().filter(|span| !span.is_finished()) {
            if span.awaits_retry() {
                retried = retried.saturating_add(span.count());
            } else {
                // One that only waits for its write may be very long, and takes the memory of one record.
                others = others.saturating_add(if span.state.is_terminal() {
                    1
                } else {
                    span.count()
                });
            }
        }

        others.saturating_add((retried - PAUSED_RECORDS_MAX).max(0))
    }

    /// Notes that a member is about to close its session, so that its records get no pause when it releases them.
    ///
    /// A worker that fails also closes, and comes back at once. So only a first delivery is handed over, and only if a
    /// pause can still precede the last one.
    pub fn hand_over(&mut self, member: &str, settings: &Settings) {
        for span in self
            .spans
            .iter_mut()
            .filter(|span| span.delivery_count == 1 && settings.delivery_count_limit > 2)
        {
            if let RecordState::Acquired(lock) = &mut span.state {
                lock.is_handed_over |= *lock.member == *member;
            }
        }
    }

    /// Whether any record waits for the end of its pause.
    #[must_use]
    pub fn has_pauses(&self) -> bool {
        self.spans.iter().any(Span::is_paused)
    }

    /// Begins the pauses of a restored window again, because their ends are not stored.
    pub fn restart_pauses(&mut self, now: Duration, settings: &Settings) {
        for span in self
            .spans
            .iter_mut()
            .filter(|span| span.is_available() && span.delivery_count > 0)
        {
            span.state = settings
                .backoff
                .apply(Outcome::Available, span.delivery_count, now);
        }

        // The write stores this leader's epoch, so that its next window does not begin the pauses once more.
        self.is_start_due |= self.has_pauses();
    }

    /// Makes no running pause last longer than one that begins now, after a change of the settings.
    pub fn shorten_pauses(&mut self, now: Duration, settings: &Settings) {
        for span in self.spans.iter_mut() {
            if let RecordState::Paused(until) = &mut span.state {
                *until = (now + settings.backoff.after(span.delivery_count)).min(*until);
            }
        }
    }
}
