//! How far a log is safe from a power failure. Two offsets answer two questions:
//!
//! - The *durable end* says which records survive. Whoever waits for records asks for it: acknowledgements,
//!   coordinators, followers and moves.
//! - The *recovery point* says how far the files of the segments are synced. Whoever relies on these files asks for it:
//!   recovery, the checkpoints, compaction and repairs.
//!
//! The recovery point is never beyond the durable end. Only a sync of the segments makes records durable, so both
//! advance together.

use std::sync::atomic::{AtomicI64, Ordering};

use dohle_model::Offset;

/// The durable end and the recovery point of one log. They change under the log's lock, and are read without it.
#[derive(Debug, Default)]
pub(crate) struct Durability {
    durable_end: AtomicI64,
    recovery_point: AtomicI64,
}

impl Durability {
    pub(crate) fn durable_end(&self) -> Offset {
        Offset(self.durable_end.load(Ordering::Acquire))
    }

    pub(crate) fn recovery_point(&self) -> Offset {
        Offset(self.recovery_point.load(Ordering::Acquire))
    }

    /// Applies that the segments are synced up to `end`.
    pub(crate) fn on_synced(&self, end: Offset) {
        self.durable_end.fetch_max(end.0, Ordering::AcqRel);
        self.recovery_point.fetch_max(end.0, Ordering::AcqRel);
    }

    /// Applies that the records from `end` on are gone.
    pub(crate) fn on_truncated(&self, end: Offset) {
        self.recovery_point.fetch_min(end.0, Ordering::AcqRel);
        self.durable_end.fetch_min(end.0, Ordering::AcqRel);
    }

    /// Applies that the log has other segments now, which are synced up to `end`.
    pub(crate) fn on_replaced(&self, end: Offset) {
        self.on_truncated(end);
        self.on_synced(end);
    }
}
