//! Reads segments for their upload, and verifies them: the other replicas delete their copies afterwards.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use dohle_model::Offset;
use dohle_protocol::record_batch::BatchHeader;

use crate::error::ReadError;
use crate::gaps::{batch_headers, has_gap};
use crate::judge::{BatchDamage, Verdict, judge_batches};
use crate::log_reader::{LogReader, aborted_in};
use crate::partition_log::PartitionLog;
use crate::producers;
use crate::segment::transaction_index::AbortedTransaction;
use crate::segment::{Segment, damage_error};
use crate::waiting::Waiting;

/// Whole batches of one segment. Remote segments begin and end at other offsets than local ones.
#[derive(Clone, Debug)]
pub struct SegmentPart {
    segments: Arc<Vec<Arc<Segment>>>,
    at: usize,
    /// The offsets that the part covers.
    pub offsets: Range<Offset>,
    /// Whether the part has records that another replica may still have to provide.
    is_damaged: bool,
    /// The producers at the end of the part, if that is not the end of a sealed segment.
    cut: Option<LogCut>,
}

/// The producers at an offset that was the end of the log. An upload can end there without a roll of the segment.
#[derive(Clone, Debug)]
pub struct LogCut {
    /// The offset at which the log ended.
    pub offset: Offset,
    last_stable_offset: Offset,
    producer_snapshot: Bytes,
}

/// The segments that a log had at one moment. Compaction changes no part of it, but may delete its files.
#[derive(Clone, Debug)]
pub struct LogSnapshot {
    segments: Arc<Vec<Arc<Segment>>>,
    /// The first readable offset of the log.
    pub start: Offset,
    /// The end of the log.
    pub cut: LogCut,
}

/// Whole batches, which have been verified.
#[derive(Clone, Debug)]
pub struct ChunkContent {
    /// The batches, as they are in the log.
    pub bytes: Bytes,
    /// The offset at which the next chunk begins.
    pub end_offset: Offset,
    /// The offset from which on the chunk has only markers and aborted records.
    pub data_end: Offset,
    /// The largest timestamp, or -1.
    pub max_timestamp: i64,
    /// Whether any of the chunk's offsets lacks its record, as after compaction.
    pub has_gap: bool,
}

/// The transactions and producers at the end of a segment.
#[derive(Clone, Debug)]
pub struct SegmentEnd {
    /// The aborted transactions whose markers are in the segment.
    pub aborted: Vec<AbortedTransaction>,
    /// The start of the oldest transaction that is open after the segment, or else the segment's end.
    pub last_stable_offset: Offset,
    /// The content of a `.snapshot` file.
    pub producer_snapshot: Bytes,
}

/// The size of the local records from some offset on. That of a part of a segment is an estimate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LocalTail {
    /// The number of sealed segments.
    pub sealed_segments: usize,
    /// The size of the sealed segments.
    pub sealed_bytes: u64,
    /// The size with the active segment.
    pub size_bytes: u64,
}

impl PartitionLog {
    /// The producers at the end of the log. It is valid until the log is truncated.
    #[must_use]
    pub fn cut(&self) -> LogCut {
        let offset = self.reader.log_end_offset();
        LogCut {
            offset,
            last_stable_offset: self.producers.first_open_transaction().unwrap_or(offset),
            producer_snapshot: producers::snapshot::encode(&self.producers),
        }
    }

    /// The whole local log. It is valid until the log is truncated.
    #[must_use]
    pub fn snapshot(&self) -> LogSnapshot {
        let segments = self.reader.segments.load_full();
        LogSnapshot {
            segments,
            start: self.reader.local_log_start_offset(),
            cut: self.cut(),
        }
    }
}

impl LogReader {
    /// The rest of the segment that covers `offset`, up to `end` at most. `None` if that is empty or not local.
    fn part_of(
        &self,
        segments: Arc<Vec<Arc<Segment>>>,
        offset: Offset,
        end: Offset,
    ) -> Option<SegmentPart> {
        let at = segments
            .partition_point(|segment| segment.base_offset() <= offset)
            .checked_sub(1)?;
        let next = segments.get(at + 1);
        let offsets = offset..next.map_or(end, |next| next.base_offset().min(end));
        let is_damaged = self.has_unreadable_in(&offsets);

        (!offsets.is_empty()).then_some(SegmentPart {
            segments,
            at,
            offsets,
            is_damaged,
            cut: None,
        })
    }

    /// The first segment's share of `offsets`, which end at a batch. `None` if that is empty or not local.
    #[must_use]
    pub fn segment_part(&self, offsets: Range<Offset>) -> Option<SegmentPart> {
        self.part_of(self.segments.load_full(), offsets.start, offsets.end)
    }

