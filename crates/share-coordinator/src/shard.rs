//! The share partitions of one partition of `__share_group_state`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dohle_coordinator_runtime::footprint::{block_bytes, entry_bytes, text_bytes};
use dohle_coordinator_runtime::{
    Allowance, Coordinator, Effects, Growth, Input, Now, RecordPosition, ReplayError, Responder,
};
use dohle_model::{LeaderEpoch, PartitionIndex, TopicId};
use dohle_protocol::Writer;
use dohle_protocol::mirrors::{Truncation, Truncations};

use crate::records::{RecordValue, ShareRecord, ShareUpdate};
use crate::state::{self, StoredState};
use crate::{
    InitialState, ShareCoordinatorConfig, SharePartitionKey, ShareState, ShareStateError,
    StateSummary, StateUpdate,
};

const TRUNCATION_RECHECK_DELAY: Duration = Duration::from_millis(500);

/// The topics of the cluster, as far as this broker knows them.
pub trait TopicView: Send + Sync + 'static {
    /// The number of partitions of a topic, or `None` if it does not exist. A shard removes the state of such a topic,
    /// so the view must include every topic that an earlier leader of the shard's log knew.
    fn partition_count(&self, topic_id: TopicId) -> Option<usize>;

    /// The number of partitions of `__share_group_state`, or `None` until it exists.
    fn state_partition_count(&self) -> Option<usize>;

    /// The leader epoch of a partition, if it is known.
    fn leader_epoch(&self, _topic_id: TopicId, _partition: PartitionIndex) -> Option<LeaderEpoch> {
        None
    }

    /// Where and when mirrors have truncated partitions.
    fn truncations(&self) -> Truncations {
        Truncations::new()
    }
}

pub(crate) type StateResponder<T> = Responder<Result<T, ShareStateError>>;

/// An operation on one share partition.
#[derive(Debug)]
pub(crate) enum Operation {
    Initialize(InitialState, StateResponder<()>),
    Read(LeaderEpoch, StateResponder<ShareState>),
    Write(StateUpdate, StateResponder<()>),
    Delete(StateResponder<()>),
    ReadSummary(StateResponder<StateSummary>),
}

