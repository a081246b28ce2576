//! Finds remote records for the readers of a log, and downloads ahead of those that read on.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use dohle_log::{AbortedTransaction, Chunk, RemoteError, RemoteLog};
use dohle_model::Offset;
use dohle_seams::Backoff;
use tokio::time::sleep;

use crate::cache::{DAMAGE_DELAY, RETRY_DELAY};
use crate::downloads::{CachedManifest, ChunkKey};
use crate::error::TieringError;
use crate::manifest::{Manifest, RemoteSegment};
use crate::services::TieredReplica;

/// The number of chunks that are downloaded ahead of a reader that has gone from one to the next. That leaves a quarter
/// of the memory for downloads to other readers.
const AHEAD_MAX: usize = 12;
/// A reader is quick if it is done with a chunk this soon after the download.
const QUICK_READER_TIME: Duration = Duration::from_secs(2);
/// The number of groups that may stand still in the remote records of a partition without causing downloads.
const KNOWN_DATA_MAX: usize = 32;
const SEARCH_DELAY_MIN: Duration = Duration::from_millis(20);

#[derive(Debug)]
pub(crate) struct RemoteReader(pub(crate) Arc<TieredReplica>);

/// The segments for a range of offsets, each with its part of them.
fn parts(
    manifest: &Manifest,
    offsets: Range<Offset>,
) -> impl Iterator<Item = Result<(&RemoteSegment, Range<Offset>), TieringError>> {
    manifest.segments_in(offsets.clone()).map(move |found| {
        let segment = found.map_err(|gap| TieringError::Gap(gap.start, gap.end.plus(-1)))?;
        let start = segment.offsets.start.max(offsets.start);
        let end = segment.offsets.end.min(offsets.end);
        Ok((segment, start..end))
    })
}

impl RemoteReader {
    /// A manifest that has this log's records from `offset` up to `local_base`.
    fn manifest(
        &self,
        offset: Offset,
        local_base: Offset,
    ) -> Result<Arc<CachedManifest>, RemoteError> {
        let replica = &self.0;
        let last = local_base.plus(-1);
        let epoch = replica
            .partition
            .upgrade()
            .ok_or(TieringError::Outdated)?
            .reader()
            .leader_epoch_at(last);

        let cached = replica.manifest()?;
        // An operator may have mended the manifest.
        let has_old_gap = cached.arrived.elapsed() >= DAMAGE_DELAY
            && cached
                .manifest
                .segments_in(offset..offset.plus(1))
                .any(|it| it.is_err());

        if cached.manifest.offsets.start <= offset
            && cached.manifest.agrees_at(last, epoch)
            && !has_old_gap
        {
            return Ok(cached);
        }

        if cached.arrived.elapsed() >= RETRY_DELAY {
            let manifests = &replica.services.downloads.manifests;
            manifests.lock().remove(replica.key);
            replica.manifest()?;
        }

        Err(TieringError::Outdated.into())
    }

    /// The chunk with an offset, of whichever history the manifest has.
    fn listed_chunk(&self, offset: Offset) -> Result<Option<Arc<Chunk>>, RemoteError> {
        let cached = self.0.manifest()?;
        let Some(Ok(segment)) = cached.manifest.segments_in(offset..offset.plus(1)).next() else {
            if cached.arrived.elapsed() < RETRY_DELAY {
                return Ok(None);
            }

            let manifests = &self.0.services.downloads.manifests;
            manifests.lock().remove(self.0.key);
            return self.0.manifest().and(Err(RemoteError::Downloading));
        };

        let index = self.0.index(segment)?;
        let entry = index
            .chunks_in(offset..offset.plus(1))
            .next()
            .expect("an index covers its segment");
        Ok(Some(Arc::clone(&self.0.chunk(segment.id, entry)?.chunk)))
    }

    /// The chunk that ends at `offset`.
    fn key_before(&self, manifest: &Manifest, offset: Offset) -> Option<ChunkKey> {
        let segment = manifest.segments_in(offset.plus(-1)..offset).next()?.ok()?;
        Some((self.0.key, segment.id, offset))
    }

    /// Notes that a reader has passed a chunk, and returns whether it was quick. A slow reader would not reach further
    /// chunks before they are dropped.
    fn pass(&self, key: ChunkKey) -> bool {
        let mut chunks = self.0.services.downloads.chunks.lock();
        let passed = chunks.pass(key);

        // The next download may need its memory.
        if passed
            .as_ref()
            .is_some_and(|cached| cached.directory.is_none())
        {
            chunks.remove(key);
            return false;
        }

        passed.is_some_and(|cached| cached.arrived.elapsed() < QUICK_READER_TIME)
    }

