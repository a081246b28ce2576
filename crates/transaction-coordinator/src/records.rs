//! The records of `__transaction_state`.

use std::sync::Arc;

use bytes::Bytes;
use dohle_coordinator_runtime::ReplayError;
use dohle_protocol::records::decode_versioned;
use dohle_protocol::records::transaction::transaction_log_value::PartitionsSchema;
use dohle_protocol::records::transaction::{TransactionLogKey, TransactionLogValue};
use dohle_protocol::{DecodeError, Message, Reader, Writer};

use crate::transaction::{ProducerIdAndEpoch, TransactionMetadata, TransactionState};

/// The version of the key.
const KEY_VERSION: i16 = 0;

/// The state of a transactional id, or its removal.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct TransactionRecord {
    pub(crate) transactional_id: Arc<str>,
    pub(crate) transaction: Option<TransactionMetadata>,
    /// The version of the value: 0 as long as `transaction.version` is 0, then 1.
    pub(crate) version: i16,
}

impl TransactionRecord {
    /// Writes the key and the value. Returns `false` for a tombstone.
    pub(crate) fn encode(&self, key: &mut Writer, value: &mut Writer) -> bool {
        key.int16(KEY_VERSION);
        key.string(&self.transactional_id, false);

        let Some(transaction) = &self.transaction else {
            return false;
        };

        let partitions =
            transaction
                .partitions
                .iter()
                .map(|(topic, partitions)| PartitionsSchema {
                    topic: topic.as_str().to_owned(),
                    partition_ids: partitions.iter().copied().collect(),
                });

        value.int16(self.version);

        TransactionLogValue {
            producer_id: transaction.producer.id,
            previous_producer_id: transaction.previous_producer_id,
            next_producer_id: transaction.next_producer_id,
            producer_epoch: transaction.producer.epoch,
            next_producer_epoch: -1,
            transaction_timeout_ms: transaction.timeout_ms,
            transaction_status: transaction.state.code(),
            // As in Kafka.
            transaction_partitions: (transaction.state != TransactionState::Empty)
                .then(|| partitions.collect()),
            transaction_last_update_timestamp_ms: transaction.updated_ms,
            transaction_start_timestamp_ms: transaction.started_ms,
            client_transaction_version: transaction.client_version,
            last_producer_epoch: transaction.last_epoch,
        }
        .encode(value, self.version);

        true
    }

    /// Decodes a record from the log.
    pub(crate) fn decode(key: &Bytes, value: Option<&Bytes>) -> Result<Self, ReplayError> {
        let mut reader = Reader::new(key);
        let kind = reader.int16()?;
        if kind != KEY_VERSION {
            return Err(ReplayError::UnknownType(kind));
        }

        let transactional_id = TransactionLogKey::decode(&mut reader, KEY_VERSION)?
            .transactional_id
            .into();
        let Some(value) = value else {
            return Ok(Self {
                transactional_id,
                transaction: None,
                version: 1,
            });
        };

        let version = Reader::new(value).int16()?;
        let value = match decode_versioned::<TransactionLogValue>(value) {
            // A newer release has written it. Kafka ignores it, too.
            Err(DecodeError::Version(version)) => return Err(ReplayError::UnknownType(version)),
            value => value?,
        };
        let state = TransactionState::from_code(value.transaction_status);
        let state = state.ok_or(DecodeError::Malformed(
            "the status of a transaction is unknown",
        ))?;

        let partitions = value.transaction_partitions.unwrap_or_default().into_iter();
        let transaction = TransactionMetadata {
            producer: ProducerIdAndEpoch {
                id: value.producer_id,
                epoch: value.producer_epoch,
            },
            previous_producer_id: value.previous_producer_id,
            next_producer_id: value.next_producer_id,
            last_epoch: value.last_producer_epoch,
            timeout_ms: value.transaction_timeout_ms,
            state,
            partitions: partitions
                .map(|it| (it.topic.into(), it.partition_ids.into_iter().collect()))
                .collect(),
            started_ms: value.transaction_start_timestamp_ms,
            updated_ms: value.transaction_last_update_timestamp_ms,
            client_version: value.client_transaction_version,
        };

        Ok(Self {
            transactional_id,
            transaction: Some(transaction),
            version,
        })
    }
}
