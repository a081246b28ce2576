//! Makes a [`LogSlice`] ready to be sent: in memory, and for a consumer also [judged](crate::judge).
//!
//! Most clients verify no CRC, and none covers the offset of a batch. Followers judge what they fetch.
//!
//! | The slice | Is |
//! | --- | --- |
//! | so small that sending copies it anyway | judged in that copy |
//! | still in memory from its append | sent as it is |
//! | anything else | loaded, judged, and then sent from the page cache |

use std::io;
use std::ops::Range;
use std::sync::Arc;

use dohle_model::Offset;
use dohle_protocol::record_batch::BatchHeader;

use super::{LogReader, LogSlice};
use crate::error::ReadError;
use crate::judge::{Verdict, judge_batches};
use crate::remote::Chunk;
use crate::segment::Segment;
use crate::waiting::Waiting;

/// Connections read smaller regions into memory, instead of having the kernel send them.
const COPIED_BELOW_BYTES: usize = 64 * 1024;

/// Where the file of a slice belongs.
#[derive(Clone, Debug)]
pub(crate) enum Origin {
    Segment(Arc<Segment>),
    Chunk(Arc<Chunk>),
}

impl LogReader {
    /// Brings a slice into memory, so that sending it needs no disk. This is all that a follower needs.
    ///
    /// # Errors
    /// Returns [`ReadError::NotInMemory`] if the caller must not wait, or the disk's error.
    pub fn load(&self, slice: &LogSlice, waiting: Waiting) -> Result<(), ReadError> {
        let is_fresh = slice.is_recent && slice.is_small() && waiting == Waiting::Never;
        if is_fresh || slice.is_in_memory() {
            return Ok(());
        }

        match waiting {
            Waiting::Never => Err(ReadError::NotInMemory),
            Waiting::ForDisk => slice
                .file
                .load(slice.position, slice.size_bytes)
                .map_err(|error| self.origin_error(slice, error)),
        }
    }

    /// Like [`Self::load`], for a consumer: also ends the slice before its first damaged batch. Returns the bytes of
    /// the slice if that has taken a copy of them.
    ///
    /// # Errors
    /// Returns [`ReadError::NotInMemory`] if this needs a thread that may wait, the disk's error, or an error of the
    /// file if the first batch is damaged.
    pub fn judge(
        &self,
        slice: &mut LogSlice,
        waiting: Waiting,
    ) -> Result<Option<Vec<u8>>, ReadError> {
        if let Some(copy) = slice.judged_copy() {
            slice.size_bytes = copy.len();
            return Ok(Some(copy));
        }

        if slice.size_bytes == 0 || (!slice.is_small() && slice.is_from_append()) {
            return Ok(None);
        }

        if waiting == Waiting::Never && matches!(slice.origin, Origin::Segment(_)) {
            return Err(ReadError::NotInMemory);
        }

        self.load(slice, waiting)?;
        let end = slice
            .intact_end()
            .map_err(|error| self.origin_error(slice, error))?;

        slice.size_bytes = (end - slice.position) as usize;
        Ok(None)
    }

    fn origin_error(&self, slice: &LogSlice, error: io::Error) -> ReadError {
        match &slice.origin {
            Origin::Chunk(chunk) => self.chunk_error(chunk, error),
            // The lookup has just used the index, so its segment has been replaced or moved since.
            Origin::Segment(_) if error.kind() == io::ErrorKind::NotFound => ReadError::Moving,
            Origin::Segment(segment) => ReadError::of(segment)(error),
        }
    }
}

impl LogSlice {
    fn bytes(&self) -> Range<u64> {
        self.position..self.position + self.size_bytes as u64
    }

    fn is_small(&self) -> bool {
        self.size_bytes < COPIED_BELOW_BYTES
    }

    fn is_in_memory(&self) -> bool {
        if let Origin::Segment(segment) = &self.origin
            && !self.is_recent
            && !segment.appended_bytes.reach_back_to(self.position)
        {
            // The kernel may read so far ahead of a slow reader that it never misses the cache.
            segment.appended_bytes.forget();
        }

        self.file.is_in_memory(self.position, self.size_bytes)
    }

    fn is_from_append(&self) -> bool {
        let Origin::Segment(segment) = &self.origin else {
            return false;
        };

        let was_appended = || segment.appended_bytes.reach_back_to(self.position);

        // The last page of a truncated file is still in the cache.
        let is_whole = || (self.file.size_bytes()).is_ok_and(|size| size >= self.bytes().end);
        was_appended() && self.is_in_memory() && is_whole() && was_appended()
    }

    /// Returns the whole batches of a small slice if they are at hand, and need no others to confirm them.
    fn judged_copy(&self) -> Option<Vec<u8>> {
        let Origin::Segment(segment) = &self.origin else {
            return None;
        };
        if !self.is_small() {
            return None;
        }

        // The end of a log rarely needs the disk, and waiting for an append costs less than another thread.
        let waiting = if self.is_recent {
            Waiting::ForDisk
        } else {
            Waiting::Never
        };

        let mut copy = vec![0; self.size_bytes];
        let count = waiting
            .read_at(&*self.file, &mut copy, self.position)
            .ok()?;
        copy.truncate(count);

        // A reader may begin within a batch.
        let was_appended = segment.appended_bytes.reach_back_to(self.position);
        let start = if was_appended {
            Offset(BatchHeader::decode(&copy).ok()?.base_offset).min(self.offset)
        } else {
            self.offset
        };

        let mut size_bytes = 0;
        let mut count = 0;
        for batch in judge_batches(&copy, start..segment.next_offset()) {
            if !matches!(batch.verdict, Verdict::Intact | Verdict::AfterGap) {
                return None;
            }
            size_bytes = batch.bytes().end;
            count += 1;
        }

        // The reader's offset does not confirm that of the first batch, but its successor or the segment's end does.
        let is_at_end = self.position + size_bytes as u64 == segment.size_bytes();
        let is_confirmed = count > 1 || (count == 1 && (was_appended || is_at_end));

        copy.truncate(size_bytes);
        is_confirmed.then_some(copy)
    }

    /// The position at which the intact batches end. Fails if there are none. Blocks.
    fn intact_end(&self) -> io::Result<u64> {
        match &self.origin {
            Origin::Segment(segment) => segment.judge_range(&self.file, self.bytes(), self.offset),
            Origin::Chunk(chunk) => chunk.verify_bytes(self.bytes()).map(|()| self.bytes().end),
        }
    }
}
