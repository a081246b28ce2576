//! Reads the stored records of a selection until they end or a limit is reached. A page, a search and an export are all
//! scans.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use dohle_client::{
    ClientError, Cluster, FetchPosition, FetchedBatch, FetchedPartition, IsolationLevel,
    TopicReader,
};
use dohle_protocol::ErrorCode;
use tokio::time::{Instant, sleep};

use super::cursor::Cursor;
use super::entry::{Content, Entry};
use super::merge::{Extent, Merge, Step, count_of};
use super::selection::{Anchor, Direction, Selection, Visibility};
use super::selector::{Selector, Wanted};

/// How long a broker may take for a request.
pub(super) const PATIENCE: Duration = Duration::from_secs(5);
/// How long a partition is tried again after transient errors, which is enough for an election.
const RETRY_TIME: Duration = Duration::from_secs(2);
/// Like [`RETRY_TIME`], once a quota has held back a response. A request that waits for the end of a throttle may time
/// out.
const THROTTLED_RETRY_TIME: Duration = Duration::from_secs(60);
/// This much waiting for schemas does not count against the time of a scan without a search. Otherwise, a registry that
/// does not answer would end each page after its first record.
const REGISTRY_TIME_MAX: Duration = Duration::from_secs(10);
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// What finding the first entry of all partitions may cost. It does not count against the limits, so that each page
/// gets further.
const START_LIMITS: Limits = Limits {
    count: None,
    size_bytes: 256_000_000,
    time: Duration::from_secs(3),
};

pub(super) const UNREADABLE_NOTE: &str =
    "Some offsets are unreadable. Their records are neither shown, searched nor exported.";
pub(super) const DELETED_NOTE: &str = "Some records were deleted before they could be read.";

/// When a scan stops.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// The number of entries. Without one, partitions take turns after whole batches.
    pub(crate) count: Option<usize>,
    /// The bytes that are fetched, and those that are decompressed.
    pub(crate) size_bytes: usize,
    pub(crate) time: Duration,
}

/// Why a scan has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    /// No offsets are left, except in the partitions that have failed.
    Exhausted,
    /// The scan has returned as many entries as were wanted.
    Full,
    TimeLimit,
    SizeLimit,
}

/// The result of one step of a scan.
#[derive(Debug)]
pub(crate) enum Advance {
    Entry(Entry),
    Working,
    Ended(Ending),
}

/// What a fetch leaves to do. It takes time but no memory, so other jobs may fetch meanwhile.
#[derive(Default)]
struct FetchOutcome {
    /// The partitions that no longer have the offset that was asked for.
    out_of_range: Vec<(i32, ClientError)>,
    /// Whether to back off before the next fetch.
    must_wait: bool,
}

/// A scan under way. It reads up to the end offsets that the partitions had at its start.
pub(crate) struct Scan {
    pub(crate) selector: Selector,
    reader: TopicReader,
    merge: Merge,
    direction: Direction,
    limits: Limits,
    /// The cursor at the start, for the partitions whose offsets are unknown.
    first_cursor: Cursor,
    end_offsets: Cursor,
    /// The number of offsets in the selection, including those before the cursor.
    total_count: u64,
    first_remaining_count: u64,
    is_starting: bool,
    started: Instant,
    fetched_bytes: usize,
    unpacked_bytes: usize,
    returned_count: usize,
    failing_since: BTreeMap<i32, Instant>,
}

/// Whether a quota has held back the records of a fetch. A limit on size does so only after other partitions have got
/// theirs.
pub(super) fn is_throttled(results: &BTreeMap<i32, Result<FetchedPartition, ClientError>>) -> bool {
    let fetched = || results.values().flatten();
    fetched().any(|it| it.is_limited) && fetched().all(|it| it.batches.is_empty())
}

/// The partitions of a selection.
///
/// # Errors
/// If it names one that the topic lacks.
pub(super) fn partitions_of(
    reader: &TopicReader,
    selection: &Selection,
) -> Result<Vec<i32>, ClientError> {
    let all = reader.partitions();

    match selection.partition {
        None => Ok(all),
        Some(partition) if all.contains(&partition) => Ok(vec![partition]),
        Some(partition) => {
            let last = all.last().copied().unwrap_or(0);
            let text =
                format!("There is no partition {partition}: the last one of this topic is {last}.");
            Err(ClientError::refused(
                ErrorCode::UnknownTopicOrPartition.code(),
                Some(&text),
            ))
        }
    }
}

