//! Lists the batches in a part of the log, for readers that hand out single records.

use std::cmp::Ordering;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use dohle_model::{Offset, ProducerId};

use super::{LocatedRange, LogReader, LogSlice, Place, ReadOptions, aborted_in};
use crate::error::ReadError;
use crate::segment::batch_walk::{BatchWalk, LOOKUP_BYTES};
use crate::segment::transaction_index::AbortedTransaction;
use crate::segment::{BatchPosition, Segment, invalid_batch};
use crate::waiting::Waiting;

/// From this size on, a read for each header costs less than copying the records between the headers.
const LARGE_BATCH_BYTES: usize = 4096;

/// The batches that [`LogReader::list_batches`] looks for.
#[derive(Clone, Copy, Debug)]
pub struct BatchQuery {
    /// The first batch contains this offset, or is the first after it.
    pub offset: Offset,
    /// The number of offsets to cover, from `offset` or from the first batch, whichever is later. At least 1.
    pub count: i64,
    /// The offset below which all batches are.
    pub upper_bound: Offset,
    /// The size of all batches in bytes.
    pub max_bytes: usize,
    /// Whether the first batch may exceed `max_bytes`.
    pub at_least_one_batch: bool,
    /// Whether to mark aborted batches. `upper_bound` must then not be above the last stable offset.
    pub marks_aborted: bool,
}

impl BatchQuery {
    /// How many offsets are missing after `listed`, which is not empty.
    fn missing_after(&self, listed: &[ListedBatch]) -> i64 {
        let covered =
            listed[listed.len() - 1].last_offset.0 + 1 - listed[0].base_offset.max(self.offset).0;
        self.count.saturating_sub(covered)
    }
}

/// A complete batch in a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListedBatch {
    /// The first offset.
    pub base_offset: Offset,
    /// The last offset, inclusive.
    pub last_offset: Offset,
    /// The position in the file in bytes.
    pub position: u64,
    /// The size in bytes.
    pub size_bytes: usize,
    /// Whether the batch has records of an aborted transaction. The marker of the transaction does not.
    pub is_aborted: bool,
    /// Whether the batch has records for applications: it is no marker, and compaction has not emptied it.
    pub has_data: bool,
}

impl From<&BatchPosition> for ListedBatch {
    fn from(batch: &BatchPosition) -> Self {
        let BatchPosition {
            base_offset,
            last_offset,
            position,
            has_data,
            ..
        } = *batch;

        Self {
            base_offset,
            last_offset,
            position,
            size_bytes: batch.size_bytes(),
            is_aborted: false,
            has_data,
        }
    }
}

impl LogReader {
    /// Returns consecutive batches of one segment, and the range of its file that they fill. There may be fewer than
    /// the query wants.
    ///
    /// # Errors
    /// See [`read`](Self::read).
    pub fn list_batches(
        &self,
        query: &BatchQuery,
        waiting: Waiting,
    ) -> Result<(LogSlice, Vec<ListedBatch>), ReadError> {
        let BatchQuery {
            offset,
            upper_bound,
            max_bytes,
            at_least_one_batch,
            marks_aborted: skips_aborted,
            ..
        } = *query;

        let wanted = ReadOptions {
            offset,
            max_bytes,
            upper_bound,
            at_least_one_batch,
            skips_aborted,
            waiting,
        };

        // The copy may be gone by the time at which its records are given up, so it cannot be verified then.
        let end = Offset(offset.0.saturating_add(query.count));
        self.verify_download(offset..end, waiting)?;

        self.unless_deleted(waiting, || {
            let LocatedRange {
                slice,
                segments,
                place,
                ..
            } = self.try_read(wanted)?;

            if slice.size_bytes == 0 {
                return Ok((slice, Vec::new()));
            }

            let log_end = self.log_end_offset();
            let batches = match place {
                Place::Segment(at) => list(&segments[at..], &slice, query, waiting)
                    .map_err(ReadError::of(&segments[at]))?,
                Place::Remote { .. } => walk(&slice, query, query.marks_aborted, waiting)
                    .map_err(ReadError::of_chunk)?
                    .marked(|range| self.remote_aborted(&segments, range, waiting))?,
            };

            let batches =
                in_place(batches, log_end).map_err(|error| self.slice_error(offset, error))?;
            let size_bytes = batches.iter().map(|batch| batch.size_bytes).sum();
            Ok((
                LogSlice {
                    size_bytes,
                    ..slice
                },
                batches,
            ))
        })
    }
}

/// Keeps the batches before the first one whose offsets are impossible, and fails if there are none. A damaged header
/// could otherwise make a reader hand out billions of offsets.
fn in_place(mut batches: Vec<ListedBatch>, log_end: Offset) -> io::Result<Vec<ListedBatch>> {
    let mut next_offset = Offset(0);
    let misplaced = batches.iter().position(|batch| {
        let is_misplaced = batch.base_offset < next_offset || batch.last_offset >= log_end;
        next_offset = batch.last_offset.plus(1);
        is_misplaced
    });

    match misplaced {
        Some(0) => return Err(invalid_batch("a batch ends beyond the end of its log")),
        Some(count) => batches.truncate(count),
        None => {}
    }

    Ok(batches)
}

