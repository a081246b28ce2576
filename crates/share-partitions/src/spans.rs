//! The states of consecutive offsets. They are kept by range, so the work depends on the number of different states,
//! and not on the number of records.

use std::ops::{Deref, DerefMut, Range};
use std::sync::Arc;
use std::time::Duration;

/// The spans for which an empty window keeps its memory. A broker may have very many idle windows.
const IDLE_CAPACITY: usize = 8;

/// Why records go to the dead-letter queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeadLetterCause {
    /// A member has rejected them.
    Rejected,
    /// The records' last permitted delivery has failed.
    DeliveryCountExceeded,
}

/// The acquisition lock of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Lock {
    pub(crate) member: Arc<str>,
    pub(crate) expires: Duration,
    /// What the member has said in an acknowledgement that could not be written. Unless it says something else, that
    /// applies when the lock ends, because a failure of the broker is not a failure of the record.
    pub(crate) unwritten: Option<Outcome>,
    /// Whether the member is closing its session. What it releases then has not failed, and gets no pause.
    pub(crate) is_handed_over: bool,
}

/// How a delivery ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Available,
    Acknowledged,
    Archiving(DeadLetterCause),
    Archived,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RecordState {
    Available,
    /// A delivery has failed, and the records are available from this time on. They are stored as available.
    Paused(Duration),
    Acquired(Lock),
    /// The outcome takes effect once it is written. The lock applies again if the write fails.
    InTransition(Lock, Outcome),
    Acknowledged,
    /// The records wait for their dead letters.
    Archiving {
        cause: DeadLetterCause,
        is_being_sent: bool,
    },
    Archived,
    /// Archived, because there is no record. A member was told that it has acquired the offsets, and may acknowledge
    /// them.
    Marker,
}

impl RecordState {
    /// Whether the delivery of the records is complete.
    pub(crate) fn is_terminal(&self) -> bool {
        matches!(self, Self::Acknowledged | Self::Archived | Self::Marker)
    }
}

impl From<Outcome> for RecordState {
    fn from(outcome: Outcome) -> Self {
        match outcome {
            Outcome::Available => Self::Available,
            Outcome::Acknowledged => Self::Acknowledged,
            Outcome::Archiving(cause) => Self::Archiving {
                cause,
                is_being_sent: false,
            },
            Outcome::Archived => Self::Archived,
        }
    }
}

/// Whether the share coordinator knows a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Persistence {
    /// The coordinator knows the state, or does not need to.
    Written,
    /// The state goes with the next write, but does not cause one.
    Deferred,
    /// The state causes a write.
    Due,
    /// The state is part of the running write.
    Writing,
    /// A write of the state has failed. It goes with the next one, and nothing builds on it until then.
    Failed,
}

impl Persistence {
    /// Whether the state still needs a write.
    pub(crate) fn is_pending(self) -> bool {
        matches!(self, Self::Due | Self::Writing | Self::Failed)
    }
}

/// Consecutive offsets in the same state.
#[derive(Clone, Debug)]
pub(crate) struct Span {
    /// The offsets, of which there is at least one.
    pub(crate) offsets: Range<i64>,
    /// The offsets that were first acquired together with these, and are delivered together again: Kafka's in-flight
    /// batch. `None` if nothing is known of a delivery.
    pub(crate) batch: Option<Range<i64>>,
    pub(crate) state: RecordState,
    pub(crate) delivery_count: i16,
    pub(crate) persistence: Persistence,
}

impl Span {
    /// Offsets that have never been delivered.
    pub(crate) fn undelivered(offsets: Range<i64>) -> Self {
        let state = RecordState::Available;
        let persistence = Persistence::Written;
        Self {
            offsets,
            batch: None,
            state,
            delivery_count: 0,
            persistence,
        }
    }

    /// The number of offsets.
    pub(crate) fn count(&self) -> i64 {
        self.offsets.end.saturating_sub(self.offsets.start)
    }

    pub(crate) fn is_available(&self) -> bool {
        matches!(self.state, RecordState::Available)
    }

    pub(crate) fn is_paused(&self) -> bool {
        matches!(self.state, RecordState::Paused(_))
    }

    /// Whether the records have failed, and wait for the end of a pause or for a member.
    pub(crate) fn awaits_retry(&self) -> bool {
        self.is_paused() || (self.is_available() && self.delivery_count > 0)
    }