    /// Like [`Self::segment_part`], from `offset` up to a cut.
    #[must_use]
    pub fn part_before(&self, offset: Offset, cut: &LogCut) -> Option<SegmentPart> {
        self.segment_part(offset..cut.offset)
            .map(|part| part.ending_at(cut))
    }

    /// Like [`Self::part_before`], among the segments of a snapshot.
    #[must_use]
    pub fn part_in(&self, offset: Offset, snapshot: &LogSnapshot) -> Option<SegmentPart> {
        let part = self.part_of(Arc::clone(&snapshot.segments), offset, snapshot.cut.offset)?;
        Some(part.ending_at(&snapshot.cut))
    }

    /// Whether the log still has the segment of a part. Otherwise, its files may be gone.
    #[must_use]
    pub fn has_segment_of(&self, part: &SegmentPart) -> bool {
        self.segments
            .load()
            .iter()
            .any(|segment| Arc::ptr_eq(segment, &part.segments[part.at]))
    }

    /// The segment that covers `offset`, from there on. `None` unless it is local and sealed.
    #[must_use]
    pub fn sealed_segment(&self, offset: Offset) -> Option<SegmentPart> {
        let segments = self.segments.load_full();
        let sealed_end = segments.last()?.base_offset();
        self.part_of(segments, offset, sealed_end)
    }

    /// Measures the local records from `offset` on.
    #[must_use]
    pub fn local_tail(&self, offset: Offset) -> LocalTail {
        let mut tail = LocalTail::default();
        for (newer_count, segment) in self.segments.load().iter().rev().enumerate() {
            let base = segment.base_offset();
            let end = segment.next_offset();
            if end <= offset {
                break;
            }

            let count_from = |first: Offset| u128::from(end.0.abs_diff(first.0));
            let part = u128::from(segment.size_bytes()) * count_from(offset.max(base))
                / count_from(base).max(1);
            let size_bytes = u64::try_from(part).unwrap_or(0);
            tail.size_bytes += size_bytes;
            tail.sealed_segments = newer_count;
            tail.sealed_bytes += if newer_count > 0 { size_bytes } else { 0 };
        }

        tail
    }

    /// The largest timestamp of the local batch at `offset`. `None` if it has none, or cannot be read. Blocks.
    #[must_use]
    pub fn timestamp_at(&self, offset: Offset) -> Option<i64> {
        let segments = self.segments.load();
        let segment = segments
            .iter()
            .find(|segment| segment.next_offset() > offset)?;
        Some(segment.find(offset, Waiting::ForDisk).ok()??.max_timestamp)
            .filter(|timestamp| *timestamp >= 0)
    }
}

impl SegmentPart {
    fn segment(&self) -> &Segment {
        &self.segments[self.at]
    }

    fn ending_at(self, cut: &LogCut) -> Self {
        Self {
            cut: (self.offsets.end == cut.offset).then(|| cut.clone()),
            ..self
        }
    }

    /// Whether the segment of the part is sealed, and has been synced.
    #[must_use]
    pub fn is_durable(&self) -> bool {
        self.at + 1 < self.segments.len() && self.segment().is_durable()
    }

    /// The time from which the age of the part counts, in milliseconds since 1970. Blocks.
    ///
    /// # Errors
    /// The disk's error.
    pub fn newest_ms(&self) -> Result<i64, ReadError> {
        self.segment()
            .newest_ms()
            .map_err(ReadError::of(self.segment()))
    }

    /// Reads the batches from `offset` on that fit into `max_bytes`, and at least one if there is any. Blocks.
    ///
    /// # Errors
    /// The disk's error, or that a batch is damaged.
    pub fn chunk(&self, offset: Offset, max_bytes: usize) -> Result<ChunkContent, ReadError> {
        self.read_chunk(offset, max_bytes)
            .map_err(ReadError::of(self.segment()))
    }

