//! What operators learn about tiered storage. Reading it needs neither the bucket nor a disk.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use dohle_log::LocalTail;
use dohle_model::Offset;
use dohle_replication::Partition;

use crate::manifest::RemoteSegment;

/// The bucket, as one broker finds it.
#[derive(Clone, Debug)]
pub struct BucketStatus {
    /// The location of the bucket, without secrets.
    pub location: String,
    /// Whether the cluster is the rehearsal of a restore.
    pub is_read_only: bool,
    /// Whether `dohle.version` is too low for the guards of the bucket, and only an operator can raise it.
    pub is_unguarded: bool,
    /// Why the renewals of the token keep failing.
    pub token_problem: Option<String>,
    /// Why the broker cannot use the bucket, as of the last look. That is at most a round of the uploads ago.
    pub problem: Option<String>,
    /// Why another broker seems to use another bucket.
    pub mismatch: Option<String>,
    /// Why the uploads of tails keep failing.
    pub tail_upload_problem: Option<String>,
    /// Why the deletions of tails keep failing.
    pub tail_deletion_problem: Option<String>,
    /// The size of the downloaded records that the broker keeps.
    pub cached_bytes: u64,
}

/// The bounds and sizes in a manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteSummary {
    /// From the log start offset to the next offset to upload.
    pub offsets: Range<Offset>,
    /// The number of remote segments.
    pub segment_count: usize,
    /// The size of the batches in all remote segments.
    pub size_bytes: u64,
    /// The oldest remote segment.
    pub first: Option<RemoteSegment>,
    /// The first offsets that no segment has, although they are no longer local.
    pub gap: Option<Range<Offset>>,
    /// Whether an empty log can continue at the end of the offsets.
    pub is_restorable: bool,
    /// Whether the segments are the backup of a compacted log.
    pub is_backup: bool,
}

/// A replica of a topic that is or was tiered, or is compacted. Only a leader knows more than its problem.
#[derive(Clone, Debug)]
pub struct PartitionStatus {
    /// The replica.
    pub partition: Arc<Partition>,
    /// Whether the replica leads, or waits for the bucket to do so.
    pub is_leader: bool,
    /// Whether the replica waits for the bucket before it leads, so that the partition is offline.
    pub is_waiting: bool,
    /// Whether the topic's settings and the cluster's rights ask for uploads.
    pub wants_uploads: bool,
    /// Whether the topic is compacted, and has a backup.
    pub is_backed_up: bool,
    /// Whether the partition is not backed up, because it has the configurations of Kafka Connect.
    pub is_left_out: bool,
    /// Whether `remote.log.copy.max.age.ms` applies to the partition.
    pub has_age_limit: bool,
    /// What the bucket has. `None` until this leader has read the manifest.
    pub remote: Option<RemoteSummary>,
    /// The records that are not uploaded yet. `None` while that is unknown.
    pub pending: Option<LocalTail>,
    /// How long the oldest pending record has waited at most, or zero if there is none. `None` while that is unknown.
    pub pending_age: Option<Duration>,
    /// The number of segments that wait for their deletion from the bucket.
    pub delete_lag_segments: usize,
    /// The size of the segments that wait for their deletion, as far as it is known.
    pub delete_lag_bytes: u64,
    /// Why uploads, listings, deletions or downloads fail.
    pub problem: Option<String>,
}

/// What Kafka's `Remote...PerSec` metrics count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemoteCount {
    /// The bytes of uploaded batches.
    CopyBytes,
    /// The attempts to upload a segment.
    CopyRequests,
    /// The uploads that have failed.
    CopyErrors,
    /// The bytes of downloaded batches.
    FetchBytes,
    /// The attempts to download an object for a reader.
    FetchRequests,
    /// The downloads that have failed.
    FetchErrors,
    /// The attempts to delete a segment.
    DeleteRequests,
    /// The deletions that have failed.
    DeleteErrors,
    /// The attempts to build the state after which an empty log continues, for a follower or for this leader.
    BuildStateRequests,
    /// The failed attempts to build that state.
    BuildStateErrors,
}

/// The counts of a topic, or of a broker.
#[derive(Debug, Default)]
pub struct RemoteCounts([AtomicU64; RemoteCount::BuildStateErrors as usize + 1]);

impl RemoteCounts {
    /// Returns one of the counts.
    #[must_use]
    pub fn get(&self, count: RemoteCount) -> u64 {
        self.0[count as usize].load(Ordering::Relaxed)
    }

    pub(crate) fn add(&self, count: RemoteCount, amount: usize) {
        self.0[count as usize].fetch_add(amount as u64, Ordering::Relaxed);
    }
}
