//! How far a leader has got, and how long its other records have been waiting.

use std::collections::VecDeque;
use std::time::Duration;

use dohle_model::{LeaderEpoch, Offset};

use super::local_retention::MissingCopy;
use crate::error::TieringError;
use crate::reader::KnownData;
use crate::status::RemoteSummary;
use crate::tails::Tail;

/// The most samples that are kept. Beyond this, every other sample goes, and ages come out higher.
const SAMPLES_MAX: usize = 64;

/// The records after the end of the manifest that this leader has uploaded as tails.
#[derive(Clone, Copy, Debug)]
struct UploadedTails {
    end: Offset,
    /// A time before which the oldest of these records was not appended, in milliseconds since 1970.
    since_ms: i64,
}

/// What the task of a replica shows to others.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// The epoch in which the replica led when the other fields were true.
    pub(crate) epoch: Option<LeaderEpoch>,
    pub(crate) remote: Option<RemoteSummary>,
    /// The number and the size of the segments that wait for their deletion.
    pub(crate) delete_lag: (usize, u64),
    pub(crate) problem: Option<TieringError>,
    /// What the last listing has missed. It outlasts a round.
    pub(crate) missing: Option<TieringError>,
    /// Why an object could not be deleted. It outlasts a round.
    pub(crate) deletion_problem: Option<TieringError>,
    pub(super) missing_copy: Option<MissingCopy>,
    pub(crate) next_data: KnownData,
    /// Whether the partition's next records are left to the broker's upload of tails.
    pub(crate) may_share: bool,
    /// Whether the upload of tails has found the next records unreadable, or with a gap.
    pub(super) has_unfit_tail: bool,
    tails: Option<UploadedTails>,
    /// The offset from which on compaction waits for the backup, while that makes progress.
    pub(crate) compactable_end: Option<Offset>,
    /// Offsets, each with a time before which it was not appended. Producers' timestamps may be anything.
    samples: VecDeque<(Offset, i64)>,
}

impl Progress {
    pub(super) fn of(epoch: Option<LeaderEpoch>) -> Self {
        Self {
            epoch,
            ..Self::default()
        }
    }

    /// The gravest of the problems.
    pub(crate) fn first_problem(&self) -> Option<TieringError> {
        let missing = self
            .missing
            .as_ref()
            .or(self.missing_copy.as_ref().map(|copy| &copy.error));

        missing
            .or(self.problem.as_ref())
            .or(self.deletion_problem.as_ref())
            .cloned()
    }

    /// The offset after the records that are in listed segments or in tails.
    pub(crate) fn uploaded_end(&self) -> Option<Offset> {
        let listed_end = self.remote.as_ref()?.offsets.end;
        Some(self.tails.map_or(listed_end, |tails| tails.end))
    }

    /// Notes the manifest that the leader has written.
    pub(super) fn note_manifest(&mut self, summary: RemoteSummary) {
        self.tails.take_if(|tails| tails.end <= summary.offsets.end);
        self.has_unfit_tail &= self
            .remote
            .as_ref()
            .is_some_and(|former| former.offsets.end == summary.offsets.end);
        self.remote = Some(summary);
    }

    /// Notes an uploaded tail, unless it no longer continues what the bucket has.
    pub(crate) fn note_tail(&mut self, tail: &Tail, now_ms: i64) {
        let continues = self
            .uploaded_end()
            .is_some_and(|end| tail.offsets.contains(&end));
        if continues && self.epoch == Some(tail.leader_epoch) {
            let since_ms = self
                .tails
                .map(|tails| tails.since_ms)
                .or_else(|| self.pending_since_ms());
            self.tails = Some(UploadedTails {
                end: tail.offsets.end,
                since_ms: since_ms.unwrap_or(now_ms),
            });
        }
    }

    /// Lets the records after the end of the manifest count as not uploaded.
    pub(crate) fn forget_tails(&mut self) {
        if let Some((tails, remote)) = self.tails.take().zip(self.remote.as_ref())
            && self
                .samples
                .front()
                .is_none_or(|(first, _)| *first > remote.offsets.end)
        {
            self.samples
                .push_front((remote.offsets.end, tails.since_ms));
        }
    }

    /// For how long the oldest record has been only in a tail, at most.
    pub(super) fn tail_age(&self, now_ms: i64) -> Option<Duration> {
        self.tails.map(|tails| time_between(tails.since_ms, now_ms))
    }

    pub(super) fn note_log_end(&mut self, end: Offset, now_ms: i64) {
        // If the clock was set back, records would not age until it had caught up.
        for (_, at_ms) in &mut self.samples {
            *at_ms = now_ms.min(*at_ms);
        }
        if let Some(tails) = &mut self.tails {
            tails.since_ms = now_ms.min(tails.since_ms);
        }

        self.samples.pop_back_if(|(last, _)| *last >= end);

        let uploaded_end = self.uploaded_end().unwrap_or(Offset(0));
        let passed = self
            .samples
            .partition_point(|(offset, _)| *offset <= uploaded_end);
        self.samples.drain(..passed.saturating_sub(1));

        if self.samples.len() >= SAMPLES_MAX {
            self.samples = self.samples.iter().copied().step_by(2).collect();
        }

        self.samples.push_back((end, now_ms));
    }

    /// Dates a record from before all samples.
    pub(super) fn note_inherited(&mut self, offset: Offset, timestamp: Option<i64>) {
        if let Some((_, first_ms)) = self.samples.front().copied() {
            self.samples
                .push_front((offset, timestamp.unwrap_or(first_ms).min(first_ms)));
        }
    }

    /// How long the oldest record that is not uploaded has waited at most. `None` if that is unknown.
    pub(crate) fn pending_age(&self, log_end: Offset, now_ms: i64) -> Option<Duration> {
        let since_ms = if self.uploaded_end()? < log_end {
            self.pending_since_ms()?
        } else {
            now_ms
        };
        Some(time_between(since_ms, now_ms))
    }

    fn pending_since_ms(&self) -> Option<i64> {
        let next = self.uploaded_end()?;
        self.samples
            .iter()
            .rfind(|(offset, _)| *offset <= next)
            .map(|(_, since_ms)| *since_ms)
    }
}

fn time_between(since_ms: i64, now_ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(now_ms.saturating_sub(since_ms)).unwrap_or(0))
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
