//! Runtime for coordinators that store their state in an internal topic: decide, append, apply, reply when committed.
//!
//! The same runtime serves group, transaction and share coordinators. Each partition of the internal topic that this
//! broker leads is a shard: a single owner task with a bounded mailbox and a [`Coordinator`] that makes the decisions.
//!
//! # One turn of a shard
//! The shard decides all inputs waiting in its mailbox, one after another. The records of all these decisions form one
//! batch, which is appended to the log; then the records are applied. While an append is in progress, further inputs
//! collect in the mailbox. Batches therefore grow under load, and idle shards respond immediately. A timer is decided
//! after the requests that were sent before it was due, and before all others.
//!
//! # Why there is no rollback
//! State derived from records changes only in [`Coordinator::apply`], after the records have been written to the log. A
//! decision therefore does not see the records of earlier decisions in the same turn. This is equivalent to the later
//! request having arrived first, which is a valid order because neither has been answered yet. An input that writes
//! *because of* what it reads, such as expiry or deletion, cannot be reordered like this: it must be reported by
//! [`Coordinator::needs_settled_state`] and gets a turn of its own. State that is not stored in records, such as a
//! member waiting for a rebalance, changes during the decision. If it depends on a record, the decision uses
//! [`Effects::when_committed`] to learn whether the record was committed.
//!
//! # When replies are sent
//! A later coordinator knows only what is committed in the log. A reply that reveals or promises anything in the log,
//! also one to a read, therefore waits until the high watermark covers the end of the log as it was after the turn that
//! produced the reply. A failed append, lost leadership or the commit timeout turns all waiting replies into errors.
//!
//! All other replies are sent at once ([`Effects::reply_at_once`]), even before the records of the same decision are
//! appended: that a group is rebalancing, for example, or an id that no record contains. A slow follower must not delay
//! them, because the coordinator has already changed its state and counts on the caller to know.
//!
//! # How long a state is valid
//! A shard belongs to one leadership of this broker ([`LedPartition`]), during which nothing else writes to the log. If
//! the controller only raises the leader epoch, because a replica was replaced for example, the shard goes on with its
//! state. Once another broker has led, a new shard starts, and loads the log after its predecessor has ended. Should an
//! append show that the log has other records all the same, the state is dropped and loaded again.
//!
//! # How memory is bounded
//! With a memory limit, all shards of a node share a [`CoordinatorBudget`]. A decision that would grow the state first
//! takes an upper estimate from [`Effects::memory`], and refuses the request if that fails. A shard replaces its
//! estimates with [`Coordinator::memory_bytes`] when they have added up, and shortly after any other change. That is
//! how deletions free the budget.

mod budget;
mod coordinator;
mod effects;
mod encoding;
mod error;
pub mod footprint;
mod join;
mod key_hash;
mod loader;
pub mod memory_logs;
mod partition_logs;
mod reply;
mod runtime;
mod shard;
#[cfg(test)]
mod tests;
mod timers;

pub use budget::{Allowance, CoordinatorBudget, Growth};
pub use coordinator::{Coordinator, Input, Now, RecordPosition, ReplayError};
pub use effects::{Effects, TimerChange, TransactionalProducer};
pub use error::CoordinatorError;
pub use join::join_all;
pub use key_hash::{key_hash, partition_for};
pub use partition_logs::{AppendedRange, LedPartition, LogAccessError, LogBounds, PartitionLogs};
pub use reply::{DeferredReply, ImmediateReplies, ReplyFuture, Responder};
pub use runtime::{CoordinatorRuntime, RuntimeConfig};
pub use shard::EndedTransaction;