#[derive(Debug)]
pub(crate) enum ShareRequest {
    Operate(SharePartitionKey, Operation),
    RemoveDeletedTopics(Responder<()>),
    /// The cluster has these further truncations.
    Truncated(Arc<Truncations>, Responder<()>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ShareTimer {
    ColdSnapshots,
    Pruning,
    /// Time to check that the records for a truncation were appended.
    Truncations,
}

pub(crate) struct ShareShard {
    config: Arc<ShareCoordinatorConfig>,
    topics: Arc<dyn TopicView>,
    states: BTreeMap<SharePartitionKey, StoredState>,
    /// The share partitions with a record that is decided, but not applied. Each record is derived from the state
    /// before it, so the next operation on one of them waits for the append. Operations on different share
    /// partitions share one. After a failed append, a key stays here until its next record or the next pruning,
    /// which costs only an append of its own.
    unapplied: BTreeSet<SharePartitionKey>,
    /// The offset after the last record that was applied.
    end_offset: i64,
}

impl ShareShard {
    pub(crate) fn new(config: Arc<ShareCoordinatorConfig>, topics: Arc<dyn TopicView>) -> Self {
        Self {
            config,
            topics,
            states: BTreeMap::new(),
            unapplied: BTreeSet::new(),
            end_offset: 0,
        }
    }

    fn operate(
        &mut self,
        key: SharePartitionKey,
        operation: Operation,
        now_ms: i64,
        effects: &mut Effects<Self>,
    ) {
        let value = match operation {
            Operation::Initialize(state, responder) => answer(
                self.initialize(&key, state, now_ms, &mut effects.memory),
                responder,
                effects,
            ),
            Operation::Read(epoch, responder) => {
                answer(self.read(&key, epoch, now_ms), responder, effects)
            }
            Operation::Write(update, responder) => {
                // Acknowledgements are never refused, because they are what lets the batches shrink again.
                effects
                    .memory
                    .take(size_of_val(update.state_batches.as_slice()));
                answer(self.write(&key, update, now_ms), responder, effects)
            }
            Operation::Delete(responder) => answer(self.delete(&key), responder, effects),
            Operation::ReadSummary(responder) => {
                answer(self.read_summary(&key), responder, effects)
            }
        };

        if let Some(value) = value {
            self.unapplied.insert(key.clone());
            effects.append(ShareRecord { key, value });
        }
    }

    // The operations check their conditions in Kafka's order, which determines the error if several fail.

    fn initialize(
        &self,
        key: &SharePartitionKey,
        state: InitialState,
        now_ms: i64,
        memory: &mut Allowance,
    ) -> Decision<()> {
        not_negative(key.partition().0, ShareStateError::NEGATIVE_PARTITION)?;
        not_negative(state.state_epoch, ShareStateError::NEGATIVE_STATE_EPOCH)?;

        let earlier = self.states.get(key);
        if let Some(earlier) = earlier {
            earlier.check_state_epoch(state.state_epoch)?;
            if let Some(epoch) = state.offsets_epoch {
                earlier.check_offsets_epoch(epoch)?;
            }
        }
        self.check_exists(key)?;

        // The group exists by now. Its own coordinator refuses new ones.
        if earlier.is_none() && !memory.try_take(Growth::Joining, key_bytes(key)) {
            return Err(ShareStateError::NO_MEMORY);
        }

        let snapshot =
            StoredState::initial_snapshot(earlier, state, self.leader_epoch(key), now_ms);
        Ok(((), Some(RecordValue::Snapshot(snapshot))))
    }

    fn read(
        &self,
        key: &SharePartitionKey,
        leader_epoch: LeaderEpoch,
        now_ms: i64,
    ) -> Decision<ShareState> {
        not_negative(key.partition().0, ShareStateError::NEGATIVE_PARTITION)?;
        not_negative(leader_epoch.0, ShareStateError::NEGATIVE_LEADER_EPOCH)?;

        let state = self
            .states
            .get(key)
            .ok_or(ShareStateError::READ_UNINITIALIZED)?;
        state.check_leader_epoch(leader_epoch)?;
        self.check_exists(key)?;

        let value = state
            .update_for_read(leader_epoch)
            .map(|update| self.record_for(key, state, update, now_ms));
        Ok((state.share_state(), value))
    }

    fn write(&self, key: &SharePartitionKey, update: StateUpdate, now_ms: i64) -> Decision<()> {
        not_negative(key.partition().0, ShareStateError::NEGATIVE_PARTITION)?;
        not_negative(
            update.leader_epoch.0,
            ShareStateError::NEGATIVE_LEADER_EPOCH,
        )?;
        not_negative(update.state_epoch, ShareStateError::NEGATIVE_STATE_EPOCH)?;

        let state = self
            .states
            .get(key)
            .ok_or(ShareStateError::WRITE_UNINITIALIZED)?;
        state.check_leader_epoch(update.leader_epoch)?;
        state.check_state_epoch(update.state_epoch)?;
        if update.is_epoch_current {
            state.check_offsets_epoch(update.leader_epoch)?;
        }
        self.check_exists(key)?;

        if update.state_batches.iter().any(|batch| batch.is_empty()) {
            return Err(ShareStateError::EMPTY_BATCH);
        }

        Ok((
            (),
            Some(self.record_for(
                key,
                state,
                state.update_for_write(update, self.leader_epoch(key)),
                now_ms,
            )),
        ))
    }

    fn delete(&self, key: &SharePartitionKey) -> Decision<()> {
        not_negative(key.partition().0, ShareStateError::NEGATIVE_PARTITION)?;
        self.check_exists(key)?;
        Ok((
            (),
            self.states
                .contains_key(key)
                .then_some(RecordValue::Tombstone),
        ))
    }

    fn read_summary(&self, key: &SharePartitionKey) -> Decision<StateSummary> {
        not_negative(key.partition().0, ShareStateError::NEGATIVE_PARTITION)?;
        self.check_exists(key)?;
        Ok((
            self.states
                .get(key)
                .map_or(StateSummary::UNINITIALIZED, StoredState::summary),
            None,
        ))
    }

    fn record_for(
        &self,
        key: &SharePartitionKey,
        state: &StoredState,
        update: ShareUpdate,
        now_ms: i64,
    ) -> RecordValue {
        let epoch = update
            .leader_epoch
            .max(update.offsets_epoch.unwrap_or_default());
        if self.may_snapshot(key, epoch) {
            state.record_for(update, self.config.updates_per_snapshot, now_ms)
        } else {
            RecordValue::Update(update)
        }
    }

    /// Whether a snapshot may name this leader epoch. It says that the state has followed the truncations up to there,
    /// which this coordinator cannot know while its metadata lags behind that of the leader.
    fn may_snapshot(&self, key: &SharePartitionKey, epoch: LeaderEpoch) -> bool {
        self.leader_epoch(key).is_none_or(|known| epoch <= known)
    }

    fn leader_epoch(&self, key: &SharePartitionKey) -> Option<LeaderEpoch> {
        self.topics.leader_epoch(key.topic_id(), key.partition())
    }

    fn check_exists(&self, key: &SharePartitionKey) -> Result<(), ShareStateError> {
        let count = self.topics.partition_count(key.topic_id()).unwrap_or(0);
        let exists = usize::try_from(key.partition().0).is_ok_and(|index| index < count);
        if exists {
            Ok(())
        } else {
            Err(ShareStateError::UNKNOWN_PARTITION)
        }
    }

    fn remove_deleted_topics(&self, effects: &mut Effects<Self>) {
        effects.allow_split();

        for key in self
            .states
            .keys()
            .filter(|key| self.topics.partition_count(key.topic_id()).is_none())
        {
            tracing::debug!(share_partition = %key, "removing the share state of a deleted topic");
            effects.append(ShareRecord {
                key: key.clone(),
                value: RecordValue::Tombstone,
            });
        }
    }

    /// Moves share partitions back to where a mirror has truncated. They would skip the records that get these offsets.
    fn follow_truncations(
        &mut self,
        truncations: &Truncations,
        concerns: fn(&StoredState, &Truncation) -> bool,
        now: Now,
        effects: &mut Effects<Self>,
    ) {
        for (key, state) in self.states.iter().take_while(|_| !truncations.is_empty()) {
            let of_partition = truncations.get(&(key.topic_id(), key.partition()));
            let due: Vec<_> = of_partition
                .into_iter()
                .flatten()
                .filter(|truncation| concerns(state, truncation))
                .copied()
                .collect();
            let Some(snapshot) = state.truncated_snapshot(&due, now.wall_ms) else {
                continue;
            };

            self.unapplied.insert(key.clone());
            effects.allow_split();
            effects.append(ShareRecord {
                key: key.clone(),
                value: RecordValue::Snapshot(snapshot),
            });
            self.set_timer(ShareTimer::Truncations, now, effects);
        }
    }

    /// Follows the truncations in the metadata that no coordinator has stored the result of.
    fn follow_missed_truncations(&mut self, now: Now, effects: &mut Effects<Self>) {
        let truncations = self.topics.truncations();
        self.follow_truncations(&truncations, StoredState::predates, now, effects);
    }

    /// Repeats old snapshots, which would otherwise keep all later records of the log from being pruned.
    fn write_cold_snapshots(&self, now_ms: i64, effects: &mut Effects<Self>) {
        // The log has then grown little since the last round, and an idle shard must not write for ever.
        if self.states.values().all(StoredState::has_cold_snapshot) {
            return;
        }

        effects.allow_split();

        for (key, state) in &self.states {
            let is_due = state.snapshot_age(now_ms) >= self.config.cold_snapshot_interval;
            if is_due && self.may_snapshot(key, state.newest_epoch()) {
                let value = RecordValue::Snapshot(state.cold_snapshot(now_ms));
                effects.append(ShareRecord {
                    key: key.clone(),
                    value,
                });
            }
        }
    }

    /// Deletes the records before the oldest of the latest snapshots.
    fn prune(&self, effects: &mut Effects<Self>) {
        let first_needed = self
            .states
            .values()
            .map(StoredState::snapshot_offset)
            .min()
            .unwrap_or(self.end_offset);

        if first_needed > 0 {
            effects.delete_records_before(first_needed);
        }
    }

    fn set_timer(&self, timer: ShareTimer, now: Now, effects: &mut Effects<Self>) {
        let interval = match timer {
            ShareTimer::ColdSnapshots => self.config.cold_snapshot_interval,
            ShareTimer::Pruning => self.config.prune_interval,
            ShareTimer::Truncations => TRUNCATION_RECHECK_DELAY,
        };
        effects.set_timer(timer, now.instant + interval);
    }
}

/// The reply to an operation, and the record that it needs.
type Decision<T> = Result<(T, Option<RecordValue>), ShareStateError>;

/// Replies, and returns the record of the decision.
fn answer<T: Send + 'static>(
    decision: Decision<T>,
    responder: StateResponder<T>,
    effects: &mut Effects<ShareShard>,
) -> Option<RecordValue> {
    let (reply, value) = match decision {
        Ok((reply, value)) => (Ok(reply), value),
        Err(error) => (Err(error), None),
    };
    effects.reply(responder, reply);
    value
}

/// The memory of a share partition without batches.
fn key_bytes(key: &SharePartitionKey) -> usize {
    entry_bytes::<SharePartitionKey, StoredState>() + text_bytes(key.group_id())
}

fn not_negative(value: i32, error: ShareStateError) -> Result<(), ShareStateError> {
    if value < 0 { Err(error) } else { Ok(()) }
}

impl Coordinator for ShareShard {
    type Request = ShareRequest;
    type Record = ShareRecord;
    type Timer = ShareTimer;
    type Completion = ();