    /// Starts to download the first `count` chunks of a range, as far as that holds up no other reader.
    fn read_ahead(&self, manifest: &Manifest, offsets: Range<Offset>, mut count: usize) {
        let downloads = &self.0.services.downloads;
        for (segment, offsets) in parts(manifest, offsets).map_while(Result::ok) {
            if count == 0 {
                return;
            }

            let Ok(index) = self.0.index(segment) else {
                // The chunks of later segments are too far ahead, unless this one is small.
                count = count.saturating_sub(1 + (segment.stored_bytes >> 22) as usize);
                continue;
            };

            for entry in index.chunks_in(offsets).take(count) {
                count -= 1;

                let key = (self.0.key, segment.id, entry.offsets.end);
                if downloads.chunks.lock().contains(key) {
                    continue;
                }

                let is_busy = !downloads.memory.has_room(entry.size_bytes as usize)
                    || downloads.quota.0.blocked_until().is_some();
                if is_busy
                    || !downloads
                        .chunks
                        .lock()
                        .has_spare_room(entry.size_bytes.into())
                {
                    return;
                }

                // The reader that needs the chunk learns of an error.
                drop(self.0.chunk(segment.id, entry));
            }
        }
    }
}

impl RemoteLog for RemoteReader {
    fn is_bucket_confirmed(&self) -> bool {
        self.0.services.is_confirmed.load(Ordering::Acquire)
    }

    fn chunk(
        &self,
        offset: Offset,
        local_base: Offset,
    ) -> Result<(Arc<Chunk>, Offset), RemoteError> {
        let manifest = &self.manifest(offset, local_base)?.manifest;
        let (segment, offsets) = parts(manifest, offset..local_base)
            .next()
            .ok_or(TieringError::Outdated)??;
        let index = self.0.index(segment)?;
        let entry = index
            .chunks_in(offsets.clone())
            .next()
            .expect("an index covers its segment");
        let end = entry.offsets.end.min(offsets.end);

        // A reader within a chunk has not just arrived there, and may not be the one that has read the chunk before.
        let before = if offset == entry.offsets.start {
            self.key_before(manifest, offset)
        } else {
            None
        };
        let reads_on = before.is_some_and(|before| self.pass(before));
        let cached = self.0.chunk(segment.id, entry);

        if reads_on {
            self.read_ahead(manifest, end..local_base, AHEAD_MAX);
        }

        let key = (self.0.key, segment.id, entry.offsets.end);
        let chunks = &self.0.services.downloads.chunks;
        let chunk = Arc::clone(
            &cached
                .inspect_err(|_| chunks.lock().note_awaited(key))?
                .chunk,
        );
        chunks.lock().note_served(key);

        Ok((chunk, end))
    }

    fn uploaded_chunk(&self, offset: Offset) -> Result<Option<Arc<Chunk>>, RemoteError> {
        match self.listed_chunk(offset) {
            Err(RemoteError::Damaged(_)) => Ok(None),
            found => found,
        }
    }

    fn compactable_end(&self) -> Option<Offset> {
        let services = &self.0.services;
        let log_end = self.0.partition.upgrade()?.reader().log_end_offset();
        let age_max = services.copy_max_age_or_default();
        self.0
            .progress
            .lock()
            .compactable_end(log_end, services.uptime_ms(), age_max)
    }

    fn discard(&self, chunk: &Arc<Chunk>) {
        let mut chunks = self.0.services.downloads.chunks.lock();
        chunks.remove_where(|cached| Arc::ptr_eq(&cached.chunk, chunk));
    }

    fn find_aborted(
        &self,
        range: &Range<Offset>,
        local_base: Offset,
        found: &mut Vec<AbortedTransaction>,
    ) -> Result<bool, RemoteError> {
        let manifest = &self.manifest(range.start, local_base)?.manifest;
        for part in parts(manifest, range.start..local_base) {
            let (segment, offsets) = part?;
            let index = self.0.index(segment)?;
            let first = index
                .aborted
                .partition_point(|it| it.last_offset < offsets.start);
            let later = &index.aborted[first..];
            for aborted in later.iter().take_while(|it| it.last_offset < offsets.end) {
                if aborted.first_offset < range.end {
                    found.push(*aborted);
                }
                if aborted.last_stable_offset >= range.end {
                    return Ok(true);
                }
            }

            if offsets.end == segment.stored_end && index.last_stable_offset >= range.end {
                return Ok(true);
            }
        }

        Ok(false)
    }

