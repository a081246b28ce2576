//! The records in flight of one share group in one partition.
//!
//! The delivery of all records below the start offset is complete, and none from the end offset on has been delivered.
//! The size of the window includes the finished records in between, so a single unfinished record stops the partition
//! once the window is full. That is different in a group with pauses.

mod acknowledging;
mod acquiring;
mod blocking;
pub(crate) mod pausing;
mod unchecked;
mod writing;

use std::time::Duration;

use dohle_model::Offset;

pub use acquiring::{AcquireLimits, AcquireMode, AcquiredRecords, FetchPlan, LogBatch};
pub use blocking::Blockage;
pub use pausing::Backoff;
pub use writing::{DeadLetterRange, DeliveryState, StateBatch, StateWrite};

use self::unchecked::Unchecked;
use crate::spans::{DeadLetterCause, Lock, Outcome, Persistence, RecordState, Span, Spans};

/// The settings of a group. They may change between any two calls.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Settings {
    /// `share.record.lock.duration.ms`
    pub lock_duration: Duration,
    /// `share.delivery.count.limit`, at least 2.
    pub delivery_count_limit: i16,
    /// `share.partition.max.record.locks`: the size from which on the window takes no new records.
    pub max_record_locks: u32,
    /// `share.renew.acknowledge.enable`
    pub allows_renewal: bool,
    /// Whether the group has a dead-letter queue.
    pub has_dead_letter_queue: bool,
    /// The pauses between the deliveries of a record.
    pub backoff: Backoff,
}

impl Settings {
    /// What becomes of records that cannot be processed.
    fn discarded(&self, cause: DeadLetterCause) -> Outcome {
        if self.has_dead_letter_queue {
            Outcome::Archiving(cause)
        } else {
            Outcome::Archived
        }
    }

    /// What becomes of records whose delivery ends without a result.
    fn released(&self, delivery_count: i16) -> Outcome {
        if delivery_count < self.delivery_count_limit {
            return Outcome::Available;
        }

        self.discarded(DeadLetterCause::DeliveryCountExceeded)
    }

    /// What becomes of records whose lock ends by itself, or with its session.
    fn unlocked(&self, lock: &Lock, delivery_count: i16) -> Outcome {
        lock.unwritten
            .unwrap_or_else(|| self.released(delivery_count))
    }

    /// The number of deliveries from which on a batch is split.
    fn throttled_from(&self) -> i16 {
        (self.delivery_count_limit.saturating_add(1) / 2).max(2)
    }

    /// Whether the delivery with this number is the last one of a record, and must be alone in its response. As in
    /// Kafka, none is with a limit of 2, or a single failure would break up every batch.
    #[must_use]
    pub fn is_delivered_alone(&self, delivery_count: i16) -> bool {
        self.delivery_count_limit > 2 && delivery_count >= self.delivery_count_limit
    }
}

/// A window at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WindowSummary {
    /// The first offset whose delivery is not complete.
    pub start_offset: Offset,
    /// The number of offsets in the window.
    pub in_flight: u64,
    /// The number of offsets in the window that are locked by members.
    pub acquired: u64,
    /// The number of offsets in the window that wait for the end of a pause.
    pub paused: u64,
    /// The number of offsets in the window that are acknowledged or archived.
    pub complete: u64,
    /// The deliveries after the first one of a record, since the window was created.
    pub redeliveries: u64,
    /// The records whose lock has expired, since the window was created.
    pub expired_locks: u64,
}

/// The records in flight of one share group in one partition. Times are durations since any fixed moment.
#[derive(Clone, Debug)]
pub struct Window {
    start: i64,
    /// Every offset from `start` to the end.
    spans: Spans,
    /// The archived offsets that no write has had yet. They may be below `start`.
    unchecked: Unchecked,
    /// The start offset that the share coordinator has confirmed.
    stored_start: Option<Offset>,
    /// The stored start offset and the stored batches are known to reach up to this offset.
    stored_end: i64,
    /// Whether a write is due even if no span needs it.
    is_start_due: bool,
    /// Whether the last write has failed.
    has_failed: bool,
    /// The start offset in the running write, if there is one.
    writing: Option<Offset>,
    /// Whether the last fetch has taken a part of a batch that is split, or a last delivery.
    has_delivered_throttled: bool,
    redeliveries: u64,
    expired_locks: u64,
}