impl Scan {
    /// Finds the offsets of the selection that `cursor` has not passed. They are read in `direction`, which for an
    /// export is not that of the selection.
    ///
    /// # Errors
    /// If the topic or the partition does not exist, the viewer may not describe it, or no broker answers.
    pub(crate) async fn open(
        cluster: &Cluster,
        mut selector: Selector,
        direction: Direction,
        cursor: Cursor,
        limits: Limits,
    ) -> Result<Self, ClientError> {
        let reader = TopicReader::open(cluster, &selector.selection.topic, PATIENCE).await?;
        let mut extents = find_extents(&reader, &mut selector).await?;
        let end_offsets = Cursor(
            extents
                .iter()
                .map(|(partition, it)| (*partition, it.offsets.end))
                .collect(),
        );

        let total_count = extents
            .values()
            .map(|extent| count_of(&extent.offsets))
            .fold(0, u64::saturating_add);

        for (partition, extent) in &mut extents {
            let Some(&bound) = cursor.0.get(partition) else {
                continue;
            };

            if direction == Direction::OldestFirst && bound < extent.offsets.start {
                selector.findings.note(DELETED_NOTE);
            }

            direction.advance(&mut extent.offsets, bound);
        }

        let merge = Merge::new(direction, extents, limits.count, selector.fetch_bytes());
        Ok(Self {
            selector,
            reader,
            first_remaining_count: merge.remaining_count(),
            merge,
            direction,
            limits,
            first_cursor: cursor,
            end_offsets,
            total_count,
            is_starting: true,
            started: Instant::now(),
            fetched_bytes: 0,
            unpacked_bytes: 0,
            returned_count: 0,
            failing_since: BTreeMap::new(),
        })
    }

    /// Does a small piece of work.
    ///
    /// # Errors
    /// If the viewer may not read the topic. Other errors end only the partitions that they concern, and are among the
    /// findings.
    pub(crate) async fn advance(&mut self) -> Result<Advance, ClientError> {
        if let Some(ending) = self.ending() {
            return Ok(Advance::Ended(ending));
        }

        match self.merge.step() {
            None => return Ok(Advance::Ended(Ending::Exhausted)),
            Some(Step::Entry(entry)) => {
                self.returned_count += 1;
                if matches!(entry.content, Content::Unreadable(_)) {
                    self.selector.findings.note(UNREADABLE_NOTE);
                }
                return Ok(Advance::Entry(entry));
            }
            Some(Step::Fetch(positions)) => {
                let budget = Arc::clone(&self.selector.budget);
                let turn = budget.turn_to_fetch().await;
                let FetchOutcome {
                    out_of_range,
                    must_wait,
                } = self.fetch(&positions).await?;

                // The turn must not last beyond this call, after which the job may wait for its viewer.
                if turn.is_some()
                    && let Some(Step::Unpack(partition, batch, offsets)) =
                        self.merge.step_to_unpack()
                {
                    self.unpack(partition, &batch, offsets).await;
                }

                drop(turn);

                if !out_of_range.is_empty() {
                    self.skip_deleted(out_of_range).await?;
                }

                if must_wait {
                    sleep(RETRY_BACKOFF).await;
                }
            }
            Some(Step::Unpack(partition, batch, offsets)) => {
                self.unpack(partition, &batch, offsets).await
            }
        }

        Ok(Advance::Working)
    }

    async fn unpack(&mut self, partition: i32, batch: &FetchedBatch, offsets: Range<i64>) {
        let count_max = self
            .limits
            .count
            .map_or(usize::MAX, |count| count - self.returned_count);
        let deadline = Instant::now() + self.limits.time.saturating_sub(self.elapsed());
        let wanted = Wanted {
            partition,
            offsets,
            direction: self.direction,
            count_max,
            deadline,
        };

        let selected = self.selector.select(batch, wanted).await;
        self.unpacked_bytes += selected.size_bytes;

        if selected.stopped_at.is_some() && self.selector.budget.limited.is_some() {
            // The batch is fetched again for its next part, and counts only once.
            self.fetched_bytes = self.fetched_bytes.saturating_sub(batch.bytes.len());
        }

        self.merge.change(partition, |lane| lane.unpacked(selected));
    }

    /// Continues to the next entry.
    ///
    /// # Errors
    /// See [`advance`](Self::advance).
    pub(crate) async fn next(&mut self) -> Result<Result<Entry, Ending>, ClientError> {
        loop {
            match self.advance().await? {
                Advance::Entry(entry) => return Ok(Ok(entry)),
                Advance::Ended(ending) => return Ok(Err(ending)),
                Advance::Working => {}
            }
        }
    }

