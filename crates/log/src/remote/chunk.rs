//! Whole batches of a remote segment, in a local file.

use std::io;
use std::sync::Arc;

use dohle_model::Offset;
use dohle_seams::DiskFile;

use crate::gaps::batch_headers;
use crate::segment::BatchPosition;
use crate::segment::batch_walk::{BatchWalk, LOOKUP_BYTES};
use crate::waiting::Waiting;

/// The distance between two entries of the index, which then takes at most a two-thousandth of the chunk's size in
/// memory.
const INDEX_INTERVAL_BYTES: u64 = 32 * 1024;

/// A downloaded part of a remote segment.
#[derive(Debug)]
pub struct Chunk {
    pub(super) file: Arc<dyn DiskFile>,
    pub(super) size_bytes: u64,
    /// The offset after the chunk's last batch.
    next_offset: Offset,
    /// The base offsets and positions of some batches.
    index: Vec<(Offset, u64)>,
}

impl Chunk {
    /// Indexes `batches`, which are the content of `file`.
    #[must_use]
    pub fn new(batches: &[u8], file: Arc<dyn DiskFile>) -> Self {
        let mut chunk = Self {
            file,
            size_bytes: 0,
            next_offset: Offset(0),
            index: Vec::new(),
        };

        for header in batch_headers(batches) {
            let last_entry = chunk.index.last();
            if last_entry
                .is_none_or(|(_, position)| chunk.size_bytes - position >= INDEX_INTERVAL_BYTES)
            {
                chunk
                    .index
                    .push((Offset(header.base_offset), chunk.size_bytes));
            }

            chunk.size_bytes += header.size_bytes() as u64;
            chunk.next_offset = Offset(header.last_offset().saturating_add(1));
        }

        chunk
    }

    /// The first batch whose last offset is at least `offset`, and whose largest timestamp is at least `timestamp`.
    pub(super) fn find(
        &self,
        offset: Offset,
        timestamp: i64,
        waiting: Waiting,
    ) -> io::Result<Option<BatchPosition>> {
        if offset >= self.next_offset {
            return Ok(None);
        }

        let before = &self.index[..self.index.partition_point(|(base, _)| *base <= offset)];
        let position = before.last().map_or(0, |(_, position)| *position);
        let mut walk = BatchWalk::new(
            Arc::clone(&self.file),
            position,
            self.size_bytes,
            LOOKUP_BYTES,
        )
        .waiting(waiting);

        while let Some(header) = walk.header()? {
            if header.last_offset() >= offset.0 && header.max_timestamp >= timestamp {
                return Ok(Some(BatchPosition::new(&header, walk.position())));
            }
            walk.advance(&header);
        }

        if walk.position() < self.size_bytes {
            Err(io::ErrorKind::InvalidData.into())
        } else {
            Ok(None)
        }
    }
}
