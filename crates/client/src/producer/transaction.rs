//! Transactions in the protocol that every Kafka speaks: the producer adds its partitions itself, and keeps its epoch.

use dohle_model::PartitionIndex;
use dohle_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use dohle_protocol::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, EndTxnRequest, EndTxnResponse,
};

use super::Producer;
use super::partition::Batch;
use crate::cluster::CoordinatorKind;
use crate::errors::ClientError;

/// The last versions of Produce and EndTxn that the producer sends. Later ones announce the protocol of KIP-890.
pub(super) const PRODUCE_VERSION_MAX: i16 = 11;
const END_VERSION_MAX: i16 = 4;
/// The last version of AddPartitionsToTxn for clients. Later versions are for brokers.
const ADD_VERSION_MAX: i16 = 3;

impl Producer {
    /// Tells the coordinator of new partitions in the transaction, if the producer has a `transactional.id`.
    pub(super) async fn add_to_transaction(
        &mut self,
        batches: &[Batch],
    ) -> Result<(), ClientError> {
        let (Some(id), Some((producer_id, epoch))) = (&self.transactional_id, self.producer) else {
            return Ok(());
        };

        let indexes = batches.iter().map(|batch| batch.partition);
        let new: Vec<PartitionIndex> = indexes
            .filter(|index| !self.partitions[index].is_in_transaction)
            .collect();
        if new.is_empty() {
            return Ok(());
        }

        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: id.clone(),
            v3_and_below_producer_id: producer_id.0,
            v3_and_below_producer_epoch: epoch.0,
            v3_and_below_topics: vec![AddPartitionsToTxnTopic {
                name: self.topic.clone(),
                partitions: new.iter().map(|index| index.0).collect(),
            }],
            ..Default::default()
        };

        let check = |added: &AddPartitionsToTxnResponse| {
            let mut results = added
                .results_by_topic_v3_and_below
                .iter()
                .flat_map(|topic| &topic.results_by_partition);
            results.try_for_each(|result| ClientError::check(result.partition_error_code, None))
        };

        self.cluster
            .begin_within("addPartitionsToTxn", self.settings.delivery_timeout);

        self.cluster
            .ask_coordinator(
                (CoordinatorKind::Transaction, id),
                ADD_VERSION_MAX,
                &request,
                check,
            )
            .await?;

        for index in new {
            self.partition(index).is_in_transaction = true;
        }

        Ok(())
    }

    /// Commits the records that were sent since the last commit. Does nothing if there are none, or without a
    /// `transactional.id`.
    ///
    /// # Errors
    /// If the coordinator refuses, for example because another producer has taken the id, or does not answer in time.
    ///
    /// # Panics
    /// If records have no outcome yet: see [`flush`](Self::flush).
    pub async fn commit(&mut self) -> Result<(), ClientError> {
        assert!(self.is_idle(), "the producer was flushed");

        let is_open = self
            .partitions
            .values()
            .any(|partition| partition.is_in_transaction);
        let (Some(id), Some((producer_id, producer_epoch)), true) =
            (&self.transactional_id, self.producer, is_open)
        else {
            return Ok(());
        };

        let request = EndTxnRequest {
            transactional_id: id.clone(),
            producer_id: producer_id.0,
            producer_epoch: producer_epoch.0,
            committed: true,
        };

        let check = |ended: &EndTxnResponse| ClientError::check(ended.error_code, None);
        self.cluster
            .begin_within("commitTransaction", self.settings.max_block);

        self.cluster
            .ask_coordinator(
                (CoordinatorKind::Transaction, id),
                END_VERSION_MAX,
                &request,
                check,
            )
            .await?;

        self.partitions
            .values_mut()
            .for_each(|partition| partition.is_in_transaction = false);
        Ok(())
    }
}
