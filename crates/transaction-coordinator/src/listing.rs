//! ListTransactions and DescribeTransactions (KIP-664, KIP-994, KIP-1152).

use std::collections::BTreeSet;

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::describe_transactions_response::{
    TopicData, TransactionState as DescribedTransaction,
};
use dohle_protocol::messages::list_transactions_response::TransactionState as ListedTransaction;
use regex::Regex;

use crate::shard::TransactionShard;
use crate::transaction::TransactionMetadata;

/// The transactions that a client asks for.
#[derive(Clone, Debug, Default)]
pub(crate) struct ListFilter {
    /// Whether only transactions in certain states are wanted.
    pub(crate) has_states: bool,
    /// The names of these states.
    pub(crate) states: BTreeSet<String>,
    /// The wanted producer ids, or none for all.
    pub(crate) producer_ids: BTreeSet<i64>,
    /// Only transactions that have been running for longer than this, in milliseconds. Negative for all.
    pub(crate) duration_ms: i64,
    /// A pattern that the whole transactional id must match.
    pub(crate) pattern: Option<Regex>,
}

impl ListFilter {
    fn matches(
        &self,
        transactional_id: &str,
        transaction: &TransactionMetadata,
        now_ms: i64,
    ) -> bool {
        let is_wanted = (!self.has_states || self.states.contains(transaction.state.name()))
            && (self.producer_ids.is_empty()
                || self.producer_ids.contains(&transaction.producer.id));
        let has_duration = self.duration_ms < 0
            || now_ms.saturating_sub(transaction.started_ms) > self.duration_ms;

        is_wanted
            && has_duration
            && self
                .pattern
                .as_ref()
                .is_none_or(|pattern| pattern.is_match(transactional_id))
    }
}

impl TransactionShard {
    pub(crate) fn list(&self, filter: &ListFilter, now_ms: i64) -> Vec<ListedTransaction> {
        let listed =
            |(id, transaction): (&std::sync::Arc<str>, &TransactionMetadata)| ListedTransaction {
                transactional_id: id.to_string(),
                producer_id: transaction.producer.id,
                transaction_state: transaction.state.name().to_owned(),
            };

        let matching = self
            .transactions
            .iter()
            .filter(|(id, transaction)| filter.matches(id, transaction, now_ms));
        matching.map(listed).collect()
    }

    pub(crate) fn describe(&self, transactional_id: &str) -> DescribedTransaction {
        let Some(transaction) = self.transactions.get(transactional_id) else {
            return DescribedTransaction {
                error_code: ErrorCode::TransactionalIdNotFound.code(),
                transactional_id: transactional_id.to_owned(),
                ..DescribedTransaction::default()
            };
        };

        let topics = transaction
            .partitions
            .iter()
            .map(|(topic, partitions)| TopicData {
                topic: topic.as_str().to_owned(),
                partitions: partitions.iter().copied().collect(),
            });

        DescribedTransaction {
            error_code: ErrorCode::None.code(),
            transactional_id: transactional_id.to_owned(),
            transaction_state: transaction.state.name().to_owned(),
            transaction_timeout_ms: transaction.timeout_ms,
            transaction_start_time_ms: transaction.started_ms,
            producer_id: transaction.producer.id,
            producer_epoch: transaction.producer.epoch,
            topics: topics.collect(),
        }
    }
}
