//! Writes the segments that compaction makes.

use std::io::{self, IoSlice};
use std::sync::Arc;

use dohle_config::TopicConfig;
use dohle_model::Offset;
use dohle_protocol::record_batch::BatchHeader;
use dohle_protocol::record_filter::without_records;
use dohle_seams::{DiskFile, OpenMode};

use crate::compaction::CompactionError;
use crate::folder::{FileRole, Folder};
use crate::partition_log::{index_bytes, index_interval_bytes};
use crate::segment::transaction_index::AbortedTransaction;
use crate::segment::{BatchPosition, RELATIVE_MAX, Segment};

/// The number of bytes that are written at once.
const WRITE_BYTES: usize = 1024 * 1024;

/// Writes batches to a new segment.
pub(crate) struct SegmentWriter {
    segment: Segment,
    file: Arc<dyn DiskFile>,
    index_interval_bytes: usize,
    /// The end of the file, without `buffer`.
    position: u64,
    buffer: Vec<u8>,
    batches: Vec<BatchPosition>,
    aborted: Vec<AbortedTransaction>,
}

impl SegmentWriter {
    /// Creates the files of a segment that is not part of the log yet.
    pub(crate) fn create(
        folder: &Arc<Folder>,
        config: &TopicConfig,
        base_offset: Offset,
        now_ms: i64,
    ) -> io::Result<Self> {
        let segment = Segment::create_as(
            FileRole::Cleaned,
            folder,
            base_offset,
            index_bytes(config),
            now_ms,
        )?;

        Ok(Self {
            file: folder
                .disk
                .open(&segment.path("log"), OpenMode::ReadWrite)?,
            segment,
            index_interval_bytes: index_interval_bytes(config),
            position: 0,
            buffer: Vec::new(),
            batches: Vec::new(),
            aborted: Vec::new(),
        })
    }

    /// The bytes of all batches so far.
    pub(crate) fn size_bytes(&self) -> u64 {
        self.position + self.buffer.len() as u64
    }

    /// Adds a batch.
    pub(crate) fn push(
        &mut self,
        header: &BatchHeader,
        batch: &[u8],
    ) -> Result<(), CompactionError> {
        let position = self.position + self.buffer.len() as u64;
        if position + batch.len() as u64 > RELATIVE_MAX.unsigned_abs() {
            return Err(CompactionError::TooLarge(self.segment.base_offset()));
        }

        self.batches.push(BatchPosition::new(header, position));
        self.buffer.extend_from_slice(batch);

        if self.buffer.len() >= WRITE_BYTES {
            self.write()?;
        }

        Ok(())
    }

    /// Adds a batch, but none of its records.
    pub(crate) fn push_without_records(
        &mut self,
        header: &BatchHeader,
    ) -> Result<(), CompactionError> {
        let empty = without_records(header);
        let header = BatchHeader::decode(&empty).expect("built here");
        self.push(&header, &empty)
    }

    /// Records an aborted transaction whose marker was just added.
    pub(crate) fn add_aborted(&mut self, transaction: AbortedTransaction) {
        self.aborted.push(transaction);
    }

    fn write(&mut self) -> io::Result<()> {
        self.file
            .write_vectored_at(&[IoSlice::new(&self.buffer)], self.position)?;
        self.position += self.buffer.len() as u64;
        self.buffer.clear();

        self.segment
            .append(&self.batches, self.index_interval_bytes);
        self.batches.clear();
        self.segment.publish(self.position);
        Ok(())
    }

    /// Completes the segment and makes it durable.
    pub(crate) fn finish(mut self) -> io::Result<Segment> {
        self.write()?;

        if !self.aborted.is_empty() {
            self.segment.add_aborted(&self.aborted);
        }

        self.segment.seal()?;
        self.file.sync()?;

        let transactions = (!self.aborted.is_empty()).then_some("txnindex");
        for suffix in ["index", "timeindex"].into_iter().chain(transactions) {
            self.segment.open_file(suffix)?.sync()?;
        }

        self.segment.set_durable();
        Ok(self.segment)
    }
}
