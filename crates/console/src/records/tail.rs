//! Reads the records of a selection as they arrive, at a limited rate.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use dohle_client::{
    ClientError, Cluster, FetchPosition, FetchedPartition, IsolationLevel, TopicReader,
};
use dohle_protocol::ErrorCode;
use tokio::time::{Instant, sleep_until};

use super::cursor::Cursor;
use super::entry::{Content, Entry};
use super::scan::{DELETED_NOTE, PATIENCE, Scan, UNREADABLE_NOTE, is_throttled, partitions_of};
use super::selection::{Direction, Visibility};
use super::selector::{Selector, Wanted};

/// A leader without new records delays those of the others by this time.
const FETCH_WAIT: Duration = Duration::from_millis(500);
const ROUND_TIME_MIN: Duration = Duration::from_millis(250);
/// A round leaves the remaining records for the next one after this time, or after this many decompressed bytes.
const ROUND_TIME_MAX: Duration = Duration::from_secs(1);
const ROUND_BYTES_MAX: usize = 8_000_000;
const BYTES_PER_MILLISECOND_MAX: u64 = 8000;
const PARTITION_BYTES_MAX: usize = 1 << 20;
/// The most entries of one round. A viewer cannot read more.
const ROUND_ENTRIES_MAX: usize = 50;
/// How often the tail looks for new partitions, and for those that were offline.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(5);

/// A live tail.
pub(crate) struct Tail {
    pub(crate) selector: Selector,
    reader: TopicReader,
    /// The next offset of each partition.
    cursor: Cursor,
    /// The first partition that the topic lacked when the live view began. It and later ones are read from their
    /// beginning.
    pub(crate) first_added: i32,
    /// The partition with which the next round begins, so that a busy one cannot starve the others.
    next_partition: i32,
    next_lookup: Instant,
    next_round: Instant,
    /// The number of entries that were left out, because newer ones came with them.
    pub(crate) omitted_count: u64,
    /// The number of offsets that were written but not yet read.
    pub(crate) lag: u64,
}

impl Tail {
    /// Starts at `cursor`, and at the end of the partitions that it lacks. A tail that resumes another gets its
    /// `first_added`.
    ///
    /// # Errors
    /// If the topic or the partition does not exist, the viewer may not describe it, or no broker answers.
    pub(crate) async fn open(
        cluster: &Cluster,
        selector: Selector,
        mut cursor: Cursor,
        first_added: Option<i32>,
    ) -> Result<Self, ClientError> {
        let mut reader = TopicReader::open(cluster, &selector.selection.topic, PATIENCE).await?;
        reader.limit_fetches(selector.fetch_bytes());

        let partitions: BTreeSet<i32> = partitions_of(&reader, &selector.selection)?
            .into_iter()
            .collect();
        cursor
            .0
            .retain(|partition, _| partitions.contains(partition));

        let first_added = first_added
            .unwrap_or_else(|| partitions.last().map_or(0, |last| last.saturating_add(1)));
        let mut tail = Self {
            selector,
            reader,
            cursor,
            first_added,
            next_partition: 0,
            next_lookup: Instant::now() + LOOKUP_INTERVAL,
            next_round: Instant::now(),
            omitted_count: 0,
            lag: 0,
        };

        tail.locate().await?;
        Ok(tail)
    }

    /// The `first_added` of a tail that begins where `scan` has found the ends of the partitions, or has failed to.
    pub(crate) fn first_added_after(scan: &Scan) -> i32 {
        let partitions = scan
            .end_offsets()
            .0
            .keys()
            .chain(scan.selector.findings.failures.keys());

        partitions
            .max()
            .map_or(i32::MAX, |last| last.saturating_add(1))
    }

    /// Where another tail goes on after the entries that this one has returned.
    pub(crate) fn cursor(&self) -> &Cursor {
        &self.cursor
    }

    fn isolation_level(&self) -> IsolationLevel {
        match self.selector.selection.visibility {
            Visibility::Committed => IsolationLevel::ReadCommitted,
            Visibility::Uncommitted | Visibility::Markers => IsolationLevel::ReadUncommitted,
        }
    }

    /// Finds the positions of the partitions that have none.
    async fn locate(&mut self) -> Result<(), ClientError> {
        let mut missing = partitions_of(&self.reader, &self.selector.selection)?;
        missing.retain(|partition| !self.cursor.0.contains_key(partition));

        let (old, added): (Vec<i32>, Vec<i32>) =
            missing.into_iter().partition(|it| *it < self.first_added);
        let ends = self.reader.end_offsets(&old, self.isolation_level()).await;
        for (partition, offset) in ends
            .into_iter()
            .chain(self.reader.start_offsets(&added).await)
        {
            match offset {
                Ok(offset) => {
                    self.cursor.0.insert(partition, offset.max(0));

                    if self.selector.findings.failures.remove(&partition).is_some()
                        && old.contains(&partition)
                    {
                        self.selector
                            .findings
                            .note("A partition is back. Its first records after the outage may be missing here.");
                    }
                }
                Err(error) => self.selector.findings.fail(partition, &error),
            }
        }

        Ok(())
    }

