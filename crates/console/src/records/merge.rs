//! Merges the partitions of a topic by time, within a limit on memory. It decides what happens next, and does no I/O.
//!
//! The offsets of a partition are always returned in order, and each exactly once, whatever their timestamps are. Times
//! only decide which partition is next.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use dohle_client::{FetchPosition, FetchedBatch};

use super::cursor::Cursor;
use super::entry::Entry;
use super::lane::{Lane, Sizes};
use super::selection::Direction;

/// When more bytes than this are held, the partitions whose turn is furthest away are released.
const HELD_BYTES_MAX: usize = 48 << 20;
/// The limit on the responses that are awaited at the same time.
const ROUND_BYTES_MAX: usize = 16 << 20;
/// The fewest bytes that a fetch asks of a partition. A batch of the default `batch.size` fits.
const FETCH_BYTES_MIN: usize = 17 << 10;

/// The offsets to read in a partition.
#[derive(Clone, Debug)]
pub(super) struct Extent {
    pub(super) offsets: Range<i64>,
    pub(super) last_stable_offset: i64,
}

/// What the caller has to do next.
#[derive(Debug)]
pub(super) enum Step {
    /// Fetch, and pass each response to [`Lane::accept`].
    Fetch(Vec<FetchPosition>),
    /// Select entries from these offsets of the partition's batch, and pass them to [`Lane::unpacked`].
    Unpack(i32, FetchedBatch, Range<i64>),
    Entry(Entry),
}

/// The place of a partition in the order of reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    /// The rest of a batch that is returned as a whole.
    Begun,
    /// The time of the partition's next entry has yet to be found.
    Unknown,
    /// The time of the next entry, negated for the newest first.
    Time(i64),
    /// Finding the time of the next entry has become too costly.
    Postponed,
}

#[derive(Debug)]
pub(super) struct Merge {
    direction: Direction,
    /// Whether batches are merged instead of records, which never needs a batch twice.
    is_by_batch: bool,
    lanes: BTreeMap<i32, Lane>,
    /// The partitions that have offsets left and have not failed.
    order: BTreeSet<(Rank, i32)>,
    held_bytes: usize,
    remaining_count: u64,
    postpones: bool,
    held_bytes_max: usize,
    round_bytes_max: usize,
}

impl Merge {
    /// `page_count` is the number of entries that the caller wants, or `None` if it wants all and their order matters
    /// little. `fetch_bytes` lowers the limits on memory: that on responses to itself, and that on what is held to
    /// twice as much.
    pub(super) fn new(
        direction: Direction,
        extents: BTreeMap<i32, Extent>,
        page_count: Option<usize>,
        fetch_bytes: usize,
    ) -> Self {
        let round_bytes_max = ROUND_BYTES_MAX.min(fetch_bytes);
        let count = extents
            .values()
            .filter(|extent| !extent.offsets.is_empty())
            .count()
            .max(1);

        let wanted = page_count.unwrap_or(1000);
        let sizes = Sizes {
            window: i64::try_from((2 * wanted / count).clamp(1, wanted.max(1))).unwrap_or(1),
            fetch_bytes: ((2 << 20) / count).clamp(FETCH_BYTES_MIN, 256 << 10),
            share_bytes: (round_bytes_max / count).clamp(FETCH_BYTES_MIN, 1 << 20),
        };

        let mut merge = Self {
            direction,
            is_by_batch: page_count.is_none(),
            lanes: BTreeMap::new(),
            order: BTreeSet::new(),
            held_bytes: 0,
            remaining_count: 0,
            postpones: false,
            held_bytes_max: HELD_BYTES_MAX.min(fetch_bytes.saturating_mul(2)),
            round_bytes_max,
        };

        for (
            partition,
            Extent {
                offsets,
                last_stable_offset,
            },
        ) in extents
        {
            merge.insert(
                partition,
                Lane::new(partition, direction, offsets, last_stable_offset, sizes),
            );
        }

        merge
    }

    /// The next step. Returns `None` once all partitions were read or have failed.
    pub(super) fn step(&mut self) -> Option<Step> {
        self.free_memory();

        let &(_, partition) = self.order.first()?;
        let lane = &self.lanes[&partition];
        if lane.has_entries() {
            return self
                .change(partition, Lane::take_entry)
                .flatten()
                .map(Step::Entry);
        }

        Some(match lane.next_batch() {
            Some(batch) => Step::Unpack(partition, batch.clone(), lane.remaining().clone()),
            None => Step::Fetch(self.positions()),
        })
    }

