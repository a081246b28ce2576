//! Finds records that wait for their dead letters in the log of a stopped node. Kafka 4.3 cannot continue with them.

use std::collections::BTreeMap;

use bytes::Bytes;
use dohle_coordinator_runtime::ReplayError;
use dohle_protocol::DecodeError;

use crate::SharePartitionKey;
use crate::records::ShareRecord;
use crate::state::{self, StoredState};

/// The delivery state of a record whose dead letter is being written.
const ARCHIVING: i8 = 3;

/// Replays one partition of `__share_group_state` without a coordinator.
#[derive(Debug, Default)]
pub struct ArchivingRecords {
    states: BTreeMap<SharePartitionKey, StoredState>,
}

impl ArchivingRecords {
    /// Replays the next record of the log. Like a coordinator, it skips types and versions that it does not know.
    ///
    /// # Errors
    /// If the record is malformed.
    pub fn note(&mut self, key: &Bytes, value: Option<&Bytes>) -> Result<(), DecodeError> {
        match ShareRecord::decode(key, value) {
            // Offsets only matter for pruning.
            Ok(record) => state::apply(&mut self.states, record, 0),
            Err(ReplayError::UnknownType(_)) => {}
            Err(ReplayError::Malformed(error)) => return Err(error),
        }

        Ok(())
    }

    /// The share partitions that have offsets in the delivery state "archiving".
    pub fn share_partitions(&self) -> impl Iterator<Item = &SharePartitionKey> {
        let is_archiving = |state: &StoredState| {
            state
                .share_state()
                .state_batches
                .iter()
                .any(|batch| batch.delivery_state == ARCHIVING)
        };

        self.states
            .iter()
            .filter(move |(_, state)| is_archiving(state))
            .map(|(key, _)| key)
    }
}
