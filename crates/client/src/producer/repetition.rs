//! Sends failed batches again, one at a time and in their order.

use dohle_protocol::ErrorCode;

use super::{Batch, Producer, ProducerRecord, sequence_after};
use crate::errors::ClientError;

impl Producer {
    /// Gives every batch that has left its outcome.
    pub(super) async fn repeat_failed(&mut self) {
        while self.awaits_answers() {
            self.receive().await;
        }
        // Most have failed for the same reason, which the wait for the first one outlasts. So each gets one attempt at once.
        for (batch, error) in std::mem::take(&mut self.failed) {
            // The broker may have written the batch, and could not recognize it.
            if batch.stamp.is_none() && error.code() == Some(ErrorCode::UnknownServerError) {
                self.complete(batch, Err(error));
            } else {
                self.repeat(batch).await;
            }
        }
    }

    /// Sends a batch until it is acknowledged, the error is final, or `delivery.timeout.ms` is over. A batch that is too large for
    /// the topic is sent in halves.
    async fn repeat(&mut self, mut batch: Batch) {
        self.cluster.begin_within("produce", self.settings.delivery_timeout.saturating_sub(batch.created.elapsed()));
        loop {
            self.send(self.partitions[&batch.partition].leader, vec![batch]).await;
            if self.awaits_answers() {
                self.receive().await;
            }
            let Some((failed, error)) = self.failed.pop_front() else { return };
            batch = failed;
            match error.code() {
                Some(ErrorCode::MessageTooLarge) if batch.records.len() > 1 => {
                    let second = batch.split_off_half();
                    Box::pin(self.repeat(batch)).await;
                    return Box::pin(self.repeat(second)).await;
                }
                // An earlier attempt was successful.
                Some(ErrorCode::DuplicateSequenceNumber) => return self.complete(batch, Ok(())),
                _ => {}
            }
            if let Err(error) = self.prepare_attempt(&mut batch, error).await {
                return self.complete(batch, Err(error));
            }
        }
    }

    /// Removes the cause of an error. Returns it if another attempt is useless.
    async fn prepare_attempt(&mut self, batch: &mut Batch, error: ClientError) -> Result<(), ClientError> {
        // The partition has forgotten this producer, or has refused an earlier batch. A new identity would abort a transaction.
        let has_gap = matches!(error.code(), Some(ErrorCode::UnknownProducerId | ErrorCode::OutOfOrderSequenceNumber));
        if has_gap && self.transactional_id.is_none() {
            if batch.stamp.map(|(identity, _)| identity) == self.identity {
                self.identify().await?;
            }
            self.stamp(batch);
        } else if !error.is_transient() {
            return Err(error);
        }
        self.cluster.wait_after(&error).await?;
        // The partition may have another leader. If no broker can say, the next attempt fails as well.
        let _ = self.find_leaders().await;
        Ok(())
    }
}

impl Batch {
    /// Moves the second half of the records to a new batch. All keep their sequence numbers.
    fn split_off_half(&mut self) -> Self {
        let records = self.records.split_off(self.records.len() / 2);
        let size_bytes = records.iter().map(ProducerRecord::size_bytes).sum();
        self.size_bytes -= size_bytes;
        let stamp = self.stamp.map(|(identity, first)| (identity, sequence_after(first, self.records.len())));
        Self { records, size_bytes, stamp, ..*self }
    }
}