impl Window {
    /// Creates the window of a group for which no start offset is stored yet.
    #[must_use]
    pub fn new(start_offset: Offset) -> Self {
        Self {
            start: start_offset.0,
            spans: Spans::default(),
            unchecked: Unchecked::default(),
            stored_start: None,
            stored_end: start_offset.0,
            is_start_due: false,
            has_failed: false,
            writing: None,
            has_delivered_throttled: false,
            redeliveries: 0,
            expired_locks: 0,
        }
    }

    /// The first offset whose delivery is not complete.
    #[must_use]
    pub fn start_offset(&self) -> Offset {
        Offset(self.start)
    }

    /// The offset after the records in flight.
    fn end(&self) -> i64 {
        self.spans
            .last()
            .map_or(self.start, |span| span.offsets.end)
    }

    /// How many more offsets fit. Negative if whole batches have exceeded the limit, or if it was lowered.
    fn room(&self, settings: &Settings) -> i64 {
        let size = if settings.backoff.is_on() {
            self.unfinished_count()
        } else {
            self.length()
        };
        i64::from(settings.max_record_locks) - size
    }

    /// The number of offsets in the window.
    fn length(&self) -> i64 {
        self.end().saturating_sub(self.start)
    }

    /// Gives up the records that the log no longer has. Acknowledgements of them succeed without an effect.
    pub fn advance_to_log_start(&mut self, log_start_offset: Offset) {
        if log_start_offset.0 > self.start {
            self.start = log_start_offset.0;
            self.spans.remove_below(self.start);
            self.advance();
        }
    }

    /// Moves the start offset past the finished records.
    fn advance(&mut self) {
        if let Some(last) = self
            .spans
            .iter()
            .take_while(|span| span.is_finished())
            .last()
        {
            self.start = last.offsets.end;
            self.spans.remove_below(self.start);
        }

        self.spans.merge();
    }

    /// When the first lock or pause ends. `None` if there is neither.
    #[must_use]
    pub fn next_expiry(&self) -> Option<Duration> {
        let expiry = |span: &Span| match &span.state {
            RecordState::Acquired(lock) => Some(lock.expires),
            RecordState::Paused(until) => Some(*until),
            _ => None,
        };
        self.spans.iter().filter_map(expiry).min()
    }

    /// Ends the locks and the pauses whose time is over. That applies at once, even if the write fails.
    pub fn expire_locks(&mut self, now: Duration, settings: &Settings) {
        for span in self.spans.iter_mut() {
            match &span.state {
                RecordState::Acquired(lock) if lock.expires <= now => {
                    let outcome = settings.unlocked(lock, span.delivery_count);
                    self.unchecked.note_outcome(&span.offsets, outcome);
                    span.state = settings
                        .backoff
                        .unlock(lock, outcome, span.delivery_count, now);
                    span.persistence = Persistence::Due;
                    self.expired_locks += span.count().unsigned_abs();
                }
                RecordState::Paused(until) if *until <= now => span.state = RecordState::Available,
                _ => {}
            }
        }
    }

    /// Describes the window.
    #[must_use]
    pub fn summary(&self) -> WindowSummary {
        let count = |is_counted: fn(&RecordState) -> bool| {
            self.spans
                .iter()
                .filter(|span| is_counted(&span.state))
                .map(|span| span.count().unsigned_abs())
                .sum()
        };

        WindowSummary {
            start_offset: self.start_offset(),
            in_flight: self.end().abs_diff(self.start),
            acquired: count(|state| matches!(state, RecordState::Acquired(_))),
            paused: count(|state| matches!(state, RecordState::Paused(_))),
            complete: count(RecordState::is_terminal),
            redeliveries: self.redeliveries,
            expired_locks: self.expired_locks,
        }
    }

    /// The number of ranges that the window keeps apart.
    #[must_use]
    pub fn span_count(&self) -> usize {
        self.spans.len()
    }

    /// The most ranges that the window can have without a further acquisition: members may acknowledge each acquired
    /// record differently.
    #[must_use]
    pub fn span_count_max(&self) -> usize {
        let parts = |span: &Span| match span.state {
            // The lock applies again if the write of a transition fails.
            RecordState::Acquired(_) | RecordState::InTransition(..) => span.count(),
            _ => 1,
        };

        usize::try_from(self.spans.iter().map(parts).fold(0, i64::saturating_add))
            .unwrap_or(usize::MAX)
    }

    /// Whether the stored state has all but the pauses: no record is acquired, or waits for a write or a dead letter.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.spans.iter().all(|span| {
            (span.is_available() || span.is_paused() || span.state.is_terminal())
                && !span.persistence.is_pending()
        })
    }

    /// Frees the memory of earlier ranges if the present ones need little of it.
    pub fn shrink(&mut self) {
        self.spans.shrink();
    }
}
