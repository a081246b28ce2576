//! Uploads the objects of one segment, and reads the tail of a quiet partition.

use bytes::Bytes;
use dohle_log::{ChunkContent, ReadError, SegmentPart, Waiting};
use dohle_model::{LeaderEpoch, Offset};
use dohle_replication::Partition;
use dohle_seams::RandomnessExt;
use futures_util::future::try_join;
use futures_util::{FutureExt, TryStreamExt, stream};
use tokio::sync::OwnedSemaphorePermit;

use super::ReplicaTask;
use crate::encoding::checksum;
use crate::error::TieringError;
use crate::manifest::{RemoteSegment, SegmentId, epochs_in};
use crate::segment_index::{ChunkEntry, SegmentIndex};
use crate::status::RemoteCount;
use crate::tails::{TAIL_BYTES_MAX, Tail};

/// The size of a chunk. A reader downloads a whole one before it gets its first record, and stores charge per request.
pub(super) const CHUNK_BYTES: usize = 4 << 20;
/// The number of chunks of one segment that are under way at a time.
const CHUNKS_IN_FLIGHT: usize = 8;

/// A segment whose objects exist, and which no manifest lists yet.
pub(super) struct UploadedSegment {
    pub(super) segment: RemoteSegment,
    /// Whether any offset of the segment lacks its record.
    pub(super) has_gap: bool,
}

/// A chunk in memory.
struct ReadChunk {
    entry: ChunkEntry,
    bytes: Bytes,
    has_gap: bool,
    _memory: OwnedSemaphorePermit,
}

impl ReplicaTask {
    /// Reads from a segment on a thread of its log directory.
    pub(super) async fn read<T: Send + 'static>(
        &self,
        part: &SegmentPart,
        read: impl FnOnce(&SegmentPart) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, TieringError> {
        let part = part.clone();
        let epoch = self.partition.leader_epoch();
        self.on_disk(move |partition| {
            let _reading = partition.directory().reading();

            // DeleteRecords, compaction, a truncation or a move to another disk may have taken its bytes.
            let reader = partition.reader();
            let is_gone = || {
                reader.wait_for_renaming(Waiting::ForDisk).is_err()
                    || !reader.has_segment_of(&part)
                    || partition.leader_epoch() != epoch
            };

            read(&part).map_err(|error| {
                if is_gone() {
                    error.into()
                } else {
                    partition.read_error(error)
                }
            })
        })
        .await
    }

    /// Syncs records before their upload. A sole replica then has all remote records after a power cut, and loses none
    /// if an operator lets it lead without the bucket.
    async fn sync(&self) -> Result<(), TieringError> {
        let flushed = self.on_disk(|partition| Ok(partition.flush_log())).await?;
        flushed.map_err(|error| TieringError::Local(error.to_string()))?;

        self.on_disk(Partition::note_synced_segments).await
    }

    async fn read_chunk(
        &self,
        part: &SegmentPart,
        offset: Offset,
    ) -> Result<ReadChunk, TieringError> {
        let memory = &self.replica.services.upload_memory;
        let max_bytes = CHUNK_BYTES.min(memory.size_bytes);
        let permit = memory.take(max_bytes).await;

        let read = move |part: &SegmentPart| {
            let ChunkContent {
                bytes,
                end_offset,
                data_end,
                max_timestamp,
                has_gap,
            } = part.chunk(offset, max_bytes)?;

            let size_bytes = u32::try_from(bytes.len()).expect("a segment is smaller than 2 GiB");
            let offsets = offset..end_offset;
            let entry = ChunkEntry {
                offsets,
                data_end,
                max_timestamp,
                size_bytes,
                checksum: checksum(&bytes),
            };

            Ok((entry, bytes, has_gap))
        };

        // The permit stays here, so that a disk that hangs does not keep it.
        let (entry, bytes, has_gap) = self.read(part, read).await?;
        self.screen(&bytes).await?;

        Ok(ReadChunk {
            entry,
            bytes,
            has_gap,
            _memory: permit,
        })
    }

