//! The interface between the runtime and a coordinator.

use bytes::Bytes;
use dohle_protocol::{DecodeError, Writer};
use tokio::time::Instant;

use crate::{CoordinatorError, Effects};

/// The time of a decision.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// Monotonic time, for timers.
    pub instant: Instant,
    /// Milliseconds since 1970, for timestamps in records.
    pub wall_ms: i64,
}

/// The inputs that a shard passes to its coordinator.
#[derive(Debug)]
pub enum Input<C: Coordinator> {
    /// The log has been replayed and the shard starts serving.
    Loaded,
    /// A request.
    Request(C::Request),
    /// A timer expired.
    Timer(C::Timer),
    /// The records of an earlier decision have been committed, or have failed.
    Completed(C::Completion, Result<(), CoordinatorError>),
}

/// The position of a record in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordPosition {
    /// The record's offset.
    pub offset: i64,
    /// The producer whose transaction the record belongs to. The record takes effect only if that transaction commits.
    pub transactional_producer_id: Option<i64>,
}

/// Why a record cannot be replayed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReplayError {
    /// This release does not know the record type. The record is skipped, with one warning per type.
    #[error("unknown record type {0}")]
    UnknownType(i16),
    /// The record's bytes do not match its type. The load fails.
    #[error(transparent)]
    Malformed(#[from] DecodeError),
}

/// The state of one shard and the rules for its decisions. It never accesses a log, clock or connection.
pub trait Coordinator: Sized + Send + 'static {
    /// The requests that callers send. Each contains the [`Responder`](crate::Responder) for its reply.
    type Request: Send + 'static;
    /// The records written to the log.
    type Record: Send + 'static;
    /// Identifies a timer.
    type Timer: Clone + Ord + Send + 'static;
    /// A continuation to run once a decision's records are committed.
    type Completion: Send + 'static;

    /// Writes the key and value of a record. Returning `false` makes it a tombstone, even if a value was written.
    fn encode(record: &Self::Record, key: &mut Writer, value: &mut Writer) -> bool;

    /// Replays a record of the log while loading.
    ///
    /// # Errors
    /// See [`ReplayError`].
    fn replay(
        &mut self,
        position: RecordPosition,
        key: &Bytes,
        value: Option<&Bytes>,
    ) -> Result<(), ReplayError>;

    /// Applies the end of a producer's transaction, which is now in the log.
    fn end_transaction(&mut self, producer_id: i64, is_commit: bool);

    /// Whether the input may only be decided after the records of all earlier decisions have been applied, and must
    /// itself be applied before the next input is decided. See the crate documentation.
    fn needs_settled_state(&self, input: &Input<Self>) -> bool;

    /// Whether a timer deletes state because of its age. It is decided at the earliest time that may be right, and
    /// waits while that is unknown.
    fn deletes_by_time(_timer: &Self::Timer) -> bool {
        false
    }

    /// Decides the effects of an input. Must not change state that is derived from records.
    fn decide(&mut self, input: Input<Self>, now: Now, effects: &mut Effects<Self>);

    /// Applies one of the coordinator's own records, which is now in the log.
    fn apply(&mut self, record: Self::Record, position: RecordPosition);

    /// Estimates the memory of the state in bytes, rather too high than too low. This may look at all of it. It is only
    /// called with a budget.
    fn memory_bytes(&self) -> usize;

    /// An upper estimate of the bytes by which a record grows the state, beyond what its decision has taken from
    /// [`Effects::memory`]. `encoded_bytes` is its size in the log.
    fn growth_bytes(_record: &Self::Record, _encoded_bytes: usize) -> usize {
        0
    }
}
