//! What lag and age are, for groups of all types. Pure.
//!
//! The *next record* of a group is the first one that it has yet to process. Markers, aborted records, deleted ones
//! and those that a share group has finished do not count. The lag is the number of unfinished offsets from there to
//! the high watermark, and the age is the time since that record was appended.

use std::collections::BTreeMap;
use std::time::Duration;

use dohle_metadata::TopicImage;
use dohle_model::{LeaderEpoch, PartitionIndex, TopicId, TopicName};
use dohle_protocol::messages::describe_lag_response::LagPartitionResult;
use dohle_share_coordinator::ShareState;
use dohle_share_partitions::DeliveryState;

use super::searches::Search;

/// A leader's answer in the place of an age if its search was cut short. Any other age that it does not know is -1.
pub(super) const CUT_SHORT: i64 = -2;

/// Where a group stands in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Position {
    /// The share coordinator has not answered.
    Unknown,
    /// The group has no offset. The reset policy decides where it begins.
    Uncommitted,
    /// The group is at its committed offset, or at the first offset that a share group has not finished.
    At {
        offset: i64,
        /// The number of later offsets that a share group has finished.
        finished: i64,
    },
}

impl Position {
    pub(super) fn of_share_state(state: &ShareState) -> Self {
        let mut offset = state.start_offset;
        let mut finished = 0_i64;
        for batch in &state.state_batches {
            let state = DeliveryState::from_code(batch.delivery_state);
            match matches!(
                state,
                Some(DeliveryState::Acknowledged | DeliveryState::Archived)
            ) {
                true if batch.first_offset <= offset => {
                    offset = offset.max(batch.last_offset.saturating_add(1))
                }
                true => {
                    finished = finished
                        .saturating_add(batch.last_offset.saturating_sub(batch.first_offset) + 1)
                }
                false => {}
            }
        }

        if offset < 0 {
            Self::Uncommitted
        } else {
            Self::At { offset, finished }
        }
    }

    /// The offset at which the search for the next record begins.
    pub(super) fn first_offset(self) -> Option<i64> {
        match self {
            Self::Unknown => None,
            Self::Uncommitted => Some(0),
            Self::At { offset, .. } => Some(offset),
        }
    }
}

/// How far a group has come in a partition.
#[derive(Clone, Debug)]
pub(crate) struct PartitionProgress {
    pub(crate) topic: TopicName,
    pub(super) topic_id: TopicId,
    pub(crate) partition: i32,
    pub(super) position: Position,
    pub(super) leader_epoch: Option<LeaderEpoch>,
    pub(super) search: Search,
    /// The lag. `None` if the share coordinator or the leader has not answered, or if the search has not ended yet.
    pub(crate) lag: Option<PartitionLag>,
}

/// What the leader of a partition says about the records that a group has yet to process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PartitionLag {
    /// The start of the log. Like the last stable offset, it is -1 if the leader runs an earlier release.
    pub(crate) log_start_offset: i64,
    pub(crate) last_stable_offset: i64,
    pub(crate) high_watermark: i64,
    /// The lag in records. `None` if the group's offset is beyond the end of the log, or if it has none although there
    /// are records.
    records: Option<i64>,
    age: Option<Duration>,
}

impl PartitionProgress {
    pub(super) fn new(topic: &TopicImage, partition: i32, position: Position) -> Self {
        let leader_epoch = topic
            .partition(PartitionIndex(partition))
            .map(|it| it.leader_epoch);
        let search = Search::at(position.first_offset().unwrap_or(0));

        Self {
            topic: topic.name.clone(),
            topic_id: topic.id,
            partition,
            position,
            leader_epoch,
            search,
            lag: None,
        }
    }

    /// The number of offsets that were deleted before the group has reached them, unless they had no record.
    pub(crate) fn deleted_unread(&self) -> i64 {
        let start = self
            .lag
            .map(|lag| lag.log_start_offset)
            .filter(|start| *start > self.search.empty_until);

        start
            .zip(self.offset())
            .map_or(0, |(start, offset)| start - offset)
    }

    /// Whether one offset was deleted without having been examined. A group that has read everything often stands at a
    /// marker.
    pub(crate) fn may_have_missed_only_a_marker(&self) -> bool {
        self.deleted_unread() == 1 && !self.search.has_record
    }

