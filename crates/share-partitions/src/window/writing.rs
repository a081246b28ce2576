//! What a window stores with the share coordinator, and what it sends to the dead-letter queue.
//!
//! One write runs at a time, and the next one carries everything that has changed in the meantime. Locks are not
//! stored: a new leader delivers acquired records again.

use std::ops::Range;
use std::time::Duration;

use dohle_model::Offset;

use super::{Settings, Window};
use crate::spans::{DeadLetterCause, Lock, Outcome, Persistence, RecordState, Span};

/// The state of records as the share coordinator stores it. Of two states with the same delivery count, it keeps the
/// greater one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(i8)]
pub enum DeliveryState {
    /// The records are to be delivered.
    Available = 0,
    /// The records were processed.
    Acknowledged = 2,
    /// The records wait for their dead letters (KIP-1191).
    Archiving = 3,
    /// The records are not delivered again.
    Archived = 4,
}

impl DeliveryState {
    /// The state with this code. Acquired records, with code 1, have lost their lock and are available.
    #[must_use]
    pub fn from_code(code: i8) -> Option<Self> {
        match code {
            0 | 1 => Some(Self::Available),
            2 => Some(Self::Acknowledged),
            3 => Some(Self::Archiving),
            4 => Some(Self::Archived),
            _ => None,
        }
    }
}

/// Consecutive offsets with the same stored state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateBatch {
    /// The first offset.
    pub first_offset: Offset,
    /// The last offset, inclusive.
    pub last_offset: Offset,
    /// The state.
    pub state: DeliveryState,
    /// The number of deliveries that have ended.
    pub delivery_count: i16,
}

impl StateBatch {
    fn of(span: &Span) -> Self {
        let (state, delivery_count) = match span.state {
            // The end of the previous delivery may not be written yet.
            RecordState::Acquired(_) => (DeliveryState::Available, span.delivery_count - 1),
            RecordState::Available
            | RecordState::Paused(_)
            | RecordState::InTransition(_, Outcome::Available) => {
                (DeliveryState::Available, span.delivery_count)
            }
            RecordState::Acknowledged | RecordState::InTransition(_, Outcome::Acknowledged) => {
                (DeliveryState::Acknowledged, span.delivery_count)
            }
            RecordState::Archiving { .. } | RecordState::InTransition(_, Outcome::Archiving(_)) => {
                (DeliveryState::Archiving, span.delivery_count)
            }
            RecordState::Archived
            | RecordState::Marker
            | RecordState::InTransition(_, Outcome::Archived) => {
                (DeliveryState::Archived, span.delivery_count)
            }
        };

        Self {
            first_offset: Offset(span.offsets.start),
            last_offset: Offset(span.offsets.end - 1),
            state,
            delivery_count,
        }
    }

    /// The offset after all that a stored state has delivered.
    fn end_of(start_offset: Offset, batches: &[Self]) -> Offset {
        batches.last().map_or(start_offset, |last| {
            Offset(last.last_offset.0.saturating_add(1)).max(start_offset)
        })
    }
}

/// A change for the share coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateWrite {
    /// The start offset before the change, as in Kafka. The next write has the one after it.
    pub start_offset: Offset,
    /// How many offsets from `start_offset` on are acknowledged or archived after the change. It is -1 in the first
    /// write of a window that has delivered nothing.
    pub delivery_complete_count: i32,
    /// The offsets that have changed, in ascending order.
    pub batches: Vec<StateBatch>,
    /// The offsets that the write archives or passes as archived, by ascending start. Unless the log confirms that
    /// their batches are intact, the write must not be sent, and the window must be discarded.
    pub unchecked: Vec<Range<Offset>>,
}

/// Consecutive records for the dead-letter queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeadLetterRange {
    /// The first offset.
    pub first_offset: Offset,
    /// The last offset, inclusive.
    pub last_offset: Offset,
    /// How often the records were delivered.
    pub delivery_count: i16,
    /// Why the records go to the dead-letter queue.
    pub cause: DeadLetterCause,
}

