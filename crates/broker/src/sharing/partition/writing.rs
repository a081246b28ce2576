//! Writes the changes of a share partition to its coordinator, and its dead letters to their topic.

use std::sync::Arc;
use std::time::Duration;

use dohle_protocol::ErrorCode;
use dohle_share_coordinator::{ShareStateError, StateBatch, StateUpdate};
use dohle_share_partitions::{DeadLetterRange, StateWrite};

use super::{Phase, Refusal, SharePartition, State, UnwrittenAcknowledgement};
use crate::sharing::dead_letters::{DeadLetters, LeadershipEnded};

/// The delay before a failed write is repeated, unless an acknowledgement needs one earlier.
const WRITE_RETRY_DELAY: Duration = Duration::from_secs(5);

/// What a client learns of an error of the share coordinator.
pub(super) fn refusal(error: ShareStateError) -> Refusal {
    let code = match error.code {
        ErrorCode::NotCoordinator
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::CoordinatorLoadInProgress => ErrorCode::CoordinatorNotAvailable,
        ErrorCode::FencedLeaderEpoch | ErrorCode::FencedStateEpoch => {
            ErrorCode::NotLeaderOrFollower
        }
        ErrorCode::UnknownTopicOrPartition => ErrorCode::UnknownTopicOrPartition,
        _ => ErrorCode::UnknownServerError,
    };

    Refusal::new(code, error.message)
}

/// Whether an error means that the stored state no longer continues the window: another leader has read it, or it was
/// altered or deleted.
fn is_fencing(error: &ShareStateError) -> bool {
    matches!(
        error.code,
        ErrorCode::FencedLeaderEpoch
            | ErrorCode::FencedStateEpoch
            | ErrorCode::InvalidRequest
            | ErrorCode::UnknownTopicOrPartition
    )
}

/// The update with which a leader stores a write of its window.
fn state_update(state: &State, write: StateWrite) -> StateUpdate {
    let state_batches = write.batches.into_iter().map(|batch| StateBatch {
        first_offset: batch.first_offset.0,
        last_offset: batch.last_offset.0,
        delivery_state: batch.state as i8,
        delivery_count: batch.delivery_count,
    });

    StateUpdate {
        state_epoch: state.state_epoch.expect("only a loaded window changes"),
        leader_epoch: state.leader_epoch,
        is_epoch_current: true,
        start_offset: write.start_offset.0,
        delivery_complete_count: write.delivery_complete_count,
        state_batches: state_batches.collect(),
    }
}

impl SharePartition {
    /// Starts the task that writes and verifies the state, unless it runs or has nothing to do.
    pub(super) fn write_if_due(self: &Arc<Self>, state: &mut State) {
        self.count_ranges(state);
        if !state.is_writing && (state.wants_verification || state.window.is_write_due()) {
            state.is_writing = true;
            self.services.spawn(Arc::clone(self).write());
        }
    }

    /// The task that writes and verifies the state. It runs until nothing is left to do.
    async fn write(self: Arc<Self>) {
        while self.begin_turn() {
            match self.begin_write() {
                Some((write, acknowledgements)) => {
                    let result = self.store(write).await;
                    self.reply(acknowledgements, &result);
                }
                None => self.verify_window().await,
            }
        }
    }

    /// Compares the window with the stored state, and renews the lease if records wait for that.
    async fn verify_window(self: &Arc<Self>) {
        let verified = match self.confirm_window().await {
            // A write that has become due renews the lease, too.
            Ok(true) if !self.state.lock().window.is_write_due() => self.write_nothing().await,
            confirmed => confirmed.map(drop),
        };

        if let Err(error) = verified {
            self.note_failure(&error);
        }
    }

    /// Carries out a write that the window has begun. Returns the answer to its acknowledgements.
    async fn store(self: &Arc<Self>, mut write: StateWrite) -> Result<(), Refusal> {
        let unchecked = std::mem::take(&mut write.unchecked);
        if let Err(doubt) = self.check_batches(unchecked).await {
            let first_start = self.state.lock().window.first_start_write();
            if let Some(first_start) = first_start {
                // `send` has logged an error, and the acknowledgements fail in any case.
                let _ = self.send(first_start).await;
            }

            self.discard_doubtful_window(&doubt);
            return Err(doubt.refusal());
        }

        match self.send(write).await {
            Ok(Some(sent)) => {
                self.end_write(Some(sent));
                Ok(())
            }
            Ok(None) => Err(ErrorCode::NotLeaderOrFollower.into()),
            Err(error) => {
                self.end_write(None);
                Err(refusal(error))
            }
        }
    }

