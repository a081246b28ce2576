//! The state of one share partition: which record a change needs, and what a record does to it.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::time::Duration;

use dohle_model::LeaderEpoch;
use dohle_protocol::mirrors::Truncation;

use crate::batches::StateBatches;
use crate::records::{RecordValue, ShareRecord, ShareSnapshot, ShareUpdate};
use crate::{
    InitialState, SharePartitionKey, ShareState, ShareStateError, StateSummary, StateUpdate,
    UNINITIALIZED_DELIVERY_COMPLETE_COUNT, UNINITIALIZED_START_OFFSET, reconcile,
};

/// The leader epoch of an update that does not change it.
const NO_LEADER_EPOCH: LeaderEpoch = LeaderEpoch(-1);

/// A share partition as its records describe it.
#[derive(Debug)]
pub(crate) struct StoredState {
    /// The last snapshot with all later updates.
    current: ShareSnapshot,
    /// The highest leader epoch of any record. It outlasts an initialization, whose snapshot has the leader epoch 0.
    leader_epoch_max: LeaderEpoch,
    /// The latest leader epoch that a snapshot names. Updates do not count, because a leader may learn of a truncation
    /// before its coordinator does, and then writes the former offsets in its new epoch.
    snapshots_leader_epoch: LeaderEpoch,
    updates_since_snapshot: usize,
    /// The offset of the first record that a load needs.
    snapshot_offset: i64,
}

impl StoredState {
    /// A state before its first record, which is at `offset`. That record is an update if pruning has removed the
    /// snapshot before it. A later snapshot or tombstone then replaces the incomplete state.
    fn empty(offset: i64) -> Self {
        Self {
            current: ShareSnapshot {
                start_offset: UNINITIALIZED_START_OFFSET,
                ..ShareSnapshot::default()
            },
            leader_epoch_max: LeaderEpoch(0),
            snapshots_leader_epoch: LeaderEpoch(0),
            updates_since_snapshot: 0,
            snapshot_offset: offset,
        }
    }

    fn apply_snapshot(&mut self, snapshot: ShareSnapshot, offset: i64) {
        let leader_epoch_max = self.leader_epoch_max.max(snapshot.leader_epoch);
        let snapshots_leader_epoch = self
            .snapshots_leader_epoch
            .max(snapshot.leader_epoch)
            .max(snapshot.offsets_epoch.unwrap_or_default());

        *self = Self {
            current: snapshot,
            leader_epoch_max,
            snapshots_leader_epoch,
            updates_since_snapshot: 0,
            snapshot_offset: offset,
        };
    }

    fn apply_update(&mut self, update: &ShareUpdate) {
        self.leader_epoch_max = self.leader_epoch_max.max(update.leader_epoch);
        self.updates_since_snapshot += 1;
        merge(&mut self.current, update);
    }

    pub(crate) fn snapshot_offset(&self) -> i64 {
        self.snapshot_offset
    }

    /// The size of the batches in memory.
    pub(crate) fn batches_bytes(&self) -> usize {
        size_of_val(self.current.state_batches.as_slice())
    }

    pub(crate) fn share_state(&self) -> ShareState {
        let ShareSnapshot {
            state_epoch,
            start_offset,
            ref state_batches,
            offsets_epoch,
            ..
        } = self.current;

        ShareState {
            state_epoch,
            start_offset,
            state_batches: state_batches.as_slice().to_vec(),
            offsets_epoch,
        }
    }

    pub(crate) fn summary(&self) -> StateSummary {
        let ShareSnapshot {
            state_epoch,
            leader_epoch,
            start_offset,
            delivery_complete_count,
            offsets_epoch,
            ..
        } = self.current;

        StateSummary {
            state_epoch,
            leader_epoch,
            start_offset,
            delivery_complete_count,
            offsets_epoch,
        }
    }

    pub(crate) fn check_leader_epoch(
        &self,
        leader_epoch: LeaderEpoch,
    ) -> Result<(), ShareStateError> {
        if leader_epoch < self.leader_epoch_max {
            Err(ShareStateError::FENCED_LEADER_EPOCH)
        } else {
            Ok(())
        }
    }