impl Window {
    /// Restores a window from the stored state. `batches` are in ascending order. The offsets between them are
    /// available.
    #[must_use]
    pub fn restore(start_offset: Offset, batches: &[StateBatch], settings: &Settings) -> Self {
        let mut window = Self {
            stored_start: Some(start_offset),
            ..Self::new(start_offset)
        };
        for batch in batches {
            let end = window.end();
            let offsets: Range<i64> =
                batch.first_offset.0.max(end)..batch.last_offset.0.saturating_add(1);
            if offsets.is_empty() {
                continue;
            }

            if end < offsets.start {
                window.spans.push(Span::undelivered(end..offsets.start));
            }

            let delivery_count = batch.delivery_count.max(0);
            let outcome = match batch.state {
                DeliveryState::Available => Outcome::Available,
                DeliveryState::Acknowledged => Outcome::Acknowledged,
                // The cause is not stored.
                DeliveryState::Archiving if delivery_count >= settings.delivery_count_limit => {
                    Outcome::Archiving(DeadLetterCause::DeliveryCountExceeded)
                }
                DeliveryState::Archiving => Outcome::Archiving(DeadLetterCause::Rejected),
                DeliveryState::Archived => Outcome::Archived,
            };

            let batch = Some(offsets.clone());
            window.spans.push(Span {
                batch,
                state: outcome.into(),
                delivery_count,
                ..Span::undelivered(offsets)
            });
        }

        window.stored_end = window.end();
        window.advance();
        window
    }

    /// Whether the writes of this window can have led to a stored state. Otherwise the group's offsets were altered or
    /// deleted, which the state epoch does not always show. No write may be running.
    #[must_use]
    pub fn is_stored_as(&self, start_offset: Option<Offset>, batches: &[StateBatch]) -> bool {
        let Some(start_offset) = start_offset else {
            return self.stored_start.is_none();
        };
        // A failed write may have had an effect.
        (self.stored_start..=Some(self.start_offset())).contains(&Some(start_offset))
            && StateBatch::end_of(start_offset, batches).0 >= self.stored_end
    }

    /// The start offset that the share coordinator has confirmed. `None` if it has none.
    #[must_use]
    pub fn stored_start_offset(&self) -> Option<Offset> {
        self.stored_start
    }

    /// How many offsets from the stored start offset on are complete. `None` if there is no such offset.
    #[must_use]
    pub fn delivery_complete_count(&self) -> Option<i32> {
        let passed = self.start.abs_diff(self.stored_start?.0);
        Some(i32::try_from(passed.saturating_add(self.summary().complete)).unwrap_or(i32::MAX))
    }

    /// Makes a write due if the share coordinator has no start offset, and is not about to get one.
    pub fn store_start_offset(&mut self) {
        self.is_start_due |= self.stored_start.is_none() && self.writing.is_none();
    }

    /// The write that stores only where the window has begun, if the share coordinator has no start offset yet. A
    /// window that is discarded needs it, or its successor would apply the reset policy again.
    #[must_use]
    pub fn first_start_write(&self) -> Option<StateWrite> {
        self.stored_start.is_none().then(|| StateWrite {
            start_offset: Offset(self.stored_end),
            delivery_complete_count: 0,
            batches: Vec::new(),
            unchecked: Vec::new(),
        })
    }

    /// Makes a write due if the last one has failed.
    pub fn repeat_failed_write(&mut self) {
        self.is_start_due |= self.has_failed;
    }

    /// Whether [`Self::begin_write`] returns a write.
    #[must_use]
    pub fn is_write_due(&self) -> bool {
        self.writing.is_none()
            && (self.is_start_due
                || self
                    .spans
                    .iter()
                    .any(|span| span.persistence == Persistence::Due))
    }

