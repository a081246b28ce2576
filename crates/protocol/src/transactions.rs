//! Transactions in the log of a partition: the markers that end them, and the conditions for their batches (KIP-98).

use bytes::Bytes;

use crate::record_batch::{BatchBuilder, BatchHeader, records};

/// The version of key and value of a marker's record.
const VERSION: i16 = 0;
const ABORT: i16 = 0;
const COMMIT: i16 = 1;
/// The type of the control record with which a mirror ends. Kafka does not have it.
pub const PRODUCER_RESET: i16 = 10000;
/// The producer of placeholders. No cluster gives out this id.
const PLACEHOLDER_PRODUCER_ID: i64 = i64::MAX;

/// The end of a producer's transaction in a partition, written by the transaction coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionMarker {
    /// Whether the transaction was committed, not aborted.
    pub is_commit: bool,
    /// The epoch of the coordinator.
    pub coordinator_epoch: i32,
}

impl TransactionMarker {
    /// Builds a control batch with the marker. `timestamp` is in milliseconds.
    #[must_use]
    pub fn encode(&self, producer_id: i64, producer_epoch: i16, timestamp: i64) -> Bytes {
        self.add_to(
            BatchBuilder::default().producer(producer_id, producer_epoch, -1),
            timestamp,
        )
    }

    fn add_to(self, batch: BatchBuilder, timestamp: i64) -> Bytes {
        let kind = if self.is_commit { COMMIT } else { ABORT };
        let key = [VERSION.to_be_bytes(), kind.to_be_bytes()].concat();
        let value = [
            &VERSION.to_be_bytes()[..],
            &self.coordinator_epoch.to_be_bytes(),
        ]
        .concat();

        let mut batch = batch.transactional().control();
        batch.record(timestamp, Some(&key), Some(&value), &[]);
        batch.build()
    }

    /// Decodes the marker of a whole control batch. Returns `None` for other control batches, and for one whose record
    /// was removed by compaction.
    #[must_use]
    pub fn decode(batch: &[u8]) -> Option<Self> {
        if !BatchHeader::decode(batch).ok()?.is_control() {
            return None;
        }

        let record = records(&Bytes::copy_from_slice(batch))
            .ok()?
            .into_iter()
            .next()?;
        let (_, kind) = record.key.as_deref()?.split_first_chunk::<2>()?;
        let is_commit = match i16::from_be_bytes(*kind.first_chunk()?) {
            ABORT => false,
            COMMIT => true,
            _ => return None,
        };

        let (_, epoch) = record.value.as_deref()?.split_first_chunk::<2>()?;
        Some(Self {
            is_commit,
            coordinator_epoch: i32::from_be_bytes(*epoch.first_chunk()?),
        })
    }
}

/// Builds the control batch after which a partition knows no producers. `timestamp` is in milliseconds.
#[must_use]
pub fn encode_producer_reset(timestamp: i64) -> Bytes {
    let key = [VERSION.to_be_bytes(), PRODUCER_RESET.to_be_bytes()].concat();
    let mut batch = BatchBuilder::default().control();
    // As long as the value of a marker, for clients that decode every control record as one.
    batch.record(timestamp, Some(&key), Some(&[0; 6]), &[]);
    batch.build()
}

/// Builds a batch that takes up `offsets` offsets, at least one, and has no effect. `timestamp` is in milliseconds.
///
/// It commits a transaction that does not exist. A batch without records would be plainer, but it makes kafka-go start
/// again near offset 0. `@platformatic/kafka` fails at an abort whose transaction is not listed.
#[must_use]
pub fn encode_placeholder(offsets: i32, timestamp: i64) -> Bytes {
    let marker = TransactionMarker {
        is_commit: true,
        coordinator_epoch: 0,
    };

    // Some clients continue after the last record, and not after the batch.
    marker.add_to(
        BatchBuilder::default()
            .producer(PLACEHOLDER_PRODUCER_ID, 0, -1)
            .after_gap(offsets - 1),
        timestamp,
    )
}

impl BatchHeader {
    /// Whether this batch of a topic clears the producer state. All other control batches of topics have a producer.
    #[must_use]
    pub fn is_producer_reset(&self) -> bool {
        self.is_control() && !self.has_producer_id()
    }

    /// Whether this batch only [takes up offsets](encode_placeholder).
    #[must_use]
    pub fn is_placeholder(&self) -> bool {
        self.is_control() && self.producer_id == PLACEHOLDER_PRODUCER_ID
    }
}

/// The condition under which a batch of a transaction, or a marker, is appended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TransactionCheck {
    /// The producer's transaction is already open in the partition.
    #[default]
    IsOpen,
    /// Like [`Self::IsOpen`], but the coordinator has also added the partition to the transaction that it knows.
    IsOpenAndAdded,
    /// The coordinator has confirmed that the partition belongs to the transaction. The number is that of the
    /// verification, which must still be the latest one (KIP-890).
    Verified(u32),
    /// No condition, except for the producer's epoch.
    Nothing,
    /// The marker has a higher epoch than the batches of the transaction, as from version 2 of the feature
    /// `transaction.version` on.
    HasNewEpoch,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record_batch::crc_is_right;

    #[test]
    fn placeholder_has_its_marker_at_its_last_offset() {
        for offsets in [1, 5, 1 << 30] {
            let batch = encode_placeholder(offsets, 1000);
            let header = BatchHeader::decode(&batch).unwrap();
            assert!(crc_is_right(&batch) && header.is_placeholder() && !header.is_producer_reset());
            assert_eq!(header.last_offset(), i64::from(offsets) - 1);
            assert_eq!(records(&batch).unwrap()[0].offset, header.last_offset());
            assert!(TransactionMarker::decode(&batch).is_some());
        }
    }

    #[test]
    fn markers_are_read_back() {
        for is_commit in [true, false] {
            let marker = TransactionMarker {
                is_commit,
                coordinator_epoch: 5,
            };
            let batch = marker.encode(7, 2, 1000);
            assert!(crc_is_right(&batch));

            let header = BatchHeader::decode(&batch).unwrap();
            assert!(header.is_control() && header.is_transactional());
            assert_eq!(
                (
                    header.producer_id,
                    header.producer_epoch,
                    header.base_sequence
                ),
                (7, 2, -1)
            );
            assert_eq!(TransactionMarker::decode(&batch), Some(marker));
        }

        let mut data = BatchBuilder::default().producer(7, 2, 0).transactional();
        data.record(0, Some(&[0, 0, 0, 1]), Some(&[0; 6]), &[]);
        assert_eq!(
            TransactionMarker::decode(&data.build()),
            None,
            "not a control batch"
        );

        let mut other = BatchBuilder::default().control();
        other.record(0, Some(&[0, 0, 0, 2]), Some(&[0; 6]), &[]);
        assert_eq!(
            TransactionMarker::decode(&other.build()),
            None,
            "a change of the leader"
        );
    }
}
