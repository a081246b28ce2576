//! The records of `__share_group_state`.

use bytes::Bytes;
use dohle_coordinator_runtime::ReplayError;
use dohle_model::{LeaderEpoch, PartitionIndex, TopicId};
use dohle_protocol::records::decode_versioned;
use dohle_protocol::records::share::{
    ShareSnapshotKey, ShareSnapshotValue, ShareUpdateKey, ShareUpdateValue, share_snapshot_value,
    share_update_value,
};
use dohle_protocol::{DecodeError, Message, Reader, Writer};

use crate::batches::StateBatches;
use crate::state::StoredState;
use crate::{InitialState, SharePartitionKey, StateBatch};

/// The version of all keys and values.
const VERSION: i16 = 0;

/// Converts state batches to a type with the same fields. Each schema has a type of its own.
macro_rules! converted {
    ($batches:expr, $($target:ident)::+) => {
        $batches
            .iter()
            .map(|batch| $($target)::+ {
                first_offset: batch.first_offset,
                last_offset: batch.last_offset,
                delivery_state: batch.delivery_state,
                delivery_count: batch.delivery_count,
            })
            .collect()
    };
}

/// The whole state of a share partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ShareSnapshot {
    /// Counts the snapshots of the share partition.
    pub(crate) snapshot_epoch: i32,
    pub(crate) state_epoch: i32,
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) start_offset: i64,
    pub(crate) delivery_complete_count: i32,
    /// When the last snapshot with a change was written.
    pub(crate) create_timestamp_ms: i64,
    /// When this snapshot was written. Later than the other timestamp in a cold snapshot.
    pub(crate) write_timestamp_ms: i64,
    pub(crate) state_batches: StateBatches,
    /// See [`ShareState::offsets_epoch`](crate::ShareState::offsets_epoch).
    pub(crate) offsets_epoch: Option<LeaderEpoch>,
}

/// A change to the snapshot before it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ShareUpdate {
    pub(crate) snapshot_epoch: i32,
    /// The new leader epoch, or -1 if it does not change.
    pub(crate) leader_epoch: LeaderEpoch,
    /// The new start offset, or -1 if it does not change.
    pub(crate) start_offset: i64,
    pub(crate) delivery_complete_count: i32,
    pub(crate) state_batches: StateBatches,
    /// The epoch that replaces the snapshot's `offsets_epoch`, even if it is unknown.
    pub(crate) offsets_epoch: Option<LeaderEpoch>,
}

/// What a record says about its share partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RecordValue {
    Snapshot(ShareSnapshot),
    Update(ShareUpdate),
    Tombstone,
}

/// A record of `__share_group_state`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ShareRecord {
    pub(crate) key: SharePartitionKey,
    pub(crate) value: RecordValue,
}

/// The key and the value of the record that gives a share partition of a new cluster its start offset, or -1.
#[must_use]
pub fn restored_record(key: SharePartitionKey, start_offset: i64, now_ms: i64) -> (Bytes, Bytes) {
    let state = InitialState {
        state_epoch: 0,
        start_offset,
        offsets_epoch: None,
    };
    let value = RecordValue::Snapshot(StoredState::initial_snapshot(None, state, None, now_ms));

    let mut key_bytes = Writer::new();
    let mut value_bytes = Writer::new();
    ShareRecord { key, value }.encode(&mut key_bytes, &mut value_bytes);
    (key_bytes.into_bytes(), value_bytes.into_bytes())
}

