//! The transactions that are open, and the clients that hold them open.
//!
//! Kafka's records have no field for a client, so a shard remembers it in memory only. It learns the client from
//! InitProducerId and EndTxn, which every producer sends to the coordinator itself. A coordinator that has taken over
//! thus knows the client of a running producer from the end of that producer's next transaction on.

use std::sync::Arc;

use dohle_protocol::messages::describe_open_transactions_response::{
    OpenTransaction, OpenTransactionTopic,
};
use dohle_security::ClientIdentity;

use crate::shard::TransactionShard;
use crate::transaction::{ProducerIdAndEpoch, TransactionMetadata, TransactionState};

/// The client that was last given a producer epoch of a transactional id.
#[derive(Debug)]
pub(crate) struct ProducerClient {
    pub(crate) producer: ProducerIdAndEpoch,
    pub(crate) client: Arc<ClientIdentity>,
}

impl ProducerClient {
    /// Whether the transaction is this client's. It is not if the write of the client's epoch has failed.
    fn owns(&self, transaction: &TransactionMetadata) -> bool {
        // The coordinator raises the epoch when it aborts a transaction itself.
        let is_fenced =
            transaction.state.is_ending() && transaction.producer.is_next_of(self.producer);
        is_fenced || transaction.producer_afterwards() == self.producer
    }
}

impl TransactionShard {
    /// The transactions that have begun and are not complete: the one of a single transactional id, or with `None` all.
    pub(crate) fn open_transactions(
        &self,
        only: Option<&str>,
        now_ms: i64,
    ) -> Vec<OpenTransaction> {
        let describe = |(id, transaction): (&Arc<str>, &TransactionMetadata)| {
            let is_open =
                transaction.state == TransactionState::Ongoing || transaction.state.is_ending();
            is_open.then(|| self.open_transaction(id, transaction, now_ms))
        };

        match only {
            Some(id) => self
                .transactions
                .get_key_value(id)
                .and_then(describe)
                .into_iter()
                .collect(),
            None => self.transactions.iter().filter_map(describe).collect(),
        }
    }

    fn open_transaction(
        &self,
        id: &str,
        transaction: &TransactionMetadata,
        now_ms: i64,
    ) -> OpenTransaction {
        let client = self
            .clients
            .get(id)
            .filter(|known| known.owns(transaction))
            .map(|known| &known.client);

        let topics =
            transaction
                .partitions
                .iter()
                .map(|(topic, partitions)| OpenTransactionTopic {
                    name: topic.as_str().to_owned(),
                    partitions: partitions.iter().copied().collect(),
                });

        OpenTransaction {
            transactional_id: id.to_owned(),
            state: transaction.state.name().to_owned(),
            producer_id: transaction.producer.id,
            producer_epoch: transaction.producer.epoch,
            timeout_ms: transaction.timeout_ms,
            start_time_ms: transaction.started_ms,
            open_ms: now_ms.saturating_sub(transaction.started_ms).max(0),
            principal: client.map(|client| client.principal.to_string()),
            client_address: client.map(|client| client.address.to_string()),
            client_id: client.and_then(|client| client.client_id.clone()),
            topics: topics.collect(),
        }
    }
}
