//! The state of idempotent and transactional producers (KIP-98): the last five batches of each, used to recognize
//! retried batches and to reject gaps, and the start of its open transaction. No I/O.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use dohle_model::{Offset, ProducerEpoch, ProducerId};
use dohle_protocol::ErrorCode;
use dohle_protocol::record_batch::BatchHeader;
use dohle_protocol::transactions::TransactionMarker;

use crate::producers::transaction_verification::precedes;
use crate::segment::transaction_index::AbortedTransaction;

/// The coordinator's epoch of a producer without any marker.
const NO_COORDINATOR: i32 = -1;

/// The number of batches remembered per producer.
pub(crate) const BATCHES_REMEMBERED: usize = 5;

/// The reason why a batch is rejected, given what its producer sent before.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProducerStateError {
    /// A newer instance of the producer has taken over.
    #[error("producer {producer_id} sent epoch {sent}, but the current one is {current}")]
    InvalidEpoch {
        /// The producer.
        producer_id: ProducerId,
        /// The epoch that the producer sent.
        sent: ProducerEpoch,
        /// The current epoch.
        current: ProducerEpoch,
    },
    /// A batch before this one is missing, or this one is older than all remembered batches.
    #[error("producer {producer_id} sent sequence {sent} after {last}")]
    OutOfOrder {
        /// The producer.
        producer_id: ProducerId,
        /// The first sequence of the batch.
        sent: i32,
        /// The last appended sequence, or -1 if there is none in this epoch.
        last: i32,
    },
    /// The batch belongs to no open transaction, or to none although the producer has one.
    #[error("a batch of producer {0} does not match its transaction")]
    TransactionState(ProducerId),
    /// A newer transaction coordinator has taken over.
    #[error("a marker of coordinator epoch {sent} arrived after one of epoch {current}")]
    CoordinatorFenced {
        /// The epoch of the coordinator that sent the marker.
        sent: i32,
        /// The latest known epoch.
        current: i32,
    },
    /// The producer is new to the partition, and the node has no memory for it yet. The producer tries again.
    #[error(
        "the broker has no memory for the state of producer {0} until others are idle; see memory.limit.bytes"
    )]
    NoRoom(ProducerId),
}

impl ProducerStateError {
    /// The error code returned to the producer.
    #[must_use]
    pub fn error_code(&self) -> ErrorCode {
        match self {
            Self::InvalidEpoch { .. } => ErrorCode::InvalidProducerEpoch,
            Self::OutOfOrder { .. } => ErrorCode::OutOfOrderSequenceNumber,
            Self::TransactionState(_) => ErrorCode::InvalidTxnState,
            Self::CoordinatorFenced { .. } => ErrorCode::TransactionCoordinatorFenced,
            // Clients retry it without looking for another leader, and know that nothing was written.
            Self::NoRoom(_) => ErrorCode::NotEnoughReplicas,
        }
    }
}

/// A remembered batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchMetadata {
    pub(crate) last_sequence: i32,
    pub(crate) last_offset: Offset,
    pub(crate) offset_delta: i32,
    pub(crate) timestamp: i64,
}

impl BatchMetadata {
    fn first_sequence(self) -> i32 {
        // Sequences wrap around from 2^31-1 to 0.
        let first = i64::from(self.last_sequence) - i64::from(self.offset_delta);
        i32::try_from(first.rem_euclid(1 << 31)).expect("a remainder of 2^31 fits")
    }

    pub(crate) fn first_offset(self) -> Offset {
        self.last_offset.plus(-i64::from(self.offset_delta))
    }
}

/// The state of one producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProducerEntry {
    pub(crate) epoch: ProducerEpoch,
    /// The last batches, oldest first; unused slots are at the end. Stored inline because every append of an idempotent
    /// producer accesses it.
    batches: [Option<BatchMetadata>; BATCHES_REMEMBERED],
    pub(crate) last_timestamp: i64,
    /// The epoch of the coordinator that ended the producer's last transaction, or -1.
    pub(crate) coordinator_epoch: i32,
    /// The first offset of the producer's open transaction.
    pub(crate) transaction_start: Option<Offset>,
    /// The number of rounds since the producer's last batch or marker. Only a node with a memory limit counts them.
    idle_rounds: u16,
}