impl ShareRecord {
    /// Writes the key and the value. Returns `false` for a tombstone.
    pub(crate) fn encode(&self, key: &mut Writer, value: &mut Writer) -> bool {
        key.int16(match self.value {
            RecordValue::Snapshot(_) | RecordValue::Tombstone => ShareSnapshotKey::TYPE,
            RecordValue::Update(_) => ShareUpdateKey::TYPE,
        });

        // The generated keys would need a copy of the group id.
        key.string(self.key.group_id(), false);
        key.uuid(self.key.topic_id().0);
        key.int32(self.key.partition().0);
        value.int16(VERSION);

        match &self.value {
            RecordValue::Snapshot(snapshot) => ShareSnapshotValue {
                snapshot_epoch: snapshot.snapshot_epoch,
                state_epoch: snapshot.state_epoch,
                leader_epoch: snapshot.leader_epoch.0,
                start_offset: snapshot.start_offset,
                delivery_complete_count: snapshot.delivery_complete_count,
                create_timestamp: snapshot.create_timestamp_ms,
                write_timestamp: snapshot.write_timestamp_ms,
                state_batches: converted!(
                    snapshot.state_batches.as_slice(),
                    share_snapshot_value::StateBatch
                ),
                offsets_epoch: snapshot.offsets_epoch.map_or(-1, |epoch| epoch.0),
            }
            .encode(value, VERSION),
            RecordValue::Update(update) => ShareUpdateValue {
                snapshot_epoch: update.snapshot_epoch,
                leader_epoch: update.leader_epoch.0,
                start_offset: update.start_offset,
                delivery_complete_count: update.delivery_complete_count,
                state_batches: converted!(
                    update.state_batches.as_slice(),
                    share_update_value::StateBatch
                ),
                offsets_epoch: update.offsets_epoch.map_or(-1, |epoch| epoch.0),
            }
            .encode(value, VERSION),
            RecordValue::Tombstone => return false,
        }

        true
    }

    /// Decodes a record from the log.
    pub(crate) fn decode(key: &Bytes, value: Option<&Bytes>) -> Result<Self, ReplayError> {
        let mut reader = Reader::new(key);
        let value = match (reader.int16()?, value) {
            (ShareSnapshotKey::TYPE, Some(value)) => {
                RecordValue::Snapshot(snapshot(decode_value(value)?))
            }
            (ShareSnapshotKey::TYPE, None) => RecordValue::Tombstone,
            (ShareUpdateKey::TYPE, Some(value)) => {
                RecordValue::Update(update(decode_value(value)?))
            }
            (kind, _) => return Err(ReplayError::UnknownType(kind)),
        };

        // Both types of keys have the same fields.
        let key = ShareSnapshotKey::decode(&mut reader, VERSION)?;
        let key = SharePartitionKey::new(
            key.group_id,
            TopicId(key.topic_id),
            PartitionIndex(key.partition),
        );
        Ok(Self { key, value })
    }
}

fn decode_value<M: Message>(value: &Bytes) -> Result<M, ReplayError> {
    decode_versioned(value).map_err(|error| match error {
        // A newer release has written it. Kafka ignores it, too.
        DecodeError::Version(version) => ReplayError::UnknownType(version),
        error => error.into(),
    })
}

fn snapshot(value: ShareSnapshotValue) -> ShareSnapshot {
    ShareSnapshot {
        snapshot_epoch: value.snapshot_epoch,
        state_epoch: value.state_epoch,
        leader_epoch: LeaderEpoch(value.leader_epoch),
        start_offset: value.start_offset,
        delivery_complete_count: value.delivery_complete_count,
        create_timestamp_ms: value.create_timestamp,
        write_timestamp_ms: value.write_timestamp,
        state_batches: StateBatches::combined(
            converted!(value.state_batches, StateBatch),
            value.start_offset,
        ),
        offsets_epoch: (value.offsets_epoch >= 0).then_some(LeaderEpoch(value.offsets_epoch)),
    }
}

fn update(value: ShareUpdateValue) -> ShareUpdate {
    ShareUpdate {
        snapshot_epoch: value.snapshot_epoch,
        leader_epoch: LeaderEpoch(value.leader_epoch),
        start_offset: value.start_offset,
        delivery_complete_count: value.delivery_complete_count,
        state_batches: StateBatches::combined(
            converted!(value.state_batches, StateBatch),
            value.start_offset,
        ),
        offsets_epoch: (value.offsets_epoch >= 0).then_some(LeaderEpoch(value.offsets_epoch)),
    }
}
