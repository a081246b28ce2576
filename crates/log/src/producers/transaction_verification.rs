//! The state of transaction verification (KIP-890). Before the first batch of a transaction is appended, its
//! coordinator must confirm that the partition belongs to the transaction. Otherwise a delayed batch could open a
//! transaction that is never ended.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use dohle_model::{ProducerEpoch, ProducerId};
use dohle_protocol::record_batch::BatchHeader;
use dohle_protocol::transactions::TransactionCheck;
use dohle_protocol::validation::ValidatedBatch;

use crate::producers::state::{ProducerStateError, ProducerStates};

/// The number for a producer that the log had no room for. No verification has it.
pub(crate) const REFUSED: u32 = 0;

#[derive(Clone, Copy, Debug)]
struct VerificationStateEntry {
    number: u32,
    /// When a batch last began or joined the verification.
    asked_ms: i64,
    epoch: ProducerEpoch,
    /// The lowest sequence that the producer has sent meanwhile. The transaction must begin with it.
    lowest_sequence: i32,
    /// Whether each transaction of the producer has a new epoch.
    bumps_epochs: bool,
}

/// The verifications that no append has used yet. Most partitions never have any.
#[derive(Debug, Default)]
pub(crate) struct VerificationStates(Option<Box<VerificationEntries>>);

#[derive(Debug, Default)]
struct VerificationEntries {
    open: BTreeMap<ProducerId, VerificationStateEntry>,
    /// The number of verifications so far.
    count: u32,
}

/// Whether a producer has sent `sequence` before `other`. Sequences wrap around from 2^31-1 to 0.
#[must_use]
pub fn precedes(sequence: i32, other: i32) -> bool {
    (1..1 << 30).contains(&(other.wrapping_sub(sequence) & i32::MAX))
}

impl VerificationStates {
    /// Begins a verification for a producer, or joins the one that is open. Returns its number.
    pub(crate) fn begin(&mut self, header: &BatchHeader, bumps_epochs: bool, now_ms: i64) -> u32 {
        let epoch = ProducerEpoch(header.producer_epoch);
        let sequence = header.base_sequence;

        let VerificationEntries { open, count } = &mut **self.0.get_or_insert_default();
        let verification = open
            .entry(ProducerId(header.producer_id))
            .or_insert_with(|| {
                *count = count.checked_add(1).unwrap_or(REFUSED + 1);
                VerificationStateEntry {
                    number: *count,
                    asked_ms: now_ms,
                    epoch,
                    lowest_sequence: sequence,
                    bumps_epochs,
                }
            });

        if epoch > verification.epoch
            || (epoch == verification.epoch && precedes(sequence, verification.lowest_sequence))
        {
            verification.epoch = epoch;
            verification.lowest_sequence = sequence;
        }

        verification.asked_ms = now_ms;
        verification.number
    }

    /// The number of open verifications.
    pub(crate) fn count(&self) -> usize {
        self.0
            .as_ref()
            .map_or(0, |verifications| verifications.open.len())
    }

    /// Checks that a batch may open a transaction if it would do so.
    pub(crate) fn check(
        &self,
        batch: &ValidatedBatch,
        producers: &ProducerStates,
    ) -> Result<(), ProducerStateError> {
        let header = &batch.header;
        if !header.is_transactional() {
            return Ok(());
        }

        producers.check_epoch(header)?;

        let producer_id = ProducerId(header.producer_id);
        let verification = self
            .0
            .as_ref()
            .and_then(|verifications| verifications.open.get(&producer_id));
        let may_begin = match batch.transaction {
            TransactionCheck::Nothing => true,
            TransactionCheck::Verified(number) => {
                verification.is_some_and(|verification| verification.number == number)
            }
            TransactionCheck::IsOpen
            | TransactionCheck::IsOpenAndAdded
            | TransactionCheck::HasNewEpoch => false,
        };

        if !may_begin && !producers.has_open_transaction(header) {
            if batch.transaction == TransactionCheck::Verified(REFUSED) {
                return Err(ProducerStateError::NoRoom(producer_id));
            }
            return Err(ProducerStateError::TransactionState(producer_id));
        }

        let sent = header.base_sequence;
        let skips = |verification: &VerificationStateEntry| {
            precedes(verification.lowest_sequence, sent)
                || (sent > 0 && verification.bumps_epochs && producers.is_new(header))
        };
        if sent >= 0 && verification.is_some_and(skips) {
            return Err(ProducerStateError::OutOfOrder {
                producer_id,
                sent,
                last: -1,
            });
        }

        Ok(())
    }

    /// Ends the verification of a producer whose batch or marker was appended. The coordinator may still be ending the
    /// transaction before the one that is asked about. If each transaction has a new epoch, the marker of the
    /// former has the epoch of the latter.
    pub(crate) fn end(&mut self, header: &BatchHeader) {
        let producer_id = ProducerId(header.producer_id);
        let epoch = ProducerEpoch(header.producer_epoch);

        if let Some(verifications) = &mut self.0
            && let Entry::Occupied(open) = verifications.open.entry(producer_id)
        {
            let verification = open.get();
            let is_of_transaction_before =
                header.is_control() && verification.bumps_epochs && epoch <= verification.epoch;
            if !is_of_transaction_before {
                open.remove();
            }
        }
    }