impl ProducerEntry {
    pub(crate) fn new(epoch: ProducerEpoch, last_timestamp: i64) -> Self {
        let batches = [None; BATCHES_REMEMBERED];
        Self {
            epoch,
            batches,
            last_timestamp,
            coordinator_epoch: NO_COORDINATOR,
            transaction_start: None,
            idle_rounds: 0,
        }
    }

    pub(crate) fn last(&self) -> Option<BatchMetadata> {
        self.batches.iter().rev().find_map(|batch| *batch)
    }

    fn last_sequence(&self) -> i32 {
        self.last().map_or(-1, |batch| batch.last_sequence)
    }

    pub(crate) fn push(&mut self, batch: BatchMetadata) {
        if let Some(free) = self.batches.iter_mut().find(|batch| batch.is_none()) {
            *free = Some(batch);
        } else {
            self.batches.rotate_left(1);
            self.batches[BATCHES_REMEMBERED - 1] = Some(batch);
        }
    }

    /// Sets the epoch. A new one begins with sequence 0.
    fn set_epoch(&mut self, epoch: ProducerEpoch) {
        if self.epoch != epoch {
            self.epoch = epoch;
            self.batches = [None; BATCHES_REMEMBERED];
        }
    }
}

/// The state of a producer as returned by `DescribeProducers`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerState {
    /// The producer.
    pub producer_id: ProducerId,
    /// The current epoch.
    pub producer_epoch: ProducerEpoch,
    /// The sequence of the producer's last record, or -1 if there is none in this epoch.
    pub last_sequence: i32,
    /// The timestamp of the producer's last batch in milliseconds, or -1 if there is none.
    pub last_timestamp: i64,
    /// The epoch of the coordinator that ended the producer's last transaction, or -1.
    pub coordinator_epoch: i32,
    /// The first offset of the producer's open transaction.
    pub transaction_start: Option<Offset>,
}

/// The last batch of a producer. Compaction keeps it, because it tells the next start what to expect from the producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LastBatch {
    /// The last offset of the producer's last batch with data.
    Data(Offset),
    /// The producer has sent nothing since its last transaction was ended with a marker of this epoch.
    Marker(ProducerEpoch),
}

/// The effects of a batch on the state of its producer.
#[derive(Clone, Debug, Default)]
pub(crate) struct Update {
    /// The state before the batch.
    pub(crate) before: Option<ProducerEntry>,
    /// The transaction that the batch has aborted.
    pub(crate) aborted: Option<AbortedTransaction>,
}

/// The producers of one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ProducerStates {
    /// The entries by producer. Boxed because the nodes of a map are half empty, and its first one has room for eleven
    /// entries.
    producers: BTreeMap<ProducerId, Box<ProducerEntry>>,
    /// The producers with an open transaction, by its first offset. Most partitions never have any.
    #[expect(
        clippy::box_collection,
        reason = "most partitions never have any, and a partition must stay small"
    )]
    open_transactions: Option<Box<BTreeMap<Offset, ProducerId>>>,
}

impl ProducerStates {
    /// Returns the remembered batch with the same sequences, which its producer has sent again.
    pub(crate) fn duplicate_of(&self, header: &BatchHeader) -> Option<BatchMetadata> {
        let entry = self.in_epoch_of(header)?;
        if header.base_sequence < 0 {
            return None;
        }

        let first = header.base_sequence;
        let last = header.last_sequence();
        let is_same =
            |batch: &&BatchMetadata| batch.first_sequence() == first && batch.last_sequence == last;

        entry
            .batches
            .iter()
            .flatten()
            .find(is_same)
            .copied()
            .filter(|it| self.may_repeat(header, it.last_offset))
    }