    /// Returns the next step if that is to unpack a batch. Like any step, it frees the memory of partitions that have
    /// to wait.
    pub(super) fn step_to_unpack(&mut self) -> Option<Step> {
        self.free_memory();

        let lane = &self.lanes[&self.order.first()?.1];
        if lane.has_entries() || lane.next_batch().is_none() {
            None
        } else {
            self.step()
        }
    }

    /// The next partition, and those others that will soon be needed. The first one gets a batch of any size.
    fn positions(&self) -> Vec<FetchPosition> {
        let mut positions = Vec::new();
        let mut round_bytes = 0;
        for (rank, partition) in &self.order {
            let lane = &self.lanes[partition];
            let has_room =
                self.held_bytes + round_bytes < self.held_bytes_max - self.round_bytes_max;
            let is_unknown = *rank == Rank::Unknown && !lane.has_entries();
            if positions.is_empty() || is_unknown || (has_room && lane.runs_low()) {
                let position = lane.position();
                round_bytes += position.size_bytes_max;

                if round_bytes > self.round_bytes_max && !positions.is_empty() {
                    break;
                }

                positions.push(position);
            }
        }

        positions
    }

    fn free_memory(&mut self) {
        if self.held_bytes > self.held_bytes_max {
            let waiting: Vec<i32> = self
                .order
                .iter()
                .skip(1)
                .rev()
                .map(|(_, partition)| *partition)
                .collect();

            for partition in waiting {
                if self.held_bytes > self.held_bytes_max && self.lanes[&partition].held_bytes() > 0
                {
                    self.change(partition, Lane::release);
                }
            }
        }
    }

    /// Changes the lane of a partition, and moves it to its new place. Returns `None` if the partition is not being
    /// read.
    pub(super) fn change<T>(
        &mut self,
        partition: i32,
        change: impl FnOnce(&mut Lane) -> T,
    ) -> Option<T> {
        let place = (self.rank(self.lanes.get(&partition)?), partition);
        self.order.take(&place)?;

        let mut lane = self.lanes.remove(&partition)?;
        self.held_bytes -= lane.held_bytes();
        self.remaining_count = self
            .remaining_count
            .saturating_sub(count_of(lane.remaining()));

        let result = change(&mut lane);
        self.insert(partition, lane);
        Some(result)
    }

    fn insert(&mut self, partition: i32, lane: Lane) {
        if !lane.remaining().is_empty() {
            self.order.insert((self.rank(&lane), partition));
            self.held_bytes += lane.held_bytes();
            self.remaining_count = self
                .remaining_count
                .saturating_add(count_of(lane.remaining()));
        }

        self.lanes.insert(partition, lane);
    }

    fn rank(&self, lane: &Lane) -> Rank {
        match (lane.timestamp_ms(), self.direction) {
            _ if self.is_by_batch && lane.has_entries() => Rank::Begun,
            (None, _) if self.postpones => Rank::Postponed,
            (None, _) => Rank::Unknown,
            (Some(time), Direction::OldestFirst) => Rank::Time(time),
            (Some(time), Direction::NewestFirst) => Rank::Time(time.saturating_neg()),
        }
    }

    /// Stops reading a partition. The cursor keeps its position, so that the next page tries again.
    pub(super) fn abandon(&mut self, partition: i32) {
        if self.change(partition, Lane::release).is_some() {
            self.order
                .remove(&(self.rank(&self.lanes[&partition]), partition));
        }
    }

    /// The partitions that are still being read.
    pub(super) fn partitions(&self) -> Vec<i32> {
        self.order.iter().map(|(_, partition)| *partition).collect()
    }

    pub(super) fn is_done(&self) -> bool {
        self.order.is_empty()
    }

    /// Whether some partitions have yet to be fetched before the first entry can be chosen.
    pub(super) fn is_starting(&self) -> bool {
        self.order
            .first()
            .is_some_and(|(rank, _)| *rank == Rank::Unknown)
    }

    /// Reads the partitions whose times are still unknown after all others.
    pub(super) fn postpone_unknown(&mut self) {
        self.postpones = true;
        self.order = self
            .order
            .iter()
            .map(|(_, it)| (self.rank(&self.lanes[it]), *it))
            .collect();
    }

    /// The number of offsets that were neither returned nor passed over, including those of abandoned partitions.
    pub(super) fn remaining_count(&self) -> u64 {
        self.remaining_count
    }

    pub(super) fn cursor(&self) -> Cursor {
        Cursor(
            self.lanes
                .iter()
                .map(|(index, lane)| (*index, self.direction.front(lane.remaining())))
                .collect(),
        )
    }
}

