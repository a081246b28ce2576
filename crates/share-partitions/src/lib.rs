//! What the leader of a partition knows about share groups (KIP-932): the records in flight, and the share sessions.
//!
//! A [`Window`] holds the state of one group's records in one partition. It reads no log and no clock, and writes
//! nothing. Its owner passes in the batches that it has read and the time, and takes out the state to write and the
//! dead letters to send (KIP-1191).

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
