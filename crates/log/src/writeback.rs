//! Early writeback: each finished MiB of an active segment starts its way to the disk at once.
//!
//! The kernel would collect gigabytes of dirty pages, and then write them together, as would the flush after a roll.
//! Appends are slow meanwhile. Writeback makes nothing durable, so it moves no recovery point.

use std::io;
use std::num::NonZeroU64;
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
    end: NonZeroU64,
}

impl Writeback {
    /// Starts writing the chunks that are still dirty, unless the file has been closed. Blocks while the disk is busy.
    ///
    /// # Errors
    /// Returns the disk's error. As after a failed flush, the log directory must be taken offline.
    pub fn run(self) -> io::Result<()> {
        match self.file.upgrade() {
            Some(file) => file.start_writeback(self.end).map_err(lost),
            None => Ok(()),
        }
    }
}

impl PartitionLog {
    /// Notes that these bytes of the active segment have been written.
    pub(crate) fn note_written(&mut self, positions: Range<u64>) {
        self.has_finished_chunk |= positions.start / CHUNK_BYTES < positions.end / CHUNK_BYTES;
    }

    /// Returns the writeback of the active segment, if an append has finished a chunk since the last call.
    pub fn take_writeback(&mut self) -> Option<Writeback> {
        if !std::mem::take(&mut self.has_finished_chunk) {
            return None;
        }

        let segment = self.active();
        let end = NonZeroU64::new(segment.size_bytes() / CHUNK_BYTES * CHUNK_BYTES)?;
        let file = segment.appended_file()?;

        Some(Writeback {
            file: Arc::downgrade(&file),
            end,
        })
    }
}
