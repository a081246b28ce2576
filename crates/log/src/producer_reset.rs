//! The batches with which a leader ends the transactions and producers of a cluster that it no longer hears from.

use bytes::Bytes;
use dohle_model::{LeaderEpoch, Offset};
use dohle_protocol::record_batch::BatchHeader;
use dohle_protocol::transactions::{TransactionMarker, encode_producer_reset};

use crate::following::FollowError;
use crate::partition_log::PartitionLog;
use crate::producer_state::ProducerStates;

/// The batches that abort all open transactions.
fn abort_markers(producers: &ProducerStates, now_ms: i64) -> Vec<Bytes> {
    let open = producers.entries().filter(|(_, producer)| producer.transaction_start.is_some());
    let markers = open.map(|(id, producer)| {
        let marker = TransactionMarker { is_commit: false, coordinator_epoch: producer.coordinator_epoch.max(0) };
        marker.encode(id.0, producer.epoch.0, now_ms)
    });
    markers.collect()
}

/// Joins batches of one record each, with offsets from `first` on.
fn placed(batches: &[Bytes], first: Offset, epoch: LeaderEpoch) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (offset, batch) in (first.0..).zip(batches) {
        bytes.extend(BatchHeader::decode(batch).expect("built by this broker").patched_prefix(offset, epoch.0));
        bytes.extend(&batch[BatchHeader::PREFIX_BYTES..]);
    }
    bytes
}

impl PartitionLog {
    /// Whether it knows a producer whose last record lies before `offset`. A reset from there on forgets all of these.
    #[must_use]
    pub fn knows_producer_before(&self, offset: Offset) -> bool {
        self.producers.entries().any(|(_, producer)| producer.last().is_some_and(|batch| batch.last_offset < offset))
    }

    /// Aborts the open transactions, because the rest of their records and their markers are lost.
    ///
    /// # Errors
    /// The disk's error. Some of the markers may be in the log.
    pub fn abort_transactions(&mut self, epoch: LeaderEpoch, now_ms: i64) -> Result<(), FollowError> {
        let markers = placed(&abort_markers(&self.producers, now_ms), self.reader.log_end_offset(), epoch);
        self.append_as_follower(&markers.into(), epoch, now_ms)
    }

    /// Aborts the open transactions, and appends the batch after which no producer is known. Returns the number of
    /// these transactions.
    ///
    /// # Errors
    /// The disk's error. Some of the markers may be in the log.
    pub fn reset_producers(&mut self, epoch: LeaderEpoch, now_ms: i64) -> Result<usize, FollowError> {
        let mut batches = abort_markers(&self.producers, now_ms);
        batches.push(encode_producer_reset(now_ms));
        self.append_as_follower(&placed(&batches, self.reader.log_end_offset(), epoch).into(), epoch, now_ms)?;
        Ok(batches.len() - 1)
    }
}