    /// Sends a write to the share coordinator. Returns when it was sent, or `None` if the window was discarded instead.
    async fn send(
        self: &Arc<Self>,
        write: StateWrite,
    ) -> Result<Option<Duration>, ShareStateError> {
        let note_failure = |error: &ShareStateError| self.note_failure(error);
        if !self.confirm_window().await.inspect_err(note_failure)? {
            return Ok(None);
        }

        let update = state_update(&self.state.lock(), write);
        let sent = self.now();
        let written = self.services.persister.write(&self.key, update).await;
        written.inspect_err(note_failure)?;

        Ok(Some(sent))
    }

    fn note_failure(&self, error: &ShareStateError) {
        if !is_fencing(error) {
            tracing::warn!(share_partition = %self.key, %error, "cannot read or write the state of a share partition");
            return;
        }

        tracing::info!(share_partition = %self.key, %error, "a share partition is fenced");

        // Another leader writes the letters.
        if error.code != ErrorCode::FencedLeaderEpoch {
            self.warn_of_dropped_letters(&self.state.lock());
        }

        self.close();
    }

    /// Returns whether the task has something to do, and otherwise ends it.
    fn begin_turn(&self) -> bool {
        let mut state = self.state.lock();
        if std::mem::take(&mut state.wants_verification) || state.window.is_write_due() {
            return true;
        }

        state.is_writing = false;
        let acknowledgements = std::mem::take(&mut state.unwritten);
        drop(state);

        // If there are any, the start of the log has passed their records.
        self.reply(acknowledgements, &Ok(()));
        self.settled.notify_waiters();
        false
    }

    /// Returns the next write and the acknowledgements in it.
    fn begin_write(&self) -> Option<(StateWrite, Vec<UnwrittenAcknowledgement>)> {
        let mut state = self.state.lock();
        let write = state.window.begin_write()?;
        Some((write, std::mem::take(&mut state.unwritten)))
    }

    /// Completes the running write. `sent` is its time if it has succeeded.
    fn end_write(self: &Arc<Self>, sent: Option<Duration>) {
        let state = &mut *self.state.lock();
        let now = self.now();
        let settings = state.settings.window;
        let is_written = sent.is_some();
        state.window.end_write(is_written, now, &settings);
        self.count_ranges(state);

        match sent {
            Some(sent) => self.renew_lease(state, sent),
            None => self.check_locks_at(state, now + WRITE_RETRY_DELAY),
        }

        if !is_written || settings.backoff.is_on() {
            self.plan_expiry(state);
        }

        self.send_dead_letters(state);
        self.wake_next(state);
    }

    pub(super) fn reply(
        &self,
        acknowledgements: Vec<UnwrittenAcknowledgement>,
        result: &Result<(), Refusal>,
    ) {
        for UnwrittenAcknowledgement { reply, counts } in acknowledgements {
            if result.is_ok() {
                self.services.count_acknowledged(counts);
            }
            // The connection may have closed.
            let _ = reply.send(result.clone());
        }
    }

    /// Starts sending the dead letters that are due, unless earlier ones are being sent.
    pub(super) fn send_dead_letters(self: &Arc<Self>, state: &mut State) {
        if state.phase != Phase::Active || state.dead_letter_task.is_some() {
            return;
        }

        let ranges = state.window.begin_dead_letters();
        if ranges.is_empty() {
            return;
        }

        let share = Arc::clone(self);
        state.dead_letter_task = Some(self.services.spawn(async move {
            let group_id = Arc::clone(share.key.group_id());
            let source = Arc::clone(&share.log);
            let letters = DeadLetters {
                group_id,
                source,
                ranges: ranges.clone(),
            };
            match share.services.dead_letters.write(letters).await {
                Ok(()) => share.archive(&ranges),
                Err(LeadershipEnded) => share.close(),
            }
        }));
    }

    fn archive(self: &Arc<Self>, ranges: &[DeadLetterRange]) {
        let state = &mut *self.state.lock();
        if state.dead_letter_task.take().is_some() {
            for range in ranges {
                state.window.end_dead_letters(range);
            }

            self.write_if_due(state);
            self.send_dead_letters(state);
            self.wake_next(state);
            self.settled.notify_waiters();
        }
    }
}
