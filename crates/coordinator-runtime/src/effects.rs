//! The effects of a decision.

use dohle_protocol::transactions::TransactionCheck;
use tokio::time::Instant;

use crate::{Allowance, Coordinator, DeferredReply, ImmediateReplies, Responder};

/// A change to the timers of a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TimerChange<T> {
    /// Sets the timer to fire at the given instant, replacing any earlier setting.
    Set(T, Instant),
    /// Cancels the timer.
    Cancel(T),
}

/// Collects the effects of decisions; the shard carries them out.
#[derive(Debug)]
pub struct Effects<C: Coordinator> {
    /// Records to append, in order.
    pub records: Vec<C::Record>,
    /// Replies, sent once everything that the log then contains is committed.
    pub replies: Vec<DeferredReply>,
    /// Replies that do not wait for the log.
    pub immediate_replies: ImmediateReplies,
    /// Timer changes, which take effect immediately.
    pub timers: Vec<TimerChange<C::Timer>>,
    /// Continuations to run when the records have been committed or have failed.
    pub completions: Vec<C::Completion>,
    /// Whether the records may be spread over several batches.
    pub may_be_split: bool,
    /// Whether the records get batches of their own, which are applied before the next input is decided.
    pub is_applied_first: bool,
    /// The producer in whose transaction the records are written, if any.
    pub transaction: Option<TransactionalProducer>,
    /// The offset before which the log's records are deleted, once everything that the log then contains is committed.
    pub redundant_before: Option<i64>,
    /// The memory by which the decision may grow the state.
    pub memory: Allowance,
}

/// A producer with an open transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionalProducer {
    /// The producer's id.
    pub producer_id: i64,
    /// The producer's epoch.
    pub producer_epoch: i16,
    /// The condition for the first batch of the transaction.
    pub check: TransactionCheck,
}

impl<C: Coordinator> Default for Effects<C> {
    fn default() -> Self {
        Self {
            records: Vec::new(),
            replies: Vec::new(),
            immediate_replies: ImmediateReplies::default(),
            timers: Vec::new(),
            completions: Vec::new(),
            may_be_split: false,
            is_applied_first: false,
            transaction: None,
            redundant_before: None,
            memory: Allowance::default(),
        }
    }
}

impl<C: Coordinator> Effects<C> {
    /// Appends a record. The records of a decision are written together or not at all.
    pub fn append(&mut self, record: C::Record) {
        self.records.push(record);
    }

    /// Allows the decision's records to be spread over several batches, because each is valid without the others.
    pub fn allow_split(&mut self) {
        self.may_be_split = true;
    }

    /// Applies the decision's records before the next input is decided. State that only changes in this way is always
    /// settled, so inputs that read it need no turn of their own.
    pub fn apply_before_next_input(&mut self) {
        self.is_applied_first = true;
    }

    /// Writes the decision's records as a part of a producer's transaction. They take effect when it commits.
    pub fn write_in_transaction(&mut self, producer: TransactionalProducer) {
        self.transaction = Some(producer);
    }

    /// Deletes the records before `offset` from the log, once the records that make them redundant are committed.
    /// Nothing is deleted if that fails, so a coordinator asks again from time to time.
    pub fn delete_records_before(&mut self, offset: i64) {
        self.redundant_before = Some(offset);
    }

    /// Answers a request, either the current one or one that was kept waiting, once everything that the decision has
    /// seen or written is committed.
    pub fn reply<T: Send + 'static>(&mut self, responder: Responder<T>, reply: T) {
        self.replies.push(DeferredReply::new(responder, reply));
    }

    /// Answers a request like [`Self::reply`], but without waiting for the log. The reply must neither reveal nor
    /// promise anything that a later coordinator learns from the log.
    pub fn reply_at_once<T: Send + 'static>(&mut self, responder: Responder<T>, reply: T) {
        self.immediate_replies.push(responder, reply);
    }

    /// Sets a timer, replacing any earlier setting.
    pub fn set_timer(&mut self, timer: C::Timer, at: Instant) {
        self.timers.push(TimerChange::Set(timer, at));
    }

    /// Cancels a timer.
    pub fn cancel_timer(&mut self, timer: C::Timer) {
        self.timers.push(TimerChange::Cancel(timer));
    }

    /// Passes `completion` back to the coordinator when the records of this decision have been committed or have
    /// failed.
    pub fn when_committed(&mut self, completion: C::Completion) {
        self.completions.push(completion);
    }
}
