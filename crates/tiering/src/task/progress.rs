//! How far a leader has got, and how long its other records have been waiting.

use std::collections::VecDeque;
use std::time::Duration;

use dohle_model::{LeaderEpoch, Offset};

use crate::error::TieringError;
use crate::reader::KnownData;
use crate::status::RemoteSummary;

/// Beyond this, every other sample goes, and ages come out higher.
const SAMPLES_MAX: usize = 64;

/// What the task of a replica shows to others.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// The epoch in which the replica led when the rest was true.
    pub(crate) epoch: Option<LeaderEpoch>,
    pub(crate) remote: Option<RemoteSummary>,
    /// The number and the size of the segments that wait for their deletion.
    pub(crate) delete_lag: (usize, u64),
    pub(crate) problem: Option<TieringError>,
    /// What the last listing has missed, or why an object could not be deleted. Both outlast a round.
    pub(crate) missing: Option<TieringError>,
    pub(crate) deletion_problem: Option<TieringError>,
    pub(crate) next_data: KnownData,
    /// Offsets, each with a time before which it was not appended. Producers' timestamps may be anything.
    samples: VecDeque<(Offset, i64)>,
}

impl Progress {
    pub(super) fn of(epoch: Option<LeaderEpoch>) -> Self {
        Self { epoch, ..Self::default() }
    }

    /// The gravest of the problems.
    pub(crate) fn first_problem(&self) -> Option<TieringError> {
        [&self.missing, &self.problem, &self.deletion_problem].into_iter().flatten().next().cloned()
    }

    pub(super) fn note_log_end(&mut self, end: Offset, now_ms: i64) {
        // If the clock was set back, records would not age until it had caught up.
        self.samples.iter_mut().for_each(|(_, at_ms)| *at_ms = now_ms.min(*at_ms));
        self.samples.pop_back_if(|(last, _)| *last >= end);
        let uploaded_end = self.remote.as_ref().map_or(Offset(0), |remote| remote.offsets.end);
        let passed = self.samples.partition_point(|(offset, _)| *offset <= uploaded_end);
        self.samples.drain(..passed.saturating_sub(1));
        if self.samples.len() >= SAMPLES_MAX {
            self.samples = self.samples.iter().copied().step_by(2).collect();
        }
        self.samples.push_back((end, now_ms));
    }

    /// Dates a record from before all samples.
    pub(super) fn note_inherited(&mut self, offset: Offset, timestamp: Option<i64>) {
        if let Some((_, first_ms)) = self.samples.front().copied() {
            self.samples.push_front((offset, timestamp.unwrap_or(first_ms).min(first_ms)));
        }
    }

    /// How long the oldest record that is not uploaded has waited at most. `None` if that is unknown.
    pub(crate) fn pending_age(&self, log_end: Offset, now_ms: i64) -> Option<Duration> {
        let next = self.remote.as_ref()?.offsets.end;
        let since_ms =
            if next < log_end { self.samples.iter().rfind(|(offset, _)| *offset <= next)?.1 } else { now_ms };
        Some(Duration::from_millis(u64::try_from(now_ms - since_ms).unwrap_or(0)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_go_on_aging_after_the_clock_was_set_back() {
        let mut progress = Progress::default();
        progress.note_log_end(Offset(0), 9_000_000);
        progress.note_log_end(Offset(1), 1000);
        assert_eq!(progress.samples, [(Offset(0), 1000), (Offset(1), 1000)]);
    }
}
