//! Downloads manifests, indexes and chunks in the background, and keeps them for the readers.
//!
//! A chunk goes into a file without a name, in the log directory of its partition. So it is sent like a local segment,
//! and no crash leaves it behind.

use std::io::{self, IoSlice};
use std::sync::{Arc, Weak};
use std::time::Duration;

use dohle_bucket::Version;
use dohle_config::ServerConfig;
use dohle_log::{Chunk, RemoteError};
use dohle_model::Offset;
use dohle_replication::{DirectorySpace, HostedDirectory, Partition, PartitionKey, RateLimit};
use dohle_seams::{DiskFile, Environment, Offload, OffloadExt, OpenMode, RandomnessExt};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep};

use crate::cache::{AWAITED_IDLE_MAX, Cache, RETRY_DELAY};
use crate::encoding::checksum;
use crate::error::TieringError;
use crate::manifest::{Manifest, RemoteSegment, SegmentId};
use crate::memory::{MemoryFile, TransferMemory};
use crate::segment_index::{ChunkEntry, SegmentIndex};
use crate::services::{Quota, TieredReplica};
use crate::status::RemoteCount;

/// The memory for manifests and indexes on a node without a limit.
const INDEXES_BYTES: usize = 128 << 20;
/// The memory of an entry in a cache, without its content.
const ENTRY_BYTES: u64 = 512;
/// How long a chunk stays that no reader uses or waits for.
const CHUNK_IDLE_MAX: Duration = Duration::from_secs(20);
/// How long a chunk stays in memory, where it holds up other downloads.
const MEMORY_CHUNK_TIME: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct CachedManifest {
    pub(crate) manifest: Manifest,
    pub(crate) version: Version,
    pub(crate) arrived: Instant,
}

#[derive(Debug)]
pub(crate) struct CachedChunk {
    pub(crate) chunk: Arc<Chunk>,
    /// The directory of the chunk's file, and the threads that close it. `None` if the chunk is in memory.
    pub(crate) directory: Option<(Weak<HostedDirectory>, Arc<dyn Offload>)>,
    pub(crate) arrived: Instant,
}

/// Closing the file frees its blocks, which may wait for the disk.
impl Drop for CachedChunk {
    fn drop(&mut self) {
        if let Some((_, pool)) = &self.directory {
            let chunk = Arc::clone(&self.chunk);
            pool.spawn(Box::new(move || drop(chunk)));
        }
    }
}

/// Identifies a chunk by the offset after it, so that a reader finds the one before its own.
pub(crate) type ChunkKey = (PartitionKey, SegmentId, Offset);

#[derive(Debug)]
pub(crate) struct Downloads {
    pub(crate) manifests: Mutex<Cache<PartitionKey, Arc<CachedManifest>>>,
    indexes: Mutex<Cache<(PartitionKey, SegmentId), Arc<SegmentIndex>>>,
    pub(crate) chunks: Mutex<Cache<ChunkKey, Arc<CachedChunk>>>,
    pub(crate) memory: TransferMemory,
    pub(crate) quota: Quota,
    /// Limits the downloads whose size is unknown beforehand.
    lookups: Semaphore,
}

/// Whether a disk has room for downloads. They give way long before producers are refused.
pub(crate) fn has_room(space: DirectorySpace, size_bytes: u64) -> bool {
    // Some file systems do not know their size.
    space.total_bytes == 0 || space.usable_bytes >= 2 * space.reserve_bytes + size_bytes
}

impl Downloads {
    pub(crate) fn new(config: &ServerConfig, environment: &Environment, lookups: usize) -> Self {
        let budget = config.memory_budget();
        let settings = config.remote_log();
        let indexes_bytes =
            budget.map_or(INDEXES_BYTES, |budget| budget.remote_indexes_bytes) as u64;
        let files_max = environment
            .disk
            .open_files_max()
            .map_or(4096, |all| (all / 16).clamp(1, 4096));

        Self {
            manifests: Mutex::new(Cache::new(indexes_bytes / 4 * 3, usize::MAX / 2)),
            indexes: Mutex::new(Cache::new(indexes_bytes / 4, usize::MAX / 2)),
            chunks: Mutex::new(Cache::new(settings.cache_bytes, files_max)),
            memory: TransferMemory::new(budget.map(|budget| budget.remote_downloads_bytes)),
            quota: Quota(RateLimit::new(settings.fetch_quota_window)),
            lookups: Semaphore::new(lookups),
        }
    }