    /// Whether `header` can be a retry of its producer's batch at `offset`.
    ///
    /// No producer awaits an answer for a batch whose transaction has ended. The same sequences then come from a new
    /// instance, whose coordinator has lost its last epoch in a power cut. To acknowledge them would lose records.
    pub(crate) fn may_repeat(&self, header: &BatchHeader, offset: Offset) -> bool {
        let transaction_start = || self.in_epoch_of(header)?.transaction_start;
        !header.is_transactional() || transaction_start().is_some_and(|start| start <= offset)
    }

    /// The offset of the producer's oldest remembered batch, if `header` is older and may be among its last five.
    pub(crate) fn forgotten_before(&self, header: &BatchHeader) -> Option<Offset> {
        let [Some(oldest), .., None] = self.in_epoch_of(header)?.batches else {
            return None;
        };
        precedes(header.last_sequence(), oldest.first_sequence()).then(|| oldest.first_offset())
    }

    /// Whether the producer is known to have written all sequences before a batch.
    pub(crate) fn has_predecessor_of(&self, header: &BatchHeader) -> bool {
        let last = self.in_epoch_of(header).and_then(ProducerEntry::last);
        last.is_some_and(|last| !precedes(last.last_sequence.wrapping_add(1), header.base_sequence))
    }

    fn in_epoch_of(&self, header: &BatchHeader) -> Option<&ProducerEntry> {
        let entry = self.producers.get(&ProducerId(header.producer_id))?;
        (entry.epoch == ProducerEpoch(header.producer_epoch)).then_some(entry)
    }

    /// Checks that no newer instance of the producer has written.
    pub(crate) fn check_epoch(&self, header: &BatchHeader) -> Result<(), ProducerStateError> {
        let producer_id = ProducerId(header.producer_id);
        let sent = ProducerEpoch(header.producer_epoch);

        match self.producers.get(&producer_id) {
            Some(entry) if sent < entry.epoch => Err(ProducerStateError::InvalidEpoch {
                producer_id,
                sent,
                current: entry.epoch,
            }),
            _ => Ok(()),
        }
    }

    /// Checks that a batch is the next one of its producer. Any sequence is accepted from an unknown producer, because
    /// its state may have expired. A batch without sequence, which only coordinators write, needs no predecessor.
    pub(crate) fn check(&self, header: &BatchHeader) -> Result<(), ProducerStateError> {
        self.check_epoch(header)?;

        let producer_id = ProducerId(header.producer_id);
        let Some(entry) = self.producers.get(&producer_id) else {
            return Ok(());
        };

        let sent = ProducerEpoch(header.producer_epoch);
        let first = header.base_sequence;
        let (last, expected) = if sent > entry.epoch {
            (-1, 0)
        } else {
            let last = entry.last_sequence();
            (last, if last == i32::MAX { 0 } else { last + 1 })
        };

        if first >= 0 && first != expected {
            return Err(ProducerStateError::OutOfOrder {
                producer_id,
                sent: first,
                last,
            });
        }

        if entry.transaction_start.is_some() && !header.is_transactional() {
            return Err(ProducerStateError::TransactionState(producer_id));
        }

        Ok(())
    }

    /// Whether the producer is only known from a marker in the epoch of the batch.
    pub(crate) fn has_only_marker(&self, header: &BatchHeader) -> bool {
        self.in_epoch_of(header)
            .is_some_and(|entry| entry.last().is_none())
    }