    /// Forgets all verifications: another broker leads, and may begin and end transactions.
    pub(crate) fn forget(&mut self) {
        if let Some(verifications) = &mut self.0 {
            verifications.open.clear();
        }
    }

    /// Forgets verifications that have remained without an append.
    pub(crate) fn expire(&mut self, now_ms: i64, expiration_ms: i64) {
        if let Some(verifications) = &mut self.0 {
            verifications.open.retain(|_, verification| {
                now_ms.saturating_sub(verification.asked_ms) < expiration_ms
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use dohle_protocol::record_batch::BatchBuilder;
    use dohle_protocol::transactions::TransactionMarker;

    use super::*;

    fn batch(epoch: i16, sequence: i32, transaction: TransactionCheck) -> ValidatedBatch {
        let mut builder = BatchBuilder::default()
            .producer(7, epoch, sequence)
            .transactional();
        builder.record(1, None, Some(b"v"), &[]);
        ValidatedBatch::own(builder.build(), transaction).unwrap()
    }

    #[test]
    fn only_a_current_confirmation_lets_a_transaction_begin() {
        let mut verifications = VerificationStates::default();
        let mut producers = ProducerStates::default();
        let refused = Err(ProducerStateError::TransactionState(ProducerId(7)));
        let first = batch(0, 0, TransactionCheck::IsOpen);
        assert_eq!(verifications.check(&first, &producers), refused);

        let number = verifications.begin(&first.header, false, 0);
        assert_eq!(
            verifications.begin(&batch(0, 1, TransactionCheck::IsOpen).header, false, 0),
            number
        );
        assert_eq!(
            verifications.check(&batch(0, 0, TransactionCheck::Verified(number)), &producers),
            Ok(())
        );

        let later =
            verifications.check(&batch(0, 1, TransactionCheck::Verified(number)), &producers);
        assert!(
            matches!(later, Err(ProducerStateError::OutOfOrder { .. })),
            "the first batch is on its way"
        );

        producers.update(&first.header, None);
        verifications.end(&first.header);
        assert_eq!(
            verifications.check(&batch(0, 1, TransactionCheck::IsOpen), &producers),
            Ok(()),
            "it is open"
        );

        let abort = TransactionMarker {
            is_commit: false,
            coordinator_epoch: 0,
        };
        let marker = ValidatedBatch::own(abort.encode(7, 0, 2), TransactionCheck::Nothing).unwrap();
        producers.update(&marker.header, Some(abort));

        let late = batch(0, 1, TransactionCheck::Verified(number));
        assert_eq!(
            verifications.check(&late, &producers),
            refused,
            "confirmed before the marker"
        );

        verifications.begin(&late.header, false, 0);
        assert_eq!(
            verifications.check(&late, &producers),
            refused,
            "confirmed by an earlier verification"
        );
    }

    #[test]
    fn transaction_may_begin_where_the_sequences_wrap_around() {
        let mut verifications = VerificationStates::default();
        let producers = ProducerStates::default();
        let number = verifications.begin(
            &batch(0, i32::MAX, TransactionCheck::IsOpen).header,
            false,
            0,
        );
        verifications.begin(&batch(0, 0, TransactionCheck::IsOpen).header, false, 0);

        let is_next = |sequence| {
            verifications
                .check(
                    &batch(0, sequence, TransactionCheck::Verified(number)),
                    &producers,
                )
                .is_ok()
        };

        assert!(is_next(i32::MAX) && !is_next(0));
    }

    #[test]
    fn marker_of_the_transaction_before_leaves_the_verification_open() {
        let mut verifications = VerificationStates::default();
        let mut producers = ProducerStates::default();
        producers.update(&batch(1, 0, TransactionCheck::IsOpen).header, None);

        let next = batch(2, 0, TransactionCheck::IsOpen);
        let number = verifications.begin(&next.header, true, 0);
        let commit = TransactionMarker {
            is_commit: true,
            coordinator_epoch: 0,
        };
        let mut end = |epoch| {
            let marker =
                ValidatedBatch::own(commit.encode(7, epoch, 2), TransactionCheck::HasNewEpoch)
                    .unwrap();
            producers.update(&marker.header, Some(commit));
            verifications.end(&marker.header);

            verifications
                .check(
                    &batch(epoch, 0, TransactionCheck::Verified(number)),
                    &producers,
                )
                .is_ok()
        };

        assert!(end(2), "it has the epoch of the next transaction");
        assert!(!end(3), "it ends the transaction that was asked about");
    }

    #[test]
    fn producers_with_a_new_epoch_for_each_transaction_begin_with_sequence_0() {
        let mut verifications = VerificationStates::default();
        let producers = ProducerStates::default();
        let number = verifications.begin(&batch(1, 4, TransactionCheck::IsOpen).header, true, 0);
        let result =
            verifications.check(&batch(1, 4, TransactionCheck::Verified(number)), &producers);
        assert!(matches!(result, Err(ProducerStateError::OutOfOrder { .. })));

        verifications.expire(100, 100);
        assert_ne!(
            verifications.begin(&batch(1, 4, TransactionCheck::IsOpen).header, true, 0),
            number
        );
    }
}