pub(super) fn count_of(offsets: &Range<i64>) -> u64 {
    u64::try_from(offsets.end - offsets.start).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use dohle_client::{FetchedPartition, IsolationLevel};
    use dohle_protocol::compression::Compression;
    use dohle_protocol::record_batch::{BatchBuilder, BatchHeader};
    use tokio::time::Instant;

    use super::super::entry::Content;
    use super::super::selection::Selection;
    use super::super::selector::{Selector, Wanted};
    use super::*;

    const DIRECTIONS: [Direction; 2] = [Direction::OldestFirst, Direction::NewestFirst];

    /// A leader of some partitions, which limits its responses as Kafka does.
    #[derive(Default)]
    struct Leader {
        logs: BTreeMap<i32, Vec<FetchedBatch>>,
        /// The offsets after the last batch of each partition that have no records.
        trailing_gap: i64,
        last_stable_offset: Option<i64>,
        fetches: usize,
        /// The budget of the reader.
        fetch_bytes: Option<usize>,
        held_bytes_max: usize,
    }

    impl Leader {
        fn append(&mut self, partition: i32, base_offset: i64, times: &[i64], value_bytes: usize) {
            let mut builder = BatchBuilder::new(Compression::None);
            let value = vec![0; value_bytes];
            times
                .iter()
                .for_each(|time| builder.record(*time, None, Some(&value), &[]));

            let bytes = [&base_offset.to_be_bytes(), &builder.build()[8..]].concat();
            let header = BatchHeader::decode(&bytes).unwrap();
            self.logs.entry(partition).or_default().push(FetchedBatch {
                header,
                bytes: bytes.into(),
                outcome: None,
            });
        }

        fn fetch(&mut self, positions: &[FetchPosition]) -> Vec<(i32, FetchedPartition)> {
            self.fetches += 1;

            let mut has_records = false;
            let mut responses = Vec::new();
            for position in positions {
                let is_committed = position.isolation_level == IsolationLevel::ReadCommitted;
                let end_offset = match self.last_stable_offset {
                    Some(offset) if is_committed => offset,
                    _ => i64::MAX,
                };

                let mut batches = Vec::new();
                let mut size_bytes = 0;
                for batch in self.logs[&position.partition]
                    .iter()
                    .filter(|it| it.header.last_offset() >= position.offset)
                {
                    size_bytes += batch.bytes.len();

                    if batch.header.base_offset >= end_offset
                        || (has_records && size_bytes > position.size_bytes_max)
                    {
                        break;
                    }

                    batches.push(batch.clone());
                    has_records = true;
                }

                responses.push((
                    position.partition,
                    FetchedPartition {
                        batches,
                        end_offset,
                        is_limited: has_records,
                    },
                ));
            }

            responses
        }

        /// Reads all pages, each with a new merge that starts at the cursor of the last one.
        async fn read(&mut self, direction: Direction, page_count: usize) -> Vec<Entry> {
            let mut entries = Vec::new();
            let mut cursor = Cursor::default();
            let mut selector = Selector::new(Selection::default(), None);
            loop {
                let extents = self.logs.iter().map(|(partition, log)| {
                    let mut offsets =
                        0..log.last().unwrap().header.last_offset() + 1 + self.trailing_gap;
                    let last_stable_offset = self.last_stable_offset.unwrap_or(offsets.end);
                    cursor
                        .0
                        .get(partition)
                        .into_iter()
                        .for_each(|bound| direction.advance(&mut offsets, *bound));

                    (
                        *partition,
                        Extent {
                            offsets,
                            last_stable_offset,
                        },
                    )
                });

                let mut merge = Merge::new(
                    direction,
                    extents.collect(),
                    Some(page_count),
                    self.fetch_bytes.unwrap_or(usize::MAX),
                );

                let page_end = entries.len() + page_count;
                while entries.len() < page_end {
                    match merge.step() {
                        None => return entries,
                        Some(Step::Entry(entry)) => entries.push(entry),
                        Some(Step::Fetch(positions)) => {
                            self.held_bytes_max = self.held_bytes_max.max(merge.held_bytes);
                            for (partition, fetched) in self.fetch(&positions) {
                                merge.change(partition, |lane| lane.accept(fetched));
                            }
                        }
                        Some(Step::Unpack(partition, batch, offsets)) => {
                            let count_max = page_end - entries.len();
                            let deadline = Instant::now() + Duration::from_secs(600);
                            let wanted = Wanted {
                                partition,
                                offsets,
                                direction,
                                count_max,
                                deadline,
                            };

                            let selected = selector.select(&batch, wanted).await;
                            merge.change(partition, |lane| lane.unpacked(selected));
                        }
                    }
                }

                cursor = merge.cursor();
            }
        }

        /// Checks that each record is returned once, in the order of its partition. Returns their times, oldest first.
        async fn check(&mut self, direction: Direction, page_count: usize) -> Vec<i64> {
            let mut entries = self.read(direction, page_count).await;

            if direction == Direction::NewestFirst {
                entries.reverse();
            }

            for (partition, log) in &self.logs {
                let stored: Vec<i64> = log
                    .iter()
                    .flat_map(|it| it.header.base_offset..=it.header.last_offset())
                    .collect();
                let read = entries
                    .iter()
                    .filter(|it| it.partition == *partition)
                    .map(|it| it.offsets.start);
                assert_eq!(
                    read.collect::<Vec<_>>(),
                    stored,
                    "{direction:?}, pages of {page_count}"
                );
            }

            entries.iter().map(|entry| entry.timestamp_ms).collect()
        }
    }

    #[tokio::test]
    async fn pages_return_each_record_once_and_in_the_order_of_time() {
        let mut leader = Leader {
            last_stable_offset: Some(30),
            ..Leader::default()
        };
        for (partition, value_bytes) in [(0, 1), (1, 9000), (2, 100_000)] {
            for base in (0..60).step_by(3) {
                leader.append(
                    partition,
                    base,
                    &[0, 1, 2].map(|it| (base + it) * (i64::from(partition) + 1)),
                    value_bytes,
                );
            }
        }

        for direction in DIRECTIONS {
            for page_count in [2, 7, 500] {
                assert!(
                    leader.check(direction, page_count).await.is_sorted(),
                    "{direction:?}"
                );
            }
        }
    }

    #[tokio::test]
    async fn timestamps_in_any_order_lose_no_record() {
        let mut leader = Leader::default();
        for (partition, base) in
            (0..3).flat_map(|partition| (0..10).map(move |batch| (partition, batch * 4)))
        {
            leader.append(partition, base, &[base * 7919 % 13, -1, 1 << 60, 0], 1);
        }

        for direction in DIRECTIONS {
            leader.check(direction, 5).await;
        }
    }

    #[tokio::test]
    async fn gap_of_a_compacted_log_takes_few_requests() {
        let mut leader = Leader::default();
        (0..300).for_each(|offset| leader.append(0, offset, &[offset], 10_000));
        leader.append(0, 5_000_000_000, &[1000], 1);
        leader.check(Direction::NewestFirst, 1000).await;
        assert!(leader.fetches < 150, "{}", leader.fetches);
    }

    #[tokio::test]
    async fn thousand_partitions_share_their_requests() {
        let mut leader = Leader::default();
        (0..1000).for_each(|partition| {
            leader.append(
                partition,
                0,
                &[partition.into(), 1000 + i64::from(partition)],
                1,
            )
        });

        assert!(leader.check(Direction::NewestFirst, 5000).await.is_sorted());
        assert!(leader.fetches <= 3, "{}", leader.fetches);
    }

    #[tokio::test]
    async fn small_budget_returns_all_records_in_order() {
        let mut leader = Leader {
            fetch_bytes: Some(100_000),
            ..Leader::default()
        };
        (0..16).for_each(|partition| {
            leader.append(partition, 0, &[(partition * 7 % 16).into()], 80_000)
        });

        assert!(leader.check(Direction::NewestFirst, 50).await.is_sorted());
        assert!(
            leader.held_bytes_max <= 200_000,
            "{}",
            leader.held_bytes_max
        );
    }

    #[tokio::test]
    async fn large_records_are_released_and_fetched_again() {
        let mut leader = Leader::default();
        (0..16).for_each(|partition| {
            leader.append(partition, 0, &[(partition * 7 % 16).into()], 5 << 20)
        });
        assert!(leader.check(Direction::NewestFirst, 50).await.is_sorted());
        assert!(
            leader.held_bytes_max <= HELD_BYTES_MAX,
            "{}",
            leader.held_bytes_max
        );
    }

    #[tokio::test]
    async fn offsets_for_which_the_broker_returns_nothing_are_reported() {
        let mut leader = Leader {
            trailing_gap: 100,
            ..Leader::default()
        };
        leader.append(0, 0, &[1, 2], 1);

        for direction in DIRECTIONS {
            let entries = leader.read(direction, 50).await;
            let (records, missing): (Vec<_>, Vec<_>) = entries
                .iter()
                .partition(|it| matches!(it.content, Content::Record(_)));
            assert_eq!(records.len(), 2);
            assert!(
                missing.iter().any(|entry| entry.offsets.end == 102),
                "{missing:?}"
            );
        }
    }
}