    /// Checks a marker before it is appended. With `has_new_epoch`, its epoch must be above that of the transaction's
    /// batches. Returns false if the marker is already in the log.
    pub(crate) fn check_marker(
        &self,
        header: &BatchHeader,
        marker: TransactionMarker,
        has_new_epoch: bool,
    ) -> Result<bool, ProducerStateError> {
        let producer_id = ProducerId(header.producer_id);
        let Some(entry) = self.producers.get(&producer_id) else {
            if marker.coordinator_epoch < NO_COORDINATOR {
                let sent = marker.coordinator_epoch;
                let current = NO_COORDINATOR;
                return Err(ProducerStateError::CoordinatorFenced { sent, current });
            }

            return Ok(true);
        };

        let sent = ProducerEpoch(header.producer_epoch);
        let current = entry.epoch;
        if has_new_epoch && sent == current && entry.transaction_start.is_none() {
            return Ok(false);
        }

        // A producer without further epochs continues with another id.
        let is_last = sent.0 == i16::MAX;
        if sent < current || (has_new_epoch && sent == current && !is_last) {
            return Err(ProducerStateError::InvalidEpoch {
                producer_id,
                sent,
                current,
            });
        }

        if marker.coordinator_epoch < entry.coordinator_epoch {
            let sent = marker.coordinator_epoch;
            let current = entry.coordinator_epoch;
            return Err(ProducerStateError::CoordinatorFenced { sent, current });
        }

        Ok(true)
    }

    /// Records an appended or replayed batch. `marker` is that of a control batch.
    pub(crate) fn update(
        &mut self,
        header: &BatchHeader,
        marker: Option<TransactionMarker>,
    ) -> Update {
        // Its producer would make the stop of a mirror write a control record.
        if header.is_placeholder() {
            return Update {
                before: None,
                aborted: None,
            };
        }

        let producer_id = ProducerId(header.producer_id);
        let epoch = ProducerEpoch(header.producer_epoch);
        let base_offset = Offset(header.base_offset);
        let before = self.producers.get(&producer_id).map(|entry| **entry);
        let mut entry = before.unwrap_or_else(|| ProducerEntry::new(epoch, header.max_timestamp));
        let mut aborted = None;

        if header.is_control() {
            entry.set_epoch(epoch);
            let first_offset = entry.transaction_start.take();
            if let Some(marker) = marker {
                entry.coordinator_epoch = marker.coordinator_epoch;
            }

            // Compaction removes the record of a marker after all records of its transaction.
            if let Some(first_offset) = first_offset
                && marker.is_some_and(|marker| !marker.is_commit)
            {
                let next_open = self
                    .open_transactions()
                    .map(|(start, _)| start)
                    .find(|start| *start != first_offset);
                aborted = Some(AbortedTransaction {
                    producer_id,
                    first_offset,
                    last_offset: base_offset,
                    last_stable_offset: next_open.unwrap_or(base_offset.plus(1)),
                });
            }
        } else {
            entry.set_epoch(epoch);
            entry.push(BatchMetadata {
                // A coordinator's batch is checked without a sequence, but followers and the next start find 0 in it.
                last_sequence: if header.base_sequence < 0 {
                    header.last_offset_delta
                } else {
                    header.last_sequence()
                },
                last_offset: Offset(header.last_offset()),
                offset_delta: header.last_offset_delta,
                timestamp: header.max_timestamp,
            });

            if header.is_transactional() {
                entry.transaction_start.get_or_insert(base_offset);
            }
        }

        entry.last_timestamp = header.max_timestamp;
        entry.idle_rounds = 0;
        self.set(producer_id, Some(entry));
        Update { before, aborted }
    }

    /// Sets the state of a producer: what a snapshot says, or what was before an [`Self::update`] whose batch was not
    /// written.
    pub(crate) fn set(&mut self, producer_id: ProducerId, entry: Option<ProducerEntry>) {
        let after = entry.as_ref().and_then(|entry| entry.transaction_start);

        let before = match (self.producers.entry(producer_id), entry) {
            (Entry::Occupied(mut known), Some(entry)) => {
                std::mem::replace(&mut **known.get_mut(), entry).transaction_start
            }
            (Entry::Occupied(known), None) => known.remove().transaction_start,
            (Entry::Vacant(unknown), Some(entry)) => {
                unknown.insert(Box::new(entry));
                None
            }
            (Entry::Vacant(_), None) => None,
        };

        if before != after {
            let mut open = self.open_transactions.take().unwrap_or_default();
            if let Some(start) = before {
                open.remove(&start);
            }
            if let Some(start) = after {
                open.insert(start, producer_id);
            }
            self.open_transactions = Some(open).filter(|open| !open.is_empty());
        }
    }

