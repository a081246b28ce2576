//! A partition as a leader: its appends, its followers and their ISR, and what is committed.

pub(crate) mod append_completion;
pub(crate) mod append_queue;
pub(crate) mod appending;
pub(crate) mod committing;
pub(crate) mod idle_partitions;
pub(crate) mod leader_state;
pub(crate) mod record_deletion;
pub(crate) mod record_source;
pub(crate) mod refused_batches;