    fn read_chunk(&self, offset: Offset, max_bytes: usize) -> io::Result<ChunkContent> {
        let segment = self.segment();

        if self.is_damaged {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the segment is damaged, and awaits its repair",
            ));
        }

        // In this order, because the segment may grow.
        let size_bytes = segment.size_bytes();
        let following = segment.find(self.offsets.end, Waiting::ForDisk)?;
        if following.is_some_and(|batch| batch.base_offset < self.offsets.end) {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "a batch reaches beyond the end of the upload",
            ));
        }

        let end_position = following.map_or(size_bytes, |batch| batch.position);
        let first = segment
            .find(offset, Waiting::ForDisk)?
            .filter(|first| first.position < end_position);

        // A damaged offset looks like a gap to a lookup, and the upload would leave its batch out.
        if first.is_none_or(|first| first.base_offset != offset) {
            segment.verify_batch_at(offset)?;
        }

        let Some(first) = first else {
            return Ok(ChunkContent {
                bytes: Bytes::new(),
                end_offset: self.offsets.end,
                data_end: offset,
                max_timestamp: -1,
                has_gap: true,
            });
        };

        // The header after the last batch confirms its offset.
        let left = usize::try_from(end_position - first.position).unwrap_or(usize::MAX);
        let size_max = max_bytes.max(first.size_bytes());
        let read_bytes = size_max.saturating_add(BatchHeader::SIZE_BYTES).min(left);
        let bytes = segment.file()?.read_region(first.position, read_bytes)?;

        let mut size = 0;
        let mut end = offset;
        let mut max_timestamp = -1;
        let batches = judge_batches(&bytes, first.base_offset..self.offsets.end);
        for batch in batches.take_while(|batch| batch.bytes().end <= size_max) {
            if let Verdict::Damaged(damage) = batch.verdict {
                return Err(damage_error(first.position + size as u64, damage));
            }

            size = batch.bytes().end;
            end = Offset(batch.header.last_offset() + 1);
            max_timestamp = max_timestamp.max(batch.header.max_timestamp);
        }

        if end <= offset || end > self.offsets.end {
            return Err(damage_error(first.position, BatchDamage::Header));
        }

        let ends_with_gap = size == left && end < self.offsets.end;
        if ends_with_gap {
            segment.verify_batch_at(end)?;
            end = self.offsets.end;
        }

        let has_gap = ends_with_gap || has_gap(&bytes[..size], offset);
        let data_end = self.data_end(&bytes[..size], offset..end)?;
        Ok(ChunkContent {
            bytes: Bytes::from(bytes).slice(..size),
            end_offset: end,
            data_end,
            max_timestamp,
            has_gap,
        })
    }

    fn data_end(&self, batches: &[u8], offsets: Range<Offset>) -> io::Result<Offset> {
        let mut aborted = Vec::new();

        if batch_headers(batches).any(|header| header.is_transactional()) {
            aborted = aborted_in(&self.segments[self.at..], &offsets, Waiting::ForDisk)?;
            aborted.sort_unstable_by_key(|it| (it.producer_id, it.last_offset));
        }

        let is_aborted = |header: &BatchHeader| {
            let next = aborted.partition_point(|it| {
                (it.producer_id.0, it.last_offset.0) < (header.producer_id, header.base_offset)
            });
            aborted.get(next).is_some_and(|it| {
                it.producer_id.0 == header.producer_id && it.first_offset.0 <= header.base_offset
            })
        };

        let data = batch_headers(batches)
            .filter(|it| !it.is_control() && it.record_count > 0 && !is_aborted(it));
        Ok(data
            .last()
            .map_or(offsets.start, |header| Offset(header.last_offset() + 1)))
    }

    /// Reads what follows from the batches of the part. Blocks.
    ///
    /// # Errors
    /// The disk's error.
    pub fn end(&self) -> Result<SegmentEnd, ReadError> {
        let failed = ReadError::of(self.segment());
        self.segment().verify_aborted().map_err(&failed)?;

        let mut aborted = Vec::new();
        let markers = self.offsets.start..Offset(i64::MAX);
        self.segment()
            .find_aborted(&markers, Waiting::ForDisk, &mut aborted)
            .map_err(&failed)?;
        aborted.retain(|transaction| transaction.last_offset < self.offsets.end);

        if let Some(LogCut {
            last_stable_offset,
            producer_snapshot,
            ..
        }) = self.cut.clone()
        {
            return Ok(SegmentEnd {
                aborted,
                last_stable_offset,
                producer_snapshot,
            });
        }

        let next = self.segments.get(self.at + 1);
        let producers = match next.filter(|next| next.base_offset() == self.offsets.end) {
            Some(_) => producers::recovery::before_last(&self.segments[..=self.at + 1]),
            None => producers::recovery::at(&self.segments[..=self.at], self.offsets.end),
        };
        let producers = producers.map_err(&failed)?;

        Ok(SegmentEnd {
            aborted,
            last_stable_offset: producers
                .first_open_transaction()
                .unwrap_or(self.offsets.end),
            producer_snapshot: producers::snapshot::encode(&producers),
        })
    }
}
