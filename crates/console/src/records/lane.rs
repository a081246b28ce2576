//! The reading of one partition in either direction: what to fetch next, and what was fetched but not yet returned.
//!
//! A broker reads only forwards. So a lane that reads backwards fetches a window before its position, and adapts the
//! window to the number of offsets that fit into a response. That also carries it across the gaps that compaction
//! leaves.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use dohle_client::{FetchPosition, FetchedBatch, FetchedPartition, IsolationLevel};

use super::entry::{Content, Entry};
use super::selection::Direction;
use super::selector::Selected;

/// The most bytes that a fetch asks of one partition. A larger batch is returned only as the first one of a response.
const FETCH_BYTES_MAX: usize = 4 << 20;
/// After this many responses without records, the offsets are reported as unreadable.
const EMPTY_RESPONSES_MAX: u8 = 3;

/// The sizes with which a lane starts, and to which it grows.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sizes {
    /// The number of offsets before the position that a backward fetch asks for.
    pub(super) window: i64,
    /// The limit on the next response.
    pub(super) fetch_bytes: usize,
    /// The limit doubles up to this share of the memory.
    pub(super) share_bytes: usize,
}

#[derive(Debug)]
pub(super) struct Lane {
    partition: i32,
    direction: Direction,
    /// The offsets that were neither returned nor passed over.
    remaining: Range<i64>,
    /// The part of `remaining` that is not in memory.
    unfetched: Range<i64>,
    /// The outcomes of transactions are known before this offset.
    last_stable_offset: i64,
    /// The entries of the batch that was unpacked last. They come before `batches`.
    entries: VecDeque<Entry>,
    batches: VecDeque<FetchedBatch>,
    held_bytes: usize,
    /// The time of the next entry, as far as it is known.
    timestamp_ms: Option<i64>,
    sizes: Sizes,
    empty_responses: u8,
    /// Whether a batch was unpacked since the last response.
    is_active: bool,
}

impl Lane {
    pub(super) fn new(
        partition: i32,
        direction: Direction,
        offsets: Range<i64>,
        last_stable_offset: i64,
        sizes: Sizes,
    ) -> Self {
        Self {
            partition,
            direction,
            remaining: offsets.clone(),
            unfetched: offsets,
            last_stable_offset,
            entries: VecDeque::new(),
            batches: VecDeque::new(),
            held_bytes: 0,
            timestamp_ms: None,
            sizes,
            empty_responses: 0,
            is_active: false,
        }
    }