    fn encode(record: &ShareRecord, key: &mut Writer, value: &mut Writer) -> bool {
        record.encode(key, value)
    }

    fn replay(
        &mut self,
        position: RecordPosition,
        key: &Bytes,
        value: Option<&Bytes>,
    ) -> Result<(), ReplayError> {
        self.apply(ShareRecord::decode(key, value)?, position);
        Ok(())
    }

    // Nothing writes to this topic in a transaction.
    fn end_transaction(&mut self, _producer_id: i64, _is_commit: bool) {}

    fn needs_settled_state(&self, input: &Input<Self>) -> bool {
        match input {
            Input::Request(ShareRequest::Operate(key, _)) => self.unapplied.contains(key),
            // These concern all share partitions.
            Input::Request(ShareRequest::RemoveDeletedTopics(_) | ShareRequest::Truncated(..))
            | Input::Loaded
            | Input::Timer(_) => true,
            Input::Completed(..) => false,
        }
    }

    fn decide(&mut self, input: Input<Self>, now: Now, effects: &mut Effects<Self>) {
        match input {
            Input::Request(ShareRequest::Operate(key, operation)) => {
                self.operate(key, operation, now.wall_ms, effects)
            }
            Input::Request(ShareRequest::RemoveDeletedTopics(responder)) => {
                self.remove_deleted_topics(effects);
                effects.reply(responder, ());
            }
            Input::Request(ShareRequest::Truncated(truncations, responder)) => {
                // Until now, this shard has accepted the offsets of the former records, even from the new leader.
                self.follow_truncations(&truncations, |_, _| true, now, effects);
                effects.reply(responder, ());
            }
            Input::Timer(ShareTimer::Truncations) => self.follow_missed_truncations(now, effects),
            Input::Loaded => {
                // The tombstones of deleted topics come last.
                self.follow_missed_truncations(now, effects);
                self.remove_deleted_topics(effects);
                self.set_timer(ShareTimer::ColdSnapshots, now, effects);
                self.set_timer(ShareTimer::Pruning, now, effects);
            }
            Input::Timer(ShareTimer::ColdSnapshots) => {
                self.write_cold_snapshots(now.wall_ms, effects);
                self.set_timer(ShareTimer::ColdSnapshots, now, effects);
            }
            Input::Timer(ShareTimer::Pruning) => {
                // The state is settled, so these are left from failed appends.
                self.unapplied.clear();
                self.prune(effects);

                // The tombstones may have failed when the topics were deleted.
                self.remove_deleted_topics(effects);
                self.set_timer(ShareTimer::Pruning, now, effects);
            }
            Input::Completed(..) => {}
        }
    }

    fn apply(&mut self, record: ShareRecord, position: RecordPosition) {
        self.unapplied.remove(&record.key);
        self.end_offset = position.offset + 1;
        state::apply(&mut self.states, record, position.offset);
    }

    fn memory_bytes(&self) -> usize {
        self.states
            .iter()
            .map(|(key, state)| key_bytes(key) + block_bytes(state.batches_bytes()))
            .sum()
    }
}