/// Lists the batches of `slice`, which is in the first of `segments`.
fn list(
    segments: &[Arc<Segment>],
    slice: &LogSlice,
    query: &BatchQuery,
    waiting: Waiting,
) -> io::Result<Vec<ListedBatch>> {
    if query.marks_aborted
        && let [_, .., active] = segments
    {
        active.check_unlocked(waiting)?;
    }

    let has_aborted = query.marks_aborted
        && segments
            .iter()
            .any(|segment| segment.has_aborted_since(query.offset));

    let end = slice.position + slice.size_bytes as u64;
    let mut listed = Vec::new();
    let mut add = |batch: &BatchPosition| {
        let fits = batch.position + batch.size_bytes() as u64 <= end;
        if !fits {
            return false;
        }

        listed.push(ListedBatch::from(batch));
        query.missing_after(&listed) > 0
    };

    // The positions in memory do not name the producers.
    if !has_aborted && segments[0].visit_recent_batches(slice.position, &mut add) {
        if let Some(last) = listed.last() {
            let waiting = if slice.is_recent {
                Waiting::ForDisk
            } else {
                waiting
            };
            confirm_header(&segments[0], last, waiting)?;
        }
        return Ok(listed);
    }

    let walked = walk(slice, query, has_aborted, waiting)?;

    // A batch whose offset is lowered looks like one that the reader has begun.
    if let Some(first) = walked.listed.first()
        && first.base_offset < query.offset
    {
        confirm_predecessor(&segments[0], first, waiting)?;
    }

    walked.marked(|range| aborted_in(segments, range, waiting))
}

/// Fails unless the file has the offset that the memory has. No checksum covers it, and a consumer may accept the
/// records of its last batch before it reports the gap that a lowered offset leaves.
fn confirm_header(segment: &Segment, batch: &ListedBatch, waiting: Waiting) -> io::Result<()> {
    let stored = segment.batch_at(batch.position, waiting)?;
    if stored.is_some_and(|stored| stored.base_offset == batch.base_offset) {
        Ok(())
    } else {
        Err(invalid_batch(
            "the header of a batch has changed since its append",
        ))
    }
}

/// Fails if an earlier batch or segment has offsets of `batch`.
fn confirm_predecessor(segment: &Segment, batch: &ListedBatch, waiting: Waiting) -> io::Result<()> {
    let overlaps = match batch.base_offset.cmp(&segment.base_offset()) {
        Ordering::Less => true,
        Ordering::Equal => batch.position > 0,
        Ordering::Greater => {
            let before = segment.find(batch.base_offset.plus(-1), waiting)?;
            before.is_some_and(|before| {
                let end = before.position + before.size_bytes() as u64;
                end < batch.position
                    || (end == batch.position && before.last_offset >= batch.base_offset)
            })
        }
    };

    if overlaps {
        Err(invalid_batch("the offsets of two batches overlap"))
    } else {
        Ok(())
    }
}

/// Batches of which none is marked as aborted yet.
struct Walked {
    listed: Vec<ListedBatch>,
    /// The positions in `listed` of the batches that may be aborted, with their producers.
    transactional: Vec<(usize, ProducerId)>,
}

/// Lists the batches of `slice` by reading their headers.
fn walk(
    slice: &LogSlice,
    query: &BatchQuery,
    has_aborted: bool,
    waiting: Waiting,
) -> io::Result<Walked> {
    let mut listed = Vec::new();
    let mut transactional = Vec::new();
    let end = slice.position + slice.size_bytes as u64;
    let mut walk =
        BatchWalk::new(Arc::clone(&slice.file), slice.position, end, LOOKUP_BYTES).waiting(waiting);

    while let Some(header) = walk.header()? {
        if has_aborted && header.is_transactional() && !header.is_control() {
            transactional.push((listed.len(), ProducerId(header.producer_id)));
        }

        listed.push(ListedBatch::from(&BatchPosition::new(
            &header,
            walk.position(),
        )));

        let Ok(missing @ 1..) = usize::try_from(query.missing_after(&listed)) else {
            break;
        };

        walk.advance(&header);

        // The following batches are probably like this one.
        let batches_missing =
            missing.div_ceil(header.last_offset_delta.unsigned_abs() as usize + 1);
        let is_large = header.size_bytes() >= LARGE_BATCH_BYTES;
        walk.read_next(if is_large {
            LOOKUP_BYTES
        } else {
            batches_missing.saturating_mul(header.size_bytes())
        });
    }

    Ok(Walked {
        listed,
        transactional,
    })
}

impl Walked {
    /// Marks the aborted batches. `aborted_in` finds the aborted transactions with records in a range.
    fn marked<E>(
        self,
        aborted_in: impl FnOnce(&Range<Offset>) -> Result<Vec<AbortedTransaction>, E>,
    ) -> Result<Vec<ListedBatch>, E> {
        let Self {
            mut listed,
            transactional,
        } = self;
        let (Some((first, _)), Some((last, _))) = (transactional.first(), transactional.last())
        else {
            return Ok(listed);
        };

        let range = listed[*first].base_offset..listed[*last].last_offset.plus(1);
        let mut aborted = aborted_in(&range)?;
        aborted
            .sort_unstable_by_key(|transaction| (transaction.producer_id, transaction.last_offset));

        for (at, producer) in transactional {
            let batch = &mut listed[at];
            let next = aborted.partition_point(|it| {
                (it.producer_id, it.last_offset) < (producer, batch.base_offset)
            });
            batch.is_aborted = aborted.get(next).is_some_and(|it| {
                it.producer_id == producer && it.first_offset <= batch.last_offset
            });
        }

        Ok(listed)
    }
}