    /// Returns the first offset and the producer of each open transaction, the oldest first.
    pub(crate) fn open_transactions(&self) -> impl Iterator<Item = (Offset, ProducerId)> {
        self.open_transactions
            .iter()
            .flat_map(|open| open.iter())
            .map(|(start, producer)| (*start, *producer))
    }

    /// Removes producers that have written nothing for `expiration_ms` and have no open transaction.
    pub(crate) fn expire(&mut self, now_ms: i64, expiration_ms: i64) {
        self.producers.retain(|_, entry| {
            entry.transaction_start.is_some()
                || now_ms.saturating_sub(entry.last_timestamp) < expiration_ms
        });
    }

    /// Counts a round for each producer without an open transaction, and calls `see` with the number of rounds for
    /// which it has been idle.
    pub(crate) fn count_idle_round(&mut self, mut see: impl FnMut(u16)) {
        for entry in self.producers.values_mut() {
            if entry.transaction_start.is_none() {
                entry.idle_rounds = entry.idle_rounds.saturating_add(1);
                see(entry.idle_rounds);
            }
        }
    }

    /// Lets a producer that has been idle for at least `from` rounds count as idle for at least `to`.
    pub(crate) fn raise_idle_rounds(&mut self, producer_id: ProducerId, from: u16, to: u16) {
        if let Some(entry) = self.producers.get_mut(&producer_id)
            && entry.idle_rounds >= from
        {
            entry.idle_rounds = entry.idle_rounds.max(to);
        }
    }

    /// Notes that a producer has sent a batch again, and so is not idle.
    pub(crate) fn note_retry(&mut self, producer_id: ProducerId) {
        if let Some(entry) = self.producers.get_mut(&producer_id) {
            entry.idle_rounds = 0;
        }
    }

    /// Removes producers that have been idle for `rounds` and have no open transaction.
    pub(crate) fn expire_idle(&mut self, rounds: u16) {
        self.producers
            .retain(|_, entry| entry.transaction_start.is_some() || entry.idle_rounds < rounds);
    }

    pub(crate) fn epoch_of(&self, producer_id: ProducerId) -> Option<ProducerEpoch> {
        self.producers.get(&producer_id).map(|entry| entry.epoch)
    }

    pub(crate) fn contains(&self, producer_id: ProducerId) -> bool {
        self.producers.contains_key(&producer_id)
    }

    pub(crate) fn open_transaction_count(&self) -> usize {
        self.open_transactions.as_ref().map_or(0, |open| open.len())
    }

    /// Returns the first offset of the oldest open transaction.
    pub(crate) fn first_open_transaction(&self) -> Option<Offset> {
        self.open_transactions().next().map(|(start, _)| start)
    }

    /// Whether the producer has an open transaction in this epoch.
    pub(crate) fn has_open_transaction(&self, header: &BatchHeader) -> bool {
        self.last_offset_in_transaction(header).is_some()
    }

    /// The offset of the producer's last record, if it has an open transaction in this epoch.
    pub(crate) fn last_offset_in_transaction(&self, header: &BatchHeader) -> Option<Offset> {
        let entry = self.in_epoch_of(header)?;
        entry
            .transaction_start
            .map(|start| entry.last().map_or(start, |batch| batch.last_offset))
    }

    /// Whether nothing is known of a producer's batches.
    pub(crate) fn is_new(&self, header: &BatchHeader) -> bool {
        self.producers
            .get(&ProducerId(header.producer_id))
            .is_none_or(|entry| entry.last().is_none())
    }

    /// Returns all entries, ordered by id.
    pub(crate) fn entries(&self) -> impl ExactSizeIterator<Item = (ProducerId, &ProducerEntry)> {
        self.producers.iter().map(|(id, entry)| (*id, &**entry))
    }