    /// Uploads a segment under a new name.
    pub(super) async fn upload(
        &self,
        part: &SegmentPart,
        leader_epoch: LeaderEpoch,
    ) -> Result<UploadedSegment, TieringError> {
        let services = &self.replica.services;
        let remote = &self.replica.remote()?;
        let _permit = services.uploads.acquire().await;

        if !part.is_durable() {
            self.sync().await?;
        }

        let offsets = part.offsets.clone();
        let attempt = services.environment.randomness.below(1 << 32) as u32;
        let id = SegmentId {
            base_offset: offsets.start,
            leader_epoch,
            attempt,
        };

        let read = stream::try_unfold(offsets.start, |offset| async move {
            if offset >= part.offsets.end {
                return Ok(None);
            }

            self.partition.check_leadership(Some(leader_epoch))?;

            let chunk = self.read_chunk(part, offset).await?;
            services.upload_quota.take(chunk.bytes.len()).await;

            let next = chunk.entry.offsets.end;

            let upload = async move {
                // Moves the whole chunk here, so that its memory counts until the upload has ended.
                let chunk = chunk;
                remote
                    .store
                    .put(&remote.chunk_key(id, offset), chunk.bytes)
                    .await?;
                self.replica
                    .count(RemoteCount::CopyBytes, chunk.entry.size_bytes as usize);

                Ok((chunk.entry, chunk.has_gap))
            };

            Ok::<_, TieringError>(Some((upload, next)))
        });

        let uploaded: Vec<_> = read
            .try_buffered(CHUNKS_IN_FLIGHT)
            .try_collect()
            .boxed()
            .await?;
        let has_gap = uploaded.iter().any(|(_, has_gap)| *has_gap);
        let chunks: Vec<ChunkEntry> = uploaded.into_iter().map(|(entry, _)| entry).collect();
        let stored_bytes = chunks.iter().map(|chunk| chunk.size_bytes).sum();

        let max_timestamp = chunks.iter().map(|chunk| chunk.max_timestamp).max();
        let newest_ms = match max_timestamp.filter(|it| *it >= 0) {
            Some(timestamp) => timestamp,
            None => self.read(part, SegmentPart::newest_ms).await?,
        };

        let _memory = services.upload_memory.take(CHUNK_BYTES).await;
        let end = self.read(part, SegmentPart::end).await?;
        let index = SegmentIndex {
            chunks,
            aborted: end.aborted,
            last_stable_offset: end.last_stable_offset,
        };

        let index_key = remote.index_key(id);
        let snapshot_key = remote.snapshot_key(id);
        let snapshot = remote.store.put(&snapshot_key, end.producer_snapshot);
        try_join(remote.store.put(&index_key, index.encode()), snapshot).await?;

        let topic_partition = self.partition.topic_partition();
        tracing::debug!(%topic_partition, segment = %id, size_bytes = stored_bytes, "uploaded a segment");

        let segment = RemoteSegment {
            id,
            stored_end: offsets.end,
            offsets,
            newest_ms,
            stored_bytes,
        };

        Ok(UploadedSegment { segment, has_gap })
    }

    /// Reads the committed records that are not uploaded, unless the partition has to upload them by itself.
    pub(crate) async fn read_tail(&self) -> Option<Tail> {
        let reader = self.partition.reader();
        let leader_epoch = self.partition.leader_epoch()?;
        let start = {
            let progress = self.replica.progress.lock();
            if !progress.may_share || progress.epoch != Some(leader_epoch) {
                return None;
            }
            progress.uploaded_end()?
        };

        let offsets = start..self.partition.high_watermark();
        let last_stable_offset = self.partition.last_stable_offset().min(offsets.end);

        // The next round of the replica's task deals with a burst, and with records that were deleted.
        let is_large = reader.local_tail(start).size_bytes >= TAIL_BYTES_MAX;
        if offsets.is_empty() || is_large || start < reader.local_log_start_offset() {
            return None;
        }

        let mut tail = Tail {
            partition: self.replica.key,
            leader_epoch,
            epochs: epochs_in(&reader.leader_epochs(), &(start.plus(-1)..offsets.end)),
            offsets,
            last_stable_offset,
            newest_ms: -1,
            size_bytes: 0,
            batches: Bytes::new(),
        };

        let is_fit = self.read_batches(&mut tail).await.is_some();

        // A follower may have truncated the log.
        self.partition.check_leadership(Some(leader_epoch)).ok()?;

        if !is_fit {
            // The partition's own upload reports an error, and copes with a gap.
            self.replica.progress.lock().has_unfit_tail = true;
        }

        is_fit.then_some(tail)
    }

    /// Fills a tail. `None` if its records cannot be read, have a gap or secrets, or are much larger than was
    /// estimated.
    async fn read_batches(&self, tail: &mut Tail) -> Option<()> {
        self.sync().await.ok()?;

        let mut batches = Vec::new();
        let mut offset = tail.offsets.start;
        while offset < tail.offsets.end {
            let part = self
                .partition
                .reader()
                .segment_part(offset..tail.offsets.end)?;
            let chunk = self
                .read(&part, move |part| {
                    part.chunk(offset, TAIL_BYTES_MAX as usize)
                })
                .await
                .ok()?;

            self.screen(&chunk.bytes).await.ok()?;
            batches.extend_from_slice(&chunk.bytes);

            if chunk.has_gap || batches.len() as u64 > 2 * TAIL_BYTES_MAX {
                return None;
            }

            tail.newest_ms = tail.newest_ms.max(chunk.max_timestamp);
            offset = chunk.end_offset;
        }

        tail.size_bytes = batches.len() as u64;
        tail.batches = batches.into();
        Some(())
    }
}
