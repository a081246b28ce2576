//! How far a log is safe from a power failure. Two offsets answer two questions:
//!
//! - The *durable end* says which records survive. Whoever waits for records asks for it: acknowledgements,
//!   coordinators, followers and moves.
//! - The *recovery point* says how far the files of the segments are synced. Whoever relies on these files asks for it:
//!   recovery, the checkpoints, compaction and repairs.
//!
//! The recovery point is never beyond the durable end. A flush advances both. A write of the journal advances the
//! durable end, and its checkpoint the recovery point.

use std::sync::atomic::{AtomicI64, AtomicU32, AtomicU64, Ordering};

use dohle_model::Offset;

/// The durable end and the recovery point of one log. They fall only under the log's lock, after the log has left the
/// journal.
#[derive(Debug, Default)]
pub(crate) struct Durability {
    durable_end: AtomicI64,
    recovery_point: AtomicI64,
    /// How often the log has left the journal. A tail from before that says nothing about the present records.
    departures: AtomicU32,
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

    /// Applies that the journal has all records before `end` that are not synced.
    pub(crate) fn on_journaled(&self, end: Offset) {
        self.durable_end.fetch_max(end.0, Ordering::AcqRel);
    }

    pub(crate) fn departures(&self) -> u32 {
        self.departures.load(Ordering::Acquire)
    }

    pub(crate) fn on_departure(&self) {
        self.departures.fetch_add(1, Ordering::AcqRel);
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

/// The position in a segment from which the journal can continue: the bytes before it are durable, and so are the
/// earlier segments and the names of the files. Only a flush can establish that.
#[derive(Debug)]
pub(crate) struct DurableBytes(AtomicU64);

impl Default for DurableBytes {
    fn default() -> Self {
        Self(AtomicU64::new(Self::UNKNOWN))
    }
}

impl DurableBytes {
    /// It is above all positions, so that the journal cannot replace it.
    const UNKNOWN: u64 = u64::MAX;

    /// Returns `None` while the segment awaits a flush.
    pub(crate) fn get(&self) -> Option<u64> {
        Some(self.0.load(Ordering::Acquire)).filter(|position| *position != Self::UNKNOWN)
    }

    pub(crate) fn require_flush(&self) {
        self.0.store(Self::UNKNOWN, Ordering::Release);
    }

    /// To be called under the log's lock, like [`Self::require_flush`].
    pub(crate) fn on_flushed(&self, position: u64) {
        if self.get().is_some() {
            self.on_journaled(position);
        } else {
            self.0.store(position, Ordering::Release);
        }
    }

    pub(crate) fn on_journaled(&self, position: u64) {
        self.0.fetch_max(position, Ordering::AcqRel);
    }
}
