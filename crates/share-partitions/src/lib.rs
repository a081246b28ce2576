//! What the leader of a partition knows about share groups (KIP-932): the records in flight, and the share sessions.
//!
//! A [`Window`] holds the state of one group's records in one partition. A [`ShareSession`] holds the partitions that
//! one member fetches from this broker, and the [`ShareSessionCache`] holds all sessions.
//!
//! # The way of a record
//! 1. [`Window::plan_fetch`] says which part of the log a fetch needs. The owner of the window reads it.
//! 2. [`Window::acquire`] locks records in those batches for the member.
//! 3. [`Window::acknowledge`] applies the member's [`Acknowledgements`]. Without them, [`Window::expire_locks`] ends
//!    the delivery.
//! 4. [`Window::begin_write`] returns the changes for the share coordinator. The owner first checks the batches of
//!    what the write archives. Acknowledgements take effect when it reports the write to [`Window::end_write`].
//! 5. In a group with a dead-letter queue (KIP-1191), [`Window::begin_dead_letters`] returns the records that were
//!    rejected or have used up their deliveries.
//!
//! # What the crate does not do
//! It reads no log and no clock, and writes nothing. The owner passes in the batches that it has read and the time, and
//! carries out the writes.

mod acknowledgements;
mod sessions;
mod spans;
mod window;

pub use acknowledgements::{
    AcknowledgeError, AcknowledgeType, AcknowledgementBatch, Acknowledgements,
    MalformedAcknowledgements,
};
pub use sessions::{
    FINAL_EPOCH, FetchOutcome, INITIAL_EPOCH, SessionError, SessionKey, SessionMember,
    ShareSession, ShareSessionCache, TopicIdPartition,
};
pub use spans::DeadLetterCause;
pub use window::{
    AcquireLimits, AcquireMode, AcquiredRecords, Backoff, Blockage, DeadLetterRange, DeliveryState,
    FetchPlan, LogBatch, Settings, StateBatch, StateWrite, Window, WindowSummary,
};

#[cfg(test)]
mod tests;