    /// Returns all producers, ordered by id.
    pub(crate) fn list(&self) -> Vec<ProducerState> {
        let state = |(producer_id, entry): (ProducerId, &ProducerEntry)| ProducerState {
            producer_id,
            producer_epoch: entry.epoch,
            last_sequence: entry.last_sequence(),
            last_timestamp: entry.last_timestamp,
            coordinator_epoch: entry.coordinator_epoch,
            transaction_start: entry.transaction_start,
        };

        self.entries().map(state).collect()
    }

    /// Returns the last batch of each producer.
    pub(crate) fn last_batches(&self) -> BTreeMap<ProducerId, LastBatch> {
        let last = |entry: &ProducerEntry| match entry.last() {
            Some(batch) => LastBatch::Data(batch.last_offset),
            None => LastBatch::Marker(entry.epoch),
        };

        self.entries()
            .map(|(id, entry)| (id, last(entry)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dohle_protocol::record_batch::BatchBuilder;

    fn at(offset: i64, batch: BatchBuilder) -> BatchHeader {
        BatchHeader {
            base_offset: offset,
            ..BatchHeader::decode(&batch.build()).unwrap()
        }
    }

    fn data(epoch: i16, sequence: i32, count: i32) -> BatchBuilder {
        let mut builder = BatchBuilder::default().producer(7, epoch, sequence);
        for n in 0..count {
            builder.record(i64::from(n), None, Some(b"v"), &[]);
        }
        builder
    }

    fn header(epoch: i16, sequence: i32, count: i32) -> BatchHeader {
        at(0, data(epoch, sequence, count))
    }

    #[test]
    fn last_five_batches_are_duplicates_and_older_ones_out_of_order() {
        let mut states = ProducerStates::default();
        for n in 0..6 {
            let sent = at(i64::from(n) * 10, data(0, n * 2, 2));
            assert_eq!(
                (states.duplicate_of(&sent), states.check(&sent)),
                (None, Ok(()))
            );

            states.update(&sent, None);
        }

        assert_eq!(states.duplicate_of(&header(0, 0, 2)), None);
        assert!(matches!(
            states.check(&header(0, 0, 2)),
            Err(ProducerStateError::OutOfOrder { .. })
        ));

        for n in 1..6 {
            let known = states.duplicate_of(&header(0, n * 2, 2)).unwrap();
            assert_eq!(known.first_offset(), Offset(i64::from(n) * 10));
        }

        assert!(states.check(&header(0, 13, 1)).is_err(), "a gap");
    }

    #[test]
    fn sequences_wrap_around_and_old_epochs_are_fenced() {
        let mut states = ProducerStates::default();
        states.update(&header(1, i32::MAX - 1, 3), None);
        assert_eq!(states.check(&header(1, 1, 1)), Ok(()));
        assert!(states.duplicate_of(&header(1, i32::MAX - 1, 3)).is_some());
        assert!(matches!(
            states.check(&header(0, 1, 1)),
            Err(ProducerStateError::InvalidEpoch { .. })
        ));
        assert!(states.check(&header(2, 1, 1)).is_err());
        assert_eq!(states.check(&header(2, 0, 1)), Ok(()));
    }

    /// Sends a batch of a transaction.
    fn send(states: &mut ProducerStates, producer_id: i64, offset: i64) {
        let mut batch = BatchBuilder::default()
            .producer(producer_id, 0, -1)
            .transactional();
        batch.record(offset, None, Some(b"v"), &[]);
        states.update(&at(offset, batch), None);
    }

    fn marker(producer_id: i64, epoch: i16, offset: i64) -> BatchHeader {
        let marker = TransactionMarker {
            is_commit: true,
            coordinator_epoch: 0,
        };

        BatchHeader {
            base_offset: offset,
            ..BatchHeader::decode(&marker.encode(producer_id, epoch, offset)).unwrap()
        }
    }

    #[test]
    fn batch_of_an_ended_transaction_has_no_duplicate() {
        let mut states = ProducerStates::default();
        let [first, second] = [0, 1].map(|n| at(i64::from(n) * 10, data(0, n, 1).transactional()));
        states.update(&first, None);
        assert!(states.duplicate_of(&first).is_some());

        states.update(
            &marker(7, 0, 1),
            Some(TransactionMarker {
                is_commit: true,
                coordinator_epoch: 0,
            }),
        );

        assert_eq!(states.duplicate_of(&first), None);

        states.update(&second, None);
        assert_eq!(states.duplicate_of(&first), None);
        assert!(matches!(
            states.check(&first),
            Err(ProducerStateError::OutOfOrder { .. })
        ));
        assert!(states.duplicate_of(&second).is_some());
    }

    #[test]
    fn transactions_are_open_from_their_first_batch_to_their_marker() {
        let mut states = ProducerStates::default();
        send(&mut states, 1, 10);
        send(&mut states, 2, 11);
        send(&mut states, 1, 12);
        assert_eq!(states.first_open_transaction(), Some(Offset(10)));

        let outside = BatchHeader {
            producer_id: 1,
            ..header(0, -1, 1)
        };
        assert_eq!(
            states.check(&outside),
            Err(ProducerStateError::TransactionState(ProducerId(1)))
        );

        states.expire(i64::MAX, 1);
        assert_eq!(
            states.entries().len(),
            2,
            "an open transaction does not expire"
        );

        let abort = TransactionMarker {
            is_commit: false,
            coordinator_epoch: 4,
        };
        let ended = states.update(&marker(1, 0, 13), Some(abort));

        let expected = AbortedTransaction {
            producer_id: ProducerId(1),
            first_offset: Offset(10),
            last_offset: Offset(13),
            last_stable_offset: Offset(11),
        };

        assert_eq!(ended.aborted, Some(expected));
        assert_eq!(states.first_open_transaction(), Some(Offset(11)));

        states.set(ProducerId(1), ended.before);
        assert_eq!(
            states.first_open_transaction(),
            Some(Offset(10)),
            "the marker was not written"
        );

        let commit = TransactionMarker {
            is_commit: true,
            coordinator_epoch: 4,
        };
        assert_eq!(states.update(&marker(1, 0, 13), Some(commit)).aborted, None);
        assert_eq!(
            states
                .update(&marker(2, 1, 14), Some(abort))
                .aborted
                .unwrap()
                .last_stable_offset,
            Offset(15)
        );
        assert_eq!(states.first_open_transaction(), None);
        assert_eq!(
            states.last_batches()[&ProducerId(2)],
            LastBatch::Marker(ProducerEpoch(1))
        );
    }

    #[test]
    fn markers_of_old_coordinators_and_earlier_transactions_are_rejected() {
        let mut states = ProducerStates::default();
        let of = |coordinator_epoch| TransactionMarker {
            is_commit: true,
            coordinator_epoch,
        };
        send(&mut states, 1, 10);

        let invalid_epoch = |result| matches!(result, Err(ProducerStateError::InvalidEpoch { .. }));
        assert!(
            invalid_epoch(states.check_marker(&marker(1, 0, 0), of(4), true)),
            "the epoch of the open transaction"
        );
        assert_eq!(
            states.check_marker(&marker(1, 0, 0), of(4), false),
            Ok(true)
        );

        states.update(&marker(1, 1, 11), Some(of(4)));
        assert_eq!(
            states.check_marker(&marker(1, 1, 0), of(4), true),
            Ok(false),
            "sent again"
        );
        assert!(invalid_epoch(states.check_marker(
            &marker(1, 0, 0),
            of(4),
            false
        )));

        let fenced = ProducerStateError::CoordinatorFenced {
            sent: 3,
            current: 4,
        };
        assert_eq!(
            states.check_marker(&marker(1, 2, 0), of(3), true),
            Err(fenced)
        );
    }
}
