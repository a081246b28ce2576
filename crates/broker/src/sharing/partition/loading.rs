//! Reads the state of a share partition from its coordinator, and chooses the start offset of a new group.

use std::sync::Arc;
use std::time::Duration;

use dohle_config::OffsetReset;
use dohle_model::{LeaderEpoch, Offset};
use dohle_protocol::ErrorCode;
use dohle_share_coordinator::{
    InitialState, ShareState, ShareStateError, StateUpdate, UNINITIALIZED_START_OFFSET, reconcile,
};
use dohle_share_partitions::{DeliveryState, StateBatch, Window};
use tokio::time::Instant;

use super::writing::refusal;
use super::{Phase, SharePartition};
use crate::fetching::cold_read::offset_for_timestamp;

/// How long the search for the start of a new group waits for remote storage. The next fetch searches again.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(30);

/// Returns the start offset, if there is one, and the batches. Returns `None` if a delivery state is unknown.
pub(super) fn decode(stored: &ShareState) -> Option<(Option<Offset>, Vec<StateBatch>)> {
    let convert = |batch: &dohle_share_coordinator::StateBatch| {
        let first_offset = Offset(batch.first_offset);
        let last_offset = Offset(batch.last_offset);
        let state = DeliveryState::from_code(batch.delivery_state)?;
        Some(StateBatch {
            first_offset,
            last_offset,
            state,
            delivery_count: batch.delivery_count,
        })
    };

    let start_offset =
        (stored.start_offset != UNINITIALIZED_START_OFFSET).then_some(Offset(stored.start_offset));
    let batches = stored
        .state_batches
        .iter()
        .map(convert)
        .collect::<Option<_>>()?;
    Some((start_offset, batches))
}

impl SharePartition {
    pub(super) fn start_loading(self: &Arc<Self>) {
        // `latest` means the moment of the first fetch, however long the coordinator takes.
        let share = Arc::clone(self);
        let latest = self.log.high_watermark();
        let began = self.now();
        self.services.spawn(async move {
            match share.load(latest).await {
                Ok((state_epoch, window)) => share.activate(state_epoch, window, began),
                // Java's consumer would throw this transient error at its application.
                Err(ErrorCode::CoordinatorNotAvailable) => share.end(Phase::Failed(None)),
                Err(error) => share.end(Phase::Failed(Some(error))),
            }
        });
    }

    /// Returns the state epoch and the window.
    async fn load(&self, latest: Offset) -> Result<(i32, Window), ErrorCode> {
        let leader_epoch = self.state.lock().leader_epoch;
        let mut stored = self.read(leader_epoch).await?;
        let is_inherited = stored.offsets_epoch < Some(self.leading_since);

        while let Some(reconciled) = self.reconcile(&stored) {
            let replaced = self.replace(reconciled, leader_epoch).await;
            replaced.map_err(|error| self.load_error(error))?;
            stored = self.read(leader_epoch).await?;
        }

        let Some((start_offset, batches)) = decode(&stored) else {
            tracing::error!(share_partition = %self.key, "the state of a share partition has an unknown delivery state");
            return Err(ErrorCode::UnknownServerError);
        };

        let settings = self.state.lock().settings;
        let mut window = match start_offset {
            Some(start_offset) => Window::restore(start_offset, &batches, &settings.window),
            None => Window::new(
                self.reset_offset(settings.auto_offset_reset, latest)
                    .await?,
            ),
        };

        // Within one leadership, a window has lasted until its pauses were over.
        if is_inherited {
            window.restart_pauses(self.now(), &settings.window);
        }

        Ok((stored.state_epoch, window))
    }

    /// Reads the stored state, which fences earlier leaders.
    async fn read(&self, leader_epoch: LeaderEpoch) -> Result<ShareState, ErrorCode> {
        let stored = self.services.persister.read(&self.key, leader_epoch).await;
        let stored = stored.map_err(|error| self.load_error(error))?;

        // This leader has yet to hear of a later epoch, so its log says nothing about these offsets.
        if stored.offsets_epoch > Some(leader_epoch) {
            return Err(ErrorCode::NotLeaderOrFollower);
        }

        Ok(stored)
    }

