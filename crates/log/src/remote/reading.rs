//! Reads the records before the first segment.

use std::io;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use bytes::Bytes;
use dohle_model::{LeaderEpoch, Offset};

use super::{Chunk, RemoteError, RemoteLog};
use crate::error::ReadError;
use crate::log_reader::{
    LogReader, LogSlice, Origin, ReadOptions, read_aborted, record_from_timestamp,
};
use crate::segment::Segment;
use crate::segment::transaction_index::AbortedTransaction;
use crate::waiting::Waiting;

impl LogReader {
    pub(crate) fn remote_log(&self) -> Result<&Arc<dyn RemoteLog>, RemoteError> {
        self.remote
            .log
            .get()
            .ok_or_else(|| RemoteError::Unavailable("remote storage is not ready".into()))
    }

    /// The error of reading a chunk's file. The bucket has the original, so it says nothing about the log.
    pub(crate) fn chunk_error(&self, chunk: &Arc<Chunk>, error: io::Error) -> ReadError {
        if error.kind() != io::ErrorKind::WouldBlock
            && let Ok(remote) = self.remote_log()
        {
            remote.discard(chunk);
        }
        ReadError::of_chunk(error)
    }

    /// Verifies the downloaded copy of these offsets, as far as they are in one chunk. A damaged chunk is downloaded
    /// again.
    pub(crate) fn verify_download(
        &self,
        offsets: Range<Offset>,
        waiting: Waiting,
    ) -> Result<(), ReadError> {
        let local_base = self.first_base_offset();
        if !(self.log_start_offset()..local_base).contains(&offsets.start) {
            return Ok(());
        }

        let (chunk, _) = self.remote_log()?.chunk(offsets.start, local_base)?;
        chunk
            .verify(offsets, waiting)
            .map_err(|error| self.chunk_error(&chunk, error))
    }

    /// Returns the wanted batches of one chunk, and an offset above all of their records. Continues with a later offset
    /// instead if there is no such batch before `local_base`: the topic may have been compacted once.
    pub(crate) fn remote_slice(
        &self,
        wanted: ReadOptions,
        local_base: Offset,
    ) -> Result<ControlFlow<(LogSlice, Offset), Offset>, ReadError> {
        let mut offset = wanted.offset;
        while offset < local_base.min(wanted.upper_bound) {
            let (chunk, end) = self.remote_log()?.chunk(offset, local_base)?;
            let end = end.min(wanted.upper_bound);
            let find = |at| {
                chunk
                    .find(at, i64::MIN, wanted.waiting)
                    .map_err(|error| self.chunk_error(&chunk, error))
            };

            if let Some(batch) = find(offset)?.filter(|batch| batch.base_offset < end) {
                let limit = find(end)?.map_or(chunk.size_bytes, |bound| bound.position);
                let slice = LogSlice {
                    file: Arc::clone(&chunk.file),
                    position: batch.position,
                    size_bytes: wanted.size_from(&batch, limit),
                    more_follows: end < wanted.upper_bound,
                    is_recent: false,
                    offset,
                    origin: Origin::Chunk(Arc::clone(&chunk)),
                };

                return Ok(ControlFlow::Break((slice, end)));
            }

            offset = end;
        }

        Ok(ControlFlow::Continue(offset))
    }

    /// Reads about `max_bytes` of the bucket's copy of local records, from the batch with `offset` on. The last batch
    /// may be incomplete. Returns no bytes if there is no such copy. Blocks.
    ///
    /// # Errors
    /// While the records are being downloaded, or the bucket fails.
    pub fn read_uploaded(&self, offset: Offset, max_bytes: usize) -> Result<Bytes, ReadError> {
        let chunk = match self.remote.log.get() {
            Some(remote) if self.was_tiered() => remote.uploaded_chunk(offset)?,
            _ => None,
        };
        let Some(chunk) = chunk else {
            return Ok(Bytes::new());
        };

        let failed = |error| self.chunk_error(&chunk, error);
        let found = chunk.find(offset, i64::MIN, Waiting::ForDisk);
        let Some(batch) = found.map_err(failed)? else {
            return Ok(Bytes::new());
        };

        let left = usize::try_from(chunk.size_bytes - batch.position).unwrap_or(usize::MAX);
        let size_bytes = max_bytes.max(batch.size_bytes()).min(left);
        let bytes = chunk.file.read_region(batch.position, size_bytes);
        Ok(bytes.map_err(failed)?.into())
    }

    /// The aborted transactions with records in `range`, which lies before `segments`, the whole local log.
    pub(crate) fn remote_aborted(
        &self,
        segments: &[Arc<Segment>],
        range: &Range<Offset>,
        waiting: Waiting,
    ) -> Result<Vec<AbortedTransaction>, ReadError> {
        let mut found = Vec::new();
        let remote = self.remote_log()?;
        let is_complete = remote.find_aborted(range, segments[0].base_offset(), &mut found)?;
        if !is_complete {
            if self.lacks_first_snapshot() {
                let reason = "a lost producer snapshot is being restored";
                return Err(RemoteError::Unavailable(reason.into()).into());
            }

            let active = &segments[segments.len() - 1];
            active
                .check_unlocked(waiting)
                .map_err(ReadError::of(active))?;
            found.extend(read_aborted(segments, range, waiting)?);
        }

        Ok(found)
    }

    /// The first record in `offsets`, which end at the first segment, whose timestamp is at least `timestamp`. Blocks.
    pub(crate) fn remote_offset_for_timestamp(
        &self,
        timestamp: i64,
        offsets: Range<Offset>,
    ) -> Result<Option<(Offset, i64, LeaderEpoch)>, ReadError> {
        let remote = self.remote_log()?;
        let mut from = offsets.start;
        while let Some(offset) = remote.find_timestamp(timestamp, from, offsets.end)? {
            let (chunk, end) = remote.chunk(offset, offsets.end)?;
            let failed = |error| self.chunk_error(&chunk, error);
            from = end;

            let batch = chunk
                .find(offset, timestamp, Waiting::ForDisk)
                .map_err(failed)?;
            if let Some(batch) = batch.filter(|batch| batch.base_offset < end) {
                let bytes = chunk
                    .file
                    .read_region(batch.position, batch.size_bytes())
                    .map_err(failed)?;
                let found =
                    record_from_timestamp(&bytes, offsets.start, timestamp).map_err(failed)?;
                if found.is_some() {
                    return Ok(found);
                }

                from = batch.last_offset.plus(1);
            }
        }

        Ok(None)
    }

    /// Estimates the offset and the timestamp of the next remote record for applications, without downloading any.
    /// Continues with the first local offset instead if there is none.
    ///
    /// # Errors
    /// While the indexes are not at hand.
    pub fn next_remote_record(
        &self,
        offset: Offset,
    ) -> Result<ControlFlow<(Offset, i64), Offset>, RemoteError> {
        let local_base = self.first_base_offset();
        Ok(self
            .remote_log()?
            .find_data(offset, local_base)?
            .map_or(ControlFlow::Continue(local_base), ControlFlow::Break))
    }
}