    /// Whether the group has no offset, and all records are from before it was first measured. A member that begins at
    /// the end has nothing to commit then.
    pub(crate) fn is_idle_without_commit(&self) -> bool {
        self.lag.is_some_and(|lag| {
            lag.records.is_none() && Some(lag.high_watermark) == self.search.first_end
        })
    }

    /// The committed offset, or the first one that a share group has not finished.
    pub(crate) fn offset(&self) -> Option<i64> {
        if let Position::At { offset, .. } = self.position {
            Some(offset)
        } else {
            None
        }
    }

    /// The lag, if it is known.
    pub(crate) fn records(&self) -> Option<i64> {
        self.lag?.records
    }

    /// The age of the next record, if it is known. It is zero only if there is none.
    pub(crate) fn age(&self) -> Option<Duration> {
        self.lag?.age
    }
}

/// The sum over some partitions of a group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LagSum {
    /// The lag in records. `None` if the lag is known in no partition.
    pub(crate) records: Option<i64>,
    /// The greatest age that is known. With `undated` partitions, it is a lower bound, and never zero.
    pub(crate) age: Option<Duration>,
    /// The number of partitions for which a coordinator or a leader has not answered.
    pub(crate) unanswered: usize,
    /// The number of partitions with records in which the group has no offset.
    pub(crate) uncommitted: usize,
    /// The number of partitions whose logs end before the group's offset.
    pub(crate) beyond_end: usize,
    /// The number of partitions whose lag is known, but not its age.
    pub(crate) undated: usize,
    /// The number of offsets that were deleted before the group has reached them.
    pub(crate) deleted_unread: i64,
}

impl LagSum {
    pub(crate) fn of(partitions: &[PartitionProgress]) -> Self {
        let mut sum = Self::default();
        for progress in partitions {
            match (progress.lag, progress.offset()) {
                (None, _) => sum.unanswered += 1,
                (Some(PartitionLag { records: None, .. }), None) => sum.uncommitted += 1,
                (Some(PartitionLag { records: None, .. }), Some(_)) => sum.beyond_end += 1,
                (
                    Some(PartitionLag {
                        records: Some(records),
                        age,
                        ..
                    }),
                    _,
                ) => {
                    sum.records = Some(records.saturating_add(sum.records.unwrap_or(0)));
                    sum.age = sum.age.max(age);
                    sum.undated += usize::from(age.is_none());
                    sum.deleted_unread =
                        sum.deleted_unread.saturating_add(progress.deleted_unread());
                }
            }
        }

        Self {
            age: sum.age.filter(|age| sum.undated == 0 || !age.is_zero()),
            ..sum
        }
    }

    /// The number of partitions that `records` lacks.
    pub(crate) fn unknown(&self) -> usize {
        self.unanswered + self.uncommitted + self.beyond_end
    }
}

/// A leader's answer for one partition.
pub(super) struct LogOffsets {
    log_start_offset: i64,
    last_stable_offset: i64,
    end_offset: i64,
    /// For each offset that was asked for, the offset of the next record, and its age in milliseconds.
    next_records: BTreeMap<i64, (i64, i64)>,
    /// Whether the leader has looked for these records.
    has_searched: bool,
}

impl LogOffsets {
    pub(super) fn new(asked: Vec<i64>, answer: LagPartitionResult) -> Self {
        let LagPartitionResult {
            log_start_offset,
            last_stable_offset,
            end_offset,
            ..
        } = answer;

        let next_record = |(index, offset): (usize, i64)| {
            // Apache Kafka does not look for the next record.
            let next = answer
                .next_offsets
                .get(index)
                .copied()
                .unwrap_or(offset.max(log_start_offset));

            (
                offset,
                (next, answer.ages_ms.get(index).copied().unwrap_or(-1)),
            )
        };

        let next_records = asked.into_iter().enumerate().map(next_record).collect();
        Self {
            log_start_offset,
            last_stable_offset,
            end_offset,
            next_records,
            has_searched: !answer.next_offsets.is_empty(),
        }
    }

