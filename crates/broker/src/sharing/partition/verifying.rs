//! Renews the [lease](crate::sharing::lease) of a share partition, and loads it again if its state was replaced.

use std::sync::Arc;
use std::time::Duration;

use dohle_model::{LeaderEpoch, Offset};
use dohle_protocol::ErrorCode;
use dohle_share_coordinator::{ShareStateError, StateUpdate};
use dohle_share_partitions::Window;
use tokio::time::timeout_at;

use super::loading::decode;
use super::{Phase, Refusal, SharePartition, State};

impl SharePartition {
    pub(super) fn has_lease(&self, state: &State, now: Duration) -> bool {
        state.lease.is_valid(now) || !self.services.persister.stores_state()
    }

    /// The epoch that this leadership has by now. `None` if it has ended.
    fn current_epoch(&self) -> Option<LeaderEpoch> {
        let epoch = self.log.leader_epoch()?;

        // This is checked last, so that the epoch cannot be that of a later leadership.
        let is_same_leadership = self.log.leading_since() == Some(self.leading_since);
        is_same_leadership.then_some(epoch)
    }

    /// Reads the state again for a member that is new to the partition. The group may have been empty, while a session
    /// that was never closed has kept the window.
    pub(in crate::sharing) fn verify(self: &Arc<Self>) {
        self.start_verifying(&mut self.state.lock());
    }

    /// Reads the state again if the window outlasts the group's sessions, so that it does not outlast the group, too.
    pub(in crate::sharing) fn verify_if_waiting(self: &Arc<Self>) {
        let state = &mut *self.state.lock();
        if state.dead_letter_task.is_some() || state.window.has_pauses() {
            self.start_verifying(state);
        }
    }

    pub(super) fn start_verifying(self: &Arc<Self>, state: &mut State) {
        if state.phase == Phase::Active && !self.has_lease(state, self.now()) {
            state.wants_verification = true;
            self.write_if_due(state);
        }
    }

    /// Whether a verification that began at `since` is not overdue.
    pub(in crate::sharing) fn is_lease_expected(&self, since: Duration) -> bool {
        self.now() < since + self.state.lock().lease.wait_max()
    }

    /// Waits until the verification that began at `since` has succeeded, or is overdue.
    pub(in crate::sharing) async fn wait_for_lease(&self, since: Duration) {
        let renewed = self.renewed.notified();
        let is_missing = !self.has_lease(&self.state.lock(), self.now());
        if is_missing {
            let wait_max = self.state.lock().lease.wait_max();
            let _ = timeout_at(self.services.origin + since + wait_max, renewed).await;
        }
    }

    /// Notes that the coordinator has confirmed the window, in a write from the time `sent`.
    pub(super) fn renew_lease(&self, state: &mut State, sent: Duration) {
        if state.lease.renew(sent, self.now()) {
            self.renewed.notify_waiters();
        }
    }

    /// Makes sure that the stored state is the window's, because the coordinator would mistake a write of a deleted
    /// group's window for one of its successor. Returns false if it has discarded the window. No write may be on its
    /// way.
    pub(super) async fn confirm_window(self: &Arc<Self>) -> Result<bool, ShareStateError> {
        let sent = self.now();
        let current_epoch = self.current_epoch();

        // Only a read stores a raised epoch, by which the next leader finds the end of this one's records.
        let is_confirmed = {
            let state = self.state.lock();
            state.lease.allows_writes(sent) && current_epoch <= Some(state.leader_epoch)
        };
        if is_confirmed || !self.services.persister.stores_state() {
            return Ok(true);
        }

        let leader_epoch = current_epoch.unwrap_or_else(|| self.state.lock().leader_epoch);
        let stored = self
            .services
            .persister
            .read(&self.key, leader_epoch)
            .await?;

        let state = &mut *self.state.lock();
        state.leader_epoch = leader_epoch;

        if state.state_epoch == Some(stored.state_epoch)
            && decode(&stored)
                .is_some_and(|(start, batches)| state.window.is_stored_as(start, &batches))
        {
            state.lease.allow_writes(sent);
            return Ok(true);
        }

        tracing::info!(share_partition = %self.key, "the offsets of a share partition were altered or deleted");
        self.warn_of_dropped_letters(state);

        if self.discard_window(state, &ErrorCode::NotLeaderOrFollower.into()) {
            self.start_loading();
        }

        Ok(false)
    }

    /// Gives up the window with its locks, and refuses the acknowledgements that wait. Returns whether the caller has
    /// to load another one.
    pub(super) fn discard_window(&self, state: &mut State, refusal: &Refusal) -> bool {
        self.reply(std::mem::take(&mut state.unwritten), &Err(refusal.clone()));

        state.abort_tasks();
        state.state_epoch = None;
        state.window = Window::new(Offset(0));
        state.wants_verification = false;

        let is_active = state.phase == Phase::Active;
        if is_active {
            state.phase = Phase::Loading;
            self.mark(state);
        }

        is_active
    }

    /// Renews the lease with a write that changes nothing, if records wait for that. A coordinator that was replaced
    /// cannot commit it.
    pub(super) async fn write_nothing(&self) -> Result<(), ShareStateError> {
        let update = {
            let state = self.state.lock();
            if state.phase != Phase::Active || !state.lease.is_awaited() {
                return Ok(());
            }

            let Some(state_epoch) = state.state_epoch else {
                return Ok(());
            };

            StateUpdate::empty(
                state_epoch,
                state.leader_epoch,
                state.window.delivery_complete_count(),
            )
        };

        let sent = self.now();
        self.services.persister.write(&self.key, update).await?;

        let state = &mut *self.state.lock();
        self.renew_lease(state, sent);
        self.wake_next(state);
        Ok(())
    }

    pub(super) fn warn_of_dropped_letters(&self, state: &State) {
        if state.dead_letter_task.is_some() {
            tracing::warn!(
                share_partition = %self.key,
                "dead letters that were waiting are dropped, because the offsets of their group were altered or deleted"
            );
        }
    }
}