    /// The stored state without the records that the log has lost, if it has reached any. Kafka's coordinator stores no
    /// epoch with the offsets, so nothing shows a loss there.
    fn reconcile(&self, stored: &ShareState) -> Option<ShareState> {
        let first_new = self.log.end_of_earlier_epoch(stored.offsets_epoch?)?;
        let reconciled = reconcile(stored, first_new.0)?;

        tracing::warn!(
            group = %self.key.group_id(), partition = %self.log.topic_partition(), reached = stored.end_offset(), %first_new,
            "a share group had gone beyond the end of a log that has lost records; it continues at the first new one"
        );
        Some(reconciled)
    }

    /// Stores a state that has gone back. Only an initialization can lower a start offset or a delivery state.
    async fn replace(
        &self,
        state: ShareState,
        leader_epoch: LeaderEpoch,
    ) -> Result<(), ShareStateError> {
        let persister = &self.services.persister;
        let initial = InitialState {
            state_epoch: state.state_epoch,
            start_offset: state.start_offset,
            offsets_epoch: Some(leader_epoch),
        };
        persister.initialize(&self.key, initial).await?;

        if state.state_batches.is_empty() {
            return Ok(());
        }

        let update = StateUpdate {
            state_epoch: state.state_epoch,
            leader_epoch,
            is_epoch_current: true,
            start_offset: state.start_offset,
            delivery_complete_count: state.delivery_complete_count(),
            state_batches: state.state_batches,
        };
        persister.write(&self.key, update).await
    }

    /// Logs an error of the share coordinator, and returns the code for fetches.
    fn load_error(&self, error: ShareStateError) -> ErrorCode {
        // A member may ask before its group has initialised the partition, or after the offsets were deleted.
        if error.code == ErrorCode::InvalidRequest {
            tracing::debug!(share_partition = %self.key, %error, "a share partition has no state");
        } else {
            tracing::warn!(share_partition = %self.key, %error, "cannot read the state of a share partition");
        }

        refusal(error).code
    }

    /// Applies `share.auto.offset.reset`.
    async fn reset_offset(&self, policy: OffsetReset, latest: Offset) -> Result<Offset, ErrorCode> {
        let age = match policy {
            OffsetReset::Latest => return Ok(latest),
            OffsetReset::Earliest => return Ok(self.log.reader().log_start_offset()),
            OffsetReset::ByDuration(age) => i64::try_from(age.as_millis()).unwrap_or(i64::MAX),
        };

        let now_ms = self.services.environment.clock.now_ms();
        let timestamp = now_ms.saturating_sub(age).max(0);

        let deadline = Instant::now() + SEARCH_TIME_MAX;
        let end = self.log.high_watermark();
        let found = match offset_for_timestamp(&self.log, Some(timestamp), end, deadline).await {
            // Share consumers expect neither of these.
            Err(ErrorCode::RequestTimedOut) => None,
            Err(ErrorCode::UnknownTopicOrPartition) => return Err(ErrorCode::UnknownTopicId),
            found => found?,
        };

        // As in Kafka, the group only starts once there is such a record. Clients ask again.
        found
            .map(|(offset, ..)| offset)
            .ok_or(ErrorCode::OffsetNotAvailable)
    }

    fn activate(self: &Arc<Self>, state_epoch: i32, window: Window, began: Duration) {
        let state = &mut *self.state.lock();
        if state.phase != Phase::Loading {
            return;
        }

        state.phase = Phase::Active;
        state.state_epoch = Some(state_epoch);
        state.window = window;
        // Otherwise the next load would apply the reset policy again, and skip the jobs that have arrived since.
        state.window.store_start_offset();
        state.damage_changes = self.log.reader().damage_changes();
        state.lease.allow_writes(began);
        state.wants_verification = state.lease.is_awaited();

        self.plan_expiry(state);
        self.write_if_due(state);
        self.send_dead_letters(state);
        state.waiters.wake_all();
    }
}