    /// Waits a moment for records, and returns them with the newest first. It outlasts outages, which are among the
    /// findings.
    ///
    /// # Errors
    /// If the topic was deleted, or the viewer may not read it.
    pub(crate) async fn next(&mut self) -> Result<Vec<Entry>, ClientError> {
        sleep_until(self.next_round).await;
        self.next_round = Instant::now() + ROUND_TIME_MIN;

        match self.round().await {
            Err(error)
                if matches!(
                    error.code(),
                    Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId)
                ) =>
            {
                Err(error)
            }
            Err(error) if error.is_temporary() => {
                self.cursor
                    .0
                    .keys()
                    .for_each(|partition| self.selector.findings.fail(*partition, &error));
                Ok(Vec::new())
            }
            other => other,
        }
    }

    async fn round(&mut self) -> Result<Vec<Entry>, ClientError> {
        if Instant::now() >= self.next_lookup {
            self.next_lookup = Instant::now() + LOOKUP_INTERVAL;
            self.reader.refresh().await?;
            self.locate().await?;
        }

        let isolation_level = self.isolation_level();
        let in_turn = self
            .cursor
            .0
            .range(self.next_partition..)
            .chain(self.cursor.0.range(..self.next_partition));
        let positions: Vec<FetchPosition> = in_turn
            .map(|(&partition, &offset)| FetchPosition {
                partition,
                offset,
                size_bytes_max: PARTITION_BYTES_MAX,
                isolation_level,
            })
            .collect();

        let budget = Arc::clone(&self.selector.budget);
        let turn = budget.turn_to_fetch().await;

        // Other jobs must not wait for this one's new records.
        let wait = if turn.is_some() {
            Duration::ZERO
        } else {
            FETCH_WAIT
        };
        let mut results = self.reader.fetch(&positions, wait).await?;
        self.selector.findings.is_throttled |= is_throttled(&results);

        let mut round = Round {
            entries: Vec::new(),
            size_bytes: 0,
            deadline: Instant::now() + ROUND_TIME_MAX,
        };
        let mut fetched_bytes = 0;
        let mut out_of_range = Vec::new();
        self.lag = 0;

        for FetchPosition { partition, .. } in positions {
            match results.remove(&partition) {
                Some(Ok(fetched)) => {
                    self.selector.findings.failures.remove(&partition);
                    budget.note_fetched(&fetched);
                    fetched_bytes += fetched
                        .batches
                        .iter()
                        .map(|batch| batch.bytes.len())
                        .sum::<usize>();
                    self.take_batches(partition, &fetched, &mut round).await;
                }
                Some(Err(error)) if error.is_authorization_failure() => return Err(error),
                Some(Err(error)) if error.code() == Some(ErrorCode::OffsetOutOfRange) => {
                    out_of_range.push(partition)
                }
                Some(Err(error)) => self.selector.findings.fail(partition, &error),
                None => {}
            }
        }

        // The batches are gone, so other jobs need not wait for these lookups.
        drop(turn);
        self.reset(&out_of_range).await;

        let delay = Duration::from_millis(
            fetched_bytes.max(round.size_bytes) as u64 / BYTES_PER_MILLISECOND_MAX,
        );
        self.next_round = self.next_round.max(Instant::now() + delay);
        round.entries.sort_by_key(|(time, _)| *time);
        self.omitted_count += round.entries.len().saturating_sub(ROUND_ENTRIES_MAX) as u64;

        Ok(round
            .entries
            .into_iter()
            .rev()
            .take(ROUND_ENTRIES_MAX)
            .map(|(_, entry)| entry)
            .collect())
    }

    /// Takes as many batches of a partition as the round has room for.
    async fn take_batches(
        &mut self,
        partition: i32,
        fetched: &FetchedPartition,
        round: &mut Round,
    ) {
        let Some(mut offset) = self.cursor.0.get(&partition).copied() else {
            return;
        };

        let mut latest_time = i64::MIN;
        for batch in &fetched.batches {
            if round.size_bytes >= ROUND_BYTES_MAX.min(self.selector.fetch_bytes())
                || Instant::now() >= round.deadline
            {
                break;
            }

            let direction = Direction::OldestFirst;
            let deadline = round.deadline;
            let wanted = Wanted {
                partition,
                offsets: offset..i64::MAX,
                direction,
                count_max: usize::MAX,
                deadline,
            };

            let selected = self.selector.select(batch, wanted).await;
            offset = offset.max(
                selected
                    .stopped_at
                    .unwrap_or(batch.header.last_offset() + 1),
            );
            round.size_bytes += selected.size_bytes;

            for entry in selected.entries {
                if matches!(entry.content, Content::Unreadable(_)) {
                    self.selector.findings.note(UNREADABLE_NOTE);
                }
                latest_time = latest_time.max(entry.timestamp_ms);
                round.entries.push((latest_time, entry));
            }

            self.next_partition = partition.saturating_add(1);

            if selected.stopped_at.is_some() {
                break;
            }
        }

        self.cursor.0.insert(partition, offset);
        self.lag = self
            .lag
            .saturating_add(u64::try_from(fetched.end_offset - offset).unwrap_or(0));
    }

    /// Moves positions that retention or a truncation has left outside their logs to the nearest end.
    async fn reset(&mut self, partitions: &[i32]) {
        let starts = self.reader.start_offsets(partitions).await;
        let ends = self
            .reader
            .end_offsets(partitions, self.isolation_level())
            .await;
        for ((partition, start), (_, end)) in starts.into_iter().zip(ends) {
            match (start, end, self.cursor.0.get_mut(&partition)) {
                (Ok(start), Ok(end), Some(offset)) => {
                    let note = if *offset < start {
                        DELETED_NOTE
                    } else {
                        "A partition was truncated."
                    };
                    self.selector.findings.note(note);
                    *offset = (*offset).min(end).max(start);
                }
                (Err(error), ..) | (_, Err(error), _) => {
                    self.selector.findings.fail(partition, &error)
                }
                (_, _, None) => {}
            }
        }
    }
}

/// The entries of one fetch from all leaders.
struct Round {
    /// The entries, each with the latest time in its partition so far, so that sorting keeps the order of the offsets.
    entries: Vec<(i64, Entry)>,
    size_bytes: usize,
    deadline: Instant,
}
