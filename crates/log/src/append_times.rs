//! When this process has appended to a log. The timestamps of batches do not say that, because producers choose them.

use dohle_model::Offset;

use crate::partition_log::PartitionLog;

/// The least time between two marks.
const MARK_INTERVAL_MS: u64 = 60_000;
/// After such a pause, the last page of the log may have left the memory.
const PAUSE_MS: u64 = 1000;

/// Times are in milliseconds since 1970.
#[derive(Debug)]
pub(crate) struct AppendTimes {
    /// When the oldest unflushed record was appended.
    pub(crate) unflushed_since_ms: i64,
    last_ms: i64,
    /// The first offsets of two recent appends, and their times. The later one comes first.
    marks: [(i64, i64); 2],
}

impl AppendTimes {
    pub(crate) fn new(opened_ms: i64) -> Self {
        Self {
            unflushed_since_ms: opened_ms,
            last_ms: 0,
            marks: [(0, 0); 2],
        }
    }
}

impl PartitionLog {
    /// Must be called before each append.
    pub(crate) fn note_append(&mut self, now_ms: i64) {
        let times = &mut self.append_times;
        if !self.has_unflushed_records {
            times.unflushed_since_ms = now_ms;
        }

        if now_ms.abs_diff(times.marks[0].1) >= MARK_INTERVAL_MS {
            times.marks = [(self.reader.log_end_offset().0, now_ms), times.marks[0]];
        }

        let last_ms = std::mem::replace(&mut times.last_ms, now_ms);
        if now_ms.abs_diff(last_ms) >= PAUSE_MS {
            self.active().probe_last_page();
        }
    }

    /// Whether the record at `offset` is known to have been appended at `since_ms` or later. That is known for at least
    /// the appends of the last minute.
    #[must_use]
    pub fn was_appended_since(&self, offset: Offset, since_ms: i64) -> bool {
        let mut marks = self.append_times.marks.into_iter();
        offset < self.reader.log_end_offset()
            && marks.any(|(first, at_ms)| at_ms >= since_ms && first <= offset.0)
    }
}
