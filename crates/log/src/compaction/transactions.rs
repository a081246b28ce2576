//! The transactions in a log that is being compacted. They decide which batches are removed as a whole, and which
//! markers are no longer needed.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use dohle_model::{Offset, ProducerId};
use dohle_protocol::record_batch::BatchHeader;

use crate::log_reader::LogReader;
use crate::segment::Segment;
use crate::segment::transaction_index::AbortedTransaction;

/// What compaction knows of the transactions in the segments that it has read so far.
#[derive(Debug, Default)]
pub struct CompactedTransactions {
    /// The aborted transactions with records in the current segment, by their producer and first offset.
    aborted: BTreeMap<(ProducerId, Offset), AbortedTransaction>,
    /// The producers of which batches were found since their last marker.
    with_batches: BTreeSet<ProducerId>,
}

/// What a marker says about the batches before it.
pub(crate) struct EndedTransaction {
    /// Whether the log still had batches of the transaction.
    pub(crate) has_batches: bool,
    /// The transaction, if it was aborted and had records.
    pub(crate) aborted: Option<AbortedTransaction>,
}

impl CompactedTransactions {
    /// Prepares for the batches of a segment, which comes after the previous one.
    pub(crate) fn enter(&mut self, log: &LogReader, segment: &Segment) -> io::Result<()> {
        let aborted = log.aborted_transactions(&(segment.base_offset()..segment.next_offset()))?;
        self.aborted = aborted
            .into_iter()
            .map(|it| ((it.producer_id, it.first_offset), it))
            .collect();
        Ok(())
    }

    /// The aborted transaction of the batch's producer whose offsets include the batch, if there is one.
    fn aborted_around(&self, header: &BatchHeader) -> Option<&AbortedTransaction> {
        let producer_id = ProducerId(header.producer_id);
        let offset = Offset(header.base_offset);
        let (_, latest) = self.aborted.range(..=(producer_id, offset)).next_back()?;
        (latest.producer_id == producer_id && latest.last_offset >= offset).then_some(latest)
    }

    /// Whether a batch belongs to an aborted transaction.
    pub(crate) fn has_aborted(&self, header: &BatchHeader) -> bool {
        header.is_transactional() && self.aborted_around(header).is_some()
    }

    /// Notes a batch that is not a marker. Returns whether it belongs to an aborted transaction.
    pub(crate) fn note_batch(&mut self, header: &BatchHeader) -> bool {
        if header.is_transactional() {
            self.with_batches.insert(ProducerId(header.producer_id));
        }
        self.has_aborted(header)
    }

    /// Notes a marker.
    pub(crate) fn end(&mut self, header: &BatchHeader) -> EndedTransaction {
        EndedTransaction {
            has_batches: self.with_batches.remove(&ProducerId(header.producer_id)),
            aborted: self.aborted_around(header).copied(),
        }
    }
}
