//! Batches of transactions in a Produce request: their transaction must include the partition before they are appended.

use std::sync::Arc;

use dohle_protocol::ErrorCode;
use dohle_protocol::transactions::TransactionCheck;
use dohle_protocol::validation::ValidatedBatch;
use dohle_replication::Partition;
use dohle_transaction_coordinator::ProducerIdAndEpoch;

use crate::coordination::transaction_verification::{ClientKind, TransactionVerifier};

/// The first version of Produce whose clients know that a transaction must be aborted.
const ABORTABLE_FROM: i16 = 11;
/// The first version of Produce whose clients leave it to the broker to add partitions to a transaction.
const WRITES_ONLY_FROM: i16 = 12;

/// The only producer of a request's transactional batches.
pub(crate) struct TransactionalRequest {
    transactional_id: String,
    producer: ProducerIdAndEpoch,
    client: ClientKind,
}

impl TransactionalRequest {
    /// Finds the producer of the transactional batches in a request. Returns `None` if there are no such batches.
    ///
    /// # Errors
    /// The error code for all partitions.
    pub(crate) fn new<'a>(
        transactional_id: Option<&str>,
        version: i16,
        batches: impl Iterator<Item = &'a ValidatedBatch>,
    ) -> Result<Option<Self>, ErrorCode> {
        let mut producers = batches
            .filter(|batch| batch.header.is_transactional())
            .map(|batch| ProducerIdAndEpoch {
                id: batch.header.producer_id,
                epoch: batch.header.producer_epoch,
            });

        let Some(producer) = producers.next() else {
            return Ok(None);
        };
        let Some(transactional_id) = transactional_id else {
            return Err(ErrorCode::TransactionalIdAuthorizationFailed);
        };
        if producers.any(|other| other != producer) {
            return Err(ErrorCode::InvalidProducerIdMapping);
        }

        let client = match version {
            WRITES_ONLY_FROM.. => ClientKind::WritesOnly,
            ABORTABLE_FROM.. => ClientKind::AddsPartitions,
            _ => ClientKind::Old,
        };

        Ok(Some(Self {
            transactional_id: transactional_id.to_owned(),
            producer,
            client,
        }))
    }

    /// Sets the condition for each transactional batch. Returns whether the coordinator must be asked first.
    pub(crate) async fn begin(
        &self,
        verifier: &TransactionVerifier,
        batches: impl Iterator<Item = (&Arc<Partition>, &mut ValidatedBatch)>,
    ) -> bool {
        let mut must_ask = false;
        for (partition, batch) in batches.filter(|(_, batch)| batch.header.is_transactional()) {
            let check = verifier.begin(partition, &batch.header, self.client).await;
            batch.transaction = check.unwrap_or(TransactionCheck::IsOpen);
            must_ask |= is_verification(batch.transaction);
        }

        must_ask
    }

    /// Asks the coordinator about the partitions whose batches need that. Returns an error code for each batch.
    pub(crate) async fn ask(
        &self,
        verifier: &TransactionVerifier,
        batches: &[(&Arc<Partition>, &ValidatedBatch)],
    ) -> Vec<ErrorCode> {
        let asked = batches
            .iter()
            .filter(|(_, batch)| is_verification(batch.transaction));
        let partitions: Vec<_> = asked.map(|(partition, _)| *partition).collect();
        let answers = verifier
            .ask(
                &self.transactional_id,
                self.producer,
                &partitions,
                self.client,
            )
            .await;

        let mut answers = answers.into_iter();
        let mut error_of = |batch: &ValidatedBatch| {
            if is_verification(batch.transaction) {
                answers.next().unwrap_or(ErrorCode::None)
            } else {
                ErrorCode::None
            }
        };

        batches.iter().map(|(_, batch)| error_of(batch)).collect()
    }
}

fn is_verification(check: TransactionCheck) -> bool {
    matches!(
        check,
        TransactionCheck::Verified(_) | TransactionCheck::IsOpenAndAdded
    )
}

#[cfg(test)]
mod tests {
    use dohle_protocol::record_batch::BatchBuilder;

    use super::*;

    fn batch(producer_id: i64, is_transactional: bool) -> ValidatedBatch {
        let builder = BatchBuilder::default().producer(producer_id, 0, 0);
        let mut builder = if is_transactional {
            builder.transactional()
        } else {
            builder
        };
        builder.record(1, None, Some(b"v"), &[]);

        ValidatedBatch::own(builder.build(), TransactionCheck::default()).unwrap()
    }

    fn error_of(transactional_id: Option<&str>, batches: &[ValidatedBatch]) -> Option<ErrorCode> {
        TransactionalRequest::new(transactional_id, 12, batches.iter()).err()
    }

    #[test]
    fn request_has_one_transactional_producer() {
        let plain = batch(1, false);
        let first = batch(2, true);
        let second = batch(3, true);
        assert!(
            TransactionalRequest::new(None, 12, [&plain].into_iter())
                .unwrap()
                .is_none()
        );
        assert_eq!(error_of(Some("t"), &[plain, first.clone()]), None);
        assert_eq!(
            error_of(None, std::slice::from_ref(&first)),
            Some(ErrorCode::TransactionalIdAuthorizationFailed)
        );
        assert_eq!(
            error_of(Some("t"), &[first, second]),
            Some(ErrorCode::InvalidProducerIdMapping)
        );
    }
}
