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
        while let Some(is_verified) = self.begin_turn() {
            // The coordinator would mistake a write of a deleted group's window for one of its successor.
            let verified = if is_verified {
                Ok(())
            } else {
                self.read_again().await
            };
            let verified = verified.inspect_err(|error| self.note_failure(error));

            let Some((update, acknowledgements)) = self.begin_write() else {
                if verified.is_ok()
                    && let Err(error) = self.write_nothing().await
                {
                    self.note_failure(&error);
                }

                continue;
            };

            let sent = self.now();
            let result = match verified {
                Ok(()) => self
                    .services
                    .persister
                    .write(&self.key, update)
                    .await
                    .inspect_err(|it| self.note_failure(it)),
                failed => failed,
            };

            self.end_write(result.is_ok(), sent);
            self.reply(acknowledgements, &result.map_err(refusal));
        }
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

    /// Ends the task if it has nothing to do. Otherwise returns whether the stored state is known to be the window's.
    fn begin_turn(&self) -> Option<bool> {
        let current_epoch = self.current_epoch();
        let mut state = self.state.lock();
        if std::mem::take(&mut state.wants_verification) || state.window.is_write_due() {
            // Only a read stores a raised epoch, by which the next leader finds the end of this one's records.
            let is_verified =
                state.lease.allows_writes(self.now()) && current_epoch <= Some(state.leader_epoch);
            return Some(is_verified || !self.services.persister.stores_state());
        }

        state.is_writing = false;
        let acknowledgements = std::mem::take(&mut state.unwritten);
        drop(state);

        // If there are any, the start of the log has passed their records.
        self.reply(acknowledgements, &Ok(()));
        self.settled.notify_waiters();
        None
    }

    /// Returns the next write and the acknowledgements in it.
    fn begin_write(&self) -> Option<(StateUpdate, Vec<UnwrittenAcknowledgement>)> {
        let mut state = self.state.lock();
        let StateWrite {
            start_offset,
            delivery_complete_count,
            batches,
        } = state.window.begin_write()?;
        let state_batches = batches.into_iter().map(|batch| StateBatch {
            first_offset: batch.first_offset.0,
            last_offset: batch.last_offset.0,
            delivery_state: batch.state as i8,
            delivery_count: batch.delivery_count,
        });

        let update = StateUpdate {
            state_epoch: state.state_epoch.expect("only a loaded window changes"),
            leader_epoch: state.leader_epoch,
            is_epoch_current: true,
            start_offset: start_offset.0,
            delivery_complete_count,
            state_batches: state_batches.collect(),
        };

        Some((update, std::mem::take(&mut state.unwritten)))
    }

    fn end_write(self: &Arc<Self>, is_written: bool, sent: Duration) {
        let state = &mut *self.state.lock();
        let now = self.now();
        let settings = state.settings.window;
        state.window.end_write(is_written, now, &settings);
        self.count_ranges(state);

        if is_written {
            self.renew_lease(state, sent);
        } else {
            self.check_locks_at(state, now + WRITE_RETRY_DELAY);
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