    fn ending(&mut self) -> Option<Ending> {
        if self.merge.is_done() {
            return Some(Ending::Exhausted);
        }
        if self.limits.count == Some(self.returned_count) {
            return Some(Ending::Full);
        }

        if self.is_starting {
            if self.merge.is_starting() {
                self.exceeded(START_LIMITS)?;
                self.merge.postpone_unknown();

                if self.limits.count.is_some() {
                    self.selector.findings.note(
                        "Some partitions were too large or too slow to be compared by time, and come after the others. Choose \
                         one partition to see its records in order.",
                    );
                }
            }

            self.is_starting = false;
            self.started = Instant::now();
            self.fetched_bytes = 0;
            self.first_remaining_count = self.merge.remaining_count();
        }

        // A scan that has passed no offset would stop at the same place again.
        let has_progressed = self.merge.remaining_count() < self.first_remaining_count;
        let ending = self.exceeded(self.limits)?;
        let may_end = has_progressed || self.elapsed() > self.limits.time + PATIENCE;
        may_end.then_some(ending)
    }

    /// The time that counts against the limits.
    fn elapsed(&self) -> Duration {
        let excused_max = if self.selector.selection.filter.is_none() {
            REGISTRY_TIME_MAX
        } else {
            Duration::ZERO
        };

        self.started
            .elapsed()
            .saturating_sub(self.selector.registry_time().min(excused_max))
    }

    fn exceeded(&self, limits: Limits) -> Option<Ending> {
        if self.fetched_bytes.max(self.unpacked_bytes) >= limits.size_bytes {
            Some(Ending::SizeLimit)
        } else {
            (self.elapsed() >= limits.time).then_some(Ending::TimeLimit)
        }
    }