    /// Fences offsets from an earlier leader epoch than the stored ones, although no successor has read those yet.
    /// They would be mistaken for offsets of the successor's log.
    pub(crate) fn check_offsets_epoch(&self, epoch: LeaderEpoch) -> Result<(), ShareStateError> {
        if Some(epoch) < self.current.offsets_epoch {
            Err(ShareStateError::FENCED_LEADER_EPOCH)
        } else {
            Ok(())
        }
    }

    pub(crate) fn check_state_epoch(&self, state_epoch: i32) -> Result<(), ShareStateError> {
        if state_epoch < self.current.state_epoch {
            Err(ShareStateError::FENCED_STATE_EPOCH)
        } else {
            Ok(())
        }
    }

    /// The latest leader epoch that the partition is known to have. `in_metadata` may lag.
    fn known_epoch(&self, in_metadata: Option<LeaderEpoch>) -> Option<LeaderEpoch> {
        in_metadata
            .max(Some(self.leader_epoch_max))
            .max(self.current.offsets_epoch)
    }

    /// The snapshot that replaces `earlier`, or begins a share partition. `in_metadata` is the partition's leader
    /// epoch.
    pub(crate) fn initial_snapshot(
        earlier: Option<&Self>,
        state: InitialState,
        in_metadata: Option<LeaderEpoch>,
        now_ms: i64,
    ) -> ShareSnapshot {
        let has_start_offset = state.start_offset != UNINITIALIZED_START_OFFSET;
        let known_epoch = earlier.map_or(in_metadata, |earlier| earlier.known_epoch(in_metadata));

        ShareSnapshot {
            snapshot_epoch: earlier.map_or(0, Self::next_snapshot_epoch),
            state_epoch: state.state_epoch,
            leader_epoch: LeaderEpoch(0),
            start_offset: state.start_offset,
            delivery_complete_count: if has_start_offset {
                0
            } else {
                UNINITIALIZED_DELIVERY_COMPLETE_COUNT
            },
            create_timestamp_ms: now_ms,
            write_timestamp_ms: now_ms,
            state_batches: StateBatches::default(),
            offsets_epoch: state.offsets_epoch.or(known_epoch),
        }
    }

    /// The update that stores the epoch of a leader that reads the state, unless it is stored already.
    pub(crate) fn update_for_read(&self, leader_epoch: LeaderEpoch) -> Option<ShareUpdate> {
        // The highest epoch would not do here: after an initialization, it is only in records that pruning will remove.
        (leader_epoch != self.current.leader_epoch).then(|| ShareUpdate {
            snapshot_epoch: self.current.snapshot_epoch,
            leader_epoch,
            start_offset: self.current.start_offset,
            delivery_complete_count: self.current.delivery_complete_count,
            state_batches: StateBatches::default(),
            offsets_epoch: self.current.offsets_epoch,
        })
    }

    /// The update for a write. A write that arrives late lowers neither the start offset nor the delivery complete
    /// count. `in_metadata` is the partition's leader epoch. It counts only for a leader that does not send its own
    /// once that has risen, because it may be the epoch of a successor with a shorter log.
    pub(crate) fn update_for_write(
        &self,
        write: StateUpdate,
        in_metadata: Option<LeaderEpoch>,
    ) -> ShareUpdate {
        let current = &self.current;
        let start_offset = write.start_offset.max(current.start_offset);
        let in_metadata = if write.is_epoch_current {
            None
        } else {
            in_metadata
        };
        ShareUpdate {
            snapshot_epoch: current.snapshot_epoch,
            leader_epoch: current.leader_epoch,
            start_offset,
            delivery_complete_count: match write.start_offset.cmp(&current.start_offset) {
                Ordering::Less => current.delivery_complete_count,
                Ordering::Equal => current
                    .delivery_complete_count
                    .max(write.delivery_complete_count),
                Ordering::Greater => write.delivery_complete_count,
            },
            state_batches: StateBatches::combined(write.state_batches, start_offset),
            offsets_epoch: self.known_epoch(in_metadata).max(Some(write.leader_epoch)),
        }
    }

    /// The record for an update: the update itself, or a snapshot with it if the last one has enough updates.
    pub(crate) fn record_for(
        &self,
        update: ShareUpdate,
        updates_per_snapshot: usize,
        now_ms: i64,
    ) -> RecordValue {
        if self.updates_since_snapshot < updates_per_snapshot {
            return RecordValue::Update(update);
        }

        let mut snapshot = ShareSnapshot {
            create_timestamp_ms: now_ms,
            ..self.cold_snapshot(now_ms)
        };
        merge(&mut snapshot, &update);

        RecordValue::Snapshot(snapshot)
    }