    fn find_timestamp(
        &self,
        timestamp: i64,
        offset: Offset,
        local_base: Offset,
    ) -> Result<Option<Offset>, RemoteError> {
        let manifest = &self.manifest(offset, local_base)?.manifest;
        // A gap costs only its own records.
        for (segment, offsets) in parts(manifest, offset..local_base).flatten() {
            if segment.newest_ms < timestamp {
                continue;
            }

            let index = self.0.index(segment)?;
            let mut chunks = index.chunks_in(offsets.clone());
            if let Some(chunk) = chunks.find(|it| it.max_timestamp >= timestamp) {
                return Ok(Some(chunk.offsets.start.max(offsets.start)));
            }
        }

        Ok(None)
    }

    fn max_timestamp(&self, offset: Offset, local_base: Offset) -> Result<i64, RemoteError> {
        let manifest = &self.manifest(offset, local_base)?.manifest;
        Ok(parts(manifest, offset..local_base)
            .flatten()
            .map(|(segment, _)| segment.newest_ms)
            .max()
            .unwrap_or(-1))
    }

    fn find_data(&self, offset: Offset, local_base: Offset) -> Result<NextData, RemoteError> {
        if let Some(known) = self.0.progress.lock().next_data.get(offset, local_base) {
            return known;
        }

        let found = self.search_data(offset, local_base);
        if found == Err(RemoteError::Downloading) {
            self.0
                .progress
                .lock()
                .next_data
                .set(offset, local_base, None);
            self.0
                .services
                .spawn(Self(Arc::clone(&self.0)).await_data(offset, local_base));
        }

        found
    }
}

/// The result of [`RemoteLog::find_data`].
type NextData = Option<(Offset, i64)>;

/// The results of [`RemoteLog::find_data`] that have needed downloads. The lag of a stopped group asks for the same
/// offset for ever, and the cache may have no room for the manifests of all its partitions.
#[derive(Debug, Default)]
pub(crate) struct KnownData(VecDeque<DataSearch>);

#[derive(Debug)]
struct DataSearch {
    offset: Offset,
    local_base: Offset,
    /// The result of the search, or `None` while it is under way.
    found: Option<NextData>,
}

impl KnownData {
    fn get(&self, offset: Offset, local_base: Offset) -> Option<Result<NextData, RemoteError>> {
        let search = self.0.iter().find(|search| search.offset == offset)?;
        match search.found {
            None => Some(Err(RemoteError::Downloading)),
            // More records have become remote since.
            Some(None) if search.local_base != local_base => None,
            Some(found) => Some(Ok(found)),
        }
    }

    fn set(&mut self, offset: Offset, local_base: Offset, found: Option<NextData>) {
        self.forget(offset);
        self.0.truncate(KNOWN_DATA_MAX - 1);
        self.0.push_front(DataSearch {
            offset,
            local_base,
            found,
        });
    }

    fn forget(&mut self, offset: Offset) {
        self.0.retain(|search| search.offset != offset);
    }
}

impl RemoteReader {
    fn search_data(&self, offset: Offset, local_base: Offset) -> Result<NextData, RemoteError> {
        let manifest = &self.manifest(offset, local_base)?.manifest;
        for part in parts(manifest, offset..local_base) {
            let (segment, offsets) = part?;
            for chunk in self.0.index(segment)?.chunks_in(offsets.clone()) {
                let first = chunk.offsets.start.max(offsets.start);
                if first < chunk.data_end {
                    return Ok(Some((first, chunk.max_timestamp)));
                }
            }
        }

        Ok(None)
    }

    /// Completes a search while its downloads are still in the cache.
    async fn await_data(self, offset: Offset, local_base: Offset) {
        let mut backoff = Backoff::new(SEARCH_DELAY_MIN, RETRY_DELAY);
        let found = loop {
            sleep(backoff.next_delay()).await;
            match self.search_data(offset, local_base) {
                Err(RemoteError::Downloading) => {}
                found => break found,
            }
        };

        let known = &mut self.0.progress.lock().next_data;
        match found {
            Ok(found) => known.set(offset, local_base, Some(found)),
            Err(_) => known.forget(offset),
        }
    }
}