    /// Waits for the turn of a download whose size is unknown, and until earlier ones no longer overfill its cache.
    async fn lookup<K: Ord + Copy, V: Clone>(
        &self,
        cache: &Mutex<Cache<K, V>>,
    ) -> SemaphorePermit<'_> {
        loop {
            let permit = self.lookups.acquire().await.expect("never closed");

            if cache.lock().make_room(0) {
                return permit;
            }

            // The readers that fill this cache may need a permit for the other cache before they are done.
            drop(permit);
            sleep(RETRY_DELAY).await;
        }
    }

    /// Drops the chunks that are unused, or whose room is needed.
    pub(crate) fn tidy_chunks(&self) {
        let is_in_the_way = |cached: &Arc<CachedChunk>| match &cached.directory {
            Some((at, _)) => at
                .upgrade()
                .is_none_or(|at| at.failure().is_some() || !has_room(at.recent_space(), 0)),
            None => cached.arrived.elapsed() >= MEMORY_CHUNK_TIME,
        };

        let mut chunks = self.chunks.lock();
        chunks.remove_where(is_in_the_way);
        chunks.remove_idle(CHUNK_IDLE_MAX);
    }

    /// Drops the manifests and indexes that have long been unused. A reader needs them each time it comes back.
    pub(crate) fn tidy_indexes(&self) {
        self.manifests.lock().remove_idle(AWAITED_IDLE_MAX);
        self.indexes.lock().remove_idle(AWAITED_IDLE_MAX);
    }
}

type SelectCache<K, V> = fn(&Downloads) -> &Mutex<Cache<K, Arc<V>>>;
/// A download, which results in a value and its size in bytes.
type Download<V> = BoxFuture<'static, Result<(V, usize), TieringError>>;

impl TieredReplica {
    /// Returns an entry of a cache, or starts its download. The records that need it lie below `end`.
    fn cached<K: Ord + Copy + Send + 'static, V: Send + Sync + 'static>(
        self: &Arc<Self>,
        cache: SelectCache<K, V>,
        key: K,
        (end, expected_bytes): (Offset, u64),
        download: impl FnOnce(Arc<Self>) -> Download<V>,
    ) -> Result<Arc<V>, RemoteError> {
        let mut entries = cache(&self.services.downloads).lock();
        if let Some(content) = entries.get(key) {
            return content;
        }

        if entries.begin(key, ENTRY_BYTES + expected_bytes) {
            drop(entries);

            let this = Arc::clone(self);
            let download = download(Arc::clone(self));
            self.services.spawn(async move {
                let result = download.await;
                this.note_download(end, result.as_ref().map(drop));

                let size_bytes = ENTRY_BYTES
                    + result
                        .as_ref()
                        .map_or(0, |(_, size_bytes)| *size_bytes as u64);
                let content = result
                    .map(|(value, _)| Arc::new(value))
                    .map_err(RemoteError::from);
                cache(&this.services.downloads)
                    .lock()
                    .finish(key, content, size_bytes);

                if let Some(partition) = this.partition.upgrade() {
                    partition.wake_watchers();
                }
            });
        }

        Err(RemoteError::Downloading)
    }

    fn note_download(&self, end: Offset, result: Result<(), &TieringError>) {
        self.count_attempt(
            RemoteCount::FetchRequests,
            RemoteCount::FetchErrors,
            &result,
        );

        let epoch = self.partition.upgrade().and_then(|it| it.leader_epoch());
        self.download_failure
            .lock()
            .in_epoch(epoch)
            .note(end, result, Instant::now());

        if let Err(error) = result {
            self.warn(error, "cannot read from remote storage");
        }
    }

    pub(crate) fn manifest(self: &Arc<Self>) -> Result<Arc<CachedManifest>, RemoteError> {
        let download = async |this: Arc<Self>| {
            let (manifest, version) = this.download_manifest().await?;
            let size_bytes = manifest.memory_bytes();
            let cached = CachedManifest {
                manifest,
                version,
                arrived: Instant::now(),
            };
            Ok((cached, size_bytes))
        };

        self.cached(
            |all| &all.manifests,
            self.key,
            (Offset(i64::MAX), 0),
            |this| download(this).boxed(),
        )
    }

    async fn download_manifest(&self) -> Result<(Manifest, Version), TieringError> {
        let remote = self.remote()?;
        let downloads = &self.services.downloads;
        let _permit = downloads.lookup(&downloads.manifests).await;

        remote
            .manifest()
            .await?
            .ok_or_else(|| TieringError::Missing(remote.manifest_key()))
    }

    /// Gives the readers a manifest that this broker has just read or written.
    pub(crate) fn publish(&self, manifest: Manifest, version: Version) -> Arc<CachedManifest> {
        let size_bytes = ENTRY_BYTES + manifest.memory_bytes() as u64;
        let cached = Arc::new(CachedManifest {
            manifest,
            version,
            arrived: Instant::now(),
        });
        self.services
            .downloads
            .manifests
            .lock()
            .replace(self.key, Arc::clone(&cached), size_bytes);

        cached
    }

