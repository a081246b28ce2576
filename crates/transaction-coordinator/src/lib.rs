//! Coordinates the transactions of producers (KIP-98, KIP-447, KIP-890): which partitions belong to a transaction,
//! whether it commits, and which producer may continue it.
//!
//! # One request
//! The broker passes each request to the [`TransactionCoordinator`]. The transactional id determines the shard, which
//! runs on `dohle-coordinator-runtime`. The shard decides from the state of that id by Kafka's rules (`decisions.rs`),
//! and appends the new state. The reply waits until that is committed.
//!
//! # How a transaction ends
//! The state is stored in `__transaction_state`, in Kafka's format. A transaction ends in two steps. The record of the
//! first one, `PrepareCommit` or `PrepareAbort`, is the decision: the producer learns it as soon as it is committed.
//! Then a marker goes to each partition, and once all are committed, the transaction is complete. A coordinator that
//! takes over resumes transactions that have been decided.
//!
//! Kafka answers requests that arrive while a transaction is ending with `CONCURRENT_TRANSACTIONS`, and clients ask
//! again after a delay. This coordinator lets them wait for the end first, which usually takes a few milliseconds.
//!
//! # What the crate does not do
//! It opens no connection or file, and writes no marker itself. The broker provides all that in the
//! [`TransactionDependencies`]: the logs, a [`ProducerIdSource`], and a [`MarkerOutbox`]. The outbox writes
//! [`OutgoingMarkers`] for as long as their [`MarkerLease`] is valid.

mod config;
mod decisions;
mod footprint;
mod listing;
mod markers;
mod open_transactions;
mod records;
mod service;
mod shard;
#[cfg(test)]
mod tests;
mod transaction;

pub use config::TransactionCoordinatorConfig;
pub use markers::{MarkerLease, MarkerOutbox, OutgoingMarkers};
pub use service::{ProducerIdSource, TransactionCoordinator, TransactionDependencies};
pub use transaction::{Partitions, ProducerIdAndEpoch};