    pub(super) fn remaining(&self) -> &Range<i64> {
        &self.remaining
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    pub(super) fn timestamp_ms(&self) -> Option<i64> {
        self.timestamp_ms
    }

    pub(super) fn has_entries(&self) -> bool {
        !self.entries.is_empty()
    }

    pub(super) fn next_batch(&self) -> Option<&FetchedBatch> {
        self.batches.front()
    }

    /// Whether the lane is being read and will soon run empty, so that it should join a request that is sent anyway.
    pub(super) fn runs_low(&self) -> bool {
        self.is_active && !self.unfetched.is_empty() && self.held_bytes < self.sizes.fetch_bytes / 2
    }

    /// The offsets that the next fetch is about. They lie on one side of the last stable offset.
    fn asked(&self) -> Range<i64> {
        let Range { start, end } = self.unfetched.clone();
        let stable = self.last_stable_offset;

        match self.direction {
            Direction::OldestFirst => start..if start < stable { end.min(stable) } else { end },
            Direction::NewestFirst => {
                let floor = if end > stable {
                    start.max(stable)
                } else {
                    start
                };
                end.saturating_sub(self.sizes.window).max(floor)..end
            }
        }
    }

    pub(super) fn position(&self) -> FetchPosition {
        let offset = self.asked().start;
        // Only such a response lists the aborted transactions, but it ends at the last stable offset.
        let is_stable = offset < self.last_stable_offset;
        let isolation_level = if is_stable {
            IsolationLevel::ReadCommitted
        } else {
            IsolationLevel::ReadUncommitted
        };

        FetchPosition {
            partition: self.partition,
            offset,
            size_bytes_max: self.sizes.fetch_bytes,
            isolation_level,
        }
    }

    /// Takes the response to a fetch from the [`position`](Self::position).
    pub(super) fn accept(&mut self, fetched: FetchedPartition) {
        let asked = self.asked();
        self.is_active = false;

        let reached = fetched
            .batches
            .last()
            .map(|batch| offsets_of(batch).end)
            .filter(|end| *end > asked.start);
        let Some(reached) = reached else {
            return self.accept_nothing(asked, fetched.is_limited);
        };

        self.empty_responses = 0;

        if self.direction == Direction::NewestFirst && reached < asked.end {
            // The response has ended before the batches that are needed first. The window shrinks each time.
            self.sizes.window = (reached - asked.start).min(asked.end - reached);
            return;
        }

        let mut batches = fetched.batches;
        batches.retain(|batch| {
            offsets_of(batch).start < self.unfetched.end && offsets_of(batch).end > asked.start
        });

        let size_bytes: usize = batches.iter().map(|batch| batch.bytes.len()).sum();
        let Sizes {
            fetch_bytes,
            share_bytes,
            ..
        } = self.sizes;
        self.sizes.fetch_bytes = (fetch_bytes * 2).min(share_bytes).max(fetch_bytes);

        let bound = match self.direction {
            Direction::OldestFirst => reached,
            Direction::NewestFirst => {
                let start = batches.first().map_or(asked.start, |batch| {
                    batch.header.base_offset.min(asked.start)
                });

                // The next window should fill three quarters of a response.
                let sixteenths =
                    i64::try_from((12 * self.sizes.fetch_bytes / size_bytes.max(1)).min(128))
                        .unwrap_or(16);
                self.sizes.window = ((asked.end - start).saturating_mul(sixteenths) / 16).max(1);
                batches.reverse();

                start
            }
        };

        self.direction.advance(&mut self.unfetched, bound);
        self.held_bytes += size_bytes;

        // A slice would keep the whole response in memory.
        let copy = |batch: FetchedBatch| FetchedBatch {
            bytes: Bytes::copy_from_slice(&batch.bytes),
            ..batch
        };
        self.batches.extend(batches.into_iter().map(copy));
        self.settle();
    }

    fn accept_nothing(&mut self, asked: Range<i64>, is_limited: bool) {
        if is_limited {
            self.sizes.fetch_bytes = (self.sizes.fetch_bytes * 4).min(FETCH_BYTES_MAX);
        } else if self.entries.is_empty() && self.batches.is_empty() {
            self.empty_responses += 1;
        }

        if self.empty_responses == EMPTY_RESPONSES_MAX {
            self.empty_responses = 0;
            self.sizes.window = self.sizes.window.saturating_mul(8);
            self.direction
                .advance(&mut self.unfetched, self.direction.back(&asked));

            let reason = "The broker returns no records for these offsets. Compaction may have removed them.";
            let content = Content::Unreadable(reason.to_owned());
            self.hold(vec![Entry {
                partition: self.partition,
                offsets: asked,
                timestamp_ms: -1,
                content,
            }]);

            self.settle();
        }
    }

    /// Replaces the [next batch](Self::next_batch) by the entries that were selected from it.
    pub(super) fn unpacked(&mut self, selected: Selected) {
        self.held_bytes -= self
            .batches
            .pop_front()
            .map_or(0, |batch| batch.bytes.len());
        self.is_active = selected.stopped_at.is_none();

        if let Some(bound) = selected.stopped_at {
            self.release();
            self.direction.advance(&mut self.unfetched, bound);
        }

        self.hold(selected.entries);
        self.settle();
    }

    fn hold(&mut self, entries: Vec<Entry>) {
        self.held_bytes += entries.iter().map(Entry::size_bytes).sum::<usize>();
        self.entries.extend(entries);
    }

    pub(super) fn take_entry(&mut self) -> Option<Entry> {
        let entry = self.entries.pop_front()?;
        self.held_bytes -= entry.size_bytes();
        self.settle();
        Some(entry)
    }

    /// Frees the lane's memory. It remembers the time of its next entry, and fetches that again when its turn has come.
    pub(super) fn release(&mut self) {
        self.entries = VecDeque::new();
        self.batches = VecDeque::new();
        self.unfetched = self.remaining.clone();
        self.held_bytes = 0;
        self.is_active = false;
    }

    /// Gives up the offsets before a new log start offset. Returns whether that explains why the last fetch was out of
    /// range.
    pub(super) fn start_at(&mut self, log_start_offset: i64) -> bool {
        let was_deleted = self.asked().start < log_start_offset;
        Direction::OldestFirst.advance(&mut self.remaining, log_start_offset);
        self.release();
        was_deleted
    }

    /// Passes over the offsets before whatever comes next, and notes its time.
    fn settle(&mut self) {
        let (next, timestamp_ms) = match (self.entries.front(), self.batches.front()) {
            // Offsets without a time keep the place of their predecessor.
            (Some(entry), _) => (
                entry.offsets.clone(),
                Some(entry.timestamp_ms).filter(|time| *time >= 0),
            ),
            (None, Some(batch)) => {
                let header = &batch.header;
                let has_first_time =
                    !header.is_log_append_time() && header.delete_horizon_ms().is_none();
                let is_first = self.direction == Direction::OldestFirst && has_first_time;

                (
                    offsets_of(batch),
                    Some(if is_first {
                        header.base_timestamp
                    } else {
                        header.max_timestamp
                    }),
                )
            }
            (None, None) => (self.unfetched.clone(), None),
        };

        self.direction
            .advance(&mut self.remaining, self.direction.front(&next));
        self.timestamp_ms = timestamp_ms.or(self.timestamp_ms);
    }
}

fn offsets_of(batch: &FetchedBatch) -> Range<i64> {
    batch.header.base_offset..batch.header.last_offset() + 1
}