    /// An object is only missing if the manifest still lists its segment. Retention may have overtaken the reader.
    pub(crate) async fn unless_deleted<T>(
        &self,
        segment: SegmentId,
        result: Result<T, TieringError>,
    ) -> Result<T, TieringError> {
        if let Err(TieringError::Missing(_)) = result {
            let (manifest, version) = self.download_manifest().await?;
            let cached = self.publish(manifest, version);
            let segments = &cached.manifest.segments;
            if !segments.iter().any(|listed| listed.id == segment) {
                return Err(TieringError::Outdated);
            }
        }

        result
    }

    pub(crate) fn index(
        self: &Arc<Self>,
        segment: &RemoteSegment,
    ) -> Result<Arc<SegmentIndex>, RemoteError> {
        let download = async |this: Arc<Self>, segment: RemoteSegment| {
            let downloads = &this.services.downloads;
            let permit = downloads.lookup(&downloads.indexes).await;
            let index = this.remote()?.index(&segment).await;
            drop(permit);

            let index = this.unless_deleted(segment.id, index).await?;
            let size_bytes = index.memory_bytes();
            Ok((index, size_bytes))
        };

        let key = (self.key, segment.id);
        self.cached(
            |all| &all.indexes,
            key,
            (segment.offsets.end, 0),
            |this| download(this, segment.clone()).boxed(),
        )
    }

    pub(crate) fn chunk(
        self: &Arc<Self>,
        segment: SegmentId,
        entry: &ChunkEntry,
    ) -> Result<Arc<CachedChunk>, RemoteError> {
        let end = entry.offsets.end;
        let download = |this: Arc<Self>| this.download_chunk(segment, entry.clone()).boxed();
        self.cached(
            |all| &all.chunks,
            (self.key, segment, end),
            (end, entry.size_bytes.into()),
            download,
        )
    }

    async fn download_chunk(
        self: Arc<Self>,
        segment: SegmentId,
        entry: ChunkEntry,
    ) -> Result<(CachedChunk, usize), TieringError> {
        let remote = self.remote()?;
        let downloads = &self.services.downloads;
        let size_bytes = entry.size_bytes as usize;

        downloads.quota.take(size_bytes).await;
        let permit = downloads.memory.take(size_bytes).await;

        let key = remote.chunk_key(segment, entry.offsets.start);
        let bytes = self.unless_deleted(segment, remote.get(&key).await).await?;
        self.count(RemoteCount::FetchBytes, bytes.len());

        let offline = || TieringError::Local("the replica is offline".to_owned());
        let partition = self.partition.upgrade().ok_or_else(offline)?;
        let directory = Arc::clone(partition.directory());

        let this = Arc::clone(&self);
        let content = bytes.clone();
        let store = move || {
            if content.len() != size_bytes || checksum(&content) != entry.checksum {
                return Err(TieringError::Damaged(key));
            }

            let file = write_unnamed(&this.services.environment, &partition, &content);
            Ok(file.map(|file| Chunk::new(&content, file)))
        };

        // The permit stays here, so that a disk that hangs does not keep it.
        let stored = directory
            .unless_failed(directory.pools().fetches.run(store))
            .await
            .ok_or_else(offline)??;
        let (chunk, directory) = match stored {
            Ok(chunk) => {
                let deletions = &directory.pools().deletions;
                (
                    chunk,
                    Some((Arc::downgrade(&directory), Arc::clone(deletions))),
                )
            }
            Err(error) => {
                tracing::debug!(%error, "keeping downloaded records in memory");
                let file = MemoryFile {
                    bytes: bytes.clone(),
                    _permit: permit,
                };
                (Chunk::new(&bytes, Arc::new(file)), None)
            }
        };

        let cached = CachedChunk {
            chunk: Arc::new(chunk),
            directory,
            arrived: Instant::now(),
        };
        Ok((cached, size_bytes))
    }
}

/// Writes a file beside the partition's segments that disappears when it is closed. Blocks.
fn write_unnamed(
    environment: &Environment,
    partition: &Partition,
    bytes: &[u8],
) -> io::Result<Arc<dyn DiskFile>> {
    let Environment {
        disk, randomness, ..
    } = environment;
    let directory = partition.directory();
    let _reading = directory.reading();

    if !has_room(directory.read_space(&**disk)?, bytes.len() as u64) {
        return Err(io::ErrorKind::StorageFull.into());
    }

    // A start removes files with this suffix.
    let path = partition
        .reader()
        .active_file()
        .with_file_name(format!("{:x}.deleted", randomness.below(u64::MAX)));
    let file = disk.open(&path, OpenMode::CreateNew)?;
    disk.remove_file(&path)?;
    file.write_vectored_at(&[IoSlice::new(bytes)], 0)?;

    Ok(file)
}
