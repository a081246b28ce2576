//! Informs the [sessions](crate::sharing::session) in which a share partition is idle of its first news.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::time::Instant;

use super::{Phase, SharePartition, State};
use crate::sharing::waiters::Marks;

impl SharePartition {
    /// Whether a fetch could find more in the share partition than that it is empty or full.
    pub(in crate::sharing) fn has_news(&self) -> bool {
        // This is not checked under the lock of the state, which the watcher takes.
        let is_current = self.is_current();
        let state = self.state.lock();
        !is_current || state.phase != Phase::Active || self.has_records(&state)
    }

    /// Makes the share partition idle in a session if it has no news, and returns whether it has done so. The next news
    /// then leaves a mark.
    pub(in crate::sharing) fn begin_idleness(
        &self,
        marks: &Arc<Marks>,
        last_fetch: Instant,
    ) -> bool {
        // The session is added first, so that no change falls in between.
        let mut state = self.state.lock();
        state.waiters.add_session(marks);
        self.watcher.is_awaited.store(true, Ordering::SeqCst);
        drop(state);

        let has_news = self.has_news();
        if has_news {
            self.end_idleness(marks, last_fetch);
        }

        !has_news
    }

    /// Ends the idleness in a session. `last_fetch` is when the session last asked for its records.
    pub(in crate::sharing) fn end_idleness(&self, marks: &Marks, last_fetch: Instant) {
        let mut state = self.state.lock();
        state
            .lease
            .note_idle_fetch(last_fetch - self.services.origin);
        state.waiters.remove_session(marks);
        self.stop_watching_if_unawaited(&state);
    }

    pub(super) fn mark(&self, state: &mut State) {
        if state.waiters.has_sessions()
            && let Some(this) = self.watcher.share.upgrade()
        {
            state.waiters.mark(&this);
            self.stop_watching_if_unawaited(state);
        }
    }
}
