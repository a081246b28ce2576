//! Uploads the objects of one segment.

use std::time::Duration;

use bytes::Bytes;
use dohle_log::{ChunkContent, ReadError, SealedSegment};
use dohle_model::{LeaderEpoch, Offset};
use dohle_seams::RandomnessExt;
use futures_util::future::try_join;
use futures_util::{FutureExt, TryStreamExt, stream};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::sleep;

use super::ReplicaTask;
use crate::encoding::checksum;
use crate::error::TieringError;
use crate::manifest::{RemoteSegment, SegmentId};
use crate::segment_index::{ChunkEntry, SegmentIndex};
use crate::status::RemoteCount;
use crate::store::RemotePartition;

/// A reader downloads a whole chunk before it gets its first record, and stores charge for each request.
const CHUNK_BYTES: usize = 4 << 20;
/// So many chunks of one segment are under way at a time.
const CHUNKS_IN_FLIGHT: usize = 8;
/// One failure among hundreds of objects should not waste all of them.
const RETRY_PAUSES: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(1)];

async fn put(remote: &RemotePartition, key: String, bytes: Bytes) -> Result<(), TieringError> {
    let mut pauses = RETRY_PAUSES.into_iter();
    loop {
        let attempt = async { Ok(remote.store.writable().await?.put(&key, bytes.clone()).await?) };
        match (attempt.await, pauses.next()) {
            (Err(TieringError::Bucket(error)), Some(pause)) if error.is_transient() => sleep(pause).await,
            (result, _) => return result,
        }
    }
}

impl ReplicaTask {
    /// Reads from a segment on a thread of its log directory.
    pub(super) async fn read<T: Send + 'static>(
        &self,
        sealed: &SealedSegment,
        read: impl FnOnce(&SealedSegment) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, TieringError> {
        let sealed = sealed.clone();
        self.on_disk(move |partition| {
            let _reading = partition.directory().reading();
            // DeleteRecords may have taken its files.
            let is_deleted = || partition.reader().first_base_offset() > sealed.offsets.start;
            read(&sealed).map_err(|error| if is_deleted() { error.into() } else { partition.read_error(error) })
        })
        .await
    }

    async fn read_chunk(
        &self,
        sealed: &SealedSegment,
        offset: Offset,
    ) -> Result<(ChunkEntry, Bytes, OwnedSemaphorePermit), TieringError> {
        let memory = &self.replica.services.upload_memory;
        let max_bytes = CHUNK_BYTES.min(memory.size_bytes);
        let permit = memory.take(max_bytes).await;
        let read = move |sealed: &SealedSegment| {
            let ChunkContent { bytes, end_offset, data_end, max_timestamp } = sealed.chunk(offset, max_bytes)?;
            let size_bytes = u32::try_from(bytes.len()).expect("a segment is smaller than 2 GiB");
            Ok((
                ChunkEntry {
                    offsets: offset..end_offset,
                    data_end,
                    max_timestamp,
                    size_bytes,
                    checksum: checksum(&bytes),
                },
                bytes,
            ))
        };
        let (entry, bytes) = self.read(sealed, read).await?;
        Ok((entry, bytes, permit))
    }

    /// Uploads a segment under a new name. `newest_ms` dates it if its records have no timestamps.
    pub(super) async fn upload(
        &self,
        sealed: &SealedSegment,
        leader_epoch: LeaderEpoch,
        newest_ms: i64,
    ) -> Result<RemoteSegment, TieringError> {
        let (services, remote, offsets) = (&self.replica.services, &self.replica.remote()?, sealed.offsets.clone());
        let _permit = services.uploads.acquire().await;
        let attempt = services.environment.randomness.below(1 << 32) as u32;
        let id = SegmentId { base_offset: offsets.start, leader_epoch, attempt };
        let read = stream::try_unfold(offsets.start, |offset| async move {
            if offset >= sealed.offsets.end {
                return Ok(None);
            }
            self.partition.check_leadership(Some(leader_epoch))?;
            let (entry, bytes, permit) = self.read_chunk(sealed, offset).await?;
            services.upload_quota.take(bytes.len()).await;
            let next = entry.offsets.end;
            let upload = async move {
                put(remote, remote.chunk_key(id, offset), bytes).await?;
                drop(permit);
                self.replica.count(RemoteCount::CopyBytes, entry.size_bytes as usize);
                Ok(entry)
            };
            Ok::<_, TieringError>(Some((upload, next)))
        });
        let chunks: Vec<ChunkEntry> = read.try_buffered(CHUNKS_IN_FLIGHT).try_collect().boxed().await?;
        let stored_bytes = chunks.iter().map(|chunk| chunk.size_bytes).sum();
        let newest_ms = chunks.iter().map(|chunk| chunk.max_timestamp).max().filter(|it| *it >= 0).unwrap_or(newest_ms);
        let _memory = services.upload_memory.take(CHUNK_BYTES).await;
        let end = self.read(sealed, SealedSegment::end).await?;
        let index = SegmentIndex { chunks, aborted: end.aborted, last_stable_offset: end.last_stable_offset };
        let snapshot = put(remote, remote.snapshot_key(id), end.producer_snapshot);
        try_join(put(remote, remote.index_key(id), index.encode()), snapshot).await?;
        let topic_partition = self.partition.topic_partition();
        tracing::debug!(%topic_partition, segment = %id, size_bytes = stored_bytes, "uploaded a segment");
        Ok(RemoteSegment { id, stored_end: offsets.end, offsets, newest_ms, stored_bytes })
    }
}
