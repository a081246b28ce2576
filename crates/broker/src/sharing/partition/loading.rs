//! Reads the state of a share partition from its coordinator, and chooses the start offset of a new group.

use std::sync::Arc;
use std::time::Duration;

use dohle_config::OffsetReset;
use dohle_model::{LeaderEpoch, Offset};
use dohle_protocol::ErrorCode;
use dohle_share_coordinator::{
    InitialState, ShareState, ShareStateError, UNINITIALIZED_START_OFFSET,
};
use dohle_share_partitions::{DeliveryState, StateBatch, Window};
use tokio::time::Instant;

use super::writing::refusal;
use super::{Phase, Services, SharePartition};
use crate::fetching::cold_read::offset_for_timestamp;

/// The limit on [`unrecorded_reads`](Services::unrecorded_reads), where the entries of deleted groups would pile up.
const UNRECORDED_READS_MAX: usize = 10_000;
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
                Err(error) => share.end(Phase::Failed(error)),
            }
        });
    }

    /// Returns the state epoch and the window. The error is the one for fetches, if any.
    async fn load(&self, latest: Offset) -> Result<(i32, Window), Option<ErrorCode>> {
        let persister = &self.services.persister;
        let key = &self.key;
        let leader_epoch = self.state.lock().leader_epoch;
        let failed = |error| self.load_error(error);

        let (mut read_in, mut stored) = self.read_first(leader_epoch).await.map_err(failed)?;
        let delivered_in = (read_in < self.leading_since).then_some(read_in);

        let window = loop {
            // This leader has yet to hear of a later epoch, so its log says nothing about these offsets.
            if stored.offsets_epoch > Some(leader_epoch) {
                return Err(Some(ErrorCode::NotLeaderOrFollower));
            }

            let (window, is_initialized) = self.restore(&stored, delivered_in).await?;
            if read_in == leader_epoch && !is_initialized {
                break window;
            }

            if is_initialized && let Some(window) = &window {
                stored = ShareState {
                    start_offset: window.start_offset().0,
                    state_batches: Vec::new(),
                    ..stored
                };
            }

            // Until this read, the earlier leader could still write.
            let fenced = persister.read(key, leader_epoch).await.map_err(failed)?;
            let expected = ShareState {
                offsets_epoch: fenced.offsets_epoch,
                ..stored.clone()
            };
            if fenced == expected {
                break window;
            }

            stored = fenced;
            read_in = leader_epoch;
        };

        let settings = self.state.lock().settings;
        let mut window = match window {
            Some(window) => window,
            None => Window::new(
                self.reset_offset(settings.auto_offset_reset, latest)
                    .await?,
            ),
        };

        // Within one leadership, a window has lasted until its pauses were over.
        if delivered_in.is_some() {
            window.restart_pauses(self.now(), &settings.window);
        }

        Ok((stored.state_epoch, window))
    }

    /// Reads the state with the epoch of the leader that has used it last, and also returns that epoch. It alone shows
    /// where the log has lost records, so a read with `leader_epoch` must not replace it until the state is corrected.
    ///
    /// After an initialization, Kafka's coordinator stores the epoch 0 for as long as the same leader reads and writes.
    /// It still fences with the true one, but only until it loads its log again.
    async fn read_first(
        &self,
        leader_epoch: LeaderEpoch,
    ) -> Result<(LeaderEpoch, ShareState), ShareStateError> {
        let Services {
            persister,
            unrecorded_reads,
            ..
        } = &*self.services;
        let stored_epoch = persister.read_summary(&self.key).await?.leader_epoch;
        if stored_epoch >= self.leading_since {
            unrecorded_reads.lock().remove(&self.key);
        } else if unrecorded_reads.lock().get(&self.key) != Some(&self.leading_since) {
            for epoch in [stored_epoch, LeaderEpoch(self.leading_since.0 - 1)] {
                match persister.read(&self.key, epoch).await {
                    Err(error) if error.code == ErrorCode::FencedLeaderEpoch => {}
                    read => return Ok((epoch, read?)),
                }
            }

            let mut reads = unrecorded_reads.lock();
            if reads.len() >= UNRECORDED_READS_MAX {
                reads.pop_first();
            }

            reads.insert(self.key.clone(), self.leading_since);
        }

        Ok((leader_epoch, persister.read(&self.key, leader_epoch).await?))
    }

    /// The window for a stored state, if that has a start offset. Also returns whether the state was initialized again,
    /// because it had gone beyond the end of a shortened log.
    async fn restore(
        &self,
        stored: &ShareState,
        delivered_in: Option<LeaderEpoch>,
    ) -> Result<(Option<Window>, bool), Option<ErrorCode>> {
        let key = &self.key;
        let settings = self.state.lock().settings.window;
        let Some((start_offset, batches)) = decode(stored) else {
            tracing::error!(share_partition = %key, "the state of a share partition has an unknown delivery state");
            return Err(Some(ErrorCode::UnknownServerError));
        };

        let Some(start_offset) = start_offset else {
            return Ok((None, false));
        };

        let mut window = Window::restore(start_offset, &batches, &settings);
        let reached = StateBatch::end_of(start_offset, &batches);

        let delivered_in = if batches.is_empty() {
            None
        } else {
            delivered_in
        };
        let by_deliveries = self.first_new_offset(reached, delivered_in);

        let epoch = stored
            .offsets_epoch
            .filter(|epoch| *epoch < self.leading_since);
        let by_offsets_epoch = epoch
            .and_then(|it| self.log.end_of_earlier_epoch(it))
            .filter(|end| reached > *end);

        let Some(first_new) = by_deliveries.into_iter().chain(by_offsets_epoch).min() else {
            return Ok((Some(window), false));
        };

        tracing::warn!(
            group = %key.group_id(), partition = %self.log.topic_partition(), %reached, %first_new,
            "a share group had gone beyond the end of a log that has lost records; it continues at the first new one"
        );
        window.truncate(first_new);

        let initial = InitialState {
            state_epoch: stored.state_epoch,
            start_offset: window.start_offset().0,
        };
        self.services
            .persister
            .initialize(key, initial)
            .await
            .map_err(|error| self.load_error(error))?;

        Ok((Some(window), true))
    }

    fn load_error(&self, error: ShareStateError) -> Option<ErrorCode> {
        // A member may ask before its group has initialised the partition, or after the offsets were deleted.
        if error.code == ErrorCode::InvalidRequest {
            tracing::debug!(share_partition = %self.key, %error, "a share partition has no state");
        } else {
            tracing::warn!(share_partition = %self.key, %error, "cannot read the state of a share partition");
        }

        // Java's consumer would throw this transient error at its application.
        Some(refusal(error).code).filter(|code| *code != ErrorCode::CoordinatorNotAvailable)
    }

    /// The offset from which on the log has other records than the group knows, if it was shortened below `reached`.
    /// This needs only what Kafka's coordinator stores, and misses a loss before the last change of the leader.
    /// `delivered_in` is the epoch of the stored deliveries, if they are those of an earlier leadership. Without any,
    /// an operator may have set the offset at any time.
    fn first_new_offset(
        &self,
        reached: Offset,
        delivered_in: Option<LeaderEpoch>,
    ) -> Option<Offset> {
        let reader = self.log.reader();

        if let Some(start) = self.log.mirror_epoch_start() {
            let known_end = if delivered_in.is_some() {
                start
            } else {
                reader.log_end_offset()
            };
            return (reached > known_end).then_some(start);
        }

        let end_of = |epoch| self.log.end_offset_for_epoch(epoch).map(|(_, end)| end);
        if self.leading_since.0 <= 0 {
            return None;
        }

        let inherited_end = end_of(LeaderEpoch(self.leading_since.0 - 1))?;

        match delivered_in {
            // The end of that epoch alone proves nothing: a leader may keep the epoch of its read while it leads.
            Some(epoch) if reached > inherited_end => end_of(epoch),
            Some(_) => None,
            None => (reached > reader.log_end_offset()).then_some(inherited_end),
        }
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
        state.lease.allow_writes(began);
        state.wants_verification = state.lease.is_awaited();

        self.plan_expiry(state);
        self.write_if_due(state);
        self.send_dead_letters(state);
        state.waiters.wake_all();
    }
}
