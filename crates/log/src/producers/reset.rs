//! The batches with which a leader ends the transactions and producers of a cluster that it no longer hears from.

use std::io;

use bytes::Bytes;
use dohle_model::{LeaderEpoch, Offset};
use dohle_protocol::record_batch::BatchHeader;
use dohle_protocol::transactions::{TransactionMarker, encode_producer_reset};

use crate::following::FollowError;
use crate::log_reader::LogReader;
use crate::partition_log::PartitionLog;
use crate::producers::recovery;
use crate::producers::state::{ProducerEntry, ProducerStates};

/// The batches that abort all open transactions.
pub(crate) fn abort_markers(producers: &ProducerStates, now_ms: i64) -> Vec<Bytes> {
    let open = producers
        .entries()
        .filter(|(_, producer)| producer.transaction_start.is_some());
    let markers = open.map(|(id, producer)| {
        let marker = TransactionMarker {
            is_commit: false,
            coordinator_epoch: producer.coordinator_epoch.max(0),
        };
        marker.encode(id.0, producer.epoch.0, now_ms)
    });

    markers.collect()
}

/// Joins batches of one record each, with offsets from `first` on.
pub(crate) fn placed(batches: &[Bytes], first: Offset, epoch: LeaderEpoch) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (offset, batch) in (first.0..).zip(batches) {
        let header = BatchHeader::decode(batch).expect("built by this broker");
        bytes.extend(header.patched_prefix(offset, epoch.0));
        bytes.extend(&batch[BatchHeader::PREFIX_BYTES..]);
    }

    bytes
}

impl LogReader {
    /// The start of the oldest transaction that is open at a local offset. Blocks.
    ///
    /// # Errors
    /// The disk's error.
    pub fn open_transaction_at(&self, offset: Offset) -> io::Result<Option<Offset>> {
        let segments = self.segments.load_full();
        let count = segments
            .partition_point(|segment| segment.base_offset() <= offset)
            .max(1);
        Ok(recovery::at(&segments[..count], offset)?.first_open_transaction())
    }
}

impl PartitionLog {
    /// Whether the log knows a producer whose last record lies before `offset`. A reset from there on forgets all of
    /// these.
    #[must_use]
    pub fn knows_producer_before(&self, offset: Offset) -> bool {
        self.producers.entries().any(|(_, producer)| {
            producer
                .last()
                .is_some_and(|batch| batch.last_offset < offset)
        })
    }

    /// Whether the log knows any producer.
    #[must_use]
    pub fn knows_producers(&self) -> bool {
        self.producers.entries().len() > 0
    }

    /// Forgets the producers whose last record lies before `offset`, if a reset would also hit later producers. Returns
    /// whether it has. It has not if one of them has an open transaction, which only a reset ends.
    pub fn forget_producers_before(&mut self, offset: Offset) -> bool {
        let is_earlier =
            |it: &ProducerEntry| it.last().is_some_and(|batch| batch.last_offset < offset);
        let is_later =
            |it: &ProducerEntry| it.last().is_some_and(|batch| batch.last_offset >= offset);

        let first_open = self.producers.first_open_transaction();
        if first_open.is_some_and(|start| start < offset) {
            return false;
        }
        if !self.producers.entries().any(|(_, it)| is_later(it)) {
            return false;
        }

        let earlier: Vec<_> = self
            .producers
            .entries()
            .filter(|(_, it)| is_earlier(it))
            .map(|(id, _)| id)
            .collect();
        for id in earlier {
            self.producers.set(id, None);
        }
        self.count_producers();

        true
    }

    /// Aborts the open transactions, because the rest of their records and their markers are lost.
    ///
    /// # Errors
    /// The disk's error. Some of the markers may be in the log.
    pub fn abort_transactions(
        &mut self,
        epoch: LeaderEpoch,
        now_ms: i64,
    ) -> Result<(), FollowError> {
        let markers = placed(
            &abort_markers(&self.producers, now_ms),
            self.reader.log_end_offset(),
            epoch,
        );
        self.append_as_follower(&markers.into(), epoch, now_ms)
    }

    /// Aborts the open transactions, and appends the batch after which no producer is known. Returns the number of
    /// these transactions.
    ///
    /// # Errors
    /// The disk's error. Some of the markers may be in the log.
    pub fn reset_producers(
        &mut self,
        epoch: LeaderEpoch,
        now_ms: i64,
    ) -> Result<usize, FollowError> {
        let mut batches = abort_markers(&self.producers, now_ms);
        batches.push(encode_producer_reset(now_ms));

        let bytes = placed(&batches, self.reader.log_end_offset(), epoch);
        self.append_as_follower(&bytes.into(), epoch, now_ms)?;

        Ok(batches.len() - 1)
    }
}
