//! Says why a window delivers no further record of its log.

use dohle_model::Offset;
use dohle_protocol::share_groups::BlockingCause;

use super::pausing::PAUSED_RECORDS_MAX;
use super::{Settings, Window};
use crate::spans::{RecordState, Span};

/// What keeps a group from the later records of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Blockage {
    /// The first record whose delivery is not complete.
    pub offset: Offset,
    /// Why the window is full.
    pub cause: BlockingCause,
}

impl Window {
    /// What blocks the window. `None` if the window has room, if it reaches `log_end`, or if members are at work on
    /// most of it.
    #[must_use]
    pub fn blockage(&self, log_end: Offset, settings: &Settings) -> Option<Blockage> {
        if self.room(settings) > 0 || self.end() >= log_end.0 {
            return None;
        }

        let count = |is_counted: fn(&Span) -> bool| -> i64 {
            self.spans
                .iter()
                .filter(|span| is_counted(span))
                .map(Span::count)
                .sum()
        };

        let awaits_letter = |span: &Span| matches!(span.state, RecordState::Archiving { .. });
        let cause = if settings.backoff.is_on() {
            // Finished records take no room, so no single record fills such a window.
            if count(Span::is_paused) > PAUSED_RECORDS_MAX {
                BlockingCause::Pauses
            } else if count(awaits_letter) > i64::from(settings.max_record_locks) / 2 {
                BlockingCause::DeadLetters
            } else {
                return None;
            }
        } else if count(|span| span.state.is_terminal()) + count(awaits_letter) <= self.length() / 2
        {
            return None;
        } else if self.spans.first().is_some_and(awaits_letter) {
            BlockingCause::DeadLetters
        } else {
            BlockingCause::Record
        };

        Some(Blockage {
            offset: self.start_offset(),
            cause,
        })
    }
}