    /// Whether the last snapshot was written only because the one before was old.
    pub(crate) fn has_cold_snapshot(&self) -> bool {
        self.current.create_timestamp_ms != self.current.write_timestamp_ms
    }

    /// The time since the last snapshot.
    pub(crate) fn snapshot_age(&self, now_ms: i64) -> Duration {
        Duration::from_millis(
            u64::try_from(now_ms.saturating_sub(self.current.write_timestamp_ms)).unwrap_or(0),
        )
    }

    /// A snapshot that changes nothing.
    pub(crate) fn cold_snapshot(&self, now_ms: i64) -> ShareSnapshot {
        ShareSnapshot {
            snapshot_epoch: self.next_snapshot_epoch(),
            write_timestamp_ms: now_ms,
            ..self.current.clone()
        }
    }

    /// The latest leader epoch that a snapshot of this state would name.
    pub(crate) fn newest_epoch(&self) -> LeaderEpoch {
        let offsets_epoch = self.current.offsets_epoch.unwrap_or_default();
        self.current.leader_epoch.max(offsets_epoch)
    }

    /// Whether this state is older than a truncation, and has yet to follow it.
    pub(crate) fn predates(&self, truncation: &Truncation) -> bool {
        self.snapshots_leader_epoch < truncation.leader_epoch
    }

    /// The snapshot without the offsets that these truncations have removed, unless there are no truncations. Even a
    /// share partition that has not reached them needs one, so that it no longer [predates](Self::predates) them.
    pub(crate) fn truncated_snapshot(
        &self,
        truncations: &[Truncation],
        now_ms: i64,
    ) -> Option<ShareSnapshot> {
        let end = truncations
            .iter()
            .map(|truncation| truncation.end.0)
            .min()?;

        // This fences a leader that has yet to learn of the truncation, and would write its start offset back.
        let leader_epoch = truncations
            .iter()
            .map(|truncation| truncation.leader_epoch)
            .fold(self.current.leader_epoch, LeaderEpoch::max);

        // A coordinator of release 0.4.0 compares the times instead, and would follow the truncation again.
        let after_ms = truncations
            .iter()
            .map(|truncation| truncation.at_ms.saturating_add(1))
            .fold(now_ms, i64::max);

        let mut snapshot = ShareSnapshot {
            leader_epoch,
            create_timestamp_ms: after_ms,
            ..self.cold_snapshot(after_ms)
        };

        if let Some(reconciled) = reconcile(&self.share_state(), end) {
            snapshot.start_offset = reconciled.start_offset;
            snapshot.state_batches = reconciled.batches();
            snapshot.delivery_complete_count = reconciled.delivery_complete_count();
        }

        Some(snapshot)
    }

    fn next_snapshot_epoch(&self) -> i32 {
        self.current.snapshot_epoch.wrapping_add(1)
    }
}

/// Applies the record at `offset` to the state of its share partition.
pub(crate) fn apply(
    states: &mut BTreeMap<SharePartitionKey, StoredState>,
    record: ShareRecord,
    offset: i64,
) {
    let ShareRecord { key, value } = record;
    let empty = || StoredState::empty(offset);

    match value {
        RecordValue::Snapshot(snapshot) => states
            .entry(key)
            .or_insert_with(empty)
            .apply_snapshot(snapshot, offset),
        RecordValue::Update(update) => states
            .entry(key)
            .or_insert_with(empty)
            .apply_update(&update),
        RecordValue::Tombstone => {
            states.remove(&key);
        }
    }
}

/// Applies an update as Kafka does, so that both derive the same state from a log. Kafka 4.3 writes updates that lower
/// the start offset.
fn merge(snapshot: &mut ShareSnapshot, update: &ShareUpdate) {
    if update.start_offset != UNINITIALIZED_START_OFFSET {
        snapshot.start_offset = update.start_offset;
    }

    if update.leader_epoch != NO_LEADER_EPOCH {
        snapshot.leader_epoch = update.leader_epoch;
    }

    snapshot.delivery_complete_count = update.delivery_complete_count;
    snapshot.offsets_epoch = update.offsets_epoch;
    snapshot
        .state_batches
        .update(&update.state_batches, snapshot.start_offset);
}
