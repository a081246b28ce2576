//! Decides whether a share partition can give its room in a limited memory to another one without losing anything.

use std::time::Duration;

use tokio::time::Instant;

use super::{Phase, SharePartition, State};

/// How long a share partition keeps its room in any case. This limits the reads of the state while too many take turns.
const TENURE: Duration = Duration::from_secs(10);

impl SharePartition {
    /// The place of the share partition among those that can be unloaded, if it is one of them. The lowest goes first:
    /// one that has ended, then one for which no fetch waits, then the oldest.
    pub(in crate::sharing) fn unloading_rank(&self) -> Option<(bool, bool, Instant)> {
        let state = &*self.state.lock();
        self.is_dispensable(state).then_some((
            state.phase == Phase::Active,
            !state.waiters.is_empty(),
            self.opened,
        ))
    }

    /// Closes the share partition if the stored state continues its window, and returns whether it has.
    pub(in crate::sharing) fn unload(&self) -> bool {
        let mut state = self.state.lock();
        let is_stored =
            state.phase != Phase::Active || state.window.stored_start_offset().is_some();
        if !is_stored || !self.is_dispensable(&state) {
            return false;
        }

        // The phase changes under the same lock, so that no fetch acquires records in between.
        state.phase = Phase::Closed;
        drop(state);
        self.close();
        true
    }

    fn is_dispensable(&self, state: &State) -> bool {
        state.is_settled()
            && match state.phase {
                Phase::Loading => false,
                Phase::Active => {
                    !state.is_claimed && self.opened.elapsed() >= TENURE && state.window.is_idle()
                }
                Phase::Failed(_) | Phase::Closed => true,
            }
    }
}