    /// Returns all changes so far if a write is due and none is running. Report its end with [`Self::end_write`].
    pub fn begin_write(&mut self) -> Option<StateWrite> {
        if !self.is_write_due() {
            return None;
        }

        self.writing = Some(self.start_offset());
        self.is_start_due = false;
        self.has_failed = false;

        let mut batches = Vec::<StateBatch>::new();
        let mut complete = 0_i64;
        for span in self.spans.iter_mut() {
            let batch = StateBatch::of(span);
            if matches!(
                batch.state,
                DeliveryState::Acknowledged | DeliveryState::Archived
            ) {
                complete = complete.saturating_add(span.count());
            }

            if span.persistence == Persistence::Written {
                continue;
            }

            span.persistence = Persistence::Writing;

            match batches.last_mut() {
                Some(last)
                    if last.last_offset.plus(1) == batch.first_offset
                        && (last.state, last.delivery_count)
                            == (batch.state, batch.delivery_count) =>
                {
                    last.last_offset = batch.last_offset;
                }
                _ => batches.push(batch),
            }
        }

        let is_untouched = self.stored_start.is_none() && self.end() == self.stored_end;
        let delivery_complete_count = if is_untouched {
            -1
        } else {
            i32::try_from(complete).unwrap_or(i32::MAX)
        };

        Some(StateWrite {
            start_offset: self.start_offset(),
            delivery_complete_count,
            batches,
            unchecked: self.unchecked.take(),
        })
    }

    /// Completes the transitions of the running write. If it has failed, their members hold the locks again, which may
    /// have expired by now. Other changes remain, and go with the next write.
    pub fn end_write(&mut self, is_written: bool, now: Duration, settings: &Settings) {
        let start_offset = self.writing.take();
        self.has_failed = !is_written;

        if is_written {
            self.stored_start = start_offset;
            self.stored_end =
                start_offset.map_or(self.stored_end, |start| start.0.max(self.stored_end));
        }

        for span in self
            .spans
            .iter_mut()
            .filter(|span| span.persistence == Persistence::Writing)
        {
            if is_written {
                self.stored_end = self.stored_end.max(span.offsets.end);
            }

            span.persistence = if is_written {
                Persistence::Written
            } else {
                Persistence::Failed
            };

            span.state =
                match std::mem::replace(&mut span.state, RecordState::Available) {
                    RecordState::InTransition(lock, outcome) if is_written => settings
                        .backoff
                        .unlock(&lock, outcome, span.delivery_count, now),
                    RecordState::InTransition(lock, outcome) => RecordState::Acquired(Lock {
                        unwritten: Some(outcome),
                        ..lock
                    }),
                    state => state,
                };
        }

        self.advance();

        if settings.backoff.is_on() && self.length() > settings.max_record_locks.into() {
            self.spans.merge_finished();
        }
    }

    /// Returns the records whose dead letters are to be sent now. Report each range with [`Self::end_dead_letters`].
    pub fn begin_dead_letters(&mut self) -> Vec<DeadLetterRange> {
        let mut ranges: Vec<DeadLetterRange> = Vec::new();
        for span in self
            .spans
            .iter_mut()
            .filter(|span| !span.persistence.is_pending())
        {
            if let RecordState::Archiving {
                cause,
                is_being_sent,
            } = &mut span.state
                && !std::mem::replace(is_being_sent, true)
            {
                let first_offset = Offset(span.offsets.start);
                let last_offset = Offset(span.offsets.end - 1);
                let delivery_count = span.delivery_count;
                let cause = *cause;

                match ranges.last_mut() {
                    Some(last)
                        if last.last_offset.plus(1) == first_offset
                            && (last.delivery_count, last.cause) == (delivery_count, cause) =>
                    {
                        last.last_offset = last_offset;
                    }
                    _ => ranges.push(DeadLetterRange {
                        first_offset,
                        last_offset,
                        delivery_count,
                        cause,
                    }),
                }
            }
        }

        ranges
    }

    /// Archives records whose dead letters were written or given up.
    pub fn end_dead_letters(&mut self, range: &DeadLetterRange) {
        for span in self
            .spans
            .isolate(range.first_offset.0..range.last_offset.0 + 1)
        {
            if matches!(span.state, RecordState::Archiving { .. }) {
                span.state = RecordState::Archived;
                span.persistence = Persistence::Due;
            }
        }
    }
}