    /// Whether the start offset may pass the span.
    pub(crate) fn is_finished(&self) -> bool {
        self.state.is_terminal() && !self.persistence.is_pending()
    }

    /// Archives offsets without a record to deliver. No write is needed, because the next leader would find the same in
    /// the log.
    pub(crate) fn skip(&mut self) {
        self.state = RecordState::Archived;
        self.persistence = Persistence::Deferred;
    }

    fn is_like(&self, other: &Self) -> bool {
        (self.delivery_count, self.persistence) == (other.delivery_count, other.persistence)
            && self.state == other.state
            && (self.batch == other.batch || self.state.is_terminal())
    }
}

/// Spans in ascending order, each of which starts where the one before ends.
#[derive(Clone, Debug, Default)]
pub(crate) struct Spans(Vec<Span>);

impl Spans {
    /// Adds a span that starts at the end of the last one.
    pub(crate) fn push(&mut self, span: Span) {
        debug_assert!(
            !span.offsets.is_empty()
                && self
                    .last()
                    .is_none_or(|last| last.offsets.end == span.offsets.start)
        );

        self.0.push(span);
    }

    /// The position of the first span that ends after `offset`.
    fn position(&self, offset: i64) -> usize {
        self.partition_point(|span| span.offsets.end <= offset)
    }

    /// The spans that have any of `offsets`. The first and the last one may have others, too.
    pub(crate) fn overlapping(&self, offsets: Range<i64>) -> impl Iterator<Item = &Span> {
        let end = if offsets.is_empty() {
            i64::MIN
        } else {
            offsets.end
        };

        self[self.position(offsets.start)..]
            .iter()
            .take_while(move |span| span.offsets.start < end)
    }

    /// Makes `offset` a border between spans, and returns the position of the span after it.
    fn split_at(&mut self, offset: i64) -> usize {
        let at = self.position(offset);
        let Some(span) = self
            .0
            .get_mut(at)
            .filter(|span| span.offsets.start < offset)
        else {
            return at;
        };

        let rest = Span {
            offsets: offset..span.offsets.end,
            ..span.clone()
        };
        span.offsets.end = offset;
        self.0.insert(at + 1, rest);

        at + 1
    }

    /// The spans with exactly those of `offsets` that are here.
    pub(crate) fn isolate(&mut self, offsets: Range<i64>) -> &mut [Span] {
        if offsets.is_empty() {
            return &mut [];
        }

        let first = self.split_at(offsets.start);
        let end = self.split_at(offsets.end);
        &mut self.0[first..end]
    }

    /// Removes the offsets below `offset`.
    pub(crate) fn remove_below(&mut self, offset: i64) {
        let below = self.split_at(offset);
        self.0.drain(..below);
        if self.0.is_empty() {
            self.0.shrink_to(IDLE_CAPACITY);
        }
    }

    /// Frees unused memory, but not so eagerly that steady traffic allocates.
    pub(crate) fn shrink(&mut self) {
        let kept = 2 * self.0.len().max(IDLE_CAPACITY);
        if self.0.capacity() > 2 * kept {
            self.0.shrink_to(kept);
        }
    }

    /// Joins neighbours that no longer differ.
    pub(crate) fn merge(&mut self) {
        self.0.dedup_by(|next, kept| {
            let is_like = kept.is_like(next);
            if is_like {
                kept.offsets.end = next.offsets.end;
            }
            is_like
        });
    }

    /// Joins finished neighbours, however they have ended. The next write does the same to the stored batches: the
    /// joined span has the highest delivery count and state of its parts, so the share coordinator prefers it.
    pub(crate) fn merge_finished(&mut self) {
        self.0.dedup_by(|next, kept| {
            if !kept.is_finished() || !next.is_finished() {
                return false;
            }

            if !kept.is_like(next) {
                kept.persistence = Persistence::Deferred;
                kept.delivery_count = kept.delivery_count.max(next.delivery_count);

                // A member may yet acknowledge a marker.
                if kept.state == RecordState::Acknowledged || next.state == RecordState::Marker {
                    kept.state = next.state.clone();
                }
            }

            kept.offsets.end = next.offsets.end;
            true
        });
    }
}

impl Deref for Spans {
    type Target = [Span];

    fn deref(&self) -> &[Span] {
        &self.0
    }
}

impl DerefMut for Spans {
    fn deref_mut(&mut self) -> &mut [Span] {
        &mut self.0
    }
}