    /// Advances the `search` for which the leader was asked.
    pub(super) fn lag_at(&self, position: Position, search: &mut Search) -> Option<PartitionLag> {
        let Self {
            log_start_offset,
            last_stable_offset,
            end_offset: end,
            ..
        } = *self;

        let first = position.first_offset()?;
        let (next, age_ms) = *self.next_records.get(&search.reached)?;
        let age = u64::try_from(age_ms)
            .ok()
            .map(|age_ms| Duration::from_millis(age_ms.max(1)));
        search.reached = next.max(first);

        if log_start_offset <= search.empty_until {
            let is_found = self.has_searched && next < end && age_ms != CUT_SHORT;
            search.empty_until = search.reached;
            search.has_record = is_found || age.is_some();
        }

        if position == Position::Uncommitted {
            search.first_end.get_or_insert(end);
        }

        if age_ms == CUT_SHORT {
            return None;
        }

        let records = match position {
            // It is not known which of the finished records lie before the next one, but no more can be left to do
            // than the log has from there on.
            Position::At { offset, finished } if next <= end => {
                Some((end - offset - finished).clamp(0, end - next))
            }
            Position::Uncommitted if next == end => Some(0),
            _ => None,
        };

        let age = records.and_then(|records| {
            if records == 0 {
                Some(Duration::ZERO)
            } else {
                age
            }
        });

        Some(PartitionLag {
            log_start_offset,
            last_stable_offset,
            high_watermark: end,
            records,
            age,
        })
    }
}

#[cfg(test)]
mod tests {
    use dohle_share_coordinator::StateBatch;

    use super::*;

    /// The lag in a log that ends at 100, whose leader finds the next record at `next`.
    fn records(position: Position, log_start_offset: i64, next: Option<i64>) -> Option<i64> {
        let next_offsets = Vec::from_iter(next);
        let answer = LagPartitionResult {
            log_start_offset,
            end_offset: 100,
            next_offsets,
            ..Default::default()
        };

        let first = position.first_offset().unwrap();
        LogOffsets::new(vec![first], answer)
            .lag_at(position, &mut Search::at(first))
            .unwrap()
            .records
    }

    #[test]
    fn a_lag_has_neither_finished_nor_deleted_records() {
        for (finished, expected) in [(3, [95, 95, 40, 0]), (0, [98, 98, 40, 0])] {
            let lag = |start| {
                records(
                    Position::At {
                        offset: 2,
                        finished,
                    },
                    start,
                    None,
                )
                .unwrap()
            };

            assert_eq!([-1, 0, 60, 100].map(lag), expected);
        }
    }

    #[test]
    fn a_lag_is_unknown_beyond_the_end_and_without_a_commit_unless_there_is_nothing_to_read() {
        assert_eq!(
            records(
                Position::At {
                    offset: 101,
                    finished: 0
                },
                0,
                Some(101)
            ),
            None
        );
        assert_eq!(
            [99, 100].map(|next| records(Position::Uncommitted, 0, Some(next))),
            [None, Some(0)]
        );
    }

    #[test]
    fn an_undated_partition_hides_no_known_age_and_does_not_count_as_current() {
        let progress = |(records, seconds): (i64, Option<u64>)| PartitionProgress {
            topic: TopicName::from("orders"),
            topic_id: TopicId(dohle_model::Uuid::ZERO),
            partition: 0,
            position: Position::At {
                offset: 9 - records,
                finished: 0,
            },
            leader_epoch: None,
            search: Search::at(0),
            lag: Some(PartitionLag {
                log_start_offset: 0,
                last_stable_offset: 9,
                high_watermark: 9,
                records: Some(records),
                age: seconds.map(Duration::from_secs),
            }),
        };

        let beside_undated = |known| LagSum::of(&[known, (1, None)].map(progress)).age;
        assert_eq!(
            [(2, Some(60)), (0, Some(0))].map(beside_undated),
            [Some(Duration::from_secs(60)), None]
        );
    }

    #[test]
    fn a_share_group_stands_at_its_first_unfinished_record() {
        let position = |batches: &[(i64, i64, i8)]| {
            let batch = |&(first_offset, last_offset, delivery_state): &_| StateBatch {
                first_offset,
                last_offset,
                delivery_state,
                delivery_count: 1,
            };

            let state_batches = batches.iter().map(batch).collect();
            Position::of_share_state(&ShareState {
                state_epoch: 1,
                start_offset: 5,
                state_batches,
                offsets_epoch: None,
            })
        };

        assert_eq!(
            position(&[(5, 6, 2), (7, 7, 4), (9, 11, 2)]),
            Position::At {
                offset: 8,
                finished: 3
            }
        );
        assert_eq!(
            position(&[(5, 5, 3), (6, 7, 2), (8, 8, 0)]),
            Position::At {
                offset: 5,
                finished: 2
            }
        );
    }
}
