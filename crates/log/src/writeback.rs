//! Early writeback: each finished MiB of an active segment starts its way to the disk at once.
//!
//! The kernel would collect gigabytes of dirty pages, and then write them together, as would the flush after a roll.
//! Appends are slow meanwhile. Writeback makes nothing durable, so it moves no recovery point.

use std::io;
use std::ops::Range;
use std::sync::{Arc, Weak};

use dohle_seams::DiskFile;

use crate::flush::lost;
use crate::partition_log::PartitionLog;

/// Large enough for an efficient write. An unfinished chunk is left alone, because the next append would have to wait
/// for a page that is being written, and a quiet partition would cause many small writes.
const CHUNK_BYTES: u64 = 1 << 20;

/// The finished chunks of a segment. Created under the log's lock, run without it.
#[derive(Debug)]
pub struct Writeback {
    /// Work that waits for a slow disk keeps no file open.
    file: Weak<dyn DiskFile>,
    positions: Range<u64>,
}

impl Writeback {
    /// Writes the chunks, unless the file has been closed. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error. As after a failed flush, the log directory must be taken offline.
    pub fn run(self) -> io::Result<()> {
        let Some(file) = self.file.upgrade() else {
            return Ok(());
        };

        // One chunk at a time: a throttled disk queues without a limit, and all syncs would wait behind that backlog.
        let Range { mut start, end } = self.positions;
        while start < end {
            file.write_back(start..start + CHUNK_BYTES).map_err(lost)?;
            start += CHUNK_BYTES;
        }

        Ok(())
    }
}

impl PartitionLog {
    /// Notes that these bytes of the active segment have been written.
    pub(crate) fn note_written(&mut self, positions: Range<u64>) {
        let finished = positions.end / CHUNK_BYTES - positions.start / CHUNK_BYTES;
        let finished = u8::try_from(finished).unwrap_or(u8::MAX);
        self.finished_chunks = self.finished_chunks.saturating_add(finished);
    }

    /// Returns the writeback of the active segment, if an append has finished a chunk since the last call.
    pub fn take_writeback(&mut self) -> Option<Writeback> {
        let finished = std::mem::take(&mut self.finished_chunks);
        if finished == 0 {
            return None;
        }

        let segment = self.active();
        let end = segment.size_bytes() / CHUNK_BYTES * CHUNK_BYTES;
        // Some of them may be in the previous segment, which is flushed after its roll.
        let start = end.saturating_sub(u64::from(finished) * CHUNK_BYTES);
        let file = segment.appended_file()?;

        Some(Writeback {
            file: Arc::downgrade(&file),
            positions: start..end,
        })
    }
}
