//! How far a leader has got, and how long its other records have been waiting. All times are milliseconds of the
//! broker's uptime, and those before its start are negative.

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
    /// A time before which the oldest of these records was not appended.
    since_ms: i64,
}

/// What compaction leaves alone for the sake of the backup. A backup that it overtakes has to be made again.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum CompactionHold {
    /// The partition has no backup, or its uploads fail.
    #[default]
    None,
    /// The records that the backup has yet to get.
    PendingRecords,
    /// The whole log, of which a new backup is under way.
    WholeLog,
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
    pub(super) compaction_hold: CompactionHold,
    /// When a new backup was begun, or has last gained on its log. A large one takes longer than any age limit.
    pub(super) gained_ms: Option<i64>,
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

    /// The offset from which on compaction waits for the backup. It waits for none that is overdue: its records have
    /// waited for longer than `age_max`, and it has not gained on the log in that time.
    pub(crate) fn compactable_end(
        &self,
        log_end: Offset,
        now_ms: i64,
        age_max: Duration,
    ) -> Option<Offset> {
        let is_gaining = self
            .gained_ms
            .is_some_and(|gained_ms| time_between(gained_ms, now_ms) <= age_max);

        match self.compaction_hold {
            CompactionHold::None => None,
            CompactionHold::PendingRecords => {
                let is_on_time = self.pending_age(log_end, now_ms)? <= age_max;
                let end = self.remote.as_ref()?.offsets.end;
                (is_on_time || is_gaining).then_some(end)
            }
            CompactionHold::WholeLog => is_gaining.then_some(Offset(0)),
        }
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
    pub(super) fn note_inherited(&mut self, offset: Offset, appended_ms: Option<i64>) {
        if let Some((_, first_ms)) = self.samples.front().copied() {
            self.samples
                .push_front((offset, appended_ms.unwrap_or(first_ms).min(first_ms)));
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
    use crate::manifest::Manifest;

    #[test]
    fn compaction_waits_only_for_a_backup_that_is_not_overdue() {
        let age_max = Duration::from_secs(1);
        let manifest = Manifest {
            offsets: Offset(0)..Offset(5),
            ..Manifest::default()
        };
        let mut progress = Progress::default();
        progress.note_manifest(manifest.summary());
        progress.note_log_end(Offset(5), 2000);

        for (hold, gained_ms, log_end, now_ms, expected) in [
            (CompactionHold::None, Some(2000), 9, 2000, None),
            (CompactionHold::PendingRecords, None, 9, 3000, Some(5)),
            (CompactionHold::PendingRecords, None, 9, 3001, None),
            (CompactionHold::PendingRecords, None, 5, 9000, Some(5)),
            (CompactionHold::PendingRecords, Some(8000), 9, 9000, Some(5)),
            (CompactionHold::PendingRecords, Some(8000), 9, 9001, None),
            (CompactionHold::WholeLog, Some(8000), 9, 9000, Some(0)),
            (CompactionHold::WholeLog, Some(8000), 9, 9001, None),
        ] {
            progress.compaction_hold = hold;
            progress.gained_ms = gained_ms;
            let end = progress.compactable_end(Offset(log_end), now_ms, age_max);
            assert_eq!(end, expected.map(Offset), "{hold:?} at {now_ms}");
        }
    }
}
