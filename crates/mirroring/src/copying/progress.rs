//! What a leader has learnt about the source of its partition. Nothing here has an effect.

use std::ops::Range;
use std::time::Duration;

use dohle_model::Offset;
use dohle_protocol::ErrorCode;
use tokio::time::Instant;

/// A partition with all known records has no lag as long as the source has confirmed that within this time.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// How long a log start offset waits for the copy of the groups' offsets at most. The disk would fill otherwise.
const START_DELAY_MAX: Duration = Duration::from_hours(1);
/// How long a partition may lag without getting records before that is reported.
const STANDSTILL_MAX: Duration = Duration::from_mins(2);

/// The state of a mirror partition on its leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionStatus {
    /// The last known high watermark of the source.
    pub source_end: Option<Offset>,
    /// For how long the source has had a record that is not copied yet, at most. Until this leader has caught up, it
    /// counts from its first fetch.
    pub lag: Option<Duration>,
    /// When the last fetch was sent that has shown this log to agree with the source's.
    pub confirmed_at: Option<Instant>,
    /// Why nothing is copied at the moment.
    pub problem: Option<String>,
    /// Whether the source lacks the partition, or has another topic of this name.
    pub is_topic_deleted: bool,
    /// The number of gaps that this leader has copied, although the topic is not compacted.
    pub gap_count: u64,
    /// The offsets of the first of these gaps.
    pub first_gap: Option<Range<Offset>>,
}

/// Why a partition is not copied, although no failure is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Problem {
    Transient(String),
    TopicDeleted,
}

impl Problem {
    pub(super) fn answered(code: i16) -> Self {
        Self::Transient(match ErrorCode::from_code(code) {
            Some(error) => format!("The source answers {}.", error.name()),
            None => format!("The source answers with the error {code}."),
        })
    }
}

/// The progress within one leader epoch.
#[derive(Debug, Default)]
pub(super) struct Progress {
    source_end: Option<Offset>,
    confirmed_at: Option<Instant>,
    /// A time at which the source had no record that the log lacks.
    complete_at: Option<Instant>,
    /// An end of the source that the log has yet to reach, and its time.
    target: Option<(Offset, Instant)>,
    /// The end of a log that is behind, and since when it has not moved.
    standstill: Option<(Offset, Instant)>,
    /// The time of the last fetch for an empty log, which has no use for earlier tombstones.
    pub(super) empty_at: Option<Instant>,
    /// A log start offset of the source, and since when it is known.
    pending_start: Option<(Offset, Instant)>,
    pub(super) problem: Option<Problem>,
    gap_count: u64,
    first_gap: Option<Range<Offset>>,
    /// Whether fetched records have shown compaction since the log has last reached the end of the source.
    pub(super) has_seen_compaction: bool,
}

impl Progress {
    /// The progress of a new epoch. That may begin with another log, so it inherits only the source's end.
    pub(super) fn after(source_end: Option<Offset>) -> Self {
        Self {
            source_end,
            ..Self::default()
        }
    }

    pub(super) fn source_end(&self) -> Option<Offset> {
        self.source_end
    }

    pub(super) fn has_caught_up(&self) -> bool {
        self.complete_at.is_some()
    }

    /// A time after which every tombstone and marker that the log needs and lacks became removable.
    pub(super) fn consistent_at(&self) -> Option<Instant> {
        self.complete_at.max(self.empty_at)
    }

    /// Notes that the log ends at `end` after a fetch that was sent at `sent_at`.
    pub(super) fn confirm(&mut self, end: Offset, source_end: Offset, sent_at: Instant) {
        self.source_end = Some(source_end);
        self.confirmed_at = Some(sent_at);
        self.problem = None;

        if end >= source_end {
            self.complete_at = Some(sent_at);
            self.target = None;
            self.has_seen_compaction = false;
            return;
        }

        if let Some((_, at)) = self.target.take_if(|(target, _)| end >= *target) {
            self.complete_at = Some(at);
        }

        self.target.get_or_insert((source_end, sent_at));
        self.standstill.take_if(|(before, _)| *before != end);

        if sent_at - self.standstill.get_or_insert((end, sent_at)).1 >= STANDSTILL_MAX {
            self.problem = Some(Problem::Transient(format!(
                "The source returns no records from offset {end} on. Other partitions may use up the bandwidth. If it \
                 has compacted the end of this one away, write one more record there."
            )));
        }
    }

    /// Notes a gap that the log has taken, and returns the number of such gaps.
    pub(super) fn note_gap(&mut self, gap: Range<Offset>) -> u64 {
        self.first_gap.get_or_insert(gap);
        self.gap_count += 1;
        self.gap_count
    }

    /// The log start offset to adopt now, given a `start` of the source that is above the own one.
    pub(super) fn due_start(
        &mut self,
        start: Offset,
        offsets_read_at: Option<Instant>,
        now: Instant,
    ) -> Option<Offset> {
        let (pending, since) = *self.pending_start.get_or_insert((start, now));
        let is_due = offsets_read_at > Some(since) || now - since >= START_DELAY_MAX;
        if !is_due {
            return None;
        }

        self.pending_start = None;
        Some(pending.min(start))
    }

    pub(super) fn status(&self, end: Offset, now: Instant) -> PartitionStatus {
        let age = self
            .complete_at
            .or(self.target.map(|(_, at)| at))
            .map(|at| now - at);

        PartitionStatus {
            source_end: self.source_end,
            lag: age.map(|age| {
                if Some(end) >= self.source_end && age < SILENCE_MAX {
                    Duration::ZERO
                } else {
                    age
                }
            }),
            confirmed_at: self.confirmed_at,
            problem: self.problem.clone().map(|problem| match problem {
                Problem::Transient(text) => text,
                Problem::TopicDeleted => {
                    "The source has deleted this topic, or created it again.".to_owned()
                }
            }),
            is_topic_deleted: self.problem == Some(Problem::TopicDeleted),
            gap_count: self.gap_count,
            first_gap: self.first_gap.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn lag_is_zero_while_quiet_bounded_while_trailing_and_grows_in_silence() {
        let mut progress = Progress::default();
        let start = Instant::now();
        assert_eq!(progress.status(Offset(0), start).lag, None);

        progress.confirm(Offset(0), Offset(0), start);
        assert_eq!(
            progress.status(Offset(0), start + SECOND).lag,
            Some(Duration::ZERO)
        );
        assert_eq!(
            progress.status(Offset(0), start + 9 * SECOND).lag,
            Some(9 * SECOND)
        );

        for second in 1..=100_u32 {
            progress.confirm(
                Offset(second.into()),
                Offset(i64::from(second) + 5),
                start + second * SECOND,
            );
        }

        let lag = progress
            .status(Offset(100), start + 100 * SECOND)
            .lag
            .unwrap();
        assert!((5 * SECOND..=10 * SECOND).contains(&lag), "{lag:?}");
    }

    #[test]
    fn start_waits_for_offsets_that_were_read_after_it_but_not_for_ever() {
        let mut progress = Progress::default();
        let now = Instant::now();
        assert_eq!(progress.due_start(Offset(5), Some(now), now), None);

        let read_at = Some(now + SECOND);
        let now = now + 2 * SECOND;
        assert_eq!(progress.due_start(Offset(9), read_at, now), Some(Offset(5)));
        assert_eq!(progress.due_start(Offset(9), read_at, now), None);
        assert_eq!(
            progress.due_start(Offset(9), read_at, now + START_DELAY_MAX),
            Some(Offset(9))
        );
    }
}