    async fn fetch(&mut self, positions: &[FetchPosition]) -> Result<FetchOutcome, ClientError> {
        let asked = Instant::now();

        let results = match self.reader.fetch(positions, Duration::ZERO).await {
            Ok(results) => results,
            Err(error) => {
                self.merge
                    .partitions()
                    .into_iter()
                    .try_for_each(|it| self.abandon(it, &error))?;
                return Ok(FetchOutcome::default());
            }
        };

        let is_throttled = is_throttled(&results);
        self.selector.findings.is_throttled |= is_throttled;

        let retry_time = if self.selector.findings.is_throttled {
            THROTTLED_RETRY_TIME
        } else {
            RETRY_TIME
        };

        let mut out_of_range = Vec::new();
        let mut must_wait = is_throttled;
        let downloading = self.reader.downloading(positions, &results).await;
        for (partition, result) in results {
            match result {
                // The lane would ask for more bytes, and be throttled for longer.
                Ok(_) if is_throttled => {
                    self.failing_since.remove(&partition);
                }
                // The lane would soon pass over these offsets.
                Ok(_) if downloading.contains(&partition) => {
                    self.selector.findings.has_awaited_download = true;
                    must_wait = true;
                }
                Ok(fetched) => {
                    self.selector.budget.note_fetched(&fetched);
                    must_wait |= fetched.batches.is_empty() && !fetched.is_limited;
                    self.failing_since.remove(&partition);
                    self.fetched_bytes += fetched
                        .batches
                        .iter()
                        .map(|batch| batch.bytes.len())
                        .sum::<usize>();
                    self.merge.change(partition, |lane| lane.accept(fetched));
                }
                Err(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => {
                    out_of_range.push((partition, error))
                }
                Err(error) => {
                    let since = *self.failing_since.entry(partition).or_insert(asked);
                    if error.is_transient() && since.elapsed() < retry_time {
                        must_wait = true;
                    } else {
                        self.abandon(partition, &error)?;
                    }
                }
            }
        }

        Ok(FetchOutcome {
            out_of_range,
            must_wait,
        })
    }

    /// Goes on after the records that retention has deleted meanwhile.
    async fn skip_deleted(
        &mut self,
        out_of_range: Vec<(i32, ClientError)>,
    ) -> Result<(), ClientError> {
        let partitions: Vec<i32> = out_of_range
            .iter()
            .map(|(partition, _)| *partition)
            .collect();
        let starts = self.reader.start_offsets(&partitions).await;
        for (partition, error) in out_of_range {
            let start = starts.get(&partition).and_then(|start| start.as_ref().ok());
            match start.and_then(|start| self.merge.change(partition, |lane| lane.start_at(*start)))
            {
                Some(true) => self.selector.findings.note(DELETED_NOTE),
                _ => self.abandon(partition, &error)?,
            }
        }

        Ok(())
    }

    fn abandon(&mut self, partition: i32, error: &ClientError) -> Result<(), ClientError> {
        if error.is_authorization_failure() {
            return Err(error.clone());
        }

        self.selector.findings.fail(partition, error);
        self.merge.abandon(partition);
        Ok(())
    }

    /// Where another scan goes on after the entries that this one has returned.
    pub(crate) fn cursor(&self) -> Cursor {
        let mut cursor = self.first_cursor.clone();
        cursor.0.extend(self.merge.cursor().0);
        cursor
    }

    /// Where a tail goes on after the newest records of this scan.
    pub(crate) fn end_offsets(&self) -> &Cursor {
        &self.end_offsets
    }

    /// The number of offsets that this scan and those before it have passed, and the number of all. Compaction and
    /// markers make both larger than the numbers of records.
    pub(crate) fn progress(&self) -> (u64, u64) {
        (
            self.total_count
                .saturating_sub(self.merge.remaining_count()),
            self.total_count,
        )
    }

    /// Whether the topic belongs to a coordinator.
    pub(crate) fn is_internal(&self) -> bool {
        self.reader.is_internal()
    }
}

/// Finds the offsets of the selection in each partition that can be read, and reports the others.
async fn find_extents(
    reader: &TopicReader,
    selector: &mut Selector,
) -> Result<BTreeMap<i32, Extent>, ClientError> {
    let Selector {
        selection,
        findings,
        ..
    } = selector;
    let partitions = partitions_of(reader, selection)?;

    // Backwards, the first later record bounds the selection. An anchor itself is always included.
    let after = i64::from(selection.direction == Direction::NewestFirst);
    let by_time = async {
        match selection.anchor {
            Some(Anchor::Time(time)) => {
                reader
                    .offsets_since(&partitions, time.saturating_add(after))
                    .await
            }
            _ => BTreeMap::new(),
        }
    };

    let (starts, ends, stable, by_time) = tokio::join!(
        reader.start_offsets(&partitions),
        reader.end_offsets(&partitions, IsolationLevel::ReadUncommitted),
        reader.end_offsets(&partitions, IsolationLevel::ReadCommitted),
        by_time,
    );

    let mut extents = BTreeMap::new();
    for partition in &partitions {
        let listed = [&starts, &ends, &stable, &by_time]
            .map(|it| it.get(partition).cloned().unwrap_or(Ok(-1)));
        let (start, high_watermark, last_stable_offset, at_time) = match listed {
            [Ok(start), Ok(end), Ok(stable), Ok(at_time)] => {
                (start.max(0), end.max(start).max(0), stable, at_time)
            }
            failed => {
                failed
                    .iter()
                    .filter_map(|it| it.as_ref().err())
                    .for_each(|error| findings.fail(*partition, error));
                continue;
            }
        };

        let mut offsets = start..high_watermark;

        match selection.anchor {
            Some(Anchor::Offset(offset)) => {
                if partitions.len() == 1 && !offsets.contains(&offset) {
                    findings.note(format!(
                        "Partition {partition} has no offset {offset}: its log starts at {start}, and the next record gets \
                         {high_watermark}."
                    ));
                }

                selection
                    .direction
                    .advance(&mut offsets, offset.saturating_add(after));
            }
            Some(Anchor::Time(_)) if at_time < 0 => {
                selection.direction.advance(&mut offsets, high_watermark)
            }
            Some(Anchor::Time(_)) => selection.direction.advance(&mut offsets, at_time),
            None => {}
        }

        if selection.visibility == Visibility::Committed && last_stable_offset < offsets.end {
            Direction::NewestFirst.advance(&mut offsets, last_stable_offset);
            findings.note(
                "A transaction is open. Until it ends, read_committed hides all later records of its partitions.",
            );
        }

        extents.insert(
            *partition,
            Extent {
                offsets,
                last_stable_offset,
            },
        );
    }

    Ok(extents)
}

#[cfg(test)]
mod tests {
    use dohle_client::FetchedBatch;
    use dohle_protocol::record_batch::{BatchBuilder, BatchHeader};

    use super::*;

    #[test]
    fn quota_is_told_from_a_full_response_and_from_the_end_of_a_log() {
        let mut builder = BatchBuilder::default();
        builder.record(0, None, None, &[]);

        let bytes = builder.build();
        let batch = FetchedBatch {
            header: BatchHeader::decode(&bytes).unwrap(),
            bytes,
            outcome: None,
        };

        let fetched = |batches, is_limited| {
            Ok(FetchedPartition {
                batches,
                end_offset: 1,
                is_limited,
            })
        };

        assert!(is_throttled(&[(0, fetched(Vec::new(), true))].into()));
        assert!(!is_throttled(&[(0, fetched(Vec::new(), false))].into()));
        assert!(!is_throttled(
            &[
                (0, fetched(vec![batch], true)),
                (1, fetched(Vec::new(), true))
            ]
            .into()
        ));
    }
}
