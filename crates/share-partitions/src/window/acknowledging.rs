//! Ends deliveries because their member acknowledges them, or because its session has ended.

use std::ops::Range;
use std::time::Duration;

use super::{Settings, Window};
use crate::acknowledgements::{
    AcknowledgeError, AcknowledgeType, AcknowledgementBatch, Acknowledgements,
};
use crate::spans::{DeadLetterCause, Outcome, Persistence, RecordState, Span};

impl Window {
    /// Applies all acknowledgements or none. Returns whether they only take effect with the next write, which renewals
    /// do not need. Offsets below the start offset are ignored, as in Kafka, and so are markers.
    ///
    /// # Errors
    /// If `member` does not hold the lock of an offset, or may not renew it.
    pub fn acknowledge(
        &mut self,
        member: &str,
        acknowledgements: &Acknowledgements,
        now: Duration,
        settings: &Settings,
    ) -> Result<bool, AcknowledgeError> {
        self.check(member, acknowledgements, settings)?;

        let mut needs_write = false;
        for (offsets, kind) in acknowledgements
            .batches()
            .iter()
            .flat_map(AcknowledgementBatch::runs)
        {
            for span in self
                .spans
                .isolate(offsets)
                .iter_mut()
                .filter(|span| span.state != RecordState::Marker)
            {
                let outcome = match kind {
                    AcknowledgeType::Gap => Outcome::Archived,
                    AcknowledgeType::Accept => Outcome::Acknowledged,
                    AcknowledgeType::Release => settings.released(span.delivery_count),
                    AcknowledgeType::Reject => settings.discarded(DeadLetterCause::Rejected),
                    AcknowledgeType::Renew => {
                        if let RecordState::Acquired(lock) = &mut span.state {
                            lock.expires = now + settings.lock_duration;
                            lock.unwritten = None;
                        }
                        continue;
                    }
                };

                self.unchecked.note_outcome(&span.offsets, outcome);
                begin_transition(span, outcome);
                needs_write = true;
            }
        }

        Ok(needs_write)
    }

    fn check(
        &self,
        member: &str,
        acknowledgements: &Acknowledgements,
        settings: &Settings,
    ) -> Result<(), AcknowledgeError> {
        // A batch may start with the last offset of the one before, whose delivery has ended by then.
        let mut ended_until = self.start;
        for batch in acknowledgements
            .batches()
            .iter()
            .filter(|batch| batch.last_offset.0 >= self.start)
        {
            if self.spans.is_empty() {
                return Err(AcknowledgeError::NothingInFlight);
            } else if batch.first_offset.0 >= self.end() {
                return Err(AcknowledgeError::FirstOffsetNotInFlight);
            } else if batch.last_offset.0 >= self.end() {
                return Err(AcknowledgeError::LastOffsetNotInFlight);
            }

            for (offsets, kind) in batch.runs().filter(|(offsets, _)| offsets.end > self.start) {
                if offsets.start.max(self.start) < ended_until {
                    return Err(AcknowledgeError::OffsetNotAcquired);
                }

                self.check_owner(member, offsets.clone())?;

                if kind != AcknowledgeType::Renew {
                    ended_until = offsets.end;
                } else if !settings.allows_renewal {
                    return Err(AcknowledgeError::RenewalDisabled);
                }
            }
        }

        Ok(())
    }

    fn check_owner(&self, member: &str, offsets: Range<i64>) -> Result<(), AcknowledgeError> {
        self.spans.overlapping(offsets).try_for_each(|span| {
            let is_part = |batch: &Range<i64>| {
                batch.start < span.offsets.start || span.offsets.end < batch.end
            };
            match (&span.state, span.batch.as_ref().is_some_and(is_part)) {
                (RecordState::Acquired(lock), _) if *lock.member == *member => Ok(()),
                (RecordState::Marker, _) => Ok(()),
                (RecordState::Acquired(_), false) => Err(AcknowledgeError::BatchOfOtherMember),
                (RecordState::Acquired(_), true) => Err(AcknowledgeError::OffsetOfOtherMember),
                (_, false) => Err(AcknowledgeError::BatchNotAcquired),
                (_, true) => Err(AcknowledgeError::OffsetNotAcquired),
            }
        })
    }

    /// Releases all records of a member, with the next write. Their deliveries still count.
    pub fn release_all(&mut self, member: &str, settings: &Settings) {
        for span in self.spans.iter_mut() {
            if let RecordState::Acquired(lock) = &span.state
                && *lock.member == *member
            {
                let outcome = settings.unlocked(lock, span.delivery_count);
                self.unchecked.note_outcome(&span.offsets, outcome);
                begin_transition(span, outcome);
            }
        }
    }
}

fn begin_transition(span: &mut Span, outcome: Outcome) {
    span.state = match std::mem::replace(&mut span.state, RecordState::Available) {
        RecordState::Acquired(lock) => RecordState::InTransition(lock, outcome),
        other => unreachable!("only acquired records begin a transition, but these are {other:?}"),
    };
    span.persistence = Persistence::Due;
}
