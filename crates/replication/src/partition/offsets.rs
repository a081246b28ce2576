//! The offsets of a replica, and their order:
//!
//! ```text
//! 0 <= log start offset <= local log start offset <= high watermark <= log end offset
//! ```
//!
//! The log moves its bounds, and [`PartitionOffsets`] moves the high watermark. The order is checked whenever the log's
//! lock is released (`locked_log`). Offsets from a peer are checked before they are used.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use dohle_log::LogReader;
use dohle_model::Offset;

/// The offsets of a replica at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Offsets {
    /// The first offset that clients may read.
    pub log_start: Offset,
    /// The first readable offset on the disk. Earlier records are in remote storage.
    pub local_log_start: Offset,
    /// One past the last committed record.
    pub high_watermark: Offset,
    /// One past the last record.
    pub log_end: Offset,
}

impl Offsets {
    /// Whether the offsets are in the order that this module names.
    pub(crate) fn are_ordered(self) -> bool {
        [
            Offset(0),
            self.log_start,
            self.local_log_start,
            self.high_watermark,
            self.log_end,
        ]
        .is_sorted()
    }
}

impl fmt::Display for Offsets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            log_start,
            local_log_start,
            high_watermark,
            log_end,
        } = self;

        write!(
            f,
            "log start {log_start}, local log start {local_log_start}, "
        )?;
        write!(f, "high watermark {high_watermark}, log end {log_end}")
    }
}

/// The offsets of a replica are out of order, or a change would have put them so.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the offsets are out of order: {0}")]
pub(crate) struct DisorderedOffsets(Offsets);

/// Whether a change has moved an offset. Checkpoints and waiting requests have to learn of that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub(crate) enum Movement {
    Moved,
    Unmoved,
}

/// The owner of a replica's offsets. Nothing else writes the high watermark.
#[derive(Debug)]
pub(crate) struct PartitionOffsets {
    reader: Arc<LogReader>,
    high_watermark: AtomicI64,
    stored_log_start: AtomicI64,
}

impl PartitionOffsets {
    /// Takes the high watermark of a checkpoint as far as the log confirms it. A crash leaves an older one, and a power
    /// failure may leave one beyond the end.
    pub(super) fn new(reader: Arc<LogReader>, checkpoint: Offset) -> Self {
        let high_watermark = checkpoint
            .min(reader.log_end_offset())
            .max(reader.local_log_start_offset());
        Self {
            stored_log_start: AtomicI64::new(reader.log_start_offset().0),
            reader,
            high_watermark: AtomicI64::new(high_watermark.0),
        }
    }

    pub(super) fn reader(&self) -> &Arc<LogReader> {
        &self.reader
    }

    pub(crate) fn high_watermark(&self) -> Offset {
        Offset(self.high_watermark.load(Ordering::SeqCst))
    }

    /// The log start offset as far as it outlasts a crash.
    pub(super) fn stored_log_start(&self) -> Offset {
        let stored = Offset(self.stored_log_start.load(Ordering::SeqCst));
        stored.min(self.reader.log_start_offset())
    }

    /// Notes the log start offset that the checkpoint has.
    pub(super) fn set_stored_log_start(&self, start: Offset) -> Movement {
        if self.stored_log_start.swap(start.0, Ordering::SeqCst) == start.0 {
            Movement::Unmoved
        } else {
            Movement::Moved
        }
    }

    /// The present offsets. They belong together only while the log is locked.
    pub(crate) fn current(&self) -> Offsets {
        Offsets {
            log_start: self.reader.log_start_offset(),
            local_log_start: self.reader.local_log_start_offset(),
            high_watermark: self.high_watermark(),
            log_end: self.reader.log_end_offset(),
        }
    }

    /// Checks the order of the offsets. The log must be locked.
    pub(super) fn check(&self) -> Result<(), DisorderedOffsets> {
        let offsets = self.current();
        if offsets.are_ordered() {
            Ok(())
        } else {
            Err(DisorderedOffsets(offsets))
        }
    }

    /// Commits the records before `end`, unless they are committed already. A leader holds its role for this, and a
    /// follower its log (`committing`).
    ///
    /// # Errors
    /// If the log lacks some of these records. Nothing changes then.
    pub(super) fn commit(&self, end: Offset) -> Result<Movement, DisorderedOffsets> {
        if end <= self.high_watermark() {
            return Ok(Movement::Unmoved);
        }

        if end > self.reader.log_end_offset() {
            return Err(DisorderedOffsets(Offsets {
                high_watermark: end,
                ..self.current()
            }));
        }

        // Ordered with the registration of waiting fetches: a fetch that registers too late to be woken reads the new
        // value.
        let before = Offset(self.high_watermark.fetch_max(end.0, Ordering::SeqCst));
        Ok(if before < end {
            Movement::Moved
        } else {
            Movement::Unmoved
        })
    }

    /// Whether the bounds of the log have moved past the high watermark.
    pub(super) fn is_outside_log(&self) -> bool {
        let offsets = self.current();
        offsets.high_watermark < offsets.local_log_start || offsets.high_watermark > offsets.log_end
    }

    /// Moves the high watermark into the bounds of the log: records before its start were committed, and those beyond
    /// its end are gone. The log must be locked, and the role for writing.
    pub(super) fn fit_to_log(&self) {
        let offsets = self.current();
        let fitted = offsets
            .high_watermark
            .max(offsets.local_log_start)
            .min(offsets.log_end);
        self.high_watermark.store(fitted.0, Ordering::SeqCst);
    }
}
