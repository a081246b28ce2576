//! The log of a tiered topic (KIP-405). The records from its start up to its first segment are in remote storage.
//!
//! This crate knows no bucket. It hands out parts of segments (`upload`), keeps both starts across restarts (`start`),
//! and reads the chunks that a [`RemoteLog`] has downloaded (`chunk`, `reading`).

mod chunk;
mod first_snapshot;
mod newest;
mod reading;
mod start;
mod upload;

use std::fmt::Debug;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use dohle_model::{LeaderEpoch, Offset};
use dohle_protocol::ErrorCode;
use parking_lot::Mutex;

pub use self::chunk::Chunk;
pub(crate) use self::newest::{NEWEST_FILE, NewestRemote};
pub use self::start::LogState;
pub(crate) use self::start::{RESTORING_FILE, START_FILE, read_start, rebuild_start, write_start};
pub use self::upload::{ChunkContent, LocalTail, LogCut, LogSnapshot, SegmentEnd, SegmentPart};
use crate::log_reader::LogReader;
use crate::segment::transaction_index::AbortedTransaction;

/// Why remote records cannot be read now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RemoteError {
    /// The records are being downloaded, or wait for their turn. The end of a download wakes the readers that watch the
    /// partition.
    #[error("the records are being downloaded")]
    Downloading,
    /// A transient error.
    #[error("{0}")]
    Unavailable(Arc<str>),
    /// An object is missing or damaged.
    #[error("{0}")]
    Damaged(Arc<str>),
}

impl RemoteError {
    /// The error code returned to the reader.
    #[must_use]
    pub fn error_code(&self) -> ErrorCode {
        match self {
            Self::Downloading | Self::Unavailable(_) => ErrorCode::ReplicaNotAvailable,
            Self::Damaged(_) => ErrorCode::CorruptMessage,
        }
    }
}

/// The remote records of one log. No method waits: it starts to download what it lacks, and fails meanwhile.
/// `local_base` is the base offset of the first local segment, and only what lies before it counts.
pub trait RemoteLog: Send + Sync + Debug {
    /// Whether this broker has found, since its start, that it has the same bucket as another one.
    fn is_bucket_confirmed(&self) -> bool;

    /// The chunk that covers `offset`, and the later offset up to which its records belong to this log.
    fn chunk(
        &self,
        offset: Offset,
        local_base: Offset,
    ) -> Result<(Arc<Chunk>, Offset), RemoteError>;

    /// The chunk with the bucket's copy of a local offset. `None` if it has none that can be read.
    fn uploaded_chunk(&self, offset: Offset) -> Result<Option<Arc<Chunk>>, RemoteError>;

    /// The offset from which on compaction should wait for uploads, if they are under way.
    fn compactable_end(&self) -> Option<Offset>;

    /// Forgets a chunk whose file cannot be read.
    fn discard(&self, chunk: &Arc<Chunk>);

    /// Adds the aborted transactions with records in `range` to `found`. Returns true if no local segment has the
    /// marker of another one.
    fn find_aborted(
        &self,
        range: &Range<Offset>,
        local_base: Offset,
        found: &mut Vec<AbortedTransaction>,
    ) -> Result<bool, RemoteError>;

    /// The first offset from `offset` on whose chunk reaches `timestamp`.
    fn find_timestamp(
        &self,
        timestamp: i64,
        offset: Offset,
        local_base: Offset,
    ) -> Result<Option<Offset>, RemoteError>;

    /// The largest timestamp in the segments with records from `offset` on, or -1.
    fn max_timestamp(&self, offset: Offset, local_base: Offset) -> Result<i64, RemoteError>;

    /// The first offset from `offset` on that lies below its chunk's [`ChunkContent::data_end`], and the largest
    /// timestamp in that chunk.
    fn find_data(
        &self,
        offset: Offset,
        local_base: Offset,
    ) -> Result<Option<(Offset, i64)>, RemoteError>;
}

/// What the readers of a log know about its tiering.
#[derive(Debug, Default)]
pub(crate) struct RemoteState {
    log: OnceLock<Arc<dyn RemoteLog>>,
    /// Whether the folder has the [`START_FILE`].
    pub(crate) has_start_file: AtomicBool,
    pub(crate) is_unconfirmed: AtomicBool,
    /// Whether the folder has the [`RESTORING_FILE`].
    pub(crate) is_half_restored: AtomicBool,
    pub(crate) lacks_first_snapshot: AtomicBool,
    /// The newest timestamp of the remote records. Boxed because a partition must stay small.
    pub(crate) newest: Mutex<Option<Box<NewestRemote>>>,
}

impl LogReader {
    /// Connects the log with its remote records. Only the first call counts.
    pub fn set_remote_log(&self, remote: Arc<dyn RemoteLog>) {
        self.remote.log.get_or_init(|| remote);
    }

    /// Whether some records are only in remote storage.
    #[must_use]
    pub fn has_remote_records(&self) -> bool {
        self.is_remote(self.log_start_offset())
    }

    /// Whether an offset lies between the start of the log and its first segment.
    #[must_use]
    pub fn is_remote(&self, offset: Offset) -> bool {
        self.was_tiered() && offset < self.first_base_offset() && offset >= self.log_start_offset()
    }

    /// Whether [`PartitionLog::begin_tiering`](crate::PartitionLog::begin_tiering) was ever called for the log's
    /// records.
    #[must_use]
    pub fn was_tiered(&self) -> bool {
        self.remote.has_start_file.load(Ordering::Acquire)
    }

    /// Whether the log is empty, and nothing has confirmed that the partition is. Its disk may be new, for example.
    #[must_use]
    pub fn is_unconfirmed(&self) -> bool {
        self.remote.is_unconfirmed.load(Ordering::Acquire)
            && self.log_start_offset() == self.log_end_offset()
    }

    /// Notes that the partition is new, or that this log leads, or agrees with its leader.
    pub fn confirm(&self) {
        self.remote.is_unconfirmed.store(false, Ordering::Release);
    }

    /// Whether [`PartitionLog::begin_restoring`](crate::PartitionLog::begin_restoring) was called, and the log may
    /// still lack records that the bucket has.
    #[must_use]
    pub fn is_half_restored(&self) -> bool {
        self.remote.is_half_restored.load(Ordering::Acquire)
    }

    /// See [`RemoteLog::is_bucket_confirmed`].
    #[must_use]
    pub fn is_bucket_confirmed(&self) -> bool {
        let remote = self.remote.log.get();
        remote.is_some_and(|remote| remote.is_bucket_confirmed())
    }

    /// Lowers `end` to the offset from which on compaction should wait for uploads.
    #[must_use]
    pub fn compactable_end(&self, end: Offset) -> Offset {
        if self.is_half_restored() {
            // Its download may begin again.
            return Offset(0);
        }

        self.remote
            .log
            .get()
            .and_then(|remote| remote.compactable_end())
            .map_or(end, |uploaded| uploaded.min(end))
    }

    /// The leader epochs and their start offsets, in ascending order.
    #[must_use]
    pub fn leader_epochs(&self) -> Vec<(LeaderEpoch, Offset)> {
        self.epochs.read().entries().to_vec()
    }
}
